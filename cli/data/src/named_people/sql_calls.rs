//! Finds the calls in SQL whose arguments a procedure or a function may store anywhere.

use std::ops::ControlFlow;
use std::sync::LazyLock;

use regex::Regex;
use sqlparser::ast::{Expr, ObjectName, Statement, TableFactor, Visit, Visitor};
use symbolon_tokenizer::{find_tokens, with_usual_prefixes};

use super::sql_parser::{last_part, with_statements};
use super::sql_writes::{Literals, is_comparison};
use super::statements::compile;

/// The functions of the usual databases with which a query compares, searches or formats a value. They store nothing.
const PURE_FUNCTIONS: &str = "array_contains array_position btrim charindex coalesce concat concat_ws contains count decode \
    difference ends_with field find_in_set format freetext greatest if ifnull iif initcap instr isnull json_contains \
    jaro_winkler_similarity json_each least left length levenshtein locate lower ltrim max min nullif nvl patindex phraseto_tsquery \
    plainto_tsquery regexp_contains regexp_like regexp_match regexp_matches regexp_replace replace right rtrim similarity soundex split_part starts_with string_split \
    string_to_array strpos substr sum to_tsquery trim ts_headline ts_rank ts_rank_cd unaccent unnest upper \
    websearch_to_tsquery word_similarity";

/// Returns whether `statement` is SQL that calls a procedure, or passes a token to an unknown function.
pub(crate) fn is_call(statement: &str) -> bool {
    static SELECT: LazyLock<Regex> = LazyLock::new(|| compile(r"(?is-u)\bselect\b(?u:.*)\("));
    let has_call = |statements: Vec<Statement>| {
        let mut queries = statements
            .iter()
            .filter(|statement| matches!(statement, Statement::Query(_)));
        Some(queries.any(|query| query.visit(&mut Calls::default()).is_break()))
    };
    has_only_call(statement) || SELECT.is_match(statement) && with_statements(statement, has_call) == Some(true)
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
#[derive(Default)]
struct Calls {
    comparison_depth: usize,
}

impl Calls {
    fn check(&self, name: &ObjectName, arguments: &impl Visit) -> ControlFlow<()> {
        let is_pure = PURE_FUNCTIONS
            .split(' ')
            .any(|pure| pure.eq_ignore_ascii_case(last_part(name)));
        let has_stand_in = || {
            let has_token = |text: &String| find_tokens(&with_usual_prefixes(text)).next().is_some();
            Literals::of(arguments).texts.iter().any(has_token)
        };
        match self.comparison_depth == 0 && !is_pure && has_stand_in() {
            true => ControlFlow::Break(()),
            false => ControlFlow::Continue(()),
        }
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
