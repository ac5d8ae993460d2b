//! Platforms whose tokens let jobs in, and the nodes' agreement on their keys.

use bytes::Bytes;
use symbolon_state::entry::Kind;
use symbolon_state::issuers::{Issuer, issuer};
use symbolon_state::testing::World;
use symbolon_state::{Effect, levels};
use symbolon_wire::v1::{self, command_body::Payload};
use symbolon_wire::{Code, Message};

fn github(previous: u64) -> v1::SetIssuer {
    v1::SetIssuer {
        id: Bytes::from_static(&[7; 16]),
        previous,
        name: "github".to_owned(),
        url: "https://token.actions.githubusercontent.com".to_owned(),
        fetched: true,
        who: vec!["repository_id".to_owned()],
        ..v1::SetIssuer::default()
    }
}

fn key(id: &str) -> v1::IssuerKey {
    v1::IssuerKey {
        id: id.to_owned(),
        jwk: "{}".to_owned(),
    }
}

fn set(world: &mut World, issuer: v1::SetIssuer) -> v1::Outcome {
    world.by_operators(Payload::SetIssuer(issuer))
}

/// The node at `position` reports these keys.
fn report(world: &mut World, position: usize, revision: u64, keys: &[&str]) -> Vec<Effect> {
    let signer = world.signer(position);
    let keys: Vec<v1::IssuerKey> = keys.iter().map(|id| key(id)).collect();
    let signed = world.nodes[position]
        .signing
        .sign(&signer.issuer_keys(&[7; 16], revision, &keys));
    let message = v1::IssuerKeys {
        node: signer.node.into(),
        boot_counter: signer.boot_counter,
        issuer: Bytes::from_static(&[7; 16]),
        revision,
        keys,
        signature: Bytes::copy_from_slice(&signed),
    };
    world
        .apply(Kind::IssuerKeys.number(), message.encode_to_vec().into())
        .effects
}

fn now(world: &World) -> Issuer {
    issuer(&world.records, &[7; 16]).unwrap().unwrap()
}

#[test]
fn a_key_counts_while_enough_nodes_see_it() {
    let mut world = World::new(1, 3, 1);
    assert_eq!(set(&mut world, github(0)).version, 1);
    assert_eq!(report(&mut world, 0, 1, &["a"]), [Effect::IssuerKeys]);
    assert!(!now(&world).trusts(&key("a"), 2), "one node may invent a key");
    // The nodes look at different moments of a rotation.
    report(&mut world, 1, 1, &["a", "b"]);
    assert_eq!(now(&world).trusted(2), [key("a")]);
    report(&mut world, 2, 1, &["b"]);
    assert_eq!(now(&world).trusted(2), [key("a"), key("b")]);
    report(&mut world, 0, 1, &["b"]);
    assert_eq!(now(&world).trusted(2), [key("b")]);
}

#[test]
fn reports_that_are_not_the_nodes_own_or_about_an_earlier_revision_have_no_effect() {
    let mut world = World::new(1, 3, 1);
    set(&mut world, github(0));
    let before = world.records.clone();
    assert_eq!(report(&mut world, 0, 2, &["a"]), []);
    assert_eq!(report(&mut world, 0, 1, &["b", "a"]), [], "not ascending");
    let signer = world.signer(0);
    let forged = v1::IssuerKeys {
        node: signer.node.into(),
        boot_counter: signer.boot_counter,
        issuer: Bytes::from_static(&[7; 16]),
        revision: 1,
        keys: vec![key("a")],
        signature: Bytes::from_static(&[1; 64]),
    };
    let applied = world.apply(Kind::IssuerKeys.number(), forged.encode_to_vec().into());
    assert_eq!(applied.effects, []);
    assert!(world.records == before);
}

#[test]
fn operators_vouch_for_keys_and_a_removed_platform_has_none() {
    let mut world = World::new(1, 3, 1);
    let own = v1::SetIssuer {
        fetched: false,
        keys: vec![key("a")],
        ..github(0)
    };
    assert_eq!(set(&mut world, own).code, 0);
    assert!(now(&world).trusts(&key("a"), 2));
    let remove = v1::RemoveIssuer {
        id: Bytes::from_static(&[7; 16]),
    };
    assert_eq!(world.by_operators(Payload::RemoveIssuer(remove.clone())).version, 2);
    assert!(!now(&world).trusts(&key("a"), 2));
    assert_eq!(
        world.by_operators(Payload::RemoveIssuer(remove)).code,
        Code::NotFound as u32
    );
}

/// Policies name the jobs of a platform by its name.
#[test]
fn a_name_never_passes_to_another_platform() {
    let mut world = World::new(1, 3, 1);
    set(&mut world, github(0));
    let other = || v1::SetIssuer {
        id: Bytes::from_static(&[8; 16]),
        url: "https://elsewhere.example".to_owned(),
        ..github(0)
    };
    let refused = set(&mut world, other());
    assert_eq!(refused.code, Code::Exists as u32, "{}", refused.message);
    let remove = v1::RemoveIssuer {
        id: Bytes::from_static(&[7; 16]),
    };
    world.by_operators(Payload::RemoveIssuer(remove));
    assert_eq!(set(&mut world, other()).code, Code::Exists as u32);
    assert_eq!(set(&mut world, github(2)).version, 3, "the same platform comes back");
    // Nor does an id, with the keys that the nodes have seen.
    for change in [
        |one: &mut v1::SetIssuer| one.name = "ci".to_owned(),
        |one: &mut v1::SetIssuer| one.url = "https://elsewhere.example".to_owned(),
    ] {
        let mut moved = github(3);
        change(&mut moved);
        assert_eq!(set(&mut world, moved).code, Code::Exists as u32);
    }
}

#[test]
fn a_platform_that_cannot_be_right_is_refused_by_name() {
    let mut world = World::new(1, 3, 1);
    let change = |change: &dyn Fn(&mut v1::SetIssuer)| {
        let mut issuer = github(0);
        change(&mut issuer);
        issuer
    };
    let wrong = [
        change(&|one| one.url = "http://token.example".to_owned()),
        change(&|one| one.name = "a/b".to_owned()),
        change(&|one| one.name = "GitHub".to_owned()),
        change(&|one| one.who.clear()),
        change(&|one| one.who.push("two words".to_owned())),
        change(&|one| one.fetched = false),
        change(&|one| one.previous = 4),
        change(&|one| one.keys = vec![key("b"), key("a")]),
    ];
    for issuer in wrong {
        let refused = set(&mut world, issuer.clone());
        assert!(refused.code != 0 && !refused.message.is_empty(), "{issuer:?}");
    }
}

#[test]
fn below_its_level_neither_operators_nor_nodes_set_anything() {
    let mut world = World::at_first_level(1, 3, 1);
    world.raise_level(levels::LOGINS - 1);
    let before = world.records.clone();
    assert_eq!(set(&mut world, github(0)).code, Code::UnknownVersion as u32);
    assert_eq!(report(&mut world, 0, 1, &["a"]), []);
    assert!(world.records == before);
}

#[test]
fn each_seeded_bug_is_found_by_its_test_here() {
    symbolon_sabotage::caught_in(file!());
}
