//! The first pass over a record: finds each value's rule, and the person to whom it belongs.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock};

use regex::Regex;

use crate::csv::Cell;
use crate::json::{Scalar, Value, is_identifier};
use crate::keys::{Keys, PersonToken};
use crate::notices::{NoticeKind, Notices};
use crate::rules::{FieldPath, Kind, Rule, Rules};

/// How a record is written.
pub enum Layout {
    /// As JSON on one line.
    Line,
    /// As JSON with a line for each member.
    Indented,
    /// As a server-sent event, after these lines.
    Event(String),
    /// As a row, whose cells were quoted or not.
    Row(Vec<bool>),
    /// As this text.
    Verbatim(String),
}

/// A record whose values have been matched with their rules.
pub struct Document {
    pub(crate) root: Part,
    pub(crate) layout: Layout,
    /// The token and the id of each person who has a record here.
    pub(crate) people: Vec<(PersonToken, String)>,
    /// The values that have a rule.
    pub(crate) fields: Vec<Field>,
}

impl Document {
    /// Returns the people who have a record in this document.
    pub fn people(&self) -> impl Iterator<Item = PersonToken> {
        self.people.iter().map(|(token, _)| *token)
    }

    /// Returns the free texts in this document, each with its person.
    pub fn texts(&self) -> impl Iterator<Item = (&str, Option<PersonToken>)> {
        let texts = self.fields.iter().filter(|field| field.kind == Kind::Text);
        texts.map(|field| {
            let person = field.person.and_then(|person| self.people.get(person));
            (field.value.as_str(), person.map(|(token, _)| *token))
        })
    }
}

/// A value with its rule. People are positions in [`Document::people`].
pub(crate) struct Field {
    pub(crate) value: Scalar,
    pub(crate) rule: Arc<Rule>,
    pub(crate) kind: Kind,
    pub(crate) person: Option<usize>,
    pub(crate) is_fhir: bool,
    /// The id of the patient to whom this FHIR reference leads.
    pub(crate) referenced_patient: Option<String>,
}

/// The shape of the output. Fields are positions in [`Document::fields`].
pub(crate) enum Part {
    Removed,
    /// A value that says nothing: null, or an empty string or array.
    Empty(Value),
    Field(usize),
    Array {
        items: Vec<Part>,
        is_fhir: bool,
    },
    Object(Vec<(MemberName, Part)>),
    Row(Vec<Part>),
    /// A part that may be shown only with the keys of these people.
    Record(Vec<usize>, Box<Part>),
    /// The record of a person who cannot be identified, and whose stored key therefore cannot be read.
    Unidentified,
}

pub(crate) enum MemberName {
    Plain(String),
    /// A name that may be a value itself, as in a map from email addresses to settings.
    Personal(String),
}

/// Returns the type that FHIR, Stripe or Salesforce state in an object. It counts as part of its members' paths.
pub(crate) fn type_name(object: &Value) -> Option<&str> {
    let salesforce_type = || object.member("attributes")?.member("type");
    let name = object
        .member("resourceType")
        .or_else(|| object.member("object"))
        .or_else(salesforce_type);
    name?.as_text().filter(|name| is_identifier(name))
}

/// The parts of a FHIR reference.
pub(crate) struct Reference<'a> {
    pub(crate) prefix: &'a str,
    pub(crate) id: &'a str,
    pub(crate) version: &'a str,
}

impl<'a> Reference<'a> {
    pub(crate) fn parse(text: &'a str) -> Option<Self> {
        static PREFIX: LazyLock<Regex> = LazyLock::new(|| {
            // The base of a URL has no user name and no query, which could hold values.
            crate::compile(r"^(?:(?:[A-Za-z0-9:/._~%$-]*/)?[A-Z][A-Za-z]+/|urn:uuid:|#)$")
        });
        let has_version = |(_, version): &(&str, &str)| version.parse::<u64>().is_ok();
        let (target, _) = text.rsplit_once("/_history/").filter(has_version).unwrap_or((text, ""));
        let prefix = target.trim_end_matches(|sign: char| sign.is_ascii_alphanumeric() || ".-".contains(sign));
        let id = &target[prefix.len()..];
        // In `Patient/1/Observation/2`, the prefix has an id too.
        let has_two_ids = prefix.trim_end_matches('/').contains("Patient/");
        (!id.is_empty() && !has_two_ids && PREFIX.is_match(prefix)).then(|| Self {
            prefix,
            id,
            version: &text[target.len()..],
        })
    }

    fn leads_to_patient(&self) -> bool {
        self.prefix == "Patient/" || self.prefix.ends_with("/Patient/")
    }
}

