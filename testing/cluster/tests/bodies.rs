//! Messages that are endless, have gaps or are nested deeply: the node refuses them at a bounded cost and serves on.

use crate::common::flooding::{IN_TIME, Memory, ask, endpoint, enter, first_node, gets_in, quic};
use crate::common::{Running, known, lossy, running, stranger};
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

/// Claimed length of an endless body, bytes.
const BODY: usize = 10_000_000_000;
/// How much of such a body a node may take before it refuses: the largest request, a window, and the buffers of both
/// systems.
const TAKEN_MAX: usize = REQUEST_BYTES_MAX + 16 * 1024 * 1024;
/// Memory that a node may need for messages that it refuses, KiB: a client's budget, its windows, and what the
/// allocator keeps.
const REFUSED_KIB_MAX: u64 = 64 * 1024;

fn refusal(answer: Option<response::Result>) -> (u32, String) {
    match answer {
        Some(response::Result::Error(refused)) => (refused.code, refused.message),
        other => panic!("not refused: {other:?}"),
    }
}

async fn still_serves(run: &Running) {
    let opened = run.reader.get("prod/key", None, "").await.unwrap();
    assert_eq!(opened.value.expose(), b"x");
    let agent = quic(run, known(run, "reader"));
    gets_in(run, &endpoint("127.0.0.1:0"), &agent).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_of_ten_gigabytes_is_refused_at_the_size_limit() {
    let mut run = running().await;
    run.writer.put("prod/key", b"x", PutOptions::default()).await.unwrap();
    let memory = Memory::of(&mut run, 1);
    let node = first_node(&run);
    let own = endpoint("127.0.0.1:0");
    let senders = [
        ("an agent", known(&run, "reader"), Code::TooLarge, REQUEST_BYTES_MAX),
        ("a stranger", stranger(), Code::UnknownKey, STRANGER_REQUEST_BYTES_MAX),
    ];
    for (who, identity, code, bytes_max) in senders {
        let connection = enter(&own, quic(&run, identity), node).await.unwrap();
        let (mut send, mut receive) = connection.open_bi().await.unwrap();
        let (chunk, mut sent) = (vec![0x0a; 256 * 1024], 0);
        while sent < BODY && send.write_all(&chunk).await.is_ok() {
            sent += chunk.len();
        }
        let frame = receive.read_to_end(1 << 20).await.unwrap();
        let (refused, message) = refusal(symbolon_wire::reply::decode_response(frame).unwrap().0.result);
        println!("{who}: refused after {sent} bytes: {message}");
        assert!(sent <= TAKEN_MAX, "{who}: {sent} bytes were taken");
        assert_eq!(refused, code as u32, "{who}: {message}");
        assert!(message.contains(&bytes_max.to_string()), "{who}: {message}");
    }
    let growth = memory.growth_kib(&mut run);
    println!("node 1: {} KiB before, {growth} KiB more at most", memory.before_kib);
    assert!(growth < REFUSED_KIB_MAX, "{growth} KiB more than before");
    still_serves(&run).await;
}

/// Sends `head`, then `chunk` repeatedly until the node ends the connection or the whole body is sent.
async fn pour(run: &Running, head: &str, chunk: &[u8]) -> (usize, Vec<u8>) {
    let stream = TcpStream::connect(run.cluster.http_address(1).unwrap()).await.unwrap();
    let (mut read, mut write) = stream.into_split();
    let answer = tokio::spawn(async move {
        let mut answer = Vec::new();
        // If the connection is cut, the part of the answer that arrived before is enough.
        let _ = read.read_to_end(&mut answer).await;
        answer
    });
    let mut sent = 0;
    let pouring = async {
        write.write_all(head.as_bytes()).await.unwrap();
        while sent < BODY && write.write_all(chunk).await.is_ok() {
            sent += chunk.len();
        }
    };
    let ended = tokio::time::timeout(2 * IN_TIME, pouring).await;
    assert!(ended.is_ok(), "the node neither refuses it nor ends the connection");
    (sent, answer.await.unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_http_port_refuses_huge_bodies_and_endless_heads() {
    let mut run = running().await;
    run.writer.put("prod/key", b"x", PutOptions::default()).await.unwrap();
    let memory = Memory::of(&mut run, 1);
    let zeros = vec![0; 64 * 1024];
    let line = [b"x: ".as_slice(), &[b'y'; 1_000], b"\r\n"].concat();
    let bodies = [
        (
            "a stated length",
            format!("POST /metrics HTTP/1.1\r\nhost: n\r\ncontent-length: {BODY}\r\n\r\n"),
            &zeros,
        ),
        (
            "a read with one",
            format!("GET /health HTTP/1.1\r\nhost: n\r\ncontent-length: {BODY}\r\n\r\n"),
            &zeros,
        ),
        (
            "one chunk",
            format!("POST /health HTTP/1.1\r\nhost: n\r\ntransfer-encoding: chunked\r\n\r\n{BODY:x}\r\n"),
            &zeros,
        ),
        ("lines of a head", "GET /health HTTP/1.1\r\n".to_owned(), &line),
    ];
    for (what, head, chunk) in bodies {
        let (sent, answer) = pour(&run, &head, chunk).await;
        let answer = String::from_utf8_lossy(&answer);
        println!(
            "{what}: the node ended it after {sent} bytes: {}",
            answer.lines().next().unwrap_or_default()
        );
        assert!(sent <= TAKEN_MAX, "{what}: {sent} bytes were taken");
    }
    let growth = memory.growth_kib(&mut run);
    println!("node 1: {} KiB before, {growth} KiB more at most", memory.before_kib);
    assert!(growth < REFUSED_KIB_MAX, "{growth} KiB more than before");
    assert_eq!(run.cluster.http(1, "/metrics").await.unwrap().status, 200);
    still_serves(&run).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_thousand_slow_http_clients_take_few_descriptors_and_block_no_probe() {
    let mut run = running().await;
    let pid = run.cluster.pid(1).unwrap();
    let descriptors = || std::fs::read_dir(format!("/proc/{pid}/fd")).unwrap().count();
    let before = descriptors();
    let node = run.cluster.http_address(1).unwrap();
    let heads = [
        "GET /metrics HTTP/1.1\r\nx: ",
        "POST /metrics HTTP/1.1\r\ncontent-length: 10000000000\r\n\r\n",
        "",
    ];
    let (mut dawdlers, mut most) = (Vec::new(), 0);
    for number in 0..1_000 {
        let mut stream = TcpStream::connect(node).await.unwrap();
        // The write fails if the node has already given this connection's place to another.
        let _ = stream.write_all(heads[number % heads.len()].as_bytes()).await;
        dawdlers.push(stream);
        if number % 100 == 99 {
            let probed = run.cluster.http(1, "/health").await.unwrap();
            assert_eq!(probed.status, 200, "after {number}");
            most = most.max(descriptors().saturating_sub(before));
        }
    }
    println!("1,000 dawdlers: {most} descriptors more than before at most");
    // 64 connections, replaced ones that a busy machine has not closed yet, and files that the store opens meanwhile.
    assert!(most <= 4 * 64, "{most} descriptors");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deep_messages_are_refused_again_and_again_in_bounded_memory() {
    let mut run = running().await;
    run.writer.put("prod/key", b"x", PutOptions::default()).await.unwrap();
    let memory = Memory::of(&mut run, 1);
    let node = first_node(&run);
    let own = endpoint("127.0.0.1:0");
    let nested = |levels: usize| (0..levels).fold(Vec::new(), |inner, _| enclose(&inner));
    let senders = [
        ("an agent", known(&run, "reader"), REQUEST_BYTES_MAX),
        ("a stranger", stranger(), STRANGER_REQUEST_BYTES_MAX),
    ];
    for (who, identity, bytes_max) in senders {
        let connection = enter(&own, quic(&run, identity), node).await.unwrap();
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
            for (what, message) in &messages {
                let (code, said) = refusal(ask(&connection, message).await);
                assert_eq!(code, Code::Malformed as u32, "{what} of {who}, {round}: {said}");
            }
        }
    }
    let growth = memory.growth_kib(&mut run);
    println!("node 1: {} KiB before, {growth} KiB more at most", memory.before_kib);
    assert!(growth < REFUSED_KIB_MAX, "{growth} KiB more than before");
    still_serves(&run).await;
}

/// Number of requests that an agent sends at once on one connection, each without its last byte: a quarter of a GiB.
const ENDLESS: usize = 250;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unfinished_requests_beyond_a_connections_budget_are_refused_and_others_served() {
    let mut run = running().await;
    run.writer.put("prod/key", b"x", PutOptions::default()).await.unwrap();
    let memory = Memory::of(&mut run, 1);
    let node = first_node(&run);
    let own = endpoint("127.0.0.1:0");
    let connection = enter(&own, quic(&run, known(&run, "writer")), node).await.unwrap();
    let most = bytes::Bytes::from_static(&[0x0a; REQUEST_BYTES_MAX - 1]);
    let mut asking = JoinSet::new();
    for _ in 0..ENDLESS {
        let connection = connection.clone();
        let most = most.clone();
        asking.spawn(async move {
            let (mut send, mut receive) = connection.open_bi().await.unwrap();
            let mut answer = pin!(receive.read_to_end(1 << 20));
            // The node may refuse the request before it has received everything.
            let frame = tokio::select! {
                biased;
                _ = send.write_chunk(most) => answer.await,
                early = &mut answer => early,
            };
            let frame = frame.unwrap();
            refusal(symbolon_wire::reply::decode_response(frame).unwrap().0.result)
        });
    }
    let mut beyond = 0;
    let mut late = 0;
    let mut reads = tokio::time::interval(Duration::from_millis(200));
    while !asking.is_empty() {
        tokio::select! {
            Some(refused) = asking.join_next() => match refused.unwrap() {
                (code, _) if code == Code::Overloaded as u32 => beyond += 1,
                (code, _) if code == Code::Timeout as u32 => late += 1,
                (code, message) => panic!("SY{code:04}: {message}"),
            },
            _ = reads.tick() => still_serves(&run).await,
        }
    }
    let growth = memory.growth_kib(&mut run);
    println!(
        "{beyond} refused at once, {late} after a while; node 1: {} KiB before, {growth} KiB more at most",
        memory.before_kib
    );
    assert!(late > 0, "what fits is waited for");
    assert!(beyond > ENDLESS / 2, "a flood that is not one: {beyond} refused");
    assert!(growth < REFUSED_KIB_MAX, "{growth} KiB more than before");
    still_serves(&run).await;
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

/// As many strangers as the node has places for, and one more agent connection than one key may have.
const GAPPY_STRANGERS: usize = 1_024;
const GAPPY_AGENTS: usize = 65;
/// How long each client tries to send on a stream, and then keeps its streams open.
const FILLING: Duration = Duration::from_secs(4);
/// Bytes that they try to make the node hold for each stream.
const GAPPY_BYTES: usize = 1024 * 1024;
/// Memory that the node may use for them, KiB: the windows (64 KiB for each stranger, 1 MiB for each connection of the
/// agent), and the state and tasks of each connection.
const GAPPY_KIB_MAX: u64 = 1_024 * (64 + CONNECTION_KIB) + 64 * (1_024 + CONNECTION_KIB);
/// Measured with an unoptimised build: 1,024 connections with four short requests each take 73 KiB each.
const CONNECTION_KIB: u64 = 76;

/// Opens as many streams as the node allows, and sends as much as it accepts on each.
async fn fill(connection: quinn::Connection) -> usize {
    let body = bytes::Bytes::from_static(&[0x0a; GAPPY_BYTES]);
    let mut held = Vec::new();
    while let Ok(Ok((mut send, receive))) = tokio::time::timeout(FILLING, connection.open_bi()).await {
        let sent = tokio::time::timeout(FILLING, send.write_chunk(body.clone())).await;
        held.push((send, receive));
        if sent.is_err() {
            break;
        }
    }
    // The node drops such requests after 10 s.
    tokio::time::sleep(FILLING).await;
    held.len()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn streams_with_gaps_hold_no_more_than_their_windows() {
    let mut run = running().await;
    run.writer.put("prod/key", b"x", PutOptions::default()).await.unwrap();
    let memory = Memory::of(&mut run, 1);
    let node = first_node(&run);
    let passed = Arc::new(AtomicUsize::new(0));
    let lost = Arc::new(AtomicUsize::new(0));
    let own = {
        let passed = Arc::clone(&passed);
        let lost = Arc::clone(&lost);
        // Drops every second full packet after the handshake; acknowledgements are short and pass.
        lossy::endpoint("127.0.0.1:0", move |datagram| {
            let full = datagram.len() > 1_000 && datagram[0] & 0x80 == 0;
            let loses = full && passed.load(Ordering::Relaxed) > lost.load(Ordering::Relaxed);
            let counter = if loses { &lost } else { &passed };
            counter.fetch_add(usize::from(full), Ordering::Relaxed);
            loses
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
    let entering = Arc::new(Semaphore::new(64));
    let mut filling = JoinSet::new();
    for (count, identity) in [(GAPPY_STRANGERS, stranger()), (GAPPY_AGENTS, known(&run, "writer"))] {
        let mut client = quic(&run, identity);
        client.transport_config(Arc::clone(&transport));
        for _ in 0..count {
            let own = own.clone();
            let client = client.clone();
            let entering = Arc::clone(&entering);
            filling.spawn(async move {
                let turn = entering.acquire_owned().await.unwrap();
                let entered = enter(&own, client, node).await;
                drop(turn);
                match entered {
                    Ok(connection) => fill(connection).await,
                    Err(_) => 0,
                }
            });
        }
    }
    let mut open = 0;
    let mut times = 0;
    while !filling.is_empty() {
        while let Some(held) = filling.try_join_next() {
            open += held.unwrap();
        }
        still_serves(&run).await;
        times += 1;
    }
    let growth = memory.growth_kib(&mut run);
    let held = lost.load(Ordering::Relaxed);
    println!(
        "{open} streams; {held} datagrams left out, {} sent; node 1: {} KiB before, {growth} KiB more at most; an agent \
         connected anew and read {times} times",
        passed.load(Ordering::Relaxed),
        memory.before_kib
    );
    assert!(held > 20_000, "a flood that is not one: {held} datagrams left out");
    assert!(growth < GAPPY_KIB_MAX, "{growth} KiB more than before");
    still_serves(&run).await;
}
