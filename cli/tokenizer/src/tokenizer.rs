//! The second pass over a record: replaces each value with its stand-in.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::sync::Arc;

use unicode_normalization::UnicodeNormalization as _;

use crate::Error;
use crate::dates::Shift;
use crate::document::{Document, Field, Layout, MemberName, Part, Planner, Reference};
use crate::json::{Scalar, Value};
use crate::keys::{Keys, Person, PersonToken};
use crate::known_values::{KnownValues, ValueClass};
use crate::notices::{Notice, NoticeKind, Notices};
use crate::numbers::digits_of;
use crate::reader::Record;
use crate::recent::Recent;
use crate::rules::{Kind, PersonForm, Rule, Rules};
use crate::text::{Finding, Replacement, disjoint, find_patterns, splice};

/// The number of stand-in numbers that are recognized in prompts, and left as they are.
const SHOWN_NUMBERS_MAX: usize = 100_000;

/// What the caller has looked up for some documents.
#[derive(Default)]
pub struct Lookups {
    /// The people whose stored keys the nodes have released. The records of all others are left out.
    pub people: HashMap<PersonToken, Arc<Person>>,
    /// The byte ranges of the names that a finder has found in each free text.
    pub names: HashMap<String, Vec<Range<usize>>>,
}

/// The result of tokenizing a document.
pub enum Outcome {
    /// The document with its stand-ins.
    Shown(Value),
    /// The whole document is the record of a person whose key is not available.
    LeftOut,
}

/// A stand-in that appears in the output, with the value for which it stands.
pub struct StandIn {
    /// The data token, or the number.
    pub shown: String,
    /// The real value.
    pub value: String,
    /// How the stand-in can be turned back.
    pub kind: StandInKind,
}

/// The kinds of stand-ins that can be turned back.
pub enum StandInKind {
    /// The token of this person, or of one of their names.
    Personal(Arc<Person>),
    /// Any other token.
    Token,
    /// A number.
    Number,
    /// The token in a link.
    Link,
}

/// Applies the rules of one rule set, and remembers the values that free text may repeat.
pub struct Tokenizer {
    rules: Rules,
    keys: Keys,
    serves_prompts: bool,
    known_values: KnownValues,
    shown_numbers: Recent<String, ()>,
    notices: Notices,
    /// The columns of the current table, and their rules.
    columns: (Arc<[String]>, Vec<Option<Arc<Rule>>>),
    /// For each field of dates or numbers, whether any of its values had the right form.
    has_fitting_value: BTreeMap<String, bool>,
}

impl Tokenizer {
    /// Creates a tokenizer. With `serves_prompts`, it remembers values even if no field is free text.
    pub fn new(rules: Rules, keys: Keys, serves_prompts: bool) -> Self {
        Self {
            rules,
            keys,
            serves_prompts,
            known_values: KnownValues::new(),
            shown_numbers: Recent::new(SHOWN_NUMBERS_MAX),
            notices: Notices::default(),
            columns: Default::default(),
            has_fitting_value: BTreeMap::new(),
        }
    }

    /// Continues with a new version of the rules and the keys.
    pub fn update(&mut self, rules: Rules, keys: Keys) {
        (self.rules, self.keys, self.columns) = (rules, keys, Default::default());
    }

    /// Returns the rules.
    pub fn rules(&self) -> &Rules {
        &self.rules
    }

    /// Returns the keys.
    pub fn keys(&self) -> &Keys {
        &self.keys
    }

    /// Rates a cell as a column's name, for [`RecordReader::next_record`](crate::RecordReader::next_record).
    pub fn header_score(&self, cell: &str) -> usize {
        self.rules.for_column(cell).iter().count()
    }

    /// Returns the notices that have not been returned before.
    pub fn take_notices(&mut self) -> Vec<Notice> {
        std::mem::take(&mut self.notices.unreported)
    }

    /// Returns the fields of dates or numbers in which no value had the right form.
    pub fn unusable_fields(&self) -> impl Iterator<Item = &str> {
        let unusable = self.has_fitting_value.iter().filter(|(_, has_value)| !**has_value);
        unusable.map(|(field, _)| field.as_str())
    }

