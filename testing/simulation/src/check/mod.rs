//! The invariants (docs/contributing/testing.md): one checker over the history for each. Each checker has a test with a broken
//! history, and the campaign must fail on seeded bugs.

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
    /// The invariant.
    pub invariant: &'static str,
    /// What is wrong.
    pub detail: String,
}

impl std::fmt::Display for Violation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}: {}", self.invariant, self.detail)
    }
}

type Check = fn(&[Event]) -> Vec<String>;

/// Invariants of every history, including an incomplete one.
const ALWAYS: [(&str, Check); 6] = [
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
const AT_THE_END: [(&str, Check); 3] = [
    ("no acknowledged write is lost", writes::check),
    ("a durable audit record before each release", audits::check),
    ("a leader within 10 s of healing, health within 60 s", recovery::check),
];

/// Checks all invariants over a whole run.
pub fn all(events: &[Event]) -> Vec<Violation> {
    let mut found = meanwhile(events);
    found.extend(run(&AT_THE_END, events));
    found
}

/// Checks the invariants that hold although nodes lose their disks.
pub(crate) fn despite_losses(events: &[Event]) -> Vec<Violation> {
    const STILL: [(&str, Check); 2] = [
        ("no acknowledged write is lost", writes::despite_losses),
        ("a leader within 10 s of healing, health within 60 s", recovery::check),
    ];
    let mut found = meanwhile(events);
    found.extend(run(&STILL, events));
    found
}

/// Checks the invariants that also hold for an incomplete run.
pub fn meanwhile(events: &[Event]) -> Vec<Violation> {
    run(&ALWAYS, events)
}

/// Checks the invariants that hold although one node lies: over the actions of honest nodes and over what clients saw.
/// Acknowledgements and refusals count as unknown outcomes, since the liar may have invented them.
pub(crate) fn despite_a_liar(events: &[Event], liar: u16) -> Vec<Violation> {
    const STILL: [(&str, Check); 3] = [
        (
            "fewer than t releases to requests that arrive after a revocation was committed",
            revocations::check,
        ),
        ("fewer than t fragments without t permits", permits::check),
        ("reads and writes of one secret are linearizable", registers::check),
    ];
    let seen: Vec<Event> = events.iter().filter_map(|event| believed(event, liar)).collect();
    let mut found = run(&STILL, &seen);
    found.extend(events.iter().filter_map(|event| match &event.what {
        EventKind::Named { node, what } if *node != liar => Some(Violation {
            invariant: "no client names an honest node",
            detail: format!("node {node}: {what}"),
        }),
        _ => None,
    }));
    let wrong = events.iter().filter_map(|event| match &event.what {
        EventKind::Answered {
            op,
            answer: Answer::Wrong(why),
        } => Some(Violation {
            invariant: "every value that is read opens",
            detail: format!("operation {op}: {why}"),
        }),
        _ => None,
    });
    found.extend(wrong);
    found
}

/// The event without claims that may be the liar's; `None` if the whole event is the liar's.
fn believed(event: &Event, liar: u16) -> Option<Event> {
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

fn run(checks: &[(&'static str, Check)], events: &[Event]) -> Vec<Violation> {
    let mut found = Vec::new();
    for (invariant, check) in checks {
        let details = check(events).into_iter().take(VIOLATIONS_MAX);
        found.extend(details.map(|detail| Violation { invariant, detail }));
    }
    found
}

/// The events, each with its place in the history.
fn places(events: &[Event]) -> impl Iterator<Item = (Moment, &EventKind)> {
    events.iter().enumerate().map(|(place, event)| (place, &event.what))
}

/// The agents' rights to read, by log index, computed from the applied commands.
struct Rights {
    /// By log index: when the entry was first known to be committed, and what it changed.
    changes: BTreeMap<u64, (Moment, ChangeKind)>,
}

impl Rights {
    /// An entry is known to be committed once the first node applies it. A command that is logged again changes
    /// nothing.
    fn of(events: &[Event]) -> Self {
        let mut first: BTreeMap<Hash, u64> = BTreeMap::new();
        let mut changes: BTreeMap<u64, (Moment, ChangeKind)> = BTreeMap::new();
        for (place, what) in places(events) {
            let EventKind::Applied {
                index,
                entry: Entry::Change(change),
                ..
            } = what
            else {
                continue;
            };
            let lowest = first.entry(change.nonce).or_insert(*index);
            *lowest = (*lowest).min(*index);
            changes.entry(*index).or_insert_with(|| (place, change.kind.clone()));
        }
        let effective: BTreeSet<u64> = first.into_values().collect();
        changes.retain(|index, _| effective.contains(index));
        Self { changes }
    }

    /// The changes of `agent`'s right to read in `folder`, in log order.
    fn turns(&self, agent: u16, folder: u8) -> Vec<Turn> {
        let (mut granted, mut live) = (false, false);
        let mut turns: Vec<Turn> = Vec::new();
        for (index, (committed, change)) in &self.changes {
            match change {
                ChangeKind::Policies(grants) => granted = grants.allow(agent, folder),
                ChangeKind::Registered(who) if *who == agent => live = true,
                ChangeKind::Removed(who) if *who == agent => live = false,
                ChangeKind::Registered(_) | ChangeKind::Removed(_) => {}
            }
            let allowed = granted && live;
            if turns.last().map_or(allowed, |turn| turn.allowed != allowed) {
                turns.push(Turn {
                    index: *index,
                    committed: *committed,
                    allowed,
                });
            }
        }
        turns
    }

    /// Whether `agent` may read in `folder` at log index `index`.
    fn allowed(&self, agent: u16, folder: u8, index: u64) -> bool {
        let turns = self.turns(agent, folder);
        turns
            .iter()
            .rev()
            .find(|turn| turn.index <= index)
            .is_some_and(|turn| turn.allowed)
    }
}

/// A change of one agent's rights in one folder.
struct Turn {
    index: u64,
    committed: Moment,
    allowed: bool,
}

#[cfg(test)]
pub(crate) mod fixtures {
    //! Pieces of hand-made histories.

    use super::*;
    use crate::grants::{Grants, Key};
    use crate::history::{Release, RightsChange};

    pub(crate) const KEY: Key = Key { folder: 0, secret: 0 };

    pub(crate) fn history(whats: Vec<EventKind>) -> Vec<Event> {
        let event = |(at_ms, what)| Event { at_ms, what };
        (0..).zip(whats).map(event).collect()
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

    /// Agent 1 is registered at index 1, may read everything from 2 on and nothing in folder 0 from 9 on.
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
        let value = |mark: u8| Answer::Value {
            version: 1,
            record: [mark; 32],
            value: [mark; 32],
        };
        let dropped = read(Answer::Nothing);
        assert_eq!(despite_a_liar(&dropped, 3), Vec::new());
        assert!(!registers::check(&dropped).is_empty(), "without a liar it is a loss");
        assert_eq!(despite_a_liar(&read(value(1)), 3), Vec::new());
        assert!(!despite_a_liar(&read(value(9)), 3).is_empty());
        assert!(!despite_a_liar(&read(Answer::Wrong("it does not open".to_owned())), 3).is_empty());
        let named = |node| {
            let what = "its reply does not verify".to_owned();
            despite_a_liar(&history(vec![EventKind::Named { node, what }]), 3)
        };
        assert!(named(3).is_empty() && !named(2).is_empty());
    }

    #[test]
    fn a_repeated_command_changes_no_rights() {
        let mut whats = revoked_at_9();
        // The grant is logged again after the revocation, under its old nonce.
        let EventKind::Applied { entry, .. } = whats[1].clone() else {
            panic!("a change");
        };
        whats.push(EventKind::Applied {
            node: 1,
            index: 12,
            chain: [0; 32],
            entry,
        });
        let rights = Rights::of(&history(whats));
        assert!(!rights.allowed(1, 0, 1) && rights.allowed(1, 0, 2) && rights.allowed(1, 0, 8));
        assert!(!rights.allowed(1, 0, 9) && !rights.allowed(1, 0, 12));
        assert!(rights.allowed(1, 1, 12), "the other folder stays open");
    }
}
