//! Finds the dates that people write into a text in another format than ISO's. Beside a moved copy, each would reveal the shift.
//!
//! A moved date looks plausible, so only certain ones are moved. The others are marked as removed.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::LazyLock;

use regex::{Captures, Regex};
use time::Date;

use crate::dates::day_of;
use crate::quick_search::has_two_numbers;
use crate::rules::Rules;
use crate::units::{starts_with_short_unit, starts_with_unit};

/// The number of bytes beside a date that can say what it is.
const CONTEXT_BYTES: usize = 32;
/// The years with which a date that has a month's name is moved. In "14 Mar 1930", the last number may be a time of day.
const YEARS: Range<i32> = 1960..2060;
const MONTH: &str = "(?:jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec)[a-z]{0,6}";
/// What stands between the two ends of a period, or between the days of a list.
const CONNECTIVE: &str = " ?(?:[-–—/&]|to|and|or|through|thru|until|till|bis) ?(?:the )?";
/// The words after which a number is a day, apart from those like "admitted".
const WORDS_BEFORE_DAY: &str = "after and appointment before between born by date due from of on or seen since the through till to until \
                                visit mon tue wed thu fri sat sun";

/// The verbs after which a number is more likely a result.
const RESULT_VERBS: &str = "averaged consumed counted dispensed gained graded measured missed needed peaked rated reached required scored showed \
                            smoked staged totaled totalled used walked weighed";

/// A date in a note.
pub(crate) struct NoteDate {
    pub(crate) range: Range<usize>,
    /// Its day, unless that is uncertain, or moving it would make the text around it false.
    pub(crate) day: Option<Date>,
    /// Where its month begins, if only a space lies between that and a number which could be a result.
    month_start: Option<usize>,
}

impl NoteDate {
    /// Returns a date that cannot be moved.
    pub(crate) fn uncertain(range: Range<usize>) -> Self {
        Self {
            range,
            day: None,
            month_start: None,
        }
    }
}

/// A date such as `March 1st, 2026` or `01MAR2026`.
pub(crate) struct NamedDate {
    pub(crate) range: Range<usize>,
    pub(crate) day: Date,
    month: Range<usize>,
    /// Whether its month is an English one, and does not only begin like one, as "Juni" and "decades" do.
    is_english: bool,
}

impl NamedDate {
    /// Returns what may be moved or removed of this date in `text`. A number that may be a result stays.
    fn in_note(self, text: &str) -> NoteDate {
        let before_month = &text[self.range.start..self.month.start];
        let number = before_month.trim_end().trim_end_matches('.');
        let may_be_result =
            before_month.ends_with(char::is_whitespace) && number.parse::<u8>().is_ok() && !number.starts_with('0');
        let (date, after) = (&text[self.range.clone()], &text[self.range.end..]);
        let next_word = after
            .strip_prefix(' ')
            .unwrap_or(after)
            .split(|sign: char| !sign.is_alphabetic())
            .next()
            .unwrap_or_default();
        // `U/S` is an ultrasound, and `U/A` a urinalysis.
        let has_short_unit = date.ends_with("2000")
            && starts_with_short_unit(after)
            && !after.starts_with(" U/S")
            && !after.starts_with(" U/A")
            || ["cGy", "grams"].contains(&next_word);
        let is_year = YEARS.contains(&self.day.year())
            && !starts_with_unit(after)
            && !["g", "hours", "hrs"].contains(&next_word)
            && !(date.ends_with("2000") && is_counted(next_word))
            && !has_short_unit;
        let without_year = date.trim_end_matches(|sign: char| sign.is_ascii_digit());
        let length = match !is_year && without_year.ends_with(char::is_whitespace) {
            true => without_year.trim_end().trim_end_matches(',').len(),
            false => date.len(),
        };
        NoteDate {
            range: self.range.start..self.range.start + length,
            day: is_year.then_some(self.day),
            month_start: may_be_result.then_some(self.month.start),
        }
    }
}

