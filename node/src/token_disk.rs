//! Protects a SoftHSM token from a full disk and from overlapping logins. SoftHSM rewrites the token's file in place at each
//! login, and leaves it empty if that fails. Neither the node's data nor its backups would open afterwards.

use nix::sys::statvfs::{FsFlags, statvfs};
use std::fs::{File, TryLockError};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use symbolon_hsm::softhsm::CONFIGURATION_VARIABLE;

/// The files from which SoftHSM reads its configuration if the user has none.
const DEFAULT_CONFIGURATIONS: [&str; 2] = ["/etc/softhsm/softhsm2.conf", "/etc/softhsm2.conf"];
/// The free space that a login needs, with a margin for other writers.
const FREE_BYTES_MIN: u64 = 256 << 10;
/// How long a login waits for that of another command.
const LOCK_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns the directory of the tokens, if `module` is SoftHSM's and their disk is full.
pub(crate) fn full_directory(module: &Path) -> Option<PathBuf> {
    let directory = configured_directory(module)?;
    let disk = statvfs(&directory).ok()?;
    // Some file systems report no size.
    let can_fill_up = disk.blocks() > 0 && !disk.flags().contains(FsFlags::ST_RDONLY);
    (can_fill_up && disk.blocks_available().saturating_mul(disk.fragment_size()) < FREE_BYTES_MIN).then_some(directory)
}

/// Makes the logins of other commands wait until the result is dropped, because they would find no token meanwhile. A lock
/// that cannot be had must not keep a node from starting.
pub(crate) fn lock_for_login(module: &Path) -> Option<File> {
    let directory = File::open(configured_directory(module)?).ok()?;
    let deadline = Instant::now() + LOCK_TIMEOUT;
    while matches!(directory.try_lock(), Err(TryLockError::WouldBlock)) && Instant::now() < deadline {
        std::thread::sleep(LOCK_TIMEOUT / 100);
    }
    Some(directory)
}

/// Returns the directory of the tokens for the service whose configuration is at `config_path`, if `module` is SoftHSM's.
pub(crate) fn directory_of_service(module: &Path, config_path: &Path) -> Option<PathBuf> {
    find_directory(module, crate::service::softhsm_configuration(config_path))
}

fn configured_directory(module: &Path) -> Option<PathBuf> {
    find_directory(module, None)
}

fn find_directory(module: &Path, preferred_configuration: Option<PathBuf>) -> Option<PathBuf> {
    module
        .canonicalize()
        .ok()?
        .file_name()?
        .to_str()
        .filter(|name| name.contains("softhsm"))?;
    let own_configuration = std::env::home_dir().map(|home| home.join(".config/softhsm2/softhsm2.conf").into());
    let mut paths = std::env::var_os(CONFIGURATION_VARIABLE)
        .into_iter()
        .chain(preferred_configuration.map(PathBuf::into_os_string))
        .chain(own_configuration)
        .chain(DEFAULT_CONFIGURATIONS.map(Into::into));
    let configuration = paths.find_map(|path| std::fs::read_to_string(path).ok())?;
    token_directory(&configuration).map(PathBuf::from)
}

fn token_directory(configuration: &str) -> Option<&str> {
    let mut settings = configuration
        .lines()
        .filter_map(|line| line.split('#').next()?.split_once('='));
    settings
        .rfind(|(name, _)| name.trim() == "directories.tokendir")
        .map(|(_, value)| value.trim())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_directory_is_that_of_the_configuration() {
        let configuration =
            symbolon_hsm::softhsm::configuration(Path::new("/srv/token")) + "# directories.tokendir = /old";
        assert_eq!(token_directory(&configuration), Some("/srv/token"));
    }
}
