//! Tests that a watch returns each change once and in order, as t nodes report it, whatever one node says or withholds.

#[allow(dead_code, unreachable_pub, reason = "each test file uses its own part")]
use crate::common::Cluster;
use crate::common::behaviour::ChangeWatchReply;
use std::sync::Arc;
use std::time::Duration;
use symbolon_client::{Change, ChangeKind, Client, Code, PutOptions, Watch};
use symbolon_wire::v1;

/// A timeout that even a busy machine does not exceed.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(20);

async fn put(client: &Client, path: &str) {
    client.put(path, b"value", PutOptions::default()).await.unwrap();
}

async fn next(watch: &mut Watch) -> Change {
    tokio::time::timeout(CHANGE_TIMEOUT, watch.next())
        .await
        .unwrap()
        .unwrap()
}

/// Waits for the next `count` changes, and returns the path and versions of each.
async fn next_changes(watch: &mut Watch, count: usize) -> Vec<(String, Vec<u64>)> {
    let mut changes = Vec::new();
    while changes.len() < count {
        let change = next(watch).await;
        assert_eq!((change.kind, change.index), (ChangeKind::Put, watch.position()));
        changes.push((change.path, change.versions));
    }
    changes
}

/// Checks that no further change arrives for a while.
async fn assert_no_more_changes(watch: &mut Watch) {
    let more = tokio::time::timeout(Duration::from_millis(300), watch.next()).await;
    assert!(more.is_err(), "{more:?}");
}

fn put_change(path: &str, version: u64) -> (String, Vec<u64>) {
    (path.to_owned(), vec![version])
}

#[tokio::test]
async fn a_watch_reports_changes_from_now_on_or_from_a_position() {
    let cluster = Cluster::start(3).await;
    let client = cluster.client().await;
    put(&client, "prod/key").await;
    let mut secret = client.watch("prod/key", None).await.unwrap();
    let mut folder = client.watch("prod/", None).await.unwrap();
    let start_position = folder.position();
    for path in ["prod/key", "production/key", "prod/db/key", "prod/key"] {
        put(&client, path).await;
    }
    assert_eq!(
        next_changes(&mut secret, 2).await,
        [put_change("prod/key", 2), put_change("prod/key", 3)]
    );
    let expected = [
        put_change("prod/key", 2),
        put_change("prod/db/key", 1),
        put_change("prod/key", 3),
    ];
    assert_eq!(next_changes(&mut folder, 3).await, expected);
    assert_no_more_changes(&mut folder).await;
    let mut replay = client.watch("prod/", Some(start_position)).await.unwrap();
    assert_eq!(next_changes(&mut replay, 1).await, expected[..1]);
    let mut rest = client.watch("prod/", Some(replay.position())).await.unwrap();
    assert_eq!(next_changes(&mut rest, 2).await, expected[1..]);
}

/// Checks that a watch returns two versions correctly while node 1 alters its answers.
async fn assert_watch_tolerates(lie: ChangeWatchReply) {
    let cluster = Cluster::start(3).await;
    let client = cluster.client().await;
    cluster.behave(1, |node| node.change_watch_reply = Some(lie));
    let mut watch = client.watch("prod/", None).await.unwrap();
    put(&client, "prod/key").await;
    assert_eq!(next_changes(&mut watch, 1).await, [put_change("prod/key", 1)]);
    put(&client, "prod/key").await;
    assert_eq!(next_changes(&mut watch, 1).await, [put_change("prod/key", 2)]);
    assert_no_more_changes(&mut watch).await;
}

#[tokio::test]
async fn a_node_cannot_hide_a_change() {
    assert_watch_tolerates(Arc::new(|reply| reply.changes.clear())).await;
    assert_watch_tolerates(Arc::new(|reply| (reply.changes, reply.upto) = (Vec::new(), u64::MAX))).await;
}

#[tokio::test]
async fn a_node_cannot_invent_a_change() {
    assert_watch_tolerates(Arc::new(|reply| {
        let invented = v1::Change {
            log_index: reply.upto + 1,
            path: "prod/other".to_owned(),
            kind: 4,
            versions: vec![1],
            ..v1::Change::default()
        };
        reply.upto += 1;
        reply.changes.push(invented);
    }))
    .await;
}

#[tokio::test]
async fn a_node_cannot_alter_a_change() {
    assert_watch_tolerates(Arc::new(|reply| {
        reply.changes.iter_mut().for_each(|change| change.versions = vec![9])
    }))
    .await;
    assert_watch_tolerates(Arc::new(|reply| {
        reply.changes.iter_mut().for_each(|change| change.kind = 2)
    }))
    .await;
}

#[tokio::test]
async fn a_change_reported_by_only_one_node_is_not_returned() {
    let cluster = Cluster::start(3).await;
    let client = cluster.client().await;
    let mut watch = client.watch("prod/", None).await.unwrap();
    put(&client, "prod/key").await;
    cluster.behave(2, |node| node.silent = true);
    cluster.behave(3, |node| node.silent = true);
    put_directly_in_log(&cluster).await;
    let mut seen_versions = Vec::new();
    // All nodes may have reported the first change before two fell silent.
    while let Ok(change) = tokio::time::timeout(Duration::from_millis(300), watch.next()).await {
        seen_versions.push(change.unwrap().versions);
    }
    assert!(
        seen_versions.is_empty() || seen_versions == [vec![1]],
        "{seen_versions:?}"
    );
}

