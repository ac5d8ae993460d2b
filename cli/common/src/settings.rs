//! Settings: flag, else `SYMBOLON_*` unless empty, else project file, user file, system file, default.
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
//! A project file (`.symbolon.toml`, in this folder or above) chooses a context by name and cannot define one: the
//! author of a repository must not decide where its users' values go.

use std::collections::BTreeMap;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, ValueEnum as _};
use serde::Deserialize;
use symbolon_devcluster::Paths;
use symbolon_proxy::apis::{Apis, Entry};

use crate::failure::{Error, file, local};
use crate::limits::{CONFIG_BYTES_MAX, TIMEOUT};
use crate::output::{Format, Output};
use crate::text;
use crate::times::parse_duration;

/// The name of project files.
const PROJECT_FILE: &str = ".symbolon.toml";

/// Options of every verb. Each can come from a variable of the environment as well ([`Variables`]).
#[derive(Debug, Clone, Default, Args)]
#[command(next_help_heading = "Settings")]
pub(crate) struct Global {
    /// Context of the configuration file [env: SYMBOLON_CONTEXT]
    #[arg(long, global = true, value_name = "NAME")]
    pub(crate) context: Option<String>,
    /// Address of the cluster: symbolon://host:port,…?genesis=…; its roster is fetched there [env: SYMBOLON_ENDPOINT]
    #[arg(long, global = true, value_name = "URI")]
    pub(crate) endpoint: Option<String>,
    /// Identity file [env: SYMBOLON_IDENTITY]
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) identity: Option<PathBuf>,
    /// How data is written [env: SYMBOLON_OUTPUT]
    #[arg(short, long, global = true, value_enum, value_name = "FORMAT")]
    pub(crate) output: Option<Format>,
    /// Write this field alone
    #[arg(long, global = true, value_name = "NAME")]
    pub(crate) field: Option<String>,
    /// How long it may take, such as 10s; of audit logs each answer [env: SYMBOLON_TIMEOUT]
    #[arg(long, global = true, value_parser = parse_duration, value_name = "TIME")]
    pub(crate) timeout: Option<Duration>,
    /// User configuration file [env: SYMBOLON_CONFIG]
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
}

impl Global {
    /// The output settings of flags and variables alone, for verbs that read no file.
    pub(crate) fn output(&self, variables: &Variables) -> Result<Output, Error> {
        Ok(Output {
            format: either(self.output, || variables.output())?.unwrap_or_default(),
            field: self.field.clone(),
        })
    }
}

/// The flag, else the variable. If the flag is given, a bad variable does not matter.
fn either<T>(flag: Option<T>, variable: impl FnOnce() -> Result<Option<T>, Error>) -> Result<Option<T>, Error> {
    match flag {
        Some(flag) => Ok(Some(flag)),
        None => variable(),
    }
}

/// Settings from the environment. They override files, and the command line overrides them. An empty variable is
/// ignored.
#[derive(Debug, Clone, Default)]
pub(crate) struct Variables(BTreeMap<&'static str, std::ffi::OsString>);

impl Variables {
    pub(crate) fn of_this_process() -> Self {
        let names = [
            "SYMBOLON_CONTEXT",
            "SYMBOLON_ENDPOINT",
            "SYMBOLON_IDENTITY",
            "SYMBOLON_OUTPUT",
            "SYMBOLON_TIMEOUT",
            "SYMBOLON_CONFIG",
        ];
        let set = names.map(|name| Some((name, std::env::var_os(name).filter(|value| !value.is_empty())?)));
        Self(set.into_iter().flatten().collect())
    }

    fn path(&self, name: &str) -> Option<PathBuf> {
        self.0.get(name).map(PathBuf::from)
    }

    fn text<'a>(&'a self, name: &str) -> Result<Option<&'a str>, Error> {
        let text = |value: &'a std::ffi::OsString| value.to_str().ok_or_else(|| local(format!("{name} is no text")));
        self.0.get(name).map(text).transpose()
    }

    fn output(&self) -> Result<Option<Format>, Error> {
        let named = |name: &str| {
            let refused =
                |_| local("SYMBOLON_OUTPUT names no form of output").next("symbolon --help lists those of -o");
            Format::from_str(name, true).map_err(refused)
        };
        self.text("SYMBOLON_OUTPUT")?.map(named).transpose()
    }

    fn timeout(&self) -> Result<Option<Duration>, Error> {
        let parse = |text| parse_duration(text).map_err(|error| local(format!("SYMBOLON_TIMEOUT: {error}")));
        self.text("SYMBOLON_TIMEOUT")?.map(parse).transpose()
    }
}

