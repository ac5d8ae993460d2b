//! Decides which of a secret's settings and metadata entries an import copies.

use std::collections::BTreeMap;

use symbolon_cli_common::marks::{LEAKED_BEFORE_KEY, LEAKED_KEY};
use symbolon_client::{MetadataChange, v1};
use symbolon_crypto::enc::sha256;
use symbolon_recovery::secrets::is_rotation_record;
use symbolon_wire::path::Path;

use crate::differences::Differences;
use crate::origin::{self, Origin};

/// Metadata entries, by key.
type Entries<'a> = BTreeMap<&'a str, &'a str>;

/// Returns the entries that mean the same in both clusters, because they name no version.
fn comparable_entries(metadata: &v1::MetadataReply) -> Entries<'_> {
    let entries = metadata
        .custom
        .iter()
        .map(|entry| (entry.key.as_str(), entry.text.as_str()));
    entries
        .filter(|(key, _)| !origin::is_local_key(key) && ![LEAKED_KEY, LEAKED_BEFORE_KEY].contains(key))
        .collect()
}

/// Returns whether `stored` has all entries of `source`. Marks of leaks name different versions, so only their keys count.
pub(super) fn is_included(source: &v1::MetadataReply, stored: &v1::MetadataReply) -> bool {
    let has_key = |metadata: &v1::MetadataReply, key: &str| metadata.custom.iter().any(|entry| entry.key == key);
    let has_marks = [LEAKED_KEY, LEAKED_BEFORE_KEY]
        .iter()
        .all(|key| !has_key(source, key) || has_key(stored, key));
    let ours = comparable_entries(stored);
    has_marks
        && comparable_entries(source)
            .iter()
            .all(|(key, text)| ours.get(key) == Some(text))
}

fn hash(entries: &Entries<'_>) -> String {
    let hash = sha256(serde_json::json!(entries).to_string().as_bytes());
    format!("{:.16}", hex::encode(hash))
}

/// Returns the change that gives the secret at `path` the metadata of `source`, and notes that in `origin`. An existing
/// secret, `stored`, keeps its settings and the entries that were changed in this cluster.
pub(super) fn merge(
    path: &Path,
    (source, stored): (&v1::MetadataReply, Option<&v1::MetadataReply>),
    origin: &mut Origin,
    differences: &mut Differences,
) -> MetadataChange {
    let (mut change, theirs) = (copy_of(source), comparable_entries(source));
    let imported_hash = origin.entries_hash.replace(hash(&theirs));
    let Some(stored) = stored else { return change };
    compare_settings(path, source, stored, differences);
    // Each cluster's gateway derives these entries from the value, and notices if they are outdated.
    if is_rotation_record(path.as_str()) {
        return MetadataChange::default();
    }
    for entry in &stored.custom {
        if !origin::is_local_key(&entry.key) && !change.set.contains_key(&entry.key) {
            differences.note(format!(
                "{path} has the metadata key {} only in this cluster",
                entry.key
            ));
        }
    }

    let all_ours = comparable_entries(stored);
    let mut ours = all_ours.clone();
    ours.retain(|key, _| theirs.contains_key(key));
    let is_unchanged_there = imported_hash == origin.entries_hash;
    let is_unchanged_here = imported_hash
        .as_ref()
        .is_none_or(|imported| [hash(&all_ours), hash(&ours)].contains(imported));
    for (key, text) in theirs.iter().filter(|(key, text)| ours.get(*key) != Some(text)) {
        match ours.get(key) {
            _ if is_unchanged_there => {
                change.set.remove(*key);
                differences.note(format!(
                    "the metadata key {key} of {path} was changed in this cluster, and stays so"
                ));
            }
            Some(own) if imported_hash.is_none() => {
                differences.note(format!(
                    "the metadata key {key} of {path} changes from {own:?} to {text:?}"
                ));
            }
            Some(_) if !is_unchanged_here => {
                change.set.remove(*key);
                origin.entries_hash.clone_from(&imported_hash);
                differences.conflict(format!(
                    "the metadata key {key} of {path} differs, and both clusters have changed its metadata; make it the \
                     same in both: symbolon metadata set"
                ));
            }
            _ => {}
        }
    }
    MetadataChange {
        set: change.set,
        ..MetadataChange::default()
    }
}

/// Names the settings that differ, which an import does not overwrite. An interrupted import leaves such differences too.
fn compare_settings(
    path: &Path,
    source: &v1::MetadataReply,
    stored: &v1::MetadataReply,
    differences: &mut Differences,
) {
    let (theirs, ours) = (source.settings.unwrap_or_default(), stored.settings.unwrap_or_default());
    let keeps_more = theirs.max_versions != 0 && (ours.max_versions == 0 || ours.max_versions > theirs.max_versions);
    let text = format!(
        "{path} has other settings than in the other cluster (max versions {}, CAS required {}): symbolon metadata set",
        theirs.max_versions, theirs.cas_required
    );
    if keeps_more || theirs.cas_required && !ours.cas_required {
        differences.conflict(text);
    } else if theirs != ours {
        differences.note(text);
    }
}

