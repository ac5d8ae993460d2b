//! Limits of the command line, each with its reason.

use std::time::Duration;

pub use symbolon_settings::settings::{CONFIG_BYTES_MAX, DEFAULT_TIMEOUT};

/// The time after which an operation shows a progress line.
pub(crate) const PROGRESS_DELAY: Duration = Duration::from_secs(1);

/// The size of the buffer for reading a command's output, in bytes.
pub const PIPE_BUFFER_BYTES: usize = 64 * 1024;

/// How long `symbolon run` holds back a command's output that could be the start of a secret value to mask. If no more
/// output arrives in this time, it is printed, so that typed characters still appear.
pub const MASK_FLUSH_DELAY: Duration = Duration::from_millis(20);

/// Linux's limit for one variable (`MAX_ARG_STRLEN`), in bytes: name, equals sign, value and a zero byte.
pub const VARIABLE_BYTES_MAX: usize = 128 * 1024;

/// The time that a newly started `symbolon run` has to lock its directory of temporary files. After that time, other
/// runs treat an unlocked directory as abandoned.
pub const RUN_LOCK_GRACE_PERIOD: Duration = Duration::from_secs(10);

/// The maximum number of secret values that one `symbolon run` passes to its program. No real environment has more.
pub const RUN_VALUES_MAX: usize = 256;

/// The interval at which `audit tail -f` polls for new entries.
pub const FOLLOW_INTERVAL: Duration = Duration::from_millis(500);

/// How far this machine's clock may differ from log time before `doctor` warns: log time advances once a second.
pub const CLOCK_SKEW_WARN: Duration = Duration::from_secs(5);

/// The clock difference at which nodes stop releasing fragments (docs/contributing/design/log-time.md).
pub const CLOCK_SKEW_FAIL: Duration = Duration::from_secs(60);

/// The number of log entries that a node may lag behind before `status` warns.
pub const LAG_WARN: u64 = 1_000;

/// How long an administrative command stays valid by default after it is saved for several operators to sign.
pub const DEFAULT_SIGNING_PERIOD: Duration = Duration::from_secs(24 * 60 * 60);

/// How much earlier than the nodes' limit an administrative command expires when it is saved for operators to sign. The
/// margin is needed because log time may be behind this machine's clock.
pub const EXPIRY_MARGIN: Duration = Duration::from_secs(60);

/// The maximum size of a file of audit proofs or receipts, in bytes. One proof takes about 40 KiB in hex, including its
/// audit entry, two signed notes, Merkle proofs and boot statements.
pub const PROOF_FILE_BYTES_MAX: u64 = 8 * 1024 * 1024;

/// How long to wait for the proof that a node's decision is in its audit log. The audit entry must first be cosigned
/// and anchored, which happens within 10 s.
pub const PROOF_TIMEOUT: Duration = Duration::from_secs(15);

/// The maximum size of a file for `put --batch`: about ten thousand ordinary secrets, or fifty of the largest.
pub const BATCH_FILE_BYTES_MAX: usize = 64 * 1024 * 1024;

/// The maximum total size of the values of one `import`. They are in memory twice while they are compared.
pub(crate) const IMPORT_BYTES_MAX: usize = 256 * 1024 * 1024;

/// The number of secrets that `list --since` inspects concurrently.
pub const LIST_CONCURRENCY: usize = 32;

/// The margin that is added to a TTL. Log time moves in steps of a second or two, and a value must not expire early.
pub(crate) const LOG_TIME_STEP: Duration = Duration::from_secs(2);

/// The maximum size of a message to an MCP server, in bytes. Clients send files in them.
pub const MESSAGE_BYTES_MAX: usize = 64 << 20;

/// The maximum number of bytes of a tool call's arguments that the log of a run records.
pub const LOGGED_ARGUMENTS_BYTES_MAX: usize = 2_000;

/// The time limit for a newly added MCP server to list its tools. `npx` may have to download it first.
pub const SERVER_LIST_TOOLS_TIMEOUT: Duration = Duration::from_secs(180);
/// The time limit for an MCP server to list its tools when `symbolon` starts it as a test. This limit is for servers
/// that an MCP client has started before.
pub const SERVER_TRIAL_TIMEOUT: Duration = Duration::from_secs(60);

/// The time that an MCP server gets to exit after its input is closed.
pub const SERVER_EXIT_TIMEOUT: Duration = Duration::from_secs(5);

/// The time limit for a package registry to report the newest version of an MCP server.
pub const VERSION_LOOKUP_TIMEOUT: Duration = Duration::from_secs(30);

/// The number of `symbolon run` invocations whose logs are kept. Older logs are removed.
pub const RUN_LOGS_MAX: usize = 200;

/// The time limit for each HTTP client that `run --check` tests. The slowest takes a few seconds, including its start.
pub const CLIENT_CHECK_TIMEOUT: Duration = Duration::from_secs(30);

/// The time limit for one step of `demo --agent`.
pub const DEMO_STEP_TIMEOUT: Duration = Duration::from_secs(30);

/// The time that the remaining nodes get, after one is lost, to elect a leader and record their boots in the log.
pub const RECOVERY_TIMEOUT: Duration = Duration::from_secs(10);

/// The interval at which `symbolon ceremony` polls the nodes, to see whether the other operators have contributed yet.
/// A ceremony is an operation that needs several operators, such as unsealing.
pub const CEREMONY_POLL_INTERVAL: Duration = Duration::from_secs(2);

/// How long a user can cancel a step that is usually a mistake.
pub const CANCEL_PAUSE: Duration = Duration::from_secs(15);
