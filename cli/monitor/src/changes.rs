//! The approvals and suspensions that the audit logs record. Nodes report an approval only to those who could give it,
//! and a suspension only while it lasts, so the logs supply the rest.

use std::collections::{BTreeMap, BTreeSet};
use std::time::UNIX_EPOCH;

use bytes::Bytes;
use symbolon_cli_common::times::ms;
use symbolon_wire::rights::MINUTES_MAX;
use symbolon_wire::v1::{Approval, Approved, AuditLeaf, Suspension};

use crate::request::LoggedRequest;

/// How far back the logs are searched for changes, in milliseconds. No approval lasts longer.
pub(crate) const HISTORY_MS: u64 = MINUTES_MAX * 60_000;
/// The maximum number of changes that are kept for one principal.
const CHANGES_PER_PRINCIPAL_MAX: usize = 200;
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

#[derive(Debug, Clone)]
struct LoggedChange {
    change: Change,
    time_ms: u64,
    /// The nodes whose logs have the change.
    nodes: BTreeSet<u16>,
}

/// The changes of one principal, by their index in the replicated log and the hash of their command.
type Timeline = BTreeMap<(u64, Bytes), LoggedChange>;

/// The recent approvals and suspensions of all principals. A change counts only if t logs have it, so that one node
/// can neither invent an approval nor explain denials away.
#[derive(Debug, Clone, Default)]
pub struct Changes {
    timelines: BTreeMap<String, Timeline>,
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

    /// Returns whether an audit entry may describe a change.
    pub(crate) fn is_relevant(leaf: &AuditLeaf) -> bool {
        leaf.allowed && leaf.source.is_empty() && ACTIONS.contains(&leaf.action.as_str())
    }

    /// Returns whether [`Self::add`] would do anything with a request.
    pub(crate) fn is_change(request: &LoggedRequest) -> bool {
        parse_change(request).is_some()
    }

    /// Adds a request if it is a change. The same change may be added several times, and in any order.
    pub(crate) fn add(&mut self, request: &LoggedRequest) {
        let Some(change) = parse_change(request) else { return };
        if self.timelines.len() >= PRINCIPALS_MAX && !self.timelines.contains_key(&request.resource) {
            return;
        }
        let timeline = self.timelines.entry(request.resource.clone()).or_default();
        let key = (request.state_index, request.request_hash.clone());
        let logged = timeline.entry(key).or_insert_with(|| LoggedChange {
            change,
            time_ms: request.time_ms,
            nodes: BTreeSet::new(),
        });
        logged.nodes.extend(request.nodes());
        if timeline.len() > CHANGES_PER_PRINCIPAL_MAX {
            timeline.pop_first();
        }
    }

    /// Returns the names of the principals that have changes.
    pub(crate) fn principals(&self) -> impl Iterator<Item = &str> {
        self.timelines.keys().map(String::as_str)
    }

    fn confirmed(&self, principal: &str) -> impl Iterator<Item = (u64, &LoggedChange)> {
        let timeline = self.timelines.get(principal).into_iter().flatten();
        let changes = timeline.map(|((index, _), logged)| (*index, logged));
        changes.filter(|(_, logged)| logged.nodes.len() >= self.threshold)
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
                Change::Suspension(suspension) => suspensions.push((logged.time_ms, suspension.clone())),
                Change::Resumption => {
                    for (_, suspension) in suspensions.iter_mut().filter(|(_, old)| old.lasts(logged.time_ms)) {
                        suspension.until_ms = logged.time_ms;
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
        "suspendAgent" if text.is_empty() => Some(Change::Suspension(Suspension::default())),
        "suspendAgent" => {
            let (scope, until) = text.strip_prefix("from ")?.split_once(", until ")?;
            Some(Change::Suspension(Suspension {
                path: if scope == "everything" { "" } else { scope }.to_owned(),
                until_ms: if until == "it is resumed" {
                    0
                } else {
                    parse_time(until)?
                },
            }))
        }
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

fn parse_time(text: &str) -> Option<u64> {
    let time = humantime::parse_rfc3339(text).ok()?;
    Some(ms(time.duration_since(UNIX_EPOCH).ok()?))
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
}
