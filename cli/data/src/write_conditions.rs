//! Recognizes the conditions with which a write outside SQL selects its records.

use std::sync::LazyLock;

use regex::Regex;
use symbolon_tokenizer::find_tokens;
use symbolon_tokenizer::json::Value;

use crate::named_people::{Reach, compile, is_widening};

/// Returns whether a member of this name only selects records. A patient's `conditions` are stored.
pub(crate) fn has_conditions(name: &str) -> bool {
    ["where", "filter", "filters", "criteria", "selector", "query"].contains(&name.trim_start_matches('$'))
}

/// Returns whether an object with these `members` has new values beside the condition that selects their records.
pub(crate) fn changes_selected_records(members: &[(String, Value)], has_note: impl Fn(&str) -> bool) -> bool {
    const CHANGES: [&str; 9] = [
        "changes",
        "data",
        "doc",
        "replacement",
        "script",
        "set",
        "u",
        "update",
        "values",
    ];
    let is_condition =
        |(name, value): &(String, Value)| (has_conditions(name) || name == "q") && value.as_text().is_none();
    let is_change =
        |(name, _): &(String, Value)| CHANGES.contains(&name.trim_start_matches(['$', '_'])) || has_note(name);
    members.iter().any(is_condition) && members.iter().any(is_change)
}

/// Returns whether `path` has the id of a record, as `/visits/5/notes` does.
pub(crate) fn leads_to_record(path: &str) -> bool {
    let is_version = |segment: &str| {
        let number = segment
            .strip_prefix('v')
            .and_then(|rest| rest.split(['.', 'a', 'b']).next());
        number.is_some_and(|number| matches!(number.parse(), Ok(0..10_u8)))
    };
    let is_id = |segment: &str| {
        segment.contains(char::is_numeric) && !is_version(segment) || find_tokens(segment).next().is_some()
    };
    // A first segment with digits is a version too.
    path.split(['/', '('])
        .filter(|segment| !segment.is_empty())
        .skip(1)
        .any(is_id)
}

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
    !is_flag && words.any(is_widening)
        || value
            .as_text()
            .and_then(|text| text.split_once('.'))
            .is_some_and(is_condition)
}

/// Returns the records in which a `statement` in GraphQL or Cypher stores its values.
pub(crate) fn reach_of_mutation(statement: &str) -> Reach {
    static STRING: LazyLock<Regex> = LazyLock::new(|| compile(r#"'(?:[^']|'')*'|"[^"]*""#));
    static CONDITION: LazyLock<Regex> = LazyLock::new(|| compile(r"(?i-u)\b(?:where|filter|match|pk_columns)\b"));
    static WIDE_CONDITION: LazyLock<Regex> = LazyLock::new(|| {
        compile(concat!(
            r"(?i-u)\b(?:where|filter)\b(?u:[^;]*)(?:<>|!=|\b_?(?:or|not|neq|nin)\b",
            // A stand-in is a string, a variable or a long number.
            r"|id\s*(?:[<>]=?|:\s*\{\s*_?[gl]te?\s*:)\s*(?:['$]|\d{5}))"
        ))
    });
    let code = STRING.replace_all(statement, "''");
    match CONDITION.is_match(&code) {
        true if WIDE_CONDITION.is_match(&code) => Reach::Any,
        true => Reach::Named,
        false => Reach::New,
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
            (
                r#"{"like":true,"author":"le.nguyen","answer":"not. Later","side":"Lt."}"#,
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
    fn a_range_of_ids_or_an_alternative_widens_a_mutation() {
        for (statement, expected) in [
            (r#"mutation { add(note: "where or not") }"#, Reach::New),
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
