//! Compares the versions of one secret in two clusters: which imported ones must be revoked, and whether a new one may be
//! imported on top of them.

use symbolon_cli_common::bulk_write::ImportItem;
use symbolon_cli_common::failure::Error;
use symbolon_cli_common::marks::ImportedVersion;
use symbolon_client::{Client, Code, Opened, v1};
use symbolon_recovery::revocation::Revocation;
use symbolon_recovery::secrets::{holds_rules, is_rotation_record, rule_set_of_keys};
use symbolon_wire::limits::METADATA_ENTRIES_MAX;
use symbolon_wire::path::Path;

use crate::differences::Differences;
use crate::metadata;
use crate::origin::{self, CHECKED_KEY, DIFFERS_KEY, Origin, REPLACE_KEY};
use crate::possible_copies::{note_deleted_versions, report_missing_expiry, report_possible_copies};
use crate::recent_changes::Undeletions;
use crate::restrictions::{has_more_hosts, is_lease_role};
use crate::rule_set_keys::has_same_key;
use crate::source_cluster::{READ_PURPOSE, SourceSecret, in_other_cluster};

/// Deletes or destroys the imported versions whose originals were deleted or destroyed. Returns whether the latest
/// version is among them.
pub(super) fn carry_revocations(
    secret: &SourceSecret,
    stored: &v1::MetadataReply,
    origin: &Origin,
    differences: &mut Differences,
) -> bool {
    let path = secret.target.as_str();
    let source_versions = &secret.metadata.versions;
    let (mut to_destroy, mut to_delete) = (Vec::new(), Vec::new());
    for version in stored.versions.iter().filter(|version| !version.destroyed) {
        let Some(source_number) = origin.source_versions.get(&version.version) else {
            continue;
        };
        match source_versions.iter().find(|source| source.version == *source_number) {
            Some(source) if source.destroyed => to_destroy.push(version.version),
            Some(source) if source.deleted && !version.deleted => to_delete.push(version.version),
            None if is_displaced(*source_number, &secret.metadata) => to_destroy.push(version.version),
            Some(_) if version.version == stored.latest && is_abandoned(secret, stored, origin) => {
                to_delete.push(version.version)
            }
            _ => {}
        }
    }
    if secret.rule_set_folder().is_some()
        && secret.read_error.is_some()
        && to_destroy.pop_if(|last| *last == stored.latest).is_some()
    {
        differences.restriction_conflict(path, format!(
            "version {} of {path} is not destroyed yet, because nothing could replace it; repair it in the other cluster",
            stored.latest
        ));
    }
    let is_latest_revoked = to_destroy.contains(&stored.latest) || to_delete.contains(&stored.latest);
    differences.revocations.extend(Revocation::destroy(path, to_destroy));
    differences.revocations.extend(Revocation::delete(path, to_delete));
    report_possible_copies(path, (&secret.metadata, stored), origin, differences);
    note_deleted_versions(path, (&secret.metadata, stored), origin, differences);
    report_missing_expiry(secret, stored, origin, differences);
    report_deleted_originals(secret, stored, differences);
    is_latest_revoked
}

/// When moving back, names the versions that are only deleted here, although the other cluster has destroyed their copies.
fn report_deleted_originals(secret: &SourceSecret, stored: &v1::MetadataReply, differences: &mut Differences) {
    let originals = Origin::of(Some(&secret.metadata), stored).source_versions;
    let destroyed = secret
        .metadata
        .versions
        .iter()
        .filter(|copy| copy.destroyed && !exceeds_limit(copy.version, &secret.metadata));
    for original in destroyed.filter_map(|copy| originals.get(&copy.version)) {
        if *original > origin::marked_version(stored, origin::KEEP_KEY)
            && stored
                .versions
                .iter()
                .any(|version| version.version == *original && version.deleted && !version.destroyed)
        {
            differences.conflict(format!(
                "the other cluster has destroyed its copy of a version that is only deleted here: symbolon destroy {} \
                 --versions {original}",
                secret.target
            ));
        }
    }
}

/// Returns whether the latest version is a readable copy of a value that the other cluster has replaced, and that cluster
/// no longer serves any.
pub(super) fn is_abandoned(secret: &SourceSecret, stored: &v1::MetadataReply, origin: &Origin) -> bool {
    let latest = stored.versions.last().filter(|latest| !latest.deleted);
    let original = latest.and_then(|latest| origin.source_versions.get(&latest.version));
    secret.latest.is_none()
        && secret.read_error.is_none()
        && original.is_some_and(|original| (1..secret.metadata.latest).contains(original))
}

/// Returns whether `secret` has too many newer versions to keep `version`, so that nobody need have chosen to destroy it.
pub(super) fn exceeds_limit(version: u64, secret: &v1::MetadataReply) -> bool {
    let limit = secret.settings.unwrap_or_default().max_versions;
    is_displaced(version, secret) || limit != 0 && version + limit <= secret.latest
}

