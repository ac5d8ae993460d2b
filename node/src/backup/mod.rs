//! Backs up and restores the store and the wrapped keys of a running or stopped node. A backup opens only with this
//! node's HSM token, and a restored node has forgotten what it acknowledged after the backup.
//! `docs/operations/backup.md` says when that is safe.

mod archive;
mod create;
pub(crate) mod marks;
mod restore;
mod series;
mod space;
pub(crate) mod times;

pub(crate) use create::{backup, format_time};
pub(crate) use restore::{OldData, Source, replaced_data, restore, restore_data};
pub(crate) use series::{backup_into, newest_in, require_in_use};
pub(crate) use space::Room;

use crate::key_file::KeyFile;
use crate::temporary::{DISCARDED_EXTENSION, RemovedOnSignal};
use nix::errno::Errno;
use nix::sys::signal::kill;
use nix::unistd::Pid;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use symbolon_store::backup::{BackupError, first_local_record};

/// The name of the store's directory, in a backup and in the data directory.
pub(crate) const STORE_DIR: &str = "db";
/// The space that RocksDB allocates in advance for the logs of an open store. A backup frees it for a moment.
pub(crate) const OPEN_STORE_BYTES: u64 = 32 << 20;
/// The name of the key file, in a backup and in the data directory.
const KEY_FILE: &str = "keys";

