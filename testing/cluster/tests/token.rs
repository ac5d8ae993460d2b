//! Tests real nodes whose HSM tokens stall, return wrong results, disappear and come back. A PKCS#11 module in front of
//! SoftHSM's misbehaves on request (`testing/fault-injection/shims/token.c`).

use crate::common::{RunningCluster, retry_transient, shared, start_busy_cluster, wait_until};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use symbolon_client::PutOptions;
use symbolon_devcluster::Spec;
use symbolon_fault_injection::{TokenFault, TokenShim};

const TIMEOUT: Duration = Duration::from_secs(30);
/// The time within which a node must seal itself. It is the sum of the probe interval (700 ms), the probe's timeout
/// (500 ms), the pause before the second probe (200 ms) and its timeout (500 ms), plus a margin for a busy machine.
const SEAL_TIMEOUT: Duration = Duration::from_millis(2_500);
/// How long a token stalls under load.
const STALL_DURATION: Duration = Duration::from_secs(32);
/// The maximum duration of a request. It is longer than a request takes on a busy machine, but far less than the 30 s
/// that a call to a stalled token takes.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Starts a cluster in which one node, the first leader, has the fault-injecting module in front of its token. Returns
/// the cluster, that node and the shim.
async fn start_with_token_shim() -> (RunningCluster, u16, TokenShim) {
    let mut run = start_busy_cluster(Spec::default()).await;
    run.writer.put("prod/key", b"x", PutOptions::default()).await.unwrap();
    let node = run.cluster.leader(&run.operator).await.unwrap();
    run.cluster.stop(node).await.unwrap();
    let path = run.cluster.paths().config(node);
    let mut config: toml::Table = std::fs::read_to_string(&path).unwrap().parse().unwrap();
    let token = config["token"].as_table_mut().unwrap();
    let real_module = PathBuf::from(token["module"].as_str().unwrap());
    token.insert("module".to_owned(), TokenShim::module().to_str().unwrap().into());
    std::fs::write(&path, config.to_string()).unwrap();
    let shim = TokenShim::new(&run.cluster.paths().softhsm_conf(node), &real_module).unwrap();
    run.cluster.start(node).unwrap();
    run.cluster.wait_ready(TIMEOUT).await.unwrap();
    (run, node, shim)
}

/// Waits until a node has sealed itself; returns how long that took, and the reason that the node gives.
async fn wait_until_sealed(run: &RunningCluster, node: u16) -> (Duration, String) {
    let mut reason = String::new();
    let elapsed = wait_until("the node seals itself", TIMEOUT, async || {
        let Ok(answer) = run.cluster.http(node, "/health").await else {
            return false;
        };
        let health: serde_json::Value = serde_json::from_str(&answer.body).unwrap();
        reason = health["reason"].as_str().unwrap_or_default().to_owned();
        answer.status == 503 && health["state"].as_str() == Some("sealed")
    })
    .await;
    (elapsed, reason)
}

/// Background tasks that read and write until they are stopped, and measure the longest operation.
struct Load {
    stop: Arc<AtomicBool>,
    tasks: Vec<tokio::task::JoinHandle<Duration>>,
}

impl Load {
    fn start(run: &RunningCluster) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let reader = shared(&run.reader);
        let writer = shared(&run.writer);
        let mut tasks = Vec::new();
        for task in 0..4 {
            let reader = Arc::clone(&reader);
            let writer = Arc::clone(&writer);
            let stop = Arc::clone(&stop);
            tasks.push(tokio::spawn(async move {
                let mut longest = Duration::ZERO;
                while !stop.load(Ordering::Relaxed) {
                    let started = Instant::now();
                    if task % 2 == 0 {
                        retry_transient(|| reader.get("prod/key", None, "")).await.unwrap();
                    } else {
                        // During an election the outcome may stay unknown; only the time counts here.
                        let _ = writer
                            .put(&format!("prod/load/{task}"), b"y", PutOptions::default())
                            .await;
                    }
                    longest = longest.max(started.elapsed());
                }
                longest
            }));
        }
        Self { stop, tasks }
    }

    async fn stop(self) -> Duration {
        self.stop.store(true, Ordering::Relaxed);
        let mut longest = Duration::ZERO;
        for task in self.tasks {
            longest = longest.max(task.await.unwrap());
        }
        longest
    }
}

/// Starts the node, and checks that it exits without serving and logs `reason`.
async fn assert_start_fails(run: &mut RunningCluster, node: u16, reason: &str) {
    run.cluster.start(node).unwrap();
    wait_until("the node refuses to start", TIMEOUT, async || {
        run.cluster.exit_status(node).unwrap().is_some()
    })
    .await;
    assert!(!run.cluster.exit_status(node).unwrap().unwrap().success());
    let log = std::fs::read_to_string(run.cluster.paths().log(node)).unwrap();
    let last_lines: Vec<&str> = log.lines().rev().take(5).collect();
    assert!(
        last_lines.iter().any(|line| line.contains(reason)),
        "not {reason:?}: {last_lines:?}"
    );
}

