//! Restores real nodes from a backup, with the program's own commands (docs/operations/backup.md).

use crate::common::{RunningCluster, retry_transient, start_busy_cluster, start_cluster, wait_until};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use symbolon_client::audit::{self, SignedReply, Wanted, prove};
use symbolon_client::{Code, Level, Options, PutOptions, v1};
use symbolon_devcluster::Spec;
use tokio::task::JoinSet;

const RESTORED: u16 = 3;
const OTHERS: [u16; 2] = [1, 2];
const PROOF_TIMEOUT: Duration = Duration::from_secs(15);
const READY_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs `symbolon-node SUBCOMMAND --config … FLAG PATH`, and returns its output even if it fails.
fn try_node_command(run: &RunningCluster, node: u16, subcommand: &str, flag: &str, path: &Path) -> Output {
    let mut command = Command::new(&run.cluster.binaries().node);
    command
        .args([subcommand, "--config"])
        .arg(run.cluster.paths().config(node));
    command.env("SOFTHSM2_CONF", run.cluster.paths().softhsm_conf(node));
    command.arg(flag).arg(path).output().unwrap()
}

fn run_node_command(run: &RunningCluster, node: u16, subcommand: &str, flag: &str, path: &Path) -> String {
    let output = try_node_command(run, node, subcommand, flag, path);
    assert!(
        output.status.success(),
        "{subcommand}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8(output.stdout).unwrap()
}

/// Returns the path of a node's backup: a tar file for the restored node, and a directory for the others.
fn backup_path(run: &RunningCluster, node: u16) -> PathBuf {
    let extension = if node == RESTORED { ".tar" } else { "" };
    run.cluster.root().join(format!("backup-{node}{extension}"))
}

/// Backs up a node, which may be running or stopped.
fn backup(run: &RunningCluster, node: u16) {
    run_node_command(run, node, "backup", "--to", &backup_path(run, node));
}

/// Deletes the disk of a stopped node, and restores it from the backup.
fn restore(run: &RunningCluster, node: u16) {
    let data = run.cluster.paths().data(node);
    std::fs::remove_dir_all(&data).unwrap();
    run_node_command(run, node, "restore", "--from", &backup_path(run, node));
    let mode = std::fs::metadata(&data).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o700, "nobody else may look into it");
}

/// Writes a value and returns its log index.
async fn put(run: &RunningCluster, path: &str, value: &str) -> u64 {
    let options = || PutOptions {
        level: Level::Full,
        ..PutOptions::default()
    };
    let put = retry_transient(|| run.writer.put(path, value.as_bytes(), options())).await;
    put.unwrap_or_else(|error| panic!("{error}\n{}", run.logs())).index
}

/// Returns the value of a node's metric.
async fn metric(run: &RunningCluster, node: u16, name: &str) -> Option<u64> {
    let metrics = run.cluster.http(node, "/metrics").await.ok()?.body;
    let value = metrics
        .lines()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    value?.parse().ok()
}

/// Reads while another node is paused, so that the restored node's fragment is needed. Checks that this fragment is
/// right and that no node is blamed; returns the restored node's signed reply.
async fn read_via_restored_node(run: &mut RunningCluster, path: &str, value: &str) -> SignedReply {
    for read in 0..24 {
        let opened = run.read_without(OTHERS[read % 2], path).await;
        let opened = opened.unwrap_or_else(|error| panic!("{error}\n{}", run.logs()));
        assert_eq!(opened.value.expose(), value.as_bytes());
        assert!(opened.culprits.is_empty(), "{:?}", opened.culprits);
        if let Some(receipt) = opened.receipts.iter().find(|receipt| receipt.node == RESTORED) {
            return SignedReply::of(receipt).unwrap();
        }
    }
    panic!("node {RESTORED} was never asked\n{}", run.logs());
}

/// Returns the status that the restored node reports.
async fn restored_node_status(run: &RunningCluster) -> Option<v1::StatusReply> {
    let statuses = run.operator.status().await.into_iter();
    let mut matching = statuses.filter(|(node, _)| *node == RESTORED);
    matching.find_map(|(_, status)| status.ok())
}

