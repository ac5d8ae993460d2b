//! Snapshot marks: when the leader sets one, and how every node handles it. The log is purged behind marks. To
//! *describe* a mark is to compute the state root at its index.

use crate::evidence::claim;
use crate::gossip::broadcast;
use crate::member::{Member, Standing};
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

/// How often marks are checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// While a mark is being described, the next one is due only after this many times the usual entries or bytes.
const SLOWDOWN_WHILE_DESCRIBING: u64 = 8;
/// Shortest pause between extra marks. The leader sets one if a member needs a snapshot and too few other nodes vouch
/// for the last mark; they can all sign the new one. Every node reads all records for a mark, hence the pause.
const EXTRA_MARK_INTERVAL_MIN: Duration = Duration::from_secs(300);
/// Nodes that describe a mark more slowly than the leader get this long before an extra mark, which they would skip
/// otherwise.
const DESCRIBE_GRACE_PERIOD: Duration = Duration::from_secs(10);

/// The state from which a leader decides when to set the next mark.
struct MarkSchedule {
    /// The number of entries after the last mark at which the next one is due.
    entries: u64,
    /// The growth of the log, in bytes, at which the next mark is due.
    bytes: u64,
    /// Index of the last mark that this node set, or described after another node had set it.
    last: u64,
    /// The total growth of the log, in bytes, at the last mark.
    grown: u64,
    /// The newest mark that this node has described, and when it did.
    described: (u64, Instant),
    /// When the last extra mark was set.
    wanted: Option<Instant>,
}

impl MarkSchedule {
    /// Notes that the mark at `index` was set or described.
    fn record_mark(&mut self, index: u64, grown: u64) {
        if index > self.last {
            (self.last, self.grown) = (index, grown);
        }
    }

    /// Notes that this node has described the state at `index`.
    fn record_described(&mut self, index: u64, now: Instant) {
        if index > self.described.0 {
            self.described = (index, now);
        }
    }

    /// Returns whether an extra mark may be set now, and if so records the time.
    fn allow_extra_mark(&mut self, describing: bool, now: Instant) -> bool {
        let since = |at: Instant| now.saturating_duration_since(at);
        let is_allowed = !describing
            && since(self.described.1) >= DESCRIBE_GRACE_PERIOD
            && self.wanted.is_none_or(|at| since(at) >= EXTRA_MARK_INTERVAL_MIN);
        if is_allowed {
            self.wanted = Some(now);
        }
        is_allowed
    }

    /// Returns whether the next mark is due. A node that is still describing a mark skips the next one, so the next one
    /// waits, unless describing takes far too long.
    fn is_due(&self, describing: bool, applied: u64, grown: u64) -> bool {
        let factor = if describing { SLOWDOWN_WHILE_DESCRIBING } else { 1 };
        applied >= self.last.saturating_add(self.entries.saturating_mul(factor))
            || grown.saturating_sub(self.grown) >= self.bytes.saturating_mul(factor)
    }
}

/// Signs marks as soon as their state root is known, and adopts them once t nodes vouch for them. The leader sets a
/// mark every `entries` entries or `bytes` bytes.
pub(crate) async fn work(member: Arc<Member>, entries: u64, bytes: u64) {
    let mut marks = member.consensus.marks();
    let mut interval = tokio::time::interval(CHECK_INTERVAL);
    interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Skip);
    let mut signed = 0;
    let mut adopted = 0;
    let mut schedule = MarkSchedule {
        entries,
        bytes,
        last: 0,
        grown: member.consensus.log_bytes_appended(),
        described: (0, Instant::now()),
        wanted: None,
    };
    loop {
        interval.tick().await;
        if member.standing().refusal().is_some() {
            continue;
        }
        let newest = marks.borrow_and_update().clone();
        if let Some(meta) = &newest {
            schedule.record_described(meta.index, Instant::now());
            if meta.index > signed && sign_mark(&member, meta) {
                signed = meta.index;
            }
            let contradicted = member
                .snapshots
                .lock()
                .contradicted(member.node, member.roster.threshold);
            if let Some(Contradiction { index, against }) = contradicted {
                tracing::error!(
                    index,
                    ?against,
                    "this node's state is not the one that t others signed; it freezes"
                );
                member.set_standing(Standing::Diverged(index));
                continue;
            }
            let signature_count = member.snapshots.lock().evidence(&claim(meta)).signatures.len();
            if meta.index > adopted && signature_count >= usize::from(member.roster.threshold) {
                let adopting = async {
                    snapshot_signatures::keep(&member, &claim(meta)).await?;
                    member.consensus.adopt_mark().await
                };
                match adopting.await {
                    Ok(()) => adopted = meta.index,
                    Err(fault) => tracing::error!(%fault, "a snapshot cannot be taken over"),
                }
            }
        }
        let applied = member.shown.load().applied;
        let grown = member.consensus.log_bytes_appended();
        schedule.record_mark(newest.map_or(0, |meta| meta.index), grown);
        let is_leader = member.leads();
        let describing = member.consensus.progress().describing();
        let wanted = member.mark_wanted.swap(false, Ordering::Relaxed);
        if is_leader
            && (schedule.is_due(describing, applied, grown)
                || wanted && schedule.allow_extra_mark(describing, Instant::now()))
        {
            match submit::propose_here(&member, Kind::SnapshotMark.number(), Bytes::new()).await {
                Ok(done) => schedule.record_mark(done.index, grown),
                Err(refused) => tracing::warn!(why = refused.message, "no snapshot mark was set"),
            }
        }
    }
}

