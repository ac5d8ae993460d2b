//! The RocksDB storage engine.
//!
//! Every write goes into one write-ahead log and is visible immediately, but only the sync queue ([`queue`]) makes it
//! durable. Applied batches are written without a sync, because after a crash they are applied again from the Raft log.

pub(crate) mod completeness;
mod directory;
pub(crate) mod fault;
mod frozen;
pub(crate) mod open;
mod queue;

use std::ffi::CStr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rocksdb::checkpoint::Checkpoint;
use rocksdb::{
    BlockBasedOptions, Cache, ColumnFamily, ColumnFamilyDescriptor, DB, DBRecoveryMode, Direction, IteratorMode,
    Options, ReadOptions, WriteBatch, properties,
};
use symbolon_consensus::{CompletionCallback, Durability, StoreFault};

use crate::disk::{free_bytes, hidden_limit, require_inodes};
use crate::engine::{Engine, MemoryUsage, Op, Pair, Read, RetainedState, Space};
use crate::limits::{
    BLOCK_CACHE_BYTES, COMPACTION_TRIGGER_FILES, MEMTABLE_BLOCK_BYTES, MEMTABLE_BYTES, MEMTABLE_BYTES_EACH,
    MEMTABLE_FILTER_RATIO, OPEN_FILES_MAX, WAL_BYTES_MAX,
};
use directory::create_dir_durably;
use fault::{missing_family_error, rocksdb_error};
pub(crate) use frozen::FROZEN_DIRECTORY;
use frozen::FrozenDatabases;
use open::Database;
use queue::SyncQueue;

/// The name of the RocksDB directory inside the store's directory.
pub(crate) const DATABASE_DIRECTORY: &str = "db";
/// The file on which RocksDB holds a lock while a database is open for writing.
pub(crate) const LOCK_FILE: &str = "LOCK";
/// The file that names the database's manifest. RocksDB starts a new manifest whenever it opens a database for writing.
pub(crate) const CURRENT_FILE: &str = "CURRENT";

pub(crate) struct RocksEngine {
    // This field is dropped first, so that its thread exits before the database closes.
    queue: SyncQueue,
    db: Arc<Database>,
    path: PathBuf,
    frozen_databases: FrozenDatabases,
    /// The number of the file with which the write-ahead log began when the database was opened.
    first_log_number: u64,
}

impl RocksEngine {
    pub(crate) fn open(path: &Path, may_compact: bool) -> Result<Self, StoreFault> {
        let database = path.join(DATABASE_DIRECTORY);
        // RocksDB syncs the contents of its directory, but not the directory's own entry in its parent.
        create_dir_durably(&database)?;
        completeness::require_complete(&database).map_err(|fault| match crate::backup::is_in_use(path) {
            // Its files have changed during the check.
            Ok(true) => StoreFault::Locked,
            _ => fault,
        })?;
        let db = DB::open_cf_descriptors(
            &database_options(),
            &database,
            family_descriptors_with(BLOCK_CACHE_BYTES, may_compact),
        )
        .map_err(rocksdb_error("opening"))?;
        let db = Arc::new(Database::from(db));
        let frozen_databases = FrozenDatabases::open(path)?;
        Ok(Self {
            queue: SyncQueue::start(Arc::clone(&db))?,
            db,
            path: path.to_owned(),
            frozen_databases,
            first_log_number: file_numbers(&database, ".log")?.into_iter().max().unwrap_or_default(),
        })
    }

    /// Returns whether the oldest file of the write-ahead log still exists. Tools that clean up `*.log` files remove it.
    fn has_whole_log(&self) -> Result<bool, StoreFault> {
        let oldest = self.db.property_int_value(properties::MIN_LOG_NUMBER_TO_KEEP);
        let oldest = oldest.map_err(rocksdb_error("querying the log"))?.unwrap_or_default();
        Ok(file_numbers(self.db.path(), ".log")?.contains(&oldest.max(self.first_log_number)))
    }
}

impl Drop for RocksEngine {
    fn drop(&mut self) {
        // If the log was deleted, its records exist only in memory.
        let flush = |space| {
            self.db
                .flush_cf(family(&self.db, space)?)
                .map_err(rocksdb_error("flushing"))
        };
        if matches!(self.has_whole_log(), Ok(false))
            && let Err(fault) = Space::ALL.into_iter().try_for_each(flush)
        {
            tracing::error!(%fault, "the write-ahead log was deleted, and its records could not be saved");
        }
    }
}

/// Returns the numbers of a database's tables (`.sst`), or of the files of its write-ahead log (`.log`).
fn file_numbers(database: &Path, suffix: &str) -> Result<Vec<u64>, StoreFault> {
    let mut numbers = Vec::new();
    for entry in database
        .read_dir()
        .map_err(fault::filesystem_error("reading a directory"))?
    {
        let name = entry
            .map_err(fault::filesystem_error("reading a directory"))?
            .file_name();
        numbers.extend(
            name.to_str()
                .and_then(|name| name.strip_suffix(suffix)?.parse::<u64>().ok()),
        );
    }
    Ok(numbers)
}

