//! Timeouts, intervals and size limits, each with its reason.

use std::time::Duration;

pub use symbolon_leases::limits::TTL_S_MAX;
pub(crate) use symbolon_leases::limits::{DEPENDENCY_TIMEOUT, RESPONSE_TIMEOUT};

/// The default port of a gateway, which is the same as Vault's.
pub const PORT: u16 = 8200;
/// The shortest TTL of a lease, in seconds. The gateway's periodic check for expired leases must see each lease before
/// it expires.
pub const TTL_S_MIN: u64 = 30;
/// The TTL before the first renewal, in seconds. It is short because the program may never have received the response.
pub(crate) const INITIAL_TTL_S: u64 = 120;
/// The maximum age, in seconds, of a voucher (the nodes' proof of permission) with which a lease is created or renewed.
pub(crate) const VOUCHER_AGE_S_MAX: u64 = 60;
/// How long a lease can still be renewed while the cluster does not answer, in seconds. It is counted from the nodes'
/// latest proof of permission for that lease.
pub(crate) const OUTAGE_GRACE_S: u64 = 3_600;
/// How long a database account is kept after its lease has expired or was revoked, in seconds. After this time, all
/// vouchers for that lease have expired.
pub(crate) const ACCOUNT_RETENTION_S: u64 = 120;

/// The interval between two sweeps of a database for leases that must be revoked. Suspended agents lose their accounts
/// within this time.
pub(crate) const SWEEP_INTERVAL: Duration = Duration::from_secs(10);
/// The interval between retries that may do harm or take long, such as a rejected login or an account that cannot be
/// dropped.
pub(crate) const RETRY_INTERVAL: Duration = Duration::from_secs(60);
/// The interval at which the gateway rereads all stored settings of databases and lease roles. Watches report changes
/// immediately, but not changes of the gateway's own permissions.
pub(crate) const REFRESH_INTERVAL: Duration = Duration::from_secs(300);
/// The interval between two checks for due rotations, and between two reports of the same problem.
pub(crate) const HOURLY: Duration = Duration::from_secs(3_600);

/// How long a warning is shown after a lease of a role failed or lacked privileges. A later lease of that role with all
/// its privileges clears the warning.
pub(crate) const ROLE_WARNING_DURATION: Duration = Duration::from_secs(86_400);

/// How long a request may take at the database.
pub(crate) const DATABASE_TIMEOUT: Duration = Duration::from_secs(10);

/// The maximum number of sessions on each database for handling requests. The task that revokes expired leases has two
/// more.
pub(crate) const SESSIONS_MAX: usize = 4;
/// How long a session may be idle and still be reused. Servers close our sessions after a minute.
pub(crate) const SESSION_IDLE_MAX: Duration = Duration::from_secs(30);
/// The maximum number of concurrent connections, which fits the usual limit of 1,024 open files.
pub(crate) const CONNECTIONS_MAX: usize = 768;
/// The maximum size of a request body, which holds only a password or the name of a lease.
pub(crate) const BODY_BYTES_MAX: usize = 4 * 1024;

const _: () = assert!(2 * SWEEP_INTERVAL.as_secs() < TTL_S_MIN);
const _: () = assert!(VOUCHER_AGE_S_MAX + DATABASE_TIMEOUT.as_secs() < ACCOUNT_RETENTION_S);
const _: () = assert!(DEPENDENCY_TIMEOUT.as_secs() + DATABASE_TIMEOUT.as_secs() < RESPONSE_TIMEOUT.as_secs());
