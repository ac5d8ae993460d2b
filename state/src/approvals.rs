//! Approvals: a person says yes or no to what another principal does, for a time. An approval permits nothing by itself; policies
//! see how many there are (docs/contributing/design/approvals.md).

use crate::access::{Access, Subject};
use crate::commands::Refusal;
use crate::records::PrincipalRecord;
use crate::view::{Fault, Records, View, load, store};
use crate::{keys, query};
use prost::Message;
use std::collections::BTreeSet;
use symbolon_policy::{Action, Approving, Decision, PolicySet, PrincipalKind, Rights};
use symbolon_wire::ids::PrincipalId;
use symbolon_wire::limits::TEXT_BYTES_MAX;
use symbolon_wire::path::Path;
use symbolon_wire::rights::{APPROVALS_BYTES_MAX, APPROVED_MAX, MINUTES_MAX};
use symbolon_wire::{Code, v1};

/// The actions that can be approved. Listings hide entries without a word, so nobody could ask for those.
pub const APPROVABLE: [Action; 6] = [
    Action::Read,
    Action::Write,
    Action::WriteMetadata,
    Action::Delete,
    Action::Undelete,
    Action::Destroy,
];

/// An approval or refusal that has not ended, with its approver, who is live.
#[derive(Debug, Clone)]
pub struct Given {
    /// As it was signed.
    pub approval: v1::Approval,
    /// As registered now.
    pub approver: Subject,
}

/// What approvers say about one request.
#[derive(Debug, Default)]
pub struct Counted<'a> {
    /// One for each person; none if somebody refuses.
    pub yes: Vec<&'a v1::Approval>,
    /// A refusal.
    pub no: Option<&'a v1::Approval>,
}

/// The approvals and suspensions in a record.
pub fn grants(record: &PrincipalRecord) -> Result<v1::Grants, Fault> {
    v1::Grants::decode(record.grants.clone()).map_err(|_| Fault::Corrupt { kind: keys::PRINCIPAL })
}

/// Those of a holder's approvals that count at this time.
pub(crate) fn given(view: &(impl View + ?Sized), holder: &PrincipalRecord, now_ms: u64) -> Result<Vec<Given>, Fault> {
    #[cfg(feature = "sabotage")]
    let now_ms = if symbolon_sabotage::Bug::ApprovalNeverEnds.on() {
        0
    } else {
        now_ms
    };
    let mut given = Vec::new();
    for approval in grants(holder)?
        .approvals
        .into_iter()
        .filter(|one| one.until_ms > now_ms)
    {
        let id = PrincipalId::parse(&approval.approver).map_err(|_| Fault::Corrupt { kind: keys::PRINCIPAL })?;
        given.extend(query::live(view, id, now_ms)?.map(|approver| Given { approval, approver }));
    }
    Ok(given)
}

fn person(text: &str) -> String {
    text.trim().to_ascii_lowercase()
}

impl Subject {
    /// Whether it is a person. Programs approve nothing, whatever the policies say.
    #[must_use]
    pub fn is_approver(&self) -> bool {
        matches!(self.kind, PrincipalKind::Person | PrincipalKind::Operator)
    }

    /// Whether both are one, one owns the other, or they have one owner.
    #[must_use]
    pub fn is_related_to(&self, name: &str, owner: &str) -> bool {
        #[cfg(feature = "sabotage")]
        if symbolon_sabotage::Bug::OwnerApproves.on() {
            return self.record.name == name;
        }
        [&self.record.name, &self.record.owner]
            .iter()
            .any(|own| [person(name), person(owner)].contains(&person(own)))
    }

