//! The newest part of the log, in memory.
//!
//! Replication and apply nearly always need only the newest entries; from here they need no read and no decryption.
//! Entries that are not durable yet exist nowhere else, so they are never dropped.

use std::collections::VecDeque;

use crate::entry::kind_and_bytes;
use crate::limits::TAIL_BYTES_MAX;
use crate::progress::UnappliedEntry;
use crate::types::{Entry, EntryPayload, LogId};

/// Memory that an entry takes besides its payload.
const ENTRY_OVERHEAD_BYTES: usize = 128;

/// The number of appended bytes between two samples of the log's growth. It is the resolution of
/// [`Tail::index_followed_by`].
const GROWTH_SAMPLE_BYTES: u64 = 64 * 1024;

/// The newest entries of the log, held in memory.
#[derive(Debug, Default)]
pub(crate) struct Tail {
    /// The newest entries of the Raft log, without gaps, ending with the last one.
    entries: VecDeque<Entry>,
    bytes: usize,
    /// The highest index that can be read from the store.
    durable_index: u64,
    pub(crate) last: Option<LogId>,
    pub(crate) purged: Option<LogId>,
    /// The number of bytes appended to the Raft log since this process started, including entries that are not durable
    /// or were truncated.
    pub(crate) bytes_appended: u64,
    /// Samples of the Raft log's growth, taken every [`GROWTH_SAMPLE_BYTES`] bytes. Each is a log index and the total
    /// number of bytes appended up to that index ([`Tail::bytes_appended`]). Samples for purged entries are dropped.
    growth_samples: VecDeque<(u64, u64)>,
}

impl Tail {
    pub(crate) fn new(last: Option<LogId>, purged: Option<LogId>) -> Self {
        let durable = last.map_or(0, |id| id.index);
        Self {
            entries: VecDeque::new(),
            bytes: 0,
            durable_index: durable,
            last,
            purged,
            bytes_appended: 0,
            growth_samples: VecDeque::new(),
        }
    }

    /// Returns the newest known log index after which at least `bytes` bytes were appended.
    pub(crate) fn index_followed_by(&self, bytes: u64) -> Option<u64> {
        let samples = self.growth_samples.iter().rev();
        let mut samples = samples.skip_while(|(_, bytes_appended)| self.bytes_appended - bytes_appended < bytes);
        samples.next().map(|(index, _)| *index)
    }

    /// Returns the index of the oldest Raft log entry that is held in memory, or `None` if there is none.
    pub(crate) fn first(&self) -> Option<u64> {
        self.entries.front().map(|entry| entry.log_id.index)
    }

    /// Adds the log's next entry. If that would leave a gap, changes nothing and returns `false`.
    pub(crate) fn push(&mut self, entry: Entry) -> bool {
        let id = entry.log_id;
        if self.last.is_some_and(|last| last.index.saturating_add(1) != id.index) {
            return false;
        }
        self.bytes = self.bytes.saturating_add(memory_size(&entry));
        self.bytes_appended += memory_size(&entry) as u64;
        if self
            .growth_samples
            .back()
            .is_none_or(|(_, bytes_appended)| self.bytes_appended - bytes_appended >= GROWTH_SAMPLE_BYTES)
        {
            self.growth_samples.push_back((id.index, self.bytes_appended));
        }
        self.entries.push_back(entry);
        self.last = Some(id);
        self.evict();
        true
    }

    /// Records that entries up to `index` are in the store.
    pub(crate) fn mark_durable(&mut self, index: u64) {
        self.durable_index = self.durable_index.max(index);
        self.evict();
    }

    /// Drops the entries from the index `from` on, and records `last` as the id of the log's last entry.
    pub(crate) fn truncate(&mut self, from: u64, last: Option<LogId>) {
        while self.entries.back().is_some_and(|entry| entry.log_id.index >= from) {
            if let Some(entry) = self.entries.pop_back() {
                self.bytes = self.bytes.saturating_sub(memory_size(&entry));
            }
        }
        while self.growth_samples.back().is_some_and(|(index, _)| *index >= from) {
            self.growth_samples.pop_back();
        }
        self.durable_index = self.durable_index.min(from.saturating_sub(1));
        self.last = last;
    }

