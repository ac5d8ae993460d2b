//! The gate for tokens (docs/specs/signing.md): decides, records the decision, and only then signs.
//!
//! ```text
//! decide_issue ──► Ruling ──► record (durable) ──► SigningPermit ──► SigningGrant ──► Holder::sign
//! ```
//!
//! A request names only the audience and the period. The node takes every other claim, and the key, from its own state.

use super::{
    DecisionContext, GrantError, Refusal, Requester, Ruling, RulingStart, Verdict, access_request, allow, begin_ruling,
    denial, expiry_time_ms, note_decision, refuse,
};
use crate::caller::Caller;
use crate::freshness::Deadline;
use symbolon_crypto::enc::sha256;
use symbolon_policy::{Action, Decision, PrincipalKind};
use symbolon_state::records::VersionRecord;
use symbolon_state::{Access, Fault, Subject, audiences, signing_keys};
use symbolon_wire::ids::PrincipalId;
use symbolon_wire::jwt::Claims;
use symbolon_wire::rights::{EXTENSION_MARK, has_mark};
use symbolon_wire::signing::{START_AGE_S_MAX, check_audience_name, job_spiffe_id, token_path};
use symbolon_wire::{Code, v1};

/// A token that policy allows, and the carrier that holds this node's share of its key.
#[derive(Debug, PartialEq)]
pub(super) struct SigningTask {
    principal: PrincipalId,
    token: v1::UnsignedToken,
    carrier: VersionRecord,
}

/// Proof that policy allowed one token, and that this decision is durable in the audit log. Only
/// [`record`](super::record) can make one.
#[derive(Debug)]
pub struct SigningPermit(pub(super) Box<SigningTask>);

impl SigningPermit {
    /// Returns whether `second`, a later decision on the same request, allows the same token.
    pub fn is_confirmed_by(&self, second: &Ruling) -> bool {
        matches!(&second.verdict, Verdict::Sign(task) if *task == self.0)
    }
}

/// The permission to sign one token once. It does not allow the release of a fragment.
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

    /// Returns the token that may be signed.
    pub fn token(&self) -> &v1::UnsignedToken {
        &self.0.token
    }

    /// Returns the carrier that holds the shares of the token's key.
    pub fn carrier(&self) -> &VersionRecord {
        &self.0.carrier
    }
}

impl Ruling {
    /// Returns the principal for which this decision allows a token, or `None` if it allows no token.
    pub fn token_holder(&self) -> Option<PrincipalId> {
        match &self.verdict {
            Verdict::Sign(task) => Some(task.principal),
            Verdict::Release(_) | Verdict::Answer(_) | Verdict::Refuse(_) => None,
        }
    }
}

/// Decides whether to sign a token for the caller, and builds that token.
pub fn decide_issue(
    context: &DecisionContext<'_>,
    requester: &Requester<'_>,
    request: &v1::IssueRequest,
) -> Result<Ruling, Fault> {
    let path = token_path(&request.audience);
    let (mut leaf, Caller { mut subject, .. }) = match begin_ruling(context, requester, Action::Issue, &path)? {
        RulingStart::Proceed(start) => *start,
        RulingStart::Refused(ruling) => return Ok(*ruling),
    };
    if let Err(error) = check_audience_name(&request.audience) {
        return Ok(refuse(leaf, Refusal::new(Code::BadPath, error.to_string(), "")));
    }
    if has_mark(requester.purpose, EXTENSION_MARK) {
        let now_ms = expiry_time_ms(context);
        subject.approvals.retain(|active| !active.approval.expires_soon(now_ms));
    }
    let access = access_request(context, requester, &subject, Action::Issue, Some(&path), false);
    let decision = access.decide(context.policies);
    note_decision(&mut leaf, context, &access, &decision);
    if !decision.allowed() {
        return Ok(refuse(leaf, denial(context, &access, &decision)));
    }

    let approvals_end_ms = end_of_needed_approvals(context, &access, &decision);
    Ok(match build_token(context, &subject, request, approvals_end_ms)? {
        Ok(task) => {
            // Released verifiers of the audit log reject new fields, so the token is described in a line of text.
            let hash = hex::encode(sha256(task.token.signing_input.as_bytes()));
            leaf.policies.push(format!("signed {hash}, exp {}", task.token.end_s));
            allow(leaf, Verdict::Sign(Box::new(task)))
        }
        Err(refusal) => refuse(leaf, refusal),
    })
}

