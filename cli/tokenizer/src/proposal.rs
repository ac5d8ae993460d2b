//! Proposes rules from the names and the values of the fields in a sample. It keeps no field that it does not know.

use std::collections::{HashMap, HashSet};

use crate::csv::KNOWN_COLUMN_SCORE;
use crate::date_guess::guess_date;
use crate::fhir::Definition;
use crate::json::{Scalar, Value, is_identifier};
use crate::owners::is_named_id;
use crate::planner::type_name;
use crate::reader::Record;
use crate::rules::{FieldPath, Kind, Rule, Rules, normalize};

/// The number of values of each field that are examined.
const VALUES_MAX: usize = 1_000;
const FIELDS_MAX: usize = 2_000;

/// The words for people. A field of such a name, alone or followed by `id`, says whose record it is.
const PEOPLE: &str = "patient pat person customer client member employee emp user contact subject kunde kunden mrn";
/// Those of these words that often mean something else, such as the clerk who entered a row, or a ticket's title.
const DOUBTFUL_PEOPLE: [&str; 3] = ["user", "contact", "subject"];
/// The words for the people who appear inside another person's record.
const RELATED_PEOPLE: &str = "spouse partner child children parent mother father guardian dependent dependant relative doctor physician nurse manager owner author";
/// Those of these words whose people have ids of their own.
const STAFF: [&str; 3] = ["doctor", "physician", "nurse"];
/// Words that are common in the headings of columns, and rare in people's names.
const HEADING_WORDS: &str = "age at by date day department doctor group id level month no nr of rate reason result room \
                             score time value ward year";
