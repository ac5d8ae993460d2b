//! Checks the copies that an import does not update: those outside its folder, and those that `--to` has put elsewhere.

use std::collections::{BTreeMap, BTreeSet};

use symbolon_cli_common::bulk_write::fetch_metadata;
use symbolon_cli_common::failure::Error;
use symbolon_cli_common::progress::while_waiting;
use symbolon_client::{Client, v1};
use symbolon_data::erase::{is_erased, is_hidden};
use symbolon_recovery::revocation::cluster_time_ms;
use symbolon_recovery::secrets::ROTATION_RECORDS;
use symbolon_wire::Code;
use symbolon_wire::path::Path;

use crate::differences::Differences;
use crate::equal_values::uncompared_versions;
use crate::hidden_copies;
use crate::metadata::comparable_entries;
use crate::missing_originals::{describe_hidden_original, lost_versions};
use crate::origin::{self, Origin};
use crate::possible_copies::report_possible_copies;
use crate::restrictions::{defines_rule_set, has_withdrawn_hosts, is_outdated_role, is_personal, lacks_rule_set};
use crate::source_cluster::{Source, short_id};
use crate::versions::is_displaced;

/// Adds a conflict if `copy` is outdated, and its original has another path. `originals` are those of `source`, by id.
pub(super) fn report_moved_copy(
    (path, copy): (&str, &v1::MetadataReply),
    (source, originals): (&Source, &BTreeMap<String, &v1::MetadataReply>),
    differences: &mut Differences,
) {
    let original = origin::imported_from(copy, &source.cluster).and_then(|(id, _)| originals.get(id));
    if let Some(defect) = original.and_then(|original| describe_outdated(path, (original, copy), source.now_ms)) {
        differences.restriction_conflict(
            path,
            format!("{path} {defect}; repeat its import with --to, and give it the original's rule set, if any"),
        );
    } else if let Some(original) = original
        && Origin::of(Some(copy), original)
            .source_versions
            .get(&copy.latest)
            .is_some_and(|version| *version < original.latest)
    {
        differences.note(format!(
            "{path} is older than its original; to update it, repeat its import with --to"
        ));
    }
}

/// Adds a conflict if `copy` holds the rules or keys of a renamed rule set that lacks a change or an erasure. `unmatched`
/// has the metadata of this cluster's secrets that `source` lacks.
pub(super) fn report_moved_rule_set(
    (path, copy): (&str, &v1::MetadataReply),
    source: &Source,
    unmatched: &BTreeMap<&str, v1::MetadataReply>,
    differences: &mut Differences,
) {
    let Some((id, imported)) = origin::imported_from(copy, &source.cluster).filter(|_| is_rule_set_in_use(path, copy))
    else {
        return;
    };
    let original = source
        .secrets
        .iter()
        .find(|secret| hex::encode(&secret.metadata.secret) == id);
    let Some((original, (folder, _))) = original.zip(path.rsplit_once('/')) else {
        return;
    };
    let people = format!("{}/people", original.path.split().0);
    let lacks_erasure = source.secrets.iter().any(|key| {
        let (parent, person) = key.path.split();
        parent == people
            && is_left_out(&key.metadata)
            && !unmatched
                .get(format!("{folder}/people/{person}").as_str())
                .is_some_and(is_left_out)
    });
    if lacks_erasure
        || imported
            .iter()
            .all(|copy| copy.source_version != original.metadata.latest)
    {
        differences.restriction_conflict(path, describe_moved_rule_set(path));
    }
}

/// Returns whether the person with this `key` is erased or hidden.
pub(super) fn is_left_out(key: &v1::MetadataReply) -> bool {
    is_erased(key) || is_hidden(key)
}

fn is_rule_set_in_use(path: &str, copy: &v1::MetadataReply) -> bool {
    defines_rule_set(path) && copy.versions.last().is_some_and(|latest| !latest.deleted)
}

fn describe_moved_rule_set(path: &str) -> String {
    format!("{path} belongs to an outdated rule set; repeat its import with --to")
}

/// The secrets outside an imported folder, which must be current before anybody gets more access.
pub(super) struct OutsideCheck {
    pub(super) folder: String,
    /// When the other cluster was last restored or rolled back.
    pub(super) restored_ms: Option<u64>,
    /// The copies that this machine has imported. A listing may lack them.
    pub(super) known_paths: BTreeSet<String>,
}

