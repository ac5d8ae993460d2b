//! Checks the invariants (docs/contributing/testing.md) against the history of a run, with one checker for each
//! invariant. Each checker has a test with an invalid history, and the campaign must fail on seeded bugs.

mod audits;
mod blame;
mod chains;
mod levels;
mod permits;
mod recovery;
mod registers;
mod revocations;
mod writes;

use crate::history::{Answer, ChangeKind, Entry, Event, EventKind, Moment};
use crate::limits::VIOLATIONS_MAX;
use std::collections::{BTreeMap, BTreeSet};
use symbolon_crypto::Hash;

/// A violated invariant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// The name of the invariant.
    pub invariant: &'static str,
    /// A description of the violation.
    pub detail: String,
}

impl std::fmt::Display for Violation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}: {}", self.invariant, self.detail)
    }
}

type Check = fn(&[Event]) -> Vec<String>;

/// The invariants that hold in every history, including an incomplete one.
const SAFETY_CHECKS: [(&str, Check); 6] = [
    ("equal chains and state roots at equal index", chains::check),
    (
        "fewer than t releases to requests that arrive after a revocation was committed",
        revocations::check,
    ),
    ("fewer than t fragments without t permits", permits::check),
    ("reads and writes of one secret are linearizable", registers::check),
    (
        "a write is acknowledged at its level only when so many nodes have confirmed",
        levels::check,
    ),
    ("no honest node and no honest author is blamed", blame::check),
];

/// Invariants of a complete run, after healing and the final inspection.
const FINAL_CHECKS: [(&str, Check); 3] = [
    ("no acknowledged write is lost", writes::check),
    ("a durable audit record before each release", audits::check),
    ("a leader within 10 s of healing, health within 60 s", recovery::check),
];

/// Checks all invariants over a whole run.
pub fn complete_run(events: &[Event]) -> Vec<Violation> {
    let mut violations = partial_run(events);
    violations.extend(run_checks(&FINAL_CHECKS, events));
    violations
}

/// Checks the invariants that hold although nodes lose their disks.
pub(crate) fn run_with_losses(events: &[Event]) -> Vec<Violation> {
    const CHECKS: [(&str, Check); 2] = [
        ("no acknowledged write is lost", writes::check_with_losses),
        ("a leader within 10 s of healing, health within 60 s", recovery::check),
    ];
    let mut violations = partial_run(events);
    violations.extend(run_checks(&CHECKS, events));
    violations
}

/// Checks the invariants that also hold for an incomplete run.
pub fn partial_run(events: &[Event]) -> Vec<Violation> {
    run_checks(&SAFETY_CHECKS, events)
}

/// Checks the invariants that hold even if the node `liar` is malicious, using the actions of honest nodes and what
/// clients saw. Acknowledgements and refusals count as unknown outcomes, since the malicious node may have invented
/// them.
pub(crate) fn run_with_liar(events: &[Event], liar: u16) -> Vec<Violation> {
    const CHECKS: [(&str, Check); 3] = [
        (
            "fewer than t releases to requests that arrive after a revocation was committed",
            revocations::check,
        ),
        ("fewer than t fragments without t permits", permits::check),
        ("reads and writes of one secret are linearizable", registers::check),
    ];
    let trusted_events: Vec<Event> = events.iter().filter_map(|event| trusted_part(event, liar)).collect();
    let mut violations = run_checks(&CHECKS, &trusted_events);
    violations.extend(events.iter().filter_map(|event| match &event.what {
        EventKind::Named { node, what } if *node != liar => Some(Violation {
            invariant: "no client names an honest node",
            detail: format!("node {node}: {what}"),
        }),
        _ => None,
    }));
    let wrong_answers = events.iter().filter_map(|event| match &event.what {
        EventKind::Answered {
            op,
            answer: Answer::Wrong(reason),
        } => Some(Violation {
            invariant: "every value that is read opens",
            detail: format!("operation {op}: {reason}"),
        }),
        _ => None,
    });
    violations.extend(wrong_answers);
    violations
}

