//! The part of the first pass that decides what becomes of a single value with a rule.

use std::sync::Arc;

use crate::document::{Field, Part};
use crate::envelopes::{is_class_of_error, is_cursor};
use crate::fhir::identifier_of_patient;
use crate::field_names::{is_foreign_key, refers_to_relative};
use crate::json::{Scalar, Value};
use crate::keys::KeyVersion;
use crate::name_owners::class_of_thing_name;
use crate::notices::NoticeKind;
use crate::person_fields::is_named_id;
use crate::person_ids::{id_in_link, is_displayed_name, is_null_marker, is_person_id};
use crate::place::Place;
use crate::planner::Planner;
use crate::rules::{Kind, PersonForm, Rule};

impl Planner<'_> {
    pub(crate) fn plan_scalar(&mut self, mut value: Scalar, rule: &Arc<Rule>, place: Place<'_>) -> Part {
        if rule.kind != Kind::Keep && value.canonical().is_empty() {
            return Part::Empty(Value::text(""));
        }
        let keeps_missing_values = !place.is_fhir && self.keys.version() == KeyVersion::Two;
        let kind = match place.is_record_id && rule.names_person() {
            _ if is_null_marker(value.canonical(), rule, keeps_missing_values) => Kind::Keep,
            // A page has the flags `first` and `last`.
            _ if rule.kind == Kind::Name && value.is_boolean() => Kind::Keep,
            _ if matches!(rule.kind, Kind::Text | Kind::Link) && value.is_boolean() && !place.is_fhir => Kind::Keep,
            // This cursor ends a list, and this foreign key leads nowhere.
            // A thing's own id must stay too, or they would not join.
            _ if (place.is_record_id
                || matches!(rule.kind, Kind::Id | Kind::IntegerId)
                || rule.kind == Kind::OtherPerson && refers_to_relative(&rule.field))
                && keeps_missing_values
                && matches!(value.as_str(), "0" | "-1")
                && (is_cursor(&rule.field) || is_foreign_key(&rule.field) || is_named_id(&rule.field)) =>
            {
                Kind::Keep
            }
            // In JavaScript, an error has a name too.
            _ if rule.kind == Kind::Name && keeps_missing_values && is_class_of_error(value.as_str()) => Kind::Keep,
            // Some APIs write `false` for a missing value.
            _ if matches!(
                rule.kind,
                Kind::Alias | Kind::Id | Kind::IntegerId | Kind::Number | Kind::Date(_)
            ) && value.is_boolean()
                && keeps_missing_values =>
            {
                Kind::Keep
            }
            true => rule.kind.for_record_id(),
            false => place.fhir.adjust(rule.kind, &mut value, place.person.is_some()),
        };
        // A column `Patient` has the rule for `Patient #` too.
        let is_name =
            kind == Kind::Person(PersonForm::Keep) && rule.field.ends_with('#') && is_displayed_name(value.canonical());
        if is_name || matches!(kind, Kind::Person(_) | Kind::OtherPerson) && !is_person_id(value.canonical()) {
            self.notices.add(NoticeKind::WrongForm, &rule.field);
            return Part::Removed;
        }
        let referenced_patient: Option<Box<str>> = match kind {
            Kind::Reference => self.patient_at(value.as_str()).map(Box::from),
            Kind::Alias => place.referenced_patient.map(Box::from),
            _ => None,
        };
        let subject = place.person.and_then(|person| self.people.get(person));
        if let Some((id, (_, own_id))) = referenced_patient.as_deref().zip(subject)
            && id != own_id
        {
            self.other_patients.insert(self.keys.person_token(id));
        }
        if kind == Kind::Reference && place.is_fhir {
            let identifier = identifier_of_patient(value.as_str());
            self.other_patients
                .extend(identifier.map(|identifier| self.keys.token_for_identifier(&identifier)));
        }
        let mentioned_id = match kind {
            Kind::Person(_) => Some(value.canonical()),
            _ => referenced_patient.as_deref(),
        };
        if let Some(id) = mentioned_id.filter(|_| place.person.is_none() && self.keys.stores_people()) {
            let person = self.add_person(id);
            self.mentioned_people.push(person);
        }
        if kind == Kind::Link && !place.is_fhir && place.person.is_none() && self.keys.stores_people() {
            self.note_linked_person(value.canonical(), place.is_page_link);
        }
        self.ruled_count += usize::from(!place.fhir.is_supplement);
        let displayed_patient = referenced_patient.as_deref().filter(|_| kind == Kind::Alias);
        let displayed_patient = displayed_patient.and_then(|id| self.add_displayed_patient(id, &value, place.person));
        let is_about_other = place.fhir.is_about_other || place.has_other_name || rule.is_name_of_other;
        self.fields.push(Field {
            referenced_patient,
            value,
            rule: Arc::clone(rule),
            kind,
            person: displayed_patient.or(place.person.filter(|_| !place.fhir.is_published_date(place.name))),
            second_person: None,
            related_people: None,
            has_implied_person: false,
            resource: self.resource_count,
            is_guarded: place.is_guarded,
            is_page_link: place.is_page_link,
            is_in_own_record: place.is_in_own_record,
            needs_everyone: false,
            failure: place.failure,
            is_fhir: place.is_fhir,
            is_public: place.fhir.is_public(),
            names_thing: place.fhir.names_thing || place.names_thing && kind == Kind::Name,
            is_name_of_record: place.is_name_of_record && kind == Kind::Name,
            thing_class: place.thing_class.or_else(|| {
                (kind == Kind::Name && is_about_other)
                    .then(|| class_of_thing_name(place.name, "", self.keys.version()))?
            }),
            has_local_code: place.fhir.has_local_code,
            is_object_id: place.is_object_id,
            is_about_other,
            has_inferred_person: place.fhir.has_inferred_person,
        });
        Part::Field(self.fields.len() - 1)
    }

    /// Makes the enclosing object need the key of the person to whom `link` leads. It does not become their record.
    fn note_linked_person(&mut self, link: &str, is_page_link: bool) {
        // The link to another page of `/patients/overdue` ends with no id.
        if let Some(id) = id_in_link(link).filter(|id| !is_page_link || id.contains(char::is_numeric)) {
            self.people.push((self.keys.person_token(id), id.to_owned()));
            self.mentioned_people.push(self.people.len() - 1);
        }
    }
}
