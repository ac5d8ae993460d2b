//! Tests writes: versions, conflicts, sessions and unknown outcomes.

#[allow(dead_code, unreachable_pub, reason = "each test file uses its own part")]
use crate::common::{Cluster, options, short_timeouts};
use std::time::{Duration, Instant};
use symbolon_client::{Client, Code, Level, MetadataChange, Misdeed, Options, PutOptions, Who, v1};
use symbolon_wire::Message;

const PATH: &str = "prod/stripe/key";

fn full() -> PutOptions {
    PutOptions {
        level: Level::Full,
        ..PutOptions::default()
    }
}

fn cas(previous: u64) -> PutOptions {
    PutOptions {
        cas: Some(previous),
        ..PutOptions::default()
    }
}

/// Writes `count` paths concurrently.
async fn write_many(client: &Client, count: usize) {
    let mut writes = tokio::task::JoinSet::new();
    for i in 0..count {
        let client = client.clone();
        writes.spawn(async move {
            client
                .put(&format!("many/{i}"), b"value", PutOptions::default())
                .await
                .unwrap()
        });
    }
    writes.join_all().await;
}

#[tokio::test]
async fn repeated_writes_to_one_path_need_one_lookup() {
    let cluster = Cluster::start(3).await;
    let client = cluster.client().await;
    for version in 1..=5 {
        let put = client.put(PATH, b"value", PutOptions::default()).await.unwrap();
        assert_eq!((put.version, put.repeated), (version, false));
    }
    assert_eq!((1..=3).map(|node| cluster.count(node, "resolve")).sum::<usize>(), 1);
    let log = cluster.log.lock().unwrap();
    assert_eq!(log.sessions.len(), 1, "one sealing session serves them all");
    let (first, last) = (&log.versions[0], &log.versions[4]);
    assert_eq!(first.stored.secret, last.stored.secret);
    assert_ne!(
        first.stored.ciphertext, last.stored.ciphertext,
        "equal values are encrypted anew"
    );
    assert_ne!(first.stored.write_nonce, last.stored.write_nonce);
}

#[tokio::test]
async fn nothing_that_the_cluster_holds_contains_the_value() {
    let cluster = Cluster::start(3).await;
    let client = cluster.client().await;
    let value = b"sk_live_51H8-a-canary-that-must-not-be-seen";
    client.put(PATH, value, PutOptions::default()).await.unwrap();
    let stored_bytes = cluster.log.lock().unwrap().stored_bytes();
    assert!(
        !stored_bytes
            .windows(16)
            .any(|window| value.windows(16).any(|part| part == window))
    );
}

#[tokio::test]
async fn writers_of_one_client_do_not_conflict_and_those_of_two_get_through() {
    let cluster = Cluster::start(3).await;
    let clients = [cluster.client().await, cluster.client().await];
    let mut writes = tokio::task::JoinSet::new();
    for i in 0..20 {
        let client = clients[i % 2].clone();
        writes.spawn(async move { client.put(PATH, b"value", PutOptions::default()).await.unwrap().version });
    }
    let mut versions = writes.join_all().await;
    versions.sort_unstable();
    assert_eq!(versions, (1..=20).collect::<Vec<u64>>());
}

#[tokio::test]
async fn writes_to_many_paths_at_once_share_one_session() {
    let cluster = Cluster::start(3).await;
    let client = cluster.client().await;
    write_many(&client, 50).await;
    assert_eq!(cluster.log.lock().unwrap().sessions.len(), 1);
}

#[tokio::test]
async fn compare_and_set_writes_only_after_the_version_it_names() {
    let cluster = Cluster::start(3).await;
    let client = cluster.client().await;
    let other = cluster.client().await;
    assert_eq!(client.put(PATH, b"v", cas(3)).await.unwrap_err().code, Code::Conflict);
    assert_eq!(client.put(PATH, b"v", cas(0)).await.unwrap().version, 1);
    assert_eq!(other.put(PATH, b"v", cas(0)).await.unwrap_err().code, Code::Conflict);
    assert_eq!(other.put(PATH, b"v", cas(1)).await.unwrap().version, 2);
    assert_eq!(client.put(PATH, b"v", cas(1)).await.unwrap_err().code, Code::Conflict);
    assert_eq!(cluster.log.lock().unwrap().versions.len(), 2);
}

