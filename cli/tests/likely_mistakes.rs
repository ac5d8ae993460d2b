//! Tests that commands ask before a step that is usually a mistake during a move or after a restore, and that scripts get a
//! warning instead.

use std::fs;

use crate::import_after_losses::restore_and_confirm;
use crate::import_guards::{IMPORT, old_and_new};
use crate::leases::write_script;
use crate::on_a_cluster::World;

impl World {
    /// Runs `line` on a terminal, and declines its `question`.
    #[track_caller]
    fn decline(&self, line: &str, question: &str) {
        self.expect_output(2, &format!("echo no | script -qefc '{line}' /dev/null"), question);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn steps_that_would_cut_programs_off_during_an_import_need_a_confirmation() {
    let (old, new) = old_and_new().await;
    for world in [&old, &new] {
        write_script(&world.path(".config/symbolon/rotation/door"), "cat >/dev/null");
    }
    old.put("prod/door", b"first");
    old.expect_exit(0, "symbolon rotation add prod/door --program door --every 30d");
    new.expect_exit(0, IMPORT);

    let rotate = "symbolon rotation run prod/door";
    let imported = new.ok(&["get", "prod/door"]);
    new.decline(rotate, "Rotate it in this cluster?");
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
    new.decline(&publish, "Publish without them?");
    assert_eq!(published(), both_keys);
    new.expect_output(0, &publish, "will reject the tokens of another cluster");
    assert_ne!(published(), both_keys);

    fs::copy(new.cluster.paths().genesis(), new.path("genesis.roster")).unwrap();
    let hash = new.ok(&["init", "check", "genesis.roster", "--field", "hash"]);
    let sign = format!("symbolon init sign genesis.roster --hash {} --save old", hash.trim());
    let contexts = || fs::read_to_string(new.path(".config/symbolon/config.toml")).unwrap();
    new.decline(&sign, "Replace that context?");
    assert!(contexts().contains(old.cluster.endpoint()));
    new.expect_output(0, &sign, "will no longer reach");
    assert!(!contexts().contains(old.cluster.endpoint()));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: make test-restores"]
async fn resuming_an_agent_after_a_restore_needs_a_confirmation() {
    let mut world = World::with_a_bot().await;
    world.ok(&["agent", "suspend", "billing-bot"]);
    world.wait_for_replication();
    (1..=3).for_each(|node| world.back_up(node));
    let resume = "symbolon agent resume billing-bot";
    assert!(!world.expect_exit(0, resume).contains("lost changes"));

    restore_and_confirm(&mut world).await;
    world.decline(resume, "Resume it?");
    world.expect_output(0, resume, "lost changes");
}
