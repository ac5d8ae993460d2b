//! The layout of a local cluster's files.

use std::path::{Path, PathBuf};

/// The paths within the directory of one cluster.
///
/// ```text
/// cluster.toml         what Cluster::open needs
/// genesis.roster       public
/// config/node-1.toml   one configuration and one roster entry a node
/// data/node-1/         a node's disk
/// logs/node-1.log      its log
/// run/node-1.pid       its process
/// tokens/node-1/       its PKCS#11 token ┐ other media than data/, as they must be for the
/// pins/node-1.pin      its PIN           ┘ claims about stolen disks to hold
/// people/              identities of operators and agents: the clients' side
/// cores/               core dumps
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Paths {
    root: PathBuf,
}

impl Paths {
    /// Creates the paths for the directory `root`, which need not exist.
    pub fn new(root: impl Into<PathBuf>) -> Self {
        Self { root: root.into() }
    }

    /// Returns the cluster's directory.
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// Returns the path of the file that describes this development cluster, so that [`crate::Cluster::open`] can
    /// reopen it.
    pub fn description(&self) -> PathBuf {
        self.root.join("cluster.toml")
    }

    /// Returns the path of the genesis roster.
    pub fn genesis(&self) -> PathBuf {
        self.root.join("genesis.roster")
    }

    /// Returns the path of a node's configuration.
    pub fn config(&self, node: u16) -> PathBuf {
        self.root.join(format!("config/node-{node}.toml"))
    }

    /// Returns the path of a node's roster entry.
    pub fn entry(&self, node: u16) -> PathBuf {
        self.root.join(format!("config/node-{node}.entry.toml"))
    }

    /// Returns a node's data directory.
    pub fn data(&self, node: u16) -> PathBuf {
        self.root.join(format!("data/node-{node}"))
    }

    /// Returns the path of a node's diagnostic log file.
    pub fn log(&self, node: u16) -> PathBuf {
        self.root.join(format!("logs/node-{node}.log"))
    }

    /// Returns the path of a node's pid file.
    pub fn pid(&self, node: u16) -> PathBuf {
        self.root.join(format!("run/node-{node}.pid"))
    }

    /// Returns the directory of a node's HSM token, or of its development keys.
    pub fn token(&self, node: u16) -> PathBuf {
        self.root.join(format!("tokens/node-{node}"))
    }

    /// Returns the path of SoftHSM's configuration for a node.
    pub fn softhsm_conf(&self, node: u16) -> PathBuf {
        self.root.join(format!("tokens/node-{node}.conf"))
    }

    /// Returns the path of the PIN file for a node's HSM token.
    pub fn pin(&self, node: u16) -> PathBuf {
        self.root.join(format!("pins/node-{node}.pin"))
    }

    /// Returns the directory with the PIN files of all HSM tokens. A PIN must not appear anywhere else.
    pub fn pins(&self) -> PathBuf {
        self.root.join("pins")
    }

    /// Returns the directory with the identities of operators and agents.
    pub fn people(&self) -> PathBuf {
        self.root.join("people")
    }

    /// Returns the path of the identity file of the operator or agent called `name`.
    pub fn identity(&self, name: &str) -> PathBuf {
        self.people().join(format!("{name}.identity"))
    }

    /// Returns the directory for core dumps.
    pub fn cores(&self) -> PathBuf {
        self.root.join("cores")
    }

    /// Returns the directories that are created with the cluster.
    pub(crate) fn directories(&self) -> [PathBuf; 7] {
        ["config", "data", "logs", "run", "tokens", "pins", "people"].map(|name| self.root.join(name))
    }
}
