//! `rotation add|list|run|pause|resume|remove|install`: automatic rotation of passwords and API keys.

pub(crate) mod databases;
mod install;

use std::io::IsTerminal;
use std::path::{Path as FilePath, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clap::{ArgGroup, Args, Subcommand};
use symbolon_accounts::program::Programs;
use symbolon_accounts::records::{
    Rotation, RotationMethod, read_database, read_rotation, rotation_path, update_rotation,
};
use symbolon_accounts::rotation::{Outcome, RotatingLogin, RotationRequest, Step, add, add_program, run};
use symbolon_cli_common::bulk_write::fetch_metadata;
use symbolon_cli_common::confirmation::warn_and_pause;
use symbolon_cli_common::failure::{DONE, Error, show, usage};
use symbolon_cli_common::marks::{LEAKED_BEFORE_KEY, is_latest_imported};
use symbolon_cli_common::output::{Record, say, say_next};
use symbolon_cli_common::progress::while_waiting;
use symbolon_cli_common::session::{connect, connect_without_deadline, secret_path};
use symbolon_cli_common::settings::{Readers, Settings, replace_file};
use symbolon_cli_common::suggestions::with_cluster_options;
use symbolon_cli_common::times::{format_short_time, parse_duration, timestamp_json};
use symbolon_client::{Client, MetadataChange};
use symbolon_gateway::gateway_policy::GatewayPolicy;
use symbolon_gateway::metrics::format_rotation_metrics;
use symbolon_gateway::overdue::RotationScope;
use symbolon_gateway::records::{ClusterRecords, failed};
use symbolon_gateway::rotations::{self, ClusterTimes, describe_outcome};
use symbolon_gateway::summary::{RotationState, RotationSummary};
use symbolon_monitor::restore::last_loss_ms;
use symbolon_wire::codes::Exit;
use symbolon_wire::path::Path;

use crate::verbs::gateway::permissions::{self, GatewayPolicyOptions};

/// The systemd timer unit that `rotation install` writes.
pub(super) const TIMER: &str = "symbolon-rotation.timer";
/// The minimum interval between two rotations of a password. The programs that use the password could not keep up with
/// a shorter one.
const INTERVAL_MIN: Duration = Duration::from_secs(3600);

#[derive(Debug, Subcommand)]
pub(crate) enum Rotations {
    /// Schedule the rotation of a secret, or change its interval
    #[command(after_help = "Example:
  symbolon rotation add prod/shop/db --database main --every 30d
  symbolon rotation add prod/mail/key --program mail --prints-value --every 90d

On a database, two accounts alternate, so the secret must hold both the user name and the password:
as a URL, as JSON, or as lines such as PGUSER=… and PGPASSWORD=…. For other systems, your own
program sets or generates the new value (docs/rotation.md).")]
    Add(Add),
    /// List rotations, when they are due, and what blocks them
    #[command(after_help = "Example:\n  symbolon rotation list")]
    List,
    /// Run all due rotations, or rotate one secret now
    #[command(
        after_help = "Example:\n  symbolon rotation run                           # all due rotations, as a gateway does hourly\n  \
                      symbolon rotation run prod/shop/db              # now\n  \
                      symbolon rotation run prod/shop/db --leaked     # now, and revoke the old password"
    )]
    Run(Run),
    /// Pause scheduled rotations of a secret; `rotation run PATH` still works
    #[command(after_help = "Example:\n  symbolon rotation pause prod/shop/db")]
    Pause {
        /// Path of a secret
        path: String,
    },
    /// Resume a paused rotation
    #[command(after_help = "Example:\n  symbolon rotation resume prod/shop/db")]
    Resume {
        /// Path of a secret
        path: String,
    },
    /// Stop rotating a secret; both accounts stay on the server, and the credentials keep working
    #[command(after_help = "Example:\n  symbolon rotation remove prod/shop/db")]
    Remove {
        /// Path of a secret
        path: String,
        #[command(flatten)]
        signed: GatewayPolicyOptions,
    },
    /// Write a systemd timer that runs `rotation run` every hour
    #[command(
        hide = true,
        after_help = "Example:\n  symbolon --identity rotator.identity rotation install"
    )]
    Install {
        /// File to which each run writes metrics, for the Prometheus node exporter
        #[arg(long, value_name = "FILE")]
        metrics: Option<PathBuf>,
    },
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("by").required(true).args(["database", "program"])))]
pub(crate) struct Add {
    /// Secret that holds the credentials
    path: String,
    /// Name of the database from `database add`
    #[arg(long, value_name = "NAME")]
    database: Option<String>,
    /// Rotation program in ~/.config/symbolon/rotation or /etc/symbolon/rotation, on the machine that runs it
    #[arg(long, value_name = "NAME")]
    program: Option<String>,
    /// The program generates the new value and prints it
    #[arg(long, requires = "program")]
    prints_value: bool,
    /// Interval between rotations, such as 30d
    #[arg(long, value_parser = parse_duration, value_name = "TIME")]
    every: Duration,
    /// Gateway that runs the program; for a new gateway, an invitation is printed
    #[arg(long, conflicts_with = "database", value_parser = permissions::parse_name, value_name = "NAME")]
    gateway: Option<String>,
    #[command(flatten)]
    signed: GatewayPolicyOptions,
}

