//! All limits of this crate, with their reasons.

use std::time::Duration;

/// Poll interval for conditions: short compared with a node's start (some 300 ms), long compared with the cost of a
/// check.
pub const POLL: Duration = Duration::from_millis(20);

/// The time limit for a node to become ready. A cold start takes under a second on two busy cores, so a node that
/// misses it never will.
pub const READY_WITHIN: Duration = Duration::from_secs(30);

/// How long a node has to sync and exit after SIGTERM before it is killed.
pub const STOP_WITHIN: Duration = Duration::from_secs(10);

/// Limit for one step of the ceremony. It makes keys in a token, which takes SoftHSM well under a second.
pub const STEP_WITHIN: Duration = Duration::from_secs(30);

/// Limit for a loopback request to a node's HTTP port.
pub const HTTP_WITHIN: Duration = Duration::from_secs(2);

/// The maximum number of bytes that are read of a node's HTTP response. The metrics are about 20 KiB.
pub const HTTP_BYTES_MAX: u64 = 4 * 1024 * 1024;

/// The number of lines of a failed node's log that an error shows.
pub const LOG_LINES_SHOWN: usize = 12;

/// The number of bytes that are read from the end of a log to find its last lines.
pub const LOG_TAIL_BYTES: u64 = 16 * 1024;

/// The minimum length of a needle in bytes, because a shorter one would be found by chance. 8 random bytes occur in 1
/// GiB with probability 2^-34.
pub const NEEDLE_BYTES_MIN: usize = 8;

/// Only this many bytes of a longer needle are searched for, from its beginning: every whole occurrence holds them, and
/// so do truncated ones.
pub const NEEDLE_BYTES_SEARCHED: usize = 64;

/// The needle length in bytes from which its second half is also searched for separately, because allocators overwrite
/// the first bytes of freed memory.
pub const HALF_SEARCHED_FROM: usize = 32;

/// The needle length in bytes from which its parts are also searched for separately, because only a page or a packet of
/// it may leak.
pub const PARTS_SEARCHED_FROM: usize = 4 * 1024;

/// The number of evenly spread parts of a long needle. Each is [`NEEDLE_BYTES_SEARCHED`] long.
pub const PARTS_SEARCHED: u8 = 16;

/// The minimum number of distinct bytes in a part that is searched for. Parts with fewer may be in any file, as
/// padding, rules or blanks.
pub const PART_DISTINCT_MIN: usize = 8;

/// The number of bytes that are read from a file at a time.
pub const CHUNK_BYTES: usize = 1024 * 1024;

/// The maximum number of hits that are listed for one needle in one location. All hits are counted.
pub const HITS_LISTED_PER_PLACE: usize = 16;

/// The maximum directory depth that is searched. No cluster is deeper, but a loop of mounts would be.
pub const FOLDER_DEPTH_MAX: usize = 32;

const _: () = assert!(NEEDLE_BYTES_MIN * 2 <= HALF_SEARCHED_FROM);
// A form is at most four times as long as its needle and must fit into one chunk.
const _: () = assert!(NEEDLE_BYTES_SEARCHED * 4 < CHUNK_BYTES);
const _: () = assert!(PARTS_SEARCHED_FROM >= PARTS_SEARCHED as usize * NEEDLE_BYTES_SEARCHED);
