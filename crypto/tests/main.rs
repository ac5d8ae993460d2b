//! All tests of this crate in one binary, as each binary links all dependencies again.
#![allow(
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
    reason = "tests fail by panicking"
)]

mod common;

mod binding;
mod conformance;
mod dealing;
mod merkle;
mod repair;
mod replicated_errors;
mod rfc9380;
mod specs;
mod threshold_rsa;
mod wycheproof;
