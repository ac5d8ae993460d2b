//! Snapshot marks, the log entries at which every node takes a snapshot: when the leader sets one, and how every node
//! handles it. The log is purged behind marks. To *describe* a mark is to compute the state root at its index.

use crate::evidence::claim;
use crate::gossip::broadcast;
use crate::member::{Member, ServingState};
use crate::snapshot_signatures;
use crate::submit;
use bytes::Bytes;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use symbolon_consensus::SnapshotMeta;
use symbolon_custody::snapshots::{self, Contradiction};
use symbolon_state::entry::Kind;
use symbolon_wire::v1;

/// How often the node checks for snapshot marks to sign, adopt or propose. A mark is a log entry at which every node
/// takes a snapshot.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The factor by which the next snapshot is postponed while this node is still computing the previous one's root hash.
/// It multiplies both thresholds: log entries and bytes.
const SLOWDOWN_WHILE_DESCRIBING: u64 = 8;
/// The minimum interval between unscheduled Raft snapshots. The leader starts one when a node needs a snapshot but too
/// few other nodes have signed the last one. All of them can sign the new one. The interval is long because every node
/// reads all its records for a snapshot.
const EXTRA_MARK_INTERVAL_MIN: Duration = Duration::from_secs(300);
/// How long the leader waits after computing a snapshot's root hash before it starts an unscheduled snapshot. Slower
/// nodes that are still computing the hash would otherwise skip the new one.
const DESCRIBE_GRACE_PERIOD: Duration = Duration::from_secs(10);

/// The state from which a leader decides when to propose the next snapshot mark, a log entry at which every node takes
/// a snapshot.
struct MarkSchedule {
    /// The number of log entries after the last snapshot at which the next one is due.
    entries: u64,
    /// The growth of the log, in bytes, at which the next snapshot is due.
    bytes: u64,
    /// The log index of the last snapshot that this node started as leader, or whose root hash it computed after
    /// another node had started it.
    last_mark_index: u64,
    /// The total number of bytes appended to the log at the time of the last snapshot.
    log_bytes_at_last_mark: u64,
    /// The log index of the newest snapshot whose root hash this node has computed, and the time at which it did so.
    described: (u64, Instant),
    /// When this node last started an unscheduled snapshot for a node that needed one.
    last_extra_mark: Option<Instant>,
}

impl MarkSchedule {
    /// Records that the nodes take a snapshot at log index `index`, unless a later one is known. `log_bytes` is the
    /// total number of bytes appended to the log so far.
    fn record_mark(&mut self, index: u64, log_bytes: u64) {
        if index > self.last_mark_index {
            (self.last_mark_index, self.log_bytes_at_last_mark) = (index, log_bytes);
        }
    }

    /// Records that this node has computed the root hash of the snapshot at log index `index`.
    fn record_described(&mut self, index: u64, now: Instant) {
        if index > self.described.0 {
            self.described = (index, now);
        }
    }

    /// Returns whether the leader may start an unscheduled snapshot now, and if so records the time. `describing` says
    /// whether this node is still computing the previous snapshot's root hash.
    fn allow_extra_mark(&mut self, describing: bool, now: Instant) -> bool {
        let since = |at: Instant| now.saturating_duration_since(at);
        let is_allowed = !describing
            && since(self.described.1) >= DESCRIBE_GRACE_PERIOD
            && self
                .last_extra_mark
                .is_none_or(|at| since(at) >= EXTRA_MARK_INTERVAL_MIN);
        if is_allowed {
            self.last_extra_mark = Some(now);
        }
        is_allowed
    }

    /// Returns whether the next snapshot is due. `describing` says whether this node is still computing the previous
    /// snapshot's root hash. A node that is still computing would skip the next snapshot, so that one is postponed, but
    /// not indefinitely.
    fn is_due(&self, describing: bool, applied: u64, log_bytes: u64) -> bool {
        let factor = if describing { SLOWDOWN_WHILE_DESCRIBING } else { 1 };
        applied >= self.last_mark_index.saturating_add(self.entries.saturating_mul(factor))
            || log_bytes.saturating_sub(self.log_bytes_at_last_mark) >= self.bytes.saturating_mul(factor)
    }
}

