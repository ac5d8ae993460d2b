//! Tests how log time is derived from the nodes' clock readings.

use crate::commands::world;
use prost::Message;
use symbolon_state::testing::{CREATED_MS, TestCluster};
use symbolon_state::{Kind, levels};
use symbolon_wire::v1::{self, command_body::Payload};

const HOUR_MS: u64 = 3_600_000;

/// Applies one log entry with the clock readings `ticks`, and returns the resulting log time.
pub(crate) fn log_ticks(world: &mut TestCluster, ticks: Vec<v1::Tick>) -> u64 {
    world.apply(Kind::Ticks.number(), v1::Ticks { ticks }.encode_to_vec().into());
    world.log_time_ms()
}

#[test]
fn log_time_is_the_lower_median_and_never_goes_back() {
    let (mut world, _) = world();
    let mut log_time_after = |readings: &[(usize, u64)]| {
        let ticks = readings
            .iter()
            .map(|(position, offset_ms)| world.tick(*position, CREATED_MS + offset_ms));
        let ticks = ticks.collect();
        log_ticks(&mut world, ticks) - CREATED_MS
    };
    assert_eq!(log_time_after(&[(0, 50_000)]), 0, "one clock alone moves nothing");
    assert_eq!(
        log_time_after(&[(1, 3_000)]),
        0,
        "nor beside what another showed before"
    );
    assert_eq!(log_time_after(&[(0, 51_000), (1, 4_000)]), 4_000);
    assert_eq!(log_time_after(&[(0, 52_000), (1, 2_000), (2, 5_000)]), 5_000);
    assert_eq!(log_time_after(&[(0, 1_000), (1, 3_000), (2, 2_000)]), 5_000);
}

#[test]
fn a_reading_that_was_logged_before_does_not_count_again_beside_another() {
    let (mut world, _) = world();
    let ahead = world.tick(0, CREATED_MS + 9_000);
    let second_reading = world.tick(1, CREATED_MS + 9_000);
    for ticks in [vec![ahead.clone()], vec![ahead, second_reading]] {
        assert_eq!(log_ticks(&mut world, ticks), CREATED_MS);
    }
}

// One node lies; another went down while its clock was an hour ahead.
#[test]
fn one_node_does_not_move_log_time_step_by_step_towards_a_clock_that_was_wrong() {
    let (mut world, _) = world();
    let ticks = vec![world.tick(0, CREATED_MS + 1_000), world.tick(1, CREATED_MS + HOUR_MS)];
    log_ticks(&mut world, ticks);
    for second in 2..100 {
        let lie = world.log_time_ms() + 59_000;
        let ticks = vec![world.tick(0, CREATED_MS + second * 1_000), world.tick(2, lie)];
        assert_eq!(log_ticks(&mut world, ticks), CREATED_MS + second * 1_000);
    }
}

#[test]
fn log_time_moves_on_after_clocks_that_were_an_hour_ahead_are_corrected() {
    let mut world = TestCluster::new(3, 3, 1);
    let correct_ms = CREATED_MS + 1_000;
    for position in 0..2 {
        let ticks = vec![world.tick(position, correct_ms + HOUR_MS)];
        log_ticks(&mut world, ticks);
        world.tick_all(correct_ms);
    }
    assert_eq!(world.log_time_ms(), correct_ms);
    let ticks = vec![
        world.tick(0, correct_ms),
        world.tick(1, correct_ms + 5_000),
        world.tick(2, correct_ms + 5_000),
    ];
    let older = ticks[0].clone();
    assert_eq!(log_ticks(&mut world, ticks), correct_ms + 5_000);
    log_ticks(&mut world, vec![older.clone()]);
    let replayed_ticks = vec![older, world.tick(1, correct_ms + 4_000)];
    log_ticks(&mut world, replayed_ticks);
    let ticks = vec![world.tick(0, correct_ms + 9_000), world.tick(1, correct_ms + 9_000)];
    assert_eq!(
        log_ticks(&mut world, ticks),
        correct_ms + 9_000,
        "a reading of before that is told again changes nothing"
    );
}

#[test]
fn after_a_long_outage_log_time_leaps_at_once_if_all_clocks_agree_and_else_after_a_minute() {
    let (mut world, _) = world();
    let ticks = vec![
        world.tick(0, CREATED_MS + HOUR_MS),
        world.tick(1, CREATED_MS + 5 * HOUR_MS),
    ];
    assert_eq!(log_ticks(&mut world, ticks), CREATED_MS, "they are four hours apart");
    let tick_two_nodes = |world: &mut TestCluster, second: u64| {
        let time_ms = CREATED_MS + HOUR_MS + second * 1_000;
        let ticks = vec![world.tick(0, time_ms), world.tick(2, time_ms + 5_000)];
        log_ticks(world, ticks)
    };
    for second in 0..60 {
        assert_eq!(tick_two_nodes(&mut world, second), CREATED_MS, "second {second}");
    }
    assert_eq!(
        tick_two_nodes(&mut world, 60),
        CREATED_MS + HOUR_MS + 60_000,
        "the lowest of t that agree"
    );
    world.tick_all(CREATED_MS + 9 * HOUR_MS);
    assert_eq!(world.log_time_ms(), CREATED_MS + 9 * HOUR_MS);
}

