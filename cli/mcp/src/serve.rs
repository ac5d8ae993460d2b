//! `mcp serve`: runs a server as `symbolon run` does, connected to the client's pipes.

use std::os::unix::process::CommandExt;
use std::path::{Path as FilePath, PathBuf};
use std::sync::Arc;

use clap::{Args, Parser as _};
use symbolon_cli_common::failure::{Error, local, usage};
use symbolon_cli_common::output::say;
use symbolon_cli_common::settings::Settings;
use symbolon_data::Session;
use symbolon_run::child::SELF_EXE;
use symbolon_run::child::lines::LineFilter;
use symbolon_run::{Mode, Run, RunArguments, run_with};

use super::data::ToolDataFilter;
use super::mediator::Mediator;
use super::package::program;
use super::pins::PinnedTools;
use super::servers::{self, Server};

#[derive(Debug, Args)]
#[command(after_help = "Example:
  symbolon mcp serve github

symbolon mcp connect writes this command into a client's settings. Only the server that it starts
can use the server's keys.")]
pub struct Serve {
    /// Name of the server
    name: String,
    /// Trial run: read the server and its tools from this file's directory, and change none of the user's files
    #[arg(long, hide = true, value_name = "FILE")]
    trial: Option<PathBuf>,
    /// Expose all tools, including blocked ones
    #[arg(long, hide = true, requires = "trial")]
    open: bool,
}

pub(crate) async fn serve(serve: &Serve, settings: &Settings) -> Result<u8, Error> {
    let config_file = serve.trial.as_ref().unwrap_or(&settings.user_file);
    let server = servers::load(config_file, &serve.name)?;
    if let Some(folder) = &server.path {
        reexec_with_path(folder)?;
    }
    let run =
        parse_run_arguments(&server).map_err(|error| error.because(format!("see symbolon mcp list {}", serve.name)))?;
    let rules = server.tools.filter(|_| !serve.open);
    let pins = PinnedTools::load(config_file.clone(), &serve.name, server.review && !serve.open)?;
    let mode = Mode::McpServer(Box::new(move |log, session: Option<Arc<Session>>| {
        if let Some(session) = &session {
            let rule_set = session.rule_set();
            say(&format!(
                "note: the rule set {rule_set} applies, so the server's own messages are not shown"
            ));
        }
        let data = session.map(ToolDataFilter::new);
        Arc::new(Mediator { rules, pins, log, data }) as Arc<dyn LineFilter>
    }));
    let outcome = match &server.context {
        Some(context) if settings.context.as_ref() != Some(context) => {
            run_with(&run, mode, &settings.for_context(context)?).await
        }
        _ => run_with(&run, mode, settings).await,
    };
    outcome.map(|outcome| outcome.code)
}

/// Re-executes this program with `folder` added to `PATH`, unless `PATH` already includes it.
fn reexec_with_path(folder: &str) -> Result<(), Error> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let mut folders: Vec<PathBuf> = std::env::split_paths(&path).collect();
    if folders.iter().any(|directory| directory == FilePath::new(folder)) {
        return Ok(());
    }
    folders.insert(0, folder.into());
    let path = std::env::join_paths(folders).map_err(|error| local(format!("PATH: {error}")))?;
    let mut command = std::process::Command::new(SELF_EXE);
    let error = command.args(std::env::args_os().skip(1)).env("PATH", path).exec();
    Err(local(format!("the server failed to start: {error}")))
}

/// Parses the `symbolon run` arguments that start an MCP server. A server whose API keys are behind the credential
/// proxy gets its own network namespace.
pub(super) fn parse_run_arguments(server: &Server) -> Result<Run, Error> {
    let words = ["symbolon run"]
        .into_iter()
        .chain(server.run.iter().map(String::as_str));
    let arguments = RunArguments::try_parse_from(words).map_err(|error| {
        let text = error.to_string();
        // The first paragraph is the error; usage follows.
        let summary: Vec<&str> = text
            .lines()
            .map(str::trim)
            .take_while(|line| !line.is_empty())
            .collect();
        usage(summary.join(" ").trim_start_matches("error: "))
            .next("symbolon run --help shows the options; after them come -- and the server's command")
    })?;
    let mut run = arguments.run;
    if run.isolate_network() && is_container(server.command()) {
        return Err(
            usage("a container runs outside the server's network, where --proxy does not reach it")
                .next("start the server itself, with npx or uvx; or give the container the value: --env NAME=PATH"),
        );
    }
    Ok(run)
}

/// Returns whether `command` starts a container with Docker, Podman or nerdctl. A container runs outside the command's
/// network namespace, so the credential proxy does not reach it.
pub(super) fn is_container(command: &[String]) -> bool {
    const ENGINES: [&str; 3] = ["docker", "podman", "nerdctl"];
    let in_script = |word: &String| ENGINES.iter().any(|engine| word.contains(&format!("{engine} run")));
    program(command).is_some_and(|(_, program)| ENGINES.contains(&program)) || command.iter().any(in_script)
}
