//! `watch`: prints one line for each change of a secret, or of the secrets in a folder, as it happens.

use std::io;
use std::process::Stdio;

use clap::Args;
use serde_json::Value;
use symbolon_cli_common::failure::{DONE, Error, local, usage};
use symbolon_cli_common::output::{Format, Record, say};
use symbolon_cli_common::progress::while_waiting;
use symbolon_cli_common::session::secret_path;
use symbolon_cli_common::settings::Settings;
use symbolon_cli_common::times::format_timestamp;
use symbolon_cli_common::{long_running, lost_watch};
use symbolon_client::renewal::RETRY_PAUSE;
use symbolon_client::{Change, ChangeKind, Client, Watch as Watching};
use symbolon_monitor::restore::ClusterRestore;
use symbolon_wire::Code;

#[derive(Debug, Args)]
#[command(after_help = "Example:
  symbolon watch prod/stripe/key
  symbolon watch prod/ -o json        # a folder, with one JSON object on each line
  symbolon watch / --after 4711       # all secrets, starting after a position
  symbolon watch prod/shop/db --run 'systemctl restart shop'

The command reports which secrets and versions changed, but never a value. Each line has an index,
and --after INDEX resumes from there. Without --after, the watch starts now. It survives lost
connections and node restarts. If the nodes no longer remember the position, it exits with SY0420
and prints a position to restart from. In that case, read all watched secrets again first.
With --run, it continues instead, and runs the command once if it may have missed a version.

Watching a secret needs the readMetadata permission. Watching a folder needs the list permission,
and reports the secrets whose metadata you may read. Expiry is not reported as a change, but get and
history show when a version expires.")]
pub(crate) struct Watch {
    /// Path of a secret, such as prod/stripe/key, or a folder, such as prod/ or /
    #[arg(value_name = "PATH|FOLDER/")]
    path: String,
    /// Start after this position: the index of a reported change, or where an earlier watch stopped
    #[arg(long, value_name = "POSITION")]
    after: Option<u64>,
    /// Shell command to run after each new version, for example to restart a service
    #[arg(long, value_name = "COMMAND")]
    run: Option<String>,
}

/// Runs `symbolon watch`, which prints the changes of a secret or folder as they happen. Returns the exit code.
pub(crate) async fn watch(watch: &Watch, settings: &Settings) -> Result<u8, Error> {
    if settings.output.format == Format::Yaml {
        return Err(
            symbolon_cli_common::failure::usage("a watch is a stream and cannot be a YAML document").next("-o json"),
        );
    }
    let mut path = parse_watch_path(&watch.path)?;
    let mut signals = install_signal_handlers()?;
    let client = long_running::connect(settings).await?;
    if !path.ends_with('/') && is_folder(&client, &path).await {
        path.push('/');
    }
    if let Some(after) = watch.after {
        check_position(&client, after).await?;
    }
    let mut watching = while_waiting("connecting", client.watch(&path, watch.after)).await?;
    if watch.after.is_none() {
        say(&format!("watching {path} from position {} on", watching.position()));
    }
    // With a command to run, a watch is a service.
    watch
        .run
        .as_ref()
        .map(|_| long_running::Hangups::survive())
        .transpose()?;
    let outcome = tokio::select! {
        outcome = print_changes(&client, (&path, &mut watching), watch.run.as_deref(), settings) => outcome.map(Some),
        () = signals.wait() => Ok(None),
    };
    let position = match &outcome {
        Err(error) if error.code == Code::TooFarBehind => None,
        Ok(Some(resume_position)) => Some(*resume_position),
        _ => Some(watching.position()),
    };
    if let Some(position) = position {
        say(&format!("stopped; to resume: symbolon watch {path} --after {position}"));
    }
    outcome.map(|_| DONE)
}

