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
    /// The position of the entry in that log.
    pub index: u64,
    /// The content of the entry.
    pub leaf: AuditLeaf,
}

/// Decodes an audit entry.
///
/// # Errors
/// Returns [`Code::AuditBroken`] if the entry is malformed.
pub fn decode(node: u16, index: u64, leaf: Bytes) -> Result<AuditLeaf, Error> {
    symbolon_wire::audit::decode(leaf).map_err(|error| {
        Error::new(Code::AuditBroken, format!("entry {index} of node {node}: {error}"))
            .next(format!("symbolon audit verify --node {node}"))
    })
}

/// The index of the next entry to read, for each node.
pub type Cursor = BTreeMap<u16, u64>;

/// The result of polling the logs once.
#[derive(Debug, Default)]
pub struct Turn {
    /// The new entries, sorted by time.
    pub entries: Vec<Entry>,
    /// The nodes that have started to fail in this poll, each with its error.
    pub failed: Vec<(u16, Error)>,
    /// Whether more entries may already be waiting.
    pub more: bool,
}

/// The entries read from one node, the index of its next entry, and whether it has more.
type NodePage = (Vec<Entry>, u64, bool);

/// A reader that follows the audit logs of several nodes.
#[derive(Debug)]
pub struct Follower {
    client: Client,
    /// The position in each log after the entries returned so far.
    pub cursor: Cursor,
    /// The number of earlier entries to read from a log that the cursor does not cover.
    backlog: u32,
    pending_reads: JoinSet<(u16, Result<NodePage, Error>)>,
    busy_nodes: BTreeSet<u16>,
    failing_nodes: BTreeSet<u16>,
}

impl Follower {
    /// Creates a follower that continues from `cursor`. In other logs, it starts with the last `backlog` entries.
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

    /// Polls these nodes once. After the first response, it waits up to `patience` for each further one. Later
    /// responses belong to a later poll.
    ///
    /// # Errors
    /// Returns the error of one node if no node responds.
    pub async fn turn(&mut self, nodes: &[u16], patience: Duration) -> Result<Turn, Error> {
        for node in nodes.iter().copied().filter(|node| self.busy_nodes.insert(*node)) {
            let client = self.client.clone();
            let next = self.cursor.get(&node).copied();
            let backlog = self.backlog;
            self.pending_reads
                .spawn(async move { (node, read(&client, node, next, backlog).await) });
        }
        let mut turn = Turn::default();
        let mut wait_limit = None;
        let mut failure = None;
        while let Ok(Some(joined)) = timeout(wait_limit.unwrap_or(Duration::MAX), self.pending_reads.join_next()).await
        {
            let (node, read) = joined.map_err(|aborted| Error::new(Code::Internal, aborted.to_string()))?;
            self.busy_nodes.remove(&node);
            match read {
                Ok((entries, next, more)) => {
                    turn.entries.extend(entries);
                    turn.more |= more;
                    self.cursor.insert(node, next);
                    self.failing_nodes.remove(&node);
                    wait_limit = Some(patience);
                }
                Err(error) => {
                    turn.failed
                        .extend(self.failing_nodes.insert(node).then(|| (node, error.clone())));
                    failure = Some(error);
                }
            }
        }
        turn.more |= !self.busy_nodes.is_subset(&self.failing_nodes);
        turn.entries
            .sort_by_key(|entry| (entry.leaf.local_time_ms, entry.node, entry.index));
        failure.filter(|_| wait_limit.is_none()).map_or(Ok(turn), Err)
    }
}

/// Reads a page of one node's log, but only if the log has grown, because nodes log each read by an auditor.
async fn read(client: &Client, node: u16, next: Option<u64>, backlog: u32) -> Result<NodePage, Error> {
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
