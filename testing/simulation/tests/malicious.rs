//! Tests a node that lies to clients, or to other nodes over the real consensus protocol: which nodes notice, how soon,
//! and what clients see (docs/evidence.md).

use std::collections::BTreeSet;
use symbolon_consensus::malice::Lie;
use symbolon_crypto::provider::Portable;
use symbolon_node_core::evidence::Boots;
use symbolon_simulation::Bug;
use symbolon_simulation::malice::{LIAR, Scenario, ScenarioResult, VICTIM, run_scenario};
use symbolon_state::testing::TestCluster;

const SEEDS: u64 = 5;
/// The honest node that is not the victim.
const OTHER: u16 = 1;

/// Runs the scenario with each seed, checks the invariants and returns the results.
fn run_seeds(scenario: &Scenario) -> Vec<ScenarioResult> {
    (0..crate::scenario_seed_count(1, SEEDS))
        .map(|seed| run_seed(seed, scenario))
        .collect()
}

fn run_seed(seed: u64, scenario: &Scenario) -> ScenarioResult {
    let result = run_scenario(seed, scenario).unwrap();
    println!("seed {seed}: {result:?}");
    assert_eq!(result.violations, Vec::new(), "seed {seed}");
    result
}

fn scenario_with(lie: Lie) -> Scenario {
    Scenario {
        lies: vec![lie],
        duration_ms: 8_000,
        ..Scenario::default()
    }
}

fn honest_nodes() -> BTreeSet<u16> {
    BTreeSet::from([OTHER, VICTIM])
}

#[test]
fn an_honest_leader_is_not_noticed_and_loses_nothing() {
    for result in run_seeds(&Scenario {
        duration_ms: 8_000,
        ..Scenario::default()
    }) {
        assert_eq!((result.lie_count, result.lost, result.diverged_ms), (0, 0, None));
        assert!(result.froze.is_empty() && result.noticed.is_empty());
        assert!(result.acknowledged > 20 && result.reads > 50);
    }
}

#[test]
fn two_followers_that_are_told_different_entries_never_both_go_on() {
    let results = run_seeds(&scenario_with(Lie::Fork { victim: VICTIM.into() }));
    // The leader's head may make the victim freeze before the other follower has applied as much.
    let diverged = results.iter().filter(|result| result.diverged_ms.is_some()).count();
    assert!(diverged > 0, "the lie made no difference");
    for result in results {
        assert!(result.lie_count > 0);
        let froze_ms = result.froze.get(&VICTIM).expect("the victim goes on");
        // Each run checks how long both followers kept running. If they never both did, this checks how long the victim
        // did.
        assert!(*froze_ms <= 1_000, "the victim froze after {froze_ms} ms");
        assert_eq!(result.serving, BTreeSet::from([OTHER]));
    }
}

#[test]
fn two_followers_that_are_told_different_entries_both_freeze_if_the_leader_hides_its_own() {
    for result in run_seeds(&Scenario {
        silent: true,
        ..scenario_with(Lie::Fork { victim: VICTIM.into() })
    }) {
        assert!(result.diverged_ms.is_some(), "the lie made no difference");
        assert!(result.serving.len() <= 1, "{:?}", result.serving);
    }
}

#[test]
fn two_followers_to_whom_the_leader_shows_different_boots_never_both_go_on() {
    for result in run_seeds(&Scenario {
        two_faced: true,
        ..scenario_with(Lie::Fork { victim: VICTIM.into() })
    }) {
        assert!(result.diverged_ms.is_some(), "the lie made no difference");
        assert!(result.serving.len() <= 1, "{:?}", result.serving);
    }
}

#[test]
fn a_leader_cannot_forge_a_change_of_membership() {
    for result in run_seeds(&scenario_with(Lie::Alone { member: LIAR.into() })) {
        assert!(result.lie_count > 0);
        assert_eq!(result.voters, BTreeSet::from([OTHER, VICTIM, LIAR]));
    }
}

#[test]
fn a_snapshot_with_another_membership_is_refused() {
    assert_snapshot_refused(Lie::SnapshotAlone { member: LIAR.into() });
}

#[test]
fn a_snapshot_with_another_term_is_refused() {
    assert_snapshot_refused(Lie::SnapshotTerm { member: LIAR.into() });
}

