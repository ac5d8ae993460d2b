//! The node's QUIC server. It accepts connections, introduces itself, and answers one request on each stream.

use crate::connection_limits::InboundConnections;
use crate::peers::Peers;
use crate::streams::{self, ReceivedMessage};
use crate::unseal::{self, Unsealing};
use bytes::Bytes;
use quinn::{Connection, Endpoint, Incoming, RecvStream, SendStream, VarInt};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use symbolon_custody::admission::BootId;
use symbolon_http::slots::SlotGuard;
use symbolon_node_core::message_memory::{Budgets, ReceiveError};
use symbolon_node_core::peer_requests::{self, IntroductionError};
use symbolon_node_core::requests::{self, Client, error_frame, is_registered};
use symbolon_node_core::{Member, count, error};
use symbolon_wire::Code;
use symbolon_wire::frame::{ALPN_PEER, ALPN_UNSEAL, decode};
use symbolon_wire::limits::{PEER_FRAME_BYTES_MAX, REQUEST_BYTES_MAX, STRANGER_REQUEST_BYTES_MAX};
use symbolon_wire::tls::Leaf;
use symbolon_wire::v1;
use tokio::sync::oneshot;

/// The state that all connections share.
pub(crate) struct Server {
    /// The node's core service, which answers requests.
    pub(crate) member: Arc<Member>,
    /// The connections that this node has opened to the other nodes.
    pub(crate) peers: Arc<Peers>,
    /// The connections that others have opened to this node.
    pub(crate) inbound: InboundConnections,
    /// This node's progress in being unsealed. It handles the unseal requests of operators.
    pub(crate) unsealing: Arc<Unsealing>,
}

/// The number of open connections above which a client must first validate its address (RFC 9000, 8.1.2).
const ADDRESS_VALIDATION_THRESHOLD: usize = 64;
/// The maximum number of connections that wait to be accepted.
const PENDING_CONNECTIONS_MAX: usize = 4_096;
/// The maximum number of bytes that are buffered for one connection that waits to be accepted.
const PENDING_BYTES_EACH: u64 = 16 * 1024;
/// The maximum number of bytes that are buffered for all connections that wait to be accepted.
const PENDING_BYTES_TOTAL: u64 = 8 * 1024 * 1024;
/// The maximum number of QUIC streams that one client may have open.
const CLIENT_STREAMS: u32 = 256;
/// The maximum number of QUIC streams that another node may have open, for Raft append requests and forwarded commands.
const PEER_STREAMS: u32 = 4_096;
/// The QUIC receive window of a client connection, in bytes. It bounds the memory of streams whose data arrives out of
/// order. Each gap in a stream costs extra memory, but quinn bounds that too: it closes a connection whose stream is in
/// more than 1,024 pieces.
const CLIENT_WINDOW: u32 = 1024 * 1024;
/// The receive window of another node's connection, in bytes.
pub(crate) const PEER_WINDOW: u32 = 16 * 1024 * 1024;
/// The receive window, in bytes, of a connection from a client whose key is not registered.
const UNREGISTERED_WINDOW: u32 = 64 * 1024;
/// The maximum number of streams that a connection with an unregistered key may have open.
const UNREGISTERED_STREAMS: u32 = 4;
/// The maximum number of unacknowledged bytes on one connection.
const SEND_WINDOW: u64 = 4 * 1024 * 1024;
/// How long a client may take to read a whole response. After that, the response is dropped and its memory is released.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long another node may take to read a response. A peer always has room to receive the response, so only a dead or
/// malicious one takes longer.
const PEER_RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// The time limit for the handshake of a new connection.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum size of the first message from another node.
const INTRODUCTION_BYTES_MAX: usize = 64 * 1024;
/// How long an unregistered client's connection may be idle before it is closed.
const UNREGISTERED_IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the QUIC transport settings of the node's server. Every connection starts with the limits of an unregistered
/// client.
pub(crate) fn transport() -> quinn::TransportConfig {
    let mut transport = quinn::TransportConfig::default();
    transport
        .max_concurrent_bidi_streams(VarInt::from_u32(UNREGISTERED_STREAMS))
        .max_concurrent_uni_streams(VarInt::from_u32(1))
        .receive_window(VarInt::from_u32(UNREGISTERED_WINDOW))
        .stream_receive_window(VarInt::from_u32(1024 * 1024))
        .send_window(SEND_WINDOW)
        .datagram_receive_buffer_size(None)
        .keep_alive_interval(Some(Duration::from_secs(10)));
    transport
}

