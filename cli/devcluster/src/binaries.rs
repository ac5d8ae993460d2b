//! Locates the `symbolon` and `symbolon-node` executables.

use std::env;
use std::path::{Path, PathBuf};

/// The environment variable that names the directory with `symbolon` and `symbolon-node`. This directory is searched
/// first.
pub const FOLDER_VARIABLE: &str = "SYMBOLON_BIN";

/// The error for an executable that is in none of the searched directories.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "no program {name} in {}; build it (`make build`; for the sabotaged node: `make sabotaged`) or set its directory in {FOLDER_VARIABLE}",
    looked_in.iter().map(|folder| folder.display().to_string()).collect::<Vec<_>>().join(", ")
)]
pub struct NotFound {
    /// The program's name.
    pub name: &'static str,
    /// The directories that were searched.
    pub looked_in: Vec<PathBuf>,
}

/// The paths of the two executables that a local cluster needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Binaries {
    /// The node daemon, `symbolon-node`.
    pub node: PathBuf,
    /// The command-line client, `symbolon`.
    pub cli: PathBuf,
}

impl Binaries {
    /// Finds both executables. Searches the directory named by `SYMBOLON_BIN`, the directory of the running program,
    /// the workspace's target directory if Cargo runs a test, and `PATH`.
    ///
    /// # Errors
    /// [`NotFound`].
    pub fn find() -> Result<Self, NotFound> {
        let folders = search_directories();
        Ok(Self {
            node: find("symbolon-node", &folders)?,
            cli: find("symbolon", &folders)?,
        })
    }

    /// Finds the test build of `symbolon-node` that can misbehave on purpose, in the place where `make sabotaged` puts
    /// it.
    ///
    /// # Errors
    /// [`NotFound`].
    pub fn find_sabotaged_node() -> Result<PathBuf, NotFound> {
        let sabotaged = |folder: &PathBuf| Some(folder.parent()?.join("sabotaged").join(folder.file_name()?));
        let folders: Vec<PathBuf> = search_directories().iter().filter_map(sabotaged).collect();
        find("symbolon-node", &folders)
    }
}

/// Returns the directories in which to look for the executables, in order.
fn search_directories() -> Vec<PathBuf> {
    let mut folders: Vec<PathBuf> = env::var_os(FOLDER_VARIABLE).map(PathBuf::from).into_iter().collect();
    let own_directory = env::current_exe()
        .ok()
        .and_then(|exe| exe.parent().map(Path::to_path_buf));
    // A test runs from below `PROFILE/build` in the build folder, but finished programs are in the target folder of the checkout.
    let target = env::var_os("CARGO_MANIFEST_DIR").and_then(|package| target_directory(Path::new(&package)));
    let mut ancestors = own_directory.iter().flat_map(|folder| folder.ancestors());
    let profile = ancestors
        .find(|folder| folder.ends_with("build"))
        .and_then(Path::parent);
    let profile = profile.and_then(Path::file_name).map(PathBuf::from);
    let in_target = target.zip(profile).map(|(target, profile)| target.join(profile));
    folders.extend(own_directory);
    folders.extend(in_target);
    folders.extend(env::var_os("PATH").iter().flat_map(env::split_paths));
    folders
}

/// Returns the target directory of the workspace that contains this package.
fn target_directory(package: &Path) -> Option<PathBuf> {
    let workspace = package
        .ancestors()
        .find(|directory| directory.join("Cargo.lock").is_file())?;
    Some(workspace.join("target"))
}

fn find(name: &'static str, folders: &[PathBuf]) -> Result<PathBuf, NotFound> {
    let executable = folders
        .iter()
        .map(|folder| folder.join(name))
        .find(|path| path.is_file());
    executable.ok_or_else(|| NotFound {
        name,
        looked_in: folders.to_vec(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_nested_package_finds_the_target_directory_of_its_workspace() {
        let workspace = tempfile::tempdir().unwrap();
        std::fs::write(workspace.path().join("Cargo.lock"), "").unwrap();
        let target = target_directory(&workspace.path().join("testing/cluster"));
        assert_eq!(target, Some(workspace.path().join("target")));
    }

    #[test]
    fn a_missing_program_is_named_with_the_places_and_the_way_to_build_it() {
        let error = find("symbolon-node", &["/nowhere".into()]).unwrap_err().to_string();
        assert!(
            error.contains("symbolon-node in /nowhere") && error.contains("make build"),
            "{error}"
        );
    }
}