/// Returns the dates with an English month, and those in digits whose year has four. The `rules` may state whether the day or
/// the month comes first.
pub(crate) fn find_note_dates(text: &str, rules: &Rules, count_max: usize) -> Vec<NoteDate> {
    if !has_two_numbers(text) {
        return Vec::new();
    }
    let named = dates_with_month_names(text).filter(|date| date.is_english);
    let named = named
        .filter(|date| !is_part_of_number(text, date.range.clone()))
        .filter(|date| !is_change_of_dose(text, date))
        .map(|date| date.in_note(text));
    let in_digits = dates_in_digits(text, rules).filter(|date| {
        // This is a series of doses.
        let is_round = ["00", "50"].iter().any(|end| text[date.range.clone()].ends_with(end));
        !(is_part_of_number(text, date.range.clone()) || is_round && starts_with_unit(&text[date.range.end..]))
    });
    let mut dates: Vec<NoteDate> = named
        .chain(in_digits)
        .chain(periods_within_month(text))
        .take(count_max)
        .collect();
    dates.sort_by_key(|date| date.range.start);
    let next_starts: Vec<usize> = dates
        .iter()
        .skip(1)
        .map(|date| date.range.start)
        .chain([text.len()])
        .collect();
    let (mut previous_end, mut follows_result) = (0, false);
    for (date, next_start) in dates.iter_mut().zip(next_starts) {
        let before = last_bytes(text.get(previous_end..date.range.start).unwrap_or_default());
        let after = text.get(date.range.end..next_start).unwrap_or_default();
        previous_end = date.range.end;
        let continues_list = ["", ",", "and", ", and"].contains(&before.trim());
        let may_be_item = date
            .month_start
            .is_some_and(|end| is_number_of_item(text, date.range.start..end));
        follows_result = may_be_item
            || date.month_start.is_some()
                && if continues_list {
                    follows_result
                } else {
                    !introduces_day(before)
                };
        if ends_with_first_day(before)
            || begins_with_last_day(after)
            || is_part_of_word(text, date.range.clone())
            || may_be_version(before, &text[date.range.clone()])
        {
            date.day = None;
        }
        date.day
            .take_if(|_| date.month_start.is_some() && may_introduce_result(before));
        // In "diabetes type 2 March 2019", the number must stay.
        if let Some(month_start) = date.month_start.filter(|_| follows_result) {
            *date = NoteDate::uncertain(month_start..date.range.end);
        }
    }
    dates
}

pub(crate) fn dates_with_month_names(text: &str) -> impl Iterator<Item = NamedDate> {
    // Each order has its own search, because in "bed 12 March 14, 2026" the first one would consume the second.
    static ORDERS: LazyLock<[Regex; 3]> = LazyLock::new(|| {
        let (month, day) = (format!(r"(?<month>{MONTH})\.?"), r"(?<day>\d\d?)(?:st|nd|rd|th|\.)?");
        let gap = r"(?:(?:\s|(?u:\xA0)){1,2}|[/-])";
        [
            format!(r"{day}{gap}?(?:of )?{month},?{gap}?(?<year>\d{{4}}|\d\d\b)"),
            format!(r"\b{month}{gap}(?:the )?{day}(?:,{gap}?|{gap})(?<year>\d{{4}})"),
            format!(r"(?<year>\d{{4}})[/-]{month}[/-](?<day>\d\d?)"),
        ]
        .map(|pattern| crate::compile(&format!("(?i-u){pattern}")))
    });
    let read = |parts: Captures<'_>| {
        let (day, month) = (parts.name("day")?.as_str(), parts.name("month")?);
        // In `5 May 20 mg`, the last number is no year.
        let year = parts
            .name("year")
            .filter(|year| year.len() == "YYYY".len() || !parts[0].contains(char::is_whitespace))?;
        let with_month = |month| day_of(&format!("{day} {month} {}", year.as_str()), Some("DD MMM YY"));
        Some(NamedDate {
            range: parts.get(0)?.range(),
            day: with_month(month.as_str().get(.."MMM".len())?)?,
            month: month.range(),
            is_english: with_month(month.as_str()).is_some(),
        })
    };
    let orders = may_have_month(text).then(|| &*ORDERS).into_iter().flatten();
    orders.flat_map(move |order| order.captures_iter(text).filter_map(read))
}

/// Returns whether `text` has the first letters of a month. Searching for those is much faster than searching for a date.
fn may_have_month(text: &str) -> bool {
    static ANY_MONTH: LazyLock<Regex> = LazyLock::new(|| crate::compile(&format!("(?i-u){MONTH}")));
    ANY_MONTH.is_match(text)
}

/// Returns whether `word` usually follows a quantity, although it is no abbreviated unit.
fn is_counted(word: &str) -> bool {
    const WORDS: &str =
        "calories capsules ccs cells copies doses drops mgs mls pills platelets steps tablets tabs times";
    ["boluses", "cals", "grams", "IUs", "liters", "litres", "units"]
        .iter()
        .any(|end| word.ends_with(end))
        || WORDS.split(' ').any(|other| other == word)
}

