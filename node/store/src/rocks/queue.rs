//! Group commit: one thread writes and syncs for all callers.
//!
//! All log entries and audit leaves that are submitted during a sync share the next one. The thread first writes, and
//! then syncs the write-ahead log. The two steps are separate so that unsynced writes of applied batches do not wait
//! behind a sync. A submission with [`Durability::SyncedSoon`] is written immediately, and briefly waits to share
//! another submission's sync before it gets its own.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use symbolon_consensus::{CompletionCallback, Durability, StoreFault};

use super::fault::rocksdb_error;
use super::open::Database;
use crate::engine::Op;
use crate::limits::GROUP_BYTES_MAX;

/// The maximum time that a write with [`Durability::SyncedSoon`] waits to share another write's disk sync.
const SYNC_DELAY_MAX: Duration = Duration::from_millis(20);

/// One caller's atomic write, and the callback that receives its result.
struct Submission {
    ops: Vec<Op>,
    durability: Durability,
    done: CompletionCallback,
}

/// The queue to the thread that writes batches to the database in groups, so that they share one disk sync.
pub(crate) struct SyncQueue {
    /// The channel to the sync thread. It is `None` while the queue is being dropped, because closing the channel stops
    /// the thread.
    sender: Mutex<Option<Sender<Submission>>>,
    thread: Option<JoinHandle<()>>,
    state: Arc<State>,
}

/// The state that the queue shares with its thread.
struct State {
    db: Arc<Database>,
    sync_count: AtomicU64,
    /// Whether a write or sync has failed. The content of the disk is then unknown, so nothing more is written until a
    /// restart.
    failed: AtomicBool,
}

impl State {
    /// Fails if an earlier write or sync has failed.
    fn check_healthy(&self) -> Result<(), StoreFault> {
        if self.failed.load(Ordering::Acquire) {
            Err(StoreFault::Stopped)
        } else {
            Ok(())
        }
    }

    fn sync(&self) -> Result<(), StoreFault> {
        if crate::sabotage::skips_syncs() {
            return Ok(());
        }
        self.sync_count.fetch_add(1, Ordering::Relaxed);
        self.db
            .flush_wal(true)
            .map_err(rocksdb_error("syncing the write-ahead log"))
    }

    fn commit(&self, group: &[Submission], needs_sync: bool) -> Result<(), StoreFault> {
        self.check_healthy()?;
        let mut result = self.write(group);
        if needs_sync {
            result = result.and_then(|()| self.sync());
        }
        if result.is_err() {
            self.failed.store(true, Ordering::Release);
        }
        result
    }

    fn write(&self, group: &[Submission]) -> Result<(), StoreFault> {
        if group.is_empty() {
            return Ok(());
        }
        let mut batch = rocksdb::WriteBatch::default();
        for submission in group {
            super::add_to_batch(&mut batch, &self.db, &submission.ops)?;
        }
        self.db.write(batch).map_err(rocksdb_error("writing"))
    }
}

impl SyncQueue {
    pub(crate) fn start(db: Arc<Database>) -> Result<Self, StoreFault> {
        let (sender, receiver) = channel();
        let state = Arc::new(State {
            db,
            sync_count: AtomicU64::new(0),
            failed: AtomicBool::new(false),
        });
        let shared = Arc::clone(&state);
        let thread = std::thread::Builder::new()
            .name("store-sync".to_owned())
            .spawn(move || run(&shared, &receiver))
            .map_err(|error| StoreFault::Io {
                operation: "starting the sync thread",
                detail: error.to_string().into(),
            })?;
        Ok(Self {
            sender: Mutex::new(Some(sender)),
            thread: Some(thread),
            state,
        })
    }

    pub(crate) fn submit(&self, ops: Vec<Op>, durability: Durability, done: CompletionCallback) {
        let submission = Submission { ops, durability, done };
        let unsent = match &*self.sender.lock() {
            Some(sender) => sender.send(submission).err().map(|error| error.0),
            None => Some(submission),
        };
        if let Some(submission) = unsent {
            (submission.done)(Err(StoreFault::Stopped));
        }
    }

    pub(crate) fn check_healthy(&self) -> Result<(), StoreFault> {
        self.state.check_healthy()
    }

    pub(crate) fn sync_now(&self) -> Result<(), StoreFault> {
        self.state.check_healthy()?;
        let result = self.state.sync();
        if result.is_err() {
            self.state.failed.store(true, Ordering::Release);
        }
        result
    }

    pub(crate) fn sync_count(&self) -> u64 {
        self.state.sync_count.load(Ordering::Relaxed)
    }
}

fn run(state: &State, receiver: &Receiver<Submission>) {
    // The callbacks of submissions that are written but not synced, and the time by which their sync must begin.
    let mut unsynced: Vec<CompletionCallback> = Vec::new();
    let mut deadline = None;
    while let Some(group) = next_group(receiver, deadline) {
        let needs_sync = group.is_empty()
            || deadline.is_some_and(|deadline| deadline <= Instant::now())
            || group
                .iter()
                .any(|submission| submission.durability == Durability::Synced);
        let result = state.commit(&group, needs_sync);
        if let Err(fault) = &result {
            tracing::error!(%fault, "the store has stopped accepting writes");
        }
        let is_final = needs_sync || result.is_err();
        if is_final {
            deadline = None;
            for done in unsynced.drain(..) {
                done(result.clone());
            }
        }
        for submission in group {
            if submission.durability == Durability::SyncedSoon && !is_final {
                deadline.get_or_insert_with(|| Instant::now() + SYNC_DELAY_MAX);
                unsynced.push(submission.done);
            } else {
                (submission.done)(result.clone());
            }
        }
    }
}

/// Waits for the next group of submissions to commit together. Without a `deadline`, returns `None` once the queue is
/// closed. With a `deadline`, returns an empty group if the deadline passes or the queue is closed first.
fn next_group(receiver: &Receiver<Submission>, deadline: Option<Instant>) -> Option<Vec<Submission>> {
    let first = match deadline {
        None => receiver.recv().ok()?,
        Some(deadline) => match receiver.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
            Ok(first) => first,
            Err(RecvTimeoutError::Timeout | RecvTimeoutError::Disconnected) => return Some(Vec::new()),
        },
    };
    let mut bytes: usize = first.ops.iter().map(Op::size_bytes).sum();
    let mut group = vec![first];
    while bytes < GROUP_BYTES_MAX {
        let Ok(next) = receiver.try_recv() else { break };
        bytes = bytes.saturating_add(next.ops.iter().map(Op::size_bytes).sum());
        group.push(next);
    }
    Some(group)
}

impl Drop for SyncQueue {
    fn drop(&mut self) {
        drop(self.sender.lock().take());
        if let Some(thread) = self.thread.take()
            && thread.thread().id() != std::thread::current().id()
            && thread.join().is_err()
        {
            tracing::error!("the sync thread panicked");
        }
    }
}
