//! Decides which rows the condition of an SQL statement can reach.

use std::convert::Infallible;
use std::ops::ControlFlow;

use sqlparser::ast::{
    BinaryOperator, Expr, Insert, OnConflictAction, OnInsert, Query, SetExpr, Statement, TableFactor, TableWithJoins,
    Visit, Visitor,
};
use symbolon_tokenizer::field_names::{is_foreign_key, is_word_for_patient, refers_to_relative};
use symbolon_tokenizer::{Rules, find_tokens};

use super::sql_writes::is_placeholder;

/// The rows in which a statement stores a value, from the narrowest choice to the widest.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Reach {
    /// New rows, or those that have an id or a stand-in which it names.
    #[default]
    Named,
    /// Possibly other people's rows too.
    Any,
}

impl Reach {
    pub(super) fn of(statement: &Statement, rules: &Rules) -> Self {
        match statement {
            Statement::Update(update) if update.from.is_none() => {
                Self::of_selection(std::slice::from_ref(&update.table), update.selection.as_ref(), rules)
            }
            Statement::Insert(insert) => Self::of_insert(insert, rules),
            _ => Self::Any,
        }
    }

    fn of_insert(insert: &Insert, rules: &Rules) -> Self {
        if let Some(OnInsert::OnConflict(conflict)) = &insert.on
            && matches!(&conflict.action, OnConflictAction::DoUpdate(update) if update.selection.is_some())
        {
            return Self::Any;
        }
        // These can put anybody's id into the new row.
        let leads_to_others = |terms: Terms<'_>| terms.has_subquery || terms.has_relative;
        match insert.source.as_ref().map(|source| &*source.body) {
            None => Self::Named,
            Some(SetExpr::Values(rows)) if !leads_to_others(Terms::of(rows, rules)) => Self::Named,
            Some(SetExpr::Select(select)) if !leads_to_others(Terms::of(&select.projection, rules)) => {
                Self::of_selection(&select.from, select.selection.as_ref(), rules)
            }
            Some(_) => Self::Any,
        }
    }

