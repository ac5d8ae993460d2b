//! Tests the archiving of old audit entries. The archive's files may be moved away and back, and proven entries stay
//! provable.

use crate::common::{RunningCluster, start_cluster, wait_until};
use std::path::{Path, PathBuf};
use std::time::Duration;
use symbolon_client::audit::{self, Wanted};
use symbolon_client::{Code, PutOptions};
use tokio::task::JoinSet;

const NODE: u16 = 1;
const TIMEOUT: Duration = Duration::from_secs(60);

/// Makes the node record `count` read decisions. Node 3 is down meanwhile, so every read needs the node under test.
async fn record_decisions(run: &mut RunningCluster, count: usize) {
    run.cluster.kill(3).unwrap();
    run.writer
        .put("prod/key", b"value", PutOptions::default())
        .await
        .unwrap();
    let mut reads = JoinSet::new();
    for _ in 0..count {
        let reader = run.reader.clone();
        reads.spawn(async move { reader.get("prod/key", None, "").await.map(drop) });
        if reads.len() >= 32 {
            reads.join_next().await.unwrap().unwrap().unwrap();
        }
    }
    for read in reads.join_all().await {
        read.unwrap();
    }
    run.cluster.start(3).unwrap();
    run.cluster.wait_ready(TIMEOUT).await.unwrap();
}

fn archived_files(directory: &Path) -> Vec<PathBuf> {
    let files = std::fs::read_dir(directory).into_iter().flatten();
    let mut files: Vec<PathBuf> = files.map(|file| file.unwrap().path()).collect();
    files.retain(|file| file.extension().is_none());
    files.sort();
    files
}

fn entry(entry: u64) -> Wanted {
    Wanted::Entry { node: NODE, entry }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_audit_entries_move_to_an_archive_and_every_proof_stays() {
    let mut run = start_cluster().await;
    let directory = run.cluster.paths().root().join("archive");
    record_decisions(&mut run, 600).await;
    run.cluster.kill(NODE).unwrap();
    let config = run.cluster.paths().config(NODE);
    let text = std::fs::read_to_string(&config).unwrap();
    let archive = format!("\n[archive]\nfolder = \"{}\"\nkeep = \"1s\"\n", directory.display());
    std::fs::write(&config, text + &archive).unwrap();
    run.cluster.start(NODE).unwrap();
    run.cluster.wait_ready(TIMEOUT).await.unwrap();
    wait_until("entries are archived", TIMEOUT, async || {
        !archived_files(&directory).is_empty()
    })
    .await;

    let with_archive = audit::verify(&run.operator, NODE).await.unwrap();
    assert_eq!(with_archive.archived, 0, "the node reads them from the archive");
    let (proof, _) = audit::prove(&run.operator, &entry(5), TIMEOUT).await.unwrap();

    let moved_archive = run.cluster.paths().root().join("away");
    std::fs::rename(&directory, &moved_archive).unwrap();
    wait_until("the entries have left the database", TIMEOUT, async || {
        audit::verify(&run.operator, NODE)
            .await
            .is_ok_and(|log| log.archived >= 256)
    })
    .await;
    let error = audit::prove(&run.operator, &entry(5), TIMEOUT).await.unwrap_err();
    assert_eq!(error.code, Code::NotFound, "{error}");
    assert!(
        error.message.contains("archived") && error.culprits.is_empty(),
        "{error}"
    );
    let without_archive = audit::verify(&run.operator, NODE).await.unwrap();
    assert!(
        without_archive.archived >= 256 && without_archive.archived % 256 == 0,
        "{without_archive:?}"
    );
    let export_directory = run.cluster.paths().root().join("exported");
    let export = audit::export(&run.operator, NODE, &export_directory).await.unwrap();
    assert_eq!(export.archived, without_archive.archived);
    let offline = audit::verify_dir(&export_directory, &run.operator.roster().hash).unwrap();
    assert_eq!((offline.size, offline.archived), (export.size, export.archived));

    // A changed file counts as missing.
    std::fs::create_dir(&directory).unwrap();
    let first = archived_files(&moved_archive).remove(0);
    let mut bytes = std::fs::read(&first).unwrap();
    bytes[40] ^= 1;
    let restored_file = directory.join(first.file_name().unwrap());
    std::fs::write(&restored_file, bytes).unwrap();
    let error = audit::prove(&run.operator, &entry(0), TIMEOUT).await.unwrap_err();
    assert_eq!(error.code, Code::NotFound, "{error}");

    std::fs::copy(&first, &restored_file).unwrap();
    run.cluster.kill(NODE).unwrap();
    run.cluster.start(NODE).unwrap();
    run.cluster.wait_ready(TIMEOUT).await.unwrap();
    let (second_proof, _) = audit::prove(&run.operator, &entry(5), TIMEOUT).await.unwrap();
    assert_eq!(second_proof.leaf, proof.leaf);
    audit::verify_proof(&proof, run.operator.roster()).unwrap();
    audit::verify_proof(&second_proof, run.operator.roster()).unwrap();
}
