//! Reads the conditions with which query languages select people.

use std::sync::LazyLock;

use regex::Regex;
use symbolon_tokenizer::Rules;
use symbolon_tokenizer::json::Value;

use super::{add, add_all, compile, names_people};

/// The characters that separate the words of a filter.
const FILTER_SIGNS: &str = " ()[]{}=:,|^'\"";

/// The operators with which a filter can select other people than it names.
const WIDENING_WORDS: [&str; 24] = [
    "or", "nor", "not", "must_not", "should", "ne", "neq", "nin", "gt", "gte", "ge", "lt", "lte", "le", "like",
    "ilike", "between", "exclude", "except", "without", "not_in", "notin", "isnot", "none",
];

/// The words that frameworks put around the name of a field by which they filter.
const SYNTAX_WORDS: [&str; 22] = [
    "",
    "selector",
    "filter",
    "filters",
    "_filter",
    "_filters",
    "where",
    "q",
    "or",
    "and",
    "eq",
    "_eq",
    "equals",
    "in",
    "_in",
    "exact",
    "sysparm_query",
    "params",
    "query",
    "term",
    "terms",
    "value",
];
/// The signs with which other syntaxes widen a filter, and the words for them.
const OPERATOR_SIGNS: [(&str, &str); 16] = [
    ("^ORDERBY", " "),
    ("||$", " $"),
    ("$eq||", "$eq "),
    ("$in||", "$in "),
    ("||", " or "),
    (" | ", " or "),
    ("^OR", " or "),
    ("^NQ", " or "),
    ("~or", " or "),
    ("~not", " not "),
    ("@=", " like "),
    ("_=", " like "),
    ("!=", " ne "),
    ("!", " not "),
    ("<", " lt "),
    (">", " gt "),
];

pub(super) fn is_syntax(word: &str) -> bool {
    SYNTAX_WORDS.contains(&word.trim_start_matches('$')) || word == "$oid"
}

/// Returns the id that follows a field such as `patient_id` and an equality, as in `{"name":"patient_id","op":"eq","val":7}`.
/// The rest of such a condition is not understood, so it may select other people too.
pub(super) fn id_in_unknown_syntax(condition: &str, subject: &str, rules: &Rules) -> Option<String> {
    const PARTS_MAX: usize = 16;
    let condition = with_operator_words(&condition.replace("__", " "));
    let mut parts = condition.split_inclusive(|sign| FILTER_SIGNS.contains(sign));
    let word_of = |part: &str| part.trim_end_matches(|sign| FILTER_SIGNS.contains(sign)).to_owned();
    let is_person_field =
        |word: &str| word.len() > 2 && word.to_lowercase().ends_with("id") && names_people(word, subject, rules);
    let mut has_equality = parts
        .find(|part| is_person_field(&word_of(part)))?
        .ends_with(['=', ':']);
    for (position, part) in parts
        .take(PARTS_MAX)
        .take_while(|part| !is_widening(&word_of(part)) && !["asc", "desc"].contains(&&*word_of(part).to_lowercase()))
        .enumerate()
    {
        if part.contains(char::is_numeric) {
            return has_equality.then(|| word_of(part));
        }
        has_equality |= part.ends_with(['=', ':']) || position == 0 && word_of(part) == "eq";
    }
    None
}

/// Returns `filter` with words in place of the signs that can widen it.
fn with_operator_words(filter: &str) -> String {
    // A bar before another condition means "or".
    static BAR: LazyLock<Regex> = LazyLock::new(|| compile(r"(?-u)\|(\(?[\w.]{1,64}[=<>!^@])"));
    let filter = BAR.replace_all(filter, " or $1");
    let mut filter = format!(" {filter}").replace(".eq.", " eq ").replace(".in.", " in ");
    // RSQL's comma means "or", and Lucene's minus means "not".
    if filter.contains("==") && !filter.contains("=in=") {
        filter = filter.replace(',', " or ");
    }
    filter = filter.replace(" -", " not ").replace("(-", "( not ");
    OPERATOR_SIGNS
        .iter()
        .fold(filter, |filter, (signs, word)| filter.replace(signs, word))
}

