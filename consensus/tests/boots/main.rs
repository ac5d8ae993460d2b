//! Visits every state of three nodes that boot, one of them with a faulty disk; of five, two of them with old disks; and of three while
//! one is replaced. No
//! acknowledged write is lost, no term has two leaders, and no two processes of one node count. Each rule is needed:
//! without it, the search finds the shortest way to a violation.
//!
//! The search is our own, breadth first over fingerprints: the states are small, it finds the shortest counterexample
//! first, and a dependency would add nothing but its interface.
#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::arithmetic_side_effects,
    clippy::panic,
    reason = "a model: a state that breaks its own bounds is to end the test"
)]

mod five;
mod model;
mod seats;

use five::{Counts, Five, Node};
use model::{Bounds, Fault, State, Step};
use seats::{Seats, Without};
use std::collections::HashSet;
use std::hash::{BuildHasherDefault, Hash, Hasher};

/// One rule that is left out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Broken {
    /// A booted node trusts its disk.
    NoAnswer,
    /// It votes before it has heard the others.
    VotesAtOnce,
    /// It counts for commits before it has heard the others.
    CountsAtOnce,
    /// It waits for only one of the two others.
    OneAnswer,
    /// It votes and follows in terms that the others have already left.
    NoTermBar,
    /// It votes for candidates that lack entries of the others.
    NoLogBar,
    /// It stands for election while it lacks entries of the others.
    StandsBehindTheBar,
    /// It answers reads before it has applied the entry with its nonce.
    ServesBeforeItsNonce,
    /// Nodes still accept messages from older boots.
    NoFence,
    /// At its own boot, a node forgets which boots it has answered.
    FencesAreForgotten,
    /// Nodes answer a second process of a node although the first one answers them.
    CopyIsAnswered,
}

/// Something to search: its states, and the steps between them.
pub(crate) trait Model {
    type State: Copy + Hash;

    fn initial(&self) -> Self::State;

    /// Every state that one step leads to, with the step's name.
    fn next(&self, state: &Self::State, next: &mut Vec<(Step, Self::State)>);

    /// The rule that a state breaks, if any.
    fn violation(&self, state: &Self::State) -> Option<&'static str>;

    /// Whether everything has happened that the bounds allow.
    fn is_full(&self, state: &Self::State) -> bool;
}

impl Model for (Bounds, Variant) {
    type State = State;

    fn initial(&self) -> State {
        State::initial()
    }

    fn next(&self, state: &State, next: &mut Vec<(Step, State)>) {
        state.next(self.0, self.1, next);
    }

    fn violation(&self, state: &State) -> Option<&'static str> {
        state.violation(self.1)
    }

    fn is_full(&self, state: &State) -> bool {
        state.is_full(self.0)
    }
}

/// The protocol, or the protocol without one rule.
pub(crate) type Variant = Option<Broken>;

/// Two lanes of multiply and rotate: there are many small states, and no attacker chooses them.
struct Lanes(u64, u64);

impl Hasher for Lanes {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.write_u8(*byte);
        }
    }

    fn write_u8(&mut self, byte: u8) {
        self.0 = (self.0.rotate_left(5) ^ u64::from(byte)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        self.1 = (self.1.rotate_left(7) ^ u64::from(byte)).wrapping_mul(0xc2b2_ae3d_27d4_eb4f);
    }

    fn write_usize(&mut self, number: usize) {
        self.write(&number.to_le_bytes());
    }
}

fn fingerprint(state: &impl Hash) -> u128 {
    let mut lanes = Lanes(1, 2);
    state.hash(&mut lanes);
    u128::from(lanes.0) << 64 | u128::from(lanes.1)
}

