//! Writes a context (a named pair of a cluster address and an identity file) into the user's configuration file.

use std::path::{Path, PathBuf};

use symbolon_client::Error;

use crate::errors::{file, local};
use crate::files::{Readers, replace_file};
use crate::settings::dev_folder;

/// The result of writing a context (a named cluster address and identity) into the user's configuration file.
#[derive(Debug, PartialEq, Eq)]
pub struct WrittenContext {
    /// Whether the written context (a named cluster address and identity) is now the one that commands use by default.
    pub is_selected: bool,
    /// The cluster that the context named before, if that was a different cluster.
    pub previous_cluster: Option<PreviousCluster>,
}

/// The cluster that a context (a named cluster address and identity in the configuration file) pointed to before it was
/// overwritten.
#[derive(Debug, PartialEq, Eq)]
pub enum PreviousCluster {
    /// A development cluster of `symbolon dev`, identified by its directory.
    DevFolder(PathBuf),
    /// A cluster that `symbolon dev` does not run, identified by its address.
    Endpoint(String),
}

/// Writes a context, which is a named cluster address and identity, into the user's configuration file. The rest of the
/// file is preserved, including comments. The context is selected only if no context is selected yet.
pub fn write_context(user_file: &Path, name: &str, endpoint: &str, identity: &Path) -> Result<WrittenContext, Error> {
    let text = match std::fs::read(user_file) {
        Ok(bytes) => crate::text::decode(&bytes)
            .ok_or_else(|| crate::text::not_text_error(user_file))?
            .as_str()
            .to_owned(),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => String::new(),
        Err(error) => return Err(file(user_file, &error)),
    };
    let parsed = text.parse::<toml_edit::DocumentMut>();
    let mut document = parsed.map_err(|error| local(format!("{}: {error}", user_file.display())))?;
    let is_selected = match document.get("context").and_then(toml_edit::Item::as_str) {
        Some(selected_name) => selected_name == name,
        None => {
            document.insert("context", toml_edit::value(name));
            true
        }
    };

    let contexts = document.entry("contexts").or_insert_with(|| {
        let mut table = toml_edit::Table::new();
        table.set_implicit(true);
        table.into()
    });
    let identity = identity
        .to_str()
        .ok_or_else(|| local(format!("{} is not UTF-8", identity.display())))?;
    let mut entry = toml_edit::Table::new();
    entry.insert("endpoint", toml_edit::value(endpoint));
    entry.insert("identity", toml_edit::value(identity));
    let contexts = contexts.as_table_mut();
    let contexts = contexts.ok_or_else(|| local(format!("{}: 'contexts' is not a table", user_file.display())))?;
    let previous_entry = contexts.insert(name, entry.into());

    replace_file(user_file, document.to_string().as_bytes(), Readers::Owner)?;
    Ok(WrittenContext {
        is_selected,
        previous_cluster: previous_entry
            .and_then(|previous_entry| previous_cluster(&previous_entry, endpoint, identity)),
    })
}

/// Returns the cluster that an overwritten entry of the configuration file pointed to, if it differs from the new
/// entry's cluster.
fn previous_cluster(previous_entry: &toml_edit::Item, endpoint: &str, identity: &str) -> Option<PreviousCluster> {
    let text = |key: &str| previous_entry.get(key).and_then(toml_edit::Item::as_str);
    let old_endpoint = text("endpoint")?;
    let old_identity = text("identity");
    // A new genesis in the same directory is the same cluster, recreated.
    if old_endpoint == endpoint || old_identity == Some(identity) {
        return None;
    }
    let directory = old_identity.and_then(|identity| dev_folder(Path::new(identity)));
    Some(directory.map_or_else(
        || PreviousCluster::Endpoint(old_endpoint.to_owned()),
        PreviousCluster::DevFolder,
    ))
}
