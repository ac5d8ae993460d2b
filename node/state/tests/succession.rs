//! Nodes are replaced: who must sign, from when on the new roster counts, and what stays with whom.

use symbolon_crypto::provider::Portable;
use symbolon_state::testing::{NodeKeys, World};
use symbolon_state::{Effect, Kind, Machine, query};
use symbolon_wire::{Code, Message, v1};

const PATH: &str = "prod/stripe/key";

/// Three nodes, and a version that only nodes 1 and 2 have confirmed.
struct Scene {
    world: World,
    joining: NodeKeys,
    dealt_at: u64,
}

impl Scene {
    fn new() -> Self {
        let mut world = World::new(7, 3, 2);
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
            joining,
            dealt_at,
        }
    }

    fn propose(&mut self, step: &v1::RosterStep) -> symbolon_state::Applied {
        self.world.apply(Kind::Successor.number(), step.encode_to_vec().into())
    }

    /// Has operators replace node 3 by node 4, in this region.
    fn replace(&mut self, region: &str) -> symbolon_state::Applied {
        let entry = self.joining.entry(4, region);
        let step = self.world.successor(&[3], vec![entry]);
        self.propose(&step)
    }

    fn sign(&mut self, node: u16) -> Vec<Effect> {
        let identity = match node {
            4 => &self.joining.identity,
            node => &self.world.nodes[usize::from(node) - 1].identity,
        };
        let signed = self.world.successor_signed(node, identity).encode_to_vec();
        self.world.apply(Kind::SuccessorSigned.number(), signed.into()).effects
    }
}

fn confirm(world: &mut World, position: usize, index: u64) {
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
    let mut scene = Scene::new();
    let applied = scene.replace("region-3");
    assert_eq!(applied.effects, [Effect::Successor]);
    let by_another = scene.world.successor_signed(1, &scene.joining.identity).encode_to_vec();
    let applied = scene.world.apply(Kind::SuccessorSigned.number(), by_another.into());
    assert_eq!(applied.effects, [], "this is not the key of node 1");
    assert_eq!(scene.sign(1), [Effect::Successor]);
    assert_eq!(scene.sign(1), [], "once is enough");
    assert_eq!(scene.sign(4), [Effect::Successor]);
    let machine = &scene.world.machine;
    assert_eq!(machine.successor().unwrap().unsigned(), [2]);
    assert_eq!(machine.epochs().newest().roster.version, 0);
    assert_eq!(scene.sign(2), [Effect::Lost { node: 3 }, Effect::Succeeded]);
    let machine = &scene.world.machine;
    assert!(machine.successor().is_none());
    let epochs = machine.epochs();
    assert_eq!(epochs.newest().roster.indices(), [1, 2, 4]);
    assert_eq!((epochs.seats().seat(4), epochs.seats().seat(3)), (Some(3), Some(3)));
    assert_eq!(
        Vec::from_iter(machine.boots().keys().copied()),
        [1, 2],
        "node 4 boots next"
    );

    // A node that starts later reads all of it from its records.
    let begun = std::sync::Arc::clone(&scene.world.epochs);
    let loaded = Machine::load(&scene.world.records, begun, std::sync::Arc::new(Portable)).unwrap();
    assert_eq!(loaded.epochs().newest().roster.hash, epochs.newest().roster.hash);
    assert_eq!(loaded.lost(), machine.lost());
}

#[test]
fn a_node_confirms_in_the_place_of_the_one_whose_seat_it_took() {
    let mut scene = Scene::new();
    scene.replace("region-3");
    for node in [1, 2, 4] {
        scene.sign(node);
    }
    let Scene {
        mut world,
        joining,
        dealt_at,
    } = scene;
    world.roster = std::sync::Arc::clone(&world.machine.epochs().newest().roster);
    world.nodes[2] = joining;
    assert!(matches!(*world.boot(2).effects, [Effect::Booted { node: 4, .. }]));
    let open = |world: &World| {
        query::unconfirmed(&world.records, |_| Some(2), None, 9)
            .unwrap()
            .0
            .len()
    };
    assert_eq!(open(&world), 1);
    confirm(&mut world, 2, dealt_at);
    assert_eq!(open(&world), 0);
}

