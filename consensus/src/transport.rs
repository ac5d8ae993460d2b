//! The transport that carries frames to other members.

use std::future::Future;
use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;

/// The reason why a call got no reply.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TransportError {
    /// There is no connection. The caller should pause before the next attempt.
    #[error("node {to} cannot be reached")]
    Unreachable {
        /// The called member.
        to: u64,
    },
    /// The connection broke while the call was under way.
    #[error("the connection to node {to} was lost")]
    Broken {
        /// The called member.
        to: u64,
    },
    /// No reply arrived before the timeout.
    #[error("node {to} did not answer in {timeout_ms} ms")]
    Timeout {
        /// The called member.
        to: u64,
        /// How long the call waited.
        timeout_ms: u64,
    },
}

/// The future of a call to another member, which resolves to the reply frame.
pub type Call<'a> = Pin<Box<dyn Future<Output = Result<Bytes, TransportError>> + Send + 'a>>;

/// The transport that carries frames to other members and returns their replies. Channels are authenticated: the
/// receiving side passes each frame to [`crate::Consensus::receive`] with the index of the member at the other end.
pub trait Transport: Send + Sync + 'static {
    /// Sends `frame` to member `to`. The reply is what its [`crate::Consensus::receive`] returned.
    fn call(&self, to: u64, frame: Bytes, timeout: Duration) -> Call<'_>;
}
