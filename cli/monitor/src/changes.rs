//! The approvals and suspensions that the audit logs record. Nodes report an approval only to those who could give it,
//! and a suspension only while it lasts, so the logs supply the rest.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use symbolon_audit::changes::{parse_suspension, parse_time};
use symbolon_audit::follow::Entry;
use symbolon_wire::rights::MINUTES_MAX;
use symbolon_wire::v1::{Approval, Approved, AuditLeaf, Suspension};

use crate::request::LoggedRequest;

/// How far back the logs are searched for changes, in milliseconds. No approval lasts longer.
pub(crate) const HISTORY_MS: u64 = MINUTES_MAX * 60_000;
/// The maximum number of changes that are kept for one principal.
const CHANGES_PER_PRINCIPAL_MAX: usize = 200;
/// The maximum number of changes that are kept for one log while too few other logs confirm them.
const UNCONFIRMED_MAX: usize = 2_000;
/// The maximum number of principals for which changes are kept.
const PRINCIPALS_MAX: usize = 10_000;
/// The actions whose audit entries describe approvals and suspensions.
const ACTIONS: [&str; 5] = ["approve", "refuse", "withdraw", "suspendAgent", "changeAgent"];

/// A change of one principal's access.
#[derive(Debug, Clone, PartialEq)]
enum Change {
    /// An approver has approved or refused access.
    Decision(Approval),
    /// An approver or the holder has withdrawn approvals: these items, or all if there are none.
    Withdrawal {
        author: String,
        items: Vec<Approved>,
    },
    Suspension(Suspension),
    Resumption,
}

/// What nodes must agree on about a change. The order is that of the replicated log.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct ChangeKey {
    state_index: u64,
    request_hash: Bytes,
    /// The author, the action, the changed principal and the description.
    content: [String; 4],
}

#[derive(Debug, Clone)]
struct LoggedChange {
    change: Change,
    /// When each node has logged the change, in Unix milliseconds.
    times_by_node: BTreeMap<u16, u64>,
}

impl LoggedChange {
    /// Returns the median of the nodes' times.
    fn time_ms(&self) -> u64 {
        let mut times: Vec<u64> = self.times_by_node.values().copied().collect();
        times.sort_unstable();
        times.get(times.len() / 2).copied().unwrap_or_default()
    }
}

/// The confirmed changes of one principal.
type Timeline = BTreeMap<ChangeKey, LoggedChange>;

/// The recent approvals and suspensions of all principals. A change counts only if t logs have it, so that one node
/// can neither invent an approval nor explain denials away.
#[derive(Debug, Clone, Default)]
pub struct Changes {
    timelines: BTreeMap<String, Timeline>,
    /// The changes that fewer than t logs have, with their times. Each node can displace only its own.
    unconfirmed: BTreeMap<u16, VecDeque<(ChangeKey, u64)>>,
    threshold: usize,
    /// The time from which all changes are known, once the search through the earlier logs has finished.
    pub complete_since_ms: Option<u64>,
}

impl Changes {
    pub(crate) fn new(threshold: usize) -> Self {
        Self {
            threshold,
            ..Self::default()
        }
    }

    /// Returns the entries that may describe changes, each as a request of its own.
    pub(crate) fn select(entries: &[Entry]) -> Vec<LoggedRequest> {
        let is_relevant = |leaf: &AuditLeaf| leaf.source.is_empty() && ACTIONS.contains(&leaf.action.as_str());
        let relevant = entries.iter().filter(|entry| is_relevant(&entry.leaf));
        relevant
            .filter_map(|entry| LoggedRequest::from_entries(std::slice::from_ref(entry)))
            .collect()
    }

