//! OIDC tokens that a command of the CI system prints, such as `buildkite-agent oidc request-token`.

use std::process::Stdio;
use std::time::Duration;

use futures::future::BoxFuture;
use symbolon_wire::Code;

use super::{PlatformToken, Tokens, Wanted};
use crate::error::Error;

/// The environment variable that holds a shell command that prints an OIDC token. The command gets the audience in
/// `SYMBOLON_AUDIENCE`.
pub(super) const COMMAND_VARIABLE: &str = "SYMBOLON_TOKEN_COMMAND";
const AUDIENCE_VARIABLE: &str = "SYMBOLON_AUDIENCE";

const COMMAND_TIMEOUT: Duration = Duration::from_secs(20);

/// A token source that runs a shell command and reads the token from its output.
#[derive(Debug)]
pub(super) struct CommandTokens(String);

impl CommandTokens {
    pub(super) fn new(line: String) -> Self {
        Self(line)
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
            let mut command = tokio::process::Command::new("/bin/sh");
            command.args(["-c", &self.0]).env(AUDIENCE_VARIABLE, wanted.audience);
            command.stdin(Stdio::null()).stderr(Stdio::piped()).kill_on_drop(true);
            let output = tokio::time::timeout(COMMAND_TIMEOUT, command.output()).await;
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
