//! Checks that reads, writes, deletions and permission changes are linearizable, for each secret.

use super::with_positions;
use crate::grants::SecretRef;
use crate::history::{Answer, Call, ChangeKind, Event, EventKind, Moment};
use std::collections::{BTreeMap, BTreeSet};
use symbolon_crypto::Hash;
use symbolon_linearizability::Operation;
use symbolon_linearizability::secret::{self, Secret};
use symbolon_wire::Code;

pub(super) fn check(events: &[Event]) -> Vec<String> {
    let agents = agents(events);
    let operations = operations(events);
    let mut violations = Vec::new();
    for key in SecretRef::all() {
        let key_operations: Vec<_> = operations
            .iter()
            .filter_map(|operation| to_model_operation(operation, key, &agents))
            .collect();
        // Every agent counts as registered from the start: none reads before its registration.
        if let Err(fault) = symbolon_linearizability::check(Secret::new(0, BTreeSet::new()), &key_operations) {
            violations.push(format!("{}: {fault}", key.path()));
        }
    }
    violations.extend(find_forged_reads(events));
    violations
}

/// An operation, taken from the history.
struct RecordedOperation<'a> {
    agent: u16,
    call: &'a Call,
    began: Moment,
    ended: Option<(Moment, &'a Answer)>,
}

fn agents(events: &[Event]) -> BTreeSet<u16> {
    let callers = with_positions(events).filter_map(|(_, kind)| match kind {
        EventKind::Called { agent, .. } => Some(*agent),
        _ => None,
    });
    callers.collect()
}

fn operations(events: &[Event]) -> Vec<RecordedOperation<'_>> {
    let mut operations: BTreeMap<u64, RecordedOperation<'_>> = BTreeMap::new();
    for (position, kind) in with_positions(events) {
        match kind {
            EventKind::Called { op, agent, call } => {
                let operation = RecordedOperation {
                    agent: *agent,
                    call,
                    began: position,
                    ended: None,
                };
                operations.insert(*op, operation);
            }
            EventKind::Answered { op, answer } => {
                if let Some(operation) = operations.get_mut(op) {
                    operation.ended = Some((position, answer));
                }
            }
            _ => {}
        }
    }
    operations.into_values().collect()
}

/// Converts a recorded operation to an operation on the model of the secret `key`. Returns `None` if it does not affect
/// that secret.
fn to_model_operation(
    operation: &RecordedOperation<'_>,
    key: SecretRef,
    agents: &BTreeSet<u16>,
) -> Option<Operation<secret::Call, secret::Answer>> {
    let call = match operation.call {
        Call::Read(target) if *target == key => secret::Call::Read {
            reader: operation.agent,
            version: None,
        },
        Call::Write {
            key: target,
            version,
            value,
            ..
        } if *target == key => secret::Call::Write {
            previous: version.saturating_sub(1),
            value: *value,
        },
        Call::Alter {
            key: target,
            alteration,
            version,
        } if *target == key => secret::Call::Change {
            change: *alteration,
            version: *version,
            // The client looks the latest version up by itself, and again after a conflict.
            latest: None,
        },
        Call::Change { kind, previous } => match kind {
            ChangeKind::Policies(grants) => secret::Call::Rights {
                previous: *previous,
                readers: agents
                    .iter()
                    .copied()
                    .filter(|agent| grants.allows(*agent, key.folder))
                    .collect(),
            },
            ChangeKind::Registered(_) => return None,
            ChangeKind::Removed(reader) => secret::Call::Removed { reader: *reader },
        },
        _ => return None,
    };
    let Some((at, answer)) = operation.ended else {
        return Some(with_unknown_outcome(call, operation.began));
    };
    let answer = match answer {
        Answer::Value { version, value, .. } => secret::Answer::Value {
            version: *version,
            value: *value,
        },
        Answer::Nothing => secret::Answer::NotFound,
        Answer::Done { .. } => secret::Answer::Done,
        Answer::Refused(Code::Conflict) => secret::Answer::Conflict,
        // The version was written, then destroyed before enough nodes had confirmed it.
        Answer::Refused(Code::NotFound) if matches!(call, secret::Call::Write { .. }) => {
            return Some(with_unknown_outcome(call, operation.began));
        }
        Answer::Refused(Code::NotFound) => secret::Answer::NotFound,
        Answer::Refused(Code::Denied | Code::UnknownKey) if matches!(call, secret::Call::Read { .. }) => {
            secret::Answer::Denied
        }
        // Refused for a reason unrelated to the secret, or failed without effect.
        Answer::Refused(_) | Answer::Failed(_) => return None,
        Answer::Unknown | Answer::Wrong(_) => return Some(with_unknown_outcome(call, operation.began)),
    };
    Some(Operation {
        call,
        began: timestamp(operation.began),
        ended: Some((timestamp(at), answer)),
    })
}

