//! Remembers what the last import has left in this cluster, so that the next one can tell its own changes from an
//! operator's. The record is a file of the importing operator, which no agent can change. Without it, an import follows
//! only what the two clusters' histories prove, and reports the rest as conflicts.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::PathBuf;

use symbolon_cli_common::failure::{Error, file};
use symbolon_cli_common::output::say;
use symbolon_cli_common::settings::Settings;
use symbolon_client::Client;
use symbolon_crypto::enc::sha256;
use symbolon_settings::files::{Readers, replace_file};

/// The hashes of values in hexadecimal, by subject. A subject is a policy file, an issuer or one attribute of an agent.
type Hashes = BTreeMap<String, String>;

/// The values that were the same in both clusters after the last import.
#[derive(Default)]
pub(super) struct LastImport {
    path: PathBuf,
    shared: Hashes,
    /// The values that will be the same once this import has written them.
    planned: Hashes,
}

fn hash(value: &[u8]) -> String {
    hex::encode(sha256(value))
}

impl LastImport {
    /// Reads the record of the imports from `old` into `new`, which is empty before the first one.
    pub(super) fn read(old: &Client, new: &Client, settings: &Settings) -> Result<Self, Error> {
        let name = format!("{}-from-{}.json", new.roster().cluster, old.roster().cluster);
        let path = settings.user_file.with_file_name("imports").join(name);
        let shared = match std::fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Hashes::new()),
            result => result.and_then(|text| Ok(serde_json::from_slice(&text)?)),
        };
        let advice = "delete it; the import then reports what it cannot decide without it";
        Ok(Self {
            shared: shared.map_err(|error| file(&path, &error).next(advice))?,
            planned: Hashes::new(),
            path,
        })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.shared.is_empty()
    }

    /// Returns whether this cluster's value, `ours`, should be replaced with the other one's, because they differ and ours
    /// is from an import. `is_imported` says that the caller knows this even without the record.
    pub(super) fn should_follow(&mut self, subject: &str, (ours, theirs): (&[u8], &[u8]), is_imported: bool) -> bool {
        if ours == theirs {
            self.shared.insert(subject.to_owned(), hash(ours));
            return false;
        }
        let should_follow = is_imported || self.shared.get(subject) == Some(&hash(ours));
        if should_follow {
            self.plan(subject, theirs);
        }
        should_follow
    }

    /// Returns whether the last import has seen another value than `theirs` in the other cluster.
    pub(super) fn has_changed(&self, subject: &str, theirs: &[u8]) -> bool {
        self.shared.get(subject).is_some_and(|shared| *shared != hash(theirs))
    }

    /// Notes that this import will write `value`.
    pub(super) fn plan(&mut self, subject: &str, value: &[u8]) {
        self.planned.insert(subject.to_owned(), hash(value));
    }

    /// Stores the record once everything that was planned is written. A failure loses nothing, so it is only a warning.
    pub(super) fn save(mut self) {
        self.shared.append(&mut self.planned);
        let text = serde_json::to_vec_pretty(&self.shared).map_err(|error| file(&self.path, &error.into()));
        if let Err(error) = text.and_then(|text| replace_file(&self.path, &text, Readers::Owner)) {
            say(&format!(
                "warning: the next import may report conflicts, because this one cannot be recorded: {}",
                error.message
            ));
        }
    }
}
