//! The rules that say what becomes of each field.

mod file;
pub(crate) mod namesakes;
mod new_dates;
mod sources;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use crate::csv::{KNOWN_COLUMN_SCORE, PERSON_COLUMN_SCORE};
use crate::dates::{Shift, is_valid_format};
use crate::fhir::{Definition, FHIR_RULES, VERSION_ELEMENTS, released_rules};
use crate::field_names::{
    has_own_text, is_foreign_key, is_label_of_item, is_plain_name, kind_of_parent, kind_of_people, precedes_person,
};
use crate::json::{Scalar, Value, is_identifier};
use crate::name_owners::{NamePart, has_other_owner, is_name_of_other};
use crate::person_fields::{is_general_key, is_named_id};
use crate::record_forms::RecordForms;

pub use new_dates::WrittenDate;
pub use sources::{Parameter, Source, SourceKind, Sources, StatedRequest};

/// What becomes of a field's values. The manual describes each kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Person(PersonForm),
    OtherPerson,
    Name,
    Alias,
    Id,
    IntegerId,
    Number,
    Date(Shift),
    Link,
    Reference,
    Text,
    Keep,
    Remove,
    // Only the built-in rules for FHIR have the following kinds.
    /// A short text, which is shown even if no name of its person is known.
    Label,
    /// A label from a code system, in which a single word of the person's name stays.
    Term,
    /// The URL of a definition, or a reference to one.
    Canonical,
    /// The query of a conditional request.
    Query,
    Uuid,
    Oid,
}

impl Kind {
    /// Returns the kind that users write as `name`.
    pub(crate) fn named(name: &str) -> Option<Self> {
        KINDS
            .iter()
            .find(|(known_name, _)| *known_name == name)
            .map(|(_, kind)| *kind)
    }

    /// Returns the kind of a person field in a record in which it is not the person's id, but the record's.
    pub(crate) fn for_record_id(self) -> Self {
        match self {
            Self::Person(PersonForm::Integer) => Self::IntegerId,
            _ => Self::Id,
        }
    }
}

/// How the id that says whose record it is appears in the output.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PersonForm {
    Token,
    Keep,
    Number,
    Integer,
}

const KINDS: [(&str, Kind); 17] = [
    ("person", Kind::Person(PersonForm::Token)),
    ("person keep", Kind::Person(PersonForm::Keep)),
    ("person number", Kind::Person(PersonForm::Number)),
    ("person integer", Kind::Person(PersonForm::Integer)),
    ("person other", Kind::OtherPerson),
    ("name", Kind::Name),
    ("alias", Kind::Alias),
    ("id", Kind::Id),
    ("id integer", Kind::IntegerId),
    ("number", Kind::Number),
    ("birthday", Kind::Date(Shift::Birthday)),
    ("date", Kind::Date(Shift::Earlier)),
    ("link", Kind::Link),
    ("reference", Kind::Reference),
    ("text", Kind::Text),
    ("keep", Kind::Keep),
    ("remove", Kind::Remove),
];

/// The rule for one field.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rule {
    /// The field's name, or the end of its path, as the user wrote it.
    pub field: String,
    /// The kind as the user wrote it, such as `birthday DD.MM.YYYY`.
    pub spelling: String,
    pub(crate) kind: Kind,
    pub(crate) date_format: Option<String>,
    /// Whether the field has the name of a thing, or of another person than its record's.
    pub(crate) is_name_of_other: bool,
    /// Whether the field is like `uuid`, and takes the place of `id`, which is then no person field.
    replaces_id: bool,
    /// The part of a name that the field has, unless it may have the whole.
    pub(crate) name_part: Option<NamePart>,
}

impl Rule {
    /// Parses a rule, or says what is wrong with it.
    pub fn new(field: &str, spelling: &str) -> Result<Self, String> {
        if !field.chars().any(char::is_alphanumeric) {
            return Err(format!("the field '{field}' has no letter or digit"));
        }
        let spelling = spelling.trim();
        let (name, date_format) = match spelling.split_once(' ') {
            Some((name @ ("date" | "birthday"), format)) => (name, Some(format.trim())),
            _ => (spelling, None),
        };
        let Some(kind) = Kind::named(name) else {
            let names = KINDS.map(|(name, _)| name).join(", ");
            return Err(format!(
                "the field '{field}' has the unknown kind '{name}'; use one of: {names}"
            ));
        };
        if date_format.is_some_and(|format| !is_valid_format(format)) {
            return Err(format!(
                "the field '{field}' has an invalid date format; write one like MM/DD/YYYY, DD-MMM-YY, unix or unix-ms"
            ));
        }
        Ok(Self {
            field: field.to_owned(),
            spelling: spelling.to_owned(),
            kind,
            date_format: date_format.map(str::to_owned),
            is_name_of_other: kind == Kind::Name && is_name_of_other(field),
            replaces_id: is_general_key(field),
            name_part: NamePart::of_field(field).filter(|_| kind == Kind::Name),
        })
    }

