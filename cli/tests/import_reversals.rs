//! Tests imports after changes that were taken back, by an operator or by a restore.

use symbolon_crypto::sign::SigningKey;
use symbolon_devcluster::limits::READY_TIMEOUT;
use symbolon_logins::testing::IssuerSigningKey;

use crate::import_guards::{IMPORT, old_and_new};
use crate::import_order::apply;

#[tokio::test(flavor = "multi_thread")]
async fn a_grant_that_only_this_cluster_has_withdrawn_is_a_conflict() {
    let (old, new) = old_and_new().await;
    let forbid = r#"forbid(principal in Group::"bots", action, resource in Folder::"prod/pay");"#;
    old.add_bots(&["bot"]);
    old.put("prod/key", b"value");
    apply(&old, "pay", forbid);
    new.expect_exit(0, IMPORT);
    let key = IssuerSigningKey::new("k", SigningKey::generate(&mut rand::rng()));
    for world in [&old, &new] {
        std::fs::write(world.path("keys.json"), key.key_set_json()).unwrap();
        apply(world, "pay", "// lifted");
        world.expect_exit(
            0,
            "symbolon agent change bot --join hr; symbolon metadata set prod/key hosts=b.example; \
             symbolon issuer add oidc --name vendor --url https://vendor.example --keys keys.json",
        );
    }
    apply(&new, "pay", forbid);
    new.expect_exit(
        0,
        "symbolon agent change bot --leave hr; symbolon metadata set prod/key --remove hosts; \
         symbolon issuer remove vendor",
    );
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
    new.put("other/key", b"current");
    new.ok(&["metadata", "set", "other/key", "--remove", "imported-from"]);
    new.expect_output(8, IMPORT, "has replaced the same value");

    (1..=3).for_each(|node| old.put_old_disk_back(node));
    old.cluster.start_all(READY_TIMEOUT).await.unwrap();
    new.expect_output(8, IMPORT, "rolled back");
    new.expect_output(8, IMPORT, "has lost its deletion or destruction");
    new.expect_exit(7, "symbolon get prod/leaked --reveal");
    assert_eq!(new.ok(&["get", "other/key"]), "current");
}

#[tokio::test(flavor = "multi_thread")]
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
