//! Every limit on outside input, each with its reason. `const` assertions tie limits that depend on each other.

use symbolon_crypto::limits::{CIPHERTEXT_BYTES_MAX, HEADER_BYTES_MAX};

/// Largest command, signatures included: a one-shot write to seven nodes with the longest ciphertext and seven X-Wing
/// ciphertexts. Consensus takes payloads of this size (asserted in `node`).
pub const COMMAND_BYTES_MAX: usize = 1152 * 1024;
/// Largest command at feature level 1, whose builds refuse a larger one: a policy set, or a value of 64 KiB.
pub const COMMAND_BYTES_MAX_LEVEL_1: usize = 352 * 1024;
/// Largest request frame from a client: a command and its signatures.
pub const REQUEST_BYTES_MAX: usize = COMMAND_BYTES_MAX + 4 * 1024;
/// Largest request frame from an unregistered key: the node only answers that the key is unknown, which takes no room.
pub const STRANGER_REQUEST_BYTES_MAX: usize = 64 * 1024;
/// Largest response frame to a client: a read reply with the longest ciphertext, a page of a listing or audit log.
pub const RESPONSE_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Largest frame between nodes: an append of several commands, or one chunk of a snapshot.
pub const PEER_FRAME_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Largest answer between nodes: a vote, a place in the log, an error, a checkpoint. A node may wait for thousands of
/// them at once; without this limit, a node that never ends its answers could fill the others' memory.
pub const PEER_ANSWER_BYTES_MAX: usize = 64 * 1024;
/// Largest first message of a node (roster chain and boot statement).
pub const HELLO_BYTES_MAX: usize = 256 * 1024;
/// Largest roster body.
pub const ROSTER_BYTES_MAX: usize = 64 * 1024;
/// Signatures on one command: more operators than any roster needs.
pub const SIGNATURES_MAX: usize = 32;
/// Rosters of one cluster: one for each replacement or move of nodes.
pub const ROSTERS_MAX: usize = 10_000;
/// Operators in one roster.
pub const OPERATORS_MAX: usize = 32;
/// Holders of unseal keys: each deals to each, and a node keeps all dealings.
pub const UNSEAL_HOLDERS_MAX: usize = 16;
/// Largest message between an operator and a node to be unsealed: two sets of keys for the largest number of holders.
pub const UNSEAL_BYTES_MAX: usize = 256 * 1024;
/// Keys that one principal may have registered at once.
pub const KEYS_PER_PRINCIPAL_MAX: usize = 4;
/// Groups that one principal may be in.
pub const GROUPS_MAX: usize = 32;
/// Longest path of a secret, bytes.
pub const PATH_BYTES_MAX: usize = 512;
/// Longest segment of a path, bytes.
pub const SEGMENT_BYTES_MAX: usize = 64;
/// Deepest path, segments.
pub const PATH_SEGMENTS_MAX: usize = 16;
/// Free text (owner, purpose), bytes.
pub const TEXT_BYTES_MAX: usize = 256;
/// Text of all policies together, bytes.
pub const POLICY_BYTES_MAX: usize = 256 * 1024;
/// Policy source files in one set.
pub const POLICY_SOURCES_MAX: usize = 256;
/// Versions that one delete may name.
pub const DELETE_VERSIONS_MAX: usize = 1024;
/// Versions kept of one secret; writing one more removes the oldest.
pub const VERSIONS_MAX: u64 = 1024;
/// Entries of a secret's metadata.
pub const METADATA_ENTRIES_MAX: usize = 64;
/// A key of metadata, bytes.
pub const METADATA_KEY_BYTES_MAX: usize = 128;
/// A text of metadata, bytes: room for a name, an address or a note, but not for what should be a secret itself.
pub const METADATA_TEXT_BYTES_MAX: usize = 512;
/// Entries of one page of a listing.
pub const LIST_MAX: u32 = 1000;
/// Audit leaves of one page.
pub const AUDIT_PAGE_MAX: u32 = 1000;
/// Changes in one answer to a watch, before policy leaves any out.
pub const WATCH_PAGE_MAX: usize = 256;
/// Bytes of changes in one such answer.
pub const WATCH_PAGE_BYTES_MAX: usize = 512 * 1024;
/// How long a client may wait for such an answer, milliseconds: shorter than the idle timeout of connections.
pub const WATCH_WAIT_MS_MAX: u32 = 25_000;
/// Fields of one request or answer, including nested messages: far more than any has, and few enough to hold in memory.
pub const FIELDS_MAX: usize = 32_768;
/// Fields of one answer to a client: the longest lists 10,000 principals.
pub const RESPONSE_FIELDS_MAX: usize = 262_144;
/// Commands whose outcomes one request may ask for.
pub const OUTCOMES_MAX: usize = 64;
/// Fragments that one `FragmentOk` may confirm.
pub const FRAGMENT_OK_MAX: usize = 4096;
/// Dealings that one sealing session may carry (docs/specs/sealing.md).
pub const SESSION_DEALINGS_MAX: u64 = 4096;
/// How long a sealing session may be used, milliseconds of log time.
pub const SESSION_MS_MAX: u64 = 60 * 60 * 1000;
/// A command's expiry may be at most this far ahead of log time, milliseconds.
pub const EXPIRY_AHEAD_MS_MAX: u64 = 10 * 60 * 1000;
/// The same for kinds that need several signatures.
pub const EXPIRY_AHEAD_SEVERAL_MS_MAX: u64 = 7 * 24 * 60 * 60 * 1000;
/// Live idempotency records of one principal; above this, only that principal is refused. With expiries of 10 minutes
/// it allows 3,333 writes a second; heavier writers register several principals or shorten expiries.
pub const IDEMPOTENCY_PER_PRINCIPAL_MAX: u64 = 2_000_000;

