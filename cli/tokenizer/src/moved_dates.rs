//! Remembers the dates that were moved. A program that edits a record would store them as if they were real.

use std::collections::BTreeSet;
use std::ops::Range;

use crate::dates::{day_of, find_iso_dates};
use crate::escapes::unescape;
use crate::fhir::MASKED;
use crate::free_text::REMOVED;
use crate::keys::{PersonToken, find_tokens};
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

    /// Remembers the day of a `date` in `format`, or else its month or its year.
    pub(crate) fn remember(&mut self, date: &str, format: Option<&str>, person: PersonToken) {
        let day = day_of(date, format).map_or_else(|| date.to_owned(), |day| day.to_string());
        let mut people = self.0.remove(&day).unwrap_or_default();
        people.insert(person);
        let weight = people.len();
        self.0.insert(day, people, weight);
    }

    /// Returns the people for whom `day` was shown.
    pub(crate) fn people_with(&self, day: &str) -> Option<&BTreeSet<PersonToken>> {
        self.0.get(day)
    }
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
            self.remember_mask(REMOVED);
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

    /// Remembers that `word` was shown in place of a value.
    pub(crate) fn remember_mask(&mut self, word: &str) {
        self.0.insert(word.to_owned(), (), 1);
    }

    /// Remembers a `stand_in` that would not turn back into what it has replaced, with the beginning of the `following` text.
    pub(crate) fn remember_changed_passage(&mut self, stand_in: &str, following: &str) {
        let (token, space) = stand_in.split_at(stand_in.trim_end().len());
        let following: String = space.chars().chain(following.chars()).take(PASSAGE_LETTERS).collect();
        self.0.insert(format!("{token}{following}"), (), 1);
    }

    /// Returns whether `text` repeats a passage around such a date, or one that has lost a value. That of a short note has fewer letters.
    pub(crate) fn appear_in(&self, text: &str) -> bool {
        let text = unescape(text);
        let is_known = |letters: &str, side: char, date: &str| {
            let mut ends = letters.char_indices().map(|(end, _)| end).chain([letters.len()]);
            ends.any(|end| self.0.get(&format!("{}{side}{date}", &letters[..end])).is_some())
        };
        let begins_changed_passage = |token: Range<usize>| {
            let ends = text[token.end..]
                .char_indices()
                .map(|(offset, _)| token.end + offset)
                .chain([text.len()]);
            // A token on its own is a passage only at the end of a text.
            let mut ends = ends
                .take(PASSAGE_LETTERS + 1)
                .filter(|end| *end > token.end || *end == text.len() && token.start > 0);
            ends.any(|end| self.0.get(&text[token.start..end]).is_some())
        };
        text.contains(REMOVED) && self.0.get(REMOVED).is_some()
            || text == MASKED && self.0.get(MASKED).is_some()
            || find_tokens(&text).any(begins_changed_passage)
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
