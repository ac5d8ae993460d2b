//! Reads secrets from files: a `.env` file, a JSON object, or a directory with one file per secret.

use std::path::Path as FilePath;

use symbolon_cli_common::bulk_write::ImportItem;
use symbolon_cli_common::dotenv;
use symbolon_cli_common::failure::{Error, file, usage};
use symbolon_cli_common::names;
use symbolon_cli_common::output::say;
use symbolon_cli_common::references::target;
use symbolon_cli_common::session::secret_path;
use symbolon_cli_common::times::parse_expiry;
use symbolon_cli_common::values::read_limited;
use symbolon_client::MetadataChange;
use symbolon_crypto::limits::VALUE_BYTES_MAX;
use symbolon_settings::text;
use symbolon_wire::path::Path;

use super::json;
use crate::batch;

/// Reads the secrets to import from a file, a directory, or stdin if `source` is `-`. `to` is the folder in which they
/// will be stored.
pub(super) fn read(source: &FilePath, to: &str) -> Result<Vec<ImportItem>, Error> {
    let folder = secret_path(to.trim_end_matches('/'))?;
    if source.is_dir() {
        return read_directory(source, &folder);
    }
    let text = text::decode(batch::read(source)?.expose()).ok_or_else(|| text::not_text_error(source))?;
    items_from_text(&text, &folder, NameCase::Preserved)
}

/// How the case of variable names in a `.env` file carries over to the names of secrets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NameCase {
    /// The case is preserved, so `http_proxy` and `HTTP_PROXY` are two secrets.
    Preserved,
    /// The names of imported variables become lower-case secret names, as with `put --batch`. All of these secrets are
    /// later read back as upper-case variables.
    Lower,
}

/// Converts the variables of a `.env` file, or the fields of a JSON object, into secrets in a folder.
pub(crate) fn items_from_text(text: &str, folder: &Path, case: NameCase) -> Result<Vec<ImportItem>, Error> {
    if !text.trim_start().starts_with(['{', '[']) {
        let variables = dotenv::parse(text)?;
        if variables.iter().any(|variable| target(variable, text).is_some()) {
            return Err(
                usage("the file has references, which would overwrite the keys that they refer to")
                    .next("symbolon import FILE --move imports its new keys"),
            );
        }
        let last_index_of = |name: &str| variables.iter().rposition(|variable| variable.name == name);
        for (index, variable) in variables.iter().enumerate() {
            let name = &variable.name;
            if last_index_of(name) != Some(index) {
                say(&format!(
                    "warning: {name} appears several times, so the last value is used"
                ));
            } else if variable.has_unquoted_hash {
                say(&format!(
                    "warning: {name} contains an unquoted #. The whole value is imported, but some libraries end it at the #"
                ));
            }
        }
        let last_definitions = variables
            .iter()
            .enumerate()
            .filter(|(index, variable)| last_index_of(&variable.name) == Some(*index));
        return last_definitions
            .map(|(_, variable)| variable)
            .map(|variable| {
                let name = match case {
                    NameCase::Preserved => names::secret(&variable.name),
                    NameCase::Lower => variable.name.to_ascii_lowercase(),
                };
                let path = secret_path(&format!("{folder}/{name}"))?;
                Ok(ImportItem::new(path, variable.value.as_bytes()))
            })
            .collect();
    }
    let object = json::read(text)?;
    let metadata = (!object.metadata.is_empty()).then(|| MetadataChange {
        set: object.metadata,
        ..MetadataChange::default()
    });
    let expires = object
        .expires
        .map(|at| parse_expiry(&at).and_then(|at| at.ms().map_err(|error| error.to_string())));
    let expires_ms = expires
        .transpose()
        .map_err(|reason| usage(format!("invalid Vault deletion time: {reason}")))?;
    let items = object.fields.iter().map(|(name, value)| {
        let secret = secret_name(name)?;
        let mut item = ImportItem::new(secret_path(&format!("{folder}/{secret}"))?, value.as_bytes());
        item.expires_ms = expires_ms.unwrap_or_default();
        item.metadata.clone_from(&metadata);
        Ok(item)
    });
    items.collect()
}

