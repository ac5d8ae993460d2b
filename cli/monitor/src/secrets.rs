//! Finds secrets by a part of their path, and tells which versions have leaked.

use std::collections::VecDeque;
use std::time::Duration;

use futures::future::join_all;
use symbolon_cli_common::marks::{LEAKED_BEFORE_KEY, LEAKED_KEY};
use symbolon_client::Error;
use symbolon_wire::limits::LIST_MAX;
use symbolon_wire::v1::MetadataReply;
use tokio::time::{Instant, timeout_at};

use crate::read_only::ReadOnly;

/// The maximum number of listings for one index. The nodes log each of them.
const LISTINGS_MAX: usize = 256;
/// The number of folders that are listed concurrently.
const CONCURRENCY_MAX: usize = 16;

/// The paths that the viewer may list, as far as they were found. Nodes cannot search, so this lists folder by folder.
#[derive(Debug, Default)]
pub struct PathIndex {
    /// The paths of secrets, and the paths of folders with a trailing slash, in ascending order.
    pub paths: Vec<String>,
    /// The number of folders that were not listed completely, because of a limit or an error.
    pub unlisted_folders: usize,
    /// The first error of a listing.
    pub error: Option<Error>,
}

impl PathIndex {
    /// Lists the top levels of the folder tree for at most `time_limit`.
    pub async fn build(cluster: &ReadOnly, time_limit: Duration) -> Self {
        let deadline = Instant::now() + time_limit;
        let mut index = Self::default();
        // Each folder's path, with a trailing slash, and the name after which its listing continues.
        let mut queue = VecDeque::from([(String::new(), String::new())]);
        let mut listings_left = LISTINGS_MAX;
        while !queue.is_empty() && listings_left > 0 {
            let batch: Vec<_> = queue
                .drain(..queue.len().min(listings_left).min(CONCURRENCY_MAX))
                .collect();
            listings_left -= batch.len();
            let listings = batch
                .iter()
                .map(|(folder, after)| cluster.list(folder.trim_end_matches('/'), after, LIST_MAX));
            let Ok(pages) = timeout_at(deadline, join_all(listings)).await else {
                queue.extend(batch);
                break;
            };
            for ((folder, _), page) in batch.into_iter().zip(pages) {
                let page = page.unwrap_or_else(|error| {
                    index.unlisted_folders += 1;
                    index.error.get_or_insert(error);
                    Default::default()
                });
                for entry in &page.entries {
                    let path = format!("{folder}{}{}", entry.name, if entry.folder { "/" } else { "" });
                    queue.extend(entry.folder.then(|| (path.clone(), String::new())));
                    index.paths.push(path);
                }
                let last = page.entries.last().filter(|_| page.more);
                queue.extend(last.map(|last| (folder, last.name.clone())));
            }
        }
        index.unlisted_folders += queue.len();
        index.paths.sort();
        index
    }
}

/// Returns whether a secret's metadata marks `version` as leaked.
pub fn has_leaked(metadata: &MetadataReply, version: u64) -> bool {
    let number = |key: &str| {
        let entry = metadata.custom.iter().find(|entry| entry.key == key)?;
        entry.text.parse::<u64>().ok()
    };
    number(LEAKED_KEY) == Some(version) || number(LEAKED_BEFORE_KEY) > Some(version)
}
