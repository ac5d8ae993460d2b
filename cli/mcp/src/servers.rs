//! The user's MCP servers: `mcp.toml` beside the configuration, which no command of `symbolon run` can see or change.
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
use super::rules::{Rules, Texts};

/// How a server is started.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Server {
    /// The context of the cluster that has its keys, if one was chosen.
    #[serde(default)]
    pub(super) context: Option<String>,
    /// The folder of the server's program, where only a shell's `PATH` names it: clients with windows have another.
    #[serde(default)]
    pub(super) path: Option<String>,
    /// What follows `symbolon run`: options, `--`, and the server's command.
    pub(super) run: Vec<String>,
    /// The tools that its clients may use; all, if there are no rules.
    #[serde(default)]
    pub(super) tools: Option<Rules>,
    /// Whether new and changed tools wait for a review. Only the user changes this, by hand.
    #[serde(default = "yes")]
    pub(super) review: bool,
}

fn yes() -> bool {
    true
}

impl Server {
    /// The server's own command.
    pub(super) fn command(&self) -> &[String] {
        let after = self.run.iter().position(|word| word == "--").map_or(0, |at| at + 1);
        self.run.get(after..).unwrap_or_default()
    }
}

/// The folder in which a shell finds the program of these words, unless each `PATH` has it.
pub(super) fn folder_of(command: &[String]) -> Option<String> {
    const USUAL: [&str; 7] = [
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
    let first = match script {
        Some(script) => script.split(' ').next()?,
        None => command.get(program(command)?.0)?,
    };
    let folders = std::env::var_os("PATH")?;
    let mut folders = std::env::split_paths(&folders).filter(|_| !first.contains('/'));
    let found = folders
        .find(|folder| folder.join(first).is_file())?
        .display()
        .to_string();
    (!USUAL.contains(&found.as_str())).then_some(found)
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct Servers {
    servers: BTreeMap<String, Server>,
}

fn place(user_file: &Path) -> PathBuf {
    user_file.with_file_name(MCP_SERVERS)
}

/// All servers, by name.
pub(super) fn all(user_file: &Path) -> Result<BTreeMap<String, Server>, Error> {
    let found: Servers = read(Some(&place(user_file)), &mut Vec::new(), false)?;
    Ok(found.servers)
}

/// The server of this name.
pub(super) fn one(user_file: &Path, name: &str) -> Result<Server, Error> {
    let mut all = all(user_file)?;
    all.remove(name).ok_or_else(|| {
        let known: Vec<&str> = all.keys().map(String::as_str).collect();
        let why = match known.is_empty() {
            true => "there is none yet".to_owned(),
            false => format!("there are {}", known.join(", ")),
        };
        Error::new(Code::NotFound, format!("there is no MCP server '{name}'"))
            .because(why)
            .next("symbolon mcp add NAME --proxy API=PATH -- CMD")
    })
}

/// Checks a server's name, which clients' settings, paths and messages repeat.
pub(super) fn check_name(name: &str) -> Result<(), Error> {
    let letter = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    match name.bytes().all(letter) && name.starts_with(|first: char| first.is_ascii_alphanumeric()) {
        true => Ok(()),
        false => Err(usage(format!(
            "'{}' is no name for a server: letters, digits, '-', '_' and '.'",
            symbolon_cli_common::output::printable(name)
        ))),
    }
}

/// Adds or replaces servers, or removes those that are `None`, and keeps the rest of the file, comments included.
pub(super) fn change(user_file: &Path, changes: &BTreeMap<String, Option<Server>>) -> Result<(), Error> {
    let place = place(user_file);
    let text = match place.exists() {
        true => symbolon_settings::text::read(&place)?,
        false => String::new(),
    };
    let wrong = |why: &dyn std::fmt::Display| local(format!("{}: {why}", place.display()));
    let known = all(user_file)?;
    let mut document: toml_edit::DocumentMut = text.parse().map_err(|error| wrong(&error))?;
    let servers = document.entry("servers").or_insert_with(|| {
        let mut table = toml_edit::Table::new();
        table.set_implicit(true);
        table.into()
    });
    let servers = servers
        .as_table_mut()
        .ok_or_else(|| wrong(&"'servers' is not a table"))?;
    for (name, server) in changes {
        let Some(server) = server else {
            servers.remove(name);
            continue;
        };
        let entry = servers.entry(name).or_insert_with(|| toml_edit::Table::new().into());
        let entry = entry
            .as_table_like_mut()
            .ok_or_else(|| wrong(&format!("'{name}' is not a table")))?;
        let before = known.get(name);
        if before.is_none_or(|before| before.context != server.context) {
            match &server.context {
                Some(context) => entry.insert("context", toml_edit::value(context)),
                None => entry.remove("context"),
            };
        }
        if before.is_none_or(|before| before.path != server.path) {
            match &server.path {
                Some(path) => entry.insert("path", toml_edit::value(path)),
                None => entry.remove("path"),
            };
        }
        if before.is_none_or(|before| before.run != server.run) {
            entry.insert("run", toml_edit::value(server.run.iter().collect::<toml_edit::Array>()));
        }
        let Some(rules) = &server.tools else {
            entry.remove("tools");
            continue;
        };
        let tools = entry.entry("tools").or_insert(toml_edit::Table::new().into());
        let tools = tools
            .as_table_like_mut()
            .ok_or_else(|| wrong(&format!("the tools of '{name}' are not a table")))?;
        let before = before.and_then(|before| before.tools.as_ref());
        for gone in before.iter().flat_map(|before| before.0.keys()) {
            if !rules.0.contains_key(gone) {
                tools.remove(gone);
            }
        }
        for (tool, wanted) in &rules.0 {
            if before.and_then(|before| before.0.get(tool)) != Some(wanted) {
                tools.insert(tool, written(wanted));
            }
        }
    }
    replace_file(&place, document.to_string().as_bytes(), Readers::Owner)
}

/// A rule as people write it, in one line.
fn written(wanted: &BTreeMap<String, Texts>) -> toml_edit::Item {
    let wanted = wanted.iter().map(|(argument, texts)| {
        let text: toml_edit::Value = match texts.0.as_slice() {
            [one] => one.into(),
            all => toml_edit::Value::Array(all.iter().collect()),
        };
        (argument, text)
    });
    toml_edit::value(wanted.collect::<toml_edit::InlineTable>())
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
        change(
            &user_file,
            &BTreeMap::from([("github".to_owned(), Some(server.clone()))]),
        )
        .unwrap();
        assert_eq!(one(&user_file, "github").unwrap(), server);
        assert_eq!(server.command(), ["npx", "it's \"x\""]);
        change(&user_file, &BTreeMap::from([("github".to_owned(), None)])).unwrap();
        assert_eq!(std::fs::read_to_string(folder.path().join(MCP_SERVERS)).unwrap(), text);
        let error = one(&user_file, "github").unwrap_err();
        assert!(error.to_string().contains("there are git"), "{error}");
    }

    #[test]
    fn comments_beside_rules_stay() {
        let folder = tempfile::tempdir().unwrap();
        let user_file = folder.path().join("config.toml");
        let text = "[servers.git]\nrun = ['--', 'x']\n\n[servers.git.tools]\n# only ours\nlog = { repo = 'a' } # mine\nadd = {}\n";
        std::fs::write(folder.path().join(MCP_SERVERS), text).unwrap();
        let mut server = one(&user_file, "git").unwrap();
        let rules = server.tools.as_mut().unwrap();
        rules.0.remove("add");
        rules.0.insert("show".to_owned(), BTreeMap::new());
        change(&user_file, &BTreeMap::from([("git".to_owned(), Some(server))])).unwrap();
        let changed = text.replace("add = {}", "show = {}");
        assert_eq!(
            std::fs::read_to_string(folder.path().join(MCP_SERVERS)).unwrap(),
            changed
        );
    }

    #[test]
    fn a_name_fits_into_settings_and_paths() {
        for bad in ["", "-x", "a b", "a/b", "é"] {
            assert!(check_name(bad).is_err(), "{bad}");
        }
        check_name("GitHub_2.0-eu").unwrap();
    }
}
