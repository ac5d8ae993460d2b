//! Finds the joins that give a person the visits of somebody else, as `ON v.patient_id = p.mother_id` does.

use std::collections::HashMap;
use std::convert::Infallible;
use std::ops::ControlFlow;

use sqlparser::ast::{BinaryOperator, Expr, TableFactor, Visit as _, Visitor};
use symbolon_tokenizer::field_names::is_word_for_relative;
use symbolon_tokenizer::{Rules, field_words};

use super::sql_columns::column_name;
use super::sql_parser::{last_part, with_statements};
use super::sql_rows::has_things;

/// The words of which the name of a person's own key consists.
const KEY_WORDS: &str = "chart code external guid id key legacy no nr num number oid patient pid pk record rowid uuid";

/// A column in a condition, in lower case.
struct Operand {
    /// The name or the alias of its table.
    relation: String,
    column: String,
}

impl Operand {
    fn of(expr: &Expr) -> Option<Self> {
        let [.., relation, column] = column_name(expr)? else {
            return None;
        };
        Some(Self {
            relation: relation.value.to_lowercase(),
            column: column.value.to_lowercase(),
        })
    }
}

#[derive(Default)]
struct Joins {
    tables_by_alias: HashMap<String, String>,
    equalities: Vec<[Operand; 2]>,
}

impl Joins {
    fn table_of<'a>(&'a self, operand: &'a Operand) -> &'a str {
        self.tables_by_alias.get(&operand.relation).unwrap_or(&operand.relation)
    }
}

impl Visitor for Joins {
    type Break = Infallible;

    fn pre_visit_table_factor(&mut self, factor: &TableFactor) -> ControlFlow<Self::Break> {
        if let TableFactor::Table {
            name,
            alias: Some(alias),
            ..
        } = factor
        {
            self.tables_by_alias
                .insert(alias.name.value.to_lowercase(), last_part(name).to_owned());
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<Self::Break> {
        if let Expr::BinaryOp {
            left,
            op: BinaryOperator::Eq,
            right,
        } = expr
        {
            self.equalities
                .extend(Operand::of(left).zip(Operand::of(right)).map(<[Operand; 2]>::from));
        }
        ControlFlow::Continue(())
    }
}

/// Returns whether `sql` joins two tables through the id of a relative or the like.
pub(super) fn joins_through_other_person(sql: &str, rules: &Rules) -> bool {
    let Some(joins) = with_statements(sql, |statements| {
        let mut joins = Joins::default();
        let ControlFlow::Continue(()) = statements.visit(&mut joins);
        Some(joins)
    }) else {
        return false;
    };
    let names_person = |column: &str| rules.cover_people(column) || rules.name_person(column);
    let is_key = |column: &str| {
        let is_word_for_key = |word: &String| KEY_WORDS.split(' ').any(|other| other == word);
        rules.is_own_key(column) || names_person(column) || field_words(column).iter().all(is_word_for_key)
    };
    let has_relative = |column: &str| has_relative(column) && !rules.is_only_person_field(column);
    let is_crossed = |person: &Operand, other: &Operand| {
        let table = joins.table_of(other);
        let has_owner = names_person(&other.column) && !rules.is_own_key(&other.column) && !rules.cover_people(table);
        match (rules.cover_people(joins.table_of(person)), is_key(&person.column)) {
            (true, true) => has_things(table) && has_relative(&other.column),
            (true, false) => has_owner && person.column != other.column,
            // A table such as `births` links two people.
            (false, _) => has_owner && has_relative(&person.column),
        }
    };
    let mut equalities = joins.equalities.iter();
    equalities.any(|[left, right]| is_crossed(left, right) || is_crossed(right, left))
}

fn has_relative(column: &str) -> bool {
    let is_relative =
        |word: &String| is_word_for_relative(word) || ["baby", "contact", "donor", "related"].contains(&&**word);
    field_words(column).iter().any(is_relative)
}

#[cfg(test)]
mod tests {
    use symbolon_tokenizer::Rule;

    use super::*;

    #[test]
    fn a_relative_is_the_person_only_without_another_person_field() {
        let sql = "SELECT p.id, v.code FROM patients p JOIN visits v ON v.mother_id = p.id";
        let mut rules = Rules::default();
        for (field, expected) in [("id", true), ("mother_id", false), ("patient_id", true)] {
            rules.set(Rule::new(field, "person").unwrap());
            assert_eq!(joins_through_other_person(sql, &rules), expected, "{field}");
        }
    }
}
