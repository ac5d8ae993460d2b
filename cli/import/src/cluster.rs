//! Compares the secrets of another cluster with those of this one. The latest value of each is imported, with its expiry,
//! metadata and settings. Deletions, destructions and erasures apply to the versions that were imported before.

use std::collections::BTreeSet;

use symbolon_cli_common::bulk_write::{self, Change, ImportItem, combine_failures};
use symbolon_cli_common::failure::Error;
use symbolon_cli_common::output::{format_count, say};
use symbolon_cli_common::progress::while_waiting;
use symbolon_cli_common::session::secret_path;
use symbolon_client::{Client, MetadataChange, Opened, v1};
use symbolon_data::erase::{is_erased, values_folder_of_key};
use symbolon_recovery::revocation::{Revocation, describe_versions};
use symbolon_wire::Code;
use symbolon_wire::limits::METADATA_ENTRIES_MAX;
use symbolon_wire::path::Path;
use zeroize::Zeroizing;

use crate::differences::Differences;
use crate::metadata::{self, renumber_leak_marks};
use crate::origin::{self, CHECKED_KEY, Origin};

const READ_PURPOSE: &str = "import into another cluster";

/// How much earlier than its original a copy may be dated, because each cluster has its own log time.
const CLOCK_TOLERANCE_MS: u64 = 60_000;

/// A secret of the other cluster.
pub(super) struct SourceSecret {
    /// Its path in this cluster.
    target: Path,
    metadata: v1::MetadataReply,
    /// Its latest version, unless that is deleted, destroyed or expired.
    latest: Option<Opened>,
}

/// Reads all secrets below `folder` from the cluster to import from. If `to` is given, it replaces `folder` in their
/// paths.
pub(super) async fn read(client: &Client, folder: &str, to: Option<&str>) -> Result<Vec<SourceSecret>, Error> {
    let paths = while_waiting("listing", client.secrets_below(folder)).await?;
    let names: Vec<&str> = paths.iter().map(Path::as_str).collect();
    let results = while_waiting("reading", client.get_many(&names, READ_PURPOSE)).await;
    let mut secrets = Vec::new();
    let mut failures = Vec::new();
    for (path, mut result) in paths.iter().zip(results) {
        // The latest version of a person's key may not be the one that counts.
        if values_folder_of_key(path.as_str()).is_some() && result.as_ref().is_ok_and(|key| key.version != 1) {
            result = symbolon_data::read_key(client, path.as_str(), READ_PURPOSE).await;
        }
        let latest = match result {
            Ok(secret) => Some(secret),
            Err(error) if error.code == Code::NotFound => None,
            Err(error) => {
                failures.push((path, error));
                continue;
            }
        };
        let target = match to {
            Some(to) => {
                let relative = path.as_str().strip_prefix(folder).unwrap_or(path.as_str());
                secret_path(&format!("{to}/{}", relative.trim_start_matches('/')))?
            }
            None => path.clone(),
        };
        secrets.push(SourceSecret {
            target,
            metadata: while_waiting("reading", client.metadata(path.as_str())).await?,
            latest,
        });
    }
    combine_failures(failures, paths.len()).map_or(Ok(secrets), Err)
}

