//! Finds the versions of secrets that have too few fragments to be repaired, or that would have without one more node.

use std::collections::BTreeMap;

use symbolon_cli_common::output::{say, with_thousands_separators};
use symbolon_client::Client;
use symbolon_monitor::nodes::{Answer, lost_nodes};

/// Returns how many of the remaining nodes may lack a fragment of a readable version.
pub(super) fn tolerated_losses(client: &Client, answers: &[Answer]) -> usize {
    let roster = client.roster();
    (roster.nodes.len() - usize::from(roster.threshold)).saturating_sub(lost_nodes(answers).len())
}

/// Returns each node that lacks fragments, with their number.
fn missing_counts(answers: &[Answer]) -> impl Iterator<Item = (u16, u64)> {
    let counts = answers
        .iter()
        .filter_map(|(node, answer)| Some((*node, answer.as_ref().ok()?.fragments_missing)));
    counts.filter(|(_, count)| *count > 0)
}

/// Returns the path of each version that no repair can bring back. A node in `answers` that lacks only those then counts as
/// complete, so that nothing waits for them.
pub(super) async fn leave_out(client: &Client, answers: &mut [Answer]) -> Vec<String> {
    let tolerated = tolerated_losses(client, answers);
    if missing_counts(answers).count() <= tolerated {
        return Vec::new();
    }
    let mut lacking_nodes: BTreeMap<_, Vec<u16>> = BTreeMap::new();
    for (node, answer) in client.lost_fragments().await {
        // What a node does not list still counts as missing.
        for lost in answer.unwrap_or_default().versions {
            let nodes = lacking_nodes.entry((lost.path, lost.version)).or_default();
            nodes.push(node);
            nodes.dedup();
        }
    }
    lacking_nodes.retain(|_, nodes| nodes.len() > tolerated);
    for (node, answer) in answers {
        let Ok(status) = answer else { continue };
        let count = lacking_nodes.values().filter(|nodes| nodes.contains(node)).count();
        if status.fragments_missing <= count as u64 {
            status.fragments_missing = 0;
        }
    }
    lacking_nodes.into_keys().map(|(path, _)| path).collect()
}

/// Warns if the other nodes may need `lost` to repair their fragments.
pub(super) fn warn_before_loss(lost: u32, answers: &[Answer]) {
    let is_rejoining = |(_, answer): &&Answer| {
        answer.as_ref().is_ok_and(|status| {
            status
                .restore
                .is_some_and(|restore| !restore.rejoined || status.counting)
        })
    };
    let restored = answers
        .iter()
        .filter(is_rejoining)
        .map(|(node, _)| format!("node {node} was restored, and may lack fragments"));
    let lacking = missing_counts(answers)
        .map(|(node, count)| format!("node {node} lacks {} fragments", with_thousands_separators(count)));
    for risk in restored.chain(lacking) {
        say(&format!(
            "warning: {risk}. Without node {lost}, those values may be lost permanently: symbolon list --lost-fragments"
        ));
    }
}

/// Says how to replace a lost version of a record that gateways use, which nobody can store again by hand.
pub(super) fn describe_repair(path: &str) -> Option<String> {
    let repair = match path.splitn(3, '/').collect::<Vec<_>>()[..] {
        ["rotation", "databases", name] => format!(
            "repeat symbolon database add {name}. If that finds no readable version, nothing revokes its leases, \
             so have its administrator lock the managing account (symbolon_…) and those that begin with its name, and close \
             their sessions; then delete this secret, and add the database again"
        ),
        ["rotation", "secrets", secret] => format!(
            "delete it, and give {secret} a password that works. Repeat symbolon rotation add {secret}, and once programs can \
             reach the cluster, run it with --leaked"
        ),
        ["leases", database] => format!("repeat symbolon database add {database} with --gateway"),
        ["leases", database, role] => format!("repeat symbolon lease add {database}/{role}"),
        _ => return None,
    };
    Some(format!(
        "to do: {path}, if its latest version is lost: if another cluster still serves it, only import it again. \
         Otherwise: {repair}"
    ))
}
