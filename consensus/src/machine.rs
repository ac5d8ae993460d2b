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
    /// The entry's kind: [`crate::KIND_BLANK`], [`crate::KIND_MEMBERSHIP`], or one of the application's kinds.
    pub kind: u16,
    /// The payload as it was proposed. For a membership entry, this is the canonical encoding of the membership.
    pub payload: &'a [u8],
    /// The value of the log's hash chain after this entry.
    pub chain: ChainValue,
}

/// The result of applying an entry.
#[derive(Clone, Debug, Default)]
pub struct Outcome {
    /// The reply for the caller that proposed the entry on this node. It is not part of the state.
    pub reply: Bytes,
    /// Whether this entry marks a snapshot, so that the state right after it is kept. Must be the same on every node.
    pub mark_snapshot: bool,
}

/// An error after which the application cannot continue, so the node stops. A *rejected command* is an ordinary outcome
/// instead.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Fatal {
    /// The store failed.
    #[error(transparent)]
    Store(#[from] StoreFault),
    /// The applied state that this program wrote cannot be decoded, so it is inconsistent with the log.
    #[error("applied state is inconsistent: {what}")]
    Inconsistent {
        /// The affected record or rule.
        what: &'static str,
    },
    /// The log needs something that this program does not support.
    #[error("this program is too old: {what}")]
    TooOld {
        /// The feature that this program lacks.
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

    /// Notifies the application that readers can now see the state up to the log index `applied`. Must not block.
    fn published(&mut self, applied: u64);

    /// Rebuilds the application's caches from `records`, the state at `index`. It is called when the node starts and
    /// after a snapshot is installed.
    ///
    /// # Errors
    /// [`Fatal`] stops this node.
    fn restored(&mut self, records: &dyn View, index: u64) -> Result<(), Fatal>;

    /// Returns the entries of the name index for one record, as (index kind, parent, name, value). Snapshots carry
    /// records only; the node that installs one rebuilds its name index from them.
    fn names_of(&self, key: &[u8], value: &[u8]) -> Vec<(u8, Vec<u8>, Vec<u8>, Bytes)>;
}