    pub(crate) fn built_in(field: &str, spelling: &str, kind: Kind) -> Self {
        Self {
            field: field.to_owned(),
            spelling: spelling.to_owned(),
            kind,
            date_format: None,
            is_name_of_other: false,
            replaces_id: false,
            name_part: (kind == Kind::Name).then(|| NamePart::of_field(field)).flatten(),
        }
    }

    pub(crate) fn with_date_format(&self, format: &str) -> Self {
        Self {
            date_format: Some(format.to_owned()),
            ..self.clone()
        }
    }

    /// Returns whether the field's values pass unchanged.
    pub fn keeps_values(&self) -> bool {
        matches!(self.kind, Kind::Keep | Kind::Person(PersonForm::Keep))
    }

    /// Returns whether the field is a path of FHIR. An element that follows its resource must be directly in that.
    pub fn may_apply_to_fhir(&self) -> bool {
        let mut names = self.field.split('.');
        let (first, second) = (names.next().unwrap_or_default(), names.next());
        let fits_resource = Definition::of_resource(first)
            .zip(second)
            .is_none_or(|(resource, name)| resource.element(name).is_some());
        fits_resource && self.field.split('.').all(|name| Definition::has_name(&normalize(name)))
    }

    /// Returns whether the field is free text, in which unknown names stay.
    pub fn is_free_text(&self) -> bool {
        self.kind == Kind::Text
    }

    /// Returns whether the rule takes the key of any record, such as `id` or `uuid`, for a person's.
    pub fn is_plain_person_id(&self) -> bool {
        self.names_person() && (is_named_id(&self.field) || self.replaces_id)
    }

    /// Returns whether the field says whose record it is.
    pub fn names_person(&self) -> bool {
        matches!(self.kind, Kind::Person(_))
    }
}

/// The rules of a rule set.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Rules {
    /// The requests that may pass in addition to GET and HEAD, such as `POST /patient/*/notes`.
    pub allow: Vec<String>,
    /// The patterns of MCP tools and methods whose results have no personal data.
    pub plain: Vec<String>,
    /// The patterns of MCP tools that may get stand-ins although they say that they write.
    pub writes: Vec<String>,
    /// The fields in which a write may have a date other than today's.
    pub new_dates: Vec<String>,
    /// The fields of the kind `number` in which a write may have a number that the run has not given out.
    pub new_numbers: Vec<String>,
    /// The paths and the tools that may replace a whole record, and the members that a write may replace although they were shown in part.
    pub may_replace: Vec<String>,
    /// What each path and tool returns.
    pub sources: Sources,
    /// Whether the rules may be used only with a program that finds names in text.
    pub needs_finder: bool,
    /// Whether a record that a response's list loses leaves an empty object, so that the page keeps its length.
    pub keeps_positions: bool,
    /// Whether each server-sent event has whole texts, and no pieces of one.
    pub has_whole_events: bool,
    /// Whether the elements of FHIR resources that have no rule here get that of their type.
    pub is_fhir: bool,
    /// The fields by which a person's `id` is told from others in a response.
    pub record_forms: RecordForms,
    by_name: HashMap<String, Arc<Rule>>,
    /// The kept fields that differ from one with a rule only in signs or in case, as `NEUT#` does from `NEUT%`.
    kept_namesakes: BTreeSet<String>,
    /// The parents in the rules that could otherwise be values, such as the tag `00080060` of DICOM.
    parents: BTreeSet<String>,
    longest_name: usize,
}

