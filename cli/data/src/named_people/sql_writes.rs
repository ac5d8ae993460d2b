//! Finds the columns in which SQL statements store their values.

use std::convert::Infallible;
use std::ops::ControlFlow;

use sqlparser::ast::{
    Assignment, AssignmentTarget, Expr, Insert, ObjectName, OnConflictAction, OnInsert, SelectItem, SetExpr, Statement,
    Visit, Visitor,
};

use super::sql_columns::{last_part, parse};

/// A value that a statement stores.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct StoredValue {
    /// The column, or `None` if the statement does not say which.
    pub(crate) column: Option<String>,
    /// The expression, in SQL.
    pub(crate) text: String,
}

/// Returns what `sql` stores, or `None` unless it is valid SQL that changes rows.
pub(crate) fn stored_values(sql: &str) -> Option<Vec<StoredValue>> {
    // Most texts of a request are not SQL, and parsing is slow.
    let is_verb = |word: &str| {
        let mut verbs = ["insert", "replace", "update", "delete", "merge"].into_iter();
        verbs.any(|verb| word.eq_ignore_ascii_case(verb))
    };
    sql.split(|sign: char| !sign.is_alphabetic())
        .find(|word| is_verb(word))?;
    let mut writes = Writes::default();
    let ControlFlow::Continue(()) = parse(sql)?.visit(&mut writes);
    writes.changes_rows.then_some(writes.values)
}

/// Returns whether `text` is valid SQL that changes rows.
pub fn is_sql_write(text: &str) -> bool {
    stored_values(text).is_some()
}

#[derive(Default)]
struct Writes {
    changes_rows: bool,
    values: Vec<StoredValue>,
}

impl Visitor for Writes {
    type Break = Infallible;

    fn pre_visit_statement(&mut self, statement: &Statement) -> ControlFlow<Self::Break> {
        match statement {
            Statement::Insert(insert) => self.add_insert(insert),
            Statement::Update(update) => self.add_assignments(&update.assignments),
            Statement::Merge(_) => self.add(None, statement),
            Statement::Delete(_) => {}
            _ => return ControlFlow::Continue(()),
        }
        self.changes_rows = true;
        ControlFlow::Continue(())
    }
}

impl Writes {
    fn add(&mut self, column: Option<&ObjectName>, value: &dyn ToString) {
        self.values.push(StoredValue {
            column: column.map(|name| last_part(name).to_owned()),
            text: value.to_string(),
        });
    }

    fn add_row(&mut self, columns: &[ObjectName], values: &[impl ToString]) {
        for (position, value) in values.iter().enumerate() {
            self.add(columns.get(position).filter(|_| columns.len() == values.len()), value);
        }
    }

    fn add_insert(&mut self, insert: &Insert) {
        self.add_assignments(&insert.assignments);
        match &insert.on {
            Some(OnInsert::DuplicateKeyUpdate(assignments)) => self.add_assignments(assignments),
            Some(OnInsert::OnConflict(conflict)) if let OnConflictAction::DoUpdate(update) = &conflict.action => {
                self.add_assignments(&update.assignments);
            }
            _ => {}
        }
        let Some(source) = &insert.source else { return };
        let is_expression =
            |item: &SelectItem| matches!(item, SelectItem::UnnamedExpr(_) | SelectItem::ExprWithAlias { .. });
        match &*source.body {
            SetExpr::Values(values) => values
                .rows
                .iter()
                .for_each(|row| self.add_row(&insert.columns, &row.content)),
            SetExpr::Select(select) if select.projection.iter().all(is_expression) => {
                self.add_row(&insert.columns, &select.projection);
                // A value in a subquery can reach any column.
                select.from.iter().for_each(|table| self.add(None, &table.relation));
                source.with.iter().for_each(|with| self.add(None, with));
            }
            _ => self.add(None, source),
        }
    }

    fn add_assignments(&mut self, assignments: &[Assignment]) {
        for Assignment { target, value } in assignments {
            match (target, value) {
                (AssignmentTarget::ColumnName(column), _) => self.add(Some(column), value),
                (AssignmentTarget::Tuple(columns), Expr::Tuple(values)) => self.add_row(columns, values),
                (AssignmentTarget::Tuple(columns), _) => {
                    columns.iter().for_each(|column| self.add(Some(column), value))
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_value_is_paired_with_its_column_if_the_statement_names_that() {
        for (sql, expected) in [
            ("/* flag */ update visits set code = 'x' where id = 1", Some("code")),
            (
                "begin; with v as (select 1) update visits set code = 'x'; commit",
                Some("code"),
            ),
            ("update visits set (day, code) = (now(), 'x')", Some("code")),
            (
                "insert into visits (id, code) select id, 'x' from patients",
                Some("code"),
            ),
            (
                "insert into visits (id) values (1) on conflict (id) do update set code = 'x'",
                Some("code"),
            ),
            (
                "insert into visits (id) values (1) on duplicate key update `code` = 'x'",
                Some("code"),
            ),
            ("insert into visits values (1, 'x')", None),
            ("insert into visits (code) select a from (select 'x' a) b", None),
        ] {
            let values = stored_values(sql).unwrap();
            let value = values.iter().find(|value| value.text.contains("'x'")).unwrap();
            assert_eq!(value.column.as_deref(), expected, "{sql}");
        }
        assert!(is_sql_write("delete from patients where id = 7"));
        assert!(!is_sql_write("Update on Ann") && !is_sql_write("select 'update'"));
    }
}
