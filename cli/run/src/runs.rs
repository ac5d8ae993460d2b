//! `runs` and `runs show`: print the logs of commands that used keys through the proxy.

use std::collections::HashMap;

use clap::{Args, Subcommand};
use symbolon_cli_common::failure::{DONE, Error};
use symbolon_cli_common::output::Record;
use symbolon_cli_common::session::ensure_outside_run;
use symbolon_cli_common::settings::Settings;
use symbolon_cli_common::times::{format_short_time, now_ms, timestamp_json};

use crate::run_log::{Line, read_all_logs, read_log};

/// The options of `symbolon runs`.
#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  symbolon runs\n  symbolon runs show                        # the latest run\n  symbolon runs show 20261221-104501-4711 -o jsonl\n\n\
                  These logs exist only on this machine. The nodes' audit logs record each read of a key."
)]
pub struct Runs {
    #[command(subcommand)]
    verb: Option<RunsCommand>,
}

#[derive(Debug, Subcommand)]
enum RunsCommand {
    /// Show the API requests and MCP tool calls of one run
    #[command(after_help = "Example:\n  symbolon runs show\n  symbolon runs show 20261221-104501-4711")]
    Show {
        /// Name of the run [default: the latest]
        run: Option<String>,
    },
}

/// Prints the logs of earlier runs, and returns the exit code.
pub fn runs(runs: &Runs, settings: &Settings) -> Result<u8, Error> {
    ensure_outside_run()?;
    match &runs.verb {
        None => list(settings)?,
        Some(RunsCommand::Show { run }) => show(run.as_deref(), settings)?,
    }
    Ok(DONE)
}

fn list(settings: &Settings) -> Result<(), Error> {
    let now = now_ms()?;
    let runs = read_all_logs(&settings.user_file)?;
    let records: Vec<Record> = runs
        .iter()
        .map(|(name, lines)| summary(name, lines, now, settings))
        .collect();
    settings.output.list(&records, "no command has used --proxy yet")
}

fn summary(name: &str, lines: &[Line], now: u64, settings: &Settings) -> Record {
    let mut started_ms = 0;
    let mut command_line = String::new();
    let mut api_names = String::new();
    let mut calls = 0;
    let mut requests = 0;
    let mut refusals = 0;
    let mut code = None;
    for line in lines {
        match line {
            Line::Started { time_ms, command, apis } => {
                started_ms = *time_ms;
                command_line = command.join(" ");
                api_names = apis.iter().map(|api| api.name.as_str()).collect::<Vec<_>>().join(" ");
            }
            Line::Request { refused, .. } => {
                requests += 1;
                refusals += usize::from(refused.is_some());
            }
            Line::Call { refused, .. } => {
                calls += 1;
                refusals += usize::from(refused.is_some());
            }
            Line::Response { .. } => {}
            Line::Ended { exit_code, .. } => code = Some(*exit_code),
        }
    }

    let started = if settings.output.is_human_readable() {
        format_short_time(started_ms, now).into()
    } else {
        timestamp_json(started_ms)
    };
    Record::new()
        .with("run", name)
        .with("started", started)
        .with("apis", api_names)
        .with("requests", requests)
        .with("refused", refusals)
        .with("exit_code", code)
        .with("tool_calls", calls)
        .with("command", command_line)
}

fn show(run: Option<&str>, settings: &Settings) -> Result<(), Error> {
    let now = now_ms()?;
    let lines = read_log(&settings.user_file, run)?;
    let responses = lines.iter().filter_map(|line| match line {
        Line::Response {
            number,
            status,
            sent_bytes,
            received_bytes,
            duration_ms,
        } => Some((*number, (*status, *sent_bytes, *received_bytes, *duration_ms))),
        _ => None,
    });
    let responses: HashMap<_, _> = responses.collect();
    let format_time = |time_ms: u64| match settings.output.is_human_readable() {
        true => format_short_time(time_ms, now).into(),
        false => timestamp_json(time_ms),
    };
    let refusal = |refused: &Option<String>| refused.as_ref().map(|reason| format!("refused: {reason}"));
    let to_record = |line: &Line| match line {
        Line::Request {
            number,
            time_ms,
            api,
            method,
            host,
            path,
            refused,
        } => {
            let response = responses.get(number).copied();
            let status = response
                .and_then(|(status, ..)| status)
                .map(|status| status.to_string());
            let record = Record::new()
                .with("time", format_time(*time_ms))
                .with("api", api.clone())
                .with("method", method.as_str())
                .with("address", format!("{host}{path}"))
                .with("result", refusal(refused).or(status).unwrap_or_default())
                .with("sent_bytes", response.map(|(_, sent, ..)| sent))
                .with("received_bytes", response.map(|(_, _, received, _)| received))
                .with("duration_ms", response.map(|(.., duration)| duration));
            Some(record)
        }
        Line::Call {
            time_ms,
            tool,
            arguments,
            refused,
        } => {
            let record = Record::new()
                .with("time", format_time(*time_ms))
                .with("api", None::<String>)
                .with("method", "tool")
                .with("address", format!("{tool} {arguments}"))
                .with("result", refusal(refused).unwrap_or_else(|| "allowed".to_owned()))
                .with("sent_bytes", None::<u64>)
                .with("received_bytes", None::<u64>)
                .with("duration_ms", None::<u64>);
            Some(record)
        }
        _ => None,
    };
    let records: Vec<Record> = lines.iter().filter_map(to_record).collect();
    settings
        .output
        .list(&records, "this run made no requests and received no tool calls")
}
