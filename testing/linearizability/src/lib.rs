//! Checks linearizability: whether operations that overlap in time can be put in one order, each between its beginning
//! and its end, in which every answer is right (Herlihy, Wing, TOPLAS 1990; the search of Wing and Gong, JPDC 1993,
//! with Lowe's cache of configurations, CCPE 2017).
//!
//! An operation whose outcome is unknown may have taken effect at any time after it began, or never. A history is checked
//! for one object at a time, which is enough (locality); [`secret`] is the object that the cluster offers.
#![forbid(unsafe_code)]

pub mod secret;

use std::collections::{BTreeSet, HashSet};
use std::fmt;
use std::hash::Hash;

/// The number of configurations that a search may visit for each operation of the history. It is far more than the
/// histories of a correct cluster need, but few enough that a hopeless search ends.
const CONFIGURATIONS_PER_OPERATION: usize = 20_000;

/// The sequential specification of an object.
pub trait Object: Clone + Eq + Hash {
    /// A request to the object.
    type Call: fmt::Debug;
    /// An answer of the object.
    type Answer: fmt::Debug;

    /// Returns the object's state after `call` with this answer; `answer` is `None` if the outcome is unknown. Returns
    /// `None` if the object would answer differently, or if a call of unknown outcome changes nothing.
    #[must_use]
    fn apply(&self, call: &Self::Call, answer: Option<&Self::Answer>) -> Option<Self>;

    /// Returns whether a call with this answer never changes the object, whatever its state.
    #[must_use]
    fn is_read_only(call: &Self::Call, answer: &Self::Answer) -> bool;
}

/// One operation, as its client saw it. Only the order of the timestamps matters.
#[derive(Debug, Clone)]
pub struct Operation<C, A> {
    /// The request.
    pub call: C,
    /// The time at which the operation began.
    pub began: u64,
    /// The time at which the operation ended, with its answer, or `None` if its outcome is unknown.
    pub ended: Option<(u64, A)>,
}

/// The reason why a history fails the check.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CheckError {
    /// No order explains the answers.
    #[error("after {explained} operations no order explains the answer to {operation}")]
    NotLinearizable {
        /// Number of operations in the longest order that was found.
        explained: usize,
        /// The operation that ends first among those that do not fit into the longest order.
        operation: String,
    },
    /// The search was given up: it is not known whether an order exists.
    #[error("no order was found among {configurations} configurations; whether there is one is not known")]
    Undecided {
        /// Number of configurations that were tried.
        configurations: usize,
    },
}

/// A state of the search: the operations in the order so far, and the object after them.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Configuration<S> {
    /// The index of the first answered operation, sorted by start time, that is not in the order yet.
    first_pending: usize,
    /// The indices of later answered operations that are already in the order.
    ahead: BTreeSet<usize>,
    /// The indices of the operations of unknown outcome that are in the order.
    guessed: BTreeSet<usize>,
    object: S,
}

struct Search<'a, S: Object> {
    /// The operations that have an answer, sorted by start time.
    answered: Vec<&'a Operation<S::Call, S::Answer>>,
    /// The operations of unknown outcome, sorted by start time.
    unknown: Vec<&'a Operation<S::Call, S::Answer>>,
}

/// A candidate for the next operation in an order, by its index.
#[derive(Clone, Copy)]
enum Candidate {
    Answered(usize),
    Unknown(usize),
}

/// Checks that the operations on one object, which starts as `initial`, are linearizable.
///
/// # Errors
/// [`CheckError`].
pub fn check<S: Object>(initial: S, operations: &[Operation<S::Call, S::Answer>]) -> Result<(), CheckError> {
    let (mut answered, mut unknown): (Vec<_>, Vec<_>) =
        operations.iter().partition(|operation| operation.ended.is_some());
    answered.sort_by_key(|operation| operation.began);
    unknown.sort_by_key(|operation| operation.began);
    Search::<S> { answered, unknown }.run(initial)
}

