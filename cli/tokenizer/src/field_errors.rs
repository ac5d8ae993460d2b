//! Recognizes the errors that Rails, Laravel and Django list by field, as in `{"last_name": ["is too long"]}`. They have
//! the names of a person's fields, but are no record.

use crate::document::{MemberName, Part};
use crate::envelopes::withheld_error;
use crate::json::{Value, is_identifier};
use crate::place::Place;
use crate::planner::Planner;

impl Planner<'_> {
    /// Plans `object` if it has such errors. The names of fields with a rule stay, but no message, which may quote a value.
    pub(crate) fn plan_field_errors(&mut self, object: &Value, place: Place<'_>) -> Option<Part> {
        let is_outside_records = self.is_response && place.person.is_none() && !place.is_fhir;
        let Value::Object(members) = object else { return None };
        let is_personal = |name: &str| {
            let rule = self.rules.for_column(name);
            rule.is_some_and(|rule| !rule.keeps_values() && !rule.is_free_text())
        };
        if !is_outside_records
            || place.failure.is_none() && !(self.is_error && place.name.is_empty())
            || !members.iter().all(|(_, value)| has_messages(value))
            || !members.iter().any(|(name, _)| is_personal(name))
        {
            return None;
        }
        let mut parts = Vec::new();
        for (name, _) in members {
            match self.rules.have_rule_for(name) && is_identifier(name) && !name.contains('.') {
                true => {
                    self.notices.add_removed(name);
                    let messages = Value::Array(vec![withheld_error(&Part::Removed)]);
                    parts.push((MemberName::Known(name.clone()), Part::Empty(messages)));
                }
                false => self.notices.add_removed("(unnamed)"),
            }
        }
        Some(Part::Object(parts))
    }
}

/// Returns whether `value` is a list of phrases that end with an ordinary word, unlike names and addresses.
fn has_messages(value: &Value) -> bool {
    let is_message = |item: &Value| {
        let words = item.as_text().and_then(|text| text.rsplit_once(' '));
        words.is_some_and(|(_, last)| !last.starts_with(char::is_uppercase))
    };
    matches!(value, Value::Array(items) if !items.is_empty() && items.iter().all(is_message))
}
