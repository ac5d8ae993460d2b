//! The gate for certificates and revocation lists (docs/specs/certificates.md).
//!
//! A request names only a public key, hosts and a period. The node takes the holder's name, the issuer and the entries
//! of a revocation list from its own state.

use super::signing::{Document, SigningTask, authorize_issue, registration_end_ms, spiffe_id};
use super::{DecisionContext, Refusal, Requester, Ruling, RulingStart, Verdict, allow, begin_ruling, clip, refuse};
use crate::caller::Caller;
use bytes::Bytes;
use symbolon_policy::{Action, PrincipalKind};
use symbolon_state::{Fault, Subject, ca_keys, certificates, levels, query, signing_keys};
use symbolon_wire::certificates::{CERTS_FOLDER, OWN_PATH, SHORT_LIFETIME_S, check_hosts, host_path};
use symbolon_wire::ids::PrincipalId;
use symbolon_wire::signing::START_AGE_S_MAX;
use symbolon_wire::x509::{Issuer, Profile};
use symbolon_wire::{Code, v1};

/// How many seconds a request's start may be ahead of the node's clock. What the node signs is valid from an hour
/// before the start, so clients need not propose a start in the past.
const START_AHEAD_S_MAX: u64 = 60;

const KEY_WITHOUT_ROOT: Fault = Fault::InvariantViolated {
    rule: "a CA key has a root certificate",
};

/// The decision on whether the caller may have a certificate.
#[derive(Debug)]
pub enum TermsDecision {
    /// It may, on these terms. Nothing is signed, so nothing needs to be recorded.
    Permitted(v1::CertificateTermsReply),
    /// It may not. Each of these decisions is a refusal, and must be recorded.
    Refused(Vec<Ruling>),
}

/// The caller's permission for a certificate.
struct Permission {
    caller: Caller,
    /// The draft audit entry for the certificate itself.
    leaf: v1::AuditLeaf,
    /// The draft audit entries for its hosts.
    host_leaves: Vec<v1::AuditLeaf>,
    /// When the first of the needed approvals ends.
    approvals_end_ms: Option<u64>,
    /// The longest lifetime that the permits allow, in seconds.
    lifetime_s: Option<u64>,
}

/// The limits that the state sets for a permitted certificate.
struct Terms<'a> {
    key: &'a v1::AuthorityKey,
    /// The holder's SPIFFE ID after the trust domain and its slash.
    subject_path: String,
    latest_end_s: u64,
}

/// Decides whether the caller may have a certificate for these hosts, and until when.
pub fn decide_terms(
    context: &DecisionContext<'_>,
    requester: &Requester<'_>,
    request: &v1::CertificateTermsRequest,
) -> Result<TermsDecision, Fault> {
    let permission = match authorize(context, requester, &request.hosts)? {
        Ok(permission) => permission,
        Err(refusals) => return Ok(TermsDecision::Refused(refusals)),
    };
    let authority = ca_keys::authority(context.view)?;
    Ok(match terms(context, &authority, &permission, request.start_s) {
        Ok(terms) => TermsDecision::Permitted(v1::CertificateTermsReply {
            subject: format!("spiffe://{}/{}", authority.trust_domain, terms.subject_path),
            end_s: terms.latest_end_s,
            key_id: terms.key.id.clone(),
            needs_record: permission.caller.subject.kind != PrincipalKind::Job,
            state_index: context.state_index,
        }),
        Err(refusal) => TermsDecision::Refused(vec![refuse(permission.leaf, refusal)]),
    })
}

/// Returns whether the caller is `author`, and the policies permit its certificate. A node proposes `certify` only then,
/// so that principals without permission cannot use up the room for certificates.
pub fn may_record_certificate(
    context: &DecisionContext<'_>,
    requester: &Requester<'_>,
    author: PrincipalId,
    certify: &v1::Certify,
) -> Result<bool, Fault> {
    let requester = Requester {
        purpose: &certify.purpose,
        ..*requester
    };
    let hosts = certify.proposal.as_ref().map_or(&[][..], |proposal| &proposal.hosts);
    Ok(authorize(context, &requester, hosts)?.is_ok_and(|permission| permission.caller.subject.id == author))
}

