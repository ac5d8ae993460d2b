//! `symbolon run -- CMD` passes secrets to a command in its environment or in files, and masks them in its output. It
//! can also let the command use API keys through a proxy, without ever holding them.
#![forbid(unsafe_code)]

mod approval_extension;
pub mod bindings;
mod certificate;
mod check;
pub mod child;
mod data;
mod env_files;
mod files;
mod guard;
mod host_confirmation;
mod lease;
mod lock;
pub mod masking;
mod proxied_tokens;
mod proxy;
mod renew;
pub mod restart;
pub mod run_log;
pub mod runs;
mod sandbox;
mod serve;
mod spiffe;
mod tokens;
mod unreachable_processes;

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use clap::{ArgGroup, Args, Parser};
use rustix::process::{DumpableBehavior, set_dumpable_behavior};
use symbolon_cli_common::failure::{Error, local, usage};
use symbolon_cli_common::limits::{RUN_VALUES_MAX, VARIABLE_BYTES_MAX};
use symbolon_cli_common::output::say;
use symbolon_cli_common::progress::while_waiting;
use symbolon_cli_common::session::{connect_without_deadline, list_folder_hint};
use symbolon_cli_common::settings::{Global, Settings};
use symbolon_cli_common::times::parse_duration;
use symbolon_client::Client;
use symbolon_crypto::secret::SecretBytes;
use symbolon_data::Session;
use symbolon_wire::Code;
use symbolon_wire::path::Path;

use crate::child::lines::LineFilter;
use crate::child::masks::Masks;
use crate::run_log::RunLog;
use crate::sandbox::Isolation;
use approval_extension::Renewed;
use bindings::{Binding, EnvFileBindings};
use certificate::{Certificate, CertificateMode};
use data::Assignments;
use env_files::{EnvFiles, PlainVariables};
use files::TempFiles;
use guard::KeyGuard;
use lease::Leases;
use proxy::{ProxiedKey, ProxySpec};
pub(crate) use restart::RunOutcome;
use restart::Watches;
use spiffe::WorkloadApi;
use tokens::{Delegation, Tokens};

/// The arguments of `symbolon run`, parsed without the other commands. `mcp.toml` stores servers in this form.
#[derive(Debug, Parser)]
pub struct RunArguments {
    /// Stored arguments may contain global flags. They are accepted, and have no effect.
    #[command(flatten)]
    _global: Global,
    /// The options and the command to run.
    #[command(flatten)]
    pub run: Run,
}

/// The options of `symbolon run`.
#[derive(Debug, Args)]
#[command(
    override_usage = "symbolon run [OPTIONS] --proxy <API=PATH> -- <CMD>...\n       \
                      symbolon run [OPTIONS] --env <NAME=PATH> -- <CMD>...\n       \
                      symbolon run --check",
    after_help = "Examples:
  symbolon run --proxy openai=prod/openai/key -- python agent.py
  symbolon run --proxy github=prod/github --allow github='GET /repos/**' -- ./triage
  symbolon run --env STRIPE_KEY=prod/stripe/key -- ./invoice --month 11
  symbolon run --env-from prod/app -- ./server       # prod/app/database_url becomes DATABASE_URL
  symbolon run --env-from prod/app --restart 5m -- ./server      # picks up rotated passwords
  symbolon run --lease DB=main/orders -- ./report    # dynamic database credentials
  symbolon run --token reports -- aws s3 ls          # a JWT instead of an AWS key
  symbolon run --proxy aws=token:reports -- ./agent  # the agent does not even get the JWT
  symbolon run --cert -- psql -h db.acme.example     # a client certificate instead of a password
  symbolon run --file GOOGLE_APPLICATION_CREDENTIALS=prod/gcp.json -- terraform apply

With --proxy, the command gets a placeholder, and a local proxy adds the real key to requests for
the API's own hosts. It knows openai, anthropic, google, github, aws, stripe and 30 more APIs
(docs/proxy.md), and you can add your own. If a client ignores HTTPS_PROXY, add --lock, which routes
every connection through the proxy.

