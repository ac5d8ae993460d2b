//! Compares the agents that each cluster has registered itself under the same name. They may be one program, so a
//! revocation of either is a conflict.

use symbolon_client::v1;
use symbolon_recovery::revocation::{Revocation, active_suspensions};

use crate::agent_parts::Part;
use crate::agents::SAME_RENEWAL_MS;
use crate::comparison::{Comparison, short_name};

/// Handles an `agent` that was not imported. `namesake` has its name in the other cluster.
pub(super) fn compare(agent: &v1::Principal, namesake: Option<&v1::Principal>, comparison: &mut Comparison<'_>) {
    let (name, subject, now_ms) = (&agent.name, Part::Keys.subject(agent), comparison.now_ms);
    let is_accepted = comparison.is_accepted(name);
    let last_import = &mut comparison.last_import;
    let is_missing = |suspension: &v1::Suspension| Revocation::suspend(agent, suspension, now_ms).is_some();
    let is_valid = |agent: &v1::Principal| agent.invited_until_ms == 0 && !(1..=now_ms).contains(&agent.expires_ms);
    let is_known = namesake.is_some_and(|other| last_import.has_had_counterpart(&Part::Keys.subject(other)));
    if is_accepted {
        last_import.accept(&subject);
    }
    let revocation = match namesake {
        _ if !is_known && last_import.has_had_counterpart(&subject) => {
            is_missing(&v1::Suspension::default()).then_some("removed")
        }
        Some(other) if is_known || is_valid(other) => {
            let other_subject = Part::Keys.subject(other);
            let mut suspensions = active_suspensions(other);
            suspensions.retain(is_missing);
            let key =
                |suspension: &v1::Suspension| format!("{other_subject} {} {}", suspension.until_ms, suspension.path);
            for suspension in suspensions.iter().filter(|_| is_accepted) {
                last_import.note_revision(&key(suspension), other.revision);
            }
            suspensions.retain(|suspension| last_import.source_revision(&key(suspension)) != Some(other.revision));
            let membership = |group: &String| format!("{other_subject} in {group}");
            let own_groups = || {
                agent
                    .groups
                    .iter()
                    .filter(|group| !other.groups.contains(group))
                    .map(membership)
            };
            own_groups()
                .filter(|_| is_accepted)
                .for_each(|key| last_import.accept(&key));
            let has_left_group = own_groups().any(|key| last_import.has_had_counterpart(&key));
            last_import.retain_counterparts(&format!("{other_subject} in "), |name| {
                agent.groups.iter().chain(&other.groups).any(|group| group == name)
            });
            // A policy may forbid something to a group.
            let mut has_joined_group = false;
            for group in &other.groups {
                match is_known && !is_accepted && !agent.groups.contains(group) {
                    true => has_joined_group |= !last_import.has_had_counterpart(&membership(group)),
                    false => last_import.note_counterpart(membership(group)),
                }
            }
            let (expiry_key, other_end_ms) = (format!("{other_subject} expires"), end_ms(other));
            let is_shortened = !is_accepted
                && Some(other_end_ms) < last_import.source_revision(&expiry_key)
                && other_end_ms.saturating_add(if other_end_ms > now_ms { SAME_RENEWAL_MS } else { 0 }) < end_ms(agent);
            // A slightly earlier expiry stays unrecorded, so that it becomes a conflict once it has passed.
            if is_accepted
                || other_end_ms >= end_ms(agent)
                || Some(other_end_ms) > last_import.source_revision(&expiry_key)
            {
                last_import.note_revision(&expiry_key, other_end_ms);
            }
            // Moving back needs these.
            for group in &agent.groups {
                last_import.note_counterpart(format!("{subject} in {group}"));
            }
            last_import.note_counterpart(subject);
            last_import.note_counterpart(other_subject);
            (!suspensions.is_empty())
                .then_some("suspended")
                .or(has_left_group.then_some("taken a group from"))
                .or(has_joined_group.then_some("added a group to"))
                .or(is_shortened.then_some("set an earlier expiry for"))
        }
        _ => None,
    };
    if let Some(revocation) = revocation.filter(|_| is_valid(agent) || agent.invited_until_ms > now_ms) {
        comparison.differences.permission_conflict(format!(
            "each cluster has registered its own {name}, and the other one has {revocation} it; do that here too, or add \
             --accept {}",
            short_name(name)
        ));
    }
}

fn end_ms(agent: &v1::Principal) -> u64 {
    match agent.expires_ms {
        0 => u64::MAX,
        expires_ms => expires_ms,
    }
}