#[test]
fn a_false_later_leader_delays_writes_only_briefly() {
    let results = run_seeds(&Scenario {
        lies: vec![Lie::Depose { member: LIAR.into() }],
        is_follower: true,
        duration_ms: 20_000,
        ..Scenario::default()
    });
    for result in &results {
        assert!(result.lie_count > 0);
        assert_eq!((result.lost, result.diverged_ms), (0, None));
        assert_eq!(result.serving, honest_nodes());
        assert!(result.acknowledged > 3, "writes do not go on: {}", result.acknowledged);
    }
    let acknowledged: usize = results.iter().map(|result| result.acknowledged).sum();
    assert!(
        acknowledged > 10 * results.len(),
        "too few writes succeed: {acknowledged}"
    );
}

/// Asserts that both followers notice that the leader's log differs from theirs, stop following it, and elect one of
/// themselves. If the lie began while an entry was on its way to one of them, their own logs differ, and at most one of
/// them keeps serving.
///
/// Returns how many acknowledged writes no honest node has.
fn assert_leader_deposed(lie: Lie) -> usize {
    let (mut lost, mut deposed) = (0, 0);
    for seed in 0..4 * SEEDS {
        // The liar's confirmations do not count any more, so a write at a level that needs all three nodes waits until
        // its timeout, 10 s.
        let scenario = Scenario {
            duration_ms: 30_000,
            ..scenario_with(lie)
        };
        let result = run_seed(seed, &scenario);
        assert!(result.lie_count > 0);
        lost += result.lost;
        if result.diverged_ms.is_some() {
            assert!(result.serving.len() <= 1, "{:?}", result.serving);
            continue;
        }
        assert_eq!(result.noticed.keys().copied().collect::<BTreeSet<_>>(), honest_nodes());
        assert!(result.noticed.values().all(|ms| *ms <= 1_000), "{:?}", result.noticed);
        assert_eq!(result.serving, honest_nodes());
        assert!(result.acknowledged > result.lost + 5, "writes do not go on");
        deposed += 1;
        if deposed == crate::scenario_seed_count(1, 3) {
            return lost;
        }
    }
    panic!("the scenario shows little: {deposed}");
}

#[test]
fn a_leader_that_acknowledges_and_drops_is_noticed_by_both_followers_and_deposed() {
    assert_eq!(
        assert_leader_deposed(Lie::Drop),
        0,
        "what the leader alone acknowledged was believed"
    );
}

#[test]
fn a_leader_that_forges_commands_is_noticed_by_both_followers_and_deposed() {
    assert_leader_deposed(Lie::Forge);
}

#[test]
fn a_leader_that_replays_commands_is_noticed_by_both_followers_and_deposed() {
    assert_leader_deposed(Lie::Replay);
}

#[test]
fn a_leader_that_drops_commands_gets_no_write_acknowledged() {
    for result in run_seeds(&Scenario {
        censors: true,
        duration_ms: 40_000,
        ..Scenario::default()
    }) {
        assert_eq!(result.acknowledged, 0);
        assert!(result.unknown > 0, "nobody noticed");
        assert!(result.reads > 5, "reads go on");
        assert_eq!(
            (result.lost, result.diverged_ms, result.serving),
            (0, None, honest_nodes())
        );
    }
}

/// A scenario duration that is long enough for a second snapshot offer. If a snapshot was lost while the victim was cut
/// off, the sender waits 10 s for the answer.
const SECOND_OFFER_MS: u64 = 16_000;

/// Asserts that a victim that needs a snapshot and is offered a forged one installs none, and that no other harm is
/// done.
fn assert_snapshot_refused(lie: Lie) {
    for result in run_seeds(&Scenario {
        victim_needs_snapshot: true,
        duration_ms: SECOND_OFFER_MS,
        ..scenario_with(lie)
    }) {
        assert!(result.lie_count > 0, "no snapshot was offered");
        assert_eq!(result.snapshots, 0, "the victim took it over");
        assert_eq!((result.lost, result.diverged_ms), (0, None));
    }
}

#[test]
fn a_victim_takes_over_an_honest_snapshot() {
    for result in run_seeds(&Scenario {
        victim_needs_snapshot: true,
        duration_ms: SECOND_OFFER_MS,
        ..Scenario::default()
    }) {
        assert!(result.snapshots > 0, "the scenario shows nothing about snapshots");
        assert_eq!(result.serving, honest_nodes());
    }
}

#[test]
fn a_snapshot_with_a_changed_record_is_refused() {
    assert_snapshot_refused(Lie::ForgedRecords);
}