/// Starts the restored node once, and waits until its status satisfies `condition`.
async fn start_until(run: &mut RunningCluster, description: &str, mut condition: impl FnMut(&v1::StatusReply) -> bool) {
    run.cluster.start(RESTORED).unwrap();
    let started = Instant::now();
    while !restored_node_status(run).await.is_some_and(|status| condition(&status)) {
        assert!(started.elapsed() < READY_TIMEOUT, "{description}\n{}", run.logs());
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_node_serves_on_with_what_it_missed_and_its_shorter_audit_log_is_found_out() {
    let mut run = start_cluster().await;
    put(&run, "prod/before", "before").await;
    put(&run, "prod/destroyed", "destroyed").await;
    backup(&run, RESTORED);
    put(&run, "prod/since", "since").await;
    run.writer.destroy("prod/destroyed", &[1]).await.unwrap();
    let wanted = Wanted::Receipt(read_via_restored_node(&mut run, "prod/before", "before").await);
    let proven = prove(&run.reader, &wanted, PROOF_TIMEOUT).await;
    assert!(proven.is_ok(), "{}\n{}", proven.unwrap_err(), run.logs());

    run.cluster.stop(RESTORED).await.unwrap();
    restore(&run, RESTORED);
    start_until(&mut run, "its log is not contradicted", |status| {
        status.audit_fault.contains("this log")
    })
    .await;

    // The entries lost from its audit log stay missing, and clients that verify the log learn that.
    let error = prove(&run.reader, &wanted, PROOF_TIMEOUT).await.unwrap_err();
    assert_eq!(error.code, Code::AuditBroken, "{error}");
    let verified = audit::verify(&run.operator, RESTORED).await;
    assert_eq!(verified.unwrap_err().code, Code::AuditBroken);
    // The node lost data but did not lie, so it keeps serving and is not excluded.
    for (node, status) in run.operator.status().await {
        let status = status.unwrap();
        let state_and_exclusions = (status.state.as_str(), status.excluded.len());
        assert_eq!(state_and_exclusions, ("serving", 0), "node {node}");
    }
    read_via_restored_node(&mut run, "prod/before", "before").await;
    read_via_restored_node(&mut run, "prod/since", "since").await;
    let error = run.read("prod/destroyed", Some(1)).await.unwrap_err();
    assert_eq!(error.code, Code::NotFound, "{error}");
    put(&run, "prod/after", "after").await;
    read_via_restored_node(&mut run, "prod/after", "after").await;
}

/// The number of writes after the backup. It is more than the log keeps behind a snapshot mark, and more than two
/// sealing sessions carry.
const WRITES_AFTER_BACKUP: u64 = 11_000;
const WRITERS: u64 = 64;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: make test-restores"]
async fn a_restored_node_regains_thousands_of_lost_fragments_from_the_others() {
    // One mark is set during these writes, and no other for hours after.
    let spec = Spec {
        snapshot_entries: Some(WRITES_AFTER_BACKUP - 100),
        ..Spec::default()
    };
    let mut run = start_busy_cluster(spec).await;
    put(&run, "prod/before", "before").await;
    run.cluster.stop(RESTORED).await.unwrap();
    backup(&run, RESTORED);
    run.cluster.start(RESTORED).unwrap();
    run.cluster.wait_ready(READY_TIMEOUT).await.unwrap();
    let lost_at = put(&run, "prod/lost", "lost").await;
    // This node is down when the mark is set. It has to vouch for the mark before the restored node can install a
    // snapshot.
    let [running_node, stopped_node] = OTHERS;
    run.cluster.stop(stopped_node).await.unwrap();
    let mut writers = JoinSet::new();
    for writer in 0..WRITERS {
        let client = run.writer.clone();
        writers.spawn(async move {
            let path = format!("load/{writer}");
            for _ in 0..WRITES_AFTER_BACKUP / WRITERS {
                let put = retry_transient(|| client.put(&path, b"x", PutOptions::default())).await;
                put.unwrap();
            }
        });
    }
    writers.join_all().await;
    wait_until("the log is purged of what is to be lost", READY_TIMEOUT, async || {
        let purged = metric(&run, running_node, "symbolon_purged_index").await;
        purged.is_some_and(|purged| purged >= lost_at)
    })
    .await;
    run.cluster.start(stopped_node).unwrap();
    run.cluster.wait_ready(READY_TIMEOUT).await.unwrap();
    // Written in another sealing session, which stays open.
    let identity = run.cluster.identity("writer").unwrap();
    let second_writer = run.cluster.client(identity, Options::default()).await.unwrap();
    let full = PutOptions {
        level: Level::Full,
        ..PutOptions::default()
    };
    second_writer.put("prod/since", b"since", full).await.unwrap();
    // A used-up sealing session is removed once all nodes have confirmed its dealings.
    let load_paths = (0..WRITERS).map(|writer| format!("load/{writer}"));
    for path in load_paths.chain(["prod/lost".to_owned()]) {
        wait_until("all have confirmed all of it", READY_TIMEOUT, async || {
            let result = run.operator.metadata(&path).await;
            result.is_ok_and(|metadata| metadata.versions.iter().all(|version| version.fragments_ok == 0b111))
        })
        .await;
    }

    run.cluster.stop(RESTORED).await.unwrap();
    restore(&run, RESTORED);
    start_until(&mut run, "it does not say what it has lost", |status| {
        status.state == "serving" && status.fragments_missing > 0
    })
    .await;
    let started = Instant::now();
    let is_repaired = |status: v1::StatusReply| status.fragments > 10_000 && status.fragments_missing == 0;
    while !restored_node_status(&run).await.is_some_and(is_repaired) {
        assert!(
            started.elapsed() < READY_TIMEOUT,
            "{:?}\n{}",
            restored_node_status(&run).await,
            run.logs()
        );
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    println!("{WRITES_AFTER_BACKUP} fragments came back in {:?}", started.elapsed());
    let status = restored_node_status(&run).await.unwrap();
    assert_eq!((status.fragments_unproven, status.wrong_parts), (0, vec![]));
    for path in ["before", "since", "lost"] {
        read_via_restored_node(&mut run, &format!("prod/{path}"), path).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_restored_from_backups_has_their_state() {
    let mut run = start_cluster().await;
    put(&run, "prod/key", "kept").await;
    run.cluster.stop_all().await.unwrap();
    for node in run.cluster.nodes() {
        backup(&run, node);
        let data = run.cluster.paths().data(node);
        // No process has this id: Linux has at most 4,194,304.
        std::fs::create_dir(data.join("drill-temporary-symbolon.4999999")).unwrap();
        let drill_output = run_node_command(&run, node, "drill", "--from", &backup_path(&run, node));
        assert!(
            drill_output.contains("1 opened with this node's token\n"),
            "{drill_output}"
        );
        let file_names = std::fs::read_dir(data).unwrap().map(|entry| entry.unwrap().file_name());
        let leftovers: Vec<_> = file_names
            .filter(|name| name.to_string_lossy().starts_with("drill"))
            .collect();
        assert!(leftovers.is_empty(), "{leftovers:?}");
    }
    let full_backup = std::fs::read(backup_path(&run, RESTORED)).unwrap();
    let truncated_backup = run.cluster.paths().data(RESTORED).with_extension("cut.tar");
    std::fs::write(&truncated_backup, &full_backup[..full_backup.len() / 2]).unwrap();
    let output = try_node_command(&run, RESTORED, "drill", "--from", &truncated_backup);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(
        !output.status.success() && stderr.contains("the backup is incomplete"),
        "{stderr}"
    );
    // Restarts twice: one boot more than there will be after the restore.
    run.cluster.start_all(READY_TIMEOUT).await.unwrap();
    run.cluster.stop_all().await.unwrap();
    run.cluster.start_all(READY_TIMEOUT).await.unwrap();
    put(&run, "prod/key", "lost").await;
    put(&run, "prod/later", "lost").await;
    run.cluster.stop_all().await.unwrap();
    for node in run.cluster.nodes() {
        restore(&run, node);
    }
    run.cluster.start_all(READY_TIMEOUT).await.unwrap();

    let client = async |name: &str| {
        let identity = run.cluster.identity(name).unwrap();
        run.cluster.client(identity, Options::default()).await.unwrap()
    };
    // Clients that have seen later boots refuse earlier ones; other clients cannot know what is lost.
    let error = run.writer.get("prod/key", None, "").await.unwrap_err();
    assert!(
        error.to_string().contains("it shows boot 2; boot 3 was seen before"),
        "{error}"
    );
    let reader = client("reader").await;
    let writer = client("writer").await;
    let read = async |path: &str| retry_transient(|| reader.get(path, None, "")).await;
    assert_eq!(read("prod/key").await.unwrap().value.expose(), b"kept");
    assert_eq!(read("prod/later").await.unwrap_err().code, Code::NotFound);
    let rewrite = retry_transient(|| writer.put("prod/later", b"again", PutOptions::default())).await;
    assert_eq!(rewrite.unwrap().version, 1);
    assert_eq!(read("prod/later").await.unwrap().value.expose(), b"again");
    let operator = run.cluster.operator().await.unwrap();
    for node in run.cluster.nodes() {
        let result = audit::verify(&operator, node).await;
        assert!(result.is_ok(), "node {node}: {}", result.unwrap_err());
    }

    // The old clients work again once the nodes have booted as often as before.
    run.cluster.stop_all().await.unwrap();
    run.cluster.start_all(READY_TIMEOUT).await.unwrap();
    put(&run, "prod/key", "written anew").await;
}

/// The backups are further apart than the log that nodes keep, so two nodes need a snapshot from the newest backup.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: make test-restores"]
async fn backups_that_were_taken_apart_under_load_restore_a_cluster() {
    let spec = Spec {
        snapshot_entries: Some(1_000),
        ..Spec::default()
    };
    let mut run = start_busy_cluster(spec).await;
    let is_loaded = Arc::new(AtomicBool::new(true));
    let mut writers = JoinSet::new();
    for writer in 0..WRITERS {
        let (client, is_loaded) = (run.writer.clone(), Arc::clone(&is_loaded));
        writers.spawn(async move {
            let path = format!("load/{writer}");
            while is_loaded.load(Ordering::Relaxed) {
                let put = retry_transient(|| client.put(&path, b"x", PutOptions::default())).await;
                put.unwrap();
            }
        });
    }
    let paths: Vec<String> = (0..8).map(|number| format!("prod/{number}")).collect();
    for path in &paths {
        let put = retry_transient(|| run.writer.put(path, path.as_bytes(), PutOptions::default())).await;
        put.unwrap();
    }
    backup(&run, 1);
    let after_first_backup = put(&run, "prod/between", "between").await;
    backup(&run, 2);
    wait_until("node 3 has purged what node 1 lacks", 3 * READY_TIMEOUT, async || {
        metric(&run, 3, "symbolon_purged_index").await > Some(after_first_backup)
    })
    .await;
    put(&run, "prod/late", "late").await;
    backup(&run, 3);
    is_loaded.store(false, Ordering::Relaxed);
    writers.join_all().await;

    run.cluster.stop_all().await.unwrap();
    for node in run.cluster.nodes() {
        restore(&run, node);
    }
    let started = run.cluster.start_all(2 * READY_TIMEOUT).await;
    started.unwrap_or_else(|error| panic!("{error}\n{}", run.logs()));
    for absent in run.cluster.nodes() {
        run.cluster.pause(absent).unwrap();
        for path in &paths {
            let opened = run.read(path, None).await;
            let opened = opened.unwrap_or_else(|error| panic!("{path} without node {absent}: {error}\n{}", run.logs()));
            assert_eq!(opened.value.expose(), path.as_bytes());
        }
        run.cluster.resume(absent).unwrap();
    }
    // The newest backup's changes survive too, although some of its versions may lack fragments.
    assert!(retry_transient(|| run.operator.metadata("prod/late")).await.is_ok());
    put(&run, "prod/after", "after").await;
}
