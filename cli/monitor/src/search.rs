//! Searches whole audit logs from the newest entry backwards, and reports the results as they arrive.

use std::collections::HashMap;
use std::sync::Arc;

use futures::future::join_all;
use symbolon_audit::gap::describe_loss;
use symbolon_audit::scan::{CLOCK_SKEW_MAX_MS, is_log_time_ahead};
use symbolon_client::{AuditRange, Error};

pub use symbolon_audit::filter::{Filter, action_names};

pub use crate::log_scan::Gap;
use crate::log_scan::{Backlog, LogCursor, LogScan};
use crate::nodes::contradicted_log_warning;
use crate::read_only::ReadOnly;
use crate::recent_logs::log_sizes;
use crate::request::LoggedRequest;
use crate::snapshot::Snapshot;

/// The maximum number of groups for one principal. Its further requests are counted together, so that a principal with
/// ever-changing purposes does not displace the others.
const GROUPS_PER_PRINCIPAL_MAX: usize = 50;
/// The maximum number of groups in one result.
const GROUPS_MAX: usize = 5_000;

/// What to search for.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Query {
    /// The conditions that requests must meet.
    pub filter: Filter,
    /// The start of the time range, in Unix milliseconds.
    pub since_ms: Option<u64>,
    /// The end of the time range, in Unix milliseconds.
    pub until_ms: Option<u64>,
    /// The only node whose log is searched.
    pub node: Option<u16>,
    /// The maximum number of requests to find.
    pub limit: usize,
    /// Whether to count similar requests instead of returning each.
    pub is_grouped: bool,
}

/// Requests with the same principal, action, resource, purpose and decision.
#[derive(Debug, Clone)]
pub struct Group {
    /// The newest request.
    pub last: Arc<LoggedRequest>,
    /// The time of the oldest request, in Unix milliseconds.
    pub first_ms: u64,
    /// The number of requests.
    pub count: u64,
    /// Whether this group holds all further requests with this principal and decision, whatever their action, resource
    /// and purpose.
    pub is_remainder: bool,
}

/// What a search has found so far.
#[derive(Debug, Clone, Default)]
pub struct Results {
    /// The matching requests, newest first. It is empty if they are grouped.
    pub requests: Vec<Arc<LoggedRequest>>,
    /// The groups of matching requests, in the order of their newest requests.
    pub groups: Vec<Group>,
    /// Whether there are earlier matches beyond the limit.
    pub has_more: bool,
    /// The number of audit entries that were read.
    pub entries_read: u64,
    /// The logs that were not searched completely, by node.
    pub gaps: Vec<(u16, Gap)>,
    /// Describes the entries of the time range that nodes have lost, and the logs that may have changes which the cluster
    /// has lost.
    pub losses: Vec<String>,
    /// The nodes that were replaced, and whose logs are therefore no longer in the cluster.
    pub replaced_nodes: Vec<u16>,
    /// The reason why no log could be searched.
    pub error: Option<Error>,
    /// Whether the search has finished.
    pub is_finished: bool,
}

/// The principal and decision of a group, and its action, resource and purpose unless it is a remainder.
type GroupKey = (String, String, Option<[String; 3]>);

/// A search in progress.
#[derive(Debug)]
pub struct Search {
    cluster: ReadOnly,
    snapshot: Snapshot,
    query: Query,
    scan: LogScan,
    backlog: Backlog,
    results: Results,
    match_count: usize,
    group_positions: HashMap<GroupKey, usize>,
    group_counts: HashMap<String, usize>,
}

impl Search {
    /// Finds the end of the time range in each log.
    pub async fn start(cluster: ReadOnly, snapshot: Snapshot, query: Query) -> Self {
        let is_selected = |node: u16| query.node.is_none_or(|selected| selected == node);
        let (sizes, errors) = log_sizes(&cluster, &snapshot).await;
        let sizes = sizes.into_iter().filter(|(node, _)| is_selected(*node));
        let mut cursors = join_all(sizes.map(|(node, size)| open_log(&cluster, node, size, query.until_ms))).await;
        for (node, error) in errors.into_iter().filter(|(node, _)| is_selected(*node)) {
            cursors.push(LogCursor::failed(node, error));
        }
        let mut results = Results::default();
        for cursor in cursors.iter_mut().filter(|cursor| cursor.gap.is_none()) {
            match describe_losses(&cluster, &snapshot, cursor.node, &query).await {
                Ok(losses) => results.losses.extend(losses),
                Err(error) => cursor.gap = Some(Gap::Failed(error)),
            }
        }
        match cluster.replaced_nodes() {
            Ok(nodes) => results.replaced_nodes = nodes.into_iter().filter(|node| is_selected(*node)).collect(),
            Err(error) => results.error = Some(error),
        }
        Self {
            scan: LogScan {
                cursors,
                since_ms: query.since_ms.unwrap_or(0),
            },
            cluster,
            snapshot,
            query,
            backlog: Backlog::default(),
            results,
            match_count: 0,
            group_positions: HashMap::new(),
            group_counts: HashMap::new(),
        }
    }

