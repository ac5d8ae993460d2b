//! Tells the headings and totals of a report from its records. They can have a name in any column, even a kept one.

use std::sync::Arc;

use crate::dates::Shift;
use crate::json::{Value, trimmed};
use crate::person_ids::is_person_id;
use crate::rules::{Kind, PersonForm, Rule};

/// The most letters that an id such as `MRN 1001` has.
const PREFIX_LETTERS_MAX: usize = 3;
/// The fewest letters with which an id such as `1001 Total` may be a phrase.
const PHRASE_LETTERS_MIN: usize = 5;
/// The fewest hexadecimal digits that are no name.
const RANDOM_DIGITS_MIN: usize = 8;
/// The most cells that a total has if only its words show that it is one.
const TOTAL_CELLS_MAX: usize = 2;

/// The form of a value in a person field whose ids are kept.
#[derive(Clone, Copy, PartialEq, Eq)]
enum IdForm {
    /// Digits with at most a few capitals.
    Number,
    /// Any other mix of letters and digits or signs, such as a UUID or an email address.
    Code,
    /// Only letters.
    Word,
    /// Several words, as in `Subject 12` and `1001 Total`.
    Phrase,
}

impl IdForm {
    const COUNT: usize = 4;

    fn of(id: &str) -> Self {
        let letter_count = id.matches(char::is_alphabetic).count();
        match (id.contains([' ', ',']), id.contains(char::is_numeric)) {
            (true, false) => Self::Phrase,
            (true, true) if letter_count >= PHRASE_LETTERS_MIN => Self::Phrase,
            (_, true) if letter_count <= PREFIX_LETTERS_MAX && !id.contains(char::is_lowercase) => Self::Number,
            (false, false) if !id.contains('@') => Self::Word,
            _ => Self::Code,
        }
    }
}

/// Finds the captions among the rows of one table.
#[derive(Default)]
pub(crate) struct CaptionFilter {
    /// For each form, the number of records whose kept id has had it.
    counts: [usize; IdForm::COUNT],
    /// The latest id that was a number, without its prefix.
    last_number: String,
    /// The length of the latest id that had a letter after a digit, as a random code does.
    code_length: usize,
}

impl CaptionFilter {
    /// Returns whether the next row of a table with a person field is a heading, a total or a footer.
    pub(crate) fn is_caption(&mut self, values: &[Value], rules: &[Option<Arc<Rule>>]) -> bool {
        let row = Row { values, rules };
        if row.has_only_words() || row.has_labels() || row.has_kept_name_without_id() {
            return true;
        }
        let Some(id) = row
            .cell_of(|kind| kind == Kind::Person(PersonForm::Keep))
            .filter(|id| is_person_id(id))
        else {
            return false;
        };
        let form = IdForm::of(id);
        let is_caption = self.is_unlike_record(&row, id, form);
        if id
            .trim_start_matches(|sign: char| !sign.is_numeric())
            .contains(char::is_alphabetic)
        {
            self.code_length = id.len();
        }
        if form == IdForm::Number {
            id.trim_matches(|sign: char| !sign.is_numeric())
                .clone_into(&mut self.last_number);
        }
        if let Some(count) = self.counts.get_mut(form as usize).filter(|_| !is_caption) {
            *count += 1;
        }
        is_caption
    }

    /// Returns whether most earlier ids of the table have this form.
    fn is_usual(&self, form: IdForm) -> bool {
        self.counts
            .get(form as usize)
            .is_some_and(|count| 2 * count > self.counts.iter().sum())
    }

    /// Returns whether `id` is the id above it with a word, as in the total of that person's rows.
    fn extends_last_number(&self, id: &str) -> bool {
        id.split_once(&self.last_number).is_some_and(|(before, after)| {
            let has_word = |text: &str| text.matches(char::is_alphabetic).count() > 1;
            ![before, after].concat().contains(char::is_numeric) && (has_word(before) || has_word(after))
        })
    }

    /// Returns whether a row whose `id` has this `form` lacks too much to be a record.
    fn is_unlike_record(&self, row: &Row<'_>, id: &str, form: IdForm) -> bool {
        let filled_count = row.filled_cells().count();
        let has_gap = filled_count < row.values.len() && row.values.len() > TOTAL_CELLS_MAX;
        let lacks_identity = || {
            row.cell_of(|kind| matches!(kind, Kind::Name | Kind::Date(Shift::Birthday)))
                .is_none()
        };
        let is_among_numbers = || self.is_usual(IdForm::Number) && lacks_identity();
        let has_only_sums = || {
            row.filled_cells()
                .all(|(text, _)| text == id || !text.contains(char::is_alphabetic))
        };
        match form {
            IdForm::Number => false,
            IdForm::Code => {
                (self.extends_last_number(id) || has_gap && has_name(id) && has_only_sums()) && is_among_numbers()
            }
            IdForm::Word if self.is_usual(form) => false,
            // A random id can lack digits by chance.
            IdForm::Word
                if is_hexadecimal(id) && id.len() >= RANDOM_DIGITS_MIN
                    || id.len() == self.code_length && (is_hexadecimal(id) || !id.contains(char::is_lowercase)) =>
            {
                false
            }
            IdForm::Word => has_gap && filled_count == 1 || is_among_numbers(),
            IdForm::Phrase => {
                has_gap && filled_count <= TOTAL_CELLS_MAX
                    || has_word_for_total(id)
                    || is_among_numbers() && (has_gap || !id.contains(char::is_numeric))
            }
        }
    }
}

