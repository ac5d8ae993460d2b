//! Helpers for the flood tests: raw QUIC connections to node 1, and the memory use of its process.

use super::{RunningCluster, tls_config};
use prost::Message;
use quinn::crypto::rustls::QuicClientConfig;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use symbolon_client::v1;
use symbolon_wire::frame::{ALPN_CLIENT, server_name};
use symbolon_wire::reply::decode_response;
use symbolon_wire::v1::{request::Kind, response};

/// The time within which an admitted client must be connected, however busy the machine is.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns the address on which node 1 listens.
pub fn first_node_address(run: &RunningCluster) -> SocketAddr {
    run.operator.roster().nodes[0].address.parse().unwrap()
}

/// Returns the QUIC configuration for connecting to node 1 as a client with `identity`.
pub fn quic_config(run: &RunningCluster, identity: symbolon_wire::tls::Identity) -> quinn::ClientConfig {
    let crypto = QuicClientConfig::try_from(tls_config(run, identity, ALPN_CLIENT)).unwrap();
    quinn::ClientConfig::new(Arc::new(crypto))
}

/// Creates a QUIC client endpoint that is bound to `address`.
pub fn endpoint(address: &str) -> quinn::Endpoint {
    quinn::Endpoint::client(address.parse().unwrap()).unwrap()
}

/// Connects to node 1 and waits for its first message. The error explains why no message arrived.
pub async fn connect(
    endpoint: &quinn::Endpoint,
    config: quinn::ClientConfig,
    address: SocketAddr,
) -> Result<quinn::Connection, String> {
    let attempt = async {
        let connecting = endpoint.connect_with(config, address, &server_name(1));
        let connection = connecting
            .map_err(|error| error.to_string())?
            .await
            .map_err(|error| format!("connecting: {error}"))?;
        let greeting = connection.accept_uni().await;
        greeting.map_err(|error| format!("waiting for its first message: {error}"))?;
        Ok(connection)
    };
    let result = tokio::time::timeout(CONNECT_TIMEOUT, attempt).await;
    result.unwrap_or_else(|_| Err("no answer in time".to_owned()))
}

/// Sends one message, complete or not, and returns node 1's answer.
pub async fn send_request(connection: &quinn::Connection, bytes: &[u8]) -> Option<response::Result> {
    let (mut send, mut receive) = connection.open_bi().await.ok()?;
    // The node may answer before it has everything.
    let _ = send.write_all(bytes).await;
    let _ = send.finish();
    let frame = receive.read_to_end(1 << 20).await.ok()?;
    decode_response(frame).ok()?.0.result
}

/// Checks that node 1 accepts a connection with a registered key and answers a status request on it. The error explains
/// the failure.
pub async fn check_served(
    endpoint: &quinn::Endpoint,
    config: quinn::ClientConfig,
    address: SocketAddr,
) -> Result<(), String> {
    let status = v1::Request::from(Kind::Status(v1::StatusRequest::default()));
    let connection = connect(endpoint, config, address).await?;
    match tokio::time::timeout(CONNECT_TIMEOUT, send_request(&connection, &status.encode_to_vec())).await {
        Ok(Some(response::Result::Status(_))) => Ok(()),
        other => Err(format!("no status: {other:?}")),
    }
}

/// Lets an agent retry until it is served, and returns the number of retries: its packets may get lost in the flood,
/// and the token that validates its address may expire meanwhile.
pub async fn retry_until_served(
    run: &RunningCluster,
    endpoint: &quinn::Endpoint,
    config: &quinn::ClientConfig,
) -> usize {
    let (started, mut retries) = (Instant::now(), 0);
    while let Err(error) = check_served(endpoint, config.clone(), first_node_address(run)).await {
        // The node must never treat the agent as an unregistered client.
        assert!(!error.contains("nobody has registered"), "{error}");
        println!("after {:.1} s: {error}", started.elapsed().as_secs_f64());
        retries += 1;
        assert!(
            started.elapsed() < 2 * CONNECT_TIMEOUT,
            "an agent was kept out\n{}",
            run.logs()
        );
    }
    retries
}

/// The memory use of a node's process at one moment, against which later growth is measured.
pub struct MemoryBaseline {
    node: u16,
    pub before_kib: u64,
}

impl MemoryBaseline {
    pub fn measure(run: &mut RunningCluster, node: u16) -> Self {
        let before_kib = resident_kib(run, node);
        Self { node, before_kib }
    }

    /// Returns by how many KiB the node's peak resident memory exceeds the baseline.
    pub fn growth_kib(&self, run: &mut RunningCluster) -> u64 {
        status_kib(run, self.node, "VmHWM:").saturating_sub(self.before_kib)
    }
}

/// Returns the resident memory of a node's process, in KiB.
pub fn resident_kib(run: &mut RunningCluster, node: u16) -> u64 {
    status_kib(run, node, "VmRSS:")
}

fn status_kib(run: &mut RunningCluster, node: u16, field: &str) -> u64 {
    let pid = run.cluster.pid(node).unwrap();
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let line = status.lines().find(|line| line.starts_with(field)).unwrap();
    line.split_whitespace().nth(1).unwrap().parse().unwrap()
}
