//! `audit mcp`: a read-only MCP server on standard input and output, with which a team's assistant can investigate.

mod catalog;
mod text;
mod tools;

use std::io::{BufRead, Read};

use clap::Args;
use serde_json::{Value, json};
use symbolon_cli_common::failure::{DONE, Error, local, usage};
use symbolon_cli_common::long_running;
use symbolon_cli_common::output::write_all;
use symbolon_cli_common::settings::Settings;
use symbolon_monitor::{Monitor, ReadOnly};
use symbolon_policy::Action;
use tokio::sync::mpsc;

use super::audit_baseline::{NetworkOptions, shared_file};
use super::least_privilege::check_permissions;
use tools::Tools;

/// The versions of MCP that this server speaks, newest first. It uses nothing in which they differ.
const PROTOCOL_VERSIONS: [&str; 4] = ["2025-11-25", "2025-06-18", "2025-03-26", "2024-11-05"];
/// The maximum size of one message from the client, in bytes.
const MESSAGE_BYTES_MAX: u64 = 1 << 20;
/// The actions that an assistant's identity may have. None of them reads a value or changes anything.
const HARMLESS_ACTIONS: [Action; 4] = [
    Action::ReadAudit,
    Action::ReadPolicy,
    Action::List,
    Action::ReadMetadata,
];

// The error codes of JSON-RPC.
const PARSE_ERROR: i32 = -32700;
const INVALID_REQUEST: i32 = -32600;
const METHOD_NOT_FOUND: i32 = -32601;
const INVALID_PARAMS: i32 = -32602;

#[derive(Debug, Args)]
pub(crate) struct McpArgs {
    /// Also return purposes and denied paths, in which agents can hide instructions for your assistant
    #[arg(long)]
    with_agent_text: bool,
    #[command(flatten)]
    networks: NetworkOptions,
}

/// Runs `audit mcp` until the client closes standard input.
pub(super) async fn serve(args: &McpArgs, settings: &Settings) -> Result<u8, Error> {
    let client = long_running::connect(settings).await?;
    let granted = check_permissions(
        &client,
        &client,
        &HARMLESS_ACTIONS,
        "an assistant must only read logs, policies and metadata",
    )
    .await?;
    if !granted.contains(&Action::ReadAudit) {
        return Err(
            usage(format!("{} may not read the audit logs", client.identity().name()))
                .next("docs/assistants.md has the policy"),
        );
    }
    let monitor = Monitor::new(ReadOnly::new(client.clone()))
        .with_baselines(shared_file(&client, settings), args.networks.names());
    let tools = Tools {
        client: &client,
        monitor: &monitor,
        settings,
        with_agent_text: args.with_agent_text,
    };
    let answer_messages = async {
        let mut messages = read_messages();
        while let Some(message) = messages.recv().await {
            if let Some(response) = respond(&tools, &message?).await {
                write_all(&format!("{response}\n"))?;
            }
        }
        Ok(DONE)
    };
    tokio::select! {
        result = answer_messages => result,
        never = monitor.run() => match never {},
    }
}

/// Returns a channel with the lines of standard input.
fn read_messages() -> mpsc::Receiver<Result<Vec<u8>, Error>> {
    let (sender, receiver) = mpsc::channel(1);
    std::thread::spawn(move || {
        loop {
            let mut line = Vec::new();
            let message = match std::io::stdin()
                .lock()
                .take(MESSAGE_BYTES_MAX)
                .read_until(b'\n', &mut line)
            {
                Ok(0) => return,
                Ok(length) if length as u64 == MESSAGE_BYTES_MAX => Err(usage("a message is larger than 1 MiB")),
                Ok(_) if line.trim_ascii().is_empty() => continue,
                Ok(_) => Ok(line),
                Err(error) => Err(local(format!("cannot read standard input: {error}"))),
            };
            if sender.blocking_send(message).is_err() {
                return;
            }
        }
    });
    receiver
}

/// Returns the response to a message, or `None` for a notification.
async fn respond(tools: &Tools<'_>, message: &[u8]) -> Option<Value> {
    let failure = |id: &Value, code: i32, message: &str| json!({ "jsonrpc": "2.0", "id": id, "error": { "code": code, "message": message } });
    let request = match serde_json::from_slice::<Value>(message) {
        Ok(request) if request.is_object() => request,
        Ok(_) => return Some(failure(&Value::Null, INVALID_REQUEST, "send one request in each line")),
        Err(_) => return Some(failure(&Value::Null, PARSE_ERROR, "the line is not JSON")),
    };
    let (id, method) = (request.get("id")?, request.get("method")?);
    let parameter = |name: &str| request.get("params").and_then(|parameters| parameters.get(name));
    let result = match method.as_str() {
        Some("initialize") => {
            let requested = parameter("protocolVersion").and_then(Value::as_str);
            json!({
                "protocolVersion": requested.filter(|version| PROTOCOL_VERSIONS.contains(version)).unwrap_or(PROTOCOL_VERSIONS[0]),
                "capabilities": { "tools": {} },
                "serverInfo": { "name": "symbolon-audit", "version": env!("CARGO_PKG_VERSION") },
                "instructions": catalog::INSTRUCTIONS,
            })
        }
        Some("ping") => json!({}),
        Some("tools/list") => {
            json!({ "tools": catalog::TOOLS.iter().map(catalog::Tool::describe).collect::<Vec<_>>() })
        }
        Some("tools/call") => {
            let name = parameter("name").and_then(Value::as_str);
            let Some(tool) = catalog::TOOLS.iter().find(|tool| Some(tool.name) == name) else {
                return Some(failure(id, INVALID_PARAMS, "there is no such tool"));
            };
            let text = |text: String| json!([{ "type": "text", "text": text }]);
            match tools.call(tool, parameter("arguments")).await {
                Ok(answer) => json!({ "content": text(answer.to_string()), "structuredContent": answer }),
                Err(error) => json!({ "content": text(error.in_one_line()), "isError": true }),
            }
        }
        _ => return Some(failure(id, METHOD_NOT_FOUND, "there is no such method")),
    };
    Some(json!({ "jsonrpc": "2.0", "id": id, "result": result }))
}
