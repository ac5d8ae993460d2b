//! Checks the boot protocol by visiting every state of four models: three nodes of which one has a faulty disk, five
//! nodes of which two have old disks, three nodes that are all restored, and three nodes of which one is replaced.
//!
//! The tests check that no acknowledged write is lost, that no term has two leaders, and that no two processes of one
//! node both count as members. They also show that each rule is needed: without it, the search finds the shortest path
//! to a violation.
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
mod whole;

use five::{CountingRule, FiveNodeModel, Node};
use model::{Bounds, Fault, State, Step};
use seats::{ReplacementModel, ReplacementRule};
use std::collections::HashSet;
use std::hash::{BuildHasherDefault, Hash, Hasher};
use whole::WholeRestoreModel;

/// A deliberate flaw in the protocol, each of which leaves out one rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Flaw {
    /// A booted node trusts its disk.
    NoAnswer,
    /// A booted node votes before the others have answered it.
    VotesBeforeAdmission,
    /// A booted node counts towards commits before the others have answered it.
    CountsBeforeAdmission,
    /// A booted node waits for an answer from only one of the two others.
    OneAnswer,
    /// A booted node votes and follows in terms that the others have already left.
    NoTermFloor,
    /// A booted node votes for candidates that lack entries of the others.
    NoLogFloor,
    /// A booted node runs for election while it lacks entries of the others.
    CampaignsBelowLogFloor,
    /// A booted node answers reads before it has applied the entry with its nonce.
    ServesBeforeItsNonce,
    /// Nodes still accept messages from older boots.
    NoFence,
    /// At its own boot, a node forgets which boots it has answered.
    FencesAreForgotten,
    /// Nodes answer a second process of a node although the first one answers them.
    CopyIsAnswered,
}

/// A state machine for the search to explore: its states, and the steps between them.
pub(crate) trait Model {
    type State: Copy + Hash;

    fn initial(&self) -> Self::State;

    /// Appends to `next` every state that is one step from `state`, with the step's description.
    fn next(&self, state: &Self::State, next: &mut Vec<(Step, Self::State)>);

    /// Returns the invariant that `state` violates, if any.
    fn violation(&self, state: &Self::State) -> Option<&'static str>;

    /// Returns whether everything that the bounds allow has happened in `state`.
    fn reaches_bounds(&self, state: &Self::State) -> bool;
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

    fn reaches_bounds(&self, state: &State) -> bool {
        state.reaches_bounds(self.0)
    }
}

/// The version of the protocol to check: `None` for the correct one, or the flaw to inject.
pub(crate) type Variant = Option<Flaw>;

/// A fast 128-bit hasher with two lanes of multiply and rotate. It suffices because the many states are small and no
/// attacker chooses them.
struct TwoLaneHasher(u64, u64);

impl Hasher for TwoLaneHasher {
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
    let mut hasher = TwoLaneHasher(1, 2);
    state.hash(&mut hasher);
    u128::from(hasher.0) << 64 | u128::from(hasher.1)
}