impl Rules {
    /// Adds a rule like [`Self::set`], unless both it and the one that it would replace keep their fields. Then both apply.
    pub fn add(&mut self, rule: Rule) -> Option<Arc<Rule>> {
        let earlier = self.by_name.get(&normalize(&rule.field));
        if earlier
            .is_some_and(|earlier| earlier.field != rule.field && earlier.kind == Kind::Keep && rule.kind == Kind::Keep)
        {
            self.kept_namesakes.insert(rule.field);
            return None;
        }
        self.set(rule)
    }

    /// Adds a rule, and returns the one that it replaces.
    pub fn set(&mut self, rule: Rule) -> Option<Arc<Rule>> {
        let name = normalize(&rule.field);
        self.longest_name = self.longest_name.max(name.len());
        self.kept_namesakes.retain(|other| normalize(other) != name);
        let parents = rule.field.rsplit('.').skip(1);
        // A shorter one is more likely the position in a list.
        let parents = parents.filter(|parent| parent.len() > 3 && !is_identifier(parent));
        self.parents.extend(parents.map(str::to_owned));
        let is_key = is_named_id(&rule.field) || is_general_key(&rule.field);
        let earlier = self.by_name.insert(name, Arc::new(rule));
        if is_key {
            let has_id = self.name_person("id");
            for key in self.by_name.values_mut().filter(|rule| is_general_key(&rule.field)) {
                Arc::make_mut(key).replaces_id = !has_id;
            }
        }
        earlier
    }

    /// Returns the rules, in no particular order.
    pub fn iter(&self) -> impl Iterator<Item = &Rule> {
        self.by_name.values().map(AsRef::as_ref)
    }

    /// Returns whether the output has FHIR resources.
    pub fn writes_fhir(&self) -> bool {
        self.is_fhir || self.by_name.contains_key("resourcetype")
    }

    /// Returns the built-in rules for FHIR with these settings, and with the rules that the user has chosen.
    pub fn with_fhir(self) -> Result<Self, String> {
        let mut fhir = Self::parse(FHIR_RULES)?;
        self.own_rules().into_iter().for_each(|rule| drop(fhir.set(rule)));
        Ok(Self {
            is_fhir: true,
            by_name: fhir.by_name,
            parents: fhir.parents,
            longest_name: fhir.longest_name,
            ..self
        })
    }

    /// Returns the rules that the user has chosen. For a copy of the FHIR rules of an earlier release, those are the
    /// differences from them.
    pub fn own_rules(&self) -> Vec<Rule> {
        if self.is_fhir || !self.writes_fhir() {
            return self.iter().cloned().collect();
        }
        let released = &released_rules().by_name;
        let changed = self
            .by_name
            .iter()
            .filter(|(name, rule)| released.get(*name) != Some(rule));
        let deleted = released
            .iter()
            .filter(|(name, rule)| !self.by_name.contains_key(*name) && rule.kind != Kind::Remove);
        let deleted = deleted.map(|(_, rule)| Rule::built_in(&rule.field, "remove", Kind::Remove));
        changed.map(|(_, rule)| Rule::clone(rule)).chain(deleted).collect()
    }

    /// Returns whether `rule` would change what becomes of an element of FHIR.
    pub fn conflict_with_fhir(&self, rule: &Rule) -> bool {
        let field = normalize(&rule.field);
        let is_other = |(name, kind): (&str, Kind)| kind != rule.kind && name.eq_ignore_ascii_case(&field);
        self.is_fhir && !rule.is_plain_person_id() && Definition::built_in_kinds().any(is_other)
    }

    /// Returns whether the rules hide a person's id behind another number of the same form.
    pub fn have_person_numbers(&self) -> bool {
        self.have_kind(Kind::Person(PersonForm::Number))
    }

    /// Returns whether the rules hide a person's id behind a number with 15 digits.
    pub fn have_person_integers(&self) -> bool {
        self.have_kind(Kind::Person(PersonForm::Integer))
    }

    /// Returns whether any field gets an integer as its stand-in.
    pub fn have_integer_stand_ins(&self) -> bool {
        self.have_person_integers() || self.have_kind(Kind::IntegerId)
    }

    /// Returns whether a field of this `name` may get an integer as its stand-in.
    pub fn have_integer_stand_in(&self, name: &str) -> bool {
        let kind = self.for_column(name).map(|rule| rule.kind);
        matches!(
            kind,
            Some(Kind::IntegerId | Kind::OtherPerson | Kind::Person(PersonForm::Integer))
        )
    }

