//! Recognizes the personal values in fields that are removed, because free text may repeat them.

use std::sync::LazyLock;

use regex::Regex;

use crate::dates::{Shift, is_date};
use crate::envelopes::{has_things, is_named_thing, is_type_wrapper};
use crate::field_names::{
    has_fixed_format, is_label_of_item, is_word_for_relative, kind_of_parent, names_own_birthday, personal_kind,
    stem_of,
};
use crate::field_words::{ends_with_word, field_words, has_id_abbreviation};
use crate::json::{Value, is_number};
use crate::keys::KeyVersion;
use crate::known_person::VALUE_CHARS_MIN;
use crate::name_owners::class_of_thing_name;
use crate::ordinary_words::{is_answer, is_remark};
use crate::person_fields::is_name_of_type;
use crate::planner::Planner;
use crate::rules::{Kind, normalize};
use crate::value_classes::ValueClass;

impl Planner<'_> {
    /// Notes the personal values in a field that is removed, because free text may repeat them. `names` are those of the
    /// field and of its parent, which is empty for the person's own object.
    pub(crate) fn note_removed_value(&mut self, value: &Value, names: [&str; 2], person: Option<usize>) {
        let names = match names {
            [wrapper, name] if is_name_of_type(wrapper) => [name, ""],
            names => names,
        };
        let (Some(position), [name, _]) = (person, names) else {
            return;
        };
        match value {
            Value::Scalar(scalar) if scalar.is_boolean() => {}
            Value::Scalar(scalar) => {
                let kind = personal_kind(names)
                    .or_else(|| personal_kind(names.map(stem_of)))
                    .or_else(|| kind_by_ending(name))
                    .or_else(|| {
                        (!scalar.canonical().contains(char::is_numeric)
                            && is_heading_of_name(name)
                            && !is_remark(scalar.canonical()))
                        .then_some(Kind::Name)
                    })
                    .or_else(|| is_named_relative(name, scalar.canonical()).then_some(Kind::Name))
                    .or_else(|| {
                        kind_of_parent(names[1]).filter(|kind| {
                            is_label_of_item(&normalize(name))
                                && (*kind == Kind::Name || is_contact_detail(names[1], scalar.canonical()))
                        })
                    })
                    .or_else(|| {
                        (scalar.canonical().contains(char::is_numeric) && names_own_birthday(name))
                            .then_some(Kind::Date(Shift::Birthday))
                    })
                    .filter(|kind| fits_kind(name, scalar.canonical(), *kind));
                let class = kind.map(|kind| match kind {
                    Kind::Name => {
                        class_of_thing_name(name, names[1], self.keys.version()).unwrap_or(ValueClass::Display)
                    }
                    // Other digits would pass for a real result.
                    Kind::Number
                        if self.keys.version() == KeyVersion::Two && !has_fixed_format(&normalize(stem_of(name))) =>
                    {
                        ValueClass::Alias
                    }
                    Kind::Number => ValueClass::Number,
                    Kind::Date(_) => ValueClass::Birthday,
                    _ => ValueClass::of_alias(name),
                });
                let class = class
                    .or_else(|| looks_like_identifier(name, scalar.canonical()).then(|| ValueClass::of_guess(name)));
                let value = match class {
                    Some(ValueClass::Display) => without_relationship(scalar.canonical()),
                    _ => scalar.canonical().to_owned(),
                };
                self.removed_values.extend(class.map(|class| (position, class, value)));
            }
            Value::Array(items) => items
                .iter()
                .for_each(|item| self.note_removed_value(item, names, person)),
            Value::Object(members)
                if let [(wrapper, value)] = &**members
                    && is_type_wrapper(wrapper) =>
            {
                self.note_removed_value(value, names, person);
            }
            Value::Object(members) => {
                members
                    .iter()
                    .for_each(|(member, value)| self.note_removed_value(value, [member, name], person));
            }
            Value::Null | Value::Unreadable => {}
        }
    }
}

/// Returns a contact's `name` without the "in law" in "Ann Lee (daughter in law)". Notes have those words anywhere.
fn without_relationship(name: &str) -> String {
    static IN_LAW: LazyLock<Regex> =
        LazyLock::new(|| crate::compile(r"(?i-u)\b(?:brother|daughter|father|mother|sister|son)[ -]in[ -]law\b"));
    IN_LAW.replace_all(name, "").into_owned()
}

/// Returns whether the `value` of a removed field is what its `name` suggests, and no answer, result or substance.
fn fits_kind(name: &str, value: &str, kind: Kind) -> bool {
    match kind {
        _ if matches!(value, "" | "NA") => false,
        // No is a surname too.
        Kind::Name => !is_answer(value) || ends_with_word(name, "name"),
        Kind::Number => {
            has_fixed_format(&normalize(name))
                || !(value.contains('.') && is_number(value) || normalize(name) == "casnumber")
        }
        _ => true,
    }
}

/// Returns whether a `value` under a label such as `phone.work` is a number or an address, and no answer like `Do not call`.
fn is_contact_detail(parent: &str, value: &str) -> bool {
    let is_negation = |word: &str| {
        ["no", "not", "never", "don't"]
            .iter()
            .any(|other| word.eq_ignore_ascii_case(other))
    };
    value.contains(|sign: char| sign.is_numeric() || sign == '@')
        || value.contains(' ') && !has_fixed_format(&normalize(parent)) && !value.split(' ').any(is_negation)
}

