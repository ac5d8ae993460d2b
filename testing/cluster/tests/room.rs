//! Tests how the cluster copes with nodes whose disks are full, and with a pause of all nodes.

use crate::common::{number_from_env, start_cluster, wait_until};
use std::time::Duration;
use symbolon_client::PutOptions;

const READY_TIMEOUT: Duration = Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_go_on_when_one_node_alone_has_room_to_lead() {
    let mut run = start_cluster().await;
    let data = run.cluster.paths().data(1);
    let disk = nix::sys::statvfs::statvfs(&data).unwrap();
    let free_mib = disk.blocks_available() * disk.fragment_size() / (1 << 20);
    for node in [1, 2] {
        run.cluster.stop(node).await.unwrap();
        let path = run.cluster.paths().config(node);
        let text = std::fs::read_to_string(&path).unwrap();
        std::fs::write(&path, format!("reserve_mib = {}\n{text}", free_mib - 1024)).unwrap();
        run.cluster.start(node).unwrap();
        run.cluster.wait_ready(READY_TIMEOUT).await.unwrap();
    }
    // Node 3 must not lead already.
    run.cluster.stop(3).await.unwrap();
    run.cluster.start(3).unwrap();
    run.cluster.wait_ready(READY_TIMEOUT).await.unwrap();
    assert_ne!(run.cluster.leader(&run.operator).await.unwrap(), 3);
    // Now nodes 1 and 2 have too little disk space to lead, but enough to follow.
    let fill = std::fs::File::create(data.join("fill")).unwrap();
    nix::fcntl::fallocate(&fill, nix::fcntl::FallocateFlags::empty(), 0, 2 << 30).unwrap();
    let writer = run.writer.clone();
    wait_until("a write is taken", READY_TIMEOUT, async || {
        writer.put("prod/room", b"value", PutOptions::default()).await.is_ok()
    })
    .await;
    assert_eq!(run.cluster.leader(&run.operator).await.unwrap(), 3);

    let audit_size = async || run.operator.node_status(1).await.map_or(0, |status| status.audit_size);
    let size_before = run.operator.node_status(1).await.unwrap().audit_size;
    wait_until("node 1 records a write", READY_TIMEOUT, async || {
        writer.put("prod/room", b"value", PutOptions::default()).await.is_ok() && audit_size().await > size_before
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_first_read_after_a_pause_of_all_nodes_works() {
    let mut run = start_cluster().await;
    run.writer
        .put("prod/paused", b"value", PutOptions::default())
        .await
        .unwrap();
    for node in run.cluster.nodes() {
        run.cluster.pause(node).unwrap();
    }
    // After a pause of 60 s or more, log time would be too far behind the nodes' clocks.
    tokio::time::sleep(Duration::from_secs(number_from_env("SYMBOLON_PAUSE_S", 5))).await;
    for node in run.cluster.nodes() {
        run.cluster.resume(node).unwrap();
    }
    run.cluster.wait_ready(READY_TIMEOUT).await.unwrap();
    let read = run.reader.get("prod/paused", None, "").await.unwrap();
    assert_eq!(read.value.expose(), b"value");
}
