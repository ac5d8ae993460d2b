//! `audit export --format ocsf`: appends the entries of all audit logs to a file that a SIEM's collector reads.
//!
//! The cursor is saved only after the events are on disk, so events may repeat after a crash, but none is lost.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::Args;
use serde_json::Value;
use symbolon_audit::follow::{Entry, Follower, PollResult};
use symbolon_audit::ocsf::{api_activity, gap_finding};
use symbolon_audit::position::Start;
use symbolon_audit::scan::{latest_time_ms, replaced_nodes};
use symbolon_baseline::Watcher;
use symbolon_baseline::limits::ANOMALIES_KEPT_MS;
use symbolon_cli_common::failure::{DONE, Error, file, local, usage};
use symbolon_cli_common::long_running;
use symbolon_cli_common::output::{format_count, printable, say};
use symbolon_cli_common::progress::while_waiting;
use symbolon_cli_common::settings::Settings;
use symbolon_cli_common::times::now_ms;
use symbolon_client::{Client, Code};
use symbolon_policy::Action;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::sleep;

use super::audit::{current_and_replaced_nodes, selected_nodes};
use super::audit_baseline::NetworkOptions;
use super::audit_siem_files::{CursorFile, Progress, append, recreate_directory};

/// The pause between polls.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The pause after a poll that found only reads of the logs. Each poll by an auditor is such a read, so two exports
/// would otherwise keep each other busy.
const IDLE_INTERVAL: Duration = Duration::from_secs(10);
/// The pause before a failed poll or write is tried again.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// The minimum time between two saves of the cursor, which can be large.
const SAVE_INTERVAL: Duration = Duration::from_secs(5);

/// The options of `audit export` that only `--format ocsf` takes.
#[derive(Debug, Args)]
pub(crate) struct SiemOptions {
    /// For ocsf: file that stores the position, so that the next run continues there
    #[arg(long, value_name = "FILE")]
    cursor: Option<PathBuf>,
    /// For ocsf: keep running, and export new entries as they arrive
    #[arg(short, long, requires = "cursor", conflicts_with = "node")]
    follow: bool,
    /// For ocsf: export repeated decisions one by one, instead of counting them
    #[arg(long)]
    every_entry: bool,
    /// For ocsf: also export a finding when an agent deviates from its usual behaviour
    #[arg(long, requires = "cursor", conflicts_with = "node")]
    anomalies: bool,
    #[command(flatten)]
    networks: NetworkOptions,
}

impl SiemOptions {
    pub(super) fn is_given(&self) -> bool {
        self.cursor.is_some() || self.follow || self.every_entry || !self.networks.networks.is_empty()
    }
}

/// Runs `audit export --format ocsf`.
pub(super) async fn export(
    options: &SiemOptions,
    only_node: Option<u16>,
    destination: Option<&Path>,
    since_ms: Option<u64>,
    settings: &Settings,
) -> Result<u8, Error> {
    let absolute = |path: &Path| std::path::absolute(path).ok();
    if destination.is_some() && destination.and_then(absolute) == options.cursor.as_deref().and_then(absolute) {
        return Err(usage("--cursor and --to must be different files"));
    }
    if !options.anomalies && !options.networks.networks.is_empty() {
        return Err(usage("--network needs --anomalies"));
    }
    let cursor_file = options.cursor.as_deref().map(CursorFile::lock).transpose()?;
    let client = long_running::connect(settings).await?;
    let nodes = match only_node {
        Some(_) => selected_nodes(&client, only_node).await?,
        None => current_and_replaced_nodes(&client, None).await?.0,
    };
    let cluster = client.roster().cluster.to_string();
    let stored = cursor_file
        .as_ref()
        .map(|cursor_file| cursor_file.load(&cluster))
        .transpose()?;
    let progress = stored.flatten().unwrap_or_else(|| Progress::new(cluster, since_ms));
    let start = progress.since_ms.map_or(Start::Beginning, Start::Since);
    let open_watcher = |cursor: &PathBuf| {
        Watcher::open(
            client.clone(),
            &cursor.with_added_extension("baselines"),
            options.networks.names(),
        )
    };
    let mut export = Export {
        watcher: options
            .cursor
            .as_ref()
            .filter(|_| options.anomalies)
            .map(open_watcher)
            .transpose()?,
        follower: Follower::new(client.clone(), progress.positions.clone(), start),
        client,
        options,
        only_node,
        destination,
        cursor_file,
        progress,
        watcher_error: None,
        roster_version: None,
        last_save: Instant::now(),
        is_saved: false,
        event_count: 0,
    };
    // Fail now if a file cannot be written, because that is a mistake in the command.
    if let Some(path) = destination {
        append(path, "").map_err(|error| file(path, &error))?;
    }
    export.save()?;
    match options.follow {
        true => export.follow().await,
        false => export.run_once(nodes, settings.timeout).await,
    }
}