/// Returns the kind of a removed field such as `Previous Surname` or `Town`, for which no rule is proposed.
fn kind_by_ending(name: &str) -> Option<Kind> {
    const PARTS: &str =
        "billing birth chosen christian family first fore given last legal maiden married middle nick sur";
    /// A drug has such names too.
    const GENERAL_PARTS: [&str; 7] = ["alias", "alternate", "former", "full", "other", "previous", "prior"];
    if [
        "aka",
        "alias",
        "aliases",
        "alsoknownas",
        "knownas",
        "middlenameinitial",
        "nameatbirth",
    ]
    .contains(&&*normalize(name))
    {
        return Some(Kind::Name);
    }
    let name = name.trim_end_matches("(s)").trim_end_matches(['s', 'S']);
    let stem = ends_with_word(name, "name").then(|| &name[..name.len() - "name".len()]);
    let stem = stem.unwrap_or_default().trim_end_matches([' ', '_', '-']);
    // The words in `drug_full_name` must stay in notes.
    let is_of_other = || {
        let words = field_words(name);
        words
            .first()
            .is_some_and(|word| has_things(word) || is_named_thing(word))
    };
    let is_name = PARTS.split(' ').any(|part| ends_with_word(stem, part))
        || GENERAL_PARTS.iter().any(|part| ends_with_word(stem, part)) && !is_of_other();
    // `toxicity` is no place.
    let is_place = || {
        ends_with_word(stem, "street")
            || [
                "postalcode",
                "postal code",
                "postcode",
                "town",
                "place_of_birth",
                "place of birth",
            ]
            .iter()
            .any(|end| ends_with_word(name, end))
            || ["city", "suburb", "village", "zip"]
                .iter()
                .any(|end| ends_with_word(name, end) && field_words(name).last().is_some_and(|word| word == end))
    };
    is_name
        .then_some(Kind::Name)
        .or_else(|| is_place().then_some(Kind::Alias))
}

/// Returns whether a field is like `Last Name (Legal)`, `Familienname` or `spouse_name`.
fn is_heading_of_name(name: &str) -> bool {
    const SURNAMES: &str = "achternaam apellido apellidos cognome familienname familyname famname geburtsname lastname lastnm lstnm \
                            maidenname namefamily namelast namemaiden secondname sname sobrenome surname zuname";
    const ADDITIONS: [&str; 7] = ["", "atbirth", "birth", "current", "legal", "maiden", "previous"];
    let letters = normalize(name);
    let is_surname = |word| letters.strip_prefix(word).is_some_and(|rest| ADDITIONS.contains(&rest));
    let owner = letters.strip_suffix("name").unwrap_or_default();
    SURNAMES.split(' ').any(is_surname)
        || ["emergencycontact", "guarantor", "husband", "nextofkin", "nok", "wife"].contains(&owner)
        || !owner.is_empty() && is_word_for_relative(owner)
}

/// Returns whether a field such as `spouse` has a `value` like "Ann Lee", and no answer such as "Never Married".
fn is_named_relative(name: &str, value: &str) -> bool {
    let is_name = |word: &str| word.starts_with(char::is_uppercase) && !word.contains(char::is_numeric);
    value.contains(' ')
        && value.split(' ').all(is_name)
        && !is_remark(value)
        && ["emergencycontact", "guardian", "nextofkin", "nok", "spouse"].contains(&&*normalize(name))
}

/// Returns whether the value of an unknown field is probably a phone number, an address or a record number.
fn looks_like_identifier(name: &str, value: &str) -> bool {
    const WORDS: [&str; 5] = ["phone", "mobile", "medicalrecord", "addr", "email"];
    /// These words can also be a part of others, or name a result.
    const DOUBTFUL_WORDS: [&str; 6] = ["tel", "cell", "record", "chart", "contact", "member"];
    /// The documents and the schemes that number people.
    const DOCUMENTS: &str =
        "citizen insurance licence license medicaid medicare national nino passport policy tax taxpayer";
    const DOCUMENT_DIGITS_MIN: usize = 4;
    let digit_count = value.bytes().filter(u8::is_ascii_digit).count();
    if digit_count == 0 && !value.contains('@') {
        return false;
    }
    let letters = normalize(name);
    let is_long = digit_count >= 7 && !value.contains([':', '.']);
    let names_number = |word: &str| {
        let ending = letters.rsplit_once(word).map(|(_, ending)| ending);
        ending.is_some_and(|ending| ["no", "nr", "num", "number", "id"].contains(&ending))
    };
    let is_called_number = || {
        let last_word = field_words(name).pop().unwrap_or_default();
        ["no", "nr", "num"].contains(&&*last_word)
    };
    let is_document =
        |word: &str| letters.strip_suffix("id").unwrap_or(&letters).ends_with(word) && !value.contains('.');
    let has_word = (is_long || digit_count >= VALUE_CHARS_MIN && value.starts_with(char::is_alphabetic))
        && is_called_number()
        || is_long && name.ends_with('#')
        || digit_count >= DOCUMENT_DIGITS_MIN
            && DOCUMENTS.split(' ').any(is_document)
            && (letters.ends_with("id") || value.contains(char::is_alphabetic) || is_long)
        || WORDS.iter().any(|word| letters.contains(word))
        || (letters.contains("ssn") || letters.contains("mrn")) && has_id_abbreviation(name)
        || letters.contains("tel") && field_words(name).iter().any(|word| word == "tel")
        || DOUBTFUL_WORDS
            .iter()
            .any(|word| names_number(word) || is_long && (letters.starts_with(word) || letters.ends_with(word)));
    has_word && !is_date(value, None)
}
