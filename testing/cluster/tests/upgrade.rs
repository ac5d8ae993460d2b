//! Tests a rolling upgrade on real processes, between two builds that differ by one feature level: the released
//! programs, and the next build (`testing/sabotage/src/next.rs`). Once the next level is active, each write removes the
//! version three before it.

use crate::common::writers::{self, Writers};
use crate::common::{RunningCluster, shared, start_busy_cluster, wait_until};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use symbolon_client::{Client, PutOptions, v1};
use symbolon_devcluster::Spec;
use symbolon_wire::{Code, FEATURE_LEVEL};

/// The timeout for one step. A step normally takes a second or two, so one that takes this long has hung.
const TIMEOUT: Duration = Duration::from_secs(120);
const NEXT_LEVEL: u32 = FEATURE_LEVEL + 1;

async fn start() -> RunningCluster {
    let spec = Spec {
        snapshot_entries: Some(50),
        ..Spec::default()
    };
    start_busy_cluster(spec).await
}

/// Returns the status of each node that answers.
async fn statuses(run: &RunningCluster) -> BTreeMap<u16, v1::StatusReply> {
    let responses = run.operator.status().await;
    responses
        .into_iter()
        .filter_map(|(node, status)| Some((node, status.ok()?)))
        .collect()
}

/// Waits for a later mark at which all nodes have reported their state roots, and checks that these are equal.
async fn assert_state_roots_match(run: &RunningCluster) {
    let initial_statuses = statuses(run).await;
    let since = initial_statuses.values().map(|status| status.applied).max().unwrap();
    let mut roots: BTreeMap<u64, BTreeMap<u16, bytes::Bytes>> = BTreeMap::new();
    wait_until("all nodes have told their state at one mark", TIMEOUT, async || {
        for (node, status) in statuses(run).await {
            assert_eq!(status.reason, "", "node {node}\n{}", run.logs());
            if status.mark > since {
                roots.entry(status.mark).or_default().insert(node, status.state_root);
            }
        }
        roots.values().any(|roots| roots.len() == 3)
    })
    .await;
    for (mark, roots) in roots {
        let first = roots.values().next().unwrap();
        assert!(roots.values().all(|root| root == first), "at {mark}: {roots:?}");
    }
}

/// Writes four versions of a new secret. Returns whether the first is still there, which the next build removes.
async fn first_of_four_versions_survives(run: &RunningCluster, probe: &str) -> bool {
    let path = format!("prod/probe/{probe}");
    let mut latest = 0;
    while latest < 4 {
        // During an election the outcome may stay unknown.
        if let Ok(put) = run.writer.put(&path, b"value", PutOptions::default()).await {
            latest = put.version;
        }
    }
    assert_eq!(run.read(&path, None).await.unwrap().version, latest);
    match run.read(&path, Some(latest - 3)).await {
        Ok(opened) => {
            assert_eq!(opened.value.expose(), b"value");
            true
        }
        Err(error) if error.code == Code::NotFound => false,
        Err(error) => panic!("{error}\n{}", run.logs()),
    }
}

/// Background tasks that read one secret until they are stopped. The secret must always exist, and no honest node may
/// be blamed.
struct Readers {
    stop: Arc<AtomicBool>,
    read_count: Arc<AtomicU64>,
    tasks: Vec<tokio::task::JoinHandle<()>>,
}

impl Readers {
    fn start(client: &Client, path: &'static str, value: &'static [u8]) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let read_count = Arc::new(AtomicU64::new(0));
        let task = |_| {
            let client = shared(client);
            let stop = Arc::clone(&stop);
            let count = Arc::clone(&read_count);
            tokio::spawn(async move {
                while !stop.load(Ordering::Relaxed) {
                    match client.get(path, None, "").await {
                        Ok(opened) => {
                            assert_eq!(opened.value.expose(), value);
                            assert!(opened.culprits.is_empty(), "{:?}", opened.culprits);
                            count.fetch_add(1, Ordering::Relaxed);
                        }
                        // Between two leaders, no node can tell whether its state is fresh.
                        Err(error) => assert!(
                            matches!(
                                error.code,
                                Code::NotFresh | Code::NoQuorum | Code::Unreachable | Code::Timeout
                            ),
                            "{error}"
                        ),
                    }
                }
            })
        };
        Self {
            tasks: (0..2).map(task).collect(),
            stop,
            read_count,
        }
    }

    async fn stop(self) {
        self.stop.store(true, Ordering::Relaxed);
        for task in self.tasks {
            task.await.unwrap();
        }
    }
}

