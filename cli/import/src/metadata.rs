//! Decides which of a secret's settings and metadata entries an import copies.

use std::collections::{BTreeMap, BTreeSet};

use symbolon_cli_common::marks::{HOSTS_KEY, LEAKED_BEFORE_KEY, LEAKED_KEY, RULE_SET_KEY};
use symbolon_client::{MetadataChange, v1};
use symbolon_crypto::enc::sha256;
use symbolon_recovery::secrets::is_rotation_record;
use symbolon_wire::limits::METADATA_ENTRIES_MAX;
use symbolon_wire::path::Path;

use crate::differences::Differences;
use crate::last_import::Changed;
use crate::origin::{self, Origin};
use crate::restrictions::{has_more_hosts, lacks_rule_set};

/// Of the keys in which the clusters differ, so many are tried in all combinations to find those of the last import.
const UNCERTAIN_KEYS_MAX: usize = 8;

/// Metadata entries, by key.
pub(super) type Entries<'a> = BTreeMap<&'a str, &'a str>;

/// Returns the entries that mean the same in both clusters, because they name no version.
pub(super) fn comparable_entries(metadata: &v1::MetadataReply) -> Entries<'_> {
    let entries = metadata
        .custom
        .iter()
        .map(|entry| (entry.key.as_str(), entry.text.as_str()));
    entries
        .filter(|(key, _)| !origin::is_local_key(key) && ![LEAKED_KEY, LEAKED_BEFORE_KEY].contains(key))
        .collect()
}

/// Returns whether `stored` has all entries of `source`, which was imported from it. Marks of leaks name different versions,
/// which `originals` translates.
pub(super) fn is_included(
    source: &v1::MetadataReply,
    stored: &v1::MetadataReply,
    originals: &BTreeMap<u64, u64>,
) -> bool {
    let has_key = |metadata: &v1::MetadataReply, key: &str| metadata.custom.iter().any(|entry| entry.key == key);
    // `offset` is the distance from a mark to the last leaked version.
    let has_mark = |key, offset| {
        let last_leaked = |secret| origin::marked_version(secret, key).saturating_sub(offset);
        let original = originals
            .range(..=last_leaked(source))
            .next_back()
            .map_or(0, |(_, original)| *original);
        !has_key(source, key) || has_key(stored, key) && last_leaked(stored) >= original
    };
    let has_marks = has_mark(LEAKED_KEY, 0) && has_mark(LEAKED_BEFORE_KEY, 1);
    let ours = comparable_entries(stored);
    has_marks
        && comparable_entries(source)
            .iter()
            .all(|(key, text)| ours.get(key) == Some(text))
}

pub(super) fn hash(entries: &Entries<'_>) -> String {
    let hash = sha256(serde_json::json!(entries).to_string().as_bytes());
    format!("{:.16}", hex::encode(hash))
}

/// The outcome of [`merge`].
#[derive(Default)]
pub(super) struct Merged {
    pub(super) change: MetadataChange,
    /// Whether an entry is in conflict. It may restrict how a value is used, so the secret must get no new value.
    pub(super) has_conflict: bool,
}

