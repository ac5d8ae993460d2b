//! The part of the first pass that decides whose record an object or a row is, and what must happen if nobody's.

use std::collections::HashSet;
use std::sync::Arc;

use crate::dates::Shift;
use crate::document::{Field, Part};
use crate::envelopes::{
    is_id_of_response, is_no_error, is_type_of_other_range, is_type_of_patients, is_wrapper, stated_type, type_among,
};
use crate::fhir::FhirPlace;
use crate::field_names::{
    has_only_staff, is_foreign_key, is_full_name, is_other_role, is_plain_name, is_subject_of_record,
    is_word_for_patient, is_word_for_person, is_word_for_relative, kind_of_people, precedes_person,
};
use crate::field_words::field_words;
use crate::free_text::REMOVED;
use crate::groups::is_group;
use crate::implied_owners::{Evidence, ImpliedOwner};
use crate::json::{Value, is_identifier, is_number};
use crate::keys::KeyVersion;
use crate::name_owners::{has_other_owner, is_role_at_work};
use crate::notices::NoticeKind;
use crate::person_fields::{PersonFields, is_named_id, is_other_record, single_id};
use crate::person_ids::{has_thousands, id_in_link, ids_in_cell, ids_without_qualifiers, is_person_id};
use crate::place::Place;
use crate::planner::{Planner, type_name};
use crate::record_forms::{FormVerdict, field_names, has_grouped_identity};
use crate::rules::{Kind, Rule, normalize};

/// The people of an object or a row.
#[derive(Default)]
pub(crate) struct Owners {
    /// The person whose key makes the stand-ins, and then those of any other person fields.
    pub(crate) people: Vec<usize>,
    /// Whether the fields called `id` yield to another person field.
    pub(crate) has_record_ids: bool,
    /// Whether the object is a thing, whose `name` is not its person's.
    pub(crate) is_thing: bool,
    /// Whether the object only refers to its person, so that its names may be a doctor's, a contact's or a test's.
    pub(crate) has_doubtful_names: bool,
    /// Whether that person is a patient, so that a contact or a user is somebody else.
    pub(crate) refers_to_patient: bool,
    /// Whether the object only encloses people's records, as a ward or a message does.
    pub(crate) is_envelope: bool,
    /// Whether the object has the name or the birthday of the first of its `people`.
    pub(crate) is_own_record: bool,
    /// Whether a birthday, a surname or a field such as `patient_id` confirms that person.
    pub(crate) is_certain: bool,
    /// Whether no field of the record names its person, so that it may be somebody else's after all.
    pub(crate) is_implied: bool,
    /// The person whose record this may be instead. Its notes must lose their values too.
    pub(crate) second: Option<usize>,
}

impl Owners {
    /// Returns those of an object whose `id` is nobody's.
    pub(crate) fn of_envelope() -> Self {
        Self {
            has_record_ids: true,
            is_envelope: true,
            ..Self::default()
        }
    }

    /// Returns whether the record's member `name` may have another name than that of the first of its `people`.
    pub(crate) fn may_have_other_name(&self, name: &str, value: &Value) -> bool {
        self.is_thing && (is_plain_name(name) || is_full_name(name) || name == "attributes")
            || self.has_doubtful_names
                && !value.is_array()
                && kind_of_people(name).is_none_or(|kind| {
                    self.refers_to_patient && ["contact", "employee", "resident", "user"].contains(&kind)
                })
                && !matches!(value, Value::Object(members) if has_grouped_identity(members))
    }
}

impl<'a> Planner<'a> {
    pub(crate) fn add_person(&mut self, id: &str) -> usize {
        let id = self.keys.linked_id(id).unwrap_or(id);
        if self.people.last().is_none_or(|(_, last_id)| last_id != id) {
            self.people.push((self.keys.person_token(id), id.to_owned()));
        }
        self.appearances.push(self.people.len() - 1);
        self.people.len() - 1
    }

