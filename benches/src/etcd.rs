//! Starts and stops an etcd cluster for comparison: three members of Debian's `etcd-server` on loopback, each with its
//! own directory. The members use etcd's defaults, so a put is acknowledged after a majority has synced it.

use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use crate::grpc::{Connection, GrpcError, StatusRequest, StatusResponse};
use crate::measure::{self, MeasureError};

/// How long the members may take to elect a leader.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Debug, thiserror::Error)]
pub(crate) enum EtcdError {
    #[error("etcd: {0}")]
    Io(#[from] std::io::Error),
    #[error("etcd: {0}")]
    Grpc(#[from] GrpcError),
    #[error(transparent)]
    Measure(#[from] MeasureError),
    #[error("etcd: no leader within {} s; its members wrote: {log}", ELECTION_TIMEOUT.as_secs())]
    NoLeader { log: String },
}

/// A running etcd cluster of three members, which are killed when it is dropped.
pub(crate) struct Etcd {
    members: Vec<Child>,
    client_addresses: Vec<SocketAddr>,
    log_files: Vec<std::path::PathBuf>,
}

impl Drop for Etcd {
    fn drop(&mut self) {
        for member in &mut self.members {
            // This fails if the member has already exited.
            let _ = member.kill();
            let _ = member.wait();
        }
    }
}

/// Returns `count` free loopback addresses. Each is bound once and released, so another program may take it first.
fn free_addresses(count: usize) -> std::io::Result<Vec<SocketAddr>> {
    let listeners: Vec<TcpListener> = (0..count)
        .map(|_| TcpListener::bind(("127.0.0.1", 0)))
        .collect::<std::io::Result<_>>()?;
    listeners.iter().map(TcpListener::local_addr).collect()
}

/// Returns the version of the installed etcd, or `None` if etcd is not installed.
pub(crate) fn version() -> Option<String> {
    let output = Command::new("etcd")
        .arg("--version")
        .env_clear()
        .env("PATH", search_path())
        .output()
        .ok()?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    text.lines().next()?.strip_prefix("etcd Version: ").map(str::to_owned)
}

fn search_path() -> std::ffi::OsString {
    std::env::var_os("PATH").unwrap_or_else(|| "/usr/local/bin:/usr/bin:/bin".into())
}

impl Etcd {
    /// Starts three members, with their data under `directory`, and waits until they have elected a leader.
    pub(crate) async fn start(directory: &Path) -> Result<Self, EtcdError> {
        let peers = free_addresses(3)?;
        let clients = free_addresses(3)?;
        let name = |index: usize| format!("member-{}", index + 1);
        let cluster: Vec<String> = (0..)
            .zip(&peers)
            .map(|(index, peer)| format!("{}=http://{peer}", name(index)))
            .collect();
        let mut etcd = Self {
            members: Vec::new(),
            client_addresses: clients.clone(),
            log_files: Vec::new(),
        };
        for (index, (peer, client)) in peers.iter().zip(&clients).enumerate() {
            let data = directory.join(name(index));
            std::fs::create_dir_all(&data)?;
            let log = data.join("log");
            let member = Command::new("etcd")
                // The environment may hold the settings of a system-wide etcd.
                .env_clear()
                .env("PATH", search_path())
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
                ])
                .stdin(Stdio::null())
                .stdout(Stdio::null())
                .stderr(std::fs::File::create(&log)?)
                .spawn()?;
            etcd.members.push(member);
            etcd.log_files.push(log);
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
        let log = self
            .log_files
            .iter()
            .filter_map(|log| std::fs::read_to_string(log).ok())
            .collect();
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

    /// Returns the user and system CPU time of all members together, in µs.
    pub(crate) fn cpu_us(&self) -> Result<f64, EtcdError> {
        let mut total = 0.0;
        for member in &self.members {
            total += measure::process_cpu_us(member.id())?;
        }
        Ok(total)
    }

    /// Returns the resident memory of the largest member, in KiB.
    pub(crate) fn max_resident_kib(&self) -> Result<u64, EtcdError> {
        let mut largest = 0;
        for member in &self.members {
            largest = largest.max(measure::resident_kib(member.id())?);
        }
        Ok(largest)
    }
}

async fn is_leader(member: SocketAddr) -> Result<bool, GrpcError> {
    let connection = Connection::open(member).await?;
    let status: StatusResponse = connection
        .call("/etcdserverpb.Maintenance/Status", &StatusRequest {})
        .await?;
    Ok(status.leader != 0 && status.header.is_some_and(|header| header.member_id == status.leader))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_different_and_on_loopback() {
        let mut addresses = free_addresses(6).unwrap();
        assert!(
            addresses
                .iter()
                .all(|address| address.ip().is_loopback() && address.port() != 0)
        );
        addresses.sort();
        addresses.dedup();
        assert_eq!(addresses.len(), 6);
    }
}
