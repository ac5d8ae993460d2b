//! The member daemon of a Symbolon cluster: a member (`symbolon-node-core`) on this machine, with its token, its disk and QUIC.
//! It holds no plaintext.
#![forbid(unsafe_code)]

mod backup;
pub mod cli;
mod clocks;
mod config;
mod connection_limits;
mod copies;
mod drill;
mod genesis;
mod http;
mod key_file;
mod lockdown;
mod metrics;
mod missed_rosters;
mod newcomer;
mod peers;
mod pin;
mod platforms;
mod rosters;
mod run;
mod sealed;
mod server;
mod service;
mod setup;
mod stop;
mod streams;
mod token;
mod token_probe;
mod unseal;

/// All settings that a configuration puts in force, as `check-config` shows them. `text` is checked as if the file
/// `path` contained it; that file is not opened. The fuzzing target of the configuration calls this.
///
/// # Errors
/// Why the configuration is refused, as `check-config` says it.
pub fn check_config(path: &std::path::Path, text: &str) -> Result<String, String> {
    config::Config::in_force_of(path, text).map_err(|refused| refused.to_string())
}
