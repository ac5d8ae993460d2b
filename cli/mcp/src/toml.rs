//! Reads and edits client settings in TOML, which Codex uses.

use symbolon_cli_common::failure::{Error, local};
use toml_edit::{Array, DocumentMut, InlineTable, Item, Table, TableLike, value};

use super::client::{Document, Entry, RemoteServer};

/// The TOML key under which Codex lists its MCP servers in its settings file.
const SERVERS_KEY: &str = "mcp_servers";

pub(super) struct Toml(DocumentMut);

impl Toml {
    /// Parses an MCP client's TOML settings, or returns the byte offset of the first error.
    pub(super) fn parse(text: &str) -> Result<Self, usize> {
        let parsed = text.parse::<DocumentMut>();
        parsed
            .map(Self)
            .map_err(|error| error.span().map_or(0, |span| span.start))
    }

    fn servers(&self) -> impl Iterator<Item = (&str, &dyn TableLike)> {
        let table = self.0.get(SERVERS_KEY).and_then(Item::as_table_like).into_iter();
        table
            .flat_map(TableLike::iter)
            .filter_map(|(name, server)| Some((name, server.as_table_like()?)))
    }
}

impl Document for Toml {
    fn entries(&self) -> Vec<Entry> {
        self.servers()
            .filter_map(|(name, server)| parse_entry(name, server))
            .collect()
    }

    fn remote_servers(&self) -> Vec<RemoteServer> {
        let remote = self.servers().filter(|(_, server)| server.get("command").is_none());
        let remote = remote.map(|(name, server)| RemoteServer {
            name: name.to_owned(),
            url: server.get("url").and_then(Item::as_str).unwrap_or_default().to_owned(),
            headers: string_entries(server, "http_headers"),
        });
        remote.collect()
    }

    fn replace(&mut self, index: usize, command: &[String], removed_variables: &[String]) {
        let (Some(entry), Some((program, words))) = (self.entries().into_iter().nth(index), command.split_first())
        else {
            return;
        };
        let server = self
            .0
            .get_mut(SERVERS_KEY)
            .and_then(|servers| servers.get_mut(&entry.name));
        let Some(server) = server.and_then(Item::as_table_like_mut) else {
            return;
        };
        server.insert("command", value(program));
        server.insert("args", value(words.iter().collect::<Array>()));
        let Some(variables) = server.get_mut("env").and_then(Item::as_table_like_mut) else {
            return;
        };
        for variable in removed_variables {
            variables.remove(variable);
        }
        if variables.is_empty() {
            server.remove("env");
        }
    }

    fn command(&self, key: &str, name: &str) -> Option<Vec<String>> {
        let server = self.0.get(key)?.get(name)?.as_table_like()?;
        Some(parse_entry(name, server).map(|entry| entry.command).unwrap_or_default())
    }

    fn add(&mut self, key: &str, name: &str, command: &[String], variables: &[(String, String)]) -> Result<(), Error> {
        let (program, words) = command.split_first().ok_or_else(|| local("no command"))?;
        let mut table = Table::new();
        table.set_implicit(true);
        let table = self.0.entry(key).or_insert(table.into()).as_table_mut();
        let table = table.ok_or_else(|| local(format!("'{key}' is not a table")))?;
        let mut entry = Table::new();
        entry.insert("command", value(program));
        entry.insert("args", value(words.iter().collect::<Array>()));
        if !variables.is_empty() {
            let table = variables.iter().map(|(name, value)| (name.as_str(), value.as_str()));
            entry.insert("env", value(table.collect::<InlineTable>()));
        }
        table.insert(name, entry.into());
        Ok(())
    }

    fn remove(&mut self, key: &str, name: &str) {
        if let Some(servers) = self.0.get_mut(key).and_then(Item::as_table_mut) {
            servers.remove(name);
        }
    }

    fn text(&self) -> String {
        self.0.to_string()
    }
}

/// Returns the string entries of the table under this key.
fn string_entries(server: &dyn TableLike, key: &str) -> Vec<(String, String)> {
    let table = server.get(key).and_then(Item::as_table_like).into_iter();
    let entries = table.flat_map(TableLike::iter);
    entries
        .filter_map(|(name, value)| Some((name.to_owned(), value.as_str()?.to_owned())))
        .collect()
}

/// Parses the entry of a local server. Returns `None` for a remote server.
fn parse_entry(name: &str, server: &dyn TableLike) -> Option<Entry> {
    let text = |item: &Item| item.as_str().map(str::to_owned);
    let mut command = vec![server.get("command").and_then(text)?];
    for word in server.get("args").and_then(Item::as_array).into_iter().flatten() {
        command.push(word.as_str()?.to_owned());
    }
    Some(Entry {
        name: name.to_owned(),
        command,
        variables: string_entries(server, "env"),
        working_directory: server.get("cwd").and_then(text),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_leaves_a_server_s_table_and_the_rest_stays() {
        for (before, after) in [
            (
                "model = 'x' # mine\n\n[mcp_servers.github]\ncommand = \"npx\"\nargs = [\"-y\", \"gh\"]\nenv = { K = \"v\", LOG = \"1\" }\n",
                "model = 'x' # mine\n\n[mcp_servers.github]\ncommand = \"symbolon\"\nargs = [\"mcp\", \"serve\", \"github\"]\nenv = { LOG = \"1\" }\n",
            ),
            (
                "[mcp_servers.github]\ncommand = \"gh\"\n\n[mcp_servers.github.env]\nK = \"v\"\n\n[tui]\nx = 1\n",
                "[mcp_servers.github]\ncommand = \"symbolon\"\nargs = [\"mcp\", \"serve\", \"github\"]\n\n[tui]\nx = 1\n",
            ),
        ] {
            let mut settings = Toml::parse(before).unwrap();
            assert_eq!(settings.entries()[0].variables[0], ("K".to_owned(), "v".to_owned()));
            let serve_command = ["symbolon", "mcp", "serve", "github"].map(str::to_owned);
            settings.replace(0, &serve_command, &["K".to_owned()]);
            assert_eq!(settings.text(), after);
        }
    }
}
