//! A leader whose disk is full steps down. The other nodes may have free space, and then a quorum of them accepts all
//! writes.

use crate::member::{Member, ServingState};
use std::sync::Arc;
use std::time::Duration;
use symbolon_consensus::{Storage, WriteKind};

/// How often the node checks whether its disk is full, so that it can step down as leader.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long a leader with a full disk sends no consensus messages, so that the other nodes elect a new leader.
const SILENCE_DURATION: Duration = Duration::from_secs(4);
/// The minimum time before the leader steps down again. If no node has free space, one must still lead, so that space
/// can be freed.
const STEP_DOWN_COOLDOWN: Duration = Duration::from_secs(60);

/// Monitors the disk for as long as the node runs, and steps down as leader when the disk is full.
pub(crate) async fn watch(member: Arc<Member>) {
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let is_leader = member.is_leader();
        let Err(full) = member.store.check_writable(WriteKind::New) else {
            continue;
        };
        if !is_leader || member.serving_state() != ServingState::Serving {
            continue;
        }
        tracing::warn!(%full, "this node is the leader but cannot accept writes; stepping down");
        member.silent.set(true);
        tokio::time::sleep(SILENCE_DURATION).await;
        // A node that froze meanwhile stays silent.
        if member.serving_state().stopped_code().is_none() {
            member.silent.set(false);
        }
        tokio::time::sleep(STEP_DOWN_COOLDOWN).await;
    }
}
