//! This node's audit log, in the form that the policy gate needs, and its checkpoints.

use crate::archive::Archive;
use crate::member::Boot;
use crate::tasks::Tasks;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use symbolon_consensus::WriteKind;
use symbolon_crypto::Hash;
use symbolon_crypto::checkpoint::{BadCheckpoint, Checkpoint};
use symbolon_crypto::witness::TreeHead;
use symbolon_custody::gate::{AuditFailed, AuditLog};
use symbolon_store::{AuditFault, SavedCheckpoint, StoreFault};
use symbolon_wire::audit::origin;

/// The maximum delay before buffered audit records are synced to disk. A power failure may lose them until then.
const SYNC_DELAY: Duration = Duration::from_millis(50);

/// The durability that an audit record must reach before a fragment is released.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum AuditMode {
    /// A fragment is released only after its audit record is synced to disk.
    #[default]
    Durable,
    /// A fragment is released once its audit record is written. A power failure may lose the last records.
    Buffered,
}

/// How soon appended audit entries are synced to disk.
#[derive(Clone, Copy)]
pub(crate) enum Urgency {
    /// The audit entries are synced to disk immediately.
    Now,
    /// The audit entries are synced to disk within a few milliseconds, together with another write if one arrives.
    Soon,
}

/// The audit log of one node.
pub(crate) struct NodeAudit {
    log: symbolon_store::AuditLog,
    mode: AuditMode,
    /// Whether a sync of the audit log to disk is scheduled. That sync will cover everything that is written before it
    /// begins.
    sync_scheduled: Arc<AtomicBool>,
    archive: Option<Archive>,
    tasks: Tasks,
}

/// The result of reading a range of the audit log: the entries or, if they are unavailable, their hashes.
pub(crate) enum Entries {
    /// The entries as they were logged.
    Leaves(Vec<Bytes>),
    /// Only the hashes of the audit entries, because the entries were archived and are now missing from the archive.
    Archived(Vec<Bytes>),
}

