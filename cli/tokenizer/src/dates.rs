//! Reads dates in many formats, moves them, and writes them back in the same format.

use std::borrow::Cow;
use std::ops::Range;
use std::sync::LazyLock;

use regex::Regex;
use time::{Date, Month, OffsetDateTime};

use crate::keys::{KeyVersion, Person};
use crate::notices::NoticeKind;
use crate::time_of_day::{is_precise, is_time_of_day, minutes_in_utc, with_neutral_offset};
use crate::units::{starts_with_short_unit, starts_with_unit};

const ISO_FORMAT: &str = "YYYY-MM-DD";
/// The formats that are always accepted, because they cannot be mistaken for another.
const UNAMBIGUOUS_FORMATS: [&str; 9] = [
    ISO_FORMAT,
    "DD.MM.YYYY",
    "YYYY/MM/DD",
    "YYYY.MM.DD",
    "YYYY年MM月DD日",
    "DD-MMM-YYYY",
    "DD MMM YYYY",
    "MMM DD, YYYY",
    "MMM DD YYYY",
];

/// The dates that systems use for "unknown" or "never", although they could be real: the beginnings and the ends of the
/// time types of Unix, SQL Server, OpenVMS, Cerner and others.
const DOUBTFUL_DATES: [(i32, u8, u8); 10] = [
    (1858, 11, 17),
    (1901, 1, 1),
    (1901, 12, 13),
    (1904, 1, 1),
    (1969, 12, 31),
    (1970, 1, 1),
    (2038, 1, 19),
    (2079, 6, 6),
    (2101, 1, 1),
    (2155, 12, 31),
];

/// The format of the milliseconds in MongoDB's `$date`. Unlike with `unix-ms`, a small number cannot be seconds.
pub(crate) const MONGODB_FORMAT: &str = "$date";

/// The years into which research databases such as MIMIC move real dates.
const RESEARCH_YEARS: Range<i32> = 2101..2222;

/// How a date is moved. Except for the birthdays of [`KeyVersion::One`], all move back by the person's number of days.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Shift {
    /// The date loses its time of day, and a year or a month counts as its first day.
    Birthday,
    /// A year or a month moves at most as far as its last day does, so that no event precedes the birth.
    Earlier,
}

/// Whether a date is a placeholder. Anybody could guess such a date, and tell from its stand-in how far all others are moved.
enum Placeholder {
    No,
    /// It stays, and keeps its meaning.
    Yes,
    /// It is removed.
    Perhaps,
}

impl Placeholder {
    fn of(date: Date, has_century: bool) -> Self {
        let (year, month, day) = (date.year(), u8::from(date.month()), date.day());
        let is_real_year =
            (1901..2049).contains(&year) || RESEARCH_YEARS.contains(&year) && !matches!(year % 50, 0 | 49);
        let is_round = matches!((month, day), (1, 1) | (12, 30 | 31)) && !is_real_year;
        let is_doubtful = DOUBTFUL_DATES.contains(&(year, month, day)) || !(1800..RESEARCH_YEARS.end).contains(&year);
        match has_century {
            true if is_round => Self::Yes,
            // These are short for 9999-12-31 and 1900-01-01.
            false if is_round || matches!((year, month, day), (1999, 12, 31) | (2000, 1, 1)) => Self::Perhaps,
            _ if is_doubtful => Self::Perhaps,
            _ => Self::No,
        }
    }
}

impl Shift {
    /// Returns the stand-in for `date`, or `None` if it is a placeholder that stays.
    fn apply(
        self,
        (date, has_century): (Date, bool),
        person: &Person,
        version: KeyVersion,
    ) -> Result<Option<Date>, NoticeKind> {
        #[cfg(feature = "sabotage")]
        let version = if symbolon_sabotage::Bug::BirthdayMovesAlone.on() {
            KeyVersion::One
        } else {
            version
        };
        let moved = match Placeholder::of(date, has_century) {
            _ if (self, version) == (Self::Birthday, KeyVersion::One) => other_day_of_year(date, person),
            // This is the day 0 of SAS, but also the birthday of many people whose exact one is unknown.
            Placeholder::No if self == Self::Earlier && date.to_ordinal_date() == (1960, 1) => {
                return Err(NoticeKind::Placeholder);
            }
            Placeholder::No => earlier(date, person),
            Placeholder::Yes => return Ok(None),
            Placeholder::Perhaps => return Err(NoticeKind::Placeholder),
        };
        moved.map(Some).ok_or(NoticeKind::WrongForm)
    }

