//! The remembered values of one person, and the forms in which they identify that person outside their record.

use std::sync::Arc;

use unicode_normalization::UnicodeNormalization as _;

use crate::keys::Person;
use crate::name_owners::NamePart;
use crate::numbers::{digits_of, without_country_code};
use crate::ordinary_words::{CONNECTIVES, PARTICLES, TITLES, has_word_of_name, is_description, is_placeholder};
use crate::person_ids::is_person_id;
use crate::rules::Kind;
use crate::text::{Replacement, fold, is_unspaced, words};
use crate::units::without_dose;
use crate::value_classes::ValueClass;
use crate::value_forms::other_spellings;

/// The number of values of each class that are remembered for one person.
const VALUES_MAX: usize = 256;
/// The number of the first such values that later ones never displace, because they are from the person's own record.
const LASTING_VALUES: usize = 16;
const GUESSES_MAX: usize = 8;
const VALUE_BYTES_MAX: usize = 1024;
/// The fewest characters that a value other than a name must have. Shorter ones would match ordinary text.
pub(crate) const VALUE_CHARS_MIN: usize = 5;
/// The number of a person's name words from which full names are formed.
pub(crate) const NAME_WORDS_MAX: usize = 8;
/// The length from which a full name without a space is unlikely to be an ordinary word.
const JOINED_NAME_BYTES_MIN: usize = 9;
/// The most words that a `display` has if it is only a name, and not a description.
const DISPLAY_WORDS_MAX: usize = 6;
/// The most digits that a postal code has.
const POSTAL_DIGITS_MAX: usize = 6;
/// The fewest digits with which a number is also found without its punctuation.
pub(crate) const BARE_DIGITS_MIN: usize = 9;

/// What is remembered of one person.
#[derive(Default)]
pub(crate) struct KnownPerson {
    /// The person, unless the values were outside any record, as those of a FHIR practitioner are.
    pub(crate) person: Option<Arc<Person>>,
    /// The values, in folded form and oldest first.
    pub(crate) values: Vec<(ValueClass, String)>,
    pub(crate) has_given_name: bool,
    pub(crate) has_family_name: bool,
    /// Whether there were too many names, as when all guests of a shop have one id, or one was damaged.
    pub(crate) has_lost_name: bool,
    /// Whether the person was erased or denied.
    pub(crate) is_withheld: bool,
}