#[tokio::test]
async fn a_conflict_without_compare_and_set_makes_a_wholly_new_write() {
    let cluster = Cluster::start(3).await;
    let client = cluster.client().await;
    let other = cluster.client().await;
    client.put(PATH, b"one", PutOptions::default()).await.unwrap();
    other.put(PATH, b"two", PutOptions::default()).await.unwrap();
    // `client` believes that version 1 is the latest.
    assert_eq!(
        client.put(PATH, b"three", PutOptions::default()).await.unwrap().version,
        3
    );
    assert_eq!(client.get(PATH, None, "").await.unwrap().value.expose(), b"three");
}

#[tokio::test]
async fn a_session_that_the_cluster_does_not_know_is_replaced() {
    let cluster = Cluster::start(3).await;
    let client = cluster.client().await;
    client.put(PATH, b"one", PutOptions::default()).await.unwrap();
    cluster.log.lock().unwrap().refuse_next.push(Code::BadSession);
    assert_eq!(
        client.put(PATH, b"two", PutOptions::default()).await.unwrap().version,
        2
    );
    assert_eq!(cluster.log.lock().unwrap().sessions.len(), 2);
    assert_eq!(client.get(PATH, None, "").await.unwrap().value.expose(), b"two");
}

#[tokio::test]
async fn a_refused_first_write_leaves_no_session_behind() {
    let cluster = Cluster::start(3).await;
    let client = cluster.client().await;
    cluster.log.lock().unwrap().refuse_next.push(Code::Denied);
    assert_eq!(
        client.put(PATH, b"one", PutOptions::default()).await.unwrap_err().code,
        Code::Denied
    );
    assert_eq!(
        client.put(PATH, b"one", PutOptions::default()).await.unwrap().version,
        1
    );
}

#[tokio::test]
async fn an_answer_that_is_lost_is_asked_for_again_with_the_same_bytes() {
    let cluster = Cluster::start(3).await;
    let client = cluster.client().await;
    cluster.behave(1, |node| node.loses_answers = true);
    cluster.behave(2, |node| node.loses_answers = true);
    cluster.behave(3, |node| node.delay = Duration::from_millis(30));
    let put = client.put(PATH, b"value", PutOptions::default()).await.unwrap();
    assert_eq!(
        (put.version, put.repeated),
        (1, true),
        "it had been applied when node 3 was asked"
    );
    assert_eq!(cluster.log.lock().unwrap().versions.len(), 1, "it counted once");
}

#[tokio::test]
async fn when_every_answer_is_lost_the_outcome_is_unknown_and_the_same_bytes_settle_it() {
    let cluster = Cluster::start(3).await;
    let client = cluster.client_of(cluster.bot.clone(), short_timeouts()).await.unwrap();
    client.put("warm/up", b"value", PutOptions::default()).await.unwrap();
    cluster.all_behave(|node| node.loses_answers = true);
    let error = client.put(PATH, b"value", PutOptions::default()).await.unwrap_err();
    assert_eq!(error.code, Code::OutcomeUnknown);
    let command = v1::Command::decode(error.unknown_outcome_command.clone().unwrap()).unwrap();
    cluster.all_behave(|node| node.loses_answers = false);
    let submitted = client.submit_signed(command, Level::Committed).await.unwrap();
    assert_eq!((submitted.version, submitted.repeated), (1, true));
    assert_eq!(client.get(PATH, None, "").await.unwrap().value.expose(), b"value");
    assert_eq!(
        client.put(PATH, b"next", PutOptions::default()).await.unwrap().version,
        2
    );
}

