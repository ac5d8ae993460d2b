//! Starts and stops an etcd cluster for comparison: three members of Debian's `etcd-server` on loopback, each with its
//! own directory. The members use etcd's defaults, so a put is acknowledged after a majority has synced it.

use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use crate::grpc::{Connection, GrpcError, StatusRequest, StatusResponse};
use crate::servers::{self, Servers};

/// How long the members may take to elect a leader.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Debug, thiserror::Error)]
pub(crate) enum EtcdError {
    #[error("etcd: {0}")]
    Io(#[from] std::io::Error),
    #[error("etcd: {0}")]
    Grpc(#[from] GrpcError),
    #[error("etcd: no leader within {} s; its members wrote: {log}", ELECTION_TIMEOUT.as_secs())]
    NoLeader { log: String },
}

/// A running etcd cluster of three members, which are killed when it is dropped.
pub(crate) struct Etcd {
    pub(crate) servers: Servers,
    client_addresses: Vec<SocketAddr>,
}

impl Etcd {
    /// Starts three members, with their data under `directory`, and waits until they have elected a leader.
    pub(crate) async fn start(directory: &Path) -> Result<Self, EtcdError> {
        let mut peers = servers::free_addresses(6)?;
        let clients = peers.split_off(3);
        let name = |index: usize| format!("member-{}", index + 1);
        let cluster: Vec<String> = (0..)
            .zip(&peers)
            .map(|(index, peer)| format!("{}=http://{peer}", name(index)))
            .collect();
        let mut etcd = Self {
            servers: Servers::default(),
            client_addresses: clients.clone(),
        };
        for (index, (peer, client)) in peers.iter().zip(&clients).enumerate() {
            let data = directory.join(name(index));
            std::fs::create_dir_all(&data)?;
            let mut command = servers::command("etcd");
            command
                .args(["--name", &name(index), "--logger", "zap", "--log-level", "error"])
                .arg("--data-dir")
                .arg(data.join("data"))
                .args(["--listen-peer-urls", &format!("http://{peer}")])
                .args(["--initial-advertise-peer-urls", &format!("http://{peer}")])
                .args(["--listen-client-urls", &format!("http://{client}")])
                .args(["--advertise-client-urls", &format!("http://{client}")])
                .args(["--initial-cluster", &cluster.join(",")])
                .args([
                    "--initial-cluster-state",
                    "new",
                    "--initial-cluster-token",
                    "symbolon-bench",
                ]);
            etcd.servers.start(&mut command, data.join("log"))?;
        }
        etcd.leader().await?;
        Ok(etcd)
    }

    /// Waits for a leader and returns its client address. Writes are sent to the leader, which is the best case for
    /// etcd.
    async fn leader(&self) -> Result<SocketAddr, EtcdError> {
        let deadline = Instant::now() + ELECTION_TIMEOUT;
        while Instant::now() < deadline {
            for client in &self.client_addresses {
                if is_leader(*client).await.unwrap_or(false) {
                    return Ok(*client);
                }
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        let log = self.servers.logs()?;
        Err(EtcdError::NoLeader { log })
    }

    /// Opens `count` connections to the leader.
    pub(crate) async fn connections(&self, count: usize) -> Result<Vec<Connection>, EtcdError> {
        let leader = self.leader().await?;
        let mut connections = Vec::with_capacity(count);
        for _ in 0..count {
            connections.push(Connection::open(leader).await?);
        }
        Ok(connections)
    }
}

async fn is_leader(member: SocketAddr) -> Result<bool, GrpcError> {
    let connection = Connection::open(member).await?;
    let status: StatusResponse = connection
        .call("/etcdserverpb.Maintenance/Status", &StatusRequest {})
        .await?;
    Ok(status.leader != 0 && status.header.is_some_and(|header| header.member_id == status.leader))
}
