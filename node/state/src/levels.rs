//! Feature levels: the cluster accepts a new command only once every node's build supports it
//! (docs/operations/upgrade.md). Below its level, a command is a no-op on new builds too, so that a rolling upgrade
//! never makes honest nodes diverge.
//!
//! New behaviour must depend only on the cluster's current level, never on the level that the build supports
//! ([`max_supported`]). Write it as a function of the level that returns the older builds' result below its level. The smallest
//! example is `versions_kept::default_versions_to_keep`.

use symbolon_wire::FEATURE_LEVEL;
use symbolon_wire::limits::COMMAND_BYTES_MAX_LEVEL_1;
use symbolon_wire::v1::command_body::Payload;

/// The feature level from which nodes accept anchors of audit logs.
pub const AUDIT_ANCHORS: u32 = 2;

/// The first feature level at which commands may be larger than [`COMMAND_BYTES_MAX_LEVEL_1`].
pub const LARGE_COMMANDS: u32 = 2;

/// The feature level from which secrets have metadata and settings. A write may then be marked as a check-and-set,
/// which policies can test (`context.cas`).
pub const METADATA: u32 = 2;

/// The feature level from which the cluster's operators can be changed.
pub const OPERATORS: u32 = 3;

/// The feature level from which registered principals can be changed and suspended, and the names of removed ones
/// reused.
pub const PRINCIPALS: u32 = 4;

/// The feature level from which operators can declare a node permanently lost. A lost node may run an older build that
/// keeps the level from rising, so the command raises the level itself. The builds of all other nodes must support this
/// level.
pub const LOST_NODES: u32 = 5;

/// The feature level from which jobs can log in with OIDC tokens, and machines can join with invitations.
pub const LOGINS: u32 = 6;

/// The feature level from which large forward jumps of log time are restricted. Such a jump requires that all nodes'
/// clocks agree, or that t clocks have agreed for a minute.
pub const SLOW_LEAPS: u32 = 7;

/// The feature level from which a command that declares a node lost is rejected if that node has been active since the
/// command was created.
pub const LOST_SINCE: u32 = 7;

/// The feature level from which nodes can be replaced.
pub const SUCCESSION: u32 = 8;

/// The feature level that introduces approvals. From this level on, people can be registered and give approvals, and a
/// principal's suspension can be limited to a path or a time. Policies can see both approvals and suspensions.
pub const APPROVALS: u32 = 9;

/// The feature level from which three stricter rules apply to approvals. A refusal stays valid while its author is
/// suspended. An approval expires when its approver loses the permission to approve. An approver is recognized by the
/// last part of their name.
pub const STRICT_APPROVALS: u32 = 10;

/// The first feature level with safe node replacement: replaced nodes are declared lost only after t of the remaining
/// nodes have signed the next roster.
pub const SAFE_REPLACEMENT: u32 = 10;

/// The feature level from which the cluster has signing keys and issues tokens. From this level on, policies and
/// approvals can name the action `issue`.
pub const TOKENS: u32 = 11;

/// The feature level from which the cluster has a certificate authority.
pub const CERTIFICATES: u32 = 12;

/// The feature level from which people can consent to an agent acting for them.
pub const DELEGATION: u32 = 12;

/// The feature level from which policies can permit suspending agents, with the action `suspend`.
pub const POLICY_SUSPENSIONS: u32 = 13;

/// The feature level from which operators can record gaps in audit logs, and confirm a restore of the whole cluster.
pub const RESTORES: u32 = symbolon_wire::AUDIT_GAPS_LEVEL;

/// The feature level from which a permit's `@certificateMinutes` limits the lifetime of certificates.
pub const CERTIFICATE_LIMITS: u32 = symbolon_wire::LIMITED_PERMITS_LEVEL;

/// The feature level from which policies about approvals get `context.holderId`.
pub const HOLDER_IDS: u32 = symbolon_wire::LIMITED_PERMITS_LEVEL;

/// The feature level from which certificates and revocation lists have the second profile.
pub const SECOND_X509_PROFILE: u32 = 15;

/// The feature level from which removing an audience, or giving it to another service, withdraws the consents and
/// approvals for it.
pub const AUDIENCE_BOUND_APPROVALS: u32 = 15;

/// The feature level from which each revocation list has the entries of all CA keys, entries stay for an hour after
/// their certificate's end, revisions depend on the entries, and the CA remembers its destroyed keys.
pub const LASTING_REVOCATIONS: u32 = 16;

/// The feature level from which a listing names the secrets that a suspension hides.
pub const WITHHELD_SECRETS: u32 = 16;

