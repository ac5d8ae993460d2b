//! The environment variables and the paths from which settings come.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use symbolon_client::Error;

use crate::errors::local;
use crate::identity_source::IdentityText;

/// The name of the environment variable that is set for programs that run inside `symbolon run --proxy`.
pub const INSIDE_RUN: &str = "SYMBOLON_RUN";
/// The name of the environment variable that makes the client present the job's OIDC token in addition to its identity.
pub(crate) const SHOW_TOKEN: &str = "SYMBOLON_SHOW_TOKEN";
/// The name of the variable in which `run` passes on the context of its project. It counts where no project selects one.
pub(crate) const PROJECT_CONTEXT: &str = "SYMBOLON_PROJECT_CONTEXT";

/// The environment variables that affect settings. Other variables may contain secrets, and are not copied.
const SETTINGS_VARIABLES: [&str; 13] = [
    "CI",
    "HOME",
    "SYMBOLON_CONFIG",
    "SYMBOLON_CONTEXT",
    "SYMBOLON_ENDPOINT",
    "SYMBOLON_IDENTITY",
    "SYMBOLON_OUTPUT",
    "SYMBOLON_TIMEOUT",
    "SYMBOLON_TOKENS",
    "XDG_CONFIG_HOME",
    INSIDE_RUN,
    PROJECT_CONTEXT,
    SHOW_TOKEN,
];

/// A copy of the environment variables that affect settings.
#[derive(Clone, Default)]
pub struct Variables(BTreeMap<&'static str, OsString>);

impl std::fmt::Debug for Variables {
    /// Shows only the names, because `SYMBOLON_IDENTITY` may hold a private key.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

impl Variables {
    /// Copies the variables from any environment. `lookup` returns the value of a variable.
    pub fn new(lookup: impl Fn(&str) -> Option<OsString>) -> Self {
        Self(
            SETTINGS_VARIABLES
                .into_iter()
                .filter_map(|name| Some((name, lookup(name)?)))
                .collect(),
        )
    }

    /// Copies the variables from the environment of this process.
    pub fn of_this_process() -> Self {
        Self::new(|name| std::env::var_os(name))
    }

    /// Returns whether `SYMBOLON_IDENTITY` holds an identity itself, and not its path.
    pub fn hold_identity(&self) -> bool {
        let value = self.path("SYMBOLON_IDENTITY");
        value.is_some_and(|value| IdentityText::recognize(&value).is_some())
    }

    /// Returns whether the variable is set, even if it is empty.
    pub(crate) fn is_set(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }

    /// Returns the value of a variable, unless it is empty.
    pub(crate) fn value(&self, name: &str) -> Option<&OsString> {
        self.0.get(name).filter(|value| !value.is_empty())
    }

    pub(crate) fn path(&self, name: &str) -> Option<PathBuf> {
        self.value(name).map(PathBuf::from)
    }

    /// Returns the value of a variable, unless it is empty. Fails if it is not UTF-8.
    pub fn text(&self, name: &str) -> Result<Option<&str>, Error> {
        self.value(name)
            .map(|value| {
                value
                    .to_str()
                    .ok_or_else(|| local(format!("{name} is not valid UTF-8")))
            })
            .transpose()
    }

    /// Returns the user's home directory: `HOME`, or else the one in the system's user database.
    pub fn home(&self) -> Option<PathBuf> {
        self.path("HOME").filter(|home| home.is_absolute()).or_else(|| {
            let user = nix::unistd::User::from_uid(nix::unistd::getuid()).ok()??;
            Some(user.dir)
        })
    }

    /// Expands `~/x` as a shell does.
    pub fn expand_home(&self, path: &Path) -> PathBuf {
        let expanded = path
            .strip_prefix("~")
            .ok()
            .and_then(|rest| Some(self.home()?.join(rest)));
        expanded.unwrap_or_else(|| path.to_path_buf())
    }
}

/// The paths at which configuration files are searched.
#[derive(Debug, Clone)]
pub struct ConfigPaths {
    /// The directory from which the search for a project file starts.
    pub working_directory: PathBuf,
    /// The user's configuration file.
    pub user_file: PathBuf,
    /// The machine's configuration file.
    pub system_file: PathBuf,
}

impl ConfigPaths {
    /// Returns the default paths for this environment and the current directory.
    pub fn new(variables: &Variables) -> Result<Self, Error> {
        let working_directory = std::env::current_dir()
            .map_err(|error| local(format!("cannot determine the current directory: {error}")))?;
        Ok(Self::in_directory(variables, working_directory))
    }

    /// Like [`Self::new`], but the search for a project file starts in `working_directory`.
    pub fn in_directory(variables: &Variables, working_directory: PathBuf) -> Self {
        // Services have no home directory, and users who name all files explicitly do not need one.
        let home = || variables.home().unwrap_or_else(|| PathBuf::from("/nonexistent"));
        let base = variables.path("XDG_CONFIG_HOME").filter(|path| path.is_absolute());
        Self {
            working_directory,
            user_file: base
                .unwrap_or_else(|| home().join(".config"))
                .join("symbolon/config.toml"),
            system_file: PathBuf::from("/etc/symbolon/config.toml"),
        }
    }
}