/// Bounds the memory of connections that are not accepted yet.
pub(crate) fn limit_pending_connections(server: &mut quinn::ServerConfig) {
    server
        .max_incoming(PENDING_CONNECTIONS_MAX)
        .incoming_buffer_size(PENDING_BYTES_EACH)
        .incoming_buffer_size_total(PENDING_BYTES_TOTAL);
}

/// Refuses the connections that wait to be accepted. They would get the certificate of the previous boot, so a peer would
/// take that boot for alive, and reject the new one as a second process.
pub(crate) async fn refuse_pending(endpoint: &Endpoint) {
    for _ in 0..PENDING_CONNECTIONS_MAX {
        let Ok(Some(incoming)) = tokio::time::timeout(Duration::ZERO, endpoint.accept()).await else {
            return;
        };
        incoming.refuse();
    }
}

/// Accepts connections until the endpoint closes.
pub(crate) async fn serve(server: Arc<Server>, endpoint: Endpoint) {
    while let Some(incoming) = endpoint.accept().await {
        let open = endpoint.open_connections();
        if open > ADDRESS_VALIDATION_THRESHOLD && !incoming.remote_address_validated() {
            // The client comes back with a token that proves its address.
            if let Err(unretried) = incoming.retry() {
                unretried.into_incoming().refuse();
            }
            continue;
        }
        if !server.inbound.has_room(open) {
            incoming.ignore();
            continue;
        }
        let handshake = server.inbound.admit_handshake(incoming.remote_address().ip());
        let server = Arc::clone(&server);
        tokio::spawn(async move {
            let connection_count = &server.member.counters.connections;
            count(connection_count);
            handle_connection(&server, incoming, handshake).await;
            connection_count.fetch_sub(1, Ordering::Relaxed);
        });
    }
}

/// A TLS handshake's place in the bounded pool of unfinished handshakes, and a receiver that completes when another
/// handshake evicts it.
type Handshake = (SlotGuard<oneshot::Sender<()>>, oneshot::Receiver<()>);

async fn handle_connection(server: &Server, incoming: Incoming, (slot, evicted): Handshake) {
    let source = incoming.remote_address().ip();
    let Ok(connecting) = incoming.accept() else { return };
    let connected = tokio::select! {
        connected = tokio::time::timeout(HANDSHAKE_TIMEOUT, connecting) => connected,
        _ = evicted => return,
    };
    let Ok(Ok(connection)) = connected else {
        tracing::debug!(%source, "a handshake failed");
        return;
    };
    let Some((leaf, protocol)) = peer_certificate_and_protocol(&connection) else {
        return connection.close(2_u32.into(), b"certificate");
    };
    if protocol == ALPN_PEER {
        drop(slot);
        return serve_peer(server, &connection, &leaf).await;
    }
    if protocol == ALPN_UNSEAL {
        let member = &server.member;
        let operators = || Some(member.published.load().operators(&member.roster));
        let unsealing = &server.unsealing;
        return unseal::serve(&connection, &leaf.key, unsealing, &member.hello, slot, operators).await;
    }
    let client = Client::new(leaf.key.fingerprint(), source);
    let client_slot = client_slot(server, &connection, &client);
    drop(slot);
    serve_client(server, &connection, client, client_slot).await;
}

/// The place that a client's connection takes under the node's connection limits. It counts against the pool for
/// unregistered clients until the client's key is registered. Registered clients have their own pool, so that a flood
/// of unregistered clients cannot keep them out.
struct ClientSlot {
    is_unregistered: bool,
    _slot: SlotGuard<Connection>,
}

fn client_slot(server: &Server, connection: &Connection, client: &Client) -> ClientSlot {
    if !is_registered(&server.member, client) {
        return ClientSlot {
            is_unregistered: true,
            _slot: server.inbound.admit_unregistered(client.source, connection),
        };
    }
    connection.set_receive_window(VarInt::from_u32(CLIENT_WINDOW));
    connection.set_max_concurrent_bi_streams(VarInt::from_u32(CLIENT_STREAMS));
    ClientSlot {
        is_unregistered: false,
        _slot: server.inbound.admit_client(client.key, connection),
    }
}

