//! `rotation add|list|run|pause|resume|remove|install`: automatic rotation of passwords and API keys.

pub(crate) mod databases;
mod install;

use std::path::{Path as FilePath, PathBuf};
use std::time::Duration;

use clap::{ArgGroup, Args, Subcommand};
use symbolon_accounts::program::Programs;
use symbolon_accounts::records::{By, Rotation, change, database, rotation, rotation_path};
use symbolon_accounts::rotation::{Outcome, RotatingLogin, RotationRequest, Step, add, add_program, run};
use symbolon_cli_common::failure::{DONE, Error, show, usage};
use symbolon_cli_common::output::{Record, say, say_next};
use symbolon_cli_common::progress::while_waiting;
use symbolon_cli_common::session::{connect, connect_for_long, secret_path};
use symbolon_cli_common::settings::{Readers, Settings, replace_file};
use symbolon_cli_common::times::{brief, parse_duration, time};
use symbolon_client::MetadataChange;
use symbolon_gateway::gateway_policy::Rights;
use symbolon_gateway::metrics::of_rotations;
use symbolon_gateway::overdue::{LATE_MS, RotationScope};
use symbolon_gateway::records::{Cluster, failed};
use symbolon_gateway::rotations::{self, Times, ended};
use symbolon_run::restart::LEAKED;
use symbolon_wire::codes::Exit;
use symbolon_wire::path::Path;

use crate::verbs::gateway::permissions::{self, Signed};

/// The systemd timer unit that `rotation install` writes.
pub(super) const TIMER: &str = "symbolon-rotation.timer";
/// The minimum interval between rotations. Programs could not keep up with a shorter one.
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
        signed: Signed,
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
    #[arg(long, conflicts_with = "database", value_parser = permissions::name, value_name = "NAME")]
    gateway: Option<String>,
    #[command(flatten)]
    signed: Signed,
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

/// Runs a subcommand of `rotation`.
pub(crate) async fn rotations(verb: &Rotations, settings: &Settings) -> Result<u8, Error> {
    match verb {
        Rotations::Add(add) => self::add_rotation(add, settings).await,
        Rotations::List => list(settings).await,
        Rotations::Run(run) => match &run.path {
            Some(path) => run_now(path, run.leaked, settings).await,
            None => run_due(run.metrics.as_deref(), settings).await,
        },
        Rotations::Pause { path } => pause(path, true, settings).await,
        Rotations::Resume { path } => pause(path, false, settings).await,
        Rotations::Remove { path, signed } => remove(path, signed, settings).await,
        Rotations::Install { metrics } => {
            // Try what the timer will do, as this user.
            all(&Cluster::new(connect(settings).await?)).await?;
            install::install(metrics.as_deref(), settings)
        }
    }
}

async fn add_rotation(new: &Add, settings: &Settings) -> Result<u8, Error> {
    if new.every < INTERVAL_MIN {
        return Err(usage(
            "--every is at least an hour: programs need time to pick up the new credentials",
        ));
    }
    let path = secret_path(&new.path)?;
    let cluster = Cluster::new(connect_for_long(settings).await?);
    let assign = |rights: &mut Rights| {
        let before = rights.rotations.remove(path.as_str());
        let by = match (&new.database, &new.program) {
            (Some(name), _) => rights.databases.get(name).cloned(),
            (None, name) => {
                let by = By::Program {
                    name: name.clone().unwrap_or_default(),
                    prints_value: new.prints_value,
                };
                Some(by.to_string())
                    .filter(|by| before.as_ref() == Some(by) || new.gateway.as_deref() == Some(rights.name()))
            }
        };
        rights.rotations.extend(by.map(|by| (path.to_string(), by)));
    };
    let plan = new
        .signed
        .plan(&cluster.client, new.gateway.as_deref(), assign, settings)
        .await?;
    let has_gateway = plan
        .rights
        .iter()
        .any(|rights| rights.rotations.contains_key(path.as_str()));
    let times = Times::of(&cluster.client).await;
    let now_ms = times.now_ms;
    let every_s = new.every.as_secs();
    let added = match (&new.database, &new.program) {
        (Some(name), _) => {
            let others = rotating_logins(&cluster).await?;
            let adding = add(&cluster, path.as_str(), (name, every_s), &others, now_ms);
            while_waiting("trying both accounts", adding).await
        }
        (None, name) => {
            let here = (!has_gateway).then(|| programs(settings));
            let name = (name.as_deref().unwrap_or_default(), new.prints_value, here.as_ref());
            add_program(&cluster, path.as_str(), name, every_s, now_ms).await
        }
    };
    let added = added.map_err(failed)?;
    publish_overdue(&cluster).await?;
    let (record, mut next) = plan
        .carry_out(&cluster.client, rotation_record(path.as_str(), &added, times))
        .await?;
    settings.output.one(&record)?;
    if has_gateway {
        // Only now may its gateways see the record, and try it.
        change(&cluster, path.as_str(), |_| {}).await.map_err(failed)?;
    } else {
        let verb = if new.database.is_some() { "database" } else { "rotation" };
        next.push(format!(
            "the same symbolon {verb} add with --gateway NAME; or let cron or CI run: symbolon rotation run"
        ));
    }
    say_next(&next);
    Ok(DONE)
}