#[test]
fn rosters_that_would_endanger_values_or_bring_back_a_lost_node_are_refused() {
    let refused = |make: &dyn Fn(&mut Scene) -> v1::RosterStep, why: &str| {
        let mut scene = Scene::new();
        let step = make(&mut scene);
        let lost = scene.world.machine.lost().clone();
        let outcome = scene.propose(&step).outcome;
        assert!(outcome.message.contains(why), "{why}: {outcome:?}");
        assert_eq!(*scene.world.machine.lost(), lost);
    };
    refused(
        &|scene| {
            let entry = scene.joining.entry(4, "region-3");
            let mut step = scene.world.successor(&[3], vec![entry]);
            step.roster.as_mut().unwrap().operators.pop();
            step
        },
        "1 of 2 operators",
    );
    refused(
        &|scene| {
            let mut entries = vec![scene.joining.entry(4, "region-2")];
            entries.push(NodeKeys::new(&mut scene.world.rng).entry(5, "region-3"));
            scene.world.successor(&[2, 3], entries)
        },
        "1 nodes stay; 2 must",
    );
    refused(
        &|scene| {
            let entry = scene.joining.entry(4, "region-3");
            let step = scene.world.successor(&[3], vec![entry]);
            scene.propose(&step);
            scene.sign(1);
            scene.sign(2);
            scene.world.now_ms += 2;
            let node = scene.world.roster.node(3).unwrap().to_message();
            scene.world.successor(&[3], vec![node])
        },
        "node 3 is lost",
    );
    refused(
        &|scene| {
            let entry = scene.joining.entry(4, "region-3");
            let first = scene.world.successor(&[3], vec![entry]);
            scene.world.now_ms += 2;
            let other = NodeKeys::new(&mut scene.world.rng).entry(5, "region-3");
            let second = scene.world.successor(&[3], vec![other]);
            assert_eq!(scene.propose(&second).outcome.code, 0);
            first
        },
        "a later roster waits",
    );
}

#[test]
fn a_working_node_is_not_given_up_while_a_staying_node_is_dead() {
    // Node 3 is dead, and operators replace node 2 by mistake.
    let mut scene = Scene::new();
    let entry = scene.joining.entry(4, "region-2");
    let mistake = scene.world.successor(&[2], vec![entry]);
    scene.propose(&mistake);
    scene.sign(1);
    scene.sign(4);
    assert!(scene.world.machine.lost().is_empty());

    scene.world.now_ms += 2;
    assert_eq!(scene.replace("region-3").outcome.code, 0);
    scene.sign(1);
    assert_eq!(scene.sign(2), [Effect::Lost { node: 3 }, Effect::Successor]);
    assert_eq!(scene.sign(4), [Effect::Succeeded]);
}

#[test]
fn a_roster_with_a_node_that_was_lost_after_it_signed_never_comes_into_force() {
    let mut scene = Scene::new();
    assert_eq!(scene.replace("region-3").outcome.code, 0);
    scene.sign(1);
    let lose = v1::command_body::Payload::LoseNode(v1::LoseNode { node: 1, last: None });
    assert_eq!(scene.world.by_operators(lose).code, 0);
    assert_eq!([scene.sign(2), scene.sign(4)], [[], []]);
}

#[test]
fn at_earlier_levels_a_leaving_node_is_lost_immediately_as_in_released_builds() {
    let mut world = World::at_first_level(7, 3, 1);
    world.raise_level(symbolon_state::levels::SAFE_REPLACEMENT - 1);
    let joining = NodeKeys::new(&mut world.rng).entry(4, "region-3");
    let step = world.successor(&[3], vec![joining]);
    let applied = world.apply(Kind::Successor.number(), step.encode_to_vec().into());
    assert_eq!(applied.effects, [Effect::Lost { node: 3 }, Effect::Successor]);
}

#[test]
fn no_region_ever_holds_more_fragments_than_one_that_burns_may() {
    let mut scene = Scene::new();
    assert_eq!(scene.replace("region-4").outcome.code, 0);
    for node in [1, 2, 4] {
        scene.sign(node);
    }
    // Region 3 still has the old disk of node 3.
    scene.world.now_ms += 2;
    let entry = NodeKeys::new(&mut scene.world.rng).entry(5, "region-3");
    let step = scene.world.successor(&[1], vec![entry]);
    let outcome = scene.propose(&step).outcome;
    assert_eq!(outcome.code, Code::Conflict as u32);
    assert!(outcome.message.contains("region region-3"), "{}", outcome.message);
}

#[test]
fn below_its_feature_level_nothing_changes() {
    let mut world = World::at_first_level(7, 3, 1);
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
