//! Keeps one person's values out of the notes of another. A later run looks only for those of a note's own person.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use symbolon_tokenizer::field_names::{is_shared_by_people, is_word_for_patient};
use symbolon_tokenizer::json::Value;
use symbolon_tokenizer::{
    PersonToken, RestoredValue, Tokenizer, field_words, find_tokens, id_in_link, in_original_case, is_name_token,
    is_second_id, with_plain_hyphens, with_usual_prefixes,
};

use crate::named_people::{PEOPLE_MAX, Reach, has_things};

/// The length beyond which the name of a member is not that of a key.
const KEY_BYTES_MAX: usize = 64;

/// The people in whose records the run has shown the stand-ins of a request.
#[derive(Default)]
pub(crate) struct RecordOwners {
    /// For each stand-in that was in the records of only one person, that person.
    only: BTreeMap<String, PersonToken>,
    /// The same for those of a few people. Two tables that count from 1 have the same keys.
    possible: BTreeMap<String, Vec<PersonToken>>,
}

impl RecordOwners {
    pub(crate) fn insert(&mut self, stand_in: &str, owners: Vec<PersonToken>) {
        match *owners {
            [] => {}
            [owner] => drop(self.only.insert(in_original_case(stand_in), owner)),
            _ => drop(self.possible.insert(in_original_case(stand_in), owners)),
        }
    }

    pub(crate) fn people(&self) -> impl Iterator<Item = PersonToken> {
        self.only.values().copied()
    }

    pub(crate) fn get(&self, stand_in: &str) -> Option<PersonToken> {
        self.only.get(&in_original_case(stand_in)).copied()
    }

    /// Returns the people in whose records `stand_in` was shown, unless those are many.
    pub(crate) fn possible_owners(&self, stand_in: &str) -> Vec<PersonToken> {
        let several = self.possible.get(&in_original_case(stand_in)).into_iter().flatten();
        several.copied().chain(self.get(stand_in)).collect()
    }
}

/// What the notes of a request would get.
#[derive(Default)]
pub(crate) struct WrittenNotes {
    /// The people whose values they have.
    people: BTreeSet<PersonToken>,
    /// The same for the notes whose own record does not say whose it is.
    unpaired_people: BTreeSet<PersonToken>,
    /// The people whose records the whole request selects by their keys.
    selected_people: BTreeSet<PersonToken>,
    /// The stand-ins of those values. They select no record.
    stand_ins: BTreeSet<String>,
    /// Whether a record says whose it is, and its note has somebody else's value.
    has_mismatch: bool,
    /// Whether any of them is certainly no search term.
    pub(crate) are_stored: bool,
    /// The records that may get the notes.
    reach: Reach,
}

/// Why the notes of a request must not be stored.
pub(crate) enum NoteRisk {
    /// A note may get a value of somebody else than its person.
    OtherPerson,
    /// A note has a person's value, and goes to a record whose person is not known.
    UnknownPerson,
}

impl WrittenNotes {
    pub(crate) fn are_empty(&self) -> bool {
        self.people.is_empty()
    }

    /// Notes that the request stores values in records of this `reach`.
    pub(crate) fn extend_reach(&mut self, reach: Reach) {
        self.reach = self.reach.max(reach);
    }

    /// Returns why the notes must not be stored. The request has `named` some people, and has this `path`.
    pub(crate) fn risk(&self, named: BTreeSet<PersonToken>, path: &str, owners: &RecordOwners) -> Option<NoteRisk> {
        let segments = || path.split('/');
        let has_other_record = segments().zip(segments().skip(1)).any(|(name, id)| {
            owners
                .get(id)
                .is_some_and(|owner| has_things(name) && self.people.iter().any(|person| *person != owner))
        });
        let has_other_record = has_other_record
            || !self.selected_people.is_empty() && self.selected_people.union(&self.people).nth(1).is_some();
        let named = match named.is_empty() {
            true => segments().filter_map(|segment| owners.get(segment)).collect(),
            false => named,
        };
        if self.has_mismatch || has_other_record || !named.is_empty() && !self.people.is_subset(&named) {
            return Some(NoteRisk::OtherPerson);
        }
        let others = owners
            .only
            .iter()
            .filter(|(stand_in, _)| !self.stand_ins.contains(*stand_in));
        let candidates = [named, others.map(|(_, owner)| *owner).collect()];
        let selected = candidates.into_iter().find(|people| !people.is_empty());
        match selected {
            _ if self.unpaired_people.is_empty() => None,
            None => (self.are_stored || self.reach == Reach::Any).then_some(NoteRisk::UnknownPerson),
            // Among several people, any of them may get the note.
            Some(people) => (self.reach == Reach::Any || people.len() > 1 || !self.unpaired_people.is_subset(&people))
                .then_some(NoteRisk::OtherPerson),
        }
    }
}

