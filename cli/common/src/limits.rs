//! Limits of the command line, each with its reason.

use std::time::Duration;

pub use symbolon_settings::settings::{CONFIG_BYTES_MAX, TIMEOUT};

/// Operations that take longer show a progress line.
pub(crate) const PROGRESS_AFTER: Duration = Duration::from_secs(1);

/// Bytes that are read of a command's output at once.
pub const PIPE_BYTES: usize = 64 * 1024;

/// After this long without output, a typed letter is shown even if a masked value begins with it.
pub const QUIET: Duration = Duration::from_millis(20);

/// Linux's limit for one variable (`MAX_ARG_STRLEN`), in bytes: name, equals sign, value and a zero byte.
pub const VARIABLE_BYTES_MAX: usize = 128 * 1024;

/// After this time, a run has locked its folder of temporary files.
pub const STARTED_WITHIN: Duration = Duration::from_secs(10);

/// Most values for one `run`; no real environment has more.
pub const RUN_VALUES_MAX: usize = 256;

/// How often `audit tail -f` asks for new entries.
pub const FOLLOW_EVERY: Duration = Duration::from_millis(500);

/// How far this machine's clock may differ from log time before `doctor` warns: log time advances once a second.
pub const CLOCK_APART_WARN: Duration = Duration::from_secs(5);

/// The difference at which nodes stop releasing (docs/contributing/design/log-time.md).
pub const CLOCK_APART_FAIL: Duration = Duration::from_secs(60);

/// Log entries that a node may lag behind before `status` warns.
pub const LAG_WARN: u64 = 1_000;

/// How long a command that needs several operators' signatures is valid by default.
pub const COLLECT_WITHIN: Duration = Duration::from_secs(24 * 60 * 60);

/// How much earlier a saved command expires than nodes would allow: their log time may be behind this machine's clock.
pub const EXPIRY_SPARE: Duration = Duration::from_secs(60);

/// Largest file of proofs or receipts: a leaf, two notes, proofs and boot statements are some 40 KiB each in hex.
pub const PROOF_FILE_BYTES_MAX: u64 = 8 * 1024 * 1024;

/// A decision is cosigned and anchored within 10 s; a proof waits a little longer.
pub const PROVEN_WITHIN: Duration = Duration::from_secs(15);

/// A file of `put --batch`: some ten thousand ordinary secrets, or fifty of the largest.
pub const BATCH_FILE_BYTES_MAX: usize = 64 * 1024 * 1024;

/// All values of one `import` together: they are in memory twice while they are compared.
pub(crate) const IMPORT_BYTES_MAX: usize = 256 * 1024 * 1024;

/// Secrets that `list --since` looks at in parallel.
pub const LOOKED_AT_ONCE: usize = 32;

/// Log time moves in steps of a second or two, and a value must not expire before its time.
pub(crate) const LOG_TIME_STEP: Duration = Duration::from_secs(2);

/// Longest message to an MCP server, in bytes; clients send files in them.
pub const MESSAGE_BYTES_MAX: usize = 64 << 20;

/// Bytes of a tool call's arguments that the log of a run keeps.
pub const ARGUMENTS_BYTES_KEPT: usize = 2_000;

/// An added MCP server lists its tools within this time; `npx` may have to download it first.
pub const SERVER_LISTS_WITHIN: Duration = Duration::from_secs(180);
/// The same for one that its client has started already.
pub const SERVER_TRIED_WITHIN: Duration = Duration::from_secs(60);

/// Time for an MCP server to end once its input is closed.
pub const SERVER_ENDS_WITHIN: Duration = Duration::from_secs(5);

/// Time for a package registry to tell the newest version of an MCP server.
pub const VERSION_FOUND_WITHIN: Duration = Duration::from_secs(30);

/// Logs of this many runs are kept; older ones are removed.
pub const RUNS_KEPT: usize = 200;

/// Time limit for each client of `run --check`: the slowest takes some seconds, including its start.
pub const CHECKED_WITHIN: Duration = Duration::from_secs(30);

/// A step of `demo --agent` that takes longer has failed.
pub const DEMO_STEP_WITHIN: Duration = Duration::from_secs(30);

/// Time for nodes that go on without a lost one to elect a leader and enter their boots into the log.
pub const WOKEN_WITHIN: Duration = Duration::from_secs(10);

/// Pause before nodes are asked again whether other operators have given their parts.
pub const CEREMONY_PAUSE: Duration = Duration::from_secs(2);
