//! Reads and edits client settings in JSON with comments.

use jsonc_parser::ParseOptions;
use jsonc_parser::cst::{CstInputValue, CstObject, CstObjectProp, CstRootNode};
use symbolon_cli_common::failure::{Error, local};

use super::client::{Document, Entry, RemoteServer};

pub(super) struct Json {
    root: CstRootNode,
}

impl Json {
    /// Parses an MCP client's JSON settings, or returns the byte offset of the first error.
    pub(super) fn parse(text: &str) -> Result<Self, usize> {
        let root = CstRootNode::parse(text, &ParseOptions::default());
        root.map(|root| Self { root }).map_err(|error| error.range().start)
    }

    /// Returns the local MCP servers in this settings file, each as its parsed entry and its JSON object.
    fn local_servers(&self) -> Vec<(Entry, CstObject)> {
        let servers = self.servers().into_iter();
        servers
            .filter_map(|(name, object)| Some((parse_entry(name, &object)?, object)))
            .collect()
    }

    /// Returns the name and JSON object of every server in the settings, including the servers of each project.
    fn servers(&self) -> Vec<(String, CstObject)> {
        let Some(root) = self.root.object_value() else {
            return Vec::new();
        };
        let projects = root
            .object_value("projects")
            .map(|table| child_objects(&table))
            .unwrap_or_default();
        let mut tables: Vec<CstObject> = Vec::new();
        tables.extend(
            projects
                .iter()
                .filter_map(|(_, project)| project.object_value("mcpServers")),
        );
        tables.extend(root.object_value("mcpServers"));
        tables.extend(root.object_value("servers"));
        tables.extend(root.object_value("context_servers"));
        let mcp = root.object_value("mcp");
        tables.extend(mcp.as_ref().and_then(|mcp| mcp.object_value("servers")));
        let mut servers: Vec<_> = tables.iter().flat_map(child_objects).collect();
        // opencode lists its servers directly under `mcp`, while VS Code has a table of them there.
        let mut opencode_servers = mcp.map(|mcp| child_objects(&mcp)).unwrap_or_default();
        opencode_servers.retain(|(_, object)| object.get("type").is_some());
        servers.extend(opencode_servers);
        servers
    }

    /// Returns the JSON object that lists MCP servers under the member name `key`, and creates it if it is missing.
    fn servers_under(&self, key: &str) -> Option<CstObject> {
        self.root.object_value_or_create()?.object_value_or_create(key)
    }
}

impl Document for Json {
    fn entries(&self) -> Vec<Entry> {
        self.local_servers().into_iter().map(|(entry, _)| entry).collect()
    }

    fn remote_servers(&self) -> Vec<RemoteServer> {
        let mut servers = self.servers();
        servers.retain(|(_, object)| object.get("command").is_none());
        let remote = |(name, object): (String, CstObject)| RemoteServer {
            name,
            url: ["url", "httpUrl", "serverUrl"]
                .iter()
                .find_map(|key| string_value(&object.get(key)?))
                .unwrap_or_default(),
            headers: object
                .object_value("headers")
                .map(|headers| headers.properties())
                .unwrap_or_default()
                .iter()
                .filter_map(|header| Some((header.decoded_name()?, string_value(header)?)))
                .collect(),
        };
        servers.into_iter().map(remote).collect()
    }

    fn replace(&mut self, index: usize, command: &[String], removed_variables: &[String]) {
        let Some((_, object)) = self.local_servers().into_iter().nth(index) else {
            return;
        };
        let layout = CommandLayout::of(&object);
        for (key, value) in layout.command_properties(command) {
            match layout.object.get(&key) {
                Some(property) => property.set_value(value),
                None => {
                    layout.object.append(&key, value);
                }
            }
        }
        let Some(variables) = layout.object.get(layout.variables_key) else {
            return;
        };
        let Some(table) = variables.object_value() else { return };
        for property in table.properties() {
            if property
                .decoded_name()
                .is_some_and(|name| removed_variables.contains(&name))
            {
                property.remove();
            }
        }
        if table.properties().is_empty() {
            variables.remove();
        }
    }

