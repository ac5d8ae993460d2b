//! Reports this cluster's own versions that may have a value which the other cluster has revoked, and that no import has
//! seen there. Only an operator can tell.

use std::collections::BTreeSet;

use symbolon_client::v1;
use symbolon_crypto::enc::sha256;
use symbolon_recovery::revocation::describe_versions;
use symbolon_recovery::secrets::holds_rules;

use crate::differences::Differences;
use crate::origin::{self, CHECKED_KEY, CHECKED_REVOCATIONS_KEY, KEEP_KEY, Origin};
use crate::source_cluster::SourceSecret;
use crate::versions::{exceeds_limit, is_cumulative};

/// How far the dates of a copy and its original may be off, because each cluster has its own log time.
pub(super) const CLOCK_TOLERANCE_MS: u64 = 60_000;

/// Returns the revoked versions of `source` that have no recorded copy. Those that it no longer lists were destroyed.
fn uncopied_revocations(source: &v1::MetadataReply, origin: &Origin) -> Vec<u64> {
    let copied = origin.source_versions.values().copied();
    let readable = source
        .versions
        .iter()
        .filter(|version| !version.deleted)
        .map(|version| version.version);
    let others: BTreeSet<u64> = readable.chain(copied).collect();
    (1..=source.latest)
        .filter(|version| !others.contains(version))
        .collect()
}

/// Notes in `origin` which versions `source` has revoked so far, unless an own version of `stored` awaits its check.
pub(super) fn note_revocations(source: &v1::MetadataReply, stored: Option<&v1::MetadataReply>, origin: &mut Origin) {
    if stored.is_none_or(|stored| unchecked_versions(source, stored, origin).is_empty()) {
        (origin.uncopied_count, origin.uncopied_checksum) = (0, None);
        for version in uncopied_revocations(source, origin) {
            note_revocation(version, origin);
        }
    }
}

/// Notes in `origin` one more revoked version that has no copy, and needs no check.
pub(super) fn note_revocation(version: u64, origin: &mut Origin) {
    let sum = origin.uncopied_checksum.or((origin.uncopied_count == 0).then_some(0));
    origin.uncopied_checksum = sum.map(|sum| add_to_checksum(sum, version));
    origin.uncopied_count += 1;
}

fn add_to_checksum(sum: u16, version: u64) -> u16 {
    let [first, second, ..] = sha256(&version.to_be_bytes());
    sum.wrapping_add(u16::from_be_bytes([first, second]))
}

/// Returns whether `source` may have revoked a version without a copy since [`note_revocations`].
fn has_new_revocations(source: &v1::MetadataReply, origin: &Origin) -> bool {
    let versions = uncopied_revocations(source, origin);
    let sum = versions.iter().copied().fold(0, add_to_checksum);
    origin.uncopied_count < versions.len()
        || !versions.is_empty() && origin.uncopied_checksum.is_some_and(|noted| noted != sum)
}

/// Returns the text of [`CHECKED_REVOCATIONS_KEY`] for today's revocations. It is 0 if there are none.
fn hash_revocations(source: &v1::MetadataReply, origin: &Origin) -> u64 {
    let mut versions = uncopied_revocations(source, origin);
    // The operator's check also covers the copies that were gone before an import could compare them.
    if let Some(last) = origin.last_uncompared {
        let mut compared = origin.clone();
        compared
            .source_versions
            .retain(|copy, _| *copy > last && origin.has_handled(*copy));
        versions = uncopied_revocations(source, &compared);
    }
    versions.extend(origin.has_source_expired.then_some(source.latest));
    let bytes: Vec<u8> = versions.iter().flat_map(|version| version.to_be_bytes()).collect();
    let [first, second, third, ..] = sha256(&bytes);
    match versions.is_empty() {
        true => 0,
        false => u64::from(u32::from_be_bytes([1, first, second, third])),
    }
}

/// Returns the version up to which an operator has checked `stored` against today's revocations, or 0.
pub(super) fn last_checked(source: &v1::MetadataReply, stored: &v1::MetadataReply, origin: &Origin) -> u64 {
    let hash = hash_revocations(source, origin);
    match hash == 0 || hash == origin::marked_version(stored, CHECKED_REVOCATIONS_KEY) {
        true => origin::checked_version(stored),
        false => origin::marked_version(stored, KEEP_KEY),
    }
}