#[derive(Debug, Args)]
pub(crate) struct Run {
    /// Secret to rotate now, even if it is not due
    path: Option<String>,
    /// The current credentials have leaked: revoke them immediately, and close their sessions
    #[arg(long, requires = "path")]
    leaked: bool,
    /// Write metrics to this file, for the Prometheus node exporter
    #[arg(long, value_name = "FILE", conflicts_with = "path")]
    metrics: Option<PathBuf>,
}

/// Runs a subcommand of `symbolon rotation`, which manages the automatic rotation of passwords. Returns the exit code.
pub(crate) async fn rotations(verb: &Rotations, settings: &Settings) -> Result<u8, Error> {
    match verb {
        Rotations::Add(add) => self::add_rotation(add, settings).await,
        Rotations::List => list(settings).await,
        Rotations::Run(run) => match &run.path {
            Some(path) => run_now(path, run.leaked, settings).await,
            None => run_due(run.metrics.as_deref(), settings).await,
        },
        Rotations::Pause { path } => set_paused(path, true, settings).await,
        Rotations::Resume { path } => set_paused(path, false, settings).await,
        Rotations::Remove { path, signed } => remove(path, signed, settings).await,
        Rotations::Install { metrics } => {
            // Try what the timer will do, as this user.
            all_rotations(&ClusterRecords::new(connect(settings).await?)).await?;
            install::install(metrics.as_deref(), settings)
        }
    }
}

async fn add_rotation(args: &Add, settings: &Settings) -> Result<u8, Error> {
    if args.every < INTERVAL_MIN {
        return Err(usage(
            "--every must be at least an hour: programs need time to pick up the new credentials",
        ));
    }
    let path = secret_path(&args.path)?;
    let cluster = ClusterRecords::new(connect_without_deadline(settings).await?);
    let assign = |rights: &mut GatewayPolicy| {
        let previous_method = rights.rotations.remove(path.as_str());
        let by = match (&args.database, &args.program) {
            (Some(name), _) => rights.databases.get(name).cloned(),
            (None, name) => {
                let by = RotationMethod::Program {
                    name: name.clone().unwrap_or_default(),
                    prints_value: args.prints_value,
                };
                Some(by.to_string())
                    .filter(|by| previous_method.as_ref() == Some(by) || args.gateway.as_deref() == Some(rights.name()))
            }
        };
        rights.rotations.extend(by.map(|by| (path.to_string(), by)));
    };
    let plan = args
        .signed
        .plan(&cluster.client, args.gateway.as_deref(), assign, settings)
        .await?;
    let has_gateway = plan
        .permissions
        .iter()
        .any(|rights| rights.rotations.contains_key(path.as_str()));

    let times = ClusterTimes::fetch(&cluster.client).await;
    let now_ms = times.now_ms;
    let every_s = args.every.as_secs();
    let added = match (&args.database, &args.program) {
        (Some(name), _) => {
            let others = rotating_logins(&cluster).await?;
            let adding = add(&cluster, path.as_str(), (name, every_s), &others, now_ms);
            while_waiting("trying both accounts", adding).await
        }
        (None, name) => {
            let local_programs = (!has_gateway).then(|| program_directories(settings));
            let name = (
                name.as_deref().unwrap_or_default(),
                args.prints_value,
                local_programs.as_ref(),
            );
            add_program(&cluster, path.as_str(), name, every_s, now_ms).await
        }
    };
    let added = added.map_err(failed)?;

    publish_overdue(&cluster).await?;
    let (record, mut next) = plan
        .apply(&cluster.client, rotation_record(path.as_str(), &(&added).into(), times))
        .await?;
    settings.output.one(&record)?;
    if has_gateway {
        // Write the record again, because its gateways may only now read it and try it.
        update_rotation(&cluster, path.as_str(), |_| {}).await.map_err(failed)?;
    } else {
        let verb = if args.database.is_some() {
            "database"
        } else {
            "rotation"
        };
        next.push(format!(
            "the same symbolon {verb} add with --gateway NAME; or let cron or CI run: symbolon rotation run"
        ));
    }
    say_next(&next);
    Ok(DONE)
}

