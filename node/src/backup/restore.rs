//! Restores backups. A backup is unpacked and verified beside the data, and then moved into place.

use super::archive::{self, Contents, Manifest};
use super::create::format_time;
use super::marks::Mark;
use super::times::{self, Event};
use super::{
    BackupCommandError, KEY_FILE, Room, STORE_DIR, file_error, is_stream, remove_working_directory, require_epoch_key,
    sync, working_directory, wrapped_epoch_key,
};
use crate::config::Config;
use crate::data_lock::DataLock;
use crate::key_file::KeyFile;
use crate::token::{self, Token, TokenError};
use crate::{clocks, live_copy, rosters};
use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags, statx};
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};
use symbolon_consensus::StoreFault;
use symbolon_node_core::{OWN_RECORD_KIND, UNPROVEN_RECORD_KIND};
use symbolon_store::backup::{self, BackupError};

/// The name of the temporary directory into which a backup is unpacked, inside the data directory.
const STAGING_DIR: &str = "backup";
/// How the names of the subdirectories for replaced data begin. A number follows.
const REPLACED_PREFIX: &str = "replaced-";

/// An open backup, as a tar archive. Root opens it before it acts as the node's user, who may not be allowed to.
pub(crate) struct Source(pub(crate) File);

impl Source {
    /// Opens a tar file, a directory, or standard input.
    pub(crate) fn open(path: &Path) -> Result<Self, BackupCommandError> {
        if is_stream(path) {
            let input = io::stdin().as_fd().try_clone_to_owned();
            return Ok(Self(input.map_err(file_error(path))?.into()));
        }
        if !path.is_dir() {
            return File::open(path).map(Self).map_err(file_error(path));
        }
        let contents = Contents::of_backup(path)?;
        let (reader, writer) = io::pipe().map_err(file_error(path))?;
        let path = path.to_owned();
        std::thread::spawn(move || match contents.write(&writer, &path) {
            Err(BackupCommandError::File { reason, .. }) if reason.kind() == io::ErrorKind::BrokenPipe => {}
            // The reader then finds the backup incomplete, and fails.
            Err(error) => say!("error: {error}"),
            Ok(()) => {}
        });
        Ok(Self(OwnedFd::from(reader).into()))
    }
}

/// What a restore does with the node's earlier data.
#[derive(Clone, Copy)]
pub(crate) struct OldData<'a> {
    /// An earlier data directory, whose fragments are added to the backup's.
    pub(crate) directory: Option<&'a Path>,
    /// Whether the data directory may still hold data. Its fragments are added too, and it is moved aside.
    pub(crate) may_replace: bool,
}

/// Restores a backup as a stopped node's data. Returns a summary for the user.
pub(crate) fn restore(config: &Config, source: Source, old_data: OldData<'_>) -> Result<String, BackupCommandError> {
    let data = &config.data;
    token::create_data_directory(data).map_err(file_error(data))?;
    let _lock = DataLock::for_restore(data).map_err(|_| BackupCommandError::Running)?;
    crate::ownership::require_own_store(data).map_err(file_error(data))?;
    require_stopped(config)?;
    require_movable_store(data)?;
    if data.join(STORE_DIR).symlink_metadata().is_ok() && !old_data.may_replace {
        return Err(BackupCommandError::HasData { data: data.clone() });
    }
    let (old_bytes, link) = (
        super::space::bytes_in(&data.join(STORE_DIR)),
        data.join(STORE_DIR).read_link(),
    );
    let mut fragment_count = None;
    let use_old_data = |backup: &Path| {
        if let Some(directory) = old_data.directory {
            fragment_count = Some(copy_old_disk_fragments(directory, backup)?);
        }
        if old_data.may_replace {
            *fragment_count.get_or_insert(0) += copy_replaced_fragments(data, backup)?;
            require_stopped(config)?;
        }
        // From here until the backup is in place, the node has no data.
        let signal_delay = crate::temporary::delay_signals().map_err(file_error(data))?;
        if old_data.may_replace {
            move_aside(data)?;
        }
        Ok(signal_delay)
    };
    let taken_ms = restore_with(config, source, &Room::at(data, config)?, use_old_data)?;
    if let Err(BackupCommandError::NoRoom { needed_bytes, .. }) =
        Room::at(data, config).and_then(|room| room.require(0))
    {
        say!(
            "warning: the node serves only once {} has more than {} MiB free",
            data.display(),
            needed_bytes >> 20
        );
    }
    if let Ok(target) = link {
        say!(
            "warning: the restored database is in {}, which was a link to {}. If it needs that disk, move it there and link \
             it again before you start the node",
            data.join(STORE_DIR).display(),
            target.display()
        );
    }
    // Catching up needs room for a snapshot too.
    if old_bytes > 0 && Room::at(data, config).and_then(|room| room.require(old_bytes)).is_err() {
        say!(
            "warning: the disk may fill up while the node catches up; before you start it, move {}/{REPLACED_PREFIX}* to another disk",
            data.display()
        );
    }
    let fragment_note = fragment_count.map(|count| format!(", with {count} fragments from its old disk"));
    let backup = match taken_ms {
        Some(taken_ms) => format!("its backup of {}", format_time(taken_ms)),
        None => "its backup".to_owned(),
    };
    Ok(format!(
        "restored node {} from {backup}{}\n\
         It has forgotten what it acknowledged since. Start it, and then follow the advice of: symbolon status\n",
        config.node,
        fragment_note.unwrap_or_default()
    ))
}