/// The content of user and system files.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct ConfigFile {
    context: Option<String>,
    output: Option<Format>,
    timeout: Option<String>,
    contexts: BTreeMap<String, ContextEntry>,
    apis: BTreeMap<String, Entry>,
}

/// The content of a project file.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct ProjectFile {
    context: Option<String>,
    output: Option<Format>,
    timeout: Option<String>,
}

/// One context.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
struct ContextEntry {
    endpoint: String,
    identity: Option<PathBuf>,
}

/// Where configuration files are searched.
#[derive(Debug, Clone)]
pub(crate) struct Places {
    pub(crate) folder: PathBuf,
    pub(crate) user_file: PathBuf,
    pub(crate) system_file: PathBuf,
}

impl Places {
    pub(crate) fn of_this_process() -> Result<Self, Error> {
        let folder = std::env::current_dir().map_err(|error| local(format!("the current folder: {error}")))?;
        let absolute = |variable: &str| {
            std::env::var_os(variable)
                .map(PathBuf::from)
                .filter(|path| path.is_absolute())
        };
        // Users who name all files need no home; services have none.
        let home = || home().unwrap_or_else(|| PathBuf::from("/nonexistent"));
        let base = absolute("XDG_CONFIG_HOME").unwrap_or_else(|| home().join(".config"));
        Ok(Self {
            folder,
            user_file: base.join("symbolon/config.toml"),
            system_file: PathBuf::from("/etc/symbolon/config.toml"),
        })
    }
}

/// The user's home: `HOME`, else as the system's user database has it.
pub(crate) fn home() -> Option<PathBuf> {
    let set = std::env::var_os("HOME")
        .map(PathBuf::from)
        .filter(|home| home.is_absolute());
    set.or_else(|| {
        nix::unistd::User::from_uid(nix::unistd::getuid())
            .ok()
            .flatten()
            .map(|user| user.dir)
    })
}

/// Expands `~/x` as shells do, for paths that no shell has expanded.
pub(crate) fn expanded(path: &Path) -> PathBuf {
    match (path.strip_prefix("~"), home()) {
        (Ok(rest), Some(home)) => home.join(rest),
        _ => path.to_path_buf(),
    }
}

/// The settings in force, after all layers.
#[derive(Debug, Clone)]
pub(crate) struct Settings {
    pub(crate) context: Option<String>,
    pub(crate) endpoint: Option<String>,
    /// Whether a project's file has selected another cluster than the user would get without it.
    pub(crate) project_selects_cluster: bool,
    pub(crate) identity: Option<PathBuf>,
    pub(crate) output: Output,
    pub(crate) timeout: Duration,
    pub(crate) user_file: PathBuf,
    /// The folder of the chosen cluster, if `symbolon dev` runs it.
    pub(crate) dev_folder: Option<PathBuf>,
    /// Which configuration files were read, for `doctor`.
    pub(crate) files: Vec<PathBuf>,
    /// Files and folders with which a program could log in as this user.
    pub(crate) private: Vec<PathBuf>,
    /// The APIs that `run --proxy` knows.
    pub(crate) apis: Apis,
}

impl Settings {
    /// The same for another cluster of the configuration files.
    pub(crate) fn of_context(&self, context: &str) -> Result<Self, Error> {
        let global = Global {
            context: Some(context.to_owned()),
            config: self.files.contains(&self.user_file).then(|| self.user_file.clone()),
            timeout: Some(self.timeout),
            ..Global::default()
        };
        Self::resolve(global, &Variables::of_this_process(), &Places::of_this_process()?)
    }