Secrets are masked in the command's output, including their JSON, URL, shell, hex and base64
encodings. Ordinary settings such as 3000 or postgres are not masked.

Other programs of the same user can read the command's environment while it runs."
)]
pub struct Run {
    /// Command and its arguments
    #[arg(last = true, required_unless_present = "check", value_name = "CMD")]
    command: Vec<OsString>,
    /// Reason for the access, recorded in the audit log
    #[arg(long, default_value = "", hide_default_value = true, value_name = "TEXT")]
    purpose: String,
    #[command(flatten)]
    waiting: symbolon_cli_common::waiting::Waiting,
    /// Do not mask secrets in the command's output
    #[arg(long)]
    no_mask: bool,
    /// When one of its secrets changes, restart the command at a random moment within this time
    #[arg(long, value_parser = parse_duration, value_name = "WITHIN")]
    restart: Option<Duration>,
    /// Make a file or directory appear empty to the command (repeatable)
    #[arg(long, value_name = "PATH")]
    hide: Vec<PathBuf>,
    /// Do not hide your Symbolon identity from the command; needed for sudo, or without user namespaces
    #[arg(long, conflicts_with = "hide")]
    no_hide: bool,
    /// Instead of running a command, test the installed HTTP clients with the proxy
    #[arg(long, conflicts_with = "command")]
    check: bool,
    #[command(flatten)]
    proxied: proxy::Options,
    #[command(flatten)]
    given: SecretOptions,
    #[command(flatten)]
    data: data::Options,
}

/// Values that the command is given.
#[derive(Debug, Args)]
#[command(
    next_help_heading = "Secrets for the command",
    group(ArgGroup::new("identity_document").multiple(true).args(["tokens", "cert"]))
)]
struct SecretOptions {
    /// Set a variable to a secret's value; PATH#username selects one part of the secret (repeatable)
    #[arg(long = "env", value_name = "NAME=PATH")]
    env: Vec<Binding>,
    /// Write a secret to a temporary file, and set a variable to the file's path (repeatable)
    #[arg(long = "file", value_name = "NAME=PATH")]
    files: Vec<Binding>,
    /// Set a variable for each secret in a folder: prod/app/database_url becomes DATABASE_URL
    #[arg(long, value_name = "FOLDER")]
    env_from: Vec<String>,
    /// Read a .env file with references from import --move, or a file with lines NAME=PATH and 'proxy API=PATH'
    #[arg(long, value_name = "FILE")]
    env_file: Vec<PathBuf>,
    /// Create a temporary database account, and set NAME to its URL, and NAME_USER, NAME_PASSWORD and so on
    /// (repeatable)
    #[arg(long = "lease", value_name = "NAME=DATABASE/ROLE")]
    leases: Vec<lease::LeaseRequest>,
    /// Keep a fresh JWT for this audience in a file, and set the variables of its platform, or NAME, to the file's path
    /// (repeatable)
    #[arg(long = "token", value_name = "[NAME=]AUDIENCE")]
    tokens: Vec<tokens::TokenRequest>,
    /// Keep a fresh client certificate in SYMBOLON_CERT_DIR, and set PostgreSQL's variables; with --cert=mutual, also
    /// verify PostgreSQL with the cluster's CA
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "client")]
    #[arg(hide_possible_values = true, value_name = "mutual")]
    cert: Option<CertificateMode>,
    /// Get the tokens in the name of this person, who must have consented with symbolon approve --as-me
    #[arg(long, value_name = "NAME")]
    for_person: Option<String>,
    /// Also serve --cert and --token through the SPIFFE Workload API, at SPIFFE_ENDPOINT_SOCKET
    #[arg(long, requires = "identity_document")]
    spiffe: bool,
}

impl Run {
    /// Gives the command its own network namespace, so that no other program can use its API keys through the proxy.
    /// `--no-hide` turns this off. Returns whether the command uses the proxy.
    pub fn isolate_network(&mut self) -> bool {
        self.proxied.own_network = !self.no_hide;
        !self.proxied.apis.is_empty()
    }

