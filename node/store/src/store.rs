//! The store of one node.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use bytes::Bytes;
use parking_lot::RwLock;
use symbolon_consensus::chain::ChainValue;
use symbolon_consensus::limits::{CHAIN_KEPT, CHAIN_STRIDE};
use symbolon_consensus::{
    Changes, CompletionCallback, Durability, Frozen, LogOp, NameKey, Slot, Staging, Storage, StoreFault,
    StoredLogState, View, WriteKind,
};

use crate::audit::AuditLog;
use crate::barrier::Barrier;
use crate::engine::{Engine, MemoryUsage, Op, Read, Space};
use crate::frozen_state::FrozenState;
use crate::keys;
use crate::local::{LocalCache, LocalRecords};
use crate::memory::{MemoryDisk, MemoryEngine};
use crate::options::Options;
use crate::rocks::RocksEngine;
use crate::staging::{StagedState, clear_generation};
use crate::state_cache::StateCache;
use crate::view::{RecordReader, encode_name_entry};

pub use crate::view::StoreView;

/// The encrypted database with all data that a node stores. Clones share it, and the database closes when the last one
/// is dropped.
#[derive(Clone)]
pub struct Store {
    inner: Arc<StoreInner>,
}

/// The state that all handles of a [`Store`] share.
pub(crate) struct StoreInner {
    pub(crate) engine: Box<dyn Engine>,
    pub(crate) barrier: Arc<Barrier>,
    /// The number of the active copy (generation) of the replicated state, which increases when a snapshot is
    /// installed. It is read-locked while a view is taken, so that no view sees a half-installed snapshot.
    pub(crate) generation: RwLock<u32>,
    /// Whether an incoming Raft snapshot is being written to the database, as a new and still inactive copy of the
    /// replicated state.
    pub(crate) staging: AtomicBool,
    /// The cache of recently used records of the replicated state.
    pub(crate) state_cache: StateCache,
    /// The cache of recently read records that only this node has.
    pub(crate) local_cache: Arc<LocalCache>,
    reserve_bytes: u64,
    /// Each [`ReserveLoan`] holds a clone.
    reserve_loans: Arc<()>,
}

/// While this value exists, new writes may use half of the store's reserve.
#[derive(Debug)]
#[must_use]
pub struct ReserveLoan {
    _count: Arc<()>,
}

impl std::fmt::Debug for Store {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Store")
            .field("barrier", &self.inner.barrier)
            .finish_non_exhaustive()
    }
}

impl StoreInner {
    /// Encrypts `plaintext`, and returns the database operation that stores it under `key`.
    pub(crate) fn encrypted_put(&self, space: Space, key: Vec<u8>, plaintext: &[u8]) -> Result<Op, StoreFault> {
        let value = self.barrier.seal(space, &key, plaintext)?;
        Ok(Op::Put { space, key, value })
    }

    /// Reads and decrypts the value under `key`.
    pub(crate) fn get(&self, space: Space, key: &[u8]) -> Result<Option<Vec<u8>>, StoreFault> {
        let sealed = self.engine.get(space, key)?;
        sealed.map(|sealed| self.barrier.open(space, key, &sealed)).transpose()
    }

    /// Fails if the disk has less free space than the store keeps in reserve. For [`WriteKind::Replicated`], half of
    /// the reserve is enough.
    pub(crate) fn check_free_space(&self, kind: WriteKind) -> Result<(), StoreFault> {
        let free_bytes = self.engine.free_bytes()?;
        let reserve_bytes = match kind {
            WriteKind::New if Arc::strong_count(&self.reserve_loans) == 1 => self.reserve_bytes,
            WriteKind::New | WriteKind::Replicated => self.reserve_bytes.div_ceil(2),
        };
        if free_bytes < reserve_bytes {
            return Err(StoreFault::DiskFull {
                free_bytes,
                reserve_bytes,
            });
        }
        Ok(())
    }

    fn name_key(&self, generation: u32, key: &NameKey) -> Result<Vec<u8>, StoreFault> {
        let parent = self.barrier.parent(key.kind, &key.parent)?;
        let name = self.barrier.name(key.kind, &key.parent, &key.name)?;
        Ok(keys::name(generation, key.kind, &parent, &name))
    }

