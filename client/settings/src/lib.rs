//! Finds the cluster and the identity that a user has configured, and connects with them.
//!
//! The `symbolon` command and libraries share this crate, so it parses no command line and prints nothing. The caller
//! passes in the environment and its own overrides, loads protected identities, and shows warnings.
#![forbid(unsafe_code)]

pub mod contexts;
pub mod duration;
pub mod environment;
pub mod errors;
pub mod files;
pub mod identity_source;
pub mod session;
pub mod settings;
pub mod text;
