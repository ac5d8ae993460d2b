//! The provider that uses aws-lc, the library that also implements TLS. Its AES-GCM is 2.7 times as fast as that of
//! [`Portable`], and its ECDSA verification 5 times.
//!
//! [`Portable`]: super::Portable

use std::fmt;

use aws_lc_rs::{
    aead::{AES_256_GCM, Aad, LessSafeKey, Nonce as AwsNonce, UnboundKey},
    digest::{Digest, SHA256},
    signature::{ECDSA_P256_SHA256_FIXED, ECDSA_P256_SHA256_FIXED_SIGNING, ED25519, EcdsaKeyPair, UnparsedPublicKey},
};
use zeroize::Zeroize;

use super::{Aead, Nonce, OpenError, SealError, Tag, Verify};
use crate::{
    Hash,
    secret::Secret,
    sign::{
        BadSignature, Ed25519Signature, Ed25519VerifyingKey, P256Signature, Sign, SignError, SigningKey, VerifyingKey,
        is_low_s, normalise_low_s,
    },
};

/// The provider that implements AES-GCM and signature verification with aws-lc.
#[derive(Debug, Clone, Copy, Default)]
pub struct AwsLc;

fn gcm_key(key: &Secret<32>) -> Result<LessSafeKey, aws_lc_rs::error::Unspecified> {
    UnboundKey::new(&AES_256_GCM, key.expose()).map(LessSafeKey::new)
}

impl Aead for AwsLc {
    fn seal_detached(&self, key: &Secret<32>, nonce: &Nonce, aad: &[u8], data: &mut [u8]) -> Result<Tag, SealError> {
        let result = gcm_key(key).and_then(|key| {
            key.seal_in_place_separate_tag(AwsNonce::assume_unique_for_key(*nonce), Aad::from(aad), data)
        });
        let tag = result.ok().and_then(|tag| Tag::try_from(tag.as_ref()).ok());
        tag.ok_or_else(|| {
            data.zeroize();
            SealError
        })
    }

    fn open_detached(
        &self,
        key: &Secret<32>,
        nonce: &Nonce,
        aad: &[u8],
        data: &mut [u8],
        tag: &Tag,
    ) -> Result<(), OpenError> {
        let nonce = AwsNonce::assume_unique_for_key(*nonce);
        let result = gcm_key(key).and_then(|key| {
            key.open_in_place_separate_tag(nonce, Aad::from(aad), tag, data)
                .map(|_| ())
        });
        result.map_err(|_| {
            data.zeroize();
            OpenError
        })
    }
}

impl Verify for AwsLc {
    fn p256(&self, key: &VerifyingKey, message: &[u8], signature: &P256Signature) -> Result<(), BadSignature> {
        if !is_low_s(signature) {
            return Err(BadSignature);
        }
        let key = UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, key.sec1());
        key.verify(message, signature).map_err(|_| BadSignature)
    }

    fn ed25519(
        &self,
        key: &Ed25519VerifyingKey,
        message: &[u8],
        signature: &Ed25519Signature,
    ) -> Result<(), BadSignature> {
        UnparsedPublicKey::new(&ED25519, key.as_bytes())
            .verify(message, signature)
            .map_err(|_| BadSignature)
    }
}

/// A P-256 key that signs with aws-lc, five times as fast as [`SigningKey`]. aws-lc generates each signature's nonce
/// randomly, and mixes the message into it (a hedged signature).
pub struct AwsLcSigningKey {
    key: EcdsaKeyPair,
    verifying: VerifyingKey,
}

impl AwsLcSigningKey {
    /// Imports a P-256 signing key into aws-lc.
    ///
    /// # Errors
    /// [`SignError`] if aws-lc does not accept it.
    pub fn new(key: &SigningKey) -> Result<Self, SignError> {
        let verifying = key.verifying_key().clone();
        let algorithm = &ECDSA_P256_SHA256_FIXED_SIGNING;
        EcdsaKeyPair::from_private_key_and_public_key(algorithm, key.scalar().expose(), verifying.sec1())
            .map(|key| Self { key, verifying })
            .map_err(|_| SignError)
    }
}

impl Sign for AwsLcSigningKey {
    fn sign_digest(&self, digest: &Hash) -> Result<P256Signature, SignError> {
        let digest = Digest::import_less_safe(digest, &SHA256).map_err(|_| SignError)?;
        let signature = self.key.sign_digest(&digest).map_err(|_| SignError)?;
        let mut signature = P256Signature::try_from(signature.as_ref()).map_err(|_| SignError)?;
        normalise_low_s(&mut signature).map_err(|_| SignError)?;
        Ok(signature)
    }

    fn verifying_key(&self) -> &VerifyingKey {
        &self.verifying
    }
}

impl fmt::Debug for AwsLcSigningKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "AwsLcSigningKey(.., {:?})", self.verifying)
    }
}
