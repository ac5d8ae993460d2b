//! All limits of this crate, with their reasons.

use std::time::Duration;

/// The interval at which to poll while waiting for something, such as a node to become ready. It is short compared with
/// a node's start (about 300 ms), and long compared with the cost of a check.
pub const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The time limit for a node to become ready. A cold start takes under a second on two busy cores, so a node that
/// misses it never will.
pub const READY_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a node has to sync and exit after SIGTERM before it is killed.
pub const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// The time limit for one step of a cluster's setup. A step creates keys in an HSM token, which takes SoftHSM well
/// under a second.
pub const STEP_TIMEOUT: Duration = Duration::from_secs(30);

/// The time limit for a loopback request to a node's HTTP port.
pub const HTTP_TIMEOUT: Duration = Duration::from_secs(2);

/// The maximum number of bytes that are read of a node's HTTP response. The metrics are about 20 KiB.
pub const HTTP_BYTES_MAX: u64 = 4 * 1024 * 1024;

/// The number of lines of a failed node's log that an error shows.
pub const LOG_LINES_SHOWN: usize = 12;

/// The number of bytes that are read from the end of a log to find its last lines.
pub const LOG_TAIL_BYTES: u64 = 16 * 1024;

/// The minimum length in bytes of a needle, which is a secret that the leak scan searches for. A shorter one would be
/// found by chance: 8 random bytes occur in 1 GiB with probability 2^-34.
pub const NEEDLE_BYTES_MIN: usize = 8;

/// The number of bytes from the start of a long secret that the leak scan searches for. Every complete copy of the
/// secret contains them, and so does a truncated copy.
pub const NEEDLE_BYTES_SEARCHED: usize = 64;

/// The minimum length in bytes of a secret whose second half the leak scan also searches for separately. Allocators
/// overwrite the first bytes of freed memory.
pub const HALF_SEARCH_BYTES_MIN: usize = 32;

/// The minimum length in bytes of a secret whose parts the leak scan also searches for separately. A leak of such a
/// long secret might consist of only one memory page or packet.
pub const PART_SEARCH_BYTES_MIN: usize = 4 * 1024;

/// The number of evenly spaced samples that the leak scan takes from a long secret. Each is [`NEEDLE_BYTES_SEARCHED`]
/// bytes long.
pub const PARTS_SEARCHED: u8 = 16;

/// The minimum number of distinct bytes that a part of a long secret needs for the leak scan to search for it. Parts
/// with fewer may occur in any file, as padding, separator lines or blanks.
pub const PART_DISTINCT_MIN: usize = 8;

/// The number of bytes that the scan for leaked secrets reads from a file at a time.
pub const CHUNK_BYTES: usize = 1024 * 1024;

/// The maximum number of hits that the leak scan lists for one secret in one location. All hits are counted.
pub const HITS_LISTED_PER_LOCATION: usize = 16;

/// The maximum directory depth that is searched. No cluster is deeper, but a loop of mounts would be.
pub const FOLDER_DEPTH_MAX: usize = 32;

const _: () = assert!(NEEDLE_BYTES_MIN * 2 <= HALF_SEARCH_BYTES_MIN);
// Each encoding of a secret that the leak scan searches for must fit into one chunk. It is at most four times as long
// as the raw bytes.
const _: () = assert!(NEEDLE_BYTES_SEARCHED * 4 < CHUNK_BYTES);
const _: () = assert!(PART_SEARCH_BYTES_MIN >= PARTS_SEARCHED as usize * NEEDLE_BYTES_SEARCHED);
