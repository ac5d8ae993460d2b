//! How much work others may cause on this node, by time.

use std::time::Duration;
use symbolon_consensus::Allowance;

/// How many refusals of unregistered keys are recorded: a thousand at once, then one in ten seconds. All are refused
/// alike; recording each of them would fill the disk and delay agents.
pub(crate) fn strangers() -> Allowance {
    Allowance::new(1_000, Duration::from_secs(10))
}

/// Signature checks that one node's messages may cause: two thousand at once, and a thousand a second. An honest node
/// causes some dozens a second; without a limit a malicious one could keep all others busy with wrong statements.
pub(crate) fn checks() -> Allowance {
    Allowance::new(2_000, Duration::from_millis(1))
}
