//! The thresholds of the rules, and the limits on memory. docs/anomalies.md states them for users.

/// One minute in milliseconds.
pub const MINUTE_MS: u64 = 60_000;
/// One hour in milliseconds.
pub const HOUR_MS: u64 = 60 * MINUTE_MS;
/// One day in milliseconds.
pub const DAY_MS: u64 = 24 * HOUR_MS;

/// A network or folder counts as new if the agent has not used it for this long.
pub const MEMORY_MS: u64 = 90 * DAY_MS;
/// The number of days from which hours, volume and regularity are learned. It covers five weekly runs.
pub const RECENT_DAYS: u64 = 35;
/// An agent causes no alert until it has been known for this long, and has been active on enough days.
pub(crate) const LEARNING_MS: u64 = 14 * DAY_MS;
/// The number of recent days on which an agent must have been active to cause alerts.
pub(crate) const ACTIVE_DAYS_MIN: usize = 3;
/// The number of recent days on which an agent must have been active to count as steady.
pub(crate) const STEADY_DAYS_MIN: usize = 10;
/// Networks and folders that an agent first used within this time after its first request do not count as changes.
pub(crate) const SETTLING_MS: u64 = 7 * DAY_MS;
/// If new networks appeared on this many recent days, further ones are not reported. The same holds for folders.
pub(crate) const CHANGING_DAYS_MIN: usize = 3;
/// A new folder is not reported if the agent got the permission for it within this time.
pub(crate) const NEW_PERMISSION_MS: u64 = 7 * DAY_MS;
/// An hour's number of different secrets is unusual if it is more than twice the usual maximum, and exceeds that by this
/// much.
pub(crate) const VOLUME_MARGIN: usize = 10;
/// This many different denied paths within [`DENIALS_WINDOW_MS`] are unusual.
pub(crate) const DENIED_PATHS_MIN: usize = 5;
/// The period within which denied paths are counted.
pub(crate) const DENIALS_WINDOW_MS: u64 = 15 * MINUTE_MS;
/// If operators replace an agent's keys within this time after they resumed it, its automatic suspension counts as a
/// theft after all.
pub(crate) const LATE_REKEY_MS: u64 = DAY_MS;

/// How long an anomaly in fewer than t logs waits for the others, before it is reported as unconfirmed.
pub(crate) const CONFIRMATION_WAIT_MS: u64 = 10_000;
/// How long anomalies are kept.
pub const ANOMALIES_KEPT_MS: u64 = 7 * DAY_MS;
/// The maximum number of anomalies of one kind that are reported about one agent in an hour.
pub(crate) const REPORTS_PER_HOUR_MAX: usize = 3;
/// The maximum number of unconfirmed anomalies that one log can cause in an hour.
pub(crate) const UNCONFIRMED_PER_HOUR_MAX: usize = 10;
/// The maximum number of anomalies of one log that wait for confirmation.
pub(crate) const WAITING_MAX: usize = 1_000;

/// The maximum number of agents in one log's summary.
pub(crate) const AGENTS_MAX: usize = 10_000;
/// The maximum number of days, networks, folders and counted secrets in one log's summary.
pub(crate) const ITEMS_MAX: usize = 2_000_000;
/// An entry with a longer name, path or description is ignored, because no honest node writes it.
pub(crate) const TEXT_BYTES_MAX: usize = 1_100;
/// The number of bytes of a folder's path that are remembered.
pub(crate) const FOLDER_BYTES_MAX: usize = 100;
/// The maximum number of networks that are remembered for one agent.
pub(crate) const NETWORKS_MAX: usize = 64;
/// The maximum number of folders that are remembered for one agent.
pub(crate) const FOLDERS_MAX: usize = 256;
/// The maximum number of different secrets that are counted for one agent in one hour.
pub(crate) const HOURLY_SECRETS_MAX: usize = 4_096;
/// The maximum number of recently changed policy files that are remembered for one log.
pub(crate) const CHANGED_FILES_MAX: usize = 10_000;
