//! Identity providers such as GitHub Actions give each job a token that identifies it (OpenID Connect, Kubernetes,
//! SPIFFE). This crate parses such tokens and the keys that sign them. `node/custody/` decides whether a token admits
//! its job.
//!
//! The crate does no IO, and uses neither a clock nor randomness.
#![forbid(unsafe_code)]

pub mod job;
pub mod keys;
#[cfg(feature = "testing")]
#[expect(clippy::expect_used, reason = "a fixture: what it makes is right, or the test fails")]
pub mod testing;
pub mod token;
