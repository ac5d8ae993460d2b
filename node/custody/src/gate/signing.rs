//! What the gates for tokens and certificates share (docs/specs/signing.md). Each decides, records the decision, and
//! only then signs.
//!
//! ```text
//! decide_… ──► Ruling ──► record (durable) ──► SigningPermit ──► SigningGrant ──► Holder::sign
//! ```

use super::{
    DecisionContext, GrantError, Refusal, Requester, Ruling, Verdict, access_request, allow, denial, expiry_time_ms,
    note_decision,
};
use crate::freshness::Deadline;
use symbolon_crypto::enc::sha256;
use symbolon_policy::{Action, Decision, PrincipalKind};
use symbolon_state::records::VersionRecord;
use symbolon_state::{Access, Subject};
use symbolon_wire::ids::PrincipalId;
use symbolon_wire::rights::{EXTENSION_MARK, has_mark};
use symbolon_wire::signing::job_spiffe_id;
use symbolon_wire::{Code, v1};

/// Something that a node has built from its own state, and may sign.
#[derive(Debug, Clone, PartialEq)]
pub enum Document {
    /// A JWT.
    Token(v1::UnsignedToken),
    /// A certificate.
    Certificate(v1::UnsignedX509),
    /// A certificate revocation list.
    Crl(v1::UnsignedX509),
}

impl Document {
    /// Returns the bytes that are signed.
    pub fn message(&self) -> &[u8] {
        match self {
            Self::Token(token) => token.signing_input.as_bytes(),
            Self::Certificate(unsigned) | Self::Crl(unsigned) => &unsigned.to_be_signed,
        }
    }

    /// Returns the key that signs them.
    pub fn key(&self) -> Option<&v1::ThresholdKey> {
        match self {
            Self::Token(token) => token.key.as_ref(),
            Self::Certificate(unsigned) | Self::Crl(unsigned) => unsigned.key.as_ref(),
        }
    }
}

/// A document that a principal may have signed, and the carrier that holds this node's share of its key.
#[derive(Debug, PartialEq)]
pub(super) struct SigningTask {
    pub(super) principal: PrincipalId,
    pub(super) document: Document,
    pub(super) carrier: VersionRecord,
}

impl SigningTask {
    /// Returns the decision that allows this signature. Released verifiers of the audit log reject new fields, so a
    /// line of text in `leaf` identifies the document by its hash and `details`.
    pub(super) fn allow(self, mut leaf: v1::AuditLeaf, details: &str) -> Ruling {
        let hash = hex::encode(sha256(self.document.message()));
        leaf.policies.push(format!("signed {hash}, {details}"));
        allow(leaf, Verdict::Sign(Box::new(self)))
    }
}

/// Proof that one signature is allowed, and that this decision is durable in the audit log. Only
/// [`record`](super::record) can make one.
#[derive(Debug)]
pub struct SigningPermit(pub(super) Box<SigningTask>);

impl SigningPermit {
    /// Returns whether `second`, a later decision on the same request, allows the same signature.
    pub fn is_confirmed_by(&self, second: &Ruling) -> bool {
        matches!(&second.verdict, Verdict::Sign(task) if *task == self.0)
    }
}

/// The permission to sign one document once. It does not allow the release of a fragment.
#[derive(Debug)]
pub struct SigningGrant(Box<SigningTask>);

impl SigningGrant {
    /// Turns a recorded decision into the permission to sign. Fails if `deadline` has passed.
    pub fn new(permit: SigningPermit, deadline: Deadline, now_ms: u64) -> Result<Self, GrantError> {
        match deadline.is_in_time(now_ms) {
            true => Ok(Self(permit.0)),
            false => Err(GrantError::TooLate),
        }
    }

    /// Returns the document that may be signed.
    pub fn document(&self) -> &Document {
        &self.0.document
    }

    /// Returns the carrier that holds the shares of the document's key.
    pub fn carrier(&self) -> &VersionRecord {
        &self.0.carrier
    }
}

impl Ruling {
    /// Returns the principal for which this decision allows a token or a certificate, or `None` if it allows neither.
    pub fn credential_holder(&self) -> Option<PrincipalId> {
        match &self.verdict {
            Verdict::Sign(task) if !matches!(task.document, Document::Crl(_)) => Some(task.principal),
            Verdict::Sign(_) | Verdict::Release(_) | Verdict::Answer(_) | Verdict::Refuse(_) => None,
        }
    }
}

