//! Finds the person to whom a visit belongs if it has no person field: the one inside it, beside it, or in its request.

use crate::dates::Shift;
use crate::json::Value;
use crate::keys::KeyVersion;
use crate::owners::is_named_id;
use crate::person_ids::is_person_id;
use crate::planner::Planner;
use crate::proposal::{is_subject_of_record, is_word_for_person};
use crate::rules::{Kind, normalize};

/// The person to whom an object with an `id` of its own probably belongs.
#[derive(Clone)]
pub struct ImpliedOwner {
    /// The person's id.
    pub id: String,
    /// What suggests them.
    pub evidence: Evidence,
}

/// The reason why an object is taken for a part of somebody's record.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Evidence {
    /// The request or the object's parent has this person's visits or drugs, or other things that are not people.
    Things,
    /// The person is in the object's member `patient`.
    NestedPatient,
    /// The person is in a member such as `client`, or the object has an unknown name. The object could be a person.
    Weak,
}

impl Evidence {
    /// Returns how certain it is that the objects under this name are not people.
    pub fn of_name(name: &str) -> Self {
        const THINGS: &str = "admission allergy allergies appointment claim condition diagnosis diagnoses document drug \
                              encounter immunization invoice lab med medication note observation order prescription \
                              procedure result visit vital";
        let name = normalize(name);
        match THINGS
            .split(' ')
            .any(|thing| name == thing || name.strip_suffix('s') == Some(thing))
        {
            true => Self::Things,
            false => Self::Weak,
        }
    }
}

impl Planner<'_> {
    /// Returns the person to whom a visit belongs, as in `{"id": 12, "patient": {"id": 7}}`, or in JSON:API's form of that.
    pub(crate) fn find_nested_subject(&mut self, members: &[(String, Value)]) -> Option<ImpliedOwner> {
        members.iter().find_map(|(name, value)| {
            let Value::Object(fields) = value else { return None };
            self.path.push(name);
            let subject = match name.as_str() {
                "relationships" => self.find_nested_subject(fields),
                name if is_subject_of_record(name) => self.person_id_among(fields, true).map(|id| ImpliedOwner {
                    id,
                    evidence: if name.eq_ignore_ascii_case("patient") {
                        Evidence::NestedPatient
                    } else {
                        Evidence::Weak
                    },
                }),
                // The envelope of an event has an id of its own.
                "data" | "payload" => self.person_id_among(fields, false).map(|id| ImpliedOwner {
                    id,
                    evidence: match members.iter().any(|(name, _)| name.starts_with("event")) {
                        true => Evidence::NestedPatient,
                        false => Evidence::Weak,
                    },
                }),
                _ => None,
            };
            self.path.pop();
            subject
        })
    }

    /// Corrects the `owner` of an object for the personal values deeper inside it, as in the `attributes` of JSON:API.
    pub(crate) fn check_owner(&mut self, mut owner: ImpliedOwner, members: &[(String, Value)]) -> Option<ImpliedOwner> {
        let mut kinds = Vec::new();
        for (name, value) in members
            .iter()
            .filter(|(_, value)| value.is_object() || value.is_array())
        {
            self.collect_personal_kinds(name, value, &mut kinds);
            if name == "attributes" && kinds.contains(&Kind::Name) || kinds.contains(&Kind::Date(Shift::Birthday)) {
                return None;
            }
        }
        // The tokens of these sets must not change.
        if self.keys.version() == KeyVersion::One && !kinds.is_empty() {
            owner.evidence = Evidence::Weak;
        }
        Some(owner)
    }

    /// Adds the kinds of names, addresses and birthdays that a member has outside the people in it.
    fn collect_personal_kinds(&mut self, name: &str, value: &Value, kinds: &mut Vec<Kind>) {
        if let Value::Array(items) = value {
            return items
                .iter()
                .for_each(|item| self.collect_personal_kinds(name, item, kinds));
        }
        self.path.push(name);
        match value {
            Value::Object(_)
                if is_word_for_person(name) && value.member("id").is_some() || is_subject_of_record(name) => {}
            Value::Object(members) => members
                .iter()
                .for_each(|(name, value)| self.collect_personal_kinds(name, value, kinds)),
            _ => {
                let kind = self.rules.for_path(&self.path).map(|rule| rule.kind);
                let is_personal = |kind: &Kind| matches!(kind, Kind::Name | Kind::Alias | Kind::Date(Shift::Birthday));
                kinds.extend(kind.filter(|kind| is_personal(kind) && !kinds.contains(kind)));
            }
        }
        self.path.pop();
    }

    /// Makes the notes from `first_field` on lose the values of the `second` person too.
    pub(crate) fn add_second_person(&mut self, first_field: usize, second: Option<usize>) {
        let fields = self.fields.iter_mut().skip(first_field);
        fields
            .take_while(|_| second.is_some())
            .for_each(|field| field.second_person = field.second_person.or(second));
    }

    fn person_id_among(&mut self, members: &[(String, Value)], accepts_plain_id: bool) -> Option<String> {
        members.iter().find_map(|(name, value)| {
            self.path.push(name);
            let names_person = || self.rules.for_path(&self.path).is_some_and(|rule| rule.names_person());
            let id = match value {
                Value::Scalar(id) if (accepts_plain_id || !is_named_id(name)) && names_person() => {
                    Some(id.canonical().to_owned())
                }
                Value::Object(fields) if name == "data" => self.person_id_among(fields, accepts_plain_id),
                _ => None,
            };
            self.path.pop();
            id.filter(|id| is_person_id(id))
        })
    }
}