/// Returns the secrets to import into `folder` and what writing each would change, and adds everything else to
/// `differences`. `client` is `None` if this cluster has no policies yet, so that it can neither have nor show a secret.
pub(super) async fn compare(
    client: Option<&Client>,
    folder: &str,
    secrets: Vec<SourceSecret>,
    differences: &mut Differences,
) -> Result<(Vec<ImportItem>, Vec<Change>), Error> {
    if let Some(client) = client {
        note_own_secrets(client, folder, &secrets, differences).await?;
    }
    let (mut items, mut origins) = (Vec::new(), Vec::new());
    let mut erased_folders = BTreeSet::new();
    let mut skipped = Vec::new();
    // Keys come before the values of the same rule set, because `people` sorts before `values`.
    for secret in secrets {
        let path = secret.target.as_str();
        let stored = match client {
            Some(client) => stored_metadata(client, path).await,
            None => Ok(None),
        };
        let stored = match stored {
            // An erasure can be repeated, and without it the imported rule set would show this person.
            Err(error)
                if error.code == Code::Denied
                    && values_folder_of_key(path).is_some()
                    && is_erased(&secret.metadata) =>
            {
                differences.revocations.push(Revocation::erase(path));
                continue;
            }
            Err(error) if error.code == Code::Denied => {
                differences.conflict(format!(
                    "{path} is skipped, because you may not see it in this cluster; once the policies allow that, import again"
                ));
                continue;
            }
            result => result?,
        };
        if let Some(values_folder) = values_folder_of_key(path) {
            match (is_erased(&secret.metadata), stored.as_ref().is_some_and(is_erased)) {
                (false, false) => {}
                (false, true) => {
                    differences.note(format!(
                        "the person at {path} was erased only in this cluster, and stays erased"
                    ));
                    erased_folders.insert(values_folder);
                    continue;
                }
                (true, true) => continue,
                (true, false) => {
                    differences.revocations.push(Revocation::erase(path));
                    continue;
                }
            }
        }
        let mut origin = Origin::of(stored.as_ref(), &secret.metadata);
        let is_latest_revoked = stored
            .as_ref()
            .is_some_and(|stored| carry_revocations(&secret, stored, &origin, differences));
        let Some(latest) = &secret.latest else {
            skipped.push(path.to_owned());
            continue;
        };
        if let Some(stored) = &stored
            && is_copy_of(stored, (&secret.metadata, latest.version), path, differences)
        {
            continue;
        }
        let copy = stored
            .as_ref()
            .and_then(|stored| superseded_copy(latest, stored, &origin));
        if let Some(copy) = copy.filter(|copy| !copy.destroyed && origin.source_versions.contains_key(&copy.version)) {
            differences.conflict(format!(
                "{path} is deleted only in this cluster, perhaps by an earlier import; delete it in the other too, or: \
                 symbolon undelete {path} --versions {}",
                copy.version
            ));
        } else if copy.is_some() {
            differences.note(format!(
                "{path} was changed or destroyed in this cluster since its import, and stays so"
            ));
        } else if !erased_folders.contains(secret.target.split().0) {
            let metadata = metadata::merge(
                &secret.target,
                (&secret.metadata, stored.as_ref()),
                &mut origin,
                differences,
            );
            items.push(import_item(&secret, latest, stored.as_ref(), metadata));
            origins.push((origin, latest.version, stored, is_latest_revoked));
        }
    }
    if !skipped.is_empty() {
        let secrets = format_count(skipped.len(), "secret", "secrets");
        let paths = skipped.join(", ");
        say(&format!(
            "note: skipped {secrets} whose latest version is deleted or expired: {paths}"
        ));
    }

    if !items.is_empty() {
        bulk_write::check(&items)?;
    }
    let mut changes = match client {
        Some(client) => while_waiting("comparing", bulk_write::compare(client, &items)).await?,
        None => vec![Change::New; items.len()],
    };
    for ((item, change), (origin, source_version, stored, is_latest_revoked)) in
        items.iter_mut().zip(&mut changes).zip(origins)
    {
        // The stored version has the right value, but it is about to be deleted or destroyed.
        if is_latest_revoked && matches!(change, Change::None | Change::Metadata) {
            *change = Change::Changed {
                version: item.expected_version.unwrap_or_default(),
                content_type: item.content_type.clone().unwrap_or_default(),
            };
        }
        let writes_value = matches!(change, Change::New | Change::Changed { .. });
        let overwritten = stored.as_ref().filter(|_| writes_value);
        if let Some(stored) = overwritten
            && let Some(conflict) = describe_harm(&item.path, stored, &origin, source_version)
        {
            match values_folder_of_key(item.path.as_str()).is_some() && origin::checked_version(stored) > 0 {
                true => differences.note(format!("{} keeps this cluster's own key", item.path)),
                false => differences.conflict(conflict),
            }
            *change = Change::None;
            continue;
        }
        record_origin((item, change), origin, (source_version, stored), differences);
    }
    Ok((items, changes))
}

