//! Recognizes the variables that another loader, such as dotenv, has already set from a `.env` file.

use std::collections::BTreeMap;

use symbolon_client::Error;
use symbolon_settings::errors::usage;
use symbolon_values::dotenv::{self, Variable};
use symbolon_values::references::{PREFIX, target};

/// The values that a loader which knows no references gives the variables of a file.
pub(super) struct EarlierLoader {
    /// The values if `${NAME}` prefers the environment, as it does for us.
    environment_first: Expansion,
    /// The values if it prefers the file, as it does under Flask.
    file_first: Expansion,
    /// The values if it prefers only those of the environment that cannot have come from the file.
    intended: Expansion,
}

impl EarlierLoader {
    /// Expands the `text` of a file that has `defined` these variables.
    pub(super) fn new(
        text: &str,
        defined: &BTreeMap<&str, &Variable>,
        environment: &BTreeMap<String, String>,
    ) -> Result<Self, Error> {
        let is_outside =
            |(name, value): &(&String, &String)| !defined.contains_key(name.as_str()) || !value.contains(PREFIX);
        let outside = || {
            environment
                .iter()
                .filter(is_outside)
                .map(|(name, value)| Variable::new(name, value))
                .collect()
        };
        let file_first = Expansion::new(dotenv::parse_with_defaults(text, outside(), Vec::new())?.0, text);
        // After `FOLDER=${STAGE}/shop`, that variable may be the other loader's too.
        let mut preset: Vec<Variable> = outside();
        preset.retain(|variable| !file_first.has(&variable.name, &variable.value));
        let intended = Expansion::new(dotenv::parse_with_defaults(text, outside(), preset)?.0, text);
        Ok(Self {
            environment_first: Expansion::new(dotenv::parse_with_preset(text, outside())?.0, text),
            file_first,
            intended,
        })
    }

    /// Returns whether this variable of the environment is the file's own, with its references unresolved.
    pub(super) fn has_set(&self, name: &str, value: &str) -> bool {
        self.environment_first.has(name, value)
    }

    /// Fails if a reference in the `environment` may have its path from a value in the file that the program does not get.
    /// The user could also have set it on purpose, so neither path is safe to read.
    pub(super) fn check_paths(&self, environment: &BTreeMap<String, String>) -> Result<(), Error> {
        let is_doubtful = |(name, value): &(&String, &String)| {
            value.starts_with(PREFIX) && self.file_first.has(name, value) && !self.intended.has(name, value)
        };
        match environment.iter().find(is_doubtful) {
            Some((name, _)) => Err(usage(format!("the path in {name} does not follow the environment"))
                .because("another loader has probably expanded it with a value from the .env file")
                .next("remove that value from the file, and write a default such as symbolon:${STAGE:-dev}/key")),
            None => Ok(()),
        }
    }
}

struct Expansion {
    variables: BTreeMap<String, Variable>,
    /// For each path with a `#`, the path of the whole secret.
    whole_paths: BTreeMap<String, String>,
}

impl Expansion {
    fn new(variables: Vec<Variable>, text: &str) -> Self {
        let paths = variables.iter().filter_map(|variable| target(variable, text));
        Self {
            whole_paths: paths
                .filter_map(|path| Some((path.to_owned(), path.split_once('#')?.0.to_owned())))
                .collect(),
            variables: variables
                .into_iter()
                .map(|variable| (variable.name.clone(), variable))
                .collect(),
        }
    }

    /// Returns whether `name` has this `value`, even if Node.js has taken the `#` of its references for a comment.
    fn has(&self, name: &str, value: &str) -> bool {
        // In this order, `#key_id` comes before `#key`.
        let without_parts = |text: &str| {
            self.whole_paths
                .iter()
                .rfold(text.to_owned(), |text, (part, whole)| text.replace(part, whole))
        };
        self.variables
            .get(name)
            .is_some_and(|own| *own.value == value || without_parts(&own.value) == value)
    }
}
