//! Builds the tests of this crate as one binary, because each test binary is linked with all of the crate's
//! dependencies.
#![allow(
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
    unreachable_pub,
    reason = "tests fail by panicking"
)]

mod common;

mod connect;
mod epochs;
mod logins;
mod lost_roster;
mod query;
mod read;
mod replaced_key;
mod unseal;
mod watch;
mod write;
