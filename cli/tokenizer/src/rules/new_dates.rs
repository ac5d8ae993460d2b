//! Decides which dates a write may store.
//!
//! A date that a program has computed from a shifted one looks like any other, and may come from an earlier run. So
//! only the user can say which fields get real dates.

use super::{Kind, Rules, normalize};
use crate::dates::{Shift, is_date, is_present_time, is_present_unix_time, ticks_per_day};

/// The entry of `new_dates` that stands for all fields.
const ALL_FIELDS: &str = "*";

impl Rules {
    /// Returns whether `text`, which a program writes to `field`, is a date that may come from a shifted one.
    pub fn doubt_date(&self, field: &str, text: &str) -> bool {
        let rule = self.for_column(field).filter(|rule| matches!(rule.kind, Kind::Date(_)));
        let format = rule.and_then(|rule| rule.date_format.as_deref());
        let is_other_time = match format.and_then(ticks_per_day).zip(text.parse::<i64>().ok()) {
            // -1 and 0 mean that the time is not set.
            Some((ticks_per_day, ticks)) => {
                !matches!(ticks, -1 | 0) && !is_present_unix_time(ticks / (ticks_per_day / 86_400))
            }
            // A field of dates can have one in any format, but also the `7` of `day + 7`.
            None => {
                (rule.is_some() && text.matches(char::is_numeric).count() >= "YYYY".len() || is_date(text, None))
                    && !is_present_time(text)
            }
        };
        let is_listed = |name: &String| name == ALL_FIELDS || normalize(name) == normalize(field);
        is_other_time && self.move_dates() && !self.new_dates.iter().any(is_listed)
    }

    fn move_dates(&self) -> bool {
        self.writes_fhir()
            || [Shift::Birthday, Shift::Earlier]
                .into_iter()
                .any(|shift| self.have_kind(Kind::Date(shift)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_date_is_doubtful_unless_its_field_is_listed_or_it_is_the_present() {
        let fields = "[fields]\nday = 'date MM/DD/YYYY'\nseen = 'date unix-ms'\nstart_at = 'date'\ncode = 'keep'";
        let rules = Rules::parse(&format!("new_dates = ['startAt']\n{fields}")).unwrap();
        let now = time::OffsetDateTime::now_utc();
        let present_time = format!("{}T{:02}:{:02}:00Z", now.date(), now.hour(), now.minute());
        let present_milliseconds = (now.unix_timestamp() * 1_000).to_string();
        for (field, text, expected) in [
            ("day", "03/01/2026", true),
            ("day", "2026-03", true),
            ("due", "2026-03-01T09:30:00Z", true),
            ("code", "2026-03-01", true),
            ("seen", "1772357400000", true),
            ("day", "7 days", false),
            ("seen", "0", false),
            ("seen", &present_milliseconds, false),
            ("day", &present_time, false),
            ("start_at", "2026-03-01", false),
            ("code", "2026", false),
            ("due", "E11.9", false),
        ] {
            assert_eq!(rules.doubt_date(field, text), expected, "{field} {text}");
        }
        assert_eq!(Rules::parse(&rules.to_toml()).unwrap(), rules);
        for other in [
            format!("new_dates = ['*']\n{fields}"),
            "[fields]\ncode = 'keep'".to_owned(),
        ] {
            assert!(!Rules::parse(&other).unwrap().doubt_date("day", "2026-03-01"));
        }
    }
}