/// Returns the change that gives the secret at `path` the metadata of `source`, and notes that in `origin`. An existing
/// secret, `stored`, keeps its settings and the entries that were changed in this cluster. `restored_ms` is the time of
/// the other cluster's restore.
pub(super) fn merge(
    path: &Path,
    (source, stored): (&v1::MetadataReply, Option<&v1::MetadataReply>),
    (origin, restored_ms): (&mut Origin, Option<u64>),
    differences: &mut Differences,
) -> Merged {
    let (mut change, theirs) = (copy_of(source), comparable_entries(source));
    let imported_hash = origin.entries_hash.replace(hash(&theirs));
    let imported_revision = origin.revision.replace(source.metadata_version);
    let own_revision = origin
        .own_revision
        .replace(stored.map_or(0, |stored| stored.metadata_version) + 1);
    let checked_restore = origin.restored_ms;
    origin.restored_ms = checked_restore.max(restored_ms);
    let Some(stored) = stored else {
        for entry in source.custom.iter().filter(|entry| origin::is_user_entry(entry)) {
            differences.note(format!(
                "the metadata {}={:?} of {path} is not copied, because imports use that key",
                entry.key, entry.text
            ));
        }
        return Merged {
            change,
            has_conflict: false,
        };
    };
    let ours = comparable_entries(stored);
    // The warnings of `status` follow the other cluster until a gateway publishes its own here.
    if path.as_str() == symbolon_gateway::overdue::PATH && imported_hash == Some(hash(&ours)) {
        let ended = ours.keys().filter(|key| !theirs.contains_key(*key));
        let change = MetadataChange {
            set: change.set,
            remove: ended.map(|key| (*key).to_owned()).collect(),
            ..MetadataChange::default()
        };
        return Merged {
            change,
            has_conflict: false,
        };
    }
    // These entries are derived from the value, so they are copied only with it.
    if is_rotation_record(path.as_str()) {
        return Merged::default();
    }
    let is_unchanged_there = imported_hash == origin.entries_hash;
    let imported = imported_hash
        .as_ref()
        .and_then(|imported| find_imported(&ours, &theirs, imported));
    let was_imported = |key: &str| imported.as_ref().is_some_and(|imported| imported.contains_key(key));
    let restore_reason = (restored_ms > checked_restore).then_some(Changed::MaybeRestored.describe_conflict());
    let is_untraceable = imported_hash.is_some() && imported.is_none() && !is_unchanged_there;
    let needs_check = is_untraceable && origin::checked_version(stored) < stored.latest;
    let may_have_removed_hosts = is_untraceable || imported_hash.is_none() && source.metadata_version >= 2;
    // A copy without room for its record cannot show which entries were imported.
    let lacks_room = imported_hash.is_none() && stored.custom.len() >= METADATA_ENTRIES_MAX;
    // Before the first import, each earlier change counts.
    let own_revision = own_revision.or(imported_hash.is_none().then_some(0));
    let (mut conflicts, mut suspects) = (Vec::new(), Vec::new());
    for key in stored.custom.iter().map(|entry| entry.key.as_str()) {
        if origin::is_local_key(key) || change.set.contains_key(key) {
            continue;
        }
        // An entry can grant access as well as restrict it, so it is never removed.
        match was_imported(key) {
            true => conflicts.push((key, restore_reason.unwrap_or("the other cluster has removed it"))),
            false
                if (needs_check || lacks_room) && ours.contains_key(key)
                    || key == HOSTS_KEY && may_have_removed_hosts =>
            {
                suspects.push(key)
            }
            false => differences.note(format!("{path} has the metadata key {key} only in this cluster")),
        }
    }
    for (key, text) in theirs.iter().filter(|(key, text)| ours.get(*key) != Some(text)) {
        match ours.get(key) {
            _ if is_unchanged_there
                || imported
                    .as_ref()
                    .is_some_and(|imported| imported.get(key) == Some(text)) =>
            {
                change.set.remove(*key);
                differences.note(format!(
                    "the metadata key {key} of {path} was changed in this cluster, and stays so"
                ));
            }
            Some(own) if imported_hash.is_none() => {
                differences.note(format!(
                    "the metadata key {key} of {path} is {own:?} here, and {text:?} in the other cluster"
                ));
            }
            _ if imported_hash.is_none() => {}
            _ if restore_reason.is_some() => conflicts.extend(restore_reason.map(|reason| (*key, reason))),
            _ if imported.is_none() => conflicts.push((key, "both clusters have changed its metadata")),
            _ => {}
        }
    }
    if has_changed_twice(source, imported_revision) {
        conflicts.extend(undone_there(source, stored).filter(|(key, _)| !change.set.contains_key(*key)));
    }
    if !is_unchanged_there && has_changed_twice(stored, own_revision) {
        conflicts.extend(undone_here(&ours, &theirs));
    }
    conflicts.sort_by_key(|(key, _)| *key);
    conflicts.dedup_by_key(|(key, _)| *key);
    for key in &suspects {
        differences
            .unprotected_paths
            .extend((*key == HOSTS_KEY).then(|| path.to_string()));
        differences.conflict(format!(
            "the other cluster may have removed the metadata key {key} of {path}; remove it here, or set it there too: \
             symbolon metadata set"
        ));
    }
    for (key, reason) in &conflicts {
        change.set.remove(*key);
        differences
            .unprotected_paths
            .extend((*key == HOSTS_KEY).then(|| path.to_string()));
        let changed = match restore_reason == Some(*reason) {
            true => Changed::MaybeRestored,
            false => Changed::Both,
        };
        differences.conflict(format!(
            "the metadata key {key} of {path} differs, and {reason}; {}",
            changed.describe_remedy("metadata set")
        ));
    }
    // This cluster may still take its own grant back, after the other one has made the same.
    let is_own = |key: &&str| ours.get(key) != theirs.get(key) && !change.set.contains_key(*key);
    if [HOSTS_KEY, RULE_SET_KEY].iter().any(is_own) {
        origin.own_revision = own_revision.or(origin.own_revision);
    }
    let has_conflict = !conflicts.is_empty() || !suspects.is_empty();
    if has_conflict {
        // The next import must find the same conflicts, although the other entries are written.
        let with_written = imported.map(|mut entries| {
            entries.extend(theirs.iter().filter(|(key, _)| change.set.contains_key(**key)));
            hash(&entries)
        });
        (origin.entries_hash, origin.restored_ms) = (with_written.or(imported_hash), checked_restore);
        (origin.revision, origin.own_revision) = (imported_revision, own_revision);
    }
    let change = MetadataChange {
        set: change.set,
        ..MetadataChange::default()
    };
    Merged { change, has_conflict }
}

