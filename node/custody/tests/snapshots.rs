//! Tests that a node accepts a snapshot only if t other nodes signed it. Each node counts once, and signers outside the
//! roster do not count.

use bytes::Bytes;
use symbolon_crypto::provider::Portable;
use symbolon_crypto::sign::VerifyingKey;
use symbolon_custody::snapshots::{Claim, SnapshotRefused, SnapshotSignatures, check, statement};
use symbolon_state::testing::TestCluster;
use symbolon_wire::statements::Signer;
use symbolon_wire::v1::{SnapshotEvidence, SnapshotSignature};

fn claim() -> Claim {
    Claim {
        index: 1_000,
        chain: [0xC0; 32],
        state_root: [0x50; 32],
    }
}

/// Signs `claim` as the node at `position`.
fn sign_claim(world: &TestCluster, position: usize, claim: &Claim) -> SnapshotSignature {
    sign_claim_as(world, position, &world.signer(position), claim)
}

/// Signs `claim` with the key of the node at `position`, but with the node index and boot counter of `signer`.
fn sign_claim_as(world: &TestCluster, position: usize, signer: &Signer, claim: &Claim) -> SnapshotSignature {
    let signature = world.nodes[position]
        .signing
        .sign(&statement(signer, &world.roster, claim));
    SnapshotSignature {
        node: signer.node.into(),
        boot_counter: signer.boot_counter,
        incarnation: 0,
        index: claim.index,
        chain: Bytes::copy_from_slice(&claim.chain),
        state_root: Bytes::copy_from_slice(&claim.state_root),
        roster_hash: Bytes::copy_from_slice(&world.roster.hash),
        signature: Bytes::copy_from_slice(&signature),
    }
}

fn boot_key_lookup(world: &TestCluster) -> impl Fn(u16, u64) -> Option<VerifyingKey> {
    let boots = world.machine.boots().clone();
    move |node, counter| {
        let boot = boots.get(&node)?;
        (boot.counter == counter).then(|| boot.signing_key.clone())
    }
}

/// Checks `signatures` over the claim as node 1 would. If too few are valid, the error is the number of valid ones.
fn check_signatures(world: &TestCluster, signatures: Vec<SnapshotSignature>) -> Result<(), usize> {
    let evidence = SnapshotEvidence { signatures };
    match check(
        &claim(),
        &evidence,
        Some(1),
        &world.roster,
        boot_key_lookup(world),
        &Portable,
    ) {
        Ok(()) => Ok(()),
        Err(SnapshotRefused::TooFew { index, found, needed }) => {
            assert_eq!((index, needed), (1_000, usize::from(world.roster.threshold)));
            Err(found)
        }
    }
}

#[test]
fn t_others_are_enough_and_one_fewer_is_not() {
    for (n, t) in [(3, 2), (5, 3), (7, 4)] {
        let world = TestCluster::new(1, n, 1);
        let others: Vec<SnapshotSignature> = (1..n).map(|position| sign_claim(&world, position, &claim())).collect();
        assert_eq!(check_signatures(&world, others.clone()), Ok(()));
        assert_eq!(check_signatures(&world, others[..t].to_vec()), Ok(()));
        assert_eq!(check_signatures(&world, others[others.len() - t..].to_vec()), Ok(()));
        assert_eq!(check_signatures(&world, others[..t - 1].to_vec()), Err(t - 1));
        assert_eq!(check_signatures(&world, Vec::new()), Err(0));
    }
}

#[test]
fn the_receiver_s_own_signature_is_not_counted() {
    let world = TestCluster::new(1, 3, 1);
    let with_own = vec![sign_claim(&world, 0, &claim()), sign_claim(&world, 1, &claim())];
    assert_eq!(check_signatures(&world, with_own), Err(1));
}

#[test]
fn one_member_s_signature_counts_once_however_often_it_comes() {
    let world = TestCluster::new(1, 3, 1);
    let signature = sign_claim(&world, 1, &claim());
    assert_eq!(check_signatures(&world, vec![signature; 100]), Err(1));
}

#[test]
fn a_bad_signature_before_the_good_one_of_the_same_member_does_not_hide_it() {
    let world = TestCluster::new(1, 3, 1);
    let good = sign_claim(&world, 1, &claim());
    let bad = SnapshotSignature {
        signature: vec![1; 64].into(),
        ..good.clone()
    };
    assert_eq!(
        check_signatures(&world, vec![bad, good, sign_claim(&world, 2, &claim())]),
        Ok(())
    );
}

