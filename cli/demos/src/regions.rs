//! `demo --regions`: five nodes in three regions, with relays between them that add the delay of the distance.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use symbolon_cli_common::failure::{DONE, Error, file, local};
use symbolon_cli_common::output::{Output, Record};
use symbolon_cli_common::settings::write_context;
use symbolon_client::{Client, PutOptions};
use symbolon_devcluster::limits::READY_WITHIN;
use symbolon_devcluster::{Cluster, Relays, Spec, TokenKind};
use symbolon_wire::codes::Exit;
use tokio::time::sleep;

use super::runner::Stage;

const POLICY: &str = "@id(\"operators\") permit(principal in Group::\"operators\", action, resource);\n";
/// The regions, which are assigned to the nodes in turn, so that the first two have two nodes each.
const REGIONS: [&str; 3] = ["eu-west", "us-east", "ap-northeast"];
/// The client's region.
const CLIENT_REGION: &str = "eu-west";
const SECRET: &str = "prod/db/password";
/// The number of reads or writes whose median is reported as the latency.
const SAMPLES: usize = 100;
/// The region that is lost.
const LOST_REGION: &str = "us-east";
/// How long the load lasts before a region is lost, and after that.
const LOAD_DURATION: Duration = Duration::from_secs(5);
/// The number of workers that read. As many again write.
const WORKERS: usize = 8;

const TITLES: [&str; 4] = [
    "five nodes in three regions",
    "what distance costs",
    "a region is lost under load",
    "what distance costs without it",
];

/// Returns the one-way delay between the public clouds' regions of these names: half of the published round-trip time.
fn one_way(from: &str, to: &str) -> Duration {
    let ms = match (from, to) {
        _ if from == to => 0.3,
        ("eu-west", "us-east") | ("us-east", "eu-west") => 34.0,
        ("us-east", "ap-northeast") | ("ap-northeast", "us-east") => 73.0,
        _ => 101.0,
    };
    Duration::from_secs_f64(ms / 1000.0)
}

struct DemoState {
    stage: Stage,
    cluster: Cluster,
    client: Client,
    _relays: Relays,
}

/// Runs the demo, and returns exit code 0 only if every step succeeded.
pub(super) async fn play() -> Result<u8, Error> {
    let root = tempfile::tempdir().map_err(|error| local(format!("a temporary folder: {error}")))?;
    let stage = Stage::new(root.path(), &root.path().join("config.toml"));
    let [first, ..] = TITLES;
    let since = stage.begin(first)?;
    let mut world = set_up(stage, root.path()).await?;
    world
        .stage
        .held(first, since, "losing any region leaves three of five")?;
    for (number, title) in TITLES.iter().enumerate().skip(1) {
        let since = world.stage.begin(title)?;
        let result = match number {
            2 => lose_region(&mut world).await,
            _ => measure(&mut world).await,
        };
        if !world.stage.ended(title, since, result)? {
            break;
        }
    }
    let succeeded = world.stage.finish(TITLES.len())?;
    world.cluster.stop_all().await?;
    Ok(if succeeded { DONE } else { Exit::Failure as u8 })
}

async fn set_up(stage: Stage, root: &Path) -> Result<DemoState, Error> {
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
    let relays = cluster.relay(&REGIONS, CLIENT_REGION, one_way)?;
    cluster.start_all(READY_WITHIN).await?;
    let identity = cluster.paths().identity("op-1");
    write_context(&root.join("config.toml"), "demo", cluster.endpoint(), &identity)?;
    let policy = root.join("operators.cedar");
    std::fs::write(&policy, POLICY).map_err(|error| file(&policy, &error))?;
    stage
        .run_checked_quietly(&["policy", "apply", "operators.cedar"])
        .await?;
    stage.run_checked(&["put", SECRET, "-"], Some(b"hunter2")).await?;
    stage.run_checked(&["status"], None).await?;
    let client = cluster.operator().await?;
    Ok(DemoState {
        stage,
        cluster,
        client,
        _relays: relays,
    })
}

/// Returns a node's region.
fn region(node: u16) -> &'static str {
    let place = REGIONS.iter().cycle().nth(usize::from(node).saturating_sub(1));
    place.copied().unwrap_or_default()
}

