//! Notifies programs that their permissions have changed, and shows approvers who is waiting for them
//! (docs/contributing/design/approvals.md). These requests leave no audit entry, because attempts and approvals have
//! their own.

use crate::answers::{Answer, RequestContext};
use crate::attempts::Attempts;
use crate::member::{Member, error, unrecorded_refusal_error};
use crate::requests::Client;
use crate::secrets_per_hour::SecretsPerHour;
use crate::watchers::Watchers;
use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::time::Duration;
use symbolon_crypto::enc::sha256;
use symbolon_custody::caller::Caller;
use symbolon_custody::gate::{self, DecisionContext, expiry_time_ms};
use symbolon_policy::Action;
use symbolon_state::approvals::{ActiveApproval, grants};
use symbolon_state::records::PrincipalRecord;
use symbolon_state::{Fault, Subject, audiences, ca_keys, certificates, query, signing_keys};
use symbolon_wire::Code;
use symbolon_wire::ids::PrincipalId;
use symbolon_wire::limits::{RESPONSE_BYTES_MAX, WATCH_WAIT_MS_MAX};
use symbolon_wire::rights::{EXTENSION_MARK, has_mark};
use symbolon_wire::v1::{self, response};
use tokio::sync::watch::Sender;
use tokio::time::{Instant, sleep, sleep_until};

/// The maximum number of requests that may wait for a permission change under one client's public key. It is high
/// because many programs may run as one agent.
const WAITING_PER_KEY_MAX: usize = 2_048;
/// The minimum time between two permission checks for a request that waits for a permission change.
const RECHECK_DELAY: Duration = Duration::from_millis(50);
/// The delay between the permission checks of long-poll requests that one permission change wakes together. Spreading
/// the checks out keeps them from starving reads of secrets.
const WAKE_SPACING: Duration = Duration::from_micros(100);
/// The number of principals that are read from the replicated state at a time, when the node lists those that have
/// approvals.
const PRINCIPALS_PER_BATCH: usize = 1_000;

/// The state with which a node notifies clients that their permissions have changed, and shows approvers who is waiting
/// for them.
#[derive(Default)]
pub(crate) struct PermissionEvents {
    /// The channel that signals when any principal's permissions may have changed.
    changed: Sender<()>,
    /// A counter of the audit events that approvers and auditors are notified of.
    event_count: Sender<u64>,
    /// The number of requests that are waiting for a permission change, by the client's public key.
    waiting: Arc<Watchers>,
    pub(crate) attempts: Mutex<Attempts>,
    volume: Mutex<SecretsPerHour>,
}

impl PermissionEvents {
    /// Wakes all requests that wait for a permission change.
    pub(crate) fn notify_changed(&self) {
        self.changed.send_replace(());
    }

    /// Notifies approvers and auditors that the audit log has a new entry for their attention, such as a request that
    /// lacks approvals.
    pub(crate) fn notify_audit_event(&self) {
        self.event_count.send_modify(|count| *count += 1);
    }

    /// Notifies approvers and auditors of the access decision in the audit entry `leaf`, if it is flagged for their
    /// attention or was denied for lack of approvals. `missing` is the number of approvals that are still needed. A
    /// retry of the same request causes no new notification.
    pub(crate) fn handle_notable_decision(&self, leaf: v1::AuditLeaf, missing: u32) {
        if missing == 0 || self.attempts.lock().record(leaf, missing) {
            self.notify_audit_event();
        }
    }
}

impl Member {
    /// Counts a client's request for the secret at `path`, if any, and returns how many different secrets it has
    /// requested in this hour (`context.secrets` in policies). Nothing is counted unless a policy uses that value.
    pub(crate) fn count_requested_secrets(&self, client: &Client, path: Option<&str>) -> u32 {
        let published = self.published.load();
        match published.policies.counts_secrets() && crate::requests::is_registered(self, client) {
            true => self
                .permission_events
                .volume
                .lock()
                .count(&client.key, path, published.log_time_ms),
            false => 0,
        }
    }
}

