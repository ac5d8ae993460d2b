//! Requests for pages of this node's audit log (docs/specs/audit.md, "Reading the log").

use crate::answers::{Answer, RequestContext, fit_audit_page};
use crate::audit::Entries;
use crate::machine::ViewAdapter;
use crate::member::error;
use crate::release::unreadable_state_error;
use crate::{audit_gap, own_boots};
use symbolon_policy::Action;
use symbolon_wire::Code;
use symbolon_wire::limits::AUDIT_PAGE_MAX;
use symbolon_wire::v1::{self, response};

impl RequestContext<'_> {
    /// Returns a page of this node's audit log.
    pub(crate) async fn audit(&self, request: v1::AuditRequest) -> Answer {
        // A frozen node cannot decide by policy, but operators need its log to see what the other nodes lack.
        let state = self.member.serving_state();
        if state.is_contradicted() {
            let message = format!("node {}: {}", self.member.node, state.reason());
            // Its log can be exported, but must not count as one of those that show what the cluster has done since.
            if request.entries_only && self.member.is_rejected_as_lost() {
                return Err(error(Code::Booting, message, "see: symbolon status"));
            }
            if !self.is_operator() {
                return Err(error(Code::Frozen, message, "see: symbolon status"));
            }
            return Ok(response::Result::Audit(match request.entries_only {
                true => v1::AuditReply {
                    gaps: audit_gap::recorded(self.member).map_err(unreadable_state_error)?,
                    ..self.audit_entries(&request)?
                },
                // It cannot record a gap either, and it offers this checkpoint to no other node.
                false if self.has_only_a_gap() => self.entries_with_checkpoint(&request).await?,
                false => self.signed_audit_entries(&request).await?,
            }));
        }
        self.wait_until_current(0).await?;
        self.as_operator_or(Action::ReadAudit, |_| Ok(())).await?;
        let reply = match request.entries_only {
            true => self.audit_entries_and_gaps(&request)?,
            false => self.signed_audit_entries(&request).await?,
        };
        self.answer_if_operator_or_still_allowed(Action::ReadAudit, |_| Ok(()))
            .await?;
        Ok(response::Result::Audit(reply))
    }

    /// Returns entries with a checkpoint that covers them, and the boots that verify both.
    async fn signed_audit_entries(&self, request: &v1::AuditRequest) -> Result<v1::AuditReply, v1::Error> {
        self.require_intact_audit_log()?;
        self.entries_with_checkpoint(request).await
    }

    /// Returns whether this node's log has lost entries, without being forked.
    fn has_only_a_gap(&self) -> bool {
        let is_contradicted = self.require_intact_audit_log().is_err();
        let contradiction = self.member.audit_witness.contradiction();
        is_contradicted && contradiction.is_some_and(|contradiction| contradiction.rollback.is_some())
    }

    async fn entries_with_checkpoint(&self, request: &v1::AuditRequest) -> Result<v1::AuditReply, v1::Error> {
        let checkpoint = self.member.audit.checkpoint(&self.member.boot).await;
        let checkpoint = checkpoint.map_err(audit_log_error)?;
        let reader = self.member.store.reader();
        let boots = own_boots::all(&self.member.local, &ViewAdapter::new(&reader), self.member.node);
        Ok(v1::AuditReply {
            checkpoint,
            boots: boots.map_err(unreadable_state_error)?,
            ..self.audit_entries(request)?
        })
    }

    /// Returns entries even if the log has a gap that is not recorded yet. This signs nothing, so it cannot contradict an
    /// earlier checkpoint.
    fn audit_entries_and_gaps(&self, request: &v1::AuditRequest) -> Result<v1::AuditReply, v1::Error> {
        let contradiction = self.member.audit_witness.contradiction();
        if contradiction.is_some_and(|contradiction| contradiction.rollback.is_none()) {
            self.require_intact_audit_log()?;
        }
        let mut reply = self.audit_entries(request)?;
        if request.tail {
            reply.gaps = audit_gap::recorded(self.member).map_err(unreadable_state_error)?;
            reply
                .gaps
                .extend(audit_gap::unrecorded(self.member).map_err(audit_log_error)?);
        }
        Ok(reply)
    }

    fn audit_entries(&self, request: &v1::AuditRequest) -> Result<v1::AuditReply, v1::Error> {
        let limit = u64::from(request.limit.clamp(1, AUDIT_PAGE_MAX));
        let size = self.member.audit.durable_size();
        let from = if request.tail {
            size.saturating_sub(limit)
        } else {
            request.from
        };
        let mut reply = v1::AuditReply {
            from,
            ..v1::AuditReply::default()
        };
        let entries = self.member.audit.entries(from, limit.min(size.saturating_sub(from)));
        match entries.map_err(audit_log_error)? {
            Entries::Leaves(leaves) => {
                let (skipped, leaves) = fit_audit_page(leaves, request.tail);
                reply.from += skipped;
                reply.leaves = leaves;
            }
            Entries::Archived(hashes) => reply.archived = hashes,
        }
        Ok(reply)
    }
}

fn audit_log_error(fault: impl std::fmt::Display) -> v1::Error {
    error(Code::Internal, fault.to_string(), "see the node's log")
}
