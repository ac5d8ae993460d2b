//! Settings in JSON with comments.

use jsonc_parser::ParseOptions;
use jsonc_parser::cst::{CstInputValue, CstObject, CstObjectProp, CstRootNode};
use symbolon_cli_common::failure::{Error, local};

use super::client::{Document, Entry, Remote};

pub(super) struct Json {
    root: CstRootNode,
}

impl Json {
    /// Fails with the place of the first error.
    pub(super) fn parse(text: &str) -> Result<Self, usize> {
        let root = CstRootNode::parse(text, &ParseOptions::default());
        root.map(|root| Self { root }).map_err(|error| error.range().start)
    }

    /// The servers that the client starts itself, each with its object.
    fn started(&self) -> Vec<(Entry, CstObject)> {
        let servers = self.servers().into_iter();
        servers
            .filter_map(|(name, object)| Some((entry(name, &object)?, object)))
            .collect()
    }

    /// All servers, of each project.
    fn servers(&self) -> Vec<(String, CstObject)> {
        let Some(root) = self.root.object_value() else {
            return Vec::new();
        };
        let projects = root
            .object_value("projects")
            .map(|all| objects(&all))
            .unwrap_or_default();
        let mut tables: Vec<CstObject> = Vec::new();
        tables.extend(projects.iter().filter_map(|(_, one)| one.object_value("mcpServers")));
        tables.extend(root.object_value("mcpServers"));
        tables.extend(root.object_value("servers"));
        tables.extend(root.object_value("context_servers"));
        let mcp = root.object_value("mcp");
        tables.extend(mcp.as_ref().and_then(|mcp| mcp.object_value("servers")));
        let mut all: Vec<_> = tables.iter().flat_map(objects).collect();
        // opencode has its servers there, VS Code a table of them.
        let mut own = mcp.map(|mcp| objects(&mcp)).unwrap_or_default();
        own.retain(|(_, object)| object.get("type").is_some());
        all.extend(own);
        all
    }

    /// The servers under this key, which is created if it is missing.
    fn servers_of(&self, key: &str) -> Option<CstObject> {
        self.root.object_value_or_create()?.object_value_or_create(key)
    }
}

impl Document for Json {
    fn entries(&self) -> Vec<Entry> {
        self.started().into_iter().map(|(entry, _)| entry).collect()
    }

    fn remote(&self) -> Vec<Remote> {
        let mut servers = self.servers();
        servers.retain(|(_, object)| object.get("command").is_none());
        let remote = |(name, object): (String, CstObject)| Remote {
            name,
            url: ["url", "httpUrl", "serverUrl"]
                .iter()
                .find_map(|key| text(&object.get(key)?))
                .unwrap_or_default(),
            fields: object
                .object_value("headers")
                .map(|headers| headers.properties())
                .unwrap_or_default()
                .iter()
                .filter_map(|one| Some((one.decoded_name()?, text(one)?)))
                .collect(),
        };
        servers.into_iter().map(remote).collect()
    }

    fn replace(&mut self, at: usize, command: &[String], taken: &[String]) {
        let Some((_, object)) = self.started().into_iter().nth(at) else {
            return;
        };
        let form = Form::of(&object);
        for (key, value) in form.written(command) {
            match form.place.get(&key) {
                Some(property) => property.set_value(value),
                None => {
                    form.place.append(&key, value);
                }
            }
        }
        let Some(variables) = form.place.get(form.variables) else {
            return;
        };
        let Some(all) = variables.object_value() else { return };
        for property in all.properties() {
            if property.decoded_name().is_some_and(|name| taken.contains(&name)) {
                property.remove();
            }
        }
        if all.properties().is_empty() {
            variables.remove();
        }
    }

    fn command(&self, key: &str, name: &str) -> Option<Vec<String>> {
        let server = self.root.object_value()?.object_value(key)?.get(name)?;
        let entry = server.object_value().and_then(|object| entry(name.to_owned(), &object));
        Some(entry.map(|entry| entry.command).unwrap_or_default())
    }

    fn add(&mut self, key: &str, name: &str, command: &[String], variables: &[(String, String)]) -> Result<(), Error> {
        let servers = self.servers_of(key);
        let servers = servers.ok_or_else(|| local(format!("the client's settings have no object under '{key}'")))?;
        let mut entry = match key {
            OPENCODE => vec![
                ("type".to_owned(), CstInputValue::String("local".to_owned())),
                ("command".to_owned(), words(command)),
            ],
            _ => program_and_words("command", command),
        };
        if !variables.is_empty() {
            let of_server = if key == OPENCODE { "environment" } else { "env" };
            let all = variables.iter().cloned();
            let all = all.map(|(name, value)| (name, CstInputValue::String(value)));
            entry.push((of_server.to_owned(), CstInputValue::Object(all.collect())));
        }
        servers.append(name, CstInputValue::Object(entry));
        Ok(())
    }

