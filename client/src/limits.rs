//! The client's limits, timeouts and delays, each with the reason for its value.

use std::time::Duration;

/// The maximum number of hosts in a cluster's address. It is more than any roster has nodes, and few enough to try
/// concurrently.
pub const HOSTS_MAX: usize = 16;

/// The maximum size of an identity file, in bytes. A PKCS#8 key, two ids and a name take about 700.
pub const IDENTITY_FILE_BYTES_MAX: usize = 16 * 1024;

/// How long the client waits for the remaining nodes to answer, once t nodes agree on the log time.
pub const OTHERS_WITHIN: Duration = Duration::from_millis(250);

/// The largest difference, in ms, at which the log times of two nodes count as equal. Nodes answer at about the same
/// moment, but not exactly.
pub const TIMES_APART_MS_MAX: u64 = 10_000;

/// How long a read waits for lagging nodes before it fails. They must apply the replicated log up to the highest index
/// that any node has reported (docs/specs/release.md).
pub const FRESH_WITHIN: Duration = Duration::from_secs(2);

/// How long the client retries a read while the cluster may have no leader. After the loss of a region, the remaining
/// nodes need some seconds to elect one, and their answers differ until then.
pub const LEADERLESS_WITHIN: Duration = Duration::from_secs(8);

/// The pause before retrying a call that failed because nodes were still starting. They serve within two seconds.
pub(crate) const BOOTING_RETRY_PAUSE: Duration = Duration::from_millis(100);

/// How long the client assumes that a node is still starting, after the node has answered that it is starting.
pub(crate) const BOOTING_GRACE_PERIOD: Duration = Duration::from_secs(1);

/// The number of times a write is attempted before a version conflict is returned to the caller. With this many
/// attempts, 16 writers that always collide almost certainly succeed.
pub const CONFLICT_ATTEMPTS: u32 = 16;

/// The maximum number of sealing sessions that the client opens for one write. Few are needed, because only a race
/// makes the cluster reject a session that it has just accepted.
///
/// A sealing session is a key exchange with all nodes, which gives the keys that encrypt their fragments.
pub const SESSION_ATTEMPTS: u32 = 3;

/// How long the client reuses a sealing session, the key exchange that gives the keys for encrypting the nodes'
/// fragments. Nodes reject a session an hour after they opened it, by log time; the margin allows for clocks that
/// differ.
pub const SESSION_USED_WITHIN: Duration = Duration::from_secs(50 * 60);

/// The maximum total size of large commands in flight, in bytes. Further commands wait. A node accepts 16 MiB on one
/// connection, and the same bytes may go to a second node meanwhile.
pub const COMMANDS_BYTES_MAX: usize = 8 * 1024 * 1024;

/// The size in bytes above which a command counts towards the limit on bytes in flight, [`COMMANDS_BYTES_MAX`]. Smaller
/// commands need no limit, even if every stream of a connection carries one.
pub const COMMAND_LARGE_FROM: usize = 64 * 1024;

/// The delay before a large command is also sent to an additional node. It is long because the transfer alone takes a
/// while, and each further copy that is proposed adds an entry to the log.
pub const LARGE_SPARE_DELAY: Duration = Duration::from_secs(3);

/// The time limit for one node's answer to a large command.
pub const LARGE_WITHIN: Duration = Duration::from_secs(15);

/// The maximum number of paths whose secret id and latest version are cached. Above it, the paths that are not in use
/// are evicted.
pub const PATHS_KNOWN_MAX: usize = 65_536;

/// The number of verified signatures over reply groups (batches of replies that a node signs together) that are cached
/// for one connection. It is enough for all groups that are in flight at one time.
pub const GROUPS_KNOWN_MAX: usize = 64;

/// The maximum length of a node's text in an error message, in bytes. Longer text is truncated, because it goes to a
/// terminal.
pub const NODE_TEXT_BYTES_MAX: usize = 1024;

/// The maximum number of reasons that are kept from a node's error.
pub const NODE_LINES_MAX: usize = 32;

/// Delay before a failed connection is tried again, so that the client does not dial in a loop.
pub const REDIAL_AFTER: Duration = Duration::from_millis(250);

/// How long a node may send no packets at all after a request, before the client considers it down and may ask another
/// node. If the request was abandoned, the client then drops the connection. A live node acknowledges within a round
/// trip.
pub const SILENT_FOR: Duration = Duration::from_millis(250);

/// How long a node stays last in the order of nodes to ask, after a request to it has failed.
pub const ASKED_LAST_FOR: Duration = Duration::from_secs(1);

