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