    fn remove(&mut self, key: &str, name: &str) {
        if let Some(entry) = self.servers_of(key).and_then(|all| all.get(name)) {
            entry.remove();
        }
    }

    fn text(&self) -> String {
        self.root.to_string()
    }
}

/// Under this key, a server's command is a list.
const OPENCODE: &str = "mcp";

/// How a client writes a server's command.
struct Form {
    /// The object with the command and its variables: older versions of Zed have one of its own.
    place: CstObject,
    /// The key of the program; `None` if the command is a list.
    program: Option<&'static str>,
    variables: &'static str,
}

impl Form {
    fn of(server: &CstObject) -> Self {
        let (place, program, variables) = match server.object_value("command") {
            Some(inner) => (inner, Some("path"), "env"),
            None if server.array_value("command").is_some() => (server.clone(), None, "environment"),
            None => (server.clone(), Some("command"), "env"),
        };
        Self {
            place,
            program,
            variables,
        }
    }

    /// `None` for a server that runs elsewhere.
    fn command(&self) -> Option<Vec<String>> {
        let (mut command, rest) = match self.program {
            Some(program) => (vec![text(&self.place.get(program)?)?], "args"),
            None => (Vec::new(), "command"),
        };
        for word in self
            .place
            .array_value(rest)
            .map(|all| all.elements())
            .unwrap_or_default()
        {
            command.push(word.as_string_lit()?.decoded_value().ok()?);
        }
        (!command.is_empty()).then_some(command)
    }

    fn written(&self, command: &[String]) -> Vec<(String, CstInputValue)> {
        match self.program {
            Some(program) => program_and_words(program, command),
            None => vec![("command".to_owned(), words(command))],
        }
    }
}

fn program_and_words(key: &str, command: &[String]) -> Vec<(String, CstInputValue)> {
    let (program, rest) = command
        .split_first()
        .map_or((String::new(), command), |(program, rest)| (program.clone(), rest));
    vec![
        (key.to_owned(), CstInputValue::String(program)),
        ("args".to_owned(), words(rest)),
    ]
}

fn words(command: &[String]) -> CstInputValue {
    CstInputValue::Array(command.iter().cloned().map(CstInputValue::String).collect())
}

fn objects(table: &CstObject) -> Vec<(String, CstObject)> {
    let named = |property: CstObjectProp| Some((property.decoded_name()?, property.object_value()?));
    table.properties().into_iter().filter_map(named).collect()
}

fn text(property: &CstObjectProp) -> Option<String> {
    property.value()?.as_string_lit()?.decoded_value().ok()
}

/// `None` for a server that runs elsewhere.
fn entry(name: String, object: &CstObject) -> Option<Entry> {
    let form = Form::of(object);
    let command = form.command()?;
    let variables = form
        .place
        .object_value(form.variables)
        .map(|all| all.properties())
        .unwrap_or_default();
    let variables = variables
        .iter()
        .filter_map(|one| Some((one.decoded_name()?, text(one)?)));
    Some(Entry {
        name,
        command,
        variables: variables.collect(),
        folder: object.get("cwd").and_then(|folder| text(&folder)),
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
        let ours = ["symbolon", "mcp", "serve", "github"].map(str::to_owned);
        file.replace(0, &ours, &["GITHUB_TOKEN".to_owned()]);
        let expected = text
            .replace("\"npx\"", "\"symbolon\"")
            .replace(r#"["-y", "server-github"]"#, r#"["mcp", "serve", "github"]"#)
            .replace(r#""GITHUB_TOKEN": "ghp_x","#, "");
        assert_eq!(file.text(), expected);
    }

    #[test]
    fn commands_are_written_as_each_client_writes_them() {
        let ours = ["symbolon", "mcp", "serve", "x"].map(str::to_owned);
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
            file.replace(0, &ours, &["K".to_owned()]);
            assert_eq!(file.text(), after);
        }
        let mut new = Json::parse("{}").unwrap();
        new.add("mcp", "x", &ours, &[("L".to_owned(), "1".to_owned())]).unwrap();
        assert!(new.text().contains("\"environment\""), "{}", new.text());
        assert_eq!(new.command("mcp", "x").unwrap(), ours, "{}", new.text());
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
