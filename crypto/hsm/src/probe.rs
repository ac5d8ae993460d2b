//! The health probe, which proves that the root of trust still has the node's key and can still use it
//! (docs/operations/hsm.md).

use symbolon_crypto::enc::enc;

use crate::{ecdsa, error::RootError, label::KeyLabel, root::RootOfTrust};

/// The domain separation label at the start of the message that a probe signs. No other message that an identity key
/// signs begins with it.
pub const PROBE_LABEL: &[u8] = b"symbolon/v1/probe";

/// Asks the root to sign `enc("symbolon/v1/probe", nonce)` with the identity key `label`, and verifies the signature
/// under `public_key`, the node's key in the roster (DER SubjectPublicKeyInfo). So the probe also fails for a token
/// with another key. `nonce` must be 32 fresh random bytes, so that no old signature can be replayed.
///
/// # Errors
/// [`RootError::TokenGone`] and the others of [`RootOfTrust::sign`]; [`RootError::BadSignature`] if another key signed;
/// [`RootError::BadExpectedKey`] if `public_key` is invalid.
pub fn probe(root: &dyn RootOfTrust, label: &KeyLabel, public_key: &[u8], nonce: &[u8; 32]) -> Result<(), RootError> {
    let key = ecdsa::parse_spki(public_key).ok_or_else(|| RootError::BadExpectedKey { label: label.clone() })?;
    let message = enc(&[PROBE_LABEL, nonce]);
    let signature = root.sign(label, &message)?;
    if ecdsa::is_valid_signature(&key, &message, &signature) {
        Ok(())
    } else {
        Err(RootError::BadSignature { label: label.clone() })
    }
}
