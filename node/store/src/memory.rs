//! An in-memory storage engine, whose simulated disk loses unsynced writes in a crash.
//!
//! A [`MemoryDisk`] outlives the stores opened on it, as a disk outlives processes. As with RocksDB's single
//! write-ahead log, writes are visible immediately, and become durable in order after a sync. [`MemoryDisk::crash`]
//! discards unsynced writes and disconnects every store that is still open. Delays run on the runtime's clock, so a
//! simulation can make them virtual.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use symbolon_consensus::{CompletionCallback, Durability, StoreFault};

use crate::engine::{Engine, MemoryUsage, Op, Pair, Read, RetainedState, Space};
use crate::sabotage;

type Map = BTreeMap<(Space, Vec<u8>), Vec<u8>>;

/// A simulated disk in memory. All clones share the same contents.
#[derive(Clone, Default)]
pub struct MemoryDisk {
    disk: Arc<Mutex<Disk>>,
}

impl std::fmt::Debug for MemoryDisk {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let disk = self.disk.lock();
        f.debug_struct("MemoryDisk")
            .field("unsynced", &disk.journal.len())
            .finish_non_exhaustive()
    }
}

#[derive(Default)]
struct Disk {
    /// The data that survives a crash.
    durable: Map,
    /// The data that readers see. It is shared with snapshots, and copied on write while one is held.
    visible: Arc<Map>,
    /// The batches that are visible but not durable, oldest first.
    journal: VecDeque<Vec<Op>>,
    /// The number of write batches that the simulated disk has received. It is also the sequence number of the last
    /// batch in `journal`.
    batches_written: u64,
    frozen: BTreeMap<u64, Arc<Map>>,
    /// The callbacks that wait for the next sync.
    sync_waiters: Vec<CompletionCallback>,
    syncing: bool,
    sync_count: u64,
    /// The number of simulated crashes so far. A store that was opened before the last crash can no longer use the
    /// disk.
    crash_count: u64,
    stopped: bool,
    faults: Faults,
}

/// The faults that are injected into a simulated disk.
#[derive(Clone, Copy, Default)]
struct Faults {
    sync_delay: Duration,
    fail_syncs: bool,
    only_reserve_left: bool,
    skip_syncs: bool,
}

fn apply(map: &mut Map, ops: &[Op]) {
    for op in ops {
        match op {
            Op::Put { space, key, value } => {
                map.insert((*space, key.clone()), value.clone());
            }
            Op::Delete { space, key } => {
                map.remove(&(*space, key.clone()));
            }
            Op::DeleteRange { space, from, until } => {
                let range = (
                    Bound::Included((*space, from.clone())),
                    Bound::Excluded((*space, until.clone())),
                );
                let deleted_keys: Vec<_> = if from < until {
                    map.range(range).map(|(key, _)| key.clone()).collect()
                } else {
                    Vec::new()
                };
                for key in deleted_keys {
                    map.remove(&key);
                }
            }
        }
    }
}

impl Disk {
    fn write(&mut self, ops: Vec<Op>) -> Result<u64, StoreFault> {
        if self.stopped {
            return Err(StoreFault::Stopped);
        }
        apply(Arc::make_mut(&mut self.visible), &ops);
        self.journal.push_back(ops);
        self.batches_written = self.batches_written.saturating_add(1);
        Ok(self.batches_written)
    }

    /// Makes everything written up to batch `upto` durable.
    fn sync(&mut self, upto: u64) -> Result<(), StoreFault> {
        if self.stopped {
            return Err(StoreFault::Stopped);
        }
        if self.faults.fail_syncs {
            self.stopped = true;
            return Err(StoreFault::Io {
                operation: "syncing",
                detail: "the simulated disk fails".into(),
            });
        }
        self.sync_count = self.sync_count.saturating_add(1);
        if sabotage::skips_syncs() || self.faults.skip_syncs {
            return Ok(());
        }
        let length = u64::try_from(self.journal.len()).unwrap_or(u64::MAX);
        let already_synced = self.batches_written.saturating_sub(length);
        for _ in already_synced..upto {
            let Some(ops) = self.journal.pop_front() else { break };
            apply(&mut self.durable, &ops);
        }
        Ok(())
    }
}

