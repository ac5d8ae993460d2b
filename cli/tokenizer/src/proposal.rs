//! Proposes rules from the names and the values of the fields in a sample. It keeps no field that it does not know.

use std::collections::{HashMap, HashSet};

use crate::csv::KNOWN_COLUMN_SCORE;
use crate::date_guess::guess_date;
use crate::dates::date_and_time;
use crate::envelopes::{has_things, is_named_thing, is_type_of_other_range, is_wrapper, unwrapped};
use crate::fhir::{Definition, imitates_resource};
use crate::field_names::{
    DOUBTFUL_PEOPLE, has_fixed_format, has_own_text, header_score, is_foreign_key, is_kept_by_accident, is_other_role,
    is_role_of_subject, is_subject_of_record, is_word_for_people, is_word_for_person, is_word_for_relative,
    is_word_for_staff, kind_by_name, kind_of_parent, kind_of_people, may_be_personal_heading, names_own_birthday,
    names_person,
};
use crate::field_words::field_words;
use crate::flattened_columns::is_id_of_role;
use crate::json::{Scalar, Value, is_identifier};
use crate::known_person::is_code_or_date;
use crate::numbers::digits_of;
use crate::ordinary_words::is_answer;
use crate::person_fields::{is_named_id, is_renamed_id, key_of_reference, single_id, without_key_word};
use crate::planner::type_name;
use crate::reader::Record;
use crate::record_forms::SampledForms;
use crate::rules::{FieldPath, Kind, Rule, Rules, normalize};

/// The number of values of each field that are examined.
const VALUES_MAX: usize = 1_000;
const FIELDS_MAX: usize = 2_000;

/// The ids that say whose record it is if the field with a word for people is empty, or has a name.
const RIVALS: &str = "recordid studyid participantid accountno accountnumber accountid chartno chartnumber \
                      medicalrecordno medicalrecordnumber patientnumber";
/// The ends of words that only seem to name an id when they are written in capitals.
const WORDS_WITH_ID: [&str; 7] = ["OID", "PAID", "CAID", "COVID", "VALID", "FLUID", "ACID"];

/// The fields of one or more samples.
#[derive(Default)]
pub struct Sample {
    fields: Vec<SampleField>,
    /// The types that the sample's objects state.
    type_names: HashSet<String>,
    /// The positions of the fields that could say whose record it is, for each form of record that has any.
    candidates: Vec<Vec<usize>>,
    /// Those of these forms that have a birthday.
    forms_with_birthday: HashSet<Vec<usize>>,
    /// The positions of the fields of each name.
    positions: HashMap<String, Vec<usize>>,
    /// For a form of record that has no such candidate: the position of its `id`, and the name of its other id.
    foreign_key: Option<(usize, String)>,
    /// The number of objects with an id that enclose the current value.
    record_depth: usize,
    /// The number of those that have a birthday too.
    person_depth: usize,
    /// The length of the path to the innermost of them, and its `id`.
    innermost_person: Option<(usize, Option<String>)>,
    /// Whether the sample has a FHIR resource.
    pub is_fhir: bool,
    /// Whether a table's first row, which was taken for its header, has an email address.
    pub lacks_header: bool,
    /// The names beside each `id`.
    pub forms: SampledForms,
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
    /// Whether the field is like `insurance.member_id`, and has another id than the person in whose record it is.
    is_in_other_role: bool,
    /// Whether the field is another id beside the only one whose name suggests a person.
    is_rival: bool,
    has_json_numbers: bool,
    empty_count: usize,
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

fn is_email_address(text: &str) -> bool {
    let parts = text.split_once('@').filter(|_| !text.contains(' '));
    parts.is_some_and(|(user, domain)| !user.is_empty() && domain.contains('.') && !domain.starts_with("odata"))
}

/// Returns whether a field of this name may have the id of another record's person, as `visit_id` and `Patient__c` may.
fn may_refer_to_person(name: &str) -> bool {
    let letters = normalize(without_key_word(name));
    let is_in_capitals =
        name.len() > 5 && name.ends_with("ID") && !WORDS_WITH_ID.iter().any(|word| name.ends_with(word));
    is_foreign_key(name)
        || is_in_capitals
        || letters == "pid"
        || name != without_key_word(name) && names_person(&letters)
}

impl Sample {
    /// Adds the fields of a record.
    pub fn add(&mut self, record: &Record) {
        match record {
            Record::Json(value, _) => self.add_value(value, &mut Vec::new(), false),
            Record::Row(columns, cells) => {
                self.lacks_header |= columns.headings.iter().any(|heading| is_email_address(heading));
                let members = columns
                    .names
                    .iter()
                    .cloned()
                    .zip(cells.iter().map(|cell| Value::text(&*cell.text)));
                self.add_value(&Value::Object(members.collect()), &mut Vec::new(), true);
            }
            Record::Verbatim(_) => {}
        }
    }

