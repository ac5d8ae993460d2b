//! The summary of a rotation, stored as metadata of its record. Records hold passwords, so `rotation list` and the web
//! console read the summary instead.

use std::collections::BTreeMap;

use futures::{StreamExt as _, stream};
use symbolon_accounts::records::{ROTATIONS_FOLDER, Rotation, RotationMethod, rotation_path};
use symbolon_client::v1::MetadataReply;
use symbolon_client::{Client, Code, Error, MetadataChange};
use symbolon_wire::limits::METADATA_TEXT_BYTES_MAX;
use symbolon_wire::path::Path;

use crate::overdue::LATE_MS;
use crate::rotations::ClusterTimes;

/// The metadata key for the version of the record that the summary describes. It reveals that an earlier build, which
/// stores no summary, has written the record since.
const VERSION_KEY: &str = "record_version";
const METHOD_KEY: &str = "by";
const CHANGED_KEY: &str = "changed";
const DUE_KEY: &str = "due";
const PAUSED_KEY: &str = "paused";
const IN_PROGRESS_KEY: &str = "in_progress";
/// The keys for the reason why a rotation is blocked. A reason can be longer than one metadata entry.
const REASON_KEYS: [&str; 4] = ["blocked", "blocked_2", "blocked_3", "blocked_4"];

/// The number of summaries that are fetched concurrently.
const CONCURRENCY_MAX: usize = 16;

/// The schedule and progress of a rotation, without any password.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RotationSummary {
    /// The database or program that changes the secret.
    pub method: RotationMethod,
    /// When the current credentials were written, in milliseconds since 1970.
    pub changed_ms: u64,
    /// When the next rotation is due, in milliseconds since 1970.
    pub due_ms: u64,
    is_paused: bool,
    is_in_progress: bool,
    blocked_reason: Option<String>,
}

/// The state of a rotation at a given time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RotationState<'a> {
    /// The rotation happens only on request.
    Paused,
    /// The password dates from before the cluster was restored, so the database may have a newer one.
    Stale,
    /// The last attempt changed nothing, for this reason.
    Blocked(&'a str),
    /// A rotation has started and not finished.
    InProgress,
    /// The rotation is due, and nothing has run it.
    Overdue,
    /// The rotation is on schedule.
    Scheduled,
}

/// What the metadata of a rotation record says.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StoredSummary {
    /// The summary describes the record's latest version.
    Current(RotationSummary),
    /// There is no summary of the latest version, so only the record itself has the rotation's state.
    Missing,
    /// The rotation was removed.
    Removed,
}

impl From<&Rotation> for RotationSummary {
    fn from(rotation: &Rotation) -> Self {
        Self {
            method: rotation.by.clone(),
            changed_ms: rotation.since_ms,
            due_ms: rotation.due_ms(),
            is_paused: rotation.paused,
            is_in_progress: rotation.is_in_progress(),
            blocked_reason: rotation.held_up.clone(),
        }
    }
}

impl RotationSummary {
    /// Returns the rotation's state.
    #[must_use]
    pub fn state(&self, times: ClusterTimes) -> RotationState<'_> {
        match &self.blocked_reason {
            _ if self.is_paused => RotationState::Paused,
            _ if self.changed_ms < times.restored_ms => RotationState::Stale,
            Some(reason) => RotationState::Blocked(reason),
            None if self.is_in_progress => RotationState::InProgress,
            None if self.due_ms.saturating_add(LATE_MS) < times.now_ms => RotationState::Overdue,
            None => RotationState::Scheduled,
        }
    }

    /// Returns whether the rotation must run again because of a restore at `restored_ms`. A paused one need not, unless
    /// it is unfinished.
    #[must_use]
    pub fn needs_repair_after(&self, restored_ms: u64) -> bool {
        self.changed_ms < restored_ms && (!self.is_paused || self.is_in_progress)
    }

    /// Returns whether a rotation has started and not finished.
    #[must_use]
    pub fn is_in_progress(&self) -> bool {
        self.is_in_progress
    }

    /// Stores this as the summary of `version` of the record at `record_path`.
    pub(crate) async fn store(&self, client: &Client, record_path: &str, version: u64) -> Result<(), Error> {
        client
            .set_metadata(record_path, &self.to_change(version)?)
            .await
            .map(drop)
    }

    /// Returns the change of metadata that makes this the summary of `version` of a record.
    ///
    /// # Errors
    /// Fails if the method cannot be encoded.
    pub fn to_change(&self, version: u64) -> Result<MetadataChange, Error> {
        let set = self.to_entries(version)?;
        let unused_keys = REASON_KEYS.into_iter().filter(|key| !set.contains_key(*key));
        Ok(MetadataChange {
            remove: unused_keys.map(str::to_owned).collect(),
            set,
            ..MetadataChange::default()
        })
    }

    fn to_entries(&self, version: u64) -> Result<BTreeMap<String, String>, Error> {
        let method = serde_json::to_string(&self.method);
        let mut entries = vec![
            (VERSION_KEY, version.to_string()),
            (
                METHOD_KEY,
                method.map_err(|error| Error::new(Code::Internal, error.to_string()))?,
            ),
            (CHANGED_KEY, self.changed_ms.to_string()),
            (DUE_KEY, self.due_ms.to_string()),
            (PAUSED_KEY, self.is_paused.to_string()),
            (IN_PROGRESS_KEY, self.is_in_progress.to_string()),
        ];
        let reason = self.blocked_reason.as_deref().unwrap_or_default();
        let mut rest = reason.replace(char::is_control, " ");
        for key in REASON_KEYS {
            if !rest.is_empty() {
                let length = rest.floor_char_boundary(METADATA_TEXT_BYTES_MAX);
                entries.push((key, rest.drain(..length).collect()));
            }
        }
        Ok(entries.into_iter().map(|(key, text)| (key.to_owned(), text)).collect())
    }

    /// Returns the summary in the metadata of a record, if it describes the latest version.
    #[must_use]
    pub fn from_metadata(metadata: &MetadataReply) -> Option<Self> {
        let text = |key: &str| {
            let entry = metadata.custom.iter().find(|entry| entry.key == key)?;
            Some(entry.text.as_str())
        };
        if text(VERSION_KEY)?.parse() != Ok(metadata.latest) {
            return None;
        }
        let reason: String = REASON_KEYS.into_iter().map_while(text).collect();
        Some(Self {
            method: serde_json::from_str(text(METHOD_KEY)?).ok()?,
            changed_ms: text(CHANGED_KEY)?.parse().ok()?,
            due_ms: text(DUE_KEY)?.parse().ok()?,
            is_paused: text(PAUSED_KEY)?.parse().ok()?,
            is_in_progress: text(IN_PROGRESS_KEY)?.parse().ok()?,
            blocked_reason: Some(reason).filter(|reason| !reason.is_empty()),
        })
    }
}