impl OutsideCheck {
    /// Adds a conflict about permissions if more access could expose one of those secrets. Returns whether all of them
    /// could be compared.
    pub(super) async fn run(&self, clients: (&Client, &Client), differences: &mut Differences) -> bool {
        let result = report_outside(clients, self, differences).await;
        if let Err(error) = &result {
            differences.permission_conflict(format!(
                "the secrets outside {} cannot be compared: {}",
                self.folder, error.message
            ));
        }
        result.is_ok()
    }
}

/// Reports the copies outside the folder whose originals in `old` are revoked. Imported agents could read those too.
async fn report_outside(
    (old, client): (&Client, &Client),
    check: &OutsideCheck,
    differences: &mut Differences,
) -> Result<(), Error> {
    let (folder, restored_ms) = (&check.folder, check.restored_ms);
    let listed = match while_waiting("listing", client.secrets_below("")).await {
        Err(error) if error.code == Code::Denied => {
            differences.note(format!("revocations of secrets outside {folder} are not carried over"));
            Vec::new()
        }
        result => result?,
    };
    let prefix = format!("{folder}/");
    let known_paths = check.known_paths.iter().map(String::as_str);
    let paths: BTreeSet<&str> = listed.iter().map(Path::as_str).chain(known_paths).collect();
    let paths: Vec<&str> = paths.into_iter().filter(|path| !path.starts_with(&prefix)).collect();
    let originals = while_waiting("comparing", fetch_metadata(old, &paths)).await;
    let copies = while_waiting("comparing", fetch_metadata(client, &paths)).await;
    let (cluster, now_ms, mut moved) = (short_id(old), cluster_time_ms(old).await?, Vec::new());
    let (mut maybe_lost, mut visible) = (Vec::new(), BTreeMap::new());
    for (path, results) in paths.iter().zip(originals.into_iter().zip(copies)) {
        if let Ok(copy) = &results.1
            && restored_ms.is_some()
            && !is_personal(path)
            && !matches!(&results.0, Err(error) if error.code == Code::Denied)
        {
            maybe_lost.push((*path, copy.clone()));
            visible.extend(
                results
                    .0
                    .iter()
                    .map(|original| (hex::encode(&original.secret), original.clone())),
            );
        }
        if let Ok(copy) = &results.1
            && origin::imported_from(copy, &cluster).is_some()
            && results
                .0
                .as_ref()
                .ok()
                .is_none_or(|original| origin::has_other_origin(copy, original))
        {
            moved.push((*path, copy.clone()));
        }
        let (original, copy) = match results {
            (original, Err(error)) if error.code == Code::Denied && check.known_paths.contains(*path) => {
                differences.permission_conflict(match original {
                    Ok(_) => format!(
                        "you cannot see the copy of {path} here, which may be outdated; allow yourself readMetadata here, \
                         and use --access without a folder"
                    ),
                    Err(_) => hidden_copies::describe(path),
                });
                continue;
            }
            (Err(error), _) | (_, Err(error)) if error.code == Code::NotFound => continue,
            (Err(error), _) | (_, Err(error)) if error.code == Code::Denied => {
                differences.note(format!(
                    "you may not see whether the other cluster has revoked the value of {path}"
                ));
                continue;
            }
            (original, copy) => (original?, copy?),
        };
        report_outdated_copy(path, (&original, &copy), now_ms, differences);
        if defines_rule_set(path) && is_rule_set_outdated((old, client), (path, path), (&original, &copy)).await? {
            differences.permission_conflict(format!(
                "the rule set of {path} differs in the other cluster; use --access without a folder"
            ));
        }
    }
    if moved.is_empty() && maybe_lost.is_empty() {
        return Ok(());
    }
    // A copy that was imported with --to names only the id of its original.
    let originals = metadata_by_id(old).await?;
    let by_id = originals
        .iter()
        .map(|(id, (_, original))| (id, original))
        .chain(&visible)
        .map(|(id, original)| (id.clone(), original))
        .collect();
    for (path, copy) in maybe_lost {
        let lost = lost_versions(&copy, (&cluster, restored_ms.unwrap_or_default()), &by_id);
        if lost.last() > Some(&origin::checked_version(&copy)) {
            differences.permission_conflict(format!(
                "the other cluster has lost the original of {path} in a restore; import its folder too"
            ));
        }
    }
    for (path, copy) in moved {
        match origin::imported_from(&copy, &cluster).and_then(|(id, _)| originals.get(id)) {
            Some((original_path, original)) => {
                report_outdated_copy(path, (original, &copy), now_ms, differences);
                if is_rule_set_in_use(path, &copy)
                    && is_rule_set_outdated((old, client), (original_path, path), (original, &copy)).await?
                {
                    differences.permission_conflict(describe_moved_rule_set(path));
                }
            }
            None => match describe_hidden_original((path, &copy), (&cluster, restored_ms)) {
                Some(text) => differences.permission_conflict(text),
                None => differences.note(format!("you cannot see the original of {path} in the other cluster")),
            },
        }
    }
    Ok(())
}

