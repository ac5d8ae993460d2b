//! Tests the comparison of log heads: which nodes are excluded, which freeze, and that two honest nodes that differ
//! never both continue.

use bytes::Bytes;
use std::sync::Arc;
use symbolon_crypto::Hash;
use symbolon_crypto::enc::hash_enc;
use symbolon_crypto::provider::Portable;
use symbolon_custody::divergence::{Finding, HeadAnnouncement, Heads, check};
use symbolon_state::testing::TestCluster;
use symbolon_wire::statements::Signer;
use symbolon_wire::v1::{BootKeys, Head};

/// Returns the chain value at `index` in one of the histories of these tests.
fn chain(history: u8, index: u64) -> Hash {
    hash_enc(&[&[history], &index.to_be_bytes()])
}

const A: u8 = b'a';
const B: u8 = b'b';

fn head(node: u16, index: u64, history: u8) -> Head {
    Head {
        node: node.into(),
        boot_counter: 1,
        index,
        chain: Bytes::copy_from_slice(&chain(history, index)),
        signature: Bytes::new(),
    }
}

/// Returns no chain value for any index, like a node that has not applied that far.
fn not_applied(_: u64) -> Option<Hash> {
    None
}

/// Returns the chain value at `index` for a node on history A that has applied everything.
fn on_a(index: u64) -> Option<Hash> {
    Some(chain(A, index))
}

fn newest(heads: &Heads) -> Vec<Head> {
    heads
        .announcements()
        .into_iter()
        .map(|announcement| announcement.head)
        .collect()
}

fn excluded(heads: &Heads) -> Vec<u16> {
    heads.excluded().collect()
}

fn contested(heads: &Heads) -> Vec<u64> {
    heads.contested().collect()
}

#[test]
fn heads_that_agree_find_nothing() {
    let mut heads = Heads::new(1, 2);
    for index in 1..10 {
        for node in [2, 3] {
            assert_eq!(heads.record(head(node, index, A), on_a), Finding::Nothing);
        }
    }
    assert_eq!((contested(&heads), excluded(&heads)), (vec![], vec![]));
}

#[test]
fn two_heads_of_one_node_at_one_index_exclude_it_and_both_are_kept_as_evidence() {
    let mut heads = Heads::new(1, 2);
    heads.record(head(2, 5, A), not_applied);
    let finding = heads.record(head(2, 5, B), not_applied);
    let expected = Finding::Equivocation {
        node: 2,
        first: head(2, 5, A),
        second: head(2, 5, B),
    };
    assert_eq!(finding, expected);
    assert!(heads.is_excluded(2) && !heads.is_excluded(3));
    assert_eq!(excluded(&heads), [2]);
    assert_eq!(newest(&heads), [head(2, 5, A), head(2, 5, B)], "for the others to see");
}

#[test]
fn equivocation_across_a_reboot_is_equivocation() {
    let mut heads = Heads::new(1, 2);
    heads.record(head(2, 5, A), not_applied);
    let later = Head {
        boot_counter: 2,
        ..head(2, 5, B)
    };
    assert!(matches!(
        heads.record(later, not_applied),
        Finding::Equivocation { node: 2, .. }
    ));
}

#[test]
fn the_same_head_again_is_no_equivocation() {
    let mut heads = Heads::new(1, 2);
    for _ in 0..3 {
        assert_eq!(heads.record(head(2, 5, A), not_applied), Finding::Nothing);
    }
    assert_eq!(
        heads.record(head(2, 6, B), not_applied),
        Finding::Nothing,
        "nor is one at another index"
    );
    assert!(excluded(&heads).is_empty());
}

#[test]
fn heads_of_an_excluded_node_are_ignored() {
    let mut heads = Heads::new(1, 2);
    heads.record(head(2, 5, A), not_applied);
    heads.record(head(2, 5, B), not_applied);
    for history in [A, B] {
        assert_eq!(heads.record(head(2, 6, history), on_a), Finding::Nothing);
    }
    assert!(contested(&heads).is_empty(), "it no longer contradicts");
    let contradicted = heads.record(head(3, 6, B), on_a);
    let expected = Finding::Freeze {
        index: 6,
        against: vec![3],
    };
    assert_eq!(contradicted, expected, "nor does it support");
}