    /// Returns the audiences of `--token` and `--proxy`.
    fn audiences(&self) -> impl Iterator<Item = &String> {
        let proxied = self.proxied.apis.iter().filter_map(|api| api.audience.as_ref());
        self.given.tokens.iter().map(|token| &token.audience).chain(proxied)
    }

    /// Returns whether the command line names any secret, proxied API, lease, token or certificate.
    fn needs_cluster(&self) -> bool {
        let SecretOptions {
            env,
            files,
            env_from,
            env_file: _,
            leases,
            tokens,
            cert,
            for_person,
            spiffe: _,
        } = &self.given;
        !(self.proxied.apis.is_empty()
            && env.is_empty()
            && files.is_empty()
            && env_from.is_empty()
            && leases.is_empty()
            && tokens.is_empty()
            && cert.is_none()
            && for_person.is_none()
            && self.data.requests.is_empty()
            && self.data.finder.is_none())
    }
}

/// Runs the command with its secrets, and returns the exit code.
pub async fn run(run: &Run, settings: &Settings) -> Result<u8, Error> {
    if !run.check && !run.needs_cluster() && run.given.env_file.is_empty() {
        let message = "no secrets specified: pass a key with --proxy <API=PATH>, or a value with --env <NAME=PATH>";
        return Err(usage(message).next("symbolon run --help"));
    }
    let outcome = run_with(
        run,
        None::<fn(Arc<RunLog>, Option<Arc<Session>>) -> Arc<dyn LineFilter>>,
        settings,
    )
    .await?;
    if outcome.should_restart {
        match restart::exec_self()? {}
    }
    Ok(outcome.code)
}

