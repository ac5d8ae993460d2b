//! The tests of this crate as one program, because each program is linked with everything below it.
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
mod specs;
mod statements;
mod tls;
