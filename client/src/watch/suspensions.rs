//! Notices when a suspension from part of a watched folder ends. The nodes have hidden that part's changes, and do not
//! say whether there were any. While the suspension lasts, the watch continues with the other secrets.

use std::collections::{BTreeMap, BTreeSet};

use symbolon_wire::rights::SUSPENSIONS_MAX;
use symbolon_wire::v1;

/// The maximum number of paths that one node can have named. A watch ends with the first suspension that does.
const PATHS_PER_NODE_MAX: usize = 2 * SUSPENSIONS_MAX;

/// What the nodes have said about the client's suspension from each path.
#[derive(Debug, Clone, Default)]
pub(super) struct SuspensionReports(BTreeMap<String, Witnesses>);

#[derive(Debug, Clone, Default)]
struct Witnesses {
    /// The nodes that have ever named the path.
    of_suspension: BTreeSet<u16>,
    /// The nodes that have replied without it afterwards.
    of_end: BTreeSet<u16>,
}

impl SuspensionReports {
    /// Records a reply. A suspension counts once `threshold` nodes have named it.
    pub(super) fn record(&mut self, node: u16, reply: &v1::WatchReply, threshold: usize) {
        for path in reply.suspended.iter().take(SUSPENSIONS_MAX) {
            let named = self.0.values().filter(|nodes| nodes.of_suspension.contains(&node));
            if named.count() < PATHS_PER_NODE_MAX {
                self.0.entry(path.clone()).or_default().of_suspension.insert(node);
            }
        }
        for (path, nodes) in &mut self.0 {
            let has_begun = nodes.of_suspension.contains(&node) || nodes.of_suspension.len() >= threshold;
            match has_begun && !reply.suspended.contains(path) {
                true => nodes.of_end.insert(node),
                false => nodes.of_end.remove(&node),
            };
        }
    }

    /// Returns whether `threshold` nodes say that a suspension is over.
    pub(super) fn has_ended(&self, threshold: usize) -> bool {
        self.0.values().any(|nodes| nodes.of_end.len() >= threshold)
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
