//! Compares the secrets of another cluster with those of this one. The latest value of each is imported, with its expiry,
//! metadata and settings. Deletions, destructions and erasures apply to the versions that were imported before.

use std::collections::BTreeSet;

use symbolon_cli_common::bulk_write::{self, Change, ImportItem};
use symbolon_cli_common::failure::Error;
use symbolon_cli_common::output::{format_count, say};
use symbolon_cli_common::progress::while_waiting;
use symbolon_client::{Client, v1};
use symbolon_data::RuleSetFolders;
use symbolon_data::erase::{is_erased, values_folder_of_key};
use symbolon_recovery::revocation::Revocation;
use symbolon_recovery::secrets::rule_set_of_keys;
use symbolon_wire::Code;
use symbolon_wire::limits::METADATA_ENTRIES_MAX;
use symbolon_wire::path::Path;

use crate::differences::Differences;
use crate::equal_values::describe_rollback;
use crate::hidden_copies;
use crate::late_revocations::Original;
use crate::metadata::{self, renumber_leak_marks};
use crate::origin::{self, KnownCopy, Origin};
use crate::outside_copies::report_moved_copy;
use crate::recent_changes::Undeletions;
use crate::restrictions::{self, defines_rule_set, is_personal};
use crate::rule_set_keys::{KeyChange, report_own_rule_set};
use crate::selection::{Candidate, Selection};
use crate::source_cluster::{Source, SourceSecret};
use crate::versions::{describe_harm, describe_revival, oldest_deleted_copy_ms};

