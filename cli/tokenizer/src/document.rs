//! A record between the two passes: each value with its rule, and the person to whom it belongs.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use crate::dates::Shift;
use crate::doubtful_members::UndecidedMember;
use crate::envelopes::{Failure, is_field_of_outcome, is_group_of_people, is_word_for_drugs, is_wrapper};
use crate::fhir::Mask;
use crate::field_words::field_words;
use crate::free_text::KEPT_DIGITS_MAX;
use crate::incomplete_members::RemovedMembers;
use crate::json::{Scalar, Value, is_number};
use crate::keys::{KeyVersion, Keys, PersonToken};
use crate::name_owners::class_for_name_of;
use crate::notices::Notice;
use crate::person_ids::{is_person_id, long_salesforce_id, unpadded_spelling, upper_case_spelling, usual_spelling};
use crate::related_people::RelatedPeople;
use crate::rules::{Kind, Rule, normalize};
use crate::text::{fold, words};
use crate::value_classes::ValueClass;

/// The words of which the names of the fields that describe a page of records consist.
const PAGE_WORDS: &str = "count current cursor done elements end has hits is items last limit matched more next number object \
                          odata of offset page pages per prev previous records result results row rows size start token total";
/// Such a name has at least one of these.
const PAGE_KEYWORDS: [&str; 10] = [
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

/// The patients of the FHIR resources that are about several, by the numbers of those resources.
pub(crate) type MentionedPatients = HashMap<u32, Arc<[PersonToken]>>;

/// A record whose values have been matched with their rules.
pub struct Document {
    pub(crate) root: Part,
    pub(crate) layout: Layout,
    /// The token and the id of each person who has a record here.
    pub(crate) people: Vec<(PersonToken, String)>,
    /// Whether any of the people is more than the target of a link.
    pub(crate) has_records: bool,
    /// Whether each member answers a query of its own, which may be about another person.
    pub(crate) has_separate_queries: bool,
    /// The values that have a rule.
    pub(crate) fields: Vec<Field>,
    pub(crate) shared_records: Vec<[PersonToken; 2]>,
    pub(crate) list_members: Vec<[PersonToken; 2]>,
    pub(crate) mentioned_patients: MentionedPatients,
    pub(crate) omission: Option<Notice>,
    /// The personal values that are removed, each with its person and the class that its name suggests.
    pub(crate) removed_values: Vec<(usize, ValueClass, String)>,
    pub(crate) removed_members: RemovedMembers,
    pub(crate) undecided_members: Vec<UndecidedMember>,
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
                .chain(long_salesforce_id(usual.as_ref().unwrap_or(id)))
                .chain(unpadded_spelling(id))
                .chain(usual)
                .map(|other| [*token, keys.person_token(&other)])
        })
    }

    /// Returns the pairs of ids that both say whose one record is. They may belong to one person, or to two.
    pub fn shared_records(&self) -> &[[PersonToken; 2]] {
        &self.shared_records
    }

    /// Returns the person whose id is a list such as `7;8`, with each person in that list.
    pub fn list_members(&self) -> &[[PersonToken; 2]] {
        &self.list_members
    }

    /// Returns why a record is left out, even if all keys are available.
    pub fn omission(&self) -> Option<&Notice> {
        self.omission.as_ref()
    }

    /// Returns whether the document has any value to show.
    pub fn has_values(&self) -> bool {
        !self.fields.is_empty()
    }

    /// Makes the document need the keys of the people whom its request has named, because a response can lack their ids.
    /// If it has records, it needs only those of these people that it has a record of. But all are needed for what could be
    /// theirs: values outside their records, unless those are other people's own, and the request is not one that `asks_for_things`.
    pub fn attribute_to(&mut self, ids: &[String], asks_for_things: bool, keys: &Keys) {
        if !self.has_values() || !keys.stores_people() {
            return;
        }
        let first_position = self.people.len();
        let describes_person = |field: &Field| matches!(field.kind, Kind::Name | Kind::Date(Shift::Birthday));
        let has_own_records = self.fields.iter().any(|field| field.is_fhir || describes_person(field));
        let named_ids: HashSet<&String> = ids.iter().collect();
        let is_named = |person: usize| self.people.get(person).is_some_and(|(_, id)| named_ids.contains(id));
        let could_be_theirs = |position: usize, is_listed: bool| {
            self.fields.get(position).is_some_and(|field| {
                let has_plain_id = field.rule.is_plain_person_id();
                !field.is_fhir && (has_plain_id || is_listed && field.person.is_none() && !field.describes_page())
            })
        };
        let is_unowned = |field: &Field| field.person.is_none() && !field.is_fhir && !field.describes_page();
        let needs_all = !self.has_records
            || self.has_separate_queries && self.fields.iter().any(is_unowned)
            || ids.iter().filter(|id| !id.is_empty()).count() == 1
                && (!has_own_records || self.fields.iter().any(is_unowned))
            || !ids.is_empty()
                && (asks_for_things || !has_own_records)
                && self.root.has_field_outside(&is_named, false, &could_be_theirs);
        // A relative's record does not say whose the values beside it are.
        let describes_somebody = |position: usize, _| {
            let field = self.fields.get(position);
            field.is_some_and(|field| is_unowned(field) && !is_field_of_outcome(&field.rule.field))
        };
        let lacks_record = |answer: &Part| {
            answer.has_values_without_record() || answer.has_content_outside_records(&describes_somebody)
        };
        let has_answer_without_record = self
            .root
            .answers()
            .is_some_and(|answers| answers.iter().any(lacks_record));
        for id in ids.iter().filter(|id| is_person_id(id)) {
            if needs_all || has_answer_without_record || self.people.iter().any(|(_, other)| other == id) {
                self.people.push((keys.person_token(id), id.clone()));
            }
        }
        let named = first_position..self.people.len();
        let require_keys =
            |part: &mut Part| *part = Part::record(named.clone(), std::mem::replace(part, Part::Removed));
        // In a batch, an answer that says whose it is does not depend on the others.
        match self.root.answers().filter(|_| !needs_all) {
            Some(answers) => answers
                .iter_mut()
                .filter(|answer| lacks_record(answer))
                .for_each(require_keys),
            None => require_keys(&mut self.root),
        }
    }

    /// Keeps the names in this document from letting their people's notes pass, because they may be somebody else's.
    pub fn distrust_names(&mut self) {
        let names = self.fields.iter_mut().filter(|field| field.kind == Kind::Name);
        names.for_each(|field| field.is_about_other = true);
    }

    /// Does the same for the names of the people who have no birthday here.
    pub fn distrust_names_without_birthday(&mut self) {
        let birthdays = self
            .fields
            .iter()
            .filter(|field| field.kind == Kind::Date(Shift::Birthday));
        let people: HashSet<Option<usize>> = birthdays.map(|field| field.person).collect();
        let names = self
            .fields
            .iter_mut()
            .filter(|field| field.kind == Kind::Name && !people.contains(&field.person));
        names.for_each(|field| field.is_about_other = true);
    }

    /// Keeps the names of the records from being looked for in texts, if the `subject` of their request ends with a word
    /// such as `medications`. For a word such as `conditions`, the names are looked for, but their ordinary words are not.
    pub fn note_subject(&mut self, subject: &str) {
        let words = field_words(subject);
        let has_any = |others: [&str; 3]| words.iter().any(|word| others.contains(&&**word));
        let Some(noun) = words.last().filter(|_| !has_any(["by", "on", "with"])) else {
            return;
        };
        let class = class_for_name_of(noun).filter(|_| !has_any(["at", "for", "in"]));
        let has_drugs = is_word_for_drugs(noun);
        for field in self.fields.iter_mut().filter(|field| field.is_name_of_record) {
            field.names_thing |= has_drugs;
            field.thing_class = field.thing_class.or(class);
        }
    }

    /// Returns whether the document has values that are nobody's, apart from those that describe a page.
    pub fn has_only_unowned_values(&self) -> bool {
        self.people.is_empty()
            && self
                .fields
                .iter()
                .any(|field| !field.is_fhir && !field.describes_page())
    }

    /// Returns the free texts in this document, each with its person.
    pub fn texts(&self) -> impl Iterator<Item = (&str, Option<PersonToken>)> {
        self.values_of(|field| field.kind == Kind::Text)
    }

    /// Does the same for the kept messages of errors. `is_error` says whether the whole document is one.
    pub fn messages(&self, is_error: bool, version: KeyVersion) -> impl Iterator<Item = (&str, Option<PersonToken>)> {
        self.values_of(move |field| field.kind == Kind::Keep && field.is_message(is_error, version))
    }

    fn values_of(&self, is_wanted: impl Fn(&Field) -> bool) -> impl Iterator<Item = (&str, Option<PersonToken>)> {
        let texts = self.fields.iter().filter(move |field| is_wanted(field));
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
    /// The other people in the record of a note, outside FHIR.
    pub(crate) related_people: Option<Arc<RelatedPeople>>,
    /// Whether `person` is only a guess from the request or from a neighbour.
    pub(crate) has_implied_person: bool,
    /// The number of the FHIR resource or the item of a list that has the value.
    pub(crate) resource: u32,
    /// Whether the value has no person, but is in an item that needs the keys of all people inside it.
    pub(crate) is_guarded: bool,
    /// Whether the value stands beside a list of records, and is removed if anybody's key is missing.
    pub(crate) needs_everyone: bool,
    /// Whether the value is a link to another page.
    pub(crate) is_page_link: bool,
    /// Whether the value stands beside the name or the birthday of its person.
    pub(crate) is_in_own_record: bool,
    /// Why the value may be the message of an error, which can be about anybody.
    pub(crate) failure: Option<Failure>,
    pub(crate) is_fhir: bool,
    /// Whether the value is in a FHIR resource that describes no person.
    pub(crate) is_public: bool,
    /// Whether `person` is not the subject of a FHIR resource, but the only patient that it mentions.
    pub(crate) has_inferred_person: bool,
    /// Whether the value is the `display` of a FHIR reference to something other than a person, or the name of a drug.
    pub(crate) names_thing: bool,
    /// Whether the value is the `name` of a record that is no person. It may be a drug's, or a contact's.
    pub(crate) is_name_of_record: bool,
    /// The class of the value, if it is the name of a place or a condition.
    pub(crate) thing_class: Option<ValueClass>,
    /// Whether the value is the text of a FHIR code that no published system defines.
    pub(crate) has_local_code: bool,
    /// Whether the value is in MongoDB's wrapper `$oid`.
    pub(crate) is_object_id: bool,
    /// Whether a name in this field would not be that of `person`, but a relative's, a practitioner's or a drug's.
    pub(crate) is_about_other: bool,
    /// The id of the patient to whom this FHIR reference leads, or whom this `display` names.
    pub(crate) referenced_patient: Option<Box<str>>,
}

