//! Real nodes whose tokens stall, lie, disappear and come back: a PKCS#11 module in front of SoftHSM's misbehaves on
//! request (`testing/fault-injection/shims/token.c`).

use crate::common::{Running, decided, running, shared, until};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use symbolon_client::PutOptions;
use symbolon_fault_injection::{TokenFault, TokenShim};

const SOON: Duration = Duration::from_secs(30);
/// The probe interval (700 ms), the probe's timeout (500 ms), the pause before the second probe (200 ms) and its
/// timeout (500 ms), plus a margin for a busy machine.
const SEALED_WITHIN: Duration = Duration::from_millis(2_500);
/// How long a token stalls under load.
const STALLED: Duration = Duration::from_secs(32);
/// Longer than a request takes on a busy machine, far less than the 30 s that a call of the token takes.
const ANSWERED_WITHIN: Duration = Duration::from_secs(5);

/// A cluster in which one node, the first leader, has the misbehaving module in front of its token.
async fn misbehaving() -> (Running, u16, TokenShim) {
    let mut run = running().await;
    run.writer.put("prod/key", b"x", PutOptions::default()).await.unwrap();
    let node = run.cluster.leader(&run.operator).await.unwrap();
    run.cluster.stop(node).await.unwrap();
    let path = run.cluster.paths().config(node);
    let mut config: toml::Table = std::fs::read_to_string(&path).unwrap().parse().unwrap();
    let token = config["token"].as_table_mut().unwrap();
    let behind = PathBuf::from(token["module"].as_str().unwrap());
    token.insert("module".to_owned(), TokenShim::module().to_str().unwrap().into());
    std::fs::write(&path, config.to_string()).unwrap();
    let shim = TokenShim::new(&run.cluster.paths().softhsm_conf(node), &behind).unwrap();
    run.cluster.start(node).unwrap();
    run.cluster.wait_ready(SOON).await.unwrap();
    (run, node, shim)
}

/// Waits until a node has sealed itself; returns how long that took, and the reason that the node gives.
async fn sealed(run: &Running, node: u16) -> (Duration, String) {
    let mut why = String::new();
    let took = until("the node seals itself", SOON, async || {
        let Ok(answer) = run.cluster.http(node, "/health").await else {
            return false;
        };
        let said: serde_json::Value = serde_json::from_str(&answer.body).unwrap();
        why = said["reason"].as_str().unwrap_or_default().to_owned();
        answer.status == 503 && said["state"].as_str() == Some("sealed")
    })
    .await;
    (took, why)
}

/// Reads and writes until told to stop, and measures the longest operation.
struct Load {
    stop: Arc<AtomicBool>,
    tasks: Vec<tokio::task::JoinHandle<Duration>>,
}

