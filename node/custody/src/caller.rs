//! Who asks, and through what. Looked up for each decision, in the state that it is based on: an open connection does not
//! outlive a revocation.

use crate::gate::{Scene, later_clock};
use crate::login::Login;
use symbolon_crypto::Hash;
use symbolon_state::{Fault, Subject, query};

/// A live principal that has proved who it is.
#[derive(Debug, Clone)]
pub struct Caller {
    /// The principal.
    pub subject: Subject,
    /// The fingerprint of the key that its connection showed.
    pub through: Hash,
}

impl Caller {
    /// The principal behind a connection that showed `client_key`, and perhaps a token; `None` for a stranger. What has
    /// expired by either clock has expired.
    ///
    /// # Errors
    /// [`Fault`].
    pub fn find(scene: &Scene<'_>, client_key: &Hash, login: Option<&Login>) -> Result<Option<Self>, Fault> {
        let registered = query::principal_by_key(scene.view, client_key, later_clock(scene))?;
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