    /// Finds the people of an object or a row. `is_owned` says whether it belongs to a person anyway, as a visit inside a
    /// patient does. Returns `None` if the record must be left out, because an id is damaged or could be a visit's.
    pub(crate) fn find_owners(
        &mut self,
        fields: PersonFields<'_, '_>,
        is_owned: bool,
        implied_owner: Option<ImpliedOwner>,
    ) -> Option<Owners> {
        if let Some(rule) = fields.rounded.filter(|_| self.keys.stores_people()) {
            self.leave_out(NoticeKind::Rounded, &rule.field);
            return None;
        }
        let is_thing = implied_owner.as_ref().is_some_and(|owner| match owner.evidence {
            Evidence::NestedPatient => true,
            Evidence::Things => !fields.has_birthday && !fields.has_personal_name,
            _ => false,
        });
        let generated_key = fields.generated_key.filter(|_| !is_owned && !is_thing);
        if let Some(rule) = fields
            .unreadable
            .or(generated_key)
            .filter(|_| self.keys.stores_people())
        {
            self.leave_out(NoticeKind::Unidentified, &rule.field);
            return None;
        }
        if let Some(name) = fields.only_id_of_other_range()
            && (self.keys.version() == KeyVersion::Two || self.keys.stores_people())
        {
            self.leave_out(NoticeKind::Unidentified, name);
            return None;
        }
        if let Some(name) = fields
            .joined_id()
            .filter(|_| !is_owned && self.keys.version() == KeyVersion::Two)
        {
            self.leave_out(NoticeKind::JoinedIds, name);
            return None;
        }
        // An erasure depends on this, so it holds for the sets of earlier releases too.
        let has_plain_id = fields.has_only_plain_id() && !fields.own_ids.is_empty();
        // A visit whose patient has no id is not the record of the patient with its own id.
        let mut embedded_people = fields.embedded_people.iter();
        if has_plain_id
            && !is_owned
            && implied_owner.is_none()
            && (self.keys.version() == KeyVersion::Two || self.keys.stores_people())
            && let Some((name, _)) =
                embedded_people.find(|(name, _)| is_other_record(name, self.rules, self.keys.version()))
        {
            self.leave_out(NoticeKind::Unidentified, name);
            return None;
        }
        let doubt = match self.requested_people.as_ref().map(|request| request.evidence) {
            Some(Evidence::Accounts) if has_plain_id => Some(NoticeKind::Account),
            Some(Evidence::OtherTable) if has_plain_id => Some(NoticeKind::JoinedIds),
            Some(Evidence::MixedRows) if fields.first_rule().is_some() => Some(NoticeKind::JoinedIds),
            _ => None,
        };
        if let Some(reason) = doubt.filter(|_| !is_owned) {
            self.leave_out(reason, "id");
            return None;
        }
        // An appointment has its patient's name, but an id of its own.
        if let Some(name) = fields
            .patient_name
            .filter(|_| fields.has_only_plain_id() && !fields.own_ids.is_empty())
            && implied_owner
                .as_ref()
                .is_some_and(|owner| owner.evidence == Evidence::UnknownOwner)
            && self.keys.version() == KeyVersion::Two
        {
            self.leave_out(NoticeKind::Unidentified, name);
            return None;
        }
        let is_own_record =
            |owner: &ImpliedOwner| fields.has_name && fields.own_ids.iter().any(|(id, _)| *id == owner.id);
        let mut implied_owner =
            implied_owner.filter(|owner| fields.has_only_plain_id() && !fields.has_birthday && !is_own_record(owner));
        if implied_owner
            .take_if(|owner| owner.evidence == Evidence::UnknownOwner)
            .is_some()
            && self.keys.version() == KeyVersion::Two
            && !fields.has_personal_name
            && !fields.has_name
            && !fields.has_unclaimed_patient()
        {
            return Some(Owners {
                has_record_ids: true,
                ..Owners::default()
            });
        }
        // The sets of earlier releases keep their tokens, and need the keys for both ids instead.
        if let Some(rival) = fields.rival_of_own_id().filter(|_| !is_owned)
            && self.keys.version() == KeyVersion::Two
        {
            match &mut implied_owner {
                Some(owner) if owner.id == rival.id => owner.evidence = Evidence::Things,
                Some(owner) if owner.evidence == Evidence::NestedPatient => {}
                Some(owner) if owner.evidence == Evidence::Things && !rival.is_foreign_key() => {}
                _ => {
                    self.leave_out(NoticeKind::TwoIds, rival.name);
                    return None;
                }
            }
        }
        // An erasure must not depend on the rule for `patient_id`.
        let undecided_patient = fields
            .undecided_patient()
            .filter(|_| !is_owned && self.keys.stores_people());
        let agrees = |owner: &ImpliedOwner| {
            owner.evidence == Evidence::NestedPatient
                || fields.patient_key().is_none_or(|id| id == owner.id)
                || undecided_patient.is_none()
        };
        let implied_owner = implied_owner.filter(agrees).or_else(|| {
            undecided_patient.map(|id| ImpliedOwner {
                id: id.to_owned(),
                evidence: Evidence::Weak,
            })
        });
        if let Some(owners) = implied_owner
            .as_ref()
            .and_then(|owner| self.accept_implied_owner(owner, &fields, is_owned))
        {
            return Some(owners);
        }
        let may_take_patient = undecided_patient.is_some() && !fields.has_alias;
        let mut owners = self.owners_by_rules(fields, is_owned);
        match implied_owner {
            Some(owner) if !owners.people.is_empty() => {
                let second = self.add_person(&owner.id);
                owners.second = Some(second);
                owners.people.push(second);
            }
            Some(owner) if may_take_patient => owners.people.push(self.add_person(&owner.id)),
            _ => {}
        }
        Some(owners)
    }

