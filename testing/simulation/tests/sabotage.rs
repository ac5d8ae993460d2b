//! Seeded bugs in nodes: the campaign must fail with each of them. A check that cannot fail proves nothing.

use std::collections::BTreeSet;
use std::sync::Mutex;
use symbolon_consensus::malice::Lie;
use symbolon_simulation::malice::{Scenario, VICTIM, play};
use symbolon_simulation::run::Settings;
use symbolon_simulation::{Bug, campaign};

const SEEDS: u64 = 20;

/// Invariants that fail in some of the seeds.
fn caught(bug: Bug) -> BTreeSet<&'static str> {
    let settings = Settings {
        bug: Some(bug),
        ..Settings::default()
    };
    let found = Mutex::new(BTreeSet::new());
    campaign::play(0..SEEDS, &settings, |_, report| {
        let violations = report.unwrap().violations;
        let invariants = violations.into_iter().map(|violation| violation.invariant);
        found.lock().unwrap().extend(invariants);
    });
    found.into_inner().unwrap()
}

#[test]
fn nodes_that_do_not_wait_for_their_audit_record_are_caught() {
    let caught = caught(Bug::AuditNotAwaited);
    assert_eq!(caught, BTreeSet::from(["a durable audit record before each release"]));
}

#[test]
fn nodes_that_let_two_writers_make_one_version_are_caught() {
    let caught = caught(Bug::CheckAndSetIgnored);
    assert!(
        caught.contains("reads and writes of one secret are linearizable"),
        "{caught:?}"
    );
}

#[test]
fn nodes_that_go_on_when_they_are_contradicted_are_caught() {
    let with = |bug| {
        let scenario = Scenario {
            lies: vec![Lie::Fork { victim: VICTIM.into() }],
            bug,
            for_ms: 8_000,
            ..Scenario::default()
        };
        play(1, &scenario).unwrap()
    };
    let caught: BTreeSet<&str> = with(Some(Bug::ContradictionIgnored))
        .violations
        .iter()
        .map(|violation| violation.invariant)
        .collect();
    assert!(
        caught.contains("no two honest nodes with different histories both go on"),
        "{caught:?}"
    );
    assert_eq!(with(None).violations, Vec::new());
}
