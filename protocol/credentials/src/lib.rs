//! The forms of database credentials: addresses, passwords, logins inside a secret's value, and the ids of leases.
//!
//! Gateways and programs share this crate, so it has no database driver. Random values come straight from the operating
//! system, because a fork would duplicate a generator in this process.
#![forbid(unsafe_code)]

pub mod address;
pub mod lease;
pub mod login;
pub mod password;

/// The reason why a text is not an address, a login or an id, with advice for the user.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct InvalidInput {
    /// The description of the error.
    pub message: String,
    /// The causes of the error.
    pub causes: Vec<String>,
    /// The next step that the user should take.
    pub next_step: String,
}

impl InvalidInput {
    fn new(message: impl Into<String>, next_step: impl Into<String>) -> Self {
        Self {
            message: message.into(),
            causes: Vec::new(),
            next_step: next_step.into(),
        }
    }

    fn because(mut self, reason: impl Into<String>) -> Self {
        self.causes.push(reason.into());
        self
    }
}
