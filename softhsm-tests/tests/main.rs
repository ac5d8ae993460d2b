//! Collects the tests of this crate, except `memory.rs`, in one binary, because each binary links all dependencies
//! again.
#![allow(clippy::panic, clippy::unwrap_used, reason = "tests fail by panicking")]

mod conformance;
mod foreign_keys;
mod opening;
mod software;
mod token_gone;
mod token_lies;