/// Returns whether a version was destroyed and forgotten, because `secret` had reached the maximum number of versions.
pub(super) fn is_displaced(version: u64, secret: &v1::MetadataReply) -> bool {
    let oldest = secret.versions.first().map_or(0, |oldest| oldest.version);
    (1..oldest).contains(&version)
}

/// Returns whether `version` of `source` was itself imported from `stored`. That is a conflict if it is outdated there.
pub(super) fn is_copy_of(
    stored: &v1::MetadataReply,
    (source, version): (&v1::MetadataReply, u64),
    path: &str,
    differences: &mut Differences,
) -> bool {
    let origin = Origin::of(Some(source), stored);
    let Some(&original) = origin.source_versions.get(&version) else {
        return false;
    };
    let (theirs, ours) = (
        metadata::comparable_entries(source),
        metadata::comparable_entries(stored),
    );
    let is_changed_there = theirs != ours && origin.entries_hash != Some(metadata::hash(&theirs))
        || metadata::has_changed_twice(source, origin.own_revision) && has_more_hosts(&ours, &theirs);
    metadata::compare_settings(path, source.settings.unwrap_or_default(), stored, differences);
    let is_outdated = stored
        .versions
        .last()
        .is_none_or(|latest| latest.version != original || latest.deleted);
    if is_outdated {
        differences.conflict(format!(
            "{path} is skipped, because the other cluster only has an outdated copy from this one; check that you have not \
             swapped the two contexts"
        ));
    }
    if is_rotation_record(path) {
        // Its entries are derived from its value.
    } else if is_changed_there || !is_outdated && !metadata::is_included(source, stored, &origin.source_versions) {
        differences.restriction_conflict(path, format!(
            "{path} was imported from this cluster, and has other metadata there; make it the same: symbolon metadata set"
        ));
    } else if theirs != ours && !is_outdated {
        differences.note(format!("{path} has metadata that only this cluster has"));
    }
    true
}

/// Returns whether this cluster has moved on from `latest`, so that it must not be imported. If so, this says why.
pub(super) fn is_superseded(
    (path, latest): (&str, &Opened),
    stored: &v1::MetadataReply,
    (origin, restored_ms): (&Origin, Option<u64>),
    differences: &mut Differences,
) -> bool {
    // A rollback is dated when an import notices it, which may be after its repair.
    let record = origin::imported_from(stored, origin.cluster.as_deref().unwrap_or_default());
    let is_older = |copy: &ImportedVersion| (1..origin.created_ms(latest.version)).contains(&copy.source_created_ms);
    let is_newest = record.is_some_and(|(_, copies)| copies.iter().all(is_older));
    if origin.source_versions.values().max() > Some(&latest.version)
        && !is_newest
        && Some(origin.created_ms(latest.version)) < restored_ms
    {
        let text = format!(
            "{path} gets no new value, because the other cluster may have an older one since its restore; store the right \
             one there"
        );
        // Between two restores, a newer value can have got a lower number.
        let newest_import = origin.source_versions.values().next_back();
        match newest_import > Some(&latest.version) {
            true => differences.note(text),
            false => differences.conflict(text),
        }
        return true;
    }
    let Some(copy) = superseded_copy(latest, stored, origin) else {
        return false;
    };
    match !copy.destroyed && origin.source_versions.contains_key(&copy.version) {
        true => differences.conflict(format!(
            "{path} is deleted only in this cluster, perhaps by an earlier import; delete it in the other too, or: \
             symbolon undelete {path} --versions {}",
            copy.version
        )),
        false => differences.note(format!(
            "{path} was changed or destroyed in this cluster since its import, and stays so; the imported value is version {} there", latest.version
        )),
    }
    true
}

/// Returns the version that shows that `latest` was imported before, and has been replaced, deleted or destroyed in
/// this cluster since. Importing it again would undo that.
fn superseded_copy<'a>(latest: &Opened, stored: &'a v1::MetadataReply, origin: &Origin) -> Option<&'a v1::VersionInfo> {
    let was_imported = origin
        .source_versions
        .values()
        .any(|version| *version == latest.version);
    let current = stored.versions.last().filter(|_| was_imported)?;
    match origin.source_versions.get(&current.version) {
        Some(version) if *version == latest.version => current.deleted.then_some(current),
        // The other cluster was restored to an earlier version, which may have been revoked since.
        Some(original) => {
            // An import has revoked an outdated value that was stored again here.
            let is_outdated = (1..latest.version).contains(original) && !is_revoked_only_here(current, stored, origin);
            let is_copy = |copy: &&v1::VersionInfo| origin.source_versions.get(&copy.version) == Some(&latest.version);
            let copies = stored.versions.iter().filter(is_copy);
            copies
                .chain((!is_outdated).then_some(current))
                .find(|version| version.deleted)
        }
        None => Some(current),
    }
}

