//! Decides which rows the condition of an SQL statement can reach.

use std::convert::Infallible;
use std::ops::ControlFlow;

use sqlparser::ast::{BinaryOperator, Expr, Query, TableFactor, TableWithJoins, Visit as _, Visitor};
use symbolon_tokenizer::field_names::{is_foreign_key, is_word_for_patient};
use symbolon_tokenizer::{field_words, find_tokens};

use super::sql_writes::is_placeholder;

/// The rows in which a statement stores a value, from the narrowest choice to the widest.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Reach {
    /// The rows that it creates.
    #[default]
    New,
    /// The rows that have an id or a stand-in which it names.
    Named,
    /// Possibly other people's rows too.
    Any,
}

impl Reach {
    /// Returns the reach of a statement with these `tables` and this `condition`.
    pub(super) fn of(tables: &[TableWithJoins], condition: Option<&Expr>) -> Self {
        let is_plain =
            |table: &TableWithJoins| table.joins.is_empty() && matches!(table.relation, TableFactor::Table { .. });
        match (tables, condition) {
            ([], None) => Self::New,
            ([], Some(_)) => Self::Named,
            ([table], Some(condition)) if is_plain(table) => {
                let parts = conjuncts(condition).into_iter().filter_map(reach_of_conjunct);
                parts.max().unwrap_or(Self::Any)
            }
            _ => Self::Any,
        }
    }
}

/// Returns the parts of a condition that must all hold.
fn conjuncts(condition: &Expr) -> Vec<&Expr> {
    let (mut pending, mut parts) = (vec![condition], Vec::new());
    while let Some(part) = pending.pop() {
        match part {
            Expr::Nested(inner) => pending.push(inner),
            Expr::BinaryOp {
                left,
                op: BinaryOperator::And,
                right,
            } => pending.extend([&**left, &**right]),
            part => parts.push(part),
        }
    }
    parts
}

/// Returns `None` for a part such as `dose > 5`, which names nobody and only narrows the other parts down.
fn reach_of_conjunct(part: &Expr) -> Option<Reach> {
    use BinaryOperator::{Eq, Gt, GtEq, Lt, LtEq};
    let mut terms = Terms::default();
    let ControlFlow::Continue(()) = part.visit(&mut terms);
    let is_equality = matches!(
        part,
        Expr::BinaryOp { op: Eq, .. } | Expr::In { negated: false, .. } | Expr::AnyOp { compare_op: Eq, .. }
    );
    let is_range = matches!(
        part,
        Expr::BinaryOp {
            op: Gt | GtEq | Lt | LtEq,
            ..
        } | Expr::Between { .. }
    );
    let names_record = terms.has_key || terms.has_token || terms.has_placeholder && !is_range;
    match part {
        _ if terms.has_subquery => Some(Reach::Any),
        Expr::IsNull(_) | Expr::IsNotNull(_) if terms.comparison_count == 0 => None,
        // `(patient_id = 7) = false` selects everybody else.
        _ if is_equality && terms.comparison_count == 1 => names_record.then_some(Reach::Named),
        _ => names_record.then_some(Reach::Any),
    }
}

/// Returns whether a column of this name identifies a record.
fn is_key(column: &str) -> bool {
    let is_id = |word: &String| ["id", "pk", "uuid", "mrn", "patientid"].contains(&word.as_str());
    is_foreign_key(column) || is_word_for_patient(column) || field_words(column).last().is_some_and(is_id)
}

/// What a part of a condition has.
#[derive(Default)]
struct Terms {
    has_key: bool,
    has_token: bool,
    has_placeholder: bool,
    has_subquery: bool,
    /// The number of operators and `CASE` expressions.
    comparison_count: usize,
}

impl Visitor for Terms {
    type Break = Infallible;

    fn pre_visit_query(&mut self, _: &Query) -> ControlFlow<Self::Break> {
        self.has_subquery = true;
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<Self::Break> {
        let has_token = |text: &str| find_tokens(text).next().is_some();
        match expr {
            _ if is_placeholder(expr) => self.has_placeholder = true,
            Expr::Value(value) => self.has_token |= has_token(&value.to_string()),
            Expr::Identifier(name) => {
                self.has_key |= is_key(&name.value);
                // SQLite accepts a string in double quotes.
                self.has_token |= has_token(&name.value);
            }
            Expr::CompoundIdentifier(names) => self.has_key |= names.last().is_some_and(|name| is_key(&name.value)),
            Expr::BinaryOp { .. } | Expr::In { .. } | Expr::AnyOp { .. } | Expr::Case { .. } => {
                self.comparison_count += 1;
            }
            _ => {}
        }
        ControlFlow::Continue(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::stored_values;
    use super::*;

    #[test]
    fn only_an_equality_that_always_holds_keeps_a_statement_to_the_rows_that_it_names() {
        for (condition, expected) in [
            ("patient_id = 7", Reach::Named),
            ("(v.patient_id = ANY($2) AND opioid > 0) AND day >= $3", Reach::Named),
            (
                "id IN (7) AND (ward = 3 OR status <> 'done') AND doctor_id IS NOT NULL",
                Reach::Named,
            ),
            ("patient_id = 7 AND amount_paid > 0 /* or not */", Reach::Named),
            ("lower(email) = lower(?)", Reach::Named),
            ("ward = 3", Reach::Any),
            ("patientId > ?", Reach::Any),
            ("id = 5 AND NOT patient_id = 7", Reach::Any),
            ("id = 5 AND email <> ?", Reach::Any),
            ("(patient_id = 7) = false", Reach::Any),
            ("patient_id = 7 + 1", Reach::Any),
            ("patient_id NOT IN (7)", Reach::Any),
            ("patient_id = 7 /* a; b */ OR ward = 3", Reach::Any),
            ("patient_id = 7 /*M! OR ward = 3 */", Reach::Any),
            ("patient_id = (SELECT mother FROM p WHERE id = 7)", Reach::Any),
        ] {
            let values = stored_values(&format!("UPDATE v SET note = 'x' WHERE {condition}")).unwrap();
            assert_eq!(values[0].reach, expected, "{condition}");
        }
    }

    #[test]
    fn an_insert_reaches_the_rows_that_it_copies() {
        for (statement, expected) in [
            ("INSERT INTO v (note) VALUES ('x')", Reach::New),
            ("INSERT INTO v (note) SELECT 'x'", Reach::New),
            (
                "INSERT INTO v (note, patient_id) SELECT 'x', id FROM p WHERE id = 7",
                Reach::Named,
            ),
            ("INSERT INTO v (note, patient_id) SELECT 'x', id FROM p", Reach::Any),
            ("UPDATE v SET note = 'x'", Reach::Any),
            ("UPDATE v SET note = 'x' FROM p WHERE p.id = 7", Reach::Any),
        ] {
            assert_eq!(stored_values(statement).unwrap()[0].reach, expected, "{statement}");
        }
    }
}
