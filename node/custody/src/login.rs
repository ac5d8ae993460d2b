//! Logins with a platform's token. Each node checks the token for itself, against keys on which the nodes agree. A login
//! writes nothing to the log. Each decision checks it again, so an open connection does not outlive its token, the key
//! that signed the token, or the platform.

use crate::gate::{Refusal, Scene, later_clock};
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

/// How far a platform's clock may be ahead, s.
const AHEAD_S: u64 = 60;

/// A job whose token this node has checked.
#[derive(Debug)]
pub struct Login {
    job: Job,
    /// The platform's settings at that time, without its keys.
    rules: v1::SetIssuer,
    signed_by: v1::IssuerKey,
    expires_ms: u64,
    tenant: TenantId,
    threshold: u16,
}

/// Why a token is refused.
#[derive(Debug)]
pub enum NotIn {
    /// Too few nodes know the key that signed it. They may fetch it soon.
    NewKey {
        /// The platform's id.
        issuer: Bytes,
        /// What to answer if they do not.
        refusal: Refusal,
    },
    /// The token itself is at fault.
    Refused(Refusal),
    /// No policy names the job, so it could do nothing. On a public platform, anybody can start jobs.
    Unnamed {
        /// The job.
        login: Box<Login>,
        /// What to answer.
        refusal: Refusal,
    },
}

/// Checks a token that came over a connection with `client_key`.
///
/// # Errors
/// [`Fault`].
pub fn log_in(
    scene: &Scene<'_>,
    roster: &Roster,
    client_key: &Hash,
    token: &str,
) -> Result<Result<Login, NotIn>, Fault> {
    let refused = |why: String, next: &str| Ok(Err(NotIn::Refused(refusal(&why, next))));
    let token = match Token::read(token) {
        Ok(token) => token,
        Err(bad) => return refused(bad.to_string(), "pass on the token exactly as the platform issued it"),
    };
    let set = issuers::all(scene.view)?;
    let Some(issuer) = set.iter().find(|one| !one.removed && one.set.url == token.issuer) else {
        let why = format!("no operator has accepted its issuer, {}", shown(&token.issuer));
        return refused(why, "an operator can accept it: symbolon issuer add");
    };
    let expected = match issuer.set.for_nodes {
        true => audience::of_node(roster.cluster, scene.node),
        false => audience::of_client(roster.cluster, client_key),
    };
    let fits = token.audience == expected;
    #[cfg(feature = "sabotage")]
    let fits = fits || symbolon_sabotage::Bug::TokenForAnybody.on();
    if !fits {
        let why = format!(
            "its audience is {}; this node accepts only {expected}",
            shown(&token.audience)
        );
        return refused(why, "request a token with that audience");
    }
    let now_s = later_clock(scene) / 1000;
    if token.expires_s <= now_s {
        let why = format!("it expired {} s ago", now_s - token.expires_s);
        return refused(why, "request a new one");
    }
    let begins_s = token.issued_s.max(token.not_before_s.unwrap_or_default());
    if begins_s > now_s + AHEAD_S {
        let why = format!("it is valid only in {} s", begins_s - now_s);
        return refused(why, "compare the clocks of the platform and of the nodes");
    }
    let trusted = issuer.trusted(roster.threshold);
    let mut named = trusted.into_iter().filter(|key| token.may_be_signed_by(key)).peekable();
    if named.peek().is_none() {
        let why = format!("too few nodes know the {} key that signed it", issuer.set.name);
        return Ok(Err(NotIn::NewKey {
            issuer: issuer.set.id.clone(),
            refusal: refusal(
                &why,
                "try again in a minute; an operator sees the known keys with: symbolon issuer list",
            ),
        }));
    }
    let Some(signed_by) = named.find(|key| token.is_signed_by(key)) else {
        return refused(
            format!("{} did not sign it", issuer.set.name),
            "pass on the token exactly as the platform issued it",
        );
    };
    let expires_ms = token.expires_s.saturating_mul(1000);
    let job = match Job::of(&issuer.set, token.claims) {
        Ok(job) => job,
        Err(nameless) => return refused(nameless.to_string(), "symbolon issuer list"),
    };
    let login = Login {
        job,
        rules: without_keys(issuer),
        signed_by,
        expires_ms,
        tenant: roster.first_tenant,
        threshold: roster.threshold,
    };
    // Beside a registered key, a token is a second factor and needs no policy of its own.
    if scene.policies.names_job(&login.job.groups)
        || symbolon_state::query::principal_by_key(scene.view, client_key, later_clock(scene))?.is_some()
    {
        return Ok(Ok(login));
    }
    Ok(Err(NotIn::Unnamed {
        refusal: login.unnamed(),
        login: Box::new(login),
    }))
}

fn without_keys(issuer: &Issuer) -> v1::SetIssuer {
    v1::SetIssuer {
        keys: Vec::new(),
        previous: 0,
        ..issuer.set.clone()
    }
}

fn refusal(why: &str, next: &str) -> Refusal {
    Refusal::new(Code::UnknownKey, format!("the token is refused: {why}"), next)
}

/// Text from a token, for a message.
fn shown(text: &str) -> String {
    text.chars().filter(|c| !c.is_control()).take(200).collect()
}

impl Login {
    /// The job, if the token still counts.
    pub(crate) fn subject(&self, scene: &Scene<'_>) -> Result<Option<Subject>, Fault> {
        let issuer = issuers::issuer(scene.view, &self.rules.id)?;
        let trusts = |issuer: &Issuer| issuer.trusts(&self.signed_by, self.threshold);
        #[cfg(feature = "sabotage")]
        let trusts = |issuer: &Issuer| trusts(issuer) || symbolon_sabotage::Bug::LoginOutlivesKey.on();
        let stands = issuer.is_some_and(|issuer| trusts(&issuer) && without_keys(&issuer) == self.rules);
        if !stands || self.expires_ms <= later_clock(scene) {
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
            platform: self.job.groups.clone(),
            approvals: Vec::new(),
            suspensions: Vec::new(),
        }))
    }

    /// The job's name, for people.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.job.name
    }

    /// When the token expires, ms since 1970.
    #[must_use]
    pub fn expires_ms(&self) -> u64 {
        self.expires_ms
    }

    /// The claims that audit entries show.
    #[must_use]
    pub fn note(&self) -> &str {
        &self.job.note
    }

    /// The job's number, in audit entries.
    pub(crate) fn id(&self) -> &[u8] {
        self.job.id.bytes()
    }

    fn unnamed(&self) -> Refusal {
        let name = &self.job.name;
        let (why, next) = match job::is_by_outsiders(&self.job.groups) {
            true => (
                format!("outsiders can start this job of {name}, and no policy allows that"),
                "let another event start it; or, if its code cannot be changed by them: symbolon allow --also-by-outsiders",
            ),
            false => (
                format!("no policy names {name}"),
                "an operator can permit it: symbolon allow --help",
            ),
        };
        let mut refusal = Refusal::new(Code::Denied, why, next);
        refusal.because.push(format!("its token says {}", self.job.note));
        refusal
    }

    /// Why the login has ended.
    pub(crate) fn ended(&self) -> Refusal {
        let why = format!(
            "that of {} has expired, or the platform's keys have changed",
            self.job.name
        );
        refusal(&why, "request a new one")
    }
}
