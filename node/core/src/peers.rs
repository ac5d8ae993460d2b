//! The interface to the other nodes.

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use symbolon_consensus::{Call, Transport, TransportError};
use symbolon_crypto::secret::SecretBytes;
use symbolon_crypto::sign::VerifyingKey;
use symbolon_wire::epochs::Epochs;
use symbolon_wire::v1::{self, peer_request, peer_response};

/// The reason why a request to another node got no answer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PeerError {
    /// There is no connection, or it broke before the request was sent completely.
    #[error("node {0} cannot be reached")]
    Unreachable(u16),
    /// The request was sent, but no response arrived.
    #[error("node {0} did not answer")]
    NoAnswer(u16),
}

/// Authenticated connections to the other nodes. Each responder has proved that it is the node that the roster names.
pub trait Peers: Send + Sync + 'static {
    /// Returns the indices of the other nodes.
    fn nodes(&self) -> Vec<u16>;

    /// Sends one request and waits for its answer.
    fn ask(
        &self,
        node: u16,
        kind: peer_request::Kind,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<peer_response::Result, PeerError>>;

    /// Sends one request to the fenced boot of `node` that [`Self::ask`] has just reached and rejected, if there is one.
    fn ask_older_boot(
        &self,
        node: u16,
        _request: peer_request::Kind,
        _timeout: Duration,
    ) -> BoxFuture<'_, Result<peer_response::Result, PeerError>> {
        Box::pin(std::future::ready(Err(PeerError::Unreachable(node))))
    }

    /// Sends one request to `node`. Returns the response, and the secret key material that the node sends after it.
    fn ask_for_secret(
        &self,
        node: u16,
        kind: peer_request::Kind,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<(peer_response::Result, SecretBytes), PeerError>>;

    /// Returns whether the boot of `node` with this TLS key is responding now.
    fn is_responding<'a>(&'a self, node: u16, tls_key: &'a VerifyingKey) -> BoxFuture<'a, bool>;

    /// Closes the connection to `node` if it was made with an earlier boot than that node's newest.
    fn disconnect_old_boot(&self, node: u16) -> BoxFuture<'_, ()>;

    /// Closes the connection to `node` permanently, because it signed conflicting histories or was declared lost.
    fn exclude(&self, node: u16) -> BoxFuture<'_, ()>;

    /// Returns the reasons of the nodes that reject every boot of this node.
    fn rejections(&self) -> BTreeMap<u16, String>;

    /// Removes and returns the roster changes that other nodes have sent because this node's roster is outdated.
    /// Usually there are none.
    fn take_roster_steps(&self) -> Vec<v1::RosterStep>;

    /// Returns the nodes that respond at a different address than the one in the roster.
    fn moved_nodes(&self) -> BTreeMap<u16, SocketAddr>;
}

/// The transport that sends Raft messages over the connections to the other nodes. It sends nothing while this node's
/// [`SilenceFlag`] is set.
pub(crate) struct RaftTransport {
    pub(crate) peers: Arc<dyn Peers>,
    pub(crate) epochs: Arc<Epochs>,
    pub(crate) silent: SilenceFlag,
    /// The nodes that may have another history, whose votes and acknowledgements must not count.
    pub(crate) unmatched_nodes: Arc<Mutex<BTreeSet<u16>>>,
}

/// A flag that stops a node from sending consensus messages. A leader stops serving when another node contradicts its
/// replicated log. It must then fall silent, so that the others elect a new leader. Clones share the flag.
#[derive(Debug, Clone, Default)]
pub(crate) struct SilenceFlag(Arc<std::sync::atomic::AtomicBool>);

impl SilenceFlag {
    pub(crate) fn set(&self, silent: bool) {
        self.0.store(silent, std::sync::atomic::Ordering::Relaxed);
    }

    fn is_set(&self) -> bool {
        self.0.load(std::sync::atomic::Ordering::Relaxed)
    }
}

impl Transport for RaftTransport {
    fn call(&self, to: u64, frame: Bytes, timeout: Duration) -> Call<'_> {
        let call: BoxFuture<'_, Result<Bytes, TransportError>> = Box::pin(async move {
            let node = node_at_seat(&self.epochs, to).ok_or(TransportError::Unreachable { to })?;
            if self.silent.is_set() || self.unmatched_nodes.lock().contains(&node) {
                return Err(TransportError::Unreachable { to });
            }
            match self.peers.ask(node, peer_request::Kind::Raft(frame), timeout).await {
                Ok(peer_response::Result::Raft(reply)) => Ok(reply),
                Ok(_) => Err(TransportError::Broken { to }),
                Err(PeerError::Unreachable(_)) => Err(TransportError::Unreachable { to }),
                Err(PeerError::NoAnswer(_)) => {
                    let timeout_ms = u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX);
                    Err(TransportError::Timeout { to, timeout_ms })
                }
            }
        });
        call
    }
}

/// Returns the node that occupies `seat`, which is its Raft ID.
pub(crate) fn node_at_seat(epochs: &Epochs, seat: u64) -> Option<u16> {
    epochs
        .seats()
        .holder(&epochs.newest().roster, u16::try_from(seat).ok()?)
}

/// Returns the Raft ID of a node, which is its seat.
pub(crate) fn raft_id(epochs: &Epochs, node: u16) -> u64 {
    epochs.seats().seat(node).unwrap_or(node).into()
}
