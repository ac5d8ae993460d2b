//! Node 4 takes the seat of node 3, which is lost but may run on. Somebody also starts a copy of node 1's disk. No two processes of
//! one seat ever count.
//!
//! The log has two entries: that node 3 is lost, and the roster with node 4 in its place.

use super::{Model, Step};

const PROCESSES: usize = 5;
/// The lost node 3, the new node 4, and the copy of node 1. Places 0 and 1 are nodes 1 and 2.
const LOST: usize = 2;
const NEW: usize = 3;
const COPY: usize = 4;
const SEAT: [usize; PROCESSES] = [0, 1, 2, 2, 0];
/// Whose keys a process has.
const NODE: [usize; PROCESSES] = [0, 1, 2, 3, 0];
const TERM_MAX: u8 = 2;
/// The nodes that stay, by seat.
const STAYING: u8 = 0b011;
/// The entries of the log.
const LOSS: usize = 1;
const ROSTER: usize = 2;

/// One rule that is left out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Without {
    /// Nodes sign the roster only after they have applied that node 3 is lost.
    TheLossBeforeTheSignature,
    /// A member keeps its boot when the roster comes into force.
    TheSameBoot,
    /// Answers to a booted node name the newest boots of the others.
    FencesInAnswers,
}

/// Counter and key of a boot. Keys of two boots with one counter are ordered by chance, so both orders are tried.
type Boot = (u8, u8);

/// The terms of the entries.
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
    voted: Option<usize>,
    log: Log,
    /// The newest boot of each node that it has answered.
    fences: [Boot; 4],
    /// How many entries it has applied.
    applied: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
enum Role {
    #[default]
    Follower,
    Candidate,
    Leader,
}

/// What another node has answered a booted one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct PeerReport {
    node: usize,
    boot: Boot,
    term: u8,
    last: (u8, usize),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
struct Process {
    runs: bool,
    disk: Disk,
    boot: Boot,
    admitted: bool,
    superseded: bool,
    heard: [Option<PeerReport>; 3],
    bar_term: u8,
    bar_last: (u8, usize),
    role: Role,
    votes: u8,
    /// How much of the leader's log each seat has.
    reached: [usize; 3],
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct State {
    processes: [Process; PROCESSES],
    /// The copied disk of node 1, until it is started.
    kept: Option<Disk>,
    copied: bool,
    /// Seats whose nodes have signed the roster.
    signed: u8,
    keys: u8,
    acknowledged: Log,
    led: [Option<usize>; TERM_MAX as usize + 1],
    wrong: Option<&'static str>,
}

/// What is searched.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Seats {
    pub(crate) without: Option<Without>,
    /// Whether node 3 runs on. Then the search begins once its loss is committed, without its knowledge.
    pub(crate) runs_on: bool,
}

type Next = Vec<(Step, State)>;

fn push(next: &mut Next, what: &'static str, who: [usize; 2], mut state: State) {
    for process in &mut state.processes {
        if process.role != Role::Candidate {
            process.votes = 0;
        }
        if process.role != Role::Leader {
            process.reached = [0; 3];
        }
    }
    next.push((Step(what, who), state));
}

impl State {
    /// Gives a process a new boot, for each order of its key among those of the others.
    fn boots(&self, a: usize, process: Process, what: &'static str, next: &mut Next) {
        for newest in [false, true] {
            let mut after = *self;
            after.keys += 1;
            let key = if newest { 50 + after.keys } else { 50 - after.keys };
            let mut process = process;
            process.boot = (process.disk.fences[NODE[a]].0 + 1, key);
            process.disk.fences[NODE[a]] = process.boot;
            after.processes[a] = process;
            push(next, what, [a, 0], after);
        }
    }

    fn accepts(&self, by: usize, from: usize) -> bool {
        self.processes[by].disk.fences[NODE[from]] <= self.processes[from].boot
    }

