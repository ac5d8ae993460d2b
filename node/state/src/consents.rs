//! Consents: a person lets an agent act for them at one audience, for up to an hour (docs/specs/signing.md).
//!
//! A consent is stored, listed and withdrawn like an [approval](crate::approvals) of the action [`ACT_FOR`].

use crate::access::Subject;
use crate::approvals::ActiveApproval;
use crate::audiences;
use crate::commands::{ApplyError, Refusal};
use crate::records::PrincipalRecord;
use crate::view::Records;
use symbolon_policy::PolicySet;
use symbolon_wire::rights::{ACT_FOR, CONSENT_MINUTES_MAX};
use symbolon_wire::signing::{TOKENS_FOLDER, token_path};
use symbolon_wire::{Code, v1};

/// Checks the rules that a consent must meet in addition to those for approvals.
pub(crate) fn check(
    records: &dyn Records,
    holder: &PrincipalRecord,
    command: &v1::ApproveAccess,
    now_ms: u64,
) -> Result<(), ApplyError> {
    // An agent's owner may consent but not approve, so the two are never mixed.
    if command.refused || !command.what.iter().all(v1::Approved::is_consent) {
        let message = "a consent cannot be a refusal, or be combined with an approval";
        return Err(Refusal::new(Code::Malformed, message).into());
    }
    if Subject::from_record(holder.clone())?.is_approver() {
        let message = format!("{} is a person, and only a program can act for someone", holder.name);
        return Err(Refusal::new(Code::Denied, message).into());
    }
    let period = v1::Approval {
        since_ms: now_ms,
        until_ms: command.until_ms,
        ..v1::Approval::default()
    };
    if period.minutes() > CONSENT_MINUTES_MAX {
        let message = format!("a consent lasts at most {CONSENT_MINUTES_MAX} minutes");
        return Err(Refusal::new(Code::Expired, message).next("--for 1h").into());
    }
    for item in &command.what {
        let audience = match item.path.split_once('/') {
            Some((TOKENS_FOLDER, name)) if !item.folder => audiences::find(records, name)?,
            _ => None,
        };
        if !audience.is_some_and(|audience| audience.for_people) {
            let message = format!("{} is not an audience at which agents may act for people", item.path);
            let next = "name one as tokens/NAME; an operator adds it with symbolon token add --for-people";
            return Err(Refusal::new(Code::NotFound, message).next(next).into());
        }
    }
    Ok(())
}

/// Returns the consents that currently let `holder` act for someone at `audience`. Each person has at most one.
pub fn active<'a>(holder: &'a Subject, policies: &PolicySet, audience: &str, now_ms: u64) -> Vec<&'a ActiveApproval> {
    let consent = v1::Approved {
        action: ACT_FOR.to_owned(),
        path: token_path(audience),
        folder: false,
    };
    let is_active_consent = |active: &&ActiveApproval| {
        active.approval.what.contains(&consent) && active.counts(policies, &holder.record, &consent, now_ms)
    };
    holder.approvals.iter().filter(is_active_consent).collect()
}
