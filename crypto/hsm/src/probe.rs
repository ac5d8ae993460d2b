//! The health probe, which proves that the root of trust still has the node's key and can still use it
//! (docs/operations/hsm.md).

use symbolon_crypto::enc::enc;

use crate::{ecdsa, error::RootError, label::KeyLabel, root::RootOfTrust};

/// The domain separation label at the start of the test message that [`probe`] has the HSM token sign. No other message
/// that a node's identity key signs begins with it.
pub const PROBE_LABEL: &[u8] = b"symbolon/v1/probe";

/// Tests that the HSM token works and holds the node's identity key. It has the key `label` sign
/// `enc("symbolon/v1/probe", nonce)`, and verifies the signature under `public_key`, the node's key in the roster (DER
/// SubjectPublicKeyInfo).
///
/// `nonce` must be 32 fresh random bytes, so that no old signature can be replayed.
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
