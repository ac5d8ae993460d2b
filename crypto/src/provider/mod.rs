//! The replaceable primitives: AES-256-GCM and signature checks.
//!
//! [`Portable`] is built on RustCrypto and runs everywhere; [`AwsLc`] (feature `aws-lc`) is 2.7 to 5 times faster. Both
//! pass the same conformance tests: they produce the same ciphertexts and refuse the same input.

#[cfg(feature = "aws-lc")]
mod aws_lc;
mod portable;
mod remembering;

use thiserror::Error;
use zeroize::Zeroize;

#[cfg(feature = "aws-lc")]
pub use aws_lc::{AwsLc, AwsLcSigningKey};
pub use portable::Portable;
pub use remembering::Remembering;

use crate::{
    limits::TAG_BYTES,
    secret::Secret,
    sign::{BadSignature, Ed25519Signature, Ed25519VerifyingKey, P256Signature, VerifyingKey},
};

/// A 96-bit AES-GCM nonce.
pub type Nonce = [u8; 12];

/// A 128-bit AES-GCM authentication tag.
pub type Tag = [u8; TAG_BYTES];

/// The all-zero nonce, for keys that encrypt exactly one message.
pub const NONCE_0: Nonce = [0; 12];

/// The message is longer than AES-GCM allows (64 GiB), or the library failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("the message could not be encrypted")]
pub struct SealError;

/// The error for a failed decryption. The authentication tag does not match, because the key, nonce, associated data or
/// ciphertext differs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("the ciphertext is not authentic")]
pub struct OpenError;

/// AES-256-GCM (NIST SP 800-38D) with a 96-bit nonce and a 128-bit tag.
pub trait Aead {
    /// Encrypts `data` in place and returns the tag.
    ///
    /// # Errors
    /// [`SealError`]; `data` is then wiped.
    fn seal_detached(&self, key: &Secret<32>, nonce: &Nonce, aad: &[u8], data: &mut [u8]) -> Result<Tag, SealError>;

    /// Checks the tag and decrypts `data` in place.
    ///
    /// # Errors
    /// [`OpenError`]; `data` is then wiped.
    fn open_detached(
        &self,
        key: &Secret<32>,
        nonce: &Nonce,
        aad: &[u8],
        data: &mut [u8],
        tag: &Tag,
    ) -> Result<(), OpenError>;

    /// Encrypts `buf` in place and appends the tag. If the vector must grow, the old allocation is wiped.
    ///
    /// # Errors
    /// [`SealError`]; `buf` is then wiped and emptied.
    fn seal_in_place(&self, key: &Secret<32>, nonce: &Nonce, aad: &[u8], buf: &mut Vec<u8>) -> Result<(), SealError> {
        if buf.capacity() - buf.len() < TAG_BYTES {
            let mut larger = Vec::with_capacity(buf.len() + TAG_BYTES);
            larger.extend_from_slice(buf);
            std::mem::swap(buf, &mut larger);
            larger.zeroize();
        }
        match self.seal_detached(key, nonce, aad, buf) {
            Ok(tag) => {
                buf.extend_from_slice(&tag);
                Ok(())
            }
            Err(error) => {
                buf.zeroize();
                Err(error)
            }
        }
    }

    /// Checks the tag at the end of `buf`, decrypts the rest in place and removes the tag.
    ///
    /// # Errors
    /// [`OpenError`]; `buf` is then wiped and emptied.
    fn open_in_place(&self, key: &Secret<32>, nonce: &Nonce, aad: &[u8], buf: &mut Vec<u8>) -> Result<(), OpenError> {
        let result = match buf.split_last_chunk_mut::<TAG_BYTES>() {
            Some((data, tag)) => self.open_detached(key, nonce, aad, data, tag),
            None => Err(OpenError),
        };
        match result {
            Ok(()) => buf.truncate(buf.len() - TAG_BYTES),
            Err(_) => buf.zeroize(),
        }
        result
    }
}

/// A verifier of signatures.
pub trait Verify {
    /// Checks an ECDSA signature over SHA-256 of `message`. A signature whose s is above half the group order is always
    /// rejected.
    ///
    /// # Errors
    /// [`BadSignature`].
    fn p256(&self, key: &VerifyingKey, message: &[u8], signature: &P256Signature) -> Result<(), BadSignature>;

    /// Checks an Ed25519 signature (RFC 8032, without cofactor; S must be canonical).
    ///
    /// # Errors
    /// [`BadSignature`].
    fn ed25519(
        &self,
        key: &Ed25519VerifyingKey,
        message: &[u8],
        signature: &Ed25519Signature,
    ) -> Result<(), BadSignature>;
}

/// An implementation of all the replaceable primitives that a node or client needs: AES-GCM and signature verification.
pub trait Provider: Aead + Verify + Send + Sync {}

impl<T: Aead + Verify + Send + Sync> Provider for T {}
