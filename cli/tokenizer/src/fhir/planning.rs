//! The part of the first pass that is specific to FHIR: whose resource it is, which rule an element gets, and what must
//! remain so that the resource is valid and says what it said.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use super::references::is_type_of_things;
use super::{Definition, Element, Mask, Reference, released_rules};
use crate::dates::{Shift, is_date};
use crate::document::Part;
use crate::doubtful_members::UndecidedMember;
use crate::field_names::precedes_person;
use crate::json::{Scalar, Value};
use crate::keys::{KeyVersion, PersonToken};
use crate::notices::NoticeKind;
use crate::ordinary_words::TITLES;
use crate::place::Place;
use crate::planner::Planner;
use crate::rules::{Kind, Rule, normalize};
use crate::text::{fold, words};

/// The data types whose members qualify each other, as `frequencyMax` does `frequency`.
const INDIVISIBLE_TYPES: [&str; 2] = ["Dosage", "Timing"];
/// The elements that say whom a resource is about. The first three have always decided its person.
const SUBJECTS: [&str; 5] = ["subject", "patient", "beneficiary", "individual", "candidate"];
/// The longest id of a patient that is looked up for each reference to them. FHIR allows 64 characters.
const ID_BYTES_MAX: usize = 128;

/// The place of a value in a FHIR resource.
#[derive(Clone, Copy, Default)]
pub(crate) struct FhirPlace {
    pub(crate) element: Option<&'static Element>,
    /// Whether the resource describes no person.
    is_public: bool,
    /// Whether the value is in a modifier or in one of the [`INDIVISIBLE_TYPES`].
    is_essential: bool,
    /// Whether the value is a modifier, or in one.
    is_in_modifier: bool,
    /// Whether the value has no rule in its set, and is shown only because the values beside it need it.
    pub(crate) is_supplement: bool,
    /// Whether the record's person is not its subject, but the only patient that it mentions.
    pub(crate) has_inferred_person: bool,
    /// Whether the value is the member that [`Self::confirmed_member`] has named.
    pub(crate) is_confirmed: bool,
    /// Whether the resource is the response to a batch or a transaction.
    pub(crate) has_answers: bool,
    /// Whether the value is in a coding whose system is not a published one.
    pub(crate) has_local_code: bool,
    /// Whether the value is in an element that the built-in rules remove, such as a narrative or an extension.
    is_in_removed_element: bool,
    /// Whether the value is in a reference to something other than a person.
    pub(crate) names_thing: bool,
    /// Whether the value is outside the patient's own resource, or in one of its contacts.
    pub(crate) is_about_other: bool,
}