/// The beginnings that do not change what kind of personal value a field has.
const PERSONAL_PREFIXES: &str = "patient pat pt bene member customer client preferred legal";
/// The members of a person's record that have somebody else, with an id from another range.
const OTHER_ROLES: [&str; 3] = ["author", "user", "contact"];
/// The ends of words that only seem to name an id when they are written in capitals.
const WORDS_WITH_ID: [&str; 7] = ["OID", "PAID", "CAID", "COVID", "VALID", "FLUID", "ACID"];
/// Field names, and their kinds. The first entry that matches decides, and `*` matches anything.
const KINDS_BY_NAME: [(&str, &str); 8] = [
    (
        "birthday",
        "dob dateofbirth birthdate birthdatetime birthday born geburtsdatum geburtstag",
    ),
    (
        "keep",
        "object type status gender sex code diagnosis icd icd10 amount currency count total totalsize totalcount done \
         hasmore page perpage pagesize pagenumber totalpages totalelements limit offset country state unit quantity weight gewicht height active livemode \
         paid category priority",
    ),
    (
        "name",
        "name first last middle maiden given family surname nickname firstname lastname middlename maidenname \
         givenname familyname fullname patientname customername displayname vorname nachname",
    ),
    (
        "id",
        "*email emailaddress *mail username login passport drivers iban uuid guid encounter taxcode fiscalcode",
    ),
    (
        "alias",
        "*address *street streetaddress line1 line2 addressline1 addressline2 addline1 addline2 address1 address2 city zip zipcode postcode postalcode \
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

/// The fields of one or more samples.
#[derive(Default)]
pub struct Sample {
    fields: Vec<SampleField>,
    /// The types that the sample's objects state.
    type_names: HashSet<String>,
    /// The positions of the fields that could say whose record it is, for each form of record that has any.
    candidates: Vec<Vec<usize>>,
    /// The positions of the fields of each name.
    positions: HashMap<String, Vec<usize>>,
    /// For a form of record that has no such candidate: the position of its `id`, and the name of its other id.
    foreign_key: Option<(usize, String)>,
    /// The number of objects with an id that enclose the current value.
    record_depth: usize,
    /// The number of those that have a birthday too.
    person_depth: usize,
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
    /// Whether the field says whose record it is.
    is_person: bool,
    /// Whether the field is in one of the [`OTHER_ROLES`].
    has_other_role: bool,
    has_json_numbers: bool,
    values: Vec<String>,
    /// For each value, the names and birthdays beside it in its first record.
    people: HashMap<String, String>,
    /// How often a value has appeared again beside the same names and birthdays, and beside others.
    repetitions: [usize; 2],
}

/// The fields of one form of record, among which the user must choose the one that says whose record it is.
pub struct PersonQuestion(Vec<usize>);

/// What is proposed for a field.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Guess {
    /// The field is unknown, so it gets no rule.
    Unknown,
    /// The field gets this kind.
    Kind(String),
    /// The field's dates fit all of these kinds equally well, so the user must choose.
    Ambiguous(Vec<String>),
}

/// Rates a cell as a column's name, for [`RecordReader::next_record`](crate::RecordReader::next_record).
pub fn header_score(cell: &str) -> usize {
    let is_name = cell.contains(char::is_alphabetic) && !cell.contains([',', ';', '\t', '|', '@']);
    let name = normalize(cell);
    let is_known = kind_by_name(&name).is_some() || names_person(&name) || name == "id";
    match is_name {
        // `12 Main Street` is a value.
        true if is_known && !(cell.starts_with(char::is_numeric) && name.ends_with("street")) => KNOWN_COLUMN_SCORE,
        true if cell.contains('_') => KNOWN_COLUMN_SCORE / 2,
        _ => usize::from(is_name),
    }
}

/// Returns whether `name` is written like the name of a field, and not like that of a person. `has_capitals` says whether
/// other fields are written in capitals.
pub(crate) fn looks_like_field_name(name: &str, has_capitals: bool) -> bool {
    let name = name.trim();
    let is_field_word = |word: &str| {
        let word = word.to_lowercase();
        kind_by_name(&word).is_some() || names_person(&word) || HEADING_WORDS.split(' ').any(|known| known == word)
    };
    let is_surname = |word: &str| ["day", "page", "ward"].contains(&&*word.to_lowercase());
    let words: Vec<&str> = name
        .split(|sign: char| !sign.is_alphabetic())
        .filter(|word| !word.is_empty())
        .collect();
    let is_one_word = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    let has_inner_capital = name.chars().skip(1).any(char::is_uppercase);
    match words.as_slice() {
        words if words.iter().all(|word| is_field_word(word)) => true,
        _ if is_one_word && !name.contains(char::is_lowercase) => has_capitals || name.contains('_'),
        _ if is_one_word => name.starts_with(char::is_lowercase) || has_inner_capital || name.contains('_'),
        [_, last] => is_field_word(last) && !is_surname(last),
        _ => false,
    }
}

/// Returns the kind of personal value that the names of a field and of its parent suggest. The parent's name is empty if
/// that is the person's own object.
pub(crate) fn personal_kind([name, parent]: [&str; 2]) -> Option<Kind> {
    let (name, parent) = (normalize(name), normalize(parent));
    let kind = match (name.as_str(), parent.as_str()) {
        ("value", "identifier") => "id",
        ("value", "telecom") | ("line" | "text", "address") => "alias",
        ("text", "name") => "name",
        // A drug has a name too.
        ("name" | "first" | "last" | "middle" | "family", parent) if !matches!(parent, "" | "name") => return None,
        ("mrn", _) => "id",
        (name, _) => kind_by_name(name)?,
    };
    Kind::named(kind).filter(|kind| !matches!(kind, Kind::Keep | Kind::Link | Kind::Text))
}

fn kind_by_name(name: &str) -> Option<&'static str> {
    kind_by_whole_name(name).or_else(|| {
        let mut rests = PERSONAL_PREFIXES
            .split(' ')
            .filter_map(|prefix| name.strip_prefix(prefix));
        rests.find_map(|rest| match rest {
            "mrn" => Some("id"),
            rest => kind_by_whole_name(rest).filter(|kind| !["keep", "link", "text"].contains(kind)),
        })
    })
}

fn kind_by_whole_name(name: &str) -> Option<&'static str> {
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

/// Returns whether a parameter, or the segment of a path, with this name is followed by a person's id.
pub fn precedes_person(name: &str) -> bool {
    let name = normalize(name);
    is_word_for_people(&name) || names_person(&name)
}

/// Returns whether an object under this name is the person whom the members beside it describe.
pub(crate) fn is_subject_of_record(name: &str) -> bool {
    let name = normalize(name);
    PEOPLE.split(' ').any(|word| word == name) && !DOUBTFUL_PEOPLE.contains(&&*name)
}

/// Returns whether an object under this name is a person.
pub fn is_word_for_person(name: &str) -> bool {
    precedes_person(name) || is_word_for_related_person(&normalize(name))
}

/// Returns whether a normalized name is that of a person inside another one's record.
pub(crate) fn is_word_for_related_person(name: &str) -> bool {
    let singular = name.trim_end_matches('s');
    RELATED_PEOPLE.split(' ').any(|word| singular.ends_with(word))
}

