//! Builds and signs commands. A command is a body, and signatures over exactly its bytes (docs/specs/fragment.md).

use crate::client::Client;
use crate::error::Error;
use crate::identity::Identity;
use crate::random;
use bytes::Bytes;
use std::time::Duration;
use symbolon_wire::Code;
use symbolon_wire::command::{dated_nonce, encode_body, signing_bytes};
use symbolon_wire::ids::{ClusterId, PrincipalId};
use symbolon_wire::limits::SIGNATURES_MAX;
use symbolon_wire::v1::{self, command_body::Payload};

/// Builds an unsigned command (a request to change the cluster's state) with a new random nonce. `expires_ms` is a log
/// time in ms since 1970. It may be at most 10 minutes ahead, or 7 days for commands that need several signatures.
#[must_use]
pub fn build_command(cluster: ClusterId, principal: PrincipalId, payload: Payload, expires_ms: u64) -> v1::Command {
    let nonce: [u8; 32] = random::bytes();
    v1::Command {
        body: encode_body(cluster, principal, &nonce, expires_ms, payload),
        signatures: Vec::new(),
    }
}

/// Signs the command's bytes with `identity`, and adds the signature. The signer must have reviewed the command first.
///
/// # Errors
/// [`Code::Exists`] if this key has signed already, [`Code::TooLarge`] if the command has the maximum number of
/// signatures.
pub fn sign_command(command: &mut v1::Command, identity: &Identity) -> Result<(), Error> {
    let key = identity.fingerprint();
    if command.signatures.iter().any(|earlier| earlier.key == key.as_slice()) {
        return Err(Error::new(
            Code::Exists,
            format!("{} has already signed this command", identity.name()),
        )
        .next("ask another operator to sign it; symbolon command show FILE lists who has signed"));
    }
    if command.signatures.len() >= SIGNATURES_MAX {
        let message = format!("the command carries {SIGNATURES_MAX} signatures, which is the maximum");
        return Err(Error::new(Code::TooLarge, message));
    }
    let signature = identity.sign(&signing_bytes(&command.body));
    let signature = signature.map_err(|error| Error::new(Code::Internal, error.to_string()))?;
    command.signatures.push(v1::CommandSignature {
        key: Bytes::copy_from_slice(key),
        signature: Bytes::copy_from_slice(&signature),
    });
    Ok(())
}

impl Client {
    /// Builds an unsigned command from this client's principal that expires after `expires_in`, by log time. Use it for
    /// commands that several operators must sign: each signs the same bytes, and then anyone can submit them.
    #[must_use]
    pub fn build_command(&self, payload: Payload, expires_in: Duration) -> v1::Command {
        build_command(
            self.roster().cluster,
            self.identity().principal(),
            payload,
            self.time_after(expires_in),
        )
    }

    /// Builds a command like [`Self::build_command`] that a restore of the whole cluster makes invalid. Use it for commands
    /// that are kept in files.
    pub async fn build_saved_command(&self, payload: Payload, expires_in: Duration) -> v1::Command {
        let (now_ms, expires_ms) = (self.time_after(Duration::ZERO), self.time_after(expires_in));
        let nonce = dated_nonce(self.agreed_node_clock_ms().await.unwrap_or(now_ms), random::bytes());
        v1::Command {
            body: encode_body(
                self.roster().cluster,
                self.identity().principal(),
                &nonce,
                expires_ms,
                payload,
            ),
            signatures: Vec::new(),
        }
    }

    fn time_after(&self, duration: Duration) -> u64 {
        let duration_ms = u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        self.inner().clock.now_ms().saturating_add(duration_ms)
    }

    /// Signs a command as this client.
    ///
    /// # Errors
    /// As [`sign_command`].
    pub fn sign_command(&self, command: &mut v1::Command) -> Result<(), Error> {
        sign_command(command, &self.inner().net.identity)
    }
}
