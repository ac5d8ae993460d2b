//! Finds the personal data that has a recognizable form: email addresses, and social security, phone and card numbers.

use std::ops::Range;
use std::sync::LazyLock;

use regex::Regex;

use crate::REPLACEMENTS_MAX;
use crate::numbers::{check_digit, digits_of};
use crate::rules::Kind;
use crate::text::{Finding, Replacement};

const UUID_BYTES: usize = 36;

/// A function that tells an identifier from other numbers of the same form.
type Check = fn(&str) -> bool;

const NUMBER_FORMS: [(&str, Check); 11] = [
    (r"\b\d{4}(?:[ -]\d{4}){3}[ -]\d{3}", is_card),
    (r"\b\d{4}(?:[ -]\d{4}){3}", is_card),
    (r"\b\d{4}[ -]\d{6}[ -]\d{4,5}", is_card),
    (r"\b(?:3[47]\d{13}|[2-6]\d{15}|[3-6]\d{18})", is_card),
    (r"\B\+[1-9](?:[ ().-]{0,2}\d){7,14}", is_international_phone),
    // North American phone numbers. A single point would be a decimal one.
    (
        r"(?:\(\d{3}\)[ -]?\d{3}[ .-]|\b[2-9]\d\d/[2-9]\d\d-|\b\d{3}\.\d{3}\.|\b\d{3}-\d{3}[ -]|\b\d{3} \d{3}-|\b[2-9]\d\d \d{3} )\d{4}(?:x\d{2,5})?",
        |_| true,
    ),
    // Social security numbers.
    (r"\b\d{3}[ -]\d{2}[ -]\d{4}", |_| true),
    // National phone numbers.
    (r"(?:\(0\d{1,3}\) ?|\b0[2-9] )\d{3,4}[ -]\d{4}", |_| true),
    (r"\b0[1-9](?:[ .]\d\d){4}", |text| !text.split([' ', '.']).is_sorted()),
    (r"\b0\d{2,4}[ /-]\d{5,8}", |_| true),
    (r"\b0\d{2,4}[ /-]\d{3,4}[ -]\d{3,4}", |text| !is_list_of_times(text)),
];

fn compile_form(form: &str) -> Regex {
    crate::compile(&format!(r"(?-u:(?:{form})\b)"))
}

/// Finds email addresses, and formatted social security, phone and card numbers.
pub(crate) fn find_patterns(text: &str) -> Vec<Finding> {
    static EMAIL: LazyLock<Regex> = LazyLock::new(|| {
        // The last label begins with a letter, unlike the version in `react@18.2.0`.
        crate::compile(r"[A-Za-z0-9À-ɏ_][A-Za-z0-9À-ɏ_.%+'-]*@(?:[A-Za-z0-9À-ɏ-]+\.)+[A-Za-zÀ-ɏ][A-Za-z0-9À-ɏ-]*")
    });
    static ANY_NUMBER: LazyLock<Regex> = LazyLock::new(|| compile_form(&NUMBER_FORMS.map(|(form, _)| form).join("|")));
    static NUMBERS: LazyLock<[(Regex, Check); 11]> =
        LazyLock::new(|| NUMBER_FORMS.map(|(form, check)| (compile_form(form), check)));

    let finding = |range, kind| Finding::new(range, Replacement::Field(kind, None));
    let emails = EMAIL.find_iter(text).take(REPLACEMENTS_MAX + 1);
    let mut findings: Vec<Finding> = emails.map(|email| finding(email.range(), Kind::Id)).collect();
    if !ANY_NUMBER.is_match(text) {
        return findings;
    }
    for (form, is_identifier) in NUMBERS.iter() {
        let mut position = 0;
        while let Some(number) = form
            .find_at(text, position)
            .filter(|_| findings.len() <= REPLACEMENTS_MAX)
        {
            // An extension stays.
            let length = number.as_str().find('x').unwrap_or(number.len());
            // Other digits would pass for real amounts.
            let is_doubtful = could_be_measurements(number.as_str()) && !follows_label(&text[..number.start()]);
            let is_replaced = is_identifier(number.as_str())
                && !is_part_of_other_value(text, number.range())
                && !(is_doubtful && starts_with_short_unit(&text[number.end()..]));
            let kind = if is_doubtful { Kind::Id } else { Kind::Number };
            findings.extend(is_replaced.then(|| finding(number.start()..number.start() + length, kind)));
            // Another number can begin inside one that was rejected.
            position = if is_replaced { number.end() } else { number.start() + 1 };
        }
    }
    findings
}

