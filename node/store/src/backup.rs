//! Reads a store's files for a backup, without changing them.
//!
//! A backup holds the database and the frozen states for snapshots. Without those states, the newest of several
//! restored nodes could not bring the others up to date once it has purged its log. A backup is encrypted like the
//! store, and opens only with the node's state key.

use std::path::{Path, PathBuf};

use nix::fcntl::{FcntlArg, fcntl};
use nix::libc;
use rocksdb::{DB, IteratorMode, Options, ReadOptions, ReadTier};
use symbolon_consensus::StoreFault;

use crate::engine::Space;
use crate::limits::BLOCK_CACHE_BYTES;
use crate::rocks::{CURRENT_FILE, DATABASE_DIRECTORY, FROZEN_DIRECTORY, LOCK_FILE, completeness, family_descriptors};

/// An error from listing or checking the files of a store.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The store failed; another process may have it open.
    #[error(transparent)]
    Store(#[from] StoreFault),
    /// The path contains no store.
    #[error("{path} does not contain a store")]
    NoStore {
        /// The path where a store was expected.
        path: PathBuf,
    },
    /// A process has the store open, or has opened it while its files were being read.
    #[error("{path} is in use by a running node; run symbolon-node backup on its machine, outside any container")]
    InUse {
        /// The path of the database.
        path: PathBuf,
    },
    /// A node has opened the store while its files were being read.
    #[error("the node started while {path} was being copied; run the command again")]
    Opened {
        /// The path of the database.
        path: PathBuf,
    },
    /// The store has lost its newest records.
    #[error(
        "{path} has lost its write-ahead log, a file that ends in .log; put it back, or restore the node with --replace"
    )]
    NoWriteAheadLog {
        /// The path of the database.
        path: PathBuf,
    },
    /// A file could not be read or written.
    #[error("{path}: {source}")]
    File {
        /// The path of the file.
        path: PathBuf,
        /// The cause.
        source: std::io::Error,
    },
}

/// The files of a store that no process has open for writing. It takes no lock, so it never keeps a node from starting.
#[derive(Debug)]
pub struct ClosedStore {
    database: PathBuf,
    manifest_name: Vec<u8>,
    /// The files that a backup needs, relative to the store's directory.
    pub files: Vec<PathBuf>,
}

impl ClosedStore {
    /// Lists the files of the store in the directory `store`.
    ///
    /// # Errors
    /// [`BackupError::NoStore`], [`BackupError::InUse`] or [`BackupError::File`].
    pub fn list(store: &Path) -> Result<Self, BackupError> {
        let database = existing_database(store)?;
        let manifest_name = manifest_name(&database)?;
        if is_in_use(store)? {
            return Err(BackupError::InUse { path: database });
        }
        let mut files = Vec::new();
        for directory in frozen_directories(store)?
            .into_iter()
            .chain([DATABASE_DIRECTORY.into()])
        {
            // RocksDB writes its diagnostic messages to `LOG` and `LOG.old.*`.
            let holds_data = |name: &String| name != LOCK_FILE && !name.starts_with("LOG");
            let names = names_in(&store.join(&directory))?.into_iter().filter(holds_data);
            // Some network file systems add subdirectories of their own to a backup. Opening a named pipe would block.
            files.extend(
                names
                    .map(|name| directory.join(name))
                    .filter(|file| !store.join(file).metadata().is_ok_and(|entry| !entry.is_file())),
            );
        }
        Ok(Self {
            database,
            manifest_name,
            files,
        })
    }

    /// Checks that no process has opened the store since its files were listed. Call this after copying them.
    ///
    /// # Errors
    /// [`BackupError::Opened`] or [`BackupError::File`].
    pub fn require_unchanged(&self) -> Result<(), BackupError> {
        if is_locked(&self.database)? || manifest_name(&self.database)? != self.manifest_name {
            return Err(BackupError::Opened {
                path: self.database.clone(),
            });
        }
        Ok(())
    }
}

