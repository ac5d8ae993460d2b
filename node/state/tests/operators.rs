//! Tests changes to the set of operators. The operators who are active before a change must sign it.

use std::sync::Arc;

use symbolon_crypto::provider::Portable;
use symbolon_state::testing::{Author, TestCluster};
use symbolon_state::{Effect, Machine, levels, operators, query};
use symbolon_wire::Code;
use symbolon_wire::operators::{BadChange, Operators};
use symbolon_wire::roster::Operator;
use symbolon_wire::v1::{self, command_body::Payload};

fn operator_entry(author: &Author, name: &str) -> Operator {
    Operator {
        id: author.id,
        key: author.key.verifying_key().clone(),
        name: format!("spiffe://test/{name}"),
    }
}

/// Builds the payload that replaces the second operator with `new`.
fn replacement(world: &TestCluster, new: &Author) -> Payload {
    let current = world.machine.operators();
    let mut next = Operators::clone(current);
    next.list[1] = operator_entry(new, "eve");
    Payload::SetOperators(current.change_to(&next))
}

fn no_policies(world: &TestCluster) -> Payload {
    Payload::Policies(v1::SetPolicies {
        previous: world.machine.policy_version(),
        sources: Vec::new(),
    })
}

#[test]
fn a_replaced_operators_signature_is_refused() {
    let mut world = TestCluster::new(31, 3, 2);
    let eve = world.unregistered_author();
    let old = std::mem::take(&mut world.operators);
    let payload = replacement(&world, &eve);
    let by_one_operator = world.command(payload.clone(), &[&old[0]]);
    assert_eq!(world.submit(&by_one_operator).code, Code::TooFewSignatures as u32);
    let with_the_new_one = world.command(payload.clone(), &[&old[0], &eve]);
    assert_eq!(world.submit(&with_the_new_one).code, Code::BadSignature as u32);
    let by_both_operators = world.command(payload.clone(), &[&old[0], &old[1]]);
    assert_eq!(world.submit(&by_both_operators).code, 0);

    let by_old = world.command(no_policies(&world), &[&old[0], &old[1]]);
    assert_eq!(world.submit(&by_old).code, Code::BadSignature as u32);
    let by_new = world.command(no_policies(&world), &[&old[0], &eve]);
    assert_eq!(world.submit(&by_new).code, 0);
    let now_ms = world.now_ms;
    assert!(
        query::principal_by_key(&world.records, &old[1].fingerprint(), now_ms)
            .unwrap()
            .is_none()
    );

    // A change that follows an older state has no effect, for example one that was signed and then held back.
    let outdated = world.command(payload, &[&old[0], &eve]);
    assert_eq!(world.submit(&outdated).code, Code::Conflict as u32);
}

#[test]
fn clients_and_restarted_nodes_follow_the_changes_from_the_roster() {
    let mut world = TestCluster::new(32, 3, 2);
    let (eve, bob) = (world.unregistered_author(), world.unregistered_author());
    let mut payload = replacement(&world, &eve);
    assert_eq!(world.submit_as_operators(payload).code, 0);
    world.operators[1] = eve;
    payload = replacement(&world, &bob);
    if let Payload::SetOperators(set) = &mut payload {
        set.operators[1].name = "spiffe://test/bob".to_owned();
        set.operators_needed = 1;
    }
    assert_eq!(world.submit_as_operators(payload).code, 0);

    let current = world.machine.operators();
    assert_eq!(
        (current.needed, current.list[1].name.as_str()),
        (1, "spiffe://test/bob")
    );
    let loaded = Machine::load(&world.records, Arc::clone(&world.epochs), Arc::new(Portable)).unwrap();
    assert_eq!(loaded.operators(), current);
    let mut changes = operators::changes(&world.records).unwrap();
    assert_eq!(
        Operators::follow(&world.roster, &changes, &Portable).as_ref(),
        Ok(&**current)
    );
    let incomplete = Operators::follow(&world.roster, &changes[1..], &Portable);
    assert!(incomplete.is_err(), "one is left out");
    changes[1].signatures.pop();
    let result = Operators::follow(&world.roster, &changes, &Portable);
    assert_eq!(result, Err(BadChange::Signatures { found: 1, needed: 2 }));
}

#[test]
fn a_name_or_key_that_was_used_makes_no_operator() {
    let mut world = TestCluster::new(33, 3, 2);
    let agent = world.agent("agent");
    let before = world.records.clone();
    for (author, name) in [(&agent, "eve"), (&world.unregistered_author(), "agent")] {
        let current = Arc::clone(world.machine.operators());
        let mut next = Operators::clone(&current);
        next.list.push(operator_entry(author, name));
        let outcome = world.submit_as_operators(Payload::SetOperators(current.change_to(&next)));
        assert_eq!(outcome.code, Code::Exists as u32, "{}", outcome.message);
        assert_eq!(world.machine.operators(), &current);
    }
    assert_eq!(
        operators::changes(&before).unwrap(),
        operators::changes(&world.records).unwrap()
    );
}

#[test]
fn operators_stay_until_all_nodes_builds_can_change_them() {
    let mut world = TestCluster::at_first_level(34, 3, 2);
    world.raise_level(levels::OPERATORS - 1);
    let eve = world.unregistered_author();
    let payload = replacement(&world, &eve);
    let before = world.records.clone();
    assert_eq!(
        world.submit_as_operators(payload.clone()).code,
        Code::UnknownVersion as u32
    );
    assert!(world.records == before);
    assert_eq!(
        world.raise_level(levels::OPERATORS).effects,
        [Effect::FeatureLevel {
            level: levels::OPERATORS
        }]
    );
    assert_eq!(world.submit_as_operators(payload).code, 0);
}