#[test]
fn a_node_alone_against_one_freezes() {
    let mut heads = Heads::new(1, 2);
    let expected = Finding::Freeze {
        index: 7,
        against: vec![2],
    };
    assert_eq!(heads.record(head(2, 7, B), on_a), expected);
    assert_eq!(contested(&heads), [7]);
}

#[test]
fn a_node_that_t_heads_support_goes_on_and_names_the_other() {
    for (threshold, supporters) in [(2, vec![2]), (3, vec![2, 3]), (4, vec![2, 3, 4])] {
        let mut heads = Heads::new(1, threshold);
        for node in supporters {
            assert_eq!(heads.record(head(node, 7, A), on_a), Finding::Nothing);
        }
        assert_eq!(
            heads.record(head(7, 7, B), on_a),
            Finding::Outvoted { node: 7, index: 7 }
        );
        assert!(contested(&heads).is_empty());
        assert!(
            heads.is_outvoted(7) && !heads.is_outvoted(2),
            "only the other is not followed"
        );
    }
}

#[test]
fn a_node_is_not_outvoted_by_one_that_turns_out_to_equivocate() {
    let mut heads = Heads::new(1, 2);
    heads.record(head(2, 7, A), on_a);
    heads.record(head(3, 7, B), on_a);
    assert!(heads.is_outvoted(3));
    heads.record(head(2, 7, B), on_a);
    assert!(heads.is_excluded(2) && !heads.is_outvoted(3));
    let finding = heads.compare(7, &chain(A, 7));
    assert!(matches!(finding, Finding::Freeze { index: 7, .. }), "{finding:?}");
}

#[test]
fn a_node_below_quorum_freezes() {
    for (threshold, supporters) in [(3, vec![2]), (4, vec![2, 3])] {
        let mut heads = Heads::new(1, threshold);
        for node in supporters {
            heads.record(head(node, 7, A), on_a);
        }
        assert!(matches!(heads.record(head(7, 7, B), on_a), Finding::Freeze { .. }));
    }
}

#[test]
fn agreement_counts_at_later_indices_not_earlier_ones() {
    let mut heads = Heads::new(1, 2);
    heads.record(head(2, 6, A), on_a);
    assert!(matches!(
        heads.record(head(3, 7, B), on_a),
        Finding::Freeze { index: 7, .. }
    ));
    let mut heads = Heads::new(1, 2);
    heads.record(head(2, 8, A), on_a);
    assert_eq!(
        heads.record(head(3, 7, B), on_a),
        Finding::Outvoted { node: 3, index: 7 }
    );
}

/// A node that installed a snapshot cannot say what the log was before it.
#[test]
fn a_false_head_where_the_others_keep_no_chain_value_freezes_nobody_for_good() {
    let mut heads = Heads::new(1, 2);
    assert!(matches!(heads.record(head(3, 7, B), on_a), Finding::Freeze { .. }));
    heads.record(head(2, 5_000, A), on_a);
    assert_eq!(heads.take_indices_to_compare(5_000), [7]);
    assert_eq!(heads.compare(7, &chain(A, 7)), Finding::Outvoted { node: 3, index: 7 });
    assert!(contested(&heads).is_empty());
}

#[test]
fn the_head_by_which_a_node_supports_this_one_is_kept_and_passed_on() {
    let mut heads = Heads::new(1, 2);
    heads.record(head(2, 8, A), on_a);
    heads.record(head(3, 7, B), on_a);
    for index in 1_000..3_000 {
        heads.record(head(2, index, A), not_applied);
    }
    assert!(newest(&heads).contains(&head(2, 8, A)));
    for index in heads.take_indices_to_compare(u64::MAX) {
        // At these indices, this node keeps no chain value.
        assert!(index == 8 || index >= 1_000);
    }
    assert!(newest(&heads).contains(&head(2, 8, A)));
}

/// A node that invents boots can make others forget the genuine ones, but not those kept together with a head.
#[test]
fn heads_are_passed_on_with_the_boots_that_signed_them() {
    let mut heads = Heads::new(1, 2);
    let boot = |counter| {
        Some(Arc::new(BootKeys {
            boot_counter: counter,
            ..BootKeys::default()
        }))
    };
    let announce = |head, counter| HeadAnnouncement {
        head,
        boot: boot(counter),
    };
    heads.record(announce(head(2, 8, A), 3), on_a);
    heads.record(announce(head(3, 7, A), 4), on_a);
    heads.record(announce(head(3, 7, B), 5), on_a);
    let boots = heads.announcements().into_iter().map(|announcement| announcement.boot);
    assert!(boots.eq([boot(3), boot(4), boot(5)]), "of evidence, too");
}

