//! Reports the secrets that only this cluster has, and the imported versions whose originals a restore has lost.

use std::collections::{BTreeMap, BTreeSet};

use symbolon_cli_common::bulk_write::fetch_metadata;
use symbolon_cli_common::failure::Error;
use symbolon_cli_common::marks::ImportedVersion;
use symbolon_cli_common::progress::while_waiting;
use symbolon_client::{Client, v1};
use symbolon_data::erase::{is_erased, is_hidden};
use symbolon_recovery::revocation::{cluster_time_ms, describe_versions};
use symbolon_wire::Code;
use symbolon_wire::path::Path;

use crate::differences::Differences;
use crate::equal_values::uncompared_versions;
use crate::metadata::comparable_entries;
use crate::origin::{self, CHECKED_KEY, Origin};
use crate::restrictions::{defines_rule_set, has_withdrawn_hosts, lacks_rule_set};
use crate::source_cluster::{Source, short_id};
use crate::versions::is_displaced;

/// Names what this cluster has below `folder`, and `source` lacks. If that was restored, it may have
/// forgotten a version that was imported and then destroyed.
pub(super) async fn report(
    client: &Client,
    folder: &str,
    source: &Source,
    differences: &mut Differences,
) -> Result<(), Error> {
    let listed = match while_waiting("listing", client.secrets_below(folder)).await {
        Err(error) if error.code == Code::Denied => {
            let text = "you may not list the secrets that exist only in this cluster";
            match source.restored_ms {
                Some(_) => differences.conflict(format!("{text}, and the other one may have lost some in its restore")),
                None => differences.note(text),
            }
            return Ok(());
        }
        result => result?,
    };
    let originals = source.secrets.iter().map(|secret| &secret.metadata);
    let originals = originals
        .map(|metadata| (hex::encode(&metadata.secret), metadata))
        .collect();
    let unmatched: Vec<&str> = listed
        .iter()
        .filter(|path| !source.targets.contains(path))
        .map(Path::as_str)
        .collect();
    for (path, stored) in unmatched
        .iter()
        .zip(while_waiting("comparing", fetch_metadata(client, &unmatched)).await)
    {
        match stored {
            Ok(stored) if has_revoked_copy(&stored, &source.cluster, &originals) => {
                let text = format!("{path} is a copy of a value that the other cluster has deleted or destroyed");
                differences.restriction_conflict(path, text + "; repeat its import with --to");
            }
            Err(error) if error.code != Code::Denied => return Err(error),
            _ => differences.note(format!("{path} exists only in this cluster")),
        }
    }
    // A secret whose metadata cannot be read would seem lost.
    let Some(restored_ms) = source
        .restored_ms
        .filter(|_| source.secrets.len() == source.targets.len())
    else {
        return Ok(());
    };
    let paths: Vec<&str> = listed.iter().map(Path::as_str).collect();
    let metadata = while_waiting("comparing", fetch_metadata(client, &paths)).await;
    let mut rule_sets = BTreeSet::new();
    for (path, stored) in listed.iter().zip(metadata) {
        let stored = match stored {
            Err(error) if error.code == Code::Denied && source.targets.contains(path) => continue,
            Err(error) if error.code == Code::Denied => {
                differences.conflict(format!(
                    "you may not see whether {path} is a copy of a secret that the other cluster has lost in its restore"
                ));
                continue;
            }
            result => result?,
        };
        let lost = lost_versions(&stored, (&source.cluster, restored_ms), &originals);
        let (Some(versions), Some(last)) = (describe_versions(&lost), lost.last()) else {
            continue;
        };
        // Destroying a key of a rule set would erase people.
        let destruction = match path.as_str().split('/').collect::<Vec<_>>()[..] {
            ["data", rule_set, "people" | "values", ..] => {
                rule_sets.insert(rule_set);
                continue;
            }
            ["data", _, "keys"] => "check that".to_owned(),
            _ => {
                let numbers: Vec<String> = lost.iter().map(u64::to_string).collect();
                format!("symbolon destroy {path} --versions {}", numbers.join(","))
            }
        };
        differences.restriction_conflict(path.as_str(), format!(
            "the other cluster has lost the original of {versions} of {path} in a restore, perhaps after a revocation: \
             {destruction}; to keep this copy: symbolon metadata set {path} {CHECKED_KEY}={last}"
        ));
    }
    for rule_set in rule_sets {
        differences.note(format!(
            "this cluster keeps people of {rule_set} whom the other one has lost in a restore; repeat there any erasure \
             that followed its last audit export: symbolon data erase {rule_set} ID"
        ));
    }
    Ok(())
}