impl<'a> Planner<'a> {
    /// Plans an object that has a `resourceType`.
    pub(crate) fn plan_resource(
        &mut self,
        resource: Value,
        definition: Option<&'static Definition>,
        mut place: Place<'_>,
    ) -> Part {
        // Such a patient could be anybody, and would share a key and an erasure with everyone who has the same id.
        if self.keys.stores_people() && self.keys.version() == KeyVersion::Two && has_local_patient(&resource) {
            return self.leave_out(NoticeKind::Unidentified, "contained");
        }
        if has_exposure_risk(&resource) {
            return self.leave_out(NoticeKind::Modified, "extension");
        }
        // A reference such as `#1` holds only inside its own resource.
        if place.name != "contained" {
            self.contained_patients.clear();
            self.contained_things.clear();
        }
        // A `fullUrl` holds only inside its own bundle, and the bundles in that.
        if !["resource", "contained"].contains(&place.name) && text_of(&resource, "resourceType") == Some("Bundle") {
            self.bundled_patients.clear();
            self.bundled_things.clear();
        }
        self.remember_patients(&resource);
        let subject_id = match self.find_patient(&resource, definition) {
            Some((id, is_inferred)) if !is_inferred || place.person.is_none() => {
                place.fhir.has_inferred_person = is_inferred || id.starts_with("urn:");
                Some(id)
            }
            _ => None,
        };
        // A copy that is tokenized again would give an erased person a new id.
        let is_from_copy = subject_id
            .as_ref()
            .is_some_and(|id| id.starts_with("TKN-") && id.parse::<PersonToken>().is_ok());
        if is_from_copy && self.keys.stores_people() && self.keys.version() == KeyVersion::Two {
            return self.leave_out(NoticeKind::Unidentified, "subject");
        }
        let has_person = subject_id.is_some() || place.person.is_some();
        if !has_person && self.keys.stores_people() && hides_its_patient(&resource, definition) {
            return self.leave_out(NoticeKind::Unidentified, "subject");
        }
        // The times of a booked slot are those of somebody's appointment.
        let is_free_slot =
            text_of(&resource, "resourceType") == Some("Slot") && text_of(&resource, "status") == Some("free");
        // A questionnaire can have been filled in for a patient.
        place.fhir.is_public =
            is_free_slot || subject_id.is_none() && definition.is_some_and(|definition| definition.is_public);
        (place.is_fhir, place.fhir.is_essential, place.fhir.is_in_modifier) = (true, false, false);
        place.fhir.has_answers = matches!(
            text_of(&resource, "type"),
            Some("batch-response" | "transaction-response")
        );

        let is_patient = text_of(&resource, "resourceType") == Some("Patient");
        place.fhir.is_about_other = !is_patient && has_person;
        let mut linked_people = match self.keys.stores_people() {
            true if is_patient => self.add_linked_patients(&resource),
            true if text_of(&resource, "resourceType") == Some("Parameters") => {
                self.add_patients_in_parameters(&resource)
            }
            true => self.add_subject_of_document(&resource).into_iter().collect(),
            false => Vec::new(),
        };

        let mut ids = BTreeSet::new();
        if !has_person && !is_patient {
            self.collect_patients(&resource, &mut ids);
        }
        let ids: Vec<String> = ids.into_iter().map(str::to_owned).collect();
        let mut patients: Vec<_> = ids.iter().map(|id| self.keys.person_token(id)).collect();
        // An erasure must apply even if the rules remove the references.
        if self.keys.stores_people() {
            linked_people.extend(ids.iter().map(|id| self.add_person(id)));
        }
        let subject = SUBJECTS
            .iter()
            .find_map(|name| resource.member(name))
            .filter(|_| !has_person);
        let identifier = subject.and_then(|subject| text_of(subject.member("identifier")?, "value"));
        patients.extend(identifier.map(|identifier| self.keys.token_for_identifier(identifier)));
        let displayed_name = subject
            .filter(|subject| self.may_be_patient(subject))
            .and_then(|subject| text_of(subject, "display"))
            .map(fold);
        let (first_number, first_field) = (self.resource_count, self.fields.len());

        let outer_modifier = self.lost_modifier.take();
        let outer_patients = std::mem::take(&mut self.other_patients);
        let part = self.plan_members(resource, definition, place, subject_id.as_deref());
        if let Some(name) = displayed_name {
            self.distrust_labels_with(&name, first_field);
        }
        patients.extend(std::mem::replace(&mut self.other_patients, outer_patients));
        let patients: Arc<[_]> = patients.into();
        for number in (first_number..=self.resource_count).filter(|_| !patients.is_empty()) {
            self.mentioned_patients
                .entry(number)
                .or_insert_with(|| Arc::clone(&patients));
        }
        let lost_modifier = std::mem::replace(&mut self.lost_modifier, outer_modifier);
        match lost_modifier {
            None => Part::record(linked_people, part),
            // A contained resource is a part of what its container says.
            Some(name) if place.name == "contained" => {
                self.lost_modifier = Some(name);
                Part::Removed
            }
            Some(name) => self.leave_out(NoticeKind::Modified, &name),
        }
    }

    /// Returns whether a reference does not say that it leads to something other than a patient.
    fn may_be_patient(&self, subject: &Value) -> bool {
        let reference = text_of(subject, "reference");
        let is_thing = |text: &str| self.bundled_things.contains(text) || self.contained_things.contains(text);
        text_of(subject, "type").is_none_or(|name| name.ends_with("Patient"))
            && !reference.is_some_and(is_thing)
            && !reference
                .and_then(Reference::parse)
                .is_some_and(|other| other.leads_to_thing() || other.leads_outside_records())
    }