/// Pairs the notes of a request with the people of their records.
pub(crate) struct NoteChecker<'a> {
    tokenizer: &'a Tokenizer,
    /// The values that the request has in place of stand-ins, by those.
    values: HashMap<&'a str, &'a str>,
    owners: &'a RecordOwners,
}

impl<'a> NoteChecker<'a> {
    pub(crate) fn new(tokenizer: &'a Tokenizer, restored: &'a [RestoredValue], owners: &'a RecordOwners) -> Self {
        let values = restored.iter().map(|restored| (restored.stand_in(), restored.value()));
        Self {
            tokenizer,
            values: values.collect(),
            owners,
        }
    }

    /// Returns the people whose record an object with these `members` is: those in its person fields, and those in
    /// whose records the run has shown its `id` or its `visit_id`. A request can be wrong about the first.
    pub(crate) fn people_of_record(&self, members: &[(String, Value)]) -> BTreeSet<PersonToken> {
        let mut people = self.people_in_person_fields(members);
        people.extend(self.owners_of_keys(members, !people.is_empty()));
        people
    }

    /// Returns whether the run has shown the `id` among `members` in the record of somebody else than they name.
    pub(crate) fn has_key_of_other_person(&self, members: &[(String, Value)]) -> bool {
        let stated = self.people_in_person_fields(members);
        !stated.is_empty()
            && self
                .owners_of_keys(members, true)
                .iter()
                .any(|owner| !stated.contains(owner))
    }

    /// Notes whose records the `members` at the top of a body or a query select, even if a note inside says otherwise.
    pub(crate) fn note_selected_records(&self, members: &[(String, Value)], notes: &mut WrittenNotes) {
        notes.selected_people.extend(self.owners_of_keys(members, true));
    }

    /// Returns the people in whose records the run has shown the keys among `members`. If the request `has_person`, a key
    /// that others can share does not count.
    fn owners_of_keys(&self, members: &[(String, Value)], has_person: bool) -> Vec<PersonToken> {
        // Another patient can have had the same drug, or be the parent.
        let may_be_shared =
            |name: &str| matches!(&*field_words(name), [.., noun, _] if noun == "parent" || is_shared_by_people(noun));
        let is_reference = |name: &str, key: &Value| {
            name == "ids"
                || matches!(key, Value::Scalar(_))
                    && name.len() <= KEY_BYTES_MAX
                    && has_things(name)
                    && !is_shared_by_people(name)
                    && !self.tokenizer.rules().have_note_in(name)
        };
        let keys = members.iter().filter(|(name, key)| {
            !self.values.is_empty()
                && (self.is_key(name) || is_reference(name, key))
                && !(has_person && may_be_shared(name))
        });
        let keys = keys.flat_map(|(_, key)| ids_in(key)).filter(|key| !is_name_token(key));
        keys.filter_map(|key| self.owners.get(key)).collect()
    }

