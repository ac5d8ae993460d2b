//! `--restart`: restarts the command when one of its values changes, or one of its leases ends.

use std::convert::Infallible;
use std::future::Future;
use std::os::unix::process::CommandExt;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::{join_all, pending};
use futures::stream::{FuturesUnordered, StreamExt as _};
use nix::sys::signal::{Signal, kill};
use nix::unistd::getpid;
use symbolon_cli_common::failure::{Error, local};
use symbolon_cli_common::lost_watch;
use symbolon_cli_common::marks::LEAKED_BEFORE_KEY;
use symbolon_cli_common::output::say;
use symbolon_cli_common::progress::while_waiting;
use symbolon_client::renewal::{DENIED_PAUSE, RETRY_PAUSE};
use symbolon_client::{Change, ChangeKind, Client, Watch};
use symbolon_leases::roles::LEASES;
use symbolon_wire::Code;
use tokio::sync::Mutex;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::timeout;

use crate::child::descendants::Descendants;
use crate::child::{SELF_EXE, signals};

/// How long to wait, after the command has failed, for a notification that one of its secrets has changed.
const NOTIFICATION_TIMEOUT: Duration = Duration::from_secs(5);

/// What stands for the run's certificate where the path of a changed secret is expected. It is not a valid path.
pub(super) const CERTIFICATE: &str = "the certificate";

/// How long a command may take to exit before it is killed for a restart.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);

/// The exit code of the command that `symbolon run` started, and whether the command should be restarted.
pub struct RunOutcome {
    /// The exit code of the command that was run.
    pub code: u8,
    /// Whether the command should restart, because one of the secret values that it was given has changed.
    pub(super) should_restart: bool,
}

/// The watches on the secrets and folders that the command's values come from.
pub(super) struct Watches {
    client: Client,
    path_watches: Vec<(String, Watch)>,
    max_delay: Duration,
    /// The `--purpose` of the run, which policies may require for reads.
    purpose: String,
    restarts: (UnboundedSender<String>, Arc<Mutex<UnboundedReceiver<String>>>),
}

impl Watches {
    /// Starts watching the secrets at `paths`, so that the command can be restarted when one changes. Call this before
    /// reading their values, so that no change is missed.
    pub(super) async fn start(
        client: &Client,
        paths: Vec<String>,
        max_delay: Duration,
        purpose: &str,
    ) -> Result<Self, Error> {
        let mut path_watches = Vec::new();
        for path in paths {
            let watch = while_waiting("connecting", client.watch(&path, None)).await?;
            path_watches.push((path, watch));
        }
        let client = client.clone();
        let (sender, receiver) = unbounded_channel();
        Ok(Self {
            client,
            path_watches,
            max_delay,
            purpose: purpose.to_owned(),
            restarts: (sender, Arc::new(Mutex::new(receiver))),
        })
    }

    /// Returns the channel on which to report that a lease has ended, by sending the path of its database role, or that
    /// the certificate was renewed, by sending [`CERTIFICATE`].
    pub(super) fn restart_sender(&self) -> UnboundedSender<String> {
        self.restarts.0.clone()
    }

    /// Waits until a watched secret changes, a lease is lost or the certificate is renewed. Returns the path of that
    /// secret or of the lease's role, or [`CERTIFICATE`], and whether the cluster has lost the history of a watch.
    async fn wait_for_change(&mut self) -> (String, bool) {
        let path_watches = std::mem::take(&mut self.path_watches);
        let has_lost_history = AtomicBool::new(false);
        let wait_for_new_value = |watched| wait_for_new_value(&self.client, &self.purpose, watched, &has_lost_history);
        let mut path_watches: FuturesUnordered<_> = path_watches.into_iter().map(wait_for_new_value).collect();
        let mut restarts = self.restarts.1.lock().await;
        let path = tokio::select! {
            Some(path) = path_watches.next() => path,
            path = restarts.recv() => path.unwrap_or_default(),
        };
        (path, has_lost_history.load(Ordering::Relaxed))
    }
}

