//! Maintains a directory of dated backups: names them, finds the newest, and removes the old ones.

use super::archive::Manifest;
use super::create::{
    PARTIAL_EXTENSION, format_time, last_current_ms, require_local, require_outside_data, write_tar_backup,
};
use super::marks::{self, Mark};
use super::times::Event;
use super::{BackupCommandError, Room, STORE_DIR, file_error, is_stream};
use crate::config::Config;
use crate::{clocks, live_copy, token};
use std::fs::{File, TryLockError};
use std::io;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The number of backups that are kept at least, unless the user names one.
const KEEP_DEFAULT: usize = 7;

/// How much older than the node's last backup the newest one in a directory may be. This allows for weekly backups.
const ABANDONED_AFTER_MS: u64 = 8 * 24 * 3_600_000;

/// By how much the dates of two backups of the same data may differ, because of the precision of file times.
const SAME_DATA_WITHIN_MS: u64 = 2_000;

/// Adds a backup to `directory`, and returns a summary for the user. Its name has the node, the start of the genesis hash
/// and the time. This node's oldest backups there are then removed, so that `keep` remain, or fewer if they crowd the
/// node's own disk. If that disk has no room for the new backup, some are removed first.
pub(crate) fn backup_into(
    config: &Config,
    directory: &Path,
    keep: Option<NonZeroUsize>,
) -> Result<String, BackupCommandError> {
    if is_stream(directory) {
        return Err(BackupCommandError::BadDestination {
            place: "standard output with --into, only with --to -",
        });
    }
    require_local(directory)?;
    require_outside_data(config, directory)?;
    if marks::is_unused_since_restore(&config.data) && !Mark::Frozen.is_set(&config.data) {
        return Err(BackupCommandError::NotRejoined);
    }
    if Mark::Superseded.is_set(&config.data) && !Mark::Frozen.is_set(&config.data) {
        return Err(BackupCommandError::Superseded);
    }
    token::create_data_directory(directory).map_err(file_error(directory))?;
    let _lock = lock_directory(directory)?;
    let prefix = name_prefix(config)?;
    // A backup by hand must not shorten a longer series of the timer.
    let count = NonZeroUsize::new(dated_files(directory, &prefix, "tar")?.len().max(KEEP_DEFAULT));
    let keep = keep.or(count).unwrap_or(NonZeroUsize::MAX);
    let path_at = |time_ms| dated_path(directory, &prefix, time_ms);
    // A disk that was rolled back does not know of its later backups.
    let last_known = path_at(Event::Backup.time_ms(&config.data));
    require_newest_data(config, directory)?;
    // The previous backup may be from the same second.
    if path_at(clocks::wall_ms()).exists() {
        std::thread::sleep(Duration::from_secs(1));
    }
    let path = path_at(clocks::wall_ms());
    for interrupted in dated_files(directory, &prefix, PARTIAL_EXTENSION)? {
        std::fs::remove_file(&interrupted).map_err(file_error(&interrupted))?;
    }
    let partial = path.with_extension(PARTIAL_EXTENSION);
    let write = || write_tar_backup(config, &partial, path_at);
    let removable = |newest: &PathBuf| {
        let mut earlier = dated_files(directory, &prefix, "tar")?;
        earlier.retain(|other| other < newest);
        in_order_of_removal(config, earlier, &last_known)
    };
    let (written, summary) = match write() {
        Err(BackupCommandError::NoRoom {
            free_bytes,
            needed_bytes,
            includes_reserve: true,
            ..
        }) if make_room(&removable(&path)?, needed_bytes - free_bytes)? => write(),
        // The operator may have lowered `keep`, because the backups no longer fit.
        Err(BackupCommandError::NoRoom { .. }) if remove_surplus(&removable(&path)?, keep)? => write(),
        result => result,
    }?;
    let pruning = warn_of_later_backups(directory, &prefix, &written)
        .and_then(|()| prune(config, directory, &removable(&written)?, keep));
    Ok(summary + &pruning.map_err(|error| BackupCommandError::Pruning(Box::new(error)))?)
}

/// Fails if another disk has added a backup with newer data. This one is then an outdated copy of the node, whose backups
/// would pass for the newest.
fn require_newest_data(config: &Config, directory: &Path) -> Result<(), BackupCommandError> {
    let Some(newest) = newest_in(config, directory)? else {
        return Ok(());
    };
    let is_running = live_copy::is_running(config).map_err(file_error(&config.data))?;
    // A node that stalls is dated by its log, which can be behind its own last backup.
    let own_data_ms = last_current_ms(&config.data, is_running).max(Event::BackedUpData.time_ms(&config.data));
    let later_times_ms = own_data_ms + SAME_DATA_WITHIN_MS..=clocks::wall_ms();
    match Manifest::of_tar_file(&newest).is_some_and(|manifest| later_times_ms.contains(&manifest.taken_ms)) {
        true => Err(BackupCommandError::OutdatedCopy { newer: newest }),
        false => Ok(()),
    }
}