    fn log_op(&self, op: LogOp) -> Result<Op, StoreFault> {
        let space = Space::Log;
        match op {
            LogOp::Append { index, bytes } => self.encrypted_put(space, keys::index(index), &bytes),
            LogOp::CutFrom { index } => Ok(Op::DeleteRange {
                space,
                from: keys::index(index),
                until: keys::INDEX_END.to_vec(),
            }),
            LogOp::PurgeTo { index } => {
                let until = index
                    .checked_add(1)
                    .map_or_else(|| keys::INDEX_END.to_vec(), keys::index);
                Ok(Op::DeleteRange {
                    space,
                    from: keys::index(0),
                    until,
                })
            }
            LogOp::Set { slot, bytes } => self.encrypted_put(Space::Local, keys::slot(slot), &bytes),
        }
    }
}

impl Store {
    /// Opens, or creates, a node's database under `path`.
    ///
    /// # Errors
    /// [`StoreFault::WrongStateKey`], [`StoreFault::Locked`], or the error that the database reports.
    pub fn open(path: &Path, options: Options) -> Result<Self, StoreFault> {
        Self::with_engine(Box::new(RocksEngine::open(path, options.may_compact)?), options)
    }

    /// Opens the store on a simulated disk.
    ///
    /// # Errors
    /// As [`Store::open`].
    pub fn open_in_memory(disk: &MemoryDisk, options: Options) -> Result<Self, StoreFault> {
        Self::with_engine(Box::new(MemoryEngine::open(disk)), options)
    }

    fn with_engine(engine: Box<dyn Engine>, options: Options) -> Result<Self, StoreFault> {
        let reserve_bytes = options.reserve_bytes;
        let header = engine.get(Space::Local, keys::HEADER)?;
        let (barrier, header) = Barrier::from_header(options, header.as_deref())?;
        engine.write_durably(vec![Op::Put {
            space: Space::Local,
            key: keys::HEADER.to_vec(),
            value: header,
        }])?;
        let inner = StoreInner {
            engine,
            barrier: Arc::new(barrier),
            generation: RwLock::new(0),
            staging: AtomicBool::new(false),
            state_cache: StateCache::default(),
            local_cache: Arc::default(),
            reserve_bytes,
            reserve_loans: Arc::default(),
        };
        let generation = read_generation(&*inner.engine, &inner.barrier)?;
        *inner.generation.write() = generation;
        // Clear the records that an interrupted snapshot installation left behind.
        if let Some(next) = generation.checked_add(1) {
            inner.engine.write(vec![clear_generation(next)])?;
        }
        Ok(Self { inner: Arc::new(inner) })
    }

