//! Finds a birthday in free text, in any usual spelling. Beside its stand-in, it would reveal how far all dates are moved.

use std::ops::Range;
use std::sync::LazyLock;

use regex::Regex;
use time::OffsetDateTime;

use crate::dates::{date_and_time, ticks_per_day};
use crate::patterns::is_part_of_other_value;
use crate::quick_search::{digit_run_lengths, has_two_numbers};

const MONTHS: [&str; 12] = [
    "jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec",
];

/// The time of day that Java and Unix write between the day and the year.
const TIME: &str = r"\d\d:\d\d:\d\d(?: [a-z]{1,5})?";

/// A date in folded text. Its ends are checked separately, because a label or a time may touch it.
static DATE: LazyLock<Regex> = LazyLock::new(|| {
    let (month, day) = (
        format!(r"(?:{})[a-z]*\.?", MONTHS.join("|")),
        r"\d\d?(?:st|nd|rd|th|\.)?",
    );
    crate::compile(&format!(
        r"(?-u)\d{{1,4}}(?:[-/_]|\. ?| [-/] )\d\d?(?:[-/_]|\. ?| [-/] )\d{{1,4}}|\d{{8}}|\d{{6}}|\d{{4}}[ /-]{month}[ /-]\d\d?|{day}[ /_-]?(?:of )?{month},?[ /_-]?'?\d{{2,4}}|{month} \d\d? {TIME} \d{{4}}|{month}[ /_-]*(?:the )?{day}[, /_-]+(?:\d{{4}}|'?\d\d)|\d{{4}} \d\d \d\d|\d{{4}}, ?\d\d?, ?\d\d?|\d\d? \d\d? \d{{4}}|\d{{4}}(?u:[年년]) ?\d\d?(?u:[月월]) ?\d\d?(?u:[日일]?)"
    ))
});

/// A date whose format is unknown, so that its day and its month are interchangeable.
struct Numbers {
    year: u32,
    day_and_month: [u32; 2],
}

impl Numbers {
    fn parse(date: &str) -> Option<Self> {
        let groups = date.split(|sign: char| !sign.is_ascii_digit());
        let mut groups: Vec<&str> = groups.filter(|group| !group.is_empty()).collect();
        if let [day, _, _, _, year] = *groups {
            groups = vec![day, year];
        }
        if let [digits] = *groups {
            let ends = if digits.get(4..6)? <= "12" { [4, 6] } else { [2, 4] };
            groups = vec![
                digits.get(..ends[0])?,
                digits.get(ends[0]..ends[1])?,
                digits.get(ends[1]..)?,
            ];
        }
        let year = match groups.first()?.len() {
            4 => groups.remove(0),
            _ => groups.pop()?,
        };
        let named_month = (1..).zip(MONTHS).find(|(_, name)| date.contains(name));
        let numbers = groups.iter().filter_map(|group| group.parse().ok());
        let numbers: Vec<u32> = numbers.chain(named_month.map(|(month, _)| month)).collect();
        let mut day_and_month: [u32; 2] = numbers.try_into().ok()?;
        day_and_month.sort_unstable();
        Some(Self {
            year: year.parse().ok().filter(|_| matches!(year.len(), 2 | 4))?,
            day_and_month,
        })
    }

    fn is_same_day(&self, other: &Self) -> bool {
        let lacks_century = self.year.min(other.year) < 100;
        self.day_and_month == other.day_and_month
            && (self.year == other.year || lacks_century && self.year % 100 == other.year % 100)
    }
}

/// A day without its century, and with its day and its month in either order.
pub(crate) type Day = (u32, [u32; 2]);

/// Returns the position and the day of each date in a folded `text`.
pub(crate) fn find_days(text: &str) -> impl Iterator<Item = (Range<usize>, Day)> {
    // A date can begin inside another match.
    let dates = std::iter::successors(DATE.find(text), |date| DATE.find_at(text, date.start() + 1));
    dates.filter_map(|date| {
        let numbers = Numbers::parse(date.as_str())?;
        Some((date.range(), (numbers.year % 100, numbers.day_and_month)))
    })
}

/// Returns the days that `birthday` may mean, if it is a Unix time, a time in UTC, or six digits that may begin with the year.
pub(crate) fn possible_days(birthday: &str) -> Vec<String> {
    /// Midnight in the easternmost time zone is this much before that of UTC.
    const OFFSET_SECONDS_MAX: i64 = 14 * 3_600;
    let times = match birthday.parse::<i64>() {
        Ok(0..) if birthday.len() == 6 => {
            let (first, second, third) = (&birthday[..2], &birthday[2..4], &birthday[4..]);
            return vec![format!("{first}/{second}/{third}"), format!("{second}/{third}/{first}")];
        }
        Ok(19_000_101..21_000_101) => Vec::new(),
        Ok(ticks) if ticks.unsigned_abs() < 10_000_000_000 => vec![ticks, ticks.div_euclid(1_000)],
        Ok(ticks) => vec![ticks.div_euclid(1_000)],
        Err(_)
            if birthday.len() == "80/05/15".len()
                && let [first, second, third] = *birthday.split(['/', '-', '.']).collect::<Vec<_>>()
                && first.len() == 2 =>
        {
            return vec![format!("{second}/{third}/{first}")];
        }
        Err(_)
            if ["Z", "+00", "+0000", "+00:00", " UTC"]
                .iter()
                .any(|zone| birthday.ends_with(zone)) =>
        {
            seconds_of(birthday).into_iter().collect()
        }
        Err(_) => Vec::new(),
    };
    let local_times = times.into_iter().flat_map(|time| [time, time + OFFSET_SECONDS_MAX]);
    let days = local_times.filter_map(|time| OffsetDateTime::from_unix_timestamp(time).ok());
    days.map(|time| time.date().to_string()).collect()
}

