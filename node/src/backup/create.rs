//! Creates backups. The files are streamed from the node's disk to their destination. Nothing but the time of the backup
//! is written to the data directory, and the database is never opened for writing.

use super::archive::{self, Contents, HashingWriter, MANIFEST_FILE, Manifest};
use super::marks::{self, Mark};
use super::times::Event;
use super::{BackupCommandError, KEY_FILE, OPEN_STORE_BYTES, Room, STORE_DIR, file_error, is_stream, sync};
use crate::config::Config;
use crate::key_file::KeyFile;
use crate::temporary::{self, RemovedOnSignal};
use crate::{clocks, live_copy, ownership, token};
use std::fs::File;
use std::io::{self, IsTerminal};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

/// The extensions of names that promise a compressed or encrypted file.
const COMPRESSED_EXTENSIONS: [&str; 11] = [
    "gz", "tgz", "bz2", "tbz2", "xz", "txz", "zst", "lz4", "zip", "gpg", "age",
];
/// The extension of a tar file while it is being written.
pub(super) const PARTIAL_EXTENSION: &str = "partial";

/// Where a backup is written.
enum Destination<'a> {
    StandardOutput,
    TarFile(&'a Path),
    Directory(&'a Path),
}

/// Backs up a node to a tar file, a directory or standard output. Returns a summary for the user.
pub(crate) fn backup(config: &Config, to: &Path) -> Result<String, BackupCommandError> {
    require_local(to)?;
    let extension = to.extension().unwrap_or_default().to_ascii_lowercase();
    let destination = match extension.to_str().unwrap_or_default() {
        _ if is_stream(to) => Destination::StandardOutput,
        "tar" if !to.as_os_str().as_encoded_bytes().ends_with(b"/") => {
            require_new(to)?;
            let partial = to.with_added_extension(PARTIAL_EXTENSION);
            return write_tar_backup(config, &partial, |_| to.to_owned()).map(|(_, summary)| summary);
        }
        extension if COMPRESSED_EXTENSIONS.contains(&extension) => {
            return Err(BackupCommandError::CompressedName { path: to.to_owned() });
        }
        _ => Destination::Directory(to),
    };
    write_backup(config, &destination, |_| Ok(to.to_owned())).map(|(_, summary)| summary)
}

/// Writes a backup to `partial`, and renames that to the path for its date, so that a crash leaves no file that passes for
/// a backup. Returns that path, and a summary for the user.
pub(super) fn write_tar_backup(
    config: &Config,
    partial: &Path,
    path_at: impl FnOnce(u64) -> PathBuf,
) -> Result<(PathBuf, String), BackupCommandError> {
    if partial.is_file() && File::open(partial).is_ok_and(|interrupted| interrupted.try_lock().is_ok()) {
        std::fs::remove_file(partial).map_err(file_error(partial))?;
    }
    write_backup(config, &Destination::TarFile(partial), |taken_ms| {
        let path = &path_at(taken_ms);
        require_new(path).inspect_err(|_| drop(std::fs::remove_file(partial)))?;
        std::fs::rename(partial, path).map_err(file_error(path))?;
        let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
        match sync(parent.unwrap_or(Path::new("."))) {
            // The user may write to this directory, but not open it.
            Err(BackupCommandError::File { reason, .. }) if reason.kind() == io::ErrorKind::PermissionDenied => {
                nix::unistd::sync()
            }
            result => result?,
        }
        Ok(path.clone())
    })
}

fn require_new(path: &Path) -> Result<(), BackupCommandError> {
    match path.symlink_metadata() {
        Ok(_) => Err(BackupCommandError::Exists { path: path.to_owned() }),
        Err(_) => Ok(()),
    }
}

/// Writes and verifies a backup, runs `publish`, and records the time. `publish` gets that time, and returns the
/// backup's final name.
fn write_backup(
    config: &Config,
    destination: &Destination<'_>,
    publish: impl FnOnce(u64) -> Result<PathBuf, BackupCommandError>,
) -> Result<(PathBuf, String), BackupCommandError> {
    let room = destination.check(config)?;
    require_usable_keys(config)?;
    if Mark::Frozen.is_set(&config.data) {
        return Err(BackupCommandError::Frozen);
    }
    marks::require_not_replaced(&config.data)?;
    // This may wait for another backup, so the date is taken afterwards.
    let live_copy = live_copy::request_copy(config).map_err(file_error(&config.data))?;
    if Mark::LacksFragments.is_set(&config.data) {
        say!(
            "warning: this backup may lack fragments that a restore of the whole cluster needs; take another once they are repaired (symbolon status)"
        );
    }
    // Restored data is as old as its backup.
    let restored_backup_ms = marks::is_unused_since_restore(&config.data).then(|| Event::Backup.time_ms(&config.data));
    let taken_ms = restored_backup_ms
        .filter(|time_ms| *time_ms != 0)
        .unwrap_or_else(clocks::wall_ms);
    // A running node has just repaired them.
    require_usable_rosters(config)?;
    let store = match &live_copy {
        Some(copy) => copy.store.clone(),
        None => config.data.join(STORE_DIR),
    };
    let mut contents = Contents::list(&config.data, &store)?;
    let data_ms = taken_ms.min(last_current_ms(&config.data, live_copy.is_some()));

    let mut copy = || {
        symbolon_store::backup::require_write_ahead_log(&store)?;
        let checked = symbolon_store::backup::check(&store)?;
        super::require_epoch_key(&config.data, &store)?;
        // Only an intact store may make the caller remove old backups.
        if let Some(room) = &room {
            let margin = if room.shares_disk_with_node() {
                OPEN_STORE_BYTES
            } else {
                0
            };
            room.require(contents.bytes() + margin)?;
        }
        if room.is_none() && Room::at(&config.data, config)?.require(contents.bytes()).is_err() {
            say!("warning: this backup would stop the node if it ends up on the node's own disk");
        }
        contents.add_manifest(config.node, data_ms)?;
        destination.write(&contents, config)?;
        Ok(checked)
    };
    let checked = copy().or_else(|error: BackupCommandError| match &live_copy {
        Some(copy) if !copy.store.exists() => Err(file_error(&config.data)(io::Error::other(live_copy::WITHDRAWN))),
        // If the node has started meanwhile, that is the cause.
        _ => contents.require_unchanged().and(Err(error)),
    })?;
    let name = publish(taken_ms)?;

    // The running node reads this time when its copy is released.
    let recorded = ownership::act_as_owner(config)
        .map_err(file_error(&config.data))
        .and_then(|_owner| {
            Event::BackedUpData.record(&config.data, data_ms)?;
            Event::Backup.record(&config.data, taken_ms)
        });
    if let Err(error) = recorded {
        say!("warning: the backup is complete, but `symbolon status` will not show it: {error}");
    }
    drop(live_copy);

    let mut summary = format!(
        "copied node {} to {} at {}\nVerified the checksum of every block with data: {} records, {} MB.\n\
         It opens only with this node's token. No backup survives the loss of more than n - t tokens.\n",
        config.node,
        name.display(),
        format_time(taken_ms),
        checked.records,
        checked.bytes / 1_000_000
    );
    match room {
        Some(room) if room.shares_disk_with_node() => {
            summary += "It is on the same disk as the node's data, so copy it elsewhere.\n";
        }
        Some(_) => {}
        None => summary += "symbolon status counts it even if its receiver fails, so check that one's exit code.\n",
    }
    Ok((name, summary))
}

/// Returns when the node's `data` was last current. A stopped or isolated node has nothing that the cluster has stored since.
pub(super) fn last_current_ms(data: &Path, is_running: bool) -> u64 {
    let modified = symbolon_store::backup::last_modified(&data.join(STORE_DIR))
        .ok()
        .into_iter()
        .chain(Mark::Started.set_since(data))
        .min()
        .filter(|_| !is_running);
    let idle_ms = modified.and_then(|time| u64::try_from(time.elapsed().ok()?.as_millis()).ok());
    let written_ms = clocks::wall_ms().saturating_sub(idle_ms.unwrap_or_default());
    written_ms.min(marks::stalled_since_ms(data).unwrap_or(u64::MAX))
}

/// Fails if the key file is damaged. A running node no longer reads it, but no backup would open without it.
fn require_usable_keys(config: &Config) -> Result<(), BackupCommandError> {
    let path = KeyFile::path(&config.data);
    if ownership::unprivileged_owner(config).is_some() && path.metadata().is_ok_and(|keys| keys.uid() == 0) {
        let (data, path) = (config.data.display(), path.display());
        say!("warning: the node may not start again, because root owns its keys: chown --reference={data} {path}");
    }
    let reason = match KeyFile::read(&config.data) {
        Err(error) => error.to_string(),
        Ok(keys) if !keys.can_open_store() => "it lacks a key".to_owned(),
        Ok(keys) if keys.contradicts_checksum(&config.data) => {
            "it has changed since the node wrote it; copy it back from a backup, before any restart".to_owned()
        }
        Ok(_) => return Ok(()),
    };
    let message = format!("no backup was made, because it could not be opened: {reason}");
    Err(file_error(&path)(io::Error::other(message)))
}

/// Fails if the saved rosters are damaged. After a loss of the whole cluster, no other node could provide them.
fn require_usable_rosters(config: &Config) -> Result<(), BackupCommandError> {
    let message = "no backup was made, because this file is damaged; copy it from another node, or start this one";
    match crate::rosters::are_foreign(config, &config.data) {
        true => Err(file_error(&crate::rosters::path(&config.data))(io::Error::other(
            message,
        ))),
        false => Ok(()),
    }
}

/// Formats a time in milliseconds since 1970 as RFC 3339.
pub(crate) fn format_time(time_ms: u64) -> String {
    // RFC 3339 has no form for years after 9999.
    let seconds = (time_ms / 1000).min(253_402_300_799);
    humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_secs(seconds)).to_string()
}