/// Returns when the first of the caller's approvals ends, if the request would be denied without approvals.
fn end_of_needed_approvals(context: &DecisionContext<'_>, access: &Access<'_>, decision: &Decision) -> Option<u64> {
    if !decision.heeds_approvals() {
        return None;
    }
    let unapproved_subject = Subject {
        approvals: Vec::new(),
        ..access.subject.clone()
    };
    let unapproved_access = Access {
        subject: &unapproved_subject,
        ..*access
    };
    if unapproved_access.decide(context.policies).allowed() {
        return None;
    }
    let approvals = access.tally_approvals(context.policies).approvals;
    approvals.iter().map(|approval| approval.until_ms).min()
}

/// Builds the token for a permitted request, or returns the reason why there can be none.
fn build_token(
    context: &DecisionContext<'_>,
    subject: &Subject,
    request: &v1::IssueRequest,
    approvals_end_ms: Option<u64>,
) -> Result<Result<SigningTask, Refusal>, Fault> {
    let authority = signing_keys::token_authority(context.view)?;
    let audience = audiences::find(context.view, &request.audience)?;
    let (Some(key), Some(audience)) = (authority.signing_key(), audience) else {
        let message = format!("there is no audience '{}'", request.audience);
        let next = "an operator can add it: symbolon token add --help";
        return Ok(Err(Refusal::new(Code::NotFound, message, next)));
    };
    // A job's login lasts only minutes, so it does not limit the token.
    let registration_end_ms = Some(subject.record.expires_ms).filter(|_| subject.kind != PrincipalKind::Job);
    let limits_ms = [registration_end_ms.filter(|end_ms| *end_ms != 0), approvals_end_ms];
    let checked = spiffe_id(subject, &authority.trust_domain)
        .and_then(|name| Ok((name, token_end_s(context, request, &audience, limits_ms)?)));
    let (name, end_s) = match checked {
        Ok(checked) => checked,
        Err(refusal) => return Ok(Err(refusal)),
    };

    let claims = Claims {
        issuer: &authority.issuer,
        subject: &name,
        audience: &audience.aud,
        start_s: request.start_s,
        end_s,
        registration: subject.id.bytes(),
        owner: &subject.record.owner,
        groups: &subject.record.groups,
    };
    let signing_input = claims.signing_input(&key.id);
    Ok(Ok(SigningTask {
        principal: subject.id,
        carrier: signing_keys::carrier(context.view, key)?,
        token: v1::UnsignedToken {
            signing_input,
            key: key.key.clone(),
            audience: Some(audience),
            subject: name,
            end_s,
        },
    }))
}

/// Returns the name under which a token identifies `subject`. Refuses a registered name that a job could have too.
fn spiffe_id(subject: &Subject, trust_domain: &str) -> Result<String, Refusal> {
    if subject.kind == PrincipalKind::Job {
        return Ok(job_spiffe_id(trust_domain, subject.id.bytes()));
    }
    let name = &subject.record.name;
    let job_id = name.strip_prefix(&format!("spiffe://{trust_domain}/job/"));
    if job_id.is_some_and(|id| id.len() == 32 && id.bytes().all(|digit| digit.is_ascii_hexdigit())) {
        let message = format!("{name} gets no tokens, because that name could also belong to a job");
        return Err(Refusal::new(Code::Denied, message, "register it under another name"));
    }
    Ok(name.clone())
}

/// Checks the token's start against this node's clock, and returns its end. The token ends no later than the client
/// wants, the audience allows, and any of `limits_ms`.
///
/// Log time is not used here. It can stay ahead of real time, and verifiers reject a token that starts in the future.
fn token_end_s(
    context: &DecisionContext<'_>,
    request: &v1::IssueRequest,
    audience: &v1::Audience,
    limits_ms: [Option<u64>; 2],
) -> Result<u64, Refusal> {
    let (now_s, start_s) = (context.local_time_ms / 1000, request.start_s);
    if start_s > now_s || now_s - start_s > START_AGE_S_MAX {
        let message = format!(
            "a token must start within the last {START_AGE_S_MAX} s; this one starts at {start_s}, and the clock of \
             node {} shows {now_s}",
            context.node
        );
        return Err(Refusal::new(
            Code::Expired,
            message,
            "compare the clocks: symbolon doctor",
        ));
    }
    let limits_s = limits_ms.into_iter().flatten().map(|limit_ms| limit_ms / 1000);
    let requested_end_s = Some(request.end_s).filter(|end_s| *end_s != 0);
    let end_s = limits_s
        .chain(requested_end_s)
        .fold(start_s + u64::from(audience.lifetime_s), u64::min);
    if end_s <= now_s {
        let message = "the token would have expired already, because an approval or the registration is ending";
        return Err(Refusal::new(Code::Expired, message, ""));
    }
    Ok(end_s)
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
