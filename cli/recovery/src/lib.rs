//! `symbolon recover`: finds the changes that a cluster has lost in a restore or to a false leader, and repeats those
//! that take access or data away. It never grants anything (docs/operations/backup.md).
#![forbid(unsafe_code)]

mod agents;
mod cluster_settings;
mod exports;
mod frozen_log;
mod invitations;
pub mod issuer_ids;
mod lineage;
mod lost_changes;
mod lost_versions;
#[cfg(test)]
mod model;
mod plan;
pub mod revocation;
pub mod secrets;
mod unseal_keys;
mod versions;

use std::collections::BTreeSet;
use std::path::PathBuf;

use clap::{ArgGroup, Args};
use symbolon_audit::scan::{known_rosters, replaced_nodes, replacement_ms};
use symbolon_cli_common::confirmation::confirm;
use symbolon_cli_common::failure::{DONE, Error, usage};
use symbolon_cli_common::output::{Record, format_count, printable, say};
use symbolon_cli_common::progress::while_waiting;
use symbolon_cli_common::session::connect_without_deadline;
use symbolon_cli_common::settings::Settings;
use symbolon_cli_common::suggestions::with_cluster_options;
use symbolon_cli_common::times::{format_timestamp, now_ms, parse_past};
use symbolon_client::{Client, Code};
use symbolon_monitor::nodes::{Answer, contradicted_log_warning, frozen_nodes, has_other_roster};
use symbolon_monitor::restore::{ClusterRestore, STEP_AFTER_CONFIRMATION, confirmed_ms};
use symbolon_wire::operators::Operators;
use symbolon_wire::v1::{self, command_body::Payload};

use lost_changes::{Loss, LostChanges};
use plan::Plan;

/// The arguments of `symbolon recover`.
#[derive(Debug, Args)]
#[command(
    group(ArgGroup::new("mode").required(true).args(["from", "frozen", "done"])),
    after_help = "Example:
  symbolon recover --from /backup/audit-2027-01-15    # after the whole cluster was restored
  symbolon recover --done                             # after all steps that status lists
  symbolon recover --frozen frozen-2                  # with the exported log of a frozen node

