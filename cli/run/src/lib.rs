//! `symbolon run -- CMD` passes secrets to a command in its environment or in files, and masks them in its output. It
//! can also let the command use API keys through a proxy, without ever holding them.
//!
//! A run has three steps: `plan.rs` works out what the command needs, `access.rs` acquires that, and `supervise.rs`
//! renews it while the command runs.
#![forbid(unsafe_code)]

mod access;
mod approval_extension;
mod attached_rules;
pub mod bindings;
mod certificate;
mod check;
pub mod child;
mod data;
mod env_files;
mod environment;
mod files;
mod guard;
mod hidden_files;
mod host_confirmation;
mod lease;
mod lock;
pub mod masking;
mod options;
mod plan;
mod proxied_tokens;
mod proxy;
mod renew;
pub mod restart;
pub mod run_log;
pub mod runs;
mod sandbox;
mod serve;
mod spiffe;
mod supervise;
mod tokens;
mod unreachable_processes;
mod values;
mod watched_files;

use std::collections::BTreeMap;
use std::process::Command;
use std::sync::Arc;

use symbolon_cli_common::failure::{Error, usage};
use symbolon_cli_common::settings::Settings;
use symbolon_data::Session;

use access::Access;
use child::lines::LineFilter;
use env_files::EnvFiles;
use environment::LoginVariables;
use guard::KeyGuard;
pub use options::{Run, RunArguments};
use plan::Plan;
use restart::RunOutcome;
use run_log::RunLog;

/// A function that builds the filter for an MCP server's messages. It gets the run's log, so that it can record tool
/// calls there, and the rule set for their results.
pub type FilterFactory = Box<dyn FnOnce(Arc<RunLog>, Option<Arc<Session>>) -> Arc<dyn LineFilter>>;

/// The kind of program that is run.
pub enum Mode {
    /// Any command.
    Command,
    /// An MCP server, whose standard input and output are filtered.
    McpServer(FilterFactory),
}

impl Mode {
    fn is_server(&self) -> bool {
        matches!(self, Self::McpServer(_))
    }

    /// Creates the log of a run without a proxy. Only an MCP server has one.
    fn create_log(&self, run: &Run, settings: &Settings) -> Result<Option<Arc<RunLog>>, Error> {
        let create = || RunLog::create(&settings.user_file, &run.command, Vec::new()).map(Arc::new);
        self.is_server().then(create).transpose()
    }

    fn into_line_filter(self, log: Option<&Arc<RunLog>>, session: Option<Arc<Session>>) -> Option<Arc<dyn LineFilter>> {
        match self {
            Self::Command => None,
            Self::McpServer(create) => log.map(|log| create(Arc::clone(log), session)),
        }
    }
}

/// Runs the command with its secrets, and returns the exit code.
pub async fn run(run: &Run, settings: &Settings) -> Result<u8, Error> {
    if !run.check && !run.needs_cluster() && run.given.env_file.is_empty() {
        let message = "no secrets specified: pass a key with --proxy <API=PATH>, or a value with --env <NAME=PATH>";
        return Err(usage(message).next("symbolon run --help"));
    }
    let outcome = run_with(run, Mode::Command, settings).await?;
    if outcome.should_restart {
        match restart::exec_self()? {}
    }
    Ok(outcome.code)
}

/// Runs a command or an MCP server once.
pub async fn run_with(run: &Run, mode: Mode, settings: &Settings) -> Result<RunOutcome, Error> {
    let final_outcome = |code| RunOutcome {
        code,
        should_restart: false,
    };
    if run.check {
        return check::check(settings).await.map(final_outcome);
    }
    let env_files = EnvFiles::read(run, settings)?;
    if !run.needs_cluster() && !env_files.have_secrets() {
        return run_without_cluster(run, env_files, mode, settings)
            .await
            .map(final_outcome);
    }
    let is_server = mode.is_server();
    let mut plan = Plan::new(run, env_files, &mode, settings).await?;
    let (access, grants) = Access::acquire(&mut plan, mode).await?;
    supervise::supervise(&plan, &access, grants, is_server).await
}

/// Runs a command that needs no secrets, without connecting to a cluster.
async fn run_without_cluster(run: &Run, env_files: EnvFiles, mode: Mode, settings: &Settings) -> Result<u8, Error> {
    let (_, plain_variables) = env_files.confirm(run, &BTreeMap::new())?;
    let log = mode.create_log(run, settings)?;
    let isolation = hidden_files::isolation_for(run, mode.is_server(), settings)?;
    let login = LoginVariables::new(settings, mode.is_server() && !run.no_hide)?;
    let prepare = |command: &mut Command| {
        login.apply_to(command);
        plain_variables.apply_to(command, &KeyGuard::new(&[]), isolation.is_some());
    };
    let line_filter = mode.into_line_filter(log.as_ref(), None);
    let code = child::run(&run.command, None, isolation.as_ref(), line_filter, prepare).await?;
    log.map_or(Ok(()), |log| log.log_exit(code))?;
    Ok(code)
}
