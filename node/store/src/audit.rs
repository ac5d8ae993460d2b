//! The node's audit log: sealed leaves under an RFC 9162 tree, whose hashes are stored in tiles (C2SP tlog-tiles).
//!
//! The disk holds the leaves and the full tiles. The right edge of the tree is kept in memory and recomputed when the
//! log is opened, from at most 255 leaves and 255 tiles per level, so an append writes little more than its leaves. Old
//! leaves can be forgotten: their tiles stay, and with them every root and every proof.
//! Appends go through the store's sync queue: a group of them costs one sync, shared with the Raft log. A caller that
//! does not wait for the disk uses [`AuditLog::write`], which bypasses the queue, and syncs now and then.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use symbolon_consensus::{Durability, StoreFault, WriteKind};
use symbolon_crypto::Hash;
use symbolon_crypto::merkle::tile::{TILE_HEIGHT, TILE_WIDTH, Tile, TileError, TileReader};
use symbolon_crypto::merkle::{Frontier, ProofError, consistency_proof, inclusion_proof, leaf_hash, root_at};
use tokio::sync::{oneshot, watch};

use crate::engine::{Op, Space};
use crate::keys;
use crate::limits::{LEAF_BYTES_MAX, LEAF_READ_BYTES_MAX, LEAVES_MAX};
use crate::store::StoreInner;

/// The size of a hash in bytes.
const HASH_BYTES: usize = 32;

/// The level and index of a tile, which is a block of up to 256 hashes of the audit log's Merkle tree.
type TileId = (u8, u64);

/// The reason why a request to the audit log failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AuditFault {
    /// The store failed.
    #[error(transparent)]
    Store(#[from] StoreFault),
    /// An audit log entry (leaf), or a stored block of Merkle tree hashes (tile), is missing from the database.
    #[error("the audit log has a gap at leaf {index}; its history was truncated")]
    Gap {
        /// The index of the missing audit log entry. If a block of hashes (tile) is missing, this is the first entry
        /// that the block covers.
        index: u64,
    },
    /// The saved checkpoint (the log's signed size and root hash) does not match the audit log. Either an old disk was
    /// restored, or entries were changed.
    #[error("the audit log ends at {size}, but its last checkpoint covers {checkpoint} leaves with a different root")]
    CheckpointContradicts {
        /// The number of leaves in the log.
        size: u64,
        /// The number of leaves that the checkpoint covers.
        checkpoint: u64,
    },
    /// The stored audit log entries (leaves) do not match the hashes in the log's Merkle tree.
    #[error("the first {size} audit leaves do not match the root of the stored tree")]
    TreeContradicts {
        /// The number of audit log entries (leaves) that were compared with the Merkle tree.
        size: u64,
    },
    /// The requested leaves were deleted from the database. Their hashes are kept.
    #[error("the audit log no longer stores the leaves before {kept_from}")]
    Forgotten {
        /// The index of the oldest audit log entry that the node has not deleted.
        kept_from: u64,
    },
    /// A Merkle proof or root was requested for more entries than the audit log has durably stored.
    #[error("the audit log holds {size} durable leaves")]
    BeyondEnd {
        /// The number of durable leaves.
        size: u64,
    },
}

/// A group of entries (leaves) that were appended to the audit log, but may not be durable yet.
#[derive(Debug)]
pub struct Appended {
    /// The index in the audit log of the first appended entry.
    pub first: u64,
    /// The number of entries in the audit log, including those that were just appended.
    pub size: u64,
    durable: oneshot::Receiver<Result<(), StoreFault>>,
}

impl Appended {
    /// Waits until the appended audit log entries are durable on disk.
    ///
    /// # Errors
    /// [`StoreFault`]; the log takes no more leaves until it is opened again.
    pub async fn durable(self) -> Result<(), StoreFault> {
        #[cfg(feature = "sabotage")]
        if symbolon_sabotage::Bug::AuditNotAwaited.on() {
            return Ok(());
        }
        self.durable.await.unwrap_or(Err(StoreFault::Stopped))
    }
}

