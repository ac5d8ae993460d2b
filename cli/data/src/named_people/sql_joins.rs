//! Finds the joins that give a person the visits of somebody else, as `ON v.patient_id = p.mother_id` does.

use std::collections::{BTreeSet, HashMap};
use std::convert::Infallible;
use std::ops::ControlFlow;
use std::sync::LazyLock;

use regex::Regex;
use sqlparser::ast::{BinaryOperator, Expr, Query, SetExpr, Statement, TableFactor, Visit as _, Visitor};
use symbolon_tokenizer::field_names::{is_foreign_key, is_word_for_relative, is_word_for_staff};
use symbolon_tokenizer::{Rules, field_words};

use super::compile;
use super::sql_columns::column_name;
use super::sql_parser::{last_part, with_statements};
use super::sql_rows::has_things;

/// The words of which the name of a person's own key consists.
const KEY_WORDS: &str = "chart code external guid id key legacy no nr num number oid patient pid pk record rowid uuid";

/// A column in a condition, in lower case.
#[derive(Clone)]
struct Operand {
    /// The name or the alias of its table. It is empty if the statement does not say.
    relation: String,
    column: String,
}

impl Operand {
    fn of(expr: &Expr) -> Option<Self> {
        let (column, relations) = column_name(expr)?.split_last()?;
        Some(Self {
            relation: relations
                .last()
                .map(|name| name.value.to_lowercase())
                .unwrap_or_default(),
            column: column.value.to_lowercase(),
        })
    }
}

#[derive(Default)]
struct Joins {
    tables_by_alias: HashMap<String, String>,
    equalities: Vec<[Operand; 2]>,
    /// The pairs of columns that are equal in every row, because no `OR` is around their conditions.
    links: Vec<[Operand; 2]>,
    /// For each constant, the first column that equals it in every row.
    columns_by_constant: HashMap<String, Operand>,
    /// The number of `OR` around the current expression.
    or_depth: usize,
    /// Whether those pairs need not link all tables, because there is a subquery or a second query.
    has_other_links: bool,
}

impl Joins {
    fn table_of<'a>(&'a self, operand: &'a Operand) -> &'a str {
        self.tables_by_alias.get(&operand.relation).unwrap_or(&operand.relation)
    }

    /// Returns whether keys lead from the people's table to each of `tables`. `is_key` recognizes the people's keys.
    fn link_people_with(
        &self,
        mut tables: impl Iterator<Item = impl AsRef<str>>,
        rules: &Rules,
        is_key: impl Fn(&str) -> bool,
    ) -> bool {
        let names_owner =
            |column: &str| (rules.cover_people(column) || rules.name_person(column)) && !rules.is_own_key(column);
        let is_link = |from: &Operand, to: &Operand| {
            let (from_key, to_key) = (rules.is_own_key(&from.column), rules.is_own_key(&to.column));
            let is_reference = to_key && is_foreign_key(&from.column) && !is_word_for_staff(self.table_of(to));
            match rules.cover_people(self.table_of(from)) {
                true => is_key(&from.column) || is_reference && has_things(self.table_of(to)),
                false if names_owner(&from.column) => names_owner(&to.column) || to_key,
                false => from_key || is_reference || from.column == to.column && is_foreign_key(&to.column),
            }
        };
        let has_no_relative = |pair: &&[Operand; 2]| {
            pair.iter()
                .all(|operand| !has_relative(&operand.column) || rules.is_only_person_field(&operand.column))
        };
        let pairs = self.links.iter().filter(has_no_relative);
        let links: Vec<[&str; 2]> = pairs
            .flat_map(|[left, right]| [(left, right), (right, left)])
            .filter(|(from, to)| is_link(from, to))
            .map(|(from, to)| [self.table_of(from), self.table_of(to)])
            .collect();
        // A column without a table can be that of any.
        let mut linked = BTreeSet::from([""]);
        let is_new = |linked: &BTreeSet<&str>, [from, to]: [&str; 2]| {
            (rules.cover_people(from) || linked.contains(from)) && !linked.contains(to)
        };
        while let Some([_, to]) = links.iter().find(|link| is_new(&linked, **link)) {
            linked.insert(to);
        }
        links.iter().any(|[_, to]| to.is_empty())
            || tables.all(|table| linked.contains(&*table.as_ref().to_lowercase()))
    }
}

impl Visitor for Joins {
    type Break = Infallible;

    fn pre_visit_query(&mut self, query: &Query) -> ControlFlow<Self::Break> {
        self.has_other_links |= query.with.is_some() || !matches!(*query.body, SetExpr::Select(_));
        ControlFlow::Continue(())
    }

