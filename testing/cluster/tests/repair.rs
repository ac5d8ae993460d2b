//! Real nodes that give another its fragments back, although one of them lies.

use crate::common::{running_as, serving, until};
use std::time::Duration;
use symbolon_devcluster::Spec;

const LIAR: u16 = 2;
const LOSER: u16 = 5;
const READY: Duration = Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn of_five_nodes_one_that_gives_wrong_parts_is_named_and_spoils_nothing() {
    let spec = Spec {
        nodes: 5,
        ..Spec::default()
    };
    let mut run = running_as(spec).await;
    run.cluster.kill(LOSER).unwrap();
    serving::write(&run, "").await;
    run.cluster.kill(LIAR).unwrap();
    run.cluster.start_sabotaged(LIAR, "wrong-parts").unwrap();
    run.cluster.wait_ready(READY).await.unwrap();
    run.cluster.start_sabotaged(LOSER, "sessions-unseen").unwrap();
    let mut last = None;
    let whole = async || {
        let statuses = run.operator.status().await.into_iter();
        last = statuses
            .filter(|(node, _)| *node == LOSER)
            .find_map(|(_, status)| status.ok());
        let told = last.as_ref();
        told.is_some_and(|told| told.fragments == serving::SECRETS as u64 && told.fragments_missing == 0)
    };
    until("the others give it its fragments", READY, whole).await;
    let told = last.unwrap();
    assert_eq!(told.fragments_unproven, 0, "{}", run.logs());
    assert_eq!(told.wrong_parts, [u32::from(LIAR)], "{}", run.logs());
    // With two others away, its fragments are needed.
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
    let mut run = running_as(spec).await;
    run.cluster.kill(LOSER).unwrap();
    serving::write(&run, "").await;
    run.cluster.kill(1).unwrap();
    run.cluster.start_sabotaged(LOSER, "sessions-unseen").unwrap();
    let whole = async || {
        let statuses = run.operator.status().await.into_iter();
        let mut own = statuses.filter(|(node, _)| *node == LOSER);
        let told = own.find_map(|(_, status)| status.ok());
        told.is_some_and(|told| told.fragments == serving::SECRETS as u64 && told.fragments_missing == 0)
    };
    until("the others give it its fragments", READY, whole).await;
}
