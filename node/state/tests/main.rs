//! Builds this crate's integration tests as one binary, because each test binary has to link all dependencies.
#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
    reason = "tests fail by panicking"
)]

mod anchors;
mod changes;
mod clocks;
mod commands;
mod fragments;
mod imports;
mod invitations;
mod issuers;
mod levels;
mod metadata;
mod operators;
mod policy_suspensions;
mod succession;
mod upgrade;
mod versions;
mod wording;
mod writes;
