//! Parses and formats times and durations for people.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde_json::Value;

use crate::failure::{Error, local};
use crate::limits::LOG_TIME_STEP;

pub use symbolon_settings::duration::parse_duration;

/// Parses a lifetime: a duration, or the time until a date such as `2027-01-15` or `2027-01-15T10:00+02:00`.
pub fn parse_lifetime(text: &str) -> Result<Duration, String> {
    let text = text.trim();
    if text.starts_with('-') {
        return Err("it must be in the future; write it as 15m, 90d or 2027-01-15".to_owned());
    }
    if !is_date(text) {
        return parse_duration_in_place_of_date(text);
    }
    let until = parse_date_time(text).ok_or_else(invalid_date_message)?;
    let remaining = until.duration_since(SystemTime::now());
    remaining.map_err(|_| format!("{} has passed", humantime::format_rfc3339_seconds(until)))
}

/// An expiry time, either relative to the time of creation or absolute.
#[derive(Debug, Clone, Copy)]
pub enum Expiry {
    /// The object expires this long after it is created.
    After(Duration),
    /// The object expires at this time.
    At(SystemTime),
}

impl Expiry {
    /// Returns the expiry time in Unix milliseconds. A relative expiry is counted from now.
    pub fn ms(self) -> Result<u64, Error> {
        match self {
            Self::After(lifetime) => Ok(now_ms()?.saturating_add(ms(lifetime))),
            Self::At(moment) => Ok(ms(moment.duration_since(UNIX_EPOCH).unwrap_or_default())),
        }
    }
}

/// Formats the expiry in a form that [`parse_expiry`] accepts.
impl std::fmt::Display for Expiry {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::After(lifetime) => {
                const DAY_S: u64 = 24 * 60 * 60;
                match lifetime.as_secs() {
                    seconds if seconds.is_multiple_of(DAY_S) => write!(f, "{}d", seconds / DAY_S),
                    seconds => write!(f, "{seconds}s"),
                }
            }
            Self::At(moment) => f.write_str(&format_timestamp(ms(moment
                .duration_since(UNIX_EPOCH)
                .unwrap_or_default()))),
        }
    }
}

/// Parses an expiry: a duration, or a date such as `2027-01-15`. Unlike [`parse_lifetime`], it does not convert a date
/// into a duration.
pub fn parse_expiry(text: &str) -> Result<Expiry, String> {
    let lifetime = parse_lifetime(text)?;
    let text = text.trim();
    let moment = is_date(text).then(|| parse_date_time(text)).flatten();
    Ok(moment.map_or(Expiry::After(lifetime), Expiry::At))
}

/// Parses a time in the past into Unix milliseconds: `7d` (ago), `2027-01-15` or `2027-01-15T10:00+02:00`.
pub fn parse_past(text: &str) -> Result<u64, String> {
    let text = text.trim();
    let time = match is_date(text) {
        true => parse_date_time(text).ok_or_else(invalid_date_message)?,
        false => SystemTime::now()
            .checked_sub(parse_duration_in_place_of_date(text.trim_end_matches("ago"))?)
            .unwrap_or(UNIX_EPOCH),
    };
    Ok(ms(time.duration_since(UNIX_EPOCH).unwrap_or_default()))
}

/// Parses a duration where a date is accepted too, so the text may be a date in another format.
fn parse_duration_in_place_of_date(text: &str) -> Result<Duration, String> {
    parse_duration(text).map_err(|message| format!("{message}. Write a date as 2027-01-15"))
}

fn is_date(text: &str) -> bool {
    let year = text.as_bytes().split_first_chunk::<4>();
    year.is_some_and(|(year, rest)| rest.starts_with(b"-") && year.iter().all(u8::is_ascii_digit))
}

fn invalid_date_message() -> String {
    "invalid time; write it as 2027-01-15 or 2027-01-15T10:00+02:00 (UTC if no zone is given)".to_owned()
}

/// Parses a date with an optional time of day and an optional zone. The default zone is UTC.
fn parse_date_time(text: &str) -> Option<SystemTime> {
    let (date, time) = text.split_at_checked(10)?;
    let time = time.strip_prefix(['T', 't', ' ']).unwrap_or(time);
    let (time, zone) = match time.find(['Z', 'z', '+', '-']) {
        Some(at) => time.split_at(at),
        None => (time, "Z"),
    };
    let time = match time.split(':').count() {
        _ if time.is_empty() => "00:00:00".to_owned(),
        2 => format!("{time}:00"),
        _ => time.to_owned(),
    };
    let local = humantime::parse_rfc3339_weak(&format!("{date} {time}")).ok()?;
    if zone.eq_ignore_ascii_case("z") {
        return Some(local);
    }
    let (sign, offset) = zone.split_at(1);
    let (hours, minutes) = offset.split_once(':').or_else(|| offset.split_at_checked(2))?;
    let minutes = match minutes {
        "" => 0,
        minutes => minutes.parse::<u64>().ok().filter(|minutes| *minutes < 60)?,
    };
    let hours = hours.parse::<u64>().ok().filter(|hours| *hours < 24)?;
    let offset = Duration::from_secs(60 * (60 * hours + minutes));
    if sign == "+" {
        local.checked_sub(offset)
    } else {
        local.checked_add(offset)
    }
}

