//! The report for auditors: a directory with the audit logs of a period, tables, metrics, and a page that sums them up.
//!
//! [`create`] writes it. [`verify`] needs no cluster: it checks the logs against the nodes' signatures, derives the tables
//! of changes and of use again, and compares them byte by byte. Both therefore share `changes.rs` and `uses.rs`. If their
//! output is corrected, `verify.rs` must still accept its earlier form.
#![forbid(unsafe_code)]

mod changes;
mod create;
mod csv;
mod entry_times;
mod inventory;
mod logs;
mod manifest;
mod metrics;
mod page;
mod replaced_logs;
mod uses;
mod verify;

pub use create::{Options, Outcome, create};
pub use manifest::{Period, is_report};
pub use verify::{Verification, verify};
