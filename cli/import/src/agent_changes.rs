//! Orders the change of an agent and that of the policies. In between, the agent must have no access that it has neither
//! before nor after the import, and should keep the access that it has at both times.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use symbolon_cli_common::failure::Error;
use symbolon_client::{Client, v1};
use symbolon_policy::{AccessChange, AccessState, PolicySet, PrincipalAttributes, SecretScope};
use symbolon_recovery::revocation::{self, Revocation};
use symbolon_wire::limits::GROUPS_MAX;
use symbolon_wire::v1::command_body::Payload;

use crate::agent_parts::Part;
use crate::agents::agents_of;
use crate::differences::Differences;

/// Where a change of an agent belongs in an import.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Timing {
    /// A replaced key, or the expiry of a valid agent. A new key must not work before the suspensions do.
    AfterSuspensions,
    /// Groups, the description, or the renewal of an expired agent. These get a [`Stage`].
    WithPolicies,
    /// A further key, which is added together with the new agents.
    Last,
}

/// A change of an imported agent.
#[derive(Clone)]
pub(super) struct AgentChange {
    pub(super) before: v1::Principal,
    /// The agent in the other cluster.
    pub(super) original: v1::Principal,
    pub(super) timing: Timing,
    pub(super) command: v1::ChangePrincipal,
    /// What the plan calls it.
    pub(super) action: String,
    pub(super) may_restrict: bool,
}

impl AgentChange {
    /// Returns whether the other cluster, which has `originals` now, has changed the agent since the comparison.
    pub(super) fn is_outdated(&self, originals: &BTreeMap<Bytes, v1::Principal>) -> bool {
        let planned = &self.original;
        originals
            .get(&planned.id)
            .is_none_or(|agent| (agent.revision, &agent.suspensions) != (planned.revision, &planned.suspensions))
    }

    /// Returns the attributes before and after the change.
    fn attributes(&self) -> [PrincipalAttributes<'_>; 2] {
        let (agent, command) = (&self.before, &self.command);
        let before = PrincipalAttributes {
            groups: &agent.groups,
            owner: &agent.owner,
            purpose: &agent.purpose,
        };
        let after = PrincipalAttributes {
            groups: command.groups.as_ref().map_or(before.groups, |groups| &groups.names),
            owner: if command.owner.is_empty() {
                before.owner
            } else {
                &command.owner
            },
            purpose: if command.purpose.is_empty() {
                before.purpose
            } else {
                &command.purpose
            },
        };
        [before, after]
    }

    pub(super) fn effect_under(&self, policies: &PolicySet) -> AccessChange {
        let [before, after] = self.attributes();
        let mut effect = policies.access_change_of(before, after);
        if self.command.expires_ms != 0 {
            effect.gained = SecretScope::everything();
        }
        effect
    }

    /// Returns the steps that make this change while the policies `before` are replaced with `after`.
    pub(super) fn into_steps(
        self,
        [before, after]: [&PolicySet; 2],
        differences: &mut Differences,
    ) -> Vec<(Self, Stage)> {
        let name = &self.before.name;
        let [old_attributes, new_attributes] = self.attributes();
        let state = |policies, attributes| AccessState::of_principal(policies, name, attributes);
        let (first, last) = (state(before, old_attributes), state(after, new_attributes));
        // An expired agent has no access until its renewal.
        if self.command.expires_ms != 0 {
            return vec![(self, Stage::AfterPolicies)];
        }

        let early_effect = self.effect_under(before);
        let is_restriction =
            self.may_restrict && early_effect.gained.is_empty() && self.effect_under(after) == early_effect;
        let early_stage = if is_restriction {
            Stage::First
        } else {
            Stage::BeforePolicies
        };
        let mut orders = vec![
            (vec![(self.clone(), early_stage)], vec![state(before, new_attributes)]),
            (
                vec![(self.clone(), Stage::AfterPolicies)],
                vec![state(after, old_attributes)],
            ),
        ];
        if !self.may_restrict {
            orders.reverse();
        }
        if let Some((join, rest)) = self.split_off_joins() {
            let [_, in_all_groups] = join.attributes();
            let states = vec![state(before, in_all_groups), state(after, in_all_groups)];
            orders.push((
                vec![(join, Stage::BeforePolicies), (rest, Stage::AfterPolicies)],
                states,
            ));
        }

        let safe = orders
            .into_iter()
            .filter(|(_, states)| !states.iter().any(|state| state.exceeds_both(&first, &last)));
        let rated = safe.map(|(steps, states)| (steps, states.iter().any(|state| state.interrupts(&first, &last))));
        let Some((steps, interrupts)) = rated.min_by_key(|(_, interrupts)| *interrupts) else {
            differences.revocations.extend(self.suspension());
            differences.conflict(format!(
                "{name} is suspended here, because it could do too much between its change and that of the policies; \
                 afterwards resume it, repeat your own suspensions of it, and import again"
            ));
            return vec![(self, Stage::AfterPolicies)];
        };
        if interrupts {
            differences.note(format!(
                "{name} may lose access here between its change and that of the policies, which would end its leases and \
                 certificates; any other order could give it too much"
            ));
        }
        steps
    }

