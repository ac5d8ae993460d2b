//! Runs the seeds that every change must pass; `SYMBOLON_SEEDS` sets their number. For a failing seed, the test prints
//! the command that reruns it.

use std::sync::Mutex;
use std::time::Instant;
use symbolon_simulation::campaign;
use symbolon_simulation::run::{Settings, Tally, run};

fn seeds() -> u64 {
    std::env::var("SYMBOLON_SEEDS").map_or(20, |number| number.parse().expect("a number of seeds"))
}

#[test]
fn no_seed_breaks_an_invariant() {
    let settings = Settings::default();
    let started = Instant::now();
    let failures = Mutex::new(Vec::new());
    let seeds = seeds();
    let total = Mutex::new(Tally::default());
    campaign::run_seeds(0..seeds, &settings, |seed, report| {
        let report = report.unwrap();
        let tally = report.tally();
        assert!(tally.faults >= 5, "seed {seed}: only {} faults", tally.faults);
        total.lock().unwrap().add(tally);
        if !report.violations.is_empty() {
            let messages: Vec<String> = report.violations.iter().map(ToString::to_string).collect();
            let command = report.rerun_command(&settings);
            let failure = format!("seed {seed}: {}\n  again: {command}", messages.join("; "));
            failures.lock().unwrap().push(failure);
        }
    });
    let elapsed_s = started.elapsed().as_secs_f64();
    let total = total.into_inner().unwrap();
    println!(
        "{seeds} seeds in {elapsed_s:.0} s, {:.2} seeds/s: {total:?}",
        seeds as f64 / elapsed_s
    );
    let failures = failures.into_inner().unwrap();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    // A campaign in which little happens proves little. For each hundred seeds:
    let enough = |count, least| count as u64 * 100 > least * seeds;
    assert!(
        enough(total.reads, 5_000) && enough(total.writes, 3_000) && enough(total.changes, 1_000),
        "{total:?}"
    );
    assert!(enough(total.snapshots, 30), "{total:?}");
    assert!(
        enough(total.refusals, 1_000) && enough(total.power_cuts, 500) && enough(total.marks, 500),
        "{total:?}"
    );
}

#[test]
fn one_seed_gives_one_trace_and_another_seed_another() {
    let settings = Settings::default();
    for seed in [3, 17, 71].into_iter().take(crate::scenario_seed_count(1, 3) as usize) {
        let first = run(seed, &settings).unwrap();
        let second = run(seed, &settings).unwrap();
        let first_difference = first.events.iter().zip(&second.events).position(|(a, b)| a != b);
        if let Some(position) = first_difference {
            panic!(
                "seed {seed} differs at event {position}: {:?} and {:?}",
                first.events[position], second.events[position]
            );
        }
        assert_eq!(first.trace, second.trace, "seed {seed}");
        assert_ne!(first.trace, run(seed + 1, &settings).unwrap().trace);
    }
}
