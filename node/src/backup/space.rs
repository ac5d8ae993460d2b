//! Keeps backups and drills from using the disk space that the node needs.

use super::{BackupCommandError, file_error};
use crate::config::Config;
use nix::sys::statfs::{EXT4_SUPER_MAGIC, FUSE_SUPER_MAGIC, OVERLAYFS_SUPER_MAGIC, TMPFS_MAGIC, statfs};
use nix::sys::statvfs::statvfs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::time::Duration;
use symbolon_store::backup::BackupError;
use symbolon_store::{hidden_limit, require_inodes};

/// A directory to which files are written, and the space that must stay free on its disk.
#[derive(Clone)]
pub(crate) struct Room {
    directory: PathBuf,
    reserve_bytes: u64,
}

/// How much the free space of one disk may change between two consecutive measurements.
const FREE_SPACE_DRIFT_BYTES: u64 = 8 << 20;

/// How often a drill checks that the node still has room.
const WATCH_INTERVAL: Duration = Duration::from_millis(100);

/// Returns whether writing to one path takes space from the other. The subvolumes of a btrfs and the datasets of a ZFS pool
/// have different device numbers, but the same free space. So does an overlay or a FUSE file system on top of a disk.
fn share_free_space(first: &Path, second: &Path) -> std::io::Result<bool> {
    let describe = |path: &Path| -> std::io::Result<_> {
        let disk = statvfs(path)?;
        let free_bytes = disk.blocks_available().saturating_mul(disk.fragment_size());
        Ok((path.metadata()?.dev(), statfs(path)?.filesystem_type(), free_bytes))
    };
    let ((device, kind, free_bytes), (other_device, other_kind, other_free_bytes)) =
        (describe(first)?, describe(second)?);
    let may_have_subvolumes = kind == other_kind && ![EXT4_SUPER_MAGIC, TMPFS_MAGIC].contains(&kind);
    let may_be_layered = [kind, other_kind]
        .iter()
        .any(|kind| [OVERLAYFS_SUPER_MAGIC, FUSE_SUPER_MAGIC].contains(kind));
    Ok(device == other_device
        || (may_have_subvolumes || may_be_layered) && free_bytes.abs_diff(other_free_bytes) <= FREE_SPACE_DRIFT_BYTES)
}

/// Estimates the size of the files below `directory`, without the unreadable ones.
pub(super) fn bytes_in(directory: &Path) -> u64 {
    let size_of = |entry: std::fs::DirEntry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => bytes_in(&entry.path()),
        metadata => metadata.map_or(0, |metadata| metadata.len()),
    };
    directory.read_dir().into_iter().flatten().flatten().map(size_of).sum()
}

impl Room {
    /// Describes the disk of `path`, which need not exist yet. If the node's database is on the same disk, the node's
    /// reserve must stay free.
    pub(crate) fn at(path: &Path, config: &Config) -> Result<Self, BackupCommandError> {
        let path = std::path::absolute(path).map_err(file_error(path))?;
        let directory = path.ancestors().find(|ancestor| ancestor.exists()).unwrap_or(&path);
        let database = config.data.join(super::STORE_DIR);
        let shares_disk = database.exists() && share_free_space(directory, &database).map_err(file_error(directory))?;
        Ok(Self {
            directory: directory.to_owned(),
            reserve_bytes: if shares_disk { config.reserve_mib << 20 } else { 0 },
        })
    }

    /// Returns whether the node's database is on the same disk.
    pub(super) fn shares_disk_with_node(&self) -> bool {
        self.reserve_bytes > 0
    }

    /// Returns how many bytes must be freed so that the node has a quarter of its disk beyond the reserve, or 0 if this is
    /// another disk.
    pub(super) fn shortage_for_growth(&self) -> Result<u64, BackupCommandError> {
        if !self.shares_disk_with_node() {
            return Ok(0);
        }
        let disk = statvfs(&self.directory).map_err(|errno| file_error(&self.directory)(errno.into()))?;
        let bytes = |blocks: u64| blocks.saturating_mul(disk.fragment_size());
        let wanted = bytes(disk.blocks() / 4).saturating_add(self.reserve_bytes);
        Ok(wanted.saturating_sub(bytes(disk.blocks_available())))
    }

    /// Until the result is dropped, cancels this command if the node is about to need the space of its temporary files.
    pub(crate) fn cancel_when_needed(&self) -> Sender<()> {
        let (room, (sender, receiver)) = (self.clone(), channel());
        std::thread::spawn(move || {
            while room.shares_disk_with_node()
                && receiver.recv_timeout(WATCH_INTERVAL) == Err(RecvTimeoutError::Timeout)
            {
                if let Err(error) = room.require(FREE_SPACE_DRIFT_BYTES) {
                    say!("error: {error}");
                    crate::temporary::remove_all_and_exit(nix::libc::SIGTERM);
                }
            }
        });
        sender
    }

    /// Fails unless `bytes` more can be written.
    pub(crate) fn require(&self, bytes: u64) -> Result<(), BackupCommandError> {
        let disk = statvfs(&self.directory).map_err(|errno| file_error(&self.directory)(errno.into()))?;
        let needed_bytes = bytes.saturating_add(self.reserve_bytes);
        let limit = || hidden_limit(&self.directory).unwrap_or(u64::MAX);
        if limit() < needed_bytes {
            // A quota counts removed files until then.
            let directory = std::fs::File::open(&self.directory).map_err(file_error(&self.directory))?;
            nix::unistd::syncfs(directory).map_err(|errno| file_error(&self.directory)(errno.into()))?;
        }
        let free_bytes = disk
            .blocks_available()
            .saturating_mul(disk.fragment_size())
            .min(limit());
        if self.shares_disk_with_node() {
            require_inodes(&self.directory, 1).map_err(BackupError::Store)?;
        }
        // Some network file systems report no size.
        if disk.blocks() == 0 || free_bytes >= needed_bytes {
            return Ok(());
        }
        Err(BackupCommandError::NoRoom {
            path: self.directory.clone(),
            free_bytes,
            needed_bytes,
            includes_reserve: self.shares_disk_with_node(),
        })
    }
}