    /// Returns whether a write may have only stand-ins that turn back in a field of this `name`.
    pub fn need_known_numbers_in(&self, name: &str) -> bool {
        self.for_column(name).is_some_and(|rule| rule.kind == Kind::Number) && !is_listed(name, &self.new_numbers)
    }

    /// Returns whether a rule names a member of this `name` as a parent, so that the name is no value.
    pub(crate) fn have_parent(&self, name: &str) -> bool {
        self.parents.contains(name)
    }

    /// Returns whether a rule has this date `format`, with a year of any length.
    pub(crate) fn state_date_format(&self, format: &str) -> bool {
        let mut formats = self.iter().filter_map(|rule| rule.date_format.as_deref());
        formats.any(|stated| stated.trim_end_matches('Y') == format.trim_end_matches('Y'))
    }

    /// Returns whether the rules move both birthdays and other dates.
    pub fn have_ages(&self) -> bool {
        self.is_fhir || self.have_kind(Kind::Date(Shift::Birthday)) && self.have_kind(Kind::Date(Shift::Earlier))
    }

    /// Returns whether a parameter or a column of this name says whose record it is.
    pub fn name_person(&self, name: &str) -> bool {
        self.for_column(name).is_some_and(|rule| rule.names_person())
    }

    /// Returns whether a column of this name is the only person field apart from a table's own key.
    pub fn is_only_person_field(&self, name: &str) -> bool {
        let fields = self
            .iter()
            .filter(|rule| rule.names_person() && !self.is_own_key(&rule.field));
        self.name_person(name) && fields.count() == 1
    }

    /// Returns whether a column of this name is the key of its own table, as `id` is.
    pub fn is_own_key(&self, name: &str) -> bool {
        is_named_id(name) || is_general_key(name) && self.for_column(name).is_some_and(|rule| rule.is_plain_person_id())
    }

    /// Returns whether a parameter, or the segment of a path, with this name is followed by the id of one of these rules'
    /// people. A user is not, if the person fields are all those of patients.
    pub fn cover_people(&self, name: &str) -> bool {
        const STAFF: [&str; 4] = ["user", "employee", "emp", "contact"];
        let is_other = |kind: &str| STAFF.contains(&kind) && self.cover_only_patients();
        // With the rule `resident_id=person`, residents are the people.
        let has_person_field =
            || name.starts_with(char::is_alphabetic) && self.name_person(&format!("{}_id", name.trim_end_matches('s')));
        match precedes_person(name) {
            true => !kind_of_people(name).is_some_and(is_other),
            false => !name.contains('.') && has_person_field(),
        }
    }

    /// Returns whether the person fields other than `id` are all those of patients, and there is one.
    pub fn cover_only_patients(&self) -> bool {
        let rules = self
            .iter()
            .filter(|rule| rule.names_person() && !is_named_id(&rule.field));
        let mut kinds = rules.map(|rule| kind_of_people(&rule.field)).peekable();
        kinds.peek().is_some() && kinds.all(|kind| kind == Some("patient"))
    }

    /// Returns the rule for the person field with the shortest name.
    pub(crate) fn main_person_rule(&self) -> Option<&Arc<Rule>> {
        let rules = self.by_name.values().filter(|rule| rule.names_person());
        rules.min_by_key(|rule| (rule.field.len(), &rule.field))
    }

    /// Returns whether the rules name the types whose objects are people, and this is not one of them.
    pub(crate) fn describe_only_other_types(&self, type_name: &str) -> bool {
        let names_type = |rule: &Rule| rule.names_person() && rule.field.to_ascii_lowercase().ends_with(".id");
        self.iter().any(names_type) && !self.name_person(&format!("{type_name}.id"))
    }

    pub(crate) fn have_kind(&self, kind: Kind) -> bool {
        self.iter().any(|rule| rule.kind == kind)
    }

    /// Returns whether any field has notes.
    pub fn have_free_text(&self) -> bool {
        self.have_kind(Kind::Text) || self.writes_fhir()
    }

    /// Returns whether a member of this `name` is kept, but has another rule under this `parent`.
    pub fn replace_only_under(&self, parent: &str, name: &str) -> bool {
        let is_kept = |path: &str| self.for_column(path).map(|rule| rule.kind == Kind::Keep);
        is_kept(name) == Some(true) && is_kept(&format!("{parent}.{name}")) == Some(false)
    }

