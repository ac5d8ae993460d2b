//! The daemon of a Symbolon node. It runs a member (`symbolon-node-core`) on this machine, and provides its HSM token,
//! disk and QUIC transport. It holds no plaintext.
#![forbid(unsafe_code)]

/// Prints a line to standard error. If its disk is full, the command continues, whereas `eprintln!` would panic.
macro_rules! say {
    ($($argument:tt)*) => {
        drop(std::io::Write::write_all(&mut std::io::stderr(), $crate::printable_line(&format!($($argument)*)).as_bytes()))
    };
}

mod backup;
pub mod cli;
mod clocks;
mod config;
mod connection_limits;
mod data_lock;
mod drill;
mod genesis;
mod hardening;
mod http;
mod issuer_keys;
mod join;
mod key_file;
mod live_copy;
mod metrics;
mod missed_rosters;
mod ownership;
mod peers;
mod pin;
mod rosters;
mod run;
mod sealed;
mod server;
mod service;
mod setup;
mod stop;
mod streams;
mod temporary;
mod token;
mod token_disk;
mod token_probe;
mod unseal;

/// Returns all effective settings of a configuration, as `check-config` shows them. `text` is checked as if the file
/// `path` contained it, and that file is not opened. The configuration's fuzzing target calls this.
///
/// # Errors
/// Returns the message with which `check-config` rejects the configuration.
pub fn check_config(path: &std::path::Path, text: &str) -> Result<String, String> {
    config::Config::effective_settings_of(path, text).map_err(|error| error.to_string())
}

/// Replaces control characters, which messages may quote from a damaged file, and ends the line.
fn printable_line(text: &str) -> String {
    text.replace(
        |character: char| character.is_control() && !matches!(character, '\n' | '\t'),
        "?",
    ) + "\n"
}
