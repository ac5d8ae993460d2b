//! Snapshots: the records as of one marked log entry, which members other than the sender confirm with their
//! signatures.
//!
//! State root = SHA-256 over `enc(record key, plaintext record)` of all replicated records in ascending key order
//! (docs/contributing/design/consensus.md). It excludes a node's private data and the name index.

use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use sha2::{Digest, Sha256};
use tokio::time::Instant;

use crate::chain::{ChainValue, hash_field, membership_bytes, membership_from_bytes};
use crate::entry::{AppliedState, put_log_id};
use crate::limits::{CHUNK_BYTES_MAX, RECORDS_PER_YIELD, SNAPSHOT_HASH_DUTY_DIVISOR};
use crate::records::Record;
use crate::storage::{Frozen, Slot, Staging, Storage, StoreFault};
use crate::types::{RaftSnapshotMeta, StoredMembership, log_id, term_of};

/// Version of the stored and sent form of [`SnapshotMeta`].
const VERSION: u8 = 1;

/// The metadata of a snapshot. Members sign it to confirm that they have the same state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotMeta {
    /// The incarnation of the cluster: restoring from a backup begins a new one.
    pub incarnation: u64,
    /// The index of the log entry at which the snapshot was taken. The snapshot covers all entries up to this one.
    pub index: u64,
    /// The Raft term of the last log entry that the snapshot covers.
    pub term: u64,
    /// The value of the log's hash chain at the last entry that the snapshot covers.
    pub chain: ChainValue,
    /// The SHA-256 hash over all records of the snapshot.
    pub state_root: [u8; 32],
    /// The number of key-value records in the snapshot.
    pub records: u64,
    /// The total size in bytes of the snapshot's records, including their storage keys.
    pub bytes: u64,
    /// The Raft membership as of the last log entry that the snapshot covers.
    pub(crate) membership: StoredMembership,
}

impl SnapshotMeta {
    /// Returns the index of the snapshot that the member with this store sends to others, or 0.
    ///
    /// # Errors
    /// [`StoreFault`].
    pub fn current_index(store: &dyn Storage) -> Result<u64, StoreFault> {
        let meta = store.slot(Slot::Snapshot)?.and_then(|bytes| Self::decode(&bytes));
        Ok(meta.map_or(0, |meta| meta.index))
    }

    /// Returns the hash of this metadata, which members sign. It covers every field: if it covered only the records,
    /// the sender could choose the snapshot's term, membership and size.
    #[must_use]
    pub fn digest(&self) -> [u8; 32] {
        #[cfg(feature = "sabotage")]
        if symbolon_sabotage::Bug::SnapshotMetaUnsigned.on() {
            return self.state_root;
        }
        let mut hash = Sha256::new();
        hash_field(&mut hash, b"symbolon/v1/snapshot/meta");
        hash_field(&mut hash, &self.encode());
        hash.finalize().into()
    }

    pub(crate) fn to_raft_meta(&self) -> RaftSnapshotMeta {
        RaftSnapshotMeta {
            last_log_id: Some(log_id(self.term, self.index)),
            last_membership: self.membership.clone(),
        }
    }

    pub(crate) fn to_applied_state(&self) -> AppliedState {
        AppliedState {
            last: log_id(self.term, self.index),
            chain: self.chain,
            membership: self.membership.clone(),
        }
    }

    pub(crate) fn encode(&self) -> Bytes {
        let membership = membership_bytes(self.membership.membership());
        let mut out = BytesMut::with_capacity(128 + membership.len());
        out.put_u8(VERSION);
        out.put_u64(self.incarnation);
        put_log_id(&mut out, &log_id(self.term, self.index));
        out.put_slice(&self.chain);
        out.put_slice(&self.state_root);
        out.put_u64(self.records);
        out.put_u64(self.bytes);
        match self.membership.log_id() {
            Some(id) => {
                out.put_u8(1);
                put_log_id(&mut out, id);
            }
            None => out.put_u8(0),
        }
        out.put_slice(&membership);
        out.freeze()
    }

