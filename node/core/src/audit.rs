//! This node's audit log as the gate needs it, and its checkpoints.

use crate::archive::Archive;
use crate::member::Boot;
use crate::tasks::Tasks;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use symbolon_crypto::Hash;
use symbolon_crypto::checkpoint::{BadCheckpoint, Checkpoint};
use symbolon_crypto::witness::TreeHead;
use symbolon_custody::gate::{AuditFailed, AuditLog};
use symbolon_store::{AuditFault, SavedCheckpoint, StoreFault};
use symbolon_wire::audit::origin;

/// Records written without waiting for the disk are synced within this time; a power failure may lose them until then.
const SYNC_WITHIN: Duration = Duration::from_millis(50);

/// When a release may be sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum AuditMode {
    /// After its audit record is synced.
    #[default]
    Durable,
    /// Once its audit record is written; a power failure may lose the last records.
    Buffered,
}

/// When appended leaves are synced.
#[derive(Clone, Copy)]
pub(crate) enum Urgency {
    /// At once.
    Now,
    /// Within a few milliseconds, together with another write if one comes.
    Soon,
}

/// The audit log of one node.
pub(crate) struct NodeAudit {
    log: symbolon_store::AuditLog,
    mode: AuditMode,
    /// A sync is scheduled, which covers everything written until it begins.
    sync_awaited: Arc<AtomicBool>,
    archive: Option<Archive>,
    tasks: Tasks,
}

/// Entries of the log, as far as they are available.
pub(crate) enum Entries {
    /// As logged.
    Leaves(Vec<Bytes>),
    /// Hashes of entries that only the archive has, and that are missing there now.
    Archived(Vec<Bytes>),
}

