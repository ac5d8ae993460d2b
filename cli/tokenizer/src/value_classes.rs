//! The classes into which a person's remembered values fall.

use crate::field_words::ends_with_word;
use crate::name_owners::NamePart;
use crate::rules::Kind;

/// The class of a remembered value. Each class has its own limit, so that the ids of many results displace neither a name nor a
/// record number.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ValueClass {
    Name,
    /// A part of a name. It counts as a `Name`, and is also kept under this class if it has several words.
    NamePart(NamePart),
    /// The `display` of a FHIR reference to the person, or a name that is removed. It may be only a part of their name.
    Display,
    /// A `Display` such as "Low blood pressure", whose words form no full names.
    Phrase,
    /// The name of a place, such as "Oak Care Home". It is remembered as a `Term`, and its unusual words as a `Display`.
    Place,
    /// A name such as "Heart Failure", whose words on their own are ordinary ones.
    Term,
    Alias,
    /// A town, a postal code or a line of a FHIR address, which can be an ordinary word, as Normal and Mobile are.
    Town,
    /// An identifier, with the kind of its field and a checksum of that field's name.
    Id(Kind, u16),
    Number,
    Birthday,
    /// A removed value that only looks like an identifier, with such a checksum. Each row may have another one.
    Guess(u8),
}

/// Returns a number that tells the names of most fields apart.
pub(crate) fn name_checksum(field: &str) -> u16 {
    field.bytes().fold(0, |sum, byte| sum.rotate_left(5) ^ u16::from(byte))
}

impl ValueClass {
    pub(crate) fn is_name(self) -> bool {
        matches!(self, Self::Name | Self::Display | Self::Phrase)
    }

    /// Returns the class for such a value in a field of this name. There are few, so that a person's values stay few too.
    pub(crate) fn of_guess(field: &str) -> Self {
        Self::Guess((name_checksum(field) % 31) as u8)
    }

    /// Returns the class for an address in a field of this name.
    pub(crate) fn of_alias(field: &str) -> Self {
        const TOWN_WORDS: [&str; 10] = [
            "city",
            "town",
            "birthplace",
            "zip",
            "zipcode",
            "zip_code",
            "postcode",
            "postalcode",
            "postal_code",
            "plz",
        ];
        match field == "line" || TOWN_WORDS.iter().any(|word| ends_with_word(field, word)) {
            true => Self::Town,
            false => Self::Alias,
        }
    }
}
