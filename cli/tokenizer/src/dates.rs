//! Reads dates in many formats, moves them, and writes them back in the same format.

use std::sync::LazyLock;

use regex::Regex;
use time::{Date, Month, OffsetDateTime};

use crate::keys::Person;

/// The formats that are always accepted, because they cannot be mistaken for another.
const UNAMBIGUOUS_FORMATS: [&str; 9] = [
    "YYYY-MM-DD",
    "DD.MM.YYYY",
    "YYYY/MM/DD",
    "YYYY.MM.DD",
    "YYYY年MM月DD日",
    "DD-MMM-YYYY",
    "DD MMM YYYY",
    "MMM DD, YYYY",
    "MMM DD YYYY",
];

/// The only text that may follow a date: a time of day and a time zone. Anything else could be personal data.
static TIME_OF_DAY: LazyLock<Regex> = LazyLock::new(|| {
    let time = r"(?:T|,? +)[0-9]{1,2}:[0-9]{2}(?::[0-9]{2}(?:[.,][0-9]{1,9})?)?(?: ?[AaPp][Mm])?";
    crate::compile(&format!(
        r"^(?:{time} ?(?:Z|UTC|GMT)?(?:[+-][0-9]{{2}}(?::?[0-9]{{2}})?)?|Z)$"
    ))
});

/// How a date is moved.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Shift {
    /// To another day of the same year, without its time of day.
    Birthday,
    /// Back by the person's number of days, so that intervals stay.
    Earlier,
}

impl Shift {
    fn apply(self, date: Date, person: &Person) -> Option<Date> {
        match self {
            Self::Birthday => {
                let day_count = time::util::days_in_year(date.year());
                let day = person.choose("birthday", day_count);
                let day = if day + 1 == date.ordinal() { day + 1 } else { day };
                Date::from_ordinal_date(date.year(), day % day_count + 1).ok()
            }
            Self::Earlier => {
                let days = 1 + i32::from(person.choose("date", 365));
                #[cfg(feature = "sabotage")]
                let days = days + i32::from(date.day()) * i32::from(symbolon_sabotage::Bug::IntervalsChange.on());
                Date::from_julian_day(date.to_julian_day() - days).ok()
            }
        }
    }

    /// Returns the stand-in for `text`, or `None` if that is a date neither in `format` nor in an unambiguous format.
    pub(crate) fn apply_to_text(self, text: &str, format: Option<&str>, person: &Person) -> Option<String> {
        if let Some(ticks_per_day) = format.and_then(ticks_per_day)
            && let Ok(ticks) = text.parse::<i64>()
        {
            let epoch = OffsetDateTime::UNIX_EPOCH.date().to_julian_day();
            let day = i32::try_from(ticks.div_euclid(ticks_per_day))
                .ok()?
                .checked_add(epoch)?;
            let new_day = self.apply(Date::from_julian_day(day).ok()?, person)?.to_julian_day();
            let time_of_day = ticks.rem_euclid(ticks_per_day) * i64::from(self == Self::Earlier);
            return Some((i64::from(new_day - epoch) * ticks_per_day + time_of_day).to_string());
        }
        let mut formats = format.into_iter().chain(UNAMBIGUOUS_FORMATS);
        let Some((format, (date, time))) = formats.find_map(|format| Some((format, parse(format, text)?))) else {
            return year_of_partial_date(text).map(str::to_owned);
        };
        let time = if self == Self::Earlier { time } else { "" };
        Some(write(format, self.apply(date, person)?) + time)
    }
}

/// Returns whether `text` is a date in `format`, or without one, in an unambiguous format.
pub(crate) fn is_date(text: &str, format: Option<&str>) -> bool {
    match format {
        Some(format) => parse(format, text).is_some(),
        None => UNAMBIGUOUS_FORMATS.iter().any(|format| parse(format, text).is_some()),
    }
}

/// Returns whether `format` names a year, a month and a day once each, or is a Unix time.
pub(crate) fn is_valid_format(format: &str) -> bool {
    let count = |is_wanted: fn(&Part) -> bool| parts(format).filter(is_wanted).count();
    let counts = [
        count(|part| matches!(part, Part::Year | Part::ShortYear)),
        count(|part| matches!(part, Part::Month | Part::MonthName)),
        count(|part| matches!(part, Part::Day)),
        count(|part| matches!(part, Part::Separator(sign) if sign.is_ascii_alphanumeric())),
    ];
    counts == [1, 1, 1, 0] || ticks_per_day(format).is_some()
}

fn ticks_per_day(format: &str) -> Option<i64> {
    match format {
        "unix" => Some(86_400),
        "unix-ms" => Some(86_400_000),
        _ => None,
    }
}

/// Returns the year of `YYYY` or `YYYY-MM`, which FHIR allows in place of a date.
fn year_of_partial_date(text: &str) -> Option<&str> {
    let (year, month) = text.split_once('-').unwrap_or((text, "01"));
    let has_digits = |text: &str, count| text.len() == count && text.bytes().all(|byte| byte.is_ascii_digit());
    (has_digits(year, 4) && has_digits(month, 2) && ("1800".."2200").contains(&year)).then_some(year)
}

#[derive(Clone, Copy)]
enum Part {
    Year,
    ShortYear,
    MonthName,
    Month,
    Day,
    Separator(char),
}

fn parts(mut format: &str) -> impl Iterator<Item = Part> {
    const NAMES: [(&str, Part); 5] = [
        ("YYYY", Part::Year),
        ("YY", Part::ShortYear),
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
    for part in parts(format) {
        match part {
            Part::Year => year = Some(take_number(&mut text, 4, 4)?),
            // The century matters only for leap years.
            Part::ShortYear => year = Some(2000 + take_number(&mut text, 2, 2)?),
            Part::Month => month = Some(Month::try_from(take_number(&mut text, 1, 2)? as u8).ok()?),
            Part::MonthName => month = Some(take_month_name(&mut text)?),
            Part::Day => day = Some(take_number(&mut text, 1, 2)? as u8),
            Part::Separator(sign) => text = text.strip_prefix(sign)?,
        }
    }
    let date = Date::from_calendar_date(year?.into(), month?, day?).ok()?;
    (text.is_empty() || TIME_OF_DAY.is_match(text)).then_some((date, text))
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
    let write_part = |part| match part {
        Part::Year => format!("{:04}", date.year()),
        Part::ShortYear => format!("{:02}", date.year() % 100),
        Part::Month => format!("{:02}", u8::from(date.month())),
        Part::MonthName => format!("{:.3}", date.month().to_string()),
        Part::Day => format!("{:02}", date.day()),
        Part::Separator(sign) => sign.to_string(),
    };
    parts(format).map(write_part).collect()
}
