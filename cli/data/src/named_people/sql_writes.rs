//! Finds the columns in which SQL statements store their values.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::ops::ControlFlow;
use std::sync::LazyLock;

use regex::Regex;
use sqlparser::ast::{
    Assignment, AssignmentTarget, BinaryOperator, Expr, Insert, LimitClause, ObjectName, OnConflictAction, OnInsert,
    Query, SelectItem, SetExpr, Statement, Value, Visit, Visitor,
};
use symbolon_tokenizer::Rules;

use super::sql_conditions::Reach;
use super::sql_parser::{last_part, with_statements};
use super::sql_sources::source_columns;
use super::statements::compile;

/// A value that a statement stores.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct StoredValue {
    /// The column, or `None` if the statement does not say which.
    pub(crate) column: Option<String>,
    /// The strings and numbers of its expression. Those in a comparison only select rows, and are left out.
    pub(crate) literals: Vec<String>,
    /// The columns whose values its expression can return, each with whether it is in a subquery.
    pub(crate) sources: BTreeSet<(String, bool)>,
    pub(crate) has_placeholder: bool,
    pub(crate) reach: Reach,
    /// Whether it is assigned to a row that exists, and not inserted.
    pub(crate) is_update: bool,
}

/// Returns what `sql` stores, or `None` unless it is valid SQL that changes rows.
pub(crate) fn stored_values(sql: &str, rules: &Rules) -> Option<Vec<StoredValue>> {
    // Most texts of a request are not SQL, and parsing is slow.
    static VERB: LazyLock<Regex> =
        LazyLock::new(|| compile(r"(?i-u)(?:^|[;()/\n])\s*(?:insert|replace|merge|update|delete|create|alter)\s"));
    VERB.is_match(sql).then_some(())?;
    with_statements(sql, |statements| {
        let mut writes = Writes {
            rules,
            changes_rows: false,
            values: Vec::new(),
            reach: Reach::Any,
        };
        let ControlFlow::Continue(()) = statements.visit(&mut writes);
        // MySQL and MariaDB run what such a comment has.
        if sql.contains("/*!") || sql.contains("/*M!") {
            writes.values.iter_mut().for_each(|value| value.reach = Reach::Any);
        }
        writes.changes_rows.then_some(writes.values)
    })
}

/// Returns whether `text` is SQL that changes rows, even if it cannot be parsed.
pub fn is_sql_write(text: &str) -> bool {
    static DELETE: LazyLock<Regex> = LazyLock::new(|| compile(r"(?is-u)(?:^|[;)/\n])\s*delete\s+from\s(?u:.*)[=(]"));
    resembles_storing(text) || DELETE.is_match(text) || stored_values(text, &Rules::default()).is_some()
}

/// Returns whether `text` has the words of a statement that stores values, in any dialect and of any length.
pub(crate) fn resembles_storing(text: &str) -> bool {
    static STATEMENT: LazyLock<Regex> = LazyLock::new(|| {
        compile(concat!(
            r"(?is-u)\b(?:update\s(?u:.*)\sset\s(?u:.*)=|alter\s+table\s(?u:.*)\supdate\s(?u:.*)=|merge\s+into\s(?u:.*)\smatched\s",
            r"|(?:insert|replace|upsert)(?:\s+(?:or|abort|all|delayed|fail|first|ignore|overwrite|replace|rollback|\w+_priority))*",
            r"\s+into\s(?u:.*)\b(?:values\b|value\s*\(|select\b|set\s(?u:.*)=|format\b|json\b))"
        ))
    });
    STATEMENT.is_match(text)
}

/// Returns whether `text` also has the punctuation of such a statement, as a sentence with those words does not.
pub(crate) fn has_syntax_of_storing(text: &str) -> bool {
    static STATEMENT: LazyLock<Regex> = LazyLock::new(|| {
        compile(concat!(
            r#"(?is-u)^\s*(?:insert|replace|upsert)\s+into\s|\b(?:set|update)\s+[\w."`\[\]]+\s*\+?=|\bset\s*\(|\bwhen\s+(?:not\s+)?matched\b"#,
            r#"|\binto\s+[\w."`\[\]$#@-]+\s*(?:\(|\s(?:values?|select|format|json)\s*[('"*\w])|\bvalues\s*\("#
        ))
    });
    STATEMENT.is_match(text)
}

