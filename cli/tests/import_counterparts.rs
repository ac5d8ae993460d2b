//! Tests imports of what was stored or registered in both clusters by hand, or imported to another place.

use symbolon_devcluster::limits::READY_TIMEOUT;

use crate::import_guards::{IMPORT, old_and_new};
use crate::import_order::{add_issuer, apply};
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
    new.ok(&["metadata", "set", "prod/key", "import-keep=1"]);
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

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn an_operator_can_keep_a_value_that_was_stored_again() {
    let (old, new) = old_and_new().await;
    old.put("prod/key", b"value");
    old.ok(&["metadata", "set", "prod/key", "imported-from=vault"]);
    new.expect_output(0, IMPORT, r#"imported-from="vault" of prod/key is not copied"#);
    new.put("prod/key", b"value");
    new.ok(&["metadata", "set", "prod/key", "import-keep=2"]);
    old.ok(&["destroy", "prod/key", "--all", "--yes"]);
    new.expect_exit(0, IMPORT);
    new.expect_exit(7, "symbolon get prod/key --version 1");
    assert_eq!(new.ok(&["get", "prod/key"]), "value");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn what_was_repeated_after_a_restore_is_no_conflict_and_gets_later_revocations() {
    let (mut old, new) = old_and_new().await;
    old.add_bots(&["bot"]);
    old.put("prod/rotated", b"first");
    old.wait_for_replication();
    (1..=3).for_each(|node| old.back_up(node));
    let changes = "for name in added rotated; do printf second | symbolon put prod/$name -; done; \
                   symbolon destroy prod/rotated --versions 1 --yes; symbolon agent change bot --expires 20d";
    old.expect_exit(0, changes);
    new.expect_exit(0, IMPORT);
    (1..=3).for_each(|node| old.restore(node));
    old.cluster.start_all(READY_TIMEOUT).await.unwrap();
    old.wait_until_log_time_catches_up().await;
    old.expect_exit(0, &format!("{changes}; symbolon recover --done"));
    new.expect_exit(0, IMPORT);
    for path in ["prod/added", "prod/rotated"] {
        assert!(new.can_read(&old.path("bot"), path));
        old.ok(&["destroy", path, "--all", "--yes"]);
        new.expect_exit(0, IMPORT);
        new.expect_exit(7, &format!("symbolon get {path}"));
    }
    old.ok(&["agent", "change", "bot", "--expires", "2h"]);
    new.expect_output(0, IMPORT, "change its expiry");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_revoked_value_that_was_stored_again_is_replaced_once_a_conflict_is_resolved() {
    let (old, new) = old_and_new().await;
    old.add_bots(&["bot"]);
    for value in [b"stale", b"fresh"] {
        old.put("prod/key", value);
        new.expect_exit(0, IMPORT);
    }
    new.put("prod/key", b"stale");
    old.expect_exit(
        0,
        "symbolon destroy prod/key --versions 1 --yes; symbolon agent change bot --expires 20d",
    );
    new.expect_exit(8, &format!("symbolon agent change bot --expires 10d; {IMPORT}"));
    new.expect_exit(7, "symbolon get prod/key");
    new.expect_exit(0, &format!("symbolon agent change bot --expires 20d; {IMPORT}"));
    assert_eq!(new.ok(&["get", "prod/key"]), "fresh");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn keeping_what_a_restore_has_lost_neither_replaces_it_nor_hides_a_revocation() {
    let (mut old, new) = old_and_new().await;
    old.put("prod/single", b"first");
    old.ok(&["metadata", "set", "prod/single", "--max-versions", "1"]);
    old.wait_for_replication();
    (1..=3).for_each(|node| old.back_up(node));
    let provision = |old: &World, hosts: &str| {
        old.add_patient();
        old.put("prod/leaked", b"value");
        old.put("prod/api", b"value");
        old.ok(&["metadata", "set", "prod/api", hosts]);
    };
    provision(&old, "hosts=a.example");
    old.put("prod/single", b"only copy");
    old.add_bots(&["forgotten"]);
    new.expect_exit(0, &format!("{IMPORT}; rm -r .config/symbolon/imports"));
    (1..=3).for_each(|node| old.restore(node));
    old.cluster.start_all(READY_TIMEOUT).await.unwrap();
    old.wait_until_log_time_catches_up().await;
    provision(&old, "hosts=a.example,b.example");
    old.put("prod/single", b"other");
    old.expect_exit(0, "symbolon recover --done; symbolon destroy prod/leaked --all --yes");
    new.expect_exit(
        0,
        "for path in prod/leaked data/clinic/keys; do symbolon metadata set $path import-checked=1; done",
    );

    let subjects = [
        "prod/leaked",
        "prod/api",
        "prod/single",
        "data/clinic/keys",
        "forgotten",
    ];
    expect_conflicts(&new, IMPORT, &subjects);
    expect_conflicts(&new, &format!("{IMPORT} web"), &["the original of prod/api"]);
    assert_eq!(new.ok(&["get", "prod/single"]), "only copy");
    assert!(!new.ok(&["metadata", "get", "prod/api"]).contains("b.example"));
    new.expect_exit(7, "symbolon get data/clinic/keys --version 2");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn what_operators_have_repaired_after_a_restore_of_this_cluster_is_not_overwritten() {
    let (old, mut new) = old_and_new().await;
    new.expect_exit(0, IMPORT);
    (1..=3).for_each(|node| new.back_up(node));
    old.add_bots(&["demoted"]);
    old.put("prod/key", b"leaked");
    new.expect_exit(0, IMPORT);
    (1..=3).for_each(|node| new.restore(node));
    new.cluster.start_all(READY_TIMEOUT).await.unwrap();
    new.put("prod/key", b"fresh");
    let file = old.path("demoted.pub");
    new.expect_exit(
        0,
        &format!("symbolon agent register {file:?} --owner me --purpose test --expires 1d"),
    );

    expect_conflicts(&new, &format!("{IMPORT} --after-restore"), &["demoted"]);
    assert!(!new.can_read(&old.path("demoted"), "prod/key"));
    old.ok(&["agent", "change", "demoted", "--leave", "bots"]);
    expect_conflicts(&new, IMPORT, &["prod/key"]);
    assert_eq!(new.ok(&["get", "prod/key"]), "fresh");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_key_whose_replacement_the_other_cluster_has_forgotten_stops_working() {
    let (mut old, new) = old_and_new().await;
    old.put("prod/key", b"value");
    old.wait_for_replication();
    (1..=3).for_each(|node| old.back_up(node));
    old.add_bots(&["bot"]);
    new.expect_exit(0, IMPORT);
    old.rekey_bot("bot");
    (1..=3).for_each(|node| old.restore(node));
    old.cluster.start_all(READY_TIMEOUT).await.unwrap();
    old.expect_exit(0, "symbolon agent register bot-2.pub --group bots --owner me --purpose test --expires 1d; symbolon recover --done");
    expect_conflicts(&new, IMPORT, &["acme/bot"]);
    assert!(!new.can_read(&old.path("bot"), "prod/key"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_permit_that_only_an_import_has_removed_may_return_in_another_file() {
    let (old, new) = old_and_new().await;
    for edit in [
        r#"echo 'permit(principal in Group::"oncall", action, resource);' >policies/first.cedar"#,
        "mv policies/first.cedar .",
        "mv first.cedar policies/second.cedar",
    ] {
        old.expect_exit(0, &format!("{edit}; symbolon policy apply policies"));
        new.expect_exit(0, IMPORT);
    }
    assert!(new.ok(&["policy", "show", "--text"]).contains("oncall"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_renamed_or_unrelated_rule_set_does_not_pass_for_a_current_copy() {
    let (old, new) = old_and_new().await;
    new.expect_exit(0, IMPORT);
    old.add_patient();
    new.add_patient();
    new.expect_exit(0, "symbolon import --from old data/clinic --to data/hospital --yes");
    old.put("prod/api", b"value");
    old.expect_exit(
        0,
        "symbolon metadata set prod/api data=clinic; symbolon data erase clinic 55 --yes",
    );
    expect_conflicts(&new, "symbolon import --from old prod --yes", &["prod/api"]);
    expect_conflicts(&new, IMPORT, &["data/hospital/rules"]);
    expect_conflicts(
        &new,
        "symbolon import --from old prod --access --yes",
        &["data/hospital/rules"],
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn the_removal_of_an_issuer_is_a_conflict_if_two_operators_must_sign() {
    let (old, new) = old_and_new().await;
    add_issuer(&old, "");
    new.expect_exit(0, IMPORT);
    new.expect_exit(
        0,
        "symbolon operator new spiffe://acme/operator/bob --out bob; symbolon operator add bob.pub --signatures 2",
    );
    old.expect_exit(0, "symbolon issuer remove vendor");
    expect_conflicts(&new, IMPORT, &["issuers/vendor"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn permits_of_a_removed_issuer_and_swapped_contexts_are_conflicts() {
    let (old, new) = old_and_new().await;
    old.put("prod/key", b"first");
    add_issuer(&old, "");
    apply(
        &old,
        "jobs",
        r#"permit(principal in Group::"vendor:sub=deploy", action == Action::"read", resource);"#,
    );
    old.ok(&["issuer", "remove", "vendor"]);
    expect_conflicts(&new, IMPORT, &["issuers/vendor"]);
    new.expect_exit(0, &format!("{IMPORT} --accept issuers/vendor; {IMPORT}"));

    new.put("prod/key", b"test");
    old.put("prod/key", b"current");
    old.add_old_context(&new, &new.cluster.paths().identity("op-1"));
    expect_conflicts(&old, "symbolon import --from old --secrets-only --yes", &["prod/key"]);
    assert_eq!(old.ok(&["get", "prod/key"]), "current");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_repeated_import_finishes_an_erasure() {
    let (old, new) = old_and_new().await;
    old.add_patient();
    new.expect_exit(0, IMPORT);
    new.expect_exit(
        0,
        r"printf 'id,name\n1002,Other Name\n' >new.csv; symbolon data hide clinic new.csv",
    );
    let for_each =
        |folder: &str| format!("for path in $(symbolon list data/clinic/{folder} --recursive --field path); do");
    new.expect_exit(
        0,
        &format!("{} symbolon destroy $path --all --yes; done", for_each("people")),
    );
    old.ok(&["data", "erase", "clinic", "1002", "--yes"]);
    new.expect_output(0, IMPORT, "erase the person");
    new.expect_exit(
        0,
        &format!("{} symbolon get $path >value && exit 1; done; true", for_each("values")),
    );
    new.expect_output(0, IMPORT, "nothing to write");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_copy_under_another_path_hides_neither_a_destruction_nor_an_erasure() {
    let (old, new) = old_and_new().await;
    old.put("prod/key", b"value");
    old.put("legacy/key", b"leaked");
    old.add_patient();
    let import = "symbolon import --from old --yes";
    new.expect_exit(
        0,
        &format!("{import} prod --access; {import} legacy --to prod/legacy; {import} data/clinic --to data/renamed"),
    );
    old.ok(&["destroy", "legacy/key", "--all", "--yes"]);
    new.expect_output(
        8,
        &format!("{import} prod --access"),
        "prod/legacy/key has a value that",
    );

    new.ok(&["data", "erase", "renamed", "1002", "--yes"]);
    new.expect_output(8, &format!("{import} data/clinic"), "erased in its copy data/renamed");
    new.expect_exit(7, "symbolon get data/clinic/keys --reveal");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_namesake_s_lost_group_is_a_conflict_but_the_suspension_of_a_replaced_agent_is_not() {
    let (old, new) = old_and_new().await;
    old.add_bots(&["replaced"]);
    new.expect_exit(0, &format!("{IMPORT}; symbolon agent remove replaced"));
    new.add_bots(&["replaced", "both"]);
    old.add_bots(&["both"]);
    old.ok(&["agent", "suspend", "replaced"]);
    new.expect_exit(0, IMPORT);
    for (change, conflict) in [
        ("--leave bots", "taken a group from it"),
        ("--join quarantine", "added a group to it"),
        ("--expires 2h", "an earlier expiry"),
    ] {
        old.expect_exit(0, &format!("symbolon agent change both {change}"));
        new.expect_exit(8, IMPORT);
        new.expect_output(8, IMPORT, conflict);
        new.expect_exit(0, &format!("{IMPORT} --accept both; {IMPORT}"));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_destroyed_secret_that_the_listing_lacks_is_a_conflict() {
    let (old, new) = old_and_new().await;
    old.put("prod/db", b"leaked");
    old.put("prod/db/user", b"value");
    new.expect_exit(0, IMPORT);
    old.ok(&["destroy", "prod/db", "--all", "--yes"]);
    new.expect_output(
        8,
        "symbolon import --from old prod/db --yes",
        "import its parent folder",
    );
    let forbid = r#"forbid(principal, action == Action::"list", resource == Secret::"prod/db");"#;
    crate::import_order::apply(&old, "unlisted", forbid);
    for _ in 0..2 {
        new.expect_output(8, IMPORT, "revoked the original of prod/db");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn imported_keys_never_stop_a_rule_set_from_hiding_erased_people() {
    let (old, new) = old_and_new().await;
    for world in [&old, &new] {
        std::fs::write(world.path("patients.csv"), "id,ward\n1001,north\n1002,south\n").unwrap();
    }
    old.expect_exit(
        0,
        "symbolon data add clinic patients.csv --rule id=person --rule ward=keep --yes",
    );
    new.expect_exit(0, IMPORT);
    let (store, hide) = (
        "symbolon data add clinic --replace --store --yes",
        "symbolon data hide clinic patients.csv",
    );
    new.expect_exit(0, &format!("{store}; {hide}; symbolon data erase clinic 1002 --yes"));
    old.ok(&["data", "rekey", "clinic"]);
    new.ok(&["metadata", "set", "data/clinic/keys", "import-replace=2"]);
    expect_conflicts(&new, IMPORT, &["--replace --store"]);
    assert!(!new.expect_exit(0, hide).contains("south"));
    old.expect_exit(0, store);
    assert!(!new.expect_exit(0, &format!("{IMPORT}; {hide}")).contains("south"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_destroyed_key_of_a_rule_set_does_not_return_with_another_setting() {
    let (old, new) = old_and_new().await;
    std::fs::write(old.path("patients.csv"), "id\n1002\n").unwrap();
    old.expect_exit(0, "symbolon data add clinic patients.csv --rule id=person --yes");
    new.expect_exit(
        0,
        &format!(
            "{IMPORT}; symbolon data rekey clinic; symbolon destroy data/clinic/keys --versions 1 --yes; \
             symbolon metadata set data/clinic/keys import-replace=2"
        ),
    );
    old.expect_exit(0, "symbolon data add clinic --replace --store --yes");
    expect_conflicts(&new, IMPORT, &["data/clinic/keys"]);
    old.ok(&["data", "rekey", "clinic"]);
    new.expect_exit(0, IMPORT);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn moving_back_names_the_restrictions_of_unchanged_values() {
    let (old, new) = old_and_new().await;
    old.add_old_context(&new, &new.cluster.paths().identity("op-1"));
    let paths = ["prod/hosts", "prod/cas", "prod/leaked"];
    for path in paths.iter().chain(&paths) {
        old.put(path, b"value");
    }
    old.expect_exit(
        0,
        "symbolon metadata set prod/hosts hosts=a.example; symbolon metadata set prod/leaked leaked=1",
    );
    old.put("prod/replaced", b"first");
    new.expect_exit(0, IMPORT);
    old.put("prod/replaced", b"second");
    old.ok(&["destroy", "prod/replaced", "--versions", "1", "--yes"]);
    new.expect_exit(0, IMPORT);
    old.expect_exit(0, IMPORT);
    new.expect_exit(
        0,
        "symbolon metadata set prod/hosts --remove hosts; symbolon metadata set prod/cas --cas-required true; \
         symbolon metadata set prod/leaked leaked=1",
    );
    expect_conflicts(&old, IMPORT, &paths);

    // The old cluster withdraws a host that both have added, and the new one has a new value.
    for world in [&old, &new] {
        world.ok(&["metadata", "set", "prod/hosts", "hosts=a.example,b.example"]);
    }
    old.ok(&["metadata", "set", "prod/hosts", "hosts=a.example"]);
    new.put("prod/hosts", b"second");
    expect_conflicts(&old, IMPORT, &["prod/hosts"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn moving_back_keeps_the_restrictions_of_both_and_no_import_skips_a_cluster() {
    let (first, second) = old_and_new().await;
    let import = |target: &World, source: &World, code| {
        // One machine runs all imports.
        target.add_old_context(source, &source.cluster.paths().identity("op-1"));
        let line = format!(
            "mkdir -p {0:?}; ln -sfn {0:?} .config/symbolon/imports; {IMPORT}",
            first.path("records")
        );
        target.expect_exit(code, &line)
    };
    for path in ["prod/labelled", "prod/destroyed"] {
        first.put(path, b"value");
    }
    first.ok(&["metadata", "set", "prod/labelled", "level=open"]);
    import(&second, &first, 0);
    [&first, &second]
        .into_iter()
        .for_each(|world| world.add_bots(&["twin"]));
    import(&second, &first, 0);
    first.expect_exit(
        0,
        "symbolon metadata set prod/labelled level=closed; symbolon delete prod/destroyed --all",
    );
    second.put("prod/labelled", b"second");
    second.expect_exit(
        0,
        "symbolon destroy prod/destroyed --versions 1 --yes; symbolon agent remove twin",
    );
    let output = import(&first, &second, 8);
    assert!(
        output.contains("destroy prod/destroyed") && output.contains("--accept twin"),
        "{output}"
    );
    first.expect_exit(
        0,
        "symbolon destroy prod/destroyed --versions 1 --yes; symbolon agent remove twin",
    );
    import(&first, &second, 0);
    first.expect_output(0, "symbolon metadata get prod/labelled", "closed");

    let third = World::with(Default::default()).await;
    import(&third, &second, 0);
    assert!(import(&third, &first, 8).contains("third cluster"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn an_own_version_escapes_neither_a_leak_nor_a_revocation_beside_an_undeletion() {
    let (old, new) = old_and_new().await;
    old.put("prod/leaked", b"value");
    [b"a", b"b", b"c"]
        .into_iter()
        .for_each(|value| old.put("prod/key", value));
    old.ok(&["delete", "prod/key", "--versions", "1"]);
    new.expect_exit(0, IMPORT);
    new.put("prod/leaked", b"value");
    new.put("prod/key", b"b");
    old.ok(&["metadata", "set", "prod/leaked", "leaked=1"]);
    new.expect_exit(0, IMPORT);
    new.expect_output(0, "symbolon metadata get prod/leaked -o jsonl", r#""leaked":"2""#);
    old.expect_exit(
        0,
        "symbolon undelete prod/key --versions 1; symbolon destroy prod/key --versions 2 --yes",
    );
    new.expect_output(8, IMPORT, "of unknown origin");
    new.expect_output(0, "symbolon audit search --since 90d", "the old cluster too");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn the_removal_of_an_entry_is_a_conflict_even_if_the_metadata_is_full() {
    let (old, new) = old_and_new().await;
    old.put("prod/key", b"value");
    old.expect_exit(0, "symbolon metadata set prod/key $(seq -f k%g=v 64)");
    new.expect_exit(0, IMPORT);
    old.ok(&["metadata", "set", "prod/key", "--remove", "k1"]);
    new.expect_output(8, IMPORT, "may have removed the metadata key k1");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn an_own_value_is_marked_although_its_leaked_original_was_never_imported() {
    let (old, new) = old_and_new().await;
    old.put("prod/key", b"first");
    new.expect_exit(0, IMPORT);
    new.put("prod/key", b"leaked");
    old.put("prod/key", b"leaked");
    old.put("prod/key", b"replacement");
    old.ok(&["metadata", "set", "prod/key", "leaked=2"]);
    new.expect_exit(8, IMPORT);
    new.expect_output(0, "symbolon metadata get prod/key -o jsonl", r#""leaked":"2""#);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_copy_that_the_imported_policies_hide_stays_a_conflict() {
    let (old, new) = old_and_new().await;
    old.put("prod/hr/pay", b"value");
    old.put("prod/shop/key", b"value");
    new.expect_exit(0, IMPORT);
    let forbid = r#"forbid(principal, action, resource in Folder::"prod/hr");"#;
    crate::import_order::apply(&old, "hr", forbid);
    for _ in 0..2 {
        new.expect_output(8, IMPORT, "has revoked the original of prod/hr/pay");
    }
    new.expect_output(8, &format!("{IMPORT} prod/shop"), "the original of prod/hr/pay");
    new.expect_exit(0, &format!("{IMPORT} --accept prod/hr/pay; {IMPORT}"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn the_import_of_a_folder_does_not_expose_a_hidden_copy_of_a_destroyed_value() {
    let (old, new) = old_and_new().await;
    old.put("prod/hr/pay", b"value");
    old.put("prod/shop/key", b"value");
    new.expect_exit(0, IMPORT);
    let forbid = r#"forbid(principal, action, resource in Folder::"prod/hr");"#;
    crate::import_order::apply(&old, "hr", forbid);
    new.expect_exit(8, IMPORT);
    crate::import_order::apply(&old, "hr", &forbid.replace("prod/hr", "prod/other"));
    old.ok(&["destroy", "prod/hr/pay", "--versions", "1", "--yes"]);

    new.expect_output(8, &format!("{IMPORT} prod/shop"), "the copy of prod/hr/pay");
    new.expect_exit(4, "symbolon get prod/hr/pay");
    let forbid = forbid.replace("action,", r#"action == Action::"read","#);
    crate::import_order::apply(&new, "hr", &forbid);
    new.expect_output(8, IMPORT, "1 revocation repeated");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn people_whom_the_imported_policies_hide_stay_a_conflict() {
    let (old, new) = old_and_new().await;
    old.add_patient();
    new.expect_exit(0, IMPORT);
    let forbid = r#"forbid(principal, action, resource in Folder::"data/clinic/people");"#;
    crate::import_order::apply(&old, "people", forbid);
    for _ in 0..2 {
        new.expect_output(8, IMPORT, "the original of data/clinic/people/");
    }
}
