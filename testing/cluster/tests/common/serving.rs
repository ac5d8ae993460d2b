//! Helpers for a cluster in which one node lies to clients. Clients must read the right values, and never blame an
//! honest node.

use super::{RunningCluster, start_cluster};
use std::time::Duration;
use symbolon_client::{Culprit, PutOptions, Who};

/// The number of secrets that the helpers write and read.
pub const SECRETS: usize = 8;
const READS: usize = 24;

/// Writes a new version of every secret. The value is `value N`, followed by `suffix`.
pub async fn write_secrets(run: &RunningCluster, suffix: &str) {
    for number in 0..SECRETS {
        let path = format!("prod/{number}");
        let value = format!("value {number}{suffix}");
        let put = run.writer.put(&path, value.as_bytes(), PutOptions::default()).await;
        put.unwrap_or_else(|error| panic!("{error}\n{}", run.logs()));
    }
}

/// Starts a cluster with secrets, and restarts one of its nodes as a liar.
pub async fn start_with_liar(liar: u16, lie: &str) -> RunningCluster {
    let mut run = start_cluster().await;
    write_secrets(&run, "").await;
    run.cluster.kill(liar).unwrap();
    run.cluster.start_sabotaged(liar, lie).unwrap();
    run.cluster.wait_ready(Duration::from_secs(30)).await.unwrap();
    run
}

/// Reads every secret several times. Honest nodes are paused in turn so that the client asks the liar as well: it asks
/// the two nodes that answer fastest, the first of them for the ciphertext. Returns what the liar was blamed for.
pub async fn read_secrets(run: &mut RunningCluster, liar: u16, suffix: &str) -> Vec<Culprit> {
    let honest: Vec<u16> = run.cluster.nodes().into_iter().filter(|node| *node != liar).collect();
    let mut culprits = Vec::new();
    for read in 0..READS {
        let number = read % SECRETS;
        let path = format!("prod/{number}");
        let opened = match read % 3 {
            0 => run.read_without(honest[read / 3 % honest.len()], &path).await,
            _ => run.read(&path, None).await,
        };
        let opened = opened.unwrap_or_else(|error| panic!("{error}\n{}", run.logs()));
        assert_eq!(opened.value.expose(), format!("value {number}{suffix}").as_bytes());
        for culprit in opened.culprits {
            assert_eq!(culprit.who, Who::Node(liar), "an honest node was blamed: {culprit}");
            culprits.push(culprit);
        }
    }
    culprits
}
