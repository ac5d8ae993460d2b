//! Works out the variables that a `.env` file or the environment sets, if some of them refer to secrets.

use std::collections::BTreeMap;
use std::path::Path;

use symbolon_client::Error;
use symbolon_settings::errors::usage;
use symbolon_values::dotenv::{self, Variable};
use symbolon_values::references::{PROXY, path_in, target};
use zeroize::Zeroizing;

use crate::Secret;
use crate::secret::Reference;

/// The variables to set, before their secrets are read.
pub(super) struct Assignments {
    /// The text of the `.env` file, which is empty if only the environment's references are resolved.
    text: Zeroizing<String>,
    /// The variables of the environment that keep their values.
    kept: BTreeMap<String, String>,
    /// The path for each variable that refers to a secret.
    references: BTreeMap<String, String>,
}

impl Assignments {
    /// Finds the references among the variables of the `environment`.
    pub(super) fn of_environment(environment: &BTreeMap<String, String>) -> Result<Self, Error> {
        let references = environment
            .iter()
            .filter_map(|(name, value)| Some((name, path_in(value)?)));
        Ok(Self {
            text: Zeroizing::default(),
            kept: BTreeMap::new(),
            references: references
                .map(|(name, path)| check_reference(name, path))
                .collect::<Result<_, _>>()?,
        })
    }

    /// Reads a `.env` file. Without `overrides`, the `environment` takes precedence, unless it only has a reference.
    pub(super) fn of_file(
        path: &Path,
        mut environment: BTreeMap<String, String>,
        overrides: bool,
    ) -> Result<Self, Error> {
        let text = dotenv::read(path)?;
        let name_file = |error: Error| {
            usage(format!("{}: {}", path.display(), error.message)).next("write NAME=value or NAME=symbolon:PATH")
        };
        let (defined, proxy_lines) = dotenv::parse_with_preset(&text, Vec::new()).map_err(name_file)?;
        if let Some((line, _)) = proxy_lines.first() {
            return Err(needs_proxy(&format!("line {line} of {}", path.display())));
        }
        // The last definition of a name counts.
        let defined: BTreeMap<&str, &Variable> = defined.iter().map(|variable| (&*variable.name, variable)).collect();
        environment
            .retain(|name, value| !defined.contains_key(name.as_str()) || !overrides && path_in(value).is_none());
        let references = defined
            .iter()
            .filter(|(name, _)| !environment.contains_key(**name))
            .filter_map(|(name, variable)| Some(check_reference(name, target(variable, &text)?)))
            .collect::<Result<_, _>>()?;
        Ok(Self {
            text,
            kept: environment,
            references,
        })
    }

    /// Returns the paths of the secrets to read.
    pub(super) fn paths(&self) -> Vec<String> {
        self.references.values().cloned().collect()
    }

    /// Returns the variables to set, given the secrets at [`Self::paths`].
    pub(super) fn fill(self, secrets: &[Secret]) -> Result<BTreeMap<String, Zeroizing<String>>, Error> {
        let mut values = BTreeMap::new();
        for (name, secret) in self.references.into_keys().zip(secrets) {
            values.insert(name, Zeroizing::new(secret.expose()?.to_owned()));
        }
        // `${NAME}` stands for the secret's value, so the file is parsed again.
        let kept = self.kept.iter().map(|(name, value)| Variable::new(name, value));
        let preset = kept.chain(values.iter().map(|(name, value)| Variable::new(name, value)));
        let (literals, _) = dotenv::parse_with_preset(&self.text, preset.collect())?;
        values.extend(literals.into_iter().map(|variable| (variable.name, variable.value)));
        Ok(values)
    }
}

/// Returns a variable's name and path. The error does not quote an invalid path, which may be a value.
fn check_reference(name: &str, path: &str) -> Result<(String, String), Error> {
    if path.starts_with(PROXY) {
        return Err(needs_proxy(name));
    }
    let invalid =
        |_| usage(format!("{name} does not refer to a valid path")).next("write it like symbolon:prod/shop/api_key");
    Reference::parse(path).map_err(invalid)?;
    Ok((name.to_owned(), path.to_owned()))
}

fn needs_proxy(subject: &str) -> Error {
    usage(format!("{subject} names a key that only the credential proxy may read"))
        .next("start the program with symbolon run --env-file FILE -- COMMAND")
}