    /// Returns a consistent view of the replicated state, as of the last applied log entry.
    #[must_use]
    pub fn reader(&self) -> StoreView<'_> {
        let cache = self.inner.state_cache.handle();
        let generation = self.inner.generation.read();
        StoreView {
            database: self.inner.engine.snapshot(),
            barrier: &self.inner.barrier,
            generation: *generation,
            cache,
        }
    }

    /// Returns a handle to the records that only this node has.
    #[must_use]
    pub fn local(&self) -> LocalRecords {
        LocalRecords::new(Arc::clone(&self.inner))
    }

    /// Opens the node's audit log. Open it once, and share the handle.
    ///
    /// # Errors
    /// [`crate::AuditFault`] if the log's Merkle tree does not match its leaves or its checkpoint.
    pub fn audit(&self) -> Result<AuditLog, crate::AuditFault> {
        AuditLog::open(Arc::clone(&self.inner))
    }

    /// Copies the current store and its frozen states to `to`, which must not exist. `to` must be on the store's file
    /// system, because the copy shares the store's files through hard links.
    ///
    /// # Errors
    /// Returns the error that the database reports.
    pub fn copy(&self, to: &Path) -> Result<(), StoreFault> {
        std::fs::create_dir_all(to).map_err(crate::rocks::fault::filesystem_error("copying the store"))?;
        self.inner.engine.copy(to, self.copied_log_bytes_max()?)
    }

    /// Returns the size up to which a copy takes the write-ahead log as it is. A flush makes the copy smaller, but can
    /// cause a compaction, and frozen states then keep the replaced tables. So it needs room for all tables again.
    fn copied_log_bytes_max(&self) -> Result<u64, StoreFault> {
        let sizes = Space::ALL.into_iter().map(|space| self.inner.engine.space_bytes(space));
        let compaction_bytes = sizes
            .sum::<Result<u64, _>>()?
            .saturating_add(crate::limits::WAL_BYTES_MAX);
        let (free_bytes, reserve_bytes) = (self.free_bytes()?, self.inner.reserve_bytes);
        Ok(match free_bytes.saturating_sub(reserve_bytes) < compaction_bytes {
            // Replicated writes need half of the reserve, so the copy gets at most half of what exceeds that.
            true => free_bytes.saturating_sub(reserve_bytes / 2) / 2,
            false => 0,
        })
    }

    /// Returns whether a copy may stay. It may use a quarter of the reserve, which is half of a [`ReserveLoan`].
    ///
    /// # Errors
    /// [`StoreFault::Io`].
    pub fn has_room_for_copy(&self) -> Result<bool, StoreFault> {
        Ok(self.free_bytes()? >= self.inner.reserve_bytes / 4 * 3)
    }

    /// Keeps the store writable while a copy takes space that will soon be free again.
    pub fn lend_reserve(&self) -> ReserveLoan {
        ReserveLoan {
            _count: Arc::clone(&self.inner.reserve_loans),
        }
    }

    /// Returns whether the disk has less free space than the whole reserve.
    ///
    /// # Errors
    /// [`StoreFault::Io`].
    pub fn is_in_reserve(&self) -> Result<bool, StoreFault> {
        Ok(self.free_bytes()? < self.inner.reserve_bytes)
    }

    /// Returns how many times the database has been synced to disk.
    #[must_use]
    pub fn sync_count(&self) -> u64 {
        self.inner.engine.sync_count()
    }

    /// Returns the free space on the store's disk, in bytes.
    ///
    /// # Errors
    /// [`StoreFault::Io`].
    pub fn free_bytes(&self) -> Result<u64, StoreFault> {
        self.inner.engine.free_bytes()
    }

    /// Returns the memory that the database uses.
    ///
    /// # Errors
    /// [`StoreFault::Io`].
    pub fn memory_usage(&self) -> Result<MemoryUsage, StoreFault> {
        self.inner.engine.memory_usage()
    }

    fn wrap_frozen(&self, index: u64, database: Arc<dyn Read>) -> Result<Arc<dyn Frozen>, StoreFault> {
        let barrier = Arc::clone(&self.inner.barrier);
        let generation = read_generation(&*database, &barrier)?;
        Ok(Arc::new(FrozenState {
            index,
            database,
            barrier,
            generation,
        }))
    }
}

/// Reads the number of the active copy (generation) of the replicated state, which increases with each installed
/// snapshot. Returns 0 if none is stored.
fn read_generation(database: &(impl Read + ?Sized), barrier: &Barrier) -> Result<u32, StoreFault> {
    let Some(sealed) = database.get(Space::Local, keys::GENERATION)? else {
        return Ok(0);
    };
    let bytes = barrier.open(Space::Local, keys::GENERATION, &sealed)?;
    let bytes = bytes.as_array().ok_or(StoreFault::Corrupt {
        what: "generation",
        kind: 2,
    })?;
    Ok(u32::from_be_bytes(*bytes))
}

impl Storage for Store {
    fn load(&self) -> Result<StoredLogState, StoreFault> {
        let last = self.inner.engine.last(Space::Log, &keys::index(0), keys::INDEX_END)?;
        let last = match last {
            Some((key, sealed)) => {
                let index = keys::index_of(&key).ok_or(StoreFault::Corrupt { what: "log", kind: 0 })?;
                Some((index, Bytes::from(self.inner.barrier.open(Space::Log, &key, &sealed)?)))
            }
            None => None,
        };
        Ok(StoredLogState {
            vote: self.slot(Slot::Vote)?,
            committed: self.slot(Slot::Committed)?,
            purged: self.slot(Slot::Purged)?,
            last,
        })
    }

    fn slot(&self, slot: Slot) -> Result<Option<Bytes>, StoreFault> {
        Ok(self.inner.get(Space::Local, &keys::slot(slot))?.map(Bytes::from))
    }

    fn submit(&self, ops: Vec<LogOp>, durability: Durability, done: CompletionCallback) {
        match ops.into_iter().map(|op| self.inner.log_op(op)).collect() {
            Ok(ops) => self.inner.engine.submit(ops, durability, done),
            Err(fault) => done(Err(fault)),
        }
    }

