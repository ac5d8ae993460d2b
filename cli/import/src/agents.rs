//! Compares the agents of another cluster with those of this one. An imported agent keeps its id, which tells it from one
//! that was registered here, even under the same name.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use symbolon_cli_common::failure::Error;
use symbolon_client::{Client, v1};
use symbolon_crypto::enc::sha256;
use symbolon_recovery::revocation::{Revocation, active_suspensions, describe_suspension};
use symbolon_wire::ids::PrincipalKind;

use crate::agent_changes::{AgentChange, Timing};
use crate::agent_parts::{Part, change_command, names_of, with_changes};
use crate::comparison::{Comparison, revoked};
use crate::last_import::{Changed, LastImport};
use crate::namesakes;
use crate::recent_changes::undone_parts;
use crate::source_cluster::in_other_cluster;

/// How far apart two expiries may be if an operator has run the same renewal in both clusters.
pub(super) const SAME_RENEWAL_MS: u64 = 3_600_000;

/// What the comparison of all agents shares.
struct AgentComparison<'a, 'b> {
    /// The ids and key hashes of this cluster's agents that the other cluster has revoked, or `None` if it cannot tell.
    revoked_there: Option<BTreeSet<Bytes>>,
    /// The ids and key hashes of the other cluster's agents that this one has revoked.
    revoked_here: BTreeSet<Bytes>,
    /// Whether one signature is enough to change an agent.
    may_change: bool,
    /// Whether this cluster has policies, which an import writes before any agent.
    has_policies: bool,
    /// The policy files of both clusters.
    policy_files: Vec<v1::PolicySource>,
    /// The subjects of the parts in which this cluster may have taken back what the other one has, and the reverse.
    undone_here: BTreeSet<String>,
    undone_there: BTreeSet<String>,
    shared: &'a mut Comparison<'b>,
}

/// The agents of the other cluster that this one lacks.
#[derive(Default)]
pub(super) struct MissingAgents {
    /// Those that can be imported.
    pub(super) registrations: Vec<v1::RegisterPrincipal>,
    /// Those whose names other agents have in this cluster.
    pub(super) namesakes: Vec<v1::Principal>,
}

