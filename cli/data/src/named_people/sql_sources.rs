//! Finds the columns whose values an SQL expression can return.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::ops::ControlFlow;
use std::ptr;

use sqlparser::ast::{Expr, Query, SetExpr, Visit, Visitor, visit_expressions};

use super::sql_columns::{call_in, column_name};
use super::sql_writes::is_comparison;

/// Returns the columns in `expression`, except those that it only compares, counts, groups or sorts by. Each comes with
/// whether it is in a subquery, and so may be from another row.
pub(super) fn source_columns(expression: &impl Visit) -> BTreeSet<(String, bool)> {
    let mut sources = Sources::default();
    let ControlFlow::Continue(()) = expression.visit(&mut sources);
    sources.columns
}

#[derive(Default)]
struct Sources {
    columns: BTreeSet<(String, bool)>,
    query_depth: usize,
    /// The addresses of the expressions that only select or arrange rows.
    keys: BTreeSet<*const Expr>,
    /// The number of enclosing expressions that return no value of their operands.
    opaque_depth: usize,
}

impl Sources {
    fn add_keys(&mut self, clause: &impl Visit) {
        let ControlFlow::<Infallible>::Continue(()) = visit_expressions(clause, |key| {
            self.keys.insert(key);
            ControlFlow::Continue(())
        });
    }

    fn is_opaque(&self, expr: &Expr) -> bool {
        is_comparison(expr)
            || matches!(expr, Expr::IsNull(_) | Expr::IsNotNull(_) | Expr::Exists { .. })
            || matches!(
                expr,
                Expr::IsDistinctFrom(..) | Expr::IsNotDistinctFrom(..) | Expr::AnyOp { .. }
            )
            || self.keys.contains(&ptr::from_ref(expr))
            || call_in(expr).is_some_and(|(name, _)| ["count", "length"].contains(&&*name))
    }
}

impl Visitor for Sources {
    type Break = Infallible;

    fn pre_visit_query(&mut self, query: &Query) -> ControlFlow<Self::Break> {
        self.query_depth += 1;
        self.add_keys(&query.order_by);
        if let SetExpr::Select(select) = &*query.body {
            self.add_keys(&select.selection);
            self.add_keys(&select.group_by);
            self.add_keys(&select.having);
        }
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, _: &Query) -> ControlFlow<Self::Break> {
        self.query_depth -= 1;
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<Self::Break> {
        match expr {
            Expr::Case { operand, .. } => self.add_keys(operand),
            Expr::Function(function) => self.add_keys(&function.over),
            _ => {}
        }
        self.opaque_depth += usize::from(self.is_opaque(expr));
        if let Some([.., column]) = column_name(expr).filter(|_| self.opaque_depth == 0) {
            self.columns.insert((column.value.clone(), self.query_depth > 0));
        }
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &Expr) -> ControlFlow<Self::Break> {
        self.opaque_depth -= usize::from(self.is_opaque(expr));
        ControlFlow::Continue(())
    }
}
