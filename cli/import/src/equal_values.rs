//! Finds the versions that were stored in this cluster with an imported value, for example by a deployment script. A
//! revocation of that value must reach them too.

use symbolon_cli_common::failure::Error;
use symbolon_client::{Client, Code, Opened, v1};

use crate::differences::Differences;
use crate::origin::{self, CHECKED_KEY, Origin};
use crate::source_cluster::SourceSecret;
use crate::versions::is_displaced;

/// Adds to `origin` each version of `stored` that has the value of a copy which this import will revoke.
pub(super) async fn add_to_origin(
    client: &Client,
    (secret, stored): (&SourceSecret, &v1::MetadataReply),
    origin: &mut Origin,
    differences: &mut Differences,
) {
    let path = secret.target.as_str();
    let is_revoked = |original: &u64| {
        let is_deleted = |source: &v1::VersionInfo| source.version == *original && source.deleted;
        secret.metadata.versions.iter().any(is_deleted) || is_displaced(*original, &secret.metadata)
    };
    let (mut revoked_copies, mut own_versions) = (Vec::new(), Vec::new());
    for version in stored.versions.iter().filter(|version| !version.deleted) {
        match origin.source_versions.get(&version.version) {
            Some(original) if is_revoked(original) => revoked_copies.push((version.version, *original)),
            None if version.version > origin::checked_version(stored) => own_versions.push(version.version),
            _ => {}
        }
    }
    if own_versions.is_empty() {
        return;
    }
    for (copy, original) in revoked_copies {
        match with_value_of(client, (path, copy), &own_versions).await {
            Ok(versions) => {
                for version in versions {
                    origin.source_versions.insert(version, original);
                    differences.note(format!(
                        "version {version} of {path} was stored here with the value of version {copy}, so it is revoked \
                         too; to prevent that: symbolon metadata set {path} {CHECKED_KEY}={version}"
                    ));
                }
            }
            Err(error) => differences.conflict(format!(
                "check that no other version of {path} has the revoked value of version {copy}, because they cannot be \
                 compared: {}",
                error.message
            )),
        }
    }
}

/// Returns those of `candidates` that have the same value as `version`.
async fn with_value_of(client: &Client, (path, version): (&str, u64), candidates: &[u64]) -> Result<Vec<u64>, Error> {
    let mut equal = Vec::new();
    let Some(wanted) = read(client, path, version).await? else {
        return Ok(equal);
    };
    for &candidate in candidates {
        let opened = read(client, path, candidate).await?;
        if opened.is_some_and(|opened| opened.value.expose() == wanted.value.expose()) {
            equal.push(candidate);
        }
    }
    Ok(equal)
}

/// Returns `None` if nobody can read that version.
async fn read(client: &Client, path: &str, version: u64) -> Result<Option<Opened>, Error> {
    match client.get(path, Some(version), "compare before an import").await {
        Err(error) if error.code == Code::NotFound || error.are_fragments_lost() => Ok(None),
        result => result.map(Some),
    }
}
