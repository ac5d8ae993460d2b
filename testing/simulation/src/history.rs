//! The history of a run: its events, which are totally ordered because everything runs on one thread. The checkers read
//! nothing else.

use crate::clock::StartTime;
use crate::grants::{Grants, SecretRef};
use parking_lot::Mutex;
use std::sync::Arc;
use symbolon_crypto::Hash;
use symbolon_crypto::enc::sha256;
use symbolon_linearizability::secret::VersionChange as Alteration;
use symbolon_wire::Code;

/// The position of an event in the history.
pub type Moment = usize;

/// One event in the history of a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    /// Virtual time, ms.
    pub at_ms: u64,
    /// The kind of the event, with its details.
    pub what: EventKind,
}

/// The kinds of events in a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EventKind {
    /// A fault began.
    Fault(String),
    /// A node started.
    Started {
        /// The node.
        node: u16,
        /// The node's boot counter.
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
        /// All leaves of the audit log, in order.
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
        /// The parts of the entry that the checkers need.
        entry: Entry,
    },
    /// A node signed its state root at a snapshot mark.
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
        /// The index of the last entry in the snapshot.
        index: u64,
    },
    /// A node released a fragment to a client.
    Released(Release),
    /// A node froze, because its log is contradicted and fewer than t nodes agree with it. It releases nothing and
    /// takes no part in consensus.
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
    /// A node blamed another node or a dealing. In a run without a malicious node, this is a violation.
    Blamed {
        /// The node that blames.
        by: u16,
        /// The reason.
        what: String,
    },
    /// A client reported a node as misbehaving.
    Named {
        /// The node.
        node: u16,
        /// A description of the misbehaviour.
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
        /// The operation's result.
        answer: Answer,
    },
    /// All faults have ended, and all nodes run.
    Healed,
    /// The first write after the faults ended was acknowledged, which shows that there is a leader.
    Led,
    /// All nodes are serving and have the same log.
    Healthy,
    /// The result of checking one node for an acknowledged command, after all nodes have lost their unsynced data.
    Found {
        /// The node.
        node: u16,
        /// The operation's number.
        op: u64,
        /// Whether the node has applied the log up to the acknowledged index.
        applied: bool,
        /// The node's chain value at the acknowledged index, or `None` if the node installed a later snapshot.
        chain: Option<Hash>,
        /// The record hash of the version that was written.
        record: Option<Hash>,
    },
}

/// The parts of a log entry that the checkers need.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Entry {
    /// A change of read permissions.
    Change(RightsChange),
    /// A write of the version with this record hash.
    Dealt(Hash),
    /// A node's confirmation that its fragments of some dealings are valid.
    Confirmed {
        /// The node.
        node: u16,
        /// Log indices of the dealings.
        indices: Vec<u64>,
    },
    /// Anything else, including refused commands.
    Other,
}

/// The parts of an audit record that the checkers need.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Leaf {
    /// Hash of the request.
    pub request: Hash,
    /// Fingerprint of the client's key.
    pub client_key: Hash,
    /// Whether the request was a read and was allowed.
    pub allowed: bool,
    /// The version that the request was for.
    pub version: u64,
}

/// A change of read permissions. The same signed command may be logged twice; only its first entry takes effect.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RightsChange {
    /// The command's nonce.
    pub nonce: Hash,
    /// The change that the command made.
    pub kind: ChangeKind,
}

/// The kinds of changes to read permissions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ChangeKind {
    /// The policies were replaced with these grants.
    Policies(Grants),
    /// An agent was registered.
    Registered(u16),
    /// An agent was removed.
    Removed(u16),
}

/// The release of a fragment by a node to an agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Release {
    /// The node.
    pub node: u16,
    /// The agent that received the fragment.
    pub agent: u16,
    /// The secret.
    pub key: SecretRef,
    /// The version of the secret.
    pub version: u64,
    /// The version's record hash, which covers the value context, the sharing context and the dealing.
    pub record: Hash,
    /// The position in the history at which the whole request had arrived.
    pub arrived: Moment,
    /// The log index that the node had applied when it decided.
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
    Read(SecretRef),
    /// Writes a version.
    Write {
        /// The secret.
        key: SecretRef,
        /// The new version.
        version: u64,
        /// SHA-256 of the value.
        value: Hash,
        /// The number of nodes that must confirm their fragment before the write is acknowledged.
        confirmed_by: usize,
    },
    /// Deletes, undeletes or destroys a version.
    Alter {
        /// The secret.
        key: SecretRef,
        /// The change.
        alteration: Alteration,
        /// The version.
        version: u64,
    },
    /// Changes the read permissions.
    Change {
        /// The change.
        kind: ChangeKind,
        /// The policy version that the change replaces.
        previous: u64,
    },
}

/// The outcome of a client's operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    /// A value was read.
    Value {
        /// The version that was read.
        version: u64,
        /// The version's record hash.
        record: Hash,
        /// SHA-256 of the value.
        value: Hash,
    },
    /// t nodes report that there is nothing to read.
    Nothing,
    /// A command was applied.
    Done {
        /// The command's log index.
        index: u64,
        /// The chain value at the command's log index.
        chain: Hash,
        /// The record hash of the version that a write made.
        record: Option<Hash>,
    },
    /// The operation was refused and had no effect.
    Refused(Code),
    /// The operation failed: a read returned nothing, or a command had no effect.
    Failed(Code),
    /// A command may or may not have been applied.
    Unknown,
    /// An answer that honest nodes never give, such as fragments that do not decrypt the value. It always indicates a
    /// bug.
    Wrong(String),
}

/// A shared handle that appends events to the history.
#[derive(Debug, Clone)]
pub(crate) struct Recorder {
    start_time: StartTime,
    events: Arc<Mutex<Vec<Event>>>,
}

impl Recorder {
    /// Creates a recorder with an empty history.
    pub(crate) fn new(start_time: StartTime) -> Self {
        Self {
            start_time,
            events: Arc::default(),
        }
    }

    /// Records an event that happens now, and returns its position.
    pub(crate) fn record(&self, kind: EventKind) -> Moment {
        let at_ms = self.start_time.elapsed_ms();
        let mut events = self.events.lock();
        events.push(Event { at_ms, what: kind });
        events.len() - 1
    }

    /// Returns the position that the next event will have.
    pub(crate) fn next_position(&self) -> Moment {
        self.events.lock().len()
    }

    /// Returns whether any event from position `from` on matches `predicate`.
    pub(crate) fn any_since(&self, from: Moment, predicate: impl Fn(&Event) -> bool) -> bool {
        self.events.lock().iter().skip(from).any(predicate)
    }

    /// Returns a copy of all events so far.
    pub(crate) fn events(&self) -> Vec<Event> {
        self.events.lock().clone()
    }
}

/// Returns a digest of all events, in order. The same seed always gives the same digest.
pub fn trace(events: &[Event]) -> Hash {
    let lines: Vec<String> = events.iter().map(|event| format!("{event:?}\n")).collect();
    sha256(lines.concat().as_bytes())
}