    /// Treats the texts of codes from `first_field` on as notes if they have a word of `name`, the folded display of a
    /// subject without an id. Nothing else would look for that name.
    fn distrust_labels_with(&mut self, name: &str, first_field: usize) {
        const WORD_BYTES_MIN: usize = 3;
        let own_words: HashSet<&str> = words(name)
            .filter(|word| word.len() >= WORD_BYTES_MIN && !TITLES.contains(word))
            .collect();
        for field in self
            .fields
            .iter_mut()
            .skip(first_field)
            .filter(|field| field.person.is_none())
        {
            // A published code can have one word in common with a name, as Bell's palsy does.
            let count_max = match field.kind {
                Kind::Term if !field.has_local_code => 1,
                Kind::Term | Kind::Label => 0,
                _ => continue,
            };
            if words(&fold(field.value.as_str()))
                .filter(|word| own_words.contains(word))
                .count()
                > count_max
            {
                field.kind = Kind::Text;
            }
        }
    }

    /// Adds the patient inside the `parameters` of an operation, whom the other parameters describe.
    fn add_patients_in_parameters(&mut self, parameters: &Value) -> Vec<usize> {
        let Some(Value::Array(items)) = parameters.member("parameter") else {
            return Vec::new();
        };
        let has_values = items.iter().any(|item| item.member("resource").is_none());
        let ids = items.iter().filter_map(|item| patient_id(item.member("resource")?));
        ids.filter(|_| has_values).map(|id| self.add_person(id)).collect()
    }

    /// Adds the patient whom a document is about. Its first entry says that.
    fn add_subject_of_document(&mut self, bundle: &Value) -> Option<usize> {
        let Value::Array(entries) = bundle
            .member("entry")
            .filter(|_| text_of(bundle, "type") == Some("document"))?
        else {
            return None;
        };
        let subject = entries.first()?.member("resource")?.member("subject")?;
        let id = self.patient_at(text_of(subject, "reference")?)?.to_owned();
        Some(self.add_person(&id))
    }

    /// Adds the patient with this `id`, if a reference has their name as its `display` in the resource of another `subject`.
    /// Under the subject's key, that name would outlast the patient's erasure, and say whose their token is.
    pub(crate) fn add_displayed_patient(
        &mut self,
        id: &str,
        display: &Scalar,
        subject: Option<usize>,
    ) -> Option<usize> {
        let is_other = |subject: &usize| self.people.get(*subject).is_some_and(|(_, own_id)| own_id != id);
        let subject = subject.filter(|subject| self.keys.version() == KeyVersion::Two && is_other(subject))?;
        // The subject's notes may have that name too.
        self.undecided_members
            .push(UndecidedMember::with_name(subject, display.canonical()));
        self.people.push((self.keys.person_token(id), id.to_owned()));
        Some(self.people.len() - 1)
    }

    /// Adds the other records of the same person that `patient` names, such as those that it has replaced.
    fn add_linked_patients(&mut self, patient: &Value) -> Vec<usize> {
        let (Some(id), Some(Value::Array(links))) = (patient_id(patient), patient.member("link")) else {
            return Vec::new();
        };
        let linked_id = |link: &Value| {
            Some(
                self.patient_at(text_of(link.member("other")?, "reference")?)?
                    .to_owned(),
            )
        };
        let linked_ids: Vec<String> = links.iter().filter_map(linked_id).filter(|other| other != id).collect();
        let add = |other: &String| {
            self.shared_records
                .push([id, other].map(|id| self.keys.person_token(id)));
            self.add_person(other)
        };
        linked_ids.iter().map(add).collect()
    }

    /// Returns the id of the patient whom a resource is about, and whether that is inferred.
    fn find_patient(&self, resource: &Value, definition: Option<&Definition>) -> Option<(String, bool)> {
        let subject = SUBJECTS
            .iter()
            .take(3)
            .filter_map(|name| resource.member(name))
            .find(|subject| subject.is_object());
        if let Some(subject) = subject {
            return Some((self.patient_at(text_of(subject, "reference")?)?.to_owned(), false));
        }
        if definition?.is_public && self.keys.version() == KeyVersion::One
            || text_of(resource, "resourceType") == Some("Patient")
        {
            return None;
        }
        let mut ids = BTreeSet::new();
        self.collect_patients(resource, &mut ids);
        let id = ids.pop_first().filter(|_| ids.is_empty())?;
        Some((id.to_owned(), true))
    }

