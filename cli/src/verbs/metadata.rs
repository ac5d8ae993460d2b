//! `metadata get|set`: shows and changes a secret's unencrypted metadata and its write settings.

use std::collections::{BTreeMap, BTreeSet};

use clap::{ArgGroup, Args, Subcommand};
use serde_json::{Map, Value};
use symbolon_cli_common::failure::{DONE, Error, usage};
use symbolon_cli_common::marks::IMPORTED_FROM_KEY;
use symbolon_cli_common::output::{Record, say};
use symbolon_cli_common::progress::while_waiting;
use symbolon_cli_common::session::{connect, list_folder_hint, secret_path};
use symbolon_cli_common::settings::Settings;
use symbolon_client::{MetadataChange, v1};
use symbolon_wire::Code;
use symbolon_wire::limits::VERSIONS_MAX;
use symbolon_wire::path::Path;

#[derive(Debug, Subcommand)]
pub(crate) enum Metadata {
    /// Show a secret's metadata and settings
    Get(Get),
    /// Change a secret's metadata or settings
    Set(Set),
}

#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  symbolon metadata get prod/stripe/key\n  symbolon metadata get prod/stripe/key -o json"
)]
pub(crate) struct Get {
    /// Path, such as prod/stripe/key
    path: String,
}

#[derive(Debug, Args)]
#[command(
    group(ArgGroup::new("change").required(true).multiple(true)
        .args(["entries", "remove", "replace", "max_versions", "cas_required"])),
    after_help = "\
Example:
  symbolon metadata set prod/stripe/key owner=billing rotate=2027-01
  symbolon metadata set prod/stripe/key --remove owner --cas 3
  symbolon metadata set prod/stripe/key --max-versions 5 --cas-required true

Never put a secret into metadata. It is not encrypted, so the nodes can read it, and so can anyone
with the readMetadata permission.

--max-versions destroys the oldest versions, both now and whenever a new version is written.
Lowering it needs the destroy permission."
)]
pub(crate) struct Set {
    /// Path, such as prod/stripe/key
    path: String,
    /// Entries to set
    #[arg(value_name = "KEY=TEXT")]
    entries: Vec<String>,
    /// Remove the entries with these keys
    #[arg(long, value_name = "KEY", value_delimiter = ',')]
    remove: Vec<String>,
    /// Remove all other entries
    #[arg(long)]
    replace: bool,
    /// Number of versions to keep; older ones are destroyed (0 means the maximum of 1,024)
    #[arg(long, value_name = "COUNT")]
    max_versions: Option<u64>,
    /// Accept only writes that state the version they replace (put --cas)
    #[arg(long, value_name = "true|false", action = clap::ArgAction::Set)]
    cas_required: Option<bool>,
    /// Apply the change only if the metadata is at this version (0 means that it was never set)
    #[arg(long, value_name = "VERSION")]
    cas: Option<u64>,
}

/// Runs a subcommand of `metadata`.
pub(crate) async fn metadata(metadata: &Metadata, settings: &Settings) -> Result<u8, Error> {
    match metadata {
        Metadata::Get(args) => get(args, settings).await,
        Metadata::Set(args) => set(args, settings).await,
    }
}

/// Runs `metadata get`.
async fn get(get: &Get, settings: &Settings) -> Result<u8, Error> {
    let path = secret_path(&get.path)?;
    let client = connect(settings).await?;
    let reply = while_waiting("reading", client.metadata(path.as_str())).await;
    let reply = reply.map_err(|error| with_list_hint(error, &path))?;
    if settings.output.is_human_readable() {
        let entries: Vec<Record> = reply
            .custom
            .iter()
            .map(|entry| {
                Record::new()
                    .with("key", entry.key.as_str())
                    .with("text", entry.text.as_str())
            })
            .collect();
        settings.output.list(&entries, "no entries")?;
        say(&summary(&reply));
    } else {
        settings.output.one(&metadata_record(&path, &reply))?;
    }
    Ok(DONE)
}

/// Describes a secret's metadata version and settings in one line.
fn summary(reply: &v1::MetadataReply) -> String {
    let settings = reply.settings.unwrap_or_default();
    let retention = match settings.max_versions {
        0 => format!("the latest {VERSIONS_MAX} versions are kept (the maximum)"),
        1 => "the latest version is kept".to_owned(),
        count => format!("the latest {count} versions are kept"),
    };
    let cas = match settings.cas_required {
        true => "writes must specify the current version (put --cas)",
        false => "writes do not need to specify the current version",
    };
    format!("metadata version {}; {retention}; {cas}", reply.metadata_version)
}

