//! Recognizes the conditions with which a write outside SQL selects its records.

use std::borrow::Cow;
use std::sync::LazyLock;

use regex::Regex;
use symbolon_tokenizer::field_words;
use symbolon_tokenizer::json::Value;

use crate::named_people::{Reach, compile, is_list_of_alternatives, is_widening};

/// Returns whether a member is like the neutrophils in `"NE": 4.1` or the theatre in `"OR": "Room 3"`.
pub(crate) fn may_be_abbreviation((name, value): &(String, Value)) -> bool {
    let is_plain =
        |text: &str| text.parse::<f64>().is_ok() || text.chars().all(|sign| sign.is_alphanumeric() || sign == ' ');
    name.len() == 2
        && name.bytes().all(|byte| byte.is_ascii_uppercase())
        && matches!(value, Value::Scalar(value) if is_plain(value.as_str()))
}

/// Returns whether a member or a parameter is a condition such as `"$ne": …`, `id__gt=…` or `id=neq.7`.
pub(crate) fn widens_selection((name, value): &(String, Value)) -> bool {
    let is_flag = name == "like" && matches!(value, Value::Scalar(flag) if ["true", "false"].contains(&flag.as_str()));
    let mut words = name.split("__").flat_map(|part| part.split(['[', ']', ':', '.']));
    // `le.nguyen` is a user.
    let is_condition = |(word, rest): (&str, &str)| {
        let may_be_name = ["le", "ge"].contains(&word) && rest.starts_with(char::is_lowercase);
        is_widening(word) && rest.starts_with(|sign: char| !sign.is_whitespace()) && !may_be_name
    };
    // The sign in a field such as `Urgent!` is no operator.
    let operand = name.trim_end_matches(['!', '<', '>', '=', ' ']);
    let has_operator = name[operand.len()..].contains(['!', '<', '>'])
        && (operand.is_empty() || operand.to_ascii_lowercase().ends_with("id"));
    !is_flag && words.any(is_widening)
        || has_operator
        || name == "where" && is_list_of_alternatives(value)
        || name.starts_with("where[1]")
        || value
            .as_text()
            .and_then(|text| text.split_once('.'))
            .is_some_and(is_condition)
}

/// Returns whether a member such as `where`, `$filter` or `where_clause` has a condition as its `text`.
pub(crate) fn is_condition(name: &str, text: &str) -> bool {
    const NAMES: [&str; 5] = ["condition", "filter", "filters", "predicate", "where"];
    static COMPARISON: LazyLock<Regex> = LazyLock::new(|| {
        compile(r"(?i-u)[=<>]|\s(?:eq|ne|[gl][et]|i?like|between)\s+['(\d]|\sin\s*\(|\sis\s+(?:not\s+)?null\b")
    });
    COMPARISON.is_match(text) && field_words(name).iter().any(|word| NAMES.contains(&&**word))
}

/// Returns the records that the `text` of such a member selects.
pub(crate) fn reach_of_condition(text: &str) -> Reach {
    static OTHER_OPERATOR: LazyLock<Regex> = LazyLock::new(|| {
        compile(r"(?i-u)\|\||\^OR|\^NQ|\b(?:ne|select)\b|id[`\])]?(?:\s+(?:[gl][et]|between|i?like)\b|\s*[<>])")
    });
    match OTHER_OPERATOR.is_match(&without_strings(text)) {
        true => Reach::Any,
        false => reach_of_mutation(&format!("where {text}")),
    }
}

fn without_strings(code: &str) -> Cow<'_, str> {
    static STRING: LazyLock<Regex> = LazyLock::new(|| compile(r#"'(?:[^']|'')*'|"[^"]*""#));
    STRING.replace_all(code, "''")
}

/// Returns the records in which a `statement` in GraphQL or Cypher stores its values.
pub(crate) fn reach_of_mutation(statement: &str) -> Reach {
    static WIDE_CONDITION: LazyLock<Regex> = LazyLock::new(|| {
        compile(concat!(
            r"(?i-u)\b(?:where|filter)\b(?u:[^;]*)(?:<>|!=|\b_?(?:or|not|neq|nin)\b",
            // A stand-in is a string, a variable or a long number.
            r"|id\s*(?:[<>]=?|:\s*\{\s*_?[gl]te?\s*:)\s*(?:['$]|\d{5}))"
        ))
    });
    match WIDE_CONDITION.is_match(&without_strings(statement)) {
        true => Reach::Any,
        false => Reach::Named,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_with_an_operator_widens_a_write() {
        for (json, expected) in [
            (r#"{"ward":"neq.icu"}"#, true),
            (r#"{"patient_id":"not.is.null"}"#, true),
            (r#"{"ward":"like.A*"}"#, true),
            (r#"{"NOT":{"visit_id":3}}"#, true),
            (r#"{"exclude":"v3"}"#, true),
            (r#"{"!=":3}"#, true),
            (r#"{"where":[{"patient_id":7},{"ward":3}]}"#, true),
            (
                r#"{"Urgent!":1,"age>65":1,"like":true,"author":"le.nguyen","answer":"not. Later","side":"Lt."}"#,
                false,
            ),
        ] {
            let Ok(Value::Object(members)) = Value::parse(json) else {
                panic!("{json}")
            };
            assert_eq!(members.iter().any(widens_selection), expected, "{json}");
        }
    }

    #[test]
    fn a_condition_as_text_can_widen_a_write() {
        assert!(
            is_condition("filterByFormula", "OR(id = 'a', ward = 3)") && is_condition("$filter", "year(day) eq 2025")
        );
        assert!(!is_condition("condition", "not improving") && !is_condition("whereabouts", "room = 3"));
        for text in [
            "id = 'a' OR ward = 3",
            "id <> 'a'",
            "NOT id = 'a'",
            "id >= 3",
            "id ne 'a'",
            "patient_id gt 'a'",
        ] {
            assert_eq!(reach_of_condition(text), Reach::Any, "{text}");
        }
        for text in ["id = 'a' AND dose > 5", "id eq 'a' and status eq 'not done'"] {
            assert_eq!(reach_of_condition(text), Reach::Named, "{text}");
        }
    }

    #[test]
    fn a_range_of_ids_or_an_alternative_widens_a_mutation() {
        for (statement, expected) in [
            (r#"mutation { add(note: "where or not") }"#, Reach::Named),
            ("mutation { save(where: {id: {_eq: 5}}, _set: $v) }", Reach::Named),
            ("mutation { save(where: {id: {_neq: 5}}, _set: $v) }", Reach::Any),
            ("MATCH (v {id: 5}) WHERE v.opioid > 0 SET v.note = $n", Reach::Named),
            ("MATCH (v) WHERE v.patientID > 'TKN' SET v.note = $n", Reach::Any),
            (
                "mutation { save(where: {patient_id: {_gt: $p}}, _set: $v) }",
                Reach::Any,
            ),
        ] {
            assert_eq!(reach_of_mutation(statement), expected, "{statement}");
        }
    }
}
