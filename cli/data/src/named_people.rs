//! Finds the people whom a request names, because its response can lack their ids.

use symbolon_tokenizer::json::Value;
use symbolon_tokenizer::proposal::precedes_person;
use symbolon_tokenizer::{Rules, unescape};

/// The maximum number of people that are looked up for one request.
const PEOPLE_MAX: usize = 100;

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
}

/// Adds the ids in the query or the form of a request for `path`, as in `patient_id=7`.
pub(crate) fn in_form(form: &str, path: &str, rules: &Rules, ids: &mut Vec<String>) {
    let is_about_people = path
        .trim_end_matches("/_search")
        .rsplit('/')
        .next()
        .is_some_and(precedes_person);
    for (name, values) in form_urlencoded::parse(form.as_bytes()) {
        let is_person = match name.split(':').next().unwrap_or_default() {
            "id" | "_id" => is_about_people,
            name => precedes_person(name) || rules.name_person(name),
        };
        values.split(',').filter(|_| is_person).for_each(|id| add(id, ids));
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
    let id = id.rsplit("Patient/").next().unwrap_or(id);
    // A sentence is no id, and neither is a reference to another type.
    if !id.contains(['/', ' ']) && ids.len() < PEOPLE_MAX {
        ids.push(id.to_owned());
    }
}
