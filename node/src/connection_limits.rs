//! Limits the number of connections by kind of client. The memory of one connection is bounded by its windows
//! (`server`) and its share of the budgets (`intake`). With the limits here, the memory of all connections is bounded
//! too.

use quinn::Connection;
use std::net::IpAddr;
use symbolon_crypto::Hash;
use symbolon_http::slots::{SlotGuard, SlotOwner, SlotPool};
use symbolon_wire::frame::CLOSED_OTHER_NODES;
use tokio::sync::oneshot;

/// The maximum number of unfinished handshakes.
const HANDSHAKES_MAX: usize = 512;
/// The maximum number of connections from clients whose keys do not belong to a registered principal.
const UNREGISTERED_MAX: usize = 1_024;
/// The maximum number of connections from clients whose public keys are registered.
const CLIENTS_MAX: usize = 20_000;
/// The maximum number of connections from clients that use the same registered key. Each running command needs its own
/// connection.
const PER_KEY_MAX: usize = 64;
/// The maximum number of connections from each other node. A node needs only one, but has more until its broken
/// connections are detected.
const PER_NODE_MAX: usize = 8;
/// The maximum number of connections that belong neither to a registered key nor to a node: unregistered clients,
/// handshakes, and closed connections, which are remembered for three probe timeouts (RFC 9000, 10.2). Beyond this, new
/// connections are ignored and their senders try again.
const UNKNOWN_MAX: usize = 4_096;

/// The open inbound connections, in a bounded pool for each kind of client.
pub(crate) struct InboundConnections {
    handshakes: SlotPool<oneshot::Sender<()>>,
    unregistered: SlotPool<Connection>,
    clients: SlotPool<Connection>,
    peers: SlotPool<Connection>,
}

impl InboundConnections {
    pub(crate) fn new(nodes: usize) -> Self {
        Self {
            handshakes: SlotPool::new(HANDSHAKES_MAX, HANDSHAKES_MAX),
            unregistered: SlotPool::new(UNREGISTERED_MAX, UNREGISTERED_MAX),
            clients: SlotPool::new(CLIENTS_MAX, PER_KEY_MAX),
            peers: peer_pool(nodes),
        }
    }

    /// Closes all connections, because the cluster's nodes have changed.
    pub(crate) fn close_all(&self) {
        let pools = [&self.unregistered, &self.clients, &self.peers];
        for connection in pools.into_iter().flat_map(SlotPool::occupants) {
            connection.close(CLOSED_OTHER_NODES.into(), b"other nodes are in force");
        }
    }

    /// Returns whether another connection may be accepted while `open` are open.
    pub(crate) fn has_room(&self, open: usize) -> bool {
        open < self.clients.occupied_count() + self.peers.occupied_count() + UNKNOWN_MAX
    }

    /// Reserves one of the limited slots for connection handshakes in progress. The returned receiver completes if
    /// another handshake evicts this one from its slot.
    pub(crate) fn admit_handshake(&self, from: IpAddr) -> (SlotGuard<oneshot::Sender<()>>, oneshot::Receiver<()>) {
        let (eviction_sender, evicted) = oneshot::channel();
        // Dropping the displaced sender ends its handshake.
        let (slot, _displaced) = self.handshakes.admit(SlotOwner::from_address(from), eviction_sender);
        (slot, evicted)
    }

    /// Takes a slot for a connection with an unregistered key.
    pub(crate) fn admit_unregistered(&self, from: IpAddr, connection: &Connection) -> SlotGuard<Connection> {
        let admission = self
            .unregistered
            .admit(SlotOwner::from_address(from), connection.clone());
        close_displaced(admission, b"too many connections by keys that nobody has registered")
    }

    /// Takes a slot for a connection with a registered key.
    pub(crate) fn admit_client(&self, key: Hash, connection: &Connection) -> SlotGuard<Connection> {
        let admission = self.clients.admit(SlotOwner::Key(key), connection.clone());
        close_displaced(admission, b"too many connections by this key")
    }

    /// Counts a connection from another node against the connection limits, until the returned guard is dropped. If
    /// that node has too many connections, its oldest is closed, because it may belong to a process that has exited.
    pub(crate) fn admit_peer(&self, node: u16, connection: &Connection) -> SlotGuard<Connection> {
        let admission = self.peers.admit(SlotOwner::Node(node), connection.clone());
        close_displaced(admission, b"too many connections by this node")
    }
}

fn peer_pool<T>(nodes: usize) -> SlotPool<T> {
    SlotPool::new(PER_NODE_MAX * nodes.max(1), PER_NODE_MAX)
}

fn close_displaced(
    (slot, displaced): (SlotGuard<Connection>, Option<Connection>),
    reason: &[u8],
) -> SlotGuard<Connection> {
    if let Some(displaced) = displaced {
        displaced.close(4_u32.into(), reason);
    }
    slot
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_node_does_not_hold_more_connections_than_it_can_need() {
        let peers = peer_pool(3);
        let (_other, _) = peers.admit(SlotOwner::Node(2), 0);
        let mut slots = Vec::new();
        for id in 1..=1_000_usize {
            let (slot, displaced) = peers.admit(SlotOwner::Node(1), id);
            slots.push(slot);
            let oldest = id.checked_sub(PER_NODE_MAX).filter(|oldest| *oldest > 0);
            assert_eq!(displaced, oldest, "the oldest of that node goes, and nobody else");
        }
        assert_eq!(peers.occupied_count(), PER_NODE_MAX + 1);
    }
}
