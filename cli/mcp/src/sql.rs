//! Recognizes the calls that only read, because some servers have one tool for all SQL statements.

use serde_json::{Map, Value};
use symbolon_data::{has_parameters, is_mutation, is_sql_write};

/// Returns whether `text` is an SQL statement that changes nothing. It is meant to catch mistakes, and not attacks.
fn is_query(text: &str) -> bool {
    let has_word = |wanted: &str| text.split_whitespace().any(|word| word.eq_ignore_ascii_case(wanted));
    let is_sentence = match text.get(..7) {
        Some("Select ") => !has_word("where") || !has_word("from"),
        Some("select ") => !has_word("from"),
        _ => false,
    };
    let is_expression = |word: &str| word.starts_with('\'') || word.contains('(');
    if is_sentence && !text.contains(['*', '=']) && !text.split_whitespace().nth(1).is_some_and(is_expression) {
        return false;
    }
    let lines = text.lines().filter(|line| !line.trim_start().starts_with("--"));
    let text = lines.collect::<Vec<_>>().join("\n").to_ascii_lowercase();
    // The words in a string are values, unless an escape or a comment may hide where it ends.
    let code = text.split('\'').step_by(2).collect::<Vec<_>>().join("''");
    let has_plain_strings = text.matches('\'').count().is_multiple_of(2)
        && !text.contains(['\\', '"', '#', '[', '`', '$'])
        && !text.contains("--")
        && !text.contains("/*");
    let text = if has_plain_strings {
        code
    } else {
        text.replace("'update'", "''").replace("'delete'", "''")
    };
    let after_comment = text
        .trim_start()
        .strip_prefix("/*")
        .and_then(|rest| rest.split_once("*/"));
    let words = after_comment
        .map_or(&*text, |(_, rest)| rest)
        .split(|sign: char| !sign.is_alphanumeric() && sign != '_');
    let mut words = words.filter(|word| !word.is_empty());
    // A sentence can begin with "With" too.
    let has_subquery = || {
        text.split('(').any(|part| {
            part.split_whitespace()
                .last()
                .is_some_and(|word| word.ends_with("as") || word == "materialized")
        }) && text.contains("select")
    };
    words
        .next()
        .is_some_and(|word| word == "select" || word == "with" && has_subquery())
        && !words.any(|word| ["update", "into", "delete"].contains(&word))
}

fn parse(arguments: &str) -> Option<Map<String, Value>> {
    serde_json::from_str(arguments).ok()
}

/// Returns whether a tool's `arguments` are nothing but a query.
pub(super) fn has_only_query(arguments: &str) -> bool {
    parse(arguments).is_some_and(|arguments| {
        !arguments.is_empty() && arguments.values().all(|value| value.as_str().is_some_and(is_query))
    })
}

/// Returns whether a string in a tool's `arguments` is an SQL statement that changes rows, or a write in GraphQL or Cypher.
pub(super) fn has_write(arguments: &str) -> bool {
    fn is_in(value: &Value) -> bool {
        match value {
            Value::String(text) => is_sql_write(text) || is_mutation(text),
            Value::Array(items) => items.iter().any(is_in),
            Value::Object(members) => members.values().any(is_in),
            _ => false,
        }
    }
    parse(arguments).is_some_and(|arguments| arguments.values().any(is_in))
}

/// Returns whether all stand-ins in a tool's `arguments` are in a query, or among its parameters.
pub(super) fn only_queries_differ(arguments: &str, restored: &str) -> bool {
    /// The arguments that say where a query runs, or how it is answered.
    const SETTINGS: [&str; 7] = [
        "catalog",
        "connection",
        "database",
        "db",
        "format",
        "project_id",
        "schema",
    ];
    let Some((arguments, restored)) = parse(arguments).filter(|_| !has_write(arguments)).zip(parse(restored)) else {
        return false;
    };
    let mut differing = arguments
        .iter()
        .filter(|(name, value)| restored.get(*name) != Some(value));
    let has_query = || {
        let others = arguments.iter().filter(|(name, _)| !SETTINGS.contains(&name.as_str()));
        let mut texts = others.filter_map(|(_, value)| value.as_str()).peekable();
        texts.peek().is_some()
            && texts.all(|text| is_query(text) && !text.trim_end_matches([';', ' ', '\n']).contains(';'))
    };
    differing.all(|(name, value)| value.as_str().is_some_and(is_query) || has_parameters(name) && has_query())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mutation_is_a_write_in_any_tool() {
        assert!(has_write(r#"{"query":"mutation { move(day: 3) { id } }"}"#));
        assert!(has_write(r#"{"query":"mutation { update(drugs: []) { id } }"}"#));
        assert!(!has_write(r#"{"query":"mutation in BRCA1 (exon 11)"}"#));
        assert!(!has_write(r#"{"query":"{ mutations { id } }"}"#));
    }

    #[test]
    fn a_statement_that_stores_values_is_a_write_in_any_tool() {
        assert!(has_write(r#"{"query": "UPDATE visits SET status = 'x'"}"#));
        assert!(has_write(r#"{"query": "insert or ignore into visits values (1)"}"#));
        assert!(has_write(r#"{"query": "BEGIN; DELETE FROM patients WHERE id = 7"}"#));
        assert!(has_write(
            r#"{"params": {"batch": ["UPDATE visits SET status = 'x'"]}}"#
        ));
        assert!(!has_write(r#"{"query": "Update on Ann"}"#));
    }

    #[test]
    fn a_stand_in_may_be_a_parameter_of_a_query() {
        for (sql, expected) in [
            ("SELECT * FROM p WHERE id = ?", true),
            ("UPDATE p SET a = ?", false),
            ("SELECT 1; CALL f(?)", false),
        ] {
            let arguments = |id: &str| format!(r#"{{"database":"main","sql":"{sql}","params":["{id}"]}}"#);
            assert_eq!(only_queries_differ(&arguments("TKN-a"), &arguments("7")), expected);
        }
    }

    #[test]
    fn a_query_may_follow_a_comment_and_must_not_contain_a_write() {
        for text in [
            "-- update nothing\nSELECT 1",
            "/* a */ (select last_update from p)",
            "WITH a AS (SELECT 1) TABLE a",
            "SELECT * FROM log WHERE action = 'delete'",
            "SELECT * FROM visits WHERE notes LIKE '%went into labour%'",
        ] {
            assert!(is_query(text), "{text}");
        }
        for text in [
            "SELECT 1; UPDATE p SET a = 1",
            "WITH a AS (INSERT INTO p VALUES (1)) SELECT 1",
            "SELECT [patient's name], 'a' INTO copy FROM p",
            "selected",
            "Select Ann from the list",
            "Select a slot for Ann where possible",
            "select a slot for Ann",
            "Select Ann's slot (morning)",
            "With Ann (his wife), as planned",
        ] {
            assert!(!is_query(text), "{text}");
        }
    }
}
