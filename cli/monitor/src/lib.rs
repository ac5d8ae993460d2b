//! A read-only view of a cluster: its health, recent activity, permissions, and what needs attention. This crate returns
//! data, which `symbolon status` prints and the web console renders.
//!
//! Start reading at [`Monitor`], which keeps a [`Snapshot`] up to date, and continue with [`attention`].
#![forbid(unsafe_code)]

pub mod access;
pub mod activity;
pub mod attention;
mod behaviour;
pub mod changes;
pub mod command;
pub mod grants;
mod log_scan;
mod monitor;
pub mod nodes;
mod read_only;
mod recent_logs;
pub mod request;
pub mod restore;
mod schedule;
pub mod search;
pub mod secrets;
mod snapshot;
#[cfg(test)]
mod test_data;
pub mod unseal_keys;
pub mod unused;

pub use monitor::Monitor;
pub use read_only::ReadOnly;
pub use snapshot::{Certificates, Policies, Principals, Snapshot, Source};
pub use symbolon_client::Error;

/// The types that describe usual and unusual behaviour.
pub mod baselines {
    pub use symbolon_baseline::{Anomaly, Baseline, NetworkNames, Status};

    pub use crate::behaviour::Behaviour;
}

/// The types that describe rotations.
pub mod rotations {
    pub use symbolon_accounts::records::RotationMethod;
    pub use symbolon_gateway::rotations::ClusterTimes;
    pub use symbolon_gateway::summary::{RotationState, RotationSummary, StoredSummary};
}

/// The command line's functions for formatting and parsing text. Their own crates also give out cluster clients, so the
/// console uses them from here.
pub mod text {
    pub use symbolon_cli_common::output::{format_count, printable, with_thousands_separators};
    pub use symbolon_cli_common::times::{format_short_time, format_timestamp, parse_past};
    pub use symbolon_settings::text::shell_quote;
}
