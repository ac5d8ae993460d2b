//! Why a run could not be played.

use symbolon_consensus::{Fatal, StartError as ConsensusError, StoreFault};
use symbolon_custody::fragments::HolderError;
use symbolon_node_core::StartError;
use symbolon_store::AuditFault;

/// Why a node does not start.
#[derive(Debug, thiserror::Error)]
pub enum BootError {
    /// The store.
    #[error("the store does not open: {0}")]
    Store(#[from] StoreFault),
    /// The audit log.
    #[error("the audit log does not open: {0}")]
    Audit(#[from] AuditFault),
    /// An audit leaf.
    #[error("audit leaf {index} does not decode")]
    Leaf {
        /// Its index.
        index: u64,
    },
    /// The member.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The keys of the epoch.
    #[error(transparent)]
    Holder(#[from] HolderError),
}

impl BootError {
    /// Whether the disk is the cause: the node will start once the disk works and has room.
    pub(crate) fn of_the_disk(&self) -> bool {
        let fault = match self {
            Self::Store(fault)
            | Self::Audit(AuditFault::Store(fault))
            | Self::Start(
                StartError::Store(fault)
                | StartError::Audit(AuditFault::Store(fault))
                | StartError::Consensus(ConsensusError::Application(Fatal::Store(fault))),
            ) => fault,
            _ => return false,
        };
        matches!(
            fault,
            StoreFault::DiskFull { .. } | StoreFault::Io { .. } | StoreFault::Stopped
        )
    }
}

/// Why a run could not be played. Such a failure is itself a finding.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// The runtime.
    #[error("the runtime does not start: {0}")]
    Runtime(#[from] std::io::Error),
    /// The fixtures' roster.
    #[error("the roster is no sharing: {0}")]
    Sharing(#[from] symbolon_crypto::dealing::BadSharing),
    /// The rosters before it.
    #[error(transparent)]
    Succession(#[from] symbolon_wire::rosters::BadStep),
    /// A node does not start.
    #[error("node {node} does not start: {reason}")]
    Boot {
        /// The node.
        node: u16,
        /// The reason.
        reason: BootError,
    },
    /// A client.
    #[error("a client does not connect: {0}")]
    Client(String),
    /// An expected event did not happen in time.
    #[error("{what} did not happen within {within_s} s of virtual time")]
    Late {
        /// The event.
        what: &'static str,
        /// How long the run waited for it.
        within_s: u64,
    },
}
