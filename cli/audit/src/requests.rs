//! Groups audit entries by the request that caused them.

use std::collections::{BTreeMap, HashMap, VecDeque};

use bytes::Bytes;
use symbolon_policy::Action;
use symbolon_wire::v1::AuditLeaf;

use crate::follow::Entry;
use crate::labels::decision;

/// The maximum time between the audit entries of one request. It allows for network delay and clock differences.
pub const REQUEST_WINDOW_MS: u64 = 2_000;

/// The maximum time between a write and the path lookup with which the client prepared it. Within this time, their
/// audit entries count as one request.
const LOOKUP_WINDOW_MS: u64 = 60_000;
/// How old the last logged clock reading can be in a healthy cluster.
pub const CLOCK_READING_AGE_MAX_MS: u64 = 10_000;

/// The audit entries of one request, from each node that the request reached.
pub type Request = Vec<Entry>;

/// Groups audit entries by request, and sorts the requests by time. `nodes` is the size of the cluster, and `threshold`
/// is the number of nodes that a read needs.
pub fn group_by_request(entries: Vec<Entry>, nodes: usize, threshold: usize) -> Vec<Request> {
    let is_applied_change = |entry: &Entry| is_change(&entry.leaf) && entry.leaf.source.is_empty();
    let (mut applied_changes, mut other_entries): (Vec<Entry>, Vec<Entry>) =
        entries.into_iter().partition(is_applied_change);
    // Keyed by who changed what, and by log index. A node that restarts may record a change twice.
    let mut changes: BTreeMap<_, Request> = BTreeMap::new();
    let key = |leaf: &AuditLeaf| {
        let subject = (leaf.principal.clone(), leaf.action.clone(), leaf.resource.clone());
        (subject, leaf.state_index)
    };
    // A node that was down or restored applies changes late, and the first entry dates the request.
    applied_changes.sort_by_key(|entry| dating_rank(&entry.leaf));
    for entry in applied_changes {
        changes.entry(key(&entry.leaf)).or_default().push(entry);
    }

    other_entries.retain(|entry| {
        let (subject, index) = key(&entry.leaf);
        let mut later_changes = changes.range_mut((subject.clone(), index.saturating_add(1))..=(subject, u64::MAX));
        let change = later_changes.next().filter(|_| is_lookup(&entry.leaf));
        !change.is_some_and(|(_, change)| add_lookup(change, entry))
    });

    let mut requests = group_decisions(other_entries, nodes, threshold);
    for request in &mut requests {
        let earliest = request.iter().map(|entry| dating_rank(&entry.leaf)).min();
        let latest = earliest.unwrap_or_default().saturating_add(REQUEST_WINDOW_MS);
        request.sort_by_key(|entry| dating_rank(&entry.leaf) > latest);
    }
    requests.extend(changes.into_values());
    // The changes that a node has replayed share the time of a clock reading.
    requests.sort_by_key(|request| {
        let leaves = request.iter().map(|entry| &entry.leaf);
        leaves
            .min_by_key(|leaf| dating_rank(leaf))
            .map(|leaf| (leaf.local_time_ms, leaf.state_index))
    });
    requests
}

/// Returns whether a node has logged a change while it caught up. It then uses log time instead of its own clock.
pub fn is_replayed(leaf: &AuditLeaf) -> bool {
    leaf.source.is_empty() && leaf.local_time_ms == leaf.log_time_ms
}

/// Ranks the entries of one request, so that the lowest has the most accurate time. That is usually the earliest one. But
/// a node that catches up on a change gives it the last logged clock reading, which is a moment too early.
pub fn dating_rank(leaf: &AuditLeaf) -> u64 {
    match is_replayed(leaf) {
        true => leaf.local_time_ms.saturating_add(CLOCK_READING_AGE_MAX_MS),
        false => leaf.local_time_ms,
    }
}

/// Returns how far apart the entries of a request can be, in milliseconds, given those that were found so far. A node may
/// apply a change late, and a client may look up the path long before it writes.
pub fn window_ms(request: &[Entry], nodes: usize) -> u64 {
    let expected_entries = |entry: &Entry| nodes + usize::from(is_change(&entry.leaf));
    let applied = request.iter().find(|entry| entry.leaf.source.is_empty());
    match applied.is_some_and(|entry| request.len() < expected_entries(entry)) {
        true => LOOKUP_WINDOW_MS,
        false => REQUEST_WINDOW_MS,
    }
}

/// Returns whether an audit entry is about an action that changes the replicated state. Giving an approval does not
/// count as such an action.
pub(crate) fn is_change(leaf: &AuditLeaf) -> bool {
    let is_named = |action: &Action| action.at_apply() && *action != Action::Approve && action.name() == leaf.action;
    Action::ALL.iter().any(is_named)
}

