//! All times and limits of the simulation, with their reasons. Times are virtual.

use std::time::Duration;

/// The number of nodes in the simulated cluster.
pub const NODES: u16 = 3;
/// The number of fragments that a read needs: t = ⌊n/2⌋ + 1.
pub const THRESHOLD: usize = 2;

/// The range of the network's one-way latency, in milliseconds. It models three regions of one continent.
pub(crate) const LATENCY_MS: (u64, u64) = (1, 5);
/// One in this many messages gets an extra delay, so that later ones overtake it.
pub(crate) const EXTRA_DELAY_ONE_IN: u64 = 40;
/// The range of a message's extra delay, in milliseconds. It is longer than a heartbeat takes, but too short to cause
/// an election.
pub(crate) const EXTRA_DELAY_MS: (u64, u64) = (20, 250);
/// A lost message is dropped after this time, ms; by then every caller has given up.
pub(crate) const LOST_MESSAGE_TIMEOUT_MS: u64 = 60_000;

/// Duration of a sync on a working disk.
pub(crate) const SYNC_DELAY: Duration = Duration::from_millis(2);
/// The largest error of a working clock, in milliseconds. It is well within what log time tolerates.
pub(crate) const CLOCK_SKEW_MAX_MS: u64 = 2_000;

/// The time limit for a new cluster to elect a leader and accept its first commands.
pub(crate) const SETUP_TIMEOUT: Duration = Duration::from_secs(30);
/// The time limit for having a leader after the faults end (docs/contributing/testing.md).
pub(crate) const LEADER_TIMEOUT: Duration = Duration::from_secs(10);
/// The time limit for all nodes to serve with the same log after the faults end (docs/contributing/testing.md).
pub(crate) const HEALTH_TIMEOUT: Duration = Duration::from_secs(60);

/// How long a client waits for one answer: longer than the 2 s in which a node answers or says `NotFresh`, and as long
/// as a proposal may take.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(6);
/// How long a client resends a command with the same bytes. After that, the outcome stays unknown.
pub(crate) const SUBMIT_TIMEOUT: Duration = Duration::from_secs(12);
/// How long a command is valid.
pub(crate) const COMMAND_TTL: Duration = Duration::from_secs(60);

/// Log entries between two snapshot marks: few, so that nodes that were down need snapshots.
pub(crate) const SNAPSHOT_INTERVAL_ENTRIES: u64 = 20;
/// The number of bytes between two snapshot marks. It is more than a run writes.
pub(crate) const SNAPSHOT_INTERVAL_BYTES: u64 = 1 << 30;
/// The number of entries that stay in the log although a snapshot holds them. It is small, so that nodes that were down
/// need snapshots.
pub(crate) const RETAINED_LOG_ENTRIES: u64 = 4;

/// Most violations reported for each invariant and seed; the first ones are enough to understand the failure.
pub(crate) const VIOLATIONS_MAX: usize = 20;

const _: () = assert!(THRESHOLD == NODES as usize / 2 + 1);
