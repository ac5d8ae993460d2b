//! Carries over the metadata that restricts how a value is used, for secrets that get no new value.

use std::collections::BTreeSet;

use symbolon_cli_common::bulk_write::{Change, ImportItem};
use symbolon_cli_common::marks::{HOSTS_KEY, LEAKED_BEFORE_KEY, LEAKED_KEY, RULE_SET_KEY};
use symbolon_client::{MetadataChange, v1};
pub(super) use symbolon_data::erase::is_personal;
use symbolon_wire::limits::METADATA_ENTRIES_MAX;
use symbolon_wire::path::Path;

use crate::differences::Differences;
use crate::metadata::{Entries, comparable_entries, has_changed_twice, hash, is_applied, renumber_leak_marks};
use crate::origin::{self, Origin};

fn hosts_in(text: &str) -> BTreeSet<String> {
    let hosts = text.split([',', ' ']).filter(|host| !host.is_empty());
    hosts.map(str::to_ascii_lowercase).collect()
}

/// Reduces `change` to what restricts `stored`: fewer hosts, a first rule set, and marks of leaks. Returns whether it must be
/// written.
pub(super) fn keep_restrictions(stored: &v1::MetadataReply, change: &mut MetadataChange, origin: &Origin) -> bool {
    renumber_leak_marks(change, origin, stored);
    let ours = comparable_entries(stored);
    let own_hosts = hosts_in(ours.get(HOSTS_KEY).unwrap_or(&""));
    let hosts = change.set.remove(HOSTS_KEY).map(|text| (hosts_in(&text), text));
    change.set.retain(|key, _| {
        [LEAKED_KEY, LEAKED_BEFORE_KEY].contains(&&**key) || key == RULE_SET_KEY && !ours.contains_key(RULE_SET_KEY)
    });
    if let Some((hosts, text)) = hosts.filter(|(hosts, _)| !own_hosts.is_subset(hosts)) {
        let common: Vec<&str> = own_hosts.intersection(&hosts).map(String::as_str).collect();
        change.set.insert(
            HOSTS_KEY.to_owned(),
            if hosts.is_subset(&own_hosts) {
                text
            } else {
                common.join(",")
            },
        );
    }
    if is_applied(change, stored) {
        return false;
    }
    // The next import must not take this write for an operator's.
    let mut written = ours.clone();
    written.extend(
        [HOSTS_KEY, RULE_SET_KEY]
            .into_iter()
            .filter_map(|key| Some((key, change.set.get(key)?.as_str()))),
    );
    let record = origin::replace_entries_hash(stored, &hash(&ours), &hash(&written));
    change
        .set
        .extend(record.map(|text| (origin::METADATA_KEY.to_owned(), text)));
    true
}

/// Notes the part of `change` that must be written before anybody gains access to an imported secret.
pub(super) fn note_restrictions(
    (path, stored): (&str, &v1::MetadataReply),
    mut change: MetadataChange,
    origin: &Origin,
    differences: &mut Differences,
) {
    // Somebody may withdraw another host meanwhile.
    change.cas = Some(stored.metadata_version);
    let mut with_leaks = change.clone();
    // A mark that does not fit must not keep a host from being withdrawn.
    let is_crowded = stored.custom.len() + 3 > METADATA_ENTRIES_MAX;
    with_leaks
        .set
        .retain(|key, _| !is_crowded || key == HOSTS_KEY || key == RULE_SET_KEY);
    if !origin.source_versions.is_empty() && keep_restrictions(stored, &mut with_leaks, origin) {
        differences.restrictions_with_leaks.push((path.to_owned(), with_leaks));
    }
    change.set.retain(|key, _| key == HOSTS_KEY || key == RULE_SET_KEY);
    let rule_sets = comparable_entries(stored)
        .remove(RULE_SET_KEY)
        .zip(change.set.get(RULE_SET_KEY));
    if rule_sets.is_some_and(|(ours, theirs)| ours != theirs) {
        differences.changed_rules.insert(path.to_owned());
    }
    if !keep_restrictions(stored, &mut change, origin) {
        return;
    }
    // This cluster's own secret gets the other's metadata only together with its value.
    if origin.source_versions.is_empty() {
        differences.changed_rules.insert(path.to_owned());
    } else {
        differences.metadata_restrictions.push((path.to_owned(), change));
    }
}

/// Like [`keep_restrictions`], for a `change` that has all entries of `source`. Hosts and rule set stay as they are if only
/// this cluster has changed them.
pub(super) fn keep_source_restrictions(
    (source, stored): (&v1::MetadataReply, &v1::MetadataReply),
    change: &mut MetadataChange,
    origin: &Origin,
) -> bool {
    if origin.entries_hash == Some(hash(&comparable_entries(source))) {
        change.set.retain(|key, _| key != HOSTS_KEY && key != RULE_SET_KEY);
    }
    keep_restrictions(stored, change, origin)
}

