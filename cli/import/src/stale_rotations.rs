//! Finds the rotations that the other cluster has not repaired since its restore. This cluster knows of no restore, so it
//! would keep serving a password that has changed since the backups, or finish a rotation with one that was revoked.

use symbolon_client::v1::MetadataReply;
use symbolon_gateway::summary::RotationSummary;
use symbolon_recovery::secrets::ROTATION_RECORDS;

use crate::source_cluster::SourceSecret;

/// Explains why `secret` is skipped, if it is the record of a rotation that neither cluster has run since `restored_ms`.
pub(super) fn describe_stale_rotation(
    secret: &SourceSecret,
    stored: Option<&MetadataReply>,
    restored_ms: Option<u64>,
) -> Option<String> {
    let (path, restored_ms) = (secret.target.as_str().strip_prefix(ROTATION_RECORDS)?, restored_ms?);
    let summary = RotationSummary::from_metadata(&secret.metadata);
    let is_stale = match &summary {
        Some(summary) => summary.needs_repair_after(restored_ms),
        // Earlier builds store no summary.
        None => secret.metadata.versions.last()?.created_ms < restored_ms,
    };
    let is_settled_here = stored.is_some_and(|stored| {
        stored.versions.last().is_some_and(|latest| latest.deleted)
            || RotationSummary::from_metadata(stored).is_some_and(|own| own.changed_ms >= restored_ms)
    });
    // A cluster that knows of no restore, as after a rollback of its disks, would finish that rotation too.
    let option = if summary.is_some_and(|summary| summary.is_in_progress()) {
        " --leaked"
    } else {
        ""
    };
    let alternative = match stored {
        Some(_) => format!("; or, if its programs have moved: symbolon rotation run {path}{option}"),
        None => String::new(),
    };
    (is_stale && !is_settled_here).then(|| {
        format!(
            "the rotation of {path} is skipped, because its password may have changed since the other cluster's backups; \
             repair it, and import again: symbolon --context OLD rotation run {path}{option}{alternative}"
        )
    })
}