/// Returns the database credentials that already have a rotation.
async fn rotating_logins(cluster: &ClusterRecords) -> Result<Vec<RotatingLogin>, Error> {
    let mut credentials = Vec::new();
    for (path, rotation) in all_rotations(cluster).await? {
        if let RotationMethod::Database {
            name,
            accounts: [owner, _],
        } = rotation.by
        {
            let database = read_database(cluster, &name).await.map_err(failed)?;
            credentials.push((path.to_string(), database.address, owner));
        }
    }
    Ok(credentials)
}

/// The environment variable that names the directory with a user's own programs for rotating passwords. It lets a
/// service that runs as another user find them.
pub(super) const PROGRAMS_VARIABLE: &str = "SYMBOLON_ROTATION_PROGRAMS";

/// Returns the directories on this machine that hold the user's own programs for rotating passwords. They are next to
/// the configuration files.
pub(super) fn program_directories(settings: &Settings) -> Programs {
    let user_directory = std::env::var_os(PROGRAMS_VARIABLE)
        .map_or_else(|| settings.user_file.with_file_name("rotation"), PathBuf::from);
    Programs {
        directories: vec![user_directory, PathBuf::from("/etc/symbolon/rotation")],
        ..Programs::default()
    }
}

fn rotation_record(path: &str, rotation: &RotationSummary, times: ClusterTimes) -> Record {
    let state = match rotation.state(times) {
        RotationState::Paused => "paused",
        RotationState::Stale => &with_cluster_options("stale since the cluster was restored: symbolon rotation run"),
        RotationState::Blocked(reason) => reason,
        RotationState::InProgress => "under way",
        RotationState::Overdue => "overdue: no gateway or timer runs it",
        RotationState::Scheduled => "ok",
    };
    let (by, accounts) = match &rotation.method {
        RotationMethod::Database { name, accounts } => (name.clone(), accounts.to_vec()),
        by @ RotationMethod::Program { .. } => (by.to_string(), Vec::new()),
    };
    Record::new()
        .with("path", path)
        .with("by", by)
        .with("accounts", accounts)
        .with("changed", timestamp_json(rotation.changed_ms))
        .with("due", timestamp_json(rotation.due_ms))
        .with("state", state)
}

/// Prints a progress message or an error from work on password rotations.
fn print_outcome(outcome: Result<String, Error>) {
    outcome.map_or_else(|error| show(&error), |message| say(&message));
}

/// Updates the cluster's list of overdue password rotations, which `symbolon status` reads.
async fn publish_overdue(cluster: &ClusterRecords) -> Result<(), Error> {
    rotations::publish_overdue(&cluster.client, RotationScope::All, &print_outcome)
        .await
        .map(drop)
}

/// Returns all rotations, each with the path of its secret.
async fn all_rotations(cluster: &ClusterRecords) -> Result<Vec<(Path, Rotation)>, Error> {
    while_waiting("listing", rotations::list_rotations(&cluster.client, &print_outcome)).await
}