/// Returns the secrets to import from `old`, each with what that changes, and adds everything else to `differences`. `client`
/// is `None` if this cluster has no policies yet, so that it can neither have nor show a secret. If values are held
/// back, only the metadata that restricts them is imported.
pub(super) async fn compare(
    (old, client): (&Client, Option<&Client>),
    mut source: Source,
    is_held_back: bool,
    differences: &mut Differences,
) -> Result<Vec<(ImportItem, Change)>, Error> {
    let stored = match client {
        Some(client) => stored_metadata(client, &source.secrets).await,
        None => vec![Ok(None); source.secrets.len()],
    };
    if let Some(mut rule_sets) = client.map(RuleSetFolders::new) {
        for secret in source.secrets.iter_mut().filter(|secret| !secret.is_in_rule_set) {
            secret.is_in_rule_set = rule_sets.may_contain(secret.target.as_str()).await;
        }
    }
    report_other_origins(&source, &stored, differences);
    let Source {
        cluster,
        restored_ms,
        secrets,
        targets,
        ..
    } = source;
    let has_all_metadata = secrets.len() == targets.len();
    let mut selection = Selection {
        cluster,
        restored_ms,
        is_held_back,
        skipped_rule_sets: differences.skipped_rule_sets.iter().cloned().collect(),
        ..Selection::default()
    };
    selection
        .find_erased_spellings(old, (&secrets, &stored), differences)
        .await;
    let mut paths_with_rules = BTreeSet::new();
    // Keys come before the values of the same rule set, because `people` sorts before `values`.
    for (mut secret, stored) in secrets.into_iter().zip(stored) {
        let copy = stored.as_ref().map(Option::as_ref);
        if let Ok(Some(copy)) = copy
            && !Origin::of(Some(copy), &secret.metadata)
                .source_versions
                .contains_key(&copy.latest)
        {
            secret.read_leaked_versions(old).await;
        }
        differences.originals.insert(
            secret.target.to_string(),
            Original::of(&secret, copy.unwrap_or_default()),
        );
        let is_crowded = matches!(copy, Ok(Some(copy)) if copy.custom.len() + 2 > METADATA_ENTRIES_MAX);
        differences
            .crowded_paths
            .extend(is_crowded.then(|| secret.target.to_string()));
        let lacks_rule_set =
            !matches!(copy, Ok(None)) && restrictions::lacks_rule_set(&secret.metadata, copy.unwrap_or_default());
        differences.is_comparing_rules = defines_rule_set(secret.target.as_str()) || lacks_rule_set;
        paths_with_rules.extend(differences.is_comparing_rules.then(|| secret.target.clone()));
        match stored {
            Ok(stored) => {
                let versions = stored.as_ref().map(|stored| (stored.latest, stored.metadata_version));
                selection.add(client, &secret, stored, differences).await;
                let revocation = differences
                    .revocations
                    .last()
                    .filter(|last| last.subject == secret.target.as_str() && !last.hides_person());
                differences
                    .compared_versions
                    .extend(revocation.map(|last| last.subject.clone()).zip(versions));
            }
            Err(error) if error.code == Code::Denied => {
                selection.skipped_rule_sets.extend(secret.rule_set_folder());
                report_hidden(&secret, differences);
            }
            Err(error) => return Err(error.because(format!("{} cannot be compared", secret.target))),
        }
    }
    differences.is_complete = has_all_metadata;
    if !selection.unreadable_paths.is_empty() {
        let secrets = format_count(selection.unreadable_paths.len(), "secret", "secrets");
        let paths = selection.unreadable_paths.join(", ");
        say(&format!(
            "note: skipped {secrets} whose latest version is deleted or expired: {paths}"
        ));
    }

    let Selection {
        items,
        candidates,
        metadata_items,
        mut skipped_rule_sets,
        revoked_paths,
        ..
    } = selection;
    if !items.is_empty() {
        bulk_write::check(&items)?;
    }
    let changes = match client {
        Some(client) => while_waiting("comparing", bulk_write::compare(client, &items)).await?,
        None => vec![Change::New; items.len()],
    };
    let mut writes: Vec<_> = metadata_items
        .into_iter()
        .map(|item| (item, Change::Metadata))
        .collect();
    let (mut renumbered_count, mut keys_with_store) = (0, Vec::new());
    let with_new_values = candidates
        .iter()
        .zip(&changes)
        .filter(|(_, change)| change.writes_value());
    let times = with_new_values
        .filter_map(|(candidate, _)| oldest_deleted_copy_ms(candidate.stored.as_ref()?, &candidate.origin));
    let mut undeletions = Undeletions::since(times.min().unwrap_or_default());
    // The keys come first among the secrets of a rule set.
    for ((mut item, mut change), candidate) in items.into_iter().zip(changes).zip(candidates) {
        differences.is_comparing_rules = paths_with_rules.contains(&item.path);
        let keys = KeyChange::of(client.filter(|_| change.writes_value()), &item, &candidate).await;
        keys_with_store.extend(
            keys.as_ref()
                .filter(|keys| keys.starts_storing)
                .map(|_| item.path.clone()),
        );
        skipped_rule_sets.extend(report_own_rule_set(
            (&item, &change),
            (&candidate, keys.as_ref()),
            differences,
        ));
        if skipped_rule_sets
            .iter()
            .any(|folder| item.path.as_str().starts_with(folder))
        {
            continue;
        }
        let conflict = match candidate.stored.as_ref().filter(|_| change.writes_value()).zip(client) {
            Some(_) if differences.paths_with_lost_copies.contains(item.path.as_str()) => Some(format!(
                "{} gets no new value until you have kept or destroyed its copy",
                item.path
            )),
            Some((stored, client)) if candidate.origin.source_versions.is_empty() => {
                describe_rollback(client, &item, stored).await
            }
            Some((stored, client)) => {
                describe_revival(
                    &item,
                    (old, &candidate.source_path),
                    (client, &mut undeletions),
                    stored,
                    &candidate.origin,
                )
                .await?
            }
            None => None,
        };
        let conflict = conflict.or_else(|| keys?.describe_harm(&item.path, &candidate.source_path));
        if is_held_back || conflict.is_some() {
            let new_rule_set = candidate.rule_set_folder.filter(|_| candidate.stored.is_none());
            skipped_rule_sets.extend(new_rule_set.filter(|_| conflict.is_some()));
            conflict.into_iter().for_each(|text| differences.conflict(text));
            if let (Some(stored), Some(metadata)) = (&candidate.stored, &mut item.metadata)
                && !candidate.origin.source_versions.is_empty()
                && restrictions::keep_restrictions(stored, metadata, &candidate.origin)
            {
                writes.push((item, Change::Metadata));
            }
            continue;
        }
        let is_renumbered = candidate.stored.is_none() && candidate.source_version != 1;
        if decide_write((&mut item, &mut change), candidate, differences) {
            renumbered_count += usize::from(is_renumbered);
            writes.push((item, change));
        }
    }
    differences.is_comparing_rules = false;
    keys_with_store.retain(|path| {
        !writes
            .iter()
            .any(|(item, change)| item.path == *path && change.writes_value())
    });
    for name in keys_with_store
        .iter()
        .filter_map(|path| rule_set_of_keys(path.as_str()))
    {
        differences.conflict(format!(
            "the rule set {name} shows erased people here until it gets the other cluster's keys; if the other \
             conflicts take time: symbolon data add {name} --replace --store"
        ));
    }
    report_unreplaced(revoked_paths, &writes, differences);
    if renumbered_count > 0 {
        say(&format!(
            "note: the latest version of {} becomes version 1 here, so change any program that names a version",
            format_count(renumbered_count, "secret", "secrets")
        ));
    }
    Ok(writes)
}

