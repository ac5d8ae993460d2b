//! All limits of this crate, each with its reason.

/// The maximum number of seals under one segment key. Up to this number, AES-GCM with random 96-bit nonces stays below
/// a collision probability of 2^-32 (NIST SP 800-38D, 8.3).
pub const SEALS_PER_SEGMENT: u64 = 1 << 32;

/// Segments that one opening of the store may use. Together 4·10^12 seals: 1.4 years at 100,000 a second.
pub const SEGMENTS_PER_OPENING: u32 = 1024;

/// Derived segment keys kept in memory. Writing needs one; reading old values derives theirs again.
pub const SEGMENT_KEYS_KEPT: usize = 1024;

/// The maximum number of bytes written under one sync. More would only make the first waiter wait longer.
pub const GROUP_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Free space kept in reserve, so that a full disk is noticed before the database fails on it. It is enough to flush a
/// write-ahead log and the memtables.
pub const RESERVE_BYTES: u64 = 256 * 1024 * 1024;

/// The size of the memtables of all column families together. Small memtables cost CPU, because each flush leaves a
/// file that is soon merged again.
pub const MEMTABLE_BYTES: usize = 24 * 1024 * 1024;

/// The size of one memtable.
pub const MEMTABLE_BYTES_EACH: usize = 12 * 1024 * 1024;

/// The step by which a memtable grows. An idle node has one such block for each column family.
pub const MEMTABLE_BLOCK_BYTES: usize = 256 * 1024;

/// A column family's flushed files are merged once there are this many.
pub const MERGED_FILES: i32 = 8;

/// The size of the block cache that all column families share.
pub const BLOCK_CACHE_BYTES: usize = 8 * 1024 * 1024;

/// The size of the cache of decrypted state records. It holds everything that reads of a few thousand secrets of 1 KiB
/// need.
pub const RECENT_BYTES_MAX: usize = 16 * 1024 * 1024;

/// The size of the largest record in the cache of state records.
pub const STATE_CACHE_RECORD_BYTES_MAX: usize = 64 * 1024;

/// The size of the cache of this node's decrypted local records. It holds the fragments of about 16,000 versions.
pub const LOCAL_CACHE_BYTES_MAX: usize = 4 * 1024 * 1024;

/// The size of the largest record in the cache of local records.
pub const LOCAL_CACHE_RECORD_BYTES_MAX: usize = 1024;

/// The write-ahead log makes memtables flush when it reaches this size; a restart replays at most this much.
pub const WAL_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// The maximum number of files that the database keeps open.
pub const OPEN_FILES_MAX: i32 = 256;

/// The size of the block cache of a kept state. A small cache is enough, because a kept state is read sequentially.
pub const FROZEN_CACHE_BYTES: usize = 1024 * 1024;

/// The maximum number of files that a kept state keeps open.
pub const FROZEN_OPEN_FILES_MAX: i32 = 32;

/// The maximum number of audit leaves in one read.
pub const LEAVES_MAX: usize = 4096;

/// The maximum size of the audit leaves in one read.
pub const LEAF_READ_BYTES_MAX: usize = 4 * 1024 * 1024;

/// The maximum size of one audit leaf.
pub const LEAF_BYTES_MAX: usize = 64 * 1024;

const _: () = assert!(MEMTABLE_BYTES_EACH <= MEMTABLE_BYTES);
const _: () = assert!(RESERVE_BYTES > 2 * WAL_BYTES_MAX);
const _: () = assert!(LEAF_BYTES_MAX <= LEAF_READ_BYTES_MAX);
