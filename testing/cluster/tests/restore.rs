//! Restores real nodes from a backup, with the program's own commands (docs/operations/backup.md).

use crate::common::{Running, decided, running, running_as, until};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::{Duration, Instant};
use symbolon_client::audit::{self, SignedReply, Wanted, prove};
use symbolon_client::{Code, Level, Options, PutOptions, v1};
use symbolon_devcluster::Spec;
use tokio::task::JoinSet;

const RESTORED: u16 = 3;
const OTHERS: [u16; 2] = [1, 2];
const PROVEN_WITHIN: Duration = Duration::from_secs(15);
const READY: Duration = Duration::from_secs(60);

/// Runs `symbolon-node VERB --config … DIRECTION FOLDER`.
fn tried(run: &Running, node: u16, verb: &str, direction: &str, folder: &Path) -> Output {
    let mut offline = Command::new(&run.cluster.binaries().node);
    offline.args([verb, "--config"]).arg(run.cluster.paths().config(node));
    offline.env("SOFTHSM2_CONF", run.cluster.paths().softhsm_conf(node));
    offline.arg(direction).arg(folder).output().unwrap()
}

fn offline(run: &Running, node: u16, verb: &str, direction: &str, folder: &Path) -> String {
    let done = tried(run, node, verb, direction, folder);
    assert!(
        done.status.success(),
        "{verb}: {}",
        String::from_utf8_lossy(&done.stderr)
    );
    String::from_utf8(done.stdout).unwrap()
}

/// Where a node's backup goes: a file for the restored node, folders for the others.
fn folder(run: &Running, node: u16) -> PathBuf {
    let ending = if node == RESTORED { ".tar" } else { "" };
    run.cluster.root().join(format!("backup-{node}{ending}"))
}

/// Backs up a node, which may run or be stopped.
fn backup(run: &Running, node: u16) {
    offline(run, node, "backup", "--to", &folder(run, node));
}

/// Deletes the disk of a stopped node, and restores it from the backup.
fn restore(run: &Running, node: u16) {
    let data = run.cluster.paths().data(node);
    std::fs::remove_dir_all(&data).unwrap();
    offline(run, node, "restore", "--from", &folder(run, node));
    let mode = std::fs::metadata(&data).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o700, "nobody else may look into it");
}

/// Writes a value and returns its log index.
async fn put(run: &Running, path: &str, value: &str) -> u64 {
    let options = || PutOptions {
        level: Level::Full,
        ..PutOptions::default()
    };
    let put = decided(|| run.writer.put(path, value.as_bytes(), options())).await;
    put.unwrap_or_else(|error| panic!("{error}\n{}", run.logs())).index
}

/// The value of a node's metric.
async fn metric(run: &Running, node: u16, name: &str) -> Option<u64> {
    let told = run.cluster.http(node, "/metrics").await.ok()?.body;
    let value = told.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    value?.parse().ok()
}

