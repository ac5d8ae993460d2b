//! Every limit on outside input, each with its reason. `const` assertions tie limits that depend on each other.

use symbolon_crypto::limits::{CIPHERTEXT_BYTES_MAX, HEADER_BYTES_MAX};

/// Maximum size of a command, including signatures. It fits a write of the largest secret to seven nodes, with one
/// X-Wing key encapsulation for each node. Consensus accepts payloads of this size (asserted in `node`).
pub const COMMAND_BYTES_MAX: usize = 1152 * 1024;
/// Maximum size of a command at feature level 1, whose builds reject larger ones. It fits a policy set, or a value of
/// 64 KiB.
pub const COMMAND_BYTES_MAX_LEVEL_1: usize = 352 * 1024;
/// Maximum size of a request frame from a client, which fits a command and its signatures.
pub const REQUEST_BYTES_MAX: usize = COMMAND_BYTES_MAX + 4 * 1024;
/// Maximum size of a request frame from a client whose key is not registered. It can be small, because the node only
/// answers that the key is unknown.
pub const STRANGER_REQUEST_BYTES_MAX: usize = 64 * 1024;
/// Maximum size of a response frame to a client. It fits a read reply with the longest ciphertext, or a page of a
/// listing or audit log.
pub const RESPONSE_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Maximum size of a frame between nodes. It fits an append of several commands, or one chunk of a snapshot.
pub const PEER_FRAME_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Maximum size of a response between nodes: a vote, a log position, an error or a checkpoint. A node may wait for
/// thousands of them concurrently, so without this limit, a node that never finishes its responses could fill the
/// others' memory.
pub const PEER_ANSWER_BYTES_MAX: usize = 64 * 1024;
/// Maximum size of the first message that a node sends on a connection. The message holds its rosters, and the
/// statement with which its HSM token certifies the keys of this boot.
pub const HELLO_BYTES_MAX: usize = 256 * 1024;
/// Maximum size of an encoded roster, in bytes.
pub const ROSTER_BYTES_MAX: usize = 64 * 1024;
/// Maximum number of signatures on one command: more than any roster needs.
pub const SIGNATURES_MAX: usize = 32;
/// Maximum number of rosters of one cluster. Each replacement or move of nodes adds one.
pub const ROSTERS_MAX: usize = 10_000;
/// Maximum number of operators in one roster.
pub const OPERATORS_MAX: usize = 32;
/// Maximum number of operators who hold a share of the keys that unseal nodes. To generate these keys, each such
/// operator sends a contribution to every other, and a node stores all contributions.
pub const UNSEAL_HOLDERS_MAX: usize = 16;
/// Maximum size of a message between an operator and a sealed node. It fits two sets of unseal keys, each shared among
/// the maximum number of operators.
pub const UNSEAL_BYTES_MAX: usize = 256 * 1024;
/// Maximum number of public keys that one principal may have registered at the same time.
pub const KEYS_PER_PRINCIPAL_MAX: usize = 4;
/// Maximum number of groups that one principal may be in.
pub const GROUPS_MAX: usize = 32;
/// Maximum length of a secret's path, in bytes.
pub const PATH_BYTES_MAX: usize = 512;
/// Maximum length of a path segment, in bytes.
pub const SEGMENT_BYTES_MAX: usize = 64;
/// Maximum number of segments in a path.
pub const PATH_SEGMENTS_MAX: usize = 16;
/// Maximum length of free text such as an owner or a purpose, in bytes.
pub const TEXT_BYTES_MAX: usize = 256;
/// Longest time to live: 100 years, so that no sum of times can overflow.
pub const TTL_MS_MAX: u64 = 100 * 366 * 24 * 60 * 60 * 1000;
/// Maximum total size of all policies, in bytes.
pub const POLICY_BYTES_MAX: usize = 256 * 1024;
/// Maximum number of source files in one policy set.
pub const POLICY_SOURCES_MAX: usize = 256;
/// Maximum number of versions that one delete may name.
pub const DELETE_VERSIONS_MAX: usize = 1024;
/// Maximum number of versions that one secret keeps. Writing one more removes the oldest.
pub const VERSIONS_MAX: u64 = 1024;
/// Maximum number of entries in a secret's metadata.
pub const METADATA_ENTRIES_MAX: usize = 64;
/// Maximum length of a metadata key, in bytes.
pub const METADATA_KEY_BYTES_MAX: usize = 128;
/// Maximum length of a metadata value, in bytes: enough for a name, an address or a note, but not for data that should
/// be a secret itself.
pub const METADATA_TEXT_BYTES_MAX: usize = 512;
/// Maximum number of entries in one page of a listing.
pub const LIST_MAX: u32 = 1000;
/// Maximum number of audit log entries (leaves) in one response.
pub const AUDIT_PAGE_MAX: u32 = 1000;
/// Maximum number of changes in one response to a watch, before policies filter any out.
pub const WATCH_PAGE_MAX: usize = 256;
/// Maximum size of the changes in one response to a watch, in bytes.
pub const WATCH_PAGE_BYTES_MAX: usize = 512 * 1024;
/// Maximum time that a client may wait for a response to a watch, in ms. It is shorter than the idle timeout of
/// connections.
pub const WATCH_WAIT_MS_MAX: u32 = 25_000;
/// Maximum number of protobuf fields in one request or response, including nested messages. This is far more than any
/// real message has, and few enough to hold in memory.
pub const FIELDS_MAX: usize = 32_768;
/// Maximum number of fields in one response to a client. The longest response lists 10,000 principals.
pub const RESPONSE_FIELDS_MAX: usize = 262_144;
/// Maximum number of commands whose outcomes one request may ask for.
pub const OUTCOMES_MAX: usize = 64;
/// Maximum number of fragments whose verification a node may confirm in one `FragmentOk` message.
pub const FRAGMENT_OK_MAX: usize = 4096;
/// Maximum number of dealings that a writer may make in one sealing session. In such a session, the writer reuses one
/// key encapsulation per node to encrypt the fragments of many writes (docs/specs/sealing.md).
pub const SESSION_DEALINGS_MAX: u64 = 4096;
/// Maximum lifetime of a sealing session, in ms of log time. In such a session, a writer reuses one key encapsulation
/// per node to encrypt the fragments of many writes.
pub const SESSION_MS_MAX: u64 = 60 * 60 * 1000;
/// Maximum time by which a command's expiry may be ahead of log time, in ms.
pub const EXPIRY_AHEAD_MS_MAX: u64 = 10 * 60 * 1000;
/// Maximum time by which the expiry of a command that needs several signatures may be ahead of log time, in ms. Other
/// commands use [`EXPIRY_AHEAD_MS_MAX`].
pub const EXPIRY_AHEAD_SEVERAL_MS_MAX: u64 = 7 * 24 * 60 * 60 * 1000;
/// Maximum number of unexpired commands of one principal whose outcomes are stored to recognize retries. Above it, only
/// that principal's commands are rejected. With expiries of 10 minutes it allows 3,333 writes a second. Heavier writers
/// register several principals or shorten their expiries.
pub const IDEMPOTENCY_PER_PRINCIPAL_MAX: u64 = 2_000_000;