impl MemoryDisk {
    /// Creates an empty disk without faults or delays.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Simulates a crash: unsynced writes are lost, and every store that is open on this disk can no longer use it.
    pub fn crash(&self) {
        let waiters = {
            let mut disk = self.disk.lock();
            disk.visible = Arc::new(disk.durable.clone());
            disk.journal.clear();
            disk.crash_count = disk.crash_count.saturating_add(1);
            disk.syncing = false;
            std::mem::take(&mut disk.sync_waiters)
        };
        fail_waiters(waiters, &StoreFault::Stopped);
    }

    /// Returns a new disk with the data that would survive a crash.
    #[must_use]
    pub fn copy(&self) -> Self {
        let copy = Self::new();
        copy.restore_from(self);
        copy
    }

    /// Simulates a crash, and replaces the contents with the durable contents of `from`. If `from` is empty, this wipes
    /// the disk.
    pub fn restore_from(&self, from: &Self) {
        let durable = from.disk.lock().durable.clone();
        self.disk.lock().durable = durable;
        self.crash();
    }

    /// Sets how long each simulated disk sync takes from now on. With zero, queued writes complete immediately.
    pub fn set_sync_delay(&self, delay: Duration) {
        self.disk.lock().faults.sync_delay = delay;
    }

    /// Sets whether syncs fail from now on. After a failed sync, the store stops until it is opened again.
    pub fn set_syncs_fail(&self, fail: bool) {
        let mut disk = self.disk.lock();
        disk.faults.fail_syncs = fail;
    }

    /// Sets whether the disk reports that it is nearly full, with only the space left that the store keeps in reserve.
    /// The store then rejects new data, but writes to the disk still succeed.
    pub fn set_only_reserve_left(&self, only_reserve_left: bool) {
        self.disk.lock().faults.only_reserve_left = only_reserve_left;
    }

    /// Sets whether syncs are skipped but reported as successful. This seeded bug loses acknowledged writes in a crash.
    #[cfg(feature = "sabotage")]
    pub fn set_syncs_skipped(&self, skipped: bool) {
        self.disk.lock().faults.skip_syncs = skipped;
    }

    /// Returns the number of write batches that are not yet synced, and that a simulated crash would lose.
    #[must_use]
    pub fn unsynced_batches(&self) -> usize {
        self.disk.lock().journal.len()
    }

    /// Returns the raw contents of the disk, as an attacker who stole it would see them: all keys and encrypted values,
    /// including unsynced ones.
    #[must_use]
    pub fn raw_contents(&self) -> Vec<u8> {
        let disk = self.disk.lock();
        let maps = std::iter::once(&disk.visible).chain(disk.frozen.values());
        maps.flat_map(|map| map.iter())
            .flat_map(|((_, key), value)| [key.as_slice(), value.as_slice()].concat())
            .collect()
    }

    /// Performs delayed syncs and notifies their callers, until no caller is waiting or the disk has crashed.
    async fn sync_loop(self, crash_count: u64) {
        loop {
            // Writes that arrive during a sync share the next one.
            let (delay, upto, group) = {
                let mut disk = self.disk.lock();
                if disk.crash_count != crash_count {
                    return;
                }
                if disk.sync_waiters.is_empty() {
                    disk.syncing = false;
                    return;
                }
                (
                    disk.faults.sync_delay,
                    disk.batches_written,
                    std::mem::take(&mut disk.sync_waiters),
                )
            };
            tokio::time::sleep(delay).await;
            let result = {
                let mut disk = self.disk.lock();
                if disk.crash_count == crash_count {
                    disk.sync(upto)
                } else {
                    Err(StoreFault::Stopped)
                }
            };
            for done in group {
                done(result.clone());
            }
        }
    }
}

