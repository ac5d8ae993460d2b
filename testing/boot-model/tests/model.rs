//! A model of three Raft nodes that boot as in docs/contributing/design/boot-and-restore.md. It is small enough to
//! visit every state.
//!
//! Only node 0 may fail: its disk is restored to an earlier state, or a second process starts on a copy of it. By
//! symmetry this stands for any node. Exchanges are atomic. Late answers are covered, because counting an answer is a
//! separate step (becoming leader, committing); lost answers are covered, because that step need not happen. Messages
//! from a boot that has ended are not modelled: a channel belongs to one boot and ends with it.

use super::{Flaw, Variant};

/// Number of nodes.
pub(crate) const NODES: usize = 3;
/// Number of processes: one of each node, and a second one of node 0.
pub(crate) const PROCESSES: usize = 4;
const CLONE: usize = 3;
/// A majority of three.
const QUORUM: u32 = 2;

/// The fault that happens once to the disk of node 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    /// While the node boots, its disk is restored to any earlier state.
    Rollback,
    /// A second process starts on a copy of the disk of any age. The first process keeps running, but does not answer
    /// when the others ask about the copy.
    CloneOfSilentNode,
    /// A second process starts on a copy of the disk of any age. The first process keeps running, and answers whenever
    /// it is asked.
    CloneOfResponsiveNode,
}

/// Limits of the search.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Bounds {
    pub(crate) term_max: u8,
    pub(crate) log_max: u8,
    /// The fault that may happen to node 0's disk.
    pub(crate) fault: Fault,
    /// The maximum number of boots of all nodes together, faulty or not.
    pub(crate) boots_max: u8,
}

/// The number of terms that a state has room for. It covers the longest search, including the first term, which has no
/// leader.
const TERMS: usize = 4;
/// The capacity of a log, which suffices for the longest log of any search.
const LOG_CAPACITY: usize = 3;

/// A log: the term of each entry. A term has one leader, so term and index identify an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(crate) struct Log {
    len: u8,
    terms: [u8; LOG_CAPACITY],
}

impl Log {
    /// Returns the term and index of the last entry, by which logs are compared.
    fn last(&self) -> LogPosition {
        (self.term(self.len), self.len)
    }

    /// Returns the term of the entry at `index`. Indices start at 1.
    fn term(&self, index: u8) -> u8 {
        if index == 0 {
            0
        } else {
            self.terms[usize::from(index) - 1]
        }
    }

    fn push(&mut self, term: u8) {
        self.terms[usize::from(self.len)] = term;
        self.len += 1;
    }

    fn up_to(&self, index: u8) -> Log {
        let mut log = Log::default();
        (1..=index).for_each(|index| log.push(self.term(index)));
        log
    }

    pub(crate) fn common_prefix(&self, other: &Log) -> Log {
        let same = (1..=self.len.min(other.len)).take_while(|index| self.term(*index) == other.term(*index));
        self.up_to(same.last().unwrap_or(0))
    }

    pub(crate) fn starts_with(&self, other: &Log) -> bool {
        self.len >= other.len && self.up_to(other.len) == *other
    }
}

/// Term and index of an entry.
type LogPosition = (u8, u8);

/// The description of a step: a template with `{}` placeholders, and the numbers that fill them, usually of processes.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Step(pub(crate) &'static str, pub(crate) [usize; 2]);

/// The contents of a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(crate) struct Disk {
    pub(crate) term: u8,
    pub(crate) voted_for: Option<u8>,
    pub(crate) log: Log,
    /// The newest boot of each node that this one knows.
    pub(crate) fences: [Boot; NODES],
}

/// A boot: its counter, and a unique number in place of its nonce.
type Boot = (u8, u8);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(crate) enum Role {
    #[default]
    Follower,
    Candidate,
    Leader,
}

/// A peer's answer to a booted node: the peer's boot, its term, and the end of its log.
type PeerReport = (Boot, u8, LogPosition);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(crate) struct Process {
    pub(crate) running: bool,
    pub(crate) disk: Disk,
    pub(crate) boot: Boot,
    pub(crate) admitted: bool,
    /// Whether the process knows that another boot of its node is newer.
    pub(crate) superseded: bool,
    /// Whether the process has applied the entry that carries its nonce, and so answers reads.
    pub(crate) serving: bool,
    /// The log position of the entry that carries this boot's nonce.
    pub(crate) nonce_position: Option<LogPosition>,
    pub(crate) peer_reports: [Option<PeerReport>; NODES],
    pub(crate) term_floor: u8,
    pub(crate) log_floor: LogPosition,
    pub(crate) role: Role,
    pub(crate) votes: u8,
    pub(crate) match_index: [u8; NODES],
}

