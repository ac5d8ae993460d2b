//! Tests replacing a node that is lost together with its HSM token, including the cases where the first replacement
//! dies and where the old disk comes back.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use symbolon_devcluster::Spec;
use symbolon_devcluster::limits::READY_TIMEOUT;

use crate::audit_proofs::{VERIFIER, verifier_python};
use crate::console::Console;
use crate::leases::ChildGuard;
use crate::live::eventually;
use crate::on_a_cluster::{World, text};

const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// Starts `node replace` in the background.
fn spawn_replace(world: &World, lost: &str, entry: &str) -> std::process::Child {
    let operator = world.cluster.paths().identity("op-1");
    let mut command = world.command(&operator, &["node", "replace", lost, entry, "--yes"]);
    command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap()
}

/// Creates a new node and returns the path of its roster entry.
pub(crate) async fn create_node(world: &mut World, node: u16, region: &str) -> String {
    let entry = world.cluster.start_joining_node(node, region).await.unwrap();
    entry.display().to_string()
}

async fn wait_until_ready(world: &World, node: u16) {
    let start = Instant::now();
    while !world.cluster.is_ready(node).await.unwrap_or(false) {
        assert!(start.elapsed() < WAIT_TIMEOUT, "node {node} waits");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

async fn wait_for_status(world: &World, expected: &str) {
    let start = Instant::now();
    loop {
        let status = text(&world.run(&["status"]).stderr);
        if status.contains(expected) {
            return;
        }
        assert!(start.elapsed() < WAIT_TIMEOUT, "{expected} is not in\n{status}");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

fn copy(from: &std::path::Path, to: &std::path::Path) {
    let status = Command::new("cp").arg("-a").arg(from).arg(to).status().unwrap();
    assert!(status.success());
}

/// Counts the stored versions in the output of a search. A slow node's late lookup of a path is a row of its own.
fn count_writes(rows: &str) -> usize {
    rows.lines()
        .filter(|row| row.contains(r#""action":"write""#) && !row.contains(r#""version":0,"#))
        .count()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_node_takes_the_place_of_a_burnt_one() {
    let mut world = World::with(Spec::default()).await;
    world.ok(&["policy", "apply", "policies"]);
    world.put("prod/key", b"value");
    let output = world.run(&["node", "replace", "3"]);
    assert!(
        text(&output.stderr).contains("symbolon-node setup --node 4"),
        "{}",
        text(&output.stderr)
    );

    world.ok(&["audit", "prove", "1:0", "--to", "before.proof"]);

    // Keep a copy of node 3's disk and HSM token.
    let directories = [world.cluster.paths().data(3), world.cluster.paths().token(3)];
    world.cluster.kill(3).unwrap();
    for directory in &directories {
        copy(directory, &directory.with_extension("kept"));
    }

    // The first new node dies before it signs.
    let first = create_node(&mut world, 4, "local-3").await;
    world.cluster.kill(4).unwrap();
    let mut replacement = spawn_replace(&world, "3", &first);
    wait_for_status(&world, "waits for the signature of node 4").await;
    let console = Console::start(&world, "");
    console.wait_for("/", "waits for the signature of node 4").await;
    replacement.kill().unwrap();
    replacement.wait().unwrap();
    world.put("prod/key", b"meanwhile");

    let second = create_node(&mut world, 5, "local-3").await;
    let replaced = world.run(&["node", "replace", "3", &second, "--yes"]);
    assert_eq!(replaced.status.code(), Some(0), "{}", text(&replaced.stderr));
    let stderr = text(&replaced.stderr);
    assert!(stderr.contains("done: every node has its fragments"), "{stderr}");
    console.wait_until_gone("/", "waits for the signature").await;
    console.wait_for("/cluster", "Node 5").await;
    world.put("prod/other", b"afterwards");
    console.wait_for("/", "write prod/other").await;
    assert!(console.open("/audit").await.contains("Node 3 was replaced"));
    world.ok(&["audit", "verify", "--node", "1"]);
    world.ok(&["audit", "verify", "--node", "5"]);
    world.ok(&["get", "prod/key", "--reveal", "--receipt", "receipt"]);
    for (entry, proof) in [("receipt", "read.proof"), ("1:0", "again.proof"), ("5:0", "new.proof")] {
        world.ok(&["audit", "prove", entry, "--to", proof]);
    }
    for proof in ["before.proof", "read.proof", "again.proof", "new.proof"] {
        world.ok(&["audit", "verify", "--proof", proof]);
        let (_, genesis) = world.cluster.endpoint().split_once("?genesis=").unwrap();
        let command = format!("{} -B {VERIFIER} {proof} {genesis}", verifier_python());
        world.expect_output(0, &command, "proven");
    }
    let writes = world.expect_exit(0, "symbolon audit search prod --action write -o jsonl");
    assert_eq!(count_writes(&writes), 3, "{writes}");
    assert!(writes.contains("the log of node 3 is missing"), "{writes}");
    world.expect_output(0, "symbolon audit search --action changeNodes", "rosters/");

    // The old disk comes back, but its node no longer takes part.
    for directory in &directories {
        std::fs::remove_dir_all(directory).unwrap();
        copy(&directory.with_extension("kept"), directory);
    }
    world.cluster.start(3).unwrap();
    for stopped_node in [1, 2] {
        world.cluster.stop(stopped_node).await.unwrap();
        assert_eq!(world.ok(&["get", "prod/key", "--reveal"]), "meanwhile");
        assert_eq!(world.ok(&["get", "prod/key", "--version", "1", "--reveal"]), "value");
        assert_eq!(world.ok(&["get", "prod/other", "--reveal"]), "afterwards");
        world.cluster.start(stopped_node).unwrap();
        wait_until_ready(&world, stopped_node).await;
    }
    assert!(
        !world.cluster.is_ready(3).await.unwrap_or(false),
        "the old disk takes part"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn several_operators_sign_a_change_of_nodes() {
    let mut world = World::with(Spec::default()).await;
    world.ok(&["operator", "new", "spiffe://acme/operator/eve", "--out", "eve"]);
    world.ok(&["operator", "add", "eve.pub", "--signatures", "2"]);
    world.cluster.destroy_node(3).unwrap();
    let entry = create_node(&mut world, 4, "local-3").await;
    let with_one_signature = world.run(&["node", "replace", "3", &entry, "--yes"]);
    assert_eq!(
        with_one_signature.status.code(),
        Some(4),
        "{}",
        text(&with_one_signature.stderr)
    );
    world.ok(&["node", "replace", "3", &entry, "--yes", "--save", "nodes.roster"]);
    let without_hash = world
        .command(&world.path("eve"), &["node", "sign", "nodes.roster"])
        .output()
        .unwrap();
    assert_eq!(without_hash.status.code(), Some(2), "{}", text(&without_hash.stderr));
    let stderr = text(&without_hash.stderr);
    let hash = stderr.lines().find_map(|line| line.trim().strip_prefix("hash "));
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
    world.cluster.destroy_node(5).unwrap();
    let entry = create_node(&mut world, 6, "local-5").await;
    world.cluster.kill(6).unwrap();
    let mut replacement = spawn_replace(&world, "5", &entry);
    wait_for_status(&world, "waits for the signature of node 6").await;
    // Node 4 has signed, and does not see the last signature.
    world.cluster.kill(4).unwrap();
    for node in [6, 4] {
        world.cluster.start(node).unwrap();
        wait_until_ready(&world, node).await;
    }
    assert!(replacement.wait().unwrap().success());
    for node in [1, 2] {
        world.cluster.kill(node).unwrap();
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
    world.cluster.destroy_node(3).unwrap();
    let entry = create_node(&mut world, 4, "local-3").await;
    world.ok(&["node", "replace", "3", &entry, "--yes"]);
    world.cluster.stop(2).await.unwrap();
    world.cluster.move_to_new_port(2).unwrap();
    world.cluster.start(2).unwrap();
    wait_until_ready(&world, 2).await;
    world.ok(&["node", "move", "--yes"]);
    world.put("prod/key", b"value");

    world.cluster.kill(1).unwrap();
    std::fs::remove_dir_all(&disk).unwrap();
    copy(&backup, &disk);
    world.cluster.start(1).unwrap();
    wait_until_ready(&world, 1).await;
    world.cluster.stop(2).await.unwrap();
    assert_eq!(world.ok(&["get", "prod/key", "--reveal"]), "value");
}

/// Covers the remaining rows of "If the replacement stalls" in docs/operations/lost-node.md.
#[tokio::test(flavor = "multi_thread")]
async fn nodes_that_die_during_a_replacement_leave_a_way_out() {
    let mut world = World::with(Spec::default()).await;
    world.ok(&["policy", "apply", "policies"]);
    world.put("prod/key", b"value");
    world.cluster.destroy_node(3).unwrap();
    let entry = create_node(&mut world, 4, "local-3").await;
    // The operator's command exits before it has submitted anything.
    let unconfirmed = world.run(&["node", "replace", "3", &entry]);
    assert_ne!(unconfirmed.status.code(), Some(0));
    let status = text(&world.run(&["status"]).stderr);
    assert!(!status.contains("roster 1"), "{status}");

    // One of the remaining nodes dies before the new roster is active.
    world.cluster.kill(4).unwrap();
    let mut first = spawn_replace(&world, "3", &entry);
    wait_for_status(&world, "waits for the signature of node 4").await;
    world.cluster.kill(2).unwrap();
    world.cluster.start(4).unwrap();
    wait_for_status(&world, "node 2 gives no answer").await;
    world.cluster.start(2).unwrap();
    assert!(first.wait().unwrap().success());

    // The new node dies, and another one restarts.
    world.cluster.destroy_node(4).unwrap();
    wait_for_status(&world, "symbolon node replace 4").await;
    world.cluster.kill(2).unwrap();
    world.cluster.start(2).unwrap();
    wait_for_status(&world, "symbolon operator override 4").await;
    world.ok(&["operator", "override", "4"]);
    let entry = create_node(&mut world, 5, "local-3").await;
    world.ok(&["node", "replace", "4", &entry, "--yes"]);
    world.cluster.stop(1).await.unwrap();
    assert_eq!(world.ok(&["get", "prod/key", "--reveal"]), "value");
}

/// The data that earlier releases stored is kept outside the repository. A release whose data is missing is skipped.
#[tokio::test(flavor = "multi_thread")]
async fn data_of_earlier_releases_survives_a_replacement() {
    let shared = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../shared/released");
    for release in ["0f32776", "a4c3f15", "b093be5"] {
        let archive = shared.join(format!("data-{release}.tar.zst"));
        if !archive.exists() {
            println!("skipped: {} is not there", archive.display());
            continue;
        }
        let mut world = World::from_archive(&archive);
        world.cluster.start_all(READY_TIMEOUT).await.unwrap();
        world.cluster.destroy_node(3).unwrap();
        let entry = create_node(&mut world, 4, "local-3").await;
        // The lost node ran an earlier build, and holds back the feature level until it is declared lost.
        let start = Instant::now();
        loop {
            let replaced = world.run(&["node", "replace", "3", &entry, "--yes"]);
            let stderr = text(&replaced.stderr);
            if replaced.status.code() == Some(0) {
                break;
            }
            assert!(start.elapsed() < WAIT_TIMEOUT, "{release}: {stderr}");
            if stderr.contains("symbolon operator lost 3") {
                // This may run again while the level rises, and then the node is lost already.
                world.run(&["operator", "lost", "3"]);
            }
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
        for stopped_node in [1, 2] {
            world.cluster.stop(stopped_node).await.unwrap();
            assert_eq!(world.ok(&["get", "prod/stripe/key", "--reveal"]), "sk_live_456");
            for number in 1..=50 {
                let path = format!("many/s{number}");
                assert_eq!(world.ok(&["get", &path, "--reveal"]), format!("v{number}"));
            }
            world.cluster.start(stopped_node).unwrap();
            wait_until_ready(&world, stopped_node).await;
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
    world.cluster.start_all(READY_TIMEOUT).await.unwrap();

    let entry = create_node(&mut world, 4, "local-3").await;
    let output = world.expect_exit(0, &format!("symbolon node replace 3 {entry} --yes"));
    assert!(
        output.contains("saved the audit log of node 3") && !output.contains("does not answer"),
        "{output}"
    );
    let writes = world.expect_exit(0, "symbolon audit search prod --action write -o jsonl");
    assert_eq!(count_writes(&writes), 6, "{writes}");
    assert!(writes.contains("\"3:") && !writes.contains("missing"), "{writes}");
    eventually("node 3 ends", async || !world.cluster.is_running(3).unwrap()).await;
    let (program, config) = (&world.cluster.binaries().node, world.cluster.paths().config(3));
    for arguments in ["backup --to backup.tar", "drill --from /dev/null"] {
        world.expect_output(
            1,
            &format!("{program:?} {arguments} --config {config:?}"),
            "was replaced",
        );
    }

    world.cluster.destroy_node(4).unwrap();
    world.cluster.stop_all().await.unwrap();
    for disk in &disks {
        std::fs::remove_dir_all(disk).unwrap();
        copy(&disk.with_extension("kept"), disk);
    }
    world.cluster.start_all(READY_TIMEOUT).await.unwrap();
    world.expect_output(9, "symbolon get prod/key-0", "symbolon node accept-roster");
    world.expect_exit(2, "symbolon node accept-roster");
    world.expect_output(0, "symbolon node accept-roster --yes; symbolon get prod/key-0", "value");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_is_restored_from_before_two_replacements_learns_of_them_from_strangers() {
    let mut world = World::with(Spec::default()).await;
    let paths = world.cluster.paths();
    let disk = paths.data(2);
    let config = paths.config(2);
    let token = paths.softhsm_conf(2);
    let program = format!("SOFTHSM2_CONF={token:?} {:?}", world.cluster.binaries().node);
    world.expect_exit(0, &format!("{program} backup --config {config:?} --to 2.tar"));
    for (old, new) in [(3, 4), (1, 5)] {
        world.cluster.destroy_node(old).unwrap();
        let entry = create_node(&mut world, new, &format!("local-{old}")).await;
        world.ok(&["node", "replace", &old.to_string(), &entry, "--yes"]);
    }
    world.cluster.kill(2).unwrap();
    std::fs::remove_dir_all(&disk).unwrap();
    world.expect_exit(0, &format!("{program} restore --config {config:?} --from 2.tar"));
    world.cluster.start(2).unwrap();
    wait_until_ready(&world, 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_node_with_an_earlier_build_is_told_to_upgrade() {
    let Some(released) = crate::on_a_cluster::released_builds() else {
        return;
    };
    let mut world = World::with(Spec::default()).await;
    let entry = create_node(&mut world, 4, "local-3").await;
    world.cluster.stop(4).await.unwrap();
    let old_node = world.released_node(&released, "382c1efd");
    world.cluster.start_build(4, &old_node).unwrap();
    let log = world.cluster.paths().log(4);
    let _replace = ChildGuard(spawn_replace(&world, "3", &entry));
    eventually("the new node is rejected", async || {
        std::fs::read_to_string(&log)
            .unwrap()
            .contains("does not support feature level")
    })
    .await;
    world.cluster.stop(4).await.unwrap();
    world.cluster.start(4).unwrap();
    wait_until_ready(&world, 4).await;
}
