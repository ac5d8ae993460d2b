//! Resolves settings. The first of these sources that has a value wins: the caller's override, a `SYMBOLON_*` variable
//! that is not empty, the project file, the user file, the system file, the default.
//!
//! ```toml
//! # ~/.config/symbolon/config.toml, /etc/symbolon/config.toml
//! context = "dev"                 # which of the contexts below
//! output = "table"
//! timeout = "10s"
//!
//! [contexts.dev]
//! endpoint = "symbolon://127.0.0.1:7601?genesis=…"
//! identity = "op-1.identity"      # relative to this file
//!
//! [apis.acme]                     # for `run --proxy acme=…`
//! hosts = ["api.acme.example"]
//! ```
//!
//! A project file (`.symbolon.toml`, in the current directory or above) selects a context by name and cannot define
//! one, because the author of a repository must not decide where its users' secrets go.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use symbolon_client::Error;

use crate::duration::parse_duration;
use crate::environment::{ConfigPaths, PROJECT_CONTEXT, Variables};
use crate::errors::{file, local};
use crate::identity_source::IdentityText;
use crate::text;

/// The default of `--timeout`. A leader election takes a second or two, and people are willing to wait ten.
pub const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);

/// The maximum size of a configuration file, in bytes.
pub const CONFIG_BYTES_MAX: u64 = 256 * 1024;

/// The name of a project's settings file, which is searched in the working directory and its parents.
const PROJECT_FILE: &str = ".symbolon.toml";

/// The file that marks a directory as a cluster of `symbolon dev`.
const DEV_CLUSTER_FILE: &str = "cluster.toml";

/// Settings that the caller gives directly, such as command-line flags.
#[derive(Debug, Clone, Default)]
pub struct Overrides {
    /// The name of the context to use. A context is a named cluster address and identity in a configuration file.
    pub context: Option<String>,
    /// The address of the cluster.
    pub endpoint: Option<String>,
    /// The identity file.
    pub identity: Option<PathBuf>,
    /// The time limit for requests.
    pub timeout: Option<Duration>,
    /// The path of the user's configuration file. If a path is given here, the file must exist.
    pub config: Option<PathBuf>,
}

/// The settings that a client needs to connect to a cluster.
#[derive(Debug, Clone)]
pub struct Settings {
    /// The name of the selected context, which is a named cluster address and identity in a configuration file.
    pub context: Option<String>,
    /// The address of the cluster.
    pub endpoint: Option<String>,
    /// Whether the project file (`.symbolon.toml`) selects a different cluster than the user's default.
    pub project_selects_cluster: bool,
    /// The path of the identity file, which holds the key with which the client authenticates.
    pub identity: Option<PathBuf>,
    /// The identity itself, if it was given in place of that path.
    pub identity_text: Option<IdentityText>,
    /// Whether the caller has chosen the context, the cluster, the identity or the configuration file directly.
    is_overridden: bool,
    /// Whether a project's file selects another context than the default.
    project_selects_context: bool,
    /// The time limit for requests.
    pub timeout: Duration,
    /// The user's configuration file. It need not exist.
    pub user_file: PathBuf,
    /// The directory of the selected cluster, if `symbolon dev` runs it.
    pub dev_folder: Option<PathBuf>,
    /// The configuration files that were read.
    pub files: Vec<PathBuf>,
    /// The files and directories that contain credentials with which a program could log in as this user.
    pub private_paths: Vec<PathBuf>,
    /// The environment from which these settings were resolved.
    pub variables: Variables,
}

/// The settings in the configuration files that only the `symbolon` command interprets. Other callers can ignore them
/// by using [`serde::de::IgnoredAny`] for both type parameters.
#[derive(Debug)]
pub struct ProgramSettings<Format, Api> {
    /// The output format, from the `output` key.
    pub output: Option<Format>,
    /// The `[apis]` table of each configuration file, with the file's path. The machine's file comes first, then the
    /// user's.
    pub apis: [(PathBuf, BTreeMap<String, Api>); 2],
}

/// The content of the user's or the machine's configuration file.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, default)]
struct ConfigFile<Format, Api> {
    context: Option<String>,
    output: Option<Format>,
    timeout: Option<String>,
    contexts: BTreeMap<String, ContextEntry>,
    apis: BTreeMap<String, Api>,
}

// A derived implementation would require defaults for the type parameters.
impl<Format, Api> Default for ConfigFile<Format, Api> {
    fn default() -> Self {
        Self {
            context: None,
            output: None,
            timeout: None,
            contexts: BTreeMap::new(),
            apis: BTreeMap::new(),
        }
    }
}

