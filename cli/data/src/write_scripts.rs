//! Recognizes a write whose fields cannot be paired with their values, such as a script or a command for Redis.
//!
//! No list has all such languages. But a write can reach a kept field only if it has that field's name somewhere.

use std::sync::LazyLock;

use regex::Regex;
use symbolon_tokenizer::field_words;

use crate::named_people::{compile, is_graphql_request};

/// The words with which the commands and the functions that store a value begin.
const VERBS: &str = "add append assign create hmset hset hsetnx insert lpush merge patch property push put replace rpush sadd \
                     save set store update upsert xadd";

/// Returns the names in `text`.
pub(crate) fn names_in(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split(|sign: char| !sign.is_alphanumeric() && sign != '_');
    words.filter(|word| word.contains(char::is_alphabetic))
}

/// Returns whether `text` is code that may store values, and no sentence.
pub(crate) fn is_write_script(text: &str) -> bool {
    static CODE: LazyLock<Regex> =
        LazyLock::new(|| compile(r#"(?-u)\w\(|[\w\]]\s*\+?=|\{\s*["']?\w+["']?\s*:|^\s*[A-Za-z.]+\s+\w+:[\w{]"#));
    // Scripts assign to a member without any verb, as in `doc.status = params.name`.
    static ASSIGNMENT: LazyLock<Regex> =
        LazyLock::new(|| compile(r#"(?-u)(?:^|[;{\n])\s*\w+(?:\.\w+|\[["']\w+["']\])+\s*\+?=(?u:[^=~])"#));
    const NAME_BYTES_MAX: usize = 64;
    let is_verb = |name: &str| {
        let first_word = field_words(name).into_iter().next().unwrap_or_default();
        VERBS.split(' ').any(|verb| verb == first_word)
    };
    let only_reads = names_in(text)
        .next()
        .is_some_and(|word| word.eq_ignore_ascii_case("select"))
        || is_graphql_request("query", text) && is_graphql_query(text);
    let has_verb = || names_in(text).filter(|name| name.len() <= NAME_BYTES_MAX).any(is_verb);
    !only_reads && CODE.is_match(text) && (ASSIGNMENT.is_match(text) || has_verb())
}

fn is_graphql_query(text: &str) -> bool {
    let text = text.trim_start();
    text.starts_with('{') || text.starts_with("query")
}

/// Returns whether a statement in Cypher or GraphQL gives values to variables, which hides the field that they reach.
pub(crate) fn defines_variables(statement: &str) -> bool {
    static DEFINITION: LazyLock<Regex> = LazyLock::new(|| {
        compile(
            r#"(?is-u)\b(?:unwind|with)\s(?u:.*)\sas\s(?u:.*)\b(?:set|create|merge)\b|\bforeach\s*\(|\$\w+\s*:[\s\w!\[\]]+=\s*["\[]"#,
        )
    });
    DEFINITION.is_match(statement)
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
            "HSET visit:7 status x",
            "mutation { save(status: 'x') }",
        ] {
            assert!(is_write_script(text), "{text}");
        }
        for text in [
            "Please update the status (urgent) of Ann",
            "select replace(status, 'a', 'b') from visits where name = 'x'",
            r#"{ patients(name: "x") { status add_on } }"#,
            "MATCH (p:Patient) WHERE p.name = 'x' RETURN p.status",
            "name:x AND status:open",
            "doc.status == 'x'",
        ] {
            assert!(!is_write_script(text), "{text}");
        }
    }
}