    fn people_in_person_fields(&self, members: &[(String, Value)]) -> BTreeSet<PersonToken> {
        let rules = self.tokenizer.rules();
        let has_person = |(name, value): &&(String, Value)| {
            let is_reference = !matches!(value, Value::Scalar(_))
                && (name == "subject" || is_word_for_patient(name) && rules.cover_people(name));
            is_reference || rules.name_person(name) && !rules.is_own_key(name)
        };
        let members = || members.iter().filter(|_| !self.values.is_empty());
        let ids = members().filter(has_person).flat_map(|(_, value)| ids_in(value));
        let ids: Vec<&str> = ids.collect();
        let people: BTreeSet<PersonToken> = ids.iter().map(|id| self.person_with_id(id)).collect();
        if members().filter(has_person).any(|(name, _)| is_second_id(name)) {
            // A record number that the run has shown beside one of the other ids is the same person's.
            let owner_of = |id: &&str| self.owners.get(id).filter(|owner| people.contains(owner));
            return ids
                .iter()
                .map(|id| owner_of(id).unwrap_or_else(|| self.person_with_id(id)))
                .collect();
        }
        people
    }

    /// Returns whether a field such as `id` or `visit_id` has the id of a record.
    pub(crate) fn is_key(&self, name: &str) -> bool {
        const RECORDS: [&str; 7] = ["case", "chart", "document", "file", "parent", "record", "ticket"];
        let refers_to_record = || match &*field_words(name) {
            [.., noun, last] if last == "id" || last == "ids" => RECORDS.contains(&noun.as_str()) || has_things(noun),
            _ => name.to_ascii_lowercase().ends_with("id") && has_things(name),
        };
        self.tokenizer.rules().is_own_key(name) || name.len() <= KEY_BYTES_MAX && refers_to_record()
    }

    /// Returns whether `stand_in` is the token or the integer of a person's id.
    pub(crate) fn stands_for_person(&self, stand_in: &str) -> bool {
        let person = self
            .values
            .get(stand_in)
            .map(|id| self.tokenizer.keys().person_token(id));
        person.is_some_and(|person| person.to_string() == stand_in || person.integer() == stand_in)
    }

    pub(crate) fn was_shown_for_one_person(&self, stand_in: &str) -> bool {
        self.owners.get(stand_in).is_some()
    }

    pub(crate) fn person_with_id(&self, id: &str) -> PersonToken {
        let own_id = self.tokenizer.person_with(id).or(self.values.get(id).copied());
        self.tokenizer.keys().person_token(own_id.unwrap_or(id))
    }

    /// Adds what a `note` has to `notes`. It is in a record of these people, unless there are none.
    pub(crate) fn check(&self, note: &str, record_people: &BTreeSet<PersonToken>, notes: &mut WrittenNotes) {
        let note = with_plain_hyphens(note);
        let note = with_usual_prefixes(&note);
        let tokens = find_tokens(&note).map(|range| in_original_case(&note[range]));
        let has_digits = note.contains(char::is_numeric);
        // Numbers precede tokens in this order.
        let numbers = self
            .owners
            .only
            .keys()
            .take_while(|stand_in| has_digits && !stand_in.starts_with("TKN"));
        let numbers = numbers.take(PEOPLE_MAX).filter(|number| note.contains(*number));
        for stand_in in tokens.chain(numbers.cloned()) {
            let person = match self.tokenizer.person_with(&stand_in) {
                _ if is_name_token(&stand_in) => stand_in.parse().ok(),
                Some(id) => Some(self.tokenizer.keys().person_token(id)),
                None => self.owners.get(&stand_in),
            };
            let Some(person) = person else { continue };
            notes.people.insert(person);
            notes.stand_ins.insert(stand_in);
            notes.unpaired_people.extend(record_people.is_empty().then_some(person));
            notes.has_mismatch |= record_people.iter().any(|owner| *owner != person);
        }
    }
}

/// Returns the ids in a value such as `7`, `[7, 8]`, `{"id": 7}` or `{"reference": "Patient/7"}`.
fn ids_in(value: &Value) -> Vec<&str> {
    let id = match value {
        Value::Scalar(id) => Some(id_in_link(id.canonical()).unwrap_or(id.canonical())),
        Value::Array(items) => return items.iter().flat_map(ids_in).collect(),
        value if let Some(reference) = value.member("reference") => reference.as_text().and_then(id_in_link),
        value => {
            return value
                .member("id")
                .or(value.member("data"))
                .map(ids_in)
                .unwrap_or_default();
        }
    };
    id.into_iter().filter(|id| !["", "0", "-1"].contains(id)).collect()
}
