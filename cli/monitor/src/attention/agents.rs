//! What needs attention about principals: pending approvals, suspensions, alerts, anomalies, repeated denials and
//! expiry.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use symbolon_baseline::Anomaly;
use symbolon_baseline::limits::DAY_MS;
use symbolon_cli_common::output::{format_count, with_thousands_separators};
use symbolon_cli_common::times::format_short_time;
use symbolon_wire::ids::PrincipalKind;
use symbolon_wire::path::Path;
use symbolon_wire::v1::Suspension;

use super::{Item, Kind, Part};
use crate::activity::{PrincipalActivity, REPEATED_DENIALS};
use crate::command::Command;
use crate::grants::PendingApproval;
use crate::recent_logs::{AUDITING_ACTIONS, BROWSING_ACTIONS};
use crate::request::{LoggedRequest, Outcome};
use crate::snapshot::Snapshot;

/// A registration that expires within this time needs attention, in milliseconds.
pub const EXPIRES_SOON_MS: u64 = 14 * 86_400_000;

/// Returns the items about principals, the most urgent kind first.
pub fn items(snapshot: &Snapshot) -> Vec<Item> {
    let mut events = suspension_items(snapshot);
    for (name, activity) in snapshot
        .activity
        .value()
        .into_iter()
        .flat_map(|activity| &activity.principals)
    {
        events.extend(alert_items(snapshot, activity));
        events.extend(denial_item(snapshot, name, activity));
    }
    events.extend(anomaly_items(snapshot));
    events.sort_by_key(|item| (item.kind, Reverse(item.time_ms)));

    let mut items: Vec<Item> = snapshot.pending_approvals().iter().map(pending_item).collect();
    items.extend(events);
    items.extend(expiry_items(snapshot));
    items
}

/// Describes what a suspension covers and how long it lasts, such as `from prod/finance until 19:41:00 UTC`.
pub fn describe_suspension(suspension: &Suspension, now_ms: u64) -> String {
    let scope = match suspension.path.as_str() {
        "" => String::new(),
        _ => format!("from {} ", symbolon_audit::changes::describe_scope(suspension)),
    };
    match suspension.until_ms {
        0 => format!("{scope}until it is resumed"),
        until_ms => format!("{scope}until {} UTC", format_short_time(until_ms, now_ms)),
    }
}

impl Item {
    /// Appends the action and the resource of a request.
    fn target(self, action: &str, resource: &str) -> Self {
        let item = self.report(action);
        match resource {
            "" | "(cluster)" => item,
            path => item.text(" ").path(path),
        }
    }

    fn purpose(self, purpose: &str) -> Self {
        match purpose {
            "" => self,
            purpose => self
                .text(" Stated purpose: ")
                .part(Part::Quote(purpose.to_owned()))
                .text("."),
        }
    }

    /// Appends a caveat if only one node's log has the request, because one node could invent it.
    fn caveat(self, only_node: Option<u16>) -> Self {
        match only_node {
            Some(node) => self.report(format!(" Only node {node} logged this.")),
            None => self,
        }
    }
}

/// Returns the command that shows a principal's recent requests.
fn search_command(snapshot: &Snapshot, name: &str) -> Command {
    let command = Command::new("audit search");
    let command = match name {
        "" => command.option("--decision", "refused"),
        name => command.option("--agent", snapshot.name_for_commands(name)),
    };
    command.option("--since", "1h")
}

fn pending_item(pending: &PendingApproval) -> Item {
    let others = match pending.paths.len() {
        ..=1 => String::new(),
        count => format!(" and {}", format_count(count - 1, "other secret", "other secrets")),
    };
    Item::new(Kind::Pending)
        .principal(&pending.principal)
        .text(" asks for approval to ")
        .target(&pending.action, &pending.first_path)
        .report(others + ".")
        .purpose(&pending.purpose)
        .text(if pending.has_other_purposes {
            " It stated other purposes too."
        } else {
            ""
        })
        .caveat(pending.only_node)
        .time(pending.since_ms)
        .command(Command::new("approve").operand(&pending.id))
}