    /// Adds the patients to whom `value` refers, except in the resources inside it.
    fn collect_patients<'v>(&'v self, value: &'v Value, ids: &mut BTreeSet<&'v str>) {
        let mut add = |child: &'v Value| {
            if child.member("resourceType").is_none() {
                self.collect_patients(child, ids);
            }
        };
        match value {
            Value::Array(items) => items.iter().for_each(add),
            Value::Object(members) => members.iter().for_each(|(_, member)| add(member)),
            _ => {}
        }
        ids.extend(text_of(value, "reference").and_then(|reference| self.patient_at(reference)));
    }

    /// Remembers the patients that are contained in `resource`, or are its entries.
    fn remember_patients(&mut self, resource: &Value) {
        if let Some(Value::Array(entries)) = resource.member("entry") {
            let stores_people = self.keys.stores_people();
            let url_and_id = |entry: &Value| {
                let urn = new_patient_in(entry).filter(|id| !stores_people && id.starts_with("urn:"));
                let id = patient_id(entry.member("resource")?).or(urn)?;
                Some((text_of(entry, "fullUrl")?.to_owned(), id.to_owned()))
            };
            for url in entries.iter().filter_map(|entry| text_of(entry, "fullUrl")) {
                self.bundled_patients.remove(url);
            }
            self.bundled_patients.extend(entries.iter().filter_map(url_and_id));
            let things = entries
                .iter()
                .filter(|entry| entry.member("resource").is_some_and(is_thing));
            let urls = things.filter_map(|entry| text_of(entry, "fullUrl").filter(|url| url.starts_with("urn:")));
            self.bundled_things.extend(urls.map(str::to_owned));
        }
        if let Some(Value::Array(contained)) = resource.member("contained") {
            let ids = contained.iter().filter_map(patient_id);
            self.contained_patients
                .extend(ids.map(|id| (format!("#{id}"), id.to_owned())));
            let things = contained.iter().filter(|resource| is_thing(resource));
            self.contained_things
                .extend(things.filter_map(|thing| Some(format!("#{}", text_of(thing, "id")?))));
        }
    }

    /// Returns whether the reference `object`, which is the element `name`, leads to something other than a person.
    pub(crate) fn leads_to_thing(&self, object: &Value, name: &str) -> bool {
        const THINGS: &str = "medicationReference itemReference productReference specimen reasonReference manufacturer \
                              result condition conditionReference diagnosisReference procedureReference problem addresses \
                              hasMember goal basedOn partOf encounter context complicationDetail request device report study \
                              imagingStudy replaces prescription priorPrescription authorizingPrescription usedReference \
                              detectedIssue order referral episodeOfCare appointment";
        /// The elements that can refer to anything.
        const EVIDENCE: &str = "assessment basis derivedFrom detail implicated item outcomeReference supportingInfo \
                                supportingInformation";
        let is_thing = |text: &str| {
            self.bundled_things.contains(text)
                || self.contained_things.contains(text)
                || Reference::parse(text).is_some_and(|other| other.leads_to_thing())
        };
        let is_among = |names: &str| names.split(' ').any(|other| other == name);
        // "Penicillin allergy" is no person's name.
        let is_phrase = |text: &str| {
            let last_word = text.rsplit_once(' ').map(|(_, word)| word);
            text.starts_with(char::is_uppercase) && last_word.is_some_and(|word| word.starts_with(char::is_lowercase))
        };
        let reference = text_of(object, "reference");
        let is_person = text_of(object, "type").is_some_and(|type_name| !is_type_of_things(type_name))
            || reference
                .and_then(Reference::parse)
                .is_some_and(|other| other.leads_to_person());
        reference.is_some_and(is_thing)
            || !is_person
                && (is_among(THINGS) || is_among(EVIDENCE) && text_of(object, "display").is_some_and(is_phrase))
    }

    /// Returns the id of the patient to whom `reference` leads.
    pub(crate) fn patient_at<'v>(&'v self, reference: &'v str) -> Option<&'v str> {
        match Reference::parse(reference).filter(Reference::leads_to_patient) {
            Some(reference) => Some(reference.id),
            None if reference.starts_with('#') => self.contained_patients.get(reference).map(String::as_str),
            None => self.bundled_patients.get(reference).map(String::as_str),
        }
    }

    /// Returns the rule for `element`, whose name is the end of the current path, and completes its `place`. `own_rule`
    /// is that of the rule set.
    pub(crate) fn apply_definition(
        &self,
        element: &'static Element,
        own_rule: Option<&'a Arc<Rule>>,
        place: &mut FhirPlace,
    ) -> Option<&'a Arc<Rule>> {
        place.element = Some(element);
        place.is_about_other |= element.target == "Patient.contact";
        // A questionnaire can have been filled in for a patient whom it does not name.
        place.is_public &= element.target != "Questionnaire.item.initial";
        place.is_essential |= element.is_modifier;
        place.is_in_removed_element = element.target == "none" && self.rules.is_fhir;
        // A rule for any `code` or `status` must not make a refuted diagnosis look like a real one.
        let is_general = |rule: &Arc<Rule>| match element.is_modifier {
            true => rule.kind != Kind::Remove && normalize(&rule.field) == "status",
            false => ["code", "coding", "codingcode"].contains(&&*normalize(&rule.field)),
        };
        place.is_in_modifier |= element.is_modifier;
        if place.is_in_modifier && element.is_code() && own_rule.is_some_and(is_general) {
            return element.rule.as_ref();
        }
        if self.rules.is_fhir {
            // Such rules are for tables. They would make a person of every resource, or show every identifier's `value`.
            return own_rule
                .filter(|rule| {
                    !rule.is_plain_person_id() && !element.is_exposed_by_accident(rule) && !element.is_damaged_by(rule)
                })
                .or(element.rule.as_ref());
        }
        // The set shows what its rules name. Those of earlier releases know only names, so the type corrects them.
        match (own_rule, released_rules().for_path(&self.path)) {
            (Some(own), Some(released))
                if own == released && matches!(own.kind, Kind::Keep | Kind::Date(_) | Kind::Reference) =>
            {
                element.rule.as_ref()
            }
            (Some(own), _) => Some(own),
            // The user has deleted this rule.
            (None, Some(_)) if self.rules.writes_fhir() && element.is_primitive() => None,
            (None, _) => {
                place.is_supplement = place.is_essential || element.is_required && self.rules.writes_fhir();
                element.rule.as_ref().filter(|_| place.is_supplement)
            }
        }
    }

    /// Plans the value of a member of a FHIR type.
    pub(crate) fn plan_element(&mut self, value: Value, mut place: Place<'_>) -> Part {
        let Some(element) = place.fhir.element else {
            // Other versions of FHIR have modifiers that R4 lacks, such as `notGiven`.
            let is_flag = matches!(&value, Value::Scalar(Scalar::Literal(text)) if text == "true")
                || ["taken", "decision", "status", "asNeededFor"].contains(&place.name);
            if is_flag && place.rule.is_none() {
                self.lost_modifier = Some(place.printable_name().to_owned());
            }
            return self.plan(value, place);
        };
        let (has_value, ruled_count, is_essential) = (!value.is_empty(), self.ruled_count, place.fhir.is_essential);
        place.fhir.is_essential |= INDIVISIBLE_TYPES.contains(&element.target) && self.rules.writes_fhir();
        let part = self.plan(value, place);
        if !has_value {
            return part;
        }
        let loses_code = place.fhir.is_in_modifier
            && ["code", "coding"].contains(&place.name)
            && place.rule.is_some_and(|rule| rule.kind == Kind::Remove);
        if loses_code || element.is_modifier && matches!(part, Part::Removed) {
            self.lost_modifier = Some(place.name.to_owned());
        }
        self.ruled_count += usize::from(element.is_modifier && self.rules.writes_fhir());
        // A reader must learn that a sentence is missing, because it may have qualified the rest.
        let is_text =
            place.rule.is_some_and(|rule| rule.is_free_text()) && (self.rules.is_fhir || place.fhir.is_essential);
        // A course or a membership has ended, a patient has recovered or died, and a parameter has a value, even if the day cannot be shown.
        let is_telling_date = place.rule.is_some_and(|rule| rule.kind == Kind::Date(Shift::Earlier))
            && self.rules.writes_fhir()
            && (is_essential
                || ["abatement", "deceased", "end", "value"]
                    .iter()
                    .any(|start| place.name.starts_with(start))
                // An appointment must have both or neither.
                || place.name == "start" && element.target == "instant");
        // So has a period that is removed because it is published.
        let is_telling_date = is_telling_date || place.name == "end" && element.target == "none" && self.rules.is_fhir;
        if element.is_modifier || is_text || is_telling_date || element.is_required && self.rules.writes_fhir() {
            return Part::Required(Box::new(part), Mask(element));
        }
        // An element is not shown only because it has required members. A resource inside it may have to be left out.
        let has_only_supplements = !self.rules.is_fhir && !is_essential && self.ruled_count == ruled_count;
        match has_only_supplements && element.target != "Resource" {
            true => Part::Removed,
            false => part,
        }
    }

    /// Plans the extensions of a primitive `element` that has no value. They are removed.
    pub(crate) fn plan_absent(&self, element: &'static Element) -> Part {
        // A death or a recovery on an unknown day has happened all the same.
        let is_date = element
            .rule
            .as_ref()
            .is_some_and(|rule| rule.kind == Kind::Date(Shift::Earlier));
        match element.is_modifier || (element.is_required || is_date) && self.rules.writes_fhir() {
            true => Part::Required(Box::new(Part::Removed), Mask(element)),
            false => Part::Removed,
        }
    }
}