/// A checkpoint as the node saved it: a signed statement of the audit log's size and Merkle root.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SavedCheckpoint {
    /// The number of leaves that the checkpoint covers.
    pub size: u64,
    /// The Merkle root over the first `size` leaves.
    pub root: Hash,
    /// The checkpoint's text with its signatures, in the signed note format.
    pub note: Bytes,
}

/// The audit log. Clones share it.
#[derive(Clone)]
pub struct AuditLog {
    shared: Arc<Shared>,
    write_kind: WriteKind,
}

/// The state that all clones of an [`AuditLog`] share.
struct Shared {
    store: Arc<StoreInner>,
    tree: Mutex<Tree>,
    /// The lock that is held while a batch of audit entries is queued for writing, so that entries reach the disk in
    /// the order of their indices.
    append_order: Mutex<()>,
    /// The number of audit log entries that are durably stored.
    durable: AtomicU64,
    /// The index of the oldest audit log entry (leaf) that has not been deleted. It is a multiple of 256, the number of
    /// hashes in a tile.
    kept_from: AtomicU64,
    /// Publishes the number of durable leaves to [`AuditLog::watch`].
    size_sender: watch::Sender<u64>,
}

/// The in-memory part of the audit log's Merkle tree: its right edge, and the blocks of 256 hashes (tiles) that are not
/// durable yet.
#[derive(Default)]
struct Tree {
    size: u64,
    frontier: Frontier,
    /// The right edge of the Merkle tree: for each level of tiles (blocks of 256 hashes), the hashes in the last tile,
    /// which is not full yet.
    edge: BTreeMap<u8, Vec<Hash>>,
    /// The blocks of 256 tree hashes (tiles) that are full, but not durable yet.
    unwritten: BTreeMap<TileId, Vec<Hash>>,
    /// Whether an append has failed. The log then accepts no more, because later leaves could reach the disk without
    /// the failed ones.
    failed: bool,
}

/// The database writes for one append to the audit log, with the range of new entries and the blocks of hashes (tiles)
/// that they complete.
struct PreparedAppend {
    first: u64,
    size: u64,
    ops: Vec<Op>,
    full_tiles: Vec<TileId>,
}

impl std::fmt::Debug for AuditLog {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("AuditLog")
            .field("size", &self.size())
            .finish_non_exhaustive()
    }
}

impl Tree {
    /// Adds the hash of an audit log entry to the Merkle tree. Returns the ids of the blocks of 256 hashes (tiles) that
    /// it completes.
    fn append(&mut self, leaf: Hash) -> Vec<TileId> {
        let Self {
            size,
            frontier,
            edge,
            unwritten,
            ..
        } = self;
        let mut full_tiles = Vec::new();
        frontier.append(leaf, |level, index, hash| {
            if !level.is_multiple_of(TILE_HEIGHT) {
                return;
            }
            let level = level / TILE_HEIGHT;
            let hashes = edge.entry(level).or_default();
            hashes.push(*hash);
            if index % TILE_WIDTH == TILE_WIDTH - 1 {
                let tile = (level, index / TILE_WIDTH);
                unwritten.insert(tile, std::mem::take(hashes));
                full_tiles.push(tile);
            }
        });
        *size = frontier.size();
        full_tiles
    }
}