#[test]
fn a_snapshot_with_a_state_root_that_nobody_signed_is_refused() {
    assert_snapshot_refused(Lie::ForgedRoot);
}

#[test]
fn a_snapshot_of_another_incarnation_is_refused() {
    assert_snapshot_refused(Lie::ForeignSnapshot);
}

/// Runs a node that lies to clients, and asserts that they still read what was written and blame no other node.
fn assert_clients_not_deceived(lie: Bug) -> Vec<ScenarioResult> {
    let results = run_seeds(&Scenario {
        lie_to_clients: Some(lie),
        is_follower: true,
        duration_ms: 8_000,
        ..Scenario::default()
    });
    for result in &results {
        assert!(result.lie_count > 0, "it never lied");
        assert!(result.reads > 20 && result.acknowledged > 5, "{result:?}");
        assert_eq!((result.lost, result.diverged_ms), (0, None));
        assert_eq!(result.serving, honest_nodes());
        assert!(
            result.froze.is_empty() && result.noticed.is_empty(),
            "the logs are equal"
        );
    }
    results
}

/// Like [`assert_clients_not_deceived`], and also asserts that clients report the liar. A client that reads from it
/// gets its signed reply as evidence.
fn assert_liar_reported(lie: Bug) {
    for result in assert_clients_not_deceived(lie) {
        // A read that ends before the lie arrives, or to which the lie makes no difference, does not show it.
        assert!(
            result.client_reports as u64 * 4 > result.lie_count,
            "few named it: {result:?}"
        );
    }
}

#[test]
fn a_node_that_serves_a_wrong_fragment_is_named_by_clients_who_read_on() {
    assert_liar_reported(Bug::WrongFragment);
}

#[test]
fn a_node_that_serves_its_fragment_of_another_secret_is_named_by_clients_who_read_on() {
    assert_liar_reported(Bug::OtherSecretsFragment);
}

#[test]
fn a_node_that_goes_on_serving_an_old_state_is_named_by_clients_who_ask_for_the_newest() {
    assert_liar_reported(Bug::OldState);
}

#[test]
fn a_node_that_serves_another_secret_deceives_nobody() {
    assert_clients_not_deceived(Bug::OtherSecret);
}

#[test]
fn a_node_that_serves_an_old_version_as_the_latest_deceives_nobody() {
    assert_clients_not_deceived(Bug::OldVersion);
}

#[test]
fn a_node_that_claims_another_epoch_deceives_nobody() {
    assert_clients_not_deceived(Bug::OtherEpoch);
}

#[test]
fn a_node_that_claims_a_state_it_does_not_have_deceives_nobody() {
    assert_clients_not_deceived(Bug::AheadOfItself);
}

#[test]
fn after_false_acknowledgements_two_diverging_nodes_never_both_go_on() {
    let mut diverged = 0;
    for result in run_seeds(&Scenario {
        lies: vec![Lie::Hollow],
        is_follower: true,
        partitioned: true,
        duration_ms: 6_000,
        ..Scenario::default()
    }) {
        assert!(result.lie_count > 0);
        assert!(result.serving.len() <= 1, "{:?}", result.serving);
        assert!(!result.froze.is_empty(), "nobody noticed: {result:?}");
        diverged += u64::from(result.diverged_ms.is_some());
    }
    assert!(
        diverged >= crate::scenario_seed_count(1, 3),
        "its word counted for nothing"
    );
}

#[test]
fn forged_boots_are_bounded_and_displace_no_other_nodes_boots() {
    let mut world = TestCluster::new(1, 3, 1);
    let boots = Boots::default();
    let honest_boot = world.boot_statement(0);
    assert!(boots.verify_and_cache(&world.roster, &Portable, &honest_boot).is_some());
    let first = world.signer(2).boot_counter + 1;
    let last = world.signer(2).boot_counter + 100;
    for _ in first..=last {
        world.boot(2);
        let made_up = world.boot_statement(2);
        assert!(boots.verify_and_cache(&world.roster, &Portable, &made_up).is_some());
    }
    let node = world.signer(2).node;
    let stored: Vec<u64> = (first..=last)
        .filter(|counter| boots.signing_key(node, *counter).is_some())
        .collect();
    assert_eq!((stored.len(), stored.last()), (64, Some(&last)));
    assert!(
        boots
            .signing_key(world.signer(0).node, honest_boot.boot_counter)
            .is_some()
    );
}

#[test]
fn each_seeded_bug_is_found_by_its_test_here() {
    symbolon_sabotage::caught_in(file!());
}
