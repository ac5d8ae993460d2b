//! Verifiable secret sharing of a value's key, for one write and one read (docs/specs/fragment.md,
//! docs/specs/release.md).
//!
//! A writer [`deal`]s: it draws a scalar s, derives the data key from it, encrypts the value, splits s into one
//! fragment per node with Shamir's scheme, and publishes hash commitments and one masked polynomial z, which prove that
//! the split is correct (the Π_LA of Baghery, ePrint 2023/1669). Anyone can parse the public half into a [`Dealing`],
//! which recomputes every hash. A node opens its fragment with [`open_fragment`] and checks it with [`check_fragment`].
//! A reader collects t fragments, [`Dealing::unlock`]s the data key, which exists only after the key commitment was
//! checked, and opens the value.
//!
//! Scalar arithmetic is `p256`'s, in constant time; indices, counts and everything published are not secret. This
//! module evaluates the polynomials itself, as `vsss-rs` does not wipe its vectors of coefficients; tests use `vsss-rs`
//! as an independent check.

mod complaint;
mod deal;
mod fragment;
mod lagrange;
mod open;
mod public;
mod repair;
pub(crate) mod scalar;
#[cfg(test)]
mod vectors;

use thiserror::Error;

use crate::{Hash, limits::HOLDERS};

pub use complaint::{Verdict, judge_complaint};
pub use deal::{DealError, Dealt, Write, deal};
pub use fragment::{
    BadFragment, CheckedFragment, Fragment, OpenFragmentError, SealedFragment, WrongFragment, check_fragment,
    open_fragment, seal_fragment,
};
pub use lagrange::{Lagrange, LagrangeTable};
pub use open::{DataKey, OpenValueError, UnlockError};
pub use public::{BadDealing, Dealing, Unchecked, parse_sealed};
pub use repair::{BadRepair, Helper, Helping, MaskSeed, Repair, RepairPart, helper_sets};

/// The parameters of secret sharing in one epoch: roster, nodes and threshold. Valid by construction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sharing {
    epoch: u64,
    roster_hash: Hash,
    t: u16,
    indices: Vec<u16>,
}

/// The reason why the parameters of a secret sharing are invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum BadSharing {
    /// The number of fragment holders (n) is not 3, 5 or 7.
    #[error("{n} fragment holders; only 3, 5 or 7 are allowed")]
    Holders {
        /// The given number of fragment holders.
        n: u16,
    },
    /// The threshold t is not the majority ⌊n/2⌋+1 of the n fragment holders.
    #[error("threshold {t} of {n}; it must be {expected}")]
    Threshold {
        /// The number of fragment holders.
        n: u16,
        /// The threshold given.
        t: u16,
        /// The required threshold for `n` fragment holders.
        expected: u16,
    },
    /// The number of node indices differs from the number of fragment holders.
    #[error("{found} node indices for {n} fragment holders")]
    IndexCount {
        /// The number of fragment holders.
        n: u16,
        /// The number of indices given.
        found: usize,
    },
    /// A node index is zero, repeated or out of order. Indices start at 1, because the share at zero would be the
    /// secret itself.
    #[error("node index {index} is zero, repeated or out of order")]
    IndexOrder {
        /// The invalid index.
        index: u16,
    },
}

impl Sharing {
    /// Validates and creates the sharing parameters of one epoch. `indices` are the indices of the nodes, in ascending
    /// order.
    ///
    /// # Errors
    /// [`BadSharing`].
    pub fn new(epoch: u64, roster_hash: Hash, n: u16, t: u16, indices: Vec<u16>) -> Result<Self, BadSharing> {
        if !HOLDERS.contains(&n) {
            return Err(BadSharing::Holders { n });
        }
        let expected = n / 2 + 1;
        if t != expected {
            return Err(BadSharing::Threshold { n, t, expected });
        }
        if indices.len() != usize::from(n) {
            return Err(BadSharing::IndexCount {
                n,
                found: indices.len(),
            });
        }
        let mut previous_index = 0;
        for &index in &indices {
            if index <= previous_index {
                return Err(BadSharing::IndexOrder { index });
            }
            previous_index = index;
        }
        Ok(Self {
            epoch,
            roster_hash,
            t,
            indices,
        })
    }

    /// Returns the epoch.
    #[must_use]
    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Returns the hash of the epoch's roster.
    #[must_use]
    pub fn roster_hash(&self) -> &Hash {
        &self.roster_hash
    }

    /// Returns the number of fragments: 3, 5 or 7.
    #[must_use]
    #[expect(clippy::cast_possible_truncation, reason = "there are at most seven indices")]
    pub fn n(&self) -> u16 {
        self.indices.len() as u16
    }

    /// Returns the threshold: the number of fragments that are needed to decrypt a value, ⌊n/2⌋+1.
    #[must_use]
    pub fn t(&self) -> u16 {
        self.t
    }

    /// Returns the nodes' indices, ascending.
    #[must_use]
    pub fn indices(&self) -> &[u16] {
        &self.indices
    }

    /// Returns the position of the node `index` in the ascending list of node indices. A dealing lists that node's
    /// commitment and encrypted fragment at the same position.
    #[must_use]
    pub fn place(&self, index: u16) -> Option<usize> {
        self.indices.binary_search(&index).ok()
    }
}
