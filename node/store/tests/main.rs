//! Builds this crate's integration tests as one binary, because each test binary has to link all dependencies.
#![allow(
    clippy::arithmetic_side_effects,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
    reason = "tests fail by panicking"
)]

mod common;

mod audit;
mod boot;
mod cluster;
mod crash;
mod disk;
mod snapshot;
mod staging;
mod suite;
mod views;
