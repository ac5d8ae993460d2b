//! openraft's state machine. It applies entries in batches, extends the hash chain, and freezes the state at each mark
//! (an entry that marks a snapshot).

use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use futures::{Stream, StreamExt};
use openraft::storage::{ApplyResponder, EntryResponder, LogState, RaftSnapshotBuilder, RaftStateMachine};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::chain::{self, ChainValue};
use crate::entry::{AppliedState, kind_and_bytes};
use crate::limits::{APPLY_BYTES_MAX, APPLY_ENTRIES_MAX, CHUNK_BYTES_MAX, RECORDS_PER_YIELD};
use crate::log::{FaultCell, LogAdapter};
use crate::machine::{Committed, Fatal, StateMachine};
use crate::progress::Progress;
use crate::record_cache::RecordCache;
use crate::records::{NameKey, Overlay};
use crate::snapshot::{SnapshotData, SnapshotMeta, Source, StateRootHasher, compute_metadata};
use crate::storage::{Durability, Frozen, LogOp, Slot, Staging, Storage, StoreFault};
use crate::types::{
    ApplyResponse, Entry, EntryPayload, LogId, RaftSnapshot, RaftSnapshotMeta, StoredMembership, TypeConfig, log_id,
    term_of,
};

/// The adapter that implements openraft's state machine on top of the application and the store.
pub(crate) struct StateAdapter {
    shared: Arc<Shared>,
    /// The application's state machine, to which committed log entries are applied. Only one task uses it. The lock is
    /// there to make the type `Sync`.
    machine: Mutex<Box<dyn StateMachine>>,
    log: LogAdapter,
    chain_start: ChainValue,
    /// The position up to which the log has been applied, or `None` before the first entry.
    applied: Option<AppliedState>,
    /// The cache of the store's records. It is emptied after a failure, and when a snapshot replaces the state.
    record_cache: RecordCache,
}

/// The state that is shared with snapshot builders and with the tasks that compute snapshot metadata.
struct Shared {
    store: Arc<dyn Storage>,
    progress: Arc<Progress>,
    fault: Arc<FaultCell>,
    incarnation: u64,
    snapshots: Mutex<Snapshots>,
    /// The background tasks that compute the [`SnapshotMeta`] of read-only copies of the state, taken for snapshots.
    /// Only one runs at a time, because each task keeps a copy and reads all of it. The tasks stop when the Raft member
    /// stops.
    metadata_tasks: Mutex<JoinSet<()>>,
    marks: watch::Sender<Option<SnapshotMeta>>,
}

/// The snapshots that this Raft member retains. Each is a read-only copy of the state whose metadata has been computed.
#[derive(Default)]
struct Snapshots {
    /// The snapshot that is sent to members that have fallen behind the log.
    current: Option<RetainedSnapshot>,
    /// The newest snapshot whose metadata has been computed. Once enough members have signed it, it replaces `current`
    /// as the snapshot that is sent to lagging members.
    newest_marked: Option<RetainedSnapshot>,
    /// The index of the mark that is about to become `current`. A newer mark must not delete its state meanwhile.
    adopting_index: Option<u64>,
}

/// A read-only copy of the state together with its snapshot metadata.
#[derive(Clone)]
struct RetainedSnapshot {
    meta: SnapshotMeta,
    frozen: Arc<dyn Frozen>,
}

impl RetainedSnapshot {
    fn to_raft_snapshot(&self) -> RaftSnapshot {
        RaftSnapshot {
            meta: self.meta.to_raft_meta(),
            snapshot: SnapshotData {
                meta: self.meta.clone(),
                source: Source::Frozen(Arc::clone(&self.frozen)),
            },
        }
    }
}

