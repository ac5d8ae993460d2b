//! Traces each column of the results of SQL back to the tables that it comes from.

use std::collections::BTreeSet;
use std::ops::{ControlFlow, Range};

use sqlparser::ast::{
    Expr, FromTable, FunctionArg, FunctionArgExpr, FunctionArguments, Ident, InTarget, ObjectName, OutputClause, Query,
    SelectItem, SelectItemQualifiedWildcardKind, SetExpr, SetOperator, Statement, TableAlias, TableFactor, TableObject,
    TableWithJoins, UpdateTableFromKind, Visit, Visitor, WildcardAdditionalOptions,
};

use super::sql_equalities::Equality;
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
    pub(super) usage: Usage,
}

/// How much of its source a column shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Usage {
    /// The values of single rows.
    Values,
    /// Only a figure or a condition that depends on the rows, as `count(*)` and most subqueries in an expression do.
    Context,
    /// The totals, or the names of the groups, from a subquery that is joined like a table or named by `WITH`.
    Totals,
}

impl Source {
    /// Returns the source as it is read by the mention of its table, or of its subquery, that has this `number`.
    pub(super) fn renumbered(self, number: u64) -> Self {
        Self {
            mention: self.mention.wrapping_mul(1_000_003).wrapping_add(number),
            ..self
        }
    }