/// Returns the agents that this cluster lacks, and adds everything else to the differences.
pub(super) async fn compare(shared: &mut Comparison<'_>) -> Result<MissingAgents, Error> {
    let (old, new) = (shared.old, shared.new);
    let (originals, agents) = (agents_of(old).await.map_err(in_other_cluster)?, agents_of(new).await?);
    let (operators, policies) = (new.operators().await?, new.policies().await?);
    originals
        .values()
        .for_each(|original| shared.last_import.note_groups(original));
    let mut comparison = AgentComparison {
        revoked_there: revoked(old, agents.values().flat_map(id_and_key_hashes).collect()).await?,
        revoked_here: revoked(new, originals.values().flat_map(id_and_key_hashes).collect())
            .await?
            .unwrap_or_default(),
        may_change: operators.identity_signatures <= 1,
        has_policies: policies.version > 0,
        policy_files: [old.policies().await?.sources, policies.sources].concat(),
        undone_here: undone_parts(
            new,
            [&agents, &originals],
            &shared.last_import,
            LastImport::own_revision,
        )
        .await,
        undone_there: undone_parts(
            old,
            [&originals, &agents],
            &shared.last_import,
            LastImport::source_revision,
        )
        .await,
        shared,
    };
    let mut taken_names = BTreeSet::new();
    // An agent that has replaced an imported one is not its counterpart.
    let is_replaced = |agent: &v1::Principal| comparison.revoked_here.contains(&agent.id);
    let by_name: BTreeMap<_, _> = originals
        .values()
        .filter(|agent| !is_replaced(agent))
        .map(|agent| (&agent.name, agent))
        .collect();
    for agent in agents.values() {
        let stays = match originals.get(&agent.id) {
            Some(original) => {
                comparison.follow(agent, original);
                true
            }
            None => !comparison.remove_if_revoked(agent, by_name.get(&agent.name).copied()),
        };
        taken_names.extend(stays.then_some(&agent.name));
    }

    let missing: Vec<v1::Principal> = originals
        .into_values()
        .filter(|agent| !agents.contains_key(&agent.id))
        .collect();
    let revoked_here = comparison.revoked_here;
    let mut result = MissingAgents::default();
    for gateway in missing
        .iter()
        .filter(|agent| agent.kind == PrincipalKind::Gateway as u32)
    {
        shared.differences.note(format!(
            "{} serves only one cluster, so move it together with the programs that use its leases or \
             its rotated secrets (docs/operations/move.md)",
            gateway.name
        ));
    }
    for agent in missing {
        shared.last_import.note_missing(&Part::Keys.subject(&agent));
        let is_namesake = taken_names.contains(&agent.name)
            || operators
                .list
                .iter()
                .any(|operator| operator.name == agent.name && agent.id != operator.id.bytes()[..]);
        result.namesakes.extend(is_namesake.then(|| agent.clone()));
        let reason = match reason_to_skip(&agent, shared.now_ms) {
            _ if revoked_here.contains(&agent.id) => {
                Some("was removed in this cluster, or before an earlier import".to_owned())
            }
            _ if agent.keys.iter().any(|key| revoked_here.contains(&key_hash(key))) => Some(
                "has a key that is revoked in this cluster; give it a new one: symbolon --context OLD agent rekey"
                    .to_owned(),
            ),
            _ if operators
                .list
                .iter()
                .any(|operator| agent.id == operator.id.bytes()[..]) =>
            {
                Some("is an operator of this cluster".to_owned())
            }
            _ if is_namesake => Some("has the name of another agent of this cluster".to_owned()),
            reason => reason,
        };
        if let Some(reason) = reason {
            shared
                .differences
                .note(format!("{} is skipped because it {reason}", agent.name));
        } else if shared.may_add(&agent.name, &Part::Keys.subject(&agent)) {
            for part in [Part::Groups, Part::Expiry, Part::Description, Part::Keys] {
                shared.last_import.plan(&part.subject(&agent), &part.value(&agent));
                shared.last_import.note_revision(&part.subject(&agent), agent.revision);
                shared.last_import.note_own_revision(&part.subject(&agent), 1);
            }
            result.registrations.push(registration(agent, new));
        }
    }
    Ok(result)
}

/// Returns a cluster's principals by id, except for operators and nodes.
pub(super) async fn agents_of(client: &Client) -> Result<BTreeMap<Bytes, v1::Principal>, Error> {
    let other_kinds = [PrincipalKind::Operator as u32, PrincipalKind::Node as u32];
    let principals = client.principals().await?.principals.into_iter();
    let agents = principals.filter(|principal| !other_kinds.contains(&principal.kind));
    Ok(agents.map(|agent| (agent.id.clone(), agent)).collect())
}

pub(super) fn id_and_key_hashes(principal: &v1::Principal) -> impl Iterator<Item = Bytes> {
    principal.keys.iter().map(key_hash).chain([principal.id.clone()])
}

fn keeps_all_keys(agent: &v1::Principal, keys: &[Bytes]) -> bool {
    agent.keys.iter().all(|key| keys.contains(key))
}

fn key_hash(key: &Bytes) -> Bytes {
    Bytes::copy_from_slice(&sha256(key))
}

fn registration(agent: v1::Principal, new: &Client) -> v1::RegisterPrincipal {
    v1::RegisterPrincipal {
        id: agent.id,
        tenant: new.roster().first_tenant.bytes().to_vec().into(),
        kind: agent.kind,
        name: agent.name,
        owner: agent.owner,
        purpose: agent.purpose,
        expires_ms: agent.expires_ms,
        groups: agent.groups,
        keys: agent.keys,
    }
}

