//! Shared by all parts of one run: the roster, the network, the history, the agents, and the liar.

use crate::clock::Epoch;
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
use symbolon_custody::malice::Lying;
use symbolon_wire::ids::PrincipalId;
use symbolon_wire::roster::Roster;
use symbolon_wire::v1;

/// A malicious node.
#[derive(Clone)]
pub(crate) struct Liar {
    pub(crate) node: u16,
    /// The lies that it tells the other nodes.
    pub(crate) lies: Lies,
    /// It signs no heads.
    pub(crate) silent: bool,
    /// It shows each other node a different boot, and under it signs that node's own history.
    pub(crate) two_faced: bool,
    /// It drops every command that it gets.
    pub(crate) censors: bool,
    /// It gives others wrong parts of their fragments.
    pub(crate) spoils: bool,
    /// The lie that it tells clients.
    pub(crate) serving: Option<Arc<Lying>>,
}

/// Where a machine is found that joins.
pub(crate) fn spare_address(node: u16) -> String {
    format!("127.0.0.1:{}", 7600 + node)
}

/// The environment of one run.
pub(crate) struct Site {
    pub(crate) seed: u64,
    pub(crate) roster: Arc<Roster>,
    pub(crate) succession: Succession,
    /// Nodes that show forged rosters, and the steps to them.
    pub(crate) forged: Mutex<BTreeMap<u16, Vec<v1::RosterStep>>>,
    /// Checks signatures and encrypts. The portable keys sign, because their signatures are deterministic.
    pub(crate) provider: Arc<Remembering<AwsLc>>,
    pub(crate) epoch: Epoch,
    pub(crate) net: Net,
    pub(crate) recorder: Recorder,
    /// Agents by client key and by id.
    pub(crate) agents: BTreeMap<Hash, u16>,
    pub(crate) principals: BTreeMap<PrincipalId, u16>,
    pub(crate) liar: Option<Liar>,
}

impl Site {
    /// All nodes but this one.
    pub(crate) fn others(&self, node: u16) -> Vec<u16> {
        let nodes = self.roster.nodes.iter().map(|other| other.index);
        nodes.filter(|other| *other != node).collect()
    }

    /// The node at this address.
    pub(crate) fn node_at(&self, host: &str) -> Option<u16> {
        let mut nodes = self.roster.nodes.iter();
        let known = nodes.find(|node| node.address == host).map(|node| node.index);
        known.or_else(|| SPARES.into_iter().find(|spare| spare_address(*spare) == host))
    }

    /// The malicious node, if it is this one.
    pub(crate) fn liar(&self, node: u16) -> Option<&Liar> {
        self.liar.as_ref().filter(|liar| liar.node == node)
    }

    /// All nodes.
    pub(crate) fn nodes(&self) -> Vec<u16> {
        self.roster.nodes.iter().map(|node| node.index).collect()
    }
}
