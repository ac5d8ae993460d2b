//! A model of five nodes, of which two boot with old disks. The model in `model.rs` has only one faulty disk.
//!
//! Here a booted node is admitted after answers from t admitted nodes, so it needs a rule for whose answers count. Logs
//! that end at the same position are equal, so a position represents a whole log.

use super::{Model, Step};

const NODES: usize = 5;
/// A majority of five.
const QUORUM: u32 = 3;

/// The rule for which answers count towards the t answers that a booted node needs to be admitted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CountingRule {
    /// The answer of every admitted node counts.
    AnyAdmitted,
    /// An admitted node's answer counts only if its own log has reached the position that others reported when it
    /// booted.
    OwnLog,
    /// An admitted node's answer counts if its own log or the asker's log has reached the position that others reported
    /// when the admitted node booted.
    EitherLog,
}

/// Term and index of the last entry of a log.
type LogPosition = (u8, u8);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
enum Role {
    #[default]
    Follower,
    Candidate,
    Leader,
}

/// A set of nodes, one bit each.
type NodeSet = u8;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(crate) struct Node {
    up: bool,
    term: u8,
    voted_for: Option<u8>,
    last: LogPosition,
    admitted: bool,
    /// The nodes that have answered since this node booted.
    responders: NodeSet,
    /// The responders whose answers count under the [`CountingRule`].
    counted_responders: NodeSet,
    /// The highest term that the responders reported. After admission, this node votes only in later terms.
    term_floor: u8,
    /// The furthest log position that the responders reported. After admission, this node runs for election, or votes
    /// for a candidate, only if the candidate's log reaches this position.
    log_floor: LogPosition,
    role: Role,
    votes: NodeSet,
}

/// The state of all nodes, and the number of boots so far.
pub(crate) type State = ([Node; NODES], u8);

/// The five-node model, with the initial state and the bounds of its search.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FiveNodeModel {
    pub(crate) counting_rule: CountingRule,
    pub(crate) term_max: u8,
    /// The maximum number of further boots, each with the node's own disk.
    pub(crate) boots_max: u8,
    /// The position of the last acknowledged entry, which every leader must have.
    pub(crate) acknowledged: LogPosition,
    pub(crate) initial: [Node; NODES],
}

impl Node {
    /// Returns an admitted node that has never restarted.
    pub(crate) fn running(last: LogPosition) -> Self {
        Self {
            up: true,
            term: 1,
            last,
            admitted: true,
            ..Self::default()
        }
    }

    /// Returns a node that boots with an old disk, on which no term is recorded.
    pub(crate) fn restored(last: LogPosition) -> Self {
        Self {
            up: true,
            last,
            ..Self::default()
        }
    }

    /// Returns this node after it reboots with its own disk.
    pub(crate) fn rebooted(self) -> Self {
        Self {
            up: true,
            term: self.term,
            voted_for: self.voted_for,
            last: self.last,
            ..Self::default()
        }
    }

    /// Returns this node as if it had been admitted while another node reported a longer log, which ends at
    /// `log_floor`.
    pub(crate) fn behind(self, log_floor: LogPosition) -> Self {
        Self { log_floor, ..self }
    }
}

fn bit(node: usize) -> NodeSet {
    1 << node
}

impl FiveNodeModel {
    fn answer_counts(&self, asker: &Node, other: &Node) -> bool {
        let caught_up = other.last >= other.log_floor;
        other.admitted
            && match self.counting_rule {
                CountingRule::AnyAdmitted => true,
                CountingRule::OwnLog => caught_up,
                CountingRule::EitherLog => caught_up || asker.last >= other.log_floor,
            }
    }

    /// Adds the steps in which the booted node `a` receives an answer or is admitted.
    fn add_boot_steps(&self, a: usize, state: &State, next: &mut Vec<(Step, State)>) {
        let asker = state.0[a];
        for (b, other) in state.0.iter().enumerate().filter(|(b, other)| *b != a && other.up) {
            let mut after = *state;
            let node = &mut after.0[a];
            node.responders |= bit(b);
            node.counted_responders |= if self.answer_counts(&asker, other) { bit(b) } else { 0 };
            node.term_floor = node.term_floor.max(other.term);
            node.log_floor = node.log_floor.max(other.last);
            next.push((Step("{} answers {}", [b + 1, a + 1]), after));
        }
        if asker.responders.count_ones() as usize == NODES - 1 || asker.counted_responders.count_ones() >= QUORUM {
            let mut after = *state;
            let node = &mut after.0[a];
            node.admitted = true;
            (node.responders, node.counted_responders) = (0, 0);
            node.term_floor = node.term_floor.max(node.term);
            node.log_floor = node.log_floor.max(node.last);
            if node.term < node.term_floor {
                (node.term, node.voted_for) = (node.term_floor, Some(a as u8));
            }
            next.push((Step("{} takes part", [a + 1, 0]), after));
        }
    }

