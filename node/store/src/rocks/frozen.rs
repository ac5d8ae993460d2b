//! Frozen states: read-only copies of the database from which snapshots are served. Each is a RocksDB checkpoint, which
//! shares the database's files through hard links.
//!
//! ```text
//! <store>/db                    the database
//! <store>/marks/<index>         a checkpoint of it
//! <store>/marks/<index>.part…   one that is not finished, or half removed; removed when the store opens
//! ```

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use rocksdb::checkpoint::Checkpoint;
use rocksdb::{DB, Options};
use symbolon_consensus::StoreFault;

use super::directory::{create_dir_durably, sync_directory};
use super::fault::{filesystem_error, rocksdb_error};
use super::open::Database;
use super::{add_memory_usage, family_descriptors};
use crate::engine::{MemoryUsage, Pair, Read, RetainedState, Space};
use crate::limits::{FROZEN_CACHE_BYTES, FROZEN_OPEN_FILES_MAX};

/// The name of the directory of frozen database copies for snapshots, inside the store's directory.
pub(crate) const FROZEN_DIRECTORY: &str = "marks";
/// The extension of the directory of a database copy (RocksDB checkpoint) that is only partly created or partly
/// removed.
const PARTIAL_EXTENSION: &str = "part";

/// The read-only database copies on disk from which Raft snapshots are served, by log index.
pub(crate) struct FrozenDatabases {
    directory: PathBuf,
    states: Mutex<BTreeMap<u64, Arc<FrozenDatabase>>>,
}

/// A read-only copy of the database for a snapshot. Once it is obsolete, its files are removed when the last reader
/// drops it.
struct FrozenDatabase {
    db: Database,
    path: PathBuf,
    is_obsolete: AtomicBool,
}

impl Drop for FrozenDatabase {
    fn drop(&mut self) {
        if self.is_obsolete.load(Ordering::Acquire)
            && let Err(fault) = remove(&self.path)
        {
            // Removal is retried when the store opens, or when it freezes a state at this index again.
            tracing::warn!(%fault, "failed to remove a saved state");
        }
    }
}

/// Removes the directory of a frozen (read-only) copy of the database. The directory is durably renamed first.
/// Otherwise a crash could leave half of it under its original name, and the store would then fail to open.
fn remove(path: &Path) -> Result<(), StoreFault> {
    let partial_path = path.with_extension(PARTIAL_EXTENSION);
    if partial_path.exists() {
        std::fs::remove_dir_all(&partial_path).map_err(filesystem_error("removing a saved state"))?;
    }
    std::fs::rename(path, &partial_path).map_err(filesystem_error("removing a saved state"))?;
    if let Some(directory) = path.parent() {
        sync_directory(directory)?;
    }
    std::fs::remove_dir_all(&partial_path).map_err(filesystem_error("removing a saved state"))
}

/// Returns whether `path` names an incomplete checkpoint directory. This includes the temporary directories of RocksDB,
/// which creates checkpoints under a longer name.
fn is_partial(path: &Path) -> bool {
    let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    name.split_once('.')
        .is_some_and(|(_, rest)| rest.starts_with(PARTIAL_EXTENSION))
}

fn open(path: PathBuf) -> Result<Arc<FrozenDatabase>, StoreFault> {
    let mut options = Options::default();
    options.set_max_open_files(FROZEN_OPEN_FILES_MAX);
    // RocksDB need not log that it opens a frozen copy.
    options.set_log_level(rocksdb::LogLevel::Fatal);
    let db = DB::open_cf_descriptors_read_only(&options, &path, family_descriptors(FROZEN_CACHE_BYTES), false)
        .map_err(rocksdb_error("opening a saved state"))?;
    Ok(Arc::new(FrozenDatabase {
        db: db.into(),
        path,
        is_obsolete: AtomicBool::new(false),
    }))
}

impl FrozenDatabases {
    pub(crate) fn open(store: &Path) -> Result<Self, StoreFault> {
        let directory = store.join(FROZEN_DIRECTORY);
        create_dir_durably(&directory)?;
        let mut states = BTreeMap::new();
        for entry in std::fs::read_dir(&directory).map_err(filesystem_error("reading a directory"))? {
            let path = entry.map_err(filesystem_error("reading a directory"))?.path();
            let index = path
                .file_name()
                .and_then(|name| name.to_str())
                .and_then(|name| name.parse::<u64>().ok());
            match index {
                Some(index) => {
                    states.insert(index, open(path)?);
                }
                None if is_partial(&path) => {
                    std::fs::remove_dir_all(&path).map_err(filesystem_error("removing an incomplete saved state"))?;
                }
                None => {}
            }
        }
        Ok(Self {
            directory,
            states: Mutex::new(states),
        })
    }

