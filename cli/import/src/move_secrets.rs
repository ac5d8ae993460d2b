//! Implements `import --move`, which moves the secrets of a `.env` file into the cluster and leaves references, and
//! `--undo`, which reverses that. The file is replaced last, atomically, so each key is always either in the file or in
//! the cluster.

use std::collections::BTreeMap;
use std::path::Path as FilePath;

use symbolon_cli_common::bulk_write::{Change, ImportItem, check, compare, write};
use symbolon_cli_common::dotenv::{self, Variable};
use symbolon_cli_common::failure::{Error, local, usage};
use symbolon_cli_common::limits::RUN_VALUES_MAX;
use symbolon_cli_common::marks::LEAKED_KEY;
use symbolon_cli_common::output::{Record, format_count, printable, say, say_next};
use symbolon_cli_common::progress::while_waiting;
use symbolon_cli_common::references::{
    ConfirmedReferences, MARK, PREFIX, Surroundings, has_references, is_marked, target,
};
use symbolon_cli_common::session::{connect_without_deadline, secret_path};
use symbolon_cli_common::settings::{Settings, dev_folder};
use symbolon_cli_common::{confirmation, names};
use symbolon_client::{Client, MetadataChange};
use symbolon_proxy::forms::variables::holds_key;
use symbolon_proxy::forms::{FileKind, KeyDetector, KeyMatch, is_ordinary_text};
use symbolon_run::bindings;
use symbolon_run::bindings::Binding;
use symbolon_scan as scan;
use symbolon_scan::history;
use symbolon_settings::text::shell_quote;
use symbolon_wire::Code;
use zeroize::Zeroizing;

use super::env_text::EnvText;
use super::loaders::Project;
use super::{Import, other_files};

/// The prefixes of references to other secret stores. Each store's own tool resolves such references in the
/// environment.
const OTHER_STORE_PREFIXES: [&str; 8] = [
    "op://",
    "vault:",
    "ref+",
    "arn:",
    "sm://",
    "bws://",
    "keeper://",
    "@Microsoft.KeyVault(",
];
/// The prefixes of values that dotenvx and SOPS have encrypted.
const ENCRYPTED_PREFIXES: [&str; 2] = ["encrypted:", "ENC["];
/// The minimum length in bytes of a secret value that is searched for in the git history. Shorter values occur in any
/// history by chance.
const HISTORY_SEARCH_BYTES_MIN: usize = 16;

