//! One request, as the audit entries of all nodes describe it.

use bytes::Bytes;
use symbolon_audit::follow::Entry;
use symbolon_audit::requests::describe_decisions;
use symbolon_cli_common::output::{Record, json_line};
use symbolon_cli_common::times::timestamp_json;
use symbolon_client::{Code, Error};
use symbolon_wire::rights::ALERT;

/// How the nodes decided a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Outcome {
    /// The request was allowed.
    Allowed,
    /// The request needs an approval first.
    Pending,
    /// A policy or a suspension denied the request, or the identity is not valid.
    Denied,
    /// The request failed for another reason, for example because the secret does not exist.
    Failed,
}

/// A request with the nodes' decision.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LoggedRequest {
    /// The time on the deciding node's clock, in Unix milliseconds.
    pub time_ms: u64,
    /// The time of the request's earliest entry, by which requests are ordered.
    pub earliest_ms: u64,
    /// The principal's name. It is empty if the client's key was never registered.
    pub principal: String,
    /// The principal's id.
    pub principal_id: Bytes,
    /// The client's IP address. It is empty for signed changes.
    pub source: String,
    /// The action, such as `read`.
    pub action: String,
    /// The requested path, or the name of what was changed. A client can put any text here.
    pub resource: String,
    /// The version of the secret, or 0.
    pub version: u64,
    /// The purpose that the client stated. A client can put any text here.
    pub purpose: String,
    /// Whether all nodes allowed the request.
    pub is_allowed: bool,
    /// The error code if the request was not allowed.
    pub code: Option<Code>,
    /// The decision as `audit search` prints it, such as `refused SY0403`.
    pub decision: String,
    /// The deciding policies, alerts, approvers and signers.
    pub policies: Vec<String>,
    /// The node and the index of each audit entry.
    pub entries: Vec<(u16, u64)>,
    /// The position in the replicated log at which the request was decided.
    pub state_index: u64,
    /// The hash of the request's bytes.
    pub request_hash: Bytes,
}

impl LoggedRequest {
    /// Combines the audit entries of one request. Returns `None` if there are none.
    pub fn from_entries(entries: &[Entry]) -> Option<Self> {
        let leaf = &entries.first()?.leaf;
        Some(Self {
            time_ms: leaf.local_time_ms,
            earliest_ms: entries.iter().map(|entry| entry.leaf.local_time_ms).min()?,
            principal: leaf.principal_name.clone(),
            // The entry's bytes are slices of a whole page of the log, which they would keep in memory.
            principal_id: Bytes::copy_from_slice(&leaf.principal),
            source: leaf.source.clone(),
            action: leaf.action.clone(),
            resource: leaf.resource.clone(),
            version: leaf.version,
            purpose: leaf.purpose.clone(),
            is_allowed: entries.iter().all(|entry| entry.leaf.allowed),
            code: Code::from_number(leaf.code),
            decision: describe_decisions(entries),
            policies: leaf.policies.clone(),
            entries: entries.iter().map(|entry| (entry.node, entry.index)).collect(),
            state_index: leaf.state_index,
            request_hash: Bytes::copy_from_slice(&leaf.request_hash),
        })
    }

    /// Returns how the nodes decided.
    pub fn outcome(&self) -> Outcome {
        match self.code {
            _ if self.is_allowed => Outcome::Allowed,
            Some(Code::ApprovalMissing) => Outcome::Pending,
            Some(Code::Denied | Code::UnknownKey) => Outcome::Denied,
            _ => Outcome::Failed,
        }
    }

    /// Returns the nodes that logged the request, in ascending order.
    pub fn nodes(&self) -> Vec<u16> {
        let mut nodes: Vec<u16> = self.entries.iter().map(|(node, _)| *node).collect();
        nodes.sort_unstable();
        nodes.dedup();
        nodes
    }

    /// Returns the node that logged the request, if only one did. A malicious node could have invented such a request.
    pub fn only_node(&self) -> Option<u16> {
        match self.nodes()[..] {
            [node] => Some(node),
            _ => None,
        }
    }

    /// Returns the texts of the `@alert` annotations that the request triggered.
    pub fn alerts(&self) -> impl Iterator<Item = &str> {
        self.policies.iter().filter_map(|line| line.strip_prefix(ALERT))
    }

    /// Returns where each audit entry is stored. For example, `1:48213` is entry 48213 in the audit log of node 1.
    pub fn positions(&self) -> Vec<String> {
        self.entries
            .iter()
            .map(|(node, index)| format!("{node}:{index}"))
            .collect()
    }

    /// Returns the structured output of `audit search` for this request.
    pub fn record(&self) -> Record {
        Record::new()
            .with("local_time", timestamp_json(self.time_ms))
            .with("principal_name", self.principal.as_str())
            .with("principal", hex::encode(&self.principal_id))
            .with("source", self.source.as_str())
            .with("action", self.action.as_str())
            .with("resource", self.resource.as_str())
            .with("version", self.version)
            .with("purpose", self.purpose.as_str())
            .with("allowed", self.is_allowed)
            .with("decision", self.decision.as_str())
            .with("policies", self.policies.clone())
            .with("entries", self.positions())
            .with("request_hash", hex::encode(&self.request_hash))
    }

    /// Returns the line that `audit search -o jsonl` prints for this request.
    pub fn json_line(&self) -> Result<String, Error> {
        json_line(&self.record())
    }
}
