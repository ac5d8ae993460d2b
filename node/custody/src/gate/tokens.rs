//! The gate for tokens (docs/specs/signing.md).
//!
//! A request names only the audience, the period, and optionally a person. The node takes every other claim, and the
//! key, from its own state.

use super::signing::{Document, SigningTask, authorize_issue, registration_end_ms, spiffe_id};
use super::{DecisionContext, Refusal, Requester, Ruling, RulingStart, begin_ruling, refuse};
use crate::caller::Caller;
use symbolon_policy::Action;
use symbolon_state::approvals::ActiveApproval;
use symbolon_state::records::VersionRecord;
use symbolon_state::{Fault, Subject, audiences, consents, signing_keys};
use symbolon_wire::jwt::{Actor, Claims};
use symbolon_wire::signing::{START_AGE_S_MAX, check_audience_name, token_path};
use symbolon_wire::{Code, v1};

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
    let approvals_end_ms = match authorize_issue(context, requester, &mut subject, &path, &mut leaf) {
        Ok(limits) => limits.approvals_end_ms,
        Err(denial) => return Ok(refuse(leaf, denial)),
    };
    Ok(match build_token(context, &subject, request, approvals_end_ms)? {
        Ok((token, carrier)) => {
            let details = match token.actor.is_empty() {
                true => format!("exp {}", token.end_s),
                false => format!("exp {}, acting for {}", token.end_s, token.subject),
            };
            let task = SigningTask {
                principal: subject.id,
                document: Document::Token(token),
                carrier,
            };
            task.allow(leaf, &details)
        }
        Err(refusal) => refuse(leaf, refusal),
    })
}

/// Builds the token for a permitted request, and returns it with the carrier of its key, or the reason why there can
/// be none.
fn build_token(
    context: &DecisionContext<'_>,
    subject: &Subject,
    request: &v1::IssueRequest,
    approvals_end_ms: Option<u64>,
) -> Result<Result<(v1::UnsignedToken, VersionRecord), Refusal>, Fault> {
    let authority = signing_keys::token_authority(context.view)?;
    let audience = audiences::find(context.view, &request.audience)?;
    let (Some(key), Some(audience)) = (authority.signing_key(), audience) else {
        let message = format!("there is no audience '{}'", request.audience);
        let next = "an operator can add it: symbolon token add --help";
        return Ok(Err(Refusal::new(Code::NotFound, message, next)));
    };
    let domain = &authority.trust_domain;
    let build = || {
        let consent = find_consent(context, subject, &audience, &request.person)?;
        let described = consent.map_or(subject, |consent| &consent.approver);
        let limits_ms = [
            registration_end_ms(subject),
            registration_end_ms(described),
            approvals_end_ms,
            consent.map(|consent| consent.approval.until_ms),
        ];
        let name = spiffe_id(described, domain)?;
        let actor_name = consent.map(|_| spiffe_id(subject, domain)).transpose()?;
        let claims = Claims {
            issuer: &authority.issuer,
            subject: &name,
            audience: &audience.aud,
            start_s: request.start_s,
            end_s: token_end_s(context, request, &audience, limits_ms)?,
            registration: described.id.bytes(),
            owner: &described.record.owner,
            groups: &described.record.groups,
            actor: actor_name.as_deref().map(|name| Actor {
                subject: name,
                registration: subject.id.bytes(),
            }),
        };
        Ok(v1::UnsignedToken {
            signing_input: claims.signing_input(&key.id),
            end_s: claims.end_s,
            key: key.key.clone(),
            audience: Some(audience.clone()),
            subject: name,
            actor: actor_name.unwrap_or_default(),
        })
    };
    let carrier = signing_keys::carrier(context.view, key)?;
    Ok(build().map(|token| (token, carrier)))
}

/// Returns the consent with which `agent` may act for `person`, or `None` if the request names no person.
fn find_consent<'a>(
    context: &DecisionContext<'_>,
    agent: &'a Subject,
    audience: &v1::Audience,
    person: &str,
) -> Result<Option<&'a ActiveApproval>, Refusal> {
    if person.is_empty() {
        return Ok(None);
    }
    let (agent_name, audience_name) = (&agent.record.name, &audience.name);
    if !audience.for_people {
        let message = format!("agents may not act for people at the audience {audience_name}");
        let next = "if its verifier checks the act claim, an operator can allow it: symbolon token add --for-people";
        return Err(Refusal::new(Code::Denied, message, next));
    }
    let mut consents = consents::active(agent, context.policies, audience_name, context.log_time_ms);
    consents.retain(|consent| {
        let name = &consent.approver.record.name;
        name == person || name.rsplit('/').next() == Some(person)
    });
    // The messages do not repeat `person`, which is unchecked text that would reach the audit log.
    match consents[..] {
        [consent] => Ok(Some(consent)),
        [] => Err(Refusal::new(
            Code::Denied,
            format!("{agent_name} has no consent from that person for the audience {audience_name}"),
            format!("the person gives it with: symbolon approve {agent_name} tokens/{audience_name} --as-me"),
        )),
        _ => Err(Refusal::new(
            Code::Denied,
            "several people of that name have consented",
            "name the person by their whole SPIFFE ID",
        )),
    }
}

/// Checks the token's start against this node's clock, and returns its end. The token ends no later than the client
/// wants, the audience allows, and any of `limits_ms`.
///
/// Log time is not used here. It can stay ahead of real time, and verifiers reject a token that starts in the future.
fn token_end_s(
    context: &DecisionContext<'_>,
    request: &v1::IssueRequest,
    audience: &v1::Audience,
    limits_ms: [Option<u64>; 4],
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