#[test]
fn a_node_that_is_lost_does_not_delay_the_leap() {
    let (mut world, _) = world();
    let lose = v1::LoseNode { node: 3, last: None };
    assert_eq!(world.submit_as_operators(Payload::LoseNode(lose)).code, 0);
    let ticks = vec![world.tick(0, CREATED_MS + HOUR_MS), world.tick(1, CREATED_MS + HOUR_MS)];
    assert_eq!(log_ticks(&mut world, ticks), CREATED_MS + HOUR_MS);
}

/// Simulates a restart after a power cut: two machines start with wrong hardware clocks, and NTP corrects them.
#[test]
fn two_clocks_that_are_years_ahead_for_seconds_do_not_move_log_time() {
    let (mut world, _) = world();
    let tick_with_two_ahead = |world: &mut TestCluster, second: u64, ahead_ms: u64| {
        let correct_ms = CREATED_MS + second * 1_000;
        let readings = [correct_ms + ahead_ms, correct_ms + ahead_ms, correct_ms];
        let ticks = (0..3)
            .zip(readings)
            .map(|(position, time_ms)| world.tick(position, time_ms))
            .collect();
        log_ticks(world, ticks)
    };
    let ten_years_ms = 10 * 365 * 24 * HOUR_MS;
    for second in 1..=50 {
        assert_eq!(
            tick_with_two_ahead(&mut world, second, ten_years_ms),
            CREATED_MS,
            "second {second}"
        );
        assert_eq!(
            world.machine.clocks_ms(),
            Some(CREATED_MS + second * 1_000 + ten_years_ms)
        );
    }
    assert_eq!(tick_with_two_ahead(&mut world, 51, 0), CREATED_MS + 51_000);
    assert_eq!(world.machine.clocks_ms(), Some(CREATED_MS + 51_000));
    // If the two clocks jump to another wrong time every half minute, they never agree on one time for long enough.
    for second in 52..200 {
        tick_with_two_ahead(&mut world, second, ten_years_ms + second / 30 * HOUR_MS);
    }
    assert_eq!(world.log_time_ms(), CREATED_MS + 51_000);
}

#[test]
fn below_its_level_log_time_leaps_as_older_builds_have_it() {
    let mut world = TestCluster::at_first_level(7, 3, 2);
    world.raise_level(levels::SLOW_LEAPS - 1);
    let ticks = vec![world.tick(0, CREATED_MS + HOUR_MS), world.tick(1, CREATED_MS + HOUR_MS)];
    assert_eq!(log_ticks(&mut world, ticks), CREATED_MS + HOUR_MS);
}

// The second clock's node goes down, or is cut off, before it can report that its clock is right again.
#[test]
fn two_clocks_that_are_an_hour_ahead_at_different_times_do_not_move_log_time() {
    let (mut world, _) = world();
    let ticks = vec![world.tick(0, CREATED_MS + 1_000), world.tick(1, CREATED_MS + HOUR_MS)];
    log_ticks(&mut world, ticks);
    let ticks = vec![
        world.tick(0, CREATED_MS + 5_000),
        world.tick(2, CREATED_MS + HOUR_MS + 5_000),
    ];
    log_ticks(&mut world, ticks);
    assert!(world.log_time_ms() <= CREATED_MS + 5_000, "{}", world.log_time_ms());
    let same_node_ticks = vec![world.tick(2, CREATED_MS + 36_000), world.tick(2, CREATED_MS + 37_000)];
    log_ticks(&mut world, same_node_ticks);
    assert!(
        world.log_time_ms() <= CREATED_MS + 5_000,
        "one node's readings are one clock's"
    );
}

#[test]
fn a_tick_of_an_earlier_boot_or_by_another_node_counts_nothing() {
    let (mut world, _) = world();
    let old = world.tick(0, CREATED_MS + 1_000);
    world.boot(0);
    let mut forged = world.tick(1, CREATED_MS + 1_000);
    forged.node = 3;
    let ticks = vec![old, forged, world.tick(1, CREATED_MS + 1_000)];
    assert_eq!(log_ticks(&mut world, ticks), CREATED_MS);
}

#[test]
fn each_seeded_bug_is_found_by_its_test_here() {
    symbolon_sabotage::caught_in(file!());
}