/// Fails if the store is a mount point, which cannot be renamed.
fn require_movable_store(data: &Path) -> Result<(), BackupCommandError> {
    let store = data.join(STORE_DIR);
    // Unlike the device number, this also shows a bind mount. A store that is missing needs no renaming.
    let status = statx(CWD, &store, AtFlags::SYMLINK_NOFOLLOW, StatxFlags::empty());
    if status.is_ok_and(|status| status.stx_attributes.contains(StatxAttributes::MOUNT_ROOT)) {
        let reason = "this is a mount point, so nothing was changed; unmount it, restore with --replace, and then move \
                      its new content to that disk";
        return Err(file_error(&store)(io::Error::other(reason)));
    }
    Ok(())
}

/// Fails if the node runs. Earlier builds do not lock the data directory, and its data may have been moved away.
fn require_stopped(config: &Config) -> Result<(), BackupCommandError> {
    let is_in_use = backup::is_in_use(&config.data.join(STORE_DIR))?;
    match is_in_use || live_copy::is_running(config).map_err(file_error(&config.data))? {
        true => Err(BackupCommandError::Running),
        false => Ok(()),
    }
}

/// Returns the subdirectories of `data` into which restores have moved earlier data.
pub(crate) fn replaced_data(data: &Path) -> impl Iterator<Item = PathBuf> {
    // Every other use of the directory reports that it is unreadable.
    let entries = data.read_dir().into_iter().flatten().flatten();
    let replaced = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(REPLACED_PREFIX));
    replaced.map(|entry| entry.path())
}

/// Adds the fragments in `directory` to an unpacked backup, as far as they are readable. Returns their number.
fn copy_old_disk_fragments(directory: &Path, backup: &Path) -> Result<u64, BackupCommandError> {
    require_same_node(directory, backup).map_err(|error| {
        let message = format!(
            "{error}; --fragments-from must name an old data directory that the node's user owns (chown -R). If that is \
             too damaged, leave the option out"
        );
        file_error(directory)(io::Error::other(message))
    })?;
    copy_fragments(directory, backup)
}

/// Warns of damage in the old data in `directory`. That is the usual reason for a restore, and the other nodes can repair
/// what is missing.
fn warn_of_damage(error: &dyn std::error::Error, directory: &Path) {
    // A signal removes the unpacked backup, which looks like damage. This then waits until the process ends.
    let _signal_delay = crate::temporary::delay_signals();
    say!(
        "warning: not all fragments in {} can be kept: {error}",
        directory.display()
    );
}