fn sign_mark(member: &Arc<Member>, meta: &SnapshotMeta) -> bool {
    let (signer, claimed) = (&member.boot.signer, claim(meta));
    let statement = snapshots::statement(signer, &member.roster, &claimed);
    let Ok(signature) = member.boot.signing.sign(&statement) else {
        tracing::error!("a snapshot cannot be signed");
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
    let own = &member.boot.own_key;
    member
        .snapshots
        .lock()
        .take(signed.clone(), &member.roster, own, member.provider.as_ref());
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

    fn behind(last: u64, grown: u64) -> MarkSchedule {
        MarkSchedule {
            entries: 100,
            bytes: 1000,
            last,
            grown,
            described: (last, Instant::now()),
            wanted: None,
        }
    }

    #[test]
    fn an_extra_mark_waits_for_the_last_one_and_is_rate_limited() {
        let mut schedule = behind(200, 5000);
        let begun = schedule.described.1;
        let second = Duration::from_secs(1);
        assert!(
            !schedule.allow_extra_mark(false, begun + DESCRIBE_GRACE_PERIOD - second),
            "others may still describe it"
        );
        assert!(
            !schedule.allow_extra_mark(true, begun + DESCRIBE_GRACE_PERIOD),
            "this node does"
        );
        assert!(schedule.allow_extra_mark(false, begun + DESCRIBE_GRACE_PERIOD));
        let described = begun + DESCRIBE_GRACE_PERIOD + second;
        schedule.record_described(300, described);
        let again = begun + DESCRIBE_GRACE_PERIOD + EXTRA_MARK_INTERVAL_MIN;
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
        let schedule = behind(0, 0);
        assert!(!schedule.is_due(false, 99, 999));
        assert!(schedule.is_due(false, 100, 0));
        assert!(schedule.is_due(false, 0, 1000));
    }

    #[test]
    fn no_mark_is_set_while_one_is_described_unless_that_never_ends() {
        let schedule = behind(200, 5000);
        let late = 200 + 100 * SLOWDOWN_WHILE_DESCRIBING;
        assert!(!schedule.is_due(true, 300, 6000), "it would be passed over");
        assert!(!schedule.is_due(true, late - 1, 5000));
        assert!(schedule.is_due(true, late, 5000), "else the log is never purged again");
        assert!(schedule.is_due(true, 200, 5000 + 1000 * SLOWDOWN_WHILE_DESCRIBING));
        assert!(schedule.is_due(false, 300, 5000), "described: the next one as ever");
    }

    #[test]
    fn a_mark_that_another_leader_set_counts_from_its_own_place() {
        let mut schedule = behind(0, 0);
        schedule.record_mark(450, 7000);
        assert!(!schedule.is_due(false, 549, 7999), "a new leader sets none at once");
        assert!(schedule.is_due(false, 550, 7000));
        assert!(schedule.is_due(false, 450, 8000));
    }

    #[test]
    fn a_mark_that_was_passed_over_does_not_put_off_the_next_one() {
        let mut schedule = behind(0, 0);
        schedule.record_mark(200, 5000);
        // The mark before it, which was still being described when this one was set.
        schedule.record_mark(150, 5500);
        assert!(!schedule.is_due(false, 299, 5999));
        assert!(schedule.is_due(false, 300, 5000));
    }
}
