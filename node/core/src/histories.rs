//! Compares two nodes' histories before they take part in Raft together. Raft identifies an entry by its term and index,
//! but a restore can give both to another entry. A node with the lost history could then win an election, and append its
//! entries to the logs of the others.

use crate::member::{Member, ServingState};
use bytes::Bytes;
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

/// Returns an index at which another node's [`chain_points`] contradict this node's log.
pub(crate) fn differing_index(member: &Member, points: &[v1::ChainPoint]) -> Result<Option<u64>, StoreFault> {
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