/// Returns the readable versions that `origin` does not name, and that no operator has checked against today's revocations.
fn unchecked_versions(source: &v1::MetadataReply, stored: &v1::MetadataReply, origin: &Origin) -> Vec<u64> {
    let last_checked = last_checked(source, stored, origin);
    let readable = stored.versions.iter().filter(|version| !version.deleted);
    let is_unchecked = |number: &u64| *number > last_checked && !origin.source_versions.contains_key(number);
    readable.map(|version| version.version).filter(is_unchecked).collect()
}

/// Returns the command with which an operator confirms that check, up to `version`.
pub(super) fn confirmation(path: &str, version: u64, source: &v1::MetadataReply, origin: &Origin) -> String {
    let hash = hash_revocations(source, origin);
    let mut command = format!("symbolon metadata set {path} {CHECKED_KEY}={version}");
    command.extend((hash != 0).then(|| format!(" {CHECKED_REVOCATIONS_KEY}={hash}")));
    command
}

/// Reports the own versions that outlast the other cluster's expired one. They may have the same value.
pub(super) fn report_missing_expiry(
    secret: &SourceSecret,
    stored: &v1::MetadataReply,
    origin: &Origin,
    differences: &mut Differences,
) {
    let Some(expired) = secret.metadata.versions.last().filter(|_| origin.has_source_expired) else {
        return;
    };
    // A program that has moved may keep storing short-lived values.
    let last_write_ms = stored.versions.last().map_or(0, |latest| latest.created_ms);
    let end_ms = last_write_ms.max(expired.expires_ms + CLOCK_TOLERANCE_MS);
    let lasts_longer =
        |own: &v1::VersionInfo| own.expires_ms == 0 || own.expires_ms > end_ms && own.created_ms <= expired.expires_ms;
    let path = secret.target.as_str();
    let mut own = unchecked_versions(&secret.metadata, stored, origin);
    let is_latest_own = own.contains(&stored.latest);
    // When moving back, the expired value came from here, and the versions before its original cannot be copies.
    let originals = Origin::of(Some(&secret.metadata), stored).source_versions;
    own.retain(|number| Some(number) >= originals.get(&expired.version));
    own.retain(|number| {
        stored
            .versions
            .iter()
            .any(|version| version.version == *number && lasts_longer(version))
    });
    if let Some(versions) = describe_versions(&own).filter(|_| is_latest_own) {
        let confirmation = confirmation(path, stored.latest, &secret.metadata, origin);
        let text = format!(
            "{path} has expired only in the other cluster; check this one's own {versions}, and delete any with a value from \
             there: symbolon delete {path} --versions N; if there is none: {confirmation}"
        );
        differences.restriction_conflict(path, text);
    }
}

/// Names the deleted own versions if `source` has destroyed one that has no copy. Neither can be read to compare them.
pub(super) fn note_deleted_versions(
    path: &str,
    (source, stored): (&v1::MetadataReply, &v1::MetadataReply),
    origin: &Origin,
    differences: &mut Differences,
) {
    let is_uncopied = |info: &v1::VersionInfo| {
        info.destroyed
            && !exceeds_limit(info.version, source)
            && origin.source_versions.values().all(|copied| *copied != info.version)
    };
    let deleted = stored
        .versions
        .iter()
        .filter(|info| info.deleted && !info.destroyed)
        .map(|info| info.version);
    let own: Vec<u64> = deleted
        .filter(|version| !origin.source_versions.contains_key(version))
        .collect();
    if let Some(versions) = describe_versions(&own).filter(|_| source.versions.iter().any(is_uncopied)) {
        differences.note(format!(
            "the other cluster has destroyed a value of {path}, and this one's own {versions} can be undeleted; destroy any \
             with that value: symbolon destroy {path} --versions N"
        ));
    }
}