    /// Finds the people of an object outside FHIR, who may be implied by its request or by its `nested_subject`.
    pub(crate) fn find_owners_of_object(
        &mut self,
        members: &[(String, Value)],
        fields: PersonFields<'_, '_>,
        place: Place<'_>,
        nested_subject: Option<&ImpliedOwner>,
    ) -> Option<Owners> {
        let is_person =
            !place.name.is_empty() && is_word_for_person(place.name) || place.is_among_people && is_wrapper(place.name);
        let stated_type = type_among(members).filter(|_| self.keys.version() == KeyVersion::Two);
        let is_person = is_person || stated_type.is_some_and(is_type_of_patients);
        self.has_typed_patient |= stated_type.is_some_and(is_type_of_patients);
        let is_other_type = self.is_included_other(stated_type, place);
        if is_other_type && fields.has_only_plain_id()
            || self.has_id_of_other_range(&fields, place, nested_subject.is_some())
        {
            return Some(Owners::of_envelope());
        }
        // An object with a surname is a person under any name, unless that is a role in somebody's own record.
        let is_in_wrapper = || !place.is_in_own_record && !place.has_certain_person && !has_other_owner(place.name);
        let has_own_person = fields.has_personal_name && is_in_wrapper() && self.keys.version() == KeyVersion::Two;
        let is_owned = place.person.is_some() && !is_person && !has_own_person;
        if let Some(type_name) = stated_type.filter(|_| !is_owned && !is_person)
            && let Some(owners) = self.owners_of_typed_thing(type_name, members, &fields, nested_subject)
        {
            return Some(owners);
        }
        let outer_owner = self
            .outer_owner
            .as_ref()
            .filter(|_| place.person.is_none() && !is_person);
        // An entry of a doctor's schedule belongs to its patient.
        if let Some(subject) = nested_subject.filter(|subject| subject.evidence == Evidence::NestedPatient)
            && is_owned
            && !fields.has_birthday
            && fields.first_rule().is_none()
            && self.keys.version() == KeyVersion::Two
        {
            return Some(Owners {
                people: vec![self.add_person(&subject.id)],
                is_thing: true,
                is_implied: true,
                second: place.person,
                ..Owners::default()
            });
        }
        let has_id = || !fields.own_ids.is_empty() || members.iter().any(|(name, _)| is_named_id(name));
        let is_among_things = place.is_among_things || outer_owner.is_some_and(ImpliedOwner::has_things);
        let mut implied_owner = nested_subject.or(outer_owner).filter(|_| has_id()).cloned();
        // An order with a `customer` is no customer itself.
        if let Some(owner) = &mut implied_owner
            && nested_subject.is_some()
            && is_among_things
            && !fields.has_name
            && !fields.has_unclaimed_patient()
            && !members
                .iter()
                .any(|(name, _)| kind_of_people(name).is_some_and(|kind| kind.starts_with("emp")))
            && self.keys.version() == KeyVersion::Two
        {
            owner.evidence = Evidence::NestedPatient;
        }
        // JSON:API includes things among their people, and states each one's type.
        let is_thing = |(name, value): &(String, Value)| {
            name == "type"
                && value
                    .as_text()
                    .is_some_and(|text| Evidence::of_name(text) == Evidence::Things)
        };
        let is_included_thing =
            place.name == "included" && self.keys.version() == KeyVersion::Two && members.iter().any(is_thing);
        let is_listed_thing = place.is_among_things && !is_owned && self.keys.version() == KeyVersion::Two;
        let implied_owner = implied_owner.or((is_included_thing || is_listed_thing).then(ImpliedOwner::unknown));
        let implied_owner = implied_owner.and_then(|owner| self.check_owner(owner, members));
        if !is_person && !is_owned && self.is_envelope(&fields, members, implied_owner.is_some()) {
            return Some(Owners::of_envelope());
        }
        let is_named_person = is_person && !has_only_staff(place.name)
            || !fields.has_name && nested_subject.is_some_and(|subject| subject.evidence != Evidence::Weak);
        if place.person.is_none() && !is_person && self.is_thing_with_surname(members, &fields, implied_owner.as_ref())
        {
            self.leave_out(NoticeKind::Unidentified, "id");
            return None;
        }
        if place.person.is_none() && !is_named_person && self.needs_form(&fields) {
            let is_record = place.is_item || is_wrapper(place.name) || place.name == "result";
            let may_be_part = !is_record || nested_subject.is_some() || self.has_inner_identity(members);
            let names = field_names(members).filter(|name| is_identifier(name)).collect();
            match self.judge_form(&names, &fields, implied_owner.as_ref(), may_be_part) {
                FormVerdict::Undecided => {}
                FormVerdict::Thing(owners) => return Some(owners),
                FormVerdict::LeftOut => return None,
            }
        }
        // The `name` in a list of drugs is the drug's, even beside a `patient_id`.
        let is_thing = is_among_things
            && !fields.named_ids.is_empty()
            && !fields.has_birthday
            && self.keys.version() == KeyVersion::Two;
        // A guardian's record has the `patient_id` of their ward, but a name of its own.
        let is_of_relative = self.keys.version() == KeyVersion::Two
            && place.person.is_some()
            && is_word_for_relative(place.name)
            && place
                .person
                .and_then(|person| self.people.get(person))
                .is_some_and(|(_, id)| fields.named_ids.iter().any(|(other, _)| other == id));
        // A rule that keeps the people's ids must not show the login of their account, or the number of their insurance.
        let would_keep_other_id = self.keys.version() == KeyVersion::Two
            && (is_other_role(place.name) && place.person.is_some()
                || place.name.eq_ignore_ascii_case("member") && place.has_certain_person)
            && !fields.has_birthday
            && fields.has_only_plain_id()
            && fields.own_ids.iter().any(|(_, rule)| rule.keeps_values());
        let owners = self.find_owners(fields, is_owned, implied_owner)?;
        Some(Owners {
            has_record_ids: owners.has_record_ids || would_keep_other_id,
            is_thing: owners.is_thing || is_thing,
            has_doubtful_names: owners.has_doubtful_names || is_of_relative,
            ..owners
        })
    }