/// The feature level from which operators can block the ids and keys that another cluster has revoked.
pub const BLOCKED_IDS: u32 = symbolon_wire::BLOCKED_IDS_LEVEL;

/// The feature level from which the first write of a secret can set its metadata.
pub const INITIAL_METADATA: u32 = 17;

/// The feature level from which a confirmed restore invalidates the commands that were saved before it.
pub const DATED_COMMANDS: u32 = 17;

/// The feature level at whose beginning each node corrects its index of principals' names.
pub const REPAIRED_NAMES: u32 = 17;

/// The feature level from which audit logs record joins, and each version that a change has affected. Readers compare the
/// logs, so all nodes must begin at the same entry.
pub const DETAILED_AUDIT: u32 = 18;

/// The feature level from which replacing a person's key withdraws their approvals and consents.
pub const KEY_BOUND_APPROVALS: u32 = 19;

/// The feature level from which certificates have the third profile.
pub const THIRD_X509_PROFILE: u32 = 19;

/// The feature level of a simulated future build, for tests of rolling upgrades. From this level on, a secret without
/// its own limit keeps only its newest [`NEXT_VERSIONS_KEPT`] versions, and each write destroys the version that falls
/// outside them.
#[cfg(feature = "sabotage")]
pub const NEXT: u32 = FEATURE_LEVEL + 1;

/// The default number of versions that a secret keeps at the feature level [`NEXT`], which exists only in test builds.
#[cfg(feature = "sabotage")]
pub const NEXT_VERSIONS_KEPT: u64 = 3;

/// Returns the highest feature level that this build supports. A node announces it at each boot, and cannot apply log
/// entries at a higher level.
#[must_use]
pub fn max_supported() -> u32 {
    #[cfg(feature = "sabotage")]
    if symbolon_sabotage::next_build() {
        return NEXT;
    }
    FEATURE_LEVEL
}

/// Returns the feature level that a command of `bytes` bytes with this payload needs.
pub fn needed(payload: &Payload, bytes: usize) -> u32 {
    needed_for_size(bytes).max(needed_for_kind(payload))
}

/// Returns the feature level that a command of this size needs, regardless of its payload.
pub fn needed_for_size(bytes: usize) -> u32 {
    if bytes > COMMAND_BYTES_MAX_LEVEL_1 {
        LARGE_COMMANDS
    } else {
        1
    }
}

fn needed_for_kind(payload: &Payload) -> u32 {
    let write = match payload {
        Payload::Put(put) => Some(put),
        Payload::DealSigningKey(deal) => deal.carrier.as_ref(),
        Payload::DealCaKey(ca) => ca.key.as_ref().and_then(|deal| deal.carrier.as_ref()),
        _ => None,
    };
    match payload {
        _ if write.is_some_and(|put| !put.metadata.is_empty()) => INITIAL_METADATA,
        Payload::BlockIds(_) => BLOCKED_IDS,
        Payload::Put(put) if put.cas => METADATA,
        Payload::Metadata(_) => METADATA,
        Payload::SetOperators(_) | Payload::GoOn(_) => OPERATORS,
        Payload::Suspend(_) | Payload::Change(_) => PRINCIPALS,
        // Older builds refuse a field that they do not know.
        Payload::LoseNode(lose) if lose.last.is_some() => LOST_SINCE,
        Payload::Approve(_) | Payload::Limit(_) => APPROVALS,
        Payload::SuspendByPolicy(_) => POLICY_SUSPENSIONS,
        Payload::RecordGaps(_) | Payload::ConfirmRestore(_) => RESTORES,
        Payload::LoseNode(_) => LOST_NODES,
        Payload::SetIssuer(_) | Payload::RemoveIssuer(_) | Payload::Invite(_) | Payload::Join(_) => LOGINS,
        Payload::SetAudience(set) if set.audience.as_ref().is_some_and(|audience| audience.for_people) => DELEGATION,
        Payload::DealSigningKey(_) | Payload::SetSigningKeys(_) | Payload::SetAudience(_) => TOKENS,
        Payload::DealCaKey(_) | Payload::SetCaKeys(_) | Payload::Certify(_) | Payload::RevokeCertificate(_) => {
            CERTIFICATES
        }
        Payload::Put(_)
        | Payload::Delete(_)
        | Payload::Undelete(_)
        | Payload::Destroy(_)
        | Payload::Policies(_)
        | Payload::Register(_)
        | Payload::Remove(_)
        | Payload::Rekey(_)
        | Payload::Session(_) => 1,
    }
}
