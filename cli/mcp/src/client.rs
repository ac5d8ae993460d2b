//! MCP clients: where their settings are, and how those are read and written.

use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use symbolon_cli_common::failure::{Error, local};
use symbolon_cli_common::settings::{Readers, Settings, home, replace_file};
use symbolon_scan::known_places::{IN_HOMES, IN_PROJECTS};

use super::json::Json;
use super::toml::Toml;

/// The variables that a client's settings give a server of ours: many need more than a key.
pub(super) fn variables_of(server: &str) -> Vec<(String, String)> {
    let files = files().unwrap_or_default();
    let entries = files
        .iter()
        .filter_map(|path| read(path).ok())
        .flat_map(|file| file.entries());
    let own = ["mcp", "serve", server].map(str::to_owned);
    let mut found = entries.filter(|entry| entry.command.ends_with(&own) && !entry.variables.is_empty());
    found.next().map(|entry| entry.variables).unwrap_or_default()
}

/// The files of clients that exist on this machine, the user's own first.
pub(super) fn files() -> Result<Vec<PathBuf>, Error> {
    let here = std::env::current_dir().map_err(|error| local(format!("the current folder: {error}")))?;
    let home = home();
    let in_home = home.iter().flat_map(|home| IN_HOMES.map(|name| home.join(name)));
    let mut found: Vec<PathBuf> = in_home.chain(IN_PROJECTS.map(|name| here.join(name))).collect();
    let mut seen = BTreeSet::new();
    found.retain(|path| path.is_file() && seen.insert(path.clone()));
    Ok(found)
}

/// A client's settings, of which only the servers' own entries change.
pub(super) trait Document {
    /// The servers that the client starts itself.
    fn entries(&self) -> Vec<Entry>;

    /// The servers that run elsewhere.
    fn remote(&self) -> Vec<Remote>;

    /// Lets an entry, by its place among all, start this command, without these variables.
    fn replace(&mut self, at: usize, command: &[String], taken: &[String]);

    /// The command of a server under this key, if there is one of this name; empty for a server elsewhere.
    fn command(&self, key: &str, name: &str) -> Option<Vec<String>>;

    /// Adds a server under this key, with these variables.
    fn add(&mut self, key: &str, name: &str, command: &[String], variables: &[(String, String)]) -> Result<(), Error>;

    /// Removes a server under this key.
    fn remove(&mut self, key: &str, name: &str);

    fn text(&self) -> String;
}

/// A server that a client starts.
#[derive(PartialEq)]
pub(super) struct Entry {
    pub(super) name: String,
    pub(super) command: Vec<String>,
    pub(super) variables: Vec<(String, String)>,
    /// Where it starts, if its settings say so.
    pub(super) folder: Option<String>,
}

impl Entry {
    /// These variables as the client gives them, with values of its own in place of `${NAME}`.
    pub(super) fn completed(variables: &[(String, String)]) -> Vec<(String, String)> {
        variables
            .iter()
            .map(|(name, value)| (name.clone(), completed(value)))
            .collect()
    }
}

/// A value with our own variables in place of references; what only the client knows stays as it is.
fn completed(value: &str) -> String {
    let known = |name: &str| std::env::var(name.trim_start_matches("env:")).ok();
    if let Some(found) = value
        .strip_prefix('$')
        .filter(|name| !name.starts_with('{'))
        .and_then(known)
    {
        return found;
    }
    let (mut text, mut rest) = (String::new(), value);
    while let Some((before, after)) = rest.split_once("${") {
        let Some((name, behind)) = after.split_once('}') else {
            break;
        };
        let (name, default) = name
            .split_once(":-")
            .map_or((name, None), |(name, default)| (name, Some(default)));
        text.push_str(before);
        match known(name).or_else(|| default.map(str::to_owned)) {
            Some(found) => text.push_str(&found),
            None => text.push_str(&format!("${{{name}}}")),
        }
        rest = behind;
    }
    text + rest
}

/// A server elsewhere.
pub(super) struct Remote {
    pub(super) name: String,
    pub(super) url: String,
    /// Fields of its requests, in which logins are.
    pub(super) fields: Vec<(String, String)>,
}

pub(super) fn read(path: &Path) -> Result<Box<dyn Document>, Error> {
    of_text(path, &symbolon_settings::text::read(path)?)
}

/// Reads settings that may be missing or empty, as before a client's first server.
pub(super) fn read_or_new(path: &Path) -> Result<Box<dyn Document>, Error> {
    match path.exists() {
        true => read(path),
        false => of_text(path, ""),
    }
}

fn of_text(path: &Path, text: &str) -> Result<Box<dyn Document>, Error> {
    // The parsers' messages could quote a key.
    let wrong = |format: &str, at: usize| {
        let line = text.get(..at).unwrap_or_default().matches('\n').count() + 1;
        local(format!("{} is no valid {format}: line {line}", path.display())).next("correct it, or name other files")
    };
    if path.extension().is_some_and(|extension| extension == "toml") {
        return match Toml::parse(text) {
            Ok(toml) => Ok(Box::new(toml)),
            Err(at) => Err(wrong("TOML", at)),
        };
    }
    match Json::parse(if text.trim().is_empty() { "{\n}\n" } else { text }) {
        Ok(json) => Ok(Box::new(json)),
        Err(at) => Err(wrong("JSON", at)),
    }
}

/// The byte-order mark of UTF-8.
const MARK: &[u8] = b"\xef\xbb\xbf";

/// Replaces a client's file, which keeps its readers and its byte-order mark.
pub(super) fn write(path: &Path, text: &str) -> Result<(), Error> {
    let now = std::fs::metadata(path).map(|now| now.permissions().mode() & 0o777);
    let readers = now.map_or(Readers::Owner, Readers::Same);
    let has_mark = std::fs::read(path).is_ok_and(|before| before.starts_with(MARK));
    let mark = if has_mark { MARK } else { b"" };
    replace_file(path, &[mark, text.as_bytes()].concat(), readers)
}

/// Whether a file is that of a project, which may have other users.
pub(super) fn is_shared(path: &Path) -> bool {
    let Ok(path) = std::path::absolute(path) else {
        return false;
    };
    let is_own = home().is_some_and(|home| IN_HOMES.iter().any(|name| home.join(name) == path));
    !is_own && IN_PROJECTS.iter().any(|name| path.ends_with(name))
}

/// How a client with this file starts a server of ours. Projects are for other machines too. Clients with windows may have no
/// `PATH`, and others pass on few variables, so that a configuration in an unusual place is named.
pub(super) fn command(place: &Path, server: &str, settings: &Settings) -> Result<Vec<String>, Error> {
    let mut command = vec!["symbolon".to_owned()];
    if !is_shared(place) {
        let program = std::env::current_exe().map_err(|error| local(format!("this program's own path: {error}")))?;
        command = vec![program.display().to_string()];
        let usual = home().map(|home| home.join(".config/symbolon/config.toml"));
        if usual.as_ref() != Some(&settings.user_file) {
            command.extend(["--config".to_owned(), settings.user_file.display().to_string()]);
        }
    }
    command.extend(["mcp", "serve", server].map(str::to_owned));
    Ok(command)
}

/// Whether a client starts a server of ours with this command.
pub(super) fn is_ours(command: &[String]) -> bool {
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