/// Returns bytes that change whenever the store in the directory `store` is opened for writing.
///
/// # Errors
/// [`BackupError::File`].
pub fn store_version(store: &Path) -> Result<Vec<u8>, BackupError> {
    manifest_name(&store.join(DATABASE_DIRECTORY))
}

/// Returns when the store in the directory `store` was last written.
///
/// # Errors
/// Fails if its files cannot be listed.
pub fn last_modified(store: &Path) -> std::io::Result<std::time::SystemTime> {
    let mut files = store.join(DATABASE_DIRECTORY).read_dir()?;
    files.try_fold(std::time::UNIX_EPOCH, |last, file| {
        Ok(last.max(file?.metadata()?.modified()?))
    })
}

/// Returns whether another process has the store in the directory `store` open for writing.
///
/// # Errors
/// [`BackupError::File`].
pub fn is_in_use(store: &Path) -> Result<bool, BackupError> {
    is_locked(&store.join(DATABASE_DIRECTORY))
}

/// Fails if the store in the directory `store` has been used, but has no write-ahead log. Tools that clean up `*.log` files
/// cause that, and no checksum shows it.
///
/// # Errors
/// [`BackupError::NoWriteAheadLog`] or [`BackupError::File`].
pub fn require_write_ahead_log(store: &Path) -> Result<(), BackupError> {
    let path = store.join(DATABASE_DIRECTORY);
    match path.join(LOCK_FILE).exists() && write_ahead_logs(store)?.is_empty() {
        true => Err(BackupError::NoWriteAheadLog { path }),
        false => Ok(()),
    }
}

/// Fails if the store in the directory `store` has records that [`copy_local_records`] would miss without noticing.
///
/// # Errors
/// [`BackupError::File`] for an unreadable write-ahead log, [`StoreFault::Corrupt`] for a damaged one, or
/// [`StoreFault::Incomplete`].
pub fn require_reachable_records(store: &Path) -> Result<(), BackupError> {
    for path in write_ahead_logs(store)? {
        let read = std::fs::File::open(&path).and_then(|mut log| std::io::copy(&mut log, &mut std::io::sink()));
        read.map_err(file_error(&path))?;
    }
    let database = store.join(DATABASE_DIRECTORY);
    if let Err(fault @ StoreFault::Incomplete) = completeness::require_complete(&database) {
        return Err(fault.into());
    }
    let mut options = Options::default();
    options.set_wal_recovery_mode(rocksdb::DBRecoveryMode::TolerateCorruptedTailRecords);
    match DB::open_cf_for_read_only(&options, database, [Space::Local.name()], false) {
        Err(error) if !error.as_ref().contains(".sst") => {
            Err(crate::rocks::fault::rocksdb_error("reading the write-ahead log")(error).into())
        }
        // Copying notices a damaged table if it has those records.
        _ => Ok(()),
    }
}

fn write_ahead_logs(store: &Path) -> Result<Vec<PathBuf>, BackupError> {
    let database = store.join(DATABASE_DIRECTORY);
    let paths = names_in(&database)?.into_iter().map(|name| database.join(name));
    Ok(paths
        .filter(|path| path.extension().is_some_and(|extension| extension == "log"))
        .collect())
}

/// The amount of data that [`check`] read from a backup.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CheckSummary {
    /// The total number of records in all column families.
    pub records: u64,
    /// The total size of the records' keys and values, in bytes.
    pub bytes: u64,
}

/// Reads the entire backup under `from`, and verifies the checksum of each block with records. RocksDB does without a
/// damaged filter block. The summary leaves out the frozen states.
///
/// # Errors
/// Returns [`BackupError`] on failure, with [`StoreFault::Corrupt`] if the backup is damaged.
pub fn check(from: &Path) -> Result<CheckSummary, BackupError> {
    let summary = check_database(&existing_database(from)?)?;
    for frozen in frozen_directories(from)? {
        check_database(&from.join(frozen))?;
    }
    Ok(summary)
}

