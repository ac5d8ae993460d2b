//! Unlocks identities whose key has a passphrase. The passphrase is read only from the terminal, and no program or file
//! stores it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use symbolon_client::{Identity, IdentityError};
use symbolon_crypto::secret::SecretBytes;
use symbolon_wire::Code;

use crate::failure::{Error, usage};
use crate::output::say;
use crate::values::HiddenPrompt;

/// The minimum length of an identity file's passphrase, in characters. Anyone who has the file can try passphrases
/// without limit.
const PASSPHRASE_CHARS_MIN: usize = 12;
const ATTEMPTS_MAX: usize = 3;

/// The identities that this process has unlocked, so that a command asks for each passphrase only once.
static UNLOCKED: Mutex<BTreeMap<PathBuf, Arc<Identity>>> = Mutex::new(BTreeMap::new());

/// Returns whether the file is an identity that is protected by a passphrase.
pub fn is_protected(path: &Path) -> bool {
    path.is_file() && matches!(Identity::load(path), Err(IdentityError::Locked { .. }))
}

/// Loads an identity, and asks for its passphrase if it has one. `configure` is applied to the loaded identity before
/// it is cached.
pub(crate) fn open(path: &Path, configure: impl FnOnce(Identity) -> Identity) -> Result<Arc<Identity>, Error> {
    let mut unlocked = UNLOCKED.lock();
    if let Some(cached) = unlocked.get(path) {
        return Ok(Arc::clone(cached));
    }
    let mut attempts = 0;
    let mut reason = "the passphrase is wrong";
    let loaded = Identity::unlock(path, || {
        attempts += 1;
        let prefix = (attempts <= ATTEMPTS_MAX).then_some(if attempts > 1 { "Wrong. " } else { "" })?;
        let name = path.file_name()?.display();
        let input = HiddenPrompt::begin().ask(&format!("{prefix}Passphrase of {name} (not shown): "));
        if input.is_err() && attempts == 1 {
            reason = "there is no terminal to prompt for the passphrase";
        }
        Some(SecretBytes::copy_from(input.ok()?.as_bytes()))
    });
    let identity = Arc::new(configure(loaded.map_err(|error| match error {
        IdentityError::Locked { .. } => Error::new(Code::Local, error.to_string())
            .because(reason)
            .next("type it on a terminal. If it is forgotten: symbolon identity new, and an operator runs symbolon agent rekey"),
        error => error.into(),
    })?));
    if attempts > 0 {
        unlocked.insert(path.to_owned(), Arc::clone(&identity));
    }
    Ok(identity)
}

/// Asks the user for a new passphrase, twice.
pub fn choose() -> Result<SecretBytes, Error> {
    let hidden = HiddenPrompt::begin();
    for _ in 0..ATTEMPTS_MAX {
        let input = hidden
            .ask("New passphrase (not shown): ")
            .map_err(|error| error.next("run this on a terminal"))?;
        if input.chars().count() < PASSPHRASE_CHARS_MIN {
            say(&format!(
                "It needs at least {PASSPHRASE_CHARS_MIN} characters. Try a few words."
            ));
        } else if input != hidden.ask("Again: ")? {
            say("They differ.");
        } else {
            return Ok(SecretBytes::copy_from(input.as_bytes()));
        }
    }
    Err(usage("no passphrase was chosen, and nothing was written"))
}
