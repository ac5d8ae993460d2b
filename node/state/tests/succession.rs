//! Tests node replacement: who must sign the new roster, when it takes effect, and which node takes over which seat.

use symbolon_crypto::provider::Portable;
use symbolon_state::testing::{NodeKeys, TestCluster};
use symbolon_state::{Effect, Kind, Machine, query};
use symbolon_wire::{Code, Message, v1};

const PATH: &str = "prod/stripe/key";

/// A cluster of three nodes, with one secret version that only nodes 1 and 2 have confirmed.
struct Fixture {
    world: TestCluster,
    new_node: NodeKeys,
    dealing_index: u64,
}

impl Fixture {
    fn new() -> Self {
        let mut world = TestCluster::new(7, 3, 2);
        world.set_policies("@id(\"all\") permit(principal, action, resource);");
        let mut agent = world.agent("writer");
        let id = world.secret_id();
        let put = world.put(&mut agent, PATH, id, 1, b"value");
        assert_eq!(world.submit_put(&agent, &put).code, 0);
        let dealt_at = world.index;
        for position in [0, 1] {
            confirm(&mut world, position, dealt_at);
        }
        let joining = NodeKeys::new(&mut world.rng);
        Self {
            world,
            new_node: joining,
            dealing_index: dealt_at,
        }
    }

    fn propose(&mut self, step: &v1::RosterStep) -> symbolon_state::Applied {
        self.world.apply(Kind::Successor.number(), step.encode_to_vec().into())
    }

    /// Makes the operators propose to replace node 3 with node 4, which is in `region`.
    fn replace(&mut self, region: &str) -> symbolon_state::Applied {
        let entry = self.new_node.entry(4, region);
        let step = self.world.successor(&[3], vec![entry]);
        self.propose(&step)
    }

    fn sign(&mut self, node: u16) -> Vec<Effect> {
        let identity = match node {
            4 => &self.new_node.identity,
            node => &self.world.nodes[usize::from(node) - 1].identity,
        };
        let signed = self.world.successor_signed(node, identity).encode_to_vec();
        self.world.apply(Kind::SuccessorSigned.number(), signed.into()).effects
    }
}

fn confirm(world: &mut TestCluster, position: usize, index: u64) {
    let chain = query::pending_chain(&world.records, index).unwrap().unwrap();
    let signer = world.signer(position);
    let signature = world.nodes[position]
        .signing
        .sign(&signer.fragment_ok(&[(index, chain)]));
    let message = v1::FragmentOk {
        node: signer.node.into(),
        boot_counter: signer.boot_counter,
        indices: vec![index],
        chains: vec![chain.to_vec().into()],
        signature: signature.to_vec().into(),
    };
    let applied = world.apply(Kind::FragmentOk.number(), message.encode_to_vec().into());
    assert_eq!(applied.effects, [Effect::Confirmed]);
}

#[test]
fn a_roster_is_in_force_once_each_of_its_nodes_has_signed() {
    let mut fixture = Fixture::new();
    let applied = fixture.replace("region-3");
    assert_eq!(applied.effects, [Effect::Successor]);
    let by_another = fixture
        .world
        .successor_signed(1, &fixture.new_node.identity)
        .encode_to_vec();
    let applied = fixture.world.apply(Kind::SuccessorSigned.number(), by_another.into());
    assert_eq!(applied.effects, [], "this is not the key of node 1");
    assert_eq!(fixture.sign(1), [Effect::Successor]);
    assert_eq!(fixture.sign(1), [], "once is enough");
    assert_eq!(fixture.sign(4), [Effect::Successor]);
    let machine = &fixture.world.machine;
    assert_eq!(machine.successor().unwrap().missing_signers(), [2]);
    assert_eq!(machine.epochs().newest().roster.version, 0);
    assert_eq!(fixture.sign(2), [Effect::Lost { node: 3 }, Effect::Succeeded]);
    let machine = &fixture.world.machine;
    assert!(machine.successor().is_none());
    let epochs = machine.epochs();
    assert_eq!(epochs.newest().roster.indices(), [1, 2, 4]);
    assert_eq!((epochs.seats().seat(4), epochs.seats().seat(3)), (Some(3), Some(3)));
    assert_eq!(
        Vec::from_iter(machine.boots().keys().copied()),
        [1, 2],
        "node 4 boots next"
    );

    // A node that starts later loads the same state from its records.
    let initial_epochs = std::sync::Arc::clone(&fixture.world.epochs);
    let loaded = Machine::load(&fixture.world.records, initial_epochs, std::sync::Arc::new(Portable)).unwrap();
    assert_eq!(loaded.epochs().newest().roster.hash, epochs.newest().roster.hash);
    assert_eq!(loaded.lost(), machine.lost());
}

#[test]
fn a_node_confirms_in_the_place_of_the_one_whose_seat_it_took() {
    let mut fixture = Fixture::new();
    fixture.replace("region-3");
    for node in [1, 2, 4] {
        fixture.sign(node);
    }
    let Fixture {
        mut world,
        new_node: joining,
        dealing_index: dealt_at,
    } = fixture;
    world.roster = std::sync::Arc::clone(&world.machine.epochs().newest().roster);
    world.nodes[2] = joining;
    assert!(matches!(*world.boot(2).effects, [Effect::Booted { node: 4, .. }]));
    let unconfirmed_count = |world: &TestCluster| {
        query::unconfirmed(&world.records, |_| Some(2), None, 9)
            .unwrap()
            .0
            .len()
    };
    assert_eq!(unconfirmed_count(&world), 1);
    confirm(&mut world, 2, dealt_at);
    assert_eq!(unconfirmed_count(&world), 0);
}

