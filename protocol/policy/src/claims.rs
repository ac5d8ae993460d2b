//! Explains why a policy does not apply, where that is possible: it has expired, or a claim of a job's OIDC token does
//! not match. The job's author needs this, because two denied jobs look alike from the outside.

use cedar_policy_core::ast::{BinaryOp, Expr, ExprKind, Literal, Var};

/// Describes how long ago a policy expired, if `expression` requires `context.logTime < …` and that time has passed.
///
/// It also matches a comparison in `unless` or in one alternative, unlike [`crate::expiry::expiry_ms`]. Correcting that
/// needs a new feature level, because nodes store the explanation of a denied command in their replicated state.
pub(crate) fn describe_expiry(expression: &Expr, log_time_ms: u64) -> Option<String> {
    expression.subexpressions().find_map(|part| {
        let ExprKind::BinaryApp {
            op: BinaryOp::Less,
            arg1,
            arg2,
        } = part.expr_kind()
        else {
            return None;
        };
        let ExprKind::GetAttr { expr, attr } = arg1.expr_kind() else {
            return None;
        };
        let is_time = attr == "logTime" && matches!(expr.expr_kind(), ExprKind::Var(Var::Context));
        let ExprKind::Lit(Literal::Long(expiry_ms)) = arg2.expr_kind() else {
            return None;
        };
        let elapsed_ms = log_time_ms.checked_sub(u64::try_from(*expiry_ms).ok().filter(|_| is_time)?)?;
        Some(match elapsed_ms / 86_400_000 {
            0 => "it has ended, less than a day ago".to_owned(),
            1 => "it ended a day ago".to_owned(),
            days => format!("it ended {days} days ago"),
        })
    })
}

/// Explains why a policy does not match a job: describes the first claim in the job's OIDC token whose value differs
/// from what `expression` requires.
pub(crate) fn describe_claim_mismatch(expression: &Expr, claims: &[(String, String)]) -> Option<String> {
    expression.subexpressions().find_map(|part| {
        let found = |name: &str| claims.iter().find(|(claim, _)| claim == name).map(|(_, found)| found);
        let (name, required, is_match) = match part.expr_kind() {
            ExprKind::BinaryApp {
                op: BinaryOp::Eq,
                arg1,
                arg2,
            } => {
                let comparison = claim_name(arg1).zip(string_literal(arg2));
                let (name, required) = comparison.or_else(|| claim_name(arg2).zip(string_literal(arg1)))?;
                (
                    name,
                    required.to_owned(),
                    found(name).is_some_and(|value| value == required)
                        || found(&format!("{name}[{required}]")).is_some(),
                )
            }
            ExprKind::Like { expr, pattern } => {
                let name = claim_name(expr)?;
                let is_match = found(name).is_some_and(|value| pattern.wildcard_match(value));
                (name, pattern.to_string(), is_match)
            }
            _ => return None,
        };
        match found(name) {
            _ if is_match => None,
            Some(value) => Some(format!("the job's {name} is {value}, not {required}")),
            None if claims.iter().any(|(claim, _)| claim.starts_with(&format!("{name}["))) => {
                Some(format!("the job's list {name} lacks {required}"))
            }
            None => Some(format!("the job has no {name}; {required} is needed")),
        }
    })
}

/// Returns the name of the claim in `principal.getTag("claim")`.
fn claim_name(expression: &Expr) -> Option<&str> {
    let ExprKind::BinaryApp {
        op: BinaryOp::GetTag,
        arg1,
        arg2,
    } = expression.expr_kind()
    else {
        return None;
    };
    let is_principal_tag = matches!(arg1.expr_kind(), ExprKind::Var(Var::Principal));
    string_literal(arg2).filter(|_| is_principal_tag)
}

fn string_literal(expression: &Expr) -> Option<&str> {
    match expression.expr_kind() {
        ExprKind::Lit(Literal::String(text)) => Some(text),
        _ => None,
    }
}
