//! Tells all nodes that a restore has lost changes, so that operators are reminded even if the restored node is stopped
//! or restored again. One node's word is enough, because no command is rejected for it before operators have signed a gap.

use crate::gossip::broadcast;
use crate::machine::ViewAdapter;
use crate::member::{Member, error};
use crate::release::unreadable_state_error;
use prost::Message;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use symbolon_consensus::{Durability, StoreFault};
use symbolon_state::restores;
use symbolon_store::{LocalOp, Store};
use symbolon_wire::Code;
use symbolon_wire::command::ParsedCommand;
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

/// Returns the last loss that this node has seen itself, and the last one that it knows of. A missing one is all zeros.
fn own_and_known(member: &Member) -> Result<(ClusterLoss, ClusterLoss), v1::Error> {
    let known = load(&member.store).map_err(|fault| error(Code::Internal, fault.to_string(), "see the node's log"))?;
    Ok((
        member.restore.cluster_losses().next().unwrap_or_default(),
        known.unwrap_or_default(),
    ))
}

/// Returns whether this node knows of any loss, without reading its store.
pub(crate) fn is_any_known(member: &Member) -> bool {
    member.restore.has_heard_of_loss.load(Ordering::Relaxed) || member.restore.cluster_losses().next().is_some()
}

/// Rejects a command that was saved before a loss, of which the replicated state knows only once operators have confirmed it.
pub(crate) fn check_saved_command(member: &Member, command: &ParsedCommand) -> Result<(), v1::Error> {
    if command.rejection_after_restore(u64::MAX).is_none() {
        return Ok(());
    }
    command
        .rejection_after_restore(trusted_loss_ms(member)?)
        .map_or(Ok(()), Err)
}

/// Returns the time before which saved changes may have been used in a lost history, or 0. Another node's report counts only
/// up to the last recorded gap. A frozen node that was replaced leaves no gap, so a confirmation counts up to the last
/// change of nodes.
pub(crate) fn trusted_loss_ms(member: &Member) -> Result<u64, v1::Error> {
    let (own, known) = own_and_known(member)?;
    let reader = member.store.reader();
    let view = ViewAdapter::new(&reader);
    let gap_ms = restores::last_gap_ms(&view).map_err(unreadable_state_error)?;
    let confirmed_ms = restores::confirmed_ms(&view).map_err(unreadable_state_error)?;
    let reported_ms = known.time_ms.min(gap_ms.unwrap_or_default());
    Ok(own
        .time_ms
        .max(reported_ms)
        .max(confirmed_ms.min(member.roster.created_ms)))
}

/// Returns when the positions of watches last became invalid, or 0. Unless this node was restored with its cluster, only an
/// operator's confirmation shows that a history was lost.
pub(crate) fn lost_history_ms(member: &Member) -> Result<u64, v1::Error> {
    let confirmed_ms =
        restores::confirmed_ms(&ViewAdapter::new(&member.store.reader())).map_err(unreadable_state_error)?;
    if member.restore.cluster_losses().next().is_none() {
        return Ok(confirmed_ms);
    }
    let (own, known) = own_and_known(member)?;
    let is_another_loss =
        confirmed_ms > known.time_ms || confirmed_ms == known.time_ms && known.surviving_index > own.surviving_index;
    Ok(if is_another_loss {
        confirmed_ms.max(own.time_ms)
    } else {
        own.time_ms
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
    let result = add(&member.store, losses, now_ms).await;
    let may_be_confirmed = !matches!(restores::confirmed_ms(&ViewAdapter::new(&member.store.reader())), Ok(0));
    member
        .restore
        .has_heard_of_loss
        .fetch_or(may_be_confirmed || matches!(result, Ok(Some(_))), Ordering::Relaxed);
    match result {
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
