//! Limits of the command line, each with its reason.

use std::time::Duration;

pub use symbolon_settings::settings::{CONFIG_BYTES_MAX, TIMEOUT};

/// The time after which an operation shows a progress line.
pub(crate) const PROGRESS_AFTER: Duration = Duration::from_secs(1);

/// The size of the buffer for reading a command's output, in bytes.
pub const PIPE_BYTES: usize = 64 * 1024;

/// The idle time after which held-back output, such as a typed character, is shown even if a masked value begins with
/// it.
pub const QUIET: Duration = Duration::from_millis(20);

/// Linux's limit for one variable (`MAX_ARG_STRLEN`), in bytes: name, equals sign, value and a zero byte.
pub const VARIABLE_BYTES_MAX: usize = 128 * 1024;

/// The time within which a starting run locks its directory of temporary files.
pub const STARTED_WITHIN: Duration = Duration::from_secs(10);

/// The maximum number of values for one `run`. No real environment has more.
pub const RUN_VALUES_MAX: usize = 256;

/// How often `audit tail -f` asks for new entries.
pub const FOLLOW_EVERY: Duration = Duration::from_millis(500);

/// How far this machine's clock may differ from log time before `doctor` warns: log time advances once a second.
pub const CLOCK_SKEW_WARN: Duration = Duration::from_secs(5);

/// The clock difference at which nodes stop releasing fragments (docs/contributing/design/log-time.md).
pub const CLOCK_SKEW_FAIL: Duration = Duration::from_secs(60);

/// The number of log entries that a node may lag behind before `status` warns.
pub const LAG_WARN: u64 = 1_000;

/// How long a command that needs several operators' signatures is valid by default.
pub const COLLECT_WITHIN: Duration = Duration::from_secs(24 * 60 * 60);

/// How much earlier a saved command expires than nodes would allow: their log time may be behind this machine's clock.
pub const EXPIRY_MARGIN: Duration = Duration::from_secs(60);

/// The maximum size of a file of proofs or receipts. A leaf, two notes, proofs and boot statements take about 40 KiB
/// each in hex.
pub const PROOF_FILE_BYTES_MAX: u64 = 8 * 1024 * 1024;

/// How long to wait for the proof of a decision, which is cosigned and anchored within 10 s.
pub const PROVEN_WITHIN: Duration = Duration::from_secs(15);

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
pub const ARGUMENTS_BYTES_KEPT: usize = 2_000;

/// The time limit for a newly added MCP server to list its tools. `npx` may have to download it first.
pub const SERVER_LISTS_WITHIN: Duration = Duration::from_secs(180);
/// The time limit for an MCP server to list its tools if its client has started it before.
pub const SERVER_TRIAL_TIMEOUT: Duration = Duration::from_secs(60);

/// The time that an MCP server gets to exit after its input is closed.
pub const SERVER_ENDS_WITHIN: Duration = Duration::from_secs(5);

/// The time limit for a package registry to report the newest version of an MCP server.
pub const VERSION_FOUND_WITHIN: Duration = Duration::from_secs(30);

/// The number of runs whose logs are kept. Older logs are removed.
pub const RUNS_KEPT: usize = 200;

/// The time limit for each client of `run --check`. The slowest takes a few seconds, including its start.
pub const CHECKED_WITHIN: Duration = Duration::from_secs(30);

/// The time limit for one step of `demo --agent`.
pub const DEMO_STEP_WITHIN: Duration = Duration::from_secs(30);

/// The time that the remaining nodes get, after one is lost, to elect a leader and record their boots in the log.
pub const RECOVERY_TIMEOUT: Duration = Duration::from_secs(10);

/// The interval at which nodes are polled during a ceremony, to see whether the other operators have given their parts.
pub const CEREMONY_PAUSE: Duration = Duration::from_secs(2);