/// Fails if `after`, the index from `--after`, is beyond the end of the replicated log. The watch would report nothing
/// until the log reached it. Also fails if the index may be from a history that a restore has just replaced.
async fn check_position(client: &Client, after: u64) -> Result<(), Error> {
    let answers = client.status().await;
    let statuses = answers.iter().filter_map(|(_, answer)| answer.as_ref().ok());
    if let Some(end) = statuses.map(|status| status.accepted).max().filter(|end| after > *end) {
        return Err(usage(format!("the log ends at {end}, before position {after}"))
            .because("the position is mistyped or from another cluster, or the cluster was restored from a backup")
            .next("omit --after to watch from the current position"));
    }
    let Some(restore) = ClusterRestore::of(&answers).filter(|restore| after > restore.surviving_index) else {
        return Ok(());
    };
    let time = format_timestamp(restore.time_ms);
    if restore.is_agreed && !restore.is_confirmed {
        let message = format!("the cluster was restored at {time}, and has reused position {after}");
        return Err(Error::new(Code::TooFarBehind, message)
            .because("positions are accepted again once operators have run symbolon recover --done")
            .next("watch without --after, and read the watched secrets again"));
    }
    say(&format!(
        "note: the cluster was restored at {time}; if the position is from before then, read the watched secrets again"
    ));
    Ok(())
}

/// Returns whether the path is a folder and not a secret. If the user lacks the permission to check, the path counts as
/// a secret.
async fn is_folder(client: &Client, path: &str) -> bool {
    let is_missing = client
        .metadata(path)
        .await
        .is_err_and(|error| error.code == Code::NotFound);
    is_missing
        && client
            .list(path, "", 1)
            .await
            .is_ok_and(|page| !page.entries.is_empty())
}

/// Prints changes of secrets until standard output is closed, and runs the shell command `run` after each new version.
/// Returns the log position from which a later watch can resume: the one before the first change that could not be
/// printed.
async fn print_changes(
    client: &Client,
    (path, watching): (&str, &mut Watching),
    run: Option<&str>,
    settings: &Settings,
) -> Result<u64, Error> {
    let started_ms = client.now_ms();
    loop {
        let previous_position = watching.position();
        let change = match watching.next().await {
            Ok(change) => change,
            Err(error) => {
                // A supervisor would start a new watch, which would miss the versions in between.
                let error = match run.filter(|_| error.code == Code::TooFarBehind) {
                    None => error,
                    Some(command) => match lost_watch::restart(client, path, previous_position, started_ms).await {
                        Ok((restarted, may_have_changed)) => {
                            say(&format!(
                                "warning: changes may be missing from this list: {}",
                                error.message
                            ));
                            *watching = restarted;
                            if may_have_changed {
                                run_shell_command(command).await?;
                            }
                            continue;
                        }
                        Err(error) => error,
                    },
                };
                if run.is_some() && error.is_temporary() && !long_running::rejects_the_nodes(client).await {
                    say(&format!("warning: {}; trying again", error.message));
                    tokio::time::sleep(RETRY_PAUSE).await;
                } else {
                    long_running::recover_from_rekey(error, client).await?;
                }
                continue;
            }
        };
        if !settings
            .output
            .stream_until_closed(&record(&change), &format_change(&change))?
        {
            return Ok(previous_position);
        }
        if let (Some(command), ChangeKind::Put) = (run, change.kind) {
            run_shell_command(command).await?;
        }
    }
}

/// Runs the shell command that the user gave to `watch`. Its output goes to standard error, because standard output is
/// reserved for the list of changes. A failure is only a warning, because the next run may succeed.
async fn run_shell_command(command: &str) -> Result<(), Error> {
    let mut shell = tokio::process::Command::new("/bin/sh");
    let status = shell
        .args(["-c", command])
        .stdin(Stdio::null())
        .stdout(io::stderr())
        .status()
        .await;
    let status = status.map_err(|error| local(format!("/bin/sh: {error}")))?;
    if !status.success() {
        say(&format!("warning: the command failed ({status}): {command}"));
    }
    Ok(())
}