/// Returns whether `date` is like "dec 5 2000 units" or "may 2 1000 mg", where the month is a verb and the year a dose.
fn is_change_of_dose(text: &str, date: &NamedDate) -> bool {
    let written = &text[date.range.clone()];
    let after = &text[date.range.end..];
    let has_dose = (starts_with_unit(after) || after.starts_with(" daily"))
        && (written.ends_with("00") || !(1900..2100).contains(&date.day.year()));
    (written.starts_with("dec ") || written.starts_with("may ")) && has_dose
}

/// Returns the periods such as `March 14-18, 2026`.
fn periods_within_month(text: &str) -> impl Iterator<Item = NoteDate> {
    static PERIOD: LazyLock<Regex> = LazyLock::new(|| {
        let day = "[0-3]?[0-9](?:st|nd|rd|th)?";
        crate::compile(&format!(
            r"(?i)(?-u:\b)({MONTH})\.? {day}{CONNECTIVE}{day},? (?:19|20)[0-9][0-9](?-u:\b)"
        ))
    });
    let is_month = |parts: &Captures<'_>| day_of(&format!("1 {} 2000", &parts[1]), None).is_some();
    let periods = may_have_month(text).then(|| PERIOD.captures_iter(text));
    periods.into_iter().flatten().filter(is_month).filter_map(|parts| {
        let period = parts.get(0)?;
        let has_dose = starts_with_unit(&text[period.end()..]);
        Some(NoteDate::uncertain(
            period.start()..period.end() - " YYYY".len() * usize::from(has_dose),
        ))
    })
}

fn dates_in_digits(text: &str, rules: &Rules) -> impl Iterator<Item = NoteDate> {
    static DATE: LazyLock<Regex> = LazyLock::new(|| {
        crate::compile(concat!(
            r"(?-u)(?:\d\d?[-./]\d\d?[-./]|\d\d?\. \d\d?\. |\d\d? / \d\d? / )(?:19|20)\d\d",
            r"|(?:19|20)\d\d(?:[./]\d\d?[./]\d\d?|-\d-\d\d?|-\d\d-\d\b|(?u:年)\d\d?(?u:月)\d\d?(?u:日))"
        ))
    });
    DATE.find_iter(text).filter_map(|date| {
        let digits = date.as_str().replace(' ', "");
        let separator = digits.chars().find(|sign| !sign.is_ascii_digit())?;
        let formats = [["DD", "MM", "YYYY"], ["MM", "DD", "YYYY"]].map(|parts| parts.join(&separator.to_string()));
        let read = |format: &String| day_of(&digits, Some(format));
        let readings: BTreeSet<Date> = formats.iter().filter_map(read).collect();
        readings.first()?;
        let is_stated = |format: &&String| rules.state_date_format(format);
        let day = match *formats.iter().filter(is_stated).collect::<Vec<_>>() {
            _ if readings.len() == 1 => readings.first().copied(),
            [format] => read(format),
            // Fields are read like this too.
            [] => day_of(&digits, None),
            _ => None,
        };
        Some(NoteDate {
            day,
            ..NoteDate::uncertain(date.range())
        })
    })
}

/// Returns whether the digits at `range` belong to a decimal number or a longer series of numbers.
fn is_part_of_number(text: &str, range: Range<usize>) -> bool {
    let (before, after) = (&text[..range.start], &text[range.end..]);
    let is_digit = |sign: char| sign.is_ascii_digit();
    text[range].starts_with(is_digit) && before.strip_suffix('.').unwrap_or(before).ends_with(is_digit)
        || after.strip_prefix('.').unwrap_or(after).starts_with(is_digit)
}

/// Returns whether the date at `range` is in the name of a file or in an id, which would be another's with a moved date.
fn is_part_of_word(text: &str, range: Range<usize>) -> bool {
    let (before, after) = (&text[..range.start], &text[range.end..]);
    let is_letter = |sign: char| sign.is_ascii_alphabetic();
    before.strip_suffix(['-', '_']).unwrap_or(before).ends_with(is_letter)
        || after.strip_prefix('_').unwrap_or(after).starts_with(is_letter)
}

