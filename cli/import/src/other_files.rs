//! Handles the other `.env` files of a project whose keys are moved. `symbolon run` must get these files too, and must
//! read them as the project's loader does.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use symbolon_cli_common::failure::Error;
use symbolon_cli_common::output::{printable, say};
use symbolon_cli_common::references::{ConfirmedReferences, MARK};
use symbolon_cli_common::settings::Settings;
use symbolon_client::Client;
use symbolon_run::bindings;
use symbolon_settings::text::shell_quote;
use symbolon_wire::Code;

use super::env_text::EnvText;
use super::loaders::LoadOrder;

/// Warns about lines in the project's `.env` files that `symbolon run` may read differently than the project's dotenv
/// library.
///
/// Returns the files that `run` would mistake for lists of secret paths: all their values look like paths
/// (`MODEL=openai/gpt-5`), but the cluster has none of these secrets. Such files need the comment line that marks their
/// values as literal.
pub(super) async fn check(client: &Client, env_path: &Path, orders: &[LoadOrder]) -> Result<Vec<EnvText>, Error> {
    let names: BTreeSet<&String> = orders.iter().flat_map(|order| &order.files).collect();
    let warn = |path: &Path, error: Error| {
        let cause = error.message.trim_end_matches("; nothing was changed");
        let next = error.next.as_ref().map(|next| format!("; {next}")).unwrap_or_default();
        say(&printable(&format!(
            "warning: check {} before you use symbolon run: {cause}{next}",
            path.display()
        )));
    };
    let read = |name| {
        let path = env_path.with_file_name(name);
        let file = EnvText::read(&path).map_err(|error| warn(&path, error)).ok()?;
        Some((path, file))
    };
    let (paths, files): (Vec<PathBuf>, Vec<EnvText>) = names.into_iter().filter_map(read).unzip();
    // The given file is checked again, because its lines may name variables of the others.
    for (path, file) in paths.iter().zip(&files) {
        let checks = file
            .variables
            .iter()
            .map(|variable| file.check_unambiguous(variable, false, &files));
        checks.filter_map(Result::err).for_each(|error| warn(path, error));
    }

    let mut unmarked = Vec::new();
    for (path, file) in paths.into_iter().zip(files) {
        if path.file_name() == env_path.file_name() {
            continue;
        }
        let paths = bindings::from_file(&path)
            .ok()
            .filter(|file_bindings| file_bindings.text.is_none());
        let paths = paths.map(|file_bindings| file_bindings.variables).unwrap_or_default();
        let mut has_only_plain_values = !paths.is_empty();
        for binding in &paths {
            match client.metadata(binding.path.as_str()).await {
                Ok(_) => has_only_plain_values = false,
                Err(error) if matches!(error.code, Code::NotFound | Code::Denied) => {}
                Err(error) => return Err(error),
            }
        }
        if has_only_plain_values {
            say(&format!(
                "note: {} gets the line '{MARK}', so that run reads it as values",
                path.display()
            ));
            unmarked.push(file);
        }
    }
    Ok(unmarked)
}

/// Records which of the project's `.env` files hold plain values, so that `symbolon run` asks for confirmation before
/// any of them later reads a secret.
pub(super) fn record_plain_value_files(
    env_path: &Path,
    orders: &[LoadOrder],
    settings: &Settings,
) -> Result<(), Error> {
    let paths = orders
        .iter()
        .flat_map(|order| &order.files)
        .map(|name| env_path.with_file_name(name));
    let has_paths = |path: &PathBuf| {
        bindings::from_file(path)
            .is_ok_and(|file_bindings| file_bindings.text.is_none() && !file_bindings.variables.is_empty())
    };
    paths
        .filter(|path| !has_paths(path))
        .try_for_each(|path| ConfirmedReferences::load(&path, settings)?.record_literal_values())
}

/// Returns the `symbolon run` commands that start the user's program once its secrets are in the cluster. There is one
/// for each order in which the project loads its `.env` files.
pub(super) fn run_commands(env_path: &Path, orders: &[LoadOrder]) -> Vec<String> {
    let option = |path: &Path| format!("--env-file {} ", shell_quote(&printable(&path.to_string_lossy())));
    if orders.iter().all(|order| order.files.len() == 1) {
        return vec![format!("symbolon run {}-- PROGRAM", option(env_path))];
    }
    let command = |order: &LoadOrder| {
        let options: String = order
            .files
            .iter()
            .map(|name| option(&env_path.with_file_name(name)))
            .collect();
        format!("symbolon run {options}-- PROGRAM   # {}", printable(&order.loader))
    };
    orders.iter().map(command).collect()
}