/// Returns the options of the database itself. They are tuned for little memory, because a node's data is a few hundred
/// megabytes.
pub(crate) fn database_options() -> Options {
    let mut options = Options::default();
    options.create_if_missing(true);
    options.create_missing_column_families(true);
    options.set_paranoid_checks(true);
    options.set_db_write_buffer_size(MEMTABLE_BYTES);
    options.set_max_total_wal_size(WAL_BYTES_MAX);
    options.set_max_open_files(OPEN_FILES_MAX);
    options.set_max_background_jobs(2);
    // A crash can leave an incomplete last record, which was never acknowledged. Earlier damage is not from a crash, so
    // opening fails.
    options.set_wal_recovery_mode(DBRecoveryMode::TolerateCorruptedTailRecords);
    // Keep RocksDB's own log files few and small, and omit statistics.
    options.set_keep_log_file_num(2);
    options.set_max_log_file_size(1024 * 1024);
    options.set_stats_dump_period_sec(0);
    options.set_skip_stats_update_on_db_open(true);
    options
}

/// Returns the descriptors of all column families, which share one block cache of `cache_bytes`. By default, each would
/// have its own cache of 32 MiB.
pub(crate) fn family_descriptors(cache_bytes: usize) -> Vec<ColumnFamilyDescriptor> {
    family_descriptors_with(cache_bytes, true)
}

fn family_descriptors_with(cache_bytes: usize, may_compact: bool) -> Vec<ColumnFamilyDescriptor> {
    let cache = Cache::new_lru_cache(cache_bytes);
    let spaces = Space::ALL.iter().map(|space| space.name());
    // RocksDB requires a family of this name; it stays empty.
    let names = std::iter::once("default").chain(spaces);
    names
        .map(|name| ColumnFamilyDescriptor::new(name, family_options(&cache, may_compact)))
        .collect()
}

fn family_options(cache: &Cache, may_compact: bool) -> Options {
    let mut block = BlockBasedOptions::default();
    block.set_block_cache(cache);
    block.set_bloom_filter(10.0, false);
    // Each file's index stays in memory. Neighbouring keys begin alike, so only every sixteenth is stored whole.
    block.set_index_block_restart_interval(16);
    let mut options = Options::default();
    options.set_write_buffer_size(MEMTABLE_BYTES_EACH);
    options.set_arena_block_size(MEMTABLE_BLOCK_BYTES);
    // Each new command looks up a nonce that is not there. The filter answers that without a search of the memtable.
    options.set_memtable_whole_key_filtering(true);
    options.set_memtable_prefix_bloom_ratio(MEMTABLE_FILTER_RATIO);
    options.set_level_zero_file_num_compaction_trigger(COMPACTION_TRIGGER_FILES);
    options.set_disable_auto_compactions(!may_compact);
    options.set_block_based_table_factory(&block);
    // Encrypted values do not compress.
    options.set_compression_type(rocksdb::DBCompressionType::None);
    options
}

pub(crate) fn family(db: &DB, space: Space) -> Result<&ColumnFamily, StoreFault> {
    db.cf_handle(space.name()).ok_or_else(|| missing_family_error(space))
}

pub(crate) fn add_to_batch(batch: &mut WriteBatch, db: &DB, ops: &[Op]) -> Result<(), StoreFault> {
    for op in ops {
        match op {
            Op::Put { space, key, value } => batch.put_cf(family(db, *space)?, key, value),
            Op::Delete { space, key } => batch.delete_cf(family(db, *space)?, key),
            Op::DeleteRange { space, from, until } => {
                batch.delete_range_cf(family(db, *space)?, from.as_slice(), until.as_slice());
            }
        }
    }
    Ok(())
}

/// Returns the RocksDB size property `name` of the column family `space`, in bytes.
fn size_property(db: &DB, space: Space, name: &CStr) -> Result<u64, StoreFault> {
    let size = db.property_int_value_cf(family(db, space)?, name);
    Ok(size.map_err(rocksdb_error("querying sizes"))?.unwrap_or(0))
}

/// Adds the memory that one database uses to `usage`.
fn add_memory_usage(db: &DB, usage: &mut MemoryUsage) -> Result<(), StoreFault> {
    let add = |sum: &mut u64, space, name| {
        *sum = sum.saturating_add(size_property(db, space, name)?);
        Ok(())
    };
    for space in Space::ALL {
        add(&mut usage.memtables, space, properties::CUR_SIZE_ALL_MEM_TABLES)?;
        add(&mut usage.readers, space, properties::ESTIMATE_TABLE_READERS_MEM)?;
    }
    // All families share one cache.
    add(&mut usage.cache, Space::ALL[0], properties::BLOCK_CACHE_USAGE)
}

