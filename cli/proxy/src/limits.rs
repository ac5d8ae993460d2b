//! Limits of the proxy, each with its reason.

use std::time::Duration;

/// Longest host name (RFC 1035).
pub(crate) const HOST_BYTES_MAX: usize = 253;

/// If an address does not answer within this time, the next is tried in parallel (RFC 8305 recommends 250 ms).
pub(crate) const NEXT_ADDRESS_AFTER: Duration = Duration::from_millis(250);

/// Timeout for a connection, and for its TLS handshake. A working host answers sooner.
pub(crate) const DIAL_WITHIN: Duration = Duration::from_secs(20);
/// Time for a server of this machine to answer in TLS; one without it may wait for the end of a line.
pub(crate) const TLS_HERE_WITHIN: Duration = Duration::from_secs(2);

/// When a stream pauses this long, the proxy passes on a few bytes that it held back as the possible beginning of a
/// key.
pub(crate) const QUIET: Duration = Duration::from_millis(20);

/// Buffer size for copying a connection.
pub(crate) const COPY_BYTES: usize = 16 * 1024;

/// Maximum size of a request's header fields. Servers accept less.
pub(crate) const HEADER_BYTES_MAX: u32 = 256 * 1024;

/// Maximum size of a body that is signed as a whole: Lambda accepts programs of 50 MB, which base64 makes a third
/// larger. Larger bodies, as of S3, come with their hash.
pub(crate) const SIGNED_BYTES_MAX: usize = 72 * 1024 * 1024;

/// How long an unused connection to an API is kept. Many servers close one after a second or more; a request that is on
/// its way then is lost, and only some can be repeated.
pub(crate) const IDLE: Duration = Duration::from_millis(500);

/// How long a run's certificates are valid.
pub(crate) const CERTIFICATE_DAYS: i64 = 398;

/// Interval between events of the trial API's stream: long enough to see each one arrive.
pub(crate) const TRIAL_EVENT_EVERY: Duration = Duration::from_millis(50);

/// How many names a program can resolve: each takes an address of its own from 198.18.0.0/15.
pub(crate) const NAMES_MAX: usize = 100_000;

/// Maximum size of a DNS query with extensions (RFC 6891 suggests 4,096 bytes).
pub(crate) const QUESTION_BYTES_MAX: usize = 4096;
