//! A node as the witness of the other nodes' audit logs (docs/specs/audit.md; C2SP tlog-witness). It cosigns a
//! checkpoint only if the checkpoint extends the last one that it cosigned for the same log, and stores it durably
//! before it sends the cosignature. A log with two different trees of one size is forked: the witness keeps both notes,
//! and never cosigns for that log again.
//!
//! It remembers one note of each log, and two more of a forked one, however much the log sends.

use bytes::Bytes;
use std::collections::BTreeMap;
use std::future::Future;
use symbolon_crypto::Hash;
use symbolon_crypto::checkpoint::{BadCheckpoint, Checkpoint};
use symbolon_crypto::cosignature::{attach, cosign, verify_cosignature};
use symbolon_crypto::limits::PROOF_HASHES_MAX;
use symbolon_crypto::provider::Verify;
use symbolon_crypto::sign::{Ed25519SigningKey, Ed25519VerifyingKey};
use symbolon_crypto::witness::{Judged, TreeHead, judge};
use symbolon_wire::ids::ClusterId;
use symbolon_wire::{audit, v1};

/// The maximum size in bytes of a note, which is a signed checkpoint of an audit log: the log's name, size and root
/// hash, and one signature.
pub const NOTE_BYTES_MAX: usize = 512;

/// Persistent storage for a node's role as a witness, in which it cosigns checkpoints of other nodes' audit logs.
/// Everything is durable when a call returns.
pub trait WitnessStorage {
    /// Replaces the stored note (signed checkpoint) of the audit log of node `log` with its newest one.
    fn store_note(&self, log: u16, note: Bytes) -> impl Future<Output = Result<(), NoteNotStored>> + Send;
    /// Stores two contradictory signed checkpoints of the audit log of node `log`, as evidence that it has signed two
    /// different histories.
    fn store_fork(
        &self,
        log: u16,
        first: Bytes,
        second: Bytes,
    ) -> impl Future<Output = Result<(), NoteNotStored>> + Send;
}

/// The error for a signed checkpoint of an audit log that could not be stored. The checkpoint is then not cosigned.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the checkpoint to cosign cannot be stored: {reason}")]
pub struct NoteNotStored {
    /// The error message from storage.
    pub reason: String,
}

/// A node's answer to a request to cosign a checkpoint (size and root hash) of another node's audit log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    /// The checkpoint was cosigned. This is the signature line.
    Cosigned(String),
    /// The checkpoint was not cosigned. The value is the last signed checkpoint that this node has stored for that
    /// audit log, or empty if there is none.
    Known(Bytes),
    /// The audit log is forked: its node has signed two contradictory checkpoints. This is returned once, and later
    /// requests are rejected.
    Forked {
        /// The signed checkpoint that this node had stored earlier.
        first: Bytes,
        /// The signed checkpoint from the request, which contradicts the stored one.
        second: Bytes,
    },
}

/// The reason why a request to cosign is rejected without an [`Answer`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CosignError {
    /// A checkpoint is invalid, or was not signed by the node that owns the audit log.
    #[error("a note of the offer is refused: {0}")]
    Note(#[from] BadCheckpoint),
    /// The Merkle consistency proof has an invalid hash, or too many hashes.
    #[error("the proof of the offer is invalid")]
    Proof,
    /// The audit log to be cosigned is known to be forked: its node has signed two different histories.
    #[error("this log is forked")]
    Forked,
    /// The offered checkpoint cannot be stored, so it is not cosigned.
    #[error(transparent)]
    Memory(#[from] NoteNotStored),
}

/// The name, signing key and time with which a witness cosigns another node's checkpoint.
#[derive(Debug, Clone, Copy)]
pub struct Cosigner<'a> {
    /// The name of the cosigning node, as it appears in the signature line.
    pub name: &'a str,
    /// The private key with which this node cosigns checkpoints of audit logs.
    pub key: &'a Ed25519SigningKey,
    /// The time of the cosignature, seconds since 1970.
    pub time_s: u64,
}

#[derive(Debug, Clone)]
struct StoredCheckpoint {
    note: Bytes,
    head: TreeHead,
}

/// A node's state as a witness. It holds the last checkpoint that the node cosigned for each other node's audit log. It
/// also records which of those logs are known to have conflicting histories (forks).
#[derive(Debug)]
pub struct Witness {
    cluster: ClusterId,
    last_cosigned: BTreeMap<u16, StoredCheckpoint>,
    forked: BTreeMap<u16, (Bytes, Bytes)>,
}

impl Witness {
    /// Restores what this node knows about the other nodes' audit logs from its [`WitnessStorage`]. `notes` holds the
    /// last signed checkpoint of each log, and `forked` the pairs of checkpoints that contradict each other.
    ///
    /// # Errors
    /// [`BadCheckpoint`] if a stored note does not parse, which means that the storage is damaged.
    pub fn restore(
        cluster: ClusterId,
        notes: impl IntoIterator<Item = (u16, Bytes)>,
        forked: impl IntoIterator<Item = (u16, (Bytes, Bytes))>,
    ) -> Result<Self, BadCheckpoint> {
        let parse = |(log, note): (u16, Bytes)| {
            let head = Checkpoint::read_unverified(&note)?.head();
            Ok((log, StoredCheckpoint { note, head }))
        };
        Ok(Self {
            cluster,
            last_cosigned: notes.into_iter().map(parse).collect::<Result<_, _>>()?,
            forked: forked.into_iter().collect(),
        })
    }

    /// Returns the nodes whose audit logs are known to be forked, which means that they have conflicting histories.
    pub fn forked(&self) -> impl Iterator<Item = u16> {
        self.forked.keys().copied()
    }

