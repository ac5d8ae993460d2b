//! Connects to the selected cluster, with its address, an identity and the cached roster.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use rand::rand_core::UnwrapErr;
use rand::rngs::SysRng;
use symbolon_client::tokens::{Environment, Tokens};
use symbolon_client::{Client, Endpoint, Error, Identity, Options, Unsealer, later_rosters};
use symbolon_crypto::enc::sha256;
use symbolon_crypto::provider::AwsLc;
use symbolon_wire::roster::Roster;
use symbolon_wire::rosters::Rosters;
use symbolon_wire::{Code, limits::RESPONSE_BYTES_MAX};

use crate::environment::{INSIDE_RUN, SHOW_TOKEN, Variables};
use crate::errors::local;
use crate::files::{Readers, replace_file};
use crate::settings::Settings;

/// Returns an error if this process runs inside `symbolon run --proxy` or `--lock`, which hides the user's identity, configuration
/// and logs.
pub fn ensure_outside_run(variables: &Variables) -> Result<(), Error> {
    if !variables.is_set(INSIDE_RUN) {
        return Ok(());
    }
    let error =
        local("symbolon has no credentials: this command runs inside symbolon run --proxy or --lock, which hides them");
    Err(error.next("call symbolon outside of that run, or give the value to the command: symbolon run --env NAME=PATH"))
}

/// Returns the address of the selected cluster.
pub fn endpoint(settings: &Settings) -> Result<Endpoint, Error> {
    let text = settings.endpoint.as_deref().ok_or_else(|| {
        if let Err(error) = ensure_outside_run(&settings.variables) {
            return error;
        }
        local("no cluster is configured")
            .because("neither --endpoint nor SYMBOLON_ENDPOINT nor a configuration file names one")
            .next(match settings.variables.is_set("CI") {
                true => "set SYMBOLON_ENDPOINT in the job's environment, to the address that symbolon doctor shows operators",
                false => "symbolon dev   (a cluster on this machine), or --endpoint symbolon://host:port?genesis=…",
            })
    })?;
    Ok(Endpoint::parse(text.trim())?)
}

/// Loads the selected identity. If none is selected, returns the identity of the CI job or pod, based on its OIDC
/// token.
///
/// `load` reads an identity file, asks for its passphrase if it has one, and attaches the given OIDC tokens.
pub fn identity(
    settings: &Settings,
    environment: &Environment,
    load: impl FnOnce(&Path, Option<Arc<dyn Tokens>>) -> Result<Arc<Identity>, Error>,
) -> Result<Arc<Identity>, Error> {
    if !settings.has_identity()
        && let Some(tokens) = environment.tokens()
    {
        return Ok(Arc::new(Identity::of_job(tokens, &mut UnwrapErr(SysRng))?));
    }
    let shown_tokens = || {
        let no_token_error =
            || local(format!("{SHOW_TOKEN} is set, but no OIDC token is available")).next("see docs/logins/README.md");
        let is_requested = settings.variables.value(SHOW_TOKEN).is_some_and(|value| value != "0");
        is_requested
            .then(|| environment.tokens().ok_or_else(no_token_error))
            .transpose()
    };
    if let Some(text) = &settings.identity_text {
        return Ok(Arc::new(
            shown_tokens()?.into_iter().fold(text.parse()?, Identity::with_tokens),
        ));
    }
    let path = settings.identity.as_deref().ok_or_else(|| {
        let error = local("no identity is configured").because("neither --identity nor the context names a file");
        match environment.advice() {
            Some(advice) => error.because("this job has no OIDC token").next(advice),
            None => error.next("symbolon identity new spiffe://your-domain/agent/name --out name.identity"),
        }
    })?;
    load(path, shown_tokens()?)
}

/// A connected client, with any warning that arose while connecting.
pub struct Connection {
    /// The client.
    pub client: Client,
    /// A problem that did not prevent the connection, for the caller to show.
    pub warning: Option<String>,
}

