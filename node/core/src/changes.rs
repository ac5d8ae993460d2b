//! The most recent changes to secrets: a ring buffer in memory, bounded in bytes, that every node fills identically
//! from the log. It is emptied at each boot and each installed snapshot. Watches are notified of that, so no change is
//! skipped silently.

use crate::watchers::WatchNotifiers;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use symbolon_wire::Message;
use symbolon_wire::change::Target;
use symbolon_wire::limits::{WATCH_PAGE_BYTES_MAX, WATCH_PAGE_MAX};
use symbolon_wire::v1;
use tokio::sync::watch;

/// The size in bytes of the ring buffer of recent changes to secrets. It is enough for about 100,000 changes with paths
/// of 30 characters.
const RING_BYTES_MAX: usize = 16 * 1024 * 1024;
/// The memory in bytes that one buffered change of a secret needs in addition to its path and versions. It covers the
/// struct, its reference counts, its slot in the ring buffer, and allocator overhead.
const CHANGE_OVERHEAD_BYTES: usize = 160;

/// The recent changes to secrets, and the watches that wait for more.
pub(crate) struct Changes {
    ring: Mutex<Ring>,
    notifiers: WatchNotifiers,
    /// The channel that signals when the buffer of recent changes to secrets was emptied, because a Raft snapshot
    /// replaced the replicated state.
    restarts: watch::Sender<()>,
}

impl Default for Changes {
    fn default() -> Self {
        Self {
            ring: Mutex::new(Ring::new(RING_BYTES_MAX)),
            notifiers: WatchNotifiers::default(),
            restarts: watch::Sender::new(()),
        }
    }
}

/// The error for a watch that resumes from too old a log index: the node no longer buffers all changes to secrets since
/// then.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TooFarBehind {
    /// The oldest position that a watch can resume from. All changes after this log index are still buffered.
    pub(crate) floor: u64,
}

/// One page of the changes to secrets that a node reports to a watch.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Page {
    /// The changes, in ascending order of log index.
    pub(crate) changes: Vec<Arc<v1::Change>>,
    /// The index in the replicated log up to which this page lists all of the watched changes.
    pub(crate) upto: u64,
    /// Whether this page of changes to secrets was cut short, so that there may be more changes after the log index
    /// `upto`.
    pub(crate) is_truncated: bool,
}

impl Changes {
    /// Buffers the changes to secrets that one batch of log entries made. Pass the result to [`Self::notify`] once
    /// readers can see the new state.
    pub(crate) fn store_batch(&self, changes: impl Iterator<Item = v1::Change>) -> Vec<Arc<v1::Change>> {
        let changes: Vec<Arc<v1::Change>> = changes.map(Arc::new).collect();
        if !changes.is_empty() {
            let mut ring = self.ring.lock();
            changes.iter().for_each(|change| ring.push(Arc::clone(change)));
        }
        changes
    }

    /// Wakes the watches that wait for any of these changes.
    pub(crate) fn notify(&self, changes: Vec<Arc<v1::Change>>) {
        changes.iter().for_each(|change| self.notifiers.wake(&change.path));
    }

    /// Empties the buffer of recent changes and restarts it at log index `index`. This is needed when a snapshot
    /// replaces the replicated state, because the changes that led to it are unknown.
    pub(crate) fn restart(&self, index: u64) {
        self.ring.lock().restart(index);
    }

    /// Returns a receiver that signals when a snapshot has replaced the replicated state and readers can see it. The
    /// changes that led to that state are unknown.
    pub(crate) fn restarts(&self) -> watch::Receiver<()> {
        self.restarts.subscribe()
    }

    /// Wakes all watches, because a snapshot has replaced the state.
    pub(crate) fn notify_all(&self) {
        self.restarts.send_replace(());
        self.notifiers.wake_all();
    }

    /// Returns the notifiers that wake waiting watches.
    pub(crate) fn notifiers(&self) -> &WatchNotifiers {
        &self.notifiers
    }

