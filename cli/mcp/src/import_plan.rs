//! Plans the import of a server from a client's settings: where its keys are stored, and how symbolon starts it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::PathBuf;

use symbolon_cli_common::bulk_write::{Change, ImportItem, compare};
use symbolon_cli_common::failure::Error;
use symbolon_cli_common::names;
use symbolon_cli_common::output::say;
use symbolon_cli_common::session::secret_path;
use symbolon_cli_common::settings::Settings;
use symbolon_client::Client;
use symbolon_proxy::apis::Apis;
use symbolon_proxy::host::{HTTPS_PORT, Target};
use symbolon_settings::text::{shell_join, shell_quote};
use symbolon_wire::path::Path;
use zeroize::Zeroizing;

use super::client::Entry;
use super::keys::{self, KeyDelivery};
use super::package::{self, Package, without_version};
use super::serve::{is_container, parse_run_arguments};
use super::servers::{self, Server};

/// The host names that refer to this machine.
const LOCAL_HOSTS: [&str; 2] = ["localhost", "127.0.0.1"];

/// An API key or password found in the settings of an MCP client.
pub(super) struct Key {
    pub(super) variable: String,
    pub(super) value: Zeroizing<String>,
    pub(super) delivery: KeyDelivery,
    /// The position of the API key in the MCP server's command line, if it appears there: the index of the argument,
    /// and the byte range within that argument.
    pub(super) argument_position: Option<(usize, Range<usize>)>,
    pub(super) path: Path,
}

impl Key {
    /// Returns the path of the secret from which the already registered MCP server `server` gets this API key, if it
    /// does.
    fn registered_path(&self, server: &Server) -> Option<Path> {
        let name = match &self.delivery {
            KeyDelivery::Proxy(api) => api,
            KeyDelivery::Variable => &self.variable,
        };
        let mut words = server.run.iter();
        let path = words.find_map(|word| word.strip_prefix(name.as_str())?.strip_prefix('='))?;
        secret_path(path).ok()
    }
}

/// An MCP server whose API keys and passwords will be moved from an MCP client's settings file into the cluster.
pub(super) struct ServerToImport {
    pub(super) file: PathBuf,
    /// The server's entry in the MCP client's settings file.
    pub(super) entry: Entry,
    /// The name under which symbolon registers the server.
    pub(super) name: String,
    /// The server's original name, if the import renamed it. The server inherits the tool rules of the registered
    /// server with the original name.
    pub(super) original_name: Option<String>,
    pub(super) keys: Vec<Key>,
}

/// Renames each imported MCP server whose name this user has already registered with different API keys, for example in
/// another project. Otherwise the existing server would get the new keys.
pub(super) async fn rename_on_conflict(
    client: &Client,
    folder: &Path,
    servers: &mut [ServerToImport],
    registered: &BTreeMap<String, Server>,
) -> Result<(), Error> {
    for index in 0..servers.len() {
        let (earlier, rest) = servers.split_at_mut(index);
        let Some((imported, later)) = rest.split_first_mut() else {
            break;
        };
        let name = imported.name.clone();
        for number in 2.. {
            let others = earlier.iter().chain(later.iter());
            let is_free = !others
                .clone()
                .any(|other| other.name == imported.name && !other.is_same(imported));
            let has_same_keys = match registered.get(&imported.name) {
                Some(server) => !has_conflicting_values(client, imported, Some(server)).await?,
                None => true,
            };
            if is_free && has_same_keys {
                // Keep the paths from which the registered server reads its keys.
                for key in imported.keys.iter_mut() {
                    if let Some(path) = registered
                        .get(&imported.name)
                        .and_then(|server| key.registered_path(server))
                    {
                        key.path = path;
                    }
                }
                break;
            }
            imported.name = format!("{name}-{number}");
            imported.assign_paths(folder, 1)?;
        }
        if imported.name != name {
            say(&format!(
                "{}: {name} is {} here, because another server {name} has other keys. It gets the same limits. If its key was \
                 only replaced, store that with symbolon put instead (symbolon mcp list names the path)",
                imported.file.display(),
                imported.name
            ));
            imported.original_name = Some(name);
        }
    }
    Ok(())
}

