//! Simulates `state`, `custody` and `consensus` under faults, from one seed.
//!
//! One seed determines one run. A run has three nodes, agents that write and read, and operators that grant and revoke
//! access. The nodes use the real consensus, state machine, release gate, fragments and heads, over an in-memory
//! version of the real store. The faults are power cuts that lose unsynced data, messages that are lost, late or
//! duplicated, slow disks and wrong clocks. Time is virtual, everything runs on one thread, and all randomness comes
//! from the seed, so a seed that fails always fails.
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
//! | `hardware`, `transport` | a member's disk, clocks, keys and connections |
//! | `observe`, `recording_machine` | records the members' status and applied entries |
//! | `client_environment`, `workload` | the clients' clock and connections, and their operations |
//! | `net`, `cluster`, `clock`, `rng` | network, machines, time, randomness |
//!
//! The HSM token, TLS and QUIC are not simulated, because their randomness cannot be seeded. Tests with real processes
//! cover them. See `docs/contributing/testing.md`.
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
