//! A node's shares of the cluster's signing keys (docs/specs/signing.md). A share is unwrapped for one signature and
//! never leaves the [`Holder`].

use crate::fragments::{Holder, digests};
use crate::gate::SigningGrant;
use bytes::Bytes;
use symbolon_crypto::Hash;
use symbolon_crypto::seat_secret::unwrap_seat_secret;
use symbolon_crypto::secret::SecretBytes;
use symbolon_crypto::threshold_rsa::KeyShare;
use symbolon_state::records::VersionRecord;

/// The error for a node that cannot unwrap its share of a signing key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("this node's share of the signing key cannot be decrypted")]
pub struct NoValidShare;

impl Holder {
    /// Returns this node's partial signature of the document in `grant`. `at_rest` is its stored fragment of the key's
    /// carrier. This takes several milliseconds.
    pub fn sign(&self, grant: SigningGrant, at_rest: &Bytes) -> Result<Vec<u8>, NoValidShare> {
        let document = grant.document();
        let key = document.key().and_then(|key| key.parse().ok());
        let key = key.ok_or(NoValidShare)?;
        let secret = self.seat_secret(grant.carrier(), at_rest).ok_or(NoValidShare)?;
        let share = KeyShare::new(&key, secret).map_err(|_| NoValidShare)?;
        Ok(share.sign(&key, document.message()))
    }

    /// Returns whether this node may confirm its valid fragment `at_rest` of `record` in the log. For a carrier, it must
    /// also be able to unwrap its secret.
    pub fn may_confirm(&self, record: &VersionRecord, at_rest: &Bytes) -> bool {
        record.seat_secrets.is_none() || self.seat_secret(record, at_rest).is_some()
    }

    fn seat_secret(&self, carrier: &VersionRecord, at_rest: &Bytes) -> Option<SecretBytes> {
        let seat_secrets = carrier.seat_secrets.as_ref()?;
        let key_id = Hash::try_from(seat_secrets.key_id.as_ref()).ok()?;
        let (_, dealing_digest) = digests(carrier).ok()?;
        let index = self.position(carrier.epoch)?;
        let position = u16::try_from(index + 1).ok()?;
        let fragment = self.open(carrier, at_rest).ok()?;
        let wrapped = seat_secrets.wrapped.get(index)?;
        unwrap_seat_secret(self.provider(), &fragment, &dealing_digest, position, &key_id, wrapped).ok()
    }
}
