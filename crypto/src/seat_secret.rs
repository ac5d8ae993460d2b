//! Seat secrets: a different secret for each node, which survives the node's replacement (docs/specs/signing.md).
//!
//! Each secret is encrypted under a key that is derived from one fragment of a *carrier*: an ordinary dealing of an
//! empty value. Fragment repair gives a restored or new node the fragment of its seat, and with it the seat's secret.

use rand_core::CryptoRng;

use crate::{
    Hash,
    dealing::{DealError, Dealt, Fragment, Sharing, Write, deal, open_fragment},
    hedge::Hedge,
    kdf::Prk,
    limits::TAG_BYTES,
    provider::{Aead, NONCE_0, OpenError, SealError},
    sealing::{SealingSession, fragment_key},
    secret::{Secret, SecretBytes},
};

const WRAPPING_LABEL: &[u8] = b"symbolon/v1/seat-secret";

/// The secrets for all seats, and what they are used for.
#[derive(Clone, Copy)]
pub struct SeatSecrets<'a> {
    /// The hash of the public key that the secrets belong to. They cannot be unwrapped for another key.
    pub key_hash: &'a Hash,
    /// One secret for each node, in ascending order of node index.
    pub secrets: &'a [&'a [u8]],
}

/// A new carrier, and the secrets that are wrapped under its fragments. None of the fields is secret.
#[derive(Debug, Clone)]
pub struct DealtCarrier {
    /// The carrier's dealing.
    pub dealing: Dealt,
    /// The encrypted secrets, in ascending order of node index.
    pub wrapped: Vec<Vec<u8>>,
}

/// Deals a new carrier, and wraps each node's secret under that node's fragment. The carrier is always new, so that no
/// wrapping key is used twice.
///
/// # Errors
/// [`DealError`].
pub fn deal_carrier(
    aead: &(impl Aead + ?Sized),
    rng: &mut (impl CryptoRng + ?Sized),
    hedge: &Hedge,
    write: &Write<'_>,
    seat_secrets: SeatSecrets<'_>,
    sharing: &Sharing,
    session: &SealingSession,
) -> Result<DealtCarrier, DealError> {
    if seat_secrets.secrets.len() != sharing.indices().len() {
        return Err(DealError::SessionOfOtherNodes);
    }
    let dealing = deal(aead, rng, hedge, write, &[], sharing, session)?;
    let nodes = sharing.indices().iter().zip(session.shared_secrets());
    let mut wrapped = Vec::new();
    for (position, (((node, shared_secret), sealed), secret)) in
        (1..).zip(nodes.zip(&dealing.sealed).zip(seat_secrets.secrets))
    {
        let sealing_key = fragment_key(shared_secret, session.id(), &dealing.dd, *node);
        let fragment = open_fragment(aead, &sealing_key, &dealing.dd, sealed).map_err(|_| SealError)?;
        let key = wrapping_key(&fragment, &dealing.dd, position, seat_secrets.key_hash);
        let mut buffer = secret.to_vec();
        aead.seal_in_place(&key, &NONCE_0, &[], &mut buffer)?;
        wrapped.push(buffer);
    }
    Ok(DealtCarrier { dealing, wrapped })
}

/// Decrypts the secret of the seat at `position` (from 1), with that seat's `fragment` of the carrier.
///
/// # Errors
/// [`OpenError`] if the secret was wrapped for another fragment, carrier, position or key, or if it is damaged.
pub fn unwrap_seat_secret(
    aead: &(impl Aead + ?Sized),
    fragment: &Fragment,
    dealing_digest: &Hash,
    position: u16,
    key_hash: &Hash,
    wrapped: &[u8],
) -> Result<SecretBytes, OpenError> {
    let (ciphertext, tag) = wrapped.split_last_chunk::<TAG_BYTES>().ok_or(OpenError)?;
    let key = wrapping_key(fragment, dealing_digest, position, key_hash);
    let mut result = Err(OpenError);
    let secret = SecretBytes::fill(ciphertext.len(), |bytes| {
        bytes.copy_from_slice(ciphertext);
        result = aead.open_detached(&key, &NONCE_0, &[], bytes, tag);
    });
    result.map(|()| secret)
}

fn wrapping_key(fragment: &Fragment, dealing_digest: &Hash, position: u16, key_hash: &Hash) -> Secret<32> {
    Prk::extract(WRAPPING_LABEL, &[fragment.expose()]).expand_enc(&[dealing_digest, &position.to_be_bytes(), key_hash])
}