    fn pre_visit_table_factor(&mut self, factor: &TableFactor) -> ControlFlow<Self::Break> {
        self.has_other_links |= !matches!(factor, TableFactor::Table { .. });
        if let TableFactor::Table {
            name,
            alias: Some(alias),
            ..
        } = factor
        {
            self.tables_by_alias
                .insert(alias.name.value.to_lowercase(), last_part(name).to_lowercase());
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<Self::Break> {
        self.or_depth += usize::from(is_or(expr));
        if let Expr::BinaryOp {
            left,
            op: BinaryOperator::Eq,
            right,
        }
        | Expr::IsNotDistinctFrom(left, right) = expr
        {
            match (Operand::of(left), Operand::of(right), &**right) {
                (Some(left), Some(right), _) => {
                    self.links
                        .extend((self.or_depth == 0).then(|| [left.clone(), right.clone()]));
                    self.equalities.push([left, right]);
                }
                (Some(column), None, Expr::Value(constant)) if self.or_depth == 0 && constant.to_string() != "?" => {
                    let first = self
                        .columns_by_constant
                        .entry(constant.to_string())
                        .or_insert_with(|| column.clone());
                    self.links
                        .extend((first.relation != column.relation).then(|| [first.clone(), column]));
                }
                _ => {}
            }
        }
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &Expr) -> ControlFlow<Self::Break> {
        self.or_depth -= usize::from(is_or(expr));
        ControlFlow::Continue(())
    }
}

/// Returns whether `sql` joins two tables through the id of a relative or the like, or joins people and visits among the
/// `returned_tables` through anything but keys.
pub(super) fn joins_through_other_person(sql: &str, returned_tables: &BTreeSet<&str>, rules: &Rules) -> bool {
    let Some(joins) = with_statements(sql, |statements| {
        let mut queries = statements
            .iter()
            .filter(|statement| matches!(statement, Statement::Query(_)));
        let mut joins = Joins {
            has_other_links: queries.nth(1).is_some(),
            ..Joins::default()
        };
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
    let mut equalities = joins
        .equalities
        .iter()
        .filter(|pair| pair.iter().all(|operand| !operand.relation.is_empty()));
    // These joins do not say which tables have their columns.
    static SHARED_COLUMNS: LazyLock<Regex> =
        LazyLock::new(|| compile(r"(?i-u)\busing\s*\(((?u:[^)])*)\)|\bnatural\s+(?:\w+\s+){0,2}join\b"));
    let has_key = |columns: &str| {
        columns
            .split(',')
            .map(|name| name.trim_matches([' ', '"', '`']))
            .any(|name| is_key(name) && !has_relative(name))
    };
    let mut shared_columns = SHARED_COLUMNS.captures_iter(sql);
    let needs_keys = !joins.has_other_links
        && !shared_columns.any(|parts| parts.get(1).is_none_or(|columns| has_key(columns.as_str())))
        && returned_tables.iter().any(|table| rules.cover_people(table));
    let tables_of_things = returned_tables
        .iter()
        .filter(|table| has_things(table) && !rules.cover_people(table));
    equalities.any(|[left, right]| is_crossed(left, right) || is_crossed(right, left))
        || needs_keys && !joins.link_people_with(tables_of_things, rules, is_key)
}

fn is_or(expr: &Expr) -> bool {
    matches!(
        expr,
        Expr::BinaryOp {
            op: BinaryOperator::Or,
            ..
        }
    )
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
            assert_eq!(
                joins_through_other_person(sql, &BTreeSet::new(), &rules),
                expected,
                "{field}"
            );
        }
    }

    #[test]
    fn people_and_visits_must_be_joined_through_keys() {
        let mut rules = Rules::default();
        for field in ["id", "patient_id"] {
            rules.set(Rule::new(field, "person").unwrap());
        }
        for (join, is_crossed) in [
            ("JOIN visits v ON v.patient_id = p.id AND v.ward = p.ward", false),
            ("JOIN visits v ON patient_id = p.id", false),
            (", visits WHERE visits.patient_id::text = p.id", false),
            ("JOIN visits v USING (patient_id)", false),
            ("JOIN visits v ON v.id = p.last_visit_id", false),
            (
                "JOIN stays s ON s.patient_id = p.id JOIN visits v ON v.stay_id = s.id",
                false,
            ),
            ("JOIN visits v ON v.patient_id = mother_id", true),
            ("JOIN visits v ON v.ward = p.ward", true),
            ("JOIN visits v ON v.patient_id IN (p.id, p.mother_id)", true),
            (
                "JOIN doctors d ON d.id = p.doctor_id JOIN visits v ON v.doctor_id = d.id",
                true,
            ),
            ("CROSS JOIN visits v", true),
            ("JOIN visits v USING (ward)", true),
            ("JOIN visits v ON v.patient_id = p.id OR v.ward = p.ward", true),
            ("JOIN visits v ON v.ward = p.ward AND notes LIKE '%using%'", true),
            ("JOIN Visits V ON V.patient_id IS NOT DISTINCT FROM p.id", false),
            (
                ", visits v WHERE p.id = 7 AND v.patient_id = 7 AND (a = 1 OR b = 2)",
                false,
            ),
        ] {
            let sql = format!("SELECT p.id, notes FROM patients p {join}");
            let tables = BTreeSet::from(["patients", "visits"]);
            assert_eq!(joins_through_other_person(&sql, &tables, &rules), is_crossed, "{join}");
        }
    }
}
