//! Tests imports of what was stored or registered in both clusters by hand, or imported to another place.

use crate::import_guards::{IMPORT, old_and_new};
use crate::import_order::add_issuer;
use crate::on_a_cluster::World;

/// Asserts that `command` reports a conflict about each of `subjects`, and does so again.
#[track_caller]
fn expect_conflicts(world: &World, command: &str, subjects: &[&str]) {
    for _ in 0..2 {
        let output = world.expect_exit(8, command);
        for subject in subjects {
            let is_named = |line: &str| line.starts_with("warning") && line.contains(subject);
            assert!(output.lines().any(is_named), "{subject} in {output}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn the_revocation_of_a_namesake_is_a_conflict_until_it_is_accepted() {
    let (old, new) = old_and_new().await;
    old.put("prod/key", b"first");
    new.expect_exit(0, IMPORT);
    for world in [&old, &new] {
        world.add_bots(&["paused", "left", "dismissed"]);
    }
    new.expect_exit(0, IMPORT);
    for world in [&old, &new] {
        add_issuer(world, "");
    }
    old.expect_exit(
        0,
        "symbolon agent suspend paused; symbolon agent remove left; symbolon issuer remove vendor",
    );
    new.ok(&["agent", "remove", "dismissed"]);
    old.put("prod/key", b"second");
    let names = ["paused", "left", "dismissed", "issuers/vendor"];
    expect_conflicts(&new, IMPORT, &names);
    assert_eq!(new.ok(&["get", "prod/key"]), "first");
    assert!(!new.can_read(&old.path("dismissed"), "prod/key"));
    new.expect_exit(0, &format!("{IMPORT} --accept {}; {IMPORT}", names.join(" --accept ")));
    assert!(new.can_read(&old.path("dismissed"), "prod/key"));
}

#[tokio::test(flavor = "multi_thread")]
async fn what_was_revoked_by_hand_does_not_return_with_a_later_version() {
    let (old, new) = old_and_new().await;
    for path in [
        "prod/pruned",
        "prod/reverted",
        "prod/checked",
        "prod/hosts",
        "leases/main/orders",
    ] {
        old.put(path, b"first");
    }
    new.expect_exit(0, IMPORT);
    for world in [&old, &new] {
        world.put("prod/reverted", b"leaked");
        world.put("prod/reverted", b"fresh");
    }
    new.put("prod/checked", b"first");
    new.put("leases/main/orders", b"own settings");
    old.put("prod/hosts", b"second");
    new.expect_exit(
        0,
        "symbolon destroy prod/reverted --versions 2 --yes; symbolon metadata set prod/checked import-checked=2; \
         symbolon metadata set prod/hosts hosts=b.example",
    );
    new.expect_exit(0, IMPORT);

    old.put("prod/pruned", b"first");
    old.put("prod/reverted", b"leaked");
    for world in [&old, &new] {
        world.put("prod/both", b"value");
        world.expect_exit(
            0,
            "symbolon metadata set prod/both hosts=b.example; symbolon destroy prod/pruned --versions 1 --yes",
        );
    }
    old.expect_exit(
        0,
        "symbolon destroy prod/checked --all --yes; symbolon delete leases/main/orders --all; \
         symbolon metadata set prod/hosts hosts=b.example",
    );
    new.expect_exit(
        0,
        "for name in hosts both; do symbolon metadata set prod/$name --remove hosts; done",
    );
    expect_conflicts(
        &new,
        IMPORT,
        &[
            "prod/pruned",
            "prod/reverted",
            "prod/hosts",
            "prod/both",
            "leases/main/orders",
        ],
    );
    new.expect_exit(7, "symbolon get prod/pruned");
    new.expect_exit(7, "symbolon get prod/checked");
    assert_eq!(new.ok(&["get", "prod/reverted"]), "fresh");
    for path in ["prod/hosts", "prod/both"] {
        assert!(!new.ok(&["metadata", "get", path]).contains("b.example"), "{path}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn copies_and_rule_sets_that_an_import_does_not_update_are_checked() {
    let (old, new) = old_and_new().await;
    old.add_patient();
    old.put("staging/key", b"value");
    old.put("staging/api", b"value");
    new.expect_exit(
        0,
        &format!("{IMPORT}; symbolon import --from old staging --to prod --yes"),
    );
    old.put("prod/key", b"other");
    old.put("shop/api", b"value");
    for world in [&old, &new] {
        world.put("team/key", b"leaked");
    }
    new.ok(&["metadata", "set", "prod/key", "import-checked=1"]);
    old.expect_exit(
        0,
        "for folder in staging team; do symbolon destroy $folder/key --all --yes; done; \
         for folder in staging shop; do symbolon metadata set $folder/api data=clinic; done; \
         symbolon data erase clinic 1002 --yes",
    );
    expect_conflicts(&new, "symbolon import --from old shop --yes", &["shop/api"]);
    new.expect_exit(7, "symbolon get shop/api --reveal");
    expect_conflicts(&new, &format!("{IMPORT} shop"), &["team/key"]);
    expect_conflicts(&new, IMPORT, &["prod/key", "prod/api"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_value_that_was_stored_again_is_a_conflict_although_its_copy_is_gone() {
    let (old, new) = old_and_new().await;
    old.put("prod/key", b"leaked");
    new.expect_exit(0, IMPORT);
    new.put("prod/key", b"leaked");
    for world in [&old, &new] {
        world.ok(&["destroy", "prod/key", "--versions", "1", "--yes"]);
    }
    expect_conflicts(&new, IMPORT, &["prod/key"]);
    new.expect_exit(0, &format!("symbolon destroy prod/key --all --yes; {IMPORT}"));
}