/// Returns the database credentials that already have a rotation.
async fn rotating_logins(cluster: &Cluster) -> Result<Vec<RotatingLogin>, Error> {
    let mut credentials = Vec::new();
    for (path, rotation) in all(cluster).await? {
        if let By::Database {
            name,
            accounts: [owner, _],
        } = rotation.by
        {
            let database = database(cluster, &name).await.map_err(failed)?;
            credentials.push((path.to_string(), database.address, owner));
        }
    }
    Ok(credentials)
}

/// The environment variable that names a user's directory of rotation programs, for a service that runs as another
/// user.
pub(super) const PROGRAMS_VARIABLE: &str = "SYMBOLON_ROTATION_PROGRAMS";

/// Returns the directories of rotation programs on this machine, which are next to the configuration files.
pub(super) fn programs(settings: &Settings) -> Programs {
    let own = std::env::var_os(PROGRAMS_VARIABLE)
        .map_or_else(|| settings.user_file.with_file_name("rotation"), PathBuf::from);
    Programs {
        folders: vec![own, PathBuf::from("/etc/symbolon/rotation")],
        ..Programs::default()
    }
}

fn rotation_record(path: &str, rotation: &Rotation, times: Times) -> Record {
    let now_ms = times.now_ms;
    let state = match &rotation.held_up {
        _ if rotation.paused => "paused".to_owned(),
        _ if times.is_stale(rotation) => "stale since the cluster was restored: symbolon rotation run".to_owned(),
        Some(reason) => reason.clone(),
        None if rotation.is_in_progress() => "under way".to_owned(),
        None if rotation.due_ms() + LATE_MS < now_ms => "overdue: no gateway or timer runs it".to_owned(),
        None => "ok".to_owned(),
    };
    let (by, accounts) = match &rotation.by {
        By::Database { name, accounts } => (name.clone(), accounts.to_vec()),
        by @ By::Program { .. } => (by.to_string(), Vec::new()),
    };
    Record::new()
        .with("path", path)
        .with("by", by)
        .with("accounts", accounts)
        .with("changed", time(rotation.since_ms))
        .with("due", time(rotation.due_ms()))
        .with("state", state)
}

/// Prints a progress message or an error.
fn print_outcome(news: Result<String, Error>) {
    news.map_or_else(|error| show(&error), |news| say(&news));
}

async fn publish_overdue(cluster: &Cluster) -> Result<(), Error> {
    rotations::publish_overdue(&cluster.client, RotationScope::All, &print_outcome)
        .await
        .map(drop)
}

/// Returns all rotations, each with the path of its secret.
async fn all(cluster: &Cluster) -> Result<Vec<(Path, Rotation)>, Error> {
    while_waiting("listing", rotations::all(&cluster.client, &print_outcome)).await
}

/// Runs `rotation list`.
async fn list(settings: &Settings) -> Result<u8, Error> {
    let cluster = Cluster::new(connect_for_long(settings).await?);
    let times = Times::of(&cluster.client).await;
    let all = all(&cluster).await?;
    let records: Vec<Record> = all
        .iter()
        .map(|(path, rotation)| rotation_record(path.as_str(), rotation, times))
        .collect();
    settings
        .output
        .list(&records, "nothing rotates yet: symbolon rotation add")?;
    Ok(DONE)
}