/// Runs the task that handles snapshot marks, the log entries at which every node takes a snapshot. It signs each
/// snapshot once its root hash is known, and adopts it once t nodes have signed. The leader proposes a mark every
/// `entries` entries or `bytes` bytes.
pub(crate) async fn work(member: Arc<Member>, entries: u64, bytes: u64) {
    let mut marks = member.consensus.watch_snapshot_marks();
    let mut interval = tokio::time::interval(CHECK_INTERVAL);
    interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Skip);
    let mut signed_index = 0;
    let mut adopted_index = 0;
    let mut stored_signatures = (0, 0);
    let mut schedule = MarkSchedule {
        entries,
        bytes,
        last_mark_index: 0,
        log_bytes_at_last_mark: member.consensus.log_bytes_appended(),
        described: (0, Instant::now()),
        last_extra_mark: None,
    };
    loop {
        interval.tick().await;
        if member.serving_state().rejection_code().is_some() {
            continue;
        }
        snapshot_signatures::store_for_current_snapshot(&member, &mut stored_signatures);
        let newest = marks.borrow_and_update().clone();
        if let Some(meta) = &newest {
            schedule.record_described(meta.index, Instant::now());
            if meta.index > signed_index && sign_mark(&member, meta) {
                signed_index = meta.index;
            }
            let contradiction = member
                .snapshots
                .lock()
                .find_contradiction(member.node, member.roster.threshold);
            if let Some(Contradiction { index, against }) = contradiction {
                tracing::error!(
                    index,
                    ?against,
                    "this node's state is not the one that t others signed; it freezes"
                );
                member.set_serving_state(ServingState::Diverged(index));
                continue;
            }
            let signature_count = member.snapshots.lock().evidence(&claim(meta)).signatures.len();
            if meta.index > adopted_index && signature_count >= usize::from(member.roster.threshold) {
                let adoption = async {
                    snapshot_signatures::store_signatures(
                        &member.store,
                        &member.boots_seen,
                        &mut member.snapshots.lock(),
                        meta.index,
                    )?;
                    member.consensus.adopt_mark(meta.index).await
                };
                match adoption.await {
                    Ok(()) => adopted_index = meta.index,
                    Err(fault) => tracing::error!(%fault, "a snapshot cannot be taken over"),
                }
            }
        }

        // On the leader, set the next mark if one is due.
        let applied = member.published.load().applied;
        let log_bytes = member.consensus.log_bytes_appended();
        schedule.record_mark(newest.map_or(0, |meta| meta.index), log_bytes);
        let is_leader = member.is_leader();
        let describing = member.consensus.progress().is_computing_metadata();
        let is_snapshot_wanted = member.snapshot_wanted.swap(false, Ordering::Relaxed);
        if is_leader
            && (schedule.is_due(describing, applied, log_bytes)
                || is_snapshot_wanted && schedule.allow_extra_mark(describing, Instant::now()))
        {
            match submit::propose_here(&member, Kind::SnapshotMark.number(), Bytes::new()).await {
                Ok(submitted) => schedule.record_mark(submitted.index, log_bytes),
                Err(rejection) => tracing::warn!(why = rejection.message, "no snapshot mark was set"),
            }
        }
    }
}

fn sign_mark(member: &Arc<Member>, meta: &SnapshotMeta) -> bool {
    let (signer, claimed) = (&member.boot.signer, claim(meta));
    let statement = snapshots::statement(signer, &member.roster, &claimed);
    let Ok(signature) = member.boot.signing.sign(&statement) else {
        tracing::error!("failed to sign a snapshot");
        return false;
    };
    let signed = v1::SnapshotSignature {
        node: member.node.into(),
        boot_counter: signer.boot_counter,
        incarnation: meta.incarnation,
        index: meta.index,
        chain: Bytes::copy_from_slice(&meta.chain),
        state_root: Bytes::copy_from_slice(&claimed.state_root),
        roster_hash: Bytes::copy_from_slice(&member.roster.hash),
        signature: Bytes::copy_from_slice(&signature),
    };
    let own_key = &member.boot.own_key;
    member
        .snapshots
        .lock()
        .record(signed.clone(), &member.roster, own_key, member.provider.as_ref());
    broadcast(
        member,
        v1::Gossip {
            snapshots: vec![signed],
            ..v1::Gossip::default()
        },
    );
    true
}

