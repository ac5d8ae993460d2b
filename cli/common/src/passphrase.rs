//! Identities whose key has a passphrase. It comes only from the terminal, and no program or file keeps it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use symbolon_client::{Identity, IdentityError};
use symbolon_crypto::secret::SecretBytes;
use symbolon_wire::Code;

use crate::failure::{Error, usage};
use crate::output::say;
use crate::values::Hidden;

/// A program that has the file can guess without limit.
const LETTERS_MIN: usize = 12;
const TRIES: usize = 3;

/// One command asks once.
static OPENED: Mutex<BTreeMap<PathBuf, Arc<Identity>>> = Mutex::new(BTreeMap::new());

/// Whether the file is an identity with a passphrase.
pub fn guards(path: &Path) -> bool {
    path.is_file() && matches!(Identity::load(path), Err(IdentityError::Locked { .. }))
}

/// Loads an identity, and asks for its passphrase if it has one.
pub(crate) fn open(path: &Path, finish: impl FnOnce(Identity) -> Identity) -> Result<Arc<Identity>, Error> {
    let mut opened = OPENED.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(known) = opened.get(path) {
        return Ok(Arc::clone(known));
    }
    let (mut tries, mut why) = (0, "the passphrase is wrong");
    let loaded = Identity::unlock(path, || {
        tries += 1;
        let again = Some(if tries > 1 { "Wrong. " } else { "" }).filter(|_| tries <= TRIES)?;
        let name = path.file_name()?.display();
        let typed = Hidden::begin().ask(&format!("{again}Passphrase of {name} (not shown): "));
        if typed.is_err() && tries == 1 {
            why = "it is asked on a terminal, and there is none";
        }
        Some(SecretBytes::copy_from(typed.ok()?.as_bytes()))
    });
    let identity = Arc::new(finish(loaded.map_err(|error| match error {
        IdentityError::Locked { .. } => Error::new(Code::Local, error.to_string())
            .because(why)
            .next("type it on a terminal. If it is forgotten: symbolon identity new, and an operator runs symbolon agent rekey"),
        error => error.into(),
    })?));
    if tries > 0 {
        opened.insert(path.to_owned(), Arc::clone(&identity));
    }
    Ok(identity)
}

/// Asks for a new one, twice.
pub fn choose() -> Result<SecretBytes, Error> {
    let hidden = Hidden::begin();
    for _ in 0..TRIES {
        let typed = hidden
            .ask("New passphrase (not shown): ")
            .map_err(|error| error.next("run this on a terminal"))?;
        if typed.chars().count() < LETTERS_MIN {
            say(&format!("It needs {LETTERS_MIN} letters at least; take a few words."));
        } else if typed != hidden.ask("Again: ")? {
            say("They differ.");
        } else {
            return Ok(SecretBytes::copy_from(typed.as_bytes()));
        }
    }
    Err(usage("no passphrase was chosen, and nothing was written"))
}
