//! `mcp list SERVER`: lists a server's tools with the descriptions that the server gives.

use serde_json::Value;
use symbolon_cli_common::failure::Error;
use symbolon_cli_common::output::Record;
use symbolon_cli_common::settings::Settings;

use super::reviewed_tools::{self, INSTRUCTIONS};
use super::rules::Rules;
use super::servers;

pub(super) fn list(server: &str, settings: &Settings) -> Result<(), Error> {
    let rules = servers::load(&settings.user_file, server)?.tools;
    let tools = reviewed_tools::load(&settings.user_file, server)?.unwrap_or_default();
    // A changed tool is shown with the description that the user reviewed.
    let definitions = tools.waiting.iter().chain(&tools.seen);
    let definitions: std::collections::BTreeMap<_, _> = definitions.collect();
    let rows = definitions.into_iter().map(|(name, tool)| {
        let arguments = tool.pointer("/inputSchema/properties").and_then(Value::as_object);
        let arguments: Vec<&str> = arguments
            .into_iter()
            .flat_map(|properties| properties.keys().map(String::as_str))
            .collect();
        let state = match (tools.seen.contains_key(name), tools.waiting.contains_key(name)) {
            (true, true) => "changed",
            (false, _) => "new",
            _ if name == INSTRUCTIONS => "open",
            _ => rules.as_ref().map_or("open", |rules| state(rules, name)),
        };
        let mut texts = Vec::new();
        collect_descriptions("", tool, &mut texts);
        let record = Record::new()
            .with("tool", name.as_str())
            .with("state", state)
            .with("arguments", arguments);
        (record, texts.join(" "))
    });
    let rows: Vec<(Record, String)> = rows.collect();
    if settings.output.is_human_readable() {
        let empty_message = format!("no client has listed the tools of {server} yet");
        return settings.output.list_with_details(&rows, &empty_message);
    }
    let records: Vec<Record> = rows
        .into_iter()
        .map(|(record, description)| record.with("description", description))
        .collect();
    settings.output.list(&records, "")
}

/// Collects every description in a tool's definition, including those of its arguments. The agent reads them as
/// instructions.
fn collect_descriptions(name: &str, value: &Value, texts: &mut Vec<String>) {
    if let Some(text) = value.get("description").and_then(Value::as_str) {
        let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
        texts.push(if name.is_empty() {
            text
        } else {
            format!("[{name}: {text}]")
        });
    }
    let parts: Vec<(&str, &Value)> = match value {
        Value::Object(members) => members.iter().map(|(name, value)| (name.as_str(), value)).collect(),
        Value::Array(items) => items.iter().map(|value| (name, value)).collect(),
        _ => return,
    };
    for (name, value) in parts {
        collect_descriptions(name, value, texts);
    }
}

fn state(rules: &Rules, tool: &str) -> &'static str {
    match rules.rule(tool) {
        None => "closed",
        Some((_, limits)) if limits.is_empty() => "open",
        Some(_) => "limited",
    }
}
