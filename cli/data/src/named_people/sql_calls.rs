//! Finds the calls in SQL whose arguments a procedure or a function may store anywhere.

use std::ops::ControlFlow;
use std::sync::LazyLock;

use regex::Regex;
use sqlparser::ast::{Expr, ObjectName, Query, SelectItem, Statement, TableFactor, Visit, Visitor, visit_expressions};
use symbolon_tokenizer::{find_tokens, with_usual_prefixes};

use super::sql_parser::{last_part, with_statements};
use super::sql_writes::{Literals, is_comparison};
use super::statements::compile;

/// The functions of the usual databases with which a query compares, searches or formats a value. They store nothing.
const PURE_FUNCTIONS: &str = "abs age array_agg array_contains array_position avg btrim ceil charindex coalesce \
    concat concat_ws contains count date date_format date_part date_trunc datediff day decode dense_rank difference \
    ends_with field find_in_set floor format freetext greatest group_concat if ifnull iif initcap instr isnull \
    jaro_winkler_similarity json_agg json_build_object json_contains json_each json_object jsonb_agg \
    jsonb_build_object julianday least left length levenshtein locate lower ltrim max min month nullif nvl patindex \
    phraseto_tsquery plainto_tsquery rank regexp_contains regexp_like regexp_match regexp_matches regexp_replace \
    replace right round row_number row_to_json rtrim similarity soundex split_part starts_with strftime string_agg \
    string_split string_to_array strpos substr sum to_char to_json to_jsonb to_tsquery to_tsvector trim ts_headline \
    ts_rank ts_rank_cd unaccent unnest upper websearch_to_tsquery word_similarity year";

/// Returns whether `statement` is SQL that calls a procedure, or in which a token can reach an unknown function.
pub(crate) fn is_call(statement: &str) -> bool {
    static CALL: LazyLock<Regex> = LazyLock::new(|| compile(r"(?is-u)\b(?:select|returning)\b(?u:.*)\("));
    let has_call = |statements: Vec<Statement>| Some(statements.iter().any(may_pass_token));
    has_only_call(statement) || CALL.is_match(statement) && with_statements(statement, has_call) == Some(true)
}

fn may_pass_token(statement: &Statement) -> bool {
    // The arguments of a function that computes a stored value count as that value.
    let passes_in = |items: &Option<Vec<SelectItem>>, has_token| items.visit(&mut Calls::new(has_token)).is_break();
    match statement {
        Statement::Query(query) => query.visit(&mut Calls::new(has_token_in_table(query))).is_break(),
        Statement::Insert(insert) => passes_in(&insert.returning, has_token(insert)),
        Statement::Update(update) => passes_in(&update.returning, has_token(update)),
        Statement::Delete(delete) => passes_in(&delete.returning, has_token(delete)),
        // A later statement can pass the variable on.
        Statement::Set(_) | Statement::Declare { .. } => has_token(statement),
        _ => false,
    }
}

/// Returns whether `node` has a token outside its comparisons.
fn has_token(node: &impl Visit) -> bool {
    let has_token = |text: &String| find_tokens(&with_usual_prefixes(text)).next().is_some();
    Literals::of(node).texts.iter().any(has_token)
}

/// Returns whether a token can be a column of one of the tables of `query`, as in `FROM (SELECT 'TKN-…' AS name) n`.
fn has_token_in_table(query: &Query) -> bool {
    struct Tables;
    impl Visitor for Tables {
        type Break = ();

        fn pre_visit_query(&mut self, query: &Query) -> ControlFlow<()> {
            break_if(has_token(&query.with))
        }

        fn pre_visit_table_factor(&mut self, factor: &TableFactor) -> ControlFlow<()> {
            break_if(has_token(factor))
        }
    }
    query.visit(&mut Tables).is_break()
}

fn break_if(condition: bool) -> ControlFlow<()> {
    if condition {
        ControlFlow::Break(())
    } else {
        ControlFlow::Continue(())
    }
}

