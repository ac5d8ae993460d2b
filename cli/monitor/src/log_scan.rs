//! Reads the audit logs of several nodes from the newest entry backwards, and combines their entries into requests.
//! Memory use does not depend on the length of the logs.

use std::collections::HashMap;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use symbolon_audit::follow::{Entry, decode};
use symbolon_audit::requests::{group_by_request, is_replayed, window_ms};
use symbolon_audit::scan::CLOCK_SKEW_MAX_MS;
use symbolon_client::{AuditRange, Code, Error};
use symbolon_wire::limits::AUDIT_PAGE_MAX;
use tokio::time::timeout;

use crate::nodes::Topology;
use crate::read_only::ReadOnly;
use crate::request::LoggedRequest;

/// The size of the first page. Many searches end within it, and so do most updates of the live view.
const FIRST_PAGE_ENTRIES: u64 = 250;
/// The time limit for one page. Without it, a node that sends one entry per reply would stall the other logs too.
const PAGE_TIMEOUT: Duration = Duration::from_secs(10);
/// With more ungrouped entries than this, a scan reads only the log that holds up the others.
const BACKLOG_SMALL: usize = 4_000;
/// With more ungrouped entries than this, they are grouped although some requests may be incomplete. Otherwise a node
/// that gives all its entries the same time would exhaust the memory.
const BACKLOG_MAX: usize = 30_000;

/// Why a scan did not read a node's log back to the start of its time range.
#[derive(Debug, Clone)]
pub enum Gap {
    /// The node denied access, did not answer, or sent invalid entries.
    Failed(Error),
    /// The older entries are in an archive that the node no longer has.
    Archived,
}

/// The part of one node's log that a scan has yet to read.
#[derive(Debug)]
pub(crate) struct LogCursor {
    pub(crate) node: u16,
    /// The indices of the unread entries. The scan lowers the end.
    pub(crate) unread: Range<u64>,
    /// The time of the oldest entry that was read.
    pub(crate) reached_ms: u64,
    pub(crate) gap: Option<Gap>,
    /// Whether the scan has reached the start of its time range.
    has_passed_start: bool,
    page_entries: u64,
}

impl LogCursor {
    pub(crate) fn new(node: u16, unread: Range<u64>) -> Self {
        Self {
            node,
            unread,
            reached_ms: u64::MAX,
            gap: None,
            has_passed_start: false,
            page_entries: FIRST_PAGE_ENTRIES,
        }
    }

    /// Returns a cursor for a log that cannot be read.
    pub(crate) fn failed(node: u16, error: Error) -> Self {
        Self {
            gap: Some(Gap::Failed(error)),
            ..Self::new(node, 0..0)
        }
    }

    pub(crate) fn has_passed_start(&self) -> bool {
        self.has_passed_start
    }

    fn is_finished(&self) -> bool {
        self.unread.is_empty() || self.has_passed_start || self.gap.is_some()
    }

    /// Reads the newest unread page. After a failure, it records the gap and returns nothing.
    async fn read_page(&mut self, cluster: &ReadOnly, since_ms: u64) -> Vec<Entry> {
        let start = self.unread.end.saturating_sub(self.page_entries).max(self.unread.start);
        let reading = timeout(PAGE_TIMEOUT, read_range(cluster, self.node, start..self.unread.end));
        let too_slow = |_| {
            Err(Error::new(
                Code::Timeout,
                format!("node {} sends its audit log too slowly", self.node),
            ))
        };
        let entries = match reading.await.unwrap_or_else(too_slow) {
            Ok(entries) => entries,
            Err(error) => {
                self.gap = Some(Gap::Failed(error));
                return Vec::new();
            }
        };
        let is_whole = entries.len() as u64 == self.unread.end - start;
        if let Some(Entry { leaf, .. }) = entries.first() {
            self.reached_ms = self.reached_ms.min(leaf.local_time_ms);
            let time_ms = leaf.local_time_ms.max(leaf.log_time_ms);
            // A node logs its unsealing before the older changes on which it then catches up.
            let may_follow_unsealing = is_whole && start > self.unread.start && is_replayed(leaf);
            self.has_passed_start = time_ms.saturating_add(CLOCK_SKEW_MAX_MS) < since_ms && !may_follow_unsealing;
        }
        if !is_whole && !self.has_passed_start {
            self.gap = Some(Gap::Archived);
        }
        self.unread.end = start;
        self.page_entries = AUDIT_PAGE_MAX.into();
        entries
    }
}

