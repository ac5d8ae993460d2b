//! Proposes rules from the names and the values of the fields in a sample. It keeps no field that it does not know.

mod field;

use std::collections::{HashMap, HashSet};

use crate::csv::KNOWN_COLUMN_SCORE;
use crate::envelopes::{has_things, is_named_thing, is_type_of_other_range, is_wrapper, unwrapped};
use crate::fhir::{Definition, imitates_resource};
use crate::field_names::{
    DOUBTFUL_PEOPLE, header_score, is_foreign_key, is_other_role, is_role_of_subject, is_subject_of_record,
    is_word_for_people, is_word_for_person, is_word_for_staff, kind_by_name, kind_of_people, names_person,
};
use crate::field_words::has_id_abbreviation;
use crate::json::{Scalar, Value, is_identifier};
use crate::known_person::is_code_or_date;
use crate::name_owners::is_actor;
use crate::ordinary_words::is_answer;
use crate::person_fields::{is_counter, is_named_id, is_renamed_id, key_of_reference, single_id, without_key_word};
use crate::planner::type_name;
use crate::reader::Record;
use crate::record_forms::SampledForms;
use crate::rules::{Rules, normalize};

/// The number of values of each field that are examined.
const VALUES_MAX: usize = 1_000;
const FIELDS_MAX: usize = 2_000;

/// The ids that say whose record it is if the field with a word for people is empty, has a name, or can be a
/// phone number or a clerk.
const RIVALS: &str = "recordid studyid participantid accountno accountnumber accountid chartno chartnumber \
                      medicalrecordno medicalrecordnumber patientnumber hospitalno hospitalnumber nhsno nhsnumber";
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
    /// Whether a value has appeared beside both another name and another birthday, as the id of a family does.
    has_shared_id: bool,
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
        || has_id_abbreviation(name)
        || letters.starts_with("nhs")
        || letters.starts_with("patient") && letters.ends_with("key")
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
                    let is_name = is_column
                        || is_identifier(name)
                        || !is_container
                            && (header_score(name) >= KNOWN_COLUMN_SCORE || name.split('/').all(is_identifier));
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
                // A type such as `user` does not make the author of a page its person.
                let is_author = own_type.is_some()
                    && path
                        .get(..depth)
                        .and_then(<[_]>::last)
                        .is_some_and(|name| is_actor(name));
                if !has_other_role && !is_author {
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
                has_shared_id: false,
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
        let has_own_id = members.iter().any(|(name, _)| name.eq_ignore_ascii_case("id"));
        let scalars = members.iter().filter_map(|(name, value)| match unwrapped(value) {
            _ if has_own_id && is_counter(name, value) => None,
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
        // JSON:API has a person's fields in `attributes`.
        let has_grouped_birthday = members.iter().any(|(name, group)| {
            let is_personal = |(name, _): &(String, Value)| kind_by_name(&normalize(name)) == Some("birthday");
            let is_id = |(name, _): &(String, Value)| is_named_id(name) || names_person(&normalize(name));
            name == "attributes"
                && matches!(group, Value::Object(inner) if inner.iter().any(is_personal) && !inner.iter().any(is_id))
        });
        if is_among_people || !is_thing && (!personal.is_empty() || has_only_doubtful || has_grouped_birthday) {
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
            && !has_grouped_birthday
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
        // JSON can repeat a member.
        let mut seen = HashSet::new();
        positions.retain(|position| seen.insert(*position));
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
            let is_doubtful = |field: &SampleField| {
                field.is_person && ["contact", "contactno", "contactnr", "user"].contains(&&*normalize(&field.name))
            };
            let has_rivals = fields().any(|field| is_unreliable(field) || is_doubtful(field));
            let is_candidate = |position: &&usize| {
                self.fields.get(**position).is_some_and(|field| {
                    let is_own_id = normalize(&field.name) == "id" || is_renamed_id(&field.name);
                    field.is_person || field.is_rival && has_rivals || is_own_id
                })
            };
            PersonQuestion(positions.iter().filter(is_candidate).copied().collect())
        });
        let is_uncertain = |question: &PersonQuestion| {
            let is_shared =
                |field: &SampleField| field.has_shared_id || matches!(field.repetitions, [same, other] if other > same);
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

    /// Returns whether another field beside `field` has one of these `kinds`, going by its name.
    pub fn has_beside(&self, field: &SampleField, kinds: &[&str]) -> bool {
        let mut others = self
            .fields
            .iter()
            .filter(|other| other.parents == field.parents && other.name != field.name);
        others.any(|other| kind_by_name(&normalize(&other.name)).is_some_and(|kind| kinds.contains(&kind)))
    }

    /// Makes no person field of one that is always null in the people's own records, as `user_id` can be.
    pub fn dismiss_empty_people(&mut self) {
        let is_empty = |field: &SampleField| {
            field.is_person
                && !field.is_column
                && !field.has_values()
                && kind_of_people(&field.name) != Some("patient")
                && self.has_beside(field, &["birthday"])
        };
        let dismissals: Vec<bool> = self.fields.iter().map(is_empty).collect();
        for (field, is_dismissed) in self.fields.iter_mut().zip(dismissals) {
            field.is_person &= !is_dismissed;
        }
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
            // Any record can be in a wrapper, so the rule `data.id` would take visits for people, and `person_record` would not apply.
            let wrapper = field.parents.last().filter(|parent| name == "id" && is_wrapper(parent));
            let neighbours = || {
                self.fields
                    .iter()
                    .filter(|other| is_named_id(&other.name) && other.parents.last() == wrapper)
            };
            if wrapper.is_some() && neighbours().any(|other| other.is_person) {
                return field.name.clone();
            }
            // An API returns the same record outside its list.
            let is_among_people = field
                .parents
                .last()
                .is_some_and(|list| list.ends_with('s') && is_word_for_people(&normalize(list)));
            if name == "id"
                && field.is_person
                && is_among_people
                && field.parents.iter().any(|name| name == "_embedded")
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
