//! Tests a leader that is suspended (SIGSTOP) in the middle of reads, writes and a revocation. The other nodes
//! continue, and nothing acknowledged is lost. When it resumes, it is no longer the leader, and clients get no value
//! that was revoked meanwhile.

use crate::common::writers::{self, Writers};
use crate::common::{RunningCluster, shared, start_busy_cluster, start_cluster, wait_until};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use symbolon_client::{AuditRange, PutOptions};
use symbolon_devcluster::Spec;
use symbolon_wire::Code;

const TIMEOUT: Duration = Duration::from_secs(30);
const ROUNDS: usize = 2;
/// How long the leader is suspended: longer than an election, and longer than a read may take.
const SUSPEND_DURATION: Duration = Duration::from_secs(9);
/// The maximum duration of a read. A read asks a spare node if one does not answer, and waits for the next leader if it
/// must; 2 to 5 s were measured on a busy machine. The limit is below [`SUSPEND_DURATION`], which shows that no read
/// waits for the suspended node.
const READ_DURATION_MAX: Duration = Duration::from_secs(8);
/// The maximum time until a resumed leader follows its successor. It is generous, since the successor contacts it twice
/// a second.
const STEP_DOWN_TIMEOUT: Duration = Duration::from_secs(3);

/// Suspends the leader at a random moment, and returns its node number.
async fn suspend_leader(run: &mut RunningCluster) -> u16 {
    let leader = run.cluster.leader(&run.operator).await.unwrap();
    tokio::time::sleep(Duration::from_millis(rand::random_range(0..50))).await;
    run.cluster.pause(leader).unwrap();
    leader
}

