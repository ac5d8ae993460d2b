//! A leader whose disk is full steps down. The other nodes may have free space, and then a quorum of them accepts all
//! writes.

use crate::member::{Member, Standing};
use std::sync::Arc;
use std::time::Duration;
use symbolon_consensus::{Storage, WriteKind};

/// How often the disk is checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long the leader stays silent, so that the others elect a new one.
const SILENT_FOR: Duration = Duration::from_secs(4);
/// The minimum time before the leader steps down again. If no node has free space, one must still lead, so that space
/// can be freed.
const STEP_DOWN_COOLDOWN: Duration = Duration::from_secs(60);

/// Watches the disk as long as the node runs.
pub(crate) async fn watch(member: Arc<Member>) {
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let is_leader = member.leads();
        let Err(full) = member.store.writable(WriteKind::New) else {
            continue;
        };
        if !is_leader || member.standing() != Standing::Serving {
            continue;
        }
        tracing::warn!(%full, "this node leads and takes no writes: it gives way to one that can");
        member.silent.set(true);
        tokio::time::sleep(SILENT_FOR).await;
        // A node that froze meanwhile stays silent.
        if member.standing().ended().is_none() {
            member.silent.set(false);
        }
        tokio::time::sleep(STEP_DOWN_COOLDOWN).await;
    }
}