    /// Returns the stand-in for `text`, which must be a date in `format` or in an unambiguous format.
    pub(crate) fn apply_to_text(
        self,
        text: &str,
        format: Option<&str>,
        person: &Person,
        version: KeyVersion,
    ) -> Result<String, NoticeKind> {
        let keeps_time = self != Self::Birthday;
        if let Some(ticks_per_day) = format.and_then(ticks_per_day)
            && let Ok(ticks) = text.parse::<i64>()
        {
            // These mean that the time is not set.
            if matches!(ticks, -1 | 0) && keeps_time {
                return Ok(text.to_owned());
            }
            // These are seconds, which would all fall on the days around the start of 1970. A birthday then is at midnight
            // in some time zone.
            let is_seconds = match keeps_time {
                true => (0..10_000_000_000).contains(&ticks),
                false => ticks.unsigned_abs() < 10_000_000_000 && ticks % (15 * 60_000) != 0,
            };
            if is_seconds && version == KeyVersion::Two && format == Some("unix-ms") {
                return Err(NoticeKind::WrongForm);
            }
            // `20260301` would be a time in August 1970. A real birthday then is at midnight in some time zone.
            if format != Some(MONGODB_FORMAT)
                && (19_000_101..21_000_101).contains(&ticks)
                && is_date(text, Some("YYYYMMDD"))
                && (keeps_time || ticks % (15 * 60) != 0)
            {
                return Err(NoticeKind::WrongForm);
            }
            let epoch = OffsetDateTime::UNIX_EPOCH.date().to_julian_day();
            let date = day_of_ticks(ticks, ticks_per_day);
            let Some(moved) = self.apply((date.ok_or(NoticeKind::WrongForm)?, true), person, version)? else {
                return Ok(text.to_owned());
            };
            let time_of_day = ticks.rem_euclid(ticks_per_day) * i64::from(keeps_time);
            return Ok((i64::from(moved.to_julian_day() - epoch) * ticks_per_day + time_of_day).to_string());
        }
        let Some((format, date, time)) = parse_any(text, format) else {
            return self
                .apply_to_partial_date(text, person, version)
                .ok_or(NoticeKind::WrongForm);
        };
        let moved = match RESEARCH_YEARS.contains(&date.year()) && keeps_time && is_precise(time) {
            true => earlier(date, person),
            false => self.apply((date, format.contains("YYYY")), person, version)?,
        };
        let Some(moved) = moved else {
            return Ok(text.to_owned());
        };
        if !keeps_time {
            return Ok(write(&format, moved));
        }
        // An offset tells whether the real day had summer time, and a few such days tell the shift.
        let neutral_time = with_neutral_offset(time, format == ISO_FORMAT).filter(|_| version == KeyVersion::Two);
        Ok(write(&format, moved) + neutral_time.as_deref().unwrap_or(time))
    }

    /// Returns the stand-in for `YYYY` or `YYYY-MM`, which FHIR allows in place of a date.
    fn apply_to_partial_date(self, text: &str, person: &Person, version: KeyVersion) -> Option<String> {
        let mut rest = text;
        let year = take_number(&mut rest, 4, 4)
            .map(i32::from)
            .filter(|year| (1800..2200).contains(year))?;
        let month = match rest.strip_prefix('-') {
            Some(mut digits) => Some(take_number(&mut digits, 2, 2).filter(|_| digits.is_empty())?),
            None => rest.is_empty().then_some(None)?,
        };
        if version == KeyVersion::One {
            return Some(year.to_string());
        }
        let first_day = |month: u16| Date::from_calendar_date(year, Month::try_from(month as u8).ok()?, 1).ok();
        let moved = match self {
            Self::Birthday => earlier(first_day(month.unwrap_or(1))?, person)?,
            Self::Earlier => whole_months_earlier(first_day(month.unwrap_or(12))?, person)?,
        };
        Some(write(if month.is_some() { "YYYY-MM" } else { "YYYY" }, moved))
    }
}