fn collect_pairs(
    pairs: impl Iterator<Item = Result<(Box<[u8]>, Box<[u8]>), rocksdb::Error>>,
    limit: usize,
    bytes_max: usize,
) -> Result<Vec<Pair>, StoreFault> {
    let mut collected = Vec::new();
    let mut bytes = 0usize;
    for pair in pairs.take(limit) {
        let (key, value) = pair.map_err(rocksdb_error("reading"))?;
        if bytes >= bytes_max && !collected.is_empty() {
            break;
        }
        bytes = bytes.saturating_add(value.len());
        collected.push((key.into_vec(), value.into_vec()));
    }
    Ok(collected)
}

fn upper_bound_options(until: &[u8]) -> ReadOptions {
    let mut options = ReadOptions::default();
    options.set_iterate_upper_bound(until);
    options
}

impl Read for Database {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Vec<u8>>, StoreFault> {
        self.get_cf(family(self, space)?, key).map_err(rocksdb_error("reading"))
    }

    fn scan(
        &self,
        space: Space,
        from: &[u8],
        until: &[u8],
        limit: usize,
        bytes_max: usize,
    ) -> Result<Vec<Pair>, StoreFault> {
        let mode = IteratorMode::From(from, Direction::Forward);
        collect_pairs(
            self.iterator_cf_opt(family(self, space)?, upper_bound_options(until), mode),
            limit,
            bytes_max,
        )
    }

    fn last(&self, space: Space, from: &[u8], until: &[u8]) -> Result<Option<Pair>, StoreFault> {
        let mut iterator = self.iterator_cf_opt(family(self, space)?, upper_bound_options(until), IteratorMode::End);
        let pair = iterator.next().transpose().map_err(rocksdb_error("reading"))?;
        Ok(pair
            .filter(|(key, _)| **key >= *from)
            .map(|(key, value)| (key.into_vec(), value.into_vec())))
    }
}

/// A snapshot of the database.
struct DbSnapshot<'a> {
    db: &'a DB,
    snapshot: rocksdb::Snapshot<'a>,
}

impl Read for DbSnapshot<'_> {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Vec<u8>>, StoreFault> {
        self.snapshot
            .get_cf(family(self.db, space)?, key)
            .map_err(rocksdb_error("reading"))
    }

    fn scan(
        &self,
        space: Space,
        from: &[u8],
        until: &[u8],
        limit: usize,
        bytes_max: usize,
    ) -> Result<Vec<Pair>, StoreFault> {
        let mode = IteratorMode::From(from, Direction::Forward);
        let family = family(self.db, space)?;
        collect_pairs(
            self.snapshot.iterator_cf_opt(family, upper_bound_options(until), mode),
            limit,
            bytes_max,
        )
    }

    fn last(&self, space: Space, from: &[u8], until: &[u8]) -> Result<Option<Pair>, StoreFault> {
        let family = family(self.db, space)?;
        let mut iterator = self
            .snapshot
            .iterator_cf_opt(family, upper_bound_options(until), IteratorMode::End);
        let pair = iterator.next().transpose().map_err(rocksdb_error("reading"))?;
        Ok(pair
            .filter(|(key, _)| **key >= *from)
            .map(|(key, value)| (key.into_vec(), value.into_vec())))
    }
}

impl Read for RocksEngine {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Vec<u8>>, StoreFault> {
        Read::get(&*self.db, space, key)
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

impl Engine for RocksEngine {
    fn snapshot(&self) -> Box<dyn Read + '_> {
        Box::new(DbSnapshot {
            db: &self.db,
            snapshot: self.db.snapshot(),
        })
    }

    fn write(&self, ops: Vec<Op>) -> Result<(), StoreFault> {
        self.queue.check_healthy()?;
        let mut batch = WriteBatch::default();
        add_to_batch(&mut batch, &self.db, &ops)?;
        self.db.write(batch).map_err(rocksdb_error("writing"))
    }

    fn write_durably(&self, ops: Vec<Op>) -> Result<(), StoreFault> {
        self.write(ops)?;
        self.queue.sync_now()
    }

    fn submit(&self, ops: Vec<Op>, durability: Durability, done: CompletionCallback) {
        self.queue.submit(ops, durability, done);
    }

    fn freeze(&self, index: u64) -> Result<Arc<dyn Read>, StoreFault> {
        self.frozen_databases.freeze(&self.db, index)
    }

