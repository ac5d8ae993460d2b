//! `demo --regions`: five nodes in three regions, with relays between them that add the delay of the distance.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use symbolon_cli_common::failure::{DONE, Error, file, local};
use symbolon_cli_common::output::{Output, Record};
use symbolon_cli_common::settings::write_context;
use symbolon_client::{Client, PutOptions};
use symbolon_devcluster::limits::READY_TIMEOUT;
use symbolon_devcluster::{Cluster, Relays, Spec, TokenKind};
use symbolon_wire::codes::Exit;
use tokio::time::sleep;

use super::runner::DemoRunner;

const POLICY: &str = "@id(\"operators\") permit(principal in Group::\"operators\", action, resource);\n";
/// The names of the demo's simulated regions. The nodes are assigned to them in turn, so the first two regions have two
/// nodes each.
const REGIONS: [&str; 3] = ["eu-west", "us-east", "ap-northeast"];
/// The client's region.
const CLIENT_REGION: &str = "eu-west";
const SECRET: &str = "prod/db/password";
/// The number of reads or writes whose median is reported as the latency.
const SAMPLES: usize = 100;
/// The region whose nodes the demo kills.
const LOST_REGION: &str = "us-east";
/// How long the demo generates load before it takes a region down, and again afterwards.
const LOAD_DURATION: Duration = Duration::from_secs(5);
/// The number of reading workers, and also the number of writing workers.
const WORKERS: usize = 8;

const TITLES: [&str; 4] = [
    "five nodes in three regions",
    "cross-region latency",
    "a region is lost under load",
    "latency without that region",
];

/// Returns the one-way delay between the public clouds' regions of these names: half of the published round-trip time.
fn one_way_delay(from: &str, to: &str) -> Duration {
    let ms = match (from, to) {
        _ if from == to => 0.3,
        ("eu-west", "us-east") | ("us-east", "eu-west") => 34.0,
        ("us-east", "ap-northeast") | ("ap-northeast", "us-east") => 73.0,
        _ => 101.0,
    };
    Duration::from_secs_f64(ms / 1000.0)
}

struct DemoState {
    runner: DemoRunner,
    cluster: Cluster,
    client: Client,
    _relays: Relays,
}

/// Runs the demo of a cluster that spans several regions, and returns exit code 0 only if every step succeeded.
pub(super) async fn run_demo() -> Result<u8, Error> {
    let root = tempfile::tempdir().map_err(|error| local(format!("cannot create a temp directory: {error}")))?;
    let runner = DemoRunner::new(root.path(), &root.path().join("config.toml"));
    let [first, ..] = TITLES;
    let start = runner.begin_step(first)?;
    let mut state = set_up(runner, root.path()).await?;
    state
        .runner
        .record_success(first, start, "losing any region leaves three of five")?;
    for (number, title) in TITLES.iter().enumerate().skip(1) {
        let start = state.runner.begin_step(title)?;
        let result = match number {
            2 => lose_region(&mut state).await,
            _ => measure(&mut state).await,
        };
        if !state.runner.record_result(title, start, result)? {
            break;
        }
    }
    let succeeded = state.runner.finish(TITLES.len())?;
    state.cluster.stop_all().await?;
    Ok(if succeeded { DONE } else { Exit::Failure as u8 })
}

async fn set_up(runner: DemoRunner, root: &Path) -> Result<DemoState, Error> {
    let token = match symbolon_devcluster::softhsm_installed() {
        true => TokenKind::SoftHsm,
        false => TokenKind::Software,
    };
    let spec = Spec {
        token,
        nodes: 5,
        regions: &REGIONS,
        relayed: true,
        round_trip_ms: 210,
        ..Spec::default()
    };
    let mut cluster = Cluster::create(root.join("cluster"), spec).await?;
    let relays = cluster.start_relays(&REGIONS, CLIENT_REGION, one_way_delay)?;
    cluster.start_all(READY_TIMEOUT).await?;
    let identity = cluster.paths().identity("op-1");
    write_context(&root.join("config.toml"), "demo", cluster.endpoint(), &identity)?;
    let policy = root.join("operators.cedar");
    std::fs::write(&policy, POLICY).map_err(|error| file(&policy, &error))?;
    runner
        .run_checked_quietly(&["policy", "apply", "operators.cedar"])
        .await?;
    runner.run_checked(&["put", SECRET, "-"], Some(b"hunter2")).await?;
    runner.run_checked(&["status"], None).await?;
    let client = cluster.operator().await?;
    Ok(DemoState {
        runner,
        cluster,
        client,
        _relays: relays,
    })
}