/// Runs `rotation list`.
async fn list(settings: &Settings) -> Result<u8, Error> {
    let client = connect_without_deadline(settings).await?;
    let times = ClusterTimes::fetch(&client).await;
    let summaries = while_waiting("listing", rotations::summarize_rotations(&client, &print_outcome)).await?;
    let records: Vec<Record> = summaries
        .iter()
        .map(|(path, rotation)| rotation_record(path.as_str(), rotation, times))
        .collect();
    settings
        .output
        .list(&records, "no rotations are configured: symbolon rotation add")?;
    Ok(DONE)
}

/// Rotates one secret immediately, even if it is not due.
async fn run_now(path: &str, leaked: bool, settings: &Settings) -> Result<u8, Error> {
    let path = secret_path(path)?;
    let cluster = ClusterRecords::with_policy_checks(connect_without_deadline(settings).await?).await?;
    warn_of_first_run_after_import(&cluster.client, std::slice::from_ref(&path)).await;
    // This rotation runs in any case, so the word of one node is enough to distrust what a backup had.
    let answers = cluster.client.status().await;
    let reported_ms = last_loss_ms(&answers).unwrap_or_default();
    let times = ClusterTimes::with_restore(
        &cluster.client,
        symbolon_gateway::overdue::restored_ms(&answers).max(reported_ms),
    );
    let request = RotationRequest {
        force: true,
        leaked,
        now_ms: times.now_ms,
        restored_ms: times.restored_ms,
    };
    let report_step = |step| {
        say(match step {
            Step::Recorded => "made     a new password",
            Step::Changed => "changed  it in the target system",
            Step::Verified => "tried    it: it logs in",
            Step::Published => "put      it into the secret",
            Step::Revoked => "ended    the old login, with its sessions",
            Step::Waiting => "waits    another process may be working on it, or has just been killed",
        });
    };
    if leaked && let Err(error) = record_leak(&cluster, &path).await {
        say(&format!(
            "warning: programs under run --restart will restart after their delay, not immediately: {}",
            error.message
        ));
    }
    let result = run(
        &cluster,
        &program_directories(settings),
        path.as_str(),
        request,
        &report_step,
    )
    .await;
    publish_overdue(&cluster).await?;
    match result.map_err(failed)? {
        Outcome::NotDue(until_ms) => say(&format!("{path}: due {}", format_short_time(until_ms, request.now_ms))),
        outcome => say(&describe_outcome(&path, &outcome)?.unwrap_or_else(|| format!("{path}: paused"))),
    }
    Ok(DONE)
}

/// Warns before this cluster changes passwords that programs may still get from the cluster they were imported from.
async fn warn_of_first_run_after_import(client: &Client, paths: &[Path]) {
    let paths: Vec<&str> = paths.iter().map(Path::as_str).collect();
    let secrets = paths.iter().zip(fetch_metadata(client, &paths).await);
    // The rotation itself reports a secret that is missing or denied.
    let imported: Vec<&str> = secrets
        .filter(|(_, secret)| secret.as_ref().is_ok_and(is_latest_imported))
        .map(|(path, _)| *path)
        .collect();
    if imported.is_empty() {
        return;
    }
    let warning = format!(
        "this is the first rotation of {} since the import; programs that still use the other cluster will be locked out",
        imported.join(", ")
    );
    warn_and_pause(&warning);
}

/// Returns the paths of the secrets that a run without a path would rotate.
async fn due_paths(client: &Client) -> Result<Vec<Path>, Error> {
    let times = ClusterTimes::fetch(client).await;
    // The run itself reports the records that cannot be read.
    let summaries = while_waiting("listing", rotations::summarize_rotations(client, &|_| {})).await?;
    let is_due = |summary: &RotationSummary| match summary.state(times) {
        RotationState::Paused => false,
        RotationState::Stale => true,
        _ => summary.is_in_progress() || summary.due_ms <= times.now_ms,
    };
    let due = summaries.into_iter().filter(|(_, summary)| is_due(summary));
    Ok(due.map(|(path, _)| path).collect())
}

