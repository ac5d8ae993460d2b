//! Threshold RSA signatures (Shoup, "Practical Threshold Signatures", 2000; docs/specs/signing.md).
//!
//! A dealer splits an RSA private key into n shares with [`deal_shares`]. Each holder computes a partial signature with
//! [`KeyShare::sign`], without talking to the others. Anyone can [`combine`] t partial signatures into an ordinary
//! RSASSA-PKCS1-v1_5 signature with SHA-256.
//!
//! Partial signatures carry no proofs, because [`combine`] verifies its result. The primes therefore need not be safe
//! primes.

mod combine;
mod deal;

use crypto_bigint::modular::{BoxedMontyForm, BoxedMontyParams};
use crypto_bigint::{BoxedUint, Odd};
use thiserror::Error;
use zeroize::Zeroizing;

use crate::{enc::sha256, limits::HOLDERS, secret::SecretBytes};

pub use combine::{PartialSignature, combine, find_wrong_parts};
pub use deal::{deal_shares, is_suitable_prime};

/// The public exponent e of every key.
pub const PUBLIC_EXPONENT: u32 = 65_537;

/// The supported lengths of a modulus in bytes, for RSA-2048 and RSA-3072.
const MODULUS_BYTES: [usize; 2] = [256, 384];

/// The DER prefix that identifies a SHA-256 digest in a PKCS #1 signature (RFC 8017, section 9.2).
const SHA256_DIGEST_INFO: [u8; 19] = [
    0x30, 0x31, 0x30, 0x0d, 0x06, 0x09, 0x60, 0x86, 0x48, 0x01, 0x65, 0x03, 0x04, 0x02, 0x01, 0x05, 0x00, 0x04, 0x20,
];

/// The reason why a threshold RSA key, or a share of one, is invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum BadKey {
    /// The modulus is even, or has neither 2,048 nor 3,072 bits.
    #[error("an RSA modulus must be odd, and have 2048 or 3072 bits")]
    Modulus,
    /// The number of shares is not 3, 5 or 7, or the threshold is not their majority.
    #[error("a key has 3, 5 or 7 shares, and its threshold is their majority")]
    Threshold,
    /// A prime does not pass [`is_suitable_prime`], or both primes are equal.
    #[error("the primes are not suitable for a threshold key")]
    Primes,
    /// A share has another length than the modulus.
    #[error("a key share must be as long as the modulus")]
    ShareLength,
}

/// An RSA public key whose private key is split into n shares, any t of which can sign.
#[derive(Debug, Clone)]
pub struct PublicKey {
    modulus: Vec<u8>,
    montgomery: BoxedMontyParams,
    share_count: u16,
    threshold: u16,
}

impl PublicKey {
    /// Creates a public key from its big-endian `modulus`, the number of shares, and the number that can sign.
    ///
    /// # Errors
    /// [`BadKey::Modulus`] or [`BadKey::Threshold`].
    pub fn new(modulus: &[u8], share_count: u16, threshold: u16) -> Result<Self, BadKey> {
        if !HOLDERS.contains(&share_count) || threshold != share_count / 2 + 1 {
            return Err(BadKey::Threshold);
        }
        let has_top_bit = modulus.first().is_some_and(|byte| *byte >= 0x80);
        if !MODULUS_BYTES.contains(&modulus.len()) || !has_top_bit {
            return Err(BadKey::Modulus);
        }
        let odd_modulus = Odd::new(to_integer(modulus, modulus.len())).into_option();
        Ok(Self {
            modulus: modulus.to_vec(),
            montgomery: BoxedMontyParams::new_vartime(odd_modulus.ok_or(BadKey::Modulus)?),
            share_count,
            threshold,
        })
    }

    /// Returns the modulus N, big-endian. Shares and signatures have the same length.
    #[must_use]
    pub fn modulus(&self) -> &[u8] {
        &self.modulus
    }

    /// Returns whether `signature` is a valid signature of `message`.
    #[must_use]
    pub fn verify(&self, message: &[u8], signature: &[u8]) -> bool {
        let is_in_range = signature.len() == self.modulus.len() && signature < self.modulus.as_slice();
        is_in_range && public_power(&self.to_residue(signature), PUBLIC_EXPONENT.into()) == self.encode_message(message)
    }

    /// Returns n!, which Shoup calls Δ. It turns all Lagrange coefficients into integers.
    fn factorial(&self) -> u64 {
        (1..=u64::from(self.share_count)).product()
    }

    /// Returns the number that is raised to the private exponent to sign `message` (EMSA-PKCS1-v1_5).
    fn encode_message(&self, message: &[u8]) -> BoxedMontyForm {
        let digest = sha256(message);
        let padding = vec![0xff; self.modulus.len() - 3 - SHA256_DIGEST_INFO.len() - digest.len()];
        self.to_residue(&[&[0, 1][..], &padding, &[0], &SHA256_DIGEST_INFO, &digest].concat())
    }

    /// Converts big-endian `bytes`, which are as long as the modulus, into a number modulo N.
    fn to_residue(&self, bytes: &[u8]) -> BoxedMontyForm {
        BoxedMontyForm::new(to_integer(bytes, self.modulus.len()), &self.montgomery)
    }
}

/// One holder's share of an RSA private key. It is redacted in `Debug` output, wiped on drop and never cloned.
#[derive(Debug)]
pub struct KeyShare(SecretBytes);

impl KeyShare {
    /// Creates a share of `key` from its big-endian bytes.
    ///
    /// # Errors
    /// [`BadKey::ShareLength`].
    pub fn new(key: &PublicKey, bytes: SecretBytes) -> Result<Self, BadKey> {
        match bytes.len() == key.modulus.len() {
            true => Ok(Self(bytes)),
            false => Err(BadKey::ShareLength),
        }
    }

    /// Returns the share's big-endian bytes. The caller must wipe every copy.
    #[must_use]
    pub fn expose(&self) -> &[u8] {
        self.0.expose()
    }

    /// Computes this share's partial signature of `message`. The time does not depend on the share.
    #[must_use]
    pub fn sign(&self, key: &PublicKey, message: &[u8]) -> Vec<u8> {
        let base = public_power(&key.encode_message(message), 2 * key.factorial());
        let share = Zeroizing::new(to_integer(self.expose(), key.modulus.len()));
        base.pow(&share).retrieve().to_be_bytes().into_vec()
    }
}

/// Converts big-endian `bytes` into an integer that has room for `width` bytes.
fn to_integer(bytes: &[u8], width: usize) -> BoxedUint {
    let bits = u32::try_from(8 * width).unwrap_or(u32::MAX);
    BoxedUint::from_be_slice_truncated(bytes, bits)
}

/// Raises `base` to a small exponent that is not secret.
fn public_power(base: &BoxedMontyForm, exponent: u64) -> BoxedMontyForm {
    base.pow_bounded_exp(&BoxedUint::from(exponent), u64::BITS - exponent.leading_zeros())
}
