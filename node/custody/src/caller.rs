//! Identifies the principal behind a request, and the key that it used. The caller is looked up for each decision, in
//! the state that the decision is based on, so that an open connection does not outlive a revocation.

use crate::gate::{Scene, expiry_time_ms};
use crate::login::Login;
use symbolon_crypto::Hash;
use symbolon_state::{Fault, Subject, query};

/// An active principal that has proved its identity.
#[derive(Debug, Clone)]
pub struct Caller {
    /// The principal.
    pub subject: Subject,
    /// The fingerprint of the key with which the connection was authenticated.
    pub through: Hash,
}

impl Caller {
    /// Returns the principal behind a connection that presented `client_key`, and perhaps an OIDC token. Returns `None`
    /// for an unregistered client. Anything that has expired by either clock counts as expired.
    ///
    /// # Errors
    /// [`Fault`].
    pub fn find(scene: &Scene<'_>, client_key: &Hash, login: Option<&Login>) -> Result<Option<Self>, Fault> {
        let registered = query::principal_by_key(scene.view, client_key, expiry_time_ms(scene))?;
        let subject = match (registered, login) {
            (None, Some(login)) => login.subject(scene)?,
            (Some(registered), Some(login)) => Some(Subject {
                platform: login.subject(scene)?.map(|job| job.platform).unwrap_or_default(),
                ..registered
            }),
            (registered, None) => registered,
        };
        Ok(subject.map(|subject| Self {
            subject,
            through: *client_key,
        }))
    }
}
