//! OIDC tokens from the CI system or Kubernetes cluster that runs this process. With such a token, a job logs in
//! without a key that somebody had to create and copy. Each connection presents a token, which is valid until it
//! expires. The client then presents a new one.

mod command;
mod github;
mod injected;

pub use injected::folder;

use std::fmt;
use std::sync::Arc;

use futures::future::BoxFuture;
use zeroize::Zeroizing;

use crate::error::Error;

/// An OIDC token, which is never printed.
pub struct PlatformToken(Zeroizing<String>);

impl PlatformToken {
    /// Creates a token from `text`, without the surrounding whitespace.
    #[must_use]
    pub fn new(text: &str) -> Self {
        Self(Zeroizing::new(text.trim().to_owned()))
    }

    pub(crate) fn expose(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for PlatformToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PlatformToken")
    }
}

/// A request for an OIDC token: the audience that it should have, and the node that will receive it.
#[derive(Debug, Clone, Copy)]
pub struct Wanted<'a> {
    /// The audience (`aud` claim) of an OIDC token that is valid on all nodes. It names this client's key, so the token
    /// is useless to others.
    pub audience: &'a str,
    /// The index of the node that will receive the OIDC token. If the issuer does not let the job choose the audience,
    /// each node has its own token, and this index selects it.
    pub node: u16,
}

/// A source of OIDC tokens.
pub trait Tokens: Send + Sync + fmt::Debug + 'static {
    /// Returns an OIDC token for `wanted` that is currently valid.
    fn token<'a>(&'a self, wanted: Wanted<'a>) -> BoxFuture<'a, Result<PlatformToken, Error>>;

    /// Returns the name of this source of OIDC tokens, for messages.
    fn name(&self) -> &'static str;
}

/// The environment variables that hold OIDC tokens or allow fetching them, in addition to `SYMBOLON_TOKEN_1` and so on.
/// Remove them from the environment of any program that must not log in.
pub const VARIABLES: [&str; 4] = [
    github::URL_VARIABLE,
    github::TOKEN_VARIABLE,
    command::COMMAND_VARIABLE,
    injected::DIRECTORY_VARIABLE,
];

/// Returns whether this environment variable gives access to an OIDC token.
#[must_use]
pub fn is_variable(name: &str) -> bool {
    VARIABLES.contains(&name)
        || name
            .strip_prefix(injected::VARIABLE_PREFIX)
            .is_some_and(|node| node.parse::<u16>().is_ok())
}

/// Returns advice on how to enable OIDC tokens, if this process runs in a CI system that could issue them.
#[must_use]
pub fn missing() -> Option<&'static str> {
    let runs_in = |name: &str| std::env::var_os(name).is_some();
    if runs_in("GITHUB_ACTIONS") {
        return Some("add to the job:  permissions: {id-token: write, contents: read}");
    }
    runs_in("GITLAB_CI").then_some("add id_tokens to the job: SYMBOLON_TOKEN_1 and so on, one for each node")
}

/// Detects where this process can get OIDC tokens, if anywhere. The sources are the command in
/// `SYMBOLON_TOKEN_COMMAND`, the variables `SYMBOLON_TOKEN_1` and so on, a Kubernetes pod's token files, and GitHub
/// Actions.
#[must_use]
pub fn of_this_job() -> Option<Arc<dyn Tokens>> {
    let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
    if let Some(line) = variable(command::COMMAND_VARIABLE) {
        return Some(Arc::new(command::CommandTokens::new(line)));
    }
    if variable(&format!("{}1", injected::VARIABLE_PREFIX)).is_some() {
        return Some(Arc::new(injected::EnvironmentTokens));
    }
    if let Some(folder) = injected::folder() {
        return Some(Arc::new(injected::FileTokens::new(folder)));
    }
    let github = variable(github::URL_VARIABLE).zip(variable(github::TOKEN_VARIABLE));
    github.map(|(url, token)| Arc::new(github::Github::new(url, &token)) as Arc<dyn Tokens>)
}