    pub(crate) fn decode(mut bytes: &[u8]) -> Option<Self> {
        if bytes.try_get_u8().ok()? != VERSION {
            return None;
        }
        let incarnation = bytes.try_get_u64().ok()?;
        let term = bytes.try_get_u64().ok()?;
        let index = bytes.try_get_u64().ok()?;
        let (mut chain, mut state_root) = ([0; 32], [0; 32]);
        bytes.try_copy_to_slice(&mut chain).ok()?;
        bytes.try_copy_to_slice(&mut state_root).ok()?;
        let records = bytes.try_get_u64().ok()?;
        let size = bytes.try_get_u64().ok()?;
        let membership_id = match bytes.try_get_u8().ok()? {
            0 => None,
            1 => Some(log_id(bytes.try_get_u64().ok()?, bytes.try_get_u64().ok()?)),
            _ => return None,
        };
        let membership = StoredMembership::new(membership_id, membership_from_bytes(bytes).ok()?);
        Some(Self {
            incarnation,
            index,
            term,
            chain,
            state_root,
            records,
            bytes: size,
            membership,
        })
    }
}

/// The reason why a snapshot was rejected. The state is unchanged.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SnapshotRefused {
    /// The members' signatures that came with the snapshot are not sufficient to confirm its metadata.
    #[error("the snapshot at {index} is not vouched for: {reason}")]
    NotVouchedFor {
        /// The log index at which the rejected snapshot was taken.
        index: u64,
        /// The reason why the signatures are insufficient, as the [`SnapshotGuard`] reports it.
        reason: &'static str,
    },
    /// The snapshot belongs to another incarnation of the cluster. Each restore from a backup begins a new incarnation.
    #[error("the snapshot belongs to incarnation {theirs}, this node to {ours}")]
    OtherIncarnation {
        /// The snapshot's incarnation number, which changes when the cluster is restored from a backup.
        theirs: u64,
        /// This node's incarnation number, which changes when the cluster is restored from a backup.
        ours: u64,
    },
    /// The hash of the received records differs from the hash (the state root) in the snapshot's signed metadata.
    #[error("the snapshot at {index} does not have the state root that was vouched for")]
    StateRoot {
        /// The snapshot's index.
        index: u64,
    },
    /// The snapshot is older than what this node has applied.
    #[error("the snapshot at {index} is not ahead of this node, which has applied, or was given, {applied}")]
    Stale {
        /// The snapshot's index.
        index: u64,
        /// The index that this node has applied or received.
        applied: u64,
    },
    /// The other nodes have not confirmed that their logs agree with this node's. Once the snapshot has replaced the
    /// state, a divergence could no longer be detected.
    #[error(
        "the other nodes' logs are not known to agree with this node's up to {applied}, which the snapshot at {index} would replace"
    )]
    Unsettled {
        /// The snapshot's index.
        index: u64,
        /// The index of the last log entry that this node has applied.
        applied: u64,
    },
}

/// The interface that provides and checks the evidence for snapshots, which is the signatures of other members. The
/// node implements it, because it knows the roster and the keys.
pub trait SnapshotGuard: Send + Sync + 'static {
    /// Checks that `evidence`, the members' signatures that came with a snapshot, proves its metadata `meta`. It is
    /// called before any of the snapshot's records is accepted.
    ///
    /// # Errors
    /// [`SnapshotRefused`] with the reason if it does not.
    fn accept(&self, meta: &SnapshotMeta, evidence: &[u8]) -> Result<(), SnapshotRefused>;

    /// Returns the signatures that prove this node's snapshot to the member `to`, in at most
    /// [`crate::limits::EVIDENCE_BYTES_MAX`] bytes. Returns `None` until enough members that `to` trusts have signed.
    /// Until then, the snapshot is not sent.
    fn evidence(&self, meta: &SnapshotMeta, to: u64) -> Option<Bytes>;

    /// Returns whether the other nodes' logs agree with this node's up to the index `applied`, so that a received
    /// snapshot may replace this node's state. If that is not known yet, this method asks the other nodes, and must be
    /// called again later.
    fn may_replace_state(&self, applied: u64) -> bool;

    /// Asks for a new snapshot, because the current one cannot be read.
    fn request_snapshot(&self) {}
}

/// A [`SnapshotGuard`] with which no snapshot is ever accepted or sent, for a cluster that never purges its log.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoSnapshots;

impl SnapshotGuard for NoSnapshots {
    fn accept(&self, meta: &SnapshotMeta, _evidence: &[u8]) -> Result<(), SnapshotRefused> {
        Err(SnapshotRefused::NotVouchedFor {
            index: meta.index,
            reason: "this node does not accept snapshots",
        })
    }

