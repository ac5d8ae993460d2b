//! The environment that all parts of one run share: the roster, the network, the history, the agents, and the malicious
//! node.

use crate::clock::StartTime;
use crate::cluster::SPARES;
use crate::history::Recorder;
use crate::net::Net;
use crate::succession::Succession;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use symbolon_consensus::malice::Lies;
use symbolon_crypto::Hash;
use symbolon_crypto::provider::{AwsLc, Remembering};
use symbolon_custody::malice::LyingNode;
use symbolon_wire::ids::PrincipalId;
use symbolon_wire::roster::Roster;
use symbolon_wire::v1;

/// A malicious node.
#[derive(Clone)]
pub(crate) struct Liar {
    pub(crate) node: u16,
    /// The lies that this node tells the other nodes.
    pub(crate) lies: Lies,
    /// Whether this node signs no heads.
    pub(crate) silent: bool,
    /// Whether this node shows each other node a different boot, and under it signs that node's own history.
    pub(crate) two_faced: bool,
    /// Whether this node drops every command that it gets.
    pub(crate) censors: bool,
    /// Whether this node sends wrong parts when it helps to repair another node's fragments.
    pub(crate) corrupts_repairs: bool,
    /// The lie that this node tells clients.
    pub(crate) lie_to_clients: Option<Arc<LyingNode>>,
}

/// Returns the network address of a spare machine.
pub(crate) fn spare_address(node: u16) -> String {
    format!("127.0.0.1:{}", 7600 + node)
}

/// The environment of one run.
pub(crate) struct Environment {
    pub(crate) seed: u64,
    pub(crate) roster: Arc<Roster>,
    pub(crate) succession: Succession,
    /// The roster steps, including a forged one, that each forging node shows to clients.
    pub(crate) forged_steps: Mutex<BTreeMap<u16, Vec<v1::RosterStep>>>,
    /// The crypto provider that checks signatures and encrypts. Signing uses the portable keys instead, because their
    /// signatures are deterministic.
    pub(crate) provider: Arc<Remembering<AwsLc>>,
    pub(crate) start_time: StartTime,
    pub(crate) net: Net,
    pub(crate) recorder: Recorder,
    /// The agents' numbers, by the fingerprint of their client key.
    pub(crate) agents: BTreeMap<Hash, u16>,
    pub(crate) principals: BTreeMap<PrincipalId, u16>,
    pub(crate) liar: Option<Liar>,
}

impl Environment {
    /// Returns all nodes except `node`.
    pub(crate) fn others(&self, node: u16) -> Vec<u16> {
        let nodes = self.roster.nodes.iter().map(|other| other.index);
        nodes.filter(|other| *other != node).collect()
    }

    /// Returns the node or spare machine that has the address `host`.
    pub(crate) fn node_at(&self, host: &str) -> Option<u16> {
        let mut nodes = self.roster.nodes.iter();
        let known = nodes.find(|node| node.address == host).map(|node| node.index);
        known.or_else(|| SPARES.into_iter().find(|spare| spare_address(*spare) == host))
    }

    /// Returns the malicious behaviour of `node`, or `None` if it is honest.
    pub(crate) fn liar(&self, node: u16) -> Option<&Liar> {
        self.liar.as_ref().filter(|liar| liar.node == node)
    }

    /// Returns the nodes of the roster with which the run started.
    pub(crate) fn nodes(&self) -> Vec<u16> {
        self.roster.nodes.iter().map(|node| node.index).collect()
    }
}
