//! Tests messages that are endless, have gaps or are deeply nested. The node rejects them at a bounded cost and keeps
//! serving.

use crate::common::flooding::{
    CONNECT_TIMEOUT, MemoryBaseline, connect, endpoint, first_node_address, quic_config, retry_until_served,
    send_request,
};
use crate::common::{RunningCluster, lossy, registered_identity, start_cluster, unregistered_identity};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use symbolon_client::PutOptions;
use symbolon_wire::Code;
use symbolon_wire::limits::{REQUEST_BYTES_MAX, STRANGER_REQUEST_BYTES_MAX};
use symbolon_wire::v1::response;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

/// The declared length of an endless body, in bytes.
const HUGE_BODY_BYTES: usize = 10_000_000_000;
/// The maximum number of bytes of an endless body that can be sent before the node rejects it: the largest request, a
/// flow control window, and the buffers of both systems.
const ACCEPTED_BYTES_MAX: usize = REQUEST_BYTES_MAX + 16 * 1024 * 1024;
/// The maximum memory that a node may use for messages that it rejects, in KiB. It covers a client's budget, its flow
/// control windows, and memory that the allocator retains.
const REJECTION_MEMORY_KIB_MAX: u64 = 64 * 1024;

fn expect_error(answer: Option<response::Result>) -> (u32, String) {
    match answer {
        Some(response::Result::Error(error)) => (error.code, error.message),
        other => panic!("not refused: {other:?}"),
    }
}