impl AuditLog {
    pub(crate) fn open(store: Arc<StoreInner>) -> Result<Self, AuditFault> {
        let last = store
            .engine
            .last(Space::Audit, &keys::leaf(0), &keys::after_prefix(&[1]))?;
        let size = match last {
            Some((key, _)) => keys::index_of(&key).map_or(0, |index| index.saturating_add(1)),
            None => 0,
        };
        let kept_from = match store.get(Space::Audit, keys::FIRST_RETAINED_LEAF)? {
            Some(bytes) => keys::index_of(&bytes).ok_or(StoreFault::Corrupt {
                what: "first audit leaf kept",
                kind: 5,
            })?,
            None => 0,
        };
        let shared = Shared {
            store,
            kept_from: AtomicU64::new(kept_from),
            tree: Mutex::new(Tree {
                size,
                ..Tree::default()
            }),
            append_order: Mutex::new(()),
            durable: AtomicU64::new(size),
            size_sender: watch::Sender::new(size),
        };
        let log = Self {
            shared: Arc::new(shared),
            write_kind: WriteKind::New,
        };
        log.recover(size)?;
        Ok(log)
    }

    /// Rebuilds the in-memory right edge of the Merkle tree for a log of `size` entries. Checks the tree against the
    /// saved checkpoint (a signed size and root hash).
    fn recover(&self, size: u64) -> Result<(), AuditFault> {
        let mut edge = BTreeMap::new();
        let mut level = 0u8;
        loop {
            let hash_count = size.checked_shr(u32::from(level) * u32::from(TILE_HEIGHT)).unwrap_or(0);
            if hash_count == 0 {
                break;
            }
            let first = hash_count - hash_count % TILE_WIDTH;
            let partial = (first..hash_count)
                .map(|index| self.recover_hash(level, index))
                .collect::<Result<Vec<_>, _>>()?;
            edge.insert(level, partial);
            level = level.saturating_add(1);
        }
        self.shared.tree.lock().edge = edge;
        let frontier = Frontier::load(size, &self.reader(size)).map_err(|error| self.tile_error(error))?;
        self.shared.tree.lock().frontier = frontier;
        for saved in [self.checkpoint()?, self.cosigned()?].into_iter().flatten() {
            let contradiction = AuditFault::CheckpointContradicts {
                size,
                checkpoint: saved.size,
            };
            if saved.size > size || self.root(saved.size)? != saved.root {
                return Err(contradiction);
            }
        }
        Ok(())
    }

    /// Recomputes one hash of an incomplete tile. A tile is a block of 256 Merkle tree hashes, and only full tiles are
    /// stored on disk. At level 0, the result is the hash of an audit entry. At higher levels, it is the root of a full
    /// tile one level below.
    fn recover_hash(&self, level: u8, index: u64) -> Result<Hash, AuditFault> {
        let Some(below) = level.checked_sub(1) else {
            let leaf = self.shared.store.get(Space::Audit, &keys::leaf(index))?;
            return Ok(leaf_hash(&leaf.ok_or(AuditFault::Gap { index })?));
        };
        let tile = self.stored_tile(below, index)?;
        let mut root = Frontier::new();
        for hash in tile {
            root.append(hash, |_, _, _| {});
        }
        Ok(root.root())
    }

    fn stored_tile(&self, level: u8, index: u64) -> Result<Vec<Hash>, AuditFault> {
        let bytes = self.shared.store.get(Space::Audit, &keys::tile(level, index))?;
        let leaf = index.saturating_mul(TILE_WIDTH.saturating_pow(u32::from(level).saturating_add(1)));
        let bytes = bytes.ok_or(AuditFault::Gap { index: leaf })?;
        let (hashes, rest) = bytes.as_chunks::<HASH_BYTES>();
        let full = u64::try_from(hashes.len()) == Ok(TILE_WIDTH) && rest.is_empty();
        if full {
            Ok(hashes.to_vec())
        } else {
            Err(StoreFault::Corrupt {
                what: "audit tile",
                kind: 2,
            }
            .into())
        }
    }

