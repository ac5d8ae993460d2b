//! Follows docs/operations/backup.md and frozen-node.md: restores nodes one at a time and all together, and recovers from
//! a false leader.

use std::net::UdpSocket;

use serde_json::Value;
use symbolon_client::PutOptions;
use symbolon_devcluster::Spec;
use symbolon_devcluster::limits::READY_TIMEOUT;

use crate::live::eventually;
use crate::on_a_cluster::{World, text};

const NODES: [u16; 3] = [1, 2, 3];

impl World {
    /// Registers agents in the group `bots`, whose identities are in files of their names.
    pub(crate) fn add_bots(&self, names: &[&str]) {
        for name in names {
            self.expect_exit(
                0,
                &format!(
                    "symbolon identity new spiffe://acme/{name} --out {name}; \
                     symbolon agent register {name}.pub --group bots --owner me --purpose test --expires 1d"
                ),
            );
        }
    }

    /// Gives an agent the new identity file `NAME-2`.
    pub(crate) fn rekey_bot(&self, name: &str) {
        let agents = self.records(&["agent", "list"]);
        let is_agent = |agent: &&Value| agent["name"] == format!("spiffe://acme/{name}");
        let id = &agents.iter().find(is_agent).unwrap()["principal"];
        self.expect_exit(
            0,
            &format!(
                "symbolon identity new spiffe://acme/{name} --principal {id} --out {name}-2; \
                 symbolon agent rekey {name} {name}-2.pub"
            ),
        );
    }

    /// Adds the rule set `clinic` with the person 1002, and tokenizes that person's record into `copy.csv`.
    pub(crate) fn add_patient(&self) {
        std::fs::write(self.path("patients.csv"), "id,name\n1002,Second Patient\n").unwrap();
        self.expect_exit(
            0,
            "symbolon data add clinic patients.csv --rule id=person --rule name=name --store --yes; \
             symbolon data hide clinic patients.csv >copy.csv",
        );
    }

    /// Returns whether the identity in the file `identity` can read `path`. A failure must be a denial.
    pub(crate) fn can_read(&self, identity: &std::path::Path, path: &str) -> bool {
        let output = self.command(identity, &["get", path, "--reveal"]).output().unwrap();
        assert!(
            matches!(output.status.code(), Some(0 | 3 | 4 | 7)),
            "{}",
            text(&output.stderr)
        );
        output.status.success()
    }

    fn records(&self, arguments: &[&str]) -> Vec<Value> {
        serde_json::from_str(&self.ok(&[arguments, &["-o", "json"]].concat())).unwrap()
    }

    fn status(&self) -> String {
        text(&self.run(&["status"]).stderr)
    }

    async fn wait_for_warning(&self, warning: &str) {
        eventually(warning, async || self.status().contains(warning)).await;
    }

    async fn wait_until_anchored(&self, node: u16) {
        let size = self.metric(node, "symbolon_audit_leaves_total").await;
        eventually("the log is anchored", async || {
            self.metric(node, "symbolon_audit_anchored").await >= size
        })
        .await;
    }

    async fn with_frequent_snapshots() -> Self {
        let world = Self::with(Spec {
            snapshot_entries: Some(1_000),
            ..Spec::default()
        })
        .await;
        world.ok(&["policy", "apply", "policies"]);
        world
    }

    /// Writes 32 bytes to `path`, and then other secrets until `node` has purged that write from its log. The writer's
    /// sealing session is used up by then, so no node can decrypt its fragment again.
    async fn write_until_purged(&self, node: u16, path: &str) {
        let operator = self.cluster.operator().await.unwrap();
        let first = operator.put(path, &[7; 32], PutOptions::default()).await.unwrap();
        let paths: Vec<String> = (0..500).map(|number| format!("load/{number}")).collect();
        let writes: Vec<_> = paths
            .iter()
            .map(|path| (path, b"value", PutOptions::default()))
            .collect();
        while self.metric(node, "symbolon_purged_index").await.unwrap() <= first.index as f64 {
            assert!(operator.put_many(&writes).await.iter().any(Result::is_ok));
        }
    }

    /// Exports the audit logs once all of them have the only change with this action.
    async fn export_after(&self, action: &str, directory: &str) {
        eventually("all nodes have logged the change", async || {
            let changes = self.records(&["audit", "search", "--action", action]);
            changes
                .first()
                .is_some_and(|change| change["entries"].as_array().unwrap().len() == 3)
        })
        .await;
        self.ok(&["audit", "export", "--to", directory]);
    }

    async fn restore_and_start(&mut self, node: u16) {
        self.restore(node);
        self.cluster.start(node).unwrap();
        self.cluster.wait_ready(READY_TIMEOUT).await.unwrap();
    }

    fn restore_with_old_fragments(&self, node: u16) -> String {
        let data = self.cluster.paths().data(node);
        let restore = format!("restore --from backups/node-{node}-*.tar --fragments-from moved-aside");
        self.expect_exit(
            0,
            &format!("mv {data:?} moved-aside; {}", self.node_line(node, &restore)),
        )
    }

    async fn copy_disk(&mut self, node: u16) {
        let data = self.cluster.paths().data(node);
        self.cluster.pause(node).unwrap();
        self.expect_exit(0, &format!("cp -a {data:?} old-disk"));
        self.cluster.resume(node).unwrap();
    }

