//! Feeds a cluster's audit logs to the detector, and keeps what it has learned in a file.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use serde::{Deserialize, Serialize};
use symbolon_audit::follow::Cursor;
use symbolon_audit::position::Start;
use symbolon_client::{Client, Error};
use symbolon_settings::errors::{file, local};
use symbolon_settings::files::{Readers, replace_file};
use tokio::time::Instant;

use crate::anomaly::{Anomaly, Signal};
use crate::baseline::Baseline;
use crate::detector::Detector;
use crate::limits::{ANOMALIES_KEPT_MS, HOUR_MS, MEMORY_MS, MINUTE_MS};
use crate::merge::MergedLogs;
use crate::network::NetworkNames;
use crate::suspension::Suspect;

/// The version of the file's format.
const FORMAT: u32 = 1;
/// The minimum time between two saves of the file, which can be large. After a crash, the entries since are read again.
const SAVE_INTERVAL: Duration = Duration::from_secs(60);
/// How often this machine's clock is compared with those of the nodes.
const CLOCK_INTERVAL: Duration = Duration::from_secs(600);
/// The maximum number of confirmed alerts that are kept. Other anomalies have a limit of the same size.
const KEPT_MAX: usize = 1_000;

/// The content of a watcher's file.
#[derive(Debug, Default, Serialize, Deserialize)]
struct State {
    format: u32,
    cluster: String,
    positions: Cursor,
    detector: Detector,
    /// The recent anomalies, in the order in which they were found.
    anomalies: Vec<Anomaly>,
}

/// The result of reading onwards once.
#[derive(Debug, Default)]
pub struct Progress {
    /// The number of entries that were read.
    pub entry_count: usize,
    /// The principals that have made requests in these entries, within the last hour.
    pub active_principals: BTreeSet<String>,
    /// The anomalies that were found.
    pub anomalies: Vec<Anomaly>,
    /// The ids of the anomalies that met the rule for a suspension at their time.
    pub suspected: BTreeSet<String>,
    /// The parts of logs that could not be read.
    pub warnings: Vec<String>,
    /// While the watcher catches up, the time that it has reached, in Unix milliseconds.
    pub catching_up_ms: Option<u64>,
    /// Whether more entries may already be waiting.
    pub has_more: bool,
}

/// Follows a cluster's audit logs, and finds anomalies. It does nothing else with its client.
#[derive(Debug)]
pub struct Watcher {
    client: Client,
    logs: MergedLogs,
    state: State,
    path: Option<PathBuf>,
    next_save: Instant,
    is_saved: bool,
    /// The nodes whose summaries have been reported as full.
    full_logs: BTreeSet<u16>,
    /// How far the nodes' clocks are ahead of this machine's, in milliseconds, and when that was last measured.
    clock_offset: Option<(i64, Instant)>,
}

impl Watcher {
    /// Continues from the file at `path`. If there is none, the watcher first learns from the last 90 days of the logs.
    pub fn open(client: Client, path: &Path, names: NetworkNames) -> Result<Self, Error> {
        let state = load(path, &client.roster().cluster.to_string())?;
        Ok(Self::new(client, state, Some(path), names, local_ms()))
    }

    /// Creates a watcher without a file. It learns from the 90 days before `since_ms`, to find the anomalies since then.
    pub fn replay(client: Client, names: NetworkNames, since_ms: u64) -> Self {
        Self::new(client, State::default(), None, names, since_ms)
    }

    fn new(client: Client, mut state: State, path: Option<&Path>, names: NetworkNames, since_ms: u64) -> Self {
        state.format = FORMAT;
        state.cluster = client.roster().cluster.to_string();
        state.detector.threshold = client.roster().threshold.into();
        state.detector.names = names;
        let start = Start::Since(since_ms.saturating_sub(MEMORY_MS));
        Self {
            logs: MergedLogs::new(client.clone(), state.positions.clone(), start),
            client,
            state,
            path: path.map(Path::to_owned),
            next_save: Instant::now() + SAVE_INTERVAL,
            is_saved: false,
            full_logs: BTreeSet::new(),
            clock_offset: None,
        }
    }