/// Answers a client's requests. The client has low limits until its key is registered.
async fn serve_client(server: &Server, connection: &Connection, client: Client, mut client_slot: ClientSlot) {
    let member = &server.member;
    if send_hello(&member.hello, connection).await.is_none() {
        return;
    }
    loop {
        upgrade_if_registered(server, connection, &client, &mut client_slot);
        let accepting = connection.accept_bi();
        let accepted = if client_slot.is_unregistered {
            match tokio::time::timeout(UNREGISTERED_IDLE_TIMEOUT, accepting).await {
                Ok(accepted) => accepted,
                Err(_) => return connection.close(5_u32.into(), b"idle, by a key that nobody has registered"),
            }
        } else {
            accepting.await
        };
        let Ok((send, receive)) = accepted else { return };
        // Checked again: the key may have been registered while the client was silent.
        upgrade_if_registered(server, connection, &client, &mut client_slot);
        let (budgets, bytes_max) = match client_slot.is_unregistered {
            false => (member.memory_budgets.of_client(&client.budgets), REQUEST_BYTES_MAX),
            true => (member.memory_budgets.of_unregistered(), STRANGER_REQUEST_BYTES_MAX),
        };
        let member = Arc::clone(member);
        let client = client.clone();
        let is_unregistered = client_slot.is_unregistered;
        let streams = (send, receive);
        tokio::spawn(async move {
            handle_request(&member, client, is_unregistered, (&budgets, bytes_max), streams).await;
        });
    }
}

/// Raises the resource limits of an unregistered client's connection, if the client's key has been registered in the
/// meantime.
fn upgrade_if_registered(server: &Server, connection: &Connection, client: &Client, client_slot: &mut ClientSlot) {
    if client_slot.is_unregistered && is_registered(&server.member, client) {
        *client_slot = self::client_slot(server, connection, client);
    }
}

/// Returns the other end's certificate, and the negotiated protocol.
pub(crate) fn peer_certificate_and_protocol(connection: &Connection) -> Option<(Leaf, Vec<u8>)> {
    let certificates = connection.peer_identity()?;
    let certificates = certificates
        .downcast::<Vec<rustls::pki_types::CertificateDer<'static>>>()
        .ok()?;
    let leaf = Leaf::parse(certificates.first()?).ok()?;
    let data = connection
        .handshake_data()?
        .downcast::<quinn::crypto::rustls::HandshakeData>()
        .ok()?;
    Some((leaf, data.protocol?))
}

/// Sends the first message of every connection: the roster chain and the boot statement. Returns `None` if the peer
/// does not accept it.
pub(crate) async fn send_hello(hello: &Bytes, connection: &Connection) -> Option<()> {
    let sending = async {
        let mut send = connection.open_uni().await.ok()?;
        send.write_chunk(hello.clone()).await.ok()?;
        // A stream that the peer has already closed does not need to be finished.
        let _ = send.finish();
        Some(())
    };
    tokio::time::timeout(HANDSHAKE_TIMEOUT, sending).await.ok()?
}

async fn handle_request(
    member: &Arc<Member>,
    client: Client,
    is_unregistered: bool,
    (budgets, bytes_max): (&Budgets, usize),
    (mut send, mut receive): (SendStream, RecvStream),
) {
    count(&member.counters.requests);
    // `_large` lives until the client has taken the answer.
    let (frame, _large) = match streams::read_message(&mut receive, bytes_max, budgets).await {
        Ok(ReceivedMessage { bytes, permits: held }) => {
            let client_stopped = send.stopped();
            let response = requests::answer(member, client, is_unregistered, bytes, client_stopped).await;
            drop(held);
            match response {
                Some(response) => response,
                None => return,
            }
        }
        Err(ReceiveError::Gone) => return,
        Err(cause) => (error_frame(receive_error(member, cause, bytes_max)), None),
    };
    // A client that has disconnected is not an error.
    match tokio::time::timeout(RESPONSE_TIMEOUT, send.write_all(frame.as_ref())).await {
        Ok(Ok(())) => drop(send.finish()),
        Ok(Err(_)) => {}
        Err(_) => drop(send.reset(1_u32.into())),
    }
}

/// Returns the error for a request that could not be received.
fn receive_error(member: &Member, cause: ReceiveError, bytes_max: usize) -> v1::Error {
    match cause {
        ReceiveError::TooLarge if bytes_max < REQUEST_BYTES_MAX => error(
            Code::UnknownKey,
            format!("the connection's key belongs to no live principal, and may send at most {bytes_max} bytes"),
            "ask an operator to register it: symbolon agent register",
        ),
        ReceiveError::TooLarge => {
            count(&member.counters.malformed);
            let message = format!("a request has at most {bytes_max} bytes");
            error(Code::TooLarge, message, "send a smaller value")
        }
        ReceiveError::Late => error(
            Code::Timeout,
            "the request was not received completely in time",
            "send it again",
        ),
        ReceiveError::Full | ReceiveError::Gone => error(
            Code::Overloaded,
            "too many requests arrive at once",
            "try again after a pause",
        ),
    }
}

