//! Decides whether a booted member takes part yet, and which votes it must deny (`docs/contributing/design/boot-and-restore.md`).
//!
//! A booted member cannot know whether its disk holds the latest state that it ever had. Until other members have
//! reported their terms and log positions, no frame reaches openraft or leaves it. After that, the member grants no
//! vote in terms up to the highest reported one, and none to a candidate, itself included, whose log is behind the
//! furthest reported log.

use parking_lot::Mutex;

use crate::types::{LogId, log_id, term_of};

/// A Raft member's term and the position of its last log entry. A member that has just booted collects these from the
/// other members, and keeps the highest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct TermAndLogEnd {
    /// A member's Raft term, or the highest term among the reports of several members.
    pub term: u64,
    /// The term and index of the last log entry, or `None` if the log is empty.
    pub last: Option<(u64, u64)>,
}

impl TermAndLogEnd {
    /// Returns the higher of the two terms together with the later of the two log positions.
    #[must_use]
    pub fn max(self, other: Self) -> Self {
        Self {
            term: self.term.max(other.term),
            last: self.last.max(other.last),
        }
    }

    pub(crate) fn of(term: u64, last: Option<LogId>) -> Self {
        let last = last.map(|id| (term_of(&id), id.index));
        Self { term, last }
    }

    pub(crate) fn last_id(&self) -> Option<LogId> {
        self.last.map(|(term, index)| log_id(term, index))
    }
}

/// Keeps a booted member out of Raft until other members have reported their terms and log positions, because its own
/// disk may be outdated.
///
/// Once open, the gate holds the highest reported term and position. The member votes only for candidates that exceed
/// that term and whose log reaches that position.
#[derive(Debug, Default)]
pub(crate) struct AdmissionGate(Mutex<Option<TermAndLogEnd>>);

impl AdmissionGate {
    /// Creates a gate that is already open, so that the member takes part in Raft immediately. It is for a member that
    /// need not wait for admission, and knows of no log but its own.
    pub(crate) fn new_open() -> Self {
        Self(Mutex::new(Some(TermAndLogEnd::default())))
    }

    pub(crate) fn open(&self, floor: TermAndLogEnd) {
        let mut state = self.0.lock();
        *state = Some(state.unwrap_or_default().max(floor));
    }

    /// Permanently stops this Raft member from taking part in consensus.
    pub(crate) fn close(&self) {
        *self.0.lock() = None;
    }

    /// Returns the minimum requirements for getting this member's Raft vote: a candidate must exceed the returned term,
    /// and its log must reach the returned position. Returns `None` while this member is not yet admitted to consensus.
    pub(crate) fn vote_floor(&self) -> Option<TermAndLogEnd> {
        *self.0.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_maximum_of_two_standpoints_is_taken_by_field() {
        let a = TermAndLogEnd {
            term: 3,
            last: Some((2, 9)),
        };
        let b = TermAndLogEnd {
            term: 1,
            last: Some((3, 4)),
        };
        let maximum = TermAndLogEnd {
            term: 3,
            last: Some((3, 4)),
        };
        assert_eq!((a.max(b), b.max(a)), (maximum, maximum));
        assert_eq!(TermAndLogEnd::default().max(a), a);
    }

    #[test]
    fn a_gate_is_closed_until_it_is_opened_and_after_it_was_closed() {
        let gate = AdmissionGate::default();
        assert_eq!(gate.vote_floor(), None);
        gate.open(TermAndLogEnd { term: 4, last: None });
        assert_eq!(gate.vote_floor().map(|floor| floor.term), Some(4));
        gate.close();
        assert_eq!(gate.vote_floor(), None);
    }
}
