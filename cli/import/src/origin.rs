//! Records in a secret's metadata which of its versions were imported, so that a later import can tell them from those
//! that were written in this cluster.

use std::collections::BTreeMap;

use symbolon_client::v1;
use symbolon_wire::limits::METADATA_TEXT_BYTES_MAX;

/// The key of the metadata entry. Its text is the other secret's id, followed by pairs such as `7=2`.
pub(super) const METADATA_KEY: &str = "imported-from";

/// The versions of a secret that were imported from one secret of another cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Origin {
    secret_id: String,
    /// The version in the other cluster, by the version in this one.
    pub(super) source_versions: BTreeMap<u64, u64>,
}

impl Origin {
    /// Returns the versions of `stored` that were imported from `source`.
    pub(super) fn of(stored: Option<&v1::MetadataReply>, source: &v1::MetadataReply) -> Self {
        let secret_id = hex::encode(&source.secret);
        let mut entries = stored.into_iter().flat_map(|stored| &stored.custom);
        let text = entries.find(|entry| entry.key == METADATA_KEY).map(|entry| &entry.text);
        let pairs = text.and_then(|text| text.strip_prefix(&secret_id)).unwrap_or_default();
        let parse = |pair: &str| {
            let (source_version, version) = pair.split_once('=')?;
            Some((version.parse().ok()?, source_version.parse().ok()?))
        };
        Self {
            source_versions: pairs.split(' ').filter_map(parse).collect(),
            secret_id,
        }
    }

    /// Returns the text of the metadata entry. It leaves out the oldest versions if they do not fit.
    pub(super) fn to_text(&self) -> String {
        let mut text = self.secret_id.clone();
        for (version, source_version) in self.source_versions.iter().rev() {
            let pair = format!(" {source_version}={version}");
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
