//! Connections to the other nodes: one to each, opened when needed, pinned to the roster's identity key.

use bytes::Bytes;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use prost::Message;
use quinn::{ClientConfig, Connection, Endpoint};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use symbolon_crypto::provider::AwsLc;
use symbolon_crypto::secret::SecretBytes;
use symbolon_crypto::sign::VerifyingKey;
use symbolon_custody::admission::BootId;
use symbolon_node_core::fences::Fences;
use symbolon_node_core::{PeerError, peer_requests};
use symbolon_quic::exchange;
use symbolon_state::check_boot;
use symbolon_wire::frame::{decode, server_name};
use symbolon_wire::limits::PEER_ANSWER_BYTES_MAX;
use symbolon_wire::peer_secrets;
use symbolon_wire::roster::Roster;
use symbolon_wire::tls::Leaf;
use symbolon_wire::v1::{self, peer_request, peer_response};
use tokio::sync::{Mutex, mpsc};

/// How long to wait after a failed connection attempt before the peer is tried again.
const RECONNECT_DELAY: Duration = Duration::from_millis(200);
/// The timeout for connecting to a peer.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a connection attempt to one of a node's addresses runs before the next address is tried in parallel.
const HEAD_START: Duration = Duration::from_millis(250);
/// The maximum size of a node's first message on a connection.
const HELLO_BYTES_MAX: usize = 256 * 1024;

/// The maximum number of addresses that are remembered for nodes that are not in this node's roster. Such nodes may
/// have joined under a roster that this node has missed.
const UNKNOWN_PEERS_MAX: usize = 8;

/// The address, TLS configuration and connection of one other node.
struct Peer {
    address: String,
    config: ClientConfig,
    state: Mutex<PeerState>,
}

#[derive(Default)]
struct PeerState {
    connection: Option<Connection>,
    failed_at: Option<Instant>,
    excluded: bool,
}

/// The outbound connections to the other nodes.
pub(crate) struct Peers {
    endpoint: Endpoint,
    peers: BTreeMap<u16, Peer>,
    /// This node's boot statement: the signed announcement of its boot counter and this boot's keys. It is sent first
    /// on every connection.
    introduction: Bytes,
    roster: Arc<Roster>,
    fences: Arc<Fences>,
    /// The channel that reports evidence of a newer boot of this same node. Another node sends that boot's signed keys
    /// when it rejects the current boot as superseded.
    newer_boot_sender: mpsc::UnboundedSender<v1::BootKeys>,
    /// The reasons of the nodes that reject every boot of this node.
    rejections: parking_lot::Mutex<BTreeMap<u16, String>>,
    /// The roster changes that another node has sent, which lead from this node's roster to a later one.
    received_roster_steps: parking_lot::Mutex<Vec<v1::RosterStep>>,
    /// The source address of each node's last connection. A node listens there too, because it has only one socket.
    source_addresses: parking_lot::Mutex<BTreeMap<u16, SocketAddr>>,
    /// The addresses at which moved nodes actually answer, by node index. A node is listed only if it does not answer
    /// at its address in the roster.
    moved_addresses: parking_lot::Mutex<BTreeMap<u16, SocketAddr>>,
    /// Additional hosts to try for nodes that may have moved.
    pub(crate) fallback_hosts: Vec<String>,
    /// The source addresses of connections that claimed to be from a node that the roster does not name.
    unknown_peers: parking_lot::Mutex<BTreeSet<SocketAddr>>,
    /// The nodes at whose addresses a fenced boot has answered.
    nodes_with_older_boots: parking_lot::Mutex<BTreeSet<u16>>,
}

impl Peers {
    /// Creates the set of connections to the other nodes. `configs` holds the index, address and TLS configuration of
    /// each. `introduction` is this node's boot statement, and `fences` holds the newest known boot of each other node.
    /// `fallback_hosts` are additional hosts to try for nodes that may have moved.
    pub(crate) fn new(
        endpoint: Endpoint,
        configs: Vec<(u16, String, ClientConfig)>,
        introduction: &v1::BootKeys,
        (roster, fences): (Arc<Roster>, Arc<Fences>),
        fallback_hosts: Vec<String>,
    ) -> (Self, mpsc::UnboundedReceiver<v1::BootKeys>) {
        let (newer_boot_sender, newer_boots) = mpsc::unbounded_channel();
        let peers = configs
            .into_iter()
            .map(|(node, address, config)| {
                (
                    node,
                    Peer {
                        address,
                        config,
                        state: Mutex::default(),
                    },
                )
            })
            .collect();
        let peers = Self {
            endpoint,
            peers,
            introduction: peer_requests::introduction(introduction),
            roster,
            fences,
            newer_boot_sender,
            rejections: parking_lot::Mutex::default(),
            received_roster_steps: parking_lot::Mutex::default(),
            source_addresses: parking_lot::Mutex::default(),
            moved_addresses: parking_lot::Mutex::default(),
            fallback_hosts,
            unknown_peers: parking_lot::Mutex::default(),
            nodes_with_older_boots: parking_lot::Mutex::default(),
        };
        (peers, newer_boots)
    }