/// Names the secret of `old` that has the path of the imported `folder`, and so is not in it.
pub(super) async fn report_secret_at_folder(
    (old, client): (&Client, &Client),
    folder: &str,
    differences: &mut Differences,
) -> Result<(), Error> {
    let if_visible = |result: Result<v1::MetadataReply, Error>| match result {
        Err(error) if matches!(error.code, Code::NotFound | Code::Denied) => Ok(None),
        result => result.map(Some),
    };
    let Some(original) = if_visible(old.metadata(folder).await)? else {
        return Ok(());
    };
    let (copy, now_ms) = (if_visible(client.metadata(folder).await)?, cluster_time_ms(old).await?);
    let text = format!("the secret {folder} is not in the folder of that name, so import its parent folder");
    match copy.and_then(|copy| describe_outdated(folder, (&original, &copy), now_ms)) {
        Some(defect) => differences.restriction_conflict(folder, format!("{text}; it {defect}")),
        None => differences.note(text),
    }
    Ok(())
}

/// Names the secrets in `folder` that only `old` rotates. Their rotation records are in another folder.
pub(super) async fn report_missing_rotations(
    (old, client): (&Client, &Client),
    (folder, to): (&str, Option<&str>),
    differences: &mut Differences,
) {
    let records = match old.secrets_below(&format!("{ROTATION_RECORDS}{folder}")).await {
        Err(error) if matches!(error.code, Code::NotFound | Code::Denied | Code::BadPath) => return,
        Err(error) => {
            return differences.note(format!("the rotations in {folder} cannot be listed: {}", error.message));
        }
        Ok(records) => records,
    };
    let is_active = |record: &v1::MetadataReply| record.versions.last().is_some_and(|latest| !latest.deleted);
    let paths: Vec<&str> = records.iter().map(Path::as_str).collect();
    for (record_path, record) in paths.iter().zip(fetch_metadata(old, &paths).await) {
        let path = record_path.trim_start_matches(ROTATION_RECORDS);
        let target = path.replacen(folder, to.unwrap_or(folder), 1);
        // A record that is listed, but cannot be read, probably is active.
        let is_rotated_there = record.as_ref().map_or(true, is_active);
        if is_rotated_there
            && !client
                .metadata(&format!("{ROTATION_RECORDS}{target}"))
                .await
                .is_ok_and(|record| is_active(&record))
        {
            differences.note(format!(
                "{target} is not rotated here, and the other cluster's next rotation outdates it; when its programs move, \
                 import the folder rotation too, or: symbolon rotation add {target}"
            ));
        }
    }
}

/// Returns the paths and the metadata of all secrets that the user may see, by their ids.
pub(super) async fn metadata_by_id(client: &Client) -> Result<BTreeMap<String, (String, v1::MetadataReply)>, Error> {
    let listed = match while_waiting("listing", client.secrets_below("")).await {
        Err(error) if error.code == Code::Denied => Vec::new(),
        result => result?,
    };
    let paths: Vec<&str> = listed.iter().map(Path::as_str).collect();
    let results = while_waiting("comparing", fetch_metadata(client, &paths))
        .await
        .into_iter();
    results
        .zip(paths)
        .filter(|(result, _)| !result.as_ref().is_err_and(|error| error.code == Code::Denied))
        .map(|(result, path)| result.map(|secret| (hex::encode(&secret.secret), (path.to_owned(), secret))))
        .collect()
}

/// Adds a conflict if `copy` has a value that an import of its folder would revoke or restrict.
fn report_outdated_copy(
    path: &str,
    (original, copy): (&v1::MetadataReply, &v1::MetadataReply),
    now_ms: u64,
    differences: &mut Differences,
) {
    if let Some(defect) = describe_outdated(path, (original, copy), now_ms) {
        differences.permission_conflict(format!(
            "{path} {defect}; import its folder too, or use --access without a folder"
        ));
    }
}

