//! Group commit: one thread writes and syncs for all callers.
//!
//! Whatever is submitted while a sync is under way shares the next one, log entries and audit leaves alike. The thread
//! first writes, then syncs the write-ahead log; the two are separate so that unsynced writes of applied batches do not
//! wait behind a sync. A submission that is [`Durability::SyncedSoon`] is written at once, and waits a moment for
//! another submission's sync before it gets its own.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use symbolon_consensus::{Done, Durability, StoreFault};

use super::fault::io;
use super::open::Database;
use crate::engine::Op;
use crate::limits::GROUP_BYTES_MAX;

/// How long a submission that is [`Durability::SyncedSoon`] waits for a sync to share.
const SYNC_DELAY_MAX: Duration = Duration::from_millis(20);

/// One caller's atomic write, and the callback that receives its result.
struct Submission {
    ops: Vec<Op>,
    durability: Durability,
    done: Done,
}

/// The queue to the thread that writes and syncs submissions in groups.
pub(crate) struct SyncQueue {
    /// `None` while the queue is being dropped: closing the channel ends the thread.
    sender: Mutex<Option<Sender<Submission>>>,
    thread: Option<JoinHandle<()>>,
    state: Arc<State>,
}

/// The state that the queue shares with its thread.
struct State {
    db: Arc<Database>,
    syncs: AtomicU64,
    /// After a failed write or sync, the content of the disk is unknown: nothing more is written until a restart.
    failed: AtomicBool,
}

impl State {
    /// Fails if an earlier write or sync has failed.
    fn healthy(&self) -> Result<(), StoreFault> {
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
        self.syncs.fetch_add(1, Ordering::Relaxed);
        self.db.flush_wal(true).map_err(io("syncing the write-ahead log"))
    }

    fn commit(&self, group: &[Submission], needs_sync: bool) -> Result<(), StoreFault> {
        self.healthy()?;
        let mut committed = self.write(group);
        if needs_sync {
            committed = committed.and_then(|()| self.sync());
        }
        if committed.is_err() {
            self.failed.store(true, Ordering::Release);
        }
        committed
    }

    fn write(&self, group: &[Submission]) -> Result<(), StoreFault> {
        if group.is_empty() {
            return Ok(());
        }
        let mut batch = rocksdb::WriteBatch::default();
        for submission in group {
            super::add_to_batch(&mut batch, &self.db, &submission.ops)?;
        }
        self.db.write(batch).map_err(io("writing"))
    }
}

impl SyncQueue {
    pub(crate) fn start(db: Arc<Database>) -> Result<Self, StoreFault> {
        let (sender, receiver) = channel();
        let state = Arc::new(State {
            db,
            syncs: AtomicU64::new(0),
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

    pub(crate) fn submit(&self, ops: Vec<Op>, durability: Durability, done: Done) {
        let submission = Submission { ops, durability, done };
        let unsent = match &*self.sender.lock() {
            Some(sender) => sender.send(submission).err().map(|error| error.0),
            None => Some(submission),
        };
        if let Some(submission) = unsent {
            (submission.done)(Err(StoreFault::Stopped));
        }
    }

    pub(crate) fn healthy(&self) -> Result<(), StoreFault> {
        self.state.healthy()
    }

    pub(crate) fn sync_now(&self) -> Result<(), StoreFault> {
        self.state.healthy()?;
        let synced = self.state.sync();
        if synced.is_err() {
            self.state.failed.store(true, Ordering::Release);
        }
        synced
    }

    pub(crate) fn syncs(&self) -> u64 {
        self.state.syncs.load(Ordering::Relaxed)
    }
}

fn run(state: &State, receiver: &Receiver<Submission>) {
    // Callers whose submissions are written but not synced, and when their sync must begin.
    let mut unsynced: Vec<Done> = Vec::new();
    let mut deadline = None;
    while let Some(group) = next_group(receiver, deadline) {
        let needs_sync = group.is_empty()
            || deadline.is_some_and(|deadline| deadline <= Instant::now())
            || group
                .iter()
                .any(|submission| submission.durability == Durability::Synced);
        let result = state.commit(&group, needs_sync);
        if let Err(fault) = &result {
            tracing::error!(%fault, "the store has stopped taking writes");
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

/// Waits for submissions, and returns `None` once the queue is closed. With a `deadline`, the group is empty if the
/// deadline passes or the queue is closed first.
fn next_group(receiver: &Receiver<Submission>, deadline: Option<Instant>) -> Option<Vec<Submission>> {
    let first = match deadline {
        None => receiver.recv().ok()?,
        Some(deadline) => match receiver.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
            Ok(first) => first,
            Err(RecvTimeoutError::Timeout | RecvTimeoutError::Disconnected) => return Some(Vec::new()),
        },
    };
    let mut bytes: usize = first.ops.iter().map(Op::bytes).sum();
    let mut group = vec![first];
    while bytes < GROUP_BYTES_MAX {
        let Ok(next) = receiver.try_recv() else { break };
        bytes = bytes.saturating_add(next.ops.iter().map(Op::bytes).sum());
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
            tracing::error!("the sync thread ended by a panic");
        }
    }
}
