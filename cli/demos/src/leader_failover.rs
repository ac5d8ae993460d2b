//! Step 6 of the main demo: reads and writes continue while the leader is killed, and no acknowledged write may be
//! lost.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use symbolon_cli_common::failure::{Error, local};
use symbolon_client::{Client, PutOptions};
use symbolon_devcluster::limits::READY_TIMEOUT;
use symbolon_wire::Code;
use tokio::task::JoinSet;

use super::runner::ensure;
use super::story::{DemoState, client, secret_path};

/// How long the load runs before the leader is killed.
const LOAD_BEFORE_KILL: Duration = Duration::from_secs(1);
/// How long the demo keeps sending requests after it has killed the leader, while that node is down.
const LOAD_AFTER_KILL: Duration = Duration::from_secs(3);
/// The number of concurrent writers, each with its own secrets.
const WRITERS: u64 = 4;
/// The maximum number of writes per writer, so that checking them stays short.
const WRITES_MAX: u64 = 500;
/// The number of concurrent reads when the demo checks that no acknowledged write was lost.
const CHECK_CONCURRENCY: usize = 16;
/// How long the restarted node may take to catch up.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(15);

/// Statistics of the reads that run while the demo kills and restarts the leader.
#[derive(Default)]
struct ReadStats {
    while_up: AtomicU64,
    while_down: AtomicU64,
    failed: AtomicU64,
    longest_gap_ms: AtomicU64,
}

/// Kills and restarts the leader under load, and checks that no acknowledged write is lost. Returns a summary of what
/// was verified.
pub(crate) async fn run_step(world: &mut DemoState) -> Result<String, Error> {
    let operator = client(world, "operator").await?;
    let agent = client(world, "billing-bot").await?;
    let leader = world.cluster.leader(&operator).await?;
    let stop = Arc::new(AtomicBool::new(false));
    let is_node_down = Arc::new(AtomicBool::new(false));
    let reads = Arc::new(ReadStats::default());
    let reader = tokio::spawn(read_until_stopped(
        agent.clone(),
        stop.clone(),
        is_node_down.clone(),
        reads.clone(),
    ));
    let mut writers = JoinSet::new();
    for writer in 0..WRITERS {
        writers.spawn(write_until_stopped(operator.clone(), writer, stop.clone()));
    }

    tokio::time::sleep(LOAD_BEFORE_KILL).await;
    let pid = world.cluster.pid(leader)?;
    world.stage.narrate(&format!(
        "{WRITERS} writers and a reader are running. Node {leader} is the leader."
    ))?;
    world
        .stage
        .show_command(&format!("kill -9 {pid}     # node {leader}"))?;
    world.cluster.kill(leader)?;
    is_node_down.store(true, Ordering::SeqCst);
    tokio::time::sleep(LOAD_AFTER_KILL).await;
    let new_leader = world.cluster.leader(&operator).await?;
    is_node_down.store(false, Ordering::SeqCst);
    world.stage.narrate(&format!(
        "Node {new_leader} is the new leader. Restarting node {leader}."
    ))?;
    world.cluster.start(leader)?;
    world.cluster.wait_ready(READY_TIMEOUT).await?;

    stop.store(true, Ordering::SeqCst);
    reader.await.map_err(|error| local(error.to_string()))?;
    let mut acknowledged = Vec::new();
    let mut unknown = 0;
    while let Some(result) = writers.join_next().await {
        let result = result.map_err(|error| local(error.to_string()))??;
        acknowledged.extend(result.acknowledged);
        unknown += result.unknown;
    }
    wait_for_catch_up(&operator, leader).await?;
    world.stage.run_checked(&["status"], None).await?;
    let count = acknowledged.len();
    let lost = count_lost_writes(&agent, acknowledged).await?;
    ensure(lost == 0, format!("{lost} of {count} acknowledged writes were lost"))?;
    let reads_while_down = reads.while_down.load(Ordering::SeqCst);
    let failed = reads.failed.load(Ordering::SeqCst);
    ensure(reads_while_down > 0, "no read succeeded while the node was down")?;
    ensure(count > 0, "nothing was acknowledged, so nothing could be lost")?;
    Ok(format!(
        "{count} acknowledged writes, 0 lost ({unknown} of unknown outcome); {reads_while_down} reads while it was down and {} otherwise, {failed} failed, longest pause {} ms; node {leader} has caught up",
        reads.while_up.load(Ordering::SeqCst),
        reads.longest_gap_ms.load(Ordering::SeqCst),
    ))
}

