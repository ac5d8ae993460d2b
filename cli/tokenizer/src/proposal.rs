//! Proposes rules from the names and the values of the fields in a sample. It keeps no field that it does not know.

use std::collections::HashSet;

use crate::dates::is_date;
use crate::document::type_name;
use crate::json::{Value, is_identifier};
use crate::reader::Record;
use crate::rules::{FieldPath, Rule, Rules, normalize};

/// The number of values of each field that are examined.
const VALUES_MAX: usize = 1_000;
const FIELDS_MAX: usize = 2_000;

/// The words for people. A field of such a name, alone or followed by `id`, says whose record it is.
const PEOPLE: &str = "patient pat person customer client member employee emp user contact subject kunde kunden mrn";
/// Field names, and their kinds. The first entry that matches decides, and `*` matches anything.
const KINDS_BY_NAME: [(&str, &str); 8] = [
    (
        "birthday",
        "dob dateofbirth birthdate birthday born geburtsdatum geburtstag",
    ),
    (
        "keep",
        "object type status gender sex code diagnosis icd icd10 amount currency count total totalsize totalcount done \
         hasmore page perpage pagesize limit offset country state unit quantity weight gewicht height active livemode \
         paid category priority",
    ),
    (
        "name",
        "name first last middle maiden given family surname nickname firstname lastname middlename maidenname \
         givenname familyname fullname patientname customername displayname vorname nachname",
    ),
    (
        "id",
        "*email emailaddress *mail username login passport drivers iban uuid guid encounter",
    ),
    (
        "alias",
        "*address *street streetaddress line1 line2 addressline1 addressline2 city zip zipcode postcode postalcode \
         birthplace strasse straße ort plz",
    ),
    (
        "number",
        "ssn *phone mobile fax telefon tel *number socialsecurity card",
    ),
    ("link", "*url link href next previous prev"),
    (
        "text",
        "note notes comment comments history description message summary text remarks bemerkung",
    ),
];
/// The date formats that a sample may need. The two of a pair can be confused.
const DATE_FORMATS: [[&str; 2]; 6] = [
    ["MM/DD/YYYY", "DD/MM/YYYY"],
    ["MM-DD-YYYY", "DD-MM-YYYY"],
    ["MM/DD/YY", "DD/MM/YY"],
    ["DD.MM.YY", "YY.MM.DD"],
    ["DD-MMM-YY", ""],
    ["YYYYMMDD", ""],
];

/// The fields of one or more samples.
#[derive(Default)]
pub struct Sample {
    fields: Vec<SampleField>,
    /// The types that the sample's objects state.
    type_names: HashSet<String>,
    /// Whether the sample has a FHIR resource.
    pub is_fhir: bool,
}

/// One field of a sample.
pub struct SampleField {
    /// The field's own name.
    pub name: String,
    /// The names that lead to the field.
    parents: Vec<String>,
    is_column: bool,
    /// Whether the field's object or row has a person's name or birthday, and no other field names that person.
    describes_person: bool,
    values: Vec<String>,
}

/// What is proposed for a field.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Guess {
    /// The field is unknown, so it gets no rule.
    Unknown,
    /// The field gets this kind.
    Kind(String),
    /// The field's dates fit both of these kinds equally well, so the user must choose.
    Ambiguous([String; 2]),
}

/// Rates a cell as a column's name, for [`RecordReader::next_record`](crate::RecordReader::next_record).
pub fn header_score(cell: &str) -> usize {
    let is_name = cell.contains(char::is_alphabetic) && !cell.contains([',', ';', '\t', '|', '@']);
    let name = normalize(cell);
    let is_known = kind_by_name(&name).is_some() || names_person(&name) || name == "id";
    usize::from(is_name) * if is_known { 10 } else { 1 }
}

fn kind_by_name(name: &str) -> Option<&'static str> {
    let matches = |pattern: &str| {
        pattern
            .strip_prefix('*')
            .map_or(name == pattern, |end| name.ends_with(end))
    };
    let entry = KINDS_BY_NAME
        .iter()
        .find(|(_, patterns)| patterns.split_whitespace().any(matches));
    entry.map(|(kind, _)| *kind)
}

fn is_word_for_people(name: &str) -> bool {
    let singular = name.strip_suffix('s').unwrap_or(name);
    name == "people" || PEOPLE.split(' ').any(|word| word == name || word == singular)
}

