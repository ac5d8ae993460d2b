//! Groups audit entries by the request that caused them.

use std::collections::{BTreeMap, HashMap};

use bytes::Bytes;
use symbolon_audit::follow::Entry;
use symbolon_audit::labels::decision;
use symbolon_policy::Action;
use symbolon_wire::v1::AuditLeaf;

/// Entries of one request are at most this far apart, because of network delay and clock differences.
const REQUEST_WINDOW_MS: u64 = 2_000;

/// A change is applied at most this long after its lookup.
const LOOKUP_WINDOW_MS: u64 = 60_000;

/// The records of one request, from each node that it reached.
pub(super) type Request = Vec<Entry>;

/// Groups the entries of each request, sorted by time. `threshold` nodes release a value.
pub(super) fn group_by_request(entries: Vec<Entry>, nodes: usize, threshold: usize) -> Vec<Request> {
    let (applied, mut others): (Vec<Entry>, Vec<Entry>) = entries
        .into_iter()
        .partition(|entry| is_change(&entry.leaf) && entry.leaf.source.is_empty());
    // Keyed by who changed what, and by log index. A node that restarts may record a change twice.
    let mut changes: BTreeMap<_, Request> = BTreeMap::new();
    let key = |leaf: &AuditLeaf| {
        let subject = (leaf.principal.clone(), leaf.action.clone(), leaf.resource.clone());
        (subject, leaf.state_index)
    };
    for entry in applied {
        changes.entry(key(&entry.leaf)).or_default().push(entry);
    }
    others.retain(|entry| {
        let (subject, index) = key(&entry.leaf);
        let mut later = changes.range_mut((subject.clone(), index.saturating_add(1))..=(subject, u64::MAX));
        let change = later.next().filter(|_| is_lookup(&entry.leaf));
        !change.is_some_and(|(_, change)| add_lookup(change, entry))
    });
    let mut requests = group_decisions(others, nodes, threshold);
    requests.extend(changes.into_values());
    requests.sort_by_key(|request| request.iter().map(|entry| entry.leaf.local_time_ms).min());
    requests
}

/// Returns whether an entry's action changes the replicated state. Approvals do not count.
fn is_change(leaf: &AuditLeaf) -> bool {
    let is_named = |action: &Action| action.at_apply() && *action != Action::Approve && action.name() == leaf.action;
    Action::ALL.iter().any(is_named)
}

/// Returns whether this is the permitted lookup with which a client prepares a change. Only one node sees it.
pub(super) fn is_lookup(leaf: &AuditLeaf) -> bool {
    leaf.allowed && !leaf.source.is_empty() && is_change(leaf)
}

/// Adds a lookup to the change that followed it; returns false if they are too far apart.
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
    }
    change.push(lookup.clone());
    true
}

/// Groups the decisions that several nodes have made on one request.
///
/// No entry names its request. Equal request bytes do not identify it either, because one node is also asked for the
/// ciphertext and so receives different bytes. A read therefore collects consecutive releases until it has enough for a
/// value. No request has two entries from the same node.
fn group_decisions(mut entries: Vec<Entry>, nodes: usize, threshold: usize) -> Vec<Request> {
    entries.sort_by_key(|entry| (entry.leaf.local_time_ms, entry.node, entry.index));
    let mut requests: Vec<Request> = Vec::new();
    let mut of_kind: HashMap<_, Vec<usize>> = HashMap::new();
    for entry in entries {
        let leaf = &entry.leaf;
        let expected_entries = match (leaf.action.as_str(), leaf.allowed) {
            ("read", true) => threshold,
            ("read", false) => nodes,
            _ => 0,
        };
        // Repeated lookups of a path have the same bytes, so only a shorter time window distinguishes them.
        let within_ms = if expected_entries > 0 {
            REQUEST_WINDOW_MS
        } else {
            REQUEST_WINDOW_MS / 8
        };
        let same_bytes = |first: &Entry| first.leaf.request_hash == leaf.request_hash;
        let fits = |request: &Request| {
            request.first().is_some_and(|first| {
                // Each node applies a change by operators when it reaches the entry, which may be late.
                let applied = first.leaf.state_index == leaf.state_index && leaf.source.is_empty();
                (applied || leaf.local_time_ms - first.leaf.local_time_ms < within_ms)
                    && (same_bytes(first) || request.len() < expected_entries)
                    && request.iter().all(|other| other.node != entry.node)
            })
        };
        let similar = of_kind.entry((what(&entry), decision(leaf))).or_default();
        let candidates = similar.iter().copied().filter(|at| requests.get(*at).is_some_and(fits));
        let candidates: Vec<usize> = candidates.collect();
        let exact = candidates.iter().find(|at| {
            requests
                .get(**at)
                .and_then(|request| request.first())
                .is_some_and(same_bytes)
        });
        match exact.or(candidates.first()).and_then(|at| requests.get_mut(*at)) {
            Some(request) => request.push(entry),
            None => {
                similar.push(requests.len());
                requests.push(vec![entry]);
            }
        }
    }
    merge_extra_releases(requests, threshold)
}

/// Merges extra releases into their read. If nodes are slow, the client asks an additional node, whose release alone is
/// not enough for a value.
fn merge_extra_releases(requests: Vec<Request>, threshold: usize) -> Vec<Request> {
    let mut merged: Vec<Request> = Vec::new();
    for request in requests {
        let Some(first) = request.first() else { continue };
        let spare = first.leaf.action == "read" && first.leaf.allowed && request.len() < threshold;
        let near = |earlier: &&mut Request| {
            let other = earlier.first().filter(|_| spare);
            other.is_some_and(|other| first.leaf.local_time_ms - other.leaf.local_time_ms < REQUEST_WINDOW_MS)
        };
        let earlier = merged.iter_mut().rev().take_while(near).find(|earlier| {
            let shared = earlier
                .iter()
                .any(|entry| request.iter().any(|other| entry.node == other.node));
            !shared && earlier.first().is_some_and(|other| what(other) == what(first))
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
pub(super) fn what(entry: &Entry) -> (Bytes, String, String, String) {
    let leaf = &entry.leaf;
    (
        leaf.client_key.clone(),
        leaf.action.clone(),
        leaf.resource.clone(),
        leaf.purpose.clone(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_is_one_request_with_its_lookup_and_the_entries_of_all_nodes() {
        let entry = |node, state_index, source: &str| Entry {
            node,
            index: state_index,
            leaf: AuditLeaf {
                action: "write".into(),
                resource: "prod/key".into(),
                allowed: true,
                source: source.into(),
                state_index,
                local_time_ms: state_index,
                ..AuditLeaf::default()
            },
        };
        // Node 2 has applied entry 11 again after a restart. The second write had no lookup, and the last lookup no write.
        let lookups = [entry(1, 10, "10.0.0.9"), entry(3, 20, "10.0.0.9")];
        let applied = [(1, 11), (2, 11), (2, 11), (1, 12), (2, 12)].map(|(node, index)| entry(node, index, ""));
        let requests = group_by_request([&lookups[..], &applied[..]].concat(), 3, 2);
        let shown = requests
            .iter()
            .map(|request| (request.len(), request[0].leaf.source.as_str()));
        assert_eq!(Vec::from_iter(shown), [(4, "10.0.0.9"), (2, ""), (1, "10.0.0.9")]);
    }
}
