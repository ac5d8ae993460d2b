//! A cache of recently used state records, in decrypted form. Most requests need the same few records (the caller's
//! principal, the requested secret), and loading one from disk and decrypting it costs more than everything that is
//! then done with it.
//!
//! The cache holds the newest state, so only views of that state use it: a commit increments a counter before it
//! changes anything, and a view with an older count reads the database.

use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use symbolon_consensus::RecordCache;

use crate::limits::{STATE_CACHE_BYTES_MAX, STATE_CACHE_RECORD_BYTES_MAX};

/// The cache of recently read or written records of the replicated state. It holds only their newest values.
pub(crate) struct StateCache {
    /// A counter that is incremented when a commit begins and when it finishes, so it is odd during a commit and after
    /// a failed one.
    commit_counter: AtomicU64,
    /// The lock that allows only one commit at a time. `commit_counter` must be odd during a commit, and a second
    /// concurrent commit would make it even.
    commit_lock: Mutex<()>,
    records: Mutex<RecordCache>,
}

/// A handle through which one reader of the replicated state uses the cache. It stops working once a commit begins
/// after [`StateCache::handle`] created it.
#[derive(Clone, Copy)]
pub(crate) struct CacheHandle<'a> {
    cache: &'a StateCache,
    counter_at_creation: u64,
}

impl Default for StateCache {
    fn default() -> Self {
        Self {
            commit_counter: AtomicU64::new(0),
            commit_lock: Mutex::new(()),
            records: Mutex::new(empty_cache()),
        }
    }
}

fn empty_cache() -> RecordCache {
    RecordCache::bounded(STATE_CACHE_BYTES_MAX)
}

impl StateCache {
    /// Returns a handle to the cache that is valid until the next commit. Call this before taking a view of the newest
    /// state.
    pub(crate) fn handle(&self) -> CacheHandle<'_> {
        CacheHandle {
            cache: self,
            counter_at_creation: self.commit_counter.load(Ordering::SeqCst),
        }
    }

    /// Begins a commit that changes the records under `keys`, and removes them from the cache. The cache is not used
    /// until [`CommitGuard::finish`] is called for this commit or a later one.
    pub(crate) fn begin_commit<'k>(&self, keys: impl Iterator<Item = &'k [u8]>) -> CommitGuard<'_> {
        let guard = self.begin();
        let mut records = self.records.lock();
        #[cfg(feature = "sabotage")]
        let keys = keys.filter(|_| !symbolon_sabotage::Bug::CommittedStaysKnown.on());
        keys.for_each(|key| records.remove(key));
        guard
    }

    /// Begins a commit that replaces the entire replicated state, and empties the cache. The cache is not used until
    /// [`CommitGuard::finish`] is called for this commit or a later one.
    pub(crate) fn begin_replacement(&self) -> CommitGuard<'_> {
        let guard = self.begin();
        *self.records.lock() = empty_cache();
        guard
    }

    fn begin(&self) -> CommitGuard<'_> {
        let commit_lock = self.commit_lock.lock();
        // Raise the count before any record is dropped from the cache, so that no earlier reader adds it again
        // afterwards.
        let previous_failed = !self.commit_counter.load(Ordering::SeqCst).is_multiple_of(2);
        self.commit_counter
            .fetch_add(if previous_failed { 2 } else { 1 }, Ordering::SeqCst);
        CommitGuard {
            cache: self,
            _commit_lock: commit_lock,
        }
    }
}

/// A guard for a commit in progress, during which the cache is not used.
pub(crate) struct CommitGuard<'a> {
    cache: &'a StateCache,
    _commit_lock: MutexGuard<'a, ()>,
}

impl CommitGuard<'_> {
    /// Caches the records that this commit has written to the database. Most are read again soon, when the node checks
    /// its fragment and the client asks for the outcome.
    pub(crate) fn insert(&self, written_records: Vec<(Vec<u8>, Bytes)>) {
        #[cfg(feature = "sabotage")]
        if symbolon_sabotage::Bug::CommittedStaysKnown.on() {
            return;
        }
        let mut records = self.cache.records.lock();
        for (key, value) in written_records {
            // Most empty records belong to the expiry index, which only scans read.
            if (1..=STATE_CACHE_RECORD_BYTES_MAX).contains(&value.len()) {
                records.put(key, Some(value));
            }
        }
    }

    /// Finishes the commit and enables the cache again. Call this once the database holds the commit's changes.
    pub(crate) fn finish(self) {
        self.cache.commit_counter.fetch_add(1, Ordering::SeqCst);
    }
}

impl CacheHandle<'_> {
    fn is_newest(&self) -> bool {
        let newest = self.cache.commit_counter.load(Ordering::SeqCst) == self.counter_at_creation;
        #[cfg(feature = "sabotage")]
        let newest = newest || symbolon_sabotage::Bug::OldViewsKeepRecords.on();
        newest && self.counter_at_creation.is_multiple_of(2)
    }

    /// Returns the cached record under `key`. Returns `None` if it is not cached, or if this handle's reader sees an
    /// older version of the replicated state than the newest.
    pub(crate) fn get(&self, key: &[u8]) -> Option<Bytes> {
        let mut records = self.cache.records.lock();
        self.is_newest().then(|| records.get(key).flatten()).flatten()
    }

    /// Caches a record of the replicated state, unless a commit has begun since this handle was created. Missing
    /// records are not cached, because unregistered clients could fill the memory with records that do not exist.
    pub(crate) fn insert(&self, key: Vec<u8>, value: &Bytes) {
        if value.len() > STATE_CACHE_RECORD_BYTES_MAX {
            return;
        }
        let mut records = self.cache.records.lock();
        if self.is_newest() {
            records.put(key, Some(value.clone()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &[u8] = b"key";

    fn insert(view: CacheHandle<'_>, value: &'static [u8]) {
        view.insert(KEY.to_vec(), &Bytes::from_static(value));
    }

    #[test]
    fn after_a_failed_commit_nothing_is_cached_until_one_succeeds() {
        let cache = StateCache::default();
        insert(cache.handle(), b"first");
        assert!(cache.handle().get(KEY).is_some());
        drop(cache.begin_commit([KEY].into_iter()));
        insert(cache.handle(), b"either");
        assert_eq!(cache.handle().get(KEY), None);
        let commit = cache.begin_commit([KEY].into_iter());
        let during_commit = cache.handle();
        insert(during_commit, b"before");
        assert_eq!(during_commit.get(KEY), None);
        commit.finish();
        insert(during_commit, b"before");
        assert_eq!(cache.handle().get(KEY), None);
        insert(cache.handle(), b"after");
        assert_eq!(cache.handle().get(KEY), Some(Bytes::from_static(b"after")));
    }
}