/// Returns the current time in Unix milliseconds.
pub fn now_ms() -> Result<u64, Error> {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH);
    let ms = since_epoch.ok().and_then(|since| u64::try_from(since.as_millis()).ok());
    ms.ok_or_else(|| local("the system clock is set before 1970").next("set the clock"))
}

/// Converts a lifetime into a TTL in milliseconds, or 0 for no limit. It adds a margin so that the value does not
/// expire early: log time advances in steps, and nodes count from the last step before the write.
pub fn ttl_ms(lifetime: Option<Duration>) -> u64 {
    lifetime.map_or(0, |lifetime| ms(lifetime.saturating_add(LOG_TIME_STEP)))
}

/// Converts a duration to milliseconds, saturating at `u64::MAX`.
pub fn ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Formats Unix milliseconds as RFC 3339 in UTC, and 0 as `never`.
pub fn format_timestamp(ms: u64) -> String {
    if ms == 0 {
        return "never".to_owned();
    }
    // The end of the year 9999: RFC 3339 has no later times.
    const LAST_MS: u64 = 253_402_300_799_999;
    let time = UNIX_EPOCH + Duration::from_millis(ms.min(LAST_MS));
    humantime::format_rfc3339_millis(time).to_string()
}

/// Formats a time for JSON output: RFC 3339 in UTC, or null for 0, which means never.
pub fn timestamp_json(ms: u64) -> Value {
    match ms {
        0 => Value::Null,
        ms => format_timestamp(ms).into(),
    }
}

/// Formats a time briefly for people, in UTC: the time of day if it is today, and otherwise the date, hour and minute.
pub fn format_short_time(ms: u64, now_ms: u64) -> String {
    let (text, now) = (format_timestamp(ms), format_timestamp(now_ms));
    let is_today = text.get(..10) == now.get(..10);
    let short = if is_today {
        text.get(11..19).map(str::to_owned)
    } else {
        text.get(..16).map(|text| text.replace('T', " "))
    };
    short.unwrap_or(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_brief_time_is_that_of_today_or_a_day_and_a_minute() {
        let day = 24 * 60 * 60 * 1000;
        assert_eq!(format_short_time(61_000, day - 1), "00:01:01");
        assert_eq!(format_short_time(61_000, day), "1970-01-01 00:01");
        assert_eq!(format_short_time(0, day), "never");
        assert_eq!(timestamp_json(0), Value::Null);
    }

    #[test]
    fn times_are_rfc_3339_and_never_panic() {
        assert_eq!(format_timestamp(1_000), "1970-01-01T00:00:01.000Z");
        assert_eq!(format_timestamp(0), "never");
        assert!(format_timestamp(u64::MAX).starts_with("9999-"));
    }

    #[test]
    fn durations_need_a_unit_and_a_length() {
        assert_eq!(parse_duration("15m"), Ok(Duration::from_secs(900)));
        assert!(parse_duration("15").is_err());
        assert!(parse_duration("0s").is_err());
        assert_eq!(parse_duration("1 day"), Ok(Duration::from_secs(86_400)));
        for text in ["90d", "5400s", "2999-01-15T10:00:00.000Z"] {
            assert_eq!(parse_expiry(text).unwrap().to_string(), text);
        }
        assert!(parse_duration("15M").is_err_and(|message| message.contains("15m for minutes")));
    }

    #[test]
    fn a_date_in_another_format_is_rejected_with_the_right_format() {
        for text in ["01/03/2127", "1.3.2127", "2127/03/01", "21270301", "March"] {
            assert!(
                parse_past(text).is_err_and(|message| message.contains("2027-01-15")),
                "{text}"
            );
            assert!(
                parse_lifetime(text).is_err_and(|message| message.contains("2027-01-15")),
                "{text}"
            );
        }
    }

    #[test]
    fn a_moment_is_taken_as_people_write_it() {
        let expected = parse_date_time("2127-01-15T08:00:00Z").unwrap();
        for text in [
            "2127-01-15T10:00+02:00",
            "2127-01-15 08:00",
            "2127-01-15T08:00:00z",
            "2127-01-15T02:30:00-0530",
            "2127-01-15T10:00+02",
        ] {
            assert_eq!(parse_date_time(text), Some(expected), "{text}");
        }
        assert!(parse_lifetime("2127-01-15").is_ok());
        assert_eq!(parse_expiry("2127-01-15").unwrap().ms().unwrap(), 4_955_644_800_000);
        assert!(
            parse_lifetime("123é").is_err(),
            "a letter of two bytes where a dash would be"
        );
        assert!(parse_lifetime("2020-01-15").is_err_and(|message| message.contains("has passed")));
        for text in [
            "2127-13-01",
            "2127-01-15T25:00",
            "2127-01-15T10:00+99:00",
            "2127-01-15x",
        ] {
            assert!(
                parse_lifetime(text).is_err_and(|message| message.contains("invalid time")),
                "{text}"
            );
        }
    }
}