impl StoredSummary {
    /// Fetches the summary of the rotation of the secret at `path`.
    ///
    /// # Errors
    /// Fails if the nodes deny access or do not answer.
    pub async fn fetch(client: &Client, path: &str) -> Result<Self, Error> {
        match client.metadata(&rotation_path(path)).await {
            Err(error) if error.code == Code::NotFound => Ok(Self::Removed),
            metadata => Ok(Self::from_metadata(&metadata?)),
        }
    }

    fn from_metadata(metadata: &MetadataReply) -> Self {
        let latest = metadata.versions.last();
        if latest.is_none_or(|latest| latest.deleted || latest.destroyed) {
            return Self::Removed;
        }
        RotationSummary::from_metadata(metadata).map_or(Self::Missing, Self::Current)
    }
}

/// Returns the paths of the secrets that have a rotation record, including removed records.
pub(crate) async fn rotated_paths(client: &Client) -> Result<Vec<Path>, Error> {
    let records = client.secrets_below(ROTATIONS_FOLDER).await?;
    let to_rotated_path = |record: &Path| Path::parse(rotated_path(record.as_str())?).ok();
    Ok(records.iter().filter_map(to_rotated_path).collect())
}

/// Returns the path of the secret whose rotation record is at `record_path`, or `None` if that is another path.
pub(crate) fn rotated_path(record_path: &str) -> Option<&str> {
    record_path.strip_prefix(ROTATIONS_FOLDER)?.strip_prefix('/')
}

/// Lists the rotated secrets with their stored summaries. It reads no value.
///
/// # Errors
/// Fails if the records cannot be listed. An error about a single summary is returned beside its path.
pub async fn list_summaries(client: &Client) -> Result<Vec<(Path, Result<StoredSummary, Error>)>, Error> {
    let fetches = stream::iter(rotated_paths(client).await?).map(|path| async move {
        let summary = StoredSummary::fetch(client, path.as_str()).await;
        (path, summary)
    });
    Ok(fetches.buffered(CONCURRENCY_MAX).collect().await)
}

#[cfg(test)]
mod tests {
    use symbolon_client::v1::{MetadataEntry, VersionInfo};

    use super::*;
    use crate::overdue::tests::rotation;

    /// Returns the metadata of a record whose latest version is 3, with a summary of `summarized_version`.
    fn metadata(summary: &RotationSummary, summarized_version: u64) -> MetadataReply {
        let entries = summary.to_entries(summarized_version).unwrap().into_iter();
        MetadataReply {
            latest: 3,
            versions: vec![VersionInfo::default()],
            custom: entries.map(|(key, text)| MetadataEntry { key, text }).collect(),
            ..MetadataReply::default()
        }
    }

    #[test]
    fn a_summary_with_a_long_reason_is_read_back_whole() {
        let summary = RotationSummary::from(&rotation("db", Some(&"still used by wörker; ".repeat(60))).1);
        let metadata = metadata(&summary, 3);
        assert!(
            metadata
                .custom
                .iter()
                .all(|entry| entry.text.len() <= METADATA_TEXT_BYTES_MAX)
        );
        assert_eq!(StoredSummary::from_metadata(&metadata), StoredSummary::Current(summary));
    }

    #[test]
    fn a_summary_of_an_earlier_version_or_of_a_removed_record_does_not_count() {
        let summary = RotationSummary::from(&rotation("db", None).1);
        assert_eq!(
            StoredSummary::from_metadata(&metadata(&summary, 2)),
            StoredSummary::Missing
        );
        let mut removed = metadata(&summary, 3);
        removed.versions[0].destroyed = true;
        assert_eq!(StoredSummary::from_metadata(&removed), StoredSummary::Removed);
    }
}
