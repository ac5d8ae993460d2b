//! Fuzzing targets for the parsers of this program. Each panics if a property does not hold.

use std::path::Path;

use serde_json::Value;
use symbolon_cli_common::dotenv;
use symbolon_mcp::message;
use symbolon_run::bindings;

/// Checks that a `.env` file either parses or is rejected, and that each parsed value can be written and read back.
pub fn dotenv(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let parsed = dotenv::parse_with_preset(&text, Vec::new());
    let references = bindings::from_dotenv_text(&text, Path::new(".env"), &Default::default());
    assert!(parsed.is_ok() || references.is_err());
    for variable in parsed.into_iter().flat_map(|(variables, _)| variables) {
        assert!(
            text.get(variable.value_range.clone()).is_some(),
            "its place is in the text"
        );
        // Windows line endings are read as plain newlines.
        if !variable.value.contains('\r') {
            let reparsed = dotenv::parse(&dotenv::format_line(&variable.name, &variable.value));
            assert!(reparsed.is_ok_and(|reparsed| matches!(reparsed.as_slice(), [reparsed_variable] if reparsed_variable.value == variable.value)));
        }
    }
}

/// Checks that an ordinary JSON parser finds the same tool call in an accepted MCP message as the parser that applies
/// the tool rules.
pub fn mcp_message(data: &[u8]) {
    let Ok(call) = message::read(data) else { return };
    let json: Value = serde_json::from_slice(data).unwrap_or_default();
    assert!(json.is_object());
    assert_eq!(
        call.is_some(),
        json.get("method").is_some_and(|method| method == "tools/call")
    );
    if let Some(call) = call {
        assert_eq!(
            json.pointer("/params/name").and_then(Value::as_str),
            Some(call.tool.as_str())
        );
        let arguments = json.pointer("/params/arguments").and_then(Value::as_object);
        assert_eq!(arguments.cloned().unwrap_or_default(), call.arguments);
    }
}