async fn stored_metadata(client: &Client, path: &str) -> Result<Option<v1::MetadataReply>, Error> {
    match while_waiting("comparing", client.metadata(path)).await {
        Err(error) if error.code == Code::NotFound => Ok(None),
        result => result
            .map(Some)
            .map_err(|error| error.because(format!("{path} cannot be compared"))),
    }
}

/// Names the secrets below `folder` that only this cluster has.
async fn note_own_secrets(
    client: &Client,
    folder: &str,
    secrets: &[SourceSecret],
    differences: &mut Differences,
) -> Result<(), Error> {
    let imported: BTreeSet<&Path> = secrets.iter().map(|secret| &secret.target).collect();
    match while_waiting("listing", client.secrets_below(folder)).await {
        Ok(paths) => {
            for path in paths.iter().filter(|path| !imported.contains(path)) {
                differences.note(format!("{path} exists only in this cluster"));
            }
        }
        Err(error) if error.code == Code::Denied => {
            differences.note("you may not list the secrets that exist only in this cluster");
        }
        Err(error) => return Err(error),
    }
    Ok(())
}

/// Deletes or destroys the imported versions whose originals were deleted or destroyed. Returns whether the latest
/// version is among them.
fn carry_revocations(
    secret: &SourceSecret,
    stored: &v1::MetadataReply,
    origin: &Origin,
    differences: &mut Differences,
) -> bool {
    let path = secret.target.as_str();
    let source_versions = &secret.metadata.versions;
    let (mut to_destroy, mut to_delete, mut unknown) = (Vec::new(), Vec::new(), Vec::new());
    for version in stored.versions.iter().filter(|version| !version.destroyed) {
        let Some(source_number) = origin.source_versions.get(&version.version) else {
            let is_checked = version.version <= origin::checked_version(stored);
            unknown.extend((!version.deleted && !is_checked).then_some(version.version));
            continue;
        };
        match source_versions.iter().find(|source| source.version == *source_number) {
            Some(source) if source.destroyed => to_destroy.push(version.version),
            Some(source) if source.deleted && !version.deleted => to_delete.push(version.version),
            // The other cluster has replaced this value, and no longer serves any.
            _ if secret.latest.is_none() && version.version == stored.latest && !version.deleted => {
                let has_expired_too = *source_number == secret.metadata.latest;
                to_delete.extend((!has_expired_too).then_some(version.version));
            }
            // A version that the other cluster no longer lists was displaced by newer ones, not revoked.
            _ => {}
        }
    }
    let is_latest_revoked = to_destroy.contains(&stored.latest) || to_delete.contains(&stored.latest);
    differences.revocations.extend(Revocation::destroy(path, to_destroy));
    differences.revocations.extend(Revocation::delete(path, to_delete));
    report_possible_copies(secret, stored, (origin, &unknown), differences);
    is_latest_revoked
}