    /// Returns the changes to the watched secret or folder `target` between the log indices `after` (exclusive) and
    /// `upto`. Returns only as many as fit in one response.
    pub(crate) fn page(&self, target: &Target, after: u64, upto: u64) -> Result<Page, TooFarBehind> {
        self.ring.lock().page(target, after, upto)
    }
}

/// A queue of the most recent changes to secrets, which are kept for watches. It drops the oldest changes when its size
/// exceeds `bytes_max`.
struct Ring {
    changes: VecDeque<Arc<v1::Change>>,
    bytes: usize,
    bytes_max: usize,
    /// The index in the replicated log after which the queue is complete. It holds every change to a secret from later
    /// log entries.
    floor: u64,
}

impl Ring {
    fn new(bytes_max: usize) -> Self {
        Self {
            changes: VecDeque::new(),
            bytes: 0,
            bytes_max,
            floor: 0,
        }
    }

    fn restart(&mut self, index: u64) {
        self.changes = VecDeque::new();
        (self.bytes, self.floor) = (0, index);
    }

    /// Adds a change of a secret to the buffer of recent changes. If the buffer exceeds its limit, the oldest changes
    /// are dropped.
    fn push(&mut self, change: Arc<v1::Change>) {
        self.bytes += estimated_bytes(&change);
        self.changes.push_back(change);
        while self.bytes > self.bytes_max {
            let Some(oldest) = self.changes.pop_front() else { return };
            self.bytes -= estimated_bytes(&oldest);
            self.floor = oldest.log_index;
        }
    }

    fn page(&self, target: &Target, after: u64, upto: u64) -> Result<Page, TooFarBehind> {
        if after < self.floor {
            return Err(TooFarBehind { floor: self.floor });
        }
        let start = self.changes.partition_point(|change| change.log_index <= after);
        let (mut changes, mut bytes) = (Vec::new(), 0);
        for change in self.changes.range(start..) {
            if change.log_index > upto {
                break;
            }
            if !target.covers(&change.path) {
                continue;
            }
            bytes += change.encoded_len();
            if changes.len() == WATCH_PAGE_MAX || (bytes > WATCH_PAGE_BYTES_MAX && !changes.is_empty()) {
                // One entry changes one secret, so a page always ends between entries.
                return Ok(Page {
                    upto: changes.last().map_or(after, |last: &Arc<v1::Change>| last.log_index),
                    changes,
                    is_truncated: true,
                });
            }
            changes.push(Arc::clone(change));
        }
        Ok(Page {
            changes,
            upto,
            is_truncated: false,
        })
    }
}

