//! Lists all secrets below a folder, as far as the caller may list them.

use symbolon_wire::Code;
use symbolon_wire::limits::LIST_MAX;
use symbolon_wire::path::Path;

use crate::client::Client;
use crate::error::Error;

impl Client {
    /// Returns the sorted paths of all secrets below `folder`, which is empty for the root.
    ///
    /// # Errors
    /// As [`Client::list`].
    pub async fn secrets_below(&self, folder: &str) -> Result<Vec<Path>, Error> {
        let mut paths = Vec::new();
        let mut folders = vec![folder.to_owned()];
        while let Some(folder) = folders.pop() {
            let mut after = String::new();
            loop {
                let page = self.list(&folder, &after, LIST_MAX).await?;
                for entry in &page.entries {
                    let path = match folder.as_str() {
                        "" => entry.name.clone(),
                        folder => format!("{folder}/{}", entry.name),
                    };
                    match entry.folder {
                        true => folders.push(path),
                        false => paths
                            .push(Path::parse(&path).map_err(|error| Error::new(Code::BadPath, error.to_string()))?),
                    }
                }
                match page.entries.last() {
                    Some(last) if page.more => after.clone_from(&last.name),
                    _ => break,
                }
            }
        }
        paths.sort();
        Ok(paths)
    }
}