/// Adds the fragments in `data` to an unpacked backup, and those that earlier restores, which may have been interrupted,
/// have moved aside. Returns how many the backup lacked.
fn copy_replaced_fragments(data: &Path, backup: &Path) -> Result<u64, BackupCommandError> {
    let mut count = 0;
    for directory in [data.to_owned()].into_iter().chain(replaced_data(data)) {
        match require_same_node(&directory, backup) {
            Ok(()) => match copy_fragments(&directory, backup) {
                // The backup has just been verified, so the old store is the damaged one.
                Err(BackupCommandError::Store(
                    error @ BackupError::Store(StoreFault::Corrupt { .. } | StoreFault::Incomplete),
                )) => {
                    warn_of_damage(&error, &directory);
                }
                result => count += result?,
            },
            Err(BackupCommandError::Store(BackupError::NoStore { .. }))
                if !directory
                    .join(STORE_DIR)
                    .read_dir()
                    .is_ok_and(|mut files| files.next().is_some()) => {}
            Err(error) => warn_of_damage(&error, &directory),
        }
    }
    Ok(count)
}

/// Moves a node's data, if there is any, into a new subdirectory of `data`, which may be a mount point.
fn move_aside(data: &Path) -> Result<(), BackupCommandError> {
    // The store goes first, so that an interruption leaves no data that a node could start with.
    let paths = |data: &Path| [data.join(STORE_DIR), data.join(KEY_FILE), rosters::path(data)];
    let mut directories = (1..).map(|number: u32| data.join(format!("{REPLACED_PREFIX}{number}")));
    let directory = directories.find(|directory| !directory.exists());
    let Some(directory) = directory.filter(|_| paths(data).iter().any(|path| path.symlink_metadata().is_ok())) else {
        return Ok(());
    };
    token::create_data_directory(&directory).map_err(file_error(&directory))?;
    say!(
        "moving the node's data to {}; delete it once symbolon status has no warning, unless you need it as evidence",
        directory.display()
    );
    for (from, to) in paths(data).into_iter().zip(paths(&directory)) {
        match std::fs::rename(&from, to) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            result => result.map_err(file_error(&from))?,
        }
    }
    sync(&directory).and_then(|()| sync(data))
}

/// Creates the node's data from a backup. Returns when the backup was taken, if it says so.
pub(crate) fn restore_data(config: &Config, source: Source, room: &Room) -> Result<Option<u64>, BackupCommandError> {
    restore_with(config, source, room, |_| Ok(()))
}

/// Adds the fragments in an old data directory of the same node to an unpacked backup. Returns how many the backup lacked.
fn copy_fragments(old_data: &Path, backup: &Path) -> Result<u64, BackupCommandError> {
    let (old_store, store) = (old_data.join(STORE_DIR), backup.join(STORE_DIR));
    let copied = backup::copy_local_records(&old_store, &store, &[OWN_RECORD_KIND, UNPROVEN_RECORD_KIND])?;
    if let Some(damage) = copied.damage {
        warn_of_damage(&damage, old_data);
    }
    if let Err(error) = backup::require_reachable_records(&old_store) {
        warn_of_damage(&error, old_data);
    }
    Ok(copied.count)
}

/// Fails for another node's data, whose records could never be decrypted. Each node's wrapped epoch keys differ.
fn require_same_node(old_data: &Path, backup: &Path) -> Result<(), BackupCommandError> {
    let key_file = |data: &Path| std::fs::read(data.join(KEY_FILE)).ok();
    let old_key = match wrapped_epoch_key(&old_data.join(STORE_DIR)) {
        // If the epoch key is unreadable, an equal key file identifies the node.
        Err(BackupError::Store(StoreFault::Corrupt { .. }))
            if key_file(old_data).is_some_and(|keys| Some(keys) == key_file(backup)) =>
        {
            return Ok(());
        }
        result => result?,
    };
    match old_key == wrapped_epoch_key(&backup.join(STORE_DIR))? {
        true => Ok(()),
        false => Err(BackupCommandError::OtherData {
            data: old_data.to_owned(),
        }),
    }
}