/// Runs the command with an optional line filter on its standard input and output. The filter is built from the run's
/// log, so that it can record tool calls there, and from the rule set for their results.
pub async fn run_with(
    run: &Run,
    line_filter: Option<impl FnOnce(Arc<RunLog>, Option<Arc<Session>>) -> Arc<dyn LineFilter>>,
    settings: &Settings,
) -> Result<RunOutcome, Error> {
    let final_outcome = |code| RunOutcome {
        code,
        should_restart: false,
    };
    if run.check {
        return check::check(settings).await.map(final_outcome);
    }
    let env_files = EnvFiles::read(run, settings)?;
    if !run.needs_cluster() && !env_files.have_secrets() {
        let (_, plain_variables) = env_files.confirm(run, &BTreeMap::new())?;
        return run_without_cluster(run, &plain_variables, line_filter, settings)
            .await
            .map(final_outcome);
    }

    let explicit_apis = &run.proxied.apis;
    let uses_proxy = !explicit_apis.is_empty() || env_files.have_apis();
    let mut isolation = isolation_for(run, uses_proxy || line_filter.is_some(), settings)?;
    let renews_access =
        uses_proxy || !run.given.leases.is_empty() || !run.given.tokens.is_empty() || run.given.cert.is_some();
    let client = if renews_access || run.restart.is_some() || line_filter.is_some() {
        connect_without_deadline(settings).await?
    } else {
        run.waiting.connect(settings).await?
    };
    // Start watching permissions before the first read, so that no change is missed.
    let mut permissions = match renews_access {
        true => Some(client.rights().await),
        false => None,
    };
    let mut folder_secrets = BTreeMap::new();
    if run.waiting.wait.is_some() || !run.given.env_file.is_empty() || line_filter.is_some() {
        folder_secrets = list_folder_secrets(run, &client).await?;
    }
    let (file_bindings, plain_variables) = env_files.confirm(run, &folder_secrets)?;
    let apis: Vec<&ProxySpec> = explicit_apis.iter().chain(&file_bindings.apis).collect();
    let value_paths = value_paths(run, &file_bindings, &folder_secrets);
    let server_secrets = line_filter.is_some().then(|| value_paths.clone());
    let rule_sets = Assignments::resolve(&client, &run.data, &apis, server_secrets).await?;
    if permissions.is_none() && !rule_sets.rule_sets().is_empty() {
        permissions = Some(client.rights().await);
    }
    wait_for_approvals(run, value_paths, &apis, &rule_sets, &client).await?;
    let sessions = rule_sets.open(&client, run).await?;
    let value_purpose = rule_sets.value_purpose(&run.purpose);
    let delegation = Delegation::resolve(&client, run).await?;
    let mut keys = Vec::new();
    for (spec, is_from_file) in explicit_apis
        .iter()
        .map(|api| (api, false))
        .chain(file_bindings.apis.iter().map(|api| (api, true)))
    {
        let mut api = spec.resolve_api(&settings.apis)?;
        api.data_filter = sessions.filter_for(&api.service)?;
        api.purpose = rule_sets.key_purpose(&run.purpose, spec.name());
        if is_from_file && spec.audience.is_some() {
            let message = format!(
                "a file cannot send a token anywhere, but one does so for {}",
                spec.name()
            );
            return Err(usage(message).next("remove that line, and pass --proxy yourself"));
        }
        if is_from_file && api.has_explicit_host {
            host_confirmation::confirm(&client, &api, settings).await?;
        }
        keys.push(match &spec.audience {
            Some(audience) => {
                proxied_tokens::bind(&client, run, api, (audience, delegation.person_at(audience))).await?
            }
            None => {
                let key = read_secret(&client, &spec.path, &api.purpose).await?;
                run.proxied.bind(api, &key)?
            }
        });
    }
    let guard = KeyGuard::new(&keys);

    let folders = run
        .given
        .env_from
        .iter()
        .map(|folder| format!("{}/", folder.trim_end_matches('/')));
    let single_bindings = file_bindings
        .variables
        .iter()
        .chain(&run.given.env)
        .chain(&run.given.files);
    let mut watched_paths: Vec<String> = folders
        .chain(single_bindings.map(|binding| binding.path.to_string()))
        .collect();
    let watches = match run.restart {
        Some(_) if line_filter.is_some() => {
            return Err(usage("--restart would end the client's session with its server"));
        }
        Some(within) => Some(Watches::start(&client, std::mem::take(&mut watched_paths), within, &run.purpose).await?),
        None => None,
    };
    if line_filter.is_none() {
        watched_paths.clear();
    }
    // List the folders only now that the watches are running.
    let variables: BTreeMap<_, _> = list_folder_secrets(run, &client)
        .await?
        .into_iter()
        .filter(bindings::may_set_from_folder)
        .collect();
    let mut folder_names: BTreeSet<String> = variables.keys().cloned().collect();
    // The command line overrides files, which override folders.
    let mut variables: BTreeMap<String, (Path, Option<String>)> =
        variables.into_iter().map(|(name, path)| (name, (path, None))).collect();
    let explicit_bindings = file_bindings.variables.into_iter().chain(run.given.env.iter().cloned());
    variables.extend(explicit_bindings.map(|Binding { name, path, part }| {
        folder_names.remove(&name);
        (name, (path, part))
    }));
    if variables.len() + run.given.files.len() > RUN_VALUES_MAX {
        return Err(usage(format!("at most {RUN_VALUES_MAX} values are allowed")));
    }
    // The command gets placeholders in these variables.
    variables.retain(|name, _| !guard.controls_variable(name));

    let is_from_folder = |name: &str| folder_names.contains(name) && !plain_variables.reference_names.contains(name);
    let is_explicit = |name: &str| {
        plain_variables.reference_names.contains(name) || run.given.env.iter().any(|binding| binding.name == name)
    };
    let mut values: Vec<(&str, &Path, SecretBytes)> = Vec::new();
    // Read each secret once, because another version may have other credentials.
    let mut split_secrets: BTreeMap<&Path, SecretBytes> = BTreeMap::new();
    for (name, (path, part)) in &variables {
        let value = match (part, split_secrets.remove(path)) {
            (Some(part), whole) => {
                let whole = match whole {
                    Some(whole) => whole,
                    None => read_secret(&client, path, &value_purpose).await?,
                };
                let value = symbolon_values::parts::extract_part(path, whole.expose(), part)?;
                split_secrets.insert(path, whole);
                value
            }
            (None, _) => match read_secret(&client, path, &value_purpose).await {
                // Its latest version is hidden or has expired.
                Err(error) if error.code == Code::NotFound && is_from_folder(name) => {
                    say(&format!("warning: the command does not get {name}: {}", error.message));
                    continue;
                }
                value => value?,
            },
        };
        let value = match guard.replace_keys_in_secret(path.as_str(), value) {
            // The folder's other secrets are still useful.
            Err(error) if !is_explicit(name) => {
                say(&format!("warning: the command does not get {name}: {}", error.message));
                continue;
            }
            value => value?,
        };
        check_fits_variable(name, path, value.expose())?;
        values.push((name, path, value));
    }

    files::remove_stale_directories();
    let mut files = TempFiles::new(&run.hide);
    let mut file_variables = Vec::new();
    for binding @ Binding { name, path, .. } in &run.given.files {
        let value = guard.replace_keys_in_secret(path.as_str(), binding.read(&client, &value_purpose).await?)?;
        file_variables.push((name, files.write_secret(name, path, value.expose())?));
        values.push((name, path, value));
    }
    guard.check_arguments(&run.command)?;

    let mut proxy = None;
    if uses_proxy {
        unreachable_processes::warn_about_containers(&run.command);
        // The command must not read this process's memory, which holds the login and the keys.
        let result = set_dumpable_behavior(DumpableBehavior::NotDumpable);
        result.map_err(|error| local(format!("cannot protect process memory from other programs: {error}")))?;
        let running_proxy = run
            .proxied
            .start(keys, &run.command, &guard, &mut files, settings)
            .await?;
        if let Some(isolation) = &mut isolation {
            isolation.shown = files.copy_system_certificates(&running_proxy)?;
            isolation.shown.extend(files.copy_ssh_settings()?);
        }
        if run.proxied.has_own_network() {
            running_proxy.configure_isolation(
                isolation.get_or_insert_default(),
                &run.proxied,
                &run.command,
                &mut files,
            )?;
        }
        proxy = Some(running_proxy);
    }

    let tokens = Tokens::acquire(&client, run, &delegation, &mut files).await?;
    let explicit_names = run
        .given
        .env
        .iter()
        .chain(&run.given.files)
        .map(|binding| binding.name.as_str());
    let proxy_names = proxy
        .iter()
        .flat_map(|proxy| &proxy.variables)
        .map(|(name, _)| name.as_str());
    tokens.check_conflicts(explicit_names.clone().chain(proxy_names))?;
    let mutual_tls = proxy.as_ref().map(|proxy| Arc::clone(&proxy.mutual_tls));
    let certificate = Certificate::acquire(&client, run, &mut files, mutual_tls).await?;
    if let Some(certificate) = &certificate {
        certificate.check_conflicts(explicit_names)?;
    }
    let certificate_environment = certificate.as_ref().map(Certificate::environment);
    let workload_api = match run.given.spiffe {
        true => Some(WorkloadApi::bind(&client, &mut files, certificate.as_ref(), &tokens.current).await?),
        false => None,
    };

    let log = match &proxy {
        Some(proxy) => Some(Arc::clone(&proxy.log)),
        None if line_filter.is_some() => Some(Arc::new(RunLog::create(&settings.user_file, &run.command, Vec::new())?)),
        None => None,
    };
    let line_filter = log
        .clone()
        .and_then(|log| line_filter.map(|line_filter| line_filter(log, sessions.for_tools())));
    // Acquire the leases last, so that nothing can fail before the command starts.
    let mut leases = Leases::acquire(
        &client,
        &run.given.leases,
        &value_purpose,
        &mut files,
        certificate.as_ref(),
    )
    .await?;
    let lease_variables = leases.variables();
    let restarts = watches.as_ref().map(Watches::restart_sender);
    let masked = (!run.no_mask).then(|| masking::values_to_mask(&values, leases.passwords(), &guard));
    let masked = masked.map(|secrets| Masks::new(secrets, tokens.masked()));
    let variable_count = values.len() - file_variables.len();
    let variables = values.into_iter().take(variable_count);
    let command = child::run(&run.command, masked, isolation.as_ref(), line_filter, |command| {
        remove_oidc_tokens(command);
        if let Some(proxy) = &proxy {
            remove_other_credentials(command, &proxy.keys, &guard);
        }
        for (name, _, value) in variables {
            command.env(name, OsString::from_vec(value.expose().to_vec()));
        }
        command.envs(file_variables).envs(lease_variables);
        if let Some(proxy) = &proxy {
            command.envs(proxy.variables.iter().map(|(name, value)| (name, value)));
        }
        plain_variables.apply_to(command, &guard, isolation.is_some());
        tokens.apply_to(command);
        if let Some(set_variables) = &certificate_environment {
            set_variables(command);
        }
        if let Some(api) = &workload_api {
            certificate::set_variable(command, "--spiffe", spiffe::SOCKET_VARIABLE, &api.address());
        }
    });

    let proxied_keys = proxy
        .iter()
        .flat_map(|proxy| &proxy.keys)
        .filter(|key| key.token_source.is_none())
        .map(|key| key.path.to_string());
    let leased_roles = run.given.leases.iter().map(|lease| lease.role.path());
    let audiences = run.audiences().cloned().map(Renewed::Token);
    let renewed: Vec<Renewed> = proxied_keys
        .chain(leased_roles)
        .chain(rule_sets.secret_paths())
        .map(Renewed::Secret)
        .chain(audiences)
        .chain(run.given.cert.map(|_| Renewed::Certificate))
        .collect();
    let approval_purpose = rule_sets.approval_purpose(&run.purpose);
    let command = async {
        let outcome = tokio::select! {
            outcome = restart::run_until_change(command, watches) => outcome,
            never = restart::report_changes(&client, watched_paths) => match never {},
            never = leases.keep_renewed(permissions.as_ref(), run.proxied.ask_every, restarts.clone()) => match never {},
            never = certificate::keep_renewed(certificate, permissions.as_ref(), &run.purpose, restarts) => match never {},
            never = tokens.keep_renewed(&client, permissions.as_ref(), &run.purpose) => match never {},
            never = sessions.keep_current(permissions.as_ref(), run) => match never {},
            never = spiffe::serve(workload_api.as_ref(), permissions.as_ref()) => match never {},
            never = approval_extension::request_before_expiry(&client, permissions.as_ref(), &renewed, &approval_purpose) => match never {},
        };
        leases.revoke().await;
        outcome
    };
    let Some((proxy, permissions)) = proxy.as_ref().zip(permissions.as_ref()) else {
        let outcome = command.await?;
        log.map_or(Ok(()), |log| log.log_exit(outcome.code))?;
        return Ok(outcome);
    };
    let outcome = tokio::select! {
        outcome = command => outcome?,
        never = renew::keep_keys_renewed((&client, permissions), &proxy.keys, run.proxied.ask_every, run.proxied.offline) => match never {},
    };
    // Shells use 126 and 127 for commands that do not start, and higher codes for those that a signal terminates.
    if (1..126).contains(&outcome.code) {
        proxy.report_unused_apis(&run.proxied);
    }
    unreachable_processes::warn_about_leftover_processes(proxy);
    proxy.log.log_exit(outcome.code)?;
    Ok(outcome)
}

