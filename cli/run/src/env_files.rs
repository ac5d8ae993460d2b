//! `--env-file`: loads the secrets, proxied APIs and plain variables that a project's files add to the command line.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::path::{Path as FilePath, PathBuf};
use std::process::Command;

use symbolon_cli_common::dotenv::{self, Variable};
use symbolon_cli_common::failure::Error;
use symbolon_cli_common::output::say;
use symbolon_cli_common::references::{ConfirmedReferences, PREFIX, Surroundings, has_references};
use symbolon_cli_common::settings::Settings;
use symbolon_wire::path::Path;
use zeroize::Zeroizing;

use super::Run;
use super::bindings::{self, Binding, EnvFileBindings};
use super::guard::KeyGuard;

/// The `--env-file` files of a run, in order. A later file overrides an earlier one.
pub(super) struct EnvFiles(Vec<(EnvFileBindings, ConfirmedReferences)>);

/// The variables with literal values, from the `.env` files that also have `symbolon:` references to secrets.
#[derive(Default)]
pub(super) struct PlainVariables {
    texts: Vec<Zeroizing<String>>,
    /// The names of the variables whose values are `symbolon:` references to secrets. Each must be set for the command,
    /// which might otherwise load the `.env` file itself and mistake the reference for the secret.
    pub(super) reference_names: BTreeSet<String>,
}

impl EnvFiles {
    pub(super) fn read(run: &Run, settings: &Settings) -> Result<Self, Error> {
        let mut loaded: Vec<(EnvFileBindings, ConfirmedReferences)> = Vec::new();
        let files = &run.given.env_file;
        let texts = files
            .iter()
            .map(|file| dotenv::read(file))
            .collect::<Result<Vec<_>, _>>()?;
        // If one file has references, the project's other files need no marker line.
        let any_has_references = texts.iter().any(|text| has_references(text));
        let has_values = |file: &FilePath, text: &str| {
            has_references(text)
                || any_has_references && has_dotenv_name(file) && bindings::from_text(text, file).is_err()
        };
        let to_values = |(file, text): (&PathBuf, &Zeroizing<String>)| has_values(file, text).then(|| text.clone());
        let with_values: Vec<_> = files.iter().zip(&texts).map(to_values).collect();
        for (position, (file, text)) in files.iter().zip(&texts).enumerate() {
            let mut file_bindings = match has_values(file, text) {
                true => bindings::from_dotenv_text(text, file, &surroundings(&with_values, position))?,
                false => bindings::from_text(text, file)?,
            };
            if files.len() == 1 {
                warn_about_local_file(file, &file_bindings);
            }
            // An API on the command line replaces the same one of a file.
            file_bindings
                .apis
                .retain(|api| run.proxied.apis.iter().all(|explicit| explicit.name() != api.name()));
            for (earlier, _) in &mut loaded {
                let is_proxied = |name: &String| file_bindings.proxied.iter().any(|variable| variable.name == *name);
                earlier.variables.retain(|variable| {
                    !file_bindings.literal_names.contains(&variable.name) && !is_proxied(&variable.name)
                });
            }
            loaded.push((file_bindings, ConfirmedReferences::load(file, settings)?));
        }
        if loaded.iter().any(|(_, confirmed)| !confirmed.consents.is_empty()) {
            let mut with_values = loaded
                .iter_mut()
                .filter(|(file_bindings, _)| file_bindings.text.is_some());
            with_values.try_for_each(|(_, confirmed)| confirmed.record_literal_values())?;
        }
        Ok(Self(loaded))
    }

    pub(super) fn have_apis(&self) -> bool {
        self.0.iter().any(|(bindings, _)| !bindings.apis.is_empty())
    }

    pub(super) fn have_secrets(&self) -> bool {
        self.have_apis() || self.0.iter().any(|(bindings, _)| !bindings.variables.is_empty())
    }