#[tokio::test]
async fn a_write_whose_answer_was_lost_and_that_is_now_refused_as_expired_is_still_unknown() {
    let cluster = Cluster::start(3).await;
    let client = cluster.client().await;
    client.put("warm/up", b"value", PutOptions::default()).await.unwrap();
    cluster.all_behave(|node| node.loses_answers = true);
    let writer = client.clone();
    let write = tokio::spawn(async move { writer.put(PATH, b"value", PutOptions::default()).await });
    tokio::time::sleep(Duration::from_millis(500)).await;
    cluster.log.lock().unwrap().now_ms += 3_600_000;
    cluster.all_behave(|node| node.loses_answers = false);
    let error = write.await.unwrap().unwrap_err();
    assert_eq!(error.code, Code::OutcomeUnknown, "{error}");
    assert_eq!(
        cluster.log.lock().unwrap().versions.len(),
        2,
        "and in truth it was applied"
    );
}

#[tokio::test]
async fn a_node_that_loses_commands_does_not_keep_a_write_from_the_others() {
    let cluster = Cluster::start(3).await;
    let client = cluster.client().await;
    cluster.behave(1, |node| node.loses_commands = true);
    cluster.behave(2, |node| node.loses_commands = true);
    assert_eq!(
        client.put(PATH, b"value", PutOptions::default()).await.unwrap().version,
        1
    );
}

#[tokio::test]
async fn a_write_that_no_node_takes_is_a_failure_and_not_an_unknown_outcome() {
    let cluster = Cluster::start(3).await;
    let client = cluster.client_of(cluster.bot.clone(), short_timeouts()).await.unwrap();
    client.put("warm/up", b"value", PutOptions::default()).await.unwrap();
    let no_leader = v1::Error {
        code: Code::NoQuorum as u32,
        message: "no leader".to_owned(),
        ..v1::Error::default()
    };
    cluster.all_behave(|node| node.refuse = Some(no_leader.clone()));
    let error = client
        .put("warm/up", b"value", PutOptions::default())
        .await
        .unwrap_err();
    assert_eq!(error.code, Code::NoQuorum);
    assert!(error.unknown_outcome_command.is_none());
}

#[tokio::test]
async fn a_write_waits_for_a_leader() {
    let cluster = Cluster::start(3).await;
    let client = cluster.client().await;
    client.put(PATH, b"one", PutOptions::default()).await.unwrap();
    let no_leader = v1::Error {
        code: Code::NoQuorum as u32,
        ..v1::Error::default()
    };
    cluster.all_behave(|node| node.refuse = Some(no_leader.clone()));
    let writer = client.clone();
    let write = tokio::spawn(async move { writer.put(PATH, b"two", PutOptions::default()).await });
    tokio::time::sleep(Duration::from_millis(400)).await;
    cluster.all_behave(|node| node.refuse = None);
    assert_eq!(write.await.unwrap().unwrap().version, 2);
}

#[tokio::test]
async fn a_silent_node_costs_a_write_one_wait_and_the_bytes_count_once() {
    let cluster = Cluster::start(3).await;
    let quick_options = Options {
        write_spare_delay: Duration::from_millis(100),
        ..options()
    };
    for silent in 1..=3 {
        cluster.all_behave(|node| node.silent = false);
        let client = cluster
            .client_of(cluster.bot.clone(), quick_options.clone())
            .await
            .unwrap();
        cluster.behave(silent, |node| node.silent = true);
        let started = Instant::now();
        let put = client.put(PATH, b"value", PutOptions::default()).await.unwrap();
        assert_eq!(put.version, u64::from(silent));
        assert!(started.elapsed() < Duration::from_secs(10), "{:?}", started.elapsed());
    }
}

#[tokio::test]
async fn a_node_that_is_gone_is_not_waited_for_as_long_as_one_that_is_slow() {
    for lost_node in 0..3 {
        let cluster = Cluster::start(3).await;
        let client = cluster.client().await;
        client.put(PATH, b"one", PutOptions::default()).await.unwrap();
        cluster.nodes[lost_node].drop_all_packets();
        let started = Instant::now();
        let put = client.put(PATH, b"two", PutOptions::default()).await.unwrap();
        assert_eq!(put.version, 2);
        assert!(
            started.elapsed() < options().write_spare_delay / 2,
            "{:?}",
            started.elapsed()
        );
    }
}

