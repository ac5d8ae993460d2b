//! The rules that say what becomes of each field.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::fmt::Write as _;
use std::sync::Arc;

use serde::Deserialize;

use crate::dates::{Shift, is_valid_format};
use crate::fhir::{Definition, released_rules};
use crate::json::is_identifier;
use crate::name_owners::is_name_of_other;
use crate::proposal::{kind_of_people, precedes_person};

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
        })
    }

    pub(crate) fn built_in(field: &str, spelling: &str, kind: Kind) -> Self {
        Self {
            field: field.to_owned(),
            spelling: spelling.to_owned(),
            kind,
            date_format: None,
            is_name_of_other: false,
        }
    }

    /// Returns whether the field's values pass unchanged.
    pub fn keeps_values(&self) -> bool {
        matches!(self.kind, Kind::Keep | Kind::Person(PersonForm::Keep))
    }

    /// Returns whether the field is free text, in which unknown names stay.
    pub fn is_free_text(&self) -> bool {
        self.kind == Kind::Text
    }

    /// Returns whether the rule takes any field called `id` for a person's.
    pub fn is_plain_person_id(&self) -> bool {
        self.names_person() && crate::owners::is_named_id(&self.field)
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
    /// Whether the rules may be used only with a program that finds names in text.
    pub needs_finder: bool,
    /// Whether the elements of FHIR resources that have no rule here get that of their type.
    pub is_fhir: bool,
    by_name: HashMap<String, Arc<Rule>>,
    longest_name: usize,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RulesFile {
    #[serde(default)]
    allow: Vec<String>,
    #[serde(default)]
    plain: Vec<String>,
    #[serde(default)]
    writes: Vec<String>,
    #[serde(default)]
    finder: bool,
    standard: Option<Standard>,
    fields: BTreeMap<String, FieldEntry>,
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum Standard {
    Fhir,
}

/// An entry of `[fields]`. TOML reads a dotted name without quotes as nested tables.
#[derive(Deserialize)]
#[serde(untagged, expecting = "a kind in quotes, such as \"keep\"")]
enum FieldEntry {
    Kind(String),
    Nested(BTreeMap<String, FieldEntry>),
}

impl Rules {
    /// Parses rules from TOML, or says what is wrong with them.
    pub fn parse(text: &str) -> Result<Self, String> {
        let file: RulesFile = toml::from_str(text).map_err(|error| {
            let start = error.span().and_then(|span| text.get(..span.start)).unwrap_or_default();
            format!("line {}: {}", start.matches('\n').count() + 1, error.message())
        })?;
        let mut rules = Self {
            allow: file.allow,
            plain: file.plain,
            writes: file.writes,
            needs_finder: file.finder,
            is_fhir: file.standard.is_some(),
            ..Self::default()
        };
        let mut entries: Vec<_> = file.fields.into_iter().collect();
        while let Some((field, entry)) = entries.pop() {
            match entry {
                FieldEntry::Nested(nested) => {
                    entries.extend(
                        nested
                            .into_iter()
                            .map(|(name, entry)| (format!("{field}.{name}"), entry)),
                    );
                }
                FieldEntry::Kind(spelling) => {
                    let earlier = rules.set(Rule::new(&field, &spelling)?);
                    if let Some(earlier) = earlier.filter(|earlier| earlier.spelling != spelling.trim()) {
                        return Err(format!(
                            "'{}' and '{field}' are the same field, with different kinds",
                            earlier.field
                        ));
                    }
                }
            }
        }
        Ok(rules)
    }

    /// Returns the rules as TOML.
    pub fn to_toml(&self) -> String {
        let quote = |text: &str| toml::Value::from(text).to_string();
        let mut text = format!(
            "# Requests that may pass in addition to GET and HEAD, such as \"POST /patient/*/notes\".\nallow = {}\n\
             # MCP tools whose results have no personal data, such as \"list_*\".\nplain = {}\n\
             # Whether free text needs --finder.\nfinder = {}\n{}\n[fields]\n",
            toml::Value::from(self.allow.clone()),
            toml::Value::from(self.plain.clone()),
            self.needs_finder,
            match self.is_fhir {
                true => "# An element of FHIR R4 without a rule below gets that of its type.\nstandard = \"fhir\"\n",
                false => "\n# A field without a rule is removed.",
            }
        );
        // Earlier releases reject this setting.
        if !self.writes.is_empty() {
            text.insert_str(0, &format!("writes = {}\n", toml::Value::from(self.writes.clone())));
        }
        let mut rules: Vec<&Rule> = self.iter().collect();
        rules.sort_by_key(|rule| &rule.field);
        for rule in rules {
            // Writing to a string cannot fail.
            let _ = writeln!(
                text,
                "{} = {}",
                serde_json::Value::from(&*rule.field),
                quote(&rule.spelling)
            );
        }
        text
    }

    /// Adds a rule, and returns the one that it replaces.
    pub fn set(&mut self, rule: Rule) -> Option<Arc<Rule>> {
        let name = normalize(&rule.field);
        self.longest_name = self.longest_name.max(name.len());
        self.by_name.insert(name, Arc::new(rule))
    }

    /// Returns the rules, in no particular order.
    pub fn iter(&self) -> impl Iterator<Item = &Rule> {
        self.by_name.values().map(AsRef::as_ref)
    }

    /// Returns whether the output has FHIR resources.
    pub fn writes_fhir(&self) -> bool {
        self.is_fhir || self.by_name.contains_key("resourcetype")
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

    /// Returns whether the rules move both birthdays and other dates.
    pub fn have_ages(&self) -> bool {
        self.is_fhir || self.have_kind(Kind::Date(Shift::Birthday)) && self.have_kind(Kind::Date(Shift::Earlier))
    }

    /// Returns whether a parameter or a column of this name says whose record it is.
    pub fn name_person(&self, name: &str) -> bool {
        self.for_column(name).is_some_and(|rule| rule.names_person())
    }

    /// Returns whether a parameter, or the segment of a path, with this name is followed by the id of one of these rules'
    /// people. A user is not, if the person fields are all those of patients.
    pub fn cover_people(&self, name: &str) -> bool {
        const STAFF: [&str; 4] = ["user", "employee", "emp", "contact"];
        let kinds = || {
            let rules = self.iter().filter(|rule| rule.names_person());
            rules.map(|rule| kind_of_people(&rule.field))
        };
        let is_other =
            |kind: &str| kinds().next().is_some() && kinds().all(|own| own == Some("patient")) && STAFF.contains(&kind);
        precedes_person(name) && !kind_of_people(name).is_some_and(is_other)
    }

    /// Returns whether the rules name the types whose objects are people, and this is not one of them.
    pub(crate) fn describe_only_other_types(&self, type_name: &str) -> bool {
        let names_type = |rule: &Rule| rule.names_person() && rule.field.to_ascii_lowercase().ends_with(".id");
        self.iter().any(names_type) && !self.name_person(&format!("{type_name}.id"))
    }

    pub(crate) fn have_kind(&self, kind: Kind) -> bool {
        self.iter().any(|rule| rule.kind == kind)
    }

    pub(crate) fn have_free_text(&self) -> bool {
        self.have_kind(Kind::Text) || self.writes_fhir()
    }

    /// Returns the rule for a column of a table. A name such as `address.city` is read as a path.
    pub(crate) fn for_column(&self, name: &str) -> Option<&Arc<Rule>> {
        let name = name.trim().trim_end_matches(|sign: char| !sign.is_alphanumeric());
        let mut path = FieldPath::default();
        for segment in name.split(|sign| sign == '.' && is_identifier(name)) {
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

    /// Returns the rule for each column. If `Guardian?` is kept, a column `Guardian` beside it is not.
    pub(crate) fn for_columns(&self, names: &[String]) -> Vec<Option<Arc<Rule>>> {
        let exact_names: HashSet<&str> = names.iter().map(|name| name.trim()).collect();
        let is_for_other_column = |rule: &Rule, name: &str| {
            name.trim() != rule.field && exact_names.contains(&*rule.field) && normalize(name) == normalize(&rule.field)
        };
        let rule_for = |name: &String| {
            self.for_column(name)
                .filter(|rule| !rule.keeps_values() || !is_for_other_column(rule, name))
        };
        names.iter().map(|name| rule_for(name).cloned()).collect()
    }

    /// Returns the longest rule that ends `path`.
    pub(crate) fn for_path(&self, path: &FieldPath) -> Option<&Arc<Rule>> {
        path.starts
            .iter()
            .map(|start| &path.letters[*start..])
            .filter(|name| name.len() <= self.longest_name)
            .find_map(|name| self.by_name.get(name))
    }
}

/// Returns the letters and digits of a name, in lower case. Nothing else distinguishes fields.
pub(crate) fn normalize(name: &str) -> String {
    significant_letters(name).collect()
}

fn significant_letters(name: &str) -> impl Iterator<Item = char> {
    name.chars()
        .filter(|sign| sign.is_alphanumeric())
        .flat_map(char::to_lowercase)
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
        self.letters.extend(significant_letters(name));
        // A name without letters must not inherit the rule of its parent.
        if self.letters.len() == start {
            self.letters.push('?');
        }
    }

    pub(crate) fn pop(&mut self) {
        self.letters.truncate(self.starts.pop().unwrap_or_default());
    }
}