/// Lists the secrets in the folders that `--env-from` names, keyed by the name of the environment variable that each
/// one sets.
async fn list_folder_secrets(run: &Run, client: &Client) -> Result<BTreeMap<String, Path>, Error> {
    let mut secrets = BTreeMap::new();
    for folder in &run.given.env_from {
        secrets.extend(bindings::from_folder(client, folder).await?);
    }
    Ok(secrets)
}

/// Returns the paths of the secrets and the leases whose values the command gets.
fn value_paths(
    run: &Run,
    file_bindings: &EnvFileBindings,
    folder_secrets: &BTreeMap<String, Path>,
) -> BTreeSet<String> {
    let bindings = file_bindings
        .variables
        .iter()
        .chain(&run.given.env)
        .chain(&run.given.files);
    let paths = bindings.map(|binding| &binding.path).chain(folder_secrets.values());
    let leases = run.given.leases.iter().map(|lease| lease.role.path());
    paths.map(Path::to_string).chain(leases).collect()
}

/// Requests access to all secrets that the child command needs at once, so that one approval covers them all. Then
/// waits for that approval.
async fn wait_for_approvals(
    run: &Run,
    mut paths: BTreeSet<String>,
    apis: &[&ProxySpec],
    rule_sets: &Assignments,
    client: &Client,
) -> Result<(), Error> {
    if run.waiting.wait.is_none() {
        return Ok(());
    }
    paths.extend(
        apis.iter()
            .filter(|api| api.audience.is_none())
            .map(|api| api.path.to_string()),
    );
    paths.extend(rule_sets.secret_paths());
    let paths: Vec<&str> = paths.iter().map(String::as_str).collect();
    let purpose = rule_sets.approval_purpose(&run.purpose);
    run.waiting.await_read_approval(client, &paths, &purpose).await
}

