//! Notices when a suspension from part of a watched folder ends. The nodes have hidden that part's changes, and do not
//! say whether there were any. While the suspension lasts, the watch continues with the other secrets.

use std::collections::{BTreeMap, BTreeSet};

use symbolon_wire::rights::SUSPENSIONS_MAX;
use symbolon_wire::v1;

/// What the nodes have said about the client's suspensions.
#[derive(Debug, Clone, Default)]
pub(super) struct SuspensionReports {
    /// The suspended paths in the last reply of each node.
    latest: BTreeMap<u16, Vec<String>>,
    /// The paths that enough nodes have reported, each with the nodes that have since replied without it.
    confirmed: BTreeMap<String, BTreeSet<u16>>,
}

impl SuspensionReports {
    /// Records a reply. A suspension counts once `threshold` nodes report it.
    pub(super) fn record(&mut self, node: u16, reply: &v1::WatchReply, threshold: usize) {
        let paths = reply.suspended.iter().take(SUSPENSIONS_MAX);
        self.latest.insert(node, paths.clone().cloned().collect());
        for path in paths {
            if self.latest.values().filter(|paths| paths.contains(path)).count() >= threshold {
                self.confirmed.entry(path.clone()).or_default();
            }
        }
        for (path, nodes) in &mut self.confirmed {
            match reply.suspended.contains(path) {
                true => nodes.remove(&node),
                false => nodes.insert(node),
            };
        }
    }

    /// Returns whether `threshold` nodes say that a suspension is over.
    pub(super) fn has_ended(&self, threshold: usize) -> bool {
        self.confirmed.values().any(|nodes| nodes.len() >= threshold)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_of_one_suspension_counts_whichever_nodes_report_it() {
        let mut reports = SuspensionReports::default();
        for (node, suspended, has_ended) in [
            (3, "f/invented", false),
            (1, "f/x f/y", false),
            (2, "f/x f/y", false),
            (3, "f/x", false),
            (2, "f/x", true),
        ] {
            let reply = v1::WatchReply {
                suspended: suspended.split(' ').map(str::to_owned).collect(),
                ..v1::WatchReply::default()
            };
            reports.record(node, &reply, 2);
            assert_eq!(reports.has_ended(2), has_ended);
        }
    }
}
