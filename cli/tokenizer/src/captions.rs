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
/// The most cells that a total has if only its words show that it is one.
const TOTAL_CELLS_MAX: usize = 2;

/// The form of a value in a person field whose ids are kept.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum IdForm {
    /// Digits with at most a short prefix.
    Number,
    /// Any other mix of letters and digits or signs, such as a UUID or an email address.
    Code,
    /// Only letters.
    Word,
    /// Several words.
    Phrase,
}

impl IdForm {
    fn of(id: &str) -> Self {
        let letter_count = id.matches(char::is_alphabetic).count();
        let has_digit = id.contains(char::is_numeric);
        match id.contains([' ', ',']) {
            true if letter_count >= PHRASE_LETTERS_MIN || !has_digit => Self::Phrase,
            _ if has_digit && letter_count <= PREFIX_LETTERS_MAX => Self::Number,
            _ if has_digit || id.contains('@') => Self::Code,
            _ => Self::Word,
        }
    }
}

/// Finds the captions among the rows of one table.
#[derive(Default)]
pub(crate) struct CaptionFilter {
    /// Of the forms that the kept ids of the records have had, the one that is most like a caption.
    widest_form: Option<IdForm>,
}

impl CaptionFilter {
    /// Returns whether the next row of a table with a person field is a heading, a total or a footer.
    pub(crate) fn is_caption(&mut self, values: &[Value], rules: &[Option<Arc<Rule>>]) -> bool {
        let row = Row { values, rules };
        if row.has_only_words() || row.has_labels() || row.has_kept_name_without_id() {
            return true;
        }
        let Some(id) = row.cell_of(|kind| kind == Kind::Person(PersonForm::Keep)) else {
            return false;
        };
        let (form, filled_count) = (IdForm::of(id), row.filled_cells().count());
        let has_gap = filled_count < values.len() && values.len() > TOTAL_CELLS_MAX;
        let is_caption = match (form, self.widest_form) {
            (IdForm::Number | IdForm::Code, _) => false,
            (IdForm::Phrase, _) if has_gap && filled_count <= TOTAL_CELLS_MAX => true,
            (_, Some(widest)) if form <= widest => false,
            (IdForm::Phrase, Some(_)) => row.cell_of(|kind| kind == Kind::Date(Shift::Birthday)).is_none(),
            // All ids of the table may be like `Subject 12`.
            (IdForm::Phrase, None) => has_gap && !id.contains(char::is_numeric),
            // A random code can lack digits.
            (IdForm::Word, widest) => {
                let has_identity = row
                    .cell_of(|kind| matches!(kind, Kind::Name | Kind::Date(Shift::Birthday)))
                    .is_some();
                has_gap && (filled_count == 1 || widest == Some(IdForm::Number) && !has_identity && is_person_id(id))
            }
        };
        if !is_caption && is_person_id(id) {
            self.widest_form = self.widest_form.max(Some(form));
        }
        is_caption
    }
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

    /// Returns whether a mostly empty row has no id, and a kept cell that may have a name, as in `JONES,,,` and
    /// `Total for Ann Jones,,,100`.
    fn has_kept_name_without_id(&self) -> bool {
        if self.cell_of(|kind| matches!(kind, Kind::Person(_))).is_some() || self.values.len() <= TOTAL_CELLS_MAX {
            return false;
        }
        let filled_count = self.filled_cells().count();
        let may_have_name = |text: &str| {
            let is_name = |word: &&str| {
                word.starts_with(|sign: char| sign.is_alphabetic() && !sign.is_lowercase())
                    && !word.contains(char::is_numeric)
            };
            text.split([' ', ',', '^']).filter(is_name).count() >= filled_count.min(2)
        };
        filled_count <= TOTAL_CELLS_MAX.max(self.values.len() / 2)
            && self
                .filled_cells()
                .any(|(text, kind)| kind == Some(Kind::Keep) && may_have_name(text))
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