#[test]
fn rosters_that_would_endanger_values_or_bring_back_a_lost_node_are_refused() {
    let assert_refused = |make_step: &dyn Fn(&mut Fixture) -> v1::RosterStep, reason: &str| {
        let mut fixture = Fixture::new();
        let step = make_step(&mut fixture);
        let lost = fixture.world.machine.lost().clone();
        let outcome = fixture.propose(&step).outcome;
        assert!(outcome.message.contains(reason), "{reason}: {outcome:?}");
        assert_eq!(*fixture.world.machine.lost(), lost);
    };
    assert_refused(
        &|fixture| {
            let entry = fixture.new_node.entry(4, "region-3");
            let mut step = fixture.world.successor(&[3], vec![entry]);
            step.roster.as_mut().unwrap().operators.pop();
            step
        },
        "1 of 2 operators",
    );
    assert_refused(
        &|fixture| {
            let mut entries = vec![fixture.new_node.entry(4, "region-2")];
            entries.push(NodeKeys::new(&mut fixture.world.rng).entry(5, "region-3"));
            fixture.world.successor(&[2, 3], entries)
        },
        "1 nodes stay; 2 must",
    );
    assert_refused(
        &|fixture| {
            let entry = fixture.new_node.entry(4, "region-3");
            let step = fixture.world.successor(&[3], vec![entry]);
            fixture.propose(&step);
            fixture.sign(1);
            fixture.sign(2);
            fixture.world.now_ms += 2;
            let node = fixture.world.roster.node(3).unwrap().to_message();
            fixture.world.successor(&[3], vec![node])
        },
        "node 3 is lost",
    );
    assert_refused(
        &|fixture| {
            let entry = fixture.new_node.entry(4, "region-3");
            let first = fixture.world.successor(&[3], vec![entry]);
            fixture.world.now_ms += 2;
            let other = NodeKeys::new(&mut fixture.world.rng).entry(5, "region-3");
            let second = fixture.world.successor(&[3], vec![other]);
            assert_eq!(fixture.propose(&second).outcome.code, 0);
            first
        },
        "a later roster waits",
    );
}

#[test]
fn a_working_node_is_not_given_up_while_a_staying_node_is_dead() {
    // Node 3 is dead, and operators replace node 2 by mistake.
    let mut fixture = Fixture::new();
    let entry = fixture.new_node.entry(4, "region-2");
    let mistake = fixture.world.successor(&[2], vec![entry]);
    fixture.propose(&mistake);
    fixture.sign(1);
    fixture.sign(4);
    assert!(fixture.world.machine.lost().is_empty());

    fixture.world.now_ms += 2;
    assert_eq!(fixture.replace("region-3").outcome.code, 0);
    fixture.sign(1);
    assert_eq!(fixture.sign(2), [Effect::Lost { node: 3 }, Effect::Successor]);
    assert_eq!(fixture.sign(4), [Effect::Succeeded]);
}

#[test]
fn a_roster_with_a_node_that_was_lost_after_it_signed_never_comes_into_force() {
    let mut fixture = Fixture::new();
    assert_eq!(fixture.replace("region-3").outcome.code, 0);
    fixture.sign(1);
    let lose = v1::command_body::Payload::LoseNode(v1::LoseNode { node: 1, last: None });
    assert_eq!(fixture.world.submit_as_operators(lose).code, 0);
    assert_eq!([fixture.sign(2), fixture.sign(4)], [[], []]);
}

#[test]
fn at_earlier_levels_a_leaving_node_is_lost_immediately_as_in_released_builds() {
    let mut world = TestCluster::at_first_level(7, 3, 1);
    world.raise_level(symbolon_state::levels::SAFE_REPLACEMENT - 1);
    let joining = NodeKeys::new(&mut world.rng).entry(4, "region-3");
    let step = world.successor(&[3], vec![joining]);
    let applied = world.apply(Kind::Successor.number(), step.encode_to_vec().into());
    assert_eq!(applied.effects, [Effect::Lost { node: 3 }, Effect::Successor]);
}

#[test]
fn no_region_ever_holds_more_fragments_than_one_that_burns_may() {
    let mut fixture = Fixture::new();
    assert_eq!(fixture.replace("region-4").outcome.code, 0);
    for node in [1, 2, 4] {
        fixture.sign(node);
    }
    // Region 3 still has the old disk of node 3.
    fixture.world.now_ms += 2;
    let entry = NodeKeys::new(&mut fixture.world.rng).entry(5, "region-3");
    let step = fixture.world.successor(&[1], vec![entry]);
    let outcome = fixture.propose(&step).outcome;
    assert_eq!(outcome.code, Code::Conflict as u32);
    assert!(outcome.message.contains("region region-3"), "{}", outcome.message);
}

#[test]
fn below_its_feature_level_nothing_changes() {
    let mut world = TestCluster::at_first_level(7, 3, 1);
    let joining = NodeKeys::new(&mut world.rng).entry(4, "region-3");
    let step = world.successor(&[3], vec![joining]);
    let applied = world.apply(Kind::Successor.number(), step.encode_to_vec().into());
    assert_eq!(
        (applied.outcome.code, applied.effects.len()),
        (Code::UnknownVersion as u32, 0)
    );
}

#[test]
fn each_seeded_bug_is_found_by_its_test_here() {
    symbolon_sabotage::caught_in(file!());
}
