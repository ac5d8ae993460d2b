//! Collects the tests of this crate in one binary, because each binary links all dependencies again.
#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
    reason = "tests fail by panicking"
)]

mod common;

mod archive;
mod audit_liars;
mod bodies;
mod clocks;
mod clone;
mod cluster;
mod flood;
mod hostile;
mod large;
mod life;
mod linear;
mod lying;
mod lying_serving;
mod production;
mod repair;
mod restore;
mod room;
mod stopped_leader;
mod token;
mod tokens;
mod upgrade;
mod vouchers;
mod watching;