fn with_unknown_outcome(call: secret::Call, began: Moment) -> Operation<secret::Call, secret::Answer> {
    Operation {
        call,
        began: timestamp(began),
        ended: None,
    }
}

fn timestamp(position: Moment) -> u64 {
    u64::try_from(position).unwrap_or(u64::MAX)
}

/// Finds reads that returned a value which nobody had begun to write as that version, or one version under two record
/// hashes.
fn find_forged_reads(events: &[Event]) -> Vec<String> {
    let mut written: BTreeMap<Hash, u64> = BTreeMap::new();
    let mut records: BTreeMap<Hash, Hash> = BTreeMap::new();
    let mut violations = Vec::new();
    for (_, kind) in with_positions(events) {
        match kind {
            EventKind::Called {
                call: Call::Write { version, value, .. },
                ..
            } => {
                written.insert(*value, *version);
            }
            EventKind::Answered {
                op,
                answer: Answer::Value { version, record, value },
            } if written.get(value) != Some(version) || records.entry(*value).or_insert(*record) != record => {
                violations.push(format!(
                    "operation {op} read as version {version} what nobody had begun to write under that record"
                ));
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
    use crate::grants::Grants;
    use symbolon_linearizability::secret::VersionChange as Alteration;

    fn write(op: u64, version: u64, byte: u8) -> EventKind {
        let call = Call::Write {
            key: KEY,
            version,
            value: [byte; 32],
            confirmed_by: 0,
        };
        EventKind::Called { op, agent: 1, call }
    }

    fn read(op: u64) -> EventKind {
        EventKind::Called {
            op,
            agent: 2,
            call: Call::Read(KEY),
        }
    }

    fn ended(op: u64, answer: Answer) -> EventKind {
        EventKind::Answered { op, answer }
    }

    fn done(op: u64) -> EventKind {
        let answer = Answer::Done {
            index: op,
            chain: [0; 32],
            record: None,
        };
        ended(op, answer)
    }

    fn value(op: u64, version: u64, byte: u8) -> EventKind {
        let answer = Answer::Value {
            version,
            record: [byte; 32],
            value: [byte; 32],
        };
        ended(op, answer)
    }

    /// Returns whether the check fails on a history that starts with a grant of all permissions and continues with
    /// `events`.
    fn check_fails(events: Vec<EventKind>) -> bool {
        let grant = Call::Change {
            kind: ChangeKind::Policies(Grants::everything(2)),
            previous: 0,
        };
        let granted = EventKind::Called {
            op: 100,
            agent: 1_000,
            call: grant,
        };
        let events = [vec![granted, done(100)], events].concat();
        !check(&history(events)).is_empty()
    }

    #[test]
    fn reads_and_writes_in_order_pass() {
        let events = vec![
            read(0),
            ended(0, Answer::Nothing),
            write(1, 1, 1),
            read(2),
            done(1),
            value(2, 1, 1),
            write(3, 2, 2),
            read(4),
            value(4, 1, 1),
            done(3),
            read(5),
            value(5, 2, 2),
        ];
        assert!(!check_fails(events));
    }

    #[test]
    fn a_write_with_unknown_outcome_may_be_read_or_not() {
        let unknown = |then| {
            let mut events = vec![
                write(1, 1, 1),
                done(1),
                write(2, 2, 2),
                ended(2, Answer::Unknown),
                read(3),
            ];
            events.push(then);
            check_fails(events)
        };
        assert!(!unknown(value(3, 1, 1)));
        assert!(!unknown(value(3, 2, 2)));
    }

    #[test]
    fn a_stale_read_is_found() {
        let events = vec![
            write(1, 1, 1),
            done(1),
            write(2, 2, 2),
            done(2),
            read(3),
            value(3, 1, 1),
        ];
        assert!(check_fails(events));
    }

    #[test]
    fn a_read_that_goes_back_is_found() {
        let events = vec![
            write(1, 1, 1),
            done(1),
            write(2, 2, 2),
            read(3),
            value(3, 2, 2),
            read(4),
            value(4, 1, 1),
        ];
        assert!(check_fails(events));
    }

    #[test]
    fn an_empty_read_after_a_write_is_found() {
        assert!(check_fails(vec![
            write(1, 1, 1),
            done(1),
            read(2),
            ended(2, Answer::Nothing)
        ]));
    }

    #[test]
    fn a_value_that_nobody_wrote_is_found() {
        assert!(check_fails(vec![read(1), value(1, 1, 9)]));
    }

    #[test]
    fn a_value_from_the_future_is_found() {
        assert!(check_fails(vec![read(1), value(1, 1, 1), write(2, 1, 1), done(2)]));
    }

    #[test]
    fn two_values_of_one_version_are_found() {
        assert!(
            check_fails(vec![write(1, 1, 1), write(2, 1, 2), done(1), done(2)]),
            "both were acknowledged"
        );
    }

    #[test]
    fn another_value_under_the_right_record_is_found() {
        let answer = Answer::Value {
            version: 1,
            record: [1; 32],
            value: [7; 32],
        };
        assert!(check_fails(vec![write(1, 1, 1), done(1), read(2), ended(2, answer)]));
    }

    #[test]
    fn a_write_that_makes_an_old_version_is_found() {
        let events = vec![write(1, 1, 1), done(1), write(2, 1, 1), done(2)];
        assert!(check_fails(events));
    }

    fn altered(op: u64, alteration: Alteration) -> EventKind {
        let call = Call::Alter {
            key: KEY,
            alteration,
            version: 1,
        };
        EventKind::Called { op, agent: 1, call }
    }

    #[test]
    fn a_deleted_version_that_is_still_read_is_found() {
        let deleted = |then| {
            let deleting = vec![
                write(1, 1, 1),
                done(1),
                altered(2, Alteration::Delete),
                done(2),
                read(3),
            ];
            check_fails([deleting, vec![then]].concat())
        };
        assert!(deleted(value(3, 1, 1)));
        assert!(!deleted(ended(3, Answer::Nothing)));
    }

    #[test]
    fn a_read_after_an_acknowledged_revocation_and_a_denial_before_it_are_found() {
        let revoke = Call::Change {
            kind: ChangeKind::Policies(Grants::default()),
            previous: 1,
        };
        let revoking = EventKind::Called {
            op: 5,
            agent: 1_000,
            call: revoke,
        };
        let denied = |op| ended(op, Answer::Refused(Code::Denied));
        let written = vec![write(1, 1, 1), done(1)];
        let revoked = |then| check_fails([written.clone(), vec![revoking.clone(), done(5), read(6), then]].concat());
        assert!(revoked(value(6, 1, 1)));
        assert!(!revoked(denied(6)));
        assert!(check_fails([written.clone(), vec![read(6), denied(6)]].concat()));
    }
}
