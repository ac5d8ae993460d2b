//! Records that only this node has: its own fragments, and everything else that never leaves it.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use symbolon_consensus::{Durability, Record, RecordCache, StoreFault, WriteKind};
use tokio::sync::oneshot;

use crate::engine::{Op, Pair, Space};
use crate::keys;
use crate::limits::{LOCAL_CACHE_BYTES_MAX, LOCAL_CACHE_RECORD_BYTES_MAX};
use crate::store::StoreInner;

/// A cache of recently read local records, in decrypted form. Each read of a secret needs one fragment, and loading it
/// from disk and decrypting it costs more than a cache lookup. Once a write has finished, the cache returns no older
/// value.
pub(crate) struct LocalCache(Mutex<ReadCache>);

struct ReadCache {
    records: RecordCache,
    /// The number of finished writes. A read that began before the latest write finished caches nothing.
    finished_writes: u64,
}

impl Default for LocalCache {
    fn default() -> Self {
        Self(Mutex::new(ReadCache {
            records: RecordCache::bounded(LOCAL_CACHE_BYTES_MAX),
            finished_writes: 0,
        }))
    }
}

impl LocalCache {
    /// Returns the cached record under `key`. On a cache miss, returns `Err` with the number of writes that have
    /// finished so far. The caller passes that number to [`LocalCache::insert`], which uses it to avoid caching a value
    /// that was overwritten meanwhile.
    fn get(&self, key: &[u8]) -> Result<Bytes, u64> {
        let mut cache = self.0.lock();
        cache.records.get(key).flatten().ok_or(cache.finished_writes)
    }

    /// Caches a record that was read from disk, unless it is too large or a write has finished since the read began.
    /// `writes_at_start` is the number of finished writes when the read began.
    fn insert(&self, key: Vec<u8>, value: &Bytes, writes_at_start: u64) {
        let mut cache = self.0.lock();
        if cache.finished_writes == writes_at_start && value.len() <= LOCAL_CACHE_RECORD_BYTES_MAX {
            cache.records.put(key, Some(value.clone()));
        }
    }

    /// Removes the records under `keys` from the cache after a write, and counts the write as finished.
    fn invalidate(&self, keys: &[Vec<u8>]) {
        let mut cache = self.0.lock();
        cache.finished_writes += 1;
        keys.iter().for_each(|key| cache.records.remove(key));
    }
}

/// A handle to the records that only this node has. Clones share the records.
#[derive(Clone)]
pub struct LocalRecords {
    store: Arc<StoreInner>,
}

impl std::fmt::Debug for LocalRecords {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("LocalRecords")
    }
}

/// One write to the records that only this node has.
#[derive(Clone, Debug)]
pub enum LocalOp {
    /// Writes a record.
    Put(Vec<u8>, Bytes),
    /// Removes a record, if it exists.
    Delete(Vec<u8>),
}

impl LocalRecords {
    pub(crate) fn new(store: Arc<StoreInner>) -> Self {
        Self { store }
    }

    /// Returns the record under `key`. Keys are stored unencrypted, so they hold kinds, ids and indices, but never
    /// names.
    ///
    /// # Errors
    /// [`StoreFault`].
    pub fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreFault> {
        let key = keys::local(key);
        let writes_at_start = match self.store.local_cache.get(&key) {
            Ok(cached) => return Ok(Some(cached)),
            Err(writes_at_start) => writes_at_start,
        };
        let stored = self.store.get(Space::Local, &key)?.map(Bytes::from);
        if let Some(value) = &stored {
            self.store.local_cache.insert(key, value, writes_at_start);
        }
        Ok(stored)
    }

    /// Returns at most `limit` records whose keys begin with `prefix`, in ascending order, starting strictly after
    /// `after` if it is given.
    ///
    /// # Errors
    /// [`StoreFault`].
    pub fn scan(&self, prefix: &[u8], after: Option<&[u8]>, limit: usize) -> Result<Vec<Record>, StoreFault> {
        let first = keys::local(prefix);
        let until = keys::after_prefix(&first);
        let from = after.map_or_else(
            || first.clone(),
            |after| first.clone().max(keys::after(&keys::local(after))),
        );
        let pairs = self.store.engine.scan(Space::Local, &from, &until, limit, usize::MAX)?;
        let decrypt = |(key, sealed): (Vec<u8>, Vec<u8>)| {
            let value = self.store.barrier.open(Space::Local, &key, &sealed)?;
            Ok((key.get(1..).unwrap_or_default().to_vec(), Bytes::from(value)))
        };
        pairs.into_iter().map(decrypt).collect()
    }

    /// Returns the other values that a restore has found for `key` on the node's old disks. The restore could not decrypt
    /// them, so it did not know which one belongs to the cluster's history.
    ///
    /// # Errors
    /// [`StoreFault`].
    pub fn alternatives(&self, key: &[u8]) -> Result<Vec<Bytes>, StoreFault> {
        let decrypt = |(_, sealed): Pair| {
            Ok(Bytes::from(self.store.barrier.open(
                Space::Local,
                &keys::local(key),
                &sealed,
            )?))
        };
        self.scan_alternatives(key, usize::MAX)?
            .into_iter()
            .map(decrypt)
            .collect()
    }

    /// Returns whether any record has alternatives.
    ///
    /// # Errors
    /// [`StoreFault`].
    pub fn has_alternatives(&self) -> Result<bool, StoreFault> {
        Ok(!self.scan_alternatives(&[], 1)?.is_empty())
    }