/// Names the secrets among `revoked_paths` that get no new value.
fn report_unreplaced(
    mut revoked_paths: BTreeSet<Path>,
    writes: &[(ImportItem, Change)],
    differences: &mut Differences,
) {
    for (item, _) in writes.iter().filter(|(_, change)| change.writes_value()) {
        revoked_paths.remove(&item.path);
    }
    for path in revoked_paths {
        differences.note(format!(
            "{path} will have no readable value here until an import succeeds, because the imported one was revoked"
        ));
    }
}

/// Checks the copies that `--to` has put where `source` has a different secret.
fn report_other_origins(
    source: &Source,
    stored: &[Result<Option<v1::MetadataReply>, Error>],
    differences: &mut Differences,
) {
    let originals = source.metadata_by_id();
    for (secret, stored) in source.secrets.iter().zip(stored) {
        if let Ok(Some(copy)) = stored
            && origin::has_other_origin(copy, &secret.metadata)
        {
            report_moved_copy((secret.target.as_str(), copy), (source, &originals), differences);
        }
    }
}

/// Handles a secret whose metadata the user may not see in this cluster.
fn report_hidden(secret: &SourceSecret, differences: &mut Differences) {
    let path = secret.target.as_str();
    // An erasure can be repeated, and without it the imported rule set would show this person.
    match secret.is_person() && is_erased(&secret.metadata) {
        true => differences.revocations.push(Revocation::erase(path)),
        false => {
            let has_revoked_version = secret.metadata.versions.iter().any(|version| version.deleted);
            differences.unprotected_paths.extend(
                (has_revoked_version || restrictions::is_lease_role(path) && secret.metadata.latest > 1)
                    .then(|| path.to_owned()),
            );
            differences.conflict(format!(
            "{path} is skipped, because you may not see it in this cluster; once the policies allow that, import again"
        ));
        }
    }
}

/// Corrects `change`, which so far compares only the latest values, and completes the metadata of `item`. Returns false
/// if the secret is skipped.
fn decide_write(
    (item, change): (&mut ImportItem, &mut Change),
    candidate: Candidate,
    differences: &mut Differences,
) -> bool {
    // The stored version has the right value, but it is about to be deleted or destroyed, or would expire at the wrong time.
    if (candidate.is_latest_revoked || has_outdated_expiry(&candidate, item))
        && matches!(change, Change::None | Change::Metadata)
    {
        *change = Change::Changed {
            version: item.expected_version.unwrap_or_default(),
            content_type: item.content_type.clone().unwrap_or_default(),
        };
    }
    let writes_value = change.writes_value();
    let has_copy = !writes_value || !candidate.origin.source_versions.is_empty();
    match (&candidate.stored, &mut item.metadata) {
        // An interrupted import has not written the settings.
        (_, Some(metadata)) if has_copy && candidate.is_just_created => {
            let settings = candidate.source_settings;
            (metadata.max_versions, metadata.cas_required) = (Some(settings.max_versions), Some(settings.cas_required));
            item.replaces_settings = true;
        }
        (Some(stored), _) => {
            metadata::compare_settings(item.path.as_str(), candidate.source_settings, stored, differences)
        }
        (None, _) => {}
    }
    if let Some(stored) = candidate.stored.as_ref().filter(|_| writes_value)
        && let Some(conflict) = describe_harm(
            (&item.path, candidate.is_person),
            stored,
            &candidate.origin,
            (candidate.source_version, candidate.exported_version),
        )
    {
        match candidate.is_person && origin::checked_version(stored) > 0 {
            true => differences.note(format!("{} keeps this cluster's own key", item.path)),
            false => differences.conflict(conflict),
        }

        // A secret that was never imported is this cluster's own, and so is its metadata.
        let was_imported = !candidate.origin.source_versions.is_empty();
        if !was_imported && (item.metadata.as_ref()).is_some_and(|change| !metadata::is_applied(change, stored)) {
            differences.note(format!(
                "the metadata of {} stays as it is too, so the other cluster's hosts and rule set do not apply to it",
                item.path
            ));
        }
        let prepare = |metadata| {
            restrictions::prepare_without_value((&item.path, stored), metadata, &candidate.origin, differences)
        };
        *change = Change::Metadata;
        return was_imported && item.metadata.as_mut().is_some_and(prepare);
    }
    let path = item.path.as_str();
    if differences.changed_roles.contains_key(path)
        || restrictions::is_lease_role(path) && writes_value && candidate.stored.is_some()
    {
        differences.changed_roles.insert(path.to_owned(), true);
    }
    record_origin((item, change), candidate, differences);
    true
}