/// An error while creating a checkpoint of the audit log.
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

    /// Returns the number of entries in the audit log that are durably stored.
    pub(crate) fn durable_size(&self) -> u64 {
        let size = self.log.size();
        #[cfg(feature = "sabotage")]
        let size = crate::sabotage::reported_size(size);
        size
    }

    /// Returns at most `limit` entries, starting at `from`. Returns fewer if they are large, or spread over archive
    /// files and the database.
    pub(crate) fn entries(&self, from: u64, limit: u64) -> Result<Entries, AuditFault> {
        match self.database_entries(from, limit) {
            Err(AuditFault::Forgotten { kept_from }) => {
                let mut hashes = self.log.hashes(from, saturating_usize(limit.min(kept_from - from)))?;
                let archive = self.archive.as_ref();
                let leaves = archive.map_or_else(Vec::new, |archive| archive.entries(from, &hashes));
                Ok(if leaves.is_empty() {
                    // A missing file must not hide the next one.
                    if let Some(start) = archive.and_then(|archive| archive.next_file_start(from)) {
                        hashes.truncate(saturating_usize(start - from));
                    }
                    Entries::Archived(self::hashes_to_bytes(&hashes))
                } else {
                    Entries::Leaves(leaves)
                })
            }
            result => result.map(Entries::Leaves),
        }
    }

    /// Returns at most `limit` audit log entries, starting at index `from`. Reads only the database, and not the
    /// archive of old entries.
    pub(crate) fn database_entries(&self, from: u64, limit: u64) -> Result<Vec<Bytes>, AuditFault> {
        #[cfg(feature = "sabotage")]
        let limit = limit.min(self.durable_size().saturating_sub(from));
        let leaves = self.log.leaves(from, saturating_usize(limit))?;
        Ok(leaves.into_iter().map(Bytes::from).collect())
    }

    /// Returns the index of the oldest audit log entry that is still stored in the node's database.
    pub(crate) fn first_database_index(&self) -> u64 {
        self.log.kept_from()
    }

    /// Returns the hashes of at most `limit` audit entries, starting at index `from`. Only full tiles (fixed-size
    /// blocks of the log's Merkle tree) are read.
    pub(crate) fn hashes(&self, from: u64, limit: u64) -> Result<Vec<Hash>, AuditFault> {
        self.log.hashes(from, saturating_usize(limit))
    }

    /// Deletes the audit entries before index `until` from the node's database. Returns the index of the first entry
    /// that remains.
    pub(crate) async fn delete_before(&self, until: u64) -> Result<u64, AuditFault> {
        self.log.forget(until).await
    }

    /// Returns a checkpoint (the audit log's size and Merkle root) that covers all entries synced to disk, signed by
    /// this boot. The checkpoint is stored, because the log must still match it after a restart.
    pub(crate) async fn checkpoint(&self, boot: &Boot) -> Result<Bytes, CheckpointError> {
        let size = self.durable_size();
        if let Some(saved) = self.log.checkpoint()?
            && saved.size == size
            && size > 0
        {
            return Ok(saved.note);
        }
        let root = self.log.root(size)?;
        let note = sign_note(boot, size, root)?;
        self.log
            .save_checkpoint(&SavedCheckpoint {
                size,
                root,
                note: note.clone(),
            })
            .await?;
        Ok(note)
    }

    /// Signs a checkpoint (size and Merkle root) of the first `size` audit entries with this boot's key, without
    /// storing it.
    pub(crate) fn sign_checkpoint_at(&self, boot: &Boot, size: u64) -> Result<(Bytes, TreeHead), CheckpointError> {
        let root = self.log.root(size)?;
        Ok((sign_note(boot, size, root)?, TreeHead { size, root }))
    }

    /// Signs a checkpoint (size and Merkle root) of the audit log as it was at `size` entries, as the starting point of
    /// a consistency proof.
    pub(crate) fn sign_earlier_checkpoint(&self, boot: &Boot, size: u64) -> Result<Bytes, CheckpointError> {
        let root = self.log.root(size)?;
        #[cfg(feature = "sabotage")]
        let root = crate::sabotage::earlier_root(root);
        sign_note(boot, size, root)
    }

    /// Returns the Merkle root of the first `size` entries.
    pub(crate) fn root(&self, size: u64) -> Result<Hash, AuditFault> {
        self.log.root(size)
    }

    /// Returns whether this audit log begins with the entries whose count and Merkle root are in `head`.
    pub(crate) fn has_prefix(&self, head: TreeHead) -> Result<bool, AuditFault> {
        #[cfg(feature = "sabotage")]
        if crate::sabotage::truncates_audit_log() {
            return Ok(true);
        }
        Ok(head.size <= self.durable_size() && self.log.root(head.size)? == head.root)
    }

    /// Returns the Merkle proof that the audit log at `new` entries extends the log at `old` entries.
    pub(crate) fn consistency_proof(&self, old: u64, new: u64) -> Result<Vec<Bytes>, AuditFault> {
        Ok(hashes_to_bytes(&self.log.consistency_proof(old, new)?))
    }

    /// Returns the Merkle proof that audit entry `index` is among the log's first `size` entries.
    pub(crate) fn inclusion_proof(&self, index: u64, size: u64) -> Result<Vec<Bytes>, AuditFault> {
        Ok(hashes_to_bytes(&self.log.inclusion_proof(index, size)?))
    }

    /// Appends encoded entries to the audit log, and returns the index of the first.
    pub(crate) async fn append_leaves(
        &self,
        leaves: &[Bytes],
        urgency: Urgency,
        kind: WriteKind,
    ) -> Result<u64, AuditFailed> {
        let audit_error = |fault: StoreFault| AuditFailed {
            reason: fault.to_string(),
        };
        #[cfg(feature = "sabotage")]
        if crate::sabotage::drops_leaves() {
            return Ok(self.log.size());
        }
        let leaves: Vec<Vec<u8>> = leaves.iter().map(|leaf| leaf.to_vec()).collect();
        let log = self.log.with_write_kind(kind);
        match self.mode {
            AuditMode::Durable => {
                let appended = match urgency {
                    Urgency::Now => log.append(&leaves),
                    Urgency::Soon => log.append_soon(&leaves),
                };
                let appended = appended.map_err(audit_error)?;
                let first = appended.first;
                appended.durable().await.map_err(audit_error)?;
                Ok(first)
            }
            AuditMode::Buffered => {
                let first = log.write(&leaves).map_err(audit_error)?;
                self.sync_soon();
                Ok(first)
            }
        }
    }

    /// Waits until all written entries are on disk.
    pub(crate) async fn sync(&self) -> Result<(), StoreFault> {
        self.log.sync().await
    }

    /// Schedules a sync of the audit log, unless one is already scheduled. The sync covers everything written before it
    /// begins.
    fn sync_soon(&self) {
        if self.sync_scheduled.swap(true, Ordering::AcqRel) {
            return;
        }
        let log = self.log.clone();
        let scheduled = Arc::clone(&self.sync_scheduled);
        self.tasks.spawn(async move {
            tokio::time::sleep(SYNC_DELAY).await;
            // Clear the flag before the sync, because records written from here on need another sync.
            scheduled.store(false, Ordering::Release);
            if let Err(fault) = log.sync().await {
                tracing::error!(%fault, "the audit log no longer accepts records");
            }
        });
    }

    /// Stores `note`, a signed checkpoint of this audit log that t other nodes have cosigned. `head` is its size and
    /// Merkle root.
    pub(crate) async fn save_cosigned(&self, head: TreeHead, note: Bytes) -> Result<(), AuditFault> {
        let TreeHead { size, root } = head;
        self.log.save_cosigned(&SavedCheckpoint { size, root, note }).await
    }

    /// Returns the newest checkpoint (size and Merkle root) of this audit log that t other nodes have cosigned.
    pub(crate) fn cosigned(&self) -> Result<Option<SavedCheckpoint>, AuditFault> {
        self.log.cosigned()
    }
}

/// Builds a checkpoint of the audit log from its size and Merkle root, and signs it with the boot's checkpoint key.
fn sign_note(boot: &Boot, size: u64, root: Hash) -> Result<Bytes, CheckpointError> {
    let name = origin(boot.signer.cluster, boot.signer.node);
    Ok(Checkpoint::new(&name, size, root)?.sign(&boot.checkpoint).into())
}

/// Converts a limit to `usize`, saturating.
fn saturating_usize(limit: u64) -> usize {
    usize::try_from(limit).unwrap_or(usize::MAX)
}

fn hashes_to_bytes(proof: &[Hash]) -> Vec<Bytes> {
    proof.iter().map(|hash| Bytes::copy_from_slice(hash)).collect()
}

impl AuditLog for NodeAudit {
    async fn append(&self, leaves: Vec<Bytes>) -> Result<u64, AuditFailed> {
        self.append_leaves(&leaves, Urgency::Now, WriteKind::New).await
    }
}