impl<S: Object> Search<'_, S> {
    fn run(&self, initial: S) -> Result<(), CheckError> {
        let configurations_max = (self.answered.len() + 1).saturating_mul(CONFIGURATIONS_PER_OPERATION);
        let start = Configuration {
            first_pending: 0,
            ahead: BTreeSet::new(),
            guessed: BTreeSet::new(),
            object: initial,
        };
        let mut seen: HashSet<Configuration<S>> = HashSet::new();
        let mut best = (0, start.clone());
        let mut stack = vec![(self.candidates(&start), start)];
        while let Some((choices, current)) = stack.last_mut() {
            if current.first_pending == self.answered.len() {
                return Ok(());
            }
            let Some(choice) = choices.pop() else {
                stack.pop();
                continue;
            };
            let Some(successor) = self.step(current, choice) else {
                continue;
            };
            if !seen.insert(successor.clone()) {
                continue;
            }
            if seen.len() >= configurations_max {
                let configurations = seen.len();
                return Err(CheckError::Undecided { configurations });
            }
            let explained = successor.first_pending + successor.ahead.len();
            if explained > best.0 {
                best = (explained, successor.clone());
            }
            stack.push((self.candidates(&successor), successor));
        }
        let (explained, furthest) = best;
        let stuck = self.pending(&furthest).min_by_key(|(_, operation)| end_time(operation));
        Err(CheckError::NotLinearizable {
            explained,
            operation: stuck.map(|(_, operation)| format!("{operation:?}")).unwrap_or_default(),
        })
    }

    /// Returns the answered operations that are not in the order yet.
    fn pending(&self, current: &Configuration<S>) -> impl Iterator<Item = (usize, &Operation<S::Call, S::Answer>)> {
        let later = self.answered.iter().copied().enumerate().skip(current.first_pending);
        later.filter(|(index, _)| !current.ahead.contains(index))
    }

    /// Returns the operations that may come next, which are those that began before the first pending operation ended.
    /// The best guess is last. If an operation is read-only, and its answer fits the object as it is, it is the only
    /// choice: an order that has it later also works with it here, and trying both would double the search for each
    /// concurrent read.
    fn candidates(&self, current: &Configuration<S>) -> Vec<Candidate> {
        let mut first_end = u64::MAX;
        let mut answered = Vec::new();
        for (index, operation) in self.pending(current) {
            if operation.began > first_end {
                break;
            }
            first_end = first_end.min(end_time(operation));
            answered.push((end_time(operation), index));
        }
        if let Some((_, place)) = answered
            .iter()
            .find(|(_, place)| self.is_matching_read(current, *place))
        {
            return vec![Candidate::Answered(*place)];
        }
        answered.sort_unstable_by(|a, b| b.cmp(a));
        let begun = self.unknown.iter().enumerate();
        let begun = begun.take_while(|(_, operation)| operation.began < first_end);
        let pending = begun.filter(|(index, _)| !current.guessed.contains(index));
        let unknown = pending.map(|(index, _)| Candidate::Unknown(index));
        unknown
            .chain(answered.into_iter().map(|(_, index)| Candidate::Answered(index)))
            .collect()
    }

    fn is_matching_read(&self, current: &Configuration<S>, index: usize) -> bool {
        let operation = self.answered.get(index);
        operation
            .and_then(|operation| Some((&operation.call, &operation.ended.as_ref()?.1)))
            .is_some_and(|(call, answer)| {
                S::is_read_only(call, answer) && current.object.apply(call, Some(answer)).is_some()
            })
    }

    fn step(&self, current: &Configuration<S>, next: Candidate) -> Option<Configuration<S>> {
        let (Candidate::Answered(place) | Candidate::Unknown(place)) = next;
        let list = match next {
            Candidate::Answered(_) => &self.answered,
            Candidate::Unknown(_) => &self.unknown,
        };
        let operation = list.get(place)?;
        let answer = operation.ended.as_ref().map(|(_, answer)| answer);
        let object = current.object.apply(&operation.call, answer)?;
        let mut successor = Configuration {
            object,
            ..current.clone()
        };
        match next {
            Candidate::Unknown(index) => {
                successor.guessed.insert(index);
            }
            Candidate::Answered(index) => {
                successor.ahead.insert(index);
                while successor.ahead.remove(&successor.first_pending) {
                    successor.first_pending += 1;
                }
            }
        }
        Some(successor)
    }
}

