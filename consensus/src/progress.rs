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

use crate::limits::TRUNCATIONS_MAX;

/// The position up to which this node had accepted log entries at one moment. A caller waits until that position is
/// applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sample {
    /// The highest index that this node had accepted into its Raft log at the moment of this sample. The entry may not
    /// have been applied yet.
    pub accepted: u64,
    /// The number of times that the Raft log had been truncated when this log position was recorded.
    truncation_count: u64,
}

/// The error for a wait that timed out before the target log index was applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("entry {target} was not applied in time; applied: {applied}")]
pub struct ApplyTimeout {
    /// The log index that this node did not apply in time.
    pub target: u64,
    /// The highest log index that had been applied when the wait timed out.
    pub applied: u64,
}

/// A log entry that this node has accepted but not yet applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnappliedEntry {
    /// The entry's index in the log. The entry may still be truncated.
    pub index: u64,
    /// The entry's kind, the number that says how to interpret its payload.
    pub kind: u16,
    /// The entry's payload.
    pub payload: Bytes,
}

/// A tracker of how far this node has accepted and applied the log.
#[derive(Debug)]
pub struct Progress {
    accepted: AtomicU64,
    applied: AtomicU64,
    installing: AtomicBool,
    /// The number of snapshots whose metadata is being computed.
    metadata_task_count: AtomicUsize,
    /// The index of the last snapshot mark that enough members have signed.
    pub(crate) signed_mark: AtomicU64,
    /// The number of times that the log has been truncated. A reader loads this counter before and after it loads the
    /// accepted log index, to detect a truncation in between.
    truncation_count: AtomicU64,
    /// The most recent truncations of this node's Raft log, newest last. Each is a pair of the truncation's sequence
    /// number and the first log index that it removed.
    truncations: Mutex<VecDeque<(u64, u64)>>,
    /// The notification that the progress has changed. It wakes waiters in the order in which they began to wait. A
    /// `watch` would wake them in random order, and no run of the simulation could be repeated.
    changed: Notify,
}

/// A guard that counts one computation of snapshot metadata as running, until it is dropped.
pub(crate) struct MetadataTaskGuard(Arc<Progress>);