/// Returns whether the cluster already holds different values for the API keys of `imported`. Checks the secret paths
/// that the registered `server` uses, or else the paths to which the import would write.
async fn has_conflicting_values(
    client: &Client,
    imported: &ServerToImport,
    server: Option<&Server>,
) -> Result<bool, Error> {
    let items: Vec<ImportItem> = imported
        .keys
        .iter()
        .map(|key| {
            let registered_path = server.and_then(|server| key.registered_path(server));
            ImportItem::new(
                registered_path.unwrap_or_else(|| key.path.clone()),
                key.value.as_bytes(),
            )
        })
        .collect();
    let changes = compare(client, &items).await?;
    Ok(changes.iter().any(|change| matches!(change, Change::Changed { .. })))
}

/// Chooses a separate folder of secrets for each new MCP server whose default folder already holds a colleague's API
/// keys. Otherwise those keys would be replaced, and the colleague's agents would act as this user.
pub(super) async fn choose_free_folders(
    client: &Client,
    folder: &Path,
    servers: &mut [ServerToImport],
    registered: &BTreeMap<String, Server>,
) -> Result<(), Error> {
    for imported in servers
        .iter_mut()
        .filter(|imported| !registered.contains_key(&imported.name))
    {
        for number in 1.. {
            imported.assign_paths(folder, number)?;
            if !has_conflicting_values(client, imported, None).await? {
                break;
            }
            if let (1, Some(key)) = (number, imported.keys.first()) {
                say(&format!(
                    "{} holds another key, perhaps a colleague's, and is not overwritten",
                    key.path
                ));
            }
        }
    }
    Ok(())
}

/// Finds the API keys and passwords in an MCP server's variables and arguments. Their secret paths are assigned later,
/// once the server has a name.
pub(super) fn find_keys(entry: &Entry, apis: &Apis, folder: &Path) -> Vec<Key> {
    let key = |variable: &str, value: &str, delivery, word| Key {
        variable: variable.to_owned(),
        value: Zeroizing::new(value.to_owned()),
        delivery,
        argument_position: word,
        path: folder.clone(),
    };
    let mut found_keys = Vec::new();
    for (name, value) in &entry.variables {
        match keys::delivery(name, value, apis) {
            None => {}
            // The proxy does not reach into containers, and the key of a self-hosted GitLab is not for gitlab.com.
            Some(KeyDelivery::Proxy(api))
                if is_container(&entry.command)
                    || has_custom_host(&api, name, entry, apis)
                    || found_keys.iter().any(|other: &Key| {
                        other.delivery == KeyDelivery::Proxy(api.clone()) && *other.value != *value
                    }) =>
            {
                found_keys.push(key(name, value, KeyDelivery::Variable, None))
            }
            Some(delivery) => found_keys.push(key(name, value, delivery, None)),
        }
    }
    for (index, [previous, word]) in entry.command.array_windows().enumerate() {
        for mut in_word in keys::find_in_argument(previous, word, apis) {
            while entry.variables.iter().any(|(name, _)| *name == in_word.variable)
                || found_keys.iter().any(|key: &Key| key.variable == in_word.variable)
            {
                in_word.variable.push_str("_2");
            }
            let value = word.get(in_word.range.clone()).unwrap_or_default();
            let word = Some((index + 1, in_word.range));
            found_keys.push(key(&in_word.variable, value, KeyDelivery::Variable, word));
        }
    }
    found_keys
}