fn end_time<C, A>(operation: &Operation<C, A>) -> u64 {
    operation.ended.as_ref().map_or(u64::MAX, |(at, _)| *at)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A test object that holds one number.
    #[derive(Clone, PartialEq, Eq, Hash)]
    struct Cell(u8);

    #[derive(Debug, Clone, Copy)]
    enum CellCall {
        Set(u8),
        Get,
    }

    impl Object for Cell {
        type Call = CellCall;
        type Answer = u8;

        fn apply(&self, call: &CellCall, answer: Option<&u8>) -> Option<Self> {
            match (call, answer) {
                (CellCall::Set(to), _) => Some(Self(*to)),
                (CellCall::Get, Some(read)) => (*read == self.0).then(|| self.clone()),
                (CellCall::Get, None) => None,
            }
        }

        fn is_read_only(call: &CellCall, _: &u8) -> bool {
            matches!(call, CellCall::Get)
        }
    }

    fn op(call: CellCall, began: u64, ended: Option<(u64, u8)>) -> Operation<CellCall, u8> {
        Operation { call, began, ended }
    }

    #[test]
    fn overlapping_operations_may_take_any_order_and_others_may_not() {
        let set = op(CellCall::Set(1), 1, Some((5, 0)));
        let during = |read| vec![set.clone(), op(CellCall::Get, 2, Some((4, read)))];
        assert_eq!(check(Cell(0), &during(0)), Ok(()));
        assert_eq!(check(Cell(0), &during(1)), Ok(()));
        let after = |read| vec![set.clone(), op(CellCall::Get, 6, Some((7, read)))];
        assert_eq!(check(Cell(0), &after(1)), Ok(()));
        assert!(check(Cell(0), &after(0)).is_err());
    }

    #[test]
    fn what_began_early_may_be_late_in_the_order() {
        let history = [
            op(CellCall::Set(1), 1, Some((20, 0))),
            op(CellCall::Set(2), 2, Some((19, 0))),
            op(CellCall::Get, 3, Some((4, 0))),
            op(CellCall::Get, 5, Some((6, 2))),
            op(CellCall::Get, 7, Some((8, 1))),
        ];
        assert_eq!(check(Cell(0), &history), Ok(()));
        let mut back = history.to_vec();
        back.push(op(CellCall::Get, 9, Some((10, 0))));
        assert!(check(Cell(0), &back).is_err(), "nothing sets it back");
    }

    #[test]
    fn an_unknown_operation_happened_late_or_never_but_not_before_it_began() {
        let unknown = op(CellCall::Set(1), 5, None);
        let read = |at, value| op(CellCall::Get, at, Some((at + 1, value)));
        let history = |reads: &[Operation<CellCall, u8>]| {
            let mut operations = vec![unknown.clone()];
            operations.extend_from_slice(reads);
            check(Cell(0), &operations)
        };
        assert_eq!(history(&[read(10, 0), read(20, 0)]), Ok(()));
        assert_eq!(history(&[read(10, 0), read(20, 1)]), Ok(()));
        assert!(history(&[read(2, 1)]).is_err(), "it had not begun");
        assert!(history(&[read(10, 1), read(20, 0)]).is_err(), "it happens once");
    }

    #[test]
    fn many_reads_at_once_do_not_multiply_the_search() {
        let mut history = vec![
            op(CellCall::Set(1), 1, Some((100, 0))),
            op(CellCall::Set(2), 2, Some((100, 0))),
        ];
        history.extend((0..60).map(|read| op(CellCall::Get, 3 + read, Some((99, u8::try_from(read % 3).unwrap())))));
        assert_eq!(check(Cell(0), &history), Ok(()));
        history.push(op(CellCall::Get, 98, Some((99, 3))));
        assert!(matches!(
            check(Cell(0), &history),
            Err(CheckError::NotLinearizable { .. })
        ));
    }

    #[test]
    fn a_fault_names_the_operation_that_nothing_explains() {
        let history = [
            op(CellCall::Set(1), 1, Some((2, 0))),
            op(CellCall::Get, 3, Some((4, 7))),
        ];
        let Err(CheckError::NotLinearizable { explained, operation }) = check(Cell(0), &history) else {
            panic!("a value that nobody set");
        };
        assert_eq!(explained, 1);
        assert!(operation.contains("Get"), "{operation}");
    }
}
