//! Support for tests on a real SoftHSM. Each test runs in its own process, because SoftHSM reads its configuration once
//! per process. Each test also has its own token directory, so that it may remove the whole directory.
//!
//! If SoftHSM is not installed, these tests are not skipped: they fail, with instructions to install it.
#![forbid(unsafe_code)]
#![expect(clippy::expect_used, clippy::panic, reason = "only tests use this crate")]

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
};

use symbolon_hsm::{Pin, Pkcs11Root, RootError, RootInfo, TokenSelector, init_token, softhsm};

/// The user PIN of every test token.
pub const PIN: &str = "user-pin-3141592653";

/// The security officer's PIN of every test token.
pub const SO_PIN: &str = "officer-pin-2718281828";

/// The environment variable that passes the test's temporary directory to the child process.
const DIRECTORY_VARIABLE: &str = "SYMBOLON_SOFTHSM_TEST_FOLDER";

/// Converts text to a PIN.
#[must_use]
pub fn pin(text: &str) -> Pin {
    Pin::new(text.to_owned())
}

/// A SoftHSM with its own tokens, for one test in one process.
#[derive(Debug)]
pub struct SoftHsm {
    directory: PathBuf,
    module: PathBuf,
}

impl SoftHsm {
    /// Returns the path of SoftHSM's PKCS#11 module.
    #[must_use]
    pub fn module(&self) -> &Path {
        &self.module
    }

    /// Returns the token directory, which has a subdirectory for each token.
    #[must_use]
    pub fn token_directory(&self) -> PathBuf {
        self.directory.join("tokens")
    }

    /// Returns an unused path next to the token directory. SoftHSM's configuration does not refer to it.
    #[must_use]
    pub fn unused_path(&self) -> PathBuf {
        self.directory.join("elsewhere")
    }

    /// Creates a token with the PINs [`SO_PIN`] and [`PIN`].
    #[must_use]
    pub fn create_token(&self, label: &str) -> RootInfo {
        init_token(&self.module, label, &pin(SO_PIN), &pin(PIN)).expect("a new token")
    }

    /// Opens a token by its label, with [`PIN`].
    ///
    /// # Errors
    /// Returns the errors of [`Pkcs11Root::open`].
    pub fn open(&self, label: &str) -> Result<Pkcs11Root, RootError> {
        Pkcs11Root::open(&self.module, &TokenSelector::Label(label.to_owned()), pin(PIN))
    }

    /// Creates a token and opens it.
    #[must_use]
    pub fn create_and_open(&self, label: &str) -> Pkcs11Root {
        let _ = self.create_token(label);
        self.open(label).expect("an open token")
    }

    /// Returns the paths of all files of all tokens.
    #[must_use]
    pub fn files(&self) -> Vec<PathBuf> {
        let entries = |directory: &Path| -> Vec<PathBuf> {
            let listing = fs::read_dir(directory).expect("a folder of tokens");
            listing.map(|entry| entry.expect("an entry").path()).collect()
        };
        entries(&self.token_directory())
            .iter()
            .flat_map(|token| entries(token))
            .collect()
    }
}

/// Runs `body` in a separate process. `test` must match the name of the calling test and of no other test: this
/// function starts the calling test again, alone, with a new token directory in its environment.
pub fn in_own_process(test: &str, body: impl FnOnce(&SoftHsm)) {
    in_own_process_with("", test, body);
}

/// Runs `body` as [`in_own_process`] does, and appends `settings` to SoftHSM's configuration.
pub fn in_own_process_with(settings: &str, test: &str, body: impl FnOnce(&SoftHsm)) {
    let module = softhsm::module().unwrap_or_else(|missing| panic!("{missing}"));
    if let Some(directory) = env::var_os(DIRECTORY_VARIABLE) {
        return body(&SoftHsm {
            directory: directory.into(),
            module,
        });
    }
    let directory = tempfile::tempdir().expect("a temporary folder");
    let tokens = directory.path().join("tokens");
    let configuration = directory.path().join("softhsm2.conf");
    fs::create_dir(&tokens).expect("a folder for tokens");
    fs::write(&configuration, softhsm::configuration(&tokens) + settings).expect("a configuration");
    let child = Command::new(env::current_exe().expect("the path of this test"))
        .args([test, "--nocapture"])
        .env(softhsm::CONFIGURATION_VARIABLE, &configuration)
        .env(DIRECTORY_VARIABLE, directory.path())
        .output()
        .expect("a child process");
    let output = [child.stdout, child.stderr]
        .map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
        .join("\n");
    // A misspelt name would run no test and succeed; a name that is part of another name would run both tests.
    assert!(
        output.contains("running 1 test"),
        "{test} does not name one test:\n{output}"
    );
    assert!(
        child.status.success(),
        "{test} failed in its own process ({}):\n{output}",
        child.status
    );
}
