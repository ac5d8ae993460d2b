//! Finds the secrets to which somebody may gain or lose read access when policies or a principal's attributes change.
//! Conditions are compared, not evaluated, so the result may name too many secrets, but never too few.

use std::collections::{BTreeMap, BTreeSet};

use cedar_policy::{ActionConstraint, EntityUid, PrincipalConstraint, ResourceConstraint};

use crate::attributes::Attribute;
use crate::compile::CheckedPolicy;
use crate::decision::Effect;
use crate::narrow::{is_for_operators, kind_of};
use crate::request::Action;
use crate::schema::EntityKind;
use crate::set::PolicySet;

/// Reading, and the actions that can make a read succeed or fail without another person.
const READING_ACTIONS: [Action; 3] = [Action::Read, Action::Undelete, Action::Risk];

/// A set of secrets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SecretScope {
    /// The paths of secrets, and those of folders with a final slash. The empty path stands for all secrets.
    pub(crate) paths: BTreeSet<String>,
}

impl SecretScope {
    /// Returns the set of all secrets.
    #[must_use]
    pub fn everything() -> Self {
        Self {
            paths: [String::new()].into(),
        }
    }

    /// Returns whether there is no secret in the set.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.paths.is_empty()
    }

    /// Returns whether the secret at `path` is in the set.
    #[must_use]
    pub fn contains(&self, path: &str) -> bool {
        let folders = path.match_indices('/').filter_map(|(slash, _)| path.get(..=slash));
        folders
            .chain(["", path])
            .any(|candidate| self.paths.contains(candidate))
    }

    /// Returns whether every secret of `other` is in this set.
    #[must_use]
    pub fn includes(&self, other: &Self) -> bool {
        other.paths.iter().all(|path| self.contains(path))
    }

    /// Returns whether a secret can be in both sets.
    #[must_use]
    pub fn overlaps(&self, other: &Self) -> bool {
        self.paths.iter().any(|path| other.contains(path)) || other.paths.iter().any(|path| self.contains(path))
    }
}

/// What a change may do to read access.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AccessChange {
    /// The secrets that somebody other than an operator may be able to read only afterwards.
    pub gained: SecretScope,
    /// The secrets that somebody may no longer be able to read.
    pub lost: SecretScope,
}

impl AccessChange {
    /// Adds the effects of `other`.
    pub fn extend(&mut self, other: Self) {
        self.gained.paths.extend(other.gained.paths);
        self.lost.paths.extend(other.lost.paths);
    }

    /// Notes that `policy` begins or ceases to apply.
    fn note(&mut self, policy: &CheckedPolicy, begins: bool) {
        // A policy can test the risk score in either direction.
        let is_risk_rule = policy.points.is_some();
        let grants = begins == (policy.reference.effect == Effect::Permit);
        if (grants || is_risk_rule) && !is_for_operators(&policy.policy) {
            self.gained.paths.extend(secret_scope(policy));
        }
        if !grants || is_risk_rule {
            self.lost.paths.extend(secret_scope(policy));
        }
    }
}

/// The attributes of a principal that operators can change.
#[derive(Clone, Copy, Debug)]
pub struct PrincipalAttributes<'a> {
    /// The names of its groups.
    pub groups: &'a [String],
    /// Who is responsible for it.
    pub owner: &'a str,
    /// What it is for.
    pub purpose: &'a str,
}

/// All that a policy says about one action, except for its secrets.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Terms {
    pub(crate) action: Action,
    pub(crate) is_permit: bool,
    /// The id and the points of a risk rule. Points add up, so no such rule covers another.
    pub(crate) risk_rule: Option<(String, u32)>,
    pub(crate) principal: String,
    pub(crate) condition: Option<String>,
}

impl PolicySet {
    /// Returns what replacing this set with `after` may do.
    #[must_use]
    pub fn access_change_to(&self, after: &Self) -> AccessChange {
        let mut change = AccessChange::default();
        for (one, other, begins) in [(after, self, true), (self, after, false)] {
            let scopes = other.scopes_by_terms();
            for (policy, terms, path) in one.reading_terms() {
                let is_covered = |terms: &Terms| scopes.get(terms).is_some_and(|scope| scope.contains(&path));
                let condition = None;
                if !is_covered(&terms) && !is_covered(&Terms { condition, ..terms }) {
                    change.note(policy, begins);
                }
            }
        }
        change
    }

    /// Returns what changing a principal's attributes may do under this set.
    #[must_use]
    pub fn access_change_of(&self, before: PrincipalAttributes<'_>, after: PrincipalAttributes<'_>) -> AccessChange {
        let is_changed = |group: &&String| before.groups.contains(group) != after.groups.contains(group);
        let groups: Vec<&String> = before.groups.iter().chain(after.groups).filter(is_changed).collect();
        let mut change = AccessChange::default();
        for (policy, terms, _) in self.reading_terms() {
            if let PrincipalConstraint::In(uid) | PrincipalConstraint::IsIn(_, uid) =
                policy.policy.principal_constraint()
                && let Some(group) = groups.iter().find(|group| **group == uid.id().unescaped())
            {
                change.note(policy, after.groups.contains(group));
            }
            let condition = terms.condition.unwrap_or_default();
            if groups
                .iter()
                .any(|group| condition.contains(&EntityKind::Group.uid(group).to_string()))
                || before.owner != after.owner && policy.used_attributes.contains(Attribute::Owner)
                || before.purpose != after.purpose && policy.used_attributes.contains(Attribute::Purpose)
            {
                change.note(policy, true);
                change.note(policy, false);
            }
        }
        change
    }

