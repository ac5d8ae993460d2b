//! Traces each column of the results of SQL back to the tables that it comes from.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::ops::ControlFlow;

use sqlparser::ast::{
    Expr, FromTable, Ident, ObjectName, OutputClause, Query, SelectItem, SelectItemQualifiedWildcardKind, SetExpr,
    SetOperator, Statement, TableAlias, TableFactor, TableObject, TableWithJoins, UpdateTableFromKind, Visit, Visitor,
    WildcardAdditionalOptions,
};

use super::sql_parser::{last_part, with_statements};

/// The name of the column that stands for all columns of a table.
pub(super) const ALL_COLUMNS: &str = "*";
/// The maximum number of sources that the columns of a query, or of the tables that it joins, have together. Each subquery
/// could otherwise double it.
const SOURCES_MAX: usize = 2_000;

/// A place from which a column gets its values.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Source {
    /// The table's name without its schema. It is empty for a function that returns rows.
    pub(super) table: String,
    /// The column whose values are passed on, or `None` if they are computed.
    pub(super) column: Option<String>,
    /// A number that differs for each time that the statement reads the table.
    pub(super) mention: u64,
}

impl Source {
    fn computed(self) -> Self {
        Self { column: None, ..self }
    }
}

/// A column of a result. Its name is in lower case.
#[derive(Clone, Debug)]
pub(super) struct Column {
    pub(super) name: String,
    pub(super) sources: BTreeSet<Source>,
}

/// A table or a subquery, under the name by which a query refers to it.
#[derive(Clone)]
struct Relation {
    name: String,
    columns: Vec<Column>,
}

/// Returns the columns of all results of the statements in `sql`, or `None` if they cannot be traced. `has_column` says
/// whether a table is known to have a column, which decides where a name without a table belongs.
pub(super) fn result_columns(sql: &str, has_column: &(dyn Fn(&str, &str) -> bool + Sync)) -> Option<Vec<Column>> {
    with_statements(sql, |statements| {
        let mut tracer = Tracer {
            definitions: Vec::new(),
            outer_scope: Vec::new(),
            has_column,
            mention_count: Cell::new(0),
        };
        let results: Option<Vec<_>> = statements.iter().map(|statement| tracer.statement(statement)).collect();
        Some(results?.concat())
    })
}

struct Tracer<'a> {
    /// The subqueries that `WITH` has named, with the innermost last.
    definitions: Vec<Relation>,
    /// The relations before the current subquery, which that can read if it is `LATERAL`.
    outer_scope: Vec<Relation>,
    has_column: &'a dyn Fn(&str, &str) -> bool,
    /// The number of times that a table has been named.
    mention_count: Cell<u64>,
}

