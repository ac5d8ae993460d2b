//! Tests real node processes that falsify their audit log. Each is detected and blamed, and the other nodes keep
//! serving.

use crate::common::{RunningCluster, start_cluster, wait_until};
use std::time::{Duration, Instant};
use symbolon_client::audit::{SignedReply, Wanted, prove};
use symbolon_client::{Code, PutOptions, Who};

const LIAR: u16 = 3;
/// The honest nodes. The tests pause them in turn, so that clients ask the lying node as well.
const HONEST: [u16; 2] = [1, 2];
const PROOF_TIMEOUT: Duration = Duration::from_secs(15);
const ANCHOR_TIMEOUT: Duration = Duration::from_secs(10);

/// Reads until the lying node has answered, and returns the reply that it signed.
async fn receipt_of_the_liar(run: &mut RunningCluster) -> SignedReply {
    for read in 0..24 {
        let opened = run.read_without(HONEST[read % 2], "prod/key").await;
        let opened = opened.unwrap_or_else(|error| panic!("{error}\n{}", run.logs()));
        if let Some(receipt) = opened.receipts.iter().find(|receipt| receipt.node == LIAR) {
            return SignedReply::of(receipt).unwrap();
        }
    }
    panic!("the liar was never asked\n{}", run.logs());
}

async fn start_with_liar(lie: &str) -> RunningCluster {
    let mut run = start_cluster().await;
    run.writer.put("prod/key", b"x", PutOptions::default()).await.unwrap();
    run.cluster.kill(LIAR).unwrap();
    run.cluster.start_sabotaged(LIAR, lie).unwrap();
    run.cluster.wait_ready(Duration::from_secs(30)).await.unwrap();
    run
}

/// Returns whether both honest nodes report that the lying node's audit log is forked, and exclude that node.
async fn is_liar_excluded(run: &RunningCluster) -> bool {
    let liar = [u32::from(LIAR)];
    let statuses = run.operator.status().await.into_iter();
    let honest = statuses.filter(|(node, _)| *node != LIAR);
    let reporters = honest
        .filter(|(_, status)| matches!(status, Ok(status) if status.audit_forks == liar && status.excluded == liar));
    reporters.count() == 2
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_releases_without_writing_it_down_is_named_by_its_own_receipt() {
    let mut run = start_with_liar("unrecorded").await;
    let wanted = Wanted::Receipt(receipt_of_the_liar(&mut run).await);
    let error = prove(&run.reader, &wanted, PROOF_TIMEOUT).await.unwrap_err();
    assert_eq!(error.code, Code::AuditBroken, "{error}");
    assert!(error.message.contains("node 3 dropped or changed entry"), "{error}");
    let culprit = &error.culprits[0];
    assert_eq!(culprit.who, Who::Node(LIAR));
    assert_eq!(culprit.evidence.len(), 1, "its signed reply shows it to others");

    // The other node's record of such a read can still be proven.
    let opened = run.read("prod/key", None).await.unwrap();
    let honest = opened.receipts.iter().find(|receipt| receipt.node != LIAR).unwrap();
    let wanted = Wanted::Receipt(SignedReply::of(honest).unwrap());
    let proven = prove(&run.reader, &wanted, PROOF_TIMEOUT).await;
    let (_, proven) = proven.unwrap_or_else(|error| panic!("{error}\n{}", run.logs()));
    assert!(proven.receipted && proven.node != LIAR);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_signs_another_history_of_its_audit_log_is_excluded_with_the_evidence_kept() {
    let mut run = start_with_liar("forked-audit").await;
    // The liar's log has to grow twice: its second checkpoint claims a false earlier root.
    let started = Instant::now();
    let mut read = 0;
    while !is_liar_excluded(&run).await {
        assert!(
            started.elapsed() < Duration::from_secs(120),
            "not caught\n{}",
            run.logs()
        );
        read += 1;
        // Once the liar is excluded, a read may fail while an honest node is paused.
        let _ = run.read_without(HONEST[read % 2], "prod/key").await;
    }
    run.writer.put("prod/key", b"y", PutOptions::default()).await.unwrap();
    assert_eq!(run.read("prod/key", None).await.unwrap().value.expose(), b"y");

    // The liar stays excluded after the honest nodes restart: the evidence is on their disks.
    run.cluster.kill(LIAR).unwrap();
    for node in [1, 2] {
        run.cluster.kill(node).unwrap();
        run.cluster.start(node).unwrap();
    }
    wait_until("both know it again", Duration::from_secs(30), async || {
        is_liar_excluded(&run).await
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_hides_the_end_of_its_audit_log_is_named_by_receipt_and_by_anchor() {
    let mut run = start_cluster().await;
    run.writer.put("prod/key", b"x", PutOptions::default()).await.unwrap();
    let earlier_receipt = receipt_of_the_liar(&mut run).await;
    let is_anchored = async || {
        let statuses = run.operator.status().await.into_iter();
        let mut of_liar = statuses.filter(|(node, _)| *node == LIAR);
        of_liar.any(|(_, status)| status.is_ok_and(|status| status.audit_anchored > earlier_receipt.entry))
    };
    // No client asks for a proof here, which would speed up the anchor.
    wait_until("its log is anchored", ANCHOR_TIMEOUT, is_anchored).await;
    run.cluster.kill(LIAR).unwrap();
    run.cluster.start_sabotaged(LIAR, "cut-audit").unwrap();
    run.cluster.wait_ready(Duration::from_secs(30)).await.unwrap();

    // A client that verifies the whole log notices: the replicated log holds an anchor over more entries than the liar
    // shows.
    let started = Instant::now();
    let error = loop {
        match symbolon_client::audit::verify(&run.operator, LIAR).await {
            Err(error) => break error,
            // Fewer than t nodes reported the anchor.
            Ok(_) => assert!(started.elapsed() < Duration::from_secs(30), "not found\n{}", run.logs()),
        }
    };
    assert_eq!(error.code, Code::AuditBroken, "{error}");
    assert_eq!(error.culprits[0].who, Who::Node(LIAR));
    // So does a client with a receipt for a hidden entry.
    let hidden_receipt = receipt_of_the_liar(&mut run).await;
    let error = prove(&run.reader, &Wanted::Receipt(hidden_receipt), PROOF_TIMEOUT)
        .await
        .unwrap_err();
    assert_eq!(error.code, Code::AuditBroken, "{error}");
    let culprit = &error.culprits[0];
    assert_eq!((culprit.who, culprit.evidence.len()), (Who::Node(LIAR), 1));
    // The audit logs of the other nodes verify, and those nodes keep serving.
    for node in HONEST {
        let verified = symbolon_client::audit::verify(&run.operator, node).await;
        assert!(verified.is_ok(), "node {node}: {}", verified.unwrap_err());
    }
    run.writer.put("prod/key", b"y", PutOptions::default()).await.unwrap();
    assert_eq!(run.read("prod/key", None).await.unwrap().value.expose(), b"y");
}