/// The result of a search: the number of states, and of those in which everything has happened that the bounds allow;
/// or a violation and the steps that lead to it.
enum SearchResult {
    Sound { states: usize, full: usize },
    Violation(&'static str, Vec<String>),
}

/// Visits states layer by layer, and keeps the steps that lead to them if `keep_ways` is set.
fn search<M: Model>(model: &M, keep_ways: bool) -> SearchResult {
    let initial = model.initial();
    let mut seen: HashSet<u128, BuildHasherDefault<IdentityHasher>> = HashSet::default();
    seen.insert(fingerprint(&initial));
    // How each state was reached: the place of its predecessor, and the step.
    let mut ways: Vec<(usize, Step)> = vec![(0, Step::default())];
    let mut layer = vec![(0, initial)];
    let mut successors = Vec::new();
    let mut full = 0;
    while !layer.is_empty() {
        let mut following = Vec::new();
        for (at, state) in layer {
            model.next(&state, &mut successors);
            for (step, next) in successors.drain(..) {
                if !seen.insert(fingerprint(&next)) {
                    continue;
                }
                let place = ways.len();
                if keep_ways {
                    ways.push((at, step));
                }
                if let Some(wrong) = model.violation(&next) {
                    let mut way = if keep_ways { steps(&ways, at) } else { Vec::new() };
                    way.push(tell(step));
                    return SearchResult::Violation(wrong, way);
                }
                full += usize::from(model.is_full(&next));
                following.push((place, next));
            }
        }
        layer = following;
    }
    SearchResult::Sound {
        states: seen.len(),
        full,
    }
}

/// Uses fingerprints unchanged, because they are hashes already.
#[derive(Default)]
struct IdentityHasher(u64);

impl Hasher for IdentityHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        self.0 = bytes.first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes));
    }
}

fn tell(Step(what, [first, second]): Step) -> String {
    what.replacen("{}", &first.to_string(), 1)
        .replacen("{}", &second.to_string(), 1)
}

fn steps(ways: &[(usize, Step)], mut at: usize) -> Vec<String> {
    let mut steps = Vec::new();
    while at != 0 {
        steps.push(tell(ways[at].1));
        at = ways[at].0;
    }
    steps.reverse();
    steps
}

fn bounds(fault: Fault, term_max: u8, log_max: u8, boots_max: u8) -> Bounds {
    Bounds {
        term_max,
        log_max,
        boots_max,
        fault,
    }
}

fn holds(bounds: Bounds) {
    is_sound(&(bounds, None));
}

fn is_sound(model: &(impl Model + std::fmt::Debug)) {
    match search(model, false) {
        SearchResult::Sound { states, full } => {
            println!("{states} states of {model:?}, in {full} of them all happened that the bounds allow");
            assert!(full > 0, "the search got nowhere in {model:?}");
        }
        // Search again for the steps: keeping them for millions of states takes more memory than the states.
        SearchResult::Violation(wrong, _) => match search(model, true) {
            SearchResult::Violation(_, way) => panic!("{wrong}: {way:#?}"),
            SearchResult::Sound { .. } => panic!("{wrong}, once"),
        },
    }
}

fn breaks(broken: Broken, expected: &str, bounds: Bounds) {
    match search(&(bounds, Some(broken)), true) {
        SearchResult::Sound { states, .. } => {
            panic!("{broken:?} breaks nothing in {states} states: the model is blind to it")
        }
        SearchResult::Violation(wrong, way) => {
            println!("{broken:?}: {wrong}: {way:#?}");
            assert_eq!(wrong, expected, "{broken:?}");
        }
    }
}

#[test]
fn a_disk_that_was_put_back_loses_nothing() {
    holds(bounds(Fault::PutBack, 2, 2, 1));
}

#[test]
fn a_disk_that_was_put_back_loses_nothing_when_a_second_node_boots() {
    holds(bounds(Fault::PutBack, 1, 2, 2));
}

#[test]
fn a_clone_and_its_original_never_both_count() {
    holds(bounds(Fault::Cloned, 2, 2, 1));
}

#[test]
fn a_clone_and_its_original_never_both_count_when_one_boots_again() {
    holds(bounds(Fault::Cloned, 1, 2, 2));
}

#[test]
fn a_copy_never_displaces_a_process_that_answers() {
    holds(bounds(Fault::Copied, 1, 2, 2));
}

#[test]
fn answering_a_copy_displaces_the_process_that_runs() {
    let wrong = "a copy displaces the process that runs";
    breaks(Broken::CopyIsAnswered, wrong, bounds(Fault::Copied, 1, 1, 1));
}

#[test]
fn without_an_answer_the_model_breaks() {
    breaks(
        Broken::NoAnswer,
        "two leaders of one term",
        bounds(Fault::PutBack, 2, 2, 1),
    );
}

#[test]
fn voting_at_once_breaks() {
    breaks(
        Broken::VotesAtOnce,
        "two leaders of one term",
        bounds(Fault::PutBack, 2, 2, 1),
    );
}

