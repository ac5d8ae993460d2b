//! A node that lies to other nodes, over the real agreement, or to clients: which nodes notice, how soon, and what
//! clients see (docs/evidence.md).

use std::collections::BTreeSet;
use symbolon_consensus::malice::Lie;
use symbolon_crypto::provider::Portable;
use symbolon_node_core::evidence::Boots;
use symbolon_simulation::Bug;
use symbolon_simulation::malice::{LIAR, Scenario, ScenarioResult, VICTIM, play};
use symbolon_state::testing::World;

const SEEDS: u64 = 5;
/// The other honest node.
const OTHER: u16 = 1;

/// Plays the scenario under several seeds. Checks the invariants and returns the results.
fn played(scenario: &Scenario) -> Vec<ScenarioResult> {
    (0..SEEDS).map(|seed| once(seed, scenario)).collect()
}

fn once(seed: u64, scenario: &Scenario) -> ScenarioResult {
    let played = play(seed, scenario).unwrap();
    println!("seed {seed}: {played:?}");
    assert_eq!(played.violations, Vec::new(), "seed {seed}");
    played
}

fn telling(lie: Lie) -> Scenario {
    Scenario {
        lies: vec![lie],
        for_ms: 8_000,
        ..Scenario::default()
    }
}

fn both() -> BTreeSet<u16> {
    BTreeSet::from([OTHER, VICTIM])
}

#[test]
fn an_honest_leader_is_not_noticed_and_loses_nothing() {
    for played in played(&Scenario {
        for_ms: 8_000,
        ..Scenario::default()
    }) {
        assert_eq!((played.told, played.lost, played.diverged_ms), (0, 0, None));
        assert!(played.froze.is_empty() && played.noticed.is_empty());
        assert!(played.acknowledged > 20 && played.reads > 50);
    }
}

#[test]
fn two_followers_that_are_told_different_entries_never_both_go_on() {
    let all = played(&telling(Lie::Fork { victim: VICTIM.into() }));
    // The leader's head may make the victim freeze before the other follower has applied as much.
    let diverged = all.iter().filter(|played| played.diverged_ms.is_some()).count();
    assert!(diverged > 0, "the lie made no difference");
    for played in all {
        assert!(played.told > 0);
        let froze_ms = played.froze.get(&VICTIM).expect("the victim goes on");
        // Each run checks how long both went on. If they never both did, this checks how long the victim did.
        assert!(*froze_ms <= 1_000, "the victim froze after {froze_ms} ms");
        assert_eq!(played.serving, BTreeSet::from([OTHER]));
    }
}

#[test]
fn two_followers_that_are_told_different_entries_both_freeze_if_the_leader_hides_its_own() {
    for played in played(&Scenario {
        silent: true,
        ..telling(Lie::Fork { victim: VICTIM.into() })
    }) {
        assert!(played.diverged_ms.is_some(), "the lie made no difference");
        assert!(played.serving.len() <= 1, "{:?}", played.serving);
    }
}

#[test]
fn two_followers_to_whom_the_leader_shows_different_boots_never_both_go_on() {
    for played in played(&Scenario {
        two_faced: true,
        ..telling(Lie::Fork { victim: VICTIM.into() })
    }) {
        assert!(played.diverged_ms.is_some(), "the lie made no difference");
        assert!(played.serving.len() <= 1, "{:?}", played.serving);
    }
}

#[test]
fn a_leader_cannot_forge_a_change_of_membership() {
    for played in played(&telling(Lie::Alone { member: LIAR.into() })) {
        assert!(played.told > 0);
        assert_eq!(played.voters, BTreeSet::from([OTHER, VICTIM, LIAR]));
    }
}

#[test]
fn a_snapshot_with_another_membership_is_refused() {
    refused_snapshot(Lie::SnapshotAlone { member: LIAR.into() });
}

#[test]
fn a_snapshot_with_another_term_is_refused() {
    refused_snapshot(Lie::SnapshotTerm { member: LIAR.into() });
}

