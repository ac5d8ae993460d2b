//! Handles `.env` files whose values are references to secrets: `STRIPE_KEY=symbolon:prod/shop/stripe_key`. Anyone who
//! can edit the project could add a reference, and code that leaks its value. So a reference is resolved only after the
//! user has confirmed it.

use std::io::{self, IsTerminal};
use std::path::{Component, Path, PathBuf};

use symbolon_crypto::enc::sha256;
pub use symbolon_values::references::{PREFIX, PROXY, PathExpander, Surroundings, target};

use crate::confirmation::read_answer;
use crate::consent::Consents;
use crate::failure::{Error, file, usage};
use crate::output::{printable, say};
use crate::settings::{AGREED_REFERENCES, Settings};

/// The comment line that marks a `.env` file in which only `symbolon:PATH` values refer to secrets. In a file with
/// neither this line nor such a value, every value is read as the path of a secret.
pub const MARK: &str = "# symbolon: keys are references";

/// Returns whether a `.env` file uses `symbolon:PATH` references to secrets: it contains one, or the comment line
/// [`MARK`]. A reference alone is enough, because tools and people remove comments.
pub fn has_references(text: &str) -> bool {
    let parsed = || crate::dotenv::parse_with_preset(text, Vec::new());
    is_marked(text)
        || parsed().is_ok_and(|(variables, _)| variables.iter().any(|variable| target(variable, text).is_some()))
}

/// Returns whether a `.env` file contains the comment line [`MARK`], which declares that only `symbolon:PATH` values
/// refer to secrets.
pub fn is_marked(text: &str) -> bool {
    text.lines().any(|line| line.trim() == MARK)
}

/// The secrets that the user has allowed one `.env` file to read, as `NAME=PATH` lines. They are stored next to the
/// user's configuration.
pub struct ConfirmedReferences {
    env_file: PathBuf,
    /// The stored record of what the user has allowed this `.env` file to do.
    pub consents: Consents,
}

impl ConfirmedReferences {
    /// Loads the list of references to secrets that the user has confirmed for the `.env` file at `path`.
    pub fn load(path: &Path, settings: &Settings) -> Result<Self, Error> {
        // Symbolic links are not resolved, because one could lead to the file of another project.
        let mut absolute = PathBuf::new();
        for part in std::path::absolute(path)
            .map_err(|error| file(path, &error))?
            .components()
        {
            match part {
                Component::ParentDir => drop(absolute.pop()),
                part => absolute.push(part),
            }
        }
        let consents_file = settings
            .user_file
            .with_file_name(AGREED_REFERENCES)
            .join(hex::encode(sha256(absolute.as_os_str().as_encoded_bytes())));
        Ok(Self {
            env_file: path.to_owned(),
            consents: Consents::load(consents_file, settings)?,
        })
    }

    /// Records that this `.env` file holds literal values. If somebody later turns it into a file of secret paths,
    /// `run` asks for confirmation of those paths.
    pub fn record_literal_values(&mut self) -> Result<(), Error> {
        match self.consents.is_empty() {
            true => self.consents.add(vec!["values".to_owned()]),
            false => Ok(()),
        }
    }

    /// Asks the user whether the `.env` file may read the secrets in these `NAME=PATH` lines. Skips lines that are
    /// already confirmed for the selected cluster. Fails if the user declines, or if there is no terminal.
    pub fn confirm(&mut self, lines: impl IntoIterator<Item = String>) -> Result<(), Error> {
        let unconfirmed: Vec<String> = lines.into_iter().filter(|line| !self.consents.covers(line)).collect();
        let Some(first) = unconfirmed.first() else {
            return Ok(());
        };
        let file_name = printable(&self.env_file.to_string_lossy());
        if io::stdin().is_terminal() && io::stderr().is_terminal() {
            say(&format!(
                "{file_name} has references that are new for this cluster:\n  {}",
                unconfirmed
                    .iter()
                    .map(|line| printable(line))
                    .collect::<Vec<_>>()
                    .join("\n  ")
            ));
            if matches!(
                read_answer("May this project have these secrets? [y/N]")?.as_str(),
                "y" | "yes"
            ) {
                return self.consents.add(unconfirmed);
            }
        }
        let option = if first.starts_with("proxy ") { "--" } else { "--env " };
        let error = usage(format!(
            "{file_name} has references that you have not agreed to for this cluster; no secret was read"
        ));
        Err(unconfirmed.iter().fold(error, Error::because).next(format!(
            "agree once on a terminal, or use symbolon run {option}{first}, or --env-from FOLDER"
        )))
    }
}
