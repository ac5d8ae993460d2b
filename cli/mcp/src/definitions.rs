//! Keeps personal data out of the definitions of a server's tools, which some servers build from their records.

use std::collections::HashSet;

use serde_json::Value;
use symbolon_cli_common::failure::Error;
use symbolon_data::{Session, SharedStandIns};
use symbolon_tokenizer::field_names::suggests_identity;

/// The members that describe a server, a tool or an argument in words.
const DESCRIPTIONS: [&str; 3] = ["instructions", "description", "title"];
/// The members of a JSON schema that have values of its argument.
const VALUES: [&str; 5] = ["enum", "const", "default", "example", "examples"];

/// Treats the descriptions and the values in the result of a `message` like a prompt. An argument that is named after a
/// personal field loses its values, because the run may not know them. A tool that `is_plain` stays as it is, because its
/// stand-ins would not turn back.
pub(super) async fn tokenize_definitions(
    message: &mut Value,
    is_plain: impl Fn(&str) -> bool,
    session: &Session,
    issued: &SharedStandIns,
) -> Result<(), Error> {
    let mut pending: Vec<(&mut Value, bool)> = Vec::new();
    for (name, member) in message
        .get_mut("result")
        .and_then(Value::as_object_mut)
        .into_iter()
        .flatten()
    {
        if name != "tools" {
            pending.push((member, has_text(name)));
            continue;
        }
        let tools = member.as_array_mut().into_iter().flatten();
        for tool in tools.filter(|tool| !tool["name"].as_str().is_some_and(&is_plain)) {
            if let Some(schema) = tool.get_mut("inputSchema") {
                remove_personal_values(schema, session);
            }
            pending.push((tool, false));
        }
    }
    while let Some((value, is_text)) = pending.pop() {
        match value {
            Value::String(text) if is_text => *text = session.tokenize_text(text, issued).await?,
            Value::Number(number) if is_text => {
                let text = number.to_string();
                let shown = session.tokenize_text(&text, issued).await?;
                if shown != text {
                    *value = shown.into();
                }
            }
            Value::Array(items) => pending.extend(items.iter_mut().map(|item| (item, is_text))),
            Value::Object(members) => {
                for (name, member) in members {
                    // An argument can be called `description`.
                    if name == "properties" && !is_text {
                        let arguments = member.as_object_mut().into_iter().flatten();
                        pending.extend(arguments.map(|(_, schema)| (schema, false)));
                    } else {
                        pending.push((member, is_text || has_text(name)));
                    }
                }
            }
            _ => {}
        }
    }
    Ok(())
}

fn has_text(name: &str) -> bool {
    DESCRIPTIONS.contains(&name) || VALUES.contains(&name)
}

/// Removes the values of the personal arguments in a tool's `schema`, and of the definitions to which they refer.
fn remove_personal_values(schema: &mut Value, session: &Session) {
    let (mut pending, mut references) = (vec![&mut *schema], Vec::new());
    while let Some(value) = pending.pop() {
        let arguments = value.get_mut("properties").and_then(Value::as_object_mut);
        for (name, argument) in arguments.into_iter().flatten() {
            if session.with_rules(|rules| {
                rules.have_identity_in(name) || !rules.have_rule_for(name) && suggests_identity(name)
            }) {
                remove_values(argument, &mut references);
            }
            allow_tokens(
                argument,
                session.with_rules(|rules| rules.give_tokens_to(name) || rules.have_integer_stand_in(name)),
            );
        }
        match value {
            Value::Array(items) => pending.extend(items),
            Value::Object(members) => pending.extend(members.values_mut()),
            _ => {}
        }
    }
    let mut followed = HashSet::new();
    while let Some(pointer) = references.pop() {
        if let Some(definition) = schema.pointer_mut(&pointer).filter(|_| followed.insert(pointer)) {
            remove_values(definition, &mut references);
        }
    }
}

/// Removes the values from the `schema` of one argument, and from those of its items and alternatives. Adds the pointers in
/// their `$ref` to `references`.
fn remove_values(schema: &mut Value, references: &mut Vec<String>) {
    match schema {
        Value::Array(items) => items.iter_mut().for_each(|item| remove_values(item, references)),
        Value::Object(members) => {
            members.retain(|name, _| !VALUES.contains(&name.as_str()));
            let pointer = members.get("$ref").and_then(|link| link.as_str()?.strip_prefix('#'));
            references.extend(pointer.map(str::to_owned));
            for name in ["items", "anyOf", "allOf", "oneOf"] {
                if let Some(inner) = members.get_mut(name) {
                    remove_values(inner, references);
                }
            }
            // Without their values, several alternatives would match.
            members.remove("oneOf");
        }
        _ => {}
    }
}

/// Removes what a token would violate from the `schema` of an argument, if that `has_tokens`, a UUID or an email address.
/// Clients check arguments before they send them. The server still checks the real value.
fn allow_tokens(schema: &mut Value, has_tokens: bool) {
    match schema {
        Value::Array(items) => items.iter_mut().for_each(|item| allow_tokens(item, has_tokens)),
        Value::Object(members) => {
            let format = members.get("format").and_then(Value::as_str);
            if has_tokens || format.is_some_and(|format| format == "email" || format.starts_with("uuid")) {
                members.retain(|name, _| {
                    ![
                        "format",
                        "pattern",
                        "minLength",
                        "maxLength",
                        "maximum",
                        "exclusiveMaximum",
                    ]
                    .contains(&name.as_str())
                });
            }
            for name in ["items", "anyOf", "allOf"] {
                if let Some(inner) = members.get_mut(name) {
                    allow_tokens(inner, has_tokens);
                }
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_argument_that_gets_tokens_loses_its_pattern_and_a_date_keeps_its_format() {
        for (mut schema, has_tokens, expected) in [
            (
                json!({"type": "string", "pattern": "^MR", "maxLength": 9, "maximum": 9}),
                true,
                json!({"type": "string"}),
            ),
            (
                json!({"anyOf": [{"items": {"format": "uuid"}}]}),
                false,
                json!({"anyOf": [{"items": {}}]}),
            ),
            (json!({"format": "date"}), false, json!({"format": "date"})),
        ] {
            allow_tokens(&mut schema, has_tokens);
            assert_eq!(schema, expected);
        }
    }
}
