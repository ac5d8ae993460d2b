//! The setup for all end-to-end tests: clusters of real processes with real SoftHSM tokens.
#![allow(
    dead_code,
    unreachable_pub,
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing
)]

pub mod flooding;
pub mod lossy;
pub mod serving;
pub mod writers;

use std::str::FromStr;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use symbolon_client::{Client, Code, Error, Opened, Options, v1};
use symbolon_crypto::provider::AwsLc;
use symbolon_crypto::sign::SigningKey;
use symbolon_devcluster::{AgentSpec, Cluster, Spec};
use symbolon_wire::tls;
use tempfile::TempDir;
use tokio::sync::{Semaphore, SemaphorePermit};

/// Limits the clusters that run concurrently, so that two cores are enough for their nodes to answer in time. A cluster
/// that mostly waits takes one permit, and a cluster under load takes [`BUSY_PERMITS`].
pub static CLUSTER_PERMITS: Semaphore = Semaphore::const_new(3);

/// The permits that a cluster under load takes. They are more than half, so that two such clusters never run together.
const BUSY_PERMITS: u32 = 2;

/// Policies that allow the groups `writers` and `operators` every action, and let `readers` read below `prod`.
pub const POLICIES: &str = r#"@id("writers") permit(principal in Group::"writers", action, resource);
@id("readers") permit(principal in Group::"readers", action == Action::"read", resource in Folder::"prod");
@id("operators") permit(principal in Group::"operators", action, resource);
"#;

/// A running cluster and its clients.
pub struct RunningCluster {
    /// The cluster's node processes and files.
    pub cluster: Cluster,
    /// A client with the identity of the cluster's operator.
    pub operator: Client,
    /// A client for an agent in the group `writers`.
    pub writer: Client,
    /// A client for an agent in the group `readers`.
    pub reader: Client,
    directory: TempDir,
    _permit: SemaphorePermit<'static>,
}

/// Starts a cluster of three nodes, sets the policies, and registers two agents.
pub async fn start_cluster() -> RunningCluster {
    start_cluster_with(Spec::default()).await
}

/// Starts a cluster as [`start_cluster`] does, with the settings in `spec`.
pub async fn start_cluster_with(spec: Spec) -> RunningCluster {
    start(spec, CLUSTER_PERMITS.acquire().await.unwrap()).await
}

/// Starts a cluster as [`start_cluster_with`] does, for a test that keeps a processor busy.
pub async fn start_busy_cluster(spec: Spec) -> RunningCluster {
    start(spec, CLUSTER_PERMITS.acquire_many(BUSY_PERMITS).await.unwrap()).await
}

/// Waits until all nodes have applied what any of them has now.
pub async fn wait_for_replication(operator: &Client) {
    let applied = async || {
        let answers = operator.status().await.into_iter();
        answers.map(|(_, answer)| answer.map_or(0, |status| status.applied))
    };
    let newest = applied().await.max();
    wait_until("all nodes have caught up", Duration::from_secs(60), async || {
        applied().await.min() >= newest
    })
    .await;
}

async fn start(spec: Spec, permit: SemaphorePermit<'static>) -> RunningCluster {
    let directory = tempfile::Builder::new().prefix("symbolon-e2e").tempdir().unwrap();
    let mut cluster = Cluster::create(directory.path().join("cluster"), spec).await.unwrap();
    cluster.start_all(Duration::from_secs(60)).await.unwrap();
    let operator = cluster.operator().await.unwrap();
    operator
        .set_policies(
            None,
            vec![v1::PolicySource {
                name: "e2e.cedar".to_owned(),
                text: POLICIES.to_owned(),
            }],
        )
        .await
        .unwrap();
    let writer = cluster
        .register_agent(&operator, AgentSpec::new("writer", &["writers"]))
        .await
        .unwrap();
    let reader = cluster
        .register_agent(&operator, AgentSpec::new("reader", &["readers"]))
        .await
        .unwrap();
    wait_for_replication(&operator).await;
    let writer = cluster.client(writer, Options::default()).await.unwrap();
    let reader = cluster.client(reader, Options::default()).await.unwrap();
    RunningCluster {
        cluster,
        operator,
        writer,
        reader,
        directory,
        _permit: permit,
    }
}

impl RunningCluster {
    /// Checks that every node's audit log verifies, from its first leaf on.
    pub async fn verify_audit_logs(&self) {
        for node in self.cluster.nodes() {
            let result = symbolon_client::audit::verify(&self.operator, node).await;
            assert!(result.is_ok(), "node {node}: {}", result.unwrap_err());
        }
    }

