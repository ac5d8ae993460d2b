//! Invitations: a key that is good for joining once, and for nothing else.

use bytes::Bytes;
use symbolon_state::query;
use symbolon_state::testing::{Author, World};
use symbolon_wire::Code;
use symbolon_wire::v1::{self, command_body::Payload};

/// An invitation for a machine that the policies would let do everything.
fn invited(world: &mut World) -> Author {
    assert_eq!(world.set_policies("permit(principal, action, resource);").code, 0);
    let invitation = world.stranger();
    let register = world.registration(&invitation, "web-1");
    let invite = v1::InvitePrincipal {
        until_ms: world.log_time_ms() + 3_600_000,
        register: Some(register),
    };
    assert_eq!(world.by_operators(Payload::Invite(invite)).code, 0);
    invitation
}

fn join(world: &mut World, invitation: &Author, own: &Author) -> v1::Outcome {
    let join = v1::JoinPrincipal {
        key: Bytes::copy_from_slice(own.key.verifying_key().spki()),
    };
    let command = world.command(Payload::Join(join), &[invitation]);
    world.submit(&command)
}

fn lives(world: &World, of: &Author) -> bool {
    query::principal_by_key(&world.records, &of.fingerprint(), world.log_time_ms())
        .unwrap()
        .is_some()
}

#[test]
fn an_invitation_is_good_for_joining_alone() {
    let mut world = World::new(1, 3, 1);
    let mut invitation = invited(&mut world);
    assert!(!lives(&world, &invitation));
    let open = world.open_session(&mut invitation);
    let command = world.command(Payload::Session(open), &[&invitation]);
    assert_eq!(world.submit(&command).code, Code::UnknownKey as u32);

    let own = world.stranger();
    assert_eq!(join(&mut world, &invitation, &own).code, 0);
    let joined = query::principal_by_key(&world.records, &own.fingerprint(), world.log_time_ms()).unwrap();
    assert_eq!(joined.unwrap().id, invitation.id);
}

#[test]
fn of_many_who_use_one_invitation_one_joins() {
    let mut world = World::new(1, 3, 1);
    let invitation = invited(&mut world);
    let machines: Vec<Author> = (0..1000).map(|_| world.stranger()).collect();
    // All of them were signed before the first was applied.
    let tries: Vec<v1::Command> = machines
        .iter()
        .map(|own| {
            let key = Bytes::copy_from_slice(own.key.verifying_key().spki());
            world.command(Payload::Join(v1::JoinPrincipal { key }), &[&invitation])
        })
        .collect();
    let outcomes: Vec<u32> = tries.iter().map(|command| world.submit(command).code).collect();
    assert_eq!(outcomes.iter().filter(|code| **code == 0).count(), 1);
    assert!(outcomes[1..].iter().all(|code| *code == Code::UnknownKey as u32));
    assert_eq!(machines.iter().filter(|own| lives(&world, own)).count(), 1);
}

#[test]
fn an_invitation_ends_with_its_time_and_with_its_withdrawal() {
    let mut world = World::new(1, 3, 1);
    let late = invited(&mut world);
    world.tick_all(world.log_time_ms() + 3_600_000);
    let own = world.stranger();
    let refused = join(&mut world, &late, &own);
    assert_eq!(refused.code, Code::UnknownKey as u32);
    assert!(refused.message.contains("has expired"), "{}", refused.message);

    let remove = v1::RemovePrincipal {
        id: Bytes::copy_from_slice(late.id.bytes()),
    };
    assert_eq!(world.by_operators(Payload::Remove(remove)).code, 0);
    let withdrawn = invited(&mut world);
    let suspend = v1::SuspendPrincipal {
        id: Bytes::copy_from_slice(withdrawn.id.bytes()),
    };
    world.by_operators(Payload::Suspend(suspend));
    assert_eq!(join(&mut world, &withdrawn, &own).code, Code::UnknownKey as u32);
}

#[test]
fn each_seeded_bug_is_found_by_its_test_here() {
    symbolon_sabotage::caught_in(file!());
}
