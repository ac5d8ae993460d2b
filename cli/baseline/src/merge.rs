//! Reads the logs of all nodes in the order of their entries' times. The rules judge an entry by what came before it,
//! so no log may run days ahead of the others.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::{Duration, Instant};

use symbolon_audit::follow::{Cursor, Entry, Follower, PollResult};
use symbolon_audit::position::Start;
use symbolon_client::{Client, Code, Error};

use crate::catch_up::CatchUp;

/// How long a poll waits for further nodes after the first has answered.
const SLOW_NODE_TIMEOUT: Duration = Duration::from_millis(150);
/// How long a poll waits for the first answer.
const FIRST_ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// A reader of all logs that returns their entries by time.
#[derive(Debug)]
pub(crate) struct MergedLogs {
    client: Client,
    follower: Follower,
    /// The entries that were fetched, and are ahead of another log.
    buffers: BTreeMap<u16, VecDeque<Entry>>,
    catch_up: CatchUp,
    failing_nodes: BTreeSet<u16>,
    /// The positions up to which all entries have been returned.
    pub(crate) cursor: Cursor,
}

impl MergedLogs {
    pub(crate) fn new(client: Client, cursor: Cursor, start: Start) -> Self {
        Self {
            follower: Follower::new(client.clone(), cursor.clone(), start),
            catch_up: CatchUp::new(&client.roster().indices()),
            client,
            buffers: BTreeMap::new(),
            failing_nodes: BTreeSet::new(),
            cursor,
        }
    }

    /// Returns the time up to which the logs have been read, or `None` once they have been read to their ends.
    pub(crate) fn catching_up_ms(&self) -> Option<u64> {
        self.catch_up.reached_ms(self.tolerated_failures())
    }

    /// Returns the number of logs beyond the t that are needed.
    fn tolerated_failures(&self) -> usize {
        let roster = self.client.roster();
        roster.indices().len().saturating_sub(roster.threshold.into())
    }

    /// Returns the next entries. Fails if access is denied, or if fewer than t logs can be read.
    pub(crate) async fn poll(&mut self) -> Result<PollResult, Error> {
        let mut nodes = self.client.roster().indices();
        self.catch_up.finish(|node| !nodes.contains(&node));
        self.failing_nodes.retain(|node| nodes.contains(node));
        let tolerated_failures = self.tolerated_failures();
        nodes.retain(|node| self.buffers.get(node).is_none_or(VecDeque::is_empty));

        let start = Instant::now();
        let mut batch = match self
            .follower
            .poll_within(&nodes, FIRST_ANSWER_TIMEOUT, SLOW_NODE_TIMEOUT)
            .await
        {
            Ok(batch) => batch,
            Err(error) if nodes.len() > tolerated_failures => return Err(error),
            // Not even a denial is final if it comes from so few nodes.
            Err(error) => PollResult {
                failed: nodes.iter().map(|node| (*node, error.clone())).collect(),
                ..PollResult::default()
            },
        };
        batch.failed.retain(|(node, _)| self.failing_nodes.insert(*node));
        for (node, _) in &batch.answered {
            self.failing_nodes.remove(node);
        }
        self.catch_up.finish(|node| batch.answered.contains(&(node, false)));
        for entry in std::mem::take(&mut batch.entries) {
            self.catch_up.advance(entry.node, entry.leaf.local_time_ms);
            self.buffers.entry(entry.node).or_default().push_back(entry);
        }
        if self.failing_nodes.len() > tolerated_failures {
            let message = format!("the audit logs of nodes {:?} cannot be read", self.failing_nodes);
            return Err(Error::new(Code::Timeout, message).next("symbolon status"));
        }
        self.catch_up.finish(|node| self.failing_nodes.contains(&node));
        self.catch_up.drop_laggard(start.elapsed(), tolerated_failures);
        batch.entries = self.take_until(self.catch_up.horizon_ms().unwrap_or(u64::MAX));
        Ok(batch)
    }

    fn take_until(&mut self, horizon_ms: u64) -> Vec<Entry> {
        let mut entries = Vec::new();
        for (node, position) in &self.follower.cursor {
            let buffer = self.buffers.entry(*node).or_default();
            entries.extend(take_prefix(buffer, horizon_ms));
            // A returned entry must not be read again after a restart, because an old request would then follow the
            // operators' response to it.
            let next_entry = buffer.front();
            let position = next_entry.map_or_else(|| position.clone(), |entry| position.back_to(entry));
            self.cursor.insert(*node, position);
        }
        entries.sort_by_key(|entry| (entry.leaf.local_time_ms, entry.node, entry.index));
        entries
    }
}

/// Removes the entries of one log that come before its first entry after `horizon_ms`. Concurrent requests are not
/// logged in the order of their times, and a position can only describe a prefix of the log.
fn take_prefix(buffer: &mut VecDeque<Entry>, horizon_ms: u64) -> impl Iterator<Item = Entry> {
    buffer.make_contiguous().sort_by_key(|entry| entry.index);
    let count = buffer
        .iter()
        .take_while(|entry| entry.leaf.local_time_ms <= horizon_ms)
        .count();
    buffer.drain(..count)
}

#[cfg(test)]
mod tests {
    use symbolon_wire::v1::AuditLeaf;

    use super::*;

    #[test]
    fn an_entry_waits_for_an_earlier_one_that_has_a_later_time() {
        let entry = |(index, local_time_ms)| Entry {
            node: 1,
            index,
            leaf: Box::new(AuditLeaf {
                local_time_ms,
                ..AuditLeaf::default()
            }),
        };
        let mut buffer = VecDeque::from([(7, 100), (9, 100), (8, 101)].map(entry));
        let mut take_indices =
            |horizon_ms| -> Vec<u64> { take_prefix(&mut buffer, horizon_ms).map(|entry| entry.index).collect() };
        assert_eq!(take_indices(100), [7]);
        assert_eq!(take_indices(101), [8, 9]);
    }
}
