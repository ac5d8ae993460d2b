//! Logins with an OIDC token. Each node checks the token itself, against keys on which the nodes agree. A login writes
//! nothing to the log. Each decision checks the login again, so an open connection does not outlive its token, the key
//! that signed the token, or the issuer.

use crate::gate::{DecisionContext, Refusal, expiry_time_ms};
use bytes::Bytes;
use std::sync::Arc;
use symbolon_crypto::Hash;
use symbolon_logins::job::{self, Job};
use symbolon_logins::token::Token;
use symbolon_policy::PrincipalKind;
use symbolon_state::issuers::{self, Issuer};
use symbolon_state::records::PrincipalRecord;
use symbolon_state::{Fault, Subject};
use symbolon_wire::ids::TenantId;
use symbolon_wire::roster::Roster;
use symbolon_wire::{Code, audience, v1};

/// How far an OIDC issuer's clock may be ahead, in seconds.
const CLOCK_SKEW_S_MAX: u64 = 60;

/// The login of a job whose OIDC token this node has checked.
#[derive(Debug)]
pub struct Login {
    job: Job,
    /// The OIDC issuer's settings at the time of the login, without its signing keys.
    issuer_settings: v1::SetIssuer,
    signed_by: v1::IssuerKey,
    expires_ms: u64,
    tenant: TenantId,
    threshold: u16,
}

/// The reason why a login with an OIDC token is refused.
#[derive(Debug)]
pub enum LoginRefusal {
    /// Too few nodes know the issuer's key that signed the OIDC token. They may fetch it soon.
    UnknownSigningKey {
        /// The id of the OIDC issuer whose signing key is unknown.
        issuer: Bytes,
        /// The refusal to send to the client if the nodes do not learn the key that signed its OIDC token.
        refusal: Refusal,
    },
    /// The OIDC token itself is invalid.
    Refused(Refusal),
    /// No policy names the job, so it could do nothing. On a public CI system, anybody can start jobs.
    NoPolicy {
        /// The identity of the job, as its valid OIDC token establishes it.
        login: Box<Login>,
        /// The error to send to the job that tried to log in.
        refusal: Refusal,
    },
}

/// Checks the OIDC token with which a job logs in, and returns the login or the reason for refusing it. `client_key` is
/// the fingerprint of the client's key on the connection that carried the token.
///
/// # Errors
/// [`Fault`].
pub fn log_in(
    context: &DecisionContext<'_>,
    roster: &Roster,
    client_key: &Hash,
    token: &str,
) -> Result<Result<Login, LoginRefusal>, Fault> {
    let refuse = |reason: String, next: &str| Ok(Err(LoginRefusal::Refused(refusal(&reason, next))));
    let token = match Token::parse(token) {
        Ok(token) => token,
        Err(error) => return refuse(error.to_string(), "pass on the token exactly as the platform issued it"),
    };
    let all_issuers = issuers::all(context.view)?;
    let Some(issuer) = all_issuers
        .iter()
        .find(|issuer| !issuer.removed && issuer.config.url == token.issuer)
    else {
        let reason = format!("no operator has accepted its issuer, {}", printable(&token.issuer));
        return refuse(reason, "an operator can accept it: symbolon issuer add");
    };
    let expected = match issuer.config.for_nodes {
        true => audience::of_node(roster.cluster, context.node),
        false => audience::of_client(roster.cluster, client_key),
    };
    let is_right_audience = token.audience == expected;
    #[cfg(feature = "sabotage")]
    let is_right_audience = is_right_audience || symbolon_sabotage::Bug::TokenForAnybody.on();
    if !is_right_audience {
        let reason = format!(
            "its audience is {}; this node accepts only {expected}",
            printable(&token.audience)
        );
        return refuse(reason, "request a token with that audience");
    }
    let now_s = expiry_time_ms(context) / 1000;
    if token.expires_s <= now_s {
        let reason = format!("it expired {} s ago", now_s - token.expires_s);
        return refuse(reason, "request a new one");
    }
    let begins_s = token.issued_s.max(token.not_before_s.unwrap_or_default());
    if begins_s > now_s + CLOCK_SKEW_S_MAX {
        let reason = format!("it is valid only in {} s", begins_s - now_s);
        return refuse(reason, "compare the clocks of the platform and of the nodes");
    }
    let trusted = issuer.trusted_keys(roster.threshold);
    let mut candidate_keys = trusted.into_iter().filter(|key| token.may_be_signed_by(key)).peekable();
    if candidate_keys.peek().is_none() {
        let reason = format!("too few nodes know the {} key that signed it", issuer.config.name);
        return Ok(Err(LoginRefusal::UnknownSigningKey {
            issuer: issuer.config.id.clone(),
            refusal: refusal(
                &reason,
                "try again in a minute; an operator sees the known keys with: symbolon issuer list",
            ),
        }));
    }
    let Some(signed_by) = candidate_keys.find(|key| token.is_signed_by(key)) else {
        return refuse(
            format!("{} did not sign it", issuer.config.name),
            "pass on the token exactly as the platform issued it",
        );
    };
    let expires_ms = token.expires_s.saturating_mul(1000);
    let job = match Job::from_claims(&issuer.config, token.claims) {
        Ok(job) => job,
        Err(error) => return refuse(error.to_string(), "symbolon issuer list"),
    };
    let login = Login {
        job,
        issuer_settings: without_keys(issuer),
        signed_by,
        expires_ms,
        tenant: roster.first_tenant,
        threshold: roster.threshold,
    };
    // Together with a registered key, a token is a second factor and needs no policy of its own.
    if context.policies.names_job(&login.job.groups)
        || symbolon_state::query::principal_by_key(context.view, client_key, expiry_time_ms(context))?.is_some()
    {
        return Ok(Ok(login));
    }
    Ok(Err(LoginRefusal::NoPolicy {
        refusal: login.no_policy_refusal(),
        login: Box::new(login),
    }))
}

