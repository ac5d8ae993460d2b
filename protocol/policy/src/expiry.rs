//! Finds the time at which a policy expires, such as the one that `allow --expires` writes.

use cedar_policy_core::ast::{BinaryOp, Expr, ExprKind, Literal, Var};

/// Returns the log time from which `expression` is never true again, because it requires `context.logTime < …`. A
/// comparison in `unless`, or in one of several alternatives, ends nothing.
pub(crate) fn expiry_ms(expression: &Expr) -> Option<u64> {
    match expression.expr_kind() {
        ExprKind::And { left, right } => expiry_ms(left).into_iter().chain(expiry_ms(right)).min(),
        ExprKind::BinaryApp {
            op: BinaryOp::Less,
            arg1,
            arg2,
        } => match (arg1.expr_kind(), arg2.expr_kind()) {
            (ExprKind::GetAttr { expr, attr }, ExprKind::Lit(Literal::Long(limit_ms)))
                if attr == "logTime" && matches!(expr.expr_kind(), ExprKind::Var(Var::Context)) =>
            {
                u64::try_from(*limit_ms).ok()
            }
            _ => None,
        },
        _ => None,
    }
}
