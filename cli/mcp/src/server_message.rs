//! Parses messages from a server to its client. Only tool lists and instructions are inspected.

use serde::de::Error as _;
use serde_json::Value;
use serde_json::value::RawValue;
use symbolon_cli_common::json::Members;

use super::message::StrictValue;
use super::rules::fold_case;

/// Returns the values of a JSON object's members that are called `name`, ignoring case.
fn values_named<'a>(members: &Members<'a>, name: &str) -> impl Iterator<Item = &'a RawValue> {
    let matching = members.0.iter().filter(move |(key, _)| fold_case(key) == name);
    matching.map(|(_, value)| *value)
}

/// Parses a server's message if it contains a tool list or the server's instructions. Returns `None` for other
/// messages, which are parsed only as far as is needed to rule that out.
pub(super) fn parse_tools_or_instructions(line: &[u8]) -> Result<Option<Value>, serde_json::Error> {
    let message: Members<'_> = serde_json::from_slice(line)?;
    let has_tools_or_instructions = |result: &RawValue| {
        let result = serde_json::from_str::<Members<'_>>(result.get());
        result.is_ok_and(|result| {
            values_named(&result, "tools")
                .chain(values_named(&result, "instructions"))
                .next()
                .is_some()
        })
    };
    if !values_named(&message, "result").any(has_tools_or_instructions) {
        return Ok(None);
    }
    let StrictValue(message) = serde_json::from_slice(line)?;
    let part = |name: &str| message.get("result").and_then(|result| result.get(name));
    match (part("tools"), part("instructions")) {
        (Some(Value::Array(_)), None | Some(Value::String(_))) | (None, Some(Value::String(_))) => Ok(Some(message)),
        _ => Err(serde_json::Error::custom(
            "'tools' must be a list, and 'instructions' a string",
        )),
    }
}

/// The text that replaces a secret value in the server's output.
const MASK: &[u8] = b"***";

/// Repairs a line of an MCP server's output that is not valid JSON. A number in which a secret was masked becomes 0,
/// and `NaN`, which Python writes, becomes null.
pub(super) fn repair_json(line: &[u8]) -> Vec<u8> {
    let (mut repaired, mut rest) = (Vec::new(), line);
    while !rest.is_empty() {
        let is_string = rest.starts_with(b"\"");
        let end = match is_string {
            true => end_of_string(rest),
            false => rest
                .iter()
                .position(|byte| b"{}[],:\" \t\r\n".contains(byte))
                .unwrap_or(rest.len())
                .max(1),
        };
        let (part, after) = rest.split_at(end);
        let is_masked = part.windows(MASK.len()).any(|window| window == MASK);
        match part {
            _ if is_string => repaired.extend_from_slice(part),
            _ if is_masked => repaired.push(b'0'),
            b"NaN" | b"Infinity" | b"-Infinity" => repaired.extend_from_slice(b"null"),
            _ => repaired.extend_from_slice(part),
        }
        rest = after;
    }
    repaired
}

/// Returns the offset just past the closing quote of the JSON string at the start of `text`.
fn end_of_string(text: &[u8]) -> usize {
    let mut is_escaped = false;
    let last = text.iter().skip(1).position(|byte| {
        let is_closing_quote = *byte == b'"' && !is_escaped;
        is_escaped = *byte == b'\\' && !is_escaped;
        is_closing_quote
    });
    last.map_or(text.len(), |last| last + 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_server_offers_is_found_however_it_is_written() {
        for list in [
            r#"{"id":1,"result":{"tools":[]}}"#,
            r#"{"result":{"x":1,"\u0074ools":[{"name":"a"}]},"id":1}"#,
            r#"{"result":{"capabilities":{},"instructions":"Use me"},"id":1}"#,
        ] {
            assert!(
                parse_tools_or_instructions(list.as_bytes()).unwrap().is_some(),
                "{list}"
            );
        }
        for other in [
            r#"{"id":1,"result":{"capabilities":{"tools":{}}}}"#,
            r#"{"method":"sampling/createMessage","params":{"tools":[]}}"#,
            r#"{"id":1,"result":"tools"}"#,
        ] {
            assert!(
                parse_tools_or_instructions(other.as_bytes()).unwrap().is_none(),
                "{other}"
            );
        }
        for invalid_message in [
            r#"{"result":{},"result":{"tools":[]}}"#,
            r#"{"result":{"tools":[],"tools":[]}}"#,
            r#"{"result":{"Tools":[]}}"#,
            r#"{"result":{"tools":[{"name":"a","name":"b"}]}}"#,
            r#"[{"result":{"tools":[]}}]"#,
            "Server started",
        ] {
            assert!(
                parse_tools_or_instructions(invalid_message.as_bytes()).is_err(),
                "{invalid_message}"
            );
        }
    }

    #[test]
    fn masked_numbers_and_those_of_python_leave_valid_json() {
        for (line, expected) in [
            (r#"{"pin":***,"text":"a \"***, b"}"#, r#"{"pin":0,"text":"a \"***, b"}"#),
            (
                r#"{"n":[12***4, NaN], "o":-Infinity }"#,
                r#"{"n":[0, null], "o":null }"#,
            ),
            ("{\"open", "{\"open"),
        ] {
            assert_eq!(String::from_utf8(repair_json(line.as_bytes())).unwrap(), expected);
        }
    }
}