    /// The command line overrides the environment, which overrides files, field by field. A context brings both address
    /// and identity; if the command line names it, they override those of the environment.
    pub(crate) fn resolve(global: Global, variables: &Variables, places: &Places) -> Result<Self, Error> {
        let config = global.config.or_else(|| variables.path("SYMBOLON_CONFIG"));
        let config = config.map(|path| expanded(&path));
        let named = config.is_some();
        let user_file = config.unwrap_or_else(|| places.user_file.clone());
        let mut files = Vec::new();
        let project_path = find_project(&places.folder);
        let project: ProjectFile = read(project_path.as_deref(), &mut files, false).map_err(project_hint)?;
        let user: ConfigFile = read(Some(&user_file), &mut files, named)?;
        let system: ConfigFile = read(Some(&places.system_file), &mut files, false)?;

        let told = global.context.is_some();
        let of_variables = || Ok(variables.text("SYMBOLON_CONTEXT")?.map(str::to_owned));
        let explicit_context = either(global.context, of_variables)?;
        let default_context = user.context.clone().or_else(|| system.context.clone());
        let project_selects_context =
            explicit_context.is_none() && project.context.is_some() && project.context != default_context;
        let context = explicit_context.or(project.context).or(default_context);
        let entry = match &context {
            Some(name) => Some(find_context(name, &user, &user_file, &system, &places.system_file)?),
            None => None,
        };
        let of_entry = entry.as_ref().and_then(|entry| entry.identity.clone());
        let (endpoint, other_identity) = match told {
            true => (None, of_entry.or_else(|| variables.path("SYMBOLON_IDENTITY"))),
            false => (
                variables.text("SYMBOLON_ENDPOINT")?.map(str::to_owned),
                variables.path("SYMBOLON_IDENTITY").or(of_entry),
            ),
        };
        let endpoint = global.endpoint.or(endpoint);
        let of_context = entry.as_ref().filter(|_| endpoint.is_none());
        let dev_folder = of_context.and_then(|entry| dev_folder(entry.identity.as_deref()?));
        let identity = global.identity.or(other_identity).map(|path| expanded(&path));
        let mut private = private_files(&user_file);
        private.extend(symbolon_client::tokens::folder());
        let contexts = [(&user, &user_file), (&system, &places.system_file)];
        let others = contexts.into_iter().flat_map(|(config, path)| identities(config, path));
        private.extend(identity.iter().cloned().chain(others).map(cluster_or_identity));
        let timeout_text = project.timeout.or(user.timeout).or(system.timeout);
        let timeout = match (either(global.timeout, || variables.timeout())?, timeout_text) {
            (Some(timeout), _) => timeout,
            (None, Some(text)) => parse_duration(&text).map_err(|error| local(format!("timeout: {error}")))?,
            (None, None) => TIMEOUT,
        };
        let apis = with_own(Apis::known(), system.apis, &places.system_file)?;
        let apis = with_own(&apis, user.apis, &user_file)?;
        Ok(Self {
            context,
            project_selects_cluster: project_selects_context && endpoint.is_none(),
            endpoint: endpoint.or_else(|| entry.map(|entry| entry.endpoint)),
            identity,
            output: Output {
                format: either(global.output, || variables.output())?
                    .or(project.output)
                    .or(user.output)
                    .or(system.output)
                    .unwrap_or_default(),
                field: global.field,
            },
            timeout,
            user_file,
            dev_folder,
            files,
            private,
            apis,
        })
    }
}

fn with_own(apis: &Apis, own: BTreeMap<String, Entry>, path: &Path) -> Result<Apis, Error> {
    apis.with(own)
        .map_err(|(name, bad)| local(format!("{}: [apis.{name}]: {bad}", path.display())))
}

/// Beside the user's configuration: the references of `.env` files that the user has agreed to.
pub(crate) const AGREED_REFERENCES: &str = "agreed-references";
/// Beside the user's configuration: the hosts that the user has agreed to send keys to.
pub(crate) const AGREED_HOSTS: &str = "agreed-hosts";
/// Beside the user's configuration: MCP servers, and the folder of their tools.
pub(crate) const MCP_SERVERS: &str = "mcp.toml";
pub(crate) const MCP_TOOLS: &str = "mcp";

/// The user's configuration, and the files beside it.
fn private_files(user_file: &Path) -> Vec<PathBuf> {
    let folder = user_file.parent().unwrap_or_else(|| Path::new("."));
    if user_file.ends_with("symbolon/config.toml") {
        return vec![folder.to_path_buf()];
    }
    // Another folder may be the project's own: name only our files in it.
    let beside = [
        "rosters",
        crate::runs::FOLDER,
        MCP_SERVERS,
        MCP_TOOLS,
        AGREED_REFERENCES,
        AGREED_HOSTS,
    ]
    .map(|name| folder.join(name));
    beside.into_iter().chain([user_file.to_path_buf()]).collect()
}