fn names_person(name: &str) -> bool {
    let mut stems = ["", "id", "no", "nr", "nummer"]
        .into_iter()
        .filter_map(|suffix| name.strip_suffix(suffix));
    stems.any(|stem| PEOPLE.split(' ').any(|word| word == stem))
}

impl Sample {
    /// Adds the fields of a record.
    pub fn add(&mut self, record: &Record) {
        match record {
            Record::Json(value, _) => self.add_value(value, &mut Vec::new(), false, false),
            Record::Row(columns, cells) => {
                let members = columns
                    .iter()
                    .cloned()
                    .zip(cells.iter().map(|cell| Value::text(&*cell.text)));
                self.add_value(&Value::Object(members.collect()), &mut Vec::new(), true, false);
            }
            Record::Verbatim(_) => {}
        }
    }

    fn add_value(&mut self, value: &Value, path: &mut Vec<String>, is_column: bool, describes_person: bool) {
        match value {
            Value::Null => self.add_scalar("", path, is_column, describes_person),
            Value::Scalar(scalar) => self.add_scalar(scalar.canonical(), path, is_column, describes_person),
            Value::Array(items) => items.iter().for_each(|item| self.add_value(item, path, false, false)),
            Value::Object(members) => {
                self.is_fhir |= value.member("resourceType").is_some() && !is_column;
                let depth = path.len();
                let own_type = type_name(value).filter(|_| !is_column);
                path.extend(own_type.map(str::to_owned));
                self.type_names.extend(own_type.map(str::to_owned));
                let scalars = members.iter().filter(|(_, value)| matches!(value, Value::Scalar(_)));
                let names: Vec<String> = scalars.map(|(name, _)| normalize(name)).collect();
                let is_personal = |name: &String| matches!(kind_by_name(name), Some("name" | "birthday"));
                let describes_person = path.last().is_some_and(|name| is_word_for_people(&normalize(name)))
                    || own_type.is_none()
                        && names.iter().any(is_personal)
                        && !names.iter().any(|name| names_person(name));
                for (name, member) in members {
                    // The names in a map may be values, which must not become rules.
                    let is_container = matches!(member, Value::Object(_) | Value::Array(_));
                    let is_name = is_column || is_identifier(name) || !is_container && header_score(name) >= 10;
                    path.push(if is_name {
                        name.trim().to_owned()
                    } else {
                        "*".to_owned()
                    });
                    self.add_value(member, path, is_column, describes_person);
                    path.pop();
                }
                path.truncate(depth);
            }
        }
    }

    fn add_scalar(&mut self, value: &str, path: &[String], is_column: bool, describes_person: bool) {
        let Some((name, parents)) = path
            .split_last()
            .filter(|(name, _)| name.contains(char::is_alphanumeric))
        else {
            return;
        };
        let is_same = |field: &SampleField| field.name == *name && field.parents == parents;
        if !self.fields.iter().any(is_same) && self.fields.len() < FIELDS_MAX {
            self.fields.push(SampleField {
                name: name.clone(),
                parents: parents.to_vec(),
                is_column,
                describes_person: false,
                values: Vec::new(),
            });
        }
        if let Some(field) = self.fields.iter_mut().find(|field| is_same(field)) {
            field.describes_person |= describes_person;
            if field.values.len() < VALUES_MAX && !value.is_empty() {
                field.values.push(value.to_owned());
            }
        }
    }

    /// Returns the fields, in the order in which they first appear.
    pub fn fields(&self) -> &[SampleField] {
        &self.fields
    }

    /// Returns a guess for each field, under the shortest name that tells it from the fields with another guess.
    pub fn guesses(&self) -> Vec<(String, &SampleField, Guess)> {
        let guesses: Vec<Guess> = self.fields.iter().map(SampleField::guess).collect();
        let named_guess = |(field, guess): (&'_ SampleField, &Guess)| {
            let name = normalize(&field.name);
            let differs = |(other, other_guess): (&SampleField, &Guess)| {
                normalize(&other.name) == name && other_guess != guess && !other.values.is_empty()
            };
            // An object's type is in its path wherever it appears. Other parents, such as a list's name, are not.
            let has_type = field
                .parents
                .last()
                .is_some_and(|parent| self.type_names.contains(parent));
            let is_person_id = has_type && name == "id" && *guess == Guess::Kind("person".to_owned());
            let needs_parent = is_person_id || self.fields.iter().zip(&guesses).any(differs);
            match field.parents.last().filter(|parent| needs_parent && *parent != "*") {
                Some(parent) => format!("{parent}.{}", field.name),
                None => field.name.clone(),
            }
        };
        let pairs = self.fields.iter().zip(&guesses);
        pairs
            .map(|(field, guess)| (named_guess((field, guess)), field, guess.clone()))
            .collect()
    }
}

