//! Detects a database that has lost the end of its manifest, or the start of its write-ahead log. RocksDB would open it, but
//! it flushes each column family separately, so a node would claim to have applied changes that its state lacks.

use std::path::Path;

use rocksdb::{DB, ErrorKind, properties};
use symbolon_consensus::StoreFault;

use super::fault::{filesystem_error, rocksdb_error};
use super::{CURRENT_FILE, LOCK_FILE, database_options, family_descriptors, file_numbers};
use crate::limits::FROZEN_CACHE_BYTES;

/// Fails if the closed database in the directory `database` has lost records. Opening it for writing would remove the
/// evidence, and the tables that still have those records.
pub(crate) fn require_complete(database: &Path) -> Result<(), StoreFault> {
    // A database that was being created may lack column families.
    if !database.join(CURRENT_FILE).exists() || file_numbers(database, ".sst")?.is_empty() {
        return Ok(());
    }
    let families = family_descriptors(FROZEN_CACHE_BYTES);
    match DB::open_cf_descriptors_read_only(&database_options(), database, families, false) {
        Ok(db) => check(&db),
        // The manifest lacks a column family.
        Err(error) if error.kind() == ErrorKind::InvalidArgument => Err(StoreFault::Incomplete),
        Err(error) => Err(rocksdb_error("opening")(error)),
    }
}

/// Does the same for a database that is open for reading only. RocksDB numbers all kinds of files with one counter.
pub(crate) fn check(db: &DB) -> Result<(), StoreFault> {
    let database = db.path();
    let logs = file_numbers(database, ".log")?;
    let is_written = |number| {
        database
            .join(format!("{number:06}.log"))
            .metadata()
            .is_ok_and(|log| log.len() > 0)
    };
    let has_logged_records = logs.iter().any(is_written);
    let current = std::fs::read_to_string(database.join(CURRENT_FILE)).map_err(filesystem_error("reading a file"))?;
    let manifest = number_in(&current);
    let live_tables = db.live_files().map_err(rocksdb_error("listing tables"))?;
    let last_live_table = live_tables.iter().map(|table| number_in(&table.name)).max();
    let mut unlisted_tables = file_numbers(database, ".sst")?;
    unlisted_tables.retain(|table| Some(*table) > last_live_table);
    let first_needed_log = db.property_int_value(properties::MIN_LOG_NUMBER_TO_KEEP);
    let first_needed_log = first_needed_log
        .map_err(rocksdb_error("querying the log"))?
        .unwrap_or_default();

    // Opening writes the earlier logs to tables, and then creates a log and a manifest, in this order.
    let has_first_log = logs.iter().any(|log| *log <= first_needed_log.max(manifest));
    // An interrupted flush leaves its log too.
    let replaces_log = |table: &u64| *table < manifest && logs.iter().all(|log| log > table);
    let lacks_first_tables = has_logged_records && unlisted_tables.iter().any(replaces_log);
    // A backup has no lock file, and needs no log if all records were in tables.
    let was_in_use = last_live_table.is_some() && database.join(LOCK_FILE).exists();
    let lacks_first_log = !has_first_log && (was_in_use || has_logged_records || !unlisted_tables.is_empty());
    match lacks_first_log || lacks_first_tables {
        true => Err(StoreFault::Incomplete),
        false => Ok(()),
    }
}

fn number_in(file_name: &str) -> u64 {
    let digits = file_name.trim_matches(|character: char| !character.is_ascii_digit());
    digits.parse().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::{self, BackupError};
    use crate::engine::{Engine, Space};
    use crate::rocks::{DATABASE_DIRECTORY, RocksEngine, family};

    const RECORDS_PER_KEY: u64 = Space::ALL.len() as u64;

    fn write(engine: &RocksEngine, key: u64) {
        for space in Space::ALL {
            engine
                .db
                .put_cf(family(&engine.db, space).unwrap(), key.to_be_bytes(), "value")
                .unwrap();
        }
    }

    fn flush(engine: &RocksEngine, spaces: &[Space]) {
        for space in spaces {
            engine.db.flush_cf(family(&engine.db, *space).unwrap()).unwrap();
        }
    }

    /// Returns a store that was opened twice, and has three keys in each space.
    fn store_with_flushes(spaces: &[Space]) -> (tempfile::TempDir, RocksEngine) {
        let store = tempfile::tempdir().unwrap();
        write(&RocksEngine::open(store.path(), false).unwrap(), 0);
        let engine = RocksEngine::open(store.path(), false).unwrap();
        write(&engine, 1);
        flush(&engine, spaces);
        write(&engine, 2);
        (store, engine)
    }

    fn remove_oldest_log(store: &Path) {
        let database = store.join(DATABASE_DIRECTORY);
        let oldest = file_numbers(&database, ".log").unwrap().into_iter().min().unwrap();
        std::fs::remove_file(database.join(format!("{oldest:06}.log"))).unwrap();
    }

    #[test]
    fn a_manifest_that_is_cut_short_is_rejected_unless_nothing_is_lost() {
        for flushed in [&[][..], &[Space::State], &Space::ALL] {
            let store = store_with_flushes(flushed).0;
            let database = store.path().join(DATABASE_DIRECTORY);
            let path = database.join(std::fs::read_to_string(database.join(CURRENT_FILE)).unwrap().trim());
            let manifest = std::fs::read(&path).unwrap();
            require_complete(&database).unwrap();
            for length in (0..manifest.len()).rev().step_by(11) {
                std::fs::write(&path, &manifest[..length]).unwrap();
                match backup::check(store.path()) {
                    Ok(summary) => assert_eq!(summary.records, 3 * RECORDS_PER_KEY, "{flushed:?} {length}"),
                    Err(_) => assert!(RocksEngine::open(store.path(), false).is_err(), "{flushed:?} {length}"),
                }
            }
        }
    }

    #[test]
    fn a_store_without_its_oldest_log_is_rejected() {
        for flushed in [&[][..], &[Space::State]] {
            let store = store_with_flushes(flushed).0;
            remove_oldest_log(store.path());
            assert!(matches!(
                backup::check(store.path()),
                Err(BackupError::Store(StoreFault::Incomplete))
            ));
            assert!(matches!(
                RocksEngine::open(store.path(), false),
                Err(StoreFault::Incomplete)
            ));
        }
    }

    #[test]
    fn a_log_that_is_deleted_while_the_store_is_open_costs_nothing() {
        let (store, engine) = store_with_flushes(&[Space::State]);
        remove_oldest_log(store.path());
        drop(engine);
        assert_eq!(backup::check(store.path()).unwrap().records, 3 * RECORDS_PER_KEY);
    }

    #[test]
    fn intact_stores_and_their_copies_are_accepted() {
        let mut store = tempfile::tempdir().unwrap();
        // The bits of the round select the steps.
        for round in 0..32 {
            let has_step = |bit: usize| round >> bit & 1 == 1;
            let engine = RocksEngine::open(store.path(), true).unwrap();
            write(&engine, round);
            flush(&engine, &Space::ALL[..[0, 1, 4, 5][round as usize % 4]]);
            if has_step(2) {
                write(&engine, round);
            }
            let copy = tempfile::tempdir().unwrap();
            engine
                .copy(copy.path(), if has_step(3) { u64::MAX } else { 0 })
                .unwrap();
            drop(engine);
            for directory in [&store, &copy] {
                assert_eq!(
                    backup::check(directory.path()).unwrap().records,
                    (round + 1) * RECORDS_PER_KEY
                );
            }
            if has_step(4) {
                store = copy;
            }
        }
    }
}