/// The longest time that the client waits for slow answers before it sends the request to an additional node. It
/// applies however long answers usually take, because one more request costs nothing when nothing makes progress.
pub const SPARE_DELAY_MAX: Duration = Duration::from_secs(2);

/// The initial pause before a write that no node has accepted is retried. It doubles up to [`RETRY_PAUSE_MAX`], because
/// a leader election takes a second.
pub const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// The longest pause before the client retries a write that no node has accepted.
pub const RETRY_PAUSE_MAX: Duration = Duration::from_millis(500);

/// The time that is reserved at the end of a write to learn its outcome, in case too few nodes confirm it in time. At
/// most a quarter of the write's time limit is reserved.
pub const TOLD_WITHIN: Duration = Duration::from_secs(2);

/// The time limit for reporting to the nodes that two of them show different log histories.
pub const REPORT_WITHIN: Duration = Duration::from_secs(1);

/// How long the client's TLS certificate is valid before and after its creation. The margin allows for clock skew; each
/// connection gets a new certificate.
pub const CERTIFICATE_SPAN: Duration = Duration::from_secs(24 * 60 * 60);

/// The largest file of an exported audit log that earlier builds read. This one streams files of any size.
pub const EXPORT_BYTES_MAX: u64 = 16 * 1024 * 1024 * 1024;

const _: () = assert!(SESSION_USED_WITHIN.as_millis() < symbolon_wire::limits::SESSION_MS_MAX as u128);
const _: () = assert!(symbolon_wire::limits::COMMAND_BYTES_MAX < COMMANDS_BYTES_MAX);

/// How long the client waits for one node's statement about an anchor; the other nodes may be enough.
pub const ANCHOR_WITHIN: Duration = Duration::from_secs(2);

/// The number of times the client asks for an anchor on which t nodes agree, before it verifies an audit log without
/// one.
pub const ANCHOR_ATTEMPTS: u32 = 3;

/// The pause before the client asks again for an audit proof, while other nodes have not yet cosigned and anchored the
/// audit log.
pub const PROOF_PAUSE: Duration = Duration::from_millis(500);

/// How long the client waits for an audit entry to reach a node's disk before it concludes that the node has dropped
/// the entry. With `audit = "buffered"`, the entry may be written after the answer.
pub const DURABLE_WITHIN: Duration = Duration::from_secs(3);

/// The maximum number of audit entry proofs in one file. It is more than any cluster has nodes.
pub const PROOFS_MAX: usize = 64;

/// The number of operations of one batch that run concurrently. One connection carries this many well, and it is far
/// below a node's limit for one client.
pub const BATCH_IN_FLIGHT: usize = 64;

/// How long a node may hold a watch request while it waits for changes, before it answers that there are none.
pub const WATCH_WAIT: Duration = Duration::from_secs(20);

/// The delay before a node whose watch request failed is asked again.
pub const WATCH_REST: Duration = Duration::from_millis(500);

/// The delay before a watch asks again when nodes report different changes for one entry of the replicated log. The
/// client's permissions may have changed between their answers.
pub const WATCH_DOUBT: Duration = Duration::from_secs(1);

/// The time after which a watch fails if t nodes have not agreed on anything, not even that nothing changed. The caller
/// can continue the watch afterwards.
pub const WATCH_STALLED_AFTER: Duration = Duration::from_secs(40);

/// The maximum number of changes that a watch buffers from one node while too few other nodes have confirmed them.
/// Above it, the client stops asking that node for more.
pub const WATCH_BACKLOG_MAX: usize = 1024;

const _: () = assert!(WATCH_WAIT.as_millis() <= symbolon_wire::limits::WATCH_WAIT_MS_MAX as u128);
const _: () = assert!(WATCH_WAIT.as_millis() * 3 / 2 < WATCH_STALLED_AFTER.as_millis());

/// How long before a job's OIDC token expires the client replaces the job's connection.
pub(crate) const LOGIN_RENEWAL_MARGIN: Duration = Duration::from_secs(45);
/// The minimum time for which a job's connection is used, because an OIDC issuer may give out tokens that expire soon.
pub(crate) const LOGIN_LIFETIME_MIN: Duration = Duration::from_secs(5);
/// The maximum time for which the client uses a connection after an OIDC login, even if the OIDC token is valid for
/// longer.
pub(crate) const LOGIN_LIFETIME_MAX: Duration = Duration::from_secs(24 * 60 * 60);
/// The time limit for a login. A node may have to fetch the OIDC issuer's keys first.
pub(crate) const LOGIN_TIMEOUT: Duration = Duration::from_secs(12);
