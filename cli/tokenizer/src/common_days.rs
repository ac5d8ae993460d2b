//! Finds the fields in which most people have the same day. That day can be guessed, and then reveals each shift.

use std::collections::BTreeMap;

use time::Date;

use crate::keys::PersonToken;

/// The lead that a day needs before it can be guessed from its moved copies.
const LEAD_MIN: usize = 20;

/// Boyer and Moore's majority vote over the days of one field.
#[derive(Default)]
pub(crate) struct CommonDay {
    day: Option<Date>,
    /// How much more often that day has appeared than others, since it became the candidate.
    lead: usize,
    count: usize,
}

impl CommonDay {
    pub(crate) fn add(&mut self, day: Date) {
        if self.lead == 0 {
            self.day = Some(day);
        }
        match self.day == Some(day) {
            true => self.lead += 1,
            false => self.lead -= 1,
        }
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
    /// Counts the `day` of `person` in `field`. Their consecutive records count once.
    pub(crate) fn add(&mut self, field: &str, day: Date, person: PersonToken) {
        if !self.0.contains_key(field) {
            self.0
                .insert(field.to_owned(), (PersonToken::FIRST, CommonDay::default()));
        }
        if let Some((last_person, days)) = self.0.get_mut(field).filter(|(last_person, _)| *last_person != person) {
            *last_person = person;
            days.add(day);
        }
    }

    /// Returns the fields in which most people have the same day.
    pub(crate) fn fields(&self) -> impl Iterator<Item = &str> {
        let shared = self.0.iter().filter(|(_, (_, days))| days.is_shared());
        shared.map(|(field, _)| field.as_str())
    }
}