fn earlier(date: Date, person: &Person) -> Option<Date> {
    let days = i32::from(person.shift_days());
    #[cfg(feature = "sabotage")]
    let days = days + i32::from(date.day()) * i32::from(symbolon_sabotage::Bug::IntervalsChange.on());
    Date::from_julian_day(date.to_julian_day() - days).ok()
}

/// Moves the first day of a month back by the months that always fit into the person's shift. With the shift in days,
/// two different months could become one.
fn whole_months_earlier(date: Date, person: &Person) -> Option<Date> {
    /// The most days that one, two and more months in a row have.
    const LONGEST_SPANS: [u16; 11] = [31, 62, 92, 123, 153, 184, 215, 245, 276, 306, 337];
    let count = LONGEST_SPANS
        .iter()
        .filter(|days| **days <= person.shift_days())
        .count() as u8;
    let year = date.year() - i32::from(count >= u8::from(date.month()));
    Date::from_calendar_date(year, date.month().nth_prev(count), 1).ok()
}

fn other_day_of_year(date: Date, person: &Person) -> Option<Date> {
    let day_count = time::util::days_in_year(date.year());
    let day = person.choose("birthday", day_count);
    let day = if day + 1 == date.ordinal() { day + 1 } else { day };
    Date::from_ordinal_date(date.year(), day % day_count + 1).ok()
}

/// Returns whether `text` is a date in `format`, or in an unambiguous format.
pub(crate) fn is_date(text: &str, format: Option<&str>) -> bool {
    parse_any(text, format).is_some()
}

/// Returns the dates such as `2026-03-01` in `text`, with their times. One inside an id or a link does not count.
pub(crate) fn find_iso_dates(text: &str) -> impl Iterator<Item = Range<usize>> {
    find_all_iso_dates(text).filter_map(|(range, is_joined)| (!is_joined).then_some(range))
}

/// Returns the dates such as `07/13/20` that a time of day follows, as programs write them into a text.
pub(crate) fn find_time_stamps(text: &str) -> impl Iterator<Item = Range<usize>> {
    static STAMP: LazyLock<Regex> = LazyLock::new(|| {
        crate::compile(concat!(
            r"(?-u)\b((?:(?:0?[1-9]|1[0-2])[/.-][0-3]?\d|[0-3]?\d[/.-](?:0?[1-9]|1[0-2]))[/.-](?:(?:19|20)\d\d|[0-3]\d)",
            r"|(?:19|20)\d\d[/.][01]?\d[/.][0-3]?\d)(?:,? |T)[0-2]?\d:[0-5]\d"
        ))
    });
    let stamps = text.contains(':').then(|| STAMP.captures_iter(text));
    stamps
        .into_iter()
        .flatten()
        .filter_map(|parts| Some(parts.get(1)?.range()))
}

