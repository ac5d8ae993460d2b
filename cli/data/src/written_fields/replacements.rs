//! Notes the records, lists and objects that a write replaces.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use regex::Regex;
use symbolon_tokenizer::field_words;
use symbolon_tokenizer::json::Value;

use super::FieldChecker;
use crate::named_people::{StoredValue, compile};
use crate::replaced_members::{
    find_incomplete, find_incomplete_object, has_hidden_value, has_record, is_adding_name, is_revision,
    is_shown_resource, is_unlisted_put, is_update, loss_of, repeats_incomplete_record, replaces_without_address,
};
use crate::written_paths::{field_in_path, last_name_in};

impl FieldChecker<'_> {
    /// Notes whether a `document` that is sent to `path` replaces anything that the program has seen only in part.
    pub(super) fn check_replacements(&mut self, path: &str, document: &Value) {
        let rules = self.tokenizer.rules();
        self.found.has_unlisted_replacement |= has_record(document, &|request| is_unlisted_put(request, rules));
        self.found.may_update |= has_record(document, &is_update)
            || !self.may_be_search
                && !is_adding_name(field_in_path(path))
                && has_record(document, &|record| {
                    repeats_incomplete_record(record, |id| self.has_stand_in(id), self.tokenizer)
                });
        // Unlike a PATCH, a POST or a tool does not say that it merges.
        self.found.has_whole_record |= has_record(document, &replaces_without_address)
            || !self.found.is_certain_write
                && (has_record(document, &is_revision)
                    || self.found.may_update && has_record(document, &is_shown_resource));
        let find_object =
            || find_incomplete_object(path, document, self.tokenizer).filter(|_| !self.found.merges_objects);
        if self.found.may_update
            && let Some(name) = find_incomplete(path, document, self.tokenizer).or_else(find_object)
        {
            self.found.incomplete_member = Some(name.to_owned());
        }
    }

    /// Notes that an update gives `field` a new text, if such a field has had a hidden note.
    pub(super) fn note_replaced_note(&mut self, field: &str) {
        let field = field
            .strip_prefix("new_")
            .filter(|_| !self.tokenizer.rules().have_rule_for(field))
            .unwrap_or(field);
        let is_added = |name: &String| ["add", "append", "create", "createMany", "insert", "push"].contains(&&**name);
        if self.found.may_update
            && self.is_in_stored_value()
            && self.is_hidden_note(field)
            && !self.path.iter().any(is_added)
        {
            self.found.replaced_note.get_or_insert_with(|| field.to_owned());
        }
    }

    /// Notes the `values` of the statement `sql` that replace a hidden note, or clear another hidden value.
    pub(super) fn check_replaced_columns(&mut self, sql: &str, values: &[StoredValue]) {
        // An upsert takes its new values from the row that it could not insert.
        static UPSERT: LazyLock<Regex> =
            LazyLock::new(|| compile(r#"(?i-u)(\w+)["`]?\s*=\s*(?:excluded\.|values\s*\()"#));
        let upserts = UPSERT.captures_iter(if values.is_empty() { "" } else { sql });
        let upserted: BTreeSet<&str> = upserts.map(|parts| parts.extract::<1>().1[0]).collect();
        let is_replaced = |value: &StoredValue| {
            !has_own_value(value) || value.column.as_deref().is_some_and(|column| upserted.contains(column))
        };
        for value in values.iter().filter(|value| value.is_update && is_replaced(value)) {
            let Some(column) = value.column.as_deref() else {
                continue;
            };
            let is_cleared = value.sources.is_empty() && (value.literals == ["NULL"] || value.literals == [""]);
            if self.is_hidden_note(column) {
                self.found.replaced_note.get_or_insert_with(|| column.to_owned());
            } else if is_cleared {
                self.note_cleared_field(column);
            }
        }
    }

    /// Notes that a write makes `field` null or empty, if that has had a hidden value.
    pub(super) fn note_cleared_field(&mut self, field: &str) {
        if has_hidden_value(field, self.tokenizer) {
            self.found.incomplete_member.get_or_insert_with(|| field.to_owned());
        }
    }

    /// Checks the `fields` of the current member, if that is like Google's `updateMask`. The API clears those that the body lacks.
    pub(super) fn check_update_mask(&mut self, fields: &str) {
        let is_mask = |name: &String| matches!(&*field_words(name), [first, last] if last == "mask" && ["field", "update"].contains(&&**first));
        if !self.is_in_stored_value() || !self.path.iter().any(is_mask) {
            return;
        }
        self.found.has_whole_record |= fields == "*";
        for name in fields.split(',').map(|path| last_name_in(path.trim())) {
            if self.has_note(name) {
                self.note_replaced_note(name);
            } else if loss_of(name, self.tokenizer).is_some() {
                self.found.incomplete_member.get_or_insert_with(|| name.to_owned());
            }
        }
    }

    fn is_hidden_note(&self, field: &str) -> bool {
        has_hidden_value(field, self.tokenizer) && self.tokenizer.rules().have_note_in(field)
    }
}

/// Returns whether the expression for a column has that column's earlier value, as `note || 'a'` does.
pub(super) fn has_own_value(value: &StoredValue) -> bool {
    let is_own = |(source, is_in_subquery): &(String, bool)| {
        !is_in_subquery
            && value
                .column
                .as_ref()
                .is_some_and(|column| column.eq_ignore_ascii_case(source))
    };
    value.sources.iter().any(is_own)
}
