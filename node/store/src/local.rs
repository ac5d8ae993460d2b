//! Records that only this node has: its own fragments, and everything else that never leaves it.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use symbolon_consensus::{Durability, Record, RecordCache, StoreFault, WriteKind};
use tokio::sync::oneshot;

use crate::engine::{Op, Space};
use crate::keys;
use crate::limits::{LOCAL_CACHE_BYTES_MAX, LOCAL_CACHE_RECORD_BYTES_MAX};
use crate::store::Inner;

/// Cache of recently read own records, unsealed: a read needs one fragment, and finding and opening it on disk costs
/// more than a lookup. Once a write has ended, the cache returns no older value.
pub(crate) struct LocalCache(Mutex<ReadCache>);

struct ReadCache {
    records: RecordCache,
    /// Number of writes that have ended. A read that began before the latest of them caches nothing.
    writes: u64,
}

impl Default for LocalCache {
    fn default() -> Self {
        Self(Mutex::new(ReadCache {
            records: RecordCache::bounded(LOCAL_CACHE_BYTES_MAX),
            writes: 0,
        }))
    }
}

impl LocalCache {
    /// Returns the cached record, or else the number of writes so far, to pass to [`LocalCache::keep`].
    fn get(&self, key: &[u8]) -> Result<Bytes, u64> {
        let mut cache = self.0.lock();
        cache.records.get(key).flatten().ok_or(cache.writes)
    }

    /// Caches a record, unless a write has finished since the read began, when the count was `writes_at_start`.
    fn keep(&self, key: Vec<u8>, value: &Bytes, writes_at_start: u64) {
        let mut cache = self.0.lock();
        if cache.writes == writes_at_start && value.len() <= LOCAL_CACHE_RECORD_BYTES_MAX {
            cache.records.put(key, Some(value.clone()));
        }
    }

    /// Drops written records from the cache.
    fn forget(&self, keys: &[Vec<u8>]) {
        let mut cache = self.0.lock();
        cache.writes += 1;
        keys.iter().for_each(|key| cache.records.forget(key));
    }
}

/// A handle to the records that only this node has. Clones share the records.
#[derive(Clone)]
pub struct Local {
    store: Arc<Inner>,
}

impl std::fmt::Debug for Local {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Local")
    }
}

/// One write to the local records.
#[derive(Clone, Debug)]
pub enum LocalOp {
    /// Writes a record.
    Put(Vec<u8>, Bytes),
    /// Removes a record, if it is there.
    Delete(Vec<u8>),
}

impl Local {
    pub(crate) fn new(store: Arc<Inner>) -> Self {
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
            self.store.local_cache.keep(key, value, writes_at_start);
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
        let unseal = |(key, sealed): (Vec<u8>, Vec<u8>)| {
            let value = self.store.barrier.open(Space::Local, &key, &sealed)?;
            Ok((key.get(1..).unwrap_or_default().to_vec(), Bytes::from(value)))
        };
        pairs.into_iter().map(unseal).collect()
    }

    /// Writes a batch atomically. Resolves when it has the requested durability, and shares the sync with the log and
    /// the audit log.
    ///
    /// # Errors
    /// [`StoreFault`]. No part of a failed batch is kept.
    pub async fn write(&self, batch: Vec<LocalOp>, durability: Durability) -> Result<(), StoreFault> {
        self.store.writable(WriteKind::New)?;
        self.write_from_reserve(batch, durability).await
    }

    /// Works like [`Self::write`], but may use the disk's reserve. It is for the few bytes without which a node cannot
    /// start.
    ///
    /// # Errors
    /// [`StoreFault`]. No part of a failed batch is kept.
    pub async fn write_from_reserve(&self, batch: Vec<LocalOp>, durability: Durability) -> Result<(), StoreFault> {
        let (keys, ops) = self.ops(batch)?;
        let (sender, receiver) = oneshot::channel();
        let local_cache = Arc::clone(&self.store.local_cache);
        let done = Box::new(move |result| {
            local_cache.forget(&keys);
            // The caller may have given up waiting.
            let _ = sender.send(result);
        });
        self.store.engine.submit(ops, durability, done);
        receiver.await.unwrap_or(Err(StoreFault::Stopped))
    }

    /// Writes a batch so that it is visible immediately. It becomes durable with the next sync.
    ///
    /// # Errors
    /// [`StoreFault`]. No part of a failed batch is kept.
    pub fn write_now(&self, batch: Vec<LocalOp>) -> Result<(), StoreFault> {
        self.store.writable(WriteKind::New)?;
        let (keys, ops) = self.ops(batch)?;
        let written = self.store.engine.write(ops);
        self.store.local_cache.forget(&keys);
        written
    }

    /// Returns the keys that a batch changes, and its database operations.
    fn ops(&self, batch: Vec<LocalOp>) -> Result<(Vec<Vec<u8>>, Vec<Op>), StoreFault> {
        let space = Space::Local;
        let mut keys = Vec::with_capacity(batch.len());
        let mut ops = Vec::with_capacity(batch.len());
        for op in batch {
            let (LocalOp::Put(key, _) | LocalOp::Delete(key)) = &op;
            let key = keys::local(key);
            keys.push(key.clone());
            ops.push(match op {
                LocalOp::Put(_, value) => self.store.put(space, key, &value)?,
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

    fn read(local_cache: &LocalCache, writes_at_start: u64, value: &'static [u8]) {
        local_cache.keep(KEY.to_vec(), &Bytes::from_static(value), writes_at_start);
    }

    #[test]
    fn a_read_during_a_write_is_not_cached_after_it() {
        let local_cache = LocalCache::default();
        let during_write = local_cache.get(KEY).unwrap_err();
        read(&local_cache, during_write, b"old");
        local_cache.forget(&[KEY.to_vec()]);
        assert!(local_cache.get(KEY).is_err(), "kept before it ended");
        read(&local_cache, during_write, b"old");
        assert!(local_cache.get(KEY).is_err(), "asked for before it ended");
        let after = local_cache.get(KEY).unwrap_err();
        read(&local_cache, after, b"new");
        assert_eq!(local_cache.get(KEY), Ok(Bytes::from_static(b"new")));
    }

    #[test]
    fn a_write_keeps_other_records_in_the_cache() {
        let local_cache = LocalCache::default();
        read(&local_cache, 0, b"value");
        local_cache.forget(&[b"another".to_vec()]);
        assert_eq!(local_cache.get(KEY), Ok(Bytes::from_static(b"value")));
    }
}
