//! Stores rotation records, and the values that they rotate, as secrets in the cluster.

use std::sync::atomic::{AtomicBool, Ordering};

use symbolon_accounts::AccountError;
use symbolon_accounts::records::{OperationError, ROTATIONS_FOLDER, Records, Rotation, SecretVersion};
use symbolon_client::{Client, Error, PutOptions};
use symbolon_crypto::secret::SecretBytes;
use symbolon_wire::Code;

use crate::gateway_policy::GatewayPolicy;
use crate::summary::{RotationSummary, rotated_path};

/// The purpose that the audit log shows when a gateway reads a rotation record or a secret that it rotates.
const PURPOSE: &str = "rotation";

/// A [`Records`] store that keeps rotation records, and the values that they rotate, as secrets in the cluster.
#[derive(Debug)]
pub struct ClusterRecords {
    /// The cluster client that reads and writes the rotation records.
    pub client: Client,
    gateway_policies: Vec<GatewayPolicy>,
    /// Whether the nodes have denied storing a summary. Further attempts would only add denials to the audit log.
    is_summary_denied: AtomicBool,
}

impl ClusterRecords {
    /// Creates a store for rotation records that does not check whether they agree with the gateways' access policies.
    #[must_use]
    pub fn new(client: Client) -> Self {
        Self {
            client,
            gateway_policies: Vec::new(),
            is_summary_denied: AtomicBool::new(false),
        }
    }

    /// Creates a store for the records of password rotations, which checks each record against the gateways' policies.
    ///
    /// A gateway writes the records of its own rotations. Without the check, it could name another database in a
    /// record. It could then wait for somebody with more permissions to put that database's credentials into the
    /// rotated secret.
    ///
    /// # Errors
    /// Fails if the nodes do not answer.
    pub async fn with_policy_checks(client: Client) -> Result<Self, Error> {
        let gateway_policies = match client.policies().await {
            Ok(policies) => policies.sources.iter().filter_map(GatewayPolicy::parse).collect(),
            // The identity of a timer may lack this permission.
            Err(error) if error.code == Code::Denied => Vec::new(),
            Err(error) => return Err(error),
        };
        Ok(Self {
            gateway_policies,
            ..Self::new(client)
        })
    }

    /// Checks a rotation record against the gateways' policies. Fails if a policy names a different database or program
    /// as the one that rotates the secret at `path`.
    pub(crate) fn check_against_policies(&self, path: &str, rotation: &Rotation) -> Result<(), Error> {
        let target = rotation.by.to_string();
        let find_conflict = |policy: &GatewayPolicy| {
            let policy_target = policy
                .rotations
                .get(path)
                .filter(|policy_target| **policy_target != target)?;
            Some(format!(
                "the record says that {target} changes {path}, and the policy of {} says {policy_target}",
                policy.name()
            ))
        };
        match self.gateway_policies.iter().find_map(find_conflict) {
            Some(message) => Err(Error::new(Code::Denied, message).next(format!(
                "see who wrote it: symbolon history {ROTATIONS_FOLDER}/{path}; then symbolon rotation add again"
            ))),
            None => Ok(()),
        }
    }

    /// Stores the summary of a rotation record that was just written. It does nothing for other secrets.
    ///
    /// A failure must not interrupt a rotation. Readers notice that the summary is outdated, and
    /// [`crate::rotations::publish_overdue`] stores it again or reports why it cannot.
    async fn store_summary(&self, path: &str, value: &SecretBytes, version: u64) {
        if rotated_path(path).is_some()
            && !self.is_summary_denied.load(Ordering::Relaxed)
            && let Ok(rotation) = serde_json::from_slice::<Rotation>(value.expose())
            && let Err(error) = RotationSummary::from(&rotation)
                .store(&self.client, path, version)
                .await
        {
            self.is_summary_denied
                .store(error.code == Code::Denied, Ordering::Relaxed);
        }
    }
}

impl Records for ClusterRecords {
    type Error = Error;

    fn summarize_error(error: &Error) -> String {
        error.message.clone()
    }

    async fn read(&self, path: &str) -> Result<Option<SecretVersion>, Error> {
        let opened = match self.client.get(path, None, PURPOSE).await {
            Err(error) if error.code == Code::NotFound => return Ok(None),
            Err(error) if error.are_fragments_lost() => {
                return Err(error.next("follow the advice of: symbolon list --lost-fragments"));
            }
            opened => opened?,
        };
        // The caller rejects a record that does not parse.
        if let Some(secret) = rotated_path(path)
            && let Ok(rotation) = serde_json::from_slice(opened.value.expose())
        {
            self.check_against_policies(secret, &rotation)?;
        }
        Ok(Some(SecretVersion {
            version: opened.version,
            value: opened.value,
            content_type: opened.content_type,
        }))
    }

    async fn write(
        &self,
        path: &str,
        value: &SecretBytes,
        content_type: &str,
        after: Option<u64>,
    ) -> Result<bool, Error> {
        let options = PutOptions {
            content_type: content_type.to_owned(),
            cas: after,
            ..PutOptions::default()
        };
        match self.client.put(path, value.expose(), options).await {
            Ok(put) => {
                self.store_summary(path, value, put.version).await;
                Ok(true)
            }
            Err(error) if error.code == Code::Conflict => Ok(false),
            Err(error) => Err(error),
        }
    }
}

/// Converts a database server's error to an error for the user.
#[must_use]
pub fn from_account_error(cause: impl Into<AccountError>) -> Error {
    let cause = cause.into();
    let code = if cause.is_final() { Code::LeaseOver } else { Code::Local };
    let error = Error::new(code, cause.message);
    cause
        .causes
        .into_iter()
        .fold(error, Error::because)
        .next(cause.next_step)
}

/// Converts an error of a database server or of the record store to an error for the user.
#[must_use]
pub fn failed(from_failure: OperationError<Error>) -> Error {
    match from_failure {
        OperationError::Records(error) => error,
        OperationError::Account(cause) => from_account_error(cause),
    }
}
