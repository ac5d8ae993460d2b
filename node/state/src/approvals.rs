//! Approvals: a person approves or refuses another principal's access for a limited time. An approval alone permits
//! nothing; policies see the number of approvals and decide (docs/contributing/design/approvals.md).

use crate::access::{Access, Subject};
use crate::clock::Clock;
use crate::commands::{ApplyError, Refusal};
use crate::records::PrincipalRecord;
use crate::view::{Fault, Records, View, load, store};
use crate::{consents, keys, levels, query};
use bytes::Bytes;
use prost::Message;
use symbolon_policy::{Action, Approving, Decision, PolicySet, PrincipalKind, Rights};
use symbolon_wire::ids::{self, PrincipalId};
use symbolon_wire::limits::TEXT_BYTES_MAX;
use symbolon_wire::path::Path;
use symbolon_wire::rights::{APPROVALS_BYTES_MAX, APPROVED_MAX, MINUTES_MAX};
use symbolon_wire::{Code, v1};

/// The actions that can be approved. Listing is not among them: it omits denied entries silently, so nobody could
/// request approval for those.
pub const APPROVABLE: [Action; 7] = [
    Action::Read,
    Action::Write,
    Action::WriteMetadata,
    Action::Delete,
    Action::Undelete,
    Action::Destroy,
    Action::Issue,
];

/// A person's approval or refusal of an access request, together with that person. It has not expired yet.
#[derive(Debug, Clone)]
pub struct ActiveApproval {
    /// The approval or refusal as it was signed.
    pub approval: v1::Approval,
    /// The person who approved or refused, as currently registered. The author of a refusal may be suspended or
    /// expired, but the author of an approval is always active.
    pub approver: Subject,
    /// The current feature level, which selects the rules for counting approvals.
    level: u32,
}

impl ActiveApproval {
    /// Returns whether this approval or refusal applies when the principal `holder` requests `access` at log time
    /// `now_ms`. The approver must be allowed to approve the requested secret itself. An approved folder may contain
    /// secrets for which that is not the case.
    #[must_use]
    pub fn counts(&self, policies: &PolicySet, holder: &PrincipalRecord, access: &v1::Approved, now_ms: u64) -> bool {
        let (since_ms, minutes) = start_and_minutes(&self.approval);
        let may_approve_at = |time_ms| {
            self.approver
                .may_approve(policies, holder, access, (time_ms, minutes), self.level)
                .allowed()
        };
        let is_strict = self.level >= levels::STRICT_APPROVALS;
        // One operator is enough for a suspension, so a suspension must not lift a refusal.
        let ignores_suspension = is_strict && self.approval.refused;
        #[cfg(feature = "sabotage")]
        let ignores_suspension = ignores_suspension && !symbolon_sabotage::Bug::SuspensionLiftsRefusal.on();
        if ignores_suspension {
            return may_approve_at(since_ms);
        }
        // A person may let their own agent act for them.
        (access.is_consent() || !self.approver.is_related_to(holder, self.level))
            && self.approver.suspension(&access.path, now_ms).is_none()
            && may_approve_at(since_ms)
            && (!is_strict || may_approve_at(now_ms))
    }

    /// Returns whether both approvals come from the same person, who may have several identities.
    fn is_by_same_person(&self, other: &Self) -> bool {
        let approver = &self.approver.record;
        let other = &other.approver.record;
        normalize_name(&approver.owner) == normalize_name(&other.owner)
            || self.level >= levels::STRICT_APPROVALS && are_related(approver, other)
    }
}

/// The approvals and refusals that count for one request.
#[derive(Debug, Default)]
pub struct ApprovalTally<'a> {
    /// The approvals, at most one per person. Empty if anyone has refused.
    pub approvals: Vec<&'a v1::Approval>,
    /// An approver's signed refusal that blocks the requested access, if there is one.
    pub refusal: Option<&'a v1::Approval>,
}

/// Decodes the approvals and suspensions that are stored in a principal's record.
pub fn grants(record: &PrincipalRecord) -> Result<v1::Grants, Fault> {
    v1::Grants::decode(record.grants.clone()).map_err(|_| Fault::Corrupt { kind: keys::PRINCIPAL })
}

