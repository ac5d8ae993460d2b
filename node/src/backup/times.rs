//! Small files in the data directory that record when the node was backed up and restored.

use super::{BackupCommandError, STORE_DIR, file_error, sync};
use std::collections::BTreeSet;
use std::fs::File;
use std::io::Write as _;
use std::ops::Range;
use std::path::Path;
use symbolon_store::backup::store_version;

/// An event whose last occurrence a file records, in milliseconds since 1970.
#[derive(Clone, Copy)]
pub(crate) enum Event {
    /// The newest backup that was completed began.
    Backup,
    /// The data in that backup was last current, which is earlier if the node was stopped or isolated.
    BackedUpData,
    /// The data was restored.
    Restore,
    /// The backup for that restore was taken.
    RestoredBackup,
    /// The data was restored, as far as the node has recorded that in its store.
    RecordedRestore,
}

impl Event {
    fn file_name(self) -> &'static str {
        match self {
            Self::Backup => "backed-up",
            Self::BackedUpData => "backed-up-data",
            Self::Restore => "restored",
            Self::RestoredBackup => "restored-from",
            Self::RecordedRestore => "restored-recorded",
        }
    }

    /// Returns the time of the event, or 0 if it is unknown or has never happened.
    pub(crate) fn time_ms(self, data: &Path) -> u64 {
        let text = std::fs::read_to_string(data.join(self.file_name())).unwrap_or_default();
        text.trim().parse().unwrap_or_default()
    }

    /// Records the time of the event, atomically.
    pub(super) fn record(self, data: &Path, time_ms: u64) -> Result<(), BackupCommandError> {
        replace_file(&data.join(self.file_name()), time_ms.to_string().as_bytes())
    }
}

/// Returns the date of the data in the newest backup, or 0. Earlier builds have recorded only when they made it.
pub(crate) fn backed_up_ms(data: &Path) -> u64 {
    match Event::BackedUpData.time_ms(data) {
        0 => Event::Backup.time_ms(data),
        time_ms => time_ms,
    }
}

/// The file with the times of the backups that earlier restores and rollbacks have passed over, as lines of `FROM UNTIL`.
const PASSED_OVER_FILE: &str = "restores-passed-over";

/// Returns the times of the backups that may have a lost history: all while the node is frozen, and otherwise those that its
/// restores and rollbacks have passed over.
pub(crate) fn doubtful_backups_ms(data: &Path) -> Vec<Range<u64>> {
    let mut times = passed_over_ms(data);
    times.extend(super::marks::Mark::Frozen.is_set(data).then_some(0..u64::MAX));
    times
}

/// Returns the times that restores have passed over. If their file is damaged, any backup before the last restore may be
/// among them.
fn passed_over_ms(data: &Path) -> Vec<Range<u64>> {
    let parse = |line: &str| {
        let (from, until) = line.split_once(' ')?;
        Some(from.parse().ok()?..until.parse().ok()?)
    };
    let recorded: Option<Vec<_>> = match std::fs::read_to_string(data.join(PASSED_OVER_FILE)) {
        Ok(text) => text.lines().map(parse).collect(),
        Err(error) => (error.kind() == std::io::ErrorKind::NotFound).then(Vec::new),
    };
    let (taken_ms, restored_ms) = (Event::RestoredBackup.time_ms(data), Event::Restore.time_ms(data));
    let Some(mut times) = recorded else {
        return std::iter::once(0..restored_ms).collect();
    };
    times.extend((taken_ms != 0).then(|| taken_ms.saturating_add(1)..restored_ms));
    times
}

/// Records that the backup from `taken_ms` is restored now.
pub(super) fn record_restore(data: &Path, taken_ms: u64, now_ms: u64) -> Result<(), BackupCommandError> {
    record_passed_over(data, &[])?;
    Event::Restore.record(data, now_ms)?;
    Event::RestoredBackup.record(data, taken_ms)
}

/// Stores the times that restores have passed over, together with `rolled_back_ms`.
pub(crate) fn record_passed_over(data: &Path, rolled_back_ms: &[Range<u64>]) -> Result<(), BackupCommandError> {
    let all_times = passed_over_ms(data).into_iter().chain(rolled_back_ms.iter().cloned());
    let lines: BTreeSet<String> = all_times
        .map(|times| format!("{} {}\n", times.start, times.end))
        .collect();
    replace_file(
        &data.join(PASSED_OVER_FILE),
        lines.into_iter().collect::<String>().as_bytes(),
    )
}