/// Reads the entries of one node's log at these indices, except those that the node has archived elsewhere.
async fn read_range(cluster: &ReadOnly, node: u16, mut indices: Range<u64>) -> Result<Vec<Entry>, Error> {
    let mut entries = Vec::new();
    while !indices.is_empty() {
        let range = AuditRange::From {
            index: indices.start,
            limit: u32::try_from(indices.end - indices.start).unwrap_or(AUDIT_PAGE_MAX),
        };
        let page = cluster.audit(node, range).await?;
        if page.leaves.is_empty() && page.archived.is_empty() {
            let message = format!("node {node} does not return entry {} of its audit log", indices.start);
            return Err(Error::new(Code::AuditBroken, message));
        }
        indices.start += page.archived.len() as u64;
        for leaf in page.leaves {
            // Copy the entry, because a slice would keep the whole page in memory.
            let leaf = decode(node, indices.start, Bytes::copy_from_slice(&leaf))?;
            let index = indices.start;
            entries.push(Entry { node, index, leaf });
            indices.start += 1;
        }
    }
    Ok(entries)
}

/// A backward scan of several logs.
#[derive(Debug)]
pub(crate) struct LogScan {
    pub(crate) cursors: Vec<LogCursor>,
    /// The start of the time range. The scan may also return somewhat older entries.
    pub(crate) since_ms: u64,
}

impl LogScan {
    /// Reads the next page of each log, or returns `None` if all are finished. `backlog` holds the entries that wait
    /// for the rest of their requests.
    pub(crate) async fn next_entries(&mut self, cluster: &ReadOnly, backlog: &Backlog) -> Option<Vec<Entry>> {
        let horizon_ms = self.horizon_ms()?;
        let is_due = |cursor: &&mut LogCursor| {
            !cursor.is_finished() && (cursor.reached_ms == horizon_ms || backlog.entries.len() < BACKLOG_SMALL)
        };
        let since_ms = self.since_ms;
        let pages = self.cursors.iter_mut().filter(is_due);
        let pages = join_all(pages.map(|cursor| cursor.read_page(cluster, since_ms))).await;
        Some(pages.into_iter().flatten().collect())
    }

    /// Returns the time after which all logs have been read, or `None` if they are finished.
    pub(crate) fn horizon_ms(&self) -> Option<u64> {
        let unfinished = self.cursors.iter().filter(|cursor| !cursor.is_finished());
        unfinished.map(|cursor| cursor.reached_ms).max()
    }
}

/// The entries whose requests may still be incomplete, because other logs have not been read as far.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    entries: Vec<Entry>,
    /// The number of entries that remained after the last grouping.
    remaining_count: usize,
}

impl Backlog {
    pub(crate) fn extend(&mut self, entries: impl IntoIterator<Item = Entry>) {
        self.entries.extend(entries);
    }

    /// Removes and returns the requests that are complete, oldest first. All logs have been read from `after_ms` on, or
    /// entirely if that is `None`. Requests after `before_ms` are kept, because nodes may still add entries to them.
    pub(crate) fn take_complete(
        &mut self,
        topology: &Topology,
        after_ms: Option<u64>,
        before_ms: u64,
    ) -> Vec<LoggedRequest> {
        let is_full = self.entries.len() > BACKLOG_MAX;
        // In a dense log, most entries remain. Grouping them again after every page would take quadratic time.
        let has_grown_little = (BACKLOG_SMALL..2 * self.remaining_count).contains(&self.entries.len());
        if after_ms.is_some() && has_grown_little && !is_full {
            return Vec::new();
        }
        let mut entries = std::mem::take(&mut self.entries);
        // The result must not depend on the order in which the pages have arrived.
        entries.sort_by_key(|entry| (entry.node, entry.index));
        // Grouping copies a lookup's fields into an entry of its change, which would itself pass for a lookup next time.
        let changes = entries.iter().filter(|entry| entry.leaf.source.is_empty());
        let original_fields = |entry: &Entry| (entry.leaf.purpose.clone(), entry.leaf.policies.len());
        let mut originals: HashMap<_, _> = changes
            .map(|entry| ((entry.node, entry.index), original_fields(entry)))
            .collect();
        let restore = |mut entry: Entry| {
            if let Some((purpose, policy_count)) = originals.remove(&(entry.node, entry.index)) {
                entry.leaf.source.clear();
                entry.leaf.purpose = purpose;
                entry.leaf.policies.truncate(policy_count);
            }
            entry
        };

        let node_count = topology.nodes.len();
        let (mut complete, mut incomplete) = (Vec::new(), Vec::new());
        // Older requests wait for a newer one that may still grow, so that callers get all of them in order.
        let mut is_waiting = false;
        for request in group_by_request(entries, node_count, topology.threshold)
            .into_iter()
            .rev()
        {
            let times = || request.iter().map(|entry| entry.leaf.local_time_ms);
            let earliest_complete_ms =
                after_ms.map_or(0, |after_ms| after_ms.saturating_add(window_ms(&request, node_count)));
            is_waiting |= times().any(|time_ms| time_ms < earliest_complete_ms);
            match is_full || !is_waiting && times().all(|time_ms| time_ms <= before_ms) {
                true => complete.extend(LoggedRequest::from_entries(&request)),
                false => incomplete.extend(request),
            }
        }
        self.entries = incomplete.into_iter().map(restore).collect();
        self.remaining_count = self.entries.len();
        complete.reverse();
        complete
    }

