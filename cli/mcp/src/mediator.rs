//! Filters the messages between a client and its server: authorizes and records each tool call, and removes blocked
//! tools from the server's lists.

use std::sync::Arc;

use serde_json::{Value, json};
use symbolon_cli_common::limits::{LOGGED_ARGUMENTS_BYTES_MAX, MESSAGE_BYTES_MAX};
use symbolon_cli_common::output::printable;
use symbolon_run::child::lines::LineFilter;
use symbolon_run::child::print_or_defer;
use symbolon_run::run_log::RunLog;

use super::message::{Invalid, encode_line, read};
use super::pins::PinnedTools;
use super::reviewed_tools::INSTRUCTIONS;
use super::rules::Rules;
use super::server_message::{parse_tools_or_instructions, repair_json};

/// The filter between an MCP client and its server. It enforces the user's rules for tools, blocks tools that the user
/// has not reviewed, and records each tool call.
pub(super) struct Mediator {
    /// The rules for which tools the MCP client may call, and with which arguments. `None` allows all tools.
    pub(super) rules: Option<Rules>,
    pub(super) pins: PinnedTools,
    pub(super) log: Arc<RunLog>,
}

impl LineFilter for Mediator {
    fn filter_input(&self, line: Option<&[u8]>) -> Option<Vec<u8>> {
        let Some(line) = line else {
            return Some(Invalid::too_long(MESSAGE_BYTES_MAX).error_response());
        };
        // Some clients send empty lines, which not every server ignores.
        if line.trim_ascii().is_empty() {
            return Some(Vec::new());
        }
        let call = match read(line) {
            Ok(call) => call?,
            Err(invalid) => {
                // The message is rejected even if that cannot be recorded.
                let _ = self
                    .log
                    .log_tool_call("(message)", String::new(), Some(invalid.reason.clone()));
                return Some(invalid.error_response());
            }
        };
        let decision = self
            .rules
            .as_ref()
            .map_or(Ok(()), |rules| rules.check(&call.tool, &call.arguments))
            .and_then(|()| self.pins.check(&call.tool));
        let arguments = truncated(
            Value::Object(call.arguments.clone()).to_string(),
            LOGGED_ARGUMENTS_BYTES_MAX,
        );
        let denial = decision.err();
        match self.log.log_tool_call(&call.tool, arguments, denial.clone()) {
            Err(error) => {
                print_or_defer(&format!(
                    "the tool {} was not called, because its call cannot be recorded: {error}",
                    call.tool
                ));
                Some(call.denial_response(&format!("its call cannot be recorded: {error}")))
            }
            Ok(()) => denial.map(|reason| call.denial_response(&reason)),
        }
    }

    fn filter_output(&self, mut output: Vec<u8>) -> Vec<u8> {
        if output.trim_ascii().is_empty() {
            return output;
        }
        let mut parsed = parse_tools_or_instructions(&output);
        if parsed.is_err() {
            output = repair_json(&output);
            parsed = parse_tools_or_instructions(&output);
        }
        match parsed {
            Ok(None) => output,
            Ok(Some(message)) => self
                .filter_tools_and_instructions(message)
                .map_or(output, |message| encode_line(&message)),
            Err(error) => {
                let start = truncated(
                    String::from_utf8_lossy(&output).trim_end().to_owned(),
                    INVALID_LINE_BYTES_SHOWN,
                );
                print_or_defer(&format!(
                    "the server wrote a line that is not a valid message, so the client did not get it ({error}): {}",
                    printable(&start)
                ));
                Invalid::for_server_response(&output, &error).map_or_else(Vec::new, |invalid| invalid.error_response())
            }
        }
    }
}

/// The maximum number of bytes that are shown of a line that is not a valid message.
const INVALID_LINE_BYTES_SHOWN: usize = 200;

fn truncated(mut text: String, max_bytes: usize) -> String {
    if text.len() > max_bytes {
        text.truncate(text.floor_char_boundary(max_bytes));
        text.push('…');
    }
    text
}

impl Mediator {
    /// Filters an MCP server's message: removes blocked tools, and instructions for the agent that the user has not
    /// reviewed. Returns `None` if nothing has changed.
    fn filter_tools_and_instructions(&self, mut message: Value) -> Option<Value> {
        let result = message.get_mut("result")?.as_object_mut()?;
        let mut has_changed = false;
        if let Some(text) = result.get("instructions").cloned() {
            let reviewed = self
                .pins
                .filter_page(vec![json!({"name": INSTRUCTIONS, "description": text})], false);
            let reviewed = reviewed
                .first()
                .and_then(|reviewed| reviewed.get("description"))
                .cloned();
            has_changed = reviewed.as_ref() != Some(&text);
            match reviewed {
                Some(reviewed) => result.insert("instructions".to_owned(), reviewed),
                None => result.remove("instructions"),
            };
        }
        let is_last = result.get("nextCursor").is_none_or(Value::is_null);
        if let Some(tools) = result.get_mut("tools").and_then(Value::as_array_mut) {
            let all_tools = std::mem::take(tools);
            let mut allowed = self.pins.filter_page(all_tools.clone(), is_last);
            if let Some(rules) = &self.rules {
                allowed.retain(|tool| {
                    tool.get("name")
                        .and_then(Value::as_str)
                        .is_some_and(|name| rules.rule(name).is_some())
                });
            }
            has_changed |= allowed != all_tools;
            *tools = allowed;
        }
        // Other users may have other rules.
        if let Some(scope) = result.get_mut("cacheScope").filter(|_| has_changed) {
            *scope = "private".into();
        }
        has_changed.then_some(message)
    }
}
