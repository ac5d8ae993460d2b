//! Merkle trees with the hashes of RFC 9162, for the audit log of a node and for groups of replies under one signature.
//!
//! [`NodeReader`] reads the hashes of complete subtrees. The tree of a log is stored in tiles ([`tile`]), that of a
//! small batch in memory ([`Tree`]). [`Frontier`] appends with only the right edge in memory. The existing crates for
//! transparency logs do IO, and bring a second Ed25519 and SHA-2; tests compare this module with the vectors of other
//! implementations.

mod frontier;
mod proof;
pub mod tile;
mod tree;

use sha2::{Digest, Sha256};

use crate::Hash;

pub use frontier::{BadFrontier, Frontier};
pub use proof::{
    BadProof, ProofError, consistency_proof, inclusion_proof, inclusion_root, root_at, verify_consistency,
    verify_inclusion,
};
pub use tree::{MissingNode, Tree};

/// The byte that is hashed before a leaf (RFC 9162, 2.1.1). It differs from the prefix of an inner node, so that
/// neither can be mistaken for the other.
const LEAF_PREFIX: u8 = 0x00;
/// The byte that is hashed before the two children of an inner node.
const NODE_PREFIX: u8 = 0x01;

/// Returns the hash of a leaf.
#[must_use]
pub fn leaf_hash(leaf: &[u8]) -> Hash {
    let prefix = LEAF_PREFIX;
    #[cfg(feature = "sabotage")]
    let prefix = if symbolon_sabotage::Bug::LeafAsNode.on() {
        NODE_PREFIX
    } else {
        prefix
    };
    Sha256::new()
        .chain_update([prefix])
        .chain_update(leaf)
        .finalize()
        .into()
}

/// Returns the hash of an inner node.
#[must_use]
pub fn node_hash(left: &Hash, right: &Hash) -> Hash {
    Sha256::new()
        .chain_update([NODE_PREFIX])
        .chain_update(left)
        .chain_update(right)
        .finalize()
        .into()
}

/// Returns the root of the tree without leaves.
#[must_use]
pub fn empty_root() -> Hash {
    Sha256::digest(b"").into()
}

/// A source of the hashes of a Merkle tree's complete subtrees.
pub trait NodeReader {
    /// The error of a failed read.
    type Error;

    /// Returns the hash of the complete subtree over the leaves from `index`·2^`level` up to (`index`+1)·2^`level`. All
    /// these leaves must exist. Level 0 holds the leaf hashes themselves.
    ///
    /// # Errors
    /// Any error of the storage.
    fn node(&self, level: u8, index: u64) -> Result<Hash, Self::Error>;
}
