//! Records in a secret's metadata which of its versions were imported, so that a later import can tell them from those
//! that were written in this cluster.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use symbolon_cli_common::marks::{FIRST_WRITTEN_FIELD, IMPORTED_FROM_KEY, ImportedVersion, first_written_ms};
use symbolon_client::v1;
use symbolon_wire::limits::METADATA_TEXT_BYTES_MAX;

/// The key of the metadata entry. Its text is the other secret's id, the fields of [`Origin`], such as `revision=N`, and
/// pairs such as `7.CREATED=2`. A restored cluster reuses version numbers, so each one comes with its time of creation,
/// in hexadecimal milliseconds.
pub(super) const METADATA_KEY: &str = IMPORTED_FROM_KEY;

/// The key of the metadata entry with which an operator declares that, up to the version in its text, only the recorded
/// versions were imported.
pub(super) const CHECKED_KEY: &str = "import-checked";

/// The key of the metadata entry that limits [`CHECKED_KEY`] to the revocations of its time. Its text is a hash of the
/// numbers of the other cluster's revoked versions that no import could compare, and of an expired latest one.
pub(super) const CHECKED_REVOCATIONS_KEY: &str = "import-checked-revocations";

/// The key of the metadata entry with which an operator declares that the other cluster's value differs from this one's
/// revoked versions, up to the one in its text.
pub(super) const DIFFERS_KEY: &str = "import-differs";

/// The key of the metadata entry with which an operator keeps the versions up to the one in its text, even if they have a
/// value that the other cluster has revoked.
pub(super) const KEEP_KEY: &str = "import-keep";

/// The key of the metadata entry with which an operator lets an import write over this cluster's own version in its text.
pub(super) const REPLACE_KEY: &str = "import-replace";

/// The number of versions that always fit into the metadata entry. One with as many may have lost older ones.
const VERSIONS_RECORDED_MIN: usize = 13;

/// What the importing machine remembers of a copy. Earlier clients remove the metadata entry when they replace all entries,
/// and the next import must not take itself for the first one then.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct KnownCopy {
    /// The newest version that is known to be imported.
    pub(super) version: u64,
    /// A version of the metadata that has the entry.
    pub(super) metadata_version: u64,
}

impl KnownCopy {
    /// A copy that this cluster may have lost in a restore. Whatever is at its path may be an operator's repair.
    pub(super) const LOST: Self = Self {
        version: 0,
        metadata_version: 0,
    };
}

/// The versions of a secret that were imported from one secret of another cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Origin {
    secret_id: String,
    /// The beginning of the other cluster's id.
    pub(super) cluster: Option<String>,
    /// The hash of the other secret's metadata entries when they were last imported.
    pub(super) entries_hash: Option<String>,
    /// The version of the other secret's metadata at that time.
    pub(super) revision: Option<u64>,
    /// The version of this secret's metadata afterwards.
    pub(super) own_revision: Option<u64>,
    /// The time of the other cluster's last restore after which the entries were compared without a conflict.
    pub(super) restored_ms: Option<u64>,
    /// The last copy that an import has revoked, as opposed to somebody in this cluster.
    pub(super) last_revoked: Option<u64>,
    /// The copies up to that one which were still readable afterwards, or have been undeleted. The entry has a bit for each,
    /// counting down from `last_revoked`.
    pub(super) spared: BTreeSet<u64>,
    /// How many revoked versions without a copy the other cluster had when this one last had no unchecked version.
    pub(super) uncopied_count: usize,
    /// The checksum of their numbers, because an undeletion can offset a revocation. Earlier builds have recorded none.
    pub(super) uncopied_checksum: Option<u16>,
    /// This cluster's own latest version, if it has a value that has leaked in the other. It is not part of the entry.
    pub(super) leaked_own_version: Option<u64>,
    /// Whether the other cluster's latest version has expired, and is not deleted. It is not part of the entry.
    pub(super) has_source_expired: bool,
    /// The last copy before `last_revoked` which somebody in this cluster has revoked.
    pub(super) last_withdrawn: Option<u64>,
    /// The latest version when `last_revoked` was set, up to which the others were compared with it.
    pub(super) last_compared: Option<u64>,
    /// The last version that was stored in this cluster, and could not be compared with a revoked copy.
    pub(super) last_uncompared: Option<u64>,
    /// The version of the [`KnownCopy`], if the entry has been removed since. It is not part of the entry.
    pub(super) forgotten_copy: Option<u64>,
    /// The version in the other cluster, by the version in this one.
    pub(super) source_versions: BTreeMap<u64, u64>,
    /// The versions that the other cluster has not destroyed. They are not part of the entry.
    pub(super) undestroyed_originals: BTreeSet<u64>,
    /// The time at which each version was created in the other cluster, by its number there.
    created_ms: BTreeMap<u64, u64>,
    /// The earlier times of those that were imported there.
    first_written_ms: BTreeMap<u64, u64>,
}

