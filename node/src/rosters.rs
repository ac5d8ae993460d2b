//! The rosters that a node knows before its store is open. They are public, and lead on from a pinned one by signatures.

use crate::config::Config;
use crate::run::RunError;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use symbolon_client::Endpoint;
use symbolon_crypto::Hash;
use symbolon_crypto::provider::AwsLc;
use symbolon_wire::roster::Roster;
use symbolon_wire::rosters::Rosters;

/// All rosters that this node has seen in force, in its folder.
const FILE: &str = "rosters";

/// Its path.
pub(crate) fn path(data: &Path) -> PathBuf {
    data.join(FILE)
}

/// The rosters that this node knows; `None` if it waits until a running cluster takes it in.
pub(crate) fn known(config: &Config) -> Result<Option<Rosters>, RunError> {
    let begun = match (&config.genesis, &config.cluster) {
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
    let pinned = match &begun {
        Some(begun) if config.cluster.is_some() && *cluster(config)?.genesis() != begun.hash => {
            return Err(RunError::OtherCluster);
        }
        Some(begun) => begun.hash,
        None => *cluster(config)?.genesis(),
    };
    let kept = kept(&path(&config.data), &pinned)?;
    Ok(kept.or_else(|| begun.map(Rosters::since)))
}

/// The same for a node that has taken part.
pub(crate) fn of_member(config: &Config) -> Result<Rosters, RunError> {
    known(config)?.ok_or(RunError::NotYetIn(config.node))
}

/// The running cluster that a new node joins.
pub(crate) fn cluster(config: &Config) -> Result<Endpoint, RunError> {
    let address = config.cluster.as_deref().ok_or(RunError::NoGenesis)?;
    Ok(Endpoint::parse(address)?)
}

/// Where nodes may be that do not answer at the roster's address: the other hosts of the cluster's address. If this node has taken
/// another's address, others may have done the same.
pub(crate) fn elsewhere(config: &Config, roster: &Roster) -> Result<Vec<String>, RunError> {
    let own = config.advertised();
    let mut hosts = match config.cluster {
        Some(_) => cluster(config)?.hosts().to_vec(),
        None => Vec::new(),
    };
    hosts.retain(|host| roster.nodes.iter().all(|node| node.address != *host));
    if roster
        .nodes
        .iter()
        .any(|node| node.address == own && node.index != config.node)
    {
        hosts.extend(roster.nodes.iter().map(|node| node.address.clone()));
    }
    hosts.retain(|host| *host != own);
    Ok(hosts)
}

fn kept(path: &Path, pinned: &Hash) -> Result<Option<Rosters>, RunError> {
    match std::fs::read(path) {
        Ok(encoded) => match Rosters::known(encoded.into(), pinned, &AwsLc) {
            Ok(rosters) => Ok(Some(rosters)),
            Err(bad) => {
                // The others show them again.
                tracing::warn!(%bad, path = %path.display(), "the kept rosters are not used");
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

/// Keeps rosters for the next start.
pub(crate) fn keep(data: &Path, rosters: &Rosters) -> Result<(), RunError> {
    let (path, new) = (path(data), data.join("rosters.new"));
    let encoded = rosters.encoded();
    if std::fs::read(&path).is_ok_and(|kept| kept == encoded) {
        return Ok(());
    }
    let written = std::fs::write(&new, encoded).and_then(|()| {
        std::fs::File::open(&new)?.sync_all()?;
        std::fs::rename(&new, &path)
    });
    written.map_err(|reason| RunError::RosterFile { path, reason })
}