    fn put_old_disk_back(&mut self, node: u16) {
        self.cluster.kill(node).unwrap();
        let data = self.cluster.paths().data(node);
        self.expect_exit(0, &format!("rm -r {data:?}; mv old-disk {data:?}"));
    }
}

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
async fn a_false_leader_freezes_an_honest_node_and_the_manual_brings_its_revocation_back() {
    recover_from_a_false_leader(false).await;
}

/// The revocation then needs an election without node 2, which can give the true log the later term.
#[tokio::test(flavor = "multi_thread")]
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

    // A paused node would get the revocation later from its socket's buffer, so fill that.
    world.cluster.pause(2).unwrap();
    let address = operator.roster().node(2).unwrap().address.clone();
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    for size in [1200, 1] {
        for _ in 0..20_000 {
            socket.send_to(&vec![0; size], &address).unwrap();
        }
    }
    world.ok(&["agent", "suspend", "thief"]);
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

    // Node 2 stays frozen too if it learns that node 3 has signed both histories.
    let export = "symbolon audit export --node 1 --to frozen-1";
    world.wait_for_warning(export).await;
    assert_eq!(world.cluster.http(1, "/health").await.unwrap().status, 503);
    world.expect_exit(0, export);
    world.cluster.stop_all().await.unwrap();
    world.restore_with_old_fragments(1);
    world.cluster.start_all(READY_TIMEOUT).await.unwrap();
    world.expect_output(0, "symbolon recover --frozen frozen-1 --yes", "repeated 1 revocation");
    assert!(!world.can_read(&thief, "prod/key"));
    world.wait_for_warning("symbolon audit gap record 1").await;
    world.expect_exit(0, "symbolon audit gap record 1");
    world.cluster.stop(3).await.unwrap();
    eventually("the honest nodes serve alone", async || {
        world.run(&["get", "prod/other", "--reveal"]).status.success()
    })
    .await;
    assert!(!world.can_read(&thief, "prod/key"));
}

#[tokio::test(flavor = "multi_thread")]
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
    world.put("prod/limited", b"third");
    world.put("prod/corrected", b"wrong");
    world.expect_exit(
        0,
        "symbolon destroy prod/corrected --versions 2 --yes; symbolon agent remove reused",
    );
    world.export_after("removeAgent", "before").await;
    NODES.into_iter().for_each(|node| world.restore(node));
    world.cluster.start_all(READY_TIMEOUT).await.unwrap();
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
    world.wait_for_replication();
    world.expect_exit(0, recover);
    assert!(
        world.can_read(&world.path("reused"), "prod/corrected")
            && world.can_read(&world.path("reused"), "prod/limited")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_restore_hides_no_loss_and_recover_keeps_the_keys_of_a_rule_set() {
    let mut world = World::with(Spec::default()).await;
    world.ok(&["policy", "apply", "policies"]);
    world.add_bots(&["removed"]);
    world.add_patient();
    NODES.into_iter().for_each(|node| world.back_up(node));
    world.expect_exit(
        0,
        "symbolon data rekey clinic; symbolon destroy data/clinic/keys --versions 1 --yes; symbolon agent remove removed",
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
        let export = format!(
            "rm -rf {node}; symbolon audit export --node {node} --to {node}; grep -q removeAgent {node}/leaves"
        );
        eventually("the export has the removal", async || {
            world.line(&export).output().unwrap().status.success()
        })
        .await;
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
    world.write_until_purged(3, &key_path).await;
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
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_catches_up_from_a_snapshot_although_the_third_one_is_lost() {
    let mut world = World::with_frequent_snapshots().await;
    world.put("prod/key", b"value");
    world.wait_for_replication();
    world.cluster.kill(3).unwrap();
    world.ok(&["operator", "lost", "3"]);
    world.back_up(2);
    world.write_until_purged(1, "prod/later").await;
    world.restore(2);
    world.cluster.start(2).unwrap();
    eventually("both nodes serve", async || {
        world.run(&["get", "prod/key", "--reveal"]).status.success()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_frozen_node_with_an_unrecorded_gap_gives_its_lost_suspension_and_erasure() {
    let mut world = World::with(Spec::default()).await;
    world.ok(&["policy", "apply", "policies"]);
    world.back_up(1);
    world.add_bots(&["thief"]);
    world.add_patient();
    world.wait_until_anchored(1).await;
    world.restore_and_start(1).await;
    world.back_up(3);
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
    for node in [2, 3] {
        world.cluster.start(node).unwrap();
    }
    for node in [2, 3] {
        world.wait_for_warning(&format!("node {node} is booting")).await;
    }
    world.ok(&["operator", "override", "1"]);
    (0..30).for_each(|_| world.put("prod/key", b"value"));
    world.cluster.start(1).unwrap();
    let export = "symbolon audit export --node 1 --to frozen-1";
    world.wait_for_warning(export).await;
    world.expect_output(0, export, "unconfirmed");
    world.expect_output(0, "symbolon recover --frozen frozen-1 --yes", "this person was erased");
    assert!(!world.can_read(&world.path("thief"), "prod/key"));
}

#[tokio::test(flavor = "multi_thread")]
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
    std::fs::write(mark, content).unwrap();
    world.cluster.start(1).unwrap();
    world.wait_for_warning("symbolon audit gap record 1").await;
    let again = world.records(&["audit", "gap", "list"]).remove(0);
    assert_eq!(
        (&again["until"], &again["surviving"]),
        (&gap["until"], &gap["surviving"])
    );
}
