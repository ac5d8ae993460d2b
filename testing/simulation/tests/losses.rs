//! Nodes die for good, are restored or replaced, and some come back, under faults. `SYMBOLON_SEEDS` sets the number of seeds.

use std::sync::Mutex;
use symbolon_simulation::campaign;
use symbolon_simulation::run::Settings;

/// Plays seeds with this many nodes.
fn holds(nodes: u16, seeds: u64) {
    let seeds = std::env::var("SYMBOLON_SEEDS").map_or(seeds, |number| number.parse().expect("a number of seeds"));
    let settings = Settings {
        agents: 4,
        losses_of: Some(nodes),
        ..Settings::default()
    };
    let failures = Mutex::new(Vec::new());
    campaign::play(0..seeds, &settings, |seed, report| {
        let report = report.unwrap();
        println!("seed {seed}: {} s, {:?}", report.virtual_ms / 1000, report.tally());
        let told: Vec<String> = report.violations.iter().map(ToString::to_string).collect();
        if !told.is_empty() {
            let again = report.command(&settings);
            failures
                .lock()
                .unwrap()
                .push(format!("seed {seed}: {}\n  again: {again}", told.join("; ")));
        }
    });
    let failures = failures.into_inner().unwrap();
    assert!(failures.is_empty(), "{nodes} nodes:\n{}", failures.join("\n"));
}

#[test]
fn three_nodes_survive_their_losses() {
    holds(3, 10);
}

#[test]
fn five_nodes_survive_their_losses() {
    holds(5, 5);
}
