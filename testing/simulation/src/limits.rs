//! All times and limits of the simulation, with their reasons. Times are virtual.

use std::time::Duration;

/// Nodes of the simulated cluster.
pub const NODES: u16 = 3;
/// Fragments needed: t = ⌊n/2⌋ + 1.
pub const THRESHOLD: usize = 2;

/// One-way latency of the network, ms: three regions of one continent.
pub(crate) const WAY_MS: (u64, u64) = (1, 5);
/// One in this many messages takes a detour, so that later ones overtake it.
pub(crate) const DETOUR_ONE_IN: u64 = 40;
/// Length of a detour, ms: longer than a heartbeat takes, too short to cause an election.
pub(crate) const DETOUR_MS: (u64, u64) = (20, 250);
/// A lost message is dropped after this time, ms; by then every caller has given up.
pub(crate) const LOST_MS: u64 = 60_000;

/// Duration of a sync on a working disk.
pub(crate) const SYNC: Duration = Duration::from_millis(2);
/// A working clock is off by at most this, ms: well within what log time tolerates.
pub(crate) const CLOCK_OFF_MS: u64 = 2_000;

/// A new cluster elects a leader and accepts its first commands within this time.
pub(crate) const SETUP: Duration = Duration::from_secs(30);
/// After healing, there is a leader within this time (docs/contributing/testing.md).
pub(crate) const LEADER_WITHIN: Duration = Duration::from_secs(10);
/// After healing, all nodes serve with one log within this time (docs/contributing/testing.md).
pub(crate) const HEALTH_WITHIN: Duration = Duration::from_secs(60);

/// How long a client waits for one answer: longer than the 2 s in which a node answers or says `NotFresh`, and as long
/// as a proposal may take.
pub(crate) const REQUEST_WITHIN: Duration = Duration::from_secs(6);
/// A client resends a command, with the same bytes, for this long; after that its outcome stays unknown.
pub(crate) const SUBMIT_WITHIN: Duration = Duration::from_secs(12);
/// A command is valid for this long.
pub(crate) const COMMAND_LIFE: Duration = Duration::from_secs(60);

/// Log entries between two snapshot marks: few, so that nodes that were down need snapshots.
pub(crate) const MARK_EVERY: u64 = 20;
/// Bytes between two marks: more than a run writes.
pub(crate) const MARK_BYTES: u64 = 1 << 30;
/// Entries kept in the log although a snapshot holds them: few, for the same reason.
pub(crate) const LOG_KEPT: u64 = 4;

/// Most violations reported for each invariant and seed; the first ones are enough to understand the failure.
pub(crate) const VIOLATIONS_MAX: usize = 20;

const _: () = assert!(THRESHOLD == NODES as usize / 2 + 1);
