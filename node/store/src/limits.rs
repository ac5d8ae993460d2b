//! Every bound of this crate, with its reason.

/// Seals under one segment key. AES-GCM with random 96-bit nonces stays below a collision chance of 2^-32 up to here
/// (NIST SP 800-38D, 8.3).
pub const SEALS_PER_SEGMENT: u64 = 1 << 32;

/// Segments that one opening of the store may use. Together 4·10^12 seals: 1.4 years at 100,000 a second.
pub const SEGMENTS_PER_OPENING: u32 = 1024;

/// Derived segment keys kept in memory. Writing needs one; reading old values derives theirs again.
pub const SEGMENT_KEYS_KEPT: usize = 1024;

/// Bytes written under one sync. More would only make the first waiter wait longer.
pub const GROUP_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Free space kept in reserve, so that a full disk is noticed before the database fails on it. It is enough to flush a
/// write-ahead log and the memtables.
pub const RESERVE_BYTES: u64 = 256 * 1024 * 1024;

/// Memtables of all column families together. Small ones cost CPU: each flush leaves a file that is soon merged again.
pub const MEMTABLE_BYTES: usize = 24 * 1024 * 1024;

/// One memtable.
pub const MEMTABLE_BYTES_EACH: usize = 12 * 1024 * 1024;

/// The step by which a memtable grows. An idle node has one such block for each column family.
pub const MEMTABLE_BLOCK_BYTES: usize = 256 * 1024;

/// A column family's flushed files are merged once there are this many.
pub const MERGED_FILES: i32 = 8;

/// Cached blocks of all column families together.
pub const BLOCK_CACHE_BYTES: usize = 8 * 1024 * 1024;

/// Cache of unsealed records for readers: holds all that reads of some thousands of secrets of 1 KiB need.
pub const RECENT_BYTES_MAX: usize = 16 * 1024 * 1024;

/// The largest record in that cache.
pub const RECENT_BYTES_EACH: usize = 64 * 1024;

/// Cache of this node's own records, unsealed: holds the fragments of some sixteen thousand versions.
pub const LATELY_BYTES_MAX: usize = 4 * 1024 * 1024;

/// The largest record in that cache.
pub const LATELY_BYTES_EACH: usize = 1024;

/// The write-ahead log makes memtables flush when it reaches this size; a restart replays at most this much.
pub const WAL_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// Files the database holds open.
pub const OPEN_FILES_MAX: i32 = 256;

/// Cached blocks of a kept state. Few are enough, because it is read from one end to the other.
pub const FROZEN_CACHE_BYTES: usize = 1024 * 1024;

/// Files a kept state holds open.
pub const FROZEN_OPEN_FILES_MAX: i32 = 32;

/// Audit leaves read at once.
pub const LEAVES_MAX: usize = 4096;

/// Bytes of audit leaves read at once.
pub const LEAF_READ_BYTES_MAX: usize = 4 * 1024 * 1024;

/// One audit leaf.
pub const LEAF_BYTES_MAX: usize = 64 * 1024;

const _: () = assert!(MEMTABLE_BYTES_EACH <= MEMTABLE_BYTES);
const _: () = assert!(RESERVE_BYTES > 2 * WAL_BYTES_MAX);
const _: () = assert!(LEAF_BYTES_MAX <= LEAF_READ_BYTES_MAX);
