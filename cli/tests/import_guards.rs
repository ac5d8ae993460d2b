//! Tests imports between clusters that are not in their best state: restored, partly unreadable, or already in use.

use std::fs;

use symbolon_devcluster::Spec;
use symbolon_devcluster::limits::READY_TIMEOUT;
use symbolon_fault_injection::ClockShim;

use crate::on_a_cluster::World;

const IMPORT: &str = "symbolon import --from old --access --yes";

/// Returns a cluster with policies, and a new one that has a context for it.
async fn old_and_new() -> (World, World) {
    let (old, new) = tokio::join!(World::with(Spec::default()), World::with(Spec::default()));
    old.ok(&["policy", "apply", "policies"]);
    new.add_old_context(&old, &old.cluster.paths().identity("op-1"));
    (old, new)
}

#[tokio::test(flavor = "multi_thread")]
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
    apply(r#"permit(principal in Group::"operators", action, resource);"#);
    new.add_patient();
    new.expect_exit(0, "symbolon data erase clinic 1002 --yes");
    new.expect_output(8, IMPORT, "the rule set clinic is skipped");
    assert_eq!(new.ok(&["get", "prod/key"]), "value");
    let hide = "symbolon data hide clinic patients.csv 2>/dev/null";
    assert_eq!(new.expect_exit(0, hide), "id,name\n");
}

#[tokio::test(flavor = "multi_thread")]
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
    let import = "symbolon import --from old --secrets-only --yes";
    new.expect_output(4, import, "prod/leaked will have no readable value");
    new.expect_exit(7, "symbolon get prod/leaked --reveal");
    assert_eq!(new.ok(&["get", "prod/unreadable"]), "first");
}

#[tokio::test(flavor = "multi_thread")]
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
    let without_record = format!(
        "mv .config/symbolon/imports saved; {} --dry-run",
        IMPORT.replace(" --yes", "")
    );
    new.expect_output(8, &without_record, "may have lost its removal");
    let output = new.expect_exit(8, &format!("mv -T saved .config/symbolon/imports; {IMPORT}"));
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
    new.expect_exit(0, IMPORT);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_importer_s_clock_changes_no_expiry_and_ends_no_suspension() {
    let (old, new) = old_and_new().await;
    old.add_bots(&["paused"]);
    new.expect_exit(0, IMPORT);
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