/// Returns whether `word`, a command-line argument of an MCP server, still works if the MCP client no longer expands
/// `${NAME}` in it. Uses of the server's own environment variables keep working, because shells and servers such as
/// `mcp-remote` expand them.
pub(super) fn works_without_client_expansion(entry: &Entry, word: &str) -> bool {
    let is_shell = package::program(&entry.command).is_some_and(|(_, program)| program.ends_with("sh"));
    let is_variable = |after: &str| after.starts_with(|first: char| first.is_ascii_uppercase());
    if word.contains("{env:") || word.contains("{file:") || !is_shell && word.split('$').skip(1).any(is_variable) {
        return false;
    }
    let mut references = word
        .split("${")
        .skip(1)
        .map(|rest| rest.split('}').next().unwrap_or_default());
    references.all(|name| entry.variables.iter().any(|(variable, _)| variable == name))
}

/// Returns whether a server's settings name a host that does not belong to `api`, in variables such as `GITLAB_API_URL`
/// or in options such as `--gh-host`. `key` is the name of the variable that holds the API key.
fn has_custom_host(api: &str, key: &str, entry: &Entry, apis: &Apis) -> bool {
    let service = format!("{api}=x").parse().ok().and_then(|spec| apis.find(&spec).ok());
    // Pairs of prefixes of environment variable names that count as the same vendor. Some MCP servers use one setting
    // for several vendors.
    const VENDOR_ALIASES: [[&str; 2]; 3] = [["GITHUB", "GH"], ["GITLAB", "GL"], ["GEMINI", "GOOGLE"]];
    const GENERIC_PREFIXES: [&str; 7] = ["LLM", "AI", "MODEL", "API", "BASE", "CHAT", "EMBEDDING"];
    let vendor = key.split('_').next().unwrap_or_default();
    let applies_to_key = |name: &str| {
        let prefix = name.split('_').next().unwrap_or_default();
        prefix == vendor
            || GENERIC_PREFIXES.contains(&prefix)
            || VENDOR_ALIASES
                .iter()
                .any(|aliases| aliases.contains(&vendor) && aliases.contains(&prefix))
    };
    let is_other_host = |value: &str| {
        let (is_url, rest) = value.split_once("://").map_or((false, value), |(_, rest)| (true, rest));
        let host = rest.split(['/', ':']).next().unwrap_or_default();
        let is_host = is_url || host.contains('.') && !host.contains([' ', '@', ',']) && !host.starts_with(['.', '-']);
        let target = Target::parse(host, HTTPS_PORT).ok().filter(|_| is_host);
        let sites = service.iter().flat_map(|service| &service.sites);
        target.is_some_and(|target| !sites.into_iter().any(|site| site.covers(&target)))
    };
    let is_host_setting = |name: &str| {
        let name = name.to_ascii_lowercase();
        ["host", "url", "domain", "server", "endpoint", "instance"]
            .iter()
            .any(|word| name.ends_with(word))
    };
    let mut variables = entry.variables.iter();
    let mut options = entry.command.array_windows().filter_map(|[option, value]| {
        let joined = value.split_once('=').filter(|(name, _)| name.starts_with('-'));
        joined.or_else(|| option.starts_with('-').then_some((option.as_str(), value.as_str())))
    });
    variables.any(|(name, value)| {
        applies_to_key(name) && (value.contains("://") || is_host_setting(name)) && is_other_host(value)
    }) || options.any(|(name, value)| is_host_setting(name) && is_other_host(value))
}

impl ServerToImport {
    /// Assigns a secret path to each of the server's API keys. The paths are in a folder named after the server, with
    /// `number` as a suffix unless it is 1.
    pub(super) fn assign_paths(&mut self, folder: &Path, number: u32) -> Result<(), Error> {
        let name = match number {
            1 => self.name.to_ascii_lowercase(),
            number => format!("{}-{number}", self.name.to_ascii_lowercase()),
        };
        for key in &mut self.keys {
            key.path = secret_path(&format!("{folder}/{name}/{}", names::secret(&key.variable)))?;
        }
        Ok(())
    }