/// Returns whether the metadata of `secret` may have changed and changed back since its `recorded` version.
pub(super) fn has_changed_twice(secret: &v1::MetadataReply, recorded: Option<u64>) -> bool {
    recorded.is_some_and(|revision| secret.metadata_version >= revision + 2)
}

/// Returns the keys, with reasons, in which `stored` has a grant that `source` may have had and taken back.
fn undone_there<'a>(
    source: &v1::MetadataReply,
    stored: &v1::MetadataReply,
) -> impl Iterator<Item = (&'a str, &'a str)> {
    let hosts = has_more_hosts(&comparable_entries(stored), &comparable_entries(source)).then_some((
        HOSTS_KEY,
        "the other cluster may have added and withdrawn the same host",
    ));
    let rule_set = lacks_rule_set(source, Some(stored))
        .then_some((RULE_SET_KEY, "the other cluster may have attached its rule set again"));
    hosts.into_iter().chain(rule_set)
}

/// Returns the keys, with reasons, in which `theirs` has a grant that this cluster may have had and taken back.
fn undone_here<'a>(ours: &Entries<'_>, theirs: &Entries<'_>) -> impl Iterator<Item = (&'a str, &'a str)> {
    let hosts =
        has_more_hosts(theirs, ours).then_some((HOSTS_KEY, "this cluster may have added and withdrawn the same host"));
    let is_switched = ours
        .get(RULE_SET_KEY)
        .zip(theirs.get(RULE_SET_KEY))
        .is_some_and(|(ours, theirs)| ours != theirs);
    hosts
        .into_iter()
        .chain(is_switched.then_some((RULE_SET_KEY, "this cluster may have gone back from that rule set")))
}