    pub(crate) fn freeze(&self, db: &DB, index: u64) -> Result<Arc<dyn Read>, StoreFault> {
        let mut states = self.states.lock();
        if let Some(frozen) = states.get(&index) {
            return Ok(Arc::clone(frozen) as Arc<dyn Read>);
        }
        let path = self.directory.join(index.to_string());
        let partial_path = self.directory.join(format!("{index}.{PARTIAL_EXTENSION}"));
        if path.exists() {
            remove(&path)?;
        }
        if partial_path.exists() {
            std::fs::remove_dir_all(&partial_path).map_err(filesystem_error("removing an incomplete saved state"))?;
        }
        Checkpoint::new(db)
            .and_then(|checkpoint| checkpoint.create_checkpoint(&partial_path))
            .map_err(rocksdb_error("saving a state"))?;
        std::fs::rename(&partial_path, &path).map_err(filesystem_error("saving a state"))?;
        sync_directory(&self.directory)?;
        let frozen = open(path)?;
        states.insert(index, Arc::clone(&frozen));
        Ok(frozen)
    }

    /// Runs `copy_database`, and links the files of all frozen states into the store directory `to`. No state is frozen
    /// or removed meanwhile, so the copy has exactly the states that a crash at that moment would have left.
    pub(crate) fn copy_with(
        &self,
        to: &Path,
        copy_database: impl FnOnce() -> Result<(), StoreFault>,
    ) -> Result<(), StoreFault> {
        let states = self.states.lock();
        copy_database()?;
        let link = |index: &u64, frozen: &FrozenDatabase| {
            let target = to.join(FROZEN_DIRECTORY).join(index.to_string());
            std::fs::create_dir_all(&target)?;
            for entry in std::fs::read_dir(&frozen.path)? {
                let entry = entry?;
                std::fs::hard_link(entry.path(), target.join(entry.file_name()))?;
            }
            Ok(())
        };
        let mut states = states.iter();
        states.try_for_each(|(index, frozen)| link(index, frozen).map_err(filesystem_error("copying a saved state")))
    }

    pub(crate) fn all(&self) -> Vec<RetainedState> {
        self.states
            .lock()
            .iter()
            .map(|(index, frozen)| (*index, Arc::clone(frozen) as Arc<dyn Read>))
            .collect()
    }

    pub(crate) fn add_memory_usage(&self, usage: &mut MemoryUsage) -> Result<(), StoreFault> {
        self.states
            .lock()
            .values()
            .try_for_each(|frozen| add_memory_usage(&frozen.db, usage))
    }

    pub(crate) fn remove_up_to(&self, upto: u64, except: &[u64]) {
        let mut states = self.states.lock();
        let old_indices = states.keys().copied().filter(|index| *index <= upto);
        let obsolete_indices: Vec<u64> = old_indices.filter(|index| !except.contains(index)).collect();
        for frozen in obsolete_indices.iter().filter_map(|index| states.remove(index)) {
            frozen.is_obsolete.store(true, Ordering::Release);
        }
    }
}

impl Read for FrozenDatabase {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Vec<u8>>, StoreFault> {
        Read::get(&self.db, space, key)
    }

    fn scan(
        &self,
        space: Space,
        from: &[u8],
        until: &[u8],
        limit: usize,
        bytes_max: usize,
    ) -> Result<Vec<Pair>, StoreFault> {
        self.db.scan(space, from, until, limit, bytes_max)
    }

    fn last(&self, space: Space, from: &[u8], until: &[u8]) -> Result<Option<Pair>, StoreFault> {
        self.db.last(space, from, until)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, clippy::indexing_slicing)]
mod tests {
    use super::*;
    use crate::limits::BLOCK_CACHE_BYTES;
    use crate::rocks::{database_options, family};

    /// Checks that reading a whole database copy for a snapshot uses little memory. Without its limit, the block cache
    /// adds 34 MiB to a node's memory at the first snapshot.
    #[test]
    fn reading_a_whole_kept_state_takes_little_memory() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("db");
        let db = DB::open_cf_descriptors(&database_options(), &path, family_descriptors(BLOCK_CACHE_BYTES)).unwrap();
        let state = family(&db, Space::State).unwrap();
        for number in 0_u16..16 * 1024 {
            db.put_cf(state, number.to_be_bytes(), [7; 1024]).unwrap();
        }
        let mut usage = MemoryUsage::default();
        add_memory_usage(&db, &mut usage).unwrap();
        assert!(
            usage.memtables > 0 && usage.cache < BLOCK_CACHE_BYTES as u64,
            "{usage:?}"
        );
        let frozen_databases = FrozenDatabases::open(directory.path()).unwrap();
        frozen_databases.freeze(&db, 1).unwrap();
        let frozen = Arc::clone(&frozen_databases.states.lock()[&1]);
        let pairs = frozen.scan(Space::State, &[], &[0xff], usize::MAX, usize::MAX).unwrap();
        assert_eq!(pairs.len(), 16 * 1024);
        let mut usage = MemoryUsage::default();
        frozen_databases.add_memory_usage(&mut usage).unwrap();
        // Blocks in use do not count towards the limit.
        assert!(usage.cache <= 2 * FROZEN_CACHE_BYTES as u64, "{usage:?}");
        assert!(usage.readers > 0, "{usage:?}");
    }
}
