//! Fencing of old boots. A fence is the newest boot of another node to which this node has reported its log position.
//! From then on this node accepts nothing from older boots, which include other processes with the same identity.
//! Fences are stored durably: if a boot forgot one, a clone and its original could both take part in consensus. The
//! simulation uses the same code.

use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message;
use std::collections::BTreeMap;
use symbolon_consensus::{Durability, StoreFault};
use symbolon_custody::admission::BootId;
use symbolon_store::{LocalOp, LocalRecords};
use symbolon_wire::roster::Roster;
use symbolon_wire::v1;

/// The first byte of the database keys under which this node stores the boot statement of each other node's newest
/// boot. These records are local, not replicated, and there is one for each node index.
const FENCE_RECORD_KIND: u8 = 0x0a;

fn key(node: u16) -> Vec<u8> {
    [&[FENCE_RECORD_KIND][..], &node.to_be_bytes()].concat()
}

/// The newest known boot of each other node. Messages from older boots are rejected.
pub struct Fences {
    local: LocalRecords,
    newest: Mutex<BTreeMap<u16, v1::BootKeys>>,
    /// What `newest` was when it was read from the disk.
    initial: BTreeMap<u16, v1::BootKeys>,
    /// The lock that is held for reading while a Raft message is processed. Before this node records a newer boot of
    /// another node, it waits for those messages. That way, no older boot can change this node's log after this node
    /// has reported its log position.
    frame_lock: tokio::sync::RwLock<()>,
}

impl Fences {
    /// Loads the newest known boot of each other node from this node's local records.
    ///
    /// # Errors
    /// [`StoreFault`].
    pub fn open(local: LocalRecords, roster: &Roster) -> Result<Self, StoreFault> {
        let mut newest = BTreeMap::new();
        for node in &roster.nodes {
            let stored = local.get(&key(node.index))?;
            let corrupt = StoreFault::Corrupt {
                what: "fence",
                kind: FENCE_RECORD_KIND,
            };
            if let Some(bytes) = stored {
                newest.insert(node.index, v1::BootKeys::decode(bytes).map_err(|_| corrupt)?);
            }
        }
        Ok(Self {
            local,
            initial: newest.clone(),
            newest: Mutex::new(newest),
            frame_lock: tokio::sync::RwLock::default(),
        })
    }

    /// Returns the newest known boot of `node`.
    pub fn newest(&self, node: u16) -> Option<v1::BootKeys> {
        self.newest.lock().get(&node).cloned()
    }

    /// Returns whether the fence of `node` has risen since it was read from the disk.
    pub(crate) fn has_risen(&self, node: u16) -> bool {
        self.newest.lock().get(&node) != self.initial.get(&node)
    }

    /// Returns the newest known boot of every node.
    pub(crate) fn all(&self) -> Vec<v1::BootKeys> {
        self.newest.lock().values().cloned().collect()
    }

    /// Returns the newest known boot of `node` if it is newer than `boot`.
    pub fn superseding(&self, node: u16, boot: &BootId) -> Option<v1::BootKeys> {
        self.newest(node).filter(|newest| BootId::of(newest) > *boot)
    }

    /// Checks that a Raft message from `boot` of `node` may be processed, because no newer boot of that node is known.
    /// No newer boot is recorded while the returned guard is held.
    ///
    /// # Errors
    /// The statement of a newer boot, which supersedes this one.
    pub async fn admit_frame(
        &self,
        node: u16,
        boot: &BootId,
    ) -> Result<tokio::sync::RwLockReadGuard<'_, ()>, Box<v1::BootKeys>> {
        let frame_lock = self.frame_lock.read().await;
        match self.superseding(node, boot) {
            Some(newer) => Err(Box::new(newer)),
            None => Ok(frame_lock),
        }
    }

    /// Durably records the boot in `statement` as the newest of `node`, so that messages from older boots are rejected.
    /// If an even newer boot is already known, returns that boot's statement. The caller must have verified
    /// `statement`.
    ///
    /// # Errors
    /// [`StoreFault`]: the fence is not raised.
    pub async fn raise(&self, node: u16, statement: &v1::BootKeys) -> Result<Option<v1::BootKeys>, StoreFault> {
        let boot = BootId::of(statement);
        let already_fenced = || match self.newest(node).map(|newest| (BootId::of(&newest), newest)) {
            Some((newest, statement)) if newest > boot => Some(Some(statement)),
            Some((newest, _)) if newest == boot => Some(None),
            _ => None,
        };
        // If nothing changes, this does not wait for frames.
        if let Some(newer) = already_fenced() {
            return Ok(newer);
        }
        #[cfg(not(feature = "sabotage"))]
        let _exclusive = self.frame_lock.write().await;
        #[cfg(feature = "sabotage")]
        let _exclusive = if symbolon_sabotage::Bug::FenceRisesAtOnce.on() {
            None
        } else {
            Some(self.frame_lock.write().await)
        };
        if let Some(newer) = already_fenced() {
            return Ok(newer);
        }
        let record = Bytes::from(statement.encode_to_vec());
        let batch = vec![LocalOp::Put(key(node), record)];
        let durability = Durability::Synced;
        #[cfg(feature = "sabotage")]
        let durability = if symbolon_sabotage::Bug::FenceNotSynced.on() {
            Durability::Lazy
        } else {
            durability
        };
        self.local.write_from_reserve(batch, durability).await?;
        self.newest.lock().insert(node, statement.clone());
        Ok(None)
    }
}