/// Returns the reason not to import an agent, if there is one. Registering an expired, suspended or merely invited
/// agent would give it more access than it has now.
pub(super) fn reason_to_skip(agent: &v1::Principal, now_ms: u64) -> Option<String> {
    if agent.expires_ms != 0 && agent.expires_ms <= now_ms {
        Some("has expired".to_owned())
    } else if agent.suspended || agent.suspensions.iter().any(|suspension| suspension.lasts(now_ms)) {
        let suspensions: Vec<String> = active_suspensions(agent).iter().map(describe_suspension).collect();
        Some(format!(
            "is suspended; if it may have full access for a moment, resume it, import again, and then in both clusters: {}",
            suspensions.join(", ")
        ))
    } else if agent.invited_until_ms != 0 {
        Some("was invited and has not joined; let it join there, and import again. If you invite it again, it gets another id, \
             so before it joins, repeat each symbolon allow for it, above all those that require an approval".to_owned())
    } else {
        None
    }
}

impl AgentComparison<'_, '_> {
    /// Handles an agent that the other cluster does not list. Returns whether it will be removed.
    fn remove_if_revoked(&mut self, agent: &v1::Principal, namesake: Option<&v1::Principal>) -> bool {
        let name = &agent.name;
        match self.revoked_there.as_ref().map(|revoked| revoked.contains(&agent.id)) {
            Some(true) if self.may_change => {
                self.shared.differences.revocations.push(Revocation::remove(agent));
                return true;
            }
            Some(true) => {
                self.suspend(agent, &v1::Suspension::default());
                let text = format!("{name} was removed in the other cluster: symbolon agent remove {name} --save FILE");
                self.shared.differences.conflict(text);
            }
            _ if self.revoked_there.iter().any(|revoked| agent.keys.iter().any(|key| revoked.contains(&key_hash(key)))) => {
                self.suspend(agent, &v1::Suspension::default());
                let text = format!("{name} has a key that the other cluster has revoked: symbolon agent rekey, or remove");
                self.shared.differences.conflict(text);
            }
            // A restore of the other cluster may have lost both its registration and its removal.
            _ if self.shared.last_import.has_any(&Part::Keys.subject(agent)) => {
                self.suspend(agent, &v1::Suspension::default());
                self.shared.differences.conflict(format!(
                    "{name} was imported, and the other cluster no longer has it. If it is still needed, register it again \
                     there, and resume it here; otherwise remove it permanently: symbolon agent remove {name}"
                ));
            }
            Some(false) if self.shared.may_have_lost_removal(name, &Part::Keys.subject(agent)) => self.shared.differences.permission_conflict(format!(
                "{name} exists only in this cluster, and the other one may have lost its removal in a restore; remove the \
                 agent, or add --accept {name}"
            )),
            Some(false) => {
                self.shared.differences.note(format!("{name} exists only in this cluster"));
                namesakes::compare(agent, namesake, self.shared);
            }
            None if self.shared.is_accepted(name) => self.shared.differences.note(format!("{name} stays, whatever the other cluster has revoked")),
            None => self.shared.differences.permission_conflict(format!(
                "{name} exists only in this cluster, and the other one's build cannot tell whether it was removed there; \
                 upgrade its nodes, remove the agent if it was imported, or add --accept {name} each time"
            )),
        }
        false
    }

    fn suspend(&mut self, agent: &v1::Principal, suspension: &v1::Suspension) {
        let revocation = Revocation::suspend(agent, suspension, self.shared.now_ms);
        self.shared.differences.revocations.extend(revocation);
    }

