//! Nodes are stopped at any moment after operators have opened them. Their audit logs stay valid.

use std::time::{Duration, Instant};

use symbolon_devcluster::Spec;

use crate::on_a_cluster::{World, text};

const SOON: Duration = Duration::from_secs(30);

impl World {
    /// Both operators take part in a ceremony, at the nodes that run.
    fn both(&self, words: &[&str]) {
        for operator in ["op-1", "op-2"] {
            let identity = self.cluster.paths().identity(operator);
            let done = self
                .command(&identity, &[words, &["--plain"]].concat())
                .output()
                .unwrap();
            // 6: a node is away.
            assert!(
                matches!(done.status.code(), Some(0 | 6)),
                "{words:?}: {}",
                text(&done.stderr)
            );
        }
    }

    async fn until(&self, node: u16, standing: &str) {
        let begun = Instant::now();
        while !self
            .cluster
            .http(node, "/health")
            .await
            .is_ok_and(|answer| answer.body.contains(standing))
        {
            assert!(begun.elapsed() < SOON, "node {node} is not {standing}");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_stopped_between_unsealing_and_serving_keeps_a_valid_audit_log() {
    let spec = Spec {
        operators: 2,
        unseal: "quorum",
        ..Spec::default()
    };
    let mut world = World::with(spec).await;
    world.ok(&["policy", "apply", "policies"]);
    world.both(&["ceremony", "init", "keys.ceremony"]);
    world.both(&["ceremony", "unseal"]);
    world.wait_for_replication();
    for node in 1..=3 {
        world.cluster.kill(node).unwrap();
    }
    // Node 1 is away, so the others wait for its word.
    for node in [2, 3] {
        world.cluster.start(node).unwrap();
        world.until(node, "\"sealed\"").await;
    }
    world.both(&["ceremony", "unseal"]);
    world.until(3, "booting").await;
    world.cluster.kill(3).unwrap();
    for node in [1, 3] {
        world.cluster.start(node).unwrap();
        world.until(node, "\"sealed\"").await;
    }
    world.both(&["ceremony", "unseal"]);
    world.cluster.wait_ready(SOON).await.unwrap();
    let verified = world.ok(&["audit", "verify"]);
    assert!(verified.contains('3'), "{verified}");

    // The power fails at any moment between unsealing and serving.
    for after_ms in [0, 100, 200, 400, 700, 1_100] {
        for node in 1..=3 {
            world.cluster.kill(node).unwrap();
            world.cluster.start(node).unwrap();
        }
        for node in 1..=3 {
            world.until(node, "\"sealed\"").await;
        }
        world.both(&["ceremony", "unseal"]);
        tokio::time::sleep(Duration::from_millis(after_ms)).await;
    }
    world.cluster.wait_ready(SOON).await.unwrap();
    world.ok(&["audit", "verify"]);
    let status = world.run(&["status"]);
    assert!(!text(&status.stderr).contains("audit log"), "{}", text(&status.stderr));
}
