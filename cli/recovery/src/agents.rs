//! Plans what to do about the lost changes of agents. Audit entries name an agent only by its name, which may have been
//! reused, before the loss or since.

use std::collections::{BTreeMap, BTreeSet};

use symbolon_audit::changes::{AgentChange, Change, Effect};
use symbolon_cli_common::times::format_timestamp;
use symbolon_wire::ids::PrincipalKind;
use symbolon_wire::v1::{self, command_body::Payload};

use crate::lost_changes::LostChanges;
use crate::plan::{Plan, describe};
use crate::revocation::{Revocation, active_suspensions, describe_suspension};

const REUSED_NAME_ADVICE: &str =
    "an agent of this name was revoked, and the name was registered again since; check that it has a new key";

/// What a series of changes has done to the agent that had a name when the series began.
#[derive(Default)]
pub(crate) struct History<'a> {
    pub(crate) is_removed: bool,
    /// The suspensions since the last resumption.
    pub(crate) suspensions: Vec<v1::Suspension>,
    /// The suspensions that a resumption has lifted.
    lifted: Vec<v1::Suspension>,
    /// All changes of the registration, combined.
    pub(crate) change: AgentChange,
    rekey_count: usize,
    /// Each expiry that was set, in Unix milliseconds.
    expiries: Vec<u64>,
    /// The last registration of another agent under this name.
    pub(crate) registration: Option<&'a Change>,
    /// What was done to that agent afterwards.
    successor_changes: Vec<&'a Change>,
    /// Whether such another agent was removed, suspended or given new keys.
    is_successor_revoked: bool,
}

pub(crate) fn histories(changes: &[Change]) -> BTreeMap<&str, History<'_>> {
    let mut histories: BTreeMap<&str, History<'_>> = BTreeMap::new();
    for change in changes.iter().filter(|change| is_about_agent(change)) {
        let history = histories.entry(&change.subject).or_default();
        history.successor_changes.extend(history.registration.map(|_| change));
        match change.effect() {
            Effect::AgentRegistered => (history.registration, history.successor_changes) = (Some(change), Vec::new()),
            Effect::AgentChanged(AgentChange {
                has_new_keys: false,
                is_cut_off: false,
                ..
            }) if history.registration.is_some() => {}
            _ if history.registration.is_some() => history.is_successor_revoked = true,
            Effect::AgentSuspended(suspension) => history.suspensions.push(suspension),
            Effect::AgentChanged(update) => {
                if update.is_resumed {
                    history.lifted.append(&mut history.suspensions);
                }
                history.rekey_count += usize::from(update.has_new_keys);
                history.expiries.extend(update.expires_ms);
                let combined = &mut history.change;
                combined.is_resumed |= update.is_resumed;
                combined.has_new_keys |= update.has_new_keys;
                combined.is_cut_off |= update.is_cut_off;
                if update.groups.is_some() || update.has_unknown_groups {
                    (combined.groups, combined.has_unknown_groups) = (update.groups, update.has_unknown_groups);
                }
                combined.expires_ms = update.expires_ms.or(combined.expires_ms);
            }
            _ => history.is_removed = true,
        }
    }
    histories
}

pub(crate) fn is_about_agent(change: &Change) -> bool {
    matches!(
        change.effect(),
        Effect::AgentRegistered | Effect::AgentRemoved | Effect::AgentSuspended(_) | Effect::AgentChanged(_)
    )
}

/// The facts that apply to all agents.
#[derive(Clone, Copy)]
pub(crate) struct Context {
    /// Whether this command may remove and change agents: t logs agree, and one signature is enough.
    pub(crate) may_change: bool,
    pub(crate) now_ms: u64,
}

