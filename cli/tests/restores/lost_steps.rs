//! Tests that `recover` leads to the state that the cluster had at the end, whatever came in between.

use symbolon_devcluster::Spec;
use symbolon_devcluster::limits::READY_TIMEOUT;

use super::NODES;
use crate::live::eventually;
use crate::on_a_cluster::World;

pub(super) async fn restore_all(world: &mut World) {
    NODES.into_iter().for_each(|node| world.restore(node));
    // Nodes may have to install a snapshot, and apply thousands of entries.
    world.cluster.start_all(4 * READY_TIMEOUT).await.unwrap();
    world.wait_for_warning("symbolon recover --from").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_step_repeats_a_grant_without_the_restriction_that_followed() {
    let mut world = World::with(Spec::default()).await;
    world.ok(&["policy", "apply", "policies"]);
    world.add_bots(&["narrowed", "lifted"]);
    world.expect_exit(
        0,
        "symbolon agent suspend narrowed; symbolon agent suspend lifted prod/finance",
    );
    world.wait_for_replication();
    NODES.into_iter().for_each(|node| world.back_up(node));
    world.add_bots(&["new"]);
    world.expect_exit(
        0,
        "symbolon agent resume narrowed; symbolon agent suspend narrowed prod/payroll; symbolon agent resume lifted; \
         symbolon agent change new --leave bots --join guests; symbolon token setup https://id.acme.example; \
         echo -n leaked | symbolon put prod/gone -; symbolon destroy prod/gone --all --yes; \
         symbolon token add crm; symbolon token remove crm",
    );
    world.export_after("removeAudience", "export").await;
    restore_all(&mut world).await;

    let output = world.expect_exit(
        0,
        ": >export/node-1/genesis.roster; symbolon recover --from export --yes",
    );
    for step in [
        "again suspend from prod/payroll",
        "resume spiffe://acme/lifted",
        "groups guests",
        "prod/gone",
        "removeAudience",
    ] {
        assert!(output.contains(step), "{step} is not in\n{output}");
    }
    assert!(
        !output.contains("setAudience") && !output.contains("prod/finance"),
        "{output}"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn newer_backups_hide_no_revocation_that_followed_the_older_ones() {
    let mut world = World::with(Spec::default()).await;
    world.ok(&["policy", "apply", "policies"]);
    world.add_bots(&["removed"]);
    world.wait_for_replication();
    NODES.into_iter().for_each(|node| world.back_up(node));
    world.expect_exit(
        0,
        "mv backups older; seq 300 | sed 's/.*/KEY&=value/' >many.env; symbolon import many.env --to prod --yes",
    );
    NODES.into_iter().for_each(|node| world.back_up(node));
    world.expect_exit(0, "mv backups newer; mv older backups");
    restore_all(&mut world).await;
    world.expect_exit(
        0,
        "symbolon audit gap record 1 2 3; symbolon agent remove removed; rm -r backups; mv newer backups",
    );
    world.export_after("removeAgent", "export").await;
    restore_all(&mut world).await;

    assert!(world.can_read(&world.path("removed"), "prod/key1"));
    world.expect_exit(0, "symbolon recover --from export --yes");
    assert!(!world.can_read(&world.path("removed"), "prod/key1"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn the_password_of_a_rotation_that_a_backup_has_interrupted_does_not_stay() {
    let mut world = World::with_a_bot().await;
    world.add_bots(&["timer"]);
    world.put("prod/door", b"first");
    let program = format!("#!/bin/sh\ncd {:?} && test ! -e down && cat >>door\n", world.path("."));
    std::fs::write(world.path("program"), program).unwrap();
    world.expect_exit(
        0,
        "install -D program .config/symbolon/rotation/door; symbolon rotation add prod/door --program door --every 30d; \
         touch down; ! symbolon rotation run prod/door",
    );
    world.wait_for_replication();
    NODES.into_iter().for_each(|node| world.back_up(node));
    world.expect_exit(0, "rm down; symbolon rotation run prod/door; mv door leaked");
    world.expect_exit(
        0,
        "symbolon destroy prod/door --versions 1 --yes; symbolon agent suspend timer",
    );
    world.export_after("suspendAgent", "export").await;
    restore_all(&mut world).await;
    world.expect_output(8, "symbolon --identity timer rotation run", "scheduled rotations wait");
    let recover = "symbolon recover --from export --yes";
    world.expect_output(0, recover, "its rotation needs it once more");
    let undelete = "symbolon undelete prod/door --versions 1";
    world.expect_exit(
        0,
        &format!("{undelete}; symbolon rotation run prod/door; test $(wc -l <door) = 2 && ! grep -Ff leaked door"),
    );
    world.expect_output(0, recover, "destroy version 1");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_saved_command_does_not_work_again_after_a_restore() {
    let mut world = World::with_a_bot().await;
    NODES.into_iter().for_each(|node| world.back_up(node));
    let save = "symbolon agent register thief.pub --owner me --purpose test --expires 1d --save saved --force";
    let submit = "symbolon command submit saved";
    world.expect_exit(
        0,
        &format!(
            "symbolon identity new spiffe://acme/thief --out thief; {save}; {submit}; symbolon agent remove thief"
        ),
    );
    restore_all(&mut world).await;
    // A node that is restored alone afterwards must still know.
    for node in NODES {
        world.back_up(node);
        world.restore_and_start(node).await;
    }
    world.expect_output(0, &format!("! {submit}"), "saved before the cluster was restored");
    world.expect_exit(0, &format!("{save}; {submit}"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn an_export_from_after_the_restore_is_not_enough_and_costs_no_new_agent() {
    let mut world = World::with_a_bot().await;
    world.add_bots(&["reused"]);
    world.wait_for_replication();
    NODES.into_iter().for_each(|node| world.back_up(node));
    // The restored nodes will use these boot counters again.
    world.cluster.stop_all().await.unwrap();
    world.cluster.start_all(READY_TIMEOUT).await.unwrap();
    (0..20).for_each(|_| world.put("prod/key", b"value"));
    world.expect_exit(0, "symbolon agent remove reused; rm reused reused.pub");
    world.export_after("removeAgent", "before").await;
    let siem = "symbolon audit export --format ocsf --cursor cursor --every-entry";
    world.expect_exit(0, siem);
    restore_all(&mut world).await;

    world.expect_exit(0, "symbolon audit gap record 1 2 3; symbolon agent remove reused");
    world.add_bots(&["reused"]);
    world.put("prod/key", b"value");
    world.export_after("removeAgent", "after").await;
    world.expect_output(2, "symbolon recover --from after", "exported after the restore");
    world.expect_exit(0, "symbolon recover --from before --from after --since 1h --yes");
    assert!(world.can_read(&world.path("reused"), "prod/key"));
    world.expect_output(0, siem, "registerAgent");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn nodes_that_replay_the_log_open_the_fragments_of_expired_sealing_sessions() {
    replay_expired_sealing_sessions(Replay::Undisturbed).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_crash_during_a_replay_loses_no_fragment() {
    replay_expired_sealing_sessions(Replay::Crash).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_crash_during_the_replay_after_a_rollback_loses_no_fragment() {
    replay_expired_sealing_sessions(Replay::CrashAfterRollback).await;
}

#[derive(PartialEq)]
enum Replay {
    Undisturbed,
    Crash,
    CrashAfterRollback,
}

async fn replay_expired_sealing_sessions(replay: Replay) {
    let mut world = World::with_a_bot().await;
    world.cluster.stop_all().await.unwrap();
    let clock = symbolon_fault_injection::ClockShim::new(&world.path("clock"));
    clock.set_offset_ms(0).unwrap();
    for node in NODES {
        world.back_up(node);
        world.cluster.start_with(node, clock.variables()).unwrap();
    }
    world.wait_until_serving(&NODES).await;
    if replay == Replay::CrashAfterRollback {
        world.copy_disk(1).await;
        world.copy_disk(2).await;
    }
    world.expect_exit(
        0,
        "for n in $(seq 20); do printf value | symbolon put late/key$n - --wait full; done",
    );
    let operator = world.cluster.operator().await.unwrap();
    let log_time_ms = async || operator.node_status(3).await.unwrap().log_time_ms;
    let written_ms = log_time_ms().await;
    clock.set_offset_ms(3 * 3_600_000).unwrap();
    eventually("the sessions have expired", async || {
        log_time_ms().await > written_ms + 2 * 3_600_000
    })
    .await;
    for node in [1, 2] {
        match replay {
            Replay::CrashAfterRollback => world.put_old_disk_back(node),
            _ => world.restore(node),
        }
    }
    if replay != Replay::Undisturbed {
        // These processes apply the log, but open no fragment.
        let sabotage = [("SYMBOLON_SABOTAGE", "sessions-unseen".into())];
        for node in [1, 2] {
            world
                .cluster
                .start_with(node, [&clock.variables()[..], &sabotage].concat())
                .unwrap();
        }
        world.wait_until_serving(&NODES).await;
        assert!(!world.run(&["get", "late/key20"]).status.success());
        for node in [1, 2] {
            world.cluster.kill(node).unwrap();
        }
    }
    for node in [1, 2] {
        world.cluster.start_with(node, clock.variables()).unwrap();
    }
    eventually("all values are readable", async || {
        world.run(&["get", "late/", "--format", "env"]).status.success()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn recover_only_deletes_the_last_rules_and_revokes_keys_that_it_may_not_read() {
    let mut world = World::with(Spec::default()).await;
    world.ok(&["policy", "apply", "policies"]);
    world.add_patient();
    let forbid = r#"forbid(principal, action == Action::"read", resource == Secret::"data/clinic/keys");"#;
    crate::import_order::apply(&world, "keys", forbid);
    world.wait_for_replication();
    NODES.into_iter().for_each(|node| world.back_up(node));
    world.expect_exit(
        0,
        "symbolon get data/clinic/rules | symbolon put data/clinic/rules -; \
         for name in rules keys; do symbolon destroy data/clinic/$name --versions 1 --yes; done",
    );
    world.add_bots(&["last"]);
    world.export_after("registerAgent", "export").await;
    NODES.into_iter().for_each(|node| world.restore(node));
    world.cluster.start_all(READY_TIMEOUT).await.unwrap();

    world.ok(&["recover", "--from", "export", "--yes"]);
    crate::import_order::apply(&world, "keys", "// lifted");
    world.expect_exit(7, "symbolon get data/clinic/keys");
    world.expect_exit(7, "symbolon get data/clinic/rules");
    world.expect_exit(
        0,
        "symbolon undelete data/clinic/rules --versions 1; symbolon get data/clinic/rules",
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn recover_drops_no_suspension_from_a_folder() {
    let mut world = World::with(Spec::default()).await;
    world.ok(&["policy", "apply", "policies"]);
    world.add_bots(&["expired", "full", "free"]);
    world.put("prod/key", b"value");
    world.expect_exit(
        0,
        "for folder in $(seq 16); do symbolon agent suspend full $folder; done",
    );
    world.wait_for_replication();
    NODES.into_iter().for_each(|node| world.back_up(node));
    world.expect_exit(
        0,
        "symbolon agent resume full; symbolon agent suspend full prod; symbolon agent suspend free everything; \
         symbolon agent suspend expired payroll; symbolon agent change expired --expires 5s; \
         symbolon metadata set prod/key a=b",
    );
    world.wait_until_logged("writeMetadata").await;
    eventually("the agent expires", async || {
        !world.can_read(&world.path("expired"), "prod/key")
    })
    .await;
    world.ok(&["audit", "export", "--to", "export"]);
    NODES.into_iter().for_each(|node| world.restore(node));
    world.cluster.start_all(READY_TIMEOUT).await.unwrap();

    world.expect_output(
        0,
        "! symbolon recover --from export --yes",
        "again suspend from payroll",
    );
    assert!(!world.can_read(&world.path("full"), "prod/key"));
    assert!(world.can_read(&world.path("free"), "prod/key"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_leaked_key_that_a_restore_has_brought_back_is_not_published_again() {
    let mut world = World::with_a_bot().await;
    world.expect_exit(
        0,
        "symbolon token setup https://id.acme.example; symbolon token publish site",
    );
    world.wait_for_replication();
    NODES.into_iter().for_each(|node| world.back_up(node));
    let replace = "symbolon token rekey --leaked; symbolon token publish site";
    world.expect_exit(0, replace);
    restore_all(&mut world).await;
    world.expect_output(1, "symbolon token publish site", "nothing was written");
    world.expect_exit(0, replace);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn recover_takes_no_ordinary_secret_for_a_part_of_a_rule_set() {
    let mut world = World::with_a_bot().await;
    world.put("data/shop/keys", b"leaked");
    world.put("data/crm/people/refreshtoken", b"leaked");
    world.put("data/crm/people/refreshtoken", b"latest");
    world.put("data/shop/rules", b"value");
    world.wait_for_replication();
    NODES.into_iter().for_each(|node| world.back_up(node));
    world.put("data/shop/keys", b"latest");
    world.put("data/shop/people/slackwebhook", b"lost");
    for path in ["data/shop/keys", "data/crm/people/refreshtoken"] {
        world.ok(&["destroy", path, "--versions", "1", "--yes"]);
    }
    world.ok(&["agent", "suspend", "billing-bot"]);
    world.export_after("suspendAgent", "export").await;
    restore_all(&mut world).await;
    world.expect_output(
        0,
        "symbolon recover --from export --yes",
        "slackwebhook: its newest version is lost",
    );
    world.expect_exit(7, "symbolon get data/shop/keys --reveal");
    assert_eq!(world.ok(&["get", "data/crm/people/refreshtoken"]), "latest");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn recover_names_restrictions_that_a_later_change_does_not_include() {
    let mut world = World::with_a_bot().await;
    world.put("prod/key", b"value");
    world.put("prod/removed", b"value");
    world.wait_for_replication();
    NODES.into_iter().for_each(|node| world.back_up(node));
    world.expect_exit(
        0,
        "symbolon metadata set prod/key hosts=a.example; symbolon metadata set prod/key owner=me; \
         symbolon undelete prod/key --versions 1; symbolon delete prod/removed --all; \
         symbolon token setup https://id.acme.example; symbolon identity new spiffe://acme/second --out second; \
         symbolon operator add second.pub --policy-signatures 2",
    );
    world.export_after("setOperators", "export").await;
    restore_all(&mut world).await;
    world.put("prod/removed", b"again");
    world.ok(&["token", "setup", "https://id.acme.example"]);
    world.wait_until_logged("dealSigningKey").await;

    let output = world.expect_exit(0, "symbolon recover --from export --yes");
    assert_eq!(output.matches("prod/key: ").count(), 2, "{output}");
    for step in ["--policy-signatures", "remove it again", "a key was created since"] {
        assert!(output.contains(step), "{step} is not in\n{output}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_rotation_keeps_the_version_that_it_needs_only_until_it_has_run() {
    let mut world = World::with_a_bot().await;
    let for_each = |steps: &str| format!("for path in prod/deleted prod/displaced; do {steps}; done");
    let add = "printf first | symbolon put $path -; symbolon rotation add $path --program door --every 30d";
    world.expect_exit(0, "install -D /bin/true .config/symbolon/rotation/door");
    world.expect_exit(0, &for_each(add));
    world.ok(&["metadata", "set", "prod/displaced", "--max-versions", "1"]);
    world.wait_for_replication();
    NODES.into_iter().for_each(|node| world.back_up(node));
    world.expect_exit(0, &for_each("symbolon rotation run $path"));
    world.expect_exit(
        0,
        "symbolon delete prod/deleted --versions 1; symbolon agent suspend billing-bot",
    );
    world.export_after("suspendAgent", "export").await;
    restore_all(&mut world).await;

    let recover = "symbolon recover --from export --yes";
    let output = world.expect_exit(0, recover);
    assert_eq!(output.matches("needs it once more").count(), 2, "{output}");
    world.expect_exit(
        0,
        &for_each("symbolon undelete $path --versions 1; symbolon rotation run $path --leaked"),
    );
    world.expect_output(0, recover, "symbolon delete prod/deleted --versions 1");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_cluster_starts_from_a_snapshot_that_only_the_older_nodes_have_signed() {
    let mut world = World::with_frequent_snapshots().await;
    world.put("prod/key", b"value");
    world.wait_for_replication();
    [2, 3].into_iter().for_each(|node| world.back_up(node));
    world.cluster.stop(1).await.unwrap();
    world.write_until_purged(2, &["prod/later"]).await;
    world.cluster.start(1).unwrap();
    world.wait_until_serving(&[1]).await;
    // No periodic task gets the time to store the signatures.
    world.cluster.stop(1).await.unwrap();
    world.back_up(1);
    restore_all(&mut world).await;
    assert_eq!(world.ok(&["get", "prod/key"]), "value");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn the_name_of_a_removed_issuer_never_passes_to_another_provider() {
    let mut world = World::with_a_bot().await;
    world.wait_for_replication();
    NODES.into_iter().for_each(|node| world.back_up(node));
    crate::import_order::add_issuer(&world, "");
    world.ok(&["issuer", "remove", "vendor"]);
    world.export_after("removeIssuer", "export").await;
    restore_all(&mut world).await;
    let recover = "symbolon recover --from export --yes";
    world.expect_output(0, recover, "reserve its name");
    world.wait_until_logged("removeIssuer").await;
    world.expect_output(0, recover, "no revocation to repeat");
    assert!(world.records(&["issuer", "list"]).is_empty());
    let other = "symbolon issuer add oidc --name vendor --url https://localhost:2 --inner --keys keys.json";
    world.expect_output(8, other, "stands for");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_program_keeps_running_until_its_lost_secret_is_stored_again() {
    let mut world = World::with_a_bot().await;
    world.add_bots(&["app"]);
    world.put("shop/name", b"value");
    world.expect_exit(0, "symbolon allow app --read shop/ --read prod/ --expires 1d");
    world.wait_for_replication();
    NODES.into_iter().for_each(|node| world.back_up(node));
    world.put("prod/lost", b"first");
    let line = "exec symbolon --identity app run --restart 1s --env-from shop --env KEY=prod/lost \
         -- sh -c 'echo $KEY >>started; exec sleep 200' 2>errors";
    let mut program = world.line(line).spawn().unwrap();
    let read = |world: &World, name| std::fs::read_to_string(world.path(name)).unwrap_or_default();
    eventually("the program runs", async || read(&world, "started") == "first\n").await;
    restore_all(&mut world).await;
    eventually("the restart waits", async || {
        read(&world, "errors").contains("keeps what it has from prod/lost")
    })
    .await;
    world.put("prod/lost", b"second");
    eventually("the program restarts", async || {
        read(&world, "started") == "first\nsecond\n"
    })
    .await;
    world.expect_exit(0, &format!("kill {}", program.id()));
    program.wait().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn forbids_still_apply_to_an_agent_and_an_issuer_that_are_added_again() {
    let mut world = World::with_a_bot().await;
    world.put("prod/key", b"value");
    world.wait_for_replication();
    NODES.into_iter().for_each(|node| world.back_up(node));
    let add_issuer = async |world: &World| {
        crate::import_order::add_issuer(world, "");
        let mut issuers = world.cluster.operator().await.unwrap().issuers().await.unwrap().issuers;
        issuers.remove(0).set.unwrap().id
    };
    let removed_id = add_issuer(&world).await;
    world.ok(&["issuer", "remove", "vendor"]);
    let id = add_issuer(&world).await;
    assert_ne!(id, removed_id);
    world.add_bots(&["web"]);
    world.expect_exit(
        0,
        "symbolon allow web --read prod/key --if-approved-by leads --expires 1d; symbolon agent suspend billing-bot",
    );
    world.export_after("suspendAgent", "export").await;
    restore_all(&mut world).await;

    world.expect_exit(0, "symbolon recover --from export --yes; rm web web.pub");
    assert_eq!(add_issuer(&world).await, id);
    world.add_bots(&["web"]);
    assert!(world.can_read(&world.path("web"), "prod/key"));
    world.expect_output(0, "symbolon policy apply policies", "it restricts this one too");
    world.expect_exit(5, "symbolon --identity web get prod/key --reveal");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_watch_runs_its_command_for_a_new_value_but_not_for_a_restored_one() {
    let mut world = World::with_a_bot().await;
    world.put("prod/key", b"restored");
    world.wait_for_replication();
    NODES.into_iter().for_each(|node| world.back_up(node));
    world.put("prod/key", b"lost");
    let line = "exec symbolon watch prod/key --run 'symbolon get prod/key >>values' >/dev/null 2>errors";
    let mut watch = world.line(line).spawn().unwrap();
    let read = |world: &World, name| std::fs::read_to_string(world.path(name)).unwrap_or_default();
    eventually("it watches", async || read(&world, "errors").contains("watching")).await;
    restore_all(&mut world).await;
    eventually("it continues", async || {
        read(&world, "errors").contains("may be missing")
    })
    .await;
    world.put("prod/key", b"new");
    eventually("it runs the command", async || {
        read(&world, "values").starts_with("new")
    })
    .await;
    world.expect_exit(0, &format!("kill {}", watch.id()));
    watch.wait().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn lost_names_version_numbers_limits_and_logs_are_named() {
    let mut world = World::with_a_bot().await;
    world.add_patient();
    world.put("prod/key", b"first");
    world.put("prod/labelled", b"leaked");
    world.ok(&["metadata", "set", "prod/labelled", "--max-versions", "1"]);
    world.wait_for_replication();
    NODES.into_iter().for_each(|node| world.back_up(node));
    world.ok(&["metadata", "set", "prod/labelled", "ticket=7"]);
    world.put("prod/labelled", b"lost");
    world.ok(&["metadata", "set", "prod/key", "--max-versions", "2"]);
    (0..2).for_each(|_| world.put("prod/key", b"lost"));
    world.expect_exit(0, "sed -i s/Second/Renamed/ patients.csv; symbolon data hide clinic patients.csv; symbolon agent suspend billing-bot");
    world.wait_until_logged("suspendAgent").await;
    world.cluster.stop(3).await.unwrap();
    world.expect_output(
        7,
        "! symbolon audit export --to export 2>/dev/null; symbolon audit verify --dir export",
        "lacks the log of node 3",
    );
    restore_all(&mut world).await;
    let output = world.expect_exit(0, "symbolon recover --from export --yes");
    world.expect_exit(7, "symbolon get prod/labelled --reveal");
    for step in [
        "tokenize that data again",
        "also lost version 2",
        "may have destroyed version 1",
    ] {
        assert!(output.contains(step), "{step} is not in\n{output}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn recover_knows_each_version_and_what_a_later_export_has_lifted() {
    let mut world = World::with_a_bot().await;
    for path in ["prod/destroyed", "prod/undeleted"] {
        (0..5).for_each(|_| world.put(path, b"value"));
    }
    world.wait_for_replication();
    NODES.into_iter().for_each(|node| world.back_up(node));
    world.expect_exit(
        0,
        "symbolon destroy prod/destroyed --versions 1,3,5 --yes; symbolon delete prod/undeleted --all; \
         symbolon agent suspend billing-bot prod/finance",
    );
    world.export_after("suspendAgent", "earlier").await;
    world.expect_exit(
        0,
        "symbolon undelete prod/undeleted --versions 1,3,5; symbolon agent resume billing-bot",
    );
    world.export_after("changeAgent", "last").await;
    restore_all(&mut world).await;

    world.expect_exit(0, "symbolon recover --from earlier --yes");
    let stored = world
        .cluster
        .operator()
        .await
        .unwrap()
        .metadata("prod/destroyed")
        .await
        .unwrap();
    for version in stored.versions {
        assert_eq!(
            [version.destroyed, version.deleted],
            [version.version % 2 == 1; 2],
            "{version:?}"
        );
    }
    world.wait_until_logged("delete").await;
    let output = world.expect_exit(0, "symbolon recover --from last --yes");
    for step in ["undelete prod/undeleted --versions 1,3,5", "symbolon agent resume"] {
        assert!(
            output.contains(step) && !output.contains("so again"),
            "{step}: {output}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn an_invitation_whose_use_was_lost_admits_no_second_machine() {
    let mut world = World::with_a_bot().await;
    world.put("prod/key", b"value");
    let on = |machine: &str| format!("mkdir -p {machine}; env -i PATH=\"$PATH\" HOME=$PWD/{machine} symbolon");
    for name in ["early", "late"] {
        world.expect_exit(
            0,
            &format!(
                "symbolon agent invite spiffe://acme/{name} --group bots --owner me --purpose test --expires 1d \
                 --field invitation >{name}"
            ),
        );
    }
    world.wait_for_replication();
    NODES.into_iter().for_each(|node| world.back_up(node));
    world.expect_exit(
        0,
        &format!(
            "{} join <early; {} join <late; symbolon agent suspend billing-bot",
            on("a"),
            on("b")
        ),
    );
    world.export_after("suspendAgent", "export").await;
    restore_all(&mut world).await;

    world.expect_exit(
        0,
        &format!("{} join <early; symbolon recover --from export --yes", on("c")),
    );
    world.expect_output(3, &format!("{} get prod/key --reveal", on("c")), "suspended");
    world.expect_exit(3, &format!("{} join <late", on("d")));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_used_command_can_be_invalidated_after_a_rollback_of_all_disks() {
    let mut world = World::with_a_bot().await;
    world.ok(&["agent", "suspend", "billing-bot"]);
    for node in NODES {
        world.copy_disk(node).await;
    }
    world.expect_exit(
        0,
        "symbolon agent resume billing-bot --save resumption; symbolon command submit resumption",
    );
    NODES.into_iter().for_each(|node| world.put_old_disk_back(node));
    world.cluster.start_all(READY_TIMEOUT).await.unwrap();

    world.cluster.stop(3).await.unwrap();
    world.back_up(3);
    world.restore_and_start(3).await;
    world.expect_exit(0, "symbolon audit gap record 3");
    world.wait_until_logged("recordGap").await;
    world.expect_output(
        0,
        "symbolon recover --done; ! symbolon command submit resumption",
        "may have been used already",
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn recover_notices_a_late_start_and_a_rule_set_that_no_longer_stores_people() {
    let mut world = World::with_a_bot().await;
    std::fs::write(world.path("patients.csv"), "id\n1002\n").unwrap();
    world.expect_exit(0, "symbolon data add clinic patients.csv --rule id=person --yes");
    world.wait_for_replication();
    NODES.into_iter().for_each(|node| world.back_up(node));
    let store = "symbolon data add clinic --replace --store";
    world.expect_exit(
        0,
        &format!("{store} --yes; symbolon data hide clinic patients.csv; symbolon agent suspend billing-bot"),
    );
    world.export_after("suspendAgent", "export").await;
    // `--since` allows for this much difference between clocks.
    let skew = tokio::time::sleep(std::time::Duration::from_millis(
        symbolon_audit::scan::CLOCK_SKEW_MAX_MS + 2_000,
    ));
    restore_all(&mut world).await;

    let recover = "symbolon recover --from export --dry-run";
    world.expect_output(0, &format!("symbolon data rekey clinic; {recover}"), store);
    assert!(
        !world
            .expect_exit(0, &format!("{store} --yes; {recover}"))
            .contains(store)
    );
    skew.await;
    world.expect_output(0, &format!("{recover} --since 1s"), "may be too late");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn repeating_the_removal_of_an_approver_lifts_no_refusal() {
    let mut world = crate::approvals::set_up().await;
    world.expect_exit(
        0,
        &format!("{} report-bot prod/db/ --refuse never", crate::approvals::APPROVE),
    );
    world.wait_for_replication();
    NODES.into_iter().for_each(|node| world.back_up(node));
    world.expect_exit(
        0,
        "symbolon allow report-bot --read other --expires 1d; symbolon agent remove lead",
    );
    world.export_after("removeAgent", "export").await;
    restore_all(&mut world).await;
    world.expect_output(0, "symbolon recover --from export --yes", "keeps their refusals");
    world.expect_output(
        4,
        "symbolon --identity bot.identity get prod/db/password --reveal",
        "never",
    );
}
