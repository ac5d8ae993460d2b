//! Tests crashes, failing disks and partitions, with in-memory disks and virtual time. The same seed always gives the
//! same history.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use crate::common::{self, Net, eventually, leader, members, open_in_memory, propose, put, start};
use symbolon_consensus::{Consensus, ProposeError, Runtime, Storage, StoreFault};
use symbolon_store::{MemoryDisk, Store};

/// Runs a future deterministically: on one thread, with paused time, and with randomness from `seed`.
fn simulate<T>(seed: u64, run: impl Future<Output = T>) -> T {
    let _seeded = Runtime::seed(seed);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .unwrap();
    runtime.block_on(run)
}

struct TestCluster {
    net: Net,
    disks: Vec<MemoryDisk>,
    stores: Vec<Store>,
    members: Vec<Consensus>,
}

async fn start_cluster() -> TestCluster {
    let net = Net::default();
    net.set_delay(Duration::from_millis(1));
    let disks: Vec<_> = (0..3).map(|_| MemoryDisk::new()).collect();
    let (mut stores, mut running) = (Vec::new(), Vec::new());
    for (node, disk) in (1..).zip(&disks) {
        let store = open_in_memory(disk, node);
        disk.set_sync_delay(Duration::from_millis(2));
        running.push(start(&net, node, &store).await);
        stores.push(store);
    }
    running[0].initialize(members(&[1, 2, 3])).await.unwrap();
    TestCluster {
        net,
        disks,
        stores,
        members: running,
    }
}

impl TestCluster {
    fn member_refs(&self) -> Vec<&Consensus> {
        self.members.iter().collect()
    }

    /// Drops the unsynced writes of the node at `position` (counted from 0), and restarts it.
    async fn crash(&mut self, position: usize) {
        let node = u64::try_from(position).unwrap() + 1;
        let member = self.net.leave(node).unwrap();
        self.disks[position].crash();
        member.shutdown().await;
        self.stores[position] = open_in_memory(&self.disks[position], node);
        self.members[position] = start(&self.net, node, &self.stores[position]).await;
    }
}

#[test]
fn acknowledged_writes_survive_the_crash_of_any_one_member() {
    for position in 0..3 {
        simulate(7 + u64::try_from(position).unwrap(), async move {
            let mut cluster = start_cluster().await;
            for n in 0..20 {
                propose(&cluster.member_refs(), put(&format!("k{n}"), "v"))
                    .await
                    .unwrap();
                if n == 10 {
                    cluster.crash(position).await;
                }
            }
            cluster.crash(position).await;
            let last = propose(&cluster.member_refs(), put("last", "v")).await.unwrap();
            eventually("all applied", || {
                cluster
                    .members
                    .iter()
                    .all(|member| member.progress().applied() >= last.index)
            })
            .await;
            for store in &cluster.stores {
                for n in 0..20 {
                    assert!(
                        store.view().get(format!("k{n}").as_bytes()).unwrap().is_some(),
                        "k{n} is lost"
                    );
                }
            }
        });
    }
}

#[test]
fn acknowledged_writes_survive_a_crash_of_all_members_at_once() {
    simulate(3, async {
        let mut cluster = start_cluster().await;
        for n in 0..20 {
            propose(&cluster.member_refs(), put(&format!("k{n}"), "v"))
                .await
                .unwrap();
        }
        crash_all(&mut cluster).await;
        propose(&cluster.member_refs(), put("last", "v")).await.unwrap();
        assert_eq!(count_lost_writes(&cluster).await, 0);
    });
}

async fn crash_all(cluster: &mut TestCluster) {
    let old: Vec<_> = (1..=3).map(|node| cluster.net.leave(node).unwrap()).collect();
    for disk in &cluster.disks {
        disk.crash();
    }
    for member in old {
        member.shutdown().await;
    }
    for (position, node) in (1..=3u64).enumerate() {
        cluster.stores[position] = open_in_memory(&cluster.disks[position], node);
        cluster.members[position] = start(&cluster.net, node, &cluster.stores[position]).await;
    }
}

