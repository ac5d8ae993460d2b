//! The scripted run, which covers every kind of operation that a node performs on its store, and helpers to dump the
//! store's contents.
//!
//! All steps write through one write-ahead log, so a crash must leave the result of a prefix of the script: at least
//! the steps that were acknowledged, and at most those that were started. A run on an in-memory store provides the
//! expected contents.

use std::path::Path;

use bytes::Bytes;
use symbolon_consensus::{Changes, Durability, LogOp, NameKey, Slot, Storage, StoreFault};
use symbolon_store::{AuditFault, AuditLog, LocalOp, MemoryDisk, SavedCheckpoint, Store};
use tokio::sync::oneshot;

use crate::common::{NAME_KIND, PARENT, options};

/// One operation of the script.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    /// Appends a log entry at this index, and syncs.
    Append(u64),
    /// Replaces the log entries from this index on with one new entry, and syncs.
    Replace(u64),
    /// Stores a vote for this term, and syncs.
    Vote(u64),
    /// Stores the commit index, without a sync.
    Committed(u64),
    /// Applies the entry at this index, without a sync.
    Apply(u64),
    /// Appends this number of audit leaves, and syncs.
    Leaves(u64),
    /// Saves a checkpoint over all audit leaves so far, and syncs.
    Checkpoint,
    /// Discards the audit leaves before this index, and syncs.
    Forget(u64),
    /// Writes a node-local record, and syncs.
    PutLocal(u64),
    /// Writes a node-local record, which becomes durable with the next sync.
    PutLocalLazy(u64),
    /// Purges the log entries up to this index.
    Purge(u64),
    /// Saves a frozen copy of the state under this log index.
    Freeze(u64),
    /// Drops all frozen states except the one at this log index.
    KeepFrozen(u64),
    /// Replaces the state with a peer's snapshot at this log index.
    Install(u64),
    /// Closes the store and opens it again.
    Reopen,
}

/// Returns the script: three runs of a node, with restarts, snapshot marks, a change of leader and a snapshot from a
/// peer.
pub(crate) fn steps() -> Vec<Step> {
    use Step::*;
    let mut steps = vec![Vote(1)];
    for index in 1..=4 {
        steps.extend([Append(index), Committed(index), Apply(index), Leaves(1)]);
    }
    steps.extend([
        PutLocal(1),
        PutLocalLazy(2),
        Freeze(4),
        Checkpoint,
        Append(5),
        Apply(5),
        Leaves(300),
    ]);
    steps.extend([
        Reopen,
        Vote(2),
        Append(6),
        Append(7),
        Replace(6),
        Apply(6),
        Purge(3),
        Freeze(6),
        KeepFrozen(6),
    ]);
    steps.extend([
        Leaves(3),
        Forget(256),
        PutLocal(1),
        Install(20),
        Purge(20),
        Append(21),
        Apply(21),
        Checkpoint,
        Reopen,
        Append(22),
        Apply(22),
    ]);
    steps.extend([Freeze(22), Vote(3), Leaves(2), PutLocalLazy(3), PutLocal(4)]);
    steps
}

/// Returns whether `step` is durable on disk as soon as it completes.
pub(crate) const fn is_durable(step: Step) -> bool {
    !matches!(
        step,
        Step::Committed(_)
            | Step::Apply(_)
            | Step::PutLocalLazy(_)
            | Step::Reopen
            | Step::KeepFrozen(_)
            | Step::Freeze(_)
    )
}

/// A store and its audit log, as a node has them.
pub(crate) struct Node {
    pub(crate) store: Store,
    audit: AuditLog,
}

fn fault(expect_store_fault: AuditFault) -> StoreFault {
    match expect_store_fault {
        AuditFault::Store(fault) => fault,
        other => panic!("{other}"),
    }
}

impl Node {
    pub(crate) fn open(path: &Path) -> Result<Self, AuditFault> {
        Self::from_store(Store::open(path, options(1))?)
    }

    pub(crate) fn in_memory() -> Self {
        Self::from_store(Store::open_in_memory(&MemoryDisk::new(), options(1)).unwrap()).unwrap()
    }

    fn from_store(store: Store) -> Result<Self, AuditFault> {
        let audit = store.audit()?;
        Ok(Self { store, audit })
    }

    async fn log(&self, ops: Vec<LogOp>, durability: Durability) -> Result<(), StoreFault> {
        let (sender, done) = oneshot::channel();
        let done_sender = Box::new(move |result| {
            let _ = sender.send(result);
        });
        self.store.submit(ops, durability, done_sender);
        done.await.unwrap_or(Err(StoreFault::Stopped))
    }