/// Builds the [`Document`] for one record.
pub(crate) struct Planner<'a> {
    rules: &'a Rules,
    keys: &'a Keys,
    notices: &'a mut Notices,
    path: FieldPath,
    people: Vec<(PersonToken, String)>,
    fields: Vec<Field>,
    /// The ids of the FHIR patients inside this document, by the references that lead to them.
    bundled_patients: HashMap<String, String>,
    /// The stored people whose ids have appeared outside any record. The enclosing object needs their keys.
    mentioned_people: Vec<usize>,
}

/// The place of a value in its document.
#[derive(Clone, Copy, Default)]
struct Place<'a> {
    name: &'a str,
    rule: Option<&'a Arc<Rule>>,
    person: Option<usize>,
    is_fhir: bool,
    /// Whether this member says whose record its object is.
    is_person_field: bool,
}

impl<'a> Planner<'a> {
    pub(crate) fn new(rules: &'a Rules, keys: &'a Keys, notices: &'a mut Notices) -> Self {
        Self {
            rules,
            keys,
            notices,
            path: FieldPath::default(),
            people: Vec::new(),
            fields: Vec::new(),
            bundled_patients: HashMap::new(),
            mentioned_people: Vec::new(),
        }
    }

    pub(crate) fn finish(self, root: Part, layout: Layout) -> Document {
        Document {
            root,
            layout,
            people: self.people,
            fields: self.fields,
        }
    }

    pub(crate) fn plan_json(mut self, value: Value, layout: Layout) -> Document {
        let fallback = match value {
            Value::Array(_) => Value::Array(Vec::new()),
            _ => Value::Object(Vec::new()),
        };
        let root = match self.plan(value, Place::default()) {
            Part::Removed => Part::Empty(fallback),
            root => root,
        };
        self.finish(root, layout)
    }

    pub(crate) fn plan_row(mut self, columns: &[String], rules: &[Option<Arc<Rule>>], cells: Vec<Cell>) -> Document {
        let layout = Layout::Row(cells.iter().map(|cell| cell.is_quoted).collect());
        let values: Vec<Value> = cells.into_iter().map(|cell| Value::text(cell.text)).collect();
        let members = || {
            columns
                .iter()
                .zip(rules)
                .zip(&values)
                .map(|((name, rule), value)| (&**name, rule.as_ref(), value))
        };
        if self.has_unusable_person(members()) {
            return self.finish(Part::Unidentified, layout);
        }
        let person_field = find_person_field(members());
        let person = person_field.map(|(_, id)| self.add_person(id));
        let person_position = person_field.map(|(position, _)| position);
        let mut parts = Vec::with_capacity(values.len());
        for (position, (value, (name, rule))) in values.into_iter().zip(columns.iter().zip(rules)).enumerate() {
            if rule.is_none() && !name.is_empty() {
                self.notices.add(NoticeKind::NoRule, name);
                parts.push(Part::Removed);
                continue;
            }
            let place = Place {
                name,
                rule: rule.as_ref(),
                person,
                is_fhir: false,
                is_person_field: person_position == Some(position),
            };
            parts.push(self.plan(value, place));
        }
        self.finish(as_record(person, Part::Row(parts)), layout)
    }

    fn add_person(&mut self, id: &str) -> usize {
        if self.people.last().is_none_or(|(_, last_id)| last_id != id) {
            self.people.push((self.keys.person_token(id), id.to_owned()));
        }
        self.people.len() - 1
    }

    /// Returns whether a record must be left out, because it needs a stored key but its person's id is damaged.
    fn has_unusable_person<'v, 'r>(&mut self, mut members: impl Iterator<Item = Member<'v, 'r>>) -> bool {
        let damaged_rule = members.find_map(|(_, rule, value)| match value {
            Value::Scalar(id) => rule.filter(|rule| rule.names_person() && is_rounded(id.canonical())),
            _ => None,
        });
        let damaged_rule = damaged_rule.filter(|_| self.keys.stores_people());
        damaged_rule
            .inspect(|rule| self.notices.add(NoticeKind::Unidentified, &rule.field))
            .is_some()
    }

    fn notice(&mut self, kind: NoticeKind, place: Place<'_>) -> Part {
        let name = if is_identifier(place.name) {
            place.name
        } else {
            "(unnamed)"
        };
        self.notices.add(kind, name);
        Part::Removed
    }