    /// Returns the secrets and literal variables that the files add, after the user has confirmed the files'
    /// `symbolon:` references to secrets. Anything that the user sets in another way takes precedence over a reference.
    pub(super) fn confirm(
        self,
        run: &Run,
        folder_secrets: &BTreeMap<String, Path>,
    ) -> Result<(EnvFileBindings, PlainVariables), Error> {
        let is_explicit = |variable: &Binding| {
            run.given
                .env
                .iter()
                .chain(&run.given.files)
                .any(|explicit| explicit.name == variable.name)
        };
        let mut merged = EnvFileBindings::default();
        let mut plain = PlainVariables::default();
        for (mut file_bindings, mut confirmed) in self.0 {
            if file_bindings.text.is_some() {
                plain.reference_names.extend(
                    file_bindings
                        .variables
                        .iter()
                        .chain(&file_bindings.proxied)
                        .map(|variable| variable.name.clone()),
                );
                file_bindings.variables.retain(|variable| {
                    !is_explicit(variable)
                        && !folder_secrets.contains_key(&variable.name)
                        && !keeps_inherited_value(&variable.name)
                });
            }
            // Removing the marker line from a file must not bypass the confirmation.
            if file_bindings.text.is_some() || !confirmed.consents.is_empty() {
                let apis = file_bindings
                    .apis
                    .iter()
                    .map(|api| format!("proxy {}={}", api.name(), api.path));
                confirmed.confirm(
                    file_bindings
                        .variables
                        .iter()
                        .filter(|variable| !is_explicit(variable))
                        .map(Binding::to_argument)
                        .chain(apis),
                )?;
            }
            merged.variables.extend(file_bindings.variables);
            merged.apis.extend(file_bindings.apis);
            plain.texts.extend(file_bindings.text);
        }
        Ok((merged, plain))
    }
}

/// Returns what the environment and the other files give the file at `position`. `texts` has those with values.
fn surroundings(texts: &[Option<Zeroizing<String>>], position: usize) -> Surroundings {
    let inherited = || {
        let variables = std::env::vars_os().filter(|(_, value)| has_no_reference(value));
        variables
            .map(|(name, value)| Variable::new(&name.to_string_lossy(), &value.to_string_lossy()))
            .collect::<Vec<_>>()
    };
    let variables_of = |texts: &[Option<Zeroizing<String>>]| {
        let files = PlainVariables {
            texts: texts.iter().flatten().cloned().collect(),
            ..PlainVariables::default()
        };
        files.variables(inherited)
    };
    let later = variables_of(texts.get(position + 1..).unwrap_or_default());
    let mut overrides = variables_of(texts);
    overrides.retain(|variable| later.iter().any(|other| other.name == variable.name));
    overrides.extend(inherited());
    Surroundings {
        defaults: variables_of(texts.get(..position).unwrap_or_default()),
        overrides,
    }
}

/// Returns whether the file has a name that dotenv loaders expect: `.env`, `.env.local` and so on.
fn has_dotenv_name(file: &FilePath) -> bool {
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    name == ".env" || name.starts_with(".env.")
}

/// Warns if `.env.local` sets variables of `.env` to other values. Those overrides no longer take effect:
/// `symbolon run` has already set the variables when the program's own `.env` loader runs.
fn warn_about_local_file(file: &FilePath, file_bindings: &EnvFileBindings) {
    let local = file.with_added_extension("local");
    let (Some(text), true) = (&file_bindings.text, local.is_file()) else {
        return;
    };
    let parse_variables =
        |text: &str| dotenv::parse_with_preset(text, Vec::new()).map(|(parse_variables, _)| parse_variables);
    let (Ok(base_variables), Ok(local_variables)) = (
        parse_variables(text),
        symbolon_values::dotenv::read(&local).and_then(|text| parse_variables(&text)),
    ) else {
        return;
    };
    let differs = |local: &&Variable| {
        base_variables
            .iter()
            .any(|variable| variable.name == local.name && variable.value != local.value)
    };
    let names: Vec<&str> = local_variables
        .iter()
        .filter(differs)
        .map(|variable| variable.name.as_str())
        .collect();
    if !names.is_empty() {
        say(&format!(
            "warning: {0} no longer overrides {1}; if it should, add --env-file {0}",
            local.display(),
            names.join(", ")
        ));
    }
}

/// Returns whether an inherited environment value contains no `symbolon:` reference to a secret. If the shell has
/// sourced the `.env` file, its variables contain such references, even inside other values.
fn has_no_reference(value: &OsString) -> bool {
    let is_path = |rest: &str| {
        rest.split_once('/')
            .is_some_and(|(folder, _)| Path::parse(folder).is_ok())
    };
    !value.to_string_lossy().split(PREFIX).skip(1).any(is_path)
}