/// Adds the ids in a filter such as `patient_id eq 7`, `patient_id in (7,8)` or `{"patient_id": 7}`.
pub(super) fn in_filter(filter: &str, subject: &str, rules: &Rules, ids: &mut Vec<String>) {
    let has_optional_person = has_optional_term(filter, |field| names_people(field, subject, rules));
    let filter = with_operator_words(filter);
    let (mut named, mut count_since_name) = (Vec::new(), None);
    let (mut has_operator, mut is_call, mut is_in_list) = (false, false, false);
    for part in filter.split_inclusive(|sign| FILTER_SIGNS.contains(sign)) {
        let word = part.trim_end_matches(|sign| FILTER_SIGNS.contains(sign));
        // In `patient 65 years`, no id follows the name.
        let is_id = |count: &usize| match count {
            0 => has_operator && !is_widening(word),
            _ => is_in_list || word.starts_with(|sign: char| sign.is_ascii_digit()),
        };
        // FHIR states a type in `subject:Patient`.
        let is_skipped = is_syntax(word) || word == "Patient" && count_since_name == Some(0);
        if !is_skipped {
            count_since_name = match count_since_name.filter(is_id) {
                Some(count) => {
                    add(word, &mut named);
                    Some(count + 1)
                }
                None => names_people(word, subject, rules).then_some(0),
            };
        }
        let is_operator = ["eq", "equals", "in"].contains(&word.trim_start_matches(['$', '_']));
        has_operator = has_operator && (is_skipped || is_call) || is_operator || part.ends_with(['=', ':']);
        // In `eq(patient_id,7)`, the operator precedes the name.
        is_call = is_operator && part.ends_with('(');
        // The ids of a list end with its bracket.
        is_in_list = match count_since_name {
            Some(0) => is_in_list || part.ends_with(['(', '[']),
            Some(_) => is_in_list && !part.ends_with([')', ']']),
            None => false,
        };
    }
    add_all(
        named,
        has_optional_person || selects_others(&filter, |word| names_people(word, subject, rules)),
        ids,
    );
}

/// Returns whether a term such as `patient_id:7` has a neighbour without an `AND` between them. Lucene takes a space
/// for "or", and others a comma.
fn has_optional_term(filter: &str, is_person: impl Fn(&str) -> bool) -> bool {
    let names_person = |term: &str| {
        let parts = term.trim_start_matches('(').split_once(':');
        parts.is_some_and(|(field, id)| field.starts_with(char::is_alphabetic) && !id.is_empty() && is_person(field))
    };
    let is_and = |term: &str| term == "AND" || term == "&&";
    let terms: Vec<&str> = filter
        .split(|sign: char| sign.is_whitespace() || sign == ',')
        .filter(|term| !["", "(", ")"].contains(term))
        .collect();
    // JSON and GraphQL have colons too.
    !filter.contains(['{', '='])
        && terms
            .array_windows()
            .any(|[left, right]| names_person(left) && !is_and(right) || names_person(right) && !is_and(left))
}

/// Returns whether `filter` has an `or` beside or around a person field, or a `not` before one.
fn selects_others(filter: &str, is_person: impl Fn(&str) -> bool) -> bool {
    // For the whole filter and each open bracket: whether it has a person field, and whether it has an `or`.
    let (mut outer_groups, mut group) = (Vec::new(), (false, false));
    // A `not`, and an `or` at the start of a condition, apply only to the next word or bracket.
    let (mut widens_next, mut is_start) = (false, true);
    for part in filter.split_inclusive(|sign| FILTER_SIGNS.contains(sign)) {
        let word = part
            .trim_end_matches(|sign| FILTER_SIGNS.contains(sign))
            .trim_start_matches(['$', '_'])
            .to_lowercase();
        if !word.is_empty() {
            let (has_person, is_or) = (is_person(&word), word == "or" || word == "nor");
            group = (
                group.0 || has_person,
                group.1 || is_or && !is_start || widens_next && has_person,
            );
            (widens_next, is_start) = (word == "not" || is_or && is_start, false);
        }
        is_start |= part.ends_with(['(', '[', '{', ',']);
        if part.ends_with(['(', '[', '{']) {
            outer_groups.push(std::mem::replace(&mut group, (false, std::mem::take(&mut widens_next))));
        } else if part.ends_with([')', ']', '}']) && group != (true, true) {
            let outer = outer_groups.pop().unwrap_or_default();
            group = (outer.0 || group.0, outer.1);
        }
        if group == (true, true) {
            return true;
        }
    }
    false
}

/// Returns whether the value of a `where` is a list of several conditions, which TypeORM reads as alternatives.
pub(crate) fn is_list_of_alternatives(value: &Value) -> bool {
    matches!(value, Value::Array(items) if matches!(&**items, [Value::Object(_), Value::Object(_), ..]))
}

pub(crate) fn is_widening(word: &str) -> bool {
    WIDENING_WORDS.contains(&&*word.trim_start_matches(['$', '_']).to_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_space_between_two_terms_may_mean_or() {
        for (filter, is_optional) in [
            ("patient_id:7 code:B20", true),
            ("fever (patient_id:7)", true),
            ("patient_id:7,code:B20", true),
            ("( patient_id:7 )", false),
            ("patient_id:7 AND day:[a TO b]", false),
            ("+patient_id:7 code:B20", false),
            ("{visits(patient_id:7 first:9) {id}}", false),
        ] {
            assert_eq!(
                has_optional_term(filter, |field| field == "patient_id"),
                is_optional,
                "{filter}"
            );
        }
    }
}