    fn plan(&mut self, value: Value, place: Place<'_>) -> Part {
        match (value, place.rule) {
            (_, Some(rule)) if rule.kind == Kind::Remove => Part::Removed,
            (Value::Null, Some(_)) if !place.is_fhir => Part::Empty(Value::Null),
            (Value::Null, _) => Part::Removed,
            (Value::Scalar(value), Some(rule)) => self.plan_scalar(value, rule, place),
            (Value::Scalar(value), None) if value.as_str().is_empty() => Part::Removed,
            #[cfg(feature = "sabotage")]
            (value @ Value::Scalar(_), None) if symbolon_sabotage::Bug::UnruledValuePasses.on() => Part::Empty(value),
            (Value::Scalar(_), None) => self.notice(NoticeKind::NoRule, place),
            // Clients rely on an empty page having its list.
            (Value::Array(items), _) if items.is_empty() && !place.is_fhir => Part::Empty(Value::Array(items)),
            (Value::Array(items), _) => Part::Array {
                items: items.into_iter().map(|item| self.plan(item, place)).collect(),
                is_fhir: place.is_fhir,
            },
            (object, _) if object.member("modifierExtension").is_some() => self.notice(NoticeKind::Modified, place),
            (object, _) => self.plan_object(object, place),
        }
    }

    fn plan_scalar(&mut self, value: Scalar, rule: &Arc<Rule>, place: Place<'_>) -> Part {
        if rule.kind != Kind::Keep && value.canonical().is_empty() {
            return Part::Empty(Value::text(""));
        }
        // Beside another person field, `id` is the record's own id.
        let is_record_id =
            rule.names_person() && !place.is_person_field && is_named_id(place.name) && place.person.is_some();
        let kind = if is_record_id { Kind::Id } else { rule.kind };
        if matches!(kind, Kind::Person(_)) && !is_person_id(value.canonical()) {
            self.notices.add(NoticeKind::WrongForm, &rule.field);
            return Part::Removed;
        }
        // In FHIR, these are the names of practitioners and organizations.
        if kind == Kind::Name && place.person.is_none() && !place.is_fhir && self.keys.stores_people() {
            self.notices.add(NoticeKind::Unlogged, &rule.field);
        }
        let referenced_patient = match kind {
            Kind::Reference => self.patient_at(value.as_str()).map(str::to_owned),
            _ => None,
        };
        let mentioned_id = referenced_patient
            .as_deref()
            .or(rule.names_person().then(|| value.canonical()));
        if let Some(id) = mentioned_id.filter(|_| place.person.is_none() && self.keys.stores_people()) {
            let person = self.add_person(id);
            self.mentioned_people.push(person);
        }
        self.fields.push(Field {
            referenced_patient,
            value,
            rule: Arc::clone(rule),
            kind,
            person: place.person,
            is_fhir: place.is_fhir,
        });
        Part::Field(self.fields.len() - 1)
    }

    fn plan_object(&mut self, object: Value, place: Place<'_>) -> Part {
        let is_resource = object.member("resourceType").is_some();
        self.remember_patients(&object);
        let subject = subject_of(&object).filter(|_| is_resource);
        let subject_id = subject
            .and_then(reference_in)
            .and_then(|reference| self.patient_at(reference))
            .map(str::to_owned);
        let is_unresolved = subject_id.is_none() && subject.is_some_and(could_be_patient);
        if is_unresolved && place.person.is_none() && self.keys.stores_people() {
            self.notices.add(NoticeKind::Unidentified, "subject");
            return Part::Unidentified;
        }
        let has_type = type_name(&object).inspect(|name| self.path.push(name)).is_some();
        let is_whole_record = is_resource || !place.is_fhir || place.name == "entry";
        let earlier_mentions = self.mentioned_people.len();
        let part = self.plan_members(
            object,
            Place {
                is_fhir: place.is_fhir || is_resource,
                ..place
            },
            subject_id.as_deref(),
        );
        if has_type {
            self.path.pop();
        }
        let mut people = match is_whole_record {
            true => self.mentioned_people.split_off(earlier_mentions),
            false => Vec::new(),
        };
        people.dedup();
        as_record(people, part)
    }

    /// Remembers the FHIR patients that are contained in `object`, or are its entries.
    fn remember_patients(&mut self, object: &Value) {
        if let Some(Value::Array(entries)) = object.member("entry") {
            self.bundled_patients.extend(entries.iter().filter_map(bundled_patient));
        }
        if let Some(Value::Array(contained)) = object.member("contained") {
            let ids = contained.iter().filter_map(patient_id);
            self.bundled_patients
                .extend(ids.map(|id| (format!("#{id}"), id.to_owned())));
        }
    }

