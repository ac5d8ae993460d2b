//! Stores rotation records, and the values that they rotate, as secrets in the cluster.

use symbolon_accounts::AccountError;
use symbolon_accounts::records::{Failed, ROTATIONS, Records, Rotation, SecretVersion};
use symbolon_client::{Client, Error, PutOptions};
use symbolon_crypto::secret::SecretBytes;
use symbolon_wire::Code;

use crate::gateway_policy::Rights;

/// The purpose that the audit log shows for these reads.
const PURPOSE: &str = "rotation";

/// The [`Records`] store that is backed by a cluster.
#[derive(Debug)]
pub struct Cluster {
    /// The client that reads and writes the records.
    pub client: Client,
    signed: Vec<Rights>,
}

impl Cluster {
    /// Creates a store that does not check records against the gateways' policies.
    #[must_use]
    pub fn new(client: Client) -> Self {
        Self {
            client,
            signed: Vec::new(),
        }
    }

    /// Creates a store for rotating passwords, which checks that records agree with the gateways' policies. A gateway
    /// writes the records of its rotations, so it could name another database there, and wait for somebody with more
    /// permissions to put credentials for that database into its secret.
    ///
    /// # Errors
    /// Fails if the nodes do not answer.
    pub async fn checking(client: Client) -> Result<Self, Error> {
        let signed = match client.policies().await {
            Ok(policies) => policies.sources.iter().filter_map(Rights::of).collect(),
            // The identity of a timer may lack this permission.
            Err(error) if error.code == Code::Denied => Vec::new(),
            Err(error) => return Err(error),
        };
        Ok(Self { client, signed })
    }

    /// Fails if the policy of a gateway says that something else changes this secret.
    pub(crate) fn check(&self, path: &str, rotation: &Rotation) -> Result<(), Error> {
        let by = rotation.by.to_string();
        let find_conflict = |rights: &Rights| {
            let signed = rights.rotations.get(path).filter(|signed| **signed != by)?;
            Some(format!(
                "the record says that {by} changes {path}, and the policy of {} says {signed}",
                rights.name()
            ))
        };
        match self.signed.iter().find_map(find_conflict) {
            Some(message) => Err(Error::new(Code::Denied, message).next(format!(
                "see who wrote it: symbolon history {ROTATIONS}/{path}; then symbolon rotation add again"
            ))),
            None => Ok(()),
        }
    }
}

impl Records for Cluster {
    type Error = Error;

    fn brief(error: &Error) -> String {
        error.message.clone()
    }

    async fn read(&self, path: &str) -> Result<Option<SecretVersion>, Error> {
        let opened = match self.client.get(path, None, PURPOSE).await {
            Err(error) if error.code == Code::NotFound => return Ok(None),
            opened => opened?,
        };
        // The caller rejects a record that does not parse.
        if let Some(secret) = path.strip_prefix(ROTATIONS).and_then(|rest| rest.strip_prefix('/'))
            && let Ok(rotation) = serde_json::from_slice(opened.value.expose())
        {
            self.check(secret, &rotation)?;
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
            Ok(_) => Ok(true),
            Err(error) if error.code == Code::Conflict => Ok(false),
            Err(error) => Err(error),
        }
    }
}

/// Converts a database server's error to an error for the user.
#[must_use]
pub fn told(cause: AccountError) -> Error {
    let code = if cause.is_final() { Code::LeaseOver } else { Code::Local };
    let error = Error::new(code, cause.message);
    cause.because.into_iter().fold(error, Error::because).next(cause.next)
}

/// Converts an error of a database server or of the record store to an error for the user.
#[must_use]
pub fn failed(failed: Failed<Error>) -> Error {
    match failed {
        Failed::Records(error) => error,
        Failed::Trouble(cause) => told(cause),
    }
}
