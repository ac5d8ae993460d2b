//! Tells all nodes that a restore has lost changes, so that operators are reminded even if the restored node is stopped
//! or restored again. One node's word is enough, because no node acts on it.

use crate::gossip::broadcast;
use crate::machine::ViewAdapter;
use crate::member::Member;
use prost::Message;
use std::sync::Arc;
use symbolon_consensus::{Durability, StoreFault};
use symbolon_state::restores;
use symbolon_store::{LocalOp, Store};
use symbolon_wire::v1::{self, ClusterLoss};

/// The key of the local record with the last loss that this node knows of.
const KNOWN_LOSS_KEY: &[u8] = &[0x0f, 4];

/// Returns the last loss that this node knows of.
pub(crate) fn load(store: &Store) -> Result<Option<ClusterLoss>, StoreFault> {
    let loss = store.local().get(KNOWN_LOSS_KEY)?.map(ClusterLoss::decode);
    loss.transpose().map_err(|_| StoreFault::Corrupt {
        what: "record of a loss",
        kind: 0x0f,
    })
}

/// Adds `losses` to the stored one, and returns what operators have not confirmed. Losses after `now_ms` are ignored,
/// because nobody could confirm them.
async fn add(store: &Store, losses: Vec<ClusterLoss>, now_ms: u64) -> Result<Option<ClusterLoss>, StoreFault> {
    let stored = load(store)?;
    // If the confirmation is unreadable, reminding operators is the safe choice.
    let confirmed_ms = restores::confirmed_ms(&ViewAdapter::new(&store.reader())).unwrap_or_default();
    let is_valid = |loss: &ClusterLoss| loss.time_ms <= now_ms && loss.surviving_index != 0;
    let known = losses.into_iter().chain(stored).filter(is_valid);
    let unconfirmed = known
        .filter(|loss| loss.time_ms > confirmed_ms)
        .reduce(ClusterLoss::union);
    if let Some(loss) = unconfirmed.filter(|loss| Some(*loss) != stored) {
        let record = LocalOp::Put(KNOWN_LOSS_KEY.to_vec(), loss.encode_to_vec().into());
        store
            .local()
            .write_from_reserve(vec![record], Durability::Synced)
            .await?;
    }
    Ok(unconfirmed)
}

/// Stores what this node and the others have reported, and passes it on. Call this regularly while the node serves.
pub(crate) async fn exchange(member: &Arc<Member>) {
    let reported = std::mem::take(&mut *member.restore.reported_losses.lock());
    let losses = reported
        .values()
        .copied()
        .chain(member.restore.cluster_losses())
        .collect();
    // `add` reports a fault.
    let known_ms = load(&member.store).ok().flatten().map_or(0, |loss| loss.time_ms);
    for (node, loss) in reported.iter().filter(|(_, loss)| loss.time_ms > known_ms) {
        tracing::warn!(node, time_ms = loss.time_ms, "a node reports a restore of the cluster");
    }
    let now_ms = member.published.load().clocks_ms;
    match add(&member.store, losses, now_ms).await {
        Ok(None) => {}
        Ok(loss) => broadcast(
            member,
            v1::Gossip {
                loss,
                ..v1::Gossip::default()
            },
        ),
        Err(fault) => tracing::error!(%fault, "failed to store that the cluster was restored"),
    }
}
