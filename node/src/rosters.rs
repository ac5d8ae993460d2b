//! The rosters that a node knows before its store is open. They are public, and form a chain of signatures from a
//! pinned roster.

use crate::config::Config;
use crate::run::RunError;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use symbolon_client::Endpoint;
use symbolon_crypto::Hash;
use symbolon_crypto::provider::AwsLc;
use symbolon_wire::roster::Roster;
use symbolon_wire::rosters::Rosters;

/// The file in the data directory that holds all rosters that this node has seen active.
const ROSTERS_FILE: &str = "rosters";

/// Returns the path of the file that holds all rosters that this node has seen active. `data` is the node's data
/// directory.
pub(crate) fn path(data: &Path) -> PathBuf {
    data.join(ROSTERS_FILE)
}

/// Loads the rosters that this node knows. Returns `None` if the node is still waiting to join a running cluster.
pub(crate) fn load(config: &Config) -> Result<Option<Rosters>, RunError> {
    let genesis = match (&config.genesis, &config.cluster) {
        (Some(path), _) => {
            let encoded = std::fs::read(path).map_err(|reason| RunError::RosterFile {
                path: path.clone(),
                reason,
            })?;
            Some(Roster::genesis(encoded.into(), None, &AwsLc)?)
        }
        (None, Some(_)) => None,
        (None, None) => return Err(RunError::NoGenesis),
    };
    let pinned = match &genesis {
        Some(genesis) if config.cluster.is_some() && *cluster_endpoint(config)?.genesis() != genesis.hash => {
            return Err(RunError::ClusterMismatch);
        }
        Some(genesis) => genesis.hash,
        None => *cluster_endpoint(config)?.genesis(),
    };
    let saved = read_saved(&path(&config.data), &pinned)?;
    Ok(saved.or_else(|| genesis.map(Rosters::since)))
}

/// Loads the roster history of this node. Fails if the node has not joined the cluster yet.
pub(crate) fn load_for_member(config: &Config) -> Result<Rosters, RunError> {
    load(config)?.ok_or(RunError::NotJoined(config.node))
}

/// Returns the hash of the cluster's first roster, even if the saved rosters are damaged.
pub(crate) fn genesis_hash(config: &Config) -> Result<Hash, RunError> {
    match load(config) {
        Ok(Some(own)) => Ok(own.genesis().hash),
        Err(error) if config.cluster.is_none() => Err(error),
        _ => Ok(*cluster_endpoint(config)?.genesis()),
    }
}

/// Returns whether the directory `backup` has rosters that do not begin with this cluster's genesis.
pub(crate) fn are_foreign(config: &Config, backup: &Path) -> bool {
    let Ok(pinned) = genesis_hash(config) else { return false };
    std::fs::read(path(backup)).is_ok_and(|encoded| Rosters::known(encoded.into(), &pinned, &AwsLc).is_err())
}

/// Returns the address of the running cluster that a new node joins.
pub(crate) fn cluster_endpoint(config: &Config) -> Result<Endpoint, RunError> {
    let address = config.cluster.as_deref().ok_or(RunError::NoGenesis)?;
    Ok(Endpoint::parse(address)?)
}

/// Returns the hosts to try when a node does not answer at its address in the roster. They are the other hosts in the
/// configured cluster address. If this node has taken another node's address, others may have done the same.
pub(crate) fn fallback_hosts(config: &Config, roster: &Roster) -> Result<Vec<String>, RunError> {
    let own_address = config.advertised_address();
    let mut hosts = match config.cluster {
        Some(_) => cluster_endpoint(config)?.hosts().to_vec(),
        None => Vec::new(),
    };
    hosts.retain(|host| roster.nodes.iter().all(|node| node.address != *host));
    if roster
        .nodes
        .iter()
        .any(|node| node.address == own_address && node.index != config.node)
    {
        hosts.extend(roster.nodes.iter().map(|node| node.address.clone()));
    }
    hosts.retain(|host| *host != own_address);
    Ok(hosts)
}

fn read_saved(path: &Path, pinned: &Hash) -> Result<Option<Rosters>, RunError> {
    match std::fs::read(path) {
        Ok(encoded) => match Rosters::known(encoded.into(), pinned, &AwsLc) {
            Ok(rosters) => Ok(Some(rosters)),
            Err(bad) => {
                // The other nodes will send the rosters again.
                tracing::warn!(%bad, path = %path.display(), "the saved rosters are invalid and are ignored");
                Ok(None)
            }
        },
        Err(reason) if reason.kind() == ErrorKind::NotFound => Ok(None),
        Err(reason) => Err(RunError::RosterFile {
            path: path.to_owned(),
            reason,
        }),
    }
}

/// Saves the roster history atomically in the data directory `data`, for the node's next start.
pub(crate) fn save(data: &Path, rosters: &Rosters) -> Result<(), RunError> {
    let (path, temporary) = (path(data), data.join("rosters.new"));
    let encoded = rosters.encoded();
    if std::fs::read(&path).is_ok_and(|saved| saved == encoded) {
        return Ok(());
    }
    let result = std::fs::write(&temporary, encoded).and_then(|()| {
        std::fs::File::open(&temporary)?.sync_all()?;
        std::fs::rename(&temporary, &path)
    });
    result.map_err(|reason| RunError::RosterFile { path, reason })
}