    fn used_as(self, usage: Usage) -> Self {
        Self { usage, ..self }
    }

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
pub(super) struct Relation {
    name: String,
    pub(super) columns: Vec<Column>,
}

/// What is known of the results of some statements.
pub(super) struct Trace {
    pub(super) columns: Vec<Column>,
    pub(super) equalities: Vec<Equality>,
    /// For each query that puts the columns of several relations into one row, their sources.
    pub(super) joins: Vec<BTreeSet<Source>>,
    /// The names of the columns that appear anywhere in the statements.
    pub(super) column_names: BTreeSet<String>,
}

/// Traces the results of the statements in `sql`, if that is possible. `has_column` says whether a table is known to have
/// a column, which decides where a name without a table belongs.
pub(super) fn trace(sql: &str, has_column: &(dyn Fn(&str, &str) -> bool + Sync)) -> Option<Trace> {
    with_statements(sql, |statements| {
        let mut tracer = Tracer {
            definitions: Vec::new(),
            outer_scope: Vec::new(),
            has_column,
            mention_count: 0,
            equalities: Vec::new(),
            joins: Vec::new(),
        };
        let results: Option<Vec<_>> = statements.iter().map(|statement| tracer.statement(statement)).collect();
        Some(Trace {
            columns: results?.concat(),
            equalities: tracer.equalities,
            joins: tracer.joins,
            column_names: References::of(&statements)
                .columns
                .iter()
                .filter_map(|name| name.last().map(lower_case))
                .collect(),
        })
    })
}

pub(super) struct Tracer<'a> {
    /// The subqueries that `WITH` has named, with the innermost last, and the equalities inside each.
    definitions: Vec<(Relation, Range<usize>)>,
    /// The relations around the current subquery, which that can read.
    outer_scope: Vec<Relation>,
    has_column: &'a dyn Fn(&str, &str) -> bool,
    /// The number of times that a table has been named.
    mention_count: u64,
    pub(super) equalities: Vec<Equality>,
    joins: Vec<BTreeSet<Source>>,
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
                self.note_condition(update.selection.as_ref(), &scope);
                (scope, &update.returning, &update.output)
            }
            Statement::Delete(delete) => {
                let (FromTable::WithFromKeyword(tables) | FromTable::WithoutKeyword(tables)) = &delete.from;
                let scope = self.scope(tables.iter().chain(delete.using.iter().flatten()))?;
                self.note_condition(delete.selection.as_ref(), &scope);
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
            let first_equality = self.equalities.len();
            let relation = with_alias(self.query(&definition.query)?, Some(&definition.alias))?;
            self.definitions.push((relation, first_equality..self.equalities.len()));
        }
        let columns = self.body(&query.body).filter(|_| query.pipe_operators.is_empty());
        self.definitions.truncate(outer_count);
        columns
    }

    /// Returns the sources of a subquery in an expression, which can read the relations in `scope`.
    pub(super) fn subquery(&mut self, query: &Query, scope: &[Relation]) -> Option<BTreeSet<Source>> {
        let (relation_count, definition_count) = (self.outer_scope.len(), self.definitions.len());
        self.outer_scope.extend_from_slice(scope);
        let columns = self.query(query);
        self.outer_scope.truncate(relation_count);
        self.definitions.truncate(definition_count);
        Some(columns?.into_iter().flat_map(|column| column.sources).collect())
    }

    /// Returns the sources of all subqueries in `expr` that can be traced.
    pub(super) fn subqueries_in(&mut self, expr: &Expr, scope: &[Relation]) -> Vec<Source> {
        let mut subqueries = Subqueries {
            tracer: self,
            scope,
            depth: 0,
            compared: None,
            sources: Vec::new(),
        };
        let ControlFlow::Continue(()) = expr.visit(&mut subqueries);
        subqueries.sources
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
                self.note_condition(select.selection.as_ref(), &scope);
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
                    usage: Usage::Values,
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
            let joins = table
                .joins
                .iter()
                .map(|join| (&join.relation, Some(&join.join_operator)));
            [(&table.relation, None)].into_iter().chain(joins)
        });
        let mut scope: Vec<Relation> = Vec::new();
        for (factor, operator) in factors {
            let earlier_count = scope.len();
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
            if let Some(operator) = operator {
                self.note_join(operator, &scope, earlier_count);
            }
        }
        Some(scope)
    }

    fn table(&mut self, name: &ObjectName) -> Relation {
        let table = last_part(name);
        let is_named = |(relation, _): &&(Relation, _)| name.0.len() == 1 && relation.name.eq_ignore_ascii_case(table);
        let definition = self.definitions.iter().rfind(is_named);
        let (mut relation, equalities) = definition.cloned().unwrap_or_else(|| (whole_table(table), 0..0));
        self.mention_count += 1;
        let number = self.mention_count;
        for column in &mut relation.columns {
            let sources = std::mem::take(&mut column.sources).into_iter();
            column.sources = sources.map(|source| source.renumbered(number)).collect();
        }
        self.repeat_equalities(equalities, number);
        relation
    }

    fn projection(&mut self, items: &[SelectItem], scope: &[Relation]) -> Option<Vec<Column>> {
        let keeps_names =
            |options: &WildcardAdditionalOptions| options.opt_replace.is_none() && options.opt_rename.is_none();
        let (mut columns, mut has_totals) = (Vec::new(), false);
        for item in items {
            if let SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } = item {
                has_totals |= References::of(expr).has_total;
            }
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
        self.note_row(&columns, scope);
        for Column { sources, .. } in columns.iter_mut().filter(|_| has_totals) {
            *sources = std::mem::take(sources)
                .into_iter()
                .map(|source| source.used_as(Usage::Totals))
                .collect();
        }
        Some(columns)
    }

    /// Notes the sources of `columns`, unless one relation in `scope` has them all.
    fn note_row(&mut self, columns: &[Column], scope: &[Relation]) {
        let sources = columns.iter().flat_map(|column| &column.sources);
        let sources: BTreeSet<Source> = sources.cloned().collect();
        let has_all = |relation: &Relation| {
            let own_sources = relation.columns.iter().flat_map(|column| &column.sources);
            let mentions: BTreeSet<u64> = own_sources.map(|source| source.mention).collect();
            sources.iter().all(|source| mentions.contains(&source.mention))
        };
        if !scope.iter().any(has_all) {
            self.joins.push(sources);
        }
    }

    fn sources(&mut self, expr: &Expr, scope: &[Relation]) -> BTreeSet<Source> {
        if let Some(name) = column_name(expr) {
            return self.look_up(name, scope);
        }
        let references = References::of(expr);
        let mut sources = Vec::new();
        let returned = self.subqueries_in(expr, scope).into_iter();
        let is_definition = |name: &ObjectName| {
            self.definitions
                .iter()
                .any(|(relation, _)| relation.name.eq_ignore_ascii_case(last_part(name)))
        };
        let reads_tables = !references.tables.iter().all(is_definition);
        sources.extend(returned.map(|source| match source.usage {
            Usage::Totals if reads_tables => source.used_as(Usage::Context),
            _ => source,
        }));
        // The tables by which a subquery selects its rows decide its value too.
        let traced_tables: BTreeSet<String> = sources.iter().map(|source| source.table.clone()).collect();
        for name in &references.tables {
            let others = all_sources(&[self.table(name)]).into_iter();
            let others = others.filter(|source| !traced_tables.contains(&source.table));
            sources.extend(others.map(|source| source.used_as(Usage::Context)));
        }
        sources.extend(references.columns.iter().flat_map(|name| self.look_up(name, scope)));
        // `count(*)` describes all tables.
        if sources.is_empty() {
            sources.extend(
                all_sources(scope)
                    .into_iter()
                    .map(|source| source.used_as(Usage::Context)),
            );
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
    pub(super) fn look_up(&self, name: &[Ident], scope: &[Relation]) -> BTreeSet<Source> {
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
            column: Some(wanted.clone()),
            ..source.clone()
        });
        // A database rejects a name that two joined tables have, so one that is known to have it rules out the others.
        let is_known = |source: &Source| (self.has_column)(&source.table, &wanted);
        let is_joined = relations.len() > 1 && columns().all(|column| column.sources.len() == 1);
        let is_decided = is_joined && (!sources.is_empty() || candidates.clone().any(|source| is_known(&source)));
        sources.extend(candidates.filter(|source| !is_decided || is_known(source)));
        sources
    }
}