    /// Reads a secret as the `reader` agent, with the retries of [`retry_transient`].
    pub async fn read(&self, path: &str, version: Option<u64>) -> Result<Opened, Error> {
        retry_transient(|| self.reader.get(path, version, "")).await
    }

    /// Reads while a node is paused, so that the client asks the third node. The pause lasts until the read ends, at
    /// most 2 s. After a shorter fixed pause, the node might still answer in time on a slow machine, where clients wait
    /// longer before they ask another one.
    pub async fn read_without(&mut self, node: u16, path: &str) -> Result<Opened, Error> {
        self.cluster.pause(node).unwrap();
        let reader = self.reader.clone();
        let owned_path = path.to_owned();
        let mut read_task = tokio::spawn(async move { reader.get(&owned_path, None, "").await });
        let read = tokio::time::timeout(Duration::from_secs(2), &mut read_task).await;
        self.cluster.resume(node).unwrap();
        let read = match read {
            Ok(read) => read.unwrap(),
            // The paused node may be the leader, or may be needed against a node that lies.
            Err(_) => read_task.await.unwrap(),
        };
        match read {
            Err(_) => self.read(path, None).await,
            read => read,
        }
    }

    /// Returns the logs of all nodes, for the message of a failing test.
    pub fn logs(&self) -> String {
        let read = |node| std::fs::read_to_string(self.cluster.paths().log(node)).unwrap_or_default();
        self.cluster
            .nodes()
            .into_iter()
            .map(|node| format!("--- node {node}\n{}", read(node)))
            .collect()
    }
}

/// Retries `operation` for up to 60 s while no node can tell whether its state is fresh. That happens during a change
/// of leader, which a slow disk may cause, or while two nodes contradict each other and the third has not answered.
pub async fn retry_transient<T, F: Future<Output = Result<T, Error>>>(
    mut operation: impl FnMut() -> F,
) -> Result<T, Error> {
    let started = Instant::now();
    loop {
        match operation().await {
            Err(error)
                if matches!(error.code, Code::NotFresh | Code::NoQuorum | Code::Diverged)
                    && started.elapsed() < Duration::from_secs(60) => {}
            result => return result,
        }
    }
}

/// Polls until `condition` returns true, and returns how long that took. Panics after `timeout`.
pub async fn wait_until(description: &str, timeout: Duration, mut condition: impl AsyncFnMut() -> bool) -> Duration {
    let started = Instant::now();
    while !condition().await {
        assert!(started.elapsed() < timeout, "not within {timeout:?}: {description}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    started.elapsed()
}

/// Returns the number in the environment variable `variable`, or `default` if it is not set. `make soak` sets such
/// variables to change how much work a test does.
pub fn number_from_env<N: FromStr>(variable: &str, default: N) -> N {
    std::env::var(variable).map_or(default, |number| number.parse().ok().expect("a number"))
}

/// Generates the TLS identity of an unregistered client.
pub fn unregistered_identity() -> tls::Identity {
    let key = SigningKey::generate(&mut rand::rng());
    tls::self_signed(key.to_pkcs8_der().unwrap().expose(), now_s() - 60, now_s() + 600).unwrap()
}

/// Returns the current Unix time in seconds.
pub fn now_s() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs()
}

/// Loads the TLS identity of a registered agent from its identity file.
pub fn registered_identity(run: &RunningCluster, name: &str) -> tls::Identity {
    use base64::Engine;
    let text = std::fs::read_to_string(run.cluster.paths().identity(name)).unwrap();
    let (_, pem) = text.split_once("-----BEGIN PRIVATE KEY-----").unwrap();
    let (pem, _) = pem.split_once("-----END PRIVATE KEY-----").unwrap();
    let pem: String = pem.split_whitespace().collect();
    let der = base64::engine::general_purpose::STANDARD.decode(pem).unwrap();
    tls::self_signed(&der, now_s() - 60, now_s() + 600).unwrap()
}

/// Returns the TLS configuration for connecting to node 1 with `identity`.
pub fn tls_config(run: &RunningCluster, identity: tls::Identity, alpn: &[u8]) -> rustls::ClientConfig {
    let expected = run.operator.roster().nodes.first().unwrap().identity.clone();
    tls::client_config(identity, alpn, Some(expected), Arc::new(AwsLc)).unwrap()
}

/// Clones a client into an `Arc`, so that tasks can share it.
pub fn shared(client: &Client) -> Arc<Client> {
    Arc::new(client.clone())
}
