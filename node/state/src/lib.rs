//! The replicated state machine: `apply(records, entry) → reply and effects`, pure and deterministic.
//!
//! Raft only orders entries, and is not trusted for their content. Every node checks every signature, sequence and
//! policy here and comes to the same result. A command that fails a check is a recorded no-op. Applying an entry
//! depends only on the state, log time and the fields inside the signed command, and never on a clock, a source address
//! or randomness. The state is read through [`view::View`]. [`Machine`] keeps only derived data in memory (the compiled
//! policies, the nodes' current boot keys).
#![forbid(unsafe_code)]

mod access;
mod anchors;
pub mod approvals;
pub mod audiences;
pub mod ca_keys;
mod carriers;
pub mod certificates;
mod clock;
mod commands;
pub mod consents;
mod dealings;
pub mod entry;
mod identity;
pub mod issuers;
pub mod keys;
pub mod levels;
mod lost;
mod machine;
mod metadata;
mod names;
pub mod operators;
mod policies;
mod policy_suspensions;
pub mod query;
pub mod restores;
pub mod revoked_ids;
pub mod rosters;
mod sealing_sessions;
mod secrets;
mod signatures;
pub mod signing_keys;
mod suspensions;
#[cfg(feature = "testing")]
#[expect(
    clippy::expect_used,
    clippy::indexing_slicing,
    reason = "a fixture: what it makes is right, or the test fails"
)]
pub mod testing;
mod versions;
mod versions_kept;
pub mod view;

/// The generated records (`proto/symbolon/state/records.proto`).
#[expect(missing_docs, reason = "generated; the .proto file documents each field")]
pub mod records {
    include!(concat!(env!("OUT_DIR"), "/symbolon.state.rs"));
}

pub use access::{Access, FIRST_TENANT_NAME, LocalContext, Subject};
pub use clock::Clock;
pub use commands::{ValidationContext, outcome_without_record};
pub use dealings::{dealing_of, holder_position};
pub use entry::{Entry, Kind};
pub use machine::{Applied, BootView, Effect, Machine, check_boot};
pub use names::{NameEntry, names_of};
pub use secrets::is_allowed_only_by_log_time;
pub use view::{Fault, Records, View};
