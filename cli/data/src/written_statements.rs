//! Tells the statements in a request from its other texts, and queries from writes.

use std::collections::BTreeSet;

use symbolon_tokenizer::json::Value;

use crate::named_people::{
    assignments, is_call, is_graphql_request, may_have_statement, resembles_storing, without_comments,
};

/// Returns whether `text` is a write that names its fields, or a query in SQL or GraphQL.
pub(crate) fn is_statement(text: &str) -> bool {
    let is_select = text
        .trim_start()
        .get(.."select ".len())
        .is_some_and(|start| start.eq_ignore_ascii_case("select "));
    // Without a table, it may call a function that writes.
    let has_table = || {
        text.split([' ', '\r', '\n', '\t', ')', '*'])
            .any(|word| word.eq_ignore_ascii_case("from"))
    };
    is_select && has_table() || assignments(text).is_some() || is_graphql_request("query", text)
}

/// Returns whether an object is a query with its parameters, a stage that selects documents, or the test in a JSON Patch.
pub(crate) fn only_reads(members: &[(String, Value)]) -> bool {
    let texts = members
        .iter()
        .filter_map(|(name, value)| Some((name.as_str(), value.as_text()?)));
    let mut statements = texts.clone().filter(|(name, _)| may_have_statement(name)).peekable();
    statements.peek().is_some() && statements.all(|(_, text)| is_query(text))
        || texts.clone().any(|member| member == ("op", "test")) && texts.clone().any(|(name, _)| name == "path")
        || matches!(members, [(name, _)] if name == "$match")
}

/// Returns the names in the placeholders of a `statement`, such as `:name` and `%(name)s`.
pub(crate) fn placeholder_names(statement: &str) -> BTreeSet<&str> {
    let rests = statement
        .split(['$', ':', '@'])
        .skip(1)
        .chain(statement.split("%(").skip(1));
    rests
        .filter_map(|rest| rest.split(|sign: char| !sign.is_alphanumeric() && sign != '_').next())
        .collect()
}

/// Returns whether `text` is a statement in SQL, Cypher or GraphQL that changes nothing.
pub(crate) fn is_query(text: &str) -> bool {
    let code = without_comments(text);
    let mut words = code
        .split(|sign: char| sign.is_whitespace() || "(;".contains(sign))
        .filter(|word| !word.is_empty());
    // In PL/SQL, any calls can follow `BEGIN`.
    let is_preamble = |word: &&str| {
        ["begin", "only", "read", "transaction"]
            .iter()
            .any(|other| word.eq_ignore_ascii_case(other))
    };
    let verb = words.find(|word| !is_preamble(word)).unwrap_or_default();
    let has_verb = ["explain", "match", "select", "with"]
        .iter()
        .any(|other| verb.eq_ignore_ascii_case(other));
    (has_verb && !words.any(|word| word.eq_ignore_ascii_case("delete")) || is_graphql_request("query", text))
        && assignments(text).is_none()
        && !resembles_storing(text)
        && !is_call(text)
}

/// Returns whether a list is a query that is followed by its values, as in rqlite.
pub(crate) fn is_query_with_values(items: &[Value]) -> bool {
    let is_select = |text: &str| is_statement(text) && is_query(text);
    items.first().and_then(Value::as_text).is_some_and(is_select) && !items.iter().any(has_write_statement)
}

/// Returns whether `value` has a statement that may change records.
pub(crate) fn has_write_statement(value: &Value) -> bool {
    match value {
        Value::Array(items) => items.iter().any(has_write_statement),
        Value::Object(members) => {
            // The terms of a search can have the same words.
            let may_be_code =
                |(name, value): &&(String, Value)| value.as_text().is_none() || name != "q" && may_have_statement(name);
            members
                .iter()
                .filter(may_be_code)
                .any(|(_, value)| has_write_statement(value))
        }
        value => value.as_text().is_some_and(|text| {
            let has_verb = || {
                text.split([' ', '\n', '(', '{']).any(|word| {
                    ["delete", "mutation"]
                        .iter()
                        .any(|verb| word.eq_ignore_ascii_case(verb))
                })
            };
            text.contains(' ')
                && (has_verb() || resembles_storing(text) || assignments(text).is_some() || is_call(text))
        }),
    }
}
