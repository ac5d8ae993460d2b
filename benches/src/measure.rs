//! Measures the resource usage of the processes: CPU time, memory, disk syncs and disk space.

use nix::sys::resource::{UsageWho, getrusage};
use std::path::Path;
use symbolon_client::Client;
use symbolon_devcluster::{Cluster, ClusterError};

#[derive(Debug, thiserror::Error)]
pub(crate) enum MeasureError {
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    #[error("{0}")]
    Io(#[from] std::io::Error),
    #[error("the kernel does not say what this process used: {0}")]
    Rusage(nix::Error),
    #[error("/proc of a node cannot be read")]
    Proc,
}

/// The cumulative CPU time of the nodes and the client, and the nodes' number of disk syncs.
pub(crate) struct Usage {
    pub(crate) nodes_us: f64,
    pub(crate) client_us: f64,
    pub(crate) syncs: u64,
}

/// The resources that were used between two [`Usage`] snapshots.
pub(crate) struct UsageDelta {
    pub(crate) nodes_us: f64,
    pub(crate) client_us: f64,
    /// The number of disk syncs. It is counted only for Symbolon nodes.
    pub(crate) syncs: Option<u64>,
    /// The number of instructions that the nodes executed, or `None` if the machine cannot count them.
    pub(crate) instructions: Option<u64>,
}

impl Usage {
    pub(crate) async fn now(cluster: &mut Cluster, operator: &Client) -> Result<Self, MeasureError> {
        let mut nodes_us = 0.0;
        for node in cluster.nodes() {
            nodes_us += process_cpu_us(cluster.pid(node)?)?;
        }
        let client_us = own_cpu_us()?;
        let syncs = operator
            .status()
            .await
            .into_iter()
            .filter_map(|(_, status)| status.ok())
            .map(|status| status.syncs)
            .sum();
        Ok(Self {
            nodes_us,
            client_us,
            syncs,
        })
    }

    pub(crate) fn since(&self, before: &Self) -> UsageDelta {
        UsageDelta {
            nodes_us: self.nodes_us - before.nodes_us,
            client_us: self.client_us - before.client_us,
            // `None` if the sum is smaller because a node did not answer the second time.
            syncs: self.syncs.checked_sub(before.syncs),
            instructions: None,
        }
    }
}

/// Returns the user and system CPU time of this process, in µs.
pub(crate) fn own_cpu_us() -> Result<f64, MeasureError> {
    let usage = getrusage(UsageWho::RUSAGE_SELF).map_err(MeasureError::Rusage)?;
    let us = |time: nix::sys::time::TimeVal| time.tv_sec() as f64 * 1e6 + time.tv_usec() as f64;
    Ok(us(usage.user_time()) + us(usage.system_time()))
}

/// Returns the process IDs of the nodes.
pub(crate) fn pids(cluster: &mut Cluster) -> Result<Vec<u32>, MeasureError> {
    let nodes = cluster.nodes();
    nodes.into_iter().map(|node| Ok(cluster.pid(node)?)).collect()
}

/// Returns the user and system CPU time of the process `pid`, in µs. The kernel counts in ticks of 10 ms.
pub(crate) fn process_cpu_us(pid: u32) -> Result<f64, MeasureError> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat"))?;
    let (_, fields) = stat.rsplit_once(')').ok_or(MeasureError::Proc)?;
    let mut fields = fields.split_whitespace().skip(11);
    let mut ticks = || {
        fields
            .next()
            .and_then(|ticks| ticks.parse::<f64>().ok())
            .ok_or(MeasureError::Proc)
    };
    Ok((ticks()? + ticks()?) * 10_000.0)
}

/// Returns the resident memory of each node, in KiB.
fn memory(cluster: &mut Cluster) -> Result<Vec<u64>, MeasureError> {
    pids(cluster)?.into_iter().map(resident_kib).collect()
}

/// Returns the resident memory of the largest node, in KiB.
pub(crate) fn max_resident_kib(cluster: &mut Cluster) -> Result<u64, MeasureError> {
    Ok(memory(cluster)?.into_iter().max().unwrap_or_default())
}

/// Returns the resident memory of the process `pid`, in KiB.
pub(crate) fn resident_kib(pid: u32) -> Result<u64, MeasureError> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
    let line = status
        .lines()
        .find(|line| line.starts_with("VmRSS:"))
        .ok_or(MeasureError::Proc)?;
    let kib = line.split_whitespace().nth(1).and_then(|kib| kib.parse().ok());
    kib.ok_or(MeasureError::Proc)
}

/// Returns the total size of all nodes' data directories, in bytes.
pub(crate) fn disk_bytes(cluster: &Cluster) -> Result<u64, MeasureError> {
    cluster
        .nodes()
        .into_iter()
        .map(|node| directory_bytes(&cluster.paths().data(node)))
        .sum()
}

fn directory_bytes(path: &Path) -> Result<u64, MeasureError> {
    let mut bytes = 0;
    for entry in std::fs::read_dir(path)? {
        let entry = entry?;
        let metadata = entry.metadata()?;
        // Count file lengths rather than blocks, because the database reserves blocks for its write-ahead log long
        // before it fills them.
        bytes += if metadata.is_dir() {
            directory_bytes(&entry.path())?
        } else {
            metadata.len()
        };
    }
    Ok(bytes)
}
