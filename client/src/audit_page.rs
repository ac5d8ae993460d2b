//! Fetches parts of one node's audit log. [`crate::audit`] verifies them.

use crate::client::Client;
use crate::error::{Error, Misdeed};
use crate::hello::Boot;
use crate::node::Failure;
use crate::query::{ask, encode};
use bytes::Bytes;
use symbolon_crypto::Hash;
use symbolon_wire::limits::AUDIT_PAGE_MAX;
use symbolon_wire::v1::request::Kind;
use symbolon_wire::{Code, v1};

/// A part of an audit log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AuditRange {
    /// The audit entries that start at a given index.
    From {
        /// The first index.
        index: u64,
        /// Maximum number of leaves, at most [`AUDIT_PAGE_MAX`].
        limit: u32,
    },
    /// The last leaves of the log.
    Tail {
        /// Maximum number of leaves, at most [`AUDIT_PAGE_MAX`].
        limit: u32,
    },
}

/// A range of entries from a node's audit log, as the node sent it. Only the keys of the node's boots are verified;
/// [`crate::audit`] verifies the rest.
#[derive(Debug, Clone)]
pub struct AuditPage {
    /// The node that sent the page.
    pub node: u16,
    /// Index of the first leaf.
    pub from: u64,
    /// Encoded [`v1::AuditLeaf`]s.
    pub leaves: Vec<Bytes>,
    /// The audit log's latest checkpoint: its size and Merkle root, as a note that the node has signed.
    pub checkpoint: Bytes,
    /// The boots of the node that have signed its audit log. The node's identity key certifies the keys of each.
    pub boots: Vec<Boot>,
    /// The signed statements from which `boots` was verified, as the node sent them.
    pub statements: Vec<v1::BootKeys>,
    /// The hashes of archived leaves. The node sends these instead of the leaves if it does not currently have the
    /// archive.
    pub archived: Vec<Hash>,
    /// The gaps that restores have left in the log, whether or not operators have recorded them, according to the node.
    /// Only [`Client::audit_entries`] returns them, and only for [`AuditRange::Tail`].
    pub gaps: Vec<v1::AuditGap>,
}

impl Client {
    /// Returns the number of entries in one node's audit log. This request adds no entry.
    ///
    /// # Errors
    /// The node's own errors.
    pub async fn audit_size(&self, node: u16) -> Result<u64, Error> {
        Ok(self.node_status(node).await?.audit_size)
    }

    /// Returns the status of one node. This request adds no audit entry.
    ///
    /// # Errors
    /// The node's own errors.
    pub async fn node_status(&self, node: u16) -> Result<v1::StatusReply, Error> {
        self.inner().ask_node(node, Kind::Status(v1::StatusRequest {})).await
    }

    /// Fetches a part of one node's audit log.
    ///
    /// # Errors
    /// The node's own errors; [`Code::NotTheNode`] if a boot statement does not verify; [`Code::Usage`] for a node that
    /// the roster does not have.
    pub async fn audit(&self, node: u16, range: AuditRange) -> Result<AuditPage, Error> {
        self.audit_page(node, range, false).await
    }

    /// Like [`Client::audit`], for readers that do not verify the log, so the page may lack the checkpoint and the boots.
    /// A restored node answers even before operators have recorded its gap, and a frozen node answers operators.
    ///
    /// # Errors
    /// As for [`Client::audit`].
    pub async fn audit_entries(&self, node: u16, range: AuditRange) -> Result<AuditPage, Error> {
        self.audit_page(node, range, true).await
    }

    async fn audit_page(&self, node: u16, range: AuditRange, entries_only: bool) -> Result<AuditPage, Error> {
        let inner = self.inner();
        let unknown_node_error = || Error::new(Code::Usage, format!("the roster has no node {node}"));
        let target = inner.node(node).ok_or_else(unknown_node_error)?;
        let request = match range {
            AuditRange::From { index, limit } => v1::AuditRequest {
                from: index,
                limit: limit.min(AUDIT_PAGE_MAX),
                tail: false,
                entries_only,
            },
            AuditRange::Tail { limit } => v1::AuditRequest {
                from: 0,
                limit: limit.min(AUDIT_PAGE_MAX),
                tail: true,
                entries_only,
            },
        };
        let reply: v1::AuditReply = ask(target, encode(Kind::Audit(request)), inner.net.options.request_timeout)
            .await
            .map_err(Failure::into_error)?;
        let archived = reply.archived.iter().map(|hash| Hash::try_from(hash.as_ref()));
        let not_an_answer = |_| Error::at_fault(node, Misdeed::NotAnAnswer);
        let archived: Vec<Hash> = archived.collect::<Result<_, _>>().map_err(not_an_answer)?;
        let entries = reply.leaves.len() + archived.len();
        let too_many = entries > usize::try_from(request.limit).unwrap_or(usize::MAX);
        let mixes_leaves_and_hashes = !reply.leaves.is_empty() && !archived.is_empty();
        let overflows = reply.from.checked_add(entries as u64).is_none();
        if mixes_leaves_and_hashes || too_many || overflows || (!request.tail && reply.from != request.from) {
            return Err(Error::at_fault(node, Misdeed::NotAnAnswer));
        }
        let boots = reply
            .boots
            .iter()
            .map(|statement| Boot::verify_under(&inner.net.rosters, node, statement));
        let boots = boots
            .collect::<Result<_, _>>()
            .map_err(|error| Error::at_fault(node, Misdeed::NotTheNode).because(error.to_string()))?;
        Ok(AuditPage {
            node,
            from: reply.from,
            leaves: reply.leaves,
            checkpoint: reply.checkpoint,
            boots,
            statements: reply.boots,
            archived,
            gaps: reply.gaps,
        })
    }
}
