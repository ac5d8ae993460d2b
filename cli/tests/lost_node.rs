//! A node is lost for good, and another one was restarted: `status` names the command that lets the cluster serve again, and
//! operators who joined later can sign it although too few nodes serve to name them.

use std::process::Output;
use std::time::{Duration, Instant};

use symbolon_devcluster::Spec;
use symbolon_fault_injection::ClockShim;

use crate::on_a_cluster::{World, text};

#[tokio::test(flavor = "multi_thread")]
async fn operators_end_the_wait_for_a_lost_node() {
    let mut world = World::with(Spec::default()).await;
    world.ok(&["policy", "apply", "policies"]);
    world.put("prod/key", b"value");
    world.ok(&["operator", "new", "spiffe://acme/operator/eve", "--out", "eve"]);
    world.ok(&["operator", "add", "eve.pub", "--signatures", "2"]);
    // A waiting node checks signatures against the operators that it has applied.
    world.wait_for_replication();

    world.cluster.kill(3).unwrap();
    world.cluster.kill(2).unwrap();
    world.cluster.start(2).unwrap();
    let begun = Instant::now();
    loop {
        let told = text(&world.run(&["status"]).stderr);
        if told.contains("node 2 is booting") && told.contains("symbolon operator lost 3") {
            break;
        }
        assert!(begun.elapsed() < Duration::from_secs(30), "{told}");
    }

    let alone = world.run(&["operator", "override", "3"]);
    assert_eq!(alone.status.code(), Some(4), "{}", text(&alone.stderr));
    assert!(text(&alone.stderr).contains("--save FILE"), "{}", text(&alone.stderr));
    world.ok(&["operator", "override", "3", "--save", "override.command"]);
    let hash = world.ok(&["command", "show", "override.command", "--field", "body_hash"]);
    let sign = ["command", "sign", "override.command", "--body-hash", hash.trim()];
    let signed: Output = world.command(&world.path("eve"), &sign).output().unwrap();
    assert_eq!(signed.status.code(), Some(0), "{}", text(&signed.stderr));
    world.ok(&["command", "submit", "override.command"]);
    assert_eq!(world.ok(&["get", "prod/key", "--reveal"]), "value");
}

/// Log time stands still while nobody leads. The clocks of the restarted nodes are an hour ahead of it here.
#[tokio::test(flavor = "multi_thread")]
async fn operators_end_the_wait_an_hour_later() {
    for command in ["override", "lost"] {
        let mut world = World::with(Spec::default()).await;
        world.ok(&["policy", "apply", "policies"]);
        world.put("prod/key", b"value");
        world.wait_for_replication();
        for node in [1, 2, 3] {
            world.cluster.kill(node).unwrap();
        }
        for node in [1, 2] {
            let clock = ClockShim::new(&world.cluster.root().join(format!("clock-{node}")));
            clock.set_off_ms(3_600_000).unwrap();
            world.cluster.start_with(node, clock.variables()).unwrap();
        }
        let begun = Instant::now();
        while text(&world.run(&["status"]).stderr).matches("is booting").count() < 2 {
            assert!(begun.elapsed() < Duration::from_secs(30), "the nodes do not start");
        }
        world.ok(&["operator", command, "3"]);
        assert_eq!(world.ok(&["get", "prod/key", "--reveal"]), "value");
        world.put("prod/later", b"value");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nobody_waits_for_a_node_that_operators_declared_lost() {
    let mut world = World::with(Spec::default()).await;
    world.ok(&["policy", "apply", "policies"]);
    world.put("prod/key", b"value");
    let there = world.run(&["operator", "lost", "3"]);
    assert!(text(&there.stderr).contains("node 3 answers, and is not lost"));

    world.cluster.kill(3).unwrap();
    world.ok(&["operator", "lost", "3"]);
    for node in [1, 2] {
        world.cluster.kill(node).unwrap();
        world.cluster.start(node).unwrap();
        let begun = Instant::now();
        while !world
            .cluster
            .http(node, "/ready")
            .await
            .is_ok_and(|answer| answer.status == 200)
        {
            assert!(begun.elapsed() < Duration::from_secs(30), "node {node} waits");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
    world.put("prod/other", b"value");
    assert_eq!(world.ok(&["get", "prod/key", "--reveal"]), "value");

    world.cluster.start(3).unwrap();
    let begun = Instant::now();
    loop {
        let log = std::fs::read_to_string(world.cluster.paths().log(3)).unwrap();
        if log.contains("operators declared node 3 lost") {
            break;
        }
        assert!(begun.elapsed() < Duration::from_secs(30), "{log}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    let status = world.run(&["status"]);
    assert!(text(&status.stdout).contains("lost"), "{}", text(&status.stdout));
    world.ok(&["audit", "verify", "--node", "1"]);
}
