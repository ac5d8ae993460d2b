//! A client's options, and how they combine with the environment and the configuration files.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use serde::de::IgnoredAny;
use symbolon_client::tokens::Environment;
use symbolon_client::{Endpoint, Error, Identity, IdentityError};
use symbolon_settings::environment::{ConfigPaths, Variables};
use symbolon_settings::errors::{local, usage};
use symbolon_settings::session;
use symbolon_settings::settings::{Overrides, Settings};

use crate::secret::parse_folder;

/// A function that shows a message which is no error, such as the reason why a call waits.
pub type NoticeHandler = Arc<dyn Fn(&str) + Send + Sync>;

/// The options of a [`Client`](crate::Client). Settings that are `None` are found as the `symbolon` command finds them.
#[derive(Clone)]
pub struct Config {
    /// The name of a context in the configuration file.
    pub context: Option<String>,
    /// The cluster's address.
    pub endpoint: Option<String>,
    /// The identity file.
    pub identity: Option<PathBuf>,
    /// The time limit for each request to the nodes. A call may need several.
    pub timeout: Option<Duration>,
    /// The folders whose secrets are kept in memory. A read from there leaves no audit entry.
    pub cache: Vec<String>,
    /// The environment variables. The default is those of this process.
    pub environment: Environment,
    /// The receiver of notices. The default prints them to standard error.
    pub on_notice: NoticeHandler,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            context: None,
            endpoint: None,
            identity: None,
            timeout: None,
            cache: Vec::new(),
            environment: Environment::of_this_process(),
            on_notice: Arc::new(|notice| eprintln!("symbolon: {notice}")),
        }
    }
}

/// Everything that is needed to connect.
#[derive(Clone)]
pub(crate) struct Setup {
    pub(crate) settings: Settings,
    pub(crate) endpoint: Endpoint,
    pub(crate) identity: Arc<Identity>,
    /// The cached folders, each with a trailing slash, or empty for the root.
    pub(crate) cached_folders: Vec<String>,
    pub(crate) on_notice: NoticeHandler,
    environment: Environment,
}

impl Setup {
    /// Reads the configuration files and the identity.
    pub(crate) fn load(config: Config) -> Result<Self, Error> {
        if config
            .timeout
            .is_some_and(|timeout| timeout.is_zero() || timeout > Duration::from_secs(86_400))
        {
            return Err(usage("the timeout must be more than zero, and at most a day").next("pass it in seconds"));
        }
        let cached_folders = config
            .cache
            .iter()
            .map(|folder| parse_folder(folder))
            .collect::<Result<_, _>>()?;
        let variables = Variables::new(|name| config.environment.get(name).cloned());
        session::ensure_outside_run(&variables)?;
        let overrides = Overrides {
            context: config.context,
            endpoint: config.endpoint,
            identity: config.identity,
            timeout: config.timeout,
            config: None,
        };
        let paths = ConfigPaths::new(&variables)?;
        let (settings, _) = Settings::resolve::<IgnoredAny, IgnoredAny>(overrides, &variables, &paths)?;
        Ok(Self {
            endpoint: session::endpoint(&settings)?,
            identity: load_identity(&settings, &config.environment)?,
            settings,
            cached_folders,
            on_notice: config.on_notice,
            environment: config.environment,
        })
    }

    /// Returns the setup for a forked process. A job gets a new key, because nodes limit the connections of each one.
    /// An identity file is not read again, because the process may have given up the permission.
    pub(crate) fn for_child(&self) -> Result<Self, Error> {
        let mut setup = self.clone();
        if self.settings.identity.is_none() {
            setup.identity = load_identity(&self.settings, &self.environment)?;
        }
        Ok(setup)
    }
}

fn load_identity(settings: &Settings, environment: &Environment) -> Result<Arc<Identity>, Error> {
    session::identity(settings, environment, |path, tokens| match Identity::load(path) {
        Ok(identity) => Ok(Arc::new(tokens.into_iter().fold(identity, Identity::with_tokens))),
        Err(error @ IdentityError::Locked { .. }) => Err(local(error.to_string())
            .because("such a key can approve requests, so it must stay out of programs")
            .next("give the program its own identity, in SYMBOLON_IDENTITY")),
        Err(error) => Err(error.into()),
    })
}
