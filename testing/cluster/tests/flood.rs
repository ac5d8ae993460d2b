//! Tests floods, most of them from unregistered clients. The node's memory stays bounded, and it keeps serving.

use crate::common::flooding::{
    CONNECT_TIMEOUT, MemoryBaseline, check_served, connect, endpoint, first_node_address, quic_config, resident_kib,
    retry_until_served,
};
use crate::common::{
    RunningCluster, lossy, number_from_env, registered_identity, start_busy_cluster, tls_config, unregistered_identity,
    wait_until,
};
use quinn::crypto::rustls::QuicClientConfig;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use symbolon_client::PutOptions;
use symbolon_devcluster::Spec;
use symbolon_wire::frame::{ALPN_CLIENT, server_name};
use symbolon_wire::limits::STRANGER_REQUEST_BYTES_MAX;
use tokio::task::JoinSet;

/// The number of concurrent connection attempts, which is more than the node keeps open for unregistered clients.
const CONNECTIONS: usize = 1_500;
/// The number of client endpoints from which the connections are attempted.
const ENDPOINTS: usize = 8;
/// The maximum memory that a flood of unfinished requests may cost a node, in KiB: its budgets and flow control
/// windows, and 1,024 connections.
const GROWTH_KIB_MAX: u64 = 192 * 1024;

/// The number of connections that unregistered clients attempt concurrently in a `Flood`.
const CONCURRENT_ATTEMPTS: usize = 256;
/// The maximum memory that a flood of connections may cost a node, in KiB: 4,096 connections, including closed ones, at
/// 24 KiB each, and 8 MiB for buffered incoming data.
const FLOOD_KIB_MAX: u64 = 4_096 * 24 + 8 * 1024;

