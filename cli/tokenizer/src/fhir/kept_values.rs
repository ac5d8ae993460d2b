//! Finds the numbers, codes and URLs that FHIR's rules would keep, although they have a patient's id or date.

use std::sync::Arc;

use crate::dates::find_iso_dates;
use crate::document::Field;
use crate::field_words::field_words;
use crate::json::Scalar;
use crate::keys::{Person, PersonToken};
use crate::rules::Kind;
use crate::stand_ins::{COUNTER_DIGITS_MAX, StandInWriter};

/// The length from which no published URL has anybody's id by chance.
const DISTINCTIVE_BYTES_MIN: usize = 9;

impl StandInWriter<'_> {
    /// Returns whether `field` has a value of its `person`, or without one, of a patient whom a conditional reference selects.
    pub(crate) fn is_known_number(&self, field: &Field, person: Option<&Arc<Person>>) -> bool {
        match person {
            Some(person) => self.is_number_of(field, person.token()),
            None => {
                let (patients, _) = self.other_patients(field, None);
                patients.into_iter().any(|patient| self.is_number_of(field, patient))
            }
        }
    }

    /// Returns whether `field` has a long id or a phone number of `person`: as a JSON number, as in a form's answer, or in a
    /// hospital's own code.
    fn is_number_of(&self, field: &Field, person: PersonToken) -> bool {
        let value = field.value.canonical();
        let may_have_value = match field.value {
            Scalar::Literal(_) => value.bytes().all(|byte| byte.is_ascii_digit()),
            Scalar::Text(_) => is_local_code(field),
        };
        // Capitals can set the words of a name apart, as in `LetterAnnJones`.
        let has_name_in_words = || {
            value.contains(char::is_lowercase)
                && value.contains(char::is_uppercase)
                && self.has_known_value(&field_words(value).join(" "), person)
        };
        // The tag of an import can be its day, which would reveal the shift.
        is_long_local_code(field) && find_iso_dates(value).next().is_some()
            || may_have_value
                && value.len() >= COUNTER_DIGITS_MAX
                && (self.has_known_value(value, person) || has_name_in_words())
    }

    /// Returns whether `text` has an id, a number or two words of a name of `person`.
    pub(crate) fn has_known_value(&self, text: &str, person: PersonToken) -> bool {
        let known_values = &self.tokenizer.known_values;
        !known_values.find_for_person(person, text, Kind::Term).is_empty()
    }

    /// Returns whether `field` has such a code, and the numbers of `person` may have been forgotten.
    pub(crate) fn may_be_forgotten_number(&self, field: &Field, person: &Person) -> bool {
        let known_values = &self.tokenizer.known_values;
        known_values.has_forgotten() && is_long_local_code(field) && !known_values.has_name(person.token())
    }

    /// Returns whether `field` has a URL with a known value of `person`, or without one, with a long id of anybody.
    pub(crate) fn has_id_in_url(&mut self, field: &Field, person: Option<&Arc<Person>>) -> bool {
        // The query of a canonical URL gets a token anyway.
        let parts = field
            .value
            .canonical()
            .split_once('?')
            .filter(|_| field.kind == Kind::Canonical);
        let url = parts.map_or(field.value.canonical(), |(address, _)| address);
        if !(url.contains('/') || url.starts_with("urn:")) || !may_have_id_in_url(url) {
            return false;
        }
        let known_values = &mut self.tokenizer.known_values;
        // A definition can be called `diabetes-2024`, like a patient's plan that follows it.
        let is_distinctive = |part: &str| {
            part.len() >= DISTINCTIVE_BYTES_MIN && may_be_id(part) && !(field.rule.field == "url" && has_word(part))
        };
        match person {
            Some(person) => self.has_known_value(url, person.token()),
            None if !url.split(['/', ':', '?', '&', '=', '|']).any(is_distinctive) => false,
            None => match known_values.prepare_for_anyone() {
                Ok(()) => known_values
                    .find_for_anyone(url)
                    .into_iter()
                    .any(|found| is_distinctive(&url[found.range])),
                // If the values are too many to be searched, any of them may be in it.
                Err(_) => true,
            },
        }
    }
}

fn is_local_code(field: &Field) -> bool {
    field.has_local_code && field.rule.field == "code"
}

/// Returns whether `field` has a hospital's own code that could be a record number, an email address or the name of a file.
fn is_long_local_code(field: &Field) -> bool {
    let value = field.value.canonical();
    is_local_code(field)
        && value.len() >= COUNTER_DIGITS_MAX
        && value.contains(|sign: char| sign.is_numeric() || "@_. ".contains(sign))
}

/// Returns whether a URL has a query, or a part with a digit that may be an id. An OID has none, and neither has HL7.
pub(crate) fn may_have_id_in_url(url: &str) -> bool {
    let (host, path) = url
        .split_once("://")
        .map_or(("", url), |(_, rest)| rest.split_once('/').unwrap_or((rest, "")));
    url.contains('?')
        || !["hl7.org", "terminology.hl7.org"].contains(&host) && path.split(['/', ':', '|']).any(may_be_id)
}

fn may_be_id(part: &str) -> bool {
    let is_oid = part.contains('.') && !part.contains(char::is_alphabetic);
    part.len() > "v4.0".len() && part.contains(char::is_numeric) && !part.contains('/') && !is_oid
}

fn has_word(id: &str) -> bool {
    let is_word = |part: &str| part.len() > 4 && part.bytes().all(|byte| byte.is_ascii_lowercase());
    id.split(['-', '.', '_']).any(is_word)
}
