//! Tests how a node checks and stores its own fragments, and every way in which a fragment can be the wrong one.

use crate::common::{PATH, SecretFixture, VALUE};
use bytes::Bytes;
use std::sync::Arc;
use symbolon_crypto::dealing::{Fragment, Verdict, judge_complaint};
use symbolon_crypto::enc::sha256;
use symbolon_crypto::provider::{Aead, NONCE_0, Portable};
use symbolon_crypto::sealing::{SealingKeyPair, fragment_key};
use symbolon_crypto::secret::Secret;
use symbolon_custody::fragments::{FragmentCheck, Holder, HolderError, NoValidFragment, Released};
use symbolon_custody::freshness::Deadline;
use symbolon_custody::gate::ReleaseGrant;
use symbolon_state::records::VersionRecord;
use symbolon_state::testing::TestCluster;
use symbolon_state::{Fault, dealing_of};
use symbolon_wire::epochs::Epochs;
use symbolon_wire::roster::Roster;
use symbolon_wire::rosters::Rosters;

fn grant(fixture: &SecretFixture, path: &str, version: u64) -> ReleaseGrant {
    let (permit, receipt) = fixture.expect_permit(path, version);
    ReleaseGrant::new(permit, &receipt, Deadline::start(0), 0).unwrap()
}

fn release(fixture: &SecretFixture, position: usize, version: u64) -> Released {
    let at_rest = fixture.fragment_at_rest(position, version);
    fixture
        .holder(position)
        .release(grant(fixture, PATH, version), &at_rest)
        .unwrap()
}

fn check(fixture: &SecretFixture, position: usize, record: &VersionRecord) -> FragmentCheck {
    let session = fixture.session(record);
    fixture.holder(position).check(record, Some(&session)).unwrap().unwrap()
}

/// Has the holder at `position` complain about its fragment, and returns the verdict on that complaint.
fn verdict(fixture: &SecretFixture, position: usize, record: &VersionRecord) -> Verdict {
    let FragmentCheck::Complaint { fragment_key } = check(fixture, position, record) else {
        panic!("the fragment is good");
    };
    let dealing = dealing_of(fixture.world.epochs.newest(), record).unwrap();
    let sealed = record.sealed[position].as_ref().try_into().unwrap();
    let index = fixture.world.roster.nodes[position].index;
    judge_complaint(&Portable, &dealing, index, &sealed, &fragment_key)
}

/// Returns the fragment key K_i of the holder at `position`, which only the dealing's author and that holder know.
fn key_of(fixture: &SecretFixture, position: usize) -> Secret<32> {
    let seed = Secret::fill(|bytes: &mut [u8; 32]| *bytes = fixture.world.nodes[position].seed);
    let open = fixture.put.message.open.as_ref().unwrap();
    let ciphertext = open.ciphertexts[position].as_ref().try_into().unwrap();
    let shared = SealingKeyPair::from_seed(&seed).decapsulate(&ciphertext);
    let session = fixture.put.message.session.as_ref().try_into().unwrap();
    let index = fixture.world.roster.nodes[position].index;
    fragment_key(&shared, &session, &fixture.put.dealt.dd, index)
}

/// Seals `content`, which is not a fragment of the dealing, under the correct key, as only the dealing's author can.
fn sealed_by_the_author(fixture: &SecretFixture, position: usize, content: &[u8]) -> Bytes {
    let mut content = content.to_vec();
    let key = key_of(fixture, position);
    Portable
        .seal_in_place(&key, &NONCE_0, &fixture.put.dealt.dd, &mut content)
        .unwrap();
    content.into()
}

