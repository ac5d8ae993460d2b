//! Recovers a value from t fragments: combines them, checks the key commitment, and only then decrypts.

use p256::Scalar;
use subtle::ConstantTimeEq;
use thiserror::Error;
use zeroize::Zeroizing;

use super::{Dealing, Fragment, LagrangeTable, scalar};
use crate::{
    Hash,
    kdf::Prk,
    padme::{self, BadPadding},
    provider::{Aead, NONCE_0, OpenError},
    secret::{Secret, SecretBytes},
};

const DATA_KEY_LABEL: &[u8] = b"symbolon/v1/data-key";
const ENCRYPT_LABEL: &[u8] = b"symbolon/v1/data-key/encrypt";
const COMMIT_LABEL: &[u8] = b"symbolon/v1/data-key/commit";

/// The key that encrypts a secret's value, and a commitment with which that key can be checked. Both are derived from
/// the secret scalar that a dealing splits into fragments.
pub(super) struct ValueKeys {
    pub(super) encrypt: Secret<32>,
    pub(super) commitment: Secret<32>,
}

impl ValueKeys {
    pub(super) fn derive(s: &Scalar, vctx: &Hash) -> Self {
        let prk = Prk::extract(DATA_KEY_LABEL, &[scalar::to_bytes(s).as_slice()]);
        Self {
            encrypt: prk.expand(&[ENCRYPT_LABEL, vctx]),
            commitment: prk.expand(&[COMMIT_LABEL, vctx]),
        }
    }
}

/// Returns the associated data for the encryption of a value: the hash of its context, followed by its header.
pub(super) fn value_aad(vctx: &Hash, header: &[u8]) -> Vec<u8> {
    [vctx.as_slice(), header].concat()
}

/// The reason why fragments cannot be combined into the data key.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum UnlockError {
    /// The number of fragments is not exactly the threshold t.
    #[error("{found} fragments were combined where {needed} are needed")]
    Count {
        /// The threshold.
        needed: u16,
        /// The number of fragments given.
        found: usize,
    },
    /// The fragments do not come from t different nodes of this dealing, or the Lagrange table was computed for other
    /// nodes.
    #[error("nodes {indices:?} are not {} different holders of this dealing", indices.len())]
    Nodes {
        /// The node indices that the caller passed with the fragments.
        indices: Vec<u16>,
    },
    /// The recovered data key does not match the dealing's commitment to that key. Either a fragment is wrong, or the
    /// secret's writer is at fault. If every fragment matches its own commitment, the writer is at fault.
    #[error("the fragments of nodes {indices:?} do not combine to the committed key")]
    KeyCommitment {
        /// The nodes whose fragments were combined.
        indices: Vec<u16>,
    },
}

