//! Times and sizes, each with its reason.

use std::time::Duration;

/// The port of a gateway, which is Vault's.
pub const PORT: u16 = 8200;
/// The shortest term, s: a sweep must see each end before it comes.
pub const TERM_S_MIN: u64 = 30;
/// The longest term, s. A hostile program keeps its account for so long.
pub const TERM_S_MAX: u64 = 86_400;
/// The term before the first renewal, s: the program may never have got the answer.
pub(crate) const FIRST_TERM_S: u64 = 120;
/// How long a voucher begins or renews a lease, s.
pub(crate) const VOUCHER_S: u64 = 60;
/// While the cluster does not answer, leases last until their last voucher is this old, s.
pub(crate) const OUTAGE_S: u64 = 3_600;
/// How long an account stays after its end, s. By then no voucher for its name is valid.
pub(crate) const KEPT_S: u64 = 120;

/// Between two sweeps of a database. Suspended agents lose their accounts within this time.
pub(crate) const SWEEP_EVERY: Duration = Duration::from_secs(10);
/// Between two tries of what has failed and may do harm or take long: a refused login, an account that cannot be dropped.
pub(crate) const RETRY_EVERY: Duration = Duration::from_secs(60);
/// Between two looks at all records. Watches show changes at once, but not changes of the gateway's own rights.
pub(crate) const REFRESH_EVERY: Duration = Duration::from_secs(300);
/// Between two runs of the rotations, and two reports of the same trouble.
pub(crate) const HOURLY: Duration = Duration::from_secs(3_600);

/// How long a role's failed or incomplete lease is reported, unless a later lease of that role is complete.
pub(crate) const ROLE_PROBLEM_REPORTED_FOR: Duration = Duration::from_secs(86_400);

/// How long the cluster or a replica may hold up a request or a sweep.
pub(crate) const OTHERS_WITHIN: Duration = Duration::from_secs(4);
/// How long a request may take at the database.
pub(crate) const WORK_WITHIN: Duration = Duration::from_secs(10);
/// How long a program waits for a gateway's handshake.
pub(crate) const CONNECT_WITHIN: Duration = Duration::from_secs(3);
/// How long it waits for the answer, and how long the gateway keeps the connection.
pub(crate) const ANSWER_WITHIN: Duration = Duration::from_secs(16);

/// Sessions for requests on each database. The sweeper has two more.
pub(crate) const SESSIONS_MAX: usize = 4;
/// A session is not used again after this time: servers end ours after a minute.
pub(crate) const IDLE_MAX: Duration = Duration::from_secs(30);
/// Connections at once, within the usual limit of 1,024 open files.
pub(crate) const CONNECTIONS_MAX: usize = 768;
/// The body of a request holds a password or the name of a lease, bytes.
pub(crate) const BODY_BYTES_MAX: usize = 4 * 1024;
/// An answer may list 100,000 leases, bytes.
pub(crate) const ANSWER_BYTES_MAX: usize = 64 * 1024 * 1024;

const _: () = assert!(2 * SWEEP_EVERY.as_secs() < TERM_S_MIN);
const _: () = assert!(VOUCHER_S + WORK_WITHIN.as_secs() < KEPT_S);
const _: () = assert!(OTHERS_WITHIN.as_secs() + WORK_WITHIN.as_secs() < ANSWER_WITHIN.as_secs());