    /// Matches the values of a record with their rules.
    pub fn plan(&mut self, record: Record) -> Document {
        let planner = Planner::new(&self.rules, &self.keys, &mut self.notices);
        match record {
            Record::Json(value, layout) => planner.plan_json(value, layout),
            Record::Verbatim(text) => planner.finish(Part::Removed, Layout::Verbatim(text)),
            Record::Row(columns, cells) => {
                if !Arc::ptr_eq(&columns, &self.columns.0) {
                    let rules = columns
                        .iter()
                        .map(|name| self.rules.for_column(name).cloned())
                        .collect();
                    self.columns = (Arc::clone(&columns), rules);
                }
                planner.plan_row(&columns, &self.columns.1, cells)
            }
        }
    }

    /// Replaces the values of `document`, and adds each stand-in that can be turned back to `stand_ins`.
    pub fn tokenize(&mut self, document: &Document, lookups: &Lookups, stand_ins: &mut Vec<StandIn>) -> Outcome {
        let find_person = |(token, id): &(PersonToken, String)| match self.keys.stores_people() {
            #[cfg(feature = "sabotage")]
            true if symbolon_sabotage::Bug::RecordWithoutKey.on() => {
                Some(Arc::new(self.keys.derive_person(*token, id)))
            }
            true => lookups.people.get(token).cloned(),
            false => Some(Arc::new(self.keys.derive_person(*token, id))),
        };
        let people: Vec<Option<Arc<Person>>> = document.people.iter().map(find_person).collect();
        // A note can precede the name, so all values are remembered first.
        if self.serves_prompts || self.rules.iter().any(Rule::is_free_text) {
            self.remember_values(&document.fields, &people);
        }
        let mut writer = StandInWriter {
            fields: &document.fields,
            people: &people,
            ..self.writer(lookups, stand_ins)
        };
        match writer.render(&document.root) {
            Ok(value) => Outcome::Shown(value.unwrap_or_else(|| document.root.empty_value())),
            Err(MissingKey) => Outcome::LeftOut,
        }
    }

    /// Replaces the known full names, the patterns and the finder's names in a text that belongs to no record.
    pub fn tokenize_text(
        &mut self,
        text: &str,
        lookups: &Lookups,
        stand_ins: &mut Vec<StandIn>,
    ) -> Result<String, Error> {
        let mut findings = self.known_values.find_for_anyone(text)?;
        findings.extend(find_patterns(text));
        findings.retain(|finding| {
            let is_number = matches!(finding.replacement, Replacement::Number);
            !is_number
                || self
                    .shown_numbers
                    .get(&digits_of(&text[finding.range.clone()]))
                    .is_none()
        });
        Ok(self.writer(lookups, stand_ins).replace_findings(text, findings, None))
    }

    /// Returns the stand-in for a link that belongs to no record.
    pub fn tokenize_link(&mut self, link: &str, stand_ins: &mut Vec<StandIn>) -> String {
        self.writer(&Lookups::default(), stand_ins).link(link)
    }

    /// Returns a writer for values outside records.
    fn writer<'a>(&'a mut self, lookups: &'a Lookups, stand_ins: &'a mut Vec<StandIn>) -> StandInWriter<'a> {
        StandInWriter {
            tokenizer: self,
            lookups,
            stand_ins,
            fields: &[],
            people: &[],
        }
    }

    fn remember_values(&mut self, fields: &[Field], people: &[Option<Arc<Person>>]) {
        for fields in fields.chunk_by(|first, second| first.person == second.person) {
            let Some(person) = fields.first().and_then(|field| people.get(field.person?)?.as_ref()) else {
                continue;
            };
            let values = fields.iter().filter_map(|field| {
                let class = match field.kind {
                    Kind::Name => ValueClass::Name,
                    Kind::Alias | Kind::Person(PersonForm::Token) => ValueClass::Alias,
                    Kind::Id => ValueClass::Id,
                    Kind::Number | Kind::Person(PersonForm::Number) => ValueClass::Number,
                    Kind::Date(Shift::Birthday) => ValueClass::Birthday,
                    _ => return None,
                };
                Some((class, field.value.canonical()))
            });
            self.known_values.remember(person, values);
        }
    }
}

impl Part {
    /// Returns what remains of a document from which everything was removed.
    fn empty_value(&self) -> Value {
        match self {
            Self::Array { .. } => Value::Array(Vec::new()),
            _ => Value::Object(Vec::new()),
        }
    }
}

/// The error for a record whose person's key is not available. The nearest enclosing array or map loses its item.
struct MissingKey;

/// Computes the stand-ins for one document.
struct StandInWriter<'a> {
    tokenizer: &'a mut Tokenizer,
    lookups: &'a Lookups,
    stand_ins: &'a mut Vec<StandIn>,
    fields: &'a [Field],
    people: &'a [Option<Arc<Person>>],
}