/// Adds the steps for agents. `agents` are the cluster's current principals, and `to_reinvite` names those that must not be
/// resumed, because another machine may have their key.
pub(crate) fn plan(
    changes: &LostChanges,
    (agents, to_reinvite): (&[v1::Principal], &BTreeSet<&str>),
    context: Context,
    plan: &mut Plan,
) {
    let agents: BTreeMap<&str, &v1::Principal> = agents.iter().map(|agent| (agent.name.as_str(), agent)).collect();
    let mut later_histories = histories(&changes.later);
    for (name, later) in &mut later_histories {
        later
            .change
            .expires_ms
            .take_if(|_| changes.with_older_expiry.contains(*name));
    }
    let changes_groups = |change: &&Change| match change.effect() {
        Effect::AgentChanged(update) => update.groups.is_some() || update.has_unknown_groups,
        effect => effect == Effect::AgentRegistered,
    };
    // Another history has changed these groups too.
    for change in changes
        .parallel
        .iter()
        .chain(&changes.overridden)
        .filter(changes_groups)
    {
        later_histories
            .entry(&change.subject)
            .or_default()
            .change
            .has_unknown_groups = true;
    }
    let unchanged = History::default();
    let last_lost_ms = changes.lost.iter().map(|change| change.log_time_ms).max();
    let removed_since: BTreeSet<&str> = changes
        .later
        .iter()
        .filter(|change| change.effect() == Effect::AgentRemoved && Some(change.log_time_ms) > last_lost_ms)
        .map(|change| change.subject.as_str())
        .collect();
    let lost_histories = histories(&changes.lost);
    for (&name, lost) in &lost_histories {
        let later = later_histories.get(name).unwrap_or(&unchanged);
        match agents.get(name).filter(|_| later.registration.is_none()) {
            // Logs that have skipped the registration of a successor still show the removal before it.
            Some(_) if lost.is_removed && lost.registration.is_none() && removed_since.contains(name) => {
                plan.advise(name, REUSED_NAME_ADVICE)
            }
            Some(agent) => plan_agent(agent, (lost, later), (context, to_reinvite.contains(name)), plan),
            None => {}
        }
        // The name is free only after those steps.
        advise_on_registration(name, (lost, later), plan);
    }

    // A machine that was invited again is a new agent, which lacks the restrictions of the restored one.
    let is_replaced_since = |name: &str| {
        later_histories
            .get(name)
            .is_some_and(|later| later.registration.is_some())
            && lost_histories
                .get(name)
                .is_some_and(|lost| !lost.is_removed && lost.registration.is_none())
    };
    for change in changes
        .lost
        .iter()
        .filter(|change| is_about_agent(change) && is_replaced_since(&change.subject))
    {
        plan.report(
            change,
            "the name was registered again since; if this restricted the agent, repeat it for the new one",
        );
    }

    // Policies can test an agent's owner and purpose.
    let changes_description = |change: &&Change| {
        let mut parts = change.details.split("; ");
        matches!(change.effect(), Effect::AgentChanged(_))
            && parts.any(|part| part.starts_with("owner ") || part.starts_with("purpose "))
    };
    let still_exists = |change: &&Change| agents.contains_key(change.subject.as_str());
    for change in changes.lost.iter().filter(changes_description).filter(still_exists) {
        plan.report(change, "policies may depend on its owner and purpose, so repeat only those, unless they were changed since: symbolon agent change");
    }
}

/// Says what became of an agent whose registration is lost, or whose name was registered again since.
fn advise_on_registration(name: &str, (lost, later): (&History<'_>, &History<'_>), plan: &mut Plan) {
    let was_revoked =
        lost.is_removed || lost.change.has_new_keys || lost.change.is_cut_off || !lost.suspensions.is_empty();
    if later.registration.is_some() && (was_revoked || lost.is_successor_revoked) {
        plan.advise(name, REUSED_NAME_ADVICE);
    }
    let Some(registration) = lost.registration else { return };
    let is_removed = lost
        .successor_changes
        .last()
        .is_some_and(|last| last.effect() == Effect::AgentRemoved);
    let changes: Vec<String> = lost.successor_changes.iter().copied().map(describe).collect();
    let changes = changes.join(", then ");
    let key_advice = if lost.is_successor_revoked {
        ", only with a new key"
    } else {
        ""
    };
    if !is_removed {
        plan.reminders.push(format!(
            "give {name} its former --kind and --purpose, which policies may test. With a new identity or invitation, it has \
             another id. Before it starts, repeat each symbolon allow for it, and follow the warnings about its old policy files"
        ));
    }
    let advice = match later.registration {
        Some(_) if changes.is_empty() => return,
        Some(_) if is_removed => format!(
            "it was removed afterwards; if you have only repeated that registration: symbolon agent remove {name}"
        ),
        Some(_) => format!("the name was registered again since, so check that against what followed: {changes}"),
        None if is_removed => "it was removed afterwards, so never register its key again".to_owned(),
        None if changes.is_empty() => format!("repeat it if the agent is still needed{key_advice}"),
        None => format!("repeat it if the agent is still needed{key_advice}, together with what followed: {changes}"),
    };
    plan.report(registration, &advice);
}