    /// Returns the requests as far as they are known, oldest first, and keeps their entries.
    pub(crate) fn preview(&self, topology: &Topology) -> Vec<LoggedRequest> {
        let requests = group_by_request(self.entries.clone(), topology.nodes.len(), topology.threshold);
        let requests = requests
            .iter()
            .filter_map(|request| LoggedRequest::from_entries(request));
        requests.collect()
    }
}

#[cfg(test)]
mod tests {
    use symbolon_wire::v1::AuditLeaf;

    use super::*;
    use crate::test_data::topology;

    fn read_at(node: u16, time_ms: u64) -> Entry {
        let leaf = AuditLeaf {
            action: "read".into(),
            source: "10.0.0.9".into(),
            allowed: true,
            local_time_ms: time_ms,
            request_hash: format!("{node} {time_ms}").into(),
            ..AuditLeaf::default()
        };
        Entry {
            node,
            index: 0,
            leaf: Box::new(leaf),
        }
    }

    #[test]
    fn a_request_whose_entries_arrive_in_different_pages_counts_once() {
        let mut backlog = Backlog::default();
        backlog.extend([read_at(1, 10_001), read_at(1, 20_000), read_at(2, 20_001)]);
        let first = backlog.take_complete(&topology(), Some(10_001), u64::MAX);
        backlog.extend([read_at(2, 10_000)]);
        let second = backlog.take_complete(&topology(), None, u64::MAX);
        let nodes = |requests: Vec<LoggedRequest>| requests.iter().map(LoggedRequest::nodes).collect::<Vec<_>>();
        assert_eq!((nodes(first), nodes(second)), (vec![vec![1, 2]], vec![vec![1, 2]]));
    }

    #[test]
    fn a_write_stays_one_request_with_its_early_lookup_and_a_late_node() {
        let entry = |node, time_ms, source: &str, state_index| {
            let mut entry = read_at(node, time_ms);
            entry.index = time_ms;
            (entry.leaf.action, entry.leaf.source) = ("write".into(), source.into());
            entry.leaf.state_index = state_index;
            entry
        };
        let mut backlog = Backlog::default();
        let mut requests = Vec::new();
        for (page, horizon_ms) in [
            (entry(3, 30_000, "", 7), Some(25_000)),
            (entry(1, 20_000, "", 7), Some(19_000)),
            (entry(2, 20_001, "", 7), Some(15_000)),
            (entry(2, 10_000, "10.0.0.9", 6), Some(9_999)),
            (read_at(1, 5_000), None),
        ] {
            backlog.extend([page]);
            requests.extend(backlog.take_complete(&topology(), horizon_ms, u64::MAX));
        }
        let summary = |request: &LoggedRequest| (request.action.clone(), request.entries.len());
        let summaries: Vec<_> = requests.iter().map(summary).collect();
        assert_eq!(summaries, [("read".to_owned(), 1), ("write".to_owned(), 4)]);
    }

    #[test]
    fn entries_that_all_have_the_same_time_do_not_pile_up() {
        let mut backlog = Backlog::default();
        let with_own_path = |number: usize| {
            let mut entry = read_at(1, 5);
            entry.leaf.action = "list".into();
            entry.leaf.resource = number.to_string();
            entry
        };
        backlog.extend((0..=BACKLOG_MAX).map(with_own_path));
        assert_eq!(
            backlog.take_complete(&topology(), Some(5), u64::MAX).len(),
            BACKLOG_MAX + 1
        );
    }
}
