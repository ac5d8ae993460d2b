//! Finds the other people in a record, whose values its notes must lose too.

use std::sync::{Arc, OnceLock};

use crate::document::Field;
use crate::field_names::{is_word_for_relative, refers_to_relative};
use crate::keys::PersonToken;
use crate::person_ids::{ids_in_cell, is_person_id, is_placeholder_id, usual_spelling};
use crate::planner::Planner;
use crate::rules::{Kind, PersonForm, Rules};

/// The number of other people whose values are looked for in a note outside FHIR.
const RELATED_PEOPLE_MAX: usize = 16;

/// The people whose ids are in one record.
pub(crate) struct RelatedPeople {
    people: Vec<RelatedPerson>,
    /// Those of the record around it.
    outer: OnceLock<Arc<Self>>,
}

pub(crate) struct RelatedPerson {
    /// The tokens for the id as it is written, and for its usual spelling.
    pub(crate) spellings: [PersonToken; 2],
    /// Whether the id is certainly another person's. A second id of the same person has never had a name.
    pub(crate) is_relative: bool,
}

impl RelatedPeople {
    /// Returns the people other than `own`, beginning with those of the innermost record.
    pub(crate) fn beside(&self, own: Option<PersonToken>) -> Vec<&RelatedPerson> {
        let records = std::iter::successors(Some(self), |record| record.outer.get().map(AsRef::as_ref));
        let mut others: Vec<&RelatedPerson> = Vec::new();
        for person in records.flat_map(|record| &record.people) {
            let is_new = others.iter().all(|other| other.spellings != person.spellings);
            if is_new && others.len() < RELATED_PEOPLE_MAX && Some(person.spellings[0]) != own {
                others.push(person);
            }
        }
        others
    }

    fn put_inside(self: &Arc<Self>, outer: &Arc<Self>) {
        if !Arc::ptr_eq(self, outer) {
            self.outer.get_or_init(|| Arc::clone(outer)).put_inside(outer);
        }
    }
}

impl Planner<'_> {
    /// Relates the notes in the record of `person` to the people whose ids it has, such as a mother. Its fields begin at
    /// `first_field`.
    pub(crate) fn note_related_people(&mut self, first_field: usize, person: Option<usize>) {
        let Some((own_token, own_id)) = person.and_then(|person| self.people.get(person)) else {
            return;
        };
        let fields = self.fields.get_mut(first_field..).unwrap_or_default();
        let is_note = |field: &Field| field.kind == Kind::Text && !field.is_fhir;
        if !fields.iter().any(is_note) {
            return;
        }
        let mut ids = other_ids(fields, own_id);
        if ids.is_empty() {
            return;
        }
        // The people in a longer list are no family, and have nothing to do with each other.
        let is_family = ids.len() <= RELATED_PEOPLE_MAX;
        ids.push((own_id, false));
        let token_of = |id: &str| self.keys.person_token(self.keys.linked_id(id).unwrap_or(id));
        let to_person = |(id, is_relative): (&str, bool)| RelatedPerson {
            spellings: [id, usual_spelling(id).as_deref().unwrap_or(id)].map(token_of),
            is_relative,
        };
        let related = Arc::new(RelatedPeople {
            people: ids.into_iter().map(to_person).collect(),
            outer: OnceLock::new(),
        });
        for field in fields.iter_mut().filter(|field| is_note(field)) {
            let owner = field.person.and_then(|person| self.people.get(person));
            if is_family || owner.is_some_and(|(token, _)| token == own_token) {
                field
                    .related_people
                    .get_or_insert_with(|| Arc::clone(&related))
                    .put_inside(&related);
            }
        }
    }
}

/// Returns whether the `rules` have a field for the id of a relative.
pub(crate) fn has_relatives(rules: &Rules) -> bool {
    let mut fields = rules.iter().map(|rule| &rule.field);
    fields.any(|field| refers_to_relative(field) || is_word_for_relative(field))
}

/// Returns the first ids of other people among `fields`, one beyond the limit, each with whether it is a relative's.
fn other_ids<'f>(fields: &'f [Field], own_id: &str) -> Vec<(&'f str, bool)> {
    // Under `person keep`, a relative's id needs the kind `keep` in order to join.
    let joining_kind = fields.iter().find_map(|field| match field.kind {
        Kind::Person(PersonForm::Keep) => Some(Kind::Keep),
        Kind::Person(PersonForm::Number) => Some(Kind::Number),
        _ => None,
    });
    let mut ids: Vec<(&str, bool)> = Vec::new();
    for field in fields.iter().filter(|field| !field.is_fhir) {
        let name = &field.rule.field;
        // The id of a doctor or a visit can equal an unrelated patient's.
        let is_relative = match field.kind {
            Kind::Person(_) if field.value.canonical() == own_id => continue,
            Kind::Person(_) if field.rule.is_plain_person_id() && !field.is_in_own_record => continue,
            Kind::Person(_) => refers_to_relative(name),
            Kind::OtherPerson if refers_to_relative(name) || is_word_for_relative(name) => true,
            kind if Some(kind) == joining_kind && refers_to_relative(name) => true,
            _ => continue,
        };
        let mut items = ids_in_cell(field.value.canonical());
        items.extend(items.is_empty().then(|| field.value.canonical()));
        for id in items
            .into_iter()
            .filter(|id| *id != own_id && is_person_id(id) && !is_placeholder_id(id))
        {
            if ids.len() > RELATED_PEOPLE_MAX {
                return ids;
            }
            if ids.iter().all(|(other, _)| *other != id) {
                ids.push((id, is_relative));
            }
        }
    }
    ids
}
