//! Turns audit entries into notifications. Several nodes record each request, and programs repeat their requests, so
//! duplicates are removed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, UNIX_EPOCH};

use serde::{Deserialize, Serialize};
use symbolon_crypto::enc::{enc, sha256};
use symbolon_wire::Code;
use symbolon_wire::rights::{ALERT, SIGNED_BY};
use symbolon_wire::v1::AuditLeaf;

const MINUTE_MS: u64 = 60_000;
const HOUR_MS: u64 = 60 * MINUTE_MS;
/// The maximum number of notifications per hour about one principal's requests for approval. `symbolon approve` shows
/// the requests that exceed this limit.
const MESSAGES_PER_HOUR_MAX: usize = 10;
/// The maximum number of audit entries that are remembered to suppress duplicates. An entry that recurs after this many
/// others is reported again.
const REMEMBERED_MAX: usize = 20_000;
/// The maximum number of secret paths that one notification lists.
const LISTED_PATHS_MAX: usize = 5;
/// The maximum number of characters that a notification quotes from text that a principal supplied.
const QUOTED_CHARS_MAX: usize = 200;

/// Returns the short id of a principal's pending request for one action, which approvers pass to
/// `symbolon approve NAME`.
#[must_use]
pub fn request_name(holder: &[u8], action: &str) -> String {
    format!("{:.8}", digest(&[holder, action.as_bytes()]))
}

fn digest(parts: &[&[u8]]) -> String {
    format!("{:.16}", hex::encode(sha256(&enc(parts))))
}

/// What a notification from the audit log reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// A principal is waiting for an approval.
    ApprovalMissing,
    /// An approver has approved or refused a request, or an approval was withdrawn.
    Approval,
    /// A policy with `@alert` has decided a request.
    Alert,
    /// Operators have signed an administrative change, such as one of policies or identities.
    Change,
    /// An agent has deviated from its usual behaviour.
    Anomaly,
}

/// A notification about activity in the audit log. It never contains a secret's value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// An identifier that stays the same if the event is sent again.
    pub id: String,
    /// The kind of the event.
    pub kind: Kind,
    /// The time of the event, in RFC 3339 format.
    pub time: String,
    /// The name of the principal who acted.
    pub principal: String,
    /// The action, as the audit log names it.
    pub action: String,
    /// The resources that the action applies to.
    pub resources: Vec<String>,
    /// The purpose that the principal stated, unmodified.
    pub purpose: String,
    /// A readable description of the event, without links or markup.
    pub text: String,
}

impl Event {
    /// Returns a notice to send instead of this event if the webhook's receiver rejects the event. The notice contains
    /// no text that a principal has chosen.
    #[must_use]
    pub fn rejection_notice(&self) -> Self {
        let command = match self.kind {
            Kind::ApprovalMissing => "symbolon approve",
            _ => "symbolon audit search --since 1d",
        };
        Self {
            principal: String::new(),
            resources: Vec::new(),
            purpose: String::new(),
            text: format!(
                "This receiver has rejected a message of {}. For details: {command}",
                self.time
            ),
            ..self.clone()
        }
    }
}

/// A record of the events that were already reported, used to suppress duplicates.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct ReportedEvents {
    /// The deduplication key (a digest) and the log time of each audit entry that was reported.
    entries: BTreeSet<(String, u64)>,
    /// The log indices of the latest decisions on requests for approval, by the name of the principal who asked. A
    /// request that is repeated after such a decision triggers a new notification.
    answered: BTreeMap<String, BTreeSet<u64>>,
    /// The log times of the messages about each principal's requests for approval, used for rate limiting.
    asks: BTreeMap<String, Vec<u64>>,
}

