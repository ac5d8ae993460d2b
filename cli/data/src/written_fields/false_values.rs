//! Notes the dates and the numbers that a write stores. Either may be a stand-in that does not turn back.

use std::sync::LazyLock;

use regex::Regex;
use symbolon_tokenizer::json::Value;

use super::{FieldChecker, TYPE_WRAPPERS};
use crate::named_people::{StoredValue, compile};
use crate::written_dates::{DatePlace, dates_in_parts};

impl FieldChecker<'_> {
    /// Notes the dates and the number in a `text` that goes to `field`, which is empty if the request does not name it.
    pub(super) fn note_value(&mut self, field: &str, text: &str) {
        self.note_text(field, text, !field.is_empty());
    }

    pub(super) fn note_text(&mut self, field: &str, text: &str, is_paired: bool) {
        if !self.is_in_read && !self.may_be_search && self.numbers.is_unlisted(self.tokenizer.rules(), field, text) {
            self.found.with_unlisted_number.get_or_insert_with(|| field.to_owned());
        }
        let dates = match self.is_in_read {
            _ if self.is_search && self.may_be_search => return,
            // A query can call a function that stores a date, but has no use for a false birthday.
            true if self.tokenizer.has_birthday_in(field) => &mut self.found.queried_dates,
            true => return,
            false if self.may_be_search => &mut self.found.queried_dates,
            false => &mut self.found.dates,
        };
        let place = DatePlace {
            parents: &self.path,
            field,
            is_paired,
        };
        dates.add(self.tokenizer.rules(), &place, text);
    }

    /// Notes the dates that are divided among the `members` of `field`.
    pub(super) fn note_dates_in_parts(&mut self, field: &str, members: &[(String, Value)]) {
        for (own_field, date) in dates_in_parts(members) {
            match own_field.is_empty() {
                true => self.note_text(field, &date, false),
                false => self.note_value(&own_field, &date),
            }
        }
    }

    /// Notes a `text` that a statement gives to a `field` for dates, if it is like a date in an unknown format. Any other number
    /// is more likely a part of a computation, as in `now() + interval '30 days'`.
    pub(super) fn note_unreadable_date(&mut self, field: &str, text: &str) {
        static DATE: LazyLock<Regex> = LazyLock::new(|| {
            compile(
                r#"^["']?(?:[0-9]+(?:[-./ ]+[0-9]+){2}|[0-9]{6}|(?:[A-Za-z]+ |[0-9]{1,2}[ ./](?:[IVX]+ )?)(?:19|20)[0-9]{2})"#,
            )
        });
        if !self.is_in_read && !self.may_be_search && DATE.is_match(text) {
            let place = DatePlace {
                parents: &[],
                field,
                is_paired: true,
            };
            self.found
                .dates
                .add_unreadable(self.tokenizer.rules(), &place, text.trim_matches(['"', '\'']));
        }
    }

    pub(super) fn note_stored_values(&mut self, values: &[StoredValue]) {
        for value in values {
            for literal in &value.literals {
                self.note_value(value.column.as_deref().unwrap_or_default(), literal);
                self.note_unreadable_date(value.column.as_deref().unwrap_or_default(), literal);
            }
        }
    }

    /// Does the same for a `value` that is bound to `field`. A driver may have put it into a list, or into an object
    /// that states its type.
    pub(super) fn note_bound_value(&mut self, field: &str, value: &Value) {
        match value {
            Value::Scalar(text) => self.note_value(field, text.as_str()),
            Value::Array(items) => items.iter().for_each(|item| self.note_bound_value(field, item)),
            Value::Object(members) => {
                let has_rule = self.tokenizer.rules().have_rule_for(field);
                let is_wrapper = |name: &str| name == "value" || name.starts_with('$') || TYPE_WRAPPERS.contains(&name);
                let values = members.iter().filter(|(name, _)| has_rule || is_wrapper(name));
                values.for_each(|(_, value)| self.note_bound_value(field, value));
            }
            Value::Null | Value::Unreadable => {}
        }
    }
}
