//! Errors that prevent a node from starting or a run from completing.

use symbolon_consensus::{Fatal, StartError as ConsensusError, StoreFault};
use symbolon_custody::fragments::HolderError;
use symbolon_node_core::StartError;
use symbolon_store::AuditFault;

/// The reason why a node failed to start.
#[derive(Debug, thiserror::Error)]
pub enum BootError {
    /// The store could not be opened.
    #[error("the store does not open: {0}")]
    Store(#[from] StoreFault),
    /// The audit log could not be opened.
    #[error("the audit log does not open: {0}")]
    Audit(#[from] AuditFault),
    /// A leaf of the audit log could not be decoded.
    #[error("audit leaf {index} does not decode")]
    Leaf {
        /// The index of the leaf.
        index: u64,
    },
    /// The member failed to start.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The node's keys for the epoch could not be loaded.
    #[error(transparent)]
    Holder(#[from] HolderError),
}

impl BootError {
    /// Returns whether the disk is the cause, in which case the node will start once the disk works and has room.
    pub(crate) fn is_disk_error(&self) -> bool {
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

/// The reason why a run could not be completed. Such a failure is itself a finding.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// The async runtime failed to start.
    #[error("the runtime does not start: {0}")]
    Runtime(#[from] std::io::Error),
    /// The fixture's roster does not describe a valid secret sharing.
    #[error("the roster is no sharing: {0}")]
    Sharing(#[from] symbolon_crypto::dealing::BadSharing),
    /// The cluster's roster history has an invalid step.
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
    /// A client could not be created or could not connect.
    #[error("a client does not connect: {0}")]
    Client(String),
    /// An expected event did not happen in time.
    #[error("{what} did not happen within {within_s} s of virtual time")]
    Late {
        /// A description of the expected event.
        what: &'static str,
        /// How long the run waited for the event, in virtual seconds.
        within_s: u64,
    },
}
