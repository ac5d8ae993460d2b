//! The second step of a run: acquires everything that the command gets, and starts the command with it.

use std::process::Command;
use std::sync::Arc;

use rustix::process::{DumpableBehavior, set_dumpable_behavior};
use symbolon_cli_common::failure::{Error, local, usage};
use symbolon_settings::identity_source::IdentityText;

use crate::certificate::{self, Certificate};
use crate::child::lines::LineFilter;
use crate::child::masks::Masks;
use crate::data::Sessions;
use crate::environment::{LoginVariables, remove_other_credentials};
use crate::files::{self, TempFiles};
use crate::guard::KeyGuard;
use crate::lease::Leases;
use crate::plan::Plan;
use crate::proxy::{ProxiedKey, RunningProxy};
use crate::restart::Watches;
use crate::run_log::RunLog;
use crate::spiffe::{self, WorkloadApi};
use crate::tokens::{Delegation, Tokens};
use crate::values::{self, Value, read_secret};
use crate::{Mode, child, host_confirmation, masking, proxied_tokens, unreachable_processes};

/// The access that stays in this process while the command runs.
pub(crate) struct Access {
    pub(crate) sessions: Sessions,
    pub(crate) tokens: Tokens,
    pub(crate) workload_api: Option<WorkloadApi>,
    pub(crate) proxy: Option<RunningProxy>,
    pub(crate) log: Option<Arc<RunLog>>,
    guard: KeyGuard,
    /// This is dropped last, because the others use its files.
    _files: TempFiles,
}

/// What is used up when the command starts, or is handed to the tasks that renew it.
pub(crate) struct Grants {
    pub(crate) values: Vec<Value>,
    pub(crate) login: LoginVariables,
    pub(crate) line_filter: Option<Arc<dyn LineFilter>>,
    pub(crate) certificate: Option<Certificate>,
    pub(crate) leases: Leases,
    pub(crate) watches: Option<Watches>,
}

impl Access {
    /// Acquires what `plan` names, and adds the proxy to its sandbox.
    pub(crate) async fn acquire(plan: &mut Plan<'_>, mode: Mode) -> Result<(Self, Grants), Error> {
        let (run, client) = (plan.run, &plan.client.clone());
        let login = LoginVariables::new(plan.settings, (plan.uses_proxy || mode.is_server()) && !run.no_hide)?;
        let sessions = plan.rule_sets.open(client, run).await?;
        let delegation = Delegation::resolve(client, run).await?;
        let keys = acquire_keys(plan, &sessions, &delegation).await?;
        let guard = KeyGuard::new(&keys);
        // Read the values only once the watches are running.
        let watches = match run.restart {
            Some(within) => Some(Watches::start(client, plan.watched_paths(), within, &run.purpose).await?),
            None => None,
        };
        let mut values = values::read_variables(plan, &guard).await?;
        files::remove_stale_directories();
        let mut files = TempFiles::new(&run.hide);
        values.extend(values::write_files(plan, &guard, &mut files).await?);
        guard.check_arguments(&run.command)?;
        let proxy = match plan.uses_proxy {
            true => Some(start_proxy(plan, keys, &guard, &mut files).await?),
            false => None,
        };

        let tokens = Tokens::acquire(client, run, &delegation, &mut files).await?;
        let explicit_names = run.given.env.iter().chain(&run.given.files);
        let explicit_names = explicit_names.map(|binding| binding.name.as_str());
        let proxy_names = proxy.iter().flat_map(|proxy| &proxy.variables);
        tokens.check_conflicts(explicit_names.clone().chain(proxy_names.map(|(name, _)| name.as_str())))?;
        let mutual_tls = proxy.as_ref().map(|proxy| Arc::clone(&proxy.mutual_tls));
        let certificate = Certificate::acquire(client, run, &mut files, mutual_tls).await?;
        if let Some(certificate) = &certificate {
            certificate.check_conflicts(explicit_names)?;
        }
        let workload_api = match run.given.spiffe {
            true => Some(WorkloadApi::bind(client, &mut files, certificate.as_ref(), &tokens.current).await?),
            false => None,
        };

        let log = match &proxy {
            Some(proxy) => Some(Arc::clone(&proxy.log)),
            None => mode.create_log(run, plan.settings)?,
        };
        let line_filter = mode.into_line_filter(log.as_ref(), sessions.for_tools());
        // Acquire the leases last, so that nothing can fail before the command starts.
        let leases = Leases::acquire(
            client,
            &run.given.leases,
            &plan.value_purpose(),
            &mut files,
            certificate.as_ref(),
        )
        .await?;
        if run.proxied.lock {
            leases.warn_of_blocked_hosts(&run.proxied.reach);
        }
        let access = Self {
            sessions,
            tokens,
            workload_api,
            proxy,
            log,
            guard,
            _files: files,
        };
        Ok((
            access,
            Grants {
                values,
                login,
                line_filter,
                certificate,
                leases,
                watches,
            },
        ))
    }