/// Serves a connection from another node. That node must first send its boot statement, the signed announcement of its
/// current keys. The announced TLS key must be the connection's, and the node's identity key must have issued the
/// certificate.
///
/// A connection with a node's certificate takes a slot reserved for that node, so that it gets in even during a flood
/// of unregistered clients.
async fn serve_peer(server: &Server, connection: &Connection, leaf: &Leaf) {
    let member = &server.member;
    let is_issuer = |identity| leaf.issued_by(identity, member.provider.as_ref()).is_ok();
    let reject = || {
        tracing::warn!(source = %connection.remote_address(), "a connection falsely claims to be a node");
        connection.close(3_u32.into(), b"not a node");
    };
    let claimed_node = member.roster.nodes.iter().find(|node| is_issuer(&node.identity));
    let Some(claimed_node) = claimed_node.map(|node| node.index) else {
        server.peers.note_unknown_peer(connection.remote_address());
        return reject();
    };
    let _slot = server.inbound.admit_peer(claimed_node, connection);
    let Some((node, statement, budgets)) = authenticate_peer(member, connection, leaf, claimed_node).await else {
        server
            .peers
            .record_unverified_address(claimed_node, connection.remote_address());
        return reject();
    };
    match member.fences.superseding(node, &BootId::of(&statement)) {
        None => server.peers.record_source_address(node, connection.remote_address()),
        Some(_) => server
            .peers
            .record_unverified_address(node, connection.remote_address()),
    }
    connection.set_max_concurrent_bi_streams(VarInt::from_u32(PEER_STREAMS));
    connection.set_receive_window(VarInt::from_u32(PEER_WINDOW));
    let statement = Arc::new(statement);
    while let Ok((send, receive)) = connection.accept_bi().await {
        if !member.accepts_connections_of(node) {
            return connection.close(1_u32.into(), b"excluded");
        }
        let member = Arc::clone(member);
        let budgets = budgets.clone();
        let statement = Arc::clone(&statement);
        tokio::spawn(async move { handle_peer_request(&member, (node, &statement), &budgets, send, receive).await });
    }
}

/// Exchanges the first messages with another node, and verifies its boot statement. `certified_node` is the node whose
/// identity key issued the certificate. Returns the node's index, its boot statement, and the memory budgets for its
/// messages.
async fn authenticate_peer(
    member: &Arc<Member>,
    connection: &Connection,
    leaf: &Leaf,
    certified_node: u16,
) -> Option<(u16, v1::BootKeys, Budgets)> {
    send_hello(&member.hello, connection).await?;
    let first_stream = tokio::time::timeout(HANDSHAKE_TIMEOUT, connection.accept_bi())
        .await
        .ok()?;
    let (mut send, mut receive) = first_stream.ok()?;
    let unregistered_budgets = member.memory_budgets.of_unregistered();
    let message = streams::read_message(&mut receive, INTRODUCTION_BYTES_MAX, &unregistered_budgets).await;
    let request: v1::PeerRequest = decode(message.ok()?.bytes, INTRODUCTION_BYTES_MAX).ok()?;
    match peer_requests::verify_introduction(member, certified_node, &leaf.key, &request) {
        Ok(statement) => {
            send.write_all(&peer_requests::introduction_ack()).await.ok()?;
            send.finish().ok()?;
            Some((
                certified_node,
                statement,
                member.memory_budgets.of_peer(certified_node)?,
            ))
        }
        Err(IntroductionError::Rejected(refusal)) => {
            send.write_all(&refusal).await.ok()?;
            send.finish().ok()?;
            // Lets the peer read the reason before the connection ends.
            let _ = tokio::time::timeout(HANDSHAKE_TIMEOUT, send.stopped()).await;
            None
        }
        Err(IntroductionError::Untrusted) => None,
    }
}

async fn handle_peer_request(
    member: &Arc<Member>,
    (node, statement): (u16, &v1::BootKeys),
    budgets: &Budgets,
    mut send: SendStream,
    mut receive: RecvStream,
) {
    // `held` lives as long as the message is processed.
    let ReceivedMessage { bytes, permits: _held } =
        match streams::read_message(&mut receive, PEER_FRAME_BYTES_MAX, budgets).await {
            Ok(message) => message,
            Err(ReceiveError::TooLarge) => {
                count(&member.counters.malformed);
                return tracing::warn!(node, "a node sent more than {PEER_FRAME_BYTES_MAX} bytes at once");
            }
            Err(_) => return,
        };
    let Some(frame) = peer_requests::answer(member, (node, statement), bytes).await else {
        return;
    };
    // A node that has disconnected is not an error, and no reason to wait.
    match tokio::time::timeout(PEER_RESPONSE_TIMEOUT, send.write_all(&frame)).await {
        Ok(Ok(())) => drop(send.finish()),
        Ok(Err(_)) => {}
        Err(_) => drop(send.reset(1_u32.into())),
    }
}
