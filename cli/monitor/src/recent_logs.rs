//! Keeps the [`Activity`] of the last 15 minutes up to date from the nodes' audit logs.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use symbolon_audit::requests::REQUEST_WINDOW_MS;
use symbolon_client::{Code, Error};
use symbolon_gateway::overdue;
use tokio::time::timeout;

use crate::activity::{Activity, INTERVAL_MS, WINDOW_MS};
use crate::changes::Changes;
use crate::log_scan::{Backlog, Gap, LogCursor, LogScan};
use crate::read_only::ReadOnly;
use crate::request::LoggedRequest;
use crate::snapshot::Snapshot;

/// How long an update waits for a node to report the size of its log.
const SIZE_TIMEOUT: Duration = Duration::from_secs(2);
/// A request is final after this long. Until then, a slower node may add its entry.
const SETTLE_MS: u64 = 2 * REQUEST_WINDOW_MS;
/// The actions with which auditors and consoles watch the cluster.
pub(crate) const AUDITING_ACTIONS: [&str; 2] = ["readAudit", "readPolicy"];
/// The actions with which a console shows secrets and rotations.
pub(crate) const BROWSING_ACTIONS: [&str; 2] = ["list", "readMetadata"];

/// The result of an update.
pub(crate) struct Update {
    pub(crate) activity: Activity,
    /// The new entries about approvals and suspensions.
    pub(crate) changes: Vec<LoggedRequest>,
    /// The action and resource of each new entry that records a change of the cluster's state, or a certificate.
    pub(crate) writes: Vec<(String, String)>,
    /// Whether entries between the previous update and this one were not read.
    pub(crate) has_skipped: bool,
}

/// The read positions in all logs, and the requests that were read so far.
#[derive(Default)]
pub(crate) struct RecentLogs {
    next_index: BTreeMap<u16, u64>,
    backlog: Backlog,
    settled: Activity,
    expired_at_interval: u64,
}

impl RecentLogs {
    /// Reads the new entries of all logs, but at most the newest `entries_max` of each. Fails if no log can be read.
    pub(crate) async fn update(
        &mut self,
        cluster: &ReadOnly,
        snapshot: &Snapshot,
        entries_max: u64,
    ) -> Result<Update, Error> {
        let (now_ms, topology) = (snapshot.now_ms, &snapshot.topology);
        let since_ms = now_ms.saturating_sub(WINDOW_MS);
        let (sizes, mut unread_logs) = log_sizes(cluster, snapshot).await;
        let first_unread = |node: u16, size: u64| match self.next_index.get(&node) {
            Some(next) if *next <= size => *next,
            // The node was restored from a backup. Its older entries have been counted already.
            Some(_) => size,
            None => 0,
        };
        let cursors = sizes.iter().map(|(node, size)| {
            let start = first_unread(*node, *size).max(size.saturating_sub(entries_max));
            LogCursor::new(*node, start..*size)
        });
        let mut scan = LogScan {
            cursors: cursors.collect(),
            since_ms,
        };
        let first_unread: Vec<u64> = sizes.iter().map(|(node, size)| first_unread(*node, *size)).collect();

        let settled_before_ms = now_ms.saturating_sub(SETTLE_MS);
        let mut requests = Vec::new();
        let mut writes = Vec::new();
        let mut changes = Vec::new();
        while let Some(mut entries) = scan.next_entries(cluster, &self.backlog).await {
            entries.retain(|entry| entry.leaf.local_time_ms >= since_ms);
            for entry in &mut entries {
                let leaf = &mut entry.leaf;
                // An entry from the future would never leave the window.
                leaf.local_time_ms = leaf.local_time_ms.min(now_ms.saturating_add(SETTLE_MS));
                if leaf.allowed && (leaf.source.is_empty() || leaf.action == "issue") && leaf.action != "write" {
                    writes.push((leaf.action.clone(), leaf.resource.clone()));
                }
            }
            changes.extend(Changes::select(&entries));
            self.backlog.extend(entries);
            if let Some(horizon_ms) = scan.horizon_ms() {
                requests.extend(
                    self.backlog
                        .take_complete(topology, Some(horizon_ms), settled_before_ms),
                );
            }
        }
        requests.extend(self.backlog.take_complete(topology, None, settled_before_ms));

        let mut has_read_a_log = false;
        let mut has_skipped = self.settled.updated_ms < since_ms;
        for ((cursor, (node, size)), first_unread) in scan.cursors.into_iter().zip(sizes).zip(first_unread) {
            let is_complete = cursor.has_passed_start() || cursor.unread.end == first_unread;
            let has_progressed = cursor.unread.end < size;
            if has_progressed || is_complete {
                self.next_index.insert(node, size);
            }
            if has_progressed && !is_complete {
                has_skipped = true;
                self.settled.note_skipped(cursor.reached_ms.min(now_ms));
            }
            match cursor.gap {
                Some(Gap::Failed(error)) => unread_logs.push((node, error)),
                Some(Gap::Archived) | None => has_read_a_log = true,
            }
        }
        self.settle(requests, snapshot);
        let denial = unread_logs.iter().find(|(_, error)| error.code == Code::Denied);
        if let Some((_, error)) = denial.or(unread_logs.first()).filter(|_| !has_read_a_log) {
            return Err(error.clone());
        }
        self.settled.updated_ms = now_ms;
        // The newest requests are shown although they are not final yet.
        let mut activity = self.settled.clone();
        activity.unread_logs = unread_logs;
        add_requests(&mut activity, self.backlog.preview(topology), &snapshot.viewer);
        Ok(Update {
            activity,
            changes,
            writes,
            has_skipped,
        })
    }

