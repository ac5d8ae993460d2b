//! Names that one command writes into metadata or purposes, and that other commands look for.

use symbolon_client::v1;

/// The metadata key that marks a version of a secret as leaked, meaning that other people could have seen its value.
pub const LEAKED_KEY: &str = "leaked";

/// The metadata key that marks a leak. Its value is a version number: all earlier versions have leaked, and programs
/// that use them restart immediately.
pub const LEAKED_BEFORE_KEY: &str = "leaked_before";

/// The mark that `run --proxy` adds to the purpose of each read of a proxied key.
pub const PROXY_MARK: &str = "run --proxy";

/// The metadata key under which an import records which versions of a secret are copies from another cluster.
pub const IMPORTED_FROM_KEY: &str = "imported-from";

/// The metadata key that lists the hosts to which a project's files may send a proxied key.
pub const HOSTS_KEY: &str = "hosts";

/// The metadata key with which a secret names the rule set for the personal data that it gives access to.
pub const RULE_SET_KEY: &str = "data";

/// One imported version, as the entry [`IMPORTED_FROM_KEY`] records it.
#[derive(Debug)]
pub struct ImportedVersion {
    /// Its number in this cluster.
    pub version: u64,
    /// The number of its original.
    pub source_version: u64,
    /// When its original was created, or 0 if a restore has lost that.
    pub source_created_ms: u64,
}

impl ImportedVersion {
    /// Parses one word of the entry. Returns `None` for the words that name no version.
    pub fn parse(word: &str) -> Option<Self> {
        let (source, version) = word.split_once('=')?;
        let (source_version, time) = source.split_once('.')?;
        Some(Self {
            version: version.parse().ok()?,
            source_version: source_version.parse().ok()?,
            source_created_ms: u64::from_str_radix(time, 16).ok()?,
        })
    }
}

/// Returns whether the latest version of `secret` is a copy from another cluster.
pub fn is_latest_imported(secret: &v1::MetadataReply) -> bool {
    let records = secret.custom.iter().filter(|entry| entry.key == IMPORTED_FROM_KEY);
    records
        .flat_map(|entry| entry.text.split(' '))
        .filter_map(ImportedVersion::parse)
        .any(|copy| copy.version == secret.latest)
}

/// The field of the entry [`IMPORTED_FROM_KEY`] that dates the newest copy, if its original was a copy too.
pub const FIRST_WRITTEN_FIELD: &str = "first=";

/// Returns when the value of `version` was first written, which may have been several moves ago.
pub fn first_written_ms(secret: &v1::MetadataReply, version: &v1::VersionInfo) -> u64 {
    let records = secret.custom.iter().filter(|entry| entry.key == IMPORTED_FROM_KEY);
    let mut words = records.flat_map(|entry| entry.text.split(' '));
    let mut copies = words.clone().filter_map(ImportedVersion::parse).enumerate();
    let Some((position, copy)) =
        copies.find(|(_, copy)| copy.version == version.version && copy.source_created_ms != 0)
    else {
        return version.created_ms;
    };
    let first_ms = words.find_map(|word| u64::from_str_radix(word.strip_prefix(FIRST_WRITTEN_FIELD)?, 16).ok());
    first_ms
        .filter(|_| position == 0)
        .unwrap_or(copy.source_created_ms)
        .min(version.created_ms)
}
