//! Remembers the dates that were moved. A program that edits a record would store them as if they were real.

use std::collections::BTreeSet;
use std::ops::Range;

use crate::dates::{date_and_time, find_iso_dates};
use crate::escapes::unescape;
use crate::free_text::REMOVED;
use crate::keys::PersonToken;
use crate::recent::Recent;

/// The number of passages that are remembered.
const PASSAGES_MAX: usize = 100_000;
/// The number of letters beside a date by which it is told from the same day in a text of the program's own.
const PASSAGE_LETTERS: usize = 6;
/// The number of characters in which those letters are looked for.
const PASSAGE_CHARS_MAX: usize = 24;

/// The number of dates in fields that are remembered.
const DATES_MAX: usize = 100_000;

/// The latest stand-ins in fields of dates, each with the people in whose records it was shown.
pub(crate) struct ShownDates(Recent<String, BTreeSet<PersonToken>>);

impl ShownDates {
    pub(crate) fn new() -> Self {
        Self(Recent::new(DATES_MAX))
    }

    pub(crate) fn remember(&mut self, date: &str, person: PersonToken) {
        let date = usual_form(date, true);
        let mut people = self.0.remove(&date).unwrap_or_default();
        people.insert(person);
        let weight = people.len();
        self.0.insert(date, people, weight);
    }

    /// Returns the people for whom `date` was shown. Unless it `has_own_time`, its time of day is ignored.
    pub(crate) fn people_with(&self, date: &str, has_own_time: bool) -> Option<&BTreeSet<PersonToken>> {
        self.0.get(&usual_form(date, has_own_time))
    }
}

/// Returns `text` without what a program changes when it parses and writes a date: the separators, the seconds and the
/// spelling of the offset, and midnight in place of no time.
fn usual_form(text: &str, keeps_time: bool) -> String {
    // XML Schema can write an offset after a date without a time.
    let day_alone =
        || date_and_time(text.get(.."2026-03-01".len())?).filter(|_| text.len() == "2026-03-01+01:00".len());
    let Some((date, time)) = date_and_time(text).or_else(day_alone) else {
        return text.to_owned();
    };
    let digits: String = time.matches(char::is_numeric).take("hhmm".len()).collect();
    let time = if keeps_time && digits != "0000" { &digits } else { "" };
    format!("{date} {time}")
}

/// The latest dates that were moved inside notes, each with the letters before it, and with those after it.
pub(crate) struct MovedDates(Recent<String, ()>);

impl MovedDates {
    pub(crate) fn new() -> Self {
        Self(Recent::new(PASSAGES_MAX))
    }

    /// Remembers the dates in a `note` as it is shown.
    pub(crate) fn remember(&mut self, note: &str) {
        let note = unescape(note);
        if note.contains(REMOVED) {
            self.0.insert(REMOVED.to_owned(), (), 1);
        }
        for date in find_iso_dates(&note) {
            let ([before, after], date) = (letters_around(&note, date.clone()), &note[date]);
            if !before.is_empty() || after.is_empty() {
                self.0.insert(format!("{before}<{date}"), (), 1);
            }
            if !after.is_empty() {
                self.0.insert(format!("{after}>{date}"), (), 1);
            }
        }
    }

    /// Returns whether `text` repeats a passage around such a date, or one that has lost a value. That of a short note has fewer letters.
    pub(crate) fn appear_in(&self, text: &str) -> bool {
        let text = unescape(text);
        let is_known = |letters: &str, side: char, date: &str| {
            let mut ends = letters.char_indices().map(|(end, _)| end).chain([letters.len()]);
            ends.any(|end| self.0.get(&format!("{}{side}{date}", &letters[..end])).is_some())
        };
        text.contains(REMOVED) && self.0.get(&REMOVED.to_owned()).is_some()
            || find_iso_dates(&text).any(|date| {
                let ([before, after], date) = (letters_around(&text, date.clone()), &text[date]);
                is_known(&before, '<', date) || is_known(&after, '>', date)
            })
    }
}

/// Returns the letters before and after a `date`, each beginning with the nearest.
fn letters_around(text: &str, date: Range<usize>) -> [String; 2] {
    let letters = |signs: &mut dyn Iterator<Item = char>| {
        let letters = signs.take(PASSAGE_CHARS_MAX).filter(|sign| sign.is_alphanumeric());
        letters.take(PASSAGE_LETTERS).collect()
    };
    [
        letters(&mut text[..date.start].chars().rev()),
        letters(&mut text[date.end..].chars()),
    ]
}
