//! Fresh reads without the leader (docs/specs/release.md). A node answers only from a state that holds everything it
//! had accepted when the request had arrived completely. Because t = q, any t nodes include one of every commit quorum,
//! so a revocation takes effect as soon as it is committed.

use bytes::Bytes;
use prost::Message;
use symbolon_crypto::Hash;
use symbolon_state::Kind;
use symbolon_wire::ids::{PrincipalId, SecretId};
use symbolon_wire::v1::{self, command_body::Payload};

/// The time within which a node must answer after it sampled its log, in ms on the boot-time clock. Later it returns
/// `NotFresh`.
pub const FRESH_MS_MAX: u64 = 2_000;

/// The parts of the state that an answer depends on. The node need not wait for unapplied entries that touch none of
/// them.
#[derive(Debug, Clone)]
pub struct Interest<'a> {
    /// The key with which the client authenticated the connection.
    pub client_key: &'a Hash,
    /// The principal that the key belonged to at the last lookup, if any.
    pub principal: Option<PrincipalId>,
    /// The requested path.
    pub path: &'a str,
    /// The secret at that path at the last lookup, if any.
    pub secret: Option<SecretId>,
}

/// Returns whether an entry that is accepted but not applied cannot change anything that `interest` depends on. Only
/// these entries are harmless: a write to another secret id and path, a confirmation, an audit anchor, and another
/// principal's sealing session. Unknown kinds are not.
pub fn harmless(kind: u16, payload: &Bytes, interest: &Interest<'_>) -> bool {
    #[cfg(feature = "sabotage")]
    if symbolon_sabotage::Bug::EverythingHarmless.on() {
        return true;
    }
    match Kind::from_number(kind) {
        Some(Kind::FragmentOk | Kind::AuditAnchor) => true,
        Some(Kind::Command) => harmless_command(payload, interest).unwrap_or(false),
        _ => false,
    }
}

fn harmless_command(payload: &Bytes, interest: &Interest<'_>) -> Option<bool> {
    let command = v1::Command::decode(payload.clone()).ok()?;
    let body = v1::CommandBody::decode(command.body).ok()?;
    // If the principal or the secret is unknown, any command may concern it.
    let principal = interest.principal?;
    let secret = interest.secret?;
    Some(match body.payload? {
        Payload::Put(put) => put.path != interest.path && put.secret != secret.bytes().as_slice(),
        Payload::Session(_) => body.principal != principal.bytes().as_slice(),
        _ => false,
    })
}

/// The time limit of a request: when its answer becomes too old to send.
#[derive(Debug, Clone, Copy)]
pub struct Deadline {
    sampled_ms: u64,
}

impl Deadline {
    /// Starts the time limit at `now_ms` on the boot-time clock, which is when `accepted` was sampled.
    pub fn start(now_ms: u64) -> Self {
        Self { sampled_ms: now_ms }
    }

    /// Returns whether an answer may still be sent at `now_ms`.
    pub fn holds(self, now_ms: u64) -> bool {
        now_ms.saturating_sub(self.sampled_ms) < FRESH_MS_MAX
    }

    /// Returns the milliseconds that are left at `now_ms`.
    pub fn left_ms(self, now_ms: u64) -> u64 {
        FRESH_MS_MAX.saturating_sub(now_ms.saturating_sub(self.sampled_ms))
    }
}
