//! Reads and decrypts a frozen state: a read-only copy of the database from which a snapshot is served.

use std::sync::Arc;

use bytes::Bytes;
use symbolon_consensus::{Frozen, Record, StoreFault};

use crate::barrier::Barrier;
use crate::engine::Read;
use crate::view::RecordReader;

/// A read-only copy of the replicated state at log index `index`, from which a snapshot is served.
pub(crate) struct FrozenState {
    pub(crate) index: u64,
    pub(crate) database: Arc<dyn Read>,
    pub(crate) barrier: Arc<Barrier>,
    pub(crate) generation: u32,
}

impl FrozenState {
    fn records(&self) -> RecordReader<'_, dyn Read> {
        RecordReader {
            database: &*self.database,
            barrier: &self.barrier,
            generation: self.generation,
            cache: None,
        }
    }
}

impl Frozen for FrozenState {
    fn index(&self) -> u64 {
        self.index
    }

    fn applied(&self) -> Result<Bytes, StoreFault> {
        self.records().applied()?.ok_or(StoreFault::Corrupt {
            what: "kept state",
            kind: 0,
        })
    }

    fn scan(&self, after: Option<&[u8]>, limit: usize, bytes_max: usize) -> Result<Vec<Record>, StoreFault> {
        self.records().scan(&[], after, limit, bytes_max)
    }
}