/// The content of a project's settings file, `.symbolon.toml`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, default)]
struct ProjectFile<Format> {
    context: Option<String>,
    output: Option<Format>,
    timeout: Option<String>,
}

impl<Format> Default for ProjectFile<Format> {
    fn default() -> Self {
        Self {
            context: None,
            output: None,
            timeout: None,
        }
    }
}

/// One context in a configuration file: a cluster's address and the identity to use with it.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ContextEntry {
    endpoint: String,
    identity: Option<PathBuf>,
}

impl Settings {
    /// Resolves the settings field by field: `overrides` come first, then the environment, then the configuration
    /// files.
    ///
    /// If `overrides` name a context, that context's cluster address and identity also take precedence over the
    /// environment.
    pub fn resolve<Format: DeserializeOwned, Api: DeserializeOwned>(
        overrides: Overrides,
        variables: &Variables,
        places: &ConfigPaths,
    ) -> Result<(Self, ProgramSettings<Format, Api>), Error> {
        let is_overridden = overrides.context.is_some()
            || overrides.endpoint.is_some()
            || overrides.identity.is_some()
            || overrides.config.is_some();
        let config = overrides.config.or_else(|| variables.path("SYMBOLON_CONFIG"));
        let config = config.map(|path| variables.expand_home(&path));
        let user_file_is_required = config.is_some();
        let user_file = config.unwrap_or_else(|| places.user_file.clone());
        let mut files = Vec::new();
        let project_path = find_project(&places.working_directory);
        let project: ProjectFile<Format> =
            read(project_path.as_deref(), &mut files, false).map_err(add_project_file_hint)?;
        let user: ConfigFile<Format, Api> = read(Some(&user_file), &mut files, user_file_is_required)?;
        let system: ConfigFile<Format, Api> = read(Some(&places.system_file), &mut files, false)?;

        let context_is_overridden = overrides.context.is_some();
        let context_variable = || Ok(variables.text("SYMBOLON_CONTEXT")?.map(str::to_owned));
        let explicit_context = override_or_variable(overrides.context, context_variable)?;
        let default_context = user.context.clone().or_else(|| system.context.clone());
        let inherited_context = || Ok(variables.text(PROJECT_CONTEXT)?.map(str::to_owned));
        let project_context = override_or_variable(project.context, inherited_context)?;
        let project_selects_context =
            explicit_context.is_none() && project_context.is_some() && project_context != default_context;
        let context = explicit_context.or(project_context).or(default_context);

        let entry = match &context {
            Some(name) => Some(find_context(
                name,
                &user,
                &user_file,
                &system,
                &places.system_file,
                variables,
            )?),
            None => None,
        };
        let context_identity = entry.as_ref().and_then(|entry| entry.identity.clone());
        let (endpoint, fallback_identity) = match context_is_overridden {
            true => (None, context_identity.or_else(|| variables.path("SYMBOLON_IDENTITY"))),
            false => (
                variables.text("SYMBOLON_ENDPOINT")?.map(str::to_owned),
                variables.path("SYMBOLON_IDENTITY").or(context_identity),
            ),
        };
        let endpoint = overrides.endpoint.or(endpoint);
        let active_entry = entry.as_ref().filter(|_| endpoint.is_none());
        let dev_folder = active_entry.and_then(|entry| dev_folder(entry.identity.as_deref()?));
        let identity = overrides.identity.or(fallback_identity);
        let identity_text = identity.as_deref().and_then(IdentityText::recognize);
        let identity = identity
            .filter(|_| identity_text.is_none())
            .map(|path| variables.expand_home(&path));

        let mut private_paths = private_files(&user_file);
        private_paths.extend(symbolon_client::tokens::folder_at(variables.value("SYMBOLON_TOKENS")));
        let contexts = [(&user, &user_file), (&system, &places.system_file)];
        let context_identities = contexts
            .into_iter()
            .flat_map(|(config, path)| identities(config, path, variables));
        private_paths.extend(
            identity
                .iter()
                .cloned()
                .chain(context_identities)
                .map(dev_directory_or_identity),
        );

        let timeout_text = project.timeout.or(user.timeout).or(system.timeout);
        let timeout = match (
            override_or_variable(overrides.timeout, || timeout_variable(variables))?,
            timeout_text,
        ) {
            (Some(timeout), _) => timeout,
            (None, Some(text)) => parse_duration(&text).map_err(|error| local(format!("timeout: {error}")))?,
            (None, None) => DEFAULT_TIMEOUT,
        };

        let program_settings = ProgramSettings {
            output: project.output.or(user.output).or(system.output),
            apis: [
                (places.system_file.clone(), system.apis),
                (user_file.clone(), user.apis),
            ],
        };
        let settings = Self {
            context,
            project_selects_cluster: project_selects_context && endpoint.is_none(),
            endpoint: endpoint.or_else(|| entry.map(|entry| entry.endpoint)),
            identity,
            identity_text,
            is_overridden,
            project_selects_context,
            timeout,
            user_file,
            dev_folder,
            files,
            private_paths,
            variables: variables.clone(),
        };
        Ok((settings, program_settings))
    }

