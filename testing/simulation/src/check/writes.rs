//! Checks that no acknowledged write is lost. After all nodes have lost their unsynced data, each of them must have
//! applied the log up to the acknowledged index, with the acknowledged chain value, and must have the version that was
//! written. A node that installed a later snapshot does not know the chain value, but at least one node must.

use super::with_positions;
use crate::grants::SecretRef;
use crate::history::{Answer, Call, Event, EventKind};
use crate::limits::NODES;
use std::collections::{BTreeMap, BTreeSet};
use symbolon_crypto::Hash;
use symbolon_linearizability::secret::VersionChange;

/// How many nodes were checked for an operation, and how many of them know the chain value.
#[derive(Clone, Copy, Default)]
struct CheckCounts {
    nodes: usize,
    chains: usize,
}

pub(super) fn check(events: &[Event]) -> Vec<String> {
    find_violations(events, true)
}

/// Like [`check`], but for a run in which the nodes that knew a chain value may have been lost.
pub(super) fn check_with_losses(events: &[Event]) -> Vec<String> {
    find_violations(events, false)
}

fn find_violations(events: &[Event], require_chain: bool) -> Vec<String> {
    let mut writes: BTreeSet<u64> = BTreeSet::new();
    let mut acknowledged: BTreeMap<u64, (u64, Hash, Option<Hash>)> = BTreeMap::new();
    let mut counts_by_op: BTreeMap<u64, CheckCounts> = BTreeMap::new();
    let mut violations = Vec::new();
    let destroyed: BTreeSet<(SecretRef, u64)> = with_positions(events)
        .filter_map(|(_, kind)| destroyed_version(kind))
        .collect();
    for (_, kind) in with_positions(events) {
        match kind {
            EventKind::Called {
                op,
                call: Call::Write { key, version, .. },
                ..
            } if !destroyed.contains(&(*key, *version)) => {
                writes.insert(*op);
            }
            EventKind::Answered {
                op,
                answer: Answer::Done { index, chain, record },
            } => {
                acknowledged.insert(*op, (*index, *chain, *record));
            }
            EventKind::Found {
                node,
                op,
                applied,
                chain,
                record,
            } => {
                let Some((index, expected, written)) = acknowledged.get(op) else {
                    continue;
                };
                let counts = counts_by_op.entry(*op).or_default();
                counts.nodes += 1;
                counts.chains += usize::from(chain.is_some());
                if !applied || chain.is_some_and(|chain| chain != *expected) {
                    violations.push(format!(
                        "node {node} has lost entry {index}, acknowledged to operation {op}"
                    ));
                } else if writes.contains(op) && record != written {
                    violations.push(format!(
                        "node {node} has lost the version that operation {op} wrote at {index}"
                    ));
                }
            }
            _ => {}
        }
    }
    // Without findings from all nodes this check would prove nothing.
    for (op, (index, ..)) in &acknowledged {
        let counts = counts_by_op.get(op).copied().unwrap_or_default();
        if counts.nodes < usize::from(NODES) {
            violations.push(format!(
                "only {} nodes were asked for entry {index} of operation {op}",
                counts.nodes
            ));
        } else if require_chain && counts.chains == 0 {
            violations.push(format!(
                "no node knows the chain at {index}, acknowledged to operation {op}"
            ));
        }
    }
    violations
}

/// Returns the version that a client tried to destroy in this event, if any. That version may be gone, whatever the
/// outcome.
fn destroyed_version(kind: &EventKind) -> Option<(SecretRef, u64)> {
    match kind {
        EventKind::Called {
            call:
                Call::Alter {
                    key,
                    version,
                    alteration: VersionChange::Destroy,
                    ..
                },
            ..
        } => Some((*key, *version)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::{KEY, history};
    use super::*;

    fn written() -> Vec<EventKind> {
        let call = Call::Write {
            key: KEY,
            version: 1,
            value: [2; 32],
            confirmed_by: 0,
        };
        let answer = Answer::Done {
            index: 5,
            chain: [3; 32],
            record: Some([1; 32]),
        };
        vec![
            EventKind::Called { op: 1, agent: 1, call },
            EventKind::Answered { op: 1, answer },
        ]
    }

    fn found(node: u16, chain: Option<Hash>, record: Option<Hash>) -> EventKind {
        EventKind::Found {
            node,
            op: 1,
            applied: true,
            chain,
            record,
        }
    }

    fn check_with_third_node(third: EventKind) -> Vec<String> {
        let mut events = written();
        events.extend([1, 2].map(|node| found(node, Some([3; 32]), Some([1; 32]))));
        events.push(third);
        check(&history(events))
    }

    #[test]
    fn a_write_on_every_node_passes() {
        assert_eq!(
            check_with_third_node(found(3, Some([3; 32]), Some([1; 32]))),
            Vec::<String>::new()
        );
    }

    #[test]
    fn a_node_that_took_over_a_snapshot_need_not_know_the_chain() {
        assert_eq!(
            check_with_third_node(found(3, None, Some([1; 32]))),
            Vec::<String>::new()
        );
    }

    #[test]
    fn an_entry_missing_on_one_node_is_found() {
        let behind = EventKind::Found {
            node: 3,
            op: 1,
            applied: false,
            chain: None,
            record: None,
        };
        assert_eq!(check_with_third_node(behind).len(), 1);
    }

    #[test]
    fn another_entry_at_that_index_is_found() {
        assert_eq!(check_with_third_node(found(3, Some([4; 32]), Some([1; 32]))).len(), 1);
    }

    #[test]
    fn a_missing_version_is_found() {
        assert_eq!(check_with_third_node(found(3, Some([3; 32]), None)).len(), 1);
    }

    #[test]
    fn an_entry_whose_chain_nobody_knows_is_found() {
        let mut events = written();
        events.extend([1, 2, 3].map(|node| found(node, None, Some([1; 32]))));
        assert_eq!(check(&history(events)).len(), 1);
    }

    #[test]
    fn an_unchecked_acknowledgement_is_found() {
        assert_eq!(check(&history(written())).len(), 1);
    }
}
