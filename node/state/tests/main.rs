//! The tests of this crate as one program, because each program is linked with everything below it.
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
mod invitations;
mod issuers;
mod levels;
mod metadata;
mod operators;
mod succession;
mod upgrade;
mod versions;
mod writes;
