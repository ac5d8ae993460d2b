//! Runs many seeds in parallel. Each run stays on one thread, so that a seed always gives the same run.

use crate::error::RunError;
use crate::run::{Report, Settings, run};
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};

/// Runs every seed, on as many threads as there are cores, and passes each result to `on_result`, in no particular
/// order.
pub fn run_seeds(seeds: Range<u64>, settings: &Settings, on_result: impl Fn(u64, Result<Report, RunError>) + Sync) {
    let next_seed = AtomicU64::new(seeds.start);
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                loop {
                    let seed = next_seed.fetch_add(1, Ordering::Relaxed);
                    if seed >= seeds.end {
                        return;
                    }
                    on_result(seed, run(seed, settings));
                }
            });
        }
    });
}