    /// Returns whether a part of `agent` may be from an operator's registration in this cluster, instead of an import's.
    fn may_be_registered_by_hand(&self, part: Part, agent: &v1::Principal, original: &v1::Principal) -> bool {
        if let Some(is_known) = self
            .shared
            .last_import
            .has_had(&part.subject(agent), &part.value(agent))
        {
            let adds_key = original.keys.iter().any(|key| !agent.keys.contains(key))
                && agent.keys.iter().all(|key| original.keys.contains(key));
            let may_grant = if part == Part::Keys {
                adds_key
            } else {
                self.may_restrict(part, original, agent)
            };
            return !is_known || may_grant && self.shared.last_import.may_be_lost(&part.subject(agent));
        }
        let is_own = |key: &Bytes| {
            !original.keys.contains(key)
                && self
                    .revoked_there
                    .as_ref()
                    .is_some_and(|revoked| !revoked.contains(&key_hash(key)))
        };
        !self.has_policies
            || agent.keys.iter().any(is_own)
            || part == Part::Groups && self.may_restrict(part, original, agent)
    }

    fn compare_part(&mut self, part: Part, agent: &v1::Principal, original: &v1::Principal) -> Changed {
        // Revision 1 would pass for an untouched import, whereas 0 means unknown.
        let revision = if self.may_be_registered_by_hand(part, agent, original) {
            0
        } else {
            agent.revision
        };
        let (subject, last_import) = (part.subject(agent), &mut self.shared.last_import);
        let changed = last_import.compare(&subject, &part.value(agent), &part.value(original));
        let changed = match last_import.allow_for_restore(&subject, changed) {
            // The other cluster has repeated a lost renewal.
            Changed::MaybeRestored
                if part == Part::Expiry && agent.expires_ms.abs_diff(original.expires_ms) < SAME_RENEWAL_MS =>
            {
                // Or it has lost a shortening, and is back at an earlier expiry.
                let is_back = last_import.has_had(&subject, &part.value(original)) == Some(true);
                if original.expires_ms > agent.expires_ms && (is_back || agent.expires_ms <= self.shared.now_ms) {
                    return Changed::MaybeRestored;
                }
                last_import.accept(&subject);
                if self.may_change { Changed::There } else { Changed::Both }
            }
            // An operator has registered this agent here.
            Changed::Unknown if original.revision == 1 => Changed::Here,
            Changed::Unknown if last_import.was_changed_only_there(part, agent, original) => Changed::There,
            Changed::Unknown if last_import.exists => Changed::Both,
            changed => changed.refined_by(revision, original.revision),
        };
        // Both clusters may have granted the same, and only one has taken it back.
        if changed == Changed::Here && self.undone_there.contains(&subject) && self.may_restrict(part, agent, original)
            || changed == Changed::There
                && self.undone_here.contains(&subject)
                && self.may_restrict(part, original, agent)
        {
            return Changed::Both;
        }
        match changed {
            Changed::Nowhere => self.shared.last_import.note_own_revision(&subject, agent.revision),
            Changed::There => self.shared.last_import.advance_own_revision(&subject, agent.revision),
            _ => {}
        }
        if matches!(changed, Changed::Nowhere | Changed::Here) {
            self.shared.last_import.note_revision(&subject, original.revision);
        }
        changed
    }

    /// Returns whether `agent` may get a part of `original` now. Even leaving a group can grant access, if a `forbid` names
    /// that group.
    fn may_take(&mut self, part: Part, agent: &v1::Principal, original: &v1::Principal) -> bool {
        let is_restriction = part == Part::Expiry && original.expires_ms < agent.expires_ms;
        is_restriction
            || self
                .shared
                .may_grant(&format!("the change of the {} of {}", part.name(), agent.name))
    }

    /// Returns whether a part of `original` may take access from `agent`. If that part cannot be applied, the agent is
    /// suspended instead.
    fn may_restrict(&self, part: Part, agent: &v1::Principal, original: &v1::Principal) -> bool {
        part.may_restrict([agent, original], &self.policy_files)
    }

