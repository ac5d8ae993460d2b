//! Finds the numbers in a request that may be stand-ins from another run. An API would take them for real ids.

use std::collections::BTreeSet;

use symbolon_tokenizer::field_names::is_foreign_key;
use symbolon_tokenizer::json::Value;
use symbolon_tokenizer::{Rules, is_integer_stand_in, unescape};

use crate::named_people::{bound_values, may_have_statement, stored_values};

/// The words that can stand between a field and its value, in conditions and as the names of members.
const OPERATORS: &str = "and any eq equals exact in is like n ne neq nin not or s set value values";

/// Adds the numbers in the `value` of `field` that have the form of an integer stand-in, unless they go to a field whose
/// rule gives it none.
pub(crate) fn collect_possible_stand_ins(field: &str, value: &Value, rules: &Rules, numbers: &mut BTreeSet<String>) {
    if rules.have_integer_stand_ins() {
        Search { rules, numbers }.add_value(field, value, &BTreeSet::new());
    }
}

struct Search<'a> {
    rules: &'a Rules,
    numbers: &'a mut BTreeSet<String>,
}

impl Search<'_> {
    /// Searches a value. A statement around it binds the `real_values` to other fields.
    fn add_value(&mut self, field: &str, value: &Value, real_values: &BTreeSet<&str>) {
        match value {
            Value::Scalar(text) if !real_values.contains(text.as_str()) => self.add_text(field, text.as_str()),
            Value::Array(items) => items.iter().for_each(|item| self.add_value(field, item, real_values)),
            Value::Object(members) => {
                let statement = members.iter().find(|(name, _)| may_have_statement(name));
                let statement = statement.and_then(|(_, statement)| statement.as_text());
                let bound = statement.map(|statement| self.real_values_bound_to(statement, value));
                // A JSON Patch has the field in its `path`.
                let target = value.member("path").and_then(Value::as_text);
                for (name, member) in members {
                    self.add_text(field, name);
                    let path = target.filter(|_| name == "value").unwrap_or(name);
                    let mut words = path
                        .rsplit(['[', ']', ':', '/', '|'])
                        .flat_map(|part| part.rsplit("__"));
                    let own_field = words.find(|word| word.contains(char::is_alphabetic) && !is_operator(word));
                    let own_field = own_field.unwrap_or(if self.rules.have_rule_for(name) { name } else { field });
                    self.add_value(own_field, member, bound.as_ref().unwrap_or(real_values));
                }
            }
            _ => {}
        }
    }

    fn real_values_bound_to<'v>(&self, statement: &'v str, request: &'v Value) -> BTreeSet<&'v str> {
        let values = bound_values(statement, request, |field| self.has_real_numbers(field));
        let texts = values.into_iter().filter_map(|(_, value)| match value {
            Value::Scalar(text) => Some(text.as_str()),
            _ => None,
        });
        texts.collect()
    }

    fn has_real_numbers(&self, field: &str) -> bool {
        self.rules.have_rule_for(field) && !self.rules.have_integer_stand_in(field) && !may_have_statement(field)
    }

    /// Searches a text that may have fields of its own, as a statement, a filter or a path does.
    fn add_text(&mut self, field: &str, text: &str) {
        let text = unescape(text);
        let has_long_number = text.split(|sign: char| !sign.is_ascii_digit()).any(is_integer_stand_in);
        if !has_long_number || self.has_real_numbers(field) && !text.trim_start().starts_with(['{', '[']) {
            return;
        }
        let stored = stored_values(&text, self.rules).unwrap_or_default();
        let real_literals: BTreeSet<&str> = stored
            .iter()
            .filter(|value| {
                value
                    .column
                    .as_deref()
                    .is_some_and(|column| self.has_real_numbers(column))
            })
            .flat_map(|value| value.literals.iter().map(String::as_str))
            .collect();
        let (mut is_real, mut is_in_url) = (self.has_real_numbers(field), false);
        let is_in_word = |sign: char| sign.is_alphanumeric() || "_.-".contains(sign);
        for part in text.split_inclusive(|sign| !is_in_word(sign)) {
            let word = part.trim_end_matches(|sign| !is_in_word(sign));
            // PostgREST writes `eq.` before a value, and SQL the table before a column.
            let (prefix, value) = word.rsplit_once('.').unwrap_or(("", word));
            // FHIR writes the system before a code, as in `http://snomed.info/sct|`.
            is_in_url |= ["http:", "https:"].contains(&part);
            if is_integer_stand_in(value) && !prefix.ends_with(char::is_numeric) {
                let column = prefix.split('.').next().filter(|column| self.has_real_numbers(column));
                if is_in_url || !is_real && column.is_none() && !real_literals.contains(value) {
                    self.numbers.insert(value.to_owned());
                }
            } else if self.rules.have_rule_for(value) && !is_in_url {
                is_real = self.has_real_numbers(value);
            } else if is_foreign_key(value) || value.contains(char::is_alphabetic) && !is_in_url && !is_operator(value)
            {
                is_real = false;
            }
            // The next condition has a field of its own, and a list of columns is paired by position.
            is_real &= !["and", "or", "values"]
                .iter()
                .any(|other| word.eq_ignore_ascii_case(other));
            is_in_url &= !part.ends_with(['|', ' ', '"', '\'', '?']);
        }
    }
}

fn is_operator(word: &str) -> bool {
    let word = word.trim_start_matches(['$', '_']);
    OPERATORS.split(' ').any(|operator| operator.eq_ignore_ascii_case(word))
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use symbolon_tokenizer::Rule;

    use super::*;

    fn has_possible_stand_in(value: &serde_json::Value, rules: &Rules) -> bool {
        let value = Value::parse(&value.to_string().replace('@', "428191000124101")).unwrap();
        let mut numbers = BTreeSet::new();
        collect_possible_stand_ins("", &value, rules, &mut numbers);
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
            ("WHERE code = 1 AND @ = doctor_id", 1),
            ("INSERT INTO visits (referrer, code) VALUES (@, 'E11')", 1),
            ("INSERT INTO visits (doctor_id, code) VALUES (7, '@')", 0),
            ("/code/7/referrers/@", 1),
            ("(code.eq.@,ward.eq.3)", 0),
        ] {
            assert_eq!(
                has_possible_stand_in(&json!({"sql": text}), &rules),
                count > 0,
                "{text}"
            );
        }
        for (body, expected) in [
            (json!({"code": "E11", "referrer": "@"}), true),
            (json!({"code": "E11", "visits": {"@": "seen"}}), true),
            (
                json!({"code": {"$in": ["@"]}, "filter[code][eq]": "@", "code__in": "7,@"}),
                false,
            ),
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