/// The results of one writer: its acknowledged writes, and the number of writes whose outcome is unknown.
struct WriterResult {
    acknowledged: Vec<(String, u64)>,
    unknown: u64,
}

/// Returns the test value to write to the secret at `path`. It contains the path and `number`, so that a later read can
/// be checked.
fn value_of(path: &str, number: u64) -> Vec<u8> {
    format!("{path}#{number}").into_bytes()
}

async fn write_until_stopped(operator: Client, writer: u64, stop: Arc<AtomicBool>) -> Result<WriterResult, Error> {
    let mut result = WriterResult {
        acknowledged: Vec::new(),
        unknown: 0,
    };
    for number in 0..WRITES_MAX {
        if stop.load(Ordering::SeqCst) {
            break;
        }
        let path = format!("prod/stripe/storm/w{writer}-{number}");
        match operator
            .put(&path, &value_of(&path, number), PutOptions::default())
            .await
        {
            Ok(_) => result.acknowledged.push((path, number)),
            Err(error) if error.code == Code::OutcomeUnknown => result.unknown += 1,
            // Probably an election; nothing was acknowledged. If there is another cause, the next write fails again.
            Err(error)
                if matches!(
                    error.code,
                    Code::NoQuorum | Code::Unreachable | Code::Timeout | Code::NotFresh
                ) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(result)
}

async fn read_until_stopped(
    agent: Client,
    stop: Arc<AtomicBool>,
    is_node_down: Arc<AtomicBool>,
    reads: Arc<ReadStats>,
) {
    let mut last_success = Instant::now();
    while !stop.load(Ordering::SeqCst) {
        let while_down = is_node_down.load(Ordering::SeqCst);
        match agent.get(secret_path(), None, "storm").await {
            Ok(_) => {
                let gap = u64::try_from(last_success.elapsed().as_millis()).unwrap_or(u64::MAX);
                reads.longest_gap_ms.fetch_max(gap, Ordering::SeqCst);
                last_success = Instant::now();
                if while_down { &reads.while_down } else { &reads.while_up }.fetch_add(1, Ordering::SeqCst);
            }
            Err(_) => {
                reads.failed.fetch_add(1, Ordering::SeqCst);
            }
        }
    }
}

/// Waits until the restarted node has applied all log entries that the other nodes had applied at the time of the call.
async fn wait_for_catch_up(operator: &Client, node: u16) -> Result<(), Error> {
    let deadline = Instant::now() + CATCH_UP_TIMEOUT;
    let mut target = 0;
    loop {
        let mut applied = None;
        for (index, answer) in operator.status().await {
            match answer {
                Ok(status) if index == node && status.state == "serving" => applied = Some(status.applied),
                Ok(status) if target == 0 || index != node => target = target.max(status.applied),
                _ => {}
            }
        }
        if applied.is_some_and(|applied| applied >= target) && target > 0 {
            return Ok(());
        }
        ensure(
            Instant::now() < deadline,
            format!("node {node} has not caught up within {} s", CATCH_UP_TIMEOUT.as_secs()),
        )?;
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Reads back every acknowledged write. Returns how many are missing or have a different value.
async fn count_lost_writes(agent: &Client, acknowledged: Vec<(String, u64)>) -> Result<usize, Error> {
    let mut remaining = acknowledged.into_iter();
    let mut reads = JoinSet::new();
    let mut lost = 0;
    loop {
        while reads.len() < CHECK_CONCURRENCY {
            let Some((path, number)) = remaining.next() else { break };
            let agent = agent.clone();
            reads.spawn(async move {
                let opened = agent.get(&path, None, "storm check").await;
                opened.map(|opened| opened.value.expose() == value_of(&path, number))
            });
        }
        match reads.join_next().await {
            None => return Ok(lost),
            Some(Ok(Ok(true))) => {}
            Some(Ok(Ok(false))) => lost += 1,
            Some(Ok(Err(error))) if error.code == Code::NotFound => lost += 1,
            Some(Ok(Err(error))) => return Err(error),
            Some(Err(error)) => return Err(local(error.to_string())),
        }
    }
}
