//! Applied records as the state machine sees them: decrypted, and with their names.

use std::collections::BTreeMap;

use bytes::Bytes;
use symbolon_consensus::{Record, StoreFault, View};

use crate::barrier::Barrier;
use crate::engine::{Pair, Read, Space};
use crate::keys;
use crate::state_cache::CacheHandle;

/// The number of index entries that are read in one batch when listing the names under a parent, such as a folder.
const NAMES_PER_READ: usize = 1024;

/// A reader that decrypts the records of one copy (generation) of the replicated state. Each installed snapshot is a
/// new generation.
pub(crate) struct RecordReader<'a, R: ?Sized> {
    pub(crate) database: &'a R,
    pub(crate) barrier: &'a Barrier,
    pub(crate) generation: u32,
    /// The handle to the record cache, if `database` shows the newest state.
    pub(crate) cache: Option<CacheHandle<'a>>,
}

impl<R: Read + ?Sized> RecordReader<'_, R> {
    fn decrypt_record(&self, pair: Pair) -> Result<Record, StoreFault> {
        let (key, sealed) = pair;
        let value = self.barrier.open(Space::State, &key, &sealed)?;
        let key = key.get(keys::RECORD_PREFIX_BYTES..).unwrap_or_default().to_vec();
        Ok((key, Bytes::from(value)))
    }

    pub(crate) fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreFault> {
        self.get_decrypted(keys::record(self.generation, key))
    }

    fn get_decrypted(&self, key: Vec<u8>) -> Result<Option<Bytes>, StoreFault> {
        if let Some(cached) = self.cache.and_then(|cache| cache.get(&key)) {
            return Ok(Some(cached));
        }
        let Some(sealed) = self.database.get(Space::State, &key)? else {
            return Ok(None);
        };
        let value = Bytes::from(self.barrier.open(Space::State, &key, &sealed)?);
        if let Some(cache) = self.cache {
            cache.insert(key, &value);
        }
        Ok(Some(value))
    }

    pub(crate) fn applied(&self) -> Result<Option<Bytes>, StoreFault> {
        self.get_decrypted(keys::applied(self.generation))
    }

    pub(crate) fn scan(
        &self,
        prefix: &[u8],
        after: Option<&[u8]>,
        limit: usize,
        bytes_max: usize,
    ) -> Result<Vec<Record>, StoreFault> {
        let first = keys::record(self.generation, prefix);
        let until = keys::after_prefix(&first);
        let from = match after {
            Some(after) => first.max(keys::after(&keys::record(self.generation, after))),
            None => first,
        };
        let pairs = self.database.scan(Space::State, &from, &until, limit, bytes_max)?;
        pairs.into_iter().map(|pair| self.decrypt_record(pair)).collect()
    }

    pub(crate) fn get_by_name(&self, kind: u8, parent: &[u8], name: &[u8]) -> Result<Option<Bytes>, StoreFault> {
        let name_hash = self.barrier.name(kind, parent, name)?;
        let key = keys::name(self.generation, kind, &self.barrier.parent(kind, parent)?, &name_hash);
        let entry = self.get_decrypted(key)?;
        entry.map(|entry| Ok(decode_name_entry(&entry)?.1)).transpose()
    }

    pub(crate) fn names(
        &self,
        kind: u8,
        parent: &[u8],
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<(Vec<u8>, Bytes)>, StoreFault> {
        let prefix = keys::names_prefix(self.generation, kind, &self.barrier.parent(kind, parent)?);
        let until = keys::after_prefix(&prefix);
        let mut from = prefix;
        // Entries on disk are ordered by hash, which differs from node to node. Sort by name, so that all nodes return
        // the same result.
        let mut first_names: BTreeMap<Vec<u8>, Bytes> = BTreeMap::new();
        loop {
            let pairs = self
                .database
                .scan(Space::State, &from, &until, NAMES_PER_READ, usize::MAX)?;
            let Some((last, _)) = pairs.last() else { break };
            from = keys::after(last);
            for (key, sealed) in pairs {
                let entry = self.barrier.open(Space::State, &key, &sealed)?;
                let (name, value) = decode_name_entry(&entry)?;
                if after.is_none_or(|after| name > after) {
                    first_names.insert(name.to_vec(), value);
                }
                if first_names.len() > limit {
                    first_names.pop_last();
                }
            }
        }
        Ok(first_names.into_iter().collect())
    }
}

/// Encodes the plaintext of an entry in the index that maps names to values: `length u32 ‖ name ‖ value`.
pub(crate) fn encode_name_entry(name: &[u8], value: &[u8]) -> Result<Vec<u8>, StoreFault> {
    let length = u32::try_from(name.len()).map_err(|_| StoreFault::TooLarge {
        what: "name",
        bytes: name.len(),
        bytes_max: symbolon_consensus::limits::NAME_BYTES_MAX,
    })?;
    let mut out = length.to_be_bytes().to_vec();
    out.extend_from_slice(name);
    out.extend_from_slice(value);
    Ok(out)
}

fn decode_name_entry(bytes: &[u8]) -> Result<(&[u8], Bytes), StoreFault> {
    let split = || {
        let (length, rest) = bytes.split_first_chunk::<4>()?;
        rest.split_at_checked(usize::try_from(u32::from_be_bytes(*length)).ok()?)
    };
    let (name, value) = split().ok_or(StoreFault::Corrupt { what: "name", kind: 0 })?;
    Ok((name, Bytes::copy_from_slice(value)))
}

/// A consistent view of the replicated state, as of one applied log entry. It is cheap to create, but should be dropped
/// soon because it holds back database compaction.
pub struct StoreView<'a> {
    pub(crate) database: Box<dyn Read + 'a>,
    pub(crate) barrier: &'a Barrier,
    pub(crate) generation: u32,
    pub(crate) cache: CacheHandle<'a>,
}

impl std::fmt::Debug for StoreView<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("StoreView")
            .field("generation", &self.generation)
            .finish_non_exhaustive()
    }
}

impl StoreView<'_> {
    /// Returns the index of the last applied entry in this view, or 0 before the first.
    ///
    /// # Errors
    /// [`StoreFault`].
    pub fn applied_index(&self) -> Result<u64, StoreFault> {
        let applied = self.records().applied()?;
        applied.map_or(Ok(0), |applied| symbolon_consensus::applied_index(&applied))
    }

    fn records(&self) -> RecordReader<'_, dyn Read + '_> {
        RecordReader {
            database: &*self.database,
            barrier: self.barrier,
            generation: self.generation,
            cache: Some(self.cache),
        }
    }
}

impl View for StoreView<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreFault> {
        self.records().get(key)
    }

    fn scan(&self, prefix: &[u8], after: Option<&[u8]>, limit: usize) -> Result<Vec<Record>, StoreFault> {
        self.records().scan(prefix, after, limit, usize::MAX)
    }

    fn name_get(&self, kind: u8, parent: &[u8], name: &[u8]) -> Result<Option<Bytes>, StoreFault> {
        self.records().get_by_name(kind, parent, name)
    }

    fn names(
        &self,
        kind: u8,
        parent: &[u8],
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<(Vec<u8>, Bytes)>, StoreFault> {
        self.records().names(kind, parent, after, limit)
    }
}