/// Fails for a destination such as `s3://bucket` or `host:backups`, which would become a local directory.
pub(super) fn require_local(path: &Path) -> Result<(), BackupCommandError> {
    let text = path.to_string_lossy();
    let is_remote = text.split_once(':').is_some_and(|(host, rest)| {
        // A name may contain a time of day.
        let has_two_digits = |text: &str| text.bytes().take_while(u8::is_ascii_digit).count() == 2;
        let hour = host.bytes().rev().take_while(u8::is_ascii_digit);
        let is_time = hour.count() >= 2 && has_two_digits(rest);
        !host.contains('/') && !is_time
    });
    match is_remote {
        true => Err(BackupCommandError::RemoteDestination { path: path.to_owned() }),
        false => Ok(()),
    }
}

/// Fails if a backup at `path` would be lost together with the data directory, or would leave root's files there.
pub(super) fn require_outside_data(config: &Config, path: &Path) -> Result<(), BackupCommandError> {
    let data = config.data.canonicalize().map_err(file_error(&config.data))?;
    let path = std::path::absolute(path).map_err(file_error(path))?;
    let existing = path.ancestors().find_map(|ancestor| ancestor.canonicalize().ok());
    match existing.is_some_and(|existing| existing.starts_with(data)) {
        true => Err(BackupCommandError::BadDestination {
            place: "the node's data directory",
        }),
        false => Ok(()),
    }
}