    fn evidence(&self, _meta: &SnapshotMeta, _to: u64) -> Option<Bytes> {
        None
    }

    fn may_replace_state(&self, _applied: u64) -> bool {
        false
    }
}

/// A snapshot in the form that openraft passes around: its metadata and the source of its records.
pub(crate) struct SnapshotData {
    pub(crate) meta: SnapshotMeta,
    pub(crate) source: Source,
}

/// The location of a snapshot's records.
pub(crate) enum Source {
    /// The records are in a read-only copy of the state in this node's store.
    Frozen(Arc<dyn Frozen>),
    /// The records were received from a peer into a staging area, and checked against the hash in the snapshot's
    /// metadata.
    Staged(Box<dyn Staging>),
}

impl std::fmt::Debug for SnapshotData {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "SnapshotData(index {})", self.meta.index)
    }
}

/// An incremental hasher for the state root, which is the hash over all records of a snapshot.
#[derive(Clone, Default)]
pub(crate) struct StateRootHasher {
    hash: Sha256,
    pub(crate) records: u64,
    pub(crate) bytes: u64,
    last_key: Option<Vec<u8>>,
}

impl StateRootHasher {
    /// Adds a snapshot's records to the hash. Returns `false` unless their keys are in strictly ascending order.
    pub(crate) fn add(&mut self, records: &[Record]) -> bool {
        for (key, value) in records {
            if self.last_key.as_ref().is_some_and(|last| last >= key) {
                return false;
            }
            hash_field(&mut self.hash, key);
            let hashed: &[u8] = value;
            #[cfg(feature = "sabotage")]
            let hashed = if symbolon_sabotage::Bug::StateRootWithoutValues.on() {
                &[]
            } else {
                hashed
            };
            hash_field(&mut self.hash, hashed);
            self.records = self.records.saturating_add(1);
            let size = u64::try_from(key.len().saturating_add(value.len())).unwrap_or(u64::MAX);
            self.bytes = self.bytes.saturating_add(size);
            self.last_key = Some(key.clone());
        }
        true
    }

    pub(crate) fn finish(self) -> [u8; 32] {
        self.hash.finalize().into()
    }
}