    /// Returns what the search has found so far.
    pub fn results(&self) -> &Results {
        &self.results
    }

    /// Reads the next page of each log.
    pub async fn advance(&mut self) {
        let entries = self.scan.next_entries(&self.cluster, &self.backlog).await;
        let mut entries = entries.unwrap_or_default();
        self.results.entries_read += entries.len() as u64;

        entries
            .retain(|entry| entry.leaf.local_time_ms >= self.scan.since_ms && self.query.filter.matches(&entry.leaf));
        self.backlog.extend(entries);

        let horizon_ms = self.scan.horizon_ms();
        let complete = self
            .backlog
            .take_complete(&self.snapshot.topology, horizon_ms, u64::MAX);
        // A request that began in time keeps its later entries, so that consecutive pages of results do not split it.
        let until_ms = self.query.until_ms.unwrap_or(u64::MAX);
        for request in complete
            .into_iter()
            .rev()
            .filter(|request| request.earliest_ms <= until_ms)
        {
            self.add(Arc::new(request));
        }
        if horizon_ms.is_none() || self.results.has_more {
            self.finish();
        }
    }

    fn add(&mut self, request: Arc<LoggedRequest>) {
        self.results.has_more |= self.match_count == self.query.limit || self.results.groups.len() == GROUPS_MAX;
        if self.results.has_more {
            return;
        }
        self.match_count += 1;
        match self.query.is_grouped {
            true => self.add_to_group(request),
            false => self.results.requests.push(request),
        }
    }

    fn add_to_group(&mut self, request: Arc<LoggedRequest>) {
        let details = [&request.action, &request.resource, &request.purpose].map(String::clone);
        let mut key = (request.principal.clone(), request.decision.clone(), Some(details));
        if !self.group_positions.contains_key(&key) {
            let group_count = self.group_counts.entry(request.principal.clone()).or_default();
            *group_count += 1;
            key.2.take_if(|_| *group_count > GROUPS_PER_PRINCIPAL_MAX);
        }
        let groups = &mut self.results.groups;
        let is_remainder = key.2.is_none();
        let position = *self.group_positions.entry(key).or_insert(groups.len());
        match groups.get_mut(position) {
            Some(group) => {
                group.count += 1;
                group.first_ms = group.first_ms.min(request.time_ms);
            }
            None => groups.push(Group {
                first_ms: request.time_ms,
                last: request,
                count: 1,
                is_remainder,
            }),
        }
    }

    fn finish(&mut self) {
        let results = &mut self.results;
        results.is_finished = true;
        for cursor in &self.scan.cursors {
            results.gaps.extend(cursor.gap.clone().map(|gap| (cursor.node, gap)));
        }
        if results.entries_read == 0
            && results.gaps.len() == self.scan.cursors.len()
            && let Some((_, Gap::Failed(error))) = results.gaps.first()
        {
            results.error = Some(error.clone());
        }
    }
}

/// Returns the [`Results::losses`] of one node's log.
async fn describe_losses(
    cluster: &ReadOnly,
    snapshot: &Snapshot,
    node: u16,
    query: &Query,
) -> Result<Vec<String>, Error> {
    let answer = snapshot.answers().iter().find(|(other, _)| *other == node);
    let mut losses: Vec<String> = answer.and_then(contradicted_log_warning).into_iter().collect();
    // Each read by an auditor adds an entry, so this asks only a node that has a gap.
    let status = answer.and_then(|(_, status)| status.as_ref().ok());
    if status.is_some_and(|status| status.audit_gaps > 0 || status.unrecorded_gap.is_some()) {
        let mut gaps = cluster.audit(node, AuditRange::Tail { limit: 1 }).await?.gaps;
        gaps.retain(|gap| gap.overlaps(query.since_ms.unwrap_or(0), query.until_ms.unwrap_or(u64::MAX)));
        losses.extend(gaps.iter().map(describe_loss));
    }
    Ok(losses)
}

/// Returns a cursor for the entries of a log that were written up to `until_ms`.
async fn open_log(cluster: &ReadOnly, node: u16, size: u64, until_ms: Option<u64>) -> LogCursor {
    let Some(until_ms) = until_ms else {
        return LogCursor::new(node, 0..size);
    };
    let after_ms = until_ms.saturating_add(CLOCK_SKEW_MAX_MS);
    let find_end = async {
        match is_log_time_ahead(&cluster.audit(node, AuditRange::Tail { limit: 1 }).await?)? {
            true => Ok(size),
            false => cluster.index_at_log_time(node, size, after_ms).await,
        }
    };
    match find_end.await {
        Ok(end) => LogCursor::new(node, 0..end),
        Err(error) => LogCursor::failed(node, error),
    }
}
