//! Finds the dates in a write, and decides which fields may have them.
//!
//! A date that a program has computed from a shifted one looks like any other, and may come from an earlier run. So
//! only the user can say which fields get real dates.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::LazyLock;

use regex::Regex;
use time::{Date, Duration, OffsetDateTime};

use super::{Kind, Rules, is_listed};
use crate::dates::{Shift, day_of, ticks_per_day};
use crate::note_dates::dates_with_month_names;
use crate::units::starts_with_unit;

/// The formats that a program may use although no rule states them.
const AMBIGUOUS_FORMATS: [&str; 5] = ["MM/DD/YYYY", "DD/MM/YYYY", "MM-DD-YYYY", "DD-MM-YYYY", "MM.DD.YYYY"];
/// The years of the dates that are shifted. Others are placeholders.
const REAL_YEARS: Range<i32> = 1801..2222;

/// A date in a request.
pub struct WrittenDate {
    /// Its offset in its text.
    pub start: usize,
    /// Its day, as in `2026-03-01`, or its month or its year.
    pub day: String,
    /// Whether that is today in some time zone.
    pub is_today: bool,
}

impl WrittenDate {
    fn new(start: usize, day: Date) -> Option<Self> {
        let now = OffsetDateTime::now_utc();
        let todays = (now - Duration::hours(12)).date()..=(now + Duration::hours(14)).date();
        REAL_YEARS.contains(&day.year()).then(|| Self {
            start,
            day: day.to_string(),
            is_today: todays.contains(&day),
        })
    }
}

impl Rules {
    /// Returns the dates in a `text` that a program writes to `field`. One that has two readings comes twice.
    pub fn dates_in(&self, field: &str, text: &str) -> Vec<WrittenDate> {
        static NUMBERS: LazyLock<Regex> = LazyLock::new(|| {
            crate::compile(r"[0-9]+(?:[-/]|[.年] ?)[0-9][0-9]?(?:[-/]|[.月] ?)[0-9]+日?|[0-9]{8}T[0-9]{4}|[0-9]{6,}")
        });
        if !text.contains(char::is_numeric) || !self.move_dates() {
            return Vec::new();
        }
        let rule = self.for_column(field).filter(|rule| matches!(rule.kind, Kind::Date(_)));
        let value = text.trim().trim_matches(['\'', '"']);
        if let Some(day) = rule.and_then(|rule| day_of(value, rule.date_format.as_deref())) {
            return WrittenDate::new(0, day).into_iter().collect();
        }
        let integer = rule.and(value.parse::<i64>().ok());
        if let Some(day) = integer.and_then(|integer| day_of(value, Some(format_of_integer(integer)?))) {
            return WrittenDate::new(0, day).into_iter().collect();
        }
        // Any other field can have a year by chance.
        if is_month(value) && (rule.is_some() || self.writes_fhir()) || is_year(value) && self.have_date_in(field) {
            return vec![WrittenDate {
                start: 0,
                day: value.to_owned(),
                is_today: false,
            }];
        }
        let named_dates = dates_with_month_names(text).filter_map(|date| WrittenDate::new(date.range.start, date.day));
        let mut dates: Vec<WrittenDate> = named_dates.chain(dates_in_other_orders(text)).collect();
        dates.extend(
            NUMBERS
                .find_iter(text)
                .filter(|date| !date.as_str().contains(". ") || !may_be_sentences(date.as_str(), &text[date.end()..]))
                .flat_map(|date| self.readings_of(date.start(), &date.as_str().replace(' ', ""))),
        );
        dates.sort_by_key(|date| date.start);
        dates
    }

    /// Returns what `date`, which has only digits and separators, can mean.
    fn readings_of(&self, start: usize, date: &str) -> Vec<WrittenDate> {
        let stated_formats = self.iter().filter_map(|rule| rule.date_format.as_deref());
        // Any large number is a Unix time.
        let formats = stated_formats.filter(|format| ticks_per_day(format).is_none());
        let has_century = date
            .split(|sign: char| !sign.is_ascii_digit())
            .any(|group| group.len() == "YYYY".len());
        let basic_form = date.split_once('T').and_then(|(day, _)| day_of(day, Some("YYYYMMDD")));
        let days: BTreeSet<Date> = match day_of(date, None).or(basic_form) {
            Some(day) => [day].into(),
            None => formats
                .chain(AMBIGUOUS_FORMATS.into_iter().filter(|_| has_century))
                .filter_map(|format| day_of(date, Some(format)))
                .collect(),
        };
        let mut readings: Vec<WrittenDate> = days
            .into_iter()
            .filter_map(|day| WrittenDate::new(start, day))
            .collect();
        if readings.iter().any(|reading| reading.is_today) {
            readings.retain(|reading| reading.is_today);
        }
        readings
    }

    /// Returns whether a member of this `name` is for dates, or for a part of one, as Rails's `dob(1i)` is.
    pub fn have_date_in(&self, name: &str) -> bool {
        let name = name.split('(').next().unwrap_or(name);
        match self.for_column(name) {
            Some(rule) => matches!(rule.kind, Kind::Date(_)),
            None => {
                self.writes_fhir()
                    && (name.ends_with("Date")
                        || name.ends_with("DateTime")
                        || ["date", "start", "end"].contains(&name))
            }
        }
    }

    /// Returns whether a write may have any date in a member or a column of this `name`.
    pub fn accept_dates_in(&self, name: &str) -> bool {
        is_listed(name, &self.new_dates)
    }

