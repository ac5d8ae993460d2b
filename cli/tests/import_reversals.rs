//! Tests imports after changes that were taken back, by an operator or by a restore.

use symbolon_devcluster::limits::READY_TIMEOUT;

use crate::import_guards::{IMPORT, old_and_new, suggested_check};
use crate::import_order::{add_issuer, apply};
use crate::live::eventually;
use crate::on_a_cluster::World;

#[tokio::test(flavor = "multi_thread")]
async fn a_grant_that_only_this_cluster_has_withdrawn_is_a_conflict() {
    let (old, new) = old_and_new().await;
    let forbid = r#"forbid(principal in Group::"bots", action, resource in Folder::"prod/pay");"#;
    old.add_bots(&["bot"]);
    old.put("prod/key", b"value");
    apply(&old, "pay", forbid);
    new.expect_exit(0, IMPORT);
    for world in [&old, &new] {
        add_issuer(world, "");
        apply(world, "pay", "// lifted");
        world.expect_exit(
            0,
            "symbolon agent change bot --join hr; symbolon metadata set prod/key hosts=b.example",
        );
    }
    apply(&new, "pay", forbid);
    new.expect_exit(
        0,
        "symbolon agent change bot --leave hr; symbolon metadata set prod/key --remove hosts; \
         symbolon issuer remove vendor",
    );
    new.wait_for_output("symbolon audit search --action removeIssuer -o jsonl", "issuers/vendor")
        .await;
    for _ in 0..2 {
        let output = new.expect_exit(8, IMPORT);
        for conflict in [
            "bot differs in its groups, and both",
            "pay.cedar differs",
            "withdrawn the same host",
            "--accept issuers/vendor",
        ] {
            assert!(output.contains(conflict), "{conflict} in {output}");
        }
    }
    assert!(new.can_read(&old.path("bot"), "prod/key"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn neither_unrelated_changes_nor_an_import_s_own_deletion_are_conflicts() {
    let (old, new) = old_and_new().await;
    old.add_bots(&["bot"]);
    old.put("prod/key", b"good");
    new.expect_exit(0, IMPORT);
    new.ok(&["agent", "change", "bot", "--join", "extra"]);
    old.put("prod/key", b"typo");
    old.expect_exit(
        0,
        "symbolon delete prod/key --versions 2; for days in 2 3; do symbolon agent change bot --expires ${days}d; done",
    );
    new.expect_exit(0, IMPORT);
    old.put("prod/key", b"good");
    new.expect_exit(0, IMPORT);
    assert!(new.can_read(&old.path("bot"), "prod/key"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_value_without_a_recorded_copy_does_not_return() {
    let (mut old, new) = old_and_new().await;
    old.put("prod/leaked", b"value");
    old.put("other/key", b"stale");
    old.wait_for_replication();
    for node in 1..=3 {
        old.copy_disk(node).await;
    }
    old.ok(&["destroy", "prod/leaked", "--all", "--yes"]);
    new.expect_exit(0, IMPORT);
    (0..14).for_each(|_| new.put("other/key", b"current"));
    new.ok(&["metadata", "set", "other/key", "--remove", "imported-from"]);
    new.expect_output(8, IMPORT, "has replaced the same value");

    (1..=3).for_each(|node| old.put_old_disk_back(node));
    old.cluster.start_all(READY_TIMEOUT).await.unwrap();
    new.expect_output(8, IMPORT, "rolled back");
    new.expect_output(8, IMPORT, "has lost its expiry, deletion or destruction");
    new.expect_exit(7, "symbolon get prod/leaked --reveal");
    assert_eq!(new.ok(&["get", "other/key"]), "current");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_person_who_was_erased_here_does_not_return_under_another_spelling() {
    let (old, new) = old_and_new().await;
    old.add_patient();
    new.expect_exit(0, IMPORT);
    old.expect_exit(
        0,
        "sed s/^1002/01002/ patients.csv >padded.csv; symbolon data hide clinic padded.csv >copy.csv",
    );
    let reveal = format!("symbolon data reveal clinic {:?} || true", old.path("copy.csv"));
    old.expect_output(0, &reveal, "Second Patient");
    new.ok(&["data", "erase", "clinic", "1002", "--yes"]);
    new.expect_exit(0, IMPORT);
    assert!(!new.expect_exit(0, &reveal).contains("Second Patient"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_secret_that_has_lost_its_origin_keeps_this_cluster_s_changes() {
    let (old, new) = old_and_new().await;
    for path in ["prod/hosts", "prod/value", "prod/expired"] {
        old.put(path, b"first");
    }
    old.ok(&["metadata", "set", "prod/hosts", "hosts=a.example,b.example"]);
    new.expect_exit(0, IMPORT);
    new.put("prod/value", b"ours");
    new.put("prod/expired", b"first");
    old.put("prod/value", b"theirs");
    old.expect_exit(0, "printf first | symbolon put prod/expired - --ttl 5s");
    new.expect_exit(
        0,
        "symbolon metadata set prod/hosts hosts=a.example --remove imported-from; \
         symbolon metadata set prod/value --remove imported-from; symbolon destroy prod/value --versions 1 --yes; \
         symbolon metadata set prod/value import-differs=1",
    );
    eventually("the value expires", async || {
        old.run(&["get", "prod/expired"]).status.code() == Some(7)
    })
    .await;
    for _ in 0..2 {
        let output = new.expect_exit(8, IMPORT);
        for conflict in [
            "hosts of prod/hosts differs",
            "prod/value has a new value in each",
            "prod/expired has expired only",
        ] {
            assert!(output.contains(conflict), "{conflict} in {output}");
        }
    }
    assert!(!new.ok(&["metadata", "get", "prod/hosts"]).contains("b.example"));
    assert_eq!(new.ok(&["get", "prod/value"]), "ours");
    old.put("prod/value", b"ours");
    old.ok(&["metadata", "set", "prod/hosts", "hosts=a.example"]);
    let output = new.expect_exit(8, IMPORT);
    new.expect_exit(0, &format!("{}; {IMPORT}", suggested_check(&output, "prod/expired")));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn the_same_allow_in_both_clusters_is_a_conflict_once_either_withdraws_it() {
    for is_withdrawn_here in [true, false] {
        let (old, new) = old_and_new().await;
        old.add_bots(&["bot"]);
        old.put("team/key", b"first");
        new.expect_exit(0, IMPORT);
        let allow = "symbolon allow bot --read team/ --expires 1d";
        new.expect_exit(
            0,
            &format!("cp -r {:?} copied; {allow} --policies copied", old.path("policies")),
        );
        old.expect_exit(0, allow);
        let (world, directory) = if is_withdrawn_here {
            (&new, "copied")
        } else {
            (&old, "policies")
        };
        world.expect_exit(0, &format!("rm {directory}/bot-*; symbolon policy apply {directory}"));
        old.put("team/key", b"second");
        new.expect_exit(8, IMPORT);
        assert_eq!(new.ok(&["get", "team/key"]), "first");
        assert_eq!(new.can_read(&old.path("bot"), "team/key"), !is_withdrawn_here);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_newer_version_brings_back_neither_a_rule_set_nor_a_rotation() {
    let (old, new) = old_and_new().await;
    old.add_patient();
    old.put("prod/door", b"first");
    old.expect_exit(
        0,
        r"printf '#!/bin/sh\ncat >/dev/null\n' >program; install -D program .config/symbolon/rotation/door
          symbolon rotation add prod/door --program door --every 30d",
    );
    new.expect_exit(0, IMPORT);
    old.expect_exit(0, "symbolon data rekey clinic; symbolon rotation run prod/door");
    new.expect_exit(
        0,
        "symbolon destroy data/clinic/keys --all --yes; symbolon rotation remove prod/door",
    );
    new.expect_exit(8, IMPORT);
    new.expect_exit(7, "symbolon get data/clinic/keys --reveal");
    assert!(!new.ok(&["rotation", "list"]).contains("prod/door"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn an_issuer_that_both_have_added_is_a_conflict_once_the_other_cluster_changes_or_removes_it() {
    let (old, new) = old_and_new().await;
    old.put("prod/key", b"first");
    new.expect_exit(0, IMPORT);
    for world in [&old, &new] {
        add_issuer(world, "");
    }
    new.expect_output(8, IMPORT, "may lack a change of it");
    new.expect_exit(0, &format!("{IMPORT} --accept issuers/vendor; {IMPORT}"));
    add_issuer(&old, "");
    new.expect_output(8, IMPORT, "may lack a change of it");
    new.expect_exit(0, &format!("{IMPORT} --accept issuers/vendor; {IMPORT}"));
    old.ok(&["issuer", "remove", "vendor"]);
    old.put("prod/key", b"second");
    new.expect_output(8, IMPORT, "the other one has removed it");
    assert_eq!(new.ok(&["get", "prod/key"]), "first");
    new.expect_exit(0, &format!("{IMPORT} --accept issuers/vendor; {IMPORT}"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_forbid_that_both_have_lifted_is_a_conflict_once_the_other_cluster_restores_it() {
    let (old, new) = old_and_new().await;
    let forbid = r#"forbid(principal in Group::"bots", action, resource in Folder::"prod");"#;
    old.put("prod/key", b"first");
    apply(&old, "pay", forbid);
    new.expect_exit(0, IMPORT);
    for world in [&old, &new] {
        apply(world, "pay", "// lifted");
    }
    apply(&old, "pay", forbid);
    old.put("prod/key", b"second");
    new.expect_output(8, IMPORT, "pay.cedar");
    assert_eq!(new.ok(&["get", "prod/key"]), "first");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn what_this_cluster_has_revoked_stays_so_and_still_gets_restrictions() {
    let (old, new) = old_and_new().await;
    for path in ["leases/main/orders", "prod/rolled-back", "prod/empty"] {
        old.put(path, b"first");
    }
    old.expect_exit(
        0,
        "symbolon metadata set prod/rolled-back --max-versions 2; symbolon metadata set prod/empty hosts=a.example,b.example",
    );
    new.expect_exit(0, IMPORT);
    old.put("prod/rolled-back", b"second");
    new.expect_exit(0, IMPORT);
    new.expect_exit(
        0,
        "symbolon delete leases/main/orders --all; for name in rolled-back empty; do symbolon destroy prod/$name --versions 1 --yes; done",
    );
    old.put("leases/main/orders", b"second");
    old.put("prod/rolled-back", b"first");
    old.ok(&["metadata", "set", "prod/empty", "hosts=a.example"]);
    new.expect_exit(8, IMPORT);
    assert_eq!(new.ok(&["get", "prod/rolled-back"]), "second");
    old.put("prod/rolled-back", b"first");
    for _ in 0..2 {
        new.expect_exit(8, IMPORT);
    }
    new.expect_exit(7, "symbolon get leases/main/orders");
    new.expect_exit(7, "symbolon get prod/rolled-back");
    assert!(!new.ok(&["metadata", "get", "prod/empty"]).contains("b.example"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_report_begins_at_the_move_and_shows_the_state_of_imported_rotations() {
    let (old, new) = old_and_new().await;
    old.put("prod/door", b"first");
    old.expect_exit(
        0,
        r"printf '#!/bin/sh\ncat >/dev/null\n' >program; install -D program .config/symbolon/rotation/door
          symbolon rotation add prod/door --program door --every 30d",
    );
    for (command, state) in [("run", "scheduled"), ("pause", "paused")] {
        old.ok(&["rotation", command, "prod/door"]);
        new.expect_exit(0, IMPORT);
        new.expect_output(
            0,
            &format!("symbolon audit report --to {state}"),
            "when this cluster was created",
        );
        new.expect_exit(
            0,
            &format!("grep {state} {state}/secrets.csv; symbolon audit report --dir {state}"),
        );
    }
    new.expect_output(0, IMPORT, "already up to date");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn neither_an_import_s_own_revocation_nor_a_check_hides_another_one() {
    let (old, new) = old_and_new().await;
    for path in ["prod/undeleted", "prod/checked", "prod/reverted"] {
        old.put(path, b"leaked");
    }
    old.put("prod/reverted", b"second");
    for value in ["leaked", "second", "third"] {
        old.put("prod/spared", value.as_bytes());
        new.expect_exit(0, IMPORT);
    }
    old.expect_exit(
        0,
        "symbolon destroy prod/spared --versions 2 --yes; symbolon delete prod/undeleted --all",
    );
    new.expect_exit(0, IMPORT);
    for world in [&old, &new] {
        world.ok(&["undelete", "prod/undeleted", "--all"]);
    }
    new.expect_exit(0, IMPORT);

    old.put("prod/undeleted", b"leaked");
    old.put("prod/spared", b"leaked");
    new.put("prod/reverted", b"leaked");
    old.ok(&["destroy", "prod/reverted", "--versions", "1", "--yes"]);
    for world in [&old, &new] {
        world.put("prod/checked", b"leaked too");
        world.ok(&["destroy", "prod/spared", "--versions", "1", "--yes"]);
    }
    new.expect_exit(
        0,
        "symbolon delete prod/undeleted --all; symbolon metadata set prod/checked import-checked=2; \
         symbolon destroy prod/checked --versions 2 --yes",
    );
    new.expect_output(8, IMPORT, "symbolon destroy prod/reverted");
    assert_eq!(new.ok(&["get", "prod/spared"]), "third");
    for path in ["prod/undeleted", "prod/checked"] {
        new.expect_exit(7, &format!("symbolon get {path} --reveal"));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn an_earlier_check_hides_no_destruction_of_a_displaced_copy() {
    let (old, new) = old_and_new().await;
    old.put("prod/db", b"leaked");
    old.ok(&["metadata", "set", "prod/db", "--max-versions", "2"]);
    new.expect_exit(0, IMPORT);
    (0..2).for_each(|_| new.put("prod/db", b"leaked"));
    old.put("prod/db", b"typo");
    for version in ["2", "1"] {
        old.ok(&["destroy", "prod/db", "--versions", version, "--yes"]);
        new.expect_exit(0, suggested_check(&new.expect_exit(8, IMPORT), "prod/db"));
        new.expect_exit(0, IMPORT);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn this_cluster_s_own_changes_neither_block_a_restriction_nor_suspend_an_agent() {
    let (old, new) = old_and_new().await;
    old.add_bots(&["moved"]);
    ["prod/api", "prod/hidden"]
        .into_iter()
        .for_each(|path| old.put(path, b"value"));
    old.expect_exit(0, "symbolon agent change moved --join trial; symbolon metadata set prod/api owner=a hosts=a.example,b.example,c.example");
    new.expect_exit(0, IMPORT);
    new.expect_exit(
        0,
        "symbolon agent change moved --join reports --leave trial; symbolon metadata set prod/api owner=b",
    );
    old.expect_exit(
        0,
        "symbolon agent change moved --leave trial; symbolon metadata set prod/api hosts=a.example,b.example",
    );
    new.expect_exit(0, IMPORT);
    assert!(new.can_read(&old.path("moved"), "prod/api"));
    let allow = "symbolon allow moved --read prod/api --if-approved-by leads --expires";
    for (lifetime, code) in [("5h", 8), ("9h", 0)] {
        old.expect_exit(0, &format!("{allow} 9h"));
        new.expect_exit(0, &format!("{allow} {lifetime}"));
        new.expect_exit(code, IMPORT);
    }
    assert!(!new.ok(&["metadata", "get", "prod/api"]).contains("c.example"));

    apply(
        &new,
        "hidden",
        r#"forbid(principal, action == Action::"read", resource == Secret::"prod/hidden");"#,
    );
    old.ok(&["metadata", "set", "prod/api", "hosts=a.example"]);
    new.expect_output(4, IMPORT, "restrict its metadata");
    assert!(!new.ok(&["metadata", "get", "prod/api"]).contains("b.example"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_rule_set_is_not_imported_to_where_its_erasures_would_be_lost() {
    let (old, new) = old_and_new().await;
    new.expect_exit(0, IMPORT);
    old.add_patient();
    old.ok(&["data", "erase", "clinic", "1002", "--yes"]);
    new.expect_output(
        8,
        &IMPORT.replace("--access", "--secrets-only --to staging"),
        "keep this person erased",
    );
    new.expect_exit(7, "symbolon get staging/data/clinic/keys --reveal");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_restore_of_the_old_cluster_revives_no_expired_agent_or_value() {
    let (mut old, new) = old_and_new().await;
    old.add_bots(&["brief"]);
    old.put("prod/other", b"value");
    old.ok(&["agent", "change", "brief", "--expires", "55m"]);
    new.expect_exit(0, IMPORT);
    old.put("prod/ended", b"value");
    (0..2).for_each(|_| old.put("prod/other", b"good"));
    old.expect_exit(0, "symbolon delete prod/other --versions 2");
    old.wait_for_replication();
    (1..=3).for_each(|node| old.back_up(node));
    old.expect_exit(0, "printf value | symbolon put prod/ended - --ttl 2s");
    eventually("the value expires", async || {
        !old.can_read(&old.path("brief"), "prod/ended")
    })
    .await;
    old.ok(&["agent", "change", "brief", "--expires", "15s"]);
    new.expect_exit(0, IMPORT);
    (1..=3).for_each(|node| old.restore(node));
    old.cluster.start_all(READY_TIMEOUT).await.unwrap();
    eventually("the restore is confirmed", async || {
        old.run(&["recover", "--done"]).status.success()
    })
    .await;
    old.wait_for_replication();
    let output = new.expect_exit(8, IMPORT);
    assert!(
        output.contains("prod/ended is skipped") && !output.contains("prod/other is skipped"),
        "{output}"
    );
    eventually("the agent expires", async || {
        !new.can_read(&old.path("brief"), "prod/other")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_recurring_grant_that_either_cluster_has_withdrawn_is_a_conflict() {
    let (old, new) = old_and_new().await;
    old.add_bots(&["app"]);
    old.put("pay/key", b"value");
    let grant = |world: &World, directory: &str| {
        world.expect_exit(
            0,
            &format!("symbolon allow app --read pay/ --expires 30d --policies {directory}"),
        )
    };
    let withdraw = |world: &World, directory: &str| {
        world.expect_exit(0, &format!("rm {directory}/app-*; symbolon policy apply {directory}"))
    };
    grant(&old, "policies");
    new.expect_exit(0, IMPORT);
    withdraw(&old, "policies");
    new.expect_exit(0, IMPORT);

    // An import holds the grant back, and operators repeat it.
    grant(&old, "policies");
    new.expect_exit(8, "symbolon import --from old --yes");
    grant(&new, "policies");
    new.expect_exit(0, IMPORT);
    withdraw(&old, "policies");
    new.expect_exit(8, IMPORT);
    withdraw(&new, "policies");
    new.expect_exit(0, &format!("{IMPORT}; cp -r policies elsewhere"));

    grant(&old, "policies");
    grant(&new, "elsewhere");
    new.expect_exit(0, IMPORT);
    withdraw(&new, "elsewhere");
    for _ in 0..2 {
        new.expect_output(8, IMPORT, "has a permit that this cluster has changed or removed");
    }
    assert!(!new.can_read(&old.path("app"), "pay/key"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_suggested_command_reaches_the_cluster_of_the_import() {
    let (old, new) = old_and_new().await;
    let configuration = new.path(".config/symbolon/config.toml");
    let identity = new.cluster.paths().identity("op-1");
    symbolon_settings::contexts::write_context(&configuration, "new", new.cluster.endpoint(), &identity).unwrap();
    old.put("prod/key", b"value");
    new.expect_exit(0, &format!("{IMPORT}; symbolon delete prod/key --all"));
    let output = new.expect_exit(8, &format!("{IMPORT} --context new"));
    let suggestion = output
        .lines()
        .find_map(|line| Some(line.split_once(", or: ")?.1))
        .unwrap();
    new.expect_exit(
        0,
        &format!("unset SYMBOLON_ENDPOINT SYMBOLON_IDENTITY; SYMBOLON_CONTEXT=old {suggestion}"),
    );
    new.expect_output(0, "symbolon get prod/key --reveal", "value");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_slightly_earlier_expiry_is_imported_once() {
    let (old, new) = old_and_new().await;
    let [source, target] = [
        old.cluster.operator().await.unwrap(),
        new.cluster.operator().await.unwrap(),
    ];
    old.expect_exit(0, "printf value | symbolon put prod/key - --ttl 1h");
    new.expect_exit(0, IMPORT);
    let expires_ms = source.metadata("prod/key").await.unwrap().versions[0].expires_ms;
    let seconds = (expires_ms - symbolon_cli_common::times::now_ms().unwrap()) / 1000 - 40;
    old.expect_exit(0, &format!("printf value | symbolon put prod/key - --ttl {seconds}s"));
    new.expect_exit(0, &format!("{IMPORT}; {IMPORT}"));
    assert_eq!(target.metadata("prod/key").await.unwrap().latest, 2);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_conflict_takes_no_value_away_that_the_other_cluster_still_serves() {
    let (old, new) = old_and_new().await;
    old.put("prod/key", b"value");
    old.expect_exit(0, "symbolon metadata set prod/key --max-versions 1");
    new.expect_exit(0, IMPORT);
    old.put("prod/key", b"value");
    apply(&old, "other", "// old");
    apply(&new, "other", "// new");
    new.expect_exit(8, IMPORT);
    new.expect_output(0, "symbolon get prod/key --reveal", "value");
    old.expect_exit(0, "symbolon delete prod/key --all");
    new.expect_exit(8, IMPORT);
    new.expect_exit(7, "symbolon get prod/key --reveal");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn an_own_version_with_the_current_value_keeps_its_expiry() {
    let (old, new) = old_and_new().await;
    old.put("prod/key", b"value");
    old.expect_exit(0, "symbolon metadata set prod/key --max-versions 2");
    new.expect_exit(0, &format!("{IMPORT}; printf value | symbolon put prod/key - --ttl 1h"));
    (0..2).for_each(|_| old.put("prod/key", b"value"));
    new.expect_exit(8, IMPORT);
    let stored = new
        .cluster
        .operator()
        .await
        .unwrap()
        .metadata("prod/key")
        .await
        .unwrap();
    let latest = stored.versions.last().unwrap();
    assert!(latest.version == 2 && !latest.deleted, "{stored:?}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_machine_that_joins_at_each_boot_stays_moved_and_jobs_keep_their_trust_domain() {
    let (mut old, new) = old_and_new().await;
    let join = "env -u SYMBOLON_ENDPOINT -u SYMBOLON_IDENTITY symbolon join <invitation";
    let invite = "symbolon agent invite spiffe://acme/web --owner me --purpose shop --expires 1d --field invitation";
    let setup = "symbolon token setup https://127.0.0.1:1 --trust-domain prod.acme";
    old.expect_exit(0, &format!("{setup}; {invite} >invitation; {join}"));
    new.expect_output(0, IMPORT, setup);

    let file = old.path(".config/symbolon/config.toml");
    let moved = std::fs::read_to_string(&file)
        .unwrap()
        .replace(old.cluster.endpoint(), new.cluster.endpoint());
    std::fs::write(&file, &moved).unwrap();
    old.cluster.stop_all().await.unwrap();
    old.expect_output(0, join, "has already joined");
    assert_eq!(std::fs::read_to_string(&file).unwrap(), moved);
}
