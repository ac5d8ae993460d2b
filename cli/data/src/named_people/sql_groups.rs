//! Finds the aggregates and windows that put the notes of several people beside one person field, as `lag(note)` does.

use std::ops::ControlFlow;

use sqlparser::ast::{
    BinaryOperator, Expr, GroupByExpr, NamedWindowExpr, Select, SelectItem, TableFactor, Visit as _, Visitor,
    WindowSpec, WindowType, visit_expressions,
};
use symbolon_tokenizer::Rules;
use symbolon_tokenizer::field_names::is_shared_by_people;

use super::sql_columns::{Column, call_in, column_name};
use super::sql_parser::{last_part, with_statements};
use super::sql_rows::has_things;

/// The functions that return a value from any row of a group, apart from those with `agg` or `group` in their names.
const AGGREGATES: &str = "any any_value arbitrary arg_max arg_min argmax argmin collect_list collect_set first last list max \
                          max_by median min min_by mode";

/// Returns whether `sql`, which returns these `columns`, has such a call.
pub(super) fn mixes_notes(sql: &str, columns: &[Column], rules: &Rules) -> bool {
    columns.iter().any(|column| rules.name_person(&column.name))
        && with_statements(sql, |statements| {
            Some(statements.visit(&mut Groups { rules }).is_break())
        }) == Some(true)
}

struct Groups<'r> {
    rules: &'r Rules,
}

impl Visitor for Groups<'_> {
    type Break = ();

    fn pre_visit_select(&mut self, select: &Select) -> ControlFlow<()> {
        // A figure under the name of a person field is nobody's id.
        let is_false_id = |(item, alias): (&Expr, &str)| {
            self.rules.name_person(alias) && !self.rules.is_own_key(alias) && is_figure(item)
        };
        if select.projection.iter().filter_map(expression_of).any(is_false_id) {
            return ControlFlow::Break(());
        }
        if select
            .selection
            .as_ref()
            .is_some_and(|condition| self.selects_one_person(condition, select))
        {
            return ControlFlow::Continue(());
        }
        let is_grouped = self.is_grouped_by_person(select);
        for (item, alias) in select.projection.iter().filter_map(expression_of) {
            visit_expressions(item, |expr| {
                let (Expr::Function(function), Some((name, arguments))) = (expr, call_in(expr)) else {
                    return ControlFlow::Continue(());
                };
                let has_several_people = match &function.over {
                    Some(window) => !specification_of(window, select)
                        .is_some_and(|window| window.partition_by.iter().any(|key| self.is_key(key, select))),
                    None => is_aggregate(&name) && !is_grouped,
                };
                let has_note = || {
                    !is_figure(expr)
                        && arguments
                            .iter()
                            .filter(|argument| !is_figure(argument))
                            .any(|argument| self.rules.have_note_in(alias) || self.has_note(argument))
                };
                match has_several_people && has_note() {
                    true => ControlFlow::Break(()),
                    false => ControlFlow::Continue(()),
                }
            })?;
        }
        ControlFlow::Continue(())
    }
}