#[test]
fn a_node_that_differs_once_never_supports() {
    let mut heads = Heads::new(1, 2);
    heads.record(head(2, 9, A), on_a);
    assert_eq!(
        heads.record(head(3, 7, B), on_a),
        Finding::Outvoted { node: 3, index: 7 }
    );
    assert!(matches!(
        heads.record(head(2, 8, B), on_a),
        Finding::Freeze { index: 8, .. }
    ));
    assert!(!heads.is_outvoted(3));
    assert!(
        heads.take_indices_to_compare(9).contains(&7),
        "it was outvoted by one that does not count"
    );
    assert!(matches!(heads.compare(7, &chain(A, 7)), Finding::Freeze { .. }));
    heads.record(head(2, 10, A), on_a);
    assert_eq!(contested(&heads), [7, 8]);
}

#[test]
fn a_node_s_own_head_sent_back_to_it_supports_nothing() {
    let mut heads = Heads::new(1, 2);
    heads.record(head(1, 7, A), on_a);
    assert!(matches!(heads.record(head(2, 7, B), on_a), Finding::Freeze { .. }));
}

#[test]
fn only_agreement_at_the_contested_index_or_later_unfreezes_a_node() {
    let mut heads = Heads::new(1, 2);
    heads.record(head(2, 7, B), on_a);
    heads.record(head(3, 6, A), on_a);
    assert_eq!(contested(&heads), [7]);
    assert_eq!(newest(&heads), [head(2, 7, B), head(3, 6, A)], "told to all");
    assert_eq!(
        heads.record(head(3, 7, A), on_a),
        Finding::Outvoted { node: 2, index: 7 }
    );
    assert!(contested(&heads).is_empty());
}

#[test]
fn a_node_that_was_outvoted_cannot_freeze_the_others_again() {
    let mut heads = Heads::new(1, 2);
    heads.record(head(3, 7, A), on_a);
    heads.record(head(2, 7, B), on_a);
    for index in 8..20 {
        assert_eq!(heads.record(head(2, index, B), on_a), Finding::Nothing);
    }
    assert!(contested(&heads).is_empty());
}

#[test]
fn a_node_that_was_outvoted_counts_again_when_a_supporter_is_excluded() {
    let mut heads = Heads::new(1, 2);
    heads.record(head(3, 7, A), on_a);
    heads.record(head(2, 7, B), on_a);
    heads.record(head(2, 8, B), on_a);
    heads.record(head(3, 7, B), on_a);
    assert_eq!(excluded(&heads), [3]);
    assert_eq!(heads.take_indices_to_compare(7), [7]);
    assert!(matches!(heads.compare(7, &chain(A, 7)), Finding::Freeze { .. }));
    assert_eq!(contested(&heads), [7]);
}

#[test]
fn one_node_can_contest_only_one_index() {
    let mut heads = Heads::new(1, 2);
    for index in (1..1_000).rev() {
        heads.record(head(2, index, B), on_a);
    }
    assert_eq!(contested(&heads), [999]);
    let mut heads = Heads::new(1, 2);
    for index in 1..1_000 {
        heads.record(head(2, index, B), not_applied);
    }
    for index in heads.take_indices_to_compare(u64::MAX) {
        heads.compare(index, &chain(A, index));
    }
    assert_eq!(heads.contested().count(), 1);
}

#[test]
fn heads_sent_later_do_not_make_a_frozen_node_forget_why() {
    let mut heads = Heads::new(1, 2);
    heads.record(head(2, 7, B), on_a);
    for index in 1_000..3_000 {
        heads.record(head(2, index, B), not_applied);
    }
    assert!(heads.take_indices_to_compare(7).contains(&7));
    assert!(matches!(heads.compare(7, &chain(A, 7)), Finding::Freeze { .. }));
}

