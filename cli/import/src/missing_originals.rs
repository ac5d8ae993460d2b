//! Reports the secrets that only this cluster has, and the imported versions whose originals a restore has lost.

use std::collections::{BTreeMap, BTreeSet};

use symbolon_cli_common::bulk_write::fetch_metadata;
use symbolon_cli_common::failure::Error;
use symbolon_cli_common::marks::ImportedVersion;
use symbolon_cli_common::progress::while_waiting;
use symbolon_client::{Client, v1};
use symbolon_recovery::revocation::describe_versions;
use symbolon_recovery::secrets::rule_set_of_keys;
use symbolon_wire::Code;
use symbolon_wire::path::Path;

use crate::differences::Differences;
use crate::equal_values::has_same_value;
use crate::hidden_copies;
use crate::origin::{self, CHECKED_KEY, KEEP_KEY, Origin};
use crate::outside_copies::{is_left_out, metadata_by_id, report_moved_copy, report_moved_rule_set};
use crate::restrictions::is_personal;
use crate::source_cluster::{Source, SourceSecret};
use crate::versions::is_displaced;

/// Names what this cluster has below `folder`, and `source` lacks. If that was restored, it may have
/// forgotten a version that was imported and then destroyed.
pub(super) async fn report(
    (old, client): (&Client, &Client),
    folder: &str,
    source: &Source,
    differences: &mut Differences,
) -> Result<(), Error> {
    let known = hidden_copies::check(client, folder, source, differences).await?;
    let mut listed = match while_waiting("listing", client.secrets_below(folder)).await {
        Err(error) if error.code == Code::Denied => {
            let text = "you may not list the secrets that exist only in this cluster";
            match source.restored_ms {
                Some(_) => differences.conflict(format!("{text}, and the other one may have lost some in its restore")),
                None => differences.note(text),
            }
            if known.is_empty() {
                return Ok(());
            }
            Vec::new()
        }
        result => result?,
    };
    listed.extend(known);
    listed.sort_unstable();
    listed.dedup();
    skip_rule_sets_with_erasures(client, source, &listed, differences).await?;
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
        if origin::imported_from(stored, &source.cluster).is_some_and(|(id, _)| !originals.contains_key(id))
            && let Some(text) = describe_hidden_original((path, stored), (&source.cluster, source.restored_ms))
        {
            differences.restriction_conflict(path, text);
        }
        report_moved_copy((path, stored), (source, &originals), differences);
        report_moved_rule_set((path, stored), source, &unmatched, differences);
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
             that followed its last audit export: symbolon --context OLD data erase {rule_set} ID"
        ));
    }
    Ok(())
}

/// Describes the conflict about a readable `copy` whose original the user cannot find in `cluster`. One from before a
/// restore counts as lost instead.
pub(super) fn describe_hidden_original(
    (path, copy): (&str, &v1::MetadataReply),
    (cluster, restored_ms): (&str, Option<u64>),
) -> Option<String> {
    let (_, imported) = origin::imported_from(copy, cluster)?;
    let is_in_doubt = |imported: &ImportedVersion| {
        let is_readable = copy
            .versions
            .iter()
            .any(|version| version.version == imported.version && !version.deleted);
        is_readable
            && imported.version > origin::marked_version(copy, KEEP_KEY)
            && Some(imported.source_created_ms) >= restored_ms
    };
    imported.iter().any(is_in_doubt).then(|| format!(
        "you cannot see whether the other cluster has revoked the original of {path}; allow yourself list and readMetadata \
         there, or to keep this copy anyway: symbolon metadata set {path} {KEEP_KEY}={}",
        copy.latest
    ))
}

/// Skips each new rule set of `source` if this cluster has erased a person in another copy of it.
async fn skip_rule_sets_with_erasures(
    client: &Client,
    source: &Source,
    listed: &[Path],
    differences: &mut Differences,
) -> Result<(), Error> {
    let is_new =
        |keys: &&SourceSecret| rule_set_of_keys(keys.path.as_str()).is_some() && !listed.contains(&keys.target);
    let new_keys: Vec<&SourceSecret> = source.secrets.iter().filter(is_new).collect();
    if new_keys.is_empty() {
        return Ok(());
    }
    let paths = match while_waiting("listing", client.secrets_below("data")).await {
        Err(error) if error.code == Code::Denied => {
            differences.note("you may not see whether people are erased in another copy of a rule set");
            return Ok(());
        }
        result => result?,
    };
    for path in paths.iter().filter(|path| rule_set_of_keys(path.as_str()).is_some()) {
        let copy = match client.metadata(path.as_str()).await {
            Err(error) if error.code == Code::Denied => continue,
            result => result?,
        };
        let Some(keys) = new_keys
            .iter()
            .find(|keys| !Origin::of(Some(&copy), &keys.metadata).source_versions.is_empty())
        else {
            continue;
        };
        let (people, folder, target) = (
            format!("{}/people", keys.path.split().0),
            path.split().0,
            keys.target.split().0,
        );
        let shown = source
            .secrets
            .iter()
            .filter(|key| key.path.split().0 == people && !is_left_out(&key.metadata));
        let copies: Vec<String> = shown
            .map(|key| format!("{folder}/people/{}", key.path.split().1))
            .collect();
        let copies: Vec<&str> = copies.iter().map(String::as_str).collect();
        let results = while_waiting("comparing", fetch_metadata(client, &copies)).await;
        if results.iter().any(|result| {
            result
                .as_ref()
                .map_or_else(|error| error.code != Code::NotFound, is_left_out)
        }) {
            differences.skipped_rule_sets.insert(format!("{target}/"));
            differences.conflict(format!(
                "{target} is skipped, because it may show people who are erased in its copy {folder}; erase them in the other \
                 cluster too"
            ));
        }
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
