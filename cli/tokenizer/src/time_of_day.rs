//! Reads the time of day that follows a date, and hides whether its time zone has summer time.

use std::sync::LazyLock;

use regex::Regex;

const MINUTES_PER_DAY: i32 = 24 * 60;
/// The offsets in hours of UTC, and of the easternmost and the westernmost time zone. One of them has each local date.
const NEUTRAL_OFFSETS: [i32; 3] = [0, 14, -12];

/// The only text that may follow a date: a time of day and a time zone. Anything else could be personal data.
static TIME_OF_DAY: LazyLock<Regex> = LazyLock::new(|| {
    crate::compile(concat!(
        r"^(?:(?<gap>T|,? +)(?<hour>[0-9]{1,2}):(?<minute>[0-9]{2})(?<seconds>:[0-9]{2}(?:[.,][0-9]{1,9})?)?",
        r"(?<half>[ \u{a0}\u{202f}]?[AaPp](?:[Mm]|\.[ \u{a0}\u{202f}]?[Mm]\.))?(?<label> ?(?:Z|UTC|GMT)?)",
        r"(?<offset>(?<offset_hours>[+-][0-9]{2})(?::?(?<offset_minutes>[0-9]{2}))?)?",
        r"(?:(?<zone>\[(?:Africa|America|Asia|Atlantic|Australia|Etc|Europe|Indian|Pacific|US|Canada)/[A-Za-z0-9_/+-]{2,30}\])",
        r"|\[(?:UTC|GMT)\]|\+0000 UTC)?|Z)$"
    ))
});

/// The times of SAS, Oracle and HL7 version 2, and military ones. They have no time zone.
static OTHER_TIME_OF_DAY: LazyLock<Regex> = LazyLock::new(|| {
    let (hour, sixtieth) = ("(?:[01][0-9]|2[0-4])", "[0-5][0-9]");
    crate::compile(&format!(
        r"^(?::{hour}(?::{sixtieth}){{1,2}}| (?:{hour}|[0-9])(?:\.{sixtieth}){{2}}|[ T]?{hour}(?:{sixtieth}){{1,2}})(?:\.[0-9]{{1,9}})?(?: [AP]M)?$"
    ))
});

/// The times with a zone that HL7 version 2, DICOM and iCalendar write without colons. `0800-1200` may be a range.
static COMPACT_TIME: LazyLock<Regex> = LazyLock::new(|| {
    crate::compile(
        r"^(T?)([01][0-9]|2[0-3])([0-5][0-9])([0-5][0-9](?:\.[0-9]{1,9})?)(Z|[+-](?:0[0-9]|1[0-4])[034][05])$",
    )
});

pub(crate) fn is_time_of_day(text: &str) -> bool {
    TIME_OF_DAY.is_match(text) || OTHER_TIME_OF_DAY.is_match(text) || COMPACT_TIME.is_match(text)
}

/// Returns whether `time` has minutes that the beginning or the end of a day has in no time zone.
pub(crate) fn is_precise(time: &str) -> bool {
    let minute = time.split(':').nth(1).and_then(|rest| rest.get(..2));
    minute.is_some_and(|minute| !["00", "15", "30", "45", "14", "29", "44", "59"].contains(&minute))
}

/// Returns the minutes from midnight in UTC on the date of `time`, which counts as UTC unless it has an offset.
pub(crate) fn minutes_in_utc(time: &str) -> Option<i32> {
    let parts = TIME_OF_DAY.captures(time)?;
    let text = |name| parts.name(name).map_or("", |part| part.as_str());
    let number = |name| text(name).parse::<i32>().ok();
    let sign = if text("offset").starts_with('-') { -1 } else { 1 };
    let offset = 60 * number("offset_hours").unwrap_or(0) + sign * number("offset_minutes").unwrap_or(0);
    let hour = match text("half") {
        "" => number("hour")?,
        half => number("hour")? % 12 + 12 * i32::from(half.contains(['P', 'p'])),
    };
    Some(60 * hour + number("minute")? - offset)
}