    /// Makes the record that of `owner`, unless it is too likely to be a person's own.
    fn accept_implied_owner(
        &mut self,
        owner: &ImpliedOwner,
        fields: &PersonFields<'_, '_>,
        is_owned: bool,
    ) -> Option<Owners> {
        let is_thing = owner.evidence == Evidence::Things;
        let is_certain =
            is_thing && !fields.has_personal_name || owner.evidence == Evidence::NestedPatient && !fields.has_name;
        let applies = match self.keys.version() {
            _ if owner.evidence == Evidence::OtherPerson => false,
            // The tokens of these sets must not change.
            KeyVersion::One => is_certain && !fields.has_alias && !fields.own_ids.is_empty(),
            KeyVersion::Two => owner.evidence != Evidence::Weak || !fields.has_name,
        };
        let is_part_of_record = self.has_named_owner() && fields.own_ids.iter().all(|(id, _)| *id != owner.id);
        // The object may be a person after all, whose erasure must apply too.
        let own_ids = fields.own_ids.iter().map(|(id, _)| *id);
        let doubtful_ids = own_ids.filter(|id| !is_certain && !is_owned && is_person_id(id));
        let ids = [&*owner.id].into_iter().chain(doubtful_ids);
        applies.then(|| Owners {
            people: ids.map(|id| self.add_person(id)).collect(),
            has_record_ids: (is_certain || is_part_of_record) && self.keys.version() == KeyVersion::Two,
            is_thing,
            is_implied: owner.evidence != Evidence::NestedPatient,
            is_certain,
            ..Owners::default()
        })
    }

