//! Tests, on RocksDB, a member that boots from an outdated copy of its disk. Acknowledged writes survive because the
//! member asks the others for their term and log end before it takes part. Without that step, the writes are lost.

use crate::common::{
    KeyValueMachine, Net, PasswordGuard, eventually, leader, members, open, propose, put, settings, start_with,
};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use symbolon_consensus::{Consensus, ProposeError, Storage, TermAndLogEnd};
use symbolon_store::Store;

/// A wait that is long enough for several elections.
const ELECTION_WAIT: Duration = Duration::from_secs(4);

async fn boot(net: &Net, node: u64, store: &Store, awaits_admission: bool) -> Consensus {
    let mut settings = settings(node);
    settings.awaits_admission = awaits_admission;
    start_with(
        net,
        settings,
        store,
        Box::new(KeyValueMachine::default()),
        Arc::new(PasswordGuard(b"word")),
    )
    .await
}

/// Admits `booted`, with the highest term and log end that `others` report.
async fn admit(booted: &Consensus, others: &[&Consensus]) {
    let mut highest = TermAndLogEnd::default();
    for other in others {
        highest = highest.max(other.term_and_log_end().await.unwrap());
    }
    booted.admit(highest).await.unwrap();
}

fn copy_directory(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let destination = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy_directory(&entry.path(), &destination);
        } else {
            std::fs::copy(entry.path(), destination).unwrap();
        }
    }
}

async fn stop(net: &Net, member: Consensus) {
    net.leave(member.node());
    member.shutdown().await;
}

/// A cluster in which one follower's disk was rolled back to before a write that it had acknowledged.
struct RolledBackCluster {
    net: Net,
    _directories: Vec<tempfile::TempDir>,
    /// The ID of the former leader. It is down, and its disk has the write.
    leader: u64,
    leader_path: std::path::PathBuf,
    /// The member that is running, but was partitioned when the write was made.
    lagging: Consensus,
    /// The store directory of the member that acknowledged the write and was then rolled back.
    rolled_back_path: std::path::PathBuf,
    rolled_back_id: u64,
}

