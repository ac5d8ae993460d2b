//! A sealed node, which waits for its operators: it listens, and answers only them.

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
use symbolon_http::places::{Admitted, Crowd, SlotOwner};
use symbolon_wire::frame::{ALPN_UNSEAL, CLOSED_SEALED};
use symbolon_wire::rosters::Rosters;
use symbolon_wire::v1;
use tokio::sync::oneshot;
use tokio::task::JoinSet;

/// Simultaneous connections of clients that are not operators. The newest always gets a place, so that a flood keeps no
/// operator out.
const STRANGERS_MAX: usize = 256;
/// Once the node is open, connections get this long to finish: the operator who opened it still needs the answer.
const FINISH_WITHIN: Duration = Duration::from_millis(500);
/// Time for sending the packets that close those connections.
const CLOSE_WITHIN: Duration = Duration::from_millis(10);

/// Waits until enough operators have given their parts; returns false if the node must stop instead. The open node goes
/// on with `socket`.
pub(crate) async fn wait(
    config: &Config,
    rosters: &Rosters,
    unsealing: &Arc<Unsealing>,
    socket: &UdpSocket,
    stop: &Stop,
) -> Result<bool, RunError> {
    let leaf = run::leaf(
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
        let routes = http::of_waiting(config.node, "sealed", unsealing.sealed.subscribe());
        tokio::spawn(http::serve(routes, http.listen))
    });
    let strangers = Crowd::new(STRANGERS_MAX, STRANGERS_MAX);
    let mut sealed = unsealing.sealed.subscribe();
    let mut visits = JoinSet::new();
    loop {
        let waits = sealed.borrow_and_update().clone();
        let Some(waits) = waits else { break };
        tracing::warn!("sealed: {waits}: symbolon ceremony unseal");
        // Reports the service as started: operators may take longer than a service manager waits. There may be none.
        let status = format!("sealed: {waits}");
        let _ = sd_notify::notify(&[sd_notify::NotifyState::Status(&status), sd_notify::NotifyState::Ready]);
        loop {
            tokio::select! {
                _ = sealed.changed() => break,
                () = stop.ordered() => return Ok(false),
                // Frees finished tasks. A panic in one has been reported.
                Some(_) = visits.join_next() => {}
                incoming = endpoint.accept() => if let Some(incoming) = incoming {
                    let (held, wanted) = oneshot::channel();
                    let (place, displaced) = strangers.enter(SlotOwner::at(incoming.remote_address().ip()), held);
                    if let Some(displaced) = displaced {
                        // It may have just ended.
                        let _ = displaced.send(());
                    }
                    let visit = visit(incoming, place, Arc::clone(unsealing), hello.clone(), waits.clone());
                    visits.spawn(async move {
                        tokio::select! {
                            () = visit => {}
                            // If an operator gives the place back, nothing is sent here, and the connection stays.
                            Ok(()) = wanted => {}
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
    release_socket(endpoint, visits).await.map_err(RunError::Runtime)?;
    Ok(true)
}

/// Ends the sealed node's connections, and stops reading from its socket.
///
/// A client that connects meanwhile must reach the open node: its packets wait in the socket, or it sends them again. So
/// the endpoint is not closed, because a closed endpoint refuses new connections.
async fn release_socket(endpoint: Endpoint, mut visits: JoinSet<()>) -> std::io::Result<()> {
    let finished = async { while visits.join_next().await.is_some() {} };
    // Connections that take longer are closed when their tasks are dropped.
    let _ = tokio::time::timeout(FINISH_WITHIN, finished).await;
    visits.shutdown().await;
    let _ = tokio::time::timeout(CLOSE_WITHIN, endpoint.wait_idle()).await;
    // The endpoint lives on while its connections drain, and would take packets that are meant for the open node. It
    // also keeps reading from its previous socket, so it has to be moved twice.
    for _ in 0..2 {
        endpoint.rebind(UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?)?;
    }
    Ok(())
}

async fn visit(
    incoming: Incoming,
    place: Admitted<oneshot::Sender<()>>,
    unsealing: Arc<Unsealing>,
    hello: Bytes,
    waits: String,
) {
    let Ok(connecting) = incoming.accept() else { return };
    let Ok(Ok(connection)) = tokio::time::timeout(server::HANDSHAKE, connecting).await else {
        return;
    };
    match server::shown_by(&connection) {
        Some((leaf, protocol)) if protocol == ALPN_UNSEAL => {
            unseal::serve(&connection, &leaf.key, &unsealing, &hello, place, || None).await;
        }
        // Clients show the reason to their users.
        _ => {
            let waits = unsealing.no_room().unwrap_or(waits);
            connection.close(CLOSED_SEALED.into(), waits.as_bytes());
        }
    }
}
