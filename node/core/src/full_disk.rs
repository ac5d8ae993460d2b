//! A leader whose disk is full steps down: the others may have room, and then a quorum of them takes all writes.

use crate::member::{Member, Standing};
use std::sync::Arc;
use std::time::Duration;
use symbolon_consensus::{Storage, Taking};

/// How often the disk is checked.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// How long the leader stays silent, so that the others elect a new one.
const SILENT_FOR: Duration = Duration::from_secs(4);
/// It does not step down again for this long: if no node has room, one must still lead, so that room can be made.
const LEADS_FOR: Duration = Duration::from_secs(60);

/// Watches the disk as long as the node runs.
pub(crate) async fn watch(member: Arc<Member>) {
    loop {
        tokio::time::sleep(LOOK_EVERY).await;
        let leads = member.leads();
        let Err(full) = member.store.writable(Taking::New) else {
            continue;
        };
        if !leads || member.standing() != Standing::Serving {
            continue;
        }
        tracing::warn!(%full, "this node leads and takes no writes: it gives way to one that can");
        member.silent.set(true);
        tokio::time::sleep(SILENT_FOR).await;
        // A node that froze meanwhile stays silent.
        if member.standing().ended().is_none() {
            member.silent.set(false);
        }
        tokio::time::sleep(LEADS_FOR).await;
    }
}
