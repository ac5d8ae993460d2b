//! The client's estimate of log time: the time that nodes last reported, advanced by this machine's monotonic clock. A
//! command's expiry is judged by log time, so a client whose wall clock is wrong can still write.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::time::Instant;

/// An estimate of log time, in ms since 1970.
#[derive(Debug, Default)]
pub(crate) struct LogClock(Mutex<Option<(u64, Instant)>>);

impl LogClock {
    /// Lowers the client's estimate of log time to the time that a single node reported. A later time is ignored. If
    /// the client signed a command for a later time, a node could hold the command back, report it as expired, and have
    /// it applied when nobody expects it any more.
    pub(crate) fn set_if_earlier(&self, log_time_ms: u64) {
        if log_time_ms < self.now_ms() {
            self.set(log_time_ms);
        }
    }

    /// Sets the log time that the nodes reported.
    pub(crate) fn set(&self, log_time_ms: u64) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some((log_time_ms, Instant::now()));
    }

    /// Returns the current estimate of log time.
    pub(crate) fn now_ms(&self) -> u64 {
        let last_report = *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        match last_report {
            Some((ms, reported_at)) => ms.saturating_add(millis(reported_at.elapsed())),
            None => wall_ms(),
        }
    }
}

/// Returns the time of this machine's wall clock, in ms since 1970.
fn wall_ms() -> u64 {
    #[cfg(feature = "simulation")]
    if let Some(wall_ms) = crate::simulation::wall_ms() {
        return wall_ms;
    }
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, millis)
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_node_said_counts_rather_than_the_wall_clock() {
        let clock = LogClock::default();
        assert!(clock.now_ms() > 1_700_000_000_000);
        clock.set(5_000);
        assert!((5_000..6_000).contains(&clock.now_ms()));
    }

    #[test]
    fn one_node_moves_it_back_and_never_on() {
        let clock = LogClock::default();
        clock.set(5_000);
        clock.set_if_earlier(1_000_000);
        assert!((5_000..6_000).contains(&clock.now_ms()));
        clock.set_if_earlier(3_000);
        assert!((3_000..4_000).contains(&clock.now_ms()));
    }
}
