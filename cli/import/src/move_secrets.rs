//! `import --move` and `--undo`. The file is replaced last, atomically, so each key is always either in the file or in
//! the cluster.

use std::collections::BTreeMap;
use std::path::Path as FilePath;

use symbolon_cli_common::bulk_write::{Change, Item, check, compare, write};
use symbolon_cli_common::dotenv::{self, Variable};
use symbolon_cli_common::failure::{Error, local, usage};
use symbolon_cli_common::output::{Record, counted, printable, say, say_next};
use symbolon_cli_common::progress::while_waiting;
use symbolon_cli_common::references::{ConfirmedReferences, MARK, PREFIX, has_references, is_marked, target};
use symbolon_cli_common::session::{connect_for_long, secret_path};
use symbolon_cli_common::settings::{Settings, dev_folder};
use symbolon_cli_common::{confirmation, names};
use symbolon_client::{Client, MetadataChange};
use symbolon_proxy::forms::variables::holds_key;
use symbolon_proxy::forms::{Forms, KeyMatch, Place, is_ordinary_text};
use symbolon_run::bindings;
use symbolon_run::bindings::Binding;
use symbolon_scan as scan;
use symbolon_scan::history;
use symbolon_settings::text::shell_word;
use symbolon_wire::Code;
use zeroize::Zeroizing;

use super::env_text::EnvText;
use super::loaders::Project;
use super::{Import, other_files};

/// The metadata key that marks a version of a secret as one that others could have seen.
pub const LEAKED: &str = "leaked";
/// The prefixes of references to other secret stores. The tool of that store resolves them in the environment.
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
/// The minimum length of a key that is searched for in the git history. Shorter values occur in any history by chance.
const HISTORY_SEARCH_BYTES_MIN: usize = 16;

pub(super) async fn move_keys(import: &Import, env_path: &FilePath, settings: &Settings) -> Result<(), Error> {
    let folder = secret_path(import.to.as_deref().unwrap_or_default().trim_end_matches('/'))?;
    let file = EnvText::read(env_path)?;
    let forms = scan::forms(settings)?;
    let file_name = shell_word(&printable(&env_path.to_string_lossy()));
    let has_paths = bindings::of_file(env_path).is_ok_and(|named| named.text.is_none())
        && file
            .variables
            .iter()
            .all(|variable| is_ordinary_text(variable.value.as_bytes()));
    let keys = if has_paths {
        Vec::new()
    } else {
        keys(&file, &import.keep, &forms, settings)?
    };
    if keys.is_empty() {
        say(&format!("{file_name} has no key to move, and stays as it is"));
        warn_of_remaining_keys(&file.text, &forms);
        return Ok(());
    }
    let item = |(variable, _): &(&Variable, KeyMatch)| {
        Ok(Item::new(
            secret_path(&format!("{folder}/{}", names::secret(&variable.name)))?,
            variable.value.as_bytes(),
        ))
    };
    let items = keys.iter().map(item).collect::<Result<Vec<_>, Error>>()?;
    check(&items)?;
    let pairs = || keys.iter().map(|(variable, _)| *variable).zip(&items);
    let lines = Vec::from_iter(pairs().map(|(variable, item)| format!("{}={}", variable.name, item.path)));
    let client = connect_for_long(settings).await?;
    let mut confirmed = ConfirmedReferences::of(env_path, settings)?;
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
                "take another folder, add --keep {}, or replace it first: symbolon put {}",
                variable.name, item.path
            )));
        }
        rows.push(
            Record::new()
                .with("variable", variable.name.as_str())
                .with("reference", format!("{PREFIX}{}", item.path))
                .with("secret", change.word()),
        );
    }
    settings.output.list(&rows, "")?;
    if history::tracks(&file.path) {
        say(&format!(
            "warning: git tracks {file_name}: everybody who uses it will need Symbolon too"
        ));
    }
    if settings.identity.as_deref().and_then(dev_folder).is_some() {
        say("warning: this is the cluster of symbolon dev: use --undo before you delete it, or the keys are gone");
    }
    let project = Project::read(
        env_path
            .parent()
            .filter(|folder| folder.is_dir())
            .unwrap_or(FilePath::new(".")),
    );
    let name = env_path.file_name().unwrap_or_default().to_string_lossy();
    let orders = project.orders(&name);
    let unmarked = other_files::check(&client, env_path, &orders).await?;
    for other in project.files_without_order(&orders) {
        say(&printable(&format!(
            "warning: the commands below leave out {other}; if a program loads it, add --env-file {other}, or its values will not apply"
        )));
    }
    for warning in project.warnings(
        &name,
        &Vec::from_iter(pairs().map(|(variable, _)| variable.name.as_str())),
    ) {
        say(&format!("warning: {}", printable(&warning)));
    }
    if !import.yes {
        confirmation::to(&format!(
            "Move {} out of {file_name}?",
            counted(keys.len(), "key", "keys")
        ))?;
    }
    write(&client, &items, &changes).await?;

    let (mut stored, mut next) = (Vec::new(), Vec::new());
    for (((variable, key_match), item), exposed) in keys.iter().zip(&items).zip(exposure(&file, &keys)) {
        let secret = while_waiting("reading back", client.get(item.path.as_str(), None, "import --move")).await?;
        stored.push(Variable::new(
            &variable.name,
            &String::from_utf8_lossy(secret.value.expose()),
        ));
        if let Some(reason) = exposed {
            mark_leaked(&client, item, secret.version).await?;
            let path = &item.path;
            let renewal = scan::renewal(key_match, item.path.as_str());
            let then = if renewal.contains(path.as_str()) {
                String::new()
            } else {
                format!(", then symbolon put {path}")
            };
            next.push(format!(
                "{} counts as leaked, because {reason}; {renewal}{then}",
                variable.name
            ));
        }
    }
    let header = if is_marked(&file.text) {
        String::new()
    } else {
        format!("{MARK}{}", file.line_end())
    };
    let text = file.with(
        &header,
        &Vec::from_iter(
            pairs().map(|(variable, item)| (variable, file.quoted(variable, &format!("{PREFIX}{}", item.path)))),
        ),
    );
    bindings::of_text(&text, env_path)?;
    check_same_variables(&file.text, &text, stored)?;
    confirmed.consents.add(lines)?;
    for other in unmarked {
        other.write(&other.with(&format!("{MARK}{}", other.line_end()), &[]))?;
    }
    other_files::note_values(env_path, &orders, settings)?;
    file.write(&text)?;

    say(&format!(
        "moved {}: the program now needs symbolon run. To go back: symbolon import {file_name} --undo",
        counted(keys.len(), "key", "keys")
    ));
    warn_of_remaining_keys(&text, &forms);
    next.extend(other_files::commands(env_path, &orders));
    say_next(&next);
    Ok(())
}

