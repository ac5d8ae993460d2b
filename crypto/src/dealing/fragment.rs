//! One node's fragment (s_i, γ_i): how it is stored, sealed, opened and checked.

use std::fmt;

use p256::Scalar;
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;
use thiserror::Error;
use zeroize::Zeroizing;

use super::{Dealing, scalar};
use crate::{
    Hash,
    enc::sha256,
    limits::{FRAGMENT_BYTES, SEALED_FRAGMENT_BYTES, TAG_BYTES},
    provider::{Aead, NONCE_0, OpenError, SealError},
    secret::Secret,
};

const COMMITMENT_LABEL: &[u8] = b"symbolon/v1/dealing/commitment";

/// A fragment encrypted to its node: 64 bytes and a tag.
pub type SealedFragment = [u8; SEALED_FRAGMENT_BYTES];

/// One node's fragment in plaintext: its Shamir share s_i, which is below the group order q, followed by its blinding
/// value γ_i. It is redacted in `Debug` output, wiped on drop and never cloned.
pub struct Fragment(Secret<FRAGMENT_BYTES>);

/// The reason why bytes are not a valid fragment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum BadFragment {
    /// The input does not have 64 bytes.
    #[error("a fragment has {FRAGMENT_BYTES} bytes, not {found}")]
    Length {
        /// The input's length in bytes.
        found: usize,
    },
    /// The share s_i is not below the group order q. It is rejected, so that each scalar has only one valid encoding.
    #[error("the fragment's scalar is not canonical")]
    ScalarNotCanonical,
}

impl Fragment {
    /// Creates a fragment from its bytes: the share s_i followed by the blinding value γ_i.
    ///
    /// # Errors
    /// [`BadFragment::ScalarNotCanonical`].
    pub fn new(bytes: Secret<FRAGMENT_BYTES>) -> Result<Self, BadFragment> {
        let fragment = Self(bytes);
        match scalar::parse(fragment.scalar_bytes()).map(Zeroizing::new) {
            Some(_) => Ok(fragment),
            None => Err(BadFragment::ScalarNotCanonical),
        }
    }

    /// Creates a fragment from a copy of its bytes: the Shamir share followed by its blinding value (s_i ‖ γ_i). The
    /// caller must wipe the original.
    ///
    /// # Errors
    /// [`BadFragment`].
    pub fn from_slice(bytes: &[u8]) -> Result<Self, BadFragment> {
        Self::new(Secret::copy_from(bytes).map_err(|error| BadFragment::Length { found: error.found })?)
    }

    pub(super) fn from_parts(s_i: &Scalar, gamma: &Secret<32>) -> Self {
        Self(Secret::fill(|bytes| {
            let (s, g) = bytes.split_at_mut(32);
            s.copy_from_slice(scalar::to_bytes(s_i).as_slice());
            g.copy_from_slice(gamma.expose());
        }))
    }

    /// Returns the fragment's secret bytes (s_i ‖ γ_i). The caller must wipe every copy.
    #[must_use]
    pub fn expose(&self) -> &[u8; FRAGMENT_BYTES] {
        self.0.expose()
    }

    /// Returns SHA-256(s_i ‖ γ_i). The audit log records a release by this hash, which reveals nothing because γ_i
    /// hides s_i.
    #[must_use]
    pub fn hash(&self) -> Hash {
        sha256(self.0.expose())
    }

    /// Returns whether both fragments have the same Shamir share s_i, regardless of their blinding values.
    #[must_use]
    pub fn has_scalar_of(&self, other: &Self) -> bool {
        self.scalar_bytes().ct_eq(other.scalar_bytes()).into()
    }

    fn scalar_bytes(&self) -> &[u8; 32] {
        #[expect(clippy::expect_used, reason = "a fragment has 64 bytes")]
        self.0.expose().first_chunk().expect("32 bytes of 64")
    }

    fn gamma(&self) -> &[u8; 32] {
        #[expect(clippy::expect_used, reason = "a fragment has 64 bytes")]
        self.0.expose().last_chunk().expect("32 bytes of 64")
    }

    /// Returns, as a scalar, the blinding value γ_i that hides the share in hashes of this fragment. An older client
    /// may have dealt any 32 bytes, so the value is reduced modulo the group order q.
    pub(super) fn blinding(&self) -> Zeroizing<Scalar> {
        let wide = Secret::fill(|wide: &mut [u8; 48]| wide[16..].copy_from_slice(self.gamma()));
        scalar::reduce_wide(&wide)
    }

    pub(super) fn scalar(&self) -> Zeroizing<Scalar> {
        #[expect(clippy::expect_used, reason = "`new` checked it")]
        Zeroizing::new(scalar::parse(self.scalar_bytes()).expect("a canonical scalar"))
    }
}

impl fmt::Debug for Fragment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Fragment(..)")
    }
}

/// Computes the hash commitment C_i, against which the fragment of node `index` is later checked. `b_i` is the value at
/// `index` of the random polynomial that hides the shares in the dealing's public proof.
pub(super) fn commitment(sctx: &Hash, index: u16, fragment: &Fragment, b_i: &Scalar) -> Hash {
    let mut hasher = Sha256::new();
    hasher.update(COMMITMENT_LABEL);
    hasher.update(sctx);
    hasher.update(index.to_be_bytes());
    hasher.update(fragment.scalar_bytes());
    hasher.update(scalar::to_bytes(b_i).as_slice());
    hasher.update(fragment.gamma());
    hasher.finalize().into()
}