#[test]
fn counting_for_commits_at_once_breaks() {
    breaks(
        Broken::CountsAtOnce,
        "an acknowledged write is lost",
        bounds(Fault::PutBack, 2, 2, 1),
    );
}

#[test]
fn one_answer_of_two_is_too_few() {
    breaks(
        Broken::OneAnswer,
        "two leaders of one term",
        bounds(Fault::PutBack, 2, 2, 1),
    );
}

#[test]
fn without_a_term_bar_the_model_breaks() {
    breaks(
        Broken::NoTermBar,
        "two leaders of one term",
        bounds(Fault::PutBack, 2, 2, 1),
    );
}

#[test]
fn without_a_log_bar_the_model_breaks() {
    breaks(
        Broken::NoLogBar,
        "an acknowledged write is lost",
        bounds(Fault::PutBack, 2, 2, 1),
    );
}

#[test]
fn standing_for_election_behind_the_bar_breaks() {
    breaks(
        Broken::StandsBehindTheBar,
        "an acknowledged write is lost",
        bounds(Fault::PutBack, 2, 2, 1),
    );
}

#[test]
fn serving_before_the_nonce_is_applied_breaks() {
    let wrong = "two nodes answer without what was acknowledged";
    breaks(Broken::ServesBeforeItsNonce, wrong, bounds(Fault::PutBack, 2, 2, 1));
}

#[test]
fn without_fences_a_clone_and_its_original_both_count() {
    breaks(
        Broken::NoFence,
        "two processes of one node count",
        bounds(Fault::Cloned, 2, 2, 1),
    );
}

#[test]
fn forgetting_fences_at_a_boot_breaks() {
    breaks(
        Broken::FencesAreForgotten,
        "two processes of one node count",
        bounds(Fault::Cloned, 1, 1, 2),
    );
}

/// Nodes 3, 4 and 5 have committed an entry; then the disks of 4 and 5 are restored to a time before it.
fn two_old_disks(counts: Counts) -> Five {
    let (before, entry) = ((0, 0), (1, 1));
    Five {
        counts,
        term_max: 2,
        boots_max: 1,
        acknowledged: entry,
        initial: [
            Node::running(before),
            Node::running(before),
            Node::running(entry),
            Node::restored(before),
            Node::restored(before),
        ],
    }
}

#[test]
fn two_old_disks_among_five_nodes_lose_nothing() {
    is_sound(&two_old_disks(Counts::EitherLog));
}

#[test]
fn counting_nodes_that_lack_what_they_heard_of_breaks() {
    let SearchResult::Violation(wrong, way) = search(&two_old_disks(Counts::TakesPart), true) else {
        panic!("the model is blind to it");
    };
    println!("{wrong}: {way:#?}");
    assert_eq!(wrong, "an acknowledged write is lost");
}

/// Node 5 is dead. Node 3 restarts, while the leader, node 4, has an entry that it has sent to nobody; then node 4 restarts.
#[test]
fn with_a_dead_node_five_nodes_elect_a_leader_after_a_node_and_then_the_leader_restart() {
    let (shared, own) = ((1, 1), (1, 2));
    let restarted = |counts| Five {
        counts,
        term_max: 2,
        boots_max: 0,
        acknowledged: shared,
        initial: [
            Node::running(shared),
            Node::running(shared),
            Node::running(shared).behind(own),
            Node::running(own).rebooted(),
            Node::default(),
        ],
    };
    is_sound(&restarted(Counts::EitherLog));
    let SearchResult::Sound { full, .. } = search(&restarted(Counts::OwnLog), false) else {
        panic!("a stricter rule loses nothing");
    };
    assert_eq!(full, 0, "node 3 waits for node 4, and node 4 for node 3");
}

#[test]
fn a_new_node_and_the_one_that_it_replaces_never_both_count() {
    for runs_on in [false, true] {
        is_sound(&Seats { without: None, runs_on });
    }
}

#[test]
fn each_rule_for_replaced_nodes_is_needed() {
    for (without, runs_on) in [
        (Without::TheLossBeforeTheSignature, true),
        (Without::TheSameBoot, false),
        (Without::FencesInAnswers, false),
    ] {
        let model = Seats {
            without: Some(without),
            runs_on,
        };
        let SearchResult::Violation(wrong, way) = search(&model, true) else {
            panic!("the model is blind to {without:?}");
        };
        println!("{without:?}: {wrong}: {way:#?}");
        assert_eq!(wrong, "a seat counts twice");
    }
}