/// A caller's permissions at one moment.
struct PermissionSnapshot {
    /// A hash of everything that determines the permissions, which the client sends back to detect changes.
    digest: Bytes,
    /// The time until the caller's permissions next change because something, such as an approval, expires.
    expires_in: Option<Duration>,
    /// Whether the caller is notified of events for approvers and auditors.
    receives_events: bool,
}

impl RequestContext<'_> {
    /// Runs `answer` for the active principal behind the request, and fails if there is none.
    pub(crate) fn with_caller<T>(
        &self,
        answer: impl FnOnce(&DecisionContext<'_>, &Caller) -> Result<T, Fault>,
    ) -> Result<T, v1::Error> {
        let result =
            self.with_context(
                |context| match Caller::require(context, &self.client.key, self.login.as_deref())? {
                    Ok(caller) => answer(context, &caller).map(Ok),
                    Err(refusal) => Ok(Err(refusal)),
                },
            );
        result?.map_err(unrecorded_refusal_error)
    }

    /// Waits until the caller's permissions differ from the digest in the request, or until the wait times out, and
    /// returns the current digest.
    pub(crate) async fn wait_for_permission_change(&self, request: v1::RightsRequest) -> Answer {
        let events = &self.member.permission_events;
        let deadline = Instant::now() + Duration::from_millis(request.wait_ms.min(WATCH_WAIT_MS_MAX).into());
        let mut changed = events.changed.subscribe();
        let mut event_count = events.event_count.subscribe();
        let wake_window = WAKE_SPACING * u32::try_from(events.changed.receiver_count()).unwrap_or(u32::MAX);
        self.wait_until_current(0).await?;
        let slot = events.waiting.acquire_with_limit(&self.client.key, WAITING_PER_KEY_MAX);
        let _slot = slot.map_err(|_| {
            error(
                Code::Overloaded,
                "too many programs are waiting for permission changes",
                "ask again later",
            )
        })?;
        loop {
            let count = request.news.then(|| *event_count.borrow_and_update());
            let snapshot = self.with_caller(|context, caller| self.snapshot_permissions(context, caller, count))?;
            if snapshot.digest != request.known || Instant::now() >= deadline {
                return Ok(response::Result::Rights(v1::RightsReply { known: snapshot.digest }));
            }
            let expiry = snapshot
                .expires_in
                .and_then(|time| Instant::now().checked_add(time.max(RECHECK_DELAY)));
            tokio::select! {
                biased;
                _ = changed.changed() => {
                    let share = f64::from(self.client.key.first().copied().unwrap_or_default()) / 255.0;
                    sleep(RECHECK_DELAY + wake_window.mul_f64(share)).await;
                    changed.mark_unchanged();
                }
                _ = event_count.changed(), if snapshot.receives_events => sleep(RECHECK_DELAY).await,
                () = sleep_until(expiry.map_or(deadline, |expiry| expiry.min(deadline))) => {}
            }
        }
    }

    fn snapshot_permissions(
        &self,
        context: &DecisionContext<'_>,
        caller: &Caller,
        event_count: Option<u64>,
    ) -> Result<PermissionSnapshot, Fault> {
        let subject = &caller.subject;
        let mut parts = context.policies.hash().to_vec();
        // Programs must replace their tokens when another key signs, or when an audience changes.
        parts.extend(signing_keys::token_authority(context.view)?.signing);
        let audiences = audiences::all(context.view)?.audiences;
        parts.extend(audiences.iter().flat_map(|audience| audience.revision.to_be_bytes()));
        // They must also update their certificate files when the CA changes, or when their certificate is revoked.
        parts.extend(ca_keys::authority(context.view)?.revision.to_be_bytes());
        parts.extend(certificates::holder_revision(context.view, subject.id)?.to_be_bytes());
        let mut expiries = vec![subject.record.expires_ms];
        for principal in std::iter::once(subject).chain(subject.approvals.iter().map(|active| &active.approver)) {
            // A job's expiry is that of its token, which may be another at each node.
            parts.extend(
                PrincipalRecord {
                    expires_ms: 0,
                    ..principal.record.clone()
                }
                .encode_length_delimited_to_vec(),
            );
            for suspension in principal
                .suspensions
                .iter()
                .filter(|suspension| suspension.lasts(context.log_time_ms))
            {
                parts.extend(suspension.until_ms.to_be_bytes());
                expiries.push(suspension.until_ms);
            }
        }
        expiries.extend(subject.approvals.iter().map(|active| active.approval.until_ms));
        let event_count = event_count.filter(|_| {
            subject.is_approver() || gate::is_allowed_on_cluster(context, &self.asker(), caller, Action::ReadAudit)
        });
        parts.extend(event_count.into_iter().flat_map(u64::to_be_bytes));
        let earliest = expiries.into_iter().filter(|end| *end != 0).min();
        Ok(PermissionSnapshot {
            digest: Bytes::copy_from_slice(&sha256(&parts)),
            expires_in: earliest.map(|end| Duration::from_millis(end.saturating_sub(expiry_time_ms(context)))),
            receives_events: event_count.is_some(),
        })
    }

    /// Returns the denied access attempts that the caller may approve and has not approved yet.
    pub(crate) async fn attempts(&self) -> Answer {
        self.wait_until_current(0).await?;
        let attempts = self.with_caller(|context, Caller { subject, .. }| {
            if !subject.is_approver() {
                return Ok(None);
            }
            let all_attempts = self.member.permission_events.attempts.lock().list(context.log_time_ms);
            let level = query::feature_level(context.view)?;
            let mut holders = BTreeMap::new();
            let mut visible = Vec::new();
            for attempt in all_attempts {
                let Ok(id) = PrincipalId::parse(&attempt.holder) else {
                    continue;
                };
                let holder = match holders.entry(id) {
                    Entry::Occupied(entry) => entry.into_mut(),
                    Entry::Vacant(entry) => entry.insert(query::principal(context.view, id, expiry_time_ms(context))?),
                };
                let Some(Subject { record, approvals, .. }) = holder else {
                    continue;
                };
                let item = v1::Approved {
                    action: attempt.action.clone(),
                    path: attempt.path.clone(),
                    folder: false,
                };
                if awaits_decision(context, subject, &attempt, approvals)
                    && !subject.is_related_to(record, level)
                    && could_approve(context, subject, record, &item, level)
                {
                    visible.push(v1::Attempt {
                        owner: record.owner.clone(),
                        ..attempt
                    });
                }
            }
            Ok(Some(limit_to_response_size(visible)))
        })?;
        let attempts = attempts.ok_or_else(not_a_person_error)?;
        Ok(response::Result::Attempts(v1::AttemptsReply { attempts }))
    }

    /// Lists the principals that have an active approval, or only the principal that `request` names. Each comes with
    /// the information that an approver needs to sign an approval for it.
    pub(crate) async fn holders(&self, request: v1::HoldersRequest) -> Answer {
        self.wait_until_current(request.min_index).await?;
        let reply = self.with_caller(|context, Caller { subject, .. }| {
            let is_named = |record: &PrincipalRecord| {
                record.name == request.name || record.name.rsplit('/').next() == Some(&request.name)
            };
            let mut holders = Vec::new();
            let mut page = vec![subject.record.clone()];
            if subject.is_approver() {
                page = query::principals(context.view, &[], PRINCIPALS_PER_BATCH)?;
            } else if !request.name.is_empty() && !is_named(&subject.record) {
                return Ok(None);
            }
            loop {
                for record in page.iter().filter(|record| request.name.is_empty() || is_named(record)) {
                    let mut holder = holder_message(context, subject, record)?;
                    if request.name.is_empty() {
                        keep_active(context, record, &mut holder.approvals)?;
                    }
                    holders.extend(Some(holder).filter(|holder| is_named(record) || !holder.approvals.is_empty()));
                }
                match page.last().filter(|_| page.len() == PRINCIPALS_PER_BATCH) {
                    Some(last) => page = query::principals(context.view, &last.id, PRINCIPALS_PER_BATCH)?,
                    None => {
                        return Ok(Some(v1::HoldersReply {
                            holders: limit_to_response_size(holders),
                            state_index: context.state_index,
                        }));
                    }
                }
            }
        })?;
        reply.map(response::Result::Holders).ok_or_else(not_a_person_error)
    }
}

