//! Reads and follows the nodes' audit logs, and sends notifications. No node waits for any of it.
#![forbid(unsafe_code)]

pub mod changes;
pub mod events;
pub mod exported_gaps;
pub mod filter;
pub mod follow;
pub mod gap;
pub mod labels;
pub mod ocsf;
pub mod position;
pub mod repeats;
pub mod requests;
pub mod scan;
pub mod webhook;