/// Connects to the cluster and caches its roster. The timeout in `settings` applies to each request, and
/// `total_timeout` to all requests together.
pub async fn connect(
    settings: &Settings,
    endpoint: Endpoint,
    identity: Arc<Identity>,
    total_timeout: Option<Duration>,
) -> Result<Connection, Error> {
    let deadline = total_timeout.and_then(|timeout| Instant::now().checked_add(timeout));
    let cache_file = roster_file(settings, &endpoint);
    let cached = read_cached_rosters(&cache_file);
    let previous_rosters = cached.clone();
    let connecting = Client::connect(endpoint.clone(), cached, identity, client_options(settings, deadline));
    let client = match connecting.await {
        Ok(client) => client,
        Err(error) if error.code == Code::NotTheNode => {
            return Err(explain_roster_rollback(error, settings, &endpoint).await);
        }
        Err(error) => return Err(explain_unreachable_dev_cluster(error, settings)),
    };
    let rosters = client.rosters();
    let mut warning = None;
    if previous_rosters.as_ref() != Some(&rosters)
        && !client.is_roster_disputed()
        // Another process may have stored a later roster meanwhile.
        && read_cached_rosters(&cache_file) == previous_rosters
        && let Err(error) = replace_file(&cache_file, &rosters, Readers::Owner)
    {
        // The cache only saves a round trip next time.
        warning = Some(format!(
            "the cluster's roster is fetched each time, because it cannot be cached: {}",
            error.message
        ));
    }
    Ok(Connection { client, warning })
}

/// Repeats `attempt` while it fails because nodes cannot be reached, but starts no attempt after `patience`.
pub async fn retry_while_unreachable<T, F>(patience: Duration, attempt: impl Fn() -> F) -> Result<T, Error>
where
    F: Future<Output = Result<T, Error>>,
{
    const PAUSE: Duration = Duration::from_millis(250);
    let start = Instant::now();
    loop {
        match attempt().await {
            Err(error)
                if matches!(error.code, Code::Unreachable | Code::NoQuorum) && start.elapsed() + PAUSE < patience =>
            {
                tokio::time::sleep(PAUSE).await;
            }
            result => return result,
        }
    }
}

/// Detects whether the cluster has gone back to an earlier roster. If the cluster lacks the newest roster that this
/// machine has cached, returns the cached rosters and the cluster's rosters.
pub async fn detect_roster_rollback(
    settings: &Settings,
    endpoint: &Endpoint,
) -> Result<Option<(Rosters, Rosters)>, Error> {
    let cached = read_cached_rosters(&roster_file(settings, endpoint));
    let cached_rosters = cached.and_then(|bytes| Rosters::known(bytes, endpoint.genesis(), &AwsLc).ok());
    let Some(cached_rosters) = cached_rosters.filter(|cached_rosters| !cached_rosters.steps().is_empty()) else {
        return Ok(None);
    };
    let roster_hosts = cached_rosters
        .all()
        .flat_map(|roster| &roster.nodes)
        .map(|node| &node.address);
    let hosts: BTreeSet<&String> = endpoint.hosts().iter().chain(roster_hosts).collect();
    let all_hosts = Endpoint::new(hosts.into_iter().cloned().collect(), *endpoint.genesis());
    let newest = cached_rosters.newest();
    let options = client_options(settings, None);
    // A replaced node that still runs also shows an earlier roster, so prefer any node that is up to date.
    let cluster_rosters = match later_rosters(&all_hosts, newest.version.checked_sub(1), &options).await {
        Ok(cluster_rosters) => cluster_rosters,
        Err(_) => later_rosters(&all_hosts, None, &options).await?,
    };
    Ok(cluster_rosters
        .of_hash(&newest.hash)
        .is_none()
        .then_some((cached_rosters, cluster_rosters)))
}

