//! `mcp review`: shows the tools that a server has changed or added, and unblocks them.

use std::collections::BTreeMap;
use std::io::IsTerminal;

use clap::Args;
use serde_json::Value;
use symbolon_cli_common::confirmation;
use symbolon_cli_common::failure::{Error, usage};
use symbolon_cli_common::output::{Record, format_count, line_diff, printable, say, write_all, yaml};
use symbolon_cli_common::settings::Settings;
use symbolon_wire::Code;

use super::reviewed_tools;
use super::servers;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  symbolon mcp review github                  # shows the changes, and asks for confirmation
  symbolon mcp review github create_issue     # one tool; the others stay blocked

Look for descriptions that contain instructions for the agent, because it would follow them.
Tools can be unblocked only from a terminal.")]
pub struct Review {
    /// Name of the server
    server: String,
    /// Tools to unblock [default: all new or changed tools]
    tools: Vec<String>,
}

pub(super) fn review(review: &Review, settings: &Settings) -> Result<(), Error> {
    let server = &review.server;
    servers::load(&settings.user_file, server)?;
    let tools = reviewed_tools::load(&settings.user_file, server)?.unwrap_or_default();
    if let Some(unknown) = review.tools.iter().find(|tool| !tools.waiting.contains_key(*tool)) {
        return Err(Error::new(
            Code::NotFound,
            format!("no tool '{}' of {server} is pending review", printable(unknown)),
        )
        .next(format!("symbolon mcp list {server}")));
    }
    let mut selected_tools: BTreeMap<String, Value> = tools.waiting;
    selected_tools.retain(|name, _| review.tools.is_empty() || review.tools.contains(name));
    if selected_tools.is_empty() {
        say(&format!(
            "{server} has no tool that is new or changed: symbolon mcp list {server}"
        ));
        return Ok(());
    }
    let mut records = Vec::new();
    for (name, current) in &selected_tools {
        let reviewed = tools.seen.get(name);
        let text = reviewed.map_or(Ok(String::new()), yaml)?;
        records.push(
            Record::new()
                .with("tool", name.as_str())
                .with("change", if reviewed.is_some() { "changed" } else { "new" })
                .with("differences", line_diff(&text, &yaml(current)?)),
        );
    }
    if settings.output.is_human_readable() {
        for record in &records {
            let [tool, change, differences] = ["tool", "change", "differences"].map(|name| record.text(name));
            write_all(&format!("--- {} ({change}) ---\n{differences}\n", printable(tool)))?;
        }
    } else {
        settings.output.list(&records, "")?;
    }
    let tool_count = format_count(selected_tools.len(), "tool", "tools");
    if !std::io::stdin().is_terminal() {
        return Err(
            usage("no tool was unblocked: confirmation required, but standard input is not a terminal")
                .next("run this on a terminal"),
        );
    }
    confirmation::confirm(&format!("Unblock {tool_count} of {server} for agents?"))?;
    let rules = servers::load(&settings.user_file, server)?.tools;
    let without_rule = |tool: &&String| rules.as_ref().is_some_and(|rules| rules.rule(tool).is_none());
    let without_rule: Vec<&str> = selected_tools.keys().filter(without_rule).map(String::as_str).collect();
    let note = match without_rule.as_slice() {
        [] => String::new(),
        without_rule => format!(
            "; no rule allows {}: symbolon mcp allow {server} TOOL",
            without_rule.join(", ")
        ),
    };
    say(&format!("the reviewed tools are unblocked{note}"));
    // The server may have changed them again since.
    let mut current_tools = reviewed_tools::load(&settings.user_file, server)?.unwrap_or_default();
    for (name, tool) in selected_tools {
        if current_tools.waiting.get(&name) == Some(&tool) {
            current_tools.waiting.remove(&name);
            current_tools.seen.insert(name, tool);
        }
    }
    reviewed_tools::save(&settings.user_file, server, Some(&current_tools))
}
