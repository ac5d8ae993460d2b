//! Tests that clients keep working while nodes move to new addresses, one after another or all together.

use std::sync::Arc;
use std::time::{Duration, Instant};

use symbolon_client::{Client, Options};
use symbolon_devcluster::Spec;
use symbolon_devcluster::limits::READY_TIMEOUT;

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

async fn wait_until_readable(client: &Client) {
    let start = Instant::now();
    loop {
        match client.get("prod/key", None, "").await {
            Ok(secret) => return assert_eq!(secret.value.expose(), b"value"),
            Err(error) => assert!(start.elapsed() < Duration::from_secs(30), "{error}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_move_one_after_another() {
    let mut world = World::with(Spec::default()).await;
    world.ok(&["policy", "apply", "policies"]);
    world.put("prod/key", b"value");
    let program = client(&world).await;
    assert!(text(&world.run(&["node", "move"]).stderr).contains("no node's address has changed"));
    for node in [1, 2, 3] {
        world.cluster.stop(node).await.unwrap();
        world.cluster.move_to_new_port(node).unwrap();
        world.cluster.start(node).unwrap();
        world.cluster.wait_ready(READY_TIMEOUT).await.unwrap();
        wait_until_readable(&program).await;
        // The node is ready once it reaches the others. They notice the move only when they connect to it in turn.
        eventually("`status` warns that the node has moved", async || {
            text(&world.run(&["status"]).stderr).contains(&format!("node {node} has moved"))
        })
        .await;
        let moved = world.run(&["node", "move", "--yes"]);
        let stderr = text(&moved.stderr);
        assert_eq!(moved.status.code(), Some(0), "{stderr}");
        assert!(stderr.contains(world.cluster.endpoint()), "{stderr}");
        wait_until_readable(&program).await;
    }
    let status = text(&world.run(&["status"]).stderr);
    assert!(!status.contains("has moved"), "{status}");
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
    let first_client = client(&world).await;
    eventually("the nodes have run for a while", async || {
        counted_readings(&first_client).await[0] >= 20
    })
    .await;
    world.cluster.stop(3).await.unwrap();
    world.cluster.move_to_new_port(3).unwrap();
    world.cluster.start(3).unwrap();
    world.cluster.wait_ready(READY_TIMEOUT).await.unwrap();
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
    world.cluster.start_all(READY_TIMEOUT).await.unwrap();
    // Clients that use the new address keep working, both before and after the move is recorded.
    let program = client(&world).await;
    wait_until_readable(&program).await;
    world.ok(&["node", "move", "--yes"]);
    wait_until_readable(&program).await;
    assert_eq!(world.ok(&["get", "prod/key", "--reveal"]), "value");
    world.put("prod/key", b"later");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_address_at_which_a_node_is_not_found_changes_nothing() {
    let mut world = World::with(Spec::default()).await;
    world.cluster.stop(2).await.unwrap();
    let path = world.cluster.paths().config(2);
    let config = std::fs::read_to_string(&path).unwrap();
    let edited_lines = config.lines().map(|line| match line.starts_with("address = ") {
        true => "address = \"127.0.0.1:9\"",
        false => line,
    });
    std::fs::write(&path, edited_lines.collect::<Vec<_>>().join("\n")).unwrap();
    world.cluster.start(2).unwrap();
    world.cluster.wait_ready(READY_TIMEOUT).await.unwrap();
    let output = world.run(&["node", "move", "--yes"]);
    assert_eq!(output.status.code(), Some(2), "{}", text(&output.stderr));
    assert!(text(&output.stderr).contains("127.0.0.1:9, but is not reachable there"));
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
        let [old_address, new_address] = [node, other].map(|node| &roster.node(node).unwrap().address);
        let path = world.cluster.paths().config(node);
        let config = std::fs::read_to_string(&path).unwrap();
        // Replace only `listen` and `address`, because the HTTP port may have the same number.
        std::fs::write(&path, config.replacen(old_address, new_address, 2)).unwrap();
    }
    world.cluster.start_all(READY_TIMEOUT).await.unwrap();
    world.expect_output(0, "symbolon node move --yes", "move node 3");
    wait_until_readable(&client(&world).await).await;
}