/// Decides whether to sign a certificate for the caller, and builds it.
///
/// If it is allowed, the result has one decision for each host, so that auditors find the certificate under each path.
/// The last decision allows the signature. Otherwise the result has only refusals.
pub fn decide_certificate(
    context: &DecisionContext<'_>,
    requester: &Requester<'_>,
    proposal: &v1::CertificateProposal,
) -> Result<Vec<Ruling>, Fault> {
    let permission = match authorize(context, requester, &proposal.hosts)? {
        Ok(permission) => permission,
        Err(refusals) => return Ok(refusals),
    };
    let subject = &permission.caller.subject;
    let authority = ca_keys::authority(context.view)?;
    let terms = match terms(context, &authority, &permission, proposal.start_s) {
        Ok(terms) => terms,
        Err(refusal) => return Ok(vec![refuse(permission.leaf, refusal)]),
    };
    if let Some(refusal) = find_objection(context, subject, &terms, proposal)? {
        return Ok(vec![refuse(permission.leaf, refusal)]);
    }

    let serial = proposal.serial(subject.id);
    let issuer = Issuer::of(terms.key).ok_or(KEY_WITHOUT_ROOT)?;
    let certificate = v1::UnsignedX509 {
        to_be_signed: issuer
            .unsigned_certificate(profile(context)?, &serial, &terms.subject_path, proposal)
            .into(),
        key: terms.key.key.clone(),
        serial: Bytes::copy_from_slice(&serial),
    };
    let task = SigningTask {
        principal: subject.id,
        document: Document::Certificate(certificate),
        carrier: signing_keys::carrier(context.view, terms.key)?,
    };
    let details = format!("serial {}, exp {}", hex::encode(serial), proposal.end_s);
    let allow_host = |mut leaf: v1::AuditLeaf| {
        leaf.policies.push(details.clone());
        allow(leaf, Verdict::Answer(Box::new(permission.caller.clone())))
    };
    let mut rulings: Vec<Ruling> = permission.host_leaves.into_iter().map(allow_host).collect();
    rulings.push(task.allow(permission.leaf, &details));
    Ok(rulings)
}

/// Decides whether to sign the revocation list of a published key. Any active principal may have it, but only with the
/// newest entries, because a revoked holder could otherwise get an old list with a new date.
pub fn decide_crl(
    context: &DecisionContext<'_>,
    requester: &Requester<'_>,
    request: &v1::SignCrlRequest,
) -> Result<Ruling, Fault> {
    let mut ruling = match begin_ruling(context, requester, Action::Issue, CERTS_FOLDER)? {
        RulingStart::Proceed(start) => decide_crl_for(context, *start, request)?,
        RulingStart::Refused(ruling) => *ruling,
    };
    "signCrl".clone_into(&mut ruling.leaf.action);
    Ok(ruling)
}

fn decide_crl_for(
    context: &DecisionContext<'_>,
    (leaf, caller): (v1::AuditLeaf, Caller),
    request: &v1::SignCrlRequest,
) -> Result<Ruling, Fault> {
    let authority = ca_keys::authority(context.view)?;
    let Some(key) = authority.key(&request.key_id).filter(|key| key.published_ms != 0) else {
        return Ok(refuse(leaf, changed_meanwhile("this CA key is not published")));
    };
    if let Err(refusal) = check_start(context, request.start_s) {
        return Ok(refuse(leaf, refusal));
    }
    let revision = certificates::crl_revision(context.view)?;
    if revision < request.min_revision {
        let message = format!("node {} does not have the newest revocations yet", context.node);
        return Ok(refuse(leaf, Refusal::new(Code::NotFresh, message, "try again")));
    }
    let revocations = certificates::revocations(context.view, &key.id)?;
    let issuer = Issuer::of(key).ok_or(KEY_WITHOUT_ROOT)?;
    let crl = v1::UnsignedX509 {
        to_be_signed: issuer
            .unsigned_crl(profile(context)?, revision, request.start_s, &revocations)
            .into(),
        key: key.key.clone(),
        serial: Bytes::new(),
    };
    let task = SigningTask {
        principal: caller.subject.id,
        document: Document::Crl(crl),
        carrier: signing_keys::carrier(context.view, key)?,
    };
    Ok(task.allow(leaf, &format!("revision {revision}")))
}

fn profile(context: &DecisionContext<'_>) -> Result<Profile, Fault> {
    Ok(match query::feature_level(context.view)? {
        levels::THIRD_X509_PROFILE.. => Profile::Third,
        levels::SECOND_X509_PROFILE.. => Profile::Second,
        _ => Profile::First,
    })
}

/// Evaluates the policies for each path of a certificate. If any is denied, returns all refusals, so that approvers
/// see everything that is missing.
fn authorize(
    context: &DecisionContext<'_>,
    requester: &Requester<'_>,
    hosts: &[String],
) -> Result<Result<Permission, Vec<Ruling>>, Fault> {
    let (draft, mut caller) = match begin_ruling(context, requester, Action::Issue, OWN_PATH)? {
        RulingStart::Proceed(start) => *start,
        RulingStart::Refused(ruling) => return Ok(Err(vec![*ruling])),
    };
    if let Err(error) = check_hosts(hosts) {
        let refusal = Refusal::new(Code::BadPath, error.to_string(), "");
        return Ok(Err(vec![refuse(draft, refusal)]));
    }
    let mut refusals = Vec::new();
    let mut approval_ends_ms = Vec::new();
    let mut limits_minutes = Vec::new();
    let mut decide_path = |path: &str| {
        let mut leaf = v1::AuditLeaf {
            resource: clip(path),
            ..draft.clone()
        };
        match authorize_issue(context, requester, &mut caller.subject, path, &mut leaf) {
            Ok(limits) => {
                approval_ends_ms.extend(limits.approvals_end_ms);
                // The lifetime of a server's certificate depends on the permits for its hosts.
                let applies = hosts.is_empty() || path != OWN_PATH;
                limits_minutes.extend(limits.certificate_minutes.filter(|_| applies));
            }
            Err(denial) => refusals.push(refuse(leaf.clone(), denial)),
        }
        leaf
    };
    let leaf = decide_path(OWN_PATH);
    let host_leaves = hosts.iter().map(|host| decide_path(&host_path(host))).collect();
    if !refusals.is_empty() {
        return Ok(Err(refusals));
    }
    let heeds_limits = query::feature_level(context.view)? >= levels::CERTIFICATE_LIMITS;
    let limit_minutes = limits_minutes.into_iter().min().filter(|_| heeds_limits);
    Ok(Ok(Permission {
        lifetime_s: limit_minutes.map(|minutes| u64::from(minutes) * 60),
        caller,
        leaf,
        host_leaves,
        approvals_end_ms: approval_ends_ms.into_iter().min(),
    }))
}

