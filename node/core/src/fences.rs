//! The newest boot of each other node to which this one has reported how far its log has got. From then on it accepts
//! nothing from older boots, which include other processes with the same identity. This is stored durably: if a boot
//! forgot it, a clone and its original could both take part. The simulation uses the same code.

use crate::member::lock;
use bytes::Bytes;
use prost::Message;
use std::collections::BTreeMap;
use std::sync::Mutex;
use symbolon_consensus::{Durability, StoreFault};
use symbolon_custody::admission::BootId;
use symbolon_store::{Local, LocalOp};
use symbolon_wire::roster::Roster;
use symbolon_wire::v1;

/// Local records: the boot statement of another node's newest boot, by node index.
const FENCE: u8 = 0x0a;

fn key(node: u16) -> Vec<u8> {
    [&[FENCE][..], &node.to_be_bytes()].concat()
}

/// See the module documentation.
pub struct Fences {
    local: Local,
    newest: Mutex<BTreeMap<u16, v1::BootKeys>>,
    /// Consensus frames hold this while they are processed. Raising a fence waits for them, so that no older boot
    /// changes this node's log after the node has reported how far it has got.
    passage: tokio::sync::RwLock<()>,
}

impl Fences {
    /// Loads the stored fences.
    ///
    /// # Errors
    /// [`StoreFault`].
    pub fn open(local: Local, roster: &Roster) -> Result<Self, StoreFault> {
        let mut newest = BTreeMap::new();
        for node in &roster.nodes {
            let kept = local.get(&key(node.index))?;
            let corrupt = StoreFault::Corrupt {
                what: "fence",
                kind: FENCE,
            };
            if let Some(bytes) = kept {
                newest.insert(node.index, v1::BootKeys::decode(bytes).map_err(|_| corrupt)?);
            }
        }
        Ok(Self {
            local,
            newest: Mutex::new(newest),
            passage: tokio::sync::RwLock::default(),
        })
    }

    /// The newest boot of a node that this node knows of.
    pub fn newest(&self, node: u16) -> Option<v1::BootKeys> {
        lock(&self.newest).get(&node).cloned()
    }

    /// The newest boots of all nodes that this one knows of.
    pub(crate) fn all(&self) -> Vec<v1::BootKeys> {
        lock(&self.newest).values().cloned().collect()
    }

    /// A boot that supersedes `boot` of `node`, if there is one.
    pub fn superseding(&self, node: u16, boot: &BootId) -> Option<v1::BootKeys> {
        self.newest(node).filter(|newest| BootId::of(newest) > *boot)
    }

    /// Admits a consensus frame from `boot` of `node`; no fence rises while the result lives.
    ///
    /// # Errors
    /// The statement of a newer boot, which supersedes this one.
    pub async fn pass(
        &self,
        node: u16,
        boot: &BootId,
    ) -> Result<tokio::sync::RwLockReadGuard<'_, ()>, Box<v1::BootKeys>> {
        let passage = self.passage.read().await;
        match self.superseding(node, boot) {
            Some(newer) => Err(Box::new(newer)),
            None => Ok(passage),
        }
    }

    /// From now on, durably, accepts nothing from boots of `node` older than that of `statement`, which the caller has
    /// verified. Returns the statement of a newer boot, if there is one.
    ///
    /// # Errors
    /// [`StoreFault`]: the fence is not raised.
    pub async fn raise(&self, node: u16, statement: &v1::BootKeys) -> Result<Option<v1::BootKeys>, StoreFault> {
        let boot = BootId::of(statement);
        let stands = || match self.newest(node).map(|newest| (BootId::of(&newest), newest)) {
            Some((newest, statement)) if newest > boot => Some(Some(statement)),
            Some((newest, _)) if newest == boot => Some(None),
            _ => None,
        };
        // If nothing changes, this does not wait for frames.
        if let Some(stands) = stands() {
            return Ok(stands);
        }
        #[cfg(not(feature = "sabotage"))]
        let _nobody_passes = self.passage.write().await;
        #[cfg(feature = "sabotage")]
        let _nobody_passes = if symbolon_sabotage::Bug::FenceRisesAtOnce.on() {
            None
        } else {
            Some(self.passage.write().await)
        };
        if let Some(stands) = stands() {
            return Ok(stands);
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
        lock(&self.newest).insert(node, statement.clone());
        Ok(None)
    }
}
