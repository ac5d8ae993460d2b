//! Finds the people whom a request names, because its response can lack their ids.

use symbolon_tokenizer::json::{Scalar, Value};
use symbolon_tokenizer::proposal::{is_word_for_person, precedes_person};
use symbolon_tokenizer::{Evidence, ImpliedOwner, Rules, unescape};

/// The maximum number of people that one request may name.
pub(crate) const PEOPLE_MAX: usize = 1_000;

/// The words that frameworks put around the name of a field by which they filter.
const SYNTAX_WORDS: [&str; 21] = [
    "",
    "filter",
    "filters",
    "_filter",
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
    "Patient",
    "sysparm_query",
    "params",
    "query",
    "term",
    "terms",
    "value",
];
/// The words that follow `/patients/` in a path without being an id.
const OPERATIONS: [&str; 12] = [
    "all", "bulk", "count", "export", "find", "list", "me", "new", "query", "search", "stats", "summary",
];

/// The words that can follow the name of what a path or a tool returns.
const FILLER_WORDS: [&str; 7] = ["", "by", "id", "json", "details", "info", "record"];

/// Returns the person with this `id` as the owner of the results, unless `subject`, a path or a tool, returns people.
pub(crate) fn requested_owner(subject: &str, id: &str) -> Option<ImpliedOwner> {
    let mut words = String::new();
    for (sign, previous) in subject.chars().zip(" ".chars().chain(subject.chars())) {
        words.extend((sign.is_uppercase() && previous.is_lowercase()).then_some('_'));
        words.push(sign);
    }
    let segments = words
        .split('/')
        .filter(|segment| unescape(segment) != id && !segment.contains(char::is_numeric));
    let words = segments
        .flat_map(|segment| segment.split(['_', '-', '.']))
        .map(str::to_lowercase);
    // `list_visits_for_patient` returns visits.
    let last_word = words
        .take_while(|word| !["by", "for", "of"].contains(&&**word))
        .filter(|word| !FILLER_WORDS.contains(&&**word) && !OPERATIONS.contains(&&**word))
        .last();
    let word = last_word.filter(|word| !is_word_for_person(word))?;
    let evidence = Evidence::of_name(&word);
    Some(ImpliedOwner {
        id: id.to_owned(),
        evidence,
    })
}

/// Adds the ids in a path, as in `/patients/7.json`.
pub(crate) fn in_path(path: &str, rules: &Rules, ids: &mut Vec<String>) {
    // These say the same as `/patients/7`: `/patients/by-id/7` and `/visits/by-patient/7`.
    let segments = || {
        path.split('/')
            .filter(|segment| !["id", "by-id", "by_id", "byId"].contains(segment))
    };
    let names = segments().map(|name| {
        ["by", "for"]
            .iter()
            .find_map(|word| name.strip_prefix(word))
            .unwrap_or(name)
    });
    let pairs = names.zip(segments().skip(1));
    for (_, id) in pairs.filter(|(name, id)| rules.cover_people(name) && !id.starts_with(['$', '_'])) {
        // Google's APIs write `/patients/7:export`.
        let id = id
            .rsplit_once(':')
            .filter(|(id, verb)| {
                id.contains(char::is_numeric)
                    && verb.starts_with(char::is_lowercase)
                    && verb.chars().all(char::is_alphabetic)
            })
            .map_or(id, |(id, _)| id);
        let id = [".json", ".csv"]
            .iter()
            .find_map(|end| id.strip_suffix(end))
            .unwrap_or(id);
        if !OPERATIONS.contains(&id) {
            add(&unescape(id), ids);
        }
    }
    // OData writes `/Patients(7)`.
    let path = unescape(path);
    let keys = path.split('/').filter_map(|segment| segment.split_once('('));
    keys.filter(|(name, _)| rules.cover_people(name))
        .for_each(|(_, key)| add(key.rsplit('=').next().unwrap_or(key), ids));
}

