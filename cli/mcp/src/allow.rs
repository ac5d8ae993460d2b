//! `mcp allow`, `mcp check`: the rules for a server's tools.

use std::collections::BTreeMap;
use std::str::FromStr;

use clap::Args;
use serde_json::Value;
use symbolon_cli_common::failure::Error;
use symbolon_cli_common::output::say;
use symbolon_cli_common::settings::Settings;
use symbolon_wire::Code;

use super::pins::PinnedTools;
use super::reviewed_tools;
use super::rules::{Patterns, format_restriction, is_sql, matches_pattern};
use super::servers;

/// An argument for an MCP tool, written on the command line as `ARGUMENT=TEXT`.
#[derive(Debug, Clone)]
struct Argument(String, String);

impl FromStr for Argument {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.split_once('=') {
            Some((name, text)) if !name.is_empty() => Ok(Self(name.to_owned(), text.to_owned())),
            _ => Err("write ARGUMENT=TEXT, such as owner=acme"),
        }
    }
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  symbolon mcp allow github 'get_*'      # all tools whose names match
  symbolon mcp allow github create_issue owner=acme repo=web repo='docs-*'
  symbolon mcp allow github create_issue --remove

A server without rules allows all its tools. Once it has a rule, tools without a rule are blocked.
The rules are stored in mcp.toml, next to your configuration file, and apply from the server's next
start.")]
pub struct Allow {
    /// Name of the server
    server: String,
    /// Name of the tool; * matches any characters
    tool: String,
    /// Allowed value of an argument; repeat it to allow more values
    #[arg(value_name = "ARGUMENT=TEXT")]
    arguments: Vec<Argument>,
    /// Remove the rule
    #[arg(long, conflicts_with = "arguments")]
    remove: bool,
}

pub(super) fn allow(allow: &Allow, settings: &Settings) -> Result<(), Error> {
    let mut server = servers::load(&settings.user_file, &allow.server)?;
    let mut rules = server.tools.take().unwrap_or_default();
    let (name, tool) = (&allow.server, &allow.tool);
    let message = if allow.remove {
        if rules.0.remove(tool).is_none() {
            return Err(Error::new(Code::NotFound, format!("{name} has no rule '{tool}'")).next("symbolon mcp list"));
        }
        match rules.0.is_empty() {
            true => {
                format!("removed the last rule: no tool of {name} is allowed. To allow all, delete 'tools' in mcp.toml")
            }
            false => format!("removed the rule '{tool}' of {name}"),
        }
    } else {
        check_names_exist(allow, settings)?;
        let mut patterns: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for Argument(argument, text) in &allow.arguments {
            patterns.entry(argument.clone()).or_default().push(text.clone());
        }
        let patterns = patterns
            .into_iter()
            .map(|(argument, texts)| (argument, Patterns(texts)));
        if allow.arguments.iter().any(|Argument(name, text)| is_sql(name, text)) {
            say(
                "warning: a pattern cannot keep an SQL statement from writing: functions and WITH … DELETE can write. Give the server an account \
                 that may only read",
            );
        }
        let previous_rule = rules.0.insert(tool.clone(), patterns.collect());
        let allowed_tools: Vec<&str> = rules.0.keys().map(String::as_str).collect();
        let summary = format!("allowed in {name} from its next start: {}", allowed_tools.join(", "));
        let limits = previous_rule
            .iter()
            .flatten()
            .map(|(argument, texts)| format_restriction(argument, texts));
        match limits.collect::<Vec<_>>().join(" ").as_str() {
            "" => summary,
            limits => format!("replaced the limits {limits} of '{tool}'\n{summary}"),
        }
    };
    server.tools = Some(rules);
    servers::update(&settings.user_file, &[(name.clone(), Some(server))].into())?;
    say(&message);
    Ok(())
}

/// Fails if the rule in `allow` names a tool or a tool argument that the MCP server does not have.
fn check_names_exist(allow: &Allow, settings: &Settings) -> Result<(), Error> {
    let Some(tools) = reviewed_tools::load(&settings.user_file, &allow.server)? else {
        return Ok(());
    };
    let (server, tool) = (&allow.server, &allow.tool);
    let hint = format!("symbolon mcp list {server}");
    let all_tools = tools.seen.iter().chain(&tools.waiting);
    let matching: Vec<&Value> = all_tools
        .filter(|(name, _)| matches_pattern(tool, name))
        .map(|(_, tool)| tool)
        .collect();
    if matching.is_empty() {
        return Err(Error::new(Code::NotFound, format!("{server} has no tool '{tool}'")).next(hint));
    }
    let has_argument = |argument: &str| {
        let top_level_name = argument.split('.').next().unwrap_or_default();
        let mut schemas = matching.iter().map(|tool| tool.pointer("/inputSchema/properties"));
        schemas.any(|properties| properties.is_none_or(|properties| properties.get(top_level_name).is_some()))
    };
    match allow.arguments.iter().find(|Argument(name, _)| !has_argument(name)) {
        Some(Argument(name, _)) => {
            Err(Error::new(Code::NotFound, format!("the tool '{tool}' has no argument '{name}'")).next(hint))
        }
        None => Ok(()),
    }
}

#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  symbolon mcp check github create_issue owner=acme repo=web\n\nExits with code 4 if the call would be denied."
)]
pub struct Check {
    /// Name of the server
    server: String,
    /// Name of the tool
    tool: String,
    /// Arguments of the call
    #[arg(value_name = "ARGUMENT=TEXT")]
    arguments: Vec<Argument>,
}

pub(super) fn check(check: &Check, settings: &Settings) -> Result<(), Error> {
    let server = servers::load(&settings.user_file, &check.server)?;
    let arguments = check
        .arguments
        .iter()
        .map(|Argument(name, text)| (name.clone(), Value::from(text.as_str())));
    let decision = server
        .tools
        .as_ref()
        .map_or(Ok(()), |rules| rules.check(&check.tool, &arguments.collect()));
    let pins = PinnedTools::load(settings.user_file.clone(), &check.server, server.review)?;
    let decision = decision.and_then(|()| pins.check(&check.tool));
    decision
        .map_err(|reason| Error::new(Code::Denied, format!("refused: {reason}")).next("symbolon mcp allow --help"))?;
    say("allowed");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_argument_has_a_name() {
        assert!(
            "owner=a=b"
                .parse::<Argument>()
                .is_ok_and(|Argument(name, text)| (name + &text) == "ownera=b")
        );
        assert!("owner".parse::<Argument>().is_err() && "=x".parse::<Argument>().is_err());
    }
}
