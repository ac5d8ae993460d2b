//! Directories that survive a power cut: a name is durable once its parent directory was synced.

use std::path::Path;

use symbolon_consensus::StoreFault;

use super::fault::file;

/// Makes a directory's entries durable.
pub(crate) fn sync_directory(path: &Path) -> Result<(), StoreFault> {
    std::fs::File::open(path)
        .and_then(|directory| directory.sync_all())
        .map_err(file("syncing a directory"))
}

/// Creates a directory and its missing parents, each durably.
pub(crate) fn create_dir_durably(path: &Path) -> Result<(), StoreFault> {
    let missing: Vec<&Path> = path.ancestors().take_while(|ancestor| !ancestor.exists()).collect();
    std::fs::create_dir_all(path).map_err(file("creating a directory"))?;
    for created in missing {
        match created.parent() {
            Some(parent) if parent.as_os_str().is_empty() => sync_directory(Path::new("."))?,
            Some(parent) => sync_directory(parent)?,
            None => {}
        }
    }
    Ok(())
}