/// Moves the secrets of a `.env` file into the cluster, and replaces them in the file with references.
pub(super) async fn move_keys(import: &Import, env_path: &FilePath, settings: &Settings) -> Result<(), Error> {
    let folder = secret_path(import.to.as_deref().unwrap_or_default().trim_end_matches('/'))?;
    let file = EnvText::read(env_path)?;
    let forms = scan::key_detector(settings)?;
    let file_name = shell_quote(&printable(&env_path.to_string_lossy()));
    let has_paths = bindings::from_file(env_path).is_ok_and(|file_bindings| file_bindings.text.is_none())
        && file
            .variables
            .iter()
            .all(|variable| is_ordinary_text(variable.value.as_bytes()));
    let keys = if has_paths {
        Vec::new()
    } else {
        keys_to_move(&file, &import.keep, &forms, settings)?
    };
    if keys.is_empty() {
        say(&format!("{file_name} has no key to move and was not changed"));
        warn_of_remaining_keys(&file.text, &forms);
        return Ok(());
    }
    let earlier_count = file
        .variables
        .iter()
        .filter(|variable| target(variable, &file.text).is_some())
        .count();
    if earlier_count + keys.len() > RUN_VALUES_MAX {
        let message = format!(
            "{file_name} would have {} references, but symbolon run takes at most {RUN_VALUES_MAX}; nothing was changed",
            earlier_count + keys.len()
        );
        return Err(usage(message).next("split the file by program, or leave keys in it with --keep NAME"));
    }
    let item = |(variable, _): &(&Variable, KeyMatch)| {
        Ok(ImportItem::new(
            secret_path(&format!("{folder}/{}", names::secret(&variable.name)))?,
            variable.value.as_bytes(),
        ))
    };
    let items = keys.iter().map(item).collect::<Result<Vec<_>, Error>>()?;
    check(&items)?;
    let pairs = || keys.iter().map(|(variable, _)| *variable).zip(&items);
    let lines = Vec::from_iter(pairs().map(|(variable, item)| format!("{}={}", variable.name, item.path)));
    let client = connect_without_deadline(settings).await?;
    let mut confirmed = ConfirmedReferences::load(env_path, settings)?;
    let changes = while_waiting("comparing", compare(&client, &items)).await?;
    let mut rows = Vec::new();
    for (((variable, item), change), line) in pairs().zip(&changes).zip(&lines) {
        if matches!(change, Change::Changed { .. }) && !confirmed.consents.covers(line) {
            return Err(Error::new(
                Code::Conflict,
                format!(
                    "{} has another value, which other programs may need; nothing was changed",
                    item.path
                ),
            )
            .next(format!(
                "choose another folder, add --keep {}, or replace it first: symbolon put {}",
                variable.name, item.path
            )));
        }
        rows.push(
            Record::new()
                .with("variable", variable.name.as_str())
                .with("reference", format!("{PREFIX}{}", item.path))
                .with("secret", change.label()),
        );
    }
    settings.output.list(&rows, "")?;
    if history::is_tracked(&file.path) {
        say(&format!(
            "warning: git tracks {file_name}: everybody who uses it will need Symbolon too"
        ));
    }
    if settings.identity.as_deref().and_then(dev_folder).is_some() {
        say("warning: this is the cluster of symbolon dev: use --undo before you delete it, or the keys will be lost");
    }
    let project = Project::read(
        env_path
            .parent()
            .filter(|folder| folder.is_dir())
            .unwrap_or(FilePath::new(".")),
    );
    let name = env_path.file_name().unwrap_or_default().to_string_lossy();
    let orders = project.load_orders(&name);
    let unmarked_files = other_files::check(&client, env_path, &orders).await?;
    for other_file in project.files_without_order(&orders) {
        say(&printable(&format!(
            "warning: the commands below leave out {other_file}; if a program loads it, add --env-file {other_file}, or its values will not apply"
        )));
    }
    for warning in project.warnings(
        &name,
        &Vec::from_iter(pairs().map(|(variable, _)| variable.name.as_str())),
    ) {
        say(&format!("warning: {}", printable(&warning)));
    }
    if !import.yes {
        confirmation::confirm(&format!(
            "Move {} out of {file_name}?",
            format_count(keys.len(), "key", "keys")
        ))?;
    }
    write(&client, &items, &changes).await?;

    let (mut stored_variables, mut next_steps) = (Vec::new(), Vec::new());
    for (((variable, key_match), item), leak_reason) in keys.iter().zip(&items).zip(leak_reasons(&file, &keys)) {
        let secret = while_waiting("reading back", client.get(item.path.as_str(), None, "import --move")).await?;
        stored_variables.push(Variable::new(
            &variable.name,
            &String::from_utf8_lossy(secret.value.expose()),
        ));
        if let Some(reason) = leak_reason {
            mark_leaked(&client, item, secret.version).await?;
            let path = &item.path;
            let renewal = scan::rotation_advice(key_match, item.path.as_str());
            let follow_up = if renewal.contains(path.as_str()) {
                String::new()
            } else {
                format!(", then symbolon put {path}")
            };
            next_steps.push(format!(
                "{} counts as leaked, because {reason}; {renewal}{follow_up}",
                variable.name
            ));
        }
    }
    let header = if is_marked(&file.text) {
        String::new()
    } else {
        format!("{MARK}{}", file.line_end())
    };
    let text = file.with_changes(
        &header,
        &Vec::from_iter(
            pairs().map(|(variable, item)| (variable, file.quoted(variable, &format!("{PREFIX}{}", item.path)))),
        ),
    );
    bindings::from_dotenv_text(&text, env_path, &Surroundings::default())?;
    check_same_variables(&file.text, &text, stored_variables)?;
    confirmed.consents.add(lines)?;
    for other_file in unmarked_files {
        other_file.write(&other_file.with_changes(&format!("{MARK}{}", other_file.line_end()), &[]))?;
    }
    other_files::record_plain_value_files(env_path, &orders, settings)?;
    file.write(&text)?;

    say(&format!(
        "moved {}: the program now needs symbolon run. To revert: symbolon import {file_name} --undo",
        format_count(keys.len(), "key", "keys")
    ));
    warn_of_remaining_keys(&text, &forms);
    next_steps.extend(other_files::run_commands(env_path, &orders));
    say_next(&next_steps);
    Ok(())
}