fn metadata_record(path: &Path, reply: &v1::MetadataReply) -> Record {
    let settings = reply.settings.unwrap_or_default();
    let entries: Map<String, Value> = reply
        .custom
        .iter()
        .map(|entry| (entry.key.clone(), Value::from(entry.text.as_str())))
        .collect();
    Record::new()
        .with("path", path.to_string())
        .with("metadata_version", reply.metadata_version)
        .with("max_versions", settings.max_versions)
        .with("cas_required", settings.cas_required)
        .with("entries", Value::Object(entries))
}

/// Runs `symbolon metadata set`, which changes a secret's metadata and settings.
async fn set(set: &Set, settings: &Settings) -> Result<u8, Error> {
    let path = secret_path(&set.path)?;
    let mut change = build_change(set)?;
    let client = connect(settings).await?;
    // Without this entry, a later import could no longer destroy its copies. If the request fails, so may the write.
    if change.replace
        && !change.remove.contains(IMPORTED_FROM_KEY)
        && let Ok(stored) = while_waiting("reading", client.metadata(path.as_str())).await
        && let Some(entry) = stored.custom.into_iter().find(|entry| entry.key == IMPORTED_FROM_KEY)
    {
        change.set.entry(entry.key).or_insert(entry.text);
    }
    let result = while_waiting("writing", client.set_metadata(path.as_str(), &change)).await;
    let result = result.map_err(|error| match error.code {
        Code::Conflict => error.next(format!("symbolon metadata get {path}, then choose --cas again")),
        // Here this code means an invalid change, not a client and a node of different versions.
        Code::Malformed if error.next.is_none() => error.next("symbolon metadata set --help"),
        _ => with_list_hint(error, &path),
    })?;
    settings.output.one(
        &Record::new()
            .with("path", path.to_string())
            .with("metadata_version", result.version)
            .with("log_index", result.index),
    )?;
    Ok(DONE)
}

/// Builds the metadata change from the arguments. Fails if they contradict each other.
fn build_change(set: &Set) -> Result<MetadataChange, Error> {
    let mut entries = BTreeMap::new();
    for entry in &set.entries {
        let Some((key, text)) = entry.split_once('=') else {
            return Err(usage("expected KEY=TEXT").next("--remove KEY removes an entry"));
        };
        if entries.insert(key.to_owned(), text.to_owned()).is_some() {
            return Err(usage(format!("'{key}' is set twice")));
        }
    }
    let remove: BTreeSet<String> = set.remove.iter().cloned().collect();
    if let Some(key) = remove.iter().find(|key| entries.contains_key(*key)) {
        return Err(usage(format!("'{key}' cannot be both set and removed")));
    }
    Ok(MetadataChange {
        set: entries,
        remove,
        replace: set.replace,
        max_versions: set.max_versions,
        cas_required: set.cas_required,
        cas: set.cas,
    })
}

/// Suggests listing the secret's folder if the error is that the secret does not exist.
fn with_list_hint(error: Error, path: &Path) -> Error {
    match error.code {
        Code::NotFound => error.next(list_folder_hint(path)),
        _ => error,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change_from(entries: &[&str], remove: &[&str]) -> Result<MetadataChange, Error> {
        let to_strings = |words: &[&str]| words.iter().map(|word| (*word).to_owned()).collect();
        build_change(&Set {
            path: "a/b".to_owned(),
            entries: to_strings(entries),
            remove: to_strings(remove),
            replace: false,
            max_versions: None,
            cas_required: None,
            cas: None,
        })
    }

    #[test]
    fn an_entry_is_cut_at_its_first_equals_sign() {
        let set = change_from(&["url=https://x/?a=b", "empty="], &["old"]).unwrap();
        assert_eq!(set.set.get("url").unwrap(), "https://x/?a=b");
        assert_eq!(set.set.get("empty").unwrap(), "");
        assert!(set.remove.contains("old"));
    }

    #[test]
    fn contradictory_metadata_is_refused_before_sending() {
        assert!(change_from(&["key"], &[]).unwrap_err().message.contains("KEY=TEXT"));
        assert!(change_from(&["a=1", "a=2"], &[]).unwrap_err().message.contains("twice"));
        assert!(change_from(&["a=1"], &["a"]).unwrap_err().message.contains("both set"));
    }

    #[test]
    fn settings_are_told_in_words() {
        let reply = v1::MetadataReply {
            metadata_version: 2,
            settings: Some(v1::SecretSettings {
                max_versions: 5,
                cas_required: true,
            }),
            ..v1::MetadataReply::default()
        };
        assert!(summary(&reply).contains("latest 5 versions") && summary(&reply).contains("--cas"));
        assert!(summary(&v1::MetadataReply::default()).contains("latest 1024 versions"));
    }
}
