//! Restores nodes one at a time, and checks their audit logs afterwards.

use serde_json::Value;
use symbolon_devcluster::limits::READY_TIMEOUT;

use super::NODES;
use crate::live::eventually;
use crate::on_a_cluster::World;

#[tokio::test(flavor = "multi_thread")]
async fn after_each_node_was_restored_the_logs_verify_and_name_three_signed_gaps() {
    let mut world = World::with_a_bot().await;
    world.put("prod/key", b"value");
    NODES.into_iter().for_each(|node| world.back_up(node));
    // The backups lack this boot, and the nodes are still started only once after their restore.
    world.cluster.stop_all().await.unwrap();
    world.cluster.start_all(READY_TIMEOUT).await.unwrap();
    world.put("prod/since", b"value");
    world.ok(&["get", "prod/key", "--reveal", "--receipt", "lost.receipt"]);
    world.expect_output(8, "symbolon audit gap record 1", "no unrecorded gap");

    for node in NODES {
        world.restore_and_start(node).await;
        let command = format!("symbolon audit gap record {node}");
        world.wait_for_warning(&command).await;
        assert!(!world.status().contains("the cluster was restored"));
        world.expect_output(4, &format!("symbolon --identity bot audit gap record {node}"), "SY04");
        world.expect_exit(0, &command);
        eventually("the node has all fragments", async || {
            !world.status().contains("warning")
        })
        .await;
    }

    world.ok(&["get", "prod/since", "--reveal", "--purpose", "afterwards"]);
    world.expect_output(0, "symbolon audit search prod/since --action read", "afterwards");
    for node in NODES {
        world.expect_exit(0, &format!("symbolon audit prove {node}:0 --to {node}.proof"));
    }
    world.ok(&["audit", "export", "--to", "export"]);
    for verify in ["symbolon audit verify", "symbolon audit verify --dir export"] {
        let output = world.expect_exit(0, verify);
        let gap = "note: gap 1, signed by spiffe://local/operator/op-1";
        assert_eq!(output.matches(gap).count(), 3, "{output}");
    }
    world.expect_output(9, "symbolon audit prove lost.receipt", "gap");
    world.expect_output(2, "symbolon recover --from export", "no restore of the whole cluster");

    // The console uses the same search.
    world.expect_exit(
        0,
        r#"symbolon identity new spiffe://acme/assistant --out assistant
           symbolon agent register assistant.pub --owner me --purpose test --expires 1d
           echo 'permit(principal == Agent::"spiffe://acme/assistant",
                 action in [Action::"readAudit", Action::"readPolicy"], resource);' >policies/assistant.cedar
           symbolon policy apply policies"#,
    );
    let results = crate::assistant::call(&world, "", &[("search_audit", serde_json::json!({}))]);
    assert!(results[0].to_string().contains("node 3 was restored"), "{}", results[0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_that_drops_entries_fails_verification_until_operators_record_the_gap() {
    let mut world = World::with_a_bot().await;
    world.copy_disk(2).await;
    for _ in 0..3 {
        world.put("prod/key", b"value");
    }
    world.wait_for_replication();
    world.wait_until_anchored(2).await;
    world.put_old_disk_back(2);
    world.cluster.start(2).unwrap();
    world.cluster.wait_ready(READY_TIMEOUT).await.unwrap();
    world.wait_for_warning("the audit log of node 2 does not verify").await;
    world.expect_output(9, "symbolon audit verify", "SY0603");
    world.expect_exit(0, "symbolon audit gap record 2");
    eventually("the log verifies", async || {
        world.run(&["audit", "verify"]).status.success()
    })
    .await;
    eventually("the SIEM learns of the gap", async || {
        let events = world.ok(&["audit", "export", "--format", "ocsf"]);
        events.contains("Gap in the audit log of node 2")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_gap_covers_every_loss_of_repeated_restores() {
    let mut world = World::with_a_bot().await;
    let surviving = |world: &World| world.records(&["audit", "gap", "list"]).pop().unwrap()["surviving"].clone();
    let grow_log = |world: &World| (0..5).for_each(|_| world.put("prod/key", b"value"));
    let warning = "symbolon audit gap record 1";
    world.back_up(1);
    grow_log(&world);
    world.expect_exit(0, &world.node_line(1, "backup --to abandoned.tar"));
    world.restore_and_start(1).await;
    world.wait_for_warning(warning).await;
    let first_surviving = surviving(&world);

    // The next backup has the first loss, whose gap is still unrecorded.
    grow_log(&world);
    world.back_up(1);
    world.restore_and_start(1).await;
    world.wait_for_warning(warning).await;
    assert_eq!(surviving(&world), first_surviving);
    world.back_up(1);
    world.expect_exit(0, warning);

    // That loss is recorded now, although the backup does not know it.
    world.restore_and_start(1).await;
    world.wait_for_warning(warning).await;
    assert!(surviving(&world).as_u64() > first_surviving.as_u64());
    world.expect_exit(0, warning);

    // This backup is longer, but has nothing of what the node has logged since its first restore.
    world.expect_exit(0, "mv abandoned.tar backups/node-1-*.tar");
    world.restore_and_start(1).await;
    world.wait_for_warning(warning).await;
    assert_eq!(surviving(&world), first_surviving);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_report_names_a_gap_even_if_its_author_conceals_it_or_the_node_was_replaced() {
    let mut world = World::with_a_bot().await;
    world.back_up(3);
    world.restore_and_start(3).await;
    world.wait_for_warning("symbolon audit gap record 3").await;
    world.expect_exit(0, "symbolon audit gap record 3");
    world.wait_for_replication();
    let loss = "node 3 was restored at";
    world.expect_output(9, "symbolon audit report --to report", loss);
    let path = world.path("report/report.json");
    let mut manifest: Value = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
    assert_ne!(manifest["stated_gaps"].take(), Value::Null);
    manifest["stated_gaps"] = Value::Array(Vec::new());
    std::fs::write(path, manifest.to_string()).unwrap();
    world.expect_output(9, "symbolon audit report --dir report", loss);

    let entry = crate::replaced_node::create_node(&mut world, 4, "local-3").await;
    world.expect_exit(0, &format!("symbolon node replace 3 {entry} --yes"));
    world.expect_output(9, "symbolon audit report --to later-report", loss);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_restore_keeps_old_fragments_and_neither_redates_changes_nor_trusts_its_own_clock() {
    let mut world = World::with_a_bot().await;
    world.back_up(3);
    world.put("prod/key", b"value");
    world.ok(&["agent", "suspend", "billing-bot"]);
    world.wait_for_replication();
    world.wait_until_anchored(3).await;
    let data = world.cluster.paths().data(3);
    let restore = world.node_line(3, "restore --from backups/node-3-*.tar");
    world.expect_output(1, &restore, "this node is running");
    world.cluster.stop(3).await.unwrap();
    let foreign = format!("{restore} --fragments-from {:?}", world.cluster.paths().data(2));
    world.expect_output(
        1,
        &format!("mv {data:?} kept; {foreign}"),
        "not a data directory of the node",
    );
    world.expect_exit(0, &format!("rm -r {data:?}; mv kept {data:?}"));
    let output = world.restore_with_old_fragments(3);
    assert!(output.contains("with 1 fragments from its old disk"), "{output}");

    // The restore ran on a machine whose clock was years behind.
    world.expect_exit(0, &format!("echo 1000000000000 >{data:?}/restored"));
    let restarted = humantime::format_rfc3339_millis(std::time::SystemTime::now()).to_string();
    world.cluster.start(3).unwrap();
    world.wait_for_warning("symbolon audit gap record 3").await;
    let gap = &world.records(&["audit", "gap", "list"])[0];
    assert!(
        gap["until"].as_str().unwrap() > restarted.as_str() && gap["surviving"] != 0,
        "{gap}"
    );
    let entries = world.ok(&["audit", "tail", "--node", "3", "-o", "jsonl"]);
    let suspension = entries.lines().find(|entry| entry.contains("suspendAgent")).unwrap();
    let suspension: Value = serde_json::from_str(suspension).unwrap();
    assert!(
        suspension["local_time"].as_str().unwrap() < restarted.as_str(),
        "{suspension}"
    );
    let entry = crate::replaced_node::create_node(&mut world, 4, "local-3").await;
    world.expect_output(
        8,
        &format!("symbolon node replace 3 {entry} --yes"),
        "its gap is not recorded",
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_node_catches_up_from_a_snapshot_although_the_third_one_is_lost() {
    let mut world = World::with_frequent_snapshots().await;
    world.put("prod/key", b"value");
    world.wait_for_replication();
    world.cluster.kill(3).unwrap();
    world.ok(&["operator", "lost", "3"]);
    world.back_up(2);
    world.write_until_purged(1, &["prod/later"]).await;
    world.restore(2);
    world.cluster.start(2).unwrap();
    eventually("both nodes serve", async || {
        world.run(&["get", "prod/key", "--reveal"]).status.success()
    })
    .await;
    eventually("node 2 has logged what it has skipped", async || {
        world
            .records(&["audit", "search", "--action", "installSnapshot"])
            .iter()
            .any(|entry| entry["purpose"].as_str().unwrap().starts_with("log entries "))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_restore_that_an_earlier_build_has_opened_is_not_dated_again() {
    let mut world = World::with_a_bot().await;
    world.back_up(1);
    world.restore(1);
    let mark = world.cluster.paths().data(1).join("restored-unopened");
    let content = std::fs::read(&mark).unwrap();
    world.cluster.start(1).unwrap();
    world.wait_for_warning("symbolon audit gap record 1").await;
    let gap = world.records(&["audit", "gap", "list"]).remove(0);
    world.put("prod/key", b"value");

    // An earlier build would have left the mark.
    world.cluster.stop(1).await.unwrap();
    std::fs::write(mark.with_file_name("restored-unused"), "").unwrap();
    std::fs::write(mark, content).unwrap();
    world.back_up(1);
    world.cluster.start(1).unwrap();
    world.wait_for_warning("symbolon audit gap record 1").await;
    let again = world.records(&["audit", "gap", "list"]).remove(0);
    assert_eq!(
        (&again["until"], &again["surviving"]),
        (&gap["until"], &gap["surviving"])
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_replaces_data_only_with_a_verified_backup_and_keeps_its_fragments() {
    let mut world = World::with_a_bot().await;
    world.back_up(2);
    world.back_up(3);
    world.expect_exit(0, "printf value | symbolon put prod/key - --wait full");
    let data = world.cluster.paths().data(3);
    let restore = world.node_line(3, "restore --from backups/node-3-*.tar");
    let replace = format!("umask 277; {restore} --replace");
    world.expect_output(1, &replace, "this node is running");
    world.cluster.stop(3).await.unwrap();
    world.expect_output(1, &restore, "add --replace");
    world.expect_output(1, &replace.replace("node-3-*", "node-2-*"), "not a backup of node 3");
    assert!(data.join("db").exists() && !data.join("replaced-1").exists());
    world.expect_output(0, &replace, "with 1 fragments from its old disk");
    assert!(!data.join("db").metadata().unwrap().permissions().readonly());

    // This is what an interruption leaves.
    std::fs::remove_dir_all(data.join("db")).unwrap();
    world.expect_output(0, &replace, "with 1 fragments from its old disk");
    assert!(data.join("replaced-1/db").exists() && data.join("replaced-2/keys").exists());

    world.expect_exit(0, &format!("echo damaged >{data:?}/db/db/CURRENT"));
    world.expect_output(0, &replace, "not all fragments");
    world.cluster.start(3).unwrap();
    world.cluster.wait_ready(READY_TIMEOUT).await.unwrap();
    world.cluster.stop(1).await.unwrap();
    eventually("nodes 2 and 3 serve", async || {
        world.run(&["get", "prod/key", "--reveal"]).status.success()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_second_gap_counts_no_replaced_entry_as_surviving_and_the_report_names_both() {
    let mut world = World::with_a_bot().await;
    world.wait_for_replication();
    world.back_up(3);
    world.expect_exit(0, "mv backups/node-3-*.tar older.tar");
    (0..5).for_each(|_| world.put("prod/key", b"value"));
    world.wait_for_replication();
    world.back_up(3);
    world.expect_exit(0, "cp backups/node-3-*.tar newer.tar");
    for backup in ["older.tar", "newer.tar"] {
        world.expect_exit(0, &format!("cp {backup} backups/node-3-*.tar"));
        world.restore_and_start(3).await;
        world.wait_for_warning("symbolon audit gap record 3").await;
        world.expect_exit(0, "symbolon audit gap record 3");
        world.wait_for_replication();
    }
    let gaps = world.records(&["audit", "gap", "list"]);
    assert!(
        gaps[1]["surviving"].as_u64() <= gaps[0]["surviving"].as_u64(),
        "{gaps:?}"
    );
    let report = world.expect_exit(9, "symbolon audit report --to report");
    assert_eq!(report.matches("node 3 was restored at").count(), 2, "{report}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_clock_that_is_ahead_during_a_restore_dates_no_gap_in_the_future() {
    let mut world = World::with_a_bot().await;
    world.back_up(3);
    world.restore(3);
    let clock = symbolon_fault_injection::ClockShim::new(&world.path("clock"));
    clock.set_offset_ms(9 * 3_600_000).unwrap();
    world.cluster.start_with(3, clock.variables()).unwrap();
    let record = "symbolon audit gap record 3";
    world.wait_for_warning(record).await;
    world.expect_output(8, record, "in the future");
    clock.set_offset_ms(0).unwrap();
    eventually("the gap can be recorded", async || {
        world.line(record).output().unwrap().status.success()
    })
    .await;
    let now = humantime::format_rfc3339_millis(std::time::SystemTime::now()).to_string();
    let gaps = world.records(&["audit", "gap", "list"]);
    assert!(
        gaps.len() == 1 && gaps[0]["until"].as_str().unwrap() < now.as_str(),
        "{gaps:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn neither_a_wrong_clock_nor_a_rollback_before_its_recording_shortens_a_gap() {
    let mut world = World::with_a_bot().await;
    let clock = symbolon_fault_injection::ClockShim::new(&world.path("clock"));
    world.cluster.stop(3).await.unwrap();
    world.cluster.start_with(3, clock.variables()).unwrap();
    world.cluster.wait_ready(READY_TIMEOUT).await.unwrap();
    clock.set_offset_ms(2 * 3_600_000).unwrap();
    world.put("prod/key", b"value");
    world.wait_for_replication();
    clock.set_offset_ms(0).unwrap();
    world.back_up(3);
    let backed_up = humantime::format_rfc3339_seconds(std::time::SystemTime::now()).to_string();
    (0..3).for_each(|_| world.put("prod/key", b"lost"));
    world.wait_until_anchored(3).await;
    world.restore_and_start(3).await;
    world.wait_for_warning("symbolon audit gap record 3").await;

    world.copy_disk(3).await;
    // Gaps are listed to the second, and the rollback must fall into a later one.
    tokio::time::sleep(std::time::Duration::from_secs(2)).await;
    let gap = |world: &World| world.records(&["audit", "gap", "list"]).pop().unwrap_or_default();
    let first = gap(&world);
    assert!(first["from"].as_str().unwrap() <= backed_up.as_str(), "{first}");
    world.put_old_disk_back(3);
    world.cluster.start(3).unwrap();
    world.cluster.wait_ready(READY_TIMEOUT).await.unwrap();
    eventually("the gap covers the rollback", async || {
        gap(&world)["until"].as_str() > first["until"].as_str()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn the_only_other_node_passes_on_a_snapshot_that_it_has_received_itself() {
    let mut world = World::with_frequent_snapshots().await;
    world.cluster.stop(1).await.unwrap();
    world.put("prod/key", b"value");
    world.ok(&["get", "prod/key"]);
    world.back_up(2);
    let leader = world
        .cluster
        .leader(&world.cluster.operator().await.unwrap())
        .await
        .unwrap();
    world.write_until_purged(leader, &["prod/later"]).await;
    world.cluster.start(1).unwrap();
    world.cluster.wait_ready(READY_TIMEOUT).await.unwrap();
    world.cluster.kill(3).unwrap();
    eventually("node 3 is lost", async || {
        world.run(&["operator", "lost", "3"]).status.success()
    })
    .await;
    world.cluster.stop(1).await.unwrap();
    world.restore(2);
    world.continue_without(3, &[1, 2]).await;
    world.put("prod/key", b"value");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn entries_of_a_boot_that_reuses_a_counter_do_not_count_as_surviving() {
    let mut world = World::with_a_bot().await;
    world.copy_disk(2).await;
    let operator = world.cluster.operator().await.unwrap();
    let size = operator.node_status(2).await.unwrap().audit_size;
    (0..10).for_each(|_| world.put("prod/key", b"value"));
    world.cluster.stop(2).await.unwrap();
    world.cluster.start(2).unwrap();
    world.wait_until_serving(&[2]).await;
    let first_boot_size = world.records(&["status"])[1]["audit_size"].as_f64().unwrap();
    world.put("prod/key", b"value");
    eventually("the second boot is anchored", async || {
        world.metric(2, "symbolon_audit_anchored").await > Some(first_boot_size)
    })
    .await;
    world.put_old_disk_back(2);
    world.cluster.start(2).unwrap();
    // The random keys of the two boots decide which of these happens.
    eventually("the boot is rejected", async || {
        !world.cluster.is_running(2).unwrap() || world.status().contains("superseded")
    })
    .await;
    if world.cluster.is_running(2).unwrap() {
        world.cluster.stop(2).await.unwrap();
    }
    world.cluster.start(2).unwrap();
    world.wait_for_warning("the audit log of node 2 does not verify").await;
    let gaps = world.records(&["audit", "gap", "list"]);
    assert!(gaps[0]["surviving"].as_u64().unwrap() <= size, "{gaps:?}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_snapshot_counts_although_its_signer_has_used_that_boot_counter_again() {
    let mut world = World::with_frequent_snapshots().await;
    world.back_up(3);
    world.cluster.stop(3).await.unwrap();
    world.cluster.start(3).unwrap();
    world.wait_until_serving(&[3]).await;
    world.cluster.stop(1).await.unwrap();
    world.write_until_purged(2, &["prod/key"]).await;
    world.restore(3);
    [3, 1].into_iter().for_each(|node| world.cluster.start(node).unwrap());
    world.wait_until_serving(&NODES).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn the_original_disk_that_replaces_a_restored_one_has_a_gap_too() {
    let mut world = World::with_a_bot().await;
    world.back_up(3);
    world.put("prod/later", b"value");
    world.wait_until_anchored(3).await;
    world.copy_disk(3).await;
    world.restore_and_start(3).await;
    world.put_old_disk_back(3);
    eventually("the node serves", async || {
        if world.status().contains("superseded") {
            world.cluster.kill(3).unwrap();
        }
        if !world.cluster.is_running(3).unwrap() {
            world.cluster.start(3).unwrap();
        }
        world.cluster.is_ready(3).await.unwrap_or(false)
    })
    .await;
    world.wait_for_warning("audit gap record 3").await;
    world.ok(&["audit", "gap", "record", "3"]);
    eventually("the logs verify", async || {
        world.run(&["audit", "verify"]).status.success()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_disk_snapshot_that_starts_with_its_old_clock_shortens_no_gap() {
    let mut world = World::with_a_bot().await;
    world.copy_disk(2).await;
    let copied = humantime::format_rfc3339_seconds(std::time::SystemTime::now()).to_string();
    (0..3).for_each(|_| world.put("prod/key", b"value"));
    world.wait_for_replication();
    world.wait_until_anchored(2).await;
    world.put_old_disk_back(2);
    let clock = symbolon_fault_injection::ClockShim::new(&world.path("clock"));
    clock.set_offset_ms(-2 * 3_600_000).unwrap();
    world.cluster.start_with(2, clock.variables()).unwrap();
    world.wait_for_warning("the audit log of node 2 does not verify").await;
    clock.set_offset_ms(0).unwrap();
    eventually("the gap ends after the copy", async || {
        let gap = world.records(&["audit", "gap", "list"]).pop().unwrap_or_default();
        gap["until"].as_str() >= Some(&copied)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn an_export_with_an_unrecorded_gap_does_not_verify() {
    let mut world = World::with_a_bot().await;
    world.cluster.stop(3).await.unwrap();
    world.back_up(3);
    world.restore_and_start(3).await;
    world.wait_for_warning("symbolon audit gap record 3").await;
    world.ok(&["audit", "export", "--to", "export"]);
    world.expect_output(9, "symbolon audit verify --dir export", "must record this gap");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn each_restore_is_one_gap_in_the_list_and_in_the_siem() {
    let mut world = World::with_a_bot().await;
    for _ in 0..2 {
        world.back_up(3);
        world.put("prod/key", b"value");
        world.wait_for_replication();
        world.wait_until_anchored(3).await;
        world.restore_and_start(3).await;
        world.wait_for_warning("symbolon audit gap record 3").await;
        world.expect_exit(0, "symbolon audit gap record 3 --save gap.command --force");
        world.cluster.stop(3).await.unwrap();
        world.cluster.start(3).unwrap();
        world.cluster.wait_ready(READY_TIMEOUT).await.unwrap();
        world.expect_output(8, "symbolon command submit gap.command", "has restarted");
        world.expect_exit(0, "symbolon audit gap record 3");
        world.wait_for_replication();
    }
    assert_eq!(world.records(&["audit", "gap", "list"]).len(), 2);
    let events = world.ok(&["audit", "export", "--format", "ocsf"]);
    let gaps = events
        .lines()
        .filter(|event| event.contains("Gap in the audit log of node 3"));
    assert_eq!(gaps.count(), 2);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_node_with_missing_or_damaged_files_displaces_no_backup() {
    let mut world = World::with_a_bot().await;
    world.back_up(3);
    world.cluster.stop(3).await.unwrap();
    let (data, backups) = (world.cluster.paths().data(3), world.expect_exit(0, "ls backups"));
    let back_up = world.node_line(3, "backup --into backups --keep 1");
    world.expect_output(1, &format!("rm {data:?}/db/db/*.log; {back_up}"), "write-ahead log");
    world.expect_output(1, &format!("echo damage >{data:?}/rosters; {back_up}"), "is damaged");
    assert_eq!(world.expect_exit(0, "ls backups"), backups);
    world.expect_output(0, &world.node_line(3, "drill --from backups"), "would come back");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_later_node_gets_damaged_rosters_again_from_the_others() {
    let mut world = World::with_a_bot().await;
    let entry = crate::replaced_node::create_node(&mut world, 4, "local-3").await;
    world.expect_exit(0, &format!("symbolon node replace 3 {entry} --yes"));
    world.cluster.stop(4).await.unwrap();
    std::fs::write(world.cluster.paths().data(4).join("rosters"), "damage").unwrap();
    world.cluster.start(4).unwrap();
    world.wait_until_serving(&[4]).await;
    world.back_up(4);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn an_isolated_node_keeps_its_earlier_backup_and_a_drill_skips_a_misdated_one() {
    let mut world = World::with_a_bot().await;
    world.back_up(3);
    world.expect_output(1, &world.node_line(3, "backup --to - >&-"), "/dev/null");
    let first = world.expect_exit(0, "ls backups");
    world.cluster.stop_all().await.unwrap();
    world.cluster.start(3).unwrap();
    eventually("the log of node 3 stands still", async || {
        let backup = world.line(&world.node_line(3, "backup --to - >stream.tar")).output();
        backup.unwrap().status.success() && world.cluster.paths().data(3).join("stalled").exists()
    })
    .await;
    for _ in 0..3 {
        world.expect_exit(0, &world.node_line(3, "backup --into backups --keep 3"));
    }
    assert!(world.expect_exit(0, "ls backups").contains(&first));
    let (prefix, _) = first.rsplit_once('-').unwrap();
    std::fs::write(world.path(&format!("backups/{prefix}-29990101T000000Z.tar")), "damage").unwrap();
    world.expect_exit(0, &world.node_line(3, "drill --from backups"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_restart_before_the_gap_is_recorded_is_no_second_restore_for_the_siem() {
    let mut world = World::with_a_bot().await;
    world.back_up(3);
    world.put("prod/key", b"value");
    world.wait_until_logged("write").await;
    world.wait_until_anchored(3).await;
    world.restore_and_start(3).await;
    let siem = "symbolon audit export --format ocsf --cursor cursor";
    world.expect_output(0, siem, r#""cause":"restored""#);
    world.cluster.stop(3).await.unwrap();
    world.cluster.start(3).unwrap();
    world.wait_until_serving(&[3]).await;
    let events = world.expect_exit(0, siem);
    assert!(
        events.contains(r#""cause":"extended""#) && !events.contains(r#""cause":"restored""#),
        "{events}"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_node_that_stops_during_writes_logs_each_of_them() {
    let mut world = World::with_a_bot().await;
    let operator = world.cluster.operator().await.unwrap();
    let paths: Vec<String> = (0..60).map(|number| format!("prod/key-{number}")).collect();
    for paths in paths.chunks(10) {
        for path in paths {
            operator
                .put(path, b"value", symbolon_client::PutOptions::default())
                .await
                .unwrap();
        }
        world.cluster.stop(3).await.unwrap();
        world.cluster.start(3).unwrap();
        world.wait_until_serving(&[3]).await;
    }
    eventually("node 3 has logged all writes", async || {
        let log = world.ok(&["audit", "export", "--format", "jsonl", "--node", "3"]);
        let changes: String = log.lines().filter(|entry| entry.contains(r#""source":"""#)).collect();
        paths.iter().all(|path| changes.contains(&format!("{path:?}")))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn an_export_names_a_gap_whose_entry_its_node_has_skipped() {
    let mut world = World::with_frequent_snapshots().await;
    world.back_up(3);
    world.restore_and_start(3).await;
    world.ok(&["audit", "gap", "record", "3", "--save", "gap.command"]);
    world.cut_off(3).await;
    world.ok(&["command", "submit", "gap.command", "--timeout", "60s"]);
    for node in [1, 2] {
        world.write_until_purged(node, &["prod/key"]).await;
    }
    world.cluster.resume(3).unwrap();
    world.export_log_with("installSnapshot", 3).await;
    world.expect_output(
        0,
        "symbolon audit export --node 3 --to later; symbolon audit verify --dir later",
        "(unverified)",
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn the_siem_export_gets_the_entries_of_a_newer_backup_that_is_restored_second() {
    let mut world = World::with_a_bot().await;
    let export = "symbolon audit export --format ocsf --every-entry --cursor cursor --node 3";
    world.back_up(3);
    world.put("prod/between", b"value");
    world.wait_until_logged("write").await;
    world.expect_exit(0, &world.node_line(3, "backup --to newer.tar"));
    world.restore_and_start(3).await;
    (0..10).for_each(|_| world.put("prod/later", b"value"));
    world.expect_exit(0, export);
    world.cluster.stop(3).await.unwrap();
    world.expect_exit(0, &world.node_line(3, "restore --from newer.tar --replace"));
    world.cluster.start(3).unwrap();
    world.wait_until_serving(&[3]).await;
    world.expect_output(0, export, "prod/between");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_crash_costs_no_audit_entry_of_an_applied_change() {
    let mut world = World::with_a_bot().await;
    let operator = world.cluster.operator().await.unwrap();
    let writes: Vec<_> = (0..100)
        .map(|number| (format!("load/{number}"), b"value", Default::default()))
        .collect();
    assert!(operator.put_many(&writes).await.iter().all(Result::is_ok));
    for node in super::NODES {
        world.cluster.kill(node).unwrap();
    }
    world.cluster.start_all(READY_TIMEOUT).await.unwrap();
    for node in super::NODES {
        eventually("the log has every write", async || {
            let entries = world.records(&["audit", "tail", "--node", &node.to_string(), "--limit", "1000"]);
            let is_logged = |path: &str| {
                entries
                    .iter()
                    .any(|entry| entry["resource"] == path && entry["version"] == 1)
            };
            writes.iter().all(|(path, ..)| is_logged(path))
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn the_siem_export_repeats_no_entry_of_a_backup_with_an_unrecorded_gap() {
    let mut world = World::with_a_bot().await;
    let export = "symbolon audit export --format ocsf --every-entry --cursor cursor --node 3";
    world.back_up(3);
    world.restore_and_start(3).await;
    world.put("prod/between", b"value");
    world.wait_until_logged("write").await;
    world.expect_exit(0, &world.node_line(3, "backup --to newer.tar"));
    (0..10).for_each(|_| world.put("prod/later", b"value"));
    world.expect_output(0, export, "prod/between");
    world.cluster.stop(3).await.unwrap();
    world.expect_exit(0, &world.node_line(3, "restore --from newer.tar --replace"));
    world.cluster.start(3).unwrap();
    world.wait_until_serving(&[3]).await;
    world.ok(&["agent", "suspend", "billing-bot"]);
    world.wait_until_logged("suspendAgent").await;
    let events = world.expect_exit(0, export);
    assert!(
        events.contains("suspendAgent") && !events.contains("prod/between"),
        "{events}"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_gap_includes_the_rollback_that_a_backup_has_preserved() {
    let mut world = World::with_a_bot().await;
    world.copy_disk(3).await;
    (0..3).for_each(|_| drop(world.ok(&["list"])));
    (0..3).for_each(|_| world.put("prod/lost", b"value"));
    world.wait_until_anchored(3).await;
    world.back_up(3);
    let export = "symbolon audit export --format ocsf --cursor cursor --node 3";
    world.expect_exit(0, export);
    world.put_old_disk_back(3);
    world.cluster.start(3).unwrap();
    let last_gap_start = async |world: &World| {
        world.wait_for_warning("symbolon audit gap record 3").await;
        world.records(&["audit", "gap", "list"]).last().unwrap()["surviving"]
            .as_u64()
            .unwrap()
    };
    let rollback = last_gap_start(&world).await;
    (0..10).for_each(|_| world.put("prod/later", b"value"));
    let events = world.expect_exit(0, export);
    assert!(
        events.contains(":restored:") && !events.contains(":rewritten:"),
        "{events}"
    );
    world.expect_exit(0, &world.node_line(3, "backup --to rolled-back.tar"));
    world.restore_and_start(3).await;
    assert!(last_gap_start(&world).await > rollback);
    world.expect_exit(0, "symbolon audit gap record 3");
    world.cluster.stop(3).await.unwrap();
    world.expect_exit(0, &world.node_line(3, "restore --from rolled-back.tar --replace"));
    world.cluster.start(3).unwrap();
    assert_eq!(last_gap_start(&world).await, rollback);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_restore_takes_no_directory_that_also_has_later_backups() {
    let mut world = World::with_a_bot().await;
    let (program, config) = (world.cluster.binaries().node.clone(), world.cluster.paths().config(3));
    let node = |arguments: &str| format!("{program:?} {arguments} --config {config:?}");
    world.expect_exit(0, &node("backup --to mixed"));
    world.expect_exit(0, &node("backup --into mixed"));
    world.cluster.stop(3).await.unwrap();
    world.expect_output(1, &node("restore --replace --from mixed"), "itself a backup too");
    world.expect_exit(0, &node("restore --replace --from mixed/*.tar"));
}
