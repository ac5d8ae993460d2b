//! Filters the messages between a client and its server: authorizes and records each tool call, and removes blocked
//! tools from the server's lists.

use std::sync::Arc;

use serde_json::{Value, json};
use symbolon_cli_common::limits::{LOGGED_ARGUMENTS_BYTES_MAX, MESSAGE_BYTES_MAX};
use symbolon_cli_common::output::printable;
use symbolon_run::child::lines::{InputAction, LineFilter};
use symbolon_run::child::print_or_defer;
use symbolon_run::run_log::RunLog;

use super::data::ToolDataFilter;
use super::message::{Call, Invalid, encode_line, read};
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
    /// The rule set for personal data in the tools' results, if there is one.
    pub(super) data: Option<ToolDataFilter>,
}

impl LineFilter for Mediator {
    fn filter_input(&self, line: Option<&[u8]>) -> InputAction {
        let Some(line) = line else {
            return InputAction::Reply(Invalid::too_long(MESSAGE_BYTES_MAX).error_response());
        };
        // Some clients send empty lines, which not every server ignores.
        if line.trim_ascii().is_empty() {
            return InputAction::Reply(Vec::new());
        }
        let action = match read(line) {
            Ok(Some(call)) => self.filter_call(&call, line),
            Ok(None) if self.data.is_some() => {
                InputAction::Forward(ToolDataFilter::without_capabilities(line.to_vec()))
            }
            Ok(None) => InputAction::Forward(line.to_vec()),
            Err(invalid) => return self.reject(&invalid),
        };
        match (&action, &self.data) {
            (InputAction::Forward(_), Some(data)) => data
                .expect_response(line)
                .map_or_else(|invalid| self.reject(&invalid), |()| action),
            _ => action,
        }
    }

    fn withholds_stderr(&self) -> bool {
        self.data.is_some()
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
        let output = match parsed {
            Ok(None) => output,
            Ok(Some(message)) => self
                .filter_tools_and_instructions(message)
                .map_or(output, |message| encode_line(&message)),
            // The line, and the parser's message about it, could quote personal data.
            Err(_) if self.data.is_some() => {
                print_or_defer("the server wrote a line that is not a valid message, so the client did not get it");
                let error = serde::de::Error::custom("the server's response is not valid");
                Invalid::for_server_response(&output, &error).map_or_else(Vec::new, |invalid| invalid.error_response())
            }
            Err(error) => {
                let start = truncated(
                    String::from_utf8_lossy(&output).trim_end().to_owned(),
                    INVALID_LINE_BYTES_SHOWN,
                );
                print_or_defer(&format!(
                    "the server wrote a line that is not a valid message, so the client did not get it ({error}): {}",
                    printable(&start)
                ));
                return Invalid::for_server_response(&output, &error)
                    .map_or_else(Vec::new, |invalid| invalid.error_response());
            }
        };
        match &self.data {
            Some(data) => data.filter_message(output),
            None => output,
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
    fn reject(&self, invalid: &Invalid) -> InputAction {
        // The message is rejected even if that cannot be recorded.
        let _ = self
            .log
            .log_tool_call("(message)", String::new(), Some(invalid.reason.clone()));
        InputAction::Reply(invalid.error_response())
    }

    /// Decides on a tool call, and records it with the arguments that the client has sent.
    fn filter_call(&self, call: &Call, line: &[u8]) -> InputAction {
        let decision = self.authorize(call, line);
        let arguments = truncated(
            Value::Object(call.arguments.clone()).to_string(),
            LOGGED_ARGUMENTS_BYTES_MAX,
        );
        if let Err(error) = self
            .log
            .log_tool_call(&call.tool, arguments, decision.as_ref().err().cloned())
        {
            print_or_defer(&format!(
                "the tool {} was not called, because its call cannot be recorded: {error}",
                call.tool
            ));
            return InputAction::Reply(call.denial_response(&format!("its call cannot be recorded: {error}")));
        }
        decision.map_or_else(
            |reason| InputAction::Reply(call.denial_response(&reason)),
            InputAction::Forward,
        )
    }

    /// Returns the line that the server gets for `call`, or the reason why the call is denied.
    fn authorize(&self, call: &Call, line: &[u8]) -> Result<Vec<u8>, String> {
        let check_rules = |call: &Call| {
            self.rules
                .as_ref()
                .map_or(Ok(()), |rules| rules.check(&call.tool, &call.arguments))
        };
        check_rules(call)?;
        self.pins.check(&call.tool)?;
        let Some(data) = &self.data else {
            return Ok(line.to_vec());
        };
        let line = data.restore_arguments(&call.tool, self.pins.declares_writes(&call.tool), line)?;
        // The rules' own reason could quote a value.
        match read(&line) {
            Ok(Some(restored)) if check_rules(&restored).is_ok() => Ok(line),
            _ => Err("its arguments are not allowed once their data tokens are turned back".to_owned()),
        }
    }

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
