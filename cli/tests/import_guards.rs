//! Tests imports between clusters that are not in their best state: restored, partly unreadable, or already in use.

use std::fs;

use symbolon_devcluster::Spec;
use symbolon_devcluster::limits::READY_TIMEOUT;
use symbolon_fault_injection::ClockShim;

use crate::on_a_cluster::World;

pub(crate) const IMPORT: &str = "symbolon import --from old --access --yes";

/// Returns a cluster with policies, and a new one that has a context for it.
pub(crate) async fn old_and_new() -> (World, World) {
    let (old, new) = tokio::join!(World::with(Spec::default()), World::with(Spec::default()));
    old.ok(&["policy", "apply", "policies"]);
    new.add_old_context(&old, &old.cluster.paths().identity("op-1"));
    (old, new)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_first_policy_is_no_obstacle_but_a_rule_set_keeps_its_own_keys() {
    let (old, new) = old_and_new().await;
    old.add_patient();
    old.put("prod/key", b"value");
    let apply = |policy: &str| {
        fs::write(new.path("first.cedar"), policy).unwrap();
        new.ok(&["policy", "apply", "first.cedar"]);
    };
    apply("permit(principal, action, resource);");
    new.expect_output(2, IMPORT, "policies of its own");
    let operators = r#"@id("first") permit(principal in Group::"operators", action, resource);"#;
    fs::write(old.path("policies/same-id.cedar"), operators).unwrap();
    old.ok(&["policy", "apply", "policies"]);
    apply(operators);
    new.expect_output(8, "symbolon import --from old --access --dry-run", "cannot be combined");
    apply(&operators.replace("first", "own"));
    new.add_patient();
    new.expect_exit(0, "symbolon data erase clinic 1002 --yes");
    new.expect_output(8, IMPORT, "the rule set clinic is skipped");
    assert_eq!(new.ok(&["get", "prod/key"]), "value");
    let hide = "symbolon data hide clinic patients.csv 2>/dev/null";
    assert_eq!(new.expect_exit(0, hide), "id,name\n");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn an_imported_erasure_reaches_a_spelling_that_only_this_cluster_has_seen() {
    let (old, new) = old_and_new().await;
    old.add_patient();
    new.expect_exit(0, IMPORT);
    fs::write(new.path("padded.csv"), "id,name\n001002,Bob King\n").unwrap();
    new.expect_exit(0, "symbolon data hide clinic padded.csv >copy.csv");
    new.expect_output(0, "symbolon data reveal clinic copy.csv", "Bob King");
    old.expect_exit(0, "symbolon data erase clinic 1002 --yes");
    new.expect_exit(0, IMPORT);
    new.expect_output(7, "symbolon data reveal clinic copy.csv", "was erased");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn an_unreadable_secret_holds_back_no_destruction_and_an_unrecorded_copy_is_named() {
    let (old, new) = old_and_new().await;
    for path in ["prod/leaked", "prod/unrecorded", "prod/unreadable"] {
        old.put(path, b"first");
    }
    new.expect_exit(0, IMPORT);
    // An interrupted import leaves a value without its record.
    new.ok(&["metadata", "set", "prod/unrecorded", "--remove", "imported-from"]);
    old.put("prod/unrecorded", b"second");
    new.expect_exit(0, IMPORT);
    old.ok(&["destroy", "prod/unrecorded", "--versions", "1", "--yes"]);
    new.expect_output(8, IMPORT, "symbolon destroy prod/unrecorded");

    let forbid = r#"forbid(principal, action == Action::"read", resource == Secret::"prod/unreadable");"#;
    fs::write(old.path("policies/hidden.cedar"), forbid).unwrap();
    old.expect_exit(
        0,
        "symbolon policy apply policies; symbolon destroy prod/leaked --all --yes",
    );
    old.put("prod/leaked", b"replacement");
    old.ok(&["metadata", "set", "prod/unreadable", "data=clinic"]);
    let import = "symbolon import --from old --secrets-only --yes";
    new.expect_output(4, import, "prod/leaked will have no readable value");
    new.expect_output(0, "symbolon metadata get prod/unreadable", "clinic");
    new.expect_exit(7, "symbolon get prod/leaked --reveal");
    assert_eq!(new.ok(&["get", "prod/unreadable"]), "first");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn what_a_restored_cluster_has_forgotten_is_a_conflict() {
    let (mut old, new) = old_and_new().await;
    old.put("prod/key", b"value");
    old.put("prod/rolled-back", b"first");
    old.wait_for_replication();
    (1..=3).for_each(|node| old.back_up(node));
    old.add_bots(&["forgotten"]);
    for path in ["prod/forgotten", "prod/stored-again", "prod/rolled-back"] {
        old.put(path, b"leaked");
    }
    new.expect_exit(0, IMPORT);
    new.put("prod/own", b"value");
    new.expect_exit(
        0,
        "symbolon metadata set prod/own 'imported-from=00 cluster=01234567 1.1=1'",
    );
    (1..=3).for_each(|node| old.restore(node));
    old.cluster.start_all(READY_TIMEOUT).await.unwrap();
    new.expect_output(8, IMPORT, "the other cluster was restored");
    old.expect_exit(0, "symbolon recover --done");
    old.put("prod/stored-again", b"replacement");
    old.ok(&["delete", "prod/rolled-back", "--all"]);
    let without_record = format!(
        "mv .config/symbolon/imports saved; {} --dry-run",
        IMPORT.replace(" --yes", "")
    );
    new.expect_output(8, &without_record, "may have lost its removal");
    let output = new.expect_exit(8, &format!("mv -T saved .config/symbolon/imports; {IMPORT}"));
    assert_eq!(
        new.ok(&["get", "prod/rolled-back"]),
        "leaked",
        "it may be the only good copy"
    );
    old.ok(&["undelete", "prod/rolled-back", "--versions", "1"]);
    for name in ["forgotten", "stored-again", "rolled-back"] {
        let destroy = format!("symbolon destroy prod/{name} --versions 1");
        assert!(
            output.contains(&destroy) && !output.contains("destroy prod/own"),
            "{output}"
        );
        new.expect_exit(0, &format!("{destroy} --yes"));
    }
    assert!(!new.can_read(&old.path("forgotten"), "prod/key"));
    new.expect_exit(0, "symbolon agent remove forgotten");
    let check = "symbolon metadata set prod/stored-again import-keep=1";
    new.expect_output(8, IMPORT, check);
    new.expect_exit(0, &format!("{check} import-differs=1 --remove imported-from"));
    new.expect_exit(0, IMPORT);
    new.expect_exit(7, "symbolon get prod/rolled-back --reveal");
    assert_eq!(new.ok(&["get", "prod/stored-again"]), "replacement");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn an_agent_that_a_restore_may_have_brought_back_is_imported_only_on_request() {
    let (mut old, new) = old_and_new().await;
    old.add_bots(&["blocked", "removed", "valid"]);
    old.put("prod/key", b"value");
    old.wait_for_replication();
    (1..=3).for_each(|node| old.back_up(node));
    old.expect_exit(
        0,
        "symbolon agent remove blocked; symbolon agent suspend removed; symbolon agent suspend valid",
    );
    new.expect_exit(0, IMPORT);
    (1..=3).for_each(|node| old.restore(node));
    old.cluster.start_all(READY_TIMEOUT).await.unwrap();
    // The first import after the restore skips both for other reasons.
    old.expect_exit(0, "symbolon recover --done; symbolon agent suspend removed");
    new.expect_exit(0, "symbolon import --from old --yes");
    old.expect_exit(0, "symbolon agent resume removed");
    new.expect_output(8, IMPORT, "--accept valid");
    old.add_bots(&["later"]);
    new.expect_output(8, &format!("{IMPORT} --accept valid"), "--accept removed");
    for (agent, can_read) in [("blocked", false), ("removed", false), ("valid", true), ("later", true)] {
        assert_eq!(new.can_read(&old.path(agent), "prod/key"), can_read, "{agent}");
    }
    old.expect_exit(0, "symbolon agent remove removed");
    new.expect_exit(0, IMPORT);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn the_importer_s_clock_changes_no_expiry_and_ends_no_suspension() {
    let (old, new) = old_and_new().await;
    old.add_bots(&["paused"]);
    let listed = new.expect_exit(0, &format!("{IMPORT} -o json 2>/dev/null"));
    serde_json::from_str::<serde_json::Value>(&listed).expect("one document");
    old.expect_exit(
        0,
        "printf value | symbolon put prod/key - --ttl 1h; symbolon agent suspend paused --for 1h",
    );
    let clock = ClockShim::new(&new.path("clock"));
    clock.set_offset_ms(2 * 3_600_000).unwrap();
    let output = new.line(IMPORT).envs(clock.variables()).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    assert!(!new.can_read(&old.path("paused"), "prod/key"));
    let expiry_ms = async |world: &World| {
        let metadata = world.cluster.operator().await.unwrap().metadata("prod/key").await;
        metadata.unwrap().versions[0].expires_ms
    };
    assert!(expiry_ms(&old).await.abs_diff(expiry_ms(&new).await) < 600_000);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_restore_of_the_other_cluster_takes_nothing_back_here() {
    let (mut old, new) = old_and_new().await;
    old.add_bots(&["demoted"]);
    old.put("prod/key", b"leaked");
    old.ok(&["metadata", "set", "prod/key", "hosts=sold.example"]);
    old.wait_for_replication();
    (1..=3).for_each(|node| old.back_up(node));
    old.put("prod/key", b"fresh");
    old.expect_exit(
        0,
        "symbolon agent change demoted --leave bots; symbolon metadata set prod/key hosts=own.example",
    );
    new.expect_exit(0, IMPORT);
    (1..=3).for_each(|node| old.restore(node));
    old.cluster.start_all(READY_TIMEOUT).await.unwrap();
    old.expect_exit(0, "symbolon recover --done");
    for _ in 0..2 {
        new.expect_output(8, IMPORT, "may have lost a change in its restore");
        assert!(!new.can_read(&old.path("demoted"), "prod/key"));
    }
    old.ok(&["agent", "change", "demoted", "--leave", "bots"]);
    new.expect_output(8, IMPORT, "the metadata key hosts of prod/key differs");
    old.ok(&["metadata", "set", "prod/key", "hosts=own.example"]);
    new.ok(&["metadata", "set", "prod/key", "import-checked=1"]);
    new.expect_exit(0, IMPORT);
    assert_eq!(new.ok(&["get", "prod/key"]), "fresh");

    // From now on, the import follows the other cluster again.
    old.wait_until_log_time_catches_up().await;
    old.put("prod/key", b"rotated");
    old.expect_exit(
        0,
        "echo '// changed' >>policies/all.cedar; symbolon policy apply policies",
    );
    old.ok(&["metadata", "set", "prod/key", "hosts=next.example"]);
    new.expect_output(0, IMPORT, "will be changed");
    assert_eq!(new.ok(&["get", "prod/key"]), "rotated");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_change_in_this_cluster_hides_no_restriction_in_the_other() {
    let (old, new) = old_and_new().await;
    old.add_bots(&["promoted"]);
    old.ok(&["agent", "change", "promoted", "--leave", "bots"]);
    old.put("prod/key", b"value");
    new.expect_exit(0, IMPORT);
    new.put("prod/key", b"own value");
    old.ok(&["metadata", "set", "prod/key", "data=clinic"]);
    let listed = new.expect_exit(0, &format!("{IMPORT} -o json 2>/dev/null"));
    assert_eq!(
        serde_json::from_str::<serde_json::Value>(&listed).unwrap()[0]["path"],
        "prod/key"
    );
    assert!(new.ok(&["metadata", "get", "prod/key"]).contains("clinic"));
    assert_eq!(new.ok(&["get", "prod/key"]), "own value");
    new.expect_output(0, IMPORT, "nothing to write");

    // A withdrawn host goes, although the new one must wait.
    old.put("prod/sold", b"first");
    old.ok(&["metadata", "set", "prod/sold", "hosts=sold.example"]);
    new.expect_exit(0, IMPORT);
    new.put("prod/sold", b"own value");
    old.ok(&["metadata", "set", "prod/sold", "hosts=own.example"]);
    new.expect_exit(8, IMPORT);
    assert!(!new.ok(&["metadata", "get", "prod/sold"]).contains(".example"));
    new.ok(&["metadata", "set", "prod/sold", "hosts=own.example"]);

    // Each cluster has its own value, so only the metadata that restricts follows.
    old.put("prod/api", b"first");
    new.expect_exit(0, IMPORT);
    new.put("prod/api", b"own value");
    old.put("prod/api", b"other vendor");
    old.ok(&["metadata", "set", "prod/api", "data=clinic", "hosts=other.example"]);
    for _ in 0..2 {
        new.expect_output(8, IMPORT, "the metadata key hosts of prod/api differs");
        let metadata = new.ok(&["metadata", "get", "prod/api"]);
        assert!(
            metadata.contains("clinic") && !metadata.contains("other.example"),
            "{metadata}"
        );
    }
    old.ok(&["delete", "prod/api", "--versions", "2"]);
    new.ok(&["metadata", "set", "prod/api", "--remove", "data"]);
    let output = new.expect_exit(8, IMPORT);
    assert!(
        output.contains("symbolon metadata set prod/api data=clinic"),
        "{output}"
    );
    new.expect_exit(0, &format!("{} data=clinic", suggested_check(&output, "prod/api")));

    old.put("prod/shared", b"first");
    old.ok(&["metadata", "set", "prod/shared", "approved=yes"]);
    new.expect_exit(0, IMPORT);
    old.ok(&["metadata", "set", "prod/shared", "--remove", "approved"]);
    old.put("prod/shared", b"second");
    new.expect_output(8, IMPORT, "the other cluster has removed it");
    assert_eq!(new.ok(&["get", "prod/shared"]), "first");
    new.ok(&["metadata", "set", "prod/shared", "--remove", "approved"]);
    new.expect_exit(0, IMPORT);
    assert_eq!(new.ok(&["get", "prod/shared"]), "second");

    for world in [&old, &new] {
        world.ok(&["agent", "change", "promoted", "--join", "bots"]);
    }
    old.ok(&["agent", "change", "promoted", "--leave", "bots"]);
    new.expect_output(8, &format!("{IMPORT} --field path"), "differs in its groups");
    assert!(!new.can_read(&old.path("promoted"), "prod/key"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn an_agent_keeps_no_new_group_whose_policies_are_rejected() {
    let (old, new) = old_and_new().await;
    old.add_bots(&["joiner"]);
    old.ok(&["agent", "change", "joiner", "--leave", "bots"]);
    old.put("prod/key", b"value");
    new.expect_exit(0, IMPORT);
    old.expect_exit(
        0,
        "echo '// changed' >>policies/all.cedar; symbolon policy apply policies; symbolon agent change joiner --join bots",
    );
    // Another operator changes the policies while the import waits for its confirmation.
    let answer = "timeout 120 sh -c 'until grep -qs \"Write \" screen; do sleep 0.1; done'; \
                  echo '// own' >>policies/all.cedar; symbolon policy apply policies >&2; echo yes";
    let import = "script -qefc 'symbolon import --from old --access' screen";
    new.expect_exit(8, &format!("{{ {answer}; }} | {import}"));
    assert!(!new.can_read(&old.path("joiner"), "prod/key"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_rollback_of_the_other_cluster_s_disks_takes_nothing_back_here() {
    let (mut old, new) = old_and_new().await;
    old.add_bots(&["bot"]);
    old.put("prod/key", b"value");
    old.wait_for_replication();
    for node in 1..=3 {
        old.copy_disk(node).await;
    }
    old.ok(&["agent", "change", "bot", "--leave", "bots"]);
    new.expect_exit(0, IMPORT);
    (1..=3).for_each(|node| old.put_old_disk_back(node));
    old.cluster.start_all(READY_TIMEOUT).await.unwrap();
    for _ in 0..2 {
        new.expect_exit(8, IMPORT);
        assert!(!new.can_read(&old.path("bot"), "prod/key"));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn an_import_completes_settings_and_brings_back_no_value_person_or_host() {
    let (old, new) = old_and_new().await;
    new.expect_exit(0, IMPORT);
    old.add_patient();
    for path in ["prod/leaked", "prod/leaked", "prod/interrupted"] {
        old.put(path, b"value");
    }
    new.put("prod/interrupted", b"value");
    old.expect_exit(
        0,
        "symbolon metadata set prod/interrupted hosts=a.example,b.example --max-versions 3; \
         symbolon delete data/clinic/people/$(basename $(symbolon list data/clinic/people --field name)) --all",
    );
    new.expect_output(8, IMPORT, "becomes version 1");
    new.expect_exit(7, "symbolon metadata get data/clinic/keys");
    old.expect_exit(0, "symbolon data erase clinic 1002 --yes");
    new.expect_exit(0, IMPORT);

    new.expect_exit(0, "symbolon destroy prod/leaked --all --yes");
    old.put("prod/leaked", b"value");
    new.expect_exit(8, IMPORT);
    new.expect_exit(7, "symbolon get prod/leaked --reveal");
    old.put("prod/leaked", b"replacement");
    new.expect_exit(0, IMPORT);
    [&old, &new]
        .into_iter()
        .for_each(|world| world.put("prod/leaked", b"stored in both"));
    for revocation in ["delete --all", "destroy --all --yes"] {
        new.expect_exit(0, &format!("symbolon {revocation} prod/leaked"));
        new.expect_exit(8, IMPORT);
        new.expect_exit(7, "symbolon get prod/leaked --reveal");
    }

    let forbid = r#"forbid(principal, action == Action::"read", resource == Secret::"prod/leaked");"#;
    fs::write(old.path("policies/hidden.cedar"), forbid).unwrap();
    old.expect_exit(
        0,
        "symbolon policy apply policies; symbolon metadata set prod/interrupted hosts=a.example",
    );
    new.expect_exit(4, IMPORT);
    assert!(!new.ok(&["metadata", "get", "prod/interrupted"]).contains("b.example"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn after_a_restore_of_this_cluster_nothing_returns_until_the_operator_asks() {
    let (old, mut new) = old_and_new().await;
    new.expect_exit(0, IMPORT);
    (1..=3).for_each(|node| new.back_up(node));
    old.add_bots(&["bot"]);
    old.put("prod/key", b"value");
    new.expect_exit(0, IMPORT);
    (1..=3).for_each(|node| new.restore(node));
    new.cluster.start_all(READY_TIMEOUT).await.unwrap();
    for import in [IMPORT, "symbolon import --from old --secrets-only --yes", IMPORT] {
        new.expect_output(8, import, "--after-restore");
    }
    new.expect_exit(7, "symbolon get prod/key --reveal");
    assert!(!new.ok(&["agent", "list"]).contains("acme/bot"));
    new.expect_exit(0, &format!("{IMPORT} --after-restore; {IMPORT}"));
    assert!(new.can_read(&old.path("bot"), "prod/key"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn no_removed_id_withdrawn_host_rule_set_or_revoked_copy_is_left_behind_unnamed() {
    let (old, new) = old_and_new().await;
    old.add_bots(&["removed", "rekeyed"]);
    old.rekey_bot("rekeyed");
    for path in ["prod/undone", "prod/narrowed", "prod/deleted", "app/copied"] {
        old.put(path, b"value");
        old.ok(&["metadata", "set", path, "hosts=a.example"]);
    }
    old.expect_exit(0, "symbolon agent remove removed");
    new.expect_exit(
        0,
        &format!("{IMPORT}; symbolon import --from old app --to team --secrets-only --yes"),
    );
    let register = format!(
        "symbolon agent register {:?} --owner me --purpose test --expires 1d",
        old.path("removed.pub")
    );
    new.expect_output(8, &register, "was revoked");
    let rekey = format!("symbolon agent rekey rekeyed {:?}", old.path("rekeyed.pub"));
    new.expect_output(8, &rekey, "was revoked");

    let widen = "symbolon metadata set prod/undone hosts=a.example,b.example";
    new.expect_exit(0, widen);
    old.expect_exit(0, widen);
    old.expect_exit(
        0,
        "symbolon metadata set prod/undone hosts=a.example; symbolon metadata set prod/narrowed hosts=b.example; \
         symbolon metadata set prod/deleted data=clinic; \
         for path in prod/narrowed prod/deleted app/copied; do symbolon delete $path --all; done",
    );
    old.add_bots(&["newcomer"]);
    new.expect_output(8, &format!("{IMPORT} other"), "app/copied");
    assert!(!new.can_read(&old.path("newcomer"), "prod/deleted"));
    let output = new.expect_exit(8, IMPORT);
    for path in ["prod/undone", "prod/narrowed", "prod/deleted", "team/copied"] {
        assert!(
            output
                .lines()
                .any(|line| line.starts_with("warning") && line.contains(path)),
            "{path}: {output}"
        );
    }

    old.put("prod/api-key", b"value");
    let forbid = r#"forbid(principal, action == Action::"writeMetadata", resource == Secret::"prod/api-key");"#;
    fs::write(old.path("policies/fixed.cedar"), forbid).unwrap();
    old.expect_exit(
        0,
        "symbolon metadata set prod/api-key data=clinic; symbolon policy apply policies",
    );
    new.expect_exit(4, IMPORT);
    new.expect_exit(7, "symbolon get prod/api-key --reveal");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn what_was_done_by_hand_here_is_neither_widened_nor_punished_nor_overwritten() {
    let (old, new) = old_and_new().await;
    old.add_bots(&["renewed"]);
    old.put("prod/full", b"leaked");
    old.expect_exit(0, "symbolon metadata set prod/full $(seq -f k%g=v 64)");
    new.expect_exit(0, IMPORT);
    old.add_bots(&["pilot"]);
    new.expect_exit(
        0,
        &format!(
            "symbolon agent register {:?} --owner me --purpose test --expires 1h",
            old.path("pilot.pub")
        ),
    );
    for world in [&old, &new] {
        world.ok(&["agent", "change", "renewed", "--expires", "90d"]);
    }
    new.put("prod/full", b"fresh");
    new.expect_output(8, IMPORT, "store the right one in both");
    assert_eq!(new.ok(&["get", "prod/full"]), "fresh");
    assert!(new.can_read(&old.path("renewed"), "prod/full") && !new.can_read(&old.path("pilot"), "prod/full"));

    let file = new.path("leaver.pub");
    let add = format!("symbolon operator add {file:?} --signatures 1");
    new.expect_exit(
        0,
        &format!("symbolon operator new spiffe://acme/operator/leaver --out leaver; {add}"),
    );
    old.expect_exit(
        0,
        &format!("{add}; symbolon operator remove spiffe://acme/operator/leaver --signatures 1"),
    );
    new.expect_output(8, IMPORT, "has revoked the key of the operator");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_version_that_may_not_be_destroyed_is_deleted_after_its_successor_is_written() {
    let (old, new) = old_and_new().await;
    old.put("prod/key", b"leaked");
    new.expect_exit(0, IMPORT);
    old.put("prod/key", b"fresh");
    old.add_bots(&["newcomer"]);
    fs::write(
        old.path("policies/keep.cedar"),
        r#"forbid(principal, action == Action::"destroy", resource) unless { context.approvals >= 1 };"#,
    )
    .unwrap();
    old.expect_exit(
        0,
        "symbolon destroy prod/key --versions 1 --yes; symbolon policy apply policies; \
         symbolon identity new spiffe://acme/lead --out lead; \
         symbolon agent register lead.pub --kind person --owner me --purpose test --expires 1d",
    );
    new.expect_output(5, IMPORT, "only deleted now");
    let agents = new.ok(&["agent", "list"]);
    assert!(agents.contains("acme/lead") && !agents.contains("newcomer"), "{agents}");
    let log = new.ok(&["audit", "tail", "--node", "1", "-o", "jsonl"]);
    assert!(
        log.rfind(r#""action":"write""#) < log.rfind(r#""action":"delete""#),
        "{log}"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn no_new_agent_meets_an_outdated_rule_set() {
    let (old, new) = old_and_new().await;
    old.add_patient();
    old.put("prod/key", b"value");
    let attach = "symbolon metadata set prod/key data=clinic";
    old.expect_exit(0, attach);
    new.expect_exit(0, &format!("{IMPORT}; {IMPORT} prod"));
    old.add_bots(&["newcomer"]);
    let expect_held_back = |folder: &str, reason: &str| {
        new.expect_output(8, &format!("{IMPORT} {folder}"), reason);
        assert!(!new.ok(&["agent", "list"]).contains("newcomer"), "{reason}");
    };
    old.ok(&["data", "erase", "clinic", "77", "--yes"]);
    expect_held_back("prod", "without a folder");

    for world in [&old, &new] {
        world.ok(&["metadata", "set", "prod/key", "--remove", "data"]);
    }
    old.expect_exit(0, attach);
    expect_held_back("data", "without a folder");
    expect_held_back("", "attached its rule set again");
    new.expect_exit(0, attach);

    old.expect_exit(0, "symbolon data add clinic --replace --rule ward=name --yes");
    new.expect_exit(0, "symbolon data add clinic --replace --rule ward=keep --yes");
    expect_held_back("", "a new value in each cluster");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_destruction_reaches_the_same_value_that_was_stored_again_but_no_other() {
    let (old, new) = old_and_new().await;
    old.put("prod/key", b"leaked");
    old.add_patient();
    old.ok(&["delete", "data/clinic/keys", "--all"]);
    new.expect_output(0, IMPORT, "its whole rule set is skipped");
    new.expect_exit(7, "symbolon get data/clinic/rules --reveal");
    new.put("prod/key", b"own");
    new.put("prod/key", b"leaked");
    old.ok(&["destroy", "prod/key", "--all", "--yes"]);
    new.expect_output(0, IMPORT, "so it is revoked too");
    new.expect_exit(7, "symbolon get prod/key --reveal");
    assert_eq!(new.ok(&["get", "prod/key", "--version", "2"]), "own");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_conflict_names_the_suspensions_that_resuming_would_lift() {
    let (old, new) = old_and_new().await;
    old.add_bots(&["limited"]);
    old.put("prod/key", b"leaked");
    new.expect_exit(0, IMPORT);
    old.expect_exit(
        0,
        "symbolon destroy prod/key --all --yes; symbolon agent change limited --leave bots",
    );
    new.expect_exit(
        0,
        "symbolon agent suspend limited prod/payroll; symbolon agent change limited --join own",
    );
    new.expect_output(8, IMPORT, "suspend from prod/payroll");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_revoked_value_that_can_no_longer_be_compared_stays_a_conflict() {
    let (old, new) = old_and_new().await;
    for path in ["here/key", "there/key", "rotated/key"] {
        old.put(path, b"leaked");
        old.ok(&["metadata", "set", path, "--max-versions", "1"]);
    }
    old.put("deleted/key", b"leaked");
    new.expect_exit(0, IMPORT);
    let import = |folder: &str| format!("symbolon import --from old --secrets-only --yes {folder}");

    new.ok(&["destroy", "here/key", "--all", "--yes"]);
    old.put("here/key", b"leaked");
    new.put("there/key", b"leaked");
    old.ok(&["destroy", "there/key", "--all", "--yes"]);
    for _ in 0..2 {
        new.expect_output(8, &import("here"), "may have had the same value");
        new.expect_exit(7, "symbolon get here/key --reveal");
        new.expect_output(8, &import("there"), "may be that of this one's own");
    }
    new.ok(&["destroy", "there/key", "--all", "--yes"]);
    new.expect_exit(0, &import("there"));

    // What an import has revoked itself is no conflict.
    old.ok(&["destroy", "rotated/key", "--all", "--yes"]);
    new.expect_exit(0, &import("rotated"));
    old.put("rotated/key", b"fresh");
    new.expect_exit(0, &import("rotated"));

    new.put("deleted/key", b"leaked");
    for revocation in ["delete deleted/key --all", "destroy deleted/key --all --yes"] {
        old.expect_exit(0, &format!("symbolon {revocation}"));
        new.expect_exit(0, &import("deleted"));
    }
    new.expect_exit(
        7,
        "symbolon undelete deleted/key --versions 2 || true; symbolon get deleted/key --reveal",
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_person_whose_key_may_not_be_destroyed_is_hidden_until_it_may() {
    let (old, new) = old_and_new().await;
    old.add_patient();
    new.expect_exit(0, IMPORT);
    let reveal = format!("symbolon data reveal clinic {:?} | grep Second", old.path("copy.csv"));
    new.expect_exit(0, &reveal);
    fs::write(
        old.path("policies/keep.cedar"),
        r#"forbid(principal, action == Action::"destroy", resource);"#,
    )
    .unwrap();
    old.expect_exit(
        0,
        "symbolon data erase clinic 1002 --yes; symbolon policy apply policies",
    );
    new.expect_output(4, IMPORT, "hidden now");
    new.expect_exit(0, &format!("! {reveal}"));
    old.expect_exit(0, "rm policies/keep.cedar; symbolon policy apply policies");
    new.expect_output(0, IMPORT, "erase the person");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn ordinary_secrets_in_the_folder_data_arrive_with_their_latest_values() {
    let (old, new) = old_and_new().await;
    let paths = ["data/crm/people/api-key", "data/crm/people/db", "data/etl/password"];
    for path in paths.into_iter().chain(["data/etl/keys"]) {
        old.put(path, b"earlier");
        old.put(path, b"latest");
    }
    old.expect_exit(
        0,
        "symbolon destroy data/crm/people/db --versions 1 --yes; symbolon delete data/etl/keys --all",
    );
    new.expect_exit(0, IMPORT);
    assert_eq!(paths.map(|path| new.ok(&["get", path])), ["latest"; 3]);
}

/// Returns the command with which the `output` of an import lets the operator confirm a check of `path`.
pub(crate) fn suggested_check<'a>(output: &'a str, path: &str) -> &'a str {
    let start = output
        .rfind(&format!("symbolon metadata set {path} import-checked"))
        .expect(output);
    output[start..].lines().next().unwrap()
}