/// Returns the directories of the complete frozen states, relative to the store's directory.
fn frozen_directories(store: &Path) -> Result<Vec<PathBuf>, BackupError> {
    let parent = store.join(FROZEN_DIRECTORY);
    let names = if parent.is_dir() {
        names_in(&parent)?
    } else {
        Vec::new()
    };
    let log_indices = names.into_iter().filter(|name| name.parse::<u64>().is_ok());
    Ok(log_indices.map(|name| Path::new(FROZEN_DIRECTORY).join(name)).collect())
}

fn check_database(database: &Path) -> Result<CheckSummary, BackupError> {
    let read_error = |error| match crate::rocks::fault::rocksdb_error("reading the backup")(error) {
        // The store's own error would advise restarting a node that has no fault.
        StoreFault::Io { detail, .. } => BackupError::File {
            path: database.to_owned(),
            source: std::io::Error::other(detail.to_string()),
        },
        fault => fault.into(),
    };
    // The default would accept a damaged write-ahead log, with which no node starts.
    let mut options = Options::default();
    options.set_wal_recovery_mode(rocksdb::DBRecoveryMode::TolerateCorruptedTailRecords);
    let db = DB::open_cf_descriptors_read_only(&options, database, family_descriptors(BLOCK_CACHE_BYTES), false)
        .map_err(read_error)?;
    completeness::check(&db)?;
    let mut summary = CheckSummary::default();
    for space in Space::ALL {
        let family = db
            .cf_handle(space.name())
            .ok_or_else(|| crate::rocks::fault::missing_family_error(space))?;
        let mut options = ReadOptions::default();
        options.set_verify_checksums(true);
        options.fill_cache(false);
        for pair in db.iterator_cf_opt(family, options, IteratorMode::Start) {
            let (key, value) = pair.map_err(read_error)?;
            summary.records += 1;
            summary.bytes += (key.len() + value.len()) as u64;
        }
    }
    Ok(summary)
}

/// Returns the stored bytes of the first local record whose key begins with `prefix`, if the closed store has one.
///
/// # Errors
/// Returns [`BackupError`] on failure.
pub fn first_local_record(store: &Path, prefix: &[u8]) -> Result<Option<Box<[u8]>>, BackupError> {
    let error = crate::rocks::fault::rocksdb_error("reading a record");
    let prefix = crate::keys::local(prefix);
    let db = open_local_records(store)?;
    let family = db.cf_handle(Space::Local.name());
    let family = family.ok_or_else(|| crate::rocks::fault::missing_family_error(Space::Local))?;
    let mut records = db.iterator_cf(family, IteratorMode::From(&prefix, rocksdb::Direction::Forward));
    let record = records.next().transpose().map_err(&error)?;
    Ok(record
        .filter(|(key, _)| key.starts_with(&prefix))
        .map(|(_, value)| value))
}

/// Opens only the local records of a closed store, and tolerates as much damage as possible. Reads still verify checksums.
fn open_local_records(store: &Path) -> Result<DB, BackupError> {
    let mut options = Options::default();
    // The default would silently drop everything after damage in the write-ahead log.
    options.set_wal_recovery_mode(rocksdb::DBRecoveryMode::SkipAnyCorruptedRecord);
    options.set_paranoid_checks(false);
    let db = DB::open_cf_for_read_only(&options, existing_database(store)?, [Space::Local.name()], false);
    Ok(db.map_err(crate::rocks::fault::rocksdb_error("opening the local records"))?)
}

/// The result of [`copy_local_records`].
#[derive(Debug, Default)]
pub struct CopiedRecords {
    /// How many records were added.
    pub count: u64,
    /// Why others could not be read.
    pub damage: Option<StoreFault>,
}