/// Collects the sources of the subqueries in an expression.
struct Subqueries<'a, 't> {
    tracer: &'a mut Tracer<'t>,
    scope: &'a [Relation],
    /// The number of queries around the current node.
    depth: usize,
    /// The left side of the `IN` whose subquery comes next.
    compared: Option<BTreeSet<Source>>,
    sources: Vec<Source>,
}

impl Visitor for Subqueries<'_, '_> {
    type Break = std::convert::Infallible;

    fn pre_visit_query(&mut self, query: &Query) -> ControlFlow<Self::Break> {
        if self.depth == 0 && self.sources.len() <= SOURCES_MAX {
            let sources = self.tracer.subquery(query, self.scope).unwrap_or_default();
            self.tracer.note_pairs(
                self.compared.take().unwrap_or_default(),
                sources.clone(),
                Equality::Membership,
            );
            self.sources.extend(sources);
        }
        self.depth += 1;
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, _: &Query) -> ControlFlow<Self::Break> {
        self.depth -= 1;
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<Self::Break> {
        if let Expr::In {
            expr,
            target: InTarget::Subquery(_),
            negated: false,
            ..
        } = expr
            && self.depth == 0
        {
            self.compared = column_name(expr).map(|name| self.tracer.look_up(name, self.scope));
        }
        ControlFlow::Continue(())
    }
}

/// The names that an expression has, including those in its subqueries.
#[derive(Default)]
struct References {
    columns: BTreeSet<Vec<Ident>>,
    tables: BTreeSet<ObjectName>,
    has_query: bool,
    /// Whether a function that precedes any subquery summarizes many rows in one figure.
    has_total: bool,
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
        self.has_total |= !self.has_query && is_total(expr);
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

/// Returns the name of the function that `expr` calls, in lower case, and its arguments that are plain expressions.
pub(super) fn call_in(expr: &Expr) -> Option<(String, Vec<&Expr>)> {
    let Expr::Function(function) = expr else { return None };
    let arguments = match &function.args {
        FunctionArguments::List(list) => &list.args[..],
        _ => &[],
    };
    let expressions = arguments.iter().filter_map(|argument| match argument {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) => Some(expr),
        _ => None,
    });
    Some((last_part(&function.name).to_lowercase(), expressions.collect()))
}

/// Returns whether `expr` is a count, an average or the like.
fn is_total(expr: &Expr) -> bool {
    const FUNCTIONS: &str = "avg count max median min percentile_cont stddev stddev_pop stddev_samp sum variance";
    let is_window = matches!(expr, Expr::Function(function) if function.over.is_some());
    !is_window && call_in(expr).is_some_and(|(name, _)| FUNCTIONS.split(' ').any(|other| other == name))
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
        usage: Usage::Values,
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