fn warn_of_remaining_keys(text: &str, forms: &KeyDetector) {
    for key in forms.find(text, FileKind::Credentials) {
        let line = text.get(..key.range.start).unwrap_or_default().split('\n').count();
        say(&format!(
            "warning: line {line} still has a key ({}); if it is a comment, delete it",
            key.kind
        ));
    }
}

/// Returns the variables of `file` whose values move to the cluster, each with the secret scanner's match for it.
fn keys_to_move<'a>(
    file: &'a EnvText,
    keep: &[String],
    forms: &KeyDetector,
    settings: &Settings,
) -> Result<Vec<(&'a Variable, KeyMatch)>, Error> {
    let count = |name: &String| file.variables.iter().filter(|variable| variable.name == *name).count();
    if keep.iter().any(|name| count(name) == 0) {
        return Err(usage("--keep names a variable that the file does not have").next("check its spelling"));
    }
    let key_matches = forms.find(&file.text, FileKind::Credentials);
    let mut keys = Vec::new();
    for variable in file
        .variables
        .iter()
        .filter(|variable| !variable.raw_value(&file.text).1.starts_with(PREFIX))
    {
        if ENCRYPTED_PREFIXES
            .iter()
            .any(|prefix| variable.value.starts_with(prefix))
        {
            return Err(usage(format!(
                "{} is encrypted by another tool; nothing was changed",
                variable.name
            ))
            .because("under symbolon run, the program would get the encrypted text")
            .next("decrypt the file first (dotenvx decrypt, sops decrypt --in-place)"));
        }
        if OTHER_STORE_PREFIXES
            .iter()
            .any(|prefix| variable.value.starts_with(prefix))
        {
            say(&format!(
                "note: {} refers to another store, and is not moved; start that store's tool within symbolon run",
                variable.name
            ));
            continue;
        }
        let key_match = key_matches
            .iter()
            .find(|key| variable.value_range.contains(&key.range.start));
        let is_key = match variable.raw_value(&file.text) {
            // A line that only combines other variables stays in the file, so that it follows their changes.
            ("" | "\"", raw_value) if raw_value.contains("${") => key_match.is_some(),
            _ => key_match.is_some() || holds_key(&variable.name.replace('.', "_"), &variable.value, &settings.apis),
        };
        let is_moved = is_key && !keep.contains(&variable.name);
        file.check_unambiguous(variable, is_moved, &[])?;
        if let Some(note) = file.compatibility_note(variable, is_moved) {
            say(&format!("note: {} {note}", variable.name));
        }
        if let Some(unset) = variable
            .unset_reference
            .as_ref()
            .filter(|name| std::env::var_os(name).is_none())
        {
            say(&format!(
                "warning: while {unset} is not set, {} keeps ${{{unset}}} under symbolon run. python-dotenv, Compose and \
                 shells expand it to an empty string; to do the same, write ${{{unset}:-}}",
                variable.name
            ));
        }
        if is_moved && count(&variable.name) > 1 {
            return Err(
                usage(format!("{} appears several times; nothing was changed", variable.name))
                    .next("keep one of its lines; most libraries use the last one"),
            );
        }
        keys.extend(is_moved.then(|| (variable, key_match.cloned().unwrap_or_default())));
    }
    Ok(keys)
}

/// Returns, for each secret value in `keys`, the reason why others could have seen it in the `.env` file `file`, if
/// there is one.
fn leak_reasons(file: &EnvText, keys: &[(&Variable, KeyMatch)]) -> Vec<Option<&'static str>> {
    if history::was_ever_committed(&file.path) {
        return vec![Some("its file has been committed to git"); keys.len()];
    }
    let mut reasons = vec![scan::others_can_read(&file.path).then_some("all users could read its file"); keys.len()];
    if let Some(folder) = file.path.parent().filter(|folder| history::is_in_repository(folder)) {
        say("looking for these keys in the history of git");
        let history_result = history::read(folder, history::DEFAULT_MAX_COMMITS, |added| {
            let added = String::from_utf8_lossy(&added.text);
            for ((_, key_match), reason) in keys.iter().zip(&mut reasons) {
                if file
                    .text
                    .get(key_match.range.clone())
                    .is_some_and(|key| key.len() >= HISTORY_SEARCH_BYTES_MIN && added.contains(key))
                {
                    *reason = Some("it is in git");
                }
            }
        });
        if history_result.failure.is_some() {
            say("warning: not all of the history could be read; symbolon scan says why");
        }
    }
    reasons
}

