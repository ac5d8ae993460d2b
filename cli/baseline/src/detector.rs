//! The rules that compare each audit entry with its agent's baseline.
//!
//! A rule fires only for something that is new to the entry's own log, so each log reports it once. The anomaly is
//! confirmed when t logs have it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use serde::{Deserialize, Serialize};
use symbolon_audit::follow::Entry;
use symbolon_wire::Code;
use symbolon_wire::v1::AuditLeaf;

use crate::anomaly::{Anomaly, Signal};
use crate::baseline::{Baseline, Status, places};
use crate::history::History;
use crate::limits::{
    CONFIRMATION_WAIT_MS, DAY_MS, FOLDER_BYTES_MAX, HOUR_MS, REPORTS_PER_HOUR_MAX, TEXT_BYTES_MAX,
    UNCONFIRMED_PER_HOUR_MAX, VOLUME_MARGIN, WAITING_MAX,
};
use crate::log_summary::LogSummary;
use crate::network::{Network, NetworkNames, Place};

/// The actions that use or change a secret. Listing folders and reading metadata is how people look around.
const USING_ACTIONS: [&str; 6] = ["read", "issue", "write", "delete", "undelete", "destroy"];

/// Learns the baselines of all agents, and finds anomalies. It reads no clock and does no IO.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Detector {
    /// The number of logs that must agree, which is the cluster's t.
    #[serde(skip)]
    pub threshold: usize,
    /// The team's names for its address ranges.
    #[serde(skip)]
    pub names: NetworkNames,
    /// The summaries by node.
    logs: BTreeMap<u16, LogSummary>,
    /// The anomalies that too few logs show so far, by node.
    waiting: BTreeMap<u16, Vec<Anomaly>>,
    /// The times of the latest reports, by what limits their rate.
    report_times: BTreeMap<String, VecDeque<u64>>,
    /// The number since 1970 of the day on which old data was last removed.
    expired_on_day: u64,
}

/// The parts of an audit entry that the rules look at.
struct Request<'a> {
    leaf: &'a AuditLeaf,
    time_ms: u64,
    network: Option<Network>,
    /// The folder of the secret, if the request used one.
    folder: Option<&'a str>,
}

impl Detector {
    /// Creates a detector that knows no agent yet.
    pub fn new(threshold: usize, names: NetworkNames) -> Self {
        Self {
            threshold,
            names,
            ..Self::default()
        }
    }

    /// Returns an agent's baseline at `now_ms`.
    pub fn baseline(&self, agent: &str, now_ms: u64) -> Baseline {
        let histories: Vec<&History> = self.histories(agent).collect();
        Baseline::new(&histories, self.threshold, &self.names, now_ms)
    }

    /// Returns the baseline by which the entries of one log are judged. If too few logs know the agent, that is the log's
    /// own, so that a node cannot turn off the rules by forgetting the agent.
    fn baseline_for_log(&self, node: u16, agent: &str, now_ms: u64) -> Baseline {
        let baseline = self.baseline(agent, now_ms);
        match self.logs.get(&node).and_then(|log| log.agents.get(agent)) {
            Some(history) if baseline.status == Status::Learning => Baseline::new(&[history], 1, &self.names, now_ms),
            _ => baseline,
        }
    }

    /// Returns the nodes whose summaries have reached their maximum size, so that entries are left out.
    pub(crate) fn full_logs(&self) -> impl Iterator<Item = u16> {
        self.logs.iter().filter(|(_, log)| log.is_full()).map(|(node, _)| *node)
    }

    /// Returns the names of the agents that any log has.
    pub fn agents(&self) -> BTreeSet<String> {
        self.logs.values().flat_map(|log| log.agents.keys().cloned()).collect()
    }

    pub(crate) fn histories(&self, agent: &str) -> impl Iterator<Item = &History> {
        self.logs.values().filter_map(move |log| log.agents.get(agent))
    }

