//! Recovers from a history that has lost a revocation, which a frozen node still has.

use symbolon_devcluster::Spec;
use symbolon_devcluster::limits::READY_TIMEOUT;

use crate::live::eventually;
use crate::on_a_cluster::{World, text};

#[tokio::test(flavor = "multi_thread")]
async fn a_false_leader_freezes_an_honest_node_and_the_manual_brings_its_revocation_back() {
    recover_from_a_false_leader(false).await;
}

/// The revocation then needs an election without node 2, which can give the true log the later term.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn the_manual_also_works_if_the_deceived_node_was_the_leader() {
    recover_from_a_false_leader(true).await;
}

/// Node 3 acknowledges a revocation with node 1, forgets it, and then forms a majority with node 2, which never got it.
async fn recover_from_a_false_leader(is_node_2_leader: bool) {
    let mut world = World::with(Spec::default()).await;
    world.ok(&["policy", "apply", "policies"]);
    world.add_bots(&["thief"]);
    world.put("prod/key", b"value");
    let operator = world.cluster.operator().await.unwrap();
    loop {
        let leader = world.cluster.leader(&operator).await.unwrap();
        if (leader == 2) == is_node_2_leader {
            break;
        }
        world.cluster.stop(leader).await.unwrap();
        world.put("prod/key", b"value");
        world.cluster.start(leader).unwrap();
        world.cluster.wait_ready(READY_TIMEOUT).await.unwrap();
    }
    world.wait_for_replication();
    world.back_up(1);
    world.copy_disk(3).await;

    world.cut_off(2).await;
    // A revocation that was forwarded to node 2 could still arrive there, and become part of the false history too.
    for node in [1, 3] {
        eventually("another node leads", async || {
            let status = operator.node_status(node).await;
            status.is_ok_and(|status| [1, 3].contains(&status.leader))
        })
        .await;
    }
    world.expect_exit(
        0,
        "symbolon agent change thief --expires 2d --save renewal; symbolon agent suspend thief",
    );
    eventually("node 1 has logged the revocation", async || {
        let entries = world.run(&["audit", "tail", "--node", "1", "-o", "jsonl"]);
        text(&entries.stdout).contains("suspendAgent")
    })
    .await;

    world.cluster.pause(1).unwrap();
    world.put_old_disk_back(3);
    world.cluster.resume(2).unwrap();
    world.cluster.start_sabotaged(3, "one-answer-is-enough").unwrap();
    let thief = world.path("thief");
    eventually("the revocation is undone", async || {
        let read = world.command(&thief, &["get", "prod/key", "--reveal"]).output();
        read.unwrap().status.success()
    })
    .await;
    for _ in 0..5 {
        world.put("prod/other", b"value");
    }
    world.cluster.resume(1).unwrap();

    // Node 1 resumes for a moment if it excludes node 3 before it hears from node 2.
    eventually("node 2 has contradicted node 1", async || {
        let journal = std::fs::read_to_string(world.cluster.paths().log(2)).unwrap();
        journal.contains("log differs") || journal.contains("it freezes")
    })
    .await;
    // Node 2 stays frozen too if it learns that node 3 has signed both histories.
    let export = "symbolon audit export --node 1 --to frozen-1";
    world.wait_for_warning(export).await;
    assert_eq!(world.cluster.http(1, "/health").await.unwrap().status, 503);
    world.expect_output(1, &world.node_line(1, "backup --into backups --keep 1"), "is frozen");
    world.expect_output(0, &world.node_line(1, "drill --from backups"), "would freeze it");
    world.expect_exit(0, &format!("{export} || test $? = 9"));
    world.cluster.stop_all().await.unwrap();
    world.expect_output(1, &world.node_line(1, "backup --into backups --keep 1"), "is frozen");
    world.expect_exit(0, &world.node_line(1, "restore --from backups/node-1-*.tar --replace"));
    world.cluster.start_all(READY_TIMEOUT).await.unwrap();
    world.expect_output(
        0,
        "symbolon recover --frozen frozen-1 --since 1s --dry-run",
        "parted before --since",
    );
    let messages = world.expect_exit(0, "symbolon recover --frozen frozen-1 --yes 2>&1");
    assert!(
        messages.contains("repeated 1 revocation") && !messages.contains("needs a backup"),
        "{messages}"
    );
    assert!(!world.can_read(&thief, "prod/key"));
    world.wait_for_warning("symbolon audit gap record 1").await;
    let watcher = world.cluster.operator().await.unwrap();
    let mut watch = watcher.watch("prod/key", None).await.unwrap();
    world.expect_exit(0, "symbolon audit gap record 1; symbolon recover --done");
    world.wait_for_replication();
    world.put("prod/key", b"new");
    let ending = async {
        loop {
            if let Err(error) = watch.next().await {
                break error.code;
            }
        }
    };
    assert_eq!(
        tokio::time::timeout(4 * READY_TIMEOUT, ending).await,
        Ok(symbolon_client::Code::TooFarBehind)
    );
    world.expect_output(0, "! symbolon command submit renewal", "may have been used already");
    world.cluster.stop(3).await.unwrap();
    eventually("the honest nodes serve alone", async || {
        world.run(&["get", "prod/other", "--reveal"]).status.success()
    })
    .await;
    assert!(!world.can_read(&thief, "prod/key"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_frozen_node_with_an_unrecorded_gap_gives_its_lost_suspension_and_erasure() {
    let mut world = World::with(Spec::default()).await;
    world.ok(&["policy", "apply", "policies"]);
    world.back_up(1);
    world.add_bots(&["thief"]);
    world.add_patient();
    world.wait_until_anchored(1).await;
    world.restore_and_start(1).await;
    world.back_up(3);
    let siem_export = "symbolon audit export --format ocsf --cursor cursor";
    world.expect_exit(0, siem_export);
    world.cluster.stop(2).await.unwrap();
    world.expect_exit(0, "symbolon agent suspend thief; symbolon data erase clinic 55 --yes");
    eventually("node 1 has logged the erasure", async || {
        world
            .ok(&["audit", "tail", "--node", "1", "-o", "jsonl"])
            .contains(r#""action":"destroy""#)
    })
    .await;

    // Nodes 2 and 3 continue without those changes.
    world.cluster.kill(1).unwrap();
    world.restore(3);
    world.continue_without(1, &[2, 3]).await;
    (0..30).for_each(|_| world.put("prod/key", b"value"));
    let events = world.line(siem_export).output().unwrap().stdout;
    assert!(String::from_utf8_lossy(&events).contains(r#""cause":"undone""#));
    world.expect_exit(
        0,
        "symbolon operator new spiffe://acme/operator/late --out late; symbolon operator add late.pub --signatures 1",
    );
    world.cluster.start(1).unwrap();
    let export = "symbolon audit export --node 1 --to frozen-1";
    world.wait_for_warning(export).await;
    world.expect_output(9, export, "unconfirmed");
    world.expect_output(9, "symbolon audit verify --dir frozen-1", "did not confirm");
    world.expect_exit(9, "symbolon audit export --to all");
    world.expect_output(9, "symbolon audit verify --dir all", "node 1 was frozen");
    world.expect_output(0, siem_export, r#""cause":"frozen""#);
    assert!(!world.expect_exit(0, siem_export).contains(r#""cause":"frozen""#));
    let late_export = "symbolon --identity late audit export --format ocsf --cursor late-cursor || true";
    let events = world.expect_exit(0, &format!("{late_export}; {late_export}"));
    assert_eq!(events.matches(r#""cause":"frozen""#).count(), 1, "{events}");
    world.expect_output(0, "symbolon recover --frozen frozen-1 --yes", "this person was erased");
    assert!(!world.can_read(&world.path("thief"), "prod/key"));
}

/// Returns a cluster whose paused node 1 has a lost history, with a longer log and later boots of node 3. It ends with the
/// destruction of `prod/key`.
async fn with_lost_history() -> World {
    let mut world = World::with(Spec::default()).await;
    world.ok(&["policy", "apply", "policies"]);
    world.put("prod/key", b"value");
    world.add_bots(&["thief"]);
    world.wait_for_replication();
    super::NODES.into_iter().for_each(|node| world.back_up(node));
    world.cluster.stop(2).await.unwrap();
    for _ in 0..2 {
        world.cluster.stop(3).await.unwrap();
        world.continue_without(2, &[3]).await;
    }
    (0..60).for_each(|_| world.put("prod/lost", b"value"));
    world.ok(&["destroy", "prod/key", "--all", "--yes"]);
    world.cluster.pause(1).unwrap();
    world.restore(3);
    world.continue_without(1, &[2, 3]).await;
    world
}

async fn expect_only_node_1_frozen(world: &World) {
    world.wait_for_warning("node 1 is frozen").await;
    eventually("the others serve", async || {
        let write_and_read = "printf new | symbolon put prod/new - && symbolon get prod/new --reveal";
        world.line(write_and_read).output().unwrap().status.success()
    })
    .await;
    assert_eq!(world.ok(&["get", "prod/key"]), "value");
    world.expect_exit(7, "symbolon get prod/lost --reveal");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_starts_with_a_lost_history_neither_leads_nor_stops_the_others() {
    let mut world = with_lost_history().await;
    world.cluster.kill(1).unwrap();
    world.cluster.start(1).unwrap();
    expect_only_node_1_frozen(&world).await;
    world.cluster.stop_all().await.unwrap();
    super::NODES
        .into_iter()
        .for_each(|node| world.cluster.start(node).unwrap());
    expect_only_node_1_frozen(&world).await;

    // This backup is too old to show that node 1 differs.
    world.restore(3);
    world.cluster.stop(1).await.unwrap();
    for node in [1, 3] {
        world.cluster.start(node).unwrap();
    }
    world.wait_until_serving(&[3]).await;
    expect_only_node_1_frozen(&world).await;
    world.restore_and_start(1).await;
    world.cluster.stop(3).await.unwrap();
    world.put("prod/new", b"value");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_node_that_returns_with_a_lost_history_without_a_restart_does_no_harm_either() {
    let mut world = with_lost_history().await;
    world.cluster.resume(1).unwrap();
    expect_only_node_1_frozen(&world).await;
    world.cluster.stop(2).await.unwrap();
    world.cluster.start(2).unwrap();
    expect_only_node_1_frozen(&world).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn keeping_the_longer_history_loses_no_revocation_of_the_shorter_one() {
    let mut world = with_lost_history().await;
    world.cluster.kill(1).unwrap();
    world.ok(&["agent", "suspend", "thief"]);
    for node in [2, 3] {
        world.export_log_with("suspendAgent", node).await;
    }
    [2, 3].into_iter().for_each(|node| world.restore(node));
    world.cluster.start_all(READY_TIMEOUT).await.unwrap();
    world.expect_exit(0, "symbolon recover --from 2 --from 3 --yes");
    assert!(!world.can_read(&world.path("thief"), "prod/lost"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn without_the_restored_node_the_loss_is_remembered_and_the_lost_history_can_be_saved() {
    let mut world = with_lost_history().await;
    world.cluster.kill(1).unwrap();
    let operator = world.cluster.operator().await.unwrap();
    eventually("node 2 knows of the loss", async || {
        operator
            .node_status(2)
            .await
            .is_ok_and(|status| status.known_loss.is_some())
    })
    .await;
    world.cluster.stop(3).await.unwrap();
    world.cluster.start(1).unwrap();
    let export = "symbolon audit export --node 1 --to frozen-1";
    world.wait_for_warning(export).await;
    assert!(world.status().contains("symbolon recover --from"));
    world.expect_exit(
        0,
        &format!("{export} || test $? = 9; grep -q prod/lost frozen-1/leaves"),
    );
    world.expect_output(1, &world.node_line(1, "backup --into backups --keep 1"), "is frozen");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_lost_history_that_came_from_a_snapshot_replaces_no_newer_one() {
    let mut world = World::with_frequent_snapshots().await;
    world.put("prod/key", b"value");
    world.wait_for_replication();
    super::NODES.into_iter().for_each(|node| world.back_up(node));
    world.cluster.stop(1).await.unwrap();
    world.write_until_purged(2, &["prod/lost"]).await;
    world.cluster.start(1).unwrap();
    world.wait_until_serving(&[1]).await;
    world.cluster.kill(1).unwrap();
    world.restore(2);
    world.restore(3);
    world.continue_without(1, &[2, 3]).await;
    let (operator, restored_ms) = (
        world.cluster.operator().await.unwrap(),
        symbolon_cli_common::times::now_ms().unwrap(),
    );
    for node in [2, 3] {
        eventually("log time has passed the lost history's", async || {
            operator
                .node_status(node)
                .await
                .is_ok_and(|status| status.log_time_ms > restored_ms)
        })
        .await;
    }
    world.cluster.start(1).unwrap();
    expect_only_node_1_frozen(&world).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_lost_history_freezes_although_the_others_have_skipped_its_entries() {
    let mut world = World::with_frequent_snapshots().await;
    world.add_bots(&["bot"]);
    world.put("prod/key", b"value");
    world.wait_for_replication();
    super::NODES.into_iter().for_each(|node| world.back_up(node));
    world.ok(&["agent", "suspend", "bot"]);
    world.wait_until_anchored(1).await;
    world.cluster.kill(1).unwrap();
    world.restore(2);
    world.restore(3);
    world.continue_without(1, &[2, 3]).await;
    world.write_until_purged(3, &["prod/first"]).await;
    for node in [2, 3] {
        world.restore(node);
        world.continue_without(1, &[node]).await;
    }
    world.cluster.start(1).unwrap();
    expect_only_node_1_frozen(&world).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn the_kept_history_keeps_a_version_that_both_have_written() {
    let mut world = World::with_frequent_snapshots().await;
    world.put("prod/key", b"value");
    world.wait_for_replication();
    super::NODES.into_iter().for_each(|node| world.back_up(node));
    world.write_until_purged(1, &["prod/key"]).await;
    let value = world.ok(&["get", "prod/key"]);
    let restore = |node| world.node_line(node, &format!("restore --from backups/node-{node}-*.tar --replace"));
    let restore_both = [2, 3].map(restore).join(" && ");
    world.cluster.stop_all().await.unwrap();
    world.expect_exit(0, &restore_both);
    world.continue_without(1, &[2, 3]).await;
    world.put("prod/key", b"abandoned");

    world.cluster.stop_all().await.unwrap();
    world.expect_exit(0, &restore_both);
    world.cluster.start_all(4 * READY_TIMEOUT).await.unwrap();
    eventually("the kept value is readable", async || {
        text(&world.run(&["get", "prod/key"]).stdout) == value
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_confirmed_replacement_invalidates_saved_commands_without_a_gap() {
    let mut world = World::with_a_bot().await;
    world.expect_exit(0, "symbolon agent change billing-bot --expires 2d --save renewal");
    world.cluster.kill(3).unwrap();
    let entry = crate::replaced_node::create_node(&mut world, 4, "elsewhere").await;
    world.ok(&["node", "replace", "3", &entry, "--yes"]);
    world.expect_exit(2, "symbolon recover --done");
    world.ok(&["recover", "--done", "--yes"]);
    let operator = world.cluster.operator().await.unwrap();
    for node in [1, 2, 4] {
        eventually("the node has the confirmation", async || {
            operator
                .node_status(node)
                .await
                .is_ok_and(|status| status.restore_confirmed_ms > 0)
        })
        .await;
    }
    world.expect_output(0, "! symbolon command submit renewal", "may have been used already");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_second_machine_with_an_invitation_that_the_lost_history_has_used_is_suspended() {
    let mut world = World::with_a_bot().await;
    world.put("prod/key", b"value");
    world.expect_exit(0, "mkdir first second; symbolon agent invite spiffe://acme/web --group bots --owner me --purpose test --expires 1d \
         --field invitation >invitation");
    let on = |machine: &str| format!("env -i PATH=\"$PATH\" HOME=$PWD/{machine} symbolon");
    let join = |machine| format!("{0} join <invitation; {0} get prod/key --reveal", on(machine));
    world.wait_for_replication();
    world.back_up(3);
    world.cluster.stop(2).await.unwrap();
    world.expect_exit(0, &join("first"));
    world.cluster.stop(1).await.unwrap();
    world.restore(3);
    world.continue_without(1, &[2, 3]).await;
    world.expect_exit(0, &join("second"));
    (0..30).for_each(|_| world.put("prod/key", b"value"));
    world.cluster.start(1).unwrap();
    let export = "symbolon audit export --node 1 --to frozen-1";
    world.wait_for_warning(export).await;
    world.expect_exit(
        0,
        &format!("{export} || test $? = 9; symbolon recover --frozen frozen-1 --yes"),
    );
    world.expect_output(3, &format!("{} get prod/key --reveal", on("second")), "suspended");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn the_log_of_a_healthy_cluster_leads_to_no_step() {
    let world = World::with_a_bot().await;
    world.expect_exit(0, "symbolon ca setup; mkdir hourly");
    world.wait_for_replication();
    world.expect_exit(
        0,
        "symbolon audit export --node 1 --to log; symbolon audit export --to hourly/10",
    );
    assert!(world.records(&["recover", "--frozen", "log"]).is_empty());
    world.expect_output(2, "symbolon recover --from hourly --since 1h", "is a folder of exports");
}
