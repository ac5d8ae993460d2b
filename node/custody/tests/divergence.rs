//! Two honest nodes that differ never both continue (docs/contributing/design/divergence.md). The tests simulate 3, 5 and 7 nodes,
//! of which fewer than t are malicious, over a network that loses messages until it heals.

use bytes::Bytes;
use proptest::prelude::*;
use std::collections::BTreeSet;
use symbolon_crypto::Hash;
use symbolon_crypto::enc::hash_enc;
use symbolon_custody::divergence::{Finding, Heads};
use symbolon_wire::v1::Head;

/// The first of the two histories that honest nodes can have. All histories are equal up to the fork.
const A: u8 = b'a';
const B: u8 = b'b';
/// A history that no honest node has.
const FORGED: u8 = b'c';

fn chain_value(history: u8, fork: u64, index: u64) -> Hash {
    let history = if index < fork { 0 } else { history };
    hash_enc(&[&[history], &index.to_be_bytes()])
}

fn head(node: u16, index: u64, history: u8, fork: u64) -> Head {
    Head {
        node: node.into(),
        boot_counter: 1,
        index,
        chain: Bytes::copy_from_slice(&chain_value(history, fork, index)),
        signature: Bytes::new(),
    }
}

/// A simulated honest node. It compares heads, and forwards those that it has until it freezes.
struct HonestNode {
    node: u16,
    history: u8,
    heads: Heads,
    frozen: bool,
}

impl HonestNode {
    fn note(&mut self, finding: &Finding) {
        self.frozen |= matches!(finding, Finding::Freeze { .. });
    }

    fn receive(&mut self, head: &Head, fork: u64, applied: u64) {
        if head.node == u32::from(self.node) {
            return;
        }
        let history = self.history;
        let own_chain = |index: u64| (index <= applied).then(|| chain_value(history, fork, index));
        let finding = self.heads.record(head.clone(), own_chain);
        self.note(&finding);
    }

    fn catch_up(&mut self, fork: u64, applied: u64) {
        for index in self.heads.take_indices_to_compare(applied) {
            let finding = self.heads.compare(index, &chain_value(self.history, fork, index));
            self.note(&finding);
        }
    }

    fn outgoing_heads(&self, fork: u64, applied: u64, own_first: bool) -> Vec<Head> {
        if self.frozen {
            return Vec::new();
        }
        let mut heads: Vec<Head> = self
            .heads
            .announcements()
            .into_iter()
            .map(|announcement| announcement.head)
            .collect();
        heads.push(head(self.node, applied, self.history, fork));
        if own_first {
            heads.reverse();
        }
        heads
    }
}

/// The strategy by which a malicious node lies.
#[derive(Debug, Clone)]
enum Liar {
    /// Sends each node a head from that node's own history in every round. If `ahead` is set, also sends all nodes the
    /// same head at that index, which is too far ahead for them to compare.
    AgreesWithEach { ahead: Option<u64> },
    /// Sends each node a head from that node's own history, but gives every second node indices that the rest never
    /// receive.
    Alternates,
    /// Sends an arbitrary list of heads, each given as (recipient, round, history).
    Arbitrary(Vec<(usize, u64, u8)>),
}

#[derive(Debug, Clone)]
struct Scenario {
    n: u16,
    /// The history of each honest node.
    honest: Vec<u8>,
    liars: Vec<Liar>,
    fork: u64,
    /// The number of initial rounds, in which messages can be lost.
    lossy_rounds: u64,
    /// The number of rounds after the lossy ones, in which no message between honest nodes is lost.
    reliable_rounds: u64,
    /// The lost messages, each as (sender, recipient, round).
    lost: BTreeSet<(usize, usize, u64)>,
    own_first: bool,
}

const LOSSY_ROUNDS_MAX: u64 = 6;

fn liar(honest: usize) -> impl Strategy<Value = Liar> {
    let history = prop_oneof![Just(A), Just(B), Just(FORGED)];
    let ahead = prop_oneof![
        Just(None),
        Just(Some(u64::MAX)),
        (LOSSY_ROUNDS_MAX + 3..20).prop_map(Some)
    ];
    prop_oneof![
        2 => ahead.prop_map(|ahead| Liar::AgreesWithEach { ahead }),
        1 => Just(Liar::Alternates),
        1 => proptest::collection::vec((0..honest, 1..=LOSSY_ROUNDS_MAX + 2, history), 0..30).prop_map(Liar::Arbitrary),
    ]
}