    /// Drops the log entries up to `upto` from this in-memory copy of the newest part of the Raft log.
    pub(crate) fn purge(&mut self, upto: LogId) {
        while self
            .entries
            .front()
            .is_some_and(|entry| entry.log_id.index <= upto.index)
        {
            self.pop_front();
        }
        while self
            .growth_samples
            .front()
            .is_some_and(|(index, _)| *index <= upto.index)
        {
            self.growth_samples.pop_front();
        }
        self.purged = self.purged.max(Some(upto));
        // Compare by index, because a snapshot of an earlier term may reach further than uncommitted entries of a later
        // one.
        self.last = self.last.filter(|last| last.index > upto.index).or(Some(upto));
    }

    fn pop_front(&mut self) {
        if let Some(entry) = self.entries.pop_front() {
            self.bytes = self.bytes.saturating_sub(memory_size(&entry));
        }
    }

    /// Drops the oldest log entries from memory until this in-memory end of the log fits its size limit. Only entries
    /// that are already durable on disk are dropped.
    fn evict(&mut self) {
        while self.bytes > TAIL_BYTES_MAX
            && self
                .entries
                .front()
                .is_some_and(|entry| entry.log_id.index <= self.durable_index)
        {
            self.pop_front();
        }
    }

    /// Returns the log entries with indices in `from..until` that are held in memory. It stops after about `bytes_max`
    /// bytes, but returns the first entry even if that is larger.
    pub(crate) fn range(&self, from: u64, until: u64, bytes_max: usize) -> Vec<Entry> {
        let Some(first) = self.first() else { return Vec::new() };
        let skip = usize::try_from(from.saturating_sub(first)).unwrap_or(usize::MAX);
        let mut bytes = 0usize;
        self.entries
            .iter()
            .skip(skip)
            .take_while(|entry| {
                let fits = bytes < bytes_max;
                bytes = bytes.saturating_add(memory_size(entry));
                fits && entry.log_id.index < until
            })
            .cloned()
            .collect()
    }

    /// Returns whether `visit` returns `true` for every Raft log entry after the index `applied`. Returns `false` if
    /// one of those entries is no longer in memory.
    pub(crate) fn check_unapplied_entries(&self, applied: u64, visit: &mut dyn FnMut(UnappliedEntry) -> bool) -> bool {
        let Some(last) = self.last else { return true };
        if last.index <= applied {
            return true;
        }
        let Some(first) = self.first() else { return false };
        if first > applied.saturating_add(1) {
            return false;
        }
        let skip = usize::try_from(applied.saturating_add(1).saturating_sub(first)).unwrap_or(usize::MAX);
        self.entries.iter().skip(skip).all(|entry| {
            let (kind, payload) = kind_and_bytes(&entry.payload);
            visit(UnappliedEntry {
                index: entry.log_id.index,
                kind,
                payload,
            })
        })
    }
}

