//! Compares two nodes' histories before they take part in Raft together. Raft identifies an entry by its term and index,
//! but a restore can give both to another entry. A node with the lost history could then win an election, and append its
//! entries to the logs of the others.

use crate::member::{Member, ServingState};
use bytes::Bytes;
use std::collections::BTreeMap;
use symbolon_consensus::limits::CHAIN_STRIDE;
use symbolon_consensus::{Durability, StoreFault};
use symbolon_store::LocalOp;
use symbolon_wire::v1;

/// The key of the empty local record which says that t nodes have contradicted this node's log.
const OUTVOTED_KEY: &[u8] = &[0x0f, 2];

/// Returns the values of this node's hash chain for a node that has applied the log up to `peer_applied`: the last one that
/// both have reached, and the last one of those that nodes keep permanently.
pub(crate) fn chain_points(member: &Member, peer_applied: u64) -> Result<Vec<v1::ChainPoint>, StoreFault> {
    let last = peer_applied.min(member.published.load().applied);
    let mut points = Vec::new();
    for index in [last - last % CHAIN_STRIDE, last] {
        if let Some(chain) = member.consensus.chain_at(index)? {
            let chain = Bytes::copy_from_slice(&chain);
            points.push(v1::ChainPoint { index, chain });
        }
    }
    Ok(points)
}

/// How far a node has come. A snapshot keeps all of this, but not the chain values that it has skipped.
pub(crate) struct Progress {
    applied: u64,
    /// The log time at `applied`, or 0 if it is unknown.
    log_time_ms: u64,
    /// The term and index of a committed entry. An uncommitted one proves nothing, because any node can send one.
    committed: Option<(u64, u64)>,
    /// The boot counter and sequence number of each node's last clock reading at `applied`. Those that a node has taken in a
    /// lost history never reach the new one.
    readings: BTreeMap<u32, (u64, u64)>,
}

impl Progress {
    pub(crate) fn of(member: &Member) -> Self {
        let published = member.published.load();
        Self {
            applied: published.applied,
            log_time_ms: published.log_time_ms,
            committed: member.consensus.last_committed(),
            readings: BTreeMap::clone(&published.readings),
        }
    }

    fn in_answer(answer: &v1::AdmissionAnswer) -> Self {
        let readings = answer.readings.iter();
        Self {
            applied: answer.applied,
            log_time_ms: answer.log_time_ms,
            committed: answer.committed.map(|entry| (entry.term, entry.index)),
            readings: readings
                .map(|tick| (tick.node, (tick.boot_counter, tick.sequence)))
                .collect(),
        }
    }

    pub(crate) fn add_to(self, answer: v1::AdmissionAnswer) -> v1::AdmissionAnswer {
        let to_tick = |(node, (boot_counter, sequence))| v1::Tick {
            node,
            boot_counter,
            sequence,
            ..v1::Tick::default()
        };
        v1::AdmissionAnswer {
            applied: self.applied,
            log_time_ms: self.log_time_ms,
            committed: self.committed.map(|(term, index)| v1::LogPlace { term, index }),
            readings: self.readings.into_iter().map(to_tick).collect(),
            ..answer
        }
    }

    /// Returns whether this node is behind `other` in the log, but ahead in something that only grows with the log.
    fn is_behind_but_later(&self, other: &Self) -> bool {
        let has_later_time = (1..self.log_time_ms).contains(&other.log_time_ms);
        let has_later_reading = other
            .readings
            .iter()
            .any(|(node, reading)| self.readings.get(node) > Some(reading));
        let entries = self.committed.zip(other.committed);
        self.applied <= other.applied && (has_later_time || has_later_reading)
            || entries
                .is_some_and(|((term, index), (other_term, other_index))| index <= other_index && term > other_term)
    }
}

