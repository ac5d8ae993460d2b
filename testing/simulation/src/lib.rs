//! Simulates `state`, `custody` and `consensus` under faults, from one seed.
//!
//! One seed determines one run: three nodes (the real agreement, state machine, release gate, fragments and heads, over
//! the in-memory twin of the real store), agents that write and read, operators that grant and revoke, and faults:
//! power cuts that lose unsynced data, messages that are lost, late or duplicated, slow disks, wrong clocks. Time is
//! virtual, everything runs on one thread, and all randomness comes from the seed, so a seed that fails always fails.
//!
//! | module | is |
//! |---|---|
//! | [`run`] | one run, from genesis to the verdict |
//! | [`campaign`] | many runs |
//! | [`check`] | the invariants, over the [`history`] |
//! | [`faults`] | the faults of a run |
//! | [`malice`] | a node that lies |
//! | [`clocks`] | clocks that jump or stand still |
//! | `losses` | nodes that are lost, restored and replaced |
//! | [`schedule`] | one follower held back, at every point of a policy change |
//! | [`succession`] | nodes and operators before those of a run |
//! | `hardware`, `way` | what a member runs on: disk, clocks, keys, ways to others |
//! | `observe`, `watched` | what is recorded of members |
//! | `line`, `workload` | what surrounds clients, and what they do |
//! | `net`, `cluster`, `clock`, `dice` | network, machines, time, randomness |
//!
//! Left out are the token, and TLS and QUIC: their randomness cannot be seeded, and tests with real processes cover
//! them. See `docs/contributing/testing.md`.
#![forbid(unsafe_code)]

#[cfg(test)]
mod audited_writes;
pub mod campaign;
pub mod check;
mod client_environment;
mod clock;
pub mod clocks;
mod cluster;
pub mod distant;
mod environment;
mod equivocation;
mod error;
pub mod faults;
pub mod grants;
mod hardware;
pub mod history;
pub mod limits;
mod losses;
pub mod malice;
mod net;
mod observe;
mod recording_machine;
#[cfg(test)]
mod repairs;
mod rng;
pub mod run;
pub mod schedule;
pub mod succession;
mod transport;
mod workload;
mod world;

pub use cluster::PrepareDisk;
pub use error::{BootError, RunError};
pub use net::{Party, Rule};
pub use symbolon_sabotage::Bug;
