//! `mcp connect`: writes servers into a client's settings, or removes them, and leaves the rest of the file as it is.

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use symbolon_cli_common::confirmation;
use symbolon_cli_common::failure::{Error, local, usage};
use symbolon_cli_common::output::{Record, say};
use symbolon_cli_common::settings::{Settings, home};
use symbolon_scan::credential_files::{ANTIGRAVITY, CLINE, ROO_CODE};

use super::client::{is_serve_command, read_or_new, serve_command, server_variables, write};
use symbolon_proxy::forms::variables::is_reference;

use super::keys::delivery;
use super::servers;

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  symbolon mcp connect cursor                # all servers in symbolon mcp list
  symbolon mcp connect claude-code github
  symbolon mcp connect cursor --remove       # undoes it")]
pub struct Connect {
    /// Client to configure
    client: Client,
    /// Names of servers [default: all]
    servers: Vec<String>,
    /// Remove the servers from the client's settings instead
    #[arg(long)]
    remove: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Client {
    Antigravity,
    ClaudeCode,
    ClaudeDesktop,
    Cline,
    Codex,
    Copilot,
    Cursor,
    Gemini,
    Opencode,
    RooCode,
    Vscode,
    Windsurf,
    Zed,
}

impl Client {
    /// Returns the path of the client's settings in the user's home directory, and the key under which they list
    /// servers.
    fn settings_location(self) -> (&'static str, &'static str) {
        match self {
            Self::Antigravity => (ANTIGRAVITY, "mcpServers"),
            Self::ClaudeCode => (".claude.json", "mcpServers"),
            Self::ClaudeDesktop => (".config/Claude/claude_desktop_config.json", "mcpServers"),
            Self::Cline => (CLINE, "mcpServers"),
            Self::Codex => (".codex/config.toml", "mcp_servers"),
            Self::Copilot => (".copilot/mcp-config.json", "mcpServers"),
            Self::Cursor => (".cursor/mcp.json", "mcpServers"),
            Self::Gemini => (".gemini/settings.json", "mcpServers"),
            Self::Opencode => (".config/opencode/opencode.json", "mcp"),
            Self::RooCode => (ROO_CODE, "mcpServers"),
            Self::Vscode => (".config/Code/User/mcp.json", "servers"),
            Self::Windsurf => (".codeium/windsurf/mcp_config.json", "mcpServers"),
            Self::Zed => (".config/zed/settings.json", "context_servers"),
        }
    }
}

pub(crate) fn connect(connect: &Connect, settings: &Settings) -> Result<(), Error> {
    let (file, key) = connect.client.settings_location();
    let home = home().ok_or_else(|| local("HOME is not set"))?;
    let path: PathBuf = home.join(file);
    let mut document = read_or_new(&path)?;
    let names: Vec<String> = match connect.servers.as_slice() {
        // Include servers that are no longer in `mcp.toml`.
        [] if connect.remove => {
            let managed = document
                .entries()
                .into_iter()
                .filter(|entry| is_serve_command(&entry.command));
            managed.filter_map(|mut entry| entry.command.pop()).collect()
        }
        [] => servers::load_all(&settings.user_file)?.into_keys().collect(),
        names => names.to_vec(),
    };
    if names.is_empty() && !connect.remove {
        return Err(usage("there is no MCP server yet").next("symbolon mcp import, or symbolon mcp add"));
    }
    let mut rows = Vec::new();
    for name in &names {
        let new_command = serve_command(&path, name, settings)?;
        // Codex does not accept dots in names.
        let entry = &match connect.client {
            Client::Codex => name.replace('.', "-"),
            _ => name.clone(),
        };
        let existing = document.command(key, entry);
        let is_managed = existing
            .as_ref()
            .is_some_and(|existing| is_serve_command(existing) && existing.last() == Some(name));
        if connect.remove {
            if is_managed {
                document.remove(key, entry);
                rows.push((name, "removed"));
            }
            continue;
        }
        servers::load(&settings.user_file, name)?;
        match existing {
            Some(_) if is_managed => {}
            Some(existing) => {
                let advice = match existing.is_empty() {
                    // The existing entry is a remote server.
                    true => "Remove it there, and run this again",
                    false => "symbolon mcp import takes its keys; or remove it there first",
                };
                say(&format!(
                    "warning: {} has a different server '{name}', which was not changed. {advice}",
                    path.display()
                ));
            }
            None => {
                // Copy the variables that another client already sets, except for keys and for references that only
                // that client understands.
                let (skipped, copied): (Vec<_>, Vec<_>) =
                    server_variables(name).into_iter().partition(|(variable, value)| {
                        is_reference(value) || delivery(variable, value, &settings.apis).is_some()
                    });
                for (variable, _) in skipped {
                    say(&format!(
                        "warning: {name} may also need {variable}, which stays with the other client: set it here, too"
                    ));
                }
                document.add(key, entry, &new_command, &copied)?;
                rows.push((name, "added"));
            }
        }
    }
    if rows.is_empty() {
        say(&format!("nothing to change in {}", path.display()));
        return Ok(());
    }
    let record = |(name, change): &(&String, &'static str)| {
        Record::new()
            .with("file", path.display().to_string())
            .with("server", name.as_str())
            .with("change", *change)
    };
    settings.output.list(&rows.iter().map(record).collect::<Vec<_>>(), "")?;
    if !connect.yes {
        confirmation::confirm(&format!("Write {}?", path.display()))?;
    }
    write(&path, &document.text())?;
    say("written; restart the client");
    Ok(())
}