    /// Returns the future that starts the command, and waits for its exit code. It takes the values out of `grants`, so
    /// that they are wiped once the command has them.
    pub(crate) fn start_command<'a>(
        &'a self,
        plan: &'a Plan<'_>,
        grants: &mut Grants,
    ) -> impl Future<Output = Result<u8, Error>> + use<'a> {
        let masks = (!plan.run.no_mask).then(|| {
            // The command may inherit an identity that is given as text.
            let identity =
                std::env::var_os("SYMBOLON_IDENTITY").filter(|text| IdentityText::recognize(text.as_ref()).is_some());
            let passwords = grants
                .leases
                .passwords()
                .chain(identity.as_ref().map(|text| text.as_encoded_bytes()));
            let secrets = masking::values_to_mask(&grants.values, passwords, &self.guard);
            let key = grants
                .certificate
                .as_ref()
                .map(|certificate| certificate.masked.clone());
            Masks::new(secrets, self.tokens.masked().into_iter().chain(key))
        });
        let (values, login) = (std::mem::take(&mut grants.values), std::mem::take(&mut grants.login));
        let lease_variables = grants.leases.variables();
        let certificate_environment = grants.certificate.as_ref().map(Certificate::environment);
        let (plain_variables, isolation) = (&plan.plain_variables, plan.isolation.as_ref());
        let prepare = move |command: &mut Command| {
            login.apply_to(command);
            if let Some(proxy) = &self.proxy {
                remove_other_credentials(command, &proxy.keys, &self.guard);
            }
            values.into_iter().for_each(|value| value.apply_to(command));
            command.envs(lease_variables);
            if let Some(proxy) = &self.proxy {
                command.envs(proxy.variables.iter().map(|(name, value)| (name, value)));
            }
            plain_variables.apply_to(command, &self.guard, isolation.is_some());
            self.tokens.apply_to(command);
            if let Some(set_variables) = certificate_environment {
                set_variables(command);
            }
            if let Some(api) = &self.workload_api {
                certificate::set_variable(command, "--spiffe", spiffe::SOCKET_VARIABLE, &api.address());
            }
        };
        child::run(&plan.run.command, masks, isolation, grants.line_filter.take(), prepare)
    }
}

/// Gets the first key for each proxied API.
async fn acquire_keys(plan: &Plan<'_>, sessions: &Sessions, delegation: &Delegation) -> Result<Vec<ProxiedKey>, Error> {
    let Plan {
        run, client, settings, ..
    } = plan;
    let explicit_apis = run.proxied.apis.iter().map(|api| (api, false));
    let mut keys = Vec::new();
    for (spec, is_from_file) in explicit_apis.chain(plan.file_bindings.apis.iter().map(|api| (api, true))) {
        let mut api = spec.resolve_api(&settings.apis)?;
        api.data_filter = sessions.filter_for(&api.service)?;
        api.purpose = plan.rule_sets.key_purpose(&run.purpose, spec.name());
        if is_from_file && spec.audience.is_some() {
            let message = format!(
                "a file cannot send a token anywhere, but one does so for {}",
                spec.name()
            );
            return Err(usage(message).next("remove that line, and pass --proxy yourself"));
        }
        if is_from_file && api.has_explicit_host {
            host_confirmation::confirm(client, &api, settings).await?;
        }
        keys.push(match &spec.audience {
            Some(audience) => {
                proxied_tokens::bind(client, run, api, (audience, delegation.person_at(audience))).await?
            }
            None => {
                let key = read_secret(client, &spec.path, &api.purpose).await?;
                run.proxied.bind(api, &key)?
            }
        });
    }
    Ok(keys)
}

async fn start_proxy(
    plan: &mut Plan<'_>,
    keys: Vec<ProxiedKey>,
    guard: &KeyGuard,
    files: &mut TempFiles,
) -> Result<RunningProxy, Error> {
    let run = plan.run;
    unreachable_processes::warn_about_containers(&run.command);
    // The command must not read this process's memory, which holds the login and the keys.
    let result = set_dumpable_behavior(DumpableBehavior::NotDumpable);
    result.map_err(|error| local(format!("cannot protect process memory from other programs: {error}")))?;
    let proxy = run
        .proxied
        .start(keys, &run.command, guard, files, plan.settings)
        .await?;
    if let Some(isolation) = &mut plan.isolation {
        isolation.shown = files.copy_system_certificates(&proxy)?;
        isolation.shown.extend(files.copy_ssh_settings()?);
    }
    if run.proxied.has_own_network() {
        proxy.configure_isolation(
            plan.isolation.get_or_insert_default(),
            &run.proxied,
            &run.command,
            files,
        )?;
    }
    Ok(proxy)
}