/// Counts how many of the 20 acknowledged writes are missing.
async fn count_lost_writes(cluster: &TestCluster) -> usize {
    let applied = cluster
        .members
        .iter()
        .map(|member| member.progress().accepted())
        .max()
        .unwrap();
    eventually("all applied", || {
        cluster
            .members
            .iter()
            .all(|member| member.progress().applied() >= applied)
    })
    .await;
    let view = cluster.stores[0].view();
    (0..20)
        .filter(|n| view.get(format!("k{n}").as_bytes()).unwrap().is_none())
        .count()
}

/// Proves that the tests above can fail: with this seeded bug, acknowledged writes are lost.
#[cfg(feature = "sabotage")]
#[test]
fn with_skipped_syncs_acknowledged_writes_are_lost() {
    simulate(3, async {
        let mut cluster = start_cluster().await;
        propose(&cluster.member_refs(), put("first", "v")).await.unwrap();
        for disk in &cluster.disks {
            disk.set_syncs_skipped(true);
        }
        for n in 0..20 {
            propose(&cluster.member_refs(), put(&format!("k{n}"), "v"))
                .await
                .unwrap();
        }
        crash_all(&mut cluster).await;
        propose(&cluster.member_refs(), put("last", "v")).await.unwrap();
        assert!(
            count_lost_writes(&cluster).await > 0,
            "the build that skips syncs must lose writes"
        );
    });
}

#[test]
fn a_member_whose_sync_fails_stops_and_the_others_go_on() {
    simulate(11, async {
        let mut cluster = start_cluster().await;
        propose(&cluster.member_refs(), put("a", "1")).await.unwrap();
        let leader_position = usize::try_from(leader(&cluster.member_refs()).await).unwrap() - 1;
        let failing = (leader_position + 1) % 3;
        cluster.disks[failing].set_syncs_fail(true);
        propose(&cluster.member_refs(), put("a", "2")).await.unwrap();
        eventually("it stops", || !cluster.members[failing].status().running).await;
        assert!(matches!(
            cluster.members[failing].fault(),
            Some(StoreFault::Io {
                operation: "syncing",
                ..
            })
        ));
        let result = cluster.members[failing].propose(put("a", "3")).await;
        assert!(
            matches!(result, Err(ProposeError::Fatal { fault: Some(_) })),
            "{result:?}"
        );

        cluster.disks[failing].set_syncs_fail(false);
        cluster.crash(failing).await;
        let last = propose(&cluster.member_refs(), put("a", "4")).await.unwrap();
        eventually("it is back", || {
            cluster.members[failing].progress().applied() >= last.index
        })
        .await;
        assert_eq!(cluster.stores[failing].view().get(b"a").unwrap().unwrap(), "4");
    });
}

#[test]
fn a_full_disk_refuses_proposals_by_name_and_takes_them_again_when_freed() {
    simulate(12, async {
        let cluster = start_cluster().await;
        propose(&cluster.member_refs(), put("a", "1")).await.unwrap();
        let leader_position = usize::try_from(leader(&cluster.member_refs()).await).unwrap() - 1;
        cluster.disks[leader_position].set_only_reserve_left(true);
        let result = cluster.members[leader_position].propose(put("a", "2")).await;
        assert!(
            matches!(result, Err(ProposeError::NoRoom(StoreFault::DiskFull { .. }))),
            "{result:?}"
        );
        cluster.disks[leader_position].set_only_reserve_left(false);
        assert_eq!(
            propose(&cluster.member_refs(), put("a", "3")).await.unwrap().reply,
            "replaced"
        );
    });
}

#[test]
fn a_follower_with_a_full_disk_falls_behind_without_stopping() {
    simulate(13, async {
        let cluster = start_cluster().await;
        let first = propose(&cluster.member_refs(), put("a", "1")).await.unwrap();
        let leader_position = usize::try_from(leader(&cluster.member_refs()).await).unwrap() - 1;
        let full = (leader_position + 1) % 3;
        eventually("all have it", || {
            cluster
                .members
                .iter()
                .all(|member| member.progress().applied() >= first.index)
        })
        .await;
        cluster.disks[full].set_only_reserve_left(true);
        let last = propose(&cluster.member_refs(), put("a", "2")).await.unwrap();
        tokio::time::sleep(Duration::from_secs(3)).await;
        assert!(cluster.members[full].status().running);
        assert!(cluster.members[full].progress().applied() < last.index);
        cluster.disks[full].set_only_reserve_left(false);
        eventually("it catches up", || {
            cluster.members[full].progress().applied() >= last.index
        })
        .await;
    });
}