impl Tracer<'_> {
    fn statement(&mut self, statement: &Statement) -> Option<Vec<Column>> {
        let (scope, returning, output) = match statement {
            Statement::Query(query) => return self.query(query),
            Statement::Insert(insert) => {
                let TableObject::TableName(name) = &insert.table else {
                    return None;
                };
                let mut table = self.table(name);
                if let Some(alias) = &insert.table_alias {
                    table.name = lower_case(&alias.alias);
                }
                (vec![table], &insert.returning, &insert.output)
            }
            Statement::Update(update) => {
                let others = update.from.iter().flat_map(|from| match from {
                    UpdateTableFromKind::BeforeSet(tables) | UpdateTableFromKind::AfterSet(tables) => tables,
                });
                let scope = self.scope([&update.table].into_iter().chain(others))?;
                (scope, &update.returning, &update.output)
            }
            Statement::Delete(delete) => {
                let (FromTable::WithFromKeyword(tables) | FromTable::WithoutKeyword(tables)) = &delete.from;
                let scope = self.scope(tables.iter().chain(delete.using.iter().flatten()))?;
                (scope, &delete.returning, &delete.output)
            }
            Statement::Merge(_) => return None,
            // A view, a cursor or a prepared statement can pass its rows on under another name.
            _ => return (!References::of(statement).has_query).then(Vec::new),
        };
        let items = match output {
            Some(OutputClause::Output { select_items, .. } | OutputClause::Returning { select_items, .. }) => {
                select_items
            }
            None => returning.as_deref().unwrap_or_default(),
        };
        self.projection(items, &scope)
    }

    fn query(&mut self, query: &Query) -> Option<Vec<Column>> {
        let outer_count = self.definitions.len();
        for definition in query.with.iter().flat_map(|with| &with.cte_tables) {
            let columns = self.query(&definition.query)?;
            self.definitions.push(with_alias(columns, Some(&definition.alias))?);
        }
        let columns = self.body(&query.body).filter(|_| query.pipe_operators.is_empty());
        self.definitions.truncate(outer_count);
        columns
    }

    fn body(&mut self, body: &SetExpr) -> Option<Vec<Column>> {
        // A long union is a deep tree on its left side, which is therefore followed without recursion.
        let (mut first, mut others) = (body, Vec::new());
        while let SetExpr::SetOperation { left, op, right, .. } = first {
            others.extend(matches!(op, SetOperator::Union).then_some(right));
            first = left;
        }
        let mut columns = match first {
            SetExpr::Select(select) => {
                let scope = self.scope(&select.from)?;
                self.projection(&select.projection, &scope)?
            }
            SetExpr::Query(query) => self.query(query)?,
            SetExpr::Insert(statement) | SetExpr::Update(statement) | SetExpr::Delete(statement) => {
                self.statement(statement)?
            }
            SetExpr::Values(values) if !References::of(values).has_query => {
                let source = Source {
                    table: String::new(),
                    column: None,
                    mention: 0,
                };
                let constant = Column {
                    name: String::new(),
                    sources: BTreeSet::from([source]),
                };
                vec![constant; values.rows.first()?.content.len().min(SOURCES_MAX)]
            }
            _ => return None,
        };
        for other in others {
            let other = self.body(other).filter(|other| other.len() == columns.len())?;
            for (column, other) in columns.iter_mut().zip(other) {
                ((column.name == ALL_COLUMNS) == (other.name == ALL_COLUMNS)).then_some(())?;
                column.sources.extend(other.sources);
            }
        }
        Some(columns)
    }

    /// Returns the relations that a `FROM` clause joins.
    fn scope<'t>(&mut self, tables: impl IntoIterator<Item = &'t TableWithJoins>) -> Option<Vec<Relation>> {
        let factors = tables.into_iter().flat_map(|table| {
            [&table.relation]
                .into_iter()
                .chain(table.joins.iter().map(|join| &join.relation))
        });
        let mut scope: Vec<Relation> = Vec::new();
        for factor in factors {
            match factor {
                TableFactor::Table { name, alias: None, .. } => scope.push(self.table(name)),
                TableFactor::Table { name, alias, .. } => {
                    scope.push(with_alias(self.table(name).columns, alias.as_ref())?)
                }
                TableFactor::Derived { subquery, alias, .. } => {
                    let outer_count = self.outer_scope.len();
                    self.outer_scope.append(&mut scope);
                    let columns = self.query(subquery)?;
                    scope = self.outer_scope.split_off(outer_count);
                    scope.push(with_alias(columns, alias.as_ref())?);
                }
                TableFactor::NestedJoin {
                    table_with_joins,
                    alias: None,
                } => {
                    scope.extend(self.scope(std::slice::from_ref(&**table_with_joins))?);
                }
                TableFactor::UNNEST { alias, .. } | TableFactor::Function { alias, .. } => scope.push(Relation {
                    name: alias.as_ref().map(|alias| lower_case(&alias.name)).unwrap_or_default(),
                    ..whole_table("")
                }),
                _ => return None,
            }
            let relations = scope.iter().chain(&self.outer_scope);
            let count: usize = relations.map(|relation| source_count(&relation.columns)).sum();
            (count <= SOURCES_MAX).then_some(())?;
        }
        Some(scope)
    }

    fn table(&self, name: &ObjectName) -> Relation {
        let table = last_part(name);
        let is_named = |relation: &&Relation| name.0.len() == 1 && relation.name.eq_ignore_ascii_case(table);
        let definition = self.definitions.iter().rfind(is_named);
        let mut relation = definition.cloned().unwrap_or_else(|| whole_table(table));
        self.mention_count.update(|count| count + 1);
        let renumber = |source: Source| Source {
            mention: source
                .mention
                .wrapping_mul(1_000_003)
                .wrapping_add(self.mention_count.get()),
            ..source
        };
        for column in &mut relation.columns {
            column.sources = std::mem::take(&mut column.sources).into_iter().map(renumber).collect();
        }
        relation
    }

    fn projection(&self, items: &[SelectItem], scope: &[Relation]) -> Option<Vec<Column>> {
        let keeps_names =
            |options: &WildcardAdditionalOptions| options.opt_replace.is_none() && options.opt_rename.is_none();
        let mut columns = Vec::new();
        for item in items {
            match item {
                SelectItem::UnnamedExpr(expr) => columns.push(Column {
                    name: column_name(expr)
                        .and_then(<[Ident]>::last)
                        .map(lower_case)
                        .unwrap_or_default(),
                    sources: self.sources(expr, scope),
                }),
                SelectItem::ExprWithAlias { expr, alias } => columns.push(Column {
                    name: lower_case(alias),
                    sources: self.sources(expr, scope),
                }),
                SelectItem::Wildcard(options) if keeps_names(options) => {
                    columns.extend(scope.iter().flat_map(|relation| relation.columns.clone()));
                }
                SelectItem::QualifiedWildcard(SelectItemQualifiedWildcardKind::ObjectName(name), options)
                    if keeps_names(options) =>
                {
                    // SQL Server calls the changed rows `inserted` and `deleted`.
                    let is_called = |other: &str| other.eq_ignore_ascii_case(last_part(name));
                    let changed = scope.first().filter(|_| is_called("inserted") || is_called("deleted"));
                    let relation = scope.iter().find(|relation| is_called(&relation.name)).or(changed)?;
                    columns.extend(relation.columns.clone());
                }
                _ => return None,
            }
            (source_count(&columns) <= SOURCES_MAX).then_some(())?;
        }
        Some(columns)
    }

    fn sources(&self, expr: &Expr, scope: &[Relation]) -> BTreeSet<Source> {
        if let Some(name) = column_name(expr) {
            return self.look_up(name, scope);
        }
        let references = References::of(expr);
        let mut sources: Vec<Source> = references
            .columns
            .iter()
            .flat_map(|name| self.look_up(name, scope))
            .collect();
        sources.extend(
            references
                .tables
                .iter()
                .flat_map(|name| all_sources(&[self.table(name)])),
        );
        // `count(*)` describes all tables.
        if sources.is_empty() {
            sources.extend(all_sources(scope));
        }
        sources.into_iter().map(Source::computed).collect()
    }

    /// Returns the relation of this `name`, or else the whole `scope`. SQL Server's `inserted` is such an unknown name.
    fn relations_called<'s>(&'s self, name: &str, scope: &'s [Relation]) -> &'s [Relation] {
        let mut relations = scope.iter().chain(self.outer_scope.iter().rev());
        let relation = relations.find(|relation| relation.name.eq_ignore_ascii_case(name));
        relation.map_or(scope, std::slice::from_ref)
    }

    /// Returns the sources of a column with a `name` such as `id` or `v.id`.
    fn look_up(&self, name: &[Ident], scope: &[Relation]) -> BTreeSet<Source> {
        let (relations, wanted) = match name {
            [.., table, column] => (self.relations_called(&table.value, scope), lower_case(column)),
            _ => (
                if scope.is_empty() { &self.outer_scope } else { scope },
                name.first().map(lower_case).unwrap_or_default(),
            ),
        };
        let columns = || relations.iter().flat_map(|relation| &relation.columns);
        let stated = columns().filter(|column| column.name == wanted);
        let mut sources: BTreeSet<Source> = stated.flat_map(|column| column.sources.clone()).collect();
        // In `json_agg(v)`, the name is that of a whole row.
        if sources.is_empty() && name.len() == 1 && scope.iter().any(|relation| relation.name == wanted) {
            return all_sources(self.relations_called(&wanted, scope));
        }
        let whole_tables = columns().filter(|column| column.name == ALL_COLUMNS);
        let candidates = whole_tables.flat_map(|column| &column.sources).map(|source| Source {
            table: source.table.clone(),
            column: Some(wanted.clone()),
            mention: source.mention,
        });
        // A database rejects a name that two joined tables have, so one that is known to have it rules out the others.
        let is_known = |source: &Source| (self.has_column)(&source.table, &wanted);
        let is_joined = relations.len() > 1 && columns().all(|column| column.sources.len() == 1);
        let is_decided = is_joined && (!sources.is_empty() || candidates.clone().any(|source| is_known(&source)));
        sources.extend(candidates.filter(|source| !is_decided || is_known(source)));
        sources
    }
}

