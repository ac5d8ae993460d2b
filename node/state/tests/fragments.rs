//! Tests how nodes confirm their fragments, and how they complain about bad ones.

use bytes::Bytes;
use prost::Message;
use std::sync::Arc;
use symbolon_crypto::Hash;
use symbolon_crypto::provider::{Aead, NONCE_0, Portable};
use symbolon_crypto::sealing::{SealingKeyPair, fragment_key};
use symbolon_crypto::secret::Secret;
use symbolon_state::entry::Kind;
use symbolon_state::testing::{Author, Put, TestCluster};
use symbolon_state::{Effect, Machine, query};
use symbolon_wire::epochs::Epochs;
use symbolon_wire::ids::SecretId;
use symbolon_wire::roster::Roster;
use symbolon_wire::rosters::Rosters;
use symbolon_wire::statements::{roster_hash, roster_signature};
use symbolon_wire::v1;

struct Fixture {
    world: TestCluster,
    agent: Author,
    id: SecretId,
    put: Put,
    index: u64,
}

/// Creates a cluster with one accepted dealing. `tamper` may change the dealing before it is signed.
fn fixture_with_dealing(tamper: impl FnOnce(&mut Put)) -> Fixture {
    let mut world = TestCluster::new(5, 3, 1);
    assert_eq!(world.set_policies("permit(principal, action, resource);").code, 0);
    let mut agent = world.agent("agent");
    let id = world.secret_id();
    let mut put = world.put(&mut agent, "a/b", id, 1, b"value");
    tamper(&mut put);
    assert_eq!(world.submit_put(&agent, &put).code, 0);
    let index = world.index;
    Fixture {
        world,
        agent,
        id,
        put,
        index,
    }
}

/// Returns the bitmap of the nodes that have confirmed their fragment of version 1.
fn confirmation_bitmap(fixture: &Fixture) -> u64 {
    let (_, state) = query::version(&fixture.world.records, fixture.id, 1).unwrap().unwrap();
    query::confirmed_holders(&fixture.world.records, &state, 3).unwrap()
}

#[test]
fn each_holder_confirms_once_and_the_session_goes_when_all_have() {
    let mut fixture = fixture_with_dealing(|_| {});
    assert_eq!(confirmation_bitmap(&fixture), 0);
    let session = fixture.put.message.session.clone();
    for (position, bitmap) in [(0, 0b001), (0, 0b001), (2, 0b101), (1, 0b111)] {
        fixture.world.confirm(position, &[fixture.index]);
        assert_eq!(confirmation_bitmap(&fixture), bitmap);
    }
    assert!(fixture.world.has_session(&session), "it can still carry dealings");
    for minute in 1..=61 {
        fixture
            .world
            .tick_all(symbolon_state::testing::CREATED_MS + minute * 60_000);
    }
    assert!(!fixture.world.has_session(&session), "expired, and nothing pending");
}

#[test]
fn a_session_with_a_pending_dealing_outlives_its_hour() {
    let mut fixture = fixture_with_dealing(|_| {});
    let session = fixture.put.message.session.clone();
    fixture.world.confirm(0, &[fixture.index]);
    fixture.world.confirm(1, &[fixture.index]);
    for minute in 1..=61 {
        fixture
            .world
            .tick_all(symbolon_state::testing::CREATED_MS + minute * 60_000);
    }
    assert!(
        fixture.world.has_session(&session),
        "the third holder, which is down, still needs it"
    );
    fixture.world.confirm(2, &[fixture.index]);
    assert!(!fixture.world.has_session(&session));
}

#[test]
fn a_confirmation_by_another_key_or_out_of_order_counts_nothing() {
    let mut fixture = fixture_with_dealing(|_| {});
    let signer = fixture.world.signer(0);
    let indices = [fixture.index];
    let chain_hash = dealing_chain_hash(&fixture);
    let statement = signer.fragment_ok(&[(fixture.index, chain_hash)]);
    let forged = v1::FragmentOk {
        node: 1,
        boot_counter: signer.boot_counter,
        indices: indices.to_vec(),
        chains: vec![Bytes::copy_from_slice(&chain_hash)],
        signature: Bytes::copy_from_slice(&fixture.world.nodes[1].signing.sign(&statement)),
    };
    fixture
        .world
        .apply(Kind::FragmentOk.number(), forged.encode_to_vec().into());
    fixture.world.confirm(0, &[fixture.index, fixture.index]);
    assert_eq!(confirmation_bitmap(&fixture), 0);
}