/// Returns the entries of the last import, which has recorded only their hash. Returns `None` if both clusters have changed
/// one of them since.
fn find_imported<'a>(ours: &Entries<'a>, theirs: &Entries<'a>, imported_hash: &str) -> Option<Entries<'a>> {
    let keys: BTreeSet<&str> = ours.keys().chain(theirs.keys()).copied().collect();
    let (mut uncertain, equal): (Vec<&str>, Vec<&str>) =
        keys.iter().partition(|key| ours.get(*key) != theirs.get(*key));
    uncertain.sort_by_key(|key| ours.contains_key(key) && theirs.contains_key(key));
    // By default, a key that one cluster lacks is new, and a text that differs was changed in the other cluster.
    let with_exceptions = |is_exception: &dyn Fn(usize) -> bool| {
        let entry = |(position, key): (usize, &&'a str)| match is_exception(position) {
            true => Some((*key, *theirs.get(key).or(ours.get(key))?)),
            false => Some((*key, *theirs.get(key).and(ours.get(key))?)),
        };
        uncertain.iter().chain(&equal).enumerate().filter_map(entry).collect()
    };
    let subset_count = 1_u32 << uncertain.len().min(UNCERTAIN_KEYS_MAX);
    let subsets = (0..subset_count)
        .map(|bits| with_exceptions(&|position| position < UNCERTAIN_KEYS_MAX && bits >> position & 1 == 1));
    let mut candidates = [ours.clone()].into_iter().chain(subsets);
    candidates.find(|entries| hash(entries) == imported_hash)
}

/// Returns whether `stored` already has the entries that `change` sets.
pub(super) fn is_applied(change: &MetadataChange, stored: &v1::MetadataReply) -> bool {
    let is_stored = |(key, text): (&String, &String)| {
        let mut entries = stored.custom.iter();
        entries.any(|entry| entry.key == *key && entry.text == *text)
    };
    change.set.iter().all(is_stored)
}