#[tokio::test]
async fn a_node_that_confirms_another_write_is_named() {
    let cluster = Cluster::start(3).await;
    let client = cluster.client().await;
    cluster.all_behave(|node| node.lies_about_writes = Some(0));
    let error = client.put(PATH, b"value", PutOptions::default()).await.unwrap_err();
    assert_eq!(error.code, Code::NodeAtFault);
    assert!(matches!(error.culprits[0].who, Who::Node(_)));
    assert_eq!(error.culprits[0].what, Misdeed::WrongOutcome);
}

#[tokio::test]
async fn a_false_success_from_one_node_is_not_believed() {
    assert_false_outcome_ignored(0).await;
}

#[tokio::test]
async fn a_false_refusal_from_one_node_is_not_believed() {
    assert_false_outcome_ignored(Code::Denied as u32).await;
}

/// These refusals leave no record, so a node that invents one could still log the command later.
#[tokio::test]
async fn an_unrecorded_refusal_needs_more_than_one_node() {
    assert_false_outcome_ignored(Code::Expired as u32).await;
    assert_false_outcome_ignored(Code::TooManyCommands as u32).await;
}

/// Checks that writes succeed although one node reports the outcome `code` without applying them. Each node lies in
/// turn, so that the liar is sometimes asked first and sometimes asked to confirm.
async fn assert_false_outcome_ignored(code: u32) {
    for liar in 1..=3 {
        let cluster = Cluster::start(3).await;
        let client = cluster.client().await;
        cluster.behave(liar, |node| node.lies_about_writes = Some(code));
        for version in 1..=8 {
            let put = client.put(PATH, b"value", PutOptions::default()).await.unwrap();
            assert_eq!(put.version, version);
            assert_eq!(
                cluster.log.lock().unwrap().versions.len(),
                usize::try_from(version).unwrap()
            );
        }
    }
}

/// If the lie were believed, a write with `cas` would fail with a conflict, and one without could find no next version.
#[tokio::test]
async fn a_false_lookup_from_one_node_does_not_block_writes() {
    for liar in 1..=3 {
        for latest in [u64::MAX, 0, 7] {
            let cluster = Cluster::start(3).await;
            let client = cluster.client().await;
            client.put(PATH, b"value", PutOptions::default()).await.unwrap();
            cluster.behave(liar, |node| node.latest = Some(latest));
            for (version, cas) in [(2, None), (3, Some(2))] {
                // A new client knows nothing of the path yet.
                let client = cluster.client().await;
                let options = PutOptions {
                    cas,
                    ..PutOptions::default()
                };
                let put = client.put(PATH, b"value", options).await;
                assert_eq!(put.unwrap().version, version, "{latest} of {liar}");
            }
        }
    }
}

#[tokio::test]
async fn a_node_with_a_wrong_time_does_not_delay_writes() {
    for liar in 1..=3 {
        let cluster = Cluster::start(3).await;
        cluster.behave(liar, |node| node.lookup_time_ms = Some(0));
        for _ in 0..4 {
            let client = cluster.client().await;
            let started = Instant::now();
            client.put(PATH, b"value", PutOptions::default()).await.unwrap();
            assert!(started.elapsed() < options().request_timeout, "{:?}", started.elapsed());
        }
    }
}

#[tokio::test]
async fn a_wrong_time_is_not_believed_because_an_honest_node_is_slow() {
    for (liar, slow) in [(1, 2), (2, 3), (3, 1)] {
        let cluster = Cluster::start(3).await;
        let client = cluster.client().await;
        client.put(PATH, b"value", PutOptions::default()).await.unwrap();
        cluster.behave(liar, |node| node.status_ms = Some(0));
        cluster.behave(slow, |node| node.delay = Duration::from_secs(1));
        cluster.log.lock().unwrap().now_ms += 3_600_000;
        let put = client.put(PATH, b"value", PutOptions::default()).await;
        put.unwrap_or_else(|error| panic!("node {liar} lies: {error}"));
    }
}

