//! A whole tree in memory: the replies of one audit group, or a log in a test.

use super::{Frontier, NodeReader, ProofError, inclusion_proof};
use crate::Hash;

/// A Merkle tree that keeps the hashes of all its complete subtrees in memory.
#[derive(Debug, Clone, Default)]
pub struct Tree {
    /// The hashes of all complete subtrees. The outer index is the subtree's level in the tree, and the inner index is
    /// its position within that level.
    levels: Vec<Vec<Hash>>,
    frontier: Frontier,
}

/// The error for a request for a complete subtree that the tree does not have.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the tree has no complete subtree {index} at level {level}")]
pub struct MissingNode {
    /// The level of the missing hash in the Merkle tree. The leaves are at level 0.
    pub level: u8,
    /// The index of the missing hash within its level of the Merkle tree.
    pub index: u64,
}

impl Tree {
    /// Creates a tree without leaves.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Appends a leaf, given by its hash.
    pub fn append(&mut self, leaf: Hash) {
        let levels = &mut self.levels;
        self.frontier
            .append(leaf, |level, _, hash| match levels.get_mut(usize::from(level)) {
                Some(level) => level.push(*hash),
                None => levels.push(vec![*hash]),
            });
    }

    /// Returns the number of leaves.
    #[must_use]
    pub fn size(&self) -> u64 {
        self.frontier.size()
    }

    /// Returns the tree's root hash.
    #[must_use]
    pub fn root(&self) -> Hash {
        self.frontier.root()
    }

    /// Returns the proof that the leaf `index` is in the tree with [`Tree::root`].
    ///
    /// # Errors
    /// [`ProofError::OutOfRange`] for a leaf that is not in the tree.
    pub fn path(&self, index: u64) -> Result<Vec<Hash>, ProofError<MissingNode>> {
        inclusion_proof(self, index, self.size())
    }
}

impl FromIterator<Hash> for Tree {
    fn from_iter<I: IntoIterator<Item = Hash>>(leaves: I) -> Self {
        let mut tree = Self::new();
        leaves.into_iter().for_each(|leaf| tree.append(leaf));
        tree
    }
}

impl NodeReader for Tree {
    type Error = MissingNode;

    fn node(&self, level: u8, index: u64) -> Result<Hash, MissingNode> {
        let position = usize::try_from(index).ok();
        let hash = self
            .levels
            .get(usize::from(level))
            .and_then(|nodes| nodes.get(position?));
        hash.copied().ok_or(MissingNode { level, index })
    }
}
