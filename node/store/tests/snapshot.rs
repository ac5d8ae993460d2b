//! Tests how snapshots are marked, vouched for, transferred and rejected.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::common::{
    BULK_RECORDS, KIND_MARK, KeyValueMachine, NAME_KIND, Net, PARENT, PasswordGuard, bulk_write, eventually, members,
    open, open_in_memory, propose, propose_until_known, put, settings, snapshot_mark, start, start_with,
};
use bytes::Bytes;
use symbolon_consensus::frame::Refusal;
use symbolon_consensus::limits::{VITAL_BYTES_MAX, VITAL_KIB_BURST};
use symbolon_consensus::testing::{append, append_committed, last_chunk, offer, offer_empty, refusal};
use symbolon_consensus::{
    Committed, Consensus, Fatal, Outcome, Payload, ProposeError, RecordsMut, SnapshotGuard, SnapshotMeta,
    SnapshotRefused, StateMachine, Storage, View,
};
use symbolon_store::{LocalOp, LocalRecords, MemoryDisk, Store};

/// The ID of a fake member, in whose name the tests send forged frames.
const FAKE_MEMBER: u64 = 9;

/// A cluster of three members, of which only the first two are running.
struct PartialCluster {
    net: Net,
    _directories: Vec<tempfile::TempDir>,
    third_directory: tempfile::TempDir,
    members: Vec<Consensus>,
    stores: Vec<Store>,
}

/// Starts two of the cluster's three members.
async fn start_two_members() -> PartialCluster {
    let net = Net::default();
    let directories: Vec<_> = (0..2).map(|_| tempfile::tempdir().unwrap()).collect();
    let stores: Vec<_> = (1..).zip(&directories).map(|(node, d)| open(d.path(), node)).collect();
    let mut running = Vec::new();
    for (node, store) in (1..).zip(&stores) {
        running.push(start(&net, node, store).await);
    }
    running[0].initialize(members(&[1, 2, 3])).await.unwrap();
    PartialCluster {
        net,
        _directories: directories,
        third_directory: tempfile::tempdir().unwrap(),
        members: running,
        stores,
    }
}

/// Starts two members, writes `records` records, and purges their logs up to a snapshot.
async fn start_two_with_snapshot(records: usize) -> PartialCluster {
    let cluster = start_two_members().await;
    write_and_snapshot(&cluster, records).await;
    cluster
}

async fn write_and_snapshot(cluster: &PartialCluster, records: usize) {
    let all_members: Vec<&Consensus> = cluster.members.iter().collect();
    let mut tasks = tokio::task::JoinSet::new();
    propose_until_known(&all_members, put("first", "value")).await;
    for n in 0..records {
        let running = cluster.members.clone();
        tasks.spawn(async move {
            let all_members: Vec<&Consensus> = running.iter().collect();
            propose_until_known(&all_members, put(&format!("key-{n:05}"), &"v".repeat(500))).await
        });
    }
    while let Some(result) = tasks.join_next().await {
        result.unwrap();
    }
    let marked = propose_until_known(&all_members, snapshot_mark()).await;
    for n in 0..10 {
        propose_until_known(&all_members, put("after", &n.to_string())).await;
    }
    for member in &cluster.members {
        let mut marks = member.watch_snapshot_marks();
        let described = marks.wait_for(|meta| meta.as_ref().is_some_and(|meta| meta.index == marked.index));
        tokio::time::timeout(Duration::from_secs(60), described)
            .await
            .unwrap()
            .unwrap();
        let purged = member.status().purged;
        member.adopt_mark(marked.index).await.unwrap();
        eventually("the log is purged", || member.status().purged > purged).await;
        assert_eq!(member.status().snapshot, Some(marked.index));
    }
}

