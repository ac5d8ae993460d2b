//! Locates, reads and writes the settings files of MCP clients.

use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use symbolon_cli_common::failure::{Error, local};
use symbolon_cli_common::settings::{Readers, Settings, home, replace_file};
use symbolon_scan::credential_files::{MCP_CONFIGS_IN_HOME, MCP_CONFIGS_IN_PROJECT};

use super::json::Json;
use super::toml::Toml;

/// Returns the environment variables that an MCP client's settings pass to `server`, an MCP server that symbolon
/// starts. Many servers need such settings in addition to an API key.
pub(super) fn server_variables(server: &str) -> Vec<(String, String)> {
    let files = settings_files().unwrap_or_default();
    let entries = files
        .iter()
        .filter_map(|path| read(path).ok())
        .flat_map(|file| file.entries());
    let serve_arguments = ["mcp", "serve", server].map(str::to_owned);
    let mut matching = entries.filter(|entry| entry.command.ends_with(&serve_arguments) && !entry.variables.is_empty());
    matching.next().map(|entry| entry.variables).unwrap_or_default()
}

/// Returns the settings files of MCP clients that exist on this machine, those in the home directory first.
pub(super) fn settings_files() -> Result<Vec<PathBuf>, Error> {
    let current_dir = std::env::current_dir().map_err(|error| local(format!("the current directory: {error}")))?;
    let home = home();
    let in_home = home
        .iter()
        .flat_map(|home| MCP_CONFIGS_IN_HOME.map(|name| home.join(name)));
    let mut paths: Vec<PathBuf> = in_home
        .chain(MCP_CONFIGS_IN_PROJECT.map(|name| current_dir.join(name)))
        .collect();
    let mut seen = BTreeSet::new();
    paths.retain(|path| path.is_file() && seen.insert(path.clone()));
    Ok(paths)
}

/// An MCP client's settings file. Edits change only the entries of MCP servers, and leave the rest as it is.
pub(super) trait Document {
    /// Returns the local MCP servers in this settings file, which the MCP client starts itself.
    fn entries(&self) -> Vec<Entry>;

    /// Returns the remote servers.
    fn remote_servers(&self) -> Vec<RemoteServer>;

    /// Replaces the command of the MCP server at `index` in `entries()`, and removes the given environment variables
    /// from that server.
    fn replace(&mut self, index: usize, command: &[String], removed_variables: &[String]);

    /// Returns the command line of the MCP server `name`, if the server exists. `key` names the table in which the
    /// settings file lists its servers. The command line of a remote server is empty.
    fn command(&self, key: &str, name: &str) -> Option<Vec<String>>;

    /// Adds the server `name`, with its command and environment variables, to the table `key`.
    fn add(&mut self, key: &str, name: &str, command: &[String], variables: &[(String, String)]) -> Result<(), Error>;

    /// Removes the MCP server `name` from the settings file. `key` names the table in which the file lists its servers.
    fn remove(&mut self, key: &str, name: &str);

    /// Returns the text of the file, with all edits applied.
    fn text(&self) -> String;
}

/// An MCP server that an MCP client starts locally, as the client's settings file describes it.
#[derive(PartialEq)]
pub(super) struct Entry {
    pub(super) name: String,
    pub(super) command: Vec<String>,
    pub(super) variables: Vec<(String, String)>,
    /// The server's working directory, if the settings name one.
    pub(super) working_directory: Option<String>,
}

impl Entry {
    /// Returns an MCP server's environment variables with each `${NAME}` expanded, as the MCP client would pass them.
    pub(super) fn expand_references(variables: &[(String, String)]) -> Vec<(String, String)> {
        variables
            .iter()
            .map(|(name, value)| (name.clone(), expand_references(value)))
            .collect()
    }
}

/// Expands references such as `${NAME}` in `value` from this process's environment. References that only the MCP client
/// can resolve stay unchanged.
fn expand_references(value: &str) -> String {
    let lookup = |name: &str| std::env::var(name.trim_start_matches("env:")).ok();
    if let Some(expansion) = value
        .strip_prefix('$')
        .filter(|name| !name.starts_with('{'))
        .and_then(lookup)
    {
        return expansion;
    }
    let (mut text, mut rest) = (String::new(), value);
    while let Some((before, after)) = rest.split_once("${") {
        let Some((name, remainder)) = after.split_once('}') else {
            break;
        };
        let (name, default) = name
            .split_once(":-")
            .map_or((name, None), |(name, default)| (name, Some(default)));
        text.push_str(before);
        match lookup(name).or_else(|| default.map(str::to_owned)) {
            Some(expansion) => text.push_str(&expansion),
            None => text.push_str(&format!("${{{name}}}")),
        }
        rest = remainder;
    }
    text + rest
}

/// An MCP server that an MCP client reaches over HTTP, as the client's settings file describes it.
pub(super) struct RemoteServer {
    pub(super) name: String,
    pub(super) url: String,
    /// The HTTP headers that the client sends to the server, which may contain credentials.
    pub(super) headers: Vec<(String, String)>,
}

pub(super) fn read(path: &Path) -> Result<Box<dyn Document>, Error> {
    parse_document(path, &symbolon_settings::text::read(path)?)
}