/// Returns whether a parameter with this name has people's ids. `subject` is the request's path or its tool's name, on
/// which the meaning of a plain `id` depends.
fn names_people(name: &str, subject: &str, rules: &Rules) -> bool {
    let name = ["_eq", "_in"]
        .iter()
        .find_map(|end| name.strip_suffix(end))
        .unwrap_or(name);
    let singular = name.strip_suffix('s').unwrap_or(name);
    if matches!(singular, "id" | "_id") {
        let last_segment = subject
            .trim_end_matches("/_search")
            .trim_end_matches('/')
            .rsplit('/')
            .next();
        let last_segment = last_segment.unwrap_or_default().replace("get", "_");
        let mut words = last_segment.rsplit(['_', '-', '.']);
        return words
            .find(|word| !FILLER_WORDS.contains(word))
            .is_some_and(|word| rules.cover_people(word));
    }
    [name, singular]
        .iter()
        .any(|name| rules.cover_people(name) || rules.name_person(name))
}

fn is_syntax(word: &str) -> bool {
    SYNTAX_WORDS.contains(&word.trim_start_matches('$'))
}

/// Adds the ids in the query or the form of a request for `path`, as in `patient_id=7`.
pub(crate) fn in_form(form: &str, path: &str, rules: &Rules, ids: &mut Vec<String>) {
    let is_person = |name: &str| names_people(name, path, rules);
    for (name, values) in form_urlencoded::parse(form.as_bytes()) {
        let parts = name.split("__").flat_map(|part| part.split(['[', ']', ':', '.']));
        let parts: Vec<&str> = parts
            .filter(|part| !is_syntax(part) && part.parse::<u32>().is_err())
            .collect();
        match parts.as_slice() {
            [name] | [name, "id" | "_id" | "pk"] if is_person(name) => {
                let list = ["eq.", "in.", "eq:", "in:"]
                    .iter()
                    .find_map(|operator| values.strip_prefix(operator));
                list.unwrap_or(&values).split(',').for_each(|id| add(id, ids));
            }
            // A filter such as `patient_id eq 7`, `patient_id in (7,8)` or `{"patient_id": 7}`.
            [] => {
                let filter = values.replace(".eq.", " ").replace(".in.", " ");
                let words = filter.split(|sign: char| " ()[]{}=:,|^'\"".contains(sign));
                let mut count_since_name = None;
                for word in words.filter(|word| !is_syntax(word)) {
                    let is_id = |count: &usize| *count == 0 || word.starts_with(|sign: char| sign.is_ascii_digit());
                    count_since_name = match count_since_name.filter(is_id) {
                        Some(count) => {
                            add(word, ids);
                            Some(count + 1)
                        }
                        None => is_person(word).then_some(0),
                    };
                }
            }
            _ => {}
        }
    }
}

/// Adds the ids in the members of a JSON document, as in `{"patient_id": 7}`. It was sent to `subject`, a path or a tool.
pub(crate) fn in_json(json: &str, subject: &str, rules: &Rules, ids: &mut Vec<String>) {
    fn walk(value: &Value, [parent, name]: [&str; 2], rules: &Rules, ids: &mut Vec<String>) {
        match value {
            Value::Scalar(id) if names_people(name, parent, rules) => add(id.canonical(), ids),
            Value::Array(items) => items.iter().for_each(|item| walk(item, [parent, name], rules, ids)),
            Value::Object(members) => {
                for (member, value) in members {
                    let names = if is_syntax(member) && !precedes_person(member) {
                        [parent, name]
                    } else if name.is_empty() {
                        [parent, member]
                    } else {
                        [name, member]
                    };
                    walk(value, names, rules, ids);
                }
            }
            _ => {}
        }
    }
    Value::parse(json)
        .iter()
        .for_each(|value| walk(value, [subject, ""], rules, ids));
}

