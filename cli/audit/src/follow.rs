//! The new entries of all nodes' audit logs, turn by turn. A node that is slow or away holds up no other.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use symbolon_client::{AuditRange, Client, Code, Error};
use symbolon_wire::limits::AUDIT_PAGE_MAX;
use symbolon_wire::v1::AuditLeaf;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// One entry of one log.
#[derive(Debug, Clone)]
pub struct Entry {
    /// Whose log.
    pub node: u16,
    /// Its place there.
    pub index: u64,
    /// What it says.
    pub leaf: AuditLeaf,
}

/// Reads an entry.
///
/// # Errors
/// [`Code::AuditBroken`].
pub fn decode(node: u16, index: u64, leaf: Bytes) -> Result<AuditLeaf, Error> {
    symbolon_wire::audit::decode(leaf).map_err(|bad| {
        Error::new(Code::AuditBroken, format!("entry {index} of node {node}: {bad}"))
            .next(format!("symbolon audit verify --node {node}"))
    })
}

/// The next entry of each node.
pub type Cursor = BTreeMap<u16, u64>;

/// What one turn has found.
#[derive(Debug, Default)]
pub struct Turn {
    /// Sorted by time.
    pub entries: Vec<Entry>,
    /// Nodes that have not answered, unless they did not the last time either.
    pub failed: Vec<(u16, Error)>,
    /// Whether logs have more already.
    pub more: bool,
}

/// The entries of one node, its next one, and whether it has more.
type Read = (Vec<Entry>, u64, bool);

/// Follows logs.
#[derive(Debug)]
pub struct Follower {
    client: Client,
    /// Behind the entries that turns have returned.
    pub cursor: Cursor,
    /// How many earlier entries it reads of a log that the cursor lacks.
    back: u32,
    reading: JoinSet<(u16, Result<Read, Error>)>,
    busy: BTreeSet<u16>,
    failing: BTreeSet<u16>,
}

impl Follower {
    /// Goes on from a cursor. Of other logs, it begins with the last `back` entries.
    #[must_use]
    pub fn new(client: Client, cursor: Cursor, back: u32) -> Self {
        Self {
            client,
            cursor,
            back,
            reading: JoinSet::new(),
            busy: BTreeSet::new(),
            failing: BTreeSet::new(),
        }
    }

    /// Asks these nodes. Once one has answered, it waits for each other for `patience`; later answers belong to a later turn.
    ///
    /// # Errors
    /// That of a node, if none answers.
    pub async fn turn(&mut self, nodes: &[u16], patience: Duration) -> Result<Turn, Error> {
        for node in nodes.iter().copied().filter(|node| self.busy.insert(*node)) {
            let (client, next, back) = (self.client.clone(), self.cursor.get(&node).copied(), self.back);
            self.reading
                .spawn(async move { (node, read(&client, node, next, back).await) });
        }
        let (mut turn, mut within, mut failure) = (Turn::default(), None, None);
        while let Ok(Some(joined)) = timeout(within.unwrap_or(Duration::MAX), self.reading.join_next()).await {
            let (node, read) = joined.map_err(|aborted| Error::new(Code::Internal, aborted.to_string()))?;
            self.busy.remove(&node);
            match read {
                Ok((entries, next, more)) => {
                    turn.entries.extend(entries);
                    turn.more |= more;
                    self.cursor.insert(node, next);
                    self.failing.remove(&node);
                    within = Some(patience);
                }
                Err(error) => {
                    turn.failed
                        .extend(self.failing.insert(node).then(|| (node, error.clone())));
                    failure = Some(error);
                }
            }
        }
        turn.more |= !self.busy.is_subset(&self.failing);
        turn.entries
            .sort_by_key(|entry| (entry.leaf.local_time_ms, entry.node, entry.index));
        failure.filter(|_| within.is_none()).map_or(Ok(turn), Err)
    }
}

/// Nodes log each read by an auditor. So a log is read only if it has grown since.
async fn read(client: &Client, node: u16, next: Option<u64>, back: u32) -> Result<Read, Error> {
    let (range, size) = match next {
        None => (AuditRange::Tail { limit: back }, 0),
        Some(index) => match client.audit_size(node).await? {
            size if size == index => return Ok((Vec::new(), index, false)),
            // The node was restored from a backup.
            size if size < index => (AuditRange::Tail { limit: back }, 0),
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
