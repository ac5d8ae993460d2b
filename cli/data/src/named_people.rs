//! Finds the people whom a request names, because its response can lack their ids.

use symbolon_tokenizer::json::{Scalar, Value};
use symbolon_tokenizer::proposal::precedes_person;
use symbolon_tokenizer::{Rules, unescape};

/// The maximum number of people that are looked up for one request.
const PEOPLE_MAX: usize = 100;

/// The words that frameworks put around the name of a field by which they filter.
const SYNTAX_WORDS: [&str; 10] = [
    "", "filter", "filters", "_filter", "where", "eq", "_eq", "in", "exact", "Patient",
];

/// Adds the ids in a path, as in `/patients/7.json`.
pub(crate) fn in_path(path: &str, ids: &mut Vec<String>) {
    let pairs = path.split('/').zip(path.split('/').skip(1));
    for (_, id) in pairs.filter(|(name, id)| precedes_person(name) && !id.starts_with(['$', '_'])) {
        let id = [".json", ".csv"]
            .iter()
            .find_map(|end| id.strip_suffix(end))
            .unwrap_or(id);
        add(&unescape(id), ids);
    }
    // OData writes `/Patients(7)`.
    let path = unescape(path);
    let keys = path.split('/').filter_map(|segment| segment.split_once('('));
    keys.filter(|(name, _)| precedes_person(name))
        .for_each(|(_, id)| add(id, ids));
}

/// Adds the ids in the query or the form of a request for `path`, as in `patient_id=7`.
pub(crate) fn in_form(form: &str, path: &str, rules: &Rules, ids: &mut Vec<String>) {
    let is_about_people = path
        .trim_end_matches("/_search")
        .rsplit('/')
        .next()
        .is_some_and(precedes_person);
    let is_person = |name: &str| match name {
        "id" | "_id" => is_about_people,
        name => precedes_person(name) || rules.name_person(name),
    };
    for (name, values) in form_urlencoded::parse(form.as_bytes()) {
        let parts = name.split("__").flat_map(|part| part.split(['[', ']', ':', '.']));
        let parts: Vec<&str> = parts
            .filter(|part| !SYNTAX_WORDS.contains(&part.trim_start_matches('$')))
            .collect();
        match parts.as_slice() {
            [name] | [name, "id" | "_id"] if is_person(name) => {
                let list = ["eq.", "in.", "eq:", "in:"]
                    .iter()
                    .find_map(|operator| values.strip_prefix(operator));
                list.unwrap_or(&values).split(',').for_each(|id| add(id, ids));
            }
            // A filter such as `patient_id eq 7`, `patient_id=7` or `{"patient_id": 7}`.
            [] => {
                let words = values.split(|sign: char| " ()[]{}=:,'\"".contains(sign));
                let words: Vec<&str> = words
                    .filter(|word| !SYNTAX_WORDS.contains(&word.trim_start_matches('$')))
                    .collect();
                let pairs = words.iter().zip(words.iter().skip(1));
                pairs
                    .filter(|(name, _)| is_person(name))
                    .for_each(|(_, id)| add(id, ids));
            }
            _ => {}
        }
    }
}

/// Adds the ids in the members of a JSON document, as in `{"patient_id": 7}`.
pub(crate) fn in_json(json: &str, rules: &Rules, ids: &mut Vec<String>) {
    fn walk(value: &Value, name: &str, rules: &Rules, ids: &mut Vec<String>) {
        match value {
            Value::Scalar(id) if precedes_person(name) || rules.name_person(name) => add(id.canonical(), ids),
            Value::Array(items) => items.iter().for_each(|item| walk(item, name, rules, ids)),
            Value::Object(members) => members.iter().for_each(|(name, value)| walk(value, name, rules, ids)),
            _ => {}
        }
    }
    Value::parse(json).iter().for_each(|value| walk(value, "", rules, ids));
}

fn add(id: &str, ids: &mut Vec<String>) {
    let id = id
        .rsplit("Patient/")
        .next()
        .unwrap_or(id)
        .trim_matches(['(', ')', '\'', '"']);
    let id = Scalar::Text(id.to_owned());
    let id = id.canonical();
    // A sentence is no id, and neither is a reference to another type.
    if !id.contains(['/', ' ']) && ids.len() < PEOPLE_MAX {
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
            ("/wards/7?id=7&patient.name=Ada", ""),
        ] {
            let ((path, query), mut ids) = (request.split_once('?').unwrap(), Vec::new());
            in_path(path, &mut ids);
            in_form(query, path, &Rules::default(), &mut ids);
            assert_eq!(ids.join(" "), expected, "{request}");
        }
    }
}