    fn command(&self, key: &str, name: &str) -> Option<Vec<String>> {
        let server = self.root.object_value()?.object_value(key)?.get(name)?;
        let entry = server
            .object_value()
            .and_then(|object| parse_entry(name.to_owned(), &object));
        Some(entry.map(|entry| entry.command).unwrap_or_default())
    }

    fn add(&mut self, key: &str, name: &str, command: &[String], variables: &[(String, String)]) -> Result<(), Error> {
        let servers = self.servers_under(key);
        let servers = servers.ok_or_else(|| local(format!("the client's settings have no object under '{key}'")))?;
        let mut entry = match key {
            OPENCODE_KEY => vec![
                ("type".to_owned(), CstInputValue::String("local".to_owned())),
                ("command".to_owned(), string_array(command)),
            ],
            _ => program_and_args_properties("command", command),
        };
        if !variables.is_empty() {
            let variables_key = if key == OPENCODE_KEY { "environment" } else { "env" };
            let pairs = variables.iter().cloned();
            let pairs = pairs.map(|(name, value)| (name, CstInputValue::String(value)));
            entry.push((variables_key.to_owned(), CstInputValue::Object(pairs.collect())));
        }
        servers.append(name, CstInputValue::Object(entry));
        Ok(())
    }

    fn remove(&mut self, key: &str, name: &str) {
        if let Some(entry) = self.servers_under(key).and_then(|servers| servers.get(name)) {
            entry.remove();
        }
    }

    fn text(&self) -> String {
        self.root.to_string()
    }
}

/// The JSON key under which the MCP client opencode lists its servers. opencode writes each server's command as an
/// array.
const OPENCODE_KEY: &str = "mcp";

/// The layout in which an MCP client's JSON settings store the command and environment variables of an MCP server.
struct CommandLayout {
    /// The JSON object that holds an MCP server's command line and environment variables. Older versions of the Zed
    /// editor use a nested object.
    object: CstObject,
    /// The JSON key under which an MCP server's settings name its executable, or `None` if the whole command line is
    /// one array.
    program_key: Option<&'static str>,
    /// The JSON key of the object with the environment variables.
    variables_key: &'static str,
}

impl CommandLayout {
    fn of(server: &CstObject) -> Self {
        let (object, program, variables) = match server.object_value("command") {
            Some(inner) => (inner, Some("path"), "env"),
            None if server.array_value("command").is_some() => (server.clone(), None, "environment"),
            None => (server.clone(), Some("command"), "env"),
        };
        Self {
            object,
            program_key: program,
            variables_key: variables,
        }
    }

    /// Returns the server's command, or `None` for a remote server.
    fn command(&self) -> Option<Vec<String>> {
        let (mut command, rest) = match self.program_key {
            Some(program) => (vec![string_value(&self.object.get(program)?)?], "args"),
            None => (Vec::new(), "command"),
        };
        for word in self
            .object
            .array_value(rest)
            .map(|array| array.elements())
            .unwrap_or_default()
        {
            command.push(word.as_string_lit()?.decoded_value().ok()?);
        }
        (!command.is_empty()).then_some(command)
    }

    fn command_properties(&self, command: &[String]) -> Vec<(String, CstInputValue)> {
        match self.program_key {
            Some(program) => program_and_args_properties(program, command),
            None => vec![("command".to_owned(), string_array(command))],
        }
    }
}

fn program_and_args_properties(key: &str, command: &[String]) -> Vec<(String, CstInputValue)> {
    let (program, rest) = command
        .split_first()
        .map_or((String::new(), command), |(program, rest)| (program.clone(), rest));
    vec![
        (key.to_owned(), CstInputValue::String(program)),
        ("args".to_owned(), string_array(rest)),
    ]
}

fn string_array(command: &[String]) -> CstInputValue {
    CstInputValue::Array(command.iter().cloned().map(CstInputValue::String).collect())
}

fn child_objects(table: &CstObject) -> Vec<(String, CstObject)> {
    let name_and_object = |property: CstObjectProp| Some((property.decoded_name()?, property.object_value()?));
    table.properties().into_iter().filter_map(name_and_object).collect()
}

fn string_value(property: &CstObjectProp) -> Option<String> {
    property.value()?.as_string_lit()?.decoded_value().ok()
}

