//! Builds this crate's integration tests as one binary, because each test binary has to link all dependencies.
#![allow(
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
    reason = "tests fail by panicking"
)]

mod common;

mod admission;
mod approvals;
mod boot;
mod ca_keys;
mod certificates;
mod delegation;
mod divergence;
mod fragments;
mod freshness;
mod gate;
mod heads;
mod logins;
mod repair;
mod replies;
mod revocation;
mod signing_keys;
mod snapshots;
mod tokens;
mod witness;