    /// Returns whether `self` and `other` describe the same MCP server, for example in the settings of two MCP clients.
    fn is_same(&self, other: &Self) -> bool {
        let keys = |server: &Self| -> Vec<(String, String)> {
            let keys = server.keys.iter();
            keys.map(|key| (key.variable.clone(), key.value.to_string())).collect()
        };
        self.entry.command == other.entry.command
            && keys(self) == keys(other)
            && self.remaining_variables() == other.remaining_variables()
    }

    /// Returns the name under which to register this MCP server: its name in the client's settings, with a number
    /// appended if another server has that name. Identical servers with the same API keys share one name, even across
    /// MCP clients.
    pub(super) fn choose_name(&self, servers: &[Self], registered: &BTreeMap<String, Server>) -> String {
        let sanitize = |letter: char| match letter.is_ascii_alphanumeric() || "-_.".contains(letter) {
            true => letter,
            false => '-',
        };
        let name: String = self.entry.name.chars().map(sanitize).collect();
        let name = match name.trim_start_matches(|first: char| !first.is_ascii_alphanumeric()) {
            "" => "server",
            name => name,
        };
        let is_free = |candidate: &String| {
            let other = servers.iter().find(|other| other.name.eq_ignore_ascii_case(candidate));
            let registered_server = || registered.iter().find(|(name, _)| name.eq_ignore_ascii_case(candidate));
            match other {
                Some(other) => other.is_same(self),
                // This happens, for example, if the file was restored from a backup.
                None => registered_server().is_none_or(|(name, server)| {
                    name == candidate && without_version(server.command()) == without_version(&self.command())
                }),
            }
        };
        let numbered = (2..).map(|number: u32| format!("{name}-{number}"));
        let mut names = std::iter::once(name.to_owned()).chain(numbered);
        names.find(is_free).unwrap_or_default()
    }

    /// Returns the server's environment variables that hold no API key, and so stay in the MCP client's settings file.
    /// References such as `${NAME}` in them are expanded.
    pub(super) fn remaining_variables(&self) -> Vec<(String, String)> {
        let is_key = |name: &String| self.keys.iter().any(|key| key.variable == *name);
        let remaining = self.entry.variables.iter().filter(|(name, _)| !is_key(name));
        Entry::expand_references(&remaining.cloned().collect::<Vec<_>>())
    }

    /// Returns the `host:port` addresses on this machine that appear in the MCP server's settings. The server cannot
    /// reach them from its own network namespace.
    fn local_addresses(&self) -> BTreeSet<String> {
        let values = self.entry.variables.iter().map(|(_, value)| value);
        let texts = values.chain(&self.entry.command);
        let addresses = texts.flat_map(|text| {
            LOCAL_HOSTS.into_iter().flat_map(move |host| {
                text.split(host).skip(1).filter_map(move |after| {
                    let after = after.strip_prefix(':')?;
                    let end = after.find(|letter: char| !letter.is_ascii_digit());
                    let port = after.get(..end.unwrap_or(after.len()))?;
                    (!port.is_empty()).then(|| format!("{host}:{port}"))
                })
            })
        });
        // `DB_HOST=localhost` with `DB_PORT=5432`.
        let variables = &self.entry.variables;
        let from_variable_pairs = variables
            .iter()
            .filter(|(_, value)| LOCAL_HOSTS.contains(&value.as_str()))
            .flat_map(|(name, host)| {
                let prefix = name.trim_end_matches(|letter: char| letter != '_');
                let ports = variables.iter().filter(move |(other, port)| {
                    other.strip_prefix(prefix).is_some_and(|rest| rest.ends_with("PORT")) && port.parse::<u16>().is_ok()
                });
                ports.map(move |(_, port)| format!("{host}:{port}"))
            });
        addresses.chain(from_variable_pairs).collect()
    }

