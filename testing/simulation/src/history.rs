//! The events of a run, in order of time, because everything runs on one thread. Checkers read nothing else.

use crate::clock::Epoch;
use crate::grants::{Grants, Key};
use parking_lot::Mutex;
use std::sync::Arc;
use symbolon_crypto::Hash;
use symbolon_crypto::enc::sha256;
use symbolon_linearizability::secret::VersionChange as Alteration;
use symbolon_wire::Code;

/// A place in the history.
pub type Moment = usize;

/// One event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    /// Virtual time, ms.
    pub at_ms: u64,
    /// What happened.
    pub what: EventKind,
}

/// What can happen.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EventKind {
    /// A fault began.
    Fault(String),
    /// A node started.
    Started {
        /// The node.
        node: u16,
        /// Its boot.
        boot: u64,
    },
    /// A node lost power, and with it its unsynced data.
    Stopped {
        /// The node.
        node: u16,
    },
    /// The content of a node's audit log when its disk was opened.
    Kept {
        /// The node.
        node: u16,
        /// Its leaves, from the first.
        leaves: Vec<Leaf>,
    },
    /// A node applied an entry.
    Applied {
        /// The node.
        node: u16,
        /// The entry's index.
        index: u64,
        /// The chain value at that index.
        chain: Hash,
        /// Its content, as far as the checkers need it.
        entry: Entry,
    },
    /// A node signed its state root at a mark.
    Marked {
        /// The node.
        node: u16,
        /// The mark's index.
        index: u64,
        /// The state root.
        root: Hash,
    },
    /// A node installed a snapshot.
    TookOver {
        /// The node.
        node: u16,
        /// The index of the last entry in it.
        index: u64,
    },
    /// A fragment left a node.
    Released(Release),
    /// A node froze: its log is contradicted, and fewer than t nodes agree with it. It releases nothing and takes no
    /// part in the agreement.
    Froze {
        /// The node.
        node: u16,
        /// The log index of the contradiction.
        index: u64,
    },
    /// A frozen node resumed, because nothing contradicts its log any more.
    Thawed {
        /// The node.
        node: u16,
    },
    /// A node found that another node's log differs from the one that t nodes agree on.
    Outvoted {
        /// The node whose log differs.
        node: u16,
        /// The node that noticed.
        by: u16,
    },
    /// A node blamed another node or a dealing. Without a liar that is a violation.
    Blamed {
        /// The node that blames.
        by: u16,
        /// The reason.
        what: String,
    },
    /// A client found that a node lies.
    Named {
        /// The node.
        node: u16,
        /// What the client found.
        what: String,
    },
    /// A client began an operation.
    Called {
        /// The operation's number.
        op: u64,
        /// The client.
        agent: u16,
        /// The operation.
        call: Call,
    },
    /// An operation ended.
    Answered {
        /// The operation's number.
        op: u64,
        /// Its result.
        answer: Answer,
    },
    /// All faults have ended, and all nodes run.
    Healed,
    /// A write was acknowledged after healing.
    Led,
    /// All nodes serve, with one log.
    Healthy,
    /// What a node still has of an acknowledged command after all nodes have lost their unsynced data.
    Found {
        /// The node.
        node: u16,
        /// The operation's number.
        op: u64,
        /// Whether it has applied the log up to the index of the acknowledgement.
        applied: bool,
        /// Its chain value there; `None` on a node that installed a later snapshot.
        chain: Option<Hash>,
        /// The record hash of the version that was written.
        record: Option<Hash>,
    },
}

/// A log entry, as far as the checkers need it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Entry {
    /// It changed who may read.
    Change(RightsChange),
    /// It wrote the version with this record hash.
    Dealt(Hash),
    /// A node confirmed its fragments of these entries.
    Confirmed {
        /// The node.
        node: u16,
        /// Log indices of the dealings.
        indices: Vec<u64>,
    },
    /// Anything else, including refused commands.
    Other,
}