impl FhirPlace {
    /// Returns the member of `object` that another one shows to be no free text: the text of a concept that is also the name
    /// of its code, or the name that a device has got from its maker.
    pub(crate) fn confirmed_member(object: &Value) -> Option<&'static str> {
        if matches!(
            text_of(object, "type"),
            Some("manufacturer-name" | "model-name" | "udi-label-name")
        ) {
            return Some("name");
        }
        let (text, Value::Array(codings)) = (text_of(object, "text")?, object.member("coding")?) else {
            return None;
        };
        let is_same = |coding| text_of(coding, "display").is_some_and(|display| display.eq_ignore_ascii_case(text));
        codings.iter().any(is_same).then_some("text")
    }

    /// Returns whether `object` is a coding, or a concept, without a code from a published system.
    pub(crate) fn is_local_code(object: &Value) -> bool {
        const PUBLISHERS: &str = "loinc.org snomed.info snomed.org nih.gov who.int whocc.no ama-assn.org cdc.gov \
                                  cms.gov fhir.de bfarm.de dimdi.de nema.org fhir.nhs.uk dmd.nhs.uk ihe.net orpha.net";
        let is_published = |coding: &Value| {
            let system = text_of(coding, "system").unwrap_or_default();
            let host = system.split('/').nth(2).unwrap_or_default();
            let is_in = |domain: &str| {
                host.strip_suffix(domain)
                    .is_some_and(|start| start.is_empty() || start.ends_with('.'))
            };
            // HL7 has a domain in many countries.
            let mut labels = host
                .rsplit('.')
                .skip(1)
                .skip_while(|label| ["org", "co", "com"].contains(label));
            let is_public = host
                .rsplit('.')
                .next()
                .is_some_and(|end| end == "org" || end.len() == 2);
            let is_hl7 = is_public && labels.next() == Some("hl7");
            is_hl7 || PUBLISHERS.split(' ').any(is_in) || system.contains("2.16.840.1.113883.6.")
        };
        match object.member("coding") {
            Some(Value::Array(codings)) => !codings.iter().any(is_published),
            _ => !is_published(object),
        }
    }

    /// Returns whether `rule` is probably meant for a table, and would show a part of a narrative or an extension.
    pub(crate) fn is_reached_by_accident(self, rule: &Rule) -> bool {
        const NAMES: [&str; 9] = [
            "status", "id", "code", "system", "display", "text", "value", "unit", "name",
        ];
        self.is_in_removed_element && NAMES.iter().any(|name| rule.field.eq_ignore_ascii_case(name))
    }

    /// Returns the kind that a value of `kind` has at this place. It may reduce a date to its year.
    pub(crate) fn adjust(self, kind: Kind, value: &mut Scalar, has_person: bool) -> Kind {
        let Some(element) = self.element else { return kind };
        let is_day = || is_date(value.as_str(), None);
        match kind {
            Kind::Text if self.is_public && !has_person => Kind::Label,
            Kind::Label | Kind::Text if self.is_confirmed => Kind::Term,
            // With slashes, its format is unknown, so it is removed.
            Kind::Text
                if is_day()
                    || ["MM/DD/YYYY", "DD/MM/YYYY"]
                        .iter()
                        .any(|format| is_full_date(value, format)) =>
            {
                Kind::Date(Shift::Earlier)
            }
            // A drug may have been stored together with its order, so the time of that would reveal the shift.
            Kind::Date(_) if element.target == "instant" && !element.is_required => kind,
            Kind::Date(_) if self.is_public && !has_person => Kind::Keep,
            Kind::Date(_) if !has_person && element.is_required && element.target != "instant" && is_day() => {
                *value = Scalar::Text(value.as_str().chars().take_while(char::is_ascii_digit).collect());
                Kind::Keep
            }

            _ => kind,
        }
    }

    /// Returns whether anybody can look up the date in the element `name`. If it moved with a person's, it would reveal the shift.
    pub(crate) fn is_published_date(self, name: &str) -> bool {
        self.is_public && ["date", "approvalDate", "lastReviewDate", "expirationDate"].contains(&name)
    }

    pub(crate) fn is_public(self) -> bool {
        self.is_public
    }
}

