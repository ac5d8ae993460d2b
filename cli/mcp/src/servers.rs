//! The user's MCP servers. They are stored in `mcp.toml` next to the configuration, where no command under
//! `symbolon run` can see or change them.
//!
//! ```toml
//! [servers.github]
//! context = "dev"                                      # whose cluster has the keys
//! run = ["--proxy", "github=prod/mcp/github/token", "--", "npx", "-y", "@modelcontextprotocol/server-github"]
//! ```

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::Deserialize;
use symbolon_cli_common::failure::{Error, local, usage};
use symbolon_cli_common::settings::{MCP_SERVERS, Readers, read, replace_file};
use symbolon_wire::Code;

use super::package::program;
use super::rules::{Patterns, Rules};

/// The definition of one MCP server in `mcp.toml`: how it is started, and which tools are allowed.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Server {
    /// The name of the context in the user's configuration that selects the cluster with this server's API keys, if the
    /// user chose one.
    #[serde(default)]
    pub(super) context: Option<String>,
    /// The directory to add to `PATH` so that the server's executable is found, unless it is a standard directory. GUI
    /// clients do not have the `PATH` of the user's shell.
    #[serde(default)]
    pub(super) path: Option<String>,
    /// The arguments of `symbolon run`: options, `--`, and the server's command.
    pub(super) run: Vec<String>,
    /// The rules for the tools that clients may use. `None` allows all tools.
    #[serde(default)]
    pub(super) tools: Option<Rules>,
    /// Whether new and changed tools are blocked until the user reviews them. This setting changes only if the user
    /// edits the file.
    #[serde(default = "yes")]
    pub(super) review: bool,
}

fn yes() -> bool {
    true
}

impl Server {
    /// Returns the command that starts the MCP server itself. It is the part after `--` in the server's arguments for
    /// `symbolon run`.
    pub(super) fn command(&self) -> &[String] {
        let start = self.run.iter().position(|word| word == "--").map_or(0, |at| at + 1);
        self.run.get(start..).unwrap_or_default()
    }
}

/// Returns the directory in which a shell finds the command's program, or `None` if it is a standard directory that
/// every `PATH` has.
pub(super) fn program_directory(command: &[String]) -> Option<String> {
    const STANDARD_DIRECTORIES: [&str; 7] = [
        "/usr/local/sbin",
        "/usr/local/bin",
        "/usr/sbin",
        "/usr/bin",
        "/sbin",
        "/bin",
        "/opt/homebrew/bin",
    ];
    let script = match command {
        [shell, option, script] if shell == "sh" && option == "-c" => script.strip_prefix("exec "),
        _ => None,
    };
    let program_name = match script {
        Some(script) => script.split(' ').next()?,
        None => command.get(program(command)?.0)?,
    };
    let folders = std::env::var_os("PATH")?;
    let mut folders = std::env::split_paths(&folders).filter(|_| !program_name.contains('/'));
    let directory = folders
        .find(|folder| folder.join(program_name).is_file())?
        .display()
        .to_string();
    (!STANDARD_DIRECTORIES.contains(&directory.as_str())).then_some(directory)
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct ServersFile {
    servers: BTreeMap<String, Server>,
}

fn file_path(user_file: &Path) -> PathBuf {
    user_file.with_file_name(MCP_SERVERS)
}

/// Loads all MCP servers that are defined in the user's `mcp.toml`, by name.
pub(super) fn load_all(user_file: &Path) -> Result<BTreeMap<String, Server>, Error> {
    let file: ServersFile = read(Some(&file_path(user_file)), &mut Vec::new(), false)?;
    Ok(file.servers)
}

/// Loads the definition of the MCP server `name` from the user's `mcp.toml`.
pub(super) fn load(user_file: &Path, name: &str) -> Result<Server, Error> {
    let mut servers = load_all(user_file)?;
    servers.remove(name).ok_or_else(|| {
        let names: Vec<&str> = servers.keys().map(String::as_str).collect();
        let reason = match names.is_empty() {
            true => "no servers are configured".to_owned(),
            false => format!("configured servers: {}", names.join(", ")),
        };
        Error::new(Code::NotFound, format!("there is no MCP server '{name}'"))
            .because(reason)
            .next("symbolon mcp add NAME --proxy API=PATH -- CMD")
    })
}

/// Validates an MCP server's name, which appears in MCP clients' settings, in paths and in messages.
pub(super) fn check_name(name: &str) -> Result<(), Error> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    match name.bytes().all(is_allowed) && name.starts_with(|first: char| first.is_ascii_alphanumeric()) {
        true => Ok(()),
        false => Err(usage(format!(
            "'{}' is not a valid server name: use letters, digits, '-', '_' and '.'",
            symbolon_cli_common::output::printable(name)
        ))),
    }
}