#[test]
fn when_the_only_one_who_contradicts_is_excluded_the_node_goes_on() {
    let mut heads = Heads::new(1, 2);
    heads.record(head(2, 7, B), on_a);
    heads.record(head(2, 9, A), not_applied);
    heads.record(head(2, 9, B), not_applied);
    assert_eq!(excluded(&heads), [2]);
    assert_eq!(heads.take_indices_to_compare(7), [7]);
    assert_eq!(heads.compare(7, &chain(A, 7)), Finding::Nothing);
    assert!(contested(&heads).is_empty());
    // A node that the excluded one has deceived may answer only now.
    assert!(matches!(heads.record(head(3, 7, B), on_a), Finding::Freeze { .. }));
}

#[test]
fn heads_that_came_early_wait_until_the_node_has_applied_that_far() {
    let mut heads = Heads::new(1, 2);
    for index in [5, 9, 7] {
        assert_eq!(heads.record(head(2, index, B), not_applied), Finding::Nothing);
    }
    heads.record(head(3, 7, B), not_applied);
    assert_eq!(heads.take_indices_to_compare(4), Vec::<u64>::new());
    assert_eq!(heads.take_indices_to_compare(8), [5, 7]);
    assert_eq!(heads.take_indices_to_compare(8), Vec::<u64>::new(), "each once");
    let frozen = heads.compare(7, &chain(A, 7));
    let expected = Finding::Freeze {
        index: 7,
        against: vec![2, 3],
    };
    assert_eq!(frozen, expected);
    assert_eq!(
        heads.take_indices_to_compare(u64::MAX),
        [7, 9],
        "what is contested always"
    );
}

#[test]
fn a_head_that_was_compared_when_it_came_does_not_wait() {
    let mut heads = Heads::new(1, 2);
    heads.record(head(2, 5, A), on_a);
    assert_eq!(heads.take_indices_to_compare(10), Vec::<u64>::new());
}

/// A head may arrive while the node applies its index: after the waiting heads were compared, but before the node's
/// chain value there is visible.
#[test]
fn a_head_that_came_just_before_its_index_was_applied_is_not_missed() {
    let mut heads = Heads::new(1, 2);
    assert_eq!(heads.take_indices_to_compare(5), Vec::<u64>::new());
    heads.record(head(2, 5, B), not_applied);
    assert_eq!(heads.take_indices_to_compare(5), [5]);
}

#[test]
fn when_a_supporter_is_excluded_what_it_supported_is_compared_again() {
    let mut heads = Heads::new(1, 2);
    assert_eq!(heads.record(head(2, 7, A), on_a), Finding::Nothing);
    assert!(matches!(
        heads.record(head(3, 7, B), on_a),
        Finding::Outvoted { node: 3, .. }
    ));
    assert!(matches!(
        heads.record(head(2, 7, B), on_a),
        Finding::Equivocation { node: 2, .. }
    ));
    assert_eq!(heads.take_indices_to_compare(7), [7]);
    let expected = Finding::Freeze {
        index: 7,
        against: vec![3],
    };
    assert_eq!(heads.compare(7, &chain(A, 7)), expected);
}

#[test]
fn a_head_far_ahead_does_not_hide_the_ones_that_can_be_compared() {
    let mut heads = Heads::new(1, 2);
    heads.record(head(2, 7, A), on_a);
    heads.record(head(2, u64::MAX, A), not_applied);
    assert_eq!(newest(&heads), [head(2, 7, A), head(2, u64::MAX, A)]);
    heads.record(head(2, 8, A), on_a);
    assert_eq!(newest(&heads), [head(2, 8, A), head(2, u64::MAX, A)]);
}

#[test]
fn memory_is_bounded_whatever_a_node_signs() {
    let mut heads = Heads::new(1, 2);
    for index in 0..2_000 {
        heads.record(head(2, index * 3, A), not_applied);
        heads.record(head(3, u64::MAX - index, A), not_applied);
    }
    let waiting = heads.take_indices_to_compare(u64::MAX);
    assert_eq!(waiting.len(), 2 * 512);
    assert!(newest(&heads).len() <= 4);
    // The latest heads are kept, so a node that floods with heads far ahead harms only itself.
    assert!(waiting.contains(&(1_999 * 3)) && !waiting.contains(&0));
}

