//! Finds out from audit logs whether a restore has brought back unseal keys that were replaced.

use std::collections::BTreeMap;

use symbolon_wire::v1::{AuditLeaf, UnsealStatus};

/// One set of unseal keys. Sets are ordered by time, because generations start again at 1 when quorum unseal is disabled
/// and enabled.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct KeySet {
    /// When the keys were created. It is unknown if those entries are archived, so that the keys are among the oldest.
    created_ms: Option<u64>,
    generation: u64,
}

/// The sets of unseal keys that audit logs name, by the id of the ceremony that created them.
#[derive(Default)]
pub(crate) struct UnsealKeyHistory(BTreeMap<Vec<u8>, KeySet>);

impl UnsealKeyHistory {
    /// Adds the keys that `leaf` names, if it is about unseal keys.
    pub(crate) fn add(&mut self, leaf: &AuditLeaf) {
        let generation = leaf.resource.strip_prefix("keys/").and_then(|text| text.parse().ok());
        if let Some(generation) = generation.filter(|_| leaf.action == "unseal" && leaf.allowed) {
            let keys = KeySet {
                created_ms: leaf.purpose.starts_with("new keys").then_some(leaf.local_time_ms),
                generation,
            };
            let known = self.0.entry(leaf.request_hash.to_vec()).or_insert(keys);
            known.created_ms = known.created_ms.into_iter().chain(keys.created_ms).min();
        }
    }

    /// Returns whether the logs name newer keys than the `current` ones of a node.
    pub(crate) fn has_newer_than(&self, current: Option<&UnsealStatus>) -> bool {
        let Some(newest) = self.0.values().max() else {
            return false;
        };
        match current.and_then(|current| self.0.get(&current.ceremony[..])) {
            Some(keys) => keys < newest,
            // The keys were created after the export, or the logs lack their entries.
            None => current.map_or(0, |current| current.generation) < newest.generation,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_outdated_even_if_their_successors_have_a_lower_generation() {
        let mut history = UnsealKeyHistory::default();
        assert!(!history.has_newer_than(None));
        // The last entries are of nodes that were still unsealed with old keys. The creation of the first set is archived.
        for (ceremony, generation, local_time_ms) in [(2, 2, 20), (3, 1, 30), (2, 2, 40), (1, 1, 50)] {
            history.add(&AuditLeaf {
                purpose: if local_time_ms < 40 {
                    "new keys: 2 of a, b"
                } else {
                    "a part"
                }
                .to_owned(),
                action: "unseal".to_owned(),
                resource: format!("keys/{generation}"),
                request_hash: vec![ceremony].into(),
                allowed: true,
                local_time_ms,
                ..AuditLeaf::default()
            });
        }
        assert!(history.has_newer_than(None));
        for (ceremony, generation, is_outdated) in [(1, 1, true), (2, 2, true), (3, 1, false), (4, 3, false)] {
            let current = UnsealStatus {
                ceremony: vec![ceremony].into(),
                generation,
                ..UnsealStatus::default()
            };
            assert_eq!(history.has_newer_than(Some(&current)), is_outdated, "{ceremony}");
        }
    }
}
