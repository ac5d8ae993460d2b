//! The encoding of audit log entries, each of which records one decision (docs/specs/audit.md). An entry is a leaf of a
//! Merkle tree, which hashes the encoded message as in RFC 9162. The message includes a salt, so a leaf's hash cannot
//! confirm a guess of its content.

use crate::v1::AuditLeaf;
use bytes::Bytes;
use prost::Message;

/// Maximum size of an encoded audit log entry (leaf), in bytes.
pub const LEAF_BYTES_MAX: usize = 8 * 1024;

/// The error for bytes that are not a valid audit log entry (leaf).
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the audit leaf is too long, cut short, or not in canonical form")]
pub struct BadLeaf;

/// Encodes an entry (leaf) for the audit log.
pub fn encode(leaf: &AuditLeaf) -> Bytes {
    leaf.encode_to_vec().into()
}

/// Decodes an entry (leaf) of an audit log. Rejects bytes that are too long or not in canonical form.
pub fn decode(bytes: Bytes) -> Result<AuditLeaf, BadLeaf> {
    if bytes.len() > LEAF_BYTES_MAX {
        return Err(BadLeaf);
    }
    let leaf = AuditLeaf::decode(bytes.clone()).map_err(|_| BadLeaf)?;
    if leaf.encode_to_vec() != bytes {
        return Err(BadLeaf);
    }
    Ok(leaf)
}

/// Returns the name under which a node cosigns other nodes' checkpoints, which state the size and root hash of their
/// audit logs (C2SP tlog-cosignature).
pub fn witness(cluster: crate::ids::ClusterId, node: u16) -> String {
    format!("symbolon.invalid/{cluster}/witness/{node}")
}

/// Returns the name that identifies a node's audit log. It is the origin line of the log's signed checkpoints (C2SP
/// tlog-checkpoint).
pub fn origin(cluster: crate::ids::ClusterId, node: u16) -> String {
    format!("symbolon.invalid/{cluster}/audit/{node}")
}
