//! The limits that programs and gateways share, each with its reason.

use std::time::Duration;

/// The longest TTL of a lease, in seconds. A hostile program can keep its account for this long.
pub const TTL_S_MAX: u64 = 86_400;
/// How long a request, or the periodic check for expired leases, waits for the cluster or for a database replica.
pub const DEPENDENCY_TIMEOUT: Duration = Duration::from_secs(4);
/// How long a program that requests a lease waits for the TLS handshake with a gateway.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a program waits for a gateway's response, and how long the gateway keeps the connection open.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_secs(16);
/// The maximum size of a response, which may list 100,000 leases.
pub(crate) const RESPONSE_BYTES_MAX: usize = 64 * 1024 * 1024;