/// Returns the pairs in the metadata entry of `stored`, if it was imported from the secret with the id `secret_id`.
fn recorded_pairs<'a>(stored: &'a v1::MetadataReply, secret_id: &str) -> Option<&'a str> {
    let entry = stored.custom.iter().find(|entry| entry.key == METADATA_KEY)?;
    entry.text.strip_prefix(secret_id)
}

/// Returns the version up to which an operator has checked that `stored` has no unrecorded copy, or 0.
pub(super) fn checked_version(stored: &v1::MetadataReply) -> u64 {
    marked_version(stored, CHECKED_KEY).max(marked_version(stored, KEEP_KEY))
}

/// Returns the version in the metadata entry `key`, or 0.
pub(super) fn marked_version(stored: &v1::MetadataReply, key: &str) -> u64 {
    let entry = stored.custom.iter().find(|entry| entry.key == key);
    entry.and_then(|entry| entry.text.parse().ok()).unwrap_or_default()
}

/// Returns whether `stored` was imported from another secret than `source`.
pub(super) fn has_other_origin(stored: &v1::MetadataReply, source: &v1::MetadataReply) -> bool {
    let has_record = stored.custom.iter().any(|entry| entry.key == METADATA_KEY);
    has_record && recorded_pairs(stored, &hex::encode(&source.secret)).is_none()
}

/// Returns whether a metadata entry is about imports into its own cluster, so that it is never copied.
pub(super) fn is_local_key(key: &str) -> bool {
    [
        METADATA_KEY,
        CHECKED_KEY,
        CHECKED_REVOCATIONS_KEY,
        DIFFERS_KEY,
        KEEP_KEY,
        REPLACE_KEY,
    ]
    .contains(&key)
}

/// Returns whether a user has stored something else under a key for which [`is_local_key`] holds.
pub(super) fn is_user_entry(entry: &v1::MetadataEntry) -> bool {
    match entry.key.as_str() {
        METADATA_KEY => entry.text.split(' ').find_map(ImportedVersion::parse).is_none(),
        key => is_local_key(key) && entry.text.parse::<u64>().is_err(),
    }
}

/// Returns the record of `stored` with the hash `after` for its entries, if it has the hash `before`.
pub(super) fn replace_entries_hash(stored: &v1::MetadataReply, before: &str, after: &str) -> Option<String> {
    let text = &stored.custom.iter().find(|entry| entry.key == METADATA_KEY)?.text;
    (field(text, "entries") == Some(before)).then(|| text.replace(before, after))
}

fn field<'a>(pairs: &'a str, name: &str) -> Option<&'a str> {
    pairs
        .split(' ')
        .find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))
}

fn restore_time(pairs: &str) -> Option<u64> {
    u64::from_str_radix(field(pairs, "restored")?, 16).ok()
}

/// Returns the id of the secret from which `stored` was imported, and the imported versions. Returns `None` if it was not
/// imported, or from another cluster than `cluster`.
pub(super) fn imported_from<'a>(
    stored: &'a v1::MetadataReply,
    cluster: &str,
) -> Option<(&'a str, Vec<ImportedVersion>)> {
    let entry = stored.custom.iter().find(|entry| entry.key == METADATA_KEY)?;
    let (secret_id, pairs) = entry.text.split_once(' ')?;
    let is_from_cluster = field(pairs, "cluster").is_none_or(|recorded| recorded == cluster);
    is_from_cluster.then(|| (secret_id, pairs.split(' ').filter_map(ImportedVersion::parse).collect()))
}