/// Returns whether an id is like `Jones-1001`, and not like `TEMP-1001`, a UUID or an email address.
fn has_name(id: &str) -> bool {
    let is_name = |word: &str| {
        word.len() >= PREFIX_LETTERS_MAX
            && word.starts_with(char::is_uppercase)
            && word.chars().skip(1).all(char::is_lowercase)
    };
    !id.contains('@') && id.split(|sign: char| !sign.is_alphabetic()).any(is_name)
}

fn is_hexadecimal(id: &str) -> bool {
    id.bytes().all(|byte| byte.is_ascii_hexdigit())
}

fn has_word_for_total(text: &str) -> bool {
    let mut words = text.split([' ', ',', ':']);
    words.any(|word| {
        ["subtotal", "total", "totals"]
            .iter()
            .any(|other| word.eq_ignore_ascii_case(other))
    })
}

/// The cells of a row, with the rules of their columns.
struct Row<'a> {
    values: &'a [Value],
    rules: &'a [Option<Arc<Rule>>],
}

impl<'a> Row<'a> {
    /// Returns the text of each cell, with the kind of its column.
    fn cells(&self) -> impl Iterator<Item = (&'a str, Option<Kind>)> + use<'a> {
        let cells = self.values.iter().zip(self.rules);
        cells.filter_map(|(value, rule)| Some((trimmed(value.as_text()?), rule.as_ref().map(|rule| rule.kind))))
    }

    fn filled_cells(&self) -> impl Iterator<Item = (&'a str, Option<Kind>)> + use<'a> {
        self.cells().filter(|(text, _)| !text.is_empty())
    }

    /// Returns the first value in a column whose kind `is_wanted`.
    fn cell_of(&self, is_wanted: impl Fn(Kind) -> bool) -> Option<&'a str> {
        let mut cells = self.filled_cells();
        cells.find_map(|(text, kind)| kind.is_some_and(&is_wanted).then_some(text))
    }

    /// Returns whether a row of several columns has nothing but words in one cell.
    fn has_only_words(&self) -> bool {
        let has_words = |(text, kind): (&str, Option<Kind>)| {
            // Some ids have spaces too, but a kept id would show `DOB 1980-05-01`.
            let could_be_id = || match kind {
                Some(Kind::Person(PersonForm::Keep)) => !text.contains(char::is_alphabetic),
                Some(Kind::Person(_)) => text.matches(char::is_alphabetic).count() <= PREFIX_LETTERS_MAX,
                _ => false,
            };
            text.contains(' ') && !(text.is_ascii() && could_be_id())
        };
        let mut cells = self.filled_cells();
        self.values.len() > TOTAL_CELLS_MAX && cells.next().is_some_and(has_words) && cells.next().is_none()
    }

    /// Returns whether a row without an id has a kept cell that may have a name, and is a heading or a total: that cell
    /// stands alone, or begins a half-empty row, or the row begins with a total or has that word in place of its id.
    fn has_kept_name_without_id(&self) -> bool {
        let id = self.cell_of(|kind| matches!(kind, Kind::Person(_)));
        if id.is_some_and(is_person_id) || self.values.len() <= TOTAL_CELLS_MAX {
            return false;
        }
        let values = || {
            self.filled_cells()
                .filter(|(_, kind)| !matches!(kind, Some(Kind::Person(_))))
        };
        let (filled_count, Some((text, Some(Kind::Keep)))) = (values().count(), values().next()) else {
            return false;
        };
        let is_name = |word: &&str| {
            word.starts_with(|sign: char| sign.is_alphabetic() && !sign.is_lowercase())
                && !word.contains(char::is_numeric)
                && !has_word_for_total(word)
        };
        let name_count = text.split([' ', ',', '^']).filter(is_name).count();
        let begins_row = self.cells().next().is_some_and(|(first, _)| first == text);
        let is_total = begins_row && has_word_for_total(text) || id.is_some_and(has_word_for_total);
        filled_count == 1 && text.contains(char::is_alphabetic) && !text.contains(char::is_numeric)
            || name_count > 0 && is_total && filled_count + 1 < self.values.len()
            || name_count > 1 && begins_row && 2 * filled_count <= self.values.len()
    }

    /// Returns whether a row is like `Patient:,Ann Smith,DOB:,1980-05-15`, the title of a further export.
    fn has_labels(&self) -> bool {
        const LABEL_BYTES_MAX: usize = 32;
        let is_label =
            |text: &str| text.len() <= LABEL_BYTES_MAX && text.ends_with(':') && text.starts_with(char::is_alphabetic);
        let id = self.cells().find(|(_, kind)| matches!(kind, Some(Kind::Person(_))));
        let Some(((first, _), (id, _))) = self.filled_cells().next().zip(id) else {
            return false;
        };
        let is_no_id = || id.is_empty() || is_label(id) || id.contains(' ') && !id.contains(char::is_numeric);
        is_label(first) && is_no_id()
            || ["patient", "patient name"]
                .iter()
                .any(|label| id.eq_ignore_ascii_case(label))
    }
}
