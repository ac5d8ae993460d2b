//! Builds this crate's integration tests as one binary, because each test binary has to link all dependencies.
#![allow(
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
    reason = "tests fail by panicking"
)]

mod common;

mod audit;
mod codes;
mod commands;
mod frozen;
mod ids;
mod later_rosters;
mod paths;
mod replies;
mod rosters;
mod signing;
mod specs;
mod statements;
mod tls;
mod x509;