/// Returns the approvals and refusals for the principal `holder` that have not expired at `now_ms`.
pub(crate) fn active_approvals(
    view: &(impl View + ?Sized),
    holder: &PrincipalRecord,
    now_ms: u64,
) -> Result<Vec<ActiveApproval>, Fault> {
    #[cfg(feature = "sabotage")]
    let now_ms = if symbolon_sabotage::Bug::ApprovalNeverEnds.on() {
        0
    } else {
        now_ms
    };
    let approvals = grants(holder)?.approvals;
    if approvals.is_empty() {
        return Ok(Vec::new());
    }
    let level = query::feature_level(view)?;
    let mut active = Vec::new();
    for approval in approvals {
        let id = PrincipalId::parse(&approval.approver).map_err(|_| Fault::Corrupt { kind: keys::PRINCIPAL })?;
        let approver = if approval.refused && level >= levels::STRICT_APPROVALS {
            refusal_author(view, id, &approval)?
        } else if approval.until_ms > now_ms {
            query::live_principal(view, id, now_ms)?
        } else {
            None
        };
        active.extend(approver.map(|approver| ActiveApproval {
            approval,
            approver,
            level,
        }));
    }
    Ok(active)
}

/// Returns the approver who refused an access request, or `None` if that refusal no longer applies. A refusal expires
/// by log time only, so that a fast clock cannot grant access. Before that, only removing the approver lifts it, which
/// needs as many signatures as a registration.
fn refusal_author(
    view: &(impl View + ?Sized),
    id: PrincipalId,
    refusal: &v1::Approval,
) -> Result<Option<Subject>, Fault> {
    if refusal.until_ms <= Clock::read(view)?.log_time_ms() {
        return Ok(None);
    }
    let record = load::<PrincipalRecord>(view, &keys::principal(id))?;
    record
        .filter(|record| !record.removed)
        .map(Subject::from_record)
        .transpose()
}

fn normalize_name(text: &str) -> String {
    text.trim().to_ascii_lowercase()
}

/// Returns the last part of a name, normalized: `ada` for `ada`, `ada@acme.example` and `spiffe://acme/operator/ada`.
fn short_name(text: &str) -> String {
    let last_segment = text.rsplit('/').next().unwrap_or(text);
    normalize_name(last_segment.split('@').next().unwrap_or(last_segment))
}

/// Returns whether the name or owner of one principal equals the name or owner of the other, after normalization.
fn share_name_or_owner(first: &PrincipalRecord, second: &PrincipalRecord) -> bool {
    let second_names = [normalize_name(&second.name), normalize_name(&second.owner)];
    second_names.contains(&normalize_name(&first.name)) || second_names.contains(&normalize_name(&first.owner))
}

/// Returns whether two principals are the same person, have the same owner, or one owns the other. Owners are also
/// compared by short name: an operator's own `owner` is always their SPIFFE ID, but agents are registered with owners
/// such as `ada` or `ada@acme.example`.
fn are_related(first: &PrincipalRecord, second: &PrincipalRecord) -> bool {
    let owns = |owner: &PrincipalRecord, owned: &PrincipalRecord| {
        let is_human = matches!(
            ids::PrincipalKind::from_number(owner.kind),
            Some(ids::PrincipalKind::Operator | ids::PrincipalKind::Person)
        );
        is_human && short_name(&owner.name) == short_name(&owned.owner)
    };
    share_name_or_owner(first, second) || owns(first, second) || owns(second, first)
}

impl Subject {
    /// Returns whether this principal is a person. Programs can never approve, regardless of the policies.
    #[must_use]
    pub fn is_approver(&self) -> bool {
        matches!(self.kind, PrincipalKind::Person | PrincipalKind::Operator)
    }

    /// Returns whether this principal and `other` are the same, have the same owner, or one owns the other. The feature
    /// level `level` selects the rules for comparing their names.
    #[must_use]
    pub fn is_related_to(&self, other: &PrincipalRecord, level: u32) -> bool {
        #[cfg(feature = "sabotage")]
        if symbolon_sabotage::Bug::OwnerApproves.on() {
            return self.record.name == other.name;
        }
        match level >= levels::STRICT_APPROVALS {
            true => are_related(&self.record, other),
            false => share_name_or_owner(&self.record, other),
        }
    }