impl Origin {
    /// Returns the versions of `stored` that were imported from `source`.
    pub(super) fn of(stored: Option<&v1::MetadataReply>, source: &v1::MetadataReply) -> Self {
        let secret_id = hex::encode(&source.secret);
        let pairs = stored
            .and_then(|stored| recorded_pairs(stored, &secret_id))
            .unwrap_or_default();
        let versions = source.versions.iter();
        let created_ms: BTreeMap<u64, u64> = versions.map(|version| (version.version, version.created_ms)).collect();
        let with_original = |imported: ImportedVersion| {
            let is_same = created_ms
                .get(&imported.source_version)
                .is_none_or(|created_ms| *created_ms == imported.source_created_ms);
            // No version has the number 0, which marks the copy of a version that a restore has replaced.
            (imported.version, if is_same { imported.source_version } else { 0 })
        };
        let earlier_time = |version: &v1::VersionInfo| {
            let time_ms = first_written_ms(source, version);
            (time_ms < version.created_ms).then_some((version.version, time_ms))
        };
        let last_revoked: Option<u64> = field(pairs, "revoked").and_then(|text| text.parse().ok());
        let spared_bits = field(pairs, "spared")
            .and_then(|text| u64::from_str_radix(text, 16).ok())
            .unwrap_or_default();
        let spared = (0..64)
            .filter(|bit| spared_bits >> bit & 1 == 1)
            .filter_map(|bit| last_revoked?.checked_sub(bit));
        let undestroyed = source.versions.iter().filter(|version| !version.destroyed);
        Self {
            undestroyed_originals: undestroyed.map(|version| version.version).collect(),
            spared: spared.collect(),
            uncopied_count: field(pairs, "uncopied")
                .and_then(|text| text.parse().ok())
                .unwrap_or_default(),
            uncopied_checksum: field(pairs, "sum").and_then(|text| u16::from_str_radix(text, 16).ok()),
            leaked_own_version: None,
            has_source_expired: false,
            first_written_ms: source.versions.iter().filter_map(earlier_time).collect(),
            source_versions: pairs
                .split(' ')
                .filter_map(ImportedVersion::parse)
                .map(with_original)
                .collect(),
            entries_hash: field(pairs, "entries").map(str::to_owned),
            revision: field(pairs, "revision").and_then(|text| text.parse().ok()),
            own_revision: field(pairs, "own").and_then(|text| text.parse().ok()),
            restored_ms: restore_time(pairs),
            last_revoked,
            last_withdrawn: field(pairs, "withdrawn").and_then(|text| text.parse().ok()),
            last_compared: field(pairs, "seen").and_then(|text| text.parse().ok()),
            last_uncompared: field(pairs, "uncompared").and_then(|text| text.parse().ok()),
            cluster: field(pairs, "cluster").map(str::to_owned),
            forgotten_copy: None,
            created_ms,
            secret_id,
        }
    }

    /// Returns the key of the [`KnownCopy`] at `path`.
    pub(super) fn copy_key(&self, path: &str) -> String {
        format!("{} {path}", self.secret_id)
    }

    /// Updates the known copy. If `stored` has lost its entry instead, every difference counts as a change of both clusters.
    pub(super) fn compare_with_known(
        &mut self,
        (path, stored): (&str, &v1::MetadataReply),
        copies: &mut BTreeMap<String, KnownCopy>,
    ) {
        let (key, metadata_version) = (self.copy_key(path), stored.metadata_version);
        if let Some(&version) = self.source_versions.keys().next_back() {
            copies.insert(
                key,
                KnownCopy {
                    version,
                    metadata_version,
                },
            );
        } else if let Some(copy) = copies
            .get(&key)
            .filter(|copy| **copy == KnownCopy::LOST || copy.metadata_version < metadata_version)
        {
            self.forgotten_copy = Some(copy.version);
            self.entries_hash.get_or_insert_with(|| "unknown".to_owned());
        }
    }

    /// Returns the bit for `version` in [`Self::spared`], if it has one.
    pub(super) fn spared_bit(&self, version: u64) -> Option<u64> {
        1_u64.checked_shl(self.last_revoked?.checked_sub(version)?.try_into().ok()?)
    }

    /// Returns whether an import has dealt with the revocation of `version`.
    pub(super) fn has_handled(&self, version: u64) -> bool {
        Some(version) <= self.last_revoked && !self.spared.contains(&version)
    }

    /// Returns whether `version` may have been recorded once. The entry has room only for recent versions.
    pub(super) fn may_have_dropped(&self, version: u64) -> bool {
        self.source_versions.len() >= VERSIONS_RECORDED_MIN && Some(&version) < self.source_versions.keys().next()
    }

    /// Returns when a version was created in the other cluster, or 0.
    pub(super) fn created_ms(&self, source_version: u64) -> u64 {
        self.created_ms.get(&source_version).copied().unwrap_or_default()
    }