/// Parses the path to watch. A trailing slash means a folder.
fn parse_watch_path(text: &str) -> Result<String, Error> {
    match text.strip_suffix('/') {
        Some("") => Ok("/".to_owned()),
        Some(folder) => Ok(format!("{}/", secret_path(folder)?)),
        None => Ok(secret_path(text)?.to_string()),
    }
}

/// Converts a change of a watched secret into a record of CLI output.
fn record(change: &Change) -> Record {
    let numbers = |numbers: &[u64]| Value::from(numbers.to_vec());
    Record::new()
        .with("index", change.index)
        .with("change", change.kind.name())
        .with("path", change.path.as_str())
        .with("versions", numbers(&change.versions))
        .with("destroyed", numbers(&change.destroyed))
}

/// Formats a change for people: `4711  put       prod/stripe/key  version 3`.
fn format_change(change: &Change) -> String {
    let numbers = |numbers: &[u64]| numbers.iter().map(u64::to_string).collect::<Vec<_>>().join(", ");
    let mut line = format!("{:<8}  {:<8}  {}", change.index, change.kind.name(), change.path);
    match (change.kind, change.versions.as_slice()) {
        (ChangeKind::Metadata, versions) => line.push_str(&format!("  metadata version {}", numbers(versions))),
        (_, []) => {}
        (_, [version]) => line.push_str(&format!("  version {version}")),
        (_, versions) => line.push_str(&format!("  versions {}", numbers(versions))),
    }
    if !change.destroyed.is_empty() {
        line.push_str(&format!("  (destroyed: {})", numbers(&change.destroyed)));
    }
    line
}

/// The signal streams for SIGINT and SIGTERM.
struct Interrupts([tokio::signal::unix::Signal; 2]);

/// Installs the handlers for SIGINT and SIGTERM.
fn install_signal_handlers() -> Result<Interrupts, Error> {
    use tokio::signal::unix::{SignalKind, signal};
    let listen = |kind| signal(kind).map_err(|error| local(format!("cannot install a signal handler: {error}")));
    Ok(Interrupts([
        listen(SignalKind::interrupt())?,
        listen(SignalKind::terminate())?,
    ]))
}

impl Interrupts {
    /// Waits until SIGINT or SIGTERM arrives.
    async fn wait(&mut self) {
        let [interrupt, terminate] = &mut self.0;
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change() -> Change {
        Change {
            index: 4711,
            path: "prod/key".to_owned(),
            kind: ChangeKind::Put,
            versions: vec![3],
            destroyed: Vec::new(),
        }
    }

    #[test]
    fn a_line_says_what_was_done_to_which_versions() {
        assert_eq!(format_change(&change()), "4711      put       prod/key  version 3");
        let destroys = Change {
            destroyed: vec![1, 2],
            ..change()
        };
        assert!(format_change(&destroys).ends_with("version 3  (destroyed: 1, 2)"));
        let hidden = Change {
            kind: ChangeKind::Delete,
            versions: vec![1, 3],
            ..change()
        };
        assert!(format_change(&hidden).ends_with("delete    prod/key  versions 1, 3"));
        let metadata = Change {
            kind: ChangeKind::Metadata,
            ..change()
        };
        assert!(format_change(&metadata).ends_with("metadata version 3"));
    }

    #[test]
    fn a_folder_is_named_with_a_slash_and_errors_name_what_is_wrong() {
        assert_eq!(parse_watch_path("prod/").ok().as_deref(), Some("prod/"));
        assert_eq!(parse_watch_path("/").ok().as_deref(), Some("/"));
        assert_eq!(parse_watch_path("prod/key").ok().as_deref(), Some("prod/key"));
        let error = parse_watch_path("prod//").unwrap_err();
        assert!(
            error.code == Code::BadPath && error.message.contains("'prod/'"),
            "{error}"
        );
    }
}
