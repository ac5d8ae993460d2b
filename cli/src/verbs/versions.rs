//! Versions of a secret: `delete` hides them, `undelete` restores them, and `destroy` erases them permanently.

use symbolon_cli_common::failure::{DONE, local, usage};
use symbolon_cli_common::output::{Record, printable, say};
use symbolon_cli_common::progress::while_waiting;
use symbolon_cli_common::session::{connect, secret_path};
use symbolon_cli_common::settings::Settings;

use crate::verbs::secrets::with_not_found_hint;
use clap::{ArgGroup, Args};
use std::io::{BufRead, IsTerminal, Write};
use symbolon_client::{Client, Error, Submitted};
use symbolon_monitor::nodes::median;
use symbolon_recovery::secrets::rule_set_of_keys;
use symbolon_wire::path::Path;

/// How much later than its date a version may have been stored, because log time advances in steps.
const LOG_TIME_LAG_MS: u64 = 10_000;

/// The arguments that select a secret and some or all of its versions.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("which").required(true).args(["versions", "all"])))]
pub(crate) struct VersionSelection {
    /// Path, such as prod/stripe/key
    path: String,
    /// Versions, separated by commas
    #[arg(long, value_delimiter = ',', value_name = "VERSIONS")]
    versions: Vec<u64>,
    /// All versions up to the latest
    #[arg(long)]
    all: bool,
}

impl VersionSelection {
    /// Formats this selection of a secret's versions as command-line options.
    fn to_options(&self) -> String {
        let versions: Vec<String> = self.versions.iter().map(u64::to_string).collect();
        match self.all {
            true => "--all".to_owned(),
            false => format!("--versions {}", versions.join(",")),
        }
    }
}

#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  symbolon delete prod/stripe/key --versions 1,2\n  symbolon delete prod/stripe/key --all"
)]
pub(crate) struct Delete {
    #[command(flatten)]
    which: VersionSelection,
}

#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  symbolon undelete prod/stripe/key --versions 2\n  symbolon undelete prod/stripe/key --all"
)]
pub(crate) struct Undelete {
    #[command(flatten)]
    which: VersionSelection,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Example:
  symbolon destroy prod/stripe/key --versions 1,2
  symbolon destroy prod/stripe/key --all --yes

Each node erases its fragment. Encrypted copies stay in the nodes' logs until the next snapshot, and in backups.")]
pub(crate) struct Destroy {
    #[command(flatten)]
    which: VersionSelection,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    /// Reason for the request, shown to approvers and recorded in the audit log
    #[arg(long, default_value = "", hide_default_value = true, value_name = "TEXT")]
    purpose: String,
    #[command(flatten)]
    waiting: symbolon_cli_common::waiting::Waiting,
}

/// Runs `symbolon delete`, which hides versions of a secret from reads until `undelete` restores them. Returns the exit
/// code.
pub(crate) async fn delete(delete: &Delete, settings: &Settings) -> Result<u8, Error> {
    let path = secret_path(&delete.which.path)?;
    let client = connect(settings).await?;
    let result = while_waiting("deleting", client.delete(path.as_str(), &delete.which.versions)).await;
    report_result(
        result,
        &path,
        &format!(
            "hidden from reads; symbolon undelete {path} {} brings them back unless they are destroyed",
            delete.which.to_options()
        ),
        settings,
    )
}

/// Runs `symbolon undelete`, which makes deleted versions of a secret visible again.
pub(crate) async fn undelete(undelete: &Undelete, settings: &Settings) -> Result<u8, Error> {
    let path = secret_path(&undelete.which.path)?;
    let client = connect(settings).await?;
    let result = while_waiting("undeleting", client.undelete(path.as_str(), &undelete.which.versions)).await;
    let message = match undelete.which.all {
        true => "all versions that are not destroyed can be read again",
        false => "can be read again",
    };
    report_result(result, &path, message, settings)
}

/// Runs `symbolon destroy`, which destroys versions of a secret permanently. Returns the exit code.
pub(crate) async fn destroy(destroy: &Destroy, settings: &Settings) -> Result<u8, Error> {
    let path = secret_path(&destroy.which.path)?;
    if rule_set_of_keys(path.as_str()).is_some() && !destroy.which.all {
        warn_of_outdated_backups(&connect(settings).await?, &path, &destroy.which).await;
    }
    if !destroy.yes {
        confirm_destroy(&path, &destroy.which)?;
    }
    let client = destroy.waiting.connect(settings).await?;
    destroy
        .waiting
        .await_change_approval(&client, (symbolon_client::Intent::Destroy, &path), &destroy.purpose)
        .await?;
    let result = while_waiting("destroying", client.destroy(path.as_str(), &destroy.which.versions)).await;
    report_result(
        result,
        &path,
        "destroyed: no node releases a fragment of it again",
        settings,
    )
}

/// Warns if the backups have none of the keys that a rule set keeps. Each version also holds the key for people's tokens,
/// which nothing can replace.
async fn warn_of_outdated_backups(client: &Client, path: &Path, selection: &VersionSelection) {
    let versions = match client.metadata(path.as_str()).await {
        Ok(metadata) => metadata.versions,
        Err(error) => {
            return say(&format!(
                "warning: cannot check whether the backups have the remaining keys: {}",
                printable(&error.message)
            ));
        }
    };
    let oldest_kept = versions
        .iter()
        .find(|info| !info.destroyed && !selection.versions.contains(&info.version));
    let backup_ms = median(&client.status().await, |status| status.backed_up_ms);
    if oldest_kept
        .zip(backup_ms)
        .is_some_and(|(kept, backup_ms)| backup_ms < kept.created_ms + LOG_TIME_LAG_MS)
    {
        say(&format!(
            "warning: the backups may have none of the versions that remain, so back up every node now; until then, \
             symbolon delete {path} {} is safer",
            selection.to_options()
        ));
    }
}

/// Prints `message` and the log index if the change succeeded, and returns its error otherwise.
fn report_result(
    result: Result<Submitted, Error>,
    path: &Path,
    message: &str,
    settings: &Settings,
) -> Result<u8, Error> {
    let result = result.map_err(|error| with_not_found_hint(error, path))?;
    say(message);
    settings.output.one(
        &Record::new()
            .with("path", path.to_string())
            .with("log_index", result.index),
    )?;
    Ok(DONE)
}

/// Asks for confirmation on a terminal. Without a terminal, `--yes` is required.
fn confirm_destroy(path: &Path, selection: &VersionSelection) -> Result<(), Error> {
    let to_error = |message: &str| usage(message).next(format!("symbolon destroy {path} … --yes"));
    let input = std::io::stdin();
    let mut output = std::io::stderr();
    if !input.is_terminal() {
        return Err(to_error(
            "nothing was destroyed: confirmation required, but standard input is not a terminal",
        ));
    }
    let description = if selection.all {
        "all versions".to_owned()
    } else {
        format!("versions {:?}", selection.versions)
    };
    let mut answer = String::new();
    write!(
        output,
        "Destroy {description} of {path} permanently? Type the path to confirm: "
    )
    .and_then(|()| output.flush())
    .and_then(|()| input.lock().read_line(&mut answer))
    .map_err(|error| local(format!("cannot read from the terminal: {error}")))?;
    if answer.trim() == path.as_str() {
        return Ok(());
    }
    Err(to_error("nothing was destroyed: the path did not match"))
}
