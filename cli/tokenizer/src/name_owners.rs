//! Decides whether a name in a person's record is their own. Only that makes it safe to show their free text.

use crate::envelopes::{NAME_BYTES_MAX, is_wrapper};
use crate::field_names::{has_own_ids, is_other_role, is_word_for_related_person, personal_kind, precedes_person};
use crate::field_words::{ends_with_word, field_words};
use crate::json::Value;
use crate::keys::KeyVersion;
use crate::rules::{Kind, Rules, normalize};
use crate::value_classes::ValueClass;

/// The words for the things and the other people that have names in a record.
const OTHER_OWNERS: [&str; 22] = [
    "drug",
    "medication",
    "product",
    "item",
    "test",
    "procedure",
    "diagnosis",
    "plan",
    "insurer",
    "payer",
    "company",
    "hospital",
    "clinic",
    "facility",
    "organization",
    "provider",
    "practitioner",
    "surgeon",
    "kin",
    "nextofkin",
    "emergencycontact",
    "file",
];
/// The words for staff that say so anywhere in the name of a field.
const STAFF_ROLES: &str = "doctor physician nurse provider practitioner clinician surgeon therapist prescriber attending \
                           referring ordering admitting pcp author ologist iatrist ician dentist pharmacist anesthetist \
                           midwife signedby enteredby orderedby createdby";
/// The same for other people.
const PRIVATE_ROLES: &str = "guarantor guardian caregiver emergency nextofkin spouse mother father";
/// The words with which the name of a field for a person's own name begins.
const OWN_WORDS: &str = "first middle last given family sur maiden full legal preferred display birth nick other former previous \
                         alias common short chosen married official real fore christian second pat pt person bene customer \
                         client member emp mbr cust user contact subject participant student resident child baby infant donor \
                         recipient insured subscriber applicant respondent account your \
                         patient employee beneficiary personal passenger traveler traveller borrower tenant claimant \
                         defendant buyer";
/// The ends of the names of objects that only group a person's own fields.
const GROUPS: [&str; 12] = [
    "name",
    "names",
    "demographics",
    "profile",
    "personal",
    "identity",
    "attributes",
    "properties",
    "fields",
    "data",
    "details",
    "info",
];

/// The part of a person's name that a field has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NamePart {
    Given,
    Middle,
    Family,
}

impl NamePart {
    /// Returns the part that the name of a `field` states, if that is exactly one.
    pub(crate) fn of_field(field: &str) -> Option<Self> {
        let field = normalize(field);
        let has = |words: &[&str]| words.iter().any(|word| field.contains(word));
        let is_short = |name: &str| {
            field
                .strip_suffix(name)
                .is_some_and(|start| start.is_empty() || consists_of_own_words(start))
        };
        if let Some((_, part)) = [("fname", Self::Given), ("mname", Self::Middle), ("lname", Self::Family)]
            .into_iter()
            .find(|(name, _)| is_short(name))
        {
            return Some(part);
        }
        let is_given = has(&["first", "given", "forename", "nickname", "vorname"]) && !has(&["firstsurname"]);
        match (is_given, has(&["last", "family", "surname", "maiden", "nachname"])) {
            (true, false) => Some(Self::Given),
            (false, true) => Some(Self::Family),
            _ => has(&["middle"]).then_some(Self::Middle),
        }
    }
}

fn is_other_owner(word: &str) -> bool {
    OTHER_OWNERS.contains(&word.trim_end_matches('s'))
        || OTHER_OWNERS.contains(&word)
        || is_word_for_related_person(word)
}

/// Returns whether a field such as `doctor_name` says that it has another name than that of its record's person.
pub(crate) fn is_name_of_other(field: &str) -> bool {
    has_unknown_owner(field) || has_other_owner(field)
}

/// Returns the class for the name of a `noun`, if that is a word for a place or a condition.
pub(crate) fn class_for_name_of(noun: &str) -> Option<ValueClass> {
    const PLACES: &str = "carehome clinic department facilities facility home hospital pharmacies pharmacy school ward";
    const CONDITIONS: &str = "allergies allergy condition diagnoses diagnosis problem symptom";
    let is_among = |words: &str| {
        words
            .split(' ')
            .any(|word| word == noun || noun.strip_suffix('s') == Some(word))
    };
    is_among(PLACES)
        .then_some(ValueClass::Place)
        .or(is_among(CONDITIONS).then_some(ValueClass::Term))
}

/// Does the same for a `field` under this `parent`, as in `care_home_name` and `conditions.name`. The sets of earlier
/// releases take those for any other name.
pub(crate) fn class_of_thing_name(field: &str, parent: &str, version: KeyVersion) -> Option<ValueClass> {
    (version == KeyVersion::Two && field.len().max(parent.len()) <= NAME_BYTES_MAX).then_some(())?;
    match &*field_words(field) {
        [.., noun, last] if last == "name" => class_for_name_of(noun),
        [word] if word == "name" => class_for_name_of(field_words(parent).last()?),
        _ => None,
    }
}