#[test]
fn a_node_number_that_no_node_can_have_is_ignored() {
    let mut heads = Heads::new(1, 2);
    let out_of_range = Head {
        node: 65_536 + 2,
        ..head(2, 5, B)
    };
    assert_eq!(heads.record(out_of_range, on_a), Finding::Nothing);
    assert!(newest(&heads).is_empty());
}

#[test]
fn a_head_counts_only_with_the_signature_of_its_node_boot_and_cluster() {
    let mut world = TestCluster::new(1, 3, 1);
    world.boot(0);
    let signer = world.signer(0);
    let key = world.nodes[0].signing.verifying_key().clone();
    let sign = |index: u64, chain: &Hash| Head {
        node: 1,
        boot_counter: 2,
        index,
        chain: Bytes::copy_from_slice(chain),
        signature: Bytes::copy_from_slice(&world.nodes[0].signing.sign(&signer.head(index, chain))),
    };
    let good = sign(5, &chain(A, 5));
    let verifies = |head: &Head, signer: &Signer| check(head, signer, &key, &Portable);
    assert!(verifies(&good, &signer));

    let mut other = sign(6, &chain(A, 6));
    other.index = 5;
    assert!(!verifies(&other, &signer), "another index");
    let mut other = sign(5, &chain(B, 5));
    other.chain = good.chain.clone();
    assert!(!verifies(&other, &signer), "another chain");
    let other = Head {
        node: 2,
        ..good.clone()
    };
    assert!(!verifies(&other, &signer), "another node");
    let other = Head {
        boot_counter: 1,
        ..good.clone()
    };
    assert!(!verifies(&other, &signer), "another boot");
    let signers = [
        Signer { node: 2, ..signer },
        Signer {
            boot_counter: 1,
            ..signer
        },
        Signer {
            cluster: symbolon_wire::ids::ClusterId([9; 16]),
            ..signer
        },
    ];
    for other in signers {
        assert!(!verifies(&good, &other), "{other:?}");
    }
    let other_key = world.nodes[1].signing.verifying_key();
    assert!(!check(&good, &signer, other_key, &Portable), "another key");
    for length in [0, 31, 33] {
        let mut other = good.clone();
        other.chain = vec![1; length].into();
        assert!(!verifies(&other, &signer), "a chain value of {length} bytes");
    }
    let mut other = good.clone();
    other.signature.truncate(63);
    assert!(!verifies(&other, &signer), "a cut signature");
}

#[test]
fn each_seeded_bug_is_found_by_its_test_here() {
    symbolon_sabotage::caught_in(file!());
}

/// In this test, a snapshot is about to replace the state of node 1, which ends at index 7.
#[test]
fn a_state_is_replaced_once_t_nodes_agree_with_the_log_up_to_its_end() {
    let mut heads = Heads::new(1, 2);
    assert!(!heads.check_replaceable(7, false), "nobody was asked yet");
    assert_eq!(Vec::from_iter(heads.indices_to_request()), [7]);
    heads.record(head(2, 6, A), on_a);
    assert!(!heads.check_replaceable(7, false), "of 7 it says nothing");
    heads.record(head(3, 9, A), |index| (index <= 7).then(|| chain(A, index)));
    assert!(
        !heads.check_replaceable(7, false),
        "nor can it be told whether 9 follows it"
    );
    heads.record(head(2, 7, A), on_a);
    assert!(!heads.check_replaceable(7, false), "nobody was told its own head there");
    assert_eq!(heads.index_to_sign(), Some(7));
    heads.store_replaced_head(head(1, 7, A));
    assert!(heads.check_replaceable(7, false));
    assert!(heads.indices_to_request().is_empty());
    // Another snapshot follows directly. It may not replace the state either until this node has announced its head at
    // that index.
    assert!(!heads.check_replaceable(8, false), "it has moved");
    assert_eq!(heads.index_to_sign(), Some(8));
    assert_eq!(
        Vec::from_iter(heads.replaced_heads().cloned()),
        [head(1, 7, A)],
        "told all the same"
    );
    for index in 8..100 {
        heads.store_replaced_head(head(1, index, A));
    }
    assert_eq!(heads.replaced_heads().count(), 4);
}

