//! The records that an application may read and write while it applies an entry.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;
use parking_lot::Mutex;

use crate::StoreFault;
use crate::limits::{NAME_BYTES_MAX, RECORD_BYTES_MAX, RECORD_KEY_BYTES_MAX};
use crate::record_cache::RecordCache;

/// One record of the replicated key-value state, as (key, value).
pub type Record = (Vec<u8>, Bytes);

/// A read-only view of the replicated state's records (key-value pairs), as of one log index.
///
/// On disk, values are encrypted, but keys (record type ‖ parent id ‖ id) are not. Names must stay secret on disk, so
/// they are kept in a separate name index. That index is stored differently on each node but reads the same everywhere.
pub trait View: Send + Sync {
    /// Returns the record under `key`.
    ///
    /// # Errors
    /// [`StoreFault`] if the store cannot be read or the record fails authentication.
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreFault>;

    /// Returns at most `limit` records whose keys begin with `prefix`, in ascending order, strictly after `after` if
    /// given.
    ///
    /// # Errors
    /// As [`View::get`].
    fn scan(&self, prefix: &[u8], after: Option<&[u8]>, limit: usize) -> Result<Vec<Record>, StoreFault>;

    /// Returns the value stored for `name` in the index that looks up records by name. `kind` selects the namespace,
    /// and `parent` is the scope within which the name is unique.
    ///
    /// # Errors
    /// As [`View::get`].
    fn name_get(&self, kind: u8, parent: &[u8], name: &[u8]) -> Result<Option<Bytes>, StoreFault>;

    /// Lists at most `limit` names with their values from a name index. `kind` selects the index, and `parent` is what
    /// contains the names, such as a folder. The names are in ascending order, and start strictly after `after` if it
    /// is given.
    ///
    /// This reads all names under `parent`, because they are ordered on disk by a keyed hash.
    ///
    /// # Errors
    /// As [`View::get`].
    fn names(
        &self,
        kind: u8,
        parent: &[u8],
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<(Vec<u8>, Bytes)>, StoreFault>;
}

/// Read and write access to the replicated state's records while a log entry is applied. Reads see the writes of
/// earlier entries in the same batch.
pub trait RecordsMut: View {
    /// Writes a record of at most [`RECORD_BYTES_MAX`] bytes. A larger one stops the node before anything is written,
    /// so the application must limit its records, in the same way on every node.
    fn put(&mut self, key: Vec<u8>, value: Bytes);

    /// Removes a record, if it is there.
    fn delete(&mut self, key: Vec<u8>);

    /// Stores `value` for `name` in the index that looks up records by name. `kind` selects the namespace, and `parent`
    /// is the scope within which the name is unique.
    fn name_put(&mut self, kind: u8, parent: &[u8], name: &[u8], value: Bytes);

    /// Removes a name from the name index, if it is there.
    fn name_delete(&mut self, kind: u8, parent: &[u8], name: &[u8]);
}

/// A plaintext key of the name index, which looks up records by name. Keys are ordered by kind, parent and name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct NameKey {
    /// The namespace of the name, a number that the application chooses.
    pub kind: u8,
    /// The scope within which a record's name is unique, such as the folder that contains a secret.
    pub parent: Vec<u8>,
    /// The name under which a record is looked up.
    pub name: Vec<u8>,
}

/// The writes to the replicated state that result from applying a batch of log entries. A value of `None` is a
/// deletion.
#[derive(Clone, Debug, Default)]
pub struct Changes {
    /// The changed records, by record key.
    pub records: BTreeMap<Vec<u8>, Option<Bytes>>,
    /// The changed entries of the index that looks up records by name.
    pub names: BTreeMap<NameKey, Option<Bytes>>,
}

/// A view of the replicated state with pending writes layered on top. Records that were read stay cached, even for
/// later batches of log entries.
pub(crate) struct Overlay<'a> {
    base: &'a dyn View,
    cache: Mutex<RecordCache>,
    changes: Changes,
    /// The error from the first write whose record, record key or name exceeded its size limit, if there was such a
    /// write.
    oversized: Option<StoreFault>,
}