/// Names the settings that differ, which an import does not overwrite.
pub(super) fn compare_settings(
    path: &str,
    theirs: v1::SecretSettings,
    stored: &v1::MetadataReply,
    differences: &mut Differences,
) {
    let ours = stored.settings.unwrap_or_default();
    let keeps_more = theirs.max_versions != 0 && (ours.max_versions == 0 || ours.max_versions > theirs.max_versions);
    let text = format!(
        "{path} has other settings than in the other cluster (max versions {}, CAS required {}): symbolon metadata set",
        theirs.max_versions, theirs.cas_required
    );
    if keeps_more || theirs.cas_required && !ours.cas_required {
        differences.conflict(text);
    } else if theirs.max_versions != ours.max_versions {
        differences.note(format!(
            "{text}; each new value destroys all but the last {} here",
            ours.max_versions
        ));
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
    // The own version needs no mark if this import writes a newer one.
    if let Some(version) = origin
        .leaked_own_version
        .filter(|version| next_version <= Some(*version))
    {
        metadata.set.insert(LEAKED_KEY.to_owned(), version.to_string());
    }
}

/// Names a mark of a leak that cannot be renumbered, such as a date.
pub(super) fn note_invalid_leak_mark(path: &str, source: &v1::MetadataReply, differences: &mut Differences) {
    let mark = source.custom.iter().find(|entry| entry.key == LEAKED_KEY);
    if let Some(number) = mark
        .and_then(|mark| mark.text.parse::<u64>().ok())
        .filter(|number| *number > source.latest)
    {
        differences.note(format!(
            "the metadata {LEAKED_KEY}={number} of {path} is left out, because it names no version"
        ));
    }
}

/// Returns the change that copies the custom metadata and the settings in `metadata` to a new secret.
pub(super) fn copy_of(metadata: &v1::MetadataReply) -> MetadataChange {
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
            latest: 1,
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
            ("a=1 hosts=b.example", "a=own", None, false),
            ("a=1", "", None, false),
            ("a=2", "a=2", Some("2"), false),
            ("a=2", "a=own", None, true),
            ("", "a=1", None, true),
            ("b=1", "a=1 c=1", None, true),
            ("", "c=1", None, true),
            ("", "c=1 import-checked=1", None, false),
            ("a=2", "", None, true),
            ("a=1 b=1", "", None, false),
        ] {
            let (imported, mut differences) = (secret("a=1"), Differences::default());
            let mut origin = Origin::of(None, &imported);
            merge(&path, (&imported, None), (&mut origin, None), &mut differences);
            let Merged { change, .. } = merge(
                &path,
                (&secret(theirs), Some(&secret(ours))),
                (&mut origin, None),
                &mut differences,
            );
            let found = (
                change.set.get("a").map(String::as_str),
                differences.require_no_conflicts().is_err(),
            );
            assert_eq!(found, (expected, has_conflict), "{theirs} into {ours}");
            let mut written = secret(ours);
            written.custom.retain(|entry| !change.set.contains_key(&entry.key));
            written.custom.extend(
                change
                    .set
                    .into_iter()
                    .map(|(key, text)| v1::MetadataEntry { key, text }),
            );
            let mut next = Differences::default();
            merge(&path, (&secret(theirs), Some(&written)), (&mut origin, None), &mut next);
            assert_eq!(
                next.has_conflicts(),
                has_conflict,
                "the next import of {theirs} into {ours}"
            );
        }
    }

    #[test]
    fn a_conflict_outlasts_the_import_of_other_entries_and_values() {
        let path = symbolon_cli_common::session::secret_path("prod/key").unwrap();
        for (theirs, written, restored_ms) in [("b=2", "a=1 b=2", None), ("a=0 b=1", "a=1 b=1", Some(1_000))] {
            let imported = secret("a=1 b=1");
            let mut origin = Origin::of(None, &imported);
            merge(
                &path,
                (&imported, None),
                (&mut origin, None),
                &mut Differences::default(),
            );
            for ours in [imported, secret(written)] {
                let mut differences = Differences::default();
                let Merged { change, .. } = merge(
                    &path,
                    (&secret(theirs), Some(&ours)),
                    (&mut origin, restored_ms),
                    &mut differences,
                );
                assert!(differences.has_conflicts() && !change.set.contains_key("a"), "{theirs}");
            }
        }
    }

    #[test]
    fn the_summary_of_a_rotation_is_never_a_conflict() {
        let path = symbolon_cli_common::session::secret_path("rotation/secrets/prod/key").unwrap();
        let (mut origin, mut differences) = (Origin::of(None, &secret("")), Differences::default());
        merge(&path, (&secret("due=1"), None), (&mut origin, None), &mut differences);
        let Merged { change, .. } = merge(
            &path,
            (&secret("due=2"), Some(&secret("due=3"))),
            (&mut origin, None),
            &mut differences,
        );
        assert!(change.set.is_empty() && differences.is_empty());
    }

    #[test]
    fn the_warnings_about_rotations_follow_the_other_cluster_until_this_one_has_its_own() {
        let path = symbolon_cli_common::session::secret_path(symbolon_gateway::overdue::PATH).unwrap();
        for (ours, expected_count) in [("a=1", 1), ("a=own", 0)] {
            let (mut origin, mut differences) = (Origin::of(None, &secret("")), Differences::default());
            merge(&path, (&secret("a=1"), None), (&mut origin, None), &mut differences);
            let Merged { change, .. } = merge(
                &path,
                (&secret("b=1"), Some(&secret(ours))),
                (&mut origin, None),
                &mut differences,
            );
            assert_eq!([change.set.len(), change.remove.len()], [expected_count; 2]);
        }
    }

    #[test]
    fn another_entry_hides_no_withdrawn_host() {
        let path = symbolon_cli_common::session::secret_path("prod/key").unwrap();
        let (mut origin, mut differences) = (Origin::of(None, &secret("")), Differences::default());
        merge(&path, (&secret(""), None), (&mut origin, None), &mut differences);
        let source = v1::MetadataReply {
            metadata_version: 3,
            ..secret("owner=me")
        };
        assert!(
            merge(
                &path,
                (&source, Some(&secret("hosts=b.example"))),
                (&mut origin, None),
                &mut differences
            )
            .has_conflict
        );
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
