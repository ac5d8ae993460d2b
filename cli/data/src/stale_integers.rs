//! Finds the numbers in a request that may be stand-ins from another run. An API would take them for real ids.

use std::collections::BTreeSet;

use symbolon_tokenizer::field_names::is_foreign_key;
use symbolon_tokenizer::json::Value;
use symbolon_tokenizer::{Rules, expanded_integer, is_integer_stand_in, unescape};

use crate::named_people::{has_parameters, may_have_statement, stored_values, with_bound_values};

/// The length beyond which a text is not looked up as the name of a field.
const NAME_BYTES_MAX: usize = 256;

/// Collects the numbers that have the form of an integer stand-in, unless they go to a field whose rule gives it none.
pub(crate) struct IntegerSearch<'a> {
    pub(crate) rules: &'a Rules,
    pub(crate) numbers: &'a mut BTreeSet<String>,
}

impl IntegerSearch<'_> {
    /// Searches a `document`, which is written as `json`.
    pub(crate) fn add_json(&mut self, json: &str, document: &Value) {
        let text = unescape(json);
        let has_exponent = ["e+14", "E+14", "e14", "E14"].iter().any(|end| text.contains(end));
        if self.may_have_stand_in(&text) || has_exponent && self.rules.have_integer_stand_ins() {
            self.add_text(&text);
            self.add_value(document, false);
        }
    }

    /// Searches a text in any language. There, a number belongs to the last field before it.
    pub(crate) fn add_text(&mut self, text: &str) {
        if !self.may_have_stand_in(text) {
            return;
        }
        let is_in_word = |sign: char| sign.is_alphanumeric() || "_.-".contains(sign);
        let (mut is_real, mut has_integer_field, mut rest) = (false, false, text);
        for part in text.split_inclusive(|sign| !is_in_word(sign)) {
            let word = part.trim_end_matches(|sign| !is_in_word(sign));
            let is_compared = || {
                rest[word.len()..]
                    .trim_start_matches(' ')
                    .starts_with(['=', '<', '>', '!'])
            };
            // PostgREST writes `eq.` before a value, and SQL the table before a column.
            let (prefix, value) = word.rsplit_once('.').unwrap_or(("", word));
            if is_integer_stand_in(value) && !prefix.ends_with(char::is_numeric) {
                self.numbers.extend((!is_real).then(|| value.to_owned()));
            } else if value.eq_ignore_ascii_case("values") {
                // Any of the columns before it may get the number.
                is_real &= !has_integer_field;
            } else if self.rules.have_rule_for(value) {
                is_real = !self.rules.have_integer_stand_in(value);
                has_integer_field |= !is_real;
            } else if value.eq_ignore_ascii_case("id")
                || is_foreign_key(value)
                || value.starts_with(char::is_alphabetic)
                    && (is_compared() || text.starts_with('/') && part.ends_with("s/"))
            {
                is_real = false;
            }
            rest = &rest[part.len()..];
        }
    }

    /// Adds the numbers that the structure of a `value` gives to another field than the last one before them. If it
    /// `may_be_real`, something around it names a field with real numbers.
    fn add_value(&mut self, value: &Value, may_be_real: bool) {
        match value {
            Value::Scalar(text) if is_integer_stand_in(text.as_str()) => {
                self.numbers.extend((!may_be_real).then(|| text.as_str().to_owned()));
            }
            Value::Scalar(text) if let Some(integer) = expanded_integer(text.as_str()) => {
                self.add_value(&Value::text(integer), may_be_real)
            }
            Value::Scalar(text) => self.add_statement(text.as_str()),
            Value::Array(items) => {
                let may_be_real = may_be_real || self.names_real_field(value);
                items.iter().for_each(|item| self.add_value(item, may_be_real));
            }
            Value::Object(members) => self.add_members(value, members, may_be_real),
            Value::Null | Value::Unreadable => {}
        }
    }

    fn add_members(&mut self, object: &Value, members: &[(String, Value)], is_in_real_field: bool) {
        let statement = members
            .iter()
            .filter(|(name, _)| may_have_statement(name))
            .find_map(|(_, text)| text.as_text());
        let filled_statement = statement.map(|statement| with_bound_values(statement, object));
        if let Some(Ok(Some(statement))) = &filled_statement {
            self.add_text(statement);
            self.add_statement(statement);
        }
        let has_checked_parameters = matches!(filled_statement, Some(Ok(_)));
        // As in `{"field": "code", "value": …}` and `{"columns": ["code"], "rows": …}`.
        let has_target = members.iter().any(|(_, value)| self.names_real_field(value));
        for (name, value) in members {
            let is_real = is_in_real_field && !self.rules.have_integer_stand_in(name)
                || has_target
                || has_parameters(name) && has_checked_parameters
                || name
                    .split(['[', ']', '.'])
                    .flat_map(|part| part.split("__"))
                    .any(|part| self.has_real_numbers(part));
            self.add_value(value, is_real);
        }
    }

    /// Adds the numbers that SQL stores in a column without real ones.
    fn add_statement(&mut self, text: &str) {
        let stored = self.may_have_stand_in(text).then(|| stored_values(text, self.rules));
        for value in stored.flatten().unwrap_or_default() {
            if value.column.is_some_and(|column| !self.has_real_numbers(&column)) {
                self.numbers.extend(
                    value
                        .literals
                        .into_iter()
                        .filter(|literal| is_integer_stand_in(literal)),
                );
            }
        }
    }

    fn may_have_stand_in(&self, text: &str) -> bool {
        text.split(|sign: char| !sign.is_ascii_digit()).any(is_integer_stand_in) && self.rules.have_integer_stand_ins()
    }

    fn has_real_numbers(&self, field: &str) -> bool {
        field.len() <= NAME_BYTES_MAX && self.rules.have_rule_for(field) && !self.rules.have_integer_stand_in(field)
    }

    fn names_real_field(&self, value: &Value) -> bool {
        let is_name = |value: &Value| {
            value
                .as_text()
                .is_some_and(|name| self.has_real_numbers(name.trim_start_matches('/')))
        };
        match value {
            Value::Array(items) => items.iter().any(is_name),
            Value::Object(members) => matches!(&**members, [(_, name)] if is_name(name)),
            value => is_name(value),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use symbolon_tokenizer::Rule;

    use super::*;

    fn has_possible_stand_in(value: &serde_json::Value, rules: &Rules) -> bool {
        let (json, mut numbers) = (value.to_string().replace('@', "428191000124101"), BTreeSet::new());
        IntegerSearch {
            rules,
            numbers: &mut numbers,
        }
        .add_json(&json, &Value::parse(&json).unwrap());
        !numbers.is_empty()
    }

    #[test]
    fn a_number_with_fifteen_digits_counts_unless_its_field_has_real_ones() {
        let mut rules = Rules::default();
        rules.set(Rule::new("code", "keep").unwrap());
        assert!(!has_possible_stand_in(&json!({"id": "@"}), &rules));
        rules.set(Rule::new("doctor_id", "id integer").unwrap());
        for (text, count) in [
            ("UPDATE visits v SET v.doctor_id = @ WHERE code = 'E11'", 1),
            ("DELETE FROM visits WHERE id NOT IN (@, @)", 2),
            ("INSERT INTO visits (code, doctor_id) VALUES ('E11', @)", 1),
            ("/doctors/@/visits", 1),
            ("doctor_id eq.@", 1),
            (r#"{"code": ["@", "@"], "doctor_id": 7}"#, 0),
            ("INSERT INTO visits (doctor_id, code) VALUES (@, 'E11')", 1),
            ("INSERT INTO visits (code) VALUES ('@')", 0),
            ("code http://snomed.info/sct|@", 0),
            ("WHERE v.code IN (@)", 0),
            ("dose 0.@, a-@, @1", 0),
            ("WHERE code = 'E11' AND referrer = @", 1),
            ("code http://example.org/concepts/@", 0),
            ("INSERT INTO visits (referrer, code) VALUES (@, 'E11')", 1),
        ] {
            assert_eq!(
                has_possible_stand_in(&json!({"sql": text}), &rules),
                count > 0,
                "{text}"
            );
        }
        for (path, count) in [("/code/7/referrers/", 1), ("/code/snomed/", 0)] {
            let mut numbers = BTreeSet::new();
            IntegerSearch {
                rules: &rules,
                numbers: &mut numbers,
            }
            .add_text(&format!("{path}428191000124101"));
            assert_eq!(numbers.len(), count, "{path}");
        }
        for (body, expected) in [
            (json!({"code": "E11", "referrer": "@"}), true),
            (json!({"code": "UPDATE visits SET doctor_id = @"}), true),
            (
                json!({"sql": "SELECT * FROM visits WHERE doctor_id = $1 AND code = $2", "params": ["@", "E11"]}),
                true,
            ),
            (
                json!({"sql": "SELECT * FROM visits WHERE code IN ('E11', ?)", "params": ["@"]}),
                false,
            ),
            (
                json!({"query": "{ visits(code: $c) { day } }", "variables": {"c": "@"}}),
                false,
            ),
            (
                json!({"sql": "SELECT 1 WHERE code = ?", "args": [{"type": "integer", "value": "@"}]}),
                false,
            ),
            (
                json!({"code": [{"system": "sct", "value": "@"}], "domain": [["code", "=", "@"]]}),
                false,
            ),
            (
                json!({"field": {"fieldPath": "code"}, "op": "EQUAL", "value": {"integerValue": "@"}}),
                false,
            ),
            (json!({"match": {"code": {"query": "@"}}}), false),
            (json!({"columns": ["code"], "rows": [["@"]]}), false),
            (json!({"code": {"$in": ["@"]}, "filter[code][eq]": "@"}), false),
            (json!([{"path": "/code", "value": "@"}]), false),
            (json!({"sql": "UPDATE visits SET code = ?", "params": ["@"]}), false),
            (
                json!({"sql": "UPDATE visits SET referrer = ?, code = ?", "params": ["@", "E11"]}),
                true,
            ),
        ] {
            assert_eq!(has_possible_stand_in(&body, &rules), expected, "{body}");
        }
    }
}