/// Why a checkpoint could not be made.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CheckpointError {
    #[error(transparent)]
    Log(#[from] AuditFault),
    #[error(transparent)]
    Note(#[from] BadCheckpoint),
    #[error(transparent)]
    Store(#[from] StoreFault),
}

impl NodeAudit {
    pub(crate) fn new(log: symbolon_store::AuditLog, mode: AuditMode, archive: Option<Archive>, tasks: Tasks) -> Self {
        Self {
            log,
            mode,
            sync_awaited: Arc::default(),
            archive,
            tasks,
        }
    }

    /// Where old entries go.
    pub(crate) fn archive(&self) -> Option<&Archive> {
        self.archive.as_ref()
    }

    /// The number of durable leaves.
    pub(crate) fn durable(&self) -> u64 {
        let size = self.log.size();
        #[cfg(feature = "sabotage")]
        let size = crate::sabotage::shown_size(size);
        size
    }

    /// At most `limit` entries from `from` on; fewer if they are large, or spread over archive files and the database.
    pub(crate) fn entries(&self, from: u64, limit: u64) -> Result<Entries, AuditFault> {
        match self.kept(from, limit) {
            Err(AuditFault::Forgotten { kept_from }) => {
                let hashes = self.log.hashes(from, count(limit.min(kept_from - from)))?;
                let archive = self.archive.as_ref();
                let leaves = archive.map_or_else(Vec::new, |archive| archive.entries(from, &hashes));
                Ok(if leaves.is_empty() {
                    Entries::Archived(self::hashes(&hashes))
                } else {
                    Entries::Leaves(leaves)
                })
            }
            kept => kept.map(Entries::Leaves),
        }
    }

    /// The same for entries that are in the database.
    pub(crate) fn kept(&self, from: u64, limit: u64) -> Result<Vec<Bytes>, AuditFault> {
        #[cfg(feature = "sabotage")]
        let limit = limit.min(self.durable().saturating_sub(from));
        let leaves = self.log.leaves(from, count(limit))?;
        Ok(leaves.into_iter().map(Bytes::from).collect())
    }

    /// The first entry that is in the database.
    pub(crate) fn kept_from(&self) -> u64 {
        self.log.kept_from()
    }

    /// Hashes of entries, in whole tiles.
    pub(crate) fn hashes(&self, from: u64, limit: u64) -> Result<Vec<Hash>, AuditFault> {
        self.log.hashes(from, count(limit))
    }

    /// Deletes the entries before `until` from the database; returns the first that stays.
    pub(crate) async fn forget(&self, until: u64) -> Result<u64, AuditFault> {
        self.log.forget(until).await
    }

    /// A checkpoint over all durable leaves, signed by this boot and stored: after a restart the log must still match
    /// it.
    pub(crate) async fn checkpoint(&self, boot: &Boot) -> Result<Bytes, CheckpointError> {
        let size = self.durable();
        if let Some(saved) = self.log.checkpoint()?
            && saved.size == size
            && size > 0
        {
            return Ok(saved.note);
        }
        let root = self.log.root(size)?;
        let note = note(boot, size, root)?;
        self.log
            .save_checkpoint(&SavedCheckpoint {
                size,
                root,
                note: note.clone(),
            })
            .await?;
        Ok(note)
    }

    /// A checkpoint over the first `size` leaves, signed by this boot; not stored.
    pub(crate) fn note_at(&self, boot: &Boot, size: u64) -> Result<(Bytes, TreeHead), CheckpointError> {
        let root = self.log.root(size)?;
        Ok((note(boot, size, root)?, TreeHead { size, root }))
    }

    /// A checkpoint over an earlier tree, which the checkpoint shown with it extends.
    pub(crate) fn start_at(&self, boot: &Boot, size: u64) -> Result<Bytes, CheckpointError> {
        let root = self.log.root(size)?;
        #[cfg(feature = "sabotage")]
        let root = crate::sabotage::earlier_root(root);
        note(boot, size, root)
    }

    /// Whether the log begins with this tree.
    pub(crate) fn has(&self, head: TreeHead) -> Result<bool, AuditFault> {
        #[cfg(feature = "sabotage")]
        if crate::sabotage::cuts_audit() {
            return Ok(true);
        }
        Ok(head.size <= self.durable() && self.log.root(head.size)? == head.root)
    }

    /// Proof that the tree of `new` leaves extends that of `old`.
    pub(crate) fn consistency(&self, old: u64, new: u64) -> Result<Vec<Bytes>, AuditFault> {
        Ok(hashes(&self.log.consistency(old, new)?))
    }

    /// Proof that leaf `index` is in the tree of `size` leaves.
    pub(crate) fn inclusion(&self, index: u64, size: u64) -> Result<Vec<Bytes>, AuditFault> {
        Ok(hashes(&self.log.inclusion(index, size)?))
    }

    /// Appends leaves, and returns the index of the first.
    pub(crate) async fn append_leaves(&self, leaves: &[Bytes], urgency: Urgency) -> Result<u64, AuditFailed> {
        let failed = |fault: StoreFault| AuditFailed {
            reason: fault.to_string(),
        };
        #[cfg(feature = "sabotage")]
        if crate::sabotage::drops_leaves() {
            return Ok(self.log.size());
        }
        let leaves: Vec<Vec<u8>> = leaves.iter().map(|leaf| leaf.to_vec()).collect();
        match self.mode {
            AuditMode::Durable => {
                let appended = match urgency {
                    Urgency::Now => self.log.append(&leaves),
                    Urgency::Soon => self.log.append_soon(&leaves),
                };
                let appended = appended.map_err(failed)?;
                let first = appended.first;
                appended.durable().await.map_err(failed)?;
                Ok(first)
            }
            AuditMode::Buffered => {
                let first = self.log.write(&leaves).map_err(failed)?;
                self.sync_soon();
                Ok(first)
            }
        }
    }

    /// Schedules one sync for everything written until it begins.
    fn sync_soon(&self) {
        if self.sync_awaited.swap(true, Ordering::AcqRel) {
            return;
        }
        let (log, awaited) = (self.log.clone(), Arc::clone(&self.sync_awaited));
        self.tasks.spawn(async move {
            tokio::time::sleep(SYNC_WITHIN).await;
            // Before the sync: records written from here on need another one.
            awaited.store(false, Ordering::Release);
            if let Err(fault) = log.sync().await {
                tracing::error!(%fault, "the audit log takes no more records");
            }
        });
    }

    /// Stores a note with t cosignatures.
    pub(crate) async fn save_cosigned(&self, head: TreeHead, note: Bytes) -> Result<(), AuditFault> {
        let TreeHead { size, root } = head;
        self.log.save_cosigned(&SavedCheckpoint { size, root, note }).await
    }

    /// The newest note with t cosignatures.
    pub(crate) fn cosigned(&self) -> Result<Option<SavedCheckpoint>, AuditFault> {
        self.log.cosigned()
    }
}

fn note(boot: &Boot, size: u64, root: Hash) -> Result<Bytes, CheckpointError> {
    let name = origin(boot.signer.cluster, boot.signer.node);
    Ok(Checkpoint::new(&name, size, root)?.sign(&boot.checkpoint).into())
}

fn count(limit: u64) -> usize {
    usize::try_from(limit).unwrap_or(usize::MAX)
}

fn hashes(proof: &[Hash]) -> Vec<Bytes> {
    proof.iter().map(|hash| Bytes::copy_from_slice(hash)).collect()
}

impl AuditLog for NodeAudit {
    async fn append(&self, leaves: Vec<Bytes>) -> Result<u64, AuditFailed> {
        self.append_leaves(&leaves, Urgency::Now).await
    }
}