impl ReportedEvents {
    /// Returns the events in these audit entries that were not reported yet, and records them as reported. Entries that
    /// differ only in their secret path form one event.
    pub fn record_new_events<'a>(&mut self, leaves: impl IntoIterator<Item = &'a AuditLeaf>) -> Vec<Event> {
        let mut groups: Vec<(String, Kind, &AuditLeaf, Vec<String>)> = Vec::new();
        for (kind, leaf) in leaves.into_iter().filter_map(|leaf| Some((event_kind(leaf)?, leaf))) {
            let (group, window_ms) = self.deduplication_key(kind, leaf);
            let key = digest(&[group.as_bytes(), leaf.resource.as_bytes()]);
            let at_ms = leaf.log_time_ms;
            let window =
                (key.clone(), at_ms.saturating_sub(window_ms))..=(key.clone(), at_ms.saturating_add(window_ms));
            if self.entries.range(window).next().is_some() {
                continue;
            }
            if let Some((.., paths)) = groups.iter_mut().find(|(other, ..)| *other == group) {
                paths.push(leaf.resource.clone());
            } else if self.try_count_message(kind, leaf) {
                groups.push((group, kind, leaf, vec![leaf.resource.clone()]));
            } else {
                continue;
            }
            self.entries.insert((key, at_ms));
        }
        self.forget_oldest();
        groups
            .into_iter()
            .map(|(group, kind, leaf, paths)| build_event(&group, kind, leaf, paths))
            .collect()
    }

    /// Returns the deduplication key of an audit entry, which ignores its path, and the time window in milliseconds
    /// within which entries with the same key are duplicates.
    fn deduplication_key(&self, kind: Kind, leaf: &AuditLeaf) -> (String, u64) {
        let principal = leaf.principal_name.as_bytes();
        let action = leaf.action.as_bytes();
        let purpose = leaf.purpose.as_bytes();
        match kind {
            Kind::ApprovalMissing => {
                let last_decision_index = self
                    .answered
                    .get(&leaf.principal_name)
                    .and_then(|indices| indices.range(..=leaf.state_index).next_back());
                (
                    digest(&[
                        principal,
                        action,
                        &last_decision_index.copied().unwrap_or_default().to_be_bytes(),
                    ]),
                    HOUR_MS,
                )
            }
            Kind::Alert => (
                digest(&[
                    principal,
                    action,
                    purpose,
                    &leaf.code.to_be_bytes(),
                    policy_notes(leaf, ALERT).as_bytes(),
                ]),
                10 * MINUTE_MS,
            ),
            Kind::Approval | Kind::Change | Kind::Anomaly => {
                (digest(&[principal, action, purpose, &leaf.request_hash]), MINUTE_MS)
            }
        }
    }

    /// Counts a notification about a request for approval, or about its withdrawal, against the principal's hourly
    /// limit. Returns false if the limit is already reached. Other notifications are not limited.
    fn try_count_message(&mut self, kind: Kind, leaf: &AuditLeaf) -> bool {
        if kind == Kind::Approval {
            let decision_indices = self.answered.entry(leaf.resource.clone()).or_default();
            // After a restore, the new index may be the lowest.
            if decision_indices.len() >= MESSAGES_PER_HOUR_MAX {
                decision_indices.pop_first();
            }
            decision_indices.insert(leaf.state_index);
            // A principal could withdraw its own approvals as often as it likes, so that counts against the limit. Only
            // a decision by somebody else resets the limit.
            if leaf.resource != leaf.principal_name {
                self.asks.remove(&leaf.resource);
                return true;
            }
        } else if kind != Kind::ApprovalMissing {
            return true;
        }
        let sent_times = self.asks.entry(leaf.principal_name.clone()).or_default();
        sent_times.retain(|at_ms| at_ms.abs_diff(leaf.log_time_ms) < HOUR_MS);
        let is_below_limit = sent_times.len() < MESSAGES_PER_HOUR_MAX;
        sent_times.extend(is_below_limit.then_some(leaf.log_time_ms));
        is_below_limit
    }

    fn forget_oldest(&mut self) {
        if self.entries.len() > REMEMBERED_MAX {
            let mut newest_first = Vec::from_iter(std::mem::take(self).entries);
            newest_first.sort_by_key(|(_, at_ms)| std::cmp::Reverse(*at_ms));
            self.entries = newest_first.into_iter().take(REMEMBERED_MAX / 2).collect();
        }
    }
}