/// Honest nodes say that the command is expired, and the client must sign it again. One node that claims to have
/// applied it must not prevent that.
#[tokio::test]
async fn a_false_success_for_an_expired_command_does_not_block_writes() {
    // Node 2 leads and is asked first. A liar that is asked first could have passed the command on to any node.
    for liar in [1, 3] {
        let cluster = Cluster::start(3).await;
        let client = cluster.client().await;
        client.status().await;
        client.put(PATH, b"value", PutOptions::default()).await.unwrap();
        cluster.behave(liar, |node| node.lies_about_writes = Some(0));
        for version in 2..=4 {
            cluster.log.lock().unwrap().now_ms += 3_600_000;
            let put = client.put(PATH, b"value", PutOptions::default()).await;
            let put = put.unwrap_or_else(|error| panic!("node {liar} lies: {error}"));
            assert_eq!(put.version, version);
        }
    }
}

/// The version was committed, even if it is gone. A second write would replace what others have written meanwhile.
#[tokio::test]
async fn a_write_destroyed_before_confirmation_is_not_repeated() {
    for cas in [None, Some(0)] {
        let cluster = Cluster::start(3).await;
        cluster.all_behave(|node| node.destroyed_before_confirmation = true);
        let options = PutOptions {
            cas,
            level: Level::Verified,
            ..PutOptions::default()
        };
        let error = cluster.client().await.put(PATH, b"value", options).await.unwrap_err();
        assert_eq!(error.code, Code::NotFound, "{error}");
        assert_eq!(cluster.log.lock().unwrap().versions.len(), 1);
    }
}

/// Each new attempt adds a log entry as large as the value.
#[tokio::test]
async fn a_refusal_that_t_nodes_confirm_is_not_retried() {
    let cluster = Cluster::start(3).await;
    cluster
        .client()
        .await
        .put(PATH, b"value", PutOptions::default())
        .await
        .unwrap();
    let before = cluster.log.lock().unwrap().index;
    let error = cluster.client().await.put(PATH, b"value", cas(7)).await.unwrap_err();
    assert_eq!(error.code, Code::Conflict, "{error}");
    assert_eq!(cluster.log.lock().unwrap().index, before + 1);
}

#[tokio::test]
async fn settings_that_one_node_makes_up_are_not_written_back() {
    for liar in 1..=3 {
        let cluster = Cluster::start(3).await;
        let client = cluster.client().await;
        client.put(PATH, b"value", PutOptions::default()).await.unwrap();
        let settings = v1::SecretSettings {
            max_versions: 1,
            ..v1::SecretSettings::default()
        };
        cluster.behave(liar, |node| node.settings = Some(settings));
        let change = MetadataChange {
            cas_required: Some(true),
            ..MetadataChange::default()
        };
        client.set_metadata(PATH, &change).await.unwrap();
        let changed = cluster.log.lock().unwrap().metadata.pop().unwrap().settings.unwrap();
        assert_eq!(
            (changed.max_versions, changed.cas_required),
            (0, true),
            "node {liar} lies"
        );
    }
}

#[tokio::test]
async fn an_outcome_that_nobody_else_confirms_is_unknown() {
    let cluster = Cluster::start(3).await;
    let client = cluster.client_of(cluster.bot.clone(), short_timeouts()).await.unwrap();
    client.put(PATH, b"value", PutOptions::default()).await.unwrap();
    cluster.all_behave(|node| node.lies_about_writes = Some(0));
    cluster.behave(1, |node| node.lies_about_writes = Some(Code::Denied as u32));
    cluster.behave(2, |node| node.silent = true);
    let error = client.put(PATH, b"value", PutOptions::default()).await.unwrap_err();
    assert_eq!(error.code, Code::OutcomeUnknown, "{error}");
    assert!(error.unknown_outcome_command.is_some());
    assert!(
        error.because.iter().any(|line| line.contains("too few others confirm")),
        "{error}"
    );
}

