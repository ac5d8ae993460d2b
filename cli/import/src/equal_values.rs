//! Finds the versions that were stored in this cluster with an imported value, for example by a deployment script. A
//! revocation of that value must reach them too. No hash of a value is kept, because it would outlast a destruction, so
//! what can no longer be compared is a conflict.

use symbolon_cli_common::bulk_write::ImportItem;
use symbolon_client::{Client, Code, Error, Opened, v1};
use symbolon_monitor::secrets::has_leaked;
use symbolon_recovery::revocation::describe_versions;
use symbolon_recovery::secrets::rule_set_of_keys;

use crate::differences::Differences;
use crate::origin::{self, KEEP_KEY, Origin};
use crate::possible_copies::{CLOCK_TOLERANCE_MS, confirmation, last_checked, note_revocation, note_revocations};
use crate::restrictions::is_personal;
use crate::rule_set_keys::has_same_key;
use crate::source_cluster::SourceSecret;
use crate::versions::{exceeds_limit, is_abandoned, is_displaced, is_revoked_only_here};

const READ_PURPOSE: &str = "compare before an import";

/// An imported version whose original is revoked, and with which no import has dealt yet.
struct RevokedCopy {
    version: u64,
    original: u64,
    is_original_destroyed: bool,
    /// Whether it was deleted in this cluster, and not just displaced.
    is_deleted: bool,
    value: Option<Opened>,
}

/// Adds to `origin` each version of `stored` that has the value of a revoked copy, or may have it. If later imports need
/// to know that, `stored` gets the record that will be written.
pub(super) async fn add_to_origin(
    client: &Client,
    (secret, stored): (&SourceSecret, &mut v1::MetadataReply),
    origin: &mut Origin,
    differences: &mut Differences,
) {
    let (path, before) = (secret.target.as_str(), origin.clone());
    release_kept_versions((path, stored), origin, differences);
    keep_current_value(client, (secret, stored), origin).await;
    let mut copies = revoked_copies(&secret.metadata, stored, origin);
    let own = own_versions(stored, origin);
    if !own.is_empty() && !copies.is_empty() {
        for copy in &mut copies {
            // Whatever the cause, a missing value leads to a conflict.
            copy.value = client.get(path, Some(copy.version), READ_PURPOSE).await.ok();
        }
        for version in &own {
            compare(client, (secret, version), &copies, origin, differences).await;
        }
        // This includes the equal versions now.
        copies = revoked_copies(&secret.metadata, stored, origin);
    }
    let handled = copies.iter().filter(|copy| !copy.is_deleted).map(|copy| copy.version);
    let handled: Vec<u64> = handled.collect();
    if let Some(&last) = handled.last() {
        origin.last_revoked = origin.last_revoked.max(Some(last));
        origin.last_compared = Some(stored.latest);
    }
    let is_abandoned = is_abandoned(secret, stored, origin);
    origin.last_revoked = origin.last_revoked.max(is_abandoned.then_some(stored.latest));
    for copy in stored.versions.iter().filter(|copy| !copy.deleted) {
        if origin.source_versions.contains_key(&copy.version) && origin.spared_bit(copy.version).is_some() {
            origin.spared.insert(copy.version);
        }
    }
    origin
        .spared
        .retain(|version| !(handled.contains(version) || is_abandoned && *version == stored.latest));
    let is_withdrawn = |copy: &&v1::VersionInfo| {
        let is_passed = Some(copy.version) < origin.last_revoked && origin.source_versions.contains_key(&copy.version);
        copy.deleted && is_passed && is_revoked_only_here(copy, stored, &before)
    };
    let withdrawn = stored.versions.iter().rfind(is_withdrawn).map(|copy| copy.version);
    origin.last_withdrawn = origin.last_withdrawn.max(withdrawn);
    if !origin.source_versions.is_empty() {
        note_revocations(&secret.metadata, Some(stored), origin);
    }
    if *origin != before && (!is_personal(path) || is_abandoned || !own.is_empty()) {
        // This write must not count as an operator's.
        stored.metadata_version += 1;
        origin.own_revision = origin.own_revision.map(|revision| revision + 1);
        for entry in stored
            .custom
            .iter_mut()
            .filter(|entry| entry.key == origin::METADATA_KEY)
        {
            entry.text = origin.to_text();
        }
        differences.origins.push((path.to_owned(), origin.to_text()));
    }

    match has_leaked_own_value(client, (secret, stored), origin).await {
        Ok(has_leaked) => origin.leaked_own_version = has_leaked.then_some(stored.latest),
        Err(error) => differences.conflict(format!(
            "{path} may have a value that has leaked in the other cluster: {}",
            error.message
        )),
    }
    let uncompared = uncompared_versions(&secret.metadata, stored, origin);
    if let Some((versions, last)) = describe_versions(&uncompared).zip(uncompared.last()) {
        let condition = match rule_set_of_keys(path) {
            Some(_) => "if it has the same key, as after --store, then once a newer version has replaced it",
            None if has_limit(&secret.metadata) => "if it is the same, and was not merely displaced by --max-versions",
            None => "if it is the same",
        };
        let text = format!(
            "the other cluster has revoked a value of {path} that may be that of this one's own {versions}; \
             {condition}: symbolon destroy {path} --versions N; if not: {}",
            confirmation(path, *last, &secret.metadata, origin)
        );
        differences.restriction_conflict(path, text);
    }
}