/// A leader that shows a node another history can forward what the node signs there.
#[test]
fn confirmations_of_another_historys_dealing_do_not_count() {
    let mut fixture = fixture_with_dealing(|_| {});
    let signer = fixture.world.signer(0);
    let indices = [fixture.index];
    for (chain_hash, expected) in [([7; 32], 0), (dealing_chain_hash(&fixture), 1)] {
        let signature = fixture.world.nodes[0]
            .signing
            .sign(&signer.fragment_ok(&[(fixture.index, chain_hash)]));
        let message = v1::FragmentOk {
            node: 1,
            boot_counter: signer.boot_counter,
            indices: indices.to_vec(),
            chains: vec![Bytes::copy_from_slice(&chain_hash)],
            signature: Bytes::copy_from_slice(&signature),
        };
        fixture
            .world
            .apply(Kind::FragmentOk.number(), message.encode_to_vec().into());
        assert_eq!(confirmation_bitmap(&fixture), expected);
    }
}

fn dealing_chain_hash(fixture: &Fixture) -> Hash {
    query::pending_chain(&fixture.world.records, fixture.index)
        .unwrap()
        .unwrap()
}

/// A version that is overwritten quickly can be destroyed before its confirmation is logged. The other confirmations in
/// the same batch must still count.
#[test]
fn confirmations_count_beside_one_of_a_dealing_that_is_gone() {
    let mut fixture = fixture_with_dealing(|_| {});
    fixture.world.confirm(0, &[fixture.index, fixture.index + 1_000]);
    assert_eq!(confirmation_bitmap(&fixture), 1);
}

#[test]
fn unconfirmed_dealings_are_found_page_by_page() {
    let mut fixture = fixture_with_dealing(|_| {});
    for version in 2..=5 {
        fixture
            .world
            .write(&mut fixture.agent, "a/b", fixture.id, version, b"more");
        let index = fixture.world.index;
        fixture.world.confirm(1, &[index]);
    }
    let mut versions = Vec::new();
    let mut after = None;
    loop {
        let (page, next) = query::unconfirmed(&fixture.world.records, |_| Some(1), after, 2).unwrap();
        versions.extend(page.into_iter().map(|dealing| dealing.version));
        after = next;
        if after.is_none() {
            break;
        }
    }
    assert_eq!(
        versions,
        [1],
        "only the first was not confirmed by this holder, though pages without any lie between"
    );
}

fn complain(fixture: &mut Fixture, position: usize, fragment_key: &[u8; 32]) -> Vec<Effect> {
    let signer = fixture.world.signer(position);
    let signature = fixture.world.nodes[position].signing.sign(&signer.complaint(
        fixture.index,
        &dealing_chain_hash(fixture),
        fragment_key,
    ));
    let message = v1::Complaint {
        node: signer.node.into(),
        boot_counter: signer.boot_counter,
        index: fixture.index,
        fragment_key: Bytes::copy_from_slice(fragment_key),
        signature: Bytes::copy_from_slice(&signature),
    };
    fixture
        .world
        .apply(Kind::Complaint.number(), message.encode_to_vec().into())
        .effects
}

/// Derives the fragment key K_i as the node at `position` would.
fn derive_fragment_key(fixture: &Fixture, position: usize) -> [u8; 32] {
    let seed = Secret::fill(|bytes: &mut [u8; 32]| *bytes = fixture.world.nodes[position].seed);
    let ciphertext = fixture.put.message.open.as_ref().unwrap().ciphertexts[position]
        .as_ref()
        .try_into()
        .unwrap();
    let shared = SealingKeyPair::from_seed(&seed).decapsulate(&ciphertext);
    let session = fixture.put.message.session.as_ref().try_into().unwrap();
    *fragment_key(&shared, &session, &fixture.put.dealt.dd, position as u16 + 1).expose()
}