/// The names that an expression has, including those in its subqueries.
#[derive(Default)]
struct References {
    columns: BTreeSet<Vec<Ident>>,
    tables: BTreeSet<ObjectName>,
    has_query: bool,
}

impl References {
    fn of(node: &impl Visit) -> Self {
        let mut references = Self::default();
        let ControlFlow::Continue(()) = node.visit(&mut references);
        references
    }
}

impl Visitor for References {
    type Break = std::convert::Infallible;

    fn pre_visit_query(&mut self, _: &Query) -> ControlFlow<Self::Break> {
        self.has_query = true;
        ControlFlow::Continue(())
    }

    fn pre_visit_relation(&mut self, name: &ObjectName) -> ControlFlow<Self::Break> {
        self.tables.insert(name.clone());
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<Self::Break> {
        self.columns.extend(column_name(expr).map(<[Ident]>::to_vec));
        ControlFlow::Continue(())
    }
}

/// Returns the name of the column that `expr` passes on, with another type or not.
pub(super) fn column_name(mut expr: &Expr) -> Option<&[Ident]> {
    loop {
        match expr {
            Expr::Identifier(name) => return Some(std::slice::from_ref(name)),
            Expr::CompoundIdentifier(parts) => return Some(parts),
            Expr::Nested(inner) | Expr::Cast { expr: inner, .. } => expr = inner,
            _ => return None,
        }
    }
}

fn all_sources(relations: &[Relation]) -> BTreeSet<Source> {
    let columns = relations.iter().flat_map(|relation| &relation.columns);
    columns.flat_map(|column| column.sources.clone()).collect()
}

fn whole_table(table: &str) -> Relation {
    let source = Source {
        table: table.to_owned(),
        column: Some(ALL_COLUMNS.to_owned()),
        mention: 0,
    };
    Relation {
        name: table.to_lowercase(),
        columns: vec![Column {
            name: ALL_COLUMNS.to_owned(),
            sources: BTreeSet::from([source]),
        }],
    }
}

/// Returns a relation with the names of its `alias`, unless that renames columns whose positions are unknown.
fn with_alias(mut columns: Vec<Column>, alias: Option<&TableAlias>) -> Option<Relation> {
    for (column, renamed) in columns.iter_mut().zip(alias.iter().flat_map(|alias| &alias.columns)) {
        (column.name != ALL_COLUMNS).then_some(())?;
        column.name = lower_case(&renamed.name);
    }
    let name = alias.map(|alias| lower_case(&alias.name)).unwrap_or_default();
    Some(Relation { name, columns })
}

fn source_count(columns: &[Column]) -> usize {
    columns.iter().map(|column| column.sources.len().max(1)).sum()
}

fn lower_case(name: &Ident) -> String {
    name.value.to_lowercase()
}