impl Load {
    fn start(run: &Running) -> Self {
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
                    let begun = Instant::now();
                    if task % 2 == 0 {
                        decided(|| reader.get("prod/key", None, "")).await.unwrap();
                    } else {
                        // During an election the outcome may stay unknown; only the time counts here.
                        let _ = writer
                            .put(&format!("prod/load/{task}"), b"y", PutOptions::default())
                            .await;
                    }
                    longest = longest.max(begun.elapsed());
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

/// Starts the node, which must end without serving, and log this reason.
async fn refuses_to_start(run: &mut Running, node: u16, because: &str) {
    run.cluster.start(node).unwrap();
    until("the node refuses to start", SOON, async || {
        run.cluster.ended(node).unwrap().is_some()
    })
    .await;
    assert!(!run.cluster.ended(node).unwrap().unwrap().success());
    let log = std::fs::read_to_string(run.cluster.paths().log(node)).unwrap();
    let last: Vec<&str> = log.lines().rev().take(5).collect();
    assert!(
        last.iter().any(|line| line.contains(because)),
        "not {because:?}: {last:?}"
    );
}

/// A sealed node starts anew by itself once its token works.
async fn comes_back(mut run: Running, node: u16) {
    run.cluster.wait_ready(SOON).await.unwrap();
    until("it releases again", SOON, async || {
        let opened = run.read("prod/key", None).await.unwrap();
        opened.receipts.iter().any(|receipt| receipt.node == node)
    })
    .await;
    run.audit_logs_verify().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_that_stalls_blocks_no_request_and_its_node_seals_itself_and_says_why() {
    let (mut run, node, shim) = misbehaving().await;
    let load = Load::start(&run);
    tokio::time::sleep(Duration::from_millis(500)).await;
    shim.set(Some(TokenFault::Stalls)).unwrap();
    let stalled = Instant::now();
    let (took, why) = sealed(&run, node).await;
    assert!(took < SEALED_WITHIN, "it took {took:?}");
    assert!(why.contains("no answer in 500 ms"), "{why}");
    tokio::time::sleep(STALLED.saturating_sub(stalled.elapsed())).await;
    assert_eq!(run.cluster.http(node, "/health").await.unwrap().status, 503);
    let longest = load.stop().await;
    eprintln!("sealed after {took:?}; the longest request took {longest:?}");
    assert!(longest < ANSWERED_WITHIN, "a request took {longest:?}");

    // The node can end although a call still waits for the token.
    let begun = Instant::now();
    run.cluster.stop(node).await.unwrap();
    assert!(
        begun.elapsed() < ANSWERED_WITHIN,
        "it took {:?} to end",
        begun.elapsed()
    );

    // A node that starts while its token stalls waits for the token, and the others serve on.
    run.cluster.start(node).unwrap();
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert!(
        run.cluster.http(node, "/health").await.is_err(),
        "it serves nothing yet"
    );
    run.reader.get("prod/key", None, "").await.unwrap();
    shim.set(None).unwrap();
    run.cluster.wait_ready(SOON).await.unwrap();
    run.audit_logs_verify().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_that_is_late_once_does_not_seal_its_node() {
    let (run, node, shim) = misbehaving().await;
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
    let (mut run, node, shim) = misbehaving().await;
    shim.set(Some(TokenFault::Lies)).unwrap();
    let (took, why) = sealed(&run, node).await;
    assert!(took < SEALED_WITHIN, "it took {took:?}");
    assert!(why.contains("does not verify"), "{why}");
    run.read("prod/key", None).await.unwrap();
    run.writer.put("prod/key", b"z", PutOptions::default()).await.unwrap();
    run.cluster.stop(node).await.unwrap();
    // The lying token wraps a key once more instead of unwrapping it, and the result does not open.
    refuses_to_start(&mut run, node, "does not open with this token").await;
    // The token returns another key in place of K_token, E_0, E_0 when it is wrapped again, or the sealing seed.
    for (which, because) in [
        (0, "does not open with this token"),
        (1, "but another"),
        (2, "does not open this wrapped secret"),
        (3, "not the one in the roster"),
    ] {
        shim.set(Some(TokenFault::Swaps(which))).unwrap();
        refuses_to_start(&mut run, node, because).await;
    }
    shim.set(None).unwrap();
    run.cluster.start(node).unwrap();
    run.cluster.wait_ready(SOON).await.unwrap();
    let opened = run.reader.get("prod/key", None, "").await.unwrap();
    assert_eq!(opened.value.expose(), b"z");
    run.audit_logs_verify().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_whose_token_comes_back_starts_anew_by_itself() {
    let (run, node, shim) = misbehaving().await;
    shim.set(Some(TokenFault::Gone)).unwrap();
    let (took, why) = sealed(&run, node).await;
    assert!(took < SEALED_WITHIN, "it took {took:?}");
    assert!(why.contains("token"), "{why}");
    run.reader.get("prod/key", None, "").await.unwrap();
    shim.set(None).unwrap();
    comes_back(run, node).await;
}
