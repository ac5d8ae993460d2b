//! Log time: the time that the nodes agree on, derived from their signed clock readings
//! (docs/contributing/design/log-time.md). It never decreases.

use crate::keys;
use crate::records::{Ahead, Clock as ClockRecord, Reading};
use crate::view::{Fault, Records, View, load, store};
use symbolon_wire::roster::Roster;
use symbolon_wire::v1;

/// The largest forward step of log time, in ms, that needs no further checks: log time follows t clocks immediately if
/// they are ahead of it by at most this much.
const STEP_MS_MAX: u64 = 60_000;
/// The maximum difference, in ms, between node clocks that count as agreeing. It applies when the clocks are more than
/// `STEP_MS_MAX` ahead of log time, as after a long outage.
const AGREEMENT_MS: u64 = 10_000;
/// The number of clock readings for which nodes must have agreed before log time makes a large jump forward. This wait
/// applies when only some of the nodes agree. Nodes take one reading per second, timed by a monotonic clock.
const AGREED_READINGS: u64 = 60;

/// The number of nodes whose clocks must agree before log time may make a large jump forward.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ClockQuorum {
    /// The cluster's threshold t.
    pub(crate) threshold: usize,
    /// The number of nodes that operators have not declared permanently lost. It is `None` below feature level 7, where
    /// the clocks of t nodes are enough to advance log time immediately.
    pub(crate) remaining_nodes: Option<usize>,
}

/// Log time, and each node's last clock reading that was applied from the log.
#[derive(Debug, Clone, PartialEq)]
pub struct Clock {
    record: ClockRecord,
}

impl Clock {
    /// Returns the clock at genesis: log time is the roster's creation time, and there are no readings yet.
    pub(crate) fn genesis(roster: &Roster) -> Self {
        let readings = roster
            .nodes
            .iter()
            .map(|node| Reading {
                node: node.index.into(),
                boot_counter: 0,
                sequence: 0,
            })
            .collect();
        Self {
            record: ClockRecord {
                log_time_ms: roster.created_ms,
                readings,
                ahead: Vec::new(),
            },
        }
    }

    /// Switches to the nodes of a new roster. The clock readings of nodes that left are dropped, and those of new nodes
    /// start to count toward log time.
    pub(crate) fn switch_to_roster(&mut self, roster: &Roster) {
        let initial = Self::genesis(roster).record.readings.into_iter();
        let existing = |reading: &Reading| {
            self.record
                .readings
                .iter()
                .find(|last| last.node == reading.node)
                .cloned()
        };
        let readings = initial.map(|reading| existing(&reading).unwrap_or(reading)).collect();
        self.record.readings = readings;
        let in_roster = |ahead: &Ahead| roster.nodes.iter().any(|node| u32::from(node.index) == ahead.node);
        self.record.ahead.retain(in_roster);
    }

    /// Loads the clock that tracks log time from the replicated state.
    pub fn read(view: &(impl View + ?Sized)) -> Result<Self, Fault> {
        let record = load(view, &keys::clock())?.ok_or(Fault::InvariantViolated {
            rule: "state has a clock",
        })?;
        Ok(Self { record })
    }

    pub(crate) fn write(&self, records: &mut (impl Records + ?Sized)) {
        store(records, keys::clock(), &self.record);
    }

    /// Returns log time, in ms since 1970.
    pub fn log_time_ms(&self) -> u64 {
        self.record.log_time_ms
    }

    /// Returns whether the clock reading `tick` was taken after its node's last applied reading, judging by boot
    /// counter and sequence number. The time that it shows does not matter, because a clock that was ahead may have
    /// been corrected.
    pub(crate) fn is_newer(&self, tick: &v1::Tick) -> bool {
        let mut readings = self.record.readings.iter();
        readings.any(|last| {
            last.node == tick.node && (tick.boot_counter, tick.sequence) > (last.boot_counter, last.sequence)
        })
    }

    /// Records `tick` as its node's last applied clock reading, so that it cannot count in another log entry.
    pub(crate) fn mark_used(&mut self, tick: &v1::Tick) {
        let mut readings = self.record.readings.iter_mut();
        if let Some(reading) = readings.find(|reading| reading.node == tick.node) {
            (reading.boot_counter, reading.sequence) = (tick.boot_counter, tick.sequence);
        }
    }

    /// Returns whether the last applied clock reading of `node` is newer than `reference`, a pair of boot counter and
    /// sequence number.
    pub(crate) fn has_reading_after(&self, node: u16, reference: (u64, u64)) -> bool {
        let mut readings = self.record.readings.iter();
        readings.any(|last| last.node == u32::from(node) && (last.boot_counter, last.sequence) > reference)
    }

    /// Returns each node's last clock reading that was applied from the log.
    pub fn readings(&self) -> &[Reading] {
        &self.record.readings
    }

