//! Tests that a fragment is valid only in the context for which it was dealt. The tests change every field of the value
//! context and the sharing context, the session, and the node.

use crate::common::{self, Binding, Fixture, copy, dealing, hedge, key_pairs, rng, scope, session, sharing, write};
use std::collections::HashSet;
use symbolon_crypto::{
    Hash,
    dealing::{
        DataKey, DealError, Dealt, LagrangeTable, OpenFragmentError, OpenValueError, UnlockError, WrongFragment, deal,
    },
    own::{open_own_fragment, seal_own_fragment},
    provider::Portable,
    sealing::{SessionScope, fragment_key},
    secret::Secret,
};

fn fixture() -> Fixture {
    Fixture::new(&[1, 2, 3], b"value")
}

/// Moves a dealing to the context that `change` produces. Checks that the sealed fragments do not open there, and that
/// opened fragments do not match their commitments there.
fn assert_refused_when_moved(change: impl Fn(&mut Binding)) {
    let fixture = fixture();
    let mut other_context = fixture.bound.clone();
    change(&mut other_context);
    assert_ne!(other_context, fixture.bound, "the change must be one");

    for place in 0..3 {
        let opened = fixture.open_as(place, &other_context, &scope(&fixture.bound));
        assert!(
            matches!(opened, Err(OpenFragmentError::Tag(_))),
            "the session of the old place"
        );
        let opened = fixture.open_as(place, &other_context, &scope(&other_context));
        assert!(
            matches!(opened, Err(OpenFragmentError::Tag(_))),
            "a session said to be of the new place"
        );
    }

    let sharing = sharing(&other_context);
    let moved = dealing(&other_context, &sharing, &fixture.dealt);
    assert_ne!(moved.dd(), &fixture.dealt.dd);
    assert_ne!(moved.record_hash(), &fixture.dealt.record_hash);
    for (place, &index) in other_context.indices.iter().enumerate() {
        let result = moved.verify_fragment(index, &fixture.fragment(place));
        assert_eq!(result, Err(WrongFragment::Commitment { index }));
    }
}

/// Runs [`assert_refused_when_moved`], and also checks that t fragments do not match the key commitment in the other
/// context, because the commitment depends on the value's context.
fn assert_key_refused_when_moved(change: impl Fn(&mut Binding)) {
    assert_refused_when_moved(&change);
    let fixture = fixture();
    let mut other_context = fixture.bound.clone();
    change(&mut other_context);
    let sharing = sharing(&other_context);
    let moved = dealing(&other_context, &sharing, &fixture.dealt);
    let unlocked = moved.unlock(
        &LagrangeTable::new(&sharing),
        &[(1, &fixture.fragment(0)), (2, &fixture.fragment(1))],
    );
    assert_eq!(
        unlocked.unwrap_err(),
        UnlockError::KeyCommitment { indices: vec![1, 2] }
    );
}

#[test]
fn a_fragment_moved_to_another_cluster_is_refused() {
    assert_key_refused_when_moved(|bound| bound.cluster = [9; 16]);
}

#[test]
fn a_fragment_moved_to_another_tenant_is_refused() {
    assert_key_refused_when_moved(|bound| bound.tenant = [9; 16]);
}

#[test]
fn a_fragment_moved_to_another_secret_is_refused() {
    assert_key_refused_when_moved(|bound| bound.secret = [9; 16]);
}

#[test]
fn a_fragment_moved_to_another_version_is_refused() {
    assert_key_refused_when_moved(|bound| bound.version += 1);
}

#[test]
fn a_fragment_moved_to_another_author_is_refused() {
    assert_key_refused_when_moved(|bound| bound.author = [9; 16]);
}

#[test]
fn a_fragment_moved_to_another_write_nonce_is_refused() {
    assert_key_refused_when_moved(|bound| bound.write_nonce = [9; 32]);
}

#[test]
fn a_fragment_moved_to_another_epoch_is_refused() {
    assert_refused_when_moved(|bound| bound.epoch += 1);
}

#[test]
fn a_fragment_moved_to_another_roster_is_refused() {
    assert_refused_when_moved(|bound| bound.roster_hash = [9; 32]);
}

#[test]
fn a_fragment_moved_to_another_dealer_is_refused() {
    assert_refused_when_moved(|bound| bound.dealer = [9; 16]);
}