    /// Whether one of them has given the other up.
    fn given_up(&self, a: usize, b: usize) -> bool {
        let gave_up = |by: usize, other: usize| other == LOST && self.processes[by].disk.applied >= LOSS;
        gave_up(a, b) || gave_up(b, a)
    }

    fn has_switched(&self, a: usize) -> bool {
        self.processes[a].disk.applied == ROSTER
    }

    fn counts(&self, a: usize) -> bool {
        let there = |process: &Process| process.runs && process.admitted && !process.superseded;
        let with = |b: usize| {
            there(&self.processes[b])
                && SEAT[a] != SEAT[b]
                && !self.given_up(a, b)
                && self.has_switched(a) == self.has_switched(b)
                && self.accepts(a, b)
                && self.accepts(b, a)
        };
        there(&self.processes[a]) && (0..PROCESSES).any(with)
    }
}

impl Seats {
    /// The member begins anew under the roster with node 4.
    fn switch(self, state: &State, a: usize, what: &'static str, from: usize, next: &mut Next) {
        let mut after = *state;
        let process = &mut after.processes[a];
        process.disk.applied = ROSTER;
        if a == LOST {
            *process = Process::default();
            return push(next, what, [a, from], after);
        }
        (process.role, process.heard) = (Role::Follower, [None; 3]);
        let process = *process;
        if self.without == Some(Without::TheSameBoot) || !process.admitted {
            return after.boots(a, process, what, next);
        }
        push(next, what, [a, from], after);
    }

    /// What a process does alone.
    fn alone(self, state: &State, a: usize, next: &mut Next) {
        let process = state.processes[a];
        let disk = process.disk;
        if process.role != Role::Leader && disk.term < TERM_MAX && disk.log.last() >= process.bar_last {
            let mut after = *state;
            let candidate = &mut after.processes[a];
            candidate.disk.term += 1;
            candidate.disk.voted = Some(SEAT[a]);
            (candidate.role, candidate.votes) = (Role::Candidate, 1 << SEAT[a]);
            push(next, "{} stands for election", [a, 0], after);
        }
        if process.role == Role::Candidate && process.votes.count_ones() >= 2 {
            let mut after = *state;
            let leader = &mut after.processes[a];
            leader.role = Role::Leader;
            leader.reached[SEAT[a]] = disk.log.length;
            let led = &mut after.led[usize::from(disk.term)];
            if led.is_some_and(|other| other != a) {
                after.wrong = Some("two leaders of one term");
            }
            *led = Some(a);
            push(next, "{} leads", [a, 0], after);
        }
        if process.role == Role::Leader {
            self.lead(state, a, next);
        }
        let committed =
            |length| state.acknowledged.length >= length && disk.log.begins_with(&state.acknowledged.upto(length));
        if disk.applied == 0 && committed(LOSS) {
            let mut after = *state;
            after.processes[a].disk.applied = LOSS;
            push(next, "{} applies that node 3 is lost", [a, 0], after);
        }
        if disk.applied == LOSS && committed(ROSTER) {
            self.switch(state, a, "{} applies the roster", 0, next);
        }
        if disk.applied >= LOSS && SEAT[a] != SEAT[NEW] && state.signed & 1 << SEAT[a] == 0 {
            let mut after = *state;
            after.signed |= 1 << SEAT[a];
            push(next, "{} signs the roster", [a, 0], after);
        }
    }

    /// A leader logs and commits.
    fn lead(self, state: &State, a: usize, next: &mut Next) {
        let process = state.processes[a];
        let disk = process.disk;
        let signed = state.signed == STAYING || self.without == Some(Without::TheLossBeforeTheSignature);
        let may_log = match disk.log.length {
            0 => disk.applied == 0,
            1 => disk.applied == LOSS && signed,
            _ => false,
        };
        if may_log {
            let mut after = *state;
            let leader = &mut after.processes[a];
            leader.disk.log.push(disk.term);
            leader.reached[SEAT[a]] = leader.disk.log.length;
            push(next, "{} logs the next entry", [a, 0], after);
        }
        for length in 1..=disk.log.length {
            let log = disk.log.upto(length);
            let held = process.reached.iter().filter(|reached| **reached >= length).count();
            if log.last().0 != disk.term || held < 2 || state.acknowledged.begins_with(&log) {
                continue;
            }
            let mut after = *state;
            match log.begins_with(&state.acknowledged) {
                true => after.acknowledged = log,
                false => after.wrong = Some("two histories were acknowledged"),
            }
            push(next, "{} commits {} entries", [a, length], after);
        }
    }

