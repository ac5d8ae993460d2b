//! Tests values of 1 MiB on real processes. They can be read back, lagging nodes catch up, memory stays bounded, and no
//! plaintext reaches the disk.

use crate::common::{RunningCluster, registered_identity, start_cluster, start_cluster_with, tls_config, wait_until};
use quinn::crypto::rustls::QuicClientConfig;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use symbolon_client::{Level, PutOptions, v1};
use symbolon_devcluster::Spec;
use symbolon_devcluster::leak::{Form, Needle, Needles, scan};
use symbolon_wire::frame::{ALPN_CLIENT, server_name};
use symbolon_wire::{Code, Message};
use tokio::task::JoinSet;

const MIB: usize = 1024 * 1024;
const TIMEOUT: Duration = Duration::from_secs(30);

/// Returns a pseudo-random value of length `bytes`, which differs for each `number`.
fn value(number: u8, bytes: usize) -> Vec<u8> {
    let mut state = u64::from(number) + 1;
    std::iter::repeat_with(|| {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (state >> 56) as u8
    })
    .take(bytes)
    .collect()
}

async fn applied_indices(run: &RunningCluster) -> Vec<u64> {
    let statuses = run.operator.status().await;
    statuses
        .into_iter()
        .filter_map(|(_, status)| status.ok().map(|status| status.applied))
        .collect()
}