impl std::fmt::Debug for Overlay<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Overlay")
            .field("changes", &self.changes.records.len())
            .finish_non_exhaustive()
    }
}

impl<'a> Overlay<'a> {
    /// Creates an overlay, which collects changes on top of the replicated state `base`. It has no changes yet. `cache`
    /// holds cached records of `base`.
    pub(crate) fn new(base: &'a dyn View, cache: RecordCache) -> Self {
        Self {
            base,
            cache: Mutex::new(cache),
            changes: Changes::default(),
            oversized: None,
        }
    }

    /// Returns the changes to records that this overlay has collected, and a record cache that includes them. The cache
    /// is valid once the changes are written to the store.
    ///
    /// # Errors
    /// [`StoreFault::TooLarge`] if a key, name or record exceeded its limit.
    pub(crate) fn into_changes(self) -> Result<(Changes, RecordCache), StoreFault> {
        if let Some(fault) = self.oversized {
            return Err(fault);
        }
        let mut cache = self.cache.into_inner();
        for (key, value) in &self.changes.records {
            cache.put(key.clone(), value.clone());
        }
        Ok((self.changes, cache))
    }

    fn check_size(&mut self, what: &'static str, bytes: usize, bytes_max: usize) {
        if bytes > bytes_max && self.oversized.is_none() {
            self.oversized = Some(StoreFault::TooLarge { what, bytes, bytes_max });
        }
    }
}

impl View for Overlay<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreFault> {
        match self.changes.records.get(key) {
            Some(changed) => Ok(changed.clone()),
            None => {
                let mut cache = self.cache.lock();
                if let Some(cached) = cache.get(key) {
                    return Ok(cached);
                }
                let record = self.base.get(key)?;
                cache.put(key.to_vec(), record.clone());
                Ok(record)
            }
        }
    }

    fn scan(&self, prefix: &[u8], after: Option<&[u8]>, limit: usize) -> Result<Vec<Record>, StoreFault> {
        let start = match after {
            Some(after) if after >= prefix => Bound::Excluded(after),
            _ => Bound::Included(prefix),
        };
        let changed: BTreeMap<&[u8], &Option<Bytes>> = self
            .changes
            .records
            .range::<[u8], _>((start, Bound::Unbounded))
            .take_while(|(key, _)| key.starts_with(prefix))
            .map(|(key, value)| (key.as_slice(), value))
            .collect();
        // Each change hides at most one record of the base, so this many suffice to fill the limit.
        let base = self.base.scan(prefix, after, limit.saturating_add(changed.len()))?;
        let unchanged = base
            .into_iter()
            .filter(|(key, _)| !changed.contains_key(key.as_slice()));
        let added = changed
            .iter()
            .filter_map(|(key, value)| Some((key.to_vec(), (*value).clone()?)));
        let mut merged: Vec<Record> = unchanged.chain(added).collect();
        merged.sort_unstable_by(|a, b| a.0.cmp(&b.0));
        merged.truncate(limit);
        Ok(merged)
    }

    fn name_get(&self, kind: u8, parent: &[u8], name: &[u8]) -> Result<Option<Bytes>, StoreFault> {
        let key = NameKey {
            kind,
            parent: parent.to_vec(),
            name: name.to_vec(),
        };
        match self.changes.names.get(&key) {
            Some(changed) => Ok(changed.clone()),
            None => self.base.name_get(kind, parent, name),
        }
    }

    fn names(
        &self,
        kind: u8,
        parent: &[u8],
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<(Vec<u8>, Bytes)>, StoreFault> {
        let first = NameKey {
            kind,
            parent: parent.to_vec(),
            name: Vec::new(),
        };
        let changed: BTreeMap<&[u8], &Option<Bytes>> = self
            .changes
            .names
            .range(first..)
            .take_while(|(key, _)| key.kind == kind && key.parent == parent)
            .filter(|(key, _)| after.is_none_or(|after| key.name.as_slice() > after))
            .map(|(key, value)| (key.name.as_slice(), value))
            .collect();
        let base = self
            .base
            .names(kind, parent, after, limit.saturating_add(changed.len()))?;
        let unchanged = base
            .into_iter()
            .filter(|(name, _)| !changed.contains_key(name.as_slice()));
        let added = changed
            .iter()
            .filter_map(|(name, value)| Some((name.to_vec(), (*value).clone()?)));
        let mut merged: Vec<(Vec<u8>, Bytes)> = unchanged.chain(added).collect();
        merged.sort_unstable_by(|a, b| a.0.cmp(&b.0));
        merged.truncate(limit);
        Ok(merged)
    }
}