/// Arguments of [`StateAdapter::open`].
pub(crate) struct OpenArgs {
    pub(crate) store: Arc<dyn Storage>,
    pub(crate) machine: Box<dyn StateMachine>,
    pub(crate) progress: Arc<Progress>,
    pub(crate) fault: Arc<FaultCell>,
    pub(crate) chain_start: ChainValue,
    pub(crate) incarnation: u64,
    pub(crate) log: LogAdapter,
}

impl StateAdapter {
    /// Opens the state machine on the state in the store. Also returns a channel that announces the metadata of each
    /// new snapshot once it has been computed.
    pub(crate) fn open(args: OpenArgs) -> Result<(Self, watch::Receiver<Option<SnapshotMeta>>), Fatal> {
        let OpenArgs {
            store,
            mut machine,
            progress,
            fault,
            chain_start,
            incarnation,
            log,
        } = args;
        let applied = store.applied()?.as_deref().map(AppliedState::decode).transpose()?;
        let index = applied.as_ref().map_or(0, |state| state.last.index);
        {
            let view = store.view();
            machine.restored(&*view, index)?;
        }
        progress.record_accepted(index);
        progress.record_applied(index);
        let (marks, marks_receiver) = watch::channel(None);
        let shared = Shared {
            snapshots: Mutex::default(),
            metadata_tasks: Mutex::default(),
            store,
            progress,
            fault,
            incarnation,
            marks,
        };
        let adapter = Self {
            shared: Arc::new(shared),
            machine: Mutex::new(machine),
            log,
            chain_start,
            applied,
            record_cache: RecordCache::default(),
        };
        adapter.load_snapshots(&adapter.log.state())?;
        Ok((adapter, marks_receiver))
    }

    /// Loads the read-only copies of the state that were taken for snapshots before a restart. If one is newer than the
    /// last snapshot with known metadata, starts to compute its metadata.
    fn load_snapshots(&self, log: &LogState<TypeConfig>) -> Result<(), StoreFault> {
        let shared = &self.shared;
        let load_meta = |slot| -> Result<Option<SnapshotMeta>, StoreFault> {
            Ok(shared.store.slot(slot)?.and_then(|bytes| SnapshotMeta::decode(&bytes)))
        };
        let current = load_meta(Slot::Snapshot)?;
        let marked = load_meta(Slot::Mark)?;
        // A crash between the installation of a received snapshot and its adoption leaves an older one here. openraft
        // starts only with a snapshot of all that the log lacks; without any, it builds one.
        let applied = self.applied.as_ref().map(|state| state.last);
        let last_missing_from_log = if log.last_log_id < applied {
            applied
        } else {
            log.last_purged_log_id
        };
        let current = current.filter(|meta| Some(log_id(meta.term, meta.index)) >= last_missing_from_log);
        let mut retained_indices = Vec::new();
        let mut snapshots = shared.snapshots.lock();
        for frozen in shared.store.frozen_states()? {
            let index = frozen.index();
            let if_same_index = |meta: &Option<SnapshotMeta>| meta.clone().filter(|meta| meta.index == index);
            let metas = (if_same_index(&current), if_same_index(&marked));
            if let Some(meta) = metas.0.clone() {
                snapshots.current = Some(RetainedSnapshot {
                    meta,
                    frozen: Arc::clone(&frozen),
                });
            }
            if let Some(meta) = metas.1.clone() {
                shared.marks.send_replace(Some(meta.clone()));
                snapshots.newest_marked = Some(RetainedSnapshot {
                    meta,
                    frozen: Arc::clone(&frozen),
                });
            }
            let is_newer = marked.as_ref().is_none_or(|meta| meta.index < index);
            if metas == (None, None) && is_newer {
                shared.compute_metadata_in_background(frozen);
            } else if metas == (None, None) {
                continue;
            }
            retained_indices.push(index);
        }
        drop(snapshots);
        shared.store.delete_frozen_states(u64::MAX, &retained_indices)
    }

