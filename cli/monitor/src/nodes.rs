//! The cluster's nodes, and what they report about themselves.

use std::collections::BTreeSet;

use symbolon_client::{Code, Error};
use symbolon_wire::roster::Roster;
use symbolon_wire::v1::StatusReply;

/// A node's number, with its status or the error that its request returned.
pub type Answer = (u16, Result<StatusReply, Error>);

/// The nodes of a cluster, according to its newest roster.
#[derive(Debug, Clone, Default)]
pub struct Topology {
    /// The cluster's id, in hexadecimal.
    pub cluster: String,
    /// The version of the roster.
    pub version: u64,
    /// The number of nodes that a read needs.
    pub threshold: usize,
    /// The nodes, in ascending order.
    pub nodes: Vec<NodeLocation>,
}

/// Where a node runs.
#[derive(Debug, Clone, Default)]
pub struct NodeLocation {
    /// The node's number.
    pub index: u16,
    /// The node's region.
    pub region: String,
    /// The node's network address.
    pub address: String,
}

impl From<&Roster> for Topology {
    fn from(roster: &Roster) -> Self {
        let nodes = roster.nodes.iter().map(|node| NodeLocation {
            index: node.index,
            region: node.region.clone(),
            address: node.address.clone(),
        });
        Self {
            cluster: roster.cluster.to_string(),
            version: roster.version,
            threshold: roster.threshold.into(),
            nodes: nodes.collect(),
        }
    }
}

/// Returns the number of nodes that serve requests.
pub fn serving_count(answers: &[Answer]) -> usize {
    let is_serving = |(_, answer): &&Answer| matches!(answer, Ok(status) if status.state == "serving");
    answers.iter().filter(is_serving).count()
}

/// Returns the nodes' error if none of them accepts the caller's identity. Such nodes are not down.
pub fn identity_rejection(answers: &[Answer]) -> Option<&Error> {
    let is_rejection = |answer: &Answer| matches!(answer, (_, Err(error)) if error.code == Code::UnknownKey);
    let (_, first) = answers.first().filter(|_| answers.iter().all(is_rejection))?;
    first.as_ref().err()
}

/// Returns the median of the values that the nodes report, so that one node cannot choose the result. Zero, which older
/// builds report for fields that they lack, is left out.
pub fn median(answers: &[Answer], value_of: impl Fn(&StatusReply) -> u64) -> Option<u64> {
    let statuses = answers.iter().filter_map(|(_, answer)| answer.as_ref().ok());
    let mut values: Vec<u64> = statuses.map(value_of).filter(|value| *value != 0).collect();
    values.sort_unstable();
    values.get(values.len().checked_sub(1)? / 2).copied()
}

/// Returns the leader that a majority of the nodes names.
pub fn leader(answers: &[Answer]) -> Option<u16> {
    let votes_for = |node: u16| {
        let names_node = |(_, answer): &&Answer| matches!(answer, Ok(status) if status.leader == u32::from(node));
        answers.iter().filter(names_node).count()
    };
    let mut nodes = answers.iter().map(|(node, _)| *node);
    nodes.find(|node| votes_for(*node) > answers.len() / 2)
}

/// Returns the nodes that say that they are frozen.
pub fn frozen_nodes(answers: &[Answer]) -> Vec<u16> {
    let is_frozen = |(_, answer): &&Answer| match answer {
        Ok(status) => status.state == "frozen",
        Err(error) => error.code == symbolon_wire::Code::Frozen,
    };
    answers.iter().filter(is_frozen).map(|(node, _)| *node).collect()
}

/// Returns a warning for readers of a node's audit log, if other nodes contradict its history.
pub fn contradicted_log_warning((node, answer): &Answer) -> Option<String> {
    let is_contradicted = answer
        .as_ref()
        .is_ok_and(|status| status.state == "frozen" || status.disputed && status.state != "removed");
    is_contradicted
        .then(|| format!("other nodes contradict node {node}, so the cluster may lack a change that only its log has"))
}

/// Returns whether a node has failed because it has another roster than this client, so that it is running.
pub fn has_other_roster(error: &Error) -> bool {
    let causes = ["it presented roster", "other roster after genesis"];
    // A node that has moved is unreachable at its former address.
    matches!(error.code, Code::NotTheNode | Code::Unreachable)
        && causes.iter().any(|cause| error.to_string().contains(cause))
}

/// Returns the nodes that operators declared lost. At least t nodes must report this, because a single node may lie.
pub fn lost_nodes(answers: &[Answer]) -> BTreeSet<u16> {
    let threshold = answers.len() / 2 + 1;
    let is_declared_lost = |node: u16| {
        let statuses = answers.iter().filter_map(|(_, answer)| answer.as_ref().ok());
        let reporting = statuses.filter(|status| status.lost.contains(&u32::from(node)));
        reporting.count() >= threshold
    };
    answers
        .iter()
        .map(|(node, _)| *node)
        .filter(|node| is_declared_lost(*node))
        .collect()
}