fn not_a_person_error() -> v1::Error {
    let next = "an operator registers a person: symbolon agent register --kind person";
    error(
        Code::Denied,
        "this identity belongs to a program, and only people approve",
        next,
    )
}

/// Returns whether `attempt` still needs a decision from `approver`. `approvals` are the active approvals of the
/// principal that made the attempt.
fn awaits_decision(
    context: &DecisionContext<'_>,
    approver: &Subject,
    attempt: &v1::Attempt,
    approvals: &[ActiveApproval],
) -> bool {
    let covers = |active: &&ActiveApproval| {
        let mut items = active.approval.what.iter();
        items.any(|item| item.covers(&attempt.action, &attempt.path, false))
    };
    let mut covering = approvals.iter().filter(covers);
    let is_own = |active: &ActiveApproval| active.approver.id == approver.id;
    if !has_mark(&attempt.purpose, EXTENSION_MARK) {
        return !covering.any(is_own);
    }
    // Once the approval has expired, it is too late to extend it.
    let expires_soon = |active: &ActiveApproval| active.approval.expires_soon(expiry_time_ms(context));
    covering.clone().any(expires_soon) && !covering.any(|active| is_own(active) && !expires_soon(active))
}

/// Removes from `approvals` those that do not currently count for the principal `holder`, such as approvals by a
/// suspended approver.
fn keep_active(
    context: &DecisionContext<'_>,
    holder: &PrincipalRecord,
    approvals: &mut Vec<v1::Approval>,
) -> Result<(), Fault> {
    if approvals.is_empty() {
        return Ok(());
    }
    let id = PrincipalId::parse(&holder.id).map_err(|_| Fault::InvariantViolated {
        rule: "a principal's record has a valid id",
    })?;
    let principal = query::principal(context.view, id, context.log_time_ms)?;
    let all_active = principal.map(|holder| holder.approvals).unwrap_or_default();
    approvals.retain_mut(|approval| {
        let key = |approval: &v1::Approval| (approval.approver.clone(), approval.since_ms, approval.refused);
        let Some(active) = all_active.iter().find(|active| key(&active.approval) == key(approval)) else {
            return false;
        };
        approval
            .what
            .retain(|item| active.counts(context.policies, holder, item, context.log_time_ms));
        !approval.what.is_empty()
    });
    Ok(())
}