/// Estimates the memory, in bytes, that one change to a secret occupies in the buffer of recent changes.
fn estimated_bytes(change: &v1::Change) -> usize {
    CHANGE_OVERHEAD_BYTES + change.path.capacity() + 8 * (change.versions.capacity() + change.destroyed.capacity())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(log_index: u64, path: &str) -> v1::Change {
        v1::Change {
            log_index,
            path: path.to_owned(),
            kind: 1,
            versions: vec![log_index],
            ..v1::Change::default()
        }
    }

    fn ring(bytes_max: usize, indices: std::ops::RangeInclusive<u64>) -> Ring {
        let mut ring = Ring::new(bytes_max);
        indices.for_each(|index| ring.push(Arc::new(change(index, "prod/key"))));
        ring
    }

    fn indices(page: &Page) -> Vec<u64> {
        page.changes.iter().map(|change| change.log_index).collect()
    }

    fn root_folder() -> Target {
        Target::Folder(String::new())
    }

    #[test]
    fn a_replaced_state_is_signalled() {
        let changes = Changes::default();
        let mut restarts = changes.restarts();
        restarts.mark_unchanged();
        assert!(!restarts.has_changed().unwrap());
        changes.restart(7);
        changes.notify_all();
        assert!(restarts.has_changed().unwrap());
    }

    #[test]
    fn changes_come_in_the_order_of_the_log_each_once() {
        let ring = ring(RING_BYTES_MAX, 5..=9);
        let page = ring.page(&root_folder(), 6, 8).unwrap();
        assert_eq!((indices(&page), page.upto), (vec![7, 8], 8));
        let rest = ring.page(&root_folder(), page.upto, 20).unwrap();
        assert_eq!((indices(&rest), rest.upto), (vec![9], 20));
        assert!(ring.page(&root_folder(), 20, 20).unwrap().changes.is_empty());
    }

    #[test]
    fn a_page_holds_what_is_watched_alone() {
        let mut ring = Ring::new(RING_BYTES_MAX);
        for (index, path) in [
            (1, "prod/key"),
            (2, "production/key"),
            (3, "prod/db/key"),
            (4, "test/key"),
        ] {
            ring.push(Arc::new(change(index, path)));
        }
        let indices_of = |target| indices(&ring.page(&target, 0, 4).unwrap());
        assert_eq!(indices_of(Target::Folder("prod".to_owned())), [1, 3]);
        assert_eq!(indices_of(Target::Secret("prod/key".to_owned())), [1]);
        assert_eq!(indices_of(root_folder()), [1, 2, 3, 4]);
    }

    #[test]
    fn the_ring_is_bounded_and_tells_of_a_position_that_it_does_not_reach_back_to() {
        let change_bytes = estimated_bytes(&change(1, "prod/key"));
        let ring = ring(3 * change_bytes, 1..=10);
        assert_eq!((ring.changes.len(), ring.bytes), (3, 3 * change_bytes));
        assert_eq!(indices(&ring.page(&root_folder(), 7, 10).unwrap()), [8, 9, 10]);
        assert_eq!(ring.page(&root_folder(), 6, 10), Err(TooFarBehind { floor: 7 }));
    }

    #[test]
    fn long_lists_of_versions_count() {
        let mut ring = Ring::new(64 * 1024);
        for index in 1..=100 {
            let versions = (1..=1024).collect();
            ring.push(Arc::new(v1::Change {
                versions,
                ..change(index, "prod/key")
            }));
        }
        assert!(ring.changes.len() < 8 && ring.bytes <= 64 * 1024);
    }

    #[test]
    fn a_restart_forgets_all_and_tells_of_it() {
        let mut ring = ring(RING_BYTES_MAX, 1..=10);
        ring.restart(50);
        assert_eq!(ring.page(&root_folder(), 10, 60), Err(TooFarBehind { floor: 50 }));
        ring.push(Arc::new(change(51, "prod/key")));
        assert_eq!(indices(&ring.page(&root_folder(), 50, 60).unwrap()), [51]);
    }

    #[test]
    fn a_long_page_is_cut_and_says_up_to_where_it_tells_all() {
        let ring = ring(RING_BYTES_MAX, 1..=WATCH_PAGE_MAX as u64 + 10);
        let first = ring.page(&root_folder(), 0, 1_000).unwrap();
        assert_eq!(
            (first.changes.len(), first.upto),
            (WATCH_PAGE_MAX, WATCH_PAGE_MAX as u64)
        );
        let rest = ring.page(&root_folder(), first.upto, 1_000).unwrap();
        assert_eq!((rest.changes.len(), rest.upto), (10, 1_000));
    }

    #[test]
    fn a_page_has_bounded_bytes() {
        let mut ring = Ring::new(RING_BYTES_MAX);
        for index in 1..=200 {
            let versions = (1 << 40..(1 << 40) + 1024).collect();
            ring.push(Arc::new(v1::Change {
                versions,
                ..change(index, "prod/key")
            }));
        }
        let page = ring.page(&root_folder(), 0, 200).unwrap();
        let page_bytes: usize = page.changes.iter().map(|change| change.encoded_len()).sum();
        assert!(
            page_bytes <= WATCH_PAGE_BYTES_MAX && page.upto < 200,
            "{page_bytes} bytes, up to {}",
            page.upto
        );
    }
}
