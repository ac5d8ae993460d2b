//! The configuration of one node, as `symbolon-node` reads it (`node/deploy/node.toml` is the reference).

use std::net::SocketAddr;
use std::path::PathBuf;

use serde::Serialize;

use crate::create::{Spec, TokenKind};
use crate::paths::Paths;
use crate::token;

/// The network addresses of one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(crate) struct Ports {
    /// The address on which the node listens for QUIC.
    pub(crate) quic: SocketAddr,
    /// The address of the relay that delays the node's traffic to simulate distance, if there is one. Other nodes and
    /// clients then reach the node at this address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) relay: Option<SocketAddr>,
    /// The address on which the node serves health and metrics.
    pub(crate) http: SocketAddr,
}

#[derive(Serialize)]
pub(crate) struct NodeConfig {
    node: u16,
    data: PathBuf,
    listen: SocketAddr,
    address: SocketAddr,
    region: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    genesis: Option<PathBuf>,
    #[serde(skip_serializing_if = "Option::is_none")]
    cluster: Option<String>,
    unseal: &'static str,
    round_trip_ms: u64,
    audit: &'static str,
    development: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    snapshot_entries: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    snapshot_mib: Option<u64>,
    token: Token,
    http: Http,
    log: Log,
}

#[derive(Serialize)]
#[serde(tag = "kind", rename_all = "lowercase")]
enum Token {
    Pkcs11 {
        module: PathBuf,
        label: String,
        pin_file: PathBuf,
    },
    Software {
        folder: PathBuf,
    },
}

#[derive(Serialize)]
struct Http {
    listen: SocketAddr,
}

#[derive(Serialize)]
struct Log {
    format: &'static str,
    level: &'static str,
}

/// Returns the region of a node. The given regions are assigned in turn, and without any, each node has its own.
pub(crate) fn region(node: u16, regions: &[&str]) -> String {
    let mut rotation = regions.iter().cycle();
    let assigned_region = rotation.nth(usize::from(node).saturating_sub(1));
    assigned_region.map_or_else(|| format!("local-{node}"), |region| (*region).to_owned())
}

impl NodeConfig {
    /// Builds a node's configuration. If `spec` names no regions, each node gets its own, because a region may hold
    /// only one node of a three-node cluster.
    pub(crate) fn new(paths: &Paths, node: u16, ports: Ports, spec: Spec) -> Result<Self, token::TokenError> {
        let token = match spec.token {
            TokenKind::SoftHsm => Token::Pkcs11 {
                module: token::module()?,
                label: token::label(node),
                pin_file: paths.pin(node),
            },
            TokenKind::Software => Token::Software {
                folder: paths.token(node),
            },
        };
        Ok(Self {
            node,
            data: paths.data(node),
            listen: ports.quic,
            address: ports.relay.unwrap_or(ports.quic),
            region: region(node, spec.regions),
            genesis: Some(paths.genesis()),
            cluster: None,
            unseal: spec.unseal,
            round_trip_ms: spec.round_trip_ms,
            audit: spec.audit,
            development: true,
            snapshot_entries: spec.snapshot_entries,
            snapshot_mib: spec.snapshot_mib,
            token,
            http: Http { listen: ports.http },
            log: Log {
                format: "text",
                level: spec.log_level,
            },
        })
    }

    /// Adapts the configuration for a node that joins a running cluster.
    pub(crate) fn joining(self, cluster: &str, region: &str) -> Self {
        Self {
            genesis: None,
            cluster: Some(cluster.to_owned()),
            region: region.to_owned(),
            ..self
        }
    }
}