#[test]
fn a_fragment_moved_to_another_number_of_nodes_and_threshold_is_refused() {
    use symbolon_crypto::context::{Origin, SharingContext};
    let fixture = fixture();
    let sctx = |n, t| {
        SharingContext {
            vctx: &fixture.dealt.vctx,
            epoch: fixture.bound.epoch,
            roster_hash: &fixture.bound.roster_hash,
            n,
            t,
            origin: Origin::Dealer(&fixture.bound.dealer),
        }
        .hash()
    };
    assert_eq!(sctx(3, 2), fixture.dealt.sctx);
    assert_ne!(sctx(5, 2), fixture.dealt.sctx);
    assert_ne!(sctx(3, 3), fixture.dealt.sctx);
}

#[test]
fn a_fragment_moved_to_another_node_is_refused() {
    let mut fixture = fixture();
    fixture.dealt.sealed.swap(0, 1);
    for place in 0..2 {
        let opened = fixture.open_as(place, &fixture.bound, &scope(&fixture.bound));
        assert!(matches!(opened, Err(OpenFragmentError::Tag(_))));
    }
    fixture.dealt.sealed.swap(0, 1);
    let sharing = sharing(&fixture.bound);
    let dealing = dealing(&fixture.bound, &sharing, &fixture.dealt);
    let result = dealing.verify_fragment(2, &fixture.fragment(0));
    assert_eq!(
        result,
        Err(WrongFragment::Commitment { index: 2 }),
        "opened by node 1, shown as node 2's"
    );
    assert_eq!(
        dealing.verify_fragment(4, &fixture.fragment(0)),
        Err(WrongFragment::UnknownNode { index: 4 })
    );
}

#[test]
fn a_fragment_at_rest_moved_to_another_secret_version_or_epoch_is_refused() {
    let fixture = fixture();
    let epoch_key = Secret::fill(|b| b.fill(8));
    let Dealt { sctx, dd, .. } = &fixture.dealt;
    let sealed = seal_own_fragment(&Portable, &epoch_key, sctx, dd, &fixture.fragment(0)).unwrap();
    assert!(open_own_fragment(&Portable, &epoch_key, sctx, dd, &sealed).is_ok());
    let changes: [fn(&mut Binding); 3] = [
        |bound| bound.secret = [9; 16],
        |bound| bound.version += 1,
        |bound| bound.epoch += 1,
    ];
    for change in changes {
        let mut other_context = fixture.bound.clone();
        change(&mut other_context);
        let sharing = sharing(&other_context);
        let moved = dealing(&other_context, &sharing, &fixture.dealt);
        let opened = open_own_fragment(&Portable, &epoch_key, moved.sctx(), moved.dd(), &sealed);
        assert!(matches!(opened, Err(OpenFragmentError::Tag(_))));
    }
}

#[test]
fn a_value_under_another_header_is_refused() {
    let mut fixture = fixture();
    let fragments: Vec<_> = (0..2).map(|place| fixture.fragment(place)).collect();
    fixture.dealt.header = symbolon_crypto::context::header("text/html");
    let sharing = sharing(&fixture.bound);
    let moved = dealing(&fixture.bound, &sharing, &fixture.dealt);
    let table = LagrangeTable::new(&sharing);
    let key = moved.unlock(&table, &[(1, &fragments[0]), (2, &fragments[1])]).unwrap();
    assert!(matches!(key.open(&Portable), Err(OpenValueError::Tag(_))));
    assert_ne!(
        moved.dd(),
        &fixture.dealt.dd,
        "and no node would release it: the dealing digest differs"
    );
}

