//! The clients of a gateway, and the records and messages that they share with it (docs/leases.md).
//!
//! [`lease`] is the client for programs, and [`admin`] is the client for operators. Neither needs a database driver.
#![forbid(unsafe_code)]

pub mod admin;
mod connection;
pub mod lease;
pub mod limits;
pub mod messages;
pub mod request;
pub mod roles;
pub mod tls;

use symbolon_client::Error;

/// Formats an error with its causes and the next step as one line.
pub fn error_line(error: &Error) -> String {
    match &error.next {
        Some(next) => format!("{} ({next})", error.in_one_line()),
        None => error.in_one_line(),
    }
}
