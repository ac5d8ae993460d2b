//! Hedged requests: one more node is asked once the answers take unusually long. With a fixed delay, every node would
//! be asked whenever all are busy, which makes them busier (Dean and Barroso, "The Tail at Scale", 2013, "Hedged
//! requests").

use crate::Options;
use crate::limits::{LARGE_SPARE_DELAY, SPARE_DELAY_MAX};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// The delays before an additional node is asked, one for each kind of request, because their usual times differ.
#[derive(Debug)]
pub(crate) struct HedgeDelays {
    pub(crate) reads: HedgeDelay,
    pub(crate) queries: HedgeDelay,
    pub(crate) signatures: HedgeDelay,
    pub(crate) confirmations: HedgeDelay,
    pub(crate) commands: HedgeDelay,
    pub(crate) large_commands: HedgeDelay,
}

impl HedgeDelays {
    pub(crate) fn new(options: &Options) -> Self {
        let Options {
            spare_delay,
            write_spare_delay,
            ..
        } = *options;
        Self {
            reads: HedgeDelay::new(spare_delay),
            queries: HedgeDelay::new(spare_delay),
            signatures: HedgeDelay::new(spare_delay),
            confirmations: HedgeDelay::new(spare_delay),
            commands: HedgeDelay::new(write_spare_delay),
            large_commands: HedgeDelay::new(write_spare_delay.max(LARGE_SPARE_DELAY)),
        }
    }
}

/// The delay before an additional node is asked, based on how long the first answers to one kind of request usually
/// take.
#[derive(Debug)]
pub(crate) struct HedgeDelay {
    minimum: Duration,
    stats: Mutex<Option<ResponseTimeStats>>,
}

/// Mean and deviation of the time to an answer, computed as RFC 6298 (section 2) does for round trips.
#[derive(Debug, Clone, Copy)]
struct ResponseTimeStats {
    mean: Duration,
    deviation: Duration,
}

impl HedgeDelay {
    /// Creates the estimate of how long the client waits for answers before it asks one more node. That delay is never
    /// shorter than `minimum`.
    pub(crate) fn new(minimum: Duration) -> Self {
        Self {
            minimum,
            stats: Mutex::new(None),
        }
    }

    /// Returns the delay before one more node is asked.
    pub(crate) fn delay(&self) -> Duration {
        let stats = *self.stats();
        let unusually_long = stats.map_or(Duration::ZERO, |stats| stats.mean + stats.deviation * 4);
        unusually_long.min(SPARE_DELAY_MAX).max(self.minimum)
    }

    /// Records how long the fastest node took to answer a request that was sent to several nodes. A single slow node
    /// therefore has no effect on the delay.
    pub(crate) fn record_first_answer(&self, elapsed: Duration) {
        let mut stats = self.stats();
        *stats = Some(match *stats {
            None => ResponseTimeStats {
                mean: elapsed,
                deviation: elapsed / 2,
            },
            Some(ResponseTimeStats { mean, deviation }) => ResponseTimeStats {
                mean: (mean * 7 + elapsed) / 8,
                deviation: (deviation * 3 + elapsed.abs_diff(mean)) / 4,
            },
        });
    }

    fn stats(&self) -> MutexGuard<'_, Option<ResponseTimeStats>> {
        self.stats.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINIMUM: Duration = Duration::from_millis(30);

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn of_quick_nodes_a_spare_is_asked_after_the_least_time() {
        let hedge = HedgeDelay::new(MINIMUM);
        assert_eq!(hedge.delay(), MINIMUM);
        for _ in 0..100 {
            hedge.record_first_answer(ms(2));
            assert_eq!(hedge.delay(), MINIMUM);
        }
    }

    #[test]
    fn the_spare_delay_grows_with_busy_nodes_up_to_a_maximum() {
        let hedge = HedgeDelay::new(MINIMUM);
        for elapsed_ms in [400, 600, 500, 550, 450, 500, 600, 400] {
            hedge.record_first_answer(ms(elapsed_ms));
            assert!(hedge.delay() > ms(600), "{:?}", hedge.delay());
        }
        assert!(hedge.delay() < ms(1500), "{:?}", hedge.delay());
        hedge.record_first_answer(Duration::from_secs(60));
        assert_eq!(hedge.delay(), SPARE_DELAY_MAX);
    }

    #[test]
    fn the_spare_delay_falls_with_quick_nodes() {
        let hedge = HedgeDelay::new(MINIMUM);
        hedge.record_first_answer(Duration::from_secs(3));
        let answers = std::iter::repeat_with(|| hedge.record_first_answer(ms(1)));
        assert!(
            answers.take(60).count() == 60 && hedge.delay() == MINIMUM,
            "{:?}",
            hedge.delay()
        );
    }
}