    fn hash(&self, tile: &Tile, offset: u16) -> Result<Hash, AuditFault> {
        let offset = usize::from(offset);
        {
            let tree = self.shared.tree.lock();
            if let Some(hashes) = tree.unwritten.get(&(tile.level, tile.index)) {
                return hashes.get(offset).copied().ok_or(AuditFault::Gap { index: tile.index });
            }
            let hash_count = tree
                .size
                .checked_shr(u32::from(tile.level) * u32::from(TILE_HEIGHT))
                .unwrap_or(0);
            if tile.index == hash_count / TILE_WIDTH {
                let hashes = tree.edge.get(&tile.level);
                return hashes
                    .and_then(|hashes| hashes.get(offset))
                    .copied()
                    .ok_or(AuditFault::Gap { index: tile.index });
            }
        }
        let hashes = self.stored_tile(tile.level, tile.index)?;
        hashes.get(offset).copied().ok_or(AuditFault::Gap { index: tile.index })
    }

    fn reader(&self, size: u64) -> TileReader<impl Fn(&Tile, u16) -> Result<Hash, AuditFault>> {
        TileReader::new(size, |tile: &Tile, offset| self.hash(tile, offset))
    }

    fn tile_error(&self, error: TileError<AuditFault>) -> AuditFault {
        match error {
            TileError::Read(fault) => fault,
            TileError::OutOfRange { .. } => AuditFault::BeyondEnd { size: self.size() },
        }
    }

    /// Returns a clone whose appends may use as much of the disk's reserve as `write_kind` allows.
    #[must_use]
    pub fn with_write_kind(&self, write_kind: WriteKind) -> Self {
        Self {
            write_kind,
            ..self.clone()
        }
    }

    /// Appends entries (leaves) to the audit log, in order and as one group. They count as part of the log only after
    /// [`Appended::durable`] has succeeded.
    ///
    /// # Errors
    /// [`StoreFault::DiskFull`] if there is no room; the log stays usable. [`StoreFault::TooLarge`] for a leaf beyond
    /// [`LEAF_BYTES_MAX`]. [`StoreFault::Stopped`] after a failed append.
    pub fn append(&self, leaves: &[Vec<u8>]) -> Result<Appended, StoreFault> {
        self.enqueue(leaves, Durability::Synced)
    }

    /// Appends entries (leaves) to the audit log when no request is waiting for them. Unlike [`AuditLog::append`], this
    /// may delay them by a few milliseconds, to share the disk sync of another write.
    ///
    /// # Errors
    /// As [`AuditLog::append`].
    pub fn append_soon(&self, leaves: &[Vec<u8>]) -> Result<Appended, StoreFault> {
        self.enqueue(leaves, Durability::SyncedSoon)
    }

    fn enqueue(&self, leaves: &[Vec<u8>], durability: Durability) -> Result<Appended, StoreFault> {
        self.check_appendable(leaves)?;
        let _in_order = self.shared.append_order.lock();
        let PreparedAppend {
            first,
            size,
            ops,
            full_tiles: full,
        } = self.extend_tree(leaves)?;
        let (sender, durable) = oneshot::channel();
        self.submit_append(ops, durability, size, full, sender);
        Ok(Appended { first, size, durable })
    }

    /// Writes leaves, in order, without syncing, and returns the index of the first. They survive the exit of this
    /// process. [`AuditLog::sync`] makes them part of the log, so that they survive a power failure too. Use either
    /// this method or [`AuditLog::append`] for a log, not both, because this one bypasses the queue of the other.
    ///
    /// # Errors
    /// As [`AuditLog::append`].
    pub fn write(&self, leaves: &[Vec<u8>]) -> Result<u64, StoreFault> {
        self.check_appendable(leaves)?;
        let _in_order = self.shared.append_order.lock();
        let PreparedAppend {
            first,
            ops,
            full_tiles: full,
            ..
        } = self.extend_tree(leaves)?;
        let written = self.shared.store.engine.write(ops);
        let mut tree = self.shared.tree.lock();
        tree.failed |= written.is_err();
        written?;
        for tile in &full {
            tree.unwritten.remove(tile);
        }
        Ok(first)
    }

