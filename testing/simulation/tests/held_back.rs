//! Tests that, with one follower held back, no interleaving of a policy change with reads yields t releases to requests
//! that arrive after the change was acknowledged.

use symbolon_simulation::Bug;
use symbolon_simulation::schedule::{InterleavingResult, Scenario, run_scenario, scenarios};

/// One seed for all interleavings, so that nothing else varies.
const SEED: u64 = 7;

fn run_all_scenarios() -> Vec<(Scenario, InterleavingResult)> {
    let run_part = |part: &[Scenario]| -> Vec<(Scenario, InterleavingResult)> {
        let results = part
            .iter()
            .map(|scenario| (*scenario, run_scenario(SEED, *scenario, None).unwrap()));
        results.collect()
    };
    let scenarios = scenarios();
    let (first, second) = scenarios.split_at(scenarios.len() / 2);
    std::thread::scope(|scope| {
        let second = scope.spawn(|| run_part(second));
        let mut results = run_part(first);
        results.extend(second.join().unwrap());
        results
    })
}

/// Returns whether, with `bug` enabled, some interleaving yields t releases after the revocation.
fn violates_revocation(bug: Bug) -> bool {
    scenarios().into_iter().any(|scenario| {
        let result = run_scenario(SEED, scenario, Some(bug)).unwrap();
        let mut invariants = result.violations.iter().map(|violation| violation.invariant);
        invariants.any(|invariant| invariant.starts_with("fewer than t releases"))
    })
}

#[test]
fn with_one_follower_held_back_no_interleaving_yields_t_releases_after_a_revocation() {
    let results = run_all_scenarios();
    for (scenario, result) in &results {
        assert!(result.violations.is_empty(), "{scenario:?}: {:?}", result.violations);
        assert!(result.committed, "{scenario:?}: the change was never committed");
    }
    // The interleavings must be dangerous: in many of them one node does release by the old policy.
    let dangerous = results.iter().filter(|(_, result)| result.stale_releases > 0).count();
    let acknowledged = results.iter().filter(|(_, result)| result.acknowledged).count();
    println!(
        "{} interleavings, {acknowledged} acknowledged, {dangerous} with a stale release",
        results.len()
    );
    assert!(dangerous * 4 > results.len(), "{dangerous} of {}", results.len());
    assert!(acknowledged * 2 > results.len(), "{acknowledged} of {}", results.len());
}

#[test]
fn nodes_that_do_not_catch_up_yield_t_releases_after_a_revocation() {
    let detected = violates_revocation(Bug::StaleReads);
    assert!(detected, "no interleaving shows what catching up is good for");
}

#[test]
fn nodes_that_ignore_policy_changes_yield_t_releases_after_a_revocation() {
    let detected = violates_revocation(Bug::EverythingHarmless);
    assert!(detected, "no interleaving shows what the allow-list is good for");
}
