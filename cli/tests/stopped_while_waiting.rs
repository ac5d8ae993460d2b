//! Tests a node just after operators have unsealed it: it must not refuse connections, and its audit log must stay
//! valid if it is stopped.

use std::sync::Arc;
use std::time::{Duration, Instant};

use quinn::crypto::rustls::QuicClientConfig;
use quinn::{Connecting, ConnectionError, TransportErrorCode};
use symbolon_crypto::provider::AwsLc;
use symbolon_devcluster::Spec;
use symbolon_wire::frame::{ALPN_UNSEAL, server_name};
use symbolon_wire::tls;
use tokio::task::JoinSet;

use crate::on_a_cluster::{World, text};

const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

impl World {
    /// Starts a cluster whose nodes must be unsealed by one of its two operators after a restart.
    async fn with_unseal_keys() -> Self {
        let spec = Spec {
            operators: 2,
            unseal: "quorum",
            ..Spec::default()
        };
        let world = Self::with(spec).await;
        world.ok(&["policy", "apply", "policies"]);
        world.run_as_both_operators(&["ceremony", "init", "keys.ceremony"]);
        world.run_as_both_operators(&["ceremony", "unseal"]);
        world.wait_for_replication();
        world
    }

    /// Runs a ceremony command as each of the two operators. Nodes may be down.
    fn run_as_both_operators(&self, args: &[&str]) {
        for operator in ["op-1", "op-2"] {
            let identity = self.cluster.paths().identity(operator);
            let output = self
                .command(&identity, &[args, &["--plain"]].concat())
                .output()
                .unwrap();
            // Exit code 6 means that a node is unavailable.
            assert!(
                matches!(output.status.code(), Some(0 | 6)),
                "{args:?}: {}",
                text(&output.stderr)
            );
        }
    }

    /// Returns a function that starts a QUIC connection to node 1, as an operator's client does.
    async fn dialer(&self) -> impl Fn() -> Connecting + use<> {
        let operator = self.cluster.operator().await.unwrap();
        let node = operator.roster().node(1).unwrap().clone();
        let certificate = self.cluster.identity("op-1").unwrap().certificate().unwrap();
        let config = tls::client_config(certificate, ALPN_UNSEAL, Some(node.identity), Arc::new(AwsLc)).unwrap();
        let config = QuicClientConfig::try_from(config).unwrap();
        let mut endpoint = quinn::Endpoint::client("127.0.0.1:0".parse().unwrap()).unwrap();
        endpoint.set_default_client_config(quinn::ClientConfig::new(Arc::new(config)));
        let address = node.address.parse().unwrap();
        move || endpoint.connect(address, &server_name(1)).unwrap()
    }

    async fn wait_for_state(&self, node: u16, state: &str) {
        let start = Instant::now();
        while !self
            .cluster
            .http(node, "/health")
            .await
            .is_ok_and(|response| response.body.contains(state))
        {
            assert!(start.elapsed() < WAIT_TIMEOUT, "node {node} is not {state}");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_stopped_between_unsealing_and_serving_keeps_a_valid_audit_log() {
    let mut world = World::with_unseal_keys().await;
    for node in 1..=3 {
        world.cluster.kill(node).unwrap();
    }
    // Node 1 is down, so the others wait to hear from it.
    for node in [2, 3] {
        world.cluster.start(node).unwrap();
        world.wait_for_state(node, "\"sealed\"").await;
    }
    world.run_as_both_operators(&["ceremony", "unseal"]);
    world.wait_for_state(3, "booting").await;
    world.cluster.kill(3).unwrap();
    for node in [1, 3] {
        world.cluster.start(node).unwrap();
        world.wait_for_state(node, "\"sealed\"").await;
    }
    world.run_as_both_operators(&["ceremony", "unseal"]);
    world.cluster.wait_ready(WAIT_TIMEOUT).await.unwrap();
    let verified = world.ok(&["audit", "verify"]);
    assert!(verified.contains('3'), "{verified}");

    // The power fails at any moment between unsealing and serving.
    for after_ms in [0, 100, 200, 400, 700, 1_100] {
        for node in 1..=3 {
            world.cluster.kill(node).unwrap();
            world.cluster.start(node).unwrap();
        }
        for node in 1..=3 {
            world.wait_for_state(node, "\"sealed\"").await;
        }
        world.run_as_both_operators(&["ceremony", "unseal"]);
        tokio::time::sleep(Duration::from_millis(after_ms)).await;
    }
    world.cluster.wait_ready(WAIT_TIMEOUT).await.unwrap();
    world.ok(&["audit", "verify"]);
    let status = world.run(&["status"]);
    assert!(!text(&status.stderr).contains("audit log"), "{}", text(&status.stderr));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_was_just_unsealed_refuses_no_connection() {
    let mut world = World::with_unseal_keys().await;
    let dial = world.dialer().await;
    world.cluster.kill(1).unwrap();
    world.cluster.start(1).unwrap();
    world.wait_for_state(1, "\"sealed\"").await;
    // An open connection prolongs the handover from the sealed node to the open one.
    let _idle_connection = dial().await.unwrap();
    let unsealed = world.run(&["ceremony", "unseal", "--plain"]);
    let printed = text(&unsealed.stderr);
    assert!(printed.contains("all 3 nodes are open"), "{printed}");

    // Connect ten times a second throughout the handover.
    let mut attempts = JoinSet::new();
    let mut ticks = tokio::time::interval(Duration::from_millis(100));
    for _ in 0..12 {
        ticks.tick().await;
        attempts.spawn(tokio::time::timeout(Duration::from_secs(5), dial()));
    }
    for attempt in attempts.join_all().await {
        if let Ok(Err(ConnectionError::ConnectionClosed(close))) = attempt {
            assert_ne!(close.error_code, TransportErrorCode::CONNECTION_REFUSED);
        }
    }

    // On a busy machine the node may answer too late, but it never turns the operator away.
    let identity = world.cluster.paths().identity("op-1");
    let start = Instant::now();
    loop {
        let mut unseal = world.command(&identity, &["ceremony", "unseal", "--plain"]);
        let output = unseal.output().unwrap();
        let printed = text(&output.stdout) + &text(&output.stderr);
        assert!(!printed.contains("refused to accept"), "{printed}");
        if output.status.success() {
            assert!(printed.contains("all 3 nodes are open"), "{printed}");
            break;
        }
        assert!(start.elapsed() < WAIT_TIMEOUT, "{printed}");
    }
}