/// Returns whether `statement` only calls a procedure or a function, in any dialect.
fn has_only_call(statement: &str) -> bool {
    static CALL: LazyLock<Regex> = LazyLock::new(|| {
        compile(
            r#"(?i-u)(?:^|[;{]|--(?u:.*)\n|\*/)\s*(?:(?:call|select)\s+[\w."`]+\s*\(|exec(?:ute)?\s+[\w.\[\]]+\s*[('@?:$])"#,
        )
    });
    static TABLE: LazyLock<Regex> = LazyLock::new(|| compile(r"(?is-u)^\s*select\b(?u:[^']|'[^']*')*\bfrom\b"));
    static FUNCTION_AS_TABLE: LazyLock<Regex> =
        LazyLock::new(|| compile(r"(?i-u)^\s*select\s+\*\s+from\s+[\w.]+\s*\("));
    FUNCTION_AS_TABLE.is_match(statement) || CALL.is_match(statement) && !TABLE.is_match(statement)
}

/// Stops at the first such call outside a comparison.
struct Calls {
    /// Whether any argument may be a token, because a column has one.
    has_token_in_column: bool,
    comparison_depth: usize,
}

impl Calls {
    fn new(has_token_in_column: bool) -> Self {
        Self {
            has_token_in_column,
            comparison_depth: 0,
        }
    }

    fn check(&self, name: &ObjectName, arguments: &impl Visit) -> ControlFlow<()> {
        let is_pure = PURE_FUNCTIONS
            .split(' ')
            .any(|pure| pure.eq_ignore_ascii_case(last_part(name)));
        let has_arguments = || visit_expressions(arguments, |_| ControlFlow::Break(())).is_break();
        let may_get_token = || self.has_token_in_column && has_arguments() || has_token(arguments);
        break_if(self.comparison_depth == 0 && !is_pure && may_get_token())
    }
}

impl Visitor for Calls {
    type Break = ();

    fn pre_visit_table_factor(&mut self, factor: &TableFactor) -> ControlFlow<()> {
        match factor {
            TableFactor::Table { name, args, .. } => self.check(name, args),
            TableFactor::Function { name, args, .. } => self.check(name, args),
            _ => ControlFlow::Continue(()),
        }
    }

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<()> {
        self.comparison_depth += usize::from(is_comparison(expr));
        match expr {
            Expr::Function(function) => self.check(&function.name, &function.args),
            _ => ControlFlow::Continue(()),
        }
    }

    fn post_visit_expr(&mut self, expr: &Expr) -> ControlFlow<()> {
        self.comparison_depth -= usize::from(is_comparison(expr));
        ControlFlow::Continue(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_function_may_store_its_argument() {
        for (sql, expected) in [
            ("SELECT set_status(id, NAME) FROM visits WHERE id = 9", true),
            ("SELECT id, app.flag(id, upper(NAME)) FROM visits", true),
            ("WITH v AS (SELECT flag(NAME) FROM visits) SELECT * FROM v", true),
            ("SELECT * FROM visits v, LATERAL flag(v.id, NAME)", true),
            (
                "SELECT age(dob) FROM patients WHERE normalized(name) = normalized(NAME)",
                false,
            ),
            ("SELECT id FROM patients ORDER BY similarity(name, lower(NAME))", false),
            ("SELECT flag(v.id, n.a) FROM visits v, (SELECT NAME AS a) n", true),
            ("WITH n(a) AS (VALUES (NAME)) SELECT flag(id, a) FROM visits, n", true),
            ("SELECT flag(id, a) FROM visits, unnest(ARRAY[NAME]) a", true),
            (
                "UPDATE patients SET name = NAME WHERE id = 7 RETURNING flag(id, name)",
                true,
            ),
            ("DELETE FROM visits WHERE id = 7 RETURNING flag(id, NAME)", true),
            (
                "UPDATE patients SET name = NAME WHERE id = 7 RETURNING id, now()",
                false,
            ),
            (
                "WITH p AS (SELECT * FROM patients WHERE name = NAME) SELECT bmi(weight, height) FROM p",
                false,
            ),
            (
                "SELECT count(*) FROM patients JOIN (VALUES (NAME)) n(a) ON name = a",
                false,
            ),
            ("SET @a = NAME; SELECT flag(id, @a) FROM visits", true),
            (
                "SELECT round(s, 2) FROM (SELECT similarity(name, NAME) s FROM patients) x",
                false,
            ),
            ("SELECT bool_or(name = NAME) FROM patients", false),
        ] {
            assert_eq!(
                is_call(&sql.replace("NAME", "'TKN-vmdinaeltzj6-fd6deq'")),
                expected,
                "{sql}"
            );
        }
    }
}