    /// Adds a request if it is a change. The same change may be added several times, and in any order.
    pub(crate) fn add(&mut self, request: &LoggedRequest) {
        let Some(change) = parse_change(request) else { return };
        let key = ChangeKey {
            state_index: request.state_index,
            request_hash: request.request_hash.clone(),
            content: [&request.principal, &request.action, &request.resource, &request.purpose].map(String::clone),
        };
        let mut times_by_node: BTreeMap<u16, u64> = request
            .nodes()
            .into_iter()
            .map(|node| (node, request.time_ms))
            .collect();
        if let Some(logged) = self
            .timelines
            .get_mut(&request.resource)
            .and_then(|timeline| timeline.get_mut(&key))
        {
            return logged.times_by_node.extend(times_by_node);
        }
        for (node, reports) in &mut self.unconfirmed {
            let position = reports.iter().position(|(other, _)| *other == key);
            times_by_node.extend(
                position
                    .and_then(|position| reports.remove(position))
                    .map(|(_, time_ms)| (*node, time_ms)),
            );
        }
        if times_by_node.len() < self.threshold {
            for (node, time_ms) in times_by_node {
                let reports = self.unconfirmed.entry(node).or_default();
                reports.push_front((key.clone(), time_ms));
                reports.truncate(UNCONFIRMED_MAX);
            }
        } else if self.timelines.len() < PRINCIPALS_MAX || self.timelines.contains_key(&request.resource) {
            let timeline = self.timelines.entry(request.resource.clone()).or_default();
            timeline.insert(key, LoggedChange { change, times_by_node });
            if timeline.len() > CHANGES_PER_PRINCIPAL_MAX {
                timeline.pop_first();
            }
        }
    }

    /// Returns the names of the principals that have changes.
    pub(crate) fn principals(&self) -> impl Iterator<Item = &str> {
        self.timelines.keys().map(String::as_str)
    }

    fn confirmed(&self, principal: &str) -> impl Iterator<Item = (u64, &LoggedChange)> {
        let timeline = self.timelines.get(principal).into_iter().flatten();
        timeline.map(|(key, logged)| (key.state_index, logged))
    }

    /// Returns the approvals and refusals of a principal that have neither expired nor been withdrawn.
    pub(crate) fn approvals(&self, holder: &str, now_ms: u64) -> Vec<Approval> {
        let mut approvals: Vec<Approval> = Vec::new();
        for (_, logged) in self.confirmed(holder) {
            match &logged.change {
                Change::Decision(new) => {
                    for old in approvals
                        .iter_mut()
                        .filter(|old| old.approver_name == new.approver_name)
                    {
                        old.what
                            .retain(|item| !new.what.iter().any(|new_item| new_item.includes(item)));
                    }
                    approvals.push(new.clone());
                }
                Change::Withdrawal { author, items } => {
                    let may_withdraw =
                        |old: &&mut Approval| old.approver_name == *author || author == holder && !old.refused;
                    let overlaps =
                        |item: &Approved| items.iter().any(|other| other.includes(item) || item.includes(other));
                    for old in approvals.iter_mut().filter(may_withdraw) {
                        old.what.retain(|item| !items.is_empty() && !overlaps(item));
                    }
                }
                Change::Suspension(_) | Change::Resumption => {}
            }
        }
        approvals.retain(|approval| !approval.what.is_empty() && approval.until_ms > now_ms);
        approvals
    }

    /// Returns whether an approver has decided on a request after it was made.
    pub(crate) fn is_decided(&self, request: &LoggedRequest) -> bool {
        let covers = |item: &Approved| item.covers(&request.action, &request.resource, false);
        self.confirmed(&request.principal).any(|(index, logged)| {
            index > request.state_index
                && matches!(&logged.change, Change::Decision(decision) if decision.what.iter().any(covers))
        })
    }

    /// Returns the suspensions of a principal, each with the time of its start. If the principal was resumed earlier
    /// than a suspension would have expired, that is the suspension's end.
    pub(crate) fn suspensions(&self, principal: &str) -> Vec<(u64, Suspension)> {
        let mut suspensions: Vec<(u64, Suspension)> = Vec::new();
        for (_, logged) in self.confirmed(principal) {
            match &logged.change {
                Change::Suspension(suspension) => suspensions.push((logged.time_ms(), suspension.clone())),
                Change::Resumption => {
                    for (_, suspension) in suspensions.iter_mut().filter(|(_, old)| old.lasts(logged.time_ms())) {
                        suspension.until_ms = logged.time_ms();
                    }
                }
                Change::Decision(_) | Change::Withdrawal { .. } => {}
            }
        }
        suspensions
    }
}

