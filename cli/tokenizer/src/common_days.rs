//! Finds the fields in which most people have the same day. That day can be guessed, and then reveals each shift.

use std::collections::BTreeMap;

use crate::keys::PersonToken;

/// The lead that a day needs before it can be guessed from its moved copies.
const LEAD_MIN: usize = 20;

/// Boyer and Moore's majority vote over the days of one field.
#[derive(Default)]
pub(crate) struct CommonDay {
    day: String,
    /// How much more often that day has appeared than others, since it became the candidate.
    lead: usize,
    count: usize,
}

impl CommonDay {
    /// Counts a `date`, which may have a time of day.
    pub(crate) fn add(&mut self, date: &str) {
        let day = without_time(date);
        if self.lead == 0 {
            day.clone_into(&mut self.day);
        }
        self.lead = if self.day == day { self.lead + 1 } else { self.lead - 1 };
        self.count += 1;
    }

    /// Returns whether most dates have one day. A share of three in four always counts, and a smaller one may.
    pub(crate) fn is_shared(&self) -> bool {
        self.lead >= LEAD_MIN && 2 * self.lead >= self.count
    }
}

/// The vote for each field of moved dates, with the person who was counted last.
#[derive(Default)]
pub(crate) struct CommonDays(BTreeMap<String, (PersonToken, CommonDay)>);

impl CommonDays {
    /// Counts the `date` of `person` in `field`. Their consecutive records count once.
    pub(crate) fn add(&mut self, field: &str, date: &str, person: PersonToken) {
        if !self.0.contains_key(field) {
            self.0
                .insert(field.to_owned(), (PersonToken::FIRST, CommonDay::default()));
        }
        if let Some((last_person, days)) = self.0.get_mut(field).filter(|(last_person, _)| *last_person != person) {
            *last_person = person;
            days.add(date);
        }
    }

    /// Returns the fields in which most people have the same day.
    pub(crate) fn fields(&self) -> impl Iterator<Item = &str> {
        let shared = self.0.iter().filter(|(_, (_, days))| days.is_shared());
        shared.map(|(field, _)| field.as_str())
    }
}

fn without_time(date: &str) -> &str {
    // A Unix time has ten or thirteen digits.
    let digit_count = date.bytes().take_while(u8::is_ascii_digit).count();
    if [8, 12, 14].contains(&digit_count) {
        return &date[.."YYYYMMDD".len()];
    }
    let before_minutes = date.split_once(':').map(|(start, _)| start);
    before_minutes
        .and_then(|start| start.rsplit_once(['T', ' ']))
        .map_or(date, |(day, _)| day)
}