/// Reports the versions that may be copies of revoked ones. `unknown` are the readable versions that `origin` does not name.
fn report_possible_copies(
    secret: &SourceSecret,
    stored: &v1::MetadataReply,
    (origin, unknown): (&Origin, &[u64]),
    differences: &mut Differences,
) {
    let (path, source_versions) = (secret.target.as_str(), &secret.metadata.versions);
    // The record has room only for recent versions, and a restore of the other cluster may have replaced an original.
    let is_record_full = origin.source_versions.len() >= origin::VERSIONS_RECORDED_MIN;
    let first_recorded = origin.source_versions.keys().next().copied().filter(|_| is_record_full);
    let is_untraced =
        |version: &u64| origin.source_versions.get(version) == Some(&0) || Some(*version) < first_recorded;
    let readable = stored.versions.iter().filter(|version| !version.deleted);
    let untraced: Vec<u64> = readable.map(|version| version.version).filter(is_untraced).collect();
    if let Some(versions) = describe_versions(&untraced)
        && source_versions.iter().any(|source| source.deleted)
    {
        differences.conflict(format!(
            "versions of {path} were deleted or destroyed in the other cluster, and the originals of this one's \
             {versions} are no longer known: symbolon delete {path} --versions N, or symbolon destroy"
        ));
    }

    let Some(versions) = describe_versions(unknown) else {
        return;
    };
    let is_revoked = source_versions.last().is_some_and(|latest| latest.deleted);
    let has_revoked_version = source_versions.iter().any(|source| source.deleted);
    // An import copies only the latest version, so a copy of an earlier one is older than that.
    let latest_ms = source_versions.last().map_or(0, |latest| latest.created_ms);
    let is_older = |version: &v1::VersionInfo| unknown.contains(&version.version) && version.created_ms < latest_ms;
    let may_have_revoked_copy = is_revoked || has_revoked_version && stored.versions.iter().any(is_older);
    let last_imported = origin.source_versions.values().max().copied().unwrap_or_default();
    let is_unrecorded = |source: &v1::VersionInfo| source.deleted && source.version > last_imported;
    let may_be_interrupted = source_versions.iter().any(is_unrecorded);
    if may_have_revoked_copy && (origin.source_versions.is_empty() || may_be_interrupted) {
        // An earlier build, or an interrupted import, has not recorded what it imported.
        differences.conflict(format!(
            "versions of {path} were deleted or destroyed in the other cluster, but this one has {versions} of unknown \
             origin; destroy any copy: symbolon destroy {path} --versions N; if there is none: symbolon metadata set \
             {path} {}={}",
            CHECKED_KEY, stored.latest
        ));
    } else if has_revoked_version && !origin.source_versions.is_empty() {
        differences.note(format!(
            "versions of {path} were deleted or destroyed in the other cluster; this one keeps its own {versions}"
        ));
    }
}

/// Returns whether `version` of `source` was itself imported from `stored`. That is a conflict if it is outdated there.
fn is_copy_of(
    stored: &v1::MetadataReply,
    (source, version): (&v1::MetadataReply, u64),
    path: &str,
    differences: &mut Differences,
) -> bool {
    let Some(original) = Origin::of(Some(source), stored).source_versions.remove(&version) else {
        return false;
    };
    if stored
        .versions
        .last()
        .is_none_or(|latest| latest.version != original || latest.deleted)
    {
        differences.conflict(format!(
            "{path} is skipped, because the other cluster only has an outdated copy from this one; check that you have not \
             swapped the two contexts"
        ));
    } else if !metadata::is_included(source, stored) {
        differences.conflict(format!(
            "{path} was imported from this cluster, and has other metadata there; make it the same: symbolon metadata set"
        ));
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
        Some(_) => {
            let is_copy = |copy: &&v1::VersionInfo| origin.source_versions.get(&copy.version) == Some(&latest.version);
            let copies = stored.versions.iter().filter(is_copy);
            copies.chain([current]).find(|version| version.deleted)
        }
        None => Some(current),
    }
}

