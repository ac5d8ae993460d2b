//! Keeps the credentials of `symbolon` itself from the command, or else points the command to the same ones.

use std::ffi::OsString;
use std::process::Command;

use symbolon_cli_common::failure::Error;
use symbolon_cli_common::settings::Settings;

use crate::guard::KeyGuard;
use crate::proxy::ProxiedKey;

/// The changes to the variables with which the command, or a library in it, would log in to the cluster.
#[derive(Default)]
pub(crate) struct LoginVariables(Vec<(&'static str, Option<OsString>)>);

impl LoginVariables {
    /// Chooses the changes. A command that was started with `--identity` must not act as the user's default identity,
    /// which is often an operator's. With `must_hide`, it does not even get the identity of this run.
    pub(crate) fn new(settings: &Settings, must_hide: bool) -> Result<Self, Error> {
        let mut variables = settings.variables_for_child()?;
        if must_hide && (settings.identity_text.is_some() || settings.variables.hold_identity()) {
            // An empty file is what the sandbox makes of an identity file too.
            variables.push(("SYMBOLON_IDENTITY", Some("/dev/null".into())));
        }
        Ok(Self(variables))
    }

    /// Applies the changes. Also removes the variables that hold or fetch OIDC tokens, with which the command could log
    /// in as this job.
    pub(crate) fn apply_to(self, command: &mut Command) {
        for (name, value) in self.0 {
            match value {
                Some(value) => command.env(name, value),
                None => command.env_remove(name),
            };
        }
        for (name, _) in std::env::vars_os() {
            if name.to_str().is_some_and(symbolon_client::tokens::is_variable) {
                command.env_remove(name);
            }
        }
    }
}

/// Removes from the command's environment the variables that locate Symbolon's own credentials, hold an API key, or
/// point API clients to the user's other keys.
pub(crate) fn remove_other_credentials(command: &mut Command, keys: &[ProxiedKey], guard: &KeyGuard) {
    for (name, value) in guard.environment_overrides() {
        match value {
            Some(value) => command.env(name, value),
            None => command.env_remove(name),
        };
    }
    let added_names: Vec<OsString> = command.get_envs().map(|(name, _)| name.to_owned()).collect();
    let names = std::env::vars_os().map(|(name, _)| name).chain(added_names);
    let symbolon_variables = names.filter(|name| name.as_encoded_bytes().starts_with(b"SYMBOLON_"));
    let credential_variables = keys.iter().flat_map(|key| &key.bound.service.variables_to_unset);
    for name in symbolon_variables.chain(credential_variables.map(OsString::from)) {
        command.env_remove(name);
    }
}