/// The file that marks a restored store until the node has recorded the restore in it. It holds the store's version,
/// which changes whenever the store is opened, or nothing once this build has begun to open it.
const UNOPENED_FILE: &str = "restored-unopened";

/// Marks the store in the directory `store`, which is about to become that of `data`, as restored and not opened since.
pub(super) fn mark_unopened(data: &Path, store: &Path) -> Result<(), BackupCommandError> {
    replace_file(&data.join(UNOPENED_FILE), &store_version(store)?)
}

/// Returns whether the store was restored, and no earlier build has opened it since, which would leave the mark behind.
/// Call this before opening the store. The answer then stays the same if this start is interrupted.
pub(crate) fn claim_unopened(data: &Path) -> Result<bool, BackupCommandError> {
    let path = data.join(UNOPENED_FILE);
    let mark = match std::fs::read(&path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(false),
        result => result.map_err(file_error(&path))?,
    };
    if !mark.is_empty() && mark != store_version(&data.join(STORE_DIR))? {
        return Ok(false);
    }
    replace_file(&path, b"")?;
    sync(data).map(|()| true)
}

/// Returns whether the restored store is known to have been opened, by a build that has left its mark behind.
pub(super) fn was_opened_by_earlier_build(data: &Path) -> bool {
    let versions = (
        std::fs::read(data.join(UNOPENED_FILE)),
        store_version(&data.join(STORE_DIR)),
    );
    matches!(versions, (Ok(restored), Ok(current)) if !restored.is_empty() && restored != current)
}

/// Returns whether a store in `data` has had a record of the last restore. Earlier builds write none.
pub(crate) fn was_restore_recorded(data: &Path) -> bool {
    let restored_ms = Event::Restore.time_ms(data);
    restored_ms != 0 && Event::RecordedRestore.time_ms(data) == restored_ms
}

/// Notes that the store has a record of the last restore now, and removes the mark of [`mark_unopened`].
pub(crate) fn note_recorded_restore(data: &Path) -> Result<(), BackupCommandError> {
    Event::RecordedRestore.record(data, Event::Restore.time_ms(data))?;
    let path = data.join(UNOPENED_FILE);
    std::fs::remove_file(&path).map_err(file_error(&path))?;
    sync(data)
}

pub(super) fn replace_file(path: &Path, content: &[u8]) -> Result<(), BackupCommandError> {
    let temporary = path.with_extension("new");
    // Root may run this, and must not follow a link that the node's user has put there.
    let _ = std::fs::remove_file(&temporary);
    let write = |mut file: File| file.write_all(content).and_then(|()| file.sync_all());
    File::create_new(&temporary)
        .and_then(write)
        .map_err(file_error(&temporary))?;
    std::fs::rename(&temporary, path).map_err(file_error(path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_restore_forgets_no_doubtful_backup() {
        let directory = tempfile::tempdir().unwrap();
        record_restore(directory.path(), 10, 20).unwrap();
        record_restore(directory.path(), 30, 40).unwrap();
        assert_eq!(doubtful_backups_ms(directory.path()), [11..20, 31..40]);
    }

    #[test]
    fn a_damaged_record_of_restores_makes_every_earlier_backup_doubtful() {
        let directory = tempfile::tempdir().unwrap();
        record_restore(directory.path(), 10, 20).unwrap();
        std::fs::write(directory.path().join(PASSED_OVER_FILE), "3 \0").unwrap();
        record_restore(directory.path(), 30, 40).unwrap();
        assert_eq!(doubtful_backups_ms(directory.path()), [0..20, 31..40]);
    }

    #[test]
    fn an_interrupted_first_start_still_knows_of_the_restore() {
        let directory = tempfile::tempdir().unwrap();
        let (data, store) = (directory.path(), directory.path().join(STORE_DIR));
        std::fs::create_dir_all(store.join("db")).unwrap();
        let open = |version: &str| std::fs::write(store.join("db/CURRENT"), version).unwrap();
        open("1");
        mark_unopened(data, &store).unwrap();
        assert!(claim_unopened(data).unwrap());
        open("2");
        assert!(claim_unopened(data).unwrap());
        note_recorded_restore(data).unwrap();
        assert!(!claim_unopened(data).unwrap());
    }
}