#[test]
fn a_false_later_leader_delays_writes_only_briefly() {
    let all = played(&Scenario {
        lies: vec![Lie::Depose { member: LIAR.into() }],
        follows: true,
        for_ms: 20_000,
        ..Scenario::default()
    });
    for played in &all {
        assert!(played.told > 0);
        assert_eq!((played.lost, played.diverged_ms), (0, None));
        assert_eq!(played.serving, both());
        assert!(played.acknowledged > 3, "writes do not go on: {}", played.acknowledged);
    }
    let acknowledged: usize = all.iter().map(|played| played.acknowledged).sum();
    assert!(acknowledged > 50, "writes do not go on: {acknowledged}");
}

/// Both followers notice that the leader's log differs from theirs, stop following it, and elect one of themselves. If
/// the lie began while an entry was on its way to one of them, their own logs differ, and at most one of them goes on.
///
/// Returns how many acknowledged writes no honest node has.
fn noticed(lie: Lie) -> usize {
    let (mut lost, mut deposed) = (0, 0);
    for seed in 0..4 * SEEDS {
        // The liar's confirmations do not count any more, so a write at a level that needs all three nodes waits until
        // its timeout, 10 s.
        let scenario = Scenario {
            for_ms: 30_000,
            ..telling(lie)
        };
        let played = once(seed, &scenario);
        assert!(played.told > 0);
        lost += played.lost;
        if played.diverged_ms.is_some() {
            assert!(played.serving.len() <= 1, "{:?}", played.serving);
            continue;
        }
        assert_eq!(played.noticed.keys().copied().collect::<BTreeSet<_>>(), both());
        assert!(played.noticed.values().all(|ms| *ms <= 1_000), "{:?}", played.noticed);
        assert_eq!(played.serving, both());
        assert!(played.acknowledged > played.lost + 5, "writes do not go on");
        deposed += 1;
        if deposed == 3 {
            return lost;
        }
    }
    panic!("the scenario shows little: {deposed}");
}

#[test]
fn a_leader_that_acknowledges_and_drops_is_noticed_by_both_followers_and_deposed() {
    assert_eq!(noticed(Lie::Drop), 0, "what the leader alone acknowledged was believed");
}

#[test]
fn a_leader_that_forges_commands_is_noticed_by_both_followers_and_deposed() {
    noticed(Lie::Forge);
}

#[test]
fn a_leader_that_replays_commands_is_noticed_by_both_followers_and_deposed() {
    noticed(Lie::Replay);
}

#[test]
fn a_leader_that_drops_commands_gets_no_write_acknowledged() {
    for played in played(&Scenario {
        censors: true,
        for_ms: 40_000,
        ..Scenario::default()
    }) {
        assert_eq!(played.acknowledged, 0);
        assert!(played.unknown > 0, "nobody noticed");
        assert!(played.reads > 5, "reads go on");
        assert_eq!((played.lost, played.diverged_ms, played.serving), (0, None, both()));
    }
}

/// Long enough for a second offer: if a snapshot was lost while the victim was cut off, the sender waits 10 s for the
/// answer.
const OFFERED_AGAIN_MS: u64 = 16_000;

/// The victim needs a snapshot and is offered a forged one. It installs none, and no other harm is done.
fn refused_snapshot(lie: Lie) {
    for played in played(&Scenario {
        starved: true,
        for_ms: OFFERED_AGAIN_MS,
        ..telling(lie)
    }) {
        assert!(played.told > 0, "no snapshot was offered");
        assert_eq!(played.snapshots, 0, "the victim took it over");
        assert_eq!((played.lost, played.diverged_ms), (0, None));
    }
}

#[test]
fn a_victim_takes_over_an_honest_snapshot() {
    for played in played(&Scenario {
        starved: true,
        for_ms: OFFERED_AGAIN_MS,
        ..Scenario::default()
    }) {
        assert!(played.snapshots > 0, "the scenario shows nothing about snapshots");
        assert_eq!(played.serving, both());
    }
}

#[test]
fn a_snapshot_with_a_changed_record_is_refused() {
    refused_snapshot(Lie::ForgedRecords);
}