struct Writes<'a> {
    rules: &'a Rules,
    changes_rows: bool,
    values: Vec<StoredValue>,
    /// The reach of the current statement.
    reach: Reach,
}

impl Visitor for Writes<'_> {
    type Break = Infallible;

    fn pre_visit_query(&mut self, query: &Query) -> ControlFlow<Self::Break> {
        if matches!(*query.body, SetExpr::Insert(_) | SetExpr::Update(_) | SetExpr::Merge(_)) {
            // The visitor reaches a write among these subqueries separately, and finds its columns then.
            let definitions = query.with.iter().flat_map(|with| &with.cte_tables);
            definitions
                .filter(|definition| !matches!(*definition.query.body, SetExpr::Insert(_) | SetExpr::Update(_)))
                .for_each(|definition| self.add(None, definition));
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_statement(&mut self, statement: &Statement) -> ControlFlow<Self::Break> {
        self.reach = Reach::of(statement, self.rules);
        match statement {
            Statement::Insert(insert) => self.add_insert(insert),
            Statement::Update(update) => {
                self.add_assignments(&update.assignments);
                // A value in a joined subquery can reach any column.
                self.add(None, &update.from);
                self.add(None, &update.table);
            }
            Statement::Merge(_) => self.add(None, statement),
            Statement::CreateTable(table) if let Some(query) = &table.query => self.add(None, query),
            // The default of a column is stored in its rows.
            Statement::CreateTable(_) | Statement::AlterTable(_) => self.add(None, statement),
            Statement::CreateView(view) => self.add(None, &view.query),
            Statement::Delete(_) => {}
            _ => return ControlFlow::Continue(()),
        }
        self.changes_rows = true;
        ControlFlow::Continue(())
    }
}

impl Writes<'_> {
    fn add(&mut self, column: Option<&ObjectName>, expression: &impl Visit) {
        let literals = Literals::of(expression);
        self.values.push(StoredValue {
            column: column.map(|name| last_part(name).to_owned()),
            literals: literals.texts,
            sources: source_columns(expression),
            has_placeholder: literals.placeholder_count > 0,
            reach: self.reach,
            is_update: false,
        });
    }

    fn add_row(&mut self, columns: &[ObjectName], values: &[impl Visit]) {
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
                self.add(None, &select.from);
                self.add(None, &source.with);
            }
            body => {
                self.add(None, source);
                self.add_copies(&insert.columns, body);
            }
        }
    }

    /// Adds what `columns` get from each part of a union, or in a query in brackets.
    fn add_copies(&mut self, columns: &[ObjectName], body: &SetExpr) {
        match body {
            SetExpr::Query(query) => self.add_copies(columns, &query.body),
            SetExpr::SetOperation { left, right, .. } => {
                self.add_copies(columns, left);
                self.add_copies(columns, right);
            }
            SetExpr::Select(select) => self.add_row(columns, &select.projection),
            _ => {}
        }
    }

    fn add_assignments(&mut self, assignments: &[Assignment]) {
        let first_value = self.values.len();
        for Assignment { target, value } in assignments {
            match (target, value) {
                (AssignmentTarget::ColumnName(column), _) => self.add(Some(column), value),
                (AssignmentTarget::Tuple(columns), Expr::Tuple(values)) => self.add_row(columns, values),
                (AssignmentTarget::Tuple(columns), _) => {
                    columns.iter().for_each(|column| self.add(Some(column), value))
                }
            }
        }
        self.values
            .iter_mut()
            .skip(first_value)
            .for_each(|value| value.is_update = true);
    }
}

/// The values in an expression, outside its comparisons.
#[derive(Default)]
pub(super) struct Literals {
    pub(super) texts: Vec<String>,
    placeholder_count: usize,
    comparison_depth: usize,
}

impl Literals {
    pub(super) fn of(node: &impl Visit) -> Self {
        let mut literals = Self::default();
        let ControlFlow::Continue(()) = node.visit(&mut literals);
        literals
    }
}