#[test]
fn any_t_released_fragments_open_the_value() {
    for n in [3, 5, 7] {
        let fixture = SecretFixture::with_nodes(n);
        let record = fixture.record(1);
        let released: Vec<(u16, Fragment)> = (0..n)
            .map(|position| {
                let released = release(&fixture, position, 1);
                assert_eq!(released.hash, sha256(released.fragment.expose()));
                let fragment = Fragment::from_slice(released.fragment.expose()).unwrap();
                (fixture.world.roster.nodes[position].index, fragment)
            })
            .collect();
        let epoch = fixture.world.epochs.newest();
        let dealing = dealing_of(epoch, &record).unwrap();
        let table = epoch.lagrange();
        for subset in table.subsets() {
            let chosen: Vec<(u16, &Fragment)> = released
                .iter()
                .filter(|(index, _)| subset.contains(index))
                .map(|(index, fragment)| (*index, fragment))
                .collect();
            let value = dealing.unlock(table, &chosen).unwrap().open(&Portable).unwrap();
            assert_eq!(value.expose(), VALUE, "{subset:?} of {n}");
        }
        assert!(dealing.unlock(table, &[(released[0].0, &released[0].1)]).is_err());
    }
}

#[test]
fn a_released_fragment_does_not_show_itself() {
    let fixture = SecretFixture::new();
    let released = release(&fixture, 0, 1);
    let debug_output = format!("{released:?} {:?}", fixture.holder(0)).to_lowercase();
    let hash = format!("{:?}", released.hash);
    let debug_output = debug_output.replace(&hash, "");
    for chunk in released.fragment.expose().chunks(8) {
        assert!(!debug_output.contains(&hex::encode(chunk)));
        assert!(!debug_output.contains(format!("{chunk:?}").trim_matches(['[', ']'])));
    }
    let FragmentCheck::Complaint { fragment_key } = ({
        let mut record = fixture.record(1);
        record.sealed[0] = vec![9; 80].into();
        check(&fixture, 0, &record)
    }) else {
        panic!("the tag fails");
    };
    assert!(!format!("{fragment_key:?}").contains(&hex::encode(&fragment_key.expose()[..4])));
}

#[test]
fn a_check_needs_the_session_once_and_then_caches_it() {
    let fixture = SecretFixture::new();
    let holder = fixture.holder(0);
    let record = fixture.record(1);
    assert!(holder.check(&record, None).unwrap().is_none());
    let session = fixture.session(&record);
    assert!(matches!(
        holder.check(&record, Some(&session)),
        Ok(Some(FragmentCheck::Good { .. }))
    ));
    assert!(matches!(
        holder.check(&record, None),
        Ok(Some(FragmentCheck::Good { .. }))
    ));
}

#[test]
fn a_kept_session_serves_the_author_s_later_dealings() {
    let mut fixture = SecretFixture::new();
    fixture.write(2, b"second");
    let holder = fixture.holder(1);
    let first = fixture.record(1);
    holder.check(&first, Some(&fixture.session(&first))).unwrap();
    assert!(matches!(
        holder.check(&fixture.record(2), None),
        Ok(Some(FragmentCheck::Good { .. }))
    ));
}

#[test]
fn another_dealer_s_session_is_not_taken_for_the_dealing_s_and_spoils_nothing() {
    let mut fixture = SecretFixture::new();
    let mut other = fixture.world.agent("agent2");
    let text = "permit(principal, action, resource);";
    assert_eq!(fixture.world.set_policies(text).code, 0);
    let id = fixture.world.secret_id();
    fixture.world.write(&mut other, "prod/other", id, 1, b"theirs");
    let (other_record, _) = symbolon_state::query::version(&fixture.world.records, id, 1)
        .unwrap()
        .unwrap();
    let foreign = fixture.session(&other_record);
    let record = fixture.record(1);
    let holder = fixture.holder(0);
    let error = holder.check(&record, Some(&foreign)).unwrap_err();
    assert_eq!(
        error,
        Fault::InvariantViolated {
            rule: "a session is kept under its id"
        }
    );
    let own_session = fixture.session(&record);
    assert!(matches!(
        holder.check(&record, Some(&own_session)),
        Ok(Some(FragmentCheck::Good { .. }))
    ));
}

#[test]
fn a_session_with_any_part_changed_is_not_taken() {
    let fixture = SecretFixture::new();
    let record = fixture.record(1);
    let good = fixture.session(&record);
    let mut corrupted = vec![good.clone(); 6];
    corrupted[0].dealer = vec![9; 16].into();
    corrupted[1].dealer = vec![9; 15].into();
    corrupted[2].epoch = 1;
    corrupted[3].ciphertexts.swap(0, 1);
    corrupted[4].ciphertexts.truncate(2);
    let mut bytes = corrupted[5].ciphertexts[2].to_vec();
    bytes[0] ^= 1;
    corrupted[5].ciphertexts[2] = bytes.into();
    for session in corrupted {
        assert!(fixture.holder(0).check(&record, Some(&session)).is_err());
    }
}