    /// Returns the people in the person fields of a record.
    fn owners_by_rules(&mut self, fields: PersonFields<'_, '_>, is_owned: bool) -> Owners {
        let mut owners = Owners {
            has_record_ids: !fields.named_ids.is_empty(),
            ..Owners::default()
        };
        let is_own_record =
            fields.has_birthday || fields.has_personal_name || fields.has_name && fields.patient_key().is_none();
        // In a table of drugs, `name` is the drug's. It must not pass for the patient's, whose notes would then be shown.
        owners.is_thing = self.keys.version() == KeyVersion::Two
            && fields.has_name
            && !(fields.named_ids.is_empty() || fields.has_birthday)
            && (!fields.has_personal_name || fields.has_full_name && fields.has_id_of_thing)
            && (fields.has_id
                || fields.has_id_of_thing
                || self.rules.have_name_parts()
                // The people have a table of their own, to which this one refers.
                || self.rules.name_person("id") && fields.named_ids.iter().all(|(_, rule)| is_foreign_key(&rule.field)));
        let has_birthdays = || self.rules.have_kind(Kind::Date(Shift::Birthday));
        let refers_to_person = self.keys.version() == KeyVersion::Two
            && !fields.has_birthday
            && !fields.named_ids.is_empty()
            && fields
                .named_ids
                .iter()
                .all(|(_, rule)| is_foreign_key(&rule.field) || is_subject_of_record(&rule.field));
        // The people's own records have a birthday, or their id in `id`.
        owners.has_doubtful_names = refers_to_person
            && (self.rules.name_person("id")
                || (fields.has_id || fields.has_id_of_other_person || !fields.has_usual_name) && has_birthdays()
                || fields.has_personal_name && !fields.has_usual_name && self.rules.have_name_parts());
        owners.refers_to_patient = owners.has_doubtful_names
            && fields
                .named_ids
                .iter()
                .all(|(_, rule)| is_word_for_patient(&rule.field));
        let mut ids = fields.named_ids;
        if ids.is_empty() {
            ids = if fields.own_ids.is_empty() {
                fields.inner_ids
            } else {
                fields.own_ids
            };
            // The plain rule `id` also matches the ids of the things inside a record.
            let is_plain = |rule: &Rule| {
                is_named_id(&rule.field) || rule.is_plain_person_id() && self.keys.version() == KeyVersion::Two
            };
            ids.retain(|(_, rule)| !is_owned || fields.describes_person || !is_plain(rule));
            // Such an id must not get the token of the person who has the same one.
            owners.has_record_ids = is_owned && ids.is_empty() && self.keys.version() == KeyVersion::Two;
        }
        ids.retain(|(id, _)| is_person_id(id));
        let Some(((first_id, _), others)) = ids.split_first() else {
            return owners;
        };
        owners.people.push(self.add_person(first_id));
        owners.is_own_record = is_own_record;
        owners.is_certain = fields.has_birthday || fields.has_personal_name || owners.has_record_ids;
        // The order of the fields must not decide whether an erasure applies.
        for (id, rule) in others {
            #[cfg(feature = "sabotage")]
            if symbolon_sabotage::Bug::ColumnOrderDecides.on() {
                break;
            }
            if id != first_id && self.keys.stores_people() {
                self.notices.add(NoticeKind::SeveralPeople, &rule.field);
                self.shared_records
                    .push([first_id, id].map(|id| self.keys.person_token(id)));
                owners.people.push(self.add_person(id));
            }
        }
        owners
    }

