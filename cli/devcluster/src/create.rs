//! Creates a cluster as an operator does: with HSM tokens, configurations, node keys, operators, and a genesis roster
//! that all nodes and operators sign.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use serde::{Deserialize, Serialize};

use crate::binaries::{Binaries, NotFound};
use crate::command::{CommandError, Step, StepOutput};
use crate::config::{NodeConfig, Ports};
use crate::paths::Paths;
use crate::token::{self, SOFTHSM_VARIABLE, TokenError};

/// The SPIFFE trust domain of all principals in a local cluster.
pub(crate) const TRUST_DOMAIN: &str = "spiffe://local";

/// The kind of HSM token that the nodes use as their root of trust.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TokenKind {
    /// One SoftHSM token for each node, behind PKCS#11.
    SoftHsm,
    /// One directory of key files for each node.
    Software,
}

/// The settings for a new local cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Spec {
    /// Number of nodes: 3, 5 or 7.
    pub nodes: u16,
    /// The number of operators. All of them sign the genesis roster.
    pub operators: u16,
    /// The number of operator signatures that a change of policies or identities needs. It is at most `operators`.
    pub signatures_needed: u16,
    /// The kind of HSM token that the nodes use.
    pub token: TokenKind,
    /// How the nodes are unsealed: `"token"` (by their own HSM token) or `"quorum"` (by operators). `"quorum"` takes
    /// effect once the operators have created their keys.
    pub unseal: &'static str,
    /// The nodes' regions, assigned in turn; if empty, each node has its own.
    pub regions: &'static [&'static str],
    /// The longest round trip between two nodes in milliseconds, as the nodes' configuration states it.
    pub round_trip_ms: u64,
    /// Whether others reach each node through a relay that adds latency. See [`crate::Cluster::start_relays`].
    pub relayed: bool,
    /// The nodes' audit mode. With `"durable"`, a node releases a fragment after the audit record is synced to disk.
    /// With `"buffered"`, it does so once the record is written.
    pub audit: &'static str,
    /// Log level of the nodes.
    pub log_level: &'static str,
    /// The number of log entries between two snapshots, or `None` for the nodes' default.
    pub snapshot_entries: Option<u64>,
    /// The amount by which the replicated log grows between two snapshots, in MiB, or `None` for the nodes' default.
    pub snapshot_mib: Option<u64>,
}

impl Default for Spec {
    fn default() -> Self {
        Self {
            nodes: 3,
            operators: 1,
            signatures_needed: 1,
            token: TokenKind::SoftHsm,
            unseal: "token",
            regions: &[],
            round_trip_ms: 75,
            relayed: false,
            audit: "durable",
            log_level: "info",
            snapshot_entries: None,
            snapshot_mib: None,
        }
    }
}

