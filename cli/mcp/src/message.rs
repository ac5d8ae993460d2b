//! Parses messages from a client to its server. A message that two parsers could read differently is rejected, because
//! the server might then run a call that no rule has checked.

use std::fmt;

use serde::de::{Deserialize, Deserializer, Error as _, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value, json};

use super::rules::fold_case;

/// A `tools/call` request.
#[derive(Debug, PartialEq)]
pub struct Call {
    pub(super) id: Value,
    /// The name of the tool.
    pub tool: String,
    /// The arguments of the MCP tool call.
    pub arguments: Map<String, Value>,
}

/// A rejected message: its JSON-RPC id, the error code and the reason.
#[derive(Debug, PartialEq)]
pub struct Invalid {
    id: Value,
    code: i32,
    pub(super) reason: String,
}

/// A JSON value in which no object has duplicate keys.
pub(super) struct StrictValue(pub(super) Value);

impl<'de> Deserialize<'de> for StrictValue {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct StrictVisitor;
        impl<'de> Visitor<'de> for StrictVisitor {
            type Value = Value;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("JSON")
            }

            fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
                Ok(value.into())
            }

            fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
                Ok(value.into())
            }

            fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
                Ok(value.into())
            }

            fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
                Ok(value.into())
            }

            fn visit_str<E>(self, value: &str) -> Result<Value, E> {
                Ok(value.into())
            }

            fn visit_unit<E>(self) -> Result<Value, E> {
                Ok(Value::Null)
            }

            fn visit_seq<A: SeqAccess<'de>>(self, mut sequence: A) -> Result<Value, A::Error> {
                let mut items = Vec::new();
                while let Some(StrictValue(value)) = sequence.next_element()? {
                    items.push(value);
                }
                Ok(Value::Array(items))
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Value, A::Error> {
                let mut members = Map::new();
                while let Some((name, StrictValue(value))) = map.next_entry::<String, StrictValue>()? {
                    if members.insert(name, value).is_some() {
                        return Err(A::Error::custom("duplicate key in an object"));
                    }
                }
                Ok(Value::Object(members))
            }
        }
        deserializer.deserialize_any(StrictVisitor).map(Self)
    }
}

/// Parses a client's message, and returns the tool call in it, or `None` for any other valid message.
pub fn read(line: &[u8]) -> Result<Option<Call>, Invalid> {
    let invalid = Invalid::new;
    let StrictValue(message) = serde_json::from_slice(line).map_err(|error| {
        // The client waits for an answer to this id.
        match serde_json::from_slice::<Value>(line) {
            Ok(message) => invalid(message.get("id").unwrap_or(&Value::Null), -32600, &error.to_string()),
            Err(_) => invalid(&Value::Null, -32700, &format!("invalid JSON: {error}")),
        }
    })?;
    let Value::Object(mut message) = message else {
        return Err(invalid(
            &Value::Null,
            -32600,
            "a message must be one JSON object; batches are not supported",
        ));
    };
    let id = message.get("id").cloned().unwrap_or_default();
    let has_exact_case = |object: &Map<String, Value>, names: &[&str]| {
        let mut keys = object.keys();
        keys.all(|key| names.iter().all(|name| key == name || fold_case(key) != *name))
    };
    let wrong_case = "a key differs from the protocol's spelling only in case";
    if !has_exact_case(&message, &["jsonrpc", "id", "method", "params", "result", "error"]) {
        return Err(invalid(&id, -32600, wrong_case));
    }
    if message.get("method").and_then(Value::as_str) != Some("tools/call") {
        return Ok(None);
    }
    let Some(Value::Object(mut params)) = message.remove("params") else {
        return Err(invalid(&id, -32602, "a tool call requires an object 'params'"));
    };
    if !has_exact_case(&params, &["name", "arguments"]) {
        return Err(invalid(&id, -32602, wrong_case));
    }
    let arguments = match params.remove("arguments") {
        None | Some(Value::Null) => Map::new(),
        Some(Value::Object(arguments)) => arguments,
        Some(_) => return Err(invalid(&id, -32602, "'arguments' must be an object")),
    };
    match params.remove("name") {
        Some(Value::String(tool)) => Ok(Some(Call { id, tool, arguments })),
        _ => Err(invalid(&id, -32602, "a tool call requires a string 'name'")),
    }
}

