//! Tests an HSM token that disappears while its node runs. Every call must detect this immediately and return
//! [`RootError::TokenGone`].

use std::{
    fs,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use symbolon_crypto::secret::Secret;
use symbolon_hsm::{
    DevelopmentOnly, KeyLabel, Mode, Operation, Purpose, RootError, RootOfTrust, SoftwareRoot, Wrapped, probe,
};
use symbolon_softhsm_tests::{SoftHsm, in_own_process};

/// The maximum duration of one probe. Two failed probes must seal a node within two seconds.
const PROBE_MAX: Duration = Duration::from_millis(500);

/// An open root of trust with one identity key and one wrapping key.
struct RootWithKeys<'a> {
    root: &'a dyn RootOfTrust,
    identity: KeyLabel,
    public: Vec<u8>,
    wrapping: KeyLabel,
    wrapped: Wrapped,
}

impl<'a> RootWithKeys<'a> {
    fn new(root: &'a dyn RootOfTrust) -> Self {
        let identity = KeyLabel::new("identity").unwrap();
        let wrapping = KeyLabel::new("wrapping").unwrap();
        let public = root.generate_identity_key(&identity).unwrap();
        root.generate_wrapping_key(&wrapping).unwrap();
        let wrapped = root.wrap(&wrapping, &Secret::fill(|bytes| bytes.fill(5))).unwrap();
        let fixture = Self {
            root,
            identity,
            public,
            wrapping,
            wrapped,
        };
        fixture.probe().unwrap();
        fixture
    }

    /// Probes up to five times and returns the first result that took less than [`PROBE_MAX`]; fails if there is none.
    /// A busy machine may delay some probes.
    fn probe(&self) -> Result<(), RootError> {
        let timed_probe = || {
            let started = Instant::now();
            let result = probe(self.root, &self.identity, &self.public, &[3; 32]);
            (started.elapsed(), result)
        };
        let first_in_time = std::iter::repeat_with(timed_probe)
            .take(5)
            .find(|(duration, _)| *duration < PROBE_MAX);
        first_in_time.unwrap().1
    }

    /// Checks that every method returns [`RootError::TokenGone`], even when it is called again.
    fn assert_gone(&self) {
        for _ in 0..2 {
            let root = self.root;
            let fresh = KeyLabel::new("fresh").unwrap();
            let probe_error = self.probe().unwrap_err();
            assert!(
                matches!(
                    probe_error,
                    RootError::TokenGone {
                        during: Operation::Sign
                    }
                ),
                "{probe_error}"
            );
            let results = [
                root.info().map(drop),
                root.sign(&self.identity, b"message").map(drop),
                root.public_key(&self.identity).map(drop),
                root.wrap(&self.wrapping, &Secret::fill(|bytes| bytes.fill(6)))
                    .map(drop),
                root.unwrap(&self.wrapping, &self.wrapped).map(drop),
                root.attributes(&self.identity).map(drop),
                root.verify_attributes(&self.wrapping, Purpose::Wrapping),
                root.generate_identity_key(&fresh).map(drop),
                root.generate_wrapping_key(&fresh),
                root.destroy(&self.wrapping),
            ];
            for result in results {
                assert!(matches!(result, Err(RootError::TokenGone { .. })), "{result:?}");
            }
        }
    }
}

fn on_softhsm(name: &str, inject_fault: impl FnOnce(&SoftHsm), check: impl FnOnce(&RootWithKeys<'_>)) {
    in_own_process(name, |softhsm| {
        let root = softhsm.create_and_open("node");
        let fixture = RootWithKeys::new(&root);
        inject_fault(softhsm);
        check(&fixture);
    });
}

fn key_files(softhsm: &SoftHsm) -> Vec<PathBuf> {
    let token_metadata_files = ["token.object", "token.lock", "generation"].map(Path::new);
    let mut files = softhsm.files();
    files.retain(|file| !token_metadata_files.iter().any(|name| file.ends_with(name)));
    files
}

#[test]
fn tokens_folder_moved_away() {
    let inject_fault = |softhsm: &SoftHsm| fs::rename(softhsm.token_directory(), softhsm.unused_path()).unwrap();
    on_softhsm("tokens_folder_moved_away", inject_fault, |fixture| {
        fixture.assert_gone()
    });
}

#[test]
fn tokens_folder_deleted() {
    let inject_fault = |softhsm: &SoftHsm| fs::remove_dir_all(softhsm.token_directory()).unwrap();
    on_softhsm("tokens_folder_deleted", inject_fault, |fixture| fixture.assert_gone());
}

#[test]
fn token_folder_replaced_by_an_empty_one() {
    let inject_fault = |softhsm: &SoftHsm| {
        fs::rename(softhsm.token_directory(), softhsm.unused_path()).unwrap();
        fs::create_dir(softhsm.token_directory()).unwrap();
    };
    on_softhsm("token_folder_replaced_by_an_empty_one", inject_fault, |fixture| {
        fixture.assert_gone()
    });
}

#[test]
fn token_files_deleted_one_by_one() {
    let inject_fault = |softhsm: &SoftHsm| softhsm.files().iter().for_each(|file| fs::remove_file(file).unwrap());
    on_softhsm("token_files_deleted_one_by_one", inject_fault, |fixture| {
        fixture.assert_gone()
    });
}

#[test]
fn token_files_truncated() {
    let inject_fault = |softhsm: &SoftHsm| softhsm.files().iter().for_each(|file| fs::write(file, []).unwrap());
    on_softhsm("token_files_truncated", inject_fault, |fixture| fixture.assert_gone());
}

#[test]
fn keys_deleted_from_a_token_that_is_still_there_are_missing_and_not_gone() {
    let name = "keys_deleted_from_a_token_that_is_still_there_are_missing_and_not_gone";
    let inject_fault = |softhsm: &SoftHsm| {
        let files = key_files(softhsm);
        assert_eq!(
            files.len(),
            2 * 3,
            "an object and a lock for a private, a public and a wrapping key"
        );
        files.iter().for_each(|file| fs::remove_file(file).unwrap());
    };
    on_softhsm(name, inject_fault, |fixture| {
        let probe_error = fixture.probe().unwrap_err();
        assert!(
            matches!(&probe_error, RootError::KeyMissing { label } if *label == fixture.identity),
            "{probe_error}"
        );
        fixture.root.info().unwrap();
    });
}

#[test]
fn a_software_roots_folder_moved_away() {
    let directory = tempfile::tempdir().unwrap();
    let acknowledged = DevelopmentOnly::acknowledge(Mode::Dev).unwrap();
    let root = SoftwareRoot::open(acknowledged, &directory.path().join("root")).unwrap();
    let fixture = RootWithKeys::new(&root);
    fs::rename(directory.path().join("root"), directory.path().join("elsewhere")).unwrap();
    for result in [fixture.probe(), root.info().map(drop), root.destroy(&fixture.wrapping)] {
        assert!(matches!(result, Err(RootError::TokenGone { .. })), "{result:?}");
    }
}