    /// Carries the changes of `original` over to `agent`, its imported copy.
    fn follow(&mut self, agent: &v1::Principal, original: &v1::Principal) {
        let name = &agent.name;
        let mut target = v1::Principal {
            revision: agent.revision,
            ..original.clone()
        };
        // Earlier builds show only the temporary one of two suspensions from everything.
        let mut needs_full_suspension = original.suspended && self.revoked_there.is_none();
        if agent.kind != original.kind {
            let text = format!("{name} is registered as another kind of principal in this cluster, and stays so");
            self.shared.differences.note(text);
        }
        self.shared.last_import.note_repeated_groups(agent, original);
        let mut parts = Vec::new();
        for part in Part::ATTRIBUTES {
            let text = format!("{name} differs in its {}", part.name());
            match self.compare_part(part, agent, original) {
                Changed::Nowhere => {}
                Changed::Here => self
                    .shared
                    .differences
                    .note(text + ", which was changed in this cluster"),
                // No command sets an expiry in the past.
                _ if part == Part::Expiry && original.expires_ms <= self.shared.now_ms => {
                    needs_full_suspension |= agent.expires_ms > self.shared.now_ms;
                }
                Changed::Both if part == Part::Expiry => match agent.expires_ms.abs_diff(original.expires_ms) {
                    0..SAME_RENEWAL_MS => self.shared.differences.note(text + " by less than an hour"),
                    _ => self.shared.differences.permission_conflict(
                        text + ", which both clusters may have changed; make it the same in both: symbolon agent change",
                    ),
                },
                Changed::There if !self.may_change || self.may_take(part, agent, original) => parts.push(part),
                Changed::There => needs_full_suspension |= self.may_restrict(part, agent, original),
                changed => {
                    // What only this cluster has added is nothing that the other one has taken away.
                    let is_plain = changed == Changed::Both && !self.undone_there.contains(&part.subject(agent));
                    let shared = self.shared.last_import.last_shared(part, agent, original).filter(|_| is_plain);
                    let combined = shared.map(|shared| with_changes(agent, [&shared, original]));
                    needs_full_suspension |= self.may_restrict(part, agent, combined.as_ref().unwrap_or(original));
                    self.shared.differences.permission_conflict(format!(
                        "{text}, and {}; {}",
                        changed.describe_conflict(), changed.describe_remedy("agent change")
                    ));
                }
            }
        }
        match self.keys_to_follow(agent, original) {
            None => {}
            Some(keys) if keys.is_empty() => {
                needs_full_suspension = true;
                self.shared.differences.conflict(format!(
                    "each key of {name} may have been replaced in one of the clusters; give it the same new one in both: symbolon agent rekey"
                ));
            }
            // A further key takes nothing away.
            Some(keys)
                if keeps_all_keys(agent, &keys) && self.may_change && !self.may_take(Part::Keys, agent, original) => {}
            Some(keys) if self.shared.may_have_lost_rekeys => needs_full_suspension |= !keeps_all_keys(agent, &keys),
            Some(keys) => {
                parts.push(Part::Keys);
                target.keys = keys;
            }
        }

        if !self.may_change && !parts.is_empty() {
            let names = names_of(&parts);
            needs_full_suspension |= parts.iter().any(|part| self.may_restrict(*part, agent, original));
            self.shared.differences.permission_conflict(format!(
                "the other cluster has changed the {names} of {name}, and an import has only one signature; repeat that \
                 with symbolon agent rekey or symbolon agent change"
            ));
        }
        self.follow_suspensions(agent, original, needs_full_suspension);
        if self.may_change {
            self.plan_change((agent, original), target, parts);
        }
    }

