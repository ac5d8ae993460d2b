//! Checks that a write is acknowledged at level `verified` or `full` only once the log has enough nodes' confirmations
//! that their fragment is valid, no matter how often a message was sent.

use super::with_positions;
use crate::history::{Answer, Call, Entry, Event, EventKind};
use std::collections::{BTreeMap, BTreeSet};
use symbolon_crypto::Hash;

pub(super) fn check(events: &[Event]) -> Vec<String> {
    let mut writes: BTreeMap<u64, usize> = BTreeMap::new();
    // The first log index of each dealing: a repeated command creates no second one.
    let mut dealing_indices: BTreeMap<Hash, u64> = BTreeMap::new();
    let mut confirmations: BTreeMap<u64, BTreeSet<u16>> = BTreeMap::new();
    let mut violations = Vec::new();
    for (_, kind) in with_positions(events) {
        match kind {
            EventKind::Called {
                op,
                call: Call::Write { confirmed_by, .. },
                ..
            } => {
                writes.insert(*op, *confirmed_by);
            }
            EventKind::Applied {
                index,
                entry: Entry::Dealt(record),
                ..
            } => {
                let first = dealing_indices.entry(*record).or_insert(*index);
                *first = (*first).min(*index);
            }
            EventKind::Applied {
                entry: Entry::Confirmed { node, indices },
                ..
            } => {
                for index in indices {
                    confirmations.entry(*index).or_default().insert(*node);
                }
            }
            EventKind::Answered {
                op,
                answer: Answer::Done {
                    record: Some(record), ..
                },
            } => {
                let Some(needed) = writes.get(op) else {
                    continue;
                };
                let confirming_nodes = dealing_indices.get(record).and_then(|index| confirmations.get(index));
                let count = confirming_nodes.map_or(0, BTreeSet::len);
                if count < *needed {
                    violations.push(format!(
                        "operation {op} was acknowledged with {count} of {needed} confirmations"
                    ));
                }
            }
            _ => {}
        }
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::{KEY, history};
    use super::*;

    fn entry(index: u64, entry: Entry) -> EventKind {
        EventKind::Applied {
            node: 1,
            index,
            chain: [0; 32],
            entry,
        }
    }

    fn confirmed(node: u16, index: u64) -> EventKind {
        let indices = vec![index];
        entry(index + 1, Entry::Confirmed { node, indices })
    }

    fn count_violations(entries: Vec<EventKind>) -> usize {
        let call = Call::Write {
            key: KEY,
            version: 1,
            value: [2; 32],
            confirmed_by: 3,
        };
        let answer = Answer::Done {
            index: 4,
            chain: [0; 32],
            record: Some([1; 32]),
        };
        let mut events = vec![EventKind::Called { op: 1, agent: 1, call }];
        events.extend(entries);
        events.push(EventKind::Answered { op: 1, answer });
        check(&history(events)).len()
    }

    #[test]
    fn a_write_that_all_have_confirmed_passes() {
        let entries = vec![
            entry(4, Entry::Dealt([1; 32])),
            confirmed(1, 4),
            confirmed(2, 4),
            confirmed(3, 4),
        ];
        assert_eq!(count_violations(entries), 0);
    }

    #[test]
    fn a_write_that_one_has_not_confirmed_is_found() {
        let entries = vec![
            entry(4, Entry::Dealt([1; 32])),
            confirmed(1, 4),
            confirmed(2, 4),
            confirmed(2, 4),
        ];
        assert_eq!(count_violations(entries), 1);
    }

    #[test]
    fn confirmations_of_another_dealing_do_not_count() {
        let entries = vec![
            entry(3, Entry::Dealt([9; 32])),
            entry(4, Entry::Dealt([1; 32])),
            confirmed(1, 3),
            confirmed(2, 3),
            confirmed(3, 3),
        ];
        assert_eq!(count_violations(entries), 1);
    }

    #[test]
    fn confirmations_of_a_repeat_do_not_count() {
        let entries = vec![
            entry(4, Entry::Dealt([1; 32])),
            entry(9, Entry::Dealt([1; 32])),
            confirmed(1, 9),
            confirmed(2, 9),
            confirmed(3, 9),
        ];
        assert_eq!(count_violations(entries), 1);
    }
}