/// Translates the marks of leaks, which name versions of the other cluster, and never lowers those of `stored`. `origin`
/// includes the version that is being imported.
pub(super) fn renumber_leak_marks(metadata: &mut MetadataChange, origin: &Origin, stored: &v1::MetadataReply) {
    let first_copy = |is_wanted: &dyn Fn(u64) -> bool| {
        let mut copies = origin.source_versions.iter();
        copies
            .find(|(_, source_version)| is_wanted(**source_version))
            .map(|(version, _)| *version)
    };
    let next_version = origin.source_versions.keys().next_back().map(|version| version + 1);
    for key in [LEAKED_KEY, LEAKED_BEFORE_KEY] {
        let Some(mark) = metadata.set.get(key).and_then(|text| text.parse::<u64>().ok()) else {
            continue;
        };
        metadata.set.remove(key);
        let translated = match key {
            LEAKED_KEY => first_copy(&|source_version| source_version == mark),
            _ => first_copy(&|source_version| source_version >= mark).or(next_version),
        };
        let own_mark = stored.custom.iter().find(|entry| entry.key == key);
        if let Some(version) = translated.max(own_mark.and_then(|entry| entry.text.parse().ok())) {
            metadata.set.insert(key.to_owned(), version.to_string());
        }
    }
}

/// Returns the change that copies the custom metadata and the settings in `metadata` to a new secret.
fn copy_of(metadata: &v1::MetadataReply) -> MetadataChange {
    let settings = metadata.settings.unwrap_or_default();
    let entries = metadata.custom.iter().filter(|entry| !origin::is_local_key(&entry.key));
    MetadataChange {
        set: entries.map(|entry| (entry.key.clone(), entry.text.clone())).collect(),
        replace: true,
        max_versions: Some(settings.max_versions),
        cas_required: Some(settings.cas_required),
        ..MetadataChange::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn secret(entries: &str) -> v1::MetadataReply {
        let entry = |pair: &str| {
            let (key, text) = pair.split_once('=').unwrap();
            v1::MetadataEntry {
                key: key.to_owned(),
                text: text.to_owned(),
            }
        };
        v1::MetadataReply {
            custom: entries.split_whitespace().map(entry).collect(),
            ..v1::MetadataReply::default()
        }
    }

    #[test]
    fn only_entries_that_this_cluster_has_left_alone_follow_the_other_one() {
        let path = symbolon_cli_common::session::secret_path("prod/key").unwrap();
        for (theirs, ours, expected, has_conflict) in [
            ("a=2", "a=1", Some("2"), false),
            ("a=2 b=1", "a=1 c=1", Some("2"), false),
            ("a=1", "a=own", None, false),
            ("a=1", "", None, false),
            ("a=2", "a=2", Some("2"), false),
            ("a=2", "a=own", None, true),
        ] {
            let (imported, mut differences) = (secret("a=1"), Differences::default());
            let mut origin = Origin::of(None, &imported);
            merge(&path, (&imported, None), &mut origin, &mut differences);
            let first_hash = origin.entries_hash.clone();
            let change = merge(
                &path,
                (&secret(theirs), Some(&secret(ours))),
                &mut origin,
                &mut differences,
            );
            let found = (
                change.set.get("a").map(String::as_str),
                differences.require_no_conflicts().is_err(),
            );
            assert_eq!(found, (expected, has_conflict), "{theirs} into {ours}");
            assert!(
                !has_conflict || origin.entries_hash == first_hash,
                "the next import must see the conflict too"
            );
        }
    }

    #[test]
    fn the_summary_of_a_rotation_is_never_a_conflict() {
        let path = symbolon_cli_common::session::secret_path("rotation/secrets/prod/key").unwrap();
        let (mut origin, mut differences) = (Origin::of(None, &secret("")), Differences::default());
        merge(&path, (&secret("due=1"), None), &mut origin, &mut differences);
        let change = merge(
            &path,
            (&secret("due=2"), Some(&secret("due=3"))),
            &mut origin,
            &mut differences,
        );
        assert!(change.set.is_empty() && differences.is_empty());
    }

    #[test]
    fn a_mark_of_a_leak_names_the_same_values_here_and_is_never_lowered() {
        let mut origin = Origin::of(None, &secret(""));
        origin.source_versions.extend([(1, 2), (2, 3)]);
        for (theirs, ours, expected) in [
            ("leaked_before=2", "", "1"),
            ("leaked_before=3", "leaked_before=1", "2"),
            ("leaked_before=4", "", "3"),
            ("leaked_before=2", "leaked_before=3", "3"),
            ("leaked=2", "", "1"),
            ("leaked=1", "", ""),
        ] {
            let mut change = copy_of(&secret(theirs));
            renumber_leak_marks(&mut change, &origin, &secret(ours));
            assert_eq!(
                change.set.into_values().collect::<String>(),
                expected,
                "{theirs} into {ours}"
            );
        }
    }
}