    /// Returns whether the agent would lose lasting access under the policies `between` while this grant waits.
    pub(super) fn is_needed_with(&self, between: &PolicySet, [before, after]: [&PolicySet; 2]) -> bool {
        let [old_attributes, new_attributes] = self.attributes();
        let state = |policies, attributes| AccessState::of_principal(policies, &self.before.name, attributes);
        !self.may_restrict
            && state(between, old_attributes).interrupts(&state(before, old_attributes), &state(after, new_attributes))
    }

    /// Returns the change that only adds the new groups, and the rest, unless the agent would have too many groups.
    fn split_off_joins(&self) -> Option<(Self, Self)> {
        let groups: BTreeSet<&String> = self
            .before
            .groups
            .iter()
            .chain(&self.command.groups.as_ref()?.names)
            .collect();
        let names: Vec<String> = groups.into_iter().cloned().collect();
        let (mut join, mut rest) = (self.clone(), self.clone());
        rest.before.groups.clone_from(&names);
        join.command = v1::ChangePrincipal {
            id: self.command.id.clone(),
            groups: Some(v1::Groups { names }),
            ..v1::ChangePrincipal::default()
        };
        // After a failure, `rest` suspends the agent.
        join.may_restrict = false;
        (rest.before.groups.len() <= GROUPS_MAX).then_some((join, rest))
    }

    /// Returns the command for the agent as it is now. This import may have rekeyed or suspended it, but if somebody has
    /// changed the same attributes, the nodes must reject the command.
    fn for_current(&self, agent: Option<&v1::Principal>) -> Revocation {
        let before = &self.before;
        let parts: &[Part] = match self.timing {
            Timing::WithPolicies => &[Part::Groups, Part::Description],
            _ => &[Part::Keys],
        };
        let is_unchanged = |agent: &&v1::Principal| {
            parts.iter().all(|part| part.value(agent) == part.value(before))
                && (self.command.expires_ms == 0 || agent.expires_ms == before.expires_ms)
        };
        let previous = agent.filter(is_unchanged).unwrap_or(before).revision;
        let command = v1::ChangePrincipal {
            previous,
            ..self.command.clone()
        };
        Revocation::command(&before.name, &self.action, Payload::Change(command))
    }

    pub(super) fn suspension(&self) -> Option<Revocation> {
        Revocation::suspend(&self.before, &v1::Suspension::default(), 0)
    }
}

pub(super) async fn apply(client: &Client, changes: &[AgentChange]) -> Result<(), Error> {
    if changes.is_empty() {
        return Ok(());
    }
    // Without them, the nodes still accept each command for an unchanged agent, and reject the others.
    let agents = agents_of(client).await.unwrap_or_default();
    let commands = changes
        .iter()
        .map(|change| change.for_current(agents.get(&change.before.id)));
    revocation::apply_all(client, &commands.collect::<Vec<_>>()).await
}

