//! Lists the policies that may apply to a principal, without a concrete request and its context. Access reviews use the
//! list to see who may do what.

use cedar_policy::{EntityTypeName, Policy, PrincipalConstraint, ResourceConstraint};
use cedar_policy_core::ast::{Expr, ExprKind, Var};

use crate::attributes::AttributeSet;
use crate::compile::CheckedPolicy;
use crate::decision::{DecisionError, PolicyRef};
use crate::evaluate::PreparedRequest;
use crate::expiry::expiry_ms;
use crate::request::{Action, Context, Principal, PrincipalKind, Request, Resource};
use crate::schema::EntityKind;
use crate::set::{PolicySet, describe_resource_scope};

/// A policy that may apply to a given principal and action, as listed for an access review.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rule {
    /// The policy's id, effect and position in its source file.
    pub policy: PolicyRef,
    /// A human-readable description of the resources in the policy's scope.
    pub resource: String,
    /// Whether the policy's scope has no constraint on the resource.
    pub covers_every_resource: bool,
    /// Whether the policy also depends on the context of a request, such as the time or the source address. If the
    /// access review is not for a specific resource, this is true for any policy that has a condition.
    pub conditional: bool,
    /// Whether the policy applies to every resource in every context, in a review that is not for a specific resource.
    pub always_applies: bool,
    /// The log time from which the policy never applies again, if its condition sets one. It is in Unix milliseconds.
    pub expiry_ms: Option<u64>,
}

impl Rule {
    /// Returns whether the policy has expired at `now_ms`.
    #[must_use]
    pub fn is_expired(&self, now_ms: u64) -> bool {
        self.expiry_ms.is_some_and(|expiry_ms| expiry_ms <= now_ms)
    }
}

impl Principal<'_> {
    /// The id with which a principal stands for any member of its groups in [`PolicySet::rules`].
    pub const ANY_ID: [u8; 16] = [0; 16];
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
        let to_rule = |checked: &CheckedPolicy, conditional| Rule {
            policy: checked.reference.clone(),
            resource: describe_resource_scope(&checked.policy),
            covers_every_resource: checked.policy.resource_constraint() == ResourceConstraint::Any,
            conditional,
            always_applies: false,
            expiry_ms: expiry_ms(&checked.expression),
        };
        if resource.is_some() {
            request.check()?;
        }
        let to_decision_error = |error: crate::evaluate::BuildError| DecisionError::Build {
            message: error.to_string(),
        };
        let prepared = PreparedRequest::new(&request, AttributeSet::ALL).map_err(to_decision_error)?;
        let is_satisfied = prepared.evaluator();
        let is_known = *request.principal.id != Principal::ANY_ID;
        let is_for_others =
            |checked: &CheckedPolicy| is_known && excludes_principal(&checked.expression, &is_satisfied);
        if resource.is_none() {
            let varies = |part: &Expr| matches!(part.expr_kind(), ExprKind::Var(Var::Resource | Var::Context));
            let matching = self.index.candidates_for_any_resource(&request, usize::MAX);
            let matching = matching.iter().filter_map(|number| self.policy_by_number(*number));
            return Ok(matching
                .filter(|checked| entity_types_match(&checked.policy, &request, false) && !is_for_others(checked))
                .map(|checked| Rule {
                    always_applies: !checked.expression.subexpressions().any(varies)
                        && is_satisfied(&checked.expression) == Ok(true),
                    ..to_rule(checked, checked.policy.has_non_scope_constraint())
                })
                .collect());
        }

        let mut rules = Vec::new();
        for number in self.index.candidates(&request) {
            let Some(checked) = self.policy_by_number(number) else {
                continue;
            };
            // A job's claims are also unknown in advance, like the context.
            let may_depend_on_claims =
                request.principal.kind == PrincipalKind::Job && checked.policy.has_non_scope_constraint();
            let conditional = checked.used_attributes.uses_context() || may_depend_on_claims;
            let applies = match conditional {
                true => entity_types_match(&checked.policy, &request, true) && !is_for_others(checked),
                false => is_satisfied(&checked.expression).map_err(|message| DecisionError::Policy {
                    policy: checked.reference.clone(),
                    message,
                })?,
            };
            if applies {
                rules.push(to_rule(checked, conditional));
            }
        }
        Ok(rules)
    }
}

/// Returns whether `expression` has a requirement on the principal alone that is not met, such as another id.
fn excludes_principal(expression: &Expr, is_satisfied: &impl Fn(&Expr) -> Result<bool, String>) -> bool {
    if let ExprKind::And { left, right } = expression.expr_kind() {
        return excludes_principal(left, is_satisfied) || excludes_principal(right, is_satisfied);
    }
    let is_other_variable =
        |part: &Expr| matches!(part.expr_kind(), ExprKind::Var(variable) if *variable != Var::Principal);
    !expression.subexpressions().any(is_other_variable) && is_satisfied(expression) == Ok(false)
}

/// Returns whether the request's entities have the types that the policy's `is … in …` constraints require. The index
/// that finds candidate policies does not check this, because it uses only the `in` part.
fn entity_types_match(policy: &Policy, request: &Request<'_>, with_resource: bool) -> bool {
    let is_kind = |name: &EntityTypeName, kind| EntityKind::from_type_name(name) == Some(kind);
    let principal_matches = match policy.principal_constraint() {
        PrincipalConstraint::IsIn(name, _) => is_kind(&name, request.principal.kind.entity()),
        _ => true,
    };
    let resource_matches = match policy.resource_constraint() {
        ResourceConstraint::IsIn(name, _) if with_resource => is_kind(&name, request.resource.entity().0),
        _ => true,
    };
    principal_matches && resource_matches
}
