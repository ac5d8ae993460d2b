//! A node records every write that it applies, even while its published state is behind its stored records.
//!
//! A real node is in that condition between committing a batch and publishing it. That is usually brief, but lasts longer
//! on a busy machine. This test keeps a node in it.
#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

use crate::grants::SecretRef;
use crate::schedule::wait_for_roles;
use crate::workload::{Agent, Level};
use crate::world::{World, simulate};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use symbolon_node_core::Member;
use symbolon_node_core::machine::PublishedState;
use symbolon_wire::audit;

const WRITES_PER_AGENT: u8 = 8;
/// How long to wait for writes to reach the audit log. It is much longer than the pause between two batches of audit
/// entries.
const RECORDING_DELAY: Duration = Duration::from_secs(1);

/// Sets the node's published index back whenever the node advances it. Never returns.
async fn keep_published_state_behind(member: &Member) -> Infallible {
    let stale_index = member.published.load().applied;
    loop {
        member.published.store(Arc::new(PublishedState {
            applied: stale_index,
            ..(**member.published.load()).clone()
        }));
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

/// Writes new secrets in one folder, and returns their paths.
async fn write_secrets(agent: &mut Agent, folder: u8) -> Vec<String> {
    let mut paths = Vec::new();
    for secret in 0..WRITES_PER_AGENT {
        let key = SecretRef { folder, secret };
        assert!(agent.put(key, Level::Committed).await, "{}", key.path());
        paths.push(key.path());
    }
    paths
}

/// Returns the paths of the applied writes in the node's audit log, sorted.
fn recorded_writes(member: &Member) -> Vec<String> {
    let leaves = member.store.audit().unwrap().leaves(0, 1_000).unwrap();
    let entries = leaves.into_iter().map(|leaf| audit::decode(leaf.into()).unwrap());
    let writes = entries.filter(|entry| entry.action == "write" && entry.version != 0);
    let mut paths: Vec<String> = writes.map(|entry| entry.resource).collect();
    paths.sort();
    paths
}

#[test]
fn a_node_records_applied_writes_while_its_published_state_is_behind() {
    let scenario = async {
        let mut world = World::start(1, 2, None, None).await.unwrap();
        let mut first = world.agents.pop().unwrap();
        let mut second = world.agents.pop().unwrap();
        let (_, followers) = wait_for_roles(&world.cluster).await.unwrap();
        let follower = world.cluster.member(*followers.first().unwrap()).unwrap();

        // With two writers, some entries arrive while the recorder pauses, and are recorded after the index was set back.
        let writing = async {
            let paths = tokio::join!(write_secrets(&mut first, 0), write_secrets(&mut second, 1));
            tokio::time::sleep(RECORDING_DELAY).await;
            [paths.0, paths.1].concat()
        };
        let written = tokio::select! {
            biased;
            never = keep_published_state_behind(&follower) => match never {},
            paths = writing => paths,
        };
        assert_eq!(written.len(), 2 * usize::from(WRITES_PER_AGENT));
        assert_eq!(recorded_writes(&follower), written);
    };
    simulate(1, None, scenario).unwrap();
}