impl Field {
    /// Returns whether this is the `name` of a `FamilyMemberHistory`. No other element of that name has a person's.
    pub(crate) fn is_name_in_family_history(&self) -> bool {
        self.is_fhir && self.kind == Kind::Name && self.is_about_other && self.rule.field == "name"
    }

    /// Returns whether the field is the `display` of a FHIR reference.
    pub(crate) fn is_display(&self) -> bool {
        self.is_fhir && self.kind == Kind::Alias && self.rule.field.ends_with("display")
    }

    /// Returns whether the field has a total, a cursor or the like.
    pub(crate) fn describes_page(&self) -> bool {
        self.kind == Kind::Link || is_field_of_page(&self.rule.field)
    }

    /// Returns whether a kept value may be the message of an error, and is more than a code such as `not_found`. APIs mark
    /// errors in many ways, so a message outside any record counts too. `is_error` says whether the whole document is one.
    pub(crate) fn is_message(&self, is_error: bool, version: KeyVersion) -> bool {
        let is_named_message = || {
            let name = self.rule.field.to_ascii_lowercase();
            ["message", "msg", "detail"].iter().any(|end| name.ends_with(end))
        };
        let is_code = |text: &str| {
            text.len() <= 4
                || text.len() <= KEPT_DIGITS_MAX && is_number(text)
                || text.bytes().all(|byte| byte.is_ascii_alphabetic() || byte == b'_')
        };
        let is_outside_records = version == KeyVersion::Two && self.person.is_none() && !self.is_fhir;
        (is_error || self.failure.is_some() || is_outside_records && is_named_message())
            && matches!(&self.value, Scalar::Text(text) if !is_code(text))
    }
}