impl<'a> Dealing<'a> {
    /// Recovers the data key from exactly t fragments, each with the index of its node. Checks the result against the
    /// dealing's commitment to the key, in constant time. `table` must have been computed for the dealing's nodes and
    /// threshold.
    ///
    /// The fragments may be unchecked: a key that matches the commitment is correct, no matter which fragments the
    /// nodes sent. If the key does not match, [`Dealing::culprits`] returns the nodes whose fragments are wrong.
    ///
    /// # Errors
    /// [`UnlockError`].
    pub fn unlock<'d>(
        &'d self,
        table: &LagrangeTable,
        fragments: &[(u16, &Fragment)],
    ) -> Result<DataKey<'d, 'a>, UnlockError> {
        let needed = self.sharing().t();
        if fragments.len() != usize::from(needed) {
            return Err(UnlockError::Count {
                needed,
                found: fragments.len(),
            });
        }
        let mut sorted: Vec<_> = fragments.to_vec();
        sorted.sort_by_key(|(index, _)| *index);
        let indices: Vec<u16> = sorted.iter().map(|(index, _)| *index).collect();
        let lagrange = match table.get(&indices) {
            Some(lagrange) if indices.iter().all(|&index| self.sharing().place(index).is_some()) => lagrange,
            _ => return Err(UnlockError::Nodes { indices }),
        };
        let values: Vec<Zeroizing<Scalar>> = sorted.iter().map(|(_, fragment)| fragment.scalar()).collect();
        let keys = ValueKeys::derive(&lagrange.combine(&values), self.vctx());
        let matches_commitment = keys.commitment.expose().ct_eq(self.key_commitment());
        #[cfg(feature = "sabotage")]
        let matches_commitment =
            matches_commitment | subtle::Choice::from(u8::from(symbolon_sabotage::Bug::KeyCommitmentUnchecked.on()));
        if matches_commitment.into() {
            Ok(DataKey {
                dealing: self,
                key: keys.encrypt,
            })
        } else {
            Err(UnlockError::KeyCommitment { indices })
        }
    }

    /// Recovers the data key by trying every subset of t fragments. Returns `None` if no result matches the dealing's
    /// commitment to the data key. This is for fragments that nodes have recovered after a loss, and that cannot be
    /// checked one by one.
    #[must_use]
    pub fn unlock_any<'d>(&'d self, table: &LagrangeTable, fragments: &[(u16, &Fragment)]) -> Option<DataKey<'d, 'a>> {
        let mut sets = combinations(fragments, usize::from(self.sharing().t())).into_iter();
        sets.find_map(|subset| self.unlock(table, &subset).ok())
    }

    /// Returns the indices of the nodes whose `fragments` differ from the ones that were created for them.
    ///
    /// If the fragments gave a wrong data key and this list is empty, the value's author is at fault. The exception is
    /// a dealing whose fragments were derived from an earlier epoch's ([`Self::is_reshared`]). There, an empty list
    /// means that too few fragments are correct to identify the wrong ones.
    #[must_use]
    pub fn culprits(&self, table: &LagrangeTable, fragments: &[(u16, &Fragment)]) -> Vec<u16> {
        if self.is_reshared() {
            return self.culprits_after_resharing(table, fragments);
        }
        let is_wrong = |&&(index, fragment): &&(u16, &Fragment)| self.verify_fragment(index, fragment).is_err();
        fragments.iter().filter(is_wrong).map(|(index, _)| *index).collect()
    }

    /// Returns the nodes with wrong fragments, for a dealing that has no commitments to single fragments. It finds t
    /// fragments that give the correct data key, and reports those that do not lie on their polynomial. The list is
    /// empty if no t fragments give that key.
    fn culprits_after_resharing(&self, table: &LagrangeTable, fragments: &[(u16, &Fragment)]) -> Vec<u16> {
        let t = usize::from(self.sharing().t());
        let unlocks = |subset: &[(u16, &Fragment)]| self.unlock(table, subset).is_ok();
        let Some(valid_set) = combinations(fragments, t).into_iter().find(|subset| unlocks(subset)) else {
            return Vec::new();
        };
        let Some((_, others)) = valid_set.split_first() else {
            return Vec::new();
        };
        // The fragments in `valid_set` are known to be correct, and must not appear twice in one combination.
        let is_wrong = |candidate: &&(u16, &Fragment)| {
            let in_valid_set = valid_set.iter().any(|(index, _)| *index == candidate.0);
            !in_valid_set && !unlocks(&[&[**candidate], others].concat())
        };
        fragments.iter().filter(is_wrong).map(|(index, _)| *index).collect()
    }
}

/// Returns all combinations of `count` elements of `items`. There are at most 35.
fn combinations<T: Copy>(items: &[T], count: usize) -> Vec<Vec<T>> {
    match (items.split_first(), count) {
        (_, 0) => vec![Vec::new()],
        (None, _) => Vec::new(),
        (Some((first, rest)), _) => {
            let with_first = combinations(rest, count - 1).into_iter();
            let with_first = with_first.map(|others| [&[*first][..], &others].concat());
            with_first.chain(combinations(rest, count)).collect()
        }
    }
}

/// The reason why a value cannot be decrypted even though the key matches its commitment. The value's author is at
/// fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum OpenValueError {
    /// The authentication tag is invalid.
    #[error("the value does not decrypt under its committed key: {0}")]
    Tag(#[from] OpenError),
    /// The padding is invalid.
    #[error(transparent)]
    Padding(#[from] BadPadding),
}

/// The data key that was recovered from a dealing's fragments. A value of this type exists only after the key was
/// checked against the dealing's commitment to it.
#[derive(Debug)]
pub struct DataKey<'d, 'a> {
    dealing: &'d Dealing<'a>,
    key: Secret<32>,
}

impl DataKey<'_, '_> {
    /// Decrypts the value.
    ///
    /// # Errors
    /// [`OpenValueError`].
    pub fn open(&self, aead: &(impl Aead + ?Sized)) -> Result<SecretBytes, OpenValueError> {
        let aad = value_aad(self.dealing.vctx(), self.dealing.header());
        let mut buffer = self.dealing.ciphertext().to_vec();
        aead.open_in_place(&self.key, &NONCE_0, &aad, &mut buffer)?;
        let padded = SecretBytes::from_vec(buffer);
        Ok(padme::unpad(padded.expose())?)
    }

    /// Returns the key itself, for tests that search for leaked keys.
    #[must_use]
    pub fn expose(&self) -> &Secret<32> {
        &self.key
    }
}
