//! The gateway is a daemon that runs near databases. It creates temporary accounts for programs, and rotates passwords
//! that are due (docs/leases.md, docs/contributing/design/leases.md). It is stateless, so any other gateway can take
//! over at any moment.
//!
//! [`daemon`] is the server. Its clients are in `symbolon-leases`.
#![forbid(unsafe_code)]

pub mod daemon;
mod database;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
pub mod gateway_policy;
mod handlers;
mod http;
pub mod limits;
pub mod metrics;
pub mod overdue;
pub mod records;
mod registration;
pub mod rotations;
pub mod summary;
mod sweep;

use symbolon_leases::error_line;

/// A callback that prints one line for the user. The line may contain text that a server sent.
pub type LogFn = fn(&str);