/// Returns whether the latest version is the copy of an earlier one than `item`, and expires at another time.
fn has_outdated_expiry(candidate: &Candidate, item: &ImportItem) -> bool {
    let latest = candidate.stored.as_ref().and_then(|stored| stored.versions.last());
    latest.is_some_and(|copy| {
        let original = candidate.origin.source_versions.get(&copy.version);
        original.is_some_and(|original| *original != candidate.source_version) && copy.expires_ms != item.expires_ms
    })
}

/// Returns the metadata that each of `secrets` has in this cluster, if it exists here.
async fn stored_metadata(client: &Client, secrets: &[SourceSecret]) -> Vec<Result<Option<v1::MetadataReply>, Error>> {
    let paths: Vec<&str> = secrets.iter().map(|secret| secret.target.as_str()).collect();
    let results = while_waiting("comparing", bulk_write::fetch_metadata(client, &paths)).await;
    let if_exists = |result: Result<_, Error>| match result {
        Err(error) if error.code == Code::NotFound => Ok(None),
        result => result.map(Some),
    };
    results.into_iter().map(if_exists).collect()
}

/// Adds the version that `item` has or will get in this cluster to its origin, and the origin to its metadata.
fn record_origin((item, change): (&mut ImportItem, &mut Change), candidate: Candidate, differences: &mut Differences) {
    let (mut origin, source_version) = (candidate.origin, candidate.source_version);
    let stored = candidate.stored.unwrap_or_default();
    let is_own_version = stored.latest != 0 && !origin.source_versions.contains_key(&stored.latest);
    let version = match change {
        Change::New | Change::Changed { .. } => stored.latest + 1,
        Change::Metadata | Change::None => stored.latest,
    };
    if is_own_version && version > stored.latest {
        differences.note(format!(
            "{} has another value in this cluster, which stays as version {}, even if only its expiry differs",
            item.path, stored.latest
        ));
    }
    let Some(metadata) = &mut item.metadata else { return };
    let is_recorded = origin.source_versions.insert(version, source_version) == Some(source_version);
    renumber_leak_marks(metadata, &origin, &stored);
    match candidate.rotation_summary.map(|summary| summary.to_change(version)) {
        Some(Ok(summary)) => {
            metadata.set.extend(summary.set);
            metadata.remove = summary.remove;
        }
        Some(Err(error)) => differences.note(format!("{} gets no summary: {}", item.path, error.message)),
        None => {}
    }
    if *change == Change::Metadata && metadata::is_applied(metadata, &stored) {
        *change = Change::None;
    }
    let stored_keys = stored.custom.iter().map(|entry| &entry.key);
    let other_keys: BTreeSet<&String> = stored_keys.chain(metadata.set.keys()).collect();
    if other_keys.iter().filter(|key| **key != origin::METADATA_KEY).count() >= METADATA_ENTRIES_MAX {
        if other_keys.len() > METADATA_ENTRIES_MAX {
            *change = Change::None;
            let text = format!(
                "{} is skipped, because its metadata does not fit; remove an entry in both clusters",
                item.path
            );
            return differences.restriction_conflict(item.path.as_str(), text);
        }
        return differences.note(format!(
            "{} has no room for more metadata, so a later import cannot replace, delete or destroy it",
            item.path
        ));
    }
    let is_current = is_recorded && origin.has_same_entries_hash_as(&stored) && metadata::is_applied(metadata, &stored);
    if *change == Change::None && (!is_current || item.replaces_settings) {
        *change = Change::Metadata;
    }
    metadata.set.insert(origin::METADATA_KEY.to_owned(), origin.to_text());
    if stored.latest == 0 {
        // Initial entries do not count as a change of the metadata.
        origin.own_revision = Some(0);
        let mut entries = metadata.set.clone();
        entries.insert(origin::METADATA_KEY.to_owned(), origin.to_text());
        item.initial_entries = entries
            .into_iter()
            .map(|(key, text)| v1::MetadataEntry { key, text })
            .collect();
    }
    if !is_personal(item.path.as_str()) {
        let copy = differences.known_copies.entry(origin.copy_key(item.path.as_str()));
        let metadata_version = stored.metadata_version + 1;
        copy.or_insert(KnownCopy {
            version,
            metadata_version,
        });
    } else if values_folder_of_key(item.path.as_str()).is_some() {
        hidden_copies::record_person(&mut differences.known_copies, &item.path);
    }
}
