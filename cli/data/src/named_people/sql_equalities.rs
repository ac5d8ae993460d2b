//! Collects the equalities that hold in every row of a query, between the columns of the tables behind its subqueries.

use std::collections::BTreeSet;
use std::ops::Range;

use sqlparser::ast::{BinaryOperator, Expr, Ident, JoinConstraint, JoinOperator};

use super::sql_columns::{Relation, Source, Tracer, call_in, column_name};

/// The maximum number of equalities. Any further ones are ignored, so that their tables count as unrelated.
const EQUALITIES_MAX: usize = 10_000;

/// A condition that every row meets.
#[derive(Clone)]
pub(super) enum Equality {
    Columns([Source; 2]),
    /// A column, and a subquery that has its value.
    Membership([Source; 2]),
    /// A column, and a literal or a placeholder as it is written.
    Constant(Source, String),
}

impl Tracer<'_> {
    /// Notes the condition with which the relations in `scope` from `first_joined` on are joined to those before them.
    pub(super) fn note_join(&mut self, operator: &JoinOperator, scope: &[Relation], first_joined: usize) {
        use JoinOperator::{AsOf, FullOuter, Inner, Join, Left, LeftOuter, Right, RightOuter, StraightJoin};
        let (Join(constraint)
        | Inner(constraint)
        | Left(constraint)
        | LeftOuter(constraint)
        | Right(constraint)
        | RightOuter(constraint)
        | FullOuter(constraint)
        | StraightJoin(constraint)
        | JoinOperator::CrossJoin(constraint)
        | AsOf { constraint, .. }) = operator
        else {
            return;
        };
        let (left, right) = scope.split_at(first_joined);
        match constraint {
            JoinConstraint::On(condition) => self.note_condition(Some(condition), scope),
            JoinConstraint::Using(names) | JoinConstraint::UsingAlias(names, _) => {
                for name in names.iter().filter_map(|name| name.0.last()?.as_ident()) {
                    let name = std::slice::from_ref(name);
                    self.note_pairs(self.look_up(name, left), self.look_up(name, right), Equality::Columns);
                }
            }
            JoinConstraint::Natural => {
                let columns = scope.iter().flat_map(|relation| &relation.columns);
                for name in columns.map(|column| &column.name).collect::<BTreeSet<_>>() {
                    let name = [Ident::new(name)];
                    self.note_pairs(self.look_up(&name, left), self.look_up(&name, right), Equality::Columns);
                }
            }
            JoinConstraint::None => {}
        }
    }

    /// Notes the equalities in `condition` that no `OR` is around.
    pub(super) fn note_condition(&mut self, condition: Option<&Expr>, scope: &[Relation]) {
        let mut terms: Vec<&Expr> = condition.into_iter().collect();
        while let Some(term) = terms.pop() {
            match term {
                Expr::Nested(inner) => terms.push(inner),
                Expr::BinaryOp {
                    left,
                    op: BinaryOperator::And,
                    right,
                } => terms.extend([&**left, &**right]),
                Expr::BinaryOp {
                    op: BinaryOperator::Or, ..
                } => {}
                Expr::BinaryOp {
                    left,
                    op: BinaryOperator::Eq | BinaryOperator::Spaceship,
                    right,
                }
                | Expr::IsNotDistinctFrom(left, right) => self.note_equality(left, right, scope),
                // The conditions inside its subqueries link their tables.
                term => drop(self.subqueries_in(term, scope)),
            }
        }
    }

    /// Repeats the equalities of a subquery that `WITH` has named, for its mention with this `number`.
    pub(super) fn repeat_equalities(&mut self, positions: Range<usize>, number: u64) {
        let room = EQUALITIES_MAX.saturating_sub(self.equalities.len());
        let originals = self.equalities.get(positions).unwrap_or_default().iter().take(room);
        let copies = originals.cloned().map(|equality| match equality {
            Equality::Columns(pair) => Equality::Columns(pair.map(|source| source.renumbered(number))),
            Equality::Membership(pair) => Equality::Membership(pair.map(|source| source.renumbered(number))),
            Equality::Constant(source, constant) => Equality::Constant(source.renumbered(number), constant),
        });
        let mut copies: Vec<Equality> = copies.collect();
        self.equalities.append(&mut copies);
    }

    fn note_equality(&mut self, left: &Expr, right: &Expr, scope: &[Relation]) {
        match (left, right) {
            // Each of these placeholders has another value.
            (_, Expr::Value(constant)) | (Expr::Value(constant), _) if constant.to_string() == "?" => {}
            (column, Expr::Value(constant)) | (Expr::Value(constant), column) => {
                let sources = self.operand(column, scope).into_iter();
                self.add_equalities(sources.map(|source| Equality::Constant(source, constant.to_string())));
            }
            _ => {
                let has_subquery = [left, right].iter().any(|side| matches!(side, Expr::Subquery(_)));
                let (left, right) = (self.operand(left, scope), self.operand(right, scope));
                self.note_pairs(
                    left,
                    right,
                    if has_subquery {
                        Equality::Membership
                    } else {
                        Equality::Columns
                    },
                );
            }
        }
    }

    /// Notes that one of the `left` sources equals one of the `right` ones. A union or a name without a table has several.
    pub(super) fn note_pairs(
        &mut self,
        left: BTreeSet<Source>,
        right: BTreeSet<Source>,
        kind: fn([Source; 2]) -> Equality,
    ) {
        let pairs = left
            .iter()
            .flat_map(|left| right.iter().map(move |right| [left.clone(), right.clone()]));
        self.add_equalities(pairs.map(kind));
    }

    fn add_equalities(&mut self, equalities: impl Iterator<Item = Equality>) {
        let room = EQUALITIES_MAX.saturating_sub(self.equalities.len());
        self.equalities.extend(equalities.take(room));
    }

    /// Returns the sources of one side of an equality, if that is a column, another spelling of one, or a subquery.
    fn operand(&mut self, mut expr: &Expr, scope: &[Relation]) -> BTreeSet<Source> {
        const SPELLINGS: [&str; 7] = ["btrim", "lower", "ltrim", "rtrim", "to_char", "trim", "upper"];
        loop {
            expr = match expr {
                _ if let Some(name) = column_name(expr) => return self.look_up(name, scope),
                Expr::Subquery(query) => return self.subquery(query, scope).unwrap_or_default(),
                Expr::Nested(inner)
                | Expr::Cast { expr: inner, .. }
                | Expr::Collate { expr: inner, .. }
                | Expr::Trim { expr: inner, .. } => inner,
                _ if let Some((name, arguments)) = call_in(expr)
                    && let Some(argument) = arguments.first().filter(|_| SPELLINGS.contains(&&*name)) =>
                {
                    argument
                }
                _ => return BTreeSet::new(),
            };
        }
    }
}