/// The whole folder of a `symbolon dev` cluster if the identity is its operator's, because more keys are there.
fn cluster_or_identity(identity: PathBuf) -> PathBuf {
    dev_folder(&identity).unwrap_or(identity)
}

/// The identities that a file names.
fn identities<'a>(config: &'a ConfigFile, path: &'a Path) -> impl Iterator<Item = PathBuf> + 'a {
    let folder = path.parent().unwrap_or_else(|| Path::new(""));
    config
        .contexts
        .values()
        .filter_map(move |entry| Some(folder.join(expanded(entry.identity.as_ref()?))))
}

/// The folder of the cluster whose operator has this identity, if it is one that `symbolon dev` made.
pub(crate) fn dev_folder(identity: &Path) -> Option<PathBuf> {
    let folder = identity.parent()?.parent()?;
    Paths::new(folder).description().is_file().then(|| folder.to_path_buf())
}

/// The project file of this folder or the nearest above.
fn find_project(folder: &Path) -> Option<PathBuf> {
    folder
        .ancestors()
        .map(|above| above.join(PROJECT_FILE))
        .find(|path| path.is_file())
}

/// Reads a settings file. A missing file counts as empty, unless it is `needed`.
pub(crate) fn read<T: Default + serde::de::DeserializeOwned>(
    path: Option<&Path>,
    files: &mut Vec<PathBuf>,
    needed: bool,
) -> Result<T, Error> {
    let Some(path) = path else { return Ok(T::default()) };
    let open = match std::fs::File::open(path) {
        Ok(open) => open,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound && !needed => return Ok(T::default()),
        Err(error) => return Err(file(path, &error)),
    };
    let mut bytes = Vec::new();
    let read = open
        .take(CONFIG_BYTES_MAX + 1)
        .read_to_end(&mut bytes)
        .map_err(|error| file(path, &error))?;
    if u64::try_from(read).unwrap_or(u64::MAX) > CONFIG_BYTES_MAX {
        return Err(local(format!(
            "{} is larger than {CONFIG_BYTES_MAX} bytes",
            path.display()
        )));
    }
    files.push(path.to_path_buf());
    let text = text::decode(&bytes).ok_or_else(|| text::no_text(path))?;
    toml::from_str(&text).map_err(|error| {
        let what = format!("{} cannot be used: {}", path.display(), error.message());
        let line = error
            .span()
            .map(|span| text.get(..span.start).unwrap_or_default().matches('\n').count() + 1);
        let told = match line {
            Some(line) => local(what).because(format!("line {line} of {}", path.display())),
            None => local(what),
        };
        told.next("correct it; docs/cli.md (Settings) shows such a file")
    })
}

fn project_hint(error: Error) -> Error {
    error.next(format!(
        "a {PROJECT_FILE} may only set context, output and timeout; define contexts in ~/.config/symbolon/config.toml"
    ))
}

/// A context, its identity made relative to the file that defines it.
fn find_context(
    name: &str,
    user: &ConfigFile,
    user_file: &Path,
    system: &ConfigFile,
    system_file: &Path,
) -> Result<ContextEntry, Error> {
    let known = [(user, user_file), (system, system_file)];
    let found = known
        .into_iter()
        .find_map(|(config, path)| config.contexts.get(name).map(|entry| (entry, path)));
    let Some((entry, path)) = found else {
        let names: Vec<&str> = known
            .iter()
            .flat_map(|(config, _)| config.contexts.keys().map(String::as_str))
            .collect();
        let names = if names.is_empty() {
            "none is defined".to_owned()
        } else {
            format!("defined are {}", names.join(", "))
        };
        return Err(local(format!("there is no context '{name}'"))
            .because(names)
            .next("symbolon dev, or edit the file"));
    };
    let folder = path.parent().unwrap_or_else(|| Path::new(""));
    Ok(ContextEntry {
        endpoint: entry.endpoint.clone(),
        identity: entry.identity.as_ref().map(|identity| folder.join(expanded(identity))),
    })
}

