//! Cache of recently read applied records, unsealed. Most requests need the same few (the caller's principal, the
//! requested secret), and finding and opening one on disk costs more than everything that is then done with it.
//!
//! The cache holds the newest state, so only views of that state use it: a commit raises a counter before it changes
//! anything, and a view with an older count reads the database.

use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use symbolon_consensus::RecordCache;

use crate::limits::{RECENT_BYTES_MAX, STATE_CACHE_RECORD_BYTES_MAX};

/// The cache of recently read records of the newest state.
pub(crate) struct StateCache {
    /// Incremented when a commit begins and when it ends, so it is odd during a commit and after a failed one.
    commits: AtomicU64,
    /// Held during a commit: a second one at the same time would make the count even.
    committing: Mutex<()>,
    records: Mutex<RecordCache>,
}

/// Identifies the state that a view sees, by the count that [`StateCache::now`] read before the view was taken.
#[derive(Clone, Copy)]
pub(crate) struct AsOf<'a> {
    recent: &'a StateCache,
    commits: u64,
}

impl Default for StateCache {
    fn default() -> Self {
        Self {
            commits: AtomicU64::new(0),
            committing: Mutex::new(()),
            records: Mutex::new(empty_cache()),
        }
    }
}

fn empty_cache() -> RecordCache {
    RecordCache::bounded(RECENT_BYTES_MAX)
}

impl StateCache {
    /// Captures the current commit count. Call this before taking a view of the newest state.
    pub(crate) fn now(&self) -> AsOf<'_> {
        AsOf {
            recent: self,
            commits: self.commits.load(Ordering::SeqCst),
        }
    }

    /// Begins a commit that changes the records under `keys`. The cache is not used until this commit, or a later one,
    /// is [done](Committing::done).
    pub(crate) fn commit<'k>(&self, keys: impl Iterator<Item = &'k [u8]>) -> CommitGuard<'_> {
        let committing = self.begin();
        let mut records = self.records.lock();
        #[cfg(feature = "sabotage")]
        let keys = keys.filter(|_| !symbolon_sabotage::Bug::CommittedStaysKnown.on());
        keys.for_each(|key| records.forget(key));
        committing
    }

    /// Works like [`Self::commit`], for a commit that replaces all records with another state.
    pub(crate) fn replace(&self) -> CommitGuard<'_> {
        let committing = self.begin();
        *self.records.lock() = empty_cache();
        committing
    }

    fn begin(&self) -> CommitGuard<'_> {
        let commit_lock = self.committing.lock();
        // Raise the count before any record is dropped from the cache, so that no earlier reader adds it again
        // afterwards.
        let previous_failed = !self.commits.load(Ordering::SeqCst).is_multiple_of(2);
        self.commits
            .fetch_add(if previous_failed { 2 } else { 1 }, Ordering::SeqCst);
        CommitGuard {
            commits: &self.commits,
            _commit_lock: commit_lock,
        }
    }
}

/// A commit in progress.
pub(crate) struct CommitGuard<'a> {
    commits: &'a AtomicU64,
    _commit_lock: MutexGuard<'a, ()>,
}

impl CommitGuard<'_> {
    /// Ends the commit, once the database holds its changes.
    pub(crate) fn done(self) {
        self.commits.fetch_add(1, Ordering::SeqCst);
    }
}

impl AsOf<'_> {
    fn is_newest(&self) -> bool {
        let newest = self.recent.commits.load(Ordering::SeqCst) == self.commits;
        #[cfg(feature = "sabotage")]
        let newest = newest || symbolon_sabotage::Bug::OldViewsKeepRecords.on();
        newest && self.commits.is_multiple_of(2)
    }

    /// Returns the record, if it is cached and this view sees the newest state.
    pub(crate) fn get(&self, key: &[u8]) -> Option<Bytes> {
        let mut records = self.recent.records.lock();
        self.is_newest().then(|| records.get(key).flatten()).flatten()
    }

    /// Caches a record that this view has read, if it sees the newest state. Missing records are not cached, because
    /// unregistered clients could fill the memory with records that do not exist.
    pub(crate) fn keep(&self, key: Vec<u8>, value: &Bytes) {
        if value.len() > STATE_CACHE_RECORD_BYTES_MAX {
            return;
        }
        let mut records = self.recent.records.lock();
        if self.is_newest() {
            records.put(key, Some(value.clone()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &[u8] = b"key";

    fn keep(view: AsOf<'_>, value: &'static [u8]) {
        view.keep(KEY.to_vec(), &Bytes::from_static(value));
    }

    #[test]
    fn after_a_failed_commit_nothing_is_cached_until_one_succeeds() {
        let recent = StateCache::default();
        keep(recent.now(), b"first");
        assert!(recent.now().get(KEY).is_some());
        drop(recent.commit([KEY].into_iter()));
        keep(recent.now(), b"either");
        assert_eq!(recent.now().get(KEY), None);
        let commit = recent.commit([KEY].into_iter());
        let during_commit = recent.now();
        keep(during_commit, b"before");
        assert_eq!(during_commit.get(KEY), None);
        commit.done();
        keep(during_commit, b"before");
        assert_eq!(recent.now().get(KEY), None);
        keep(recent.now(), b"after");
        assert_eq!(recent.now().get(KEY), Some(Bytes::from_static(b"after")));
    }
}
