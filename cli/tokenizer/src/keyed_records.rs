//! Finds the people of a map whose keys are their ids, as in `{"patients": {"7": {…}}}`.

use std::borrow::Cow;
use std::collections::HashSet;
use std::sync::Arc;

use crate::dates::is_date;
use crate::document::{MemberName, Part};
use crate::envelopes::{has_subjects, has_things, is_group_of_people, is_type_of_other_range, is_wrapper};
use crate::field_names::{has_own_ids, is_word_for_people, personal_kind, precedes_person};
use crate::field_words::field_words;
use crate::implied_owners::Evidence;
use crate::json::{Scalar, Value};
use crate::keys::KeyVersion;
use crate::person_fields::{is_named_id, is_second_id, single_id};
use crate::person_ids::{is_generated_key, is_person_id, usual_spelling};
use crate::place::Place;
use crate::planner::Planner;
use crate::rules::{Kind, Rule, Rules};

impl<'a> Planner<'a> {
    /// Returns the rule for people's ids, if the names of the `members` at `place` may be such ids. The sets of earlier
    /// releases keep the tokens that those names have had.
    pub(crate) fn rule_for_keys(&self, members: &[(String, Value)], place: Place<'_>) -> Option<&'a Arc<Rule>> {
        if self.keys.version() == KeyVersion::One || place.is_fhir || place.person.is_some() {
            return None;
        }
        let has_people = |word: String| match word.contains("mrn") {
            true => self.rules.name_person("mrn"),
            false => !has_own_ids(word.trim_end_matches("id")) && self.rules.cover_people(&word),
        };
        let is_whole_answer = place.name.is_empty()
            || (is_wrapper(place.name) || place.name == "result") && !place.is_item && self.path.depth() == 1;
        let is_map = is_whole_answer && self.is_request(Evidence::ListOfPeople)
            || word_for_keys(place.name).is_some_and(has_people)
            // Drugs and wards can be numbered like the people, but do not have ids such as `P001` by chance.
            || place.has_keys_of_people && members.iter().all(|(key, _)| key.contains(char::is_alphabetic));
        // pandas numbers its rows from zero.
        let is_numbered = || {
            members
                .iter()
                .take(2)
                .zip(["0", "1"])
                .all(|((key, _), number)| key == number)
        };
        (is_map && !is_numbered()).then(|| self.rules.main_person_rule())?
    }

    /// Returns whether the member `key` of the map `name` is the record of the person with that id. If it could describe
    /// anybody else, it is treated like any other member.
    pub(crate) fn is_keyed_record(&mut self, name: &str, key: &str, value: &Value) -> bool {
        let could_be_id = (key.contains(char::is_numeric) || is_generated_key(key))
            && is_person_id(key)
            && !key.contains('@')
            && !(key.contains('-') && is_date(key, None));
        let items = match value {
            Value::Array(items) => &**items,
            value => std::slice::from_ref(value),
        };
        let has_ids_of_things = has_things(name);
        could_be_id
            && !items.iter().any(has_inner_records)
            && items.iter().all(|item| {
                self.person_fields_in(key, item).is_none_or(|fields| {
                    fields.named_ids.is_empty()
                        && (fields.own_ids.is_empty() || has_ids_of_things)
                        && !(fields.has_unclaimed_patient() || fields.has_birthday || fields.has_name)
                })
            })
    }

    /// Plans such a member.
    pub(crate) fn plan_keyed_record(
        &mut self,
        key: &str,
        value: Value,
        rule: &Arc<Rule>,
        place: Place<'_>,
    ) -> (MemberName, Part) {
        let person = self.add_person(key);
        let key_place = Place {
            rule: Some(rule),
            person: Some(person),
            ..Place::default()
        };
        let Part::Field(position) = self.plan(Value::Scalar(Scalar::Text(key.to_owned())), key_place) else {
            return (MemberName::Personal(key.to_owned()), Part::Removed);
        };
        let place = Place {
            person: Some(person),
            has_certain_person: true,
            ..place
        };
        self.path.push(key);
        let record = self.plan(value, place);
        self.path.pop();
        // The key is only guessed to be an id, so it is not shown even if ids are.
        let name = match rule.keeps_values() {
            true => MemberName::Personal(key.to_owned()),
            false => MemberName::Field(position),
        };
        (name, Part::record([person], record))
    }
}

/// Returns the names of the maps among `members` whose keys are mostly the ids in a map or a list such as `patients` beside them.
pub(crate) fn maps_with_keys_of_people(members: &[(String, Value)], rules: &Rules) -> HashSet<String> {
    let maps = members.iter().filter_map(|(name, value)| match value {
        Value::Object(entries) if !is_group_of_people(name) => Some((name, entries)),
        _ => None,
    });
    let others: Vec<_> = maps.collect();
    let groups = members
        .iter()
        .filter(|(name, _)| !others.is_empty() && is_group_of_people(name));
    // Things can be numbered like some of the people in a list by chance.
    let mut has_map_by_id = false;
    let mut ids = HashSet::new();
    for (_, group) in groups {
        match group {
            Value::Object(entries) => {
                for (key, person) in entries {
                    // Beside a field such as `patient_id`, another number in the key is only that of a row.
                    let is_row_number = key.parse::<u32>().is_ok()
                        && ids_of(person, rules).any(|(field, _)| !is_second_id(field))
                        && ids_of(person, rules).all(|(_, id)| id != key);
                    has_map_by_id |= !is_row_number;
                    ids.extend((!is_row_number).then(|| comparable_id(key)));
                    ids.extend(ids_of(person, rules).map(|(_, id)| comparable_id(id)));
                }
            }
            Value::Array(items) => ids.extend(
                items
                    .iter()
                    .filter_map(|item| ids_of(item, rules).next())
                    .map(|(_, id)| comparable_id(id)),
            ),
            _ => {}
        }
    }
    ids.retain(|id| id.contains(char::is_numeric));
    let has_same_keys = |entries: &[(String, Value)]| {
        let is_id = |(key, _): &&(String, Value)| !ids.is_empty() && ids.contains(&comparable_id(key));
        let may_be_chance = !has_map_by_id && entries.iter().all(|(key, _)| key.parse::<u32>().is_ok());
        2 * entries.iter().filter(is_id).count() >= entries.len().max(1) + usize::from(may_be_chance)
    };
    let others = others
        .into_iter()
        .filter(|(name, entries)| has_same_keys(entries) && !is_type_of_other_range(name));
    others.map(|(name, _)| name.clone()).collect()
}

/// Returns the name and the value of each person field of a record.
fn ids_of<'v>(person: &'v Value, rules: &Rules) -> impl Iterator<Item = (&'v str, &'v str)> {
    let fields = if let Value::Object(fields) = person {
        &**fields
    } else {
        &[]
    };
    let fields = fields.iter().filter(|(name, _)| rules.name_person(name));
    fields.filter_map(|(name, value)| Some((name.as_str(), single_id(value)?)))
}