#[tokio::test]
async fn many_writes_at_once_are_confirmed_together() {
    let cluster = Cluster::start(3).await;
    let client = cluster.client().await;
    client.put(PATH, b"value", PutOptions::default()).await.unwrap();
    let outcome_queries = || (1..=3).map(|node| cluster.count(node, "outcomes")).sum::<usize>();
    assert_eq!(outcome_queries(), 1);
    cluster.all_behave(|node| node.delay = Duration::from_millis(20));
    write_many(&client, 64).await;
    assert!(outcome_queries() < 48, "{} questions", outcome_queries());
}

#[tokio::test]
async fn nodes_that_are_all_busy_are_not_all_asked_what_they_recorded() {
    let cluster = Cluster::start(3).await;
    let client = cluster.client().await;
    cluster.all_behave(|node| node.delay = options().spare_delay * 3);
    client.put(PATH, b"value", PutOptions::default()).await.unwrap();
    let outcome_queries = || (1..=3).map(|node| cluster.count(node, "outcomes")).sum::<usize>();
    let before = outcome_queries();
    for _ in 0..5 {
        client.put(PATH, b"value", PutOptions::default()).await.unwrap();
    }
    assert!(
        outcome_queries() - before < 8,
        "{} questions for 5 writes",
        outcome_queries() - before
    );
}

#[tokio::test]
async fn a_node_that_does_not_say_what_it_recorded_is_soon_asked_last() {
    let cluster = Cluster::start(3).await;
    let quick_options = Options {
        write_spare_delay: options().spare_delay,
        ..options()
    };
    let client = cluster.client_of(cluster.bot.clone(), quick_options).await.unwrap();
    let time_ten_writes = async || {
        let started = Instant::now();
        for _ in 0..10 {
            client.put(PATH, b"value", PutOptions::default()).await.unwrap();
        }
        started.elapsed()
    };
    let baseline = time_ten_writes().await;
    for silent in [1, 3] {
        cluster.all_behave(|node| node.silent = false);
        cluster.behave(silent, |node| node.silent = true);
        for _ in 0..2 {
            client.put(PATH, b"value", PutOptions::default()).await.unwrap();
        }
        let elapsed = time_ten_writes().await;
        let allowance = options().spare_delay * 5;
        assert!(
            elapsed < baseline * 2 + allowance,
            "{elapsed:?} with node {silent} silent, {baseline:?} without"
        );
    }
}

#[tokio::test]
async fn an_error_with_a_log_index_is_a_recorded_outcome() {
    let cluster = Cluster::start(3).await;
    cluster.all_behave(|node| node.refuses_as_errors = true);
    let client = cluster.client().await;
    let other = cluster.client().await;
    client.put(PATH, b"one", PutOptions::default()).await.unwrap();
    other.put(PATH, b"two", PutOptions::default()).await.unwrap();
    let submits = || (1..=3).map(|node| cluster.count(node, "submit")).sum::<usize>();
    let before = submits();
    assert_eq!(
        client.put(PATH, b"three", PutOptions::default()).await.unwrap().version,
        3
    );
    assert_eq!(
        submits() - before,
        2,
        "one node's word for the conflict, then a new write"
    );
}

#[tokio::test]
async fn a_late_confirmation_is_an_error_that_names_the_version() {
    let cluster = Cluster::start(3).await;
    let client = cluster.client().await;
    cluster.all_behave(|node| node.never_confirms = true);
    let error = client.put(PATH, b"value", full()).await.unwrap_err();
    assert_eq!(error.code, Code::Timeout, "{error}");
    assert!(error.because[0].contains("version 1"), "{error}");
    assert_eq!(client.get(PATH, None, "").await.unwrap().value.expose(), b"value");
}