/// Replaces `error` with a clearer one if nodes failed to prove their identity because the cluster has gone back to an
/// earlier roster than this machine has cached.
async fn explain_roster_rollback(error: Error, settings: &Settings, endpoint: &Endpoint) -> Error {
    let Ok(Some((cached_rosters, cluster_rosters))) = detect_roster_rollback(settings, endpoint).await else {
        return error;
    };
    Error::new(
        error.code,
        "the cluster reports an older roster than this machine has seen",
    )
    .because(format!(
        "it shows roster {} without the change that made roster {}, which is kept in {}",
        cluster_rosters.newest().version,
        cached_rosters.newest().version,
        roster_file(settings, endpoint).display()
    ))
    .next("if operators have restored it from backups that predate that change: symbolon node accept-roster")
}

fn client_options(settings: &Settings, deadline: Option<Instant>) -> Options {
    Options {
        // Spend at most half of the time on unreachable nodes; the rest is for the others.
        connect_timeout: (settings.timeout / 2).min(Options::default().connect_timeout),
        request_timeout: settings.timeout,
        write_within: settings.timeout,
        until: deadline,
        ..Options::default()
    }
}

/// Connects to nodes that may be sealed, in order to unseal them.
pub async fn connect_for_unsealing(
    settings: &Settings,
    endpoint: Endpoint,
    identity: Arc<Identity>,
) -> Result<Unsealer, Error> {
    let cached = read_cached_rosters(&roster_file(settings, &endpoint));
    Unsealer::connect(&endpoint, cached, identity, client_options(settings, None)).await
}

/// Adds advice to the error if a cluster of `symbolon dev` is unreachable. Usually it was stopped, and the advice says
/// how to start it. If its nodes are running, they are busy.
fn explain_unreachable_dev_cluster(error: Error, settings: &Settings) -> Error {
    match &settings.dev_folder {
        Some(directory) if error.code == Code::Unreachable && any_node_is_running(directory) => error
            .because("its nodes are running, but do not answer in time: this machine may be busy")
            .next("try again, with a longer --timeout"),
        Some(directory) if error.code == Code::Unreachable => error.next(format!(
            "symbolon dev --dir {}   (starts it again, with its data)",
            directory.display()
        )),
        _ => error,
    }
}

/// Returns whether any node of the development cluster in this directory is running.
fn any_node_is_running(directory: &Path) -> bool {
    let is_running = |pid_file: std::fs::DirEntry| {
        let pid = std::fs::read_to_string(pid_file.path()).unwrap_or_default();
        let comm_file = Path::new("/proc").join(pid.trim()).join("comm");
        std::fs::read_to_string(comm_file).is_ok_and(|name| name.trim() == "symbolon-node")
    };
    let pid_files = std::fs::read_dir(directory.join("run"));
    pid_files.is_ok_and(|pid_files| pid_files.flatten().any(is_running))
}

/// Returns the newest cached roster of this cluster, if there is a valid one.
pub fn newest_cached_roster(settings: &Settings, endpoint: &Endpoint) -> Option<Roster> {
    let bytes = read_cached_rosters(&roster_file(settings, endpoint))?;
    let rosters = Rosters::known(bytes, endpoint.genesis(), &AwsLc).ok()?;
    Some(rosters.newest().clone())
}

/// Returns the path of the file that caches this cluster's roster, next to the user's configuration.
///
/// The file name depends on the cluster's whole address, including its hosts. If the user names other hosts, the roster
/// is therefore fetched from them instead of the cache.
pub fn roster_file(settings: &Settings, endpoint: &Endpoint) -> PathBuf {
    let directory = settings.user_file.parent().map(Path::to_path_buf).unwrap_or_default();
    directory.join("rosters").join(format!(
        "{}.roster",
        hex::encode(sha256(endpoint.to_string().as_bytes()))
    ))
}

/// Returns the cached rosters, if they can be read. The cache saves a connection, and its content is verified again.
fn read_cached_rosters(path: &Path) -> Option<Bytes> {
    let bytes = std::fs::read(path).ok()?;
    (bytes.len() <= RESPONSE_BYTES_MAX).then(|| bytes.into())
}