    /// Learns from an audit entry, and returns the anomalies that it confirms.
    pub fn add(&mut self, entry: &Entry) -> Vec<Anomaly> {
        let leaf = &*entry.leaf;
        let time_ms = leaf.local_time_ms;
        let log = self.logs.entry(entry.node).or_default();
        // Jobs are not registered. A key that was replaced or suspended keeps its agent's name in the logs, but whoever
        // still uses it is not that agent.
        if [&leaf.principal_name, &leaf.resource, &leaf.purpose]
            .iter()
            .any(|text| text.len() > TEXT_BYTES_MAX)
            || log.add_change(leaf, time_ms)
            || !leaf.principal_name.starts_with("spiffe://")
            || leaf.code == Code::UnknownKey as u32
            || !log.has_room_for(&leaf.principal_name)
        {
            return Vec::new();
        }
        let is_use = leaf.allowed && USING_ACTIONS.contains(&leaf.action.as_str());
        let folder = leaf.resource.rsplit_once('/').map_or("", |(folder, _)| folder);
        let request = Request {
            leaf,
            time_ms,
            network: Network::from_source(&leaf.source),
            folder: folder
                .get(..folder.floor_char_boundary(FOLDER_BYTES_MAX))
                .filter(|_| is_use),
        };
        let mut signals = self.find_novelties(entry.node, &request);
        signals.extend(self.learn(entry.node, &request));
        if signals.is_empty() {
            return Vec::new();
        }
        let baseline = self.baseline_for_log(entry.node, &leaf.principal_name, time_ms);
        if baseline.status == Status::Learning {
            return Vec::new();
        }
        let to_anomaly = |signal| Anomaly {
            agent: leaf.principal_name.clone(),
            time_ms,
            signal,
            known_days: baseline.known_days,
            action: leaf.action.clone(),
            resource: leaf.resource.clone(),
            is_allowed: leaf.allowed,
            entry: (entry.node, entry.index),
            is_confirmed: false,
        };
        let anomalies = signals.into_iter().map(to_anomaly);
        anomalies.filter_map(|anomaly| self.confirm(anomaly)).collect()
    }

    /// Returns the anomalies that have waited in vain for other logs. All logs must have been read up to `now_ms`.
    pub fn take_unconfirmed(&mut self, now_ms: u64) -> Vec<Anomaly> {
        let mut overdue = Vec::new();
        for waiting in self.waiting.values_mut() {
            overdue.extend(waiting.extract_if(.., |anomaly| anomaly.time_ms.abs_diff(now_ms) > CONFIRMATION_WAIT_MS));
        }
        let mut reported: Vec<Anomaly> = Vec::new();
        for anomaly in overdue {
            let key = format!("node {}", anomaly.entry.0);
            // A copy with a false date may never be shown to anybody, so it must not replace one with the true date.
            let is_copy = |other: &Anomaly| {
                other.is_same_as(&anomaly) && other.time_ms.abs_diff(anomaly.time_ms) <= CONFIRMATION_WAIT_MS
            };
            if anomaly.is_alert()
                && !reported.iter().any(is_copy)
                && self.count_report(key, UNCONFIRMED_PER_HOUR_MAX, now_ms)
            {
                self.stop_waiting(is_copy);
                reported.push(anomaly);
            }
        }
        if std::mem::replace(&mut self.expired_on_day, now_ms / DAY_MS) != now_ms / DAY_MS {
            self.logs.values_mut().for_each(|log| log.expire(now_ms));
            self.report_times
                .retain(|_, times| times.iter().any(|time_ms| time_ms.abs_diff(now_ms) < HOUR_MS));
        }
        reported
    }

    /// Returns the signals for a network, folder or hour that is new to both this node's log and the baseline.
    fn find_novelties(&self, node: u16, request: &Request<'_>) -> Vec<Signal> {
        let Request { leaf, time_ms, .. } = *request;
        let Some(log) = self.logs.get(&node) else {
            return Vec::new();
        };
        let empty = History::default();
        let history = log.agents.get(&leaf.principal_name).unwrap_or(&empty);
        let network = request.network.filter(|network| {
            !history.knows_network(*network, time_ms)
                && !places(history, &self.names, time_ms).contains_key(&self.names.place(*network))
        });
        let folder = request
            .folder
            .filter(|folder| !history.knows_folder(folder, time_ms) && !log.is_newly_permitted(leaf, time_ms));
        let hour = time_ms / HOUR_MS;
        let is_new_hour = !history.was_active_at(time_ms) && !history.hours(time_ms).is_near(hour);
        if network.is_none() && folder.is_none() && !is_new_hour {
            return Vec::new();
        }

        let baseline = self.baseline_for_log(node, &leaf.principal_name, time_ms);
        let mut signals = Vec::new();
        if let Some(network) = network.filter(|_| baseline.status != Status::Roaming)
            && let place = self.names.place(network)
            && !baseline.places.contains_key(&place)
        {
            signals.push(Signal::Network {
                network,
                name: matches!(place, Place::Named(_)).then(|| place.to_string()),
                usual: baseline.places.keys().map(Place::to_string).collect(),
            });
        }
        if let Some(folder) = folder.filter(|folder| !baseline.changes_folders && !baseline.folders.contains(*folder)) {
            let folder = folder.to_owned();
            signals.push(Signal::Folder { folder });
        }
        if is_new_hour && !baseline.hours.is_near(hour) {
            signals.push(Signal::Hour { usual: baseline.hours });
        }
        signals
    }