#[test]
fn a_state_that_is_contradicted_is_not_replaced() {
    let mut heads = Heads::new(1, 2);
    assert!(!heads.check_replaceable(7, false));
    assert!(matches!(heads.record(head(3, 7, B), on_a), Finding::Freeze { .. }));
    heads.record_missing_chain(2, &[7]);
    heads.record_missing_chain(3, &[7]);
    assert!(!heads.check_replaceable(7, false));
}

/// The others must learn that a node alone agreed with a replaced history.
#[test]
fn heads_at_a_replaced_states_end_are_still_passed_on() {
    let mut heads = Heads::new(1, 2);
    heads.store_replaced_head(head(1, 7, A));
    heads.record(head(2, 7, A), on_a);
    assert!(heads.check_replaceable(7, false));
    assert!(!heads.check_replaceable(8, false), "another snapshot follows it");
    for index in 8..20 {
        heads.record(head(2, index, A), on_a);
    }
    assert!(newest(&heads).contains(&head(2, 7, A)));
}

#[test]
fn t_others_must_confirm_that_chain_values_are_gone() {
    let mut heads = Heads::new(1, 2);
    heads.store_replaced_head(head(1, 7, A));
    assert!(!heads.check_replaceable(7, false));
    heads.record_missing_chain(2, &[6, 8]);
    heads.record_missing_chain(3, &[7]);
    assert!(!heads.check_replaceable(7, false), "one may lie");
    assert!(heads.check_replaceable(7, true), "the other one is lost");
    heads.record_missing_chain(2, &[7, 8]);
    assert!(heads.check_replaceable(7, false));
    heads.record(head(2, 5, A), not_applied);
    heads.record(head(2, 5, B), not_applied);
    assert!(
        !heads.check_replaceable(7, false),
        "what an excluded node says counts no more"
    );
}

#[test]
fn a_contradiction_that_arrived_early_counts_before_a_later_one() {
    let mut heads = Heads::new(1, 2);
    // Both heads arrive before this node has applied index 22. Node 2 never gets further while this node is frozen.
    assert_eq!(heads.record(head(3, 22, B), not_applied), Finding::Nothing);
    assert_eq!(heads.record(head(2, 22, A), not_applied), Finding::Nothing);

    let finding = heads.record(head(3, 23, B), on_a);
    assert_eq!(finding, Finding::Outvoted { node: 3, index: 22 });
    for index in heads.take_indices_to_compare(23) {
        assert_eq!(heads.compare(index, &chain(A, index)), Finding::Nothing);
    }
    assert_eq!(heads.contested().count(), 0);
    assert!(heads.is_outvoted(3));
}

#[test]
fn another_node_s_head_does_not_skip_a_contradiction_that_arrived_early() {
    let mut heads = Heads::new(1, 2);
    for index in [22, 23] {
        assert_eq!(heads.record(head(3, index, B), not_applied), Finding::Nothing);
    }

    let finding = heads.record(head(2, 23, A), on_a);
    assert_eq!(finding, Finding::Outvoted { node: 3, index: 22 });
    assert_eq!(heads.contested().count(), 0, "support at 23 counts at 22");
}

#[test]
fn a_new_contradiction_freezes_a_node_while_an_earlier_one_is_outvoted() {
    let mut heads = Heads::new(1, 2);
    for early_head in [head(3, 22, B), head(3, 23, B), head(2, 22, A)] {
        assert_eq!(heads.record(early_head, not_applied), Finding::Nothing);
    }

    let (index, against) = (23, vec![2]);
    assert_eq!(heads.record(head(2, 23, B), on_a), Finding::Freeze { index, against });
}

#[test]
fn a_contradiction_that_arrived_early_freezes_a_node_without_support() {
    let mut heads = Heads::new(1, 2);
    assert_eq!(heads.record(head(3, 22, B), not_applied), Finding::Nothing);

    let (index, against) = (22, vec![3]);
    assert_eq!(heads.record(head(3, 23, B), on_a), Finding::Freeze { index, against });
    for index in heads.take_indices_to_compare(23) {
        heads.compare(index, &chain(A, index));
    }
    assert_eq!(Vec::from_iter(heads.contested()), [22]);
}

#[test]
fn two_supporters_that_contradict_at_one_index_both_stop_counting() {
    let mut heads = Heads::new(1, 3);
    for node in [2, 3, 4] {
        assert_eq!(heads.record(head(node, 30, A), on_a), Finding::Nothing);
    }
    for node in [2, 3] {
        assert_eq!(heads.record(head(node, 20, B), not_applied), Finding::Nothing);
    }

    let (index, against) = (20, vec![2, 3]);
    assert_eq!(heads.compare(20, &chain(A, 20)), Finding::Freeze { index, against });
}