fn fail_waiters(waiters: Vec<CompletionCallback>, fault: &StoreFault) {
    for done in waiters {
        done(Err(fault.clone()));
    }
}

/// The storage engine on a [`MemoryDisk`]. It stops working at the disk's next simulated crash.
pub(crate) struct MemoryEngine {
    disk: MemoryDisk,
    crash_count: u64,
}

impl MemoryEngine {
    pub(crate) fn open(disk: &MemoryDisk) -> Self {
        let mut guard = disk.disk.lock();
        // Opening simulates a new process, so a failed sync of the previous process no longer matters.
        guard.stopped = false;
        let crash_count = guard.crash_count;
        drop(guard);
        Self {
            disk: disk.clone(),
            crash_count,
        }
    }

    fn with_disk<T>(&self, operation: impl FnOnce(&mut Disk) -> Result<T, StoreFault>) -> Result<T, StoreFault> {
        let mut disk = self.disk.disk.lock();
        if disk.crash_count != self.crash_count {
            return Err(StoreFault::Stopped);
        }
        operation(&mut disk)
    }

    fn visible(&self) -> Result<Arc<Map>, StoreFault> {
        self.with_disk(|disk| Ok(Arc::clone(&disk.visible)))
    }
}

impl Read for Map {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Vec<u8>>, StoreFault> {
        Ok(BTreeMap::get(self, &(space, key.to_vec())).cloned())
    }

    fn scan(
        &self,
        space: Space,
        from: &[u8],
        until: &[u8],
        limit: usize,
        bytes_max: usize,
    ) -> Result<Vec<Pair>, StoreFault> {
        if from >= until {
            return Ok(Vec::new());
        }
        let range = (
            Bound::Included((space, from.to_vec())),
            Bound::Excluded((space, until.to_vec())),
        );
        let mut bytes = 0usize;
        let mut pairs = Vec::new();
        for ((_, key), value) in self.range(range).take(limit) {
            if bytes >= bytes_max && !pairs.is_empty() {
                break;
            }
            bytes = bytes.saturating_add(value.len());
            pairs.push((key.clone(), value.clone()));
        }
        Ok(pairs)
    }

    fn last(&self, space: Space, from: &[u8], until: &[u8]) -> Result<Option<Pair>, StoreFault> {
        if from >= until {
            return Ok(None);
        }
        let range = (
            Bound::Included((space, from.to_vec())),
            Bound::Excluded((space, until.to_vec())),
        );
        Ok(self
            .range(range)
            .next_back()
            .map(|((_, key), value)| (key.clone(), value.clone())))
    }
}

/// A snapshot of the disk, or the reason why it cannot be read.
struct DiskSnapshot(Result<Arc<Map>, StoreFault>);

impl DiskSnapshot {
    fn map(&self) -> Result<&Map, StoreFault> {
        self.0.as_deref().map_err(Clone::clone)
    }
}

impl Read for DiskSnapshot {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Vec<u8>>, StoreFault> {
        Read::get(self.map()?, space, key)
    }

    fn scan(
        &self,
        space: Space,
        from: &[u8],
        until: &[u8],
        limit: usize,
        bytes_max: usize,
    ) -> Result<Vec<Pair>, StoreFault> {
        self.map()?.scan(space, from, until, limit, bytes_max)
    }

    fn last(&self, space: Space, from: &[u8], until: &[u8]) -> Result<Option<Pair>, StoreFault> {
        Read::last(self.map()?, space, from, until)
    }
}

impl Read for MemoryEngine {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Vec<u8>>, StoreFault> {
        self.with_disk(|disk| Read::get(&*disk.visible, space, key))
    }

    fn scan(
        &self,
        space: Space,
        from: &[u8],
        until: &[u8],
        limit: usize,
        bytes_max: usize,
    ) -> Result<Vec<Pair>, StoreFault> {
        self.with_disk(|disk| disk.visible.scan(space, from, until, limit, bytes_max))
    }

    fn last(&self, space: Space, from: &[u8], until: &[u8]) -> Result<Option<Pair>, StoreFault> {
        self.with_disk(|disk| Read::last(&*disk.visible, space, from, until))
    }
}

