//! Collects the nodes' clock readings, which the leader logs together (docs/contributing/design/log-time.md).

use std::collections::BTreeMap;
use symbolon_wire::v1;

/// The maximum age, in ms, of a node's clock reading when the leader writes it to the replicated log. The age counts
/// from the reading's arrival. Each node sends one reading a second.
const READING_AGE_MS_MAX: u64 = 2_000;

/// The latest clock reading of each node.
#[derive(Debug, Default)]
pub struct Readings {
    latest: BTreeMap<u32, (u64, v1::Tick)>,
}

impl Readings {
    /// Stores a node's clock reading if it is newer than that node's last one. `now_ms` is the arrival time on a
    /// monotonic clock.
    pub fn record(&mut self, tick: v1::Tick, now_ms: u64) {
        let is_newer = self
            .latest
            .get(&tick.node)
            .is_none_or(|(_, stored)| (tick.boot_counter, tick.sequence) > (stored.boot_counter, stored.sequence));
        if is_newer {
            self.latest.insert(tick.node, (now_ms, tick));
        }
    }

    /// Returns the nodes' clock readings that have just arrived, and drops older ones. Readings that enter the
    /// replicated log together count as simultaneous. An old reading from a stopped node with a wrong clock could
    /// otherwise agree later with another wrong clock.
    pub fn recent(&mut self, now_ms: u64) -> Vec<v1::Tick> {
        self.latest
            .retain(|_, (received_ms, _)| now_ms.saturating_sub(*received_ms) < READING_AGE_MS_MAX);
        self.latest.values().map(|(_, tick)| tick.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tick(node: u32, boot_counter: u64, sequence: u64) -> v1::Tick {
        v1::Tick {
            node,
            boot_counter,
            sequence,
            ..v1::Tick::default()
        }
    }

    #[test]
    fn a_reading_is_logged_with_those_heard_within_two_seconds_of_it_and_no_others() {
        let mut readings = Readings::default();
        readings.record(tick(1, 1, 7), 10_000);
        readings.record(tick(2, 1, 4), 10_900);
        assert_eq!(readings.recent(11_999), [tick(1, 1, 7), tick(2, 1, 4)]);
        assert_eq!(readings.recent(12_000), [tick(2, 1, 4)]);
    }

    #[test]
    fn of_a_nodes_readings_the_newest_is_logged_whatever_comes_last() {
        let mut readings = Readings::default();
        for (boot_counter, sequence) in [(2, 1), (1, 9), (2, 3), (2, 2)] {
            readings.record(tick(1, boot_counter, sequence), 10_000);
        }
        assert_eq!(readings.recent(10_000), [tick(1, 2, 3)]);
    }
}