    /// Advances log time to the time that the clocks of t nodes have reached.
    ///
    /// `readings` holds one clock reading per node, sorted by time. They must all come from a single log entry.
    /// Otherwise an old reading of a node that went down or was cut off could combine with another clock that is wrong
    /// now.
    pub(crate) fn advance(&mut self, quorum: ClockQuorum, readings: &[v1::Tick]) {
        let threshold = quorum.threshold;
        #[cfg(feature = "sabotage")]
        let threshold = if symbolon_sabotage::Bug::OneClockIsEnough.on() {
            1
        } else {
            threshold
        };
        // The t-th highest time: t nodes' clocks have reached it. With readings of all n = 2t - 1 nodes it is the
        // median.
        let position = readings.len().checked_sub(threshold);
        let Some(reached) = position.and_then(|position| readings.get(position)) else {
            return;
        };
        let reached = reached.time_ms;
        #[cfg(feature = "sabotage")]
        if symbolon_sabotage::Bug::LogTimeGoesBack.on() {
            self.record.log_time_ms = reached;
            return;
        }
        #[cfg(feature = "sabotage")]
        if symbolon_sabotage::Bug::LogTimeStandsStill.on() {
            return;
        }
        let now = self.record.log_time_ms;
        if reached <= now.saturating_add(STEP_MS_MAX) {
            self.record.log_time_ms = now.max(reached);
            self.record.ahead.clear();
        } else {
            self.leap(quorum, readings);
        }
    }

    /// Handles a jump of the nodes' clocks that exceeds the normal maximum step of log time, `STEP_MS_MAX`. Log time
    /// follows the jump only if enough clocks agree.
    fn leap(&mut self, quorum: ClockQuorum, readings: &[v1::Tick]) {
        let now = self.record.log_time_ms;
        // Use the earliest group of clocks that agree.
        let mut groups = readings
            .windows(quorum.threshold)
            .filter_map(|group| group.first().zip(group.last()));
        let agreed = groups.find(|(low, high)| low.time_ms > now && high.time_ms - low.time_ms <= AGREEMENT_MS);
        let low_ms = agreed.map(|(low, _)| low.time_ms);
        let agrees = |tick: &&v1::Tick| {
            low_ms.is_some_and(|low_ms| (low_ms..=low_ms.saturating_add(AGREEMENT_MS)).contains(&tick.time_ms))
        };
        let agreeing: Vec<&v1::Tick> = readings.iter().filter(agrees).collect();
        let previously_ahead = std::mem::take(&mut self.record.ahead);
        let agreement_start = |tick: &v1::Tick| {
            previously_ahead
                .iter()
                .find(|agreement_start| is_steady(agreement_start, tick))
                .cloned()
        };
        let agreed_long_enough = agreeing.iter().filter(|tick| {
            let since = agreement_start(tick);
            since.is_some_and(|since| tick.sequence - since.sequence >= AGREED_READINGS)
        });
        let enough = quorum
            .remaining_nodes
            .is_none_or(|node_count| agreeing.len() >= node_count)
            || agreed_long_enough.count() >= quorum.threshold;
        #[cfg(feature = "sabotage")]
        let enough = enough || symbolon_sabotage::Bug::LeapAtOnce.on();
        if let Some(low_ms) = low_ms.filter(|_| enough) {
            self.record.log_time_ms = low_ms;
            return;
        }
        let now_ahead = agreeing.iter().map(|tick| {
            agreement_start(tick).unwrap_or(Ahead {
                node: tick.node,
                boot_counter: tick.boot_counter,
                sequence: tick.sequence,
                time_ms: tick.time_ms,
            })
        });
        // A node whose reading came too late for this entry keeps its period of agreement.
        let has_no_reading = |since: &&Ahead| readings.iter().all(|tick| tick.node != since.node);
        let mut ahead: Vec<Ahead> = now_ahead
            .chain(previously_ahead.iter().filter(has_no_reading).cloned())
            .collect();
        ahead.sort_unstable_by_key(|ahead| ahead.node);
        self.record.ahead = ahead;
    }
}

/// Returns the latest time on which the clocks of t nodes agree, regardless of log time. `readings` must be sorted by
/// time and come from a single log entry, one per node.
pub(crate) fn agreed_clock_time(threshold: usize, readings: &[v1::Tick]) -> Option<u64> {
    let mut groups = readings.windows(threshold).rev();
    let agrees = |group: &&[v1::Tick]| match (group.first(), group.last()) {
        (Some(low), Some(high)) => high.time_ms - low.time_ms <= STEP_MS_MAX,
        _ => false,
    };
    groups.find(agrees)?.first().map(|low| low.time_ms)
}

/// Returns whether a node's clock has run steadily between its readings `since` and `tick`, without being set to
/// another time. Nodes take one reading per second. A busy node skips readings, so their number may lag behind the
/// elapsed time.
fn is_steady(since: &Ahead, tick: &v1::Tick) -> bool {
    let readings = tick.sequence.checked_sub(since.sequence);
    let elapsed_ms = tick.time_ms.checked_sub(since.time_ms);
    (since.node, since.boot_counter) == (tick.node, tick.boot_counter)
        && readings
            .zip(elapsed_ms)
            .is_some_and(|(readings, elapsed_ms)| readings.saturating_mul(1000).abs_diff(elapsed_ms) <= STEP_MS_MAX)
}
