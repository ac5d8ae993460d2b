//! Remembers the dates that were moved inside notes, and birthdays. A program that edits a record would store them as if they were real.

use std::ops::Range;

use crate::dates::find_iso_dates;
use crate::escapes::unescape;
use crate::free_text::REMOVED;
use crate::recent::Recent;

/// The number of passages that are remembered.
const PASSAGES_MAX: usize = 100_000;
/// The number of letters beside a date by which it is told from the same day in a text of the program's own.
const PASSAGE_LETTERS: usize = 6;
/// The number of characters in which those letters are looked for.
const PASSAGE_CHARS_MAX: usize = 24;

/// The latest moved dates, each with the letters before it, and with those after it.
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

    /// Remembers the stand-in of the birthday of the person with this `id`.
    pub(crate) fn remember_birthday(&mut self, id: &str, shown: &str) {
        self.0.insert(format!("{id}={shown}"), (), 1);
    }

    /// Returns whether `text` is that stand-in, with or without a time of day.
    pub(crate) fn is_birthday(&self, id: &str, text: &str) -> bool {
        let mut forms = [text]
            .into_iter()
            .chain(find_iso_dates(text).map(|date| &text[date]).take(1));
        forms.any(|date| self.0.get(&format!("{id}={date}")).is_some())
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