#[test]
fn signatures_over_another_index_chain_or_root_are_not_counted() {
    let world = TestCluster::new(1, 3, 1);
    let other_claims = [
        Claim { index: 999, ..claim() },
        Claim {
            chain: [0xC1; 32],
            ..claim()
        },
        Claim {
            state_root: [0x51; 32],
            ..claim()
        },
    ];
    for other_claim in other_claims {
        let mut other_signature = sign_claim(&world, 1, &other_claim);
        assert_eq!(
            check_signatures(&world, vec![other_signature.clone(), sign_claim(&world, 2, &claim())]),
            Err(1)
        );
        // The right fields next to the signature are not enough; the signed content must match too.
        other_signature.index = claim().index;
        other_signature.chain = claim().chain.to_vec().into();
        other_signature.state_root = claim().state_root.to_vec().into();
        assert_eq!(
            check_signatures(&world, vec![other_signature, sign_claim(&world, 2, &claim())]),
            Err(1)
        );
    }
}

#[test]
fn signatures_of_another_cluster_s_nodes_are_not_counted() {
    let ours = TestCluster::new(1, 3, 1);
    let theirs = TestCluster::new(2, 3, 1);
    let foreign = vec![sign_claim(&theirs, 1, &claim()), sign_claim(&theirs, 2, &claim())];
    assert_eq!(check_signatures(&ours, foreign), Err(0));
}

#[test]
fn a_signature_under_another_member_s_name_is_not_counted() {
    let world = TestCluster::new(1, 3, 1);
    let renamed = SnapshotSignature {
        node: 3,
        ..sign_claim(&world, 1, &claim())
    };
    assert_eq!(
        check_signatures(&world, vec![sign_claim(&world, 1, &claim()), renamed]),
        Err(1)
    );
}

#[test]
fn a_node_outside_the_roster_is_not_counted_though_somebody_knows_its_key() {
    let world = TestCluster::new(1, 3, 1);
    let outsider = Signer {
        node: 9,
        ..world.signer(2)
    };
    let past_u16 = SnapshotSignature {
        node: 65_536 + 3,
        ..sign_claim(&world, 2, &claim())
    };
    let key_of = |node: u16, _: u64| {
        let position = if node == 9 { 2 } else { usize::from(node) - 1 };
        Some(world.nodes[position].signing.verifying_key().clone())
    };
    let is_accepted_with = |signature: SnapshotSignature| {
        let signatures = vec![signature, sign_claim(&world, 1, &claim())];
        check(
            &claim(),
            &SnapshotEvidence { signatures },
            Some(1),
            &world.roster,
            key_of,
            &Portable,
        )
        .is_ok()
    };
    let outsider_signature = sign_claim_as(&world, 2, &outsider, &claim());
    assert!(!is_accepted_with(outsider_signature.clone()) && !is_accepted_with(past_u16));
    assert!(is_accepted_with(sign_claim(&world, 2, &claim())));

    let mut collected = SnapshotSignatures::default();
    collected.record(
        outsider_signature,
        &world.roster,
        world.nodes[2].signing.verifying_key(),
        &Portable,
    );
    assert!(collected.all().is_empty());
}

#[test]
fn a_signature_by_the_key_of_an_earlier_boot_is_not_counted() {
    let mut world = TestCluster::new(1, 3, 1);
    let old = sign_claim(&world, 1, &claim());
    world.boot(1);
    assert_eq!(
        check_signatures(&world, vec![old.clone(), sign_claim(&world, 2, &claim())]),
        Err(1)
    );
    let relabelled = SnapshotSignature { boot_counter: 2, ..old };
    assert_eq!(
        check_signatures(&world, vec![relabelled, sign_claim(&world, 2, &claim())]),
        Err(1)
    );
    assert_eq!(
        check_signatures(
            &world,
            vec![sign_claim(&world, 1, &claim()), sign_claim(&world, 2, &claim())]
        ),
        Ok(())
    );
}

#[test]
fn a_signature_of_another_length_is_not_counted() {
    let world = TestCluster::new(1, 3, 1);
    for length in [0, 63, 65] {
        let mut resized = sign_claim(&world, 1, &claim());
        let mut bytes = resized.signature.to_vec();
        bytes.resize(length, 0);
        resized.signature = bytes.into();
        assert_eq!(
            check_signatures(&world, vec![resized, sign_claim(&world, 2, &claim())]),
            Err(1),
            "{length} bytes"
        );
    }
}