/// An error in creating or restoring a backup.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BackupCommandError {
    #[error(transparent)]
    Store(#[from] BackupError),
    #[error("{}: {reason}", path.display())]
    File {
        /// The file that could not be read or written.
        path: PathBuf,
        /// The underlying I/O error.
        reason: io::Error,
    },
    /// The HSM has rejected the PIN. Each further attempt brings its token closer to being locked.
    #[error(transparent)]
    Pin(crate::token::TokenError),
    /// Repeating the command would replace further daily backups with copies of one night.
    #[error("the backup is complete, but the old ones were not all removed: {0}")]
    Pruning(Box<Self>),
    /// A drill would keep testing the same file.
    #[error(
        "{} is the newest backup there, but this node was backed up elsewhere more than a week later; pass that place, \
         or this file's name", path.display()
    )]
    AbandonedDirectory {
        /// The newest backup in the directory.
        path: PathBuf,
    },
    /// The backup file is truncated.
    #[error(
        "the backup is incomplete, because it ends too early or lacks a file: copy it again, or use another backup. If \
         you have packed a backup directory yourself, unpack it, and pass the directory"
    )]
    Truncated,
    /// A file in the backup differs from the checksum in the backup's manifest.
    #[error("the backup is damaged, because {name} does not match its checksum: copy it again, or use another backup")]
    Damaged {
        /// The file's name inside the backup.
        name: String,
    },
    /// The input is not an archive that `backup` has written.
    #[error(
        "this is not a backup, or it is damaged ({reason}). If it is compressed or encrypted, pass the plain .tar file, \
         or pipe it to --from -"
    )]
    NotABackup {
        /// What was wrong with the input.
        reason: String,
    },
    /// The database was created again after the node had run, so it has none of the node's data.
    #[error(
        "this database is empty, because the node has started after its data was lost; restore the node from an earlier \
         backup"
    )]
    EmptyStore,
    /// The node has not served since it was frozen.
    #[error(
        "this node is frozen, and new backups would displace those from which it must be restored (docs/operations/frozen-node.md)"
    )]
    Frozen,
    /// The node has left the roster.
    #[error("this node was replaced, so it cannot rejoin the running cluster; back up its replacement instead")]
    Replaced,
    /// The node has not served since it was restored.
    #[error(
        "this node has not served since its restore, so a new backup would displace one that is at least as recent"
    )]
    NotRejoined,
    /// Another process runs as this node.
    #[error(
        "another process has taken this node's place, and a new backup could displace its backups. If the node runs \
         elsewhere, disable the timer here; otherwise start it"
    )]
    Superseded,
    /// Another disk of this node has made a backup with newer data.
    #[error(
        "{} has newer data than this disk, so a new backup would wrongly pass for the newest. If the node runs elsewhere, \
         disable the timer here; otherwise let it catch up first, or use --to", newer.display()
    )]
    OutdatedCopy {
        /// That backup.
        newer: PathBuf,
    },
    /// The destination names another machine.
    #[error(
        "{} looks like a remote location, which needs a pipe: symbolon-node backup --to - | ssh HOST 'cat >NEW-FILE'. For a \
         local path of this name, begin it with ./", path.display()
    )]
    RemoteDestination {
        /// The destination.
        path: PathBuf,
    },
    /// The backup's rosters are invalid here, and the token cannot show whose keys it has.
    #[error("this backup lacks this cluster's roster; if it is this node's, make the token usable, and try again")]
    OtherCluster,
    /// The backup's keys belong to another HSM token.
    #[error(
        "this is not a backup of node {node}: it has another node's number, or its keys do not open with this node's token"
    )]
    OtherNode {
        /// The node to restore.
        node: u16,
    },
    /// The directory from which to take fragments belongs to another node.
    #[error("{} is not a data directory of the node that this backup is from", data.display())]
    OtherData {
        /// The directory.
        data: PathBuf,
    },
    /// The node to restore is running.
    #[error(
        "this node is running, or being restored. If its data is really lost, stop it first: systemctl stop symbolon-node"
    )]
    Running,
    /// The node's data directory already contains data, which a restore never overwrites.
    #[error(
        "{} already holds a node's data, which may be newer than the backup. To move it into a subdirectory and restore \
         anyway, add --replace", data.display()
    )]
    HasData {
        /// The node's data directory.
        data: PathBuf,
    },
    /// The backup's destination already exists.
    #[error("{} already exists; choose a new path, or remove it if an interrupted backup has left it", path.display())]
    Exists {
        /// The destination.
        path: PathBuf,
    },
    /// The destination's name promises a format that `backup` does not write.
    #[error(
        "{} would not be compressed, because a backup is a plain .tar file or a directory. Its data is encrypted, so \
         it would hardly shrink; to compress it anyway: symbolon-node backup --to - | gzip > FILE-ON-ANOTHER-DISK", path.display()
    )]
    CompressedName {
        /// The destination.
        path: PathBuf,
    },
    /// The destination is inside the data directory, or is a terminal.
    #[error("a backup cannot be written to {place}; choose a file on another disk")]
    BadDestination {
        /// A description of the destination.
        place: &'static str,
    },
    /// A disk has too little free space.
    #[error(
        "{} has {} MiB free, but at least {} MiB are needed{}; make room, or use another disk \
         (--to for a backup, --scratch for a drill, --fragments-from for the old data of a restore)",
        path.display(),
        free_bytes >> 20,
        needed_bytes.div_ceil(1 << 20),
        if *includes_reserve { ", including the node's reserve" } else { "" }
    )]
    NoRoom {
        /// The directory on that disk.
        path: PathBuf,
        /// The free space.
        free_bytes: u64,
        /// The space that is needed.
        needed_bytes: u64,
        /// Whether the disk also holds the node's data.
        includes_reserve: bool,
    },
}

fn file_error(path: &Path) -> impl Fn(io::Error) -> BackupCommandError {
    let path = path.to_owned();
    move |reason| BackupCommandError::File {
        path: path.clone(),
        reason,
    }
}

/// Returns the wrapped key that encrypts the fragments in a closed store. It is different for each node.
fn wrapped_epoch_key(store: &Path) -> Result<Option<Box<[u8]>>, BackupError> {
    first_local_record(store, &[crate::run::EPOCH_KEY_PREFIX])
}

/// Fails if no node could start with `store` and the key file in `data`. Its first start moves a seed from that file into
/// the store.
fn require_epoch_key(data: &Path, store: &Path) -> Result<(), BackupCommandError> {
    let has_started = KeyFile::read(data).is_ok_and(|keys| keys.seed.is_none());
    match has_started && wrapped_epoch_key(store)?.is_none() {
        true => Err(BackupCommandError::EmptyStore),
        false => Ok(()),
    }
}