    /// Returns the field of the rule for the member at `path`, if that names a parent too, and has kept values, notes, numbers or dates.
    pub fn field_with_parent(&self, path: &[String]) -> Option<&str> {
        let mut field_path = FieldPath::default();
        path.iter().for_each(|name| field_path.push(name));
        let rule = self.for_path(&field_path).filter(|_| !self.writes_fhir())?;
        let has_parent = normalize(&rule.field).len() > normalize(path.last()?).len();
        (has_parent && matches!(rule.kind, Kind::Keep | Kind::Text | Kind::Number | Kind::Date(_)))
            .then_some(&*rule.field)
    }

    /// Returns whether a member of this name has free text.
    pub fn have_note_in(&self, name: &str) -> bool {
        const ELEMENTS: [&str; 6] = [
            "text",
            "comment",
            "conclusion",
            "contentString",
            "description",
            "valueString",
        ];
        self.for_column(name).is_some_and(|rule| rule.kind == Kind::Text)
            || self.writes_fhir() && ELEMENTS.contains(&name)
    }

    /// Returns the rule for a column of a table. A name such as `address.city` is read as a path.
    pub(crate) fn for_column(&self, name: &str) -> Option<&Arc<Rule>> {
        let name = name.trim().trim_end_matches(|sign: char| !sign.is_alphanumeric());
        let mut path = FieldPath::default();
        // `S.S.N.` is an abbreviation.
        let is_path = name.contains('.') && is_identifier(name) && name.split('.').any(|segment| segment.len() > 1);
        for segment in name.split(|sign| sign == '.' && is_path) {
            path.push(segment);
            if self.for_path(&path).is_some_and(|rule| rule.kind == Kind::Remove) {
                break;
            }
        }
        self.for_path(&path)
    }

    /// Returns whether a member of this name is kept, whatever its parents are.
    pub(crate) fn keep_everywhere(&self, name: &str) -> bool {
        let name = normalize(name);
        let mut rules = self.by_name.iter().filter(|(path, _)| path.ends_with(&name));
        self.by_name.contains_key(&name) && rules.all(|(_, rule)| rule.kind == Kind::Keep)
    }

    /// Returns whether a member of this name has a person's name. Things have a `name` too.
    pub fn have_personal_name_in(&self, name: &str) -> bool {
        let rule = self
            .for_column(name)
            .filter(|rule| rule.kind == Kind::Name && !rule.is_name_of_other);
        rule.is_some() && !is_plain_name(name) && !self.writes_fhir()
    }

    /// Returns whether a member of this name has a value that identifies a person, and not a table or a thing.
    pub fn have_identity_in(&self, name: &str) -> bool {
        let is_identity = |rule: &Arc<Rule>| match rule.kind {
            Kind::Person(form) => form != PersonForm::Keep && !rule.is_plain_person_id(),
            kind => matches!(kind, Kind::Alias | Kind::Number | Kind::Date(Shift::Birthday)),
        };
        self.have_personal_name_in(name) || self.for_column(name).is_some_and(is_identity)
    }

    /// Returns whether the values in a member of this name become tokens.
    pub fn give_tokens_to(&self, name: &str) -> bool {
        let singular = name.strip_suffix('s').unwrap_or(name);
        self.for_column(name).or(self.for_column(singular)).map_or_else(
            // A visit's own id is in its `id`.
            || {
                self.cover_people(name)
                    || self.cover_people(singular)
                    || is_foreign_key(singular) && self.give_tokens_to("id")
            },
            |rule| {
                matches!(
                    rule.kind,
                    Kind::Person(PersonForm::Token) | Kind::OtherPerson | Kind::Name | Kind::Alias | Kind::Id
                )
            },
        )
    }

    /// Returns whether a person's name is spread over several fields, of which a request can select only one.
    pub(crate) fn have_name_parts(&self) -> bool {
        let has_part = |part| {
            self.iter()
                .any(|rule| rule.name_part == Some(part) && self.have_personal_name_in(&rule.field))
        };
        has_part(NamePart::Given) && has_part(NamePart::Family)
    }

    /// Returns whether a person's name can be in more than one field.
    pub(crate) fn have_several_names(&self) -> bool {
        let mut names = self
            .iter()
            .filter(|rule| rule.kind == Kind::Name && !rule.is_name_of_other);
        self.writes_fhir() || names.next().is_some_and(|rule| rule.name_part.is_none()) || names.next().is_some()
    }