/// Starts the third member, lets it catch up, and then isolates it while the others continue. Returns the member, and
/// the term and index of its last entry.
async fn start_lagging_member(
    cluster: &PartialCluster,
    store: &Store,
    machine: Box<dyn StateMachine>,
    guard: Arc<AgreementGuard>,
) -> (Consensus, (u64, u64)) {
    let third = start_with(&cluster.net, settings(3), store, machine, guard).await;
    let all_members: Vec<&Consensus> = cluster.members.iter().collect();
    loop {
        let put = propose_until_known(&all_members, put("first", "value")).await;
        eventually("the third has it", || third.progress().applied() >= put.index).await;
        cluster.net.isolate(3, &[1, 2]);
        if third.status().last == put.index {
            write_and_snapshot(cluster, 5).await;
            return (third, (put.term, put.index));
        }
        cluster.net.heal();
    }
}

/// A snapshot guard that accepts the right password, but lets a snapshot replace the state only once `agreed` is set.
#[derive(Default)]
struct AgreementGuard {
    agreed: AtomicBool,
    queried_indices: Mutex<Vec<u64>>,
}

impl SnapshotGuard for AgreementGuard {
    fn accept(&self, meta: &SnapshotMeta, evidence: &[u8]) -> Result<(), SnapshotRefused> {
        PasswordGuard(b"word").accept(meta, evidence)
    }

    fn evidence(&self, meta: &SnapshotMeta, to: u64) -> Option<Bytes> {
        PasswordGuard(b"word").evidence(meta, to)
    }

