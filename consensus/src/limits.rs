//! Every limit of this crate, with its reason.

/// Maximum size of a log entry's payload. It fits a padded secret value of 1 MiB (1,056 KiB), its dealing, and the
/// client's key exchange with seven nodes (7 × 1,120 bytes). The rest is room for names and signatures.
pub const PAYLOAD_BYTES_MAX: usize = 1152 * 1024;

/// Maximum size of one record (a key-value pair) of the replicated state. It fits a log entry's payload plus what is
/// added when the entry is applied.
pub const RECORD_BYTES_MAX: usize = 1280 * 1024;

/// Maximum size of the key under which a record of the replicated state is stored. A key is the record's type, its
/// parent's id and its own id; the limit leaves room for composite ids.
pub const RECORD_KEY_BYTES_MAX: usize = 256;

/// Maximum size of a name in the index that looks up records by name. The longest valid secret path is shorter.
pub const NAME_BYTES_MAX: usize = 4 * 1024;

/// The approximate maximum size of a group of log entries that is sent or read at once, so that a slow follower costs
/// little memory. The entry that reaches the limit is the last of its group.
pub const APPEND_BYTES_MAX: usize = 1280 * 1024;

/// Maximum number of entries in one AppendEntries frame. It is also openraft's own limit (`max_payload_entries`).
pub const APPEND_ENTRIES_MAX: usize = 1024;

/// The size of the log entries that may always be on their way to one member, so that small requests are pipelined even on a
/// slow link. The request that reaches the limit is the last.
pub const SEND_WINDOW_BYTES_MIN: usize = 256 * 1024;

/// The same limit for a member that answers promptly. It fits a whole pipeline of the largest frames.
pub const SEND_WINDOW_BYTES_MAX: usize = 16 * FRAME_BYTES_MAX;

/// The bandwidth of the slowest link for which the timeout of a request allows, in bytes per millisecond (2 Mbit/s).
pub const LINK_BYTES_PER_MS_MIN: u64 = 250;

/// The approximate maximum size of the records in one snapshot chunk.
pub const CHUNK_BYTES_MAX: usize = 1536 * 1024;

/// Maximum number of records in one snapshot chunk.
pub const CHUNK_RECORDS_MAX: usize = 4096;

/// Maximum size of the signatures that are sent with a snapshot to prove its metadata. It fits those of seven nodes,
/// with room to spare.
pub const EVIDENCE_BYTES_MAX: usize = 64 * 1024;

/// Maximum size of a frame (a message between Raft members). It fits a full group of log entries or snapshot records,
/// one more that crosses the group's size limit, and headers.
pub const FRAME_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Maximum number of voter configurations in one membership. A joint membership has two.
pub const CONFIGS_MAX: usize = 2;

/// Maximum number of members in one configuration: seven voters, and as many learners while a roster changes.
pub const MEMBERS_MAX: usize = 64;

/// Maximum total size of the newest entries that are kept in memory. Replication and apply nearly always need only
/// these.
pub const TAIL_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Maximum number of entries that are applied and written as one batch. It limits the batch's buffered writes, and how
/// long readers wait for the first entry.
pub const APPLY_ENTRIES_MAX: usize = 256;

/// Maximum total size of the payloads in one applied batch. The entry that reaches it is the batch's last. Applying the
/// batch writes about the same amount of data again.
pub const APPLY_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Maximum size of the record cache that is used to apply entries. It holds the records that a few thousand entries
/// touch.
pub const RECORD_CACHE_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Maximum number of log truncations that are remembered for readers that wait for entries to be applied. A reader that
/// missed more truncations times out.
pub const TRUNCATIONS_MAX: usize = 256;

/// Maximum number of proposals in flight.
pub const PROPOSALS_MAX: usize = 4096;

/// The maximum total size of the proposed log entries that are still waiting for their result.
pub const PROPOSAL_BYTES_MAX: usize = 64 * 1024 * 1024;

/// The number of most recent log entries whose hash chain values are all kept. Of older values, every
/// [`CHAIN_STRIDE`]th is kept.
///
/// The number covers more than two snapshot intervals, plus the entries that stay in the log after a snapshot. So
/// others can still compare their history with that of a member that lags far enough to need a snapshot.
pub const CHAIN_KEPT: u64 = 262_144;

/// The maximum number of log entries between two snapshot marks. A mark is a log entry at which the nodes take a
/// snapshot.
pub const MARK_ENTRIES_MAX: u64 = 100_000;

/// The interval, in log entries, between the hash chain values that are kept permanently.
pub const CHAIN_STRIDE: u64 = 256;

/// The number of entries that stay in the log even though a snapshot covers them, so that a node that was briefly
/// unavailable needs no snapshot.
pub const LOG_KEPT: u64 = 10_000;

/// Maximum total size of the log entries that are kept even though a snapshot covers them. If entries are large, fewer
/// than [`LOG_KEPT`] are kept.
pub const LOG_BYTES_KEPT: u64 = 256 * 1024 * 1024;

/// Maximum payload size of a vital log entry. Vital entries are needed to free a full disk, so they may use the disk
/// space that the store holds in reserve. [`crate::Settings::vital_kinds`] lists the entry kinds that qualify.
pub const VITAL_BYTES_MAX: usize = 4096;

/// How many KiB of vital log entries (small ones that are needed to free space) a member with a full disk accepts in
/// one burst. This is enough to catch up on a few hours of missed entries.
pub const VITAL_KIB_BURST: u32 = 8 * 1024;

/// The interval, in milliseconds, at which a member with a full disk accepts one more KiB of vital log entries (small
/// ones that are needed to free space). It applies once [`VITAL_KIB_BURST`] is used up.
///
/// An honest leader needs half of that rate. Without the limit, a malicious leader could fill the rest of every disk.
pub const VITAL_KIB_EVERY_MS: u64 = 500;

/// The maximum number of terms by which another member may be ahead of this member. An honest member is ahead by the
/// elections that this one missed; the limit allows one a second for half a year. Without it, a malicious member could
/// claim the highest possible term and leave none for an election.
pub const TERMS_AHEAD_MAX: u64 = 1 << 24;

/// Number of records that are hashed or copied before yielding to other tasks.
pub const RECORDS_PER_YIELD: usize = 256;

/// The inverse duty cycle of the task that hashes a snapshot's records: with a value of n, the task works for at most
/// 1/n of the time.
pub const SNAPSHOT_HASH_DUTY_DIVISOR: u32 = 4;

const _: () = assert!(PAYLOAD_BYTES_MAX < APPEND_BYTES_MAX);
const _: () = assert!(RECORD_BYTES_MAX < CHUNK_BYTES_MAX);
const _: () = assert!(APPEND_BYTES_MAX + PAYLOAD_BYTES_MAX + APPEND_ENTRIES_MAX * 64 < FRAME_BYTES_MAX);
const _: () = assert!(CHUNK_BYTES_MAX + RECORD_BYTES_MAX + CHUNK_RECORDS_MAX * 64 < FRAME_BYTES_MAX);
const _: () = assert!(PAYLOAD_BYTES_MAX < APPLY_BYTES_MAX && PAYLOAD_BYTES_MAX < TAIL_BYTES_MAX);
const _: () = assert!(CHAIN_KEPT.is_multiple_of(CHAIN_STRIDE));
const _: () = assert!(2 * MARK_ENTRIES_MAX + LOG_KEPT < CHAIN_KEPT);