/// Returns whether a `date` with dots may be a version, to judge by its form or by the text `before` it.
fn may_be_version(before: &str, date: &str) -> bool {
    const WORDS: &str = "app build driver firmware fw patch release rev revision software sw update v ver version";
    let before = before.trim_end_matches([' ', ':', '.']);
    let word = before
        .rsplit(|sign: char| !sign.is_alphabetic())
        .next()
        .unwrap_or_default();
    let parts = || date.split('.');
    let is_like_version = parts().count() == 3 && parts().all(|part| part.parse::<u32>().is_ok());
    let is_padded = parts().any(|part| part.starts_with('0'));
    let begins_with_year = parts().next().is_some_and(|part| part.len() == "YYYY".len());
    let follows_word = WORDS.split(' ').any(|other| word.eq_ignore_ascii_case(other));
    is_like_version
        && match begins_with_year {
            true => follows_word || !is_padded && date.len() < "YYYY.MM.DD".len(),
            false => follows_word && !is_padded,
        }
}

/// Returns the length of the time with an offset that begins the text `after` a date. Summer time would reveal the shift.
pub(crate) fn length_of_time_with_offset(after: &str) -> usize {
    static TIME: LazyLock<Regex> = LazyLock::new(|| {
        crate::compile(r"(?-u)^,? (\d\d?):\d\d((?::\d\d)?)( ?(?:GMT|UTC)?[+-])(0\d|1[0-4])(:?)[034][05]\b")
    });
    let Some((time, [hour, seconds, sign, offset_hours, colon])) = TIME.captures(after).map(|parts| parts.extract())
    else {
        return 0;
    };
    let is_later = offset_hours.parse::<u8>().ok() >= hour.parse().ok();
    // These are like `08:00:00-10:30` and `06:00 +1200 mL`.
    let may_be_range = sign == "-" && (seconds.is_empty() || !colon.is_empty() && is_later);
    let may_be_amount = starts_with_unit(&after[time.len()..])
        || seconds.is_empty() && colon.is_empty() && !offset_hours.starts_with('0') && !sign.contains('T');
    if may_be_range || may_be_amount { 0 } else { time.len() }
}

/// Returns whether the ISO date at `range` is one end of a period whose other end has no year, and so would not move.
pub(crate) fn is_end_of_period(text: &str, range: &Range<usize>) -> bool {
    static SIDES: LazyLock<[Regex; 2]> = LazyLock::new(|| {
        let (word, number) = (" (?:to|through|thru|until|till|bis) (?:the )?", "[0-3]?[0-9]");
        let named_day = format!(r"{MONTH}\.? {number}(?:st|nd|rd|th)?|{number}(?:st|nd|rd|th)?(?: of)? {MONTH}");
        let day = format!("{named_day}|{number}(?:st|nd|rd|th)|[01][0-9]-[0-3][0-9]|{number}/{number}");
        // With a year, the other end moves too. Before these nouns, it is a dose or a place.
        let exception = "[-/, ]+[0-9]{4}| (?:amp|cap|degree|dose|drop|floor|m[cgl]|pill|strength|tab|tsp|unit)";
        [
            format!("(?i)(?:^|[ (])(?:(?:{day}){word}|(?:{named_day}) ?[-–] ?)$"),
            format!(r"(?i)^(?:{word}(?:{day})| ?[-–] ?(?:{named_day}))(?-u:\b)(?<exception>{exception})?"),
        ]
        .map(|pattern| crate::compile(&pattern))
    });
    let ([first_day, last_day], after) = (&*SIDES, &text[range.end..]);
    let last_day = last_day.captures(&after[..after.floor_char_boundary(2 * CONTEXT_BYTES)]);
    first_day.is_match(last_bytes(&text[..range.start]))
        || last_day.is_some_and(|parts| parts.name("exception").is_none())
}

/// Returns whether an underscore joins the ISO date at `range` to a word, or a letter follows it that begins no time.
pub(crate) fn touches_word(text: &str, range: &Range<usize>) -> bool {
    let (before, after) = (&text[..range.start], &text[range.end..]);
    let is_in_word = |sign: char| sign.is_ascii_alphanumeric();
    before.strip_suffix('_').is_some_and(|word| word.ends_with(is_in_word))
        || after.strip_prefix('_').is_some_and(|word| word.starts_with(is_in_word))
        || range.len() == "YYYY-MM-DD".len() && after.starts_with(is_in_word) && !after.starts_with(['T', 'Z'])
}

