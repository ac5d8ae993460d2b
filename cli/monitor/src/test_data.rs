//! Builds snapshots and requests for tests.

use std::sync::Arc;

use symbolon_client::Code;
use symbolon_wire::v1;

use crate::activity::Activity;
use crate::changes::Changes;
use crate::nodes::{Answer, NodeLocation, Topology};
use crate::request::LoggedRequest;
use crate::snapshot::{Principals, Snapshot};

pub(crate) const BOT: &str = "spiffe://acme/agent/bot";
pub(crate) const NOW_MS: u64 = 1_800_000_000_000;
/// The time an hour after [`NOW_MS`], as audit entries write it.
pub(crate) const IN_AN_HOUR: &str = "2027-01-15T09:00:00Z";

pub(crate) fn topology() -> Topology {
    let node = |index| NodeLocation {
        index,
        ..NodeLocation::default()
    };
    Topology {
        threshold: 2,
        nodes: (1..=3).map(node).collect(),
        ..Topology::default()
    }
}

pub(crate) fn serving_nodes() -> Vec<Answer> {
    let status = v1::StatusReply {
        state: "serving".into(),
        ..v1::StatusReply::default()
    };
    (1..=3).map(|node| (node, Ok(status.clone()))).collect()
}

pub(crate) fn agent(name: &str) -> v1::Principal {
    v1::Principal {
        name: name.to_owned(),
        kind: 1,
        ..v1::Principal::default()
    }
}

/// Returns a read that two nodes have allowed, or have refused with `code`.
pub(crate) fn request(principal: &str, path: &str, code: Option<Code>) -> LoggedRequest {
    LoggedRequest {
        time_ms: NOW_MS,
        principal: principal.to_owned(),
        source: "10.0.0.9".to_owned(),
        action: "read".to_owned(),
        resource: path.to_owned(),
        is_allowed: code.is_none(),
        code,
        entries: vec![(1, 7), (2, 7)],
        ..LoggedRequest::default()
    }
}

/// Returns a signed change of [`BOT`] at this index of the replicated log.
pub(crate) fn change(state_index: u64, action: &str, description: &str) -> LoggedRequest {
    LoggedRequest {
        source: String::new(),
        action: action.to_owned(),
        purpose: description.to_owned(),
        state_index,
        ..request("spiffe://acme/person/lead", BOT, None)
    }
}

/// Returns the snapshot of a healthy cluster with these principals and requests.
pub(crate) fn snapshot(principals: Vec<v1::Principal>, requests: Vec<LoggedRequest>) -> Snapshot {
    let mut activity = Activity::default();
    let mut changes = Changes::new(2);
    for request in requests {
        changes.add(&request);
        activity.add(request);
    }
    let mut snapshot = Snapshot {
        now_ms: NOW_MS,
        topology: topology(),
        changes: Arc::new(changes),
        ..Snapshot::default()
    };
    snapshot.nodes.update(Ok(serving_nodes()));
    snapshot.principals.update(Ok(Principals::new(principals)));
    snapshot.activity.update(Ok(activity));
    snapshot
}