    fn add_election_steps(&self, a: usize, state: &State, next: &mut Vec<(Step, State)>) {
        let node = state.0[a];
        if node.term < self.term_max && node.last >= node.log_floor && node.role != Role::Leader {
            let mut after = *state;
            let candidate = &mut after.0[a];
            candidate.term += 1;
            candidate.voted_for = Some(a as u8);
            (candidate.role, candidate.votes) = (Role::Candidate, bit(a));
            next.push((Step("{} stands for election", [a + 1, 0]), after));
        }
        if node.role != Role::Candidate {
            return;
        }
        if node.votes.count_ones() >= QUORUM {
            let mut after = *state;
            (after.0[a].role, after.0[a].votes) = (Role::Leader, 0);
            next.push((Step("{} leads", [a + 1, 0]), after));
        }
        for (b, voter) in state.0.iter().enumerate() {
            let vote_available = node.term > voter.term
                || node.term == voter.term && voter.voted_for.is_none_or(|candidate| candidate == a as u8);
            let leads = voter.role == Role::Leader && voter.term == node.term;
            let can_be_asked = b != a && node.votes & bit(b) == 0 && voter.up && voter.admitted;
            if !can_be_asked
                || !vote_available
                || leads
                || node.term <= voter.term_floor
                || node.last < voter.last.max(voter.log_floor)
            {
                continue;
            }
            let mut after = *state;
            let voter = &mut after.0[b];
            (voter.term, voter.voted_for) = (node.term, Some(a as u8));
            (voter.role, voter.votes) = (Role::Follower, 0);
            after.0[a].votes |= bit(b);
            next.push((Step("{} votes for {}", [b + 1, a + 1]), after));
        }
    }

    fn add_append_steps(a: usize, state: &State, next: &mut Vec<(Step, State)>) {
        let leader = state.0[a];
        for (b, follower) in state.0.iter().enumerate() {
            if b == a || !follower.up || !follower.admitted || leader.term < follower.term {
                continue;
            }
            let mut after = *state;
            let follower = &mut after.0[b];
            if follower.term < leader.term {
                (follower.term, follower.voted_for) = (leader.term, None);
            }
            (follower.role, follower.votes) = (Role::Follower, 0);
            follower.last = follower.last.max(leader.last);
            next.push((Step("{} appends to {}", [a + 1, b + 1]), after));
        }
    }
}

impl Model for FiveNodeModel {
    type State = State;

    fn initial(&self) -> State {
        (self.initial, 0)
    }

    fn next(&self, state: &State, next: &mut Vec<(Step, State)>) {
        for (a, node) in state.0.iter().enumerate().filter(|(_, node)| node.up) {
            if !node.admitted {
                self.add_boot_steps(a, state, next);
                continue;
            }
            if state.1 < self.boots_max {
                let mut after = *state;
                after.0[a] = node.rebooted();
                after.1 += 1;
                next.push((Step("{} boots with its own disk", [a + 1, 0]), after));
            }
            self.add_election_steps(a, state, next);
            if node.role == Role::Leader {
                Self::add_append_steps(a, state, next);
            }
        }
    }

    /// Returns whether some node is the leader of the last term.
    fn reaches_bounds(&self, state: &State) -> bool {
        let leads = |node: &Node| node.role == Role::Leader && node.term == self.term_max;
        state.0.iter().any(leads)
    }

    fn violation(&self, state: &State) -> Option<&'static str> {
        let mut leaders = state.0.iter().filter(|node| node.role == Role::Leader);
        let lacks_write = leaders.any(|leader| leader.last < self.acknowledged);
        lacks_write.then_some("an acknowledged write is lost")
    }
}
