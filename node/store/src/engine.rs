//! The database interface that the store needs. Two modules implement it: [`crate::rocks`] and [`crate::memory`].

use std::path::Path;
use std::sync::Arc;

use symbolon_consensus::{Done, Durability, StoreFault};

/// A key space of the database, which is a column family in RocksDB.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub(crate) enum Space {
    /// Raft log.
    Log = 1,
    /// Replicated records, names, and the log position up to which they are applied.
    State = 2,
    /// Records that only this node has.
    Local = 3,
    /// Audit log.
    Audit = 4,
    /// The values of the hash chain over the log, by index.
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

/// One write. Keys are as on disk, values are sealed.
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
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Put { key, value, .. } => key.len().saturating_add(value.len()),
            Self::Delete { key, .. } => key.len(),
            Self::DeleteRange { from, until, .. } => from.len().saturating_add(until.len()),
        }
    }
}

/// A key and its sealed value.
pub(crate) type Pair = (Vec<u8>, Vec<u8>);

/// A frozen copy of the database that is kept for a snapshot, with its log index.
pub(crate) type RetainedState = (u64, Arc<dyn Read>);

/// Reads from the database as it is now, or from a snapshot of it.
pub(crate) trait Read: Send + Sync {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Vec<u8>>, StoreFault>;

    /// Returns at most `limit` pairs with keys in `from..until`, in ascending order. Stops after `bytes_max` bytes of
    /// values, but not before the first pair.
    fn scan(
        &self,
        space: Space,
        from: &[u8],
        until: &[u8],
        limit: usize,
        bytes_max: usize,
    ) -> Result<Vec<Pair>, StoreFault>;

    /// Returns the pair with the highest key in `from..until`.
    fn last(&self, space: Space, from: &[u8], until: &[u8]) -> Result<Option<Pair>, StoreFault>;
}

/// Memory that a database and its kept states use, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemoryUsage {
    /// Written data that is not flushed to files yet.
    pub memtables: u64,
    /// Recently read blocks of files.
    pub cache: u64,
    /// The index and filter of each open file. They grow with the file's content.
    pub readers: u64,
}

/// A database with one write-ahead log.
pub(crate) trait Engine: Read + 'static {
    /// Returns a snapshot of the current database.
    fn snapshot(&self) -> Box<dyn Read + '_>;

    /// Writes atomically. Readers see the write immediately, and it becomes durable with the next sync, in order.
    fn write(&self, ops: Vec<Op>) -> Result<(), StoreFault>;

    /// Like [`Engine::write`], and durable on return. For rare writes: each costs a sync of its own.
    fn write_durably(&self, ops: Vec<Op>) -> Result<(), StoreFault>;

    /// Queues an atomic write; submissions take effect in order and share syncs. `done` runs on any thread.
    fn submit(&self, ops: Vec<Op>, durability: Durability, done: Done);

    /// Keeps the current state of the database under `index`, durably. Repeating an index returns the same state.
    fn freeze(&self, index: u64) -> Result<Arc<dyn Read>, StoreFault>;

    /// Copies the current database to `to`, which must not exist; on one file system the copy shares files.
    fn copy(&self, to: &Path) -> Result<(), StoreFault>;

    /// Returns the kept states in ascending order of index.
    fn frozen(&self) -> Result<Vec<RetainedState>, StoreFault>;

    /// Drops the kept states up to `upto`, except those at `except`, once nobody reads them.
    fn forget_frozen(&self, upto: u64, except: &[u64]) -> Result<(), StoreFault>;

    /// Returns the free disk space that is available to this process, in bytes.
    fn free_bytes(&self) -> Result<u64, StoreFault>;

    /// Returns the number of bytes that a space occupies.
    fn space_bytes(&self, space: Space) -> Result<u64, StoreFault>;

    /// Returns the memory that the database and its kept states use.
    fn held(&self) -> Result<MemoryUsage, StoreFault>;

    /// Returns the number of syncs so far.
    fn syncs(&self) -> u64;
}
