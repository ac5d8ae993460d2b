//! The fuzz targets, independent of any fuzzer. `cargo-fuzz/` runs them under libFuzzer on a nightly compiler.
//! `tests/corpus.rs` runs them with every stored input on the stable compiler, so that each test run checks the inputs
//! that fuzzing campaigns have found.
//!
//! A target fails by panicking, either in its own assertions or in the code under test, which also checks for overflow.
#![forbid(unsafe_code)]
#![expect(
    clippy::expect_used,
    reason = "a failed expectation is what a fuzzing target reports"
)]

mod access_steps;
pub mod apply;
mod dealings;
mod files;
mod fixture;
mod frames;
mod gossip;
mod keys;
mod messages;
mod notes;
mod peers;
mod personal_data;
pub mod release;
mod rosters;
mod services;
mod steps;
mod texts;

pub use fixture::seeds;

/// The entry function of a fuzz target, which accepts arbitrary bytes.
pub type Target = fn(&[u8]);

/// The table of all fuzz targets by name. A target's name is also the name of its directory in `corpus/`.
pub const TARGETS: &[(&str, Target)] = &[
    ("answer", peers::answer),
    ("apply", apply::run),
    ("audit_leaf", messages::audit_leaf),
    ("boot", rosters::boot),
    ("certificate", keys::certificate),
    ("checkpoint", notes::checkpoint),
    ("command", messages::command),
    #[cfg(feature = "node")]
    ("config", texts::config),
    ("console", texts::console),
    ("data_records", personal_data::records),
    ("data_texts", personal_data::texts),
    ("dealing", dealings::dealing),
    ("dotenv", symbolon_cli::fuzzing::dotenv),
    ("export", files::export),
    ("fragment", dealings::fragment),
    ("frame", frames::frame),
    ("gateway_request", services::gateway_request),
    ("gossip", gossip::gossip),
    ("identity", files::identity),
    ("jwt", services::jwt),
    ("mask", services::mask),
    ("mcp_message", symbolon_cli::fuzzing::mcp_message),
    ("path", texts::path),
    ("peer_secrets", messages::peer_secrets),
    ("policy", texts::policy),
    ("proof", notes::proof),
    ("proof_file", notes::proof_file),
    ("proxy_request", symbolon_proxy::fuzzing::request),
    ("release", release::run),
    ("request", messages::request),
    ("response", messages::response),
    ("roster", rosters::roster),
    ("show_grants", services::show_grants),
    ("snapshot", frames::snapshot),
    ("witness", peers::witness),
];

/// Runs the target `name` with `data`.
///
/// # Panics
/// Panics if the target finds a bug, or if there is no such target.
pub fn run(name: &str, data: &[u8]) {
    target(name).expect("a target of the table")(data);
}

/// Returns the fuzz target called `name`, if there is one.
#[must_use]
pub fn target(name: &str) -> Option<Target> {
    TARGETS
        .iter()
        .find(|(target_name, _)| *target_name == name)
        .map(|(_, run)| *run)
}