/// Adds a version directly to the shared log, so that the silent nodes have it too.
async fn put_directly_in_log(cluster: &Cluster) {
    let mut log = cluster.log.lock().unwrap();
    let mut version = log.versions.last().unwrap().clone();
    log.index += 1;
    version.log_index = log.index;
    version.stored.version += 1;
    log.versions.push(version);
}

#[tokio::test]
async fn lost_connections_cost_no_change_and_repeat_none() {
    let cluster = Cluster::start(3).await;
    let client = cluster.client().await;
    let mut watch = client.watch("prod/", None).await.unwrap();
    for version in 1..=6 {
        let node = u16::try_from(version % 3 + 1).unwrap();
        cluster.behave(node, |node| node.loses_connection = true);
        put_version(&client, &cluster, version).await;
        assert_eq!(next_changes(&mut watch, 1).await, [put_change("prod/key", version)]);
        cluster.behave(node, |node| node.loses_connection = false);
    }
    assert_no_more_changes(&mut watch).await;
}

async fn put_version(client: &Client, cluster: &Cluster, version: u64) {
    match version {
        1 => put(client, "prod/key").await,
        _ => put_directly_in_log(cluster).await,
    }
}

#[tokio::test]
async fn a_restarted_node_serves_a_watch_again_past_its_gap() {
    let cluster = Cluster::start(3).await;
    let client = cluster.client().await;
    let mut watch = client.watch("prod/", None).await.unwrap();
    put(&client, "prod/key").await;
    // After a restart node 1 remembers only changes from here on; the others report up to here without waiting for
    // changes.
    let log_index = cluster.log.lock().unwrap().index;
    cluster.behave(1, |node| node.forgot_until = log_index);
    assert_eq!(next_changes(&mut watch, 1).await, [put_change("prod/key", 1)]);
    cluster.behave(2, |node| node.silent = true);
    put_directly_in_log(&cluster).await;
    assert_eq!(next_changes(&mut watch, 1).await, [put_change("prod/key", 2)]);
}

#[tokio::test]
async fn a_forgotten_watch_position_is_refused_with_a_new_one() {
    let cluster = Cluster::start(3).await;
    let client = cluster.client().await;
    put(&client, "prod/key").await;
    let log_index = cluster.log.lock().unwrap().index;
    for node in [1, 2] {
        cluster.behave(node, |node| node.forgot_until = log_index);
    }
    let mut watch = client.watch("prod/", Some(1)).await.unwrap();
    let error = tokio::time::timeout(CHANGE_TIMEOUT, watch.next())
        .await
        .unwrap()
        .unwrap_err();
    assert_eq!(error.code, Code::TooFarBehind, "{error}");
    let next = error.next.clone().unwrap();
    assert!(next.ends_with(&format!("watch from position {log_index}")), "{next}");
    let mut new_watch = client.watch("prod/", Some(log_index)).await.unwrap();
    put(&client, "prod/key").await;
    assert_eq!(next_changes(&mut new_watch, 1).await, [put_change("prod/key", 2)]);
}

#[tokio::test]
async fn one_node_cannot_end_a_watch() {
    let cluster = Cluster::start(3).await;
    let client = cluster.client().await;
    let mut watch = client.watch("prod/", None).await.unwrap();
    put(&client, "prod/key").await;
    next(&mut watch).await;
    for code in [Code::TooFarBehind, Code::Denied, Code::UnknownKey, Code::Overloaded] {
        let refusal = v1::Error {
            code: code as u32,
            state_index: u64::MAX,
            ..v1::Error::default()
        };
        cluster.behave(1, |node| node.refuse = Some(refusal));
        put_directly_in_log(&cluster).await;
        next(&mut watch).await;
    }
}

#[tokio::test]
async fn a_watch_ends_once_rights_are_withdrawn() {
    let cluster = Cluster::start(3).await;
    let client = cluster.client().await;
    put(&client, "prod/key").await;
    let mut watch = client.watch("prod/", None).await.unwrap();
    assert_no_more_changes(&mut watch).await;
    let denied = v1::Error {
        code: Code::Denied as u32,
        message: "no longer".to_owned(),
        ..v1::Error::default()
    };
    cluster.all_behave(|node| node.refuse = Some(denied.clone()));
    let error = client.watch("prod/", None).await.unwrap_err();
    assert_eq!(error.code, Code::Denied, "who may not watch is told at once");
    // The nodes hold an earlier request of this watch, and now have a change to report.
    put_directly_in_log(&cluster).await;
    let watch_error = tokio::time::timeout(CHANGE_TIMEOUT, watch.next())
        .await
        .unwrap()
        .unwrap_err();
    assert_eq!(watch_error.code, Code::Denied, "{watch_error}");
}

#[tokio::test]
async fn a_watch_ends_when_the_cluster_was_restored_but_not_on_the_word_of_one_node() {
    let cluster = Cluster::start(3).await;
    let client = cluster.client().await;
    let mut watch = client.watch("prod/", None).await.unwrap();
    let restored: ChangeWatchReply = Arc::new(|reply| reply.restored_ms = 1);
    cluster.behave(1, |node| node.change_watch_reply = Some(restored.clone()));
    put(&client, "prod/key").await;
    assert_eq!(next(&mut watch).await.versions, [1]);
    assert_no_more_changes(&mut watch).await;
    cluster.all_behave(|node| node.change_watch_reply = Some(restored.clone()));
    // Requests that were already waiting may still be answered as before.
    for _ in 0..5 {
        put(&client, "prod/key").await;
        if let Err(error) = watch.next().await {
            return assert_eq!(error.code, Code::TooFarBehind);
        }
    }
    panic!("the watch has continued");
}
