//! A node burns down with its token, and another one takes its place: also after the first new one has died, and while the old disk
//! comes back.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use symbolon_devcluster::Spec;
use symbolon_devcluster::limits::READY_WITHIN;

use crate::live::eventually;
use crate::on_a_cluster::{World, text};

const WITHIN: Duration = Duration::from_secs(60);

/// A `node replace` that goes on in the background.
fn replacing(world: &World, lost: &str, entry: &str) -> std::process::Child {
    let operator = world.cluster.paths().identity("op-1");
    let mut command = world.command(&operator, &["node", "replace", lost, entry, "--yes"]);
    command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap()
}

/// Makes a new node; returns its entry.
async fn newcomer(world: &mut World, node: u16, region: &str) -> String {
    let entry = world.cluster.newcomer(node, region).await.unwrap();
    entry.display().to_string()
}

async fn until_ready(world: &World, node: u16) {
    let begun = Instant::now();
    while !world.cluster.ready(node).await.unwrap_or(false) {
        assert!(begun.elapsed() < WITHIN, "node {node} waits");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

async fn until_status_says(world: &World, expected: &str) {
    let begun = Instant::now();
    loop {
        let told = text(&world.run(&["status"]).stderr);
        if told.contains(expected) {
            return;
        }
        assert!(begun.elapsed() < WITHIN, "{expected} is not in\n{told}");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

fn copy(from: &std::path::Path, to: &std::path::Path) {
    let done = Command::new("cp").arg("-a").arg(from).arg(to).status().unwrap();
    assert!(done.success());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_node_takes_the_place_of_a_burnt_one() {
    let mut world = World::with(Spec::default()).await;
    world.ok(&["policy", "apply", "policies"]);
    world.put("prod/key", b"value");
    let told = world.run(&["node", "replace", "3"]);
    assert!(
        text(&told.stderr).contains("symbolon-node setup --node 4"),
        "{}",
        text(&told.stderr)
    );

    world.ok(&["audit", "prove", "1:0", "--to", "before.proof"]);

    // Somebody keeps a copy of its disk and token.
    let kept = [world.cluster.paths().data(3), world.cluster.paths().token(3)];
    world.cluster.kill(3).unwrap();
    for folder in &kept {
        copy(folder, &folder.with_extension("kept"));
    }

    // The first new node dies before it signs.
    let first = newcomer(&mut world, 4, "local-3").await;
    world.cluster.kill(4).unwrap();
    let mut waiting = replacing(&world, "3", &first);
    until_status_says(&world, "waits for the signature of node 4").await;
    waiting.kill().unwrap();
    waiting.wait().unwrap();
    world.put("prod/key", b"meanwhile");

    let second = newcomer(&mut world, 5, "local-3").await;
    let replaced = world.run(&["node", "replace", "3", &second, "--yes"]);
    assert_eq!(replaced.status.code(), Some(0), "{}", text(&replaced.stderr));
    let told = text(&replaced.stderr);
    assert!(told.contains("done: every node has its fragments"), "{told}");
    world.put("prod/other", b"afterwards");
    world.ok(&["audit", "verify", "--node", "1"]);
    world.ok(&["audit", "verify", "--node", "5"]);
    world.ok(&["get", "prod/key", "--reveal", "--receipt", "receipt"]);
    for (entry, proof) in [("receipt", "read.proof"), ("1:0", "again.proof"), ("5:0", "new.proof")] {
        world.ok(&["audit", "prove", entry, "--to", proof]);
    }
    for proof in ["before.proof", "read.proof", "again.proof", "new.proof"] {
        world.ok(&["audit", "verify", "--proof", proof]);
        let (_, genesis) = world.cluster.endpoint().split_once("?genesis=").unwrap();
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/verify_audit.py");
        world.says(0, &format!("python3 -B {script} {proof} {genesis}"), "proven");
    }
    let writes = world.ends(0, "symbolon audit search prod --action write -o jsonl");
    assert_eq!(writes.matches(r#""action":"write""#).count(), 3, "{writes}");
    assert!(writes.contains("the log of node 3 is missing"), "{writes}");
    world.says(0, "symbolon audit search --action changeNodes", "rosters/");

    // The old disk comes back, and counts no more.
    for folder in &kept {
        std::fs::remove_dir_all(folder).unwrap();
        copy(&folder.with_extension("kept"), folder);
    }
    world.cluster.start(3).unwrap();
    for away in [1, 2] {
        world.cluster.stop(away).await.unwrap();
        assert_eq!(world.ok(&["get", "prod/key", "--reveal"]), "meanwhile");
        assert_eq!(world.ok(&["get", "prod/key", "--version", "1", "--reveal"]), "value");
        assert_eq!(world.ok(&["get", "prod/other", "--reveal"]), "afterwards");
        world.cluster.start(away).unwrap();
        until_ready(&world, away).await;
    }
    assert!(
        !world.cluster.ready(3).await.unwrap_or(false),
        "the old disk takes part"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn several_operators_sign_a_change_of_nodes() {
    let mut world = World::with(Spec::default()).await;
    world.ok(&["operator", "new", "spiffe://acme/operator/eve", "--out", "eve"]);
    world.ok(&["operator", "add", "eve.pub", "--signatures", "2"]);
    world.cluster.burn(3).unwrap();
    let entry = newcomer(&mut world, 4, "local-3").await;
    let alone = world.run(&["node", "replace", "3", &entry, "--yes"]);
    assert_eq!(alone.status.code(), Some(4), "{}", text(&alone.stderr));
    world.ok(&["node", "replace", "3", &entry, "--yes", "--save", "nodes.roster"]);
    let unseen = world
        .command(&world.path("eve"), &["node", "sign", "nodes.roster"])
        .output()
        .unwrap();
    assert_eq!(unseen.status.code(), Some(2), "{}", text(&unseen.stderr));
    let told = text(&unseen.stderr);
    let hash = told.lines().find_map(|line| line.trim().strip_prefix("hash "));
    let sign = ["node", "sign", "nodes.roster", "--hash", hash.unwrap()];
    let signed = world.command(&world.path("eve"), &sign).output().unwrap();
    assert_eq!(signed.status.code(), Some(0), "{}", text(&signed.stderr));
    assert!(
        text(&signed.stderr).contains("done: every node has its fragments"),
        "{}",
        text(&signed.stderr)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_was_away_at_the_change_learns_of_it() {
    let spec = Spec {
        nodes: 5,
        ..Spec::default()
    };
    let mut world = World::with(spec).await;
    world.ok(&["policy", "apply", "policies"]);
    world.put("prod/key", b"value");
    world.cluster.burn(5).unwrap();
    let entry = newcomer(&mut world, 6, "local-5").await;
    world.cluster.kill(6).unwrap();
    let mut replacing = replacing(&world, "5", &entry);
    until_status_says(&world, "waits for the signature of node 6").await;
    // It has signed, and does not see the last signature.
    world.cluster.kill(4).unwrap();
    for node in [6, 4] {
        world.cluster.start(node).unwrap();
        until_ready(&world, node).await;
    }
    assert!(replacing.wait().unwrap().success());
    for away in [1, 2] {
        world.cluster.kill(away).unwrap();
    }
    assert_eq!(world.ok(&["get", "prod/key", "--reveal"]), "value");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disk_from_before_a_replacement_a_restart_and_a_move_finds_the_others() {
    let mut world = World::with(Spec::default()).await;
    world.ok(&["policy", "apply", "policies"]);
    let disk = world.cluster.paths().data(1);
    let backup = world.path("backup");
    world.cluster.pause(1).unwrap();
    copy(&disk, &backup);
    world.cluster.resume(1).unwrap();
    world.cluster.burn(3).unwrap();
    let entry = newcomer(&mut world, 4, "local-3").await;
    world.ok(&["node", "replace", "3", &entry, "--yes"]);
    world.cluster.stop(2).await.unwrap();
    world.cluster.move_to_new_port(2).unwrap();
    world.cluster.start(2).unwrap();
    until_ready(&world, 2).await;
    world.ok(&["node", "move", "--yes"]);
    world.put("prod/key", b"value");

    world.cluster.kill(1).unwrap();
    std::fs::remove_dir_all(&disk).unwrap();
    copy(&backup, &disk);
    world.cluster.start(1).unwrap();
    until_ready(&world, 1).await;
    world.cluster.stop(2).await.unwrap();
    assert_eq!(world.ok(&["get", "prod/key", "--reveal"]), "value");
}

/// The remaining rows of "If it does not go on" in docs/operations/lost-node.md.
#[tokio::test(flavor = "multi_thread")]
async fn nodes_that_die_during_a_replacement_leave_a_way_out() {
    let mut world = World::with(Spec::default()).await;
    world.ok(&["policy", "apply", "policies"]);
    world.put("prod/key", b"value");
    world.cluster.burn(3).unwrap();
    let entry = newcomer(&mut world, 4, "local-3").await;
    // The operator's program ends before it has submitted anything.
    let unanswered = world.run(&["node", "replace", "3", &entry]);
    assert_ne!(unanswered.status.code(), Some(0));
    let told = text(&world.run(&["status"]).stderr);
    assert!(!told.contains("roster 1"), "{told}");

    // A staying node dies before the roster is in force.
    world.cluster.kill(4).unwrap();
    let mut first = replacing(&world, "3", &entry);
    until_status_says(&world, "waits for the signature of node 4").await;
    world.cluster.kill(2).unwrap();
    world.cluster.start(4).unwrap();
    until_status_says(&world, "node 2 gives no answer").await;
    world.cluster.start(2).unwrap();
    assert!(first.wait().unwrap().success());

    // The new node dies, and another one restarts.
    world.cluster.burn(4).unwrap();
    until_status_says(&world, "symbolon node replace 4").await;
    world.cluster.kill(2).unwrap();
    world.cluster.start(2).unwrap();
    until_status_says(&world, "symbolon operator override 4").await;
    world.ok(&["operator", "override", "4"]);
    let entry = newcomer(&mut world, 5, "local-3").await;
    world.ok(&["node", "replace", "4", &entry, "--yes"]);
    world.cluster.stop(1).await.unwrap();
    assert_eq!(world.ok(&["get", "prod/key", "--reveal"]), "value");
}

/// What the releases stored lies beside the project, if it is there at all.
#[tokio::test(flavor = "multi_thread")]
async fn data_of_earlier_releases_survives_a_replacement() {
    let shared = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../shared/released");
    for release in ["0f32776", "a4c3f15", "b093be5"] {
        let stored = shared.join(format!("data-{release}.tar.zst"));
        if !stored.exists() {
            println!("skipped: {} is not there", stored.display());
            continue;
        }
        let mut world = World::stored(&stored);
        world.cluster.start_all(READY_WITHIN).await.unwrap();
        world.cluster.burn(3).unwrap();
        let entry = newcomer(&mut world, 4, "local-3").await;
        // The lost node ran an earlier build, and holds back the feature level until it is given up.
        let begun = Instant::now();
        loop {
            let replaced = world.run(&["node", "replace", "3", &entry, "--yes"]);
            let told = text(&replaced.stderr);
            if replaced.status.code() == Some(0) {
                break;
            }
            assert!(begun.elapsed() < WITHIN, "{release}: {told}");
            if told.contains("symbolon operator lost 3") {
                // Again while the level rises: then it is lost already.
                world.run(&["operator", "lost", "3"]);
            }
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
        for away in [1, 2] {
            world.cluster.stop(away).await.unwrap();
            assert_eq!(world.ok(&["get", "prod/stripe/key", "--reveal"]), "sk_live_456");
            for number in 1..=50 {
                let path = format!("many/s{number}");
                assert_eq!(world.ok(&["get", &path, "--reveal"]), format!("v{number}"));
            }
            world.cluster.start(away).unwrap();
            until_ready(&world, away).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_log_of_a_working_node_is_saved_and_clients_accept_a_restored_cluster_on_request() {
    let mut world = World::with(Spec::default()).await;
    world.ok(&["policy", "apply", "policies"]);
    for number in 0..6 {
        world.put(&format!("prod/key-{number}"), b"value");
    }
    world.cluster.stop_all().await.unwrap();
    let disks = [1, 2, 3].map(|node| world.cluster.paths().data(node));
    for disk in &disks {
        copy(disk, &disk.with_extension("kept"));
    }
    world.cluster.start_all(READY_WITHIN).await.unwrap();

    let entry = newcomer(&mut world, 4, "local-3").await;
    let told = world.ends(0, &format!("symbolon node replace 3 {entry} --yes"));
    assert!(
        told.contains("saved the audit log of node 3") && !told.contains("does not answer"),
        "{told}"
    );
    let writes = world.ends(0, "symbolon audit search prod --action write -o jsonl");
    assert_eq!(writes.matches(r#""action":"write""#).count(), 6, "{writes}");
    assert!(writes.contains("\"3:") && !writes.contains("missing"), "{writes}");
    eventually("node 3 ends", async || !world.cluster.runs(3).unwrap()).await;

    world.cluster.burn(4).unwrap();
    world.cluster.stop_all().await.unwrap();
    for disk in &disks {
        std::fs::remove_dir_all(disk).unwrap();
        copy(&disk.with_extension("kept"), disk);
    }
    world.cluster.start_all(READY_WITHIN).await.unwrap();
    world.says(9, "symbolon get prod/key-0", "symbolon node accept-roster");
    world.ends(2, "symbolon node accept-roster");
    world.says(0, "symbolon node accept-roster --yes; symbolon get prod/key-0", "value");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_is_restored_from_before_two_replacements_learns_of_them_from_strangers() {
    let mut world = World::with(Spec::default()).await;
    let paths = world.cluster.paths();
    let disk = paths.data(2);
    let config = paths.config(2);
    let token = paths.softhsm_conf(2);
    let program = format!("SOFTHSM2_CONF={token:?} {:?}", world.cluster.binaries().node);
    world.ends(0, &format!("{program} backup --config {config:?} --to 2.tar"));
    for (old, new) in [(3, 4), (1, 5)] {
        world.cluster.burn(old).unwrap();
        let entry = newcomer(&mut world, new, &format!("local-{old}")).await;
        world.ok(&["node", "replace", &old.to_string(), &entry, "--yes"]);
    }
    world.cluster.kill(2).unwrap();
    std::fs::remove_dir_all(&disk).unwrap();
    world.ends(0, &format!("{program} restore --config {config:?} --from 2.tar"));
    world.cluster.start(2).unwrap();
    until_ready(&world, 2).await;
}
