//! Notes the writes that give a record or its note to another person. A later run would look for the new person's values in
//! that note, and so would show the first one's.

use std::collections::BTreeSet;

use symbolon_tokenizer::field_names::{
    is_shared_by_people, is_word_for_patient, is_word_for_person, is_word_for_relative, refers_to_relative,
};
use symbolon_tokenizer::json::Value;
use symbolon_tokenizer::{PersonToken, Rules, field_words, is_second_id};

use super::FieldChecker;
use super::replacements::has_own_value;
use crate::named_people::{Reach, StoredValue, has_things};
use crate::replaced_members::has_id;

/// What the end of a request's path does with a record.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    None,
    /// Anything with one visit or the like, as `/visits/7/close` does.
    Unknown,
    /// It moves or copies it, as `/visits/7/transfer` and `/patients/7/relationships/visits` do.
    Move,
}

impl Action {
    pub(super) fn of_path(path: &str) -> Self {
        let segments: Vec<&str> = path.trim_end_matches('/').rsplit(['/', ':']).take(3).collect();
        let has_other_people =
            |action: &str| is_word_for_person(action) || ["attendees", "participants"].contains(&action);
        match *segments {
            [_, "relationships", _] | ["$ref", ..] => Self::Move,
            [action, ..] if is_move(action) => Self::Move,
            [key, action, _] if has_id(key) && is_move(action) => Self::Move,
            [action, ..] if action.ends_with('s') && has_other_people(action) => Self::None,
            [_, key, name] if has_id(key) && has_things(name) && !is_shared_by_people(name) => Self::Unknown,
            _ => Self::None,
        }
    }
}

/// What a request says about the people of the records that it changes.
#[derive(Default)]
pub(crate) struct OwnerChanges {
    /// Whether it stores a person's id in a record that exists, or in the copy of one.
    sets_owner: bool,
    /// Those people, as far as it states their ids.
    new_owners: BTreeSet<PersonToken>,
    /// Whether that record is known to be another person's, or may be anybody's.
    has_other_owner: bool,
    /// The people whom it names only as relatives or contacts.
    relatives: BTreeSet<PersonToken>,
}

impl OwnerChanges {
    /// Returns whether a record gets another person. The request names these `people`, or has the keys of their records.
    pub(crate) fn has_any(&self, people: &BTreeSet<PersonToken>) -> bool {
        let people = &(people - &self.relatives) | &self.new_owners;
        self.has_other_owner || self.sets_owner && people.len() > 1
    }

    /// Returns whether the request stores a person's id in a record that exists.
    pub(crate) fn has_new_owner(&self) -> bool {
        self.sets_owner && !self.new_owners.is_empty()
    }

    pub(crate) fn new_owners(&self) -> impl Iterator<Item = PersonToken> {
        self.new_owners.iter().copied()
    }
}

