//! Each principal's temporary access: pending requests, approvals and suspensions, and the reasons for denials. The
//! nodes' direct answers and the audit logs each know a part of this.

use std::collections::{BTreeMap, BTreeSet};

use symbolon_audit::events::request_name;
use symbolon_client::Code;
use symbolon_wire::v1::{Approval, Suspension};

use crate::access::is_expired;
use crate::request::LoggedRequest;
use crate::snapshot::Snapshot;

/// A principal's request for approval of one action.
#[derive(Debug, Clone, Default)]
pub struct PendingApproval {
    /// The id that `symbolon approve` takes.
    pub id: String,
    /// The name of the principal that asks.
    pub principal: String,
    /// The requested action.
    pub action: String,
    /// The requested paths.
    pub paths: BTreeSet<String>,
    /// The path that it asked for first.
    pub first_path: String,
    /// The purpose that it stated for that path.
    pub purpose: String,
    /// Whether it stated a different purpose for another path.
    pub has_other_purposes: bool,
    /// When the principal first asked, in Unix milliseconds.
    pub since_ms: u64,
    /// The node whose log is the only evidence of the request, if that is so.
    pub only_node: Option<u16>,
}

/// Why a request was denied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DenialReason {
    /// The principal was suspended, entirely or from this path.
    Suspended,
    /// The principal's registration had expired.
    Expired,
    /// The client's key was never registered, or no longer counts.
    InvalidIdentity,
    /// This `forbid` policy applied, given as its line in the audit entry.
    Forbidden(String),
    /// A policy permitted the request, but it lacked something else.
    UnmetCondition,
    /// No policy permitted the request.
    NoPolicy,
    /// No policy permitted the request, or the principal was suspended. Audit entries do not tell these apart, and the
    /// suspensions of that time are not known.
    NoPolicyOrSuspended,
}

impl DenialReason {
    /// Returns the reason as a sentence.
    pub fn describe(&self) -> String {
        match self {
            Self::Suspended => "It was suspended.".to_owned(),
            Self::Expired => "Its registration had expired.".to_owned(),
            Self::InvalidIdentity => "Its identity was unknown, expired, suspended, removed or replaced.".to_owned(),
            Self::Forbidden(line) => format!("A policy forbids it: {}.", line.trim_start_matches("forbid ")),
            Self::UnmetCondition => {
                "A policy permits it, but something else is missing, such as a person's consent.".to_owned()
            }
            Self::NoPolicy => "No policy permits it.".to_owned(),
            Self::NoPolicyOrSuspended => "No policy permitted it, or it was suspended.".to_owned(),
        }
    }
}

impl Snapshot {
    /// Returns the requests that wait for an approval, oldest first.
    pub fn pending_approvals(&self) -> Vec<PendingApproval> {
        let mut by_id: BTreeMap<(String, String), PendingApproval> = BTreeMap::new();
        let mut add = |pending: PendingApproval| {
            let known = by_id.entry((pending.id.clone(), pending.principal.clone()));
            let known = known.or_insert_with(|| pending.clone());
            known.has_other_purposes |= known.first_path != pending.first_path && known.purpose != pending.purpose;
            if pending.since_ms < known.since_ms {
                (known.since_ms, known.first_path, known.purpose) =
                    (pending.since_ms, pending.first_path, pending.purpose);
            }
            known.paths.extend(pending.paths);
            known.only_node = known.only_node.and(pending.only_node);
        };
        for attempt in self.attempts.value().into_iter().flatten() {
            add(PendingApproval {
                id: request_name(&attempt.holder, &attempt.action),
                principal: attempt.holder_name.clone(),
                action: attempt.action.clone(),
                paths: [attempt.path.clone()].into(),
                first_path: attempt.path.clone(),
                purpose: attempt.purpose.clone(),
                has_other_purposes: false,
                since_ms: attempt.first_ms,
                only_node: None,
            });
        }
        let activities = self
            .activity
            .value()
            .into_iter()
            .flat_map(|activity| activity.principals.values());
        for (_, series) in activities.flat_map(|activity| activity.pending.iter()) {
            let request = &series.last;
            if !self.changes.is_decided(request) {
                add(PendingApproval {
                    id: request_name(&request.principal_id, &request.action),
                    principal: request.principal.clone(),
                    action: request.action.clone(),
                    paths: [request.resource.clone()].into(),
                    first_path: request.resource.clone(),
                    purpose: request.purpose.clone(),
                    has_other_purposes: false,
                    since_ms: series.first_ms,
                    only_node: request.only_node(),
                });
            }
        }
        let mut pending: Vec<PendingApproval> = by_id.into_values().collect();
        pending.retain(|pending| !self.is_suspended(&pending.principal) && !self.is_removed(&pending.principal));
        pending.sort_by_key(|pending| pending.since_ms);
        pending
    }