/// Reads while another node is paused, so that the restored node's fragment is needed. Checks that this fragment is
/// right and that no node is blamed; returns the restored node's signed reply.
async fn released(run: &mut Running, path: &str, value: &str) -> SignedReply {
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

/// The restored node's status, as it reports it.
async fn own_word(run: &Running) -> Option<v1::StatusReply> {
    let statuses = run.operator.status().await.into_iter();
    let mut own = statuses.filter(|(node, _)| *node == RESTORED);
    own.find_map(|(_, status)| status.ok())
}

/// Starts the restored node until `holds`, with at most five restarts. Its boot counter went back with the backup: the
/// node learns how far it had counted, and continues from there at the next start.
async fn counts_on(run: &mut Running, what: &str, mut holds: impl FnMut(&v1::StatusReply) -> bool) {
    run.cluster.start(RESTORED).unwrap();
    let (mut restarts, begun) = (0, Instant::now());
    while !own_word(run).await.is_some_and(|status| holds(&status)) {
        assert!(restarts < 5 && begun.elapsed() < READY, "{what}\n{}", run.logs());
        if gave_way(run).await {
            restarts += 1;
            run.cluster.stop(RESTORED).await.unwrap();
            run.cluster.start(RESTORED).unwrap();
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Whether the node gave way to an earlier boot: it has ended, or reports `superseded` if it learned of that too late.
async fn gave_way(run: &mut Running) -> bool {
    let health = run.cluster.http(RESTORED, "/health").await;
    let superseded = health.is_ok_and(|health| health.body.contains("superseded"));
    superseded || run.cluster.ended(RESTORED).unwrap().is_some()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_node_serves_on_with_what_it_missed_and_its_shorter_audit_log_is_found_out() {
    let mut run = running().await;
    put(&run, "prod/before", "before").await;
    put(&run, "prod/destroyed", "destroyed").await;
    backup(&run, RESTORED);
    put(&run, "prod/since", "since").await;
    run.writer.destroy("prod/destroyed", &[1]).await.unwrap();
    let wanted = Wanted::Receipt(released(&mut run, "prod/before", "before").await);
    let proven = prove(&run.reader, &wanted, PROVEN_WITHIN).await;
    assert!(proven.is_ok(), "{}\n{}", proven.unwrap_err(), run.logs());

    run.cluster.stop(RESTORED).await.unwrap();
    restore(&run, RESTORED);
    counts_on(&mut run, "its log is not contradicted", |status| {
        status.audit_fault.contains("this log has")
    })
    .await;

    // The entries lost from its audit log stay missing, and clients that verify the log learn that.
    let error = prove(&run.reader, &wanted, PROVEN_WITHIN).await.unwrap_err();
    assert_eq!(error.code, Code::AuditBroken, "{error}");
    let verified = audit::verify(&run.operator, RESTORED).await;
    assert_eq!(verified.unwrap_err().code, Code::AuditBroken);
    // The node lost data but told no lie: it serves on, and is not excluded.
    for (node, status) in run.operator.status().await {
        let status = status.unwrap();
        let standing = (status.state.as_str(), status.excluded.len());
        assert_eq!(standing, ("serving", 0), "node {node}");
    }
    released(&mut run, "prod/before", "before").await;
    released(&mut run, "prod/since", "since").await;
    let gone = run.read("prod/destroyed", Some(1)).await.unwrap_err();
    assert_eq!(gone.code, Code::NotFound, "{gone}");
    put(&run, "prod/after", "after").await;
    released(&mut run, "prod/after", "after").await;
}

/// Number of writes after the backup: more than the log keeps behind a mark, and more than two sealing sessions carry.
const WRITTEN_SINCE: u64 = 11_000;
const WRITERS: u64 = 64;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_node_regains_thousands_of_lost_fragments_from_the_others() {
    // One mark is set during these writes, and no other for hours after.
    let spec = Spec {
        snapshot_entries: Some(WRITTEN_SINCE - 100),
        ..Spec::default()
    };
    let mut run = running_as(spec).await;
    put(&run, "prod/before", "before").await;
    run.cluster.stop(RESTORED).await.unwrap();
    backup(&run, RESTORED);
    run.cluster.start(RESTORED).unwrap();
    run.cluster.wait_ready(READY).await.unwrap();
    let lost_at = put(&run, "prod/lost", "lost").await;
    // This node is down when the mark is set. It has to vouch for the mark before the restored node can install a
    // snapshot.
    let [there, away] = OTHERS;
    run.cluster.stop(away).await.unwrap();
    let mut writers = JoinSet::new();
    for writer in 0..WRITERS {
        let client = run.writer.clone();
        writers.spawn(async move {
            let path = format!("load/{writer}");
            for _ in 0..WRITTEN_SINCE / WRITERS {
                let put = decided(|| client.put(&path, b"x", PutOptions::default())).await;
                put.unwrap();
            }
        });
    }
    writers.join_all().await;
    until("the log is purged of what is to be lost", READY, async || {
        let purged = metric(&run, there, "symbolon_purged_index").await;
        purged.is_some_and(|purged| purged >= lost_at)
    })
    .await;
    run.cluster.start(away).unwrap();
    run.cluster.wait_ready(READY).await.unwrap();
    // Written in another sealing session, which stays open.
    let identity = run.cluster.identity("writer").unwrap();
    let another = run.cluster.client(identity, Options::default()).await.unwrap();
    let full = PutOptions {
        level: Level::Full,
        ..PutOptions::default()
    };
    another.put("prod/since", b"since", full).await.unwrap();
    // A used-up sealing session is removed once all nodes have confirmed its dealings.
    let loaded = (0..WRITERS).map(|writer| format!("load/{writer}"));
    for path in loaded.chain(["prod/lost".to_owned()]) {
        until("all have confirmed all of it", READY, async || {
            let told = run.operator.metadata(&path).await;
            told.is_ok_and(|told| told.versions.iter().all(|version| version.fragments_ok == 0b111))
        })
        .await;
    }

    run.cluster.stop(RESTORED).await.unwrap();
    restore(&run, RESTORED);
    counts_on(&mut run, "it does not say what it has lost", |status| {
        status.state == "serving" && status.fragments_missing > 0
    })
    .await;
    let begun = Instant::now();
    let whole = |status: v1::StatusReply| status.fragments > 10_000 && status.fragments_missing == 0;
    while !own_word(&run).await.is_some_and(whole) {
        assert!(begun.elapsed() < READY, "{:?}\n{}", own_word(&run).await, run.logs());
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    println!("{WRITTEN_SINCE} fragments came back in {:?}", begun.elapsed());
    let status = own_word(&run).await.unwrap();
    assert_eq!((status.fragments_unproven, status.wrong_parts), (0, vec![]));
    for path in ["before", "since", "lost"] {
        released(&mut run, &format!("prod/{path}"), path).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_restored_from_backups_has_their_state() {
    let mut run = running().await;
    put(&run, "prod/key", "kept").await;
    run.cluster.stop_all().await.unwrap();
    for node in run.cluster.nodes() {
        backup(&run, node);
        let data = run.cluster.paths().data(node);
        // No process has this id: Linux has at most 4,194,304.
        std::fs::create_dir(data.join("drill.4999999")).unwrap();
        let tried = offline(&run, node, "drill", "--from", &folder(&run, node));
        assert!(tried.contains("1 opened with this node's token\n"), "{tried}");
        let left = std::fs::read_dir(data).unwrap().map(|entry| entry.unwrap().file_name());
        let left: Vec<_> = left
            .filter(|name| name.to_string_lossy().starts_with("drill"))
            .collect();
        assert!(left.is_empty(), "{left:?}");
    }
    let whole = std::fs::read(folder(&run, RESTORED)).unwrap();
    let cut = run.cluster.paths().data(RESTORED).with_extension("cut.tar");
    std::fs::write(&cut, &whole[..whole.len() / 2]).unwrap();
    let refused = tried(&run, RESTORED, "drill", "--from", &cut);
    let told = String::from_utf8_lossy(&refused.stderr);
    assert!(
        !refused.status.success() && told.contains("the backup is incomplete"),
        "{told}"
    );
    // Restarts twice: one boot more than there will be after the restore.
    run.cluster.start_all(READY).await.unwrap();
    run.cluster.stop_all().await.unwrap();
    run.cluster.start_all(READY).await.unwrap();
    put(&run, "prod/key", "lost").await;
    put(&run, "prod/later", "lost").await;
    run.cluster.stop_all().await.unwrap();
    for node in run.cluster.nodes() {
        restore(&run, node);
    }
    run.cluster.start_all(READY).await.unwrap();

    let client = async |name: &str| {
        let identity = run.cluster.identity(name).unwrap();
        run.cluster.client(identity, Options::default()).await.unwrap()
    };
    // Clients that have seen later boots refuse earlier ones; other clients cannot know what is lost.
    let refused = run.writer.get("prod/key", None, "").await.unwrap_err();
    assert!(
        refused.to_string().contains("it shows boot 2; boot 3 was seen before"),
        "{refused}"
    );
    let reader = client("reader").await;
    let writer = client("writer").await;
    let read = async |path: &str| decided(|| reader.get(path, None, "")).await;
    assert_eq!(read("prod/key").await.unwrap().value.expose(), b"kept");
    assert_eq!(read("prod/later").await.unwrap_err().code, Code::NotFound);
    let again = decided(|| writer.put("prod/later", b"again", PutOptions::default())).await;
    assert_eq!(again.unwrap().version, 1);
    assert_eq!(read("prod/later").await.unwrap().value.expose(), b"again");
    let operator = run.cluster.operator().await.unwrap();
    for node in run.cluster.nodes() {
        let audited = audit::verify(&operator, node).await;
        assert!(audited.is_ok(), "node {node}: {}", audited.unwrap_err());
    }

    // The old clients work again once the nodes have booted as often as before.
    run.cluster.stop_all().await.unwrap();
    run.cluster.start_all(READY).await.unwrap();
    put(&run, "prod/key", "written anew").await;
}
