//! Tests the proxy between a client and an API, both on loopback. A fake network resolves names and records the
//! addresses dialled.
#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
    reason = "tests fail by panicking"
)]

mod api;
mod clients;
mod forms;
mod git;
mod models;
mod passing;
mod refusals;
mod world;