/// An error in creating a local cluster.
#[derive(Debug, thiserror::Error)]
pub enum CreateError {
    /// The directory already holds a cluster.
    #[error("{} already contains a cluster", .0.display())]
    Exists(PathBuf),
    /// The executable `symbolon` or `symbolon-node` was not found.
    #[error(transparent)]
    NotFound(#[from] NotFound),
    /// A file or port could not be used.
    #[error("{resource}: {source}")]
    Io {
        /// The file or port that could not be used.
        resource: String,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// An HSM token could not be created.
    #[error(transparent)]
    Token(#[from] TokenError),
    /// The command of a setup step failed.
    #[error(transparent)]
    Step(#[from] CommandError),
    /// A configuration could not be written as TOML.
    #[error("node configuration error: {0}")]
    Config(#[from] toml::ser::Error),
}

/// The content of `cluster.toml`, from which [`crate::Cluster::open`] reopens a cluster.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Description {
    pub(crate) endpoint: String,
    pub(crate) token: TokenKind,
    pub(crate) operators: Vec<String>,
    pub(crate) nodes: Vec<NodeDescription>,
}

/// The index and the ports of one node.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct NodeDescription {
    pub(crate) index: u16,
    pub(crate) ports: Ports,
}

/// Creates all files of a cluster under `paths`. Returns the cluster's description and the commands that were run.
pub(crate) async fn create(
    paths: &Paths,
    spec: Spec,
    binaries: &Binaries,
) -> Result<(Description, Vec<StepOutput>), CreateError> {
    if paths.description().exists() {
        return Err(CreateError::Exists(paths.root().to_path_buf()));
    }
    create_directories(paths)?;
    let nodes = allocate_ports(spec.nodes, spec.relayed)?;
    let mut steps = Vec::new();
    for NodeDescription { index, ports } in &nodes {
        if spec.token == TokenKind::SoftHsm {
            token::initialise(paths, *index).await?;
        }
        let config = toml::to_string(&NodeConfig::new(paths, *index, *ports, spec)?)?;
        write(&paths.config(*index), config.as_bytes())?;
        let config = paths.config(*index);
        let entry = paths.entry(*index);
        let step = node_step(paths, binaries, *index, spec.token)
            .arg("prepare")
            .arg("--config")
            .arg(&config);
        steps.push(step.arg("--out").arg(&entry).run().await?);
    }
    let operators: Vec<String> = (1..=spec.operators).map(|number| format!("op-{number}")).collect();
    for operator in &operators {
        let name = format!("{TRUST_DOMAIN}/operator/{operator}");
        let file = paths.identity(operator);
        let step = Step::new(&binaries.cli)
            .arg("operator")
            .arg("new")
            .arg(&name)
            .arg("--out")
            .arg(&file);
        steps.push(step.run().await?);
    }
    steps.extend(create_genesis(paths, binaries, spec, &nodes, &operators).await?);
    let check = Step::new(&binaries.cli)
        .arg("init")
        .arg("check")
        .arg("--field")
        .arg("endpoint");
    let genesis = paths.genesis();
    let check_output = check.arg(&genesis).run().await?;
    let endpoint = check_output.stdout.trim().to_owned();
    steps.push(check_output);
    let description = Description {
        endpoint,
        token: spec.token,
        operators,
        nodes,
    };
    write(&paths.description(), toml::to_string(&description)?.as_bytes())?;
    Ok((description, steps))
}

/// Prepares a node that can join a running cluster: its HSM token, configuration, keys and roster entry.
pub(crate) async fn prepare_joining_node(
    paths: &Paths,
    cluster: &Description,
    (index, region): (u16, &str),
    binaries: &Binaries,
) -> Result<NodeDescription, CreateError> {
    let spec = Spec {
        token: cluster.token,
        ..Spec::default()
    };
    let new_node = allocate_ports(1, false)?.pop();
    let ports = new_node.map(|node| node.ports).ok_or_else(|| CreateError::Io {
        resource: "a free port on 127.0.0.1".to_owned(),
        source: io::ErrorKind::AddrInUse.into(),
    })?;
    if spec.token == TokenKind::SoftHsm {
        token::initialise(paths, index).await?;
    }
    let config = NodeConfig::new(paths, index, ports, spec)?.joining(&cluster.endpoint, region);
    write(&paths.config(index), toml::to_string(&config)?.as_bytes())?;
    let config = paths.config(index);
    let entry = paths.entry(index);
    let step = node_step(paths, binaries, index, spec.token).arg("prepare");
    step.arg("--config").arg(&config).arg("--out").arg(&entry).run().await?;
    Ok(NodeDescription { index, ports })
}

/// Creates the genesis roster with `symbolon init`, and has every operator and every node sign it.
async fn create_genesis(
    paths: &Paths,
    binaries: &Binaries,
    spec: Spec,
    nodes: &[NodeDescription],
    operators: &[String],
) -> Result<Vec<StepOutput>, CommandError> {
    let mut steps = Vec::new();
    let genesis = paths.genesis();
    let public_files: Vec<PathBuf> = operators
        .iter()
        .map(|operator| public_file_path(&paths.identity(operator)))
        .collect();
    let entries: Vec<PathBuf> = nodes.iter().map(|node| paths.entry(node.index)).collect();
    let signatures_needed = spec.signatures_needed.to_string();
    let mut step = Step::new(&binaries.cli).arg("init");
    for public_file in &public_files {
        step = step.arg("--operator").arg(public_file);
    }
    for entry in &entries {
        step = step.arg("--node").arg(entry);
    }
    steps.push(
        step.arg("--signatures")
            .arg(&signatures_needed)
            .arg("--out")
            .arg(&genesis)
            .run()
            .await?,
    );
    let check_step = Step::new(&binaries.cli)
        .arg("init")
        .arg("check")
        .arg(&genesis)
        .arg("--field")
        .arg("hash");
    let check_output = check_step.run().await?;
    let hash = check_output.stdout.trim().to_owned();
    steps.push(check_output);
    for operator in operators {
        let identity = paths.identity(operator);
        let step = Step::new(&binaries.cli)
            .arg("init")
            .arg("sign")
            .arg(&genesis)
            .arg("--identity")
            .arg(&identity)
            .arg("--hash")
            .arg(&hash);
        steps.push(step.run().await?);
    }
    for node in nodes {
        let config = paths.config(node.index);
        let step = node_step(paths, binaries, node.index, spec.token);
        steps.push(
            step.arg("sign-genesis")
                .arg("--config")
                .arg(&config)
                .arg(&genesis)
                .run()
                .await?,
        );
    }
    Ok(steps)
}

/// Returns the path of the public file that `operator new` and `identity new` write next to the identity.
pub(crate) fn public_file_path(identity: &Path) -> PathBuf {
    let mut name = identity.as_os_str().to_owned();
    name.push(".pub");
    name.into()
}

fn node_step<'a>(paths: &Paths, binaries: &'a Binaries, node: u16, kind: TokenKind) -> Step<'a> {
    let step = Step::new(&binaries.node);
    match kind {
        TokenKind::SoftHsm => step.variable(SOFTHSM_VARIABLE, paths.softhsm_conf(node)),
        TokenKind::Software => step,
    }
}

fn create_directories(paths: &Paths) -> Result<(), CreateError> {
    use std::os::unix::fs::DirBuilderExt;
    let mut builder = fs::DirBuilder::new();
    builder.recursive(true).mode(0o700);
    for folder in paths.directories() {
        let io_error = |source| CreateError::Io {
            resource: folder.display().to_string(),
            source,
        };
        builder.create(&folder).map_err(io_error)?;
    }
    Ok(())
}

fn write(path: &Path, content: &[u8]) -> Result<(), CreateError> {
    fs::write(path, content).map_err(|source| CreateError::Io {
        resource: path.display().to_string(),
        source,
    })
}

/// The range from which the nodes' ports are chosen. Linux assigns these ports only if a program asks for them by
/// number (`ip_local_port_range` begins at 32,768), so no client's socket takes a node's port while the node is down.
const PORT_RANGE: std::ops::Range<u16> = 10_240..32_768;
/// The number of random ports to try before giving up. Most ports are free.
const PORT_ATTEMPTS: usize = 100;

/// Returns a random port that this process has not chosen lately. A port looks free while its node is stopped or starting.
fn unused_port() -> u16 {
    static CHOSEN: Mutex<BTreeSet<u16>> = Mutex::new(BTreeSet::new());
    let mut chosen = CHOSEN.lock().unwrap_or_else(PoisonError::into_inner);
    if chosen.len() > PORT_RANGE.len() / 2 {
        chosen.clear();
    }
    loop {
        let port = rand::random_range(PORT_RANGE);
        if chosen.insert(port) {
            return port;
        }
    }
}

/// Binds a random free port.
pub(crate) fn bind_free_port<S>(bind: impl Fn((&'static str, u16)) -> io::Result<S>) -> io::Result<S> {
    let attempts = (0..PORT_ATTEMPTS).map(|_| bind(("127.0.0.1", unused_port())));
    let mut last_error = io::Error::from(io::ErrorKind::AddrInUse);
    for attempt in attempts {
        match attempt {
            Ok(socket) => return Ok(socket),
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}

/// Chooses free loopback ports for each node. The sockets stay open until all ports are chosen, so that none is
/// assigned twice. Another program may take a port before the node starts, and the node then reports the error.
fn allocate_ports(nodes: u16, relayed: bool) -> Result<Vec<NodeDescription>, CreateError> {
    let io_error = |source| CreateError::Io {
        resource: "a free port on 127.0.0.1".to_owned(),
        source,
    };
    let sockets = (0..nodes)
        .map(|_| {
            let relay = relayed.then(|| bind_free_port(UdpSocket::bind)).transpose()?;
            Ok((
                bind_free_port(UdpSocket::bind)?,
                bind_free_port(TcpListener::bind)?,
                relay,
            ))
        })
        .collect::<io::Result<Vec<(UdpSocket, TcpListener, Option<UdpSocket>)>>>()
        .map_err(io_error)?;
    let ports = sockets.iter().map(|(quic, http, relay)| {
        Ok(Ports {
            quic: quic.local_addr()?,
            http: http.local_addr()?,
            relay: relay.as_ref().map(UdpSocket::local_addr).transpose()?,
        })
    });
    let ports = ports.collect::<io::Result<Vec<Ports>>>().map_err(io_error)?;
    Ok((1..)
        .zip(ports)
        .map(|(index, ports)| NodeDescription { index, ports })
        .collect())
}

impl NodeDescription {
    pub(crate) fn http(&self) -> SocketAddr {
        self.ports.http
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_port_is_given_twice() {
        let nodes = allocate_ports(7, false).unwrap();
        let mut quic: Vec<u16> = nodes.iter().map(|node| node.ports.quic.port()).collect();
        quic.sort_unstable();
        quic.dedup();
        assert_eq!(quic.len(), 7);
        assert!(quic.iter().all(|port| PORT_RANGE.contains(port)));
        assert_eq!(
            nodes.iter().map(|node| node.index).collect::<Vec<_>>(),
            [1, 2, 3, 4, 5, 6, 7]
        );
    }

    #[test]
    fn the_public_half_lies_beside_the_identity() {
        assert_eq!(
            public_file_path(Path::new("/a/op-1.identity")),
            Path::new("/a/op-1.identity.pub")
        );
    }

    #[tokio::test]
    async fn a_folder_that_holds_a_cluster_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let paths = Paths::new(folder.path());
        fs::write(paths.description(), b"").unwrap();
        let binaries = Binaries {
            node: "/nowhere".into(),
            cli: "/nowhere".into(),
        };
        let error = create(&paths, Spec::default(), &binaries).await.unwrap_err();
        assert!(matches!(error, CreateError::Exists(_)), "{error}");
    }
}