    /// Returns the stored people whose ids a record has in lists, or in a field that may be its own key instead.
    pub(crate) fn add_listed_people(&mut self, fields: &PersonFields<'_, '_>) -> Vec<usize> {
        let stores_people = self.keys.stores_people();
        // The names in such a record are stored under the whole list, where an erasure must find them.
        let first_id = fields.named_ids.first().or(fields.own_ids.first());
        if let Some((list, _)) = first_id.filter(|_| stores_people && !fields.listed_ids.is_empty()) {
            let token = self.keys.person_token(list);
            let pairs = ids_in_cell(list)
                .into_iter()
                .map(|id| [token, self.keys.person_token(id_in_link(id).unwrap_or(id))]);
            // `101,102` may be one person's number, whose names the erasure of 101 must not destroy.
            match has_thousands(list) {
                true => self.shared_records.extend(pairs),
                false => self.list_members.extend(pairs),
            }
            // `7^^^HOSP` and `Employee 7` may be somebody else than 7, whose erasure must not destroy their names.
            let is_other_role = |word: &String| precedes_person(word) && !is_word_for_patient(word);
            let relations = if list.contains(['^', '~']) || field_words(list).iter().any(is_other_role) {
                &mut self.shared_records
            } else {
                &mut self.list_members
            };
            let bare_ids = ids_without_qualifiers(list).into_iter().filter(|id| is_person_id(id));
            relations.extend(bare_ids.map(|id| [token, self.keys.person_token(id)]));
        }
        let ids = fields.listed_ids.iter().chain(&fields.doubtful_id);
        let ids = ids.filter(|id| stores_people && is_person_id(id));
        ids.map(|id| self.add_person(id)).collect()
    }

    /// Returns the stored person who may be a relative: one with an `id` and a surname, in somebody's record.
    /// No list has all words for relatives, so only those for staff are exempt.
    pub(crate) fn add_possible_relative(&mut self, fields: &PersonFields<'_, '_>, place: Place<'_>) -> Option<usize> {
        let (id, rule) = fields.own_ids.first().filter(|_| fields.has_only_plain_id())?;
        // No drug has a person's UUID by chance, so any name suffices.
        (fields.has_personal_name || fields.has_name && !is_named_id(&rule.field)).then_some(())?;
        let is_inside_record = place.person.is_some() && !place.is_fhir && !is_role_at_work(place.name);
        (is_inside_record && self.keys.stores_people() && is_person_id(id)).then(|| self.add_person(id))
    }

    /// Handles an inner person whose `id` has only the rule for a column such as `mother_id`, which matches `mother.id` too.
    /// In a new rule set, it gets the rule for people among the `rules` of the `members`. The sets of earlier releases keep
    /// their tokens, so this returns the stored person whose key they need instead.
    pub(crate) fn find_id_of_relative(
        &mut self,
        members: &[(String, Value)],
        rules: &mut [(Option<&'a Arc<Rule>>, FhirPlace)],
        place: Place<'_>,
    ) -> Option<usize> {
        (place.person.is_some() && !place.is_fhir).then_some(())?;
        let position = members.iter().position(|(name, _)| is_named_id(name))?;
        let is_for_column =
            |rule: &Arc<Rule>| !rule.names_person() && !rule.field.contains('.') && !is_named_id(&rule.field);
        rules.get(position)?.0.filter(|rule| is_for_column(rule))?;
        let mut own_rules = rules.iter().filter_map(|(rule, _)| *rule);
        let describes_person =
            own_rules.any(|rule| rule.kind == Kind::Date(Shift::Birthday) || rule.name_part.is_some());
        let person_rule = self.rules.for_column("id").filter(|rule| {
            rule.names_person() && describes_person && !is_role_at_work(place.name) && !is_group(place.name)
        })?;
        if self.keys.version() == KeyVersion::Two {
            rules.get_mut(position)?.0 = Some(person_rule);
            return None;
        }
        let id = single_id(&members.get(position)?.1).filter(|id| self.keys.stores_people() && is_person_id(id))?;
        Some(self.add_person(id))
    }

    /// Returns the stored person of the records that have appeared since this position, if all are one person's.
    pub(crate) fn only_stored_person_since(&self, first_appearance: usize) -> Option<usize> {
        let (first, others) = self.appearances.get(first_appearance..)?.split_first()?;
        let token_of = |person: &usize| self.people.get(*person).map(|(token, _)| *token);
        (self.keys.stores_people() && others.iter().all(|other| token_of(other) == token_of(first))).then_some(*first)
    }

    /// Returns the stored person whom the `members` of an object describe, as that in a member `patient`.
    pub(crate) fn find_neighbour(&mut self, members: &[(String, Value)]) -> Option<usize> {
        // A contact is the subject only if the rules say so.
        let has_person_field = |name: &str| precedes_person(name) && self.rules.name_person(&format!("{name}_id"));
        let is_person = |(name, value): &&(String, Value)| {
            value.is_object() && (is_subject_of_record(name) || has_person_field(name))
        };
        self.keys.stores_people().then_some(())?;
        let (name, value) = members
            .iter()
            .find(is_person)
            .or_else(|| self.only_member_with_birthday(members))?;
        let fields = self.person_fields_in(name, value)?;
        self.find_owners(fields, false, None)?.people.first().copied()
    }

    /// Returns the member such as `demographics` or `header` that has the id and the birthday of a document's only person.
    fn only_member_with_birthday<'v>(&mut self, members: &'v [(String, Value)]) -> Option<&'v (String, Value)> {
        const SECTIONS: [&str; 10] = [
            "demographic",
            "demographics",
            "header",
            "identity",
            "personal",
            "personaldata",
            "personaldetails",
            "personalinfo",
            "profile",
            "subject",
        ];
        let mut people = members.iter().filter(|(name, value)| {
            value.is_object()
                && SECTIONS.contains(&&*normalize(name))
                && self
                    .person_fields_in(name, value)
                    .is_some_and(|fields| fields.has_birthday && fields.first_rule().is_some())
        });
        people.next().filter(|_| people.next().is_none())
    }

