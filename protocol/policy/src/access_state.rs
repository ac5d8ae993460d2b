//! Compares what principals may do before a change, during it and afterwards, for all actions. Conditions are compared, not
//! evaluated, so a difference that is found may not exist.

use std::collections::BTreeMap;

use cedar_policy::{PrincipalConstraint, ResourceConstraint};

use crate::access_change::{AccessChange, PrincipalAttributes, SecretScope, Terms, has_action, secret_scope, terms_of};
use crate::attributes::Attribute;
use crate::compile::CheckedPolicy;
use crate::decision::Effect;
use crate::narrow::{granted_actions, is_for_operators, kind_of};
use crate::request::Action;
use crate::schema::EntityKind;
use crate::set::PolicySet;

/// The policies that apply to some principals other than operators.
pub struct AccessState {
    /// The paths to which the terms apply, by those terms and by any resource constraint that a path cannot express.
    scopes: BTreeMap<(Terms, String), SecretScope>,
}

impl AccessState {
    /// Returns the state of all principals.
    #[must_use]
    pub fn of_all(policies: &PolicySet) -> Self {
        Self::new(policies, |_, _| true, |_, _| {})
    }

    /// Returns the state of the jobs in the groups for which `is_named` holds, and of all who show a platform's token.
    pub fn of_jobs(policies: &PolicySet, is_named: impl Fn(&str) -> bool) -> Self {
        let applies = |policy: &CheckedPolicy, action: Action| {
            let is_for_jobs = match policy.policy.principal_constraint() {
                PrincipalConstraint::Any => policy.reference.effect == Effect::Forbid || action == Action::Risk,
                PrincipalConstraint::Is(kind) => EntityKind::from_type_name(&kind) == Some(EntityKind::Job),
                _ => may_apply(policy, &is_named),
            };
            is_for_jobs && action.is_valid_for(EntityKind::Job, EntityKind::Secret)
                || policy.used_attributes.contains(Attribute::Platform)
        };
        Self::new(policies, applies, |_, _| {})
    }

    /// Returns the state of one principal. It does not matter through which group a policy applies.
    #[must_use]
    pub fn of_principal(policies: &PolicySet, name: &str, attributes: PrincipalAttributes<'_>) -> Self {
        let is_named = |other: &str| other == name || attributes.groups.iter().any(|group| group == other);
        let mut groups: Vec<String> = attributes
            .groups
            .iter()
            .map(|group| EntityKind::Group.uid(group).to_string())
            .collect();
        groups.sort_unstable();
        Self::new(
            policies,
            |policy, _| may_apply(policy, is_named),
            |policy, terms| {
                match policy.policy.principal_constraint() {
                    PrincipalConstraint::Is(kind) | PrincipalConstraint::IsIn(kind, _) => {
                        terms.principal = kind.to_string()
                    }
                    PrincipalConstraint::In(uid) if kind_of(&uid) == Some(EntityKind::Group) => terms.principal.clear(),
                    PrincipalConstraint::In(uid) | PrincipalConstraint::Eq(uid) => {
                        terms.principal = uid.type_name().to_string()
                    }
                    PrincipalConstraint::Any => terms.principal.clear(),
                }
                // The same condition means something else if an attribute that it tests has changed.
                if let Some(condition) = &mut terms.condition {
                    let groups: Vec<_> = groups.iter().filter(|group| condition.contains(*group)).collect();
                    let owner = policy
                        .used_attributes
                        .contains(Attribute::Owner)
                        .then_some(attributes.owner);
                    let purpose = policy
                        .used_attributes
                        .contains(Attribute::Purpose)
                        .then_some(attributes.purpose);
                    *condition += &format!("{:?}", (groups, owner, purpose));
                }
            },
        )
    }

    fn new(
        policies: &PolicySet,
        applies: impl Fn(&CheckedPolicy, Action) -> bool,
        adapt: impl Fn(&CheckedPolicy, &mut Terms),
    ) -> Self {
        let mut scopes: BTreeMap<_, SecretScope> = BTreeMap::new();
        let all = (0..).map_while(|number| policies.policy_by_number(number));
        for policy in all.filter(|policy| !is_for_operators(&policy.policy)) {
            let (constraint, path) = resources_of(policy);
            let actions: Vec<Action> = match policy.reference.effect {
                Effect::Permit => granted_actions(&policy.policy).collect(),
                Effect::Forbid => Action::ALL
                    .into_iter()
                    .filter(|action| has_action(policy, *action))
                    .collect(),
            };
            for action in actions.into_iter().filter(|action| applies(policy, *action)) {
                let mut terms = terms_of(policy, action);
                if let Some(minutes) = policy
                    .policy
                    .annotation("certificateMinutes")
                    .filter(|_| action == Action::Issue)
                {
                    *terms.condition.get_or_insert_default() += &format!(" for {minutes}");
                }
                adapt(policy, &mut terms);
                scopes
                    .entry((terms, constraint.clone()))
                    .or_default()
                    .paths
                    .insert(path.clone());
            }
        }
        Self { scopes }
    }