/// The rest of a write to seven nodes: sealed fragments, commitments, coefficients, a sealing session, names, ids.
const WRITE_BYTES_BESIDE: usize = 7 * (1120 + 80 + 64) + HEADER_BYTES_MAX + 8 * 1024;

const _: () = assert!(CIPHERTEXT_BYTES_MAX + WRITE_BYTES_BESIDE < COMMAND_BYTES_MAX);
const _: () = assert!(CIPHERTEXT_BYTES_MAX + WRITE_BYTES_BESIDE < RESPONSE_BYTES_MAX);
const _: () = assert!(POLICY_BYTES_MAX + 64 * 1024 < COMMAND_BYTES_MAX_LEVEL_1);
const _: () = assert!(COMMAND_BYTES_MAX_LEVEL_1 < COMMAND_BYTES_MAX);
const _: () = assert!(
    METADATA_ENTRIES_MAX * (2 * METADATA_KEY_BYTES_MAX + METADATA_TEXT_BYTES_MAX + 16) + 8 * 1024
        < COMMAND_BYTES_MAX_LEVEL_1
);
const _: () = assert!(STRANGER_REQUEST_BYTES_MAX < REQUEST_BYTES_MAX);
const _: () = assert!(REQUEST_BYTES_MAX < PEER_FRAME_BYTES_MAX);
const _: () = assert!(PATH_BYTES_MAX < TEXT_BYTES_MAX * 4);

/// Changes of operators in the life of a cluster; clients read all of them.
pub const OPERATOR_CHANGES_MAX: usize = 1024;

/// Platforms whose tokens a cluster accepts.
pub const ISSUERS_MAX: usize = 64;
/// Keys of one of them that count at a time.
pub const ISSUER_KEYS_MAX: usize = 32;
/// Longest such key with its id, bytes: RSA with 8,192 bits takes 1,420.
pub const ISSUER_KEY_BYTES_MAX: usize = 2 * 1024;
/// Claims that say who a job is.
pub const ISSUER_WHO_MAX: usize = 4;
