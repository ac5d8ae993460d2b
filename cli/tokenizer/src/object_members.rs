//! The first pass over the members of an object: finds each one's rule, and what its surroundings say about it.

use std::sync::Arc;

use crate::dates::{Shift, is_present_time};
use crate::document::{MemberName, Part, is_field_of_page};
use crate::doubtful_members::{is_word_for_ward, may_be_no_person};
use crate::envelopes::{
    Failure, are_alike, has_list_of_records, has_only_scalars, has_subjects, has_things, is_error_member,
    is_field_of_outcome, is_group_of_people, is_named_after_drug, is_named_thing, is_no_error, is_page_link,
    is_type_wrapper, is_word_for_drugs, is_wrapper, reports_failure, signals_error,
};
use crate::fhir::{Definition, Element, FhirPlace};
use crate::field_names::{
    embedded_subject, has_only_staff, is_subject_of_record, is_word_for_attendees, is_word_for_person,
    is_word_for_relative, looks_like_field_name,
};
use crate::groups::{
    has_similar_cases, is_group, is_known_other, is_other_person, is_record_of_staff_or_institution,
    may_be_other_person,
};
use crate::implied_owners::{Evidence, ImpliedOwner, people_in_framework};
use crate::json::{Value, is_identifier};
use crate::keyed_records::maps_with_keys_of_people;
use crate::keys::KeyVersion;
use crate::links::leads_to_page;
use crate::name_owners::{
    class_of_thing_name, groups_fields_of_other, is_labelled_value, is_list_of_several, is_nested_name_of_other,
    is_somebody_else, is_unknown_parent,
};
use crate::notices::NoticeKind;
use crate::owners::Owners;
use crate::person_fields::{PersonFields, is_own_key};
use crate::person_ids::{is_generated_key, is_person_id};
use crate::place::Place;
use crate::rules::namesakes::is_aggregate;
use crate::rules::{Kind, Rule};
use crate::value_classes::ValueClass;

use crate::planner::Planner;

