//! Consensus: openraft orders opaque bytes, a [`StateMachine`] applies them, and a hash chain covers everything
//! applied.
//!
//! Raft orders and replicates entries; neither it nor this crate interprets the application's payloads. This crate adds
//! three guarantees:
//!
//! * **Durability before acknowledgement.** An entry counts only after the [`Storage`] has reported it durable.
//! * **One history.** Every applied entry extends [`chain`]; nodes with one head have applied the same entries.
//! * **Freshness.** [`Progress`] says, without a leader, what a node must have applied before it may answer.
//!
//! Peers are members of the cluster and may still be malicious. openraft trusts its peers, so this crate checks what a
//! [frame] claims before openraft sees it.
//!
//! For the rationale, see `docs/contributing/design/consensus.md` and `docs/contributing/design/divergence.md`.
#![forbid(unsafe_code)]

mod apply;
pub mod chain;
mod entry;
pub mod frame;
mod gate;
mod handle;
pub mod limits;
mod log;
mod machine;
#[cfg(feature = "sabotage")]
pub mod malice;
mod network;
mod pipeline;
mod progress;
mod rate_limit;
mod receive;
mod record_cache;
mod records;
mod runtime;
mod send_window;
mod settings;
mod snapshot;
mod storage;
mod tail;
mod takeover;
#[cfg(feature = "testing")]
pub mod testing;
mod transport;
mod types;

pub use entry::applied_index;
pub use gate::TermAndLogEnd;
pub use handle::{
    AdmitError, AppliedProposal, Consensus, InitializeError, ProposeError, StartError, Status, StatusWatch,
};
pub use machine::{Committed, Fatal, Outcome, StateMachine};
pub use progress::{ApplyTimeout, Progress, Sample, UnappliedEntry};
pub use rate_limit::RateLimit;
pub use record_cache::RecordCache;
pub use records::{Changes, NameKey, Record, RecordsMut, View};
pub use runtime::{Runtime, SeedGuard};
pub use settings::Settings;
pub use snapshot::{NoSnapshots, SnapshotGuard, SnapshotMeta, SnapshotRefused};
pub use storage::{
    CompletionCallback, Durability, Frozen, LogOp, Slot, Staging, Storage, StoreFault, StoredLogState, WriteKind,
};
pub use transport::{Call, Transport, TransportError};
pub use types::{KIND_APPLICATION, KIND_BLANK, KIND_MEMBERSHIP, Payload};