/// Returns all dates such as `2026-03-01`, each with whether it is joined to a word, as in `IMG-2026-03-01.jpg`.
pub(crate) fn find_all_iso_dates(text: &str) -> impl Iterator<Item = (Range<usize>, bool)> {
    static DATE: LazyLock<Regex> = LazyLock::new(|| {
        // After a space, only a time with seconds and an offset is certainly no range.
        crate::compile(concat!(
            r"(?-u)(?:19\d|2[01]\d|22[0-2])\d-\d\d-\d\d(?:[T ]\d\d:\d\d:\d\d(?:\.\d{1,9})?(?:\+\d\d(?::?\d\d)?|-(?:0\d|1[01])(?::?[03]0)?| (?:GMT|UTC)?[+-](?:0\d|1[0-4]):?[034][05])\b",
            r"|T\d\d:\d\d(?::\d\d(?:\.\d{1,9})?)?(?:Z|[+-]\d\d:?\d\d)?)?"
        ))
    });
    // `22:00:00-06:00:00` is a range after all, and `06:00:00 +1200 mL` has an amount.
    let without_range = |date: regex::Match<'_>| {
        let (day, after) = (date.start()..date.start() + "2026-03-01".len(), &text[date.end()..]);
        let offset = text[day.end..date.end()]
            .rsplit_once(['+', '-'])
            .map(|(_, offset)| offset);
        let rest = after.strip_prefix([':', '-']).unwrap_or_default();
        let is_range = rest.starts_with(char::is_alphanumeric) && date.as_str().contains(' ')
            || offset.is_some() && after.starts_with(':') && rest.starts_with(char::is_numeric);
        let is_amount = offset.is_some_and(|offset| !offset.contains(':') && !offset.starts_with('0'))
            && (starts_with_unit(after) || starts_with_short_unit(after));
        match is_range || is_amount {
            true => day,
            false => date.range(),
        }
    };
    let dates = DATE.find_iter(if text.contains('-') { text } else { "" });
    dates.map(without_range).filter_map(|range| {
        let word_before = text[..range.start].strip_suffix(['-', '/']).unwrap_or_default();
        let word_after = text[range.end..].strip_prefix('-').unwrap_or_default();
        let is_date_at = |range: Range<usize>| text.get(range).is_some_and(|other| is_date(other, None));
        // A period can be written as two dates with one of these signs between them.
        let last_word = word_before[word_before.ceil_char_boundary(word_before.len().saturating_sub(32))..]
            .rsplit([' ', '\n', '('])
            .next();
        // A label such as `Admit-` has small letters, unlike the beginning of an id such as `LAB-`.
        let is_label = |word: &str| word.len() > 3 && word.chars().skip(1).all(|sign| sign.is_ascii_lowercase());
        let is_start = !word_before.ends_with(char::is_alphanumeric)
            || last_word.is_some_and(is_label) && text[..range.start].ends_with('-')
            || is_date_at(range.start.saturating_sub(11)..range.start - 1);
        let is_end = !word_after.starts_with(char::is_alphanumeric) || is_date_at(range.end + 1..range.end + 11);
        let is_end = is_end && !begins_with_last_day(&text[range.end..]);
        let is_in_word = text[..range.start].ends_with(|sign: char| sign.is_ascii_alphabetic());
        let is_in_number = text[..range.start].ends_with(|sign: char| sign.is_ascii_digit())
            || text[range.end..].starts_with(|sign: char| sign.is_ascii_digit());
        (!is_in_number && is_date_at(range.clone())).then_some((range, !is_start || !is_end || is_in_word))
    })
}

/// Returns whether the text `after` a date is like the `/14` of `2026-03-10/14`, which would not move with that date.
pub(crate) fn begins_with_last_day(after: &str) -> bool {
    let last_day = after.strip_prefix(['/', '–']).unwrap_or_default();
    let digit_count = last_day.bytes().take(3).take_while(u8::is_ascii_digit).count();
    (1..=2).contains(&digit_count) && !last_day[digit_count..].starts_with(':')
}

/// Returns the date in `text`, which must have an unambiguous format, and the time of day that follows it.
pub(crate) fn date_and_time(text: &str) -> Option<(Date, &str)> {
    parse_any(text, None).map(|(_, date, time)| (date, time))
}

/// Returns the day of `text`, which is a date in `format` or in an unambiguous format.
pub(crate) fn day_of(text: &str, format: Option<&str>) -> Option<Date> {
    match format.and_then(ticks_per_day).zip(text.parse::<i64>().ok()) {
        // These mean that the time is not set.
        Some((_, -1 | 0)) => None,
        Some((ticks_per_day, ticks)) => day_of_ticks(ticks, ticks_per_day),
        None => parse_any(text, format).map(|(_, date, _)| date),
    }
}

fn day_of_ticks(ticks: i64, ticks_per_day: i64) -> Option<Date> {
    let day = i32::try_from(ticks.div_euclid(ticks_per_day)).ok()?;
    Date::from_julian_day(day.checked_add(OffsetDateTime::UNIX_EPOCH.date().to_julian_day())?).ok()
}

/// Returns whether `text` is within a few minutes of this machine's time. Without an offset, it counts as UTC.
pub(crate) fn is_present_time(text: &str) -> bool {
    const TOLERANCE_SECONDS: i64 = 5 * 60;
    let seconds = date_and_time(text).and_then(|(date, time)| {
        Some(date.midnight().assume_utc().unix_timestamp() + 60 * i64::from(minutes_in_utc(time)?))
    });
    seconds.is_some_and(|seconds| (seconds - OffsetDateTime::now_utc().unix_timestamp()).abs() <= TOLERANCE_SECONDS)
}

