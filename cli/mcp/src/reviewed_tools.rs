//! Stores the tool definitions that the user has reviewed, in `mcp/NAME.json` next to the configuration. New and
//! changed tools are kept there as pending until the user reviews them.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use serde_json::Value;
use symbolon_cli_common::failure::{Error, file, local};
use symbolon_cli_common::settings::{MCP_TOOLS, Readers, replace_file};

/// The definitions of a server's tools, by name.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Tools {
    /// The definitions of an MCP server's tools that the user has reviewed, by tool name.
    pub(super) seen: BTreeMap<String, Value>,
    /// The definitions of new and changed tools, which are pending review.
    pub(super) waiting: BTreeMap<String, Value>,
    /// Whether an MCP client has received all pages of the first tool list that the MCP server sent. The tools in that
    /// first list count as reviewed by the user.
    pub(super) complete: bool,
}

/// The pseudo tool name under which an MCP server's instructions for the AI agent are stored. No real tool can have
/// this name.
pub(super) const INSTRUCTIONS: &str = "(instructions)";

impl Tools {
    /// Returns whether the user has reviewed the tool's current definition.
    pub(super) fn is_reviewed(&self, tool: &str) -> bool {
        self.seen.contains_key(tool) && !self.waiting.contains_key(tool)
    }
}

fn file_path(user_file: &Path, server: &str) -> PathBuf {
    user_file.with_file_name(MCP_TOOLS).join(format!("{server}.json"))
}

/// Loads the saved tool definitions of the MCP server `server`, which are stored next to the configuration file
/// `user_file`. Returns `None` if no MCP client has listed the tools yet.
pub(super) fn load(user_file: &Path, server: &str) -> Result<Option<Tools>, Error> {
    let file_path = file_path(user_file, server);
    match fs::read(&file_path) {
        Ok(text) => serde_json::from_slice(&text).map(Some).map_err(|error| {
            local(format!("{}: {error}", file_path.display()))
                .next("remove the file; the server's tools then count as reviewed when a client lists them")
        }),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(file(&file_path, &error)),
    }
}

/// Saves the tool definitions of the MCP `server`: those that the user has reviewed, and those that wait for a review.
/// Passing `None` deletes them, after which the server's next tool list counts as reviewed.
pub(super) fn save(user_file: &Path, server: &str, tools: Option<&Tools>) -> Result<(), Error> {
    let file_path = file_path(user_file, server);
    let Some(tools) = tools else {
        return match fs::remove_file(&file_path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(file(&file_path, &error)),
            _ => Ok(()),
        };
    };
    let folder = user_file.with_file_name(MCP_TOOLS);
    fs::create_dir_all(&folder).map_err(|error| file(&folder, &error))?;
    let text = serde_json::to_vec_pretty(tools).map_err(|error| local(error.to_string()))?;
    replace_file(&file_path, &text, Readers::Owner)
}