    /// Gives `agent` these `parts` of `target`.
    fn plan_change(
        &mut self,
        (agent, original): (&v1::Principal, &v1::Principal),
        target: v1::Principal,
        parts: Vec<Part>,
    ) {
        for part in &parts {
            let (subject, last_import) = (part.subject(agent), &mut self.shared.last_import);
            last_import.plan(&subject, &part.value(original));
            last_import.plan_revision(&subject, original.revision);
        }
        let is_valid = agent.expires_ms == 0 || agent.expires_ms > self.shared.now_ms;
        let timing_of = |part: &Part| match part {
            Part::Keys if keeps_all_keys(agent, &target.keys) => Timing::Last,
            Part::Keys => Timing::AfterSuspensions,
            Part::Expiry if is_valid => Timing::AfterSuspensions,
            _ => Timing::WithPolicies,
        };
        for timing in [Timing::AfterSuspensions, Timing::WithPolicies, Timing::Last] {
            let parts: Vec<Part> = parts.iter().copied().filter(|part| timing_of(part) == timing).collect();
            let change = (!parts.is_empty()).then(|| AgentChange {
                before: agent.clone(),
                original: original.clone(),
                command: change_command(target.clone(), &parts),
                action: format!("change its {}", names_of(&parts)),
                may_restrict: parts.iter().any(|part| self.may_restrict(*part, agent, original)),
                timing,
            });
            self.shared.differences.agent_changes.extend(change);
        }
    }

    fn follow_suspensions(&mut self, agent: &v1::Principal, original: &v1::Principal, needs_full_suspension: bool) {
        let (name, theirs) = (&agent.name, active_suspensions(original));
        // Resuming an agent lifts all of its suspensions, including those that the other cluster still has.
        let advice = format!("symbolon agent resume {name}, and then import again");
        let mut own = active_suspensions(agent);
        own.retain(|own| theirs.iter().all(|suspension| !suspension.includes(own)));
        let own: Vec<String> = own.iter().map(describe_suspension).collect();
        if needs_full_suspension {
            self.suspend(agent, &v1::Suspension::default());
        } else {
            theirs.iter().for_each(|suspension| self.suspend(agent, suspension));
        }
        if needs_full_suspension && !original.suspended && !agent.suspended {
            self.shared.differences.note(format!(
                "{name} is suspended here, because it has expired or a change that may restrict it cannot be applied; \
                 once that is resolved: {advice}"
            ));
        }
        if !own.is_empty() {
            self.shared.differences.note(format!(
                "{name} has a suspension only in this cluster, and keeps it ({}). Resuming the agent lifts all of them, so \
                 afterwards repeat each that an operator has made, and import again",
                own.join(", ")
            ));
        }
    }

    /// Returns the keys that `agent` should get, unless it keeps its own. None of them was replaced in either cluster.
    fn keys_to_follow(&mut self, agent: &v1::Principal, original: &v1::Principal) -> Option<Vec<Bytes>> {
        let changed = self.compare_part(Part::Keys, agent, original);
        let is_revoked_there = |key: &Bytes| match &self.revoked_there {
            Some(revoked) => revoked.contains(&key_hash(key)),
            None => changed == Changed::There && !original.keys.contains(key),
        };
        let their_keys = original
            .keys
            .iter()
            .filter(|key| !self.revoked_here.contains(&key_hash(key)));
        let lacks_keys = their_keys.clone().any(|key| !agent.keys.contains(key));
        if agent.keys.iter().any(is_revoked_there) || changed == Changed::There && lacks_keys {
            let own_keys = agent
                .keys
                .iter()
                .filter(|key| !original.keys.contains(key) && !is_revoked_there(key));
            return Some(their_keys.chain(own_keys).cloned().collect());
        }
        let text = format!("{} has other keys in this cluster, and keeps them", agent.name);
        match changed {
            Changed::Nowhere => {}
            // The restore may have lost that our key was replaced.
            Changed::MaybeRestored
                if their_keys.count() > 0 && agent.keys.iter().any(|key| !original.keys.contains(key)) =>
            {
                return Some(Vec::new());
            }
            Changed::Both | Changed::MaybeRestored if lacks_keys || self.revoked_there.is_none() => {
                let reason = changed.describe_conflict();
                let text = format!("{text}; {reason}, so give it the same new key in both: symbolon agent rekey");
                self.shared.differences.conflict(text);
            }
            _ => self.shared.differences.note(text),
        }
        None
    }
}