    /// Reads the next entries of the logs. Fails if access is denied, or if fewer than t logs can be read.
    pub async fn advance(&mut self) -> Result<Progress, Error> {
        let was_catching_up = self.logs.catching_up_ms().is_some();
        let mut batch = self.logs.poll().await?;
        self.adjust_clock().await;
        let now_ms = self.now_ms();
        let detector = &mut self.state.detector;
        detector.threshold = self.client.roster().threshold.into();
        let failures = batch.failed.iter();
        let failures =
            failures.map(|(node, error)| format!("the log of node {node} cannot be read: {}", error.message));
        let mut progress = Progress {
            entry_count: batch.entries.len(),
            warnings: batch.gaps.iter().map(ToString::to_string).chain(failures).collect(),
            catching_up_ms: self.logs.catching_up_ms(),
            has_more: batch.has_more || self.logs.catching_up_ms().is_some(),
            ..Progress::default()
        };
        for entry in &mut batch.entries {
            // What a node with a wrong clock dates in the future would never be forgotten.
            entry.leaf.local_time_ms = entry.leaf.local_time_ms.min(now_ms.saturating_add(MINUTE_MS));
            for anomaly in detector.add(entry) {
                let is_network = matches!(anomaly.signal, Signal::Network { name: None, .. });
                if is_network
                    && detector
                        .suspect(&anomaly.agent, anomaly.time_ms)
                        .is_some_and(|found| !found.is_repeat)
                {
                    progress.suspected.insert(anomaly.id());
                }
                progress.anomalies.push(anomaly);
            }
            let is_recent = now_ms.saturating_sub(entry.leaf.local_time_ms) < HOUR_MS;
            if is_recent && !progress.active_principals.contains(&entry.leaf.principal_name) {
                progress.active_principals.insert(entry.leaf.principal_name.clone());
            }
        }
        let full_logs = detector.full_logs().filter(|node| self.full_logs.insert(*node));
        progress.warnings.extend(
            full_logs.map(|node| format!("the log of node {node} has more agents and folders than baselines can hold")),
        );
        // At zero, a log has not answered yet.
        if progress.catching_up_ms != Some(0) {
            let reached_ms = progress.catching_up_ms.unwrap_or(now_ms).min(now_ms);
            progress.anomalies.extend(detector.take_unconfirmed(reached_ms));
        }
        // Catching up takes long, so its result is saved at once.
        if was_catching_up && progress.catching_up_ms.is_none() {
            self.next_save = Instant::now();
        }
        self.is_saved &= batch.entries.is_empty() && progress.anomalies.is_empty();
        self.keep(&progress.anomalies, now_ms);
        Ok(progress)
    }

    fn keep(&mut self, new: &[Anomaly], now_ms: u64) {
        let kept = &mut self.state.anomalies;
        kept.retain(|anomaly| now_ms.saturating_sub(anomaly.time_ms) < ANOMALIES_KEPT_MS);
        for anomaly in new {
            // What one node invents must not displace what t logs confirm.
            let is_important = |anomaly: &Anomaly| anomaly.is_confirmed && anomaly.is_alert();
            let is_similar = |other: &Anomaly| is_important(other) == is_important(anomaly);
            if kept.iter().filter(|other| is_similar(other)).count() >= KEPT_MAX
                && let Some(oldest) = kept.iter().position(is_similar)
            {
                kept.remove(oldest);
            }
            kept.push(anomaly.clone());
        }
    }

    /// Adopts the nodes' time, because the entries' times are based on it.
    async fn adjust_clock(&mut self) {
        if self
            .clock_offset
            .is_none_or(|(_, measured)| measured.elapsed() >= CLOCK_INTERVAL)
            && let Ok(nodes_ms) = self.client.agreed_node_clock_ms().await
        {
            let offset_ms = nodes_ms.checked_signed_diff(local_ms());
            self.clock_offset = offset_ms.map(|offset_ms| (offset_ms, Instant::now()));
        }
    }

    /// Returns the time on the nodes' clocks, in Unix milliseconds.
    pub fn now_ms(&self) -> u64 {
        local_ms().saturating_add_signed(self.clock_offset.map_or(0, |(offset_ms, _)| offset_ms))
    }

    /// Returns the anomalies of the last seven days, in the order in which they were found.
    pub fn anomalies(&self) -> &[Anomaly] {
        &self.state.anomalies
    }

    /// Returns the names of the agents that have a baseline.
    pub fn agents(&self) -> BTreeSet<String> {
        self.state.detector.agents()
    }

    /// Returns an agent's current baseline.
    pub fn baseline(&self, agent: &str) -> Baseline {
        self.state.detector.baseline(agent, self.now_ms())
    }

    /// Returns a finding if the agent should be suspended now.
    pub fn suspect(&self, agent: &str) -> Option<Suspect> {
        self.state.detector.suspect(agent, self.now_ms())
    }

    /// Saves the file if it has not been saved recently.
    pub fn save_if_due(&mut self) -> Result<(), Error> {
        match Instant::now() >= self.next_save {
            true => self.save(),
            false => Ok(()),
        }
    }

    /// Saves the file if anything has changed.
    pub fn save(&mut self) -> Result<(), Error> {
        self.next_save = Instant::now() + SAVE_INTERVAL;
        if let Some(path) = self.path.as_ref().filter(|_| !self.is_saved) {
            self.state.positions.clone_from(&self.logs.cursor);
            let bytes = serde_json::to_vec(&self.state).map_err(|error| local(error.to_string()))?;
            replace_file(path, &bytes, Readers::Owner)?;
        }
        self.is_saved = true;
        Ok(())
    }
}

fn local_ms() -> u64 {
    u64::try_from(UNIX_EPOCH.elapsed().unwrap_or_default().as_millis()).unwrap_or(u64::MAX)
}

fn load(path: &Path, cluster: &str) -> Result<State, Error> {
    let bytes = match std::fs::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(State::default()),
        bytes => bytes.map_err(|error| file(path, &error))?,
    };
    let problem = match serde_json::from_slice::<State>(&bytes) {
        Ok(state) if state.format == FORMAT && state.cluster == cluster => return Ok(state),
        Ok(state) if state.format == FORMAT => "belongs to another cluster",
        _ => "is damaged, or from a later version of symbolon",
    };
    Err(local(format!("{} {problem}", path.display()))
        .next("remove it; the baselines are then learned again from the entries that the nodes still have"))
}