impl<'a> Planner<'a> {
    /// Plans the members of an object. It has a `definition` if it is a type of FHIR.
    pub(crate) fn plan_members(
        &mut self,
        object: Value,
        definition: Option<&'static Definition>,
        place: Place<'_>,
        subject_id: Option<&str>,
    ) -> Part {
        if object
            .member("modifierExtension")
            .is_some_and(|extensions| *extensions != Value::Array(Vec::new()))
        {
            if !place.is_fhir {
                return self.leave_out(NoticeKind::Modified, "modifierExtension");
            }
            self.lost_modifier = Some("modifierExtension".to_owned());
        }
        let reference = object
            .member("reference")
            .and_then(Value::as_text)
            .filter(|_| place.is_fhir);
        let referenced_patient = reference.and_then(|text| self.patient_at(text)).map(str::to_owned);
        let names_thing = place.is_fhir && self.leads_to_thing(&object, place.name);
        let leads_to_place = place.is_fhir
            && self.keys.version() == KeyVersion::Two
            && place.name == "location"
            && referenced_patient.is_none();
        let confirmed_member = definition.and_then(|_| FhirPlace::confirmed_member(&object));
        let may_be_code = confirmed_member.is_some()
            || definition.is_some()
                && (object.member("display").is_some() || place.fhir.element.is_some_and(Element::is_code));
        let has_local_code = may_be_code && FhirPlace::is_local_code(&object);
        let Value::Object(mut members) = object else {
            return Part::Removed;
        };
        let mut parts = self.take_primitive_extensions(&mut members, definition);
        let mut rules: Vec<_> = members
            .iter()
            .map(|(name, value)| {
                let (rule, fhir) = self.member_place(name, definition, place);
                let may_be_measurement = rule.filter(|_| name == "value" && !place.is_fhir);
                (
                    may_be_measurement
                        .and_then(|rule| self.rules.for_measurement(value, rule))
                        .or(rule),
                    fhir,
                )
            })
            .collect();
        if !place.is_fhir {
            let rules = rules.iter_mut().map(|(rule, _)| rule);
            self.rules
                .remove_for_namesakes(place, &members, rules, self.keys.version());
        }
        let id_of_relative = self.find_id_of_relative(&members, &mut rules, place);
        let is_wrapped_person = place.is_among_people && is_wrapper(place.name);
        let (is_failure, is_page_link) = (!place.is_fhir && reports_failure(&members), is_page_link(&members));
        let has_separate_answers = self.has_separate_answers(place);
        let mut nested_subject = match place.is_fhir {
            true => None,
            false => self.find_nested_subject(&members, is_wrapped_person || has_subjects(place.name)),
        };
        let first_field = self.fields.len();
        let has_figures = is_aggregate(place, &members, self.keys.version());
        let with_rules = members.iter().zip(&rules).filter(|_| !has_figures);
        let with_rules = with_rules.map(|((name, value), (rule, _))| (&**name, *rule, value));
        let person_fields =
            PersonFields::collect(with_rules, self.keys.version()).with_preferred_key(self.rules, self.keys.version());
        let earlier_counts = self.counts();
        let mut listed_people = self.add_listed_people(&person_fields);
        listed_people.extend(
            self.add_possible_relative(&person_fields, place)
                .into_iter()
                .chain(id_of_relative),
        );
        let has_id = person_fields.has_id;
        let may_be_somebody = || is_other_person(place.name) || has_id && may_be_other_person(place.name);
        let is_page = || {
            let mut kept_members = members
                .iter()
                .zip(&rules)
                .filter(|(_, (rule, _))| rule.is_some_and(|rule| rule.keeps_values()));
            has_list_of_records(&members)
                && kept_members.all(|((name, _), _)| is_field_of_page(name) || is_field_of_outcome(name))
        };
        let has_list = !place.is_fhir && members.iter().any(|(_, value)| value.is_array());
        let could_be_visit = has_list && (person_fields.has_id || person_fields.has_kept_value && !is_page());
        // A ward has a name, or several patients.
        let may_be_listed_visit = place.is_item
            && person_fields.has_id
            && person_fields.has_kept_value
            && !person_fields.has_name
            && could_be_visit
            && !is_page();
        let is_typed_visit = may_be_listed_visit
            && members
                .iter()
                .any(|(name, value)| name == "type" && value.as_text().is_some_and(has_things));
        let has_name = person_fields.has_name || person_fields.has_birthday;
        let nameless_id = self.id_of_nameless_person(&members, &person_fields, place);
        let nameless_person = nameless_id.map(|id| self.add_person(id));
        let stored_person = nameless_person.filter(|_| self.keys.stores_people());
        listed_people.extend(stored_person);
        // Under an unknown word, only the form suggests a person.
        let has_doubtful_id =
            stored_person.is_some() && !is_other_person(place.name) || self.has_doubtful_id(&person_fields, place);
        let (has_person_field, has_kept_value) = (!person_fields.named_ids.is_empty(), person_fields.has_kept_value);
        let may_be_visit = self.may_be_visit(&members, &person_fields, place);
        let owners = match place.is_fhir {
            true => self.find_owners(person_fields, subject_id.is_some() || place.person.is_some(), None),
            false => self.find_owners_of_object(&members, person_fields, place, nested_subject.as_ref()),
        };
        let Some(mut owners) = owners else {
            return Part::LeftOut;
        };
        owners.second = owners
            .second
            .or(nameless_person.filter(|_| owners.people.is_empty() && !has_name));
        if owners.people.is_empty() {
            owners.people.extend(subject_id.map(|id| self.add_person(id)));
        }
        let is_doubtful = has_doubtful_id
            || stored_person.is_some() && owners.people.is_empty()
            || owners.is_implied && self.has_doubtful_member(&members, place);
        // Fetching the key would log an access to a person who may have nothing to do with this record.
        let is_undecided = self.keys.version() == KeyVersion::Two
            && self.keys.stores_people()
            && (has_doubtful_id
                || !has_person_field && nested_subject.is_some() && self.has_undecided_member(&members, place))
            && self.has_other_person(owners.people.iter().chain(&listed_people), place);
        if is_undecided {
            self.forget_people_after(&earlier_counts);
            (owners, listed_people, nested_subject) = (Owners::of_envelope(), Vec::new(), None);
        }
        // An erasure must apply even if the member with the person is removed.
        if let Some(subject) = &nested_subject
            && owners.people.is_empty()
            && place.person.is_none()
            && self.keys.stores_people()
            && (subject.evidence == Evidence::NestedPatient && members.iter().any(|(name, _)| name == "_links")
                || members.iter().zip(&rules).any(|((name, _), (rule, _))| {
                    rule.is_some_and(|rule| rule.kind == Kind::Remove) && embedded_subject(name).is_some()
                }))
        {
            listed_people.push(self.add_person(&subject.id));
        }
        if !place.is_fhir && place.person.is_none() && !owners.is_certain && self.keys.stores_people() {
            let ids = people_in_framework(&members, self.rules);
            listed_people.extend(ids.into_iter().map(|id| self.add_person(id)));
        }
        // The time of a response is known, so its stand-in would reveal the shift of the person inside.
        let may_have_own_time =
            self.is_response && self.path.depth() == 0 && nested_subject.is_some() && !owners.is_own_record;
        // So would the dates of a doctor's own record, which many patients have a copy of.
        let has_shared_dates = !place.is_fhir
            && place.person.is_some()
            && owners.people.is_empty()
            && (place.has_shared_dates
                || is_record_of_staff_or_institution(place.name, members.iter().map(|(name, _)| &**name)));
        let has_own_id = !owners.people.is_empty() && subject_id.is_none();
        let neighbour =
            match owners.people.is_empty() && place.person.is_none() && !place.is_fhir && !has_separate_answers {
                true => self.find_neighbour(&members).or(place.neighbour),
                false => None,
            };
        // The names in an object without any rule may be values, as in a map from user names to settings.
        let has_field_names = definition.is_some()
            || is_failure
            || members.iter().any(|(name, value)| value.is_array() && is_wrapper(name))
            || rules.iter().any(|(rule, _)| rule.is_some());

        let is_among_people = !place.is_fhir
            && owners.people.is_empty()
            && self.keys.version() == KeyVersion::Two
            && (is_wrapped_person || has_subjects(place.name));
        let is_beside_people = !place.is_fhir && members.iter().any(|(name, _)| is_group_of_people(name));

        let maps_by_person =
            match is_beside_people && (self.keys.stores_people() || self.keys.version() == KeyVersion::Two) {
                true => maps_with_keys_of_people(&members, self.rules),
                false => Default::default(),
            };

        let is_among_things =
            place.is_among_things || place.is_item && self.outer_owner.as_ref().is_some_and(ImpliedOwner::has_things);

        let key_rule = (!has_field_names)
            .then(|| self.rule_for_keys(&members, place))
            .flatten();

        let is_property = place.is_item && is_labelled_value(place.name, &members);
        let has_dose = place.is_in_own_record && is_named_after_drug(&members);
        let has_like_entries = !has_field_names && are_alike(&members);

        // The people in a list of an object that may be either their visit or a ward.
        let mut possible_attendees = Vec::new();
        let first_inner_person = self.appearances.len();

        parts.reserve_exact(members.len());
        for ((name, value), (rule, mut fhir)) in members.into_iter().zip(rules) {
            fhir.has_inferred_person &= !has_own_id;
            let is_nested_name = |rule: &Arc<Rule>| {
                let is_unknown = || {
                    self.keys.version() == KeyVersion::Two
                        && !rule.field.contains('.')
                        && (is_unknown_parent(place.name)
                            || place.person.is_some()
                                && (is_somebody_else(place.name, self.rules)
                                    || place.is_item && is_list_of_several(place.name)))
                };
                rule.kind == Kind::Name
                    && !place.is_fhir
                    && (is_nested_name_of_other(place.name, &rule.field) || is_property || is_unknown())
            };
            let may_have_name = rule.is_none_or(|rule| rule.kind == Kind::Name);
            let has_other_name = place.has_other_name
                || owners.is_envelope && place.person.is_some()
                || !place.is_fhir && may_have_name && owners.may_have_other_name(&name, &value)
                || owners.people.is_empty() && rule.is_some_and(is_nested_name)
                || owners.people.is_empty()
                    && place.person.is_some()
                    && !place.is_fhir
                    && value.is_object()
                    && groups_fields_of_other(&name, place.name, self.keys.version());
            (fhir.is_confirmed, fhir.names_thing) = (confirmed_member == Some(&name), names_thing);
            fhir.has_local_code = has_local_code;
            let may_be_link = !place.is_fhir && rule.map_or(value.is_object(), |rule| rule.kind == Kind::Link);
            let is_key = is_own_key(&name, rule, self.keys.version());
            // The visits of a patient's doctor can be anybody's, and those of a relative are not the patient's.
            let has_things_of_other = (place.person.is_some() || !owners.people.is_empty() && has_similar_cases(&name))
                && !place.is_fhir
                && (value.is_array() || value.is_object())
                && self.keys.version() == KeyVersion::Two
                && rule.is_none()
                && ((has_things(&name) || name == "expand")
                    && (has_only_staff(place.name)
                        || owners.people.is_empty()
                            && (may_be_somebody() || is_word_for_relative(place.name) || is_group(place.name)))
                    || has_similar_cases(&name));
            let is_shared_date = rule.is_some_and(|rule| rule.kind == Kind::Date(Shift::Earlier))
                && (has_shared_dates && rule.is_some_and(|rule| !rule.field.contains('.'))
                    || may_have_own_time && value.as_text().is_some_and(is_present_time));
            let is_own_name = has_other_name && name == "name" && self.keys.version() == KeyVersion::Two;
            let member_place = Place {
                // A notice names the field, and not MongoDB's wrapper around its value.
                name: if rule.is_none() && name.starts_with('$') && is_type_wrapper(&name) {
                    place.name
                } else {
                    &name
                },
                rule,
                person: owners
                    .people
                    .first()
                    .copied()
                    .or(place.person)
                    .filter(|_| !has_things_of_other && !is_shared_date),
                neighbour,
                is_fhir: place.is_fhir,
                fhir,
                is_item: false,
                is_record_id: owners.has_record_ids && is_key,
                is_among_people,
                is_among_things: !place.is_fhir
                    && (value.is_array() || value.is_object())
                    && (place.is_among_things && owners.people.is_empty() && is_wrapper(&name)
                        || has_things(&name)
                        || has_things_of_other
                        // A patient whose own id was not selected is not identified by the ids in their history.
                        || is_among_people && has_name && !is_word_for_person(&name) && !is_wrapper(&name) && value.is_array()),
                has_shared_dates,
                is_among_things_of_others: has_things_of_other
                    && (has_similar_cases(&name) || is_known_other(place.name))
                    || place.is_among_things_of_others && is_wrapper(&name),
                may_be_value: !has_field_names && place.rule.is_some(),
                is_beside_people,
                is_in_envelope: place.is_in_envelope || owners.is_envelope && has_id,
                has_keys_of_people: maps_by_person.contains(&name),
                failure: match !place.is_fhir && is_error_member(&name) {
                    true => Some(Failure::Details),
                    false => place.failure.or(is_failure.then_some(Failure::Status)),
                },
                is_page_link: place.is_page_link || is_page_link || may_be_link && leads_to_page(&name),
                is_in_own_record: owners.is_own_record
                    || place.is_in_own_record && place.name.starts_with("identifier"),
                is_guarded: owners.is_envelope && (is_key || name == "name"),
                has_other_name,
                names_thing: is_own_name
                    && (is_word_for_drugs(place.name)
                        || place.is_in_own_record
                            && owners.people.is_empty()
                            && is_named_thing(place.name)
                            // A prescription without a dose may have the name of a person.
                            && (has_dose || !place.name.to_ascii_lowercase().starts_with("prescription"))),
                is_name_of_record: is_own_name && owners.is_thing && place.person.is_none(),
                thing_class: match place.is_fhir {
                    true => (leads_to_place && name == "display").then_some(ValueClass::Place),
                    false if has_other_name => class_of_thing_name(&name, place.name, self.keys.version()),
                    false => None,
                },
                is_among_wards: !place.is_fhir
                    && (value.is_array() || value.is_object())
                    && self.keys.stores_people()
                    && (place.is_among_wards && is_wrapper(&name) || is_word_for_ward(&name)),
                has_certain_person: owners.is_certain || place.has_certain_person,
                may_be_no_person: (owners.is_certain || place.has_certain_person)
                    && self.keys.stores_people()
                    && !place.is_fhir
                    && (value.is_array() || value.is_object())
                    && may_be_no_person(&name, place.name, owners.is_certain && !owners.is_thing),
                is_object_id: false,
                has_named_parent: place.has_named_parent || has_field_names,
                referenced_patient: referenced_patient.as_deref().filter(|_| name == "display"),
            };
            if let Some(key_rule) = key_rule
                && self.is_keyed_record(place.name, &name, &value)
            {
                parts.push(self.plan_keyed_record(&name, value, key_rule, member_place));
                continue;
            }
            if rule.map_or(has_only_scalars(&value), |rule| rule.kind == Kind::Remove) {
                let parent = if owners.people.is_empty() { place.name } else { "" };
                self.note_removed_value(&value, [&name, parent], member_place.person);
            }
            // Unlike a ward, a visit describes the people whom it lists.
            let has_own_subjects = !place.is_fhir
                && matches!(&value, Value::Array(items) if items.len() == 1 && name.eq_ignore_ascii_case("patient")
                    || could_be_visit && (items.len() == 1 && is_word_for_attendees(&name) || (is_among_things || is_typed_visit || may_be_listed_visit && items.len() == 1) && is_group_of_people(&name)));
            let (field_count, is_empty, is_list) = (self.fields.len(), value.is_empty(), value.is_array());
            let denies_error = signals_error(&name) && is_no_error(&value);
            // The visits beside a patient are theirs.
            let subject = nested_subject
                .as_ref()
                .filter(|_| member_place.person.is_none() && (value.is_object() || value.is_array()));
            let owner = subject.map(|subject| {
                let (id, evidence) = match has_separate_answers {
                    true => (String::new(), Evidence::UnknownOwner),
                    false => (subject.id.clone(), Evidence::of_name(&name)),
                };
                ImpliedOwner { id, evidence }
            });
            let owner = has_things_of_other.then(ImpliedOwner::unknown).or(owner);
            let earlier_owner = owner.map(|owner| self.outer_owner.replace(owner));
            self.path.push(&name);
            let start = (self.fields.len(), self.appearances.len());
            let mut part = match definition {
                Some(_) => self.plan_element(value, member_place),
                None => self.plan(value, member_place),
            };
            if has_things_of_other
                && member_place.is_among_things_of_others
                && !is_list
                && let Some(field) = self.take_unowned_fields(start)
            {
                self.leave_out(NoticeKind::NoPersonField, &field);
                part = Part::Removed;
            }
            if place.has_keys_of_people
                && self.keys.stores_people()
                && self.appearances.len() == start.1
                && is_person_id(&name)
            {
                part = Part::record([self.add_person(&name)], part);
            }
            // The answer to one query does not describe the people in another.
            if has_separate_answers
                && place.name == "data"
                && member_place.person.is_none()
                && self.appearances.len() == start.1
            {
                part = self.guard_unowned_fields(part, start, None, false);
            }
            // An entry of a map by ids is like an item of a list, and must not depend on the people of the others.
            if !has_field_names && member_place.person.is_none() {
                let has_id_as_key = !is_identifier(&name)
                    && (name.contains(char::is_numeric) || is_generated_key(&name))
                    && (has_like_entries || !name.contains(' '));
                let is_entry = match self.appearances.len() > start.1 {
                    true => has_id_as_key,
                    false => {
                        (has_id_as_key || is_group_of_people(place.name))
                            && neighbour.is_none()
                            && !has_only_staff(place.name)
                            && self.has_identity_from(start.0)
                    }
                };
                if is_entry {
                    part = self.guard_unowned_fields(part, start, None, false);
                }
            }
            self.path.pop();
            if let Some(owner) = earlier_owner {
                self.outer_owner = owner;
            }
            if has_own_subjects && self.keys.stores_people() {
                part.collect_listed_people(false, &mut listed_people);
            } else if may_be_visit && !place.is_fhir && is_group_of_people(&name) {
                possible_attendees.extend(self.appearances.iter().skip(start.1));
            }
            let is_known = rule.is_some() || fhir.element.is_some();
            if has_field_names && !is_empty && (self.fields.len() == field_count || matches!(part, Part::Removed)) {
                let is_field_name = is_known || is_identifier(&name) && looks_like_field_name(&name, true);
                self.notices
                    .add_removed(if is_field_name { &name } else { "(unnamed)" });
            }
            match is_known {
                // A write must not replace what a response has lost.
                _ if matches!(part, Part::Removed) && place.is_fhir && !(is_known && self.is_response) => {}
                _ if denies_error && self.fields.len() == field_count && !matches!(part, Part::Empty(_)) => {}
                true => parts.push((MemberName::Known(name), part)),
                false => parts.push((self.unknown_member_name(name, field_count, place), part)),
            }
        }
        // Its members were planned because a note may repeat their values.
        if is_undecided {
            return self.remove_undecided(place, has_doubtful_id, &earlier_counts);
        }
        // A patient whose own id was not selected can still be named by their visits.
        if is_among_people && has_kept_value && (place.is_item || is_subject_of_record(place.name)) {
            listed_people.extend(self.only_stored_person_since(first_inner_person));
        }
        self.note_doubts(first_field, &owners);
        self.note_related_people(first_field, owners.people.first().copied().filter(|_| !place.is_fhir));
        self.guard_members(&mut parts, possible_attendees);
        let object = Part::record(owners.people.into_iter().chain(listed_people), Part::Object(parts));
        if has_doubtful_id && matches!(object, Part::Record(..)) && self.keys.version() == KeyVersion::One {
            self.notices
                .add(NoticeKind::DoubtfulId, &format!("{}.id", place.printable_name()));
        }
        // A list loses only its item anyway.
        match is_doubtful && !place.is_item && matches!(object, Part::Record(..)) {
            true => Part::Doubtful(Box::new(object)),
            false => object,
        }
    }

    /// Returns the rule of a member of the object at `parent`, and its place in a FHIR resource.
    fn member_place(
        &mut self,
        name: &str,
        definition: Option<&'static Definition>,
        parent: Place<'_>,
    ) -> (Option<&'a Arc<Rule>>, FhirPlace) {
        self.path.push(name);
        let (mut rule, mut fhir) = (self.rules.for_path(&self.path), parent.fhir);
        (fhir.element, fhir.is_supplement) = (None, false);
        if let Some(element) = definition.and_then(|definition| definition.element(name)) {
            rule = self.apply_definition(element, rule, &mut fhir);
        } else {
            rule = rule.filter(|rule| !fhir.is_reached_by_accident(rule));
        }
        self.path.pop();
        (rule, fhir)
    }
}
