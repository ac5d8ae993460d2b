//! Platforms such as GitHub Actions give each job a token that says who it is (OpenID Connect, Kubernetes, SPIFFE). This
//! crate reads such tokens, and the keys that sign them. Whether a token lets its job in is decided in `node/custody/`.
//!
//! It is pure: no IO, no clock, no randomness.
#![forbid(unsafe_code)]

pub mod job;
pub mod keys;
#[cfg(feature = "testing")]
#[expect(clippy::expect_used, reason = "a fixture: what it makes is right, or the test fails")]
pub mod testing;
pub mod token;
