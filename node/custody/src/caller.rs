//! Identifies the principal behind a request, and the key that it used. The caller is looked up for each decision, in
//! the state that the decision is based on, so that an open connection does not outlive a revocation.

use crate::gate::{DecisionContext, expiry_time_ms};
use crate::login::Login;
use symbolon_crypto::Hash;
use symbolon_state::{Fault, Subject, query};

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
}