/// Encrypts a fragment, with the dealing digest `dd` as associated data. `key` must encrypt nothing else.
///
/// # Errors
/// [`SealError`] if the library fails.
pub fn seal_fragment(
    aead: &(impl Aead + ?Sized),
    key: &Secret<32>,
    dd: &Hash,
    fragment: &Fragment,
) -> Result<SealedFragment, SealError> {
    let mut sealed = [0; SEALED_FRAGMENT_BYTES];
    let (data, tag) = sealed.split_at_mut(FRAGMENT_BYTES);
    data.copy_from_slice(fragment.expose());
    tag.copy_from_slice(&aead.seal_detached(key, &NONCE_0, dd, data)?);
    Ok(sealed)
}

/// The reason why an encrypted fragment cannot be decrypted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum OpenFragmentError {
    /// The authentication tag is invalid: the key, session, dealing or node is wrong, or the bytes are damaged. Nobody
    /// can be blamed.
    #[error("the sealed fragment does not open: {0}")]
    Tag(#[from] OpenError),
    /// The decrypted bytes are not a fragment: the dealer is at fault.
    #[error("the sealed fragment decrypts to an invalid fragment: {0}")]
    Content(#[from] BadFragment),
}

/// Decrypts a fragment with `key`, which encrypts only this fragment. `dd` is the hash of the dealing's public data.
/// The caller must still check the result with [`check_fragment`].
///
/// # Errors
/// [`OpenFragmentError`].
pub fn open_fragment(
    aead: &(impl Aead + ?Sized),
    key: &Secret<32>,
    dd: &Hash,
    sealed: &SealedFragment,
) -> Result<Fragment, OpenFragmentError> {
    let (data, tag) = sealed.split_at(FRAGMENT_BYTES);
    let tag: &[u8; TAG_BYTES] = tag.try_into().map_err(|_| OpenError)?;
    let bytes = Secret::try_fill(|bytes: &mut [u8; FRAGMENT_BYTES]| {
        bytes.copy_from_slice(data);
        aead.open_detached(key, &NONCE_0, dd, bytes, tag)
    })?;
    Ok(Fragment::new(bytes)?)
}

/// The reason why a fragment does not match its dealing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum WrongFragment {
    /// The dealing has no commitment to a fragment of this node.
    #[error("node {index} holds no fragment of this dealing")]
    UnknownNode {
        /// The node's index.
        index: u16,
    },
    /// The fragment does not match its commitment.
    #[error("the fragment of node {index} does not match its commitment")]
    Commitment {
        /// The index of the node that holds or sent the fragment.
        index: u16,
    },
}

impl WrongFragment {
    /// Returns the index of the node whose fragment is wrong.
    #[must_use]
    pub fn culprit(&self) -> u16 {
        match *self {
            Self::UnknownNode { index } | Self::Commitment { index } => index,
        }
    }
}

impl Dealing<'_> {
    /// Checks that a fragment is the one that was dealt to the node `index`, by recomputing its hash commitment C_i.
    ///
    /// The commitment also covers the mask b_i = z(i) − d·s_i, where s_i is the fragment's share, and z and d are the
    /// dealing's public polynomial and challenge.
    ///
    /// # Errors
    /// [`WrongFragment`], which names the node.
    pub fn verify_fragment(&self, index: u16, fragment: &Fragment) -> Result<(), WrongFragment> {
        let (expected, z, challenge) = self.proof_of(index).ok_or(WrongFragment::UnknownNode { index })?;
        let masked = scalar::evaluate(z, index);
        let b_i = Zeroizing::new(*masked - *challenge * *fragment.scalar());
        // Both sides are hashes that the log publishes, so the timing of this comparison reveals nothing.
        let is_valid = commitment(self.sctx(), index, fragment, &b_i) == *expected;
        #[cfg(feature = "sabotage")]
        let is_valid = is_valid || symbolon_sabotage::Bug::FragmentUnchecked.on();
        if is_valid {
            Ok(())
        } else {
            Err(WrongFragment::Commitment { index })
        }
    }
}

/// A fragment that matches its commitment, with the index of its node. Only [`check_fragment`] creates this type.
#[derive(Debug)]
pub struct CheckedFragment {
    index: u16,
    fragment: Fragment,
}

impl CheckedFragment {
    /// Returns the index of the node that holds the fragment.
    #[must_use]
    pub fn index(&self) -> u16 {
        self.index
    }

    /// Returns the fragment.
    #[must_use]
    pub fn fragment(&self) -> &Fragment {
        &self.fragment
    }

    /// Returns the fragment without the proof that it was checked.
    #[must_use]
    pub fn into_fragment(self) -> Fragment {
        self.fragment
    }
}

/// Checks that a fragment is the one that was dealt to the node `index`, and returns it as a [`CheckedFragment`].
///
/// # Errors
/// [`WrongFragment`], which names the node.
pub fn check_fragment(dealing: &Dealing<'_>, index: u16, fragment: Fragment) -> Result<CheckedFragment, WrongFragment> {
    dealing.verify_fragment(index, &fragment)?;
    Ok(CheckedFragment { index, fragment })
}