#[test]
fn a_proposal_of_an_isolated_leader_is_unknown_and_overwritten() {
    simulate(14, async {
        let cluster = start_cluster().await;
        propose(&cluster.member_refs(), put("a", "1")).await.unwrap();
        let old_leader = leader(&cluster.member_refs()).await;
        let others: Vec<u64> = (1..=3).filter(|node| *node != old_leader).collect();
        let old_member = cluster.members[usize::try_from(old_leader).unwrap() - 1].clone();
        let progress = old_member.progress();
        let applied = progress.applied();
        cluster.net.isolate(old_leader, &others);

        let proposal = tokio::spawn({
            let old_member = old_member.clone();
            async move { old_member.propose(put("lost", "x")).await }
        });
        eventually("accepted, not applied", || progress.accepted() > applied).await;
        let sample = progress.sample();
        assert!(!old_member.check_unapplied_entries(sample, |entry| entry.kind != common::KIND_PUT));
        assert!(old_member.check_unapplied_entries(sample, |entry| entry.payload.starts_with(b"lost")));

        let other_members: Vec<&Consensus> = cluster
            .member_refs()
            .into_iter()
            .filter(|member| member.node() != old_leader)
            .collect();
        let committed = propose(&other_members, put("a", "2")).await.unwrap();
        cluster.net.heal();
        let reached = progress.wait_applied(sample, Duration::from_secs(10)).await;
        assert!(
            reached.is_ok(),
            "a cut lowers the target of those who waited: {reached:?}"
        );
        assert_eq!(proposal.await.unwrap(), Err(ProposeError::Unknown));
        eventually("healed", || progress.applied() >= committed.index).await;
        let store = &cluster.stores[usize::try_from(old_leader).unwrap() - 1];
        assert_eq!(store.view().get(b"lost").unwrap(), None);
        assert_eq!(store.view().get(b"a").unwrap().unwrap(), "2");
        assert_eq!(old_member.chain_at(committed.index).unwrap(), Some(committed.chain));
    });
}

#[test]
fn an_isolated_member_does_not_depose_the_leader_when_it_returns() {
    simulate(15, async {
        let cluster = start_cluster().await;
        propose(&cluster.member_refs(), put("a", "1")).await.unwrap();
        let leader_id = leader(&cluster.member_refs()).await;
        let isolated = (1..=3).find(|node| *node != leader_id).unwrap();
        let others: Vec<u64> = (1..=3).filter(|node| *node != isolated).collect();
        let term = cluster.members[0].status().term;
        cluster.net.isolate(isolated, &others);
        tokio::time::sleep(Duration::from_secs(20)).await;
        cluster.net.heal();
        tokio::time::sleep(Duration::from_secs(5)).await;
        assert_eq!(leader(&cluster.member_refs()).await, leader_id);
        assert!(
            cluster.members.iter().all(|member| member.status().term == term),
            "pre-vote keeps the term"
        );
    });
}

async fn history(seed_note: &'static str) -> Vec<String> {
    let mut cluster = start_cluster().await;
    let mut events = Vec::new();
    let start = tokio::time::Instant::now();
    for n in 0..30 {
        let write = propose(&cluster.member_refs(), put(&format!("k{n}"), seed_note))
            .await
            .unwrap();
        events.push(format!(
            "{:?} {} {} {:x?}",
            start.elapsed(),
            write.index,
            write.term,
            &write.chain[..4]
        ));
        if n % 10 == 5 {
            let leader_position = usize::try_from(leader(&cluster.member_refs()).await).unwrap() - 1;
            cluster.crash(leader_position).await;
        }
    }
    events
}

#[test]
fn one_seed_gives_one_history_and_another_seed_another() {
    let first = simulate(42, history("x"));
    let same_seed = simulate(42, history("x"));
    let other_seed = simulate(43, history("x"));
    assert_eq!(first, same_seed);
    assert_ne!(first, other_seed);
}

#[test]
fn a_wrong_state_key_is_refused_by_name() {
    let disk = MemoryDisk::new();
    drop(open_in_memory(&disk, 1));
    assert_eq!(
        Store::open_in_memory(&disk, common::options(2)).unwrap_err(),
        StoreFault::WrongStateKey
    );
    let _ = Arc::new(open_in_memory(&disk, 1));
}
