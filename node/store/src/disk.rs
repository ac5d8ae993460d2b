//! How much more a disk can take: its free space, its inodes, and the limits that its free space does not show.

use std::path::Path;

use nix::sys::statfs::{BTRFS_SUPER_MAGIC, TMPFS_MAGIC, statfs};
use symbolon_consensus::StoreFault;

/// Returns the free space on the disk of `path`, in bytes.
///
/// # Errors
/// [`StoreFault::Io`].
pub fn free_bytes(path: &Path) -> Result<u64, StoreFault> {
    let stat = nix::sys::statvfs::statvfs(path).map_err(|errno| StoreFault::Io {
        operation: "querying free space",
        detail: errno.desc().into(),
    })?;
    Ok(stat.blocks_available().saturating_mul(stat.fragment_size()))
}

/// Fails unless `count` more files leave a store on the disk of `path` enough inodes. A failed flush would stop it.
///
/// # Errors
/// [`StoreFault::Io`].
pub fn require_inodes(path: &Path, count: u64) -> Result<(), StoreFault> {
    const RESERVED_INODES: u64 = 100;
    let error = |detail: &str| StoreFault::Io {
        operation: "checking for free inodes",
        detail: detail.into(),
    };
    let disk = nix::sys::statvfs::statvfs(path).map_err(|errno| error(errno.desc()))?;
    // Some file systems have no fixed number.
    match disk.files() == 0 || disk.files_available() >= count + RESERVED_INODES {
        true => Ok(()),
        false => Err(error("too few are left (df -i); remove files from the node's disk")),
    }
}

/// Returns how many more bytes fit at `path`, if something other than the free space is known to limit that: the quota of a
/// btrfs subvolume, or half of the available memory for a tmpfs.
#[must_use]
pub fn hidden_limit(path: &Path) -> Option<u64> {
    match statfs(path).ok()?.filesystem_type() {
        BTRFS_SUPER_MAGIC => btrfs_quota_left(
            Path::new("/sys/fs/btrfs"),
            nix::sys::statvfs::statvfs(path).ok()?.filesystem_id(),
        ),
        TMPFS_MAGIC => {
            let memory = std::fs::read_to_string("/proc/meminfo").ok()?;
            let kib: u64 = memory
                .split_once("MemAvailable:")?
                .1
                .split_whitespace()
                .next()?
                .parse()
                .ok()?;
            Some(kib.saturating_mul(1024) / 2)
        }
        _ => None,
    }
}

/// Only root may ask btrfs itself. But a subvolume's `filesystem_id` is its number XOR the two halves of the disk's UUID.
fn btrfs_quota_left(sysfs: &Path, filesystem_id: u64) -> Option<u64> {
    sysfs.read_dir().ok()?.flatten().find_map(|disk| {
        let uuid = disk.file_name().to_str()?.replace('-', "");
        let half = |digits| u64::from_str_radix(uuid.get(digits)?, 16).ok();
        let subvolume = filesystem_id.rotate_left(32) ^ half(0..16)? ^ half(16..32)?;
        let group = disk.path().join(format!("qgroups/0_{subvolume}"));
        let read = |name: &str| {
            std::fs::read_to_string(group.join(name))
                .ok()?
                .trim()
                .parse::<u64>()
                .ok()
        };
        let pending: u64 = ["rsv_data", "rsv_meta_pertrans", "rsv_meta_prealloc"]
            .into_iter()
            .filter_map(read)
            .sum();
        let left = |usage| {
            let limit = read(&format!("max_{usage}")).filter(|limit| *limit != 0)?;
            Some(limit.saturating_sub(read(usage)?).saturating_sub(pending))
        };
        ["referenced", "exclusive"].into_iter().filter_map(left).min()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn more_files_than_a_disk_has_inodes_are_refused() {
        let disk = Path::new("/dev/shm");
        require_inodes(disk, 0).unwrap();
        let count = nix::sys::statvfs::statvfs(disk).unwrap().files();
        assert_eq!(require_inodes(disk, count).is_err(), count > 0);
    }

    #[test]
    fn a_subvolume_gets_only_its_own_quota() {
        let sysfs = tempfile::tempdir().unwrap();
        let group = sysfs.path().join("0000000a-0000-0001-0000-005000000002/qgroups/0_256");
        std::fs::create_dir_all(&group).unwrap();
        for (name, bytes) in [
            ("max_referenced", 900),
            ("referenced", 200),
            ("rsv_data", 50),
            ("max_exclusive", 0),
            ("exclusive", 9),
        ] {
            std::fs::write(group.join(name), format!("{bytes}\n")).unwrap();
        }
        assert_eq!(btrfs_quota_left(sysfs.path(), 0x0103_0000_005a), Some(650));
        assert_eq!(btrfs_quota_left(sysfs.path(), 0x0102_0000_005a), None);
    }
}
