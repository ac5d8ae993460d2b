//! PKCS#11 tokens for a local cluster: one SoftHSM token per node, each in its own directory.
//!
//! `softhsm2-util` takes PINs on its command line (its prompt needs a terminal), so other users of this machine can see
//! them for a moment. Therefore this is for development only: in production the owner of a token initialises it.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use rand::distr::{Alphanumeric, SampleString};
use zeroize::Zeroizing;

use crate::command::{CommandError, Step};
use crate::paths::Paths;

/// The environment variable that names SoftHSM's configuration file. Each process sees only one directory of tokens.
pub(crate) const SOFTHSM_VARIABLE: &str = "SOFTHSM2_CONF";

/// The environment variable that names SoftHSM's module. It overrides the usual installation paths.
const MODULE_VARIABLE: &str = "SOFTHSM2_MODULE";

/// The program that creates SoftHSM tokens.
const UTILITY: &str = "softhsm2-util";

/// The paths at which distributions install SoftHSM's module.
const MODULE_PATHS: [&str; 5] = [
    "/usr/lib/softhsm/libsofthsm2.so",
    "/usr/lib/x86_64-linux-gnu/softhsm/libsofthsm2.so",
    "/usr/lib/aarch64-linux-gnu/softhsm/libsofthsm2.so",
    "/usr/lib64/pkcs11/libsofthsm2.so",
    "/usr/local/lib/softhsm/libsofthsm2.so",
];

/// The length of an HSM token's PIN. It is long enough that the leak scan does not find the PIN by chance.
const PIN_CHARACTERS: usize = 24;

/// An error in creating an HSM token.
#[derive(Debug, thiserror::Error)]
pub enum TokenError {
    /// SoftHSM's module was not found.
    #[error(
        "SoftHSM is not installed (no libsofthsm2.so); `apt-get install softhsm2`, or name the module in {MODULE_VARIABLE}"
    )]
    NotInstalled,
    /// `softhsm2-util` failed.
    #[error(transparent)]
    Command(#[from] CommandError),
    /// A file could not be written.
    #[error("{}: {source}", path.display())]
    File {
        /// The path of the file that could not be written.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
}

/// Finds SoftHSM's module.
pub(crate) fn module() -> Result<PathBuf, TokenError> {
    let configured_path = std::env::var_os(MODULE_VARIABLE).map(PathBuf::from);
    let candidates = configured_path.map_or_else(|| MODULE_PATHS.map(PathBuf::from).to_vec(), |path| vec![path]);
    candidates
        .into_iter()
        .find(|path| path.is_file())
        .ok_or(TokenError::NotInstalled)
}

/// Returns whether this machine has SoftHSM. Always true if `SOFTHSM2_MODULE` is set, so that the caller gets an error
/// if that module does not work.
#[must_use]
pub fn softhsm_installed() -> bool {
    let in_path = |folder: PathBuf| folder.join(UTILITY).is_file();
    let has_utility = std::env::var_os("PATH").is_some_and(|path| std::env::split_paths(&path).any(in_path));
    std::env::var_os(MODULE_VARIABLE).is_some() || (has_utility && module().is_ok())
}

/// Returns the PKCS#11 label of a node's HSM token.
pub(crate) fn label(node: u16) -> String {
    format!("symbolon-node-{node}")
}

/// Creates a node's HSM token, with its SoftHSM configuration and its PIN file.
pub(crate) async fn initialise(paths: &Paths, node: u16) -> Result<(), TokenError> {
    let folder = paths.token(node);
    fs::create_dir_all(&folder).map_err(|source| TokenError::File {
        path: folder.clone(),
        source,
    })?;
    let conf = format!(
        "directories.tokendir = {}\nobjectstore.backend = file\nlog.level = ERROR\nslots.removable = false\n",
        folder.display()
    );
    write_private(&paths.softhsm_conf(node), conf.as_bytes())?;
    // The security officer's PIN can reset the user's PIN but cannot use the keys; it is not needed again.
    let officer = random_pin();
    let user = random_pin();
    write_private(&paths.pin(node), user.as_bytes())?;
    let label = label(node);
    let step = Step::new(Path::new(UTILITY))
        .arg("--init-token")
        .arg("--free")
        .arg("--label")
        .arg(&label);
    let officer_arg = Zeroizing::new(format!("--so-pin={}", *officer));
    let user_arg = Zeroizing::new(format!("--pin={}", *user));
    step.secret_arg(&officer_arg)
        .secret_arg(&user_arg)
        .variable(SOFTHSM_VARIABLE, paths.softhsm_conf(node))
        .run()
        .await?;
    Ok(())
}

fn random_pin() -> Zeroizing<String> {
    Zeroizing::new(Alphanumeric.sample_string(&mut rand::rng(), PIN_CHARACTERS))
}

/// Writes a new file that only its owner may read.
pub(crate) fn write_private(path: &Path, content: &[u8]) -> Result<(), TokenError> {
    let file_error = |source| TokenError::File {
        path: path.to_path_buf(),
        source,
    };
    let mut file = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)
        .map_err(file_error)?;
    file.write_all(content).map_err(file_error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pin_file_is_readable_by_its_owner_only_and_never_overwritten() {
        use std::os::unix::fs::PermissionsExt;
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("pin");
        write_private(&path, b"1").unwrap();
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert!(write_private(&path, b"2").is_err());
    }
}
