//! Tests a real node that lies. Clients blame it and still read the value, because two of three nodes are honest.

use crate::common::{self, RunningCluster, serving, start_cluster};
use std::time::Duration;
use symbolon_client::{Code, Misdeed, PutOptions};

const LIAR: u16 = 3;

/// Restarts a node as a liar, and checks that readers blame it for `misdeed`.
async fn assert_liar_blamed(lie: &str, misdeed: Misdeed) {
    let mut run = serving::start_with_liar(LIAR, lie).await;
    let culprits = serving::read_secrets(&mut run, LIAR, "").await;
    assert!(!culprits.is_empty(), "{lie}: nobody was named");
    for culprit in &culprits {
        assert_eq!(culprit.what, misdeed, "{lie}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_signs_a_wrong_fragment_is_named_and_the_value_still_read() {
    assert_liar_blamed("wrong-fragment", Misdeed::WrongFragment).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_sends_another_fragment_than_it_signed_is_named_and_the_value_still_read() {
    assert_liar_blamed("other-fragment-than-signed", Misdeed::FragmentHash).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_sends_another_ciphertext_is_named_and_the_value_still_read() {
    assert_liar_blamed("wrong-body", Misdeed::WrongBody).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_signs_another_history_is_outvoted_and_named() {
    assert_liar_blamed("other-history", Misdeed::OtherHistory).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_signs_heads_of_another_history_is_outvoted_and_the_others_go_on() {
    let mut run = start_cluster().await;
    run.cluster.kill(LIAR).unwrap();
    run.cluster.start_sabotaged(LIAR, "other-heads").unwrap();
    // The liar's first wrong head may be at the index of its last true one: two heads at one index exclude it.
    let noticed = |run: &RunningCluster, node| {
        has_outvoted_liar(run, node) || log(run, node).contains("signed two heads at one index; excluded")
    };
    // The liar may freeze the honest nodes, but only until they have compared their own heads at the index it
    // contradicts.
    for round in 0..200 {
        run.writer
            .put("prod/key", format!("{round}").as_bytes(), PutOptions::default())
            .await
            .unwrap_or_else(|error| panic!("round {round}: {error}\n{}", run.logs()));
        // While the honest nodes ask each other, for some milliseconds, they release nothing.
        let mut opened = run.reader.get("prod/key", None, "").await;
        let deadline = std::time::Instant::now() + Duration::from_secs(5);
        while opened.is_err() && std::time::Instant::now() < deadline {
            opened = run.reader.get("prod/key", None, "").await;
        }
        let opened = opened.unwrap_or_else(|error| panic!("round {round}: {error}\n{}", run.logs()));
        assert_eq!(opened.value.expose(), format!("{round}").as_bytes());
        if round > 20 && noticed(&run, 1) && noticed(&run, 2) {
            break;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    for node in [1, 2] {
        assert!(noticed(&run, node), "node {node} has not noticed\n{}", run.logs());
    }
    let states = run.operator.status().await;
    for (node, status) in states.into_iter().filter(|(node, _)| *node != LIAR) {
        assert_eq!(status.unwrap().state, "serving", "node {node}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn oversized_statements_do_not_block_other_messages() {
    let mut run = start_cluster().await;
    run.cluster.kill(LIAR).unwrap();
    common::wait_until("another node leads", Duration::from_secs(30), async || {
        let put = run.writer.put("prod/key", b"before", PutOptions::default()).await;
        put.is_ok()
            && run
                .cluster
                .leader(&run.operator)
                .await
                .is_ok_and(|leader| leader != LIAR)
    })
    .await;
    run.cluster.start_sabotaged(LIAR, "fat-statements").unwrap();
    let lie_count = || log(&run, LIAR).matches("a lie was told").count();
    common::wait_until("it lies", Duration::from_secs(60), async || lie_count() >= 3).await;
    run.writer
        .put("prod/key", b"after", PutOptions::default())
        .await
        .unwrap();
    let opened = run.read("prod/key", None).await.unwrap();
    assert_eq!(opened.value.expose(), b"after");
    for node in [1, 2] {
        // Logged if a statement is too large for a message, or for an entry.
        for unexpected_text in ["at once", "cannot be proposed"] {
            assert!(
                !log(&run, node).contains(unexpected_text),
                "node {node}: {unexpected_text}\n{}",
                run.logs()
            );
        }
    }
}

fn log(run: &RunningCluster, node: u16) -> String {
    std::fs::read_to_string(run.cluster.paths().log(node)).unwrap()
}

/// Returns whether the node found that the liar's log differs from the one that t nodes agree on.
fn has_outvoted_liar(run: &RunningCluster, node: u16) -> bool {
    log(run, node).contains("differs from the one that t nodes agree on")
}

/// Returns whether the node has logged that its own log is contradicted.
fn is_contradicted(run: &RunningCluster, node: u16) -> bool {
    log(run, node).contains("this node's log is contradicted")
}

/// Makes the liar lead, by pausing any other leader, until it has lied and is `caught`. This needs no writes, since
/// clock readings are entries too. The current leader does not show whether the liar has lied: it may have lied and
/// been deposed, or been deposed before it lied.
async fn make_liar_lead(run: &mut RunningCluster, caught: impl Fn(&RunningCluster) -> bool) {
    let started = std::time::Instant::now();
    while !caught(run) {
        assert!(
            started.elapsed() < Duration::from_secs(60),
            "nobody lied\n{}",
            run.logs()
        );
        if depose_honest_leader(run).await {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}

/// Pauses the leader to force an election, unless it is the liar. Returns true if the liar leads, or no node does.
async fn depose_honest_leader(run: &mut RunningCluster) -> bool {
    match run.cluster.leader(&run.operator).await {
        Ok(leader) if leader != LIAR => {
            run.cluster.pause(leader).unwrap();
            tokio::time::sleep(Duration::from_millis(2_500)).await;
            run.cluster.resume(leader).unwrap();
            false
        }
        Ok(_) | Err(_) => true,
    }
}

/// Makes the liar lead and lie, and checks that both other nodes notice, stop following it, and continue without it.
/// Returns `false` if only one of them received the lie, and the other has the true entry from an earlier or a later
/// leader. Their logs then differ, and they cannot both continue.
async fn check_liar_deposed(lie: &str) -> bool {
    let mut run = start_cluster().await;
    run.writer
        .put("prod/key", b"before", PutOptions::default())
        .await
        .unwrap();
    run.cluster.kill(LIAR).unwrap();
    run.cluster.start_sabotaged(LIAR, lie).unwrap();
    run.cluster.wait_ready(Duration::from_secs(30)).await.unwrap();
    // A node either sees its own log contradicted, before it has heard from the other honest node, or finds at once
    // that the liar's log differs.
    let caught = |run: &RunningCluster, node| is_contradicted(run, node) || has_outvoted_liar(run, node);
    make_liar_lead(&mut run, |run| [1, 2].iter().any(|node| caught(run, *node))).await;
    let noticed = || has_outvoted_liar(&run, 1) && has_outvoted_liar(&run, 2);
    let states = async || {
        let statuses = run.operator.status().await;
        let honest = statuses.into_iter().filter(|(node, _)| *node != LIAR);
        honest
            .map(|(_, status)| status.map(|status| status.state).ok())
            .collect::<Vec<_>>()
    };
    let started = std::time::Instant::now();
    while !noticed() {
        let states = states().await;
        if states.iter().all(|state| state.as_deref() == Some("frozen")) {
            return false;
        }
        if started.elapsed() > Duration::from_secs(30) {
            let one_froze = states.iter().any(|state| state.as_deref() == Some("frozen"));
            assert!(one_froze, "{lie}: nobody notices\n{}", run.logs());
            return false;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let honest_node_leads = async || {
        run.cluster
            .leader(&run.operator)
            .await
            .is_ok_and(|leader| leader != LIAR)
    };
    common::wait_until("one of them leads", Duration::from_secs(30), honest_node_leads).await;
    for round in 0..10 {
        let value = format!("after {round}");
        let put = run
            .writer
            .put("prod/key", value.as_bytes(), PutOptions::default())
            .await;
        put.unwrap_or_else(|error| panic!("{lie}: {error}\n{}", run.logs()));
        let opened = run.reader.get("prod/key", None, "").await;
        let opened = opened.unwrap_or_else(|error| panic!("{lie}: {error}\n{}", run.logs()));
        assert_eq!(opened.value.expose(), value.as_bytes(), "{lie}");
    }
    let statuses: Vec<_> = run.operator.status().await;
    for (node, status) in statuses.into_iter().filter(|(node, _)| *node != LIAR) {
        let status = status.unwrap();
        assert_eq!(status.state, "serving", "{lie}: node {node}");
        assert_eq!(status.outvoted, [u32::from(LIAR)], "{lie}: node {node}");
    }
    true
}

async fn assert_liar_deposed(attempts: usize, lie: &str) {
    for _ in 0..attempts {
        if check_liar_deposed(lie).await {
            return;
        }
    }
    panic!("{lie}: the followers differed {attempts} times; nothing is shown");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_drops_what_it_acknowledges_is_deposed_and_the_others_serve_on() {
    assert_liar_deposed(4, "drop").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_forges_commands_is_deposed_and_the_others_serve_on() {
    assert_liar_deposed(4, "forge").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_revocation_works_though_a_node_drops_it_and_says_done() {
    let mut run = start_cluster().await;
    run.cluster.kill(LIAR).unwrap();
    run.cluster.start_sabotaged(LIAR, "done-by-nobody").unwrap();
    run.cluster.wait_ready(Duration::from_secs(30)).await.unwrap();
    // A client that knows the leader sends its commands there first, so the other nodes may never be asked.
    let lied = |run: &RunningCluster| log(run, LIAR).contains("a lie was told");
    let (started, mut round) = (std::time::Instant::now(), 0);
    while round < 10 || !lied(&run) {
        round += 1;
        assert!(
            started.elapsed() < Duration::from_secs(90),
            "the liar is never asked\n{}",
            run.logs()
        );
        while !lied(&run) && !depose_honest_leader(&mut run).await {}
        // The client learns from the nodes' status who leads.
        run.writer.status().await;
        let path = format!("prod/key-{round}");
        let put = run.writer.put(&path, b"value", PutOptions::default()).await;
        put.unwrap_or_else(|error| panic!("{error}\n{}", run.logs()));
        assert_eq!(run.read(&path, None).await.unwrap().value.expose(), b"value");
        common::retry_transient(|| run.writer.delete(&path, &[])).await.unwrap();
        let error = run.read(&path, None).await.unwrap_err();
        assert_eq!(error.code, Code::NotFound, "{error}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_that_gets_forged_entries_freezes_and_the_other_serves() {
    let mut run = start_cluster().await;
    run.cluster.kill(LIAR).unwrap();
    run.cluster.start_sabotaged(LIAR, "fork:2").unwrap();
    // Both other nodes have to answer the liar's boot. While one of them is paused, the liar cannot participate.
    run.cluster.wait_ready(Duration::from_secs(30)).await.unwrap();
    make_liar_lead(&mut run, |run| is_contradicted(run, 2)).await;
    let state = async |node: u16| {
        let statuses = run.operator.status().await;
        let node_status = statuses.into_iter().find(|(index, _)| *index == node);
        node_status
            .and_then(|(_, status)| status.ok())
            .map(|status| status.state)
    };
    common::wait_until("the victim freezes", Duration::from_secs(30), async || {
        state(2).await.as_deref() == Some("frozen")
    })
    .await;
    common::wait_until("the other goes on", Duration::from_secs(30), async || {
        state(1).await.as_deref() == Some("serving")
    })
    .await;
    for _ in 0..20 {
        assert_eq!(state(2).await.as_deref(), Some("frozen"), "{}", run.logs());
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_whose_agreement_ends_by_a_panic_ends_itself_and_the_others_serve_on() {
    let mut run = start_cluster().await;
    run.cluster.kill(LIAR).unwrap();
    run.cluster.start_sabotaged(LIAR, "panic-at-apply").unwrap();
    run.writer.put("prod/key", b"x", PutOptions::default()).await.unwrap();
    let started = std::time::Instant::now();
    let status = loop {
        if let Some(status) = run.cluster.exit_status(LIAR).unwrap() {
            break status;
        }
        assert!(
            started.elapsed() < Duration::from_secs(30),
            "it runs on\n{}",
            run.logs()
        );
        tokio::time::sleep(Duration::from_millis(50)).await;
    };
    assert_eq!(status.code(), Some(1), "{}", run.logs());
    let log = log(&run, LIAR);
    assert!(log.contains("the consensus task panicked"), "{log}");
    assert_eq!(run.read("prod/key", None).await.unwrap().value.expose(), b"x");
}
