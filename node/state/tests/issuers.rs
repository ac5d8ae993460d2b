//! Tests the registration of OIDC issuers, and how the nodes agree on an issuer's signing keys.

use bytes::Bytes;
use symbolon_state::entry::Kind;
use symbolon_state::issuers::{Issuer, issuer};
use symbolon_state::testing::TestCluster;
use symbolon_state::{Effect, levels};
use symbolon_wire::v1::{self, command_body::Payload};
use symbolon_wire::{Code, Message};

fn github_issuer(previous: u64) -> v1::SetIssuer {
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

fn set_issuer(world: &mut TestCluster, issuer: v1::SetIssuer) -> v1::Outcome {
    world.submit_as_operators(Payload::SetIssuer(issuer))
}

/// Makes the node at `position` report the issuer keys with the IDs in `keys`. Returns the effects.
fn report_keys(world: &mut TestCluster, position: usize, revision: u64, keys: &[&str]) -> Vec<Effect> {
    let signer = world.signer(position);
    let keys: Vec<v1::IssuerKey> = keys.iter().map(|id| key(id)).collect();
    let signature = world.nodes[position]
        .signing
        .sign(&signer.issuer_keys(&[7; 16], revision, &keys));
    let message = v1::IssuerKeys {
        node: signer.node.into(),
        boot_counter: signer.boot_counter,
        issuer: Bytes::from_static(&[7; 16]),
        revision,
        keys,
        signature: Bytes::copy_from_slice(&signature),
    };
    world
        .apply(Kind::IssuerKeys.number(), message.encode_to_vec().into())
        .effects
}

fn current_issuer(world: &TestCluster) -> Issuer {
    issuer(&world.records, &[7; 16]).unwrap().unwrap()
}

#[test]
fn a_key_counts_while_enough_nodes_see_it() {
    let mut world = TestCluster::new(1, 3, 1);
    assert_eq!(set_issuer(&mut world, github_issuer(0)).version, 1);
    assert_eq!(report_keys(&mut world, 0, 1, &["a"]), [Effect::IssuerKeys]);
    assert!(
        !current_issuer(&world).trusts(&key("a"), 2),
        "one node may invent a key"
    );
    // The nodes fetch the keys at different moments of a rotation.
    report_keys(&mut world, 1, 1, &["a", "b"]);
    assert_eq!(current_issuer(&world).trusted_keys(2), [key("a")]);
    report_keys(&mut world, 2, 1, &["b"]);
    assert_eq!(current_issuer(&world).trusted_keys(2), [key("a"), key("b")]);
    report_keys(&mut world, 0, 1, &["b"]);
    assert_eq!(current_issuer(&world).trusted_keys(2), [key("b")]);
}

#[test]
fn reports_that_are_not_the_nodes_own_or_about_an_earlier_revision_have_no_effect() {
    let mut world = TestCluster::new(1, 3, 1);
    set_issuer(&mut world, github_issuer(0));
    let before = world.records.clone();
    assert_eq!(report_keys(&mut world, 0, 2, &["a"]), []);
    assert_eq!(report_keys(&mut world, 0, 1, &["b", "a"]), [], "not ascending");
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
    let mut world = TestCluster::new(1, 3, 1);
    let with_static_keys = v1::SetIssuer {
        fetched: false,
        keys: vec![key("a")],
        ..github_issuer(0)
    };
    assert_eq!(set_issuer(&mut world, with_static_keys).code, 0);
    assert!(current_issuer(&world).trusts(&key("a"), 2));
    let remove = v1::RemoveIssuer {
        id: Bytes::from_static(&[7; 16]),
    };
    assert_eq!(
        world.submit_as_operators(Payload::RemoveIssuer(remove.clone())).version,
        2
    );
    assert!(!current_issuer(&world).trusts(&key("a"), 2));
    assert_eq!(
        world.submit_as_operators(Payload::RemoveIssuer(remove)).code,
        Code::NotFound as u32
    );
}

/// Policies identify an issuer's jobs by the issuer's name.
#[test]
fn a_name_never_passes_to_another_platform() {
    let mut world = TestCluster::new(1, 3, 1);
    set_issuer(&mut world, github_issuer(0));
    let other_issuer = || v1::SetIssuer {
        id: Bytes::from_static(&[8; 16]),
        url: "https://elsewhere.example".to_owned(),
        ..github_issuer(0)
    };
    let outcome = set_issuer(&mut world, other_issuer());
    assert_eq!(outcome.code, Code::Exists as u32, "{}", outcome.message);
    let remove = v1::RemoveIssuer {
        id: Bytes::from_static(&[7; 16]),
    };
    world.submit_as_operators(Payload::RemoveIssuer(remove));
    assert_eq!(set_issuer(&mut world, other_issuer()).code, Code::Exists as u32);
    assert_eq!(
        set_issuer(&mut world, github_issuer(2)).version,
        3,
        "the same platform comes back"
    );
    // An ID cannot pass to another issuer either, because it would bring along the keys that the nodes have seen.
    for change in [
        |issuer: &mut v1::SetIssuer| issuer.name = "ci".to_owned(),
        |issuer: &mut v1::SetIssuer| issuer.url = "https://elsewhere.example".to_owned(),
    ] {
        let mut moved = github_issuer(3);
        change(&mut moved);
        assert_eq!(set_issuer(&mut world, moved).code, Code::Exists as u32);
    }
}

#[test]
fn a_platform_that_cannot_be_right_is_refused_by_name() {
    let mut world = TestCluster::new(1, 3, 1);
    let change = |change: &dyn Fn(&mut v1::SetIssuer)| {
        let mut issuer = github_issuer(0);
        change(&mut issuer);
        issuer
    };
    let invalid_issuers = [
        change(&|issuer| issuer.url = "http://token.example".to_owned()),
        change(&|issuer| issuer.name = "a/b".to_owned()),
        change(&|issuer| issuer.name = "GitHub".to_owned()),
        change(&|issuer| issuer.who.clear()),
        change(&|issuer| issuer.who.push("two words".to_owned())),
        change(&|issuer| issuer.fetched = false),
        change(&|issuer| issuer.previous = 4),
        change(&|issuer| issuer.keys = vec![key("b"), key("a")]),
    ];
    for issuer in invalid_issuers {
        let outcome = set_issuer(&mut world, issuer.clone());
        assert!(outcome.code != 0 && !outcome.message.is_empty(), "{issuer:?}");
    }
}

#[test]
fn below_its_level_neither_operators_nor_nodes_set_anything() {
    let mut world = TestCluster::at_first_level(1, 3, 1);
    world.raise_level(levels::LOGINS - 1);
    let before = world.records.clone();
    assert_eq!(
        set_issuer(&mut world, github_issuer(0)).code,
        Code::UnknownVersion as u32
    );
    assert_eq!(report_keys(&mut world, 0, 1, &["a"]), []);
    assert!(world.records == before);
}

#[test]
fn each_seeded_bug_is_found_by_its_test_here() {
    symbolon_sabotage::caught_in(file!());
}