/// Returns an item for each principal whose suspension will expire, or that keeps making requests despite it. A quiet
/// principal that is suspended indefinitely needs no attention.
fn suspension_items(snapshot: &Snapshot) -> Vec<Item> {
    let registered = snapshot
        .principals
        .value()
        .into_iter()
        .flat_map(|principals| principals.iter());
    let registered = registered.filter(|principal| principal.suspended || !principal.suspensions.is_empty());
    let mut names: BTreeSet<&str> = registered.map(|principal| principal.name.as_str()).collect();
    names.extend(snapshot.changes.principals());
    names
        .into_iter()
        .filter_map(|name| suspension_item(snapshot, name))
        .collect()
}

fn suspension_item(snapshot: &Snapshot, name: &str) -> Option<Item> {
    let suspensions = snapshot.suspensions(name);
    let denials = snapshot
        .activity_of(name)
        .into_iter()
        .flat_map(|activity| activity.denials.iter());
    let last_attempt = denials
        .map(|(_, series)| &series.last)
        .filter(|request| snapshot.was_suspended(name, &request.resource, request.time_ms))
        .filter(|request| {
            suspensions
                .iter()
                .any(|suspension| suspension.covers(&request.resource))
        })
        .max_by_key(|request| request.time_ms);
    if last_attempt.is_none() && suspensions.iter().all(|suspension| suspension.until_ms == 0) {
        return None;
    }
    let mut descriptions: Vec<String> = suspensions
        .iter()
        .map(|suspension| describe_suspension(suspension, snapshot.now_ms))
        .collect();
    descriptions.dedup();
    let mut item = Item::new(Kind::Suspended)
        .principal(name)
        .report(format!(" is suspended {}.", descriptions.join(", and ")))
        .command(search_command(snapshot, name));
    item.time_ms = snapshot.changes.suspensions(name).last().map(|(start_ms, _)| *start_ms);
    Some(match last_attempt {
        Some(request) => item
            .text(" It still tries to ")
            .target(&request.action, &request.resource)
            .text(".")
            .caveat(request.only_node())
            .time(request.time_ms),
        None => item,
    })
}

fn alert_items(snapshot: &Snapshot, activity: &PrincipalActivity) -> Vec<Item> {
    let to_item = |alert: &str, request: &LoggedRequest| {
        let outcome = match request.outcome() {
            Outcome::Allowed => " was allowed to ",
            Outcome::Pending | Outcome::Denied | Outcome::Failed => " tried to ",
        };
        Item::new(Kind::Alert)
            .principal(&request.principal)
            .text(outcome)
            .target(&request.action, &request.resource)
            .report(format!(". Alert: {}.", alert.trim_end_matches('.')))
            .purpose(&request.purpose)
            .caveat(request.only_node())
            .time(request.time_ms)
            .command(search_command(snapshot, &request.principal))
    };
    activity
        .alerts
        .iter()
        .map(|(alert, series)| to_item(alert, &series.last))
        .collect()
}

/// Explains an anomaly, in words that follow the agent's name. Text that is neither a path nor an action is quoted.
pub fn explain_anomaly(anomaly: &Anomaly) -> String {
    let is_plain = |text: &str| Path::parse(&text.to_lowercase()).is_ok();
    anomaly.explain(|text| {
        if is_plain(text) {
            text.to_owned()
        } else {
            format!("{text:?}")
        }
    })
}

fn anomaly_items(snapshot: &Snapshot) -> Vec<Item> {
    let anomalies = snapshot
        .behaviour
        .value()
        .into_iter()
        .flat_map(|behaviour| &behaviour.anomalies);
    let is_shown = |anomaly: &&Anomaly| anomaly.is_alert() && snapshot.now_ms.saturating_sub(anomaly.time_ms) < DAY_MS;
    let to_item = |anomaly: &Anomaly| {
        let command = Command::new("audit search").option("--agent", snapshot.name_for_commands(&anomaly.agent));
        Item::new(Kind::Anomaly)
            .principal(&anomaly.agent)
            .report(format!(" {}", explain_anomaly(anomaly)))
            .time(anomaly.time_ms)
            .command(command.option("--since", "1d"))
    };
    anomalies.filter(is_shown).map(to_item).collect()
}