impl KnownPerson {
    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        let names = self.values.iter().filter(|(class, _)| *class == ValueClass::Name);
        names.map(|(_, name)| name.as_str())
    }

    pub(crate) fn birthdays(&self) -> impl Iterator<Item = &str> {
        let birthdays = self.values.iter().filter(|(class, _)| *class == ValueClass::Birthday);
        birthdays.map(|(_, birthday)| birthday.as_str())
    }

    pub(crate) fn replacement(&self, class: ValueClass) -> Replacement {
        match class {
            ValueClass::Number => Replacement::Field(Kind::Number, None),
            _ => Replacement::Field(Kind::Alias, self.person.clone()),
        }
    }

    /// Returns the significant digits of the latest long numbers, with and without a country code, if `text` could have one.
    pub(crate) fn long_numbers(&self, text: &str) -> Vec<String> {
        const NUMBERS_MAX: usize = 16;
        let mut numbers = Vec::new();
        if text
            .bytes()
            .filter(u8::is_ascii_digit)
            .nth(BARE_DIGITS_MIN - 1)
            .is_none()
        {
            return numbers;
        }
        let values = self.values.iter().rev().filter(|(class, value)| {
            *class == ValueClass::Number || *class == ValueClass::Alias && value.starts_with('+')
        });
        for (_, value) in values.take(NUMBERS_MAX) {
            let digits = digits_of(value);
            // A country code can also follow `00`, or stand alone before ten or more digits.
            let international = digits.trim_start_matches('0');
            let has_code =
                value.starts_with('+') || value.starts_with("00") || (11..=13).contains(&international.len());
            let national = without_country_code(international).filter(|_| has_code);
            let forms = national.chain([&*digits]).map(|digits| digits.trim_start_matches('0'));
            numbers.extend(
                forms
                    .filter(|digits| digits.len() >= BARE_DIGITS_MIN)
                    .map(str::to_owned),
            );
        }
        numbers
    }

    /// Adds a value, and returns whether it is new.
    pub(crate) fn add(&mut self, class: ValueClass, value: &str) -> bool {
        if !class.is_name() && value.chars().nth(VALUE_CHARS_MIN - 1).is_none() {
            return false;
        }
        let value = &value[..value.floor_char_boundary(VALUE_BYTES_MAX)];
        // Texts are searched in composed form.
        let entry = match value.is_ascii() {
            true => (class, fold(value)),
            false => (class, fold(&value.nfc().collect::<String>())),
        };
        if !entry.1.contains(char::is_alphanumeric) || self.values.contains(&entry) {
            return false;
        }
        if is_placeholder(&entry.1, class == ValueClass::Name) || ["N/A", "NMN", "NMI", "NaT"].contains(&value) {
            return false;
        }
        self.has_lost_name |= class == ValueClass::Name && has_lost_letter(value);
        let (count_max, lasting_count) = match class {
            ValueClass::Guess(_) => (GUESSES_MAX, 0),
            _ => (VALUES_MAX, LASTING_VALUES),
        };
        let mut positions = (0..).zip(&self.values).filter(|(_, (other, _))| *other == class);
        if positions.clone().count() >= count_max
            && let Some((oldest, _)) = positions.nth(lasting_count)
        {
            self.values.remove(oldest);
            self.has_lost_name |= class == ValueClass::Name;
        }
        self.values.push(entry);
        true
    }

    /// Notes that a field for this `part` of a name, or for the whole, has had `name`, unless that was a placeholder.
    pub(crate) fn note_name_part(&mut self, part: Option<NamePart>, name: &str, is_new: bool) {
        if let Some(part) = part.filter(|_| name.contains([' ', '-'])) {
            self.add(ValueClass::NamePart(part), name);
        }
        let lacks_surname = || {
            [" nan", " NULL", " null", " None", " undefined"]
                .iter()
                .any(|marker| name.ends_with(marker))
        };
        let is_whole = || name.contains([' ', ',', '^']) && !lacks_surname() || name.contains(is_unspaced);
        let is_complete = self.has_given_name && self.has_family_name;
        if is_complete || is_marker(name) || !is_new && !self.names().any(|known| known == fold(name)) {
            return;
        }
        self.has_given_name |= part.is_none_or(|part| part == NamePart::Given);
        self.has_family_name |= part.map_or_else(is_whole, |part| part == NamePart::Family && !is_initial(name));
    }

    /// Returns whether a folded `name` of several words is from a field for surnames.
    pub(crate) fn is_surname(&self, name: &str) -> bool {
        let mut values = self.values.iter();
        values.any(|(class, value)| *class == ValueClass::NamePart(NamePart::Family) && value == name)
    }

    /// Returns whether `name` has only the words of a first name or a surname, which other people can share.
    pub(crate) fn is_only_one_part(&self, name: &str) -> bool {
        let mut parts = self
            .values
            .iter()
            .filter(|(class, _)| matches!(class, ValueClass::NamePart(_)));
        parts.any(|(_, part)| {
            let is_within = |name: &str| words(name).all(|word| words(part).any(|own| own == word));
            is_within(&fold(name)) && !self.names().all(is_within)
        })
    }

    /// Returns the values that identify this person even outside their record. A single word of a name does not.
    pub(crate) fn distinctive_values(&self) -> Vec<(ValueClass, String)> {
        let is_distinctive = |(class, value): &&(ValueClass, String)| match class {
            ValueClass::Name | ValueClass::Display | ValueClass::Phrase | ValueClass::Place | ValueClass::Term => {
                words(value).nth(1).is_some() || words(value).any(|word| word.contains(is_unspaced))
            }
            // It may be another person's stand-in.
            ValueClass::Birthday => false,
            ValueClass::NamePart(_) => false,
            // A postal code alone is more often an amount or the code of a procedure.
            ValueClass::Town if value.bytes().all(|byte| byte.is_ascii_digit()) => value.len() > POSTAL_DIGITS_MAX,
            ValueClass::Town => !value.chars().all(|sign| sign.is_ascii_alphabetic()),
            ValueClass::Alias | ValueClass::Id(..) | ValueClass::Number | ValueClass::Guess(_) => true,
        };
        let mut values: Vec<_> = self.values.iter().filter(is_distinctive).cloned().collect();
        let mut parts: Vec<&str> = Vec::new();
        let names = || {
            self.values.iter().filter(|(class, name)| {
                *class == ValueClass::Name || *class == ValueClass::Display && words(name).count() <= DISPLAY_WORDS_MAX
            })
        };
        let whole_parts = names()
            .flat_map(|(_, name)| without_dose(name).split([' ', ',']))
            .filter(|part| !TITLES.contains(&part.trim_end_matches('.')));
        let all_parts: Vec<&str> = whole_parts
            .filter(|part| !is_initial(part) && !CONNECTIVES.contains(part))
            .collect();
        for part in all_parts
            .iter()
            .copied()
            .chain(self.names().map(without_dose).flat_map(words))
        {
            if parts.len() < NAME_WORDS_MAX && !is_initial(part) && !parts.contains(&part) {
                parts.push(part);
            }
        }
        let pairs = parts
            .iter()
            .flat_map(|first| parts.iter().map(move |second| [*first, *second]));
        // Among many names, as those of relatives and drugs, only neighbouring words form a full name.
        let later_parts = all_parts.windows(3).skip(NAME_WORDS_MAX - 2).rev().take(VALUES_MAX);
        let later_pairs = later_parts.filter_map(|words| <[&str; 3]>::try_from(words).ok());
        let later_pairs = later_pairs
            .flat_map(|[first, second, last]| [[first, last], [last, first], [second, last], [last, second]]);
        for [first, second] in pairs.chain(later_pairs).filter(|[first, second]| first != second) {
            values.push((ValueClass::Name, format!("{first} {second}")));
            values.extend(
                first
                    .contains(is_unspaced)
                    .then(|| (ValueClass::Name, [first, second].concat())),
            );
        }
        // In Ó Briain, the first word is no initial.
        for (_, surname) in self
            .values
            .iter()
            .filter(|(class, _)| *class == ValueClass::NamePart(NamePart::Family))
        {
            let first_part = parts
                .first()
                .filter(|_| surname.split(' ').next().is_some_and(is_initial));
            values.extend(first_part.map(|given| (ValueClass::Name, format!("{given} {surname}"))));
        }
        // Yang Yang and Minji O have only one such part.
        if let [part] = *parts
            && self.has_given_name
        {
            let letters = self
                .names()
                .filter(|name| is_initial(name) && !["a", "i"].contains(name));
            let others = letters.chain(self.has_family_name.then_some(part));
            let full_names = others.flat_map(|other| [format!("{part} {other}"), format!("{other} {part}")]);
            values.extend(full_names.map(|name| (ValueClass::Name, name)));
        }
        // Small words on their own are ordinary text, unless they are the whole name, as Van Le is.
        if parts.iter().any(|part| !PARTICLES.contains(part)) {
            values.retain(|(_, value)| !value.split(' ').all(|word| PARTICLES.contains(&word)));
        }
        values.retain(|(_, value)| !is_description(value));
        // A file can be named after a person.
        if let [first, .., last] = *parts
            && first.len() + last.len() >= JOINED_NAME_BYTES_MIN
        {
            values.extend([[first, last], [last, first]].map(|words| (ValueClass::Name, words.concat())));
        }
        let spellings: Vec<_> = values.iter().flat_map(other_spellings).collect();
        values.extend(spellings);
        values
    }
}