    /// Returns the active approvals and refusals, each with the name of its holder.
    pub fn approvals(&self) -> Vec<(String, Approval)> {
        let mut approvals = Vec::new();
        for holder in self.holders.value().into_iter().flatten() {
            let active = holder
                .approvals
                .iter()
                .filter(|approval| approval.until_ms > self.now_ms);
            approvals.extend(active.map(|approval| (holder.name.clone(), approval.clone())));
        }
        // Logs give times in seconds.
        let key = |holder: &str, approval: &Approval| {
            (
                holder.to_owned(),
                approval.approver_name.clone(),
                approval.until_ms / 1000,
            )
        };
        let reported: BTreeSet<_> = approvals
            .iter()
            .map(|(holder, approval)| key(holder, approval))
            .collect();
        for holder in self.changes.principals().filter(|holder| !self.is_removed(holder)) {
            let logged = self.changes.approvals(holder, self.now_ms).into_iter();
            let others = logged.filter(|approval| !reported.contains(&key(holder, approval)));
            approvals.extend(others.map(|approval| (holder.to_owned(), approval)));
        }
        approvals.sort_by_key(|(_, approval)| approval.until_ms);
        approvals
    }

    /// Returns the active suspensions of a principal.
    pub fn suspensions(&self, name: &str) -> Vec<Suspension> {
        let mut suspensions = match self.principal(name) {
            Some(principal) => {
                // A suspension from everything without an end is only a flag.
                let has_full_suspension = principal
                    .suspensions
                    .iter()
                    .any(|suspension| suspension.path.is_empty());
                let indefinite = (principal.suspended && !has_full_suspension).then(Suspension::default);
                principal.suspensions.iter().cloned().chain(indefinite).collect()
            }
            None if self.is_removed(name) => Vec::new(),
            None => {
                let logged = self.changes.suspensions(name).into_iter();
                logged.map(|(_, suspension)| suspension).collect::<Vec<_>>()
            }
        };
        suspensions.retain(|suspension| suspension.lasts(self.now_ms));
        suspensions
    }

    /// Returns whether a principal is suspended from everything.
    pub fn is_suspended(&self, name: &str) -> bool {
        self.suspensions(name)
            .iter()
            .any(|suspension| suspension.path.is_empty())
    }

    /// Returns whether `name` is that of a registered principal that no longer exists. Jobs are never registered.
    pub fn is_removed(&self, name: &str) -> bool {
        name.starts_with("spiffe://") && self.principals.value().is_some() && self.principal(name).is_none()
    }

    /// Returns whether a principal was suspended from `path` at `time_ms`, as far as that is known.
    pub(crate) fn was_suspended(&self, name: &str, path: &str, time_ms: u64) -> bool {
        let logged = self.changes.suspensions(name);
        let applies = |suspension: &Suspension| suspension.covers(path) && suspension.lasts(time_ms);
        let is_logged = |active: &Suspension| {
            let is_same =
                |other: &Suspension| other.path == active.path && other.until_ms / 1000 == active.until_ms / 1000;
            logged.iter().any(|(_, other)| is_same(other))
        };
        // An active suspension that is in no searched log has begun before the searched period.
        let is_within_history = time_ms >= self.history_since_ms();
        let is_older = |active: &Suspension| is_within_history && !is_logged(active) && applies(active);
        logged
            .iter()
            .any(|(start_ms, suspension)| *start_ms <= time_ms && applies(suspension))
            || self.suspensions(name).iter().any(is_older)
    }

    /// Returns the time from which suspensions are known.
    fn history_since_ms(&self) -> u64 {
        let window_start_ms = self.now_ms.saturating_sub(crate::activity::WINDOW_MS);
        let counted_since_ms = self.activity.value().and_then(|activity| activity.counted_since_ms);
        self.changes
            .complete_since_ms
            .or(counted_since_ms)
            .unwrap_or(window_start_ms)
    }

    /// Explains a denied request. An audit entry does not mention a suspension, so this compares their times.
    pub fn denial_reason(&self, request: &LoggedRequest) -> DenialReason {
        if self.was_suspended(&request.principal, &request.resource, request.time_ms) {
            return DenialReason::Suspended;
        }
        if request.code == Some(Code::UnknownKey) {
            return match self.principal(&request.principal) {
                Some(principal) if is_expired(principal, request.time_ms) => DenialReason::Expired,
                _ => DenialReason::InvalidIdentity,
            };
        }
        match request.policies.iter().find(|line| line.starts_with("forbid ")) {
            Some(line) => DenialReason::Forbidden(line.replace("  ", " ")),
            None if request.time_ms >= self.history_since_ms()
                && request.policies.iter().any(|line| line.starts_with("permit ")) =>
            {
                DenialReason::UnmetCondition
            }
            None if request.time_ms >= self.history_since_ms() => DenialReason::NoPolicy,
            None => DenialReason::NoPolicyOrSuspended,
        }
    }
}