/// Returns whether the `entry` of a transaction patches whatever a search finds, which may be an erased person's resource.
pub(crate) fn is_conditional_patch(entry: &Value) -> bool {
    entry.member("request").is_some_and(|request| {
        text_of(request, "method") == Some("PATCH") && text_of(request, "url").is_some_and(|url| url.contains('?'))
    })
}

/// Returns whether `object` only happens to have a `resourceType`, as an audit event with a `patient_id` does.
pub(crate) fn imitates_resource(object: &Value) -> bool {
    let Value::Object(members) = object else { return false };
    let has_person = members
        .iter()
        .any(|(name, _)| name.ends_with("_id") && precedes_person(name));
    has_person
        && !["subject", "patient", "meta", "identifier"]
            .iter()
            .any(|name| object.member(name).is_some())
}

/// Returns whether `resource` has the extension with which HL7 says that a patient may have no allergy after all.
fn has_exposure_risk(resource: &Value) -> bool {
    let is_risk =
        |extension: &Value| text_of(extension, "url").is_some_and(|url| url.ends_with("substanceExposureRisk"));
    matches!(resource.member("extension"), Some(Value::Array(extensions)) if extensions.iter().any(is_risk))
}

/// Returns whether the extensions of a `primitive` say that it may have no value at all, as a living patient's day of death.
pub(crate) fn is_not_applicable(primitive: &Value) -> bool {
    // With `masked` in their place, these would say that there is one.
    const CODES: [&str; 5] = ["NA", "NASK", "not-applicable", "not-asked", "not-performed"];
    let says_so = |extension: &Value| text_of(extension, "valueCode").is_some_and(|code| CODES.contains(&code));
    matches!(primitive.member("extension"), Some(Value::Array(extensions)) if extensions.iter().any(says_so))
}

