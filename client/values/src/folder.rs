//! Lists one folder, and maps its secrets to environment variables.

use std::collections::BTreeMap;

use symbolon_client::{Client, Code, Error, v1};
use symbolon_settings::errors::usage;
use symbolon_wire::limits::LIST_MAX;
use symbolon_wire::path::Path;

use crate::names::variable;

/// Returns all secrets and folders that are directly in `folder`, which is empty for the root.
pub async fn entries(client: &Client, folder: &str) -> Result<Vec<v1::ListEntry>, Error> {
    let mut entries: Vec<v1::ListEntry> = Vec::new();
    loop {
        let after = entries.last().map_or("", |last| &last.name);
        let page = client.list(folder, after, LIST_MAX).await?;
        let is_last = !page.more || page.entries.is_empty();
        entries.extend(page.entries);
        if is_last {
            return Ok(entries);
        }
    }
}

/// Lists the secrets in a folder, keyed by the name of the environment variable that each one sets.
pub async fn variables(client: &Client, folder: &Path) -> Result<BTreeMap<String, Path>, Error> {
    let mut secrets = BTreeMap::new();
    for entry in entries(client, folder.as_str())
        .await?
        .iter()
        .filter(|entry| !entry.folder)
    {
        let name = variable(&entry.name);
        let path = Path::parse(&format!("{folder}/{}", entry.name));
        let path = path.map_err(|error| Error::new(Code::BadPath, error.to_string()))?;
        if let Some(other) = secrets.insert(name.clone(), path.clone()) {
            return Err(usage(format!("{other} and {path} would both set {name}"))
                .next("name the secrets individually instead of the folder"));
        }
    }
    if secrets.is_empty() {
        let message = format!("there is no secret in {folder} that you may list");
        return Err(Error::new(Code::NotFound, message).next(format!("symbolon list {folder}")));
    }
    Ok(secrets)
}