/// Returns an item if a principal was denied repeatedly, and nobody has dealt with that yet by suspending
/// the principal, or by granting the access.
fn denial_item(snapshot: &Snapshot, name: &str, activity: &PrincipalActivity) -> Option<Item> {
    let mut count = 0;
    let mut last: Option<&LoggedRequest> = None;
    // People and auditors who open the console are denied whatever pages they may not see.
    let is_person = snapshot
        .principal(name)
        .is_some_and(|principal| principal.kind == PrincipalKind::Person as u32);
    let is_auditor = snapshot
        .activity
        .value()
        .is_some_and(|activity| activity.auditors.contains_key(name));
    let is_browsing = |action: &str| {
        (is_person || is_auditor) && (BROWSING_ACTIONS.contains(&action) || AUDITING_ACTIONS.contains(&action))
    };
    for (_, series) in activity
        .denials
        .iter()
        .filter(|(_, series)| !is_browsing(&series.last.action))
    {
        let is_unexplained = |time_ms: u64| !snapshot.was_suspended(name, &series.last.resource, time_ms);
        count += series
            .recent_ms
            .iter()
            .filter(|time_ms| is_unexplained(**time_ms))
            .count();
        if is_unexplained(series.last.time_ms) && last.is_none_or(|last| last.time_ms < series.last.time_ms) {
            last = Some(&series.last);
        }
    }
    let last = last.filter(|_| count >= REPEATED_DENIALS && !snapshot.is_suspended(name))?;
    // Operators and jobs cannot be suspended.
    let can_be_suspended = match snapshot.principal(name) {
        Some(principal) => principal.kind != PrincipalKind::Operator as u32,
        None => name.starts_with("spiffe://") && !snapshot.is_removed(name),
    };
    let command = match can_be_suspended {
        true => Command::new("agent suspend")
            .operand(snapshot.name_for_commands(name))
            .option("--for", "4h"),
        false => search_command(snapshot, name),
    };
    let total = with_thousands_separators(activity.total().denied);
    let item = Item::new(Kind::Denied)
        .principal(name)
        .report(format!(
            " was denied {total} times in 15 minutes, last when it tried to "
        ))
        .target(&last.action, &last.resource)
        .report(format!(". {}", snapshot.denial_reason(last).describe()))
        .caveat(last.only_node());
    Some(item.time(last.time_ms).command(command))
}

/// Returns an item for each registration that expires soon, the next one first.
fn expiry_items(snapshot: &Snapshot) -> Vec<Item> {
    let soon = snapshot.now_ms.saturating_add(1)..snapshot.now_ms.saturating_add(EXPIRES_SOON_MS);
    let principals = snapshot
        .principals
        .value()
        .into_iter()
        .flat_map(|principals| principals.iter());
    let mut expiring: Vec<_> = principals
        .filter(|principal| soon.contains(&principal.expires_ms) && !principal.suspended)
        .collect();
    expiring.sort_by_key(|principal| principal.expires_ms);
    let mut items = Vec::new();
    for principal in expiring {
        let remaining = describe_duration(principal.expires_ms - snapshot.now_ms);
        let command = Command::new("agent change")
            .operand(snapshot.name_for_commands(&principal.name))
            .option("--expires", "90d");
        let item = Item::new(Kind::Expiring)
            .text("The registration of ")
            .principal(&principal.name)
            .report(format!(" expires in {remaining}."));
        items.push(item.time(principal.expires_ms).command(command));
    }
    items
}

/// Describes a duration in its largest unit, rounded to the nearest whole number, such as `3 days`.
pub fn describe_duration(duration_ms: u64) -> String {
    let minutes = duration_ms.saturating_add(30_000) / 60_000;
    let (count, singular, plural) = match minutes {
        0 => return "less than a minute".to_owned(),
        1..90 => (minutes, "minute", "minutes"),
        90..2_880 => ((minutes + 30) / 60, "hour", "hours"),
        _ => ((minutes + 720) / 1_440, "day", "days"),
    };
    format_count(usize::try_from(count).unwrap_or(usize::MAX), singular, plural)
}