    fn of_selection(tables: &[TableWithJoins], condition: Option<&Expr>, rules: &Rules) -> Self {
        let is_plain =
            |table: &TableWithJoins| table.joins.is_empty() && matches!(table.relation, TableFactor::Table { .. });
        match (tables, condition) {
            ([], _) => Self::Named,
            ([table], Some(condition)) if is_plain(table) => {
                let parts = conjuncts(condition)
                    .into_iter()
                    .map(|part| (part, Terms::of(part, rules)));
                let parts: Vec<_> = parts.collect();
                // Beside `patient_id = 7`, any other part only narrows the rows down.
                match parts
                    .iter()
                    .any(|(part, terms)| terms.has_person && is_plain_equality(part, terms))
                {
                    true => Self::Named,
                    false => parts.iter().filter_map(reach_of_conjunct).max().unwrap_or(Self::Any),
                }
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

/// Returns whether a `part` is like `id = 7` or `id IN (7)`, and not like `(id = 7) = false` or `mother_id = 7`.
fn is_plain_equality(part: &Expr, terms: &Terms<'_>) -> bool {
    let is_equality = matches!(
        part,
        Expr::BinaryOp {
            op: BinaryOperator::Eq,
            ..
        } | Expr::In { negated: false, .. }
            | Expr::AnyOp {
                compare_op: BinaryOperator::Eq,
                ..
            }
    );
    is_equality && terms.operator_count == 1 && terms.has_value && !terms.has_subquery && !terms.has_relative
}

/// Returns `None` for a part such as `dose > 5`, which names nobody and only narrows the other parts down.
fn reach_of_conjunct((part, terms): &(&Expr, Terms<'_>)) -> Option<Reach> {
    use BinaryOperator::{Gt, GtEq, Lt, LtEq};
    let is_range = matches!(
        part,
        Expr::BinaryOp {
            op: Gt | GtEq | Lt | LtEq,
            ..
        } | Expr::Between { .. }
    );
    let names_record = terms.has_key && terms.has_value || terms.has_token || terms.has_placeholder && !is_range;
    match is_plain_equality(part, terms) {
        _ if terms.has_subquery => Some(Reach::Any),
        true => names_record.then_some(Reach::Named),
        false => names_record.then_some(Reach::Any),
    }
}

/// What a part of a statement has.
struct Terms<'a> {
    rules: &'a Rules,
    /// Whether a column says whose row it is, in any table.
    has_person: bool,
    /// Whether a column identifies a record or a person.
    has_key: bool,
    /// Whether a column is like `mother_id`.
    has_relative: bool,
    has_value: bool,
    has_token: bool,
    has_placeholder: bool,
    has_subquery: bool,
    /// The number of expressions other than columns, values, casts, functions and members of JSON.
    operator_count: usize,
}

impl<'a> Terms<'a> {
    fn of(node: &impl Visit, rules: &'a Rules) -> Self {
        let mut terms = Self {
            rules,
            has_person: false,
            has_key: false,
            has_relative: false,
            has_value: false,
            has_token: false,
            has_placeholder: false,
            has_subquery: false,
            operator_count: 0,
        };
        let ControlFlow::Continue(()) = node.visit(&mut terms);
        terms
    }

    fn add_column(&mut self, name: &str) {
        let rules = self.rules;
        let has_person = !rules.is_own_key(name) && rules.name_person(name);
        self.has_person |= has_person;
        self.has_relative |= refers_to_relative(name) && !rules.is_only_person_field(name);
        self.has_key |= has_person
            || rules.is_own_key(name)
            || rules.have_identity_in(name)
            || rules.give_tokens_to(name)
            || is_foreign_key(name)
            || is_word_for_patient(name);
    }

    fn add_value(&mut self, text: &str) {
        self.has_value = true;
        self.has_token |= find_tokens(text).next().is_some();
    }
}

impl Visitor for Terms<'_> {
    type Break = Infallible;

    fn pre_visit_query(&mut self, _: &Query) -> ControlFlow<Self::Break> {
        self.has_subquery = true;
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<Self::Break> {
        match expr {
            _ if is_placeholder(expr) => (self.has_value, self.has_placeholder) = (true, true),
            Expr::Value(value) => self.add_value(&value.to_string()),
            // SQLite accepts a string in double quotes.
            Expr::Identifier(name) if find_tokens(&name.value).next().is_some() => self.add_value(&name.value),
            Expr::Identifier(name) => self.add_column(&name.value),
            Expr::CompoundIdentifier(names) if let Some(name) = names.last() => self.add_column(&name.value),
            Expr::Nested(_) | Expr::Cast { .. } | Expr::Function(_) | Expr::Array(_) => {}
            Expr::BinaryOp {
                op: BinaryOperator::Arrow | BinaryOperator::LongArrow,
                ..
            } => {}
            _ => self.operator_count += 1,
        }
        ControlFlow::Continue(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::stored_values;
    use super::*;

    fn reach_of(statement: &str) -> Reach {
        let rules = Rules::parse("[fields]\npatient_id = 'person'\nmember_no = 'person number'").unwrap();
        stored_values(statement, &rules).unwrap()[0].reach
    }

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
            ("member_no = 12345 AND code LIKE ? AND doctor_id <> 4", Reach::Named),
            ("data->>'patient_id' = ?", Reach::Named),
            ("ward_id = 3 AND member_no <> 12345", Reach::Any),
            ("(patient_id NOT LIKE 7) = true", Reach::Any),
            ("mother_id = ?", Reach::Any),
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
            let reach = reach_of(&format!("UPDATE v SET note = 'x' WHERE {condition}"));
            assert_eq!(reach, expected, "{condition}");
        }
    }

    #[test]
    fn an_insert_reaches_the_rows_that_it_copies() {
        for (statement, expected) in [
            ("INSERT INTO v (note) VALUES ('x')", Reach::Named),
            ("INSERT INTO v (note) SELECT 'x'", Reach::Named),
            (
                "INSERT INTO v (note, patient_id) SELECT 'x', id FROM p WHERE id = 7",
                Reach::Named,
            ),
            ("INSERT INTO v (note, patient_id) SELECT 'x', id FROM p", Reach::Any),
            (
                "INSERT INTO v (note, patient_id) SELECT 'x', mother_id FROM p WHERE id = 7",
                Reach::Any,
            ),
            (
                "INSERT INTO v (note, patient_id) VALUES ('x', (SELECT max(id) FROM p))",
                Reach::Any,
            ),
            (
                "INSERT INTO v (note) VALUES ('x') ON CONFLICT (bed) DO UPDATE SET a = 1",
                Reach::Named,
            ),
            (
                "INSERT INTO v (note) VALUES ('x') ON CONFLICT (bed) DO UPDATE SET a = 1 WHERE id <> 7",
                Reach::Any,
            ),
            ("REPLACE INTO v (note) VALUES ('x')", Reach::Named),
            ("UPDATE v SET note = 'x'", Reach::Any),
            ("UPDATE v SET note = 'x' FROM p WHERE p.id = 7", Reach::Any),
        ] {
            assert_eq!(reach_of(statement), expected, "{statement}");
        }
    }
}