    /// Performs `step`, which is at `position` in the script. Panics on [`Step::Reopen`], which the caller must handle.
    pub(crate) async fn perform(&self, position: usize, step: Step) -> Result<(), StoreFault> {
        // No two steps write the same bytes.
        let text = |label: &str, index: u64| Bytes::from(format!("{label} {index} of step {position}"));
        match step {
            Step::Append(index) => {
                let bytes = text("entry", index);
                self.log(vec![LogOp::Append { index, bytes }], Durability::Synced).await
            }
            Step::Replace(index) => {
                let bytes = text("other entry", index);
                let ops = vec![LogOp::CutFrom { index }, LogOp::Append { index, bytes }];
                self.log(ops, Durability::Synced).await
            }
            Step::Vote(term) => self.set(Slot::Vote, text("vote", term), Durability::Synced).await,
            Step::Committed(index) => self.set(Slot::Committed, text("to", index), Durability::Lazy).await,
            Step::Purge(index) => {
                let bytes = text("to", index);
                let slot = Slot::Purged;
                let ops = vec![LogOp::Set { slot, bytes }, LogOp::PurgeTo { index }];
                self.log(ops, Durability::Synced).await
            }
            Step::Apply(index) => {
                let mut changes = Changes::default();
                changes
                    .records
                    .insert(format!("key {}", index % 3).into(), Some(text("value", index)));
                changes
                    .records
                    .insert(format!("key of {index}").into(), Some(text("value", index)));
                if index > 2 {
                    changes.records.insert(format!("key of {}", index - 2).into(), None);
                }
                changes.names.insert(name(index % 4), Some(text("name", index)));
                self.store.commit(
                    changes,
                    &[(index, [position_byte(position); 32])],
                    text("applied", index),
                )
            }
            Step::Leaves(count) => {
                let leaves: Vec<_> = (0..count).map(|n| text("leaf", n).to_vec()).collect();
                self.audit.append(&leaves)?.durable().await
            }
            Step::Checkpoint => {
                let size = self.audit.size();
                let saved = SavedCheckpoint {
                    size,
                    root: self.audit.root(size).map_err(fault)?,
                    note: text("note", size),
                };
                self.audit.save_checkpoint(&saved).await.map_err(fault)
            }
            Step::Forget(until) => {
                let kept_from = self.audit.forget(until).await.map_err(fault)?;
                assert_eq!(kept_from, until);
                Ok(())
            }
            Step::PutLocal(n) => {
                let batch = vec![LocalOp::Put(format!("own {n}").into(), text("own", n))];
                self.store.local().write(batch, Durability::Synced).await
            }
            Step::PutLocalLazy(n) => {
                let batch = vec![LocalOp::Put(format!("own {n}").into(), text("own", n))];
                self.store.local().write_now(batch)
            }
            Step::Freeze(index) => self.store.freeze(index).map(drop),
            Step::KeepFrozen(index) => self.store.delete_frozen_states(u64::MAX, &[index]),
            Step::Install(index) => {
                let mut staged = self.store.stage()?;
                for n in 0..40u64 {
                    staged.put(&[(format!("received {n:02}").into(), text("value", n))])?;
                }
                staged.put_names(&[(name(9), text("name", 9))])?;
                staged.install(index, [position_byte(position); 32], text("applied", index))
            }
            Step::Reopen => panic!("whoever holds the store opens it again"),
        }
    }

    async fn set(&self, slot: Slot, bytes: Bytes, durability: Durability) -> Result<(), StoreFault> {
        self.log(vec![LogOp::Set { slot, bytes }], durability).await
    }

    /// Returns the store's contents as lines of text, without the frozen states.
    pub(crate) fn dump(&self) -> Result<Vec<String>, AuditFault> {
        let store = &self.store;
        let loaded = store.load()?;
        let mut lines = vec![format!("{:?} {:?} {:?}", loaded.vote, loaded.committed, loaded.purged)];
        lines.push(format!("last {:?}", loaded.last));
        for (index, bytes) in store.read_log(0, 100, usize::MAX)? {
            lines.push(format!("log {index} {bytes:?}"));
        }
        lines.push(format!("applied {:?}", store.applied()?));
        let view = store.reader();
        for (key, value) in symbolon_consensus::View::scan(&view, &[], None, 1000)? {
            lines.push(format!("record {} {value:?}", String::from_utf8_lossy(&key)));
        }
        for (name, value) in symbolon_consensus::View::names(&view, NAME_KIND, PARENT, None, 1000)? {
            lines.push(format!("name {} {value:?}", String::from_utf8_lossy(&name)));
        }
        drop(view);
        for index in 0..30 {
            if let Some(chain) = store.chain_at(index)? {
                lines.push(format!("chain {index} {}", chain[0]));
            }
        }
        let root = self.audit.verify()?;
        lines.push(format!(
            "audit {} to {} {root:?} {:?}",
            self.audit.kept_from(),
            self.audit.size(),
            self.audit.checkpoint()?
        ));
        for (key, value) in store.local().scan(&[], None, 1000)? {
            lines.push(format!("own {} {value:?}", String::from_utf8_lossy(&key)));
        }
        Ok(lines)
    }

    /// Returns the log index and the contents of each frozen state.
    pub(crate) fn dump_frozen_states(&self) -> Result<Vec<(u64, String)>, StoreFault> {
        let frozen = self.store.frozen_states()?;
        let dump_state = |state: std::sync::Arc<dyn symbolon_consensus::Frozen>| {
            let records = state.scan(None, 1000, usize::MAX)?;
            Ok((state.index(), format!("{:?} {records:?}", state.applied()?)))
        };
        frozen.into_iter().map(dump_state).collect()
    }
}

fn position_byte(position: usize) -> u8 {
    u8::try_from(position).unwrap()
}

fn name(n: u64) -> NameKey {
    NameKey {
        kind: NAME_KIND,
        parent: PARENT.to_vec(),
        name: format!("name {n}").into_bytes(),
    }
}
