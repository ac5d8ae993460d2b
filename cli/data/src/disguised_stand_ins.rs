//! Finds the stand-ins in a write that do not turn back, because the program has encoded or divided them.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD_NO_PAD;
use symbolon_tokenizer::Tokenizer;
use symbolon_tokenizer::json::Value;

/// The length of the shortest date in base64.
const ENCODED_BYTES_MIN: usize = 16;
/// The fewest digits with which a number turns back. Shorter ones can be equal by chance.
const NUMBER_DIGITS_MIN: usize = 9;
/// The length beyond which a value is no part of a phone number.
const PART_BYTES_MAX: usize = 9;

/// Returns the bytes that `text` encodes, if that is base64 or a URL with it.
pub(crate) fn decoded_bytes(text: &str) -> Option<Vec<u8>> {
    let text = text.split_once(";base64,").map_or(text, |(_, data)| data);
    let text = Some(text).filter(|text| text.len() >= ENCODED_BYTES_MIN && !text.contains(' '))?;
    let text = text.replace(['\r', '\n', '='], "").replace('-', "+").replace('_', "/");
    BASE64_STANDARD_NO_PAD.decode(text).ok()
}

/// Returns whether neighbouring `members`, such as an area code and a number, have the digits of one stand-in.
pub(crate) fn has_divided_number(members: &[(String, Value)], tokenizer: &Tokenizer) -> bool {
    let digits_of = |(_, value): &(String, Value)| match value {
        Value::Scalar(part)
            if part.as_str().len() <= PART_BYTES_MAX && !part.as_str().contains(char::is_alphabetic) =>
        {
            Some(part.as_str().matches(char::is_numeric).collect::<String>()).filter(|digits| !digits.is_empty())
        }
        _ => None,
    };
    let mut numbers = members
        .windows(2)
        .chain(members.windows(3))
        .filter_map(|parts| parts.iter().map(digits_of).collect::<Option<String>>());
    numbers.any(|digits| digits.len() >= NUMBER_DIGITS_MIN && tokenizer.has_shown_number(&digits))
}