/// Stops a node cleanly and starts it as the next build, or as the current one, while the load continues.
async fn restart(run: &mut RunningCluster, node: u16, as_next_build: bool, writers: &Writers, readers: &Readers) {
    run.cluster.stop(node).await.unwrap();
    let load = || {
        (
            writers.write_count.load(Ordering::Relaxed),
            readers.read_count.load(Ordering::Relaxed),
        )
    };
    let before = load();
    wait_until("the load goes on with two of three", TIMEOUT, async || {
        let now = load();
        now.0 > before.0 + 3 && now.1 > before.1 + 3
    })
    .await;
    if as_next_build {
        run.cluster.start_next_build(node, None).unwrap();
    } else {
        run.cluster.start(node).unwrap();
    }
    run.cluster.wait_ready(TIMEOUT).await.unwrap();
    let build_level = if as_next_build { NEXT_LEVEL } else { FEATURE_LEVEL };
    wait_until("it answers as that build", TIMEOUT, async || {
        statuses(run).await.get(&node).map(|status| status.build_level) == Some(build_level)
    })
    .await;
}

async fn feature_levels(run: &RunningCluster) -> Vec<u32> {
    statuses(run)
        .await
        .values()
        .map(|status| status.feature_level)
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rolling_upgrade_under_load_enables_new_behaviour_only_at_the_end() {
    let mut run = start().await;
    run.writer
        .put("prod/steady", b"steady", PutOptions::default())
        .await
        .unwrap();
    let writers = Writers::start(&run.writer, 3);
    let readers = Readers::start(&run.reader, "prod/steady", b"steady");
    assert_state_roots_match(&run).await;

    // Upgrading one node and downgrading it again changes nothing.
    restart(&mut run, 1, true, &writers, &readers).await;
    assert!(first_of_four_versions_survives(&run, "there").await);
    assert_state_roots_match(&run).await;
    restart(&mut run, 1, false, &writers, &readers).await;
    assert_eq!(feature_levels(&run).await, [FEATURE_LEVEL; 3]);
    assert_state_roots_match(&run).await;

    for node in [1, 2] {
        restart(&mut run, node, true, &writers, &readers).await;
        assert!(first_of_four_versions_survives(&run, &format!("step-{node}")).await);
        assert_state_roots_match(&run).await;
        assert_eq!(feature_levels(&run).await, [FEATURE_LEVEL; 3], "node 3 is old");
    }
    restart(&mut run, 3, true, &writers, &readers).await;
    wait_until("the level rises by itself", TIMEOUT, async || {
        feature_levels(&run).await == [NEXT_LEVEL; 3]
    })
    .await;
    assert!(
        !first_of_four_versions_survives(&run, "after").await,
        "\n{}",
        run.logs()
    );
    assert_state_roots_match(&run).await;

    // A downgrade is impossible now: the old build reports this and exits. As the next build, the node continues where
    // it stopped.
    run.cluster.stop(2).await.unwrap();
    run.cluster.start(2).unwrap();
    wait_until("the old build ends", TIMEOUT, async || {
        let exit_status = run.cluster.exit_status(2).unwrap();
        exit_status
            .inspect(|status| assert_eq!(status.code(), Some(1)))
            .is_some()
    })
    .await;
    let log = std::fs::read_to_string(run.cluster.paths().log(2)).unwrap();
    for expected_text in [
        format!("feature level {NEXT_LEVEL} is in force, and this build knows levels up to {FEATURE_LEVEL}"),
        format!("run a build that knows level {NEXT_LEVEL}"),
    ] {
        assert!(log.contains(&expected_text), "{expected_text} is not in\n{log}");
    }
    run.cluster.start_next_build(2, None).unwrap();
    run.cluster.wait_ready(TIMEOUT).await.unwrap();
    assert!(!first_of_four_versions_survives(&run, "again").await);
    assert_state_roots_match(&run).await;

    readers.stop().await;
    let acknowledged = writers.stop().await;
    assert!(acknowledged.len() > 10, "{}", acknowledged.len());
    writers::assert_none_lost(&run, &acknowledged).await;
    run.verify_audit_logs().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_uses_a_feature_level_too_early_freezes_and_others_go_on() {
    const EARLY_NODE: u16 = 3;
    let mut run = start().await;
    run.cluster.stop(EARLY_NODE).await.unwrap();
    run.cluster.start_next_build(EARLY_NODE, Some("next-at-once")).unwrap();
    run.cluster.wait_ready(TIMEOUT).await.unwrap();
    assert!(
        first_of_four_versions_survives(&run, "odd").await,
        "two of three still have it"
    );
    let writers = Writers::start(&run.writer, 3);
    wait_until("the odd node freezes", TIMEOUT, async || {
        statuses(&run).await.get(&EARLY_NODE).is_some_and(|status| {
            status.state == "frozen" && status.reason.contains("is not the one that t other nodes signed")
        })
    })
    .await;
    let before = writers.write_count.load(Ordering::Relaxed);
    wait_until("the others go on", TIMEOUT, async || {
        writers.write_count.load(Ordering::Relaxed) > before + 10
    })
    .await;
    let acknowledged = writers.stop().await;
    writers::assert_none_lost(&run, &acknowledged).await;
    for (node, status) in statuses(&run).await {
        let state = if node == EARLY_NODE { "frozen" } else { "serving" };
        assert_eq!(status.state, state, "node {node}\n{}", run.logs());
    }
}