/// The limits under which the policies permit the action `issue`.
pub(super) struct IssueLimits {
    /// When the first of the caller's approvals ends, if it needs them.
    pub(super) approvals_end_ms: Option<u64>,
    /// The longest `@certificateMinutes` of the permits, unless one of them has none.
    pub(super) certificate_minutes: Option<u32>,
}

/// Evaluates the policies for the action `issue` at `path`, and notes their decision in `leaf`.
pub(super) fn authorize_issue(
    context: &DecisionContext<'_>,
    requester: &Requester<'_>,
    subject: &mut Subject,
    path: &str,
    leaf: &mut v1::AuditLeaf,
) -> Result<IssueLimits, Refusal> {
    if has_mark(requester.purpose, EXTENSION_MARK) {
        let now_ms = expiry_time_ms(context);
        subject.approvals.retain(|active| !active.approval.expires_soon(now_ms));
    }
    let access = access_request(context, requester, subject, Action::Issue, Some(path), false);
    let decision = context.decide(&access);
    note_decision(leaf, context, &access, &decision);
    if !decision.allowed() {
        return Err(denial(context, &access, &decision));
    }
    let unapproved_decision = decision
        .heeds_approvals()
        .then(|| decide_without_approvals(context, &access));
    // A lifetime must come from the permits that apply for as long as it lasts, so an approval that is not needed adds none.
    let (granting_decision, approvals_end_ms) = match &unapproved_decision {
        None => (&decision, None),
        Some(unapproved) if unapproved.allowed() => (unapproved, None),
        Some(_) => {
            let approvals = access.tally_approvals(context.policies).approvals;
            (&decision, approvals.iter().map(|approval| approval.until_ms).min())
        }
    };
    let certificate_minutes = granting_decision.determining().iter().try_fold(0, |longest, permit| {
        Some(context.policies.certificate_minutes(permit)?.max(longest))
    });
    Ok(IssueLimits {
        approvals_end_ms,
        certificate_minutes,
    })
}

fn decide_without_approvals(context: &DecisionContext<'_>, access: &Access<'_>) -> Decision {
    let subject = Subject {
        approvals: Vec::new(),
        ..access.subject.clone()
    };
    let unapproved_access = Access {
        subject: &subject,
        ..*access
    };
    context.decide(&unapproved_access)
}

/// Returns when the registration of `subject` ends. A job's login lasts only minutes, so it sets no limit.
pub(super) fn registration_end_ms(subject: &Subject) -> Option<u64> {
    Some(subject.record.expires_ms).filter(|end_ms| *end_ms != 0 && subject.kind != PrincipalKind::Job)
}

/// Returns the name under which tokens and certificates identify `subject`. Refuses a registered name that a job could have too.
pub(super) fn spiffe_id(subject: &Subject, trust_domain: &str) -> Result<String, Refusal> {
    if subject.kind == PrincipalKind::Job {
        return Ok(job_spiffe_id(trust_domain, subject.id.bytes()));
    }
    let name = &subject.record.name;
    let job_id = name.strip_prefix(&format!("spiffe://{trust_domain}/job/"));
    if job_id.is_some_and(|id| id.len() == 32 && id.bytes().all(|digit| digit.is_ascii_hexdigit())) {
        let message = format!("{name} gets no tokens or certificates, because that name could also belong to a job");
        return Err(Refusal::new(Code::Denied, message, "register it under another name"));
    }
    Ok(name.clone())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fragments::releasable_record;
    use crate::gate::ReleaseGrant;
    use symbolon_state::records::WrappedSeatSecrets;

    #[test]
    fn even_a_grant_does_not_release_a_carrier() {
        let grant_for = |seat_secrets| ReleaseGrant {
            record: Box::new(VersionRecord {
                seat_secrets,
                ..VersionRecord::default()
            }),
        };
        assert!(releasable_record(&grant_for(None)).is_ok());
        assert!(releasable_record(&grant_for(Some(WrappedSeatSecrets::default()))).is_err());
    }
}
