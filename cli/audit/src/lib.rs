//! Follows the nodes' audit logs, and tells people what they should know. No node waits for any of it.
#![forbid(unsafe_code)]

pub mod events;
pub mod follow;
pub mod webhook;