/// Adds or replaces servers in `mcp.toml`, and removes those whose change is `None`. Keeps the rest of the file,
/// comments included.
pub(super) fn update(user_file: &Path, changes: &BTreeMap<String, Option<Server>>) -> Result<(), Error> {
    let file_path = file_path(user_file);
    let text = match file_path.exists() {
        true => symbolon_settings::text::read(&file_path)?,
        false => String::new(),
    };
    let file_error = |reason: &dyn std::fmt::Display| local(format!("{}: {reason}", file_path.display()));
    let existing_servers = load_all(user_file)?;
    let mut document: toml_edit::DocumentMut = text.parse().map_err(|error| file_error(&error))?;
    let servers = document.entry("servers").or_insert_with(|| {
        let mut table = toml_edit::Table::new();
        table.set_implicit(true);
        table.into()
    });
    let servers = servers
        .as_table_mut()
        .ok_or_else(|| file_error(&"'servers' is not a table"))?;
    for (name, server) in changes {
        let Some(server) = server else {
            servers.remove(name);
            continue;
        };
        let entry = servers.entry(name).or_insert_with(|| toml_edit::Table::new().into());
        let entry = entry
            .as_table_like_mut()
            .ok_or_else(|| file_error(&format!("'{name}' is not a table")))?;
        let existing = existing_servers.get(name);
        if existing.is_none_or(|existing| existing.context != server.context) {
            match &server.context {
                Some(context) => entry.insert("context", toml_edit::value(context)),
                None => entry.remove("context"),
            };
        }
        if existing.is_none_or(|existing| existing.path != server.path) {
            match &server.path {
                Some(path) => entry.insert("path", toml_edit::value(path)),
                None => entry.remove("path"),
            };
        }
        if existing.is_none_or(|existing| existing.run != server.run) {
            entry.insert("run", toml_edit::value(server.run.iter().collect::<toml_edit::Array>()));
        }
        let Some(rules) = &server.tools else {
            entry.remove("tools");
            continue;
        };
        let tools = entry.entry("tools").or_insert(toml_edit::Table::new().into());
        let tools = tools
            .as_table_like_mut()
            .ok_or_else(|| file_error(&format!("the tools of '{name}' are not a table")))?;
        let before = existing.and_then(|before| before.tools.as_ref());
        for removed in before.iter().flat_map(|old_rules| old_rules.0.keys()) {
            if !rules.0.contains_key(removed) {
                tools.remove(removed);
            }
        }
        for (tool, rule) in &rules.0 {
            if before.and_then(|old_rules| old_rules.0.get(tool)) != Some(rule) {
                tools.insert(tool, rule_to_toml(rule));
            }
        }
    }
    replace_file(&file_path, document.to_string().as_bytes(), Readers::Owner)
}

/// Formats the rule for one MCP tool as an inline TOML table, the way people write it. The rule maps each argument's
/// name to its allowed patterns.
fn rule_to_toml(rule: &BTreeMap<String, Patterns>) -> toml_edit::Item {
    let rule = rule.iter().map(|(argument, texts)| {
        let text: toml_edit::Value = match texts.0.as_slice() {
            [single] => single.into(),
            patterns => toml_edit::Value::Array(patterns.iter().collect()),
        };
        (argument, text)
    });
    toml_edit::value(rule.collect::<toml_edit::InlineTable>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_is_kept_and_the_rest_of_the_file_stays() {
        let folder = tempfile::tempdir().unwrap();
        let user_file = folder.path().join("config.toml");
        let text = "# mine\n[servers.git]\nrun = ['--env', 'A=prod/a', '--', 'mcp-server-git'] # by hand\n";
        std::fs::write(folder.path().join(MCP_SERVERS), text).unwrap();
        let server = Server {
            path: None,
            context: Some("dev".to_owned()),
            run: ["--proxy", "github=prod/github", "--", "npx", "it's \"x\""]
                .map(str::to_owned)
                .to_vec(),
            tools: Some(toml::from_str("'get_*' = {}\ncreate = { owner = ['a', 'b'] }").unwrap()),
            review: true,
        };
        update(
            &user_file,
            &BTreeMap::from([("github".to_owned(), Some(server.clone()))]),
        )
        .unwrap();
        assert_eq!(load(&user_file, "github").unwrap(), server);
        assert_eq!(server.command(), ["npx", "it's \"x\""]);
        update(&user_file, &BTreeMap::from([("github".to_owned(), None)])).unwrap();
        assert_eq!(std::fs::read_to_string(folder.path().join(MCP_SERVERS)).unwrap(), text);
        let error = load(&user_file, "github").unwrap_err();
        assert!(error.to_string().contains("configured servers: git"), "{error}");
    }

    #[test]
    fn comments_beside_rules_stay() {
        let folder = tempfile::tempdir().unwrap();
        let user_file = folder.path().join("config.toml");
        let text = "[servers.git]\nrun = ['--', 'x']\n\n[servers.git.tools]\n# only ours\nlog = { repo = 'a' } # mine\nadd = {}\n";
        std::fs::write(folder.path().join(MCP_SERVERS), text).unwrap();
        let mut server = load(&user_file, "git").unwrap();
        let rules = server.tools.as_mut().unwrap();
        rules.0.remove("add");
        rules.0.insert("show".to_owned(), BTreeMap::new());
        update(&user_file, &BTreeMap::from([("git".to_owned(), Some(server))])).unwrap();
        let changed = text.replace("add = {}", "show = {}");
        assert_eq!(
            std::fs::read_to_string(folder.path().join(MCP_SERVERS)).unwrap(),
            changed
        );
    }

    #[test]
    fn a_name_fits_into_settings_and_paths() {
        for invalid_name in ["", "-x", "a b", "a/b", "é"] {
            assert!(check_name(invalid_name).is_err(), "{invalid_name}");
        }
        check_name("GitHub_2.0-eu").unwrap();
    }
}