fn warn_of_remaining_keys(text: &str, forms: &Forms) {
    for key in forms.find(text, Place::Logins) {
        let line = text.get(..key.at.start).unwrap_or_default().split('\n').count();
        say(&format!(
            "warning: line {line} still has a key ({}); if it is a comment, delete it",
            key.kind
        ));
    }
}

/// Returns the variables to move, each with what `scan` knows about it.
fn keys<'a>(
    file: &'a EnvText,
    keep: &[String],
    forms: &Forms,
    settings: &Settings,
) -> Result<Vec<(&'a Variable, KeyMatch)>, Error> {
    let count = |name: &String| file.variables.iter().filter(|variable| variable.name == *name).count();
    if keep.iter().any(|name| count(name) == 0) {
        return Err(usage("--keep names a variable that the file does not have").next("check its spelling"));
    }
    let matched = forms.find(&file.text, Place::Logins);
    let mut keys = Vec::new();
    for variable in file
        .variables
        .iter()
        .filter(|variable| !variable.written(&file.text).1.starts_with(PREFIX))
    {
        if ENCRYPTED_PREFIXES
            .iter()
            .any(|prefix| variable.value.starts_with(prefix))
        {
            return Err(usage(format!(
                "{} is encrypted by another tool; nothing was changed",
                variable.name
            ))
            .because("behind symbolon run, the program would get the encrypted text")
            .next("decrypt the file first (dotenvx decrypt, sops decrypt --in-place)"));
        }
        if OTHER_STORE_PREFIXES
            .iter()
            .any(|prefix| variable.value.starts_with(prefix))
        {
            say(&format!(
                "note: {} refers to another store, and stays; start that store's tool within symbolon run",
                variable.name
            ));
            continue;
        }
        let matched = matched.iter().find(|key| variable.at.contains(&key.at.start));
        let is_key = match variable.written(&file.text) {
            // A line that only combines other variables stays in the file, so that it follows their changes.
            ("" | "\"", written) if written.contains("${") => matched.is_some(),
            _ => matched.is_some() || holds_key(&variable.name.replace('.', "_"), &variable.value, &settings.apis),
        };
        let moves = is_key && !keep.contains(&variable.name);
        file.check_meaning(variable, moves, &[])?;
        if let Some(remark) = file.remark(variable, moves) {
            say(&format!("note: {} {remark}", variable.name));
        }
        if let Some(unset) = variable.unset.as_ref().filter(|name| std::env::var_os(name).is_none()) {
            say(&format!(
                "warning: while {unset} is not set, {} keeps ${{{unset}}} behind symbolon run. python-dotenv, Compose and \
                 shells put nothing there: for that, write ${{{unset}:-}}",
                variable.name
            ));
        }
        if moves && count(&variable.name) > 1 {
            return Err(
                usage(format!("{} appears several times; nothing was changed", variable.name))
                    .next("keep one of its lines; most libraries take the last"),
            );
        }
        keys.extend(moves.then(|| (variable, matched.cloned().unwrap_or_default())));
    }
    Ok(keys)
}

