//! Limits of the proxy, each with its reason.

use std::time::Duration;

/// The maximum length of a host name, in bytes (RFC 1035).
pub(crate) const HOST_BYTES_MAX: usize = 253;

/// The delay before a connection to a host's next IP address is attempted in parallel (RFC 8305 recommends 250 ms).
pub(crate) const NEXT_ADDRESS_DELAY: Duration = Duration::from_millis(250);

/// Timeout for a connection, and for its TLS handshake. A working host answers sooner.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(20);
/// The TLS handshake timeout for a server on this machine. It is short because a server without TLS may never answer:
/// it takes the handshake for the start of an HTTP request, and waits for the rest.
pub(crate) const LOCAL_TLS_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a stream must be idle before the proxy forwards the few bytes that it held back because they might begin an
/// API key.
pub(crate) const FLUSH_DELAY: Duration = Duration::from_millis(20);

/// Buffer size for copying a connection.
pub(crate) const COPY_BYTES: usize = 16 * 1024;

/// Maximum size of a request's header fields. Servers accept less.
pub(crate) const HEADER_BYTES_MAX: u32 = 256 * 1024;

/// Maximum size of a request body that is buffered to compute its AWS signature. Lambda accepts programs of 50 MB,
/// which base64 makes a third larger. Clients send larger bodies, such as S3 uploads, with their hash.
pub(crate) const SIGNED_BYTES_MAX: usize = 72 * 1024 * 1024;

/// How long an idle connection to an API is kept. Many servers close one after a second or more. A request in flight at
/// that moment is lost, and only some requests can be retried.
pub(crate) const POOL_IDLE_TIMEOUT: Duration = Duration::from_millis(500);

/// The validity, in days, of the TLS certificates that the proxy creates for one `symbolon run`.
pub(crate) const CERTIFICATE_DAYS: i64 = 398;

/// Interval between the events that the mock API streams. It is long enough to see each one arrive.
pub(crate) const MOCK_EVENT_INTERVAL: Duration = Duration::from_millis(50);

/// The maximum number of host names that a proxied program can resolve. The proxy gives each name its own fake address
/// from 198.18.0.0/15.
pub(crate) const DNS_NAMES_MAX: usize = 100_000;

/// Maximum size of a DNS query with extensions (RFC 6891 suggests 4,096 bytes).
pub(crate) const DNS_QUERY_BYTES_MAX: usize = 4096;

/// Maximum size of a request body that is buffered to filter its personal data.
pub(crate) const FILTERED_REQUEST_BYTES_MAX: usize = 64 * 1024 * 1024;

/// How much of a filtered response is held back, so that a refusal can still replace it.
pub(crate) const BUFFERED_OUTPUT_BYTES: usize = 1024 * 1024;

/// How many bytes of a filtered response are decompressed at once. They can grow a thousandfold.
pub(crate) const DECOMPRESSED_AT_ONCE_BYTES: usize = 4096;