    /// Records the source address of a node that has proved its identity.
    pub(crate) fn record_source_address(&self, node: u16, address: SocketAddr) {
        self.source_addresses.lock().insert(node, address);
    }

    /// Records a possible address of a node whose boot cannot be verified. It may have moved under a roster that this
    /// node has missed.
    pub(crate) fn record_unverified_address(&self, node: u16, address: SocketAddr) {
        self.source_addresses.lock().entry(node).or_insert(address);
    }

    /// Remembers the address of an unknown node: it may have joined under a roster that this node has missed.
    pub(crate) fn note_unknown_peer(&self, address: SocketAddr) {
        let mut unknown_peers = self.unknown_peers.lock();
        if unknown_peers.len() < UNKNOWN_PEERS_MAX {
            unknown_peers.insert(address);
        }
    }

    /// Returns and clears the source addresses of connections that claimed to be from a node that is not in the roster.
    /// Such a node may have joined under a roster that this node has missed.
    pub(crate) fn take_unknown_peers(&self) -> BTreeSet<SocketAddr> {
        std::mem::take(&mut self.unknown_peers.lock())
    }

    /// Stores roster changes that lead to a newer roster. The node's core service later takes and verifies them.
    pub(crate) fn submit_roster_steps(&self, steps: Vec<v1::RosterStep>) {
        *self.received_roster_steps.lock() = steps;
    }

    async fn connection(&self, node: u16) -> Option<Connection> {
        let peer = self.peers.get(&node)?;
        let mut state = peer.state.lock().await;
        if let Some(connection) = &state.connection
            && connection.close_reason().is_none()
        {
            return Some(connection.clone());
        }
        state.connection = None;
        if state.excluded || state.failed_at.is_some_and(|at| at.elapsed() < RECONNECT_DELAY) {
            return None;
        }
        match tokio::time::timeout(CONNECT_TIMEOUT, self.connect(node, peer)).await {
            Ok(Some(connection)) => {
                state.failed_at = None;
                state.connection = Some(connection.clone());
                Some(connection)
            }
            _ => {
                state.failed_at = Some(Instant::now());
                None
            }
        }
    }

    async fn connect(&self, node: u16, peer: &Peer) -> Option<Connection> {
        let connection = self.dial(node, peer).await?;
        if !self.is_newest_boot(node, &connection).await {
            connection.close(6_u32.into(), b"superseded");
            self.nodes_with_older_boots.lock().insert(node);
            return None;
        }
        self.introduce(node, connection).await
    }

    /// Sends this boot's statement, and returns the connection if the other node accepts it.
    async fn introduce(&self, node: u16, connection: Connection) -> Option<Connection> {
        let response = send_request(&connection, self.introduction.clone()).await?;
        match response.result {
            Some(peer_response::Result::Superseded(newer)) => {
                self.report_newer_boot(newer);
                None
            }
            Some(peer_response::Result::Rosters(rosters)) => {
                *self.received_roster_steps.lock() = rosters.steps;
                None
            }
            Some(peer_response::Result::Error(error)) => {
                self.rejections.lock().insert(node, error.message);
                None
            }
            _ => {
                self.rejections.lock().remove(&node);
                Some(connection)
            }
        }
    }