/// Returns the instant `time` in UTC, if it has an offset. If UTC has another date then, it uses the other
/// [`NEUTRAL_OFFSETS`], so that the time keeps its order with birthdays and other plain dates. `is_iso` says whether
/// its date has the format that programs write.
pub(crate) fn with_neutral_offset(time: &str, is_iso: bool) -> Option<String> {
    if !time.is_empty()
        && !time.contains(':')
        && let Some((_, [gap, hour, minute, second, offset])) = COMPACT_TIME.captures(time).map(|parts| parts.extract())
    {
        let neutral = with_neutral_offset(&format!("T{hour}:{minute}:{second}{offset}"), true)?;
        return Some(gap.to_owned() + &neutral.replace(['T', ':'], "").replace('Z', "+0000"));
    }
    let parts = TIME_OF_DAY.captures(
        Some(time).filter(|time| time.contains(['+', '-', '[']) || time.starts_with(' ') && time.ends_with('Z'))?,
    )?;
    let text = |name| parts.name(name).map_or("", |part| part.as_str());
    let number = |name| text(name).parse::<i32>().ok();
    // In winter, British times have a Z in place of their offset. They must look like those of the summer.
    if text("offset").is_empty() && text("label") == "Z" {
        let (time, _) = time.split_once('Z')?;
        return match text("gap") {
            "T" => (!text("zone").is_empty() && !text("zone").starts_with("[Etc")).then(|| format!("{time}Z")),
            _ => Some(format!("{time}+00:00")),
        };
    }
    // No time zone has such an offset, so it ends a range.
    if !(-12..=14).contains(&number("offset_hours")?) {
        return None;
    }
    let is_night = number("hour")? >= 17;
    // `08:00-12:00` is a range of times, and so may `22:00-06:00` be.
    if text("gap") != "T"
        && text("seconds").is_empty()
        && text("label").is_empty()
        && text("offset").starts_with('-')
        && text("offset").len() != "-0400".len()
        && (!is_iso
            || -number("offset_hours")? >= number("hour")?
            || !is_precise(time)
            || is_night
            || !["", "00", "30"].contains(&text("offset_minutes")))
    {
        return None;
    }
    let (half, utc_minutes) = (text("half"), minutes_in_utc(time)?);
    let mut offsets = NEUTRAL_OFFSETS.into_iter();
    let new_offset = offsets.find(|hours| (0..MINUTES_PER_DAY).contains(&(utc_minutes + 60 * hours)))?;
    let (hour, minute) = (utc_minutes.div_euclid(60) + new_offset, utc_minutes.rem_euclid(60));
    let (hour, half) = match half {
        "" => (hour, ""),
        _ => ((hour + 11) % 12 + 1, if hour < 12 { " AM" } else { " PM" }),
    };
    // British times end with Z in winter.
    let zone = match (text("gap"), text("label"), new_offset) {
        ("T", "", 0) => "Z".to_owned(),
        (_, label, hours) => {
            let minutes = text("offset").get(3..)?.replace(char::is_numeric, "0");
            format!("{label}{hours:+03}{minutes}")
        }
    };
    Some(format!(
        "{}{hour:02}:{minute:02}{}{half}{zone}",
        text("gap"),
        text("seconds")
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_with_an_offset_keeps_its_instant_and_its_date() {
        for (time, expected) in [
            ("T21:05:09.120-04:00", "T13:05:09.120-12:00"),
            ("T00:15:00+05:30[Asia/Kolkata]", "T08:45:00+14:00"),
            ("T10:00:00+00:00", "T10:00:00Z"),
            ("093456+1100", "123456+1400"),
            ("T140000.5-0500", "T190000.5+0000"),
            (" 10:00:00-00:30", " 10:30:00+00:00"),
            (" 14:37-04:00", " 18:37+00:00"),
            (" 03:30-0400", " 07:30+0000"),
            (" 9:00:00+01", " 08:00:00+00"),
            (", 11:30 AM GMT-0100", ", 12:30 PM GMT+0000"),
        ] {
            assert_eq!(with_neutral_offset(time, true).as_deref(), Some(expected));
        }
        for time in [
            "",
            "Z",
            "T10:00:00Z",
            " 10:00",
            " 08:00-12:00",
            " 22:00-06:00",
            " 17:00-08:00",
            " 22:07-06:00",
            " 14:07-06:12",
            "T10:00[America/Port-au-Prince]",
        ] {
            assert_eq!(with_neutral_offset(time, true), None);
        }
    }
}