/// Returns whether the latest version of `stored` was written in this cluster, with a value that has leaked in the other.
async fn has_leaked_own_value(
    client: &Client,
    (secret, stored): (&SourceSecret, &v1::MetadataReply),
    origin: &Origin,
) -> Result<bool, Error> {
    let (path, source) = (secret.target.as_str(), &secret.metadata);
    let mut leaked_copies = origin.source_versions.clone();
    leaked_copies.retain(|_, original| *original != 0 && has_leaked(source, *original));
    let leaked_latest = secret.latest.iter().filter(|latest| has_leaked(source, latest.version));
    let leaked_values: Vec<_> = leaked_latest
        .map(Ok)
        .chain(secret.leaked.iter().map(Result::as_ref))
        .collect();
    if origin.source_versions.contains_key(&stored.latest) || leaked_copies.is_empty() && leaked_values.is_empty() {
        return Ok(false);
    }
    let read = async |version| match client.get(path, Some(version), READ_PURPOSE).await {
        Err(error) if error.code == Code::NotFound || error.are_fragments_lost() => Ok(None),
        result => result.map(Some),
    };
    let Some(own) = read(stored.latest).await? else {
        return Ok(false);
    };
    let is_equal = |other: &Opened| other.value.expose() == own.value.expose();
    for copy in leaked_copies.into_keys() {
        if read(copy).await?.as_ref().is_some_and(is_equal) {
            return Ok(true);
        }
    }
    for value in leaked_values {
        if is_equal(value.map_err(Error::clone)?) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Treats a version as this cluster's own again if an import has deleted it for its value, and an operator has then marked
/// it as kept.
fn release_kept_versions(
    (path, stored): (&str, &v1::MetadataReply),
    origin: &mut Origin,
    differences: &mut Differences,
) {
    let last_kept = origin::marked_version(stored, KEEP_KEY);
    for version in stored.versions.iter().filter(|version| {
        !version.destroyed && version.version == last_kept || !version.deleted && version.version < last_kept
    }) {
        let number = version.version;
        let original = origin.source_versions.get(&number).filter(|original| **original != 0);
        let is_first_copy = |copy: &v1::VersionInfo| {
            copy.version < number && copy.deleted && origin.source_versions.get(&copy.version) == original
        };
        if original.is_some() && origin.has_handled(number) && stored.versions.iter().any(is_first_copy) {
            origin.source_versions.remove(&number);
            differences.note(format!(
                "version {number} of {path} has a revoked value, and stays as it is because of {KEEP_KEY}"
            ));
        }
    }
}

/// Gives the latest copy a new original if its own is revoked, but the other cluster still serves that value. Otherwise
/// it would be revoked even while a conflict keeps the import from writing it again.
async fn keep_current_value(
    client: &Client,
    (secret, stored): (&SourceSecret, &v1::MetadataReply),
    origin: &mut Origin,
) {
    let Some((copy, current)) = stored.versions.last().zip(current_version(secret)) else {
        return;
    };
    let is_revoked = revoked_copies(&secret.metadata, stored, origin)
        .iter()
        .any(|revoked| revoked.version == copy.version);
    if is_revoked && !copy.deleted && !outlasts(copy, current, 0) && has_same_value(client, secret, copy.version).await
    {
        let original = origin.source_versions.insert(copy.version, current.version);
        // Its value is known, so it calls for no check of this cluster's own versions.
        if let Some(original) =
            original.filter(|original| origin.source_versions.values().all(|other| other != original))
        {
            note_revocation(original, origin);
        }
    }
}

/// Returns the version whose value was read, unless it was replaced or revoked before the metadata was.
fn current_version(secret: &SourceSecret) -> Option<&v1::VersionInfo> {
    let read = secret.latest.as_ref()?;
    secret
        .metadata
        .versions
        .last()
        .filter(|current| current.version == read.version && !current.deleted)
}

fn outlasts(version: &v1::VersionInfo, other: &v1::VersionInfo, tolerance_ms: u64) -> bool {
    other.expires_ms != 0 && !(1..=other.expires_ms.saturating_add(tolerance_ms)).contains(&version.expires_ms)
}

fn has_limit(secret: &v1::MetadataReply) -> bool {
    secret.settings.is_some_and(|settings| settings.max_versions != 0)
}

/// Returns whether this cluster's `version` of `secret` is known to have the other cluster's latest value.
pub(super) async fn has_same_value(client: &Client, secret: &SourceSecret, version: u64) -> bool {
    let Some(latest) = &secret.latest else { return false };
    let own = client.get(secret.target.as_str(), Some(version), READ_PURPOSE).await;
    own.is_ok_and(|own| own.value.expose() == latest.value.expose())
}

/// Returns the versions that may have a revoked value, and that no operator has checked or destroyed yet.
pub(super) fn uncompared_versions(source: &v1::MetadataReply, stored: &v1::MetadataReply, origin: &Origin) -> Vec<u64> {
    let last_checked = last_checked(source, stored, origin);
    let numbers = own_versions(stored, origin).into_iter().map(|version| version.version);
    numbers
        .filter(|number| *number > last_checked && Some(*number) <= origin.last_uncompared)
        .collect()
}

fn revoked_copies(source: &v1::MetadataReply, stored: &v1::MetadataReply, origin: &Origin) -> Vec<RevokedCopy> {
    let state = |secret: &v1::MetadataReply, number| match secret.versions.iter().find(|info| info.version == number) {
        Some(info) => (info.deleted, info.destroyed),
        None => (is_displaced(number, secret), is_displaced(number, secret)),
    };
    let last_checked = last_checked(source, stored, origin);
    let to_copy = |(&version, &original): (&u64, &u64)| {
        let (is_original_deleted, is_original_destroyed) = state(source, original);
        let (is_deleted, is_destroyed) = state(stored, version);
        let is_deleted = is_deleted && (!exceeds_limit(version, stored) || origin.has_handled(version));
        let is_pending = is_original_deleted && !is_deleted || is_original_destroyed && !is_destroyed;
        // Somebody may have stored the value again, and then tidied up.
        let is_checked = version <= last_checked && Some(version) <= origin.last_uncompared;
        let is_unchecked = !origin.has_handled(version) && !is_checked;
        (is_pending || is_original_deleted && is_unchecked).then_some(RevokedCopy {
            version,
            original,
            is_original_destroyed,
            is_deleted,
            value: None,
        })
    };
    origin.source_versions.iter().filter_map(to_copy).collect()
}

fn own_versions(stored: &v1::MetadataReply, origin: &Origin) -> Vec<v1::VersionInfo> {
    let last_kept_version = origin::marked_version(stored, KEEP_KEY);
    let is_own = |number: u64| number > last_kept_version && !origin.source_versions.contains_key(&number);
    let versions = stored.versions.iter();
    versions
        .filter(|version| !version.destroyed && is_own(version.version))
        .cloned()
        .collect()
}

/// Compares one version that was stored in this cluster with `copies`.
async fn compare(
    client: &Client,
    (secret, version): (&SourceSecret, &v1::VersionInfo),
    copies: &[RevokedCopy],
    origin: &mut Origin,
    differences: &mut Differences,
) {
    let (path, number) = (secret.target.as_str(), version.version);
    let is_uncertain = match client.get(path, Some(number), READ_PURPOSE).await {
        // Somebody could undelete it.
        _ if version.deleted => copies.iter().any(|copy| copy.is_original_destroyed),
        Err(error) => error.code != Code::NotFound && !error.are_fragments_lost(),
        Ok(own) => {
            let is_equal = |other: &Option<Opened>| {
                other
                    .as_ref()
                    .is_some_and(|other| other.value.expose() == own.value.expose())
            };
            // The other cluster has revoked only a version, and still serves this value.
            if is_equal(&secret.latest) {
                let is_covered =
                    current_version(secret).is_some_and(|current| !outlasts(version, current, CLOCK_TOLERANCE_MS));
                if !is_covered && copies.iter().any(|copy| is_equal(&copy.value)) {
                    origin.last_uncompared = origin.last_uncompared.max(Some(number));
                    differences.note(format!(
                        "version {number} of {path} has the other cluster's latest value, but may outlast it; destroy it only \
                         once a version with the right expiry has replaced it"
                    ));
                }
                return;
            }
            let equal_copies = copies.iter().filter(|copy| is_equal(&copy.value));
            let may_have_raised_limit =
                has_limit(&secret.metadata) && origin.revision != Some(secret.metadata.metadata_version);
            let may_be_displaced = |copy: &RevokedCopy| {
                copy.is_original_destroyed
                    && (exceeds_limit(copy.original, &secret.metadata)
                        || may_have_raised_limit && copy.original < secret.metadata.latest)
            };
            if let Some(copy) = equal_copies.max_by_key(|copy| (!may_be_displaced(copy), copy.is_original_destroyed)) {
                // Operators may have gone back to a value that nobody has chosen to revoke.
                if may_be_displaced(copy) {
                    origin.last_uncompared = origin.last_uncompared.max(Some(number.max(copy.version)));
                    return differences.note(format!(
                        "version {number} of {path} was stored here with the value of the other cluster's version {}, which \
                         either an operator or --max-versions has destroyed",
                        copy.original
                    ));
                }
                origin.source_versions.insert(number, copy.original);
                return differences.note(format!(
                    "version {number} of {path} was stored here with the value of version {}, so it is revoked too; to \
                     prevent that: symbolon metadata set {path} {KEEP_KEY}={number}",
                    copy.version
                ));
            }
            // The import that has deleted a copy has compared it.
            let is_compared = |copy: &RevokedCopy| {
                copy.value.is_some()
                    || copy.is_deleted && origin.has_handled(copy.version) && Some(number) <= origin.last_compared
            };
            let shares_key = |other: &Option<Opened>| {
                other
                    .as_ref()
                    .is_some_and(|other| has_same_key(other.value.expose(), own.value.expose()))
            };
            !copies.iter().all(is_compared)
                || !shares_key(&secret.latest) && copies.iter().any(|copy| shares_key(&copy.value))
        }
    };
    origin.last_uncompared = origin.last_uncompared.max(is_uncertain.then_some(number));
}

/// Explains why `item` is skipped, if this cluster has had its value and replaced it, and nothing records an import. Earlier
/// clients remove that record when they replace the metadata.
pub(super) async fn describe_rollback(
    client: &Client,
    item: &ImportItem,
    stored: &v1::MetadataReply,
) -> Option<String> {
    let (path, checked) = (item.path.as_str(), origin::checked_version(stored));
    let readable = stored
        .versions
        .iter()
        .rev()
        .filter(|version| !version.deleted && version.version > checked);
    for number in readable.map(|version| version.version) {
        if client
            .get(path, Some(number), READ_PURPOSE)
            .await
            .is_ok_and(|own| own.value.expose() == item.value.as_slice())
        {
            return (number != stored.latest).then(|| format!(
                "{path} is skipped, because this cluster has replaced the same value, its version {number}; store the \
                 right one in both"
            ));
        }
    }
    None
}
