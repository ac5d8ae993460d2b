//! Lets a tool whose schema asks for an integer take the token of one.

use std::collections::{BTreeSet, HashMap};

use serde_json::value::RawValue;
use serde_json::{Value, json};
use symbolon_cli_common::json::Members;

/// The names of such arguments, by their tools.
#[derive(Default)]
pub(super) struct IntegerArguments(HashMap<String, BTreeSet<String>>);

impl IntegerArguments {
    /// Notes the integers among the arguments of a `tool` that `have_tokens`, and lets their schemas accept strings too.
    pub(super) fn accept_tokens(&mut self, tool: &mut Value, have_tokens: impl Fn(&str) -> bool) {
        let tool_name = tool.get("name").and_then(Value::as_str).unwrap_or_default().to_owned();
        let arguments = tool
            .pointer_mut("/inputSchema/properties")
            .and_then(Value::as_object_mut);
        let integers = arguments.into_iter().flatten().filter_map(|(name, schema)| {
            (have_tokens(name) && !schema.to_string().contains("\"string\"") && accept_strings(schema))
                .then(|| name.clone())
        });
        self.0.insert(tool_name, integers.collect());
    }

    /// Returns the `arguments` of a call with numbers in place of the strings for which its `tool` expects integers.
    pub(super) fn with_numbers(&self, tool: &str, arguments: String) -> String {
        let (Some(names), Ok(members)) = (self.0.get(tool), serde_json::from_str::<Members<'_>>(&arguments)) else {
            return arguments;
        };
        let values = members.0.iter().filter(|(name, _)| names.contains(name));
        let items = values
            .flat_map(|(_, value)| serde_json::from_str::<Vec<&RawValue>>(value.get()).unwrap_or_else(|_| vec![value]));
        let (mut result, mut position) = (String::new(), 0);
        for item in items.map(RawValue::get) {
            let digits = item.trim_matches('"');
            // `007` would become another id.
            if digits.parse::<i128>().is_ok_and(|number| number.to_string() == digits) {
                let start = item.as_ptr().addr() - arguments.as_ptr().addr();
                result.extend([&arguments[position..start], digits]);
                position = start + item.len();
            }
        }
        result + &arguments[position..]
    }
}

/// Adds strings to the type of a `schema`, of its items or of its alternatives. Returns whether one had integers.
fn accept_strings(schema: &mut Value) -> bool {
    match schema {
        Value::Array(alternatives) => {
            alternatives
                .iter_mut()
                .map(accept_strings)
                .filter(|has_integers| *has_integers)
                .count()
                > 0
        }
        Value::Object(members) => match members.get_mut("type") {
            Some(Value::Array(names)) if names.iter().any(|name| name == "integer") => {
                names.push("string".into());
                true
            }
            Some(name) if name == "integer" || name == "number" => {
                *name = json!([name.take(), "string"]);
                true
            }
            _ => ["items", "anyOf"]
                .iter()
                .any(|name| members.get_mut(*name).is_some_and(accept_strings)),
        },
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restored_id_gets_the_type_that_its_tool_asks_for() {
        let mut tool = json!({"name": "find", "inputSchema": {"properties": {
            "id": {"type": "integer"},
            "ids": {"anyOf": [{"type": "array", "items": {"type": "integer"}}, {"type": "null"}]},
            "mrn": {"type": "string"},
            "limit": {"type": "integer"},
        }}});
        let mut integers = IntegerArguments::default();
        integers.accept_tokens(&mut tool, |name| name != "limit");
        assert_eq!(
            tool["inputSchema"]["properties"]["id"]["type"],
            json!(["integer", "string"])
        );
        let arguments = r#"{"id": "7", "ids": ["8", "009"], "mrn": "7", "limit": "7"}"#;
        assert_eq!(
            integers.with_numbers("find", arguments.into()),
            r#"{"id": 7, "ids": [8, "009"], "mrn": "7", "limit": "7"}"#
        );
        assert_eq!(integers.with_numbers("other", arguments.into()), arguments);
    }
}
