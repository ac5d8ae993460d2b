//! Tests the gaps of nodes whose earlier data was put back without `symbolon-node restore`.

use symbolon_devcluster::limits::READY_TIMEOUT;

use crate::live::eventually;
use crate::on_a_cluster::World;

impl World {
    /// Returns the end of the last gap, once there are `count` of them.
    async fn end_of_gap(&self, count: usize) -> String {
        let gaps = || self.records(&["audit", "gap", "list"]);
        eventually("the gap is known", async || gaps().len() == count).await;
        gaps()[count - 1]["until"].as_str().unwrap().to_owned()
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn undoing_a_restore_leaves_a_gap_for_the_time_since() {
    let mut world = World::with_a_bot().await;
    world.back_up(3);
    world.cluster.stop(3).await.unwrap();
    world.expect_exit(0, &world.node_line(3, "restore --replace --from backups/node-3-*.tar"));
    world.cluster.start(3).unwrap();
    world.end_of_gap(1).await;
    let repeated_lines = "symbolon access --unused --since 1d --to proposal >messages 2>&1 || grep -q 'node 3' messages; \
                          sort messages | uniq -d";
    assert_eq!(world.expect_exit(0, repeated_lines), "");
    world.ok(&["audit", "gap", "record", "3"]);
    world.put("prod/key", b"value");
    world.wait_until_logged("write").await;
    world.wait_until_anchored(3).await;
    let logged = world.expect_exit(0, "date -u +%FT%T.%3NZ");

    world.cluster.stop(3).await.unwrap();
    let data = world.cluster.paths().data(3);
    world.expect_exit(
        0,
        &format!("cd {data:?}; rm -r db; mv replaced-1/* .; rmdir replaced-1"),
    );
    world.cluster.start(3).unwrap();
    assert!(world.end_of_gap(2).await.as_str() >= logged.trim());
    world.ok(&["audit", "gap", "record", "3"]);
    world
        .wait_for_output("symbolon audit verify --node 3", "gap 2, signed by")
        .await;

    world.expect_exit(0, "symbolon audit export --to export; rm -r export/node-2");
    world.expect_output(0, "symbolon audit verify --dir export", "no log of node 2");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_rollback_s_gap_keeps_its_end_during_a_move_and_makes_its_backups_doubtful() {
    let mut world = World::with_a_bot().await;
    world.copy_disk(3).await;
    world.put("prod/key", b"value");
    world.wait_until_logged("write").await;
    world.wait_until_anchored(3).await;
    world.back_up(3);
    world.put_old_disk_back(3);
    world.cluster.start(3).unwrap();
    world.end_of_gap(1).await;

    world.cluster.stop(2).await.unwrap();
    world.cluster.move_to_new_port(2).unwrap();
    world.cluster.start(2).unwrap();
    world.wait_for_warning("node 2 has moved").await;
    world.wait_until_serving(&[1, 2, 3]).await;
    let end = world.end_of_gap(1).await;
    world.ok(&["node", "move", "--yes"]);
    world.wait_until_serving(&[1, 2, 3]).await;
    assert_eq!(world.end_of_gap(1).await, end);

    world.ok(&["audit", "gap", "record", "3"]);
    let drill = world.node_line(3, "drill --from backups");
    world.wait_for_output(&drill, "would freeze it").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn the_reads_of_a_restored_copy_are_inside_the_gap_of_the_original_that_returns() {
    let mut world = World::with_a_bot().await;
    world.put("prod/key", b"value");
    world.wait_for_replication();
    world.back_up(3);
    world.expect_exit(0, "for n in $(seq 40); do printf x | symbolon put prod/other -; done");
    world.cluster.stop_all().await.unwrap();
    // The original uses boot counters that the cluster never logs.
    for _ in 0..3 {
        world.cluster.start(3).unwrap();
        eventually("it has booted", async || {
            let health = world.cluster.http(3, "/health").await;
            health.is_ok_and(|response| response.body.contains("booting"))
        })
        .await;
        world.cluster.stop(3).await.unwrap();
    }
    let data = world.cluster.paths().data(3);
    world.expect_exit(0, &format!("cp -a {data:?} old-disk-3"));
    world.restore(3);
    world.cluster.start_all(READY_TIMEOUT).await.unwrap();
    world.cluster.stop(2).await.unwrap();
    world.ok(&["get", "prod/key", "--out", "value", "--receipt", "receipt"]);
    world.cluster.start(2).unwrap();
    world.wait_until_serving(&[2]).await;

    world.put_old_disk_back(3);
    world.cluster.start(3).unwrap();
    world.end_of_gap(1).await;
    world.ok(&["audit", "gap", "record", "3"]);
    world
        .wait_for_output("symbolon audit prove receipt --to proof || true", "inside gap 1")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_node_whose_clock_has_gone_back_does_not_backdate_a_change() {
    let mut world = World::with_a_bot().await;
    let clock = symbolon_fault_injection::ClockShim::new(&world.path("clock"));
    clock.set_offset_ms(0).unwrap();
    world.cluster.stop(3).await.unwrap();
    world.cluster.start_with(3, clock.variables()).unwrap();
    world.wait_until_serving(&[3]).await;
    clock.set_offset_ms(-48 * 3_600_000).unwrap();
    world.put("prod/key", b"value");
    world.wait_until_logged("write").await;
    let yesterday = world.expect_exit(0, "date -u -d yesterday +%FT%T");
    let requests = world.records(&["audit", "search", "--action", "write"]);
    let change = requests
        .iter()
        .find(|request| request["entries"].as_array().unwrap().len() >= 3);
    assert!(
        change.is_some_and(|change| change["local_time"].as_str() > Some(yesterday.trim())),
        "{requests:?}"
    );
}