impl Drop for MetadataTaskGuard {
    fn drop(&mut self) {
        self.0.metadata_task_count.fetch_sub(1, Ordering::SeqCst);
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
            metadata_task_count: AtomicUsize::new(0),
            signed_mark: AtomicU64::new(0),
            truncation_count: AtomicU64::new(0),
            truncations: Mutex::new(VecDeque::new()),
            changed: Notify::new(),
        }
    }

    /// Returns the highest index accepted into this node's log. It rises before the node acknowledges the entry.
    #[must_use]
    pub fn accepted(&self) -> u64 {
        self.accepted.load(Ordering::SeqCst)
    }

    /// Returns the highest Raft log index that is applied and visible to readers.
    #[must_use]
    pub fn applied(&self) -> u64 {
        self.applied.load(Ordering::SeqCst)
    }

    /// Returns whether a snapshot is being installed. Meanwhile the state is incomplete, and no request may be
    /// answered.
    #[must_use]
    pub fn is_installing_snapshot(&self) -> bool {
        self.installing.load(Ordering::SeqCst)
    }

    /// Returns whether the metadata of a snapshot is being computed. No new snapshot is taken meanwhile.
    #[must_use]
    pub fn is_computing_metadata(&self) -> bool {
        self.metadata_task_count.load(Ordering::SeqCst) > 0
    }

    /// Counts one computation of snapshot metadata as running until the returned guard is dropped.
    pub(crate) fn begin_metadata_task(self: &Arc<Self>) -> MetadataTaskGuard {
        self.metadata_task_count.fetch_add(1, Ordering::SeqCst);
        MetadataTaskGuard(Arc::clone(self))
    }

    /// Returns the currently accepted log position, so that the caller can wait until it is applied.
    #[must_use]
    pub fn sample(&self) -> Sample {
        loop {
            let truncation_count = self.truncation_count.load(Ordering::SeqCst);
            let accepted = self.accepted();
            if self.truncation_count.load(Ordering::SeqCst) == truncation_count {
                return Sample {
                    accepted,
                    truncation_count,
                };
            }
        }
    }

    /// Returns the log index that must be applied before a wait for `sample`, an earlier log position, is over. This is
    /// the sample's index, or a lower one if the log has been truncated since. Returns `None` if more truncations
    /// happened than are remembered.
    fn target_index(&self, sample: Sample) -> Option<u64> {
        let truncation_count = self.truncation_count.load(Ordering::SeqCst);
        if truncation_count == sample.truncation_count {
            return Some(sample.accepted);
        }
        let truncations = self.truncations.lock();
        let oldest = truncations.front().map_or(u64::MAX, |(number, _)| *number);
        if oldest > sample.truncation_count.saturating_add(1) {
            return None;
        }
        let later_truncations = truncations
            .iter()
            .filter(|(number, _)| *number > sample.truncation_count);
        Some(
            later_truncations
                .map(|(_, from)| from.saturating_sub(1))
                .fold(sample.accepted, u64::min),
        )
    }

    /// Returns whether all log entries that were accepted when `sample` was taken are applied, and no snapshot is being
    /// installed.
    #[must_use]
    pub fn has_reached(&self, sample: Sample) -> bool {
        !self.is_installing_snapshot() && self.target_index(sample).is_some_and(|target| self.applied() >= target)
    }

    /// Waits until all log entries that were accepted when `sample` was taken are applied, and no snapshot is being
    /// installed. Returns the applied index.
    ///
    /// # Errors
    /// [`ApplyTimeout`] after `timeout`.
    pub async fn wait_applied(&self, sample: Sample, timeout: Duration) -> Result<u64, ApplyTimeout> {
        #[cfg(feature = "sabotage")]
        if symbolon_sabotage::Bug::StaleReads.on() {
            return Ok(self.applied());
        }
        let waiting = self.wait_until(|| self.has_reached(sample));
        let result = tokio::time::timeout(timeout, waiting).await;
        let applied = self.applied();
        if result.is_ok() && self.has_reached(sample) {
            return Ok(applied);
        }
        Err(ApplyTimeout {
            target: self.target_index(sample).unwrap_or(sample.accepted),
            applied,
        })
    }

    /// Waits until `index` is applied, for a reader that saw this index elsewhere. Returns the applied index.
    ///
    /// # Errors
    /// [`ApplyTimeout`] after `timeout`.
    pub async fn wait_index(&self, index: u64, timeout: Duration) -> Result<u64, ApplyTimeout> {
        let waiting = self.wait_until(|| self.applied() >= index && !self.is_installing_snapshot());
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
    pub(crate) fn record_accepted(&self, index: u64) {
        self.accepted.fetch_max(index, Ordering::SeqCst);
    }

    /// Records that the log is about to be truncated, starting at the index `from`.
    pub(crate) fn record_truncation(&self, from: u64) {
        let mut truncations = self.truncations.lock();
        let number = self.truncation_count.load(Ordering::SeqCst).saturating_add(1);
        truncations.push_back((number, from));
        if truncations.len() > TRUNCATIONS_MAX {
            truncations.pop_front();
        }
        // In this order, a concurrent sample has either the old count, so that this truncation lowers it, or both new
        // values.
        self.accepted.fetch_min(from.saturating_sub(1), Ordering::SeqCst);
        self.truncation_count.store(number, Ordering::SeqCst);
        drop(truncations);
        self.changed.notify_waiters();
    }

    /// Records that everything up to `index` is applied and visible.
    pub(crate) fn record_applied(&self, index: u64) {
        self.applied.fetch_max(index, Ordering::SeqCst);
        self.changed.notify_waiters();
    }

    /// Records that a snapshot at `index` is about to replace the state.
    pub(crate) fn begin_install(&self, index: u64) {
        self.installing.store(true, Ordering::SeqCst);
        self.record_accepted(index);
    }

    /// Records that the snapshot at `index` has been installed.
    pub(crate) fn end_install(&self, index: u64) {
        self.applied.fetch_max(index, Ordering::SeqCst);
        self.installing.store(false, Ordering::SeqCst);
        self.changed.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_millis(200);

    #[tokio::test(start_paused = true)]
    async fn a_wait_ends_when_the_sample_is_applied() {
        let progress = Progress::new(5, 3);
        let sample = progress.sample();
        assert_eq!(sample.accepted, 5);
        progress.record_accepted(9);
        let wait = progress.wait_applied(sample, TIMEOUT);
        let apply = async {
            progress.record_applied(4);
            tokio::time::sleep(Duration::from_millis(1)).await;
            progress.record_applied(5);
        };
        assert_eq!(tokio::join!(wait, apply).0, Ok(5));
    }

    #[tokio::test(start_paused = true)]
    async fn a_wait_for_what_is_never_applied_ends_in_time() {
        let progress = Progress::new(5, 3);
        let wait = progress.wait_applied(progress.sample(), TIMEOUT).await;
        assert_eq!(wait, Err(ApplyTimeout { target: 5, applied: 3 }));
    }

    #[tokio::test(start_paused = true)]
    async fn truncating_the_log_lowers_targets_of_earlier_samples() {
        let progress = Progress::new(9, 3);
        let before = progress.sample();
        progress.record_truncation(6);
        assert_eq!(progress.accepted(), 5);
        progress.record_accepted(12);
        let after = progress.sample();
        progress.record_applied(5);
        assert!(progress.has_reached(before), "entries 6 to 9 of the old log are gone");
        assert!(!progress.has_reached(after), "entries 6 to 12 of the new log count");
        assert_eq!(progress.wait_applied(before, TIMEOUT).await, Ok(5));
    }

    #[tokio::test(start_paused = true)]
    async fn nothing_is_reached_while_a_snapshot_is_installed() {
        let progress = Progress::new(5, 5);
        let sample = progress.sample();
        progress.begin_install(20);
        assert!(!progress.has_reached(sample));
        assert_eq!(progress.sample().accepted, 20);
        assert!(progress.wait_applied(sample, TIMEOUT).await.is_err());
        progress.end_install(20);
        assert_eq!(progress.wait_applied(sample, TIMEOUT).await, Ok(20));
    }

    #[test]
    fn a_sample_older_than_the_remembered_cuts_is_never_reached() {
        let progress = Progress::new(5, 5);
        let sample = progress.sample();
        for _ in 0..=TRUNCATIONS_MAX {
            progress.record_truncation(3);
        }
        assert!(!progress.has_reached(sample));
    }
}