#[test]
fn a_fragment_sealed_for_another_node_blames_nobody() {
    let fixture = SecretFixture::new();
    for (place, from) in [(0, 1), (1, 2), (2, 0)] {
        let mut record = fixture.record(1);
        record.sealed[place] = record.sealed[from].clone();
        assert_eq!(verdict(&fixture, place, &record), Verdict::NobodyToBlame);
    }
}

#[test]
fn a_fragment_moved_from_another_version_blames_nobody() {
    let mut fixture = SecretFixture::new();
    fixture.write(2, VALUE);
    let mut record = fixture.record(1);
    record.sealed = fixture.record(2).sealed;
    for position in 0..3 {
        assert_eq!(verdict(&fixture, position, &record), Verdict::NobodyToBlame);
    }
}

#[test]
fn a_fragment_moved_from_another_secret_blames_nobody() {
    let mut fixture = SecretFixture::new();
    let id = fixture.world.secret_id();
    fixture.world.write(&mut fixture.agent, "prod/other", id, 1, VALUE);
    let (other, _) = symbolon_state::query::version(&fixture.world.records, id, 1)
        .unwrap()
        .unwrap();
    let mut record = fixture.record(1);
    record.sealed = other.sealed;
    for position in 0..3 {
        assert_eq!(verdict(&fixture, position, &record), Verdict::NobodyToBlame);
    }
}

/// An attacker who can write to the disk stores the whole dealing of one secret under the name of another.
#[test]
fn a_whole_dealing_refiled_under_another_name_opens_for_no_node() {
    type Refile = fn(&mut VersionRecord);
    let fixture = SecretFixture::new();
    let refiled: [(&str, Refile); 7] = [
        ("tenant", |record| record.tenant = vec![9; 16].into()),
        ("secret", |record| record.secret = vec![9; 16].into()),
        ("version", |record| record.version = 2),
        ("author", |record| record.author = vec![9; 16].into()),
        ("write nonce", |record| record.write_nonce = vec![9; 32].into()),
        ("header", |record| {
            record.header = symbolon_crypto::context::header("text/html").into()
        }),
        ("key commitment", |record| record.key_commitment = vec![9; 32].into()),
    ];
    for (name, refile) in refiled {
        let mut record = fixture.record(1);
        refile(&mut record);
        for position in 0..3 {
            assert_eq!(verdict(&fixture, position, &record), Verdict::NobodyToBlame, "{name}");
        }
    }
}

#[test]
fn a_changed_ciphertext_commitment_or_coefficient_opens_for_no_node() {
    let fixture = SecretFixture::new();
    let flip = |bytes: &mut Bytes| {
        let mut changed = bytes.to_vec();
        *changed.last_mut().unwrap() ^= 1;
        *bytes = changed.into();
    };
    for part in 0..3 {
        let mut record = fixture.record(1);
        match part {
            0 => flip(&mut record.ciphertext),
            1 => flip(&mut record.commitments[1]),
            _ => flip(&mut record.z[0]),
        }
        assert_eq!(verdict(&fixture, 0, &record), Verdict::NobodyToBlame);
    }
}

#[test]
fn a_record_that_no_apply_would_write_is_a_fault_and_not_a_complaint() {
    type Corruption = fn(&mut VersionRecord);
    let fixture = SecretFixture::new();
    let corruptions: [(&str, Corruption); 8] = [
        ("too few sealed fragments", |record| record.sealed.clear()),
        ("a short sealed fragment", |record| record.sealed[0].truncate(79)),
        ("a short session id", |record| record.session.truncate(31)),
        ("too few commitments", |record| record.commitments.truncate(2)),
        ("a scalar that is not canonical", |record| {
            record.z[0] = vec![0xff; 32].into()
        }),
        ("a short nonce", |record| record.write_nonce.truncate(31)),
        ("a short secret id", |record| record.secret.truncate(15)),
        ("another epoch's roster", |record| {
            record.roster_hash = vec![9; 32].into()
        }),
    ];
    for (name, corrupt) in corruptions {
        let mut record = fixture.record(1);
        let session = fixture.session(&record);
        corrupt(&mut record);
        assert!(fixture.holder(0).check(&record, Some(&session)).is_err(), "{name}");
    }
}

