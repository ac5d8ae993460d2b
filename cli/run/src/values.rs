//! Reads the secrets that the command gets in its variables and files.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;
use std::path::PathBuf;
use std::process::Command;

use symbolon_cli_common::failure::{Error, local, usage};
use symbolon_cli_common::limits::{RUN_VALUES_MAX, VARIABLE_BYTES_MAX};
use symbolon_cli_common::output::say;
use symbolon_cli_common::progress::while_waiting;
use symbolon_cli_common::session::list_folder_hint;
use symbolon_client::Client;
use symbolon_crypto::secret::SecretBytes;
use symbolon_wire::Code;
use symbolon_wire::path::Path;

use crate::bindings::{self, Binding};
use crate::files::TempFiles;
use crate::guard::KeyGuard;
use crate::plan::{Plan, list_folder_secrets};

/// A secret that the command gets through one variable.
pub(crate) struct Value {
    pub(crate) name: String,
    pub(crate) path: Path,
    pub(crate) bytes: SecretBytes,
    /// The file with the value, if the variable names that instead of holding the value.
    pub(crate) file: Option<PathBuf>,
}

impl Value {
    pub(crate) fn apply_to(self, command: &mut Command) {
        match self.file {
            Some(file) => command.env(self.name, file),
            None => command.env(self.name, OsString::from_vec(self.bytes.expose().to_vec())),
        };
    }
}

/// Reads the values for the command's variables.
pub(crate) async fn read_variables(plan: &Plan<'_>, guard: &KeyGuard) -> Result<Vec<Value>, Error> {
    let (mut variables, folder_names) = choose_variables(plan).await?;
    // The command gets placeholders in these variables.
    variables.retain(|name, _| !guard.controls_variable(name));
    let references = &plan.plain_variables.reference_names;
    let is_from_folder = |name: &str| folder_names.contains(name) && !references.contains(name);
    let is_explicit =
        |name: &str| references.contains(name) || plan.run.given.env.iter().any(|binding| binding.name == name);
    let warn = |name: &str, error: Error| say(&format!("warning: the command does not get {name}: {}", error.message));

    let (client, purpose) = (&plan.client, plan.value_purpose());
    let mut values = Vec::new();
    // Read each secret once, because another version may have other credentials.
    let mut split_secrets: BTreeMap<Path, SecretBytes> = BTreeMap::new();
    for Binding { name, path, part } in variables.into_values() {
        let value = match (part, split_secrets.remove(&path)) {
            (Some(part), whole) => {
                let whole = match whole {
                    Some(whole) => whole,
                    None => read_secret(client, &path, &purpose).await?,
                };
                let value = symbolon_values::parts::extract_part(&path, whole.expose(), &part)?;
                split_secrets.insert(path.clone(), whole);
                value
            }
            (None, _) => match read_secret(client, &path, &purpose).await {
                // Its latest version is hidden or has expired.
                Err(error) if error.code == Code::NotFound && is_from_folder(&name) => {
                    warn(&name, error);
                    continue;
                }
                value => value?,
            },
        };
        let bytes = match guard.replace_keys_in_secret(path.as_str(), value) {
            // The folder's other secrets are still useful.
            Err(error) if !is_explicit(&name) => {
                warn(&name, error);
                continue;
            }
            value => value?,
        };
        check_fits_variable(&name, &path, bytes.expose())?;
        values.push(Value {
            name,
            path,
            bytes,
            file: None,
        });
    }
    Ok(values)
}

/// Returns the secret for each variable, and the names of those that come from a folder. The command line overrides
/// files, which override folders.
async fn choose_variables(plan: &Plan<'_>) -> Result<(BTreeMap<String, Binding>, BTreeSet<String>), Error> {
    let given = &plan.run.given;
    let from_folders = list_folder_secrets(plan.run, &plan.client).await?.into_iter();
    let to_binding = |(name, path): (String, Path)| (name.clone(), Binding { name, path, part: None });
    let mut variables: BTreeMap<_, _> = from_folders
        .filter(bindings::may_set_from_folder)
        .map(to_binding)
        .collect();
    let mut folder_names: BTreeSet<String> = variables.keys().cloned().collect();
    for binding in plan.file_bindings.variables.iter().chain(&given.env) {
        folder_names.remove(&binding.name);
        variables.insert(binding.name.clone(), binding.clone());
    }
    if variables.len() + given.files.len() > RUN_VALUES_MAX {
        return Err(usage(format!("at most {RUN_VALUES_MAX} values are allowed")));
    }
    Ok((variables, folder_names))
}

/// Reads the values of `--file`, and writes their files.
pub(crate) async fn write_files(plan: &Plan<'_>, guard: &KeyGuard, files: &mut TempFiles) -> Result<Vec<Value>, Error> {
    let mut values = Vec::new();
    for binding @ Binding { name, path, .. } in &plan.run.given.files {
        let bytes =
            guard.replace_keys_in_secret(path.as_str(), binding.read(&plan.client, &plan.value_purpose()).await?)?;
        values.push(Value {
            name: name.clone(),
            path: path.clone(),
            file: Some(files.write_secret(name, path, bytes.expose())?),
            bytes,
        });
    }
    Ok(values)
}

pub(crate) async fn read_secret(client: &Client, path: &Path, purpose: &str) -> Result<SecretBytes, Error> {
    let result = while_waiting("reading", client.get(path.as_str(), None, purpose)).await;
    let secret = result.map_err(|error| match error.code {
        Code::NotFound => error.next(list_folder_hint(path)),
        _ => error,
    })?;
    Ok(secret.value)
}

/// Rejects a value that an environment variable cannot hold, with a clearer error than the operating system's.
fn check_fits_variable(name: &str, path: &Path, value: &[u8]) -> Result<(), Error> {
    let hint = format!("--file {name}={path}   (the variable names a file with the value)");
    if value.contains(&0) {
        return Err(local(format!("{path} contains a NUL byte, which a variable cannot hold")).next(hint));
    }
    // The equals sign and the final zero byte count, too.
    let max_bytes = VARIABLE_BYTES_MAX.saturating_sub(name.len() + 2);
    if value.len() > max_bytes {
        let message = format!(
            "{path} is {} bytes long, but the variable {name} can hold at most {max_bytes}",
            value.len()
        );
        return Err(local(message).next(hint));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_that_no_variable_can_hold_is_refused_with_its_path() {
        let path = Path::parse("prod/large").unwrap();
        let max_bytes = 128 * 1024 - "KEY".len() - 2;
        check_fits_variable("KEY", &path, &vec![b'x'; max_bytes]).unwrap();
        let error = check_fits_variable("KEY", &path, &vec![b'x'; max_bytes + 1]).unwrap_err();
        assert!(
            error.message.contains("prod/large") && error.message.contains("131067"),
            "{error}"
        );
        assert!(check_fits_variable("KEY", &path, b"a\0b").is_err());
    }

    #[test]
    fn the_largest_variable_is_one_that_the_system_takes() {
        let starts = |bytes: usize| {
            let value = OsString::from_vec(vec![b'x'; bytes]);
            std::process::Command::new("true").env("KEY", value).status().is_ok()
        };
        let max_bytes = VARIABLE_BYTES_MAX - "KEY".len() - 2;
        assert!(starts(max_bytes) && !starts(max_bytes + 1));
    }
}