    /// Decides whether the policies let this principal approve the action and path in `item` for the principal
    /// `holder`. The approval would be given at log time `at_ms`, and last `minutes`.
    pub fn may_approve(
        &self,
        policies: &PolicySet,
        holder: &PrincipalRecord,
        item: &v1::Approved,
        (at_ms, minutes): (u64, u64),
        level: u32,
    ) -> Decision {
        let access = Access {
            subject: self,
            action: Action::Approve,
            path: Some(&item.path),
            folder: item.folder,
            log_time_ms: at_ms,
            cas: None,
            local: None,
        };
        // Earlier builds lack the attribute, and a policy can test for it with `has`.
        let holder_id = match level >= levels::HOLDER_IDS {
            true => hex::encode(&holder.id),
            false => String::new(),
        };
        let approving = Some(Approving {
            action: &item.action,
            holder: &holder.name,
            holder_id: &holder_id,
            minutes,
        });
        access.decide_with(
            policies,
            Some(Rights {
                approving,
                ..Rights::default()
            }),
        )
    }
}

impl<'a> Access<'a> {
    /// Returns the approvals and refusals that count for this request.
    #[must_use]
    pub fn tally_approvals(&self, policies: &PolicySet) -> ApprovalTally<'a> {
        let action = self.action.name();
        let path = self.path.unwrap_or_default();
        let mut approvers: Vec<&ActiveApproval> = Vec::new();
        for active in &self.subject.approvals {
            let approved = &active.approval.what;
            let covers = approved.iter().any(|item| item.covers(action, path, self.folder));
            #[cfg(feature = "sabotage")]
            let covers = covers || symbolon_sabotage::Bug::ApprovalCoversAll.on();
            if !covers {
                continue;
            }
            let requested = v1::Approved {
                action: action.to_owned(),
                path: path.to_owned(),
                folder: self.folder,
            };
            if !active.counts(policies, &self.subject.record, &requested, self.log_time_ms) {
                continue;
            }
            if active.approval.refused {
                return ApprovalTally {
                    approvals: Vec::new(),
                    refusal: Some(&active.approval),
                };
            }
            let is_new_approver = !approvers.iter().any(|earlier| earlier.is_by_same_person(active));
            #[cfg(feature = "sabotage")]
            let is_new_approver = is_new_approver || symbolon_sabotage::Bug::ApproverCountsTwice.on();
            approvers.extend(is_new_approver.then_some(active));
        }
        ApprovalTally {
            approvals: approvers.into_iter().map(|active| &active.approval).collect(),
            refusal: None,
        }
    }
}

/// Returns when an approval was given, and its duration in minutes as policies see it. A refusal has a duration of 0,
/// so that a limit on the duration does not restrict refusals.
fn start_and_minutes(approval: &v1::Approval) -> (u64, u64) {
    (approval.since_ms, if approval.refused { 0 } else { approval.minutes() })
}

/// Applies a command in which a person approves or refuses another principal's access, or withdraws such a decision.
pub(crate) fn apply(
    records: &mut dyn Records,
    policies: &PolicySet,
    author: &Subject,
    command: &v1::ApproveAccess,
    now_ms: u64,
) -> Result<(), ApplyError> {
    let Ok(id) = PrincipalId::parse(&command.holder) else {
        return Err(Refusal::new(Code::Malformed, "a principal id has 16 bytes").into());
    };
    // A suspended holder may be resumed before its approvals expire, so they can still be withdrawn.
    let is_live_or_withdrawal = command.until_ms == 0 || query::live_principal(records, id, now_ms)?.is_some();
    let holder = load::<PrincipalRecord>(records, &keys::principal(id))?;
    let Some(mut holder) = holder.filter(|holder| is_live_or_withdrawal && holder.name == command.holder_name) else {
        return Err(Refusal::new(Code::NotFound, "no live principal has this id and name")
            .next("symbolon agent list")
            .into());
    };

    let level = query::feature_level(records)?;
    let mut grants = grants(&holder)?;
    grants.approvals.retain(|approval| approval.until_ms > now_ms);
    check_form(command, level)?;
    if command.until_ms != 0 && command.what.iter().any(v1::Approved::is_consent) {
        consents::check(records, &holder, command, now_ms)?;
    }
    match command.until_ms {
        0 => withdraw(&mut grants, author, command)?,
        _ => add_approval(&mut grants, policies, (author, &holder), command, now_ms, level)?,
    }
    grants.revision += 1;
    holder.grants = grants.encode_to_vec().into();
    store(records, keys::principal(id), &holder);
    Ok(())
}