/// Returns whether an audit entry records the permitted path lookup with which a client prepares a change. Only one
/// node sees such a lookup.
pub fn is_lookup(leaf: &AuditLeaf) -> bool {
    leaf.allowed && !leaf.source.is_empty() && is_change(leaf)
}

/// Adds `lookup` to `change`, the group of audit entries about one write. `lookup` is the audit entry for the path
/// lookup that the client made before that write. Returns false, and adds nothing, if the two are too far apart in
/// time.
fn add_lookup(change: &mut Request, lookup: &Entry) -> bool {
    let is_near = |first: &&mut Entry| first.leaf.log_time_ms.abs_diff(lookup.leaf.log_time_ms) <= LOOKUP_WINDOW_MS;
    let Some(Entry { leaf, .. }) = change.first_mut().filter(is_near) else {
        return false;
    };
    // Searches show the first entry, and only the lookup has these fields.
    if leaf.source.is_empty() {
        leaf.source.clone_from(&lookup.leaf.source);
        leaf.purpose.clone_from(&lookup.leaf.purpose);
        leaf.policies.extend(lookup.leaf.policies.iter().cloned());
    } else if leaf.purpose.is_empty() {
        // A client may look the path up twice, and state its purpose only once.
        leaf.purpose.clone_from(&lookup.leaf.purpose);
    }
    change.push(lookup.clone());
    true
}

/// The positions of the requests with one [`grouping_key`] and decision, indexed so that an entry finds its request
/// without a search through all earlier ones.
#[derive(Default)]
struct SimilarRequests {
    /// The requests by the hash of their first entry's request bytes.
    by_hash: HashMap<Bytes, Vec<usize>>,
    /// The requests that may still lack entries, oldest first.
    incomplete: VecDeque<usize>,
}

/// Groups the audit entries in which several nodes recorded their decisions on the same request.
///
/// Entries have no request id. Equal request bytes do not identify a request either, because one node is also asked for
/// the ciphertext and so receives different bytes. Consecutive releases are therefore grouped into one read until they
/// are enough to decrypt the value. No request has two entries from the same node.
fn group_decisions(mut entries: Vec<Entry>, nodes: usize, threshold: usize) -> Vec<Request> {
    entries.sort_by_key(|entry| (entry.leaf.local_time_ms, entry.node, entry.index));
    let mut requests: Vec<Request> = Vec::new();
    let mut similar_by_key: HashMap<_, SimilarRequests> = HashMap::new();
    for entry in entries {
        let leaf = &entry.leaf;
        let expected_entries = match (leaf.action.as_str(), leaf.allowed) {
            ("read", true) => threshold,
            ("read", false) => nodes,
            _ => 0,
        };
        // Repeated lookups of a path have the same bytes, so only a shorter time window distinguishes them.
        let window_ms = if expected_entries > 0 {
            REQUEST_WINDOW_MS
        } else {
            REQUEST_WINDOW_MS / 8
        };
        let request_at = |position: &usize| requests.get(*position).map_or(&[][..], Vec::as_slice);
        let is_recent = |first: &Entry| leaf.local_time_ms - first.leaf.local_time_ms < window_ms;
        // Each node applies a change by operators when it reaches the entry, which may be late.
        let may_be_late = |first: &Entry| first.leaf.source.is_empty() && leaf.source.is_empty();
        let fits = |position: &&usize| {
            let request = request_at(position);
            let is_same_change = |first: &Entry| may_be_late(first) && first.leaf.state_index == leaf.state_index;
            request
                .first()
                .is_some_and(|first| is_recent(first) || is_same_change(first))
                && request.iter().all(|other| other.node != entry.node)
        };
        let is_closed = |position: &usize| {
            let first = request_at(position).first();
            first.is_none_or(|first| !is_recent(first) && !first.leaf.source.is_empty())
        };
        let is_complete = |position: &usize| request_at(position).len() >= expected_entries;

        let similar = similar_by_key
            .entry((grouping_key(&entry), decision(leaf)))
            .or_default();
        let same_bytes = similar.by_hash.entry(leaf.request_hash.clone()).or_default();
        same_bytes.retain(|position| !is_closed(position));
        let incomplete = &mut similar.incomplete;
        while incomplete
            .front()
            .is_some_and(|position| is_closed(position) || is_complete(position))
        {
            incomplete.pop_front();
        }
        let candidates = incomplete.iter().filter(|position| !is_complete(position));
        let position = same_bytes.iter().chain(candidates).find(fits).copied();
        match position.and_then(|position| requests.get_mut(position)) {
            Some(request) => request.push(entry),
            None => {
                same_bytes.push(requests.len());
                incomplete.push_back(requests.len());
                requests.push(vec![entry]);
            }
        }
    }
    merge_extra_releases(requests, threshold)
}