    /// Returns a weak reference to the data that this adapter shares with its snapshot tasks. With it, the caller can
    /// detect when no task uses that data any more.
    pub(crate) fn weak_shared_state(&self) -> Weak<dyn Send + Sync> {
        let shared: Arc<dyn Send + Sync> = Arc::<Shared>::clone(&self.shared);
        Arc::downgrade(&shared)
    }

    fn to_io_error(&self, fatal: Fatal) -> io::Error {
        match fatal {
            Fatal::Store(fault) => self.shared.fault.record(fault),
            other @ (Fatal::Inconsistent { .. } | Fatal::TooOld { .. }) => io::Error::other(other),
        }
    }

    /// Applies the log entries in `batch`, and stops after the first one at which a snapshot is to be taken. Returns a
    /// reply for each applied entry.
    fn apply_batch(&mut self, batch: &[Entry]) -> Result<Vec<ApplyResponse>, Fatal> {
        let shared = Arc::clone(&self.shared);
        let machine = self.machine.get_mut();
        let mut replies = Vec::with_capacity(batch.len());
        let mut chain_values = Vec::with_capacity(batch.len());
        let mut chain = self.applied.as_ref().map_or(self.chain_start, |state| state.chain);
        let mut membership = self
            .applied
            .as_ref()
            .map_or_else(StoredMembership::default, |state| state.membership.clone());
        let mut last: Option<LogId> = None;
        let mut marks_snapshot = false;

        let view = shared.store.view();
        let mut overlay = Overlay::new(&*view, std::mem::take(&mut self.record_cache));
        for entry in batch {
            let (kind, payload) = kind_and_bytes(&entry.payload);
            let term = term_of(&entry.log_id);
            let index = entry.log_id.index;
            chain = chain::step(&chain, term, index, kind, &payload);
            let committed = Committed {
                term,
                index,
                kind,
                payload: &payload,
                chain,
            };
            let outcome = machine.apply(&mut overlay, committed)?;
            if let EntryPayload::Membership(new_membership) = &entry.payload {
                membership = StoredMembership::new(Some(entry.log_id), new_membership.clone());
            }
            chain_values.push((index, chain));
            replies.push(ApplyResponse {
                reply: outcome.reply,
                chain,
            });
            last = Some(entry.log_id);
            marks_snapshot = outcome.mark_snapshot;
            if marks_snapshot {
                break;
            }
        }

        let (changes, record_cache) = overlay.into_changes()?;
        drop(view);
        let Some(last) = last else { return Ok(replies) };
        let state = AppliedState {
            last,
            chain,
            membership,
        };
        machine.before_commit()?;
        shared.store.commit(changes, &chain_values, state.encode())?;
        self.record_cache = record_cache;
        self.applied = Some(state);
        // Publish before waking the readers that wait for this index, so that they see what the batch decided, such as
        // changed permissions. Also publish before freezing the state, which takes a while: until then readers find
        // records that they cannot use yet.
        machine.published(last.index);
        shared.progress.record_applied(last.index);

        let is_busy = marks_snapshot && shared.progress.is_computing_metadata();
        #[cfg(feature = "sabotage")]
        let is_busy = is_busy && !symbolon_sabotage::Bug::EveryMarkKept.on();
        if is_busy {
            // The leader sets marks thousands of entries apart, so one that comes this soon can be skipped.
            tracing::warn!(
                index = last.index,
                "skipping a snapshot mark, because the previous snapshot is still being hashed"
            );
        } else if marks_snapshot {
            let frozen = shared.store.freeze(last.index)?;
            shared.compute_metadata_in_background(frozen);
        }
        Ok(replies)
    }