    /// Returns whether this state may allow something that `other` does not.
    #[must_use]
    pub fn exceeds(&self, other: &Self) -> bool {
        !other.change_to(self).gained.is_empty()
    }

    /// Returns whether this state may allow something that neither of the two others does.
    #[must_use]
    pub fn exceeds_both(&self, before: &Self, after: &Self) -> bool {
        before.change_to(self).gained.overlaps(&after.change_to(self).gained)
    }

    /// Returns whether this state may deny something that both of the two others allow.
    #[must_use]
    pub fn interrupts(&self, before: &Self, after: &Self) -> bool {
        before.change_to(self).lost.overlaps(&after.change_to(self).lost)
    }

    /// Returns whether this state may take from `before` an action on a path that nobody loses with `after`.
    #[must_use]
    pub fn restricts_more(&self, before: &Self, after: &Self) -> bool {
        !before.change_to(after).lost.includes(&before.change_to(self).lost)
    }

    /// Each path in the result begins with a folder for its action.
    fn change_to(&self, after: &Self) -> AccessChange {
        let mut change = AccessChange::default();
        for (one, other, begins) in [(after, self, true), (self, after, false)] {
            for ((terms, constraint), scope) in &one.scopes {
                // Any policy can test the risk score, in either direction. Undeleting leads to reading.
                let is_risk_rule = terms.action == Action::Risk;
                let actions = match terms.action {
                    Action::Risk => Action::ALL.to_vec(),
                    Action::Undelete => vec![Action::Undelete, Action::Read],
                    action => vec![action],
                };
                for path in scope
                    .paths
                    .iter()
                    .filter(|path| !other.covers((terms, constraint), path))
                {
                    let paths = actions.iter().map(|action| format!("{}/{path}", action.name()));
                    let grants = begins == terms.is_permit;
                    change
                        .gained
                        .paths
                        .extend(paths.clone().filter(|_| grants || is_risk_rule));
                    change.lost.paths.extend(paths.filter(|_| !grants || is_risk_rule));
                }
            }
        }
        change
    }

    fn covers(&self, (terms, constraint): (&Terms, &str), path: &str) -> bool {
        [terms.condition.clone(), None].into_iter().any(|condition| {
            [constraint, ""].into_iter().any(|constraint| {
                let key = (
                    Terms {
                        condition: condition.clone(),
                        ..terms.clone()
                    },
                    constraint.to_owned(),
                );
                self.scopes.get(&key).is_some_and(|scope| scope.contains(path))
            })
        })
    }
}

/// Returns whether `policy` names no principal or group in its scope, or one for which `is_named` holds.
fn may_apply(policy: &CheckedPolicy, is_named: impl Fn(&str) -> bool) -> bool {
    match policy.policy.principal_constraint() {
        PrincipalConstraint::Any | PrincipalConstraint::Is(_) => true,
        PrincipalConstraint::Eq(uid) | PrincipalConstraint::In(uid) | PrincipalConstraint::IsIn(_, uid) => {
            is_named(uid.id().unescaped())
        }
    }
}

/// Returns a policy's resource constraint, unless it means everything at or below a path, and the path that includes them.
fn resources_of(policy: &CheckedPolicy) -> (String, String) {
    let syntax: &cedar_policy_core::ast::Policy = policy.policy.as_ref();
    match (
        policy.policy.resource_constraint(),
        secret_scope(policy).unwrap_or_default(),
    ) {
        (ResourceConstraint::Any, path) => (String::new(), path),
        (ResourceConstraint::In(_) | ResourceConstraint::Eq(_), path) if !path.is_empty() => (String::new(), path),
        (ResourceConstraint::Eq(uid), _) if kind_of(&uid) == Some(EntityKind::Folder) => {
            (uid.to_string(), format!("{}/", uid.id().unescaped()))
        }
        (_, path) => (syntax.resource_constraint().to_string(), path),
    }
}
