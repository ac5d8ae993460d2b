//! `symbolon-node setup`, which prepares everything that a new node with SoftHSM needs before it founds or joins a
//! cluster.

use crate::config::{Config, ConfigError};
use crate::service::{self, ServiceError};
use nix::unistd::geteuid;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use symbolon_hsm::softhsm;
use zeroize::Zeroizing;

/// The directory of SoftHSM's tokens, to which the unit lets the service write (node/deploy/symbolon-node.service).
const TOKEN_DIR: &str = "/srv/symbolon-token";
const DATA_DIR: &str = "/var/lib/symbolon";
const PIN_BYTES: usize = 24;

/// The arguments of `symbolon-node setup`: the settings that differ from node to node.
#[derive(Debug, clap::Args)]
pub(crate) struct Setup {
    /// This node's number in the cluster, starting at 1
    #[arg(long)]
    node: u16,
    /// Region of the node, such as eu-west
    #[arg(long)]
    region: String,
    /// Address at which clients and other nodes reach the node: HOST:PORT (UDP)
    #[arg(long)]
    address: String,
    /// Address of the running cluster to join, as `symbolon node replace` prints it; omit it for a new cluster
    #[arg(long, value_name = "ADDRESS")]
    cluster: Option<String>,
    /// Configuration file to write
    #[arg(long, default_value = "/etc/symbolon/node.toml")]
    config: PathBuf,
}

/// An error in setting up a node.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SetupError {
    /// The command was not run as root.
    #[error("setup writes to /etc and /var: run it as root")]
    NotRoot,
    /// The address has no port.
    #[error("--address {0}: expected HOST:PORT, such as node-1.example.org:7601")]
    Address(String),
    /// The existing configuration belongs to another node.
    #[error("{} already belongs to node {existing_node}; remove it to set up another one", path.display())]
    OtherNode {
        /// The configuration file.
        path: PathBuf,
        /// The index of the node that the existing configuration file belongs to.
        existing_node: u16,
    },
    /// The existing configuration, from an earlier run, has a different region, address or cluster.
    #[error("{} has a different region, address or cluster; correct it there, or remove it, then run setup again", path.display())]
    ConfigMismatch {
        /// The configuration file.
        path: PathBuf,
    },
    /// SoftHSM is missing.
    #[error(transparent)]
    SoftHsm(#[from] softhsm::NotInstalled),
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The systemd service's user account or its HSM token PIN cannot be set up.
    #[error(transparent)]
    Service(#[from] ServiceError),
    #[error("{}: {reason}", path.display())]
    File {
        /// The file that could not be written.
        path: PathBuf,
        /// The underlying I/O error.
        reason: std::io::Error,
    },
    /// The operating system gave no randomness.
    #[error("cannot get random bytes from the operating system: {0}")]
    Randomness(#[from] getrandom::Error),
}

/// Sets up this machine as a node: writes the missing files, generates the keys, and returns the node's public entry
/// for the roster. A second run continues where the first one stopped.
pub(crate) fn setup(setup: &Setup) -> Result<Vec<u8>, SetupError> {
    if !geteuid().is_root() {
        return Err(SetupError::NotRoot);
    }
    let module = softhsm::module()?;
    let path = &setup.config;
    let directory = path.parent().unwrap_or(Path::new("/"));
    std::fs::create_dir_all(directory).map_err(|reason| SetupError::File {
        path: directory.to_owned(),
        reason,
    })?;
    write_new(
        &directory.join("softhsm2.conf"),
        &softhsm::configuration(Path::new(TOKEN_DIR)),
    )?;
    let text = setup.config_text(&module)?;
    Config::parse(path, &text)?;
    write_new(path, &text)?;
    let config = Config::read(path)?;
    if config.node != setup.node {
        return Err(SetupError::OtherNode {
            path: path.clone(),
            existing_node: config.node,
        });
    }
    if config.region != setup.region || config.advertised_address() != setup.address || config.cluster != setup.cluster
    {
        return Err(SetupError::ConfigMismatch { path: path.clone() });
    }
    service::create_owned_directory(Path::new(TOKEN_DIR), service::owner(&config)?)?;
    if !Path::new(service::CREDENTIAL).exists() {
        let mut random = Zeroizing::new([0; PIN_BYTES]);
        getrandom::fill(random.as_mut_slice())?;
        service::store_pin(Zeroizing::new(hex::encode(*random)).as_bytes())?;
    }
    let arguments = ["prepare", "--new-token", "--out", "-", "--config"].map(OsStr::new);
    let arguments: Vec<&OsStr> = arguments.into_iter().chain([path.as_os_str()]).collect();
    Ok(service::run((&config, path), &arguments, &[])?)
}

/// Writes a file unless it exists.
fn write_new(path: &Path, text: &str) -> Result<(), SetupError> {
    if path.exists() {
        return Ok(());
    }
    std::fs::write(path, text).map_err(|reason| SetupError::File {
        path: path.to_owned(),
        reason,
    })
}

impl Setup {
    fn config_text(&self, module: &Path) -> Result<String, SetupError> {
        let parts = self.address.rsplit_once(':');
        let parts = parts.filter(|(host, _)| !host.is_empty() && !host.contains('/'));
        let port = parts.and_then(|(_, port)| port.parse::<u16>().ok());
        let port = port.ok_or_else(|| SetupError::Address(self.address.clone()))?;
        let cluster_setting = match &self.cluster {
            Some(cluster) => format!("cluster = {cluster:?}"),
            None => format!("genesis = {:?}", self.config.with_file_name("genesis.roster")),
        };
        Ok(format!(
            "# Every setting: /usr/share/doc/symbolon/examples/node.toml\n\
             node = {}\n\
             region = {:?}\n\
             address = {:?}\n\
             listen = \"0.0.0.0:{port}\"\n\
             data = {DATA_DIR:?}\n\
             {cluster_setting}\n\n\
             [token]\n\
             kind = \"pkcs11\"\n\
             module = {module:?}\n\
             label = \"symbolon-node-{}\"\n\
             pin_credential = \"pin\"\n\n\
             [http]\n\
             listen = \"127.0.0.1:9601\"\n",
            self.node, self.region, self.address, self.node
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_configuration_that_is_written_can_be_read() {
        let folder = tempfile::tempdir().unwrap();
        let mut setup = Setup {
            node: 2,
            region: "eu \"west\"".to_owned(),
            address: "node-2.example.org:7700".to_owned(),
            cluster: None,
            config: folder.path().join("node.toml"),
        };
        std::fs::write(&setup.config, setup.config_text(Path::new("/usr/lib/x.so")).unwrap()).unwrap();
        let config = Config::read(&setup.config).unwrap();
        assert_eq!((config.node, config.region.as_str()), (2, "eu \"west\""));
        let cluster = format!("symbolon://node-1.example.org:7601?genesis={}", "0a".repeat(32));
        setup.cluster = Some(cluster.clone());
        std::fs::write(&setup.config, setup.config_text(Path::new("/usr/lib/x.so")).unwrap()).unwrap();
        let joining = Config::read(&setup.config).unwrap();
        assert_eq!((joining.cluster, joining.genesis), (Some(cluster), None));
        assert_eq!(
            (config.listen.port(), config.advertised_address()),
            (7700, setup.address.clone())
        );
        setup.address = "node-2".to_owned();
        assert!(
            setup
                .config_text(Path::new("/x"))
                .unwrap_err()
                .to_string()
                .contains("HOST:PORT")
        );
    }
}