#[test]
fn a_complaint_about_a_good_fragment_blames_the_complainer_and_changes_nothing() {
    let mut fixture = fixture_with_dealing(|_| {});
    let key = derive_fragment_key(&fixture, 1);
    let effects = complain(&mut fixture, 1, &key);
    assert_eq!(
        effects,
        [Effect::FalseComplaint {
            node: 2,
            index: fixture.index
        }]
    );
    let (_, state) = query::version(&fixture.world.records, fixture.id, 1).unwrap().unwrap();
    assert!(!state.author_at_fault && state.unopenable.is_empty());
}

/// Starts a new epoch with the same nodes.
fn begin_next_epoch(world: &mut TestCluster) {
    let genesis = v1::Roster::decode(world.roster.encoded.clone()).unwrap();
    let mut body = v1::RosterBody::decode(genesis.body).unwrap();
    body.version = 1;
    body.previous = Bytes::copy_from_slice(&world.roster.hash);
    body.operators_head = body.previous.clone();
    let body = Bytes::from(body.encode_to_vec());
    let statement = roster_signature(&roster_hash(&body));
    let operators = world.operators.iter().map(|operator| v1::OperatorSignature {
        operator: Bytes::copy_from_slice(operator.id.bytes()),
        signature: Bytes::copy_from_slice(&operator.key.sign(&statement)),
    });
    let nodes = (1..).zip(&world.nodes).map(|(node, keys)| v1::NodeSignature {
        node,
        signature: Bytes::copy_from_slice(&keys.identity.sign(&statement)),
    });
    let next = v1::Roster {
        operators: operators.collect(),
        nodes: nodes.collect(),
        body,
    };
    let step = v1::RosterStep {
        changes: Vec::new(),
        roster: Some(next),
    };
    let mut rosters = Rosters::since(Roster::clone(&world.roster));
    rosters.follow(&step, &Portable).unwrap();
    world.epochs = Arc::new(Epochs::of(&rosters).unwrap());
    world.machine = Machine::load(&world.records, Arc::clone(&world.epochs), Arc::new(Portable)).unwrap();
}

#[test]
fn a_dealing_of_an_earlier_epoch_is_judged_by_the_roster_that_it_was_made_for() {
    let mut fixture = fixture_with_dealing(|_| {});
    begin_next_epoch(&mut fixture.world);
    let key = derive_fragment_key(&fixture, 1);
    let (node, index) = (2, fixture.index);
    assert_eq!(
        complain(&mut fixture, 1, &key),
        [Effect::FalseComplaint { node, index }]
    );
}

#[test]
fn a_complaint_whose_tag_fails_blames_nobody() {
    let mut fixture = fixture_with_dealing(|put| put.message.sealed[1] = Bytes::from_static(&[9; 80]));
    let key = derive_fragment_key(&fixture, 1);
    complain(&mut fixture, 1, &key);
    let (_, state) = query::version(&fixture.world.records, fixture.id, 1).unwrap().unwrap();
    assert!(!state.author_at_fault);
    assert_eq!(state.unopenable, [2]);
}

#[test]
fn a_complaint_about_bad_content_blames_the_author() {
    let mut fixture = fixture_with_dealing(|_| {});
    // The dealer seals a fragment that is not on the polynomial, consistently, under the right key and dd.
    let key = derive_fragment_key(&fixture, 1);
    let mut content = [0_u8; 64].to_vec();
    content[31] = 1;
    let key_secret = Secret::fill(|bytes: &mut [u8; 32]| *bytes = key);
    Portable
        .seal_in_place(&key_secret, &NONCE_0, &fixture.put.dealt.dd, &mut content)
        .unwrap();
    let record_key = symbolon_state::keys::version(fixture.id, 1);
    let (mut record, _) = query::version(&fixture.world.records, fixture.id, 1).unwrap().unwrap();
    record.sealed[1] = content.into();
    symbolon_state::Records::put(&mut fixture.world.records, record_key, record.encode_to_vec().into());
    complain(&mut fixture, 1, &key);
    let (_, state) = query::version(&fixture.world.records, fixture.id, 1).unwrap().unwrap();
    assert!(state.author_at_fault);
}

#[test]
fn each_seeded_bug_is_found_by_its_test_here() {
    symbolon_sabotage::caught_in(file!());
}
