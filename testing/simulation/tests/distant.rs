//! Nodes at different distances from the leader, and a secret that changes faster than news of it travels.

use symbolon_simulation::Bug;
use symbolon_simulation::distant::play;

const SEED: u64 = 7;

#[test]
fn a_busy_secret_is_read_from_nodes_at_different_distances() {
    let reads = play(SEED, None).unwrap();
    assert!(
        reads.violations.is_empty() && reads.writes > 50 && reads.values >= 5,
        "{reads:?}"
    );
}

#[test]
fn a_reader_that_chases_the_latest_version_of_a_busy_secret_starves() {
    let reads = play(SEED, Some(Bug::ReadChasesLatest)).unwrap();
    assert!(reads.writes > 50 && reads.values < 3, "{reads:?}");
}