#[test]
fn a_flood_of_heads_far_ahead_does_not_hide_a_supporter_s_contradiction() {
    let mut heads = Heads::new(1, 2);
    for index in 1_000_000..1_002_000 {
        assert_eq!(heads.record(head(3, index, A), not_applied), Finding::Nothing);
        if index == 1_000_000 {
            assert_eq!(heads.record(head(3, 30, A), on_a), Finding::Nothing);
        }
    }
    let finding = heads.record(head(2, 25, B), on_a);
    assert_eq!(finding, Finding::Outvoted { node: 2, index: 25 });

    // Node 3 supports the log of node 2 as well, and node 2 passes that head on.
    let (index, against) = (31, vec![3]);
    assert_eq!(heads.record(head(3, 31, B), on_a), Finding::Freeze { index, against });
    let is_evidence = |announcement: &HeadAnnouncement| announcement.head == head(3, 31, B);
    assert!(heads.announcements().iter().any(is_evidence));
}

/// One of two honest nodes whose logs differ from the first entry on, because node 3 leads and lies to them.
struct DivergedNode {
    node: u16,
    history: u8,
    applied: u64,
    heads: Heads,
}

impl DivergedNode {
    /// Returns a node that has applied `applied` entries, and has the leader's support for all of them.
    fn new(node: u16, history: u8, applied: u64) -> Self {
        let mut diverged = Self {
            node,
            history,
            applied: 0,
            heads: Heads::new(node, 2),
        };
        diverged.advance_with_support(applied);
        diverged
    }

    fn receive(&mut self, head: Head) {
        let (history, applied) = (self.history, self.applied);
        self.heads
            .record(head, |index| (index <= applied).then(|| chain(history, index)));
    }

    fn advance_with_support(&mut self, applied: u64) {
        self.applied = applied;
        self.receive(head(3, applied, self.history));
        for index in self.heads.take_indices_to_compare(applied) {
            self.heads.compare(index, &chain(self.history, index));
        }
    }

    /// Delivers the heads of one gossip message to `receiver`.
    fn gossip_to(&self, receiver: &mut Self) {
        let own_indices = self.heads.differing_indices().into_iter().chain([self.applied]);
        let own_heads = own_indices.map(|index| head(self.node, index, self.history));
        for head in own_heads.chain(newest(&self.heads)) {
            if head.node != u32::from(receiver.node) {
                receiver.receive(head);
            }
        }
    }

    fn is_frozen(&self) -> bool {
        self.heads.contested().next().is_some()
    }
}

#[test]
fn a_node_that_the_leader_keeps_behind_notices_that_it_was_outvoted() {
    let (mut ahead, mut behind) = (DivergedNode::new(1, A, 20), DivergedNode::new(2, B, 10));
    // The leader's head at 10 does not reach the other node, so only the two honest nodes' own heads can help.
    ahead.receive(head(2, 10, B));
    assert!(ahead.heads.is_outvoted(2));
    assert!(!behind.heads.is_outvoted(1));

    ahead.gossip_to(&mut behind);
    assert_eq!(Vec::from_iter(behind.heads.differing_indices()), [10]);
    behind.gossip_to(&mut ahead);
    assert!(
        ahead.is_frozen(),
        "the leader supports both logs, so it counts for neither"
    );
}

#[test]
fn a_leader_cannot_support_two_logs_by_flooding_and_advancing_them_in_turn() {
    let (mut first, mut second) = (DivergedNode::new(1, A, 10), DivergedNode::new(2, B, 11));
    for index in 1_000_000..1_001_000 {
        first.receive(head(3, index, A));
        second.receive(head(3, index, A));
    }
    // Each node's newest support is always at an index that the other node has not applied yet.
    for applied in (20..100).step_by(20) {
        first.advance_with_support(applied);
        first.gossip_to(&mut second);
        second.advance_with_support(applied + 10);
        second.gossip_to(&mut first);
        if first.is_frozen() || second.is_frozen() {
            return;
        }
    }
    panic!("both nodes keep serving");
}