/// Resumes the suspended node, and waits until it follows another leader and all nodes are ready.
async fn resume(run: &mut RunningCluster, stopped: u16) {
    run.cluster.resume(stopped).unwrap();
    let operator = run.operator.clone();
    wait_until("it follows another", TIMEOUT, async || {
        let statuses = operator.status().await;
        statuses.into_iter().all(|(_, status)| {
            status.is_ok_and(|status| {
                status.leader != 0 && status.leader != u32::from(stopped) && status.state == "serving"
            })
        })
    })
    .await;
    run.cluster.wait_ready(TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_stopped_in_the_middle_of_writes_loses_none_that_was_acknowledged() {
    let mut run = start_cluster().await;
    let writers = Writers::start(&run.writer, 6);
    for _ in 0..ROUNDS {
        let stopped = suspend_leader(&mut run).await;
        let before = writers.write_count.load(Ordering::Relaxed);
        wait_until("writes go on with two of three", TIMEOUT, async || {
            writers.write_count.load(Ordering::Relaxed) > before + 20
        })
        .await;
        resume(&mut run, stopped).await;
    }
    let acknowledged = writers.stop().await;
    assert!(acknowledged.len() > 10, "{}", acknowledged.len());
    writers::assert_none_lost(&run, &acknowledged).await;
    run.verify_audit_logs().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_stopped_in_the_middle_of_reads_delays_them_little_and_answers_none_from_its_old_state() {
    let mut run = start_busy_cluster(Spec::default()).await;
    run.writer.put("prod/key", b"0", PutOptions::default()).await.unwrap();
    let stop = Arc::new(AtomicBool::new(false));
    let newest = Arc::new(AtomicU64::new(1));
    let readers: Vec<_> = (0..6)
        .map(|_| {
            let client = shared(&run.reader);
            let stop = Arc::clone(&stop);
            let newest = Arc::clone(&newest);
            tokio::spawn(async move {
                let (mut longest, mut reads) = (Duration::ZERO, 0_u64);
                while !stop.load(Ordering::Relaxed) {
                    // A read must show every write that was acknowledged before it began.
                    let acknowledged = newest.load(Ordering::SeqCst);
                    let started = Instant::now();
                    let opened = match client.get("prod/key", None, "").await {
                        Ok(opened) => opened,
                        // Without a leader, no node can tell whether its state is fresh.
                        Err(error) if matches!(error.code, Code::NotFresh | Code::NoQuorum) => continue,
                        Err(error) => panic!("{error}"),
                    };
                    assert!(
                        opened.version >= acknowledged,
                        "{} after {acknowledged}",
                        opened.version
                    );
                    assert!(opened.culprits.is_empty(), "{:?}", opened.culprits);
                    longest = longest.max(started.elapsed());
                    reads += 1;
                }
                (longest, reads)
            })
        })
        .collect();
    for _ in 0..ROUNDS {
        let stopped = suspend_leader(&mut run).await;
        let deadline = Instant::now() + SUSPEND_DURATION;
        while Instant::now() < deadline {
            if let Ok(put) = run.writer.put("prod/key", b"x", PutOptions::default()).await {
                newest.fetch_max(put.version, Ordering::SeqCst);
            }
        }
        resume(&mut run, stopped).await;
    }
    stop.store(true, Ordering::Relaxed);
    for reader in readers {
        let (longest, reads) = reader.await.unwrap();
        eprintln!("{reads} reads, the longest took {longest:?}");
        assert!(
            reads > 10 && longest < READ_DURATION_MAX,
            "{reads} reads, the longest took {longest:?}"
        );
    }
    assert!(newest.load(Ordering::SeqCst) > 3, "nothing was written meanwhile");
    run.verify_audit_logs().await;
}

fn now_ms() -> u64 {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    u64::try_from(since_epoch.as_millis()).unwrap()
}

/// Returns the leaves of a node's audit log, starting at index `first`.
async fn leaves(run: &RunningCluster, node: u16, first: u64) -> Vec<symbolon_client::v1::AuditLeaf> {
    let mut leaves = Vec::new();
    loop {
        let index = first + u64::try_from(leaves.len()).unwrap();
        let range = AuditRange::From { index, limit: 500 };
        let page = run.operator.audit(node, range).await.unwrap().leaves;
        if page.is_empty() {
            return leaves;
        }
        leaves.extend(page.into_iter().map(|leaf| symbolon_wire::audit::decode(leaf).unwrap()));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_stopped_in_the_middle_of_a_revocation_gives_nobody_a_value_and_soon_follows() {
    let mut run = start_cluster().await;
    run.writer.put("prod/key", b"x", PutOptions::default()).await.unwrap();
    let id = run.reader.identity().principal();
    let stop = Arc::new(AtomicBool::new(false));
    let revoked = Arc::new(AtomicBool::new(false));
    let has_read = Arc::new(AtomicBool::new(false));
    let readers: Vec<_> = (0..6)
        .map(|_| {
            let client = shared(&run.reader);
            let stop = Arc::clone(&stop);
            let revoked = Arc::clone(&revoked);
            let has_read = Arc::clone(&has_read);
            tokio::spawn(async move {
                let (mut opened, mut refused) = (0_u64, 0_u64);
                while !stop.load(Ordering::Relaxed) {
                    let after_revocation = revoked.load(Ordering::SeqCst);
                    match client.get("prod/key", None, "").await {
                        Ok(_) if after_revocation => panic!("a value after the revocation was acknowledged"),
                        Ok(_) => {
                            opened += 1;
                            has_read.store(true, Ordering::SeqCst);
                        }
                        Err(_) if after_revocation => refused += 1,
                        Err(_) => {}
                    }
                }
                (opened, refused)
            })
        })
        .collect();
    wait_until("a read succeeds", TIMEOUT, async || has_read.load(Ordering::SeqCst)).await;
    // The leader is suspended while the revocation is under way: before, during or after its commit.
    let leader = run.cluster.leader(&run.operator).await.unwrap();
    let leaves_before = leaves(&run, leader, 0).await.len();
    let operator = run.operator.clone();
    let revocation = tokio::spawn(async move { operator.remove(id).await });
    tokio::time::sleep(Duration::from_micros(rand::random_range(0..8_000))).await;
    run.cluster.pause(leader).unwrap();
    let first_attempt = revocation.await.unwrap();
    // If the outcome is unknown, retry: a removed agent is not found.
    if first_attempt.is_err() {
        wait_until("the revocation is acknowledged", TIMEOUT, async || {
            match run.operator.remove(id).await {
                Ok(_) => true,
                Err(error) => matches!(error.code, Code::NotFound),
            }
        })
        .await;
    }
    revoked.store(true, Ordering::SeqCst);
    // Requests now wait in the suspended leader's sockets; it sees them when it resumes.
    tokio::time::sleep(SUSPEND_DURATION).await;
    let resumed_ms = now_ms();
    resume(&mut run, leader).await;
    // There is no condition to wait for: a release that comes too late must show in this time.
    tokio::time::sleep(STEP_DOWN_TIMEOUT + Duration::from_secs(1)).await;
    stop.store(true, Ordering::Relaxed);
    let (mut opened, mut refused) = (0, 0);
    for reader in readers {
        let (before, after) = reader.await.unwrap();
        opened += before;
        refused += after;
    }
    eprintln!("{opened} reads before, {refused} refused after");
    assert!(
        opened > 0 && refused > 0,
        "{opened} reads before, {refused} refused after"
    );
    let leader_leaves = leaves(&run, leader, u64::try_from(leaves_before).unwrap()).await;
    // The resumed leader may answer waiting requests before it hears of its successor: that releases one fragment,
    // which opens nothing.
    let released = leader_leaves
        .iter()
        .filter(|leaf| leaf.allowed && leaf.resource.contains("prod/key"));
    let late_ms = released.map(|leaf| leaf.local_time_ms.saturating_sub(resumed_ms)).max();
    let limit_ms = u64::try_from(STEP_DOWN_TIMEOUT.as_millis()).unwrap();
    assert!(
        late_ms.is_none_or(|late_ms| late_ms < limit_ms),
        "the resumed leader released its fragment for {late_ms:?} ms"
    );
    run.verify_audit_logs().await;
}