/// Returns the read latency and the write latency that distance alone causes for a client in `CLIENT_REGION`, with these
/// nodes.
fn network_latency(nodes: &[u16], leader: u16, threshold: usize) -> Option<(Duration, Duration)> {
    let nth = |mut times: Vec<Duration>, nth: usize| {
        times.sort_unstable();
        times.get(nth.checked_sub(1)?).copied()
    };
    let client_region = CLIENT_REGION;
    let leader_region = region(leader);
    let read = nodes
        .iter()
        .map(|node| 2 * one_way(client_region, region(*node)))
        .collect();
    let committed = nodes
        .iter()
        .map(|node| 2 * one_way(leader_region, region(*node)))
        .collect();
    // The leader notifies the nodes that the write is committed, and the client waits until t of them confirm it.
    let confirmed = nodes
        .iter()
        .map(|node| one_way(leader_region, region(*node)) + one_way(region(*node), client_region))
        .collect();
    let write = one_way(client_region, leader_region) + nth(committed, threshold)? + nth(confirmed, threshold)?;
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
        let since = Instant::now();
        work().await?;
        durations.push(since.elapsed());
    }
    durations.sort_unstable();
    durations
        .get(SAMPLES / 2)
        .copied()
        .ok_or_else(|| local("nothing was measured"))
}

async fn measure(world: &mut DemoState) -> Result<String, Error> {
    let DemoState { client, cluster, .. } = world;
    let leader = cluster.leader(client).await?;
    let mut nodes = Vec::new();
    for node in cluster.nodes() {
        if cluster.runs(node)? {
            nodes.push(node);
        }
    }
    let far = network_latency(&nodes, leader, usize::from(client.roster().threshold));
    let (far_read, far_write) = far.ok_or_else(|| local("too few nodes run"))?;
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
            far_read,
            read,
            "a round trip to the third nearest node".to_owned(),
        ),
        row(
            "write",
            far_write,
            write,
            format!(
                "to the leader in {}, from there to a quorum, and the word of three nodes",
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

/// The results of one worker.
struct WorkerResult {
    done: usize,
    failed: Vec<Error>,
    longest: Duration,
}

/// Repeats one operation until `stop`. The longest time between two successes is how long a user would have waited.
async fn work(stop: Arc<AtomicBool>, mut operation: impl AsyncFnMut() -> Result<(), Error>) -> WorkerResult {
    let mut stats = WorkerResult {
        done: 0,
        failed: Vec::new(),
        longest: Duration::ZERO,
    };
    let mut last = Instant::now();
    while !stop.load(Ordering::Relaxed) {
        match operation().await {
            Ok(()) => {
                stats.done += 1;
                stats.longest = stats.longest.max(last.elapsed());
                last = Instant::now();
            }
            Err(error) => stats.failed.push(error),
        }
    }
    stats
}

async fn lose_region(world: &mut DemoState) -> Result<String, Error> {
    let stop = Arc::new(AtomicBool::new(false));
    let mut load = Vec::new();
    for worker in 0..WORKERS {
        let client = world.client.clone();
        let path = format!("load/{worker}");
        client.put(&path, b"0", PutOptions::default()).await?;
        let reader = client.clone();
        let read_path = path.clone();
        let write_path = path;
        load.push((
            "reads",
            tokio::spawn(work(Arc::clone(&stop), async move || {
                reader.get(&read_path, None, "").await.map(|_| ())
            })),
        ));
        load.push((
            "writes",
            tokio::spawn(work(Arc::clone(&stop), async move || {
                let put = client.put(&write_path, b"1", PutOptions::default());
                put.await.map(|_| ())
            })),
        ));
    }
    sleep(LOAD_DURATION).await;
    let mut lost = world.cluster.nodes();
    lost.retain(|node| region(*node) == LOST_REGION);
    for node in &lost {
        world.cluster.kill(*node)?;
    }
    world.stage.tell(&format!(
        "{LOST_REGION} is gone: nodes {lost:?} were killed while {WORKERS} readers and {WORKERS} writers worked"
    ))?;
    sleep(LOAD_DURATION).await;
    stop.store(true, Ordering::Relaxed);
    let mut rows: Vec<Record> = Vec::new();
    let mut failed = Vec::new();
    let mut longest = Duration::ZERO;
    for kind in ["reads", "writes"] {
        let mut total = WorkerResult {
            done: 0,
            failed: Vec::new(),
            longest: Duration::ZERO,
        };
        for (_, worker) in load.iter_mut().filter(|(worker_kind, _)| *worker_kind == kind) {
            let stats = worker.await.map_err(|error| local(error.to_string()))?;
            total = WorkerResult {
                done: total.done + stats.done,
                failed: total.failed.into_iter().chain(stats.failed).collect(),
                longest: total.longest.max(stats.longest),
            };
        }
        rows.push(
            Record::new()
                .with("operation", kind)
                .with("done", total.done)
                .with("failed", total.failed.len())
                .with("longest_wait_ms", format!("{:.0}", ms(total.longest))),
        );
        failed.extend(total.failed);
        longest = longest.max(total.longest);
    }
    Output::default().list(&rows, "")?;
    if let Some(error) = failed.first() {
        return Err(error.clone().because(format!("{} operations failed", failed.len())));
    }
    Ok(format!(
        "no read and no write failed; the longest wait was {:.1} s",
        longest.as_secs_f64()
    ))
}
