//! Registers an agent, in one call, for tests and demos.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use symbolon_client::{Client, Identity, Overwrite};
use symbolon_wire::ids::PrincipalKind;
use symbolon_wire::path::BadPath;
use symbolon_wire::v1;

use crate::cluster::Cluster;
use crate::create::TRUST_DOMAIN;

/// An error in registering an agent.
#[derive(Debug, thiserror::Error)]
pub enum AgentError {
    /// An error of the client library: a file could not be written, or the cluster rejected the request.
    #[error(transparent)]
    Client(#[from] symbolon_client::Error),
    /// The agent's name is not a valid SPIFFE ID.
    #[error("invalid agent name: {0}")]
    Name(#[from] BadPath),
    /// The clock of this machine is before 1970.
    #[error("the system clock is set before 1970")]
    Clock,
}

/// The name, groups and lifetime of an agent to register.
#[derive(Debug, Clone, Copy)]
pub struct AgentSpec<'a> {
    /// The short name, which is used in `spiffe://local/agent/NAME` and `people/NAME.identity`.
    pub name: &'a str,
    /// The agent's groups, under the names that policies use.
    pub groups: &'a [&'a str],
    /// How long the registration is valid.
    pub lifetime: Duration,
}

impl<'a> AgentSpec<'a> {
    /// Describes an agent that is registered for one day.
    pub fn new(name: &'a str, groups: &'a [&'a str]) -> Self {
        Self {
            name,
            groups,
            lifetime: Duration::from_secs(24 * 60 * 60),
        }
    }

    /// Returns the agent's SPIFFE ID.
    pub fn spiffe_id(&self) -> String {
        format!("{TRUST_DOMAIN}/agent/{}", self.name)
    }
}

impl Cluster {
    /// Creates an identity, saves it under [`crate::Paths::people`], and registers it in the name of `operator`.
    ///
    /// # Errors
    /// [`AgentError`].
    pub async fn register_agent(&self, operator: &Client, spec: AgentSpec<'_>) -> Result<Arc<Identity>, AgentError> {
        self.register(
            operator,
            spec,
            PrincipalKind::Agent,
            format!("{TRUST_DOMAIN}/operator/op-1"),
        )
        .await
    }

    /// Creates an identity for a person, saves it, and registers it in the name of `operator`. Unlike an agent, a
    /// person is registered as their own owner.
    ///
    /// # Errors
    /// As [`Cluster::register_agent`].
    pub async fn register_person(&self, operator: &Client, spec: AgentSpec<'_>) -> Result<Arc<Identity>, AgentError> {
        let owner = spec.spiffe_id();
        self.register(operator, spec, PrincipalKind::Person, owner).await
    }

    async fn register(
        &self,
        operator: &Client,
        spec: AgentSpec<'_>,
        kind: PrincipalKind,
        owner: String,
    ) -> Result<Arc<Identity>, AgentError> {
        let identity = Identity::generate(&spec.spiffe_id(), &mut rand::rng())?;
        let file: PathBuf = self.paths().identity(spec.name);
        identity
            .save(&file, Overwrite::Never)
            .map_err(symbolon_client::Error::from)?;
        let expiry = SystemTime::now() + spec.lifetime;
        let expires = expiry.duration_since(UNIX_EPOCH).map_err(|_| AgentError::Clock)?;
        let command = v1::RegisterPrincipal {
            id: Bytes::copy_from_slice(identity.principal().bytes()),
            tenant: Bytes::copy_from_slice(operator.roster().first_tenant.bytes()),
            kind: kind as u32,
            name: spec.spiffe_id(),
            owner,
            purpose: "local cluster".to_owned(),
            expires_ms: u64::try_from(expires.as_millis()).map_err(|_| AgentError::Clock)?,
            groups: spec.groups.iter().map(|group| (*group).to_owned()).collect(),
            keys: vec![Bytes::copy_from_slice(identity.spki())],
        };
        operator.register(command).await?;
        Ok(Arc::new(identity))
    }
}