/// Adds the local records whose keys begin with one of `kinds` from the store in `from` to the one in `to`. If that
/// has another value, they become its [alternatives](crate::LocalRecords::alternatives).
/// They stay encrypted, so both stores must be one node's.
///
/// # Errors
/// Returns [`BackupError`] if a store cannot be opened, or `to` cannot be written.
pub fn copy_local_records(from: &Path, to: &Path, kinds: &[u8]) -> Result<CopiedRecords, BackupError> {
    let error = crate::rocks::fault::rocksdb_error("copying records");
    let missing_family = || crate::rocks::fault::missing_family_error(Space::Local);
    let source = open_local_records(from)?;
    let families = family_descriptors(BLOCK_CACHE_BYTES);
    let target = DB::open_cf_descriptors(&Options::default(), existing_database(to)?, families).map_err(&error)?;
    let source_family = source.cf_handle(Space::Local.name()).ok_or_else(missing_family)?;
    let target_family = target.cf_handle(Space::Local.name()).ok_or_else(missing_family)?;

    let mut copied = CopiedRecords::default();
    // A damaged block ends an iteration, so many small ranges lose less than one large one.
    let prefixes = kinds
        .iter()
        .flat_map(|kind| (0..=u8::MAX).map(|byte| crate::keys::local(&[*kind, byte])));
    // It would also hide the newest records, which come from the write-ahead log, so those are read separately too.
    for (prefix, tier) in prefixes.flat_map(|prefix| [(prefix.clone(), ReadTier::All), (prefix, ReadTier::Memtable)]) {
        let mut options = ReadOptions::default();
        options.set_read_tier(tier);
        let start = IteratorMode::From(&prefix, rocksdb::Direction::Forward);
        for pair in source.iterator_cf_opt(source_family, options, start) {
            let pair = pair.map_err(|cause| copied.damage = Some(error(cause)));
            let Some((key, value)) = pair.ok().filter(|(key, _)| key.starts_with(&prefix)) else {
                break;
            };
            match target.get_pinned_cf(target_family, &key).map_err(&error)? {
                Some(existing) if *existing == *value => {}
                Some(_) => {
                    let mut key = crate::keys::alternatives(key.get(1..).unwrap_or_default());
                    key.extend(symbolon_crypto::enc::sha256(&value));
                    target.put_cf(target_family, key, value).map_err(&error)?;
                }
                None => {
                    target.put_cf(target_family, key, value).map_err(&error)?;
                    copied.count += 1;
                }
            }
        }
    }
    target.flush_cf(target_family).map_err(&error)?;
    Ok(copied)
}

fn existing_database(store: &Path) -> Result<PathBuf, BackupError> {
    let database = store.join(DATABASE_DIRECTORY);
    match database.join(CURRENT_FILE).metadata() {
        Ok(file) if file.is_file() => Ok(database),
        Err(error) if error.kind() == std::io::ErrorKind::PermissionDenied => Err(file_error(store)(error)),
        _ => Err(BackupError::NoStore { path: store.to_owned() }),
    }
}

fn is_locked(database: &Path) -> Result<bool, BackupError> {
    let path = database.join(LOCK_FILE);
    let lock_file = match std::fs::File::open(&path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(false),
        result => result.map_err(file_error(&path))?,
    };
    let mut whole_file_lock = libc::flock {
        l_type: libc::F_WRLCK as i16,
        l_whence: libc::SEEK_SET as i16,
        l_start: 0,
        l_len: 0,
        l_pid: 0,
    };
    fcntl(&lock_file, FcntlArg::F_OFD_GETLK(&mut whole_file_lock)).map_err(|errno| file_error(&path)(errno.into()))?;
    Ok(whole_file_lock.l_type != libc::F_UNLCK as i16)
}

fn manifest_name(database: &Path) -> Result<Vec<u8>, BackupError> {
    let path = database.join(CURRENT_FILE);
    std::fs::read(&path).map_err(file_error(&path))
}

