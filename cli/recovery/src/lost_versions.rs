//! Finds the versions that have too few fragments, because they were written between the backups.

use std::collections::{BTreeMap, BTreeSet};

use symbolon_client::Client;
use symbolon_wire::Code;

/// The versions that too many nodes list as lost.
pub(crate) struct LostVersions {
    listed: BTreeSet<(String, u64)>,
    /// Whether a node has lost more than it lists.
    is_cut_off: bool,
}

impl LostVersions {
    pub(crate) async fn fetch(client: &Client) -> Self {
        let mut lacking_nodes: BTreeMap<(String, u64), BTreeSet<u16>> = BTreeMap::new();
        let mut is_cut_off = false;
        for (node, answer) in client.lost_fragments().await {
            // The comparison of the logs has named a node that does not answer.
            let answer = answer.unwrap_or_default();
            is_cut_off |= answer.count > answer.versions.len() as u64;
            for lost in answer.versions {
                lacking_nodes.entry((lost.path, lost.version)).or_default().insert(node);
            }
        }
        let roster = client.roster();
        lacking_nodes.retain(|_, nodes| nodes.len() + usize::from(roster.threshold) > roster.nodes.len());
        Self {
            listed: lacking_nodes.into_keys().collect(),
            is_cut_off,
        }
    }

    pub(crate) fn paths_without_first_version(&self) -> Vec<String> {
        let first_versions = self.listed.iter().filter(|(_, version)| *version == 1);
        first_versions.map(|(path, _)| path.clone()).collect()
    }

    /// Returns whether `version` of the secret at `path` may be lost. If the lists are cut off, only a read can tell.
    pub(crate) async fn may_include(&self, client: &Client, path: &str, version: u64) -> bool {
        let read = async || client.get(path, Some(version), "check for lost fragments").await;
        self.listed.contains(&(path.to_owned(), version))
            || self.is_cut_off && read().await.is_err_and(|error| error.code != Code::NotFound)
    }
}