impl StandInWriter<'_> {
    /// Returns the output for `part`, or `None` if nothing of it remains.
    fn render(&mut self, part: &Part) -> Result<Option<Value>, MissingKey> {
        Ok(match part {
            Part::Removed => None,
            Part::Empty(value) => Some(value.clone()),
            Part::Field(position) => self.fields.get(*position).and_then(|field| self.render_field(field)),
            Part::Record(people, record) => {
                for person in people {
                    self.people.get(*person).and_then(Option::as_ref).ok_or(MissingKey)?;
                }
                self.render(record)?
            }
            Part::Unidentified => return Err(MissingKey),
            Part::Row(cells) => {
                let cells = cells.iter().map(|cell| Ok(self.render(cell)?.unwrap_or(Value::Null)));
                Some(Value::Array(cells.collect::<Result<_, _>>()?))
            }
            Part::Array { items, is_fhir } => {
                let results: Vec<_> = items.iter().map(|item| self.render_item(item)).collect();
                // A page whose records were all left out keeps its list, but FHIR forbids empty arrays.
                let may_be_empty = !is_fhir && results.iter().any(Result::is_err);
                let items: Vec<Value> = results.into_iter().flatten().flatten().collect();
                (may_be_empty || !items.is_empty()).then_some(Value::Array(items))
            }
            Part::Object(members) => {
                let mut rendered = Vec::new();
                let is_record = |part: &Part| matches!(part, Part::Record(..) | Part::Unidentified);
                let is_map_of_records = members.len() > 1 && members.iter().all(|(_, part)| is_record(part));
                for (name, part) in members {
                    let value = match is_map_of_records || matches!(name, MemberName::Personal(_)) {
                        true => self.render_item(part).unwrap_or_default(),
                        false => self.render(part)?,
                    };
                    let Some(value) = value else { continue };
                    rendered.push(match name {
                        MemberName::Plain(name) => (name.clone(), value),
                        MemberName::Personal(name) => (self.identifier(name, StandInKind::Token), value),
                    });
                }
                (!rendered.is_empty()).then_some(Value::Object(rendered))
            }
        })
    }

    /// Renders an item of an array or a map. If that is left out, its stand-ins are not given out either.
    fn render_item(&mut self, item: &Part) -> Result<Option<Value>, MissingKey> {
        let count_before = self.stand_ins.len();
        self.render(item)
            .inspect_err(|MissingKey| self.stand_ins.truncate(count_before))
    }

    fn render_field(&mut self, field: &Field) -> Option<Value> {
        let result = self.stand_in(field);
        let fits = !matches!(result, Err(NoticeKind::WrongForm));
        // FHIR has only one date format, so its rules cannot have the wrong one.
        if matches!(field.kind, Kind::Date(_) | Kind::Number) && !field.is_fhir {
            match self.tokenizer.has_fitting_value.get_mut(&field.rule.field) {
                Some(has_value) => *has_value |= fits,
                None => drop(self.tokenizer.has_fitting_value.insert(field.rule.field.clone(), fits)),
            }
        }
        let notice = |kind| self.tokenizer.notices.add(kind, &field.rule.field);
        result.map(Value::Scalar).map_err(notice).ok()
    }

    fn stand_in(&mut self, field: &Field) -> Result<Scalar, NoticeKind> {
        let person = field.person.and_then(|person| self.people.get(person)?.as_ref());
        let value = field.value.canonical();
        let text = match field.kind {
            Kind::Keep | Kind::Person(PersonForm::Keep) => return Ok(field.value.clone()),
            Kind::Number | Kind::Person(PersonForm::Number) => {
                let number = self.number(value).ok_or(NoticeKind::WrongForm)?;
                return Ok(field.value.with_same_type(number));
            }
            Kind::Date(shift) => {
                let date = shift.apply_to_text(
                    value,
                    field.rule.date_format.as_deref(),
                    person.ok_or(NoticeKind::NoPerson)?,
                );
                return Ok(field.value.with_same_type(date.ok_or(NoticeKind::WrongForm)?));
            }
            Kind::Person(PersonForm::Token) => self.person_token(value, person),
            Kind::Name | Kind::Alias => self.alias(value, person),
            Kind::Id => self.identifier(value, StandInKind::Token),
            Kind::Link => self.link(value),
            Kind::Reference => self.reference(field, person).ok_or(NoticeKind::WrongForm)?,
            Kind::Text => self.free_text(field.value.as_str(), person)?,
            Kind::Remove => return Err(NoticeKind::NoRule),
        };
        Ok(Scalar::Text(text))
    }

    fn give_out(&mut self, shown: String, value: &str, kind: StandInKind) -> String {
        self.stand_ins.push(StandIn {
            shown: shown.clone(),
            value: value.to_owned(),
            kind,
        });
        shown
    }

    fn person_token(&mut self, id: &str, record_person: Option<&Arc<Person>>) -> String {
        let token = self.tokenizer.keys.person_token(id);
        let person = record_person.filter(|person| person.token() == token).cloned();
        self.give_out(
            token.to_string(),
            id,
            person.map_or(StandInKind::Token, StandInKind::Personal),
        )
    }

    fn alias(&mut self, value: &str, person: Option<&Arc<Person>>) -> String {
        match person {
            Some(person) => self.give_out(person.alias(value), value, StandInKind::Personal(Arc::clone(person))),
            None => self.person_token(value, None),
        }
    }

    fn identifier(&mut self, value: &str, kind: StandInKind) -> String {
        self.give_out(self.tokenizer.keys.identifier(value), value, kind)
    }

    fn number(&mut self, value: &str) -> Option<String> {
        let number = self.tokenizer.keys.number(value)?;
        if self.tokenizer.serves_prompts {
            self.tokenizer.shown_numbers.insert(digits_of(&number), (), 1);
        }
        Some(self.give_out(number, value, StandInKind::Number))
    }

    /// Returns the scheme and the host of a link, with a token in place of everything else.
    fn link(&mut self, link: &str) -> String {
        let token = self.identifier(link, StandInKind::Link);
        match link.split_once("://") {
            Some((scheme @ ("http" | "https"), rest)) => {
                let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
                let host = authority.rsplit('@').next().unwrap_or_default();
                let is_host = host
                    .bytes()
                    .all(|byte| byte.is_ascii_alphanumeric() || b".-_:[]".contains(&byte));
                format!("{scheme}://{}/{token}", if is_host { host } else { "invalid" })
            }
            _ => format!("/{token}"),
        }
    }

    fn reference(&mut self, field: &Field, person: Option<&Arc<Person>>) -> Option<String> {
        let text = field.value.as_str();
        if let Some(reference) = Reference::parse(text) {
            let token = match &field.referenced_patient {
                Some(id) => self.person_token(id, person),
                None => self.identifier(reference.id, StandInKind::Token),
            };
            return Some([reference.prefix, &token, reference.version].concat());
        }
        let (resource_type, query) = text.split_once('?').unwrap_or((text, ""));
        let is_type = !resource_type.is_empty() && resource_type.bytes().all(|byte| byte.is_ascii_alphabetic());
        // A type alone occurs only in a request's URL. Elsewhere, the word could be a name.
        (is_type && (!query.is_empty() || field.rule.field.ends_with(".url"))).then(|| match query {
            "" => resource_type.to_owned(),
            query => format!("{resource_type}?{}", self.identifier(query, StandInKind::Token)),
        })
    }

    fn free_text(&mut self, original: &str, person: Option<&Arc<Person>>) -> Result<String, NoticeKind> {
        let has_finder = self.lookups.names.contains_key(original);
        // The finder's ranges refer to the original.
        let text: String = if has_finder || original.is_ascii() {
            original.to_owned()
        } else {
            original.nfc().collect()
        };
        let known = person.and_then(|person| self.tokenizer.known_values.find_for_person(person.token(), &text));
        let mut findings = known.or(has_finder.then(Vec::new)).ok_or(NoticeKind::NoName)?;
        findings.extend(find_patterns(&text));
        Ok(self.replace_findings(&text, findings, person))
    }

    /// Replaces `findings` and the finder's names, which are attributed to `person`.
    fn replace_findings(&mut self, text: &str, mut findings: Vec<Finding>, person: Option<&Arc<Person>>) -> String {
        findings.extend(self.lookups.names.get(text).into_iter().flatten().map(|range| Finding {
            range: range.clone(),
            replacement: Replacement::Alias(person.cloned()),
        }));
        let replacements = disjoint(text, findings)
            .into_iter()
            .map(|Finding { range, replacement }| {
                let value = &text[range.clone()];
                let stand_in = match replacement {
                    Replacement::Alias(person) => Some(self.alias(value, person.as_ref())),
                    Replacement::Number => self.number(value),
                    Replacement::Id => None,
                };
                (
                    range,
                    stand_in.unwrap_or_else(|| self.identifier(value, StandInKind::Token)),
                )
            });
        splice(text, replacements)
    }
}
