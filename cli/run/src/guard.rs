//! Keeps the keys that the proxy guards out of everything else that the command gets: variables, files, words.
//!
//! A `.env` file that was imported as a whole holds such a key beside other values, and the shell that starts the command
//! may have it in its environment. The placeholder takes the key's place there.

use std::ffi::OsString;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::sync::Arc;

use symbolon_cli_common::failure::{Error, local, usage};
use symbolon_cli_common::output::say;
use symbolon_crypto::secret::SecretBytes;
use symbolon_proxy::bound::Bound;
use zeroize::Zeroizing;

use super::proxy::Key;

/// The APIs of a run.
pub(super) struct Guard(Vec<Arc<Bound>>);

impl Guard {
    pub(super) fn new(keys: &[Key]) -> Self {
        Self(keys.iter().map(|key| Arc::clone(&key.bound)).collect())
    }

    /// Whether the proxy decides what a variable holds, because the clients of an API look for a login there.
    pub(super) fn owns(&self, variable: &str) -> bool {
        let services = self.0.iter().map(|bound| &bound.service);
        let mut names = services.flat_map(|service| service.key_variables.iter().chain(&service.other_variables));
        names.any(|name| name == variable)
    }

    /// The value with placeholders in place of keys.
    pub(super) fn keep_out(&self, what: &str, value: SecretBytes) -> Result<SecretBytes, Error> {
        let kept = self.without_keys(value.expose()).map_err(|api| {
            local(format!(
                "{what} holds the key of {api} in another form, which the command must not get"
            ))
            .next("leave it out: the proxy adds the key to requests")
        })?;
        Ok(kept.map_or(value, |kept| SecretBytes::copy_from(&kept)))
    }

    /// Refuses a command with a key in its words, where a shell has put it. Each program on this machine can read the words
    /// with which this one was started.
    pub(super) fn check_words(&self, words: &[OsString]) -> Result<(), Error> {
        let held = |word: &OsString| match self.without_keys(word.as_bytes()) {
            Ok(None) => None,
            Ok(Some(_)) => Some(String::new()),
            Err(api) => Some(format!(" of {api}")),
        };
        match words.iter().find_map(held) {
            Some(of) => Err(usage(format!(
                "the command's words hold the key{of}, which other programs can read"
            ))
            .next(
                "leave it out, as the proxy adds it; or let the command read its variable: sh -c '… $OPENAI_API_KEY'",
            )),
            None => Ok(()),
        }
    }

    /// A variable of this process, as the command may have it.
    pub(super) fn variable(&self, name: &str) -> Option<OsString> {
        let value = std::env::var_os(name)?;
        match self.without_keys(value.as_bytes()) {
            Ok(None) => Some(value),
            Ok(Some(kept)) => Some(OsString::from_vec(kept.to_vec())),
            Err(_) => None,
        }
    }

    /// A text that the command gets, without keys; empty if it holds one in another form.
    pub(super) fn text(&self, text: String) -> String {
        match self.without_keys(text.as_bytes()) {
            Ok(None) => text,
            Ok(Some(kept)) => String::from_utf8_lossy(&kept).into_owned(),
            Err(_) => String::new(),
        }
    }

    /// The variables of this process that hold a key, each with its new value; `None` if the command must not have it.
    pub(super) fn inherited(&self) -> Vec<(OsString, Option<OsString>)> {
        let changed = |(name, value): (OsString, OsString)| match self.without_keys(value.as_bytes()) {
            Ok(None) => None,
            Ok(Some(kept)) => Some((name, Some(OsString::from_vec(kept.to_vec())))),
            Err(api) => {
                let shown = name.to_string_lossy();
                say(&format!(
                    "warning: the command does not get {shown}, which holds the key of {api} in another form"
                ));
                Some((name, None))
            }
        };
        std::env::vars_os().filter_map(changed).collect()
    }

    /// Whether a value is nothing but a placeholder, which anybody may see.
    pub(super) fn is_placeholder(&self, value: &[u8]) -> bool {
        self.0.iter().any(|bound| bound.placeholder.as_bytes() == value)
    }

    /// The changed text, `None` if it holds no key, or the API whose key is in it in another form.
    fn without_keys(&self, text: &[u8]) -> Result<Option<Zeroizing<Vec<u8>>>, &str> {
        self.0.iter().try_fold(None, |made: Option<Zeroizing<Vec<u8>>>, bound| {
            let now = made.as_ref().map_or(text, |made| made.as_slice());
            let kept = bound.keep_out(now).map_err(|_| bound.service.name.as_str())?;
            Ok(kept.or(made))
        })
    }
}
