//! Learns from the audit logs how each registered agent usually behaves, and reports what deviates from that.
//!
//! Each node's log has a summary of its own, and an agent's [`Baseline`] is what t of these summaries agree on. One node
//! can therefore add nothing to a baseline, nor displace anything in the other logs' summaries.
//!
//! Start reading at [`Detector`], which has the rules and does no IO. [`Watcher`] feeds it from a cluster.
#![forbid(unsafe_code)]

mod anomaly;
mod baseline;
mod catch_up;
mod detector;
mod history;
mod hours;
pub mod limits;
mod log_summary;
mod merge;
mod network;
mod suspension;
#[cfg(test)]
mod tests;
mod watcher;

pub use anomaly::{Anomaly, Signal};
pub use baseline::{Baseline, Status};
pub use detector::Detector;
pub use hours::Hours;
pub use network::{NamedRange, Network, NetworkNames, Place};
pub use suspension::{SUSPENSION_REASON, Suspect};
pub use watcher::{Progress, Watcher};