/// Returns whether a field is like `dentist_name`, `gp_surname`, `assignee.last_name` or `consultant`, and so names an owner
/// that is not known to be the record's person.
fn has_unknown_owner(field: &str) -> bool {
    const NAME_WORDS: [&str; 6] = ["name", "surname", "forename", "firstname", "lastname", "fullname"];
    const ROLE_ENDINGS: [&str; 6] = ["er", "or", "ist", "ant", "ian", "ee"];
    let is_role = |word: &str| {
        let has_ending = word.len() > 5 && ROLE_ENDINGS.iter().any(|end| word.ends_with(end));
        (has_ending || ["gp", "nok"].contains(&word)) && !consists_of_own_words(word)
    };
    let (parent, name) = field.rsplit_once('.').unwrap_or(("", field));
    let has_owner = match &*field_words(name) {
        [first, .., last] if NAME_WORDS.contains(&&**last) => !consists_of_own_words(first),
        [word] => is_role(word),
        _ => is_actor(name),
    };
    has_owner && personal_kind([field, ""]) != Some(Kind::Name)
        || parent
            .split('.')
            .any(|word| is_actor(word) || is_role(&normalize(word)))
}

/// Returns whether the member `name` only groups the fields of its `parent`, as in `doctor.name.first`, and that may be
/// somebody else than the record's person.
pub(crate) fn groups_fields_of_other(name: &str, parent: &str, version: KeyVersion) -> bool {
    GROUPS.contains(&&*normalize(name))
        && (has_other_owner(parent) || is_actor(parent) || version == KeyVersion::Two && is_unknown_parent(parent))
}

/// Returns whether an item of the `list` is like `{"name": "blood type", "value": "A"}`, so that its name is a label.
pub(crate) fn is_labelled_value(list: &str, members: &[(String, Value)]) -> bool {
    !list.starts_with("name") && members.iter().any(|(name, _)| name == "value")
}

/// Returns whether a member such as `author` or `employee`, inside a person's record, has another person.
pub(crate) fn is_somebody_else(name: &str, rules: &Rules) -> bool {
    is_other_role(name) || precedes_person(name) && !rules.cover_people(name)
}

/// Returns whether nothing says that the names in an object called `parent` are those of its record's person.
pub(crate) fn is_unknown_parent(parent: &str) -> bool {
    let is_own = |word: &String| consists_of_own_words(word) || GROUPS.contains(&word.as_str()) || is_wrapper(word);
    parent.len() > NAME_BYTES_MAX || !field_words(parent).iter().all(is_own)
}

/// Returns whether a list inside a record is like `passengers`, which does not say which of them is the record's person.
pub(crate) fn is_list_of_several(name: &str) -> bool {
    let words = field_words(&name[..name.floor_char_boundary(NAME_BYTES_MAX)]);
    words
        .last()
        .and_then(|word| word.strip_suffix('s'))
        .is_some_and(|word| consists_of_own_words(word) && word != "patient")
}

/// Returns whether `word` is like `patients` or `patfirst`, and not like `pathologist`.
fn consists_of_own_words(word: &str) -> bool {
    let mut rests = OWN_WORDS.split(' ').filter_map(|own| word.strip_prefix(own));
    rests.any(|rest| matches!(rest.trim_end_matches(char::is_numeric), "" | "s") || consists_of_own_words(rest))
}

/// Returns whether a member such as `created_by` or `assignee` has the user who does something.
pub(crate) fn is_actor(name: &str) -> bool {
    name.ends_with("_by")
        || name.ends_with("By")
        || ["assignee", "assigner", "assignedto"].contains(&normalize(name).trim_end_matches('s'))
}

/// Returns whether a person under this name, inside another one's record, has an id from another range.
pub(crate) fn is_role_at_work(name: &str) -> bool {
    let words = field_words(name);
    let is_role = |word: &String| {
        STAFF_ROLES
            .split(' ')
            .any(|role| word.trim_end_matches('s').ends_with(role))
    };
    (is_actor(name) || has_own_ids(name) || words.iter().any(is_role))
        && !words.iter().any(|word| word.starts_with("patient"))
}

/// Returns whether the name of a field has a word for another person or a thing.
pub(crate) fn has_other_owner(field: &str) -> bool {
    let field = normalize(field);
    let mut roles = STAFF_ROLES.split(' ').chain(PRIVATE_ROLES.split(' '));
    if roles.any(|role| field.contains(role)) {
        return true;
    }
    let owner = field.strip_suffix("name").unwrap_or(&field);
    let mut parts = ["first", "last", "full", "given", "family", "display"].into_iter();
    is_other_owner(parts.find_map(|part| owner.strip_suffix(part)).unwrap_or(owner))
}

/// Returns whether an object under `parent`, inside a person's record, may have somebody else's name under the rule for `field`.
pub(crate) fn is_nested_name_of_other(parent: &str, field: &str) -> bool {
    let parent = normalize(parent);
    let is_group = parent.is_empty() || precedes_person(&parent) || GROUPS.iter().any(|end| parent.ends_with(end));
    is_other_owner(&parent)
        || field.eq_ignore_ascii_case("name") && !is_group
        || ends_with_word(field, ".name") && class_for_name_of(&parent).is_some()
}
