//! Lets a restored node continue while another node is unreachable, and brings back nodes with other histories.

use symbolon_client::{Code, Level, Options, v1};
use symbolon_devcluster::limits::READY_TIMEOUT;

use super::NODES;
use crate::live::eventually;
use crate::on_a_cluster::World;

async fn restore_node_3_without_node_1(world: &mut World) {
    world.cluster.kill(1).unwrap();
    world.restore(3);
    world.cluster.start(3).unwrap();
    world.wait_for_warning("waiting for an answer of node 1").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_node_that_kept_running_does_not_freeze_when_the_skipped_one_returns() {
    let mut world = World::with_a_bot().await;
    world.put("prod/key", b"value");
    world.wait_for_replication();
    world.back_up(3);
    world.cut_off(2).await;
    (0..5).for_each(|_| world.put("prod/lost", b"value"));
    world.cut_off(1).await;
    world.restore(3);
    world.cluster.resume(2).unwrap();
    world.continue_without(1, &[3]).await;
    (0..30).for_each(|_| world.put("prod/new", b"value"));

    world.cluster.resume(1).unwrap();
    world.wait_for_warning("node 1 is frozen").await;
    (0..30).for_each(|_| world.put("prod/new", b"value"));
    assert_eq!(world.ok(&["get", "prod/key"]), "value");
    world.expect_exit(7, "symbolon get prod/lost --reveal");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_restored_node_obeys_the_current_operators_and_not_those_of_its_backup() {
    let mut world = World::with_a_bot().await;
    let add = |name| {
        format!(
            "symbolon operator new spiffe://acme/operator/{name} --out {name}; symbolon operator add {name}.pub --signatures 1"
        )
    };
    world.expect_exit(0, &add("leaver"));
    world.wait_for_replication();
    world.back_up(3);
    world.expect_exit(0, &add("newcomer"));
    world.expect_exit(
        0,
        "symbolon operator remove spiffe://acme/operator/leaver --signatures 1",
    );
    world.wait_for_replication();
    restore_node_3_without_node_1(&mut world).await;

    world.expect_output(4, "symbolon --identity leaver operator override 1", "0 of 1");
    assert!(world.status().contains("node 3 is booting"));
    world.expect_exit(0, "symbolon --identity newcomer operator override 1");
    world.put("prod/key", b"value");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_declaration_of_loss_from_an_earlier_outage_ends_no_wait() {
    let mut world = World::with_a_bot().await;
    world.back_up(3);
    world.cluster.stop(1).await.unwrap();
    world.ok(&["operator", "lost", "1", "--save", "lost.command"]);
    world.cluster.start(1).unwrap();
    let operator = world.cluster.operator().await.unwrap();
    eventually("node 1 has taken part again", async || {
        let readings = operator.node_status(2).await.unwrap().readings;
        readings
            .iter()
            .any(|reading| reading.node == 1 && reading.boot_counter > 1)
    })
    .await;
    restore_node_3_without_node_1(&mut world).await;

    world.expect_output(8, "symbolon command submit lost.command", "has taken part");
    assert!(world.status().contains("node 3 is booting"));
    world.ok(&["operator", "lost", "1"]);
    world.put("prod/key", b"value");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn skipping_a_node_that_was_declared_lost_is_no_loss_of_the_cluster() {
    let mut world = World::with_a_bot().await;
    world.back_up(3);
    world.cluster.kill(1).unwrap();
    eventually("node 1 is lost", async || {
        world.run(&["operator", "lost", "1"]).status.success()
    })
    .await;
    world.put("prod/key", b"value");
    world.restore(3);
    world.continue_without(1, &[3]).await;
    world.wait_for_warning("symbolon audit gap record 3").await;
    assert!(!world.status().contains("symbolon recover"));
}

/// Copies all disks, and lets the cluster continue with later boots.
async fn continue_after_copies(world: &mut World) {
    for node in NODES {
        world.copy_disk(node).await;
    }
    for _ in 0..2 {
        world.cluster.stop_all().await.unwrap();
        world.cluster.start_all(READY_TIMEOUT).await.unwrap();
        world.put("prod/key", b"lost");
    }
    world.wait_for_replication();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_backup_from_a_rehearsal_freezes_only_its_own_node() {
    let mut world = World::with_a_bot().await;
    continue_after_copies(&mut world).await;
    world.back_up(3);
    NODES.into_iter().for_each(|node| world.put_old_disk_back(node));
    world.cluster.start_all(READY_TIMEOUT).await.unwrap();
    world.put("prod/key", b"real");

    world.restore(3);
    world.cluster.start(3).unwrap();
    world.wait_for_warning("node 3 is frozen").await;
    assert_eq!(world.ok(&["get", "prod/key"]), "real");
    world.cluster.stop(2).await.unwrap();
    world.cluster.start(2).unwrap();
    world.wait_until_serving(&[1, 2]).await;
    assert!(world.records(&["audit", "gap", "list"]).is_empty());
    world.expect_output(0, "symbolon audit gap list", "node 3 does not serve");
    let first_export = "symbolon audit export --format ocsf --cursor cursor || true";
    world.expect_output(0, first_export, r#""cause":"frozen""#);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_skipped_node_shows_two_others_that_they_were_rolled_back() {
    let mut world = World::with_a_bot().await;
    world.back_up(2);
    world.restore_and_start(2).await;
    world.wait_for_warning("symbolon audit gap record 2").await;
    world.expect_exit(0, "symbolon audit gap record 2");
    world.wait_for_replication();
    continue_after_copies(&mut world).await;
    let siem_export = "symbolon audit export --format ocsf --cursor cursor";
    (0..10).for_each(|_| world.put("prod/key", b"lost"));
    world.expect_exit(0, siem_export);
    world.cluster.kill(1).unwrap();
    [2, 3].into_iter().for_each(|node| world.put_old_disk_back(node));
    world.continue_without(1, &[2, 3]).await;
    world.put("prod/after", b"value");
    world.ok(&["get", "prod/after"]);
    world.expect_output(0, &format!("{siem_export} || true"), "prod/after");
    world.cluster.start(1).unwrap();
    let record = "symbolon audit gap record 2 3";
    world.wait_for_warning(record).await;
    world.expect_exit(0, record);
    eventually("the gaps are recorded", async || {
        !world.status().contains("audit gap record")
    })
    .await;
    world.expect_output(0, "symbolon audit verify --node 2", "gap 2, signed by");
    world.expect_output(0, "symbolon audit verify --node 3", "gap 1, signed by");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_frozen_node_shows_another_that_it_has_lost_anchored_entries() {
    let mut world = World::with_a_bot().await;
    world.wait_for_replication();
    world.cluster.stop(2).await.unwrap();
    world.copy_disk(3).await;
    world.put("prod/key", b"lost");
    world.ok(&["get", "prod/key"]);
    world.wait_until_anchored(3).await;
    world.cluster.kill(1).unwrap();
    world.put_old_disk_back(3);
    world.continue_without(1, &[2, 3]).await;
    world.cluster.start(1).unwrap();
    let record = "symbolon audit gap record 3";
    world.wait_for_warning(record).await;
    world.expect_exit(0, record);
    eventually("the gap is recorded", async || {
        !world.status().contains("audit gap record")
    })
    .await;
    assert_eq!(world.records(&["audit", "gap", "list"]).len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_permission_that_has_expired_during_an_outage_allows_no_change() {
    let mut world = World::with_a_bot().await;
    world.put("prod/key", b"value");
    let until_ms = symbolon_cli_common::times::now_ms().unwrap() + 3_600_000;
    let forbid = r#"forbid(principal, action == Action::"delete", resource)"#;
    crate::import_order::apply(
        &world,
        "expiry",
        &format!("{forbid} unless {{ context.logTime < {until_ms} }};"),
    );
    world.wait_for_replication();
    world.cluster.stop_all().await.unwrap();
    let clock = symbolon_fault_injection::ClockShim::new(&world.path("clock"));
    clock.set_offset_ms(2 * 3_600_000).unwrap();
    for node in [2, 3] {
        world.cluster.start_with(node, clock.variables()).unwrap();
        world.wait_for_warning(&format!("node {node} is booting")).await;
    }
    let run_later = |line| world.line(line).envs(clock.variables()).output().unwrap();
    run_later("symbolon operator override 1");
    eventually("the operator can write and read", async || {
        run_later("printf value | symbolon put prod/new - && symbolon get prod/new --reveal")
            .status
            .success()
    })
    .await;

    // The command line would stop at its lookup of the path.
    let operator = world.cluster.operator().await.unwrap();
    let deletion = v1::command_body::Payload::Delete(v1::SecretVersions {
        tenant: operator.roster().first_tenant.bytes().to_vec().into(),
        path: "prod/key".to_owned(),
        secret: operator.metadata("prod/key").await.unwrap().secret,
        versions: vec![1],
        latest: 1,
    });
    let mut command = operator.build_command(deletion, Options::default().command_life);
    operator.sign_command(&mut command).unwrap();
    let error = operator.submit_signed(command, Level::Committed).await.unwrap_err();
    // Log time catches up after a minute.
    assert!(
        error.code == Code::Denied || error.to_string().contains("has expired by the nodes"),
        "{error}"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_node_that_was_not_restored_rejects_saved_commands_too() {
    let mut world = World::with_a_bot().await;
    world.add_bots(&["thief"]);
    world.back_up(3);
    world.expect_exit(0, "symbolon agent change thief --expires 2d --save renewal");
    world.cluster.kill(1).unwrap();
    world.restore(3);
    world.continue_without(1, &[3]).await;
    world.expect_exit(0, "symbolon audit gap record 3");
    let operator = world.cluster.operator().await.unwrap();
    eventually("node 2 knows of the loss", async || {
        operator
            .node_status(2)
            .await
            .is_ok_and(|status| status.known_loss.is_some())
    })
    .await;
    // The client chooses the node that it asks.
    for _ in 0..6 {
        world.expect_output(0, "! symbolon command submit renewal", "may have been used already");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_restored_replacement_gets_a_snapshot_although_it_has_signed_the_last_one() {
    let mut world = World::with_frequent_snapshots().await;
    world.cluster.kill(3).unwrap();
    let entry = crate::replaced_node::create_node(&mut world, 4, "elsewhere").await;
    world.ok(&["node", "replace", "3", &entry, "--yes"]);
    world.back_up(4);
    world.cluster.stop(1).await.unwrap();
    world.write_until_purged(2, &["prod/key"]).await;
    world.cluster.start(1).unwrap();
    world.wait_until_serving(&[1]).await;
    world.restore(4);
    world.cluster.start(4).unwrap();
    world.wait_until_serving(&[4]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_disk_with_a_lost_change_of_nodes_does_not_stop_the_restored_ones() {
    let mut world = World::with_a_bot().await;
    world.wait_for_replication();
    super::NODES.into_iter().for_each(|node| world.back_up(node));
    world.cluster.kill(3).unwrap();
    let entry = crate::replaced_node::create_node(&mut world, 4, "elsewhere").await;
    world.ok(&["node", "replace", "3", &entry, "--yes"]);
    world.ok(&["agent", "suspend", "billing-bot"]);
    world.export_log_with("suspendAgent", 2).await;
    world.cluster.stop_all().await.unwrap();
    for node in [1, 3] {
        world.restore(node);
        world.cluster.start(node).unwrap();
    }
    eventually("the restored nodes continue", async || {
        let steps = "symbolon node accept-roster --yes; symbolon operator override 2";
        world.line(steps).output().unwrap().status.success()
    })
    .await;
    world.wait_until_serving(&[1, 3]).await;
    world.cluster.start(2).unwrap();
    eventually("node 1 has seen the lost roster", async || {
        std::fs::read_to_string(world.cluster.paths().log(1))
            .unwrap()
            .contains("that the restore has lost")
    })
    .await;
    eventually("the command line has seen both rosters", async || {
        world.status().contains("runs with another roster")
    })
    .await;
    world.expect_exit(2, "symbolon operator override 1");
    world.export_log_with("suspendAgent", 2).await;
    world.expect_output(0, "symbolon recover --frozen 2 --yes", "repeated 1 revocation");
    world.put("prod/key", b"value");
    assert_new_clients_read(&world);
    world.expect_output(0, "symbolon recover --done --yes", "node 2 has another roster");

    // Now two different rosters have version 1.
    let entry = crate::replaced_node::create_node(&mut world, 5, "local-2").await;
    world.ok(&["node", "replace", "2", &entry, "--yes"]);
    assert!(world.cluster.is_running(2).unwrap());
    assert_new_clients_read(&world);
}

fn assert_new_clients_read(world: &World) {
    for _ in 0..5 {
        world.expect_exit(0, "rm -r .config/symbolon/rosters");
        (0..2).for_each(|_| assert_eq!(world.ok(&["get", "prod/key"]), "value"));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_restored_node_that_was_replaced_does_not_count_as_a_lost_disk() {
    let mut world = World::with_a_bot().await;
    [1, 3].into_iter().for_each(|node| world.back_up(node));
    world.cluster.kill(3).unwrap();
    let entry = crate::replaced_node::create_node(&mut world, 4, "elsewhere").await;
    world.ok(&["node", "replace", "3", &entry, "--yes"]);
    world.cluster.stop_all().await.unwrap();
    for node in [1, 3] {
        world.restore(node);
        world.cluster.start(node).unwrap();
    }
    eventually("the restored nodes have met", async || {
        let log = std::fs::read_to_string(world.cluster.paths().log(1)).unwrap();
        let last_start = log.rsplit_once("started node=1 boot=2");
        last_start.is_some_and(|(_, since)| since.contains("waiting for an answer of node 2\""))
    })
    .await;
    [2, 4].into_iter().for_each(|node| world.cluster.start(node).unwrap());
    world.wait_for_warning("symbolon audit gap record 1").await;
    assert!(!world.status().contains("symbolon recover"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_late_confirmation_also_covers_a_later_restore() {
    let mut world = World::with_a_bot().await;
    world.wait_for_replication();
    world.back_up(3);
    world.cluster.kill(1).unwrap();
    world.restore(3);
    world.continue_without(1, &[3]).await;
    world.cluster.start(1).unwrap();
    world.wait_until_serving(&NODES).await;
    world.expect_exit(
        0,
        "symbolon audit gap record 3; symbolon agent change billing-bot --join admins --save grant",
    );
    world.back_up(2);
    world.restore_and_start(2).await;
    world.expect_exit(0, "symbolon audit gap record 2; symbolon recover --done");
    let rejection = world.expect_exit(0, "! symbolon command submit grant");
    assert!(rejection.contains("restore"), "{rejection}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_node_restarts_although_a_lost_history_has_declared_it_lost() {
    let mut world = World::with_a_bot().await;
    world.wait_for_replication();
    world.back_up(3);
    world.cluster.stop(2).await.unwrap();
    eventually("node 2 is lost", async || {
        world.run(&["operator", "lost", "2"]).status.success()
    })
    .await;
    world.put("prod/key", b"lost");
    world.cluster.stop(1).await.unwrap();
    world.restore(3);
    world.continue_without(1, &[2, 3]).await;
    (0..10).for_each(|_| world.put("prod/key", b"new"));
    world.cluster.start(1).unwrap();
    world.wait_for_warning("its log differs").await;

    world.cluster.stop(2).await.unwrap();
    world.cluster.start(2).unwrap();
    world.wait_until_serving(&[2, 3]).await;
    assert_eq!(world.ok(&["get", "prod/key"]), "new");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_node_with_a_lost_move_locks_no_client_out_and_shows_its_revocations() {
    let mut world = World::with_a_bot().await;
    world.put("prod/key", b"value");
    world.wait_for_replication();
    [2, 3].into_iter().for_each(|node| world.back_up(node));
    world.cluster.stop(1).await.unwrap();
    world.cluster.move_to_new_port(1).unwrap();
    world.cluster.start(1).unwrap();
    world.wait_for_warning("node 1 has moved").await;
    world.wait_until_serving(&NODES).await;
    world.expect_exit(0, "symbolon node move --yes; symbolon agent suspend billing-bot");
    world.export_log_with("suspendAgent", 1).await;
    world.cluster.stop_all().await.unwrap();
    [2, 3].into_iter().for_each(|node| world.restore(node));
    world.expect_exit(0, "rm -r .config/symbolon/rosters");
    world.continue_without(1, &[2, 3]).await;

    world.cluster.start(1).unwrap();
    world.wait_for_warning("node 1 runs with another roster").await;
    world.export_log_with("suspendAgent", 1).await;
    world.expect_output(0, "symbolon recover --frozen 1 --yes", "repeated 1 revocation");
    assert_new_clients_read(&world);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_node_that_was_declared_lost_shows_its_revocations_only_to_operators() {
    let mut world = World::with_a_bot().await;
    world.wait_for_replication();
    world.back_up(3);
    world.cluster.stop(2).await.unwrap();
    world.ok(&["agent", "suspend", "billing-bot"]);
    world.export_log_with("suspendAgent", 1).await;
    world.cluster.kill(1).unwrap();
    world.restore(3);
    world.continue_without(1, &[2, 3]).await;
    world.expect_exit(0, "symbolon operator lost 1");
    world.cluster.start(1).unwrap();
    world.export_log_with("suspendAgent", 1).await;
    assert_eq!(world.cluster.http(1, "/health").await.unwrap().status, 503);
    world.expect_output(
        6,
        "symbolon --identity bot audit export --node 1 --to bot-export",
        "lost",
    );
    world.expect_output(0, "symbolon recover --frozen 1 --yes", "repeated 1 revocation");
}