/// Parses `text`, and returns its format, its date and its time of day. If the year ends the stated `format`, it may have
/// two digits or four.
fn parse_any<'a>(text: &'a str, format: Option<&'a str>) -> Option<(Cow<'a, str>, Date, &'a str)> {
    // Most dates have this form, which is read faster without interpreting a format.
    if format.is_none()
        && let Some(([year, month, day], time)) = iso_parts(text)
    {
        return date_with_time([year, month, day], time).map(|date| (Cow::Borrowed(ISO_FORMAT), date, time));
    }
    let other_year = || {
        let start = format?.trim_end_matches('Y');
        let year = match format?.len() - start.len() {
            _ if start.ends_with(char::is_alphabetic) => return None,
            2 => "YYYY",
            4 => "YY",
            _ => return None,
        };
        Some(Cow::Owned([start, year].concat()))
    };
    // Under `MM.DD.YYYY`, only some of the dates with dots would be read the other way round.
    let is_month_first = format.is_some_and(|format| format.starts_with("MM.DD."));
    let other_formats = UNAMBIGUOUS_FORMATS
        .into_iter()
        .filter(|other| !is_month_first || !other.starts_with("DD.MM."));
    let usual_formats = format.into_iter().chain(other_formats).map(Cow::Borrowed);
    let mut formats = usual_formats.chain(std::iter::once_with(other_year).flatten());
    formats.find_map(|format| parse(&format, text).map(|(date, time)| (format, date, time)))
}

/// Returns the numbers of a `text` that begins like `2026-03-01`, and the rest.
fn iso_parts(mut text: &str) -> Option<([u16; 3], &str)> {
    let year = take_number(&mut text, 4, 4)?;
    let mut take_part = || {
        text = text.strip_prefix('-')?;
        take_number(&mut text, 2, 2)
    };
    Some(([year, take_part()?, take_part()?], text))
}

/// Returns the date with these numbers, if it exists and only a `time` of day follows it.
fn date_with_time([year, month, day]: [u16; 3], time: &str) -> Option<Date> {
    let date = Date::from_calendar_date(year.into(), Month::try_from(month as u8).ok()?, day as u8).ok()?;
    (time.is_empty() || is_time_of_day(time)).then_some(date)
}

/// Returns whether `format` names a year, a month and a day once each, or is a Unix time.
pub(crate) fn is_valid_format(format: &str) -> bool {
    let count = |is_wanted: fn(&Part) -> bool| parts(format).filter(is_wanted).count();
    let counts = [
        count(|part| matches!(part, Part::Year | Part::ShortYear)),
        count(|part| matches!(part, Part::Month | Part::MonthName | Part::FullMonthName)),
        count(|part| matches!(part, Part::Day)),
        count(|part| matches!(part, Part::Separator(sign) if sign.is_ascii_alphanumeric())),
    ];
    counts == [1, 1, 1, 0] || format != MONGODB_FORMAT && ticks_per_day(format).is_some()
}

pub(crate) fn ticks_per_day(format: &str) -> Option<i64> {
    match format {
        "unix" => Some(86_400),
        "unix-ms" | MONGODB_FORMAT => Some(86_400_000),
        _ => None,
    }
}

#[derive(Clone, Copy)]
enum Part {
    Year,
    ShortYear,
    MonthName,
    /// Only a rule can ask for this. If each value decided, an abbreviation would show that its real month was May.
    FullMonthName,
    Month,
    Day,
    Separator(char),
}

fn parts(mut format: &str) -> impl Iterator<Item = Part> {
    const NAMES: [(&str, Part); 6] = [
        ("YYYY", Part::Year),
        ("YY", Part::ShortYear),
        ("MMMM", Part::FullMonthName),
        ("MMM", Part::MonthName),
        ("MM", Part::Month),
        ("DD", Part::Day),
    ];
    std::iter::from_fn(move || {
        let sign = format.chars().next()?;
        let named = NAMES.iter().find(|(name, _)| format.starts_with(name));
        let (length, part) = named.map_or((sign.len_utf8(), Part::Separator(sign)), |(name, part)| {
            (name.len(), *part)
        });
        format = &format[length..];
        Some(part)
    })
}

