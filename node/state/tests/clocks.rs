//! Log time: what the nodes' clock readings make of it.

use crate::commands::world;
use prost::Message;
use symbolon_state::testing::{BIRTH_MS, World};
use symbolon_state::{Kind, levels};
use symbolon_wire::v1::{self, command_body::Payload};

const HOUR_MS: u64 = 3_600_000;

/// Applies one entry of clock readings; log time after it.
pub(crate) fn log_ticks(world: &mut World, ticks: Vec<v1::Tick>) -> u64 {
    world.apply(Kind::Ticks.number(), v1::Ticks { ticks }.encode_to_vec().into());
    world.log_time_ms()
}

#[test]
fn log_time_is_the_lower_median_and_never_goes_back() {
    let (mut world, _) = world();
    let mut after = |at: &[(usize, u64)]| {
        let ticks = at.iter().map(|(position, at)| world.tick(*position, BIRTH_MS + at));
        let ticks = ticks.collect();
        log_ticks(&mut world, ticks) - BIRTH_MS
    };
    assert_eq!(after(&[(0, 50_000)]), 0, "one clock alone moves nothing");
    assert_eq!(after(&[(1, 3_000)]), 0, "nor beside what another showed before");
    assert_eq!(after(&[(0, 51_000), (1, 4_000)]), 4_000);
    assert_eq!(after(&[(0, 52_000), (1, 2_000), (2, 5_000)]), 5_000);
    assert_eq!(after(&[(0, 1_000), (1, 3_000), (2, 2_000)]), 5_000);
}

#[test]
fn a_reading_that_was_logged_before_does_not_count_again_beside_another() {
    let (mut world, _) = world();
    let ahead = world.tick(0, BIRTH_MS + 9_000);
    let beside = world.tick(1, BIRTH_MS + 9_000);
    for ticks in [vec![ahead.clone()], vec![ahead, beside]] {
        assert_eq!(log_ticks(&mut world, ticks), BIRTH_MS);
    }
}

// One node lies; another went down while its clock was an hour ahead.
#[test]
fn one_node_does_not_move_log_time_step_by_step_towards_a_clock_that_was_wrong() {
    let (mut world, _) = world();
    let ticks = vec![world.tick(0, BIRTH_MS + 1_000), world.tick(1, BIRTH_MS + HOUR_MS)];
    log_ticks(&mut world, ticks);
    for second in 2..100 {
        let lie = world.log_time_ms() + 59_000;
        let ticks = vec![world.tick(0, BIRTH_MS + second * 1_000), world.tick(2, lie)];
        assert_eq!(log_ticks(&mut world, ticks), BIRTH_MS + second * 1_000);
    }
}

#[test]
fn log_time_moves_on_after_clocks_that_were_an_hour_ahead_are_corrected() {
    let mut world = World::new(3, 3, 1);
    let at = BIRTH_MS + 1_000;
    for wrong in 0..2 {
        let ticks = vec![world.tick(wrong, at + HOUR_MS)];
        log_ticks(&mut world, ticks);
        world.tick_all(at);
    }
    assert_eq!(world.log_time_ms(), at);
    let ticks = vec![world.tick(0, at), world.tick(1, at + 5_000), world.tick(2, at + 5_000)];
    let older = ticks[0].clone();
    assert_eq!(log_ticks(&mut world, ticks), at + 5_000);
    log_ticks(&mut world, vec![older.clone()]);
    let again = vec![older, world.tick(1, at + 4_000)];
    log_ticks(&mut world, again);
    let ticks = vec![world.tick(0, at + 9_000), world.tick(1, at + 9_000)];
    assert_eq!(
        log_ticks(&mut world, ticks),
        at + 9_000,
        "a reading of before that is told again changes nothing"
    );
}

#[test]
fn after_a_long_outage_log_time_leaps_at_once_if_all_clocks_agree_and_else_after_a_minute() {
    let (mut world, _) = world();
    let ticks = vec![world.tick(0, BIRTH_MS + HOUR_MS), world.tick(1, BIRTH_MS + 5 * HOUR_MS)];
    assert_eq!(log_ticks(&mut world, ticks), BIRTH_MS, "they are four hours apart");
    let two = |world: &mut World, second: u64| {
        let at = BIRTH_MS + HOUR_MS + second * 1_000;
        let ticks = vec![world.tick(0, at), world.tick(2, at + 5_000)];
        log_ticks(world, ticks)
    };
    for second in 0..60 {
        assert_eq!(two(&mut world, second), BIRTH_MS, "second {second}");
    }
    assert_eq!(
        two(&mut world, 60),
        BIRTH_MS + HOUR_MS + 60_000,
        "the lowest of t that agree"
    );
    world.tick_all(BIRTH_MS + 9 * HOUR_MS);
    assert_eq!(world.log_time_ms(), BIRTH_MS + 9 * HOUR_MS);
}

