//! openraft's log: an in-memory tail over a [`Storage`].
//!
//! An entry is readable, and counts as accepted, as soon as it is appended; openraft acknowledges it only after the
//! store has reported it durable.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use bytes::Bytes;
use futures::{Stream, stream};
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::entry::{decode_entry, decode_log_id, decode_vote, encode_entry, encode_log_id, encode_vote};
use crate::limits::APPEND_BYTES_MAX;
use crate::progress::{Progress, Sample, UnappliedEntry};
use crate::storage::{Durability, LogOp, Slot, Storage, StoreFault};
use crate::tail::Tail;
use crate::types::{Entry, EntryPayload, KIND_BLANK, LogId, NOBODY, Payload, TypeConfig, Vote};

/// Stands for a payload that is only in the log. No application's entry has this kind.
const OMITTED_PAYLOAD: Payload = Payload {
    kind: KIND_BLANK,
    bytes: bytes::Bytes::new(),
};

/// The Raft log that openraft reads and writes. Clones share it.
#[derive(Clone)]
pub(crate) struct LogAdapter {
    shared: Arc<Shared>,
}

/// The state that all clones of a [`LogAdapter`] share.
struct Shared {
    store: Arc<dyn Storage>,
    tail: Mutex<Tail>,
    vote: Mutex<Option<Vote>>,
    committed: Mutex<Option<LogId>>,
    progress: Arc<Progress>,
    fault: Arc<FaultCell>,
}

/// A cell that holds the first store fault that stopped this node, because openraft keeps only the error's text.
#[derive(Debug, Default)]
pub(crate) struct FaultCell(Mutex<Option<StoreFault>>);

impl FaultCell {
    /// Remembers a storage failure unless an earlier one is already stored, and converts it to the I/O error that
    /// openraft expects.
    pub(crate) fn record(&self, fault: StoreFault) -> io::Error {
        self.0.lock().get_or_insert_with(|| fault.clone());
        fault.into()
    }

    pub(crate) fn get(&self) -> Option<StoreFault> {
        self.0.lock().clone()
    }
}

impl LogAdapter {
    /// Opens the log of `store`.
    pub(crate) fn open(
        store: Arc<dyn Storage>,
        progress: Arc<Progress>,
        fault: Arc<FaultCell>,
    ) -> Result<Self, StoreFault> {
        let loaded = store.load()?;
        let purged = loaded.purged.as_deref().map(decode_log_id).transpose()?;
        let last = match loaded.last {
            Some((index, bytes)) => Some(decode_entry(index, bytes)?.log_id),
            None => None,
        };
        let last = last.max(purged);
        progress.record_accepted(last.map_or(0, |id| id.index));
        let shared = Shared {
            vote: Mutex::new(loaded.vote.as_deref().map(decode_vote).transpose()?),
            committed: Mutex::new(loaded.committed.as_deref().map(decode_log_id).transpose()?),
            tail: Mutex::new(Tail::new(last, purged)),
            store,
            progress,
            fault,
        };
        Ok(Self {
            shared: Arc::new(shared),
        })
    }

    /// Returns whether anything else still holds this log: one of openraft's tasks, or an append that is not durable
    /// yet.
    pub(crate) fn in_use(&self) -> bool {
        Arc::strong_count(&self.shared) > 1
    }

    /// Returns the id of the last entry, durable or not.
    pub(crate) fn last(&self) -> Option<LogId> {
        self.shared.tail.lock().last
    }

    /// Returns the ids of two Raft log entries: the last one that was purged, and the newest one.
    pub(crate) fn state(&self) -> LogState<TypeConfig> {
        let tail = self.shared.tail.lock();
        LogState {
            last_purged_log_id: tail.purged,
            last_log_id: tail.last,
        }
    }

    /// Returns the number of bytes added to the log since this process started.
    pub(crate) fn bytes_appended(&self) -> u64 {
        self.shared.tail.lock().bytes_appended
    }

    /// Returns the highest known log index that is followed by at least `bytes` bytes of log entries.
    pub(crate) fn index_followed_by(&self, bytes: u64) -> Option<u64> {
        self.shared.tail.lock().index_followed_by(bytes)
    }

    /// Returns this member's Raft vote (its term, and whom it voted for) as stored on disk.
    pub(crate) fn vote(&self) -> Vote {
        self.shared.vote.lock().unwrap_or_else(|| Vote::new(0, NOBODY))
    }

