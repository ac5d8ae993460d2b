//! Messages from a server to its client, of which only the lists of tools are looked at.

use std::fmt;

use serde::de::{Deserialize, Deserializer, Error as _, MapAccess, Visitor};
use serde_json::Value;
use serde_json::value::RawValue;

use super::message::Strict;
use super::rules::folded;

/// The names of an object and their values, unread.
struct Members<'a>(Vec<(String, &'a RawValue)>);

impl<'de: 'a, 'a> Deserialize<'de> for Members<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Each;
        impl<'de> Visitor<'de> for Each {
            type Value = Vec<(String, &'de RawValue)>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut all: A) -> Result<Self::Value, A::Error> {
                let mut found = Vec::new();
                while let Some(member) = all.next_entry()? {
                    found.push(member);
                }
                Ok(found)
            }
        }
        deserializer.deserialize_map(Each).map(Self)
    }
}

impl<'a> Members<'a> {
    /// The values of a name, in any capitals.
    fn of(&self, name: &str) -> impl Iterator<Item = &'a RawValue> {
        let found = self.0.iter().filter(move |(key, _)| folded(key) == name);
        found.map(|(_, value)| *value)
    }
}

/// The message, if the agent learns from it what the server offers: a list of tools, or its instructions. Other messages are
/// not read further than is needed to know that.
pub(super) fn offered(line: &[u8]) -> Result<Option<Value>, serde_json::Error> {
    let message: Members<'_> = serde_json::from_slice(line)?;
    let lists = |result: &RawValue| {
        let result = serde_json::from_str::<Members<'_>>(result.get());
        result.is_ok_and(|result| result.of("tools").chain(result.of("instructions")).next().is_some())
    };
    if !message.of("result").any(lists) {
        return Ok(None);
    }
    let Strict(message) = serde_json::from_slice(line)?;
    let part = |name: &str| message.get("result").and_then(|result| result.get(name));
    match (part("tools"), part("instructions")) {
        (Some(Value::Array(_)), None | Some(Value::String(_))) | (None, Some(Value::String(_))) => Ok(Some(message)),
        _ => Err(serde_json::Error::custom(
            "'tools' is a list, and 'instructions' a text",
        )),
    }
}

/// What masking leaves of a value.
const MASK: &[u8] = b"***";

/// The line as JSON, if it is not: a masked value can be a number, which becomes 0, and Python writes `NaN`, which becomes
/// null.
pub(super) fn mended(line: &[u8]) -> Vec<u8> {
    let (mut shown, mut rest) = (Vec::new(), line);
    while !rest.is_empty() {
        let is_text = rest.starts_with(b"\"");
        let end = match is_text {
            true => end_of_text(rest),
            false => rest
                .iter()
                .position(|byte| b"{}[],:\" \t\r\n".contains(byte))
                .unwrap_or(rest.len())
                .max(1),
        };
        let (part, after) = rest.split_at(end);
        let is_masked = part.windows(MASK.len()).any(|some| some == MASK);
        match part {
            _ if is_text => shown.extend_from_slice(part),
            _ if is_masked => shown.push(b'0'),
            b"NaN" | b"Infinity" | b"-Infinity" => shown.extend_from_slice(b"null"),
            _ => shown.extend_from_slice(part),
        }
        rest = after;
    }
    shown
}

/// Where a text in quotation marks ends.
fn end_of_text(text: &[u8]) -> usize {
    let mut is_escaped = false;
    let last = text.iter().skip(1).position(|byte| {
        let ends = *byte == b'"' && !is_escaped;
        is_escaped = *byte == b'\\' && !is_escaped;
        ends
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
            assert!(offered(list.as_bytes()).unwrap().is_some(), "{list}");
        }
        for other in [
            r#"{"id":1,"result":{"capabilities":{"tools":{}}}}"#,
            r#"{"method":"sampling/createMessage","params":{"tools":[]}}"#,
            r#"{"id":1,"result":"tools"}"#,
        ] {
            assert!(offered(other.as_bytes()).unwrap().is_none(), "{other}");
        }
        for bad in [
            r#"{"result":{},"result":{"tools":[]}}"#,
            r#"{"result":{"tools":[],"tools":[]}}"#,
            r#"{"result":{"Tools":[]}}"#,
            r#"{"result":{"tools":[{"name":"a","name":"b"}]}}"#,
            r#"[{"result":{"tools":[]}}]"#,
            "Server started",
        ] {
            assert!(offered(bad.as_bytes()).is_err(), "{bad}");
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
            assert_eq!(String::from_utf8(mended(line.as_bytes())).unwrap(), expected);
        }
    }
}