/// Runs a command that needs no secrets, without connecting to a cluster.
async fn run_without_cluster(
    run: &Run,
    plain_variables: &PlainVariables,
    line_filter: Option<impl FnOnce(Arc<RunLog>, Option<Arc<Session>>) -> Arc<dyn LineFilter>>,
    settings: &Settings,
) -> Result<u8, Error> {
    let log = line_filter
        .as_ref()
        .map(|_| RunLog::create(&settings.user_file, &run.command, Vec::new()).map(Arc::new))
        .transpose()?;
    let line_filter = line_filter
        .zip(log.clone())
        .map(|(line_filter, log)| line_filter(log, None));
    let isolation = isolation_for(run, line_filter.is_some(), settings)?;
    let prepare = |command: &mut Command| {
        remove_oidc_tokens(command);
        plain_variables.apply_to(command, &KeyGuard::new(&[]), isolation.is_some());
    };
    let code = child::run(&run.command, None, isolation.as_ref(), line_filter, prepare).await?;
    log.map_or(Ok(()), |log| log.log_exit(code))?;
    Ok(code)
}

/// Returns the sandbox settings for the command, or `None` if it gets no sandbox. `must_hide` requires hiding the
/// credentials of `symbolon` itself. A command behind the credential proxy must not reach them. Neither may an MCP
/// server, because it could enable its own tools.
fn isolation_for(run: &Run, must_hide: bool, settings: &Settings) -> Result<Option<Isolation>, Error> {
    // Any command could try to guess an approver's passphrase.
    let private_files = settings
        .private_paths
        .iter()
        .filter(|path| !run.no_hide && (must_hide || symbolon_cli_common::passphrase::is_protected(path)));
    let local_identities = std::fs::read_dir(".")
        .into_iter()
        .flatten()
        .filter_map(|entry| Some(entry.ok()?.path()));
    let local_identities = Vec::from_iter(local_identities.filter(|path| {
        !run.no_hide
            && path.extension() == Some("identity".as_ref())
            && symbolon_cli_common::passphrase::is_protected(path)
    }));
    let mut private_files = private_files.chain(&local_identities).peekable();
    if let Some(file) = private_files
        .peek()
        .filter(|_| !must_hide && run.hide.is_empty() && !Isolation::is_possible())
    {
        say(&format!(
            "warning: this system cannot hide {} from the command; only its passphrase protects it",
            file.display()
        ));
        return Ok(None);
    }

    let absolute =
        |path: &PathBuf| std::path::absolute(path).map_err(|error| symbolon_cli_common::failure::file(path, &error));
    let hidden = private_files
        .chain(&run.hide)
        .map(absolute)
        .collect::<Result<Vec<_>, _>>()?;
    if let Some(missing) = run.hide.iter().find(|path| !path.exists()) {
        return Err(usage(format!("--hide: {} does not exist", missing.display())).next("check its spelling"));
    }
    let current_dir = std::env::current_dir().map_err(|error| local(format!("no current directory: {error}")))?;
    match hidden.iter().find(|path| current_dir.starts_with(path)) {
        Some(path) => Err(usage(format!(
            "{} is hidden from the command, which would start in it",
            path.display()
        ))
        .next("start it in another directory")),
        None => Ok((!hidden.is_empty()).then_some(Isolation {
            hidden,
            ..Isolation::default()
        })),
    }
}

