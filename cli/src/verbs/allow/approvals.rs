//! Warns when a policy that `allow` generates conflicts with other policies about whether an approval is required, or
//! about the lifetime of certificates.

use std::collections::BTreeSet;

use symbolon_cli_common::failure::Error;
use symbolon_monitor::access::{TENANT, applicable_rules};
use symbolon_policy::{Action, Effect, PolicyRef, PolicySet, Resource};
use symbolon_wire::ids::PrincipalKind;
use symbolon_wire::v1;

use super::Allow;
use super::certificates::Lifetimes;
use super::scope::{Scope, sample_paths};

/// A comparison of a new policy with the active policies. It finds conflicts over whether access to a secret needs
/// someone's approval.
pub(super) struct ApprovalReview<'a> {
    /// The active policies, except for those that the new one replaces.
    pub(super) policies: &'a PolicySet,
    /// The agent that gets access.
    pub(super) holder: &'a v1::Principal,
    /// The action that the new policy permits.
    pub(super) action: Action,
    pub(super) scopes: &'a [Scope],
}

impl ApprovalReview<'_> {
    /// Returns the warnings for a new policy that requires no approval, because `--if-approved-by` was not given. The
    /// warnings name the other policies that do require an approval for the same secrets.
    pub(super) fn warnings_without_approval(&self) -> Result<BTreeSet<String>, Error> {
        let mut warnings = BTreeSet::new();
        for path in sample_paths(self.scopes, self.policies) {
            let mut approval_policies = self.other_policies(self.holder, self.action, &path)?;
            approval_policies.retain(|policy| {
                self.policies
                    .asking_for_approvals()
                    .any(|approval_policy| approval_policy == policy)
            });
            match approval_policies.iter().find(|policy| policy.effect == Effect::Forbid) {
                Some(forbid) => drop(warnings.insert(format!("{} still requires an approval", location(forbid)))),
                None => warnings.extend(approval_policies.iter().map(|permit| {
                    format!(
                        "{} required an approval, and this policy does not. To keep the requirement, run the \
                         symbolon allow --if-approved-by for that path again",
                        location(permit)
                    )
                })),
            }
        }
        Ok(warnings)
    }

    /// Returns the warnings for a new policy with `--if-approved-by GROUP`. It warns if the group has no approver, if
    /// other policies permit reading without an approval, and if they let people outside the group approve.
    pub(super) fn warnings_with_approval(
        &self,
        group: &String,
        principals: &[v1::Principal],
    ) -> Result<BTreeSet<String>, Error> {
        let human_kinds = [PrincipalKind::Person as u32, PrincipalKind::Operator as u32];
        let (members, outsiders): (Vec<_>, Vec<_>) = principals
            .iter()
            .filter(|person| human_kinds.contains(&person.kind))
            .filter(|person| ![&person.owner, &person.name].contains(&&self.holder.owner))
            .partition(|person| person.groups.contains(group));

        let mut warnings = BTreeSet::new();
        if members.is_empty() {
            warnings.insert(format!(
                "{group} has no person other than this agent's owner yet: symbolon agent register FILE.pub --kind person --group {group}"
            ));
        }
        for path in self.scopes.iter().map(Scope::sample_path) {
            for permit in self.permits_without_approval(self.holder, self.action, &path)? {
                let access = if self.action == Action::Issue {
                    "get these credentials"
                } else {
                    "read there"
                };
                warnings.insert(format!("{permit} no longer lets it {access} without an approval"));
            }
            for person in &outsiders {
                for permit in self.permits_without_approval(person, Action::Approve, &path)? {
                    warnings.insert(format!("{permit} may let people outside {group} approve it too"));
                }
            }
        }
        Ok(warnings)
    }

    /// Returns a warning for each other permit whose limit on certificates the new policy lifts, or that makes the limit
    /// of `--for` useless. The most generous permit counts.
    pub(super) fn warnings_about_lifetime(
        &self,
        allow: &Allow,
        lifetimes: &Lifetimes,
    ) -> Result<BTreeSet<String>, Error> {
        let mut warnings = BTreeSet::new();
        for scope in self.scopes {
            let (path, minutes) = (scope.sample_path(), lifetimes.minutes(scope).unwrap_or(u64::MAX));
            let is_chosen = allow.lifetime_s.is_some() && !allow.is_implied(scope);
            let policies = self.other_policies(self.holder, self.action, &path)?;
            for permit in policies.iter().filter(|policy| policy.effect == Effect::Permit) {
                let other_minutes = self.policies.certificate_minutes(permit).map_or(u64::MAX, u64::from);
                let place = location(permit);
                if other_minutes < minutes {
                    warnings.insert(format!(
                        "{place} limits certificates for {path} to {other_minutes} minutes, and this policy lifts that; add --for to keep it"
                    ));
                } else if other_minutes > minutes && is_chosen {
                    warnings.insert(format!(
                        "{place} allows longer certificates for {path}, so --for has no effect on them"
                    ));
                }
            }
        }
        Ok(warnings)
    }

    /// Returns the locations of the other policies that permit the action without an approval.
    fn permits_without_approval(
        &self,
        principal: &v1::Principal,
        action: Action,
        path: &str,
    ) -> Result<Vec<String>, Error> {
        let mut permits = self.other_policies(principal, action, path)?;
        permits.retain(|policy| {
            policy.effect == Effect::Permit
                && self
                    .policies
                    .asking_for_approvals()
                    .all(|approval_policy| approval_policy != policy)
        });
        Ok(permits.iter().map(location).collect())
    }

    /// Returns the policies that apply when `principal` performs `action` on the secret at `path`.
    fn other_policies(&self, principal: &v1::Principal, action: Action, path: &str) -> Result<Vec<PolicyRef>, Error> {
        let secret = Resource::Secret { tenant: TENANT, path };
        let matching_rules = applicable_rules(self.policies, principal, action, Some(secret))?;
        Ok(matching_rules.into_iter().map(|rule| rule.policy).collect())
    }
}

/// Formats the location of a policy as `file:line`.
fn location(policy: &PolicyRef) -> String {
    format!("{}:{}", policy.file, policy.line)
}
