//! Notices that the whole cluster was restored during a watch. The watch's position then belongs to a lost history:
//! changes that it has reported may be undone, and new ones may have indices that it has passed.

use std::collections::{BTreeMap, BTreeSet};

use symbolon_wire::v1;

/// What the nodes have said about their last restore.
#[derive(Debug, Clone, Default)]
pub(super) struct RestoreReports {
    /// The time of the last restore of each node that was asked when the watch began.
    first_times_ms: BTreeMap<u16, u64>,
    /// The nodes that have since reported a later one.
    restored_nodes: BTreeSet<u16>,
    /// The nodes whose last answer ended before the index that was asked for.
    lagging_nodes: BTreeSet<u16>,
}

impl RestoreReports {
    /// Records the reply of `node` at the beginning of the watch.
    pub(super) fn record_first(&mut self, node: u16, reply: &v1::WatchReply) {
        self.first_times_ms.insert(node, reply.restored_ms);
    }

    /// Records the reply of `node` to a request for the changes after the index `after`.
    pub(super) fn record(&mut self, node: u16, after: u64, reply: &v1::WatchReply) {
        // At most n − t nodes were not asked, which are too few for a false alarm.
        let first_time_ms = self.first_times_ms.get(&node).or(self.first_times_ms.values().max());
        if first_time_ms.is_some_and(|first_time_ms| reply.restored_ms > *first_time_ms) {
            self.restored_nodes.insert(node);
        }
        match reply.upto < after {
            true => self.lagging_nodes.insert(node),
            false => self.lagging_nodes.remove(&node),
        };
    }

    /// Returns how many nodes were restored. Once the watch `has_stalled`, those that are behind it count too, because
    /// nodes of earlier builds report no restore.
    pub(super) fn count(&self, has_stalled: bool) -> usize {
        match has_stalled {
            true => self.restored_nodes.union(&self.lagging_nodes).count(),
            false => self.restored_nodes.len(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_restore_during_the_watch_counts_and_a_lag_only_after_a_stall() {
        let mut reports = RestoreReports::default();
        reports.first_times_ms.insert(1, 500);
        for (node, upto, restored_ms, counts) in [
            (1, 10, 500, [0, 0]),
            (2, 9, 0, [0, 1]),
            (2, 10, 0, [0, 0]),
            (1, 30, 900, [1, 1]),
            (3, 30, 900, [2, 2]),
        ] {
            let reply = v1::WatchReply {
                upto,
                restored_ms,
                ..v1::WatchReply::default()
            };
            reports.record(node, 10, &reply);
            assert_eq!([reports.count(false), reports.count(true)], counts);
        }
    }
}