    /// Makes the leaves that [`AuditLog::write`] has written durable.
    ///
    /// # Errors
    /// [`StoreFault`]; the log takes no more leaves until it is opened again.
    pub async fn sync(&self) -> Result<(), StoreFault> {
        let (sender, durable) = oneshot::channel();
        {
            // Wait for a write under way, so that its leaves are not counted too early.
            let _in_order = self.shared.append_order.lock();
            let size = {
                let tree = self.shared.tree.lock();
                // After a failed write, the tree has leaves that are not on the disk.
                if tree.failed {
                    return Err(StoreFault::Stopped);
                }
                tree.size
            };
            self.submit_append(Vec::new(), Durability::Synced, size, Vec::new(), sender);
        }
        durable.await.unwrap_or(Err(StoreFault::Stopped))
    }

    fn check_appendable(&self, leaves: &[Vec<u8>]) -> Result<(), StoreFault> {
        self.shared.store.check_free_space(self.write_kind)?;
        match leaves.iter().find(|leaf| leaf.len() > LEAF_BYTES_MAX) {
            Some(large) => Err(StoreFault::TooLarge {
                what: "audit leaf",
                bytes: large.len(),
                bytes_max: LEAF_BYTES_MAX,
            }),
            None => Ok(()),
        }
    }

    /// Adds the leaves to the tree in memory, and returns the writes that store them.
    fn extend_tree(&self, leaves: &[Vec<u8>]) -> Result<PreparedAppend, StoreFault> {
        let mut tree = self.shared.tree.lock();
        if tree.failed {
            return Err(StoreFault::Stopped);
        }
        let first = tree.size;
        let prepared = self.prepare(&mut tree, leaves);
        tree.failed = prepared.is_err();
        let (ops, full) = prepared?;
        let size = tree.size;
        Ok(PreparedAppend {
            first,
            size,
            ops,
            full_tiles: full,
        })
    }

    /// Queues the writes that make the log `size` leaves long, and reports to `durable` once they are durable.
    fn submit_append(
        &self,
        ops: Vec<Op>,
        durability: Durability,
        size: u64,
        full_tiles: Vec<TileId>,
        durable: oneshot::Sender<Result<(), StoreFault>>,
    ) {
        let shared = Arc::clone(&self.shared);
        let done = Box::new(move |result: Result<(), StoreFault>| {
            let result = shared.finish_append(size, &full_tiles, result);
            // Release the store before reporting: the caller may close it next, and open it again.
            drop(shared);
            // The caller may have stopped waiting, but the leaves count anyway.
            let _ = durable.send(result);
        });
        self.shared.store.engine.submit(ops, durability, done);
    }

    fn prepare(&self, tree: &mut Tree, leaves: &[Vec<u8>]) -> Result<(Vec<Op>, Vec<TileId>), StoreFault> {
        let store = &self.shared.store;
        let mut ops = Vec::with_capacity(leaves.len().saturating_add(1));
        let mut filled = Vec::new();
        for leaf in leaves {
            ops.push(store.encrypted_put(Space::Audit, keys::leaf(tree.size), leaf)?);
            for (level, index) in tree.append(leaf_hash(leaf)) {
                let hashes = tree
                    .unwritten
                    .get(&(level, index))
                    .map(|hashes| hashes.concat())
                    .unwrap_or_default();
                ops.push(store.encrypted_put(Space::Audit, keys::tile(level, index), &hashes)?);
                filled.push((level, index));
            }
        }
        Ok((ops, filled))
    }

    /// Returns the number of audit log entries that are synced to disk.
    #[must_use]
    pub fn size(&self) -> u64 {
        self.shared.durable.load(Ordering::Acquire)
    }

    /// Returns a channel receiver that reports how many entries of the audit log are durable.
    #[must_use]
    pub fn watch(&self) -> watch::Receiver<u64> {
        self.shared.size_sender.subscribe()
    }

    fn require_durable(&self, size: u64) -> Result<(), AuditFault> {
        let durable = self.size();
        if size > durable {
            Err(AuditFault::BeyondEnd { size: durable })
        } else {
            Ok(())
        }
    }