    /// Returns whether `check` holds for every entry up to the log position `sample` that is not applied yet. Also
    /// returns `false` if some of them are no longer in memory.
    pub(crate) fn check_unapplied_entries(
        &self,
        sample: Sample,
        mut check: impl FnMut(&UnappliedEntry) -> bool,
    ) -> bool {
        let tail = self.shared.tail.lock();
        // Read under the lock: entries applied and evicted in between would otherwise seem to be missing.
        let applied = self.shared.progress.applied();
        tail.check_unapplied_entries(applied, &mut |entry| entry.index > sample.accepted || check(&entry))
    }

    /// Returns whether `check` holds for the kind and the bytes of every entry in `from..until`. Also returns `false` if
    /// one of them is purged or unreadable, or if they have more than about `bytes_max` bytes.
    pub(crate) fn check_entries(
        &self,
        (mut from, until): (u64, u64),
        mut bytes_max: usize,
        mut check: impl FnMut(u16, &Bytes) -> bool,
    ) -> bool {
        while from < until {
            let entries = self.read(from, until, bytes_max).unwrap_or_default();
            if bytes_max == 0 || entries.first().is_none_or(|entry| entry.log_id.index != from) {
                return false;
            }
            for entry in entries {
                let (kind, bytes) = crate::entry::kind_and_bytes(&entry.payload);
                if !check(kind, &bytes) {
                    return false;
                }
                bytes_max = bytes_max.saturating_sub(bytes.len());
                from = from.saturating_add(1);
            }
        }
        true
    }

    /// Submits log operations to the store, and waits until they are durable.
    async fn submit_and_wait(&self, ops: Vec<LogOp>) -> Result<(), io::Error> {
        let (sender, receiver) = oneshot::channel();
        let done = Box::new(move |result| {
            // While openraft shuts down, nothing waits for the result.
            let _ = sender.send(result);
        });
        self.shared.store.submit(ops, Durability::Synced, done);
        receiver
            .await
            .unwrap_or(Err(StoreFault::Stopped))
            .map_err(|fault| self.shared.fault.record(fault))
    }

    /// Reads about `bytes_max` bytes of the entries in `from..until`, from memory or from the store.
    fn read(&self, from: u64, until: u64, bytes_max: usize) -> Result<Vec<Entry>, StoreFault> {
        if from >= until {
            return Ok(Vec::new());
        }
        let (from, stored_until, recent) = {
            let tail = self.shared.tail.lock();
            let from = from.max(tail.purged.map_or(0, |id| id.index.saturating_add(1)));
            let first_in_memory = tail.first().unwrap_or(u64::MAX);
            let recent = tail.range(from.max(first_in_memory), until, bytes_max);
            if from >= first_in_memory {
                return Ok(recent);
            }
            (from, until.min(first_in_memory), recent)
        };
        let stored = self.shared.store.read_log(from, stored_until, bytes_max)?;
        if stored.is_empty() {
            // The log begins in memory.
            return Ok(recent);
        }
        stored
            .into_iter()
            .map(|(index, bytes)| decode_entry(index, bytes))
            .collect()
    }

    /// Returns `entry` with its payload, if [`RaftLogReader::entries_stream`] has left that out.
    pub(crate) fn with_payload(&self, entry: Entry) -> Result<Entry, io::Error> {
        if !matches!(&entry.payload, EntryPayload::Normal(payload) if *payload == OMITTED_PAYLOAD) {
            return Ok(entry);
        }
        let index = entry.log_id.index;
        let stored = self.read(index, index.saturating_add(1), APPEND_BYTES_MAX);
        let stored = stored.and_then(|entries| {
            let same_entry = entries.into_iter().find(|stored| stored.log_id == entry.log_id);
            same_entry.ok_or(StoreFault::Corrupt {
                what: "committed log entry",
                kind: 0,
            })
        });
        stored.map_err(|fault| self.shared.fault.record(fault))
    }

    /// Reads all entries in the range, whatever their size.
    fn read_all(&self, from: u64, until: u64) -> Result<Vec<Entry>, StoreFault> {
        let mut entries: Vec<Entry> = Vec::new();
        loop {
            let next = entries
                .last()
                .map_or(from, |entry| entry.log_id.index.saturating_add(1));
            let group = self.read(next, until, APPEND_BYTES_MAX)?;
            if group.is_empty() {
                return Ok(entries);
            }
            entries.extend(group);
        }
    }
}

fn without_payload(mut entry: Entry) -> Entry {
    if let EntryPayload::Normal(payload) = &mut entry.payload {
        *payload = OMITTED_PAYLOAD;
    }
    entry
}

