//! Tests a real node whose wall clock jumps by an hour. A shim sits between the process and its clock.

use crate::common::{RunningCluster, start_cluster, wait_until};
use std::time::{Duration, Instant};
use symbolon_client::{PutOptions, Who};
use symbolon_fault_injection::ClockShim;

const TIMEOUT: Duration = Duration::from_secs(30);
const HOUR_MS: i64 = 3_600_000;
const SKEWED_NODE: u16 = 2;

/// Reads the value and returns the nodes that answered.
async fn read(run: &RunningCluster) -> Vec<u16> {
    let opened = run.read("prod/key", None).await.unwrap();
    assert_eq!(opened.value.expose(), b"x");
    assert!(
        opened
            .culprits
            .iter()
            .all(|culprit| !matches!(culprit.who, Who::Node(_))),
        "{:?}",
        opened.culprits
    );
    opened.receipts.iter().map(|receipt| receipt.node).collect()
}

async fn wait_for_log(run: &RunningCluster, text: &str) {
    let started = Instant::now();
    while !std::fs::read_to_string(run.cluster.paths().log(SKEWED_NODE))
        .unwrap()
        .contains(text)
    {
        assert!(
            started.elapsed() < TIMEOUT,
            "node {SKEWED_NODE} does not log {text:?}\n{}",
            run.logs()
        );
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

async fn clock_skew_ms(run: &RunningCluster) -> u64 {
    let metrics = run.cluster.http(SKEWED_NODE, "/metrics").await.unwrap().body;
    let line = metrics
        .lines()
        .find(|line| line.starts_with("symbolon_clock_apart_ms "))
        .unwrap();
    line.split(' ').next_back().unwrap().parse().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_whose_clock_jumps_an_hour_says_so_releases_nothing_and_recovers() {
    let mut run = start_cluster().await;
    run.writer.put("prod/key", b"x", PutOptions::default()).await.unwrap();
    let clock = ClockShim::new(&run.cluster.root().join("clock"));
    run.cluster.stop(SKEWED_NODE).await.unwrap();
    run.cluster.start_with(SKEWED_NODE, clock.variables()).unwrap();
    run.cluster.wait_ready(TIMEOUT).await.unwrap();
    wait_until("it releases", TIMEOUT, async || read(&run).await.contains(&SKEWED_NODE)).await;
    for offset_ms in [HOUR_MS, -HOUR_MS] {
        clock.set_offset_ms(offset_ms).unwrap();
        wait_for_log(&run, "releases nothing until it is set").await;
        assert!(clock_skew_ms(&run).await > 3_500_000);
        assert_eq!(run.cluster.http(SKEWED_NODE, "/ready").await.unwrap().status, 503);
        for _ in 0..30 {
            assert!(
                !read(&run).await.contains(&SKEWED_NODE),
                "{offset_ms} ms off, it released"
            );
        }
        // Log time does not follow a single clock, and writes continue.
        run.writer.put("prod/other", b"y", PutOptions::default()).await.unwrap();
        clock.set_offset_ms(0).unwrap();
        wait_for_log(&run, "agrees with the others again").await;
        assert!(clock_skew_ms(&run).await < 60_000);
        wait_until("it releases again", TIMEOUT, async || {
            read(&run).await.contains(&SKEWED_NODE)
        })
        .await;
        // Empties the log, so that the next jump shows up in it.
        std::fs::write(run.cluster.paths().log(SKEWED_NODE), "").unwrap();
    }
    run.verify_audit_logs().await;
}