struct Export<'a> {
    client: Client,
    follower: Follower,
    /// The source of anomalies, which has its own position in the logs.
    watcher: Option<Watcher>,
    watcher_error: Option<Error>,
    options: &'a SiemOptions,
    only_node: Option<u16>,
    destination: Option<&'a Path>,
    cursor_file: Option<CursorFile>,
    /// The state after the last events that were written.
    progress: Progress,
    roster_version: Option<u64>,
    last_save: Instant,
    is_saved: bool,
    event_count: usize,
}

impl Export<'_> {
    /// Exports until the end of each log. The exit code tells whether a log could not be read.
    async fn run_once(&mut self, mut nodes: Vec<u16>, timeout: Duration) -> Result<u8, Error> {
        let mut exit_code = DONE;
        loop {
            let batch = while_waiting("exporting", self.poll(&nodes, 2 * timeout)).await?;
            for (node, error) in &batch.failed {
                exit_code = error.code.exit() as u8;
                nodes.retain(|other| other != node);
            }
            // The file must be complete at the end, so no count stays open.
            let events = self.convert(&batch, if batch.has_more { 0 } else { u64::MAX })?;
            self.write(&events)?;
            if !batch.has_more {
                break;
            }
            self.save_if_due()?;
        }
        self.save()?;
        if let Some(path) = self.destination {
            say(&format!(
                "{} appended to {}",
                format_count(self.event_count, "event", "events"),
                path.display()
            ));
        }
        Ok(self
            .watcher_error
            .as_ref()
            .map_or(exit_code, |error| error.code.exit() as u8))
    }

    /// Exports until it is stopped. It outlasts unreachable nodes and a full disk, but not a lost permission.
    async fn follow(&mut self) -> Result<u8, Error> {
        let listen = |kind| signal(kind).map_err(|error| local(format!("cannot handle signals: {error}")));
        let (mut interrupt, mut terminate) = (listen(SignalKind::interrupt())?, listen(SignalKind::terminate())?);
        // The file is reopened for each write anyway.
        self.destination.map(|_| long_running::Hangups::survive()).transpose()?;
        let mut stop = async || {
            tokio::select! {
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
            }
        };
        say("following the audit logs");
        let mut pause = Duration::ZERO;
        let mut last_warning = String::new();
        loop {
            let nodes = self.client.roster().indices();
            let polled = tokio::select! {
                polled = async { sleep(pause).await; self.poll(&nodes, POLL_INTERVAL).await } => polled,
                () = stop() => return self.save().map(|()| DONE),
            };
            let batch = match polled {
                Ok(batch) => batch,
                Err(error) if matches!(error.code, Code::Denied | Code::UnknownKey) => {
                    let saved = self.save();
                    match long_running::recover_from_rekey(error, &self.client).await {
                        Ok(()) => continue,
                        Err(error) => return saved.and(Err(error)),
                    }
                }
                Err(error) => {
                    warn_once(&mut last_warning, &error);
                    pause = RETRY_INTERVAL;
                    continue;
                }
            };
            let events = self.convert(&batch, if batch.has_more { 0 } else { now_ms()? })?;
            while let Err(error) = self.write(&events) {
                // A closed pipe never opens again.
                if self.destination.is_none() {
                    return Err(error);
                }
                warn_once(&mut last_warning, &error);
                tokio::select! {
                    () = sleep(RETRY_INTERVAL) => {}
                    () = stop() => return Err(error),
                }
            }
            match self.save_if_due() {
                Err(error) => warn_once(&mut last_warning, &error),
                Ok(()) if self.is_saved && !std::mem::take(&mut last_warning).is_empty() => say("the export continues"),
                Ok(()) => {}
            }
            let has_only_log_reads = batch
                .entries
                .iter()
                .all(|entry| entry.leaf.action == Action::ReadAudit.name());
            pause = match batch.has_more {
                true => Duration::ZERO,
                false if has_only_log_reads && !batch.entries.is_empty() => IDLE_INTERVAL,
                false => POLL_INTERVAL,
            };
        }
    }

    async fn poll(&mut self, nodes: &[u16], slow_node_timeout: Duration) -> Result<PollResult, Error> {
        let roster_version = Some(self.client.roster().version);
        if self.only_node.is_none() && self.roster_version != roster_version {
            // With a position, a node that was replaced before its log was ever read becomes a gap too.
            for node in replaced_nodes(&self.client)? {
                self.follower.cursor.entry(node).or_default();
            }
            self.roster_version = roster_version;
        }
        // The watcher comes first, because the follower's entries would be lost if this were cancelled after their poll.
        let has_more_anomalies = self.advance_watcher().await;
        let mut batch = self.follower.poll(nodes, slow_node_timeout).await?;
        batch.has_more |= has_more_anomalies;
        for (node, error) in &batch.failed {
            say(&format!(
                "warning: the log of node {node} cannot be read now: {}",
                printable(&error.message)
            ));
        }
        Ok(batch)
    }

    /// Looks for anomalies, and returns whether more entries wait for that. A failure does not hold up the export.
    async fn advance_watcher(&mut self) -> bool {
        let Some(watcher) = &mut self.watcher else { return false };
        let result = watcher.advance().await;
        match result.and_then(|progress| watcher.save_if_due().map(|()| progress)) {
            Ok(progress) => {
                self.watcher_error = None;
                progress.has_more
            }
            Err(error) => {
                if self.watcher_error.replace(error.clone()).is_none() {
                    say(&format!(
                        "warning: anomalies may be missed: {}",
                        printable(&error.in_one_line())
                    ));
                }
                false
            }
        }
    }

    /// Returns the events for a batch, and advances the progress. Counts whose period has ended by `closing_ms`, or
    /// before a later entry of their log, become events too.
    fn convert(&mut self, batch: &PollResult, closing_ms: u64) -> Result<Vec<Value>, Error> {
        let Progress {
            cluster,
            since_ms,
            positions,
            repeats,
            exported_anomalies,
            ..
        } = &mut self.progress;
        let mut events = Vec::new();
        for gap in &batch.gaps {
            say(&format!("warning: {gap}"));
            events.push(gap_finding(gap, cluster, now_ms()?));
        }
        if let Some(watcher) = &self.watcher {
            let alerts = watcher
                .anomalies()
                .iter()
                .filter(|anomaly| anomaly.is_alert() && Some(anomaly.time_ms) >= *since_ms);
            let new = alerts.filter(|anomaly| exported_anomalies.insert(anomaly.id(), anomaly.time_ms).is_none());
            events.extend(new.map(|anomaly| anomaly.to_ocsf(cluster)));
            exported_anomalies.retain(|_, time_ms| watcher.now_ms().saturating_sub(*time_ms) < 2 * ANOMALIES_KEPT_MS);
        }
        // Log time never decreases, so a node whose clock is set back loses no entries here.
        let is_wanted = |entry: &&Entry| Some(latest_time_ms(&entry.leaf)) >= *since_ms;
        let mut times_by_node = BTreeMap::new();
        for entry in batch.entries.iter().filter(is_wanted) {
            times_by_node.insert(entry.node, entry.leaf.local_time_ms);
            events.extend(match self.options.every_entry {
                true => Some(api_activity(entry, cluster)),
                false => repeats.add(entry, cluster),
            });
        }
        events.extend(repeats.take_finished(|node| {
            times_by_node
                .get(&node)
                .map_or(closing_ms, |time_ms| closing_ms.max(*time_ms))
        }));
        self.is_saved &= events.is_empty() && *positions == self.follower.cursor;
        positions.clone_from(&self.follower.cursor);
        Ok(events)
    }

    fn write(&mut self, events: &[Value]) -> Result<(), Error> {
        if events.is_empty() {
            return Ok(());
        }
        let lines: String = events.iter().map(|event| format!("{event}\n")).collect();
        let result = match self.destination {
            Some(path) => recreate_directory(path).and_then(|()| append(path, &lines)),
            None => std::io::stdout()
                .write_all(lines.as_bytes())
                .and_then(|()| std::io::stdout().flush()),
        };
        result.map_err(|error| file(self.destination.unwrap_or(Path::new("standard output")), &error))?;
        self.event_count += events.len();
        Ok(())
    }

    fn save_if_due(&mut self) -> Result<(), Error> {
        match self.last_save.elapsed() >= SAVE_INTERVAL {
            true => self.save(),
            false => Ok(()),
        }
    }

    fn save(&mut self) -> Result<(), Error> {
        if let Some(cursor_file) = self.cursor_file.as_mut().filter(|_| !self.is_saved) {
            cursor_file.save(&self.progress)?;
            self.last_save = Instant::now();
        }
        self.is_saved = true;
        Ok(())
    }
}

/// Prints a warning, unless it is the same as the last one.
fn warn_once(last_warning: &mut String, error: &Error) {
    let warning = printable(&error.in_one_line());
    if *last_warning != warning {
        say(&format!("warning: {warning}; the export tries again"));
        *last_warning = warning;
    }
}