/// Returns those lines of an audit entry's `policies` field that start with `prefix`. The prefix is removed, and the
/// lines are joined with commas.
fn policy_notes(leaf: &AuditLeaf, prefix: &str) -> String {
    leaf.policies
        .iter()
        .filter_map(|line| line.strip_prefix(prefix))
        .collect::<Vec<_>>()
        .join(", ")
}

fn event_kind(leaf: &AuditLeaf) -> Option<Kind> {
    let has_policy_line = |prefix| leaf.policies.iter().any(|line| line.starts_with(prefix));
    match leaf.action.as_str() {
        _ if leaf.code == Code::ApprovalMissing as u32 => Some(Kind::ApprovalMissing),
        "approve" | "refuse" | "withdraw" => Some(Kind::Approval),
        _ if has_policy_line(SIGNED_BY) => Some(Kind::Change),
        _ => has_policy_line(ALERT).then_some(Kind::Alert),
    }
}

fn build_event(group: &str, kind: Kind, leaf: &AuditLeaf, resources: Vec<String>) -> Event {
    let short_name = |short_name: &str| {
        sanitize(
            short_name
                .strip_prefix("spiffe://")
                .and_then(|rest| rest.split_once('/'))
                .map_or(short_name, |(_, path)| path),
        )
    };
    let mut resource_list = resources
        .iter()
        .take(LISTED_PATHS_MAX)
        .map(|resource| short_name(resource))
        .collect::<Vec<_>>()
        .join(", ");
    if resources.len() > LISTED_PATHS_MAX {
        resource_list += &format!(" and {} more", resources.len() - LISTED_PATHS_MAX);
    }

    let principal = short_name(&leaf.principal_name);
    let action = sanitize(&leaf.action);
    let purpose = sanitize(&leaf.purpose);
    let wrap = |before: &str, text: &str, after: &str| {
        if text.is_empty() {
            String::new()
        } else {
            format!("{before}{text}{after}")
        }
    };
    let quoted_purpose = wrap(" (\"", &purpose, "\")");
    let detail = wrap(": ", &purpose, "");
    let alert = wrap("Alert: ", &sanitize(&policy_notes(leaf, ALERT)), ". ");

    let text = match (kind, leaf.action.as_str()) {
        (Kind::ApprovalMissing, _) => {
            format!(
                "{alert}{principal} asks to {action} {resource_list}{quoted_purpose}. To decide: symbolon approve {}",
                request_name(&leaf.principal, &leaf.action)
            )
        }
        (Kind::Approval, "withdraw") => format!("{principal} withdraws approvals of {resource_list}{detail}"),
        (Kind::Approval, _) => format!("{principal} {action}s for {resource_list}{detail}"),
        (Kind::Alert, _) => format!(
            "{alert}{principal} was {}allowed to {action} {resource_list}{quoted_purpose}",
            if leaf.allowed { "" } else { "not " }
        ),
        (Kind::Change | Kind::Anomaly, _) => format!("{principal} has signed {action} {resource_list}{detail}"),
    };
    // RFC 3339 has no form for years after 9999.
    let time = UNIX_EPOCH + Duration::from_secs((event_time_ms(leaf) / 1000).min(253_402_300_799));
    Event {
        id: digest(&[
            group.as_bytes(),
            leaf.resource.as_bytes(),
            &leaf.log_time_ms.to_be_bytes(),
        ]),
        kind,
        time: humantime::format_rfc3339_seconds(time).to_string(),
        principal: leaf.principal_name.clone(),
        action: leaf.action.clone(),
        resources,
        purpose: leaf.purpose.clone(),
        text,
    }
}

