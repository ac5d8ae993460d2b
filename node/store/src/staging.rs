//! Staging of an incoming snapshot. Its records form a generation of the state that is not active yet.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use symbolon_consensus::chain::ChainValue;
use symbolon_consensus::{NameKey, Record, Staging, StoreFault};

use crate::engine::{Op, Space};
use crate::keys;
use crate::store::StoreInner;
use crate::view::{RecordReader, encode_name_entry};

/// An incoming Raft snapshot that is being written to the database. It forms a new copy (generation) of the replicated
/// state, which stays inactive until it is installed.
pub(crate) struct StagedState {
    store: Arc<StoreInner>,
    generation: u32,
    /// Whether the installation of the snapshot has begun. From then on its records may be the active state, so they
    /// must not be cleared.
    installing: bool,
    _lock: StagingLock,
}

/// The exclusive lock for writing an incoming Raft snapshot to the database, as the next copy of the replicated state.
/// Without it, a second writer could change records that were already verified, even after they have become active.
struct StagingLock(Arc<StoreInner>);

impl StagingLock {
    fn acquire(store: &Arc<StoreInner>) -> Result<Self, StoreFault> {
        let was_locked = store.staging.swap(true, Ordering::AcqRel);
        #[cfg(feature = "sabotage")]
        let was_locked = was_locked && !symbolon_sabotage::Bug::StagingShared.on();
        if was_locked {
            return Err(StoreFault::Staging);
        }
        Ok(Self(Arc::clone(store)))
    }
}

impl Drop for StagingLock {
    fn drop(&mut self) {
        self.0.staging.store(false, Ordering::Release);
    }
}

impl StagedState {
    pub(crate) fn begin(store: Arc<StoreInner>) -> Result<Self, StoreFault> {
        let staging_lock = StagingLock::acquire(&store)?;
        let current = *store.generation.read();
        let generation = current.checked_add(1).ok_or(StoreFault::Corrupt {
            what: "generation",
            kind: 0,
        })?;
        let staged = Self {
            store,
            generation,
            installing: false,
            _lock: staging_lock,
        };
        staged.clear()?;
        Ok(staged)
    }

    fn clear(&self) -> Result<(), StoreFault> {
        self.store.engine.write(vec![clear_generation(self.generation)])
    }

    fn seal(&self, key: Vec<u8>, plaintext: &[u8]) -> Result<Op, StoreFault> {
        let value = self.store.barrier.seal(Space::State, &key, plaintext)?;
        Ok(Op::Put {
            space: Space::State,
            key,
            value,
        })
    }
}

pub(crate) fn clear_generation(generation: u32) -> Op {
    let from = keys::generation(generation);
    Op::DeleteRange {
        space: Space::State,
        until: keys::after_prefix(&from),
        from,
    }
}

impl Staging for StagedState {
    fn put(&mut self, records: &[Record]) -> Result<(), StoreFault> {
        let ops = records
            .iter()
            .map(|(key, value)| self.seal(keys::record(self.generation, key), value));
        self.store.engine.write(ops.collect::<Result<_, _>>()?)
    }

    fn put_names(&mut self, names: &[(NameKey, Bytes)]) -> Result<(), StoreFault> {
        let barrier = &self.store.barrier;
        let ops = names.iter().map(|(key, value)| {
            let parent = barrier.parent(key.kind, &key.parent)?;
            let name = barrier.name(key.kind, &key.parent, &key.name)?;
            self.seal(
                keys::name(self.generation, key.kind, &parent, &name),
                &encode_name_entry(&key.name, value)?,
            )
        });
        self.store.engine.write(ops.collect::<Result<_, _>>()?)
    }

    fn scan(&self, after: Option<&[u8]>, limit: usize, bytes_max: usize) -> Result<Vec<Record>, StoreFault> {
        let records = RecordReader {
            database: &*self.store.engine,
            barrier: &self.store.barrier,
            generation: self.generation,
            cache: None,
        };
        records.scan(&[], after, limit, bytes_max)
    }

    fn install(mut self: Box<Self>, index: u64, chain: ChainValue, applied: Bytes) -> Result<(), StoreFault> {
        let store = Arc::clone(&self.store);
        let commit_guard = store.state_cache.begin_replacement();
        let mut generation = store.generation.write();
        let ops = vec![
            self.seal(keys::applied(self.generation), &applied)?,
            store.encrypted_put(Space::Chain, keys::index(index), &chain)?,
            store.encrypted_put(Space::Local, keys::GENERATION.to_vec(), &self.generation.to_be_bytes())?,
            clear_generation(*generation),
        ];
        // If this write fails, its effect is unknown. The next opening of the store clears the generation that is not
        // active.
        self.installing = true;
        store.engine.write_durably(ops)?;
        *generation = self.generation;
        commit_guard.finish();
        Ok(())
    }
}

impl Drop for StagedState {
    fn drop(&mut self) {
        if !self.installing
            && let Err(fault) = self.clear()
        {
            // The records are cleared when the store is next opened.
            tracing::warn!(%fault, "could not remove the records of an abandoned snapshot");
        }
    }
}
