//! Lets a tool whose schema asks for an integer take the token of one.

use std::collections::{BTreeSet, HashMap};

use serde_json::value::RawValue;
use serde_json::{Value, json};
use symbolon_cli_common::json::Members;

/// The names of such arguments by their tools, each with whether it is inside another argument.
#[derive(Default)]
pub(super) struct IntegerArguments(HashMap<String, BTreeSet<(String, bool)>>);

impl IntegerArguments {
    /// Notes the integers among the arguments of a `tool` that `have_tokens`, and lets their schemas accept strings too.
    pub(super) fn accept_tokens(&mut self, tool: &mut Value, have_tokens: impl Fn(&str) -> bool) {
        let tool_name = tool.get("name").and_then(Value::as_str).unwrap_or_default().to_owned();
        let (mut integers, mut others) = (BTreeSet::new(), BTreeSet::new());
        if let Some(schema) = tool.get_mut("inputSchema") {
            let whole_schema = schema.clone();
            visit_properties(schema, false, &mut |name, is_nested, schema| {
                if have_tokens(name) {
                    inline_integer(schema, &whole_schema);
                    let is_integer = !schema.to_string().contains("\"string\"") && accept_strings(schema);
                    let names = if is_integer { &mut integers } else { &mut others };
                    names.insert((name.to_owned(), is_nested));
                }
            });
        }
        // Two objects can have members of one name, but of different types.
        self.0.insert(tool_name, &integers - &others);
    }

    /// Returns the `arguments` of a call with numbers in place of the strings for which its `tool` expects integers.
    pub(super) fn with_numbers(&self, tool: &str, arguments: String) -> String {
        let Some(names) = self.0.get(tool).filter(|names| !names.is_empty()) else {
            return arguments;
        };
        let mut items = Vec::new();
        collect_values(&arguments, 0, names, &mut items);
        let (mut result, mut position) = (String::new(), 0);
        for item in items {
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

/// Replaces the `$ref` in the `schema` of an argument by its definition, if that is an integer. Others may share it.
fn inline_integer(schema: &mut Value, whole_schema: &Value) {
    let pointer = schema
        .get("$ref")
        .and_then(|reference| reference.as_str()?.strip_prefix('#'));
    let definition = pointer.and_then(|pointer| whole_schema.pointer(pointer)?.as_object());
    if let Some(definition) =
        definition.filter(|definition| definition.get("type").is_some_and(|name| name == "integer"))
        && let Value::Object(members) = schema
    {
        members.remove("$ref");
        for (keyword, content) in definition {
            members.entry(keyword).or_insert_with(|| content.clone());
        }
    }
}

/// Passes the name and the schema of each property in `schema` to `visit`, with whether it is inside an argument.
fn visit_properties(schema: &mut Value, is_nested: bool, visit: &mut impl FnMut(&str, bool, &mut Value)) {
    match schema {
        Value::Array(schemas) => schemas
            .iter_mut()
            .for_each(|schema| visit_properties(schema, true, visit)),
        Value::Object(members) => {
            for (keyword, content) in members {
                match content {
                    Value::Object(properties) if keyword == "properties" => {
                        for (name, schema) in properties {
                            visit(name, is_nested, schema);
                            visit_properties(schema, true, visit);
                        }
                    }
                    content => visit_properties(content, true, visit),
                }
            }
        }
        _ => {}
    }
}

/// Adds the values of the members with these `names` in `json`, and the items of their lists, in their order.
fn collect_values<'a>(json: &'a str, depth: usize, names: &BTreeSet<(String, bool)>, values: &mut Vec<&'a str>) {
    const DEPTH_MAX: usize = 8;
    let Ok(members) = serde_json::from_str::<Members<'a>>(json) else {
        return;
    };
    for (name, value) in members.0 {
        let is_wanted = names.contains(&(name, depth > 0));
        for item in serde_json::from_str::<Vec<&RawValue>>(value.get()).unwrap_or_else(|_| vec![value]) {
            match item.get() {
                object if object.starts_with('{') && depth < DEPTH_MAX => {
                    collect_values(object, depth + 1, names, values)
                }
                scalar => values.extend(is_wanted.then_some(scalar)),
            }
        }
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
            Some(Value::Array(names)) if names.iter().any(|name| name == "integer" || name == "number") => {
                names.push("string".into());
                true
            }
            Some(name) if name == "integer" || name == "number" => {
                *name = json!([name.take(), "string"]);
                true
            }
            _ => ["items", "anyOf", "oneOf", "allOf"]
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
    fn a_number_that_may_be_null_takes_a_token() {
        for mut schema in [
            json!({"type": ["number", "null"]}),
            json!({"oneOf": [{"type": "integer"}, {"type": "null"}]}),
            json!({"allOf": [{"type": "integer"}]}),
        ] {
            assert!(accept_strings(&mut schema) && schema.to_string().contains("string"));
        }
    }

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

    #[test]
    fn an_integer_behind_a_reference_takes_a_token_and_its_definition_stays() {
        let mut tool = json!({"name": "find", "inputSchema": {"properties": {"id": {"$ref": "#/$defs/Id"}}, "$defs": {"Id": {"type": "integer"}}}});
        let mut integers = IntegerArguments::default();
        integers.accept_tokens(&mut tool, |_| true);
        assert_eq!(
            tool["inputSchema"],
            json!({"properties": {"id": {"type": ["integer", "string"]}}, "$defs": {"Id": {"type": "integer"}}})
        );
        assert_eq!(integers.with_numbers("find", r#"{"id":"7"}"#.into()), r#"{"id":7}"#);
    }

    #[test]
    fn an_id_inside_an_argument_does_too() {
        let mut tool = json!({"name": "find", "inputSchema": {
            "properties": {"id": {"type": "string"}, "filters": {"items": {"$ref": "#/$defs/Filter"}}},
            "$defs": {"Filter": {"properties": {"id": {"type": "integer"}}}},
        }});
        let mut integers = IntegerArguments::default();
        integers.accept_tokens(&mut tool, |name| name == "id");
        assert_eq!(
            tool["inputSchema"]["$defs"]["Filter"]["properties"]["id"]["type"],
            json!(["integer", "string"])
        );
        assert_eq!(
            integers.with_numbers("find", r#"{"filters": [{"id": "8"}], "id": "7"}"#.into()),
            r#"{"filters": [{"id": 8}], "id": "7"}"#
        );
    }
}