fn could_approve(
    context: &DecisionContext<'_>,
    caller: &Subject,
    holder: &PrincipalRecord,
    item: &v1::Approved,
    level: u32,
) -> bool {
    let now_ms = context.log_time_ms;
    caller.suspension(&item.path, now_ms).is_none()
        && caller
            .may_approve(context.policies, holder, item, (now_ms, 1), level)
            .allowed()
}

fn holder_message(
    context: &DecisionContext<'_>,
    caller: &Subject,
    record: &PrincipalRecord,
) -> Result<v1::Holder, Fault> {
    let v1::Grants {
        revision,
        mut approvals,
        ..
    } = grants(record)?;
    let level = query::feature_level(context.view)?;
    approvals.retain_mut(|approval| {
        if ![&record.id, &approval.approver].contains(&&caller.record.id) {
            approval
                .what
                .retain(|item| could_approve(context, caller, record, item, level));
        }
        approval.until_ms > context.log_time_ms && !approval.what.is_empty()
    });
    Ok(v1::Holder {
        id: record.id.clone(),
        name: record.name.clone(),
        owner: record.owner.clone(),
        revision,
        approvals,
    })
}

/// Keeps as many items as fit in one response.
fn limit_to_response_size<T: Message>(mut items: Vec<T>) -> Vec<T> {
    let mut bytes = 0;
    items.retain(|item| {
        bytes += item.encoded_len();
        bytes <= RESPONSE_BYTES_MAX / 2
    });
    items
}
