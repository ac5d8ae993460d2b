//! Fresh reads without the leader (docs/specs/release.md). A node answers only from a state that includes every entry
//! that it had accepted by the time the request had fully arrived. Because the threshold t equals the commit quorum q,
//! any t nodes include a member of every commit quorum, so a revocation takes effect as soon as it is committed.

use bytes::Bytes;
use prost::Message;
use symbolon_crypto::Hash;
use symbolon_state::Kind;
use symbolon_wire::ids::{PrincipalId, SecretId};
use symbolon_wire::v1::{self, command_body::Payload};

/// The time limit, in ms, for answering a request. It starts when the node notes how far its replicated log reaches,
/// and the node returns `NotFresh` once it has passed. It is measured on the clock that counts from the machine's boot.
pub const FRESH_MS_MAX: u64 = 2_000;

/// The client, principal and secret on which the answer to a request depends. Before it answers, the node need not wait
/// for unapplied log entries that affect none of them.
#[derive(Debug, Clone)]
pub struct RequestDependencies<'a> {
    /// The hash of the public key with which the client authenticated the connection.
    pub client_key: &'a Hash,
    /// The principal to which the client's public key belonged at the last lookup, if any.
    pub principal: Option<PrincipalId>,
    /// The requested path.
    pub path: &'a str,
    /// The id of the secret at `path`, as this node last looked it up in the replicated state, or `None` if it is
    /// unknown.
    pub secret: Option<SecretId>,
}

/// Returns whether a request can be answered without waiting for this unapplied log entry, because the entry cannot
/// change any of `dependencies`.
///
/// Only these entries are harmless: a write to another secret id and path, a node's confirmation of its fragments, an
/// audit anchor, and another principal's new certificate or sealing session (a key exchange for writes). Entries of
/// unknown kinds are not.
pub fn is_harmless(kind: u16, payload: &Bytes, dependencies: &RequestDependencies<'_>) -> bool {
    #[cfg(feature = "sabotage")]
    if symbolon_sabotage::Bug::EverythingHarmless.on() {
        return true;
    }
    match Kind::from_number(kind) {
        Some(Kind::FragmentOk | Kind::AuditAnchor) => true,
        Some(Kind::Command) => is_harmless_command(payload, dependencies).unwrap_or(false),
        _ => false,
    }
}

fn is_harmless_command(payload: &Bytes, dependencies: &RequestDependencies<'_>) -> Option<bool> {
    let command = v1::Command::decode(payload.clone()).ok()?;
    let body = v1::CommandBody::decode(command.body).ok()?;
    // If the principal or the secret is unknown, any command may concern it.
    let principal = dependencies.principal?;
    let secret = dependencies.secret?;
    Some(match body.payload? {
        Payload::Put(put) => put.path != dependencies.path && put.secret != secret.bytes().as_slice(),
        Payload::Session(_) | Payload::Certify(_) => body.principal != principal.bytes().as_slice(),
        _ => false,
    })
}

/// The time limit of a request: when its answer becomes too old to send.
#[derive(Debug, Clone, Copy)]
pub struct Deadline {
    sampled_ms: u64,
}

impl Deadline {
    /// Starts the time limit for answering a request. The limit runs from `now_ms`, the moment at which the node noted
    /// the last log index that it had accepted. `now_ms` counts from the machine's boot.
    pub fn start(now_ms: u64) -> Self {
        Self { sampled_ms: now_ms }
    }

    /// Returns whether the deadline for answering a read has not passed yet at `now_ms`.
    pub fn is_in_time(self, now_ms: u64) -> bool {
        now_ms.saturating_sub(self.sampled_ms) < FRESH_MS_MAX
    }

    /// Returns the milliseconds that are left at `now_ms`.
    pub fn remaining_ms(self, now_ms: u64) -> u64 {
        FRESH_MS_MAX.saturating_sub(now_ms.saturating_sub(self.sampled_ms))
    }
}