/// The size in bytes of a write to seven nodes, apart from the encrypted secret. It covers the encrypted fragments,
/// their commitments and coefficients, one key encapsulation per node, names and ids.
const WRITE_OVERHEAD_BYTES: usize = 7 * (1120 + 80 + 64) + HEADER_BYTES_MAX + 8 * 1024;

const _: () = assert!(CIPHERTEXT_BYTES_MAX + WRITE_OVERHEAD_BYTES < COMMAND_BYTES_MAX);
const _: () = assert!(CIPHERTEXT_BYTES_MAX + WRITE_OVERHEAD_BYTES < RESPONSE_BYTES_MAX);
const _: () = assert!(POLICY_BYTES_MAX + 64 * 1024 < COMMAND_BYTES_MAX_LEVEL_1);
const _: () = assert!(COMMAND_BYTES_MAX_LEVEL_1 < COMMAND_BYTES_MAX);
const _: () = assert!(
    METADATA_ENTRIES_MAX * (2 * METADATA_KEY_BYTES_MAX + METADATA_TEXT_BYTES_MAX + 16) + 8 * 1024
        < COMMAND_BYTES_MAX_LEVEL_1
);
const _: () = assert!(STRANGER_REQUEST_BYTES_MAX < REQUEST_BYTES_MAX);
const _: () = assert!(REQUEST_BYTES_MAX < PEER_FRAME_BYTES_MAX);
const _: () = assert!(PATH_BYTES_MAX < TEXT_BYTES_MAX * 4);

/// Maximum number of times that a cluster's set of operators can be changed. Clients read all of these changes.
pub const OPERATOR_CHANGES_MAX: usize = 1024;

/// Maximum number of OIDC issuers whose tokens a cluster accepts.
pub const ISSUERS_MAX: usize = 64;
/// Maximum number of signing keys of one OIDC issuer that are accepted at the same time.
pub const ISSUER_KEYS_MAX: usize = 32;
/// Maximum size of an issuer's key with its id, in bytes. An RSA key of 8,192 bits takes 1,420.
pub const ISSUER_KEY_BYTES_MAX: usize = 2 * 1024;
/// Maximum number of token claims that an OIDC issuer's configuration may use to identify a job.
pub const ISSUER_WHO_MAX: usize = 4;

/// The maximum number of ids in one request for those that are revoked, or in one command that blocks them.
pub const REVOKED_IDS_MAX: usize = 256;
