//! Nodes get other addresses, one after another and all at once, and programs go on.

use std::sync::Arc;
use std::time::{Duration, Instant};

use symbolon_client::{Client, Options};
use symbolon_devcluster::Spec;
use symbolon_devcluster::limits::READY_WITHIN;

use crate::live::eventually;
use crate::on_a_cluster::{World, text};

async fn client(world: &World) -> Client {
    let identity = world.cluster.identity("op-1").unwrap();
    world
        .cluster
        .client(Arc::clone(&identity), Options::default())
        .await
        .unwrap()
}

async fn reads(client: &Client) {
    let begun = Instant::now();
    loop {
        match client.get("prod/key", None, "").await {
            Ok(opened) => return assert_eq!(opened.value.expose(), b"value"),
            Err(error) => assert!(begun.elapsed() < Duration::from_secs(30), "{error}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_move_one_after_another() {
    let mut world = World::with(Spec::default()).await;
    world.ok(&["policy", "apply", "policies"]);
    world.put("prod/key", b"value");
    let program = client(&world).await;
    assert!(text(&world.run(&["node", "move"]).stderr).contains("every node is where the others look for it"));
    for node in [1, 2, 3] {
        world.cluster.stop(node).await.unwrap();
        world.cluster.move_to_new_port(node).unwrap();
        world.cluster.start(node).unwrap();
        world.cluster.wait_ready(READY_WITHIN).await.unwrap();
        reads(&program).await;
        // The node is ready once it reaches the others. They notice the move only when they connect to it in turn.
        eventually("`status` warns that the node has moved", async || {
            text(&world.run(&["status"]).stderr).contains(&format!("node {node} has moved"))
        })
        .await;
        let moved = world.run(&["node", "move", "--yes"]);
        let told = text(&moved.stderr);
        assert_eq!(moved.status.code(), Some(0), "{told}");
        assert!(told.contains(world.cluster.endpoint()), "{told}");
        reads(&program).await;
    }
    let told = text(&world.run(&["status"]).stderr);
    assert!(!told.contains("has moved"), "{told}");
}

/// Returns the number of each node's last clock reading that counts for log time, as node 1 has applied it.
async fn counted_readings(client: &Client) -> Vec<u64> {
    let (_, status) = client.status().await.remove(0);
    let readings = status.unwrap().readings;
    readings.iter().map(|reading| reading.sequence).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_clocks_of_nodes_that_have_run_for_long_count_right_after_a_change_of_nodes() {
    let mut world = World::with(Spec::default()).await;
    let early = client(&world).await;
    eventually("the nodes have run for a while", async || {
        counted_readings(&early).await[0] >= 20
    })
    .await;
    world.cluster.stop(3).await.unwrap();
    world.cluster.move_to_new_port(3).unwrap();
    world.cluster.start(3).unwrap();
    world.cluster.wait_ready(READY_WITHIN).await.unwrap();
    world.ok(&["node", "move", "--yes"]);

    // Node 3 has just started, so its readings serve as the measure of time.
    let program = client(&world).await;
    let before = counted_readings(&program).await;
    eventually("node 3 makes readings", async || {
        counted_readings(&program).await[2] >= before[2] + 5
    })
    .await;
    let after = counted_readings(&program).await;
    assert!(
        after[0] > before[0] && after[1] > before[1],
        "{before:?}, then {after:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn all_nodes_move_at_once() {
    let mut world = World::with(Spec::default()).await;
    world.ok(&["policy", "apply", "policies"]);
    world.put("prod/key", b"value");
    world.cluster.stop_all().await.unwrap();
    for node in [1, 2, 3] {
        world.cluster.move_to_new_port(node).unwrap();
    }
    for node in [1, 2, 3] {
        let path = world.cluster.paths().config(node);
        let config = std::fs::read_to_string(&path).unwrap();
        let cluster = format!("cluster = {:?}\n{config}", world.cluster.endpoint());
        std::fs::write(&path, cluster).unwrap();
    }
    world.cluster.start_all(READY_WITHIN).await.unwrap();
    // Programs with the new address go on, before and after the others learn of it.
    let program = client(&world).await;
    reads(&program).await;
    world.ok(&["node", "move", "--yes"]);
    reads(&program).await;
    assert_eq!(world.ok(&["get", "prod/key", "--reveal"]), "value");
    world.put("prod/key", b"later");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_address_at_which_a_node_is_not_found_changes_nothing() {
    let mut world = World::with(Spec::default()).await;
    world.cluster.stop(2).await.unwrap();
    let path = world.cluster.paths().config(2);
    let config = std::fs::read_to_string(&path).unwrap();
    let wrong = config.lines().map(|line| match line.starts_with("address = ") {
        true => "address = \"127.0.0.1:9\"",
        false => line,
    });
    std::fs::write(&path, wrong.collect::<Vec<_>>().join("\n")).unwrap();
    world.cluster.start(2).unwrap();
    world.cluster.wait_ready(READY_WITHIN).await.unwrap();
    let refused = world.run(&["node", "move", "--yes"]);
    assert_eq!(refused.status.code(), Some(2), "{}", text(&refused.stderr));
    assert!(text(&refused.stderr).contains("127.0.0.1:9, and is not found there"));
    assert!(!text(&world.run(&["status"]).stderr).contains("roster 1"));
}

#[tokio::test(flavor = "multi_thread")]
async fn two_nodes_swap_their_addresses() {
    let mut world = World::with(Spec::default()).await;
    world.ok(&["policy", "apply", "policies"]);
    world.put("prod/key", b"value");
    let roster = client(&world).await.roster().clone();
    world.cluster.stop_all().await.unwrap();
    for (node, other) in [(1, 3), (3, 1)] {
        let [own, new] = [node, other].map(|node| &roster.node(node).unwrap().address);
        let path = world.cluster.paths().config(node);
        let config = std::fs::read_to_string(&path).unwrap();
        // `listen` and `address`; the port for HTTP may have the same number.
        std::fs::write(&path, config.replacen(own, new, 2)).unwrap();
    }
    world.cluster.start_all(READY_WITHIN).await.unwrap();
    world.says(0, "symbolon node move --yes", "move node 3");
    reads(&client(&world).await).await;
}
