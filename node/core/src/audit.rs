//! This node's audit log, in the form that the policy gate needs, and its checkpoints.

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

/// The durability that an audit record must reach before a fragment is released.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum AuditMode {
    /// After its audit record is synced.
    #[default]
    Durable,
    /// Once its audit record is written; a power failure may lose the last records.
    Buffered,
}

/// How soon appended leaves are synced to disk.
#[derive(Clone, Copy)]
pub(crate) enum Urgency {
    /// Immediately.
    Now,
    /// Within a few milliseconds, together with another write if one comes.
    Soon,
}

/// The audit log of one node.
pub(crate) struct NodeAudit {
    log: symbolon_store::AuditLog,
    mode: AuditMode,
    /// Whether a sync is scheduled. It covers everything that is written before it begins.
    sync_scheduled: Arc<AtomicBool>,
    archive: Option<Archive>,
    tasks: Tasks,
}

/// Entries of the log, as far as they are available.
pub(crate) enum Entries {
    /// The entries as they were logged.
    Leaves(Vec<Bytes>),
    /// The hashes of entries that were archived, but are now missing from the archive.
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
            sync_scheduled: Arc::default(),
            archive,
            tasks,
        }
    }

    /// Returns the archive for old entries, if one is configured.
    pub(crate) fn archive(&self) -> Option<&Archive> {
        self.archive.as_ref()
    }

    /// Returns the number of durable leaves.
    pub(crate) fn durable(&self) -> u64 {
        let size = self.log.size();
        #[cfg(feature = "sabotage")]
        let size = crate::sabotage::shown_size(size);
        size
    }

    /// Returns at most `limit` entries, starting at `from`. Returns fewer if they are large, or spread over archive
    /// files and the database.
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

    /// Returns at most `limit` entries, starting at `from`, from the database only.
    pub(crate) fn kept(&self, from: u64, limit: u64) -> Result<Vec<Bytes>, AuditFault> {
        #[cfg(feature = "sabotage")]
        let limit = limit.min(self.durable().saturating_sub(from));
        let leaves = self.log.leaves(from, count(limit))?;
        Ok(leaves.into_iter().map(Bytes::from).collect())
    }

    /// Returns the index of the first entry that is still in the database.
    pub(crate) fn kept_from(&self) -> u64 {
        self.log.kept_from()
    }

    /// Returns the hashes of at most `limit` entries, starting at `from`, from full tiles only.
    pub(crate) fn hashes(&self, from: u64, limit: u64) -> Result<Vec<Hash>, AuditFault> {
        self.log.hashes(from, count(limit))
    }

    /// Deletes the entries before `until` from the database. Returns the index of the first entry that stays.
    pub(crate) async fn forget(&self, until: u64) -> Result<u64, AuditFault> {
        self.log.forget(until).await
    }

    /// Returns a checkpoint over all durable leaves, signed by this boot. It is stored, because the log must still
    /// match it after a restart.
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

    /// Signs a checkpoint over the first `size` leaves with this boot's key, without storing it.
    pub(crate) fn sign_checkpoint_at(&self, boot: &Boot, size: u64) -> Result<(Bytes, TreeHead), CheckpointError> {
        let root = self.log.root(size)?;
        Ok((note(boot, size, root)?, TreeHead { size, root }))
    }

    /// Signs a checkpoint over an earlier tree of `size` leaves, as the starting point of a consistency proof.
    pub(crate) fn sign_earlier_checkpoint(&self, boot: &Boot, size: u64) -> Result<Bytes, CheckpointError> {
        let root = self.log.root(size)?;
        #[cfg(feature = "sabotage")]
        let root = crate::sabotage::earlier_root(root);
        note(boot, size, root)
    }

    /// Returns whether the tree `head` is a prefix of this log.
    pub(crate) fn has(&self, head: TreeHead) -> Result<bool, AuditFault> {
        #[cfg(feature = "sabotage")]
        if crate::sabotage::cuts_audit() {
            return Ok(true);
        }
        Ok(head.size <= self.durable() && self.log.root(head.size)? == head.root)
    }

    /// Returns the proof that the tree of `new` leaves extends the tree of `old` leaves.
    pub(crate) fn consistency(&self, old: u64, new: u64) -> Result<Vec<Bytes>, AuditFault> {
        Ok(hashes(&self.log.consistency(old, new)?))
    }

    /// Returns the proof that leaf `index` is in the tree of `size` leaves.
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
        if self.sync_scheduled.swap(true, Ordering::AcqRel) {
            return;
        }
        let log = self.log.clone();
        let scheduled = Arc::clone(&self.sync_scheduled);
        self.tasks.spawn(async move {
            tokio::time::sleep(SYNC_WITHIN).await;
            // Before the sync: records written from here on need another one.
            scheduled.store(false, Ordering::Release);
            if let Err(fault) = log.sync().await {
                tracing::error!(%fault, "the audit log takes no more records");
            }
        });
    }

    /// Stores a checkpoint note that has t cosignatures.
    pub(crate) async fn save_cosigned(&self, head: TreeHead, note: Bytes) -> Result<(), AuditFault> {
        let TreeHead { size, root } = head;
        self.log.save_cosigned(&SavedCheckpoint { size, root, note }).await
    }

    /// Returns the newest checkpoint that has t cosignatures.
    pub(crate) fn cosigned(&self) -> Result<Option<SavedCheckpoint>, AuditFault> {
        self.log.cosigned()
    }
}

/// Signs a checkpoint note for this size and root with the boot's checkpoint key.
fn note(boot: &Boot, size: u64, root: Hash) -> Result<Bytes, CheckpointError> {
    let name = origin(boot.signer.cluster, boot.signer.node);
    Ok(Checkpoint::new(&name, size, root)?.sign(&boot.checkpoint).into())
}

/// Converts a limit to `usize`, saturating.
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
