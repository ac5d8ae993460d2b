//! Seeded bugs in nodes: the campaign must fail with each of them. A check that cannot fail proves nothing.

use std::collections::BTreeSet;
use std::sync::Mutex;
use symbolon_consensus::malice::Lie;
use symbolon_simulation::malice::{Scenario, VICTIM, run_scenario};
use symbolon_simulation::run::Settings;
use symbolon_simulation::{Bug, campaign};

/// Returns the invariants that fail in at least one seed when `bug` is enabled.
fn violated_invariants(bug: Bug) -> BTreeSet<&'static str> {
    let settings = Settings {
        bug: Some(bug),
        ..Settings::default()
    };
    let violated = Mutex::new(BTreeSet::new());
    campaign::run_seeds(0..crate::scenario_seed_count(8, 20), &settings, |_, report| {
        let violations = report.unwrap().violations;
        let invariants = violations.into_iter().map(|violation| violation.invariant);
        violated.lock().unwrap().extend(invariants);
    });
    violated.into_inner().unwrap()
}

#[test]
fn nodes_that_do_not_wait_for_their_audit_record_are_caught() {
    let violated = violated_invariants(Bug::AuditNotAwaited);
    assert_eq!(violated, BTreeSet::from(["a durable audit record before each release"]));
}

#[test]
fn nodes_that_let_two_writers_make_one_version_are_caught() {
    let violated = violated_invariants(Bug::CheckAndSetIgnored);
    assert!(
        violated.contains("reads and writes of one secret are linearizable"),
        "{violated:?}"
    );
}

#[test]
fn nodes_that_go_on_when_they_are_contradicted_are_caught() {
    let run_with = |bug| {
        let scenario = Scenario {
            lies: vec![Lie::Fork { victim: VICTIM.into() }],
            bug,
            duration_ms: 8_000,
            ..Scenario::default()
        };
        run_scenario(1, &scenario).unwrap()
    };
    let violated: BTreeSet<&str> = run_with(Some(Bug::ContradictionIgnored))
        .violations
        .iter()
        .map(|violation| violation.invariant)
        .collect();
    assert!(
        violated.contains("no two honest nodes with different histories both go on"),
        "{violated:?}"
    );
    assert_eq!(run_with(None).violations, Vec::new());
}
