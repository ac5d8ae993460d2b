//! Handles the members of which the rules do not say whether they describe a stored person.
//!
//! Either guess could be wrong: one shows an erased person, and the other removes somebody else's record. So a new rule
//! set removes such a member. In an earlier one it needs the person's key, and without that, the rest of the record stays.

use crate::document::{Document, Field, MemberName, Part};
use crate::envelopes::{NAME_BYTES_MAX, is_field_of_outcome, is_group_of_people, is_type_of_other_range};
use crate::field_names::{embedded_subject, has_own_ids};
use crate::field_words::field_words;
use crate::groups::{is_group, is_other_person, may_be_other_person};
use crate::implied_owners::Evidence;
use crate::json::Value;
use crate::keys::{KeyVersion, PersonToken};
use crate::name_owners::is_role_at_work;
use crate::notices::NoticeKind;
use crate::person_fields::PersonFields;
use crate::person_ids::is_person_id;
use crate::place::Place;
use crate::planner::Planner;
use crate::record_forms::field_names;
use crate::rules::normalize;
use crate::tokenizer::Tokenizer;
use crate::value_classes::ValueClass;

/// The words for the things in a record that have members or parents of their own, apart from wards and the like.
const ORGANIZATIONS: [&str; 8] = [
    "account",
    "company",
    "coverage",
    "employer",
    "insurance",
    "plan",
    "policy",
    "team",
];
/// The words for people that such things have too.
const PARTS_OF_THINGS: [&str; 5] = ["child", "children", "member", "parent", "partner"];
/// The words for the things in a record that have a name and a diagnosis, as people do.
const FINDINGS: [&str; 6] = ["cause", "concept", "finding", "icd", "indication", "reason"];
/// The most people who share a visit. A longer list is that of a ward.
const ATTENDEES_MAX: usize = 16;

/// Returns whether only its `name` suggests that a member of `parent` is one of the people, as with `owner` and
/// `ward.parent`. `is_record` says whether that parent is certainly somebody's record.
pub(crate) fn may_be_no_person(name: &str, parent: &str, is_record: bool) -> bool {
    match is_record {
        // Some schemas give patients and all other people a table of persons.
        true => has_own_ids(name) || name == "person",
        false => {
            (has_own_ids(name) || PARTS_OF_THINGS.contains(&normalize(name).trim_end_matches('s')))
                && is_organization(parent)
        }
    }
}

fn is_organization(name: &str) -> bool {
    // A `treatment_plan` is none, and describes the people in it.
    let is_known = |word: &String| is_type_of_other_range(word) || ORGANIZATIONS.contains(&word.trim_end_matches('s'));
    let words = field_words(name);
    !words.is_empty() && words.iter().all(is_known)
}

/// Returns whether a member or a type of this name has wards or doctors, and so no visits.
pub(crate) fn is_word_for_ward(name: &str) -> bool {
    let words = field_words(
        Some(name)
            .filter(|name| name.len() <= NAME_BYTES_MAX)
            .unwrap_or_default(),
    );
    let is_ward = |word: &String| is_type_of_other_range(word) || word.trim_end_matches('s') == "unit";
    words.last().is_some_and(is_ward)
        && !words
            .iter()
            .any(|word| ["at", "by", "for", "in", "of", "per"].contains(&&**word))
}

/// The lengths of the planner's lists before an object.
pub(crate) struct Counts {
    people: usize,
    appearances: usize,
    shared_records: usize,
    list_members: usize,
    fields: usize,
    removed_values: usize,
}

/// A member that is removed, because it may describe another stored person. A note may still repeat its values.
pub(crate) struct UndecidedMember {
    /// The person in whose record it is.
    person: Option<usize>,
    fields: Vec<Field>,
    removed_values: Vec<(ValueClass, String)>,
}

impl UndecidedMember {
    /// Returns one for another patient's `name` in the record of `person`, under whose key it must not be stored.
    pub(crate) fn with_name(person: usize, name: &str) -> Self {
        Self {
            person: Some(person),
            fields: Vec::new(),
            removed_values: vec![(ValueClass::Alias, name.to_owned())],
        }
    }
}

