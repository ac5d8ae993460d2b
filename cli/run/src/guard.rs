//! Keeps proxied keys out of everything else that the command gets: variables, files and arguments.
//!
//! A `.env` file that was imported as a whole may hold such a key beside other values, and the shell that starts the
//! command may have it in its environment. The key is replaced with its placeholder there.

use std::ffi::OsString;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::sync::Arc;

use symbolon_cli_common::failure::{Error, local, usage};
use symbolon_cli_common::output::say;
use symbolon_crypto::secret::SecretBytes;
use symbolon_proxy::bound_service::BoundService;
use zeroize::Zeroizing;

use super::proxy::ProxiedKey;

/// A filter that keeps real API keys from the command that `symbolon run` starts. It replaces the key of each proxied
/// API with its placeholder.
pub(super) struct KeyGuard(Vec<Arc<BoundService>>);

impl KeyGuard {
    pub(super) fn new(keys: &[ProxiedKey]) -> Self {
        Self(keys.iter().map(|key| Arc::clone(&key.bound)).collect())
    }

    /// Returns whether the credential proxy sets or unsets this environment variable. It does so for the variables in
    /// which clients of a proxied API look for credentials.
    pub(super) fn controls_variable(&self, variable: &str) -> bool {
        let services = self.0.iter().map(|bound| &bound.service);
        let mut names = services.flat_map(|service| service.key_variables.iter().chain(&service.variables_to_unset));
        names.any(|name| name == variable)
    }

    /// Replaces the proxied API keys in a secret's value with their placeholders. Fails if the value contains such a
    /// key in encoded form. `label` names the value in the error.
    pub(super) fn replace_keys_in_secret(&self, label: &str, value: SecretBytes) -> Result<SecretBytes, Error> {
        let replaced = self.replace_keys(value.expose()).map_err(|api| {
            local(format!(
                "{label} holds the key of {api} in another form, which the command must not get"
            ))
            .next("omit it: the proxy adds the key to requests")
        })?;
        Ok(replaced.map_or(value, |replaced| SecretBytes::copy_from(&replaced)))
    }

    /// Rejects a command that has a real API key in its arguments, because a shell has expanded a variable there. Every
    /// program on this machine can read the arguments of this process.
    pub(super) fn check_arguments(&self, args: &[OsString]) -> Result<(), Error> {
        let find_key = |arg: &OsString| match self.replace_keys(arg.as_bytes()) {
            Ok(None) => None,
            Ok(Some(_)) => Some(String::new()),
            Err(api) => Some(format!(" of {api}")),
        };
        match args.iter().find_map(find_key) {
            Some(api_suffix) => Err(usage(format!(
                "the command's arguments contain the key{api_suffix}, which other programs can read"
            ))
            .next(
                "omit it, since the proxy adds it, or have the command read its variable: sh -c '… $OPENAI_API_KEY'",
            )),
            None => Ok(()),
        }
    }

    /// Returns an environment variable of this process, with placeholders in place of proxied API keys. Returns `None`
    /// if it is unset, or contains such a key in encoded form.
    pub(super) fn sanitized_variable(&self, name: &str) -> Option<OsString> {
        let value = std::env::var_os(name)?;
        match self.replace_keys(value.as_bytes()) {
            Ok(None) => Some(value),
            Ok(Some(replaced)) => Some(OsString::from_vec(replaced.to_vec())),
            Err(_) => None,
        }
    }

    /// Returns the text with placeholders in place of proxied API keys. Returns an empty string if the text contains
    /// such a key in encoded form.
    pub(super) fn text(&self, sanitize_text: String) -> String {
        match self.replace_keys(sanitize_text.as_bytes()) {
            Ok(None) => sanitize_text,
            Ok(Some(replaced)) => String::from_utf8_lossy(&replaced).into_owned(),
            Err(_) => String::new(),
        }
    }

    /// Returns the environment variables of this process that contain a real API key. Each comes with a new value in
    /// which the placeholder replaces the key. The new value is `None` if the variable holds the key in another form,
    /// and must be withheld from the command.
    pub(super) fn environment_overrides(&self) -> Vec<(OsString, Option<OsString>)> {
        let replacement = |(name, value): (OsString, OsString)| match self.replace_keys(value.as_bytes()) {
            Ok(None) => None,
            Ok(Some(replaced)) => Some((name, Some(OsString::from_vec(replaced.to_vec())))),
            Err(api) => {
                let display_name = name.to_string_lossy();
                say(&format!(
                    "warning: the command does not get {display_name}, which holds the key of {api} in another form"
                ));
                Some((name, None))
            }
        };
        std::env::vars_os().filter_map(replacement).collect()
    }

    /// Returns whether a value is exactly a placeholder, which is not secret.
    pub(super) fn is_placeholder(&self, value: &[u8]) -> bool {
        self.0.iter().any(|bound| bound.placeholder.as_bytes() == value)
    }

    /// Returns `text` with placeholders in place of proxied API keys, or `None` if it contains no such key. If a key
    /// appears in encoded form, returns the name of its API as the error.
    fn replace_keys(&self, text: &[u8]) -> Result<Option<Zeroizing<Vec<u8>>>, &str> {
        self.0
            .iter()
            .try_fold(None, |previous: Option<Zeroizing<Vec<u8>>>, bound| {
                let current = previous.as_ref().map_or(text, |previous| previous.as_slice());
                let replaced = bound
                    .replace_key_with_placeholder(current)
                    .map_err(|_| bound.service.name.as_str())?;
                Ok(replaced.or(previous))
            })
    }
}
