//! Finds the versions that have too few fragments, because they were written between the backups.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use symbolon_cli_common::progress::while_waiting;
use symbolon_client::Client;
use symbolon_wire::Code;

/// How many seconds to wait for nodes that are still counting their fragments after a start.
const COUNTING_WAIT_S: u32 = 20;

/// The versions that too many nodes list as lost.
pub(crate) struct LostVersions {
    listed: BTreeSet<(String, u64)>,
    /// Whether a node may have lost more than it lists.
    pub(crate) is_cut_off: bool,
}

impl LostVersions {
    pub(crate) async fn fetch(client: &Client) -> Self {
        let mut lacking_nodes: BTreeMap<(String, u64), BTreeSet<u16>> = BTreeMap::new();
        let mut is_cut_off = !while_waiting("counting fragments", finish_counting(client)).await;
        // A node that does not answer may never return.
        let mut silent_count = 0;
        for (node, answer) in client.lost_fragments().await {
            silent_count += usize::from(answer.is_err());
            let answer = answer.unwrap_or_default();
            is_cut_off |= answer.count > answer.versions.len() as u64;
            for lost in answer.versions {
                lacking_nodes.entry((lost.path, lost.version)).or_default().insert(node);
            }
        }
        let roster = client.roster();
        lacking_nodes
            .retain(|_, nodes| nodes.len() + silent_count + usize::from(roster.threshold) > roster.nodes.len());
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

/// Waits until the nodes know which fragments they lack, and returns whether they do.
async fn finish_counting(client: &Client) -> bool {
    for _ in 0..COUNTING_WAIT_S {
        let mut answers = client.status().await.into_iter();
        if !answers.any(|(_, answer)| answer.is_ok_and(|status| status.counting)) {
            return true;
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    false
}