impl Tokenizer {
    /// Remembers the values of such members as nobody's. Their person may have been erased, so no token may reveal them.
    pub(crate) fn remember_undecided_values(&mut self, document: &Document) {
        for member in &document.undecided_members {
            self.has_undecided_values = true;
            let owner = member.person.and_then(|person| document.people.get(person));
            let Some(token) = self.token_for_undecided_values(owner.map_or(PersonToken::FIRST, |(token, _)| *token))
            else {
                continue;
            };
            let with_class = |field| Some((self.class_of(field, None)?, field.value.canonical()));
            let mut values: Vec<(ValueClass, &str)> = member.fields.iter().filter_map(with_class).collect();
            values.extend(
                member
                    .removed_values
                    .iter()
                    .map(|(class, value)| (*class, value.as_str())),
            );
            self.known_values.remember(token, None, values.into_iter(), false);
            self.known_values.withhold(token);
        }
    }

    /// Returns the token under which those in the records of `person` are remembered, if any are.
    pub(crate) fn token_for_undecided_values(&self, person: PersonToken) -> Option<PersonToken> {
        self.has_undecided_values
            .then(|| self.keys.person_token(&format!("\0\0\0{person}")))
    }
}

impl Planner<'_> {
    /// Returns whether the object at `place` has such a name, and an `id` that nothing confirms as a stored person's.
    pub(crate) fn has_doubtful_id(&self, fields: &PersonFields<'_, '_>, place: Place<'_>) -> bool {
        place.may_be_no_person && fields.has_only_plain_id() && !fields.has_birthday && !fields.has_unclaimed_patient()
    }

    /// Returns the `id` of an object inside a record that has no surname, but may be another of the people: it is under a
    /// word such as `donor`, or under an unknown one with only fields of a person's record.
    pub(crate) fn id_of_nameless_person<'v>(
        &self,
        members: &[(String, Value)],
        fields: &PersonFields<'v, '_>,
        place: Place<'_>,
    ) -> Option<&'v str> {
        let (id, _) = fields
            .own_ids
            .first()
            .filter(|_| place.person.is_some() && !place.is_fhir)?;
        let has_form_of_person = || {
            place.has_certain_person
                && may_be_other_person(place.name)
                && !is_group(place.name)
                && !(fields.has_name
                    && field_words(place.name)
                        .iter()
                        .any(|word| FINDINGS.contains(&word.trim_end_matches('s'))))
                && self.rules.record_forms.fit_only_person(&field_names(members).collect())
        };
        (self.keys.version() == KeyVersion::Two
            && fields.has_only_plain_id()
            && !(fields.has_personal_name || fields.has_birthday)
            && (fields.has_kept_value || members.iter().any(|(name, _)| self.rules.have_note_in(name)))
            && is_person_id(id)
            && !is_role_at_work(place.name)
            && (is_other_person(place.name) || has_form_of_person()))
        .then_some(*id)
    }

    /// Returns whether the object at `place` is like an insurance, and would be somebody's only because of its `member`.
    pub(crate) fn has_doubtful_member(&self, members: &[(String, Value)], place: Place<'_>) -> bool {
        let objects = members.iter().filter(|(_, value)| value.is_object());
        let mut words = objects.filter_map(|(name, _)| embedded_subject(name));
        place.has_certain_person
            && words.next().is_some_and(|(word, _)| word == "member")
            && words.next().is_none()
            && is_organization(place.name)
            && self
                .rules
                .for_column("member.id")
                .is_some_and(|rule| rule.is_plain_person_id())
    }

    /// Returns whether an object with a list of people may be their visit. A session or a case can have a name too, so only
    /// its parent or its type can say that it is a ward.
    pub(crate) fn may_be_visit(
        &self,
        members: &[(String, Value)],
        fields: &PersonFields<'_, '_>,
        place: Place<'_>,
    ) -> bool {
        let is_ward = || {
            let is_type = |(name, _): &&(String, Value)| name == "type" || name == "__typename";
            let mut types = members.iter().filter(is_type).filter_map(|(_, value)| value.as_text());
            place.is_among_wards
                || types.any(is_word_for_ward)
                || self.is_request(Evidence::Staff)
                || self.is_request(Evidence::Nobody)
        };
        fields.has_id
            && place.person.is_none()
            && self.keys.stores_people()
            && !fields.has_birthday
            && members.iter().any(|(name, _)| is_group_of_people(name))
            && (!fields.has_name || !fields.has_personal_name && !is_ward())
    }

    /// Returns whether the object at `place` has a doubtful member, and no birthday confirms that as one of the people.
    pub(crate) fn has_undecided_member(&mut self, members: &[(String, Value)], place: Place<'_>) -> bool {
        let lacks_birthday = |(name, value): &(String, Value)| {
            embedded_subject(name).is_some()
                && self
                    .person_fields_in(name, value)
                    .is_some_and(|fields| !fields.has_birthday)
        };
        members.iter().any(lacks_birthday) && self.has_doubtful_member(members, place)
    }

    /// Returns whether any of the `people` is not the one in whose record `place` is.
    pub(crate) fn has_other_person<'p>(&self, mut people: impl Iterator<Item = &'p usize>, place: Place<'_>) -> bool {
        let token_of = |person: usize| self.people.get(person).map(|(token, _)| *token);
        people.any(|person| token_of(*person) != place.person.and_then(token_of))
    }

    pub(crate) fn counts(&self) -> Counts {
        Counts {
            people: self.people.len(),
            appearances: self.appearances.len(),
            shared_records: self.shared_records.len(),
            list_members: self.list_members.len(),
            fields: self.fields.len(),
            removed_values: self.removed_values.len(),
        }
    }

    /// Forgets the people of an object whose members have not been planned yet.
    pub(crate) fn forget_people_after(&mut self, counts: &Counts) {
        self.people.truncate(counts.people);
        self.appearances.truncate(counts.appearances);
        self.shared_records.truncate(counts.shared_records);
        self.list_members.truncate(counts.list_members);
    }

    /// Removes the object at `place`, which began at these `counts`. It either `has_doubtful_id`, or its `member` has.
    pub(crate) fn remove_undecided(&mut self, place: Place<'_>, has_doubtful_id: bool, counts: &Counts) -> Part {
        self.appearances.truncate(counts.appearances);
        let mut fields = self.fields.split_off(counts.fields.min(self.fields.len()));
        // Only a person's own name is also looked for in other spellings, so treat these names as such.
        fields.iter_mut().for_each(|field| field.is_about_other = false);
        let removed_values = self
            .removed_values
            .split_off(counts.removed_values.min(self.removed_values.len()));
        self.undecided_members.push(UndecidedMember {
            person: place.person,
            fields,
            removed_values: removed_values
                .into_iter()
                .map(|(_, class, value)| (class, value))
                .collect(),
        });
        let owner = if has_doubtful_id {
            place.printable_name()
        } else {
            "member"
        };
        self.notices.add(NoticeKind::UndecidedId, &format!("{owner}.id"));
        self.notices.add_removed(place.printable_name());
        Part::Removed
    }

    /// Makes the `members` that belong to nobody need the keys of the people who may have attended their visit.
    pub(crate) fn guard_members(&self, members: &mut [(MemberName, Part)], mut attendees: Vec<usize>) {
        attendees.dedup();
        if attendees.is_empty() || attendees.len() > ATTENDEES_MAX {
            return;
        }
        let describes_visit = |position: usize, _| {
            self.fields.get(position).is_some_and(|field| {
                field.person.is_none()
                    && !field.is_guarded
                    && !field.describes_page()
                    && !matches!(field.value.as_str(), "ok" | "success" | "true" if is_field_of_outcome(&field.rule.field))
            })
        };
        for (_, part) in members {
            if !part.has_records() && part.has_field_outside(&|_| true, false, &describes_visit) {
                let member = Part::record(attendees.iter().copied(), std::mem::replace(part, Part::Removed));
                *part = Part::Doubtful(Box::new(member));
            }
        }
    }
}