/// Returns a different roster with the same nodes and keys: of another cluster if `other_cluster` is set, or else of
/// another epoch.
fn other_roster(fixture: &SecretFixture, other_cluster: bool) -> Arc<Roster> {
    use symbolon_wire::Message;
    use symbolon_wire::statements::{roster_hash, roster_signature};
    use symbolon_wire::v1;
    let world: &TestCluster = &fixture.world;
    let old = v1::Roster::decode(world.roster.encoded.clone()).unwrap();
    let mut body = v1::RosterBody::decode(old.body).unwrap();
    body.created_ms += 1;
    if other_cluster {
        body.cluster = vec![9; 16].into();
    }
    let body: Bytes = body.encode_to_vec().into();
    let statement = roster_signature(&roster_hash(&body));
    let message = v1::Roster {
        body,
        operators: world
            .operators
            .iter()
            .map(|operator| v1::OperatorSignature {
                operator: operator.id.bytes().to_vec().into(),
                signature: operator.key.sign(&statement).to_vec().into(),
            })
            .collect(),
        nodes: (1..)
            .zip(&world.nodes)
            .map(|(node, keys)| v1::NodeSignature {
                node,
                signature: keys.identity.sign(&statement).to_vec().into(),
            })
            .collect(),
    };
    Arc::new(Roster::genesis(message.encode_to_vec().into(), None, &Portable).unwrap())
}

fn epochs_of(roster: &Roster) -> Arc<Epochs> {
    Arc::new(Epochs::of(&Rosters::since(roster.clone())).unwrap())
}

#[test]
fn a_dealing_of_another_epoch_or_cluster_is_not_this_holder_s() {
    let fixture = SecretFixture::new();
    let seed = || Secret::fill(|bytes: &mut [u8; 32]| *bytes = fixture.world.nodes[0].seed);
    for other_cluster in [false, true] {
        let roster = other_roster(&fixture, other_cluster);
        let key = Secret::fill(|bytes: &mut [u8; 32]| bytes.fill(1));
        let holder = Holder::new(epochs_of(&roster), 1, key, &seed(), Arc::new(Portable)).unwrap();
        let mut record = fixture.record(1);
        let session = fixture.session(&record);
        let expected = Fault::InvariantViolated {
            rule: "a holder knows the rosters of all dealings",
        };
        assert_eq!(holder.check(&record, Some(&session)).unwrap_err(), expected);
        // Even with the roster hash replaced, the session is not the one that the dealing names.
        record.roster_hash = Bytes::copy_from_slice(&roster.hash);
        assert!(holder.check(&record, Some(&session)).is_err());
    }
}

#[test]
fn content_that_is_not_the_fragment_blames_the_author() {
    let fixture = SecretFixture::new();
    let mut wrong_scalar = [0; 64];
    wrong_scalar[31] = 1;
    let mut not_canonical = [0xff; 64];
    not_canonical[63] = 0;
    for content in [wrong_scalar, not_canonical] {
        let mut record = fixture.record(1);
        record.sealed[1] = sealed_by_the_author(&fixture, 1, &content);
        assert_eq!(verdict(&fixture, 1, &record), Verdict::AuthorAtFault);
        assert!(
            matches!(check(&fixture, 0, &record), FragmentCheck::Good { .. }),
            "the others' are good"
        );
    }
}

#[test]
fn a_complaint_reveals_the_key_of_that_fragment_alone() {
    let fixture = SecretFixture::new();
    let mut record = fixture.record(1);
    record.sealed[1] = vec![9; 80].into();
    let FragmentCheck::Complaint { fragment_key } = check(&fixture, 1, &record) else {
        panic!("the tag fails");
    };
    assert!(fragment_key.ct_eq(&key_of(&fixture, 1)));
    for other in [0, 2] {
        assert!(!fragment_key.ct_eq(&key_of(&fixture, other)));
    }
}

