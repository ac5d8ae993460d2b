//! Reads the time of day that follows a date, and converts it to UTC.

use std::sync::LazyLock;

use regex::Regex;

const MINUTES_PER_DAY: i32 = 24 * 60;

/// The only text that may follow a date: a time of day and a time zone. Anything else could be personal data.
static TIME_OF_DAY: LazyLock<Regex> = LazyLock::new(|| {
    crate::compile(concat!(
        r"^(?:(?<gap>T|,? +)(?<hour>[0-9]{1,2}):(?<minute>[0-9]{2})(?<seconds>:[0-9]{2}(?:[.,][0-9]{1,9})?)?",
        r"(?<half> ?[AaPp][Mm])?(?<label> ?(?:Z|UTC|GMT)?)",
        r"(?<offset>(?<offset_hours>[+-][0-9]{2})(?::?(?<offset_minutes>[0-9]{2}))?)?",
        r"(?:\[(?:Africa|America|Asia|Atlantic|Australia|Etc|Europe|Indian|Pacific|US|Canada)/[A-Za-z0-9_/+-]{2,30}\])?|Z)$"
    ))
});

pub(crate) fn is_time_of_day(text: &str) -> bool {
    TIME_OF_DAY.is_match(text)
}

/// Returns whether `time` has minutes that the beginning or the end of a day has in no time zone.
pub(crate) fn is_precise(time: &str) -> bool {
    let minute = time.split(':').nth(1).and_then(|rest| rest.get(..2));
    minute.is_some_and(|minute| !["00", "15", "30", "45", "14", "29", "44", "59"].contains(&minute))
}

/// Returns the days to add to the date, and `time` in UTC, if it has an offset.
pub(crate) fn to_utc(time: &str) -> Option<(i32, String)> {
    let parts = TIME_OF_DAY.captures(Some(time).filter(|time| time.contains(['+', '-']))?)?;
    let text = |name| parts.name(name).map_or("", |part| part.as_str());
    let number = |name| text(name).parse::<i32>().ok();
    let sign = if text("offset").starts_with('-') { -1 } else { 1 };
    let offset = 60 * number("offset_hours")? + sign * number("offset_minutes").unwrap_or(0);
    let (half, hour) = (text("half"), number("hour")?);
    let hour = match half {
        "" => hour,
        _ => hour % 12 + 12 * i32::from(half.contains(['P', 'p'])),
    };
    let minutes = 60 * hour + number("minute")? - offset;
    let (hour, minute) = (minutes.rem_euclid(MINUTES_PER_DAY) / 60, minutes.rem_euclid(60));
    let (hour, half) = match half {
        "" => (hour, ""),
        _ => ((hour + 11) % 12 + 1, if hour < 12 { " AM" } else { " PM" }),
    };
    // British times end with Z in winter.
    let zone = match (text("gap"), text("label")) {
        ("T", "") => "Z".to_owned(),
        (_, label) => label.to_owned() + &text("offset").replace(char::is_numeric, "0").replace('-', "+"),
    };
    let time = format!("{}{hour:02}:{minute:02}{}{half}{zone}", text("gap"), text("seconds"));
    Some((minutes.div_euclid(MINUTES_PER_DAY), time))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_with_an_offset_names_the_same_instant_in_utc() {
        for (time, days, expected) in [
            ("T21:05:09.120-04:00", 1, "T01:05:09.120Z"),
            ("T00:15:00+05:30[Asia/Kolkata]", -1, "T18:45:00Z"),
            ("T10:00:00+00:00", 0, "T10:00:00Z"),
            (" 10:00:00-00:30", 0, " 10:30:00+00:00"),
            (" 9:00:00+01", 0, " 08:00:00+00"),
            (", 11:30 AM GMT-0100", 0, ", 12:30 PM GMT+0000"),
        ] {
            assert_eq!(to_utc(time), Some((days, expected.to_owned())));
        }
        for time in ["", "Z", "T10:00:00Z", " 10:00", "T10:00[America/Port-au-Prince]"] {
            assert_eq!(to_utc(time), None);
        }
    }
}
