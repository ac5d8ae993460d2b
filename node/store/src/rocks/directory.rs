//! Creates and syncs directories so that they survive a power failure. A directory entry is durable only once its
//! parent directory has been synced.

use std::path::Path;

use symbolon_consensus::StoreFault;

use super::fault::filesystem_error;

/// Makes a directory's entries durable.
pub(crate) fn sync_directory(path: &Path) -> Result<(), StoreFault> {
    std::fs::File::open(path)
        .and_then(|directory| directory.sync_all())
        .map_err(filesystem_error("syncing a directory"))
}

/// Creates a directory and its missing parents, each durably.
pub(crate) fn create_dir_durably(path: &Path) -> Result<(), StoreFault> {
    let missing_directories: Vec<&Path> = path.ancestors().take_while(|ancestor| !ancestor.exists()).collect();
    std::fs::create_dir_all(path).map_err(filesystem_error("creating a directory"))?;
    for directory in missing_directories {
        match directory.parent() {
            Some(parent) if parent.as_os_str().is_empty() => sync_directory(Path::new("."))?,
            Some(parent) => sync_directory(parent)?,
            None => {}
        }
    }
    Ok(())
}