    fn add_value(&mut self, value: &Value, path: &mut Vec<String>, is_column: bool) {
        let value = unwrapped(value);
        match value {
            Value::Null | Value::Unreadable => self.add_scalar(None, path, is_column),
            Value::Scalar(scalar) => self.add_scalar(Some(scalar), path, is_column),
            Value::Array(items) => items.iter().for_each(|item| self.add_value(item, path, false)),
            Value::Object(members) => {
                // SCIM has a `resourceType` in its `meta`.
                let is_meta = path.last().is_some_and(|name| name == "meta");
                self.is_fhir |=
                    !is_column && !is_meta && Definition::of(value, None).is_some() && !imitates_resource(value);
                let depth = path.len();
                let own_type = type_name(value).filter(|_| !is_column);
                path.extend(own_type.map(str::to_owned));
                self.type_names.extend(own_type.map(str::to_owned));
                // An insurer or a product inside a record has an id and a name too.
                let shares_ids = |name: &String| {
                    is_word_for_person(name) && !is_word_for_staff(name)
                        || self.person_depth == 0
                            && is_role_of_subject(name)
                            && members
                                .iter()
                                .any(|(name, _)| kind_by_name(&normalize(name)) == Some("birthday"))
                };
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
                let own_id = || value.member("id").and_then(single_id).map(str::to_owned);
                let outer_person = is_person.then(|| self.innermost_person.replace((path.len(), own_id())));
                for (name, member) in members {
                    // The names in a map may be values, which must not become rules.
                    let is_container = matches!(unwrapped(member), Value::Object(_) | Value::Array(_));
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
                if let Some(person) = outer_person {
                    self.innermost_person = person;
                }
                let parent = path.last().map_or("", String::as_str);
                self.forms
                    .add(members, parent, has_other_role || is_thing && !is_person, is_column);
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
            // An insurance has its own number for a patient, and a comment has its author's.
            let is_other_id = |(length, id): &(usize, Option<String>)| {
                parents.len() > *length && scalar.map(Scalar::canonical) != id.as_deref()
            };
            let is_inner_role = self.innermost_person.as_ref().is_some_and(is_other_id)
                && matches!(kind_of_people(name), Some("member" | "user" | "contact"))
                && !self.positions.contains_key(name);
            self.positions.entry(name.clone()).or_default().push(position);
            self.fields.push(SampleField {
                name: name.clone(),
                parents: parents.to_vec(),
                is_column,
                is_person: names_person(&normalize(name)) && !is_inner_role,
                has_other_role: self.person_depth > 0 && parents.last().is_some_and(|name| is_other_role(name)),
                is_in_other_role: is_inner_role,
                is_rival: false,
                has_json_numbers: false,
                empty_count: 0,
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
            // Neither a school subject nor the answer in a column `member` is a person.
            let is_word = || value.len() > 1 && value.chars().all(char::is_alphabetic);
            field.is_person &= !(name.eq_ignore_ascii_case("subject") && is_word() && value != "NULL" && value != "NA")
                && !(is_answer(value) && is_word() && is_word_for_people(&normalize(name)));
            let value = if ["NULL", "\\N"].contains(&value) { "" } else { value };
            field.empty_count += usize::from(value.is_empty());
            if field.values.len() < VALUES_MAX && !value.is_empty() {
                field.values.push(value.to_owned());
            }
        }
    }

    /// Notes the members of the object at `path` that could say whose record it is.
    fn add_candidates(&mut self, members: &[(String, Value)], path: &[String], is_thing: bool) {
        let scalars = members.iter().filter_map(|(name, value)| match unwrapped(value) {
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
            // An order has a name such as `#1001`.
            .filter(|(_, name, value)| is_personal(name) && !(name == "name" && is_code_or_date(value)))
            .map(|(.., value)| *value)
            .collect();
        let is_named = |(position, name, _): &&(usize, String, &str)| {
            names_person(name) && self.fields.get(*position).is_some_and(|field| field.is_person)
        };
        let mut candidates: Vec<_> = scalars.iter().filter(is_named).collect();
        let is_doubtful = |name: &str| DOUBTFUL_PEOPLE.iter().any(|word| name.starts_with(word));
        let has_only_doubtful = !candidates.is_empty() && candidates.iter().all(|(_, name, _)| is_doubtful(name));
        let is_among_people = path.last().is_some_and(|name| is_word_for_people(&normalize(name)));
        // A clinic or a drug has an id and a name too.
        let is_named_like_thing =
            |parent: &String| is_type_of_other_range(parent) || has_things(parent) || is_named_thing(parent);
        let is_thing = is_thing
            || path.last().is_some_and(is_named_like_thing)
                && scalars.iter().all(|(_, name, _)| name == "name" || !is_personal(name));
        if is_among_people || !is_thing && (!personal.is_empty() || has_only_doubtful) {
            let is_renamed = |(position, ..): &&(usize, String, &str)| {
                self.fields
                    .get(*position)
                    .is_some_and(|field| is_renamed_id(&field.name))
            };
            candidates.extend(scalars.iter().find(|(_, name, _)| name == "id"));
            candidates.extend(scalars.iter().filter(is_renamed));
        }
        // A test has a name too.
        let has_only_plain_name = matches!(*candidates, [(_, name, _)] if name == "id")
            && !is_among_people
            && scalars.iter().all(|(_, name, _)| name == "name" || !is_personal(name));
        if (candidates.is_empty() || has_only_plain_name) && !is_thing && self.foreign_key.is_none() {
            let own_id = scalars.iter().find(|(_, name, _)| name == "id");
            let is_other_id = |name: &&String| match has_only_plain_name && self.forms_with_birthday.is_empty() {
                true => ["visitid", "encounterid", "orderid", "admissionid", "pid"].contains(&&*normalize(name)),
                false => may_refer_to_person(name),
            };
            // In `"client": {"id": 7}`, the id may be the person's, or not.
            let is_inner_person = |(name, value): &&(String, Value)| {
                !has_only_plain_name && ["client", "user"].contains(&&*normalize(name)) && value.member("id").is_some()
            };
            let scalar_names = members.iter().filter(|(_, value)| !unwrapped(value).is_object());
            let other_id = scalar_names.map(|(name, _)| name).find(is_other_id);
            let other_id = other_id.or_else(|| Some(&members.iter().find(is_inner_person)?.0));
            self.foreign_key = own_id
                .zip(other_id)
                .map(|((position, ..), name)| (*position, name.clone()));
        }
        let has_birthday = scalars
            .iter()
            .any(|(_, name, _)| kind_by_name(name) == Some("birthday"));
        for (position, name, id) in &candidates {
            let Some(field) = self.fields.get_mut(*position) else {
                continue;
            };
            field.is_person |= candidates.len() == 1;
            // In different tables, `id` can mean different things, but no drug has a birthday.
            if name != "id" || has_birthday {
                field.note_person(id, personal.join(" "));
            }
        }
        let mut positions: Vec<usize> = candidates.iter().map(|(position, ..)| *position).collect();
        for (position, name, _) in scalars.iter().filter(|_| candidates.len() == 1) {
            let is_rival = RIVALS.split(' ').any(|rival| rival == name) && !positions.contains(position);
            if let Some(field) = self.fields.get_mut(*position).filter(|_| is_rival) {
                field.is_rival = true;
                positions.push(*position);
            }
        }
        if self.candidates.len() < FIELDS_MAX && has_birthday {
            self.forms_with_birthday.insert(positions.clone());
        }
        if !positions.is_empty() && !self.candidates.contains(&positions) && self.candidates.len() < FIELDS_MAX {
            self.candidates.push(positions);
        }
    }

    /// Returns the forms of records whose person is uncertain: they have several candidates, or one whose values each
    /// appear with different names.
    pub fn person_questions(&self) -> Vec<PersonQuestion> {
        let questions = self.candidates.iter().map(|positions| {
            let fields = || positions.iter().filter_map(|position| self.fields.get(*position));
            let is_unreliable = |field: &SampleField| {
                field.is_person
                    && (3 * field.empty_count > field.values.len() || field.mostly(|value| value.contains([' ', ','])))
            };
            let has_rivals = fields().any(is_unreliable);
            let is_candidate = |position: &&usize| {
                self.fields.get(**position).is_some_and(|field| {
                    let is_own_id = normalize(&field.name) == "id" || is_renamed_id(&field.name);
                    field.is_person || field.is_rival && has_rivals || is_own_id
                })
            };
            PersonQuestion(positions.iter().filter(is_candidate).copied().collect())
        });
        let is_uncertain = |question: &PersonQuestion| {
            let is_shared = |field: &SampleField| matches!(field.repetitions, [same, other] if other > same);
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

    /// Returns the field such as `patient_id` by which a further table refers to the people whom `rules` know by their `id`.
    /// The table's own `id` is then that of a drug or an order.
    pub fn reference_to_people(&self, question: &PersonQuestion, rules: &Rules) -> Option<&SampleField> {
        let is_reference = |field: &SampleField| {
            normalize(&field.name)
                .strip_suffix("id")
                .is_some_and(is_subject_of_record)
                && field.rule(rules).is_none()
        };
        let mut forms = self.forms_with_birthday.iter();
        let has_birthday = forms.any(|form| question.0.iter().all(|position| form.contains(position)));
        let (references, others): (Vec<_>, Vec<_>) =
            self.candidates_of(question).partition(|field| is_reference(field));
        match (&*references, &*others) {
            ([reference], [id]) if id.rule(rules)?.is_plain_person_id() && !has_birthday => Some(*reference),
            _ => None,
        }
    }

    /// Returns whether the records in `question` have a name or a birthday.
    pub fn describes_people(&self, question: &PersonQuestion) -> bool {
        let is_personal =
            |field: &SampleField| matches!(kind_by_name(&normalize(&field.name)), Some("name" | "birthday"));
        let first = self.candidates_of(question).next();
        first.is_some_and(|first| {
            self.fields
                .iter()
                .any(|field| field.parents == first.parents && is_personal(field))
        })
    }

    /// Returns whether the people have records of their own in the sample, whose only candidate is an `id`.
    pub fn has_table_of_people(&self) -> bool {
        let is_id = |position: usize| self.fields.get(position).is_some_and(|field| is_named_id(&field.name));
        self.candidates
            .iter()
            .any(|form| matches!(**form, [position] if is_id(position)))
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

    /// Takes a field such as `user_id` for a person's if the people are `users`, and `patient_uuid` if `rules` know them by
    /// their `uuid`.
    pub fn mark_references_to_people(&mut self, rules: &Rules) {
        let has_own_id = |field: &&SampleField| {
            is_named_id(&field.name) && field.is_person && !field.has_other_role && field.parents.len() <= 2
        };
        let lists = self
            .fields
            .iter()
            .filter(has_own_id)
            .filter_map(|field| field.parents.last());
        let lists = lists.filter(|list| list.ends_with('s') && is_word_for_people(&normalize(list)));
        let references: HashSet<String> = lists.map(|list| normalize(list.trim_end_matches('s')) + "id").collect();
        for field in self.fields.iter_mut().filter(|field| !field.is_in_other_role) {
            field.is_person |= references.contains(&normalize(&field.name))
                || key_of_reference(&field.name).is_some_and(|key| rules.name_person(&key));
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
                matches!(guess, Guess::Kind(guessed) if guessed == kind)
                    && field.has_only_integers()
                    && field.has_values()
            };
            // The rule for a person's `id` makes integers of the ids of visits too.
            let makes_integers = |field: &SampleField, guess: &Guess| {
                is_named_id(&field.name) && matches!(guess, Guess::Kind(guessed) if guessed == "person integer")
            };
            let mut pairs = self.fields.iter().zip(&guesses);
            if pairs.any(|(field, guess)| {
                field.has_json_numbers && is_integer(field, guess) || makes_integers(field, guess)
            }) {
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
            // Any record can be in a wrapper, and the rule `node.id` would also match Relay's `nodeId`.
            let wrapper = field.parents.last().filter(|parent| name == "id" && is_wrapper(parent));
            let neighbours = || {
                self.fields
                    .iter()
                    .filter(|other| is_named_id(&other.name) && other.parents.last() == wrapper)
            };
            if wrapper.is_some_and(|wrapper| wrapper == "node" || neighbours().any(|other| !other.is_person))
                && neighbours().any(|other| other.is_person)
            {
                return field.name.clone();
            }
            let needs_parent = is_person_id
                || field.is_in_other_role
                || field.is_wrapped_birthday()
                || self.fields.iter().zip(&guesses).any(differs);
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

    /// Returns whether `rule` removes an object around this field.
    pub fn is_removed_with_parent(&self, rule: &Rule, rules: &Rules) -> bool {
        let mut path = FieldPath::default();
        let has_rule = |name: &String| {
            path.push(name);
            rules.for_path(&path).is_some_and(|other| other.field == rule.field)
        };
        rule.kind == Kind::Remove && self.parents.iter().any(has_rule)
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
        let is_column_of_role =
            self.is_column && self.name.to_lowercase().ends_with(".id") && is_id_of_role(&self.name);
        !self.is_person && (is_named_id(&self.name) && is_staff || is_column_of_role)
    }

    /// Returns whether the field is like `manager_id` or `mother_id`, and so may have the id of another of the people.
    pub fn may_refer_to_other_person(&self) -> bool {
        let words = field_words(&self.name);
        let is_role = |word: &String| ["manager", "supervisor"].contains(&&**word) || is_word_for_relative(word);
        words.len() > 1 && words.first().is_some_and(is_role) && is_foreign_key(&self.name)
    }

    /// Returns whether `rule` keeps this personal field only because of its last word, as `code` does for `postal.code`.
    pub fn is_kept_by_accident(&self, rule: &Rule) -> bool {
        is_kept_by_accident(&self.qualified_name(), rule)
    }

    /// Notes that a record has `id` in this field, and these names and birthdays.
    fn note_person(&mut self, id: &str, description: String) {
        let [same, other] = &mut self.repetitions;
        let is_within =
            |part: &str, whole: &str| part.split(' ').all(|word| whole.split(' ').any(|other| other == word));
        match self.people.get(id) {
            _ if id.is_empty() || description.is_empty() => {}
            // Only one of two tables may have the birthday.
            Some(first) if is_within(first, &description) || is_within(&description, first) => *same += 1,
            Some(_) => *other += 1,
            None if self.people.len() < VALUES_MAX => drop(self.people.insert(id.to_owned(), description)),
            None => {}
        }
    }

    /// Returns whether the sample has a value for this field.
    pub fn has_values(&self) -> bool {
        !self.values.is_empty()
    }

    /// Returns whether all values of this field consist of digits.
    pub fn has_only_integers(&self) -> bool {
        self.values
            .iter()
            .all(|value| value.bytes().all(|byte| byte.is_ascii_digit()))
    }

    /// Returns whether many records have the same day in a field whose normalized `name` says that a program has set it.
    fn has_day_of_export(&self, name: &str) -> bool {
        const RECORDS_MIN: usize = 20;
        const WORDS: &str = "asof creat export extract import insert load modified snapshot sync update";
        let mut days = self
            .values
            .iter()
            .map(|value| date_and_time(value).map_or(&**value, |(_, time)| &value[..value.len() - time.len()]));
        // Rails gives this day to a time without one.
        let is_only_time = |value: &String| value.starts_with("2000-01-01T");
        name.contains("time") && self.has_values() && self.values.iter().all(is_only_time)
            || self.values.len() >= RECORDS_MIN
                && WORDS.split(' ').any(|word| name.contains(word))
                && days.next().is_some_and(|first| days.all(|day| day == first))
    }

    /// Returns whether the field is like `dob.date`, as PHP writes it.
    fn is_wrapped_birthday(&self) -> bool {
        let is_birthday = |parent: &String| kind_by_name(&normalize(parent)) == Some("birthday");
        self.parents.last().is_some_and(is_birthday)
            && ["date", "value", "iso", "string"].contains(&&*normalize(&self.name))
    }

    fn mostly(&self, is_match: impl Fn(&str) -> bool) -> bool {
        2 * self.values.iter().filter(|value| is_match(value)).count() > self.values.len()
    }

    fn guess(&self) -> Guess {
        // A rule would store such a heading, and let it pass.
        if self.is_column && may_be_personal_heading(&self.name) {
            return Guess::Unknown;
        }
        let name = normalize(&self.name);
        let is_number = |value: &str| {
            !value.contains(char::is_alphabetic) && (5..20).contains(&digits_of(value).trim_start_matches('0').len())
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
            _ if self.is_person && (self.is_rival || key_of_reference(&self.name).is_some()) => "person",
            // Such a rule would show `ssn.code` or `address.text`.
            Some("keep" | "text")
                if matches!(&*name, "code" | "text" | "description")
                    && self.parents.last().is_some_and(|parent| {
                        kind_of_parent(parent).is_some() && !has_own_text(&normalize(parent))
                    }) =>
            {
                return Guess::Unknown;
            }
            None if self.is_wrapped_birthday() => {
                return guess_date("birthday", &self.name, &self.values).unwrap_or(Guess::Unknown);
            }
            // A `birth_day` can stand beside a `birth_month`.
            Some("birthday") if self.mostly(|value| value.len() <= 2) => return Guess::Unknown,
            Some("birthday") => {
                return guess_date("birthday", &self.name, &self.values).unwrap_or(Guess::Kind("birthday".to_owned()));
            }
            // A link keeps its host, which can be a name.
            Some("link") if ["website", "homepage", "blog"].iter().any(|word| name.contains(word)) => "id",
            // A page has links and a number under names that a person's fields have too.
            Some("name") if self.mostly(|value| value.starts_with('/') || value.contains("://")) => "link",
            Some("number") if name == "number" && self.parents.is_empty() && self.values == ["0"] => {
                return Guess::Unknown;
            }
            // Other digits would pass for a real result.
            Some("number") if name.ends_with("asnumber") || self.mostly(is_decimal) => return Guess::Unknown,
            // These are also ways to pay.
            Some("number") if ["card", "mobile"].contains(&&*name) && self.mostly(|value| value.len() < 7) => {
                return Guess::Unknown;
            }
            Some("id") if name.ends_with("mail") && self.mostly(is_answer) => return Guess::Unknown,
            Some("id") if name == "encounter" && self.mostly(|value| !value.contains(char::is_numeric)) => {
                return Guess::Unknown;
            }
            Some("number") if self.has_values() && !self.mostly(is_number) || !has_fixed_format(&name) => "id",
            // A cursor can have the id of the last person on its page.
            Some("keep")
                if matches!(&*name, "offset" | "page") && self.mostly(|value| value.contains(char::is_alphabetic)) =>
            {
                "id"
            }
            Some("keep") if self.mostly(|value| value.contains('@')) => "id",
            // A column `paid` can have the day. Beside moved dates, it would reveal the shift.
            Some("keep")
                if matches!(&*name, "paid" | "done" | "active")
                    && self.mostly(|value| value.len() >= "20260301".len())
                    && let Some(guess) = guess_date("date", "date", &self.values) =>
            {
                // A bare number can be an amount too.
                return if self.has_only_integers() {
                    Guess::Unknown
                } else {
                    guess
                };
            }
            Some("keep")
                if self.mostly(|value| value.len() >= "1/1/2026".len() && value.contains(['-', '/', '.', ' ']))
                    && let Some(guess) = guess_date("date", &self.name, &self.values) =>
            {
                return guess;
            }
            // A drug was given, or a visit was the first.
            Some("name") if self.is_column && self.mostly(is_answer) => return Guess::Unknown,
            Some("name") if name == "given" && self.values.iter().any(|value| value.eq_ignore_ascii_case("yes")) => {
                return Guess::Unknown;
            }
            // A vaccine was given on that day, and a pedigree numbers its families.
            Some("name") if self.mostly(is_code_or_date) => {
                return guess_date("date", &self.name, &self.values).unwrap_or(Guess::Kind("id".to_owned()));
            }
            Some(kind) => kind,
            None if self.is_person => "person",
            None if is_word_for_people(&name) && self.mostly(is_answer) => return Guess::Unknown,
            None if name == "subject" && !self.mostly(|value| value.contains(char::is_numeric)) => {
                return Guess::Unknown;
            }
            None if names_person(&name) && self.mostly(|value| !value.contains(' ')) => "id",
            None if name == "patient" && self.has_values() => "name",
            None if last_word_is(&["Id", "ID"]) => "id",
            None if last_word_is(&["No", "Nr"]) && self.mostly(is_number) => match has_fixed_format(&name) {
                true => "number",
                false => "id",
            },
            None if !self.has_values() && name.ends_with("date") && !matches!(&*name, "mandate" | "candidate") => {
                "date"
            }
            None if names_own_birthday(&self.name)
                && let Some(guess) = guess_date("birthday", &self.name, &self.values) =>
            {
                return guess;
            }
            // The day of an export would reveal how far each person's dates are moved.
            None if self.has_day_of_export(&name) => return Guess::Unknown,
            None => return guess_date("date", &self.name, &self.values).unwrap_or(Guess::Unknown),
        };
        Guess::Kind(kind.to_owned())
    }
}