impl RecordsMut for Overlay<'_> {
    fn put(&mut self, key: Vec<u8>, value: Bytes) {
        self.check_size("record key", key.len(), RECORD_KEY_BYTES_MAX);
        self.check_size("record", value.len(), RECORD_BYTES_MAX);
        self.changes.records.insert(key, Some(value));
    }

    fn delete(&mut self, key: Vec<u8>) {
        self.changes.records.insert(key, None);
    }

    fn name_put(&mut self, kind: u8, parent: &[u8], name: &[u8], value: Bytes) {
        self.check_size("name", name.len(), NAME_BYTES_MAX);
        self.check_size("named value", value.len(), RECORD_BYTES_MAX);
        self.changes.names.insert(
            NameKey {
                kind,
                parent: parent.to_vec(),
                name: name.to_vec(),
            },
            Some(value),
        );
    }

    fn name_delete(&mut self, kind: u8, parent: &[u8], name: &[u8]) {
        self.changes.names.insert(
            NameKey {
                kind,
                parent: parent.to_vec(),
                name: name.to_vec(),
            },
            None,
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Changes;
    use std::sync::atomic::{AtomicUsize, Ordering};

    /// A view over plain maps that counts the records read from it.
    #[derive(Default)]
    struct MapView(Changes, AtomicUsize);

    impl View for MapView {
        fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreFault> {
            self.1.fetch_add(1, Ordering::Relaxed);
            Ok(self.0.records.get(key).cloned().flatten())
        }
        fn scan(&self, prefix: &[u8], after: Option<&[u8]>, limit: usize) -> Result<Vec<Record>, StoreFault> {
            Ok(self
                .0
                .records
                .iter()
                .filter(|(k, _)| k.starts_with(prefix) && after.is_none_or(|a| k.as_slice() > a))
                .filter_map(|(k, v)| Some((k.clone(), v.clone()?)))
                .take(limit)
                .collect())
        }
        fn name_get(&self, kind: u8, parent: &[u8], name: &[u8]) -> Result<Option<Bytes>, StoreFault> {
            let key = NameKey {
                kind,
                parent: parent.to_vec(),
                name: name.to_vec(),
            };
            Ok(self.0.names.get(&key).cloned().flatten())
        }
        fn names(
            &self,
            kind: u8,
            parent: &[u8],
            after: Option<&[u8]>,
            limit: usize,
        ) -> Result<Vec<(Vec<u8>, Bytes)>, StoreFault> {
            Ok(self
                .0
                .names
                .iter()
                .filter(|(k, _)| k.kind == kind && k.parent == parent && after.is_none_or(|a| k.name.as_slice() > a))
                .filter_map(|(k, v)| Some((k.name.clone(), v.clone()?)))
                .take(limit)
                .collect())
        }
    }

    fn base() -> MapView {
        let mut changes = Changes::default();
        for key in ["a1", "a2", "a3", "a4", "b1"] {
            changes.records.insert(key.into(), Some(Bytes::from_static(b"old")));
            changes.names.insert(
                NameKey {
                    kind: 1,
                    parent: b"p".to_vec(),
                    name: key.into(),
                },
                Some(Bytes::from_static(b"old")),
            );
        }
        MapView(changes, AtomicUsize::new(0))
    }

    fn keys(records: Vec<Record>) -> Vec<String> {
        records
            .into_iter()
            .map(|(k, _)| String::from_utf8(k).unwrap())
            .collect()
    }

    #[test]
    fn a_batch_sees_its_own_writes_and_removals() {
        let base = base();
        let mut overlay = Overlay::new(&base, RecordCache::default());
        overlay.put(b"a2".to_vec(), Bytes::from_static(b"new"));
        overlay.delete(b"a1".to_vec());
        assert_eq!(overlay.get(b"a1").unwrap(), None);
        assert_eq!(overlay.get(b"a2").unwrap().unwrap(), "new");
        assert_eq!(overlay.get(b"a3").unwrap().unwrap(), "old");
    }

    #[test]
    fn a_scan_merges_and_still_fills_its_limit_when_changes_hide_records() {
        let base = base();
        let mut overlay = Overlay::new(&base, RecordCache::default());
        overlay.delete(b"a1".to_vec());
        overlay.put(b"a25".to_vec(), Bytes::new());
        assert_eq!(keys(overlay.scan(b"a", None, 3).unwrap()), ["a2", "a25", "a3"]);
        assert_eq!(keys(overlay.scan(b"a", Some(b"a2"), 10).unwrap()), ["a25", "a3", "a4"]);
        assert_eq!(keys(overlay.scan(b"b", None, 10).unwrap()), ["b1"]);
    }

    #[test]
    fn names_merge_within_their_parent_only() {
        let base = base();
        let mut overlay = Overlay::new(&base, RecordCache::default());
        overlay.name_put(1, b"p", b"a0", Bytes::new());
        overlay.name_put(1, b"q", b"zz", Bytes::new());
        overlay.name_delete(1, b"p", b"b1");
        let names: Vec<_> = overlay
            .names(1, b"p", None, 10)
            .unwrap()
            .into_iter()
            .map(|(n, _)| n)
            .collect();
        assert_eq!(names, [b"a0", b"a1", b"a2", b"a3", b"a4"]);
        assert_eq!(overlay.names(1, b"p", Some(b"a3"), 1).unwrap()[0].0, b"a4");
        assert_eq!(overlay.name_get(1, b"p", b"b1").unwrap(), None);
    }

    #[test]
    fn an_oversized_record_is_refused_when_the_batch_ends() {
        let base = base();
        let mut overlay = Overlay::new(&base, RecordCache::default());
        overlay.put(b"k".to_vec(), Bytes::from(vec![0; RECORD_BYTES_MAX + 1]));
        assert!(matches!(
            overlay.into_changes(),
            Err(StoreFault::TooLarge { what: "record", .. })
        ));
    }

    #[test]
    fn a_batch_uses_the_records_cached_by_earlier_batches() {
        let mut base = base();
        let mut overlay = Overlay::new(&base, RecordCache::default());
        overlay.get(b"a1").unwrap();
        overlay.put(b"a2".to_vec(), Bytes::from_static(b"new"));
        overlay.get(b"a3").unwrap();
        overlay.delete(b"a3".to_vec());
        let (changes, cache) = overlay.into_changes().unwrap();
        base.0.records.extend(changes.records);
        base.1.store(0, Ordering::Relaxed);
        let overlay = Overlay::new(&base, cache);
        for key in ["a1", "a2", "a3"] {
            assert_eq!(overlay.get(key.as_bytes()).unwrap(), base.0.records[key.as_bytes()]);
        }
        assert_eq!(base.1.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn a_record_is_read_from_the_store_once_and_changes_hide_what_was_read() {
        let base = base();
        let mut overlay = Overlay::new(&base, RecordCache::default());
        for _ in 0..3 {
            assert_eq!(overlay.get(b"a1").unwrap().unwrap(), "old");
            assert_eq!(overlay.get(b"absent").unwrap(), None);
        }
        assert_eq!(base.1.load(Ordering::Relaxed), 2);
        overlay.put(b"a1".to_vec(), Bytes::from_static(b"new"));
        overlay.put(b"absent".to_vec(), Bytes::from_static(b"new"));
        assert_eq!(overlay.get(b"a1").unwrap().unwrap(), "new");
        assert_eq!(overlay.get(b"absent").unwrap().unwrap(), "new");
        overlay.delete(b"a1".to_vec());
        assert_eq!(overlay.get(b"a1").unwrap(), None);
    }
}