    /// Removes the alternatives of all records.
    ///
    /// # Errors
    /// [`StoreFault`].
    pub fn remove_alternatives(&self) -> Result<(), StoreFault> {
        if !self.has_alternatives()? {
            return Ok(());
        }
        let (space, from) = (Space::Local, keys::alternatives(&[]));
        let until = keys::after_prefix(&from);
        self.store.engine.write(vec![Op::DeleteRange { space, from, until }])
    }

    fn scan_alternatives(&self, key: &[u8], limit: usize) -> Result<Vec<Pair>, StoreFault> {
        let from = keys::alternatives(key);
        self.store
            .engine
            .scan(Space::Local, &from, &keys::after_prefix(&from), limit, usize::MAX)
    }

    /// Writes a batch atomically. Resolves when it has the requested durability, and shares the sync with the log and
    /// the audit log.
    ///
    /// # Errors
    /// [`StoreFault`]. No part of a failed batch is kept.
    pub async fn write(&self, batch: Vec<LocalOp>, durability: Durability) -> Result<(), StoreFault> {
        self.store.check_free_space(WriteKind::New)?;
        self.write_from_reserve(batch, durability).await
    }

    /// Writes a batch atomically, even if the disk is so full that [`Self::write`] would reject it to keep some space
    /// in reserve. Use it only for the few bytes without which a node cannot start.
    ///
    /// # Errors
    /// [`StoreFault`]. No part of a failed batch is kept.
    pub async fn write_from_reserve(&self, batch: Vec<LocalOp>, durability: Durability) -> Result<(), StoreFault> {
        let (keys, ops) = self.prepare_batch(batch)?;
        let (sender, receiver) = oneshot::channel();
        let local_cache = Arc::clone(&self.store.local_cache);
        let done = Box::new(move |result| {
            local_cache.invalidate(&keys);
            // The caller may have given up waiting.
            let _ = sender.send(result);
        });
        self.store.engine.submit(ops, durability, done);
        receiver.await.unwrap_or(Err(StoreFault::Stopped))
    }

    /// Writes a batch without waiting for a disk sync. The batch is visible immediately, and becomes durable with the
    /// next sync.
    ///
    /// # Errors
    /// [`StoreFault`]. No part of a failed batch is kept.
    pub fn write_now(&self, batch: Vec<LocalOp>) -> Result<(), StoreFault> {
        self.write_now_as(WriteKind::New, batch)
    }

    /// Does what [`Self::write_now`] does, and may use as much of the disk's reserve as `kind` allows.
    ///
    /// # Errors
    /// [`StoreFault`]. No part of a failed batch is kept.
    pub fn write_now_as(&self, kind: WriteKind, batch: Vec<LocalOp>) -> Result<(), StoreFault> {
        self.store.check_free_space(kind)?;
        self.write_now_from_reserve(batch)
    }

    /// Does what [`Self::write_from_reserve`] does, without waiting for a disk sync.
    ///
    /// # Errors
    /// [`StoreFault`]. No part of a failed batch is kept.
    pub fn write_now_from_reserve(&self, batch: Vec<LocalOp>) -> Result<(), StoreFault> {
        let (keys, ops) = self.prepare_batch(batch)?;
        let result = self.store.engine.write(ops);
        self.store.local_cache.invalidate(&keys);
        result
    }

    /// Converts a batch to database operations with encrypted values. Also returns the database keys that the batch
    /// changes.
    fn prepare_batch(&self, batch: Vec<LocalOp>) -> Result<(Vec<Vec<u8>>, Vec<Op>), StoreFault> {
        let space = Space::Local;
        let mut keys = Vec::with_capacity(batch.len());
        let mut ops = Vec::with_capacity(batch.len());
        for op in batch {
            let (LocalOp::Put(key, _) | LocalOp::Delete(key)) = &op;
            let key = keys::local(key);
            keys.push(key.clone());
            ops.push(match op {
                LocalOp::Put(_, value) => self.store.encrypted_put(space, key, &value)?,
                LocalOp::Delete(_) => Op::Delete { space, key },
            });
        }
        Ok((keys, ops))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &[u8] = b"key";

    fn finish_read(local_cache: &LocalCache, writes_at_start: u64, value: &'static [u8]) {
        local_cache.insert(KEY.to_vec(), &Bytes::from_static(value), writes_at_start);
    }

    #[test]
    fn a_read_during_a_write_is_not_cached_after_it() {
        let local_cache = LocalCache::default();
        let during_write = local_cache.get(KEY).unwrap_err();
        finish_read(&local_cache, during_write, b"old");
        local_cache.invalidate(&[KEY.to_vec()]);
        assert!(local_cache.get(KEY).is_err(), "kept before it ended");
        finish_read(&local_cache, during_write, b"old");
        assert!(local_cache.get(KEY).is_err(), "asked for before it ended");
        let after_write = local_cache.get(KEY).unwrap_err();
        finish_read(&local_cache, after_write, b"new");
        assert_eq!(local_cache.get(KEY), Ok(Bytes::from_static(b"new")));
    }

    #[test]
    fn a_write_keeps_other_records_in_the_cache() {
        let local_cache = LocalCache::default();
        finish_read(&local_cache, 0, b"value");
        local_cache.invalidate(&[b"another".to_vec()]);
        assert_eq!(local_cache.get(KEY), Ok(Bytes::from_static(b"value")));
    }
}