    pub(crate) fn have_surname_in_name(&self) -> bool {
        self.by_name.contains_key("vorname") && !self.by_name.contains_key("nachname")
    }

    /// Returns whether a record can have a first name or a nickname without the rest of the name that another field has.
    pub(crate) fn may_show_only_given_name(&self) -> bool {
        let names = || self.iter().filter(|rule| rule.kind == Kind::Name);
        !self.writes_fhir()
            && names().any(|rule| rule.name_part == Some(NamePart::Given) && !rule.is_name_of_other)
            && names()
                .any(|rule| matches!(rule.name_part, None | Some(NamePart::Family)) && !has_other_owner(&rule.field))
    }

    /// Rates a cell as a column's name, for [`RecordReader::next_record`](crate::RecordReader::next_record).
    pub fn header_score(&self, cell: &str) -> usize {
        self.for_column(cell).map_or(0, |rule| match rule.names_person() {
            true => PERSON_COLUMN_SCORE,
            false => KNOWN_COLUMN_SCORE,
        })
    }

    /// Returns whether a member of this name has a rule, whatever its parents are.
    pub fn have_rule_for(&self, name: &str) -> bool {
        self.for_column(name).is_some()
    }

    /// Returns whether a member of this name has a rule that replaces or removes its values.
    pub fn have_hidden_values_in(&self, name: &str) -> bool {
        self.for_column(name).is_some_and(|rule| !rule.keeps_values())
    }

    /// Returns whether the rule for any member of this name keeps it, or else some such members are kept, and none has
    /// another rule. A longer rule that replaces a member does not make the others safe to write.
    pub fn keep_wherever_ruled(&self, name: &str) -> bool {
        if self.writes_fhir() && VERSION_ELEMENTS.contains(&name) {
            return false;
        }
        // These yield to a personal parent, as in `email.value`.
        let may_yield = self.writes_fhir() || ["value", "code", "text", "description"].contains(&name);
        let name = normalize(name);
        if !may_yield && self.by_name.get(&name).is_some_and(|rule| rule.kind == Kind::Keep) {
            return true;
        }
        let has_name = |rule: &&Rule| {
            normalize(&rule.field) == name
                || rule
                    .field
                    .rsplit_once('.')
                    .is_some_and(|(_, end)| normalize(end) == name)
        };
        let mut kinds: Vec<Kind> = self.iter().filter(has_name).map(|rule| rule.kind).collect();
        if self.is_fhir {
            let built_in = Definition::built_in_kinds().filter(|(other, _)| other.eq_ignore_ascii_case(&name));
            kinds.extend(built_in.map(|(_, kind)| kind));
        }
        // The rule for `patient_name` applies to `patient.name` too.
        let longer_rules = self.by_name.iter().filter(|(path, _)| path.ends_with(&name));
        let mut longer_kinds = longer_rules.map(|(_, rule)| rule.kind);
        !kinds.is_empty() && kinds.iter().all(|kind| *kind == Kind::Keep) && longer_kinds.all(|kind| kind == Kind::Keep)
    }