/// Nothing shows whether the clock is wrong now or was then, so backups with later names are neither counted nor removed.
fn warn_of_later_backups(directory: &Path, prefix: &str, path: &Path) -> Result<(), BackupCommandError> {
    for later in dated_files(directory, prefix, "tar")?
        .iter()
        .filter(|other| other.as_path() > path)
    {
        say!(
            "warning: {} is dated in the future; check the clock, or remove it",
            later.display()
        );
    }
    Ok(())
}

/// Removes the `earlier` backups that a new one has displaced, and returns a line for each.
fn prune(
    config: &Config,
    directory: &Path,
    earlier: &[PathBuf],
    keep: NonZeroUsize,
) -> Result<String, BackupCommandError> {
    let mut summary = String::new();
    let (expired, retained) = earlier.split_at(earlier.len().saturating_sub(keep.get() - 1));
    // One protected backup must not make the others pile up.
    let mut removal = Ok(());
    let mut remove = |old: &PathBuf| match std::fs::remove_file(old) {
        Ok(()) => summary += &format!("removed {}\n", old.display()),
        Err(error) => {
            say!("warning: {} cannot be removed", old.display());
            removal = Err(file_error(old)(error));
        }
    };
    expired.iter().for_each(&mut remove);

    let shortage = Room::at(directory, config)?.shortage_for_growth()?;
    if shortage > 0 {
        say!("warning: less than a quarter of the node's disk is free; keep the backups on another disk");
    }
    retained
        .iter()
        .take(count_to_remove(&sizes_of(retained), shortage))
        .for_each(remove);
    removal.map(|()| summary)
}

/// Sorts `backups`, which are oldest first. A node that is down or cut off for a week may need a backup from before, so its
/// copies replace each other. `last_known` is the name of the last backup of which its disk knows.
fn in_order_of_removal(
    config: &Config,
    mut backups: Vec<PathBuf>,
    last_known: &Path,
) -> Result<Vec<PathBuf>, BackupCommandError> {
    let is_running = live_copy::is_running(config).map_err(file_error(&config.data))?;
    let is_repeated = |newest: &PathBuf| {
        Mark::Stalled.is_older_than(&config.data, newest)
            || !is_running
                && (is_unchanged_since(&config.data, newest) || Mark::Started.is_older_than(&config.data, newest))
    };
    // A full disk cannot record its backups, but those of unchanged data have the same size.
    let is_copy = !is_running && matches!(sizes_of(&backups)[..], [.., previous, newest] if previous == newest);
    if backups
        .last()
        .is_some_and(|newest| (is_copy || newest.as_path() <= last_known) && is_repeated(newest))
    {
        backups.rotate_right(1);
    }
    Ok(backups)
}

/// Returns how the names of this node's backups begin. Nodes of several clusters may share a directory.
fn name_prefix(config: &Config) -> Result<String, BackupCommandError> {
    let genesis = crate::rosters::genesis_hash(config)
        .map_err(|error| file_error(&config.data)(io::Error::other(error.to_string())))?;
    Ok(format!("node-{}-{:.8}-", config.node, hex::encode(genesis)))
}

/// Returns this node's newest backup, if `path` is a directory that [`backup_into`] has filled.
pub(crate) fn newest_in(config: &Config, path: &Path) -> Result<Option<PathBuf>, BackupCommandError> {
    if !path.is_dir() {
        return Ok(None);
    }
    let prefix = name_prefix(config)?;
    let now = dated_path(path, &prefix, clocks::wall_ms());
    // A backup that is dated in the future would be tested every time. Of the others, this takes the last.
    Ok(dated_files(path, &prefix, "tar")?
        .into_iter()
        .max_by_key(|file| *file <= now))
}

/// Fails if the node has long been backed up elsewhere since `newest`, the newest backup in `directory`.
pub(crate) fn require_in_use(config: &Config, directory: &Path, newest: &Path) -> Result<(), BackupCommandError> {
    // The clock may have been ahead at the last backup.
    let oldest_ms = Event::Backup
        .time_ms(&config.data)
        .min(clocks::wall_ms())
        .saturating_sub(ABANDONED_AFTER_MS);
    match newest < dated_path(directory, &name_prefix(config)?, oldest_ms).as_path() {
        true => Err(BackupCommandError::AbandonedDirectory {
            path: newest.to_owned(),
        }),
        false => Ok(()),
    }
}

fn dated_path(directory: &Path, prefix: &str, time_ms: u64) -> PathBuf {
    directory.join(format!("{prefix}{}.tar", format_time(time_ms).replace(['-', ':'], "")))
}

/// Returns whether the store in `data` is known to be older than the file `backup`.
fn is_unchanged_since(data: &Path, backup: &Path) -> bool {
    let modified = symbolon_store::backup::last_modified(&data.join(STORE_DIR));
    let taken = backup.metadata().and_then(|file| file.modified());
    matches!((modified, taken), (Ok(modified), Ok(taken)) if modified < taken)
}

