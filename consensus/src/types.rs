//! The types with which openraft is instantiated. Nothing outside this crate sees them.

use std::fmt;

use bytes::Bytes;
use openraft::vote::leader_id_std::CommittedLeaderId;

use crate::Runtime;

/// The entry kind (the number that says how to interpret a log entry) of the empty entry with which a leader begins its
/// term.
pub const KIND_BLANK: u16 = 0;

/// The entry kind (the number that says how to interpret a log entry) of an entry that sets the Raft membership. Its
/// payload is encoded by [`crate::chain::membership_bytes`].
pub const KIND_MEMBERSHIP: u16 = 1;

/// The lowest entry kind that the application may use. A log entry's kind is the number that says how to interpret it;
/// lower values are reserved for this crate.
pub const KIND_APPLICATION: u16 = 16;

/// The content of a proposed log entry: bytes that this crate does not interpret, and a kind number that tells the
/// application how to interpret them.
#[derive(Clone, PartialEq, Eq)]
pub struct Payload {
    /// The number that tells the application how to interpret the bytes. It is at least [`KIND_APPLICATION`].
    pub kind: u16,
    /// The content, at most [`crate::limits::PAYLOAD_BYTES_MAX`] bytes.
    pub bytes: Bytes,
}

impl fmt::Debug for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Payload(kind {}, {} bytes)", self.kind, self.bytes.len())
    }
}

impl fmt::Display for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// The result of applying an entry, which is returned to the caller that proposed it.
#[derive(Clone, Debug)]
pub(crate) struct ApplyResponse {
    pub(crate) reply: Bytes,
    pub(crate) chain: [u8; 32],
}

openraft::declare_raft_types!(
    /// openraft with standard Raft terms (one leader per term), so that term and index name an entry.
    pub(crate) TypeConfig:
        D = Payload,
        R = ApplyResponse,
        NodeId = u64,
        Node = (),
        Term = u64,
        LeaderId = openraft::impls::leader_id_std::LeaderId<u64, u64>,
        AsyncRuntime = Runtime,
);

pub(crate) type LogId = openraft::LogId<CommittedLeaderId<u64>>;
pub(crate) type Vote = openraft::impls::Vote<openraft::impls::leader_id_std::LeaderId<u64, u64>>;

/// The node index that stands for "no candidate" in the Raft vote of a member that enters a term without voting. The
/// member's own index cannot be used, because openraft would treat that as a vote in its own election.
pub(crate) const NOBODY: u64 = u64::MAX;

pub(crate) type Membership = openraft::Membership<u64, ()>;
pub(crate) type StoredMembership = openraft::StoredMembership<CommittedLeaderId<u64>, Membership>;
pub(crate) type EntryPayload = openraft::EntryPayload<Payload, Membership>;
pub(crate) type Entry = openraft::Entry<CommittedLeaderId<u64>, EntryPayload>;
pub(crate) type RaftSnapshotMeta = openraft::SnapshotMeta<CommittedLeaderId<u64>, Membership>;
pub(crate) type RaftSnapshot = openraft::Snapshot<CommittedLeaderId<u64>, Membership, crate::snapshot::SnapshotData>;
pub(crate) type Raft = openraft::Raft<TypeConfig, crate::apply::StateAdapter>;

/// Returns the log id of `index` in `term`.
pub(crate) fn log_id(term: u64, index: u64) -> LogId {
    LogId::new(CommittedLeaderId::from(term), index)
}

/// Returns the term of a log id.
pub(crate) fn term_of(id: &LogId) -> u64 {
    *id.leader_id
}