/// Checks that a sealed node restarts automatically and releases fragments again, once its token works.
async fn assert_recovers(mut run: RunningCluster, node: u16) {
    run.cluster.wait_ready(TIMEOUT).await.unwrap();
    wait_until("it releases again", TIMEOUT, async || {
        let opened = run.read("prod/key", None).await.unwrap();
        opened.receipts.iter().any(|receipt| receipt.node == node)
    })
    .await;
    run.verify_audit_logs().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_that_stalls_blocks_no_request_and_its_node_seals_itself_and_says_why() {
    let (mut run, node, shim) = start_with_token_shim().await;
    let load = Load::start(&run);
    tokio::time::sleep(Duration::from_millis(500)).await;
    shim.set(Some(TokenFault::Stalls)).unwrap();
    let stalled_at = Instant::now();
    let (elapsed, reason) = wait_until_sealed(&run, node).await;
    assert!(elapsed < SEAL_TIMEOUT, "it took {elapsed:?}");
    assert!(reason.contains("no answer in 500 ms"), "{reason}");
    tokio::time::sleep(STALL_DURATION.saturating_sub(stalled_at.elapsed())).await;
    assert_eq!(run.cluster.http(node, "/health").await.unwrap().status, 503);
    let longest = load.stop().await;
    eprintln!("sealed after {elapsed:?}; the longest request took {longest:?}");
    assert!(longest < RESPONSE_TIMEOUT, "a request took {longest:?}");

    // The node can exit although a call still waits for the token.
    let started = Instant::now();
    run.cluster.stop(node).await.unwrap();
    assert!(
        started.elapsed() < RESPONSE_TIMEOUT,
        "it took {:?} to end",
        started.elapsed()
    );

    // A node that starts while its token stalls waits for the token, and the other nodes keep serving.
    run.cluster.start(node).unwrap();
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert!(
        run.cluster.http(node, "/health").await.is_err(),
        "it serves nothing yet"
    );
    run.reader.get("prod/key", None, "").await.unwrap();
    shim.set(None).unwrap();
    run.cluster.wait_ready(TIMEOUT).await.unwrap();
    run.verify_audit_logs().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_that_is_late_once_does_not_seal_its_node() {
    let (run, node, shim) = start_with_token_shim().await;
    for _ in 0..3 {
        shim.set(Some(TokenFault::Stalls)).unwrap();
        tokio::time::sleep(Duration::from_millis(400)).await;
        shim.set(None).unwrap();
        tokio::time::sleep(Duration::from_millis(1_500)).await;
    }
    assert_eq!(run.cluster.http(node, "/health").await.unwrap().status, 200);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_that_signs_wrongly_seals_its_node_and_its_wrong_keys_are_refused() {
    let (mut run, node, shim) = start_with_token_shim().await;
    shim.set(Some(TokenFault::Lies)).unwrap();
    let (elapsed, reason) = wait_until_sealed(&run, node).await;
    assert!(elapsed < SEAL_TIMEOUT, "it took {elapsed:?}");
    assert!(reason.contains("does not verify"), "{reason}");
    run.read("prod/key", None).await.unwrap();
    run.writer.put("prod/key", b"z", PutOptions::default()).await.unwrap();
    run.cluster.stop(node).await.unwrap();
    // The lying token wraps a key once more instead of unwrapping it, and the result does not open.
    assert_start_fails(&mut run, node, "cannot decrypt the state key").await;
    // The token returns another key in place of K_token, E_0, E_0 when it is wrapped again, or the sealing seed.
    for (key_number, expected_reason) in [
        (0, "cannot decrypt the state key"),
        (1, "returned the wrong key"),
        (2, "cannot unwrap this secret"),
        (3, "not the one in the roster"),
    ] {
        shim.set(Some(TokenFault::Swaps(key_number))).unwrap();
        assert_start_fails(&mut run, node, expected_reason).await;
    }
    shim.set(None).unwrap();
    run.cluster.start(node).unwrap();
    run.cluster.wait_ready(TIMEOUT).await.unwrap();
    let opened = run.reader.get("prod/key", None, "").await.unwrap();
    assert_eq!(opened.value.expose(), b"z");
    run.verify_audit_logs().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_whose_token_comes_back_starts_anew_by_itself() {
    let (run, node, shim) = start_with_token_shim().await;
    shim.set(Some(TokenFault::Gone)).unwrap();
    let (elapsed, reason) = wait_until_sealed(&run, node).await;
    assert!(elapsed < SEAL_TIMEOUT, "it took {elapsed:?}");
    assert!(reason.contains("token"), "{reason}");
    run.reader.get("prod/key", None, "").await.unwrap();
    shim.set(None).unwrap();
    assert_recovers(run, node).await;
}