    fn move_dates(&self) -> bool {
        let mut shifts = [Shift::Birthday, Shift::Earlier].into_iter();
        self.writes_fhir() || shifts.any(|shift| self.have_kind(Kind::Date(shift)))
    }
}

/// Returns the dates such as `Tue Aug 19 10:00:00 2025`, as C and Java write them, and such as `2025 Aug 19`.
fn dates_in_other_orders(text: &str) -> impl Iterator<Item = WrittenDate> {
    static ORDERS: LazyLock<[Regex; 2]> = LazyLock::new(|| {
        let (year, day) = (r"(?<year>\d{4})", r"(?<day>\d\d?)");
        [
            format!(r"(?<month>[A-Z][a-z]{{2}}) {{1,2}}{day} \d\d:\d\d:\d\d(?: [A-Z+-][A-Z0-9]{{2,4}})? {year}"),
            format!(r"{year},? (?<month>[A-Z][a-z]{{2,8}})\.? {day}"),
        ]
        .map(|order| crate::compile(&format!(r"(?-u)\b{order}\b")))
    });
    ORDERS
        .iter()
        .flat_map(|order| order.captures_iter(text))
        .filter_map(|parts| {
            let day = day_of(
                &format!("{} {} {}", &parts["day"], &parts["month"], &parts["year"]),
                None,
            )?;
            WrittenDate::new(parts.get(0)?.start(), day)
        })
}

/// Returns whether the points in a `date` may end sentences, as in "in 2019. 2. 3 stents" and "to 10. 2. 2000 IU".
fn may_be_sentences(date: &str, after: &str) -> bool {
    let begins_with_year = date.find('.') == Some("YYYY".len());
    starts_with_unit(after) || begins_with_year && date.len() < "YYYY. MM. DD".len() && !after.starts_with('.')
}

/// Returns the format that an `integer` in a field for dates most likely has.
fn format_of_integer(integer: i64) -> Option<&'static str> {
    match integer.unsigned_abs() {
        18_010_101..22_220_101 if integer > 0 => Some("YYYYMMDD"),
        ..100_000 => None,
        100_000..10_000_000_000 => Some("unix"),
        _ => Some("unix-ms"),
    }
}

fn is_year(text: &str) -> bool {
    text.len() == "2026".len() && text.parse().is_ok_and(|year| REAL_YEARS.contains(&year))
}

fn is_month(text: &str) -> bool {
    let is_number_of_month =
        |month: &str| month.len() == 2 && month.parse().is_ok_and(|month: u8| (1..=12).contains(&month));
    text.split_once('-')
        .is_some_and(|(year, month)| is_year(year) && is_number_of_month(month))
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIELDS: &str = "[fields]\nday = 'date DD/MM/YY'\nseen = 'date unix-ms'\ncode = 'keep'";

    #[test]
    fn a_date_is_found_in_any_usual_format_and_in_that_of_its_field() {
        let rules = Rules::parse(FIELDS).unwrap();
        for (field, text, expected) in [
            ("day", "01/03/26", "2026-03-01"),
            ("day", "2026-03", "2026-03"),
            ("day", "2026", "2026"),
            ("day", "7 days", ""),
            ("day", "20260301", "2026-03-01"),
            ("day", "-367113600000", "1958-05-15"),
            ("seen", "1772357400000", "2026-03-01"),
            ("seen", "0", ""),
            ("due", "eq2026-03-01T09:30:00Z", "2026-03-01"),
            ("due", "03/01/2026", "2026-01-03 2026-03-01"),
            ("due", "9999-12-31", ""),
            (
                "note",
                "Born March 1, 1980, seen 2.3.2026 and 4 Apr 2026.",
                "1980-03-01 2026-03-02 2026-04-04",
            ),
            (
                "note",
                "March 1st, 2026, 2nd of Mar. 2026, 03MAR2026",
                "2026-03-01 2026-03-02 2026-03-03",
            ),
            ("sql", "WHERE day = '01/03/26'", "2026-03-01"),
            (
                "note",
                "scan_05-May-2026T10, 06-May-26, May 7, 20 mg",
                "2026-05-05 2026-05-06",
            ),
            (
                "note",
                "2. 3. 2026, then 2026. 03. 04., then 2026 Mar 5",
                "2026-03-02 2026-03-04 2026-03-05",
            ),
            ("note", "1. MI in 2019. 2. 3 stents, titrate to 10. 2. 2000 IU", ""),
            ("code", "2026", ""),
            ("code", "E11.9 1.2.3 123-45-6789 10.0.0.1 1-0-1", ""),
        ] {
            let days: Vec<String> = rules.dates_in(field, text).into_iter().map(|date| date.day).collect();
            assert_eq!(days.join(" "), expected, "{field} {text}");
        }
        let today = OffsetDateTime::now_utc().date().to_string();
        assert!(rules.dates_in("due", &today)[0].is_today && !rules.dates_in("due", "2020-03-01")[0].is_today);
        assert!(
            Rules::parse("[fields]\ncode = 'keep'")
                .unwrap()
                .dates_in("due", &today)
                .is_empty()
        );
    }

    #[test]
    fn the_listed_fields_accept_dates() {
        let rules = Rules::parse(&format!("new_dates = ['startAt']\n{FIELDS}")).unwrap();
        assert!(rules.accept_dates_in("start_at") && !rules.accept_dates_in("day"));
        assert_eq!(Rules::parse(&rules.to_toml()).unwrap(), rules);
        assert!(
            Rules::parse(&format!("new_dates = ['*']\n{FIELDS}"))
                .unwrap()
                .accept_dates_in("day")
        );
    }
}