    /// Copies another node's snapshot into a staging area and checks it. Only openraft's own tests use this function.
    /// Between real nodes, the receiver stages and checks a snapshot's records as they arrive.
    async fn stage_copy(&self, meta: &SnapshotMeta, source: &dyn Frozen) -> Result<Box<dyn Staging>, StoreFault> {
        let mut staging = self.shared.store.stage()?;
        let mut root = StateRootHasher::default();
        let mut after: Option<Vec<u8>> = None;
        loop {
            let records = source.scan(after.as_deref(), RECORDS_PER_YIELD, CHUNK_BYTES_MAX)?;
            let Some((last, _)) = records.last() else { break };
            after = Some(last.clone());
            if !root.add(&records) {
                return Err(StoreFault::Corrupt {
                    what: "snapshot order",
                    kind: 0,
                });
            }
            staging.put(&records)?;
            tokio::task::yield_now().await;
        }
        if root.finish() != meta.state_root {
            return Err(StoreFault::Corrupt {
                what: "snapshot",
                kind: 0,
            });
        }
        Ok(staging)
    }

    /// Rebuilds the index that looks up records by name for a received snapshot, and adds it to `staging`, which holds
    /// the snapshot's records.
    async fn stage_name_index(&mut self, staging: &mut dyn Staging) -> Result<(), StoreFault> {
        let mut after: Option<Vec<u8>> = None;
        loop {
            let records = staging.scan(after.as_deref(), RECORDS_PER_YIELD, CHUNK_BYTES_MAX)?;
            let Some((last, _)) = records.last() else { return Ok(()) };
            after = Some(last.clone());
            let machine = self.machine.get_mut();
            let names: Vec<(NameKey, Bytes)> = records
                .iter()
                .flat_map(|(key, value)| machine.names_of(key, value))
                .map(|(kind, parent, name, value)| (NameKey { kind, parent, name }, value))
                .collect();
            staging.put_names(&names)?;
            tokio::task::yield_now().await;
        }
    }

    async fn install(&mut self, data: SnapshotData) -> Result<(), Fatal> {
        let SnapshotData { meta, source } = data;
        let mut staging = match source {
            Source::Staged(staging) => staging,
            Source::Frozen(frozen) => self.stage_copy(&meta, &*frozen).await?,
        };
        self.stage_name_index(&mut *staging).await?;
        let applied = meta.to_applied_state();
        self.record_cache = RecordCache::default();
        self.machine.get_mut().before_install(meta.index)?;
        staging.install(meta.index, meta.chain, applied.encode())?;
        self.applied = Some(applied);
        {
            let view = self.shared.store.view();
            let machine = self.machine.get_mut();
            machine.restored(&*view, meta.index)?;
        }
        // This node can pass on the snapshot that it has installed.
        let frozen = self.shared.store.freeze(meta.index)?;
        self.shared.adopt(RetainedSnapshot { meta, frozen }).await?;
        Ok(())
    }
}

impl Shared {
    /// Computes a snapshot's metadata in a background task, and then announces it. `frozen` is a read-only copy of the
    /// state, so more log entries can be applied in the meantime.
    fn compute_metadata_in_background(self: &Arc<Self>, frozen: Arc<dyn Frozen>) {
        let shared = Arc::downgrade(self);
        let incarnation = self.incarnation;
        let guard = self.progress.begin_metadata_task();
        let mut tasks = self.metadata_tasks.lock();
        // Finished tasks take memory until they are joined.
        while tasks.try_join_next().is_some() {}
        tasks.spawn(async move {
            let _guard = guard;
            let index = frozen.index();
            let result = compute_metadata(&*frozen, incarnation).await;
            let Some(shared) = shared.upgrade() else { return };
            let result = match result {
                Ok(meta) => shared.remember_mark(RetainedSnapshot { meta, frozen }).await,
                Err(fault) => Err(fault),
            };
            if let Err(fault) = result {
                // The log is not purged until a later mark succeeds. That is safe, and visible in metrics and here.
                tracing::warn!(index, %fault, "cannot compute or store the metadata of this snapshot mark");
            }
        });
    }

