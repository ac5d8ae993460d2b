//! Polls the audit logs of all nodes for new entries. A slow or unreachable node does not delay the others.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use symbolon_client::{AuditRange, Client, Code, Error};
use symbolon_wire::limits::AUDIT_PAGE_MAX;
use symbolon_wire::v1::AuditLeaf;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// One entry of a node's audit log.
#[derive(Debug, Clone)]
pub struct Entry {
    /// The node whose log has the entry.
    pub node: u16,
    /// The index of the entry in the audit log of the node that wrote it.
    pub index: u64,
    /// The content of the entry. It is large, and sorting and grouping move entries many times.
    pub leaf: Box<AuditLeaf>,
}

/// Decodes an audit entry.
///
/// # Errors
/// Returns [`Code::AuditBroken`] if the entry is malformed.
pub fn decode(node: u16, index: u64, leaf: Bytes) -> Result<Box<AuditLeaf>, Error> {
    symbolon_wire::audit::decode(leaf).map(Box::new).map_err(|error| {
        Error::new(Code::AuditBroken, format!("entry {index} of node {node}: {error}"))
            .next(format!("symbolon audit verify --node {node}"))
    })
}

/// The index of the next entry to read in each node's audit log, by node.
pub type Cursor = BTreeMap<u16, u64>;

/// The result of polling the logs once.
#[derive(Debug, Default)]
pub struct PollResult {
    /// The new entries, sorted by time.
    pub entries: Vec<Entry>,
    /// The nodes that have started to fail in this poll, each with its error.
    pub failed: Vec<(u16, Error)>,
    /// Whether more entries may already be waiting.
    pub has_more: bool,
}

/// One page of a node's audit log: the entries that were read, the index of the next entry, and whether the log has
/// more.
type NodePage = (Vec<Entry>, u64, bool);

/// A reader that follows the audit logs of several nodes.
#[derive(Debug)]
pub struct Follower {
    client: Client,
    /// The position in each node's audit log, just after the entries that have been returned so far.
    pub cursor: Cursor,
    /// The number of existing entries to read from a node's audit log when no read position is known for that node.
    backlog: u32,
    pending_reads: JoinSet<(u16, Result<NodePage, Error>)>,
    busy_nodes: BTreeSet<u16>,
    failing_nodes: BTreeSet<u16>,
}

impl Follower {
    /// Creates a reader that follows the nodes' audit logs from the positions in `cursor`. In a log for which `cursor`
    /// has no position, it starts with the last `backlog` entries.
    #[must_use]
    pub fn new(client: Client, cursor: Cursor, backlog: u32) -> Self {
        Self {
            client,
            cursor,
            backlog,
            pending_reads: JoinSet::new(),
            busy_nodes: BTreeSet::new(),
            failing_nodes: BTreeSet::new(),
        }
    }

    /// Polls `nodes` once for new audit log entries. After the first response, it waits up to `slow_node_timeout` for
    /// each further one. Later responses are returned by a later poll.
    ///
    /// # Errors
    /// Returns the error of one node if no node responds.
    pub async fn poll(&mut self, nodes: &[u16], slow_node_timeout: Duration) -> Result<PollResult, Error> {
        for node in nodes.iter().copied().filter(|node| self.busy_nodes.insert(*node)) {
            let client = self.client.clone();
            let next = self.cursor.get(&node).copied();
            let backlog = self.backlog;
            self.pending_reads
                .spawn(async move { (node, read_new_entries(&client, node, next, backlog).await) });
        }
        let mut result = PollResult::default();
        let mut wait_limit = None;
        let mut failure = None;
        while let Ok(Some(joined)) = timeout(wait_limit.unwrap_or(Duration::MAX), self.pending_reads.join_next()).await
        {
            let (node, page) = joined.map_err(|error| Error::new(Code::Internal, error.to_string()))?;
            self.busy_nodes.remove(&node);
            match page {
                Ok((entries, next, has_more)) => {
                    result.entries.extend(entries);
                    result.has_more |= has_more;
                    self.cursor.insert(node, next);
                    self.failing_nodes.remove(&node);
                    wait_limit = Some(slow_node_timeout);
                }
                Err(error) => {
                    result
                        .failed
                        .extend(self.failing_nodes.insert(node).then(|| (node, error.clone())));
                    failure = Some(error);
                }
            }
        }
        result.has_more |= !self.busy_nodes.is_subset(&self.failing_nodes);
        result
            .entries
            .sort_by_key(|entry| (entry.leaf.local_time_ms, entry.node, entry.index));
        failure.filter(|_| wait_limit.is_none()).map_or(Ok(result), Err)
    }
}

/// Reads a page of new entries from one node's audit log. It reads only if that log has grown, because each read by an
/// auditor adds an entry of its own.
async fn read_new_entries(client: &Client, node: u16, next: Option<u64>, backlog: u32) -> Result<NodePage, Error> {
    let (range, size) = match next {
        None => (AuditRange::Tail { limit: backlog }, 0),
        Some(index) => match client.audit_size(node).await? {
            size if size == index => return Ok((Vec::new(), index, false)),
            // The node was restored from a backup.
            size if size < index => (AuditRange::Tail { limit: backlog }, 0),
            size => (
                AuditRange::From {
                    index,
                    limit: AUDIT_PAGE_MAX,
                },
                size,
            ),
        },
    };
    let page = client.audit(node, range).await?;
    let first = page.from.saturating_add(page.archived.len() as u64);
    let end = first.saturating_add(page.leaves.len() as u64);
    let mut entries = Vec::with_capacity(page.leaves.len());
    for (index, leaf) in (first..end).zip(page.leaves) {
        let leaf = decode(node, index, leaf)?;
        entries.push(Entry { node, index, leaf });
    }
    Ok((entries, end, next < Some(end) && end < size))
}
