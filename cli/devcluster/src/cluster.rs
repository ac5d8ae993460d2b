//! Controls the processes of a local cluster, and connects to it.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::net::UdpSocket;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::sync::Arc;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use symbolon_client::{Client, Endpoint, Identity, Options};

use crate::binaries::{Binaries, NotFound};
use crate::command::StepOutput;
use crate::config::region;
use crate::create::{self, CreateError, Description, NodeDescription, Spec, TokenKind};
use crate::dump::{self, DumpError};
use crate::http::{self, HttpError, Response};
use crate::leak::{Needles, Report, scan_process};
use crate::limits::POLL_INTERVAL;
use crate::paths::Paths;
use crate::process::{Process, ProcessError, last_lines, running_node_pid};
use crate::relay::{OneWayDelay, RelayedNode, Relays};
use crate::token::SOFTHSM_VARIABLE;

/// The reason why a directory cannot be opened as a cluster.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The executable `symbolon` or `symbolon-node` was not found.
    #[error(transparent)]
    NotFound(#[from] NotFound),
    /// The cluster's description file, `cluster.toml`, cannot be read.
    #[error("{}: {source}", path.display())]
    File {
        /// The path of the file that caused the error.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The cluster's description file, `cluster.toml`, is invalid.
    #[error("{} is not a valid cluster description: {source}", path.display())]
    Description {
        /// The path of the file that describes the cluster.
        path: PathBuf,
        /// The parser's error.
        source: toml::de::Error,
    },
    /// One of the cluster's nodes is still running.
    #[error("node {node} of this cluster is already running, as process {pid}")]
    NodeStillRunning {
        /// The node.
        node: u16,
        /// The id of the node's process.
        pid: u32,
    },
}

/// An error in an operation on a local cluster.
#[derive(Debug, thiserror::Error)]
pub enum ClusterError {
    /// An executable that the cluster needs, such as `symbolon-node`, was not found.
    #[error(transparent)]
    NotFound(#[from] NotFound),
    /// A new node could not be created.
    #[error(transparent)]
    Create(#[from] Box<CreateError>),
    /// There is no such node.
    #[error("there is no node {node}")]
    NoSuchNode {
        /// The node's index.
        node: u16,
    },
    /// A node's process failed, or could not be controlled.
    #[error(transparent)]
    Process(#[from] ProcessError),
    /// A request to a node's HTTP port failed.
    #[error(transparent)]
    Http(#[from] HttpError),
    /// A node's core dump failed.
    #[error(transparent)]
    Dump(#[from] DumpError),
    /// A node exited before it was ready.
    #[error("node {node} exited ({status}); the end of its log:\n{log}")]
    Exited {
        /// The node whose process exited.
        node: u16,
        /// The exit status of the node's process.
        status: ExitStatus,
        /// The last lines of the log file of the node that exited.
        log: String,
    },
    /// A node did not become ready in time.
    #[error("after {} s node {node} is not ready ({last_response}); the end of its log:\n{log}", timeout.as_secs())]
    NotReady {
        /// The node.
        node: u16,
        /// The length of time that the caller waited.
        timeout: Duration,
        /// The node's last response, or the last error.
        last_response: String,
        /// The last lines of the node's diagnostic log.
        log: String,
    },
    /// A file or directory could not be used.
    #[error("{}: {source}", path.display())]
    File {
        /// The path of the file or directory.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The client library could not connect, or its request was rejected.
    #[error(transparent)]
    Client(#[from] symbolon_client::Error),
    /// A relay failed. Relays sit in front of the nodes and delay their traffic, to simulate distant regions.
    #[error("cross-region relay error: {0}")]
    Relay(io::Error),
    /// No node reports a leader.
    #[error("no node reports a leader")]
    NoLeader,
}

/// The environment variable that selects how a node misbehaves. Only the sabotaged build, which tests use to inject
/// faults, reads it.
const SABOTAGE_VARIABLE: &str = "SYMBOLON_SABOTAGE";
/// The environment variable that makes a node simulate a future version with one more feature level
/// (`testing/sabotage/src/next.rs`). Only the test build for fault injection reads it.
const NEXT_BUILD_VARIABLE: &str = "SYMBOLON_NEXT_BUILD";

/// A local cluster. Its processes are killed when it is dropped.
#[derive(Debug)]
pub struct Cluster {
    paths: Paths,
    binaries: Binaries,
    description: Description,
    processes: BTreeMap<u16, Process>,
    setup_steps: Vec<StepOutput>,
}

impl Cluster {
    /// Creates a cluster under `root`, without starting it.
    ///
    /// # Errors
    /// [`CreateError`]; [`CreateError::Exists`] if there is one.
    pub async fn create(root: impl Into<PathBuf>, spec: Spec) -> Result<Self, CreateError> {
        let paths = Paths::new(root);
        let binaries = Binaries::find()?;
        let (description, setup_steps) = create::create(&paths, spec, &binaries).await?;
        Ok(Self {
            paths,
            binaries,
            description,
            processes: BTreeMap::new(),
            setup_steps,
        })
    }

    /// Opens an existing cluster, without starting it.
    ///
    /// # Errors
    /// [`OpenError`].
    pub fn open(root: impl Into<PathBuf>) -> Result<Self, OpenError> {
        let paths = Paths::new(root);
        let binaries = Binaries::find()?;
        let path = paths.description();
        let text = match fs::read_to_string(&path) {
            Ok(text) => text,
            Err(source) => return Err(OpenError::File { path, source }),
        };
        let description: Description = match toml::from_str(&text) {
            Ok(description) => description,
            Err(source) => return Err(OpenError::Description { path, source }),
        };
        for node in &description.nodes {
            if let Some(pid) = running_node_pid(&paths.pid(node.index)) {
                return Err(OpenError::NodeStillRunning { node: node.index, pid });
            }
        }
        Ok(Self {
            paths,
            binaries,
            description,
            processes: BTreeMap::new(),
            setup_steps: Vec::new(),
        })
    }

    /// Creates and starts a node that can join the running cluster. Returns the path of its roster entry, for
    /// `symbolon node replace`.
    ///
    /// # Errors
    /// [`CreateError`], [`ClusterError`].
    pub async fn start_joining_node(&mut self, node: u16, region: &str) -> Result<PathBuf, ClusterError> {
        let created =
            create::prepare_joining_node(&self.paths, &self.description, (node, region), &self.binaries).await;
        self.description.nodes.push(created.map_err(Box::new)?);
        self.start(node)?;
        Ok(self.paths.entry(node))
    }

    /// Destroys a node: kills its process, and deletes its data and its HSM token.
    ///
    /// # Errors
    /// [`ClusterError`].
    pub fn destroy_node(&mut self, node: u16) -> Result<(), ClusterError> {
        self.kill(node)?;
        for path in [self.paths.data(node), self.paths.token(node)] {
            fs::remove_dir_all(&path).map_err(|source| ClusterError::File { path, source })?;
        }
        self.description.nodes.retain(|entry| entry.index != node);
        Ok(())
    }

    /// Moves a stopped node to another port, and updates its configuration and the cluster's address.
    ///
    /// # Errors
    /// [`ClusterError`].
    pub fn move_to_new_port(&mut self, node: u16) -> Result<(), ClusterError> {
        let path = self.paths.config(node);
        let file_error = |source| ClusterError::File {
            path: path.clone(),
            source,
        };
        let address = crate::create::bind_free_port(UdpSocket::bind).and_then(|socket| socket.local_addr());
        let address = address.map_err(file_error)?;
        let config = fs::read_to_string(&path).map_err(file_error)?;
        let mut nodes = self.description.nodes.iter_mut();
        let entry = nodes
            .find(|entry| entry.index == node)
            .ok_or(ClusterError::NoSuchNode { node })?;
        let old = std::mem::replace(&mut entry.ports.quic, address).to_string();
        let new = address.to_string();
        let endpoint = &mut self.description.endpoint;
        // A node that has joined later is not in the address yet.
        *endpoint = match endpoint.contains(&old) {
            true => endpoint.replace(&old, &new),
            false => endpoint.replace('?', &format!(",{new}?")),
        };
        fs::write(&path, config.replace(&old, &new)).map_err(file_error)
    }

    /// Returns the paths of the cluster's files.
    pub fn paths(&self) -> &Paths {
        &self.paths
    }

    /// Returns the paths of the `symbolon` and `symbolon-node` executables that the cluster uses.
    pub fn binaries(&self) -> &Binaries {
        &self.binaries
    }

    /// Returns the node indices, in ascending order.
    pub fn nodes(&self) -> Vec<u16> {
        self.description.nodes.iter().map(|node| node.index).collect()
    }

    /// Returns the names of the operators. [`Paths::identity`] gives their files.
    pub fn operators(&self) -> &[String] {
        &self.description.operators
    }

    /// Returns the cluster's address, `symbolon://…?genesis=…`.
    pub fn endpoint(&self) -> &str {
        &self.description.endpoint
    }

    /// Returns the command line and output of each step that created the cluster. The list is empty after
    /// [`Cluster::open`].
    pub fn setup_steps(&self) -> &[StepOutput] {
        &self.setup_steps
    }

    fn node(&self, node: u16) -> Result<&NodeDescription, ClusterError> {
        let description = self.description.nodes.iter().find(|entry| entry.index == node);
        description.ok_or(ClusterError::NoSuchNode { node })
    }

    /// Returns the address of a node's HTTP port, which serves health and metrics.
    ///
    /// # Errors
    /// [`ClusterError::NoSuchNode`].
    pub fn http_address(&self, node: u16) -> Result<std::net::SocketAddr, ClusterError> {
        self.node(node).map(NodeDescription::http)
    }

    /// Starts a relay in front of each node, which simulates the latency between regions by delaying all traffic by
    /// `one_way`. `regions` must be the regions that the cluster was created with. All clients are in the region
    /// `clients`.
    ///
    /// # Errors
    /// [`ClusterError::Relay`]: a port is taken, or the cluster was created without relays.
    pub fn start_relays(&self, regions: &[&str], clients: &str, one_way: OneWayDelay) -> Result<Relays, ClusterError> {
        let relayed_node = |node: &NodeDescription| {
            Some(RelayedNode {
                relay_address: node.ports.relay?,
                listen_address: node.ports.quic,
                region: region(node.index, regions),
            })
        };
        let relayed_nodes: Option<Vec<RelayedNode>> = self.description.nodes.iter().map(relayed_node).collect();
        let relayed_nodes = relayed_nodes.ok_or_else(|| io::Error::other("the cluster was created without relays"));
        let relays = relayed_nodes.and_then(|relayed_nodes| Relays::start(relayed_nodes, clients, one_way));
        relays.map_err(ClusterError::Relay)
    }

    /// Starts all nodes that are down, and waits until all are ready.
    ///
    /// # Errors
    /// [`ClusterError`].
    pub async fn start_all(&mut self, timeout: Duration) -> Result<(), ClusterError> {
        for node in self.nodes() {
            if !self.is_running(node)? {
                self.start(node)?;
            }
        }
        self.wait_ready(timeout).await
    }

    /// Starts one node, without waiting for it.
    ///
    /// # Errors
    /// [`ProcessError::Running`] and similar errors.
    pub fn start(&mut self, node: u16) -> Result<(), ClusterError> {
        let program = self.binaries.node.clone();
        self.start_program(node, &program, Vec::new())
    }

    /// Starts one node that misbehaves in the way that `fault` names (see `node/core/src/sabotage.rs`), without waiting
    /// for it.
    ///
    /// # Errors
    /// [`ClusterError::NotFound`] if no such program was built; those of [`Cluster::start`].
    pub fn start_sabotaged(&mut self, node: u16, fault: &str) -> Result<(), ClusterError> {
        let program = Binaries::find_sabotaged_node()?;
        self.start_program(node, &program, vec![(SABOTAGE_VARIABLE, fault.into())])
    }

    /// Starts one node that simulates a future release with one more feature level, without waiting for it. `bug` names
    /// a defect to inject that only this simulated release has.
    ///
    /// # Errors
    /// Those of [`Cluster::start_sabotaged`].
    pub fn start_next_build(&mut self, node: u16, bug: Option<&str>) -> Result<(), ClusterError> {
        let program = Binaries::find_sabotaged_node()?;
        let mut variables = vec![(NEXT_BUILD_VARIABLE, "1".into())];
        variables.extend(bug.map(|bug| (SABOTAGE_VARIABLE, bug.into())));
        self.start_program(node, &program, variables)
    }

    /// Starts one node with the executable `program` in place of the usual one, without waiting for it.
    ///
    /// # Errors
    /// As [`Cluster::start`].
    pub fn start_build(&mut self, node: u16, program: &Path) -> Result<(), ClusterError> {
        self.start_program(node, program, Vec::new())
    }

    /// Starts one node with additional environment variables, without waiting for it.
    ///
    /// # Errors
    /// As [`Cluster::start`].
    pub fn start_with(
        &mut self,
        node: u16,
        variables: impl IntoIterator<Item = (&'static str, PathBuf)>,
    ) -> Result<(), ClusterError> {
        let program = self.binaries.node.clone();
        self.start_program(node, &program, variables.into_iter().collect())
    }

    fn start_program(
        &mut self,
        node: u16,
        program: &Path,
        mut variables: Vec<(&'static str, PathBuf)>,
    ) -> Result<(), ClusterError> {
        self.node(node)?;
        if self.is_running(node)? {
            return Err(ProcessError::Running { node }.into());
        }
        if self.description.token == TokenKind::SoftHsm {
            variables.push((SOFTHSM_VARIABLE, self.paths.softhsm_conf(node)));
        }
        let config = self.paths.config(node);
        let log = self.paths.log(node);
        let pid = self.paths.pid(node);
        let process = Process::start(node, program, &config, &log, &pid, &variables)?;
        self.processes.insert(node, process);
        Ok(())
    }

    /// Returns whether a node's process is running.
    ///
    /// # Errors
    /// [`ProcessError::Wait`].
    pub fn is_running(&mut self, node: u16) -> Result<bool, ClusterError> {
        match self.processes.get_mut(&node) {
            Some(process) => Ok(process.exit_status()?.is_none()),
            None => Ok(false),
        }
    }

    /// Returns the exit status of a node's process, if it has exited on its own.
    ///
    /// # Errors
    /// [`ProcessError::Wait`].
    pub fn exit_status(&mut self, node: u16) -> Result<Option<ExitStatus>, ClusterError> {
        Ok(self.process(node)?.exit_status()?)
    }

    fn process(&mut self, node: u16) -> Result<&mut Process, ClusterError> {
        self.processes
            .get_mut(&node)
            .ok_or(ClusterError::Process(ProcessError::NotRunning { node }))
    }

    fn take_process(&mut self, node: u16) -> Result<Process, ClusterError> {
        self.processes
            .remove(&node)
            .ok_or(ClusterError::Process(ProcessError::NotRunning { node }))
    }

    /// Returns a node's process id.
    ///
    /// # Errors
    /// [`ProcessError::NotRunning`].
    pub fn pid(&mut self, node: u16) -> Result<u32, ClusterError> {
        self.process(node).map(|process| process.pid())
    }

    /// Sends SIGTERM to a node and waits until it has exited.
    ///
    /// # Errors
    /// [`ProcessError::StopTimedOut`] if it had to be killed.
    pub async fn stop(&mut self, node: u16) -> Result<ExitStatus, ClusterError> {
        Ok(self.take_process(node)?.stop().await?)
    }

    /// Stops all running nodes.
    ///
    /// # Errors
    /// The first error, after trying to stop all nodes.
    pub async fn stop_all(&mut self) -> Result<(), ClusterError> {
        let mut result = Ok(());
        for (_, process) in std::mem::take(&mut self.processes) {
            let stop_result = process.stop().await;
            if let (Ok(()), Err(error)) = (&result, stop_result) {
                result = Err(error.into());
            }
        }
        result
    }

    /// Sends SIGKILL to a node and waits until it has exited.
    ///
    /// # Errors
    /// [`ProcessError`].
    pub fn kill(&mut self, node: u16) -> Result<ExitStatus, ClusterError> {
        Ok(self.take_process(node)?.kill()?)
    }

    /// Suspends a node with SIGSTOP, so that it neither responds nor exits.
    ///
    /// # Errors
    /// [`ProcessError`].
    pub fn pause(&mut self, node: u16) -> Result<(), ClusterError> {
        Ok(self.process(node)?.signal(Signal::SIGSTOP)?)
    }

    /// Resumes a suspended node with SIGCONT.
    ///
    /// # Errors
    /// [`ProcessError`].
    pub fn resume(&mut self, node: u16) -> Result<(), ClusterError> {
        Ok(self.process(node)?.signal(Signal::SIGCONT)?)
    }

    /// Sends `GET path` to a node's HTTP port.
    ///
    /// # Errors
    /// [`HttpError`].
    pub async fn http(&self, node: u16, path: &str) -> Result<Response, ClusterError> {
        Ok(http::get(self.http_address(node)?, path).await?)
    }

    /// Returns whether a node reports that it is ready.
    ///
    /// # Errors
    /// [`HttpError`], while it does not listen.
    pub async fn is_ready(&self, node: u16) -> Result<bool, ClusterError> {
        Ok(self.http(node, "/ready").await?.status == 200)
    }

    /// Waits until every started node is ready.
    ///
    /// # Errors
    /// [`ClusterError::Exited`] or [`ClusterError::NotReady`], with the end of the node's log.
    pub async fn wait_ready(&mut self, timeout: Duration) -> Result<(), ClusterError> {
        let deadline = Instant::now() + timeout;
        let nodes: Vec<u16> = self.processes.keys().copied().collect();
        for node in nodes {
            loop {
                if let Some(status) = self.exit_status(node)? {
                    return Err(ClusterError::Exited {
                        node,
                        status,
                        log: last_lines(&self.paths.log(node)),
                    });
                }
                let last_response = match self.http(node, "/ready").await {
                    Ok(Response { status: 200, .. }) => break,
                    Ok(answer) => format!("{}: {}", answer.status, answer.body.trim()),
                    Err(ClusterError::Http(error)) => error.to_string(),
                    Err(other) => return Err(other),
                };
                if Instant::now() >= deadline {
                    return Err(ClusterError::NotReady {
                        node,
                        timeout,
                        last_response,
                        log: last_lines(&self.paths.log(node)),
                    });
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    }

    /// Loads an identity from [`Paths::people`].
    ///
    /// # Errors
    /// [`ClusterError::Client`], if the file is missing or others can read it.
    pub fn identity(&self, name: &str) -> Result<Arc<Identity>, ClusterError> {
        Ok(Arc::new(
            Identity::load(&self.paths.identity(name)).map_err(symbolon_client::Error::from)?,
        ))
    }

    /// Connects as `identity`.
    ///
    /// # Errors
    /// [`ClusterError::Client`].
    pub async fn client(&self, identity: Arc<Identity>, options: Options) -> Result<Client, ClusterError> {
        let endpoint = Endpoint::parse(self.endpoint()).map_err(symbolon_client::Error::from)?;
        Ok(Client::connect(endpoint, None, identity, options).await?)
    }

    /// Connects as the first operator.
    ///
    /// # Errors
    /// [`ClusterError::Client`].
    pub async fn operator(&self) -> Result<Client, ClusterError> {
        let first = self.operators().first().map_or("op-1", String::as_str);
        self.client(self.identity(first)?, Options::default()).await
    }

    /// Returns the node that most nodes name as leader.
    ///
    /// # Errors
    /// [`ClusterError::NoLeader`].
    pub async fn leader(&self, client: &Client) -> Result<u16, ClusterError> {
        let mut votes: BTreeMap<u16, usize> = BTreeMap::new();
        for (_, status) in client.status().await {
            let leader = status
                .ok()
                .and_then(|status| u16::try_from(status.leader).ok())
                .filter(|leader| *leader != 0);
            if let Some(leader) = leader {
                *votes.entry(leader).or_default() += 1;
            }
        }
        let winner = votes.into_iter().max_by_key(|(_, count)| *count);
        winner.map(|(leader, _)| leader).ok_or(ClusterError::NoLeader)
    }

    /// Writes a core dump of a running node under [`Paths::cores`].
    ///
    /// # Errors
    /// [`DumpError`].
    pub async fn core_dump(&mut self, node: u16) -> Result<PathBuf, ClusterError> {
        let folder = self.paths.cores();
        fs::create_dir_all(&folder).map_err(|source| ClusterError::File {
            path: folder.clone(),
            source,
        })?;
        Ok(dump::core_dump(self.pid(node)?, &folder.join(format!("node-{node}"))).await?)
    }

    /// Returns the paths to scan for leaked secrets, and the paths to exclude. The scan covers the cluster's directory,
    /// with the nodes' data, HSM tokens and logs. It excludes the PIN files (where PINs belong) and the clients'
    /// identities. It also excludes the core dumps, which are searched one by one because each node may hold its own
    /// fragment.
    pub fn leak_scan_paths(&self) -> (Vec<PathBuf>, Vec<PathBuf>) {
        let except = [self.paths.pins(), self.paths.people(), self.paths.cores()];
        (vec![self.paths.root().to_path_buf()], except.to_vec())
    }

    /// Searches the environment and command line of every running node for the secrets in `needles`, and adds the
    /// results to `report`.
    ///
    /// # Errors
    /// [`ProcessError`].
    pub fn scan_processes(&mut self, needles: &Needles, report: &mut Report) -> Result<(), ClusterError> {
        for node in self.nodes() {
            if self.is_running(node)? {
                scan_process(self.pid(node)?, needles, report);
            }
        }
        Ok(())
    }

    /// Returns the PINs of all HSM tokens, as values for the leak scan to search for. Software tokens have no PIN.
    ///
    /// # Errors
    /// [`ClusterError::File`].
    pub fn pin_needles(&self) -> Result<Vec<crate::leak::Needle>, ClusterError> {
        if self.description.token == TokenKind::Software {
            return Ok(Vec::new());
        }
        let read = |node: u16| {
            let path = self.paths.pin(node);
            let pin = fs::read(&path).map_err(|source| ClusterError::File { path, source })?;
            Ok(crate::leak::Needle::new(
                format!("the PIN of node {node}"),
                &zeroize::Zeroizing::new(pin),
            ))
        };
        self.nodes().into_iter().map(read).collect()
    }

    /// Returns the cluster's directory.
    pub fn root(&self) -> &Path {
        self.paths.root()
    }
}