/// Explains why no new version may be imported on top of `stored`, if that would lose data of either cluster.
fn describe_harm(path: &Path, stored: &v1::MetadataReply, origin: &Origin, source_version: u64) -> Option<String> {
    if values_folder_of_key(path.as_str()).is_some() {
        return Some(format!(
            "each cluster has created its own key for the person at {path}, so this one cannot reveal that person in the \
             other's copies; tokenize that data again, and then: symbolon metadata set {path} {CHECKED_KEY}=1"
        ));
    }
    // The record of an earlier import may have been removed, and builds before it have written none.
    let may_be_revoked_copy = |version: &&v1::VersionInfo| {
        let is_unexplained = origin.source_versions.is_empty() && version.version > origin::checked_version(stored);
        version.deleted
            && is_unexplained
            && version.created_ms + CLOCK_TOLERANCE_MS >= origin.created_ms(source_version)
    };
    if let Some(revoked) = stored.versions.iter().rfind(may_be_revoked_copy) {
        return Some(format!(
            "{path} is skipped, because its version {0} was deleted or destroyed in this cluster, and may have had the \
             same value; if not: symbolon metadata set {path} {CHECKED_KEY}={0}",
            revoked.version
        ));
    }
    let own_latest = stored
        .versions
        .last()
        .filter(|latest| !origin.source_versions.contains_key(&latest.version));
    if let Some(own) = own_latest.filter(|own| !own.deleted && !origin.source_versions.is_empty()) {
        return Some(format!(
            "{path} has a new value in each cluster, and this one keeps its own. Store the right one in both; or to take \
             the other's: symbolon delete {path} --versions {}",
            own.version
        ));
    }
    let limit = stored.settings?.max_versions;
    let is_displaced = |number: &u64| limit != 0 && number + limit <= stored.latest + 1;
    let versions = stored.versions.iter().filter(|version| !version.destroyed);
    let mut displaced = versions.map(|version| version.version).filter(is_displaced);
    let version = displaced.find(|number| !origin.source_versions.contains_key(number))?;
    Some(format!(
        "{path} is skipped, because importing it would destroy this cluster's version {version}; keep more: symbolon \
         metadata set {path} --max-versions N"
    ))
}

fn import_item(
    secret: &SourceSecret,
    latest: &Opened,
    stored: Option<&v1::MetadataReply>,
    metadata: MetadataChange,
) -> ImportItem {
    let mut versions = secret.metadata.versions.iter();
    let version = versions.find(|version| version.version == latest.version);
    ImportItem {
        path: secret.target.clone(),
        value: Zeroizing::new(latest.value.expose().to_vec()),
        content_type: Some(latest.content_type.clone()),
        expires_ms: version.map_or(0, |version| version.expires_ms),
        metadata: Some(metadata),
        // The recorded origin names the next version, so nobody else may write that one.
        expected_version: Some(stored.map_or(0, |stored| stored.latest)),
    }
}

/// Adds the version that `item` has or will get in this cluster to its origin, and the origin to its metadata.
fn record_origin(
    (item, change): (&mut ImportItem, &mut Change),
    mut origin: Origin,
    (source_version, stored): (u64, Option<v1::MetadataReply>),
    differences: &mut Differences,
) {
    let stored = stored.unwrap_or_default();
    let is_own_version = stored.latest != 0 && !origin.source_versions.contains_key(&stored.latest);
    let version = match change {
        Change::New | Change::Changed { .. } => stored.latest + 1,
        Change::Metadata | Change::None => stored.latest,
    };
    if is_own_version && version > stored.latest {
        differences.note(format!(
            "{} has another value in this cluster, which stays as version {}",
            item.path, stored.latest
        ));
    }
    let Some(metadata) = &mut item.metadata else { return };
    let is_recorded = origin.source_versions.insert(version, source_version) == Some(source_version);
    renumber_leak_marks(metadata, &origin, &stored);
    let is_stored = |(key, text): (&String, &String)| {
        let mut entries = stored.custom.iter();
        entries.any(|entry| entry.key == *key && entry.text == *text)
    };
    if *change == Change::Metadata && metadata.set.iter().all(is_stored) {
        *change = Change::None;
    }
    let stored_keys = stored.custom.iter().map(|entry| &entry.key);
    let other_keys: BTreeSet<&String> = stored_keys.chain(metadata.set.keys()).collect();
    if other_keys.iter().filter(|key| **key != origin::METADATA_KEY).count() >= METADATA_ENTRIES_MAX {
        return differences.note(format!(
            "{} has no room for more metadata, so a later import cannot delete or destroy it",
            item.path
        ));
    }
    let is_current = is_recorded && origin.has_same_entries_hash_as(&stored) && metadata.set.iter().all(is_stored);
    if *change == Change::None && !is_current {
        *change = Change::Metadata;
    }
    metadata.set.insert(origin::METADATA_KEY.to_owned(), origin.to_text());
}
