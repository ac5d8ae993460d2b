//! What the nodes know about a secret, apart from its values.

use std::collections::BTreeMap;
use std::time::{SystemTime, UNIX_EPOCH};

use serde::Serialize;
use symbolon_values::versions::{author, version_state};
use symbolon_wire::v1;

/// A secret's metadata and history. None of it is encrypted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Metadata {
    /// The number of the latest version.
    pub latest: u64,
    /// The entries that users have set.
    pub entries: BTreeMap<String, String>,
    /// The versions, oldest first.
    pub versions: Vec<Version>,
}

/// One version of a secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Version {
    /// The version's number.
    pub version: u64,
    /// `live`, `hidden`, `expired` or `destroyed`, as in `symbolon history`.
    pub state: &'static str,
    /// When it was written, in milliseconds since 1970.
    pub created_ms: u64,
    /// When it expires, if it does.
    pub expires_ms: Option<u64>,
    /// The name of the identity that wrote it.
    pub author: String,
}

impl Metadata {
    pub(crate) fn from_reply(reply: &v1::MetadataReply) -> Self {
        let describe = |info: &v1::VersionInfo| Version {
            version: info.version,
            state: version_state(info, now_ms()),
            created_ms: info.created_ms,
            expires_ms: Some(info.expires_ms).filter(|expires_ms| *expires_ms != 0),
            author: author(info),
        };
        Self {
            latest: reply.latest,
            entries: reply
                .custom
                .iter()
                .map(|entry| (entry.key.clone(), entry.text.clone()))
                .collect(),
            versions: reply.versions.iter().map(describe).collect(),
        }
    }
}

/// Returns this machine's time, in milliseconds since 1970.
pub(crate) fn now_ms() -> u64 {
    let elapsed = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX)
}
