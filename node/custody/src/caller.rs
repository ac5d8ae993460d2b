//! Identifies the principal behind a request, and the key that it used. The caller is looked up for each decision, in
//! the state that the decision is based on, so that an open connection does not outlive a revocation.

use crate::gate::{DecisionContext, Refusal, expiry_time_ms};
use crate::login::Login;
use symbolon_crypto::Hash;
use symbolon_state::records::PrincipalRecord;
use symbolon_state::{Fault, Subject, query};
use symbolon_wire::Code;

/// An active principal that has proved its identity.
#[derive(Debug, Clone)]
pub struct Caller {
    /// The principal.
    pub subject: Subject,
    /// The fingerprint of the key with which the connection was authenticated.
    pub client_key: Hash,
}

impl Caller {
    /// Returns the principal behind a connection that presented `client_key`, and perhaps an OIDC token. Returns `None`
    /// for an unregistered client. Anything that has expired by either log time or the local clock counts as expired.
    ///
    /// # Errors
    /// [`Fault`].
    pub fn find(
        context: &DecisionContext<'_>,
        client_key: &Hash,
        login: Option<&Login>,
    ) -> Result<Option<Self>, Fault> {
        let registered = query::principal_by_key(context.view, client_key, expiry_time_ms(context))?;
        let subject = match (registered, login) {
            (None, Some(login)) => login.subject(context)?,
            (Some(registered), Some(login)) => Some(Subject {
                job_groups: login.subject(context)?.map(|job| job.job_groups).unwrap_or_default(),
                ..registered
            }),
            (registered, None) => registered,
        };
        Ok(subject.map(|subject| Self {
            subject,
            client_key: *client_key,
        }))
    }

    /// Like [`Self::find`], but says why there is no such principal. The client has proved that the key is its own, so
    /// it may know that.
    ///
    /// # Errors
    /// [`Fault`].
    pub fn require(
        context: &DecisionContext<'_>,
        client_key: &Hash,
        login: Option<&Login>,
    ) -> Result<Result<Self, Refusal>, Fault> {
        if let Some(caller) = Self::find(context, client_key, login)? {
            return Ok(Ok(caller));
        }
        let owner = query::key_owner(context.view, client_key)?;
        Ok(Err(inactive_key_refusal(
            owner.as_ref(),
            login,
            expiry_time_ms(context),
        )))
    }
}

/// Returns the refusal, with its reason, for a client whose public key belongs to no active principal.
pub(crate) fn inactive_key_refusal(owner: Option<&PrincipalRecord>, login: Option<&Login>, now_ms: u64) -> Refusal {
    let refusal = |message: String, next: &str| Refusal::new(Code::UnknownKey, message, next);
    if let (None, Some(login)) = (owner, login) {
        return login.expiry_refusal();
    }
    match owner {
        None => refusal(
            "the connection's key belongs to no live principal".to_owned(),
            "ask an operator to register it: symbolon agent register",
        ),
        Some(owner) if owner.removed => refusal(
            format!("{} was removed", owner.name),
            "ask an operator to register a new identity: symbolon agent register",
        ),
        Some(owner) if owner.suspended => refusal(
            format!("{} is suspended", owner.name),
            "ask an operator: symbolon agent resume",
        ),
        Some(owner) if owner.expires_ms != 0 && owner.expires_ms <= now_ms => refusal(
            format!("the registration of {} has expired", owner.name),
            "ask an operator: symbolon agent change --expires",
        ),
        Some(owner) => refusal(
            format!("{} has another key now", owner.name),
            "use the identity with the new key",
        ),
    }
}
