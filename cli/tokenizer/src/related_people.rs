//! Finds the other people in a record, whose values its notes must lose too.

use std::sync::Arc;

use crate::document::Field;
use crate::field_names::{is_word_for_relative, refers_to_relative};
use crate::keys::PersonToken;
use crate::planner::Planner;
use crate::rules::Kind;

/// The number of other people whose values are looked for in a note outside FHIR.
const RELATED_PEOPLE_MAX: usize = 16;

impl Planner<'_> {
    /// Relates the notes of `person` to the people whose ids are in the same record, such as a mother. The record's fields
    /// begin at `first_field`.
    pub(crate) fn note_related_people(&mut self, first_field: usize, person: Option<usize>) {
        let Some((own_token, own_id)) = person.and_then(|person| self.people.get(person)) else {
            return;
        };
        let fields = self.fields.get_mut(first_field..).unwrap_or_default();
        // The id of a doctor or a visit can equal an unrelated patient's.
        let has_id_of_person = |field: &Field| match field.kind {
            Kind::Person(_) if field.rule.is_plain_person_id() => field.is_in_own_record,
            Kind::Person(_) => true,
            Kind::OtherPerson => refers_to_relative(&field.rule.field) || is_word_for_relative(&field.rule.field),
            _ => false,
        };
        let other_ids = fields
            .iter()
            .filter(|field| !field.is_fhir && has_id_of_person(field))
            .map(|field| field.value.canonical())
            .filter(|id| id != own_id);
        let mut ids = Vec::new();
        for id in other_ids {
            if ids.len() < RELATED_PEOPLE_MAX && !ids.contains(&id) {
                ids.push(id);
            }
        }
        if ids.is_empty() || fields.iter().all(|field| field.kind != Kind::Text) {
            return;
        }
        let token_of = |id: &str| self.keys.person_token(self.keys.linked_id(id).unwrap_or(id));
        let related: Arc<[PersonToken]> = ids.into_iter().map(token_of).collect();
        // The notes get a number of their own, which neither earlier nor later fields have.
        let number = self.resource_count + 1;
        self.resource_count += 2;
        for field in fields {
            let owner = field.person.and_then(|person| self.people.get(person));
            if field.kind == Kind::Text && !field.is_fhir && owner.is_some_and(|(token, _)| token == own_token) {
                // A visit's own people matter more than those of the record around it.
                match self.mentioned_patients.get_mut(&field.resource) {
                    Some(inner) => {
                        let outer = related.iter().filter(|token| !inner.contains(token));
                        *inner = inner.iter().chain(outer).copied().take(RELATED_PEOPLE_MAX).collect();
                    }
                    None => field.resource = number,
                }
            }
        }
        self.mentioned_patients.insert(number, related);
    }
}