fn comparable_id(id: &str) -> Cow<'_, str> {
    usual_spelling(id).map_or(id.into(), Cow::Owned)
}

/// Returns the word that says what the keys of a map are: `patients` for that name or `patientsById`, and `patient` for
/// `visitsByPatient`.
fn word_for_keys(name: &str) -> Option<String> {
    let words = field_words(Some(name).filter(|name| name.starts_with(char::is_alphabetic))?);
    let mut parts = words.split(|word| word == "by").map(<[String]>::concat);
    let (content, key) = (parts.next()?, parts.next().filter(|key| key != "id"));
    key.or(Some(content).filter(|word| (word.ends_with('s') || word == "people") && is_word_for_people(word)))
}

/// Returns whether an object inside `value` has an id that may be a person's, as in a ward's list of `results`.
fn has_inner_records(value: &Value) -> bool {
    let is_record = |inner: &Value| match inner {
        Value::Object(members) => members
            .iter()
            .any(|(name, _)| is_named_id(name) || precedes_person(name)),
        _ => false,
    };
    let has_records = |inner: &Value| is_record(inner) || has_inner_records(inner);
    match value {
        Value::Array(items) => items.iter().any(has_records),
        Value::Object(members) => members.iter().any(|(name, inner)| {
            // An insurer, a user or a list of implants is a part of the record.
            let may_be_people = is_wrapper(name) || has_subjects(name) || inner.is_array() && has_identity(inner);
            match inner {
                _ if has_things(name) => false,
                Value::Array(items) if !may_be_people => items.iter().any(has_inner_records),
                _ => may_be_people && is_record(inner) || has_inner_records(inner),
            }
        }),
        _ => false,
    }
}

/// Returns whether `value`, or an item of it, has a name, a birthday or a field such as `patient_id`.
fn has_identity(value: &Value) -> bool {
    let is_personal =
        |name: &str| has_subjects(name) || matches!(personal_kind([name, ""]), Some(Kind::Name | Kind::Date(_)));
    match value {
        Value::Array(items) => items.iter().any(has_identity),
        Value::Object(members) => members.iter().any(|(name, _)| is_personal(name)),
        _ => false,
    }
}