impl Destination<'_> {
    /// Checks that the backup would overwrite nothing. Returns the disk to which it goes, if that is known.
    fn check(&self, config: &Config) -> Result<Option<Room>, BackupCommandError> {
        let (path, new_paths) = match *self {
            Self::StandardOutput if io::stdout().is_terminal() => {
                return Err(BackupCommandError::BadDestination { place: "a terminal" });
            }
            Self::StandardOutput => {
                let target = Path::new("/dev/stdout").canonicalize().ok();
                // `status` would show a backup that does not exist. A closed standard output ends up there too.
                if target.as_deref() == Some(Path::new("/dev/null")) {
                    return Err(BackupCommandError::BadDestination { place: "/dev/null" });
                }
                let inode = |path: &str| Path::new(path).metadata().ok().map(|file| (file.dev(), file.ino()));
                if inode("/dev/stdout").is_some_and(|output| Some(output) == inode("/dev/stderr")) {
                    return Err(BackupCommandError::BadDestination {
                        place: "the same place as its messages, as with 2>&1 or nohup",
                    });
                }
                let file = target.filter(|path| path.is_file());
                if file.iter().any(|file| file.metadata().is_ok_and(|file| file.len() > 0)) {
                    return Err(BackupCommandError::BadDestination {
                        place: "a file that has other content, as with >>",
                    });
                }
                file.iter().try_for_each(|file| require_outside_data(config, file))?;
                return file.map(|file| Room::at(&file, config)).transpose();
            }
            Self::TarFile(path) => (path, vec![path.to_owned()]),
            Self::Directory(path) => (path, top_level_paths(path).into()),
        };
        new_paths.iter().try_for_each(|path| require_new(path))?;
        require_outside_data(config, path)?;
        Room::at(path, config).map(Some)
    }

    /// Writes the backup, and reads it back where that is possible. It removes what it has written if it fails, because
    /// a broken file must not pass for a backup. If the removal fails too, the caller still gets the first error.
    fn write(&self, contents: &Contents, config: &Config) -> Result<(), BackupCommandError> {
        match *self {
            Self::StandardOutput => {
                contents.write(io::stdout().lock(), Path::new("standard output"))?;
                contents.require_unchanged()
            }
            Self::TarFile(path) => {
                let mut options = File::options();
                let file = options.write(true).create_new(true).mode(0o600).open(path);
                let file = file.map_err(file_error(path))?;
                // This tells it from an interrupted backup. Where locks do not work, no such file is removed.
                let _ = file.try_lock();
                let _removal = RemovedOnSignal::new(path).map_err(file_error(path))?;
                write_tar_file(contents, &file, path).inspect_err(|_| drop(std::fs::remove_file(path)))
            }
            Self::Directory(path) => {
                token::create_data_directory(path).map_err(file_error(path))?;
                // Another backup may have been written here since the check, and a failure must not remove that one.
                let store = path.join(STORE_DIR);
                require_new(&store)?;
                std::fs::DirBuilder::new()
                    .mode(0o700)
                    .create(&store)
                    .map_err(file_error(&store))?;
                let removals = top_level_paths(path).map(|written| RemovedOnSignal::new(&written));
                let _removals = removals
                    .into_iter()
                    .collect::<io::Result<Vec<_>>>()
                    .map_err(file_error(path))?;
                write_directory(contents, path, &Room::at(path, config)?).inspect_err(|_| {
                    for written in top_level_paths(path) {
                        let _ = temporary::remove(&written);
                    }
                })
            }
        }
    }
}