/// Returns whether a number after the text `before` it can be a day as well as a result.
fn may_introduce_result(before: &str) -> bool {
    // These have a day, unlike "increased to 20" and "an EF of 25".
    static PHRASE: LazyLock<Regex> = LazyLock::new(|| {
        crate::compile(
            r"(?i-u)(?:^ ?(?:and|to)|\b(?:[0-9]{4}|moved|postponed|(?:re)?scheduled|prior) (?:and|to)|\b(?:as|afternoon|date|day|evening|letter|morning|night|visit|week) of) +$",
        )
    });
    static CHANGE: LazyLock<Regex> = LazyLock::new(|| {
        crate::compile(
            r"(?i-u)\b(?:cut|(?:de|in)creased|down|dropped|fell|lowered|raised|reduced|rose|tapered|titrated|up) (?:by|from) +$",
        )
    });
    let last_word = before.trim_end().rsplit(' ').next().unwrap_or_default();
    ["and", "of", "to"]
        .iter()
        .any(|word| last_word.eq_ignore_ascii_case(word))
        && !PHRASE.is_match(before)
        || CHANGE.is_match(before)
}

/// Returns whether `range` may be the number of an item in a list, as in "1. March 2019 stroke".
fn is_number_of_item(text: &str, range: Range<usize>) -> bool {
    const LIST_BYTES_MAX: usize = 2_000;
    let before = &text[text.ceil_char_boundary(range.start.saturating_sub(LIST_BYTES_MAX))..range.start];
    let number = text[range]
        .trim_end()
        .strip_suffix('.')
        .and_then(|number| number.parse::<u8>().ok());
    let follows_item = |previous: u8| {
        let mut rests = before
            .split_whitespace()
            .filter_map(|word| word.strip_prefix(&previous.to_string()));
        rests.any(|rest| {
            rest.strip_prefix(['.', ')'])
                .is_some_and(|item| !item.starts_with(char::is_numeric))
        })
    };
    before.rsplit('\n').next().is_some_and(|line| line.trim().is_empty())
        && number.is_some_and(|number| number == 1 || follows_item(number.saturating_sub(1)))
}

/// Returns whether a number after the text `before` it is a day, and no stage or result.
fn introduces_day(before: &str) -> bool {
    // In "7,9" and "C5,6", the comma joins two numbers.
    if before
        .strip_suffix(',')
        .is_some_and(|number| number.ends_with(char::is_numeric))
    {
        return false;
    }
    let before = before.trim_end_matches([' ', ':']);
    let word = before
        .rsplit(|sign: char| !sign.is_alphabetic())
        .next()
        .unwrap_or_default()
        .to_ascii_lowercase();
    let is_listed = WORDS_BEFORE_DAY.split(' ').any(|other| other == word);
    before.ends_with(['.', ',', ';', '(', '[', '\n'])
        || is_listed
        || word.len() > "bed".len() && word.ends_with("ed") && !RESULT_VERBS.split(' ').any(|verb| verb == word)
        || word.len() > "day".len() && word.ends_with("day")
}

/// Returns whether the text `before` a date ends like the "1 to" of "1 to 3 March 2026".
fn ends_with_first_day(before: &str) -> bool {
    static FIRST_DAY: LazyLock<Regex> = LazyLock::new(|| {
        crate::compile(&format!(
            r"(?i)(?:^|[\s(\[;,]|[^0-9]:)[0-3]?[0-9](?:st|nd|rd|th|\.|/[0-3]?[0-9]|\.[01]?[0-9]\.)?(?: (?:of )?{MONTH})?(?:{CONNECTIVE}|, )$"
        ))
    });
    FIRST_DAY.is_match(before)
}

/// Returns whether the text `after` a date begins like the "to March 18" of "March 14, 2026 to March 18".
fn begins_with_last_day(after: &str) -> bool {
    static LAST_DAY: LazyLock<Regex> = LazyLock::new(|| {
        crate::compile(&format!(
            r"(?i)^{CONNECTIVE}(?:{MONTH}\.? [0-9]|[0-3]?[0-9](?:[./][0-9]|st|nd|rd|th| {MONTH}))|^[-–—/][0-9]"
        ))
    });
    LAST_DAY.is_match(&after[..after.floor_char_boundary(CONTEXT_BYTES)])
}

fn last_bytes(text: &str) -> &str {
    &text[text.ceil_char_boundary(text.len().saturating_sub(CONTEXT_BYTES))..]
}