/// Reports the copies outside `folder` whose originals in `old` are revoked. Imported agents could read those too.
pub(super) async fn report_outside(
    (old, client): (&Client, &Client),
    folder: &str,
    differences: &mut Differences,
) -> Result<(), Error> {
    let listed = match while_waiting("listing", client.secrets_below("")).await {
        Err(error) if error.code == Code::Denied => {
            differences.note(format!("revocations of secrets outside {folder} are not carried over"));
            return Ok(());
        }
        result => result?,
    };
    let prefix = format!("{folder}/");
    let paths: Vec<&str> = listed
        .iter()
        .map(Path::as_str)
        .filter(|path| !path.starts_with(&prefix))
        .collect();
    let originals = while_waiting("comparing", fetch_metadata(old, &paths)).await;
    let copies = while_waiting("comparing", fetch_metadata(client, &paths)).await;
    let (cluster, now_ms, mut moved) = (short_id(old), cluster_time_ms(old).await?, Vec::new());
    for (path, results) in paths.iter().zip(originals.into_iter().zip(copies)) {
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
            (Err(error), _) | (_, Err(error)) if error.code == Code::NotFound => continue,
            (Err(error), _) | (_, Err(error)) if error.code == Code::Denied => {
                differences.note(format!(
                    "you may not see whether the other cluster has revoked the value of {path}"
                ));
                continue;
            }
            (original, copy) => (original?, copy?),
        };
        report_outdated_copy(path, (&original, &copy), (&cluster, now_ms), differences);
        if defines_rule_set(path) && is_rule_set_outdated((old, client), path, (&original, &copy)).await? {
            differences.permission_conflict(format!(
                "the rule set of {path} differs in the other cluster; use --access without a folder"
            ));
        }
    }
    if moved.is_empty() {
        return Ok(());
    }
    // A copy that was imported with --to names only the id of its original.
    let originals = metadata_by_id(old).await?;
    for (path, copy) in moved {
        match origin::imported_from(&copy, &cluster).and_then(|(id, _)| originals.get(id)) {
            Some(original) => report_outdated_copy(path, (original, &copy), (&cluster, now_ms), differences),
            None => differences.note(format!("you cannot see the original of {path} in the other cluster")),
        }
    }
    Ok(())
}

/// Returns the metadata of all secrets that the user may see, by their ids.
async fn metadata_by_id(client: &Client) -> Result<BTreeMap<String, v1::MetadataReply>, Error> {
    let listed = match while_waiting("listing", client.secrets_below("")).await {
        Err(error) if error.code == Code::Denied => Vec::new(),
        result => result?,
    };
    let paths: Vec<&str> = listed.iter().map(Path::as_str).collect();
    let results = while_waiting("comparing", fetch_metadata(client, &paths))
        .await
        .into_iter();
    results
        .filter(|result| !result.as_ref().is_err_and(|error| error.code == Code::Denied))
        .map(|result| result.map(|secret| (hex::encode(&secret.secret), secret)))
        .collect()
}