impl Engine for MemoryEngine {
    fn snapshot(&self) -> Box<dyn Read + '_> {
        Box::new(DiskSnapshot(self.visible()))
    }

    fn write(&self, ops: Vec<Op>) -> Result<(), StoreFault> {
        self.with_disk(|disk| disk.write(ops)).map(|_| ())
    }

    fn write_durably(&self, ops: Vec<Op>) -> Result<(), StoreFault> {
        self.with_disk(|disk| {
            let batch_number = disk.write(ops)?;
            disk.sync(batch_number)
        })
    }

    fn submit(&self, ops: Vec<Op>, durability: Durability, done: CompletionCallback) {
        let outcome = self.with_disk(|disk| {
            let batch_number = disk.write(ops)?;
            let needs_sync = durability != Durability::Lazy;
            let must_wait = needs_sync && !disk.faults.sync_delay.is_zero();
            if needs_sync && !must_wait {
                disk.sync(batch_number)?;
            }
            Ok(must_wait)
        });
        match outcome {
            Ok(true) => {}
            Ok(false) => return done(Ok(())),
            Err(fault) => return done(Err(fault)),
        }
        let mut disk = self.disk.disk.lock();
        disk.sync_waiters.push(done);
        if !std::mem::replace(&mut disk.syncing, true) {
            drop(disk);
            tokio::spawn(self.disk.clone().sync_loop(self.crash_count));
        }
    }

    fn copy(&self, _to: &Path, _log_bytes_max: u64) -> Result<(), StoreFault> {
        Err(StoreFault::Io {
            operation: "copying the store",
            detail: "it is in memory".into(),
        })
    }

    fn freeze(&self, index: u64) -> Result<Arc<dyn Read>, StoreFault> {
        self.with_disk(|disk| {
            if let Some(map) = disk.frozen.get(&index) {
                return Ok(Arc::new(DiskSnapshot(Ok(Arc::clone(map)))) as Arc<dyn Read>);
            }
            let batch_number = disk.batches_written;
            // A frozen state is durable, like a RocksDB checkpoint, which flushes first.
            disk.sync(batch_number)?;
            let map = Arc::clone(&disk.visible);
            disk.frozen.insert(index, Arc::clone(&map));
            Ok(Arc::new(DiskSnapshot(Ok(map))) as Arc<dyn Read>)
        })
    }

    fn frozen_states(&self) -> Result<Vec<RetainedState>, StoreFault> {
        let to_retained =
            |(index, map): (&u64, &Arc<Map>)| (*index, Arc::new(DiskSnapshot(Ok(Arc::clone(map)))) as Arc<dyn Read>);
        self.with_disk(|disk| Ok(disk.frozen.iter().map(to_retained).collect()))
    }

    fn remove_frozen_states(&self, upto: u64, except: &[u64]) -> Result<(), StoreFault> {
        self.with_disk(|disk| {
            disk.frozen.retain(|index, _| *index > upto || except.contains(index));
            Ok(())
        })
    }

    fn free_bytes(&self) -> Result<u64, StoreFault> {
        self.with_disk(|disk| {
            if disk.stopped {
                return Err(StoreFault::Stopped);
            }
            Ok(if disk.faults.only_reserve_left { 0 } else { u64::MAX })
        })
    }

    fn memory_usage(&self) -> Result<MemoryUsage, StoreFault> {
        Ok(MemoryUsage::default())
    }

    fn space_bytes(&self, space: Space) -> Result<u64, StoreFault> {
        self.with_disk(|disk| {
            let pairs = disk.visible.iter().filter(|((key_space, _), _)| *key_space == space);
            let bytes: usize = pairs
                .map(|((_, key), value)| key.len().saturating_add(value.len()))
                .sum();
            Ok(u64::try_from(bytes).unwrap_or(u64::MAX))
        })
    }

    fn sync_count(&self) -> u64 {
        self.disk.disk.lock().sync_count
    }
}
