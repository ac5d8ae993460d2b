//! A client's options, and how they combine with the environment and the configuration files.

use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde::de::IgnoredAny;
use symbolon_client::tokens::Environment;
use symbolon_client::{Endpoint, Error, Identity, IdentityError};
use symbolon_settings::environment::{ConfigPaths, Variables};
use symbolon_settings::errors::{local, usage};
use symbolon_settings::identity_source::IdentityFile;
use symbolon_settings::session;
use symbolon_settings::settings::{Overrides, Settings};

use crate::connection::lock;
use crate::secret::parse_folder;

/// The longest time for which cached values may outlast an outage.
const OFFLINE_LIMIT_MAX: Duration = Duration::from_secs(24 * 3600);

/// A function that shows a message which is no error, such as the reason why a call waits.
pub type NoticeHandler = Arc<dyn Fn(&str) + Send + Sync>;

/// The options of a [`Client`](crate::Client). Settings that are `None` are found as the `symbolon` command finds them.
#[derive(Clone)]
pub struct Config {
    /// The name of a context in the configuration file.
    pub context: Option<String>,
    /// The cluster's address.
    pub endpoint: Option<String>,
    /// The identity file, or its text.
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

impl Config {
    /// Checks the options that need no file, and returns the prefixes of the cached folders.
    pub(crate) fn check(&self, offline_limit: Duration) -> Result<Vec<String>, Error> {
        if self
            .timeout
            .is_some_and(|timeout| timeout.is_zero() || timeout > Duration::from_secs(86_400))
        {
            return Err(usage("the timeout must be more than zero, and at most a day").next("pass it in seconds"));
        }
        if offline_limit > OFFLINE_LIMIT_MAX {
            return Err(usage("the offline time must be at most a day").next("pass it in seconds"));
        }
        if !offline_limit.is_zero() && self.cache.is_empty() {
            return Err(usage("only cached values outlast an outage").next("name their folders in the option cache"));
        }
        self.cache.iter().map(|folder| parse_folder(folder)).collect()
    }
}

/// Everything that is needed to connect.
#[derive(Clone)]
pub(crate) struct Setup {
    pub(crate) settings: Settings,
    endpoint: Endpoint,
    /// The addresses of the nodes when the client was last connected. A container cannot cache them in a file.
    node_addresses: Arc<Mutex<Vec<String>>>,
    /// The identity with the newest key that the nodes have accepted.
    identity: Arc<Mutex<Arc<Identity>>>,
    identity_file: Option<IdentityFile>,
    /// The cached folders, each with a trailing slash, or empty for the root.
    pub(crate) cached_folders: Vec<String>,
    /// How long cached values outlast an outage.
    pub(crate) offline_limit: Duration,
    pub(crate) on_notice: NoticeHandler,
    environment: Environment,
}

impl Setup {
    /// Reads the configuration files and the identity.
    pub(crate) fn load(config: Config, offline_limit: Duration) -> Result<Self, Error> {
        let cached_folders = config.check(offline_limit)?;
        let variables = Variables::new(|name| config.environment.get(name).cloned());
        session::ensure_outside_run(&variables)?;
        let overrides = Overrides {
            context: config.context,
            endpoint: config.endpoint,
            identity: config.identity,
            timeout: config.timeout,
            config: None,
        };
        let is_set = |name: &str| matches!(variables.text(name), Ok(Some(_)));
        let names_cluster = overrides.context.is_some()
            || is_set("SYMBOLON_CONTEXT")
            || (overrides.endpoint.is_some() || is_set("SYMBOLON_ENDPOINT"))
                && (overrides.identity.is_some() || is_set("SYMBOLON_IDENTITY"));
        let paths = match ConfigPaths::new(&variables) {
            // A deleted directory matters only if its project file could have selected the cluster or the identity.
            Err(_) if names_cluster => ConfigPaths::in_directory(&variables, "/".into()),
            paths => paths?,
        };
        let (settings, _) = Settings::resolve::<IgnoredAny, IgnoredAny>(overrides, &variables, &paths)?;
        Ok(Self {
            endpoint: session::endpoint(&settings)?,
            node_addresses: Arc::default(),
            identity: Arc::new(Mutex::new(load_identity(&settings, &config.environment)?)),
            identity_file: IdentityFile::of(&settings),
            offline_limit,
            settings,
            cached_folders,
            on_notice: config.on_notice,
            environment: config.environment,
        })
    }

    /// Returns the setup for a forked process. A job gets a new key, because nodes limit the connections of each one.
    /// An identity file need not be readable any longer, because the process may have given up the permission.
    pub(crate) fn for_child(&self) -> Result<Self, Error> {
        let identity = match self.settings.has_identity() {
            true => self.identity(),
            false => load_identity(&self.settings, &self.environment)?,
        };
        Ok(Self {
            identity: Arc::new(Mutex::new(identity)),
            node_addresses: Arc::new(Mutex::new(lock(&self.node_addresses).clone())),
            ..self.clone()
        })
    }

    /// Returns the cluster's address, with the nodes that have joined since it was written.
    pub(crate) fn endpoint(&self) -> Endpoint {
        let mut hosts = self.endpoint.hosts().to_vec();
        let mut new_hosts = lock(&self.node_addresses).clone();
        new_hosts.retain(|host| !hosts.contains(host));
        hosts.extend(new_hosts);
        Endpoint::new(hosts, *self.endpoint.genesis())
    }

    /// Lets later connections reach the current nodes of `cluster`.
    pub(crate) fn remember_nodes(&self, cluster: &symbolon_client::Client) {
        *lock(&self.node_addresses) = cluster.endpoint().hosts().to_vec();
    }

    pub(crate) fn identity(&self) -> Arc<Identity> {
        Arc::clone(&lock(&self.identity))
    }

    /// Returns the identity in the file, if that has another key than `current`.
    pub(crate) fn successor_of(&self, current: &Identity) -> Result<Option<Arc<Identity>>, Error> {
        self.identity_file
            .as_ref()
            .map_or(Ok(None), |file| file.successor_of(current))
    }

    /// Makes `cluster` and later connections use the key in the identity file, if that is new and the nodes accept it.
    pub(crate) async fn switch_to_new_key(&self, cluster: &symbolon_client::Client) -> Result<(), Error> {
        if let Some(file) = &self.identity_file
            && let Some(identity) = file.switch(cluster).await?
        {
            self.set_identity(identity);
        }
        Ok(())
    }

    /// Makes later connections use `identity`, which the nodes have accepted.
    pub(crate) fn set_identity(&self, identity: Arc<Identity>) {
        *lock(&self.identity) = identity;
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