    fn read_log(&self, from: u64, until: u64, bytes_max: usize) -> Result<Vec<(u64, Bytes)>, StoreFault> {
        let (first, end) = (keys::index(from), keys::index(until));
        let pairs = self
            .inner
            .engine
            .scan(Space::Log, &first, &end, usize::MAX, bytes_max)?;
        let mut entries: Vec<(u64, Bytes)> = Vec::with_capacity(pairs.len());
        for (key, sealed) in pairs {
            let index = keys::index_of(&key).ok_or(StoreFault::Corrupt { what: "log", kind: 0 })?;
            if entries
                .last()
                .is_some_and(|(previous_index, _)| previous_index.checked_add(1) != Some(index))
            {
                return Err(StoreFault::Corrupt {
                    what: "log order",
                    kind: 0,
                });
            }
            entries.push((index, Bytes::from(self.inner.barrier.open(Space::Log, &key, &sealed)?)));
        }
        Ok(entries)
    }

    fn applied(&self) -> Result<Option<Bytes>, StoreFault> {
        let generation = *self.inner.generation.read();
        RecordReader {
            database: &*self.inner.engine,
            barrier: &self.inner.barrier,
            generation,
            cache: None,
        }
        .applied()
    }

    fn view(&self) -> Box<dyn View + '_> {
        Box::new(self.reader())
    }

    fn commit(&self, changes: Changes, chain: &[(u64, ChainValue)], applied: Bytes) -> Result<(), StoreFault> {
        let inner = &self.inner;
        let generation = *inner.generation.read();
        let space = Space::State;
        let mut ops = Vec::with_capacity(changes.records.len() + changes.names.len() + 2 * chain.len() + 1);
        let mut written_records = Vec::with_capacity(changes.records.len() + 1);
        for (key, value) in changes.records {
            let key = keys::record(generation, &key);
            ops.push(match value {
                Some(value) => {
                    written_records.push((key.clone(), value.clone()));
                    inner.encrypted_put(space, key, &value)?
                }
                None => Op::Delete { space, key },
            });
        }
        for (name, value) in changes.names {
            let key = inner.name_key(generation, &name)?;
            ops.push(match value {
                Some(value) => inner.encrypted_put(space, key, &encode_name_entry(&name.name, &value)?)?,
                None => Op::Delete { space, key },
            });
        }
        for (index, value) in chain {
            ops.push(inner.encrypted_put(Space::Chain, keys::index(*index), value)?);
            if let Some(old) = index
                .checked_sub(CHAIN_KEPT)
                .filter(|old| !old.is_multiple_of(CHAIN_STRIDE))
            {
                ops.push(Op::Delete {
                    space: Space::Chain,
                    key: keys::index(old),
                });
            }
        }
        ops.push(inner.encrypted_put(space, keys::applied(generation), &applied)?);
        written_records.push((keys::applied(generation), applied));
        let commit_guard = inner.state_cache.begin_commit(ops.iter().filter_map(state_key));
        inner.engine.write(ops)?;
        commit_guard.insert(written_records);
        commit_guard.finish();
        Ok(())
    }

    fn chain_at(&self, index: u64) -> Result<Option<ChainValue>, StoreFault> {
        let corrupt = StoreFault::Corrupt { what: "chain", kind: 0 };
        match self.inner.get(Space::Chain, &keys::index(index))? {
            Some(bytes) => bytes.as_array().copied().map(Some).ok_or(corrupt),
            None => Ok(None),
        }
    }

    fn freeze(&self, index: u64) -> Result<Arc<dyn Frozen>, StoreFault> {
        self.wrap_frozen(index, self.inner.engine.freeze(index)?)
    }

    fn frozen_states(&self) -> Result<Vec<Arc<dyn Frozen>>, StoreFault> {
        self.inner
            .engine
            .frozen_states()?
            .into_iter()
            .map(|(index, database)| self.wrap_frozen(index, database))
            .collect()
    }

    fn delete_frozen_states(&self, upto: u64, except: &[u64]) -> Result<(), StoreFault> {
        self.inner.engine.remove_frozen_states(upto, except)
    }

    fn stage(&self) -> Result<Box<dyn Staging>, StoreFault> {
        Ok(Box::new(StagedState::begin(Arc::clone(&self.inner))?))
    }

    fn check_writable(&self, kind: WriteKind) -> Result<(), StoreFault> {
        self.inner.check_free_space(kind)
    }
}

/// Returns the database key that `op` changes in the replicated state, or `None` if it does not change that state.
fn state_key(op: &Op) -> Option<&[u8]> {
    match op {
        Op::Put { space, key, .. } | Op::Delete { space, key } if *space == Space::State => Some(key),
        _ => None,
    }
}