/// Reads a client's settings file. Returns an empty document if the file is missing or empty, as it may be before the
/// client's first server is added.
pub(super) fn read_or_new(path: &Path) -> Result<Box<dyn Document>, Error> {
    match path.exists() {
        true => read(path),
        false => parse_document(path, ""),
    }
}

fn parse_document(path: &Path, text: &str) -> Result<Box<dyn Document>, Error> {
    // The parsers' messages could quote a key.
    let syntax_error = |format: &str, offset: usize| {
        let line = text.get(..offset).unwrap_or_default().matches('\n').count() + 1;
        local(format!("{} is not valid {format}: line {line}", path.display())).next("correct it, or name other files")
    };
    if path.extension().is_some_and(|extension| extension == "toml") {
        return match Toml::parse(text) {
            Ok(toml) => Ok(Box::new(toml)),
            Err(offset) => Err(syntax_error("TOML", offset)),
        };
    }
    match Json::parse(if text.trim().is_empty() { "{\n}\n" } else { text }) {
        Ok(json) => Ok(Box::new(json)),
        Err(offset) => Err(syntax_error("JSON", offset)),
    }
}

/// The byte-order mark of UTF-8.
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// Replaces an MCP client's settings file, and preserves its permissions and its byte-order mark.
pub(super) fn write(path: &Path, text: &str) -> Result<(), Error> {
    let mode = std::fs::metadata(path).map(|metadata| metadata.permissions().mode() & 0o777);
    let readers = mode.map_or(Readers::Owner, Readers::Same);
    let has_mark = std::fs::read(path).is_ok_and(|old_bytes| old_bytes.starts_with(BYTE_ORDER_MARK));
    let mark = if has_mark { BYTE_ORDER_MARK } else { b"" };
    replace_file(path, &[mark, text.as_bytes()].concat(), readers)
}

/// Returns whether an MCP client's settings file belongs to a project, so that other people may use it too.
pub(super) fn is_shared(path: &Path) -> bool {
    let Ok(path) = std::path::absolute(path) else {
        return false;
    };
    let is_in_home = home().is_some_and(|home| MCP_CONFIGS_IN_HOME.iter().any(|name| home.join(name) == path));
    !is_in_home && MCP_CONFIGS_IN_PROJECT.iter().any(|name| path.ends_with(name))
}

/// Returns the `symbolon mcp serve` command to write into an MCP client's `settings_file` for `server`.
///
/// In a project's file, the command has no absolute paths, because it must work on other machines too. In other files
/// it has them: GUI clients may have no `PATH`, and other clients pass on too few variables to find a configuration in
/// an unusual place.
pub(super) fn serve_command(settings_file: &Path, server: &str, settings: &Settings) -> Result<Vec<String>, Error> {
    let mut command = vec!["symbolon".to_owned()];
    if !is_shared(settings_file) {
        let program = std::env::current_exe().map_err(|error| local(format!("cannot locate symbolon: {error}")))?;
        command = vec![program.display().to_string()];
        let default_config = home().map(|home| home.join(".config/symbolon/config.toml"));
        if default_config.as_ref() != Some(&settings.user_file) {
            command.extend(["--config".to_owned(), settings.user_file.display().to_string()]);
        }
    }
    command.extend(["mcp", "serve", server].map(str::to_owned));
    Ok(command)
}

/// Returns whether this command starts a server through `symbolon mcp serve`.
pub(super) fn is_serve_command(command: &[String]) -> bool {
    matches!(command, [_, .., mcp, serve, _] if mcp == "mcp" && serve == "serve")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_comes_and_goes_and_the_rest_stays() {
        let folder = tempfile::tempdir().unwrap();
        for (name, key, text) in [
            (
                "mcp.json",
                "servers",
                "{\n  // mine\n  \"servers\": {\n    \"other\": {\"url\": \"https://x\"}\n  },\n  \"n\": 1.0\n}\n",
            ),
            ("new.json", "mcpServers", ""),
            (
                "config.toml",
                "mcp_servers",
                "model = \"x\" # mine\n\n[mcp_servers.other]\ncommand = \"npx\"\n",
            ),
        ] {
            let path = folder.path().join(name);
            std::fs::write(&path, text).unwrap();
            let mut document = read_or_new(&path).unwrap();
            let command = ["symbolon", "mcp", "serve", "github"].map(str::to_owned);
            document.add(key, "github", &command, &[]).unwrap();
            std::fs::write(&path, document.text()).unwrap();
            let mut document = read_or_new(&path).unwrap();
            assert_eq!(document.command(key, "github").unwrap(), command, "{}", document.text());
            document.remove(key, "github");
            if !text.is_empty() {
                assert_eq!(document.text(), text);
            }
        }
    }
    #[test]
    fn an_error_names_the_line_and_quotes_no_key() {
        let folder = tempfile::tempdir().unwrap();
        for (name, text) in [
            ("mcp.json", "{\n\"K\": hunter2 }"),
            ("config.toml", "[a]\nK = hunter2\n"),
        ] {
            let path = folder.path().join(name);
            std::fs::write(&path, text).unwrap();
            let Err(error) = read(&path) else {
                panic!("{name} is valid")
            };
            assert!(
                error.message.contains("line 2") && !error.message.contains("hunter2"),
                "{error}"
            );
        }
    }
}
