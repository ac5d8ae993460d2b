//! The interface to a store. `symbolon-store` has two implementations: RocksDB, and one in memory that loses unsynced
//! writes.

use std::sync::Arc;

use bytes::Bytes;

use crate::chain::ChainValue;
use crate::records::{NameKey, Record};
use crate::{Changes, View};

/// The reason why a store operation failed. It is cheap to clone, because one failed sync fails every caller that waits
/// for it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StoreFault {
    /// Too little space is left to continue safely. Nothing was written; free space and try again.
    #[error("the disk is full: {free_bytes} bytes free, {reserve_bytes} are kept in reserve; free some space")]
    DiskFull {
        /// The free space that is available to this process.
        free_bytes: u64,
        /// The free space below which writes are rejected.
        reserve_bytes: u64,
    },
    /// The operating system or the database engine reports a failure.
    #[error("{operation} failed: {detail}; check the disk, then restart the node")]
    Io {
        /// The operation that failed.
        operation: &'static str,
        /// The engine's error message. It names files, never contents.
        detail: Arc<str>,
    },
    /// A stored item fails authentication or does not decode: the disk is bad, or the item was changed.
    #[error(
        "stored {what} (kind {kind}) is corrupt; keep this disk, and restore the node from its backup: symbolon-node restore"
    )]
    Corrupt {
        /// The affected part of the store.
        what: &'static str,
        /// The first byte of the item's key, which identifies its kind.
        kind: u8,
    },
    /// The store has lost records without a checksum showing it.
    #[error(
        "the store has lost a write-ahead log (db/db/*.log) or the end of its MANIFEST; put that file back, or restore the \
         node from an intact backup: symbolon-node restore --replace"
    )]
    Incomplete,
    /// The store was encrypted with a different key than the one given to open it (the node's state key).
    #[error("the state key does not open this store: it belongs to another node, or was replaced")]
    WrongStateKey,
    /// The store is in use by another process.
    #[error("the store is open in another process")]
    Locked,
    /// The data to store exceeds its size limit.
    #[error("{what} of {bytes} bytes exceeds {bytes_max}")]
    TooLarge {
        /// A description of the data that is too large to store.
        what: &'static str,
        /// The item's size.
        bytes: usize,
        /// The size limit that was exceeded, in bytes.
        bytes_max: usize,
    },
    /// The store has been shut down, or an earlier failure stopped it.
    #[error("the store has stopped")]
    Stopped,
    /// Another snapshot is being received or installed.
    #[error("another snapshot is being received or installed")]
    Staging,
}

impl From<StoreFault> for std::io::Error {
    fn from(fault: StoreFault) -> Self {
        Self::other(fault)
    }
}

/// A callback that is called once, from any thread, when a write to the log is durable or has failed. It must not
/// block.
pub type CompletionCallback = Box<dyn FnOnce(Result<(), StoreFault>) + Send>;

/// The durability that a write to the log must reach before the store reports it as complete.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Durability {
    /// The write is complete after it has been synced to disk.
    Synced,
    /// The write is complete after a sync to disk, which the store may delay for a few milliseconds so that a later
    /// write shares it.
    SyncedSoon,
    /// The write is complete without a sync. It becomes durable with the next sync at the latest.
    Lazy,
}

/// Identifies one of the few values that the store keeps beside the log, such as the Raft vote.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Slot {
    /// The member's current Raft vote.
    Vote = 1,
    /// The id of the last entry that is known to be committed.
    Committed = 2,
    /// The id of the last entry that was purged from the log.
    Purged = 3,
    /// The metadata of the newest snapshot whose records have been hashed. That snapshot may not yet be the one that is
    /// sent to other members.
    Mark = 4,
    /// The metadata of the current snapshot, which is sent to members that have fallen behind the log.
    Snapshot = 5,
}

/// One operation in a call of [`Storage::submit`]. The operations of one call are atomic, and calls take effect in
/// order.
#[derive(Debug, Clone)]
pub enum LogOp {
    /// Appends an entry, and overwrites any entry under the same index.
    Append {
        /// The entry's index.
        index: u64,
        /// The encoded Raft log entry.
        bytes: Bytes,
    },
    /// Removes all entries from `index` on.
    CutFrom {
        /// The first removed index.
        index: u64,
    },
    /// Removes all entries up to `index`.
    PurgeTo {
        /// The last removed index.
        index: u64,
    },
    /// Replaces the value in a [`Slot`].
    Set {
        /// The slot to write.
        slot: Slot,
        /// The encoded value.
        bytes: Bytes,
    },
}

/// The persistent state of the log when it is opened.
#[derive(Debug, Clone, Default)]
pub struct StoredLogState {
    /// The member's encoded Raft vote, from [`Slot::Vote`].
    pub vote: Option<Bytes>,
    /// The encoded id of the last entry that is known to be committed, from [`Slot::Committed`].
    pub committed: Option<Bytes>,
    /// The encoded id of the last entry that was purged from the log, from [`Slot::Purged`].
    pub purged: Option<Bytes>,
    /// The index and the encoded bytes of the last log entry.
    pub last: Option<(u64, Bytes)>,
}