The command lists the lost changes, and asks before it repeats suspensions, removals, revocations,
deletions, destructions and erasures. It never grants access, so it suspends an agent that had new keys.
It lists what you must repeat yourself, such as changes of policies and operators. It can be repeated."
)]
pub struct Recover {
    /// Directory from `symbolon audit export`, written before the loss (repeatable)
    #[arg(long, value_name = "DIRECTORY")]
    from: Vec<PathBuf>,
    /// Exported log of a frozen node: repeat the suspensions and deletions that only it has applied
    #[arg(long, value_name = "DIRECTORY")]
    frozen: Option<PathBuf>,
    /// Confirm that all steps after the restore are done, so that `status` no longer lists them
    #[arg(long, conflicts_with_all = ["since", "dry_run"])]
    done: bool,
    /// Look for lost changes from this time on [default: where the nodes say that the loss begins]
    #[arg(long, value_parser = parse_past, value_name = "TIME")]
    since: Option<u64>,
    /// Only list the lost changes
    #[arg(long, conflicts_with = "yes")]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

/// Runs `symbolon recover`, and returns its exit code.
pub async fn recover(recover: &Recover, settings: &Settings) -> Result<u8, Error> {
    if recover.since > Some(now_ms()?) {
        return Err(usage("--since is in the future, so no lost change would be found")
            .next("pass the time of the oldest backup"));
    }
    let client = connect_without_deadline(settings).await?;
    let operators = while_waiting("fetching operators", client.operators()).await?;
    let identity = client.identity();
    if operators
        .list
        .iter()
        .all(|operator| operator.id != identity.principal())
    {
        let message = format!("{} is not an operator of this cluster", identity.name());
        return Err(
            Error::new(Code::Denied, message).next("use the identity of an operator from the time of the backups")
        );
    }
    let answers = while_waiting("querying every node", client.status()).await;
    if let (Some((_, Err(error))), true) = (answers.first(), answers.iter().all(|(_, answer)| answer.is_err())) {
        return Err(error
            .clone()
            .because("a restored cluster knows only the keys from the time of its backups"));
    }
    let restore = ClusterRestore::of(&answers);
    if recover.done {
        return confirm_restore(&client, restore, &answers, recover.yes)
            .await
            .map(|()| DONE);
    }

    let changes = match &recover.frozen {
        Some(export) => frozen_log::find_lost_changes(&client, export, recover.since).await?,
        None => lost_changes::from_exports(&client, &recover.from, loss(recover.since, restore)?).await?,
    };
    if recover.frozen.is_some()
        && changes.is_empty()
        && changes.skipped.is_empty()
        && !may_have_lost_history(&client, &answers).await?
    {
        say(
            "no node is frozen or was ever restored or replaced, and the cluster has every change in this log; \
             after a rollback of all disks, use --from and --since instead",
        );
        return print_plan(&Plan::default(), settings).map(|()| DONE);
    }
    let mut plan = make_plan(&client, &changes, &operators).await?;
    let mut statuses = answers.iter().filter_map(|(_, answer)| answer.as_ref().ok());
    if statuses.any(|status| changes.unseal_keys.has_newer_than(status.unseal.as_ref())) {
        let advice = "a log names newer ones, so whatever opened the backups opens the nodes again: symbolon ceremony \
                      rekey, or ceremony init if there are none";
        plan.advise("unseal keys", advice);
    }
    let faults = answers
        .iter()
        .flat_map(|(_, answer)| answer)
        .flat_map(|status| &status.platform_faults);
    for name in BTreeSet::from_iter(faults.map(|fault| &fault.name)) {
        let advice = "a node cannot fetch its keys, so those of the backups may be trusted although they were withdrawn; make \
                      the provider reachable, or remove the issuer";
        plan.advise(&format!("issuers/{name}"), advice);
    }
    advise_on_other_logs(&answers, recover.frozen.is_some(), &mut plan);
    if (recover.frozen.is_some() || recover.since.is_some()) && !changes.lost.iter().all(secrets::is_about_secret) {
        let reminder = "saved commands that the lost history has used work again. Delete their files, and once a gap is \
                        recorded or the node is replaced, invalidate them: symbolon recover --done. A rollback of all \
                        disks leaves no gap, so first stop one node, back it up, restore it with --replace, start it, and \
                        record its gap";
        plan.reminders.push(reminder.to_owned());
    }
    print_plan(&plan, settings)?;
    for reminder in &plan.reminders {
        say(&printable(&format!("note: {reminder}")));
    }
    let first_lost = changes.lost.first().filter(|_| recover.frozen.is_some());
    let first_unknown = changes.skipped.iter().map(|indices| *indices.start()).min();
    if let Some((_, unknown)) = first_lost
        .zip(first_unknown)
        .filter(|(first, unknown)| *unknown < first.log_index)
    {
        say(&format!(
            "changes from log entry {unknown} on may be lost, so the first lost one is unknown"
        ));
    } else if let Some(first) = first_lost {
        let time = format_timestamp(first.log_time_ms);
        let is_serving = |(_, answer): &Answer| answer.as_ref().is_ok_and(|status| status.state == "serving");
        let advice = match answers.iter().all(is_serving) {
            true => "",
            false => {
                ". A frozen node needs a backup that ends before it; symbolon-node drill shows a backup's last entry"
            }
        };
        say(&format!(
            "the first lost change is log entry {}, from {time}{advice}",
            first.log_index
        ));
    }
    if changes.is_empty() {
        say(
            "warning: these logs have no change that the cluster lacks; check that this is the last export from before the loss, \
             or that of the frozen node from before its restore",
        );
    }
    if !plan.revocations.is_empty() && !recover.dry_run {
        let revocations = format_count(plan.revocations.len(), "revocation", "revocations");
        if !recover.yes {
            confirm(&format!("Repeat {revocations}?"))?;
        }
        revocation::apply_all(&client, &plan.revocations).await?;
        say(&format!("repeated {revocations}"));
    }
    if !plan.manual_steps.is_empty() {
        let steps = format_count(plan.manual_steps.len(), "step is", "steps are");
        say(&format!("{steps} left to you; they are listed above"));
    }
    Ok(DONE)
}

/// Names the logs that may have further lost changes.
fn advise_on_other_logs(answers: &[Answer], has_frozen_log: bool, plan: &mut Plan) {
    if !has_frozen_log {
        let with_other_roster = answers
            .iter()
            .filter(|(_, answer)| answer.as_ref().is_err_and(has_other_roster));
        for node in with_other_roster.map(|(node, _)| *node).chain(frozen_nodes(answers)) {
            let advice = "it is frozen or has another roster, and its log may have revocations that the export lacks: docs/operations/frozen-node.md";
            plan.advise(&format!("node {node}"), advice);
        }
        return;
    }
    for (node, answer) in answers {
        if answer
            .as_ref()
            .is_ok_and(|status| status.restore.is_some_and(|restore| !restore.rejoined))
        {
            let advice = "its log lacks what followed its backup; repeat those revocations from an earlier export (--from) or your own records";
            plan.advise(&format!("node {node}"), advice);
        }
    }
    if ClusterRestore::of(answers).is_some_and(|restore| !restore.is_confirmed) {
        let advice = "it was restored, and this log may lack the last revocations before that, so also do the steps that symbolon \
                      status lists, before symbolon recover --done";
        plan.advise("the cluster", advice);
    }
}

/// Returns false if all nodes serve, and none has a gap or has replaced another.
async fn may_have_lost_history(client: &Client, answers: &[Answer]) -> Result<bool, Error> {
    let is_intact = |status: &v1::StatusReply| {
        status.state == "serving" && status.restore.is_none() && status.unrecorded_gap.is_none()
    };
    Ok(!answers.iter().all(|(_, answer)| answer.as_ref().is_ok_and(is_intact))
        || !replaced_nodes(client)?.is_empty()
        || last_gap_ms(client).await?.is_some())
}

fn loss(since_ms: Option<u64>, restore: Option<ClusterRestore>) -> Result<Loss, Error> {
    match (since_ms, restore) {
        (Some(since_ms), _) => Ok(Loss::Since(since_ms)),
        (None, Some(restore)) => Ok(Loss::Restore {
            time_ms: restore.time_ms,
            surviving_index: restore.surviving_index,
        }),
        (None, None) => Err(no_restore_error().next(
            "nothing is lost if nodes are restored one at a time. After an override, or if an earlier build or a disk \
             snapshot has restored the cluster, pass the time of the oldest backup: --since TIME",
        )),
    }
}

fn no_restore_error() -> Error {
    usage("the nodes know of no restore of the whole cluster")
}

async fn make_plan(client: &Client, changes: &LostChanges, operators: &Operators) -> Result<Plan, Error> {
    let may_change = changes.is_certain && operators.identity_signatures <= 1;
    let context = agents::Context {
        may_change,
        now_ms: revocation::cluster_time_ms(client).await?,
    };
    let mut plan = Plan::default();
    let principals = while_waiting("fetching agents", client.principals()).await?.principals;
    let mut for_invitations = Plan::default();
    let to_reinvite = invitations::plan(client, changes, (&principals, context.now_ms), &mut for_invitations).await?;
    agents::plan(changes, (&principals, &to_reinvite), context, &mut plan);
    // A change names the agent's current revision, so suspensions come afterwards.
    plan.append(for_invitations);
    cluster_settings::plan(client, changes, (operators, may_change), &mut plan).await?;
    secrets::plan(client, changes, &mut plan).await?;
    report_uncertain_changes(changes, &principals, &mut plan);
    agents::keep_refusals(changes, &principals, &mut plan);
    // A lost grant must not be repeated before the policies that had limited it. Removing an approver lifts their
    // refusals, so the other approvals must be right by then.
    plan.manual_steps.sort_by_key(|step| {
        (
            !step.subject.starts_with("policies/"),
            !step.advice.contains("symbolon approve --"),
        )
    });
    Ok(plan)
}

/// Adds a step for each change about which only an operator can decide.
fn report_uncertain_changes(changes: &LostChanges, principals: &[v1::Principal], plan: &mut Plan) {
    for indices in &changes.skipped {
        let advice = format!(
            "the frozen node got them in a snapshot or has archived them elsewhere, so its log lacks their revocations, and any lifting of those above; \
             repeat both from an earlier export (--from) or your own records, and restore a backup that ends before entry {}",
            indices.start()
        );
        plan.advise(&format!("log entries {} to {}", indices.start(), indices.end()), advice);
    }
    for change in &changes.of_predecessors {
        plan.report(
            change,
            "the name was registered again since; check that the new agent has a new key, and the same restrictions",
        );
    }
    for change in &changes.overridden {
        let agent = principals.iter().find(|agent| agent.name == change.subject);
        let groups = agent
            .map(|agent| agents::describe_left_groups(agent, change))
            .unwrap_or_default();
        plan.report(change, &format!("the steps above follow another history that lacked it, so also repeat what it took away{groups}, unless you had given that back"));
    }
    for change in changes
        .parallel
        .iter()
        .filter(|change| !secrets::is_rotation_record(&change.subject))
    {
        let advice = format!(
            "a lost history lacked this cluster's {} at {}. If an operator meant that to take access away, do not \
             give it back; if it \
             reused the name or version, check that the steps above were not meant for the earlier one",
            plan::describe(change),
            format_timestamp(change.log_time_ms)
        );
        plan.advise(&change.subject, advice);
    }
    for change in &changes.unanswered {
        plan.report(change, "this cluster's own change may be older or unrelated, so repeat the lost one, unless it was repeated or revoked");
    }
    for change in &changes.doubtful_grants {
        plan.report(change, "repeat it only if it was meant to undo the revocations above");
    }
    for change in &changes.unconfirmed {
        let advice = format!(
            "{} by {} at {} may be lost, but too few of the logs have it. Before you repeat it, check that it is missing, and \
             that no later change was meant to undo it, or has given its name or version to something new",
            plan::describe(change),
            change.author,
            format_timestamp(change.log_time_ms)
        );
        plan.advise(&change.subject, advice);
    }
}

fn print_plan(plan: &Plan, settings: &Settings) -> Result<(), Error> {
    let record = |subject: &str, action: &str| Record::new().with("subject", subject).with("action", action);
    let revocations = plan.revocations.iter();
    let revocations = revocations.map(|revocation| record(&revocation.subject, &revocation.action));
    if !settings.output.is_human_readable() {
        let steps = plan.manual_steps.iter();
        let steps =
            steps.map(|step| record(&step.subject, &with_cluster_options(&step.advice)).with("automatic", false));
        let records: Vec<Record> = revocations
            .map(|record| record.with("automatic", true))
            .chain(steps)
            .collect();
        return settings.output.list(&records, "");
    }
    let records: Vec<Record> = revocations.collect();
    settings.output.list(&records, "there is no revocation to repeat")?;
    for step in &plan.manual_steps {
        say(&printable(&format!("to do: {}: {}", step.subject, step.advice)));
    }
    Ok(())
}

/// Returns the end of the last recorded gap of any log, in Unix milliseconds.
async fn last_gap_ms(client: &Client) -> Result<Option<u64>, Error> {
    let mut times = Vec::new();
    for node in client.roster().indices() {
        let gaps = while_waiting("fetching gaps", symbolon_client::audit::gaps(client, node)).await?;
        times.extend(
            gaps.iter()
                .filter(|signed| signed.is_confirmed)
                .map(|signed| signed.gap.until_ms),
        );
    }
    Ok(times.into_iter().max())
}

/// Confirms the restore of the cluster, and the last restore or replacement of a node. The nodes cannot know that a
/// frozen node or a disk snapshot has lost a history, whose saved commands must not work again.
async fn confirm_restore(
    client: &Client,
    restore: Option<ClusterRestore>,
    answers: &[Answer],
    yes: bool,
) -> Result<(), Error> {
    let confirmed_ms = confirmed_ms(answers).unwrap_or_default();
    let unconfirmed = restore.filter(|restore| !restore.is_confirmed);
    let awaits_gap = |(_, answer): &&Answer| {
        answer.as_ref().is_ok_and(|status| {
            status
                .unrecorded_gap
                .as_ref()
                .is_some_and(|gap| gap.until_ms > confirmed_ms)
        })
    };
    if let Some((node, _)) = answers.iter().find(awaits_gap).filter(|_| unconfirmed.is_none()) {
        return Err(usage(format!("the gap of node {node} is not recorded yet")).next("symbolon audit gap list"));
    }
    let other_roster_warning = || {
        let (node, _) = answers
            .iter()
            .find(|(_, answer)| answer.as_ref().is_err_and(has_other_roster))?;
        Some(format!(
            "node {node} has another roster, so the cluster may lack a change that only its log has"
        ))
    };
    if let Some(warning) = answers
        .iter()
        .find_map(contradicted_log_warning)
        .or_else(other_roster_warning)
    {
        if unconfirmed.is_none() {
            return Err(
                usage(warning).next("if that lasts, first restore or replace it: docs/operations/frozen-node.md")
            );
        }
        say(&format!(
            "warning: {warning}; repeat its revocations before you let clients back: docs/operations/frozen-node.md"
        ));
    }
    let mut restored_ms = last_gap_ms(client).await?.max(restore.map(|restore| restore.time_ms));
    let rosters = known_rosters(client)?;
    let replacements = replaced_nodes(client)?
        .into_iter()
        .map(|node| (replacement_ms(&rosters, node), node));
    if let Some((time_ms, node)) = replacements.max().filter(|(time_ms, _)| Some(*time_ms) > restored_ms) {
        // An unconfirmed restore or gap needs this confirmation in any case.
        if !yes && unconfirmed.is_none() && confirmed_ms < time_ms && restored_ms <= Some(confirmed_ms) {
            confirm(&format!(
                "Was node {node} frozen when it was replaced, so that changes may be lost?"
            ))?;
        }
        restored_ms = Some(time_ms);
    }
    let restored_ms = restored_ms.ok_or_else(|| no_restore_error().next("symbolon status"))?;
    if unconfirmed.is_some() || confirmed_ms < restored_ms {
        // This tells the client when commands expire, because log time lags after an outage.
        revocation::cluster_time_ms(client).await?;
        let payload = Payload::ConfirmRestore(v1::ConfirmRestore { restored_ms });
        let result = while_waiting("submitting", revocation::sign_and_submit(client, payload)).await;
        result.map_err(|error| match error.code {
            Code::Malformed => error.because("while a node is missing, the cluster's time needs a minute to catch up"),
            _ => error,
        })?;
    }
    say(&format!(
        "the recovery of {} is confirmed. Saved commands from before it must be created again, and watches and imports \
         assume that changes were lost",
        format_timestamp(restored_ms)
    ));
    if unconfirmed.is_some_and(|restore| restore.is_agreed) {
        say(&format!("  next     {STEP_AFTER_CONFIRMATION}"));
    }
    Ok(())
}
