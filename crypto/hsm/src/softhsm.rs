//! SoftHSM, the token of development clusters and tests: the path of its module, and its configuration.
//!
//! SoftHSM reads the file named by the environment variable [`CONFIGURATION_VARIABLE`] once, at its first use, so a
//! process can use only one directory of tokens.

use std::{
    env,
    path::{Path, PathBuf},
};

use thiserror::Error;

/// The environment variable from which SoftHSM reads the path of its configuration file.
pub const CONFIGURATION_VARIABLE: &str = "SOFTHSM2_CONF";

/// The environment variable with the path of SoftHSM's PKCS#11 library, for when that is not in one of the usual
/// locations.
pub const MODULE_VARIABLE: &str = "SOFTHSM2_MODULE";

/// The paths where distributions install SoftHSM's PKCS#11 library.
const DEFAULT_MODULE_PATHS: [&str; 6] = [
    "/usr/lib/softhsm/libsofthsm2.so",
    "/usr/lib/x86_64-linux-gnu/softhsm/libsofthsm2.so",
    "/usr/lib/aarch64-linux-gnu/softhsm/libsofthsm2.so",
    "/usr/lib64/pkcs11/libsofthsm2.so",
    "/usr/local/lib/softhsm/libsofthsm2.so",
    "/opt/homebrew/lib/softhsm/libsofthsm2.so",
];

/// SoftHSM is not installed.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error(
    "SoftHSM is not installed: no libsofthsm2.so in {}. \
     Install it with `apt-get install softhsm2`, or name the file in {MODULE_VARIABLE}",
    join_paths(searched_paths)
)]
pub struct NotInstalled {
    /// The paths that were searched.
    pub searched_paths: Vec<PathBuf>,
}

fn join_paths(paths: &[PathBuf]) -> String {
    paths
        .iter()
        .map(|path| path.display().to_string())
        .collect::<Vec<_>>()
        .join(", ")
}

/// Finds the path of the SoftHSM module.
///
/// # Errors
/// [`NotInstalled`].
pub fn module() -> Result<PathBuf, NotInstalled> {
    match env::var_os(MODULE_VARIABLE) {
        Some(path) => first_file(vec![path.into()]),
        None => first_file(DEFAULT_MODULE_PATHS.map(PathBuf::from).into()),
    }
}

fn first_file(paths: Vec<PathBuf>) -> Result<PathBuf, NotInstalled> {
    match paths.iter().find(|path| path.is_file()) {
        Some(path) => Ok(path.clone()),
        None => Err(NotInstalled { searched_paths: paths }),
    }
}

/// Returns the text of a SoftHSM configuration file that stores tokens in `directory`, which must exist.
#[must_use]
pub fn configuration(directory: &Path) -> String {
    format!(
        "directories.tokendir = {}\nobjectstore.backend = file\nlog.level = ERROR\nslots.removable = false\n",
        directory.display()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_module_error_says_how_to_install_it() {
        let error = first_file(vec!["/nowhere/libsofthsm2.so".into()])
            .unwrap_err()
            .to_string();
        assert!(
            error.contains("/nowhere/libsofthsm2.so") && error.contains("apt-get install softhsm2"),
            "{error}"
        );
    }
}