/// Parses `text`, and returns its date and the time of day that follows it.
fn parse<'a>(format: &str, mut text: &'a str) -> Option<(Date, &'a str)> {
    let (mut year, mut month, mut day) = (None, None, None);
    // Without separators, `50115` could be in 2005 or in 1950.
    let digits_min = if format.contains("MMDD") || format.contains("DDMMY") {
        2
    } else {
        1
    };
    for part in parts(format) {
        match part {
            Part::Year => year = Some(take_number(&mut text, 4, 4)?),
            // The century matters only for leap years and placeholders.
            Part::ShortYear => {
                year = take_number(&mut text, 2, 2).map(|year| year + if year < 50 { 2000 } else { 1900 })
            }
            Part::Month => month = Some(Month::try_from(take_number(&mut text, digits_min, 2)? as u8).ok()?),
            Part::MonthName | Part::FullMonthName => month = Some(take_month_name(&mut text)?),
            Part::Day => day = Some(take_number(&mut text, digits_min, 2)? as u8),
            // SQL Server pads a day with a space.
            Part::Separator(' ') => text = text.strip_prefix("  ").or_else(|| text.strip_prefix(' '))?,
            Part::Separator(sign) => text = text.strip_prefix(sign)?,
        }
    }
    let date = Date::from_calendar_date(year?.into(), month?, day?).ok()?;
    (text.is_empty() || is_time_of_day(text)).then_some((date, text))
}

fn take_number(text: &mut &str, digits_min: usize, digits_max: usize) -> Option<u16> {
    let count = text.bytes().take(digits_max).take_while(u8::is_ascii_digit).count();
    let (digits, rest) = text.split_at(count);
    *text = rest;
    digits.parse().ok().filter(|_| count >= digits_min)
}

/// Takes an English month, or its first three or more letters.
fn take_month_name(text: &mut &str) -> Option<Month> {
    let (name, rest) = text.split_at(text.bytes().take_while(u8::is_ascii_alphabetic).count());
    *text = rest;
    let name = Some(name.to_ascii_lowercase()).filter(|name| name.len() >= 3)?;
    let mut months = (0..12).map(|count| Month::January.nth_next(count));
    months.find(|month| month.to_string().to_ascii_lowercase().starts_with(&name))
}

fn write(format: &str, date: Date) -> String {
    let mut text = String::with_capacity(4 * format.len());
    let year = date.year().unsigned_abs();
    for part in parts(format) {
        match part {
            Part::Year => push_digits(&mut text, year, &[1000, 100, 10, 1]),
            Part::ShortYear => push_digits(&mut text, year, &[10, 1]),
            Part::Month => push_digits(&mut text, u8::from(date.month()).into(), &[10, 1]),
            Part::MonthName => text.extend(date.month().to_string().chars().take(3)),
            Part::FullMonthName => text.push_str(&date.month().to_string()),
            Part::Day => push_digits(&mut text, date.day().into(), &[10, 1]),
            Part::Separator(sign) => text.push(sign),
        }
    }
    text
}

/// Appends the digits of `number` at these decimal `places`.
fn push_digits(text: &mut String, number: u32, places: &[u32]) {
    text.extend(
        places
            .iter()
            .filter_map(|place| char::from_digit(number / place % 10, 10)),
    );
}

/// Returns whether a `date` has its day and its month in digits, and its year where `format` has it. Only such a date can
/// confirm their order.
pub(crate) fn has_day_and_month_of(date: &str, format: Option<&str>) -> bool {
    let digit_count = date.bytes().take_while(u8::is_ascii_digit).count();
    let begins_with_year = digit_count == "YYYY".len();
    let is_partial = begins_with_year && date.len() <= "YYYY-MM".len();
    let has_month_name = date.chars().take("DD MMM".len()).any(char::is_alphabetic);
    !is_partial && !has_month_name && (!begins_with_year || format.is_none_or(|format| format.starts_with("YYYY")))
}

/// Returns whether `text` would be a date if the day and the month of `format` changed places.
pub(crate) fn is_swapped_date(text: &str, format: &str) -> bool {
    if let Some(([year, month, day], time)) = iso_parts(text).filter(|_| !format.starts_with("YYYY-DD")) {
        return date_with_time([year, day, month], time).is_some();
    }
    let swapped = format
        .split("DD")
        .map(|part| part.replace("MM", "DD"))
        .collect::<Vec<_>>()
        .join("MM");
    !format.contains("MMM") && is_date(text, Some(&swapped))
}
