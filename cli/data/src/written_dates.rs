//! Finds the dates in a write that may be false, because a program sees only shifted ones.

use std::collections::BTreeMap;

use symbolon_tokenizer::Tokenizer;

/// The length beyond which a text is no date.
const DATE_BYTES_MAX: usize = 256;

/// The dates that one request would store.
#[derive(Default)]
pub(crate) struct WrittenDates {
    /// The shifted dates that the write repeats, each with a field that it is written to.
    pub(crate) repeated: BTreeMap<String, String>,
    /// The first field that gets a date although `new_dates` does not list it. It is empty if the write does not name it.
    pub(crate) unlisted_field: Option<String>,
}

impl WrittenDates {
    /// Notes a `text` that was shown in place of a date, if it goes to a `field` of dates or to an unknown one.
    pub(crate) fn note_repeated(&mut self, tokenizer: &Tokenizer, field: Option<&str>, text: &str) {
        let (name, Some(date)) = (field.unwrap_or_default(), possible_date(text)) else {
            return;
        };
        // Any other field can have a year or a Unix time by chance.
        let is_stored_date = match tokenizer.rules().have_rule_for(name) {
            true => tokenizer.may_have_date_in(name),
            false => date.parse::<i64>().is_err() && field.is_none_or(|name| tokenizer.may_have_date_in(name)),
        };
        if is_stored_date && tokenizer.people_with_moved_date(name, date).is_some() {
            self.repeated.insert(date.to_owned(), name.to_owned());
        }
    }

    /// Notes a `field` if its `text` is a date that the program may have computed from a shifted one.
    pub(crate) fn note_unlisted(&mut self, tokenizer: &Tokenizer, field: &str, text: &str) {
        if self.unlisted_field.is_none()
            && possible_date(text).is_some_and(|date| tokenizer.rules().doubt_date(field, date))
        {
            self.unlisted_field = Some(field.to_owned());
        }
    }
}

/// Returns `text` without its quotation marks, unless it is certainly no date.
fn possible_date(text: &str) -> Option<&str> {
    let date = text.trim().trim_matches(['\'', '"']);
    (date.len() <= DATE_BYTES_MAX && date.contains(char::is_numeric)).then_some(date)
}