    /// A booted process takes part once the others have answered; without node 3 if it is lost.
    fn admit(state: &State, a: usize, next: &mut Next) {
        let process = state.processes[a];
        let counts = |heard: &&PeerReport| process.disk.fences[heard.node] <= heard.boot;
        let heard: Vec<&PeerReport> = process.heard.iter().flatten().filter(counts).collect();
        if heard.len() < if process.disk.applied == LOSS { 1 } else { 2 } {
            return;
        }
        let mut after = *state;
        let node = &mut after.processes[a];
        (node.admitted, node.heard) = (true, [None; 3]);
        for heard in heard {
            node.bar_term = node.bar_term.max(heard.term);
            node.bar_last = node.bar_last.max(heard.last);
        }
        node.bar_term = node.bar_term.max(node.disk.term);
        node.bar_last = node.bar_last.max(node.disk.log.last());
        if node.disk.term < node.bar_term {
            (node.disk.term, node.disk.voted) = (node.bar_term, Some(SEAT[a]));
        }
        push(next, "{} takes part", [a, 0], after);
    }

    /// What happens when `a` reaches `b`.
    fn meet(self, state: &State, a: usize, b: usize, next: &mut Next) {
        let one = state.processes[a];
        let other = state.processes[b];
        if SEAT[a] == SEAT[b] || state.given_up(a, b) {
            return;
        }
        match (state.has_switched(a), state.has_switched(b)) {
            (false, true) => return self.switch(state, a, "{} learns the roster from {}", b, next),
            (true, false) => return,
            _ => {}
        }
        let mut after = *state;
        if !state.accepts(b, a) {
            after.processes[a] = Process {
                runs: true,
                superseded: true,
                ..Process::default()
            };
            return push(next, "{} hears from {} that it is superseded", [a, b], after);
        }
        if !state.accepts(a, b) {
            return;
        }
        if !one.admitted {
            after.processes[b].disk.fences[NODE[a]] = one.boot;
            let asker = &mut after.processes[a];
            asker.heard[SEAT[b]] = Some(PeerReport {
                node: NODE[b],
                boot: other.boot,
                term: other.disk.term,
                last: other.disk.log.last(),
            });
            if self.without != Some(Without::FencesInAnswers) {
                for node in (0..4).filter(|node| *node != NODE[a]) {
                    let fence = &mut asker.disk.fences[node];
                    *fence = (*fence).max(other.disk.fences[node]);
                }
            }
            let fence = &mut asker.disk.fences[NODE[b]];
            *fence = (*fence).max(other.boot);
            return push(next, "{} is answered by {}", [a, b], after);
        }
        if !other.admitted {
            return;
        }
        let term = one.disk.term;
        if one.role == Role::Candidate {
            let voted = other.disk.voted.is_none_or(|voted| voted == SEAT[a]);
            let free = term > other.disk.term || term == other.disk.term && voted && other.role != Role::Leader;
            let enough = one.disk.log.last() >= other.disk.log.last().max(other.bar_last);
            if free && term > other.bar_term && enough {
                after.processes[a].votes |= 1 << SEAT[b];
                let voter = &mut after.processes[b];
                (voter.disk.term, voter.disk.voted, voter.role) = (term, Some(SEAT[a]), Role::Follower);
                push(next, "{} gets the vote of {}", [a, b], after);
            }
        } else if one.role == Role::Leader && term >= other.disk.term {
            let follower = &mut after.processes[b];
            if follower.disk.term < term {
                (follower.disk.term, follower.disk.voted) = (term, None);
            }
            follower.role = Role::Follower;
            if !follower.disk.log.begins_with(&one.disk.log) {
                follower.disk.log = one.disk.log;
            }
            after.processes[a].reached[SEAT[b]] = one.disk.log.length;
            push(next, "{} appends to {}", [a, b], after);
        }
    }
}