    /// Opens a QUIC connection to a node. Tries all addresses of its host name, because either machine may lack IPv4 or
    /// IPv6. In case the node has moved, the last resorts are the address that it last connected from, and the hosts of
    /// the cluster's address. Each address gets a short head start over the next.
    async fn dial(&self, node: u16, peer: &Peer) -> Option<Connection> {
        let mut addresses = Vec::new();
        let mut failures = vec!["it has no address".to_owned()];
        let roster_address_count = resolve(&peer.address, &mut addresses, &mut failures).await;
        addresses.extend(self.source_addresses.lock().get(&node).copied());
        for host in &self.fallback_hosts {
            resolve(host, &mut addresses, &mut failures).await;
        }
        let mut dialling = FuturesUnordered::new();
        for (index, address) in addresses.iter().enumerate() {
            if addresses.iter().take(index).any(|earlier| earlier == address) {
                continue;
            }
            let delay = HEAD_START * u32::try_from(index).unwrap_or(u32::MAX);
            dialling.push(async move {
                tokio::time::sleep(delay).await;
                let name = server_name(node);
                let connecting = self.endpoint.connect_with(peer.config.clone(), *address, &name);
                let connected = match connecting {
                    Ok(connecting) => connecting.await.map_err(|error| error.to_string()),
                    Err(error) => Err(error.to_string()),
                };
                (index, connected.map_err(|error| format!("{address}: {error}")))
            });
        }
        while let Some((index, connected)) = dialling.next().await {
            match connected {
                Ok(connection) => {
                    let mut moved = self.moved_addresses.lock();
                    match addresses.get(index).filter(|_| index >= roster_address_count) {
                        Some(address) => moved.insert(node, *address),
                        None => moved.remove(&node),
                    };
                    return Some(connection);
                }
                Err(error) => failures.push(error),
            }
        }
        tracing::debug!(node, address = peer.address, why = ?failures, "another node cannot be reached");
        None
    }

    /// Returns whether the process at the other end of `connection` is the newest known boot of `node`. If two
    /// processes run with the same node identity, the older one may be the one that answered.
    async fn is_newest_boot(&self, node: u16, connection: &Connection) -> bool {
        let Some(newest) = self.fences.newest(node) else {
            return true;
        };
        let Some(leaf) = peer_certificate(connection) else {
            return false;
        };
        if newest.tls_key == leaf.key.spki().as_slice() {
            return true;
        }
        // It is another boot. A newer one proves that in the first message, which every node sends.
        let Ok(mut receive) = connection.accept_uni().await else {
            return false;
        };
        let Ok(hello) = receive.read_to_end(HELLO_BYTES_MAX).await else {
            return false;
        };
        let hello: Result<v1::Hello, _> = decode(hello.into(), HELLO_BYTES_MAX);
        let Some(statement) = hello.ok().and_then(|hello| hello.boot) else {
            return false;
        };
        if statement.roster_hash != self.roster.hash.as_slice() {
            // This node may have missed a roster change. The steps to it can be verified, whichever boot sends them.
            let response = send_request(connection, self.introduction.clone()).await;
            if let Some(peer_response::Result::Rosters(rosters)) = response.and_then(|response| response.result) {
                *self.received_roster_steps.lock() = rosters.steps;
            }
            return false;
        }
        let checked = check_boot(&self.roster, &AwsLc, &statement);
        checked.is_some_and(|(index, boot)| index == node && boot.tls_key == leaf.key)
            && BootId::of(&statement) > BootId::of(&newest)
    }

    /// Sends a request, and returns the undecoded response.
    async fn request_raw(&self, node: u16, kind: peer_request::Kind, timeout: Duration) -> Result<Vec<u8>, PeerError> {
        let request: Bytes = v1::PeerRequest { kind: Some(kind) }.encode_to_vec().into();
        let connection = self.connection(node).await.ok_or(PeerError::Unreachable(node))?;
        let response = exchange(&connection, request, PEER_ANSWER_BYTES_MAX);
        match tokio::time::timeout(timeout, response).await {
            Ok(response) => response.map_err(|_| PeerError::NoAnswer(node)),
            Err(_) => {
                // The node is down, paused or cut off. Requests under way may still be answered; later ones open a
                // new connection.
                self.discard_connection(node, &connection).await;
                Err(PeerError::NoAnswer(node))
            }
        }
    }

    fn extract_result(&self, node: u16, response: v1::PeerResponse) -> Result<peer_response::Result, PeerError> {
        match response.result {
            Some(peer_response::Result::Superseded(newer)) => {
                self.report_newer_boot(newer);
                Err(PeerError::NoAnswer(node))
            }
            result => result.ok_or(PeerError::NoAnswer(node)),
        }
    }

    fn report_newer_boot(&self, newer: v1::BootKeys) {
        // The receiver lives as long as the node.
        let _ = self.newer_boot_sender.send(newer);
    }

    /// Removes `connection` from the node's state, so that later requests open a new connection.
    async fn discard_connection(&self, node: u16, connection: &Connection) {
        let Some(peer) = self.peers.get(&node) else { return };
        let mut state = peer.state.lock().await;
        if state
            .connection
            .as_ref()
            .is_some_and(|current| current.stable_id() == connection.stable_id())
        {
            state.connection = None;
        }
    }
}

