//! The layout of hashes in tiles (C2SP tlog-tiles). A tile has height 8: it holds up to 256 hashes of one tile level,
//! and tile level L is tree level 8·L.

use super::{NodeReader, node_hash};
use crate::Hash;

/// The number of Merkle tree levels that one tile covers. A tile is a block of up to 256 hashes (C2SP tlog-tiles).
pub const TILE_HEIGHT: u8 = 8;

/// The number of hashes in a full tile, the block in which a Merkle tree's hashes are stored (C2SP tlog-tiles).
pub const TILE_WIDTH: u64 = 1 << TILE_HEIGHT;

/// The position of a tile: a block of up to 256 adjacent hashes from one level of a Merkle tree (C2SP tlog-tiles). It
/// holds `width` hashes, starting at hash `index`·256.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Tile {
    /// The tile's level. Tile level L holds hashes of tree level 8·L, so level 0 holds leaf hashes.
    pub level: u8,
    /// The position of this tile (a block of Merkle tree hashes) among the tiles of its level.
    pub index: u64,
    /// The number of hashes, 1 to 256. Only the last tile of a level has fewer than 256.
    pub width: u16,
}

impl Tile {
    /// Returns the tile (a stored block of Merkle tree hashes) that holds hash number `index` of tile level `level`,
    /// and the hash's offset in that tile. `size` is the number of leaves in the tree. Returns `None` if the tree has
    /// no such hash.
    #[must_use]
    pub fn of(level: u8, index: u64, size: u64) -> Option<(Self, u16)> {
        let hash_count = size.checked_shr(u32::from(level) * u32::from(TILE_HEIGHT)).unwrap_or(0);
        if index >= hash_count {
            return None;
        }
        let tile = index / TILE_WIDTH;
        let width = (hash_count - tile * TILE_WIDTH).min(TILE_WIDTH);
        let width = u16::try_from(width).ok()?;
        let offset = u16::try_from(index % TILE_WIDTH).ok()?;
        Some((
            Self {
                level,
                index: tile,
                width,
            },
            offset,
        ))
    }

    /// Returns the tile's path, `tile/LEVEL/INDEX`, with the suffix `.p/WIDTH` if the tile is not full. The index is
    /// split into groups of three digits, and all groups but the last start with `x`.
    #[must_use]
    pub fn path(&self) -> String {
        format!("tile/{}/{}", self.level, self.name())
    }

    /// Returns the path `tile/entries/INDEX` of the log entries that belong to this tile (a block of up to 256 Merkle
    /// tree hashes). The tile must be at level 0, where the hashes are those of the entries.
    #[must_use]
    pub fn entries_path(&self) -> String {
        format!("tile/entries/{}", self.name())
    }

    fn name(&self) -> String {
        let mut name = format!("{:03}", self.index % 1000);
        let mut rest = self.index / 1000;
        while rest > 0 {
            name = format!("x{:03}/{name}", rest % 1000);
            rest /= 1000;
        }
        if u64::from(self.width) < TILE_WIDTH {
            name.push_str(&format!(".p/{}", self.width));
        }
        name
    }
}

/// A [`NodeReader`] for a Merkle tree that is stored in tiles, which are fixed-size blocks of hashes. Its function
/// `read` returns the hash at a given offset of a tile. The reader computes the hashes of the tree levels that tiles do
/// not store.
#[derive(Debug, Clone, Copy)]
pub struct TileReader<F> {
    size: u64,
    read: F,
}

/// The reason why a hash could not be read from the tiles, the blocks in which a Merkle tree's hashes are stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum TileError<E> {
    /// The tree has no such complete subtree.
    #[error("a tree of {size} leaves has no complete subtree {index} at level {level}")]
    OutOfRange {
        /// The number of leaves.
        size: u64,
        /// The requested level; 0 has the leaves.
        level: u8,
        /// The index of the requested tile (a block of Merkle tree hashes) within its level.
        index: u64,
    },
    /// Reading a tile failed.
    #[error("a tile could not be read: {0}")]
    Read(E),
}