/// Returns the event without the claims that may come from the malicious node, or `None` if the whole event comes from
/// that node.
fn trusted_part(event: &Event, liar: u16) -> Option<Event> {
    let mut event = event.clone();
    match &mut event.what {
        EventKind::Applied { node, .. } if *node == liar => return None,
        EventKind::Released(release) if release.node == liar => return None,
        EventKind::Answered { answer, .. } if matches!(answer, Answer::Done { .. } | Answer::Refused(_)) => {
            *answer = Answer::Unknown;
        }
        _ => {}
    }
    Some(event)
}

fn run_checks(checks: &[(&'static str, Check)], events: &[Event]) -> Vec<Violation> {
    let mut violations = Vec::new();
    for (invariant, check) in checks {
        let details = check(events).into_iter().take(VIOLATIONS_MAX);
        violations.extend(details.map(|detail| Violation { invariant, detail }));
    }
    violations
}

/// Iterates over the events, each with its position in the history.
fn with_positions(events: &[Event]) -> impl Iterator<Item = (Moment, &EventKind)> {
    events
        .iter()
        .enumerate()
        .map(|(position, event)| (position, &event.what))
}

/// The agents' read permissions at each log index, computed from the applied commands.
struct PermissionHistory {
    /// The permission changes by log index, each with the moment at which it was first known to be committed.
    changes: BTreeMap<u64, (Moment, ChangeKind)>,
}

impl PermissionHistory {
    /// Collects the permission changes from a history. An entry is known to be committed once the first node applies
    /// it. A command that is logged again changes nothing.
    fn from_events(events: &[Event]) -> Self {
        let mut first_indices: BTreeMap<Hash, u64> = BTreeMap::new();
        let mut changes: BTreeMap<u64, (Moment, ChangeKind)> = BTreeMap::new();
        for (position, kind) in with_positions(events) {
            let EventKind::Applied {
                index,
                entry: Entry::Change(change),
                ..
            } = kind
            else {
                continue;
            };
            let lowest = first_indices.entry(change.nonce).or_insert(*index);
            *lowest = (*lowest).min(*index);
            changes.entry(*index).or_insert_with(|| (position, change.kind.clone()));
        }
        let effective: BTreeSet<u64> = first_indices.into_values().collect();
        changes.retain(|index, _| effective.contains(index));
        Self { changes }
    }

    /// Returns the changes of `agent`'s permission to read in `folder`, in log order.
    fn transitions(&self, agent: u16, folder: u8) -> Vec<Transition> {
        let (mut granted, mut registered) = (false, false);
        let mut transitions: Vec<Transition> = Vec::new();
        for (index, (committed, change)) in &self.changes {
            match change {
                ChangeKind::Policies(grants) => granted = grants.allows(agent, folder),
                ChangeKind::Registered(subject) if *subject == agent => registered = true,
                ChangeKind::Removed(subject) if *subject == agent => registered = false,
                ChangeKind::Registered(_) | ChangeKind::Removed(_) => {}
            }
            let allowed = granted && registered;
            if transitions.last().map_or(allowed, |last| last.allowed != allowed) {
                transitions.push(Transition {
                    index: *index,
                    committed: *committed,
                    allowed,
                });
            }
        }
        transitions
    }

    /// Returns whether `agent` may read in `folder` at log index `index`.
    fn is_allowed(&self, agent: u16, folder: u8, index: u64) -> bool {
        let transitions = self.transitions(agent, folder);
        transitions
            .iter()
            .rev()
            .find(|transition| transition.index <= index)
            .is_some_and(|transition| transition.allowed)
    }
}

/// A change of one agent's permission to read in one folder.
struct Transition {
    index: u64,
    committed: Moment,
    allowed: bool,
}

#[cfg(test)]
pub(crate) mod fixtures {
    //! Helpers that build histories for the checkers' tests.

    use super::*;
    use crate::grants::{Grants, SecretRef};
    use crate::history::{Release, RightsChange};

    pub(crate) const KEY: SecretRef = SecretRef { folder: 0, secret: 0 };

    pub(crate) fn history(kinds: Vec<EventKind>) -> Vec<Event> {
        let event = |(at_ms, what)| Event { at_ms, what };
        (0..).zip(kinds).map(event).collect()
    }

    pub(crate) fn applied(node: u16, index: u64, chain: u8) -> EventKind {
        EventKind::Applied {
            node,
            index,
            chain: [chain; 32],
            entry: Entry::Other,
        }
    }

    pub(crate) fn changed(node: u16, index: u64, kind: ChangeKind) -> EventKind {
        let nonce = [u8::try_from(index).unwrap(); 32];
        EventKind::Applied {
            node,
            index,
            chain: nonce,
            entry: Entry::Change(RightsChange { nonce, kind }),
        }
    }

    /// Returns a history in which agent 1 is registered at index 1, may read everything from index 2, and loses access
    /// to folder 0 at index 9.
    pub(crate) fn revoked_at_9() -> Vec<EventKind> {
        let everything = Grants::everything(1);
        vec![
            changed(1, 1, ChangeKind::Registered(1)),
            changed(1, 2, ChangeKind::Policies(everything.clone())),
            changed(1, 9, ChangeKind::Policies(everything.toggled(1, 0))),
        ]
    }

    pub(crate) fn release(node: u16, arrived: Moment, state_index: u64) -> EventKind {
        EventKind::Released(Release {
            node,
            agent: 1,
            key: KEY,
            version: 1,
            record: [7; 32],
            arrived,
            state_index,
            request: [8; 32],
            client_key: [9; 32],
            audit_index: 0,
        })
    }

    #[test]
    fn with_a_liar_acknowledgements_prove_nothing_but_forged_values_are_found() {
        use crate::history::Call;
        let called = |op, call| EventKind::Called { op, agent: 1, call };
        let done = |op| EventKind::Answered {
            op,
            answer: Answer::Done {
                index: op,
                chain: [0; 32],
                record: None,
            },
        };
        let grant = Call::Change {
            kind: ChangeKind::Policies(Grants::everything(1)),
            previous: 0,
        };
        let write = Call::Write {
            key: KEY,
            version: 1,
            value: [1; 32],
            confirmed_by: 0,
        };
        let read = |answer| {
            let begun = vec![called(1, grant.clone()), done(1), called(2, write.clone()), done(2)];
            let read = vec![called(3, Call::Read(KEY)), EventKind::Answered { op: 3, answer }];
            history([begun, read].concat())
        };
        let value = |byte: u8| Answer::Value {
            version: 1,
            record: [byte; 32],
            value: [byte; 32],
        };
        let dropped = read(Answer::Nothing);
        assert_eq!(run_with_liar(&dropped, 3), Vec::new());
        assert!(!registers::check(&dropped).is_empty(), "without a liar it is a loss");
        assert_eq!(run_with_liar(&read(value(1)), 3), Vec::new());
        assert!(!run_with_liar(&read(value(9)), 3).is_empty());
        assert!(!run_with_liar(&read(Answer::Wrong("it does not open".to_owned())), 3).is_empty());
        let named = |node| {
            let what = "its reply does not verify".to_owned();
            run_with_liar(&history(vec![EventKind::Named { node, what }]), 3)
        };
        assert!(named(3).is_empty() && !named(2).is_empty());
    }

    #[test]
    fn a_repeated_command_changes_no_rights() {
        let mut events = revoked_at_9();
        // The grant is logged again after the revocation, under its old nonce.
        let EventKind::Applied { entry, .. } = events[1].clone() else {
            panic!("a change");
        };
        events.push(EventKind::Applied {
            node: 1,
            index: 12,
            chain: [0; 32],
            entry,
        });
        let permissions = PermissionHistory::from_events(&history(events));
        assert!(!permissions.is_allowed(1, 0, 1) && permissions.is_allowed(1, 0, 2) && permissions.is_allowed(1, 0, 8));
        assert!(!permissions.is_allowed(1, 0, 9) && !permissions.is_allowed(1, 0, 12));
        assert!(permissions.is_allowed(1, 1, 12), "the other folder stays open");
    }
}