#[test]
fn a_node_that_is_lost_does_not_delay_the_leap() {
    let (mut world, _) = world();
    let lose = v1::LoseNode { node: 3, last: None };
    assert_eq!(world.by_operators(Payload::LoseNode(lose)).code, 0);
    let ticks = vec![world.tick(0, BIRTH_MS + HOUR_MS), world.tick(1, BIRTH_MS + HOUR_MS)];
    assert_eq!(log_ticks(&mut world, ticks), BIRTH_MS + HOUR_MS);
}

/// As after a power cut: two machines start with wrong hardware clocks, and NTP corrects them.
#[test]
fn two_clocks_that_are_years_ahead_for_seconds_do_not_move_log_time() {
    let (mut world, _) = world();
    let two = |world: &mut World, second: u64, ahead_ms: u64| {
        let right = BIRTH_MS + second * 1_000;
        let shown = [right + ahead_ms, right + ahead_ms, right];
        let ticks = (0..3)
            .zip(shown)
            .map(|(position, at)| world.tick(position, at))
            .collect();
        log_ticks(world, ticks)
    };
    let years = 10 * 365 * 24 * HOUR_MS;
    for second in 1..=50 {
        assert_eq!(two(&mut world, second, years), BIRTH_MS, "second {second}");
        assert_eq!(world.machine.clocks_ms(), Some(BIRTH_MS + second * 1_000 + years));
    }
    assert_eq!(two(&mut world, 51, 0), BIRTH_MS + 51_000);
    assert_eq!(world.machine.clocks_ms(), Some(BIRTH_MS + 51_000));
    // Set to another wrong time every half minute, they never agree on one for long enough.
    for second in 52..200 {
        two(&mut world, second, years + second / 30 * HOUR_MS);
    }
    assert_eq!(world.log_time_ms(), BIRTH_MS + 51_000);
}

#[test]
fn below_its_level_log_time_leaps_as_older_builds_have_it() {
    let mut world = World::at_first_level(7, 3, 2);
    world.raise_level(levels::SLOW_LEAPS - 1);
    let ticks = vec![world.tick(0, BIRTH_MS + HOUR_MS), world.tick(1, BIRTH_MS + HOUR_MS)];
    assert_eq!(log_ticks(&mut world, ticks), BIRTH_MS + HOUR_MS);
}

// The second clock's node goes down, or is cut off, before it can report that its clock is right again.
#[test]
fn two_clocks_that_are_an_hour_ahead_at_different_times_do_not_move_log_time() {
    let (mut world, _) = world();
    let ticks = vec![world.tick(0, BIRTH_MS + 1_000), world.tick(1, BIRTH_MS + HOUR_MS)];
    log_ticks(&mut world, ticks);
    let ticks = vec![
        world.tick(0, BIRTH_MS + 5_000),
        world.tick(2, BIRTH_MS + HOUR_MS + 5_000),
    ];
    log_ticks(&mut world, ticks);
    assert!(world.log_time_ms() <= BIRTH_MS + 5_000, "{}", world.log_time_ms());
    let twice = vec![world.tick(2, BIRTH_MS + 36_000), world.tick(2, BIRTH_MS + 37_000)];
    log_ticks(&mut world, twice);
    assert!(
        world.log_time_ms() <= BIRTH_MS + 5_000,
        "one node's readings are one clock's"
    );
}

#[test]
fn a_tick_of_an_earlier_boot_or_by_another_node_counts_nothing() {
    let (mut world, _) = world();
    let old = world.tick(0, BIRTH_MS + 1_000);
    world.boot(0);
    let mut forged = world.tick(1, BIRTH_MS + 1_000);
    forged.node = 3;
    let ticks = vec![old, forged, world.tick(1, BIRTH_MS + 1_000)];
    assert_eq!(log_ticks(&mut world, ticks), BIRTH_MS);
}

#[test]
fn each_seeded_bug_is_found_by_its_test_here() {
    symbolon_sabotage::caught_in(file!());
}