    /// Adds final requests to the activity.
    fn settle(&mut self, mut requests: Vec<LoggedRequest>, snapshot: &Snapshot) {
        requests.sort_by_key(|request| request.time_ms);
        add_requests(&mut self.settled, requests, &snapshot.viewer);
        let interval = snapshot.now_ms / INTERVAL_MS;
        if std::mem::replace(&mut self.expired_at_interval, interval) != interval {
            self.settled.expire(snapshot.now_ms);
        }
    }
}

/// Adds requests to `activity`. It leaves out the requests of consoles, which would otherwise mostly show each other.
fn add_requests(activity: &mut Activity, requests: Vec<LoggedRequest>, viewer: &str) {
    for request in requests {
        let action = request.action.as_str();
        let is_own = request.principal == viewer;
        let is_watching = AUDITING_ACTIONS.contains(&action) && (is_own || request.is_allowed)
            || BROWSING_ACTIONS.contains(&action) && is_own
            || action == "readMetadata" && request.resource == overdue::PATH;
        if action == "readAudit" && request.is_allowed {
            activity.note_auditor(&request.principal, request.time_ms);
        }
        if !is_watching || request.alerts().next().is_some() {
            activity.add(request);
        }
    }
}

/// Asks each node for the size of its log. Returns the sizes, and the errors of the other nodes. It does not wait again
/// for nodes that failed to report their status.
pub(crate) async fn log_sizes(cluster: &ReadOnly, snapshot: &Snapshot) -> (Vec<(u16, u64)>, Vec<(u16, Error)>) {
    let size_of = |node: u16| async move {
        if let Some((_, Err(error))) = snapshot.answers().iter().find(|(other, _)| *other == node) {
            return (node, Err(error.clone()));
        }
        let no_answer = |_| Err(Error::new(Code::Timeout, "no answer in time"));
        let size = timeout(SIZE_TIMEOUT, cluster.audit_size(node)).await;
        (node, size.unwrap_or_else(no_answer))
    };
    let (mut sizes, mut errors) = (Vec::new(), Vec::new());
    for (node, size) in join_all(snapshot.topology.nodes.iter().map(|node| size_of(node.index))).await {
        match size {
            Ok(size) => sizes.push((node, size)),
            Err(error) => errors.push((node, error)),
        }
    }
    (sizes, errors)
}
