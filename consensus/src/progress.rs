//! Tracks how far this node has accepted and applied the log, without asking the leader (docs/specs/release.md).
//!
//! Before a node answers a request, it applies everything that it had accepted when the request arrived. So its answer
//! covers every entry that it has acknowledged. Nodes acknowledge an entry before it can commit, so at least one node
//! of every quorum answers from the newest committed state.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::limits::CUTS_MAX;

/// The log position that had been accepted at one moment. A caller waits until it is applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sample {
    /// The highest accepted index when the sample was taken.
    pub accepted: u64,
    /// The number of log truncations (cuts) when the sample was taken.
    cuts: u64,
}

/// The wait ended before the target was applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("entry {target} was not applied in time; applied: {applied}")]
pub struct ApplyTimeout {
    /// The index that had to be applied.
    pub target: u64,
    /// The applied index.
    pub applied: u64,
}

/// An entry that is accepted but not applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnappliedEntry {
    /// The entry's index in the log. The entry may still be truncated.
    pub index: u64,
    /// The entry's kind.
    pub kind: u16,
    /// The entry's payload.
    pub payload: Bytes,
}

/// Progress of this node's log and state.
#[derive(Debug)]
pub struct Progress {
    accepted: AtomicU64,
    applied: AtomicU64,
    installing: AtomicBool,
    /// Number of marked states that are being described.
    describing: AtomicUsize,
    /// The number of log truncations (cuts). It is read before and after `accepted`, so that a sample never mixes two
    /// logs.
    cut_count: AtomicU64,
    /// The most recent truncations as (number of the cut, first removed index), newest last.
    cuts: Mutex<VecDeque<(u64, u64)>>,
    /// Wakes all waiters, in the order in which they began to wait. A `watch` would wake them in random order, and no
    /// run of the simulation could be repeated.
    changed: Notify,
}

/// A guard that counts one marked state as being described, until it is dropped.
pub(crate) struct DescribeGuard(Arc<Progress>);

impl Drop for DescribeGuard {
    fn drop(&mut self) {
        self.0.describing.fetch_sub(1, Ordering::SeqCst);
    }
}

impl Default for Progress {
    fn default() -> Self {
        Self::new(0, 0)
    }
}

impl Progress {
    pub(crate) fn new(accepted: u64, applied: u64) -> Self {
        Self {
            accepted: AtomicU64::new(accepted),
            applied: AtomicU64::new(applied),
            installing: AtomicBool::new(false),
            describing: AtomicUsize::new(0),
            cut_count: AtomicU64::new(0),
            cuts: Mutex::new(VecDeque::new()),
            changed: Notify::new(),
        }
    }

    /// Returns the highest index accepted into this node's log. It rises before the node acknowledges the entry.
    #[must_use]
    pub fn accepted(&self) -> u64 {
        self.accepted.load(Ordering::SeqCst)
    }

    /// Returns the highest index that is applied and visible to readers.
    #[must_use]
    pub fn applied(&self) -> u64 {
        self.applied.load(Ordering::SeqCst)
    }

    /// Returns whether a snapshot is being installed. Meanwhile the state is incomplete, and no request may be
    /// answered.
    #[must_use]
    pub fn installing(&self) -> bool {
        self.installing.load(Ordering::SeqCst)
    }

    /// Returns whether the state root of a marked state is being computed. New marks are skipped meanwhile.
    #[must_use]
    pub fn describing(&self) -> bool {
        self.describing.load(Ordering::SeqCst) > 0
    }

    /// Counts a marked state as being described until the returned guard is dropped.
    pub(crate) fn describe(self: &Arc<Self>) -> DescribeGuard {
        self.describing.fetch_add(1, Ordering::SeqCst);
        DescribeGuard(Arc::clone(self))
    }

    /// Returns the currently accepted log position, so that the caller can wait until it is applied.
    #[must_use]
    pub fn sample(&self) -> Sample {
        loop {
            let cuts = self.cut_count.load(Ordering::SeqCst);
            let accepted = self.accepted();
            if self.cut_count.load(Ordering::SeqCst) == cuts {
                return Sample { accepted, cuts };
            }
        }
    }

    /// Returns the index that must be applied to reach `sample`: its own, or a lower one if the log was truncated after
    /// it was taken. Returns `None` if more cuts happened than are remembered.
    fn target(&self, sample: Sample) -> Option<u64> {
        let current_cuts = self.cut_count.load(Ordering::SeqCst);
        if current_cuts == sample.cuts {
            return Some(sample.accepted);
        }
        let cuts = self.cuts.lock();
        let oldest = cuts.front().map_or(u64::MAX, |(number, _)| *number);
        if oldest > sample.cuts.saturating_add(1) {
            return None;
        }
        let later_cuts = cuts.iter().filter(|(number, _)| *number > sample.cuts);
        Some(
            later_cuts
                .map(|(_, from)| from.saturating_sub(1))
                .fold(sample.accepted, u64::min),
        )
    }

    /// Returns whether everything in `sample` is applied, and no snapshot is being installed.
    #[must_use]
    pub fn reached(&self, sample: Sample) -> bool {
        !self.installing() && self.target(sample).is_some_and(|target| self.applied() >= target)
    }