async fn assert_still_serving(run: &RunningCluster) {
    let opened = run.reader.get("prod/key", None, "").await.unwrap();
    assert_eq!(opened.value.expose(), b"x");
    let agent = quic_config(run, registered_identity(run, "reader"));
    retry_until_served(run, &endpoint("127.0.0.1:0"), &agent).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_of_ten_gigabytes_is_refused_at_the_size_limit() {
    let mut run = start_cluster().await;
    run.writer.put("prod/key", b"x", PutOptions::default()).await.unwrap();
    let memory = MemoryBaseline::measure(&mut run, 1);
    let node = first_node_address(&run);
    let client_endpoint = endpoint("127.0.0.1:0");
    let senders = [
        (
            "an agent",
            registered_identity(&run, "reader"),
            Code::TooLarge,
            REQUEST_BYTES_MAX,
        ),
        (
            "a stranger",
            unregistered_identity(),
            Code::UnknownKey,
            STRANGER_REQUEST_BYTES_MAX,
        ),
    ];
    for (sender, identity, code, bytes_max) in senders {
        let connection = connect(&client_endpoint, quic_config(&run, identity), node)
            .await
            .unwrap();
        let (mut send, mut receive) = connection.open_bi().await.unwrap();
        let (chunk, mut sent) = (vec![0x0a; 256 * 1024], 0);
        while sent < HUGE_BODY_BYTES && send.write_all(&chunk).await.is_ok() {
            sent += chunk.len();
        }
        let frame = receive.read_to_end(1 << 20).await.unwrap();
        let (error_code, message) = expect_error(symbolon_wire::reply::decode_response(frame).unwrap().0.result);
        println!("{sender}: refused after {sent} bytes: {message}");
        assert!(sent <= ACCEPTED_BYTES_MAX, "{sender}: {sent} bytes were taken");
        assert_eq!(error_code, code as u32, "{sender}: {message}");
        assert!(message.contains(&bytes_max.to_string()), "{sender}: {message}");
    }
    let growth = memory.growth_kib(&mut run);
    println!("node 1: {} KiB before, {growth} KiB more at most", memory.before_kib);
    assert!(growth < REJECTION_MEMORY_KIB_MAX, "{growth} KiB more than before");
    assert_still_serving(&run).await;
}

/// Sends `head` to node 1's HTTP port, then `chunk` repeatedly until the node closes the connection or the whole body
/// is sent. Returns the number of body bytes sent, and the response.
async fn send_endless_request(run: &RunningCluster, head: &str, chunk: &[u8]) -> (usize, Vec<u8>) {
    let stream = TcpStream::connect(run.cluster.http_address(1).unwrap()).await.unwrap();
    let (mut read, mut write) = stream.into_split();
    let answer = tokio::spawn(async move {
        let mut answer = Vec::new();
        // If the connection is cut, the part of the answer that arrived before is enough.
        let _ = read.read_to_end(&mut answer).await;
        answer
    });
    let mut sent = 0;
    let send_all = async {
        write.write_all(head.as_bytes()).await.unwrap();
        while sent < HUGE_BODY_BYTES && write.write_all(chunk).await.is_ok() {
            sent += chunk.len();
        }
    };
    let outcome = tokio::time::timeout(2 * CONNECT_TIMEOUT, send_all).await;
    assert!(outcome.is_ok(), "the node neither refuses it nor ends the connection");
    (sent, answer.await.unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_http_port_refuses_huge_bodies_and_endless_heads() {
    let mut run = start_cluster().await;
    run.writer.put("prod/key", b"x", PutOptions::default()).await.unwrap();
    let memory = MemoryBaseline::measure(&mut run, 1);
    let zeros = vec![0; 64 * 1024];
    let line = [b"x: ".as_slice(), &[b'y'; 1_000], b"\r\n"].concat();
    let bodies = [
        (
            "a stated length",
            format!("POST /metrics HTTP/1.1\r\nhost: n\r\ncontent-length: {HUGE_BODY_BYTES}\r\n\r\n"),
            &zeros,
        ),
        (
            "a read with one",
            format!("GET /health HTTP/1.1\r\nhost: n\r\ncontent-length: {HUGE_BODY_BYTES}\r\n\r\n"),
            &zeros,
        ),
        (
            "one chunk",
            format!("POST /health HTTP/1.1\r\nhost: n\r\ntransfer-encoding: chunked\r\n\r\n{HUGE_BODY_BYTES:x}\r\n"),
            &zeros,
        ),
        ("lines of a head", "GET /health HTTP/1.1\r\n".to_owned(), &line),
    ];
    for (case, head, chunk) in bodies {
        let (sent, answer) = send_endless_request(&run, &head, chunk).await;
        let answer = String::from_utf8_lossy(&answer);
        println!(
            "{case}: the node ended it after {sent} bytes: {}",
            answer.lines().next().unwrap_or_default()
        );
        assert!(sent <= ACCEPTED_BYTES_MAX, "{case}: {sent} bytes were taken");
    }
    let growth = memory.growth_kib(&mut run);
    println!("node 1: {} KiB before, {growth} KiB more at most", memory.before_kib);
    assert!(growth < REJECTION_MEMORY_KIB_MAX, "{growth} KiB more than before");
    assert_eq!(run.cluster.http(1, "/metrics").await.unwrap().status, 200);
    assert_still_serving(&run).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_thousand_slow_http_clients_take_few_descriptors_and_block_no_probe() {
    let mut run = start_cluster().await;
    let pid = run.cluster.pid(1).unwrap();
    let descriptors = || std::fs::read_dir(format!("/proc/{pid}/fd")).unwrap().count();
    let before = descriptors();
    let node = run.cluster.http_address(1).unwrap();
    let heads = [
        "GET /metrics HTTP/1.1\r\nx: ",
        "POST /metrics HTTP/1.1\r\ncontent-length: 10000000000\r\n\r\n",
        "",
    ];
    let (mut slow_clients, mut peak_descriptors) = (Vec::new(), 0);
    for number in 0..1_000 {
        let mut stream = TcpStream::connect(node).await.unwrap();
        // The write fails if the node has already given this connection's slot to another.
        let _ = stream.write_all(heads[number % heads.len()].as_bytes()).await;
        slow_clients.push(stream);
        if number % 100 == 99 {
            let health = run.cluster.http(1, "/health").await.unwrap();
            assert_eq!(health.status, 200, "after {number}");
            peak_descriptors = peak_descriptors.max(descriptors().saturating_sub(before));
        }
    }
    println!("1,000 dawdlers: {peak_descriptors} descriptors more than before at most");
    // 64 connections, replaced ones that a busy machine has not closed yet, and files that the store opens meanwhile.
    assert!(peak_descriptors <= 4 * 64, "{peak_descriptors} descriptors");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deep_messages_are_refused_again_and_again_in_bounded_memory() {
    let mut run = start_cluster().await;
    run.writer.put("prod/key", b"x", PutOptions::default()).await.unwrap();
    let memory = MemoryBaseline::measure(&mut run, 1);
    let node = first_node_address(&run);
    let client_endpoint = endpoint("127.0.0.1:0");
    let nested = |levels: usize| (0..levels).fold(Vec::new(), |inner, _| enclose(&inner));
    let senders = [
        ("an agent", registered_identity(&run, "reader"), REQUEST_BYTES_MAX),
        ("a stranger", unregistered_identity(), STRANGER_REQUEST_BYTES_MAX),
    ];
    for (sender, identity, bytes_max) in senders {
        let connection = connect(&client_endpoint, quic_config(&run, identity), node)
            .await
            .unwrap();
        let messages = [
            // Nested groups of an unknown field: as deep as a request can be.
            ("groups", [0xa3, 0x06].repeat(bytes_max / 2)),
            // Nested fields with correct lengths.
            ("fields", nested(10_000)),
            // A path that claims 10 GB.
            (
                "a claim",
                [&[0x0a, 0x06, 0x0a][..], &[0x80, 0xc8, 0xaf, 0xa0, 0x25]].concat(),
            ),
        ];
        for round in 0..100 {
            for (case, message) in &messages {
                let (code, error_message) = expect_error(send_request(&connection, message).await);
                assert_eq!(
                    code,
                    Code::Malformed as u32,
                    "{case} of {sender}, {round}: {error_message}"
                );
            }
        }
    }
    let growth = memory.growth_kib(&mut run);
    println!("node 1: {} KiB before, {growth} KiB more at most", memory.before_kib);
    assert!(growth < REJECTION_MEMORY_KIB_MAX, "{growth} KiB more than before");
    assert_still_serving(&run).await;
}

/// The number of requests that an agent sends concurrently on one connection, each without its last byte. They add up
/// to a quarter of a GiB.
const UNFINISHED_REQUESTS: usize = 250;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unfinished_requests_beyond_a_connections_budget_are_refused_and_others_served() {
    let mut run = start_cluster().await;
    run.writer.put("prod/key", b"x", PutOptions::default()).await.unwrap();
    let memory = MemoryBaseline::measure(&mut run, 1);
    let node = first_node_address(&run);
    let client_endpoint = endpoint("127.0.0.1:0");
    let connection = connect(
        &client_endpoint,
        quic_config(&run, registered_identity(&run, "writer")),
        node,
    )
    .await
    .unwrap();
    let partial_request = bytes::Bytes::from_static(&[0x0a; REQUEST_BYTES_MAX - 1]);
    let mut requests = JoinSet::new();
    for _ in 0..UNFINISHED_REQUESTS {
        let connection = connection.clone();
        let partial_request = partial_request.clone();
        requests.spawn(async move {
            let (mut send, mut receive) = connection.open_bi().await.unwrap();
            let mut answer = pin!(receive.read_to_end(1 << 20));
            // The node may refuse the request before it has received everything.
            let frame = tokio::select! {
                biased;
                _ = send.write_chunk(partial_request) => answer.await,
                early = &mut answer => early,
            };
            let frame = frame.unwrap();
            expect_error(symbolon_wire::reply::decode_response(frame).unwrap().0.result)
        });
    }
    let mut overloaded = 0;
    let mut timed_out = 0;
    let mut reads = tokio::time::interval(Duration::from_millis(200));
    while !requests.is_empty() {
        tokio::select! {
            Some(refused) = requests.join_next() => match refused.unwrap() {
                (code, _) if code == Code::Overloaded as u32 => overloaded += 1,
                (code, _) if code == Code::Timeout as u32 => timed_out += 1,
                (code, message) => panic!("SY{code:04}: {message}"),
            },
            _ = reads.tick() => assert_still_serving(&run).await,
        }
    }
    let growth = memory.growth_kib(&mut run);
    println!(
        "{overloaded} refused at once, {timed_out} after a while; node 1: {} KiB before, {growth} KiB more at most",
        memory.before_kib
    );
    assert!(timed_out > 0, "what fits is waited for");
    assert!(
        overloaded > UNFINISHED_REQUESTS / 2,
        "a flood that is not one: {overloaded} refused"
    );
    assert!(growth < REJECTION_MEMORY_KIB_MAX, "{growth} KiB more than before");
    assert_still_serving(&run).await;
}

/// Wraps `inner` in field 1, of type bytes.
fn enclose(inner: &[u8]) -> Vec<u8> {
    let (mut outer, mut length) = (vec![0x0a], inner.len());
    while length >= 0x80 {
        outer.push((length & 0x7f) as u8 | 0x80);
        length >>= 7;
    }
    outer.push(length as u8);
    outer.extend_from_slice(inner);
    outer
}

/// The number of unregistered clients that send streams with gaps: as many as the node has connection slots for.
const UNREGISTERED_CONNECTIONS: usize = 1_024;
/// The number of agent connections that send streams with gaps: one more than a single key may have.
const AGENT_CONNECTIONS: usize = 65;
/// How long each client tries to send on a stream, and then keeps its streams open.
const FILL_DURATION: Duration = Duration::from_secs(4);
/// The number of bytes that the clients try to make the node buffer for each stream.
const STREAM_FILL_BYTES: usize = 1024 * 1024;
/// The maximum memory that the node may use for streams with gaps, in KiB. It covers the flow control windows (64 KiB
/// for each unregistered client, 1 MiB for each connection of the agent), and the state and tasks of each connection.
const GAP_MEMORY_KIB_MAX: u64 = 1_024 * (64 + CONNECTION_KIB) + 64 * (1_024 + CONNECTION_KIB);
/// The memory allowed for the state and tasks of one connection, in KiB. With an unoptimised build, 1,024 connections
/// with four short requests each were measured at 73 KiB per connection.
const CONNECTION_KIB: u64 = 76;

/// Opens as many streams as the node allows, and sends as much as it accepts on each. Returns the number of streams.
async fn fill_streams(connection: quinn::Connection) -> usize {
    let body = bytes::Bytes::from_static(&[0x0a; STREAM_FILL_BYTES]);
    let mut open_streams = Vec::new();
    while let Ok(Ok((mut send, receive))) = tokio::time::timeout(FILL_DURATION, connection.open_bi()).await {
        let sent = tokio::time::timeout(FILL_DURATION, send.write_chunk(body.clone())).await;
        open_streams.push((send, receive));
        if sent.is_err() {
            break;
        }
    }
    // The node drops such requests after 10 s.
    tokio::time::sleep(FILL_DURATION).await;
    open_streams.len()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn streams_with_gaps_hold_no_more_than_their_windows() {
    let mut run = start_cluster().await;
    run.writer.put("prod/key", b"x", PutOptions::default()).await.unwrap();
    let memory = MemoryBaseline::measure(&mut run, 1);
    let node = first_node_address(&run);
    let passed = Arc::new(AtomicUsize::new(0));
    let lost = Arc::new(AtomicUsize::new(0));
    let client_endpoint = {
        let passed = Arc::clone(&passed);
        let lost = Arc::clone(&lost);
        // Drops every second full packet after the handshake; acknowledgements are short and pass.
        lossy::endpoint("127.0.0.1:0", move |datagram| {
            let is_full_packet = datagram.len() > 1_000 && datagram[0] & 0x80 == 0;
            let should_drop = is_full_packet && passed.load(Ordering::Relaxed) > lost.load(Ordering::Relaxed);
            let counter = if should_drop { &lost } else { &passed };
            counter.fetch_add(usize::from(is_full_packet), Ordering::Relaxed);
            should_drop
        })
    };
    // The client never considers a packet lost, so it does not fill the gaps, and it sends as fast as it can.
    let mut transport = quinn::TransportConfig::default();
    let mut congestion = quinn::congestion::CubicConfig::default();
    congestion.initial_window(1 << 30);
    transport
        .packet_threshold(u32::MAX)
        .time_threshold(10_000.0)
        .congestion_controller_factory(Arc::new(congestion));
    let transport = Arc::new(transport);
    let handshake_limit = Arc::new(Semaphore::new(64));
    let mut clients = JoinSet::new();
    for (count, identity) in [
        (UNREGISTERED_CONNECTIONS, unregistered_identity()),
        (AGENT_CONNECTIONS, registered_identity(&run, "writer")),
    ] {
        let mut client = quic_config(&run, identity);
        client.transport_config(Arc::clone(&transport));
        for _ in 0..count {
            let client_endpoint = client_endpoint.clone();
            let client = client.clone();
            let handshake_limit = Arc::clone(&handshake_limit);
            clients.spawn(async move {
                let permit = handshake_limit.acquire_owned().await.unwrap();
                let connect_result = connect(&client_endpoint, client, node).await;
                drop(permit);
                match connect_result {
                    Ok(connection) => fill_streams(connection).await,
                    Err(_) => 0,
                }
            });
        }
    }
    let mut open_streams = 0;
    let mut agent_reads = 0;
    while !clients.is_empty() {
        while let Some(stream_count) = clients.try_join_next() {
            open_streams += stream_count.unwrap();
        }
        assert_still_serving(&run).await;
        agent_reads += 1;
    }
    let growth = memory.growth_kib(&mut run);
    let dropped_datagrams = lost.load(Ordering::Relaxed);
    println!(
        "{open_streams} streams; {dropped_datagrams} datagrams left out, {} sent; node 1: {} KiB before, {growth} KiB more at most; an agent \
         connected anew and read {agent_reads} times",
        passed.load(Ordering::Relaxed),
        memory.before_kib
    );
    assert!(
        dropped_datagrams > 20_000,
        "a flood that is not one: {dropped_datagrams} datagrams left out"
    );
    assert!(growth < GAP_MEMORY_KIB_MAX, "{growth} KiB more than before");
    assert_still_serving(&run).await;
}
