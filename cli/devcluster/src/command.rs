//! Runs one step of a cluster's setup: starts a program and waits until it exits.

use std::ffi::OsStr;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use tokio::process::Command;
use tokio::time::timeout;

use crate::limits::STEP_TIMEOUT;

/// An error in running the command of a setup step.
#[derive(Debug, thiserror::Error)]
pub enum CommandError {
    /// The program could not be started.
    #[error("{} could not be started: {source}", program.display())]
    Start {
        /// The path of the program that could not be started.
        program: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The program did not exit in time.
    #[error("{command_line} did not exit within {} s", STEP_TIMEOUT.as_secs())]
    TimedOut {
        /// The command line.
        command_line: String,
    },
    /// The program exited with a failure.
    #[error("{command_line} failed ({status}):\n{stderr}")]
    Failed {
        /// The command line.
        command_line: String,
        /// The exit status.
        status: std::process::ExitStatus,
        /// The program's standard error.
        stderr: String,
    },
}

/// The command line and the output of a setup step that succeeded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StepOutput {
    /// The command line as a person would type it.
    pub command_line: String,
    /// The program's standard output.
    pub stdout: String,
}

/// A builder for the command of one step of a cluster's setup.
pub(crate) struct Step<'a> {
    program: &'a Path,
    args: Vec<&'a OsStr>,
    secret_args: Vec<&'a str>,
    variables: Vec<(&'static str, PathBuf)>,
}

impl<'a> Step<'a> {
    pub(crate) fn new(program: &'a Path) -> Self {
        Self {
            program,
            args: Vec::new(),
            secret_args: Vec::new(),
            variables: Vec::new(),
        }
    }

    pub(crate) fn arg(mut self, arg: &'a (impl AsRef<OsStr> + ?Sized)) -> Self {
        self.args.push(arg.as_ref());
        self
    }

    /// Adds a secret argument, which is left out of the command line in errors and output.
    pub(crate) fn secret_arg(mut self, arg: &'a str) -> Self {
        self.secret_args.push(arg);
        self
    }

    pub(crate) fn variable(mut self, name: &'static str, value: impl Into<PathBuf>) -> Self {
        self.variables.push((name, value.into()));
        self
    }

    fn command_line(&self) -> String {
        let name = self.program.file_name().unwrap_or(self.program.as_os_str());
        let words = std::iter::once(name).chain(self.args.iter().copied());
        let hidden = self.secret_args.iter().map(|_| " …");
        words
            .map(|word| word.to_string_lossy().into_owned())
            .collect::<Vec<_>>()
            .join(" ")
            + &hidden.collect::<String>()
    }

    pub(crate) async fn run(self) -> Result<StepOutput, CommandError> {
        let command_line = self.command_line();
        let mut command = Command::new(self.program);
        command
            .args(&self.args)
            .args(&self.secret_args)
            .stdin(Stdio::null())
            .kill_on_drop(true);
        // A new cluster must depend on its folder alone, not on variables of the caller's shell.
        for (name, _) in std::env::vars_os() {
            if name.to_string_lossy().starts_with("SYMBOLON_") {
                command.env_remove(&name);
            }
        }
        command.envs(self.variables.iter().map(|(name, value)| (name, value)));
        let start_error = |source| CommandError::Start {
            program: self.program.to_path_buf(),
            source,
        };
        let output = match timeout(STEP_TIMEOUT, command.output()).await {
            Ok(output) => output.map_err(start_error)?,
            Err(_) => return Err(CommandError::TimedOut { command_line }),
        };
        if !output.status.success() {
            let stderr = String::from_utf8_lossy(&output.stderr).trim_end().to_owned();
            return Err(CommandError::Failed {
                command_line,
                status: output.status,
                stderr,
            });
        }
        Ok(StepOutput {
            command_line,
            stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_failed_step_shows_its_command_line_and_what_it_said() {
        let step = Step::new(Path::new("/bin/sh"))
            .arg("-c")
            .arg("echo no token >&2; exit 3");
        let error = step.run().await.unwrap_err().to_string();
        assert!(
            error.contains("sh -c") && error.contains("no token") && error.contains('3'),
            "{error}"
        );
    }

    #[tokio::test]
    async fn a_secret_argument_is_passed_and_not_shown() {
        let step = Step::new(Path::new("/bin/echo")).arg("pin").secret_arg("271828");
        let output = step.run().await.unwrap();
        assert_eq!(
            (output.command_line.as_str(), output.stdout.as_str()),
            ("echo pin …", "pin 271828\n")
        );
    }
}