    /// Stores the metadata of a newly taken snapshot and announces it to subscribers. Does nothing if a snapshot at the
    /// same or a later log index is already known.
    async fn remember_mark(&self, snapshot: RetainedSnapshot) -> Result<(), StoreFault> {
        if self
            .snapshots
            .lock()
            .newest_marked
            .as_ref()
            .is_some_and(|marked| marked.meta.index >= snapshot.meta.index)
        {
            return Ok(());
        }
        self.write_slot(Slot::Mark, snapshot.meta.encode()).await?;
        let meta = snapshot.meta.clone();
        self.snapshots.lock().newest_marked = Some(snapshot);
        self.delete_unused_states()?;
        self.marks.send_replace(Some(meta));
        Ok(())
    }

    /// Makes `snapshot` the current snapshot, which is sent to members that have fallen behind the log.
    async fn adopt(&self, snapshot: RetainedSnapshot) -> Result<(), StoreFault> {
        self.write_slot(Slot::Snapshot, snapshot.meta.encode()).await?;
        let mut snapshots = self.snapshots.lock();
        snapshots.adopting_index.take_if(|index| *index <= snapshot.meta.index);
        snapshots.current = Some(snapshot);
        drop(snapshots);
        self.delete_unused_states()
    }

    fn delete_unused_states(&self) -> Result<(), StoreFault> {
        let snapshots = self.snapshots.lock();
        let retained = [&snapshots.current, &snapshots.newest_marked];
        let retained_indices: Vec<u64> = retained
            .into_iter()
            .flatten()
            .map(|snapshot| snapshot.meta.index)
            .chain(snapshots.adopting_index)
            .collect();
        drop(snapshots);
        // States newer than both stay: one may be a mark that is still being described, or a snapshot just installed.
        let newest = retained_indices.iter().copied().max().unwrap_or(0);
        self.store.delete_frozen_states(newest, &retained_indices)
    }

    async fn write_slot(&self, slot: Slot, bytes: Bytes) -> Result<(), StoreFault> {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        let done = Box::new(move |result| {
            // The waiting task may have been aborted with its node.
            let _ = sender.send(result);
        });
        self.store
            .submit(vec![LogOp::Set { slot, bytes }], Durability::Synced, done);
        receiver.await.unwrap_or(Err(StoreFault::Stopped))
    }
}

/// openraft's snapshot builder. It uses the copy of the state from the newest log entry that called for a snapshot. If
/// openraft requires a snapshot immediately, it uses the current state.
pub(crate) struct SnapshotBuilder {
    shared: Arc<Shared>,
    from: Result<BuildFrom, StoreFault>,
}

/// The state from which a snapshot is built.
enum BuildFrom {
    Mark(RetainedSnapshot),
    Frozen(Arc<dyn Frozen>),
    /// Nothing has been applied, so the snapshot is empty and is not kept.
    Nothing(Arc<dyn Frozen>),
}

fn empty_snapshot(frozen: Arc<dyn Frozen>, incarnation: u64) -> RaftSnapshot {
    let meta = SnapshotMeta {
        incarnation,
        index: 0,
        term: 0,
        chain: ChainValue::default(),
        state_root: StateRootHasher::default().finish(),
        records: 0,
        bytes: 0,
        membership: StoredMembership::default(),
    };
    RaftSnapshot {
        meta: RaftSnapshotMeta::default(),
        snapshot: SnapshotData {
            meta,
            source: Source::Frozen(frozen),
        },
    }
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> Result<RaftSnapshot, io::Error> {
        let build = async {
            let snapshot = match self.from.as_ref().map_err(Clone::clone)? {
                BuildFrom::Mark(snapshot) => snapshot.clone(),
                BuildFrom::Frozen(frozen) => {
                    let meta = compute_metadata(&**frozen, self.shared.incarnation).await?;
                    RetainedSnapshot {
                        meta,
                        frozen: Arc::clone(frozen),
                    }
                }
                BuildFrom::Nothing(frozen) => return Ok(empty_snapshot(Arc::clone(frozen), self.shared.incarnation)),
            };
            self.shared.adopt(snapshot.clone()).await?;
            Ok(snapshot.to_raft_snapshot())
        };
        build.await.map_err(|fault| self.shared.fault.record(fault))
    }
}

