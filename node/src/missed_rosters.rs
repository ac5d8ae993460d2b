//! Detects roster changes that this node has missed. After two replacements it may know none of its peers, and a node
//! that was itself replaced is no longer a peer. So it asks as a client would, and verifies the rosters by their
//! signatures.

use crate::peers::Peers;
use std::sync::Arc;
use std::time::Duration;
use symbolon_client::{Endpoint, Options, later_rosters};
use symbolon_crypto::Hash;
use symbolon_node_core::Member;

/// How often a node asks the other nodes for newer rosters while its copy of the replicated log does not advance.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Polls the other nodes for newer rosters that this node has missed, until `member` stops.
pub(crate) async fn watch(member: Arc<Member>, peers: Arc<Peers>, genesis: Hash) {
    let version = member.roster.version;
    let options = Options::default();
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let unknown_peers = peers.take_unknown_peers();
        if member.is_log_advancing() {
            continue;
        }
        let others = member.roster.nodes.iter().filter(|node| node.index != member.node);
        let hosts = others
            .map(|node| node.address.clone())
            .chain(peers.fallback_hosts.iter().cloned());
        let hosts = hosts.chain(unknown_peers.iter().map(ToString::to_string)).collect();
        // An error is the usual case: the others are down, or know no later roster.
        let Ok(rosters) = later_rosters(&Endpoint::new(hosts, genesis), Some(version), &options).await else {
            continue;
        };
        if rosters.of_hash(&member.roster.hash).is_none() {
            // The cluster was restored, and its rosters have diverged since.
            continue;
        }
        peers.submit_roster_steps(rosters.steps_after(version).to_vec());
    }
}
