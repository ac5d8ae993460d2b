//! A cache of the records that were recently read or written while entries were applied, or that readers of the store
//! requested. Most entries need the same few records (their author, the clock) or the records that the previous entry
//! wrote.

use std::collections::HashMap;

use bytes::Bytes;

use crate::limits::RECORD_CACHE_BYTES_MAX;

/// Bytes counted for each record besides its key and value: the overhead of the maps.
const RECORD_OVERHEAD_BYTES: usize = 128;

/// A size-bounded cache of the store's current records. It has two generations: when the newer one fills half of the
/// capacity, the older one is dropped. A cached `None` means that the key has no record.
#[derive(Debug)]
pub struct RecordCache {
    bytes_max: usize,
    newest: HashMap<Vec<u8>, Option<Bytes>>,
    oldest: HashMap<Vec<u8>, Option<Bytes>>,
    newest_bytes: usize,
}

impl Default for RecordCache {
    fn default() -> Self {
        Self::bounded(RECORD_CACHE_BYTES_MAX)
    }
}

impl RecordCache {
    /// Creates an empty cache that will hold at most `bytes_max` bytes.
    #[must_use]
    pub fn bounded(bytes_max: usize) -> Self {
        Self {
            bytes_max,
            newest: HashMap::new(),
            oldest: HashMap::new(),
            newest_bytes: 0,
        }
    }

    /// Looks up `key` in the cache. Returns `None` on a cache miss, and `Some(None)` if the key is known to have no
    /// record.
    pub fn get(&mut self, key: &[u8]) -> Option<Option<Bytes>> {
        if let Some(cached) = self.newest.get(key) {
            return Some(cached.clone());
        }
        let (key, value) = self.oldest.remove_entry(key)?;
        self.put(key, value.clone());
        Some(value)
    }

    /// Caches `value` as the current record under `key` in the replicated state. `None` means that there is no such
    /// record.
    pub fn put(&mut self, key: Vec<u8>, value: Option<Bytes>) {
        let bytes = key.len() + value.as_ref().map_or(0, Bytes::len) + RECORD_OVERHEAD_BYTES;
        if self.newest_bytes + bytes > self.bytes_max / 2 {
            self.oldest = std::mem::take(&mut self.newest);
            self.newest_bytes = 0;
        }
        // A replaced record stays counted until its half is dropped.
        self.newest_bytes += bytes;
        self.newest.insert(key, value);
    }

    /// Removes the record under `key` from the cache.
    pub fn remove(&mut self, key: &[u8]) {
        // Its bytes stay counted until their half is dropped.
        self.newest.remove(key);
        self.oldest.remove(key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(number: u32) -> Vec<u8> {
        number.to_be_bytes().to_vec()
    }

    #[test]
    fn the_cache_has_the_latest_record_and_keeps_requested_ones() {
        let mut cache = RecordCache::default();
        let value = Bytes::from(vec![7; 1024]);
        cache.put(key(0), Some(Bytes::from_static(b"earlier")));
        cache.put(key(0), Some(Bytes::from_static(b"often")));
        cache.put(key(1), None);
        for number in 2..20_000 {
            cache.put(key(number), Some(value.clone()));
            assert_eq!(cache.get(&key(0)), Some(Some(Bytes::from_static(b"often"))));
            if number % 1_000 == 0 {
                cache.put(key(1), None);
            }
        }
        assert_eq!(cache.get(&key(1)), Some(None));
        assert_eq!(cache.get(&key(2)), None, "what nobody asked for is forgotten");
    }

    #[test]
    fn the_cache_is_bounded() {
        let mut cache = RecordCache::default();
        for number in 0..20_000 {
            cache.put(key(number), Some(Bytes::from(vec![7; 1024])));
            let values = cache.newest.values().chain(cache.oldest.values());
            assert!(number % 100 != 0 || values.flatten().map(Bytes::len).sum::<usize>() <= RECORD_CACHE_BYTES_MAX);
        }
    }

    #[test]
    fn the_cache_never_returns_an_older_record() {
        let mut cache = RecordCache::default();
        for round in 0..50u32 {
            cache.put(key(0), Some(Bytes::copy_from_slice(&round.to_be_bytes())));
            for number in 1..300 {
                cache.put(key(number), Some(Bytes::from(vec![7; 1024])));
            }
            let cached = cache.get(&key(0));
            assert!(cached.is_none() || cached == Some(Some(Bytes::copy_from_slice(&round.to_be_bytes()))));
        }
    }
}