/// Parses the entry of a local MCP server in an MCP client's settings file. Returns `None` for a remote server.
fn parse_entry(name: String, object: &CstObject) -> Option<Entry> {
    let layout = CommandLayout::of(object);
    let command = layout.command()?;
    let variables = layout
        .object
        .object_value(layout.variables_key)
        .map(|table| table.properties())
        .unwrap_or_default();
    let variables = variables
        .iter()
        .filter_map(|property| Some((property.decoded_name()?, string_value(property)?)));
    Some(Entry {
        name,
        command,
        variables: variables.collect(),
        working_directory: object.get("cwd").and_then(|folder| string_value(&folder)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_server_s_entry_changes() {
        let text = r#"{
  // mine
  "servers": {
    "github": {
      "type": "stdio",
      "command": "npx",
      "args": ["-y", "server-github"],
      "env": {"GITHUB_TOKEN": "ghp_x", "LOG": "debug"}, // both
    },
    "far": {"url": "https://mcp.example/"},
  },
  "inputs": [1.50, 12345678901234567890]
}
"#;
        let mut file = Json::parse(text).unwrap();
        let entries = file.entries();
        let [entry] = entries.as_slice() else {
            panic!("{} servers", entries.len())
        };
        assert_eq!((entry.name.as_str(), entry.command.len()), ("github", 3));
        let serve_command = ["symbolon", "mcp", "serve", "github"].map(str::to_owned);
        file.replace(0, &serve_command, &["GITHUB_TOKEN".to_owned()]);
        let expected = text
            .replace("\"npx\"", "\"symbolon\"")
            .replace(r#"["-y", "server-github"]"#, r#"["mcp", "serve", "github"]"#)
            .replace(r#""GITHUB_TOKEN": "ghp_x","#, "");
        assert_eq!(file.text(), expected);
    }

    #[test]
    fn commands_are_written_as_each_client_writes_them() {
        let serve_command = ["symbolon", "mcp", "serve", "x"].map(str::to_owned);
        for (before, after) in [
            (
                r#"{"mcp": {"x": {"type": "local", "command": ["npx", "x"], "environment": {"K": "v", "L": "1"}}}}"#,
                r#"{"mcp": {"x": {"type": "local", "command": ["symbolon", "mcp", "serve", "x"], "environment": { "L": "1"}}}}"#,
            ),
            (
                r#"{"context_servers": {"x": {"command": {"path": "npx", "args": ["x"], "env": {"K": "v"}}}}}"#,
                r#"{"context_servers": {"x": {"command": {"path": "symbolon", "args": ["mcp", "serve", "x"]}}}}"#,
            ),
            (
                r#"{"mcp": {"inputs": [], "servers": {"x": {"command": "npx", "args": ["x"], "env": {"K": "v"}}}}}"#,
                r#"{"mcp": {"inputs": [], "servers": {"x": {"command": "symbolon", "args": ["mcp", "serve", "x"]}}}}"#,
            ),
        ] {
            let mut file = Json::parse(before).unwrap();
            let entries = file.entries();
            assert_eq!(
                (entries.len(), entries[0].command.join(" ").as_str()),
                (1, "npx x"),
                "{before}"
            );
            assert_eq!(entries[0].variables[0], ("K".to_owned(), "v".to_owned()));
            file.replace(0, &serve_command, &["K".to_owned()]);
            assert_eq!(file.text(), after);
        }
        let mut new = Json::parse("{}").unwrap();
        new.add("mcp", "x", &serve_command, &[("L".to_owned(), "1".to_owned())])
            .unwrap();
        assert!(new.text().contains("\"environment\""), "{}", new.text());
        assert_eq!(new.command("mcp", "x").unwrap(), serve_command, "{}", new.text());
    }

    #[test]
    fn servers_of_each_project_are_found() {
        let server = r#"{"command": "x", "env": {"K": "v"}}"#;
        let text = format!(
            r#"{{"projects": {{"/a": {{"mcpServers": {{"one": {server}}}}}, "/b": {{}}}}, "mcpServers": {{"two": {server}}}}}"#
        );
        let names: Vec<String> = Json::parse(&text)
            .unwrap()
            .entries()
            .into_iter()
            .map(|entry| entry.name)
            .collect();
        assert_eq!(names, ["one", "two"]);
    }
}