    /// Returns the person fields of the current object's member `name`, if that is an object.
    pub(crate) fn person_fields_in<'v>(&mut self, name: &str, value: &'v Value) -> Option<PersonFields<'v, 'a>> {
        let Value::Object(members) = value else { return None };
        let (rules, version) = (self.rules, self.keys.version());
        self.path.push(name);
        let with_rule = |(name, value): &'v (String, Value)| {
            self.path.push(name);
            let rule = rules.for_path(&self.path);
            self.path.pop();
            (&**name, rule, value)
        };
        let fields = PersonFields::collect(members.iter().map(with_rule), version).with_preferred_key(rules, version);
        self.path.pop();
        Some(fields)
    }

    /// Returns whether an object of this type at `place` is a doctor or a ward that JSON:API includes beside patients.
    fn is_included_other(&self, stated_type: Option<&str>, place: Place<'_>) -> bool {
        place.name == "included"
            && self.keys.version() == KeyVersion::Two
            && stated_type.is_some_and(is_type_of_other_range)
            && (self.has_typed_patient || self.rules.cover_only_patients())
    }

    /// Plans a whole document, or an item of an array.
    pub(crate) fn plan_item(&mut self, value: Value, place: Place<'_>) -> Part {
        let is_in_list = place.is_item || !place.name.is_empty();
        let place = Place { is_item: true, ..place };
        self.resource_count += u32::from(!place.is_fhir && value.is_object());
        if place.person.is_some() || place.is_fhir || !value.is_object() {
            return self.plan(value, place);
        }
        let is_other_type = type_name(&value).is_some_and(|name| self.rules.describe_only_other_types(name));
        let is_included_other = self.is_included_other(stated_type(&value), place);
        let start = (self.fields.len(), self.appearances.len());
        let is_measurement = |error: &Value| match error {
            Value::Scalar(number) => number.as_str().contains('.') && is_number(number.as_str()),
            _ => false,
        };
        let is_failure = self.is_response
            && self.keys.version() == KeyVersion::Two
            && value
                .member("error")
                .is_some_and(|error| !is_no_error(error) && !is_measurement(error));
        let part = self.plan(value, place);
        if place.is_among_things_of_others
            && let Some(field) = self.take_unowned_fields(start)
        {
            return self.leave_out(NoticeKind::NoPersonField, &field);
        }
        // A doctor or a ward describes none of the people, whose keys their fields would otherwise need.
        for field in self.fields.iter_mut().skip(start.0).take_while(|_| is_included_other) {
            field.is_guarded = true;
        }
        match self.guard_unowned_fields(part, start, place.neighbour, is_other_type) {
            // Without it, a list of results would pass for a success.
            Part::LeftOut if is_failure && is_in_list => {
                Part::Empty(Value::Object(vec![("error".to_owned(), Value::text(REMOVED))]))
            }
            part => part,
        }
    }

    /// With stored people, drops the fields since these positions if no person has appeared among them. Returns the name of the
    /// first one.
    pub(crate) fn take_unowned_fields(&mut self, (first_field, first_appearance): (usize, usize)) -> Option<String> {
        (self.keys.stores_people() && self.appearances.len() == first_appearance).then_some(())?;
        let name = self.fields.get(first_field)?.rule.field.clone();
        self.fields.truncate(first_field);
        Some(name)
    }

    /// Returns whether the fields from `first_field` on have a birthday or a part of a name outside any record.
    pub(crate) fn has_identity_from(&self, first_field: usize) -> bool {
        let identifies = |field: &Field| field.kind == Kind::Date(Shift::Birthday) || field.rule.name_part.is_some();
        self.fields
            .iter()
            .skip(first_field)
            .any(|field| field.person.is_none() && identifies(field))
    }

    /// With stored people, keeps `part` from describing an erased person outside their record. It then needs the keys of
    /// all people inside it, or else of its `neighbour`, and is left out if there are none.
    /// The part began at these positions.
    pub(crate) fn guard_unowned_fields(
        &mut self,
        part: Part,
        (first_field, first_appearance): (usize, usize),
        neighbour: Option<usize>,
        is_other_type: bool,
    ) -> Part {
        let identifies = |field: &&Field| match field.kind {
            _ if field.is_fhir || field.person.is_some() || field.is_guarded => false,
            Kind::Alias | Kind::Number | Kind::Date(Shift::Birthday) => true,
            Kind::Id if field.value.as_str().contains('@') => true,
            // A product has a name and an id too.
            _ if is_other_type => false,
            Kind::Name => true,
            Kind::Id | Kind::IntegerId => !is_id_of_response(&field.rule.field),
            _ => false,
        };
        let fields = self.fields.get(first_field..).filter(|_| self.keys.stores_people());
        let Some(field) = fields.unwrap_or_default().iter().find(identifies) else {
            return part;
        };
        let people = self.appearances.get(first_appearance..).unwrap_or_default();
        let people = if people.is_empty() {
            neighbour.as_slice()
        } else {
            people
        };
        if !people.is_empty() {
            let own_fields = || fields.unwrap_or_default().iter().filter(identifies);
            // The name, the id and the address of a ward must not make its list depend on each of its patients.
            let mut listed = Vec::new();
            let token_of = |person: &usize| self.people.get(*person).map(|(token, _)| *token);
            let is_list = part.collect_listed_people(false, &mut listed)
                && listed
                    .iter()
                    .any(|person| token_of(person) != listed.first().and_then(token_of));
            // Beside an address and results, a kept value may be a household's or a person's, and not a clinic's.
            let may_describe_people = own_fields().any(|field| match field.kind {
                Kind::Alias | Kind::Number => !part.has_group_of_people(),
                Kind::Id => field.value.as_str().contains('@'),
                kind => kind == Kind::Date(Shift::Birthday) || field.rule.name_part.is_some(),
            });
            let mut beside_records = HashSet::new();
            if is_list && may_describe_people {
                part.collect_fields_beside_records(false, &mut beside_records);
            }
            for (position, field) in self.fields.iter_mut().enumerate().skip(first_field) {
                let is_unowned = !beside_records.contains(&position)
                    && field.person.is_none()
                    && !field.is_guarded
                    && !field.is_fhir
                    && !field.describes_page();
                field.needs_everyone |= is_list && (identifies(&&*field) || may_describe_people && is_unowned);
                field.is_guarded = true;
            }
            return Part::record(people.iter().copied().filter(|_| !is_list), part);
        }
        let rule = Arc::clone(&field.rule);
        self.fields.truncate(first_field);
        self.leave_out(NoticeKind::NoPersonField, &rule.field)
    }
}
