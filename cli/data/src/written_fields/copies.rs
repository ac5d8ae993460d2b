//! Notes the hidden values that a write copies to another field, whose rule would show them to later runs.

use symbolon_tokenizer::json::Value;

use super::FieldChecker;
use crate::named_people::StoredValue;
use crate::written_paths::names_in_path;

/// The operators of MongoDB that return no value of their operands.
const OPAQUE_OPERATORS: [&str; 10] = [
    "$eq",
    "$ne",
    "$gt",
    "$gte",
    "$lt",
    "$lte",
    "$in",
    "$size",
    "$strLenCP",
    "$type",
];

impl FieldChecker<'_> {
    /// Checks the `members` of an object, which may be an operation of a JSON Patch or an update for MongoDB.
    pub(super) fn check_copies(&mut self, members: &[(String, Value)]) {
        self.check_patch_operation(members);
        for (operator, fields) in members {
            let Value::Object(fields) = fields else { continue };
            for (name, value) in fields {
                match (operator.as_str(), value.as_text()) {
                    ("$rename", Some(target)) => self.check_copy(name, target),
                    ("$set" | "$addFields", _) => self.check_expression(name, value),
                    _ => {}
                }
            }
        }
    }

    /// Checks an `expression` such as `{"$toUpper": "$name"}`, from which MongoDB computes `target`.
    fn check_expression(&mut self, target: &str, expression: &Value) {
        match expression {
            Value::Array(items) => items.iter().for_each(|item| self.check_expression(target, item)),
            Value::Object(members) => {
                let operations = members
                    .iter()
                    .filter(|(name, _)| !OPAQUE_OPERATORS.contains(&name.as_str()));
                operations.for_each(|(_, operands)| self.check_expression(target, operands));
            }
            value if let Some(source) = value.as_text().and_then(|text| text.strip_prefix('$')) => {
                self.check_copy(source, target);
            }
            _ => {}
        }
    }

    /// Checks the columns from which SQL computes the `values` that it stores.
    pub(super) fn check_copied_columns(&mut self, values: &[StoredValue]) {
        let rules = self.tokenizer.rules();
        for value in values {
            let Some(target) = &value.column else { continue };
            for (source, is_in_subquery) in &value.sources {
                self.check_copy(source, target);
                // A note loses only the values of its own person.
                if *is_in_subquery && self.has_note(target) && rules.have_hidden_values_in(source) {
                    self.found.copied_field.get_or_insert_with(|| source.clone());
                }
            }
        }
    }

    fn check_copy(&mut self, source: &str, target: &str) {
        if self.is_kept(target) && self.tokenizer.rules().have_hidden_values_in(source) {
            self.found.copied_field.get_or_insert_with(|| source.to_owned());
        }
    }

    /// Notes an operation of a JSON Patch that copies a hidden value to another field, whose rule may show it.
    fn check_patch_operation(&mut self, members: &[(String, Value)]) {
        let text_of = |wanted: &str| {
            members
                .iter()
                .find(|(name, _)| name == wanted)
                .and_then(|(_, value)| value.as_text())
        };
        let (Some("copy" | "move"), Some(source), Some(target)) = (text_of("op"), text_of("from"), text_of("path"))
        else {
            return;
        };
        let [source, target] = [source, target].map(|path| names_in_path(path).collect::<Vec<_>>());
        let rules = self.tokenizer.rules();
        let is_kept = !rules.writes_fhir() && rules.keep_wherever_ruled(&source.join("."))
            || source.len() == 1 && source.last().is_some_and(|name| self.is_kept(name));
        if source != target && !is_kept {
            self.found.copied_field.get_or_insert_with(|| source.join("."));
        }
    }
}