/// Resolves `host`, and appends its socket addresses to `addresses`, or the error to `failures`. Returns the new length
/// of `addresses`.
async fn resolve(host: &str, addresses: &mut Vec<SocketAddr>, failures: &mut Vec<String>) -> usize {
    match tokio::net::lookup_host(host).await {
        Ok(resolved) => addresses.extend(resolved),
        Err(error) => failures.push(format!("{host}: {error}")),
    }
    addresses.len()
}

impl symbolon_node_core::Peers for Peers {
    fn nodes(&self) -> Vec<u16> {
        self.peers.keys().copied().collect()
    }

    fn ask(
        &self,
        node: u16,
        kind: peer_request::Kind,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<peer_response::Result, PeerError>> {
        Box::pin(async move {
            let response = self.request_raw(node, kind, timeout).await?;
            let response = decode(response.into(), PEER_ANSWER_BYTES_MAX);
            self.extract_result(node, response.map_err(|_| PeerError::NoAnswer(node))?)
        })
    }

    fn ask_older_boot(
        &self,
        node: u16,
        kind: peer_request::Kind,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<peer_response::Result, PeerError>> {
        // The connection is not kept, so that no other request can use it.
        let exchange = async move {
            self.nodes_with_older_boots.lock().take(&node)?;
            let connection = self
                .introduce(node, self.dial(node, self.peers.get(&node)?).await?)
                .await?;
            send_request(&connection, v1::PeerRequest { kind: Some(kind) }.encode_to_vec().into()).await
        };
        Box::pin(async move {
            let response = tokio::time::timeout(CONNECT_TIMEOUT + timeout, exchange).await;
            self.extract_result(node, response.ok().flatten().ok_or(PeerError::NoAnswer(node))?)
        })
    }

    fn ask_for_secret(
        &self,
        node: u16,
        kind: peer_request::Kind,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<(peer_response::Result, SecretBytes), PeerError>> {
        Box::pin(async move {
            let response = self.request_raw(node, kind, timeout).await?;
            let (response, secret) = peer_secrets::decode(response).map_err(|_| PeerError::NoAnswer(node))?;
            Ok((self.extract_result(node, response)?, secret))
        })
    }

    fn is_responding<'a>(&'a self, node: u16, tls_key: &'a VerifyingKey) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            let Some(connection) = self.connection(node).await else {
                return false;
            };
            let request = v1::PeerRequest {
                kind: Some(peer_request::Kind::Gossip(v1::Gossip::default())),
            };
            peer_certificate(&connection).is_some_and(|leaf| leaf.key == *tls_key)
                && send_request(&connection, request.encode_to_vec().into())
                    .await
                    .is_some()
        })
    }

    fn disconnect_old_boot(&self, node: u16) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let Some(peer) = self.peers.get(&node) else { return };
            let mut state = peer.state.lock().await;
            state.failed_at = None;
            let newest = self.fences.newest(node);
            let is_older_boot = |connection: &mut Connection| match (&newest, peer_certificate(connection)) {
                (Some(newest), Some(leaf)) => newest.tls_key != leaf.key.spki().as_slice(),
                _ => false,
            };
            if let Some(connection) = state.connection.take_if(is_older_boot) {
                connection.close(6_u32.into(), b"superseded");
            }
        })
    }

    fn exclude(&self, node: u16) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let Some(peer) = self.peers.get(&node) else { return };
            let mut state = peer.state.lock().await;
            state.excluded = true;
            if let Some(connection) = state.connection.take() {
                connection.close(1_u32.into(), b"excluded");
            }
        })
    }

    fn rejections(&self) -> BTreeMap<u16, String> {
        self.rejections.lock().clone()
    }

    fn take_roster_steps(&self) -> Vec<v1::RosterStep> {
        std::mem::take(&mut self.received_roster_steps.lock())
    }

    fn moved_nodes(&self) -> BTreeMap<u16, SocketAddr> {
        self.moved_addresses.lock().clone()
    }
}

/// Returns the certificate that the other end presented.
fn peer_certificate(connection: &Connection) -> Option<Leaf> {
    let certificates = connection.peer_identity()?;
    let certificates = certificates
        .downcast::<Vec<rustls::pki_types::CertificateDer<'static>>>()
        .ok()?;
    Leaf::parse(certificates.first()?).ok()
}

/// Sends a request, and returns the other node's answer if there is one.
async fn send_request(connection: &Connection, request: Bytes) -> Option<v1::PeerResponse> {
    let response = exchange(connection, request, PEER_ANSWER_BYTES_MAX).await.ok()?;
    decode(response.into(), PEER_ANSWER_BYTES_MAX).ok()
}
