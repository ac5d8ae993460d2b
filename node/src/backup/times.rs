//! Small files in the data directory that record when the node was backed up and restored.

use super::{BackupCommandError, file_error, sync};
use std::fs::File;
use std::io::Write as _;
use std::path::Path;

/// An event whose last occurrence a file records, in milliseconds since 1970.
#[derive(Clone, Copy)]
pub(crate) enum Event {
    /// The newest backup that was completed began.
    Backup,
    /// The data was restored.
    Restore,
    /// The data was restored, and the node has not opened its store since.
    UnopenedRestore,
}

impl Event {
    fn file_name(self) -> &'static str {
        match self {
            Self::Backup => "backed-up",
            Self::Restore => "restored",
            Self::UnopenedRestore => "restored-unopened",
        }
    }

    /// Returns the time of the event, or 0 if it is unknown or has never happened.
    pub(crate) fn time_ms(self, data: &Path) -> u64 {
        let text = std::fs::read_to_string(data.join(self.file_name())).unwrap_or_default();
        text.trim().parse().unwrap_or_default()
    }

    /// Records the time of the event, atomically.
    pub(super) fn record(self, data: &Path, time_ms: u64) -> Result<(), BackupCommandError> {
        let path = data.join(self.file_name());
        let temporary = path.with_extension("new");
        // Root may run this, and must not follow a link that the node's user has put there.
        let _ = std::fs::remove_file(&temporary);
        let write = |mut file: File| write!(file, "{time_ms}").and_then(|()| file.sync_all());
        File::create_new(&temporary)
            .and_then(write)
            .map_err(file_error(&temporary))?;
        std::fs::rename(&temporary, &path).map_err(file_error(&path))
    }

    /// Removes the record of the event.
    pub(crate) fn forget(self, data: &Path) -> Result<(), BackupCommandError> {
        let path = data.join(self.file_name());
        std::fs::remove_file(&path).map_err(file_error(&path))?;
        sync(data)
    }
}