/// Starts a cluster and makes a write that the leader and one follower acknowledge. Then rolls back that follower's
/// disk and stops the leader.
async fn cluster_after_rollback() -> RolledBackCluster {
    let net = Net::default();
    let directories: Vec<_> = (0..3).map(|_| tempfile::tempdir().unwrap()).collect();
    let path = |node: u64| directories[usize::try_from(node).unwrap() - 1].path().join("db");
    let mut running = Vec::new();
    for node in 1..=3 {
        running.push(boot(&net, node, &open(&path(node), node), false).await);
    }
    running[0].initialize(members(&[1, 2, 3])).await.unwrap();
    let all_members: Vec<&Consensus> = running.iter().collect();
    let first = propose(&all_members, put("a", "before")).await.unwrap();
    eventually("everybody has applied", || {
        all_members
            .iter()
            .all(|member| member.progress().applied() >= first.index)
    })
    .await;
    let leader_id = leader(&all_members).await;
    drop(all_members);

    // The follower stops cleanly. This copy of its disk is restored later.
    let follower_id = (1..=3).find(|node| *node != leader_id).unwrap();
    let position = running.iter().position(|member| member.node() == follower_id).unwrap();
    stop(&net, running.remove(position)).await;
    // Opening waits until the stopped member has released its files, which must not change while they are copied.
    drop(open(&path(follower_id), follower_id));
    let backup = directories[0].path().join("backup");
    copy_directory(&path(follower_id), &backup);

    let restarted = boot(&net, follower_id, &open(&path(follower_id), follower_id), false).await;
    let lagging_id = (1..=3).find(|node| *node != leader_id && *node != follower_id).unwrap();
    net.isolate(lagging_id, &[leader_id, follower_id]);
    let leader_member = running.iter().find(|member| member.node() == leader_id).unwrap();
    propose(&[leader_member, &restarted], put("a", "acknowledged"))
        .await
        .unwrap();

    stop(&net, restarted).await;
    drop(open(&path(follower_id), follower_id));
    std::fs::remove_dir_all(path(follower_id)).unwrap();
    copy_directory(&backup, &path(follower_id));
    let position = running.iter().position(|member| member.node() == leader_id).unwrap();
    stop(&net, running.remove(position)).await;
    net.heal();
    RolledBackCluster {
        leader: leader_id,
        leader_path: path(leader_id),
        rolled_back_id: follower_id,
        rolled_back_path: path(follower_id),
        lagging: running.remove(0),
        net,
        _directories: directories,
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_that_was_put_back_does_not_make_an_acknowledged_write_disappear() {
    let case = cluster_after_rollback().await;
    let store = open(&case.rolled_back_path, case.rolled_back_id);
    let rolled_back = boot(&case.net, case.rolled_back_id, &store, true).await;
    tokio::time::sleep(ELECTION_WAIT).await;
    let term = rolled_back.status().term;
    // The member that was cut off may still name its old leader, which is down.
    let outdated_ids = [case.lagging.node(), case.rolled_back_id];
    for member in [&case.lagging, &rolled_back] {
        let outdated_member_leads = member.leader().is_some_and(|leader| outdated_ids.contains(&leader));
        assert!(!outdated_member_leads, "two that lack the write elected a leader");
    }
    assert!(matches!(
        rolled_back.propose(put("a", "later")).await,
        Err(ProposeError::NotLeader { .. })
    ));
    assert_eq!(
        rolled_back.status().term,
        term,
        "a member that waits does not stand for election"
    );

    // The old leader, which has the write, comes back and waits as well; then both hear from all others.
    let leader_store = open(&case.leader_path, case.leader);
    let old_leader = boot(&case.net, case.leader, &leader_store, true).await;
    let peers_of_rolled_back = [&case.lagging, &old_leader];
    let peers_of_old_leader = [&case.lagging, &rolled_back];
    admit(&rolled_back, &peers_of_rolled_back).await;
    admit(&old_leader, &peers_of_old_leader).await;
    let write = propose(&[&case.lagging, &rolled_back, &old_leader], put("b", "1"))
        .await
        .unwrap();
    eventually("the others have applied", || {
        [&case.lagging, &rolled_back, &old_leader]
            .iter()
            .all(|member| member.progress().applied() >= write.index)
    })
    .await;
    assert_eq!(store.view().get(b"a").unwrap().unwrap(), "acknowledged");
    assert_eq!(leader_store.view().get(b"a").unwrap().unwrap(), "acknowledged");
}

/// Proves that the test above can fail: a member that trusts its disk loses the write.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_the_wait_the_acknowledged_write_is_lost() {
    let case = cluster_after_rollback().await;
    let store = open(&case.rolled_back_path, case.rolled_back_id);
    let rolled_back = boot(&case.net, case.rolled_back_id, &store, false).await;
    let write = propose(&[&case.lagging, &rolled_back], put("b", "1")).await.unwrap();
    eventually("it has applied", || rolled_back.progress().applied() >= write.index).await;
    assert_eq!(store.view().get(b"a").unwrap().unwrap(), "before");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_three_come_up_again_after_they_were_down_at_once() {
    let net = Net::default();
    let directories: Vec<_> = (0..3).map(|_| tempfile::tempdir().unwrap()).collect();
    for round in 0..2 {
        let mut running = Vec::new();
        for (node, directory) in (1..).zip(&directories) {
            running.push(boot(&net, node, &open(directory.path(), node), true).await);
        }
        for booted in &running {
            let others: Vec<_> = running.iter().filter(|member| member.node() != booted.node()).collect();
            admit(booted, &others).await;
            // The others may already know of the first one's term; then this fails, which is fine.
            let _ = booted.initialize(members(&[1, 2, 3])).await;
        }
        let all_members: Vec<&Consensus> = running.iter().collect();
        let reply = propose(&all_members, put("a", &round.to_string())).await.unwrap().reply;
        assert_eq!(reply, if round == 0 { "new" } else { "replaced" });
        for member in running {
            stop(&net, member).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_lacks_what_it_heard_of_vouches_only_for_one_that_has_it() {
    let net = Net::default();
    let directory = tempfile::tempdir().unwrap();
    let booted = boot(&net, 1, &open(directory.path(), 1), true).await;
    assert!(!booted.counts_for_admission(Some((9, 9))), "it does not take part yet");
    let reported = TermAndLogEnd {
        term: 1,
        last: Some((1, 5)),
    };
    booted.admit(reported).await.unwrap();
    assert!(!booted.counts_for_admission(None) && !booted.counts_for_admission(Some((1, 4))));
    assert!(booted.counts_for_admission(Some((1, 5))));
    stop(&net, booted).await;
}

#[test]
fn each_seeded_bug_is_found_by_its_test_here() {
    symbolon_sabotage::caught_in(file!());
}
