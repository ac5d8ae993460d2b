//! The gateway is a daemon that runs near databases. It creates temporary accounts for programs, and rotates passwords
//! that are due (docs/leases.md, docs/contributing/design/leases.md). It is stateless, so any other gateway can take
//! over at any moment.
//!
//! [`daemon`] is the server, [`lease`] is the client for programs, and [`lease_admin`] is the client for operators.
#![forbid(unsafe_code)]

mod connection;
pub mod daemon;
mod database;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
pub mod gateway_policy;
mod handlers;
mod http;
pub mod lease;
pub mod lease_admin;
pub mod limits;
mod messages;
pub mod metrics;
pub mod overdue;
pub mod records;
pub mod request;
pub mod roles;
pub mod rotations;
mod sweep;

use symbolon_client::{Code, Error};

/// A callback that prints one line for the user. The line may contain text that a server sent.
pub type LogFn = fn(&str);

/// Returns whether the nodes denied the request, as opposed to being unreachable.
#[must_use]
pub fn is_refusal(error: &Error) -> bool {
    matches!(
        error.code,
        Code::Denied | Code::ApprovalMissing | Code::UnknownKey | Code::NotFound
    )
}

/// Returns whether the error means that too few nodes answered. Only after such an error may a lease be renewed with an
/// old voucher.
fn is_outage(error: &Error) -> bool {
    matches!(
        error.code,
        Code::NoQuorum | Code::Unreachable | Code::Timeout | Code::NotFresh | Code::Sealed
    )
}

/// Formats an error with its causes and the next step as one line.
fn error_line(error: &Error) -> String {
    match &error.next {
        Some(next) => format!("{} ({next})", error.in_one_line()),
        None => error.in_one_line(),
    }
}