    /// Returns the Merkle root hash of the first `size` entries (leaves) of the audit log.
    ///
    /// # Errors
    /// [`AuditFault::BeyondEnd`] if there are fewer durable ones.
    pub fn root(&self, size: u64) -> Result<Hash, AuditFault> {
        self.require_durable(size)?;
        root_at(&self.reader(size), size).map_err(|error| self.tile_error(error))
    }

    /// Returns the inclusion proof of leaf `index` in the tree over the first `size` leaves (RFC 9162, 2.1.3).
    ///
    /// # Errors
    /// As [`AuditLog::root`].
    pub fn inclusion_proof(&self, index: u64, size: u64) -> Result<Vec<Hash>, AuditFault> {
        self.require_durable(size)?;
        inclusion_proof(&self.reader(size), index, size).map_err(|error| self.proof_error(error))
    }

    /// Returns the consistency proof between the trees over the first `old` and the first `new` leaves (RFC 9162,
    /// 2.1.4).
    ///
    /// # Errors
    /// As [`AuditLog::root`].
    pub fn consistency_proof(&self, old: u64, new: u64) -> Result<Vec<Hash>, AuditFault> {
        self.require_durable(new)?;
        consistency_proof(&self.reader(new), old, new).map_err(|error| self.proof_error(error))
    }

    fn proof_error(&self, error: ProofError<TileError<AuditFault>>) -> AuditFault {
        match error {
            ProofError::Read(error) => self.tile_error(error),
            _ => AuditFault::BeyondEnd { size: self.size() },
        }
    }

    /// Returns the concatenated hashes of a tile, which is a block of up to 256 hashes of the Merkle tree (C2SP
    /// tlog-tiles).
    ///
    /// # Errors
    /// As [`AuditLog::root`], if the durable log does not have all of them.
    pub fn tile(&self, tile: &Tile) -> Result<Vec<u8>, AuditFault> {
        let hash_count = self
            .size()
            .checked_shr(u32::from(tile.level) * u32::from(TILE_HEIGHT))
            .unwrap_or(0);
        let end = tile
            .index
            .checked_mul(TILE_WIDTH)
            .and_then(|start| start.checked_add(u64::from(tile.width)));
        if end.is_none_or(|end| end > hash_count) || u64::from(tile.width) > TILE_WIDTH {
            return Err(AuditFault::BeyondEnd { size: self.size() });
        }
        let hashes = (0..tile.width).map(|offset| self.hash(tile, offset));
        Ok(hashes.collect::<Result<Vec<_>, _>>()?.concat())
    }

    /// Returns durable leaves starting at `first`: at most `limit` of them and about [`LEAF_READ_BYTES_MAX`] bytes, but
    /// at least one if there is one.
    ///
    /// # Errors
    /// [`AuditFault::Gap`] if one is missing; [`AuditFault::Forgotten`] before [`AuditLog::kept_from`].
    pub fn leaves(&self, first: u64, limit: usize) -> Result<Vec<Vec<u8>>, AuditFault> {
        let kept_from = self.kept_from();
        if first < kept_from {
            return Err(AuditFault::Forgotten { kept_from });
        }
        let until = keys::leaf(self.size());
        let store = &self.shared.store;
        let limit = limit.min(LEAVES_MAX);
        let pairs = store
            .engine
            .scan(Space::Audit, &keys::leaf(first), &until, limit, LEAF_READ_BYTES_MAX)?;
        let mut leaves = Vec::with_capacity(pairs.len());
        // `pairs` comes first in the zip: after the greatest index, the range has no next item.
        for ((key, sealed), index) in pairs.into_iter().zip(first..) {
            if keys::index_of(&key) != Some(index) {
                let kept_from = self.kept_from();
                return Err(if index < kept_from {
                    AuditFault::Forgotten { kept_from }
                } else {
                    AuditFault::Gap { index }
                });
            }
            leaves.push(store.barrier.open(Space::Audit, &key, &sealed)?);
        }
        Ok(leaves)
    }

