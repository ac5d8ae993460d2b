//! `symbolon-simulation` runs seeds and reports which of them violate an invariant.
#![forbid(unsafe_code)]

use clap::Parser;
use parking_lot::Mutex;
use std::ops::Range;
use std::process::ExitCode;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;
use symbolon_simulation::campaign;
use symbolon_simulation::history::Event;
use symbolon_simulation::run::{Report, Settings, Tally, run};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::LevelFilter;

/// Plays the cluster under seeds, with faults.
#[derive(Debug, Parser)]
#[command(version)]
struct Arguments {
    /// Seeds to play: `A..B`, B not included.
    #[arg(long, default_value = "0..100", value_parser = parse_seeds)]
    seeds: Range<u64>,
    /// How long workload and faults last in each, virtual seconds.
    #[arg(long, default_value_t = Settings::default().virtual_seconds)]
    virtual_seconds: u64,
    /// Agents that write and read.
    #[arg(long, default_value_t = Settings::default().agents, value_parser = clap::value_parser!(u16).range(2..=20))]
    agents: u16,
    /// Loses, restores and replaces nodes of a cluster of this many, until each has its fragments again.
    #[arg(long, value_name = "NODES", value_parser = clap::value_parser!(u16).range(3..=7))]
    losses_of: Option<u16>,
    /// One seed in so many is played twice, and must give the same trace; 0: none is.
    #[arg(long, default_value_t = 100)]
    twice_every: u64,
    /// Prints everything that happened.
    #[arg(long)]
    verbose: bool,
}

fn parse_seeds(text: &str) -> Result<Range<u64>, String> {
    let (from, until) = text.split_once("..").ok_or("write two numbers: 0..100")?;
    let number = |text: &str| text.parse::<u64>().map_err(|error| format!("{text}: {error}"));
    Ok(number(from)?..number(until)?)
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    // Shows what the nodes log: RUST_LOG=info
    tracing_subscriber::fmt()
        .with_env_filter(
            EnvFilter::builder()
                .with_default_directive(LevelFilter::OFF.into())
                .from_env_lossy(),
        )
        .with_writer(std::io::stderr)
        .without_time()
        .init();
    let settings = Settings {
        virtual_seconds: arguments.virtual_seconds,
        agents: arguments.agents,
        losses_of: arguments.losses_of,
        ..Settings::default()
    };
    let started = Instant::now();
    let total = Mutex::new(Tally::default());
    let failed = AtomicUsize::new(0);
    campaign::run_seeds(arguments.seeds.clone(), &settings, |seed, result| {
        let passed = match result {
            Ok(report) => {
                total.lock().add(report.tally());
                print_report(&report, &settings, &arguments)
            }
            Err(error) => {
                println!("seed {seed}: {error}");
                false
            }
        };
        failed.fetch_add(usize::from(!passed), Ordering::Relaxed);
    });
    let elapsed_s = started.elapsed().as_secs_f64();
    let failed = failed.into_inner();
    let seeds = arguments.seeds.end.saturating_sub(arguments.seeds.start);
    println!("{:?}", total.into_inner());
    #[expect(clippy::cast_precision_loss, reason = "a rate for people")]
    let rate = seeds as f64 / elapsed_s;
    println!(
        "{seeds} seeds of {} virtual seconds, {failed} failed, {rate:.2} seeds/s",
        settings.virtual_seconds
    );
    if failed == 0 {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

/// Prints the result of a seed, and reruns the seed if `--twice-every` selects it. Returns `false` if the seed failed.
fn print_report(report: &Report, settings: &Settings, arguments: &Arguments) -> bool {
    let seed = report.seed;
    let mut lines = Vec::new();
    if arguments.verbose {
        let line = |event: &Event| format!("{:>7} ms  {:?}", event.at_ms, event.what);
        lines.extend(report.events.iter().map(line));
        lines.push(format!("seed {seed}: {:?}", report.tally()));
    }
    let mut problems: Vec<String> = report.violations.iter().map(ToString::to_string).collect();
    if arguments.twice_every > 0 && seed.is_multiple_of(arguments.twice_every) {
        let again = run(seed, settings).map(|again| again.trace).ok();
        if again != Some(report.trace) {
            problems.push("played again, it gives another trace".to_owned());
        }
    }
    if !problems.is_empty() {
        lines.push(format!("seed {seed}: again with {}", report.rerun_command(settings)));
        lines.extend(problems.iter().map(|problem| format!("  {problem}")));
    }
    for line in lines {
        println!("{line}");
    }
    problems.is_empty()
}