/// Removes the variables that hold or fetch OIDC tokens, with which the command could log in as this job.
fn remove_oidc_tokens(command: &mut Command) {
    for (name, _) in std::env::vars_os() {
        if name.to_str().is_some_and(symbolon_client::tokens::is_variable) {
            command.env_remove(name);
        }
    }
}

/// Removes from the command's environment the variables that locate Symbolon's own credentials, hold an API key, or
/// point API clients to the user's other keys.
fn remove_other_credentials(command: &mut Command, keys: &[ProxiedKey], guard: &KeyGuard) {
    for (name, value) in guard.environment_overrides() {
        match value {
            Some(value) => command.env(name, value),
            None => command.env_remove(name),
        };
    }
    let names = std::env::vars_os().map(|(name, _)| name);
    let symbolon_variables = names.filter(|name| name.as_encoded_bytes().starts_with(b"SYMBOLON_"));
    let credential_variables = keys.iter().flat_map(|key| &key.bound.service.variables_to_unset);
    for name in symbolon_variables.chain(credential_variables.map(OsString::from)) {
        command.env_remove(name);
    }
}

async fn read_secret(client: &Client, path: &Path, purpose: &str) -> Result<SecretBytes, Error> {
    let result = while_waiting("reading", client.get(path.as_str(), None, purpose)).await;
    let secret = result.map_err(|error| match error.code {
        Code::NotFound => error.next(list_folder_hint(path)),
        _ => error,
    })?;
    Ok(secret.value)
}