/// Returns whether the environment variable `name` is already set, and warns if so. As with dotenv libraries, the
/// environment overrides a `.env` file, so `DATABASE_URL=… npm test` does not reach the file's database.
fn keeps_inherited_value(name: &str) -> bool {
    let is_set = std::env::var_os(name).as_ref().is_some_and(has_no_reference);
    if is_set {
        say(&format!("warning: {name} is already set and keeps its value"));
    }
    is_set
}

impl PlainVariables {
    /// Returns the variables with plain values from all `.env` files. Variables that are already set, which `preset`
    /// lists, are left out.
    ///
    /// As with Next.js and Vite, `${NAME}` expands to the value in the last file that has `NAME`. So `DB_HOST` in
    /// `.env.local` also applies to a URL in `.env`.
    fn variables(&self, preset: impl Fn() -> Vec<Variable>) -> Vec<Variable> {
        // Each text was parsed successfully before, and the values do not affect that.
        let parse = |text: &str, preset| {
            dotenv::parse_with_preset(text, preset)
                .map(|(variables, _)| variables)
                .unwrap_or_default()
        };
        // The variables whose values matter to an earlier file: it defines them too, or uses them.
        let mut defined = BTreeSet::new();
        let mut needed_early = BTreeSet::new();
        for (position, text) in self.texts.iter().enumerate() {
            let is_used_earlier = |name: &str| {
                let uses = [format!("${{{name}}}"), format!("${{{name}:")];
                let mut earlier = self.texts.iter().take(position);
                earlier.any(|text| uses.iter().any(|reference| text.contains(reference)))
            };
            for name in parse(text, Vec::new())
                .into_iter()
                .map(|variable| variable.name)
                .collect::<BTreeSet<_>>()
            {
                if !defined.insert(name.clone()) || is_used_earlier(&name) {
                    needed_early.insert(name);
                }
            }
        }

        let combined = Zeroizing::new(
            self.texts
                .iter()
                .map(|text| text.as_str())
                .collect::<Vec<_>>()
                .join("\n"),
        );
        let mut overridden = parse(&combined, preset());
        overridden.retain(|variable| needed_early.contains(&variable.name));
        let copies = overridden
            .iter()
            .map(|variable| Variable::new(&variable.name, &variable.value));
        let others = parse(&combined, preset().into_iter().chain(copies).collect());
        overridden.extend(others);
        overridden
    }

    /// Adds the plain (not secret) variables of the `.env` files to the environment of `command`, unless they are
    /// already set there. `${NAME}` in a value expands to the command's value of `NAME`.
    pub(super) fn apply_to(&self, command: &mut Command, guard: &KeyGuard, is_isolated: bool) {
        if self.texts.is_empty() {
            return;
        }
        let mut environment = BTreeMap::from_iter(std::env::vars_os().filter(|(_, value)| has_no_reference(value)));
        for (name, value) in command.get_envs() {
            match value {
                Some(value) => environment.insert(name.to_owned(), value.to_owned()),
                None => environment.remove(name),
            };
        }
        // A reference that the proxy or the guard has removed is set to an empty value.
        for name in &self.reference_names {
            command.env(name, environment.entry(name.into()).or_default());
        }

        let preset = || {
            let variable = |(name, value): (&OsString, &OsString)| {
                Variable::new(&name.to_string_lossy(), &value.to_string_lossy())
            };
            environment.iter().map(variable).collect()
        };
        for variable in self.variables(preset) {
            if let Some(unset) = &variable.unset_reference {
                say(&format!(
                    "warning: {} keeps ${{{unset}}}, which is not set; ${{{unset}:-}} expands to an empty string instead",
                    variable.name
                ));
            }
            if is_isolated && variable.name.starts_with("LD_") {
                say(&format!(
                    "warning: {} from a file is ignored, because it would take effect before the sandbox; set it yourself",
                    variable.name
                ));
            } else if !guard.controls_variable(&variable.name) {
                command.env(&variable.name, guard.text(variable.value.to_string()));
            }
        }
    }
}