impl Groups<'_> {
    fn has_note(&self, expr: &Expr) -> bool {
        let find = |expr: &Expr| match name_of(expr).is_some_and(|name| self.rules.have_note_in(name)) {
            true => ControlFlow::Break(()),
            false => ControlFlow::Continue(()),
        };
        visit_expressions(expr, find).is_break()
    }

    /// Returns whether `expr` is a person field, or the key of one record.
    fn is_key(&self, expr: &Expr, select: &Select) -> bool {
        let is_personal =
            |table: &str| self.rules.cover_people(table) || has_things(table) && !is_shared_by_people(table);
        name_of(expr).is_some_and(|name| match self.rules.is_own_key(name) {
            true => tables_of(expr, select).all(is_personal),
            false => self.rules.name_person(name),
        })
    }

    fn selects_one_person(&self, condition: &Expr, select: &Select) -> bool {
        match condition {
            Expr::Nested(inner) => self.selects_one_person(inner, select),
            Expr::BinaryOp {
                left,
                op: BinaryOperator::And,
                right,
            } => self.selects_one_person(left, select) || self.selects_one_person(right, select),
            Expr::BinaryOp {
                left,
                op: BinaryOperator::Eq,
                right,
            } => {
                // In a subquery, the other side can be a column of the outer row.
                let is_single = |expr: &Expr| {
                    matches!(expr, Expr::Value(_))
                        || name_of(expr).is_some() && tables_of(expr, select).next().is_none()
                };
                self.is_key(left, select) && is_single(right) || self.is_key(right, select) && is_single(left)
            }
            _ => false,
        }
    }

    fn is_grouped_by_person(&self, select: &Select) -> bool {
        let mut items = select.projection.iter().filter_map(expression_of);
        let is_key = |key: &Expr| match key {
            Expr::Value(number) => {
                let position = number
                    .to_string()
                    .parse::<usize>()
                    .ok()
                    .and_then(|number| number.checked_sub(1));
                let item = position.and_then(|position| expression_of(select.projection.get(position)?));
                item.is_some_and(|(item, _)| self.is_key(item, select))
            }
            key => self.is_key(key, select),
        };
        match &select.group_by {
            GroupByExpr::All(_) => items.any(|(item, _)| self.is_key(item, select)),
            GroupByExpr::Expressions(keys, modifiers) => modifiers.is_empty() && keys.iter().any(is_key),
        }
    }
}

/// Returns the expression of an `item`, and its alias, which may be empty.
fn expression_of(item: &SelectItem) -> Option<(&Expr, &str)> {
    match item {
        SelectItem::UnnamedExpr(expr) => Some((expr, "")),
        SelectItem::ExprWithAlias { expr, alias } => Some((expr, &alias.value)),
        _ => None,
    }
}

fn name_of(column: &Expr) -> Option<&str> {
    Some(&column_name(column)?.last()?.value)
}

/// Returns the tables of `select` from which `column` may be. A subquery has an empty name.
fn tables_of<'s>(column: &'s Expr, select: &'s Select) -> impl Iterator<Item = &'s str> {
    let qualifier = column_name(column).and_then(|parts| parts.iter().rev().nth(1));
    let factors = select.from.iter().flat_map(|table| {
        [&table.relation]
            .into_iter()
            .chain(table.joins.iter().map(|join| &join.relation))
    });
    factors.filter_map(move |factor| match factor {
        TableFactor::Table { name, alias, .. } => {
            let own_name = alias.as_ref().map_or(last_part(name), |alias| &alias.name.value);
            qualifier
                .is_none_or(|qualifier| qualifier.value.eq_ignore_ascii_case(own_name))
                .then(|| last_part(name))
        }
        _ => Some(""),
    })
}

/// Returns the part of `window` that has its partition.
fn specification_of<'s>(window: &'s WindowType, select: &'s Select) -> Option<&'s WindowSpec> {
    let name = match window {
        WindowType::WindowSpec(WindowSpec {
            window_name: Some(name),
            ..
        })
        | WindowType::NamedWindow(name) => name,
        WindowType::WindowSpec(specification) => return Some(specification),
    };
    match &select
        .named_window
        .iter()
        .find(|named| named.0.value.eq_ignore_ascii_case(&name.value))?
        .1
    {
        NamedWindowExpr::WindowSpec(specification) => Some(specification),
        NamedWindowExpr::NamedWindow(_) => None,
    }
}

/// Returns whether `expr` is like `count(*)` or `length(note)`, and so returns neither a text nor an id.
fn is_figure(expr: &Expr) -> bool {
    const FUNCTIONS: [&str; 8] = [
        "avg",
        "char_length",
        "count",
        "len",
        "length",
        "rank",
        "row_number",
        "sum",
    ];
    match expr {
        Expr::Cast { expr, .. } | Expr::Nested(expr) => is_figure(expr),
        Expr::BinaryOp { left, right, .. } => is_figure(left) && matches!(**right, Expr::Value(_)),
        call => call_in(call).is_some_and(|(name, _)| FUNCTIONS.contains(&&*name)),
    }
}

fn is_aggregate(function: &str) -> bool {
    function.contains("agg") || function.contains("group") || AGGREGATES.split(' ').any(|other| other == function)
}