/// Makes a file's content, or a directory's entries, durable.
fn sync(path: &Path) -> Result<(), BackupCommandError> {
    File::open(path)
        .and_then(|file| file.sync_all())
        .map_err(file_error(path))
}

/// Returns whether a path stands for standard input or output.
fn is_stream(path: &Path) -> bool {
    path == Path::new("-")
}

/// What precedes the process id in the name of a working directory. Operators use names such as `backup.20270115`.
const WORKING_DIR_SUFFIX: &str = "-temporary-symbolon";

/// Returns a working directory for this process inside `parent`, because two commands may run concurrently.
pub(crate) fn working_directory(parent: &Path, name: &str) -> Result<(PathBuf, RemovedOnSignal), BackupCommandError> {
    remove_abandoned_directories(parent)?;
    let directory = parent.join(format!("{name}{WORKING_DIR_SUFFIX}.{}", std::process::id()));
    remove_working_directory(&directory)?;
    let removal = RemovedOnSignal::new(&directory).map_err(file_error(&directory))?;
    Ok((directory, removal))
}

/// Creates a working directory, and marks it as in use for the commands of other containers, which cannot see this process.
pub(crate) fn claim_working_directory(directory: &Path) -> Result<std::fs::File, BackupCommandError> {
    crate::token::create_data_directory(directory).map_err(file_error(directory))?;
    series::lock_directory(directory)
}

/// Removes the working directories that killed commands have left in `parent`. Replaced keys would still open them.
pub(crate) fn remove_abandoned_directories(parent: &Path) -> Result<(), BackupCommandError> {
    let entries = match std::fs::read_dir(parent) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        entries => Some(entries.map_err(file_error(parent))?),
    };
    for entry in entries.into_iter().flatten() {
        let directory = entry.map_err(file_error(parent))?.path();
        let name = match directory
            .extension()
            .is_some_and(|extension| extension == DISCARDED_EXTENSION)
        {
            true => directory.with_extension(""),
            false => directory.clone(),
        };
        let has_name = name
            .file_stem()
            .is_some_and(|stem| stem.to_string_lossy().ends_with(WORKING_DIR_SUFFIX));
        let process = name.extension().and_then(|id| id.to_str()?.parse().ok());
        if let Some(process) = process.filter(|_| has_name)
            && kill(Pid::from_raw(process), None) == Err(Errno::ESRCH)
            && !std::fs::File::open(&directory)
                .is_ok_and(|other| matches!(other.try_lock(), Err(std::fs::TryLockError::WouldBlock)))
            && let Err(error) = remove_working_directory(&directory)
        {
            // The directory may belong to root.
            say!("warning: an interrupted command left files behind: {error}");
        }
    }
    Ok(())
}

/// Removes a working directory, if it exists.
pub(crate) fn remove_working_directory(staging: &Path) -> Result<(), BackupCommandError> {
    match std::fs::remove_dir_all(staging) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(file_error(staging)(error)),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_directories_of_dead_processes_are_removed() {
        let parent = tempfile::tempdir().unwrap();
        let endings = [
            i32::MAX.to_string(),
            format!("{}.discarded", i32::MAX),
            std::process::id().to_string(),
        ];
        let paths = endings.map(|ending| parent.path().join(format!("drill{WORKING_DIR_SUFFIX}.{ending}")));
        paths.iter().for_each(|path| std::fs::create_dir(path).unwrap());
        remove_abandoned_directories(parent.path()).unwrap();
        assert_eq!(paths.map(|path| path.exists()), [false, false, true]);

        let foreign = parent.path().join(format!("drill{WORKING_DIR_SUFFIX}.{}", i32::MAX));
        let _claim = claim_working_directory(&foreign).unwrap();
        remove_abandoned_directories(parent.path()).unwrap();
        assert!(foreign.exists());
    }
}
