//! What a restored node finds out while it rejoins: whether it was restored alone or with the whole cluster, and how far
//! the replicated log has survived. No decision depends on it, but `symbolon status` and `symbolon recover` use it.

use crate::member::Member;
use parking_lot::Mutex;
use prost::Message;
use std::collections::BTreeSet;
use symbolon_consensus::{Durability, StoreFault};
use symbolon_store::{LocalOp, LocalRecords, Store};
use symbolon_wire::v1;

/// The key of the local record that describes the last restore of this node's data.
const RESTORE_KEY: &[u8] = &[0x0f];

/// Records that the store was restored from a backup at `restored_ms`. Call this when it is first opened afterwards.
///
/// # Errors
/// [`StoreFault`].
pub async fn record_restore(store: &Store, restored_ms: u64) -> Result<(), StoreFault> {
    let status = v1::RestoreStatus {
        restored_ms,
        ..v1::RestoreStatus::default()
    };
    save(&store.local(), &status).await
}

async fn save(local: &LocalRecords, status: &v1::RestoreStatus) -> Result<(), StoreFault> {
    let record = LocalOp::Put(RESTORE_KEY.to_vec(), status.encode_to_vec().into());
    local.write_from_reserve(vec![record], Durability::Synced).await
}

/// A running node's knowledge about the last restore of its data.
pub(crate) struct RestoreState {
    status: Mutex<Option<v1::RestoreStatus>>,
    /// The other nodes that were rejoining at the same time. It is locked during updates, to keep them in order.
    rejoining_peers: tokio::sync::Mutex<BTreeSet<u16>>,
}

impl RestoreState {
    /// Loads the record of the restore at `restored_ms`. A record of another restore came with the backup.
    pub(crate) fn open(local: &LocalRecords, restored_ms: u64) -> Result<Self, StoreFault> {
        let corrupt = |_| StoreFault::Corrupt {
            what: "restore record",
            kind: 0x0f,
        };
        let status = local.get(RESTORE_KEY)?.map(v1::RestoreStatus::decode);
        let status = status.transpose().map_err(corrupt)?;
        Ok(Self {
            status: Mutex::new(status.filter(|status| status.restored_ms == restored_ms)),
            rejoining_peers: tokio::sync::Mutex::default(),
        })
    }

    pub(crate) fn status(&self) -> Option<v1::RestoreStatus> {
        *self.status.lock()
    }
}

impl Member {
    /// Returns whether this node was restored from a backup, and has not served since.
    pub fn is_rejoining(&self) -> bool {
        self.restore.status().is_some_and(|status| !status.rejoined)
    }

    /// Notes that `node` says that it is rejoining. Once t nodes are, no majority has the log as it was.
    pub(crate) async fn note_rejoining_peer(&self, node: u16) {
        self.update_restore(|status, peers| {
            peers.insert(node);
            status.with_cluster |= peers.len() + 1 >= usize::from(self.roster.threshold);
        })
        .await;
    }

    /// Notes the highest log index that any node had applied, unless an earlier admission has.
    pub(crate) async fn note_surviving_index(&self, index: u64) {
        self.update_restore(|status, _| {
            if status.surviving_index == 0 {
                status.surviving_index = index;
            }
        })
        .await;
    }

    pub(crate) async fn note_rejoined(&self) {
        self.update_restore(|status, _| status.rejoined = true).await;
    }

    /// Changes and stores the record of the restore, but only while this node is rejoining.
    async fn update_restore(&self, change: impl FnOnce(&mut v1::RestoreStatus, &mut BTreeSet<u16>)) {
        if !self.is_rejoining() {
            return;
        }
        let mut peers = self.restore.rejoining_peers.lock().await;
        let Some(before) = self.restore.status() else { return };
        let mut status = before;
        change(&mut status, &mut peers);
        *self.restore.status.lock() = Some(status);
        if status != before
            && let Err(fault) = save(&self.local, &status).await
        {
            tracing::error!(%fault, "failed to store what this node knows about its restore");
        }
    }
}
