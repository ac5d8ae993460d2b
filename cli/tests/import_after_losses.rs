//! Tests imports of what depends on facts that only the other cluster knows, such as its restore or its former operators.

use symbolon_devcluster::limits::READY_TIMEOUT;

use crate::import_guards::{IMPORT, old_and_new};
use crate::import_order::apply;
use crate::leases::write_script;
use crate::on_a_cluster::World;

pub(crate) async fn restore_and_confirm(world: &mut World) {
    (1..=3).for_each(|node| world.restore(node));
    world.cluster.start_all(READY_TIMEOUT).await.unwrap();
    world.wait_until_log_time_catches_up().await;
    world.ok(&["recover", "--done"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_rotation_is_imported_only_once_it_has_run_after_the_restore() {
    let (mut old, new) = old_and_new().await;
    write_script(&old.path(".config/symbolon/rotation/door"), "cat >/dev/null");
    old.put("prod/door", b"first");
    old.expect_exit(0, "symbolon rotation add prod/door --program door --every 30d");
    old.wait_for_replication();
    (1..=3).for_each(|node| old.back_up(node));
    restore_and_confirm(&mut old).await;
    new.expect_output(8, IMPORT, "rotation run prod/door");
    new.expect_output(0, "symbolon rotation list", "no rotations");
    old.ok(&["rotation", "run", "prod/door"]);
    new.expect_exit(0, IMPORT);
    new.expect_output(0, "symbolon rotation list", "prod/door");
    assert_eq!(new.ok(&["get", "prod/door"]), old.ok(&["get", "prod/door"]));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_removed_operator_gets_no_value_under_another_key() {
    let (old, new) = old_and_new().await;
    let name = "spiffe://acme/operator/leaver";
    for world in [&old, &new] {
        let add = format!("symbolon operator new {name} --out leaver; symbolon operator add leaver.pub --signatures 1");
        world.expect_exit(0, &add);
    }
    old.put("prod/key", b"before");
    new.expect_exit(0, IMPORT);
    old.ok(&["operator", "remove", name, "--signatures", "1"]);
    old.put("prod/key", b"after");
    new.expect_output(8, IMPORT, "has removed the operator");
    assert_eq!(new.ok(&["get", "prod/key"]), "before");
    new.expect_exit(0, &format!("{IMPORT} --accept {name}"));
    assert_eq!(new.ok(&["get", "prod/key"]), "after");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_conflict_advises_repeating_a_lost_revocation_where_it_was_lost() {
    let (mut old, new) = old_and_new().await;
    old.add_bots(&["bot"]);
    old.wait_for_replication();
    (1..=3).for_each(|node| old.back_up(node));
    let leave = "symbolon agent change bot --leave bots";
    old.expect_exit(0, leave);
    new.expect_exit(0, IMPORT);
    restore_and_confirm(&mut old).await;
    new.expect_output(8, IMPORT, "repeat it there: symbolon --context old agent change");
    old.expect_exit(0, leave);
    new.expect_exit(0, IMPORT);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn policies_are_not_imported_while_their_names_and_ids_could_mean_somebody_else() {
    let (old, new) = old_and_new().await;
    for (world, name) in [(&old, "leaver"), (&old, "limited"), (&new, "limited")] {
        let create = format!("symbolon operator new spiffe://acme/operator/{name} --out {name}");
        world.expect_exit(0, &format!("{create}; symbolon operator add {name}.pub --signatures 1"));
    }
    old.ok(&[
        "operator",
        "remove",
        "spiffe://acme/operator/leaver",
        "--signatures",
        "1",
    ]);
    let forbid = |world: &World| {
        let id = world.expect_exit(
            0,
            "symbolon identity show --identity limited --field principal 2>/dev/null",
        );
        format!(
            r#"forbid(principal, action, resource) when {{ principal.id == "{}" }};"#,
            id.trim()
        )
    };
    for (policy, conflict) in [
        (
            r#"permit(principal == Operator::"spiffe://acme/operator/leaver", action, resource);"#,
            "permits for the removed operator",
        ),
        (
            r#"permit(principal, action == Action::"read", resource) when { context.platform.contains("k8s:sub=web") };"#,
            "issuers/k8s",
        ),
        (
            r#"permit(principal, action, resource) when { principal.name like "*/leaver" };"#,
            "permits for the removed operator",
        ),
        (&forbid(&old), "restricts or exempts the operator"),
        (
            &forbid(&old).replace("forbid", "permit").replace("when", "unless"),
            "restricts or exempts the operator",
        ),
    ] {
        apply(&old, "names", policy);
        new.expect_output(8, IMPORT, conflict);
    }
    apply(&old, "names", &[forbid(&old), forbid(&new)].join("\n"));
    new.expect_exit(0, IMPORT);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_copy_that_was_undeleted_and_deleted_again_between_imports_does_not_return() {
    let (old, new) = old_and_new().await;
    old.put("prod/key", b"leaked");
    new.expect_exit(0, IMPORT);
    old.ok(&["delete", "prod/key", "--all"]);
    new.expect_exit(
        0,
        &format!("{IMPORT}; symbolon undelete prod/key --all; symbolon delete prod/key --all"),
    );
    old.ok(&["undelete", "prod/key", "--all"]);
    old.put("prod/key", b"leaked");
    new.expect_output(8, IMPORT, "has stored the value again");
    new.expect_exit(7, "symbolon get prod/key --reveal");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_copy_that_was_revoked_again_does_not_return_although_its_original_stays_deleted() {
    let (old, new) = old_and_new().await;
    let paths = ["prod/deleted", "prod/destroyed", "prod/untouched"];
    paths.iter().for_each(|path| old.put(path, b"leaked"));
    new.expect_exit(0, IMPORT);
    for path in paths {
        old.ok(&["delete", path, "--all"]);
    }
    new.expect_exit(0, IMPORT);
    new.expect_exit(
        0,
        "symbolon undelete prod/deleted --all; symbolon delete prod/deleted --all",
    );
    new.expect_exit(0, "symbolon destroy prod/destroyed --all --yes");
    paths.iter().for_each(|path| old.put(path, b"leaked"));
    new.expect_output(8, IMPORT, "import-differs=1");
    for (path, code) in paths.into_iter().zip([7, 7, 0]) {
        new.expect_exit(code, &format!("symbolon get {path} --reveal"));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn moving_back_applies_a_change_that_the_last_import_found_in_one_cluster_only() {
    let (old, new) = old_and_new().await;
    old.add_old_context(&new, &new.cluster.paths().identity("op-1"));
    // One machine runs all imports.
    let import = format!(
        "mkdir -p {0:?}; ln -sfn {0:?} .config/symbolon/imports; {IMPORT}",
        old.path("records")
    );
    old.add_bots(&["bot"]);
    old.put("prod/key", b"value");
    old.ok(&["agent", "change", "bot", "--join", "trial"]);
    new.expect_exit(
        0,
        &format!("{import}; symbolon agent change bot --leave trial; {import}"),
    );
    old.expect_exit(0, &import);
    assert!(old.can_read(&old.path("bot"), "prod/key"));
    assert!(!old.ok(&["agent", "list", "-o", "json"]).contains("trial"));
}
