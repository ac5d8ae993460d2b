//! All tests of this crate are one program, because each program is linked with all dependencies.
#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
    reason = "tests fail by panicking"
)]

mod boots;
mod campaign;
mod clocks;
mod distant;
mod fences;
mod held_back;
mod losses;
mod malicious;
mod sabotage;
mod skipped_syncs;
mod succession;

/// Returns how many seeds a fixed scenario runs: `long` in long campaigns, which set `SYMBOLON_SEEDS`, and otherwise `short`.
fn scenario_seed_count(short: u64, long: u64) -> u64 {
    std::env::var_os("SYMBOLON_SEEDS").map_or(short, |_| long)
}