    /// Returns whether `stored` already records what this origin knows about the metadata entries.
    pub(super) fn has_same_entries_hash_as(&self, stored: &v1::MetadataReply) -> bool {
        let pairs = recorded_pairs(stored, &self.secret_id).unwrap_or_default();
        let is_same_revision = field(pairs, "revision").is_none_or(|text| text.parse().ok() == self.revision);
        is_same_revision
            && field(pairs, "entries") == self.entries_hash.as_deref()
            && restore_time(pairs) == self.restored_ms
    }

    /// Returns the text of the metadata entry. It leaves out the oldest versions if they do not fit.
    pub(super) fn to_text(&self) -> String {
        let mut text = self.secret_id.clone();
        text.extend(self.cluster.iter().map(|cluster| format!(" cluster={cluster}")));
        text.extend(self.entries_hash.iter().map(|hash| format!(" entries={hash}")));
        text.extend(self.revision.map(|revision| format!(" revision={revision}")));
        text.extend(self.own_revision.map(|revision| format!(" own={revision}")));
        text.extend(self.restored_ms.map(|time_ms| format!(" restored={time_ms:x}")));
        text.extend(self.last_revoked.map(|version| format!(" revoked={version}")));
        let bits = self.spared.iter().filter_map(|version| self.spared_bit(*version));
        text.extend(
            bits.reduce(|all, bit| all | bit)
                .map(|bits| format!(" spared={bits:x}")),
        );
        text.extend((self.uncopied_count > 0).then(|| format!(" uncopied={}", self.uncopied_count)));
        text.extend(self.uncopied_checksum.map(|sum| format!(" sum={sum:x}")));
        text.extend(self.last_withdrawn.map(|version| format!(" withdrawn={version}")));
        text.extend(self.last_compared.map(|version| format!(" seen={version}")));
        text.extend(self.last_uncompared.map(|version| format!(" uncompared={version}")));
        let newest_original = self.source_versions.values().next_back();
        let first_ms = newest_original.and_then(|version| self.first_written_ms.get(version));
        text.extend(first_ms.map(|time_ms| format!(" {FIRST_WRITTEN_FIELD}{time_ms:x}")));
        for (version, source_version) in self.source_versions.iter().rev() {
            let created_ms = self.created_ms(*source_version);
            let pair = format!(" {source_version}.{created_ms:x}={version}");
            if text.len() + pair.len() > METADATA_TEXT_BYTES_MAX {
                break;
            }
            text += &pair;
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn secret(id: u8, text: &str) -> v1::MetadataReply {
        v1::MetadataReply {
            secret: vec![id; 16].into(),
            custom: vec![v1::MetadataEntry {
                key: METADATA_KEY.to_owned(),
                text: text.to_owned(),
            }],
            ..v1::MetadataReply::default()
        }
    }

    #[test]
    fn a_version_number_that_a_restore_has_reused_is_not_taken_for_the_imported_one() {
        let source = |created_ms| v1::MetadataReply {
            versions: vec![v1::VersionInfo {
                version: 2,
                created_ms,
                ..v1::VersionInfo::default()
            }],
            ..secret(1, "")
        };
        let mut origin = Origin::of(None, &source(1_000));
        origin.source_versions.insert(1, 2);
        let stored = secret(9, &origin.to_text());
        let source_version = |created_ms| Origin::of(Some(&stored), &source(created_ms)).source_versions[&1];
        assert_eq!((source_version(1_000), source_version(2_000)), (2, 0));
    }

    #[test]
    fn a_value_keeps_its_age_in_any_number_of_moves() {
        let mut record = String::new();
        for created_ms in [1_000, 2_000, 3_000, 4_000] {
            let version = v1::VersionInfo {
                version: 1,
                created_ms,
                ..v1::VersionInfo::default()
            };
            let stored = v1::MetadataReply {
                versions: vec![version.clone()],
                ..secret(1, &record)
            };
            assert_eq!(first_written_ms(&stored, &version), 1_000);
            let mut origin = Origin::of(None, &stored);
            origin.source_versions.insert(1, 1);
            record = origin.to_text();
        }
    }

    #[test]
    fn the_newest_versions_are_remembered_and_only_for_their_source() {
        let source = secret(1, "");
        let mut origin = Origin::of(None, &source);
        origin
            .source_versions
            .extend((1..=500).map(|version| (version, version + 7)));
        let stored = secret(9, &origin.to_text());
        let versions = Origin::of(Some(&stored), &source).source_versions;
        assert!(origin.to_text().len() <= METADATA_TEXT_BYTES_MAX);
        assert_eq!((versions.get(&500), versions.get(&1)), (Some(&507), None));
        assert!(Origin::of(Some(&stored), &secret(2, "")).source_versions.is_empty());
    }
}