fn add(id: &str, ids: &mut Vec<String>) {
    let id = id
        .rsplit("Patient/")
        .next()
        .unwrap_or(id)
        .trim_matches(['(', ')', '\'', '"']);
    let id = Scalar::Text(id.to_owned());
    let id = id.canonical();
    // A sentence is no id, and neither is a reference to another type. One id beyond the limit gets the request refused.
    if !id.contains(['/', ' ']) && ids.len() <= PEOPLE_MAX && !ids.iter().any(|other| other == id) {
        ids.push(id.to_owned());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_usual_ways_to_name_a_person_are_understood() {
        for (request, expected) in [
            ("/patients/7.json?page=2", "7"),
            ("/Patients('7')/Visits?", "7"),
            ("/Condition?subject:Patient=Patient/7,8", "7 8"),
            ("/visits?patient_id=in.(7,8)", "7 8"),
            ("/visits?filter[patient_id][$eq]=7&patient__id__in=8", "7 8"),
            ("/Visits?$filter=PatientId+eq+7", "7"),
            (
                "/visits?patient_ids[0]=7&q[patient_id_eq]=8&patient_id.equals=9",
                "7 8 9",
            ),
            (
                "/visits?$filter=PatientId+in+(7,8)+and+ward+eq+3&or=(patient_id.eq.9)",
                "7 8 9",
            ),
            (
                "/visits/by-patient/6/patients/by-id/7/Patients(Id=8)?patient__pk=9",
                "6 7 8 9",
            ),
            (
                "/visits?sysparm_query=patient_id=7^active=true&filter=patient_id||$eq||8",
                "7 8",
            ),
            ("/patients/count?", ""),
            ("/patients/7:export/patients/ldap:ada?", "7 ldap:ada"),
            ("/wards/7?id=7&patient.name=Ada", ""),
        ] {
            let ((path, query), mut ids) = (request.split_once('?').unwrap(), Vec::new());
            in_path(path, &Rules::default(), &mut ids);
            in_form(query, path, &Rules::default(), &mut ids);
            assert_eq!(ids.join(" "), expected, "{request}");
        }
    }

    #[test]
    fn the_last_noun_of_a_path_or_a_tool_says_what_it_returns() {
        for subject in [
            "/v1/patients/ab/visits/5",
            "/visits.json",
            "getPatientVisits",
            "list_notes_for_patient",
        ] {
            assert!(
                requested_owner(subject, "ab").unwrap().evidence == Evidence::Things,
                "{subject}"
            );
        }
        for subject in [
            "/patients/ab",
            "/patients/ab/summary",
            "/patients/ab/children",
            "getPatientByMrn",
        ] {
            assert!(requested_owner(subject, "ab").is_none(), "{subject}");
        }
    }

    #[test]
    fn a_user_is_not_the_patient_with_the_same_id() {
        let (rules, mut ids) = (Rules::parse("fields.patient_id = 'person'").unwrap(), Vec::new());
        in_path("/users/6/patients/7", &rules, &mut ids);
        in_form("user_id=8", "/appointments", &rules, &mut ids);
        assert_eq!(ids, ["7"]);
    }

    #[test]
    fn a_plain_id_is_a_person_s_only_for_a_tool_about_people() {
        for (tool, json, count) in [
            ("get_patient", r#"{"id": 7}"#, 1),
            ("getPatient", r#"{"where": {"id": {"in": [7, 8]}}}"#, 2),
            ("get_visits", r#"{"Patient": 7}"#, 1),
            ("get_patient", r#"{"params": {"id": 7}}"#, 1),
            ("/_search", r#"{"query": {"term": {"patient_id": {"value": 7}}}}"#, 1),
            ("get_patient_visit", r#"{"id": 7}"#, 0),
            ("get_ward", r#"{"patient": {"id": 7}}"#, 1),
        ] {
            let mut ids = Vec::new();
            in_json(json, tool, &Rules::default(), &mut ids);
            assert_eq!(ids.len(), count, "{tool} {json}");
        }
    }
}
