//! The command `symbolon`.
//!
//! Data goes to stdout, everything else to stderr. Secrets never appear on the command line, and on a terminal only if
//! the user asks for it. A setting comes from its flag, else from `SYMBOLON_*`, the project file, the user file, the
//! system file, or its default. Errors say what failed, why, and what to do next; each has a stable code that also
//! determines the exit code.
//!
//! Each verb is a module under `verbs`; it gets [`Settings`] and returns the exit code.
#![forbid(unsafe_code)]

mod args;
mod foreign_commands;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod genesis;
mod github;
mod platforms;
mod unknown_key;
mod upgrade;
mod usage;
mod verbs;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{CommandFactory as _, Parser};
use symbolon_cli_common::failure::{self, Error, local};
use symbolon_cli_common::settings::{ConfigPaths, Settings, Variables};
use symbolon_cli_common::suggestions;
use symbolon_run::child;

use crate::args::Arguments;
use crate::usage::{report_clap_error, without_unusable_advice};

/// Runs the `symbolon` command and returns its exit code. The first of the `arguments` is the program's name.
pub fn main(arguments: impl IntoIterator<Item = OsString>) -> ExitCode {
    let words: Vec<OsString> = arguments.into_iter().collect();
    if let Some(result) = child::run_helper(&words) {
        return to_exit_code(result);
    }
    let arguments = match Arguments::try_parse_from(&words) {
        Ok(arguments) => arguments,
        Err(error) => return report_clap_error(&error, &words),
    };
    to_exit_code(run(arguments).map_err(|error| without_unusable_advice(error, &words)))
}

/// Converts a command's result into the process's exit code, and prints the error if there is one.
fn to_exit_code(result: Result<u8, Error>) -> ExitCode {
    match result {
        Ok(code) => {
            child::exit_if_interrupted(code);
            ExitCode::from(code)
        }
        Err(error) => {
            failure::show(&error);
            ExitCode::from(error.code.exit() as u8)
        }
    }
}

/// Resolves the settings, runs the selected subcommand, and returns its exit code.
fn run(arguments: Arguments) -> Result<u8, Error> {
    // This process holds plaintext values, which must not end up in a core dump.
    let limit_result = nix::sys::resource::setrlimit(nix::sys::resource::Resource::RLIMIT_CORE, 0, 0);
    limit_result.map_err(|error| local(format!("core dumps could not be disabled: {error}")))?;
    let variables = Variables::of_this_process();
    if let Some(code) = verbs::run_offline(&arguments.verb, &arguments.global, &variables)? {
        return Ok(code);
    }
    let settings = Settings::resolve(arguments.global.clone(), &variables, &ConfigPaths::new(&variables)?)?;
    suggestions::select_cluster(&arguments.global, &variables, || {
        Arguments::command()
            .get_subcommands()
            .map(|verb| verb.get_name().to_owned())
            .collect()
    });
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| local(format!("the runtime could not start: {error}")))?;
    let result = runtime.block_on(verbs::run(arguments.verb, settings));
    // Do not wait for a DNS lookup that is still running, because the result is already known.
    runtime.shutdown_background();
    result
}
