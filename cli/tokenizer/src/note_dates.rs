//! Finds the dates that people write into a text in another format than ISO's. Beside a moved copy, each would reveal the shift.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::LazyLock;

use regex::Regex;
use time::Date;

use crate::dates::day_of;
use crate::rules::Rules;
use crate::units::{starts_with_short_unit, starts_with_unit};

/// The number of bytes before a date in which the first day of its period is looked for.
const PERIOD_BYTES_MAX: usize = 16;

/// A date in a note.
pub(crate) struct NoteDate {
    pub(crate) range: Range<usize>,
    /// Its day, unless that is uncertain, or moving it would make the text around it false.
    pub(crate) day: Option<Date>,
}

/// A date such as `March 1st, 2026` or `01MAR2026`.
pub(crate) struct NamedDate {
    pub(crate) range: Range<usize>,
    pub(crate) day: Date,
    /// Whether its month is an English one, and does not only begin like one, as "Juni" and "decades" do.
    is_english: bool,
}

/// Returns the dates with an English month, and those in digits whose year has four. The `rules` may state whether the day or
/// the month comes first.
pub(crate) fn find_note_dates(text: &str, rules: &Rules, count_max: usize) -> Vec<NoteDate> {
    if !text.bytes().any(|byte| byte.is_ascii_digit()) {
        return Vec::new();
    }
    let named = dates_with_month_names(text).filter(|date| date.is_english);
    let named = named.map(|date| NoteDate {
        range: date.range,
        day: Some(date.day),
    });
    let mut dates: Vec<NoteDate> = named
        .chain(dates_in_digits(text, rules))
        .filter(|date| !is_part_of_number(text, date.range.clone()))
        .take(count_max)
        .collect();
    dates.sort_by_key(|date| date.range.start);
    let mut previous_end = 0;
    for date in &mut dates {
        let before = text.get(previous_end..date.range.start).unwrap_or_default();
        previous_end = date.range.end;
        if ends_with_first_day(before) || is_part_of_word(text, date.range.clone()) {
            date.day = None;
        }
    }
    dates
}

pub(crate) fn dates_with_month_names(text: &str) -> impl Iterator<Item = NamedDate> {
    static DATE: LazyLock<Regex> = LazyLock::new(|| {
        let (month, day) = (
            r"((?:jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec)[a-z]{0,6})\.?",
            r"(\d\d?)(?:st|nd|rd|th|\.)?",
        );
        crate::compile(&format!(
            r"(?i-u)(?:{day}[ /-]?(?:of )?{month},?[ /-]?|\b{month} {day},? )(\d{{4}}|\d\d\b)"
        ))
    });
    DATE.captures_iter(text).filter_map(|parts| {
        let (day, month) = (parts.get(1).or(parts.get(4))?, parts.get(2).or(parts.get(3))?);
        // In `May 5, 20 mg`, the last number is no year.
        let year = parts
            .get(5)
            .filter(|year| year.len() == "YYYY".len() || !parts[0].contains(' '))?;
        let with_month = |month| {
            day_of(
                &format!("{} {month} {}", day.as_str(), year.as_str()),
                Some("DD MMM YY"),
            )
        };
        Some(NamedDate {
            range: parts.get(0)?.range(),
            day: with_month(month.as_str().get(.."MMM".len())?)?,
            is_english: with_month(month.as_str()).is_some(),
        })
    })
}

fn dates_in_digits(text: &str, rules: &Rules) -> impl Iterator<Item = NoteDate> {
    static DATE: LazyLock<Regex> = LazyLock::new(|| {
        crate::compile(
            r"(?-u)\d\d?[-./]\d\d?[-./](?:19|20)\d\d|(?:19|20)\d\d(?:[./]\d\d?[./]\d\d?|(?u:年)\d\d?(?u:月)\d\d?(?u:日))",
        )
    });
    DATE.find_iter(text).filter_map(|date| {
        let separator = date.as_str().chars().find(|sign| !sign.is_ascii_digit())?;
        let formats = [["DD", "MM", "YYYY"], ["MM", "DD", "YYYY"]].map(|parts| parts.join(&separator.to_string()));
        let read = |format: &String| day_of(date.as_str(), Some(format));
        let readings: BTreeSet<Date> = formats.iter().filter_map(read).collect();
        readings.first()?;
        let is_stated = |format: &&String| rules.state_date_format(format);
        let day = match *formats.iter().filter(is_stated).collect::<Vec<_>>() {
            _ if readings.len() == 1 => readings.first().copied(),
            [format] => read(format),
            // Fields are read like this too.
            [] => day_of(date.as_str(), None),
            _ => None,
        };
        Some(NoteDate {
            range: date.range(),
            day,
        })
    })
}

/// Returns whether the digits at `range` belong to a dose, a decimal number or a longer series of numbers.
fn is_part_of_number(text: &str, range: Range<usize>) -> bool {
    let (before, after) = (&text[..range.start], &text[range.end..]);
    let is_digit = |sign: char| sign.is_ascii_digit();
    text[range].starts_with(is_digit) && before.strip_suffix('.').unwrap_or(before).ends_with(is_digit)
        || after.strip_prefix('.').unwrap_or(after).starts_with(is_digit)
        || starts_with_unit(after)
        || starts_with_short_unit(after)
}

/// Returns whether the date at `range` is in the name of a file or in an id, which would be another's with a moved date.
fn is_part_of_word(text: &str, range: Range<usize>) -> bool {
    let (before, after) = (&text[..range.start], &text[range.end..]);
    let is_letter = |sign: char| sign.is_ascii_alphabetic();
    before.strip_suffix(['-', '_']).unwrap_or(before).ends_with(is_letter)
        || after.strip_prefix('_').unwrap_or(after).starts_with(is_letter)
}

/// Returns whether the text `before` a date ends like the "1 to" of "1 to 3 March 2026".
fn ends_with_first_day(before: &str) -> bool {
    static FIRST_DAY: LazyLock<Regex> = LazyLock::new(|| {
        crate::compile(r"(?i)[0-9](?:st|nd|rd|th|\.| [a-z]{3,9})? ?(?:[-–/&]|to|and|or|through|until|bis) ?$")
    });
    FIRST_DAY.is_match(&before[before.ceil_char_boundary(before.len().saturating_sub(PERIOD_BYTES_MAX))..])
}
