//! Code that all commands of `symbolon` share: output, prompts, errors, settings and connecting.
#![forbid(unsafe_code)]

pub mod bulk_write;
pub mod confirmation;
pub mod consent;
pub mod error_advice;
pub mod failure;
pub mod interrupt;
pub mod json;
pub mod limits;
pub mod long_running;
pub mod lost_watch;
pub mod marks;
pub mod output;
pub mod passphrase;
pub mod progress;
pub mod references;
pub mod session;
pub mod settings;
pub mod suggestions;
pub mod systemd;
pub mod times;
pub mod values;
pub mod waiting;

pub use symbolon_values::{dotenv, names};