    fn plan_members(&mut self, object: Value, place: Place<'_>, subject_id: Option<&str>) -> Part {
        let Value::Object(members) = object else {
            return Part::Removed;
        };

        let rules: Vec<Option<&Arc<Rule>>> = members.iter().map(|(name, _)| self.rule_for_member(name)).collect();
        let with_rules = || {
            members
                .iter()
                .zip(&rules)
                .map(|((name, value), rule)| (&**name, *rule, value))
        };
        if self.has_unusable_person(with_rules()) {
            return Part::Unidentified;
        }
        let person_field = find_person_field(with_rules());
        let own_person = person_field
            .map(|(_, id)| id)
            .or(subject_id)
            .map(|id| self.add_person(id));
        let person_position = person_field.map(|(position, _)| position);

        let mut parts = Vec::with_capacity(members.len());
        for (position, ((name, value), rule)) in members.into_iter().zip(rules).enumerate() {
            let member_place = Place {
                name: &name,
                rule,
                person: own_person.or(place.person),
                is_fhir: place.is_fhir,
                is_person_field: person_position == Some(position),
            };
            self.path.push(&name);
            let part = self.plan(value, member_place);
            self.path.pop();
            match rule.is_some() || is_identifier(&name) {
                true => parts.push((MemberName::Plain(name), part)),
                false => parts.push((MemberName::Personal(name), part)),
            }
        }
        as_record(own_person, Part::Object(parts))
    }

    fn rule_for_member(&mut self, name: &str) -> Option<&'a Arc<Rule>> {
        self.path.push(name);
        let rule = self.rules.for_path(&self.path);
        self.path.pop();
        rule
    }

    fn patient_at<'v>(&'v self, reference: &'v str) -> Option<&'v str> {
        match Reference::parse(reference).filter(Reference::leads_to_patient) {
            Some(reference) => Some(reference.id),
            None => self.bundled_patients.get(reference).map(String::as_str),
        }
    }
}

fn as_record(people: impl IntoIterator<Item = usize>, part: Part) -> Part {
    let people: Vec<usize> = people.into_iter().collect();
    match people.is_empty() {
        true => part,
        false => Part::Record(people, Box::new(part)),
    }
}

/// Returns the element that says whom a FHIR resource is about.
fn subject_of(resource: &Value) -> Option<&Value> {
    let mut subjects = ["subject", "patient", "beneficiary"]
        .into_iter()
        .filter_map(|name| resource.member(name));
    subjects.find(|subject| matches!(subject, Value::Object(_)))
}

fn reference_in(element: &Value) -> Option<&str> {
    element.member("reference")?.as_text()
}

/// Returns false if `subject` names another type of resource, such as a device.
fn could_be_patient(subject: &Value) -> bool {
    let reference = reference_in(subject).and_then(Reference::parse);
    !reference.is_some_and(|reference| reference.prefix.ends_with('/') && !reference.leads_to_patient())
}

fn patient_id(resource: &Value) -> Option<&str> {
    resource
        .member("id")?
        .as_text()
        .filter(|_| type_name(resource) == Some("Patient"))
}

fn bundled_patient(entry: &Value) -> Option<(String, String)> {
    let url = entry.member("fullUrl")?.as_text()?;
    Some((url.to_owned(), patient_id(entry.member("resource")?)?.to_owned()))
}

fn is_named_id(name: &str) -> bool {
    name.trim().eq_ignore_ascii_case("id")
}

/// The name, the rule and the value of a member or a cell.
type Member<'v, 'r> = (&'v str, Option<&'r Arc<Rule>>, &'v Value);

/// Returns the position and the value of the field that says whose record this is. `id` counts only if no other does.
fn find_person_field<'v, 'r>(members: impl Iterator<Item = Member<'v, 'r>>) -> Option<(usize, &'v str)> {
    let candidates = members.enumerate().filter_map(|(position, member)| match member {
        (name, Some(rule), Value::Scalar(id)) if rule.names_person() => {
            Some((is_named_id(name), position, id.canonical()))
        }
        _ => None,
    });
    let (_, position, id) = candidates.filter(|(.., id)| is_person_id(id)).min()?;
    Some((position, id))
}

/// Returns whether `text` can identify one person. Placeholders and rounded numbers would merge several.
fn is_person_id(text: &str) -> bool {
    const PLACEHOLDERS: [&str; 10] = ["", "-", "null", "none", "nan", "n/a", "#n/a", "\\n", "total", "sum"];
    !is_rounded(text)
        && !PLACEHOLDERS
            .iter()
            .any(|placeholder| placeholder.eq_ignore_ascii_case(text))
}

/// Returns whether `text` is a long number that a spreadsheet has rounded, such as `1.23457E+11`.
fn is_rounded(text: &str) -> bool {
    // With neither a fraction nor a plus sign, it could be a hexadecimal id.
    static SCIENTIFIC: LazyLock<Regex> =
        LazyLock::new(|| crate::compile(r"^[0-9]+(?:[.,][0-9]+[Ee]\+?|[Ee]\+)[0-9]+$"));
    SCIENTIFIC.is_match(text)
}