/// Merges the audit entries of surplus releases into the read that they belong to. If nodes are slow, the client asks
/// an additional node, whose release would otherwise look like a separate, incomplete read.
fn merge_extra_releases(requests: Vec<Request>, threshold: usize) -> Vec<Request> {
    let mut merged: Vec<Request> = Vec::new();
    for request in requests {
        let Some(first) = request.first() else { continue };
        let is_extra_release = first.leaf.action == "read" && first.leaf.allowed && request.len() < threshold;
        let is_near = |earlier: &&mut Request| {
            let other = earlier.first().filter(|_| is_extra_release);
            other.is_some_and(|other| first.leaf.local_time_ms - other.leaf.local_time_ms < REQUEST_WINDOW_MS)
        };
        let earlier = merged.iter_mut().rev().take_while(is_near).find(|earlier| {
            let shares_node = earlier
                .iter()
                .any(|entry| request.iter().any(|other| entry.node == other.node));
            !shares_node
                && earlier
                    .first()
                    .is_some_and(|other| grouping_key(other) == grouping_key(first))
        });
        match earlier {
            Some(earlier) => earlier.extend(request),
            None => merged.push(request),
        }
    }
    for request in &mut merged {
        request.sort_by_key(|entry| entry.node);
    }
    merged
}

/// Returns the key by which similar requests are grouped: the client key, action, resource and purpose.
pub fn grouping_key(entry: &Entry) -> (Bytes, String, String, String) {
    let leaf = &entry.leaf;
    (
        leaf.client_key.clone(),
        leaf.action.clone(),
        leaf.resource.clone(),
        leaf.purpose.clone(),
    )
}

/// Describes the nodes' decisions, as a single decision if all nodes agree.
pub fn describe_decisions(request: &[Entry]) -> String {
    let mut by_decision: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for entry in request {
        let nodes = by_decision.entry(decision(&entry.leaf)).or_default();
        nodes.push(entry.node.to_string());
    }
    if by_decision.len() == 1 {
        return by_decision.into_keys().collect();
    }
    let descriptions = by_decision
        .into_iter()
        .map(|(decision, nodes)| format!("{decision} by {}", nodes.join(", ")));
    descriptions.collect::<Vec<_>>().join("; ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_has_caught_up_moves_no_change_before_an_earlier_read() {
        let entry = |(node, action, local_time_ms): (u16, &str, u64)| Entry {
            node,
            index: 0,
            leaf: Box::new(AuditLeaf {
                action: action.into(),
                local_time_ms,
                ..AuditLeaf::default()
            }),
        };
        for action in ["destroy", "suspendAgent"] {
            for second_ms in [0, 900, 90_000] {
                let entries = [
                    (1, action, 0),
                    (2, action, second_ms),
                    (3, "read", 500),
                    (3, action, 900),
                ];
                let requests = group_by_request(entries.map(entry).into(), 3, 2);
                let times = requests.iter().map(|request| request[0].leaf.local_time_ms);
                assert_eq!(Vec::from_iter(times), [500, 900], "{action} {second_ms}");
            }
        }
    }

    #[test]
    fn a_write_is_one_request_with_its_lookup_and_the_entries_of_all_nodes() {
        let entry = |node, state_index, source: &str| Entry {
            node,
            index: state_index,
            leaf: Box::new(AuditLeaf {
                action: "write".into(),
                resource: "prod/key".into(),
                allowed: true,
                source: source.into(),
                state_index,
                local_time_ms: state_index,
                ..AuditLeaf::default()
            }),
        };
        // Node 2 has applied entry 11 again after a restart. The second write had no lookup, and the last lookup no write.
        let lookups = [entry(1, 10, "10.0.0.9"), entry(3, 20, "10.0.0.9")];
        let applied = [(1, 11), (2, 11), (2, 11), (1, 12), (2, 12)].map(|(node, index)| entry(node, index, ""));
        let requests = group_by_request([&lookups[..], &applied[..]].concat(), 3, 2);
        let summaries = requests
            .iter()
            .map(|request| (request.len(), request[0].leaf.source.as_str()));
        assert_eq!(Vec::from_iter(summaries), [(4, "10.0.0.9"), (2, ""), (1, "10.0.0.9")]);

        for with_purpose in 0..2 {
            let mut entries = vec![entry(1, 10, "10.0.0.9"), entry(2, 10, "10.0.0.9"), entry(1, 11, "")];
            entries[with_purpose].leaf.purpose = "ticket 7".into();
            assert_eq!(group_by_request(entries, 3, 2)[0][0].leaf.purpose, "ticket 7");
        }
    }
}
