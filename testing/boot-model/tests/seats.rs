//! A model in which node 4 takes the seat of node 3, which is declared lost but may keep running. A copy of node 1's
//! disk is also started. The search checks that no two processes of one seat ever both count as members.
//!
//! The log has two entries: that node 3 is lost, and the roster with node 4 in its place.

use super::{Model, Step};

const PROCESSES: usize = 5;
/// The process index of the lost node 3. Nodes 1 and 2 are processes 0 and 1.
const LOST: usize = 2;
/// The process index of the new node 4.
const NEW: usize = 3;
/// The process index of the copy of node 1.
const COPY: usize = 4;
const SEAT: [usize; PROCESSES] = [0, 1, 2, 2, 0];
/// For each process, the node whose keys it has.
const NODE: [usize; PROCESSES] = [0, 1, 2, 3, 0];
const TERM_MAX: u8 = 2;
/// The seats of the nodes that stay, as a bit set.
const STAYING: u8 = 0b011;
/// The log index of the entry that declares node 3 lost.
const LOSS: usize = 1;
/// The log index of the entry with the new roster.
const ROSTER: usize = 2;

/// A rule of node replacement, which a search can leave out to show that it is needed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReplacementRule {
    /// Nodes sign the roster only after they have applied that node 3 is lost.
    ApplyLossBeforeSigning,
    /// A member keeps its boot when the new roster becomes active.
    KeepBoot,
    /// Answers to a booted node name the newest boots of the others.
    FencesInAnswers,
}

/// Counter and key of a boot. Keys of two boots with one counter are ordered by chance, so both orders are tried.
type Boot = (u8, u8);

/// A log, represented by the term of each entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
struct Log {
    terms: [u8; ROSTER],
    length: usize,
}

impl Log {
    fn last(&self) -> (u8, usize) {
        (
            self.length.checked_sub(1).map_or(0, |last| self.terms[last]),
            self.length,
        )
    }

    fn upto(&self, length: usize) -> Self {
        let mut start = Self::default();
        start.terms[..length].copy_from_slice(&self.terms[..length]);
        Self { length, ..start }
    }

    fn begins_with(&self, start: &Self) -> bool {
        self.length >= start.length && self.upto(start.length) == *start
    }

