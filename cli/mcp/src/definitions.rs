//! Keeps personal data out of the definitions of a server's tools, which some servers build from their records.

use serde_json::Value;
use symbolon_cli_common::failure::Error;
use symbolon_data::{Session, SharedStandIns};

/// The members that describe a server, a tool or an argument in words.
const DESCRIPTIONS: [&str; 3] = ["instructions", "description", "title"];
/// The members of a JSON schema that have values of its argument.
const VALUES: [&str; 5] = ["enum", "const", "default", "example", "examples"];

/// Treats the descriptions and the values in the result of a `message` like a prompt. An argument that is named after a
/// personal field loses its values, because the run may not know them.
pub(super) async fn tokenize_definitions(
    message: &mut Value,
    session: &Session,
    issued: &SharedStandIns,
) -> Result<(), Error> {
    let mut pending: Vec<(&mut Value, bool)> = message
        .get_mut("result")
        .map(|result| (result, false))
        .into_iter()
        .collect();
    while let Some((value, is_text)) = pending.pop() {
        match value {
            Value::String(text) if is_text => *text = session.tokenize_text(text, issued).await?,
            Value::Array(items) => pending.extend(items.iter_mut().map(|item| (item, is_text))),
            Value::Object(members) => {
                for (name, member) in members {
                    if name != "properties" || is_text {
                        pending.push((
                            member,
                            is_text || DESCRIPTIONS.contains(&&**name) || VALUES.contains(&&**name),
                        ));
                        continue;
                    }
                    for (name, schema) in member.as_object_mut().into_iter().flatten() {
                        if session.with_rules(|rules| rules.have_identity_in(name)) {
                            remove_values(schema);
                        }
                        pending.push((schema, false));
                    }
                }
            }
            _ => {}
        }
    }
    Ok(())
}

/// Removes the values from the `schema` of one argument, and from those of its items and alternatives.
fn remove_values(schema: &mut Value) {
    match schema {
        Value::Array(items) => items.iter_mut().for_each(remove_values),
        Value::Object(members) => {
            members.retain(|name, _| !VALUES.contains(&name.as_str()));
            // Without their values, several alternatives would match.
            members.remove("oneOf");
            let inner = members
                .iter_mut()
                .filter(|(name, _)| ["items", "anyOf", "allOf"].contains(&name.as_str()));
            inner.for_each(|(_, inner)| remove_values(inner));
        }
        _ => {}
    }
}
