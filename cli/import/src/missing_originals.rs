//! Reports the secrets that only this cluster has, and the imported versions whose originals a restore has lost.

use std::collections::{BTreeMap, BTreeSet};

use symbolon_cli_common::bulk_write::fetch_metadata;
use symbolon_cli_common::failure::Error;
use symbolon_cli_common::marks::ImportedVersion;
use symbolon_cli_common::progress::while_waiting;
use symbolon_client::{Client, v1};
use symbolon_recovery::revocation::describe_versions;
use symbolon_wire::Code;
use symbolon_wire::path::Path;

use crate::differences::Differences;
use crate::equal_values::has_same_value;
use crate::origin::{self, CHECKED_KEY};
use crate::outside_copies::{metadata_by_id, report_moved_copy, report_moved_rule_set};
use crate::restrictions::is_personal;
use crate::source_cluster::Source;
use crate::versions::is_displaced;

/// Names what this cluster has below `folder`, and `source` lacks. If that was restored, it may have
/// forgotten a version that was imported and then destroyed.
pub(super) async fn report(
    (old, client): (&Client, &Client),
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
    let unmatched = fetch_unmatched(client, &listed, source, differences).await?;
    let mut originals = source.metadata_by_id();
    // `--to` may have brought copies from other folders here.
    let has_unknown_original =
        |copy| origin::imported_from(copy, &source.cluster).is_some_and(|(id, _)| !originals.contains_key(id));
    let others = match unmatched.values().any(has_unknown_original) {
        true => metadata_by_id(old).await?,
        false => BTreeMap::new(),
    };
    originals.extend(others.iter().map(|(id, (_, original))| (id.clone(), original)));
    for (path, stored) in &unmatched {
        report_moved_copy((path, stored), (source, &originals), differences);
        report_moved_rule_set((path, stored), source, (&listed, &unmatched), differences);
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
    let by_target: BTreeMap<_, _> = source.secrets.iter().map(|secret| (&secret.target, secret)).collect();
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
        let mut lost = lost_versions(&stored, (&source.cluster, restored_ms), &originals);
        let successor = by_target
            .get(path)
            .filter(|_| lost.contains(&stored.latest) && !is_personal(path.as_str()));
        lost.retain(|number| *number > origin::checked_version(&stored));
        if let Some(secret) = successor
            && has_same_value(client, secret, stored.latest).await
        {
            lost.retain(|number| *number != stored.latest);
            // The record names only one secret, so it must stay while other copies are unchecked.
            if lost.is_empty() || !origin::has_other_origin(&stored, &secret.metadata) {
                differences.restored_originals.insert(path.to_string(), stored.latest);
            }
        }
        let (Some(versions), Some(last)) = (describe_versions(&lost), lost.last()) else {
            continue;
        };
        // Destroying a key of a rule set would erase people.
        let destruction = match path.as_str().split('/').collect::<Vec<_>>()[..] {
            ["data", rule_set, ..] if crate::restrictions::is_personal(path.as_str()) => {
                rule_sets.insert(rule_set);
                continue;
            }
            ["data", _, "keys"] => "check that".to_owned(),
            _ => {
                let numbers: Vec<String> = lost.iter().map(u64::to_string).collect();
                format!("symbolon destroy {path} --versions {}", numbers.join(","))
            }
        };
        differences.paths_with_lost_copies.insert(path.to_string());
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

/// Names the `listed` secrets that `source` lacks, and returns the metadata of those that the user may see.
async fn fetch_unmatched<'a>(
    client: &Client,
    listed: &'a [Path],
    source: &Source,
    differences: &mut Differences,
) -> Result<BTreeMap<&'a str, v1::MetadataReply>, Error> {
    let paths: Vec<&str> = listed
        .iter()
        .filter(|path| !source.targets.contains(path))
        .map(Path::as_str)
        .collect();
    let results = while_waiting("comparing", fetch_metadata(client, &paths)).await;
    let mut unmatched = BTreeMap::new();
    for (path, result) in paths.into_iter().zip(results) {
        if !result.as_ref().is_err_and(|error| error.code == Code::Denied) {
            unmatched.insert(path, result?);
        }
        differences.note(format!("{path} exists only in this cluster"));
    }
    Ok(unmatched)
}

/// Returns the readable versions of `stored` that were imported from `cluster` before its restore, and that none of
/// `originals`, which are keyed by their ids, still has.
pub(super) fn lost_versions(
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
    numbers.filter(|number| lost.contains(number)).collect()
}
