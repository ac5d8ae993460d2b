//! The tests of this crate as one program, because each program is linked with everything below it.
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
mod divergence;
mod fragments;
mod freshness;
mod gate;
mod heads;
mod logins;
mod repair;
mod replies;
mod snapshots;
mod witness;