/// Returns the approximate memory that an entry takes, in bytes.
pub(crate) fn memory_size(entry: &Entry) -> usize {
    let payload = match &entry.payload {
        EntryPayload::Normal(payload) => payload.bytes.len(),
        EntryPayload::Blank | EntryPayload::Membership(_) => 0,
    };
    payload.saturating_add(ENTRY_OVERHEAD_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Payload;
    use crate::types::log_id;
    use bytes::Bytes;

    fn entry(index: u64, bytes: usize) -> Entry {
        let payload = Payload {
            kind: 16,
            bytes: Bytes::from(vec![0; bytes]),
        };
        Entry {
            log_id: log_id(1, index),
            payload: EntryPayload::Normal(payload),
        }
    }

    fn indices(entries: &[Entry]) -> Vec<u64> {
        entries.iter().map(|e| e.log_id.index).collect()
    }

    #[test]
    fn a_hole_is_refused() {
        let mut tail = Tail::default();
        assert!(tail.push(entry(4, 1)));
        assert!(!tail.push(entry(6, 1)));
        assert_eq!(tail.last, Some(log_id(1, 4)));
    }

    #[test]
    fn only_durable_entries_leave_memory() {
        let mut tail = Tail::default();
        for index in 1..=4 {
            tail.push(entry(index, TAIL_BYTES_MAX / 2));
        }
        assert_eq!(tail.first(), Some(1), "nothing is durable, so everything stays");
        tail.mark_durable(2);
        assert_eq!(tail.first(), Some(3));
    }

    #[test]
    fn ranges_stop_at_their_size_but_give_at_least_one() {
        let mut tail = Tail::default();
        for index in 1..=5 {
            tail.push(entry(index, 1000));
        }
        assert_eq!(indices(&tail.range(2, 5, usize::MAX)), [2, 3, 4]);
        assert_eq!(indices(&tail.range(2, 5, 1)), [2]);
        assert_eq!(indices(&tail.range(9, 12, usize::MAX)), [0u64; 0]);
    }

    #[test]
    fn the_tail_finds_the_entry_followed_by_enough_bytes() {
        let mut tail = Tail::default();
        let (entries, bytes) = (4 * 16, GROWTH_SAMPLE_BYTES / 16);
        for index in 1..=entries {
            tail.push(entry(index, bytes as usize));
        }
        assert_eq!(
            tail.index_followed_by(5 * GROWTH_SAMPLE_BYTES),
            None,
            "so many were not added after any"
        );
        let found_index = tail.index_followed_by(2 * GROWTH_SAMPLE_BYTES).unwrap();
        let bytes_after = (entries - found_index) * bytes;
        assert!(
            (GROWTH_SAMPLE_BYTES..=3 * GROWTH_SAMPLE_BYTES).contains(&bytes_after),
            "{bytes_after} bytes after {found_index}"
        );
        tail.truncate(found_index, Some(log_id(1, found_index - 1)));
        assert!(
            tail.index_followed_by(GROWTH_SAMPLE_BYTES)
                .is_some_and(|index| index < found_index)
        );
        tail.purge(log_id(1, found_index));
        assert_eq!(tail.index_followed_by(0), None);
    }

    #[test]
    fn unapplied_entries_are_complete_or_reported_missing() {
        let mut tail = Tail::default();
        for index in 1..=4 {
            tail.push(entry(index, TAIL_BYTES_MAX / 2));
        }
        let mut visited_indices = Vec::new();
        assert!(tail.check_unapplied_entries(2, &mut |entry| {
            visited_indices.push(entry.index);
            true
        }));
        assert_eq!(visited_indices, [3, 4]);
        tail.mark_durable(3);
        assert!(!tail.check_unapplied_entries(1, &mut |_| true), "entry 2 was dropped");
        assert!(tail.check_unapplied_entries(4, &mut |_| panic!("nothing is unapplied")));
    }

    #[test]
    fn a_cut_and_a_purge_move_the_ends() {
        let mut tail = Tail::default();
        for index in 1..=5 {
            tail.push(entry(index, 1));
        }
        tail.truncate(4, Some(log_id(1, 3)));
        assert_eq!(indices(&tail.range(0, 9, usize::MAX)), [1, 2, 3]);
        tail.purge(log_id(1, 2));
        assert_eq!(indices(&tail.range(0, 9, usize::MAX)), [3]);
        tail.purge(log_id(1, 20));
        assert_eq!((tail.last, tail.purged), (Some(log_id(1, 20)), Some(log_id(1, 20))));
    }

    #[test]
    fn a_purge_past_entries_of_a_later_term_leaves_none_of_them_as_the_last() {
        let mut tail = Tail::default();
        let mut later = entry(5, 1);
        later.log_id = log_id(9, 5);
        tail.push(later);
        tail.purge(log_id(1, 20));
        assert_eq!(tail.last, Some(log_id(1, 20)));
        assert!(tail.push(entry(21, 1)));
    }
}