fn sizes_of(files: &[PathBuf]) -> Vec<u64> {
    files
        .iter()
        .map(|path| path.metadata().map_or(0, |file| file.len()))
        .collect()
}

/// Removes the first of the `earlier` backups if that frees `shortage` bytes and leaves two. Returns whether it has.
fn make_room(earlier: &[PathBuf], shortage: u64) -> Result<bool, BackupCommandError> {
    let sizes = sizes_of(earlier);
    let count = (1..sizes.len().saturating_sub(1)).find(|count| sizes.iter().take(*count).sum::<u64>() >= shortage);
    remove_first(earlier, count.unwrap_or(0))
}

/// Removes the first of the `earlier` backups until `keep` are left, but at least two. Returns whether it has removed any.
fn remove_surplus(earlier: &[PathBuf], keep: NonZeroUsize) -> Result<bool, BackupCommandError> {
    remove_first(earlier, earlier.len().saturating_sub(keep.get().max(2)))
}

fn remove_first(earlier: &[PathBuf], count: usize) -> Result<bool, BackupCommandError> {
    for path in earlier.iter().take(count) {
        std::fs::remove_file(path).map_err(file_error(path))?;
        say!("warning: removed {}, because its disk is almost full", path.display());
    }
    Ok(count > 0)
}

/// Returns how many earlier backups to remove so that `shortage` bytes become free. `sizes` is oldest first. The newest
/// one always stays, and so do all if removing them would not even free a tenth of that.
fn count_to_remove(sizes: &[u64], shortage: u64) -> usize {
    let freed = |count: usize| sizes.iter().take(count).sum::<u64>();
    let most = sizes.len().saturating_sub(1);
    match freed(most) >= shortage / 10 {
        true => (0..most).find(|count| freed(*count) >= shortage).unwrap_or(most),
        false => 0,
    }
}

/// Waits until no other backup is being added to `directory`, whose partial file would pass for an interrupted one.
pub(super) fn lock_directory(directory: &Path) -> Result<File, BackupCommandError> {
    let lock = File::open(directory).map_err(file_error(directory))?;
    // Some network file systems cannot lock a directory. There, one of two overlapping backups fails.
    if matches!(lock.try_lock(), Err(TryLockError::WouldBlock)) {
        say!("waiting for another backup into {}", directory.display());
        lock.lock().map_err(file_error(directory))?;
    }
    Ok(lock)
}

/// Returns the files in `directory` whose names are exactly those that [`backup_into`] gives, oldest first.
fn dated_files(directory: &Path, prefix: &str, extension: &str) -> Result<Vec<PathBuf>, BackupCommandError> {
    let mut files = Vec::new();
    for entry in directory.read_dir().map_err(file_error(directory))? {
        let path = entry.map_err(file_error(directory))?.path();
        let time = path.file_stem().and_then(|stem| stem.to_str()?.strip_prefix(prefix));
        let shape = time.map(|time| time.replace(|character: char| character.is_ascii_digit(), "0"));
        if shape.as_deref() == Some("00000000T000000Z") && path.extension().is_some_and(|found| found == extension) {
            files.push(path);
        }
    }
    files.sort_unstable();
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_backups_make_room_only_if_that_is_enough_and_two_remain() {
        let directory = tempfile::tempdir().unwrap();
        let path = |day| directory.path().join(format!("node-2027010{day}T000000Z.tar"));
        (1..=4).for_each(|day| std::fs::write(path(day), [0; 10]).unwrap());
        let results = [21, 20].map(|shortage| make_room(&[1, 2, 3, 4].map(path), shortage).unwrap());
        assert_eq!(results, [false, true]);
        assert_eq!(dated_files(directory.path(), "node-", "tar").unwrap(), [3, 4].map(path));
    }

    #[test]
    fn a_full_disk_loses_the_backups_beyond_the_number_to_keep_but_never_the_last_two() {
        let directory = tempfile::tempdir().unwrap();
        let path = |day| directory.path().join(format!("node-2027010{day}T000000Z.tar"));
        let list = || dated_files(directory.path(), "node-", "tar").unwrap();
        (1..=4).for_each(|day| std::fs::write(path(day), "").unwrap());
        let results = [4, 3, 1, 1].map(|keep| remove_surplus(&list(), NonZeroUsize::new(keep).unwrap()).unwrap());
        assert_eq!((results, list()), ([false, true, true, false], vec![path(3), path(4)]));
    }

    #[test]
    fn a_crowded_disk_costs_only_the_backups_whose_removal_helps() {
        let counts = [0, 10, 11, 21, 300].map(|shortage| count_to_remove(&[10, 10, 10], shortage));
        assert_eq!(counts, [0, 1, 2, 2, 0]);
    }
}