    fn push(&mut self, term: u8) {
        self.terms[self.length] = term;
        self.length += 1;
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
struct Disk {
    term: u8,
    voted_seat: Option<usize>,
    log: Log,
    /// The newest boot of each node that this node has answered.
    fences: [Boot; 4],
    /// The number of log entries that this node has applied.
    applied: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
enum Role {
    #[default]
    Follower,
    Candidate,
    Leader,
}

/// A peer's answer to a booted node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct PeerReport {
    node: usize,
    boot: Boot,
    term: u8,
    last: (u8, usize),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
struct Process {
    is_running: bool,
    disk: Disk,
    boot: Boot,
    admitted: bool,
    superseded: bool,
    reports_by_seat: [Option<PeerReport>; 3],
    min_term: u8,
    min_log_end: (u8, usize),
    role: Role,
    votes: u8,
    /// For each seat, the number of entries of the leader's log that it has.
    replicated_length: [usize; 3],
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct State {
    processes: [Process; PROCESSES],
    /// The copy of node 1's disk, until a process starts on it.
    disk_copy: Option<Disk>,
    copy_started: bool,
    /// Seats whose nodes have signed the roster.
    signed_seats: u8,
    keys_generated: u8,
    acknowledged: Log,
    term_leaders: [Option<usize>; TERM_MAX as usize + 1],
    violated_invariant: Option<&'static str>,
}

/// The model of a node replacement, with the parameters of its search.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ReplacementModel {
    pub(crate) omitted_rule: Option<ReplacementRule>,
    /// Whether node 3 keeps running. If so, the search starts after its loss was committed without its knowledge.
    pub(crate) lost_node_runs: bool,
}

type Successors = Vec<(Step, State)>;

fn push(next: &mut Successors, template: &'static str, arguments: [usize; 2], mut state: State) {
    for process in &mut state.processes {
        if process.role != Role::Candidate {
            process.votes = 0;
        }
        if process.role != Role::Leader {
            process.replicated_length = [0; 3];
        }
    }
    next.push((Step(template, arguments), state));
}

impl State {
    /// Adds the steps that give process `a` a new boot, one for each way in which its key can be ordered among the
    /// others.
    fn add_boot_steps(&self, a: usize, process: Process, template: &'static str, next: &mut Successors) {
        for newest in [false, true] {
            let mut after = *self;
            after.keys_generated += 1;
            let key = if newest {
                50 + after.keys_generated
            } else {
                50 - after.keys_generated
            };
            let mut process = process;
            process.boot = (process.disk.fences[NODE[a]].0 + 1, key);
            process.disk.fences[NODE[a]] = process.boot;
            after.processes[a] = process;
            push(next, template, [a, 0], after);
        }
    }

    fn accepts(&self, receiver: usize, sender: usize) -> bool {
        self.processes[receiver].disk.fences[NODE[sender]] <= self.processes[sender].boot
    }

    /// Returns whether one of the two processes has applied that the other is lost.
    fn either_declared_lost(&self, a: usize, b: usize) -> bool {
        let knows_lost = |observer: usize, other: usize| other == LOST && self.processes[observer].disk.applied >= LOSS;
        knows_lost(a, b) || knows_lost(b, a)
    }

    fn has_switched(&self, a: usize) -> bool {
        self.processes[a].disk.applied == ROSTER
    }

    fn counts(&self, a: usize) -> bool {
        let is_active = |process: &Process| process.is_running && process.admitted && !process.superseded;
        let can_communicate_with = |b: usize| {
            is_active(&self.processes[b])
                && SEAT[a] != SEAT[b]
                && !self.either_declared_lost(a, b)
                && self.has_switched(a) == self.has_switched(b)
                && self.accepts(a, b)
                && self.accepts(b, a)
        };
        is_active(&self.processes[a]) && (0..PROCESSES).any(can_communicate_with)
    }
}

impl ReplacementModel {
    /// Adds the steps in which process `a` switches to the roster with node 4.
    fn switch_roster(self, state: &State, a: usize, template: &'static str, from: usize, next: &mut Successors) {
        let mut after = *state;
        let process = &mut after.processes[a];
        process.disk.applied = ROSTER;
        if a == LOST {
            *process = Process::default();
            return push(next, template, [a, from], after);
        }
        (process.role, process.reports_by_seat) = (Role::Follower, [None; 3]);
        let process = *process;
        if self.omitted_rule == Some(ReplacementRule::KeepBoot) || !process.admitted {
            return after.add_boot_steps(a, process, template, next);
        }
        push(next, template, [a, from], after);
    }

    /// Adds the steps that process `a` takes without contacting another process.
    fn add_local_steps(self, state: &State, a: usize, next: &mut Successors) {
        let process = state.processes[a];
        let disk = process.disk;
        if process.role != Role::Leader && disk.term < TERM_MAX && disk.log.last() >= process.min_log_end {
            let mut after = *state;
            let candidate = &mut after.processes[a];
            candidate.disk.term += 1;
            candidate.disk.voted_seat = Some(SEAT[a]);
            (candidate.role, candidate.votes) = (Role::Candidate, 1 << SEAT[a]);
            push(next, "{} stands for election", [a, 0], after);
        }
        if process.role == Role::Candidate && process.votes.count_ones() >= 2 {
            let mut after = *state;
            let leader = &mut after.processes[a];
            leader.role = Role::Leader;
            leader.replicated_length[SEAT[a]] = disk.log.length;
            let term_leader = &mut after.term_leaders[usize::from(disk.term)];
            if term_leader.is_some_and(|other| other != a) {
                after.violated_invariant = Some("two leaders of one term");
            }
            *term_leader = Some(a);
            push(next, "{} leads", [a, 0], after);
        }
        if process.role == Role::Leader {
            self.add_leader_steps(state, a, next);
        }
        let committed =
            |length| state.acknowledged.length >= length && disk.log.begins_with(&state.acknowledged.upto(length));
        if disk.applied == 0 && committed(LOSS) {
            let mut after = *state;
            after.processes[a].disk.applied = LOSS;
            push(next, "{} applies that node 3 is lost", [a, 0], after);
        }
        if disk.applied == LOSS && committed(ROSTER) {
            self.switch_roster(state, a, "{} applies the roster", 0, next);
        }
        if disk.applied >= LOSS && SEAT[a] != SEAT[NEW] && state.signed_seats & 1 << SEAT[a] == 0 {
            let mut after = *state;
            after.signed_seats |= 1 << SEAT[a];
            push(next, "{} signs the roster", [a, 0], after);
        }
    }

    /// Adds the steps in which the leader `a` logs and commits entries.
    fn add_leader_steps(self, state: &State, a: usize, next: &mut Successors) {
        let process = state.processes[a];
        let disk = process.disk;
        let signed =
            state.signed_seats == STAYING || self.omitted_rule == Some(ReplacementRule::ApplyLossBeforeSigning);
        let may_log = match disk.log.length {
            0 => disk.applied == 0,
            1 => disk.applied == LOSS && signed,
            _ => false,
        };
        if may_log {
            let mut after = *state;
            let leader = &mut after.processes[a];
            leader.disk.log.push(disk.term);
            leader.replicated_length[SEAT[a]] = leader.disk.log.length;
            push(next, "{} logs the next entry", [a, 0], after);
        }
        for length in 1..=disk.log.length {
            let log = disk.log.upto(length);
            let replicas = process
                .replicated_length
                .iter()
                .filter(|match_index| **match_index >= length)
                .count();
            if log.last().0 != disk.term || replicas < 2 || state.acknowledged.begins_with(&log) {
                continue;
            }
            let mut after = *state;
            match log.begins_with(&state.acknowledged) {
                true => after.acknowledged = log,
                false => after.violated_invariant = Some("two histories were acknowledged"),
            }
            push(next, "{} commits {} entries", [a, length], after);
        }
    }

    /// Adds the step that admits the booted process `a` once the others have answered. Node 3's answer is not needed if
    /// that node is lost.
    fn admit(state: &State, a: usize, next: &mut Successors) {
        let process = state.processes[a];
        let counts = |report: &&PeerReport| process.disk.fences[report.node] <= report.boot;
        let reports: Vec<&PeerReport> = process.reports_by_seat.iter().flatten().filter(counts).collect();
        if reports.len() < if process.disk.applied == LOSS { 1 } else { 2 } {
            return;
        }
        let mut after = *state;
        let node = &mut after.processes[a];
        (node.admitted, node.reports_by_seat) = (true, [None; 3]);
        for report in reports {
            node.min_term = node.min_term.max(report.term);
            node.min_log_end = node.min_log_end.max(report.last);
        }
        node.min_term = node.min_term.max(node.disk.term);
        node.min_log_end = node.min_log_end.max(node.disk.log.last());
        if node.disk.term < node.min_term {
            (node.disk.term, node.disk.voted_seat) = (node.min_term, Some(SEAT[a]));
        }
        push(next, "{} takes part", [a, 0], after);
    }

    /// Adds the steps that can happen when process `a` contacts process `b`.
    fn add_pair_steps(self, state: &State, a: usize, b: usize, next: &mut Successors) {
        let sender = state.processes[a];
        let receiver = state.processes[b];
        if SEAT[a] == SEAT[b] || state.either_declared_lost(a, b) {
            return;
        }
        match (state.has_switched(a), state.has_switched(b)) {
            (false, true) => return self.switch_roster(state, a, "{} learns the roster from {}", b, next),
            (true, false) => return,
            _ => {}
        }
        let mut after = *state;
        if !state.accepts(b, a) {
            after.processes[a] = Process {
                is_running: true,
                superseded: true,
                ..Process::default()
            };
            return push(next, "{} hears from {} that it is superseded", [a, b], after);
        }
        if !state.accepts(a, b) {
            return;
        }
        if !sender.admitted {
            after.processes[b].disk.fences[NODE[a]] = sender.boot;
            let asker = &mut after.processes[a];
            asker.reports_by_seat[SEAT[b]] = Some(PeerReport {
                node: NODE[b],
                boot: receiver.boot,
                term: receiver.disk.term,
                last: receiver.disk.log.last(),
            });
            if self.omitted_rule != Some(ReplacementRule::FencesInAnswers) {
                for node in (0..4).filter(|node| *node != NODE[a]) {
                    let fence = &mut asker.disk.fences[node];
                    *fence = (*fence).max(receiver.disk.fences[node]);
                }
            }
            let fence = &mut asker.disk.fences[NODE[b]];
            *fence = (*fence).max(receiver.boot);
            return push(next, "{} is answered by {}", [a, b], after);
        }
        if !receiver.admitted {
            return;
        }
        let term = sender.disk.term;
        if sender.role == Role::Candidate {
            let vote_unspent = receiver
                .disk
                .voted_seat
                .is_none_or(|vote_unspent| vote_unspent == SEAT[a]);
            let vote_available = term > receiver.disk.term
                || term == receiver.disk.term && vote_unspent && receiver.role != Role::Leader;
            let log_up_to_date = sender.disk.log.last() >= receiver.disk.log.last().max(receiver.min_log_end);
            if vote_available && term > receiver.min_term && log_up_to_date {
                after.processes[a].votes |= 1 << SEAT[b];
                let voter = &mut after.processes[b];
                (voter.disk.term, voter.disk.voted_seat, voter.role) = (term, Some(SEAT[a]), Role::Follower);
                push(next, "{} gets the vote of {}", [a, b], after);
            }
        } else if sender.role == Role::Leader && term >= receiver.disk.term {
            let follower = &mut after.processes[b];
            if follower.disk.term < term {
                (follower.disk.term, follower.disk.voted_seat) = (term, None);
            }
            follower.role = Role::Follower;
            if !follower.disk.log.begins_with(&sender.disk.log) {
                follower.disk.log = sender.disk.log;
            }
            after.processes[a].replicated_length[SEAT[b]] = sender.disk.log.length;
            push(next, "{} appends to {}", [a, b], after);
        }
    }
}

impl Model for ReplacementModel {
    type State = State;

    fn initial(&self) -> State {
        let boot = (1, 50);
        let mut disk = Disk {
            fences: [boot, boot, boot, (0, 0)],
            ..Disk::default()
        };
        let mut state = State {
            processes: [Process::default(); PROCESSES],
            disk_copy: None,
            copy_started: false,
            signed_seats: 0,
            keys_generated: 0,
            acknowledged: Log::default(),
            term_leaders: [None; 3],
            violated_invariant: None,
        };
        let running = |disk| Process {
            is_running: true,
            admitted: true,
            boot,
            disk,
            ..Process::default()
        };
        if self.lost_node_runs {
            state.processes[LOST] = running(disk);
            disk.term = 1;
            disk.voted_seat = Some(1);
            disk.log.push(1);
            state.acknowledged = disk.log;
            state.term_leaders[1] = Some(1);
        }
        for process in &mut state.processes[..LOST] {
            *process = running(disk);
        }
        if self.lost_node_runs {
            let leader = &mut state.processes[1];
            (leader.role, leader.replicated_length) = (Role::Leader, [1, 1, 0]);
        }
        state
    }

    fn next(&self, state: &State, next: &mut Successors) {
        for (a, process) in state.processes.iter().enumerate() {
            if !process.is_running || process.superseded {
                continue;
            }
            match process.admitted {
                true => self.add_local_steps(state, a, next),
                false => Self::admit(state, a, next),
            }
            for (b, other) in state.processes.iter().enumerate() {
                if a != b && other.is_running && !other.superseded {
                    self.add_pair_steps(state, a, b, next);
                }
            }
        }
        let knows_roster = |process: &Process| process.is_running && process.disk.applied == ROSTER;
        if !state.processes[NEW].is_running && state.processes.iter().any(knows_roster) {
            let mut after = *state;
            let mut disk = Disk {
                applied: ROSTER,
                ..Disk::default()
            };
            disk.fences[NODE[NEW]] = (1, 50);
            after.processes[NEW] = Process {
                is_running: true,
                boot: (1, 50),
                disk,
                ..Process::default()
            };
            push(next, "{} starts with an empty disk", [NEW, 0], after);
        }
        if state.processes[LOST].is_running {
            let mut after = *state;
            after.processes[LOST] = Process::default();
            push(next, "{} burns down", [LOST, 0], after);
        }
        match state.disk_copy {
            Some(disk) => {
                let mut after = *state;
                (after.disk_copy, after.copy_started) = (None, true);
                let copy = Process {
                    is_running: true,
                    disk,
                    ..Process::default()
                };
                after.add_boot_steps(COPY, copy, "{}, a copy of node 1, starts", next);
            }
            None if !state.copy_started => {
                let mut after = *state;
                after.disk_copy = Some(state.processes[0].disk);
                push(next, "the disk of {} is copied", [0, 0], after);
            }
            None => {}
        }
    }

    fn violation(&self, state: &State) -> Option<&'static str> {
        let mut leaders = state.processes.iter().filter(|process| process.role == Role::Leader);
        let lacks_write = |leader: &Process| {
            leader.disk.term >= state.acknowledged.last().0 && !leader.disk.log.begins_with(&state.acknowledged)
        };
        if leaders.any(lacks_write) {
            return Some("an acknowledged write is lost");
        }
        let seat_counts_twice = [(0, COPY), (LOST, NEW)]
            .iter()
            .any(|(a, b)| state.counts(*a) && state.counts(*b));
        state
            .violated_invariant
            .or(seat_counts_twice.then_some("a seat counts twice"))
    }

    /// Returns whether node 4 is admitted and the roster was committed in the last term.
    fn reaches_bounds(&self, state: &State) -> bool {
        state.processes[NEW].admitted && state.acknowledged.last() == (TERM_MAX, ROSTER)
    }
}