#[test]
fn a_snapshot_with_a_state_root_that_nobody_signed_is_refused() {
    refused_snapshot(Lie::ForgedRoot);
}

#[test]
fn a_snapshot_of_another_incarnation_is_refused() {
    refused_snapshot(Lie::ForeignSnapshot);
}

/// A node that lies to clients: they still read what was written, and blame no other node.
fn served(lie: Bug) -> Vec<ScenarioResult> {
    let all = played(&Scenario {
        serves: Some(lie),
        follows: true,
        for_ms: 8_000,
        ..Scenario::default()
    });
    for played in &all {
        assert!(played.told > 0, "it never lied");
        assert!(played.reads > 20 && played.acknowledged > 5, "{played:?}");
        assert_eq!((played.lost, played.diverged_ms), (0, None));
        assert_eq!(played.serving, both());
        assert!(
            played.froze.is_empty() && played.noticed.is_empty(),
            "the logs are equal"
        );
    }
    all
}

/// Like [`served`], and clients name the liar: a client that reads from it gets its signed reply as evidence.
fn named(lie: Bug) {
    for played in served(lie) {
        // A read that ends before the lie arrives, or to which the lie makes no difference, does not show it.
        assert!(played.named as u64 * 4 > played.told, "few named it: {played:?}");
    }
}

#[test]
fn a_node_that_serves_a_wrong_fragment_is_named_by_clients_who_read_on() {
    named(Bug::WrongFragment);
}

#[test]
fn a_node_that_serves_its_fragment_of_another_secret_is_named_by_clients_who_read_on() {
    named(Bug::OtherSecretsFragment);
}

#[test]
fn a_node_that_goes_on_serving_an_old_state_is_named_by_clients_who_ask_for_the_newest() {
    named(Bug::OldState);
}

#[test]
fn a_node_that_serves_another_secret_deceives_nobody() {
    served(Bug::OtherSecret);
}

#[test]
fn a_node_that_serves_an_old_version_as_the_latest_deceives_nobody() {
    served(Bug::OldVersion);
}

#[test]
fn a_node_that_claims_another_epoch_deceives_nobody() {
    served(Bug::OtherEpoch);
}

#[test]
fn a_node_that_claims_a_state_it_does_not_have_deceives_nobody() {
    served(Bug::AheadOfItself);
}

#[test]
fn after_false_acknowledgements_two_diverging_nodes_never_both_go_on() {
    let mut diverged = 0;
    for played in played(&Scenario {
        lies: vec![Lie::Hollow],
        follows: true,
        parted: true,
        for_ms: 6_000,
        ..Scenario::default()
    }) {
        assert!(played.told > 0);
        assert!(played.serving.len() <= 1, "{:?}", played.serving);
        assert!(!played.froze.is_empty(), "nobody noticed: {played:?}");
        diverged += usize::from(played.diverged_ms.is_some());
    }
    assert!(diverged >= 3, "its word counted for nothing");
}

#[test]
fn forged_boots_are_bounded_and_displace_no_other_nodes_boots() {
    let mut world = World::new(1, 3, 1);
    let boots = Boots::default();
    let others = world.boot_statement(0);
    assert!(boots.keep(&world.roster, &Portable, &others).is_some());
    let first = world.signer(2).boot_counter + 1;
    let last = world.signer(2).boot_counter + 100;
    for _ in first..=last {
        world.boot(2);
        let made_up = world.boot_statement(2);
        assert!(boots.keep(&world.roster, &Portable, &made_up).is_some());
    }
    let node = world.signer(2).node;
    let kept: Vec<u64> = (first..=last)
        .filter(|counter| boots.signing_key(node, *counter).is_some())
        .collect();
    assert_eq!((kept.len(), kept.last()), (64, Some(&last)));
    assert!(boots.signing_key(world.signer(0).node, others.boot_counter).is_some());
}

#[test]
fn each_seeded_bug_is_found_by_its_test_here() {
    symbolon_sabotage::caught_in(file!());
}
