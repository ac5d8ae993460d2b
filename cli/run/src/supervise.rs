//! The last step of a run: renews the command's access until it exits, and then revokes that.

use std::pin::pin;

use symbolon_cli_common::failure::Error;
use symbolon_cli_common::output::{printable, say};

use crate::access::{Access, Grants};
use crate::approval_extension::{self, Renewed};
use crate::child::descendants::Descendants;
use crate::plan::Plan;
use crate::restart::{self, RunOutcome, Watches};
use crate::watched_files::WatchedFiles;
use crate::{attached_rules, certificate, renew, spiffe, unreachable_processes};

/// Runs the command. For an MCP server, changes of its secrets are only reported.
pub(crate) async fn supervise(
    plan: &Plan<'_>,
    access: &Access,
    mut grants: Grants,
    is_server: bool,
) -> Result<RunOutcome, Error> {
    let (run, client, permissions) = (plan.run, &plan.client, plan.permissions.as_ref());
    let renewed_directories = access.tokens.directory().into_iter();
    let renewed_directories =
        renewed_directories.chain(grants.certificate.as_ref().map(|certificate| certificate.directory()));
    let watched_files = WatchedFiles::new(renewed_directories, plan.isolation.as_ref());
    let command = access.start_command(plan, &mut grants);
    let Grants {
        certificate,
        mut leases,
        watches,
        ..
    } = grants;
    let restarts = watches.as_ref().map(Watches::restart_sender);
    let command = restart::run_until_change(command, watches);

    let keys = access.proxy.as_ref().map_or(&[][..], |proxy| &proxy.keys);
    let reported_paths = if is_server { plan.watched_paths() } else { Vec::new() };
    let (renewed, approval_purpose) = (renewed(plan, access), plan.rule_sets.approval_purpose(&run.purpose));
    let outcome = tokio::select! {
        outcome = run_while_intact(command, watched_files, plan, access) => outcome,
        never = restart::report_changes(client, reported_paths) => match never {},
        never = renew::keep_keys_renewed(client, permissions, keys, run.proxied.schedule()) => match never {},
        never = leases.keep_renewed(permissions, run.proxied.ask_every, restarts.clone()) => match never {},
        never = certificate::keep_renewed(certificate, permissions, &run.purpose, restarts) => match never {},
        never = access.tokens.keep_renewed(client, permissions, &run.purpose) => match never {},
        never = access.sessions.keep_current(permissions, run.proxied.schedule()) => match never {},
        never = spiffe::serve(access.workload_api.as_ref(), permissions) => match never {},
        never = approval_extension::request_before_expiry(client, permissions, &renewed, &approval_purpose) => match never {},
    };
    leases.revoke().await;

    let outcome = outcome?;
    if let Some(proxy) = &access.proxy {
        // Shells use 126 and 127 for commands that do not start, and higher codes for those that a signal terminates.
        if (1..126).contains(&outcome.code) {
            proxy.report_unused_apis(&run.proxied);
        }
        unreachable_processes::warn_about_leftover_processes(proxy);
    }
    access.log.as_ref().map_or(Ok(()), |log| log.log_exit(outcome.code))?;
    Ok(outcome)
}

/// Awaits `command`, but stops it if one of `files` is replaced, or its rules or its cloud role change. That is an
/// error, unless the command may restart.
async fn run_while_intact(
    command: impl Future<Output = Result<RunOutcome, Error>>,
    files: WatchedFiles,
    plan: &Plan<'_>,
    access: &Access,
) -> Result<RunOutcome, Error> {
    let mut command = pin!(command);
    let loss = tokio::select! {
        outcome = &mut command => return outcome,
        loss = files.wait_for_loss() => loss,
        loss = attached_rules::wait_for_new_rules(plan) => loss,
        loss = access.tokens.wait_for_new_target(plan.run.restart.is_some()) => loss,
    };
    let descendants = Descendants::of_this_process();
    let (outcome, ()) = tokio::join!(command, descendants.terminate(loss.grace_period));
    if plan.run.restart.is_none() {
        return Err(loss.error);
    }
    say(&printable(&format!("{}; restarting it", loss.error.in_one_line())));
    Ok(RunOutcome {
        code: outcome?.code,
        should_restart: true,
    })
}

/// Returns what the run requests again and again.
fn renewed(plan: &Plan<'_>, access: &Access) -> Vec<Renewed> {
    let keys = access.proxy.iter().flat_map(|proxy| &proxy.keys);
    let stored_keys = keys
        .filter(|key| key.token_source.is_none())
        .map(|key| key.path.to_string());
    let leased_roles = plan.run.given.leases.iter().map(|lease| lease.role.path());
    let secrets = stored_keys.chain(leased_roles).chain(plan.rule_sets.secret_paths());
    secrets
        .map(Renewed::Secret)
        .chain(plan.run.audiences().cloned().map(Renewed::Token))
        .chain(plan.run.given.cert.map(|_| Renewed::Certificate))
        .collect()
}
