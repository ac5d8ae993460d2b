//! Rules that the repository itself must keep, as tests (docs/contributing/architecture.md).
//!
//! Each module is one rule: a function from plain data to [`Finding`]s, with tests that show that it detects a
//! violation. `tests/repository.rs` runs them all on this repository. Nothing here needs RocksDB or the network.
#![forbid(unsafe_code)]

pub mod bans;
pub mod claims;
pub mod layers;
pub mod licences;
pub mod links;
pub mod manifests;
pub mod purity;
pub mod repository;
pub mod sabotage;
pub mod source;
pub mod texts;
pub mod unsafe_code;

use std::fmt;

/// One violation of a repository rule.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Finding {
    /// The location of the violation: a file, with a line if there is one, or a crate.
    pub location: String,
    /// A description of the problem, and of what would be correct.
    pub message: String,
}

impl Finding {
    /// Creates a finding from its location and message.
    pub fn new(location: impl Into<String>, message: impl Into<String>) -> Self {
        Self {
            location: location.into(),
            message: message.into(),
        }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.location, self.message)
    }
}