fn collect_signature(collected: &mut SnapshotSignatures, world: &TestCluster, signature: SnapshotSignature) {
    let position = usize::try_from(signature.node).unwrap() - 1;
    let key = world.nodes[position].signing.verifying_key();
    collected.record(signature, &world.roster, key, &Portable);
}

#[test]
fn signatures_with_oversized_unsigned_fields_are_dropped() {
    let world = TestCluster::new(1, 3, 1);
    let mut collected = SnapshotSignatures::default();
    let large = SnapshotSignature {
        roster_hash: vec![0; 1 << 20].into(),
        ..sign_claim(&world, 1, &claim())
    };
    collect_signature(&mut collected, &world, large);
    assert!(collected.all().is_empty());
}

#[test]
fn what_is_collected_for_a_claim_is_evidence_for_it_and_for_no_other() {
    let world = TestCluster::new(1, 3, 1);
    let mut collected = SnapshotSignatures::default();
    let other_claim = Claim {
        state_root: [9; 32],
        ..claim()
    };
    collect_signature(&mut collected, &world, sign_claim(&world, 0, &other_claim));
    collect_signature(&mut collected, &world, sign_claim(&world, 1, &claim()));
    collect_signature(&mut collected, &world, sign_claim(&world, 2, &claim()));
    assert_eq!(collected.evidence(&claim()).signatures.len(), 2);
    assert_eq!(collected.evidence(&other_claim).signatures.len(), 1);
    assert_eq!(collected.all().len(), 3);
    let evidence = collected.evidence(&claim());
    assert!(
        check(
            &claim(),
            &evidence,
            Some(1),
            &world.roster,
            boot_key_lookup(&world),
            &Portable
        )
        .is_ok()
    );
    let unsigned_claim = Claim {
        index: 1_001,
        ..claim()
    };
    assert!(collected.evidence(&unsigned_claim).signatures.is_empty());
}

#[test]
fn forged_foreign_and_misshapen_signatures_are_not_kept() {
    let world = TestCluster::new(1, 3, 1);
    let theirs = TestCluster::new(2, 3, 1);
    let mut collected = SnapshotSignatures::default();
    let good = sign_claim(&world, 1, &claim());
    let bad_signatures = [
        SnapshotSignature {
            signature: vec![1; 64].into(),
            ..good.clone()
        },
        SnapshotSignature {
            state_root: vec![9; 32].into(),
            ..good.clone()
        },
        SnapshotSignature {
            chain: vec![9; 31].into(),
            ..good.clone()
        },
        SnapshotSignature {
            boot_counter: 7,
            ..good.clone()
        },
        sign_claim(&theirs, 1, &claim()),
        sign_claim(&world, 2, &claim()),
    ];
    let key = world.nodes[1].signing.verifying_key();
    for signature in bad_signatures {
        collected.record(signature, &world.roster, key, &Portable);
    }
    assert!(collected.all().is_empty());
    collected.record(good, &world.roster, key, &Portable);
    assert_eq!(collected.all().len(), 1);
}

#[test]
fn the_latest_eight_marks_are_kept_and_older_ones_forgotten() {
    let world = TestCluster::new(1, 3, 1);
    let mut collected = SnapshotSignatures::default();
    let claim_at = |index| Claim { index, ..claim() };
    for index in 1..=20 {
        collect_signature(&mut collected, &world, sign_claim(&world, 1, &claim_at(index)));
    }
    let retained_indices: Vec<u64> = collected.all().iter().map(|signature| signature.index).collect();
    assert_eq!(retained_indices, (13..=20).collect::<Vec<_>>());
}

#[test]
fn a_member_that_signs_marks_far_ahead_pushes_out_nobody_else_s() {
    let world = TestCluster::new(1, 3, 1);
    let mut collected = SnapshotSignatures::default();
    for ahead in 0..100 {
        let future_claim = Claim {
            index: u64::MAX - ahead,
            ..claim()
        };
        collect_signature(&mut collected, &world, sign_claim(&world, 0, &future_claim));
    }
    for position in [1, 2] {
        collect_signature(&mut collected, &world, sign_claim(&world, position, &claim()));
    }
    assert_eq!(collected.evidence(&claim()).signatures.len(), 2);
    assert!(collected.all().len() <= 10, "and memory is bounded");
}

