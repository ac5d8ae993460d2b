//! The node's clocks: wall time for display and for ticks, and the boot-time clock, which counts through suspend, for
//! deadlines.

use nix::time::{ClockId, clock_gettime};
use std::time::{SystemTime, UNIX_EPOCH};
use symbolon_node_core::Host;

/// Returns the wall time, in milliseconds since 1970.
pub(crate) fn wall_ms() -> u64 {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since_epoch.as_millis()).unwrap_or(u64::MAX)
}

/// Returns the milliseconds since the machine booted, including time in suspend.
pub(crate) fn boot_ms() -> u64 {
    let Ok(time) = clock_gettime(ClockId::CLOCK_BOOTTIME) else {
        return u64::MAX;
    };
    let seconds = u64::try_from(time.tv_sec()).unwrap_or_default();
    let nanos = u64::try_from(time.tv_nsec()).unwrap_or_default();
    seconds.saturating_mul(1000).saturating_add(nanos / 1_000_000)
}

/// The [`Host`] implementation that gives the node's core logic this machine's real clocks and randomness.
pub(crate) struct SystemHost;

impl Host for SystemHost {
    fn wall_ms(&self) -> u64 {
        wall_ms()
    }

    fn boot_ms(&self) -> u64 {
        boot_ms()
    }

    fn random(&self, bytes: &mut [u8]) -> Result<(), String> {
        getrandom::fill(bytes).map_err(|reason| reason.to_string())
    }
}