    /// Adds a request to its agent's history. Returns a signal if a count there has just become unusual.
    fn learn(&mut self, node: u16, request: &Request<'_>) -> Option<Signal> {
        let Request { leaf, time_ms, .. } = *request;
        let history = self.history_mut(node, &leaf.principal_name);
        history.add_activity(time_ms);
        if let Some(network) = request.network {
            history.add_network(network, leaf.allowed, time_ms);
        }
        if let Some(folder) = request.folder {
            history.add_folder(folder, time_ms);
        }
        if leaf.code == Code::Denied as u32 && history.add_denial(&leaf.resource, time_ms) {
            // An agent that keeps retrying is reported only once.
            let previous_ms = std::mem::replace(&mut history.many_denials_ms, time_ms);
            return (previous_ms.abs_diff(time_ms) > DAY_MS).then_some(Signal::Denials);
        }
        if !leaf.allowed || leaf.action != "read" {
            return None;
        }
        let count = history.add_read(&leaf.resource, time_ms)?;
        let is_high = |usual_max: usize| count > 2 * usual_max && count >= usual_max + VOLUME_MARGIN;
        if !is_high(0) || history.high_volume_hour == time_ms / HOUR_MS {
            return None;
        }
        // Clients prefer some nodes, so one log may usually have more reads than t logs do.
        let own_max = Some(history.secrets_max(time_ms)).filter(|own_max| is_high(*own_max))?;
        let usual_max = self.baseline(&leaf.principal_name, time_ms).secrets_max.max(own_max);
        is_high(usual_max).then(|| {
            self.history_mut(node, &leaf.principal_name).high_volume_hour = time_ms / HOUR_MS;
            Signal::Volume { count, usual_max }
        })
    }

    fn history_mut(&mut self, node: u16, agent: &str) -> &mut History {
        self.logs
            .entry(node)
            .or_default()
            .agents
            .entry(agent.to_owned())
            .or_default()
    }

    /// Returns the anomaly if its log is the t-th to show it. If it is an earlier one, the anomaly waits.
    fn confirm(&mut self, anomaly: Anomaly) -> Option<Anomaly> {
        let witness_count = self
            .histories(&anomaly.agent)
            .filter(|history| self.shows(history, &anomaly))
            .count();
        if witness_count < self.threshold {
            // Each log keeps its own copy, because another node's copy may exceed that node's limit on reports.
            let waiting = self.waiting.entry(anomaly.entry.0).or_default();
            if waiting.len() < WAITING_MAX && !waiting.iter().any(|other| other.is_same_as(&anomaly)) {
                waiting.push(anomaly);
            }
            return None;
        }
        self.stop_waiting(|other| other.is_same_as(&anomaly));
        let key = format!("{} {}", anomaly.signal.name(), anomaly.agent);
        let is_reported =
            witness_count == self.threshold && self.count_report(key, REPORTS_PER_HOUR_MAX, anomaly.time_ms);
        is_reported.then_some(Anomaly {
            is_confirmed: true,
            ..anomaly
        })
    }

    fn stop_waiting(&mut self, is_settled: impl Fn(&Anomaly) -> bool) {
        for waiting in self.waiting.values_mut() {
            waiting.retain(|anomaly| !is_settled(anomaly));
        }
    }

    /// Returns whether one log's history of the agent contains what made the anomaly.
    fn shows(&self, history: &History, anomaly: &Anomaly) -> bool {
        let time_ms = anomaly.time_ms;
        // What a log has known for long confirms nothing, because another node may only pretend to have forgotten it.
        let is_new = |first_ms: u64| first_ms.abs_diff(time_ms) < HOUR_MS;
        match &anomaly.signal {
            Signal::Network { network, .. } => {
                let of_place = places(history, &self.names, time_ms).remove(&self.names.place(*network));
                let of_network = history.networks.get(network).map(|span| span.first_ms);
                of_place.or(of_network).is_some_and(is_new)
            }
            Signal::Folder { folder } => history.folders.get(folder).is_some_and(|span| is_new(span.first_ms)),
            Signal::Volume { .. } => history.high_volume_hour == time_ms / HOUR_MS,
            Signal::Denials => history.many_denials_ms.abs_diff(time_ms) <= DAY_MS,
            Signal::Hour { .. } => history.was_active_at(time_ms),
        }
    }

    /// Counts a report against an hourly limit, and returns whether it is within that limit.
    fn count_report(&mut self, key: String, limit: usize, now_ms: u64) -> bool {
        let times = self.report_times.entry(key).or_default();
        times.retain(|time_ms| time_ms.abs_diff(now_ms) < HOUR_MS);
        let is_within_limit = times.len() < limit;
        times.extend(is_within_limit.then_some(now_ms));
        is_within_limit
    }
}