/// Reports the versions that may be copies of revoked ones.
pub(super) fn report_possible_copies(
    path: &str,
    (source, stored): (&v1::MetadataReply, &v1::MetadataReply),
    origin: &Origin,
    differences: &mut Differences,
) {
    let source_versions = &source.versions;
    // When moving back, the other cluster may still serve its copy of one of them.
    let exported = Origin::of(Some(source), stored).source_versions;
    let served = source_versions
        .last()
        .filter(|latest| !latest.deleted)
        .and_then(|latest| exported.get(&latest.version));
    let mut unknown = unchecked_versions(source, stored, origin);
    unknown.retain(|version| Some(version) != served);
    // A restore of the other cluster may have replaced or lost an original.
    let is_untraced = |version: &u64| {
        origin
            .source_versions
            .get(version)
            .is_some_and(|original| !(1..=source.latest).contains(original))
            || origin.may_have_dropped(*version)
    };
    let readable = stored.versions.iter().filter(|version| !version.deleted);
    let mut untraced: Vec<u64> = readable.map(|version| version.version).filter(is_untraced).collect();
    let (last_kept, stored_again) = (
        origin::marked_version(stored, KEEP_KEY),
        differences.restored_originals.get(path),
    );
    untraced.retain(|version| *version > last_kept && Some(version) != stored_again);
    if let Some((versions, last)) = describe_versions(&untraced).zip(untraced.last())
        && source_versions.iter().any(|source| source.deleted)
    {
        differences.restriction_conflict(
            path,
            format!(
                "versions of {path} were deleted or destroyed in the other cluster, and the originals of this one's \
             {versions} are no longer known: symbolon delete {path} --versions N, or symbolon destroy; \
             to keep them whatever is revoked there: symbolon metadata set {path} {KEEP_KEY}={last}"
            ),
        );
    }

    let Some(versions) = describe_versions(&unknown) else {
        return;
    };
    let confirmation = confirmation(path, stored.latest, source, origin);
    let is_revoked = source_versions.last().is_some_and(|latest| latest.deleted);
    let has_revoked_version = source_versions.iter().any(|source| source.deleted);
    // An import copies only the latest version, so a copy of an earlier one is older than that.
    let latest_ms = source_versions.last().map_or(0, |latest| latest.created_ms) + CLOCK_TOLERANCE_MS;
    let is_older = |version: &v1::VersionInfo| unknown.contains(&version.version) && version.created_ms < latest_ms;
    let may_have_revoked_copy = is_revoked || has_revoked_version && stored.versions.iter().any(is_older);
    let last_imported = origin.source_versions.values().max().copied().unwrap_or_default();
    let is_unrecorded = |source: &v1::VersionInfo| source.deleted && source.version > last_imported;
    let may_be_interrupted = source_versions.iter().any(is_unrecorded);
    if is_revoked && (is_cumulative(path) || holds_rules(path)) && last_imported > 0 && unknown.contains(&stored.latest)
    {
        differences.restriction_conflict(path, format!(
            "the other cluster has removed {path}, and this one has changed it; remove it here in the same way, or to keep \
             it: {confirmation}"
        ));
    } else if may_have_revoked_copy && (origin.source_versions.is_empty() || may_be_interrupted)
        || !origin.source_versions.is_empty() && has_new_revocations(source, origin)
        || unknown
            .iter()
            .any(|version| may_be_unrecorded_copy(*version, source_versions, origin))
    {
        // An earlier build, or an interrupted import, has not recorded what it imported.
        differences.restriction_conflict(path, format!(
            "versions of {path} were deleted or destroyed in the other cluster, but this one has {versions} of unknown \
             origin; destroy any copy: symbolon destroy {path} --versions N; and then: {confirmation}"
        ));
    } else if has_revoked_version && !origin.source_versions.is_empty() {
        differences.note(format!(
            "versions of {path} were deleted or destroyed in the other cluster; this one keeps its own {versions}"
        ));
    }
}

/// Returns whether `version` may be the copy of a revoked one, which was not recorded, although later ones were.
fn may_be_unrecorded_copy(version: u64, source_versions: &[v1::VersionInfo], origin: &Origin) -> bool {
    // Imports only move forward, so the recorded copies before and after it limit what it can be a copy of.
    let recorded = &origin.source_versions;
    let after = recorded.range(..version).next_back().map_or(0, |(_, source)| *source);
    let Some((_, before)) = recorded.range(version..).next() else {
        return false;
    };
    source_versions
        .iter()
        .any(|source| source.deleted && after < source.version && source.version < *before)
}
