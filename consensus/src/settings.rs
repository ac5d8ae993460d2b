//! Settings with which a member of the cluster starts.

use std::collections::BTreeSet;
use std::time::Duration;

use openraft::{Config, SnapshotPolicy};

use crate::limits::{APPEND_ENTRIES_MAX, LOG_BYTES_KEPT, LOG_KEPT, PROPOSAL_BYTES_MAX, PROPOSALS_MAX, VITAL_BYTES_MAX};
use crate::types::Payload;

/// The settings of one Raft member.
#[derive(Clone, Debug)]
pub struct Settings {
    /// This member's index in the roster.
    pub node: u64,
    /// The cluster's id, from which the first value of the log's hash chain is derived.
    pub cluster: [u8; 16],
    /// The hash of the genesis roster, from which the first value of the log's hash chain is derived.
    pub genesis_hash: [u8; 32],
    /// The cluster's incarnation number, which distinguishes its history after a restore from the earlier one. It is 0
    /// until the cluster is restored from a backup.
    pub incarnation: u64,
    /// The voters according to the roster. A leader cannot log any other membership. If empty, this is not checked.
    pub voters: BTreeSet<u64>,
    /// Interval of a leader's heartbeats.
    pub heartbeat: Duration,
    /// The lower and upper bound of the election timeout. A follower that hears from no leader starts an election after
    /// the upper bound plus a random time between the two bounds. With the defaults, a lost leader is replaced in 0.8 s
    /// to 1.4 s.
    pub election: (Duration, Duration),
    /// The time to wait for a proposal to be applied. After that, its outcome is reported as unknown.
    pub propose_timeout: Duration,
    /// Timeout of one exchange with a peer.
    pub call_timeout: Duration,
    /// Whether this member stays out of Raft until [`crate::Consensus::admit`] gives it the other members' terms and
    /// log positions. This protects against a disk that was restored to an older state.
    pub awaits_admission: bool,
    /// The number of entries that stay in the log even though a snapshot covers them.
    pub log_kept: u64,
    /// The approximate maximum size, in bytes, of the log entries that are kept even though a snapshot covers them. If
    /// entries are large, this keeps fewer of them than the number in `log_kept`.
    pub log_bytes_kept: u64,
    /// The kinds of log entries without which a full disk could never be freed. Small entries of these kinds may use
    /// the disk space that the store holds in reserve.
    pub vital_kinds: &'static [u16],
    /// The maximum number of proposed log entries that may wait for their result at the same time.
    pub proposals_max: usize,
    /// The maximum total size of the proposals in flight.
    pub proposal_bytes_max: usize,
}

impl Settings {
    /// Returns the default settings for one member.
    #[must_use]
    pub fn new(node: u64, cluster: [u8; 16], genesis_hash: [u8; 32]) -> Self {
        Self {
            node,
            cluster,
            genesis_hash,
            incarnation: 0,
            voters: BTreeSet::new(),
            heartbeat: Duration::from_millis(100),
            election: (Duration::from_millis(300), Duration::from_millis(600)),
            propose_timeout: Duration::from_secs(5),
            call_timeout: Duration::from_secs(1),
            awaits_admission: false,
            log_kept: LOG_KEPT,
            log_bytes_kept: LOG_BYTES_KEPT,
            vital_kinds: &[],
            proposals_max: PROPOSALS_MAX,
            proposal_bytes_max: PROPOSAL_BYTES_MAX,
        }
    }

    /// Adapts the timeouts to the round-trip time between members, so that heartbeats and votes are answered before the
    /// next are due, and an election finishes before others begin theirs. Up to 75 ms, nothing changes.
    #[must_use]
    pub fn with_round_trip(mut self, round_trip: Duration) -> Self {
        self.heartbeat = self.heartbeat.max(round_trip * 5 / 4);
        self.election = (self.election.0.max(round_trip * 3), self.election.1.max(round_trip * 6));
        self.call_timeout = self.call_timeout.max(round_trip * 4);
        self
    }

    /// Returns the configuration for openraft.
    pub(crate) fn raft_config(&self) -> Result<Config, openraft::ConfigError> {
        let ms = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        let config = Config {
            cluster_name: "symbolon".to_owned(),
            heartbeat_interval: ms(self.heartbeat),
            // Send at every tick: suppressing heartbeats would save little and delay the commit index of idle clusters.
            heartbeat_min_interval: None,
            election_timeout_min: ms(self.election.0),
            election_timeout_max: ms(self.election.1),
            install_snapshot_timeout: ms(self.call_timeout),
            max_payload_entries: u64::try_from(APPEND_ENTRIES_MAX).unwrap_or(u64::MAX),
            // Marks decide which state becomes a snapshot, evidence decides when; openraft never takes one on its own.
            snapshot_policy: SnapshotPolicy::Never,
            max_in_snapshot_log_to_keep: self.log_kept,
            enable_pre_vote: Some(true),
            // Enabled when the member is admitted.
            enable_elect: !self.awaits_admission,
            // After a restart, a leader must be elected again.
            enable_leader_restore: Some(false),
            // A follower may report a shorter log than before, because its disk was restored or because it lies. The
            // leader then sends the missing entries; without this setting it panics.
            allow_log_reversion: Some(true),
            backoff: Some("50ms 100ms 200ms ..500ms".to_owned()),
            ..Config::default()
        };
        config.validate()
    }
}

/// Returns whether a log entry with this payload is vital, which means that it may use reserved space when the disk is
/// full. The payload must be small, and its kind (the number that says how to interpret it) must be one of `kinds`.
pub(crate) fn is_vital(kinds: &[u16], payload: &Payload) -> bool {
    kinds.contains(&payload.kind) && payload.bytes.len() <= VITAL_BYTES_MAX
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_on_two_continents_have_time_to_vote() {
        let near = Settings::new(1, [0; 16], [0; 32]).with_round_trip(Duration::from_millis(75));
        assert_eq!(near.heartbeat, Duration::from_millis(100));
        for round_trip in [75, 210, 1000] {
            let settings = Settings::new(1, [0; 16], [0; 32]).with_round_trip(Duration::from_millis(round_trip));
            settings.raft_config().unwrap();
            assert!(settings.election.0 > 2 * Duration::from_millis(round_trip));
        }
    }

    #[test]
    fn the_default_settings_are_valid_for_openraft() {
        let config = Settings::new(1, [0; 16], [0; 32]).raft_config().unwrap();
        assert_eq!(config.enable_pre_vote, Some(true));
        assert_eq!(config.snapshot_policy, SnapshotPolicy::Never);
    }
}