/// Returns, for each key, the reason why others could have seen it, if there is one.
fn exposure(file: &EnvText, keys: &[(&Variable, KeyMatch)]) -> Vec<Option<&'static str>> {
    if history::was_ever_committed(&file.path) {
        return vec![Some("git has had its file"); keys.len()];
    }
    let mut reasons = vec![scan::others_can_read(&file.path).then_some("all users could read its file"); keys.len()];
    if let Some(folder) = file.path.parent().filter(|folder| history::is_in_repository(folder)) {
        say("looking for these keys in the history of git");
        let read = history::read(folder, history::COMMITS, |added| {
            let added = String::from_utf8_lossy(&added.text);
            for ((_, key_match), reason) in keys.iter().zip(&mut reasons) {
                if file
                    .text
                    .get(key_match.at.clone())
                    .is_some_and(|key| key.len() >= HISTORY_SEARCH_BYTES_MIN && added.contains(key))
                {
                    *reason = Some("it is in git");
                }
            }
        });
        if read.failure.is_some() {
            say("warning: not all of the history could be read; symbolon scan says why");
        }
    }
    reasons
}

async fn mark_leaked(client: &Client, item: &Item, version: u64) -> Result<(), Error> {
    let mut change = MetadataChange::default();
    change.set.insert(LEAKED.to_owned(), version.to_string());
    match client.set_metadata(item.path.as_str(), &change).await {
        Err(error) if error.code == Code::Denied => say(&format!(
            "warning: the cluster does not note the leak: {}",
            printable(&error.message)
        )),
        result => result.map(drop)?,
    }
    Ok(())
}

/// Fails unless the text with values and the text with references to these secrets give a program the same variables.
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
            "{name} would differ for the program, so the file stays as it was"
        ))
        .next("see whether its line uses a variable below it, or its secret has just changed")),
        None => Ok(()),
    }
}

pub(super) async fn undo(env_path: &FilePath, settings: &Settings) -> Result<(), Error> {
    let file = EnvText::read(env_path)?;
    let file_name = printable(&env_path.to_string_lossy());
    let references = if has_references(&file.text) {
        let named = bindings::of_text(&file.text, env_path)?;
        [named.variables, named.proxied].concat()
    } else {
        Vec::new()
    };
    if references.is_empty() {
        say(&format!("{file_name} has no references, and stays as it is"));
        return Ok(());
    }
    ConfirmedReferences::of(env_path, settings)?.ask(references.iter().map(Binding::line))?;
    let client = connect_for_long(settings).await?;
    let mut secrets = Vec::new();
    for reference in &references {
        let value = reference.read(&client, "import --undo").await?;
        let text = std::str::from_utf8(value.expose())
            .ok()
            .filter(|text| !text.contains('\0'));
        secrets.push(Variable::new(
            &reference.name,
            text.ok_or_else(|| local(format!("{} is no text, so {file_name} stays as it is", reference.path)))?,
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
    // With the mark, the same `run` keeps working.
    let mark = format!("{MARK}{}", file.line_end());
    let text = file.with(if is_marked(&file.text) { "" } else { &mark }, &changes);
    check_same_variables(&text, &file.text, secrets)?;
    file.write(&text)?;
    say(&format!(
        "{file_name} has {} again; the cluster keeps its copies",
        counted(changes.len(), "key", "keys")
    ));
    if history::tracks(&file.path) {
        say(&format!("warning: git tracks {file_name}: do not commit it like this"));
    }
    if scan::others_can_read(&file.path) {
        say(&format!("warning: all users can read it: chmod 600 {file_name}"));
    }
    Ok(())
}
