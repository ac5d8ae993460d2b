//! Tests fragment repair: real nodes restore another node's missing fragments, even if one of them lies.

use crate::common::{serving, start_cluster_with, wait_until};
use std::time::Duration;
use symbolon_devcluster::Spec;

const LIAR: u16 = 2;
const REPAIRED_NODE: u16 = 5;
const READY_TIMEOUT: Duration = Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn of_five_nodes_one_that_gives_wrong_parts_is_named_and_spoils_nothing() {
    let spec = Spec {
        nodes: 5,
        ..Spec::default()
    };
    let mut run = start_cluster_with(spec).await;
    run.cluster.kill(REPAIRED_NODE).unwrap();
    serving::write_secrets(&run, "").await;
    run.cluster.kill(LIAR).unwrap();
    run.cluster.start_sabotaged(LIAR, "wrong-parts").unwrap();
    run.cluster.wait_ready(READY_TIMEOUT).await.unwrap();
    run.cluster.start_sabotaged(REPAIRED_NODE, "sessions-unseen").unwrap();
    let mut last_status = None;
    let is_repaired = async || {
        let statuses = run.operator.status().await.into_iter();
        last_status = statuses
            .filter(|(node, _)| *node == REPAIRED_NODE)
            .find_map(|(_, status)| status.ok());
        let current_status = last_status.as_ref();
        current_status
            .is_some_and(|status| status.fragments == serving::SECRETS as u64 && status.fragments_missing == 0)
    };
    wait_until("the others give it its fragments", READY_TIMEOUT, is_repaired).await;
    let status = last_status.unwrap();
    assert_eq!(status.fragments_unproven, 0, "{}", run.logs());
    assert_eq!(status.wrong_parts, [u32::from(LIAR)], "{}", run.logs());
    // With two other nodes down, the fragments of the repaired node are needed.
    run.cluster.kill(1).unwrap();
    run.cluster.kill(LIAR).unwrap();
    for secret in 0..serving::SECRETS {
        let read = run.read(&format!("prod/{secret}"), None).await.unwrap();
        assert_eq!(read.value.expose(), format!("value {secret}").as_bytes());
        assert_eq!(read.culprits, Vec::new());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn of_five_nodes_three_are_enough_to_give_another_its_fragments() {
    let spec = Spec {
        nodes: 5,
        ..Spec::default()
    };
    let mut run = start_cluster_with(spec).await;
    run.cluster.kill(REPAIRED_NODE).unwrap();
    serving::write_secrets(&run, "").await;
    run.cluster.kill(1).unwrap();
    run.cluster.start_sabotaged(REPAIRED_NODE, "sessions-unseen").unwrap();
    let is_repaired = async || {
        let statuses = run.operator.status().await.into_iter();
        let mut repaired_node_statuses = statuses.filter(|(node, _)| *node == REPAIRED_NODE);
        let current_status = repaired_node_statuses.find_map(|(_, status)| status.ok());
        current_status
            .is_some_and(|status| status.fragments == serving::SECRETS as u64 && status.fragments_missing == 0)
    };
    wait_until("the others give it its fragments", READY_TIMEOUT, is_repaired).await;
}