    fn scopes_by_terms(&self) -> BTreeMap<Terms, SecretScope> {
        let mut scopes: BTreeMap<Terms, SecretScope> = BTreeMap::new();
        for (_, terms, path) in self.reading_terms() {
            scopes.entry(terms).or_default().paths.insert(path);
        }
        scopes
    }

    /// Returns each policy once for each of the [`READING_ACTIONS`] in its scope, with its [`secret_scope`].
    fn reading_terms(&self) -> impl Iterator<Item = (&CheckedPolicy, Terms, String)> {
        (0..)
            .map_while(|number| self.policy_by_number(number))
            .flat_map(|policy| {
                let actions = READING_ACTIONS.into_iter().filter(|action| has_action(policy, *action));
                actions.filter_map(move |action| Some((policy, terms_of(policy, action), secret_scope(policy)?)))
            })
    }
}

pub(crate) fn terms_of(policy: &CheckedPolicy, action: Action) -> Terms {
    let syntax: &cedar_policy_core::ast::Policy = policy.policy.as_ref();
    Terms {
        action,
        is_permit: policy.reference.effect == Effect::Permit,
        risk_rule: policy.points.map(|points| (policy.reference.id.to_string(), points)),
        principal: syntax.principal_constraint().to_string(),
        condition: syntax.non_scope_constraints().map(ToString::to_string),
    }
}

pub(crate) fn has_action(policy: &CheckedPolicy, action: Action) -> bool {
    let is_action = |uid: &EntityUid| uid.id().unescaped() == action.name();
    match policy.policy.action_constraint() {
        ActionConstraint::Any => action != Action::Risk,
        ActionConstraint::Eq(uid) => is_action(&uid),
        ActionConstraint::In(uids) => uids.iter().any(is_action),
    }
}

/// Returns the secrets in a policy's scope as a path of [`SecretScope`], unless there are none.
pub(crate) fn secret_scope(policy: &CheckedPolicy) -> Option<String> {
    let is_secret = |name| EntityKind::from_type_name(name) == Some(EntityKind::Secret);
    let inside = |uid: &EntityUid| match kind_of(uid)? {
        EntityKind::Tenant => Some(String::new()),
        EntityKind::Folder => Some(format!("{}/", uid.id().unescaped())),
        EntityKind::Secret => Some(uid.id().unescaped().to_owned()),
        _ => None,
    };
    match &policy.policy.resource_constraint() {
        ResourceConstraint::Any => Some(String::new()),
        ResourceConstraint::Is(name) => is_secret(name).then(String::new),
        ResourceConstraint::In(uid) => inside(uid),
        ResourceConstraint::IsIn(name, uid) => inside(uid).filter(|_| is_secret(name)),
        ResourceConstraint::Eq(uid) => inside(uid).filter(|_| is_secret(uid.type_name())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Source;

    fn set(text: &str) -> PolicySet {
        PolicySet::compile(&[Source {
            name: "a.cedar".to_owned(),
            text: text.to_owned(),
        }])
        .unwrap()
    }

    fn policy(effect: &str, group: &str, folder: &str, condition: &str) -> String {
        format!(
            r#"{effect}(principal in Group::"{group}", action == Action::"read", resource in Folder::"{folder}") {condition};"#
        )
    }

    fn gained_and_lost(change: &AccessChange) -> [bool; 2] {
        [&change.gained, &change.lost].map(|scope| scope.contains("prod/db/key"))
    }

    #[test]
    fn only_a_policy_that_the_other_set_does_not_cover_changes_access() {
        let before = policy("permit", "bots", "prod", "");
        for (after, [gained, lost]) in [
            (format!("// moved\n@id(\"x\") {before}"), [false, false]),
            (
                before.clone() + &policy("permit", "others", "prod/d", ""),
                [false, false],
            ),
            (
                before.clone() + &policy("permit", "others", "prod/db", ""),
                [true, false],
            ),
            (before.clone() + &policy("forbid", "others", "prod", ""), [false, true]),
            (policy("permit", "bots", "prod/db", ""), [false, true]),
            (
                policy("permit", "bots", "prod", "when { context.logHour > 7 }"),
                [false, true],
            ),
            (policy("permit", "others", "prod", ""), [true, true]),
        ] {
            assert_eq!(
                gained_and_lost(&set(&before).access_change_to(&set(&after))),
                [gained, lost],
                "{after}"
            );
            assert_eq!(
                gained_and_lost(&set(&after).access_change_to(&set(&before))),
                [lost, gained],
                "{after}"
            );
        }
    }

    #[test]
    fn joining_a_group_can_grant_or_restrict() {
        let groups = ["bots".to_owned()];
        let attributes = |groups| PrincipalAttributes {
            groups,
            owner: "",
            purpose: "",
        };
        for (text, expected) in [
            (policy("permit", "bots", "prod", ""), [true, false]),
            (policy("forbid", "bots", "prod", ""), [false, true]),
            (policy("permit", "others", "prod", ""), [false, false]),
            (
                policy("permit", "others", "prod", r#"unless { principal in Group::"bots" }"#),
                [true, true],
            ),
        ] {
            let change = set(&text).access_change_of(attributes(&[]), attributes(&groups));
            assert_eq!(gained_and_lost(&change), expected, "{text}");
        }
    }
}