impl SampleField {
    /// Returns the rule that applies to this field.
    pub fn rule<'r>(&self, rules: &'r Rules) -> Option<&'r Rule> {
        if self.is_column {
            return rules.for_column(&self.name).map(AsRef::as_ref);
        }
        let mut path = FieldPath::default();
        self.parents.iter().chain([&self.name]).for_each(|name| path.push(name));
        rules.for_path(&path).map(AsRef::as_ref)
    }

    /// Returns the first value of this field in `other`, which is the same sample after tokenization.
    pub fn value_in<'s>(&self, other: &'s Sample) -> Option<&'s str> {
        let namesakes = || other.fields.iter().filter(|field| field.name == self.name);
        let field = namesakes()
            .find(|field| field.parents == self.parents)
            .or_else(|| namesakes().next())?;
        field.values.first().map(String::as_str)
    }

    /// Returns whether the sample has a value for this field.
    pub fn has_values(&self) -> bool {
        !self.values.is_empty()
    }

    fn count(&self, is_match: impl Fn(&str) -> bool) -> usize {
        self.values.iter().filter(|value| is_match(value)).count()
    }

    fn mostly(&self, is_match: impl Fn(&str) -> bool) -> bool {
        2 * self.count(is_match) > self.values.len()
    }

    fn guess(&self) -> Guess {
        let name = normalize(&self.name);
        let is_number = |value: &str| {
            !value.contains(char::is_alphabetic) && (5..20).contains(&value.bytes().filter(u8::is_ascii_digit).count())
        };
        let last_word_is = |words: &[&str]| {
            let separated = self
                .name
                .split(|sign: char| !sign.is_alphanumeric())
                .rfind(|word| word.len() > 1);
            let last = separated.unwrap_or_default();
            words
                .iter()
                .any(|word| last.eq_ignore_ascii_case(word) || last.ends_with(word))
        };
        let kind = match kind_by_name(&name) {
            Some("birthday") => {
                return self
                    .guess_date("birthday")
                    .unwrap_or(Guess::Kind("birthday".to_owned()));
            }
            Some("number") if self.has_values() && !self.mostly(is_number) => "id",
            Some(kind) => kind,
            None if names_person(&name) || name == "id" && self.describes_person => "person",
            None if last_word_is(&["Id", "ID"]) => "id",
            None if last_word_is(&["No", "Nr"]) && self.mostly(is_number) => "number",
            None if !self.has_values() && name.ends_with("date") && !matches!(&*name, "mandate" | "candidate") => {
                "date"
            }
            None => return self.guess_date("date").unwrap_or(Guess::Unknown),
        };
        Guess::Kind(kind.to_owned())
    }

    fn guess_date(&self, kind: &str) -> Option<Guess> {
        if self.mostly(|value| is_date(value, None)) {
            return Some(Guess::Kind(kind.to_owned()));
        }
        let name = normalize(&self.name);
        let names_time = kind == "birthday"
            || ["date", "time", "created", "updated"]
                .iter()
                .any(|word| name.contains(word));
        for (format, digit_counts) in [("unix", 9..=10), ("unix-ms", 12..=13)] {
            if names_time && self.mostly(|value| digit_counts.contains(&value.len()) && value.parse::<i64>().is_ok()) {
                return Some(Guess::Kind(format!("{kind} {format}")));
            }
        }
        DATE_FORMATS
            .iter()
            .filter(|[first, _]| names_time || *first != "YYYYMMDD")
            .find_map(|formats| {
                let [first_count, second_count] =
                    formats.map(|format| self.count(|value| is_date(value, Some(format))));
                let [first, second] = formats.map(|format| format!("{kind} {format}"));
                (2 * first_count.max(second_count) > self.values.len()).then(|| match first_count.cmp(&second_count) {
                    std::cmp::Ordering::Greater => Guess::Kind(first),
                    std::cmp::Ordering::Less => Guess::Kind(second),
                    std::cmp::Ordering::Equal => Guess::Ambiguous([first, second]),
                })
            })
    }
}