    /// Returns at most `limit` hashes of durable entries (leaves), starting at index `first`. It reads only complete
    /// blocks of 256 hashes (tiles), so the newest entries may be left out. Hashes of deleted entries are included.
    ///
    /// # Errors
    /// [`AuditFault::Gap`] if a tile is missing.
    pub fn hashes(&self, first: u64, limit: usize) -> Result<Vec<Hash>, AuditFault> {
        let limit = limit.min(LEAVES_MAX);
        let mut hashes = Vec::new();
        let mut skipped = usize::try_from(first % TILE_WIDTH).unwrap_or(usize::MAX);
        for index in first / TILE_WIDTH..self.size() / TILE_WIDTH {
            hashes.extend(
                self.stored_tile(0, index)?
                    .into_iter()
                    .skip(std::mem::take(&mut skipped)),
            );
            if hashes.len() >= limit {
                break;
            }
        }
        hashes.truncate(limit);
        Ok(hashes)
    }

    /// Returns the index of the oldest audit log entry (leaf) that has not been deleted.
    #[must_use]
    pub fn kept_from(&self) -> u64 {
        self.shared.kept_from.load(Ordering::Acquire)
    }

    /// Deletes the entries (leaves) before index `until`, but keeps their hashes. It deletes only whole blocks of 256,
    /// and never the newest entry. Once the deletion is durable, returns the index of the oldest remaining entry.
    ///
    /// The deleted entries exist nowhere else, so archive them first.
    ///
    /// # Errors
    /// [`AuditFault::Store`].
    pub async fn forget(&self, until: u64) -> Result<u64, AuditFault> {
        let until = until.min(self.size().saturating_sub(1));
        let until = until - until % TILE_WIDTH;
        let kept_from = self.kept_from();
        if until <= kept_from {
            return Ok(kept_from);
        }
        let ops = vec![
            self.shared
                .store
                .encrypted_put(Space::Audit, keys::FIRST_RETAINED_LEAF.to_vec(), &until.to_be_bytes())?,
            Op::DeleteRange {
                space: Space::Audit,
                from: keys::leaf(kept_from),
                until: keys::leaf(until),
            },
        ];
        // Raise this before the leaves are deleted, so that no reader reports a gap meanwhile.
        self.shared.kept_from.fetch_max(until, Ordering::AcqRel);
        self.submit(ops).await?;
        Ok(until)
    }

    /// Checks that the audit log on disk is unchanged, and returns its Merkle root. It recomputes the tree from every
    /// stored entry (leaf), and from the stored hashes of deleted entries.
    ///
    /// # Errors
    /// [`AuditFault`] with the first place that is wrong.
    pub fn verify(&self) -> Result<Hash, AuditFault> {
        let size = self.size();
        let kept_from = self.kept_from();
        let forgotten = Frontier::load(kept_from, &self.reader(size));
        let mut frontier = forgotten.map_err(|error| self.tile_error(error))?;
        while frontier.size() < size {
            let first = frontier.size();
            let limit = usize::try_from(size - first).unwrap_or(usize::MAX);
            let leaves = self.leaves(first, limit)?;
            if leaves.is_empty() {
                return Err(AuditFault::Gap { index: first });
            }
            for leaf in leaves {
                frontier.append(leaf_hash(&leaf), |_, _, _| {});
            }
        }
        let root = self.root(size)?;
        if frontier.root() == root {
            Ok(root)
        } else {
            Err(AuditFault::TreeContradicts { size })
        }
    }

    /// Saves a checkpoint (the audit log's signed size and root hash) as the latest one. Resolves when it is durable.
    ///
    /// # Errors
    /// [`AuditFault::BeyondEnd`] if it covers leaves that are not durable.
    pub async fn save_checkpoint(&self, saved: &SavedCheckpoint) -> Result<(), AuditFault> {
        self.save(keys::CHECKPOINT, saved).await
    }

