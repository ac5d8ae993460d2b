//! The tools of MCP servers as the user has seen them: `mcp/NAME.json` beside the configuration. New tools, and those that
//! a server has changed, wait there until the user has looked at them.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use serde_json::Value;
use symbolon_cli_common::failure::{Error, file, local};
use symbolon_cli_common::settings::{MCP_TOOLS, Readers, replace_file};

/// A server's tools by name, as it described them.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Tools {
    /// The user has seen these.
    pub(super) seen: BTreeMap<String, Value>,
    /// New tools, and later descriptions of the others.
    pub(super) waiting: BTreeMap<String, Value>,
    /// Whether a client has seen the whole first list.
    pub(super) complete: bool,
}

/// What a server tells the agent about itself is kept like a tool of this name, which no tool can have.
pub(super) const INSTRUCTIONS: &str = "(instructions)";

impl Tools {
    /// Whether the user has seen the tool as it is now.
    pub(super) fn is_open(&self, tool: &str) -> bool {
        self.seen.contains_key(tool) && !self.waiting.contains_key(tool)
    }
}

fn place(user_file: &Path, server: &str) -> PathBuf {
    user_file.with_file_name(MCP_TOOLS).join(format!("{server}.json"))
}

/// The tools of a server, if a client has ever listed them.
pub(super) fn of(user_file: &Path, server: &str) -> Result<Option<Tools>, Error> {
    let place = place(user_file, server);
    match fs::read(&place) {
        Ok(text) => serde_json::from_slice(&text).map(Some).map_err(|error| {
            local(format!("{}: {error}", place.display()))
                .next("remove the file; the server's tools then count as seen when a client lists them")
        }),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(file(&place, &error)),
    }
}

/// Keeps the tools, or forgets them: then the next list counts as seen.
pub(super) fn set(user_file: &Path, server: &str, tools: Option<&Tools>) -> Result<(), Error> {
    let place = place(user_file, server);
    let Some(tools) = tools else {
        return match fs::remove_file(&place) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(file(&place, &error)),
            _ => Ok(()),
        };
    };
    let folder = user_file.with_file_name(MCP_TOOLS);
    fs::create_dir_all(&folder).map_err(|error| file(&folder, &error))?;
    let text = serde_json::to_vec_pretty(tools).map_err(|error| local(error.to_string()))?;
    replace_file(&place, &text, Readers::Owner)
}