fn is_thing(resource: &Value) -> bool {
    text_of(resource, "resourceType").is_some_and(is_type_of_things)
}

fn text_of<'v>(object: &'v Value, name: &str) -> Option<&'v str> {
    object.member(name)?.as_text()
}

/// Returns whether a resource without a known patient may be about one, who could have been erased.
fn hides_its_patient(resource: &Value, definition: Option<&Definition>) -> bool {
    let Some(subject) = SUBJECTS.iter().find_map(|name| resource.member(name)) else {
        return match text_of(resource, "resourceType") {
            Some("Patient") => patient_id(resource).is_none(),
            Some("Person") if resource.member("link").is_none() && resource.member("name").is_some() => true,
            Some("Bundle" | "Practitioner" | "PractitionerRole" | "Location") => false,
            _ => definition.is_some_and(|type_| {
                type_.has_subject || !type_.is_public && (is_subset(resource) || has_unresolved_patient("", resource))
            }),
        };
    };
    let could_be_patient = |subject: &Value| {
        let reference = text_of(subject, "reference").and_then(Reference::parse);
        // An export may have flattened the reference, or written null for it.
        let is_reference = subject.is_object() || definition.is_some_and(|type_| type_.has_subject);
        is_reference && !reference.is_some_and(|reference| reference.leads_outside_records())
    };
    match subject {
        _ if definition.is_some_and(|definition| definition.is_public) => false,
        Value::Array(subjects) => subjects.iter().any(could_be_patient),
        subject => could_be_patient(subject),
    }
}