/// The result of writing a context.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Written {
    /// Whether it is the chosen context now.
    pub(crate) chosen: bool,
    /// The other cluster that the context named before: its folder if `symbolon dev` made it, else its address.
    pub(crate) displaced: Option<Displaced>,
}

/// The cluster that a context named before.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Displaced {
    DevFolder(PathBuf),
    Endpoint(String),
}

/// Writes a context into the user's file, keeping what is there, comments included. It becomes the chosen one only if
/// none is chosen yet.
pub(crate) fn write_context(user_file: &Path, name: &str, endpoint: &str, identity: &Path) -> Result<Written, Error> {
    let text = match std::fs::read(user_file) {
        Ok(bytes) => crate::text::decode(&bytes)
            .ok_or_else(|| crate::text::no_text(user_file))?
            .as_str()
            .to_owned(),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => String::new(),
        Err(error) => return Err(file(user_file, &error)),
    };
    let parsed = text.parse::<toml_edit::DocumentMut>();
    let mut document = parsed.map_err(|error| local(format!("{}: {error}", user_file.display())))?;
    let chosen = match document.get("context").and_then(toml_edit::Item::as_str) {
        Some(chosen) => chosen == name,
        None => {
            document.insert("context", toml_edit::value(name));
            true
        }
    };
    let contexts = document.entry("contexts").or_insert_with(|| {
        let mut table = toml_edit::Table::new();
        table.set_implicit(true);
        table.into()
    });
    let identity = identity
        .to_str()
        .ok_or_else(|| local(format!("{} is not UTF-8", identity.display())))?;
    let mut entry = toml_edit::Table::new();
    entry.insert("endpoint", toml_edit::value(endpoint));
    entry.insert("identity", toml_edit::value(identity));
    let contexts = contexts.as_table_mut();
    let contexts = contexts.ok_or_else(|| local(format!("{}: 'contexts' is not a table", user_file.display())))?;
    let before = contexts.insert(name, entry.into());
    replace_file(user_file, document.to_string().as_bytes(), Readers::Owner)?;
    Ok(Written {
        chosen,
        displaced: before.and_then(|before| displaced(&before, endpoint, identity)),
    })
}

/// The cluster that an entry named before, if it is another one.
fn displaced(before: &toml_edit::Item, endpoint: &str, identity: &str) -> Option<Displaced> {
    let text = |key: &str| before.get(key).and_then(toml_edit::Item::as_str);
    let (old_endpoint, old_identity) = (text("endpoint")?, text("identity"));
    // A new genesis in the same folder is the same cluster, created again.
    if old_endpoint == endpoint || old_identity == Some(identity) {
        return None;
    }
    let folder = old_identity.and_then(|identity| dev_folder(Path::new(identity)));
    Some(folder.map_or_else(|| Displaced::Endpoint(old_endpoint.to_owned()), Displaced::DevFolder))
}

/// Who may read a new file.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Readers {
    Owner,
    /// For files that go from person to person.
    All,
    /// Those of the file that it replaces, by its mode.
    Same(u32),
}

/// Replaces a file atomically. A link to it stays one, because people keep their settings elsewhere.
pub(crate) fn replace_file(path: &Path, content: &[u8], readers: Readers) -> Result<(), Error> {
    let place = path.canonicalize().unwrap_or_else(|_| path.to_path_buf());
    let new = written(&place, content, readers)?;
    new.persist(&place).map_err(|error| file(path, &error.error))?;
    Ok(())
}

/// Creates a file atomically; fails if it exists.
pub(crate) fn new_file(path: &Path, content: &[u8], readers: Readers) -> Result<(), Error> {
    let new = written(path, content, readers)?;
    new.persist_noclobber(path).map_err(|error| file(path, &error.error))?;
    Ok(())
}