    fn may_replace_state(&self, applied: u64) -> bool {
        self.queried_indices.lock().unwrap().push(applied);
        self.agreed.load(Ordering::SeqCst)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_agree_on_the_state_root_of_a_mark() {
    let cluster = start_two_with_snapshot(200).await;
    let metas: Vec<_> = cluster
        .members
        .iter()
        .map(|member| member.watch_snapshot_marks().borrow().clone().unwrap())
        .collect();
    assert_eq!(metas[0], metas[1]);
    // "after" was written after the mark.
    assert_eq!(metas[0].records, 201);
    assert_eq!(
        cluster.members[0].chain_at(metas[0].index).unwrap(),
        Some(metas[0].chain)
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_lags_behind_the_log_takes_over_a_snapshot() {
    let cluster = start_two_with_snapshot(3000).await;
    let store = open(cluster.third_directory.path(), 3);
    let keys = KeyValueMachine::default();
    let applied = Arc::clone(&keys.applied);
    let restored = Arc::clone(&keys.restored);
    let third = start_with(
        &cluster.net,
        settings(3),
        &store,
        Box::new(keys),
        Arc::new(PasswordGuard(b"word")),
    )
    .await;
    let last = propose_until_known(&cluster.members.iter().collect::<Vec<_>>(), put("last", "x")).await;
    eventually("the third has caught up", || third.progress().applied() >= last.index).await;

    let mark = cluster.members[0].watch_snapshot_marks().borrow().clone().unwrap();
    assert_eq!(*restored.lock().unwrap(), [0, mark.index]);
    assert!(
        *applied.lock().unwrap().first().unwrap() > mark.index,
        "entries in the snapshot are not applied again"
    );
    assert_eq!(third.chain_at(last.index).unwrap(), Some(last.chain));
    let (ours, theirs) = (store.view(), cluster.stores[0].view());
    assert_eq!(
        ours.scan(b"", None, usize::MAX).unwrap(),
        theirs.scan(b"", None, usize::MAX).unwrap()
    );
    assert_eq!(
        ours.name_get(NAME_KIND, PARENT, b"key-00017").unwrap().unwrap(),
        "key-00017"
    );
    assert_eq!(
        ours.names(NAME_KIND, PARENT, Some(b"key-02990"), 5).unwrap(),
        theirs.names(NAME_KIND, PARENT, Some(b"key-02990"), 5).unwrap()
    );
    drop((ours, theirs));

    // The installed snapshot survives a restart, and the member can pass it on.
    cluster.net.leave(3);
    third.shutdown().await;
    drop((third, store));
    let store = open(cluster.third_directory.path(), 3);
    assert_eq!(store.view().get(b"key-00017").unwrap().unwrap(), "v".repeat(500));
    let third = start(&cluster.net, 3, &store).await;
    eventually("it is where it was", || third.progress().applied() >= last.index).await;
    eventually("its snapshot is known", || third.status().snapshot == Some(mark.index)).await;
}

/// A state machine that simulates a power cut as soon as a snapshot has replaced its state.
struct PowerCutMachine {
    disk: MemoryDisk,
    local: LocalRecords,
    started: Arc<AtomicBool>,
}

/// The key of the local record that [`PowerCutMachine`] writes before a snapshot is installed.
const ANNOUNCEMENT_KEY: &[u8] = &[0x0f, 99];

impl StateMachine for PowerCutMachine {
    fn apply(&mut self, records: &mut dyn RecordsMut, entry: Committed<'_>) -> Result<Outcome, Fatal> {
        KeyValueMachine::default().apply(records, entry)
    }

    fn published(&mut self, _applied: u64) {}

    fn before_install(&mut self, _index: u64) -> Result<(), Fatal> {
        let announcement = LocalOp::Put(ANNOUNCEMENT_KEY.to_vec(), Bytes::from_static(b"snapshot"));
        self.local.write_now(vec![announcement]).map_err(Fatal::Store)
    }

    fn restored(&mut self, _records: &dyn View, _index: u64) -> Result<(), Fatal> {
        // The first call comes from the start itself.
        if self.started.swap(true, Ordering::SeqCst) {
            self.disk.crash();
        }
        Ok(())
    }

    fn names_of(&self, key: &[u8], value: &[u8]) -> Vec<(u8, Vec<u8>, Vec<u8>, Bytes)> {
        KeyValueMachine::default().names_of(key, value)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_power_cut_right_after_a_snapshot_replaced_the_state_does_not_keep_a_member_from_starting() {
    let (cluster, disk) = (start_two_with_snapshot(5).await, MemoryDisk::new());
    let third = start(&cluster.net, 3, &open_in_memory(&disk, 3)).await;
    eventually("it has a snapshot", || third.status().snapshot.is_some()).await;
    cluster.net.leave(3);
    third.shutdown().await;
    drop(third);
    write_and_snapshot(&cluster, 5).await;

    let store = open_in_memory(&disk, 3);
    let machine = PowerCutMachine {
        disk: disk.clone(),
        local: store.local(),
        started: Arc::default(),
    };
    let guard = Arc::new(PasswordGuard(b"word"));
    let third = start_with(&cluster.net, settings(3), &store, Box::new(machine), guard).await;
    eventually("the power is cut", || !third.status().running).await;
    cluster.net.leave(3);
    third.shutdown().await;
    drop((third, store));

    let store = open_in_memory(&disk, 3);
    assert!(store.local().get(ANNOUNCEMENT_KEY).unwrap().is_some());
    let third = start(&cluster.net, 3, &store).await;
    let mark = cluster.members[0].status().snapshot;
    eventually("it has the newest snapshot", || third.status().snapshot == mark).await;
    let last = propose_until_known(&cluster.members.iter().collect::<Vec<_>>(), put("last", "x")).await;
    eventually("it has caught up", || third.progress().applied() >= last.index).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_entries_are_purged_behind_a_mark_although_they_are_few() {
    let net = Net::default();
    let directory = tempfile::tempdir().unwrap();
    let store = open(directory.path(), 1);
    let mut settings = settings(1);
    (settings.log_kept, settings.log_bytes_kept) = (10_000, 1024 * 1024);
    let member = start_with(
        &net,
        settings,
        &store,
        Box::new(KeyValueMachine::default()),
        Arc::new(PasswordGuard(b"word")),
    )
    .await;
    member.initialize(members(&[1])).await.unwrap();
    let mut marked = 0;
    for n in 0..2 {
        for _ in 0..40 {
            propose(&[&member], put(&n.to_string(), &"v".repeat(60 * 1024)))
                .await
                .unwrap();
        }
        marked = propose(&[&member], snapshot_mark()).await.unwrap().index;
        let mut marks = member.watch_snapshot_marks();
        let described = marks.wait_for(|meta| meta.as_ref().is_some_and(|meta| meta.index == marked));
        tokio::time::timeout(Duration::from_secs(60), described)
            .await
            .unwrap()
            .unwrap();
        member.adopt_mark(marked).await.unwrap();
    }
    // At least everything more than a mebibyte before the first mark.
    eventually("the log is purged", || {
        member.status().purged.is_some_and(|upto| upto > 20)
    })
    .await;
    assert!(member.status().purged.unwrap() < marked - 10, "what is recent stays");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn marks_are_committed_while_all_disks_are_full() {
    let net = Net::default();
    let disks = [MemoryDisk::new(), MemoryDisk::new()];
    let mut running = Vec::new();
    for (node, disk) in (1..).zip(&disks) {
        let mut settings = settings(node);
        settings.vital_kinds = &[KIND_MARK];
        let store = open_in_memory(disk, node);
        running.push(
            start_with(
                &net,
                settings,
                &store,
                Box::new(KeyValueMachine::default()),
                Arc::new(PasswordGuard(b"word")),
            )
            .await,
        );
    }
    running[0].initialize(members(&[1, 2])).await.unwrap();
    let all_members: Vec<&Consensus> = running.iter().collect();
    propose_until_known(&all_members, put("a", "1")).await;
    for disk in &disks {
        disk.set_only_reserve_left(true);
    }
    let leader_member = *all_members
        .iter()
        .find(|member| member.leader() == Some(member.node()))
        .unwrap();
    let is_no_room = |result| matches!(result, Err(ProposeError::NoRoom(_)));
    assert!(is_no_room(leader_member.propose(put("a", "2")).await));
    let large = Payload {
        bytes: vec![0; VITAL_BYTES_MAX + 1].into(),
        ..snapshot_mark()
    };
    assert!(is_no_room(leader_member.propose(large).await));
    let marked = leader_member.propose(snapshot_mark()).await.unwrap();
    for member in all_members {
        let progress = member.progress();
        progress
            .wait_index(marked.index, Duration::from_secs(60))
            .await
            .unwrap();
    }
}

/// Each mark is accepted although only the disk's reserve is left, but too many of them would use up the reserve.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_follower_accepts_all_marks_of_an_honest_leader() {
    let (net, disk) = (Net::default(), MemoryDisk::new());
    let member = start(&net, 1, &open_in_memory(&disk, 1)).await;
    member.initialize(members(&[1, FAKE_MEMBER])).await.unwrap();
    disk.set_only_reserve_left(true);
    let mut accepted = 0;
    let attempts = u64::from(VITAL_KIB_BURST) * 2;
    for index in 1..=attempts {
        let previous = if index == 1 { (0, 0) } else { (1, index - 1) };
        let reply = member
            .receive(FAKE_MEMBER, append(9, FAKE_MEMBER, previous, (1, index)))
            .await;
        match refusal(reply).unwrap() {
            None => accepted += 1,
            Some(reason) => {
                assert_eq!(reason, Refusal::NoRoom);
                break;
            }
        }
    }
    assert!(accepted >= VITAL_KIB_BURST, "{accepted} were taken");
    assert!(u64::from(accepted) < attempts, "there was no end");
    // Raft publishes its status after it has replied.
    eventually("the last mark", || member.status().last >= u64::from(accepted)).await;
    assert_eq!(member.status().last, u64::from(accepted));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_that_nobody_vouches_for_is_refused_and_changes_nothing() {
    let cluster = start_two_with_snapshot(50).await;
    let store = open(cluster.third_directory.path(), 3);
    let third = start_with(
        &cluster.net,
        settings(3),
        &store,
        Box::new(KeyValueMachine::default()),
        Arc::new(PasswordGuard(b"other")),
    )
    .await;
    eventually("a refusal", || third.last_snapshot_refusal().is_some()).await;
    assert!(matches!(
        third.last_snapshot_refusal(),
        Some(SnapshotRefused::NotVouchedFor { .. })
    ));
    assert_eq!(third.progress().applied(), 0);
    assert!(store.view().scan(b"", None, 10).unwrap().is_empty());
    assert!(third.status().running);
    // The other two members continue without the third.
    propose_until_known(&cluster.members.iter().collect::<Vec<_>>(), put("on", "x")).await;
}

/// A key-value state machine that blocks before it applies entries or indexes names, until `may_proceed` is set.
struct BlockingMachine {
    inner: KeyValueMachine,
    blocked: Arc<AtomicBool>,
    may_proceed: Arc<AtomicBool>,
}

impl StateMachine for BlockingMachine {
    fn apply(&mut self, records: &mut dyn RecordsMut, entry: Committed<'_>) -> Result<Outcome, Fatal> {
        self.wait();
        self.inner.apply(records, entry)
    }

    fn published(&mut self, applied: u64) {
        self.inner.published(applied);
    }

    fn restored(&mut self, records: &dyn View, index: u64) -> Result<(), Fatal> {
        self.inner.restored(records, index)
    }

    fn names_of(&self, key: &[u8], value: &[u8]) -> Vec<(u8, Vec<u8>, Vec<u8>, Bytes)> {
        self.wait();
        self.inner.names_of(key, value)
    }
}

impl BlockingMachine {
    fn wait(&self) {
        while !self.may_proceed.load(Ordering::SeqCst) {
            self.blocked.store(true, Ordering::SeqCst);
            std::thread::sleep(Duration::from_millis(1));
        }
    }
}

/// Starts the third member and waits until it has received and checked a whole snapshot from its leader. The member
/// installs the snapshot once the returned flag is set.
async fn start_paused_before_install(cluster: &PartialCluster) -> (Store, Consensus, Arc<AtomicBool>) {
    let store = open(cluster.third_directory.path(), 3);
    let blocked = Arc::new(AtomicBool::new(false));
    let may_proceed = Arc::new(AtomicBool::new(false));
    let machine = BlockingMachine {
        inner: KeyValueMachine::default(),
        blocked: Arc::clone(&blocked),
        may_proceed: Arc::clone(&may_proceed),
    };
    let guard = Arc::new(PasswordGuard(b"word"));
    let third = start_with(&cluster.net, settings(3), &store, Box::new(machine), guard).await;
    eventually("the snapshot is there", || blocked.load(Ordering::SeqCst)).await;
    (store, third, may_proceed)
}

/// The leader sends a whole snapshot, which is checked, and offers another one while the member indexes the names of
/// the first.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn an_offer_while_a_snapshot_comes_into_force_is_refused_and_changes_nothing() {
    let cluster = start_two_with_snapshot(50).await;
    let (store, third, may_proceed) = start_paused_before_install(&cluster).await;
    let leader = third.leader().unwrap();
    let term = third.status().term;
    let reply = third.receive(leader, offer(term, leader, b"word")).await;
    may_proceed.store(true, Ordering::SeqCst);
    let last = propose_until_known(&cluster.members.iter().collect::<Vec<_>>(), put("last", "x")).await;
    eventually("the third has caught up", || third.progress().applied() >= last.index).await;
    let scan = |store: &Store| store.view().scan(b"", None, usize::MAX).unwrap();
    assert_eq!(scan(&store), scan(&cluster.stores[0]));
    assert_eq!(refusal(reply).unwrap(), Some(Refusal::Snapshot));
}

/// A leader that missed the answer to its snapshot offers it again, and sends nothing else until then.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_whose_snapshot_answer_was_lost_continues_after_the_next_offer() {
    let cluster = start_two_with_snapshot(50).await;
    let (_store, third, may_proceed) = start_paused_before_install(&cluster).await;
    cluster.net.mute(3, &[1, 2]);
    may_proceed.store(true, Ordering::SeqCst);
    eventually("it is in force", || third.progress().applied() > 0).await;
    cluster.net.heal();
    let last = propose_until_known(&cluster.members.iter().collect::<Vec<_>>(), put("last", "x")).await;
    eventually("the third has caught up", || third.progress().applied() >= last.index).await;
    assert_eq!(third.chain_at(last.index).unwrap(), Some(last.chain));
}

/// Otherwise a leader could give a member entries that the cluster never had, and then have a genuine snapshot replace
/// them: afterwards, the member's heads would not show it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_replaces_a_state_only_once_the_others_agree_with_it() {
    let cluster = start_two_members().await;
    let store = open(cluster.third_directory.path(), 3);
    let guard = Arc::new(AgreementGuard::default());
    let (third, _) = start_lagging_member(
        &cluster,
        &store,
        Box::new(KeyValueMachine::default()),
        Arc::clone(&guard),
    )
    .await;
    let before = store.view().scan(b"", None, usize::MAX).unwrap();
    let applied = third.progress().applied();
    cluster.net.heal();
    eventually("a refusal, or none", || {
        third.last_snapshot_refusal().is_some() || third.progress().applied() > applied
    })
    .await;
    let last_refusal = third.last_snapshot_refusal();
    assert!(
        matches!(last_refusal, Some(SnapshotRefused::Unsettled { applied: refused_at, .. }) if refused_at == applied),
        "{last_refusal:?}"
    );
    assert!(
        guard
            .queried_indices
            .lock()
            .unwrap()
            .iter()
            .all(|index| *index == applied)
    );
    assert_eq!(store.view().scan(b"", None, usize::MAX).unwrap(), before);
    guard.agreed.store(true, Ordering::SeqCst);
    let last = propose_until_known(&cluster.members.iter().collect::<Vec<_>>(), put("last", "x")).await;
    eventually("the third has caught up", || third.progress().applied() >= last.index).await;
    assert_eq!(third.chain_at(last.index).unwrap(), Some(last.chain));
}

/// openraft takes the entry of the latest term for the end of the log. If that entry lies before the end of the
/// snapshot, the log gets a hole.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_of_an_earlier_term_replaces_uncommitted_entries_of_a_later_one() {
    let cluster = start_two_members().await;
    let store = open(cluster.third_directory.path(), 3);
    let guard = Arc::new(AgreementGuard::default());
    guard.agreed.store(true, Ordering::SeqCst);
    let (third, last) = start_lagging_member(&cluster, &store, Box::new(KeyValueMachine::default()), guard).await;
    let term = third.status().term + 3;
    let frame = append(term, FAKE_MEMBER, last, (term, last.1 + 1));
    assert_eq!(refusal(third.receive(FAKE_MEMBER, frame).await).unwrap(), None);
    assert_eq!(third.status().last, last.1 + 1);
    cluster.net.heal();
    let last = propose_until_known(&cluster.members.iter().collect::<Vec<_>>(), put("last", "x")).await;
    eventually("the third has caught up, or ended", || {
        third.progress().applied() >= last.index || !third.status().running
    })
    .await;
    assert!(third.status().running);
    assert_eq!(third.chain_at(last.index).unwrap(), Some(last.chain));

    cluster.net.leave(3);
    third.shutdown().await;
    drop((third, store));
    let store = open(cluster.third_directory.path(), 3);
    let third = start(&cluster.net, 3, &store).await;
    let last = propose_until_known(&cluster.members.iter().collect::<Vec<_>>(), put("last", "y")).await;
    eventually("it goes on", || third.progress().applied() >= last.index).await;
}

/// Entries that follow the snapshot at those indices would count as on disk before they are; in debug builds openraft
/// stops.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_cannot_offer_a_snapshot_after_its_own_entries() {
    let cluster = start_two_members().await;
    let store = open(cluster.third_directory.path(), 3);
    let guard = Arc::new(AgreementGuard::default());
    guard.agreed.store(true, Ordering::SeqCst);
    let (third, last) = start_lagging_member(&cluster, &store, Box::new(KeyValueMachine::default()), guard).await;
    let term = third.status().term + 3;
    let mut previous = last;
    for offset in 1..6 {
        let next = (term, last.1 + offset);
        let reply = third
            .receive(FAKE_MEMBER, append(term, FAKE_MEMBER, previous, next))
            .await;
        assert_eq!(refusal(reply).unwrap(), None);
        previous = next;
    }
    for (index, expected) in [
        (last.1 + 3, Some(Refusal::Snapshot)),
        (last.1 + 30, Some(Refusal::Snapshot)),
    ] {
        let offered = offer_empty(term, FAKE_MEMBER, (last.0, index), b"word");
        assert_eq!(refusal(third.receive(FAKE_MEMBER, offered).await).unwrap(), None);
        let reply = third.receive(FAKE_MEMBER, last_chunk()).await;
        assert_eq!(refusal(reply).unwrap(), expected, "at {index}");
    }
    let ended = tokio::time::timeout(Duration::from_millis(100), third.wait_until_stopped()).await;
    assert!(ended.is_err(), "the member ended");
    assert_eq!(third.status().last, previous.1);
}

/// openraft stops on a snapshot that is older than the committed entries, which are known before they are applied.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_snapshot_that_entries_have_overtaken_is_refused_though_they_are_not_applied_yet() {
    let cluster = start_two_members().await;
    let store = open(cluster.third_directory.path(), 3);
    let blocked = Arc::new(AtomicBool::new(false));
    let may_proceed = Arc::new(AtomicBool::new(true));
    let machine = BlockingMachine {
        inner: KeyValueMachine::default(),
        blocked: Arc::clone(&blocked),
        may_proceed: Arc::clone(&may_proceed),
    };
    let (third, last) = start_lagging_member(&cluster, &store, Box::new(machine), Arc::default()).await;
    let term = third.status().term + 3;
    may_proceed.store(false, Ordering::SeqCst);
    let first = append(term, FAKE_MEMBER, last, (term, last.1 + 1));
    assert_eq!(refusal(third.receive(FAKE_MEMBER, first).await).unwrap(), None);
    let offered = offer_empty(term, FAKE_MEMBER, (last.0, last.1 + 3), b"word");
    assert_eq!(refusal(third.receive(FAKE_MEMBER, offered).await).unwrap(), None);
    for offset in 1..6 {
        let previous = (term, last.1 + offset);
        let next = (term, last.1 + offset + 1);
        let frame = append_committed(term, FAKE_MEMBER, previous, next, previous);
        assert_eq!(refusal(third.receive(FAKE_MEMBER, frame).await).unwrap(), None);
    }
    eventually("an entry waits to be applied", || blocked.load(Ordering::SeqCst)).await;
    let replied = third.receive(FAKE_MEMBER, last_chunk()).await;
    let ended = tokio::time::timeout(Duration::from_millis(100), third.wait_until_stopped()).await;
    may_proceed.store(true, Ordering::SeqCst);
    assert_eq!(refusal(replied).unwrap(), Some(Refusal::Snapshot));
    assert!(matches!(
        third.last_snapshot_refusal(),
        Some(SnapshotRefused::Stale { .. })
    ));
    assert!(ended.is_err(), "the member ended");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_of_another_incarnation_is_refused() {
    let cluster = start_two_with_snapshot(5).await;
    let store = open(cluster.third_directory.path(), 3);
    let mut settings = settings(3);
    settings.incarnation = 1;
    let third = start_with(
        &cluster.net,
        settings,
        &store,
        Box::new(KeyValueMachine::default()),
        Arc::new(PasswordGuard(b"word")),
    )
    .await;
    eventually("a refusal", || third.last_snapshot_refusal().is_some()).await;
    assert_eq!(
        third.last_snapshot_refusal(),
        Some(SnapshotRefused::OtherIncarnation { theirs: 0, ours: 1 })
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_kept_states_stay_on_disk() {
    let cluster = start_two_with_snapshot(5).await;
    let all_members: Vec<&Consensus> = cluster.members.iter().collect();
    for round in 0..3 {
        propose_until_known(&all_members, put("round", &round.to_string())).await;
        let marked = propose_until_known(&all_members, snapshot_mark()).await;
        for member in &all_members {
            let mut marks = member.watch_snapshot_marks();
            marks
                .wait_for(|meta| meta.as_ref().is_some_and(|meta| meta.index >= marked.index))
                .await
                .unwrap();
            member.adopt_mark(marked.index).await.unwrap();
            eventually("adopted", || member.status().snapshot == Some(marked.index)).await;
        }
    }
    let frozen_count = |n: usize| {
        std::fs::read_dir(cluster._directories[n].path().join("marks"))
            .unwrap()
            .count()
    };
    eventually("old states are gone", || frozen_count(0) == 1 && frozen_count(1) == 1).await;
}

/// Each mark freezes a state and reads all of it. A node that sets many marks must not fill the other nodes' disks.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn marks_that_follow_each_other_closely_keep_few_states() {
    let net = Net::default();
    let directory = tempfile::tempdir().unwrap();
    let store = open(directory.path(), 1);
    let member = start(&net, 1, &store).await;
    member.initialize(members(&[1])).await.unwrap();
    for n in 0..500 {
        let value = "v".repeat(8_000);
        propose(&[&member], put(&format!("key-{n:05}"), &value)).await.unwrap();
    }
    let mark_tasks = (0..200).map(|_| {
        let member = member.clone();
        tokio::spawn(async move { member.propose(snapshot_mark()).await })
    });
    let mark_tasks: Vec<_> = mark_tasks.collect();
    let mut max_frozen = 0;
    for task in mark_tasks {
        task.await.unwrap().unwrap();
        max_frozen = max_frozen.max(store.frozen_states().unwrap().len());
    }
    assert!(max_frozen <= 4, "{max_frozen} states are kept at once");

    // Later marks are still described.
    let mut described = false;
    for _ in 0..50 {
        let index = propose(&[&member], snapshot_mark()).await.unwrap().index;
        let mut marks = member.watch_snapshot_marks();
        let description = marks.wait_for(|meta| meta.as_ref().is_some_and(|meta| meta.index == index));
        described = tokio::time::timeout(Duration::from_millis(500), description)
            .await
            .is_ok();
        if described {
            break;
        }
    }
    assert!(described, "no later mark was described");
}

// Describing a million secrets takes minutes: a node that waited for it would be killed instead of stopping.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_stops_without_waiting_until_a_mark_is_described() {
    let net = Net::default();
    let directory = tempfile::tempdir().unwrap();
    let store = open(directory.path(), 1);
    let member = start(&net, 1, &store).await;
    member.initialize(members(&[1])).await.unwrap();
    propose(&[&member], bulk_write()).await.unwrap();
    let marked = propose(&[&member], snapshot_mark()).await.unwrap();
    let marks = member.watch_snapshot_marks();
    member.shutdown().await;
    assert_eq!(*marks.borrow(), None, "the member waited for it");

    drop((member, net.leave(1), store));
    let store = open(directory.path(), 1);
    let member = start(&net, 1, &store).await;
    let mut marks = member.watch_snapshot_marks();
    let description = marks.wait_for(|meta| meta.as_ref().is_some_and(|meta| meta.index == marked.index));
    let description = tokio::time::timeout(Duration::from_secs(60), description)
        .await
        .unwrap();
    assert_eq!(description.unwrap().as_ref().unwrap().records, u64::from(BULK_RECORDS));
}

#[test]
fn each_seeded_bug_is_found_by_its_test_here() {
    symbolon_sabotage::caught_in(file!());
}
