//! Invitations. An operator creates one for a machine, which exchanges it once for a key of its own. An invitation is a
//! single word that holds the cluster's address, the machine's name, and a key that can be used for nothing else.
//!
//! ```text
//! join-  base64url( 1 ‖ id[16] ‖ scalar[32] ‖ genesis[32] ‖ length of name u16 ‖ name ‖ hosts, with commas )
//! ```

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use rand::CryptoRng;
use symbolon_crypto::secret::Secret;
use symbolon_crypto::sign::SigningKey;
use symbolon_wire::Code;
use symbolon_wire::ids::PrincipalId;
use symbolon_wire::path::SpiffeId;
use symbolon_wire::v1::{self, command_body::Payload};
use zeroize::Zeroizing;

use crate::client::{Client, Options};
use crate::command::sign_command;
use crate::endpoint::Endpoint;
use crate::error::Error;
use crate::identity::Identity;
use crate::submit::Level;

const PREFIX: &str = "join-";
const VERSION: u8 = 1;

/// The error for a text that is not an invitation. The message shows nothing of the text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("invalid or truncated invitation: an invitation is a single word that begins with {PREFIX}")]
pub struct BadInvitation;

impl From<BadInvitation> for Error {
    fn from(error: BadInvitation) -> Self {
        Self::new(Code::Local, error.to_string()).next("copy all of it, or ask for another: symbolon agent invite")
    }
}

/// A single-use invitation with which a machine joins a cluster and registers a key of its own.
#[derive(Debug)]
pub struct Invitation {
    endpoint: Endpoint,
    identity: Identity,
}

impl Invitation {
    /// Creates an invitation to the cluster at `endpoint` for a principal called `name`. An operator must then register
    /// it.
    ///
    /// # Errors
    /// [`Code::BadPath`] if the name is not a SPIFFE ID.
    pub fn new(endpoint: Endpoint, name: &str, rng: &mut (impl CryptoRng + ?Sized)) -> Result<Self, Error> {
        let identity = Identity::generate(name, rng);
        let identity = identity.map_err(|error| Error::new(Code::BadPath, error.to_string()))?;
        Ok(Self { endpoint, identity })
    }

    /// Returns the id of the invited principal.
    #[must_use]
    pub fn principal(&self) -> PrincipalId {
        self.identity.principal()
    }

    /// Returns the name of the invited principal.
    #[must_use]
    pub fn name(&self) -> &str {
        self.identity.name()
    }

    /// Returns the invitation's public key as DER SubjectPublicKeyInfo.
    #[must_use]
    pub fn spki(&self) -> &[u8] {
        self.identity.spki()
    }

    /// Returns the address of the cluster.
    #[must_use]
    pub fn endpoint(&self) -> &Endpoint {
        &self.endpoint
    }

    /// Encodes the invitation as a single word, which is a secret until it is used.
    #[must_use]
    pub fn to_text(&self) -> Zeroizing<String> {
        let name = self.identity.name();
        let scalar = self.identity.key().to_scalar();
        let length = u16::try_from(name.len()).unwrap_or(u16::MAX).to_be_bytes();
        let hosts = self.endpoint.hosts().join(",");
        let mut bytes = Zeroizing::new(Vec::with_capacity(1024));
        for part in [
            &[VERSION][..],
            self.identity.principal().bytes(),
            scalar.expose(),
            self.endpoint.genesis(),
            &length,
            name.as_bytes(),
            hosts.as_bytes(),
        ] {
            bytes.extend_from_slice(part);
        }
        let mut text = Zeroizing::new(String::with_capacity(2048));
        text.push_str(PREFIX);
        URL_SAFE_NO_PAD.encode_string(&*bytes, &mut text);
        text
    }

    /// Parses an invitation.
    ///
    /// # Errors
    /// [`BadInvitation`].
    pub fn parse(text: &str) -> Result<Self, BadInvitation> {
        Self::decode(text).ok_or(BadInvitation)
    }

    fn decode(text: &str) -> Option<Self> {
        let bytes = URL_SAFE_NO_PAD.decode(text.trim().strip_prefix(PREFIX)?).ok()?;
        let bytes = Zeroizing::new(bytes);
        let (version, rest) = bytes.split_first()?;
        let (id, rest) = rest.split_first_chunk::<16>()?;
        let (scalar, rest) = rest.split_first_chunk::<32>()?;
        let (genesis, rest) = rest.split_first_chunk::<32>()?;
        let (length, rest) = rest.split_first_chunk::<2>()?;
        let (name, hosts) = rest.split_at_checked(usize::from(u16::from_be_bytes(*length)))?;
        let name = std::str::from_utf8(name).ok()?;
        let hosts = std::str::from_utf8(hosts).ok()?;
        let endpoint = format!("symbolon://{hosts}?genesis={}", hex::encode(genesis));
        let key = SigningKey::from_scalar(&Secret::fill(|bytes| bytes.copy_from_slice(scalar))).ok()?;
        let name = SpiffeId::parse(name).ok()?;
        Some(Self {
            endpoint: Endpoint::parse(&endpoint).ok().filter(|_| *version == VERSION)?,
            identity: Identity::from_invitation(PrincipalId(*id), name, key)?,
        })
    }

    /// Joins the cluster with a new key, and returns the identity with that key. This uses up the invitation.
    ///
    /// `keep` stores the identity before the cluster knows its key, because a machine that loses the identity could not
    /// join again.
    ///
    /// # Errors
    /// [`Code::UnknownKey`] if the invitation was used, has expired or was withdrawn; node errors as for
    /// [`Client::get`]; the error of `keep`.
    pub async fn join(
        &self,
        options: Options,
        keep: impl FnOnce(&Identity) -> Result<(), Error>,
    ) -> Result<Arc<Identity>, Error> {
        let new_identity = Identity::generate(self.name(), &mut crate::random::rng());
        let new_identity = new_identity.map_err(|error| Error::new(Code::Internal, error.to_string()))?;
        let new_identity = Arc::new(new_identity.registered_as(self.principal()));
        let client = Client::connect(self.endpoint.clone(), None, Arc::clone(&new_identity), options.clone()).await?;
        keep(&new_identity)?;
        let payload = Payload::Join(v1::JoinPrincipal {
            key: Bytes::copy_from_slice(new_identity.spki()),
        });
        let mut command = client.build_command(payload, options.command_life);
        sign_command(&mut command, &self.identity)?;
        client.submit_signed(command, Level::Committed).await?;
        Ok(new_identity)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invitation_is_one_word_that_holds_all_that_a_machine_needs() {
        let address = format!("symbolon://10.0.0.1:7601,[fd12::1]:7601?genesis={}", "ab".repeat(32));
        let endpoint = Endpoint::parse(&address).unwrap();
        let original = Invitation::new(endpoint.clone(), "spiffe://acme/server/web-1", &mut rand::rng()).unwrap();
        let text = original.to_text();
        assert!(
            text.len() < 260 && !text.contains(char::is_whitespace),
            "{}",
            text.len()
        );
        let parsed = Invitation::parse(&format!("{}\n", text.as_str())).unwrap();
        assert_eq!(
            (parsed.principal(), parsed.name()),
            (original.principal(), original.name())
        );
        assert_eq!((parsed.spki(), parsed.endpoint()), (original.spki(), &endpoint));
        for length in [0, 5, 20, text.len() - 30] {
            assert!(Invitation::parse(&text[..length]).is_err(), "{length}");
        }
        assert!(!format!("{original:?}").contains(&text[5..40]));
    }
}