#[test]
fn a_session_of_another_dealer_cluster_epoch_roster_or_of_other_nodes_is_refused() {
    let fixture = fixture();
    let deal_under = |change: fn(&mut Binding)| {
        let mut other = fixture.bound.clone();
        change(&mut other);
        let session = session(&other, &fixture.key_pairs, 1);
        let write = write(&fixture.bound, "text/plain");
        deal(
            &Portable,
            &mut rng(2),
            &hedge(),
            &write,
            b"value",
            &sharing(&fixture.bound),
            &session,
        )
        .map(|_| ())
    };
    assert_eq!(deal_under(|_| {}), Ok(()));
    assert_eq!(
        deal_under(|bound| bound.dealer = [9; 16]),
        Err(DealError::SessionOfAnotherDealer)
    );
    assert_eq!(
        deal_under(|bound| bound.cluster = [9; 16]),
        Err(DealError::SessionOfAnotherCluster)
    );
    let other_epoch = Err(DealError::SessionOfAnotherEpoch { session: 7, roster: 6 });
    assert_eq!(deal_under(|bound| bound.epoch += 1), other_epoch);
    let other_roster = Err(DealError::SessionOfAnotherEpoch { session: 6, roster: 6 });
    assert_eq!(deal_under(|bound| bound.roster_hash = [9; 32]), other_roster);
    assert_eq!(
        deal_under(|bound| bound.indices = vec![1, 2, 4]),
        Err(DealError::SessionOfOtherNodes)
    );
}

#[test]
fn a_session_with_a_false_scope_opens_nothing() {
    let fixture = fixture();
    let open_with_scope = |change: fn(&mut SessionScope)| {
        let mut scope = scope(&fixture.bound);
        change(&mut scope);
        fixture.open_as(0, &fixture.bound, &scope).map(|_| ())
    };
    assert!(open_with_scope(|_| {}).is_ok());
    assert!(matches!(
        open_with_scope(|scope| scope.dealer = [9; 16]),
        Err(OpenFragmentError::Tag(_))
    ));
    assert!(matches!(
        open_with_scope(|scope| scope.cluster = [9; 16]),
        Err(OpenFragmentError::Tag(_))
    ));
    assert!(matches!(
        open_with_scope(|scope| scope.epoch += 1),
        Err(OpenFragmentError::Tag(_))
    ));
    assert!(matches!(
        open_with_scope(|scope| scope.roster_hash = [9; 32]),
        Err(OpenFragmentError::Tag(_))
    ));
}

/// Returns the fragment keys, the data key and the opened fragments of a dealing.
fn keys(bound: &Binding, dealt: &Dealt) -> (Vec<[u8; 32]>, [u8; 32], Vec<[u8; 64]>) {
    let fixture = Fixture {
        bound: Binding {
            write_nonce: dealt.write_nonce,
            ..bound.clone()
        },
        key_pairs: key_pairs(3),
        session: session(bound, &key_pairs(3), 1),
        dealt: dealt.clone(),
    };
    let fragment_keys = fixture
        .session
        .ciphertexts()
        .iter()
        .zip(&fixture.key_pairs)
        .zip(1..)
        .map(|((ct, pair), index)| {
            *fragment_key(&pair.decapsulate(ct), fixture.session.id(), &dealt.dd, index).expose()
        });
    let fragments: Vec<_> = (0..3).map(|place| fixture.fragment(place)).collect();
    let sharing = sharing(&fixture.bound);
    let dealing = dealing(&fixture.bound, &sharing, dealt);
    let table = LagrangeTable::new(&sharing);
    let data_key: DataKey<'_, '_> = dealing
        .unlock(&table, &[(1, &fragments[0]), (3, &fragments[2])])
        .unwrap();
    (
        fragment_keys.collect(),
        *data_key.expose().expose(),
        fragments.iter().map(|f| *f.expose()).collect(),
    )
}