fn without_keys(issuer: &Issuer) -> v1::SetIssuer {
    v1::SetIssuer {
        keys: Vec::new(),
        previous: 0,
        ..issuer.config.clone()
    }
}

fn refusal(reason: &str, next: &str) -> Refusal {
    Refusal::new(Code::UnknownKey, format!("the token is refused: {reason}"), next)
}

/// Makes text from an OIDC token safe to include in a message: removes control characters, and truncates it.
fn printable(text: &str) -> String {
    text.chars().filter(|c| !c.is_control()).take(200).collect()
}

impl Login {
    /// Returns the logged-in job as the principal that policies are evaluated for, or `None` if its OIDC token is no
    /// longer valid.
    pub(crate) fn subject(&self, context: &DecisionContext<'_>) -> Result<Option<Subject>, Fault> {
        let issuer = issuers::issuer(context.view, &self.issuer_settings.id)?;
        let trusts = |issuer: &Issuer| issuer.trusts(&self.signed_by, self.threshold);
        #[cfg(feature = "sabotage")]
        let trusts = |issuer: &Issuer| trusts(issuer) || symbolon_sabotage::Bug::LoginOutlivesKey.on();
        let is_issuer_unchanged =
            issuer.is_some_and(|issuer| trusts(&issuer) && without_keys(&issuer) == self.issuer_settings);
        if !is_issuer_unchanged || self.expires_ms <= expiry_time_ms(context) {
            return Ok(None);
        }
        Ok(Some(Subject {
            id: self.job.id,
            tenant: self.tenant,
            kind: PrincipalKind::Job,
            record: PrincipalRecord {
                id: Bytes::copy_from_slice(self.job.id.bytes()),
                tenant: Bytes::copy_from_slice(self.tenant.bytes()),
                name: self.job.name.clone(),
                groups: self.job.groups.clone(),
                expires_ms: self.expires_ms,
                ..PrincipalRecord::default()
            },
            claims: Arc::clone(&self.job.claims),
            job_groups: self.job.groups.clone(),
            approvals: Vec::new(),
            suspensions: Vec::new(),
        }))
    }

    /// Returns the display name of the job that logged in with an OIDC token.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.job.name
    }

    /// Returns the time at which the token expires, in ms since 1970.
    #[must_use]
    pub fn expires_ms(&self) -> u64 {
        self.expires_ms
    }

    /// Returns the token's claims as audit entries show them.
    #[must_use]
    pub fn claims_summary(&self) -> &str {
        &self.job.audit_note
    }

    /// Returns the id under which audit entries record the job that logged in with an OIDC token.
    pub(crate) fn id(&self) -> &[u8] {
        self.job.id.bytes()
    }

    fn no_policy_refusal(&self) -> Refusal {
        let name = &self.job.name;
        let (message, next) = match job::is_open_to_outside_contributors(&self.job.groups) {
            true => (
                format!("outsiders can start this job of {name}, and no policy allows that"),
                "let another event start it; or, if its code cannot be changed by them: symbolon allow --also-by-outsiders",
            ),
            false => (
                format!("no policy names {name}"),
                "an operator can permit it: symbolon allow --help",
            ),
        };
        let mut refusal = Refusal::new(Code::Denied, message, next);
        refusal.because.push(format!("its token says {}", self.job.audit_note));
        refusal
    }

    /// Returns the refusal to send to a job whose OIDC login is no longer valid.
    pub(crate) fn expiry_refusal(&self) -> Refusal {
        let reason = format!(
            "that of {} has expired, or the platform's keys have changed",
            self.job.name
        );
        refusal(&reason, "request a new one")
    }
}
