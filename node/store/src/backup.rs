//! Offline copies of a stopped node's store.
//!
//! A backup is a RocksDB checkpoint. It omits the frozen states for snapshots, because the next snapshot mark creates a
//! new one. It is encrypted like the store, and opens only with the node's state key. A restored node lags behind and
//! may lack entries that it once acknowledged, so it must rejoin the cluster before it counts towards a quorum again.

use std::path::{Path, PathBuf};

use rocksdb::checkpoint::Checkpoint;
use rocksdb::{DB, IteratorMode, Options, ReadOptions};
use symbolon_consensus::StoreFault;

use crate::engine::Space;
use crate::limits::BLOCK_CACHE_BYTES;
use crate::rocks::{DATABASE_DIRECTORY, database_options, family_descriptors};

/// An error from creating, restoring or checking a backup.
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
    /// The path is not a backup, but the store of a running node.
    #[error("{path} is in use by a running node; copy it with symbolon-node backup")]
    InUse {
        /// The path of the database.
        path: PathBuf,
    },
    /// The target exists. Nothing is ever overwritten.
    #[error("{path} already exists; choose a new path")]
    TargetExists {
        /// The path of the target.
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

/// Copies the store under `store` to `to`, which must not exist. On one file system the copy shares the files.
///
/// # Errors
/// Returns [`BackupError`] on failure. The store is left unchanged, and a partial target is removed.
pub fn backup(store: &Path, to: &Path) -> Result<(), BackupError> {
    let database = existing_database(store)?;
    require_absent(to)?;
    std::fs::create_dir_all(to).map_err(file_error(to))?;
    let copy = || -> Result<(), StoreFault> {
        let mut options = database_options();
        options.create_if_missing(false);
        // Opening takes the lock that a running node holds.
        let db = DB::open_cf_descriptors(&options, &database, family_descriptors(BLOCK_CACHE_BYTES))
            .map_err(crate::rocks::fault::rocksdb_error("opening the store"))?;
        Checkpoint::new(&db)
            .and_then(|checkpoint| checkpoint.create_checkpoint(to.join(DATABASE_DIRECTORY)))
            .map_err(crate::rocks::fault::rocksdb_error("copying the store"))
    };
    copy().map_err(|fault| {
        if let Err(error) = std::fs::remove_dir_all(to) {
            tracing::warn!(%error, "a partial backup could not be removed");
        }
        BackupError::Store(fault)
    })
}

/// Restores the backup under `from` to `store`, which must not exist.
///
/// # Errors
/// [`BackupError`]; a partial target is removed.
pub fn restore(from: &Path, store: &Path) -> Result<(), BackupError> {
    let database = existing_database(from)?;
    require_absent(store)?;
    require_not_in_use(&database)?;
    let target = store.join(DATABASE_DIRECTORY);
    copy_directory(&database, &target).inspect_err(|_| {
        if let Err(error) = std::fs::remove_dir_all(store) {
            tracing::warn!(%error, "a partial store could not be removed");
        }
    })
}

/// The amount of data that [`check`] read from a backup.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CheckSummary {
    /// The total number of records in all column families.
    pub records: u64,
    /// The total size of the records' keys and values, in bytes.
    pub bytes: u64,
}

/// Reads the entire backup under `from`, and verifies the checksum of each block.
///
/// # Errors
/// Returns [`BackupError`] on failure, with [`StoreFault::Corrupt`] if the backup is damaged.
pub fn check(from: &Path) -> Result<CheckSummary, BackupError> {
    let database = existing_database(from)?;
    let read_error = crate::rocks::fault::rocksdb_error("reading the backup");
    let db = DB::open_cf_descriptors_read_only(
        &Options::default(),
        &database,
        family_descriptors(BLOCK_CACHE_BYTES),
        false,
    )
    .map_err(&read_error)?;
    let mut summary = CheckSummary::default();
    for space in Space::ALL {
        let family = db
            .cf_handle(space.name())
            .ok_or_else(|| crate::rocks::fault::missing_family_error(space))?;
        let mut options = ReadOptions::default();
        options.set_verify_checksums(true);
        options.fill_cache(false);
        for pair in db.iterator_cf_opt(family, options, IteratorMode::Start) {
            let (key, value) = pair.map_err(&read_error)?;
            summary.records += 1;
            summary.bytes += (key.len() + value.len()) as u64;
        }
    }
    Ok(summary)
}

fn existing_database(store: &Path) -> Result<PathBuf, BackupError> {
    let database = store.join(DATABASE_DIRECTORY);
    if database.join("CURRENT").is_file() {
        Ok(database)
    } else {
        Err(BackupError::NoStore { path: store.to_owned() })
    }
}

/// Fails if a running node has the database open, because its files would change while they are copied. This is
/// detected by the lock that RocksDB holds on the `LOCK` file.
fn require_not_in_use(database: &Path) -> Result<(), BackupError> {
    let Ok(lock) = std::fs::File::options().write(true).open(database.join("LOCK")) else {
        return Ok(());
    };
    let whole_file_lock = nix::libc::flock {
        l_type: nix::libc::F_WRLCK as i16,
        l_whence: nix::libc::SEEK_SET as i16,
        l_start: 0,
        l_len: 0,
        l_pid: 0,
    };
    match nix::fcntl::fcntl(&lock, nix::fcntl::FcntlArg::F_SETLK(&whole_file_lock)) {
        Ok(_) => Ok(()),
        Err(_) => Err(BackupError::InUse {
            path: database.to_owned(),
        }),
    }
}

fn require_absent(target: &Path) -> Result<(), BackupError> {
    if target.exists() {
        Err(BackupError::TargetExists {
            path: target.to_owned(),
        })
    } else {
        Ok(())
    }
}

fn file_error(path: &Path) -> impl Fn(std::io::Error) -> BackupError {
    let path = path.to_owned();
    move |source| BackupError::File {
        path: path.clone(),
        source,
    }
}

/// Copies the files of a directory durably, except `LOCK`. It does not use hard links, because a store must not share
/// files with a backup that has to outlive it.
fn copy_directory(from: &Path, to: &Path) -> Result<(), BackupError> {
    std::fs::create_dir_all(to).map_err(file_error(to))?;
    for entry in std::fs::read_dir(from).map_err(file_error(from))? {
        let source = entry.map_err(file_error(from))?.path();
        let Some(name) = source.file_name() else { continue };
        if name == "LOCK" {
            continue;
        }
        let target = to.join(name);
        std::fs::copy(&source, &target).map_err(file_error(&source))?;
        std::fs::File::open(&target)
            .and_then(|file| file.sync_all())
            .map_err(file_error(&target))?;
    }
    std::fs::File::open(to)
        .and_then(|directory| directory.sync_all())
        .map_err(file_error(to))
}