    /// Returns the command that starts the server after the import. If its arguments contained API keys, the command is
    /// wrapped in a shell that fills them in from environment variables.
    fn command(&self) -> Vec<String> {
        if self.keys.iter().all(|key| key.argument_position.is_none()) {
            return self.entry.command.clone();
        }
        let words = self.entry.command.iter().enumerate().map(|(index, word)| {
            let (mut quoted, mut offset) = (String::new(), 0);
            let part = |from, to| {
                word.get(from..to)
                    .filter(|part| !part.is_empty())
                    .map(shell_quote)
                    .unwrap_or_default()
            };
            for key in &self.keys {
                if let Some((_, range)) = key
                    .argument_position
                    .as_ref()
                    .filter(|(key_index, _)| *key_index == index)
                {
                    quoted.push_str(&format!("{}\"${}\"", part(offset, range.start), key.variable));
                    offset = range.end;
                }
            }
            match quoted.is_empty() {
                true => shell_quote(word),
                false => quoted + &part(offset, word.len()),
            }
        });
        let script = format!("exec {}", words.collect::<Vec<_>>().join(" "));
        vec!["sh".to_owned(), "-c".to_owned(), script]
    }

    /// Returns the `symbolon mcp add` command that gives the server the real values of its keys instead of
    /// placeholders.
    pub(super) fn add_command_with_values(&self) -> String {
        let mut words = vec![
            "symbolon".to_owned(),
            "mcp".to_owned(),
            "add".to_owned(),
            self.name.clone(),
        ];
        for key in &self.keys {
            words.extend(["--env".to_owned(), format!("{}={}", key.variable, key.path)]);
        }
        words.push("--".to_owned());
        let variables = self.remaining_variables();
        if !variables.is_empty() {
            words.push("env".to_owned());
            words.extend(variables.iter().map(|(name, value)| format!("{name}={value}")));
        }
        words.extend(self.command());
        shell_join(&words)
    }

    /// Builds the server's definition for `mcp.toml`. An already registered server keeps the restrictions that its user
    /// has added.
    pub(super) fn server_definition(&self, settings: &Settings) -> Result<Server, Error> {
        let mut registered = servers::load_all(&settings.user_file)?;
        let existing = registered.remove(&self.name);
        let uses_key =
            |key: &Key, server: &Server| server.run.iter().any(|word| word.ends_with(&format!("={}", key.path)));
        if let Some(existing) = &existing
            && existing.context == settings.context
            && self.keys.iter().all(|key| uses_key(key, existing))
        {
            let mut server = existing.clone();
            // The file may name another version. If it names none, the registered version stays.
            let options = server.run.len() - server.command().len();
            let mut newer = server.clone();
            newer.run.truncate(options);
            newer.run.extend(self.command());
            if Package::of(&newer).is_some_and(|package| package.version.is_some()) {
                server = newer;
            }
            return Ok(server);
        }
        let existing = existing.or_else(|| registered.remove(self.original_name.as_ref()?));
        let mut run = Vec::new();
        let mut apis = BTreeSet::new();
        for key in &self.keys {
            match &key.delivery {
                KeyDelivery::Proxy(api) if apis.insert(api) => {
                    run.extend(["--proxy".to_owned(), format!("{api}={}", key.path)])
                }
                // Several variables for one key: the run sets them all.
                KeyDelivery::Proxy(_) => {}
                KeyDelivery::Variable => run.extend(["--env".to_owned(), format!("{}={}", key.variable, key.path)]),
            }
        }
        if !apis.is_empty() {
            run.extend(
                self.local_addresses()
                    .into_iter()
                    .flat_map(|address| ["--reach".to_owned(), address]),
            );
        }
        run.push("--".to_owned());
        run.extend(self.command());
        let server = Server {
            context: settings.context.clone(),
            path: servers::program_directory(&self.entry.command),
            run,
            review: existing.as_ref().is_none_or(|existing| existing.review),
            tools: existing.and_then(|existing| existing.tools),
        };
        parse_run_arguments(&server).map(|_| server)
    }
}