/// Finds the values of members such as `"last_name": "White"`, which are names whether they are known or not.
pub(crate) fn find_labelled_names(text: &str) -> impl Iterator<Item = Range<usize>> {
    static MEMBER: LazyLock<Regex> = LazyLock::new(|| {
        let name = r"(?i:(?:first|middle|last|given|family|maiden|sur)[-_ ]?name)";
        // A word in lower case could be the type in a schema, unless it leads to a name, as in `de la Cruz`.
        let start = r"(?:\p{Ll}{1,4}[ '-]){0,2}(?:\p{Lu}'?[\p{L}\p{M}’.-]|\p{Lo})";
        crate::compile(&format!(
            r#"{name}["']\s*:\s*(?:"({start}[^"\\\n]{{0,60}})"|'({start}[^'\\\n]{{0,60}})')"#
        ))
    });
    let values = MEMBER
        .captures_iter(text)
        .filter_map(|member| member.get(1).or(member.get(2)));
    values.take(REPLACEMENTS_MAX + 1).map(|value| value.range())
}

fn is_card(text: &str) -> bool {
    let digits = digits_of(text);
    let (body, last_digit) = digits.split_at(digits.len() - 1);
    // No card begins like a year or a Unix time.
    let has_issuer = ("2221".."2721").contains(&body) || ("3".."7").contains(&body);
    // With hyphens, the number is an identifier even if it has a typing error.
    !text.contains(' ')
        && text.contains('-')
        && !text
            .split('-')
            .all(|group| group.starts_with("19") || group.starts_with("20"))
        || has_issuer && last_digit.parse() == Ok(check_digit(body))
}

fn is_international_phone(text: &str) -> bool {
    static OTHER: LazyLock<Regex> = LazyLock::new(|| {
        // A decimal number, round thousands, or a time zone that is followed by a year.
        crate::compile(
            r"^\+(?:[0-9]+\.[0-9]+(?: |$)|[0-9]{1,3}(?:[ .][0-9]{3})*[ .]000$|1[0-4][034][05] (?:19|20)[0-9]{2}\b)",
        )
    });
    let is_north_american = text.strip_prefix("+1.").is_some_and(|rest| rest.len() == 10);
    is_north_american || !OTHER.is_match(text)
}

fn is_time(digits: &str) -> bool {
    digits.len() == 4 && digits.is_ascii() && digits <= "2400" && digits.ends_with(['0', '5']) && &digits[2..] < "60"
}

/// Returns whether `text` is like `0800 1200 1600`.
fn is_list_of_times(text: &str) -> bool {
    text.split([' ', '-', '/']).all(is_time)
}

/// Returns whether a phone or social security number could also be a time and an amount, as in `0600 25000`, or a result and
/// its normal range.
pub(crate) fn could_be_measurements(number: &str) -> bool {
    let starts_with_time = number.starts_with('0') && number.split([' ', '-', '/']).take(1).all(is_time);
    let has_short_groups = number.contains(' ') && number.split([' ', '-', '/', '.']).all(|group| group.len() <= 4);
    (has_short_groups || starts_with_time)
        && number
            .bytes()
            .all(|byte| byte.is_ascii_digit() || b" -/.".contains(&byte))
        && digits_of(number).len() < 13
}

/// Returns whether `range` is a short integer inside a sentence, and no label says that it is an id.
pub(crate) fn could_be_amount(text: &str, range: Range<usize>) -> bool {
    const LABELS: [&str; 9] = ["mrn", "id", "patient", "no", "nr", "number", "zip", "account", "record"];
    let (before, number) = (&text[..range.start], &text[range]);
    let label = before[before.ceil_char_boundary(before.len().saturating_sub(20))..]
        .trim_end_matches([' ', ':', '.', '#', '=', '"', '\'']);
    let label = label
        .rsplit(|sign: char| !sign.is_alphabetic())
        .next()
        .unwrap_or_default();
    number.len() <= crate::free_text::KEPT_DIGITS_MAX
        && number.len() < text.len()
        && number.bytes().all(|byte| byte.is_ascii_digit())
        && !LABELS.iter().any(|known| label.eq_ignore_ascii_case(known))
}