    /// Returns whether an identity is selected. Without one, a CI job or a pod logs in with its OIDC token.
    pub fn has_identity(&self) -> bool {
        self.identity.is_some() || self.identity_text.is_some()
    }

    /// Returns the variables with which another program finds the same cluster and identity. Those without a value
    /// must be removed. There are none if the program would find them anyway, even in another directory.
    pub fn variables_for_child(&self) -> Result<Vec<(&'static str, Option<OsString>)>, Error> {
        let absolute = |path: &PathBuf| {
            std::path::absolute(path)
                .map(OsString::from)
                .map_err(|error| file(path, &error))
        };
        let identity_file = self.identity.as_ref().map(absolute).transpose()?;
        let identity_text = self.identity_text.as_ref().map(IdentityText::expose);
        let user_file = Some(&self.user_file).filter(|file| self.files.contains(file));
        let mut variables = vec![
            ("SYMBOLON_CONFIG", user_file.map(absolute).transpose()?),
            ("SYMBOLON_CONTEXT", self.context.as_ref().map(OsString::from)),
            ("SYMBOLON_ENDPOINT", self.endpoint.as_ref().map(OsString::from)),
            ("SYMBOLON_IDENTITY", identity_file.or(identity_text)),
        ];
        let depends_on_directory = |name: &str| match name {
            "SYMBOLON_CONFIG" => self.variables.is_set(name) && self.user_file.is_relative(),
            "SYMBOLON_IDENTITY" => self.identity.as_ref().is_some_and(|path| path.is_relative()),
            _ => false,
        };
        variables.retain(|(name, _)| self.is_overridden || depends_on_directory(name));
        if self.project_selects_context {
            variables.push((PROJECT_CONTEXT, self.context.as_ref().map(OsString::from)));
        }
        Ok(variables)
    }
}

fn timeout_variable(variables: &Variables) -> Result<Option<Duration>, Error> {
    let parse = |text| parse_duration(text).map_err(|error| local(format!("SYMBOLON_TIMEOUT: {error}")));
    variables.text("SYMBOLON_TIMEOUT")?.map(parse).transpose()
}

/// Returns `override_value` if there is one. Otherwise calls `variable` to read the setting from the environment. An
/// invalid environment variable is therefore ignored when there is an override.
fn override_or_variable<T>(
    override_value: Option<T>,
    variable: impl FnOnce() -> Result<Option<T>, Error>,
) -> Result<Option<T>, Error> {
    match override_value {
        Some(override_value) => Ok(Some(override_value)),
        None => variable(),
    }
}

/// The name of the directory, next to the user's configuration, that records which references to secrets the user has
/// confirmed for each `.env` file.
pub const AGREED_REFERENCES: &str = "agreed-references";
/// The file, next to the user's configuration, that lists the hosts to which the user has agreed to send API keys.
pub const AGREED_HOSTS: &str = "agreed-hosts";
/// The file, next to the user's configuration, that lists the MCP servers.
pub const MCP_SERVERS: &str = "mcp.toml";
/// The name of the directory, next to the user's configuration, that holds the saved tool definitions of each MCP
/// server.
pub const MCP_TOOLS: &str = "mcp";
/// The name of the directory, next to the user's configuration, that holds the request logs of `symbolon run`.
pub const RUN_LOGS: &str = "runs";

/// Returns the paths that must be kept private: the user's configuration file, and the files that Symbolon stores next
/// to it.
fn private_files(user_file: &Path) -> Vec<PathBuf> {
    let directory = user_file.parent().unwrap_or_else(|| Path::new("."));
    if user_file.ends_with("symbolon/config.toml") {
        return vec![directory.to_path_buf()];
    }
    // Any other directory may belong to a project, so list only our files in it.
    let symbolon_files = [
        "rosters",
        RUN_LOGS,
        MCP_SERVERS,
        MCP_TOOLS,
        AGREED_REFERENCES,
        AGREED_HOSTS,
    ]
    .map(|name| directory.join(name));
    symbolon_files.into_iter().chain([user_file.to_path_buf()]).collect()
}

