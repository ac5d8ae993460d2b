//! Keeps a restore and a running node apart, even if the node is still sealed, or runs in a container.

use std::fs::{File, TryLockError};
use std::path::Path;

/// The error for a data directory that is locked in the other way.
#[derive(Debug, thiserror::Error)]
#[error("a restore is writing this node's data; start the node when that has finished")]
pub(crate) struct Locked;

/// A lock on the data directory, which lasts until this value is dropped.
#[must_use]
pub(crate) struct DataLock {
    _directory: Option<File>,
}

impl DataLock {
    /// Locks the directory against restores. The store has its own lock against a second node.
    pub(crate) fn for_node(data: &Path) -> Result<Self, Locked> {
        Self::acquire(data, File::try_lock_shared)
    }

    /// Locks the directory against nodes and other restores.
    pub(crate) fn for_restore(data: &Path) -> Result<Self, Locked> {
        Self::acquire(data, File::try_lock)
    }

    fn acquire(data: &Path, lock: fn(&File) -> Result<(), TryLockError>) -> Result<Self, Locked> {
        // The caller reports an unusable directory when it needs it. Some network file systems cannot lock one, and there
        // only the store's lock protects the data.
        let directory = File::open(data).ok();
        match directory.as_ref().map(lock) {
            Some(Err(TryLockError::WouldBlock)) => Err(Locked),
            _ => Ok(Self { _directory: directory }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_and_a_restore_exclude_each_other() {
        let data = tempfile::tempdir().unwrap();
        let node = DataLock::for_node(data.path()).unwrap();
        assert!(DataLock::for_restore(data.path()).is_err());
        drop(node);
        let _restore = DataLock::for_restore(data.path()).unwrap();
        assert!(DataLock::for_node(data.path()).is_err());
    }
}