/// Computes the [`SnapshotMeta`] of a read-only copy of the state by reading all its records, which may take minutes.
/// To leave the processors to other work, it runs for at most 1/[`SNAPSHOT_HASH_DUTY_DIVISOR`] of the time and pauses
/// for the rest.
pub(crate) async fn compute_metadata(frozen: &dyn Frozen, incarnation: u64) -> Result<SnapshotMeta, StoreFault> {
    let applied = AppliedState::decode(&frozen.applied()?)?;
    let mut root = StateRootHasher::default();
    let mut after: Option<Vec<u8>> = None;
    loop {
        let started_at = Instant::now();
        let records = frozen.scan(after.as_deref(), RECORDS_PER_YIELD, CHUNK_BYTES_MAX)?;
        let Some((last, _)) = records.last() else { break };
        after = Some(last.clone());
        if !root.add(&records) {
            return Err(StoreFault::Corrupt {
                what: "snapshot order",
                kind: 0,
            });
        }
        // On a busy machine the work takes longer, and so does the pause. In virtual time, neither takes any.
        let pause = started_at.elapsed().saturating_mul(SNAPSHOT_HASH_DUTY_DIVISOR - 1);
        match pause.is_zero() {
            true => tokio::task::yield_now().await,
            false => tokio::time::sleep(pause).await,
        }
    }
    Ok(SnapshotMeta {
        incarnation,
        index: applied.last.index,
        term: term_of(&applied.last),
        chain: applied.chain,
        records: root.records,
        bytes: root.bytes,
        state_root: root.finish(),
        membership: applied.membership,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Mutex;
    use std::time::Duration;

    fn meta(membership: StoredMembership) -> SnapshotMeta {
        SnapshotMeta {
            incarnation: 1,
            index: 2,
            term: 3,
            chain: [4; 32],
            state_root: [5; 32],
            records: 6,
            bytes: 7,
            membership,
        }
    }

    #[test]
    fn metas_survive_their_encoding_and_truncated_ones_do_not_decode() {
        let meta = meta(StoredMembership::new(Some(log_id(1, 1)), Default::default()));
        let bytes = meta.encode();
        assert_eq!(SnapshotMeta::decode(&bytes), Some(meta));
        for length in 0..bytes.len() {
            assert_eq!(SnapshotMeta::decode(&bytes[..length]), None, "{length}");
        }
    }

    #[test]
    fn every_field_of_a_meta_changes_what_is_signed_for_it() {
        let voters = |ids: [u64; 2]| {
            let configs = vec![ids.into_iter().collect()];
            StoredMembership::new(
                Some(log_id(1, 1)),
                crate::types::Membership::new_with_defaults(configs, []),
            )
        };
        let meta = meta(voters([1, 2]));
        assert_eq!(meta.digest(), meta.clone().digest());
        let changes: [fn(&mut SnapshotMeta); 8] = [
            |meta| meta.incarnation = 2,
            |meta| meta.index = 3,
            |meta| meta.term = 2,
            |meta| meta.chain[0] ^= 1,
            |meta| meta.state_root[0] ^= 1,
            |meta| meta.records += 1,
            |meta| meta.bytes = u64::MAX,
            |meta| meta.membership = StoredMembership::default(),
        ];
        for (nth, change) in changes.iter().enumerate() {
            let mut other = meta.clone();
            change(&mut other);
            assert_ne!(other.digest(), meta.digest(), "{nth}");
        }
        let other = SnapshotMeta {
            membership: voters([1, 3]),
            ..meta.clone()
        };
        assert_ne!(other.digest(), meta.digest());
    }

    #[test]
    fn the_state_root_is_the_hash_of_its_written_out_encoding() {
        let records = vec![
            (b"a".to_vec(), Bytes::from_static(b"xy")),
            (b"b".to_vec(), Bytes::new()),
        ];
        let mut root = StateRootHasher::default();
        assert!(root.add(&records));
        let encoding: &[u8] = &[0, 0, 0, 1, b'a', 0, 0, 0, 2, b'x', b'y', 0, 0, 0, 1, b'b', 0, 0, 0, 0];
        let expected: [u8; 32] = Sha256::digest(encoding).into();
        assert_eq!((root.records, root.bytes), (2, 4));
        assert_eq!(root.finish(), expected);
    }

    #[test]
    fn records_out_of_order_or_twice_have_no_state_root() {
        let record = |key: &[u8]| (key.to_vec(), Bytes::new());
        assert!(!StateRootHasher::default().add(&[record(b"b"), record(b"a")]));
        assert!(!StateRootHasher::default().add(&[record(b"a"), record(b"a")]));
    }

    /// A state that returns its records one at a time, each after some work.
    struct SlowState {
        records: u8,
        busy_time: Mutex<Duration>,
    }

    impl Frozen for SlowState {
        fn index(&self) -> u64 {
            1
        }

        fn applied(&self) -> Result<Bytes, StoreFault> {
            let applied = AppliedState {
                last: log_id(1, 1),
                chain: [4; 32],
                membership: StoredMembership::default(),
            };
            Ok(applied.encode())
        }

        fn scan(&self, after: Option<&[u8]>, _: usize, _: usize) -> Result<Vec<Record>, StoreFault> {
            let next = after.map_or(0, |key| key[0] + 1);
            if next == self.records {
                return Ok(Vec::new());
            }
            let started_at = Instant::now();
            std::thread::sleep(Duration::from_millis(4));
            *self.busy_time.lock().unwrap() += started_at.elapsed();
            Ok(vec![(vec![next], Bytes::new())])
        }
    }

    /// Without pauses, describing 100,000 secrets keeps the processors of three nodes busy for seconds.
    #[tokio::test]
    async fn describing_a_state_pauses_for_most_of_the_time() {
        let slow = SlowState {
            records: 20,
            busy_time: Mutex::default(),
        };
        let started_at = Instant::now();
        let meta = compute_metadata(&slow, 1).await.unwrap();
        let (elapsed, busy_time) = (started_at.elapsed(), *slow.busy_time.lock().unwrap());
        assert_eq!(meta.records, 20);
        assert!(
            elapsed >= busy_time * SNAPSHOT_HASH_DUTY_DIVISOR,
            "{elapsed:?}, of it {busy_time:?} at work"
        );
    }

    #[test]
    fn each_seeded_bug_is_found_by_its_test_here() {
        symbolon_sabotage::caught_in(file!());
    }
}