fn scenarios() -> impl Strategy<Value = Scenario> {
    let sizes = prop_oneof![Just(3_u16), Just(5), Just(7)];
    let honest = sizes.prop_flat_map(|n| (Just(n), n / 2 + 1..=n));
    honest.prop_flat_map(|(n, honest)| {
        let (honest, liars) = (usize::from(honest), usize::from(n - honest));
        let all_links = (0..honest).flat_map(|from| (0..honest).map(move |to| (from, to)));
        let all_messages: BTreeSet<(usize, usize, u64)> = all_links
            .flat_map(|(from, to)| (1..=LOSSY_ROUNDS_MAX).map(move |round| (from, to, round)))
            .collect();
        let lost = prop_oneof![
            Just(all_messages),
            proptest::collection::btree_set((0..honest, 0..honest, 1..=LOSSY_ROUNDS_MAX), 0..60),
        ];
        let histories = proptest::collection::vec(prop_oneof![Just(A), Just(B)], honest);
        let liars = proptest::collection::vec(liar(honest), liars);
        let rounds = (0..=LOSSY_ROUNDS_MAX, 1..=2_u64, 1..5_u64);
        (histories, liars, rounds, lost, any::<bool>()).prop_map(
            move |(honest, liars, (lossy_rounds, reliable_rounds, fork), lost, own_first)| Scenario {
                n,
                honest,
                liars,
                fork,
                lossy_rounds,
                reliable_rounds,
                lost,
                own_first,
            },
        )
    })
}

impl Scenario {
    /// Returns the heads that the malicious nodes send to the node `to` in `round`.
    fn lies(&self, to: &HonestNode, place: usize, round: u64) -> Vec<Head> {
        let mut lies = Vec::new();
        for (node, liar) in (self.honest.len() as u16 + 1..).zip(&self.liars) {
            match liar {
                Liar::AgreesWithEach { ahead } => {
                    lies.push(head(node, round, to.history, self.fork));
                    lies.extend(ahead.map(|ahead| head(node, ahead, FORGED, self.fork)));
                }
                Liar::Alternates => {
                    let index = round - (round + place as u64) % 2;
                    lies.push(head(node, index, to.history, self.fork));
                }
                Liar::Arbitrary(script) => {
                    let due = script.iter().filter(|(to, when, _)| *to == place && *when == round);
                    lies.extend(due.map(|(_, _, history)| head(node, round, *history, self.fork)));
                }
            }
        }
        lies
    }

    /// Simulates all rounds, applying one entry in each, and returns the final state of the honest nodes.
    fn run(&self) -> Vec<HonestNode> {
        let t = self.n / 2 + 1;
        let mut nodes: Vec<HonestNode> = (1..)
            .zip(&self.honest)
            .map(|(node, history)| HonestNode {
                node,
                history: *history,
                heads: Heads::new(node, t),
                frozen: false,
            })
            .collect();
        for round in 1..=self.lossy_rounds + self.reliable_rounds {
            for (place, node) in nodes.iter_mut().enumerate() {
                for lie in self.lies(node, place, round) {
                    node.receive(&lie, self.fork, round);
                }
                node.catch_up(self.fork, round);
            }
            let sent: Vec<Vec<Head>> = nodes
                .iter()
                .map(|node| node.outgoing_heads(self.fork, round, self.own_first))
                .collect();
            for (to, node) in nodes.iter_mut().enumerate() {
                for (from, heads) in sent.iter().enumerate() {
                    let lost = round <= self.lossy_rounds && self.lost.contains(&(from, to, round));
                    if from != to && !lost {
                        heads.iter().for_each(|head| node.receive(head, self.fork, round));
                    }
                }
                node.catch_up(self.fork, round);
            }
        }
        nodes
    }

    /// Returns whether the histories differ by the last round.
    fn diverges(&self) -> bool {
        self.lossy_rounds + self.reliable_rounds >= self.fork
    }
}

fn any_continues(nodes: &[HonestNode], history: u8) -> bool {
    nodes.iter().any(|node| node.history == history && !node.frozen)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(10_000))]

    #[test]
    fn two_honest_nodes_that_differ_never_both_go_on(play in scenarios()) {
        let nodes = play.run();
        prop_assert!(!play.diverges() || !any_continues(&nodes, A) || !any_continues(&nodes, B));
    }

    #[test]
    fn no_honest_node_is_ever_excluded(play in scenarios()) {
        let honest = play.honest.len() as u16;
        for node in play.run() {
            prop_assert!(node.heads.excluded().all(|excluded| excluded > honest));
        }
    }

    #[test]
    fn nodes_that_agree_all_go_on_where_none_is_malicious(mut play in scenarios()) {
        play.honest = vec![A; usize::from(play.n)];
        play.liars.clear();
        let nodes = play.run();
        prop_assert!(nodes.iter().all(|node| !node.frozen && node.heads.excluded().next().is_none()));
    }
}

/// Shows that the property can fail: before the network heals, nodes on both histories continue if a liar agrees with
/// each.
#[test]
fn without_each_other_s_heads_both_go_on() {
    let scenario = Scenario {
        n: 3,
        honest: vec![A, B],
        liars: vec![Liar::AgreesWithEach { ahead: None }],
        fork: 1,
        lossy_rounds: 5,
        reliable_rounds: 0,
        lost: (1..=5).flat_map(|round| [(0, 1, round), (1, 0, round)]).collect(),
        own_first: false,
    };
    let nodes = scenario.run();
    assert!(any_continues(&nodes, A) && any_continues(&nodes, B));
    let nodes = Scenario {
        reliable_rounds: 1,
        ..scenario
    }
    .run();
    assert!(!any_continues(&nodes, A) || !any_continues(&nodes, B));
}
