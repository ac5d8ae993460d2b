//! A node's storage: RocksDB behind an encryption barrier, and an in-memory equivalent that loses unsynced writes in a
//! simulated crash.
//!
//! | module | keeps |
//! |---|---|
//! | [`barrier`] | every value sealed, every name hashed, under keys that come from the state key |
//! | [`Store`] | log, state, chain, snapshots (for `symbolon-consensus`), and records of the node's own ([`LocalRecords`]) |
//! | [`AuditLog`] | the node's audit log: leaves, tiles, the latest checkpoint |
//! | [`backup`] | the files that a backup needs |
//!
//! All of it is in one database with one write-ahead log, so that one sync makes a log entry and an audit leaf durable
//! together. Syncs are grouped: everything that arrives during one sync shares the next.
//!
//! The store makes no decisions. `docs/contributing/architecture.md` describes where data is stored.
#![forbid(unsafe_code)]

mod audit;
pub mod backup;
pub mod barrier;
mod disk;
mod engine;
mod frozen_state;
mod keys;
pub mod limits;
mod local;
mod memory;
mod options;
mod rocks;
mod sabotage;
mod staging;
mod state_cache;
mod store;
mod view;

pub use audit::{Appended, AuditFault, AuditLog, SavedCheckpoint};
pub use disk::{free_bytes, hidden_limit, require_inodes};
pub use engine::MemoryUsage;
pub use local::{LocalOp, LocalRecords};
pub use memory::MemoryDisk;
pub use options::Options;
pub use rocks::open::wait_until_all_closed;
pub use store::{ReserveLoan, Store, StoreView};
pub use symbolon_consensus::{Durability, StoreFault};