/// Returns the path that must be kept private for an identity file. For the operator of a `symbolon dev` cluster this
/// is the cluster's whole directory, because more keys are stored there. Otherwise it is the file itself.
fn dev_directory_or_identity(identity: PathBuf) -> PathBuf {
    dev_folder(&identity).unwrap_or(identity)
}

/// Returns the identity files that the contexts of a configuration file name.
fn identities<Format, Api>(
    config: &ConfigFile<Format, Api>,
    path: &Path,
    variables: &Variables,
) -> impl Iterator<Item = PathBuf> {
    let directory = path.parent().unwrap_or_else(|| Path::new(""));
    config
        .contexts
        .values()
        .filter_map(|entry| entry.identity.as_ref())
        .filter(|identity| IdentityText::recognize(identity).is_none())
        .map(move |identity| directory.join(variables.expand_home(identity)))
}

/// Returns the directory of the `symbolon dev` cluster whose operator has this identity, if there is such a cluster.
pub fn dev_folder(identity: &Path) -> Option<PathBuf> {
    let directory = identity.parent()?.parent()?;
    directory
        .join(DEV_CLUSTER_FILE)
        .is_file()
        .then(|| directory.to_path_buf())
}

/// Returns the path of `.symbolon.toml` in `start_directory`, or in the nearest parent that has one.
fn find_project(start_directory: &Path) -> Option<PathBuf> {
    start_directory
        .ancestors()
        .map(|directory| directory.join(PROJECT_FILE))
        .find(|path| path.is_file())
}

/// Reads and parses a TOML settings file, and adds its path to `files`. A missing file counts as empty, unless
/// `is_required` is set.
pub fn read<T: Default + DeserializeOwned>(
    path: Option<&Path>,
    files: &mut Vec<PathBuf>,
    is_required: bool,
) -> Result<T, Error> {
    let Some(path) = path else { return Ok(T::default()) };
    let opened_file = match std::fs::File::open(path) {
        Ok(opened_file) => opened_file,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound && !is_required => return Ok(T::default()),
        Err(error) => return Err(file(path, &error)),
    };
    let mut bytes = Vec::new();
    let bytes_read = opened_file
        .take(CONFIG_BYTES_MAX + 1)
        .read_to_end(&mut bytes)
        .map_err(|error| file(path, &error))?;
    if u64::try_from(bytes_read).unwrap_or(u64::MAX) > CONFIG_BYTES_MAX {
        return Err(local(format!(
            "{} is larger than {CONFIG_BYTES_MAX} bytes",
            path.display()
        )));
    }
    files.push(path.to_path_buf());
    let text = text::decode(&bytes).ok_or_else(|| text::not_text_error(path))?;
    toml::from_str(&text).map_err(|error| {
        let message = format!("{} cannot be used: {}", path.display(), error.message());
        let line = error
            .span()
            .map(|span| text.get(..span.start).unwrap_or_default().matches('\n').count() + 1);
        let invalid = match line {
            Some(line) => local(message).because(format!("line {line} of {}", path.display())),
            None => local(message),
        };
        invalid.next("correct it; docs/cli.md (Settings) has an example")
    })
}

fn add_project_file_hint(error: Error) -> Error {
    error.next(format!(
        "a {PROJECT_FILE} may only set context, output and timeout; define contexts in ~/.config/symbolon/config.toml"
    ))
}

/// Looks up a context (a named cluster address and identity) in the user's and the machine's configuration files.
/// Resolves its identity path relative to the file that defines it.
fn find_context<Format, Api>(
    name: &str,
    user: &ConfigFile<Format, Api>,
    user_file: &Path,
    system: &ConfigFile<Format, Api>,
    system_file: &Path,
    variables: &Variables,
) -> Result<ContextEntry, Error> {
    let configs = [(user, user_file), (system, system_file)];
    let definition = configs
        .into_iter()
        .find_map(|(config, path)| config.contexts.get(name).map(|entry| (entry, path)));
    let Some((entry, path)) = definition else {
        let names: Vec<&str> = configs
            .iter()
            .flat_map(|(config, _)| config.contexts.keys().map(String::as_str))
            .collect();
        let names = if names.is_empty() {
            "none is defined".to_owned()
        } else {
            format!("defined contexts: {}", names.join(", "))
        };
        return Err(local(format!("there is no context '{name}'"))
            .because(names)
            .next("symbolon dev, or edit the file"));
    };
    let directory = path.parent().unwrap_or_else(|| Path::new(""));
    Ok(ContextEntry {
        endpoint: entry.endpoint.clone(),
        identity: entry
            .identity
            .as_ref()
            .map(|identity| directory.join(variables.expand_home(identity))),
    })
}
