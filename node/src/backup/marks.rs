//! Marks data that is not fit for a new backup. The marks are files, so they also apply while the node is stopped.

use super::{BackupCommandError, file_error};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use symbolon_node_core::ServingState;
use tokio::sync::watch;

/// What has happened to a node since it last served.
#[derive(Clone, Copy)]
pub(super) enum Mark {
    Frozen,
    Restored,
}

impl Mark {
    fn path(self, data: &Path) -> PathBuf {
        data.join(match self {
            Self::Frozen => "was-frozen",
            Self::Restored => "restored-unused",
        })
    }

    pub(super) fn is_set(self, data: &Path) -> bool {
        self.path(data).exists()
    }

    pub(super) fn set(self, data: &Path) -> Result<(), BackupCommandError> {
        super::times::replace_file(&self.path(data), b"")
    }

    pub(super) fn remove(self, data: &Path) -> Result<(), BackupCommandError> {
        let path = self.path(data);
        match std::fs::remove_file(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            result => result.map_err(file_error(&path)),
        }
    }
}

/// Sets a mark whenever other nodes contradict this one, and removes all marks whenever it serves.
pub(crate) async fn maintain(mut states: watch::Receiver<ServingState>, data: PathBuf) {
    loop {
        let state = states.borrow_and_update().clone();
        let result = match state {
            _ if state.is_contradicted() => Mark::Frozen.set(&data),
            ServingState::Serving => Mark::Frozen.remove(&data).and(Mark::Restored.remove(&data)),
            _ => Ok(()),
        };
        if let Err(reason) = result {
            tracing::warn!(%reason, "failed to record for backups whether this node serves");
        }
        if states.changed().await.is_err() {
            return;
        }
    }
}