/// Returns the terms of a permitted certificate that starts at `start_s`, or the reason why there can be none.
fn terms<'a>(
    context: &DecisionContext<'_>,
    authority: &'a v1::Authority,
    permission: &Permission,
    start_s: u64,
) -> Result<Terms<'a>, Refusal> {
    let Some(key) = authority.signing_key() else {
        let next = "an operator can create it: symbolon ca setup";
        return Err(Refusal::new(Code::NotFound, "this cluster has no CA yet", next));
    };
    let subject = &permission.caller.subject;
    let name = spiffe_id(subject, &authority.trust_domain)?;
    let prefix = format!("spiffe://{}/", authority.trust_domain);
    let Some(subject_path) = name.strip_prefix(&prefix) else {
        let message = format!("{name} gets no certificates, because the CA certifies only names below {prefix}");
        return Err(Refusal::new(Code::Denied, message, "register it under such a name"));
    };
    check_start(context, start_s)?;

    let is_short = subject.kind == PrincipalKind::Job || permission.approvals_end_ms.is_some();
    let limits_s = [
        is_short.then_some(start_s + SHORT_LIFETIME_S),
        permission.lifetime_s.map(|lifetime_s| start_s + lifetime_s),
        permission.approvals_end_ms.map(|end_ms| end_ms / 1000),
        registration_end_ms(subject).map(|end_ms| end_ms / 1000),
        key.root.as_ref().map(v1::RootCertificate::end_s),
    ];
    let usual_end_s = start_s + u64::from(authority.lifetime_s);
    let latest_end_s = limits_s.into_iter().flatten().fold(usual_end_s, u64::min);
    if latest_end_s <= context.local_time_ms / 1000 {
        let message = "the certificate would have expired already, because an approval, the registration or the root \
                       certificate is ending";
        return Err(Refusal::new(Code::Expired, message, ""));
    }
    Ok(Terms {
        key,
        subject_path: subject_path.to_owned(),
        latest_end_s,
    })
}

/// Returns the reason why `proposal` must not be signed although the policies permit it, if there is one.
fn find_objection(
    context: &DecisionContext<'_>,
    subject: &Subject,
    terms: &Terms<'_>,
    proposal: &v1::CertificateProposal,
) -> Result<Option<Refusal>, Fault> {
    let public_key = match proposal.check() {
        Ok(public_key) => public_key,
        Err(error) => return Ok(Some(Refusal::new(Code::Malformed, error.to_string(), ""))),
    };
    if query::key_owner(context.view, &public_key.fingerprint())?.is_some() {
        let message = "a certificate's key must not be one that logs in to the cluster";
        return Ok(Some(Refusal::new(Code::Malformed, message, "generate a new key")));
    }
    if proposal.key_id != terms.key.id {
        return Ok(Some(changed_meanwhile(
            "the certificate names a key that does not sign",
        )));
    }
    let now_s = context.local_time_ms / 1000;
    if !(now_s + 1..=terms.latest_end_s).contains(&proposal.end_s) {
        let message = format!("the certificate must end after {now_s}, and by {}", terms.latest_end_s);
        return Ok(Some(changed_meanwhile(message)));
    }
    if subject.kind == PrincipalKind::Job {
        return Ok(None);
    }
    let record = certificates::find(context.view, subject.id.bytes(), &proposal.serial(subject.id))?;
    let is_revocable = record.is_some_and(|record| record.revoked_ms == 0);
    Ok((!is_revocable).then(|| changed_meanwhile("the certificate is not recorded, or was revoked")))
}

/// Checks a request's start against this node's clock. Log time is not used, because it can stay ahead of real time.
fn check_start(context: &DecisionContext<'_>, start_s: u64) -> Result<(), Refusal> {
    let now_s = context.local_time_ms / 1000;
    if (now_s.saturating_sub(START_AGE_S_MAX)..=now_s + START_AHEAD_S_MAX).contains(&start_s) {
        return Ok(());
    }
    let message = format!(
        "the request starts at {start_s}, but the clock of node {} shows {now_s}",
        context.node
    );
    Err(Refusal::new(
        Code::Expired,
        message,
        "compare the clocks: symbolon doctor",
    ))
}

/// Returns the refusal for a request that an honest client sends only if the state has changed since it looked.
fn changed_meanwhile(message: impl Into<String>) -> Refusal {
    Refusal::new(Code::Conflict, message, "try again")
}
