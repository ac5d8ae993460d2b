//! Tests which roster a client chooses while a replaced node runs again, and another one has forgotten the replacement.

use crate::common::{Cluster, endpoint, options};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use symbolon_client::{Client, Options};

/// Returns the version of the roster that a new client chooses. Nodes 1 and 3 present genesis. Node 4, which answers first,
/// presents the roster after `replacement_count` replacements.
async fn chosen_version(replacement_count: usize, is_node_4_booting: bool) -> u64 {
    let has_asked_node_3 = Arc::new(AtomicBool::new(false));
    let mut genesis = Cluster::start_with(3, |index, keys| {
        let has_asked_node_3 = Arc::clone(&has_asked_node_3);
        keys.hello = Some(Arc::new(move |hello| {
            // The first nodes present no roster until node 3 is asked, so that node 4 answers first. Then they present genesis.
            let may_answer = has_asked_node_3.fetch_or(index == 3, Ordering::AcqRel) || index == 3;
            hello.rosters.truncate(usize::from(may_answer));
        }));
    })
    .await;
    let mut later = genesis.with_first_node_replaced(|_| {});
    for _ in 1..replacement_count {
        later = later.with_first_node_replaced(|_| {});
    }
    genesis.nodes.retain(|node| node.index() != 2);
    later.nodes.retain(|node| [3, 4].contains(&node.index()));
    later.behave(4, |node| node.is_booting = is_node_4_booting);

    let hosts = [genesis.node(1), later.node(4)].map(|node| node.endpoint.local_addr().unwrap().to_string());
    let options = Options {
        connect_timeout: Duration::from_secs(6),
        ..options()
    };
    let client = Client::connect(endpoint(&hosts, &genesis.roster), None, genesis.bot.clone(), options).await;
    client.unwrap().roster().version
}

#[tokio::test]
async fn a_replaced_node_counts_only_against_booting_nodes_and_unless_t_were_replaced() {
    let versions = tokio::join!(
        chosen_version(1, true),
        chosen_version(1, false),
        chosen_version(2, true)
    );
    assert_eq!(versions, (0, 1, 2));
}