/// Callers rely on the level: the value survives the loss of any n - t nodes only once the nodes hold their fragments.
#[tokio::test]
async fn a_confirmation_level_needs_the_word_of_t_nodes() {
    for level in [Level::Verified, Level::Full] {
        for liar in 1..=3 {
            let cluster = Cluster::start(3).await;
            let client = cluster.client().await;
            cluster.all_behave(|node| node.never_confirms = true);
            cluster.behave(liar, |node| node.never_confirms = false);
            let options = PutOptions {
                level,
                ..PutOptions::default()
            };
            let error = client.put(PATH, b"value", options).await.unwrap_err();
            assert_eq!(error.code, Code::Timeout, "{error}");
            assert!(
                error.because[0].contains("it is committed anyway, as version 1"),
                "{error}"
            );
            assert_eq!(cluster.log.lock().unwrap().versions.len(), 1, "it is written once");
        }
    }
}

#[tokio::test]
async fn confirmations_of_another_write_do_not_count() {
    let cluster = Cluster::start(5).await;
    let client = cluster.client().await;
    cluster.all_behave(|node| node.never_confirms = true);
    for node in 1..=2 {
        cluster.behave(node, |node| node.never_confirms = false);
    }
    for node in 3..=5 {
        cluster.behave(node, |node| {
            node.never_confirms = false;
            node.confirms_another = true;
        });
    }
    let error = client.put(PATH, b"value", full()).await.unwrap_err();
    assert_eq!(error.code, Code::Timeout, "{error}");
    // Three of five are enough.
    cluster.behave(3, |node| node.confirms_another = false);
    client.put(PATH, b"value", full()).await.unwrap();
}

#[tokio::test]
async fn a_timeout_says_if_a_node_reports_the_version_as_gone() {
    // If the node that is asked first has not confirmed the write, it says itself that the version is gone.
    let mut timeouts = 0;
    for confirming in 1..=3 {
        let cluster = Cluster::start(3).await;
        let client = cluster.client().await;
        cluster.all_behave(|node| node.destroyed_before_confirmation = true);
        cluster.behave(confirming, |node| node.destroyed_before_confirmation = false);
        let error = client.put(PATH, b"value", full()).await.unwrap_err();
        if error.code == Code::Timeout {
            assert!(error.because[0].contains("says that it no longer exists"), "{error}");
            timeouts += 1;
        } else {
            assert_eq!(error.code, Code::NotFound, "{error}");
        }
    }
    assert!(timeouts > 0, "who has confirmed it was never asked first");
}

/// A node waits for the others longer than the client does.
#[tokio::test]
async fn a_missing_confirmation_is_an_error_that_names_the_version() {
    let cluster = Cluster::start(3).await;
    let short_timeout = Options {
        write_within: Duration::from_secs(4),
        ..options()
    };
    let client = cluster.client_of(cluster.bot.clone(), short_timeout).await.unwrap();
    cluster.all_behave(|node| node.withholds_confirmations = true);
    let error = client.put(PATH, b"value", full()).await.unwrap_err();
    assert_eq!(error.code, Code::Timeout, "{error}");
    assert!(
        error.because[0].contains("it is committed anyway, as version 1"),
        "{error}"
    );
}

#[tokio::test]
async fn a_client_whose_clock_is_wrong_writes_by_log_time() {
    let cluster = Cluster::start(3).await;
    // Log time is in 2023, years behind this machine's clock.
    assert!(cluster.log.lock().unwrap().now_ms < 1_800_000_000_000);
    let client = cluster.client().await;
    assert_eq!(
        client.put(PATH, b"value", PutOptions::default()).await.unwrap().version,
        1
    );
}

#[tokio::test]
async fn delete_looks_up_the_secret_first() {
    let cluster = Cluster::start(3).await;
    let client = cluster.client().await;
    assert_eq!(client.delete(PATH, &[]).await.unwrap_err().code, Code::NotFound);
    client.put(PATH, b"value", PutOptions::default()).await.unwrap();
    client.delete(PATH, &[1]).await.unwrap();
    client.delete(PATH, &[]).await.unwrap();
}