/// Returns whether a field for names has something like `F12` or `2026-03-01`.
pub(crate) fn is_code_or_date(name: &str) -> bool {
    name.contains(char::is_numeric) && name.matches(char::is_alphabetic).nth(2).is_none()
}

/// Returns whether a field for a name has `#N/A`, a number or an email address. Nan and Null are names.
fn is_marker(name: &str) -> bool {
    let mut signs = name.chars();
    let is_word = signs.next().is_some_and(char::is_uppercase) && signs.all(char::is_lowercase);
    let is_name = || is_person_id(name) && has_word_of_name(&fold(name)) && !is_code_or_date(name);
    !(is_word && name != "Undefined" || name == "NA" || is_name())
}

pub(crate) fn is_initial(name: &str) -> bool {
    name.trim_end_matches('.').chars().nth(1).is_none() && !name.contains(is_unspaced)
}

/// Returns whether `name` is like `Mu?oz`, because a program could not encode one of its letters.
fn has_lost_letter(name: &str) -> bool {
    let mut marks = name.match_indices(['?', '\u{fffd}']);
    marks.any(|(start, mark)| {
        name[..start].ends_with(char::is_alphabetic) && !name[start..].starts_with("?)")
            || name[start + mark.len()..].starts_with(char::is_alphabetic)
    })
}
