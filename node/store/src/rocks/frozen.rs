//! States that are kept for snapshots. Each is a RocksDB checkpoint, which shares the database's files through hard
//! links.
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
use super::fault::{file, io};
use super::open::Database;
use super::{add_memory_usage, descriptors};
use crate::engine::{MemoryUsage, Pair, Read, RetainedState, Space};
use crate::limits::{FROZEN_CACHE_BYTES, FROZEN_OPEN_FILES_MAX};

/// The directory of kept states, below the store's directory.
pub(crate) const MARKS: &str = "marks";
/// The extension of a directory that is unfinished or half removed.
const PART: &str = "part";

/// The kept states on disk, by the log index of their snapshot mark.
pub(crate) struct Marks {
    directory: PathBuf,
    states: Mutex<BTreeMap<u64, Arc<Mark>>>,
}

/// One kept state. Once it is unwanted, its files are removed when the last reader drops it.
struct Mark {
    db: Database,
    path: PathBuf,
    unwanted: AtomicBool,
}

impl Drop for Mark {
    fn drop(&mut self) {
        if self.unwanted.load(Ordering::Acquire)
            && let Err(fault) = remove(&self.path)
        {
            // Removal is retried when the store opens, or when it keeps this index again.
            tracing::warn!(%fault, "a kept state could not be removed");
        }
    }
}

/// Removes a kept state. It is durably renamed first: otherwise a crash in the middle would leave half of it under its
/// name, and the store would refuse to open.
fn remove(path: &Path) -> Result<(), StoreFault> {
    let part = path.with_extension(PART);
    if part.exists() {
        std::fs::remove_dir_all(&part).map_err(file("removing a kept state"))?;
    }
    std::fs::rename(path, &part).map_err(file("removing a kept state"))?;
    if let Some(directory) = path.parent() {
        sync_directory(directory)?;
    }
    std::fs::remove_dir_all(&part).map_err(file("removing a kept state"))
}

/// Returns whether a directory is unfinished. It may be ours or from RocksDB, which creates checkpoints under a longer
/// name.
fn is_partial(path: &Path) -> bool {
    let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    name.split_once('.').is_some_and(|(_, rest)| rest.starts_with(PART))
}

fn open(path: PathBuf) -> Result<Arc<Mark>, StoreFault> {
    let mut options = Options::default();
    options.set_max_open_files(FROZEN_OPEN_FILES_MAX);
    // RocksDB need not log that it opens a kept state.
    options.set_log_level(rocksdb::LogLevel::Fatal);
    let db = DB::open_cf_descriptors_read_only(&options, &path, descriptors(FROZEN_CACHE_BYTES), false)
        .map_err(io("opening a kept state"))?;
    Ok(Arc::new(Mark {
        db: db.into(),
        path,
        unwanted: AtomicBool::new(false),
    }))
}

impl Marks {
    pub(crate) fn open(store: &Path) -> Result<Self, StoreFault> {
        let directory = store.join(MARKS);
        create_dir_durably(&directory)?;
        let mut states = BTreeMap::new();
        for entry in std::fs::read_dir(&directory).map_err(file("reading a directory"))? {
            let path = entry.map_err(file("reading a directory"))?.path();
            let index = path
                .file_name()
                .and_then(|name| name.to_str())
                .and_then(|name| name.parse::<u64>().ok());
            match index {
                Some(index) => {
                    states.insert(index, open(path)?);
                }
                None if is_partial(&path) => {
                    std::fs::remove_dir_all(&path).map_err(file("removing an unfinished kept state"))?;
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
        if let Some(mark) = states.get(&index) {
            return Ok(Arc::clone(mark) as Arc<dyn Read>);
        }
        let path = self.directory.join(index.to_string());
        let part = self.directory.join(format!("{index}.{PART}"));
        if path.exists() {
            remove(&path)?;
        }
        if part.exists() {
            std::fs::remove_dir_all(&part).map_err(file("removing an unfinished kept state"))?;
        }
        Checkpoint::new(db)
            .and_then(|checkpoint| checkpoint.create_checkpoint(&part))
            .map_err(io("keeping a state"))?;
        std::fs::rename(&part, &path).map_err(file("keeping a state"))?;
        sync_directory(&self.directory)?;
        let mark = open(path)?;
        states.insert(index, Arc::clone(&mark));
        Ok(mark)
    }

    pub(crate) fn all(&self) -> Vec<RetainedState> {
        self.states
            .lock()
            .iter()
            .map(|(index, mark)| (*index, Arc::clone(mark) as Arc<dyn Read>))
            .collect()
    }

    pub(crate) fn add_memory_usage(&self, held: &mut MemoryUsage) -> Result<(), StoreFault> {
        self.states
            .lock()
            .values()
            .try_for_each(|mark| add_memory_usage(&mark.db, held))
    }

    pub(crate) fn forget(&self, upto: u64, except: &[u64]) {
        let mut states = self.states.lock();
        let old = states.keys().copied().filter(|index| *index <= upto);
        let unwanted: Vec<u64> = old.filter(|index| !except.contains(index)).collect();
        for mark in unwanted.iter().filter_map(|index| states.remove(index)) {
            mark.unwanted.store(true, Ordering::Release);
        }
    }
}

impl Read for Mark {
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

    /// Without its limit, the cache adds 34 MiB to a node's memory at the first mark.
    #[test]
    fn reading_a_whole_kept_state_takes_little_memory() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("db");
        let db = DB::open_cf_descriptors(&database_options(), &path, descriptors(BLOCK_CACHE_BYTES)).unwrap();
        let state = family(&db, Space::State).unwrap();
        for number in 0_u16..16 * 1024 {
            db.put_cf(state, number.to_be_bytes(), [7; 1024]).unwrap();
        }
        let mut held = MemoryUsage::default();
        add_memory_usage(&db, &mut held).unwrap();
        assert!(held.memtables > 0 && held.cache < BLOCK_CACHE_BYTES as u64, "{held:?}");
        let marks = Marks::open(folder.path()).unwrap();
        marks.freeze(&db, 1).unwrap();
        let mark = Arc::clone(&marks.states.lock()[&1]);
        let read = mark.scan(Space::State, &[], &[0xff], usize::MAX, usize::MAX).unwrap();
        assert_eq!(read.len(), 16 * 1024);
        let mut held = MemoryUsage::default();
        marks.add_memory_usage(&mut held).unwrap();
        // Blocks in use do not count towards the limit.
        assert!(held.cache <= 2 * FROZEN_CACHE_BYTES as u64, "{held:?}");
        assert!(held.readers > 0, "{held:?}");
    }
}