    /// Whether the policies let it approve this for a holder, at this log time and for so many minutes.
    pub fn may_approve(
        &self,
        policies: &PolicySet,
        holder: &str,
        what: &v1::Approved,
        (at_ms, minutes): (u64, u64),
    ) -> Decision {
        let access = Access {
            subject: self,
            action: Action::Approve,
            path: Some(&what.path),
            folder: what.folder,
            log_time_ms: at_ms,
            cas: None,
            local: None,
        };
        let approving = Some(Approving {
            action: &what.action,
            holder,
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
    /// Each approver must still be allowed to approve this very secret: a folder may hold some that are not theirs.
    #[must_use]
    pub fn counted(&self, policies: &PolicySet) -> Counted<'a> {
        let (mut counted, mut people) = (Counted::default(), BTreeSet::new());
        let (holder, action, path) = (&self.subject.record, self.action.name(), self.path.unwrap_or_default());
        for Given { approval, approver } in &self.subject.approvals {
            let covers = approval.what.iter().any(|one| one.covers(action, path, self.folder));
            #[cfg(feature = "sabotage")]
            let covers = covers || symbolon_sabotage::Bug::ApprovalCoversAll.on();
            if !covers
                || approver.is_related_to(&holder.name, &holder.owner)
                || approver.suspension(path, self.log_time_ms).is_some()
            {
                continue;
            }
            let what = v1::Approved {
                action: action.to_owned(),
                path: path.to_owned(),
                folder: self.folder,
            };
            if !approver
                .may_approve(policies, &holder.name, &what, term(approval))
                .allowed()
            {
                continue;
            }
            if approval.refused {
                return Counted {
                    yes: Vec::new(),
                    no: Some(approval),
                };
            }
            let is_another = people.insert(person(&approver.record.owner));
            #[cfg(feature = "sabotage")]
            let is_another = is_another || symbolon_sabotage::Bug::ApproverCountsTwice.on();
            counted.yes.extend(is_another.then_some(approval));
        }
        counted
    }
}

/// When it was given, and the minutes that policies see: a limit on these is no limit on refusals.
fn term(approval: &v1::Approval) -> (u64, u64) {
    (approval.since_ms, if approval.refused { 0 } else { approval.minutes() })
}

/// Applies an approval, a refusal or a withdrawal.
pub(crate) fn apply(
    records: &mut dyn Records,
    policies: &PolicySet,
    author: &Subject,
    command: &v1::ApproveAccess,
    now_ms: u64,
) -> Result<Result<(), Refusal>, Fault> {
    let Ok(id) = PrincipalId::parse(&command.holder) else {
        return Ok(Err(Refusal::new(Code::Malformed, "a principal id has 16 bytes")));
    };
    // A suspended holder may be resumed before its approvals end, so these can still be withdrawn.
    let is_there = command.until_ms == 0 || query::live(records, id, now_ms)?.is_some();
    let holder = load::<PrincipalRecord>(records, &keys::principal(id))?;
    let Some(mut holder) = holder.filter(|holder| is_there && holder.name == command.holder_name) else {
        return Ok(Err(Refusal::new(
            Code::NotFound,
            "no live principal has this id and name",
        )
        .next("symbolon agent list")));
    };
    let mut grants = grants(&holder)?;
    grants.approvals.retain(|one| one.until_ms > now_ms);
    let changed = check_form(command).and_then(|()| match command.until_ms {
        0 => withdraw(&mut grants, author, command),
        _ => give(&mut grants, policies, (author, &holder), command, now_ms),
    });
    if changed.is_ok() {
        grants.revision += 1;
        holder.grants = grants.encode_to_vec().into();
        store(records, keys::principal(id), &holder);
    }
    Ok(changed)
}

fn check_form(command: &v1::ApproveAccess) -> Result<(), Refusal> {
    if command.what.len() > APPROVED_MAX || command.what.is_empty() && command.until_ms != 0 {
        let told = format!("an approval names 1 to {APPROVED_MAX} secrets or folders");
        return Err(Refusal::new(Code::TooLarge, told).next("name their folder"));
    }
    if command.reason.len() > TEXT_BYTES_MAX || command.reason.chars().any(char::is_control) {
        return Err(Refusal::new(
            Code::TooLarge,
            format!("a reason has at most {TEXT_BYTES_MAX} bytes, in one line"),
        ));
    }
    for one in &command.what {
        Path::parse(&one.path).map_err(|bad| Refusal::new(Code::BadPath, bad.to_string()))?;
        if APPROVABLE.iter().all(|action| action.name() != one.action) {
            return Err(Refusal::new(
                Code::Malformed,
                "only reads and changes of secrets can be approved",
            ));
        }
    }
    Ok(())
}

/// Takes the chosen items out of the approvals.
fn take_out(grants: &mut v1::Grants, from: impl Fn(&v1::Approval) -> bool, goes: impl Fn(&v1::Approved) -> bool) {
    for approval in grants.approvals.iter_mut().filter(|one| from(one)) {
        approval.what.retain(|one| !goes(one));
    }
    grants.approvals.retain(|one| !one.what.is_empty());
}

/// An approver takes back what they have said. A holder gives up its approvals, but not the refusals.
fn withdraw(grants: &mut v1::Grants, author: &Subject, command: &v1::ApproveAccess) -> Result<(), Refusal> {
    let is_holder = author.record.id == command.holder;
    if !is_holder && !author.is_approver() {
        return Err(Refusal::new(
            Code::Denied,
            "only its approver or its holder withdraws an approval",
        ));
    }
    let overlaps = |one: &v1::Approved| {
        command
            .what
            .iter()
            .any(|named| named.includes(one) || one.includes(named))
    };
    take_out(
        grants,
        |one| one.approver == author.record.id || is_holder && !one.refused,
        |one| command.what.is_empty() || overlaps(one),
    );
    Ok(())
}

fn give(
    grants: &mut v1::Grants,
    policies: &PolicySet,
    (author, holder): (&Subject, &PrincipalRecord),
    command: &v1::ApproveAccess,
    now_ms: u64,
) -> Result<(), Refusal> {
    let name = &author.record.name;
    if !author.is_approver() {
        let told = format!("{name} is a program, and only people approve");
        return Err(Refusal::new(Code::Denied, told)
            .next("an operator registers a person: symbolon agent register --kind person"));
    }
    if author.is_related_to(&holder.name, &holder.owner) {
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
    for one in &command.what {
        let decision = author.may_approve(policies, &holder.name, one, term(&approval));
        if !decision.allowed() || author.suspension(&one.path, now_ms).is_some() {
            let what = v1::Approved::in_words(std::slice::from_ref(one));
            let why = if decision.allowed() {
                vec!["an operator has suspended this approver".to_owned()]
            } else {
                decision.explain()
            };
            return Err(Refusal::new(Code::Denied, format!("{name} may not let {} {what}", holder.name))
                .because(why)
                .next("a folder is written with a / at its end; an operator can permit more: symbolon allow --if-approved-by"));
        }
    }
    // Otherwise a node could hold a yes back, and log it after its withdrawal.
    let is_late = !command.refused && command.previous != grants.revision;
    #[cfg(feature = "sabotage")]
    let is_late = is_late && !symbolon_sabotage::Bug::LateApprovalCounts.on();
    if is_late {
        let told = format!("the approvals of {} have changed meanwhile", holder.name);
        return Err(Refusal::new(Code::Conflict, told).next("run the command again"));
    }
    take_out(
        grants,
        |one| one.approver == author.record.id,
        |one| command.what.iter().any(|new| new.includes(one)),
    );
    grants.approvals.push(approval);
    if grants.approvals.iter().map(Message::encoded_len).sum::<usize>() > APPROVALS_BYTES_MAX {
        let told = format!(
            "the approvals of {} would take more than {APPROVALS_BYTES_MAX} bytes",
            holder.name
        );
        return Err(Refusal::new(Code::TooLarge, told).next("name a folder in place of its secrets, or withdraw some"));
    }
    Ok(())
}