    /// Returns the longest rule that ends `path`. The rule that shows any `value`, `code`, `text` or `description` yields to
    /// a personal parent, as in `ssn.value` and `zip.code`.
    pub(crate) fn for_path(&self, path: &FieldPath) -> Option<&Arc<Rule>> {
        let rule = self.longest_rule(&path.letters, &path.starts)?;
        let (Kind::Keep | Kind::Text, [earlier @ .., parent_start, start]) = (rule.kind, &*path.starts) else {
            return Some(rule);
        };
        let (parent, name) = (&path.letters[*parent_start..*start], &path.letters[*start..]);
        let is_general = match name {
            "value" | "code" => rule.kind == Kind::Keep && !self.is_fhir,
            "text" | "description" => !self.writes_fhir(),
            _ => false,
        };
        if !is_general || normalize(&rule.field) != name {
            return Some(rule);
        }
        let parent_rule = self.longest_rule(&path.letters[..*start], path.starts.get(..=earlier.len())?);
        let (kind_by_rule, kind_by_name) = (parent_rule.map(|rule| rule.kind), kind_of_parent(parent));
        // A position or a label can stand in between, as in `phones.0.value` and `phones.home.value`.
        let grandparent = earlier.last().map_or("", |start| &path.letters[*start..*parent_start]);
        let may_be_personal = || match kind_of_parent(grandparent) {
            // So can a part of a name or an address, as in `name.given.value` and `address.postal.code`.
            Some(Kind::Name | Kind::Alias) if name == "value" || parent == "postal" => true,
            kind => kind.is_some() && is_label_of_item(parent),
        };
        if kind_by_rule.or(kind_by_name).is_none() && !grandparent.is_empty() && may_be_personal() {
            return None;
        }
        let yields = match (name, kind_by_rule.or(kind_by_name)) {
            (_, None | Some(Kind::Keep)) => false,
            ("value", _) => true,
            // The description of a drug or a company is no name.
            ("description", _) => kind_by_name.is_some() && !has_own_text(parent),
            ("text", _) if has_own_text(parent) => matches!(kind_by_rule, Some(Kind::Alias | Kind::Number)),
            (_, Some(Kind::Alias | Kind::Number)) => true,
            // A drug's name can have a code.
            ("code", _) => kind_by_name.is_some_and(|kind| kind != Kind::Name),
            (_, Some(kind)) => matches!(kind, Kind::Name | Kind::Date(Shift::Birthday)) || kind_by_name.is_some(),
        };
        if yields { parent_rule } else { Some(rule) }
    }

    /// Returns the rule that keeps any `value`, if such a member has got its parent's `rule` but is a measurement, as in
    /// `"onset": {"value": 3, "unit": "days"}`.
    pub(crate) fn for_measurement(&self, value: &Value, rule: &Rule) -> Option<&Arc<Rule>> {
        let Value::Scalar(Scalar::Literal(number)) = value else {
            return None;
        };
        let size = number.parse::<f64>().ok()?.abs();
        let fits = match rule.kind {
            Kind::Text | Kind::Link => size < 10_000.0,
            // A larger number can be a year, and under a format any number can be a date.
            Kind::Date(Shift::Earlier) => size < 1000.0 && rule.date_format.is_none(),
            Kind::Id | Kind::IntegerId => size < 10_000.0 && number.contains('.'),
            _ => false,
        };
        let is_inherited = !normalize(&rule.field).ends_with("value");
        self.by_name
            .get("value")
            .filter(|own| own.kind == Kind::Keep && fits && is_inherited)
    }

    /// Returns the longest rule for the end of `letters` that begins at one of the `starts`.
    fn longest_rule(&self, letters: &str, starts: &[usize]) -> Option<&Arc<Rule>> {
        let names = starts.iter().map(|start| &letters[*start..]);
        names
            .filter(|name| name.len() <= self.longest_name)
            .find_map(|name| self.by_name.get(name))
    }
}

/// Returns whether the `entries` of a setting such as `new_dates` have a field of this `name`. `*` stands for all fields.
fn is_listed(name: &str, entries: &[String]) -> bool {
    entries
        .iter()
        .any(|entry| entry == "*" || normalize(entry) == normalize(name))
}

/// Returns the letters and digits of a name, in lower case. Nothing else distinguishes fields.
pub(crate) fn normalize(name: &str) -> String {
    let mut letters = String::with_capacity(name.len());
    push_significant_letters(&mut letters, name);
    letters
}

fn push_significant_letters(letters: &mut String, name: &str) {
    for sign in name.chars().filter(|sign| sign.is_alphanumeric()) {
        match sign.is_ascii() {
            true => letters.push(sign.to_ascii_lowercase()),
            false => letters.extend(sign.to_lowercase()),
        }
    }
}

/// The names that lead to a value, in normalized form.
#[derive(Default)]
pub(crate) struct FieldPath {
    letters: String,
    /// Where each name begins in `letters`.
    starts: Vec<usize>,
}

impl FieldPath {
    pub(crate) fn push(&mut self, name: &str) {
        let start = self.letters.len();
        self.starts.push(start);
        push_significant_letters(&mut self.letters, name);
        // A name without letters must not inherit the rule of its parent.
        if self.letters.len() == start {
            self.letters.push('?');
        }
    }

    pub(crate) fn depth(&self) -> usize {
        self.starts.len()
    }

    pub(crate) fn pop(&mut self) {
        self.letters.truncate(self.starts.pop().unwrap_or_default());
    }
}
