//! Tests runs in which nodes are destroyed, restored or replaced while faults are injected. `SYMBOLON_SEEDS` sets the
//! number of seeds.

use std::sync::Mutex;
use symbolon_simulation::campaign;
use symbolon_simulation::run::Settings;

/// Runs `seeds` seeds with a cluster of `nodes` nodes, and asserts that no invariant is violated.
fn assert_invariants_hold(nodes: u16, seeds: u64) {
    let seeds = std::env::var("SYMBOLON_SEEDS").map_or(seeds, |number| number.parse().expect("a number of seeds"));
    let settings = Settings {
        agents: 4,
        losses_of: Some(nodes),
        ..Settings::default()
    };
    let failures = Mutex::new(Vec::new());
    campaign::run_seeds(0..seeds, &settings, |seed, report| {
        let report = report.unwrap();
        println!("seed {seed}: {} s, {:?}", report.virtual_ms / 1000, report.tally());
        let messages: Vec<String> = report.violations.iter().map(ToString::to_string).collect();
        if !messages.is_empty() {
            let command = report.rerun_command(&settings);
            failures
                .lock()
                .unwrap()
                .push(format!("seed {seed}: {}\n  again: {command}", messages.join("; ")));
        }
    });
    let failures = failures.into_inner().unwrap();
    assert!(failures.is_empty(), "{nodes} nodes:\n{}", failures.join("\n"));
}

#[test]
fn three_nodes_survive_their_losses() {
    assert_invariants_hold(3, 4);
}

#[test]
fn five_nodes_survive_their_losses() {
    assert_invariants_hold(5, 1);
}
