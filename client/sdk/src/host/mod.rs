//! Runs calls for a host language, such as Python or Node.js.
//!
//! ```text
//! host ─ Scope::start ─► the runtime's thread ─► Queue ─ a byte on a socket ─► host ─ Queue::take
//! ```
//!
//! Rust never calls the host. The host waits for a socket in its own way, so its signals, threads and event loops keep
//! working, and no thread can enter an interpreter that is shutting down. Requests and results are JSON, but values
//! travel beside them and stay in Rust's memory until the host exposes them.

mod backend;
mod earlier_loader;
mod environment;
mod fake;
mod fork;
mod queue;
mod requests;
mod runtime;
mod scope;
mod testing;

use std::sync::Arc;

use symbolon_client::Error;
use symbolon_crypto::secret::SecretBytes;

pub use environment::is_written_by_contributors;
pub use queue::{Completion, Queue};
pub use requests::describe_error;
pub use runtime::{Pause, pause};
pub use scope::{Scope, Session};
pub use testing::Fake;

/// A value that the host holds without having exposed it.
pub struct Value(Arc<SecretBytes>);

impl Value {
    /// Returns the bytes.
    pub fn expose(&self) -> &[u8] {
        self.0.expose()
    }

    /// Returns this value, a lease's URL, with another scheme.
    pub fn with_scheme(&self, scheme: &str) -> Result<Self, Error> {
        crate::lease::with_scheme(&self.0, scheme).map(|url| Self(Arc::new(url)))
    }

    /// Returns this value, a lease's URL, with `query` at its end if it is that of a Redis server with TLS.
    #[must_use]
    pub fn with_redis_query(&self, query: &str) -> Self {
        match self.expose().starts_with(b"rediss://") {
            true => Self(Arc::new(SecretBytes::from_vec(
                [self.expose(), b"?", query.as_bytes()].concat(),
            ))),
            false => Self(Arc::clone(&self.0)),
        }
    }
}