/// Completes `change` for a secret that keeps its value in this cluster, because metadata may restrict how that value is
/// used. Returns whether it must be written.
pub(super) fn prepare_without_value(
    (path, stored): (&Path, &v1::MetadataReply),
    change: &mut MetadataChange,
    origin: &Origin,
    differences: &mut Differences,
) -> bool {
    // The restrictions apply to its next value.
    if stored.versions.iter().all(|version| version.deleted) {
        let rule_sets = comparable_entries(stored)
            .remove(RULE_SET_KEY)
            .zip(change.set.get(RULE_SET_KEY));
        if let Some((_, name)) = rule_sets.filter(|(ours, theirs)| ours != theirs) {
            differences.conflict(format!(
                "{path} has another rule set there: symbolon metadata set {path} {RULE_SET_KEY}={name}"
            ));
        }
        return keep_restrictions(stored, change, origin);
    }
    let ours = comparable_entries(stored);
    let own_hosts = hosts_in(ours.get(HOSTS_KEY).unwrap_or(&""));
    let hosts = hosts_in(change.set.get(HOSTS_KEY).map_or("", String::as_str));
    if !hosts.is_subset(&own_hosts) {
        differences.conflict(format!(
            "the metadata key {HOSTS_KEY} of {path} differs, and the new hosts may be meant for another value; make it \
             the same in both: symbolon metadata set"
        ));
        return keep_restrictions(stored, change, origin);
    }
    let stored_keys = stored.custom.iter().map(|entry| entry.key.as_str());
    let keys = stored_keys
        .chain(change.set.keys().map(String::as_str))
        .chain([origin::METADATA_KEY]);
    if BTreeSet::from_iter(keys).len() > METADATA_ENTRIES_MAX {
        let text = format!("the metadata of {path} does not fit; remove an entry in both clusters");
        differences.restriction_conflict(path.as_str(), text);
        change
            .set
            .retain(|key, _| stored.custom.iter().any(|entry| entry.key == *key));
        return keep_restrictions(stored, change, origin);
    }
    renumber_leak_marks(change, origin, stored);
    let is_current = origin.has_same_entries_hash_as(stored) && is_applied(change, stored);
    change.set.insert(origin::METADATA_KEY.to_owned(), origin.to_text());
    !is_current
}

/// Reports the restrictions of a secret without a readable value that this cluster lacks. They apply to its next value too.
pub(super) fn report_missing_restrictions(
    path: &str,
    (source, stored): (&v1::MetadataReply, Option<&v1::MetadataReply>),
    origin: &Origin,
    differences: &mut Differences,
) {
    let (theirs, ours) = (
        comparable_entries(source),
        stored.map(comparable_entries).unwrap_or_default(),
    );
    if let Some(name) = theirs
        .get(RULE_SET_KEY)
        .filter(|name| ours.get(RULE_SET_KEY) != Some(name))
    {
        let step = match stored {
            Some(_) => format!("symbolon metadata set {path} {RULE_SET_KEY}={name}"),
            None => format!("store a value there, or if the key is retired, remove its metadata key {RULE_SET_KEY}"),
        };
        differences.conflict(format!(
            "a value of {path} would be used here without the rule set that the other cluster names: {step}"
        ));
    }
    let reverse_origin = stored.map(|stored| Origin::of(Some(source), stored));
    let seen_revision = origin
        .revision
        .or(reverse_origin.as_ref().and_then(|reverse| reverse.own_revision));
    if has_changed_twice(source, seen_revision) && has_more_hosts(&ours, &theirs)
        || reverse_origin
            .iter()
            .chain([origin])
            .any(|origin| has_withdrawn_hosts(&ours, &theirs, origin))
    {
        let text = format!("{path} has {HOSTS_KEY} that the other cluster may have withdrawn");
        differences.restriction_conflict(path, text + "; make them the same in both: symbolon metadata set");
    }
}

/// Returns whether the other cluster may have withdrawn one of our hosts since the last import.
pub(super) fn has_withdrawn_hosts(ours: &Entries<'_>, theirs: &Entries<'_>, origin: &Origin) -> bool {
    let imported = origin.entries_hash.as_ref();
    imported.is_some_and(|imported| *imported != hash(theirs)) && has_more_hosts(ours, theirs)
}

pub(super) fn has_more_hosts(ours: &Entries<'_>, theirs: &Entries<'_>) -> bool {
    let [ours, theirs] = [ours, theirs].map(|entries| hosts_in(entries.get(HOSTS_KEY).unwrap_or(&"")));
    !ours.is_subset(&theirs)
}

/// Returns whether the secret at `path` holds the rules or the keys of a rule set. Both decide what agents see.
pub(super) fn defines_rule_set(path: &str) -> bool {
    matches!(path.split('/').collect::<Vec<_>>()[..], ["data", _, "rules" | "keys"])
}

/// Returns whether the secret at `path` says which privileges the leases of its readers have.
pub(super) fn is_lease_role(path: &str) -> bool {
    path.starts_with("leases/")
}

/// Returns whether both clusters have a lease role at `path`, and this one never had the other's latest version.
pub(super) fn is_outdated_role(path: &str, (source, stored): (&v1::MetadataReply, &v1::MetadataReply)) -> bool {
    let exists = |secret: &v1::MetadataReply| secret.versions.last().is_some_and(|latest| !latest.deleted);
    is_lease_role(path)
        && exists(source)
        && exists(stored)
        && origin::marked_version(stored, origin::KEEP_KEY) < stored.latest
        && Origin::of(Some(stored), source)
            .source_versions
            .values()
            .all(|version| *version != source.latest)
        && !Origin::of(Some(source), stored)
            .source_versions
            .contains_key(&source.latest)
}

/// Returns the rule set of an API key, unless the write only replaces a value that was imported before.
pub(super) fn rule_set_of_new_key<'a>(item: &'a ImportItem, change: &Change) -> Option<&'a str> {
    let mut entries = item.precondition.iter().flat_map(|stored| &stored.entries);
    let is_first = change.writes_value() && entries.all(|entry| entry.key != origin::METADATA_KEY);
    item.rule_set().filter(|_| is_first || *change == Change::New)
}

/// Returns whether `source` names a rule set that `stored` is not known to have.
pub(super) fn lacks_rule_set(source: &v1::MetadataReply, stored: Option<&v1::MetadataReply>) -> bool {
    let entry = source.custom.iter().find(|entry| entry.key == RULE_SET_KEY);
    entry.is_some_and(|entry| stored.is_none_or(|stored| !stored.custom.contains(entry)))
}
