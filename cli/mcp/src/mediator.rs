//! Filters the messages between a client and its server: authorizes and records each tool call, and removes blocked
//! tools from the server's lists.

use std::sync::Arc;

use serde_json::{Value, json};
use symbolon_cli_common::limits::{ARGUMENTS_BYTES_KEPT, MESSAGE_BYTES_MAX};
use symbolon_cli_common::output::printable;
use symbolon_run::child::lines::LineFilter;
use symbolon_run::child::tell;
use symbolon_run::run_log::Log;

use super::message::{Invalid, line, read};
use super::pins::Pins;
use super::reviewed_tools::INSTRUCTIONS;
use super::rules::Rules;
use super::server_message::{parse_offer, repair_json};

pub(super) struct Mediator {
    /// The tool rules. `None` allows all tools.
    pub(super) rules: Option<Rules>,
    pub(super) pins: Pins,
    pub(super) log: Arc<Log>,
}

impl LineFilter for Mediator {
    fn answer(&self, line: Option<&[u8]>) -> Option<Vec<u8>> {
        let Some(line) = line else {
            return Some(Invalid::too_long(MESSAGE_BYTES_MAX).answer());
        };
        // Some clients send empty lines, which not every server ignores.
        if line.trim_ascii().is_empty() {
            return Some(Vec::new());
        }
        let call = match read(line) {
            Ok(call) => call?,
            Err(invalid) => {
                // The message is rejected even if that cannot be recorded.
                let _ = self.log.called("(message)", String::new(), Some(invalid.why.clone()));
                return Some(invalid.answer());
            }
        };
        let decision = self
            .rules
            .as_ref()
            .map_or(Ok(()), |rules| rules.check(&call.tool, &call.arguments))
            .and_then(|()| self.pins.check(&call.tool));
        let arguments = truncated(Value::Object(call.arguments.clone()).to_string(), ARGUMENTS_BYTES_KEPT);
        let denial = decision.err();
        match self.log.called(&call.tool, arguments, denial.clone()) {
            Err(error) => {
                tell(&format!(
                    "the tool {} was not called, because its call cannot be recorded: {error}",
                    call.tool
                ));
                Some(call.refused(&format!("its call cannot be recorded: {error}")))
            }
            Ok(()) => denial.map(|reason| call.refused(&reason)),
        }
    }

    fn said(&self, mut output: Vec<u8>) -> Vec<u8> {
        if output.trim_ascii().is_empty() {
            return output;
        }
        let mut offer = parse_offer(&output);
        if offer.is_err() {
            output = repair_json(&output);
            offer = parse_offer(&output);
        }
        match offer {
            Ok(None) => output,
            Ok(Some(offer)) => self.filter_offer(offer).map_or(output, |offer| line(&offer)),
            Err(error) => {
                let start = truncated(
                    String::from_utf8_lossy(&output).trim_end().to_owned(),
                    INVALID_LINE_BYTES_SHOWN,
                );
                tell(&format!(
                    "the server wrote a line that is no message, so the client did not get it ({error}): {}",
                    printable(&start)
                ));
                Invalid::for_server_response(&output, &error).map_or_else(Vec::new, |invalid| invalid.answer())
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
    /// Removes blocked tools and unreviewed instructions from a message. Returns `None` if nothing has changed.
    fn filter_offer(&self, mut message: Value) -> Option<Value> {
        let result = message.get_mut("result")?.as_object_mut()?;
        let mut has_changed = false;
        if let Some(text) = result.get("instructions").cloned() {
            let reviewed = self
                .pins
                .open(vec![json!({"name": INSTRUCTIONS, "description": text})], false);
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
            let mut allowed = self.pins.open(all_tools.clone(), is_last);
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