/// Tells the user when a secret at one of `paths` gets a new value. The command, an MCP server, is not restarted,
/// because that would end its client's session.
pub(super) async fn report_changes(client: &Client, paths: Vec<String>) -> Infallible {
    let mut path_watches = Vec::new();
    for path in paths {
        // A user who may not watch the path gets no reports.
        if let Ok(watch) = client.watch(&path, None).await {
            path_watches.push((path, watch));
        }
    }
    let reporters = path_watches.into_iter().map(|(path, mut watch)| async move {
        loop {
            let state = match watch.next().await {
                Ok(change) if change.kind == ChangeKind::Put => "has",
                Ok(_) => continue,
                Err(error) if error.code == Code::TooFarBehind => {
                    tokio::time::sleep(DENIED_PAUSE).await;
                    // If this fails, the old watch leads here again.
                    let Ok(restarted) = client.watch(&path, None).await else {
                        continue;
                    };
                    watch = restarted;
                    "may have"
                }
                // An outage or a suspension may end.
                Err(_) => {
                    tokio::time::sleep(DENIED_PAUSE).await;
                    continue;
                }
            };
            say(&format!(
                "{path} {state} a new value, but this server still has the old one: restart it in your client"
            ));
        }
    });
    join_all(reporters).await;
    pending().await
}

/// Waits until the secret at `path`, which has changed, can be read, so that a restarted command would get its new
/// value. "Not found" counts as success, because it may have been deleted since.
async fn wait_until_readable(client: &Client, path: &str, purpose: &str) {
    while path != CERTIFICATE
        && let Err(error) = client.get(path, None, purpose).await
        && error.code != Code::NotFound
    {
        say(&format!(
            "warning: {path} has changed, but cannot be read yet: {}",
            error.message
        ));
        tokio::time::sleep(Duration::from_secs(5)).await;
    }
}

/// Returns whether the secret at `path` has just been replaced because it leaked. Its metadata marks the versions that
/// have leaked, and its latest version must be the first or second one after those.
async fn follows_a_leak(client: &Client, path: &str) -> bool {
    // A program that may not read the metadata restarts with the usual delay.
    let Ok(metadata) = client.metadata(path).await else {
        return false;
    };
    let mut entries = metadata.custom.iter().filter(|entry| entry.key == LEAKED_BEFORE_KEY);
    let leaked_before = entries.next().and_then(|entry| entry.text.parse::<u64>().ok());
    leaked_before.is_some_and(|leaked_before| (leaked_before..=leaked_before + 1).contains(&metadata.latest))
}

/// Returns whether a write stored the same value as the previous version. A value that cannot be read counts as
/// different.
async fn repeats_value(client: &Client, change: &Change, purpose: &str) -> bool {
    let Some(&version) = change.versions.last().filter(|version| **version > 1) else {
        return false;
    };
    let read = |version| client.get(&change.path, Some(version), purpose);
    let versions = tokio::try_join!(read(version - 1), read(version));
    versions.is_ok_and(|(previous, current)| previous.value.expose() == current.value.expose())
}

/// Waits while a restore has lost a secret at `paths`, without which the command could not start again.
async fn wait_for_lost_values(client: &Client, paths: &[String], purpose: &str) {
    for path in paths {
        while let Err(error) = try_reading(client, path, purpose).await {
            say(&format!(
                "warning: the command does not restart until {path} can be read again: {}",
                error.message
            ));
            tokio::time::sleep(DENIED_PAUSE).await;
        }
    }
}