/// Returns the paths that a backup creates in `directory`.
fn top_level_paths(directory: &Path) -> [PathBuf; 4] {
    let [store, keys, manifest] = [STORE_DIR, KEY_FILE, MANIFEST_FILE].map(|name| directory.join(name));
    [store, keys, manifest, crate::rosters::path(directory)]
}

fn write_tar_file(contents: &Contents, file: &File, path: &Path) -> Result<(), BackupCommandError> {
    let mut out = HashingWriter::new(file);
    contents.write(&mut out, path)?;
    contents.require_unchanged()?;
    file.sync_all().map_err(file_error(path))?;
    if archive::hash_file(path)? != out.finish() {
        let reason = io::Error::other("the backup differs from what was written; the disk may be faulty");
        return Err(file_error(path)(reason));
    }
    Ok(())
}

fn write_directory(contents: &Contents, path: &Path, room: &Room) -> Result<(), BackupCommandError> {
    let (reader, writer) = io::pipe().map_err(file_error(path))?;
    std::thread::scope(|scope| {
        let unpacking = scope.spawn(|| archive::unpack(reader, path, room));
        let written = contents.write(writer, path);
        let unpacked = unpacking.join().unwrap_or(Err(BackupCommandError::Truncated));
        match unpacked {
            // The archive ended early because the writer failed.
            Err(BackupCommandError::Truncated) => written.and(unpacked),
            unpacked => unpacked.and(written),
        }
    })?;
    contents.require_unchanged()?;
    Manifest::read(path)?.ok_or(BackupCommandError::Truncated)?.verify(path)
}