/// Returns when the oldest imported version of `stored` that is deleted now was created.
pub(super) fn oldest_deleted_copy_ms(stored: &v1::MetadataReply, origin: &Origin) -> Option<u64> {
    let is_deleted_copy = |copy: &&v1::VersionInfo| copy.deleted && origin.source_versions.contains_key(&copy.version);
    stored.versions.iter().find(is_deleted_copy).map(|copy| copy.created_ms)
}

/// Explains why `item` is skipped, if its value may be that of an imported version which somebody has deleted or destroyed
/// in this cluster.
pub(super) async fn describe_revival(
    item: &ImportItem,
    (old, source_path): (&Client, &Path),
    (client, undeletions): (&Client, &mut Undeletions),
    stored: &v1::MetadataReply,
    origin: &Origin,
) -> Result<Option<String>, Error> {
    let is_deleted_by_import = |copy: &v1::VersionInfo| {
        let is_replaced_rule = holds_rules(item.path.as_str()) && copy.version < stored.latest;
        !copy.destroyed
            && (is_replaced_rule || Some(copy.version) == origin.last_revoked && origin.has_handled(copy.version))
    };
    for copy in stored.versions.iter().rev().filter(|copy| copy.deleted) {
        let Some(&original) = origin
            .source_versions
            .get(&copy.version)
            .filter(|original| **original != 0)
        else {
            continue;
        };
        if is_cumulative(item.path.as_str())
            && copy.version == stored.latest
            && is_revoked_only_here(copy, stored, origin)
        {
            return Ok(Some(describe_possible_revival(&item.path, copy.version)));
        }
        match old.get(source_path.as_str(), Some(original), READ_PURPOSE).await {
            Ok(original) if original.value.expose() == item.value.as_slice() => {
                // The newest copy of this value decides. After an undeletion, an operator may have deleted it again.
                if is_deleted_by_import(copy)
                    && (holds_rules(item.path.as_str())
                        || undeletions.include(client, item.path.as_str(), copy).await == Some(false))
                {
                    break;
                }
                return Ok(Some(format!(
                    "{} is skipped, because the other cluster has stored the value again that was deleted or destroyed here as \
                 version {}; replace it there, or if it is still good, store it here",
                    item.path, copy.version
                )));
            }
            Ok(original) if has_same_key(original.value.expose(), &item.value) && !is_deleted_by_import(copy) => {
                return Ok(Some(format!(
                    "{} is skipped, because it has the key that was deleted or destroyed here as version {}; replace it there: \
                     symbolon --context OLD data rekey",
                    item.path, copy.version
                )));
            }
            Err(error) if error.code != Code::NotFound && !error.are_fragments_lost() => {
                return Err(in_other_cluster(error).because(format!("{source_path} cannot be compared")));
            }
            // The other cluster may only have tidied up, after it has stored the same value again.
            Err(_) if !is_deleted_by_import(copy) && is_revoked_only_here(copy, stored, origin) => {
                return Ok(Some(describe_possible_revival(&item.path, copy.version)));
            }
            // An import has deleted the copy, but an operator may have revoked it again since.
            Err(_) if !holds_rules(item.path.as_str()) && needs_check(copy, stored) => {
                let is_destroyed_only_here = copy.destroyed && origin.undestroyed_originals.contains(&original);
                if is_destroyed_only_here || undeletions.include(client, item.path.as_str(), copy).await == Some(true) {
                    return Ok(Some(describe_possible_revival(&item.path, copy.version)));
                }
            }
            _ => {}
        }
    }
    Ok(None)
}

/// Returns whether each version at `path` contains what the previous one had: the keys of a rule set, or the settings of a
/// gateway, such as a rotation or a lease's role.
pub(super) fn is_cumulative(path: &str) -> bool {
    rule_set_of_keys(path).is_some() || matches!(path.split_once('/'), Some(("leases" | "rotation", _)))
}

/// Returns whether the deleted `copy` was revoked by choice and not by an import, and no operator has checked it.
pub(super) fn is_revoked_only_here(copy: &v1::VersionInfo, stored: &v1::MetadataReply, origin: &Origin) -> bool {
    let is_own = !origin.has_handled(copy.version) || Some(copy.version) == origin.last_withdrawn;
    is_own && needs_check(copy, stored)
}

/// Returns whether the deleted `copy` was not merely displaced, and no operator has confirmed that new values differ from it.
fn needs_check(copy: &v1::VersionInfo, stored: &v1::MetadataReply) -> bool {
    copy.version > origin::marked_version(stored, DIFFERS_KEY) && !exceeds_limit(copy.version, stored)
}