/// The storage for a member's log, applied state and snapshots. All calls but [`Storage::submit`] may block for a short
/// read or an unsynced write.
pub trait Storage: Send + Sync + 'static {
    /// Loads the persistent state of the log.
    ///
    /// # Errors
    /// [`StoreFault`].
    fn load(&self) -> Result<StoredLogState, StoreFault>;

    /// Returns one of the values that are stored beside the log, such as the Raft vote, or `None` if it is not set.
    ///
    /// # Errors
    /// [`StoreFault`].
    fn slot(&self, slot: Slot) -> Result<Option<Bytes>, StoreFault>;

    /// Queues log operations. `done` is called when they have reached the requested durability, or have failed.
    fn submit(&self, ops: Vec<LogOp>, durability: Durability, done: CompletionCallback);

    /// Returns the entries of `from..until` that the log holds, ascending without gaps: about `bytes_max` bytes of
    /// them, but at least one. Sees what [`Storage::submit`] has reported done.
    ///
    /// # Errors
    /// [`StoreFault`].
    fn read_log(&self, from: u64, until: u64, bytes_max: usize) -> Result<Vec<(u64, Bytes)>, StoreFault>;

    /// Returns the encoded position up to which the log is applied, as passed to the last [`Storage::commit`].
    ///
    /// # Errors
    /// [`StoreFault`].
    fn applied(&self) -> Result<Option<Bytes>, StoreFault>;

    /// Returns a view of the records that the applied log entries have produced. The view stays consistent until it is
    /// dropped.
    fn view(&self) -> Box<dyn View + '_>;

    /// Writes the changes of an applied batch, its hash chain values and the new applied position. The write is atomic
    /// but not synced: after a crash, the log is applied again from the state on disk.
    ///
    /// # Errors
    /// [`StoreFault`]; nothing was written.
    fn commit(&self, changes: Changes, chain: &[(u64, ChainValue)], applied: Bytes) -> Result<(), StoreFault>;

    /// Returns the value of the log's hash chain at `index`, if it is still kept.
    ///
    /// # Errors
    /// [`StoreFault`].
    fn chain_at(&self, index: u64) -> Result<Option<ChainValue>, StoreFault>;

    /// Keeps a read-only copy of the current state for a snapshot, labelled with the log index `index`. The copy
    /// survives a restart.
    ///
    /// # Errors
    /// [`StoreFault`].
    fn freeze(&self, index: u64) -> Result<Arc<dyn Frozen>, StoreFault>;

    /// Returns the read-only copies of the state that are kept for snapshots, ascending by log index.
    ///
    /// # Errors
    /// [`StoreFault`].
    fn frozen_states(&self) -> Result<Vec<Arc<dyn Frozen>>, StoreFault>;

    /// Deletes the read-only copies of the state up to the log index `upto`, except those at the indices in `except`.
    /// Each is deleted once its last reader is done. Newer copies stay, because one may be taken at any moment.
    ///
    /// # Errors
    /// [`StoreFault`].
    fn delete_frozen_states(&self, upto: u64, except: &[u64]) -> Result<(), StoreFault>;

    /// Opens a staging area for the records of a received snapshot. No other can be opened until this one is installed
    /// or dropped. Otherwise a sender could write into an area that was already checked, and so decide the new state.
    ///
    /// # Errors
    /// [`StoreFault::Staging`] while there is another staging area, or the fault.
    fn stage(&self) -> Result<Box<dyn Staging>, StoreFault>;

    /// Checks that there is disk space for more data of the given kind.
    ///
    /// # Errors
    /// [`StoreFault::DiskFull`] if not, or the fault that stopped the store.
    fn check_writable(&self, kind: WriteKind) -> Result<(), StoreFault>;
}

/// The origin of data to be stored. It decides whether the write may use the disk space that the store holds in
/// reserve.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteKind {
    /// Newly proposed data, which may not use the reserved disk space.
    New,
    /// Log entries that a leader has already accepted. They may use half of the disk space that the store holds in
    /// reserve. Otherwise members whose disks fill up a little before the leader's would block the commit of the
    /// entries that free space.
    Replicated,
}

/// A read-only copy of the replicated state at one log index.
pub trait Frozen: Send + Sync {
    /// Returns the log index at which this read-only copy of the replicated state was made.
    fn index(&self) -> u64;

    /// Returns the encoded position up to which the log had been applied when this copy was taken (see
    /// [`Storage::commit`]).
    ///
    /// # Errors
    /// [`StoreFault`].
    fn applied(&self) -> Result<Bytes, StoreFault>;

    /// Returns records ascending by key, strictly after `after`: at most `limit` and about `bytes_max` bytes, but at
    /// least one if there is one.
    ///
    /// # Errors
    /// [`StoreFault`].
    fn scan(&self, after: Option<&[u8]>, limit: usize, bytes_max: usize) -> Result<Vec<Record>, StoreFault>;
}

/// A staging area for records that are being received from a peer. They are discarded if it is dropped without
/// [`Staging::install`].
pub trait Staging: Send + Sync {
    /// Adds records. The caller ensures ascending keys.
    ///
    /// # Errors
    /// [`StoreFault`].
    fn put(&mut self, records: &[Record]) -> Result<(), StoreFault>;

    /// Adds entries to the index that looks up records by name, for the snapshot that is being received.
    ///
    /// # Errors
    /// [`StoreFault`].
    fn put_names(&mut self, names: &[(NameKey, Bytes)]) -> Result<(), StoreFault>;

    /// Returns the records of the snapshot that is being received, in ascending order of key, starting strictly after
    /// `after`. The result has at most `limit` records and about `bytes_max` bytes, but is empty only if no records
    /// remain.
    ///
    /// # Errors
    /// [`StoreFault`].
    fn scan(&self, after: Option<&[u8]>, limit: usize, bytes_max: usize) -> Result<Vec<Record>, StoreFault>;

    /// Replaces the replicated state with the records of the received snapshot, atomically and durably. `index` is the
    /// snapshot's last log index, and `chain` is the log's running hash at that index.
    ///
    /// # Errors
    /// [`StoreFault`]; the old state stays.
    fn install(self: Box<Self>, index: u64, chain: ChainValue, applied: Bytes) -> Result<(), StoreFault>;
}