impl FieldChecker<'_> {
    /// Notes a `text` that goes to `field`, if that says whose a record is.
    pub(super) fn note_owner(&mut self, field: &str, text: &str) {
        // An upsert has the fields for a new record under `create`.
        if !self.may_change_owner() || self.path.iter().any(|name| name == "create") {
            return;
        }
        // In a list, each item can be about another person without moving anything.
        if !self.is_in_bulk || self.action == Action::Move {
            self.note_stated_owner(field, text);
        }
        if !self.is_in_bulk || self.action == Action::Move || self.is_for_person {
            self.note_key_in_relation(field, text);
        }
    }

    fn note_stated_owner(&mut self, field: &str, text: &str) {
        let is_change = self.found.may_update || self.action == Action::Move;
        let rules = self.tokenizer.rules();
        let is_patient = |name: &str| is_word_for_patient(name) && rules.cover_people(name);
        let is_reference = rules.is_own_key(field) && self.path.iter().any(|name| is_patient(name));
        let text = text.trim_matches(['"', '\'']);
        // In a query, the field can have a condition such as `in.(7,8)`.
        let is_id = !text.is_empty() && text.chars().all(is_in_id);
        let has_owner = is_owner_field(field, rules) || is_patient(field) && !is_second_id(field) || is_reference;
        let has_other_person = || {
            self.path
                .iter()
                .map(String::as_str)
                .chain([field])
                .any(names_other_person)
        };
        let may_be_owner = self.action == Action::Move
            || is_change && !has_other_person()
            || text.contains("Patient/")
            || ["for", "subject"].contains(&field);
        // APIs have many ways to set a relation, as with `Patient/…` or in an object with a `type` and an `id`.
        let may_be_relation = !text.contains([' ', ','])
            && (has_owner
                || may_be_owner && (!rules.have_rule_for(field) || rules.is_own_key(field) || field == "reference"));
        let mut words = text.split(|sign| !is_in_id(sign)).filter(|_| may_be_relation);
        let stated_id = (is_id && has_owner).then_some(text);
        if let Some(id) = stated_id.or_else(|| words.find(|word| self.notes.stands_for_person(word))) {
            let (person, is_relative) = (self.notes.person_with_id(id), self.is_in_relative());
            let changes = &mut self.found.owner_changes;
            changes.sets_owner |= !is_relative && is_change;
            match is_relative {
                true => changes.relatives.insert(person),
                false => changes.new_owners.insert(person),
            };
        }
    }

    /// Notes the key of a visit in a `text`, because a relation can be set from the patient's side too, as with `visit_ids`.
    fn note_key_in_relation(&mut self, field: &str, text: &str) {
        let (rules, is_change) = (
            self.tokenizer.rules(),
            self.found.may_update || self.action == Action::Move,
        );
        let has_visits = |name: &String| {
            has_things(name) && !is_shared_by_people(name.trim_end_matches("_ids").trim_end_matches("_id"))
        };
        let is_in_relation = self.path.iter().any(has_visits) || self.action == Action::Move && rules.is_own_key(field);
        let mut keys = text
            .split(|sign| !is_in_id(sign))
            .filter(|_| is_change && is_in_relation && !text.contains(' '));
        self.found.owner_changes.sets_owner |= keys.any(|key| self.notes.was_shown_for_one_person(key));
    }

    /// Notes the people in a `path` such as `/patients/7/merge/8`.
    pub(super) fn note_owners_in_path(&mut self, path: &str) {
        let ids = path.split('/').filter(|segment| self.notes.stands_for_person(segment));
        let people: Vec<PersonToken> = ids.map(|id| self.notes.person_with_id(id)).collect();
        if people.len() > 1 && Action::of_path(path) == Action::Move {
            self.found.owner_changes.sets_owner = true;
            self.found.owner_changes.new_owners.extend(people);
        }
    }

    /// Checks the `members` of an object in a list, which have both the key of a record and its person.
    pub(super) fn check_owner_of_record(&mut self, members: &[(String, Value)]) {
        if self.is_in_bulk && self.may_change_owner() && !self.is_in_relative() {
            self.found.owner_changes.has_other_owner |= self.notes.has_key_of_other_person(members);
        }
    }

    /// Notes the `values` of an SQL statement that change a person field, or that fill it beside a copied note.
    pub(super) fn note_owners_in_sql(&mut self, values: &[StoredValue]) {
        let rules = self.tokenizer.rules();
        let copies_note = values.iter().any(|value| {
            value.column.as_deref().is_some_and(|column| self.has_note(column))
                && value
                    .sources
                    .iter()
                    .any(|(source, _)| rules.have_hidden_values_in(source))
        });
        for value in values {
            let is_null = value.sources.is_empty() && value.literals == ["NULL"];
            let is_copied = |(source, _): &(String, bool)| rules.name_person(source) || rules.is_own_key(source);
            if value
                .column
                .as_deref()
                .is_some_and(|column| is_owner_field(column, rules))
                && !is_null
                && (value.is_update || copies_note && !value.sources.iter().any(is_copied))
            {
                let ids = value.literals.iter().filter(|_| value.sources.is_empty());
                self.found
                    .owner_changes
                    .new_owners
                    .extend(ids.map(|id| self.notes.person_with_id(id)));
                self.found.owner_changes.sets_owner = true;
                let is_computed = !value.sources.is_empty() && !has_own_value(value);
                self.found.owner_changes.has_other_owner |= value.reach == Reach::Any || value.is_update && is_computed;
            }
        }
    }

    fn may_change_owner(&self) -> bool {
        (self.found.may_update || self.action != Action::None) && self.is_in_stored_value()
    }

    pub(super) fn is_in_stored_value(&self) -> bool {
        !(self.is_in_read
            || self.is_in_condition
            || self.may_be_search
            || self.is_in_query && self.found.selection.is_deletion)
    }

    fn is_in_relative(&self) -> bool {
        self.path
            .iter()
            .any(|name| is_word_for_relative(name) || refers_to_relative(name) || name.contains("contact"))
    }
}

/// Returns whether a field is like `patient_id`. A record number does not count, because correcting it moves nothing.
fn is_owner_field(field: &str, rules: &Rules) -> bool {
    rules.name_person(field)
        && !rules.is_own_key(field)
        && (!is_second_id(field) || rules.is_only_person_field(field) && !rules.name_person("id"))
}

/// Returns whether a member such as `referred_by` or `guarantor_id` has another person than its record's.
fn names_other_person(name: &str) -> bool {
    const ROLES: &str = "author by carer cc companion donor duplicate guarantor holder household interpreter merged payer \
                         recipient referrer referring subscriber with witness";
    field_words(name)
        .iter()
        .any(|word| ROLES.split(' ').any(|role| role == word))
}

/// Returns whether the name of an `action`, a tool or a mutation is like `transfer` or `changePatient`.
pub(crate) fn is_move(action: &str) -> bool {
    const VERBS: &str = "assign clone copy duplicate merge move reassign relink transfer";
    /// These only describe such an action, or give a record to somebody else than a patient.
    const NOUNS: &str = "bed check doctor find history log nurse preview request requests room search status ward";
    let words = field_words(action);
    let has = |list: &str| words.iter().any(|word| list.split(' ').any(|other| other == word));
    has(VERBS) && !has(NOUNS) || has("change set switch") && has("customer owner patient subject")
}

fn is_in_id(sign: char) -> bool {
    sign.is_alphanumeric() || sign == '-'
}
