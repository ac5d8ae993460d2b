//! Tests that a user can cancel a step that is usually a mistake during a move or after a restore, and that scripts get a
//! warning.

use std::fs;

use crate::import_after_losses::restore_and_confirm;
use crate::import_guards::{IMPORT, old_and_new};
use crate::leases::write_script;
use crate::on_a_cluster::World;

impl World {
    /// Runs `line` on a terminal, and presses Ctrl-C once it offers that.
    #[track_caller]
    fn cancel(&self, line: &str) {
        let wait = "timeout 60 sh -c 'until grep -qs Ctrl-C screen; do sleep 0.1; done'";
        let script = format!("rm -f screen; {{ {wait}; printf '\\3'; }} | script -qefc 'exec {line}' screen");
        self.expect_output(130, &script, "Press Ctrl-C");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn steps_that_would_cut_programs_off_during_an_import_can_be_cancelled() {
    let (old, new) = old_and_new().await;
    for world in [&old, &new] {
        write_script(&world.path(".config/symbolon/rotation/door"), "cat >/dev/null");
    }
    old.put("prod/door", b"first");
    old.expect_exit(0, "symbolon rotation add prod/door --program door --every 30d");
    let import_folder = "symbolon import --from old prod --access --yes";
    new.expect_output(0, import_folder, "prod/door is not rotated here");
    new.expect_exit(0, IMPORT);
    assert!(!new.expect_exit(0, import_folder).contains("is not rotated here"));

    let rotate = "symbolon rotation run prod/door";
    let imported = new.ok(&["get", "prod/door"]);
    new.cancel(rotate);
    new.cancel(&format!("{rotate} 2>/dev/null"));
    assert_eq!(new.ok(&["get", "prod/door"]), imported);
    new.expect_output(0, rotate, "will be locked out");
    assert!(!new.expect_exit(0, rotate).contains("will be locked out"));

    let site = new.path("site");
    let setup = "symbolon token setup https://127.0.0.1:1 --trust-domain acme";
    let publish = format!("symbolon token publish {}", site.display());
    old.expect_exit(0, &format!("{setup}; {publish}"));
    new.expect_exit(0, &format!("{setup}; {publish} --also site/jwks.json"));
    let published = || fs::read(site.join("jwks.json")).unwrap();
    let both_keys = published();
    new.cancel(&publish);
    assert_eq!(published(), both_keys);
    new.expect_output(0, &publish, "will reject the tokens of another cluster");
    assert_ne!(published(), both_keys);

    fs::copy(new.cluster.paths().genesis(), new.path("genesis.roster")).unwrap();
    let hash = new.ok(&["init", "check", "genesis.roster", "--field", "hash"]);
    let sign = format!("symbolon init sign genesis.roster --hash {} --save old", hash.trim());
    let contexts = || fs::read_to_string(new.path(".config/symbolon/config.toml")).unwrap();
    new.cancel(&sign);
    assert!(contexts().contains(old.cluster.endpoint()));
    new.expect_output(0, &sign, "will no longer reach");
    assert!(!contexts().contains(old.cluster.endpoint()));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn a_run_of_all_due_rotations_warns_before_it_changes_an_imported_password() {
    let (old, mut new) = old_and_new().await;
    for world in [&old, &new] {
        write_script(&world.path(".config/symbolon/rotation/door"), "cat >/dev/null");
    }
    old.put("prod/door", b"first");
    old.expect_exit(0, "symbolon rotation add prod/door --program door --every 30d");
    new.expect_exit(0, IMPORT);
    // A restore makes every rotation due.
    new.wait_for_replication();
    (1..=3).for_each(|node| new.back_up(node));
    restore_and_confirm(&mut new).await;
    let imported = new.ok(&["get", "prod/door"]);
    new.cancel("symbolon rotation run");
    assert_eq!(new.ok(&["get", "prod/door"]), imported);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn resuming_an_agent_after_a_restore_can_be_cancelled_but_waits_for_no_answer() {
    let mut world = World::with_a_bot().await;
    world.ok(&["agent", "suspend", "billing-bot"]);
    world.wait_for_replication();
    (1..=3).for_each(|node| world.back_up(node));
    let resume = "symbolon agent resume billing-bot";
    assert!(!world.expect_exit(0, resume).contains("lost changes"));

    restore_and_confirm(&mut world).await;
    world.cancel(resume);
    world.expect_output(0, &format!("script -qefc '{resume}' /dev/null"), "lost changes");
}