#[tokio::test]
async fn an_oversized_write_is_refused_locally() {
    let cluster = Cluster::start(3).await;
    let client = cluster.client().await;
    let long = PutOptions {
        content_type: "x".repeat(5000),
        ..PutOptions::default()
    };
    assert_eq!(client.put(PATH, b"value", long).await.unwrap_err().code, Code::TooLarge);
    assert_eq!(
        client
            .put("a/../b", b"value", PutOptions::default())
            .await
            .unwrap_err()
            .code,
        Code::BadPath
    );
    assert_eq!((1..=3).map(|node| cluster.count(node, "resolve")).sum::<usize>(), 0);
}

#[tokio::test]
async fn one_deadline_bounds_connecting_asking_and_writing_together() {
    let cluster = Cluster::start(3).await;
    for node in &cluster.nodes[1..] {
        node.endpoint.close(0u32.into(), b"gone");
    }
    cluster.behave(1, |node| node.loses_commands = true);
    let started = Instant::now();
    let bounded = Options {
        connect_timeout: Duration::from_millis(500),
        until: started.checked_add(Duration::from_secs(2)),
        ..options()
    };
    let client = cluster.client_of(cluster.bot.clone(), bounded).await.unwrap();
    let error = client.put(PATH, b"value", PutOptions::default()).await.unwrap_err();
    assert_eq!(error.code, Code::OutcomeUnknown, "{error}");
    let read_error = client.get(PATH, None, "").await.unwrap_err();
    assert!(
        matches!(read_error.code, Code::NoQuorum | Code::Unreachable),
        "nothing was sent that could have an effect: {read_error}"
    );
    // Asking or writing alone may take 20 s.
    assert!(started.elapsed() < Duration::from_secs(6), "{:?}", started.elapsed());
}

#[tokio::test]
async fn a_batch_keeps_its_order_despite_failures() {
    let cluster = Cluster::start(3).await;
    let client = cluster.client().await;
    let mut writes = Vec::new();
    for number in 0..150 {
        writes.push((
            format!("prod/{}", number % 100),
            format!("value {number}"),
            PutOptions::default(),
        ));
    }
    writes.push(("prod/../key".to_owned(), String::new(), PutOptions::default()));
    writes.push(("prod/0".to_owned(), "late".to_owned(), cas(9)));
    let put = client.put_many(&writes).await;
    for (number, put) in put.iter().take(150).enumerate() {
        assert_eq!(put.as_ref().unwrap().version, 1 + number as u64 / 100, "write {number}");
    }
    let error_code = |index: usize| put[index].as_ref().unwrap_err().code;
    assert_eq!((error_code(150), error_code(151)), (Code::BadPath, Code::Conflict));

    let mut paths: Vec<String> = (0..100).map(|number| format!("prod/{number}")).collect();
    paths.insert(7, "prod/none".to_owned());
    let mut results = client.get_many(&paths, "batch").await;
    assert_eq!(results.remove(7).unwrap_err().code, Code::NotFound);
    for (number, opened) in results.into_iter().enumerate() {
        let last = if number < 50 { number + 100 } else { number };
        assert_eq!(opened.unwrap().value.expose(), format!("value {last}").as_bytes());
    }
}

#[test]
fn each_seeded_bug_is_found_by_its_test_here() {
    symbolon_sabotage::caught_in(file!());
}

/// The test sends several writes concurrently, so that each waits for flow control windows that the others fill.
#[tokio::test]
async fn an_early_refusal_of_a_large_write_reaches_the_caller() {
    let cluster = Cluster::start(3).await;
    let client = cluster.client().await;
    client.put(PATH, b"value", PutOptions::default()).await.unwrap();
    let refusal = v1::Error {
        code: Code::UnknownKey as u32,
        message: "the connection's key belongs to no live principal".to_owned(),
        ..v1::Error::default()
    };
    cluster.all_behave(|node| node.refuses_after_bytes = Some((64 * 1024, refusal.clone())));
    let value = vec![7; 512 * 1024];
    let writes = (0..8).map(|number| {
        let client = &client;
        let value = &value;
        let path = format!("prod/large/{number}");
        async move { client.put(&path, value, PutOptions::default()).await }
    });
    for result in futures::future::join_all(writes).await {
        let error = result.unwrap_err();
        assert_eq!(error.code, Code::UnknownKey, "{error}");
    }
}