/// Returns whether `value`, the member `name` of a resource, refers to somebody who may be a patient by other means than
/// their id.
fn has_unresolved_patient(name: &str, value: &Value) -> bool {
    /// The elements that say what a resource is about.
    const TOPICS: &str = "about appointment basedOn claim context derivedFrom encounter focus for implicated partOf reasonReference \
                          request resource response securityContext target valueReference what";
    match value {
        Value::Array(items) => items.iter().any(|item| has_unresolved_patient(name, item)),
        Value::Object(members) => {
            let (reference, stated_type) = (text_of(value, "reference"), text_of(value, "type"));
            let is_described = ["identifier", "display"]
                .iter()
                .any(|name| value.member(name).is_some());
            let is_indirect = reference.map_or(is_described && value.member("code").is_none(), |text| {
                text.starts_with("urn:") || Reference::parse(text).is_none() && !text.contains('?') && text != "#"
            });
            let may_be_patient = stated_type.map_or(
                [
                    "about",
                    "actor",
                    "deliverTo",
                    "encounter",
                    "entity",
                    "focus",
                    "for",
                    "source",
                    "target",
                    "what",
                ]
                .contains(&name),
                |type_| type_ == "Patient",
            );
            let is_in_record = TOPICS.split(' ').any(|topic| topic == name)
                && reference
                    .and_then(Reference::parse)
                    .is_some_and(|other| !other.leads_outside_records() && !other.leads_to_patient());
            is_in_record
                || reference.is_some_and(|text| {
                    text.contains("Patient?") || is_indirect && text.to_ascii_lowercase().contains("patient/")
                })
                || is_indirect && may_be_patient
                || members
                    .iter()
                    .any(|(name, member)| has_unresolved_patient(name, member))
        }
        _ => false,
    }
}

/// Returns whether the server has left elements out, as it does for `_elements` and `_summary`.
fn is_subset(resource: &Value) -> bool {
    let tags = resource.member("meta").and_then(|meta| meta.member("tag"));
    matches!(tags, Some(Value::Array(tags)) if tags.iter().any(|tag| text_of(tag, "code") == Some("SUBSETTED")))
}

/// Returns whether `resource` contains a patient. Their id holds only inside it.
fn has_local_patient(resource: &Value) -> bool {
    matches!(resource.member("contained"), Some(Value::Array(contained)) if contained.iter().any(|other| patient_id(other).is_some()))
}

fn patient_id(resource: &Value) -> Option<&str> {
    let id = text_of(resource, "id").filter(|id| id.len() <= ID_BYTES_MAX);
    id.filter(|_| text_of(resource, "resourceType") == Some("Patient"))
}

/// Returns the URN of an entry whose resource is a patient without an id, or else the search that selects them.
pub(crate) fn new_patient_in(entry: &Value) -> Option<&str> {
    let resource = entry.member("resource")?;
    let is_new = text_of(resource, "resourceType") == Some("Patient") && resource.member("id").is_none();
    let search = || {
        let request = entry.member("request")?;
        ["url", "ifNoneExist"]
            .into_iter()
            .filter_map(|name| text_of(request, name))
            .find_map(|text| text.get(text.find("identifier=")?..))
    };
    let urn = text_of(entry, "fullUrl").filter(|url| url.starts_with("urn:"));
    urn.or_else(search).filter(|id| is_new && id.len() <= ID_BYTES_MAX)
}

/// Returns whether `value` is a date in `format` with all four digits of its year, unlike the doses `1/2/10`.
fn is_full_date(value: &Scalar, format: &str) -> bool {
    let year = value.as_str().split(['/', ' ']).nth(2);
    year.is_some_and(|year| year.len() == 4) && is_date(value.as_str(), Some(format))
}
