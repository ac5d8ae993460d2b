//! Operators: those in force before a change sign it.

use std::sync::Arc;

use symbolon_crypto::provider::Portable;
use symbolon_state::testing::{Author, World};
use symbolon_state::{Effect, Machine, levels, operators, query};
use symbolon_wire::Code;
use symbolon_wire::operators::{BadChange, Operators};
use symbolon_wire::roster::Operator;
use symbolon_wire::v1::{self, command_body::Payload};

fn entry(author: &Author, name: &str) -> Operator {
    Operator {
        id: author.id,
        key: author.key.verifying_key().clone(),
        name: format!("spiffe://test/{name}"),
    }
}

/// Replaces the second operator with `new`.
fn replacement(world: &World, new: &Author) -> Payload {
    let now = world.machine.operators();
    let mut next = Operators::clone(now);
    next.list[1] = entry(new, "eve");
    Payload::SetOperators(now.change_to(&next))
}

fn no_policies(world: &World) -> Payload {
    Payload::Policies(v1::SetPolicies {
        previous: world.machine.policy_version(),
        sources: Vec::new(),
    })
}

#[test]
fn a_replaced_operators_signature_is_refused() {
    let mut world = World::new(31, 3, 2);
    let eve = world.stranger();
    let old = std::mem::take(&mut world.operators);
    let payload = replacement(&world, &eve);
    let one = world.command(payload.clone(), &[&old[0]]);
    assert_eq!(world.submit(&one).code, Code::TooFewSignatures as u32);
    let with_the_new_one = world.command(payload.clone(), &[&old[0], &eve]);
    assert_eq!(world.submit(&with_the_new_one).code, Code::BadSignature as u32);
    let both = world.command(payload.clone(), &[&old[0], &old[1]]);
    assert_eq!(world.submit(&both).code, 0);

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
    let mut world = World::new(32, 3, 2);
    let (eve, bob) = (world.stranger(), world.stranger());
    let mut payload = replacement(&world, &eve);
    assert_eq!(world.by_operators(payload).code, 0);
    world.operators[1] = eve;
    payload = replacement(&world, &bob);
    if let Payload::SetOperators(set) = &mut payload {
        set.operators[1].name = "spiffe://test/bob".to_owned();
        set.operators_needed = 1;
    }
    assert_eq!(world.by_operators(payload).code, 0);

    let in_force = world.machine.operators();
    assert_eq!(
        (in_force.needed, in_force.list[1].name.as_str()),
        (1, "spiffe://test/bob")
    );
    let loaded = Machine::load(&world.records, Arc::clone(&world.epochs), Arc::new(Portable)).unwrap();
    assert_eq!(loaded.operators(), in_force);
    let mut changes = operators::changes(&world.records).unwrap();
    assert_eq!(
        Operators::follow(&world.roster, &changes, &Portable).as_ref(),
        Ok(&**in_force)
    );
    let incomplete = Operators::follow(&world.roster, &changes[1..], &Portable);
    assert!(incomplete.is_err(), "one is left out");
    changes[1].signatures.pop();
    let refused = Operators::follow(&world.roster, &changes, &Portable);
    assert_eq!(refused, Err(BadChange::Signatures { found: 1, needed: 2 }));
}

#[test]
fn a_name_or_key_that_was_used_makes_no_operator() {
    let mut world = World::new(33, 3, 2);
    let agent = world.agent("agent");
    let before = world.records.clone();
    for (author, name) in [(&agent, "eve"), (&world.stranger(), "agent")] {
        let now = Arc::clone(world.machine.operators());
        let mut next = Operators::clone(&now);
        next.list.push(entry(author, name));
        let refused = world.by_operators(Payload::SetOperators(now.change_to(&next)));
        assert_eq!(refused.code, Code::Exists as u32, "{}", refused.message);
        assert_eq!(world.machine.operators(), &now);
    }
    assert_eq!(
        operators::changes(&before).unwrap(),
        operators::changes(&world.records).unwrap()
    );
}

#[test]
fn operators_stay_until_all_nodes_builds_can_change_them() {
    let mut world = World::at_first_level(34, 3, 2);
    world.raise_level(levels::OPERATORS - 1);
    let eve = world.stranger();
    let payload = replacement(&world, &eve);
    let before = world.records.clone();
    assert_eq!(world.by_operators(payload.clone()).code, Code::UnknownVersion as u32);
    assert!(world.records == before);
    assert_eq!(
        world.raise_level(levels::OPERATORS).effects,
        [Effect::FeatureLevel {
            level: levels::OPERATORS
        }]
    );
    assert_eq!(world.by_operators(payload).code, 0);
}
