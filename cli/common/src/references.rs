//! Handles `.env` files whose keys are references to secrets: `STRIPE_KEY=symbolon:prod/shop/stripe_key`. Anyone who
//! can edit the project could add a reference, and code that leaks its value. So a reference is resolved only after the
//! user has confirmed it.

use std::io::{self, IsTerminal};
use std::path::{Component, Path, PathBuf};

use symbolon_crypto::enc::sha256;

use crate::confirmation::answer;
use crate::consent::Consents;
use crate::dotenv::Variable;
use crate::failure::{Error, file, usage};
use crate::output::{printable, say};
use crate::settings::{AGREED_REFERENCES, Settings};

/// The comment line that marks a `.env` file with references. In a file with neither this line nor a reference, each
/// value is a path.
pub const MARK: &str = "# symbolon: keys are references";
/// The start of a value that refers to a secret.
pub const PREFIX: &str = "symbolon:";

/// The prefix of a reference whose key only the proxy gets: `OPENAI_API_KEY=symbolon:proxy:openai=prod/shop/key`.
pub const PROXY: &str = "proxy:";

/// Returns whether this is a file with references. Tools and people drop comments, so a reference counts like the mark.
pub fn has_references(text: &str) -> bool {
    let parsed = || crate::dotenv::parse_with_preset(text, Vec::new());
    is_marked(text)
        || parsed().is_ok_and(|(variables, _)| variables.iter().any(|variable| target(variable, text).is_some()))
}

/// Returns whether the text contains the line [`MARK`].
pub fn is_marked(text: &str) -> bool {
    text.lines().any(|line| line.trim() == MARK)
}

/// Returns the secret path that a variable in this text refers to. A value that starts with `symbolon://` is a cluster
/// address, not a reference.
pub fn target<'a>(variable: &'a Variable, text: &str) -> Option<&'a str> {
    let is_literal = variable.written(text).1.starts_with(PREFIX);
    variable
        .value
        .strip_prefix(PREFIX)
        .filter(|path| is_literal && !path.starts_with("//"))
}

/// The `NAME=PATH` lines that the user has confirmed for one file. They are stored next to the configuration.
pub struct ConfirmedReferences {
    env_file: PathBuf,
    /// The stored consents.
    pub consents: Consents,
}

impl ConfirmedReferences {
    /// Loads the consents for the `.env` file at this path.
    pub fn of(path: &Path, settings: &Settings) -> Result<Self, Error> {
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

    /// Notes that this file holds values. If somebody turns it into a file of paths, `run` then asks about those.
    pub fn note_values(&mut self) -> Result<(), Error> {
        match self.consents.is_empty() {
            true => self.consents.add(vec!["values".to_owned()]),
            false => Ok(()),
        }
    }

    /// Succeeds if the user has already confirmed all of these lines for the selected cluster, or confirms them now.
    pub fn ask(&mut self, lines: impl IntoIterator<Item = String>) -> Result<(), Error> {
        let new: Vec<String> = lines.into_iter().filter(|line| !self.consents.covers(line)).collect();
        let Some(first) = new.first() else { return Ok(()) };
        let file_name = printable(&self.env_file.to_string_lossy());
        if io::stdin().is_terminal() && io::stderr().is_terminal() {
            say(&format!(
                "{file_name} has references that are new for this cluster:\n  {}",
                new.iter().map(|line| printable(line)).collect::<Vec<_>>().join("\n  ")
            ));
            if matches!(
                answer("May this project have these secrets? [y/N]")?.as_str(),
                "y" | "yes"
            ) {
                return self.consents.add(new);
            }
        }
        let option = if first.starts_with("proxy ") { "--" } else { "--env " };
        let error = usage(format!(
            "{file_name} has references that you have not agreed to for this cluster; no secret was read"
        ));
        Err(new.iter().fold(error, Error::because).next(format!(
            "agree once on a terminal, or give symbolon run {option}{first}, or --env-from FOLDER"
        )))
    }
}