/// Rotates one secret immediately, even if it is not due.
async fn run_now(path: &str, leaked: bool, settings: &Settings) -> Result<u8, Error> {
    let path = secret_path(path)?;
    let cluster = Cluster::checking(connect_for_long(settings).await?).await?;
    let request = RotationRequest {
        now: true,
        leaked,
        now_ms: Times::of(&cluster.client).await.now_ms,
    };
    let report_step = |step| {
        say(match step {
            Step::Recorded => "made     a new password",
            Step::Changed => "changed  it where it counts",
            Step::Proved => "tried    it: it logs in",
            Step::Published => "put      it into the secret",
            Step::Ended => "ended    the old login, with its sessions",
            Step::Waits => "waits    another process may be at work on it, or has just been killed",
        });
    };
    if leaked && let Err(error) = record_leak(&cluster, &path).await {
        say(&format!(
            "warning: programs under run --restart will restart after their delay, not immediately: {}",
            error.message
        ));
    }
    let result = run(&cluster, &programs(settings), path.as_str(), request, &report_step).await;
    publish_overdue(&cluster).await?;
    match result.map_err(failed)? {
        Outcome::NotDue(until_ms) => say(&format!("{path}: due {}", brief(until_ms, request.now_ms))),
        outcome => say(&ended(&path, &outcome)?.unwrap_or_else(|| format!("{path}: paused"))),
    }
    Ok(DONE)
}

/// Records which versions have leaked. Programs under `run --restart` then restart immediately, because their
/// credentials no longer work.
async fn record_leak(cluster: &Cluster, path: &Path) -> Result<(), Error> {
    let latest = cluster.client.metadata(path.as_str()).await?.latest;
    let mut change = MetadataChange::default();
    change.set.insert(LEAKED.to_owned(), (latest + 1).to_string());
    cluster.client.set_metadata(path.as_str(), &change).await.map(drop)
}

/// Runs all rotations that are due, and writes the metrics file if one is given.
async fn run_due(metrics: Option<&FilePath>, settings: &Settings) -> Result<u8, Error> {
    let client = connect_for_long(settings).await?;
    let all = rotations::run_due(&client, &programs(settings), RotationScope::All, &print_outcome).await?;
    if let Some(file) = metrics {
        replace_file(file, of_rotations(&all, client.now_ms()).as_bytes(), Readers::All)?;
    }
    Ok(
        match all
            .iter()
            .any(|(_, rotation)| !rotation.paused && rotation.held_up.is_some())
        {
            true => Exit::Failure as u8,
            false => DONE,
        },
    )
}

/// Pauses or resumes a rotation.
async fn pause(path: &str, paused: bool, settings: &Settings) -> Result<u8, Error> {
    let path = secret_path(path)?;
    let cluster = Cluster::new(connect(settings).await?);
    let set = |rotation: &mut Rotation| rotation.paused = paused;
    change(&cluster, path.as_str(), set).await.map_err(failed)?;
    publish_overdue(&cluster).await?;
    say(&format!("{path}: {}", if paused { "paused" } else { "goes on" }));
    Ok(DONE)
}

/// Runs `rotation remove`.
async fn remove(path: &str, signed: &Signed, settings: &Settings) -> Result<u8, Error> {
    let path = secret_path(path)?;
    let cluster = Cluster::new(connect(settings).await?);
    let (_, old) = rotation(&cluster, path.as_str()).await.map_err(failed)?;
    // Of all unfinished steps, only this one could lock programs out.
    let prints_value = matches!(old.by, By::Program { prints_value: true, .. });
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
    let (_, next) = plan.carry_out(&cluster.client, Record::new()).await?;
    cluster.client.destroy(&rotation_path(path.as_str()), &[]).await?;
    publish_overdue(&cluster).await?;
    match old.by {
        By::Database { accounts, .. } => say(&format!(
            "{path} keeps its login; {} stay on the server",
            accounts.join(" and ")
        )),
        By::Program { .. } => say(&format!("{path} keeps its value")),
    }
    say_next(&next);
    Ok(DONE)
}