/// Adds a conflict if `copy` has a value that an import of its folder would revoke or restrict.
fn report_outdated_copy(
    path: &str,
    (original, copy): (&v1::MetadataReply, &v1::MetadataReply),
    (cluster, now_ms): (&str, u64),
    differences: &mut Differences,
) {
    let has_value = |secret: &v1::MetadataReply| {
        secret
            .versions
            .last()
            .is_some_and(|latest| !latest.deleted && !(1..=now_ms).contains(&latest.expires_ms))
    };
    let origin = Origin::of(Some(copy), original);
    if lacks_rule_set(original, Some(copy))
        || has_withdrawn_hosts(&comparable_entries(copy), &comparable_entries(original), &origin)
        || !uncompared_versions(copy, &origin).is_empty()
    {
        differences.permission_conflict(format!(
            "{path} may lack a restriction of the other cluster; import its folder too, or use --access without a folder"
        ));
    }
    let source_version = origin.source_versions.get(&copy.latest).copied();
    let is_outdated = source_version.is_some_and(|version| (1..original.latest).contains(&version));
    if is_outdated && has_value(copy) && !has_value(original)
        || has_revoked_copy(copy, cluster, &[(hex::encode(&original.secret), original)].into())
    {
        differences.permission_conflict(format!(
            "{path} has a value that the other cluster has deleted or destroyed, or no longer serves; import its folder too"
        ));
    }
}

/// Returns whether the latest rules or keys at `path`, or an erasure in their rule set, have not been imported.
async fn is_rule_set_outdated(
    (old, client): (&Client, &Client),
    path: &str,
    (original, copy): (&v1::MetadataReply, &v1::MetadataReply),
) -> Result<bool, Error> {
    if Origin::of(Some(copy), original)
        .source_versions
        .values()
        .all(|version| *version != original.latest)
    {
        return Ok(true);
    }
    let Some(folder) = path.strip_suffix("rules") else {
        return Ok(false);
    };
    let people = old.secrets_below(&format!("{folder}people")).await?;
    let people: Vec<&str> = people.iter().map(Path::as_str).collect();
    let is_left_out = |key: &v1::MetadataReply| is_erased(key) || is_hidden(key);
    for (person, original) in people.iter().zip(fetch_metadata(old, &people).await) {
        if is_left_out(&original?) {
            match client.metadata(person).await {
                Ok(copy) if is_left_out(&copy) => {}
                Err(error) if error.code != Code::NotFound => return Err(error),
                _ => return Ok(true),
            }
        }
    }
    Ok(false)
}

/// Returns whether a version of `stored` was imported from one of `originals` that is now deleted or destroyed, unlike it.
fn has_revoked_copy(
    stored: &v1::MetadataReply,
    cluster: &str,
    originals: &BTreeMap<String, &v1::MetadataReply>,
) -> bool {
    let Some(original) = origin::imported_from(stored, cluster).and_then(|(id, _)| originals.get(id)) else {
        return false;
    };
    let origin = Origin::of(Some(stored), original);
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

/// Returns the readable versions of `stored` that were imported from `cluster` before its restore, and that none of
/// `originals`, which are keyed by their ids, still has.
fn lost_versions(
    stored: &v1::MetadataReply,
    (cluster, restored_ms): (&str, u64),
    originals: &BTreeMap<String, &v1::MetadataReply>,
) -> Vec<u64> {
    let Some((secret_id, imported)) = origin::imported_from(stored, cluster) else {
        return Vec::new();
    };
    let is_lost = |copy: &ImportedVersion| {
        let is_original = |source: &v1::VersionInfo| {
            (source.version, source.created_ms) == (copy.source_version, copy.source_created_ms)
        };
        let is_known = originals.get(secret_id).is_some_and(|original| {
            original.versions.iter().any(is_original) || is_displaced(copy.source_version, original)
        });
        !is_known && copy.source_created_ms < restored_ms
    };
    let lost: Vec<u64> = imported.into_iter().filter(is_lost).map(|copy| copy.version).collect();
    let readable = stored.versions.iter().filter(|version| !version.deleted);
    let numbers = readable.map(|version| version.version);
    numbers
        .filter(|number| lost.contains(number) && *number > origin::checked_version(stored))
        .collect()
}
