//! Decides under which time a report lists an audit entry.
//!
//! A request has the time of its node's clock. A change has its log time, because a node that was cut off applies it late.
//! But log time lags after an outage of the cluster. That shows if t nodes seem to have applied a change late.

use std::collections::BTreeMap;

use symbolon_audit::follow::Entry;
use symbolon_audit::scan::{CLOCK_SKEW_MAX_MS, latest_time_ms};
use symbolon_wire::v1::AuditLeaf;

use crate::changes::is_replicated;

/// The times of the entries in a report's logs.
pub(crate) struct EntryTimes {
    /// The number of logs that must show a lag. If it is `None`, no lag is corrected.
    threshold: Option<usize>,
    /// The nodes that have applied a change long after its log time, each with its clock, by log index and log time.
    late_changes: BTreeMap<(u64, u64), Vec<(u16, u64)>>,
}

impl EntryTimes {
    pub(crate) fn new(threshold: usize) -> Self {
        Self {
            threshold: Some(threshold),
            ..Self::uncorrected()
        }
    }

    /// Returns the times with which earlier builds have made their reports.
    pub(crate) fn uncorrected() -> Self {
        Self {
            threshold: None,
            late_changes: BTreeMap::new(),
        }
    }

    pub(crate) fn add(&mut self, entry: &Entry) {
        let leaf = &entry.leaf;
        if leaf.source.is_empty() && is_late(leaf) && is_replicated(&leaf.action) {
            let clocks = self
                .late_changes
                .entry((leaf.state_index, leaf.log_time_ms))
                .or_default();
            // A node that restarts may record a change twice.
            if clocks.iter().all(|(node, _)| *node != entry.node) {
                clocks.push((entry.node, leaf.local_time_ms));
            }
        }
    }

    /// Returns the time of an entry, once those of all logs have been added.
    pub(crate) fn time_ms(&self, leaf: &AuditLeaf) -> u64 {
        match self.threshold {
            _ if !leaf.source.is_empty() => latest_time_ms(leaf),
            Some(threshold) if is_replicated(&leaf.action) => {
                let clocks = self.late_changes.get(&(leaf.state_index, leaf.log_time_ms));
                let clocks = clocks.filter(|clocks| clocks.len() >= threshold).into_iter().flatten();
                clocks.map(|(_, time_ms)| *time_ms).min().unwrap_or(leaf.log_time_ms)
            }
            Some(_) if is_late(leaf) => leaf.local_time_ms,
            _ => leaf.log_time_ms,
        }
    }
}

fn is_late(leaf: &AuditLeaf) -> bool {
    leaf.local_time_ms.saturating_sub(leaf.log_time_ms) > CLOCK_SKEW_MAX_MS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_time_dates_an_entry_unless_it_has_lagged() {
        for (action, clocks, expected) in [
            ("write", [(1, 1_500), (2, 900_000), (2, 950_000)], [1_000; 3]),
            ("write", [(1, 900_001), (2, 900_000), (3, 1_000)], [900_000; 3]),
            (
                "unseal",
                [(1, 1_500), (2, 900_000), (3, 950_000)],
                [1_000, 900_000, 950_000],
            ),
        ] {
            let entries = clocks.map(|(node, local_time_ms)| Entry {
                node,
                index: 0,
                leaf: Box::new(AuditLeaf {
                    action: action.to_owned(),
                    log_time_ms: 1_000,
                    local_time_ms,
                    ..AuditLeaf::default()
                }),
            });
            let mut times = EntryTimes::new(2);
            entries.iter().for_each(|entry| times.add(entry));
            assert_eq!(EntryTimes::uncorrected().time_ms(&entries[1].leaf), 1_000);
            assert_eq!(entries.map(|entry| times.time_ms(&entry.leaf)), expected);
        }
    }
}
