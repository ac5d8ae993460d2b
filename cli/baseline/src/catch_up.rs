//! Tracks how far each log has been read after a start, and decides which logs the others wait for.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// If one log holds up the others for this long without a break, they no longer wait for it. A malicious node could
/// otherwise delay them for ever with invented entries.
const DELAY_MAX: Duration = Duration::from_secs(10);

/// The logs that have not been read to their ends yet.
#[derive(Debug)]
pub(crate) struct CatchUp {
    /// The time up to which each of these logs has been fetched.
    unfinished: BTreeMap<u16, u64>,
    /// The logs that the others no longer wait for. They are still read.
    dropped: BTreeSet<u16>,
    /// The log that has held up the others in the latest polls, and the duration of those polls.
    laggard: (u16, Duration),
}

impl CatchUp {
    pub(crate) fn new(nodes: &[u16]) -> Self {
        Self {
            unfinished: nodes.iter().map(|node| (*node, 0)).collect(),
            dropped: BTreeSet::new(),
            laggard: (0, Duration::ZERO),
        }
    }

    /// Returns the logs that the others wait for, each after the time up to which it has been fetched.
    fn awaited(&self) -> impl Iterator<Item = (u64, u16)> {
        let awaited = self.unfinished.iter().filter(|(node, _)| !self.dropped.contains(node));
        awaited.map(|(node, reached_ms)| (*reached_ms, *node))
    }

    /// Returns the time after which entries must wait for another log, if any.
    pub(crate) fn horizon_ms(&self) -> Option<u64> {
        self.awaited().min().map(|(reached_ms, _)| reached_ms)
    }

    /// Returns the time up to which the logs have been read. Returns `None` once they have been read to their ends, apart
    /// from at most `tolerated_failures` dropped ones.
    pub(crate) fn reached_ms(&self, tolerated_failures: usize) -> Option<u64> {
        let slowest_ms = self.unfinished.values().min().copied();
        self.horizon_ms()
            .or(slowest_ms.filter(|_| self.unfinished.len() > tolerated_failures))
    }

    /// Records that a log has been fetched up to `time_ms`.
    pub(crate) fn advance(&mut self, node: u16, time_ms: u64) {
        if let Some(reached_ms) = self.unfinished.get_mut(&node) {
            *reached_ms = time_ms.max(*reached_ms);
        }
    }

    /// Forgets the logs for which `is_finished` is true.
    pub(crate) fn finish(&mut self, is_finished: impl Fn(u16) -> bool) {
        self.unfinished.retain(|node, _| !is_finished(*node));
    }

    /// Stops waiting for a log that has held up the others for too long. It drops at most `tolerated_failures` logs, so
    /// that t stay in order. Once it waits for no more than that number, it may drop those too, because the earlier ones
    /// may have been honest.
    pub(crate) fn drop_laggard(&mut self, poll_duration: Duration, tolerated_failures: usize) {
        if self.dropped.len() >= tolerated_failures && self.awaited().count() > tolerated_failures {
            return;
        }
        let Some((_, node)) = self.awaited().min() else {
            return;
        };
        self.laggard = match self.laggard {
            (previous, delay) if previous == node => (node, delay + poll_duration),
            _ => (node, Duration::ZERO),
        };
        if self.laggard.1 > DELAY_MAX {
            self.dropped.insert(node);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn poll_for_a_minute(catch_up: &mut CatchUp) {
        (0..60).for_each(|_| catch_up.drop_laggard(Duration::from_secs(1), 1));
    }

    #[test]
    fn catching_up_ends_with_t_logs_even_if_a_slow_honest_one_was_dropped_before_an_endless_one() {
        let mut catch_up = CatchUp::new(&[1, 2, 3]);
        (1..=3).for_each(|node| catch_up.advance(node, 100 * u64::from(node)));
        poll_for_a_minute(&mut catch_up);
        assert_eq!(catch_up.horizon_ms(), Some(200), "only the first log is dropped");
        catch_up.finish(|node| node == 2);
        poll_for_a_minute(&mut catch_up);
        assert_eq!((catch_up.horizon_ms(), catch_up.reached_ms(1)), (None, Some(100)));
        catch_up.finish(|node| node == 1);
        assert_eq!(catch_up.reached_ms(1), None);
    }
}