/// Rejects a value that an environment variable cannot hold, with a clearer error than the operating system's.
fn check_fits_variable(name: &str, path: &Path, value: &[u8]) -> Result<(), Error> {
    let hint = format!("--file {name}={path}   (the variable names a file with the value)");
    if value.contains(&0) {
        return Err(local(format!("{path} contains a NUL byte, which a variable cannot hold")).next(hint));
    }
    // The equals sign and the final zero byte count, too.
    let max_bytes = VARIABLE_BYTES_MAX.saturating_sub(name.len() + 2);
    if value.len() > max_bytes {
        let message = format!(
            "{path} is {} bytes long, but the variable {name} can hold at most {max_bytes}",
            value.len()
        );
        return Err(local(message).next(hint));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_that_no_variable_can_hold_is_refused_with_its_path() {
        let path = Path::parse("prod/large").unwrap();
        let max_bytes = 128 * 1024 - "KEY".len() - 2;
        check_fits_variable("KEY", &path, &vec![b'x'; max_bytes]).unwrap();
        let error = check_fits_variable("KEY", &path, &vec![b'x'; max_bytes + 1]).unwrap_err();
        assert!(
            error.message.contains("prod/large") && error.message.contains("131067"),
            "{error}"
        );
        assert!(check_fits_variable("KEY", &path, b"a\0b").is_err());
    }

    #[test]
    fn the_largest_variable_is_one_that_the_system_takes() {
        let starts = |bytes: usize| {
            let value = OsString::from_vec(vec![b'x'; bytes]);
            std::process::Command::new("true").env("KEY", value).status().is_ok()
        };
        let max_bytes = VARIABLE_BYTES_MAX - "KEY".len() - 2;
        assert!(starts(max_bytes) && !starts(max_bytes + 1));
    }
}
