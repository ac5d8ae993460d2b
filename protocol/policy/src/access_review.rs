//! Lists the policies that concern a principal before it makes a request, while the context is unknown. People who
//! review access see from it who may do what.

use cedar_policy::{EntityTypeName, Policy, PrincipalConstraint, ResourceConstraint};

use crate::attributes::AttributeSet;
use crate::decision::{DecisionError, PolicyRef};
use crate::evaluate::PreparedRequest;
use crate::request::{Action, Context, Principal, PrincipalKind, Request, Resource};
use crate::schema::EntityKind;
use crate::set::{PolicySet, scope_text};

/// A policy that concerns a principal and an action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rule {
    /// The policy.
    pub policy: PolicyRef,
    /// The resource of its scope, described for people.
    pub resource: String,
    /// Whether the policy also depends on the unknown context, such as the time or the source address. If no resource
    /// was given: whether it has any condition.
    pub conditional: bool,
}

impl PolicySet {
    /// Returns the policies that permit or forbid an action to a principal, on one resource or on any, in the order of
    /// files and lines.
    ///
    /// # Errors
    /// [`DecisionError`] if the request is malformed, Cedar rejects it, or a policy cannot be evaluated.
    pub fn rules(
        &self,
        principal: Principal<'_>,
        action: Action,
        resource: Option<Resource<'_>>,
    ) -> Result<Vec<Rule>, DecisionError> {
        let request = Request {
            principal,
            action,
            resource: resource.unwrap_or(Resource::Cluster),
            context: Context {
                log_time_ms: 0,
                rights: None,
                cas: None,
                local: None,
            },
        };
        let rule = |policy: &Policy, reference: &PolicyRef, conditional| Rule {
            policy: reference.clone(),
            resource: scope_text(policy),
            conditional,
        };
        if resource.is_none() {
            let matching = self.index.regardless_of_resource(&request, usize::MAX);
            let matching = matching.iter().filter_map(|number| self.member(*number));
            return Ok(matching
                .filter(|member| entity_types_match(&member.policy, &request, false))
                .map(|member| {
                    rule(
                        &member.policy,
                        &member.reference,
                        member.policy.has_non_scope_constraint(),
                    )
                })
                .collect());
        }
        request.check()?;
        let build = |error: crate::evaluate::BuildError| DecisionError::Build {
            message: error.to_string(),
        };
        let prepared = PreparedRequest::new(&request, AttributeSet::ALL).map_err(build)?;
        let is_satisfied = prepared.evaluator();
        let mut rules = Vec::new();
        for number in self.index.candidates(&request) {
            let Some(member) = self.member(number) else { continue };
            // A job's claims are also unknown in advance, like the context.
            let may_depend_on_claims =
                request.principal.kind == PrincipalKind::Job && member.policy.has_non_scope_constraint();
            let conditional = member.needs.uses_context() || may_depend_on_claims;
            let applies = match conditional {
                true => entity_types_match(&member.policy, &request, true),
                false => is_satisfied(&member.expression).map_err(|message| DecisionError::Policy {
                    policy: member.reference.clone(),
                    message,
                })?,
            };
            if applies {
                rules.push(rule(&member.policy, &member.reference, conditional));
            }
        }
        Ok(rules)
    }
}

/// Checks the part of a scope that the index ignores: it indexes `is … in …` by its `in` alone.
fn entity_types_match(policy: &Policy, request: &Request<'_>, with_resource: bool) -> bool {
    let is = |name: &EntityTypeName, kind| EntityKind::of(name) == Some(kind);
    let principal = match policy.principal_constraint() {
        PrincipalConstraint::IsIn(name, _) => is(&name, request.principal.kind.entity()),
        _ => true,
    };
    let resource = match policy.resource_constraint() {
        ResourceConstraint::IsIn(name, _) if with_resource => is(&name, request.resource.entity().0),
        _ => true,
    };
    principal && resource
}
