//! Suspensions by policy: a principal that is no operator, such as an anomaly detector, stops an agent for a short time.
//!
//! Its key is in a program that runs unattended, so these limits hold whatever the policies say. They bound the damage
//! that a thief of that key can do (SECURITY.md).

use crate::access::{Access, Subject};
use crate::approvals::grants;
use crate::commands::{ApplyError, Refusal};
use crate::identity::load_registered;
use crate::records::PrincipalRecord;
use crate::view::{Records, store};
use crate::{certificates, keys, suspensions};
use prost::Message;
use symbolon_policy::{Action, PolicySet, Rights, Suspending};
#[cfg(feature = "sabotage")]
use symbolon_sabotage::Bug;
use symbolon_wire::ids::{PrincipalId, PrincipalKind};
use symbolon_wire::limits::TEXT_BYTES_MAX;
use symbolon_wire::rights::{POLICY_SUSPENSION_MINUTES_MAX, POLICY_SUSPENSIONS_PER_HOUR_MAX};
use symbolon_wire::{Code, v1};

const MINUTE_MS: u64 = 60_000;
const HOUR_MS: u64 = 60 * MINUTE_MS;

/// Suspends an agent from everything, if the policies let `author` do so.
pub(crate) fn apply(
    records: &mut dyn Records,
    policies: &PolicySet,
    author: &Subject,
    command: &v1::SuspendByPolicy,
    now_ms: u64,
) -> Result<(), ApplyError> {
    check_form(command)?;
    // Somebody without the permission learns nothing about which names exist.
    let holder = find_holder(records, author, &command.holder)?;
    let groups = holder.as_ref().map_or(&[][..], |(_, record)| &record.groups);
    check_policies(policies, author, command, groups, now_ms)?;
    let Some((id, mut record)) = holder else {
        return Err(Refusal::new(Code::NotFound, "no agent has this name").into());
    };
    check_target(author, id, &record)?;
    let author_record = count_against_author(author, id, now_ms)?;

    let suspension = v1::Suspension {
        path: String::new(),
        until_ms: now_ms.saturating_add(command.minutes * MINUTE_MS),
    };
    let mut grants = grants(&record)?;
    let last = v1::PolicySuspension {
        author_name: author.record.name.clone(),
        until_ms: suspension.until_ms,
    };
    if suspensions::merge(&mut grants, &record.name, suspension, now_ms)? {
        grants.last_by_policy = Some(last);
        // The record's revision stays, or each renewal would void an `agent resume` that is collecting signatures.
        #[cfg(feature = "sabotage")]
        if Bug::ResponderVoidsResume.on() {
            record.revision += 1;
        }
        record.grants = grants.encode_to_vec().into();
        store(records, keys::principal(id), &record);
        certificates::revoke_unsupported(records, now_ms, id)?;
    }
    store(records, keys::principal(author.id), &author_record);
    Ok(())
}

fn check_form(command: &v1::SuspendByPolicy) -> Result<(), Refusal> {
    let minutes_max = POLICY_SUSPENSION_MINUTES_MAX;
    #[cfg(feature = "sabotage")]
    let minutes_max = if Bug::ResponderSuspendsLong.on() {
        24 * 60
    } else {
        minutes_max
    };
    if !(1..=minutes_max).contains(&command.minutes) {
        let message = format!("only operators can suspend for less than 1 or more than {minutes_max} minutes");
        return Err(Refusal::new(Code::Denied, message).next("symbolon agent suspend NAME --for 1h"));
    }
    let is_valid = |text: &str| text.len() <= TEXT_BYTES_MAX && !text.contains(char::is_control);
    if !is_valid(&command.holder) || !is_valid(&command.reason) {
        let message = format!("a name and a reason have at most {TEXT_BYTES_MAX} bytes, and no control characters");
        return Err(Refusal::new(Code::Malformed, message));
    }
    Ok(())
}

