//! Builds the audit log entries for operators' actions on a node's unseal keys.

use crate::clocks;
use bytes::Bytes;
use symbolon_crypto::Hash;
use symbolon_wire::roster::Operator;
use symbolon_wire::{Code, v1};

/// Builds the audit entry for an operator's action on this node's unseal keys. `generation` is the number of that set
/// of keys. `operator` is `None` when the node accepts new unseal keys, because several operators create them together.
pub(super) fn action_entry(
    operator: Option<&Operator>,
    ceremony: &Hash,
    generation: u64,
    description: String,
) -> v1::AuditLeaf {
    let bytes = |bytes: &[u8]| Bytes::copy_from_slice(bytes);
    v1::AuditLeaf {
        local_time_ms: clocks::wall_ms(),
        principal: operator.map_or_else(Bytes::new, |operator| bytes(operator.id.bytes())),
        principal_name: operator.map_or_else(String::new, |operator| operator.name.clone()),
        client_key: operator.map_or_else(Bytes::new, |operator| bytes(&operator.key.fingerprint())),
        action: "unseal".to_owned(),
        resource: format!("keys/{generation}"),
        purpose: description,
        allowed: true,
        outcome: "allowed".to_owned(),
        request_hash: bytes(ceremony),
        ..v1::AuditLeaf::default()
    }
}

/// Marks an audit entry as denied.
pub(super) fn mark_denied(action_entry: v1::AuditLeaf, code: Code) -> v1::AuditLeaf {
    v1::AuditLeaf {
        allowed: false,
        outcome: code.title().to_owned(),
        code: code as u32,
        ..action_entry
    }
}