fn is_other_role(name: &str) -> bool {
    OTHER_ROLES.contains(&normalize(name).trim_end_matches('s'))
}

/// Returns whether a field of this name refers to a record in another table.
fn is_foreign_key(name: &str) -> bool {
    let letters = normalize(name);
    let mut stems = ["number", "num", "key", "uuid", "mrn"]
        .iter()
        .filter_map(|end| letters.strip_suffix(end));
    let is_id = name.to_lowercase().ends_with("_id")
        || name.ends_with("Id")
        || name.ends_with("ID") && name.contains(char::is_lowercase);
    !is_named_id(name) && is_id || stems.any(|stem| stem == "medicalrecord" || is_subject_of_record(stem))
}

fn is_word_for_staff(name: &str) -> bool {
    let name = normalize(name);
    STAFF.iter().any(|word| name.trim_end_matches('s').ends_with(word))
}

/// Returns whether two person fields may number people differently, as `id` and `mrn` do, or `customer` and `employee`.
pub fn may_have_other_ids(first: &str, second: &str) -> bool {
    let is_record_number = |name: &str| normalize(name).contains("mrn");
    let kinds = kind_of_people(first).zip(kind_of_people(second));
    is_record_number(first) != is_record_number(second) || kinds.is_some_and(|(first, second)| first != second)
}

