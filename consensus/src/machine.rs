//! The interface of the application that applies entries.

use bytes::Bytes;

use crate::chain::ChainValue;
use crate::{RecordsMut, StoreFault, View};

/// A committed entry, about to be applied.
#[derive(Clone, Copy, Debug)]
pub struct Committed<'a> {
    /// The Raft term in which the entry was proposed.
    pub term: u64,
    /// The entry's index in the log.
    pub index: u64,
    /// The number that says how to interpret the payload: [`crate::KIND_BLANK`], [`crate::KIND_MEMBERSHIP`], or one
    /// that the application defines.
    pub kind: u16,
    /// The payload as it was proposed. For a membership entry, this is the canonical encoding of the membership.
    pub payload: &'a Bytes,
    /// The value of the log's hash chain after this entry.
    pub chain: ChainValue,
}

/// The result of applying an entry.
#[derive(Clone, Debug, Default)]
pub struct Outcome {
    /// The reply for the caller that proposed the entry on this node. It is not part of the state.
    pub reply: Bytes,
    /// Whether a snapshot of the state is to be taken right after this entry. Must be the same on every node.
    pub mark_snapshot: bool,
}

/// An error after which the application cannot continue, so the node stops. A *rejected command* is an ordinary outcome
/// instead.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Fatal {
    /// The store failed.
    #[error(transparent)]
    Store(#[from] StoreFault),
    /// The applied state that this node stored cannot be decoded, so it is inconsistent with the log.
    #[error("applied state is inconsistent: {what}")]
    Inconsistent {
        /// A description of the stored record or the rule that the inconsistency affects.
        what: &'static str,
    },
    /// The log requires a feature that this version of Symbolon does not support.
    #[error("this program is too old: {what}")]
    TooOld {
        /// The feature that this version of Symbolon lacks.
        what: String,
    },
}

/// The application's replicated state machine. One task calls it, in log order, with the same entries on every node.
pub trait StateMachine: Send + 'static {
    /// Applies one entry to `records`. Must be deterministic: it may depend only on the records and the entry.
    ///
    /// # Errors
    /// [`Fatal`] stops this node; nothing of the batch is kept.
    fn apply(&mut self, records: &mut dyn RecordsMut, entry: Committed<'_>) -> Result<Outcome, Fatal>;

    /// Lets the application store whatever must survive a crash if the batch that it has just applied does.
    ///
    /// # Errors
    /// [`Fatal`] stops this node; nothing of the batch is kept.
    fn before_commit(&mut self) -> Result<(), Fatal> {
        Ok(())
    }

    /// Notifies the application that readers can now see the state up to the log index `applied`. Must not block.
    fn published(&mut self, applied: u64);

    /// Lets the application store whatever must survive a crash if the snapshot at `index`, which is installed next, does.
    ///
    /// # Errors
    /// [`Fatal`] stops this node; the snapshot is not installed.
    fn before_install(&mut self, _index: u64) -> Result<(), Fatal> {
        Ok(())
    }

    /// Rebuilds the application's caches from `records`, the state at `index`. It is called when the node starts and
    /// after a snapshot is installed.
    ///
    /// # Errors
    /// [`Fatal`] stops this node.
    fn restored(&mut self, records: &dyn View, index: u64) -> Result<(), Fatal>;

    /// Returns the names under which one record can be looked up, each as (index kind, parent, name, value). Snapshots
    /// contain only records, so a node that installs one calls this to rebuild its index of names.
    fn names_of(&self, key: &[u8], value: &[u8]) -> Vec<(u8, Vec<u8>, Vec<u8>, Bytes)>;
}
