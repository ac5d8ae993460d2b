//! OIDC tokens that a command of the CI system prints, such as `buildkite-agent oidc request-token`.

use std::io;
use std::os::fd::OwnedFd;
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::time::Duration;

use futures::future::BoxFuture;
use nix::sys::signal::{SigSet, SigmaskHow};
use symbolon_wire::Code;
use tokio::io::AsyncReadExt as _;
use tokio::net::unix::pipe;

use super::{Environment, PlatformToken, Tokens, Wanted};
use crate::error::Error;

/// The environment variable that holds a shell command that prints an OIDC token. The command gets the audience in
/// `SYMBOLON_AUDIENCE`.
pub(super) const COMMAND_VARIABLE: &str = "SYMBOLON_TOKEN_COMMAND";
const AUDIENCE_VARIABLE: &str = "SYMBOLON_AUDIENCE";

const COMMAND_TIMEOUT: Duration = Duration::from_secs(20);
/// How often a command that has closed its output is checked for its exit.
const EXIT_CHECK_INTERVAL: Duration = Duration::from_millis(2);

/// A token source that runs a shell command and reads the token from its output.
#[derive(Debug)]
pub(super) struct CommandTokens {
    line: String,
    environment: Environment,
}

impl CommandTokens {
    pub(super) fn new(line: String, environment: Environment) -> Self {
        Self { line, environment }
    }

    /// Runs the command. It does not use tokio's processes, which may take SIGCHLD from a program that embeds us.
    async fn run(&self, audience: &str) -> io::Result<Output> {
        let mut command = Command::new("/bin/sh");
        command
            .args(["-c", &self.line])
            .env_clear()
            .envs(self.environment.0.iter());
        command.env(AUDIENCE_VARIABLE, audience).stdin(Stdio::null());
        // The command would inherit this thread's signal mask, and a library's thread blocks all signals.
        let mask = SigSet::empty().thread_swap_mask(SigmaskHow::SIG_SETMASK)?;
        let child = command
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .map(KillOnDrop);
        mask.thread_set_mask()?;
        let mut child = child?;
        let (stdout, stderr) = tokio::try_join!(read_all(child.0.stdout.take()), read_all(child.0.stderr.take()))?;
        loop {
            // A program that embeds us may collect the exit codes of all its children. The output then has to suffice.
            let status = child.0.try_wait().or_else(|error| {
                if stdout.is_empty() {
                    Err(error)
                } else {
                    Ok(Some(ExitStatus::default()))
                }
            });
            match status? {
                Some(status) => return Ok(Output { status, stdout, stderr }),
                None => tokio::time::sleep(EXIT_CHECK_INTERVAL).await,
            }
        }
    }
}

async fn read_all(output: Option<impl Into<OwnedFd>>) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if let Some(output) = output {
        pipe::Receiver::from_owned_fd(output.into())?
            .read_to_end(&mut bytes)
            .await?;
    }
    Ok(bytes)
}

struct KillOnDrop(Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        if matches!(self.0.try_wait(), Ok(None)) {
            // Both fail only if the command has just exited.
            let _ = self.0.kill().and_then(|()| self.0.wait());
        }
    }
}

impl Tokens for CommandTokens {
    fn token<'a>(&'a self, wanted: Wanted<'a>) -> BoxFuture<'a, Result<PlatformToken, Error>> {
        Box::pin(async move {
            let to_error = |reason: String| {
                Error::new(Code::Local, format!("{COMMAND_VARIABLE} did not print a token"))
                    .because(reason)
                    .next(format!("it must print a token whose audience is ${AUDIENCE_VARIABLE}"))
            };
            let output = tokio::time::timeout(COMMAND_TIMEOUT, self.run(wanted.audience)).await;
            let output =
                output.map_err(|_| to_error(format!("it did not exit within {} s", COMMAND_TIMEOUT.as_secs())))?;
            let output = output.map_err(|error| to_error(error.to_string()))?;
            let stdout = String::from_utf8_lossy(&output.stdout);
            match output.status.success() && !stdout.trim().is_empty() {
                true => Ok(PlatformToken::new(&stdout)),
                false => {
                    let stderr = String::from_utf8_lossy(&output.stderr);
                    Err(to_error(format!("{}: {}", output.status, stderr.trim())))
                }
            }
        })
    }

    fn name(&self) -> &'static str {
        COMMAND_VARIABLE
    }
}