/// Returns the word for people with which the name of a person field begins.
pub(crate) fn kind_of_people(name: &str) -> Option<&'static str> {
    let name = normalize(name);
    let word = PEOPLE.split(' ').rfind(|word| name.starts_with(word))?;
    Some(match word {
        "mrn" | "pat" => "patient",
        "kunden" => "kunde",
        word => word,
    })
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
            Record::Json(value, _) => self.add_value(value, &mut Vec::new(), false),
            Record::Row(columns, cells) => {
                let members = columns
                    .iter()
                    .cloned()
                    .zip(cells.iter().map(|cell| Value::text(&*cell.text)));
                self.add_value(&Value::Object(members.collect()), &mut Vec::new(), true);
            }
            Record::Verbatim(_) => {}
        }
    }

    fn add_value(&mut self, value: &Value, path: &mut Vec<String>, is_column: bool) {
        match value {
            Value::Null | Value::Unreadable => self.add_scalar(None, path, is_column),
            Value::Scalar(scalar) => self.add_scalar(Some(scalar), path, is_column),
            Value::Array(items) => items.iter().for_each(|item| self.add_value(item, path, false)),
            Value::Object(members) => {
                // SCIM has a `resourceType` in its `meta`.
                let is_meta = path.last().is_some_and(|name| name == "meta");
                self.is_fhir |= !is_column && !is_meta && Definition::of(value, None).is_some();
                let depth = path.len();
                let own_type = type_name(value).filter(|_| !is_column);
                path.extend(own_type.map(str::to_owned));
                self.type_names.extend(own_type.map(str::to_owned));
                // An insurer or a product inside a record has an id and a name too.
                let shares_ids = |name: &String| is_word_for_person(name) && !is_word_for_staff(name);
                let is_thing = self.record_depth > 0 && !path.last().is_some_and(shares_ids);
                let is_record = members
                    .iter()
                    .any(|(name, _)| is_named_id(name) || names_person(&normalize(name)));
                let is_birthday = |name: &str| kind_by_name(&normalize(name)) == Some("birthday");
                let has_other_role = self.person_depth > 0 && path.last().is_some_and(|name| is_other_role(name));
                let is_person =
                    is_record && !has_other_role && !is_column && members.iter().any(|(name, _)| is_birthday(name));
                self.record_depth += usize::from(is_record);
                self.person_depth += usize::from(is_person);
                for (name, member) in members {
                    // The names in a map may be values, which must not become rules.
                    let is_container = matches!(member, Value::Object(_) | Value::Array(_));
                    let is_name =
                        is_column || is_identifier(name) || !is_container && header_score(name) >= KNOWN_COLUMN_SCORE;
                    path.push(if is_name {
                        name.trim().to_owned()
                    } else {
                        "*".to_owned()
                    });
                    self.add_value(member, path, is_column);
                    path.pop();
                }
                self.record_depth -= usize::from(is_record);
                self.person_depth -= usize::from(is_person);
                if !has_other_role {
                    self.add_candidates(members, path, own_type.is_some() || is_thing);
                }
                path.truncate(depth);
            }
        }
    }

    fn position_of(&self, name: &str, parents: &[String]) -> Option<usize> {
        let has_parents = |position: &usize| self.fields.get(*position).is_some_and(|field| field.parents == parents);
        self.positions.get(name)?.iter().copied().find(has_parents)
    }

    fn add_scalar(&mut self, scalar: Option<&Scalar>, path: &[String], is_column: bool) {
        let Some((name, parents)) = path
            .split_last()
            .filter(|(name, _)| name.contains(char::is_alphanumeric))
        else {
            return;
        };
        let position = self.position_of(name, parents).unwrap_or(self.fields.len());
        if position == self.fields.len() && position < FIELDS_MAX {
            self.positions.entry(name.clone()).or_default().push(position);
            self.fields.push(SampleField {
                name: name.clone(),
                parents: parents.to_vec(),
                is_column,
                is_person: names_person(&normalize(name)),
                has_other_role: self.person_depth > 0 && parents.last().is_some_and(|name| is_other_role(name)),
                has_json_numbers: false,
                values: Vec::new(),
                people: HashMap::new(),
                repetitions: [0; 2],
            });
        }
        if let Some((field, scalar)) = self.fields.get_mut(position).zip(scalar) {
            let value = scalar.canonical();
            field.has_json_numbers |= matches!(scalar, Scalar::Literal(_));
            // A ticket's subject is a sentence.
            field.is_person &= !(DOUBTFUL_PEOPLE.contains(&&*normalize(name)) && value.contains(' '));
            if field.values.len() < VALUES_MAX && !value.is_empty() {
                field.values.push(value.to_owned());
            }
        }
    }

    /// Notes the members of the object at `path` that could say whose record it is.
    fn add_candidates(&mut self, members: &[(String, Value)], path: &[String], is_thing: bool) {
        let scalars = members.iter().filter_map(|(name, value)| match value {
            Value::Scalar(scalar) => Some((
                self.position_of(name.trim(), path)?,
                normalize(name),
                scalar.canonical(),
            )),
            _ => None,
        });
        let scalars: Vec<(usize, String, &str)> = scalars.collect();
        let is_personal = |name: &str| matches!(kind_by_name(name), Some("name" | "birthday"));
        let personal: Vec<&str> = scalars
            .iter()
            .filter(|(_, name, _)| is_personal(name))
            .map(|(.., value)| *value)
            .collect();
        let is_named = |(position, name, _): &&(usize, String, &str)| {
            names_person(name) && self.fields.get(*position).is_some_and(|field| field.is_person)
        };
        let mut candidates: Vec<_> = scalars.iter().filter(is_named).collect();
        let is_doubtful = |name: &str| DOUBTFUL_PEOPLE.iter().any(|word| name.starts_with(word));
        let has_only_doubtful = !candidates.is_empty() && candidates.iter().all(|(_, name, _)| is_doubtful(name));
        let is_among_people = path.last().is_some_and(|name| is_word_for_people(&normalize(name)));
        if is_among_people || !is_thing && (!personal.is_empty() || has_only_doubtful) {
            candidates.extend(scalars.iter().find(|(_, name, _)| name == "id"));
        }
        if candidates.is_empty() && !is_thing && self.foreign_key.is_none() {
            let own_id = scalars.iter().find(|(_, name, _)| name == "id");
            let other_id = members.iter().map(|(name, _)| name).find(|name| is_foreign_key(name));
            self.foreign_key = own_id
                .zip(other_id)
                .map(|((position, ..), name)| (*position, name.clone()));
        }
        for (position, _, id) in &candidates {
            let Some(field) = self.fields.get_mut(*position) else {
                continue;
            };
            field.is_person |= candidates.len() == 1;
            field.note_person(id, personal.join(" "));
        }
        let positions: Vec<usize> = candidates.iter().map(|(position, ..)| *position).collect();
        if !positions.is_empty() && !self.candidates.contains(&positions) && self.candidates.len() < FIELDS_MAX {
            self.candidates.push(positions);
        }
    }

    /// Returns the forms of records whose person is uncertain: they have several candidates, or one whose values each
    /// appear with different names.
    pub fn person_questions(&self) -> Vec<PersonQuestion> {
        let questions = self.candidates.iter().map(|positions| {
            let is_candidate = |position: &&usize| {
                self.fields
                    .get(**position)
                    .is_some_and(|field| field.is_person || normalize(&field.name) == "id")
            };
            PersonQuestion(positions.iter().filter(is_candidate).copied().collect())
        });
        let is_uncertain = |question: &PersonQuestion| {
            // In different tables, `id` can mean different things.
            let is_shared = |field: &SampleField| {
                matches!(field.repetitions, [same, other] if other > same) && normalize(&field.name) != "id"
            };
            question.0.len() > 1 || self.candidates_of(question).any(is_shared)
        };
        questions.filter(is_uncertain).collect()
    }

    /// Returns the person fields if they name different kinds of people, such as customers and employees. Those would share
    /// a token and an erasure whenever their ids are equal.
    pub fn kinds_of_people_question(&self) -> Option<PersonQuestion> {
        let people = self.fields.iter().enumerate().filter(|(_, field)| field.is_person);
        let kinds: Vec<(usize, &str)> = people
            .filter_map(|(position, field)| Some((position, kind_of_people(&field.name)?)))
            .collect();
        let (_, first_kind) = kinds.first()?;
        kinds
            .iter()
            .any(|(_, kind)| kind != first_kind)
            .then(|| PersonQuestion(kinds.iter().map(|(position, _)| *position).collect()))
    }

    /// Returns the other id of records that describe no person, if `rules` take their own `id` for a person's. A table of
    /// results with the columns `id` and `visit_id` is an example.
    pub fn misleading_id(&self, rules: &Rules) -> Option<&str> {
        let (position, other_id) = self.foreign_key.as_ref()?;
        let is_person = self.fields.get(*position)?.rule(rules)?.names_person();
        (is_person && !rules.name_person(other_id)).then_some(other_id)
    }

    /// Returns the fields among which `question` asks to choose.
    pub fn candidates_of(&self, question: &PersonQuestion) -> impl Iterator<Item = &SampleField> {
        question.0.iter().filter_map(|position| self.fields.get(*position))
    }

    /// Makes the candidate with this name the person of the records in `question`, and the others ids.
    pub fn answer(&mut self, question: &PersonQuestion, name: Option<&str>) {
        for position in &question.0 {
            let Some(field) = self.fields.get_mut(*position) else {
                continue;
            };
            // An `id` that is the person's in another table yields to any other person field.
            field.is_person = Some(&*field.name) == name || field.is_person && normalize(&field.name) == "id";
        }
    }

    /// Returns the fields, in the order in which they first appear.
    pub fn fields(&self) -> &[SampleField] {
        &self.fields
    }

    /// Returns a guess for each field, under the shortest name that tells it from the fields with another guess.
    pub fn guesses(&self) -> Vec<(String, &SampleField, Guess)> {
        let mut guesses: Vec<Guess> = self.fields.iter().map(SampleField::guess).collect();
        // JSON numbers stay numbers, and the fields that may join with them get the same stand-ins.
        for kind in ["person", "id"] {
            let is_integer = |field: &SampleField, guess: &Guess| {
                let has_integers = field
                    .values
                    .iter()
                    .all(|value| value.bytes().all(|byte| byte.is_ascii_digit()));
                matches!(guess, Guess::Kind(guessed) if guessed == kind) && has_integers && field.has_values()
            };
            let mut pairs = self.fields.iter().zip(&guesses);
            if pairs.any(|(field, guess)| field.has_json_numbers && is_integer(field, guess)) {
                let pairs = self
                    .fields
                    .iter()
                    .zip(&mut guesses)
                    .filter(|(field, guess)| is_integer(field, guess));
                pairs.for_each(|(_, guess)| *guess = Guess::Kind(format!("{kind} integer")));
            }
        }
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
            let is_person_id = has_type && name == "id" && field.is_person;
            let needs_parent = is_person_id || self.fields.iter().zip(&guesses).any(differs);
            if needs_parent {
                field.qualified_name()
            } else {
                field.name.clone()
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

    /// Returns the field's name, after that of its parent.
    pub fn qualified_name(&self) -> String {
        let parent = self.parents.last().filter(|parent| *parent != "*");
        parent.map_or_else(|| self.name.clone(), |parent| format!("{parent}.{}", self.name))
    }

    /// Returns the first value of this field in `other`, which is the same sample after tokenization.
    pub fn value_in<'s>(&self, other: &'s Sample) -> Option<&'s str> {
        let namesakes = || other.fields.iter().filter(|field| field.name == self.name);
        let field = namesakes()
            .find(|field| field.parents == self.parents)
            .or_else(|| namesakes().next())?;
        field.values.first().map(String::as_str)
    }

    /// Returns whether the field is taken to say whose record it is.
    pub fn is_person(&self) -> bool {
        self.is_person
    }

    /// Returns whether the field is the id of somebody such as a doctor or an author inside a record.
    pub fn is_id_of_staff(&self) -> bool {
        let is_staff = self.has_other_role || self.parents.last().is_some_and(|name| is_word_for_staff(name));
        !self.is_person && is_named_id(&self.name) && is_staff
    }

    /// Returns whether `rule` keeps this personal field only because of its last word, as `code` does for `postal.code`.
    pub fn is_kept_by_accident(&self, rule: &Rule) -> bool {
        let kind_of = |name: &str| kind_by_name(&normalize(name));
        rule.keeps_values()
            && kind_of(&rule.field) == Some("keep")
            && kind_of(&self.qualified_name()).is_some_and(|kind| kind != "keep")
    }

    /// Notes that a record has `id` in this field, and these names and birthdays.
    fn note_person(&mut self, id: &str, description: String) {
        let [same, other] = &mut self.repetitions;
        match self.people.get(id) {
            _ if id.is_empty() || description.is_empty() => {}
            Some(first) if *first == description => *same += 1,
            Some(_) => *other += 1,
            None if self.people.len() < VALUES_MAX => drop(self.people.insert(id.to_owned(), description)),
            None => {}
        }
    }

    /// Returns whether the sample has a value for this field.
    pub fn has_values(&self) -> bool {
        !self.values.is_empty()
    }

    fn mostly(&self, is_match: impl Fn(&str) -> bool) -> bool {
        2 * self.values.iter().filter(|value| is_match(value)).count() > self.values.len()
    }

    fn guess(&self) -> Guess {
        let name = normalize(&self.name);
        let is_number = |value: &str| {
            !value.contains(char::is_alphabetic) && (5..20).contains(&value.bytes().filter(u8::is_ascii_digit).count())
        };
        let is_decimal = |value: &str| value.contains('.') && crate::json::is_number(value);
        let last_word_is = |words: &[&str]| {
            let separated = self
                .name
                .split(|sign: char| !sign.is_alphanumeric())
                .rfind(|word| word.len() > 1);
            let last = separated.unwrap_or_default();
            words
                .iter()
                .any(|word| last.eq_ignore_ascii_case(word) || last.ends_with(word))
                && !WORDS_WITH_ID.iter().any(|end| last.ends_with(end))
        };
        // The `code` in `postal.code` is not kept like a diagnosis.
        let with_parent = self
            .parents
            .last()
            .and_then(|parent| kind_by_name(&(normalize(parent) + &name)));
        let kind = match kind_by_name(&name).map(|kind| with_parent.filter(|_| kind == "keep").unwrap_or(kind)) {
            Some("birthday") => {
                return guess_date("birthday", &name, &self.values).unwrap_or(Guess::Kind("birthday".to_owned()));
            }
            // A page has links and a number under names that a person's fields have too.
            Some("name") if self.mostly(|value| value.starts_with('/') || value.contains("://")) => "link",
            Some("number") if name == "number" && self.parents.is_empty() && self.values == ["0"] => {
                return Guess::Unknown;
            }
            // Other digits would pass for a real result.
            Some("number") if name.ends_with("asnumber") || self.mostly(is_decimal) => return Guess::Unknown,
            Some("id") if name == "encounter" && self.mostly(|value| !value.contains(char::is_numeric)) => {
                return Guess::Unknown;
            }
            Some("number") if self.has_values() && !self.mostly(is_number) => "id",
            Some(kind) => kind,
            None if self.is_person => "person",
            None if names_person(&name) && self.mostly(|value| !value.contains(' ')) => "id",
            None if last_word_is(&["Id", "ID"]) => "id",
            None if last_word_is(&["No", "Nr"]) && self.mostly(is_number) => "number",
            None if !self.has_values() && name.ends_with("date") && !matches!(&*name, "mandate" | "candidate") => {
                "date"
            }
            None => return guess_date("date", &name, &self.values).unwrap_or(Guess::Unknown),
        };
        Guess::Kind(kind.to_owned())
    }
}
