//! Log entries, as the state machine sees them.

use symbolon_crypto::Hash;

/// The kind of a replicated log entry, which says how to interpret its payload. Numbers below 16 are reserved for the
/// consensus layer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u16)]
pub enum Kind {
    /// A signed command ([`symbolon_wire::v1::Command`]).
    Command = 16,
    /// The keys of one boot of a node.
    BootKeys = 17,
    /// A set of the nodes' signed clock readings, which advance log time.
    Ticks = 18,
    /// A node's confirmation that it has decrypted and verified fragments.
    FragmentOk = 19,
    /// A node's complaint about a fragment that it could not use.
    Complaint = 20,
    /// An increase of the feature level.
    FeatureLevel = 21,
    /// An instruction for every node to take a snapshot at this log index.
    SnapshotMark = 22,
    /// An anchor: a checkpoint of a node's audit log, recorded in the replicated log.
    AuditAnchor = 40,
    /// The signing keys that an OIDC issuer publishes, as reported by one node.
    IssuerKeys = 41,
    /// The next roster, signed by operators.
    Successor = 42,
    /// A node's signature of the next roster.
    SuccessorSigned = 43,
}

impl Kind {
    /// The kinds of log entries that are still written when the disk is nearly full, using space that is reserved for
    /// them. Without clock readings nothing is released or expires, and without the entries that trigger snapshots the
    /// log is never purged.
    pub const VITAL: [u16; 2] = [Self::Ticks as u16, Self::SnapshotMark as u16];

    /// Returns the kind with this number, or `None` if it is unknown. Entries of unknown kinds are applied as no-ops.
    pub fn from_number(number: u16) -> Option<Self> {
        Some(match number {
            16 => Self::Command,
            17 => Self::BootKeys,
            18 => Self::Ticks,
            19 => Self::FragmentOk,
            20 => Self::Complaint,
            21 => Self::FeatureLevel,
            22 => Self::SnapshotMark,
            40 => Self::AuditAnchor,
            41 => Self::IssuerKeys,
            42 => Self::Successor,
            43 => Self::SuccessorSigned,
            _ => return None,
        })
    }

    /// Returns whether a follower may forward a log entry of this kind to the leader. Only the leader itself proposes
    /// clock readings, feature levels and snapshots. Each snapshot makes every node keep and hash its whole state.
    pub fn may_be_forwarded(self) -> bool {
        match self {
            Self::Command
            | Self::BootKeys
            | Self::FragmentOk
            | Self::Complaint
            | Self::AuditAnchor
            | Self::IssuerKeys
            | Self::Successor
            | Self::SuccessorSigned => true,
            Self::Ticks | Self::FeatureLevel | Self::SnapshotMark => false,
        }
    }

    /// Returns the number that identifies this type of entry in the replicated log.
    pub fn number(self) -> u16 {
        self as u16
    }
}

/// One committed entry of the replicated log.
#[derive(Debug, Clone)]
pub struct Entry {
    /// The entry's log index.
    pub index: u64,
    /// The entry's [`Kind`], as a number because it may be unknown to this build.
    pub kind: u16,
    /// The encoded message.
    pub payload: bytes::Bytes,
    /// The value of the replicated log's hash chain at this entry.
    pub chain: Hash,
}