    /// Saves the newest checkpoint (the audit log's signed size and root hash) that enough other nodes have cosigned.
    /// It is stored separately from the latest checkpoint. Resolves when it is durable.
    ///
    /// # Errors
    /// [`AuditFault::BeyondEnd`] if it covers leaves that are not durable.
    pub async fn save_cosigned(&self, saved: &SavedCheckpoint) -> Result<(), AuditFault> {
        self.save(keys::COSIGNED_CHECKPOINT, saved).await
    }

    async fn save(&self, key: &[u8], saved: &SavedCheckpoint) -> Result<(), AuditFault> {
        self.require_durable(saved.size)?;
        let mut bytes = saved.size.to_be_bytes().to_vec();
        bytes.extend_from_slice(&saved.root);
        bytes.extend_from_slice(&saved.note);
        let op = self.shared.store.encrypted_put(Space::Audit, key.to_vec(), &bytes)?;
        self.submit(vec![op]).await
    }

    async fn submit(&self, ops: Vec<Op>) -> Result<(), AuditFault> {
        let (sender, receiver) = oneshot::channel();
        let done = Box::new(move |result| {
            // The caller may have given up waiting.
            let _ = sender.send(result);
        });
        self.shared.store.engine.submit(ops, Durability::Synced, done);
        Ok(receiver.await.unwrap_or(Err(StoreFault::Stopped))?)
    }

    /// Returns the most recently saved checkpoint, which is a signed statement of the audit log's size and root hash.
    ///
    /// # Errors
    /// [`AuditFault::Store`].
    pub fn checkpoint(&self) -> Result<Option<SavedCheckpoint>, AuditFault> {
        self.load_checkpoint(keys::CHECKPOINT)
    }

    /// Returns the most recently saved checkpoint (the audit log's signed size and root hash) that enough other nodes
    /// have cosigned.
    ///
    /// # Errors
    /// [`AuditFault::Store`].
    pub fn cosigned(&self) -> Result<Option<SavedCheckpoint>, AuditFault> {
        self.load_checkpoint(keys::COSIGNED_CHECKPOINT)
    }

    fn load_checkpoint(&self, key: &[u8]) -> Result<Option<SavedCheckpoint>, AuditFault> {
        let Some(bytes) = self.shared.store.get(Space::Audit, key)? else {
            return Ok(None);
        };
        let parse = || {
            let (size, rest) = bytes.split_first_chunk::<8>()?;
            let (root, note) = rest.split_first_chunk::<HASH_BYTES>()?;
            Some(SavedCheckpoint {
                size: u64::from_be_bytes(*size),
                root: *root,
                note: Bytes::copy_from_slice(note),
            })
        };
        let saved = parse().ok_or(StoreFault::Corrupt {
            what: "audit checkpoint",
            kind: 3,
        })?;
        Ok(Some(saved))
    }

    /// Returns the number of bytes that the audit log occupies on disk.
    ///
    /// # Errors
    /// [`StoreFault`].
    pub fn disk_bytes(&self) -> Result<u64, StoreFault> {
        self.shared.store.engine.space_bytes(Space::Audit)
    }
}

impl Shared {
    /// Records the result of writing a batch of audit entries. Success raises the number of durable entries to `size`.
    /// An error marks the audit log as failed.
    fn finish_append(
        &self,
        size: u64,
        full_tiles: &[TileId],
        result: Result<(), StoreFault>,
    ) -> Result<(), StoreFault> {
        let mut tree = self.tree.lock();
        match result {
            Ok(()) => {
                for tile in full_tiles {
                    tree.unwritten.remove(tile);
                }
                self.durable.fetch_max(size, Ordering::AcqRel);
                drop(tree);
                self.size_sender.send_if_modified(|published_size| {
                    let has_grown = size > *published_size;
                    *published_size = size.max(*published_size);
                    has_grown
                });
                Ok(())
            }
            Err(fault) => {
                tree.failed = true;
                Err(fault)
            }
        }
    }
}
