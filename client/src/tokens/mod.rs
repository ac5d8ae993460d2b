//! OIDC tokens from the CI system or Kubernetes cluster that runs this process. With such a token, a job logs in
//! without a key that somebody had to create and copy. Each connection presents a token, which is valid until it
//! expires. The client then presents a new one.

mod command;
mod github;
mod injected;

pub use injected::{folder, folder_at};

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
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

/// A copy of a process's environment. A library gets it from its host, which may change the real one at any time.
#[derive(Clone, Default)]
pub struct Environment(Arc<BTreeMap<OsString, OsString>>);

impl fmt::Debug for Environment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Environment")
    }
}

impl<K: Into<OsString>, V: Into<OsString>> FromIterator<(K, V)> for Environment {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(variables: I) -> Self {
        let variables = variables.into_iter().map(|(name, value)| (name.into(), value.into()));
        Self(Arc::new(variables.collect()))
    }
}

impl Environment {
    /// Copies the environment of this process.
    #[must_use]
    pub fn of_this_process() -> Self {
        std::env::vars_os().collect()
    }

    /// Returns the value of a variable.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&OsString> {
        self.0.get(OsStr::new(name))
    }

    /// Returns the value of a variable, unless it is empty or not UTF-8.
    fn text(&self, name: &str) -> Option<&str> {
        self.get(name)?.to_str().filter(|value| !value.is_empty())
    }

    /// Returns advice on how to enable OIDC tokens, if this is a CI system that could issue them.
    #[must_use]
    pub fn advice(&self) -> Option<&'static str> {
        if self.get("GITHUB_ACTIONS").is_some() {
            return Some("add to the job:  permissions: {id-token: write, contents: read}");
        }
        self.get("GITLAB_CI")
            .map(|_| "add id_tokens to the job: SYMBOLON_TOKEN_1 and so on, one for each node")
    }

    /// Detects where OIDC tokens come from, if anywhere. The sources are the command in `SYMBOLON_TOKEN_COMMAND`, the
    /// variables `SYMBOLON_TOKEN_1` and so on, a Kubernetes pod's token files, and GitHub Actions.
    #[must_use]
    pub fn tokens(&self) -> Option<Arc<dyn Tokens>> {
        if let Some(line) = self.text(command::COMMAND_VARIABLE) {
            return Some(Arc::new(command::CommandTokens::new(line.to_owned(), self.clone())));
        }
        if self.text(&format!("{}1", injected::VARIABLE_PREFIX)).is_some() {
            return Some(Arc::new(injected::EnvironmentTokens(self.clone())));
        }
        if let Some(folder) = folder_at(self.get(injected::DIRECTORY_VARIABLE)) {
            return Some(Arc::new(injected::FileTokens::new(folder)));
        }
        let github = self.text(github::URL_VARIABLE).zip(self.text(github::TOKEN_VARIABLE));
        github.map(|(url, token)| Arc::new(github::Github::new(url.to_owned(), token)) as Arc<dyn Tokens>)
    }
}

/// Returns [`Environment::advice`] for this process.
#[must_use]
pub fn missing() -> Option<&'static str> {
    Environment::of_this_process().advice()
}

/// Returns [`Environment::tokens`] for this process.
#[must_use]
pub fn of_this_job() -> Option<Arc<dyn Tokens>> {
    Environment::of_this_process().tokens()
}