/// When an agent is changed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// Before any secret is touched, because the change lets the agent read nothing new, and needs no new policy.
    First,
    BeforePolicies,
    AfterPolicies,
}

#[cfg(test)]
pub(super) mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    /// Whether a policy permits, and the numbers of its group, its action and its folder.
    pub(crate) type Rule = (bool, usize, usize, usize);

    const FOLDERS: [&str; 3] = ["prod", "prod/pay", "tokens"];

    pub(crate) fn rules() -> impl Strategy<Value = Vec<Rule>> {
        prop::collection::vec((prop::bool::weighted(0.7), 0..3usize, 0..2usize, 0..3usize), 0..4)
    }

    pub(crate) fn file(name: &str, rules: &[Rule]) -> v1::PolicySource {
        let to_text = |&(permits, group, action, folder): &Rule| {
            let (effect, action, folder) = (
                ["forbid", "permit"][usize::from(permits)],
                ["read", "issue"][action],
                FOLDERS[folder],
            );
            format!(
                r#"{effect}(principal in Group::"g{group}", action == Action::"{action}", resource in Folder::"{folder}");"#
            )
        };
        v1::PolicySource {
            name: format!("{name}.cedar"),
            text: rules.iter().map(to_text).collect(),
        }
    }

    pub(crate) fn groups(bits: u8) -> Vec<String> {
        (0..3)
            .filter(|group| bits >> group & 1 == 1)
            .map(|group| format!("g{group}"))
            .collect()
    }

    /// Returns the actions and folders that are allowed to a member of `groups`.
    pub(crate) fn allowed(rules: &[Rule], groups: &[String]) -> BTreeSet<(usize, usize)> {
        let is_allowed = |&(action, folder): &(usize, usize)| {
            let applies = |rule: &&Rule| {
                groups.contains(&format!("g{}", rule.1))
                    && rule.2 == action
                    && FOLDERS[folder].starts_with(FOLDERS[rule.3])
            };
            rules.iter().filter(applies).map(|rule| rule.0).min() == Some(true)
        };
        (0..6)
            .map(|request| (request / 3, request % 3))
            .filter(is_allowed)
            .collect()
    }

    /// Checks each state in between, and returns the warnings.
    fn check(rules: [&[Rule]; 2], [old_groups, new_groups]: [Vec<String>; 2], may_restrict: bool) -> Differences {
        let [before, after] = rules.map(|rules| crate::permissions::compile(&[file("all", rules)]).unwrap());
        let (first, last) = (allowed(rules[0], &old_groups), allowed(rules[1], &new_groups));
        let change = AgentChange {
            before: v1::Principal {
                groups: old_groups.clone(),
                ..Default::default()
            },
            command: v1::ChangePrincipal {
                groups: Some(v1::Groups { names: new_groups }),
                ..Default::default()
            },
            original: v1::Principal::default(),
            timing: Timing::WithPolicies,
            action: String::new(),
            may_restrict,
        };
        let mut differences = Differences::default();
        let steps = change.into_steps([&before, &after], &mut differences);
        let early = steps.iter().find(|(_, stage)| *stage != Stage::AfterPolicies);
        let groups = early.map_or(&old_groups[..], |(step, _)| step.attributes()[1].groups);
        for between in rules.map(|rules| allowed(rules, groups)) {
            assert!(between.is_subset(&(&first | &last)) || !differences.revocations.is_empty());
            assert!(between.is_superset(&(&first & &last)) || !differences.is_empty());
        }
        differences
    }

    #[test]
    fn a_renamed_group_keeps_its_access_throughout() {
        let rules = |group| [(true, group, 0, 0), (false, group, 0, 1), (true, group, 1, 2)];
        assert!(check([&rules(0), &rules(1)], [1, 2].map(groups), true).is_empty());
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 300, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn no_state_in_between_grants_more_or_silently_less(before in rules(), after in rules(), bits in [0..8u8, 0..8u8], may_restrict: bool) {
            check([&before, &after], bits.map(groups), may_restrict);
        }
    }
}
