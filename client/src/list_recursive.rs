//! Lists all secrets in or below a folder, as far as the caller may list them.

use std::collections::BTreeSet;

use symbolon_wire::limits::LIST_MAX;
use symbolon_wire::path::Path;
use symbolon_wire::{Code, v1};

use crate::client::Client;
use crate::error::Error;

/// The number of folders that are listed at a time.
const CONCURRENT_FOLDERS: usize = 16;

impl Client {
    /// Returns all secrets and folders that are directly in `folder`, which is empty for the root.
    ///
    /// # Errors
    /// As [`Client::list`].
    pub async fn list_all(&self, folder: &str) -> Result<Vec<v1::ListEntry>, Error> {
        Ok(self.list_with_withheld(folder).await?.0)
    }

    /// Like [`Self::list_all`], but also returns the names of the secrets that a suspension hides from the caller.
    ///
    /// # Errors
    /// As [`Client::list`].
    pub async fn list_with_withheld(&self, folder: &str) -> Result<(Vec<v1::ListEntry>, BTreeSet<String>), Error> {
        let mut entries: Vec<v1::ListEntry> = Vec::new();
        let mut withheld = BTreeSet::new();
        loop {
            let after = entries.last().map_or("", |last| &last.name);
            let page = self.list(folder, after, LIST_MAX).await?;
            let is_last = !page.more || page.entries.is_empty();
            entries.extend(page.entries);
            withheld.extend(page.withheld);
            if is_last {
                return Ok((entries, withheld));
            }
        }
    }

    /// Returns the sorted paths of all secrets below `folder`, which is empty for the root.
    ///
    /// # Errors
    /// As [`Client::list`].
    pub async fn secrets_below(&self, folder: &str) -> Result<Vec<Path>, Error> {
        let mut paths = Vec::new();
        let mut folders = vec![folder.to_owned()];
        while !folders.is_empty() {
            let batch = folders.split_off(folders.len().saturating_sub(CONCURRENT_FOLDERS));
            let listings = futures::future::try_join_all(batch.iter().map(|folder| self.list_all(folder))).await?;
            let listings = batch.iter().zip(listings);
            for (folder, entry) in listings.flat_map(|(folder, entries)| std::iter::repeat(folder).zip(entries)) {
                let path = match folder.as_str() {
                    "" => entry.name,
                    folder => format!("{folder}/{}", entry.name),
                };
                match entry.folder {
                    true => folders.push(path),
                    false => {
                        paths.push(Path::parse(&path).map_err(|error| Error::new(Code::BadPath, error.to_string()))?)
                    }
                }
            }
        }
        paths.sort();
        Ok(paths)
    }
}
