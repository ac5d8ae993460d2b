//! Tests feature levels: a command has no effect on any node until the builds of all nodes support it.

use symbolon_state::testing::TestCluster;
use symbolon_state::{Effect, Fault, Machine, Records, levels};
use symbolon_wire::limits::COMMAND_BYTES_MAX_LEVEL_1;
use symbolon_wire::v1::{ClockReading, LoseNode, command_body::Payload};
use symbolon_wire::{Code, FEATURE_LEVEL, Message};

const PATH: &str = "prod/large";

fn permit_all(world: &mut TestCluster) {
    assert_eq!(world.set_policies("permit(principal, action, resource);").code, 0);
}

fn boot_with_level(world: &mut TestCluster, position: usize, level: u32) {
    world.nodes[position].boots += 1;
    let mut statement = world.boot_statement(position);
    let signer = world.signer(position);
    statement.feature_level = level;
    let signature = world.nodes[position].signing.sign(&signer.feature(level));
    statement.feature_signature = signature.to_vec().into();
    world.apply(
        symbolon_state::Kind::BootKeys.number(),
        statement.encode_to_vec().into(),
    );
}

#[test]
fn a_large_value_is_refused_without_a_trace_until_the_level_rises_and_taken_then() {
    let mut world = TestCluster::at_first_level(1, 3, 1);
    permit_all(&mut world);
    let mut author = world.agent("author");
    let secret = world.secret_id();
    let put = world.put(&mut author, PATH, secret, 1, &vec![7; 512 * 1024]);
    let command = world.put_command(&author, &put);
    assert!(command.encoded_len() > COMMAND_BYTES_MAX_LEVEL_1);
    let before = world.records.clone();
    let outcome = world.submit(&command);
    assert_eq!(outcome.code, Code::UnknownVersion as u32, "{}", outcome.message);
    assert!(outcome.message.contains("feature level 2"), "{}", outcome.message);
    assert!(
        world.records == before,
        "an older build that does not know the command records nothing either"
    );

    assert_eq!(world.raise_level(2).effects, [Effect::FeatureLevel { level: 2 }]);
    assert_eq!(world.submit(&command).version, 1);
}

#[test]
fn the_level_stays_while_one_nodes_build_does_not_know_it() {
    let mut world = TestCluster::at_first_level(2, 3, 1);
    boot_with_level(&mut world, 1, 1);
    assert_eq!(world.raise_level(2).effects, []);
    assert_eq!(world.machine.level(), 1);
    boot_with_level(&mut world, 1, 2);
    world.raise_level(2);
    assert_eq!(world.machine.level(), 2);
}

#[test]
fn a_build_that_does_not_know_a_level_stops_at_the_entry_that_raises_it_and_loads_no_state_of_it() {
    let mut world = TestCluster::new(5, 3, 1);
    let newer_level = FEATURE_LEVEL + 1;
    for position in 0..3 {
        boot_with_level(&mut world, position, newer_level);
    }
    let raise = symbolon_wire::v1::FeatureLevel { level: newer_level }.encode_to_vec();
    let result = world.try_apply(symbolon_state::Kind::FeatureLevel.number(), raise.into());
    let fault = Fault::NewerLevel {
        in_force: newer_level,
        known: FEATURE_LEVEL,
    };
    assert_eq!(result.unwrap_err(), fault);

    let level = symbolon_state::records::Level { level: newer_level }.encode_to_vec();
    world.records.put(symbolon_state::keys::level(), level.into());
    let provider = std::sync::Arc::new(symbolon_crypto::provider::Portable);
    let loaded = Machine::load(&world.records, world.epochs.clone(), provider);
    assert_eq!(loaded.err(), Some(fault));
}

#[test]
fn the_level_is_kept_over_a_restart() {
    let world = TestCluster::new(3, 3, 1);
    let provider = std::sync::Arc::new(symbolon_crypto::provider::Portable);
    let loaded = Machine::load(&world.records, world.epochs.clone(), provider).unwrap();
    assert_eq!(loaded.level(), symbolon_wire::FEATURE_LEVEL);
}

fn lose_node(node: u32) -> Payload {
    Payload::LoseNode(LoseNode { node, last: None })
}

/// Builds the command that declares `node` lost, and names the given clock reading as the node's last.
fn lose_node_since(node: u32, (boot_counter, sequence): (u64, u64)) -> Payload {
    let last = ClockReading {
        node,
        boot_counter,
        sequence,
    };
    Payload::LoseNode(LoseNode { node, last: Some(last) })
}

#[test]
fn a_node_that_has_taken_part_since_the_command_was_made_is_not_lost() {
    let mut world = TestCluster::new(8, 3, 2);
    world.tick_all(world.now_ms + 1_000);
    let last = (1, 1);
    world.tick_all(world.now_ms + 1_000);
    let outcome = world.submit_as_operators(lose_node_since(3, last));
    assert_eq!(outcome.code, Code::Conflict as u32);
    assert!(outcome.message.contains("has taken part since"), "{}", outcome.message);
    assert_eq!(world.submit_as_operators(lose_node_since(3, (1, 2))).code, 0);
}

#[test]
fn below_its_level_a_command_that_names_the_last_reading_is_refused_without_a_trace() {
    let mut world = TestCluster::at_first_level(8, 3, 2);
    world.raise_level(levels::LOST_SINCE - 1);
    let before = world.records.clone();
    let outcome = world.submit_as_operators(lose_node_since(3, (1, 1)));
    assert_eq!(outcome.code, Code::UnknownVersion as u32, "{}", outcome.message);
    assert!(
        world.records == before,
        "earlier builds do not know the field, and record nothing"
    );
}

#[test]
fn a_lost_node_with_an_old_build_no_longer_holds_back_the_level() {
    let mut world = TestCluster::at_first_level(6, 3, 2);
    world.raise_level(4);
    boot_with_level(&mut world, 1, 4);
    boot_with_level(&mut world, 2, 4);
    let before = world.records.clone();
    let outcome = world.submit_as_operators(lose_node(3));
    assert_eq!(outcome.code, Code::UnknownVersion as u32);
    assert!(outcome.message.contains("node 2"), "{}", outcome.message);
    assert!(
        world.records == before,
        "node 2, which does not know the command, records nothing either"
    );

    boot_with_level(&mut world, 1, 5);
    assert_eq!(world.submit_as_operators(lose_node(3)).code, 0);
    assert_eq!(world.machine.level(), 5);
    boot_with_level(&mut world, 2, 5);
    assert_eq!(world.machine.boots()[&3].feature_level, 4, "its boots no longer count");
    for (node, reason) in [(3, "before"), (2, "and would have 1"), (9, "no node 9")] {
        let outcome = world.submit_as_operators(lose_node(node));
        assert_eq!(outcome.code, Code::Conflict as u32);
        assert!(outcome.message.contains(reason), "{}", outcome.message);
    }
    let provider = std::sync::Arc::new(symbolon_crypto::provider::Portable);
    let loaded = Machine::load(&world.records, world.epochs.clone(), provider).unwrap();
    assert!(loaded.lost().iter().eq(&[3]), "it stays lost over a restart");
}

#[test]
fn each_seeded_bug_is_found_by_its_test_here() {
    symbolon_sabotage::caught_in(file!());
}