/// Parses the description that nodes put into the purpose of a change's audit entry (docs/specs/audit.md).
fn parse_change(request: &LoggedRequest) -> Option<Change> {
    if !request.is_allowed || !request.source.is_empty() {
        return None;
    }
    let text = request.purpose.as_str();
    match request.action.as_str() {
        "approve" | "refuse" => {
            let (items, rest) = text.split_once("; until ")?;
            let (until, reason) = rest.split_once("; ").unwrap_or((rest, ""));
            Some(Change::Decision(Approval {
                approver: request.principal_id.clone(),
                approver_name: request.principal.clone(),
                what: parse_items(items),
                since_ms: request.time_ms,
                until_ms: parse_time(until)?,
                reason: reason.to_owned(),
                refused: request.action == "refuse",
            }))
        }
        "withdraw" => Some(Change::Withdrawal {
            author: request.principal.clone(),
            items: parse_items(text.split("; ").next()?),
        }),
        "suspendAgent" => parse_suspension(text).map(Change::Suspension),
        "changeAgent" => text.starts_with("resumed").then_some(Change::Resumption),
        _ => None,
    }
}

/// Parses what [`Approved::in_words`] has formatted.
fn parse_items(text: &str) -> Vec<Approved> {
    let mut items = Vec::new();
    let mut action = "";
    for part in text.split(", ").filter(|part| !part.is_empty()) {
        let path;
        (action, path) = part.split_once(' ').unwrap_or((action, part));
        items.push(Approved {
            action: action.to_owned(),
            path: path.trim_end_matches('/').to_owned(),
            folder: path.ends_with('/'),
        });
    }
    items
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_data::{BOT, IN_AN_HOUR, NOW_MS, change};

    fn approved(changes: &Changes, now_ms: u64) -> Vec<String> {
        let approvals = changes.approvals(BOT, now_ms);
        approvals
            .iter()
            .map(|approval| Approved::in_words(&approval.what))
            .collect()
    }

    #[test]
    fn an_approval_lasts_until_it_expires_or_is_withdrawn() {
        let items = "read prod/db/, prod/key, write prod/log";
        let mut changes = Changes::new(2);
        changes.add(&change(
            5,
            "approve",
            &format!("{items}; until {IN_AN_HOUR}; see INC-7; until noon"),
        ));
        assert_eq!(approved(&changes, NOW_MS), [items]);
        assert_eq!(changes.approvals(BOT, NOW_MS)[0].reason, "see INC-7; until noon");
        assert_eq!(approved(&changes, NOW_MS + 3_600_000), [""; 0]);
        changes.add(&change(6, "withdraw", "read prod/db/password"));
        assert_eq!(approved(&changes, NOW_MS), ["read prod/key, write prod/log"]);
        changes.add(&change(7, "withdraw", ""));
        assert_eq!(approved(&changes, NOW_MS), [""; 0]);
    }

    #[test]
    fn a_change_in_only_one_log_does_not_count() {
        let in_log = |node| LoggedRequest {
            entries: vec![(node, 9)],
            ..change(5, "approve", &format!("read prod/key; until {IN_AN_HOUR}"))
        };
        let mut changes = Changes::new(2);
        changes.add(&in_log(3));
        changes.add(&in_log(3));
        assert_eq!(approved(&changes, NOW_MS), [""; 0]);
        changes.add(&in_log(1));
        assert_eq!(approved(&changes, NOW_MS), ["read prod/key"]);
    }

    #[test]
    fn one_node_can_neither_alter_nor_displace_a_change() {
        let in_log = |node, state_index, path: &str| LoggedRequest {
            entries: vec![(node, 9)],
            ..change(state_index, "approve", &format!("read {path}; until {IN_AN_HOUR}"))
        };
        let mut changes = Changes::new(2);
        changes.add(&in_log(1, 5, "prod/"));
        changes.add(&in_log(2, 5, "prod/key"));
        for state_index in 6..=6 + UNCONFIRMED_MAX as u64 {
            changes.add(&in_log(1, state_index, "prod/"));
        }
        changes.add(&in_log(3, 5, "prod/key"));
        assert_eq!(approved(&changes, NOW_MS), ["read prod/key"]);
        assert_eq!(changes.unconfirmed[&1].len(), UNCONFIRMED_MAX);
    }
}