impl Process {
    /// Clears the fields that no later step reads, so that states with the same future are equal.
    fn normalize(&mut self) {
        if self.role != Role::Candidate {
            self.votes = 0;
        }
        if self.role != Role::Leader {
            self.match_index = [0; NODES];
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct State {
    pub(crate) processes: [Process; PROCESSES],
    /// A copy of node 0's disk, taken at some time.
    pub(crate) backup: Option<Disk>,
    pub(crate) fault_used: bool,
    pub(crate) boots: u8,
    /// All entries that were acknowledged.
    pub(crate) acknowledged: Log,
    /// The boot that led each term.
    pub(crate) leaders: [Option<Boot>; TERMS],
    pub(crate) violation: Option<&'static str>,
}

pub(crate) fn node_of(process: usize) -> usize {
    process % CLONE
}

impl State {
    pub(crate) fn initial() -> Self {
        let mut processes: [Process; PROCESSES] = Default::default();
        for (index, process) in processes.iter_mut().enumerate().take(NODES) {
            process.running = true;
            process.admitted = true;
            process.serving = true;
            process.disk.fences = [(1, 0), (1, 1), (1, 2)];
            process.boot = process.disk.fences[index];
        }
        Self {
            processes,
            backup: None,
            fault_used: false,
            boots: 0,
            acknowledged: Log::default(),
            leaders: [None; TERMS],
            violation: None,
        }
    }

    /// Returns whether process `receiver` accepts messages from `sender`. It does if it knows of no newer boot of the
    /// sender's node.
    fn accepts_from(&self, receiver: usize, sender: usize, variant: Variant) -> bool {
        let fences = &self.processes[receiver].disk.fences;
        let boot = self.processes[sender].boot;
        variant == Some(Flaw::NoFence) || fences[node_of(sender)] <= boot
    }

    fn can_communicate(&self, a: usize, b: usize, variant: Variant) -> bool {
        let left = &self.processes[a];
        let right = &self.processes[b];
        node_of(a) != node_of(b)
            && left.running
            && right.running
            && !left.superseded
            && !right.superseded
            && self.accepts_from(a, b, variant)
            && self.accepts_from(b, a, variant)
    }

    /// Appends to `next` every state that is one step from this one, with the step's description.
    pub(crate) fn next(&self, bounds: Bounds, variant: Variant, next: &mut Vec<(Step, State)>) {
        for a in 0..PROCESSES {
            if !self.processes[a].running {
                continue;
            }
            self.add_local_steps(a, bounds, variant, next);
            for b in 0..PROCESSES {
                if node_of(a) != node_of(b) && self.processes[b].running {
                    self.add_pair_steps(a, b, bounds, variant, next);
                }
            }
        }
        self.add_fault_steps(bounds, variant, next);
        for (_, state) in next {
            state.processes.iter_mut().for_each(Process::normalize);
        }
    }

    fn add_local_steps(&self, p: usize, bounds: Bounds, variant: Variant, next: &mut Vec<(Step, State)>) {
        let process = &self.processes[p];
        let id = u8::try_from(node_of(p)).unwrap();
        let active = !process.superseded && process.admitted;
        let behind = process.disk.log.last() < process.log_floor && variant != Some(Flaw::CampaignsBelowLogFloor);
        if active && process.role != Role::Leader && process.disk.term < bounds.term_max && !behind {
            let mut state = *self;
            let process = &mut state.processes[p];
            process.disk.term += 1;
            process.disk.voted_for = Some(id);
            process.role = Role::Candidate;
            process.votes = 1 << id;
            next.push((Step("{} stands", [p, 0]), state));
        }
        if active && process.role == Role::Candidate && process.votes.count_ones() >= QUORUM {
            let mut state = *self;
            let process = &mut state.processes[p];
            process.role = Role::Leader;
            process.match_index = [0; NODES];
            process.match_index[node_of(p)] = process.disk.log.len;
            let boot = process.boot;
            let term_leader = &mut state.leaders[usize::from(process.disk.term)];
            if term_leader.is_some_and(|other| other != boot) {
                state.violation = Some("two leaders of one term");
            }
            *term_leader = Some(boot);
            next.push((Step("{} leads", [p, 0]), state));
        }
        if active && process.role == Role::Leader && process.disk.log.len < bounds.log_max {
            let mut state = *self;
            let process = &mut state.processes[p];
            process.disk.log.push(process.disk.term);
            process.match_index[node_of(p)] = process.disk.log.len;
            next.push((Step("{} takes a write", [p, 0]), state));
        }
        if active && process.role == Role::Leader {
            self.add_commit_steps(p, next);
        }
        if process.running && !process.admitted && !process.superseded {
            self.admit(p, variant, next);
        }
        if let Some((term, index)) = process.nonce_position
            && !process.serving
            && (self.acknowledged.len >= index && self.acknowledged.term(index) == term)
            && process.disk.log.starts_with(&self.acknowledged.up_to(index))
        {
            let mut state = *self;
            let process = &mut state.processes[p];
            process.serving = true;
            // Its log suffices by now: from here on it behaves like any node.
            (process.nonce_position, process.term_floor, process.log_floor) = (None, 0, (0, 0));
            next.push((Step("{} serves", [p, 0]), state));
        }
    }

    fn add_commit_steps(&self, p: usize, next: &mut Vec<(Step, State)>) {
        let process = &self.processes[p];
        let length = process.disk.log.len;
        for index in 1..=length {
            let count = process
                .match_index
                .iter()
                .filter(|match_index| **match_index >= index)
                .count();
            let committed = process.disk.log.up_to(index);
            if process.disk.log.term(index) != process.disk.term
                || count < 2
                || self.acknowledged.starts_with(&committed)
            {
                continue;
            }
            let mut state = *self;
            if committed.starts_with(&self.acknowledged) {
                state.acknowledged = committed;
            } else {
                state.violation = Some("two histories were acknowledged");
            }
            next.push((Step("{} commits {}", [p, usize::from(index)]), state));
        }
    }

    /// Adds the step that admits the booted process `p`, if both other nodes have answered it.
    fn admit(&self, p: usize, variant: Variant, next: &mut Vec<(Step, State)>) {
        let process = &self.processes[p];
        let own_node = node_of(p);
        let reports: Vec<(usize, PeerReport)> = process
            .peer_reports
            .iter()
            .enumerate()
            .filter_map(|(node, report)| report.map(|report| (node, report)))
            .filter(|(node, report)| process.disk.fences[*node] <= report.0)
            .collect();
        let required = if variant == Some(Flaw::OneAnswer) { 1 } else { NODES - 1 };
        if reports.len() < required {
            return;
        }
        let mut state = *self;
        let process = &mut state.processes[p];
        let term = reports
            .iter()
            .map(|(_, report)| report.1)
            .max()
            .unwrap()
            .max(process.disk.term);
        let log = reports
            .iter()
            .map(|(_, report)| report.2)
            .max()
            .unwrap()
            .max(process.disk.log.last());
        process.admitted = true;
        if variant != Some(Flaw::NoTermFloor) {
            process.term_floor = term;
            if process.disk.term < term {
                process.disk.term = term;
                process.disk.voted_for = Some(u8::try_from(own_node).unwrap());
            }
        }
        if variant != Some(Flaw::NoLogFloor) {
            process.log_floor = log;
        }
        process.peer_reports = [None; NODES];
        next.push((Step("{} is admitted", [p, 0]), state));
    }

    fn add_pair_steps(&self, a: usize, b: usize, bounds: Bounds, variant: Variant, next: &mut Vec<(Step, State)>) {
        if self.processes[a].admitted && self.can_communicate(a, b, variant) {
            self.ask_vote(a, b, variant, next);
            self.append(a, b, variant, next);
            self.log_nonce(b, a, bounds, next);
        }
        let left = &self.processes[a];
        if !left.admitted && !left.superseded && !self.processes[b].superseded {
            self.answer(a, b, bounds, variant, next);
        }
        // A process that is refused as superseded learns why.
        if !left.superseded && !self.accepts_from(b, a, variant) {
            let mut state = *self;
            state.processes[a] = Process {
                superseded: true,
                ..Process::default()
            };
            let is_original = a == 0 && usize::from(left.boot.1) < NODES;
            if is_original && bounds.fault == Fault::CloneOfResponsiveNode {
                state.violation = Some("a copy displaces the process that runs");
            }
            next.push((Step("{} hears from {} that it is superseded", [a, b]), state));
        }
    }

    fn ask_vote(&self, a: usize, b: usize, variant: Variant, next: &mut Vec<(Step, State)>) {
        let candidate = &self.processes[a];
        let voter = &self.processes[b];
        let may_vote = voter.admitted || variant == Some(Flaw::VotesBeforeAdmission);
        let id = u8::try_from(node_of(a)).unwrap();
        if candidate.role != Role::Candidate || !may_vote {
            return;
        }
        let term = candidate.disk.term;
        let vote_available =
            term > voter.disk.term || (term == voter.disk.term && voter.disk.voted_for.is_none_or(|v| v == id));
        let last = candidate.disk.log.last();
        let leads = term == voter.disk.term && voter.role == Role::Leader;
        if !vote_available || leads || term <= voter.term_floor || last < voter.disk.log.last().max(voter.log_floor) {
            return;
        }
        let mut state = *self;
        let voter = &mut state.processes[b];
        voter.disk.term = term;
        voter.disk.voted_for = Some(id);
        voter.role = Role::Follower;
        let bit = 1 << node_of(b);
        if state.processes[a].votes & bit != 0 && self.processes[b].disk == state.processes[b].disk {
            return;
        }
        state.processes[a].votes |= bit;
        next.push((Step("{} votes for {}", [b, a]), state));
    }

    fn append(&self, a: usize, b: usize, variant: Variant, next: &mut Vec<(Step, State)>) {
        let leader = &self.processes[a];
        let follower = &self.processes[b];
        let may_follow = follower.admitted || variant == Some(Flaw::CountsBeforeAdmission);
        let term = leader.disk.term;
        if leader.role != Role::Leader || !may_follow || term < follower.disk.term {
            return;
        }
        let mut state = *self;
        let follower = &mut state.processes[b];
        if follower.disk.term < term {
            follower.disk.term = term;
            follower.disk.voted_for = None;
        }
        follower.role = Role::Follower;
        if !follower.disk.log.starts_with(&leader.disk.log) {
            follower.disk.log = leader.disk.log;
        }
        state.processes[a].match_index[node_of(b)] = leader.disk.log.len;
        if state != *self {
            next.push((Step("{} appends to {}", [a, b]), state));
        }
    }

    /// Adds the step in which `leader` logs the nonce of the booted process `p`.
    fn log_nonce(&self, p: usize, leader: usize, bounds: Bounds, next: &mut Vec<(Step, State)>) {
        let booted = &self.processes[p];
        let leading = &self.processes[leader];
        let length = leading.disk.log.len;
        if leading.role != Role::Leader || !booted.admitted || booted.serving || booted.nonce_position.is_some() {
            return;
        }
        if length < bounds.log_max {
            let mut state = *self;
            let leading = &mut state.processes[leader];
            leading.disk.log.push(leading.disk.term);
            leading.match_index[node_of(leader)] = length + 1;
            state.processes[p].nonce_position = Some((self.processes[leader].disk.term, length + 1));
            next.push((Step("{} logs the nonce of {}", [leader, p]), state));
        }
    }

    /// Adds the step in which `b` reports its term and log to the booted `a`. From then on, `b` accepts nothing from
    /// older boots of `a`'s node.
    fn answer(&self, a: usize, b: usize, bounds: Bounds, variant: Variant, next: &mut Vec<(Step, State)>) {
        // Nodes do not answer a copy while the first process still answers them. They ask the first process because it
        // is at the node's address.
        let with_copy = [(a, b), (b, a)].into_iter().find(|(copy, _)| *copy == CLONE);
        let first_answers = |other| self.processes[0].serving && self.can_communicate(0, other, variant);
        let refused =
            bounds.fault == Fault::CloneOfResponsiveNode && with_copy.is_some_and(|(_, other)| first_answers(other));
        if refused && variant != Some(Flaw::CopyIsAnswered) {
            return;
        }
        if !self.accepts_from(b, a, variant) || !self.accepts_from(a, b, variant) {
            return;
        }
        let mut state = *self;
        state.processes[b].disk.fences[node_of(a)] = self.processes[a].boot;
        let other = &self.processes[b];
        let furthest = other.disk.log.last();
        let booted = &mut state.processes[a];
        booted.peer_reports[node_of(b)] = Some((other.boot, other.disk.term, furthest));
        let fence = &mut booted.disk.fences;
        fence[node_of(b)] = fence[node_of(b)].max(other.boot);
        if state != *self {
            next.push((Step("{} vouches to {}", [b, a]), state));
        }
    }

    fn add_fault_steps(&self, bounds: Bounds, variant: Variant, next: &mut Vec<(Step, State)>) {
        if self.backup.is_none() && !self.fault_used {
            let mut state = *self;
            state.backup = Some(self.processes[0].disk);
            next.push((Step("the disk of 0 is copied", [0, 0]), state));
        }
        if self.boots >= bounds.boots_max {
            return;
        }
        for p in 0..PROCESSES {
            if self.processes[p].running && !self.processes[p].superseded {
                let disk = self.processes[p].disk;
                next.push((Step("{} boots", [p, 0]), self.after_boot(p, disk, variant)));
            }
        }
        if let (Some(disk), false) = (&self.backup, self.fault_used) {
            let (process, step) = match bounds.fault {
                Fault::Rollback => (0, "node 0 boots with the old disk"),
                Fault::CloneOfSilentNode | Fault::CloneOfResponsiveNode => (CLONE, "a clone of node 0 starts"),
            };
            let mut state = self.after_boot(process, *disk, variant);
            state.fault_used = true;
            state.backup = None;
            next.push((Step(step, [0, 0]), state));
        }
    }

    pub(crate) fn after_boot(&self, p: usize, mut disk: Disk, variant: Variant) -> State {
        let mut state = *self;
        let own_node = node_of(p);
        let counter = disk.fences[own_node].0 + 1;
        if variant == Some(Flaw::FencesAreForgotten) {
            disk.fences = Default::default();
        }
        // The first three boots have the numbers 0 to 2.
        let boot = (counter, state.boots + 3);
        disk.fences[own_node] = boot;
        let trusts_disk = variant == Some(Flaw::NoAnswer);
        state.processes[p] = Process {
            running: true,
            disk,
            boot,
            admitted: trusts_disk,
            serving: variant == Some(Flaw::ServesBeforeItsNonce),
            ..Process::default()
        };
        state.boots += 1;
        state
    }

    /// Returns whether everything has happened that the bounds allow: the last term is reached, every boot has
    /// happened, including the faulty one, every entry is acknowledged (a write, or a boot's nonce), and a booted node
    /// serves again.
    pub(crate) fn reaches_bounds(&self, bounds: Bounds) -> bool {
        let serves = |process: &Process| process.serving && process.boot.1 >= u8::try_from(NODES).unwrap();
        self.fault_used
            && self.boots == bounds.boots_max
            && self.acknowledged.len == bounds.log_max
            && self.acknowledged.last().0 == bounds.term_max
            && self.processes.iter().any(serves)
    }

    /// Returns the invariant that this state violates, if any.
    pub(crate) fn violation(&self, variant: Variant) -> Option<&'static str> {
        if self.violation.is_some() {
            return self.violation;
        }
        let term = self.acknowledged.last().0;
        let is_live_leader = |p: &&Process| p.running && !p.superseded && p.role == Role::Leader;
        let mut leaders = self.processes.iter().filter(is_live_leader);
        if leaders.any(|p| p.disk.term >= term && !p.disk.log.starts_with(&self.acknowledged)) {
            return Some("an acknowledged write is lost");
        }
        let counts = |p: usize| {
            let others = (0..PROCESSES).filter(|other| node_of(*other) != node_of(p));
            let mut reachable =
                others.filter(|other| self.processes[*other].admitted && self.can_communicate(p, *other, variant));
            self.processes[p].admitted && reachable.next().is_some()
        };
        if self.processes[CLONE].running && counts(0) && counts(CLONE) {
            return Some("two processes of one node count");
        }
        // If two nodes both answer from everything that their logs hold, one knows everything acknowledged. Of a node
        // and its clone, the older is left out: it answers until it hears of the newer boot.
        let newest = |p: usize| {
            let mut processes = self.processes.iter().enumerate();
            processes.all(|(other, process)| node_of(other) != node_of(p) || process.boot <= self.processes[p].boot)
        };
        let answers = |p: &usize| {
            let process = &self.processes[*p];
            process.running && process.serving && !process.superseded && newest(*p)
        };
        let stale = (0..PROCESSES).filter(answers);
        let stale = stale.filter(|p| !self.processes[*p].disk.log.starts_with(&self.acknowledged));
        let stale = stale.fold(0u8, |nodes, p| nodes | 1 << node_of(p));
        if stale.count_ones() >= QUORUM {
            return Some("two nodes answer without what was acknowledged");
        }
        None
    }
}