#[cfg(test)]
mod tests {
    use super::{DESCRIBE_GRACE_PERIOD, EXTRA_MARK_INTERVAL_MIN, MarkSchedule, SLOWDOWN_WHILE_DESCRIBING};
    use std::time::{Duration, Instant};

    fn schedule_after_mark(last: u64, log_bytes: u64) -> MarkSchedule {
        MarkSchedule {
            entries: 100,
            bytes: 1000,
            last_mark_index: last,
            log_bytes_at_last_mark: log_bytes,
            described: (last, Instant::now()),
            last_extra_mark: None,
        }
    }

    #[test]
    fn an_extra_mark_waits_for_the_last_one_and_is_rate_limited() {
        let mut schedule = schedule_after_mark(200, 5000);
        let start = schedule.described.1;
        let second = Duration::from_secs(1);
        assert!(
            !schedule.allow_extra_mark(false, start + DESCRIBE_GRACE_PERIOD - second),
            "others may still describe it"
        );
        assert!(
            !schedule.allow_extra_mark(true, start + DESCRIBE_GRACE_PERIOD),
            "this node does"
        );
        assert!(schedule.allow_extra_mark(false, start + DESCRIBE_GRACE_PERIOD));
        let described = start + DESCRIBE_GRACE_PERIOD + second;
        schedule.record_described(300, described);
        let again = start + DESCRIBE_GRACE_PERIOD + EXTRA_MARK_INTERVAL_MIN;
        assert!(
            !schedule.allow_extra_mark(false, again - second),
            "each costs every node a look at all records"
        );
        assert!(schedule.allow_extra_mark(false, again));
        schedule.record_described(300, again + EXTRA_MARK_INTERVAL_MIN);
        assert!(
            schedule.allow_extra_mark(false, again + EXTRA_MARK_INTERVAL_MIN),
            "known before, it is not described anew"
        );
    }

    #[test]
    fn a_mark_is_due_after_so_many_entries_or_so_many_bytes() {
        let schedule = schedule_after_mark(0, 0);
        assert!(!schedule.is_due(false, 99, 999));
        assert!(schedule.is_due(false, 100, 0));
        assert!(schedule.is_due(false, 0, 1000));
    }

    #[test]
    fn no_mark_is_set_while_one_is_described_unless_that_never_ends() {
        let schedule = schedule_after_mark(200, 5000);
        let late = 200 + 100 * SLOWDOWN_WHILE_DESCRIBING;
        assert!(!schedule.is_due(true, 300, 6000), "it would be passed over");
        assert!(!schedule.is_due(true, late - 1, 5000));
        assert!(schedule.is_due(true, late, 5000), "else the log is never purged again");
        assert!(schedule.is_due(true, 200, 5000 + 1000 * SLOWDOWN_WHILE_DESCRIBING));
        assert!(schedule.is_due(false, 300, 5000), "described: the next one as ever");
    }

    #[test]
    fn a_mark_that_another_leader_set_counts_from_its_own_place() {
        let mut schedule = schedule_after_mark(0, 0);
        schedule.record_mark(450, 7000);
        assert!(!schedule.is_due(false, 549, 7999), "a new leader sets none at once");
        assert!(schedule.is_due(false, 550, 7000));
        assert!(schedule.is_due(false, 450, 8000));
    }

    #[test]
    fn a_mark_that_was_passed_over_does_not_put_off_the_next_one() {
        let mut schedule = schedule_after_mark(0, 0);
        schedule.record_mark(200, 5000);
        // The mark before it, which was still being described when this one was set.
        schedule.record_mark(150, 5500);
        assert!(!schedule.is_due(false, 299, 5999));
        assert!(schedule.is_due(false, 300, 5000));
    }
}