fn describe_outdated(
    path: &str,
    (original, copy): (&v1::MetadataReply, &v1::MetadataReply),
    now_ms: u64,
) -> Option<&'static str> {
    let has_value = |secret: &v1::MetadataReply| {
        secret
            .versions
            .last()
            .is_some_and(|latest| !latest.deleted && !(1..=now_ms).contains(&latest.expires_ms))
    };
    let mut origin = Origin::of(Some(copy), original);
    origin.has_source_expired = !has_value(original) && original.versions.last().is_some_and(|latest| !latest.deleted);
    let source_version = origin.source_versions.get(&copy.latest).copied();
    let is_outdated = source_version.is_some_and(|version| (1..original.latest).contains(&version));
    if is_outdated && has_value(copy) && !has_value(original) || has_revoked_copy((original, copy), &origin) {
        return Some("has a value that the other cluster has deleted or destroyed, or no longer serves");
    }
    let mut possible_copies = Differences::default();
    report_possible_copies(path, (original, copy), &origin, &mut possible_copies);
    let may_lack_restriction = lacks_rule_set(original, Some(copy))
        || is_outdated_role(path, (original, copy))
        || has_withdrawn_hosts(&comparable_entries(copy), &comparable_entries(original), &origin)
        || !uncompared_versions(original, copy, &origin).is_empty()
        || possible_copies.has_conflicts();
    may_lack_restriction.then_some("may lack a restriction of the other cluster")
}

/// Returns whether this cluster has the rule set `name`, and that is not a current copy of its namesake in `old`, or of
/// the one from which `--to` has copied it.
pub(super) async fn has_outdated_rule_set((old, client): (&Client, &Client), name: &str) -> Result<bool, Error> {
    for path in ["keys", "rules"].map(|part| format!("data/{name}/{part}")) {
        let copy = match client.metadata(&path).await {
            Err(error) if error.code == Code::NotFound => continue,
            result => result?,
        };
        let found = match (old.metadata(&path).await, origin::imported_from(&copy, &short_id(old))) {
            (Err(error), Some((id, _))) if error.code == Code::NotFound => metadata_by_id(old).await?.remove(id),
            (Err(error), None) if error.code == Code::NotFound => None,
            (result, _) => Some((path.clone(), result?)),
        };
        if let Some((original_path, original)) = found
            && original.secret != copy.secret
            && is_rule_set_outdated((old, client), (&original_path, &path), (&original, &copy)).await?
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns whether the latest rules or keys at `original_path`, or an erasure in their rule set, have not been imported.
async fn is_rule_set_outdated(
    (old, client): (&Client, &Client),
    (original_path, copy_path): (&str, &str),
    (original, copy): (&v1::MetadataReply, &v1::MetadataReply),
) -> Result<bool, Error> {
    if Origin::of(Some(copy), original)
        .source_versions
        .values()
        .all(|version| *version != original.latest)
    {
        return Ok(true);
    }
    let Some((folder, copy_folder)) = original_path.strip_suffix("rules").zip(copy_path.strip_suffix("rules")) else {
        return Ok(false);
    };
    let people = old.secrets_below(&format!("{folder}people")).await?;
    let people: Vec<&str> = people.iter().map(Path::as_str).collect();
    for (person, original) in people.iter().zip(fetch_metadata(old, &people).await) {
        if is_left_out(&original?) {
            match client.metadata(&person.replacen(folder, copy_folder, 1)).await {
                Ok(copy) if is_left_out(&copy) => {}
                Err(error) if error.code != Code::NotFound => return Err(error),
                _ => return Ok(true),
            }
        }
    }
    Ok(false)
}

/// Returns whether a version of `stored` was imported from one that is now deleted or destroyed, unlike it.
fn has_revoked_copy((original, stored): (&v1::MetadataReply, &v1::MetadataReply), origin: &Origin) -> bool {
    stored.versions.iter().any(|copy| {
        let Some(&number) = origin.source_versions.get(&copy.version) else {
            return false;
        };
        match original.versions.iter().find(|source| source.version == number) {
            Some(source) => source.deleted && !copy.deleted || source.destroyed && !copy.destroyed,
            None => is_displaced(number, original) && !copy.destroyed,
        }
    })
}
