//! A record between the two passes: each value with its rule, and the person to whom it belongs.

use std::sync::Arc;

use crate::dates::Shift;
use crate::fhir::Mask;
use crate::json::{Scalar, Value};
use crate::keys::{Keys, PersonToken};
use crate::known_values::ValueClass;
use crate::notices::NoticeKind;
use crate::person_ids::{is_person_id, upper_case_spelling, usual_spelling};
use crate::rules::{Kind, Rule, normalize};

/// The words in the names of the fields that describe a page of records.
const PAGE_WORDS: [&str; 10] = [
    "total", "count", "page", "more", "object", "limit", "offset", "next", "cursor", "done",
];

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
    /// Whether any of the people is more than the target of a link.
    pub(crate) has_records: bool,
    /// The values that have a rule.
    pub(crate) fields: Vec<Field>,
    pub(crate) shared_records: Vec<[PersonToken; 2]>,
    pub(crate) omission: Option<NoticeKind>,
    /// The personal values that are removed, each with its person and the class that its name suggests.
    pub(crate) removed_values: Vec<(usize, ValueClass, String)>,
}

impl Document {
    /// Returns the people who have a record in this document.
    pub fn people(&self) -> impl Iterator<Item = PersonToken> {
        self.people.iter().map(|(token, _)| *token)
    }

    /// Returns each person whose id is not in its usual spelling, with the person who has that spelling. An erasure of
    /// either applies to both.
    pub fn other_spellings<'a>(&'a self, keys: &'a Keys) -> impl Iterator<Item = [PersonToken; 2]> + 'a {
        self.people.iter().flat_map(|(token, id)| {
            let usual = usual_spelling(id);
            let upper_case = usual.as_ref().and_then(|usual| upper_case_spelling(id, usual));
            upper_case
                .into_iter()
                .chain(usual)
                .map(|other| [*token, keys.person_token(&other)])
        })
    }

    /// Returns the pairs of ids that both say whose one record is. They may belong to one person, or to two.
    pub fn shared_records(&self) -> &[[PersonToken; 2]] {
        &self.shared_records
    }

    /// Returns why a record is left out, even if all keys are available.
    pub fn omission(&self) -> Option<NoticeKind> {
        self.omission
    }

    /// Returns whether the document has any value to show.
    pub fn has_values(&self) -> bool {
        !self.fields.is_empty()
    }

    /// Makes the document need the keys of the people whom its request has named, because a response can lack their ids.
    /// If it has records, it needs only those of these people that it has a record of. But a single one is also needed for
    /// values outside the records, and for records without a name or a birthday, whose ids may be those of visits.
    pub fn attribute_to(&mut self, ids: &[String], keys: &Keys) {
        if !self.has_values() || !keys.stores_people() {
            return;
        }
        let first_position = self.people.len();
        let describes_person = |field: &Field| matches!(field.kind, Kind::Name | Kind::Date(Shift::Birthday));
        let describes_page = |field: &Field| {
            let name = normalize(&field.rule.field);
            field.kind == Kind::Link || PAGE_WORDS.iter().any(|word| name.contains(word))
        };
        let needs_all = !self.has_records
            || ids.len() == 1
                && (self
                    .fields
                    .iter()
                    .any(|field| field.person.is_none() && !field.is_fhir && !describes_page(field))
                    || !self.fields.iter().any(|field| field.is_fhir || describes_person(field)));
        for id in ids.iter().filter(|id| is_person_id(id)) {
            if needs_all || self.people.iter().any(|(_, other)| other == id) {
                self.people.push((keys.person_token(id), id.clone()));
            }
        }
        let root = std::mem::replace(&mut self.root, Part::Removed);
        self.root = Part::record(first_position..self.people.len(), root);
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
    /// Another person whose record this may be.
    pub(crate) second_person: Option<usize>,
    /// The number of the FHIR resource or the item of a list that has the value.
    pub(crate) resource: u32,
    /// Whether the value has no person, but is in an item that needs the keys of all people inside it.
    pub(crate) is_guarded: bool,
    /// Whether the value stands beside a list of records, and is removed if anybody's key is missing.
    pub(crate) needs_everyone: bool,
    pub(crate) is_fhir: bool,
    /// Whether the value is in a FHIR resource that describes no person.
    pub(crate) is_public: bool,
    /// Whether `person` is not the subject of a FHIR resource, but the only patient that it mentions.
    pub(crate) has_inferred_person: bool,
    /// Whether the value is the `display` of a FHIR reference to something other than a person, such as a drug.
    pub(crate) names_thing: bool,
    /// Whether a name in this field would not be that of `person`, but a relative's, a practitioner's or a drug's.
    pub(crate) is_about_other: bool,
    /// The id of the patient to whom this FHIR reference leads, or whom this `display` names.
    pub(crate) referenced_patient: Option<Box<str>>,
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
    /// A member of a FHIR type that is masked if nothing of it remains.
    Required(Box<Part>, Mask),
    /// A record that cannot be shown, because its person is unknown or its meaning would change.
    LeftOut,
}

impl Part {
    /// Returns `part` as the record of `people`, if there are any.
    pub(crate) fn record(people: impl IntoIterator<Item = usize>, part: Self) -> Self {
        let people: Vec<usize> = people.into_iter().collect();
        match people.is_empty() {
            true => part,
            false => Self::Record(people, Box::new(part)),
        }
    }

    /// Adds the first person of each outermost record, and returns whether all those records are in arrays.
    pub(crate) fn collect_listed_people(&self, is_in_array: bool, listed: &mut Vec<usize>) -> bool {
        match self {
            Self::Array { items, .. } => items.iter().all(|item| item.collect_listed_people(true, listed)),
            Self::Object(members) => members
                .iter()
                .all(|(_, part)| part.collect_listed_people(is_in_array, listed)),
            Self::Record(people, _) => {
                listed.extend(people.first());
                is_in_array
            }
            _ => true,
        }
    }

    /// Returns what remains of a document from which everything was removed.
    pub(crate) fn empty_value(&self) -> Value {
        match self {
            Self::Array { .. } => Value::Array(Vec::new()),
            Self::Record(_, record) => record.empty_value(),
            _ => Value::Object(Vec::new()),
        }
    }
}

pub(crate) enum MemberName {
    /// The name of a field that has a rule, or that FHIR defines.
    Known(String),
    Plain(String),
    /// A name that may be a value itself, as in a map from email addresses to settings.
    Personal(String),
}