/// Returns whether `birthday` is a time in UTC that is midnight further east, where the next day has begun.
pub(crate) fn may_be_eastern_midnight(birthday: &str, format: Option<&str>) -> bool {
    static MIDNIGHT: LazyLock<Regex> =
        LazyLock::new(|| crate::compile(r"[T ](?:1[013-9]|2[0-3]):(?:00|15|30):00(?:\.0+)?(?:Z|\+00(?::?00)?| UTC)$"));
    if let Some((ticks_per_day, ticks)) = format.and_then(ticks_per_day).zip(birthday.parse::<i64>().ok()) {
        let (time_of_day, hour) = (ticks.rem_euclid(ticks_per_day), ticks_per_day / 24);
        return time_of_day % (hour / 4) == 0 && matches!(time_of_day / hour, 10 | 11 | 13..);
    }
    birthday.len() > "1980-05-15T00:00".len() && MIDNIGHT.is_match(birthday)
}

/// Returns the Unix time of the full hour of `time`, which is in UTC.
fn seconds_of(time: &str) -> Option<i64> {
    let (date, time_of_day) = date_and_time(time)?;
    let hour: i64 = time_of_day.get(1..3)?.parse().ok()?;
    Some(date.midnight().assume_utc().unix_timestamp() + hour * 3_600)
}

/// Returns the ranges of `birthday` as a Unix time, in seconds or in milliseconds, as pandas writes it.
pub(crate) fn find_unix_birthday<'a>(birthday: &'a str, text: &'a str) -> impl Iterator<Item = Range<usize>> + 'a {
    /// Midnight in any time zone is at a quarter of an hour.
    const QUARTER_SECONDS: i64 = 15 * 60;
    static TIME: LazyLock<Regex> = LazyLock::new(|| crate::compile(r"(?-u)-?\b\d{6,11}00\b"));
    let is_birthday = move |time: &regex::Match<'_>| {
        time.as_str()
            .parse()
            .is_ok_and(|ticks: i64| ticks % QUARTER_SECONDS == 0)
            && possible_days(time.as_str())
                .iter()
                .any(|day| find_birthday(birthday, day).next().is_some())
    };
    TIME.find_iter(text).filter(is_birthday).map(|time| time.range())
}

/// Returns the ranges of `birthday` in `text`. Both are folded.
pub(crate) fn find_birthday<'a>(birthday: &'a str, text: &'a str) -> impl Iterator<Item = Range<usize>> + 'a {
    // A date in one number has six or eight digits, and a time of day can follow those.
    let may_have_date =
        has_two_numbers(text) || digit_run_lengths(text).any(|length| matches!(length, 6 | 8 | 12 | 14));
    let (mut wanted, mut position) = (None, if may_have_date { 0 } else { text.len() });
    std::iter::from_fn(move || {
        loop {
            let date = DATE.find_at(text, position)?;
            let wanted = wanted
                .get_or_insert_with(|| Numbers::parse(DATE.find(birthday)?.as_str()))
                .as_ref()?;
            let is_digit = |sign: char| sign.is_ascii_digit();
            let following_digits = text[date.end()..]
                .bytes()
                .take(7)
                .take_while(u8::is_ascii_digit)
                .count();
            // HL7 version 2 appends the time of day.
            let has_time = date.len() == 8 && date.as_str().chars().all(is_digit) && matches!(following_digits, 4 | 6);
            let is_whole = !text[..date.start()].ends_with(is_digit) && (following_digits == 0 || has_time);
            // The birthday can begin inside another match, as in `bed 1123 May 15, 1980`.
            position = date.start() + 1;
            let is_wanted = |date: &str| Numbers::parse(date).is_some_and(|date| date.is_same_day(wanted));
            let is_birthday = || match date.len() == 6 && date.as_str().chars().all(is_digit) {
                true => {
                    possible_days(date.as_str()).iter().any(|day| is_wanted(day))
                        && !is_part_of_other_value(text, date.range())
                }
                false => is_wanted(date.as_str()),
            };
            // `10 - 10 - 10` is a dose for each meal.
            let parts: Vec<&str> = date.as_str().split(" - ").collect();
            let is_dosage = matches!(*parts, [first, second, third] if first == second && second == third);
            if is_whole && !is_dosage && is_birthday() {
                position = date.end() + following_digits;
                return Some(date.start()..position);
            }
        }
    })
}
