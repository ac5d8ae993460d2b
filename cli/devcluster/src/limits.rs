//! All limits of this crate, with their reasons.

use std::time::Duration;

/// Poll interval for conditions: short compared with a node's start (some 300 ms), long compared with the cost of a
/// check.
pub const POLL: Duration = Duration::from_millis(20);

/// A node that is not ready within this time will never be: a cold start takes under a second on two busy cores.
pub const READY_WITHIN: Duration = Duration::from_secs(30);

/// How long a node has to sync and end after SIGTERM; then it is killed.
pub const STOP_WITHIN: Duration = Duration::from_secs(10);

/// Limit for one step of the ceremony. It makes keys in a token, which takes SoftHSM well under a second.
pub const STEP_WITHIN: Duration = Duration::from_secs(30);

/// Limit for a loopback request to a node's HTTP port.
pub const HTTP_WITHIN: Duration = Duration::from_secs(2);

/// Longest answer of a node's HTTP port that is read, bytes; metrics are some 20 KiB.
pub const HTTP_BYTES_MAX: u64 = 4 * 1024 * 1024;

/// Lines of a dead node's log that an error shows.
pub const LOG_LINES_SHOWN: usize = 12;

/// Bytes at the end of a log that are read to find them.
pub const LOG_TAIL_BYTES: u64 = 16 * 1024;

/// Shortest needle, bytes: a shorter one would be found by chance. 8 random bytes occur in 1 GiB with probability
/// 2^-34.
pub const NEEDLE_BYTES_MIN: usize = 8;

/// Only this many bytes of a longer needle are searched for, from its beginning: every whole occurrence holds them, and
/// so do truncated ones.
pub const NEEDLE_BYTES_SEARCHED: usize = 64;

/// From this length on, bytes, the second half is also searched for by itself: allocators overwrite the first bytes of
/// freed memory.
pub const HALF_SEARCHED_FROM: usize = 32;

/// From this length on, bytes, parts of a needle are also searched for by themselves: only a page or a packet of it may
/// leak.
pub const PARTS_SEARCHED_FROM: usize = 4 * 1024;

/// Number of these parts, evenly spread; each is [`NEEDLE_BYTES_SEARCHED`] long.
pub const PARTS_SEARCHED: u8 = 16;

/// Parts with fewer distinct bytes are not searched for: they may be in any file, as padding, rules or blanks.
pub const PART_DISTINCT_MIN: usize = 8;

/// Bytes that are read from a file at once.
pub const CHUNK_BYTES: usize = 1024 * 1024;

/// Hits of one needle listed for one place; all are counted.
pub const HITS_LISTED_PER_PLACE: usize = 16;

/// Deepest nesting of folders that is searched: no cluster has more, but a loop of mounts would.
pub const FOLDER_DEPTH_MAX: usize = 32;

const _: () = assert!(NEEDLE_BYTES_MIN * 2 <= HALF_SEARCHED_FROM);
// A form is at most four times as long as its needle and must fit into one chunk.
const _: () = assert!(NEEDLE_BYTES_SEARCHED * 4 < CHUNK_BYTES);
const _: () = assert!(PARTS_SEARCHED_FROM >= PARTS_SEARCHED as usize * NEEDLE_BYTES_SEARCHED);