/// The log is purged only up to a snapshot mark. If marks depended on the number of entries alone, a few large entries
/// would fill the disks.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_few_large_entries_set_a_snapshot_mark() {
    let spec = Spec {
        snapshot_mib: Some(1),
        ..Spec::default()
    };
    let run = start_cluster_with(spec).await;
    for number in 0..3 {
        let large = value(number, MIB / 2);
        run.writer
            .put("prod/large", &large, PutOptions::default())
            .await
            .unwrap();
    }
    wait_until("all nodes have a mark", TIMEOUT, async || {
        let statuses = run.operator.status().await;
        let marked = statuses
            .iter()
            .filter(|(_, status)| status.as_ref().is_ok_and(|s| s.mark > 0));
        marked.count() == 3
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_value_of_1_mib_is_read_back_and_never_on_disk_and_a_larger_one_is_refused() {
    let run = start_cluster().await;
    let large = value(1, MIB);
    let full = PutOptions {
        level: Level::Full,
        ..PutOptions::default()
    };
    let put = run.writer.put("prod/large", &large, full).await.unwrap();
    assert_eq!(put.version, 1);
    let opened = run.reader.get("prod/large", None, "").await.unwrap();
    assert_eq!(opened.value.expose(), large);
    assert!(opened.culprits.is_empty());

    let before = applied_indices(&run).await;
    let error = run
        .writer
        .put("prod/larger", &value(2, MIB + 1), PutOptions::default())
        .await
        .unwrap_err();
    assert_eq!(error.code, Code::TooLarge);
    let message = error.to_string();
    assert!(message.contains("1048577") && message.contains("1048576"), "{message}");
    let folder = run.operator.list("prod", "", 10).await.unwrap();
    assert_eq!(folder.entries.len(), 1, "nothing was sent: {before:?}");

    let needles = Needles::compile(&[Needle::new("value", &large)]).unwrap();
    let root = run.cluster.paths().root().to_path_buf();
    let report = scan(std::slice::from_ref(&root), &[], &needles);
    assert!(report.locations > 10 && report.bytes > 3 * MIB as u64, "{report:?}");
    assert!(report.is_clean(), "{:?}", report.hits);
    // The scan does find a planted page of the value.
    std::fs::write(root.join("planted"), &large[MIB / 2..MIB / 2 + 4096]).unwrap();
    let report = scan(&[root], &[], &needles);
    assert!(
        report.hits.iter().any(|hit| hit.form == Form::RawPart(8)),
        "{:?}",
        report.hits
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: make test-long"]
async fn a_node_that_missed_many_large_values_catches_up_and_releases_its_fragments_of_them() {
    const VALUES: u8 = 12;
    let mut run = start_cluster().await;
    run.writer.put("prod/first", b"x", PutOptions::default()).await.unwrap();
    run.cluster.kill(3).unwrap();
    let mut writes = JoinSet::new();
    for number in 0..VALUES {
        let writer = run.writer.clone();
        writes.spawn(async move {
            let path = format!("prod/large-{number}");
            writer
                .put(&path, &value(number, MIB), PutOptions::default())
                .await
                .map(|_| path)
        });
    }
    for written in writes.join_all().await {
        written.unwrap();
    }
    run.cluster.start(3).unwrap();
    let target = applied_indices(&run).await.into_iter().max().unwrap();
    wait_until("node 3 has applied what it missed", TIMEOUT, async || {
        let statuses = run.operator.status().await;
        statuses
            .iter()
            .any(|(node, status)| *node == 3 && status.as_ref().is_ok_and(|status| status.applied >= target))
    })
    .await;
    // Now node 3 is needed: two of three must answer.
    run.cluster.kill(1).unwrap();
    for number in 0..VALUES {
        let path = format!("prod/large-{number}");
        wait_until("the value is read from nodes 2 and 3", TIMEOUT, async || {
            match run.reader.get(&path, None, "").await {
                Ok(opened) => {
                    assert_eq!(opened.value.expose(), value(number, MIB), "{path}");
                    assert!(opened.receipts.iter().all(|receipt| receipt.node != 1));
                    true
                }
                Err(_) => false,
            }
        })
        .await;
    }
}

fn resident_kib(run: &mut RunningCluster, node: u16) -> u64 {
    let pid = run.cluster.pid(node).unwrap();
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let line = status.lines().find(|line| line.starts_with("VmRSS:")).unwrap();
    line.split_whitespace().nth(1).unwrap().parse().unwrap()
}

/// The maximum memory that 480 reads of 1 MiB may cost a node if no client reads the replies, in KiB. Without a limit
/// they would cost 500 MiB or more. The budget for large replies is 64 MiB. Each reply is in memory twice, as read and
/// as framed, and up to 4 MiB of each connection are in transit.
const GROWTH_KIB_MAX: u64 = 256 * 1024;
const CONNECTIONS: usize = 12;
const READS_EACH: usize = 40;

/// Requests the large value on [`READS_EACH`] streams, and returns the streams without reading the replies.
async fn request_without_reading(connection: quinn::Connection) -> Vec<quinn::RecvStream> {
    let mut unread_streams = Vec::new();
    for _ in 0..READS_EACH {
        let (mut send, receive) = connection.open_bi().await.unwrap();
        let read = v1::ReadRequest {
            nonce: rand::random::<[u8; 32]>().to_vec().into(),
            path: "prod/large".to_owned(),
            body: true,
            ..v1::ReadRequest::default()
        };
        let kind = Some(v1::request::Kind::Read(read));
        send.write_all(
            &v1::Request {
                kind,
                ..v1::Request::default()
            }
            .encode_to_vec(),
        )
        .await
        .unwrap();
        send.finish().unwrap();
        unread_streams.push(receive);
    }
    unread_streams
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unread_large_answers_take_bounded_memory_and_others_are_served() {
    let mut run = start_cluster().await;
    let large = value(7, MIB);
    run.writer
        .put("prod/large", &large, PutOptions::default())
        .await
        .unwrap();
    run.writer.put("prod/small", b"x", PutOptions::default()).await.unwrap();
    run.reader.get("prod/large", None, "").await.unwrap();
    let before = resident_kib(&mut run, 1);

    let node: SocketAddr = run.operator.roster().nodes[0].address.parse().unwrap();
    let endpoint = quinn::Endpoint::client("127.0.0.1:0".parse().unwrap()).unwrap();
    let crypto =
        QuicClientConfig::try_from(tls_config(&run, registered_identity(&run, "reader"), ALPN_CLIENT)).unwrap();
    let mut client = quinn::ClientConfig::new(Arc::new(crypto));
    let mut transport = quinn::TransportConfig::default();
    transport
        .stream_receive_window(quinn::VarInt::from_u32(16 * 1024))
        .receive_window(quinn::VarInt::from_u32(64 * 1024));
    client.transport_config(Arc::new(transport));
    let mut open_connections = Vec::new();
    for _ in 0..CONNECTIONS {
        let connection = endpoint
            .connect_with(client.clone(), node, &server_name(1))
            .unwrap()
            .await
            .unwrap();
        connection.accept_uni().await.unwrap();
        open_connections.push((request_without_reading(connection.clone()).await, connection));
    }
    let (mut growth, mut served) = (0, 0);
    let started = Instant::now();
    while started.elapsed() < Duration::from_secs(6) {
        growth = growth.max(resident_kib(&mut run, 1).saturating_sub(before));
        served += usize::from(run.reader.get("prod/small", None, "").await.is_ok());
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    println!("{growth} KiB more on node 1 at most, {served} small reads served meanwhile");
    assert!(growth > 8 * 1024, "a flood that is not one: {growth} KiB");
    assert!(growth < GROWTH_KIB_MAX, "{growth} KiB more than before");
    assert!(served > 0);
    drop(open_connections);
    endpoint.close(0_u32.into(), b"done");
    wait_until("large values are read again", TIMEOUT, async || {
        let opened = run.reader.get("prod/large", None, "").await;
        opened.is_ok_and(|opened| opened.value.expose() == large)
    })
    .await;
}