/// Returns the registered principal with this name. Operators and removed principals are not among them.
fn find_holder(
    records: &dyn Records,
    author: &Subject,
    name: &str,
) -> Result<Option<(PrincipalId, PrincipalRecord)>, ApplyError> {
    let Some(id) = crate::identity::id_of_name(records, author.tenant, name)? else {
        return Ok(None);
    };
    match load_registered(records, &id) {
        Ok(holder) => Ok(Some(holder)),
        Err(ApplyError::Refused(_)) => Ok(None),
        Err(fault) => Err(fault),
    }
}

fn check_policies(
    policies: &PolicySet,
    author: &Subject,
    command: &v1::SuspendByPolicy,
    holder_groups: &[String],
    now_ms: u64,
) -> Result<(), Refusal> {
    let is_suspended = author.suspension("", now_ms).is_some();
    #[cfg(feature = "sabotage")]
    let is_suspended = is_suspended && !Bug::SuspendedResponderSuspends.on();
    if is_suspended {
        return Err(Refusal::new(
            Code::Denied,
            format!("{} is suspended itself", author.record.name),
        ));
    }
    let access = Access {
        subject: author,
        action: Action::Suspend,
        path: None,
        folder: false,
        log_time_ms: now_ms,
        cas: None,
        local: None,
    };
    let rights = Rights {
        suspending: Some(Suspending {
            holder: &command.holder,
            holder_groups,
            minutes: command.minutes,
        }),
        ..Rights::default()
    };
    let decision = access.decide_with(policies, Some(rights));
    let is_allowed = decision.allowed();
    #[cfg(feature = "sabotage")]
    let is_allowed = is_allowed || Bug::ResponderSuspendsUnwatched.on();
    if is_allowed {
        return Ok(());
    }
    let message = format!("no policy lets {} suspend {}", author.record.name, command.holder);
    let forbids = decision.determining().iter().map(ToString::to_string);
    Err(Refusal::new(Code::Denied, message)
        .because(
            forbids
                .chain(decision.errors().iter().map(ToString::to_string))
                .collect(),
        )
        .next(
            "check the name; an operator can permit it for a group: symbolon allow WHO --suspend GROUP --expires 365d",
        ))
}

/// People must stay able to respond, and a gateway serves many agents.
fn check_target(author: &Subject, id: PrincipalId, record: &PrincipalRecord) -> Result<(), Refusal> {
    let kind = PrincipalKind::from_number(record.kind);
    let is_agent = matches!(kind, Some(PrincipalKind::Agent | PrincipalKind::Workload));
    #[cfg(feature = "sabotage")]
    let is_agent = is_agent || Bug::ResponderSuspendsPeople.on();
    if is_agent && id != author.id {
        return Ok(());
    }
    let message = "a policy can permit suspending only agents and workloads, other than oneself";
    Err(Refusal::new(Code::Denied, message).next("ask an operator: symbolon agent suspend NAME"))
}

/// Returns the author's record with this suspension counted. Fails if the author has reached its hourly limit.
fn count_against_author(author: &Subject, holder: PrincipalId, now_ms: u64) -> Result<PrincipalRecord, ApplyError> {
    let mut grants = grants(&author.record)?;
    grants
        .recently_suspended
        .retain(|earlier| now_ms.saturating_sub(earlier.time_ms) < HOUR_MS && earlier.id != holder.bytes()[..]);
    let is_at_limit = grants.recently_suspended.len() >= POLICY_SUSPENSIONS_PER_HOUR_MAX;
    #[cfg(feature = "sabotage")]
    let is_at_limit = is_at_limit && !Bug::ResponderSuspendsMany.on();
    if is_at_limit {
        let name = &author.record.name;
        let message =
            format!("{name} has suspended {POLICY_SUSPENSIONS_PER_HOUR_MAX} other agents within the last hour");
        return Err(Refusal::new(Code::Denied, message)
            .next("ask an operator: symbolon agent suspend NAME")
            .into());
    }
    grants.recently_suspended.push(v1::SuspendedAgent {
        id: holder.bytes().to_vec().into(),
        time_ms: now_ms,
    });
    Ok(PrincipalRecord {
        grants: grants.encode_to_vec().into(),
        ..author.record.clone()
    })
}
