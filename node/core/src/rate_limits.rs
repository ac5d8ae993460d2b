//! Rate limits on the work that others may cause on this node.

use std::time::Duration;
use symbolon_consensus::RateLimit;

/// Returns the limit on recording denials of unregistered keys: a burst of 1,000, then one every ten seconds. All such
/// requests are denied either way. Recording each of them would fill the disk and delay agents.
pub(crate) fn unregistered_denials() -> RateLimit {
    RateLimit::new(1_000, Duration::from_secs(10))
}

/// Returns the limit on signature checks that one node's messages may cause: a burst of 2,000, then 1,000 per second.
/// An honest node causes a few dozen per second. Without a limit, a malicious node could keep all others busy with
/// invalid statements.
pub(crate) fn signature_checks() -> RateLimit {
    RateLimit::new(2_000, Duration::from_millis(1))
}
