//! A token disappears while its node runs: every call must detect this immediately and return [`RootError::TokenGone`].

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

/// The longest duration of one probe: two failed probes must seal a node within two seconds.
const PROBE_MAX: Duration = Duration::from_millis(500);

/// A root in use, with one key of each purpose.
struct InUse<'a> {
    root: &'a dyn RootOfTrust,
    identity: KeyLabel,
    public: Vec<u8>,
    wrapping: KeyLabel,
    wrapped: Wrapped,
}

impl<'a> InUse<'a> {
    fn new(root: &'a dyn RootOfTrust) -> Self {
        let identity = KeyLabel::new("identity").unwrap();
        let wrapping = KeyLabel::new("wrapping").unwrap();
        let public = root.generate_identity_key(&identity).unwrap();
        root.generate_wrapping_key(&wrapping).unwrap();
        let wrapped = root.wrap(&wrapping, &Secret::fill(|bytes| bytes.fill(5))).unwrap();
        let in_use = Self {
            root,
            identity,
            public,
            wrapping,
            wrapped,
        };
        in_use.probe().unwrap();
        in_use
    }

    /// Probes up to five times and returns the first result that took less than [`PROBE_MAX`]; fails if there is none.
    /// A busy machine may delay some probes.
    fn probe(&self) -> Result<(), RootError> {
        let once = || {
            let started = Instant::now();
            let result = probe(self.root, &self.identity, &self.public, &[3; 32]);
            (started.elapsed(), result)
        };
        let quick = std::iter::repeat_with(once).take(5).find(|(took, _)| *took < PROBE_MAX);
        quick.unwrap().1
    }

    /// Checks that every method returns [`RootError::TokenGone`], also when it is called again.
    fn assert_gone(&self) {
        for _ in 0..2 {
            let root = self.root;
            let fresh = KeyLabel::new("fresh").unwrap();
            let probed = self.probe().unwrap_err();
            assert!(
                matches!(
                    probed,
                    RootError::TokenGone {
                        during: Operation::Sign
                    }
                ),
                "{probed}"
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

fn on_softhsm(name: &str, take_away: impl FnOnce(&SoftHsm), judge: impl FnOnce(&InUse<'_>)) {
    in_own_process(name, |softhsm| {
        let root = softhsm.root("node");
        let in_use = InUse::new(&root);
        take_away(softhsm);
        judge(&in_use);
    });
}

fn key_files(softhsm: &SoftHsm) -> Vec<PathBuf> {
    let of_the_token = ["token.object", "token.lock", "generation"].map(Path::new);
    let mut files = softhsm.files();
    files.retain(|file| !of_the_token.iter().any(|name| file.ends_with(name)));
    files
}

#[test]
fn tokens_folder_moved_away() {
    let take_away = |softhsm: &SoftHsm| fs::rename(softhsm.tokens(), softhsm.elsewhere()).unwrap();
    on_softhsm("tokens_folder_moved_away", take_away, |in_use| in_use.assert_gone());
}

#[test]
fn tokens_folder_deleted() {
    let take_away = |softhsm: &SoftHsm| fs::remove_dir_all(softhsm.tokens()).unwrap();
    on_softhsm("tokens_folder_deleted", take_away, |in_use| in_use.assert_gone());
}

#[test]
fn token_folder_replaced_by_an_empty_one() {
    let take_away = |softhsm: &SoftHsm| {
        fs::rename(softhsm.tokens(), softhsm.elsewhere()).unwrap();
        fs::create_dir(softhsm.tokens()).unwrap();
    };
    on_softhsm("token_folder_replaced_by_an_empty_one", take_away, |in_use| {
        in_use.assert_gone()
    });
}

#[test]
fn token_files_deleted_one_by_one() {
    let take_away = |softhsm: &SoftHsm| softhsm.files().iter().for_each(|file| fs::remove_file(file).unwrap());
    on_softhsm("token_files_deleted_one_by_one", take_away, |in_use| {
        in_use.assert_gone()
    });
}

#[test]
fn token_files_truncated() {
    let take_away = |softhsm: &SoftHsm| softhsm.files().iter().for_each(|file| fs::write(file, []).unwrap());
    on_softhsm("token_files_truncated", take_away, |in_use| in_use.assert_gone());
}

#[test]
fn keys_deleted_from_a_token_that_is_still_there_are_missing_and_not_gone() {
    let name = "keys_deleted_from_a_token_that_is_still_there_are_missing_and_not_gone";
    let take_away = |softhsm: &SoftHsm| {
        let files = key_files(softhsm);
        assert_eq!(
            files.len(),
            2 * 3,
            "an object and a lock for a private, a public and a wrapping key"
        );
        files.iter().for_each(|file| fs::remove_file(file).unwrap());
    };
    on_softhsm(name, take_away, |in_use| {
        let probed = in_use.probe().unwrap_err();
        assert!(
            matches!(&probed, RootError::KeyMissing { label } if *label == in_use.identity),
            "{probed}"
        );
        in_use.root.info().unwrap();
    });
}

#[test]
fn a_software_roots_folder_moved_away() {
    let folder = tempfile::tempdir().unwrap();
    let acknowledged = DevelopmentOnly::acknowledge(Mode::Dev).unwrap();
    let root = SoftwareRoot::open(acknowledged, &folder.path().join("root")).unwrap();
    let in_use = InUse::new(&root);
    fs::rename(folder.path().join("root"), folder.path().join("elsewhere")).unwrap();
    for result in [in_use.probe(), root.info().map(drop), root.destroy(&in_use.wrapping)] {
        assert!(matches!(result, Err(RootError::TokenGone { .. })), "{result:?}");
    }
}
