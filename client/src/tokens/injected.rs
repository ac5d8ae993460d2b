//! OIDC tokens that a job receives when it starts. There is one for each node, because nobody can choose their audience
//! later. Each node sees only its own token, because it could log in to the other nodes with theirs.

use std::ffi::OsString;
use std::path::PathBuf;

use futures::future::BoxFuture;
use symbolon_wire::Code;

use super::{Environment, PlatformToken, Tokens, Wanted};
use crate::error::Error;

/// The prefix of the environment variables that hold one OIDC token for each node, as in `SYMBOLON_TOKEN_1` for node 1.
/// GitLab's `id_tokens` sets these variables.
pub(super) const VARIABLE_PREFIX: &str = "SYMBOLON_TOKEN_";
/// The environment variable that overrides the default directory of a Kubernetes pod's token files.
pub(super) const DIRECTORY_VARIABLE: &str = "SYMBOLON_TOKENS";
const DEFAULT_DIRECTORY: &str = "/var/run/secrets/symbolon";

/// Returns the directory that holds a Kubernetes pod's OIDC tokens, or `None` if it contains no token for node 1.
#[must_use]
pub fn folder() -> Option<PathBuf> {
    folder_at(std::env::var_os(DIRECTORY_VARIABLE).as_ref())
}

/// Like [`folder`], with `configured` as the value of `SYMBOLON_TOKENS`.
#[must_use]
pub fn folder_at(configured: Option<&OsString>) -> Option<PathBuf> {
    let configured = configured.filter(|folder| !folder.is_empty());
    let folder = configured.map_or_else(|| PathBuf::from(DEFAULT_DIRECTORY), PathBuf::from);
    folder.join("node-1").exists().then_some(folder)
}

/// A token source that reads each node's OIDC token from an environment variable.
#[derive(Debug)]
pub(super) struct EnvironmentTokens(pub(super) Environment);

impl Tokens for EnvironmentTokens {
    fn token<'a>(&'a self, wanted: Wanted<'a>) -> BoxFuture<'a, Result<PlatformToken, Error>> {
        let name = format!("{VARIABLE_PREFIX}{}", wanted.node);
        let token = self.0.text(&name).map(PlatformToken::new).ok_or_else(|| {
            let message = format!("there is no token for node {}", wanted.node);
            Error::new(Code::Local, message).next(format!("set {name} as well, with the audience of that node"))
        });
        Box::pin(std::future::ready(token))
    }

    fn name(&self) -> &'static str {
        "SYMBOLON_TOKEN_1"
    }
}

/// A token source that reads each node's OIDC token from a file. Kubernetes renews the files, so they are read again
/// each time.
#[derive(Debug)]
pub(super) struct FileTokens(PathBuf);

impl FileTokens {
    pub(super) fn new(folder: PathBuf) -> Self {
        Self(folder)
    }
}

impl Tokens for FileTokens {
    fn token<'a>(&'a self, wanted: Wanted<'a>) -> BoxFuture<'a, Result<PlatformToken, Error>> {
        let path = self.0.join(format!("node-{}", wanted.node));
        let token = std::fs::read_to_string(&path).map(|token| PlatformToken::new(&token));
        let token = token.map_err(|error| {
            let message = format!("there is no token for node {}", wanted.node);
            Error::new(Code::Local, message)
                .because(format!("{}: {error}", path.display()))
                .next("the pod needs a projected serviceAccountToken for each node")
        });
        Box::pin(std::future::ready(token))
    }

    fn name(&self) -> &'static str {
        "the pod's service account"
    }
}
