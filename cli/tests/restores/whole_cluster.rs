//! Restores all nodes, and repeats the revocations that this has undone.

use symbolon_devcluster::Spec;
use symbolon_devcluster::limits::READY_TIMEOUT;

use super::NODES;
use super::lost_steps::restore_all;
use crate::live::eventually;
use crate::on_a_cluster::{World, text};

#[tokio::test(flavor = "multi_thread")]
async fn recover_repeats_the_revocations_that_a_whole_restore_has_undone() {
    let mut world = World::with(Spec::default()).await;
    world.ok(&["policy", "apply", "policies"]);
    world.add_bots(&["kept", "early", "suspended", "removed", "rekeyed"]);
    for path in [
        "prod/key",
        "prod/destroyed",
        "prod/deleted",
        "prod/leaked",
        "prod/replaced",
    ] {
        world.put(path, b"value");
    }
    world.add_patient();
    world.back_up(1);
    world.back_up(2);
    // Only the newest backup has this revocation.
    world.ok(&["agent", "suspend", "early"]);
    world.wait_for_replication();
    world.back_up(3);

    world.rekey_bot("rekeyed");
    world.add_bots(&["new"]);
    world.expect_exit(
        0,
        "echo -n new | symbolon put prod/replaced -; symbolon destroy prod/replaced --versions 2 --yes; \
         symbolon agent change kept --owner another; echo -n paused | symbolon put rotation/secrets/db -; \
         echo -n new | symbolon put prod/leaked -; symbolon destroy prod/leaked --versions 1 --yes; \
         symbolon metadata set prod/key --max-versions 1; \
         symbolon agent suspend suspended; symbolon agent remove removed; symbolon delete prod/deleted --all; \
         symbolon undelete prod/deleted --all; symbolon delete prod/deleted --all; \
         symbolon destroy prod/destroyed --all --yes; symbolon data erase clinic 1002 --yes; \
         echo '// changed' >>policies/all.cedar; symbolon policy apply policies",
    );
    world.wait_for_replication();
    eventually("all nodes have logged the last change", async || {
        let changes = world.records(&["audit", "search", "--action", "applyPolicies"]);
        changes.len() == 2 && changes[1]["entries"].as_array().unwrap().len() == 3
    })
    .await;
    world.ok(&["audit", "export", "--to", "export"]);
    NODES.into_iter().for_each(|node| world.restore(node));
    world.cluster.start_all(READY_TIMEOUT).await.unwrap();
    world.wait_for_warning("symbolon recover --from").await;
    let can_read = |agent: &str, path: &str| world.can_read(&world.path(agent), path);
    assert!(!can_read("early", "prod/key") && can_read("removed", "prod/key"));

    world.expect_output(9, "symbolon audit verify", "symbolon audit gap record 3");

    // One log is not believed, and neither is a changed export.
    world.expect_output(2, "symbolon recover --from export/node-1 --yes", "2 are needed");
    world.expect_exit(0, "cp -r export forged; sed -i s/removed/someone/ forged/*/leaves");
    world.expect_exit(9, "symbolon recover --from forged --yes");
    world.expect_exit(2, "symbolon recover --from export");
    world.expect_exit(0, "symbolon recover --from export --dry-run");
    assert!(can_read("removed", "prod/key"));

    // This version has the number of no lost one, but it must survive the repeated destruction.
    world.put("prod/destroyed", b"new value");
    let output = world.expect_exit(0, "symbolon recover --from export --yes");
    for step in [
        "symbolon agent rekey",
        "symbolon policy apply",
        "registerAgent",
        "prod/leaked: its newest version is lost",
        "--max-versions",
        "if it was paused",
    ] {
        assert!(output.contains(step), "{step} is not in\n{output}");
    }
    assert!(
        !output.contains("symbolon undelete prod/deleted") && output.contains("owner another"),
        "{output}"
    );
    assert!(!can_read("kept", "prod/replaced"));
    for agent in ["early", "suspended", "removed", "rekeyed", "rekeyed-2", "new"] {
        assert!(!can_read(agent, "prod/key"), "{agent}");
    }
    assert!(can_read("kept", "prod/key") && can_read("kept", "prod/destroyed") && !can_read("kept", "prod/deleted"));
    world.expect_exit(7, "symbolon get prod/destroyed --version 1 --reveal");
    world.expect_exit(7, "symbolon data reveal clinic copy.csv");
    world.expect_output(0, "symbolon recover --from export", "no revocation to repeat");

    world.expect_exit(0, "symbolon recover --done; symbolon audit gap record 1 2 3");
    eventually("status has no warning", async || !world.status().contains("warning")).await;
    world.expect_exit(0, "symbolon audit verify");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_certificate_s_holder_is_warned_of_a_revocation_list_from_before_the_restore() {
    let mut world = World::with_ca().await;
    let renew = "symbolon --identity bot cert --to tls --host db --once";
    world.expect_exit(0, renew);
    NODES.into_iter().for_each(|node| world.back_up(node));
    let serial = world.records(&["cert", "list"])[0]["serial"].clone();
    world.expect_exit(0, &format!("symbolon cert revoke {serial}; {renew}"));
    NODES.into_iter().for_each(|node| world.restore(node));
    world.cluster.start_all(READY_TIMEOUT).await.unwrap();
    world.expect_output(0, renew, "revocation list is older");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_restore_neither_hides_a_new_revocation_nor_installs_a_destroyed_root() {
    let mut world = World::with_ca().await;
    let renew = "symbolon --identity bot cert --host db --once --to";
    let revoke = |name| format!("symbolon cert revoke $(openssl x509 -noout -serial -in {name}/tls.crt); {renew} tls");
    world.expect_exit(0, &format!("for name in tls first second; do {renew} $name; done"));
    world.wait_for_replication();
    NODES.into_iter().for_each(|node| world.back_up(node));
    world.expect_exit(0, &revoke("first"));
    world.expect_exit(
        0,
        &format!("symbolon ca rekey --leaked; {renew} rekeyed; cp rekeyed/ca.crt roots"),
    );
    NODES.into_iter().for_each(|node| world.restore(node));
    world.cluster.start_all(READY_TIMEOUT).await.unwrap();

    world.expect_exit(0, &revoke("second"));
    let verify = "openssl verify -crl_check -CAfile tls/ca.crt -CRLfile tls/ca.crl second/tls.crt";
    world.expect_output(2, verify, "revoked");
    world.expect_output(8, &format!("{renew} rekeyed"), "ca rekey --leaked");
    world.expect_exit(0, "cmp rekeyed/ca.crt roots");
    let switch = "symbolon ca rekey --now --drop-old";
    world.expect_output(8, switch, "no new key");
    world.expect_exit(0, &format!("symbolon ca rekey; {switch}; {renew} rekeyed"));
    assert_eq!(world.expect_exit(0, "grep -c BEGIN rekeyed/ca.crt").trim(), "1");
}

#[tokio::test(flavor = "multi_thread")]
async fn recover_spares_what_was_done_since_the_restore_and_no_receipt_blames_a_node() {
    let mut world = World::with(Spec::default()).await;
    world.ok(&["policy", "apply", "policies"]);
    world.add_bots(&["reused"]);
    for path in ["prod/limited", "prod/limited", "prod/corrected"] {
        world.put(path, b"value");
    }
    world.ok(&["metadata", "set", "prod/limited", "--max-versions", "2"]);
    NODES.into_iter().for_each(|node| world.back_up(node));
    // The restored nodes will reuse the counter of this boot, and the indices of these changes.
    world.cluster.stop_all().await.unwrap();
    world.cluster.start_all(READY_TIMEOUT).await.unwrap();
    world.ok(&["get", "prod/corrected", "--reveal", "--receipt", "receipt"]);
    // The first changes after the restore then have lower indices and log times than the lost ones.
    let applied = async || world.metric(1, "symbolon_applied_index").await.unwrap();
    let start = applied().await;
    eventually("the log has advanced", async || applied().await > start + 15.0).await;
    world.put("prod/limited", b"third");
    world.put("prod/corrected", b"wrong");
    world.expect_exit(
        0,
        "symbolon destroy prod/corrected --versions 2 --yes; symbolon agent remove reused",
    );
    world.export_after("removeAgent", "before").await;
    NODES.into_iter().for_each(|node| world.restore(node));
    world.cluster.start_all(READY_TIMEOUT).await.unwrap();
    world.expect_output(9, "symbolon audit prove receipt", "record the gap");
    assert_eq!(world.metric(1, "symbolon_audit_contradicted").await, Some(1.0));
    world.expect_exit(
        0,
        "symbolon agent remove reused; rm reused reused.pub; symbolon audit gap record 1 2 3",
    );
    world.add_bots(&["reused"]);
    let proof = world.expect_exit(9, "symbolon audit prove receipt");
    assert!(
        proof.contains("inside gap 1") && !proof.contains("dropped or changed"),
        "{proof}"
    );

    world.ok(&["audit", "export", "--to", "after"]);
    let recover = "symbolon recover --from before --from after --yes";
    world.expect_output(0, recover, "symbolon undelete prod/corrected --versions 1");
    world.expect_exit(7, "symbolon get prod/limited --version 1 --reveal");
    world.expect_exit(0, "symbolon undelete prod/corrected --versions 1");
    world.wait_until_logged("undelete").await;
    let output = world.expect_exit(0, recover);
    for path in ["prod/corrected", "prod/limited"] {
        assert!(world.can_read(&world.path("reused"), path), "{path}: {output}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_second_restore_hides_no_loss_and_recover_keeps_the_keys_of_a_rule_set() {
    let mut world = World::with(Spec::default()).await;
    world.ok(&["policy", "apply", "policies"]);
    world.add_bots(&["removed"]);
    world.add_patient();
    NODES.into_iter().for_each(|node| world.back_up(node));
    world.expect_output(
        0,
        "symbolon data rekey clinic; symbolon destroy data/clinic/keys --versions 1 --yes; symbolon agent remove removed",
        "the backups may have none of the versions that remain",
    );
    world.export_after("removeAgent", "export").await;
    NODES.into_iter().for_each(|node| world.restore(node));
    world.cluster.start_all(READY_TIMEOUT).await.unwrap();
    (0..30).for_each(|_| world.put("prod/key", b"value"));
    NODES.into_iter().for_each(|node| world.back_up(node));
    NODES.into_iter().for_each(|node| world.restore(node));
    world.cluster.start_all(READY_TIMEOUT).await.unwrap();

    let new = World::with(Spec::default()).await;
    new.add_old_context(&world, &world.cluster.paths().identity("op-1"));
    new.expect_output(8, "symbolon import --from old --access --yes", "was restored");

    // One damaged log does not make the others useless.
    let recover = "symbolon recover --from export --yes";
    world.expect_output(
        0,
        &format!("truncate -s 100 export/node-2/leaves; {recover}"),
        "symbolon data rekey clinic",
    );
    assert!(!world.can_read(&world.path("removed"), "prod/key"));
    world.expect_exit(0, "symbolon data rekey clinic");
    world.wait_for_replication();
    world.expect_output(0, recover, "destroy version 1");
    world.expect_exit(0, "symbolon data hide clinic patients.csv | cmp - copy.csv");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_restore_beside_a_stale_disk_and_a_lost_one_counts_as_a_loss() {
    let mut world = World::with(Spec::default()).await;
    world.ok(&["policy", "apply", "policies"]);
    world.add_bots(&["removed"]);
    world.put("prod/key", b"value");
    world.wait_for_replication();
    world.back_up(1);
    world.cluster.stop(2).await.unwrap();
    world.ok(&["agent", "remove", "removed"]);
    for node in [1, 3] {
        world.export_log_with("removeAgent", node).await;
    }
    world.cluster.kill(3).unwrap();
    world.restore(1);
    for node in [1, 2] {
        world.cluster.start(node).unwrap();
    }
    for node in [1, 2] {
        world.wait_for_warning(&format!("node {node} is booting")).await;
    }
    world.expect_exit(0, "symbolon operator override 3");
    world.wait_for_warning("symbolon recover --from").await;
    world.expect_output(0, "symbolon audit search --action stopWaiting", "op-1");
    eventually("recover succeeds", async || {
        world
            .run(&["recover", "--from", "1", "--from", "3", "--yes"])
            .status
            .success()
    })
    .await;
    assert!(!world.can_read(&world.path("removed"), "prod/key"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_person_whose_key_has_too_few_fragments_gets_a_new_one_and_can_still_be_erased() {
    let mut world = World::with_frequent_snapshots().await;
    world.add_patient();
    world.back_up(1);
    world.back_up(2);
    let hide = "symbolon data hide clinic late.csv 2>/dev/null";
    // A rule set with the same keys shows the path of this person's key.
    let key_path = world.expect_exit(
        0,
        "printf 'id,name\\n7,Late Patient\\n' >late.csv; \
         for name in keys rules; do symbolon get data/clinic/$name | symbolon put data/twin/$name - >/dev/null; done; \
         symbolon data hide twin late.csv >/dev/null 2>&1; symbolon list data/twin/people --recursive --field path",
    );
    let key_path = key_path.lines().next().unwrap().replace("twin", "clinic");
    world.write_until_purged(3, &[&key_path]).await;
    world.back_up(3);
    NODES.into_iter().for_each(|node| world.restore(node));
    world.cluster.start_all(READY_TIMEOUT).await.unwrap();
    eventually("the key is lost", async || {
        let read = world.run(&["get", &key_path, "--reveal"]);
        text(&read.stderr).matches("SY0508").count() == 2
    })
    .await;
    world.expect_output(0, &format!("{hide} | symbolon data reveal clinic -"), "Late Patient");
    world.expect_exit(0, "symbolon data erase clinic 7 --yes");
    assert_eq!(world.expect_exit(0, hide), "id,name\n");
    let listing = world.expect_exit(0, "symbolon list --lost-fragments");
    assert!(!listing.contains("lists only the first"), "{listing}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn an_outdated_position_is_rejected_and_many_groups_do_not_pass_for_a_rekey() {
    let mut world = World::with(Spec::default()).await;
    world.ok(&["policy", "apply", "policies"]);
    world.add_bots(&["busy"]);
    world.put("prod/key", b"value");
    world.wait_for_replication();
    NODES.into_iter().for_each(|node| world.back_up(node));
    let groups = (0..28).map(|number| format!(" --join payments-production-eu-west-readers-{number}"));
    world.expect_exit(0, &format!("symbolon agent change busy{}", groups.collect::<String>()));
    (0..15).for_each(|_| world.put("prod/lost", b"value"));
    let position = world.ok(&["put", "prod/lost", "@policies/all.cedar", "--field", "log_index"]);
    world.export_after("changeAgent", "export").await;
    NODES.into_iter().for_each(|node| world.restore(node));
    world.cluster.start_all(READY_TIMEOUT).await.unwrap();

    world.expect_output(0, "symbolon recover --from export --yes", "too many for the logs");
    assert!(world.can_read(&world.path("busy"), "prod/key"));
    (0..30).for_each(|_| world.put("prod/missed", b"value"));
    let watch = format!("timeout 60 symbolon watch prod/ --after {}", position.trim());
    assert!(text(&world.line(&watch).output().unwrap().stderr).contains("SY0420"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_fragment_from_an_abandoned_history_is_repaired() {
    let mut world = World::with_frequent_snapshots().await;
    world.put("prod/key", b"value");
    world.wait_for_replication();
    NODES.into_iter().for_each(|node| world.back_up(node));
    world.put("prod/key", b"abandoned");
    world.wait_for_replication();
    world.cluster.stop(3).await.unwrap();
    world.expect_exit(0, &format!("cp -a {:?} old-disk", world.cluster.paths().data(3)));
    NODES.into_iter().for_each(|node| world.restore(node));
    world.cluster.start_all(READY_TIMEOUT).await.unwrap();
    world.write_until_purged(1, &["prod/key"]).await;
    eventually("node 2 has purged that write too", async || {
        world.metric(2, "symbolon_purged_index").await >= world.metric(1, "symbolon_purged_index").await
    })
    .await;

    world.cluster.kill(3).unwrap();
    let restore = "restore --from backups/node-3-*.tar --fragments-from old-disk";
    std::fs::remove_dir_all(world.cluster.paths().data(3)).unwrap();
    world.expect_output(0, &world.node_line(3, restore), "with 1 fragments");
    world.cluster.start(3).unwrap();
    world.cluster.wait_ready(READY_TIMEOUT).await.unwrap();
    let drill = format!(
        "{} 2>/dev/null | {}",
        world.node_line(3, "backup --to -"),
        world.node_line(3, "drill --from -")
    );
    eventually("each fragment of node 3 opens", async || {
        let report = text(&world.line(&drill).output().unwrap().stdout);
        report.contains("opened with this node's token\n") && !report.contains("fragments  1 ")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn recover_names_the_suspensions_of_a_rekeyed_agent_and_ignores_an_earlier_loss() {
    let mut world = World::with(Spec::default()).await;
    world.ok(&["policy", "apply", "policies"]);
    world.add_bots(&["limited", "stopped", "reused"]);
    world.put("prod/key", b"value");
    world.wait_for_replication();
    NODES.into_iter().for_each(|node| world.back_up(node));
    world.expect_exit(
        0,
        "symbolon agent suspend limited prod/finance; symbolon agent suspend stopped",
    );
    ["limited", "stopped"]
        .into_iter()
        .for_each(|agent| world.rekey_bot(agent));
    world.expect_exit(
        0,
        "symbolon agent change limited --leave bots; symbolon metadata set prod/key data=clinic",
    );
    (0..40).for_each(|_| world.put("prod/lost", b"value"));
    world.ok(&["agent", "remove", "reused"]);
    world.export_after("removeAgent", "first").await;
    let log_time_ms = async |world: &World| {
        let status = world.cluster.operator().await.unwrap().node_status(1).await;
        status.unwrap().log_time_ms
    };
    let exported_ms = log_time_ms(&world).await;
    NODES.into_iter().for_each(|node| world.restore(node));
    world.cluster.start_all(READY_TIMEOUT).await.unwrap();
    world.wait_until_log_time_catches_up().await;
    // Neither of these repeats the lost change.
    world.expect_exit(
        0,
        "symbolon agent change limited --join others; symbolon metadata set prod/key team=shop",
    );
    for recover in ["symbolon recover --from first --yes"; 2] {
        let output = world.expect_exit(0, recover);
        assert!(
            output.contains("--leave bots") && output.contains("prod/key: writeMetadata"),
            "{output}"
        );
        assert!(output.contains("again suspend from prod/finance"), "{output}");
        assert!(!output.contains("resume spiffe://acme/stopped"), "{output}");
    }
    world.expect_exit(0, "symbolon recover --done; rm reused*");

    // An earlier loss is recognized by its dates, and a restore has set log time back.
    eventually("log time has passed the export", async || {
        log_time_ms(&world).await > exported_ms + 2_000
    })
    .await;
    world.add_bots(&["reused"]);
    world.wait_for_replication();
    NODES.into_iter().for_each(|node| world.back_up(node));
    NODES.into_iter().for_each(|node| world.restore(node));
    world.cluster.start_all(READY_TIMEOUT).await.unwrap();
    world.expect_output(0, "symbolon recover --from first --yes", "an earlier restore has lost");
    assert!(world.can_read(&world.path("reused"), "prod/key"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn the_exports_of_two_lost_histories_hide_no_revocation() {
    let mut world = World::with_a_bot().await;
    world.add_bots(&["member"]);
    world.wait_for_replication();
    NODES.into_iter().for_each(|node| world.back_up(node));
    world.ok(&["agent", "change", "member", "--leave", "bots"]);
    world.export_after("changeAgent", "first").await;
    restore_all(&mut world).await;

    world.ok(&["audit", "gap", "record", "1", "2", "3"]);
    world.put("prod/key", b"leaked");
    world.wait_until_logged("write").await;
    world.expect_exit(0, "rm -r backups");
    NODES.into_iter().for_each(|node| world.back_up(node));
    world.expect_exit(
        0,
        "symbolon agent change member --join others; symbolon destroy prod/key --all --yes",
    );
    world.wait_until_logged("destroy").await;
    world.ok(&["audit", "export", "--to", "second"]);
    restore_all(&mut world).await;

    world.expect_output(0, "symbolon recover --from first --from second --yes", "--leave bots");
    world.expect_exit(7, "symbolon get prod/key --reveal");
}