impl Model for Seats {
    type State = State;

    fn initial(&self) -> State {
        let boot = (1, 50);
        let mut disk = Disk {
            fences: [boot, boot, boot, (0, 0)],
            ..Disk::default()
        };
        let mut state = State {
            processes: [Process::default(); PROCESSES],
            kept: None,
            copied: false,
            signed: 0,
            keys: 0,
            acknowledged: Log::default(),
            led: [None; 3],
            wrong: None,
        };
        let running = |disk| Process {
            runs: true,
            admitted: true,
            boot,
            disk,
            ..Process::default()
        };
        if self.runs_on {
            state.processes[LOST] = running(disk);
            disk.term = 1;
            disk.voted = Some(1);
            disk.log.push(1);
            state.acknowledged = disk.log;
            state.led[1] = Some(1);
        }
        for process in &mut state.processes[..LOST] {
            *process = running(disk);
        }
        if self.runs_on {
            let leader = &mut state.processes[1];
            (leader.role, leader.reached) = (Role::Leader, [1, 1, 0]);
        }
        state
    }

    fn next(&self, state: &State, next: &mut Next) {
        for (a, process) in state.processes.iter().enumerate() {
            if !process.runs || process.superseded {
                continue;
            }
            match process.admitted {
                true => self.alone(state, a, next),
                false => Self::admit(state, a, next),
            }
            for (b, other) in state.processes.iter().enumerate() {
                if a != b && other.runs && !other.superseded {
                    self.meet(state, a, b, next);
                }
            }
        }
        let knows = |process: &Process| process.runs && process.disk.applied == ROSTER;
        if !state.processes[NEW].runs && state.processes.iter().any(knows) {
            let mut after = *state;
            let mut disk = Disk {
                applied: ROSTER,
                ..Disk::default()
            };
            disk.fences[NODE[NEW]] = (1, 50);
            after.processes[NEW] = Process {
                runs: true,
                boot: (1, 50),
                disk,
                ..Process::default()
            };
            push(next, "{} starts with an empty disk", [NEW, 0], after);
        }
        if state.processes[LOST].runs {
            let mut after = *state;
            after.processes[LOST] = Process::default();
            push(next, "{} burns down", [LOST, 0], after);
        }
        match state.kept {
            Some(disk) => {
                let mut after = *state;
                (after.kept, after.copied) = (None, true);
                let copy = Process {
                    runs: true,
                    disk,
                    ..Process::default()
                };
                after.boots(COPY, copy, "{}, a copy of node 1, starts", next);
            }
            None if !state.copied => {
                let mut after = *state;
                after.kept = Some(state.processes[0].disk);
                push(next, "the disk of {} is copied", [0, 0], after);
            }
            None => {}
        }
    }

    fn violation(&self, state: &State) -> Option<&'static str> {
        let mut leaders = state.processes.iter().filter(|process| process.role == Role::Leader);
        let lacks = |leader: &Process| {
            leader.disk.term >= state.acknowledged.last().0 && !leader.disk.log.begins_with(&state.acknowledged)
        };
        if leaders.any(lacks) {
            return Some("an acknowledged write is lost");
        }
        let both = [(0, COPY), (LOST, NEW)]
            .iter()
            .any(|(a, b)| state.counts(*a) && state.counts(*b));
        state.wrong.or(both.then_some("a seat counts twice"))
    }

    /// Whether node 4 takes part, and the roster was committed in the last term.
    fn is_full(&self, state: &State) -> bool {
        state.processes[NEW].admitted && state.acknowledged.last() == (TERM_MAX, ROSTER)
    }
}