impl Visitor for Literals {
    type Break = Infallible;

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<Self::Break> {
        self.comparison_depth += usize::from(is_comparison(expr));
        match expr {
            _ if self.comparison_depth > 0 => {}
            _ if is_placeholder(expr) => self.placeholder_count += 1,
            Expr::Value(value) => self.texts.push(content_of(&value.value)),
            Expr::TypedString(typed) => self.texts.push(content_of(&typed.value.value)),
            // SQLite accepts a string in double quotes.
            Expr::Identifier(name) => self.texts.push(name.value.clone()),
            _ => {}
        }
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, query: &Query) -> ControlFlow<Self::Break> {
        // `LIMIT ?` stores nothing.
        if let Some(LimitClause::LimitOffset { limit, offset, .. }) = &query.limit_clause
            && self.comparison_depth == 0
        {
            let counts = limit.iter().chain(offset.iter().map(|offset| &offset.value));
            self.placeholder_count -= counts.filter(|count| is_placeholder(count)).count();
        }
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &Expr) -> ControlFlow<Self::Break> {
        self.comparison_depth -= usize::from(is_comparison(expr));
        ControlFlow::Continue(())
    }
}

/// Returns a literal without its quotation marks and escapes.
fn content_of(literal: &Value) -> String {
    literal.clone().into_string().unwrap_or_else(|| literal.to_string())
}

pub(super) fn is_placeholder(expr: &Expr) -> bool {
    match expr {
        Expr::Value(value) => matches!(value.value, Value::Placeholder(_)),
        Expr::Identifier(name) => name.value.starts_with(['@', '$']),
        _ => false,
    }
}

pub(super) fn is_comparison(expr: &Expr) -> bool {
    use BinaryOperator::{Eq, Gt, GtEq, Lt, LtEq, NotEq};
    match expr {
        Expr::BinaryOp { op, .. } => matches!(op, Eq | NotEq | Gt | GtEq | Lt | LtEq),
        _ => matches!(
            expr,
            Expr::In { .. } | Expr::Between { .. } | Expr::Like { .. } | Expr::ILike { .. }
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stored_values(sql: &str) -> Option<Vec<StoredValue>> {
        super::stored_values(sql, &Rules::default())
    }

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
            ("insert visits (code) values ('x')", Some("code")),
            ("insert into visits values (1, 'x')", None),
            (
                "update visits set code = n.a from (values ('x')) n(a) where id = 1",
                None,
            ),
            ("alter table visits add column status text default 'x'", None),
            ("create table flags (status text default 'x')", None),
            ("create table flags as select 'x' as status", None),
            (
                "with s as (select 'x' a) insert into visits (code) select a from s",
                None,
            ),
            (
                "insert into visits (code) select a from w join (select 'x' a) s on 1",
                None,
            ),
            ("insert into visits (code) select a from (select 'x' a) b", None),
        ] {
            let values = stored_values(sql).unwrap();
            let value = values
                .iter()
                .find(|value| value.literals.iter().any(|literal| literal == "x"))
                .unwrap();
            assert_eq!(value.column.as_deref(), expected, "{sql}");
        }
        let copied = stored_values("insert into t select * from patients where id = 'x' and day > ? limit ?").unwrap();
        assert!(
            copied
                .iter()
                .all(|value| value.literals.is_empty() && !value.has_placeholder)
        );
        assert!(stored_values("insert into t values (lower(%(a)s))").unwrap()[0].has_placeholder);
        assert!(is_sql_write(&format!("update t set a = b::int{}", "[]".repeat(1_900))));
        assert!(is_sql_write("delete from patients where id = 7"));
        for sql in [
            "UPDATE visits USING TTL 60 SET code = 'x' WHERE id = 7",
            "/* a */ UPSERT INTO visits (KEY, VALUE) VALUES ('1', {'code': 'x'})",
            "DO $$ BEGIN UPDATE visits SET code = 'x'; END $$",
            "INSERT INTO visits (code) FORMAT CSV !",
            "ALTER TABLE visits UPDATE code = 'x' WHERE id = 7",
            "DELETE FROM patients USING TIMESTAMP 5 WHERE id = 7",
        ] {
            assert!(stored_values(sql).is_none() && is_sql_write(sql), "{sql}");
        }
        assert!(!is_sql_write(
            "Insert a catheter into the bladder and set the pump to 5, then read the values"
        ));
        assert!(!is_sql_write("Update on Ann") && !is_sql_write("select 'update'"));
    }
}
