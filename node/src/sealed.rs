//! Runs a sealed node, which listens but answers only the operators who unseal it.

use crate::config::Config;
use crate::http;
use crate::run::{self, RunError};
use crate::server;
use crate::stop::Stop;
use crate::token::{random_secret, rng};
use crate::unseal::{self, Unsealing};
use bytes::Bytes;
use prost::Message;
use quinn::{Endpoint, Incoming};
use std::net::{Ipv4Addr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;
use symbolon_crypto::sign::SigningKey;
use symbolon_http::slots::{SlotGuard, SlotOwner, SlotPool};
use symbolon_wire::frame::{ALPN_UNSEAL, CLOSED_SEALED};
use symbolon_wire::rosters::Rosters;
use symbolon_wire::v1;
use tokio::sync::oneshot;
use tokio::task::JoinSet;

/// The maximum number of concurrent connections to a sealed node from clients that are not operators. The newest
/// connection is always accepted, so that a flood of connections cannot keep an operator out.
const UNREGISTERED_MAX: usize = 256;
/// How long connections may take to finish once the node is unsealed. The operator who unsealed it still needs the
/// response.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(500);
/// The time allowed, after unsealing, for sending the packets that close the remaining connections.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(10);

/// Waits until enough operators have contributed to unseal the node. Returns false if the node must stop instead. The
/// unsealed node continues to use `socket`.
pub(crate) async fn wait_until_unsealed(
    config: &Config,
    rosters: &Rosters,
    unsealing: &Arc<Unsealing>,
    socket: &UdpSocket,
    stop: &Stop,
) -> Result<bool, RunError> {
    let leaf = run::issue_certificate(
        rosters.newest(),
        unsealing.token(),
        config.node,
        &SigningKey::generate(&mut rng()?),
    )?;
    let socket = socket.try_clone().map_err(RunError::Runtime)?;
    let endpoint = run::endpoint(&leaf, &random_secret()?, socket)?;
    let hello = v1::Hello {
        protocol: symbolon_wire::PROTOCOL,
        rosters: rosters.shown()?,
        boot: None,
        software: env!("CARGO_PKG_VERSION").to_owned(),
    };
    let hello = Bytes::from(hello.encode_to_vec());
    let health = config.http.as_ref().map(|http| {
        let routes = http::waiting_routes(config.node, "sealed", unsealing.sealed.subscribe());
        tokio::spawn(http::serve(routes, http.listen))
    });
    let unregistered_slots = SlotPool::new(UNREGISTERED_MAX, UNREGISTERED_MAX);
    let mut sealed = unsealing.sealed.subscribe();
    let mut connections = JoinSet::new();
    loop {
        let wait_reason = sealed.borrow_and_update().clone();
        let Some(wait_reason) = wait_reason else { break };
        tracing::warn!("sealed: {wait_reason}: symbolon ceremony unseal");
        // Report the service as started, because operators may take longer than a service manager waits. The error is
        // ignored because there may be no service manager.
        let status = format!("sealed: {wait_reason}");
        let _ = sd_notify::notify(&[sd_notify::NotifyState::Status(&status), sd_notify::NotifyState::Ready]);
        loop {
            tokio::select! {
                _ = sealed.changed() => break,
                () = stop.requested() => return Ok(false),
                // Frees finished tasks. A panic in one has been reported.
                Some(_) = connections.join_next() => {}
                incoming = endpoint.accept() => if let Some(incoming) = incoming {
                    let (eviction_sender, evicted) = oneshot::channel();
                    let (slot, displaced) = unregistered_slots.admit(SlotOwner::from_address(incoming.remote_address().ip()), eviction_sender);
                    if let Some(displaced) = displaced {
                        // It may have just ended.
                        let _ = displaced.send(());
                    }
                    let serving = handle_connection(incoming, slot, Arc::clone(unsealing), hello.clone(), wait_reason.clone());
                    connections.spawn(async move {
                        tokio::select! {
                            () = serving => {}
                            // If an operator releases the slot, nothing is sent here, and the connection stays open.
                            Ok(()) = evicted => {}
                        }
                    });
                },
            }
        }
    }
    if let Some(health) = health {
        health.abort();
        // The port is free once the task has ended; its cancellation is expected.
        let _ = health.await;
    }
    release_socket(endpoint, connections).await.map_err(RunError::Runtime)?;
    Ok(true)
}

/// Closes the connections that the node accepted while it was sealed or joining, and stops reading from its socket, so
/// that the running node can take over.
///
/// The QUIC endpoint is not closed, because it would then refuse new connections. A client that connects meanwhile must
/// reach the unsealed node: its packets wait in the socket, or it sends them again.
pub(crate) async fn release_socket(endpoint: Endpoint, mut connections: JoinSet<()>) -> std::io::Result<()> {
    let finished = async { while connections.join_next().await.is_some() {} };
    // Connections that take longer are closed when their tasks are dropped.
    let _ = tokio::time::timeout(DRAIN_TIMEOUT, finished).await;
    connections.shutdown().await;
    let _ = tokio::time::timeout(CLOSE_TIMEOUT, endpoint.wait_idle()).await;
    // The endpoint lives on while its connections drain, and would take packets that are meant for the open node. It
    // also keeps reading from its previous socket, so it has to be moved twice.
    for _ in 0..2 {
        endpoint.rebind(UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?)?;
    }
    Ok(())
}

async fn handle_connection(
    incoming: Incoming,
    slot: SlotGuard<oneshot::Sender<()>>,
    unsealing: Arc<Unsealing>,
    hello: Bytes,
    wait_reason: String,
) {
    let Ok(connecting) = incoming.accept() else { return };
    let Ok(Ok(connection)) = tokio::time::timeout(server::HANDSHAKE_TIMEOUT, connecting).await else {
        return;
    };
    match server::peer_certificate_and_protocol(&connection) {
        Some((leaf, protocol)) if protocol == ALPN_UNSEAL => {
            unseal::serve(&connection, &leaf.key, &unsealing, &hello, slot, || None).await;
        }
        // Clients show the reason to their users.
        _ => {
            let wait_reason = unsealing.low_disk_warning().unwrap_or(wait_reason);
            connection.close(CLOSED_SEALED.into(), wait_reason.as_bytes());
        }
    }
}