/// Returns the size of an entry's payload in bytes.
fn payload_bytes(entry: &Entry) -> usize {
    match &entry.payload {
        EntryPayload::Normal(payload) => payload.bytes.len(),
        EntryPayload::Blank | EntryPayload::Membership(_) => 0,
    }
}

impl RaftStateMachine<TypeConfig> for StateAdapter {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        Ok(match &self.applied {
            Some(state) => (Some(state.last), state.membership.clone()),
            None => (None, StoredMembership::default()),
        })
    }

    async fn apply<S>(&mut self, entries: S) -> Result<(), io::Error>
    where
        S: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + Send,
    {
        let mut entries = entries.fuse();
        loop {
            let mut batch: Vec<Entry> = Vec::new();
            let mut responders: Vec<Option<ApplyResponder<TypeConfig>>> = Vec::new();
            let mut bytes = 0_usize;
            while batch.len() < APPLY_ENTRIES_MAX && bytes < APPLY_BYTES_MAX {
                let Some(next) = entries.next().await else { break };
                let (entry, responder) = next?;
                let entry = self.log.with_payload(entry)?;
                bytes = bytes.saturating_add(payload_bytes(&entry));
                batch.push(entry);
                responders.push(responder);
            }
            if batch.is_empty() {
                return Ok(());
            }
            let mut rest = batch.as_slice();
            let mut responders = responders.into_iter();
            while !rest.is_empty() {
                let replies = self.apply_batch(rest).map_err(|fatal| self.to_io_error(fatal))?;
                rest = rest.get(replies.len()..).unwrap_or_default();
                for (reply, responder) in replies.into_iter().zip(responders.by_ref()) {
                    if let Some(responder) = responder {
                        responder.send(reply);
                    }
                }
            }
            // On a single-threaded runtime, a long batch must not delay heartbeats.
            tokio::task::yield_now().await;
        }
    }

    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<SnapshotBuilder> {
        if force {
            return Some(self.get_snapshot_builder().await);
        }
        let mut snapshots = self.shared.snapshots.lock();
        let signed_index = self.shared.progress.signed_mark.load(Ordering::SeqCst);
        let marked = snapshots
            .newest_marked
            .clone()
            .filter(|marked| marked.meta.index == signed_index)?;
        if snapshots
            .current
            .as_ref()
            .is_some_and(|current| current.meta.index >= marked.meta.index)
        {
            return None;
        }
        snapshots.adopting_index = Some(marked.meta.index);
        Some(SnapshotBuilder {
            shared: Arc::clone(&self.shared),
            from: Ok(BuildFrom::Mark(marked)),
        })
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        let from = match &self.applied {
            Some(state) => self.shared.store.freeze(state.last.index).map(BuildFrom::Frozen),
            None => self.shared.store.freeze(0).map(BuildFrom::Nothing),
        };
        SnapshotBuilder {
            shared: Arc::clone(&self.shared),
            from,
        }
    }

    async fn install_snapshot(&mut self, _meta: &RaftSnapshotMeta, snapshot: SnapshotData) -> Result<(), io::Error> {
        let index = snapshot.meta.index;
        self.shared.progress.begin_install(index);
        self.install(snapshot).await.map_err(|fatal| self.to_io_error(fatal))?;
        // If the install fails, the node answers nothing more, because `progress` still reports an install.
        let machine = self.machine.get_mut();
        machine.published(index);
        self.shared.progress.end_install(index);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<RaftSnapshot>, io::Error> {
        Ok(self
            .shared
            .snapshots
            .lock()
            .current
            .as_ref()
            .map(RetainedSnapshot::to_raft_snapshot))
    }
}