/// A clone of a machine has the same random number generator state and the same counter. If it then writes anything
/// else, no key is used twice.
#[test]
fn a_retry_with_changed_bytes_never_reuses_a_key() {
    let base = common::bound(&[1, 2, 3]);
    let deal_as = |bound: &Binding, value: &[u8], content_type: &str| {
        let session = session(bound, &key_pairs(3), 1);
        let write = write(bound, content_type);
        deal(
            &Portable,
            &mut rng(2),
            &hedge(),
            &write,
            value,
            &sharing(bound),
            &session,
        )
        .unwrap()
    };
    let first = deal_as(&base, b"value", "text/plain");
    let again = deal_as(&base, b"value", "text/plain");
    assert_eq!(
        (&first.sealed, &first.ciphertext, first.dd),
        (&again.sealed, &again.ciphertext, again.dd)
    );

    let (first_fragment_keys, first_data_key, first_fragments) = keys(&base, &first);
    let changed = |change: fn(&mut Binding)| {
        let mut bound = base.clone();
        change(&mut bound);
        bound
    };
    let retries = [
        ("value", base.clone(), &b"other"[..], "text/plain"),
        ("content type", base.clone(), b"value", "text/html"),
        ("epoch", changed(|b| b.epoch += 1), b"value", "text/plain"),
        ("roster", changed(|b| b.roster_hash = [9; 32]), b"value", "text/plain"),
        ("cluster", changed(|b| b.cluster = [9; 16]), b"value", "text/plain"),
        ("tenant", changed(|b| b.tenant = [9; 16]), b"value", "text/plain"),
        ("secret", changed(|b| b.secret = [9; 16]), b"value", "text/plain"),
        ("version", changed(|b| b.version += 1), b"value", "text/plain"),
        (
            "author",
            changed(|b| (b.author, b.dealer) = ([9; 16], [9; 16])),
            b"value",
            "text/plain",
        ),
    ];
    for (name, bound, value, content_type) in retries {
        let retry = deal_as(&bound, value, content_type);
        let (fragment_keys, data_key, fragments) = keys(&bound, &retry);
        for (original, retried) in first_fragment_keys.iter().zip(&fragment_keys) {
            assert_ne!(original, retried, "fragment key after another {name}");
        }
        for (original, retried) in first_fragments.iter().zip(&fragments) {
            assert_ne!(
                original[..32],
                retried[..32],
                "the same polynomial would be masked twice after another {name}"
            );
            assert_ne!(original[32..], retried[32..], "γ after another {name}");
        }
        if data_key == first_data_key {
            assert_eq!(
                retry.ciphertext, first.ciphertext,
                "one data key for two ciphertexts after another {name}"
            );
        }
    }
}

#[test]
fn two_writes_of_one_process_share_nothing_though_the_generator_repeats() {
    let bound = common::bound(&[1, 2, 3]);
    let session = session(&bound, &key_pairs(3), 1);
    let hedge = hedge();
    let write = write(&bound, "text/plain");
    let dealt: Vec<Dealt> = (0..4)
        .map(|_| {
            deal(
                &Portable,
                &mut rng(2),
                &hedge,
                &write,
                b"value",
                &sharing(&bound),
                &session,
            )
            .unwrap()
        })
        .collect();
    let distinct = |field: fn(&Dealt) -> Hash| dealt.iter().map(field).collect::<HashSet<_>>().len();
    assert_eq!(distinct(|dealt| dealt.write_nonce), 4);
    assert_eq!(distinct(|dealt| dealt.key_commitment), 4);
    assert_eq!(distinct(|dealt| dealt.dd), 4);
}

#[test]
fn fragments_of_two_dealings_of_one_value_do_not_mix() {
    let bound = common::bound(&[1, 2, 3]);
    let session = session(&bound, &key_pairs(3), 1);
    let hedge = hedge();
    let write = write(&bound, "text/plain");
    let fixtures: Vec<Fixture> = (0..2)
        .map(|_| {
            let dealt = deal(
                &Portable,
                &mut rng(2),
                &hedge,
                &write,
                b"value",
                &sharing(&bound),
                &session,
            )
            .unwrap();
            let bound = Binding {
                write_nonce: dealt.write_nonce,
                ..bound.clone()
            };
            Fixture {
                bound: bound.clone(),
                key_pairs: key_pairs(3),
                session: common::session(&bound, &key_pairs(3), 1),
                dealt,
            }
        })
        .collect();
    let sharing = sharing(&fixtures[0].bound);
    let first = dealing(&fixtures[0].bound, &sharing, &fixtures[0].dealt);
    let own_fragment = fixtures[0].fragment(0);
    let foreign = copy(&fixtures[1].fragment(1));
    let mixed = [(1, &own_fragment), (2, &foreign)];
    let table = LagrangeTable::new(&sharing);
    let unlocked = first.unlock(&table, &mixed);
    assert_eq!(
        unlocked.unwrap_err(),
        UnlockError::KeyCommitment { indices: vec![1, 2] }
    );
    assert_eq!(first.culprits(&table, &mixed), [2]);
}

#[test]
fn each_seeded_bug_is_found_by_its_test_here() {
    symbolon_sabotage::caught_in(file!());
}