fn describe_possible_revival(path: &Path, version: u64) -> String {
    format!(
        "{path} is skipped, because its version {version} was deleted or destroyed in this cluster, perhaps by an \
         earlier import, and may have had the same value; if not: symbolon metadata set {path} {DIFFERS_KEY}={version}"
    )
}

/// Explains why no new version may be imported on top of `stored`, if that would lose data of either cluster.
pub(super) fn describe_harm(
    (path, is_person): (&Path, bool),
    stored: &v1::MetadataReply,
    origin: &Origin,
    (source_version, exported_version): (u64, Option<u64>),
) -> Option<String> {
    // A copy differs from its original only if a restore has lost its fragments. Version 2 then replaces it.
    let is_repair = stored.latest == 1 && origin.source_versions.get(&1) == Some(&source_version);
    if is_person && !is_repair {
        return Some(format!(
            "each cluster has created its own key for the person at {path}, so this one cannot reveal that person in the \
             other's copies; tokenize that data again, and then: symbolon metadata set {path} {CHECKED_KEY}=1"
        ));
    }
    if origin.source_versions.is_empty() && stored.custom.len() >= METADATA_ENTRIES_MAX {
        return Some(format!(
            "{path} differs, and has no room for the metadata that shows which value is newer; store the right one in both"
        ));
    }
    // The record of an earlier import may have been removed, and builds before it have written none.
    let may_be_revoked_copy = |version: &&v1::VersionInfo| {
        let number = version.version;
        let may_have_same_value = match origin.source_versions.get(&number) {
            // A restore has replaced the original, so neither value is left to compare.
            Some(original) => *original == 0 && number == stored.latest,
            None if Some(&number) > origin.source_versions.keys().next_back() => true,
            // A value may have been stored in both clusters.
            None => !exceeds_limit(number, stored) && !origin.may_have_dropped(number),
        };
        version.deleted && may_have_same_value && number > origin::marked_version(stored, DIFFERS_KEY)
    };
    if let Some(revoked) = stored.versions.iter().rfind(may_be_revoked_copy) {
        return Some(describe_possible_revival(path, revoked.version));
    }
    // Each version of these is an edit of the previous one, so it lacks what a restore has lost.
    let holds_restrictions = holds_rules(path.as_str()) || is_lease_role(path.as_str());
    let is_lost = |original: &u64| holds_restrictions && !(1..=source_version).contains(original);
    let own_latest = stored
        .versions
        .last()
        .filter(|latest| origin.source_versions.get(&latest.version).is_none_or(is_lost));
    let follows_import = !origin.source_versions.is_empty()
        || origin
            .forgotten_copy
            .or(exported_version)
            .is_some_and(|copy| copy < stored.latest);
    if let Some(own) = own_latest
        .filter(|own| !own.deleted && follows_import && own.version != origin::marked_version(stored, REPLACE_KEY))
    {
        // Copying keys by hand could undo a rekey or `--store`.
        let choice = match rule_set_of_keys(path.as_str()) {
            Some(_) => "To",
            None => "Store the right one in both; or to",
        };
        let caveat = match holds_restrictions || is_rotation_record(path.as_str()) {
            true => ", which undoes each rule, pause or limit that only this cluster has",
            false => "",
        };
        return Some(format!(
            "{path} has a new value in each cluster, and this one keeps its own. {choice} take \
             the other's{caveat}: symbolon metadata set {path} {REPLACE_KEY}={}",
            own.version
        ));
    }
    let limit = stored.settings?.max_versions;
    let is_excess = |number: &u64| limit != 0 && number + limit <= stored.latest + 1;
    let versions = stored.versions.iter().filter(|version| !version.destroyed);
    let mut displaced = versions.map(|version| version.version).filter(is_excess);
    let version = displaced.find(|number| {
        !origin.source_versions.contains_key(number) && *number != origin::marked_version(stored, REPLACE_KEY)
    })?;
    let command = match version == stored.latest {
        true => format!("symbolon metadata set {path} {REPLACE_KEY}={version}"),
        false => format!("symbolon destroy {path} --versions {version}"),
    };
    Some(format!(
        "{path} is skipped, because importing it would destroy this cluster's version {version}; keep more in both clusters: \
         symbolon metadata set {path} --max-versions N; or to give it up: {command}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_versions_before_the_oldest_listed_one_are_displaced() {
        let version = |version| v1::VersionInfo {
            version,
            ..v1::VersionInfo::default()
        };
        let secret = v1::MetadataReply {
            versions: vec![version(3), version(4)],
            ..v1::MetadataReply::default()
        };
        let displaced: Vec<u64> = (0..7).filter(|number| is_displaced(*number, &secret)).collect();
        assert_eq!(displaced, [1, 2]);
    }
}