fn plan_agent(
    agent: &v1::Principal,
    (lost, later): (&History<'_>, &History<'_>),
    (context, needs_invitation): (Context, bool),
    plan: &mut Plan,
) {
    let name = &agent.name;
    let suspend = |suspension: &v1::Suspension| Revocation::suspend(agent, suspension, context.now_ms);
    let full_suspension = suspend(&v1::Suspension::default());
    // If the name was reused, the logs do not show which of its agents this is, and a removal cannot be undone.
    if lost.is_removed && context.may_change && lost.registration.is_none() {
        return plan.revocations.push(Revocation::remove(agent));
    }
    // A name cannot be registered while its previous agent exists.
    if lost.is_removed || lost.registration.is_some() {
        let is_revoked = lost.is_removed || lost.is_successor_revoked;
        // Or the registration has survived after all, and only seems lost because a log has skipped it.
        let may_be_successor = lost.registration.is_some();
        let is_vouched_for = may_be_successor && later.change.is_resumed;
        plan.revocations
            .extend(full_suspension.filter(|_| is_revoked && !is_vouched_for));
        let advice = match (may_be_successor, is_vouched_for) {
            (false, _) => {
                "it was removed, and is only suspended now. If a new agent has taken the name, resume that one; otherwise"
            }
            (true, false) => "an earlier agent of this name was removed; if this is that one",
            (true, true) => {
                "an earlier agent of this name was removed, and this one was resumed since; if it is that one"
            }
        };
        return plan.advise(name, format!("{advice}: symbolon agent remove {name}"));
    }

    // It must have left its groups before it is resumed.
    let is_changed_since = later.change.groups.is_some() || later.change.has_unknown_groups;
    advise_on_groups(agent, &lost.change, is_changed_since, plan);

    // This comes before any suspension, because it names the agent's current revision.
    let is_earlier = |expires_ms: &u64| *expires_ms < agent.expires_ms / 1000 * 1000;
    // A run with an earlier export may have repeated one of the lost changes.
    let is_new = |expires_ms| !lost.expiries.contains(&expires_ms);
    let (expiry, is_expiry_set_since) = (lost.change.expires_ms, later.change.expires_ms.is_some_and(is_new));
    let mut needs_full_suspension = false;
    let resumption = match needs_invitation {
        true => "but invite it again instead of resuming it".to_owned(),
        false => describe_resumption(agent, (lost, later), context.now_ms),
    };
    match expiry.filter(is_earlier) {
        Some(expires_ms) if is_expiry_set_since => {
            let time = format_timestamp(expires_ms);
            plan.advise(
                name,
                format!("its registration was to end at {time}; check that its later extension is wanted"),
            );
        }
        None if is_expiry_set_since => {}
        Some(expires_ms) if expires_ms > context.now_ms && context.may_change => {
            let change = v1::ChangePrincipal {
                id: agent.id.clone(),
                previous: agent.revision,
                expires_ms,
                ..v1::ChangePrincipal::default()
            };
            let action = format!("expire at {}", format_timestamp(expires_ms));
            plan.revocations
                .push(Revocation::command(name, action, Payload::Change(change)));
        }
        Some(expires_ms) => {
            needs_full_suspension = expires_ms <= context.now_ms;
            let time = format_timestamp(expires_ms);
            let mut advice = format!("its registration was shortened to {time}: symbolon agent change, or remove");
            advice.extend(needs_full_suspension.then(|| format!("; if you renew it, {resumption}")));
            plan.advise(name, advice);
        }
        None if expiry.is_some_and(|expires_ms| expires_ms > agent.expires_ms) => {
            let time = format_timestamp(expiry.unwrap_or_default());
            plan.advise(
                name,
                format!("its registration was extended to {time}: symbolon agent change {name} --expires"),
            );
        }
        None => {}
    }
    if lost.change.has_new_keys && later.change.has_new_keys {
        let advice = format!(
            "has got new keys in both histories; if it has kept one that the lost change had replaced: symbolon agent rekey {name} FILE.pub"
        );
        match context.may_change && agent.keys.len() == 1 {
            true => plan.reminders.push(format!("{name} {advice}")),
            false => plan.advise(name, format!("it {advice}")),
        }
    }
    if lost.rekey_count > 1 {
        let advice = format!(
            "its keys were replaced {} times, so it must have the last of them or a new one",
            lost.rekey_count
        );
        plan.advise(name, advice);
    }
    if lost.change.has_new_keys && !later.change.has_new_keys {
        needs_full_suspension = true;
        let advice = format!("its old keys are back: symbolon agent rekey {name} FILE.pub; {resumption}");
        plan.advise(name, advice);
    } else if lost.change.is_cut_off && !later.change.is_resumed {
        needs_full_suspension = true;
        let advice = format!(
            "the entry of a lost change is too long to show whether it replaced its keys, so it is suspended; repeat that \
             change from your own records; {resumption}"
        );
        plan.advise(name, advice);
    }

    let missing_suspensions: Vec<Revocation> = lost.suspensions.iter().filter_map(suspend).collect();
    // Operators may have suspended it only to keep it away during the restore.
    let is_covered = |lost: &&v1::Suspension| {
        lost.lasts(context.now_ms) && later.suspensions.iter().any(|since| since.includes(lost))
    };
    for suspension in lost.suspensions.iter().filter(is_covered) {
        plan.reminders.push(format!(
            "{name} was suspended before the loss too; if you resume it, again {}",
            describe_suspension(suspension)
        ));
    }
    if needs_full_suspension {
        plan.revocations.extend(full_suspension);
    } else if !later.change.is_resumed {
        plan.revocations.extend(missing_suspensions);
    } else {
        for suspension in missing_suspensions {
            let advice = format!(
                "it has been resumed since; unless that was meant to end this too: {}",
                suspension.action
            );
            plan.advise(name, advice);
        }
    }
    let was_lifted = |active: &v1::Suspension| {
        // Entries show the end of a suspension only to the second.
        let active = v1::Suspension {
            until_ms: active.until_ms / 1000 * 1000,
            ..active.clone()
        };
        // A run with an earlier export may have repeated one that was lifted afterwards.
        let new_suspensions = later
            .suspensions
            .iter()
            .filter(|since| later.change.is_resumed || !lost.lifted.contains(since));
        let mut wanted = lost.suspensions.iter().chain(new_suspensions);
        active.lasts(context.now_ms) && !wanted.any(|wanted| wanted.includes(&active))
    };
    if lost.change.is_resumed && !needs_full_suspension && active_suspensions(agent).iter().any(was_lifted) {
        plan.advise(
            name,
            format!("a suspension that had been lifted is back; check it, {resumption}"),
        );
    }
}