/// An audit record, as far as the checkers need it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Leaf {
    /// Hash of the request.
    pub request: Hash,
    /// Fingerprint of the client's key.
    pub client_key: Hash,
    /// Whether it was allowed to read.
    pub allowed: bool,
    /// The version that the request was for.
    pub version: u64,
}

/// A change of the rights to read. The same signed command may be logged twice; only its first entry takes effect.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RightsChange {
    /// The command's nonce.
    pub nonce: Hash,
    /// What it changed.
    pub kind: ChangeKind,
}

/// What changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ChangeKind {
    /// The policies.
    Policies(Grants),
    /// An agent was registered.
    Registered(u16),
    /// An agent was removed.
    Removed(u16),
}

/// A fragment that left a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Release {
    /// The node.
    pub node: u16,
    /// The agent that got it.
    pub agent: u16,
    /// The secret.
    pub key: Key,
    /// Its version.
    pub version: u64,
    /// Its record hash: over value context, sharing context and dealing.
    pub record: Hash,
    /// When the whole request had arrived.
    pub arrived: Moment,
    /// Applied index at the decision.
    pub state_index: u64,
    /// Hash of the request.
    pub request: Hash,
    /// Fingerprint of the client's key.
    pub client_key: Hash,
    /// Index of the decision in the node's audit log, as reported to the client.
    pub audit_index: u64,
}

/// An operation that a client begins.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Call {
    /// Reads the latest version.
    Read(Key),
    /// Writes a version.
    Write {
        /// The secret.
        key: Key,
        /// The new version.
        version: u64,
        /// SHA-256 of the value.
        value: Hash,
        /// How many nodes must have confirmed their fragment before it is acknowledged.
        confirmed_by: usize,
    },
    /// Deletes, undeletes or destroys a version.
    Alter {
        /// The secret.
        key: Key,
        /// The change.
        alteration: Alteration,
        /// The version.
        version: u64,
    },
    /// Changes the rights to read.
    Change {
        /// The change.
        kind: ChangeKind,
        /// The policy version that it replaces.
        previous: u64,
    },
}

/// How an operation ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    /// A value was read.
    Value {
        /// Its version.
        version: u64,
        /// Its record hash.
        record: Hash,
        /// SHA-256 of the value.
        value: Hash,
    },
    /// t nodes report that there is nothing to read.
    Nothing,
    /// A command was applied.
    Done {
        /// Its log index.
        index: u64,
        /// The chain value there.
        chain: Hash,
        /// The record hash of the version that a write made.
        record: Option<Hash>,
    },
    /// It was refused, without effect.
    Refused(Code),
    /// It failed: a read returned nothing, a command had no effect.
    Failed(Code),
    /// A command may or may not have been applied.
    Unknown,
    /// Something that honest nodes never answer, such as fragments that do not open: always a bug in the program.
    Wrong(String),
}

/// Writes the history.
#[derive(Debug, Clone)]
pub(crate) struct Recorder {
    epoch: Epoch,
    events: Arc<Mutex<Vec<Event>>>,
}

impl Recorder {
    /// An empty history.
    pub(crate) fn new(epoch: Epoch) -> Self {
        Self {
            epoch,
            events: Arc::default(),
        }
    }

    /// Records an event that happens now, and returns its place.
    pub(crate) fn note(&self, what: EventKind) -> Moment {
        let at_ms = self.epoch.elapsed_ms();
        let mut events = self.events.lock();
        events.push(Event { at_ms, what });
        events.len() - 1
    }

    /// The place of the next event.
    pub(crate) fn now(&self) -> Moment {
        self.events.lock().len()
    }

    /// Whether any event since `from` matches.
    pub(crate) fn has(&self, from: Moment, like: impl Fn(&Event) -> bool) -> bool {
        self.events.lock().iter().skip(from).any(like)
    }

    /// All events so far.
    pub(crate) fn events(&self) -> Vec<Event> {
        self.events.lock().clone()
    }
}

/// A digest of all events, in order. The same seed always gives the same digest.
pub fn trace(events: &[Event]) -> Hash {
    let lines: Vec<String> = events.iter().map(|event| format!("{event:?}\n")).collect();
    sha256(lines.concat().as_bytes())
}
