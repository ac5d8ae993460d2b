//! The database interface that the store needs. Two modules implement it: [`crate::rocks`] and [`crate::memory`].

use std::path::Path;
use std::sync::Arc;

use symbolon_consensus::{CompletionCallback, Durability, StoreFault};

/// A key space of the database, which is a column family in RocksDB.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub(crate) enum Space {
    /// The Raft log.
    Log = 1,
    /// The replicated state: its records, the index for looking them up by name, and the position of the last applied
    /// log entry.
    State = 2,
    /// Records that only this node has.
    Local = 3,
    /// The node's audit log.
    Audit = 4,
    /// The values of the hash chain over the Raft log, by log index.
    Chain = 5,
}

impl Space {
    pub(crate) const ALL: [Self; 5] = [Self::Log, Self::State, Self::Local, Self::Audit, Self::Chain];

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Log => "log",
            Self::State => "state",
            Self::Local => "local",
            Self::Audit => "audit",
            Self::Chain => "chain",
        }
    }
}

/// One write operation on the database. Its keys are in their on-disk form, and its values are already encrypted.
#[derive(Debug, Clone)]
pub(crate) enum Op {
    Put {
        space: Space,
        key: Vec<u8>,
        value: Vec<u8>,
    },
    Delete {
        space: Space,
        key: Vec<u8>,
    },
    /// Deletes the keys in `from..until`, at a cost that does not depend on their number.
    DeleteRange {
        space: Space,
        from: Vec<u8>,
        until: Vec<u8>,
    },
}

impl Op {
    pub(crate) fn size_bytes(&self) -> usize {
        match self {
            Self::Put { key, value, .. } => key.len().saturating_add(value.len()),
            Self::Delete { key, .. } => key.len(),
            Self::DeleteRange { from, until, .. } => from.len().saturating_add(until.len()),
        }
    }
}

/// A database key and its encrypted value.
pub(crate) type Pair = (Vec<u8>, Vec<u8>);

/// A log index, and the read-only copy of the database from which the Raft snapshot at that index is served.
pub(crate) type RetainedState = (u64, Arc<dyn Read>);

/// Read access to the live database, or to a snapshot of it.
pub(crate) trait Read: Send + Sync {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Vec<u8>>, StoreFault>;

    /// Returns at most `limit` pairs with keys in `from..until`, in ascending order. Stops once the values reach
    /// `bytes_max` bytes, but always includes the first pair.
    fn scan(
        &self,
        space: Space,
        from: &[u8],
        until: &[u8],
        limit: usize,
        bytes_max: usize,
    ) -> Result<Vec<Pair>, StoreFault>;

    /// Returns the key-value pair with the highest database key in `from..until`.
    fn last(&self, space: Space, from: &[u8], until: &[u8]) -> Result<Option<Pair>, StoreFault>;
}

/// The memory that a database uses, in bytes, including its read-only copies for Raft snapshots.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemoryUsage {
    /// The bytes in memtables, which hold writes that are not flushed to files yet.
    pub memtables: u64,
    /// The bytes in the block cache, which holds recently read blocks of files.
    pub cache: u64,
    /// The bytes in RocksDB's table readers, which hold the index and filter of each open file. They grow with the
    /// file's content.
    pub readers: u64,
}

/// A storage engine: a key-value database whose key spaces share one write-ahead log.
pub(crate) trait Engine: Read + 'static {
    /// Returns a snapshot of the current database.
    fn snapshot(&self) -> Box<dyn Read + '_>;

    /// Writes `ops` atomically. Readers see the write immediately. Writes become durable in order, with the next sync.
    fn write(&self, ops: Vec<Op>) -> Result<(), StoreFault>;

    /// Writes `ops` like [`Engine::write`], but returns only when they are durable. Use it for rare writes, because
    /// each call costs a separate sync.
    fn write_durably(&self, ops: Vec<Op>) -> Result<(), StoreFault>;

    /// Queues an atomic write, and calls `done` with its result, on any thread. Queued writes take effect in order and
    /// share syncs.
    fn submit(&self, ops: Vec<Op>, durability: Durability, done: CompletionCallback);

    /// Creates a durable, read-only copy of the current database for the snapshot at log index `index`. If a copy for
    /// this index exists, returns that copy.
    fn freeze(&self, index: u64) -> Result<Arc<dyn Read>, StoreFault>;

    /// Copies the current database and its frozen states into the empty directory `to`, through hard links. A
    /// write-ahead log of less than `log_bytes_max` is copied, and a larger one is first flushed into tables.
    fn copy(&self, to: &Path, log_bytes_max: u64) -> Result<(), StoreFault>;

    /// Returns all read-only copies of the database that are kept for Raft snapshots, in ascending order of log index.
    fn frozen_states(&self) -> Result<Vec<RetainedState>, StoreFault>;

    /// Removes the read-only database copies for Raft snapshots with a log index up to `upto`, except those listed in
    /// `except`. Each is deleted once it has no readers.
    fn remove_frozen_states(&self, upto: u64, except: &[u64]) -> Result<(), StoreFault>;

    /// Returns the free disk space that is available to this process, in bytes.
    fn free_bytes(&self) -> Result<u64, StoreFault>;

    /// Returns the number of bytes that `space` occupies. A space is a separate group of keys and values in the
    /// database (a column family in RocksDB).
    fn space_bytes(&self, space: Space) -> Result<u64, StoreFault>;

    /// Returns the memory that the database uses, including its read-only copies for Raft snapshots.
    fn memory_usage(&self) -> Result<MemoryUsage, StoreFault>;

    /// Returns how many times the write-ahead log has been synced to disk.
    fn sync_count(&self) -> u64;
}