/// Returns whether `text` begins with a unit that could also be an abbreviation.
fn starts_with_short_unit(text: &str) -> bool {
    let word = text
        .strip_prefix(' ')
        .and_then(|text| text.split([' ', ',', ';', '/', '\n']).next());
    word.is_some_and(|word| ["U", "IE", "g", "pg", "cc", "cells"].contains(&word.trim_end_matches('.')))
}

fn follows_label(before: &str) -> bool {
    let end = before[before.ceil_char_boundary(before.len().saturating_sub(20))..].to_ascii_lowercase();
    ["tel", "phone", "call", "fax", "mobil", "ssn"]
        .iter()
        .any(|label| end.contains(label))
}

/// Returns whether the digits at `range` are a quantity, or only a part of a decimal number, of a series or of a UUID.
pub(crate) fn is_part_of_other_value(text: &str, range: Range<usize>) -> bool {
    static UUID: LazyLock<regex::bytes::Regex> = LazyLock::new(|| {
        #[expect(clippy::expect_used, reason = "the tests use this expression")]
        regex::bytes::Regex::new(r"(?i-u)[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}").expect("a valid expression")
    });
    static UNIT: LazyLock<Regex> = LazyLock::new(|| {
        crate::compile(r"^ ?(?:[mµnk]g|mcg|[mµd][lL]|k?[hH]z|IU|[uU]nits|mm[hH]g|mmol|mEq|kcal|[mc]m)(?-u:\b)")
    });
    #[cfg(feature = "sabotage")]
    if symbolon_sabotage::Bug::MeasurementsChange.on() {
        return false;
    }
    let (before, digits, after) = (&text[..range.start], &text[range.clone()], &text[range.end..]);
    let ends_sentence = |text: &str| text.ends_with(|sign: char| sign.is_alphabetic() || ".)".contains(sign));
    let is_fraction = digits.starts_with(|sign: char| sign.is_ascii_digit())
        && !digits.contains('.')
        && before.strip_suffix('.').is_some_and(|text| !ends_sentence(text));
    let has_fraction = after
        .strip_prefix('.')
        .is_some_and(|text| text.starts_with(|sign: char| sign.is_ascii_digit()));

    // Doses and frequencies can have the form of a phone number, as in `250-500-1000 mg` and `250 500 1000 2000`.
    let has_unit = !digits.contains('(') && UNIT.is_match(after);
    let is_long_number =
        |word: Option<&str>| word.is_some_and(|word| word.len() > 2 && word.bytes().all(|byte| byte.is_ascii_digit()));
    let is_in_series = digits.len() <= 12
        && digits.matches(' ').count() == 2
        && !digits.starts_with(['(', '+', '0'])
        && (is_long_number(
            before
                .strip_suffix(' ')
                .and_then(|text| text.rsplit(|sign: char| !sign.is_alphanumeric()).next()),
        ) || is_long_number(
            after
                .strip_prefix(' ')
                .and_then(|text| text.split(|sign: char| !sign.is_alphanumeric()).next()),
        ));
    let ends_with_year = digits.contains(' ') && after.starts_with('-') && {
        let date = text.get(range.end.saturating_sub(4)..range.end + 6);
        date.is_some_and(|date| crate::dates::is_date(date, None))
    };
    if has_unit || is_in_series || ends_with_year {
        return true;
    }

    let start = range.start.saturating_sub(UUID_BYTES);
    let surroundings = text.as_bytes().get(start..text.len().min(range.end + UUID_BYTES));
    let mut uuids = UUID.find_iter(surroundings.unwrap_or_default());
    let is_in_uuid = uuids.any(|uuid| start + uuid.start() < range.end && range.start < start + uuid.end());
    let is_formatted = digits.contains('(') || digits.matches('-').count() > 1;
    (is_fraction || has_fraction) && !is_formatted || is_in_uuid && range.len() < UUID_BYTES
}