    /// Returns the last signed checkpoint that is stored for the audit log of node `log`, or empty bytes if there is
    /// none.
    #[must_use]
    pub fn stored_note(&self, log: u16) -> Bytes {
        self.last_cosigned
            .get(&log)
            .map(|stored| stored.note.clone())
            .unwrap_or_default()
    }

    /// Forgets the last checkpoint of the audit log of node `log`, because operators have recorded a gap in that log.
    /// Evidence of a fork is kept.
    pub fn forget_note(&mut self, log: u16) {
        self.last_cosigned.remove(&log);
    }

    /// Handles a request (`offer`) to cosign a checkpoint of an audit log. `log` is the index of the node that owns
    /// that log, and its checkpoints must be signed by `key`. Requests are handled one at a time, because `self` stays
    /// borrowed until the offered checkpoint is stored.
    ///
    /// # Errors
    /// [`CosignError`].
    pub async fn handle_offer(
        &mut self,
        log: u16,
        key: &Ed25519VerifyingKey,
        offer: &v1::Cosign,
        cosigner: Cosigner<'_>,
        storage: &impl WitnessStorage,
        verify: &(impl Verify + ?Sized),
    ) -> Result<Answer, CosignError> {
        if self.forked.contains_key(&log) {
            return Err(CosignError::Forked);
        }
        if offer.checkpoint.is_empty() {
            return Ok(Answer::Known(self.stored_note(log)));
        }
        let origin = audit::origin(self.cluster, log);
        let verify_note = |note: &Bytes| {
            if note.len() > NOTE_BYTES_MAX {
                return Err(BadCheckpoint::TooLong { found: note.len() });
            }
            Ok(Checkpoint::verify(note, &origin, key, verify)?.head())
        };
        let offered_head = verify_note(&offer.checkpoint)?;
        let start = match offer.start.is_empty() {
            true => None,
            false => Some(verify_note(&offer.start)?),
        };
        let proof = parse_proof(&offer.consistency).ok_or(CosignError::Proof)?;
        let stored_head = self.last_cosigned.get(&log).map(|stored| stored.head);
        match judge(stored_head, start, offered_head, &proof) {
            Judged::Extends => {
                let note = offer.checkpoint.clone();
                let remembered = storage.store_note(log, note.clone()).await;
                #[cfg(feature = "sabotage")]
                let remembered = if symbolon_sabotage::Bug::CosignedUnremembered.on() {
                    Ok(())
                } else {
                    remembered
                };
                remembered?;
                self.last_cosigned.insert(
                    log,
                    StoredCheckpoint {
                        note,
                        head: offered_head,
                    },
                );
            }
            Judged::Same => {}
            Judged::Behind | Judged::OtherStart | Judged::Unproved => return Ok(Answer::Known(self.stored_note(log))),
            Judged::Forked => {
                let first = self.stored_note(log);
                let offered_contradicts = stored_head.is_some_and(|stored_head| stored_head.size == offered_head.size);
                let second = match offered_contradicts {
                    true => offer.checkpoint.clone(),
                    false => offer.start.clone(),
                };
                // Remember the fork in memory first: even if the disk is full, this log must stay forked.
                self.forked.insert(log, (first.clone(), second.clone()));
                storage.store_fork(log, first.clone(), second.clone()).await?;
                return Ok(Answer::Forked { first, second });
            }
        }
        let line = cosign(&offer.checkpoint, cosigner.name, cosigner.time_s, cosigner.key)?;
        Ok(Answer::Cosigned(line))
    }
}

/// Parses the hashes of a Merkle consistency proof. Returns `None` if one is invalid, or there are too many.
#[must_use]
pub fn parse_proof(hashes: &[Bytes]) -> Option<Vec<Hash>> {
    if hashes.len() > PROOF_HASHES_MAX {
        return None;
    }
    hashes.iter().map(|hash| Hash::try_from(hash.as_ref()).ok()).collect()
}

/// A checkpoint of this node's own audit log, with the cosignatures that have been collected for it so far.
#[derive(Debug, Clone)]
pub struct CosignatureCollector {
    cluster: ClusterId,
    note: String,
    cosigners: Vec<u16>,
}

impl CosignatureCollector {
    /// Creates a collector for `note`, a signed checkpoint of this node's own audit log.
    #[must_use]
    pub fn new(cluster: ClusterId, note: String) -> Self {
        Self {
            cluster,
            note,
            cosigners: Vec::new(),
        }
    }

    /// Adds the cosignature of the witness `node` to the checkpoint, if the signature in `line` is valid under the
    /// witness's public `key`. Each node counts once.
    ///
    /// # Errors
    /// [`BadCheckpoint`].
    pub fn add(
        &mut self,
        node: u16,
        key: &Ed25519VerifyingKey,
        line: &str,
        verify: &(impl Verify + ?Sized),
    ) -> Result<(), BadCheckpoint> {
        if self.cosigners.contains(&node) {
            return Ok(());
        }
        let note = attach(&self.note, line)?;
        verify_cosignature(note.as_bytes(), &audit::witness(self.cluster, node), key, verify)?;
        self.note = note;
        self.cosigners.push(node);
        Ok(())
    }

    /// Returns the number of nodes that have cosigned.
    #[must_use]
    pub fn count(&self) -> usize {
        self.cosigners.len()
    }

    /// Returns the text of the signed checkpoint, with the cosignatures collected so far.
    #[must_use]
    pub fn note(&self) -> &str {
        &self.note
    }
}