/// Returns the secret name for an imported field or file called `name`. It is `name` in lower case, except that a name
/// with mixed case is kept.
fn secret_name(name: &str) -> Result<String, Error> {
    let has_letter = |predicate: fn(&char) -> bool| name.chars().any(|letter| predicate(&letter));
    let is_variable_name = name
        .chars()
        .all(|letter| letter.is_ascii_alphanumeric() || letter == '_');
    let has_mixed_case = has_letter(char::is_ascii_lowercase) && has_letter(char::is_ascii_uppercase);
    let secret = match is_variable_name && has_mixed_case {
        true => names::secret(name),
        false => name.to_ascii_lowercase(),
    };
    match Path::parse(&secret) {
        Ok(_) if !secret.contains('/') => Ok(secret),
        Ok(_) => Err(usage(format!(
            "'{}' contains a '/'",
            symbolon_cli_common::output::printable(name)
        ))),
        Err(error) => Err(usage(format!(
            "'{}' is not a valid secret name: {error}",
            symbolon_cli_common::output::printable(name)
        ))),
    }
    .map_err(|error| error.next("rename it in the source"))
}

fn read_directory(source: &FilePath, folder: &Path) -> Result<Vec<ImportItem>, Error> {
    let mut items = Vec::new();
    let entries = std::fs::read_dir(source).map_err(|error| file(source, &error))?;
    let mut paths = Vec::new();
    for entry in entries {
        paths.push(entry.map_err(|error| file(source, &error))?.path());
    }
    paths.sort();
    for path in paths {
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        // Kubernetes keeps the files of a mounted secret in directories with such names, and links to them.
        if name.starts_with("..") {
            continue;
        }
        let entry_path = secret_path(&format!("{folder}/{}", secret_name(&name)?))?;
        let kind = std::fs::metadata(&path).map_err(|error| file(&path, &error))?;
        if kind.is_dir() {
            items.extend(read_directory(&path, &entry_path)?);
        } else if kind.is_file() {
            let reader = std::fs::File::open(&path).map_err(|error| file(&path, &error))?;
            let value = read_limited(reader, &path.display().to_string(), VALUE_BYTES_MAX)?;
            items.push(ImportItem::new(entry_path, value.expose()));
        }
    }
    Ok(items)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn paths_and_values(items: &[ImportItem]) -> Vec<(String, String)> {
        let text = |item: &ImportItem| String::from_utf8(item.value.to_vec()).unwrap();
        items.iter().map(|item| (item.path.to_string(), text(item))).collect()
    }

    fn pairs(expected: &[(&str, &str)]) -> Vec<(String, String)> {
        let owned = expected
            .iter()
            .map(|(path, value)| ((*path).to_owned(), (*value).to_owned()));
        owned.collect()
    }

    #[test]
    fn a_file_s_variables_keep_their_letters() {
        let folder = Path::parse("prod/shop").unwrap();
        let items = items_from_text(
            "STRIPE_KEY=sk\nhttp_proxy=p\nHTTP_PROXY=q\n",
            &folder,
            NameCase::Preserved,
        )
        .unwrap();
        let expected = [
            ("prod/shop/stripe_key", "sk"),
            ("prod/shop/http_proxy-", "p"),
            ("prod/shop/http_proxy", "q"),
        ];
        assert_eq!(paths_and_values(&items), pairs(&expected));
    }

    #[test]
    fn a_field_s_path_depends_on_its_own_name_alone() {
        let folder = Path::parse("prod").unwrap();
        let fields = |text: &str| items_from_text(text, &folder, NameCase::Preserved);
        let expected = [
            ("prod/api_key", "first"),
            ("prod/api-key-", "second"),
            ("prod/tls.crt", "c"),
        ];
        let items = fields(r#"{"API_KEY": "first", "apiKey": "second", "tls.crt": "c"}"#).unwrap();
        assert_eq!(paths_and_values(&items), pairs(&expected));
        assert!(fields(r#"{"a b": "hunter2"}"#).is_err());
        let colliding_items = fields(r#"{"API_KEY": "first", "api_key": "second"}"#).unwrap();
        assert!(super::super::check(&colliding_items).is_err(), "none hides the other");
    }

    #[test]
    fn a_folder_as_kubernetes_mounts_it_gives_each_file_once() {
        let folder = tempfile::tempdir().unwrap();
        let data = folder.path().join("..2027_01_15");
        std::fs::create_dir(&data).unwrap();
        std::fs::write(data.join("DB_PASSWORD"), "x\n").unwrap();
        std::os::unix::fs::symlink("..2027_01_15/DB_PASSWORD", folder.path().join("DB_PASSWORD")).unwrap();
        std::fs::create_dir(folder.path().join("tls")).unwrap();
        std::fs::write(folder.path().join("tls/tls.key"), "k").unwrap();
        let items = read(folder.path(), "prod/").unwrap();
        assert_eq!(
            paths_and_values(&items),
            pairs(&[("prod/db_password", "x\n"), ("prod/tls/tls.key", "k")])
        );
    }
}