    fn copy(&self, to: &Path, log_bytes_max: u64) -> Result<(), StoreFault> {
        // Each link takes an inode on some file systems, and the frozen states have links too.
        require_inodes(&self.path, 3 * file_numbers(self.db.path(), ".sst")?.len() as u64)?;
        // A failed flush would stop the store.
        let reserve_bytes = 2 * MEMTABLE_BYTES as u64;
        if let Some(free_bytes) = hidden_limit(&self.path).filter(|bytes| *bytes < reserve_bytes) {
            return Err(StoreFault::DiskFull {
                free_bytes,
                reserve_bytes,
            });
        }
        let log_bytes_max = if self.has_whole_log()? { log_bytes_max } else { 0 };
        self.frozen_databases.copy_with(to, || {
            Checkpoint::new(&self.db)
                .and_then(|checkpoint| {
                    checkpoint.create_checkpoint_with_log_size(to.join(DATABASE_DIRECTORY), log_bytes_max)
                })
                .map_err(fault::rocksdb_error("copying the store"))
        })
    }

    fn frozen_states(&self) -> Result<Vec<RetainedState>, StoreFault> {
        Ok(self.frozen_databases.all())
    }

    fn remove_frozen_states(&self, upto: u64, except: &[u64]) -> Result<(), StoreFault> {
        self.frozen_databases.remove_up_to(upto, except);
        Ok(())
    }

    fn free_bytes(&self) -> Result<u64, StoreFault> {
        free_bytes(&self.path)
    }

    fn space_bytes(&self, space: Space) -> Result<u64, StoreFault> {
        let files = size_property(&self.db, space, properties::TOTAL_SST_FILES_SIZE)?;
        let memory = size_property(&self.db, space, properties::CUR_SIZE_ALL_MEM_TABLES)?;
        Ok(files.saturating_add(memory))
    }

    fn memory_usage(&self) -> Result<MemoryUsage, StoreFault> {
        let mut usage = MemoryUsage::default();
        add_memory_usage(&self.db, &mut usage)?;
        self.frozen_databases.add_memory_usage(&mut usage)?;
        Ok(usage)
    }

    fn sync_count(&self) -> u64 {
        self.queue.sync_count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_store_that_may_not_compact_keeps_its_tables() {
        let store = tempfile::tempdir().unwrap();
        let engine = RocksEngine::open(store.path(), false).unwrap();
        let state = family(&engine.db, Space::State).unwrap();
        for _ in 0..COMPACTION_TRIGGER_FILES {
            engine.db.put_cf(state, "key", "value").unwrap();
            engine.db.flush_cf(state).unwrap();
        }
        engine.db.wait_for_compact(&Default::default()).unwrap();
        assert_eq!(engine.db.live_files().unwrap().len(), COMPACTION_TRIGGER_FILES as usize);
    }

    #[test]
    fn a_copy_has_the_records_of_a_write_ahead_log_that_was_deleted() {
        let [store, copy] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let engine = RocksEngine::open(store.path(), true).unwrap();
        let [state, local] = [Space::State, Space::Local].map(|space| family(&engine.db, space).unwrap());
        engine.db.put_cf(state, "flushed", "value").unwrap();
        engine.db.flush_cf(state).unwrap();
        engine.db.put_cf(local, "only in the older file", "value").unwrap();
        let older = file_numbers(engine.db.path(), ".log")
            .unwrap()
            .into_iter()
            .max()
            .unwrap();
        engine.db.put_cf(state, "flushed too", "value").unwrap();
        engine.db.flush_cf(state).unwrap();
        assert!(engine.has_whole_log().unwrap());

        std::fs::remove_file(engine.db.path().join(format!("{older:06}.log"))).unwrap();
        engine.copy(copy.path(), u64::MAX).unwrap();
        assert_eq!(crate::backup::check(copy.path()).unwrap().records, 3);
    }

    /// If the index stores each key whole, it takes 1.4 per cent here, and becomes most of the growth of a node's
    /// memory.
    #[test]
    fn index_and_filter_take_less_than_half_a_per_cent_of_the_data() {
        const RECORDS: u64 = 64 * 1024;
        const BYTES: u64 = 1024;
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("db");
        let db = DB::open_cf_descriptors(&database_options(), &path, family_descriptors(BLOCK_CACHE_BYTES)).unwrap();
        let state = family(&db, Space::State).unwrap();
        for record in 0..RECORDS {
            // Fifty versions of each secret.
            let mut key = vec![7; 24];
            key.extend((record / 50).to_be_bytes());
            key.extend((record % 50).to_be_bytes());
            db.put_cf(state, key, [7; BYTES as usize]).unwrap();
        }
        db.flush_cf(state).unwrap();
        let mut usage = MemoryUsage::default();
        add_memory_usage(&db, &mut usage).unwrap();
        assert!(usage.readers > 0, "{usage:?}");
        assert!(usage.readers < RECORDS * BYTES / 200, "{usage:?}");
    }
}