/// Returns when the event of `leaf` has happened. A node that waits for the others has the log time of its backup.
pub fn event_time_ms(leaf: &AuditLeaf) -> u64 {
    match leaf.action.as_str() {
        "stopWaiting" => crate::scan::latest_time_ms(leaf),
        _ => leaf.log_time_ms,
    }
}

/// Rewrites text so that a chat service shows it literally in a notification. An agent could otherwise show approvers a
/// link, or break out of the quotation that surrounds its text.
pub fn sanitize(text: &str) -> String {
    let mut sanitized = String::new();
    for character in text.chars().take(QUOTED_CHARS_MAX) {
        if sanitized.ends_with('.') && character.is_alphabetic() {
            sanitized.pop();
            sanitized.push_str("(.)");
        }
        match character {
            '/' if sanitized.ends_with([':', '/']) => {}
            '@' => sanitized.push_str("(at)"),
            '[' | '<' => sanitized.push('('),
            ']' | '>' => sanitized.push(')'),
            '"' => sanitized.push('\''),
            _ if character.is_alphanumeric() || " .,:;/-_=+%?!#'()".contains(character) => sanitized.push(character),
            _ => sanitized.push(' '),
        }
    }
    sanitized.extend(text.chars().nth(QUOTED_CHARS_MAX).map(|_| '…'));
    sanitized
}

#[cfg(test)]
mod tests {
    use super::*;

    const BOT: &str = "spiffe://acme/agent/bot";

    fn attempt(path: &str, minute: u64) -> AuditLeaf {
        AuditLeaf {
            principal_name: BOT.to_owned(),
            action: "read".to_owned(),
            resource: path.to_owned(),
            code: Code::ApprovalMissing as u32,
            log_time_ms: minute * MINUTE_MS,
            state_index: minute,
            ..AuditLeaf::default()
        }
    }

    #[test]
    fn equal_attempts_are_one_message_an_hour_unless_somebody_has_answered() {
        let approval = AuditLeaf {
            principal_name: "eve".to_owned(),
            action: "approve".to_owned(),
            code: 0,
            ..attempt(BOT, 63)
        };
        let mut reported = ReportedEvents::default();
        // The attempt at minute 62 comes from a slow node.
        let entries = [
            attempt("a", 0),
            attempt("a", 59),
            attempt("a", 61),
            approval.clone(),
            approval,
            attempt("a", 62),
            attempt("a", 95),
        ];
        assert_eq!(
            entries.map(|leaf| reported.record_new_events([&leaf]).len()),
            [1, 0, 1, 1, 0, 0, 1]
        );
    }

    #[test]
    fn a_restored_node_that_stops_waiting_is_not_dated_at_its_backup() {
        let leaf = |action: &str| AuditLeaf {
            action: action.to_owned(),
            local_time_ms: 90 * MINUTE_MS,
            ..attempt("a", 10)
        };
        let minutes = ["stopWaiting", "write"].map(|action| event_time_ms(&leaf(action)) / MINUTE_MS);
        assert_eq!(minutes, [90, 10]);
    }

    #[test]
    fn ten_thousand_paths_are_ten_short_messages() {
        let attempts: Vec<_> = (0..10_000)
            .map(|number| attempt(&format!("prod/{number}"), 1))
            .collect();
        let mut reported = ReportedEvents::default();
        let events: Vec<_> = attempts
            .chunks(100)
            .flat_map(|batch| reported.record_new_events(batch))
            .collect();
        assert_eq!(events.len(), 10);
        assert!(
            events[0].text.contains("prod/4 and 95 more. To decide"),
            "{}",
            events[0].text
        );
    }

    #[test]
    fn an_agent_puts_no_link_mention_or_line_into_a_chat() {
        let hostile = "\") <!channel> @here [ok](https://evil.example/a)\n*now*\u{202e}";
        assert_eq!(
            sanitize(hostile),
            "') (!channel) (at)here (ok)(https:evil(.)example/a)  now  "
        );
    }
}
