//! All limits of this crate, each with its reason.

/// The maximum number of values that the store encrypts with one key, before it moves to the next key (segment). Up to
/// this number, AES-GCM with random 96-bit nonces stays below a collision probability of 2^-32 (NIST SP 800-38D, 8.3).
pub const SEALS_PER_SEGMENT: u64 = 1 << 32;

/// The number of segments (encryption keys) that are reserved each time the store is opened. Together they can encrypt
/// 4·10^12 values, which lasts 1.4 years at 100,000 a second.
pub const SEGMENTS_PER_OPENING: u32 = 1024;

/// The maximum number of derived encryption keys that are cached in memory. Writing needs only one, and the keys of old
/// values are derived again when they are read.
pub const CACHED_SEGMENT_KEYS_MAX: usize = 1024;

/// The maximum number of bytes in one group commit, which shares one disk sync. A larger group would only make its
/// first caller wait longer.
pub const GROUP_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Free space kept in reserve, so that a full disk is noticed before the database fails on it. It is enough to flush a
/// write-ahead log and the memtables.
pub const RESERVE_BYTES: u64 = 256 * 1024 * 1024;

/// The size of the memtables of all column families together. Small memtables cost CPU, because each flush leaves a
/// file that is soon merged again.
pub const MEMTABLE_BYTES: usize = 24 * 1024 * 1024;

/// The size of one memtable.
pub const MEMTABLE_BYTES_EACH: usize = 12 * 1024 * 1024;

/// The step in bytes by which a memtable (RocksDB's in-memory write buffer) grows. An idle node has one such block for
/// each column family.
pub const MEMTABLE_BLOCK_BYTES: usize = 256 * 1024;

/// The size of a memtable's Bloom filter, as a share of the memtable. It gives ten bits to each record of 125 bytes.
pub const MEMTABLE_FILTER_RATIO: f64 = 0.01;

/// The number of flushed (level 0) files in a column family that triggers a compaction.
pub const COMPACTION_TRIGGER_FILES: i32 = 8;

/// The size of the block cache that all column families share.
pub const BLOCK_CACHE_BYTES: usize = 8 * 1024 * 1024;

/// The size of the cache of decrypted state records. It holds everything that reads of a few thousand secrets of 1 KiB
/// need.
pub const STATE_CACHE_BYTES_MAX: usize = 16 * 1024 * 1024;

/// The maximum size of a record that is kept in the cache of the replicated state. Larger records are not cached.
pub const STATE_CACHE_RECORD_BYTES_MAX: usize = 64 * 1024;

/// The size of the cache of this node's decrypted local records. It holds the fragments of about 16,000 versions.
pub const LOCAL_CACHE_BYTES_MAX: usize = 4 * 1024 * 1024;

/// The size in bytes of the largest record that is cached, among the records that only this node has.
pub const LOCAL_CACHE_RECORD_BYTES_MAX: usize = 1024;

/// The size of the write-ahead log at which memtables are flushed. A restart replays at most this many bytes.
pub const WAL_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// The maximum number of files that the database keeps open.
pub const OPEN_FILES_MAX: i32 = 256;

/// The size of the block cache of a frozen database copy for a snapshot. A small cache is enough, because the copy is
/// read sequentially.
pub const FROZEN_CACHE_BYTES: usize = 1024 * 1024;

/// The maximum number of files that a frozen database copy for a snapshot keeps open.
pub const FROZEN_OPEN_FILES_MAX: i32 = 32;

/// The maximum number of audit log entries (leaves) that one read returns.
pub const LEAVES_MAX: usize = 4096;

/// The maximum total size of the audit log entries (leaves) that one read returns.
pub const LEAF_READ_BYTES_MAX: usize = 4 * 1024 * 1024;

/// The maximum size of one audit leaf.
pub const LEAF_BYTES_MAX: usize = 64 * 1024;

const _: () = assert!(MEMTABLE_BYTES_EACH <= MEMTABLE_BYTES);
const _: () = assert!(RESERVE_BYTES > 2 * WAL_BYTES_MAX);
const _: () = assert!(LEAF_BYTES_MAX <= LEAF_READ_BYTES_MAX);