/// Withdraws all consents and approvals for exactly this `path`, and returns whether there were any. Refusals stay.
pub(crate) fn withdraw_all(records: &mut dyn Records, path: &str) -> Result<bool, Fault> {
    withdraw_everywhere(records, |_| true, |item| !item.folder && item.path == path)
}

/// Withdraws all consents and approvals of an `approver` whose key was replaced, because a thief may have signed them.
/// Refusals stay.
pub(crate) fn withdraw_after_rekey(records: &mut (impl Records + ?Sized), approver: PrincipalId) -> Result<(), Fault> {
    if query::feature_level(records)? >= levels::KEY_BOUND_APPROVALS {
        withdraw_everywhere(records, |approval| *approval.approver == *approver.bytes(), |_| true)?;
    }
    Ok(())
}

/// Removes the items that `should_remove` selects from the approvals that `applies_to` selects, for all holders.
fn withdraw_everywhere(
    records: &mut (impl Records + ?Sized),
    applies_to: impl Fn(&v1::Approval) -> bool,
    should_remove: impl Fn(&v1::Approved) -> bool,
) -> Result<bool, Fault> {
    const PAGE_SIZE: usize = 1_000;
    let mut has_withdrawn = false;
    let mut after = Bytes::new();
    loop {
        let page = query::principals(records, &after, PAGE_SIZE)?;
        let Some(last) = page.last() else {
            return Ok(has_withdrawn);
        };
        after = last.id.clone();
        for mut holder in page {
            let previous = grants(&holder)?;
            let mut grants = previous.clone();
            remove_approved_items(
                &mut grants,
                |approval| !approval.refused && applies_to(approval),
                &should_remove,
            );
            if grants != previous {
                let id = PrincipalId::parse(&holder.id).map_err(|_| Fault::Corrupt { kind: keys::PRINCIPAL })?;
                grants.revision += 1;
                holder.grants = grants.encode_to_vec().into();
                store(records, keys::principal(id), &holder);
                has_withdrawn = true;
            }
        }
    }
}

fn check_form(command: &v1::ApproveAccess, level: u32) -> Result<(), Refusal> {
    if command.what.len() > APPROVED_MAX || command.what.is_empty() && command.until_ms != 0 {
        let message = format!("an approval names 1 to {APPROVED_MAX} secrets or folders");
        return Err(Refusal::new(Code::TooLarge, message).next("name their folder"));
    }
    if command.reason.len() > TEXT_BYTES_MAX || command.reason.chars().any(char::is_control) {
        return Err(Refusal::new(
            Code::TooLarge,
            format!("a reason has at most {TEXT_BYTES_MAX} bytes, in one line"),
        ));
    }
    for item in &command.what {
        Path::parse(&item.path).map_err(|error| Refusal::new(Code::BadPath, error.to_string()))?;
        let is_too_new = item.action == Action::Issue.name() && level < levels::TOKENS;
        let is_known = APPROVABLE.iter().any(|action| action.name() == item.action)
            || item.is_consent() && level >= levels::DELEGATION;
        if is_too_new || !is_known {
            return Err(Refusal::new(
                Code::Malformed,
                "only reads and changes of secrets can be approved",
            ));
        }
    }
    Ok(())
}

/// Removes approved items (actions on paths) from a principal's approvals. `applies_to` selects the approvals, and
/// `should_remove` selects the items in them. Approvals that become empty are dropped.
fn remove_approved_items(
    grants: &mut v1::Grants,
    applies_to: impl Fn(&v1::Approval) -> bool,
    should_remove: impl Fn(&v1::Approved) -> bool,
) {
    for approval in grants.approvals.iter_mut().filter(|candidate| applies_to(candidate)) {
        approval.what.retain(|item| !should_remove(item));
    }
    grants.approvals.retain(|approval| !approval.what.is_empty());
}