/// The result of searching all states of a model.
enum SearchResult {
    /// No state violates an invariant. `states` counts all states, and `at_bounds` counts those in which everything has
    /// happened that the bounds allow.
    Sound { states: usize, at_bounds: usize },
    /// The violated invariant, and the steps that lead to the violation.
    Violation(&'static str, Vec<String>),
}

/// Visits all states breadth first. If `keep_trace` is set, records the steps that lead to each state.
fn search<M: Model>(model: &M, keep_trace: bool) -> SearchResult {
    let initial = model.initial();
    let mut seen: HashSet<u128, BuildHasherDefault<IdentityHasher>> = HashSet::default();
    seen.insert(fingerprint(&initial));
    // For each state, the index of its predecessor and the step that led to it.
    let mut predecessors: Vec<(usize, Step)> = vec![(0, Step::default())];
    let mut layer = vec![(0, initial)];
    let mut successors = Vec::new();
    let mut at_bounds = 0;
    while !layer.is_empty() {
        let mut next_layer = Vec::new();
        for (parent, state) in layer {
            model.next(&state, &mut successors);
            for (step, next) in successors.drain(..) {
                if !seen.insert(fingerprint(&next)) {
                    continue;
                }
                let index = predecessors.len();
                if keep_trace {
                    predecessors.push((parent, step));
                }
                if let Some(violation) = model.violation(&next) {
                    let mut trace = if keep_trace {
                        trace_to(&predecessors, parent)
                    } else {
                        Vec::new()
                    };
                    trace.push(describe_step(step));
                    return SearchResult::Violation(violation, trace);
                }
                at_bounds += usize::from(model.reaches_bounds(&next));
                next_layer.push((index, next));
            }
        }
        layer = next_layer;
    }
    SearchResult::Sound {
        states: seen.len(),
        at_bounds,
    }
}

/// A hasher that uses fingerprints unchanged, because they are hashes already.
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

fn describe_step(Step(template, [first, second]): Step) -> String {
    template
        .replacen("{}", &first.to_string(), 1)
        .replacen("{}", &second.to_string(), 1)
}

fn trace_to(predecessors: &[(usize, Step)], mut index: usize) -> Vec<String> {
    let mut steps = Vec::new();
    while index != 0 {
        steps.push(describe_step(predecessors[index].1));
        index = predecessors[index].0;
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

fn assert_protocol_sound(bounds: Bounds) {
    assert_sound(&(bounds, None));
}

fn assert_sound(model: &(impl Model + std::fmt::Debug)) {
    match search(model, false) {
        SearchResult::Sound { states, at_bounds } => {
            println!("{states} states of {model:?}, in {at_bounds} of them all happened that the bounds allow");
            assert!(at_bounds > 0, "the search got nowhere in {model:?}");
        }
        // Search again for the steps: keeping them for millions of states takes more memory than the states.
        SearchResult::Violation(violation, _) => match search(model, true) {
            SearchResult::Violation(_, trace) => panic!("{violation}: {trace:#?}"),
            SearchResult::Sound { .. } => panic!("{violation}, once"),
        },
    }
}

fn assert_flaw_violates(flaw: Flaw, expected: &str, bounds: Bounds) {
    match search(&(bounds, Some(flaw)), true) {
        SearchResult::Sound { states, .. } => {
            panic!("{flaw:?} breaks nothing in {states} states: the model is blind to it")
        }
        SearchResult::Violation(violation, trace) => {
            println!("{flaw:?}: {violation}: {trace:#?}");
            assert_eq!(violation, expected, "{flaw:?}");
        }
    }
}

#[test]
fn a_disk_that_was_put_back_loses_nothing() {
    assert_protocol_sound(bounds(Fault::Rollback, 2, 2, 1));
}

#[test]
fn a_disk_that_was_put_back_loses_nothing_when_a_second_node_boots() {
    assert_protocol_sound(bounds(Fault::Rollback, 1, 2, 2));
}

#[test]
fn a_clone_and_its_original_never_both_count() {
    assert_protocol_sound(bounds(Fault::CloneOfSilentNode, 2, 2, 1));
}

#[test]
fn a_clone_and_its_original_never_both_count_when_one_boots_again() {
    assert_protocol_sound(bounds(Fault::CloneOfSilentNode, 1, 2, 2));
}

#[test]
fn a_copy_never_displaces_a_process_that_answers() {
    assert_protocol_sound(bounds(Fault::CloneOfResponsiveNode, 1, 2, 2));
}

#[test]
fn answering_a_copy_displaces_the_process_that_runs() {
    let violation = "a copy displaces the process that runs";
    assert_flaw_violates(
        Flaw::CopyIsAnswered,
        violation,
        bounds(Fault::CloneOfResponsiveNode, 1, 1, 1),
    );
}

#[test]
fn without_an_answer_the_model_breaks() {
    assert_flaw_violates(
        Flaw::NoAnswer,
        "two leaders of one term",
        bounds(Fault::Rollback, 2, 2, 1),
    );
}

#[test]
fn voting_at_once_breaks() {
    assert_flaw_violates(
        Flaw::VotesBeforeAdmission,
        "two leaders of one term",
        bounds(Fault::Rollback, 2, 2, 1),
    );
}

#[test]
fn counting_for_commits_at_once_breaks() {
    assert_flaw_violates(
        Flaw::CountsBeforeAdmission,
        "an acknowledged write is lost",
        bounds(Fault::Rollback, 2, 2, 1),
    );
}

#[test]
fn one_answer_of_two_is_too_few() {
    assert_flaw_violates(
        Flaw::OneAnswer,
        "two leaders of one term",
        bounds(Fault::Rollback, 2, 2, 1),
    );
}

#[test]
fn without_a_term_bar_the_model_breaks() {
    assert_flaw_violates(
        Flaw::NoTermFloor,
        "two leaders of one term",
        bounds(Fault::Rollback, 2, 2, 1),
    );
}

#[test]
fn without_a_log_bar_the_model_breaks() {
    assert_flaw_violates(
        Flaw::NoLogFloor,
        "an acknowledged write is lost",
        bounds(Fault::Rollback, 2, 2, 1),
    );
}

#[test]
fn standing_for_election_behind_the_bar_breaks() {
    assert_flaw_violates(
        Flaw::CampaignsBelowLogFloor,
        "an acknowledged write is lost",
        bounds(Fault::Rollback, 2, 2, 1),
    );
}

#[test]
fn serving_before_the_nonce_is_applied_breaks() {
    let violation = "two nodes answer without what was acknowledged";
    assert_flaw_violates(Flaw::ServesBeforeItsNonce, violation, bounds(Fault::Rollback, 2, 2, 1));
}

#[test]
fn without_fences_a_clone_and_its_original_both_count() {
    assert_flaw_violates(
        Flaw::NoFence,
        "two processes of one node count",
        bounds(Fault::CloneOfSilentNode, 2, 2, 1),
    );
}

#[test]
fn forgetting_fences_at_a_boot_breaks() {
    assert_flaw_violates(
        Flaw::FencesAreForgotten,
        "two processes of one node count",
        bounds(Fault::CloneOfSilentNode, 1, 1, 2),
    );
}

#[test]
fn backups_of_running_nodes_restore_all_that_one_of_them_knew_as_acknowledged() {
    // Two terms before the restore give seven million states, so only `make soak` visits them.
    let term_max = std::env::var("SYMBOLON_MODEL_TERMS").map_or(1, |terms| terms.parse().unwrap());
    assert_sound(&WholeRestoreModel {
        term_max,
        log_max: 2,
        variant: None,
    });
}

#[test]
fn a_restored_cluster_needs_every_answer_and_the_longest_log() {
    for flaw in [Flaw::OneAnswer, Flaw::NoLogFloor, Flaw::NoAnswer] {
        let model = WholeRestoreModel {
            term_max: 1,
            log_max: 2,
            variant: Some(flaw),
        };
        let SearchResult::Violation(violation, trace) = search(&model, true) else {
            panic!("the model is blind to {flaw:?}");
        };
        println!("{flaw:?}: {violation}: {trace:#?}");
        assert_eq!(violation, "an acknowledged write is lost");
    }
}

/// Returns the model in which nodes 3, 4 and 5 have committed an entry, and the disks of 4 and 5 were then restored to
/// a time before it.
fn two_old_disks(counting_rule: CountingRule) -> FiveNodeModel {
    let (before, entry) = ((0, 0), (1, 1));
    FiveNodeModel {
        counting_rule,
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
    assert_sound(&two_old_disks(CountingRule::EitherLog));
}

#[test]
fn counting_nodes_that_lack_what_they_heard_of_breaks() {
    let SearchResult::Violation(violation, trace) = search(&two_old_disks(CountingRule::AnyAdmitted), true) else {
        panic!("the model is blind to it");
    };
    println!("{violation}: {trace:#?}");
    assert_eq!(violation, "an acknowledged write is lost");
}

/// Node 5 is dead. Node 3 restarts, while the leader, node 4, has an entry that it has sent to nobody; then node 4 restarts.
#[test]
fn with_a_dead_node_five_nodes_elect_a_leader_after_a_node_and_then_the_leader_restart() {
    let (shared_entry, unsent_entry) = ((1, 1), (1, 2));
    let restarted = |counting_rule| FiveNodeModel {
        counting_rule,
        term_max: 2,
        boots_max: 0,
        acknowledged: shared_entry,
        initial: [
            Node::running(shared_entry),
            Node::running(shared_entry),
            Node::running(shared_entry).behind(unsent_entry),
            Node::running(unsent_entry).rebooted(),
            Node::default(),
        ],
    };
    assert_sound(&restarted(CountingRule::EitherLog));
    let SearchResult::Sound { at_bounds, .. } = search(&restarted(CountingRule::OwnLog), false) else {
        panic!("a stricter rule loses nothing");
    };
    assert_eq!(at_bounds, 0, "node 3 waits for node 4, and node 4 for node 3");
}

#[test]
fn a_new_node_and_the_one_that_it_replaces_never_both_count() {
    for lost_node_runs in [false, true] {
        assert_sound(&ReplacementModel {
            omitted_rule: None,
            lost_node_runs,
        });
    }
}

#[test]
fn each_rule_for_replaced_nodes_is_needed() {
    for (omitted_rule, lost_node_runs) in [
        (ReplacementRule::ApplyLossBeforeSigning, true),
        (ReplacementRule::KeepBoot, false),
        (ReplacementRule::FencesInAnswers, false),
    ] {
        let model = ReplacementModel {
            omitted_rule: Some(omitted_rule),
            lost_node_runs,
        };
        let SearchResult::Violation(violation, trace) = search(&model, true) else {
            panic!("the model is blind to {omitted_rule:?}");
        };
        println!("{omitted_rule:?}: {violation}: {trace:#?}");
        assert_eq!(violation, "a seat counts twice");
    }
}