/// Collects signatures over `roots` (pairs of node position and state root) at one log index. Returns the nodes that
/// contradict the node at `own_position`, or `None` if fewer than t agree against it.
fn contradicting_nodes(world: &TestCluster, own_position: usize, roots: &[(usize, u8)]) -> Option<Vec<u16>> {
    let mut collected = SnapshotSignatures::default();
    for (position, root) in roots {
        let claim = Claim {
            state_root: [*root; 32],
            ..claim()
        };
        collect_signature(&mut collected, world, sign_claim(world, *position, &claim));
    }
    let divergence = collected.find_contradiction(world.roster.nodes[own_position].index, world.roster.threshold);
    divergence.map(|divergence| {
        assert_eq!(divergence.index, claim().index);
        divergence.against
    })
}

#[test]
fn only_the_node_whose_state_t_others_contradict_finds_out() {
    let three_nodes = TestCluster::new(1, 3, 1);
    let roots = [(0, 1), (1, 1), (2, 9)];
    assert_eq!(contradicting_nodes(&three_nodes, 2, &roots), Some(vec![1, 2]));
    assert_eq!(contradicting_nodes(&three_nodes, 0, &roots), None);
    assert_eq!(contradicting_nodes(&three_nodes, 1, &roots), None);
    let five_nodes = TestCluster::new(1, 5, 1);
    let roots = [(0, 9), (1, 1), (2, 8), (3, 1), (4, 1)];
    assert_eq!(contradicting_nodes(&five_nodes, 0, &roots), Some(vec![2, 4, 5]));
    assert_eq!(contradicting_nodes(&five_nodes, 2, &roots), Some(vec![2, 4, 5]));
    assert_eq!(contradicting_nodes(&five_nodes, 1, &roots), None);
}

#[test]
fn fewer_than_t_equal_states_contradict_nobody() {
    let three_nodes = TestCluster::new(1, 3, 1);
    assert_eq!(
        contradicting_nodes(&three_nodes, 2, &[(1, 1), (2, 9)]),
        None,
        "one liar is not enough"
    );
    assert_eq!(contradicting_nodes(&three_nodes, 2, &[(0, 1), (1, 2), (2, 9)]), None);
    assert_eq!(
        contradicting_nodes(&three_nodes, 2, &[(0, 1), (1, 1)]),
        None,
        "it has not said itself"
    );
    let five_nodes = TestCluster::new(1, 5, 1);
    assert_eq!(contradicting_nodes(&five_nodes, 0, &[(0, 9), (1, 1), (2, 1)]), None);
}

#[test]
fn an_older_mark_that_is_contradicted_is_found_though_a_newer_one_is_not_signed_by_others_yet() {
    let world = TestCluster::new(1, 3, 1);
    let mut collected = SnapshotSignatures::default();
    let other_claim = Claim {
        state_root: [9; 32],
        ..claim()
    };
    let newer = Claim {
        index: claim().index + 1,
        ..other_claim.clone()
    };
    collect_signature(&mut collected, &world, sign_claim(&world, 2, &other_claim));
    collect_signature(&mut collected, &world, sign_claim(&world, 2, &newer));
    for position in [0, 1] {
        collect_signature(&mut collected, &world, sign_claim(&world, position, &claim()));
    }
    let divergence = collected.find_contradiction(3, world.roster.threshold).unwrap();
    assert_eq!((divergence.index, divergence.against), (claim().index, vec![1, 2]));
}

#[test]
fn the_proof_of_a_pinned_snapshot_is_neither_displaced_nor_taken_back() {
    let world = TestCluster::new(1, 3, 1);
    let mut collected = SnapshotSignatures::default();
    for index in claim().index..claim().index + 20 {
        collected.pin(claim().index, index);
        for position in [0, 1] {
            collect_signature(
                &mut collected,
                &world,
                sign_claim(&world, position, &Claim { index, ..claim() }),
            );
        }
    }
    let other_claim = Claim {
        state_root: [9; 32],
        ..claim()
    };
    collect_signature(&mut collected, &world, sign_claim(&world, 1, &other_claim));
    assert_eq!(collected.agreed_claim(claim().index, 2), Some(claim()));
    assert_eq!((collected.pinned().len(), collected.all().len()), (2 * 4, 2 * 8));
}

#[test]
fn a_signature_that_could_not_be_passed_on_is_not_counted() {
    let world = TestCluster::new(1, 3, 1);
    let altered = SnapshotSignature {
        index: 0,
        ..sign_claim(&world, 1, &claim())
    };
    assert_eq!(
        check_signatures(&world, vec![altered, sign_claim(&world, 2, &claim())]),
        Err(1)
    );
}

#[test]
fn each_seeded_bug_is_found_by_its_test_here() {
    symbolon_sabotage::caught_in(file!());
}