impl Invalid {
    pub(super) fn new(id: &Value, code: i32, reason: &str) -> Self {
        Self {
            id: id.clone(),
            code,
            reason: reason.to_owned(),
        }
    }

    /// Returns the error for a message that exceeds the size limit.
    pub(super) fn too_long(max_bytes: usize) -> Self {
        let reason = format!("a message must not exceed {} MiB", max_bytes >> 20);
        Self {
            id: Value::Null,
            code: -32600,
            reason,
        }
    }

    /// Builds the error that the client gets in place of a server response that cannot be forwarded. Returns `None` if
    /// the message is not a response to a request.
    pub(super) fn for_server_response(response: &[u8], error: &serde_json::Error) -> Option<Self> {
        let message: Value = serde_json::from_slice(response).ok()?;
        let id = message.get("id").filter(|_| message.get("method").is_none())?;
        Some(Self {
            id: id.clone(),
            code: -32603,
            reason: error.to_string(),
        })
    }

    pub(super) fn error_response(&self) -> Vec<u8> {
        let error = json!({"code": self.code, "message": format!("symbolon refused this message: {}", self.reason)});
        encode_line(&json!({"jsonrpc": "2.0", "id": self.id, "error": error}))
    }
}

impl Call {
    /// Builds the tool result that tells the agent why its call was denied, so that it can make another one.
    pub(super) fn denial_response(&self, reason: &str) -> Vec<u8> {
        let text = format!("symbolon refused the tool {}: {reason}", self.tool);
        let result = json!({"resultType": "complete", "isError": true, "content": [{"type": "text", "text": text}]});
        encode_line(&json!({"jsonrpc": "2.0", "id": self.id, "result": result}))
    }
}

pub(super) fn encode_line(message: &Value) -> Vec<u8> {
    format!("{message}\n").into_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_is_read_and_everything_else_passes() {
        let call =
            br#"{"jsonrpc":"2.0","id":"a","method":"tools/call","params":{"name":"x","arguments":{"n":1},"_meta":{}}}"#;
        let parsed = read(call).unwrap().unwrap();
        assert_eq!((parsed.tool.as_str(), &parsed.arguments["n"]), ("x", &json!(1)));
        let response: Value = serde_json::from_slice(&parsed.denial_response("so")).unwrap();
        assert_eq!(
            (&response["id"], &response["result"]["isError"]),
            (&json!("a"), &json!(true))
        );
        for other in [
            r#"{"jsonrpc":"2.0","method":"notifications/cancelled","params":{"requestId":1}}"#,
            r#"{"jsonrpc":"2.0","id":1,"result":{"action":"accept","content":{"Name":"x"}}}"#,
        ] {
            assert_eq!(read(other.as_bytes()), Ok(None), "{other}");
        }
    }

    #[test]
    fn a_message_with_two_readings_is_refused() {
        for (message, code) in [
            (r#"{"id":1,"method":"tools/list","method":"tools/call"}"#, -32600),
            (
                r#"{"id":1,"method":"tools/call","params":{"name":"x","arguments":{"a":{"b":1,"b":2}}}}"#,
                -32600,
            ),
            (r#"{"id":1,"method":"tools/list","Method":"tools/call"}"#, -32600),
            ("{\"id\":1,\"method\":\"ping\",\"param\u{17f}\":{}}", -32600),
            (
                r#"{"id":1,"method":"tools/call","params":{"name":"x","NAME":"y"}}"#,
                -32602,
            ),
            (r#"{"id":1,"method":"tools/call","params":["x"]}"#, -32602),
            (
                r#"{"id":1,"method":"tools/call","params":{"name":"x","arguments":[1]}}"#,
                -32602,
            ),
            (r#"[{"id":1,"method":"tools/call"}]"#, -32600),
            (r#"{"id":1} {"id":2}"#, -32700),
            ("{\"id\":\"\\ud800\"}", -32700),
            ("", -32700),
        ] {
            let invalid = read(message.as_bytes()).unwrap_err();
            assert_eq!(invalid.code, code, "{message}");
            let response: Value = serde_json::from_slice(&invalid.error_response()).unwrap();
            assert_eq!(response["error"]["code"], code);
        }
    }
}