/// Says how to lift the suspension with which `recover` protects an agent. That lifts all others too.
fn describe_resumption(agent: &v1::Principal, (lost, later): (&History<'_>, &History<'_>), now_ms: u64) -> String {
    let name = &agent.name;
    let mut wanted = active_suspensions(agent);
    wanted.retain(|_| !lost.change.is_resumed);
    let (repeated, new): (Vec<_>, Vec<_>) = later
        .suspensions
        .iter()
        .cloned()
        .partition(|since| !later.change.is_resumed && lost.lifted.contains(since));
    wanted.extend(new);
    // The logs do not show whether an operator or an earlier run of this command has suspended it.
    let is_suspended_since = later.suspensions.contains(&v1::Suspension::default());
    wanted.retain(|suspension| *suspension != v1::Suspension::default() || !is_suspended_since);
    wanted.extend(lost.suspensions.iter().cloned());
    wanted.retain(|suspension| suspension.lasts(now_ms));
    if wanted.contains(&v1::Suspension::default()) {
        return "it was also suspended, and stays so".to_owned();
    }
    let suspensions: BTreeSet<String> = wanted.iter().map(describe_suspension).collect();
    let repeat = |suspension: &String| format!("; that lifts all suspensions, so again {suspension}");
    let repeats: String = suspensions.iter().map(repeat).collect();
    let condition = match is_suspended_since || !repeated.is_empty() {
        true => ", unless an operator has suspended it for another reason",
        false => "",
    };
    format!("then{condition}: symbolon agent resume {name}{repeats}")
}