/// Returns the sorted names of a directory's entries.
fn names_in(directory: &Path) -> Result<Vec<String>, BackupError> {
    let mut names = Vec::new();
    for entry in std::fs::read_dir(directory).map_err(file_error(directory))? {
        let name = entry.map_err(file_error(directory))?.file_name();
        names.push(name.to_string_lossy().into_owned());
    }
    names.sort_unstable();
    Ok(names)
}

fn file_error(path: &Path) -> impl Fn(std::io::Error) -> BackupError {
    let path = path.to_owned();
    move |source| BackupError::File {
        path: path.clone(),
        source,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a closed store with one table of 256 records for each of `spaces`.
    fn store_with(spaces: &[Space]) -> tempfile::TempDir {
        let store = tempfile::tempdir().unwrap();
        let (options, path) = (crate::rocks::database_options(), store.path().join(DATABASE_DIRECTORY));
        let db = DB::open_cf_descriptors(&options, path, family_descriptors(BLOCK_CACHE_BYTES)).unwrap();
        for space in spaces {
            let family = db.cf_handle(space.name()).unwrap();
            for byte in 0..=u8::MAX {
                db.put_cf(family, crate::keys::local(&[1, byte]), [byte; 2_000])
                    .unwrap();
            }
            db.flush_cf(family).unwrap();
        }
        store
    }

    fn oldest_file(store: &Path, suffix: &str) -> Option<PathBuf> {
        let database = store.join(DATABASE_DIRECTORY);
        let name = names_in(&database)
            .unwrap()
            .into_iter()
            .find(|name| name.ends_with(suffix))?;
        Some(database.join(name))
    }

    #[test]
    fn a_named_pipe_is_no_file_of_a_store() {
        let store = store_with(&[]);
        let files = ClosedStore::list(store.path()).unwrap().files;
        let pipe = store.path().join(DATABASE_DIRECTORY).join("pipe");
        nix::unistd::mkfifo(&pipe, nix::sys::stat::Mode::S_IRWXU).unwrap();
        assert_eq!(ClosedStore::list(store.path()).unwrap().files, files);
    }

    #[test]
    fn a_missing_write_ahead_log_is_noticed() {
        let store = store_with(&[Space::Local]);
        require_write_ahead_log(store.path()).unwrap();
        while let Some(log) = oldest_file(store.path(), ".log") {
            std::fs::remove_file(log).unwrap();
        }
        assert!(matches!(
            require_write_ahead_log(store.path()),
            Err(BackupError::NoWriteAheadLog { .. })
        ));
    }

    #[test]
    fn a_destroyed_table_of_other_records_costs_no_local_one() {
        let other = Space::ALL.into_iter().find(|space| *space != Space::Local).unwrap();
        let (from, to) = (store_with(&[other, Space::Local]), store_with(&[]));
        std::fs::write(oldest_file(from.path(), ".sst").unwrap(), "").unwrap();
        assert_eq!(copy_local_records(from.path(), to.path(), &[1]).unwrap().count, 256);
    }

    #[test]
    fn the_records_around_a_damaged_block_are_copied() {
        let (from, to) = (store_with(&[Space::Local]), store_with(&[]));
        let (options, path) = (crate::rocks::database_options(), from.path().join(DATABASE_DIRECTORY));
        let db = DB::open_cf_descriptors(&options, path, family_descriptors(BLOCK_CACHE_BYTES)).unwrap();
        let newest_key = [1, 0, 7];
        db.put_cf(
            db.cf_handle(Space::Local.name()).unwrap(),
            crate::keys::local(&newest_key),
            [7],
        )
        .unwrap();
        drop(db);
        let table = oldest_file(from.path(), ".sst").unwrap();
        let mut bytes = std::fs::read(&table).unwrap();
        bytes[10] ^= 1;
        std::fs::write(table, bytes).unwrap();
        let copied = copy_local_records(from.path(), to.path(), &[1]).unwrap();
        assert!(
            copied.damage.is_some() && (200..256).contains(&copied.count),
            "{copied:?}"
        );
        assert!(first_local_record(to.path(), &newest_key).unwrap().is_some());
    }
}
