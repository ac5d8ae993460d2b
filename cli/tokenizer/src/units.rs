//! Recognizes the units of doses and results. The number before one is a quantity, and neither an id nor a name.

use std::ops::Range;
use std::sync::LazyLock;

use regex::Regex;

/// The units that mean nothing else, as a regular expression.
const CERTAIN_UNITS: &str = "[mµnk]g|mcg|[mµd][lL]|k?[hH]z|IU|iu|[uU]nits|mm[hH]g|mmol|m[eE]q|kcal|[mc]m";
/// The units that could also be abbreviations, as in "CC: pain".
const SHORT_UNITS: &str = "U|IE|g|pg|cc|cells|unit";

/// Returns whether `text` begins with a unit that means nothing else.
pub(crate) fn starts_with_unit(text: &str) -> bool {
    static UNIT: LazyLock<Regex> = LazyLock::new(|| crate::compile(&format!(r"^ ?(?:{CERTAIN_UNITS})(?-u:\b)")));
    UNIT.is_match(text)
}

/// Returns whether the word at `range` is the unit in `5 ng` or `ng/mL`, although Ng is a surname too.
pub(crate) fn is_unit(text: &str, range: &Range<usize>) -> bool {
    let (before, word, after) = (&text[..range.start], &text[range.clone()], &text[range.end..]);
    let is_denominator = |rest: &str| {
        let next_word = rest
            .split(|sign: char| !sign.is_alphabetic())
            .next()
            .unwrap_or_default();
        starts_with_unit(rest.trim_start_matches(char::is_numeric))
            || ["L", "d", "day", "g", "h", "hr", "l", "min"].contains(&next_word)
    };
    let has_quantity = before.strip_suffix(' ').unwrap_or(before).ends_with(char::is_numeric)
        || after.strip_prefix('/').is_some_and(is_denominator);
    has_quantity && word.chars().all(char::is_alphabetic) && starts_with_unit(word)
}

/// Returns whether `text` is like `10mg`.
pub(crate) fn is_dose(text: &str) -> bool {
    let unit = text.trim_start_matches(char::is_numeric);
    unit.len() < text.len() && unit.chars().all(char::is_alphabetic) && starts_with_unit(unit)
}

/// Returns whether `text` begins with a unit that could also be an abbreviation.
pub(crate) fn starts_with_short_unit(text: &str) -> bool {
    let word = text
        .strip_prefix(' ')
        .and_then(|text| text.split([' ', ',', ';', '/', '\n']).next());
    word.is_some_and(|word| SHORT_UNITS.split('|').any(|unit| unit == word.trim_end_matches('.')))
}

/// Returns `name` up to its dose, so that `500` and `mg` are not names.
pub(crate) fn without_dose(name: &str) -> &str {
    static DOSE: LazyLock<Regex> = LazyLock::new(|| {
        crate::compile(&format!(
            r"[ (][0-9][0-9.,/-]* ?(?:(?i:{CERTAIN_UNITS}|{SHORT_UNITS})(?-u:\b)|%)"
        ))
    });
    let has_number = name
        .as_bytes()
        .windows(2)
        .any(|pair| matches!(pair, [b' ' | b'(', b'0'..=b'9']));
    &name[..has_number
        .then(|| DOSE.find(name))
        .flatten()
        .map_or(name.len(), |dose| dose.start())]
}