fn bounds(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let from = match range.start_bound() {
        Bound::Included(from) => *from,
        Bound::Excluded(before) => before.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let until = match range.end_bound() {
        Bound::Included(last) => last.saturating_add(1),
        Bound::Excluded(until) => *until,
        Bound::Unbounded => u64::MAX,
    };
    (from, until)
}

impl RaftLogReader<TypeConfig> for LogAdapter {
    async fn try_get_log_entries<R>(&mut self, range: R) -> Result<Vec<Entry>, io::Error>
    where
        R: RangeBounds<u64> + Clone + Debug + Send,
    {
        let (from, until) = bounds(&range);
        self.read_all(from, until)
            .map_err(|fault| self.shared.fault.record(fault))
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<Entry>, io::Error> {
        self.read(start, end, APPEND_BYTES_MAX)
            .map_err(|fault| self.shared.fault.record(fault))
    }

    async fn entries_stream<R>(&mut self, range: R) -> impl Stream<Item = Result<Entry, io::Error>> + Send
    where
        R: RangeBounds<u64> + Clone + Debug + Send,
    {
        let (from, until) = bounds(&range);
        // openraft collects the whole stream before it applies any entry, and the range can have gigabytes. So the entries
        // are read group by group, and the state machine reads each payload again.
        let groups = stream::unfold((self.clone(), from), move |(log, from)| async move {
            match log.read(from, until, APPEND_BYTES_MAX) {
                Ok(entries) => {
                    let next = entries.last()?.log_id.index.saturating_add(1);
                    let group: Vec<_> = entries.into_iter().map(without_payload).map(Ok).collect();
                    Some((group, (log, next)))
                }
                Err(fault) => Some((vec![Err(log.shared.fault.record(fault))], (log, until))),
            }
        });
        Box::pin(futures::StreamExt::flat_map(groups, stream::iter))
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(*self.shared.vote.lock())
    }
}

impl RaftLogStorage<TypeConfig> for LogAdapter {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        Ok(self.state())
    }

    async fn get_log_reader(&mut self) -> Self::LogReader {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        self.submit_and_wait(vec![LogOp::Set {
            slot: Slot::Vote,
            bytes: encode_vote(vote),
        }])
        .await?;
        *self.shared.vote.lock() = Some(*vote);
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        let Some(id) = committed else { return Ok(()) };
        *self.shared.committed.lock() = Some(id);
        let fault = Arc::clone(&self.shared.fault);
        // Losing this in a crash costs only time: the leader reports again how far the log is committed.
        let done = Box::new(move |result: Result<(), StoreFault>| {
            if let Err(error) = result {
                let _ = fault.record(error);
            }
        });
        let set = LogOp::Set {
            slot: Slot::Committed,
            bytes: encode_log_id(&id),
        };
        self.shared.store.submit(vec![set], Durability::Lazy, done);
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(*self.shared.committed.lock())
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + Send,
        I::IntoIter: Send,
    {
        let mut ops = Vec::new();
        let mut last = 0;
        {
            let mut tail = self.shared.tail.lock();
            for entry in entries {
                let index = entry.log_id.index;
                let bytes = encode_entry(&entry);
                if !tail.push(entry) {
                    return Err(io::Error::new(
                        io::ErrorKind::InvalidInput,
                        "appending would leave a hole in the log",
                    ));
                }
                ops.push(LogOp::Append { index, bytes });
                last = index;
            }
        }
        // Record this before the callback can run: a reader that asks after our acknowledgement must see at least this
        // index.
        self.shared.progress.record_accepted(last);
        let shared = Arc::clone(&self.shared);
        let done = Box::new(move |result: Result<(), StoreFault>| {
            let result = match result {
                Ok(()) => {
                    shared.tail.lock().mark_durable(last);
                    Ok(())
                }
                Err(fault) => Err(shared.fault.record(fault)),
            };
            callback.io_completed(result);
        });
        self.shared.store.submit(ops, Durability::Synced, done);
        Ok(())
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> Result<(), io::Error> {
        let from = last_log_id.map_or(0, |id| id.index.saturating_add(1));
        let (log_last, purged) = {
            let tail = self.shared.tail.lock();
            (tail.last, tail.purged)
        };
        if log_last.is_none_or(|last| last.index < from) {
            return Ok(());
        }
        self.shared.progress.record_truncation(from);
        self.submit_and_wait(vec![LogOp::CutFrom { index: from }]).await?;
        // Truncate the tail only now: appends queued before the truncation have been reported durable, so none can mark
        // a new entry as durable.
        self.shared.tail.lock().truncate(from, last_log_id.max(purged));
        Ok(())
    }

    async fn purge(&mut self, upto: LogId) -> Result<(), io::Error> {
        let ops = vec![
            LogOp::PurgeTo { index: upto.index },
            LogOp::Set {
                slot: Slot::Purged,
                bytes: encode_log_id(&upto),
            },
        ];
        self.shared.tail.lock().purge(upto);
        self.shared.progress.record_accepted(upto.index);
        self.submit_and_wait(ops).await
    }
}