/// Returns whether the line with the name of an `event` has a word of a person's name among its `fields`.
pub(crate) fn has_name_among(event: &str, fields: &[Field]) -> bool {
    const WORDS_MAX: usize = 16;
    let event = event.strip_prefix("event:").unwrap_or(event);
    let event_words: Vec<String> = field_words(event).into_iter().take(WORDS_MAX).collect();
    // A message can be called like its event.
    let mut names = fields
        .iter()
        .filter(|field| field.kind == Kind::Name && field.person.is_some() && !field.is_about_other);
    names.any(|name| words(&fold(name.value.as_str())).any(|word| event_words.iter().any(|other| other == word)))
}

/// Returns whether a `field` has a total, a cursor or the like. `cd4_count` and `total_cholesterol` are somebody's.
pub(crate) fn is_field_of_page(field: &str) -> bool {
    let name = normalize(field.rsplit('.').next().unwrap_or_default());
    PAGE_KEYWORDS.iter().any(|word| name.contains(word)) && consists_of_page_words(&name)
}

fn consists_of_page_words(name: &str) -> bool {
    let mut rests = PAGE_WORDS.split(' ').filter_map(|word| name.strip_prefix(word));
    rests.any(|rest| rest.is_empty() || consists_of_page_words(rest))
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
        /// Whether each item answers the request at the same position in a batch.
        has_answers: bool,
    },
    Object(Vec<(MemberName, Part)>),
    Row(Vec<Part>),
    /// A part that may be shown only with the keys of these people.
    Record(Vec<usize>, Box<Part>),
    /// A member that may or may not describe the people whose keys it needs. Without one, only this member is removed.
    Doubtful(Box<Part>),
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

    /// Returns the answers, if this is the response to a batch.
    fn answers(&mut self) -> Option<&mut Vec<Self>> {
        match self {
            Self::Array { items, has_answers, .. } => has_answers.then_some(items),
            Self::Object(members) => {
                let lists = members
                    .iter_mut()
                    .filter(|(_, part)| matches!(part, Self::Array { .. }));
                lists.filter_map(|(_, list)| list.answers()).next()
            }
            _ => None,
        }
    }

    /// Returns this part without the keys that it needs only because it is doubtful.
    pub(crate) fn without_doubt(&self) -> &Self {
        match self {
            Self::Doubtful(part) if let Self::Record(_, member) = &**part => member,
            part => part,
        }
    }

    /// Returns whether this part is somebody's record, or has one.
    pub(crate) fn has_records(&self) -> bool {
        self.has_part(|part| matches!(part, Self::Record(..)))
    }

    fn has_values_without_record(&self) -> bool {
        self.has_part(|part| matches!(part, Self::Field(_))) && !self.has_records()
    }

    /// Returns whether this answer of a batch has a field outside all records that `is_wanted`. Its status and its headers
    /// do not count.
    fn has_content_outside_records(&self, is_wanted: &impl Fn(usize, bool) -> bool) -> bool {
        let has_content = |(name, part): &(MemberName, Self)| {
            matches!(name.printable(), Some("result" | "data" | "body"))
                && part.has_field_outside(&|_| true, false, is_wanted)
        };
        matches!(self, Self::Object(members) if members.iter().any(has_content))
    }

    /// Returns whether this part `is_wanted`, or one inside it that is in no record.
    fn has_part(&self, is_wanted: fn(&Self) -> bool) -> bool {
        is_wanted(self)
            || match self {
                Self::Array { items, .. } => items.iter().any(|item| item.has_part(is_wanted)),
                Self::Object(members) => members.iter().any(|(_, part)| part.has_part(is_wanted)),
                Self::Required(part, _) | Self::Doubtful(part) => part.has_part(is_wanted),
                _ => false,
            }
    }

    /// Adds the first person of each outermost record, and returns whether all those records are in arrays, or in
    /// maps by ids.
    pub(crate) fn collect_listed_people(&self, is_in_array: bool, listed: &mut Vec<usize>) -> bool {
        match self {
            Self::Array { items, .. } => items.iter().all(|item| item.collect_listed_people(true, listed)),
            Self::Object(members) => members
                .iter()
                .all(|(name, part)| part.collect_listed_people(is_in_array || name.is_id(), listed)),
            Self::Record(people, _) => {
                listed.extend(people.first());
                is_in_array
            }
            _ => true,
        }
    }

    /// Adds the positions of the fields in those items of lists that have somebody's record. They are left out with it.
    pub(crate) fn collect_fields_beside_records(&self, is_beside_record: bool, positions: &mut HashSet<usize>) {
        match self {
            Self::Field(position) if is_beside_record => drop(positions.insert(*position)),
            Self::Array { items, .. } => {
                let is_record = |part: &Self| matches!(part, Self::Record(..));
                let has_record = |item: &Self| matches!(item, Self::Object(members) if members.iter().any(|(_, part)| is_record(part)));
                // In an inner list of other people, an item without a record can describe any of them.
                let is_inherited = is_beside_record && !items.iter().any(|item| is_record(item) || has_record(item));
                for item in items {
                    item.collect_fields_beside_records(is_inherited || has_record(item), positions);
                }
            }
            Self::Object(members) => members
                .iter()
                .for_each(|(_, part)| part.collect_fields_beside_records(is_beside_record, positions)),
            _ => {}
        }
    }

    /// Returns whether a field outside the records of the people who are `is_named` is `is_wanted`. That gets its position,
    /// and whether it is in an array.
    pub(crate) fn has_field_outside(
        &self,
        is_named: &impl Fn(usize) -> bool,
        is_in_array: bool,
        is_wanted: &impl Fn(usize, bool) -> bool,
    ) -> bool {
        let has_field = |part: &Self| part.has_field_outside(is_named, is_in_array, is_wanted);
        match self {
            Self::Field(position) => is_wanted(*position, is_in_array),
            Self::Record(people, record) => !people.iter().copied().any(is_named) && has_field(record),
            Self::Array { items, .. } => items
                .iter()
                .any(|item| item.has_field_outside(is_named, true, is_wanted)),
            Self::Row(cells) => cells
                .iter()
                .any(|cell| cell.has_field_outside(is_named, true, is_wanted)),
            Self::Object(members) => members.iter().any(|(_, part)| has_field(part)),
            Self::Doubtful(part) => has_field(part),
            _ => false,
        }
    }

    /// Returns whether this is an object with a list such as `patients`, even inside a wrapper such as `data`.
    pub(crate) fn has_group_of_people(&self) -> bool {
        let is_group = |(name, part): &(MemberName, Self)| {
            name.printable()
                .is_some_and(|name| is_group_of_people(name) || is_wrapper(name) && part.has_group_of_people())
        };
        matches!(self, Self::Object(members) if members.iter().any(is_group))
    }

    /// Returns what remains of a document from which everything was removed.
    pub(crate) fn empty_value(&self) -> Value {
        match self {
            // An empty list would say that there are no allergies.
            Self::Array { items, .. } => Value::Array(vec![Value::Null; items.len()]),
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
    /// The value of this field inside the member, as in a map from ids to records.
    Field(usize),
}

impl MemberName {
    /// Returns whether the name is the key of an entry in a map by ids, which can be left out on its own.
    fn is_id(&self) -> bool {
        match self {
            Self::Personal(name) => name.contains(|sign: char| sign.is_numeric() || sign == '@'),
            name => matches!(name, Self::Field(_)),
        }
    }

    /// Returns the name, unless it may be a value.
    pub(crate) fn printable(&self) -> Option<&str> {
        match self {
            Self::Known(name) | Self::Plain(name) => Some(name),
            Self::Personal(_) | Self::Field(_) => None,
        }
    }
}