/// Withdraws approvals. An approver withdraws their own approvals and refusals. The principal that received approvals
/// can give them up, but cannot remove refusals.
fn withdraw(grants: &mut v1::Grants, author: &Subject, command: &v1::ApproveAccess) -> Result<(), Refusal> {
    let is_holder = author.record.id == command.holder;
    if !is_holder && !author.is_approver() {
        return Err(Refusal::new(
            Code::Denied,
            "only its approver or its holder withdraws an approval",
        ));
    }
    let overlaps = |item: &v1::Approved| {
        command
            .what
            .iter()
            .any(|requested| requested.includes(item) || item.includes(requested))
    };
    remove_approved_items(
        grants,
        |approval| approval.approver == author.record.id || is_holder && !approval.refused,
        |item| command.what.is_empty() || overlaps(item),
    );
    Ok(())
}

fn add_approval(
    grants: &mut v1::Grants,
    policies: &PolicySet,
    (author, holder): (&Subject, &PrincipalRecord),
    command: &v1::ApproveAccess,
    now_ms: u64,
    level: u32,
) -> Result<(), Refusal> {
    let name = &author.record.name;
    if !author.is_approver() {
        let message = format!("{name} is a program, and only people approve");
        return Err(Refusal::new(Code::Denied, message)
            .next("an operator registers a person: symbolon agent register --kind person"));
    }
    let is_consent = command.what.iter().all(v1::Approved::is_consent);
    if !is_consent && author.is_related_to(holder, level) {
        return Err(
            Refusal::new(Code::Denied, format!("{name} may not approve for {}", holder.name))
                .because(vec![format!(
                    "nobody approves for themselves or their own agents; the owners are {} and {}",
                    author.record.owner, holder.owner
                )])
                .next("ask somebody else; people are registered as their own owners"),
        );
    }

    let approval = v1::Approval {
        approver: author.record.id.clone(),
        approver_name: name.clone(),
        what: command.what.clone(),
        since_ms: now_ms,
        until_ms: command.until_ms,
        reason: command.reason.clone(),
        refused: command.refused,
    };
    if command.until_ms <= now_ms || approval.minutes() > MINUTES_MAX {
        return Err(
            Refusal::new(Code::Expired, "an approval ends in the future, and within 24 hours").next("--for 30m"),
        );
    }

    for item in &command.what {
        let decision = author.may_approve(policies, holder, item, start_and_minutes(&approval), level);
        if !decision.allowed() || author.suspension(&item.path, now_ms).is_some() {
            let description = v1::Approved::in_words(std::slice::from_ref(item));
            let reasons = if decision.allowed() {
                vec!["an operator has suspended this approver".to_owned()]
            } else {
                decision.explain()
            };
            let next = match is_consent {
                true => "an operator can permit it: symbolon allow AGENT --token AUDIENCE --for-people GROUP",
                false => {
                    "a folder is written with a / at its end; an operator can permit more: symbolon allow --if-approved-by"
                }
            };
            let message = format!("{name} may not let {} {description}", holder.name);
            return Err(Refusal::new(Code::Denied, message).because(reasons).next(next));
        }
    }
    // Without this check, a node could delay an approval and log it after its withdrawal.
    let is_late = !command.refused && command.previous != grants.revision;
    #[cfg(feature = "sabotage")]
    let is_late = is_late && !symbolon_sabotage::Bug::LateApprovalCounts.on();
    if is_late {
        let message = format!("the approvals of {} have changed meanwhile", holder.name);
        return Err(Refusal::new(Code::Conflict, message).next("run the command again"));
    }

    remove_approved_items(
        grants,
        |existing| existing.approver == author.record.id,
        |item| command.what.iter().any(|new_item| new_item.includes(item)),
    );
    grants.approvals.push(approval);
    if grants.approvals.iter().map(Message::encoded_len).sum::<usize>() > APPROVALS_BYTES_MAX {
        let message = format!(
            "the approvals of {} would take more than {APPROVALS_BYTES_MAX} bytes",
            holder.name
        );
        return Err(
            Refusal::new(Code::TooLarge, message).next("name a folder in place of its secrets, or withdraw some")
        );
    }
    Ok(())
}
