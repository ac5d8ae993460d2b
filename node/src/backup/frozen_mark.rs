//! Marks the data of a frozen node, so that it is not backed up while the node is stopped or starting either.

use super::{BackupCommandError, file_error};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use symbolon_node_core::ServingState;
use tokio::sync::watch;

/// The name of the empty file in the data directory.
const FILE_NAME: &str = "was-frozen";

/// Sets the mark whenever the node freezes, and removes it whenever the node serves.
pub(crate) async fn maintain(mut states: watch::Receiver<ServingState>, data: PathBuf) {
    let path = data.join(FILE_NAME);
    loop {
        let state = states.borrow_and_update().clone();
        let result = match state {
            ServingState::Frozen(_) => std::fs::write(&path, "").map_err(file_error(&path)),
            ServingState::Serving => remove(&data),
            _ => Ok(()),
        };
        if let Err(reason) = result {
            tracing::warn!(%reason, "failed to record for backups whether this node is frozen");
        }
        if states.changed().await.is_err() {
            return;
        }
    }
}

pub(super) fn remove(data: &Path) -> Result<(), BackupCommandError> {
    let path = data.join(FILE_NAME);
    match std::fs::remove_file(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        result => result.map_err(file_error(&path)),
    }
}

pub(super) fn require_absent(data: &Path) -> Result<(), BackupCommandError> {
    match data.join(FILE_NAME).exists() {
        true => Err(BackupCommandError::Frozen),
        false => Ok(()),
    }
}