#[test]
fn each_bit_of_a_fragment_at_rest_counts() {
    let fixture = SecretFixture::new();
    let good = fixture.fragment_at_rest(0, 1);
    assert_eq!(good.len(), 80);
    for place in 0..good.len() {
        let mut changed = good.to_vec();
        changed[place] ^= 1;
        let result = fixture.holder(0).release(grant(&fixture, PATH, 1), &changed.into());
        assert_eq!(result.unwrap_err(), NoValidFragment::DoesNotOpen, "byte {place}");
    }
}

#[test]
fn a_fragment_at_rest_of_another_length_does_not_open() {
    let fixture = SecretFixture::new();
    let good = fixture.fragment_at_rest(0, 1);
    for length in [0, 1, 64, 79] {
        let result = fixture
            .holder(0)
            .release(grant(&fixture, PATH, 1), &good.slice(..length));
        assert_eq!(result.unwrap_err(), NoValidFragment::DoesNotOpen, "{length} bytes");
    }
    let longer = [good.as_ref(), &[0]].concat().into();
    assert!(fixture.holder(0).release(grant(&fixture, PATH, 1), &longer).is_err());
}

#[test]
fn a_fragment_at_rest_of_another_version_secret_node_or_epoch_does_not_open() {
    let mut fixture = SecretFixture::new();
    fixture.write(2, VALUE);
    let id = fixture.world.secret_id();
    fixture.world.write(&mut fixture.agent, "prod/other", id, 1, VALUE);
    let own_fragment = fixture.fragment_at_rest(0, 1);
    let assert_does_not_open = |holder: Holder, path: &str, version: u64, at_rest: &Bytes| {
        let result = holder.release(grant(&fixture, path, version), at_rest);
        assert_eq!(result.unwrap_err(), NoValidFragment::DoesNotOpen);
    };
    assert_does_not_open(fixture.holder(0), PATH, 2, &own_fragment);
    assert_does_not_open(fixture.holder(0), PATH, 1, &fixture.fragment_at_rest(0, 2));
    assert_does_not_open(fixture.holder(0), "prod/other", 1, &own_fragment);
    assert_does_not_open(fixture.holder(0), PATH, 1, &fixture.fragment_at_rest(1, 1));
    assert_does_not_open(fixture.holder_with(0, 99), PATH, 1, &own_fragment);
    assert!(
        fixture
            .holder(0)
            .release(grant(&fixture, PATH, 1), &own_fragment)
            .is_ok()
    );
}

/// A fragment at rest is sealed again under the epoch storage key; as the dealer sealed it, it does not open.
#[test]
fn a_dealers_sealed_fragment_fails_at_rest() {
    let fixture = SecretFixture::new();
    let sealed = fixture.record(1).sealed[0].clone();
    let result = fixture.holder(0).release(grant(&fixture, PATH, 1), &sealed);
    assert_eq!(result.unwrap_err(), NoValidFragment::DoesNotOpen);
}

#[test]
fn a_holder_needs_its_place_and_its_own_sealing_seed() {
    let fixture = SecretFixture::new();
    let roster = &fixture.world.roster;
    let new_holder = |node: u16, seed: usize| {
        let seed = Secret::fill(|bytes: &mut [u8; 32]| *bytes = fixture.world.nodes[seed].seed);
        let key = Secret::fill(|bytes: &mut [u8; 32]| bytes.fill(1));
        Holder::new(epochs_of(roster), node, key, &seed, Arc::new(Portable))
    };
    let holder = new_holder(3, 2).unwrap();
    assert_eq!((holder.node(), holder.position(roster.version)), (3, Some(2)));
    assert_eq!(new_holder(4, 2).unwrap_err(), HolderError::NotInRoster { node: 4 });
    assert_eq!(new_holder(0, 2).unwrap_err(), HolderError::NotInRoster { node: 0 });
    assert_eq!(new_holder(3, 1).unwrap_err(), HolderError::OtherSealingKey { node: 3 });
}

#[test]
fn each_seeded_bug_is_found_by_its_test_here() {
    symbolon_sabotage::caught_in(file!());
}
