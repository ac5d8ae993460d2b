//! Appends to a tree of which only the right edge is in memory: one hash per complete subtree, at most 64.

use thiserror::Error;

use super::{NodeReader, empty_root, node_hash};
use crate::Hash;

/// The right edge of an append-only Merkle tree, which is enough to append leaves and to compute the root.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Frontier {
    size: u64,
    /// The roots of the complete subtrees, largest first: one per bit that is set in `size`.
    subtrees: Vec<Hash>,
}

/// The error for a frontier (the right edge of a Merkle tree) whose number of hashes does not match the size of the
/// tree.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("the right edge of a tree of {size} leaves has {expected} hashes, not {found}")]
pub struct BadFrontier {
    /// The number of leaves in the Merkle tree that was to be restored.
    pub size: u64,
    /// The number of hashes that a tree of `size` leaves has on its right edge.
    pub expected: usize,
    /// The number of hashes that were given for the right edge of the Merkle tree.
    pub found: usize,
}

impl Frontier {
    /// Creates a tree without leaves.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Restores the right edge of a Merkle tree with `size` leaves. `subtrees` holds one hash for each complete
    /// subtree, as [`Frontier::subtrees`] returns them.
    ///
    /// # Errors
    /// [`BadFrontier`].
    pub fn restore(size: u64, subtrees: Vec<Hash>) -> Result<Self, BadFrontier> {
        let expected = count_set_bits(size);
        let found = subtrees.len();
        if expected == found {
            Ok(Self { size, subtrees })
        } else {
            Err(BadFrontier { size, expected, found })
        }
    }

    /// Restores the right edge of a Merkle tree with `size` leaves, from the stored hashes that `reader` provides.
    ///
    /// # Errors
    /// Any error of the reader.
    pub fn load<R: NodeReader + ?Sized>(size: u64, reader: &R) -> Result<Self, R::Error> {
        let levels = (0..64u8).rev().filter(|level| size >> level & 1 == 1);
        // The last subtree of this level that is completely inside the tree.
        let subtrees = levels
            .map(|level| reader.node(level, (size >> level) - 1))
            .collect::<Result<_, _>>()?;
        Ok(Self { size, subtrees })
    }

    /// Returns the number of leaves.
    #[must_use]
    pub fn size(&self) -> u64 {
        self.size
    }

    /// Returns the root hashes of the complete subtrees that make up the Merkle tree, largest subtree first.
    #[must_use]
    pub fn subtrees(&self) -> &[Hash] {
        &self.subtrees
    }

    /// Appends a leaf, given by its hash. Calls `completed` with (level, index, hash) for each subtree that this
    /// completes, starting with the leaf itself.
    pub fn append(&mut self, leaf: Hash, mut completed: impl FnMut(u8, u64, &Hash)) {
        let mut level = 0;
        let mut index = self.size;
        let mut hash = leaf;
        completed(level, index, &hash);
        while index & 1 == 1 {
            // The stack has one subtree for each bit that is set in the size, so this does not fail.
            let Some(left) = self.subtrees.pop() else { break };
            hash = node_hash(&left, &hash);
            level += 1;
            index >>= 1;
            completed(level, index, &hash);
        }
        self.subtrees.push(hash);
        self.size += 1;
    }

    /// Returns the tree's root hash.
    #[must_use]
    pub fn root(&self) -> Hash {
        let mut smallest_first = self.subtrees.iter().rev();
        let Some(&smallest) = smallest_first.next() else {
            return empty_root();
        };
        smallest_first.fold(smallest, |right, left| node_hash(left, &right))
    }
}

fn count_set_bits(size: u64) -> usize {
    (0..64).filter(|bit| size >> bit & 1 == 1).count()
}
