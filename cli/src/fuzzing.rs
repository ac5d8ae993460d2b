//! Fuzzing targets for the parsers of this program. Each panics if a property does not hold.

use std::path::Path;

use serde_json::Value;
use symbolon_cli_common::dotenv;
use symbolon_mcp::message;
use symbolon_run::bindings;

/// A `.env` file parses or is rejected, and each value that it yields can be written and read back.
pub fn dotenv(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let (parsed, named) = (
        dotenv::parse_beside(&text, Vec::new()),
        bindings::of_text(&text, Path::new(".env")),
    );
    assert!(parsed.is_ok() || named.is_err());
    for variable in parsed.into_iter().flat_map(|(variables, _)| variables) {
        assert!(text.get(variable.at.clone()).is_some(), "its place is in the text");
        // Line ends of Windows are read as plain ones.
        if !variable.value.contains('\r') {
            let again = dotenv::parse(&dotenv::line(&variable.name, &variable.value));
            assert!(again.is_ok_and(|again| matches!(again.as_slice(), [one] if one.value == variable.value)));
        }
    }
}

/// An MCP message that is passed on means to an ordinary JSON parser what it meant to the rules.
pub fn mcp_message(data: &[u8]) {
    let Ok(call) = message::read(data) else { return };
    let plain: Value = serde_json::from_slice(data).unwrap_or_default();
    assert!(plain.is_object());
    assert_eq!(
        call.is_some(),
        plain.get("method").is_some_and(|method| method == "tools/call")
    );
    if let Some(call) = call {
        assert_eq!(
            plain.pointer("/params/name").and_then(Value::as_str),
            Some(call.tool.as_str())
        );
        let arguments = plain.pointer("/params/arguments").and_then(Value::as_object);
        assert_eq!(arguments.cloned().unwrap_or_default(), call.arguments);
    }
}
