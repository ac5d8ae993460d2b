//! Recognizes a write whose fields cannot be paired with their values, such as a script or a command for Redis.
//!
//! No list has all such languages. But a write can reach a kept field only if it has that field's name somewhere.

use std::sync::LazyLock;

use regex::Regex;

use crate::named_people::{compile, is_graphql_request, resembles_storing};

/// The keywords that store a value, and the beginnings of the functions that do, as a regular expression.
const VERBS: &str =
    "add|append|assign|create|insert|merge|patch|property|push|put|replace|save|set|store|update|upsert";

/// Returns the names in `text`.
pub(crate) fn names_in(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split(|sign: char| !sign.is_alphanumeric() && sign != '_');
    words.filter(|word| word.contains(char::is_alphabetic))
}

/// Returns whether `text` has a command of Redis that stores values.
pub(crate) fn is_write_command(text: &str) -> bool {
    static COMMAND: LazyLock<Regex> = LazyLock::new(|| {
        compile(r"(?i-u)\b(?:hm?set|hsetnx|json\.(?:set|merge)|[lr]push|sadd|xadd)\b|^\s*(?:m?set|append)\s+\w+:\w")
    });
    COMMAND.is_match(text)
}

/// Returns whether `text` is code that may store values, and neither a sentence nor a query.
pub(crate) fn is_write_script(text: &str) -> bool {
    static CODE: LazyLock<Regex> = LazyLock::new(|| {
        compile(
            r#"(?i-u)\.\w+\(|\w\(\s*["'{$@]|_\w+\(\w+=|\bexec\w*\s+[\w.]+\s+@|\bupdate="|\bset\s+[\w.]+\s*\+?=|=>|\{\s*["']?\w+["']?\s*:"#,
        )
    });
    static VERB: LazyLock<Regex> =
        LazyLock::new(|| compile(&format!(r"(?i-u)\b(?:{VERBS})(?:\b|(?-i:[A-Z_])\w*(?:\(|\s+@))")));
    // Scripts assign to a member without any verb, as in `doc.status = params.name`.
    static ASSIGNMENT: LazyLock<Regex> =
        LazyLock::new(|| compile(r#"(?-u)(?:^|[;{)\n]|\belse\s)\s*\w+(?:\.\w+|\[["']\w+["']\])+\s*\+?=(?u:[^=~])"#));
    is_write_command(text)
        || (ASSIGNMENT.is_match(text) || CODE.is_match(text) && VERB.is_match(text)) && !only_reads(text)
}

/// Returns whether `text` is a query in SQL, Cypher or GraphQL, or is markup.
fn only_reads(text: &str) -> bool {
    static QUERY: LazyLock<Regex> =
        LazyLock::new(|| compile(r"(?i)^(?:\s|(?:--|//)[^\n]*\n|/\*[^*]*\*/)*(?:(?:select|with|match)[\s(]|<)"));
    static GRAPHQL: LazyLock<Regex> = LazyLock::new(|| compile(r"^\s*(?:[{#]|query|fragment)"));
    // Other languages begin with `with` or `match` too.
    static STORING: LazyLock<Regex> = LazyLock::new(|| {
        compile(&format!(
            r#"(?i-u)\b(?:update|replace) \w+ with\s*\{{|\b(?:insert|upsert) *\{{|\.(?:{VERBS})(?-i:[A-Z_]\w*)?\(\s*\{{|\bupdate=""#
        ))
    });
    // A query can pass named arguments to a function that writes.
    QUERY.is_match(text) && !text.contains("=>") && !resembles_storing(text) && !STORING.is_match(text)
        || GRAPHQL.is_match(text) && is_graphql_request("query", text)
}

/// Returns whether a statement in Cypher or GraphQL gives values to variables, which hides the field that they reach.
pub(crate) fn defines_variables(statement: &str) -> bool {
    static STRING: LazyLock<Regex> = LazyLock::new(|| compile(r#"(?s)"(?:[^"\\]|\\.)*"?|'(?:[^'\\]|\\.)*'?"#));
    static CLAUSE: LazyLock<Regex> = LazyLock::new(|| {
        compile(r"(?is-u)\b(?:unwind|with)\s(?u:.*)\sas\s(?u:.*)\b(?:set|create|merge)\b|\bforeach\s*\(")
    });
    static DEFAULT: LazyLock<Regex> = LazyLock::new(|| compile(r"(?-u)\$\w+\s*:[\s\w!\[\]]+=(?u:[^$)]*)TKN-"));
    DEFAULT.is_match(statement) || CLAUSE.is_match(&STRING.replace_all(statement, " "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn code_that_stores_is_told_from_sentences_and_from_searches() {
        for text in [
            "ctx._source.status = params.text",
            "ctx._source['status'] += params.text",
            "g.V(7).property('status', text)",
            "db.visits.updateOne({}, {$set: {status: 'x'}})",
            "FOR v IN visits UPDATE v WITH { status: @text } IN visits",
            "HSET visit7 status x",
            "redis.call('HSET', KEYS[1], 'status', ARGV[1])",
            "SET visit:7:status x",
            "update_visit(id=7, status='x')",
            "EXEC update_visit @id = 7, @status = 'x'",
            "WITH visits FOR v IN visits UPDATE v WITH { status: @t } IN visits",
            "with db.session() as s: s.update({'status': 'x'})",
            r#"<field name="status" update="set">x</field>"#,
            "if (params.a) ctx._source.status = params.text",
            "SELECT update_visit(status => 'x')",
        ] {
            assert!(is_write_script(text), "{text}");
        }
        for text in [
            "Please update the status (urgent) of Ann",
            "select replace(status, 'a', 'b') from visits where name = 'x'",
            r#"{ patients(name: "x") { status add_on } }"#,
            "MATCH (p:Patient) WHERE p.name = 'x' RETURN p.status",
            "name:x AND status:open",
            "SELECT status, dbo.AddressOf(id), pg_catalog.replace(name, 'a', 'b') FROM patients",
            "An update on your status: the study group(n=40) is full",
            "-- latest update\nWITH p AS (SELECT replace('a', b, c), update_time FROM v) SELECT * FROM p",
            "MATCH (p:Patient {name: $n})\nWHERE (p.a) p.b = 1 RETURN p.status, p.create_date",
            "fragment F on P { status createDate } { patients(where: {name: $n}) { ...F } }",
            "Please update your medication(s). See https://app.example/update?status=sent",
            "doc.status == 'x'",
        ] {
            assert!(!is_write_script(text), "{text}");
        }
        assert!(!defines_variables(
            r#"mutation($a: String = "en") { add(note: "with TKN-x as planned, set a day") }"#
        ));
    }
}
