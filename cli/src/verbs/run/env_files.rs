//! `--env-file`: what the files of a project add to the command line.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::process::Command;

use symbolon_wire::path::Path;
use zeroize::Zeroizing;

use super::Run;
use super::bindings::{self, Binding, Named};
use super::guard::Guard;
use crate::dotenv::{self, Variable};
use crate::failure::Error;
use crate::output::say;
use crate::references::{Agreed, PREFIX};
use crate::settings::Settings;

/// The files of a run, in their order. A later one overrides an earlier one.
pub(super) struct EnvFiles(Vec<(Named, Agreed)>);

/// What files with references hold beside these.
#[derive(Default)]
pub(super) struct Plain {
    texts: Vec<Zeroizing<String>>,
    /// The variables that are references. The command must have each: it may load the file itself, and take that for its key.
    pub(super) referring: BTreeSet<String>,
}

impl EnvFiles {
    pub(super) fn read(run: &Run, settings: &Settings) -> Result<Self, Error> {
        let mut all: Vec<(Named, Agreed)> = Vec::new();
        for file in &run.given.env_file {
            let mut named = bindings::of_file(file)?;
            // An API on the command line replaces the same one of a file.
            named
                .apis
                .retain(|api| run.proxied.apis.iter().all(|closer| closer.name() != api.name()));
            for (earlier, _) in &mut all {
                earlier.variables.retain(|one| !named.plain.contains(&one.name));
            }
            all.push((named, Agreed::of(file, settings)?));
        }
        Ok(Self(all))
    }

    pub(super) fn have_apis(&self) -> bool {
        self.0.iter().any(|(named, _)| !named.apis.is_empty())
    }

    pub(super) fn have_secrets(&self) -> bool {
        self.have_apis() || self.0.iter().any(|(named, _)| !named.variables.is_empty())
    }

    /// The secrets that the files add, once the user has agreed. References yield to all that the user gives in other ways.
    pub(super) fn agreed(self, run: &Run, of_folders: &BTreeMap<String, Path>) -> Result<(Named, Plain), Error> {
        let is_asked = |one: &Binding| {
            run.given
                .env
                .iter()
                .chain(&run.given.files)
                .any(|asked| asked.name == one.name)
        };
        let (mut all, mut plain) = (Named::default(), Plain::default());
        for (mut named, mut agreed) in self.0 {
            if named.text.is_some() {
                plain
                    .referring
                    .extend(named.variables.iter().map(|one| one.name.clone()));
                named
                    .variables
                    .retain(|one| !is_asked(one) && !of_folders.contains_key(&one.name) && !stays_set(&one.name));
            }
            // Taking the mark out of a file must not be a way around the question.
            if named.text.is_some() || !agreed.lines.is_empty() {
                let apis = named
                    .apis
                    .iter()
                    .map(|api| format!("proxy {}={}", api.name(), api.path));
                agreed.ask(
                    named
                        .variables
                        .iter()
                        .filter(|one| !is_asked(one))
                        .map(Binding::line)
                        .chain(apis),
                )?;
            }
            all.variables.extend(named.variables);
            all.apis.extend(named.apis);
            plain.texts.extend(named.text);
        }
        Ok((all, plain))
    }
}

/// A shell that has loaded the file has its references, also within other values.
fn is_value(value: &OsString) -> bool {
    let is_path = |rest: &str| {
        rest.split_once('/')
            .is_some_and(|(folder, _)| Path::parse(folder).is_ok())
    };
    !value.to_string_lossy().split(PREFIX).skip(1).any(is_path)
}

/// As with the libraries that load such files, `DATABASE_URL=… npm test` does not reach the file's database.
fn stays_set(name: &str) -> bool {
    let is_set = std::env::var_os(name).as_ref().is_some_and(is_value);
    if is_set {
        say(&format!("warning: {name} is set already, and keeps its value"));
    }
    is_set
}

impl Plain {
    /// Adds the variables that the command lacks by now. `${NAME}` in them stands for what the command has.
    pub(super) fn give(&self, command: &mut Command, guard: &Guard, is_apart: bool) {
        if self.texts.is_empty() {
            return;
        }
        let mut has = BTreeMap::from_iter(std::env::vars_os().filter(|(_, value)| is_value(value)));
        for (name, value) in command.get_envs() {
            match value {
                Some(value) => has.insert(name.to_owned(), value.to_owned()),
                None => has.remove(name),
            };
        }
        // Those that the proxy or its guard has removed.
        for name in &self.referring {
            command.env(name, has.entry(name.into()).or_default());
        }
        let set = has
            .iter()
            .map(|(name, value)| Variable::new(&name.to_string_lossy(), &value.to_string_lossy()));
        let whole = Zeroizing::new(Vec::from_iter(self.texts.iter().map(|text| text.as_str())).join("\n"));
        // Each text has parsed before, and values change nothing about that.
        for one in dotenv::parse_beside(&whole, set.collect())
            .into_iter()
            .flat_map(|(variables, _)| variables)
        {
            if is_apart && one.name.starts_with("LD_") {
                say(&format!(
                    "warning: {} of a file would act before anything is hidden, and is left out; set it yourself",
                    one.name
                ));
            } else if !guard.owns(&one.name) {
                command.env(&one.name, guard.text(one.value.to_string()));
            }
        }
    }
}
