//! Tests reads from nodes with different latencies to the leader, of a secret that changes faster than it is
//! replicated.

use symbolon_simulation::Bug;
use symbolon_simulation::distant::run_scenario;

const SEED: u64 = 7;

#[test]
fn a_busy_secret_is_read_from_nodes_at_different_distances() {
    let reads = run_scenario(SEED, None).unwrap();
    assert!(
        reads.violations.is_empty() && reads.writes > 50 && reads.values >= 5,
        "{reads:?}"
    );
}

#[test]
fn a_reader_that_chases_the_latest_version_of_a_busy_secret_starves() {
    let reads = run_scenario(SEED, Some(Bug::ReadChasesLatest)).unwrap();
    assert!(reads.writes > 50 && reads.values < 3, "{reads:?}");
}