impl<E, F: Fn(&Tile, u16) -> Result<Hash, E>> TileReader<F> {
    /// Creates a reader for the tree of `size` leaves.
    pub fn new(size: u64, read: F) -> Self {
        Self { size, read }
    }
}

impl<E, F: Fn(&Tile, u16) -> Result<Hash, E>> NodeReader for TileReader<F> {
    type Error = TileError<E>;

    fn node(&self, level: u8, index: u64) -> Result<Hash, TileError<E>> {
        let out_of_range = || TileError::OutOfRange {
            size: self.size,
            level,
            index,
        };
        if level.is_multiple_of(TILE_HEIGHT) {
            let (tile, offset) = Tile::of(level / TILE_HEIGHT, index, self.size).ok_or_else(out_of_range)?;
            return (self.read)(&tile, offset).map_err(TileError::Read);
        }
        // The next tile level is at most seven levels down, so this reads at most 2^7 hashes, all from one tile.
        let left = index.checked_mul(2).ok_or_else(out_of_range)?;
        Ok(node_hash(
            &self.node(level - 1, left)?,
            &self.node(level - 1, left + 1)?,
        ))
    }
}

#[cfg(test)]
mod tests {
    use std::{cell::RefCell, collections::BTreeMap};

    use super::*;
    use crate::merkle::{Frontier, Tree, inclusion_proof, leaf_hash, root_at};

    #[test]
    fn paths_are_those_of_the_specification() {
        let tile = |level, index, width| Tile { level, index, width };
        assert_eq!(tile(0, 1_234_067, 256).path(), "tile/0/x001/x234/067");
        assert_eq!(tile(1, 0, 256).path(), "tile/1/000");
        assert_eq!(tile(3, 999, 1).path(), "tile/3/999.p/1");
        assert_eq!(tile(0, 1000, 255).entries_path(), "tile/entries/x001/000.p/255");
    }

    #[test]
    fn a_tree_of_70000_leaves_has_the_tiles_of_the_specifications_example() {
        // Level 0: 273 full tiles and one of 112 hashes. Level 1: one full tile and one of 17. Level 2: one tile of 1.
        let last = Tile::of(0, 69_999, 70_000).unwrap();
        assert_eq!((last.0.path().as_str(), last.1), ("tile/0/273.p/112", 111));
        assert_eq!(Tile::of(1, 272, 70_000).unwrap().0.path(), "tile/1/001.p/17");
        assert_eq!(Tile::of(2, 0, 70_000).unwrap().0.path(), "tile/2/000.p/1");
        assert_eq!(Tile::of(0, 70_000, 70_000), None);
        assert_eq!(Tile::of(2, 1, 70_000), None);
        assert_eq!(Tile::of(9, 0, u64::MAX), None);
    }

    #[test]
    fn a_tree_read_through_tiles_is_the_tree() {
        let size = 1000;
        let tree: Tree = (0..size).map(|i: u64| leaf_hash(&i.to_be_bytes())).collect();
        let stored = RefCell::new(BTreeMap::new());
        let mut frontier = Frontier::new();
        for i in 0..size {
            frontier.append(leaf_hash(&i.to_be_bytes()), |level, index, hash| {
                if level.is_multiple_of(TILE_HEIGHT) {
                    let key = (level / TILE_HEIGHT, index / TILE_WIDTH, index % TILE_WIDTH);
                    stored.borrow_mut().insert(key, *hash);
                }
            });
        }
        let reader = TileReader::new(size, |tile: &Tile, offset| {
            stored
                .borrow()
                .get(&(tile.level, tile.index, u64::from(offset)))
                .copied()
                .ok_or(())
        });
        assert_eq!(root_at(&reader, size), Ok(tree.root()));
        assert_eq!(Frontier::load(size, &reader), Ok(frontier));
        for index in [0, 1, 255, 256, 511, 512, 767, 999] {
            assert_eq!(
                inclusion_proof(&reader, index, size).unwrap(),
                tree.path(index).unwrap()
            );
        }
        assert_eq!(
            reader.node(3, 125),
            Err(TileError::OutOfRange {
                size,
                level: 0,
                index: 1000
            })
        );
        assert!(reader.node(11, u64::MAX).is_err());
    }
}