/// Opens a connection and sends unfinished requests on as many streams as the node allows. Returns whether any stream
/// was opened.
async fn hold_streams_open(
    endpoint: quinn::Endpoint,
    config: quinn::ClientConfig,
    node: SocketAddr,
    name: String,
) -> bool {
    let Ok(connecting) = endpoint.connect_with(config, node, &name) else {
        return false;
    };
    let Ok(Ok(connection)) = tokio::time::timeout(Duration::from_secs(20), connecting).await else {
        return false;
    };
    let mut open_streams = Vec::new();
    let partial_request = vec![0x0a; STRANGER_REQUEST_BYTES_MAX - 1];
    while let Ok(Ok((mut send, receive))) = tokio::time::timeout(Duration::from_millis(500), connection.open_bi()).await
    {
        let sent = tokio::time::timeout(Duration::from_millis(500), send.write_all(&partial_request)).await;
        open_streams.push((send, receive));
        if sent.is_err() || open_streams.len() > 64 {
            break;
        }
    }
    tokio::time::sleep(Duration::from_secs(6)).await;
    !open_streams.is_empty()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unfinished_requests_of_strangers_take_bounded_memory_and_agents_are_served() {
    let mut run = start_busy_cluster(Spec::default()).await;
    run.writer.put("prod/key", b"x", PutOptions::default()).await.unwrap();
    run.reader.get("prod/key", None, "").await.unwrap();
    let before = resident_kib(&mut run, 1);

    let node: SocketAddr = run.operator.roster().nodes[0].address.parse().unwrap();
    let crypto = QuicClientConfig::try_from(tls_config(&run, unregistered_identity(), ALPN_CLIENT)).unwrap();
    let client = quinn::ClientConfig::new(Arc::new(crypto));
    let endpoints: Vec<quinn::Endpoint> = (0..ENDPOINTS)
        .map(|_| quinn::Endpoint::client("127.0.0.1:0".parse().unwrap()).unwrap())
        .collect();
    let mut flood = JoinSet::new();
    for number in 0..CONNECTIONS {
        let endpoint = endpoints[number % ENDPOINTS].clone();
        flood.spawn(hold_streams_open(endpoint, client.clone(), node, server_name(1)));
    }

    let mut peak = before;
    let mut holding_connections = 0;
    let mut served = 0;
    let mut refused = 0;
    let started = Instant::now();
    let mut reads = tokio::time::interval(Duration::from_millis(200));
    loop {
        tokio::select! {
            done = flood.join_next() => match done {
                Some(done) => holding_connections += usize::from(done.unwrap()),
                None => break,
            },
            _ = reads.tick() => {
                match run.reader.get("prod/key", None, "").await {
                    Ok(opened) => { assert_eq!(opened.value.expose(), b"x"); served += 1 }
                    Err(_) => refused += 1,
                }
                peak = peak.max(resident_kib(&mut run, 1));
            }
        }
    }
    let growth = peak - before;
    println!(
        "{holding_connections} of {CONNECTIONS} held streams open for {:.0} s; node 1: {before} KiB before, {growth} KiB more at most; \
         {served} reads served, {refused} refused",
        started.elapsed().as_secs_f64()
    );
    assert!(
        holding_connections > 100,
        "a flood that is not one: {holding_connections} connections"
    );
    assert!(growth < GROWTH_KIB_MAX, "{growth} KiB more than before");
    assert!(served > 0 && refused == 0, "{served} reads served, {refused} refused");
    // Afterwards the node accepts new connections as before.
    run.reader.get("prod/key", None, "").await.unwrap();
    let new_operator = run.cluster.operator().await.unwrap();
    assert!(new_operator.status().await.iter().all(|(_, status)| status.is_ok()));
}

/// A flood of unregistered clients that connect from many addresses, send no request, and stay connected for as long as
/// the node allows.
struct Flood {
    attempts: Arc<AtomicUsize>,
    connections: Arc<AtomicUsize>,
    _tasks: JoinSet<()>,
}

impl Flood {
    fn start(run: &RunningCluster, addresses: &[String]) -> Self {
        let client = quic_config(run, unregistered_identity());
        let node = first_node_address(run);
        let endpoints: Vec<_> = addresses.iter().map(|address| endpoint(address)).collect();
        let endpoints = Arc::new(endpoints);
        let attempts = Arc::new(AtomicUsize::new(0));
        let connections = Arc::new(AtomicUsize::new(0));
        let mut tasks = JoinSet::new();
        for _ in 0..CONCURRENT_ATTEMPTS {
            let attempts = Arc::clone(&attempts);
            let connections = Arc::clone(&connections);
            let endpoints = Arc::clone(&endpoints);
            let client = client.clone();
            tasks.spawn(async move {
                let mut open_connections = JoinSet::new();
                loop {
                    let number = attempts.fetch_add(1, Ordering::Relaxed);
                    let endpoint = &endpoints[number % endpoints.len()];
                    if let Ok(connection) = connect(endpoint, client.clone(), node).await {
                        connections.fetch_add(1, Ordering::Relaxed);
                        open_connections.spawn(async move { connection.closed().await });
                    }
                    while open_connections.try_join_next().is_some() {}
                }
            });
        }
        Self {
            attempts,
            connections,
            _tasks: tasks,
        }
    }

    fn connection_count(&self) -> usize {
        self.connections.load(Ordering::Relaxed)
    }

    fn attempt_count(&self) -> usize {
        self.attempts.load(Ordering::Relaxed)
    }
}

/// Floods node 1 from `addresses` until at least `min_connections` unregistered clients have connected. Checks that
/// agents can connect and read meanwhile, and that a killed node rejoins, which needs an answer from node 1.
async fn check_service_during_flood(min_connections: usize, addresses: &[String]) {
    let mut run = start_busy_cluster(Spec::default()).await;
    run.writer.put("prod/key", b"x", PutOptions::default()).await.unwrap();
    let memory = MemoryBaseline::measure(&mut run, 1);
    let agent = quic_config(&run, registered_identity(&run, "reader"));
    let client_endpoint = endpoint("127.0.0.1:0");
    let leader = run.cluster.leader(&run.operator).await.unwrap();
    let restarted_node = if leader == 2 { 3 } else { 2 };
    let started = Instant::now();
    let flood = Flood::start(&run, addresses);
    let mut agent_connections = 0;
    let mut retries = 0;
    let mut rejoin_time = None;
    let mut killed_at = None;
    while flood.connection_count() < min_connections || rejoin_time.is_none() {
        assert!(
            started.elapsed() < 4 * CONNECT_TIMEOUT,
            "{} entered; back: {rejoin_time:?}\n{}",
            flood.connection_count(),
            run.logs()
        );
        retries += retry_until_served(&run, &client_endpoint, &agent).await;
        agent_connections += 1;
        wait_until("a read", CONNECT_TIMEOUT, async || {
            let read = run.reader.get("prod/key", None, "").await;
            read.is_ok_and(|opened| opened.value.expose() == b"x")
        })
        .await;
        match killed_at {
            // From here on, all connection slots are taken.
            None if flood.connection_count() > 2_000 => {
                run.cluster.kill(restarted_node).unwrap();
                run.cluster.start(restarted_node).unwrap();
                killed_at = Some(Instant::now());
            }
            Some(since) if rejoin_time.is_none() && run.cluster.is_ready(restarted_node).await.unwrap_or(false) => {
                rejoin_time = Some(since.elapsed());
            }
            _ => {}
        }
    }
    let connected = flood.connection_count();
    let growth = memory.growth_kib(&mut run);
    let seconds = started.elapsed().as_secs_f64();
    let attempts = flood.attempt_count();
    drop(flood);
    println!(
        "{connected} of {attempts} strangers from {} addresses entered in {seconds:.0} s; node 1: {} KiB before, {growth} KiB more \
         at most; an agent connected anew {agent_connections} times and had to try again {retries} times; node {restarted_node} was back \
         after {:.1} s",
        addresses.len(),
        memory.before_kib,
        rejoin_time.unwrap_or_default().as_secs_f64()
    );
    assert!(growth < FLOOD_KIB_MAX, "{growth} KiB more than before");
    run.writer.put("prod/key", b"y", PutOptions::default()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn agents_and_a_node_get_in_while_thousands_of_strangers_connect_from_one_address() {
    check_service_during_flood(
        number_from_env("SYMBOLON_STRANGERS", 3_000),
        &["127.0.0.1:0".to_owned()],
    )
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: make test-long"]
async fn agents_and_a_node_get_in_while_strangers_connect_from_more_addresses_than_there_are_places() {
    let addresses: Vec<String> = (0..1_250)
        .map(|n| format!("127.0.{}.{}:0", 1 + n / 250, 1 + n % 250))
        .collect();
    check_service_during_flood(number_from_env("SYMBOLON_STRANGERS", 3_000), &addresses).await;
}

/// The number of handshakes that are started and abandoned, each from its own socket. It is three times as many as the
/// node has slots for.
const ABANDONED_HANDSHAKES: usize = 1_500;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn handshakes_that_are_left_half_done_keep_nobody_out() {
    let mut run = start_busy_cluster(Spec::default()).await;
    run.writer.put("prod/key", b"x", PutOptions::default()).await.unwrap();
    let memory = MemoryBaseline::measure(&mut run, 1);
    let node = first_node_address(&run);
    let agent = quic_config(&run, registered_identity(&run, "reader"));
    let client_endpoint = endpoint("127.0.0.1:0");
    let client = quic_config(&run, unregistered_identity());
    let completed = Arc::new(AtomicUsize::new(0));
    let mut handshakes = JoinSet::new();
    for _ in 0..ABANDONED_HANDSHAKES {
        let client = client.clone();
        let completed = Arc::clone(&completed);
        let sent = AtomicUsize::new(0);
        handshakes.spawn(async move {
            // Sends two datagrams of a first message, and the same again with the token that validates the address;
            // then nothing.
            let endpoint = lossy::endpoint("127.0.0.1:0", move |_| sent.fetch_add(1, Ordering::Relaxed) >= 4);
            let result = tokio::time::timeout(Duration::from_secs(6), connect(&endpoint, client, node)).await;
            completed.fetch_add(usize::from(matches!(result, Ok(Ok(_)))), Ordering::Relaxed);
        });
        // A pause, so that the node's socket does not drop them.
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    let (mut agent_connections, mut peak_connections) = (0, 0);
    while !handshakes.is_empty() {
        while handshakes.try_join_next().is_some() {}
        check_served(&client_endpoint, agent.clone(), node).await.unwrap();
        agent_connections += 1;
        peak_connections = peak_connections.max(connections(&run).await);
    }
    let completed = completed.load(Ordering::Relaxed);
    let growth = memory.growth_kib(&mut run);
    println!(
        "{ABANDONED_HANDSHAKES} connections, {completed} of them whole; the node worked on {peak_connections} at most; {growth} KiB more than before; an \
         agent connected anew {agent_connections} times"
    );
    assert!(
        peak_connections > 256,
        "a flood that is not one: {peak_connections} connections"
    );
    assert!(
        peak_connections - completed as u64 <= 512 + 64,
        "{peak_connections} connections, {completed} of them whole"
    );
    assert!(growth < FLOOD_KIB_MAX, "{growth} KiB more than before");
}

/// Returns the number of connections that node 1 is handling, from its metrics.
async fn connections(run: &RunningCluster) -> u64 {
    let metrics = run.cluster.http(1, "/metrics").await.unwrap().body;
    let line = metrics
        .lines()
        .find_map(|line| line.strip_prefix("symbolon_connections "));
    line.unwrap().parse().unwrap()
}