/// Reads a watched secret, or those of a watched folder. The command may not need all of these, so they may be denied or
/// have no value.
async fn try_reading(client: &Client, path: &str, purpose: &str) -> Result<(), Error> {
    if !path.ends_with('/') {
        return client.get(path, None, purpose).await.map(drop);
    }
    for secret in crate::bindings::from_folder(client, path).await?.values() {
        match client.get(secret.as_str(), None, purpose).await {
            Err(error) if error.are_fragments_lost() || error.is_temporary() => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

/// Returns the path that may have a new value. Sets `has_lost_history` if the nodes no longer know the watch's position.
async fn wait_for_new_value(
    client: &Client,
    purpose: &str,
    (path, mut watch): (String, Watch),
    has_lost_history: &AtomicBool,
) -> String {
    let mut is_reported = false;
    let started_ms = client.now_ms();
    loop {
        let position = watch.position();
        match watch.next().await {
            Ok(change)
                if change.kind == ChangeKind::Put
                    && (has_lost_history.load(Ordering::Relaxed) || !repeats_value(client, &change, purpose).await) =>
            {
                return change.path;
            }
            Ok(_) => is_reported = false,
            Err(error) if error.code == Code::TooFarBehind => {
                has_lost_history.store(true, Ordering::Relaxed);
                let Ok((restarted, false)) = lost_watch::restart(client, &path, position, started_ms).await else {
                    return path.trim_end_matches('/').to_owned();
                };
                say(&format!(
                    "note: the cluster was restored; the command keeps what it has from {path} until a new value is stored"
                ));
                watch = restarted;
            }
            Err(error) if error.is_temporary() => tokio::time::sleep(RETRY_PAUSE).await,
            // The watch continues after a suspension, or with a new key.
            Err(error) => {
                if !std::mem::replace(&mut is_reported, true) {
                    say(&format!(
                        "warning: the command does not restart while {path} cannot be watched: {}",
                        error.message
                    ));
                }
                tokio::time::sleep(DENIED_PAUSE).await;
            }
        }
    }
}

/// Runs the command until it exits, and decides whether to restart it. When a watched secret changes, this function
/// stops the command. The command may also fail before that, because the secret's old value no longer works, as after a
/// leak.
pub(super) async fn run_until_change(
    command: impl Future<Output = Result<u8, Error>>,
    watches: Option<Watches>,
) -> Result<RunOutcome, Error> {
    let mut command = pin!(command);
    let outcome = |code, should_restart| RunOutcome { code, should_restart };
    let Some(mut watches) = watches else {
        return Ok(outcome(command.await?, false));
    };
    let mut signals = signals::watch(&[]).map_err(|error| local(format!("cannot install signal handlers: {error}")))?;
    let client = watches.client.clone();
    let max_delay = watches.max_delay;
    let purpose = watches.purpose.clone();
    let restarts = Arc::clone(&watches.restarts.1);
    let paths: Vec<String> = watches.path_watches.iter().map(|(path, _)| path.clone()).collect();
    let wait_for_values = async |path: &str, has_lost_history| match has_lost_history {
        true => wait_for_lost_values(&client, &paths, &purpose).await,
        false => wait_until_readable(&client, path, &purpose).await,
    };
    let mut change = pin!(watches.wait_for_change());

    let mut changed_path = None;
    let path = tokio::select! {
        code = &mut command => Err(code?),
        path = &mut change => Ok(changed_path.insert(path).clone()),
    };
    let exit_code = match path {
        Err(code) => code,
        // Programs that share a value restart at different times, and keep running while the new value is unreadable.
        Ok((path, has_lost_history)) => tokio::select! {
            code = &mut command => code?,
            () = async {
                let is_urgent = path == CERTIFICATE || path.split('/').next() == Some(LEASES) || follows_a_leak(&client, &path).await;
                if !is_urgent {
                    // A new certificate or a lost lease ends the delay.
                    let _ = timeout(max_delay.mul_f64(rand::random()), restarts.lock().await.recv()).await;
                }
                wait_for_values(&path, has_lost_history).await;
            } => {
                say(&format!("{path} has changed: restarting the command"));
                // The signal is forwarded to the command, as if it came from outside.
                let descendants = Descendants::of_this_process();
                kill(getpid(), Signal::SIGTERM).map_err(|error| local(format!("cannot stop the command: {error}")))?;
                let code = match timeout(STOP_TIMEOUT, &mut command).await {
                    Ok(code) => code?,
                    Err(_) => {
                        say(&format!("the command did not exit within {} s; killing it", STOP_TIMEOUT.as_secs()));
                        descendants.terminate(Duration::ZERO).await;
                        command.await?
                    }
                };
                descendants.terminate(STOP_TIMEOUT).await;
                return Ok(outcome(code, true));
            }
        },
    };
    // Do not restart after a success or a manual stop. Ctrl-C on the command's own terminal does not reach this
    // process.
    let stopped_manually = [Signal::SIGHUP, Signal::SIGINT, Signal::SIGQUIT, Signal::SIGTERM];
    let stopped_manually = stopped_manually
        .iter()
        .any(|signal| i32::from(exit_code) == 128 + *signal as i32);
    if exit_code == 0 || stopped_manually || !signals.is_empty() {
        return Ok(outcome(exit_code, false));
    }

    let (path, has_lost_history) = match changed_path {
        Some(path) => path,
        None => match timeout(NOTIFICATION_TIMEOUT, change).await {
            Ok(path) => path,
            Err(_) => return Ok(outcome(exit_code, false)),
        },
    };
    say(&format!(
        "the command exited with {exit_code}, and {path} has changed: restarting it"
    ));
    tokio::select! {
        () = wait_for_values(&path, has_lost_history) => Ok(outcome(exit_code, true)),
        _ = signals.recv() => Ok(outcome(exit_code, false)),
    }
}

/// Replaces this process with a new instance of this program, with the same arguments.
pub fn exec_self() -> Result<Infallible, Error> {
    let error = std::process::Command::new(SELF_EXE)
        .args(std::env::args_os().skip(1))
        .exec();
    Err(local(format!("cannot restart: {error}")))
}