/// Returns a node's region.
fn region(node: u16) -> &'static str {
    let name = REGIONS.iter().cycle().nth(usize::from(node).saturating_sub(1));
    name.copied().unwrap_or_default()
}

/// Returns the read latency and the write latency that network distance alone causes between a client in
/// `CLIENT_REGION` and `nodes`.
fn network_latency(nodes: &[u16], leader: u16, threshold: usize) -> Option<(Duration, Duration)> {
    let nth = |mut times: Vec<Duration>, nth: usize| {
        times.sort_unstable();
        times.get(nth.checked_sub(1)?).copied()
    };
    let client_region = CLIENT_REGION;
    let leader_region = region(leader);
    let read = nodes
        .iter()
        .map(|node| 2 * one_way_delay(client_region, region(*node)))
        .collect();
    let committed = nodes
        .iter()
        .map(|node| 2 * one_way_delay(leader_region, region(*node)))
        .collect();
    // The leader notifies the nodes that the write is committed, and the client waits until t of them confirm it.
    let confirmed = nodes
        .iter()
        .map(|node| one_way_delay(leader_region, region(*node)) + one_way_delay(region(*node), client_region))
        .collect();
    let write = one_way_delay(client_region, leader_region) + nth(committed, threshold)? + nth(confirmed, threshold)?;
    Some((nth(read, threshold)?, write))
}

/// Runs an operation `SAMPLES` times in sequence, and returns the median duration.
async fn median_latency(mut work: impl AsyncFnMut() -> Result<(), Error>) -> Result<Duration, Error> {
    // Warm up: connections and sessions must exist before the measurement.
    for _ in 0..3 {
        work().await?;
    }
    let mut durations = Vec::with_capacity(SAMPLES);
    for _ in 0..SAMPLES {
        let start = Instant::now();
        work().await?;
        durations.push(start.elapsed());
    }
    durations.sort_unstable();
    durations
        .get(SAMPLES / 2)
        .copied()
        .ok_or_else(|| local("nothing was measured"))
}

async fn measure(state: &mut DemoState) -> Result<String, Error> {
    let DemoState { client, cluster, .. } = state;
    let leader = cluster.leader(client).await?;
    let mut nodes = Vec::new();
    for node in cluster.nodes() {
        if cluster.is_running(node)? {
            nodes.push(node);
        }
    }
    let network = network_latency(&nodes, leader, usize::from(client.roster().threshold));
    let (network_read, network_write) = network.ok_or_else(|| local("too few nodes are running"))?;
    let read = median_latency(async || client.get(SECRET, None, "").await.map(|_| ())).await?;
    let put = async || client.put(SECRET, b"hunter2", PutOptions::default()).await.map(|_| ());
    let write = median_latency(put).await?;
    let row = |operation: &str, network: Duration, measured: Duration, route: String| {
        Record::new()
            .with("operation", operation)
            .with("distance_ms", format!("{:.1}", ms(network)))
            .with("p50_ms", format!("{:.1}", ms(measured)))
            .with("beside_ms", format!("{:.1}", ms(measured) - ms(network)))
            .with("distance_is", route)
    };
    let rows = [
        row(
            "read",
            network_read,
            read,
            "a round trip to the third nearest node".to_owned(),
        ),
        row(
            "write",
            network_write,
            write,
            format!(
                "to the leader in {}, from there to a quorum, and confirmation from three nodes",
                region(leader)
            ),
        ),
    ];
    Output::default().list(&rows, "")?;
    Ok(format!(
        "p50 of {SAMPLES} by a client in {CLIENT_REGION}: read {:.1} ms, write {:.1} ms",
        ms(read),
        ms(write)
    ))
}

