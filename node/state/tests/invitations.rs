//! Tests invitations. An invitation's key can be used once to join, and for nothing else.

use bytes::Bytes;
use symbolon_state::query;
use symbolon_state::testing::{Author, TestCluster};
use symbolon_wire::Code;
use symbolon_wire::v1::{self, command_body::Payload};

/// Creates an invitation for a machine, under a policy that permits everything.
fn create_invitation(world: &mut TestCluster) -> Author {
    assert_eq!(world.set_policies("permit(principal, action, resource);").code, 0);
    let invitation = world.unregistered_author();
    let register = world.registration(&invitation, "web-1");
    let invite = v1::InvitePrincipal {
        until_ms: world.log_time_ms() + 3_600_000,
        register: Some(register),
    };
    assert_eq!(world.submit_as_operators(Payload::Invite(invite)).code, 0);
    invitation
}

fn join(world: &mut TestCluster, invitation: &Author, machine: &Author) -> v1::Outcome {
    let join = v1::JoinPrincipal {
        key: Bytes::copy_from_slice(machine.key.verifying_key().spki()),
    };
    let command = world.command(Payload::Join(join), &[invitation]);
    world.submit(&command)
}

fn is_active(world: &TestCluster, author: &Author) -> bool {
    query::principal_by_key(&world.records, &author.fingerprint(), world.log_time_ms())
        .unwrap()
        .is_some()
}

#[test]
fn an_invitation_is_good_for_joining_alone() {
    let mut world = TestCluster::new(1, 3, 1);
    let mut invitation = create_invitation(&mut world);
    assert!(!is_active(&world, &invitation));
    let open = world.open_session(&mut invitation);
    let command = world.command(Payload::Session(open), &[&invitation]);
    assert_eq!(world.submit(&command).code, Code::UnknownKey as u32);

    let machine = world.unregistered_author();
    assert_eq!(join(&mut world, &invitation, &machine).code, 0);
    let joined = query::principal_by_key(&world.records, &machine.fingerprint(), world.log_time_ms()).unwrap();
    assert_eq!(joined.unwrap().id, invitation.id);
}

#[test]
fn of_many_who_use_one_invitation_one_joins() {
    let mut world = TestCluster::new(1, 3, 1);
    let invitation = create_invitation(&mut world);
    let machines: Vec<Author> = (0..1000).map(|_| world.unregistered_author()).collect();
    // All attempts are signed before the first one is applied.
    let attempts: Vec<v1::Command> = machines
        .iter()
        .map(|machine| {
            let key = Bytes::copy_from_slice(machine.key.verifying_key().spki());
            world.command(Payload::Join(v1::JoinPrincipal { key }), &[&invitation])
        })
        .collect();
    let outcomes: Vec<u32> = attempts.iter().map(|command| world.submit(command).code).collect();
    assert_eq!(outcomes.iter().filter(|code| **code == 0).count(), 1);
    assert!(outcomes[1..].iter().all(|code| *code == Code::UnknownKey as u32));
    assert_eq!(machines.iter().filter(|machine| is_active(&world, machine)).count(), 1);
}

#[test]
fn an_invitation_ends_with_its_time_and_with_its_withdrawal() {
    let mut world = TestCluster::new(1, 3, 1);
    let expired = create_invitation(&mut world);
    world.tick_all(world.log_time_ms() + 3_600_000);
    let machine = world.unregistered_author();
    let outcome = join(&mut world, &expired, &machine);
    assert_eq!(outcome.code, Code::UnknownKey as u32);
    assert!(outcome.message.contains("has expired"), "{}", outcome.message);

    let remove = v1::RemovePrincipal {
        id: Bytes::copy_from_slice(expired.id.bytes()),
    };
    assert_eq!(world.submit_as_operators(Payload::Remove(remove)).code, 0);
    let withdrawn = create_invitation(&mut world);
    let suspend = v1::SuspendPrincipal {
        id: Bytes::copy_from_slice(withdrawn.id.bytes()),
    };
    world.submit_as_operators(Payload::Suspend(suspend));
    assert_eq!(join(&mut world, &withdrawn, &machine).code, Code::UnknownKey as u32);
}

#[test]
fn each_seeded_bug_is_found_by_its_test_here() {
    symbolon_sabotage::caught_in(file!());
}