    /// Waits until everything in `sample` is applied and no snapshot is being installed. Returns the applied index.
    ///
    /// # Errors
    /// [`ApplyTimeout`] after `timeout`.
    pub async fn wait_applied(&self, sample: Sample, timeout: Duration) -> Result<u64, ApplyTimeout> {
        #[cfg(feature = "sabotage")]
        if symbolon_sabotage::Bug::StaleReads.on() {
            return Ok(self.applied());
        }
        let waiting = self.wait_until(|| self.reached(sample));
        let result = tokio::time::timeout(timeout, waiting).await;
        let applied = self.applied();
        if result.is_ok() && self.reached(sample) {
            return Ok(applied);
        }
        Err(ApplyTimeout {
            target: self.target(sample).unwrap_or(sample.accepted),
            applied,
        })
    }

    /// Waits until `index` is applied, for a reader that saw this index elsewhere. Returns the applied index.
    ///
    /// # Errors
    /// [`ApplyTimeout`] after `timeout`.
    pub async fn wait_index(&self, index: u64, timeout: Duration) -> Result<u64, ApplyTimeout> {
        let waiting = self.wait_until(|| self.applied() >= index && !self.installing());
        let result = tokio::time::timeout(timeout, waiting).await;
        let applied = self.applied();
        if result.is_ok() && applied >= index {
            Ok(applied)
        } else {
            Err(ApplyTimeout { target: index, applied })
        }
    }

    async fn wait_until(&self, done: impl Fn() -> bool) {
        loop {
            // Subscribe before checking, so that no change is missed.
            let changed = self.changed.notified();
            if done() {
                return;
            }
            changed.await;
        }
    }

    /// Records that entries up to `index` are in the log, though perhaps not durable yet.
    pub(crate) fn accept(&self, index: u64) {
        self.accepted.fetch_max(index, Ordering::SeqCst);
    }

    /// Records that the log is about to lose its entries from `from` on.
    pub(crate) fn cut(&self, from: u64) {
        let mut cuts = self.cuts.lock();
        let number = self.cut_count.load(Ordering::SeqCst).saturating_add(1);
        cuts.push_back((number, from));
        if cuts.len() > CUTS_MAX {
            cuts.pop_front();
        }
        // In this order, a concurrent sample has either the old count, so that this cut lowers it, or both new values.
        self.accepted.fetch_min(from.saturating_sub(1), Ordering::SeqCst);
        self.cut_count.store(number, Ordering::SeqCst);
        drop(cuts);
        self.changed.notify_waiters();
    }

    /// Records that everything up to `index` is applied and visible.
    pub(crate) fn apply(&self, index: u64) {
        self.applied.fetch_max(index, Ordering::SeqCst);
        self.changed.notify_waiters();
    }

    /// Records that a snapshot at `index` is about to replace the state.
    pub(crate) fn begin_install(&self, index: u64) {
        self.installing.store(true, Ordering::SeqCst);
        self.accept(index);
    }

    /// Records that the snapshot is in place.
    pub(crate) fn end_install(&self, index: u64) {
        self.applied.fetch_max(index, Ordering::SeqCst);
        self.installing.store(false, Ordering::SeqCst);
        self.changed.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SOON: Duration = Duration::from_millis(200);

    #[tokio::test(start_paused = true)]
    async fn a_wait_ends_when_the_sample_is_applied() {
        let progress = Progress::new(5, 3);
        let sample = progress.sample();
        assert_eq!(sample.accepted, 5);
        progress.accept(9);
        let wait = progress.wait_applied(sample, SOON);
        let apply = async {
            progress.apply(4);
            tokio::time::sleep(Duration::from_millis(1)).await;
            progress.apply(5);
        };
        assert_eq!(tokio::join!(wait, apply).0, Ok(5));
    }

    #[tokio::test(start_paused = true)]
    async fn a_wait_for_what_is_never_applied_ends_in_time() {
        let progress = Progress::new(5, 3);
        let wait = progress.wait_applied(progress.sample(), SOON).await;
        assert_eq!(wait, Err(ApplyTimeout { target: 5, applied: 3 }));
    }

    #[tokio::test(start_paused = true)]
    async fn truncating_the_log_lowers_targets_of_earlier_samples() {
        let progress = Progress::new(9, 3);
        let before = progress.sample();
        progress.cut(6);
        assert_eq!(progress.accepted(), 5);
        progress.accept(12);
        let after = progress.sample();
        progress.apply(5);
        assert!(progress.reached(before), "entries 6 to 9 of the old log are gone");
        assert!(!progress.reached(after), "entries 6 to 12 of the new log count");
        assert_eq!(progress.wait_applied(before, SOON).await, Ok(5));
    }

    #[tokio::test(start_paused = true)]
    async fn nothing_is_reached_while_a_snapshot_is_installed() {
        let progress = Progress::new(5, 5);
        let sample = progress.sample();
        progress.begin_install(20);
        assert!(!progress.reached(sample));
        assert_eq!(progress.sample().accepted, 20);
        assert!(progress.wait_applied(sample, SOON).await.is_err());
        progress.end_install(20);
        assert_eq!(progress.wait_applied(sample, SOON).await, Ok(20));
    }

    #[test]
    fn a_sample_older_than_the_remembered_cuts_is_never_reached() {
        let progress = Progress::new(5, 5);
        let sample = progress.sample();
        for _ in 0..=CUTS_MAX {
            progress.cut(3);
        }
        assert!(!progress.reached(sample));
    }
}
