//! Converts RocksDB's errors to the store's errors. RocksDB reports strings, of which only the prefixes are stable.

use symbolon_consensus::StoreFault;

use crate::engine::Space;

/// The prefixes of the errors that mean that the database is already open, in another process or in this one.
const LOCKED_ERROR_PREFIXES: [&str; 2] = ["IO error: While lock file: ", "IO error: lock hold by current process"];

/// Returns a function that converts a RocksDB error from `operation` to a [`StoreFault`].
pub(crate) fn rocksdb_error(operation: &'static str) -> impl Fn(rocksdb::Error) -> StoreFault {
    move |error| {
        let message = error.to_string();
        if message.contains("No space left on device") {
            return StoreFault::DiskFull {
                free_bytes: 0,
                reserve_bytes: 0,
            };
        }
        match error.kind() {
            rocksdb::ErrorKind::Corruption => StoreFault::Corrupt {
                what: "database file",
                kind: 0,
            },
            // Match only the prefix, because it is followed by a path that may contain anything.
            rocksdb::ErrorKind::IOError if LOCKED_ERROR_PREFIXES.iter().any(|prefix| message.starts_with(prefix)) => {
                StoreFault::Locked
            }
            _ => StoreFault::Io {
                operation,
                detail: message.into(),
            },
        }
    }
}

/// Returns a function that converts a file system error from `operation` to a [`StoreFault`].
pub(crate) fn filesystem_error(operation: &'static str) -> impl Fn(std::io::Error) -> StoreFault {
    move |error| {
        if error.kind() == std::io::ErrorKind::StorageFull {
            return StoreFault::DiskFull {
                free_bytes: 0,
                reserve_bytes: 0,
            };
        }
        StoreFault::Io {
            operation,
            detail: error.to_string().into(),
        }
    }
}

/// Returns the error for a missing column family.
pub(crate) fn missing_family_error(space: Space) -> StoreFault {
    StoreFault::Corrupt {
        what: space.name(),
        kind: 0,
    }
}