/// Names the groups of `agent` that it did not have after `change`, such as ` (--leave readers)`.
pub(crate) fn describe_left_groups(agent: &v1::Principal, change: &Change) -> String {
    let Effect::AgentChanged(AgentChange { groups: Some(kept), .. }) = change.effect() else {
        return String::new();
    };
    let left = agent.groups.iter().filter(|group| !kept.contains(group));
    left.map(|group| format!(" (--leave {group})")).collect()
}

/// Even leaving a group can grant access, if a `forbid` names that group, so changes of groups are left to the operators.
fn advise_on_groups(agent: &v1::Principal, lost: &AgentChange, is_changed_since: bool, plan: &mut Plan) {
    let name = &agent.name;
    if lost.has_unknown_groups {
        let advice = format!(
            "its groups were changed, and are too many for the logs; repeat that from your own records: symbolon agent \
             change {name}"
        );
        return plan.advise(name, advice);
    }
    let Some(groups) = &lost.groups else { return };
    let option = |flag: &str, from: &[String], except: &[String]| -> String {
        let groups = from.iter().filter(|group| !except.contains(group));
        groups.map(|group| format!(" {flag} {group}")).collect()
    };
    let (leave, join) = (
        option("--leave", &agent.groups, groups),
        option("--join", groups, &agent.groups),
    );
    let mut advise = |caveat: &str, options: &str| {
        if !options.is_empty() {
            plan.advise(
                name,
                format!("its groups were changed{caveat}: symbolon agent change {name}{options}"),
            );
        }
    };
    if is_changed_since {
        // An entry shows only the resulting groups.
        advise(", and again since, so leave out what would undo that", &leave);
        advise(
            " in another history too, so it may have left these groups on purpose. Only for those that your records show it had joined in the lost time",
            &join,
        );
    } else {
        advise("", &(leave + &join));
    }
}

/// Suspends people instead of removing them while an approval or a permit that was taken back may count again. A removal
/// would lift their refusals, which not every operator may see.
pub(crate) fn keep_refusals(changes: &LostChanges, agents: &[v1::Principal], plan: &mut Plan) {
    let may_restrict =
        |change: &Change| ["withdraw", "approve", "refuse", "applyPolicies"].contains(&change.action.as_str());
    if !changes.lost.iter().any(may_restrict) {
        return;
    }
    for approver in agents.iter().filter(|agent| agent.kind == PrincipalKind::Person as u32) {
        let name = &approver.name;
        if plan
            .revocations
            .extract_if(.., |planned| planned.subject == *name && planned.action == "remove")
            .count()
            > 0
        {
            plan.revocations
                .extend(Revocation::suspend(approver, &v1::Suspension::default(), 0));
            plan.advise(name, format!(
                "this person was removed, and is only suspended now, because that keeps their refusals. After all other steps: \
                 symbolon agent remove {name}"
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_agent_whose_name_was_freed_since_the_loss_is_left_alone() {
        let leaf = v1::AuditLeaf {
            state_index: 5,
            log_time_ms: 5,
            action: "removeAgent".to_owned(),
            allowed: true,
            policies: vec!["signed by op-1".to_owned()],
            request_hash: vec![1].into(),
            ..v1::AuditLeaf::default()
        };
        let removal = Change::of(&leaf).unwrap();
        let agents = [v1::Principal {
            name: removal.subject.clone(),
            ..v1::Principal::default()
        }];
        for (log_time_ms, expected_count) in [(4, 1), (6, 0)] {
            let later = vec![
                Change::of(&v1::AuditLeaf {
                    log_time_ms,
                    ..leaf.clone()
                })
                .unwrap(),
            ];
            let changes = LostChanges {
                lost: vec![removal.clone()],
                later,
                ..LostChanges::default()
            };
            let (context, mut steps) = (
                Context {
                    may_change: false,
                    now_ms: 1,
                },
                Plan::default(),
            );
            plan(&changes, (&agents, &BTreeSet::new()), context, &mut steps);
            assert_eq!((steps.revocations.len(), steps.manual_steps.len()), (expected_count, 1));
        }
    }
}