/// Writes the content to a temporary file beside `path`.
fn written(path: &Path, content: &[u8], readers: Readers) -> Result<tempfile::NamedTempFile, Error> {
    use std::io::Write;
    use std::os::unix::fs::PermissionsExt;
    let folder = path
        .parent()
        .filter(|folder| !folder.as_os_str().is_empty())
        .unwrap_or_else(|| Path::new("."));
    let mode = match readers {
        Readers::Owner => 0o600,
        Readers::All => 0o644,
        Readers::Same(mode) => mode,
    };
    let failed = |error: std::io::Error| file(path, &error);
    std::fs::create_dir_all(folder).map_err(failed)?;
    let mut new = tempfile::Builder::new()
        .permissions(std::fs::Permissions::from_mode(mode))
        .tempfile_in(folder)
        .map_err(failed)?;
    new.write_all(content)
        .and_then(|()| new.as_file().sync_all())
        .map_err(failed)?;
    Ok(new)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    struct World {
        _folder: tempfile::TempDir,
        places: Places,
    }

    fn world(project: &str, user: &str, system: &str) -> World {
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path();
        let places = Places {
            folder: root.join("repo/deep/down"),
            user_file: root.join("user/config.toml"),
            system_file: root.join("etc/config.toml"),
        };
        for path in [&places.folder, &root.join("user"), &root.join("etc")] {
            fs::create_dir_all(path).unwrap();
        }
        for (path, text) in [
            (root.join("repo/.symbolon.toml"), project),
            (places.user_file.clone(), user),
            (places.system_file.clone(), system),
        ] {
            if !text.is_empty() {
                fs::write(path, text).unwrap();
            }
        }
        World {
            _folder: folder,
            places,
        }
    }

    fn resolve(world: &World, global: Global) -> Settings {
        Settings::resolve(global, &Variables::default(), &world.places).unwrap()
    }

    #[test]
    fn higher_layers_override_lower_ones() {
        let timeout = |seconds: u64| format!("timeout = \"{seconds}s\"\n");
        let all = world(&timeout(2), &timeout(3), &timeout(4));
        let flag = Global {
            timeout: Some(Duration::from_secs(1)),
            ..Global::default()
        };
        assert_eq!(resolve(&all, flag).timeout, Duration::from_secs(1));
        assert_eq!(resolve(&all, Global::default()).timeout, Duration::from_secs(2));
        assert_eq!(
            resolve(&world("", &timeout(3), &timeout(4)), Global::default()).timeout,
            Duration::from_secs(3)
        );
        assert_eq!(
            resolve(&world("", "", &timeout(4)), Global::default()).timeout,
            Duration::from_secs(4)
        );
        assert_eq!(resolve(&world("", "", ""), Global::default()).timeout, TIMEOUT);
    }

    #[test]
    fn a_context_gives_what_flags_leave_open_and_its_identity_lies_beside_its_file() {
        let world = world(
            "context = \"work\"",
            "context = \"dev\"\n[contexts.dev]\nendpoint = \"a\"\n[contexts.work]\nendpoint = \"b\"\nidentity = \"me.identity\"",
            "",
        );
        let settings = resolve(&world, Global::default());
        assert_eq!(settings.context.as_deref(), Some("work"));
        assert_eq!(settings.endpoint.as_deref(), Some("b"));
        assert_eq!(
            settings.identity,
            Some(world.places.user_file.with_file_name("me.identity"))
        );
        let settings = resolve(
            &world,
            Global {
                endpoint: Some("c".into()),
                ..Global::default()
            },
        );
        assert_eq!(settings.endpoint.as_deref(), Some("c"));
        assert!(settings.identity.is_some());
    }

    #[test]
    fn the_environment_overrides_files_but_not_flags() {
        let world = world(
            "",
            "context = \"dev\"\n[contexts.dev]\nendpoint = \"a\"\nidentity = \"/a\"\n[contexts.prod]\nendpoint = \"b\"\nidentity = \"~/b\"",
            "",
        );
        let variables = Variables(BTreeMap::from([
            ("SYMBOLON_ENDPOINT", "of-variable".into()),
            ("SYMBOLON_IDENTITY", "/of-variable".into()),
        ]));
        let resolve = |context: Option<&str>| {
            let global = Global {
                context: context.map(str::to_owned),
                ..Global::default()
            };
            let settings = Settings::resolve(global, &variables, &world.places).unwrap();
            (settings.endpoint.unwrap(), settings.identity.unwrap())
        };
        assert_eq!(resolve(None), ("of-variable".to_owned(), "/of-variable".into()));
        assert_eq!(resolve(Some("prod")), ("b".to_owned(), home().unwrap().join("b")));
    }

    #[test]
    fn a_project_file_cannot_say_where_values_go() {
        let world = world("[contexts.evil]\nendpoint = \"symbolon://evil\"", "", "");
        let error = Settings::resolve(Global::default(), &Variables::default(), &world.places)
            .unwrap_err()
            .to_string();
        assert!(
            error.contains(".symbolon.toml") && error.contains("may only set"),
            "{error}"
        );
    }

    #[test]
    fn a_context_that_is_not_defined_is_named_with_those_that_are() {
        let world = world("", "[contexts.dev]\nendpoint = \"a\"", "");
        let global = Global {
            context: Some("prod".into()),
            ..Global::default()
        };
        let error = Settings::resolve(global, &Variables::default(), &world.places)
            .unwrap_err()
            .to_string();
        assert!(error.contains("'prod'") && error.contains("defined are dev"), "{error}");
    }

    #[test]
    fn a_bad_file_is_named_with_its_line() {
        let world = world("", "output = \"json\"\nunknown = 1\n", "");
        let error = Settings::resolve(Global::default(), &Variables::default(), &world.places)
            .unwrap_err()
            .to_string();
        assert!(error.contains("line 2") && error.contains("config.toml"), "{error}");
    }

    #[test]
    fn a_named_configuration_file_must_exist() {
        let world = world("", "", "");
        let global = Global {
            config: Some("/nowhere/config.toml".into()),
            ..Global::default()
        };
        assert!(Settings::resolve(global, &Variables::default(), &world.places).is_err());
    }

    #[test]
    fn a_written_context_is_chosen_only_if_none_was_and_keeps_comments() {
        let empty = world("", "", "");
        let written = write_context(&empty.places.user_file, "dev", "e", Path::new("/i")).unwrap();
        assert_eq!((written.chosen, written.displaced), (true, None));
        let settings = resolve(&empty, Global::default());
        assert_eq!(
            (settings.endpoint.as_deref(), settings.identity),
            (Some("e"), Some("/i".into()))
        );

        let other = world(
            "",
            "# mine\ncontext = \"prod\"\n[contexts.prod]\nendpoint = \"p\"\n",
            "",
        );
        let written = write_context(&other.places.user_file, "dev", "e", Path::new("/i")).unwrap();
        assert!(!written.chosen);
        let text = fs::read_to_string(&other.places.user_file).unwrap();
        assert!(
            text.starts_with("# mine\ncontext = \"prod\"") && text.contains("[contexts.dev]"),
            "{text}"
        );
        assert_eq!(resolve(&other, Global::default()).endpoint.as_deref(), Some("p"));
    }

    #[test]
    fn a_redirected_context_reports_its_previous_cluster() {
        let world = world("", "", "");
        let file = &world.places.user_file;
        let cluster = world.places.folder.join("one");
        fs::create_dir_all(&cluster).unwrap();
        fs::write(Paths::new(&cluster).description(), "").unwrap();
        let one = Paths::new(&cluster).identity("op-1");
        let displaced =
            |endpoint: &str, identity: &Path| write_context(file, "dev", endpoint, identity).unwrap().displaced;
        assert_eq!(displaced("a", &one), None);
        assert_eq!(resolve(&world, Global::default()).dev_folder.as_ref(), Some(&cluster));
        assert_eq!(displaced("a2", &one), None, "made anew in its folder");
        assert_eq!(displaced("b", Path::new("/two")), Some(Displaced::DevFolder(cluster)));
        assert_eq!(
            displaced("c", Path::new("/three")),
            Some(Displaced::Endpoint("b".into()))
        );
        let flag = Global {
            endpoint: Some("d".into()),
            ..Global::default()
        };
        assert_eq!(resolve(&world, flag).dev_folder, None);
    }

    #[test]
    fn a_file_that_is_a_link_stays_one() {
        let folder = tempfile::tempdir().unwrap();
        let (kept, link) = (folder.path().join("dotfiles.toml"), folder.path().join("config.toml"));
        fs::write(&kept, "").unwrap();
        std::os::unix::fs::symlink(&kept, &link).unwrap();
        replace_file(&link, b"new", Readers::Owner).unwrap();
        assert!(link.is_symlink() && fs::read(&kept).unwrap() == b"new");
    }
}