fn ms(time: Duration) -> f64 {
    time.as_secs_f64() * 1000.0
}

/// The results of one of the demo's workers, each of which repeats one operation: its successes, its errors, and the
/// longest time between two successes.
struct WorkerResult {
    successes: usize,
    errors: Vec<Error>,
    longest_wait: Duration,
}

/// Repeats one operation until `stop`. The longest time between two successes is how long a user would have waited.
async fn run_worker(stop: Arc<AtomicBool>, mut operation: impl AsyncFnMut() -> Result<(), Error>) -> WorkerResult {
    let mut stats = WorkerResult {
        successes: 0,
        errors: Vec::new(),
        longest_wait: Duration::ZERO,
    };
    let mut last_success = Instant::now();
    while !stop.load(Ordering::Relaxed) {
        match operation().await {
            Ok(()) => {
                stats.successes += 1;
                stats.longest_wait = stats.longest_wait.max(last_success.elapsed());
                last_success = Instant::now();
            }
            Err(error) => stats.errors.push(error),
        }
    }
    stats
}

async fn lose_region(state: &mut DemoState) -> Result<String, Error> {
    let stop = Arc::new(AtomicBool::new(false));
    let mut workers = Vec::new();
    for worker in 0..WORKERS {
        let client = state.client.clone();
        let path = format!("load/{worker}");
        client.put(&path, b"0", PutOptions::default()).await?;
        let reader = client.clone();
        let read_path = path.clone();
        let write_path = path;
        workers.push((
            "reads",
            tokio::spawn(run_worker(Arc::clone(&stop), async move || {
                reader.get(&read_path, None, "").await.map(|_| ())
            })),
        ));
        workers.push((
            "writes",
            tokio::spawn(run_worker(Arc::clone(&stop), async move || {
                let put = client.put(&write_path, b"1", PutOptions::default());
                put.await.map(|_| ())
            })),
        ));
    }

    sleep(LOAD_DURATION).await;
    let mut lost = state.cluster.nodes();
    lost.retain(|node| region(*node) == LOST_REGION);
    for node in &lost {
        state.cluster.kill(*node)?;
    }
    state.runner.narrate(&format!(
        "{LOST_REGION} is gone: nodes {lost:?} were killed while {WORKERS} readers and {WORKERS} writers were running"
    ))?;
    sleep(LOAD_DURATION).await;
    stop.store(true, Ordering::Relaxed);

    let mut rows: Vec<Record> = Vec::new();
    let mut errors = Vec::new();
    let mut longest = Duration::ZERO;
    for kind in ["reads", "writes"] {
        let mut total = WorkerResult {
            successes: 0,
            errors: Vec::new(),
            longest_wait: Duration::ZERO,
        };
        for (_, worker) in workers.iter_mut().filter(|(worker_kind, _)| *worker_kind == kind) {
            let stats = worker.await.map_err(|error| local(error.to_string()))?;
            total = WorkerResult {
                successes: total.successes + stats.successes,
                errors: total.errors.into_iter().chain(stats.errors).collect(),
                longest_wait: total.longest_wait.max(stats.longest_wait),
            };
        }
        rows.push(
            Record::new()
                .with("operation", kind)
                .with("done", total.successes)
                .with("failed", total.errors.len())
                .with("longest_wait_ms", format!("{:.0}", ms(total.longest_wait))),
        );
        errors.extend(total.errors);
        longest = longest.max(total.longest_wait);
    }
    Output::default().list(&rows, "")?;
    if let Some(error) = errors.first() {
        return Err(error.clone().because(format!("{} operations failed", errors.len())));
    }
    Ok(format!(
        "no read and no write failed; the longest wait was {:.1} s",
        longest.as_secs_f64()
    ))
}
