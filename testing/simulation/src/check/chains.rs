//! Checks that all nodes, in all their boots, have the same chain value at each log index and the same state root at
//! each snapshot mark.

use super::with_positions;
use crate::history::{Event, EventKind};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use symbolon_crypto::Hash;

pub(super) fn check(events: &[Event]) -> Vec<String> {
    let mut chains = BTreeMap::new();
    let mut roots = BTreeMap::new();
    let mut violations = Vec::new();
    for (_, kind) in with_positions(events) {
        match kind {
            EventKind::Applied { node, index, chain, .. } => {
                violations.extend(compare(&mut chains, "chains", *node, *index, *chain))
            }
            EventKind::Marked { node, index, root } => {
                violations.extend(compare(&mut roots, "state roots", *node, *index, *root));
            }
            _ => {}
        }
    }
    violations
}

/// Remembers the first value seen at `index`, and returns a violation if `value` differs from it.
fn compare(
    first_seen: &mut BTreeMap<u64, (u16, Hash)>,
    label: &str,
    node: u16,
    index: u64,
    value: Hash,
) -> Option<String> {
    match first_seen.entry(index) {
        Entry::Vacant(entry) => {
            entry.insert((node, value));
            None
        }
        Entry::Occupied(entry) => {
            let (other, expected) = entry.get();
            (value != *expected).then(|| format!("the {label} of nodes {other} and {node} differ at index {index}"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::{applied, history};
    use super::*;

    #[test]
    fn one_log_on_all_nodes_passes() {
        let events = vec![applied(1, 1, 1), applied(2, 1, 1), applied(2, 2, 5), applied(1, 2, 5)];
        assert_eq!(check(&history(events)), Vec::<String>::new());
    }

    #[test]
    fn two_entries_at_one_index_are_found() {
        let events = vec![applied(1, 1, 1), applied(2, 1, 2)];
        assert_eq!(check(&history(events)).len(), 1);
    }

    #[test]
    fn a_node_that_applies_something_else_after_a_restart_is_found() {
        let events = vec![applied(1, 1, 1), EventKind::Stopped { node: 1 }, applied(1, 1, 2)];
        assert_eq!(check(&history(events)).len(), 1);
    }

    #[test]
    fn two_state_roots_at_one_mark_are_found() {
        let marked = |node, root| EventKind::Marked {
            node,
            index: 4,
            root: [root; 32],
        };
        assert_eq!(check(&history(vec![marked(1, 1), marked(2, 1)])), Vec::<String>::new());
        assert_eq!(check(&history(vec![marked(1, 1), marked(2, 2)])).len(), 1);
    }
}