/// Returns an index by which another node's log contradicts this node's.
pub(crate) fn differing_index(member: &Member, answer: &v1::AdmissionAnswer) -> Result<Option<u64>, StoreFault> {
    let (ours, theirs) = (Progress::of(member), Progress::in_answer(answer));
    let common_index = ours.applied.min(theirs.applied);
    let is_comparable = has_chain_point(answer, common_index) && member.consensus.chain_at(common_index)?.is_some();
    let is_impossible = !is_comparable && (ours.is_behind_but_later(&theirs) || theirs.is_behind_but_later(&ours));
    Ok(differing_chain_index(member, &answer.chain)?.or(is_impossible.then_some(common_index)))
}

/// Returns whether operators have skipped `node`, and it is ahead of `applied` without showing that it continues this log.
/// Log time lags for a minute after a restore, so [`differing_index`] may not see a lost history yet.
pub(crate) fn is_unproven(member: &Member, node: u16, answer: &v1::AdmissionAnswer, applied: u64) -> bool {
    // A lost history has no quorum, so its log time stands still.
    let may_be_lost = Some(answer.log_time_ms) < member.skipped_since_ms(node);
    may_be_lost && answer.applied > applied && !has_chain_point(answer, applied)
}

fn has_chain_point(answer: &v1::AdmissionAnswer, index: u64) -> bool {
    answer.chain.iter().take(2).any(|point| point.index == index)
}

/// Returns an index at which another node's [`chain_points`] contradict this node's log.
fn differing_chain_index(member: &Member, points: &[v1::ChainPoint]) -> Result<Option<u64>, StoreFault> {
    let applied = member.published.load().applied;
    for point in points.iter().take(2).filter(|point| point.index <= applied) {
        if member
            .consensus
            .chain_at(point.index)?
            .is_some_and(|chain| point.chain != chain[..])
        {
            return Ok(Some(point.index));
        }
    }
    Ok(None)
}

/// Returns whether t nodes contradict this node's log, which they did either at its boot or later.
pub(crate) fn is_outvoted(member: &Member) -> bool {
    matches!(member.serving_state(), ServingState::Frozen(_))
        && (!member.consensus.is_admitted() || member.heads.lock().is_own_log_outvoted())
}

/// Returns whether a node that has applied entries answers a boot as if it had none.
pub(crate) fn is_from_outvoted_node(answer: &v1::AdmissionAnswer) -> bool {
    answer.last.is_none() && !answer.chain.is_empty()
}

/// Returns whether this node has been outvoted since it was last admitted.
pub(crate) fn was_outvoted(member: &Member) -> Result<bool, StoreFault> {
    Ok(member.local.get(OUTVOTED_KEY)?.is_some())
}

/// Stores for the next boot whether this node is outvoted.
pub(crate) async fn store_outvoted(member: &Member, is_outvoted: bool) -> Result<(), StoreFault> {
    let change = match (was_outvoted(member)?, is_outvoted) {
        (false, true) => LocalOp::Put(OUTVOTED_KEY.to_vec(), Bytes::new()),
        (true, false) => LocalOp::Delete(OUTVOTED_KEY.to_vec()),
        _ => return Ok(()),
    };
    member.local.write_from_reserve(vec![change], Durability::Synced).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_positions_that_no_single_history_has_differ() {
        let progress = |applied, log_time_ms, term: Option<u64>| Progress {
            applied,
            log_time_ms,
            committed: term.map(|term| (term, applied)),
            readings: [(1, (1, 20)), (2, (1, applied))].into(),
        };
        let with_reading = |node| Progress {
            readings: [(node, (1, 21))].into(),
            ..progress(50, 1_000, Some(3))
        };
        let ahead = progress(300, 2_000, Some(3));
        for (behind, differs) in [
            (progress(50, 1_000, Some(3)), false),
            // An earlier build sends neither a time nor a term.
            (progress(50, 0, None), false),
            (progress(50, 1_000, Some(4)), true),
            (progress(300, 2_000, Some(4)), true),
            (progress(50, 3_000, Some(2)), true),
            (with_reading(1), true),
            // This node has been replaced since.
            (with_reading(3), false),
        ] {
            assert_eq!(
                (behind.is_behind_but_later(&ahead), ahead.is_behind_but_later(&behind)),
                (differs, false)
            );
        }
    }
}