async fn mark_leaked(client: &Client, item: &ImportItem, version: u64) -> Result<(), Error> {
    let mut change = MetadataChange::default();
    change.set.insert(LEAKED_KEY.to_owned(), version.to_string());
    match client.set_metadata(item.path.as_str(), &change).await {
        Err(error) if error.code == Code::Denied => say(&format!(
            "warning: the leak could not be recorded in the cluster: {}",
            printable(&error.message)
        )),
        result => result.map(drop)?,
    }
    Ok(())
}

/// Checks that moving secrets out of a `.env` file does not change the variables that a program gets. `with_values` is
/// the file with plain values. `with_references` is the file with references, which resolve to `secrets`.
fn check_same_variables(with_values: &str, with_references: &str, secrets: Vec<Variable>) -> Result<(), Error> {
    let by_name = |variables: &[Variable]| {
        variables
            .iter()
            .map(|variable| (variable.name.clone(), variable.value.clone()))
            .collect::<BTreeMap<_, _>>()
    };
    let expected = by_name(&dotenv::parse_with_preset(with_values, Vec::new())?.0);
    let mut actual = by_name(&secrets);
    actual.extend(by_name(&dotenv::parse_with_preset(with_references, secrets)?.0));
    match expected
        .keys()
        .chain(actual.keys())
        .find(|name| expected.get(*name) != actual.get(*name))
    {
        Some(name) => Err(local(format!(
            "{name} would differ for the program, so the file was not changed"
        ))
        .next("check whether its line uses a variable below it, or its secret has just changed")),
        None => Ok(()),
    }
}

/// Replaces the secret references in a `.env` file with their values. The secrets stay in the cluster.
pub(super) async fn undo(env_path: &FilePath, settings: &Settings) -> Result<(), Error> {
    let file = EnvText::read(env_path)?;
    let file_name = printable(&env_path.to_string_lossy());
    let references = if has_references(&file.text) {
        let file_bindings = bindings::from_dotenv_text(&file.text, env_path, &Surroundings::default())?;
        [file_bindings.variables, file_bindings.proxied].concat()
    } else {
        Vec::new()
    };
    if references.is_empty() {
        say(&format!("{file_name} has no references and was not changed"));
        return Ok(());
    }
    ConfirmedReferences::load(env_path, settings)?.confirm(references.iter().map(Binding::to_argument))?;
    let client = connect_without_deadline(settings).await?;
    let mut secrets = Vec::new();
    for reference in &references {
        let value = reference.read(&client, "import --undo").await?;
        let text = std::str::from_utf8(value.expose())
            .ok()
            .filter(|text| !text.contains('\0'));
        secrets.push(Variable::new(
            &reference.name,
            text.ok_or_else(|| {
                local(format!(
                    "{} is not text, so {file_name} was not changed",
                    reference.path
                ))
            })?,
        ));
    }
    let changes: Vec<(&Variable, Zeroizing<String>)> = file
        .variables
        .iter()
        .filter(|variable| target(variable, &file.text).is_some())
        .filter_map(|variable| {
            Some((
                variable,
                file.quoted(
                    variable,
                    &secrets.iter().find(|secret| secret.name == variable.name)?.value,
                ),
            ))
        })
        .collect();
    // With the marker line, the same `symbolon run` command keeps working.
    let marker_line = format!("{MARK}{}", file.line_end());
    let text = file.with_changes(if is_marked(&file.text) { "" } else { &marker_line }, &changes);
    check_same_variables(&text, &file.text, secrets)?;
    file.write(&text)?;
    say(&format!(
        "{file_name} has {} again; the cluster keeps its copies",
        format_count(changes.len(), "key", "keys")
    ));
    if history::is_tracked(&file.path) {
        say(&format!("warning: git tracks {file_name}: do not commit it like this"));
    }
    if scan::others_can_read(&file.path) {
        say(&format!("warning: all users can read it: chmod 600 {file_name}"));
    }
    Ok(())
}