/// Marks all existing versions of the secret at `path` as leaked, in its metadata. Programs under `run --restart` then
/// restart immediately, because their credentials no longer work.
async fn record_leak(cluster: &ClusterRecords, path: &Path) -> Result<(), Error> {
    let latest = cluster.client.metadata(path.as_str()).await?.latest;
    let mut change = MetadataChange::default();
    change
        .set
        .insert(LEAKED_BEFORE_KEY.to_owned(), (latest + 1).to_string());
    cluster.client.set_metadata(path.as_str(), &change).await.map(drop)
}

/// Runs all rotations that are due, and writes the metrics file if one is given.
async fn run_due(metrics: Option<&FilePath>, settings: &Settings) -> Result<u8, Error> {
    let client = connect_without_deadline(settings).await?;
    // A timer moves together with its programs.
    if std::io::stdin().is_terminal() {
        warn_of_first_run_after_import(&client, &due_paths(&client).await?).await;
    }
    let has_lost_record = AtomicBool::new(false);
    let on_progress = |progress: Result<String, Error>| {
        has_lost_record.fetch_or(
            progress.as_ref().is_err_and(Error::are_fragments_lost),
            Ordering::Relaxed,
        );
        print_outcome(progress);
    };
    let rotations::FinishedRun {
        records: all_rotations, ..
    } = rotations::run_due(
        &client,
        &program_directories(settings),
        RotationScope::All,
        &on_progress,
    )
    .await?;
    if let Some(file) = metrics {
        replace_file(
            file,
            format_rotation_metrics(&all_rotations, client.now_ms()).as_bytes(),
            Readers::All,
        )?;
    }
    Ok(
        match has_lost_record.into_inner()
            || all_rotations
                .iter()
                .any(|(_, rotation)| !rotation.paused && rotation.held_up.is_some())
        {
            true => Exit::Failure as u8,
            false => DONE,
        },
    )
}

/// Pauses or resumes the automatic rotation of the secret at `path`.
async fn set_paused(path: &str, paused: bool, settings: &Settings) -> Result<u8, Error> {
    let path = secret_path(path)?;
    let cluster = ClusterRecords::new(connect(settings).await?);
    let set = |rotation: &mut Rotation| rotation.paused = paused;
    update_rotation(&cluster, path.as_str(), set).await.map_err(failed)?;
    publish_overdue(&cluster).await?;
    say(&format!("{path}: {}", if paused { "paused" } else { "goes on" }));
    Ok(DONE)
}

/// Runs `symbolon rotation remove`, which stops rotating the secret at `path`. Returns the exit code.
async fn remove(path: &str, signed: &GatewayPolicyOptions, settings: &Settings) -> Result<u8, Error> {
    let path = secret_path(path)?;
    let cluster = ClusterRecords::new(connect(settings).await?);
    let (_, old) = read_rotation(&cluster, path.as_str()).await.map_err(failed)?;
    // Of all unfinished steps, only this one could lock programs out.
    let prints_value = matches!(old.by, RotationMethod::Program { prints_value: true, .. });
    if old.call.as_ref().is_some_and(|call| call.is_taken || !prints_value) {
        let error = usage(format!(
            "a program may have changed the value, and {path} does not have the new one yet"
        ));
        return Err(error.next(format!(
            "symbolon rotation run {path}; until that works: symbolon rotation pause {path}"
        )));
    }
    let plan = signed
        .plan(
            &cluster.client,
            None,
            |rights| drop(rights.rotations.remove(path.as_str())),
            settings,
        )
        .await?;
    let (_, next) = plan.apply(&cluster.client, Record::new()).await?;
    cluster.client.destroy(&rotation_path(path.as_str()), &[]).await?;
    publish_overdue(&cluster).await?;
    match old.by {
        RotationMethod::Database { accounts, .. } => say(&format!(
            "{path} keeps its credentials; {} stay on the server",
            accounts.join(" and ")
        )),
        RotationMethod::Program { .. } => say(&format!("{path} keeps its value")),
    }
    say_next(&next);
    Ok(DONE)
}