/// Does what [`restore_data`] does, and calls `complete` on the verified backup before it becomes the node's data. Its
/// result is held until then.
fn restore_with<Guard>(
    config: &Config,
    source: Source,
    room: &Room,
    complete: impl FnOnce(&Path) -> Result<Guard, BackupCommandError>,
) -> Result<Option<u64>, BackupCommandError> {
    let (staging, _removal) = working_directory(&config.data, STAGING_DIR)?;
    token::create_data_directory(&staging).map_err(file_error(&staging))?;
    let restored = archive::unpack(source.0, &staging, room).and_then(|()| {
        let taken_ms = verify(config, &staging)?;
        let _guard = complete(&staging)?;
        move_into_place(&staging, &config.data, taken_ms).map(|()| taken_ms)
    });
    remove_working_directory(&staging)?;
    restored
}

/// Checks that an unpacked backup is complete, intact and this node's. Returns when it was taken, if it says so.
fn verify(config: &Config, backup: &Path) -> Result<Option<u64>, BackupCommandError> {
    let manifest = Manifest::read(backup)?;
    if let Some(manifest) = &manifest {
        if manifest.node != config.node {
            return Err(BackupCommandError::OtherNode { node: config.node });
        }
        manifest.verify(backup)?;
        manifest
            .remove_unlisted(backup, Path::new(""))
            .map_err(file_error(backup))?;
    }
    if !backup.join(KEY_FILE).exists() {
        return Err(BackupCommandError::Truncated);
    }
    require_own_keys(config, backup)?;
    let store = backup.join(STORE_DIR);
    match backup::check(&store) {
        Err(BackupError::NoStore { .. } | BackupError::Store(StoreFault::Incomplete)) => {
            return Err(BackupCommandError::Truncated);
        }
        // The store's message would advise restoring the node, although only the backup is damaged.
        Err(BackupError::Store(StoreFault::Corrupt { .. })) => {
            return Err(BackupCommandError::Damaged {
                name: STORE_DIR.to_owned(),
            });
        }
        checked => checked?,
    };
    require_epoch_key(backup, &store)?;
    if manifest.is_none() {
        say!(
            "warning: this backup has no manifest, so it may be an incomplete copy, unless an earlier build has made it"
        );
    }
    Ok(manifest.map(|manifest| manifest.taken_ms))
}

fn require_own_keys(config: &Config, backup: &Path) -> Result<(), BackupCommandError> {
    let key = KeyFile::read(backup).ok().and_then(|keys| keys.k_token);
    let error = match Token::open(config).map(|token| key.map(|key| token.unwrap_k_token(&key))) {
        Ok(None | Some(Ok(_))) => return Ok(()),
        Ok(Some(Err(TokenError::WrongToken))) => return Err(BackupCommandError::OtherNode { node: config.node }),
        Err(error) if error.is_about_pin() => return Err(BackupCommandError::Pin(error)),
        Ok(Some(Err(error))) | Err(error) => error,
    };
    say!("warning: the backup's keys were not checked, and the node needs its token to start: {error}");
    match rosters::are_foreign(config, backup) {
        true => Err(BackupCommandError::OtherCluster),
        false => Ok(()),
    }
}

/// Moves the store last, so that an interrupted restore leaves no data that a node could start with.
fn move_into_place(backup: &Path, data: &Path, taken_ms: Option<u64>) -> Result<(), BackupCommandError> {
    let rename = |from: &Path, to: &Path| std::fs::rename(from, to).map_err(file_error(to));
    times::record_restore(data, taken_ms.unwrap_or_default(), clocks::wall_ms())?;
    Mark::Frozen.remove(data)?;
    Mark::Replaced.remove(data)?;
    Mark::Superseded.remove(data)?;
    Mark::Started.remove(data)?;
    Mark::Stalled.remove(data)?;
    Mark::Restored.set(data)?;
    times::mark_unopened(data, &backup.join(STORE_DIR))?;
    Event::Backup.record(data, taken_ms.unwrap_or_default())?;
    Event::BackedUpData.record(data, taken_ms.unwrap_or_default())?;
    if rosters::path(backup).exists() {
        rename(&rosters::path(backup), &rosters::path(data))?;
    }
    KeyFile::remove_checksum(data).map_err(file_error(data))?;
    rename(&backup.join(KEY_FILE), &data.join(KEY_FILE))?;
    sync(data)?;
    rename(&backup.join(STORE_DIR), &data.join(STORE_DIR))?;
    sync(data)
}
