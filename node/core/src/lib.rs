//! The logic of a cluster member: it takes part in consensus, stores its fragments, authorizes requests, records each
//! decision in its audit log, and releases fragments.
//!
//! The environment is passed in: clocks and randomness ([`Host`]), the connections to the other nodes ([`Peers`]), the
//! store, and the signer of the HSM token ([`MemberParts`]). The daemon (`node/`) passes the real ones. The simulation
//! (`testing/simulation/`) passes ones that are derived from a seed.
#![forbid(unsafe_code)]

mod anchor;
mod answers;
mod archive;
mod attempts;
mod audit;
mod audit_gap;
mod audit_outbox;
mod audit_pages;
mod audit_self_check;
mod boot_admission;
mod boot_answers;
mod certificates;
mod changes;
mod clock_readings;
mod cosign;
mod duplicate_processes;
pub mod evidence;
mod feature_level;
pub mod fences;
mod fragment_inventory;
mod fragments;
mod full_disk;
mod gossip;
mod histories;
mod host;
mod ignored_rosters;
mod issuer_keys;
mod known_loss;
mod logins;
pub mod machine;
mod member;
pub mod message_memory;
mod newer_boots;
mod newest_state;
mod old_clients;
mod older_boots;
mod operator_actions;
mod outcomes;
mod overrides;
mod own_boots;
pub mod peer_requests;
mod peers;
mod permission_events;
mod policy_changes;
mod proofs;
mod rate_limits;
mod release;
mod repair;
mod repair_helper;
mod replayed_dealings;
pub mod requests;
mod restore;
#[cfg(feature = "sabotage")]
pub mod sabotage;
mod secrets_per_hour;
mod signing;
mod snapshot_marks;
mod snapshot_signatures;
mod start;
mod status;
mod submit;
pub mod succession;
mod tasks;
mod unlogged;
mod unseal_keys;
mod watch;
mod watchers;

pub use archive::{Archive, ArchiveError};
pub use audit::AuditMode;
pub use fragment_inventory::is_readable;
pub use fragments::own_key;
pub use fragments::{OWN_RECORD_KIND, UNPROVEN_RECORD_KIND};
pub use host::Host;
pub use issuer_keys::{IssuerKeySource, NoIssuerKeySource};
pub use member::{Boot, Counters, Member, ServingState, count, error};
pub use operator_actions::PendingAuditEntries;
pub use own_boots::store_statements as keep_own_boots;
pub use peers::{PeerError, Peers};
pub use restore::{has_restore_record, record_restore};
pub use start::{MemberParts, Observe, StartError, increment_boot_counter};
pub use status::status;
pub use tasks::Tasks;
pub use unseal_keys::{NoUnsealKeys, UnsealKeys};
