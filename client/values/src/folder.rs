//! Maps the secrets in a folder to environment variables.

use std::collections::BTreeMap;

use symbolon_client::{Client, Code, Error};
use symbolon_settings::errors::usage;
use symbolon_wire::path::Path;

use crate::names::variable;

/// Lists the secrets in a folder, keyed by the name of the environment variable that each one sets. `warn` gets a
/// message for each secret that a suspension hides.
pub async fn variables(client: &Client, folder: &Path, warn: impl Fn(&str)) -> Result<BTreeMap<String, Path>, Error> {
    let (entries, withheld) = client.list_with_withheld(folder.as_str()).await?;
    for name in withheld {
        warn(&format!(
            "{folder}/{name} is skipped, because you are suspended from it"
        ));
    }
    let names = entries
        .iter()
        .filter(|entry| !entry.folder)
        .map(|entry| entry.name.as_str());
    variables_for(folder, names)
}

/// Like [`variables`], for a folder whose secrets have these names.
pub fn variables_for<'a>(
    folder: &Path,
    secret_names: impl Iterator<Item = &'a str>,
) -> Result<BTreeMap<String, Path>, Error> {
    let mut secrets = BTreeMap::new();
    for secret_name in secret_names {
        let name = variable(secret_name);
        let path = Path::parse(&format!("{folder}/{secret_name}"));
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
