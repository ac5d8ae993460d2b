//! The files of the SIEM export: the one that receives the events, and the cursor that records the progress.

use std::collections::BTreeMap;
use std::fs::{DirBuilder, File, Metadata, OpenOptions, TryLockError};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use symbolon_audit::follow::Cursor;
use symbolon_audit::repeats::Repeats;
use symbolon_cli_common::failure::{Error, file, local, usage};
use symbolon_cli_common::output::say;
use symbolon_cli_common::settings::{Readers, replace_file};

/// The version of the cursor file's format.
const FORMAT: u32 = 1;

/// What an export remembers between runs.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Progress {
    format: u32,
    pub(super) cluster: String,
    /// The first run's `--since`. A later run keeps it, because an age such as `1d` would skip unread entries.
    pub(super) since_ms: Option<u64>,
    pub(super) positions: Cursor,
    pub(super) repeats: Repeats,
    /// The ids and times of the recent anomalies that have been exported.
    #[serde(default)]
    pub(super) exported_anomalies: BTreeMap<String, u64>,
}

impl Progress {
    pub(super) fn new(cluster: String, since_ms: Option<u64>) -> Self {
        Self {
            format: FORMAT,
            cluster,
            since_ms,
            positions: Cursor::new(),
            repeats: Repeats::default(),
            exported_anomalies: BTreeMap::new(),
        }
    }
}

/// A cursor file that no other export uses while this value exists.
pub(super) struct CursorFile {
    path: PathBuf,
    lock: File,
}

impl CursorFile {
    pub(super) fn lock(path: &Path) -> Result<Self, Error> {
        // The cursor itself is replaced whenever it is saved, so it cannot carry the lock.
        let lock_path = path.with_added_extension("lock");
        let lock = File::create(&lock_path).map_err(|error| file(&lock_path, &error))?;
        match lock.try_lock() {
            Ok(()) => Ok(Self {
                path: path.to_owned(),
                lock,
            }),
            Err(TryLockError::WouldBlock) => Err(local(format!("another export is using {}", path.display()))
                .next("give each export a cursor of its own")),
            Err(TryLockError::Error(error)) => Err(file(&lock_path, &error)),
        }
    }

    /// Returns the stored progress in the cluster with the id `cluster`, or `None` before the first run.
    pub(super) fn load(&self, cluster: &str) -> Result<Option<Progress>, Error> {
        let bytes = match std::fs::read(&self.path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            bytes => bytes.map_err(|error| file(&self.path, &error))?,
        };
        let name = self.path.display();
        match serde_json::from_slice::<Progress>(&bytes) {
            Ok(progress) if progress.format == FORMAT && progress.cluster == cluster => Ok(Some(progress)),
            Ok(progress) if progress.format == FORMAT => {
                Err(usage(format!("{name} belongs to another cluster")).next("choose another --cursor, or the right --context"))
            }
            _ => Err(local(format!("{name} is not a cursor of this version of symbolon, or is damaged")).next(
                "choose another --cursor, with --since the time of the last exported event; some events will then repeat",
            )),
        }
    }

    pub(super) fn save(&mut self, progress: &Progress) -> Result<(), Error> {
        if !self.is_locked() {
            recreate_directory(&self.path).map_err(|error| file(&self.path, &error))?;
            *self = Self::lock(&self.path)?;
        }
        let bytes = serde_json::to_vec(progress).map_err(|error| local(error.to_string()))?;
        replace_file(&self.path, &bytes, Readers::Owner)
    }

    /// Returns whether the lock is still beside the cursor. Its directory may have been deleted or replaced.
    fn is_locked(&self) -> bool {
        let id = |metadata: io::Result<Metadata>| metadata.ok().map(|metadata| (metadata.dev(), metadata.ino()));
        id(self.lock.metadata()) == id(self.path.with_added_extension("lock").metadata())
    }
}

/// Creates the directory of `path` again if somebody has deleted it while the export was running. The directories above
/// it are not created, because they may be a disk that is not mounted.
pub(super) fn recreate_directory(path: &Path) -> io::Result<()> {
    let path = std::path::absolute(path)?;
    if let Some(directory) = path.parent().filter(|directory| !directory.exists()) {
        DirBuilder::new().mode(0o750).create(directory)?;
        say(&format!(
            "warning: {} was deleted, and is created again",
            directory.display()
        ));
    }
    Ok(())
}

/// Appends whole lines to the file at `path`, and syncs them. The file is opened for each call, so that it can be
/// rotated.
pub(super) fn append(path: &Path, lines: &str) -> io::Result<()> {
    let mut output = OpenOptions::new()
        .read(true)
        .append(true)
        .create(true)
        .mode(0o640)
        .open(path)?;
    let metadata = output.metadata()?;
    if !metadata.is_file() {
        return Err(io::Error::other(
            "not a regular file; to write to a pipe, leave out --to",
        ));
    }
    // A crash or a full disk may have cut off a line. It is not removed, because a collector may have read it already.
    let mut last_byte = *b"\n";
    if let Some(offset) = metadata.len().checked_sub(1) {
        output.read_at(&mut last_byte, offset)?;
    }
    if last_byte != *b"\n" {
        output.write_all(b"\n")?;
    }
    output.write_all(lines.as_bytes())?;
    output.sync_data()?;
    if metadata.len() == 0 {
        // The file may be new, and must survive a power failure if the cursor does.
        let directory = std::fs::canonicalize(path)?.with_file_name(".");
        File::open(directory)?.sync_all()?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_is_saved_and_locked_again_after_its_directory_was_deleted() {
        let parent = tempfile::tempdir().unwrap();
        let (directory, path) = (parent.path().join("siem"), parent.path().join("siem/cursor"));
        std::fs::create_dir(&directory).unwrap();
        let mut cursor = CursorFile::lock(&path).unwrap();
        std::fs::remove_dir_all(&directory).unwrap();
        cursor.save(&Progress::new("acme".to_owned(), Some(7))).unwrap();
        assert_eq!(cursor.load("acme").unwrap().unwrap().since_ms, Some(7));
        assert!(CursorFile::lock(&path).is_err());
    }

    #[test]
    fn a_line_that_was_cut_off_does_not_damage_the_next() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("audit.jsonl");
        for lines in ["{}\n", "{\"cut", "{}\n"] {
            append(&path, lines).unwrap();
        }
        assert_eq!(std::fs::read_to_string(path).unwrap(), "{}\n{\"cut\n{}\n");
    }
}
